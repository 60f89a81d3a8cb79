//! The operations that stop without a node, or without all nodes of a provider.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::ids::NodeId;
use keymesh_wire::quorum::Quorum;

use super::{Observations, Reserves, Survives, Verdict};

/// An operation that needs nodes. Later variants matter more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outage {
    NewDisks,
    Changes,
    LeasedKeys,
    Releases,
}

impl Outage {
    fn survives(self) -> Survives {
        match self {
            Self::NewDisks | Self::Changes => Survives::Partly,
            Self::LeasedKeys | Self::Releases => Survives::No,
        }
    }

    fn verdict(self, when: &str) -> Verdict {
        let what = match self {
            Self::NewDisks => "new disks wait for a backup",
            Self::Changes => "changes stop",
            Self::LeasedKeys => "releases of leased keys stop",
            Self::Releases => "key releases stop",
        };
        (self.survives(), format!("{what} {when}"))
    }
}

impl Reserves {
    /// Returns true if key releases depend on nodes that may have just failed.
    pub fn are_releases_in_doubt(&self, seen: &Observations) -> bool {
        let worst = self.outage(&seen.doubtful, seen);
        worst >= Some(Outage::LeasedKeys) && worst > self.outage(&BTreeSet::new(), seen)
    }

    /// Describes the most important operation that has stopped since an earlier state.
    pub(super) fn outage_since(&self, earlier: &Self, seen: &Observations) -> Option<Verdict> {
        let [before, after] = [earlier, self].map(|one| one.outage(&BTreeSet::new(), seen));
        after.filter(|_| after > before).map(|outage| outage.verdict("AT ONCE, even without a further loss"))
    }

    pub(super) fn without_node(&self, seen: &Observations) -> Option<Verdict> {
        self.without_any(&Vec::from_iter(self.working().map(|node| ("one node", BTreeSet::from([*node])))), seen)
    }

    pub(super) fn without_provider(&self, seen: &Observations) -> Option<Verdict> {
        let mut providers: BTreeMap<&str, BTreeSet<NodeId>> = BTreeMap::new();
        for (node, member) in &self.nodes {
            providers.entry(&member.provider).or_default().insert(*node);
        }
        self.without_any(&Vec::from_iter(providers), seen)
    }

    /// Returns the worst result of losing one of these named sets of nodes.
    fn without_any(&self, parts: &[(&str, BTreeSet<NodeId>)], seen: &Observations) -> Option<Verdict> {
        if self.voters.is_empty() && self.roots.is_empty() {
            return None;
        }
        let present = self.outage(&BTreeSet::new(), seen);
        let worst = parts.iter().map(|(_, lost)| self.outage(lost, seen)).fold(present, Ord::max);
        let feared = parts.iter().map(|(_, lost)| self.outage(&(lost | &seen.doubtful), seen)).fold(worst, Ord::max);
        if feared.map(Outage::survives) > worst.map(Outage::survives) {
            return Some((Survives::Unknown, "it depends on nodes that did not answer".to_owned()));
        }
        Some(match worst {
            Some(outage) if worst == present => outage.verdict("even without a further loss"),
            Some(outage) => {
                let causes = parts.iter().filter(|(_, lost)| self.outage(lost, seen) == worst);
                let mut names: Vec<&str> = causes.map(|(name, _)| *name).collect();
                names.dedup();
                outage.verdict(&format!("without {}", names.join(" or ")))
            }
            None => (Survives::Yes, "key releases and changes continue".to_owned()),
        })
    }

    /// Returns the most important operation that stops without these nodes.
    fn outage(&self, lost: &BTreeSet<NodeId>, seen: &Observations) -> Option<Outage> {
        let left: BTreeSet<NodeId> = self.working().filter(|node| !lost.contains(node)).copied().collect();
        let mut worst = None;
        let mut stop_if = |is_short: bool, outage| worst = worst.max(is_short.then_some(outage));
        for root in &self.roots {
            let able = &left - &root.hindered;
            for committee in &root.committees {
                let able = committee.members.iter().filter(|node| able.contains(node)).count();
                stop_if(able < committee.quorum().to_open(), Outage::Releases);
                stop_if(!root.is_retired && able < committee.quorum().to_agree(), Outage::Changes);
            }
            stop_if(root.terms.iter().any(|servers| servers.is_disjoint(&left)), Outage::Releases);
        }
        let votes = self.voters.intersection(&left).count();
        stop_if(!self.voters.is_empty() && votes < Quorum::of_voters(self.voters.len()).to_agree(), Outage::Changes);
        stop_if(self.has_leased_keys && !left.iter().any(|node| self.nodes[node].is_lessee), Outage::LeasedKeys);
        stop_if(
            self.lacks_confirmations(seen, |node, destinations| left.contains(node) && destinations > 0),
            Outage::NewDisks,
        );
        worst
    }
}
