//! Opens the capsule of a lease or a blind release with signed partials.

use keymesh_custody::hardware::TermValue;
use keymesh_custody::mask::{Layers, SetValues};
use keymesh_custody::{BoundPartial, CombineError, DecodeError, Partial, PartialError, Ristretto, RootPublic, combine};
use keymesh_wire::body::{Contribution, CustodianAccusation};
use keymesh_wire::label::PartialBinding;
use keymesh_wire::sealing::recipient::Open;
use keymesh_wire::secret::wipe_deep_stack_after;
use zeroize::Zeroizing;

use crate::{Request, SealedAnswer, mask_values};

/// A capsule that its recipient has verified.
#[derive(Debug, Clone, Copy)]
pub struct Target<'t> {
    pub layers: &'t Layers,
    /// The number of committees of its root.
    pub committees: usize,
    /// The names of the root's hardware terms.
    pub terms: &'t [&'t str],
}

/// A custodian's answer that can be used, as far as it can be checked alone.
#[derive(Debug)]
pub enum Part {
    Partial(SignedPartial),
    /// The value of the hardware term with this index.
    Value(usize, TermValue),
}

/// A partial, with what its custodian signed.
#[derive(Debug)]
pub struct SignedPartial {
    partial: Partial<Ristretto>,
    given: Contribution,
    /// The values of the capsule's mask, which the signature does not cover.
    values: SetValues,
    binding: PartialBinding,
    bound: Vec<u8>,
}

/// The content of a capsule.
pub type Opened = Zeroizing<Vec<u8>>;

/// A fault of a partial.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// It cannot be opened with this request's key and binding.
    #[error("it is not sealed for this request")]
    NotForUs,
    #[error("it expired before it arrived")]
    Expired,
    #[error("it cannot be decoded: {0}")]
    Malformed(DecodeError),
    /// It is sealed for one committee but made for another.
    #[error("it is for another committee than it names")]
    OtherCommittee,
    /// Its proof is invalid.
    #[error("{0}")]
    Proof(PartialError),
    /// A value that the token of a hardware term cannot have computed.
    #[error("its value for hardware term {name} is false; check its token")]
    HardwareTerm { name: String },
    /// The key's author can cause this, too, so it does not count against the custodian.
    #[error("its values of the mask differ from those that opened the key; it or the key's author is dishonest")]
    MaskValues,
}

/// The reason why a custodian's answer cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalid {
    pub fault: Fault,
    /// A proof that convinces others. `None` if the custodian did not sign the partial or did nothing wrong.
    pub proof: Option<Box<CustodianAccusation>>,
}

impl From<Fault> for Invalid {
    fn from(fault: Fault) -> Self {
        Self { fault, proof: None }
    }
}

impl SignedPartial {
    /// Returns the committee that the partial itself names.
    pub fn committee(&self) -> usize {
        self.partial.committee()
    }
}

impl Target<'_> {
    /// Opens a custodian's answer with the one-time key of the recipient.
    ///
    /// # Errors
    /// [`Invalid`].
    pub fn part(&self, request: &Request, secret: &impl Open, answer: &SealedAnswer<'_>) -> Result<Part, Invalid> {
        let binding = request.binding(answer);
        let split = mask_values::split(secret, &binding, answer.sealed, self.layers.mask.is_some());
        let (values, rest) = split.ok_or(Fault::NotForUs)?;
        let given = Contribution::open(&rest, &binding, answer.sealed).map_err(|_| Fault::NotForUs)?;
        let term = usize::from(answer.committee).checked_sub(self.committees);
        if let Some((term, name)) = term.and_then(|term| Some((term, self.terms.get(term)?))) {
            let value =
                TermValue::from_bytes(given.partial()).filter(|value| self.layers.hardware.accepts(term, value));
            // The commitment does not convince others, so there is no proof.
            let value = value.ok_or_else(|| Fault::HardwareTerm { name: (*name).to_owned() })?;
            return Ok(Part::Value(term, value));
        }
        match Partial::from_bytes(given.partial()) {
            Ok(partial) => {
                let bound = binding.bytes();
                Ok(Part::Partial(SignedPartial { partial, given, values, binding, bound }))
            }
            Err(error) => Err(Invalid { fault: Fault::Malformed(error), proof: self.accuse(&given, &binding) }),
        }
    }

    /// Returns the proof for other nodes that a partial is invalid; `None` if its custodian did not sign it. For a valid
    /// partial, the result proves nothing.
    pub fn proof(&self, part: &SignedPartial) -> Option<Box<CustodianAccusation>> {
        self.accuse(&part.given, &part.binding)
    }

    fn accuse(&self, given: &Contribution, binding: &PartialBinding) -> Option<Box<CustodianAccusation>> {
        given.accuse(binding, &self.layers.capsule.head().to_bytes()).map(Box::new)
    }

    /// Opens the capsule with partials of one epoch for each committee, whose public keys are `publics`, and with the
    /// values of its hardware terms. Also returns the invalid partials that were found, by their place in `parts`. If the
    /// first partials are valid, the others are not checked.
    pub fn open<'v>(
        &self,
        publics: &[RootPublic<Ristretto>],
        parts: &[&SignedPartial],
        value: impl Fn(usize) -> Option<&'v TermValue>,
    ) -> (Result<Opened, CombineError>, Vec<(usize, Invalid)>) {
        let offers: Vec<_> =
            parts.iter().map(|part| BoundPartial { partial: &part.partial, binding: &part.bound }).collect();
        let combined = wipe_deep_stack_after(|| combine(&self.layers.capsule, publics, &offers));
        let culprits = match &combined {
            Ok(opened) => &opened.culprits,
            Err(error) => error.culprits(),
        };
        let invalid = culprits.iter().filter_map(|culprit| {
            let proof = self.proof(parts.get(culprit.offer)?);
            Some((culprit.offer, Invalid { fault: Fault::Proof(culprit.reason.clone()), proof }))
        });
        let mut invalid: Vec<(usize, Invalid)> = invalid.collect();
        let inner = combined.and_then(|opened| self.layers.hardware.open(opened.payload, value));
        let (Some(mask), Ok(masked)) = (&self.layers.mask, &inner) else { return (inner, invalid) };
        let values: Vec<&SetValues> = parts.iter().map(|part| &part.values).collect();
        let Some(mut unmasked) = wipe_deep_stack_after(|| mask.unmask(masked, &values)) else {
            return (Err(CombineError::Masked), invalid);
        };
        unmasked.differing.retain(|place| invalid.iter().all(|(known, _)| known != place));
        invalid.extend(unmasked.differing.into_iter().map(|place| (place, Fault::MaskValues.into())));
        (Ok(unmasked.payload), invalid)
    }
}
