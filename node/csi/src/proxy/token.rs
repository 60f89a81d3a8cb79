//! The pod's token for the gateways. No driver gets it, because drivers have logged their requests (CVE-2024-3744).

use keymesh_wire::secret::SecretBytes;
use keymesh_wire::volumes::AUDIENCE;
use serde_json::Value;

use crate::messages::Map;

/// The entry in which kubelet passes tokens, as JSON by their audiences.
pub const TOKENS: &str = "csi.storage.k8s.io/serviceAccount.tokens";

/// Removes the token from the secrets and the context of a request, and returns it. Tokens for other audiences stay.
pub(super) fn take(secrets: &mut Map, context: &mut Map) -> Option<SecretBytes> {
    let (first, second) = (take_from(secrets), take_from(context));
    first.or(second)
}

fn take_from(entries: &mut Map) -> Option<SecretBytes> {
    if !entries.get(TOKENS)?.contains(AUDIENCE) {
        return None;
    }
    let mut tokens: serde_json::Map<String, Value> = serde_json::from_str(&entries.remove(TOKENS)?).ok()?;
    let own = tokens.remove(AUDIENCE);
    if !tokens.is_empty() {
        entries.insert(TOKENS.to_owned(), Value::Object(tokens).to_string());
    }
    Some(SecretBytes::copy_of(own?["token"].as_str()?.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_token_leaves_a_request() {
        let (ours, other) = (r#""keymesh-volumes":{"token":"a"}"#, r#""sts":{"token":"b"}"#);
        for (tokens, taken, left) in [
            (format!("{{{ours}}}"), Some("a"), None),
            (format!("{{{ours},{other}}}"), Some("a"), Some(format!("{{{other}}}"))),
            (format!("{{ {other} }}"), None, Some(format!("{{ {other} }}"))),
            (format!("{{{ours}"), None, None),
        ] {
            let [mut secrets, mut context] = [(); 2].map(|()| Map::from([(TOKENS.to_owned(), tokens.clone())]));
            let token = take(&mut secrets, &mut context);
            assert_eq!(token.as_ref().and_then(SecretBytes::expose_str), taken);
            assert_eq!([secrets.remove(TOKENS), context.remove(TOKENS)], [left.clone(), left]);
        }
    }
}
