//! Serves gRPC on a Unix socket, as Kubernetes calls its plug-ins.
//!
//! Guarantees: the numbers of connections and calls are limited. The socket's permissions decide who may connect, because
//! these APIs have no credentials.

mod authority;
pub mod socket;

use std::convert::Infallible;
use std::future::Future;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::body::Body;

/// Calls at the same time on one connection.
const CALLS_PER_CONNECTION: u32 = 128;
const HEADER_BYTES: u32 = 16 * 1024;
/// Time that calls in progress get to finish when the server stops.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause after a connection could not be accepted.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Answers the calls on up to `limit` connections at a time, until `stop` is true.
pub async fn serve<F>(
    socket: UnixListener,
    limit: usize,
    mut stop: watch::Receiver<bool>,
    answer: impl Fn(Request<Incoming>) -> F + Clone + Send + 'static,
) where
    F: Future<Output = Response<Body>> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = socket.accept(), if connections.len() < limit => accepted,
            Some(_) = connections.join_next() => continue,
            () = stopped(&mut stop) => break,
        };
        match accepted {
            Ok((stream, _)) => {
                connections.spawn(connect(stream, answer.clone(), stop.clone()));
            }
            // The system lacks memory or file descriptors, which are freed when connections end.
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection on a Unix socket; retrying");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
    drop(socket);
    let finished = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(CLOSE_TIMEOUT, finished).await.is_err() {
        connections.shutdown().await;
    }
}

async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

async fn connect<F>(stream: UnixStream, answer: impl Fn(Request<Incoming>) -> F, mut stop: watch::Receiver<bool>)
where
    F: Future<Output = Response<Body>> + Send + 'static,
{
    let service = service_fn(move |request| {
        let answer = answer(request);
        async move { Ok::<_, Infallible>(answer.await) }
    });
    let serving = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_concurrent_streams(CALLS_PER_CONNECTION)
        .max_header_list_size(HEADER_BYTES)
        .serve_connection(TokioIo::new(authority::corrected(stream)), service);
    tokio::pin!(serving);
    let ended = tokio::select! {
        ended = serving.as_mut() => ended,
        () = stopped(&mut stop) => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection on a Unix socket failed");
    }
}
