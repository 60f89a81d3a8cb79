//! P-256 as a suite. Clients of Tang use keys on this curve; see [`seats`](crate::seats).

use std::sync::OnceLock;

use p256::elliptic_curve::hash2curve::{ExpandMsgXmd, GroupDigest};
use p256::elliptic_curve::ops::Reduce;
use p256::{NistP256, ProjectivePoint, Scalar, U256};
use sha2_10::Sha256;

use super::{SECOND_GENERATOR_MSG, Suite};

/// P-256 with SHA-256 for hashing to the curve.
pub(crate) type P256 = frost_p256::P256Sha256;

const SECOND_GENERATOR_DST: &[u8] = b"keymesh-custody-v1-P256_XMD:SHA-256_SSWU_RO_";
const DERIVATION_DST: &[u8] = b"keymesh-prf-v1-P256_XMD:SHA-256_SSWU_RO_";

impl Suite for P256 {
    const SUITE_ID: u16 = 2;
    const POINT_LEN: usize = 33;
    const SCALAR_LEN: usize = 32;

    fn second_generator() -> ProjectivePoint {
        static CACHE: OnceLock<ProjectivePoint> = OnceLock::new();
        *CACHE.get_or_init(|| hash_to_curve(SECOND_GENERATOR_DST, SECOND_GENERATOR_MSG))
    }

    fn hash_to_point(input: &[u8]) -> ProjectivePoint {
        hash_to_curve(DERIVATION_DST, input)
    }

    fn scalar_from_wide(bytes: &[u8; 64]) -> Scalar {
        let (high, low) = bytes.split_at(32);
        let two_to_the_256 = Scalar::reduce(U256::MAX) + Scalar::ONE;
        Scalar::reduce(U256::from_be_slice(high)) * two_to_the_256 + Scalar::reduce(U256::from_be_slice(low))
    }
}

/// Hashes a message to the curve (RFC 9380, section 8.2).
fn hash_to_curve(dst: &[u8], msg: &[u8]) -> ProjectivePoint {
    match NistP256::hash_from_bytes::<ExpandMsgXmd<Sha256>>(&[msg], &[dst]) {
        Ok(point) => point,
        Err(_) => unreachable!("the domain is neither empty nor too long"),
    }
}
