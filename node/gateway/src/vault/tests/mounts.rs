//! Namespaces, and mounts with several parts: no request reads or replaces a secret that it does not mean.

use keymesh_wire::ids::{KeyId, KeyringId};
use serde_json::{Value, json};

use super::{SECRET, Scene, absent, registered, text};
use crate::service::RegisteredClient;

const NONE: Value = Value::Null;

impl Scene {
    /// Registers the client as this release does.
    fn register_again(&self) {
        let earlier = registered("web", KeyringId::from_bytes([0; 32]), SECRET);
        self.service.register(RegisteredClient { index: Some(KeyId::from_bytes([1; 32])), ..earlier });
    }

    /// Returns the mount that the command `vault` learns for a path.
    async fn mount_of(&mut self, path: &str) -> String {
        self.headers = vec![("x-vault-request", "true"), ("user-agent", "Go-http-client/1.1")];
        text(&self.send(&format!("GET /v1/sys/internal/ui/mounts/{path}"), &NONE).await.1, "/data/path")
    }

    async fn expect_refusal(&self, request: &str, body: Value, named: &str) {
        let (status, answer) = self.send(request, &body).await;
        let changes_secret =
            !["GET", "LIST", "POST /v1/transit", "POST /v1/auth"].iter().any(|start| request.starts_with(start));
        let expected = if changes_secret { 403 } else { 400 };
        assert!(status == expected && text(&answer, "/errors/0").contains(named), "{request}: {status} {answer}");
    }
}

fn password(text: &str) -> Value {
    json!({ "data": { "password": text } })
}

fn found(text: &str) -> Value {
    json!({ "data": password(text) })
}

fn keys(keys: &[&str]) -> Value {
    json!({ "data": { "keys": keys } })
}

#[tokio::test]
async fn requests_with_a_namespace_are_refused() {
    let mut scene = Scene::new();
    scene.register_again();
    scene.talk(&[("POST /v1/secret/data/db", password("production"), 200, json!({}))]).await;
    scene.headers = vec![("x-vault-namespace", "staging/")];
    for (request, body) in [
        ("POST /v1/secret/data/db", password("staging")),
        ("GET /v1/secret/data/db", NONE),
        ("GET /v1/secret/data/other", NONE),
        ("LIST /v1/secret/metadata", NONE),
        ("POST /v1/transit/encrypt/db", json!({ "plaintext": "" })),
        ("POST /v1/auth/approle/login", json!({ "role_id": "web", "secret_id": SECRET })),
    ] {
        scene.expect_refusal(request, body, "VAULT_NAMESPACE").await;
    }
    scene.talk(&[("GET /v1/sys/health", NONE, 200, json!({}))]).await;
    for root in ["", "/", "root", "root/"] {
        scene.headers = vec![("x-vault-namespace", root)];
        scene.talk(&[("GET /v1/secret/data/db", NONE, 200, found("production"))]).await;
    }
}

#[tokio::test]
async fn an_earlier_client_with_a_namespace_finds_its_data_but_replaces_nothing() {
    let mut scene = Scene::new();
    scene.talk(&[("POST /v1/secret/data/db", password("production"), 200, json!({}))]).await;
    let (_, encrypted) = scene.send("POST /v1/transit/encrypt/unseal", &json!({ "plaintext": "YQ==" })).await;
    scene.headers = vec![("x-vault-namespace", "staging")];
    scene.log_in("web", SECRET).await;
    for (request, body) in [
        ("POST /v1/secret/data/db", password("staging")),
        ("POST /v1/kv/encrypt/db", password("staging")),
        ("DELETE /v1/secret/metadata/db", NONE),
        ("POST /v1/secret/destroy/db", json!({ "versions": [1] })),
        ("POST /v1/transit/keys/unseal/config", json!({ "deletion_allowed": true })),
    ] {
        scene.expect_refusal(request, body, "VAULT_NAMESPACE").await;
    }
    scene
        .talk(&[
            ("GET /v1/secret/data/db", NONE, 200, found("production")),
            ("LIST /v1/secret/metadata", NONE, 200, keys(&["db"])),
            (
                "PUT /v1/transit/decrypt/unseal",
                encrypted["data"].clone(),
                200,
                json!({ "data": { "plaintext": "YQ==" } }),
            ),
            ("PUT /v1/transit/encrypt/unseal", json!({ "plaintext": "" }), 200, json!({})),
        ])
        .await;
}

#[tokio::test]
async fn mounts_with_a_common_first_part_have_their_own_secrets_and_keys() {
    let scene = Scene::new();
    scene
        .talk(&[
            ("POST /v1/team/a/data/db", password("a"), 200, json!({ "data": { "version": 1 } })),
            ("GET /v1/team/b/data/db", NONE, 404, absent()),
            ("POST /v1/team/b/data/db", password("b"), 200, json!({ "data": { "version": 1 } })),
            ("GET /v1/team/a/data/db", NONE, 200, found("a")),
            ("GET /v1/team/data/a/db", NONE, 200, found("a")),
            ("GET /v1/team/data/db", NONE, 404, absent()),
            ("LIST /v1/team/a/metadata", NONE, 200, keys(&["db"])),
            ("LIST /v1/team/metadata", NONE, 200, keys(&["a/", "b/"])),
            ("GET /v1/sys/mounts/team/a/tune", NONE, 200, json!({ "options": { "version": "2" } })),
            ("POST /v1/team/a/keys/db", NONE, 200, json!({})),
            ("GET /v1/team/b/keys/db", NONE, 404, absent()),
            // Only the first area counts.
            ("POST /v1/team/data/c/data/keys", password("c"), 200, json!({})),
            ("LIST /v1/team/metadata/c/data", NONE, 200, keys(&["keys"])),
        ])
        .await;
}

#[tokio::test]
async fn the_command_keeps_all_parts_of_a_mount_in_its_requests() {
    let mut scene = Scene::new();
    for (path, mount) in [
        ("secret", "secret/"),
        ("team/a", "team/a/"),
        ("team/a/db", "team/a/db/"),
        ("secret/app/keys/a", "secret/"),
        ("kv", "kv/"),
        ("kv/a", "kv/a/.mount/"),
    ] {
        assert_eq!(scene.mount_of(path).await, mount);
    }
    scene
        .talk(&[
            // `kv put team/a/db`, then `kv get -mount=team/a db`.
            ("PUT /v1/team/a/db/data", password("a"), 200, json!({})),
            ("GET /v1/team/a/data/db", NONE, 200, found("a")),
            // `kv put -mount=kv/a db`, then `kv get kv/a/db`.
            ("PUT /v1/kv/a/.mount/db", json!({ "password": "a" }), 204, NONE),
            ("GET /v1/kv/a/db", NONE, 200, password("a")),
            ("GET /v1/kv/b/.mount/db", NONE, 404, absent()),
            ("LIST /v1/kv/a/.mount", NONE, 200, keys(&["db"])),
        ])
        .await;
}

#[tokio::test]
async fn secrets_that_mounts_used_to_share_are_neither_missing_nor_replaced() {
    let scene = Scene::new();
    scene
        .talk(&[
            // Earlier releases made `kv put -mount=team/a app/db` send this.
            ("PUT /v1/team/data/app/db", password("old"), 200, json!({})),
            ("PUT /v1/kv/db", json!({ "password": "old" }), 204, NONE),
            ("GET /v1/team/a/data/app/db", NONE, 200, found("old")),
            ("LIST /v1/team/a/metadata/app", NONE, 200, keys(&["db"])),
            ("GET /v1/kv/a/.mount/db", NONE, 200, password("old")),
        ])
        .await;
    scene.expect_refusal("PUT /v1/team/b/data/app/db", password("new"), "team/b/app/db").await;
    scene.expect_refusal("DELETE /v1/kv/b/.mount/db", NONE, "kv/b/db").await;
    scene.register_again();
    scene.expect_refusal("GET /v1/team/a/data/app/db", NONE, "team/app/db").await;
    scene
        .talk(&[
            ("PUT /v1/team/a/app/db/data", password("new"), 200, json!({})),
            ("GET /v1/team/a/data/app/db", NONE, 200, found("new")),
            ("GET /v1/team/data/app/db", NONE, 200, found("old")),
        ])
        .await;
}
