//! Examines a claim by a tenant's state alone. Custodians do this before they wait, and admins before they decide.

use std::sync::Arc;

use keymesh_wire::body::{InstanceFacts, KeyState, Owner, Party, Scope, Transfer};
use keymesh_wire::disks::{DiskReport, Wish};
use keymesh_wire::ids::{KeyId, PrincipalId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::mutant::{self, Mutant};
use crate::release::RefusalReason;
use crate::state::tenant::{Claim, Key, TenantState, launcher_scope};

/// A claim that needs a decision.
#[derive(Debug, Clone)]
pub struct ExaminedClaim {
    pub id: KeyId,
    pub key: Arc<Key>,
    pub wish: Wish,
    pub successor: InstanceFacts,
    /// Absent if no enrolled machine owns the key.
    pub owner: Option<Arc<Claim>>,
    /// True if the claim is signed with the secret in the owner's present mark.
    pub has_proof: bool,
    /// The transfer that only needs the owner's silence and the fleet's rule.
    pub transfer: Result<Transfer, Obstacle>,
}

/// The reason why only admins can grant a claim, and only one by one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum Obstacle {
    #[error("no enrolled machine owns the key")]
    NoOwner,
    #[error("admins have revoked the owner")]
    OwnerRevoked,
    #[error("the owner is not in the same fleet")]
    OtherFleet,
    #[error(
        "the owner has marked no disk since the key was created, assigned, lent or restored, so no machine can prove that it has one"
    )]
    NoMark,
    #[error("this machine has not proved that it has the disk; it may have an old copy, or none")]
    NoProof,
    #[error("the mesh has the headers of several volumes with the key, and one disk proves nothing about the others")]
    SeveralDisks,
    #[error("this machine has borrowed the key before")]
    Borrower,
    #[error("the key is not active")]
    NotActive,
    #[error("the fleet is revoked or has conflicting definitions, or the tenant waits for admins after a restore")]
    Closed,
}

/// Returns the binding of an agent in a fleet, even if its membership has ended.
pub fn member(state: &TenantState, agent: &PrincipalId) -> Option<Arc<Claim>> {
    let claim = state.claim_of(agent).cloned().map(Arc::new).or_else(|| state.former_claim_of(agent))?;
    claim.facts.fleet().is_some().then_some(claim)
}

/// Examines a report. `applicant` are the facts that its agent has shown, if it is the new one of a reinstalled machine.
///
/// Returns `None` if no decision would help: the report is no claim, or the machine has the key already, or can never get it.
pub fn examine(
    state: &TenantState,
    report: &DiskReport,
    applicant: Option<&InstanceFacts>,
    now: WallTime,
) -> Option<ExaminedClaim> {
    let (claim, enrolled) = (report.claim()?, member(state, &report.agent));
    let key = state.keys.get(&claim.key)?.clone();
    let successor = match &enrolled {
        Some(machine) if RefusalReason::of_machine(state, machine, now).is_some() => return None,
        Some(machine) if key.is_held_by(&machine.facts, now) => return None,
        Some(machine) => machine.facts.clone(),
        None => applicant.filter(|facts| key.is_owned_by(facts) && claim.wish == Wish::Own)?.clone(),
    };
    let can_return = key.state <= KeyState::Suspended || !key.unopposed_destructions().is_empty();
    let is_in_scope = state.covers(&launcher_scope(&successor), &Scope::Keyring(key.keyring));
    if !can_return || !is_in_scope || state.denial_of(&report.agent, &successor.instance).is_some() {
        return None;
    }
    let owner = key.owner.as_deref().and_then(|owner| {
        let enrolment = state.enrolment(&owner.instance)?;
        enrolment.holder().filter(|holder| owner.is(&holder.facts)).cloned().map(Arc::new)
    });
    let secret = owner.as_ref().and_then(|owner| state.mark_of(&key, owner.agent).secret);
    let has_proof = secret.is_some_and(|secret| report.proves(secret) || mutant::is(Mutant::ProofNotChecked));
    let mut examined = ExaminedClaim {
        id: claim.key,
        key,
        wish: claim.wish,
        successor,
        owner,
        has_proof,
        transfer: Err(Obstacle::NoOwner),
    };
    examined.transfer = examined.transfer_to(report, state);
    Some(examined)
}

impl ExaminedClaim {
    fn transfer_to(&self, report: &DiskReport, state: &TenantState) -> Result<Transfer, Obstacle> {
        let Self { id, key, successor, .. } = self;
        let owner = self.owner.as_deref().ok_or(Obstacle::NoOwner)?;
        let (mark, fleet) = (state.mark_of(key, owner.agent), successor.fleet().unwrap_or_default());
        let is_revoked = state.denial_of(&owner.agent, &owner.facts.instance).is_some();
        let obstacles = [
            (is_revoked && !mutant::is(Mutant::VoteIgnoresRevocation), Obstacle::OwnerRevoked),
            (owner.facts.launched_by != successor.launched_by, Obstacle::OtherFleet),
            (state.has_several_volumes(*id), Obstacle::SeveralDisks),
            (mark.secret.is_some() && !self.has_proof, Obstacle::NoProof),
            (key.loan_to(successor).is_some(), Obstacle::Borrower),
            (key.state != KeyState::Active, Obstacle::NotActive),
            (state.open_fleet(fleet).is_err() || RefusalReason::after_restore(state).is_some(), Obstacle::Closed),
        ];
        if let Some((_, obstacle)) = obstacles.into_iter().find(|(applies, _)| *applies) {
            return Err(obstacle);
        }
        let parties =
            [Party::new(Owner::of(&owner.facts), owner.agent), Party::new(Owner::of(successor), report.agent)];
        Ok(Transfer::new(*id, (mark.tenure, mark.secret.ok_or(Obstacle::NoMark)?), parties, report.issued))
    }
}
