//! Proofs of knowledge of a logarithm, and that several points have the same logarithm.
//!
//! Guarantees: a [`Proof`] over pairs (Gᵢ, Pᵢ), where G₁ is the first generator, proves that its maker knew the one x
//! with Pᵢ = x·Gᵢ for all pairs. With one pair it is the proof of Schnorr (1991), with two that of Chaum and Pedersen
//! (1992). Both are made non-interactive by hashing (Fiat and Shamir), and are zero-knowledge and sound in the random
//! oracle model.
//!
//! The caller computes the challenge. It must hash every base, every point and everything that the proof is bound to,
//! in addition to the nonce points passed to the closure. The nonce must be secret and never used for a second
//! statement.

use crate::secret::{SecretPoint, SecretScalar};
use crate::suite::{self, Element, Scalar, Suite};

/// A challenge and the response to it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Proof<C: Suite> {
    pub(crate) challenge: Scalar<C>,
    pub(crate) response: Scalar<C>,
}

impl<C: Suite> Proof<C> {
    /// Proves knowledge of `secret` over the first generator and `bases`. Returns `None` if a nonce point is the
    /// identity, which does not happen with a random nonce.
    pub(crate) fn new(
        bases: &[Element<C>],
        secret: &SecretScalar<C>,
        nonce: &SecretScalar<C>,
        challenge: impl FnOnce(&[Vec<u8>]) -> Scalar<C>,
    ) -> Option<Self> {
        let first = C::generator_times(nonce.expose());
        let nonces = std::iter::once(first).chain(bases.iter().map(|base| *base * *nonce.expose()));
        let challenge = challenge(&encoded::<C>(nonces)?);
        Some(Proof { challenge, response: *nonce.expose() + *secret.expose() * challenge })
    }

    /// Returns true if the proof is valid for `point` over the first generator and for the `further` pairs of a base
    /// and a point, all of which are public.
    pub(crate) fn holds(
        &self,
        point: Element<C>,
        further: &[(Element<C>, Element<C>)],
        challenge: impl FnOnce(&[Vec<u8>]) -> Scalar<C>,
    ) -> bool {
        let further = further.iter().map(|(base, point)| self.nonce(*base, *point));
        self.matches(std::iter::once(self.first_nonce(point)).chain(further), challenge)
    }

    /// Returns true if the proof is valid for `point` over the first generator and for `secret` over `base`. It is
    /// slower than [`Proof::holds`], but leaves no more traces of `secret` in memory than any arithmetic does.
    pub(crate) fn holds_for_secret(
        &self,
        point: Element<C>,
        (base, secret): (Element<C>, &SecretPoint<C>),
        challenge: impl FnOnce(&[Vec<u8>]) -> Scalar<C>,
    ) -> bool {
        let second = C::public_multiple(&self.response, &base) - C::public_multiple(&self.challenge, secret.expose());
        self.matches([self.first_nonce(point), second], challenge)
    }

    /// Computes the nonce point that the prover must have used for `point` over the first generator.
    fn first_nonce(&self, point: Element<C>) -> Element<C> {
        C::public_sum_with_generator(&self.response, (suite::zero::<C>() - self.challenge, point))
    }

    /// Computes the nonce point that the prover must have used for this pair.
    fn nonce(&self, base: Element<C>, point: Element<C>) -> Element<C> {
        C::public_sum(&[(self.response, base), (suite::zero::<C>() - self.challenge, point)])
    }

    fn matches(
        &self,
        nonces: impl IntoIterator<Item = Element<C>>,
        challenge: impl FnOnce(&[Vec<u8>]) -> Scalar<C>,
    ) -> bool {
        encoded::<C>(nonces).is_some_and(|nonces| challenge(&nonces) == self.challenge)
    }
}

fn encoded<C: Suite>(points: impl IntoIterator<Item = Element<C>>) -> Option<Vec<Vec<u8>>> {
    points.into_iter().map(|point| suite::point_bytes::<C>(&point)).collect()
}
