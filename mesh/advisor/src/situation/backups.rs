//! The continuous backups that remain without one destination or recipient. Each node's backup has all of its documents.

use std::collections::BTreeSet;

use super::losses::{Finding, Survives};
use super::{Member, Need, Operation, Part, Situation};
use crate::conditions::BackupProgress;

impl Situation {
    /// Returns true if too few nodes write the backup that new disks wait for, even if all of them run.
    pub fn do_new_disks_wait(&self) -> bool {
        self.confirmations(|node| self.usable_destinations(node) > 0).iter().any(|need| need.spare().is_none())
    }

    /// Returns the groups that have to confirm a required backup. A node counts if it serves, and has this many destinations.
    pub(super) fn writers(&self, destinations: usize) -> Vec<Need<'_>> {
        self.confirmations(|node| node.serves() && self.usable_destinations(node) >= destinations)
    }

    /// Returns the custodians that confirm a required backup for quorum keys, and the lessees that do so for leased ones.
    fn confirmations(&self, confirms: impl Fn(&Member) -> bool) -> Vec<Need<'_>> {
        let Some(required) = &self.required_backup else { return Vec::new() };
        let need = |nodes: &mut dyn Iterator<Item = &Member>, needed| Need {
            part: Part::Writers,
            able: nodes.filter(|node| confirms(node)).count(),
            needed,
        };
        let roots = self.roots_for(Operation::NewDisk).into_iter().filter(|_| !self.keys.are_all_leased);
        let committees = roots.flat_map(|root| {
            root.committees.get(usize::from(required.committee)).map_or(&root.committees[..], std::slice::from_ref)
        });
        let custodians = committees.map(|one| need(&mut one.members.iter(), one.needs(Operation::NewDisk)));
        let lessees = || need(&mut self.nodes().filter(|node| node.is_lessee), self.agreeing_lessees());
        custodians.chain(self.formats_leased_keys().then(lessees)).collect()
    }

    /// Counts the destinations to which a node writes the required backup. A node whose backups are unknown has any number.
    fn usable_destinations(&self, node: &Member) -> usize {
        let is_usable = |backup: &&BackupProgress| {
            let both = backup.recipients.as_ref().zip(self.required_backup.as_ref());
            !backup.is_late() && both.is_none_or(|(all, required)| all.contains(&required.recipient))
        };
        self.seen.backups.get(&node.node).map_or(usize::MAX, |all| all.iter().filter(is_usable).count())
    }

    /// Returns the backups of each node that serves; `None` for one that did not report them.
    fn reported_backups(&self) -> impl Iterator<Item = Option<&Vec<BackupProgress>>> {
        self.nodes().filter(|node| node.serves()).map(|node| self.seen.backups.get(&node.node))
    }

    pub(super) fn without_destination(&self) -> Finding {
        let writers = self.current_backups();
        match writers.iter().map(Vec::len).max() {
            None => self.without_backups(),
            Some(1) if writers.len() > 1 => {
                (Survives::Unknown, "each node has one working destination, which may be the same".to_owned())
            }
            Some(1) => self.unless_unknown("only one destination has a current backup"),
            Some(_)
                if self
                    .confirmations(|node| self.usable_destinations(node) > 1)
                    .iter()
                    .any(|need| need.spare().is_none()) =>
            {
                (
                    Survives::Partly,
                    "new disks may wait, because too few nodes write the required backup to two destinations"
                        .to_owned(),
                )
            }
            Some(most) => {
                let nodes = writers.iter().filter(|backups| backups.len() == most).count();
                reported(&format!("{most} destinations have a current backup"), nodes)
            }
        }
    }

    pub(super) fn without_recipient(&self) -> Finding {
        let writers = self.current_backups();
        let backups = writers.concat();
        let recipients: BTreeSet<_> = backups.iter().flat_map(|backup| backup.recipients.iter().flatten()).collect();
        match recipients.len() {
            _ if backups.is_empty() => self.without_backups(),
            2.. if recipients.iter().filter(|key| !self.offline_keys.contains(key)).count() == 1 => (
                Survives::Partly,
                "only one key can prune the backups, because the others belong to recovery holders".to_owned(),
            ),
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
            _ => self.unless_unknown("only one key opens the continuous backups"),
        }
    }

    /// Returns the current backups of each node that has any.
    fn current_backups(&self) -> Vec<Vec<&BackupProgress>> {
        let known = self.reported_backups().flatten();
        let current = known.map(|all| Vec::from_iter(all.iter().filter(|backup| backup.is_current())));
        current.filter(|current| !current.is_empty()).collect()
    }

    fn without_backups(&self) -> Finding {
        let has_destinations = self.reported_backups().flatten().any(|all| !all.is_empty());
        match self.unless_unknown("no node has a current continuous backup") {
            (Survives::No, _) if self.has_backup_file && !has_destinations => {
                (Survives::Unknown, "there are only backup files, which the mesh cannot see".to_owned())
            }
            finding => finding,
        }
    }

    /// Returns a weakness, unless further backups may exist.
    fn unless_unknown(&self, weakness: &str) -> Finding {
        let is_starting = |backup: &BackupProgress| backup.reach.is_none() && !backup.is_late();
        let known: Option<Vec<_>> = self.reported_backups().collect();
        let (survives, reason) = match known.map(|all| all.into_iter().flatten().any(is_starting)) {
            None => (Survives::Unknown, "it depends on the backups of other nodes"),
            Some(true) => (Survives::Unknown, "nodes are still writing their first backups since they started"),
            Some(false) => (Survives::No, weakness),
        };
        (survives, reason.to_owned())
    }
}

/// Returns a good result with the number of nodes that claim it, because nothing here reads a backup.
fn reported(claim: &str, nodes: usize) -> Finding {
    let source = if nodes == 1 { "only one node".to_owned() } else { format!("{nodes} nodes") };
    (Survives::Yes, format!("{claim}, according to {source}"))
}
