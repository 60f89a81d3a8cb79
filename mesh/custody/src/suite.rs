//! The requirements on a group that custody can use.
//!
//! Guarantees: every scalar and point in the rest of the crate comes from one [`Suite`]. A suite is a
//! [`frost_core::Ciphersuite`] (so the DKG by the authors of RFC 9591 applies) with the three additions that TDH2
//! needs: a second generator, a map from uniform bytes to scalars, and fixed encoding lengths.
//!
//! The second generator comes from hash-to-group (RFC 9380, appendix B; RFC 9496, section 4.3.4) over a constant
//! string. Its discrete logarithm is therefore unknown, and it does not depend on any committee's key.
//!
//! The caller chooses the suite of a mesh; every encoding contains its [`Suite::SUITE_ID`].

use std::ops::Add;
use std::sync::OnceLock;

use curve25519_dalek::traits::VartimeMultiscalarMul;
use curve25519_dalek::{ristretto::RistrettoPoint, scalar::Scalar as Scalar25519};
pub(crate) use frost_core::{Ciphersuite, Element, Scalar};
use frost_core::{Field, Group};
use sha2::{Digest, Sha512};

pub(crate) use self::interpolation::{interpolate, lagrange_at, lagrange_at_zero};
pub(crate) use self::p256::P256;

mod interpolation;
mod p256;

/// The suite of roots: ristretto255 (RFC 9496) with SHA-512.
pub type Ristretto = frost_ristretto255::Ristretto255Sha512;

/// Domain of the hash-to-group call that yields the second generator. Changing it creates a new suite.
const SECOND_GENERATOR_DST: &[u8] = b"keymesh-custody-v1-ristretto255_XMD:SHA-512_R255MAP_RO_";
const SECOND_GENERATOR_MSG: &[u8] = b"TDH2 second generator";
/// Domain of the hash-to-group call for [`derive`](mod@crate::derive). Changing it changes every derived value.
const DERIVATION_DST: &[u8] = b"keymesh-prf-v1-ristretto255_XMD:SHA-512_R255MAP_RO_";

/// The longest point and scalar encodings of any suite, in bytes. The limits of decoders are computed from them.
pub(crate) const MAX_POINT_LEN: usize = 64;
pub(crate) const MAX_SCALAR_LEN: usize = 64;

/// A prime-order group with everything that custody needs.
pub trait Suite: Ciphersuite {
    /// The number that identifies the suite in every encoding and every hash.
    const SUITE_ID: u16;
    /// Length of an encoded point, in bytes (at most 64).
    const POINT_LEN: usize;
    /// Length of an encoded scalar, in bytes (at most 64).
    const SCALAR_LEN: usize;

    /// True if the group's own decoder accepts only one encoding of each point.
    const DECODES_ONE_FORM: bool = false;

    /// Returns a generator whose discrete logarithm to the first one is unknown.
    fn second_generator() -> Element<Self>;

    /// Hashes the input of a derived value to a point whose discrete logarithm nobody knows.
    fn hash_to_point(input: &[u8]) -> Element<Self>;

    /// Reduces 64 uniform bytes to a scalar with negligible bias.
    fn scalar_from_wide(bytes: &[u8; 64]) -> Scalar<Self>;

    /// Returns `scalar` times the first generator, in a time that does not depend on `scalar`.
    fn generator_times(scalar: &Scalar<Self>) -> Element<Self> {
        generator::<Self>() * *scalar
    }

    /// Returns the sum of every scalar times its point. Use it only for public values: its duration depends on the
    /// scalars, and copies of the points remain on the heap.
    fn public_sum(terms: &[(Scalar<Self>, Element<Self>)]) -> Element<Self> {
        terms.iter().fold(identity::<Self>(), |sum, (scalar, point)| sum + *point * *scalar)
    }

    /// Returns `scalar` times the first generator, plus `term`. Use it only for public values, like [`Suite::public_sum`].
    fn public_sum_with_generator(scalar: &Scalar<Self>, term: (Scalar<Self>, Element<Self>)) -> Element<Self> {
        Self::public_sum(&[(*scalar, generator::<Self>()), term])
    }

    /// Returns a public scalar times a point, which may be secret. Its duration does not depend on the point, and no copy of the
    /// point remains on the heap.
    fn public_multiple(scalar: &Scalar<Self>, point: &Element<Self>) -> Element<Self> {
        *point * *scalar
    }
}

impl Suite for Ristretto {
    const SUITE_ID: u16 = 1;
    const POINT_LEN: usize = 32;
    const SCALAR_LEN: usize = 32;
    // RFC 9496, section 4.3.1.
    const DECODES_ONE_FORM: bool = true;

    fn second_generator() -> RistrettoPoint {
        static CACHE: OnceLock<RistrettoPoint> = OnceLock::new();
        *CACHE.get_or_init(|| hash_to_ristretto(SECOND_GENERATOR_DST, SECOND_GENERATOR_MSG))
    }

    fn hash_to_point(input: &[u8]) -> RistrettoPoint {
        hash_to_ristretto(DERIVATION_DST, input)
    }

    fn scalar_from_wide(bytes: &[u8; 64]) -> Scalar25519 {
        Scalar25519::from_bytes_mod_order_wide(bytes)
    }

    fn generator_times(scalar: &Scalar25519) -> RistrettoPoint {
        RistrettoPoint::mul_base(scalar)
    }

    fn public_sum_with_generator(scalar: &Scalar25519, term: (Scalar25519, RistrettoPoint)) -> RistrettoPoint {
        RistrettoPoint::vartime_double_scalar_mul_basepoint(&term.0, &term.1, scalar)
    }

    fn public_multiple(scalar: &Scalar25519, point: &RistrettoPoint) -> RistrettoPoint {
        // Unlike the multiplication of several points, this keeps its table on the stack.
        RistrettoPoint::vartime_double_scalar_mul_basepoint(scalar, point, &Scalar25519::ZERO)
    }

    fn public_sum(terms: &[(Scalar25519, RistrettoPoint)]) -> RistrettoPoint {
        RistrettoPoint::vartime_multiscalar_mul(
            terms.iter().map(|(scalar, _)| scalar),
            terms.iter().map(|(_, point)| point),
        )
    }
}

/// Hashes a message to the group (RFC 9380, appendix B).
fn hash_to_ristretto(dst: &[u8], msg: &[u8]) -> RistrettoPoint {
    let mut uniform = [0; 64];
    expand_message_xmd(dst, msg, &mut uniform);
    RistrettoPoint::from_uniform_bytes(&uniform)
}

/// Implements `expand_message_xmd` of RFC 9380, section 5.3.1, with SHA-512 and at most one block (64 bytes) of output.
pub(crate) fn expand_message_xmd(dst: &[u8], msg: &[u8], out: &mut [u8]) {
    const BLOCK: usize = 128;
    assert!(out.len() <= 64 && dst.len() <= 255, "one block of output, a short domain");
    let dst_len = [dst.len() as u8];
    let first = Sha512::new()
        .chain_update([0; BLOCK])
        .chain_update(msg)
        .chain_update((out.len() as u16).to_be_bytes())
        .chain_update([0])
        .chain_update(dst)
        .chain_update(dst_len)
        .finalize();
    let second = Sha512::new().chain_update(first).chain_update([1]).chain_update(dst).chain_update(dst_len).finalize();
    out.copy_from_slice(&second[..out.len()]);
}

pub(crate) fn zero<C: Suite>() -> Scalar<C> {
    <<C::Group as Group>::Field as Field>::zero()
}

pub(crate) fn one<C: Suite>() -> Scalar<C> {
    <<C::Group as Group>::Field as Field>::one()
}

pub(crate) fn invert<C: Suite>(scalar: &Scalar<C>) -> Option<Scalar<C>> {
    <<C::Group as Group>::Field as Field>::invert(scalar).ok()
}

pub(crate) fn generator<C: Suite>() -> Element<C> {
    C::Group::generator()
}

pub(crate) fn identity<C: Suite>() -> Element<C> {
    C::Group::identity()
}

/// Converts a small public number to a scalar by doubling and adding, because the field trait offers no conversion.
pub(crate) fn small<C: Suite>(n: u8) -> Scalar<C> {
    multiple(zero::<C>(), one::<C>(), n.into())
}

/// Returns `n` times a scalar or a point by doubling and adding. Its duration depends only on `n`.
fn multiple<T: Copy + Add<Output = T>>(zero: T, value: T, n: u32) -> T {
    (0..u32::BITS - n.leading_zeros()).rev().fold(zero, |sum, bit| {
        let doubled = sum + sum;
        if n >> bit & 1 == 1 { doubled + value } else { doubled }
    })
}

/// Returns the canonical bytes of a point, or `None` for the identity, which is invalid in all encodings of this crate.
pub(crate) fn point_bytes<C: Suite>(point: &Element<C>) -> Option<Vec<u8>> {
    C::Group::serialize(point).ok().map(|bytes| bytes.as_ref().to_vec())
}

/// Parses a point. Returns `None` for a wrong length, a non-canonical encoding, the identity or a point outside the
/// prime-order group.
pub(crate) fn parse_point<C: Suite>(bytes: &[u8]) -> Option<Element<C>> {
    let point = C::Group::deserialize(&bytes.try_into().ok()?).ok()?;
    // Some groups accept several encodings of one point; this crate accepts one.
    (C::DECODES_ONE_FORM || point_bytes::<C>(&point)? == bytes).then_some(point)
}

pub(crate) fn scalar_bytes<C: Suite>(scalar: &Scalar<C>) -> Vec<u8> {
    <<C::Group as Group>::Field as Field>::serialize(scalar).as_ref().to_vec()
}

/// Parses a scalar; `None` for a wrong length or an unreduced value.
pub(crate) fn parse_scalar<C: Suite>(bytes: &[u8]) -> Option<Scalar<C>> {
    <<C::Group as Group>::Field as Field>::deserialize(&bytes.try_into().ok()?).ok()
}

/// Raises a small public number to a small power.
pub(crate) fn power<C: Suite>(base: u8, exponent: u8) -> Scalar<C> {
    (0..exponent).fold(one::<C>(), |acc, _| acc * small::<C>(base))
}

/// Returns `n`·`point` for a small public number by doubling and adding, an order of magnitude faster than with a full
/// scalar.
pub(crate) fn small_multiple<C: Suite>(point: Element<C>, n: u8) -> Element<C> {
    multiple(identity::<C>(), point, n.into())
}

/// Computes (−1)ⁱ·C(n, i) for i from 0 to n with Pascal's triangle.
pub(crate) fn alternating_binomials<C: Suite>(n: u8) -> Vec<Scalar<C>> {
    let mut row = vec![one::<C>()];
    for _ in 0..n {
        row.push(zero::<C>());
        for place in (1..row.len()).rev() {
            row[place] = row[place] - row[place - 1];
        }
    }
    row
}
