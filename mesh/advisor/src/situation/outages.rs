//! The rows about the loss of a node, or of all nodes of a provider.

use std::collections::BTreeSet;

use super::losses::{Finding, Survives};
use super::{Member, Operation, Situation, Verdict};

/// The operations that the rows report, the least important first.
const REPORTED: [(Operation, Survives); 7] = [
    (Operation::NewDisk, Survives::Partly),
    (Operation::ShareChange, Survives::Partly),
    (Operation::RightsChange, Survives::Partly),
    (Operation::ApprovedRelease, Survives::No),
    (Operation::OldRelease, Survives::No),
    (Operation::LeasedRelease, Survives::No),
    (Operation::BlindRelease, Survives::No),
];

/// An operation that has stopped, by its place in [`REPORTED`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Outage(usize);

impl Outage {
    fn survives(self) -> Survives {
        REPORTED[self.0].1
    }

    fn finding(self, when: &str) -> Finding {
        (self.survives(), format!("{} {when}", REPORTED[self.0].0.stop()))
    }
}

impl Situation {
    /// Returns true if key releases depend on nodes that may have just failed.
    pub fn are_releases_in_doubt(&self) -> bool {
        self.releases().chain([Operation::OldRelease]).any(|operation| self.works(operation) == Verdict::Unknown)
    }

    /// Describes the most important operation that has stopped since an earlier situation.
    pub(super) fn outage_since(&self, earlier: &Self) -> Option<Finding> {
        let worse = self.outage().filter(|now| Some(*now) > earlier.outage());
        worse.map(|outage| outage.finding("AT ONCE, even without a further loss"))
    }

    pub(super) fn without_node(&self) -> Option<Finding> {
        let nodes = self.nodes().filter(|node| node.serves());
        self.without_any(nodes.map(|lost| ("one node", self.without(|node| node.node == lost.node))).collect())
    }

    pub(super) fn without_provider(&self) -> Option<Finding> {
        let providers = BTreeSet::from_iter(self.nodes().map(|node| node.provider.as_str()));
        let without = |lost: &str| self.without(|node: &Member| node.provider == lost);
        self.without_any(providers.into_iter().map(|lost| (lost, without(lost))).collect())
    }

    /// Returns the worst of the situations after these named losses.
    fn without_any(&self, losses: Vec<(&str, Self)>) -> Option<Finding> {
        if self.voters.is_empty() && self.roots.is_empty() {
            return None;
        }
        let (present, outages) =
            (self.outage(), Vec::from_iter(losses.iter().map(|(name, after)| (*name, after.outage()))));
        let worst = outages.iter().map(|(_, outage)| *outage).fold(present, Ord::max);
        let in_doubt = losses.iter().filter(|_| !self.seen.doubtful.is_empty());
        let feared = in_doubt.map(|(_, after)| after.at_worst().outage()).fold(worst, Ord::max);
        if feared.map(Outage::survives) > worst.map(Outage::survives) {
            return Some((Survives::Unknown, "it depends on nodes that did not answer".to_owned()));
        }
        Some(match worst {
            Some(outage) if worst == present => outage.finding("even without a further loss"),
            Some(outage) => {
                let mut names = Vec::from_iter(outages.iter().filter(|(_, one)| *one == worst).map(|(name, _)| *name));
                names.dedup();
                outage.finding(&format!("without {}", names.join(" or ")))
            }
            None => (Survives::Yes, "key releases and changes continue".to_owned()),
        })
    }

    /// Returns the most important operation that has stopped.
    fn outage(&self) -> Option<Outage> {
        let is_used = |operation: Operation| {
            ![Operation::LeasedRelease, Operation::ApprovedRelease].contains(&operation)
                || self.releases().any(|used| used == operation)
        };
        REPORTED
            .iter()
            .rposition(|(operation, _)| is_used(*operation) && self.shortfall(*operation).is_some())
            .map(Outage)
    }
}
