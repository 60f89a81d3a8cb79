//! Whole imports. A second gateway stands for Vault's key-value engine; `testnet/clients/from_vault.sh` uses a real server.

use std::time::Duration;

use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use data_encoding::BASE64;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use keymesh_wire::body::ClientOperation;
use keymesh_wire::secret::SecretBytes;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::Scene;
use super::imports::{AES, SECOND, hello, of, versions};
use crate::service::ServiceError;
use crate::vault::importer::Status::{Copied, Differs, Equal, Failed, Missing, Unsupported};
use crate::vault::importer::{Address, Import, ImportError, Server, Status};
use crate::vault::transit::Cipher;

async fn serve(router: &Router) -> Address {
    let (listener, router) = (TcpListener::bind("127.0.0.1:0").await.expect("a port"), router.clone());
    let address = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let service = TowerToHyperService::new(router.clone());
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    });
    address.parse().expect("a loopback address")
}

async fn import(from: &Scene, to: &Scene, mount: &str) -> Import {
    let token = |scene: &Scene| SecretBytes::copy_of(scene.token.as_bytes());
    Import {
        vault: Server::vault(serve(&from.router).await, None, &token(from), None).expect("a client"),
        gateway: Server::gateway(serve(&to.router).await, None, &token(to)).expect("a client"),
        from_mount: mount.to_owned(),
        to_mount: mount.to_owned(),
        only: Vec::new(),
        is_dry_run: false,
        pauses: &[Duration::ZERO],
    }
}

/// Runs an import, and returns the status of each entry in the order of the names.
async fn statuses(import: &Import) -> Vec<Status> {
    let report = import.run(|_, _, _| {}).await.expect("a report");
    assert_eq!(report.stopped, None);
    report.entries.iter().map(|entry| entry.status).collect()
}

impl Scene {
    async fn put(&self, path: &str, body: Value) {
        let (status, answer) = self.send(&format!("POST /v1/{path}"), &body).await;
        assert!(status < 300, "{path}: {answer}");
    }

    async fn put_versions(&self, name: &str, values: std::ops::RangeInclusive<u32>) {
        for value in values {
            self.put(&format!("secret/data/{name}"), json!({ "data": { "value": value } })).await;
        }
    }
}

#[tokio::test]
async fn secrets_keep_their_numbers_and_settings() {
    let (from, to) = (Scene::new(), Scene::new());
    from.put("secret/metadata/a/b%20%3Fc", json!({ "max_versions": 10 })).await;
    from.put_versions("a/b%20%3Fc", 1..=12).await;
    from.put("secret/delete/a/b%20%3Fc", json!({ "versions": [4] })).await;
    from.put("secret/destroy/a/b%20%3Fc", json!({ "versions": [5] })).await;
    let settings = json!({ "max_versions": 3, "cas_required": true, "custom_metadata": { "owner": "shop" } });
    from.put("secret/metadata/a/b%20%3Fc", settings.clone()).await;
    from.put("secret/metadata/empty", settings.clone()).await;
    from.put_versions("growing", 1..=1).await;
    let mut import = Import { is_dry_run: true, ..import(&from, &to, "secret").await };
    let report = import.run(|_, _, _| {}).await.expect("a report");
    assert_eq!(
        report.to_string(),
        "note: a/b ?c: version 4 is deleted in Vault, so its value is not copied and cannot be undeleted at the gateway\n\
         secret/ to secret/ (dry run): missing 3\n"
    );
    assert_eq!(statuses(&import).await, [Missing; 3]);
    import.is_dry_run = false;
    to.service.leave_next_creation_open();
    assert_eq!(statuses(&import).await, [Copied; 3]);
    from.put_versions("growing", 2..=3).await;
    assert_eq!(statuses(&import).await, [Equal, Equal, Copied]);
    let value = |value: u32| json!({ "data": { "data": { "value": value } } });
    let steps = [
        ("GET /v1/secret/data/a/b%20%3Fc?version=2", Value::Null, 404, json!({})),
        ("GET /v1/secret/data/a/b%20%3Fc?version=3", Value::Null, 200, value(3)),
        ("POST /v1/secret/undelete/a/b%20%3Fc", json!({ "versions": [4] }), 204, Value::Null),
        ("GET /v1/secret/data/a/b%20%3Fc?version=4", Value::Null, 404, json!({})),
        ("GET /v1/secret/data/a/b%20%3Fc?version=12", Value::Null, 200, value(12)),
        ("GET /v1/secret/metadata/a/b%20%3Fc", Value::Null, 200, json!({ "data": settings })),
        ("GET /v1/secret/metadata/empty", Value::Null, 200, json!({ "data": settings })),
        ("GET /v1/secret/data/growing?version=3", Value::Null, 200, value(3)),
    ];
    to.talk(&steps).await;
    import.only = vec!["a/".to_owned(), "b/".to_owned(), "c".to_owned()];
    assert_eq!(statuses(&import).await, [Equal, Failed, Failed]);
}

#[tokio::test]
async fn without_the_settings_of_the_mount_the_next_write_deletes_no_version() {
    let (from, to) = (Scene::new(), Scene::new());
    from.put("secret/metadata/team/db", json!({ "max_versions": 0 })).await;
    from.put_versions("team/db", 1..=10).await;
    // The mount might keep more than the default of ten.
    let forbidden = get(async || (StatusCode::FORBIDDEN, Json(json!({ "errors": ["permission denied"] }))));
    let vault = Router::new().route("/v1/secret/config", forbidden).fallback_service(from.router.clone());
    let token = SecretBytes::copy_of(from.token.as_bytes());
    let vault = Server::vault(serve(&vault).await, None, &token, None).expect("a client");
    let import = Import { vault, only: vec!["team/".to_owned()], ..import(&from, &to, "secret").await };
    assert_eq!((statuses(&import).await, statuses(&import).await), (vec![Copied], vec![Equal]));
    to.put_versions("team/db", 11..=11).await;
    let first = json!({ "data": { "data": { "value": 1 } } });
    to.talk(&[("GET /v1/secret/data/team/db?version=1", Value::Null, 200, first)]).await;
}

#[tokio::test]
async fn a_secret_that_differs_is_left_alone() {
    let (from, to) = (Scene::new(), Scene::new());
    for name in ["deleted-here", "deleted-there", "newer", "other", "settings"] {
        from.put_versions(name, 1..=2).await;
        to.put_versions(name, if name == "other" { 7..=7 } else { 1..=1 }).await;
    }
    to.put("secret/delete/deleted-here", json!({ "versions": [1] })).await;
    from.put("secret/delete/deleted-there", json!({ "versions": [1] })).await;
    to.put_versions("newer", 2..=3).await;
    to.put("secret/metadata/settings", json!({ "max_versions": 5 })).await;
    from.put_versions("unrelated", 1..=11).await;
    to.put_versions("unrelated", 7..=7).await;
    let before = to.service.requests().len();
    assert_eq!(statuses(&import(&from, &to, "secret").await).await, [Differs; 6]);
    let requests = to.service.requests().split_off(before);
    assert!(requests.iter().all(|call| call.starts_with("find ") || call.starts_with("read ")), "{requests:?}");
}

#[tokio::test]
async fn a_mount_of_version_1_is_declared_and_unfit_names_are_listed() {
    let (from, to) = (Scene::new(), Scene::new());
    for name in ["a/data/b", "encrypt/a", &"n".repeat(505), "z"] {
        from.put(&format!("kv/{name}"), json!({ "plaintext": "AAAA" })).await;
    }
    let mut import = Import { to_mount: "legacy".to_owned(), is_dry_run: true, ..import(&from, &to, "kv").await };
    assert_eq!(statuses(&import).await, [Missing, Unsupported, Unsupported, Missing]);
    assert!(!to.service.requests().iter().any(|call| call.starts_with("create ")));
    import.is_dry_run = false;
    assert_eq!(statuses(&import).await, [Copied, Unsupported, Unsupported, Copied]);
    to.put("legacy/z", json!({ "plaintext": "BBBB" })).await;
    assert_eq!(statuses(&import).await, [Equal, Unsupported, Unsupported, Differs]);
    to.talk(&[("GET /v1/legacy/z", Value::Null, 200, json!({ "data": { "plaintext": "BBBB" } }))]).await;
    to.put_versions("app", 1..=1).await;
    for mount in ["secret", "team/a", "sys", "kv/keys"] {
        import.to_mount = mount.to_owned();
        assert!(matches!(import.run(|_, _, _| {}).await, Err(ImportError::Unsupported(_))), "{mount}");
    }
}

#[tokio::test]
async fn a_run_stops_at_an_outage_or_the_hourly_limit_and_the_next_one_continues() {
    for failure in [ServiceError::Throttled, ServiceError::Unavailable("2 of 3".to_owned())] {
        let (from, mut to) = (Scene::new(), Scene::new());
        from.put_versions("a", 1..=1).await;
        from.put_versions("b", 1..=1).await;
        let first = import(&from, &to, "secret").await;
        let report = first.run(|_, _, _| to.service.fail(Some(failure.clone()))).await.expect("a report");
        assert!(report.to_string().ends_with("copied 1, not finished 1\n"), "{report}");
        to.service.fail(None);
        assert_eq!(statuses(&first).await, [Equal, Copied]);
        to.permit_only(&[ClientOperation::Write]);
        let refused = import(&from, &to, "secret").await.run(|_, _, _| {}).await;
        assert!(refused.is_err_and(|error| error.to_string().contains("lacks `read`")));
    }
}

/// Returns a server with one transit key, which encrypts with the version `offset` places after the requested one.
fn transit_server(changes: Value, offset: usize) -> Scene {
    let mut key = json!({
        "type": "aes256-gcm96", "derived": false, "exportable": true, "min_decryption_version": 1, "min_encryption_version": 2,
    });
    changes.as_object().into_iter().flatten().for_each(|(name, value)| key[name] = value.clone());
    let data = |data: Value| get(move || std::future::ready(Json(json!({ "data": data }))));
    let encrypt = move |body: String| {
        let request: Value = serde_json::from_str(&body).expect("JSON");
        let bytes = |text: &str| BASE64.decode(text.as_bytes()).expect("Base64");
        let encrypt = |item: &Value| {
            let number = item["key_version"].as_u64().expect("a version") as usize;
            let (key, data) = (bytes(AES[number - 1 + offset]), bytes(item["plaintext"].as_str().expect("a text")));
            let encrypted =
                Cipher::of("aes256-gcm96", false).expect("a type").encrypt(&key, &[], &data).expect("a key");
            json!({ "ciphertext": format!("vault:v{number}:{}", BASE64.encode(&encrypted)) })
        };
        let results: Value = request["batch_input"].as_array().into_iter().flatten().map(encrypt).collect();
        std::future::ready(Json(json!({ "data": { "batch_results": results } })))
    };
    let router = Router::new()
        .route("/v1/sys/internal/ui/mounts/transit", data(json!({ "path": "transit/", "type": "transit" })))
        .route("/v1/transit/keys/", data(json!({ "keys": ["app"] })))
        .route("/v1/transit/keys/app", data(key))
        .route("/v1/transit/export/encryption-key/app", data(json!({ "keys": { "1": AES[0], "2": AES[1] } })))
        .route("/v1/transit/encrypt/app", post(encrypt));
    Scene { router, ..Scene::new() }
}

#[tokio::test]
async fn a_key_counts_as_copied_only_if_the_gateway_decrypts_each_version() {
    let (from, to) = (transit_server(json!({}), 0), Scene::new());
    let mut first = Import { is_dry_run: true, ..import(&from, &to, "transit").await };
    assert_eq!(statuses(&first).await, [Missing]);
    let report = first.run(|_, _, _| {}).await.expect("a report");
    assert!(report.to_string().contains("750 KiB"), "{report}");
    first.is_dry_run = false;
    assert_eq!(statuses(&first).await, [Copied]);
    assert_eq!(statuses(&first).await, [Equal]);
    to.talk(&[("POST /v1/transit/decrypt/app", of(SECOND), 200, hello())]).await;
    let (other, taken) = (transit_server(json!({}), 1), Scene::new());
    taken.put("transit/keys/app", Value::Null).await;
    for (from, to) in [(&other, &to), (&other, &Scene::new()), (&from, &taken)] {
        assert_eq!(statuses(&import(from, to, "transit").await).await, [Differs]);
    }
}

#[tokio::test]
async fn versions_that_the_gateway_excludes_are_no_difference() {
    let from = transit_server(json!({}), 0);
    for (oldest, status) in [(2, Equal), (3, Equal), (3, Copied)] {
        let to = Scene::new();
        to.put("sys/import/transit/keys/app", versions(if status == Copied { &[1] } else { &[1, 2] })).await;
        to.put("transit/keys/app/rotate", Value::Null).await;
        to.put("transit/keys/app/config", json!({ "min_decryption_version": oldest })).await;
        let report = import(&from, &to, "transit").await.run(|_, _, _| {}).await.expect("a report");
        assert_eq!(report.entries[0].status, status, "{report}");
        assert!(report.to_string().contains(&format!("versions before {oldest} are not tested")), "{report}");
    }
    let other = Scene::new();
    other
        .put("sys/import/transit/keys/app", json!({ "type": "aes256-gcm96", "keys": { "2": AES[2], "1": AES[2] } }))
        .await;
    other.put("transit/keys/app/config", json!({ "min_decryption_version": 3 })).await;
    assert_eq!(statuses(&import(&from, &other, "transit").await).await, [Differs]);
}

#[tokio::test]
async fn keys_that_cannot_be_imported_are_refused_by_name() {
    for (changes, word) in [
        (json!({ "exportable": false }), "vault write transit/keys/app/config exportable=true"),
        (json!({ "exportable": false, "type": "rsa-2048" }), "rsa-2048"),
        (json!({ "derived": true, "convergent_encryption": true }), "convergent"),
        (json!({ "derived": true, "kdf": "hmac-sha256-counter" }), "hmac-sha256-counter"),
    ] {
        let import = import(&transit_server(changes, 0), &Scene::new(), "transit").await;
        let report = import.run(|_, _, _| {}).await.expect("a report");
        assert!(report.has_problems() && report.to_string().contains(word), "{report}");
    }
}

#[test]
fn only_loopback_addresses_may_lack_tls() {
    for address in
        ["https://vault.example", "https://vault.example:8200/", "http://127.0.0.1:8200", "http://[::1]:8200"]
    {
        assert!(address.parse::<Address>().is_ok(), "{address}");
    }
    for address in ["http://vault.example:8200", "http://192.0.2.1:8200", "https://vault.example/v1", "vault.example"] {
        assert!(address.parse::<Address>().is_err(), "{address}");
    }
}
