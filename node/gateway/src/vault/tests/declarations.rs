//! Mounts that clients declare with their engine.

use std::sync::Arc;

use keymesh_wire::ids::KeyringId;
use serde_json::{Value, json};

use super::{SECRET, Scene, absent, errors, registered};
use crate::service::{Caller, KeyService as _, NewObject, RegisteredClient};
use crate::vault::call::value;
use crate::vault::record::Record;

const NONE: Value = Value::Null;
const KEYRING: KeyringId = KeyringId::from_bytes([0; 32]);

fn kv(version: &str) -> Value {
    json!({ "type": "kv", "options": { "version": version } })
}

fn first(key: &str) -> Value {
    json!({ "options": { "cas": 0 }, "data": { "key": key } })
}

#[tokio::test]
async fn a_declared_mount_has_its_engine_on_every_gateway() {
    let mut scene = Scene::new();
    scene
        .talk(&[
            ("POST /v1/sys/mounts/kv", kv("2"), 204, NONE),
            ("POST /v1/sys/mounts/rook", json!({ "type": "kv" }), 204, NONE),
            ("POST /v1/sys/mounts/sops", json!({ "type": "transit" }), 204, NONE),
        ])
        .await;
    scene.router = crate::vault::router(scene.service.clone());
    let listed = json!({ "data": { "kv/": kv("2"), "rook/": kv("1"), "sops/": { "type": "transit" } } });
    let found = json!({ "data": { "data": { "key": "one" } } });
    scene
        .talk(&[
            ("GET /v1/sys/mounts", NONE, 200, listed),
            ("GET /v1/sys/mounts/kv/tune", NONE, 200, json!({ "options": { "version": "2" } })),
            ("GET /v1/sys/internal/ui/mounts/rook/osd", NONE, 200, json!({ "data": kv("1") })),
            ("POST /v1/sys/mounts/kv", kv("1"), 400, errors("path is already in use at kv/")),
            ("POST /v1/kv/data/disk", first("one"), 200, json!({})),
            ("POST /v1/kv/data/disk", first("two"), 400, json!({})),
            ("GET /v1/kv/data/disk", NONE, 200, found.clone()),
            ("LIST /v1/kv/metadata", NONE, 200, json!({ "data": { "keys": ["disk"] } })),
            ("POST /v1/kv/other", first("one"), 403, json!({})),
            ("POST /v1/rook/data/osd", first("one"), 204, NONE),
            ("GET /v1/rook/data/osd", NONE, 200, found.clone()),
            ("GET /v1/rook/config", NONE, 404, absent()),
            ("POST /v1/rook/keys/osd", first("one"), 204, NONE),
            ("GET /v1/rook/keys/osd", NONE, 200, found.clone()),
            ("LIST /v1/rook/keys", NONE, 200, json!({ "data": { "keys": ["osd"] } })),
            ("POST /v1/rook/random/osd", first("one"), 403, json!({})),
            ("POST /v1/sops/data/a", first("one"), 403, json!({})),
        ])
        .await;
    // This client cannot see the declaration.
    let objects = ["kv/kv/disk".to_owned()].into();
    scene.service.register(RegisteredClient { objects, ..registered("web", KEYRING, SECRET) });
    scene
        .talk(&[
            ("GET /v1/kv/data/disk", NONE, 200, found),
            ("DELETE /v1/kv/metadata/disk", NONE, 204, NONE),
            ("LIST /v1/kv/metadata", NONE, 404, absent()),
        ])
        .await;
}

#[tokio::test]
async fn only_new_names_with_two_meanings_are_refused() {
    let scene = Scene::new();
    let earlier = RegisteredClient { credentials: Vec::new(), ..registered("web", KEYRING, SECRET) };
    let caller = Caller { client: Arc::new(earlier), session: None, origin: None, shares_from: None };
    let attributes = Record::Plain.to_bytes().expect("short attributes");
    let old = NewObject { name: "kv/kv/data/old".to_owned(), attributes, value: value("{}") };
    scene.service.create(&caller, old).await.expect("created");
    scene
        .talk(&[
            ("POST /v1/kv/data/disk", first("one"), 403, json!({})),
            ("POST /v1/kv/team/data/disk", first("one"), 403, json!({})),
            ("DELETE /v1/kv/metadata/old", NONE, 403, json!({})),
            ("POST /v1/kv/team/data/disk", json!({ "a": 1 }), 204, NONE),
            ("POST /v1/kv/data/old", json!({ "a": 1 }), 204, NONE),
            ("GET /v1/kv/data/old", NONE, 200, json!({ "data": { "a": 1 } })),
            // Another engine would hide these secrets.
            ("POST /v1/sys/mounts/kv", kv("2"), 400, json!({})),
            ("POST /v1/sys/mounts/kv", kv("1"), 204, NONE),
            ("POST /v1/kv/data/disk", first("one"), 204, NONE),
        ])
        .await;
}

#[tokio::test]
async fn a_secret_that_was_written_during_the_declaration_of_another_engine_stays_readable() {
    let found = json!({ "data": { "data": { "key": "one" } } });
    for (mount, engine, path) in
        [("kv", &b"kv2"[..], "kv/app"), ("rook", b"kv1", "rook/data/app"), ("sops", b"transit", "sops/data/app")]
    {
        let scene = Scene::new();
        let (write, read) = (format!("POST /v1/{path}"), format!("GET /v1/{path}"));
        assert!(scene.send(&write, &first("one")).await.0 < 300);
        let client = RegisteredClient { credentials: Vec::new(), ..registered("web", KEYRING, SECRET) };
        let caller = Caller { client: Arc::new(client), session: None, origin: None, shares_from: None };
        let declaration = NewObject { name: format!("mount/{mount}"), attributes: engine.to_vec(), value: value("{}") };
        scene.service.create(&caller, declaration).await.expect("created");
        // Version 1 stores another secret under the same path.
        let status = if mount == "rook" { 204 } else { 403 };
        assert_eq!(scene.send(&write, &first("two")).await.0, status);
        scene.talk(&[(&read, NONE, 200, found.clone())]).await;
    }
}

#[tokio::test]
async fn declarations_have_limits() {
    let scene = Scene::new();
    scene
        .talk(&[
            ("POST /v1/keys/keys/app", NONE, 200, json!({})),
            ("POST /v1/sys/mounts/keys", kv("1"), 400, json!({})),
            ("POST /v1/sys/mounts/a", kv("3"), 400, json!({})),
            ("POST /v1/sys/mounts/a", json!({ "type": "pki" }), 400, json!({})),
            ("POST /v1/sys/mounts/kv", json!({ "type": "transit" }), 400, json!({})),
            ("POST /v1/sys/mounts/auth", kv("2"), 400, json!({})),
            ("POST /v1/sys/mounts/a/b", kv("2"), 405, json!({})),
        ])
        .await;
    for number in 0..=100 {
        let (status, answer) = scene.send(&format!("POST /v1/sys/mounts/m{number}"), &kv("2")).await;
        assert_eq!(status, if number < 100 { 204 } else { 400 }, "{answer}");
    }
}
