//! The blocks in which proposals took effect. Every proposal in effect has an entry, so older ones are kept in little memory.

use std::collections::{BTreeMap, BTreeSet};

use crate::archive::{Changes, Table, record};
use crate::state::graph::{Index, narrow};

/// The outcome of a proposal that took effect before the last archiving.
#[derive(Debug, Clone, Copy)]
pub(in crate::state::authority) struct Outcome {
    /// The number of the block.
    pub(super) block: u32,
    /// The number of admins that it needed.
    pub(in crate::state::authority) required: u32,
}

/// The proposals in effect that are not archived.
#[derive(Debug, Clone, Default)]
pub(in crate::state::authority) struct Outcomes {
    /// The blocks of proposals that took effect since the last archiving.
    recent: BTreeMap<Index, u32>,
    /// The earlier ones, in order.
    kept: Vec<(u32, Outcome)>,
}

record!(Outcome { block, required });
record!(Outcomes { recent, kept });

impl Outcomes {
    pub(in crate::state::authority) fn insert(&mut self, proposal: Index, block: u32) {
        self.recent.insert(proposal, block);
    }

    pub(super) fn recent(&self, proposal: Index) -> Option<u32> {
        self.recent.get(&proposal).copied()
    }

    pub(super) fn kept(&self, proposal: Index) -> Option<Outcome> {
        let found = self.kept.binary_search_by_key(&narrow(proposal), |(index, _)| *index).ok()?;
        Some(self.kept[found].1)
    }

    /// Moves the outcomes of the `moved` statements to the archive, and packs the others. `required` is called once for each
    /// recent proposal, and returns the number of admins that it needed.
    pub(in crate::state::authority) fn move_to(
        &mut self,
        mut required: impl FnMut(Index) -> usize,
        moved: &BTreeSet<Index>,
        changes: &mut Changes,
    ) {
        for (index, block) in std::mem::take(&mut self.recent) {
            let required = u32::try_from(required(index)).unwrap_or(u32::MAX);
            self.kept.push((narrow(index), Outcome { block, required }));
        }
        for (index, outcome) in self.kept.extract_if(.., |(index, _)| moved.contains(&(*index as Index))) {
            changes.put(Table::Outcomes.at(&(index as Index)), &outcome);
        }
        self.kept.sort_by_key(|(index, _)| *index);
        self.kept.shrink_to_fit();
    }
}
