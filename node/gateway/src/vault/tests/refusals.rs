//! Tokens that are invalid, requests that cannot be answered, and limits.

use data_encoding::BASE64;
use keymesh_client::system::{randomness, wall};
use keymesh_wire::body::ClientOperation;
use keymesh_wire::envelope::Verified;
use keymesh_wire::gateway::{ClientSession, client_identity, client_token};
use keymesh_wire::ids::KeyringId;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::WallTime;
use serde_json::{Value, json};

use super::{SECRET, Scene, absent, errors, registered, text};
use crate::memory::TENANT;
use crate::service::{CallerSession, Health, RegisteredClient, ServiceError};
use crate::vault::token::Token;

const NONE: Value = Value::Null;
const KEYRING: KeyringId = KeyringId::from_bytes([0; 32]);

/// Returns the token of a session that the client `web` certified itself.
fn session_token(secret: &str, until: WallTime) -> String {
    let owner = client_identity(secret.as_bytes(), &TENANT, &KEYRING, "web");
    let key = Identity::generate(&mut randomness());
    let content = ClientSession {
        suite: Suite::V1,
        tenant: TENANT,
        keyring: KEYRING,
        client: "web".to_owned(),
        credential: owner.principal(),
        session: key.principal(),
        login: None,
        until,
    };
    let (content, certificate) = Verified::sign(content, &owner).into_parts();
    Token::of(&CallerSession { certificate, content, key })
}

#[tokio::test]
async fn only_valid_tokens_are_accepted() {
    let mut scene = Scene::new();
    let soon = WallTime(wall().0 + 60_000);
    let valid = session_token(SECRET, soon);
    let altered = |place: usize| {
        let other = if valid.as_bytes()[place] == b'A' { "B" } else { "A" };
        format!("{}{other}{}", &valid[..place], &valid[place + 1..])
    };
    let tokens = [
        String::new(),
        "root".to_owned(),
        session_token(SECRET, WallTime(wall().0)),
        session_token("another secret of sufficient length", soon),
        // A changed key, and a changed certificate.
        altered(20),
        altered(200),
        client_token(&KEYRING, "web", "another secret of sufficient length"),
        client_token(&KEYRING, "other", SECRET),
        client_token(&KeyringId::from_bytes([1; 32]), "web", SECRET),
    ];
    for token in tokens {
        scene.token = token;
        let (status, answer) = scene.send("GET /v1/secret/data/app", &NONE).await;
        assert_eq!((status, answer), (403, errors("permission denied")), "{}", scene.token);
    }
    scene.token = valid;
    scene.talk(&[("GET /v1/secret/data/app", NONE, 404, absent())]).await;
    let bearer = format!("Bearer {}", scene.token);
    let response = scene.send_raw("GET /v1/kv/a", &[("authorization", bearer.as_str())], String::new()).await;
    assert_eq!(response.status().as_u16(), 404);
}

#[tokio::test]
async fn logins_need_the_right_secret() {
    let mut scene = Scene::new();
    let login = |role: &str, secret: &str| json!({ "role_id": role, "secret_id": secret });
    let invalid = errors("invalid role or secret ID");
    scene
        .talk(&[
            ("POST /v1/auth/approle/login", login("web", "wrong"), 400, invalid.clone()),
            ("POST /v1/auth/approle/login", login("other", SECRET), 400, invalid),
            ("POST /v1/auth/approle/login", json!({ "role_id": "web" }), 400, errors("missing secret_id")),
            ("POST /v1/auth/approle/login", NONE, 400, errors("missing role_id")),
        ])
        .await;
    // A client of another keyring can have the same name.
    let other = KeyringId::from_bytes([1; 32]);
    scene.service.register(registered("web", other, "the other client's secret, with 32 bytes"));
    scene.log_in("web", SECRET).await;
    scene.talk(&[("POST /v1/kv/app", json!({ "a": 1 }), 204, NONE)]).await;
    scene.log_in("web", "the other client's secret, with 32 bytes").await;
    scene.talk(&[("GET /v1/kv/app", NONE, 404, absent())]).await;
}

#[tokio::test]
async fn revoked_tokens_and_clients_are_refused_at_once() {
    let mut scene = Scene::new();
    let denied = errors("permission denied");
    let permanent = scene.token.clone();
    let (status, answer) = scene.send("POST /v1/auth/token/revoke-self", &NONE).await;
    assert!(status == 400 && text(&answer, "/errors/0").contains("keymesh client revoke"), "{answer}");

    scene.log_in("web", SECRET).await;
    scene
        .talk(&[
            ("GET /v1/auth/token/lookup-self", NONE, 200, json!({ "data": { "renewable": true } })),
            ("PUT /v1/auth/token/revoke-self", NONE, 204, NONE),
            ("GET /v1/auth/token/lookup-self", NONE, 403, denied.clone()),
        ])
        .await;
    scene.token = permanent;
    let unlimited = json!({ "data": { "ttl": 0, "expire_time": null, "renewable": false } });
    scene.talk(&[("GET /v1/auth/token/lookup-self", NONE, 200, unlimited)]).await;
    scene.service.revoke("web");
    scene.talk(&[("GET /v1/auth/token/lookup-self", NONE, 403, denied)]).await;
}

#[tokio::test]
async fn clients_can_do_only_what_they_are_permitted() {
    let scene = Scene::new();
    let reader = RegisteredClient { operations: [ClientOperation::Read].into(), ..registered("web", KEYRING, SECRET) };
    let denied = errors("permission denied");
    scene.talk(&[("POST /v1/secret/data/app", json!({ "data": {} }), 200, json!({}))]).await;
    scene.service.register(reader);
    scene
        .talk(&[
            ("GET /v1/secret/data/app", NONE, 200, json!({})),
            ("POST /v1/secret/data/app", json!({ "data": {} }), 403, denied.clone()),
            ("DELETE /v1/secret/data/app", NONE, 403, denied.clone()),
            ("POST /v1/secret/destroy/app", json!({ "versions": [1] }), 403, denied.clone()),
            ("DELETE /v1/secret/metadata/app", NONE, 403, denied.clone()),
            ("POST /v1/transit/encrypt/app", json!({ "plaintext": "" }), 403, denied),
            (
                "POST /v1/sys/capabilities-self",
                json!({ "paths": "a" }),
                200,
                json!({ "a": ["list", "read"], "capabilities": ["list", "read"] }),
            ),
        ])
        .await;
}

#[tokio::test]
async fn an_outage_never_looks_like_a_missing_secret() {
    let scene = Scene::new();
    let unavailable = errors("too few custodians answered: 2 of 5; try again");
    let requests = [
        ("GET /v1/secret/data/app", NONE),
        ("LIST /v1/secret/metadata", NONE),
        ("GET /v1/kv/app", NONE),
        ("GET /v1/transit/keys/app", NONE),
        ("POST /v1/transit/decrypt/app", json!({ "ciphertext": "vault:v1:AA==" })),
        ("POST /v1/secret/data/app", json!({ "data": {} })),
    ];
    scene.service.fail(Some(ServiceError::Unavailable("2 of 5".to_owned())));
    for (request, body) in requests {
        scene.talk(&[(request, body, 503, unavailable.clone())]).await;
    }
    scene.service.fail(Some(ServiceError::Throttled));
    scene.talk(&[("GET /v1/kv/app", NONE, 429, json!({}))]).await;

    scene.service.fail(None);
    scene.service.set_health(Health::Unreachable { reason: "no route".to_owned() });
    scene.service.revoke("web");
    // The client may be one that this gateway does not know yet.
    scene
        .talk(&[
            ("GET /v1/kv/app", NONE, 503, json!({})),
            ("POST /v1/auth/approle/login", json!({ "role_id": "web", "secret_id": SECRET }), 503, json!({})),
            ("GET /v1/sys/health", NONE, 503, json!({ "sealed": true, "initialized": true })),
            ("GET /v1/sys/seal-status", NONE, 200, json!({ "sealed": true })),
        ])
        .await;
}

#[tokio::test]
async fn encryption_needs_custodians_only_for_new_keys() {
    let scene = Scene::new();
    let plaintext = json!({ "plaintext": "YQ==" });
    scene.talk(&[("POST /v1/transit/encrypt/app", plaintext.clone(), 200, json!({}))]).await;
    scene.talk(&[("POST /v1/transit/encrypt/app", plaintext.clone(), 200, json!({}))]).await;
    scene.service.fail(Some(ServiceError::Unavailable("2 of 5".to_owned())));
    // This service fails all calls, but the request gets as far as the encryption.
    for (key, last) in [("app", "encrypt transit/transit/app"), ("new", "find transit/transit/new")] {
        let request = format!("POST /v1/transit/encrypt/{key}");
        scene.talk(&[(request.as_str(), plaintext.clone(), 503, json!({}))]).await;
        assert_eq!(scene.service.requests().last().map(String::as_str), Some(last));
    }
}

#[tokio::test]
async fn an_invalid_item_does_not_affect_the_rest_of_its_batch() {
    let scene = Scene::new();
    let items = json!([{ "plaintext": "YQ==", "reference": "one" }, { "plaintext": "?" }, { "plaintext": "Yg==" }]);
    let (status, answer) = scene.send("POST /v1/transit/encrypt/app", &json!({ "batch_input": items })).await;
    assert_eq!(status, 400, "{answer}");
    assert_eq!(text(&answer, "/data/batch_results/0/reference"), "one");
    assert_eq!(text(&answer, "/data/batch_results/1/error"), "failed to base64-decode plaintext");
    let ciphertexts = [0, 2].map(|place| text(&answer, &format!("/data/batch_results/{place}/ciphertext")));
    let [first, second] = &ciphertexts;
    let batch = json!({
        "batch_input": [{ "ciphertext": second }, { "ciphertext": "vault:v1:AAAA" }, { "ciphertext": first }, {}],
        "partial_failure_response_code": 207,
    });
    let (status, answer) = scene.send("POST /v1/transit/decrypt/app", &batch).await;
    assert_eq!(status, 207, "{answer}");
    let results = json!([
        { "plaintext": "Yg==", "reference": "" },
        { "error": "invalid ciphertext: not from keymesh", "reference": "" },
        { "plaintext": "YQ==", "reference": "" },
        { "error": "missing ciphertext to decrypt", "reference": "" },
    ]);
    assert_eq!(answer["data"]["batch_results"], results);

    let mixed = json!([{ "plaintext": "YQ==", "context": "YQ==" }, { "plaintext": "YQ==" }]);
    let too_many: Vec<Value> = (0..1001).map(|_| json!({ "plaintext": "" })).collect();
    scene
        .talk(&[
            (
                "POST /v1/transit/encrypt/app",
                json!({ "batch_input": [] }),
                400,
                errors("missing batch input to process"),
            ),
            (
                "POST /v1/transit/encrypt/app",
                json!({ "batch_input": mixed }),
                400,
                errors("context should be set either in all the request blocks or in none"),
            ),
            (
                "POST /v1/transit/encrypt/app",
                json!({ "batch_input": too_many }),
                400,
                errors("the batch has 1001 items; the limit is 1000"),
            ),
            ("POST /v1/transit/encrypt/app", NONE, 400, errors("missing plaintext to encrypt")),
        ])
        .await;
}

#[tokio::test]
async fn bodies_and_values_have_limits() {
    let scene = Scene::new();
    let data = |len: usize| json!({ "data": { "a": "x".repeat(len) } });
    // The stored text has eight characters more than the value: `{"a":""}`.
    let (fits, exceeds) = (64 * 1024 - 8, 64 * 1024 - 7);
    let plaintext = BASE64.encode(&vec![7; 64 * 1024]);
    scene
        .talk(&[
            ("POST /v1/secret/data/app", data(fits), 200, json!({ "data": { "version": 1 } })),
            ("GET /v1/secret/data/app", NONE, 200, json!({ "data": data(fits) })),
            ("POST /v1/secret/data/app", data(exceeds), 403, errors("the value is longer than 65536 bytes")),
            ("POST /v1/secret/data/app", data(1024 * 1024), 403, json!({})),
            ("POST /v1/transit/encrypt/app", json!({ "plaintext": plaintext }), 200, json!({})),
        ])
        .await;
    for (request, body, status) in [
        ("POST /v1/secret/data/app", "{\"data\": {", 400),
        ("POST /v1/secret/data/app", "[]", 400),
        ("POST /v1/secret/data/app", "{\"data\": 3}", 400),
        ("POST /v1/secret/data/app", "{}", 400),
        ("POST /v1/secret/data/app/", "{}", 400),
        ("GET /v1/secret/data/../kv/app", "", 400),
        ("GET /v2/secret", "", 404),
        ("GET /v1/secret/other/app", "", 404),
        ("OPTIONS /v1/secret/data/app", "", 405),
        ("GET /v1/transit/encrypt/app", "", 405),
        ("POST /v1/transit/sign/app", "{}", 405),
        ("POST /v1/secret/config", "{}", 403),
    ] {
        let response = scene.send_raw(request, &[("x-vault-token", scene.token.as_str())], body.to_owned()).await;
        assert_eq!(response.status().as_u16(), status, "{request} {body}");
    }
    let wrapped = [("x-vault-token", scene.token.as_str()), ("x-vault-wrap-ttl", "60")];
    assert_eq!(scene.send_raw("GET /v1/secret/data/app", &wrapped, String::new()).await.status().as_u16(), 400);
}

#[tokio::test]
async fn little_is_read_from_clients_without_a_valid_token() {
    let scene = Scene::new();
    // With few bytes, the path is decisive; with many, the request ends before that.
    for (bytes, status) in [(100, 400), (12 * 1024, 403)] {
        for headers in [[("x-vault-token", "")], [("x-vault-token", "hvs.unknown")]] {
            let body = format!("{{\"role_id\": 3, \"x\": \"{}\"}}", "x".repeat(bytes));
            let response = scene.send_raw("POST /v1/auth/approle/login", &headers, body).await;
            assert_eq!(response.status().as_u16(), status, "{bytes} bytes, {headers:?}");
        }
    }
}

#[tokio::test]
async fn simultaneous_writers_with_check_and_set_never_overwrite_each_other() {
    let scene = &Scene::new();
    let write = move |number: u32| {
        let body = json!({ "options": { "cas": 0 }, "data": { "writer": number } });
        async move { scene.send("POST /v1/secret/data/app", &body).await.0 }
    };
    let (one, two, three) = tokio::join!(write(1), write(2), write(3));
    let mut statuses = [one, two, three];
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 400, 400]);
}
