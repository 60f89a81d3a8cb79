//! Kubernetes' KMS plug-in API, version 2: gRPC on a Unix socket, for one kube-apiserver. See
//! `docs/reference/clients/kubernetes.md`.
//!
//! Guarantees: every call ends before kube-apiserver gives up, and the size of messages and the number of calls are
//! limited. The socket's permissions decide who may connect, because this API has no credentials.

mod authority;
pub mod messages;
mod plugin;
pub mod socket;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use prost::Message;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::Status;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic_prost::ProstCodec;

use self::messages::StatusRequest;
use self::plugin::Plugin;
use crate::service::KeyService;

/// kube-apiserver ends a call after 3 s by default.
const CALL_TIMEOUT: Duration = Duration::from_millis(2_700);
/// kube-apiserver opens one connection, and another one while it loads a new configuration.
const MAX_CONNECTIONS: usize = 32;
/// Calls at the same time on one connection.
const CALLS_PER_CONNECTION: u32 = 128;
const HEADER_BYTES: u32 = 16 * 1024;
/// The largest message. kube-apiserver sends about 1 KiB.
const MESSAGE_BYTES: usize = 64 * 1024;
/// Time that calls in progress get to finish when the gateway stops.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause after a connection could not be accepted.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Serves kube-apiserver with the only key of a registered client, until `stop` is true.
pub async fn serve(
    service: Arc<dyn KeyService>,
    client: String,
    socket: UnixListener,
    mut stop: watch::Receiver<bool>,
) {
    let plugin = Plugin::new(service, client);
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = socket.accept(), if connections.len() < MAX_CONNECTIONS => accepted,
            Some(_) = connections.join_next() => continue,
            () = stopped(&mut stop) => break,
        };
        match accepted {
            Ok((stream, _)) => {
                connections.spawn(connect(stream, plugin.clone(), stop.clone()));
            }
            // The system lacks memory or file descriptors, which are freed when connections end.
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection of kube-apiserver; retrying");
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

/// Returns once the gateway stops.
async fn stopped(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

async fn connect(stream: UnixStream, plugin: Arc<Plugin>, mut stop: watch::Receiver<bool>) {
    let service = service_fn(move |request| {
        let plugin = plugin.clone();
        async move { Ok::<_, Infallible>(answer(plugin, request).await) }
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
        tracing::debug!(%error, "a connection of kube-apiserver failed");
    }
}

async fn answer(plugin: Arc<Plugin>, request: Request<Incoming>) -> Response<Body> {
    let answer = tokio::time::timeout(CALL_TIMEOUT, dispatch(plugin, request)).await;
    answer.unwrap_or_else(|_| {
        let limit = CALL_TIMEOUT.as_millis();
        let message = format!("too few keymesh custodians answered within {limit} ms; check the gateway's log");
        Status::unavailable(message).into_http()
    })
}

async fn dispatch(plugin: Arc<Plugin>, request: Request<Incoming>) -> Response<Body> {
    let path = request.uri().path().to_owned();
    match path.as_str() {
        "/v2.KeyManagementService/Status" => unary(request, move |_: StatusRequest| plugin.clone().status()).await,
        "/v2.KeyManagementService/Encrypt" => unary(request, move |message| plugin.clone().encrypt(message)).await,
        "/v2.KeyManagementService/Decrypt" => unary(request, move |message| plugin.clone().decrypt(message)).await,
        _ => Status::unimplemented("this plug-in supports KMS v2 only; set `apiVersion: v2`").into_http(),
    }
}

/// Answers a call that has one request and one response.
async fn unary<Q, A, F>(request: Request<Incoming>, answer: impl Fn(Q) -> F) -> Response<Body>
where
    Q: Message + Default + 'static,
    A: Message + 'static,
    F: Future<Output = Result<A, Status>>,
{
    let service = tower::service_fn(move |request: tonic::Request<Q>| {
        let answer = answer(request.into_inner());
        async move { answer.await.map(tonic::Response::new) }
    });
    let mut grpc = Grpc::new(ProstCodec::<A, Q>::default()).max_decoding_message_size(MESSAGE_BYTES);
    grpc.unary(service, request).await
}
