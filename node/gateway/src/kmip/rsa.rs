//! RSA key pairs and their formats.

use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::rsa::{self, KeySize};
use aws_lc_rs::signature::KeyPair as _;
use keymesh_wire::secret::SecretBytes;

/// The algorithm identifier of RSA keys (RFC 8017, appendix C).
const ALGORITHM: [u8; 15] = [0x30, 13, 6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 13, 1, 1, 1, 5, 0];
/// The version in PKCS #8.
const VERSION: [u8; 3] = [2, 1, 0];
/// The number of bytes before the PKCS #1 key in PKCS #8, if the key has at least 2048 bits.
const PKCS8_BYTES: usize = 26;

/// The halves of a key pair in PKCS #1.
pub struct KeyPair {
    pub private: SecretBytes,
    pub public: SecretBytes,
}

/// Generates a key pair. This takes some tenths of a second.
///
/// # Errors
/// [`Unspecified`] if the cryptographic library fails.
pub fn generate(size: KeySize) -> Result<KeyPair, Unspecified> {
    let pair = rsa::KeyPair::generate(size)?;
    let pkcs8: Pkcs8V1Der<'_> = pair.as_der()?;
    let private = pkcs8.as_ref().get(PKCS8_BYTES..).ok_or(Unspecified)?;
    let private = SecretBytes::copy_of(private);
    let public = SecretBytes::from_vec(pair.public_key().as_ref().to_vec());
    Ok(KeyPair { private, public })
}

/// Returns the public half of a private key.
///
/// # Errors
/// [`Unspecified`] if it is no RSA key in PKCS #1.
pub(crate) fn public_half(private: &SecretBytes) -> Result<SecretBytes, Unspecified> {
    let pair = rsa::KeyPair::from_der(private.expose_secret())?;
    Ok(SecretBytes::copy_of(pair.public_key().as_ref()))
}

/// Converts a private key from PKCS #1 to PKCS #8.
pub(crate) fn to_pkcs8(private: &SecretBytes) -> SecretBytes {
    let key = element(4, &[private.expose_secret()]);
    element(0x30, &[&VERSION, &ALGORITHM, key.expose_secret()])
}

/// Converts a public key from PKCS #1 to X.509's `SubjectPublicKeyInfo`.
pub(crate) fn to_x509(public: &SecretBytes) -> SecretBytes {
    let key = element(3, &[&[0], public.expose_secret()]);
    element(0x30, &[&ALGORITHM, key.expose_secret()])
}

/// Encodes a DER element.
fn element(tag: u8, content: &[&[u8]]) -> SecretBytes {
    let length = content.iter().map(|part| part.len()).sum::<usize>();
    let digits = (length as u32).to_be_bytes();
    let zeros = digits.iter().take_while(|digit| **digit == 0).count();
    let header = match length {
        0..128 => vec![tag, length as u8],
        _ => [&[tag, 0x80 | (4 - zeros) as u8][..], &digits[zeros..]].concat(),
    };
    SecretBytes::build(header.len() + length, |out| {
        let mut end = 0;
        for part in std::iter::once(header.as_slice()).chain(content.iter().copied()) {
            let start = end;
            end += part.len();
            out[start..end].copy_from_slice(part);
        }
    })
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::encoding::PublicKeyX509Der;

    use super::*;

    #[test]
    fn keys_convert_to_the_formats_of_the_cryptographic_library() {
        let pair = generate(KeySize::Rsa2048).expect("a key pair");
        let pkcs8 = to_pkcs8(&pair.private);
        let same = rsa::KeyPair::from_pkcs8(pkcs8.expose_secret()).expect("a valid key");
        assert_eq!(same.public_key().as_ref(), pair.public.expose_secret());
        let encoded: Pkcs8V1Der<'_> = same.as_der().expect("PKCS #8");
        assert_eq!(encoded.as_ref(), pkcs8.expose_secret());
        let x509: PublicKeyX509Der<'_> = same.public_key().as_der().expect("X.509");
        assert_eq!(x509.as_ref(), to_x509(&pair.public).expose_secret());
    }
}
