//! Kubernetes' KMS plug-in API, version 2: gRPC on a Unix socket, for one kube-apiserver. See
//! `docs/reference/clients/kubernetes.md`.
//!
//! Guarantees: every call ends before kube-apiserver gives up, and the size of messages is limited.

pub mod messages;
mod plugin;
#[cfg(test)]
mod tests;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, Response};
use prost::Message;
use tokio::net::UnixListener;
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic_prost::ProstCodec;

use self::messages::StatusRequest;
use self::plugin::Plugin;
use crate::grpc;
use crate::service::KeyService;

/// kube-apiserver ends a call after 3 s by default.
const CALL_TIMEOUT: Duration = Duration::from_millis(2_700);
/// kube-apiserver opens one connection, and another one while it loads a new configuration.
const MAX_CONNECTIONS: usize = 32;
/// The largest message. kube-apiserver sends about 1 KiB.
const MESSAGE_BYTES: usize = 64 * 1024;

/// Serves kube-apiserver with the only key of a registered client, until `stop` is true.
pub async fn serve(service: Arc<dyn KeyService>, client: String, socket: UnixListener, stop: watch::Receiver<bool>) {
    let plugin = Plugin::new(service, client);
    grpc::serve(socket, MAX_CONNECTIONS, stop, move |request| answer(plugin.clone(), request)).await;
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
