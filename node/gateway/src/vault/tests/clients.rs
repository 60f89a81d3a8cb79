//! The requests of real clients, and the fields that they read.

use data_encoding::BASE64;
use serde_json::{Value, json};

use super::{Scene, absent, errors, text};

const NONE: Value = Value::Null;

#[tokio::test]
async fn hvac_uses_secrets_with_versions() {
    let mut scene = Scene::new();
    scene.log_in("web", super::SECRET).await;
    let data = |password: &str| json!({ "options": {}, "data": { "password": password } });
    let with_cas = |cas: u32| json!({ "options": { "cas": cas }, "data": { "password": "three" } });
    let conflict = errors("check-and-set parameter did not match the current version");
    scene
        .talk(&[
            ("GET /v1/secret/data/app", NONE, 404, absent()),
            ("LIST /v1/secret/metadata", NONE, 404, absent()),
            ("POST /v1/secret/data/app", with_cas(1), 400, conflict.clone()),
            (
                "POST /v1/secret/data/app",
                data("one"),
                200,
                json!({ "data": { "version": 1, "created_time": "*", "deletion_time": "", "destroyed": false } }),
            ),
            ("POST /v1/secret/data/app", with_cas(0), 400, conflict.clone()),
            ("POST /v1/secret/data/app", data("two"), 200, json!({ "data": { "version": 2 } })),
            ("POST /v1/secret/data/app", with_cas(1), 400, conflict),
            ("POST /v1/secret/data/app", with_cas(2), 200, json!({ "data": { "version": 3 } })),
            (
                "GET /v1/secret/data/app",
                NONE,
                200,
                json!({
                    "request_id": "*", "lease_id": "", "renewable": false, "wrap_info": null, "warnings": null,
                    "data": {
                        "data": { "password": "three" },
                        "metadata": { "version": 3, "custom_metadata": null, "deletion_time": "" },
                    },
                }),
            ),
            ("GET /v1/secret/data/app?version=1", NONE, 200, json!({ "data": { "data": { "password": "one" } } })),
            ("GET /v1/secret/data/app?version=4", NONE, 404, absent()),
            ("DELETE /v1/secret/data/app", NONE, 204, NONE),
            (
                "GET /v1/secret/data/app",
                NONE,
                404,
                json!({ "data": { "data": null, "metadata": { "deletion_time": "*", "destroyed": false, "version": 3 } } }),
            ),
            ("POST /v1/secret/undelete/app", json!({ "versions": [3] }), 204, NONE),
            ("GET /v1/secret/data/app", NONE, 200, json!({ "data": { "data": { "password": "three" } } })),
            ("POST /v1/secret/delete/app", json!({ "versions": [1, 9] }), 204, NONE),
            ("GET /v1/secret/data/app?version=1", NONE, 404, json!({ "data": { "data": null } })),
            ("POST /v1/secret/destroy/app", json!({ "versions": [2] }), 204, NONE),
            ("POST /v1/secret/undelete/app", json!({ "versions": [2] }), 204, NONE),
            (
                "GET /v1/secret/data/app?version=2",
                NONE,
                404,
                json!({ "data": { "metadata": { "destroyed": true, "deletion_time": "" } } }),
            ),
            ("POST /v1/secret/destroy/app", json!({ "versions": [] }), 400, errors("No version number provided")),
            ("LIST /v1/secret/metadata", NONE, 200, json!({ "data": { "keys": ["app"] } })),
            (
                "GET /v1/secret/metadata/app",
                NONE,
                200,
                json!({
                    "data": {
                        "current_version": 3, "oldest_version": 0, "max_versions": 0, "cas_required": false,
                        "delete_version_after": "0s", "custom_metadata": null, "created_time": "*", "updated_time": "*",
                        "versions": {
                            "1": { "deletion_time": "*", "destroyed": false },
                            "2": { "destroyed": true },
                            "3": { "created_time": "*", "deletion_time": "", "destroyed": false },
                        },
                    },
                }),
            ),
            ("DELETE /v1/secret/metadata/app", NONE, 204, NONE),
            ("GET /v1/secret/data/app", NONE, 404, absent()),
            ("POST /v1/secret/data/app", data("new"), 200, json!({ "data": { "version": 1 } })),
        ])
        .await;
}

#[tokio::test]
async fn settings_of_a_secret_apply_to_its_next_versions() {
    let scene = Scene::new();
    let data = json!({ "data": { "a": 1 } });
    let settings = json!({
        "max_versions": 2, "cas_required": true, "delete_version_after": "0s", "custom_metadata": { "owner": "ann" },
    });
    let with_cas = |cas: u32| json!({ "options": { "cas": cas }, "data": { "a": cas } });
    let custom = |field: Value| json!({ "custom_metadata": field });
    scene
        .talk(&[
            ("PATCH /v1/secret/metadata/a/b", settings.clone(), 404, absent()),
            ("POST /v1/secret/metadata/a/b", settings, 204, NONE),
            ("GET /v1/secret/data/a/b", NONE, 404, absent()),
            ("GET /v1/secret/metadata/a/b", NONE, 200, json!({ "data": { "current_version": 0, "versions": {} } })),
            ("POST /v1/secret/data/a/b", data, 400, errors("check-and-set parameter required for this call")),
            ("POST /v1/secret/data/a/b", with_cas(0), 200, json!({ "data": { "version": 1 } })),
            ("POST /v1/secret/data/a/b", with_cas(1), 200, json!({ "data": { "version": 2 } })),
            (
                "POST /v1/secret/data/a/b",
                with_cas(2),
                200,
                json!({ "data": { "version": 3, "custom_metadata": { "owner": "ann" } } }),
            ),
            ("GET /v1/secret/data/a/b?version=1", NONE, 404, absent()),
            ("GET /v1/secret/data/a/b?version=2", NONE, 200, json!({ "data": { "data": { "a": 1 } } })),
            ("PATCH /v1/secret/metadata/a/b", custom(json!({ "team": "db" })), 204, NONE),
            (
                "GET /v1/secret/metadata/a/b",
                NONE,
                200,
                json!({ "data": { "oldest_version": 2, "custom_metadata": { "owner": "ann", "team": "db" } } }),
            ),
            ("PUT /v1/secret/metadata/a/b", custom(json!({ "team": 7 })), 204, NONE),
            (
                "PATCH /v1/secret/metadata/a/b",
                json!({ "delete_version_after": "1h", "cas_required": "false" }),
                204,
                NONE,
            ),
            (
                "GET /v1/secret/metadata/a/b",
                NONE,
                200,
                json!({ "data": { "custom_metadata": { "team": "7" }, "delete_version_after": "1h0m0s" } }),
            ),
            (
                "POST /v1/secret/data/a/b",
                json!({ "data": {} }),
                200,
                json!({ "data": { "version": 4, "deletion_time": "*" } }),
            ),
            ("GET /v1/secret/data/a/b", NONE, 200, json!({ "data": { "data": {} } })),
            ("GET /v1/secret/config", NONE, 200, json!({ "data": { "cas_required": false } })),
        ])
        .await;
}

#[tokio::test]
async fn hvac_uses_secrets_without_versions() {
    let scene = Scene::new();
    scene
        .talk(&[
            ("GET /v1/kv/app", NONE, 404, absent()),
            ("POST /v1/kv/app", NONE, 400, errors("missing data fields")),
            ("POST /v1/kv/app", json!({ "password": "one" }), 204, NONE),
            ("PUT /v1/kv/app", json!({ "password": "two", "port": 1 }), 204, NONE),
            ("POST /v1/kv/team/db", json!({ "a": "b" }), 204, NONE),
            ("GET /v1/kv/app", NONE, 200, json!({ "data": { "password": "two", "port": 1 } })),
            ("LIST /v1/kv", NONE, 200, json!({ "data": { "keys": ["app", "team/"] } })),
            ("LIST /v1/kv/team/", NONE, 200, json!({ "data": { "keys": ["db"] } })),
            ("LIST /v1/kv/te", NONE, 404, absent()),
            ("DELETE /v1/kv/app", NONE, 204, NONE),
            ("DELETE /v1/kv/app", NONE, 204, NONE),
            ("GET /v1/kv/app", NONE, 404, absent()),
            // The same path in another mount is another secret.
            ("GET /v1/kv1-other/team/db", NONE, 404, absent()),
            ("GET /v1/secret/data/team/db", NONE, 404, absent()),
        ])
        .await;
}

#[tokio::test]
async fn hvac_manages_keys_and_encrypts_with_them() {
    let scene = Scene::new();
    let plaintext = BASE64.encode(b"hello");
    scene
        .talk(&[
            ("GET /v1/transit/keys/app", NONE, 404, absent()),
            ("POST /v1/transit/decrypt/app", json!({ "ciphertext": "vault:v1:" }), 400, errors("encryption key not found")),
            (
                "POST /v1/transit/keys/app",
                json!({ "type": "aes256-gcm96" }),
                200,
                json!({ "data": { "name": "app", "latest_version": 1, "supports_encryption": true, "exportable": false } }),
            ),
            (
                "POST /v1/transit/keys/app",
                NONE,
                200,
                json!({ "warnings": ["key app already existed"], "data": { "latest_version": 1 } }),
            ),
            ("LIST /v1/transit/keys", NONE, 200, json!({ "data": { "keys": ["app"] } })),
        ])
        .await;
    let (_, old) = scene.send("POST /v1/transit/encrypt/app", &json!({ "plaintext": plaintext })).await;
    let old = text(&old, "/data/ciphertext");
    assert!(old.starts_with("vault:v1:"), "{old}");
    scene.talk(&[("POST /v1/transit/keys/app/rotate", NONE, 200, json!({ "data": { "latest_version": 2 } }))]).await;
    let (_, new) = scene.send("POST /v1/transit/rewrap/app", &json!({ "ciphertext": old })).await;
    let new = text(&new, "/data/ciphertext");
    assert!(new.starts_with("vault:v2:"), "{new}");
    let decrypted = json!({ "data": { "plaintext": plaintext } });
    let too_old = errors("ciphertext or signature version is disallowed by policy (too old)");
    let config = |name: &str, value: Value| json!({ name: value });
    scene
        .talk(&[
            ("POST /v1/transit/decrypt/app", json!({ "ciphertext": old }), 200, decrypted.clone()),
            ("POST /v1/transit/decrypt/app", json!({ "ciphertext": new }), 200, decrypted.clone()),
            (
                "POST /v1/transit/keys/app/config",
                config("min_decryption_version", 3.into()),
                400,
                errors("cannot set min decryption version of 3, latest key version is 2"),
            ),
            (
                "POST /v1/transit/keys/app/config",
                config("min_decryption_version", 2.into()),
                200,
                json!({ "data": { "min_decryption_version": 2, "keys": { "1": "*", "2": "*" } } }),
            ),
        ])
        .await;
    scene
        .talk(&[
            ("POST /v1/transit/decrypt/app", json!({ "ciphertext": old }), 400, too_old),
            ("POST /v1/transit/decrypt/app", json!({ "ciphertext": new }), 200, decrypted),
            (
                "DELETE /v1/transit/keys/app",
                NONE,
                400,
                errors("error deleting policy app: deletion is not allowed for this key"),
            ),
            (
                "POST /v1/transit/keys/app/config",
                config("deletion_allowed", true.into()),
                200,
                json!({ "data": { "deletion_allowed": true } }),
            ),
            ("DELETE /v1/transit/keys/app", NONE, 204, NONE),
            ("GET /v1/transit/keys/app", NONE, 404, absent()),
            ("POST /v1/transit/random/16", json!({ "format": "hex" }), 200, json!({ "data": { "random_bytes": "*" } })),
            (
                "POST /v1/transit/hash/sha2-256",
                json!({ "input": plaintext }),
                200,
                json!({ "data": { "sum": "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824" } }),
            ),
        ])
        .await;
}

#[tokio::test]
async fn sops_encrypts_with_put_and_creates_the_key() {
    let scene = Scene::new();
    let plaintext = BASE64.encode(&[7; 32]);
    let (status, answer) = scene.send("PUT /v1/sops/encrypt/first", &json!({ "plaintext": plaintext })).await;
    assert_eq!(status, 200, "{answer}");
    let ciphertext = text(&answer, "/data/ciphertext");
    scene
        .talk(&[
            (
                "PUT /v1/sops/decrypt/first",
                json!({ "ciphertext": ciphertext }),
                200,
                json!({ "data": { "plaintext": plaintext } }),
            ),
            // A key of the same name in another mount is another key.
            (
                "PUT /v1/transit/decrypt/first",
                json!({ "ciphertext": ciphertext }),
                400,
                errors("encryption key not found"),
            ),
        ])
        .await;
}

#[tokio::test]
async fn radosgw_gets_data_keys_for_a_context() {
    let scene = Scene::new();
    let context = BASE64.encode(br#"{"aws:s3:arn":"arn:aws:s3:::bucket/object"}"#);
    let key = json!({ "type": "chacha20-poly1305", "derived": true });
    scene.talk(&[("POST /v1/transit/keys/bucket", key, 200, json!({ "data": { "derived": true } }))]).await;
    // It sends the token twice.
    let headers = [("X-Vault-Token", scene.token.as_str()), ("X-Vault-Token", scene.token.as_str())];
    let body = json!({ "context": context }).to_string();
    let response = scene.send_raw("POST /v1/transit/datakey/plaintext/bucket", &headers, body).await;
    assert_eq!(response.status().as_u16(), 200);
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.expect("a body");
    let answer: Value = serde_json::from_slice(&body).expect("JSON");
    let (plaintext, ciphertext) = (text(&answer, "/data/plaintext"), text(&answer, "/data/ciphertext"));
    assert_eq!(BASE64.decode(plaintext.as_bytes()).map(|key| key.len()), Ok(32));
    let decrypt = |context: &str| json!({ "context": context, "ciphertext": ciphertext });
    let mut without_context = decrypt("");
    without_context["context"] = NONE;
    let (status, answer) = scene.send("POST /v1/transit/decrypt/bucket", &without_context).await;
    assert!(
        status == 400 && text(&answer, "/errors/0").starts_with("missing 'context' for key derivation"),
        "{answer}"
    );
    scene
        .talk(&[
            ("POST /v1/transit/decrypt/bucket", decrypt(&context), 200, json!({ "data": { "plaintext": plaintext } })),
            (
                "POST /v1/transit/decrypt/bucket",
                decrypt(&BASE64.encode(b"other")),
                400,
                errors("cipher: message authentication failed"),
            ),
            (
                "GET /v1/transit/export/encryption-key/bucket/1",
                NONE,
                400,
                errors("private key material is not exportable"),
            ),
            // With the key-value engine, an admin stores the key, and radosgw reads it.
            ("POST /v1/secret/data/bucket", json!({ "data": { "key": plaintext } }), 200, json!({})),
            ("GET /v1/secret/data/bucket", NONE, 200, json!({ "data": { "data": { "key": plaintext } } })),
        ])
        .await;
}

#[tokio::test]
async fn mariadb_reads_numbered_keys_from_its_own_mount() {
    let scene = Scene::new();
    let key = |digits: &str| json!({ "data": { "data": digits } });
    let found = |digits: &str, version: u32| json!({ "data": { "data": { "data": digits }, "metadata": { "version": version } } });
    scene
        .talk(&[
            ("GET /v1/sys/mounts/mariadb/tune", NONE, 200, json!({ "options": { "version": "2" } })),
            ("GET /v1/mariadb/data/1", NONE, 404, absent()),
            ("PUT /v1/mariadb/data/1", key("0123456789abcdef"), 200, json!({})),
            ("PUT /v1/mariadb/data/1", key("fedcba9876543210"), 200, json!({})),
            ("GET /v1/mariadb/data/1", NONE, 200, found("fedcba9876543210", 2)),
            ("GET /v1/mariadb/data/1?version=1", NONE, 200, found("0123456789abcdef", 1)),
            ("GET /v1/mariadb/data/1?version=3", NONE, 404, absent()),
        ])
        .await;
}

#[tokio::test]
async fn mariadb_needs_the_first_version_of_a_key_after_many_rotations() {
    let scene = Scene::new();
    for version in 1..=12 {
        let key = json!({ "data": { "data": format!("{version:064x}") }, "options": {} });
        scene.talk(&[("PUT /v1/mariadb/data/1", key, 200, json!({ "data": { "version": version } }))]).await;
    }
    let first = json!({ "data": { "data": { "data": format!("{:064x}", 1) }, "metadata": { "version": 1 } } });
    scene.talk(&[("GET /v1/mariadb/data/1?version=1", NONE, 200, first)]).await;
}

#[tokio::test]
async fn a_vault_server_unseals_itself() {
    let scene = Scene::new();
    let encrypt = "PUT /v1/transit/encrypt/unseal";
    let unseal_key = BASE64.encode(b"[\"the server's root key\"]");
    // At each start, the server extends its token and tests the key. Others may have rotated the key since.
    scene
        .talk(&[
            (
                "PUT /v1/auth/token/renew-self",
                json!({ "increment": 0 }),
                200,
                json!({ "auth": { "client_token": scene.token, "lease_duration": 0, "renewable": false } }),
            ),
            (encrypt, json!({ "plaintext": "YQ==" }), 200, json!({ "data": { "ciphertext": "*" } })),
        ])
        .await;
    let (_, stored) = scene.send(encrypt, &json!({ "plaintext": unseal_key })).await;
    let stored = text(&stored, "/data/ciphertext");
    scene.talk(&[("PUT /v1/transit/keys/unseal/rotate", NONE, 200, json!({ "data": { "latest_version": 2 } }))]).await;
    let decrypt = json!({ "ciphertext": stored });
    let found = json!({ "data": { "plaintext": unseal_key } });
    scene.talk(&[("PUT /v1/transit/decrypt/unseal", decrypt, 200, found)]).await;
    // The server encrypts its key again if the second part of a new ciphertext has changed.
    let (_, test) = scene.send(encrypt, &json!({ "plaintext": "AA==" })).await;
    let parts =
        [stored, text(&test, "/data/ciphertext")].map(|ciphertext| ciphertext.split(':').nth(1).map(str::to_owned));
    assert_eq!(parts, [Some("v1".to_owned()), Some("v2".to_owned())]);
}

#[tokio::test]
async fn node_vault_writes_with_put_and_lists_with_a_parameter() {
    let scene = Scene::new();
    scene
        .talk(&[
            ("GET /v1/sys/init", NONE, 200, json!({ "initialized": true })),
            ("GET /v1/sys/seal-status", NONE, 200, json!({ "sealed": false })),
            ("GET /v1/secret/metadata?list=1", NONE, 404, absent()),
            ("PUT /v1/secret/data/a/b", json!({ "data": { "value": "x" } }), 200, json!({ "data": { "version": 1 } })),
            ("GET /v1/secret/metadata?list=1", NONE, 200, json!({ "data": { "keys": ["a/"] } })),
            ("GET /v1/secret/metadata/a?list=true", NONE, 200, json!({ "data": { "keys": ["b"] } })),
            ("LIST /v1/secret/metadata/a/", NONE, 200, json!({ "data": { "keys": ["b"] } })),
        ])
        .await;
}

#[tokio::test]
async fn command_lines_choose_their_paths_by_the_mount() {
    let scene = Scene::new();
    scene
        .talk(&[
            (
                "GET /v1/sys/internal/ui/mounts/secret/app",
                NONE,
                200,
                json!({ "data": { "path": "secret/", "type": "kv", "options": { "version": "2" } } }),
            ),
            (
                "GET /v1/sys/internal/ui/mounts/kv/app",
                NONE,
                200,
                json!({ "data": { "path": "kv/", "options": { "version": "1" } } }),
            ),
            ("GET /v1/sys/mounts", NONE, 200, json!({ "transit/": { "type": "transit" }, "data": { "kv/": {} } })),
            (
                "PUT /v1/secret/data/app",
                json!({ "data": { "a": "1", "b": { "c": 1, "d": 2 } }, "options": {} }),
                200,
                json!({}),
            ),
            (
                "PATCH /v1/secret/data/app",
                json!({ "data": { "a": null, "b": { "c": 3 } }, "options": { "cas": "1" } }),
                200,
                json!({ "data": { "version": 2 } }),
            ),
            ("GET /v1/secret/data/app", NONE, 200, json!({ "data": { "data": { "b": { "c": 3, "d": 2 } } } })),
            ("PATCH /v1/secret/data/other", json!({ "data": { "a": 1 } }), 404, absent()),
            ("PUT /v1/secret/delete/app", json!({ "versions": ["1", "2"] }), 204, NONE),
            ("PATCH /v1/secret/data/app", json!({ "data": { "a": 1 } }), 404, json!({ "data": { "version": 2 } })),
            ("PUT /v1/secret/undelete/app", json!({ "versions": "1,2" }), 204, NONE),
            ("GET /v1/secret/data/app?version=1", NONE, 200, json!({ "data": { "data": { "a": "1" } } })),
            (
                "PUT /v1/sys/capabilities-self",
                json!({ "paths": ["secret/data/app"] }),
                200,
                json!({ "secret/data/app": ["create", "delete", "list", "patch", "read", "update"] }),
            ),
        ])
        .await;
}

#[tokio::test]
async fn kubernetes_plugins_log_in_and_look_at_their_token() {
    let mut scene = Scene::new();
    scene.log_in("web", super::SECRET).await;
    let token = json!({ "metadata": { "role_name": "web" }, "lease_duration": "*", "renewable": true });
    let found =
        json!({ "data": { "id": scene.token, "ttl": "*", "renewable": true, "expire_time": "*", "path": "*" } });
    scene
        .talk(&[
            ("GET /v1/auth/token/lookup-self", NONE, 200, found),
            ("PUT /v1/auth/token/renew-self", json!({ "increment": 0 }), 200, json!({ "auth": token })),
            (
                "POST /v1/transit/encrypt/k8s",
                json!({ "plaintext": "c2VlZA==" }),
                200,
                json!({ "data": { "key_version": 1 } }),
            ),
        ])
        .await;
}
