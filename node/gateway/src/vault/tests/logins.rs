//! Logins with an issuer's tokens.

use keymesh_client::system::wall;
use keymesh_clouds::{KeyType, Signer, oidc};
use keymesh_wire::body::{Issuer, IssuerKeys, LoginRule, TokenRule};
use keymesh_wire::gateway::{LOGIN_DURATION, LoginTerms};
use keymesh_wire::token::read_key_set;

use super::*;
use crate::logins::ClientLogin;
use crate::memory::gateway;

const ROLE: &str = "pay/ci/deploy";
const LOOK_UP: &str = "GET /v1/auth/token/lookup-self";

/// Returns a client with the longest name, whose issuer has this key.
pub(super) fn deploy(key: &Signer) -> RegisteredClient {
    let keys = IssuerKeys::Endorsed(read_key_set(oidc::key_set(&[key]).as_bytes()).expect("keys"));
    let issuer = Issuer { name: "ci".into(), iss: "iss".into(), keys };
    let tokens = TokenRule { issuer: "ci".into(), claims: [("project_id".into(), "7".into())].into() };
    let rule = LoginRule { tokens, audience: "keys".into(), max_age: LOGIN_DURATION };
    let terms = LoginTerms { issuer: Some(issuer.fingerprint()), gateways: vec![gateway().principal()] };
    let credentials = vec![Credential::Login(rule.clone())];
    let login = Some(ClientLogin { role: ROLE.into(), rule, terms, issuer: Some(issuer) });
    RegisteredClient { credentials, login, ..client(&"a".repeat(64), ClientProtocol::Vault) }
}

/// Returns a token of nearly the maximum size, as a line of a file.
fn token(key: &Signer, project: u8) -> String {
    let mut claims = oidc::claims("iss", &"ä".repeat(2950), "keys", wall().0 / 1000);
    claims["project_id"] = project.into();
    oidc::token(key, &claims) + "\n"
}

fn begin() -> (Scene, Signer) {
    let (scene, key) = (Scene { token: String::new(), ..Scene::new() }, Signer::root("one", KeyType::P256));
    scene.service.register(deploy(&key));
    (scene, key)
}

#[tokio::test]
async fn a_login_at_any_mount_lasts_an_hour_or_until_its_terms_change() {
    type Change = fn(&mut ClientLogin);
    let changes: [(&str, Change); 3] = [
        ("jwt", |login| login.rule.audience.push('2')),
        ("kubernetes", |login| login.terms.issuer = None),
        ("clusters/prod", |login| login.terms.gateways.clear()),
    ];
    for (mount, change) in changes {
        let (mut scene, key) = begin();
        let (_, answer) =
            scene.send(&format!("PUT /v1/auth/{mount}/login"), &json!({ "role": ROLE, "jwt": token(&key, 7) })).await;
        scene.token = text(&answer, "/auth/client_token");
        let described = json!({ "data": { "creation_ttl": 3600, "meta": { "role": ROLE, "sub": "ä".repeat(127) } } });
        let write = ("PUT /v1/secret/data/db", json!({ "data": { "a": "b" } }), 200, json!({}));
        scene.talk(&[(LOOK_UP, Value::Null, 200, described), write]).await;
        let mut changed = deploy(&key);
        change(changed.login.as_mut().expect("a login"));
        scene.service.register(changed);
        assert_eq!(scene.send(LOOK_UP, &Value::Null).await.0, 403, "{mount}");
    }
}

#[tokio::test]
async fn a_refusal_names_its_reason_and_not_the_token() {
    let (scene, key) = begin();
    let valid = token(&key, 7);
    let expect = async |role: &str, token: &str, status: u16, reason: &str| {
        let (got, answer) = scene.send("POST /v1/auth/jwt/login", &json!({ "role": role, "jwt": token })).await;
        let error = text(&answer, "/errors/0");
        assert!(got == status && error.contains(reason) && !error.contains("eyJ"), "{got} {error}");
    };
    expect(ROLE, &token(&key, 8), 403, "`project_id`").await;
    expect(ROLE, &valid[..40], 403, "token-invalid").await;
    expect("", &valid, 400, "missing role").await;
    expect(&deploy(&key).name, &valid, 400, "full path").await;
    expect(&valid, ROLE, 400, "full path").await;
    scene.service.register(RegisteredClient { keyring: KeyringId::from_bytes([1; 32]), ..deploy(&key) });
    expect(ROLE, &valid, 400, "several keyrings").await;
}

#[tokio::test]
async fn a_keyring_as_the_role_admits_each_of_its_clients() {
    let (scene, key) = begin();
    let (keyring, _) = ROLE.rsplit_once('/').expect("a path");
    let mut second = RegisteredClient { name: "nodes".into(), ..deploy(&key) };
    let login = second.login.as_mut().expect("a login");
    login.role = format!("{keyring}/nodes");
    login.rule.tokens.claims.insert("project_id".into(), "8".into());
    second.credentials = vec![Credential::Login(login.rule.clone())];
    scene.service.register(second);
    for (project, role) in [(7, json!(ROLE)), (8, json!(format!("{keyring}/nodes"))), (9, Value::Null)] {
        let (_, answer) =
            scene.send("POST /v1/auth/jwt/login", &json!({ "role": keyring, "jwt": token(&key, project) })).await;
        assert_eq!(answer["auth"]["metadata"]["role"], role, "{answer}");
    }
}
