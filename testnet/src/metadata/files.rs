//! A web server for the files that a new machine downloads.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, Uri};

use super::{Running, listen_on, run};

/// Serves the files in `dir` on `listen`, in a separate thread. Only the last part of a request's path counts.
pub(crate) fn serve_files(dir: PathBuf, listen: SocketAddr) -> io::Result<Running> {
    let (listener, address) = listen_on(listen)?;
    run(listener, address, Router::new().fallback(answer).with_state(dir))
}

async fn answer(State(dir): State<PathBuf>, uri: Uri) -> Result<Vec<u8>, StatusCode> {
    let name = uri.path().rsplit('/').next().unwrap_or_default();
    std::fs::read(dir.join(name)).map_err(|_| StatusCode::NOT_FOUND)
}
