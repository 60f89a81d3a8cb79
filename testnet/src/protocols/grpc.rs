//! Calls a plug-in of Kubernetes on its Unix socket.

use std::path::Path;

use axum::http::uri::PathAndQuery;
use axum::http::{Request, Uri};
use hyper::client::conn::http2::handshake;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::UnixStream;
use tonic::Status;
use tonic::body::Body;
use tonic_prost::ProstCodec;

use crate::testnet::TIMEOUT;

/// Calls the method with this path over a new connection.
pub(crate) fn call<Q, A>(socket: &Path, method: &str, message: Q) -> Result<A, Status>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    let failed = |error: &dyn std::fmt::Display| Status::unknown(format!("{}: {error}", socket.display()));
    let exchange = async {
        let stream = UnixStream::connect(socket).await.map_err(|error| failed(&error))?;
        let connected = handshake::<_, _, Body>(TokioExecutor::new(), TokioIo::new(stream)).await;
        let (sender, connection) = connected.map_err(|error| failed(&error))?;
        tokio::spawn(connection);
        let channel = tower::service_fn(move |request: Request<Body>| {
            let mut sender = sender.clone();
            async move { sender.send_request(request).await }
        });
        let mut grpc = tonic::client::Grpc::with_origin(channel, Uri::from_static("http://localhost"));
        let path = PathAndQuery::try_from(method).map_err(|error| failed(&error))?;
        let answer = grpc.unary(tonic::Request::new(message), path, ProstCodec::<Q, A>::default()).await;
        answer.map(tonic::Response::into_inner)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|error| failed(&error))?;
    runtime.block_on(async { tokio::time::timeout(TIMEOUT, exchange).await }).map_err(|error| failed(&error))?
}
