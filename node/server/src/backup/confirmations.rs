//! Remembers how far a destination has to get before it has a version that agents wait for.

use std::collections::{BTreeSet, HashMap};

use keymesh_wire::ids::{BlobHash, KeyId, VersionId};

/// Maximum number of versions. A forgotten one only waits for one more segment.
const MAX_VERSIONS: usize = 16 * 1024;

#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// The recipients of the present run; `None` until the writer has tried to read their cards.
    pub recipients: Option<BTreeSet<BlobHash>>,
    /// The queue's position at the first request. A busy node never catches up with the present one.
    positions: HashMap<(KeyId, VersionId), u64>,
}

impl Confirmations {
    pub(super) fn may_have(&self, recipient: &BlobHash) -> bool {
        self.recipients.as_ref().is_none_or(|all| all.contains(recipient))
    }

    /// Returns the position that the destination has to reach, or `None` if it lacks the recipient.
    pub(super) fn needed_position(
        &mut self,
        recipient: &BlobHash,
        version: (KeyId, VersionId),
        present: u64,
    ) -> Option<u64> {
        self.recipients.as_ref()?.get(recipient)?;
        if self.positions.len() >= MAX_VERSIONS {
            self.positions.clear();
        }
        Some(*self.positions.entry(version).or_insert(present))
    }
}
