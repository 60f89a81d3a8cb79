use std::sync::LazyLock;

use data_encoding::BASE64URL_NOPAD;
use keymesh_clouds::{KeyType, Signer, oidc};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::limits::ISSUER_KEYS;
use crate::reason::Reason::{self, TokenAudience, TokenClaim, TokenInvalid, TokenKey, TokenTime};

const NOW: u64 = 1_800_000_000;
static KEY: LazyLock<Signer> = LazyLock::new(|| Signer::root("one", KeyType::P256));

fn claims() -> Value {
    oidc::claims("https://ci.example", "7", "keys", NOW)
}

fn refusal(trusted: &Signer, token: impl AsRef<[u8]>) -> Option<Reason> {
    let keys = IssuerKeys::Endorsed(read_key_set(oidc::key_set(&[trusted]).as_bytes()).expect("keys"));
    let issuer = Issuer { name: "ci".into(), iss: "https://ci.example".into(), keys };
    let rule = TokenRule { issuer: "ci".into(), claims: [("sub".into(), "7".into())].into() };
    let (now, tolerance) = (WallTime(NOW * 1000), Millis::seconds(30));
    let verifier = Verifier { issuer: Some(&issuer), fetched: &KeysByAddress::new(), keys_last: None, now, tolerance };
    verifier.verify(&rule, token.as_ref(), "keys", Millis::seconds(600)).err().map(|error| error.reason())
}

#[test]
fn only_the_issuers_key_with_its_own_algorithm_counts() {
    for kind in [KeyType::Rsa, KeyType::P256, KeyType::P384] {
        let key = Signer::root("one", kind);
        let token = oidc::token(&key, &claims());
        assert_eq!((refusal(&key, &token), refusal(&KEY, &token)), (None, Some(TokenInvalid)));
    }
    assert_eq!(refusal(&KEY, oidc::token(&Signer::root("two", KeyType::P256), &claims())), Some(TokenKey));
    let [header, claims] =
        [json!({ "alg": "none" }), claims()].map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes()));
    assert_eq!(refusal(&KEY, format!("{header}.{claims}.")), Some(TokenInvalid));
}

#[test]
fn numbers_with_a_leading_zero_or_padding_mean_the_same() {
    for (kind, field) in [(KeyType::Rsa, "n"), (KeyType::Rsa, "e"), (KeyType::P256, "x")] {
        let signer = Signer::root("one", kind);
        let plain = oidc::key_set(&[&signer]);
        for encoding in [BASE64URL_NOPAD, data_encoding::BASE64URL, data_encoding::BASE64] {
            let mut set: serde_json::Value = serde_json::from_str(&plain).expect("JSON");
            let number = &mut set["keys"][0][field];
            let bytes = BASE64URL_NOPAD.decode(number.as_str().expect("a text").as_bytes()).expect("base64");
            *number = encoding.encode(&[&[0], &bytes[..]].concat()).into();
            assert_eq!(read_key_set(set.to_string().as_bytes()), read_key_set(plain.as_bytes()), "{set}");
            let endorsed: JsonWebKey = serde_json::from_value(set["keys"][0].clone()).expect("a key");
            let token = oidc::token(&signer, &claims());
            assert_eq!(endorsed.has_signed(&Token::parse(token.as_bytes()).expect("a token")), endorsed.is_usable());
        }
    }
}

#[test]
fn each_claim_has_its_refusal() {
    for (claim, value, expected) in [
        ("iss", json!("https://ci.example/"), Some(TokenClaim)),
        ("sub", json!(7), None),
        ("sub", json!("77"), Some(TokenClaim)),
        ("sub", json!(["7"]), Some(TokenClaim)),
        ("aud", json!(["other", "keys"]), None),
        ("aud", json!("keys2"), Some(TokenAudience)),
        ("aud", json!([]), Some(TokenAudience)),
        ("iat", json!(NOW - 630), None),
        ("iat", json!(NOW - 631), Some(TokenTime)),
        ("iat", json!(NOW + 30), None),
        ("iat", json!(1e300), Some(TokenTime)),
        ("nbf", json!(NOW + 31), Some(TokenTime)),
        ("exp", json!(NOW - 29), None),
        ("exp", json!(NOW - 30), Some(TokenTime)),
        ("exp", json!(-1), Some(TokenTime)),
        ("exp", json!(u64::MAX), None),
        ("exp", json!("never"), Some(TokenInvalid)),
        ("other", json!({ "a": [null, true, {}, []] }), None),
        ("other", json!("a".repeat(6200)), Some(TokenInvalid)),
    ] {
        let mut claims = claims();
        claims[claim] = value;
        assert_eq!(refusal(&KEY, oidc::token(&KEY, &claims)), expected, "{claims}");
    }
}

#[test]
fn missing_and_repeated_claims_are_refused() {
    let text = claims().to_string();
    for claim in ["iss", "sub", "aud", "iat", "exp"] {
        assert!(refusal(&KEY, oidc::token(&KEY, &text.replace(claim, "other"))).is_some(), "{claim}");
    }
    for start in [r#"{"sub":"8","#, r#"{"s\u0075b":"8","#, r#"{"a":[{"b":1,"b":2}],"#] {
        assert_eq!(refusal(&KEY, oidc::token(&KEY, &text.replace('{', start))), Some(TokenInvalid), "{start}");
    }
}

#[test]
fn a_key_set_is_limited_and_has_only_keys_for_signatures() {
    let count = |text: &str| read_key_set(text.as_bytes()).map(|keys| keys.len());
    assert_eq!(count(&oidc::key_set(&[&*KEY; ISSUER_KEYS])), Ok(ISSUER_KEYS));
    assert_eq!(count(&oidc::key_set(&[&*KEY; ISSUER_KEYS + 1])), Err(KeySetError::TooMany));
    assert_eq!(count(&oidc::key_set(&[&KEY]).replace("\"sig\"", "\"enc\"")), Ok(0));
    assert_eq!(count(r#"{"keys":[7,{"kty":"oct","k":"AA"}]}"#), Ok(0));
    assert_eq!(count(r#"{"jwks_uri":"https://ci.example"}"#), Err(KeySetError::Discovery));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(9), ..ProptestConfig::default() })]

    #[test]
    fn no_altered_token_is_accepted_and_no_text_panics(place: prop::sample::Index, bits in 1..=u8::MAX) {
        let altered = |text: String| {
            let mut bytes = text.into_bytes();
            *place.get_mut(&mut bytes) ^= bits;
            bytes
        };
        prop_assert!(refusal(&KEY, altered(oidc::token(&KEY, &claims()))).is_some());
        refusal(&KEY, oidc::token(&KEY, &String::from_utf8_lossy(&altered(claims().to_string()))));
        drop(read_key_set(&altered(oidc::key_set(&[&KEY]))));
    }
}
