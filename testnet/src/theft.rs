//! A thief who steals whole nodes: their disks with the node keys, read with keymesh's own code.
//!
//! This deliberately bypasses the programs, because a thief can do more than they offer. A thief copies everything
//! first, so the nodes must not run. Each copy is opened and its core restored as the node would do it; then the shares
//! of all copies are combined. A failed attempt alone proves nothing: the caller must also show that the same code
//! opens a capsule with enough stolen disks.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use keymesh_client::system;
use keymesh_custody::{BoundPartial, Partial, Ristretto, combine, open_partial};
use keymesh_mesh::custody::partial::{generation_purpose, verified_capsule};
use keymesh_mesh::replica::Rises;
use keymesh_mesh::replica::{Replica, ReplicaConfig, TenantCreators};
use keymesh_mesh::view::TenantView;
use keymesh_server::config::Config;
use keymesh_server::runtime::open;
use keymesh_wire::body::CustodyClass;
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, RootId, TenantId};
use keymesh_wire::label::CapsulePurpose;
use keymesh_wire::time::{BootTime, Now};

use crate::error::TestnetError;
use crate::testnet::Testnet;

/// The binding of the thief's partials. Any value works, because the thief is also their recipient.
const BINDING: &[u8] = b"a thief's own";

/// Stolen nodes: for each, the core restored from its disk with its own key.
#[derive(Debug)]
pub(crate) struct StolenNodes {
    cores: Vec<Replica>,
}

/// The secret that a thief tries to read.
#[derive(Debug, Clone, Copy)]
pub enum Target {
    /// The newest version of a key of a quorum keyring.
    Key(KeyId),
    /// The secret of a leased keyring's generation, which opens all keys in the keyring.
    Generation(KeyringId),
}

/// The result of an attempt.
#[derive(Debug)]
pub(crate) struct Attempt {
    /// For each committee: the number of stolen shares, and the threshold.
    pub shares: Vec<(usize, usize)>,
    /// The content of the capsule, or the reason why it does not open.
    pub opened: Result<Vec<u8>, String>,
}

impl StolenNodes {
    /// Copies the directories of these nodes to `to` and opens the copies. The nodes must not run.
    ///
    /// # Errors
    /// [`TestnetError`] if copying fails or a copy does not open.
    pub fn steal(net: &Testnet, nodes: &[usize], to: &Path) -> Result<Self, TestnetError> {
        let mut cores = Vec::new();
        for index in nodes {
            let node = &net.nodes[*index];
            let copy = to.join(node.place.name);
            copy_folder(&node.dir, &copy)?;
            cores.push(restored(&copy).map_err(|what| {
                TestnetError::Unexpected(format!("cannot open the stolen disk of {}: {what}", node.place.name))
            })?);
        }
        Ok(Self { cores })
    }

    /// Tries to open a secret with all stolen shares.
    ///
    /// # Errors
    /// [`TestnetError::Unexpected`] if no stolen disk contains the capsule, because then nothing was tried.
    pub fn open(&self, tenant: TenantId, target: Target) -> Result<Attempt, TestnetError> {
        let unknown = || TestnetError::Unexpected(format!("no stolen disk contains {target:?}"));
        let views = || self.cores.iter().map(Replica::view);
        let found = views().find_map(|view| {
            let held = view.tenant(&tenant)?;
            Some((view, held, CapsuleInfo::of(held, target)?))
        });
        let (view, held, wanted) = found.ok_or_else(unknown)?;
        let CapsuleInfo { keyring, root, hash, purpose } = wanted;
        let capsule = verified_capsule(view, held, keyring, root, &hash, purpose)
            .map_err(|refusal| TestnetError::Unexpected(format!("invalid capsule: {}", refusal.reason)))?;
        let publics = held.roots.get(&root).ok_or_else(unknown)?;
        let mut partials: Vec<Partial<Ristretto>> = Vec::new();
        for view in views() {
            let shares = view.shares.values().flat_map(|shares| shares.iter()).filter(|((of, _), _)| *of == root);
            for share in shares.flat_map(|(_, held)| held) {
                let partial = open_partial(&share.share, &capsule, BINDING, &mut system::randomness());
                partials.push(partial.map_err(|error| TestnetError::Unexpected(format!("no partial: {error}")))?);
            }
        }
        let shares = publics.iter().enumerate().map(|(place, public)| {
            let mine = partials.iter().filter(|partial| partial.committee() == place);
            let members: BTreeSet<_> = mine.map(|partial| partial.index().get()).collect();
            (members.len(), usize::from(public.threshold().t()))
        });
        let shares: Vec<(usize, usize)> = shares.collect();
        // Where a committee lacks partials, the thief relabels partials of other committees.
        for (place, _) in shares.iter().enumerate().filter(|(_, (have, needed))| have < needed) {
            let others: Vec<_> = partials.iter().filter(|partial| partial.committee() != place).collect();
            let relabelled = others.into_iter().filter_map(|partial| relabelled(partial, place)).collect::<Vec<_>>();
            partials.extend(relabelled);
        }
        let offers: Vec<_> = partials.iter().map(|partial| BoundPartial { partial, binding: BINDING }).collect();
        let opened = combine(&capsule, publics, &offers);
        Ok(Attempt { shares, opened: opened.map(|opened| opened.payload.to_vec()).map_err(|error| error.to_string()) })
    }
}

/// Relabels a partial as one of another committee. Its proof contradicts that, but `combine` tries before it verifies
/// proofs.
fn relabelled(partial: &Partial<Ristretto>, committee: usize) -> Option<Partial<Ristretto>> {
    // The encoding is an array that starts with the suite and the committee, one byte each.
    let mut bytes = partial.to_bytes().to_vec();
    *bytes.get_mut(2)? = u8::try_from(committee).ok()?;
    Partial::from_bytes(&bytes).ok()
}

/// A capsule with its context and purpose.
struct CapsuleInfo {
    keyring: KeyringId,
    root: RootId,
    hash: BlobHash,
    purpose: CapsulePurpose,
}

impl CapsuleInfo {
    fn of(held: &TenantView, target: Target) -> Option<Self> {
        let state = held.tenant();
        match target {
            Target::Key(id) => {
                let key = state.keys.get(&id)?;
                let version = &key.versions.last()?.wrapped;
                let root = state.keyrings.get(&key.keyring)?.root;
                let purpose = CapsulePurpose::Version { key: id, version: version.version };
                Some(Self { keyring: key.keyring, root, hash: version.ciphertext, purpose })
            }
            Target::Generation(id) => {
                let keyring = state.keyrings.get(&id)?;
                let CustodyClass::Leased { generation, .. } = &keyring.class else { return None };
                let purpose = generation_purpose(generation);
                Some(Self { keyring: id, root: keyring.root, hash: generation.capsule, purpose })
            }
        }
    }
}

/// Restores the core of a node from a copy of its directory.
pub(crate) fn restored(folder: &Path) -> Result<Replica, String> {
    let mut config = Config::load(&folder.join("node.toml")).map_err(|error| error.to_string())?;
    // The file contains the original paths.
    for path in [&mut config.data_dir, &mut config.key_file] {
        let name = path.file_name().ok_or("a path without a name")?;
        *path = folder.join(name);
    }
    let clock_tolerance = config.clock_max_difference;
    let opened = open::open(config).map_err(|error| error.to_string())?;
    let core = ReplicaConfig {
        identity: opened.identity,
        mesh: opened.config.mesh,
        clock_tolerance,
        refresh_after: None,
        rises: Rises::Never,
        tenant_keys: None,
        tenant_creators: TenantCreators::Anyone,
    };
    let now = Now { wall: system::wall(), boot: BootTime(0) };
    let (replica, _) =
        Replica::restore_from(core, opened.stored, opened.disk.cold_store(), now, &mut system::randomness())
            .map_err(|error| error.to_string())?;
    Ok(replica)
}

/// Copies a directory recursively. Leaves out files that a running node removes in the meantime.
///
/// # Errors
/// [`TestnetError::Io`].
pub(crate) fn copy_folder(from: &Path, to: &Path) -> Result<(), TestnetError> {
    fs::create_dir_all(to).map_err(TestnetError::io("make", to))?;
    for entry in fs::read_dir(from).map_err(TestnetError::io("list", from))? {
        let entry = entry.map_err(TestnetError::io("list", from))?;
        let (path, copy) = (entry.path(), to.join(entry.file_name()));
        if path.is_dir() {
            copy_folder(&path, &copy)?;
        } else {
            match fs::copy(&path, &copy) {
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                copied => {
                    copied.map_err(TestnetError::io("copy", &path))?;
                }
            }
        }
    }
    Ok(())
}
