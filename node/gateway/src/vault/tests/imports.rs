//! The paths below `sys/import`. Vault 2.0.1 wrote the keys and ciphertexts.

use keymesh_wire::body::ClientOperation;
use keymesh_wire::gateway::client_token;
use keymesh_wire::ids::KeyringId;
use serde_json::{Value, json};

use super::{SECRET, Scene, errors, registered, text};
use crate::service::RegisteredClient;

/// Versions 1 to 3 of a key of the type `aes256-gcm96`.
pub(super) const AES: [&str; 3] = [
    "w0ydNnPSYlTIWuiHJDBlRAfab8k5KrcIwagdWcrniUo=",
    "vSHqIyjBu24KG11e51ludRWPfEWv1PCvPh7oeVjaqcA=",
    "cd8ybeqMx/ctSP2Bbr5xcRySRQljNzyVau/Onx6G9eU=",
];
/// `hello`, with the associated data `aad`.
pub(super) const SECOND: &str = "vault:v2:WPXrwovu5ynoPR4Gz1ZCf3T/Fk7y91HJFiJ0i/xt7KM+";
/// `hello`, without associated data.
const THIRD: &str = "vault:v3:+BUoVos6pA641EmvCXiwMcFNa+E07US3wbyvnq6+tZy5";

pub(super) const IMPORT: &str = "POST /v1/sys/import/transit/keys/app";
const DECRYPT: &str = "POST /v1/transit/decrypt/app";
const ROTATE: &str = "POST /v1/transit/keys/app/rotate";
const CONFIG: &str = "POST /v1/transit/keys/app/config";
const OBJECT: &str = "transit/transit/app";
const INCOMPLETE: &str = "the import of this key is incomplete; repeat `keymesh-gateway import-vault`";
const TOO_OLD: &str = "ciphertext or signature version is disallowed by policy (too old)";
const ALTERED: &str = "cipher: message authentication failed";

pub(super) fn versions(numbers: &[usize]) -> Value {
    let keys: Value = numbers.iter().map(|number| (number.to_string(), AES[number - 1])).collect();
    json!({ "type": "aes256-gcm96", "keys": keys })
}

pub(super) fn of(ciphertext: &str) -> Value {
    json!({ "ciphertext": ciphertext, "associated_data": "YWFk", "context": "Y3R4" })
}

pub(super) fn hello() -> Value {
    json!({ "data": { "plaintext": "aGVsbG8=" } })
}

impl Scene {
    /// Continues as another client of the same keyring.
    pub(super) fn permit_only(&mut self, operations: &[ClientOperation]) {
        let keyring = KeyringId::from_bytes([0; 32]);
        let (name, operations) = (format!("client-{operations:?}"), operations.iter().copied().collect());
        let name: String = name.to_lowercase().chars().filter(char::is_ascii_lowercase).collect();
        self.service.register(RegisteredClient { operations, ..registered(&name, keyring, SECRET) });
        self.token = client_token(&keyring, &name, SECRET);
    }
}

#[tokio::test]
async fn ciphertexts_of_vault_decrypt_with_each_type_of_key() {
    let derived = "vault:v2:oorNvdmvUEhyT3+tE/niVkSq9qd9Fb9U1X+Zjo2kPYSX";
    let chacha = "vault:v2:ylTaYTBqpx6N2nJfhdySIcIMQC/QEm24gXQep2bPS77R";
    for (kind, is_derived, key, ciphertext) in [
        ("aes256-gcm96", false, AES[1], SECOND),
        ("aes128-gcm96", true, "TuOTb2b2QPXMRNGvjXpu0A==", derived),
        ("chacha20-poly1305", false, "9v5Hmvnsew+s8Mr4DQRuO40Oi/zy7wZ7DcVW/KgC+V0=", chacha),
    ] {
        let import = json!({ "type": kind, "derived": is_derived, "keys": { "2": key } });
        let described = json!({ "data": { "type": kind, "latest_version": 3, "min_decryption_version": 2 } });
        let other = |field: &str| {
            let mut item = of(ciphertext);
            item[field] = "b3RoZXI=".into();
            item
        };
        let (status, with_other_context) = if is_derived { (400, errors(ALTERED)) } else { (200, hello()) };
        let steps = [
            (IMPORT, import, 200, described),
            (DECRYPT, of(ciphertext), 200, hello()),
            (DECRYPT, other("associated_data"), 400, errors(ALTERED)),
            (DECRYPT, other("context"), status, with_other_context),
            (DECRYPT, of(&ciphertext.replace("v2", "v1")), 400, errors(TOO_OLD)),
            (DECRYPT, of("vault:v2:AAAA"), 400, errors(ALTERED)),
        ];
        Scene::new().talk(&steps).await;
    }
}

#[tokio::test]
async fn new_ciphertexts_use_another_version_and_survive_a_later_import() {
    let scene = Scene::new();
    assert_eq!(scene.send(IMPORT, &versions(&[2])).await.0, 200);
    let rewrapped = text(&scene.send("POST /v1/transit/rewrap/app", &of(SECOND)).await.1, "/data/ciphertext");
    assert!(rewrapped.starts_with("vault:v3:") && rewrapped.len() > 300, "{rewrapped}");
    let all = json!({ "data": { "imported_versions": [1, 2, 3], "latest_version": 4, "min_decryption_version": 1 } });
    let batch = json!({ "batch_input": [of(&rewrapped), of("vault:v9:AAAA"), of(SECOND)] });
    let plain = json!({ "plaintext": "aGVsbG8=", "reference": "" });
    let results = json!([plain, { "error": "invalid ciphertext: version is too new", "reference": "" }, plain]);
    let steps = [
        (IMPORT, versions(&[1, 2, 3]), 200, all.clone()),
        (IMPORT, versions(&[2, 3]), 200, all),
        (DECRYPT, batch, 400, json!({ "data": { "batch_results": results } })),
        (ROTATE, Value::Null, 200, json!({ "data": { "latest_version": 5 } })),
        (CONFIG, json!({ "min_decryption_version": 3 }), 200, json!({ "data": { "min_decryption_version": 3 } })),
        (DECRYPT, of(&rewrapped), 200, hello()),
        (DECRYPT, of(SECOND), 400, errors(TOO_OLD)),
        (DECRYPT, json!({ "ciphertext": THIRD }), 200, hello()),
        (CONFIG, json!({ "min_decryption_version": 4 }), 200, json!({ "data": { "min_decryption_version": 4 } })),
        (DECRYPT, json!({ "ciphertext": THIRD }), 400, errors(TOO_OLD)),
        (DECRYPT, of(&rewrapped), 400, errors(TOO_OLD)),
        (CONFIG, json!({ "min_decryption_version": 1 }), 200, json!({})),
        (DECRYPT, of(SECOND), 200, hello()),
        (DECRYPT, of(&rewrapped), 200, hello()),
    ];
    scene.talk(&steps).await;
}

#[tokio::test]
async fn a_later_import_changes_neither_numbers_nor_the_oldest_version_that_decrypts() {
    let scene = Scene::new();
    let encrypt = async |number: u32| {
        let input = json!({ "plaintext": "aGVsbG8=", "associated_data": "YWFk" });
        let ciphertext = text(&scene.send("POST /v1/transit/encrypt/app", &input).await.1, "/data/ciphertext");
        assert!(ciphertext.starts_with(&format!("vault:v{number}:")), "{ciphertext}");
        (number, of(&ciphertext))
    };
    let oldest = |number: u32| json!({ "min_decryption_version": number });
    scene.talk(&[(IMPORT, versions(&[1]), 200, json!({}))]).await;
    let mut all = vec![encrypt(2).await, (2, of(SECOND)), (3, json!({ "ciphertext": THIRD }))];
    let later = (IMPORT, versions(&[1, 2, 3]), 200, json!({ "data": oldest(2) }));
    scene.talk(&[(CONFIG, oldest(2), 200, json!({})), later]).await;
    all.push(encrypt(4).await);
    scene.talk(&[(ROTATE, Value::Null, 200, json!({}))]).await;
    all.push(encrypt(5).await);
    for limit in (1..=5).rev() {
        scene.talk(&[(CONFIG, oldest(limit), 200, json!({ "data": oldest(limit) }))]).await;
        for (number, item) in &all {
            let (status, answer) = if *number < limit { (400, errors(TOO_OLD)) } else { (200, hello()) };
            scene.talk(&[(DECRYPT, item.clone(), status, answer)]).await;
        }
    }
}

#[tokio::test]
async fn a_rotation_or_import_at_another_gateway_keeps_the_versions_of_a_later_import() {
    for (request, body, status) in [(ROTATE, Value::Null, 200), (IMPORT, versions(&[1, 2]), 503)] {
        let scene = Scene::new();
        scene.talk(&[(IMPORT, versions(&[1]), 200, json!({}))]).await;
        let earlier = scene.service.object(OBJECT).expect("the key");
        scene.talk(&[(IMPORT, versions(&[1, 2, 3]), 200, json!({}))]).await;
        // An import searches twice.
        scene.service.find_next(earlier.clone());
        scene.service.find_next(earlier);
        let steps = [(request, body, status, json!({})), (DECRYPT, json!({ "ciphertext": THIRD }), 200, hello())];
        scene.talk(&steps).await;
    }
}

#[tokio::test]
async fn a_change_at_another_gateway_keeps_the_versions_of_the_first_import() {
    let scene = Scene::new();
    scene.service.leave_next_creation_open();
    scene.talk(&[(IMPORT, versions(&[2]), 503, json!({}))]).await;
    let incomplete = scene.service.object(OBJECT).expect("the key");
    scene.talk(&[(IMPORT, versions(&[2]), 200, json!({}))]).await;
    for request in [ROTATE, CONFIG] {
        scene.service.find_next(incomplete.clone());
        scene.talk(&[(request, Value::Null, 400, errors(INCOMPLETE)), (DECRYPT, of(SECOND), 200, hello())]).await;
    }
}

#[tokio::test]
async fn rewrapped_ciphertexts_do_not_need_the_imported_versions() {
    let scene = Scene::new();
    scene.talk(&[(IMPORT, versions(&[2]), 200, json!({}))]).await;
    let rewrapped = text(&scene.send("POST /v1/transit/rewrap/app", &of(SECOND)).await.1, "/data/ciphertext");
    scene.service.lose_attributes(OBJECT);
    scene.talk(&[(DECRYPT, of(SECOND), 400, json!({})), (DECRYPT, of(&rewrapped), 200, hello())]).await;
}

#[tokio::test]
async fn a_client_cannot_add_its_own_versions_to_a_key() {
    let scene = Scene::new();
    let planted = json!({ "type": "aes256-gcm96", "keys": { "1": AES[0], "2": AES[0], "3": AES[0] } });
    let steps = [
        ("POST /v1/transit/keys/own", Value::Null, 200, json!({})),
        ("POST /v1/sys/import/transit/keys/own", versions(&[1, 2]), 409, json!({})),
        ("POST /v1/transit/decrypt/own", of(SECOND), 400, json!({})),
        (IMPORT, versions(&[2]), 200, json!({})),
        (IMPORT, versions(&[3]), 409, json!({})),
        (IMPORT, planted, 409, json!({})),
        (IMPORT, json!({ "type": "chacha20-poly1305", "keys": { "2": AES[1], "3": AES[2] } }), 409, json!({})),
        ("GET /v1/transit/keys/app", Value::Null, 200, json!({ "data": { "imported_versions": [2] } })),
    ];
    scene.talk(&steps).await;
}

#[tokio::test]
async fn imports_and_their_ciphertexts_need_the_usual_operations() {
    use ClientOperation::{Decrypt, Encrypt, Read, Write};
    let mut scene = Scene::new();
    let secret = ("POST /v1/sys/import/secret/data/app", json!({ "version": 1, "data": {} }), 403, json!({}));
    scene.token = "hvs.unknown".to_owned();
    scene.talk(&[(IMPORT, versions(&[2]), 403, json!({})), secret.clone()]).await;
    scene.permit_only(&[Read, Encrypt, Decrypt]);
    scene.talk(&[(IMPORT, versions(&[2]), 403, json!({})), secret]).await;
    scene.permit_only(&[Read, Write, Decrypt]);
    let absent = ("GET /v1/transit/keys/app", Value::Null, 404, json!({}));
    scene.talk(&[(IMPORT, versions(&[2]), 403, json!({})), absent]).await;
    scene.permit_only(&[Read, Write, Encrypt]);
    scene.talk(&[(IMPORT, versions(&[2]), 200, json!({})), (DECRYPT, of(SECOND), 403, json!({}))]).await;
    scene.permit_only(&[Decrypt]);
    scene.talk(&[(DECRYPT, of(SECOND), 200, hello())]).await;
}

#[tokio::test]
async fn a_repetition_completes_an_interrupted_import() {
    let scene = Scene::new();
    scene.service.leave_next_creation_open();
    let steps = [
        (IMPORT, versions(&[1, 2]), 503, json!({})),
        (DECRYPT, of(SECOND), 400, errors(INCOMPLETE)),
        (IMPORT, json!({ "type": "aes256-gcm96", "keys": { "2": AES[0] } }), 409, json!({})),
        (IMPORT, versions(&[1, 2]), 200, json!({ "data": { "imported_versions": [1, 2] } })),
        (DECRYPT, of(SECOND), 200, hello()),
    ];
    scene.talk(&steps).await;
}

#[tokio::test]
async fn invalid_keys_are_refused_and_the_largest_fits() {
    let many = |count: usize| (1..=count).map(|number| (number.to_string(), AES[1])).collect::<Value>();
    let scene = Scene::new();
    for keys in [
        json!({}),
        json!({ "0": AES[0] }),
        json!({ "1": AES[0], "3": AES[2] }),
        json!({ "1": AES[0], "01": AES[1] }),
        json!({ "1": "AAAA" }),
        json!({ "4294967295": AES[0] }),
        many(201),
    ] {
        scene.talk(&[(IMPORT, json!({ "type": "aes256-gcm96", "keys": keys }), 400, json!({}))]).await;
    }
    let steps = [
        (IMPORT, json!({ "type": "rsa-2048", "keys": many(1) }), 400, json!({})),
        ("POST /v1/sys/import/kv/keys/app", versions(&[1]), 400, json!({})),
        (IMPORT, json!({ "type": "aes256-gcm96", "keys": many(200) }), 200, json!({})),
        (DECRYPT, of(&SECOND.replace("v2", "v200")), 200, hello()),
    ];
    scene.talk(&steps).await;
}

#[tokio::test]
async fn a_secret_starts_at_any_number_and_gets_only_the_next_one() {
    let import = "POST /v1/sys/import/secret/data/app";
    let end = "2999-01-01T00:00:00.5Z";
    let steps = [
        (import, json!({ "version": 0, "data": {} }), 400, json!({})),
        (import, json!({ "version": 41 }), 400, json!({})),
        (import, json!({ "version": 41, "data": {}, "deletion_time": "soon" }), 400, json!({})),
        ("POST /v1/sys/import/kv/data/app", json!({ "version": 41, "data": {} }), 400, json!({})),
        (import, json!({ "version": 41, "destroyed": true, "max_versions": 1 }), 204, Value::Null),
        ("GET /v1/secret/data/app", Value::Null, 404, json!({ "data": { "metadata": { "destroyed": true } } })),
        (import, json!({ "version": 41, "data": { "a": 1 } }), 409, json!({})),
        (import, json!({ "version": 43, "data": { "a": 1 } }), 409, json!({})),
        (import, json!({ "version": 42, "data": { "a": 2 }, "deletion_time": end }), 204, Value::Null),
        ("GET /v1/secret/data/app?version=42", Value::Null, 200, json!({ "data": { "data": { "a": 2 } } })),
        (
            "GET /v1/secret/metadata/app",
            Value::Null,
            200,
            json!({ "data": { "oldest_version": 41, "max_versions": 1 } }),
        ),
        ("POST /v1/secret/data/app", json!({ "data": {} }), 200, json!({ "data": { "version": 43 } })),
    ];
    Scene::new().talk(&steps).await;
}

#[tokio::test]
async fn a_ciphertext_of_300_kb_can_be_decrypted() {
    let (scene, plaintext) = (Scene::new(), data_encoding::BASE64.encode(&vec![7; 300_000]));
    let (_, sealed) = scene.send("POST /v1/transit/encrypt/app", &json!({ "plaintext": plaintext })).await;
    let ciphertext = json!({ "ciphertext": super::text(&sealed, "/data/ciphertext") });
    scene
        .talk(&[("POST /v1/transit/decrypt/app", ciphertext, 200, json!({ "data": { "plaintext": plaintext } }))])
        .await;
}
