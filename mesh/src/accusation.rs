//! Verification of accusations against custodians: did the accused sign an invalid partial?
//!
//! The verdict depends only on the accusation and on the epoch that it names. Every node with the tenant's document has
//! both, so all nodes reach the same verdict (I3), and no accuser has to be trusted (I2). An accusation succeeds only
//! against a custodian that signed both the partial and the head of its capsule. An honest custodian signs a partial
//! only if its verifying share confirms it for that head, so no accusation against it can succeed. A custodian that
//! signs a different head than that of the recipient's capsule is treated like one that did not sign.
//!
//! Accusations do not contain the capsule itself, because they are kept permanently, while the ciphertexts of destroyed
//! keys must be erased (I10).
//!
//! An accusation publishes the false partial. That reveals no more than its custodian could publish itself: at most one
//! dishonest member's part of one capsule.
//!
//! Out of scope: a contribution that reached a node other than its recipient, or that is not signed, proves nothing
//! (see `keymesh_wire::body::Contribution`).

use std::collections::BTreeMap;

use keymesh_custody::{CapsuleHead, Partial, Ristretto, RootPublic};
use keymesh_wire::body::{AccusationError, CustodianAccusation};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{NodeId, StatementId, TenantId};
use keymesh_wire::label::PartialBinding;
use keymesh_wire::time::WallTime;
use serde::Serialize;
use sha2::{Digest, Sha256};

/// The defect of a partial that its custodian signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// The bytes are not a partial.
    #[error("it signed bytes that are not a partial")]
    NotAPartial,
    /// It belongs to another committee than the one it was requested from.
    #[error("it signed a partial of another committee")]
    OtherCommittee,
    /// It claims to come from another member's share.
    #[error("it signed a partial with another member's index")]
    OtherPlace,
    /// Its proof is invalid for the custodian's verifying share.
    #[error("it signed a partial with an invalid proof")]
    Proof,
}

/// The reason why an accusation is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccusationRejected {
    /// It lacks the custodian's signed claim.
    #[error(transparent)]
    Evidence(#[from] AccusationError),
    /// It concerns another tenant's root.
    #[error("the partial is for another tenant")]
    OtherTenant,
    /// This node does not know the epoch: its statements have not arrived, or the epoch has ended.
    #[error("epoch {epoch} of committee {committee} is not in use here")]
    NoSuchSharing {
        /// The committee's index in the root, from 0.
        committee: u8,
        epoch: u32,
    },
    /// The accused was not a custodian in that epoch, so its contribution could not be used anyway.
    #[error("{0} holds no share in that epoch")]
    NoCustodian(NodeId),
    /// The signed head belongs to no capsule, or the root's public keys cannot be read.
    #[error("cannot read the capsule's head or the root: {0}")]
    Unreadable(String),
    /// The partial is correct.
    #[error("the partial is valid, so the custodian did nothing wrong")]
    Holds,
}

impl AccusationRejected {
    /// Returns the error code for clients. If this node does not know the epoch, another node may.
    pub fn code(&self) -> Code {
        match self {
            Self::NoSuchSharing { .. } => Code::NotServedHere,
            Self::Evidence(_) | Self::OtherTenant | Self::NoCustodian(_) | Self::Unreadable(_) | Self::Holds => {
                Code::StatementInvalid
            }
        }
    }
}

impl From<AccusationRejected> for WireError {
    fn from(reason: AccusationRejected) -> Self {
        Self::new(reason.code(), format!("the accusation is invalid: {reason}"))
    }
}

/// The tenant and the epoch that an accusation names, from this node's replica.
#[derive(Debug, Clone, Copy)]
pub struct AccusationContext<'a> {
    pub tenant: TenantId,
    /// The custodians of the epoch, in order.
    pub members: &'a [NodeId],
    /// The public key packages of the root's committees, in order. For the accused committee, that of the named epoch.
    pub publics: &'a [&'a [u8]],
}

impl AccusationContext<'_> {
    /// Returns the SHA-256 over all fields.
    fn digest(&self) -> [u8; 32] {
        let mut hash = Sha256::new_with_prefix(b"keymesh accusation ground v1");
        hash.update(self.tenant.as_bytes());
        hash.update((self.members.len() as u64).to_be_bytes());
        self.members.iter().for_each(|member| hash.update(member.as_bytes()));
        for public in self.publics {
            hash.update((public.len() as u64).to_be_bytes());
            hash.update(public);
        }
        hash.finalize().into()
    }
}

/// Verifies an accusation and returns the fault that it proves.
///
/// # Errors
/// [`AccusationRejected`] if it proves nothing.
pub fn verify(accusation: &CustodianAccusation, context: AccusationContext<'_>) -> Result<Fault, AccusationRejected> {
    let claim = accusation.claim()?;
    let binding = &claim.binding;
    if binding.tenant != context.tenant {
        return Err(AccusationRejected::OtherTenant);
    }
    let place = context.members.iter().position(|member| *member == binding.custodian);
    let place = place.ok_or(AccusationRejected::NoCustodian(binding.custodian))?;
    let unread = |error: keymesh_custody::DecodeError| AccusationRejected::Unreadable(error.to_string());
    let publics: Result<Vec<_>, _> = context.publics.iter().map(|public| RootPublic::from_bytes(public)).collect();
    let publics: Vec<RootPublic<Ristretto>> = publics.map_err(unread)?;
    let group_keys: Vec<Vec<u8>> = publics.iter().map(|public| public.group_key().to_vec()).collect();
    let head = CapsuleHead::from_bytes(&claim.head).map_err(unread)?;
    let Ok(partial) = Partial::<Ristretto>::from_bytes(&accusation.partial) else { return Ok(Fault::NotAPartial) };
    if partial.committee() != usize::from(binding.committee) {
        return Ok(Fault::OtherCommittee);
    }
    if usize::from(partial.index().get()) != place + 1 {
        return Ok(Fault::OtherPlace);
    }
    let public = publics.get(partial.committee());
    let public =
        public.ok_or(AccusationRejected::NoSuchSharing { committee: binding.committee, epoch: binding.epoch })?;
    match partial.verify_of(public, &head, &group_keys, &binding.bytes()) {
        Ok(()) => Err(AccusationRejected::Holds),
        Err(_) => Ok(Fault::Proof),
    }
}

/// Verdicts by statement, so that signatures and proofs are not verified again with every fold.
#[derive(Debug, Clone, Default)]
pub(crate) struct VerdictCache {
    bindings: BTreeMap<StatementId, PartialBinding>,
    verdicts: BTreeMap<StatementId, ([u8; 32], Result<Fault, AccusationRejected>)>,
}

impl VerdictCache {
    /// Returns the binding that the accused custodian signed.
    pub fn binding(&mut self, statement: StatementId, accusation: &CustodianAccusation) -> Option<PartialBinding> {
        if let Some(known) = self.bindings.get(&statement) {
            return Some(known.clone());
        }
        let binding = accusation.claim().ok()?.into_payload().binding;
        self.bindings.insert(statement, binding.clone());
        Some(binding)
    }

    /// Returns the verdict on a statement's accusation. It is recomputed only if the context has changed.
    pub fn verdict(
        &mut self,
        statement: StatementId,
        accusation: &CustodianAccusation,
        context: AccusationContext<'_>,
    ) -> Result<Fault, AccusationRejected> {
        let digest = context.digest();
        match self.verdicts.get(&statement) {
            Some((known, verdict)) if *known == digest => verdict.clone(),
            _ => {
                let verdict = verify(accusation, context);
                self.verdicts.insert(statement, (digest, verdict.clone()));
                verdict
            }
        }
    }
}

/// A custodian that provably gave an invalid partial.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ProvenFault {
    pub custodian: NodeId,
    /// The epoch of the share that it should have used.
    pub epoch: u32,
    pub fault: Fault,
    /// The statement with the proof; the one with the earliest time if there are several.
    pub statement: StatementId,
    /// The author of the accusation.
    pub by: NodeId,
    /// The time of the accusation, by its author's clock.
    pub time: WallTime,
}

impl ProvenFault {
    /// Returns true if an accusation with this `binding` would prove the same.
    pub fn is_of(&self, binding: &PartialBinding) -> bool {
        (self.custodian, self.epoch) == (binding.custodian, binding.epoch)
    }
}

#[cfg(test)]
pub(crate) mod tests;
