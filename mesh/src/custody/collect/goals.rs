//! The states for which a collection of votes waits.

use std::collections::BTreeSet;

use keymesh_wire::api::Enrolled;
use keymesh_wire::fleet::{FleetMembership, OwnVersionAdded, VersionRequest};
use keymesh_wire::ids::{BlobHash, PrincipalId, RootId};
use keymesh_wire::proof::ProofDuty;
use keymesh_wire::request::EnrolmentRequest;
use keymesh_wire::time::WallTime;

use crate::state::authority::Rule;
use crate::state::tenant::Claim;
use crate::view::TenantView;

/// The purpose of votes.
pub trait Goal {
    /// The response to the agent.
    type Answer;

    /// Returns the only root whose custodians vote, or `None` if all custodians vote.
    fn root(&self) -> Option<RootId>;

    /// Returns the response if the custodians of any root have cast enough votes, and all these roots.
    fn reached(&self, tenant: &TenantView) -> (Option<Self::Answer>, BTreeSet<RootId>);

    /// Returns true if the agent asks several nodes for this answer, so that each can give it without the others.
    fn is_compared_by_agent(_: &Self::Answer) -> bool
    where
        Self: Sized,
    {
        false
    }
}

/// An agent's key is bound. In a fleet, its membership also needs no renewal at the time of its request.
#[derive(Debug, Clone, Copy)]
pub struct Enrolling {
    pub agent: PrincipalId,
    pub issued: WallTime,
    /// True if the request has a promise, which the votes have to record.
    pub promises: bool,
}

impl Enrolling {
    pub fn of(request: &EnrolmentRequest) -> Self {
        let promises = request.fleet.as_ref().is_some_and(|application| application.promise.is_some());
        Self { agent: request.agent, issued: request.issued, promises }
    }
}

impl Goal for Enrolling {
    type Answer = Enrolled;

    fn root(&self) -> Option<RootId> {
        None
    }

    fn reached(&self, tenant: &TenantView) -> (Option<Enrolled>, BTreeSet<RootId>) {
        let membership = |claim: &Claim| {
            let (fleet, until) = (tenant.tenant().fleets.get(claim.facts.fleet()?)?, claim.until?);
            let duty = if claim.must_prove { ProofDuty::Required } else { ProofDuty::Optional };
            let proof = tenant.tenant().has(Rule::MEMBERS_PROVE_INSTANCES).then_some(duty);
            Some(FleetMembership { renews: fleet.definition.renewal_from(until), until, proof })
        };
        let bound = || tenant.agents.get(&self.agent).into_iter().flat_map(|bound| bound.iter());
        let is_current = |known: FleetMembership| {
            self.issued < known.renews && !(self.promises && known.proof == Some(ProofDuty::Optional))
        };
        let current = || bound().filter(|(_, agent)| membership(&agent.claim).is_none_or(is_current));
        // The custodians of one root may have failed, so the agent learns the earliest end.
        let membership = bound().filter_map(|(_, agent)| membership(&agent.claim)).min_by_key(|known| known.until);
        let claim = current().next().map(|(_, agent)| &agent.claim);
        let enrolled = claim.map(|claim| Enrolled { facts: claim.facts.clone(), votes: claim.votes.len(), membership });
        (enrolled, current().map(|(root, _)| *root).collect())
    }

    fn is_compared_by_agent(enrolled: &Enrolled) -> bool {
        enrolled.membership.is_some()
    }
}

/// A key has the version that its owner generated, and this node has the capsule.
#[derive(Debug, Clone, Copy)]
pub struct AddingVersion {
    added: OwnVersionAdded,
    root: RootId,
    capsule: BlobHash,
}

impl AddingVersion {
    pub fn of(request: &VersionRequest) -> Self {
        let added = OwnVersionAdded { key: request.key, version: request.version };
        Self { added, root: request.root, capsule: BlobHash::of(&request.capsule) }
    }
}

impl Goal for AddingVersion {
    type Answer = OwnVersionAdded;

    fn root(&self) -> Option<RootId> {
        Some(self.root)
    }

    fn reached(&self, tenant: &TenantView) -> (Option<OwnVersionAdded>, BTreeSet<RootId>) {
        let version = tenant.stored_version(&self.added.key, &self.added.version);
        let is_added = version.is_some_and(|version| version.ciphertext == self.capsule);
        if is_added { (Some(self.added), BTreeSet::from([self.root])) } else { (None, BTreeSet::new()) }
    }
}
