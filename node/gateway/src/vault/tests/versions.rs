//! The version in the text of a ciphertext.

use serde_json::{Value, json};

use super::{Scene, text};

#[tokio::test]
async fn a_ciphertext_cannot_claim_a_version_that_its_key_never_had() {
    let scene = Scene::new();
    let (_, encrypted) = scene.send("POST /v1/transit/encrypt/orders", &json!({ "plaintext": "aGk=" })).await;
    let claiming = |label| json!({ "ciphertext": text(&encrypted, "/data/ciphertext").replace("vault:v1:", label) });
    scene
        .talk(&[
            ("POST /v1/transit/decrypt/orders", claiming("vault:v1:"), 200, json!({})),
            ("POST /v1/transit/decrypt/orders", claiming("vault:v2:"), 400, json!({})),
            ("POST /v1/transit/rewrap/orders", claiming("vault:v2:"), 400, json!({})),
            ("POST /v1/transit/keys/orders/rotate", Value::Null, 200, json!({})),
            ("POST /v1/transit/decrypt/orders", claiming("vault:v2:"), 200, json!({})),
            ("POST /v1/transit/decrypt/orders", claiming("vault:v9:"), 400, json!({})),
        ])
        .await;
}
