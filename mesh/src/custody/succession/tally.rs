//! Counts the custodians' answers to a report that a node has forwarded.

use std::collections::BTreeSet;

use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::disks::Awaited;
use keymesh_wire::ids::NodeId;
use keymesh_wire::reason::Reason;

use crate::custody::message::Verdict;
use crate::state::TenantState;
use crate::state::authority::is_transfer_quorum;

/// The answers to one report.
#[derive(Debug)]
pub struct ReportTally {
    committees: Vec<CommitteeSpec>,
    /// The custodians that may still answer.
    pub pending: BTreeSet<NodeId>,
    agreed: BTreeSet<NodeId>,
    /// The custodians that would agree to a claim after a longer silence.
    waiting: BTreeSet<NodeId>,
    is_listed: bool,
}

impl ReportTally {
    pub fn new(state: &TenantState) -> Self {
        let committees = state.live_roots().flat_map(|root| &root.committees).map(|committee| committee.spec.clone());
        let committees: Vec<CommitteeSpec> = committees.collect();
        let pending = committees.iter().flat_map(|spec| &spec.members).copied().collect();
        Self { committees, pending, agreed: BTreeSet::new(), waiting: BTreeSet::new(), is_listed: false }
    }

    /// Records a verdict, unless its node is no custodian or has answered.
    pub fn receive(&mut self, from: NodeId, verdict: &Verdict) {
        match verdict {
            _ if !self.pending.remove(&from) => {}
            Verdict::Voted => _ = self.agreed.insert(from),
            Verdict::No(refusal) if refusal.hint() == Some(Reason::AwaitsSilence) => _ = self.waiting.insert(from),
            Verdict::No(refusal) => self.is_listed |= refusal.hint() == Some(Reason::AwaitsAdmins),
            Verdict::Partial(_) | Verdict::Counted(_) => {}
        }
    }

    /// Returns true if every quorum contains an honest custodian that has heard of the machine.
    pub fn is_heard(&self) -> bool {
        let heard = |spec: &CommitteeSpec| spec.members.iter().filter(|member| self.agreed.contains(member)).count();
        self.committees.iter().any(|spec| heard(spec) >= spec.quorum().to_survey())
    }

    /// Returns true if enough custodians are ready to vote for a claim.
    pub fn is_ready(&self) -> bool {
        self.is_quorum(&self.agreed)
    }

    /// Returns what a claim waits for, unless no custodian has noted it.
    pub fn awaited(&self) -> Option<Awaited> {
        match &self.agreed | &self.waiting {
            willing if self.is_quorum(&willing) => Some(Awaited::Silence),
            willing => (self.is_listed || !willing.is_empty()).then_some(Awaited::Admins),
        }
    }

    /// Returns true if these nodes could transfer a key.
    pub fn is_quorum(&self, nodes: &BTreeSet<NodeId>) -> bool {
        is_transfer_quorum(&self.committees.iter().collect::<Vec<_>>(), nodes)
    }
}
