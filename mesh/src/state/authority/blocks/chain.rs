//! The blocks of a document in order, and the block that made each statement final. Older ones are in the archive.

use std::collections::{BTreeMap, BTreeSet};

use super::{Block, OPEN};
use crate::archive::{Changes, DocumentArchive, Table, record};
use crate::state::graph::{AncestorSet, Graph, Index, narrow};

/// The number of the last blocks that stay in memory.
const KEPT_BLOCKS: usize = 2;

/// See the [module](self).
#[derive(Debug, Clone, Default)]
pub(super) struct Chain {
    first: Option<Block>,
    /// The number of blocks before `last_blocks`.
    archived: u32,
    last_blocks: Vec<Block>,
    /// All final statements.
    finals: AncestorSet,
    /// The index of the first statement that was added since the last archiving.
    first_recent: Index,
    /// The numbers of the blocks of these statements. Empty without blocks.
    recent: Vec<u32>,
    /// The same for earlier statements that are final and not archived, in order.
    kept: Vec<(u32, u32)>,
    /// The same for earlier statements that became final since.
    settled: BTreeMap<Index, u32>,
    archive: Option<DocumentArchive>,
}

record!(Chain { first, archived, last_blocks, finals, first_recent, recent, kept, settled } without { archive });

impl Chain {
    /// Returns the number of the last block, or 0 if there is none.
    pub(super) fn number(&self) -> u32 {
        u32::try_from(self.last_blocks.len()).map_or(OPEN, |recent| self.archived.saturating_add(recent))
    }

    pub(super) fn first(&self) -> Option<&Block> {
        self.first.as_ref()
    }

    pub(super) fn last(&self) -> Option<&Block> {
        self.last_blocks.last()
    }

    /// Returns the block with this number, counted from 1.
    pub(super) fn block(&self, number: u32) -> Option<Block> {
        match number.checked_sub(1)?.checked_sub(self.archived) {
            Some(offset) => self.last_blocks.get(offset as usize).copied(),
            None => self.archive.as_ref().map(|archive| archive.require(Table::Blocks.at(&number))),
        }
    }

    pub(super) fn finals(&self) -> &AncestorSet {
        &self.finals
    }

    /// Returns the number of the block that made a statement final, or [`OPEN`].
    pub(super) fn since(&self, index: Index) -> u32 {
        if let Some(offset) = index.checked_sub(self.first_recent) {
            return self.recent.get(offset).copied().unwrap_or(OPEN);
        }
        let archived = || Some(self.archive_of(index)?.require(Table::Finality.at(&index)));
        self.since_in_memory(index).or_else(archived).unwrap_or(OPEN)
    }

    pub(super) fn archive(&self) -> Option<&DocumentArchive> {
        self.archive.as_ref()
    }

    /// Returns the archive if a statement is in it.
    pub(super) fn archive_of(&self, index: Index) -> Option<&DocumentArchive> {
        let is_archived =
            index < self.first_recent && self.since_in_memory(index).is_none() && self.finals.contains(&index);
        self.archive.as_ref().filter(|_| is_archived)
    }

    /// Returns the block of a final statement that was added before the last archiving, and is not archived.
    fn since_in_memory(&self, index: Index) -> Option<u32> {
        let kept =
            self.kept.binary_search_by_key(&narrow(index), |(index, _)| *index).ok().map(|found| self.kept[found].1);
        kept.or_else(|| self.settled.get(&index).copied())
    }

    /// Adds a block, and makes its statements final. Returns those that were not final before, in order.
    pub(super) fn push(&mut self, graph: &Graph, proposal: Index) -> Vec<Index> {
        let statement = &graph.entries()[proposal].statement;
        let block = Block { proposal: statement.id(), time: statement.time() };
        self.first.get_or_insert(block);
        self.last_blocks.push(block);
        let (number, new) = (self.number(), graph.add_with_ancestors(proposal, &mut self.finals));
        self.finals.shrink();
        self.recent.resize(graph.len() - self.first_recent, OPEN);
        for index in &new {
            match index.checked_sub(self.first_recent) {
                Some(offset) => self.recent[offset] = number,
                None => drop(self.settled.insert(*index, number)),
            }
        }
        new
    }

    /// Moves old blocks to the archive, and the numbers of the `moved` statements. The document has `len` statements.
    pub(super) fn move_to(&mut self, len: usize, moved: &BTreeSet<Index>, changes: &mut Changes) {
        let old = self.last_blocks.len().saturating_sub(KEPT_BLOCKS);
        for block in self.last_blocks.drain(..old) {
            self.archived += 1;
            changes.put(Table::Blocks.at(&self.archived), &block);
        }
        self.last_blocks.shrink_to_fit();
        let recent = (self.first_recent..).zip(std::mem::take(&mut self.recent)).filter(|(_, since)| *since != OPEN);
        let new = std::mem::take(&mut self.settled).into_iter().chain(recent);
        self.kept.extend(new.map(|(index, since)| (narrow(index), since)));
        for (index, since) in self.kept.extract_if(.., |(index, _)| moved.contains(&(*index as Index))) {
            changes.put(Table::Finality.at(&(index as Index)), &since);
        }
        self.kept.sort();
        self.kept.shrink_to_fit();
        self.first_recent = len;
    }

    /// Reads archived blocks from here.
    pub(super) fn read_from(&mut self, archive: &DocumentArchive) {
        self.archive = Some(archive.clone());
    }
}
