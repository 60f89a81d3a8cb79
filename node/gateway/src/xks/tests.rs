//! Sends signed requests to the router, as AWS KMS does.

use std::net::Ipv4Addr;
use std::time::Instant;

use axum::body::Body;
use axum::http::HeaderMap;
use axum::http::header::HeaderValue;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tower::ServiceExt as _;

use super::sigv4::tests::sign;
use super::*;
use crate::memory::{MemoryService, NO_ANSWER, client};
use crate::service::{NewObject, NewValue};

const SECRETS: [(&str, &str); 2] = [
    ("AKIAI2SFODNN7EXAMPLE", "FYtE5EFA5FT0mCc3DrGUe2sti527BitkQ0Zr9MO9fvE"),
    ("HGIE2BUAFNDMBCMSQVWLGCEXAMPLE", "VU6W2byoiBrhDqNGbx703oL0syCAmhlQgwNUT123456"),
];

/// A gateway with a client `aws`, its key `orders` and two access keys.
struct Gateway {
    service: Arc<MemoryService>,
    client: RegisteredClient,
    router: Router,
}

impl Gateway {
    async fn start() -> Self {
        let service = MemoryService::new();
        let mut client = client("aws", ClientProtocol::Xks);
        service.register(client.clone());
        let caller = Caller { client: Arc::new(client.clone()), session: None, origin: None, shares_from: None };
        let create = async |name: &str, value: Vec<u8>| {
            let value = NewValue::Key(SecretBytes::from_vec(value));
            let new = NewObject { name: name.to_owned(), attributes: Vec::new(), value };
            service.create(&caller, new).await.expect("the name is free").key
        };
        create("orders", vec![7; 32]).await;
        for (id, secret) in SECRETS {
            let secret = create(&format!("secret-{id}"), secret.as_bytes().to_vec()).await;
            client.credentials.push(Credential::AccessKey { id: id.to_owned(), secret });
        }
        service.register(client.clone());
        // Nothing is loaded in advance, so that tests can count requests.
        let router = routes(Proxy { service: service.clone(), day_keys: DayKeys::new(service.clone()) });
        Self { service, client, router }
    }

    async fn send(&self, method: &str, path: &str, headers: HeaderMap, body: String) -> (StatusCode, Value) {
        let mut request = Request::new(Body::from(body));
        *request.method_mut() = method.parse().expect("a method");
        *request.uri_mut() = path.parse().expect("a path");
        *request.headers_mut() = headers;
        request.extensions_mut().insert(ClientAddress((Ipv4Addr::LOCALHOST, 50_000).into()));
        let Ok(response) = self.router.clone().oneshot(request).await;
        let status = response.status();
        let body = to_bytes(response.into_body(), BODY_BYTES).await.expect("a short body");
        (status, serde_json::from_slice(&body).unwrap_or_default())
    }

    /// Sends a request with the signature of an access key.
    async fn post_as(&self, key: (&str, &str), target: &str, fields: Value) -> (StatusCode, Value) {
        let mut body = json!({"requestMetadata": {
            "awsPrincipalArn": "arn:aws:iam::123456789012:user/Alice",
            "kmsOperation": "Encrypt",
            "kmsRequestId": "4112f4d6-db54-4af4-ae30-c55a22a8dfae",
            "aFutureField": 1,
        }});
        for (name, value) in fields.as_object().expect("fields") {
            body[name] = value.clone();
        }
        let (path, body) = (format!("/prefix/kms/xks/v1/{target}"), body.to_string());
        let now = wall();
        let mut headers = headers_at(now);
        let credential = format!("{}/{}/eu-west-1/kms-xks-proxy/aws4_request", key.0, day(now));
        sign("POST", &path, &mut headers, body.as_bytes(), key.1, &credential);
        self.send("POST", &path, headers, body).await
    }

    async fn post(&self, target: &str, fields: Value) -> (StatusCode, Value) {
        self.post_as(SECRETS[0], target, fields).await
    }

    /// Sends a request that must be refused, and returns the error's name.
    async fn refusal(&self, target: &str, fields: Value) -> String {
        error_of(self.post(target, fields).await)
    }
}

fn headers_at(time: WallTime) -> HeaderMap {
    let time = rfc3339::format(time).replace(['-', ':'], "");
    let mut headers = HeaderMap::new();
    headers.insert(header::HOST, HeaderValue::from_static("xks.example.com"));
    headers.insert("x-amz-date", HeaderValue::try_from(time).expect("plain text"));
    headers
}

/// Returns the error's name, after a check of its status.
fn error_of((status, body): (StatusCode, Value)) -> String {
    let name = body["errorName"].as_str().unwrap_or_else(|| panic!("an error, not {status} {body}")).to_owned();
    let expected = match name.as_str() {
        "ValidationException" | "InvalidStateException" | "InvalidCiphertextException" | "InvalidKeyUsageException" => {
            400
        }
        "AuthenticationFailedException" => 401,
        "AccessDeniedException" => 403,
        "KeyNotFoundException" | "InvalidUriPathException" => 404,
        "ThrottlingException" => 429,
        "InternalException" => 500,
        "UnsupportedOperationException" => 501,
        "DependencyTimeoutException" => 503,
        other => panic!("AWS KMS does not know {other}"),
    };
    assert_eq!(status.as_u16(), expected, "{name}");
    let message = body["errorMessage"].as_str().expect("a message");
    assert!(message.len() < 512 && message.chars().all(|letter| (' '..='~').contains(&letter)), "{message}");
    name
}

fn plaintext(bytes: &[u8]) -> Value {
    json!({"plaintext": BASE64.encode(bytes), "encryptionAlgorithm": "AES_GCM"})
}

/// Adds fields to a request.
fn with(mut request: Value, fields: Value) -> Value {
    for (name, value) in fields.as_object().expect("fields") {
        request[name] = value.clone();
    }
    request
}

#[tokio::test]
async fn data_of_any_permitted_size_is_encrypted_and_decrypted() {
    let gateway = Gateway::start().await;
    let (longest_data, longest_additional) = ([5; 4300], [6; 8192]);
    for (data, additional) in [
        (&b"Hello World!"[..], &b""[..]),
        (&b""[..], &b"project=nile"[..]),
        (&longest_data[..], &longest_additional[..]),
    ] {
        let additional = json!({"additionalAuthenticatedData": BASE64.encode(additional)});
        let request = with(plaintext(data), additional.clone());
        let (status, encrypted) = gateway.post("keys/orders/encrypt", request).await;
        assert_eq!(status, StatusCode::OK, "{encrypted}");
        let bytes = |field: &str| BASE64.decode(encrypted[field].as_str().expect(field).as_bytes()).expect(field);
        let lengths = ["ciphertext", "ciphertextMetadata", "initializationVector", "authenticationTag"];
        assert_eq!(lengths.map(|field| bytes(field).len()), [data.len(), 20, 12, 16]);
        assert_eq!(encrypted.get("ciphertextDataIntegrityValue"), None);

        let mut request = with(encrypted, additional);
        request["encryptionAlgorithm"] = "AES_GCM".into();
        let answer = gateway.post("keys/orders/decrypt", request.clone()).await;
        assert_eq!(answer, (StatusCode::OK, json!({"plaintext": BASE64.encode(data)})));

        request["additionalAuthenticatedData"] = BASE64.encode(b"other").into();
        assert_eq!(gateway.refusal("keys/orders/decrypt", request).await, "InvalidCiphertextException");
    }
}

#[tokio::test]
async fn the_integrity_value_follows_a_trial_decryption() {
    let gateway = Gateway::start().await;
    let fields = json!({
        "ciphertextDataIntegrityValueAlgorithm": "SHA_256",
        "additionalAuthenticatedData": BASE64.encode(b"aad"),
    });
    let (status, encrypted) = gateway.post("keys/orders/encrypt", with(plaintext(b"data"), fields)).await;
    assert_eq!(status, StatusCode::OK, "{encrypted}");
    let decode = |field: &str| BASE64.decode(encrypted[field].as_str().expect(field).as_bytes()).expect(field);
    let parts = ["ciphertextMetadata", "initializationVector", "ciphertext", "authenticationTag"].map(decode);
    let hashed = [b"aad".to_vec(), parts.concat()].concat();
    assert_eq!(decode("ciphertextDataIntegrityValue"), Sha256::digest(hashed).to_vec());
    let requests = gateway.service.requests();
    assert!(
        requests.ends_with(&["encrypt_fixed orders".to_owned(), "decrypt_fixed orders".to_owned()]),
        "{requests:?}"
    );
}

#[test]
fn the_integrity_value_is_that_of_the_specification() {
    let parts = [
        "cHJvamVjdD1uaWxlLGRlcGFydG1lbnQ9bWFya2V0aW5n",
        "a2V5X3ZlcnNpb249MQ==",
        "HMrlRw85cAJUd5Ax",
        "ghxkK1txeDNn3q8Y",
        "vBxN2ncH1oEkR8WVXpmyYQ==",
    ];
    let parts = parts.map(|part| BASE64.decode(part.as_bytes()).expect("Base64"));
    let value = messages::integrity_value(parts.each_ref().map(Vec::as_slice));
    assert_eq!(value, "qHA/ImC9h5HsLRXqCyPmWgYx7tzyoTplzILbP0fPXsc=");
}

#[tokio::test]
async fn metadata_shows_what_a_key_permits() {
    let mut gateway = Gateway::start().await;
    let mut metadata = json!({"keySpec": "AES_256", "keyUsage": ["ENCRYPT", "DECRYPT"], "keyStatus": "ENABLED"});
    assert_eq!(gateway.post("keys/orders/metadata", json!({})).await, (StatusCode::OK, metadata.clone()));

    let caller = Caller { client: Arc::new(gateway.client.clone()), session: None, origin: None, shares_from: None };
    let key = gateway.service.find(&caller, "orders").await.expect("the service works").expect("the key").key;
    gateway.service.set_state(&caller, key, KeyState::Suspended).await.expect("the key was active");
    metadata["keyStatus"] = "DISABLED".into();
    assert_eq!(gateway.post("keys/orders/metadata", json!({})).await, (StatusCode::OK, metadata.clone()));
    assert_eq!(gateway.refusal("keys/orders/encrypt", plaintext(b"data")).await, "InvalidStateException");

    gateway.client.operations.remove(&ClientOperation::Decrypt);
    gateway.service.register(gateway.client.clone());
    metadata["keyUsage"] = json!(["ENCRYPT"]);
    assert_eq!(gateway.post("keys/orders/metadata", json!({})).await, (StatusCode::OK, metadata));
    let verified = with(plaintext(b"data"), json!({"ciphertextDataIntegrityValueAlgorithm": "SHA_256"}));
    assert_eq!(gateway.refusal("keys/orders/encrypt", verified).await, "InvalidKeyUsageException");
}

#[tokio::test]
async fn a_client_sees_neither_other_keys_nor_its_secrets() {
    let mut gateway = Gateway::start().await;
    let secret = format!("keys/secret-{}/metadata", SECRETS[0].0);
    for target in ["keys/missing/metadata", secret.as_str()] {
        assert_eq!(gateway.refusal(target, json!({})).await, "KeyNotFoundException");
    }
    gateway.client.objects = SECRETS.iter().map(|(id, _)| format!("secret-{id}")).collect();
    gateway.service.register(gateway.client.clone());
    assert_eq!(gateway.refusal("keys/orders/metadata", json!({})).await, "KeyNotFoundException");
}

#[tokio::test]
async fn every_error_of_the_mesh_has_a_name() {
    let gateway = Gateway::start().await;
    assert_eq!(gateway.post("health", json!({})).await.0, StatusCode::OK);
    for (error, name) in [
        (ServiceError::Refused, "AccessDeniedException"),
        (ServiceError::Throttled, "ThrottlingException"),
        (ServiceError::Unavailable("2 of 3".to_owned()), "DependencyTimeoutException"),
        (ServiceError::NotFound, "KeyNotFoundException"),
        (ServiceError::NotActive(KeyState::Deactivated), "InvalidStateException"),
        (ServiceError::Invalid("key: ä has 31 bytes".to_owned()), "InvalidKeyUsageException"),
        (ServiceError::TooLarge { what: "the data", limit: 4300 }, "UnsupportedOperationException"),
        (ServiceError::Conflict, "InternalException"),
    ] {
        gateway.service.fail(Some(error));
        assert_eq!(gateway.refusal("keys/orders/encrypt", plaintext(b"data")).await, name);
    }
}

#[tokio::test]
async fn invalid_fields_are_refused() {
    let gateway = Gateway::start().await;
    let valid = plaintext(b"data");
    let encrypt = async |fields: Value| gateway.refusal("keys/orders/encrypt", with(valid.clone(), fields)).await;
    for fields in [
        json!({"plaintext": null}),
        json!({"plaintext": "a"}),
        json!({"plaintext": "_-__"}),
        json!({"encryptionAlgorithm": "AES_CBC"}),
        json!({"ciphertextDataIntegrityValueAlgorithm": "MD5"}),
        json!({"additionalAuthenticatedData": 1}),
        json!({"requestMetadata": {}}),
        json!({"aFutureField": "x".repeat(BODY_BYTES)}),
    ] {
        assert_eq!(encrypt(fields.clone()).await, "ValidationException", "{fields}");
    }
    for fields in [
        json!({"plaintext": BASE64.encode(&[0; 4301])}),
        json!({"additionalAuthenticatedData": BASE64.encode(&[0; 8193])}),
    ] {
        assert_eq!(encrypt(fields).await, "UnsupportedOperationException");
    }

    let (_, mut encrypted) = gateway.post("keys/orders/encrypt", valid.clone()).await;
    encrypted["encryptionAlgorithm"] = "AES_GCM".into();
    for (field, bytes, name) in [
        ("authenticationTag", 15, "ValidationException"),
        ("initializationVector", 13, "ValidationException"),
        ("initializationVector", 16, "InvalidCiphertextException"),
        ("ciphertextMetadata", 21, "ValidationException"),
        ("ciphertextMetadata", 0, "InvalidCiphertextException"),
        ("ciphertextMetadata", 20, "InvalidCiphertextException"),
        ("ciphertext", 4301, "UnsupportedOperationException"),
    ] {
        let mut altered = encrypted.clone();
        altered[field] = BASE64.encode(&vec![0; bytes]).into();
        assert_eq!(gateway.refusal("keys/orders/decrypt", altered).await, name, "{field} of {bytes} bytes");
    }
}

#[tokio::test]
async fn only_paths_of_the_api_are_valid() {
    let gateway = Gateway::start().await;
    let long = format!("keys/{}/encrypt", "k".repeat(129));
    for target in [
        "",
        "healthy",
        "keys/orders",
        "keys//encrypt",
        "keys/orders/sign",
        "keys/a%20b/encrypt",
        "health?x=1",
        long.as_str(),
    ] {
        // The signature does not matter yet.
        let path = format!("/kms/xks/v1/{target}");
        let refused = gateway.send("POST", &path, headers_at(wall()), String::new()).await;
        assert_eq!(error_of(refused), "InvalidUriPathException", "{target}");
    }
    for path in ["/kms/xks/v1/health", "/a/b-c_d/kms/xks/v1/keys/orders/encrypt"] {
        let (status, _) = gateway.send("GET", path, headers_at(wall()), String::new()).await;
        assert_eq!(status, StatusCode::METHOD_NOT_ALLOWED);
        let unsigned = gateway.send("POST", path, headers_at(wall()), String::new()).await;
        assert_eq!(error_of(unsigned), "AuthenticationFailedException");
    }
}

#[tokio::test]
async fn both_access_keys_are_valid_until_one_is_removed() {
    let mut gateway = Gateway::start().await;
    for key in [SECRETS; 3].concat() {
        assert_eq!(gateway.post_as(key, "health", json!({})).await.0, StatusCode::OK);
    }
    // Shortly before midnight, the secrets are opened for the next day, too.
    let reads = gateway.service.requests().iter().filter(|call| call.starts_with("read ")).count();
    assert!((2..=4).contains(&reads), "{reads}");

    let unknown = ("UNKNOWN2UNKNOWN2UNKNOWN2", SECRETS[0].1);
    for key in [(SECRETS[0].0, SECRETS[1].1), unknown] {
        let refused = gateway.post_as(key, "health", json!({})).await;
        assert_eq!(error_of(refused), "AuthenticationFailedException");
    }
    gateway.client.credentials.remove(0);
    gateway.service.register(gateway.client.clone());
    assert_eq!(gateway.refusal("health", json!({})).await, "AuthenticationFailedException");
    assert_eq!(gateway.post_as(SECRETS[1], "health", json!({})).await.0, StatusCode::OK);
}

#[tokio::test]
async fn aws_gets_an_answer_in_time() {
    let gateway = Gateway::start().await;
    let no_answer = ServiceError::Unavailable(NO_ANSWER.to_owned());
    for is_secret_known in [false, true] {
        if is_secret_known {
            gateway.service.fail(None);
            assert_eq!(gateway.post_as(SECRETS[1], "health", json!({})).await.0, StatusCode::OK);
        }
        gateway.service.fail(Some(no_answer.clone()));
        // On a busy machine, a single time says little.
        let mut times: Vec<Duration> = Vec::new();
        while times.iter().all(|took| *took >= Duration::from_secs(1)) {
            assert!(times.len() < 10, "{times:?}");
            let (start, key) = (Instant::now(), SECRETS[usize::from(is_secret_known)]);
            let refused = gateway.post_as(key, "keys/orders/encrypt", plaintext(b"data")).await;
            assert_eq!(error_of(refused), "DependencyTimeoutException");
            times.push(start.elapsed());
        }
    }
}

#[tokio::test]
async fn the_first_request_does_not_wait_for_its_secret() {
    let mut gateway = Gateway::start().await;
    gateway.router = router(gateway.service.clone());
    tokio::time::sleep(Duration::from_millis(500)).await;
    gateway.service.fail_only("read", ServiceError::Unavailable(NO_ANSWER.to_owned()));
    for key in SECRETS {
        assert_eq!(gateway.post_as(key, "health", json!({})).await.0, StatusCode::OK);
    }
}

#[tokio::test]
async fn an_idle_gateway_repeats_no_refused_request() {
    for (error, is_repeated) in [
        (ServiceError::Refused, false),
        (ServiceError::AwaitsApproval("0 of 1".to_owned()), false),
        (ServiceError::Unavailable(NO_ANSWER.to_owned()), true),
    ] {
        let Gateway { service, .. } = Gateway::start().await;
        service.fail_only("read", error.clone());
        let (mut attempts, mut requests, time) = (day_keys::Attempts::new(), Vec::new(), wall());
        for minutes in [0, 5] {
            let now = Instant::now() + Duration::from_secs(minutes * 60);
            DayKeys::new(service.clone()).preload(&mut attempts, now, time);
            for (_, loading) in attempts.values_mut() {
                loading.wait_for(Option::is_some).await.expect("a result");
            }
            requests.push(service.requests().len());
        }
        assert_eq!(requests[1] > requests[0], is_repeated, "{error}");
    }
}

#[tokio::test]
async fn a_secret_that_cannot_be_opened_is_no_wrong_signature() {
    for (error, name) in [
        (ServiceError::Refused, "InvalidStateException"),
        (ServiceError::NotFound, "InvalidStateException"),
        (ServiceError::Throttled, "ThrottlingException"),
        (ServiceError::Unavailable("2 of 3".to_owned()), "DependencyTimeoutException"),
    ] {
        let gateway = Gateway::start().await;
        gateway.service.fail(Some(error));
        assert_eq!(gateway.refusal("health", json!({})).await, name);
    }
}

#[tokio::test]
async fn aws_and_load_balancers_see_whether_custodians_serve_the_gateway() {
    let gateway = Gateway::start().await;
    let ping = async || gateway.send("GET", "/ping", HeaderMap::new(), String::new()).await.0;
    let (status, health) = gateway.post("health", json!({})).await;
    assert_eq!((status, &health["ekmFleetDetails"][0]["healthStatus"]), (StatusCode::OK, &json!("ACTIVE")));
    assert_eq!(ping().await, StatusCode::OK);

    let reason = "timeout".to_owned();
    for (health, name) in [
        (Health::Unreachable { reason: reason.clone() }, "DependencyTimeoutException"),
        (Health::Rejected { reason }, "InvalidStateException"),
    ] {
        gateway.service.set_health(health);
        assert_eq!(gateway.refusal("health", json!({})).await, name);
        assert_eq!(ping().await, StatusCode::SERVICE_UNAVAILABLE);
    }
}

#[tokio::test]
async fn an_access_key_is_not_called_wrong_while_the_list_of_clients_is_old() {
    let gateway = Gateway::start().await;
    gateway.service.revoke("aws");
    assert_eq!(gateway.refusal("keys/orders/metadata", json!({})).await, "AuthenticationFailedException");
    for health in unknown_clients::tests::not_serving() {
        gateway.service.set_health(health);
        assert_eq!(gateway.refusal("keys/orders/metadata", json!({})).await, "DependencyTimeoutException");
    }
}

#[tokio::test]
async fn a_key_whose_name_is_not_known_yet_is_not_called_missing() {
    let gateway = Gateway::start().await;
    let objects = [KeyId::from_bytes([1; 32]).to_string()].into();
    gateway.service.register(RegisteredClient { objects, ..gateway.client.clone() });
    assert_eq!(gateway.refusal("keys/orders/metadata", json!({})).await, "DependencyTimeoutException");
}
