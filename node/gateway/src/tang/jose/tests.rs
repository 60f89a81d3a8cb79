//! Compares keys, thumbprints and signatures with the examples of the RFCs, and parses damaged keys.

use p256::NonZeroScalar;
use p256::ecdsa::VerifyingKey;
use p256::ecdsa::signature::Verifier as _;
use rand_chacha::ChaCha20Rng;
use rand_core::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};

use super::*;

/// The key of RFC 7515, appendix A.3.
const EXAMPLE: [&str; 2] =
    ["f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"];
const EXAMPLE_SECRET: &str = "jpsQnnGQmL-YBIffH1136cspYG6-0iY7X1fCE9-E9LI";

/// Returns a random number that is not zero.
pub(crate) fn scalar(rng: &mut ChaCha20Rng) -> NonZeroScalar {
    let mut bytes = [0; 32];
    loop {
        rng.fill_bytes(&mut bytes);
        if let Ok(scalar) = NonZeroScalar::try_from(bytes.as_slice()) {
            return scalar;
        }
    }
}

/// Verifies a signed text by any key.
pub(crate) fn is_signed_by(signed: &Value, key: Jwk) -> bool {
    let member = |name: &str| signed[name].as_str().expect(name).to_owned();
    let signature = BASE64URL_NOPAD.decode(member("signature").as_bytes()).expect("base64url");
    let signature = Signature::from_slice(&signature).expect("64 bytes");
    let signed = format!("{}.{}", member("protected"), member("payload"));
    VerifyingKey::from(key.0).verify(signed.as_bytes(), &signature).is_ok()
}

fn request([x, y]: [&str; 2]) -> Value {
    json!({"alg": "ECMR", "crv": "P-256", "kty": "EC", "x": x, "y": y})
}

fn parse(request: &Value) -> Result<Jwk, JwkError> {
    Jwk::from_json(request.to_string().as_bytes())
}

#[test]
fn signatures_match_rfc_7515() {
    let signed = json!({
        "payload": "eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ",
        "protected": "eyJhbGciOiJFUzI1NiJ9",
        "signature": "DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q",
    });
    let public = parse(&request(EXAMPLE)).expect("a key");
    assert!(is_signed_by(&signed, public));

    let secret = BASE64URL_NOPAD.decode(EXAMPLE_SECRET.as_bytes()).expect("base64url");
    let signer = SigningKey::from_slice(&secret).expect("a key");
    let signed: Value = serde_json::from_str(&sign("text", &signer)).expect("JSON");
    assert_eq!(signed["payload"], BASE64URL_NOPAD.encode(b"text"));
    assert!(is_signed_by(&signed, public));
    let mut altered = signed;
    altered["payload"] = BASE64URL_NOPAD.encode(b"test").into();
    assert!(!is_signed_by(&altered, public));
}

#[test]
fn thumbprints_match_rfc_7638() {
    let members = concat!(
        r#"{"e":"AQAB","kty":"RSA","n":"0vx7agoebGcQSuuPiLJXZptN9nndrQmbXEps2aiAFbWhM78LhWx4cbbfAAtVT86zwu1RK7aPFFxuhDR"#,
        "1L6tSoc_BJECPebWKRXjBZCiFV4n3oknjhMstn64tZ_2W-5JsGY4Hc5n9yBXArwl93lqt7_RN5w6Cf0h4QyQ5v-65YGjQR0_FDW2QvzqY368QQM",
        "icAtaSqzs8KJZgnYb9c7d0zgdAZHzu6qMQvRL5hajrn1n91CbOpbISD08qNLyrdkt-bFTWhAI4vMQFh6WeZu0fM4lFd2NcRwr3XPksINHaQ-G_x",
        r#"BniIqbw0Ls1jF44-csFCur-kEgU8awapJzKnqDKgw"}"#,
    );
    let thumbprint = Thumbprint::parse("NzbLsXh8uDCcd-6MNwXF4W_7noWXFZAfHkxZsRGC9Xs").expect("a thumbprint");
    assert!(thumbprint.is_hash_of(members));
    assert!(!thumbprint.is_hash_of("{}"));
}

#[test]
fn old_and_new_thumbprints_match_the_program_jose() {
    let key = parse(&request(EXAMPLE)).expect("a key");
    for thumbprint in ["oKIywvGUpTVTyxMQ3bwIIeQUudfr_CkLMjCE19ECD-U", "EMMMl6Rj75mqhcABihxxl_VCN9s"] {
        assert!(Thumbprint::parse(thumbprint).expect("a thumbprint").is_of(key), "{thumbprint}");
    }
    for other in ["", "any", "EMMMl6Rj75mqhcABihxxl_VCN9", "oKIywvGUpTVTyxMQ3bwIIeQUudfr_CkLMjCE19ECD+U"] {
        assert!(Thumbprint::parse(other).is_none(), "{other}");
    }
}

#[test]
fn keys_keep_their_point() {
    let mut rng = ChaCha20Rng::seed_from_u64(1);
    for _ in 0..50 {
        let key = Jwk::from(PublicKey::from_secret_scalar(&scalar(&mut rng)));
        assert_eq!(Jwk::from_json(key.to_json(KeyUse::Exchange).as_bytes()), Ok(key));
        assert_eq!(Jwk::from_point(&key.point()), Some(key));
    }
    assert_eq!(Jwk::from_point(&[0; 33]), None);
}

#[test]
fn only_points_on_the_curve_are_accepted() {
    let [x, y] = EXAMPLE;
    let zero = BASE64URL_NOPAD.encode(&[0; 32]);
    let with = |name: &str, value: Value| {
        let mut request = request(EXAMPLE);
        request[name] = value;
        parse(&request)
    };
    assert_eq!(parse(&request([y, x])), Err(JwkError::Point));
    assert_eq!(parse(&request([&zero, &zero])), Err(JwkError::Point));
    assert_eq!(with("y", Value::from(&y[..42])), Err(JwkError::Point));
    assert_eq!(with("x", Value::from(format!("{x}="))), Err(JwkError::Point));
    assert_eq!(with("crv", "P-521".into()), Err(JwkError::Kind));
    assert_eq!(with("kty", "OKP".into()), Err(JwkError::Kind));
    assert_eq!(with("alg", "ECDH".into()), Err(JwkError::Kind));
    assert_eq!(with("y", Value::Null), Err(JwkError::Syntax));
    assert!(with("alg", Value::Null).is_ok());
    assert!(with("key_ops", json!(["deriveKey"])).is_ok());
    assert_eq!(Jwk::from_json(b""), Err(JwkError::Syntax));
}

#[test]
fn damaged_keys_are_refused_or_are_another_point() {
    let mut rng = ChaCha20Rng::seed_from_u64(2);
    let valid = request(EXAMPLE).to_string().into_bytes();
    for _ in 0..5_000 {
        let mut damaged = valid.clone();
        for _ in 0..1 + rng.next_u32() % 3 {
            let place = rng.next_u32() as usize % damaged.len();
            match rng.next_u32() % 3 {
                0 => damaged[place] ^= 1 << (rng.next_u32() % 8),
                1 => damaged.truncate(place.max(1)),
                _ => damaged.insert(place, b'"'),
            }
        }
        if let Ok(key) = Jwk::from_json(&damaged) {
            let members: Value = serde_json::from_slice(&damaged).expect("JSON");
            let (x, y) = key.coordinates();
            assert_eq!((&members["x"], &members["y"]), (&Value::from(x), &Value::from(y)));
        }
    }
}
