//! One result for each statement of a document, in little memory.

use std::collections::BTreeMap;
use std::ops;

use crate::archive::record;
use crate::state::graph::Index;

/// A flag for each statement. Of older statements, it stores only the few whose flag is not the usual one.
#[derive(Debug, Clone, Default)]
pub(super) struct Flags {
    usual: bool,
    older: BTreeMap<Index, bool>,
    first_recent: Index,
    recent: Vec<bool>,
}

record!(Flags { usual, older, first_recent, recent });

impl Flags {
    pub(super) fn len(&self) -> usize {
        self.first_recent + self.recent.len()
    }

    /// Adds flags that are not set, until there are this many.
    pub(super) fn grow(&mut self, len: usize) {
        self.recent.resize(len - self.first_recent, false);
    }

    /// Frees the flags that have the `usual` value, which must be the same in all calls.
    pub(super) fn compact(&mut self, usual: bool) {
        let (first, len) = (self.first_recent, self.len());
        let all = std::mem::take(&mut self.older).into_iter().chain((first..).zip(std::mem::take(&mut self.recent)));
        (self.usual, self.older, self.first_recent) = (usual, all.filter(|(_, flag)| *flag != usual).collect(), len);
    }
}

impl ops::Index<Index> for Flags {
    type Output = bool;

    fn index(&self, index: Index) -> &bool {
        match index.checked_sub(self.first_recent) {
            Some(offset) => &self.recent[offset],
            None => self.older.get(&index).unwrap_or(&self.usual),
        }
    }
}

impl ops::IndexMut<Index> for Flags {
    fn index_mut(&mut self, index: Index) -> &mut bool {
        match index.checked_sub(self.first_recent) {
            Some(offset) => &mut self.recent[offset],
            None => self.older.entry(index).or_insert(self.usual),
        }
    }
}
