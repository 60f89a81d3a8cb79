//! Responses after which a client would give up, or retry although only its settings can help.

use serde_json::{Value, json};

use super::{Scene, text};
use crate::memory::NO_ANSWER;
use crate::service::ServiceError;
use crate::unknown_clients::tests::not_serving;

const NONE: Value = Value::Null;
/// The request of Go's `Health()`.
const GO_HEALTH: &str = "GET /v1/sys/health?drsecondarycode=299&haunhealthycode=299&performancestandbycode=299&\
                         removedcode=299&sealedcode=299&standbycode=299&uninitcode=299";

#[tokio::test]
async fn clients_choose_the_status_of_health_checks() {
    let scene = Scene::new();
    scene
        .talk(&[
            (GO_HEALTH, NONE, 200, json!({ "sealed": false })),
            ("GET /v1/sys/health?standbyok=true&activecode=299", NONE, 299, json!({ "sealed": false })),
            ("GET /v1/sys/health?sealedcode=many", NONE, 400, json!({})),
            ("GET /v1/sys/health?activecode=101", NONE, 400, json!({})),
            ("GET /v1/sys/health?sealedcode=1000", NONE, 400, json!({})),
        ])
        .await;
    for health in not_serving() {
        scene.service.set_health(health);
        scene
            .talk(&[
                (GO_HEALTH, NONE, 299, json!({ "sealed": true, "initialized": true })),
                ("GET /v1/sys/health?standbyok=true&activecode=299", NONE, 503, json!({ "sealed": true })),
                ("HEAD /v1/sys/health", NONE, 503, NONE),
            ])
            .await;
    }
}

#[tokio::test]
async fn refusals_name_the_setting_to_change() {
    let mut scene = Scene::new();
    let expect = async |scene: &Scene, request: &str, setting: &str| {
        let (status, answer) = scene.send(request, &json!({})).await;
        assert!(status == 400 && text(&answer, "/errors/0").contains(setting), "{request}: {status} {answer}");
    };
    expect(&scene, "POST /v1/auth/token/create", "skip_child_token").await;
    scene.token.clear();
    for login in ["PUT /v1/auth/kubernetes/login", "PUT /v1/auth/ci/approle/login", "PUT /v1/auth/userpass/login/ann"] {
        expect(&scene, login, "auth/approle").await;
    }
    scene.headers = vec![("x-vault-wrap-ttl", "60")];
    expect(&scene, "PUT /v1/auth/approle/login", "wrap_ttl").await;
}

#[tokio::test]
async fn a_large_request_is_not_denied_while_the_list_of_clients_is_old() {
    let scene = Scene::new();
    scene.service.revoke("web");
    let large = json!({ "data": { "certificate": "x".repeat(10_000) } });
    for health in not_serving() {
        scene.service.set_health(health);
        scene.talk(&[("POST /v1/secret/data/app", large.clone(), 503, json!({}))]).await;
    }
}

#[tokio::test]
async fn a_request_without_a_known_outcome_gets_a_status_that_clients_retry() {
    let mut scene = Scene::new();
    scene.router = crate::vault::router_within(scene.service.clone(), std::time::Duration::from_millis(10));
    for error in [ServiceError::Unavailable(NO_ANSWER.to_owned()), ServiceError::OutcomeUnknown("2 of 4".to_owned())] {
        scene.service.fail(Some(error));
        scene.talk(&[("POST /v1/kv/app", json!({ "a": 1 }), 503, json!({}))]).await;
    }
}
