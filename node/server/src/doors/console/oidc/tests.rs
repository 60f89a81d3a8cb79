//! A person signs in through a provider that runs in this process.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::{Arc, Mutex};

use axum::body::{Body, to_bytes};
use axum::http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use keymesh_clouds::spiffe::{bundle, token};
use keymesh_clouds::{KeyType, Purpose, Signer};
use keymesh_snapshots::assert_snapshot;
use keymesh_wire::ids::{PrincipalId, TenantId};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::clock;
use crate::config::OidcReader;

/// A provider with one user.
struct Issuer {
    url: String,
    signer: Signer,
    /// The claims of the next token.
    claims: Mutex<Value>,
    /// The answer of the userinfo endpoint.
    userinfo: Mutex<Value>,
    /// The form of the last request for a token.
    form: Mutex<String>,
}

impl Issuer {
    /// Starts a provider, and writes the certificate of its authority to a file.
    async fn start(ca_file: &Path) -> Arc<Self> {
        let authority = Signer::root("authority", KeyType::P256);
        fs::write(ca_file, authority.pem()).expect("written");
        let purpose = Purpose { service: &["127.0.0.1"], ..Purpose::default() };
        let server = authority.signer("login", KeyType::P256, &purpose);
        let key = PrivateKeyDer::from_pem_slice(server.key_pem().as_bytes()).expect("a key");
        let tls = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .expect("TLS")
            .with_no_client_auth()
            .with_single_cert(vec![CertificateDer::from(server.der().to_vec())], key)
            .expect("a certificate");
        let socket = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0))).await.expect("a port");
        let url = format!("https://{}", socket.local_addr().expect("an address"));
        let signer = Signer::root("key-1", KeyType::P256);
        let issuer = Arc::new(Self {
            url,
            signer,
            claims: Mutex::default(),
            userinfo: Mutex::default(),
            form: Mutex::default(),
        });
        let serving = issuer.clone();
        tokio::spawn(async move {
            let tls = TlsAcceptor::from(Arc::new(tls));
            while let Ok((stream, _)) = socket.accept().await {
                let (tls, issuer) = (tls.clone(), serving.clone());
                tokio::spawn(async move {
                    let Ok(stream) = tls.accept(stream).await else { return };
                    let service = service_fn(move |request| issuer.clone().answer(request));
                    // A client may disconnect early.
                    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
                });
            }
        });
        issuer
    }

    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Body>, std::convert::Infallible> {
        let (head, body) = request.into_parts();
        let at = |path: &str| format!("{}{path}", self.url);
        let answer = match head.uri.path() {
            "/.well-known/openid-configuration" => json!({
                "issuer": self.url, "authorization_endpoint": at("/login?theme=dark"),
                "token_endpoint": at("/token"), "jwks_uri": at("/keys"), "userinfo_endpoint": at("/userinfo"),
            })
            .to_string(),
            "/keys" => bundle(&self.signer).replace("\"jwt-svid\"", "\"sig\""),
            "/token" => {
                let form = to_bytes(Body::new(body), 4096).await.expect("a form");
                *self.form.lock().expect("no panic") = String::from_utf8(form.to_vec()).expect("text");
                assert_eq!(head.headers["authorization"], format!("Basic {}", BASE64.encode(b"keymesh:s%20cret")));
                let claims = self.claims.lock().expect("no panic").clone();
                json!({"id_token": token(&self.signer, &claims), "access_token": "a-1"}).to_string()
            }
            "/userinfo" if head.headers["authorization"] == "Bearer a-1" => {
                self.userinfo.lock().expect("no panic").to_string()
            }
            "/v1.0/me/getMemberObjects" if head.method == "POST" && head.headers["authorization"] == "Bearer a-1" => {
                json!({"value": ["guests", "finance"]}).to_string()
            }
            _ => {
                let mut missing = Response::new(Body::from("no such page"));
                *missing.status_mut() = StatusCode::NOT_FOUND;
                return Ok(missing);
            }
        };
        Ok(Response::new(Body::from(answer)))
    }
}

fn sign_in(folder: &Path, issuer: &str) -> SignIn {
    let client_secret_file = folder.join("secret");
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(true).mode(0o600).open(&client_secret_file);
    file.expect("a file").write_all(b"s cret\n").expect("written");
    let reader = |tenant: u8, value: &str| OidcReader {
        tenant: TenantId::from_bytes([tenant; 32]),
        reader: PrincipalId::from_bytes([9; 32]),
        value: value.to_owned(),
    };
    let oidc = Oidc {
        issuer: issuer.parse().expect("an address"),
        client_id: "keymesh".to_owned(),
        client_secret_file,
        ca_file: Some(folder.join("ca.pem")),
        scopes: vec!["groups".to_owned()],
        claim: "groups".to_owned(),
        readers: vec![reader(1, "ops"), reader(2, "finance"), reader(3, "ops")],
    };
    SignIn::new(&oidc, "https://127.0.0.1:7480").expect("a sign-in")
}

#[tokio::test]
async fn a_person_signs_in_as_the_readers_of_the_groups() {
    let folder = tempfile::tempdir().expect("a folder");
    let issuer = Issuer::start(&folder.path().join("ca.pem")).await;
    let (sign_in, now) = (sign_in(folder.path(), &issuer.url), clock::now());
    let (page, state) = sign_in.begin(now).await.expect("a page");
    let (place, query) = page.split_once('?').expect("fields");
    let asked = Fields::parse(query).expect("fields");
    assert_eq!((place, asked.text("theme")), (format!("{}/login", issuer.url).as_str(), Some("dark")));
    assert_eq!((asked.text("scope"), asked.text("code_challenge_method")), (Some("openid groups"), Some("S256")));
    assert_eq!(asked.text("redirect_uri"), Some("https://127.0.0.1:7480/oidc/callback"));

    let seconds = now.wall.0 / 1000;
    let claims = json!({
        "iss": issuer.url, "aud": "keymesh", "sub": "1", "nonce": asked.text("nonce"), "exp": seconds + 60,
        "groups": ["ops"], "email": "jane@example.com",
    });
    *issuer.claims.lock().expect("no panic") = claims.clone();
    let returned = Fields::parse(&format!("code=c-1&state={state}")).expect("fields");
    let visitors = sign_in.finish(&returned, Some(&state), now).await.expect("visitors");
    let tenants: Vec<TenantId> = visitors.iter().map(|visitor| visitor.tenant).collect();
    assert_eq!(tenants, [1, 3].map(|tenant| TenantId::from_bytes([tenant; 32])));
    assert_eq!(visitors[0].account.as_deref(), Some("jane@example.com"));
    // The secret behind the challenge proves that the same node started the sign-in.
    let form = Fields::parse(&issuer.form.lock().expect("no panic")).expect("fields");
    let verifier = form.text("code_verifier").expect("a verifier");
    let challenge = BASE64URL_NOPAD.encode(digest(&SHA256, verifier.as_bytes()).as_ref());
    assert_eq!((form.text("code"), asked.text("code_challenge")), (Some("c-1"), Some(challenge.as_str())));

    for (name, value) in [("groups", json!(["guests"])), ("nonce", json!("another"))] {
        let mut claims = claims.clone();
        claims[name] = value;
        *issuer.claims.lock().expect("no panic") = claims;
        let error = sign_in.finish(&returned, Some(&state), now).await.expect_err(name);
        assert_eq!(error.code, Code::Refused, "{error}");
    }
}

#[tokio::test]
async fn groups_are_found_where_each_provider_keeps_them() {
    let folder = tempfile::tempdir().expect("a folder");
    let issuer = Issuer::start(&folder.path().join("ca.pem")).await;
    let (mut sign_in, now) = (sign_in(folder.path(), &issuer.url), clock::now());
    let (_, state) = sign_in.begin(now).await.expect("a page");
    let returned = Fields::parse(&format!("code=c-1&state={state}")).expect("fields");
    let link = |url: &str| json!({"_claim_names": {"groups": "src1"}, "_claim_sources": {"src1": {"endpoint": url}}});
    let many: Vec<String> = (0..199).map(|number| format!("{number:036}")).chain(["finance".to_owned()]).collect();
    let (none, refused, address) = (json!({"sub": "1"}), Err(Code::Refused), json!({"email": "finance"}));
    for (claim, mut claims, userinfo, expected) in [
        ("groups", json!({"groups": many}), &none, Ok(1)),
        ("groups", json!({"groups": ["/finance"]}), &none, Ok(1)),
        ("groups", json!({"groups": ["/other/finance", "//finance"]}), &none, refused),
        ("groups", json!({}), &json!({"sub": "1", "groups": ["ops"]}), Ok(2)),
        ("groups", json!({}), &json!({"sub": "2", "groups": ["ops"]}), Err(Code::Unavailable)),
        ("groups", json!({}), &none, refused),
        // The link's host gets no token.
        ("groups", link("https://127.0.0.1:1/t/users/1/getMemberObjects"), &none, Ok(1)),
        ("groups", link(&format!("{}/users/1/getMemberObjects", issuer.url)), &none, refused),
        ("groups", link(&format!("{}/other", issuer.url)), &none, refused),
        ("email", json!({"email": "finance", "email_verified": true}), &none, Ok(1)),
        ("email", json!({"email": "finance", "email_verified": false}), &none, refused),
        ("email", address.clone(), &json!({"sub": "1", "email": "finance", "email_verified": true}), Ok(1)),
        ("email", address, &json!({"sub": "1", "email_verified": true}), refused),
    ] {
        let nonce = sign_in.states.derive(Derived::Nonce, &state);
        let common =
            json!({"iss": issuer.url, "aud": "keymesh", "sub": "1", "nonce": nonce, "exp": now.wall.0 / 1000 + 60});
        common.as_object().into_iter().flatten().for_each(|(name, value)| claims[name] = value.clone());
        (*issuer.claims.lock().expect("no panic"), sign_in.oidc.claim) = (claims.clone(), claim.to_owned());
        *issuer.userinfo.lock().expect("no panic") = userinfo.clone();
        let visitors = sign_in.finish(&returned, Some(&state), now).await;
        assert_eq!(
            visitors.map(|visitors| visitors.len()).map_err(|error| error.code),
            expected,
            "{claims} {userinfo}"
        );
    }
}

#[tokio::test]
async fn a_sign_in_from_another_browser_or_provider_is_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let issuer = Issuer::start(&folder.path().join("ca.pem")).await;
    let (sign_in, now) = (sign_in(folder.path(), &issuer.url), clock::now());
    let (_, state) = sign_in.begin(now).await.expect("a page");
    let returned = Fields::parse(&format!("code=c-1&state={state}")).expect("fields");
    let without = sign_in.finish(&returned, None, now).await.expect_err("no cookie");
    let other = sign_in.finish(&returned, Some("other"), now).await.expect_err("another browser");
    assert_eq!(without, other);
    let denied = format!("error=access_denied&error_description=not%20you&state={state}");
    let denied = Fields::parse(&denied).expect("fields");
    let error = sign_in.finish(&denied, Some(&state), now).await.expect_err("denied");
    assert_snapshot!("refused-sign-ins", other.message, error.message);

    // The certificate of this provider is not from an authority that the client trusts.
    let other = tempfile::tempdir().expect("a folder");
    let untrusted = Issuer::start(&other.path().join("ca.pem")).await;
    let error = self::sign_in(folder.path(), &untrusted.url).begin(now).await.expect_err("not trusted");
    assert_eq!(error.code, Code::Unavailable);
}
