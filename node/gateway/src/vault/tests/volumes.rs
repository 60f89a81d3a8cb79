//! The clients and the mount for volumes of Kubernetes.

use keymesh_client::system::wall;
use keymesh_clouds::{KeyType, Signer, oidc};
use keymesh_wire::volumes::{AUDIENCE, all_accounts};

use super::*;
use crate::service::ServiceError;

const DATA: &str = "/v1/keymesh-volumes/data/csi.example/vol-1";
const OBJECT: &str = "kv/keymesh-volumes/csi.example/vol-1";

/// Returns a gateway with a client for the volumes of `shop`, and the answer to a login with these claims.
async fn log_in(subject: &str, audience: &str) -> (Scene, u16, Value) {
    let (mut scene, key) = (Scene::new(), Signer::root("one", KeyType::P256));
    let mut client = logins::deploy(&key);
    let login = client.login.as_mut().expect("a login");
    (login.rule.audience, login.rule.tokens.claims) = (AUDIENCE.into(), [("sub".into(), all_accounts("shop"))].into());
    client.credentials = vec![Credential::Login(login.rule.clone())];
    scene.service.register(client);
    let mut claims = oidc::claims("iss", subject, audience, wall().0 / 1000);
    claims["kubernetes.io"] = json!({ "pod": { "name": "db-0" }, "node": { "name": "w1" } });
    let login = json!({ "role": "pay/ci", "jwt": oidc::token(&key, &claims) });
    let (status, answer) = scene.send("POST /v1/auth/jwt/login", &login).await;
    scene.token = answer["auth"]["client_token"].as_str().unwrap_or_default().to_owned();
    (scene, status, answer)
}

async fn with_key() -> Scene {
    let (scene, ..) = log_in("system:serviceaccount:shop:db", AUDIENCE).await;
    let created = json!({ "data": { "key": "k" }, "options": { "cas": 0 } });
    scene.talk(&[(&format!("POST {DATA}"), created, 200, json!({}))]).await;
    scene
}

#[tokio::test]
async fn every_account_of_the_namespace_logs_in_and_no_other() {
    let (.., answer) = log_in("system:serviceaccount:shop:db", AUDIENCE).await;
    assert_eq!(answer["auth"]["metadata"]["sub"], "system:serviceaccount:shop:db (pod db-0 on w1)");
    for subject in ["shop2:db", "sho:db", "shop", "shop:", "shop:a:b", "other:shop:db"] {
        let (_, status, answer) = log_in(&format!("system:serviceaccount:{subject}"), AUDIENCE).await;
        assert!(status == 403 && text(&answer, "/errors/0").starts_with("token-claim"), "{subject}: {answer}");
    }
    assert_eq!(log_in("system:serviceaccount:shop:db", "keys").await.1, 403);
}

#[tokio::test]
async fn no_request_changes_or_deletes_a_key_or_a_header() {
    let scene = with_key().await;
    let (post, patch, data) = (format!("POST {DATA}"), format!("PATCH {DATA}"), |data| json!({ "data": data }));
    let used = json!({ "key": "k", "header": { "a": 1 } });
    for (request, body, status) in [
        (&post, json!({ "key": "other" }), 403),
        (&post, json!({ "header": 1 }), 403),
        (&post, json!({ "key": "k", "more": 1 }), 403),
        (&post, used.clone(), 200),
        (&post, json!({ "key": "k" }), 403),
        (&post, json!({ "key": "k", "header": null }), 403),
        (&patch, json!({ "header": { "a": 2 } }), 403),
        (&patch, json!({ "key": null }), 403),
        (&post, used.clone(), 200),
        (&patch, json!({}), 200),
    ] {
        scene.talk(&[(request, data(body), status, json!({}))]).await;
    }
    let body = json!({ "versions": [1, 2, 3, 4], "delete_version_after": "1s", "data": { "key": "other" } });
    for request in [
        "DELETE /v1/keymesh-volumes/data/csi.example/vol-1",
        "DELETE /v1/keymesh-volumes/metadata/csi.example/vol-1",
        "POST /v1/keymesh-volumes/metadata/csi.example/vol-1",
        "POST /v1/keymesh-volumes/delete/csi.example/vol-1",
        "POST /v1/keymesh-volumes/destroy/csi.example/vol-1",
        "POST /v1/keymesh-volumes/csi.example/data/vol-1",
        "POST /v1/keymesh-volumes/csi.example/vol-1",
        "POST /v1/sys/import/keymesh-volumes/data/csi.example/vol-1",
        "POST /v1/sys/mounts/keymesh-volumes",
    ] {
        for token in [scene.token.clone(), Scene::new().token] {
            let answer = scene.send_raw(request, &[("x-vault-token", &token)], body.to_string()).await;
            assert_eq!(answer.status(), 403, "{request}");
        }
    }
    let kept = json!({ "data": { "data": used, "metadata": { "version": 4 } } });
    scene.talk(&[(&format!("GET {DATA}"), Value::Null, 200, kept)]).await;
}

#[tokio::test]
async fn volumes_and_other_secrets_stay_apart() {
    let scene = with_key().await;
    for request in ["GET /v1/secret/data/a", "POST /v1/kv/a", "POST /v1/transit/keys/a", "GET /v1/sys/mounts"] {
        assert_eq!(scene.send(request, &json!({ "a": "b" })).await.0, 403, "{request}");
    }
    let listed = json!({ "data": { "keys": ["vol-1"] } });
    scene.talk(&[("LIST /v1/keymesh-volumes/metadata/csi.example", Value::Null, 200, listed)]).await;
    let other = Scene { token: Scene::new().token, ..scene };
    assert_eq!(other.send(&format!("GET {DATA}"), &Value::Null).await.0, 403);
}

#[tokio::test]
async fn only_a_secret_that_does_not_exist_looks_absent() {
    let (scene, get) = (with_key().await, format!("GET {DATA}"));
    scene.talk(&[(&format!("{get}0"), Value::Null, 404, absent())]).await;
    scene.service.fail_only("read", ServiceError::NotFound);
    assert_eq!(scene.send(&get, &Value::Null).await.0, 503);
    scene.service.doom(OBJECT);
    let (status, answer) = scene.send(&get, &Value::Null).await;
    assert!(status == 403 && text(&answer, "/errors/0").contains("--cancel"), "{answer}");
}

#[tokio::test]
async fn a_read_is_confirmed_only_by_the_backup() {
    let (scene, confirm) = (with_key().await, format!("GET {DATA}?confirm=true"));
    let confirmed = |is: bool| json!({ "data": { "confirmed": is } });
    scene.talk(&[(&confirm, Value::Null, 200, confirmed(true))]).await;
    scene.service.fail_only("confirm", ServiceError::Unavailable("no backup".into()));
    let read = (&*format!("GET {DATA}"), Value::Null, 200, confirmed(false));
    scene.talk(&[(&confirm, Value::Null, 503, json!({})), read]).await;
}
