//! P-256 as a suite. Clients of Tang use keys on this curve; see [`seats`](crate::seats).

use std::sync::OnceLock;

use p256::elliptic_curve::Group as _;
use p256::elliptic_curve::hash2curve::{ExpandMsgXmd, GroupDigest};
use p256::elliptic_curve::ops::Reduce;
use p256::{NistP256, ProjectivePoint, Scalar, U256};
use sha2_10::Sha256;
use subtle::{ConditionallySelectable as _, ConstantTimeEq as _};
use zeroize::Zeroizing;

use super::{SECOND_GENERATOR_MSG, Suite};

/// P-256 with SHA-256 for hashing to the curve.
pub(crate) type P256 = frost_p256::P256Sha256;

const SECOND_GENERATOR_DST: &[u8] = b"keymesh-custody-v1-P256_XMD:SHA-256_SSWU_RO_";
const DERIVATION_DST: &[u8] = b"keymesh-prf-v1-P256_XMD:SHA-256_SSWU_RO_";

/// Multiplications read a scalar as this many digits with this radix.
const DIGITS: usize = 64;
const RADIX: usize = 16;

/// A point times each digit.
type Multiples = [ProjectivePoint; RADIX];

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

    /// The crate `p256` has no table for the generator. With one, this needs additions only.
    fn generator_times(scalar: &Scalar) -> ProjectivePoint {
        // For each digit of a scalar, from the lowest: the multiples of the generator times the digit's weight.
        static TABLE: OnceLock<Vec<Multiples>> = OnceLock::new();
        let table = TABLE.get_or_init(|| {
            let next = |row: &Multiples| Some(multiples(&(row[RADIX - 1] + row[1])));
            std::iter::successors(Some(multiples(&ProjectivePoint::GENERATOR)), next).take(DIGITS).collect()
        });
        let bytes: Zeroizing<[u8; 32]> = Zeroizing::new(scalar.to_bytes().into());
        digits(&bytes).zip(table.iter().rev()).fold(ProjectivePoint::IDENTITY, |sum, (digit, row)| {
            // Read the whole row, so that neither time nor cache reveals the digit.
            let mut chosen = ProjectivePoint::IDENTITY;
            (0u8..).zip(row).for_each(|(own, point)| chosen.conditional_assign(point, own.ct_eq(&digit)));
            sum + chosen
        })
    }

    fn public_sum(terms: &[(Scalar, ProjectivePoint)]) -> ProjectivePoint {
        let sum = |terms: &[(Scalar, ProjectivePoint)]| match terms {
            [one, other] => Self::sum_of_two([(one.0, &one.1), (other.0, &other.1)]),
            _ => terms.iter().map(|(scalar, point)| point * scalar).sum(),
        };
        terms.chunks(2).map(sum).sum()
    }

    /// Both products share their doublings (Straus, 1964).
    fn sum_of_two(terms: [(Scalar, &ProjectivePoint); 2]) -> ProjectivePoint {
        let [one, other] = terms.map(|(scalar, point)| (<[u8; 32]>::from(scalar.to_bytes()), multiples(point)));
        digits(&one.0).zip(digits(&other.0)).fold(ProjectivePoint::IDENTITY, |sum, (first, second)| {
            sum.double().double().double().double() + one.1[usize::from(first)] + other.1[usize::from(second)]
        })
    }
}

/// Returns the hexadecimal digits of a scalar's bytes, from the highest.
fn digits(bytes: &[u8; 32]) -> impl Iterator<Item = u8> {
    bytes.iter().flat_map(|byte| [byte >> 4, byte & 0xf])
}

fn multiples(point: &ProjectivePoint) -> Multiples {
    let mut multiples = [ProjectivePoint::IDENTITY; RADIX];
    (1..RADIX).for_each(|digit| multiples[digit] = multiples[digit - 1] + point);
    multiples
}

/// Hashes a message to the curve (RFC 9380, section 8.2).
fn hash_to_curve(dst: &[u8], msg: &[u8]) -> ProjectivePoint {
    match NistP256::hash_from_bytes::<ExpandMsgXmd<Sha256>>(&[msg], &[dst]) {
        Ok(point) => point,
        Err(_) => unreachable!("the domain is neither empty nor too long"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_multiplications_agree_with_those_of_the_curves_crate() {
        let special = [Scalar::ZERO, Scalar::ONE, Scalar::from(15u64), Scalar::from(16u64), -Scalar::ONE];
        let scalars: Vec<Scalar> =
            special.into_iter().chain((1..20).map(|seed| P256::scalar_from_wide(&[seed; 64]))).collect();
        let (generator, point) = (ProjectivePoint::GENERATOR, P256::second_generator());
        for (one, other) in scalars.iter().copied().zip(scalars.iter().copied().cycle().skip(3)) {
            assert_eq!(P256::generator_times(&one), generator * one);
            for second in [point, generator, -generator, ProjectivePoint::IDENTITY] {
                let sum = generator * one + second * other;
                assert_eq!(P256::sum_of_two([(one, &generator), (other, &second)]), sum);
                assert_eq!(P256::public_sum(&[(one, generator), (other, second), (one, point)]), sum + point * one);
            }
        }
    }
}
