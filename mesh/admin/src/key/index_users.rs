//! Finds the keys whose attributes need an older version of `.index`.
//!
//! Without its attributes, a client's key cannot be used at all. Gateways keep `.index` in memory and clients can be idle, so no
//! request shows this need.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::tenant::{Key, KeyVersion};
use keymesh_wire::gateway::{INDEX_KEY, index_version};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, VersionId};

use crate::error::AdminError;
use crate::session::connect::FetchedDocument;
use crate::session::env::Env;
use crate::session::snapshot::Source;
use crate::text::format::abridged;
use crate::text::names::key_path;

/// The keys with attributes, by their keyring and the version of `.index`. That is `None` if no node shows the attributes.
#[derive(Debug, Default)]
pub(crate) struct IndexUsers(BTreeMap<(KeyringId, Option<VersionId>), Vec<KeyId>>);

impl IndexUsers {
    /// Reads the attributes in the keyrings of those `keys` that are named `.index`.
    pub fn read<'k>(
        env: &Env,
        held: &FetchedDocument,
        keys: impl Iterator<Item = &'k Key>,
    ) -> Result<Self, AdminError> {
        let keyrings = BTreeSet::from_iter(keys.filter(|key| is_index(key)).map(|key| key.keyring));
        if keyrings.is_empty() {
            return Ok(Self::default());
        }
        let (tenant, source) = (held.tenant(), Source::all_nodes(env)?);
        let users =
            tenant.keys.iter().filter(|(_, key)| keyrings.contains(&key.keyring) && !tenant.is_erased(key, env.now()));
        let users = Vec::from_iter(users.filter_map(|(id, key)| Some((*id, key.keyring, key.attributes?))));
        let (mut missing, mut versions) = (BTreeSet::from_iter(users.iter().map(|(.., hash)| *hash)), BTreeMap::new());
        for mut node in held.doors.iter().filter_map(|door| source.open(held.document.id(), door).ok()) {
            // Another node may have what this one does not return.
            let _ = node.find_ciphertexts(&mut missing, |sealed| {
                versions.extend(index_version(&sealed).map(|version| (BlobHash::of(&sealed), version)));
                Ok(())
            });
        }
        let mut found = Self::default();
        for (id, keyring, hash) in users {
            found.0.entry((keyring, versions.get(&hash).copied())).or_default().push(id);
        }
        Ok(found)
    }

    /// Says why a version has to stay, if attributes may need it.
    pub fn need(&self, held: &FetchedDocument, (id, key, version): (&KeyId, &Key, &KeyVersion)) -> Option<String> {
        let (tenant, version) = (held.tenant(), version.wrapped.version);
        let users = [Some(version), None].into_iter().filter_map(|named| self.0.get(&(key.keyring, named))).flatten();
        let paths = Vec::from_iter(users.filter(|_| is_index(key)).map(|user| key_path(tenant, user)));
        (!paths.is_empty()).then(|| {
            format!(
                "version {version} of {} stays, because gateways need it for these keys: {}; let their clients write or rotate \
                 them once more, or destroy them, and then repeat this",
                key_path(tenant, id),
                abridged(&paths)
            )
        })
    }
}

fn is_index(key: &Key) -> bool {
    key.has_name(key.keyring, INDEX_KEY)
}
