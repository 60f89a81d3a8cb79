//! The keyring of a client: finds it, or creates it in the same change as the client.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::partial_state::PartialState;
use keymesh_custody::SeatPlan;
use keymesh_mesh::state::tenant::Root;
use keymesh_wire::body::{Body, ClientProtocol, CustodyClass, KeyState, NewKeyring, keyring_id};
use keymesh_wire::gateway::INDEX_KEY;
use keymesh_wire::ids::{KeyId, KeyringId, Nonce, RootId};

use crate::error::{AdminError, ErrorKind};
use crate::keyring;
use crate::session::change_set::ChangeSet;
use crate::session::env::Env;
use crate::session::generation::{self, Caution};
use crate::session::names;
use crate::session::partial_tenant::PartialTenant;
use crate::text::names::keyring_path;
use crate::text::words::state_word;

/// A quorum keyring, which may not exist yet.
#[derive(Debug)]
pub struct Place {
    pub keyring: KeyringId,
    pub path: String,
    root: RootId,
    /// The statement that creates it.
    new: Option<NewKeyring>,
}

impl Place {
    /// Finds the keyring with this path or id, or prepares a new one. Custodians that could open its root have to agree on
    /// the root. Returns a change set on the same state.
    pub fn find(
        env: &Env,
        mut changes: ChangeSet<PartialTenant>,
        text: &str,
        root: Option<&str>,
    ) -> Result<(ChangeSet<PartialTenant>, Self), AdminError> {
        let tenant = changes.held.tenant();
        match names::keyring(tenant, text) {
            Err(error) if error.kind == ErrorKind::Ambiguous => Err(error),
            Err(_) => {
                let (path, name) = names::new_path(text)?;
                let (namespace, root) = keyring::place(env, &mut changes.held, path, root)?;
                let nonce = Nonce::from_bytes(env.platform.random_bytes());
                let keyring = keyring_id(&changes.document(), &changes.signer.principal(), &nonce);
                let new = NewKeyring { nonce, namespace, name, root, class: CustodyClass::Quorum };
                Ok((changes, Self { keyring, path: text.to_owned(), root, new: Some(new) }))
            }
            Ok(id) => {
                let path = keyring_path(tenant, &id);
                let known = tenant.keyrings().get(&id).map(|known| (known.class == CustodyClass::Quorum, known.root));
                let Some((true, known_root)) = known else {
                    return Err(AdminError::usage(format!(
                        "keyring {path} is leased, but gateways use only quorum keyrings"
                    ))
                    .hint("name another one, or a new one"));
                };
                if root.is_some() {
                    return Err(AdminError::usage(format!("--root is for a new keyring, and {path} exists already")));
                }
                let (changes, _) = generation::ready(env, changes, text, Caution::Attested)?;
                Ok((changes, Self { keyring: id, path, root: known_root, new: None }))
            }
        }
    }

    /// Returns a keyring of the tenant, or `None` if it is unknown.
    pub fn existing(tenant: &PartialState, keyring: KeyringId) -> Option<Self> {
        Some(Self {
            keyring,
            path: keyring_path(tenant, &keyring),
            root: tenant.keyrings().get(&keyring)?.root,
            new: None,
        })
    }

    /// Returns an error if the keyring's root cannot derive the keys that a protocol needs.
    pub(crate) fn check_root(&self, tenant: &PartialState, protocol: ClientProtocol) -> Result<(), AdminError> {
        let Some(root) = tenant.roots().get(&self.root) else { return Ok(()) };
        unsuitable(root, protocol).map_or(Ok(()), |why| {
            Err(AdminError::usage(format!("{} is guarded by {}, {why}", self.path, self.root))
                .hint("name a new keyring, and another root for it with --root"))
        })
    }

    /// Finds the active key with this name.
    pub fn find_key(&self, part: &mut PartialTenant, name: &str) -> Result<Option<KeyId>, AdminError> {
        if self.new.is_some() {
            return Ok(None);
        }
        part.load_named(self.keyring, name)?;
        let keys = part.tenant().loaded_keys().iter().filter(|(_, key)| key.has_name(self.keyring, name));
        let keys: Vec<(KeyId, KeyState)> = keys.map(|(id, key)| (*id, key.state)).collect();
        match keys.as_slice() {
            [] => Ok(None),
            [(id, KeyState::Active)] => Ok(Some(*id)),
            [(_, state)] => Err(AdminError::usage(format!("key {}/{name} is {}", self.path, state_word(*state)))
                .hint("resume or rename it, or use another keyring")),
            several => {
                let ids = several.iter().map(|(id, _)| id.to_string()).collect();
                Err(AdminError::ambiguous("key", format!("{}/{name}", self.path), ids))
            }
        }
    }

    /// Finds the key that encrypts the attributes of what gateways store in the keyring; `None` if the caller has to create
    /// one.
    ///
    /// Everyone who may create keys there could have created another key with this name. So the clients' present
    /// registrations decide, as far as they can name a key (`is_named`).
    pub(crate) fn index_key(&self, part: &mut PartialTenant) -> Result<Option<KeyId>, AdminError> {
        if self.new.is_some() {
            return self.find_key(part, INDEX_KEY);
        }
        let clients = part.tenant().loaded_clients().get(&self.keyring).into_iter().flat_map(BTreeMap::values);
        let registered: BTreeSet<KeyId> = clients.filter_map(|client| client.new.index).collect();
        part.load_ids(&registered)?;
        part.load_named(self.keyring, INDEX_KEY)?;
        let keys = part.tenant().loaded_keys();
        let is_active = |key: &KeyId| keys.get(key).is_some_and(|key| key.state == KeyState::Active);
        if !registered.is_empty() {
            return Ok(registered.into_iter().find(is_active));
        }
        let mut named = keys.iter().filter(|(_, key)| key.has_name(self.keyring, INDEX_KEY)).map(|(id, _)| *id);
        let only = named.next().filter(|_| named.next().is_none());
        Ok(only.filter(is_active))
    }

    /// Finds the key that the user names: by its name in this keyring, by path or by id.
    pub(crate) fn named_key(&self, part: &mut PartialTenant, text: &str) -> Result<KeyId, AdminError> {
        if self.new.is_some() {
            return Err(AdminError::usage(format!(
                "keyring {} does not exist yet, so it has no key {text}",
                self.path
            )));
        }
        let is_path_or_id = text.contains('/') || names::id_prefix(text, KeyId::PREFIX).is_some();
        let key = part.find_key(&if is_path_or_id { text.to_owned() } else { format!("{}/{text}", self.path) })?;
        match part.tenant().loaded_keys().get(&key) {
            Some(known) if known.keyring == self.keyring => Ok(key),
            _ => Err(AdminError::usage(format!("key {text} is in another keyring than the client, {}", self.path))),
        }
    }

    /// Warns of a new keyring, because the user may have mistyped its name.
    pub fn impact(&self) -> Vec<String> {
        let Self { path, root, .. } = self;
        let line = |_| format!("keyring {path} does not exist. It will be created as a quorum keyring of {root}.");
        self.new.iter().map(line).collect()
    }

    /// Creates the keyring if it does not exist, and returns its path then.
    pub fn create(&self, env: &Env, changes: &mut ChangeSet<PartialTenant>) -> Result<Option<String>, AdminError> {
        let Some(new) = &self.new else { return Ok(None) };
        changes.add(env, &Body::CreateKeyring(new.clone()))?;
        Ok(Some(self.path.clone()))
    }
}

/// Returns the reason why a root cannot serve clients of a protocol.
fn unsuitable(root: &Root, protocol: ClientProtocol) -> Option<&'static str> {
    let derives_keys = match protocol {
        ClientProtocol::Tang | ClientProtocol::Xks => true,
        ClientProtocol::KmsV2 | ClientProtocol::Kmip | ClientProtocol::Vault | ClientProtocol::Other(_) => false,
    };
    if derives_keys && !root.hardware.is_empty() {
        return Some("which needs a hardware module and therefore cannot derive keys");
    }
    let has_seats = match root.committees.as_slice() {
        [only] => SeatPlan::new(usize::from(only.spec.threshold), only.spec.members.len()).is_some(),
        _ => false,
    };
    (protocol == ClientProtocol::Tang && !has_seats)
        .then_some("but Tang needs a root with one committee, and with fewer custodians")
}
