//! What an agent knows about a key before it asks: the admin's pins, and what nodes agreed on earlier.
//!
//! The agreements are stored next to the agent's key. If that file is missing, damaged or read-only, the agent asks two nodes
//! each time. It contains a hash of each key, which reveals as little as a key slot.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use data_encoding::HEXLOWER;
use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::custodian_answers::RootQuorums;
use keymesh_client::pins::Pins;
use keymesh_wire::ids::{KeyId, NodeId, TenantId, VersionId};
use keymesh_wire::secret::wipe_deep_stack_after;
use keymesh_wire::text;
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{Class, ReleasedKey};
use crate::quorum::{KeyRequest, RootPin};

/// Maximum number of remembered keys. The oldest agreement is dropped first.
const MAX_KEYS: usize = 256;

const MAX_BYTES: usize = 512 * 1024;

/// The knowledge about the keys of one tenant: an admin's pins, and what nodes agreed on. By default, there is none yet.
#[derive(Debug, Default)]
pub struct Known {
    pins: Option<Pins>,
    /// True if the nodes to query are the tenant's lessees, as an admin configured them.
    has_all_lessees: bool,
    file: Option<PathBuf>,
    agreed: Mutex<Vec<Agreement>>,
}

/// A key as several nodes released it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Agreement {
    tenant: TenantId,
    key: KeyId,
    by: BTreeSet<NodeId>,
    on: Subject,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Subject {
    Leased {
        version: VersionId,
        fingerprint: String,
    },
    Quorum {
        root: RootPin,
        /// The time of the pins, if there were any. Newer pins end the trust in this root.
        pins: Option<WallTime>,
    },
}

impl Known {
    /// Starts with these pins, and keeps agreements only in memory.
    pub fn new(pins: Option<Pins>) -> Self {
        Self { pins, ..Self::default() }
    }

    /// Reads the agreements of the agent whose key file is at `identity`. The `pins` must be for this tenant.
    pub fn read(identity: &Path, tenant: TenantId, pins: Option<Pins>) -> Self {
        let file = identity.with_extension("agreed");
        let agreed = read_agreements(&file).into_iter().filter(|agreement| agreement.tenant == tenant).collect();
        Self { pins, has_all_lessees: false, file: Some(file), agreed: Mutex::new(agreed) }
    }

    /// Notes that the nodes to query come from a configuration. Without pins, they count as the tenant's lessees, because
    /// `keymesh agent config` lists exactly these.
    #[must_use]
    pub fn with_configured_nodes(self) -> Self {
        Self { has_all_lessees: self.pins.is_none(), ..self }
    }

    /// Returns the class of a key, which never changes.
    pub(super) fn class(&self, key: &KeyId) -> Option<Class> {
        match (&self.pins, self.agreement(key).map(|agreement| agreement.on)) {
            (Some(pins), _) if pins.quorum_keys.contains(key) => Some(Class::Quorum),
            (Some(pins), _) if pins.leased_keys.contains(key) => Some(Class::Leased),
            (_, Some(Subject::Quorum { .. })) => Some(Class::Quorum),
            (_, Some(Subject::Leased { .. })) => Some(Class::Leased),
            (_, None) => None,
        }
    }

    /// Returns true if this is a root of the tenant.
    pub(super) fn has_root(&self, root: RootPin) -> bool {
        let mut pinned = self.pins.iter().flat_map(|pins| &pins.roots);
        let agreed = Subject::Quorum { root, pins: self.pins_time() };
        pinned.any(|pinned| pinned.public_hash.parse() == Ok(root))
            || self.agreed().iter().any(|agreement| agreement.on == agreed)
    }

    /// Returns the custodians of the pinned roots. If there are any, only they can confirm another root.
    pub(super) fn custodians(&self) -> impl Iterator<Item = Option<RootQuorums>> {
        self.pins.iter().flat_map(|pins| &pins.roots).map(|root| RootQuorums::new(root.committees.clone()))
    }

    /// Returns the number of nodes that have to acknowledge a change: as many as any pinned committee needs, and at least two.
    pub(crate) fn nodes_to_acknowledge(&self) -> usize {
        let committees = self.pins.iter().flat_map(|pins| &pins.roots).flat_map(|root| &root.committees);
        committees.map(|committee| committee.quorum().to_acknowledge()).fold(2, usize::max)
    }

    /// Returns true if nodes agreed on exactly this version and these bytes.
    pub(super) fn has_key(&self, key: &KeyId, got: &ReleasedKey) -> bool {
        self.agreement(key).is_some_and(|agreement| agreement.on == self.subject(key, got))
    }

    /// Returns true if nodes agreed on other bytes for this version.
    pub(super) fn contradicts(&self, key: &KeyId, got: &ReleasedKey) -> bool {
        let is_same_version =
            |agreement: Agreement| matches!(agreement.on, Subject::Leased { version, .. } if version == got.version);
        self.agreement(key).is_some_and(is_same_version) && !self.has_key(key, got)
    }

    /// Returns true if the key is leased, and this node is one of its lessees.
    pub(super) fn is_lessee(&self, key: &KeyId, node: &NodeId) -> bool {
        self.class(key) == Some(Class::Leased)
            && match &self.pins {
                Some(pins) => pins.lessees.contains(node),
                None => self.agreement(key).is_some_and(|agreement| agreement.by.contains(node)),
            }
    }

    /// Returns the pinned lessees.
    pub(super) fn lessees(&self) -> impl Iterator<Item = &NodeId> {
        self.pins.iter().flat_map(|pins| &pins.lessees)
    }

    /// Returns true if the pins name this node as the only lessee.
    pub(super) fn is_only_lessee(&self, node: &NodeId) -> bool {
        self.lessees().eq([node])
    }

    pub(super) fn has_all_lessees(&self) -> bool {
        self.has_all_lessees
    }

    /// Stores that these nodes agreed on a key. Ignores errors, because the file system may be read-only.
    pub(super) fn remember(&self, wanted: &KeyRequest, got: &ReleasedKey, by: BTreeSet<NodeId>) {
        let KeyRequest { tenant, key, .. } = *wanted;
        if self.has_key(&key, got) {
            return;
        }
        let new = Agreement { tenant, key, by, on: self.subject(&key, got) };
        let add_to = |all: &mut Vec<Agreement>| {
            all.retain(|agreement| (agreement.tenant, agreement.key) != (tenant, key));
            all.push(new.clone());
            all.drain(..all.len().saturating_sub(MAX_KEYS));
        };
        add_to(&mut self.agreed());
        if let Some(file) = &self.file {
            // Another process may have added a key in the meantime.
            let mut all = read_agreements(file);
            add_to(&mut all);
            let _ = write_agreements(file, &all);
        }
    }

    fn agreed(&self) -> MutexGuard<'_, Vec<Agreement>> {
        self.agreed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn agreement(&self, key: &KeyId) -> Option<Agreement> {
        self.agreed().iter().find(|agreement| agreement.key == *key).cloned()
    }

    fn pins_time(&self) -> Option<WallTime> {
        self.pins.as_ref().map(|pins| pins.written)
    }

    fn subject(&self, key: &KeyId, got: &ReleasedKey) -> Subject {
        if let Some(root) = got.root {
            return Subject::Quorum { root, pins: self.pins_time() };
        }
        let hash = Sha256::new_with_prefix(b"keymesh agreed key v1").chain_update(key.as_bytes());
        let hash = wipe_deep_stack_after(|| hash.chain_update(got.key.expose_secret()).finalize());
        Subject::Leased { version: got.version, fingerprint: HEXLOWER.encode(&hash) }
    }
}

fn read_agreements(file: &Path) -> Vec<Agreement> {
    text::read(file, MAX_BYTES).ok().and_then(|content| serde_json::from_str(&content).ok()).unwrap_or_default()
}

fn write_agreements(file: &Path, all: &[Agreement]) -> io::Result<()> {
    let (draft, mut out) = AtomicFile::create(file)?;
    out.write_all(&serde_json::to_vec(all)?)?;
    draft.replace()
}
