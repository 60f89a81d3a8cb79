//! Finds the keys whose attributes need a version of `.index`.
//!
//! Without its attributes, a client's key cannot be used at all. Gateways keep `.index` in memory and clients can be idle, so no
//! request shows this need.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::tenant::{Key, KeyVersion};
use keymesh_wire::body::KeyState;
use keymesh_wire::gateway::{INDEX_KEY, index_version};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, VersionId};

use crate::error::AdminError;
use crate::session::change_set::BaseState as _;
use crate::session::connect::FetchedDocument;
use crate::session::env::Env;
use crate::session::partial_tenant::PartialTenant;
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
        let paths = Vec::from_iter(self.of(key, version).map(|user| key_path(tenant, user)));
        (!paths.is_empty()).then(|| {
            format!(
                "version {version} of {} stays, because gateways need it for these keys: {}; let their clients write or rotate \
                 them once more, or destroy them, and then repeat this",
                key_path(tenant, id),
                abridged(&paths)
            )
        })
    }

    fn of(&self, key: &Key, version: VersionId) -> impl Iterator<Item = &KeyId> {
        let users = [Some(version), None].into_iter().filter_map(|named| self.0.get(&(key.keyring, named))).flatten();
        users.filter(|_| is_index(key))
    }
}

/// Refuses to destroy `.index` while other keys or a client need it.
pub(crate) fn check_destruction(env: &Env, part: &mut PartialTenant, id: &KeyId) -> Result<(), AdminError> {
    if !part.tenant().loaded_keys().get(id).is_some_and(|key| is_index(key) && key.state != KeyState::Destroyed) {
        return Ok(());
    }
    part.read_whole(env)?;
    let held = part.fetched().expect("it was just read");
    let Some(key) = held.tenant().keys.get(id) else { return Ok(()) };
    let all = IndexUsers::read(env, held, [&**key].into_iter())?;
    let users = BTreeSet::from_iter(key.versions.iter().flat_map(|version| all.of(key, version.wrapped.version)));
    let paths = Vec::from_iter(users.into_iter().map(|user| key_path(held.tenant(), user)));
    let path = key_path(held.tenant(), id);
    if !paths.is_empty() {
        let what = format!("without {path}, gateways could not use these keys: {}", abridged(&paths));
        return Err(AdminError::usage(what).hint("destroy them first, and repeat this once they are erased"));
    }
    // Gateways keep it in memory, and would store further keys under it.
    let mut clients = held.tenant().clients.get(&key.keyring).into_iter().flat_map(|all| all.values());
    clients.find(|client| client.new.index == Some(*id)).map_or(Ok(()), |client| {
        let what = format!("the client {} needs {path} for each key that it creates", client.new.name);
        Err(AdminError::usage(what).hint("first run `keymesh client revoke` for it"))
    })
}

pub(super) fn is_index(key: &Key) -> bool {
    key.has_name(key.keyring, INDEX_KEY)
}
