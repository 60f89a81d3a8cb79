//! Binds and opens disks as clevis does, and sends what it never would.

use std::convert::Infallible;
use std::net::Ipv4Addr;

use data_encoding::BASE64URL_NOPAD;
use keymesh_wire::body::{ClientOperation, KeyState};
use keymesh_wire::secret::SecretBytes;
use p256::{NonZeroScalar, PublicKey};
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tower::ServiceExt as _;

use super::jose::tests::{is_signed_by, scalar};
use super::*;
use crate::memory::{MemoryService, client};
use crate::service::{NewObject, NewValue};

const TOKEN: &str = "0hN2fYyX7rq5rS1cTqv8yFh0pQwYbq3n2mU4l6d8e0I";
const NOT_FOUND: StatusCode = StatusCode::NOT_FOUND;

/// A gateway whose client `disks` uses the key `tang`, and a machine's randomness.
struct Gateway {
    service: Arc<MemoryService>,
    router: Router,
    rng: ChaCha20Rng,
}

/// The data that clevis stores in the header of a disk.
struct Binding {
    url: String,
    /// The thumbprint of the machine's exchange key.
    thumbprint: String,
    exchange: PublicKey,
    /// The public half of a random number that is then forgotten.
    ephemeral: PublicKey,
}

impl Gateway {
    async fn start() -> Self {
        let service = MemoryService::new();
        let mut client = client("disks", ClientProtocol::Tang);
        service.register(client.clone());
        let caller = Caller { client: Arc::new(client.clone()), session: None, origin: None, shares_from: None };
        let value = NewValue::Key(SecretBytes::from_vec(vec![7; 32]));
        let new = NewObject { name: "tang".to_owned(), attributes: Vec::new(), value };
        service.create(&caller, new).await.expect("the name is free");
        client.operations = BTreeSet::from([ClientOperation::Exchange]);
        client.objects.insert("tang".to_owned());
        client.credentials.push(Credential::Token(BlobHash::of(TOKEN.as_bytes())));
        service.register(client);
        let router = router(service.clone());
        Self { service, router, rng: ChaCha20Rng::seed_from_u64(1) }
    }

    async fn send(&self, method: Method, path: &str, body: impl Into<Body>) -> (StatusCode, String) {
        let body: Body = body.into();
        let mut request = Request::new(body);
        *request.method_mut() = method;
        *request.uri_mut() = path.parse().expect("a path");
        request.extensions_mut().insert(ClientAddress((Ipv4Addr::LOCALHOST, 50_000).into()));
        let Ok(response) = self.router.clone().oneshot(request).await;
        let status = response.status();
        let kind = response.headers()[header::CONTENT_TYPE].to_str().expect("text").to_owned();
        let expected = match path.contains("/adv") {
            _ if !status.is_success() => "text/plain; charset=utf-8",
            true => "application/jose+json",
            false => "application/jwk+json",
        };
        assert_eq!(kind, expected, "{path}");
        let body = to_bytes(response.into_body(), BODY_BYTES).await.expect("a short body");
        (status, String::from_utf8(body.to_vec()).expect("text"))
    }

    async fn get(&self, path: &str) -> (StatusCode, String) {
        self.send(Method::GET, path, Body::empty()).await
    }

    /// Binds a disk like `clevis luks bind`. Returns the binding and the key of the disk.
    async fn bind(&mut self, url: &str) -> (Binding, PublicKey) {
        let (status, text) = self.get(&format!("{url}/adv/")).await;
        assert_eq!(status, StatusCode::OK, "{text}");
        let signed: Value = serde_json::from_str(&text).expect("JSON");
        let payload = BASE64URL_NOPAD.decode(signed["payload"].as_str().expect("a payload").as_bytes());
        let payload: Value = serde_json::from_slice(&payload.expect("base64url")).expect("JSON");
        let signers = keys_for(&payload, "verify");
        assert!(!signers.is_empty() && signers.iter().all(|key| is_signed_by(&signed, point(key).into())));

        let key = keys_for(&payload, "deriveKey")[0];
        let (exchange, secret) = (point(key), scalar(&mut self.rng));
        let binding = Binding {
            url: url.to_owned(),
            thumbprint: thumbprint(key),
            exchange,
            ephemeral: PublicKey::from_secret_scalar(&secret),
        };
        (binding, product(&exchange, &secret))
    }

    /// Opens a disk like `clevis luks unlock`: exchanges a blinded point, then removes the blinding from the result.
    async fn open(&mut self, binding: &Binding) -> Result<PublicKey, StatusCode> {
        let blinding = scalar(&mut self.rng);
        let blinded = binding.ephemeral.to_projective() + PublicKey::from_secret_scalar(&blinding).to_projective();
        let blinded = Jwk::from(PublicKey::from_affine(blinded.to_affine()).expect("a point"));
        let path = format!("{}/rec/{}", binding.url, binding.thumbprint);
        // The shell adds a line end.
        let body = format!("{}\n", blinded.to_json(KeyUse::Exchange));
        let (status, text) = self.send(Method::POST, &path, body).await;
        if status != StatusCode::OK {
            return Err(status);
        }
        let returned: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(returned["alg"], "ECMR");
        assert_eq!(returned["key_ops"][0], "deriveKey");
        let unblinded = point(&returned).to_projective() - product(&binding.exchange, &blinding).to_projective();
        Ok(PublicKey::from_affine(unblinded.to_affine()).expect("a point"))
    }
}

fn url(machine: &str) -> String {
    format!("/{TOKEN}/{machine}")
}

fn keys_for<'k>(key_set: &'k Value, operation: &str) -> Vec<&'k Value> {
    let keys = key_set["keys"].as_array().expect("keys");
    keys.iter().filter(|key| key["key_ops"][0] == operation).collect()
}

fn product(point: &PublicKey, secret: &NonZeroScalar) -> PublicKey {
    PublicKey::from_affine((point.to_projective() * **secret).to_affine()).expect("a point")
}

fn point(key: &Value) -> PublicKey {
    let coordinate = |name: &str| BASE64URL_NOPAD.decode(key[name].as_str().expect(name).as_bytes()).expect(name);
    PublicKey::from_sec1_bytes(&[vec![4], coordinate("x"), coordinate("y")].concat()).expect("a point")
}

fn thumbprint(key: &Value) -> String {
    let members = format!(r#"{{"crv":{},"kty":{},"x":{},"y":{}}}"#, key["crv"], key["kty"], key["x"], key["y"]);
    let hash: [u8; 32] = Sha256::digest(members).into();
    BASE64URL_NOPAD.encode(&hash)
}

#[tokio::test]
async fn clevis_binds_and_opens_disks() {
    let mut gateway = Gateway::start().await;
    let (web, web_key) = gateway.bind(&url("web-1")).await;
    let (db, db_key) = gateway.bind(&url("db.example.com")).await;
    assert_ne!(web.thumbprint, db.thumbprint);
    for _ in 0..3 {
        assert_eq!(gateway.open(&web).await, Ok(web_key));
        assert_eq!(gateway.open(&db).await, Ok(db_key));
    }
}

#[tokio::test]
async fn a_machine_cannot_use_the_key_of_another() {
    let mut gateway = Gateway::start().await;
    let (web, _) = gateway.bind(&url("web-1")).await;
    let stolen = Binding { url: url("web-2"), ..web };
    assert_eq!(gateway.open(&stolen).await, Err(NOT_FOUND));
    let other = Binding { thumbprint: BASE64URL_NOPAD.encode(&[7; 32]), url: url("web-1"), ..stolen };
    assert_eq!(gateway.open(&other).await, Err(NOT_FOUND));
}

#[tokio::test]
async fn all_gateways_advertise_the_same_bytes() {
    let gateway = Gateway::start().await;
    let other = Gateway { router: router(gateway.service.clone()), ..Gateway::start().await };
    let (status, advertised) = gateway.get(&format!("{}/adv", url("web-1"))).await;
    assert_eq!(status, StatusCode::OK);
    for path in ["/adv", "/adv/", "//adv//"] {
        let answer = other.get(&format!("{}{path}", url("web-1"))).await;
        assert_eq!(answer, (StatusCode::OK, advertised.clone()), "{path}");
    }
    let signer = Advertiser::new(&SecretBytes::from_vec(vec![7; 32])).public.to_json(KeyUse::Verify);
    let signer = thumbprint(&serde_json::from_str(&signer).expect("JSON"));
    let pinned = |machine: &str, signer: &str| format!("{}/adv/{signer}", url(machine));
    assert_eq!(gateway.get(&pinned("web-1", &signer)).await, (StatusCode::OK, advertised));
    let unknown = BASE64URL_NOPAD.encode(&[7; 32]);
    assert_eq!(gateway.get(&pinned("web-1", &unknown)).await.0, NOT_FOUND);

    let requests = gateway.service.requests();
    let asked = |call: &str| requests.iter().filter(|request| *request == call).count();
    assert_eq!(asked("read tang"), 2, "each gateway opens the signing key once: {requests:?}");
}

#[tokio::test]
async fn a_revoked_machine_cannot_bind_a_disk_that_would_never_open() {
    let mut gateway = Gateway::start().await;
    gateway.bind(&url("web-1")).await;
    gateway.service.fail(Some(ServiceError::Refused));
    assert_eq!(gateway.get(&format!("{}/adv", url("web-1"))).await.0, StatusCode::FORBIDDEN);
}

#[tokio::test]
async fn a_token_is_not_called_wrong_while_the_list_of_clients_is_old() {
    let mut gateway = Gateway::start().await;
    let (web, _) = gateway.bind(&url("web-1")).await;
    gateway.service.revoke("disks");
    for health in crate::unknown_clients::tests::not_serving() {
        gateway.service.set_health(health);
        assert_eq!(gateway.open(&web).await, Err(StatusCode::SERVICE_UNAVAILABLE));
        assert_eq!(gateway.get("/adv").await.0, NOT_FOUND);
    }
}

#[tokio::test]
async fn only_a_valid_token_and_name_reach_the_custodians() {
    let gateway = Gateway::start().await;
    let before = gateway.service.requests();
    let long = "m".repeat(65);
    let paths = [
        "/".to_owned(),
        "/adv".to_owned(),
        format!("/{TOKEN}/adv"),
        format!("/{}/web-1/adv", &TOKEN[1..]),
        format!("/{}/web-1/adv", TOKEN.to_lowercase()),
        format!("/{TOKEN}/web%201/adv"),
        format!("/{TOKEN}/{long}/adv"),
        format!("/{TOKEN}/web-1/adv/any"),
        format!("/{TOKEN}/web-1/keys"),
        format!("/{TOKEN}/web-1/adv/a/b"),
    ];
    for path in paths {
        let (status, text) = gateway.get(&path).await;
        assert_eq!(status, NOT_FOUND, "{path}");
        assert!(!text.contains(TOKEN), "{text}");
    }
    assert_eq!(
        gateway.send(Method::POST, &format!("{}/adv", url("web-1")), "").await.0,
        StatusCode::METHOD_NOT_ALLOWED
    );
    assert_eq!(gateway.service.requests(), before);
    let (status, _) = gateway.get(&format!("{}/adv", url(&long[1..]))).await;
    assert_eq!(status, StatusCode::OK);
}

#[tokio::test]
async fn refusals_have_the_status_that_clevis_expects() {
    let mut gateway = Gateway::start().await;
    let (web, web_key) = gateway.bind(&url("web-1")).await;
    for (error, status) in [
        // As for a revoked machine.
        (ServiceError::Refused, StatusCode::FORBIDDEN),
        (ServiceError::NotActive(KeyState::Deactivated), StatusCode::FORBIDDEN),
        (ServiceError::Throttled, StatusCode::TOO_MANY_REQUESTS),
        (ServiceError::Unavailable("2 of 3".to_owned()), StatusCode::SERVICE_UNAVAILABLE),
    ] {
        gateway.service.fail(Some(error));
        assert_eq!(gateway.open(&web).await, Err(status));
        assert_eq!(gateway.get(&format!("{}/adv", url("web-2"))).await.0, status);
    }
    gateway.service.fail(None);
    assert_eq!(gateway.open(&web).await, Ok(web_key));
    gateway.service.revoke("disks");
    assert_eq!(gateway.open(&web).await, Err(NOT_FOUND));
}

#[tokio::test]
async fn a_client_needs_exactly_one_key() {
    let gateway = Gateway::start().await;
    let mut every_key = client("disks", ClientProtocol::Tang);
    every_key.credentials.push(Credential::Token(BlobHash::of(TOKEN.as_bytes())));
    gateway.service.register(every_key.clone());
    let advertisement = format!("{}/adv", url("web-1"));
    assert_eq!(gateway.get(&advertisement).await.0, StatusCode::OK);

    let value = NewValue::Key(SecretBytes::from_vec(vec![8; 32]));
    let new = NewObject { name: "other".to_owned(), attributes: Vec::new(), value };
    let caller = Caller { client: Arc::new(every_key), session: None, origin: None, shares_from: None };
    gateway.service.create(&caller, new).await.expect("the name is free");
    let restarted = Gateway { router: router(gateway.service.clone()), ..gateway };
    let (status, text) = restarted.get(&advertisement).await;
    assert_eq!(status, StatusCode::INTERNAL_SERVER_ERROR);
    assert!(text.contains("2 keys"), "{text}");
}

#[tokio::test]
async fn unusable_points_never_reach_the_custodians() {
    let mut gateway = Gateway::start().await;
    let (web, _) = gateway.bind(&url("web-1")).await;
    let path = format!("{}/rec/{}", web.url, web.thumbprint);
    let before = gateway.service.requests();
    let [x, y] = ["f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"];
    let key = |curve: &str, x: &str, y: &str| format!(r#"{{"kty":"EC","crv":"{curve}","x":"{x}","y":"{y}"}}"#);
    let bodies = [
        String::new(),
        "{}".to_owned(),
        key("P-256", y, x),
        key("P-521", x, y),
        " ".repeat(BODY_BYTES) + &key("P-256", x, y),
    ];
    for body in bodies {
        let (status, text) = gateway.send(Method::POST, &path, body).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{text}");
    }
    assert_eq!(gateway.service.requests(), before);
    assert_eq!(gateway.send(Method::POST, &path, key("P-256", x, y)).await.0, StatusCode::OK);
}

#[tokio::test]
async fn a_request_is_always_answered() {
    let mut gateway = Gateway::start().await;
    gateway.router = Tang::new(gateway.service.clone(), Duration::from_millis(10)).into_router();
    let endless = Body::from_stream(futures::stream::pending::<Result<Vec<u8>, Infallible>>());
    let path = format!("{}/rec/{}", url("web-1"), BASE64URL_NOPAD.encode(&[7; 32]));
    let (status, text) = gateway.send(Method::POST, &path, endless).await;
    assert_eq!((status, text.contains("timeout")), (StatusCode::SERVICE_UNAVAILABLE, true));
}
