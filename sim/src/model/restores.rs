//! Restores: a document continues on new nodes from the last block in a backup, once more than half of the admins after that
//! block have signed this. The named nodes agree on the next block, and all earlier nodes count as lost.
//!
//! A restore that names the heads of its backup raises the tenant to level 5. For these statements and their ancestors, the
//! earlier nodes still count.
//!
//! The oracle knows no competing restores, and no old nodes that return with later blocks.

use std::collections::BTreeSet;

use keymesh_wire::body::{Body, Restore};
use keymesh_wire::ids::NodeId;
use keymesh_wire::time::WallTime;

use super::blocks::{Settled, after};
use super::statement_log::{Set, StatementLog};
use super::voters::without_shares;

/// The restore that a document followed.
#[derive(Debug, Clone)]
pub struct Restored {
    /// The statement that proposed it.
    pub place: usize,
    pub nodes: Vec<NodeId>,
    /// The nodes before it, which never count again.
    pub left_behind: BTreeSet<NodeId>,
    /// The statements up to the heads that it names.
    pub kept: Set,
    /// From level 5 on, the time of the backup's last block. A destruction that erases later only suspends its key.
    pub returned_to: Option<WallTime>,
    /// True if approvals have ended whose authors had not seen it.
    pub ends_approvals: bool,
}

/// Returns the restore that continues from the last block, if enough admins support one.
pub(super) fn due<'l>(log: &'l StatementLog, known: &Set, last: &Settled) -> Option<(usize, &'l Restore)> {
    let block = log.id(last.proposal().filter(|_| last.is_at_level_3)?);
    log.of_kind("restore").filter(|place| known.has(*place)).find_map(|place| match log.body(place) {
        Some(Body::Restore(restore)) if restore.block == block && last.majority_since(log, known, place).is_some() => {
            Some((place, restore))
        }
        _ => None,
    })
}

/// Returns the result of the blocks after a restore.
pub(super) fn follow(log: &StatementLog, last: &Settled, (place, restore): (usize, &Restore)) -> Settled {
    let mut left_behind: BTreeSet<NodeId> = after(log, last, |rights| {
        rights.nodes().into_keys().chain(rights.admissions(rights.now()).into_keys()).collect()
    });
    left_behind.extend(last.members().chain(&last.enrollers));
    left_behind.extend(last.left_behind());
    left_behind.retain(|node| !restore.nodes.contains(node));
    let mut next = last.clone();
    next.voters = vec![without_shares(restore.nodes.clone())];
    let mut kept = Set::default();
    for head in restore.heads.iter().flatten().filter_map(|head| log.place(head)) {
        kept.add(log.ancestors(head));
        kept.insert(head);
    }
    next.is_at_level_5 |= restore.heads.is_some();
    next.is_at_level_4 |= next.is_at_level_5;
    let (returned_to, ends_approvals) = (next.is_at_level_5.then(|| last.time_after(None)), next.is_at_level_4);
    next.restored =
        Some(Restored { place, nodes: restore.nodes.clone(), left_behind, kept, returned_to, ends_approvals });
    next
}
