//! Calls the plug-in through a Unix socket, as kube-apiserver does.

use std::time::Instant;

use axum::http::Uri;
use axum::http::uri::PathAndQuery;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use keymesh_wire::body::ClientProtocol;
use keymesh_wire::secret::SecretBytes;
use tempfile::TempDir;
use tokio::net::UnixStream;
use tokio::task::JoinHandle;
use tonic::Code;

use super::messages::{DecryptRequest, DecryptResponse, EncryptRequest, EncryptResponse, StatusResponse};
use super::*;
use crate::memory::{MemoryService, NO_ANSWER, client};
use crate::service::{Caller, Health, NewObject, NewValue, Object, ServiceError};

const SEED: [u8; 32] = [7; 32];

/// A plug-in with a client `cluster` and its key `etcd`, and a connection to it.
struct ApiServer {
    service: Arc<MemoryService>,
    caller: Caller,
    key: Object,
    sender: SendRequest<Body>,
    stop: watch::Sender<bool>,
    plugin: JoinHandle<()>,
    directory: TempDir,
}

impl ApiServer {
    async fn start() -> Self {
        let service = MemoryService::new();
        let mut registered = client("cluster", ClientProtocol::KmsV2);
        registered.objects = ["etcd".to_owned()].into();
        service.register(registered.clone());
        let caller = Caller { client: Arc::new(registered), session: None, origin: None, shares_from: None };
        let new = NewObject { name: "etcd".to_owned(), attributes: Vec::new(), value: random_value() };
        let key = service.create(&caller, new).await.expect("the key is new");

        let directory = tempfile::tempdir().expect("a temporary directory");
        let socket = UnixListener::bind(directory.path().join("kms.sock")).expect("the socket is new");
        let (stop, stopped) = watch::channel(false);
        let plugin = tokio::spawn(serve(service.clone(), "cluster".to_owned(), socket, stopped));
        let sender = connect_to(&directory).await;
        Self { service, caller, key, sender, stop, plugin, directory }
    }

    async fn call<Q, A>(&self, method: &str, message: Q) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let sender = self.sender.clone();
        let channel = tower::service_fn(move |request: Request<Body>| {
            let mut sender = sender.clone();
            async move { sender.send_request(request).await }
        });
        // kube-apiserver sends this authority, too.
        let mut grpc = tonic::client::Grpc::with_origin(channel, Uri::from_static("http://localhost"));
        let path = format!("/v2.KeyManagementService/{method}");
        let path = PathAndQuery::try_from(path).expect("a path");
        let answer = grpc.unary(tonic::Request::new(message), path, ProstCodec::<Q, A>::default()).await;
        answer.map(tonic::Response::into_inner)
    }

    async fn status(&self) -> Result<StatusResponse, Status> {
        self.call("Status", StatusRequest {}).await
    }

    async fn encrypt(&self, plaintext: &[u8]) -> Result<EncryptResponse, Status> {
        self.call("Encrypt", EncryptRequest { plaintext: plaintext.to_vec(), uid: "1".to_owned() }).await
    }

    async fn decrypt(&self, ciphertext: &[u8], key_id: &str) -> Result<Vec<u8>, Status> {
        let (ciphertext, key_id) = (ciphertext.to_vec(), key_id.to_owned());
        let answer = self.call("Decrypt", DecryptRequest { ciphertext, uid: "2".to_owned(), key_id }).await;
        answer.map(|answer: DecryptResponse| answer.plaintext.clone())
    }

    async fn rotate(&self) {
        let new = self.service.add_version(&self.caller, self.key.key, None, random_value(), Vec::new());
        new.await.expect("the key is active");
    }
}

fn random_value() -> NewValue {
    NewValue::Key(SecretBytes::from_vec(keymesh_client::system::random_bytes::<32>().to_vec()))
}

async fn connect_to(directory: &TempDir) -> SendRequest<Body> {
    let stream = UnixStream::connect(directory.path().join("kms.sock")).await.expect("the plug-in listens");
    let connected = handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (sender, connection) = connected.expect("the plug-in speaks HTTP/2");
    tokio::spawn(connection);
    sender
}

#[tokio::test]
async fn seeds_are_encrypted_under_the_key_that_the_status_names() {
    let server = ApiServer::start().await;
    let status = server.status().await.expect("a status");
    assert_eq!((status.version.as_str(), status.healthz.as_str()), ("v2", "ok"));
    let encrypted = server.encrypt(&SEED).await.expect("a ciphertext");
    assert_eq!(encrypted.key_id, status.key_id);
    assert_eq!(encrypted.ciphertext.len(), 287);
    assert_eq!(server.decrypt(&encrypted.ciphertext, &encrypted.key_id).await.expect("a seed"), SEED);
}

#[tokio::test]
async fn old_seeds_open_after_a_rotation() {
    let server = ApiServer::start().await;
    let old = server.encrypt(&SEED).await.expect("a ciphertext");
    server.rotate().await;
    let new = server.encrypt(&SEED).await.expect("a ciphertext");
    assert_ne!(new.key_id, old.key_id);
    assert_eq!(server.status().await.expect("a status").key_id, new.key_id);
    assert_eq!(server.decrypt(&old.ciphertext, &old.key_id).await.expect("a seed"), SEED);

    let refused = server.decrypt(&old.ciphertext, &new.key_id).await.expect_err("another key_id");
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().contains(&old.key_id), "{refused}");
}

#[tokio::test]
async fn plug_ins_of_other_control_plane_nodes_open_the_same_seeds() {
    let server = ApiServer::start().await;
    let encrypted = server.encrypt(&SEED).await.expect("a ciphertext");
    let mut other = client("other-cluster-node", ClientProtocol::KmsV2);
    other.objects = ["etcd".to_owned()].into();
    server.service.register(other);
    let plugin = Plugin::new(server.service.clone(), "other-cluster-node".to_owned());
    let EncryptResponse { ciphertext, key_id } = encrypted;
    let opened = plugin.decrypt(DecryptRequest { ciphertext, uid: String::new(), key_id }).await;
    assert_eq!(opened.expect("a seed").plaintext, SEED);
}

#[tokio::test]
async fn only_a_refusal_makes_the_plug_in_unhealthy() {
    let server = ApiServer::start().await;
    let key_id = server.status().await.expect("a status").key_id;
    server.service.set_health(Health::Unreachable { reason: "timeout".to_owned() });
    let status = server.status().await.expect("a status");
    assert_eq!((status.healthz.as_str(), &status.key_id), ("ok", &key_id));

    server.service.set_health(Health::Rejected { reason: "the machine is revoked".to_owned() });
    let status = server.status().await.expect("a status");
    assert!(status.healthz != "ok" && status.healthz.contains("the machine is revoked"), "{}", status.healthz);
    // Without a `key_id`, the API server would also stop writing.
    assert_eq!(status.key_id, key_id);
}

#[tokio::test]
async fn errors_have_codes_and_name_the_client() {
    let server = ApiServer::start().await;
    let encrypted = server.encrypt(&SEED).await.expect("a ciphertext");
    for (error, code) in [
        (ServiceError::Refused, Code::PermissionDenied),
        (ServiceError::Throttled, Code::ResourceExhausted),
        (ServiceError::Unavailable("2 of 3".to_owned()), Code::Unavailable),
        (ServiceError::Invalid("ciphertext".to_owned()), Code::InvalidArgument),
        (ServiceError::NotFound, Code::FailedPrecondition),
    ] {
        server.service.fail(Some(error.clone()));
        for refused in [
            server.status().await.map(|_| ()),
            server.encrypt(&SEED).await.map(|_| ()),
            server.decrypt(&encrypted.ciphertext, &encrypted.key_id).await.map(|_| ()),
        ] {
            let refused = refused.expect_err("the service fails");
            assert_eq!(refused.code(), code, "{refused}");
            assert!(refused.message().starts_with(&format!("keymesh client `cluster`: {error}")), "{refused}");
        }
    }
    // The key is found again after it seemed to be missing.
    server.service.fail(None);
    assert_eq!(server.decrypt(&encrypted.ciphertext, &encrypted.key_id).await.expect("a seed"), SEED);
}

#[tokio::test]
async fn invalid_requests_are_refused_without_a_use_of_the_key() {
    let server = ApiServer::start().await;
    let longest = server.encrypt(&[1; 769]).await.expect("a ciphertext");
    assert_eq!(longest.ciphertext.len(), 1024);
    let before = server.service.requests().len();

    let code = |answer: Result<EncryptResponse, Status>| answer.expect_err("too long").code();
    assert_eq!(code(server.encrypt(&[1; 770]).await), Code::InvalidArgument);
    assert_eq!(code(server.encrypt(&[1; MESSAGE_BYTES]).await), Code::OutOfRange);
    for ciphertext in [&b""[..], b"k8s:enc:kms:v1:other", &longest.ciphertext[..200]] {
        let refused = server.decrypt(ciphertext, &longest.key_id).await.expect_err("another format");
        assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
    }
    let unknown: Result<StatusResponse, Status> = server.call("Rotate", StatusRequest {}).await;
    assert_eq!(unknown.expect_err("an unknown method").code(), Code::Unimplemented);
    assert_eq!(server.service.requests().len(), before);

    let mut altered = longest.ciphertext.clone();
    altered[1000] ^= 1;
    let refused = server.decrypt(&altered, &longest.key_id).await.expect_err("an altered ciphertext");
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
}

#[tokio::test]
async fn a_client_needs_a_registration_for_one_key() {
    let server = ApiServer::start().await;
    server.service.register(client("cluster", ClientProtocol::KmsV2));
    let refused = server.status().await.expect_err("all keys of the keyring");
    assert_eq!(refused.code(), Code::FailedPrecondition);
    server.service.revoke("cluster");
    let refused = server.status().await.expect_err("a revoked client");
    assert_eq!(refused.code(), Code::PermissionDenied);
}

#[tokio::test]
async fn a_call_ends_before_the_api_server_gives_up() {
    let server = ApiServer::start().await;
    server.service.fail(Some(ServiceError::Unavailable(NO_ANSWER.to_owned())));
    // On a busy machine, a single time says little.
    let mut times: Vec<Duration> = Vec::new();
    while times.iter().all(|took| *took >= Duration::from_secs(3)) {
        assert!(times.len() < 10, "{times:?}");
        let start = Instant::now();
        let refused = server.encrypt(&SEED).await.expect_err("the custodians do not answer");
        assert_eq!(refused.code(), Code::Unavailable);
        times.push(start.elapsed());
    }
}

#[tokio::test]
async fn a_stopped_plug_in_closes_its_socket_and_connections() {
    let mut server = ApiServer::start().await;
    server.status().await.expect("a status");
    server.stop.send_replace(true);
    (&mut server.plugin).await.expect("the plug-in ends");
    assert!(server.status().await.is_err());
    let refused = UnixStream::connect(server.directory.path().join("kms.sock")).await;
    assert!(refused.is_err());
}

#[tokio::test]
async fn a_client_is_not_called_revoked_while_the_list_of_clients_is_old() {
    let server = ApiServer::start().await;
    server.service.revoke("cluster");
    for health in crate::unknown_clients::tests::not_serving() {
        server.service.set_health(health);
        assert_eq!(server.status().await.expect_err("an unknown client").code(), Code::Unavailable);
    }
}
