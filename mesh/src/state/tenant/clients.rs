//! The clients of gateways: which keys of a keyring they may use, and through which machines.
//!
//! A later registration replaces an earlier one with the same keyring and name. A revocation prevails over registrations
//! whose authors had not seen it. A revoked machine stays revoked, even if its client is registered again, because the
//! machine's Tang key would be the same.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use keymesh_wire::body::{Body, ClientProtocol, Credential, NewClient};
use keymesh_wire::gateway::INDEX_KEY;
use keymesh_wire::ids::{KeyId, KeyringId, PrincipalId, StatementId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::{Key, TenantState};
use crate::state::authority::Rule;
use crate::state::graph::{Graph, Index};

/// The clients of each keyring, by name.
pub type Clients = OrdMap<KeyringId, BTreeMap<String, Client>>;

/// A registered client of gateways.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Client {
    /// The statement that registered it.
    pub statement: StatementId,
    /// Its registration.
    pub new: NewClient,
    /// The machines that may not use it any more, by their names in Tang's URLs.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub revoked_machines: BTreeSet<String>,
}

impl Client {
    /// Returns true if a machine may request keys for the client.
    pub(crate) fn has_gateway(&self, gateway: &PrincipalId) -> bool {
        self.new.gateways.contains(gateway)
    }

    /// Returns the time at which the client stops working: the end of its registration, or of its last certificate.
    pub fn end(&self) -> Option<WallTime> {
        // A single credential without an end is enough.
        let ends: Option<Vec<WallTime>> = self.new.credentials.iter().map(Credential::until).collect();
        let last = ends.and_then(|ends| ends.into_iter().max());
        last.into_iter().chain(self.new.until).min()
    }

    /// Returns true if the registration has not ended at `now`.
    pub(crate) fn is_valid_at(&self, now: WallTime) -> bool {
        self.new.until.is_none_or(|until| now < until)
    }
}

/// The statements about one keyring and name.
#[derive(Default)]
struct Statements<'g> {
    registrations: Vec<(Index, &'g NewClient)>,
    revocations: Vec<Index>,
    revoked_machines: BTreeSet<String>,
}

impl Statements<'_> {
    /// Returns the client that these statements leave.
    fn client(self, graph: &Graph) -> Option<Client> {
        let id = |index: Index| graph.entries()[index].statement.id();
        let revocations = graph.pivotal_set(self.revocations);
        let latest = graph.newest(self.registrations, |(index, _)| *index).into_iter();
        let standing = latest.filter(|(index, _)| graph.builds_on_all(*index, &revocations));
        // Of concurrent registrations, the one with the highest id counts, so that all nodes agree.
        let (index, new) = standing.max_by_key(|(index, _)| id(*index))?;
        Some(Client { statement: id(index), new: new.clone(), revoked_machines: self.revoked_machines })
    }
}

impl TenantState {
    /// Returns a registered client that is not revoked. Its registration can have ended; see [`Client::is_valid_at`].
    pub fn client(&self, keyring: &KeyringId, name: &str) -> Option<&Client> {
        self.clients.get(keyring)?.get(name)
    }

    /// Returns the clients for which a machine may request keys.
    pub fn clients_of(&self, gateway: &PrincipalId) -> impl Iterator<Item = &Client> {
        self.clients.values().flat_map(BTreeMap::values).filter(move |client| client.has_gateway(gateway))
    }

    /// Returns true if a machine is or was a gateway for clients of this keyring. It gets the keyring's keys only for a
    /// client, so that the client's limits and its revocation cannot be bypassed.
    pub fn is_gateway_of(&self, keyring: &KeyringId, machine: &PrincipalId) -> bool {
        self.gateways.get(keyring).is_some_and(|gateways| gateways.contains(machine))
    }

    /// Returns true if only a client can replace a key's value: the client stored it through a gateway, or it is the
    /// client's secret access key. With another value, the client could not use its data.
    pub fn belongs_to_client(&self, id: &KeyId) -> bool {
        let Some(key) = self.keys.get(id) else { return false };
        let clients = self.clients.get(&key.keyring).into_iter().flat_map(BTreeMap::values);
        let mut credentials = clients.flat_map(|client| &client.new.credentials);
        key.attributes.is_some()
            || credentials.any(|known| matches!(known, Credential::AccessKey { secret, .. } if secret == id))
    }

    /// Returns true if a key is for the clients of gateways: they stored it, it encrypts their index, or it is their credential. That
    /// outlasts the client, so that its revocation opens nothing.
    ///
    /// A key that admins created, and then named in a registration, may also open a disk. So it counts only from level 7 on.
    pub(crate) fn is_for_clients(&self, id: &KeyId, key: &Key) -> bool {
        let Some(gateways) = self.gateways.get(&key.keyring) else { return key.attributes.is_some() };
        let creator = key.versions.first().filter(|first| !first.is_own).and_then(|first| first.author);
        key.attributes.is_some()
            || self.credentials_of_clients.contains(id)
            || self.keys_of_clients.contains(id) && self.has(Rule::NAMED_KEYS_ARE_FOR_CLIENTS)
            || key.has_name(key.keyring, INDEX_KEY)
            || creator.is_some_and(|creator| gateways.contains(&creator))
    }

    /// Returns true if a client of Tang uses a key. That protocol needs P-256, which no mask protects.
    pub fn is_for_tang(&self, keyring: &KeyringId, key: &KeyId) -> bool {
        let mut clients = self.clients.get(keyring).into_iter().flat_map(BTreeMap::values);
        clients.any(|client| client.new.protocol == ClientProtocol::Tang && client.new.keys.contains(key))
    }

    /// Returns true if a new version of a key would lock out the machines of a Tang client. Their keys follow from the root of
    /// the newest version, and a new one would belong to another root.
    pub fn rotation_ends_bindings(&self, id: &KeyId) -> bool {
        let Some(key) = self.keys.get(id).filter(|key| self.is_for_tang(&key.keyring, id)) else { return false };
        key.newest().is_some_and(|newest| self.replaced_root_of(key, newest).is_some())
    }

    /// Folds the clients.
    pub(super) fn fold_clients(&mut self, graph: &Graph, valid: &[Index]) {
        let mut named: BTreeMap<(KeyringId, &str), Statements<'_>> = BTreeMap::new();
        for index in valid {
            match graph.entries()[*index].statement.body() {
                Some(Body::AddClient(new)) => {
                    named.entry((new.keyring, new.name.as_str())).or_default().registrations.push((*index, new));
                }
                Some(Body::RevokeClient(gone)) => {
                    let statements = named.entry((gone.keyring, gone.name.as_str())).or_default();
                    match &gone.machine {
                        Some(machine) => drop(statements.revoked_machines.insert(machine.clone())),
                        None => statements.revocations.push(*index),
                    }
                }
                _ => {}
            }
        }
        let mut gateways: BTreeMap<KeyringId, BTreeSet<PrincipalId>> = BTreeMap::new();
        for (_, new) in named.values().flat_map(|statements| &statements.registrations) {
            gateways.entry(new.keyring).or_default().extend(&new.gateways);
        }
        self.gateways = gateways.into_iter().collect();
        let registrations = named.values().flat_map(|statements| &statements.registrations);
        self.keys_of_clients = registrations.clone().flat_map(|(_, new)| new.keys.iter().copied()).collect();
        let secret =
            |known: &Credential| if let Credential::AccessKey { secret, .. } = known { Some(*secret) } else { None };
        self.credentials_of_clients =
            registrations.flat_map(|(_, new)| new.credentials.iter().filter_map(secret).chain(new.index)).collect();
        let mut clients: BTreeMap<KeyringId, BTreeMap<String, Client>> = BTreeMap::new();
        for ((keyring, name), statements) in named {
            if let Some(client) = statements.client(graph) {
                clients.entry(keyring).or_default().insert(name.to_owned(), client);
            }
        }
        self.clients = clients.into_iter().collect();
    }
}
