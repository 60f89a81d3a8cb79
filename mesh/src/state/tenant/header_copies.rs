//! The copies of volumes' headers ([`keymesh_wire::header_copy`]).
//!
//! Of all changes for a key and a volume, the latest counts. The volume itself signed each of them, so no denial of a node
//! voids one, and nodes erase replaced copies at once. An earlier version of the key then opens nothing that they store.

use std::sync::Arc;

use imbl::OrdMap;
use keymesh_wire::body::{Body, KeyState};
use keymesh_wire::header_copy::HeaderChange;
use keymesh_wire::ids::{BlobHash, KeyId, PrincipalId};
use keymesh_wire::time::WallTime;
use serde::Serializer;

use super::TenantState;
use crate::state::graph::{Graph, Index};

/// The copies by key and volume.
pub type HeaderCopies = OrdMap<(KeyId, PrincipalId), Arc<StoredHeader>>;

/// The copy of one volume's header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredHeader {
    /// The change that counts.
    pub change: HeaderChange,
    /// The time of the volume's first change. Every version of the key since then has opened the volume's own key.
    pub since: WallTime,
    /// The ciphertexts of the other changes.
    pub(super) replaced: Vec<BlobHash>,
    /// The ciphertext that nodes keep. There is none if the copy was removed, or its key is destroyed or unknown.
    pub(super) wanted: Option<BlobHash>,
}

impl TenantState {
    /// Folds the copy of a volume from the changes that are in effect.
    pub(super) fn put_header_copy(&mut self, graph: &Graph, of: (KeyId, PrincipalId), in_effect: &[Index]) {
        let changes = in_effect.iter().filter_map(|index| match graph.entries()[*index].statement.body()? {
            Body::CopyHeader(signed) => Some(&signed.change),
            _ => None,
        });
        // A copy prevails over a removal with the same time, because losing it is worse.
        let latest = changes.clone().max_by_key(|change| (change.time, change.ciphertext, change.agent));
        let is_live = self.keys.get(&of.0).is_some_and(|key| key.state < KeyState::Destroyed);
        let since = changes.clone().map(|change| change.time).min().unwrap_or_default();
        let stored = latest.map(|latest| {
            let replaced =
                changes.filter_map(|change| change.ciphertext).filter(|hash| Some(*hash) != latest.ciphertext);
            let wanted = latest.ciphertext.filter(|_| is_live);
            Arc::new(StoredHeader { change: latest.clone(), since, replaced: replaced.collect(), wanted })
        });
        if self.header_copies.get(&of) == stored.as_ref() {
            return;
        }
        if let Some(before) = self.header_copies.remove(&of) {
            self.indexes.remove_header_copy(&before);
        }
        if let Some(stored) = stored {
            self.indexes.add_header_copy(&stored);
            self.header_copies.insert(of, stored);
        }
    }

    /// Returns true if the mesh has the headers of several volumes with this key.
    pub fn has_several_volumes(&self, key: KeyId) -> bool {
        self.header_copies_of(key, None).filter(|change| change.ciphertext.is_some()).nth(1).is_some()
    }

    /// Returns the last changes of the copies under a key, ordered by volume and starting with the volume `from`.
    pub fn header_copies_of(&self, key: KeyId, from: Option<PrincipalId>) -> impl Iterator<Item = &HeaderChange> {
        let (first, last) = (PrincipalId::from_bytes([0; 32]), PrincipalId::from_bytes([u8::MAX; 32]));
        self.header_copies.range((key, from.unwrap_or(first))..=(key, last)).map(|(_, stored)| &stored.change)
    }
}

/// Serialises the changes that count as a list, because JSON has no other keys than strings.
pub(super) fn as_list<S: Serializer>(copies: &HeaderCopies, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(copies.values().map(|stored| &stored.change))
}
