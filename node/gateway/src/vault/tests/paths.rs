//! Paths from an address that ends with a slash.

use serde_json::json;

use super::{Scene, text};

#[tokio::test]
async fn two_slashes_at_the_start_do_not_look_like_a_missing_secret() {
    let scene = Scene::new();
    for request in ["GET //v1/secret/data/app", "LIST ///v1/secret/metadata", "POST //v1/secret/data/app"] {
        let (status, answer) = scene.send(request, &json!({ "data": {} })).await;
        assert!(status == 400 && text(&answer, "/errors/0").contains("canonical"), "{request}: {status} {answer}");
    }
}
