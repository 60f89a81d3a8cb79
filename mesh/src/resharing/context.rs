//! What a node knows about an epoch while it takes part in its creation ([`super::session`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_custody::epochs::EpochSecret;
use keymesh_custody::{KeyShare, MemberIndex, Ristretto};
use keymesh_wire::body::{CommitteeSpec, EpochRef};
use keymesh_wire::codec;
use keymesh_wire::ids::{BlobHash, MeshId, NodeId, PrincipalId, StatementId, TenantId};

use crate::agreement::Agreement;
use crate::state::epochs::EpochLog;
use crate::state::tenant::Admin;

/// One node's view of an epoch that is in progress, or that is complete but whose share it has not computed yet.
#[derive(Debug)]
pub(crate) struct EpochContext<'a> {
    pub mesh: MeshId,
    pub tenant: TenantId,
    pub me: NodeId,
    pub sharing: EpochRef,
    /// The committee that agrees on the epoch: that of the previous one or, in a recovery, the new one.
    pub before: &'a CommitteeSpec,
    /// The proposal to carry out, if recovery holders deal.
    pub recovery: Option<StatementId>,
    /// The tenant's admins, who submit the holders' deals.
    pub admins: &'a BTreeMap<PrincipalId, Admin>,
    /// The statements about the epoch.
    pub log: &'a EpochLog<'a>,
    /// The proposals that custodians act on, the preferred one first ([`super::requests`]).
    pub open: &'a [StatementId],
    /// The active members of the previous epoch. A refresh waits for the keys of all of them.
    pub active: &'a BTreeSet<NodeId>,
    /// This node's share of the previous epoch.
    pub share: Option<&'a KeyShare<Ristretto>>,
    /// This node's one-time keys that are on disk, by proposal.
    pub secrets: &'a BTreeMap<StatementId, Arc<EpochSecret<Ristretto>>>,
}

impl EpochContext<'_> {
    /// Returns the votes on the epoch.
    pub(super) fn agreement(&self) -> Agreement<NodeId, BlobHash> {
        match &self.recovery {
            Some(change) => self.log.recovery_agreement(change, self.before),
            None => self.log.agreement(self.before),
        }
    }

    /// Returns the calls for a change that have not led to a proposal. If one did, but not to an epoch, it lacks
    /// recipients, e.g. because one of them lost its key, and the leader has to make another call.
    pub(super) fn untried_calls<'c>(
        &'c self,
        agreement: &'c Agreement<NodeId, BlobHash>,
        change: &'c StatementId,
    ) -> impl Iterator<Item = &'c StatementId> {
        let is_tried = move |call: &StatementId| {
            let mut of_call = self.log.transcripts.iter().filter(|(_, transcript)| transcript.call == *call);
            of_call.any(|(id, _)| agreement.is_proposed(*id))
        };
        let calls = self.log.calls.iter().filter(move |(id, (_, of, _))| of == change && !is_tried(id));
        calls.map(|(call, _)| call)
    }

    pub(super) fn session_context(&self, change: &StatementId) -> Vec<u8> {
        session_context(self.mesh, self.tenant, self.sharing, *change)
    }

    /// Returns true if a change may proceed without the recipients that are missing from these offers. A refresh waits
    /// for every active custodian, because all of them hold shares now and it must not reduce their number. For a
    /// reshare, the admins choose the recipients, and it may have to replace a custodian that does not respond.
    pub(super) fn has_required_offers(&self, change: &StatementId, offers: &[StatementId]) -> bool {
        let is_refresh = self.log.changes.get(change).is_some_and(Option::is_none);
        let offered = |member: &NodeId| {
            offers.iter().any(|offer| self.log.offers.get(offer).is_some_and(|(author, ..)| author == member))
        };
        !is_refresh || self.active.iter().all(offered)
    }

    /// Does the same as [`EpochContext::has_required_offers`] for the offers in a call.
    pub(super) fn has_required_recipients(&self, call: &StatementId) -> bool {
        let call = self.log.calls.get(call);
        call.is_some_and(|(_, change, offers)| self.has_required_offers(change, offers))
    }

    /// Returns true if enough recipients reported that they can compute their shares from a transcript. This never
    /// becomes false again.
    pub(super) fn is_ready(&self, transcript: &BlobHash) -> bool {
        let spec = self.log.transcripts.get(transcript).and_then(|transcript| {
            let change = self.log.change_of(transcript)?;
            self.log.recipients(&change, self.before)
        });
        let ready = self.log.ready.get(transcript);
        spec.zip(ready).is_some_and(|(spec, ready)| {
            spec.members.iter().filter(|member| ready.contains(member)).count() >= spec.quorum().to_open_safely()
        })
    }

    pub(super) fn name(&self) -> String {
        format!("epoch {} of {}", self.sharing.epoch, self.sharing.root)
    }
}

/// Returns the context that keys and deals for a proposal of an epoch are bound to.
pub(crate) fn session_context(mesh: MeshId, tenant: TenantId, sharing: EpochRef, change: StatementId) -> Vec<u8> {
    let EpochRef { root, committee, epoch } = sharing;
    codec::encode(&("keymesh sharing v1", mesh, tenant, root, committee, epoch, change))
}

/// Returns a node's index in a committee.
pub fn index_of(spec: &CommitteeSpec, node: &NodeId) -> Option<MemberIndex> {
    let place = spec.members.iter().position(|member| member == node)?;
    MemberIndex::new(u8::try_from(place + 1).ok()?)
}
