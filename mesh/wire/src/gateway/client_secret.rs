//! The secrets of clients: the signing key that follows from one, and the token of Vault's API that contains one.

use data_encoding::BASE64URL_NOPAD;
use sha2::{Digest, Sha256};

use crate::ids::{KeyringId, TenantId};
use crate::secret::{Secret, SecretBytes, wipe_stack_after};
use crate::sign::Identity;

/// The start of every token of Vault's API, by which scanners for leaked secrets recognise them.
pub const TOKEN_PREFIX: &str = "hvs.";
/// The first byte of a token that contains a client's secret. Gateways issue tokens with other values.
const CLIENT_TOKEN: u8 = 2;

/// Returns the signing key that a client derives from its secret. The secret must be generated and have at least 32
/// bytes, because its public half is in the tenant's document, where it could confirm guesses.
pub fn client_identity(secret: &[u8], tenant: &TenantId, keyring: &KeyringId, client: &str) -> Identity {
    wipe_stack_after(|| {
        let mut hash = Sha256::new();
        for part in
            [b"keymesh client key v1".as_slice(), tenant.as_bytes(), keyring.as_bytes(), client.as_bytes(), secret]
        {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        let mut seed: [u8; 32] = hash.finalize().into();
        Identity::from_seed(Secret::from_array(&mut seed))
    })
}

/// A token of Vault's API that contains a client's secret. It is for clients that cannot log in, and ends with the
/// client's registration.
#[derive(Debug)]
pub struct ClientToken {
    pub keyring: KeyringId,
    /// The client's name.
    pub client: String,
    pub secret: SecretBytes,
}

/// Returns the token that contains a client's secret. `secret` is the text that the client would log in with, and from
/// whose bytes [`client_identity`] derives its key.
pub fn client_token(keyring: &KeyringId, client: &str, secret: &str) -> String {
    // Names of clients contain no zero byte.
    let parts = [&[CLIENT_TOKEN][..], keyring.as_bytes(), client.as_bytes(), &[0], secret.as_bytes()];
    let bytes = SecretBytes::from_vec(parts.concat());
    format!("{TOKEN_PREFIX}{}", BASE64URL_NOPAD.encode(bytes.expose_secret()))
}

impl ClientToken {
    /// Parses a token; `None` if the text is no token, or one without a secret.
    pub fn from_text(text: &str) -> Option<Self> {
        let encoded = text.strip_prefix(TOKEN_PREFIX)?;
        let bytes = SecretBytes::from_vec(BASE64URL_NOPAD.decode(encoded.as_bytes()).ok()?);
        let (&CLIENT_TOKEN, rest) = bytes.expose_secret().split_first()? else { return None };
        let (keyring, rest) = rest.split_first_chunk()?;
        let end = rest.iter().position(|byte| *byte == 0)?;
        let (client, secret) = (std::str::from_utf8(&rest[..end]).ok()?, &rest[end + 1..]);
        Some(Self {
            keyring: KeyringId::from_bytes(*keyring),
            client: client.to_owned(),
            secret: SecretBytes::copy_of(secret),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_token_contains_the_clients_name_and_secret() {
        let keyring = KeyringId::from_bytes([7; 32]);
        let token = client_token(&keyring, "web", "correct horse battery staple");
        assert!(token.starts_with("hvs.Agc"), "{token}");
        let parsed = ClientToken::from_text(&token).expect("a token");
        assert_eq!((parsed.keyring, parsed.client.as_str()), (keyring, "web"));
        assert_eq!(parsed.secret.expose_str(), Some("correct horse battery staple"));
    }

    #[test]
    fn other_texts_are_no_client_tokens() {
        let token = client_token(&KeyringId::from_bytes([7; 32]), "web", "secret");
        // Without the secret and the zero byte before it, the name has no end.
        for len in 0..token.len() - "secret\0".len() * 4 / 3 {
            assert!(ClientToken::from_text(&token[..len]).is_none(), "{len}");
        }
        for text in [&token[4..], &token.replace("hvs.", "s."), &token.replace("hvs.A", "hvs.B"), &format!("{token} ")]
        {
            assert!(ClientToken::from_text(text).is_none(), "{text}");
        }
    }
}
