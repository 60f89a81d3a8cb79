//! Restores: a document whose nodes are lost continues on new ones, from the last block in a backup.
//!
//! A [`Restore`] needs more than half of the admins after that block. The nodes that it names agree on the next blocks, and
//! all nodes before them count as lost.
//!
//! The backup also has statements that no block contains, such as the votes for a machine that enrolled minutes before. A
//! restore names their *heads*. Exactly these statements keep counting, whatever thieves sign with the old keys later.
//!
//! Making them final with each backup instead would need working voters, and would not help earlier backups. A restore
//! of the mesh names no heads, because released agents read it.
//!
//! Old nodes can return with blocks that the backup lacks. A replica with such blocks follows a restore only if more than
//! half of the admins after the last of them support it, too. Otherwise, former admins could use an old backup to undo their
//! removal.
//!
//! A replica that followed a restore always follows it again ([`super::remembered_chain`]). Otherwise, thieves of old nodes
//! could undo it: they add a block to the old chain that suspends the admins who signed the restore. A new replica sees both
//! chains. It follows the restore if more than half of the nodes that it trusts confirm that they do. In the mesh's own
//! document, the operator who admits a node authenticates the restores.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CommitteeSpec, Restore};
use keymesh_wire::ids::{NodeId, PrincipalId, StatementId};
use keymesh_wire::quorum::majority;
use keymesh_wire::time::WallTime;

use super::voters::without_root;
use super::{Authority, AuthorityState, Rule, Viewpoint};
use crate::archive::record;
use crate::state::graph::{AncestorSet, Index};
use crate::state::tenant::Root;

/// The restores of a document.
#[derive(Debug, Clone, Default)]
pub struct Restores {
    /// The restores that the document followed, in order.
    followed: Vec<Index>,
    last: Option<Restore>,
    /// The restores that override the blocks after the one that they name, because enough admins after these blocks support
    /// them, or because an operator authenticated them.
    preferred: BTreeSet<StatementId>,
    /// The restores that each node confirms to follow.
    confirmed: BTreeMap<NodeId, BTreeSet<StatementId>>,
    left_behind: BTreeSet<NodeId>,
    /// The active admins after the block from which the last restore continues.
    admins: BTreeSet<PrincipalId>,
    /// True if [`Rule::RESTORES_MAY_LACK_DENIALS`] applied to the last restore. A later level changes nothing about it.
    may_lack_denials: bool,
    /// For each replaced node, the number of the last block before its restore.
    left_after: BTreeMap<NodeId, u32>,
    /// The statements that a backup had in no block, by the number of its last block. Only restores with heads have an entry.
    kept: BTreeMap<u32, BTreeSet<Index>>,
    /// The restores to which [`Rule::RESTORES_RETURN_TO_THE_BACKUP`] applied, each with the number of its last block.
    returned: BTreeMap<Index, u32>,
}

record!(Restores {
    followed,
    last,
    preferred,
    confirmed,
    left_behind,
    admins,
    may_lack_denials,
    left_after,
    kept,
    returned
});

impl Restores {
    /// Returns the restore that the document followed last.
    pub fn last(&self) -> Option<&Restore> {
        self.last.as_ref()
    }

    /// Returns the nodes that restores replaced. They never count again.
    pub fn left_behind(&self) -> &BTreeSet<NodeId> {
        &self.left_behind
    }

    /// Returns the admins who could sign denials after the backup from which the document was last restored.
    pub fn admins(&self) -> &BTreeSet<PrincipalId> {
        &self.admins
    }

    /// Returns true if the last restore waits for every admin, and ended all approvals.
    pub fn may_lack_denials(&self) -> bool {
        self.may_lack_denials
    }

    /// Returns true if a restore replaced a node, as seen from `at`. For the statements in its backup, it did not.
    pub(super) fn has_replaced(&self, node: &NodeId, at: Viewpoint<'_>) -> bool {
        let is_in_backup = |index: &Index| self.backup_of(node).is_some_and(|(_, kept)| kept.contains(index));
        self.left_behind.contains(node) && !matches!(at, Viewpoint::Before(index) if is_in_backup(&index))
    }

    /// Returns the last block and the further statements of the backup with which a node was replaced, if it names its heads.
    fn backup_of(&self, node: &NodeId) -> Option<(&u32, &BTreeSet<Index>)> {
        self.kept.get_key_value(self.left_after.get(node)?)
    }

    /// Returns the number of the last block before the last restore, if [`Rule::RESTORES_RETURN_TO_THE_BACKUP`] applied to it.
    pub(in crate::state) fn returned_to(&self) -> Option<u32> {
        self.returned.get(self.followed.last()?).copied()
    }

    /// Returns true if a node has confirmed that it follows this restore.
    pub fn is_confirmed_by(&self, node: &NodeId, restore: &StatementId) -> bool {
        self.confirmed.get(node).is_some_and(|confirmed| confirmed.contains(restore))
    }

    pub(in crate::state) fn followed(&self) -> &[Index] {
        &self.followed
    }

    /// Records that a node confirms to follow this restore.
    pub(super) fn confirm(&mut self, node: NodeId, restore: StatementId) {
        self.confirmed.entry(node).or_default().insert(restore);
    }

    pub(super) fn prefer_only(&mut self, restores: BTreeSet<StatementId>) {
        self.preferred = restores;
    }
}

impl AuthorityState {
    /// Returns the state from which to evaluate all statements again.
    pub(in crate::state) fn begin_again(&self) -> Self {
        let mut state = Self::default();
        state.blocks.trust_first_block(self.blocks.trust().clone());
        state.blocks.remembered = self.blocks.remembered.begin_again();
        state.blocks.restores.preferred.clone_from(&self.blocks.restores.preferred);
        state
    }

    /// Lets the next evaluation of all statements follow this restore instead of the blocks after it.
    pub(in crate::state) fn prefer(&mut self, restore: StatementId) {
        self.blocks.restores.preferred.insert(restore);
    }

    /// Returns true if anyone proposed a restore of the document.
    pub(in crate::state) fn has_restores(&self) -> bool {
        !self.index.restore.is_empty()
    }
}

impl Authority<'_> {
    /// Returns the next restore to follow: one from the last block that enough admins support. Of several, the newest that is
    /// trusted comes first, or else the earliest, because there may be blocks after it.
    pub(super) fn next_restore(&self) -> Option<Index> {
        if self.index.restore.is_empty() || !self.has(Rule::RESTORES) {
            return None;
        }
        let (last, restores) = (self.blocks.last()?.proposal, &self.blocks.restores);
        let is_from_here = |index: &Index| self.restore(*index).is_some_and(|restore| restore.block == last);
        let before = restores.followed.last().filter(|index| is_from_here(index)).map(|index| self.age(*index));
        // Signatures before the last restore do not count. Otherwise, one admin could return to an earlier one.
        let is_next = |index: &Index| {
            is_from_here(index)
                && self.can_follow(*index)
                && before.is_none_or(|before| before < self.age(*index))
                && self.restore(*index) != restores.last()
        };
        let next = self.index.restore.values().map(|equal| equal.iter().copied().filter(is_next).collect::<Vec<_>>());
        let due = next.filter(|equal| self.have_majority(equal.iter().copied()));
        let due: Vec<Index> = due.flatten().collect();
        let newest = |is_trusted: fn(&Self, Index) -> bool| {
            due.iter().copied().filter(|index| is_trusted(self, *index)).max_by_key(|index| self.age(*index))
        };
        let trusted = newest(Self::is_preferred).or_else(|| newest(Self::is_confirmed));
        trusted.or_else(|| due.iter().copied().min_by_key(|index| self.age(*index)))
    }

    /// Returns a restore that the document did not follow, because it had later blocks, but that enough admins after the last
    /// of them support.
    pub(in crate::state) fn overdue_restore(&self) -> Option<StatementId> {
        let last = self.blocks.last().filter(|_| !self.blocks.remembered.is_replaying)?.proposal;
        let restores = &self.blocks.restores;
        let is_done = |index: &Index| restores.followed.contains(index) || self.is_preferred(*index);
        let is_overdue = |index: &Index| {
            let from = self.restore(*index).map(|restore| restore.block).filter(|block| *block != last);
            from.and_then(|block| self.graph.get(&block)).is_some_and(|block| self.blocks.has_block(block))
                && self.can_follow(*index)
        };
        let new = self.index.restore.values().filter(|equal| !equal.iter().any(is_done));
        let supported = new.filter(|equal| self.have_majority(equal.iter().copied()) || self.is_completed(equal));
        let overdue = supported.filter_map(|equal| equal.first().copied()).find(is_overdue);
        overdue.map(|index| self.graph.entries()[index].statement.id())
    }

    /// Returns true if more than half of the admins have confirmed these equal restores, each after seeing their majority. A
    /// forgotten signature does not help a thief here, because an honest admin has seen the restore in effect.
    fn is_completed(&self, equal: &[Index]) -> bool {
        let restore =
            equal.first().and_then(|index| self.restore(*index)).filter(|_| self.has(Rule::COMPLETED_RESTORES_STAY));
        let Some(confirmation) = restore.map(|restore| Body::Resubmitted(restore.block)) else { return false };
        let statement = |index: Index| &self.graph.entries()[index].statement;
        let are_majority = |statements: &mut dyn Iterator<Item = Index>| {
            let authors: BTreeSet<PrincipalId> = statements.map(|index| statement(index).author()).collect();
            self.blocks.active_admins().filter(|admin| authors.contains(admin)).count()
                >= majority(self.blocks.admins().count())
        };
        let signatures = equal.iter().flat_map(|proposal| self.all_endorsements(*proposal).chain([*proposal]));
        let signatures: Vec<Index> =
            signatures.filter(|signature| !self.is_withdrawn(*signature, Viewpoint::End)).collect();
        let confirms = |index: &Index| {
            statement(*index).body() == Some(&confirmation)
                && are_majority(
                    &mut signatures.iter().copied().filter(|signature| self.graph.precedes(*signature, *index)),
                )
        };
        are_majority(&mut signatures.iter().copied())
            && are_majority(&mut self.graph.frame().iter().copied().filter(confirms))
    }

    /// Returns true if the document has all heads that a restore names. A restore of the mesh must name none.
    pub(super) fn can_follow(&self, restore: Index) -> bool {
        let heads = self.restore(restore).and_then(|restore| restore.heads.as_ref());
        heads.is_none_or(|heads| self.is_tenant() && heads.iter().all(|head| self.graph.contains(head)))
    }

    pub(super) fn is_preferred(&self, restore: Index) -> bool {
        self.blocks.restores.preferred.contains(&self.graph.entries()[restore].statement.id())
    }

    /// Returns true if more than half of the nodes that this one trusts, and that have the document, follow this restore.
    pub(super) fn is_confirmed(&self, restore: Index) -> bool {
        let restores = self.blocks.restores();
        let is_equal = |other: &StatementId| {
            self.graph.index(other).is_some_and(|other| self.restore(other) == self.restore(restore))
        };
        let follows = |node: &&NodeId| restores.confirmed.get(*node).is_some_and(|all| all.iter().any(is_equal));
        let trusted: Vec<&NodeId> = self.blocks.trusted_holders().collect();
        2 * trusted.iter().copied().filter(follows).count() > trusted.len()
    }

    /// Returns true if the document follows other restores than most of the nodes that this one trusts.
    pub(in crate::state) fn follows_other_restores(&self) -> bool {
        let followed = self.blocks.restores.followed();
        let is_missed = |equal: &Vec<Index>| {
            !equal.iter().any(|restore| followed.contains(restore)) && equal.iter().any(|one| self.is_confirmed(*one))
        };
        followed.last().is_some_and(|last| !self.is_confirmed(*last)) || self.index.restore.values().any(is_missed)
    }

    /// Returns true if a trusted restore continues from this block or a later one.
    pub(super) fn leads_to_restore(&self, block: &StatementId) -> bool {
        let Some(block) = self.graph.index(block) else { return false };
        let restores = self.index.restore.values().flatten().copied();
        let trusted = restores.filter(|restore| self.is_preferred(*restore) || self.is_confirmed(*restore));
        let mut from = trusted.filter_map(|restore| self.graph.index(&self.restore(restore)?.block));
        from.any(|last| last == block || self.graph.ancestors(last).contains(&block))
    }

    /// Lets the nodes in a restore agree on the next block.
    pub(super) fn follow(&mut self, index: Index) {
        let Some(restore) = self.restore(index).cloned() else { return };
        // Otherwise, the result would depend on which later removals a node has when it follows the restore.
        self.held.to_mut().blocks.consider_only_final(restore.heads.is_some());
        let mut before: BTreeSet<NodeId> = match self.placed.is_empty() {
            true => self.members(Viewpoint::End).into_keys().collect(),
            false => self.placed(Viewpoint::End).into_keys().collect(),
        };
        self.held.to_mut().blocks.consider_only_final(false);
        // If this corrects a restore from the same block, the nodes that only that one named have decided nothing, and can
        // still be admitted.
        if self.blocks.restores.last().is_none_or(|last| last.block != restore.block) {
            before.extend(self.blocks.voters().iter().flat_map(|committee| &committee.members));
        }
        before.extend(self.blocks.enrollers());
        let voters = vec![without_root(restore.nodes.clone())];
        let kept = restore.heads.as_ref().map(|heads| self.open_up_to(heads));
        self.held.to_mut().blocks.raise(kept.as_ref().map(|_| Rule::RESTORES_RETURN_TO_THE_BACKUP.level()));
        let (admins, may_lack_denials) =
            (self.blocks.active_admins().collect(), self.has(Rule::RESTORES_MAY_LACK_DENIALS));
        let (number, returns) = (self.blocks.number(), self.has(Rule::RESTORES_RETURN_TO_THE_BACKUP));
        let id = self.graph.entries()[index].statement.id();
        let blocks = &mut self.held.to_mut().blocks;
        blocks.remembered.follow(id);
        blocks.set_voters(voters);
        let restores = &mut blocks.restores;
        restores.left_behind.extend(before);
        restores.left_behind.retain(|node| !restore.nodes.contains(node));
        for node in &restores.left_behind {
            restores.left_after.entry(*node).or_insert(number);
        }
        restores.left_after.retain(|node, _| !restore.nodes.contains(node));
        restores.kept.extend(kept.map(|kept| (number, kept)));
        restores.returned.extend(returns.then_some((index, number)));
        restores.followed.push(index);
        (restores.admins, restores.may_lack_denials) = (admins, may_lack_denials);
        restores.last = Some(restore);
        self.update_lost();
    }

    /// Returns these statements and their ancestors, as far as they are in no block.
    fn open_up_to(&self, heads: &[StatementId]) -> BTreeSet<Index> {
        let mut past = AncestorSet::default();
        for head in heads.iter().filter_map(|head| self.graph.index(head)) {
            self.graph.add_past(head, &mut past);
            past.insert(head);
        }
        self.open().into_iter().filter(|index| past.contains(index)).collect()
    }

    /// Returns the votes on epochs by replaced nodes that their backups do not have. Thieves of the old keys could otherwise
    /// certify an earlier epoch a second time, which stops the root.
    pub(super) fn votes_outside_backups(&self) -> BTreeSet<StatementId> {
        let restores = &self.blocks.restores;
        let is_outside = |index: &&Index| {
            let statement = &self.graph.entries()[**index].statement;
            let backup = restores.backup_of(&statement.author());
            matches!(statement.body(), Some(Body::Sharing(_)))
                && backup.is_some_and(|(block, kept)| self.blocks.since(**index) > *block && !kept.contains(index))
        };
        let all = self.index.about_roots.iter().filter(|_| !restores.kept.is_empty());
        all.filter(is_outside).map(|index| self.graph.entries().id(*index)).collect()
    }

    /// Returns the nodes that vote in a tenant without a root after a restore.
    pub(super) fn restored_voters(&self) -> Option<CommitteeSpec> {
        self.blocks.restores.last().map(|restore| without_root(restore.nodes.clone()))
    }

    /// Returns true if a restore left so few custodians of a root that they can open nothing.
    pub(super) fn is_left_behind(&self, root: &Root) -> bool {
        let gone = self.blocks.restores.left_behind();
        !gone.is_empty()
            && root.committees.iter().any(|committee| {
                let left = committee.spec.members.iter().filter(|member| !gone.contains(member));
                left.count() < committee.spec.quorum().to_open()
            })
    }

    /// Returns true if a restore ended the approval or the change in this statement, because its author had not seen the restore.
    pub(in crate::state) fn ends_with_restore(&self, approval: Index) -> bool {
        let last = self.blocks.restores.last().filter(|_| self.blocks.restores.may_lack_denials);
        last.is_some_and(|last| !self.has_seen(last, approval))
    }

    /// Returns true if a restore came between the order of an erasure and the erasure. The backup may lack that the admins
    /// cancelled it, so it only suspends a key, and ends no version.
    pub(in crate::state) fn is_interrupted(&self, order: Index) -> bool {
        self.blocks.restores.returned.iter().any(|(restore, block)| {
            self.erasure_time(order).after() > self.blocks.time_before(block + 1)
                && self.restore(*restore).is_some_and(|restore| !self.has_seen(restore, order))
        })
    }

    /// Returns true if the author of a statement had seen a proposal of this restore.
    fn has_seen(&self, restore: &Restore, statement: Index) -> bool {
        let mut equal = self.index.restore.values().flatten().filter(|index| self.restore(**index) == Some(restore));
        equal.any(|index| self.graph.precedes(*index, statement))
    }

    fn restore(&self, index: Index) -> Option<&Restore> {
        match self.graph.entries()[index].statement.body() {
            Some(Body::Restore(restore)) => Some(restore),
            _ => None,
        }
    }

    fn age(&self, index: Index) -> (WallTime, StatementId) {
        let statement = &self.graph.entries()[index].statement;
        (statement.time(), statement.id())
    }
}
