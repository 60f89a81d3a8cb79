//! The blocks and restores that a node has followed, in order.
//!
//! A node follows them again whenever it evaluates all statements, also after a start. Otherwise, thieves with the keys of
//! old voters could undo what is final: they certify a second block with the number of an earlier one, and a node that sees
//! both certificates at once can follow neither.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::Body;
use keymesh_wire::ids::StatementId;

use super::{Authority, AuthorityState};
use crate::archive::record;
use crate::state::graph::Index;

/// A block or restore that a node followed, and the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChainLink {
    /// The statement that proposed the block before, or the restore. `None` before the document's first block.
    pub after: Option<StatementId>,
    /// The statement that proposed the block, or the restore.
    pub next: StatementId,
}

/// The chain that a node remembers. Links of abandoned chains stay, but are never reached.
#[derive(Debug, Clone, Default)]
pub(super) struct RememberedChain {
    links: BTreeMap<Option<StatementId>, StatementId>,
    /// The last block or restore of the present evaluation.
    last: Option<StatementId>,
    /// Links that are not on disk yet.
    unwritten: Vec<ChainLink>,
    /// True while a start adds the statements in parts. Only remembered links count then.
    pub(super) is_replaying: bool,
}

// The store has the links.
record!(RememberedChain { last } without { links, unwritten, is_replaying });

impl RememberedChain {
    /// Returns the chain for an evaluation that starts again from the first block.
    pub(super) fn begin_again(&self) -> Self {
        Self { last: None, ..self.clone() }
    }

    /// Returns the block or restore that this node followed next.
    pub(super) fn following(&self) -> Option<StatementId> {
        self.links.get(&self.last).copied()
    }

    /// Frees the links up to the last one that the document followed. They must be in the store.
    pub(super) fn forget_followed(&mut self) {
        let (mut all, mut after) = (std::mem::take(&mut self.links), self.last);
        while let Some(next) = all.remove(&after) {
            self.links.insert(after.replace(next), next);
        }
    }

    /// Records that the document follows this block or restore now.
    pub(super) fn follow(&mut self, next: StatementId) {
        let after = self.last.replace(next);
        if self.links.insert(after, next) != Some(next) {
            self.unwritten.push(ChainLink { after, next });
        }
    }
}

/// The next step in the history of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChainStep {
    /// A block, by its proposal.
    Block(Index),
    Restore(Index),
}

impl AuthorityState {
    /// Lets the next evaluation follow these links.
    pub(in crate::state) fn remember(&mut self, chain: &[ChainLink]) {
        self.blocks.remembered.links.extend(chain.iter().map(|link| (link.after, link.next)));
    }

    /// Adds stored links, except where the document has followed others since.
    pub(in crate::state) fn remember_earlier(&mut self, chain: impl Iterator<Item = ChainLink>) {
        for link in chain {
            self.blocks.remembered.links.entry(link.after).or_insert(link.next);
        }
    }

    /// Lets evaluations follow only remembered links, or others again.
    pub(in crate::state) fn set_replaying(&mut self, is_replaying: bool) {
        self.blocks.remembered.is_replaying = is_replaying;
    }

    /// Returns the block or restore that the document followed last.
    pub(in crate::state) fn last_followed(&self) -> Option<StatementId> {
        self.blocks.remembered.last
    }

    /// Returns the blocks and restores that the document follows, in order. A node with an archive has only the last ones in memory.
    pub(in crate::state) fn chain(&self) -> Vec<ChainLink> {
        let RememberedChain { links, last, .. } = &self.blocks.remembered;
        let link = |after: Option<StatementId>| {
            links.get(&after).filter(|_| after != *last).map(|next| ChainLink { after, next: *next })
        };
        std::iter::successors(link(None), |previous| link(Some(previous.next))).collect()
    }

    /// Returns true if the document followed links that are not on disk yet.
    pub(in crate::state) fn has_new_links(&self) -> bool {
        !self.blocks.remembered.unwritten.is_empty()
    }

    /// Returns the links that were added since the last call.
    pub(in crate::state) fn take_new_links(&mut self) -> Vec<ChainLink> {
        std::mem::take(&mut self.blocks.remembered.unwritten)
    }

    /// Lets the next evaluation choose among all blocks again, and follow these restores.
    pub(in crate::state) fn forget_chain(&mut self, restores: BTreeSet<StatementId>) {
        self.blocks.remembered = RememberedChain::default();
        self.blocks.restores.prefer_only(restores);
    }
}

impl Authority<'_> {
    /// Returns the next block or restore to follow, if there is one: what this node followed before, or what the statements
    /// show.
    pub(super) fn next_step(&self) -> Option<ChainStep> {
        if self.blocks.remembered.is_replaying {
            return self.remembered_step();
        }
        let restore = self.next_restore();
        let trusted = |is_trusted: fn(&Self, Index) -> bool| restore.filter(|restore| is_trusted(self, *restore));
        let preferred = trusted(Self::is_preferred).map(ChainStep::Restore);
        preferred
            .or_else(|| self.remembered_step())
            .or_else(|| trusted(Self::is_confirmed).map(ChainStep::Restore))
            .or_else(|| self.next_block().map(ChainStep::Block))
            .or_else(|| restore.map(ChainStep::Restore))
    }

    fn remembered_step(&self) -> Option<ChainStep> {
        let next = self.graph.index(&self.blocks.remembered_next()?)?;
        match self.graph.entries()[next].statement.body()? {
            Body::Restore(_) => self.can_follow(next).then_some(ChainStep::Restore(next)),
            Body::Block(block) if block.number == self.blocks.number() + 1 => Some(ChainStep::Block(next)),
            _ => None,
        }
    }
}
