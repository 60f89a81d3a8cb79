//! Castellan takes a write for done unless its status is 403 or 503, or one of a few that the gateway never sends.

use serde_json::{Value, json};

use super::{Scene, text};
use crate::service::ServiceError;

#[tokio::test]
async fn a_secret_that_is_not_stored_gets_a_status_that_no_client_takes_for_success() {
    let mut scene = Scene::new();
    let key = |len: usize| json!({ "data": { "value": "0".repeat(len) } });
    scene
        .talk(&[
            ("POST /v1/secret/0a1b", json!({ "value": "00" }), 403, json!({})),
            ("POST /v1/secret//data/0a1b", key(2), 403, json!({})),
            ("POST /prefix/v1/secret/data/0a1b", key(2), 403, json!({})),
            ("POST /v1/cubbyhole/0a1b", key(2), 403, json!({})),
            ("POST /v1/secret/data/0a1b", key(70_000), 403, json!({})),
            ("POST /v1/secret/data/0a1b", key(300_000), 403, json!({})),
        ])
        .await;
    for error in [ServiceError::Throttled, ServiceError::NotFound] {
        scene.service.fail(Some(error));
        for request in ["POST /v1/secret/data/0a1b", "PUT /v1/kv/0a1b", "DELETE /v1/secret/data/0a1b"] {
            scene.talk(&[(request, key(2), 503, json!({}))]).await;
        }
    }
    scene.service.fail(Some(ServiceError::Throttled));
    scene.talk(&[("POST /v1/transit/decrypt/app", Value::Null, 429, json!({}))]).await;
    scene.service.fail(None);
    scene.headers = vec![("x-vault-namespace", "openstack")];
    scene.talk(&[("POST /v1/secret/data/0a1b", key(2), 403, json!({}))]).await;
}

#[tokio::test]
async fn a_full_quota_is_named() {
    let scene = Scene::new();
    scene.service.fail_only("create", ServiceError::QuotaFull);
    for request in ["POST /v1/secret/data/app", "POST /v1/kv/app", "POST /v1/transit/keys/app"] {
        let (status, answer) = scene.send(request, &json!({ "data": {} })).await;
        assert!(status == 403 && text(&answer, "/errors/0").contains("keymesh namespace quota"), "{status} {answer}");
    }
}

#[tokio::test]
async fn a_reserved_name_gets_no_new_secret_or_key() {
    let (scene, body) = (Scene::new(), json!({ "data": {}, "plaintext": "YQ==" }));
    for (request, name) in [
        ("POST /v1/secret/data/app", "kv/secret/app"),
        ("POST /v1/kv/app", "kv/kv/app"),
        ("POST /v1/transit/encrypt/app", "transit/transit/app"),
    ] {
        scene.send(request, &body).await;
        scene.service.doom(name);
        let (status, answer) = scene.send(request, &body).await;
        assert!(status == 403 && text(&answer, "/errors/0").contains("--cancel"), "{request}: {status} {answer}");
    }
}
