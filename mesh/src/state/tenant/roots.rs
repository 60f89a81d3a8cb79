//! The roots of a tenant and their committees.

use std::collections::BTreeSet;

use keymesh_wire::body::{CommitteeSpec, HardwareTerm};
use keymesh_wire::ids::{BlobHash, NodeId, RootId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::is_default;
use crate::accusation::ProvenFault;
use crate::agreement::Committee;
use crate::state::epochs::PastSharing;

/// A root and the state of its key generation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Root {
    pub id: RootId,
    /// Its committees. Opening a key needs all of them.
    pub committees: Vec<RootCommittee>,
    /// The hardware terms, which opening a key needs, too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hardware: Vec<ServedTerm>,
    /// True if the root is made ([`Root::is_made`]), and enough custodians have their shares. That ends only after a
    /// retirement.
    pub live: bool,
    /// The root that protects its keyrings instead.
    #[serde(skip_serializing_if = "is_default")]
    pub replaced_by: Option<RootId>,
    /// True if its custodians erase their shares as soon as no key needs them.
    #[serde(skip_serializing_if = "is_default")]
    pub retired: bool,
    /// True if admins gave up the older versions of keys under a retired root; see [`super::TenantState::ends_all_versions`].
    #[serde(skip_serializing_if = "is_default")]
    pub ends_versions: bool,
    /// The earliest time of its erasure. Until then, custodians keep their shares of a retired root in any case, so that honest
    /// lessees can report false copies of its generations.
    #[serde(skip_serializing_if = "is_default")]
    pub erase_after: Option<WallTime>,
}

/// A hardware term, with the nodes that can use its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ServedTerm {
    pub term: HardwareTerm,
    /// The nodes that confirmed it, even if the tenant has displaced them since.
    pub nodes: BTreeSet<NodeId>,
}

/// One committee of a root.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RootCommittee {
    /// The members, the threshold and the tolerated faults of the current epoch.
    pub spec: CommitteeSpec,
    /// The public key package of the current epoch. In the first epoch, it is set once all members have attested the
    /// same outcome and no other one.
    pub public: Option<Vec<u8>>,
    /// The current epoch.
    pub epoch: u32,
    /// The time when this epoch was agreed on, by the latest clock of those who committed; `None` for the first.
    pub since: Option<WallTime>,
    /// Custodians that reported having their share of the current epoch on disk.
    pub holders: BTreeSet<NodeId>,
    /// Earlier epochs whose shares may still be in use.
    pub past: Vec<PastSharing>,
    /// The committee that agreed on the current epoch, and the public key package of the sharing from which it was
    /// dealt, for custodians that have not taken their shares yet.
    #[serde(skip)]
    pub before: Option<(CommitteeSpec, Vec<u8>)>,
    /// The distinct committees of all epochs. Bindings that their votes fixed stay valid.
    #[serde(skip)]
    pub specs: Vec<CommitteeSpec>,
    /// The committees that others took over from, each with the time of that. A refresh adds none.
    #[serde(skip)]
    pub handovers: Vec<(CommitteeSpec, WallTime)>,
    /// Custodians that committed to another committee for the next epoch, which has no certificate yet. Until then,
    /// they sign nothing that counts for denials or bindings. The next committee knows their earlier statements, and
    /// later ones show that there is another committee to count.
    #[serde(skip)]
    pub moving: BTreeSet<NodeId>,
    /// True if two certificates for the next epoch exist. Nodes choose neither; custody is suspended until an admin has
    /// decided.
    pub frozen: bool,
    /// Custodians of a retired root that erased their shares of the current epoch, or permanently lost them.
    #[serde(skip_serializing_if = "is_default")]
    pub erased: BTreeSet<NodeId>,
    /// Custodians that provably sent false partials in any epoch, with the first proof for each custodian and epoch.
    pub accused: Vec<ProvenFault>,
    /// The lowest attempt at key generation that all members attested.
    pub attempt: Option<u32>,
    /// Members that have attested any attempt.
    pub attested: BTreeSet<NodeId>,
    /// The attested outcomes, until one is final.
    pub claims: Vec<RootClaim>,
    /// True if members attested different outcomes. This needs an admin's attention but does not disable the root.
    pub conflict: bool,
}

/// An outcome of key generation that members attested.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct RootClaim {
    pub attempt: u32,
    /// Hash of the transcript.
    pub transcript: BlobHash,
    /// The public key package.
    pub public: Vec<u8>,
}

impl Root {
    /// Returns true if a node is currently a member of one of its committees.
    pub fn has_custodian(&self, node: &NodeId) -> bool {
        self.committees.iter().any(|committee| committee.spec.members.contains(node))
    }

    /// Returns the present layout of each committee.
    pub fn specs(&self) -> Vec<CommitteeSpec> {
        self.committees.iter().map(|committee| committee.spec.clone()).collect()
    }

    /// Returns true if all custodians of every committee attested the same outcome, and a node has used the key of each
    /// hardware term. A mistake in such a key would otherwise make everything under the root unreadable. It stays true for
    /// a retired root.
    pub fn is_made(&self) -> bool {
        self.committees.iter().all(|committee| committee.public.is_some())
            && self.hardware.iter().all(|served| !served.nodes.is_empty())
    }

    /// Returns the custodians that count openings for an approval that was signed at `approved`: groups, with the
    /// number of members that each needs. Two sets of so many members have an honest one in common.
    ///
    /// Custodians do not pass on what they counted. So if others have taken over since the approval, enough of the
    /// earlier ones have to agree, too. If these are gone, the approval permits nothing more.
    pub fn counters(&self, approved: WallTime) -> Vec<(BTreeSet<NodeId>, usize)> {
        let specs = |committee: &RootCommittee| {
            let has_counted = |spec: &&CommitteeSpec| {
                **spec != committee.spec
                    && committee.handovers.iter().any(|(from, time)| from == *spec && approved < *time)
            };
            let others = committee.specs.iter().filter(has_counted);
            others.chain([&committee.spec]).cloned().collect::<Vec<_>>()
        };
        let counters = |spec: CommitteeSpec| (spec.members.iter().copied().collect(), spec.quorum().to_enrol());
        self.committees.iter().flat_map(specs).map(counters).collect()
    }

    /// Returns true if it is retired, and so many of its shares are erased that the others may open nothing.
    pub(super) fn has_ended(&self) -> bool {
        let has_too_few = |committee: &RootCommittee| committee.erased.len() >= committee.spec.quorum().to_lose();
        self.retired && (!self.live || self.committees.iter().any(has_too_few))
    }

    /// Returns true if so many custodians of a committee erased their shares that nothing can be opened any more.
    pub(super) fn is_closed(&self) -> bool {
        self.committees.iter().any(|committee| committee.erased.len() >= committee.spec.quorum().to_close())
    }
}

impl RootCommittee {
    /// Returns the custodians whose votes can fix an enrolment and the number of votes needed, given the permanently
    /// `lost` ones.
    pub(crate) fn electors(&self, lost: &BTreeSet<NodeId>) -> (BTreeSet<NodeId>, usize) {
        let needed = self.spec.quorum().to_enrol();
        let left = remaining_electors(&self.spec, lost).filter(|left| left.len() < needed);
        let all = || (self.spec.members.iter().copied().collect(), needed);
        left.map_or_else(all, |left| (left.clone(), left.len()))
    }

    /// Returns the sharings whose shares may be in use, with their public key packages. The current one is last.
    pub fn sharings(&self) -> impl Iterator<Item = (u32, &CommitteeSpec, &[u8])> {
        let past = self.past.iter().map(|past| (past.epoch, &past.spec, past.public.as_slice()));
        past.chain(self.public.as_deref().map(|public| (self.epoch, &self.spec, public)))
    }
}

/// Returns the remaining members of a committee after permanent losses, if all their votes together fix an enrolment.
pub(crate) fn remaining_electors(spec: &CommitteeSpec, lost: &BTreeSet<NodeId>) -> Option<BTreeSet<NodeId>> {
    Committee::new(spec.members.clone(), usize::from(spec.faults), 0, lost).rest().cloned()
}
