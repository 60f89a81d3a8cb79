//! The history of another node's audit chain: hashes by sequence number, from its greetings and from the records it
//! sent.
//!
//! A log that was altered and then rehashed is valid in itself, but it does not continue the hashes that other nodes
//! have already seen. This history detects that.

use std::collections::BTreeMap;

/// The maximum number of hashes kept for a node; older ones are dropped.
const MAX_HASHES: usize = 4096;

/// The chain hashes that a node has shown, by sequence number.
#[derive(Debug, Default)]
pub struct ChainHistory {
    links: BTreeMap<u64, Link>,
}

#[derive(Debug, Clone, Copy)]
struct Link {
    hash: [u8; 32],
    is_kept: bool,
}

/// The result of comparing a record with the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChainCheck {
    /// The record contradicts nothing.
    New,
    /// This exact record is already stored here.
    Kept,
    /// The history has another record at this sequence number, or before it.
    Altered {
        /// The sequence number at which the two logs differ.
        at: u64,
    },
}

impl ChainHistory {
    /// Adds the hash that the node reported for the chain up to record `sequence`.
    pub fn add_reported(&mut self, sequence: u64, hash: [u8; 32]) {
        self.add(sequence, Link { hash, is_kept: false });
    }

    /// Compares a record, with the hashes before and after it, with the history.
    pub fn compare(&self, sequence: u64, previous: [u8; 32], hash: [u8; 32]) -> ChainCheck {
        let before = sequence.saturating_sub(1);
        match self.links.get(&sequence) {
            Some(link) if link.hash != hash => return ChainCheck::Altered { at: sequence },
            Some(link) if link.is_kept => return ChainCheck::Kept,
            Some(_) | None => {}
        }
        match self.links.get(&before) {
            Some(link) if link.hash != previous => ChainCheck::Altered { at: before },
            Some(_) | None => ChainCheck::New,
        }
    }

    /// Records that this node has the record on disk. `hash` is the chain hash after it.
    pub fn keep(&mut self, sequence: u64, hash: [u8; 32]) {
        self.add(sequence, Link { hash, is_kept: true });
    }

    /// Clears the history, because the node has started a new log.
    pub fn forget(&mut self) {
        self.links.clear();
    }

    fn add(&mut self, sequence: u64, new: Link) {
        let link = self.links.entry(sequence).or_insert(new);
        if link.hash != new.hash {
            *link = new;
        }
        link.is_kept |= new.is_kept;
        while self.links.len() > MAX_HASHES {
            self.links.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_does_not_continue_its_history_is_detected() {
        let mut shown = ChainHistory::default();
        shown.add_reported(10, [10; 32]);
        assert_eq!(shown.compare(11, [10; 32], [11; 32]), ChainCheck::New);
        assert_eq!(shown.compare(11, [99; 32], [11; 32]), ChainCheck::Altered { at: 10 });
        assert_eq!(shown.compare(10, [9; 32], [10; 32]), ChainCheck::New, "its hash is known, but it is not stored");
        assert_eq!(shown.compare(10, [9; 32], [99; 32]), ChainCheck::Altered { at: 10 });
        shown.keep(10, [10; 32]);
        shown.add_reported(10, [10; 32]);
        assert_eq!(shown.compare(10, [9; 32], [10; 32]), ChainCheck::Kept);
        shown.forget();
        assert_eq!(shown.compare(11, [99; 32], [11; 32]), ChainCheck::New);
    }

    #[test]
    fn the_oldest_numbers_are_forgotten_first() {
        let mut shown = ChainHistory::default();
        (0..=MAX_HASHES as u64).for_each(|sequence| shown.add_reported(sequence, [1; 32]));
        assert_eq!(shown.links.len(), MAX_HASHES);
        assert_eq!(shown.links.first_key_value().map(|(sequence, _)| *sequence), Some(1));
    }
}
