//! The continuous backups that remain without one destination or recipient. Each node's backup has all of its documents.

use std::collections::BTreeSet;

use keymesh_wire::ids::NodeId;

use super::{Observations, Reserves, Survives, Verdict};
use crate::conditions::BackupProgress;

/// The number of lessees from which an agent needs a leased key for a new key slot, unless the tenant has only one.
const AGREEING_LESSEES: usize = 2;

impl Reserves {
    /// Returns true if too few nodes write the backup that new disks wait for.
    pub fn do_new_disks_wait(&self, seen: &Observations) -> bool {
        self.lacks_confirmations(seen, |_, destinations| destinations > 0)
    }

    /// Returns true if too few nodes confirm a required backup: custodians for quorum keys, or lessees for leased ones. `confirms` gets
    /// a node and the number of its usable destinations. A node whose backups are unknown has any number.
    pub(super) fn lacks_confirmations(&self, seen: &Observations, confirms: impl Fn(&NodeId, usize) -> bool) -> bool {
        let Some(required) = &self.required_backup else { return false };
        let is_usable = |backup: &&BackupProgress| {
            !backup.is_late() && backup.recipients.as_ref().is_none_or(|all| all.contains(&required.recipient))
        };
        let usable =
            |node: &NodeId| seen.backups.get(node).map_or(usize::MAX, |all| all.iter().filter(is_usable).count());
        let mut committees = self.roots.iter().filter(|root| !root.is_retired).flat_map(|root| {
            root.committees.get(usize::from(required.committee)).map_or(&root.committees[..], std::slice::from_ref)
        });
        let confirming = |nodes: &[NodeId]| nodes.iter().filter(|node| confirms(node, usable(node))).count();
        let lessees = Vec::from_iter(self.nodes.iter().filter(|(_, member)| member.is_lessee).map(|(node, _)| *node));
        let lacks_lessees = confirming(&lessees) < lessees.len().min(AGREEING_LESSEES);
        if self.leases_all_keys {
            return lacks_lessees;
        }
        self.has_leased_keys && lacks_lessees || committees.any(|one| confirming(&one.members) < one.quorum().to_open())
    }

    pub(super) fn without_destination(&self, seen: &Observations) -> Verdict {
        let writers = self.current_backups(seen);
        match writers.iter().map(Vec::len).max() {
            None => self.without_backups(seen),
            Some(1) if writers.len() > 1 => {
                (Survives::Unknown, "each node has one working destination, which may be the same".to_owned())
            }
            Some(1) => self.unless_unknown(seen, "only one destination has a current backup"),
            Some(_) if self.lacks_confirmations(seen, |_, destinations| destinations > 1) => (
                Survives::Partly,
                "new disks may wait, because too few nodes write the required backup to two destinations".to_owned(),
            ),
            Some(most) => {
                let nodes = writers.iter().filter(|backups| backups.len() == most).count();
                reported(&format!("{most} destinations have a current backup"), nodes)
            }
        }
    }

    pub(super) fn without_recipient(&self, seen: &Observations) -> Verdict {
        let writers = self.current_backups(seen);
        let backups = writers.concat();
        let recipients: BTreeSet<_> = backups.iter().flat_map(|backup| backup.recipients.iter().flatten()).collect();
        match recipients.len() {
            _ if backups.is_empty() => self.without_backups(seen),
            keys @ 2.. => {
                let nodes = recipients.iter().map(|key| {
                    let has_key =
                        |backup: &&BackupProgress| backup.recipients.as_ref().is_some_and(|all| all.contains(*key));
                    writers.iter().filter(|backups| backups.iter().any(has_key)).count()
                });
                reported(&format!("{keys} keys each open a current backup"), nodes.min().unwrap_or_default())
            }
            _ if backups.iter().any(|backup| backup.recipients.is_none()) => {
                (Survives::Unknown, "some nodes do not report their recipients".to_owned())
            }
            _ => self.unless_unknown(seen, "only one key opens the continuous backups"),
        }
    }

    /// Returns the current backups of each node that has any.
    fn current_backups<'s>(&self, seen: &'s Observations) -> Vec<Vec<&'s BackupProgress>> {
        let known = self.working().filter_map(|node| seen.backups.get(node));
        let current = known.map(|all| Vec::from_iter(all.iter().filter(|backup| backup.is_current())));
        current.filter(|current| !current.is_empty()).collect()
    }

    fn without_backups(&self, seen: &Observations) -> Verdict {
        let has_destinations = self.working().filter_map(|node| seen.backups.get(node)).any(|all| !all.is_empty());
        match self.unless_unknown(seen, "no node has a current continuous backup") {
            (Survives::No, _) if self.has_backup_file && !has_destinations => {
                (Survives::Unknown, "there are only backup files, which the mesh cannot see".to_owned())
            }
            verdict => verdict,
        }
    }

    /// Returns a weakness, unless further backups may exist.
    fn unless_unknown(&self, seen: &Observations, weakness: &str) -> Verdict {
        let is_starting = |backup: &BackupProgress| backup.reach.is_none() && !backup.is_late();
        let known: Option<Vec<_>> = self.working().map(|node| seen.backups.get(node)).collect();
        let (survives, reason) = match known.map(|all| all.into_iter().flatten().any(is_starting)) {
            None => (Survives::Unknown, "it depends on the backups of other nodes"),
            Some(true) => (Survives::Unknown, "nodes are still writing their first backups since they started"),
            Some(false) => (Survives::No, weakness),
        };
        (survives, reason.to_owned())
    }
}

/// Returns a good result with the number of nodes that claim it, because nothing here reads a backup.
fn reported(claim: &str, nodes: usize) -> Verdict {
    let source = if nodes == 1 { "only one node".to_owned() } else { format!("{nodes} nodes") };
    (Survives::Yes, format!("{claim}, according to {source}"))
}
