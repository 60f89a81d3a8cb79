//! During an outage, a gateway encrypts under each key as it last saw or changed it.

use serde_json::{Value, json};

use super::Scene;
use super::imports::{IMPORT, SECOND, of, versions};
use crate::service::ServiceError;

const NONE: Value = Value::Null;
const ENCRYPT: &str = "POST /v1/transit/encrypt/app";
const CONFIG: &str = "POST /v1/transit/keys/app/config";
const ROTATE: &str = "POST /v1/transit/keys/app/rotate";
const DELETE: &str = "DELETE /v1/transit/keys/app";

fn plaintext() -> Value {
    json!({ "plaintext": "YQ==" })
}

impl Scene {
    async fn succeed(&self, requests: &[(&str, Value)]) {
        for (request, body) in requests {
            let (status, answer) = self.send(request, body).await;
            assert!(status < 300, "{request}: {answer}");
        }
    }

    /// Encrypts while no key can be found, and returns the version's number; `None` if the client has to retry.
    async fn version_in_outage(&self) -> Option<u64> {
        self.service.fail_only("find", ServiceError::Unavailable("2 of 5".to_owned()));
        let (status, answer) = self.send(ENCRYPT, &plaintext()).await;
        self.service.fail(None);
        assert!(status == 200 || status == 503, "{status} {answer}");
        answer["data"]["key_version"].as_u64()
    }

    /// Returns a gateway that has encrypted under a key that clients may delete.
    async fn with_deletable_key() -> Self {
        let scene = Self::new();
        let allowed = json!({ "deletion_allowed": true });
        scene.succeed(&[(ENCRYPT, plaintext()), (CONFIG, allowed), (ENCRYPT, plaintext())]).await;
        scene
    }
}

#[tokio::test]
async fn a_key_that_its_first_encryption_created_encrypts() {
    let scene = Scene::new();
    scene.succeed(&[(ENCRYPT, plaintext())]).await;
    assert_eq!(scene.version_in_outage().await, Some(1));
}

#[tokio::test]
async fn a_rotated_key_encrypts_with_its_newest_number() {
    let scene = Scene::with_deletable_key().await;
    scene.succeed(&[(ROTATE, NONE), (ROTATE, NONE)]).await;
    assert_eq!(scene.version_in_outage().await, Some(3));
}

#[tokio::test]
async fn an_imported_key_encrypts_with_its_newest_number() {
    let scene = Scene::new();
    scene.succeed(&[(IMPORT, versions(&[2])), ("POST /v1/transit/rewrap/app", of(SECOND))]).await;
    assert_eq!(scene.version_in_outage().await, Some(3));
    scene.succeed(&[(IMPORT, versions(&[2, 3]))]).await;
    assert_eq!(scene.version_in_outage().await, Some(4));
}

#[tokio::test]
async fn a_key_that_is_or_may_be_deleted_does_not_encrypt() {
    let scene = Scene::with_deletable_key().await;
    for (error, status, version) in [
        (ServiceError::Refused, 403, Some(1)),
        (ServiceError::Unavailable("2 of 5".to_owned()), 503, Some(1)),
        (ServiceError::OutcomeUnknown("2 of 4".to_owned()), 503, None),
    ] {
        scene.service.fail_only("set_state", error);
        assert_eq!(scene.send(DELETE, &NONE).await.0, status);
        assert_eq!(scene.version_in_outage().await, version);
    }
    scene.succeed(&[(ENCRYPT, plaintext()), (DELETE, NONE)]).await;
    assert_eq!(scene.version_in_outage().await, None);
}

#[tokio::test]
async fn every_request_that_finds_a_key_deleted_ends_its_use() {
    let scene = Scene::with_deletable_key().await;
    let router = crate::vault::router(scene.service.clone());
    Scene { service: scene.service.clone(), router, ..Scene::new() }.succeed(&[(DELETE, NONE)]).await;
    assert_eq!(scene.send("GET /v1/transit/keys/app", &NONE).await.0, 404);
    assert_eq!(scene.version_in_outage().await, None);
}

#[tokio::test]
async fn a_decryption_overlaps_the_search_for_its_key_but_needs_its_result() {
    let scene = Scene::with_deletable_key().await;
    let ciphertext = json!({ "ciphertext": scene.send(ENCRYPT, &plaintext()).await.1["data"]["ciphertext"] });
    let decrypt = || scene.send("POST /v1/transit/decrypt/app", &ciphertext);
    let decryptions = || scene.service.requests().iter().filter(|call| call.starts_with("decrypt ")).count();
    assert_eq!((decrypt().await.1["data"]["plaintext"].as_str(), decryptions()), (Some("YQ=="), 1));

    // Another gateway has forbidden the version, which this one has not seen yet.
    let before = scene.service.object("transit/transit/app").expect("the key");
    scene.succeed(&[(ROTATE, NONE), (CONFIG, json!({ "min_decryption_version": 2 }))]).await;
    scene.service.find_next(before);
    scene.succeed(&[("GET /v1/transit/keys/app", NONE)]).await;
    let (status, answer) = decrypt().await;
    assert!(status == 400 && answer.to_string().contains("too old"), "{answer}");
    assert_eq!(decryptions(), 2, "it began with the key that it knew");
}

#[tokio::test]
async fn an_earlier_version_encrypts_only_while_nothing_forbids_it() {
    for minimum in ["min_encryption_version", "min_decryption_version"] {
        let scene = Scene::with_deletable_key().await;
        let ciphertext = json!({ "ciphertext": scene.send(ENCRYPT, &plaintext()).await.1["data"]["ciphertext"] });
        scene.service.hold_version("transit/transit/app");
        scene.succeed(&[(ROTATE, NONE)]).await;
        assert_eq!(scene.send(ENCRYPT, &plaintext()).await.1["data"]["key_version"], 1);
        assert_eq!(scene.send(ENCRYPT, &json!({ "plaintext": "YQ==", "key_version": 2 })).await.0, 503);

        scene.succeed(&[(CONFIG, json!({ minimum: 2 }))]).await;
        for (request, body) in [(ENCRYPT, plaintext()), ("POST /v1/transit/datakey/wrapped/app", json!({}))] {
            assert_eq!(scene.send(request, &body).await.0, 503, "{minimum}: {request}");
        }
        assert_ne!(scene.send("POST /v1/transit/rewrap/app", &ciphertext).await.0, 200, "{minimum}");
        assert_eq!(scene.version_in_outage().await, None, "{minimum}");
    }
}
