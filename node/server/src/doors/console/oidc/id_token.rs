//! Verifies ID tokens (OpenID Connect Core 1.0, section 3.1.3.7).

use keymesh_mesh::evidence::{JsonWebKey, verified_claims};
use keymesh_wire::time::{Millis, WallTime};
use serde_json::{Map, Value};

/// Difference between the clocks of node and provider that is tolerated.
const CLOCK_TOLERANCE: Millis = Millis::seconds(60);

/// What a token must contain.
#[derive(Debug, Clone, Copy)]
pub(super) struct Expected<'e> {
    pub(super) issuer: &'e str,
    pub(super) client_id: &'e str,
    pub(super) nonce: &'e str,
    pub(super) now: WallTime,
}

/// What the identity provider says about a person.
pub(super) type Claims = Map<String, Value>;

/// Returns the claims of a token, or the reason why it is not accepted.
pub(super) fn verify(token: &str, keys: &[JsonWebKey], expected: &Expected<'_>) -> Result<Claims, String> {
    let claims: Claims = verified_claims(token.as_bytes(), keys).map_err(|error| format!("the ID token: {error}"))?;
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    let time = |name: &str| claims.get(name).and_then(Value::as_f64).map(|seconds| WallTime((seconds * 1000.0) as u64));
    let wrong = |what: &str| Err(format!("the ID token has another {what} than expected"));
    if text("iss") != Some(expected.issuer) {
        return wrong("issuer");
    }
    let audience = texts(claims.get("aud"));
    if !audience.iter().any(|client| client == expected.client_id) {
        return wrong("audience");
    }
    // A token for several clients names the one that requested it.
    if text("azp").is_some_and(|client| client != expected.client_id) || audience.len() > 1 && text("azp").is_none() {
        return wrong("authorized party");
    }
    if text("nonce") != Some(expected.nonce) {
        return wrong("nonce");
    }
    if time("exp").is_none_or(|end| end.plus(CLOCK_TOLERANCE) <= expected.now) {
        return Err("the ID token has expired, or the node's clock is wrong".to_owned());
    }
    if [time("iat"), time("nbf")].into_iter().flatten().any(|start| start > expected.now.plus(CLOCK_TOLERANCE)) {
        return Err("the ID token is not valid yet, or the node's clock is wrong".to_owned());
    }
    if text("sub").is_none() {
        return wrong("subject");
    }
    Ok(claims)
}

/// Returns the texts in a claim, which has one or a list.
pub(super) fn texts(claim: Option<&Value>) -> Vec<String> {
    match claim {
        Some(Value::String(text)) => vec![text.clone()],
        Some(Value::Array(list)) => list.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use keymesh_clouds::spiffe::{bundle, token};
    use keymesh_clouds::{KeyType, Signer};
    use serde_json::json;

    use super::*;

    const NOW: WallTime = WallTime(1_800_000_000_000);

    fn keys(signer: &Signer) -> Vec<JsonWebKey> {
        let bundle: Value = serde_json::from_str(&bundle(signer)).expect("JSON");
        vec![serde_json::from_value(bundle["keys"][1].clone()).expect("a key")]
    }

    fn claims() -> Value {
        json!({
            "iss": "https://login.example", "aud": "keymesh", "sub": "248289", "nonce": "n-1", "exp": NOW.0 / 1000 + 60,
            "iat": NOW.0 / 1000, "preferred_username": "jane", "groups": ["ops", "audit"], "email": "jane@example.com",
        })
    }

    #[test]
    fn a_valid_token_names_the_person_and_the_groups() {
        let signer = Signer::root("login", KeyType::P256);
        let expected = Expected { issuer: "https://login.example", client_id: "keymesh", nonce: "n-1", now: NOW };
        let verified = verify(&token(&signer, &claims()), &keys(&signer), &expected).expect("valid");
        assert_eq!(Value::Object(verified), claims());
        let stranger = Signer::root("login", KeyType::P256);
        verify(&token(&stranger, &claims()), &keys(&signer), &expected).expect_err("another key");
    }

    #[test]
    fn a_token_for_another_purpose_or_time_is_refused() {
        let signer = Signer::root("login", KeyType::P256);
        let expected = Expected { issuer: "https://login.example", client_id: "keymesh", nonce: "n-1", now: NOW };
        for (name, value, says) in [
            ("iss", json!("https://other.example"), "issuer"),
            ("aud", json!("other"), "audience"),
            ("aud", json!(["keymesh", "other"]), "authorized party"),
            ("azp", json!("other"), "authorized party"),
            ("nonce", json!("n-2"), "nonce"),
            ("nonce", Value::Null, "nonce"),
            ("exp", json!(NOW.0 / 1000 - 61), "expired"),
            ("exp", Value::Null, "expired"),
            ("iat", json!(NOW.0 / 1000 + 61), "not valid yet"),
            ("sub", Value::Null, "subject"),
        ] {
            let mut claims = claims();
            claims[name] = value;
            let error = verify(&token(&signer, &claims), &keys(&signer), &expected).expect_err(name);
            assert!(error.contains(says), "{name}: {error}");
        }
    }
}
