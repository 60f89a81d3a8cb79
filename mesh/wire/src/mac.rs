//! HMAC-SHA-256 under secret keys.

use hkdf::HkdfExtract;
use sha2::Sha256;

use crate::secret::wipe_stack_after;

/// Writes the HMAC of the concatenated `parts` to `out`, and leaves no copy of the key on the stack.
pub fn hmac<'p>(key: &[u8], parts: impl IntoIterator<Item = &'p [u8]>, out: &mut [u8; 32]) {
    wipe_stack_after(|| {
        // The first step of HKDF is an HMAC (RFC 5869, section 2.2).
        let mut hmac = HkdfExtract::<Sha256>::new(Some(key));
        parts.into_iter().for_each(|part| hmac.input_ikm(part));
        out.copy_from_slice(&hmac.finalize().0);
    });
}

#[cfg(test)]
mod tests {
    use data_encoding::HEXLOWER;

    #[test]
    fn the_second_vector_of_rfc_4231() {
        let mut out = [0; 32];
        super::hmac(b"Jefe", [&b"what do ya want "[..], b"for nothing?"], &mut out);
        assert_eq!(HEXLOWER.encode(&out), "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843");
    }
}
