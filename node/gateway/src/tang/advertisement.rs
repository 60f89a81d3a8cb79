//! Signs the advertisement that a machine reads before it binds a disk. It contains the machine's public exchange key.

use keymesh_wire::secret::{Secret32, SecretBytes, wipe_stack_after};
use p256::PublicKey;
use p256::ecdsa::SigningKey;

use super::jose::{self, Jwk, KeyUse};
use crate::cipher::mac;

/// Separates signing keys from other uses of a key's value.
const PURPOSE: &[u8] = b"keymesh tang signing key v1";

/// Signs the advertisements of a client's machines.
///
/// The signing key follows from the value of the client's key. So every gateway returns the same bytes, and `clevis luks
/// report` finds no difference between them.
#[derive(Debug)]
pub(crate) struct Advertiser {
    secret: Secret32,
    /// The public half, whose thumbprint admins can pin.
    pub public: Jwk,
}

impl Advertiser {
    /// Derives the signing key from the value of a client's key.
    pub fn new(value: &SecretBytes) -> Self {
        let derive = |attempt: u8| {
            let secret = Secret32::build(|out| mac(value.expose_secret(), &[PURPOSE, &[attempt]], out));
            let public = wipe_stack_after(|| {
                let key = SigningKey::from_slice(secret.expose_secret()).ok()?;
                Some(Jwk::from(PublicKey::from(key.verifying_key())))
            });
            public.map(|public| Self { secret, public })
        };
        (0..=u8::MAX).find_map(derive).expect("almost every value is a key")
    }

    /// Returns the signed key set of a machine with this public exchange key.
    pub fn advertise(&self, exchange: Jwk) -> String {
        let keys =
            format!(r#"{{"keys":[{},{}]}}"#, exchange.to_json(KeyUse::Exchange), self.public.to_json(KeyUse::Verify));
        wipe_stack_after(|| {
            let key = SigningKey::from_slice(self.secret.expose_secret()).expect("checked when it was derived");
            jose::sign(&keys, &key)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Made by Python's `cryptography`, and verified by `jose jws ver`.
    const ADVERTISEMENT: &str = include_str!("../../tests/golden/tang-advertisement.json");

    #[test]
    fn every_gateway_and_release_signs_the_same_bytes() {
        let advertiser = Advertiser::new(&SecretBytes::from_vec(vec![7; 32]));
        let exchange = r#"{"kty": "EC", "crv": "P-256", "x": "fPJ7GI0DT36KUjgDBLUaw8CJaeJ38hs1pgtI_EdmmXg",
            "y": "B3dVENuO0EApPZrGn3Qw27p9reY86YIpngS3nSJ4c9E"}"#;
        let exchange = Jwk::from_json(exchange.as_bytes()).expect("a point");
        assert_eq!(advertiser.advertise(exchange), ADVERTISEMENT.trim_end());
        let other = Advertiser::new(&SecretBytes::from_vec(vec![8; 32]));
        assert_ne!(other.public, advertiser.public);
    }
}
