//! The admins that a recovery holder remembers after a drill.
//!
//! A holder keeps its list unless a proof looks complete, so that the next complete one still leads on from that list.
//!
//! A forger can also omit a whole change without a trace. That lowers no majority, but the complete proof may then need a
//! person's confirmation. Accepting it without one would be unsafe: it looks exactly like a change that the majority of an
//! earlier time has signed afterwards.

use keymesh_wire::ids::TenantId;

use super::Fingerprint;
use crate::committee_proof::{CommitteeProofError, EndorsedCommittees, KnownAdmins, SignedProof};
use crate::mutant::{self, Mutant};

/// The reason why a holder keeps its list of admins.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DrillError {
    #[error("the request has no valid proof of the admins: {0}")]
    Invalid(#[from] CommitteeProofError),
    #[error("the request lacks changes of admins")]
    Incomplete,
    #[error("the request names other admins than those that follow from your list")]
    OtherAdmins,
}

/// Returns the admins that follow from the `known` ones.
///
/// # Errors
/// [`DrillError`].
pub fn admins_after_drill(
    tenant: TenantId,
    envelopes: &[Vec<u8>],
    known: Option<&KnownAdmins>,
) -> Result<KnownAdmins, DrillError> {
    let proof = SignedProof::read(tenant, envelopes)?;
    let (counted, claimed) = (proof.count(known), proof.claim());
    let is_same = counted.leads_to(claimed.admins().admins.keys(), &[]);
    if known.is_some() && !is_same && !mutant::is(Mutant::OtherAdminsIgnored) {
        return Err(DrillError::OtherAdmins);
    }
    if counted.is_incomplete() { Err(DrillError::Incomplete) } else { Ok(counted.admins().clone()) }
}

/// Returns the admins and decisions that a proof claims, and the fingerprint that a person has to confirm before they count.
///
/// # Errors
/// [`CommitteeProofError`].
pub fn claimed_admins(
    tenant: TenantId,
    envelopes: &[Vec<u8>],
) -> Result<(EndorsedCommittees, Fingerprint), CommitteeProofError> {
    let claimed = SignedProof::read(tenant, envelopes)?.claim();
    let fingerprint = Fingerprint::of_admins(tenant, &claimed);
    Ok((claimed, fingerprint))
}
