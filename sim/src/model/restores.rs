//! Restores: a document continues on new nodes from the last block in a backup, once more than half of the admins after that
//! block have signed this. The named nodes agree on the next block, and all earlier nodes count as lost.
//!
//! The oracle knows no competing restores, and no old nodes that return with later blocks.

use std::collections::BTreeSet;

use keymesh_wire::body::{Body, Restore};
use keymesh_wire::ids::NodeId;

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
    /// True if approvals have ended whose authors had not seen it.
    pub ends_approvals: bool,
}

/// Returns the restore that continues from the last block, if enough admins support one.
pub(super) fn due<'l>(log: &'l StatementLog, known: &Set, last: &Settled) -> Option<(usize, &'l Restore)> {
    let block = log.id(last.proposal().filter(|_| last.is_at_level_3)?);
    log.of_kind("restore").filter(|place| known.has(*place)).find_map(|place| match log.body(place) {
        Some(Body::Restore(restore)) if restore.block == block && last.has_majority(log, known, place) => {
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
    let (nodes, ends_approvals) = (restore.nodes.clone(), last.is_at_level_4);
    next.restored = Some(Restored { place, nodes, left_behind, ends_approvals });
    next
}
