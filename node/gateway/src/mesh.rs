//! The mesh as protocols use it: [`MeshService`] implements [`KeyService`] with requests to the custodians.
//!
//! | question | file |
//! |---|---|
//! | How are nodes reached? | `connections.rs` |
//! | Who are the custodians, and which admins may name them? | `custodians.rs`; `admins.rs` |
//! | Which clients does this gateway serve? | `clients.rs` |
//! | Can clients read? | `health.rs` |
//! | Is a client near its hourly limit? | `hourly_use.rs` |
//! | What does each operation check and do? | `operations.rs` |
//! | What is in a keyring? | `objects.rs`, `stored.rs`, `survey.rs` |
//! | How does it change, and what is the outcome of a change? | `creations.rs`, `changes.rs`; `parents.rs`, `submissions.rs` |
//! | Is a version in a backup? | `backups.rs` |
//! | Which key encrypts attributes? | `records.rs`, `index_keys.rs` |
//! | How do custodians use a key for this gateway? | `requests.rs`, `openings.rs`, `tang.rs` |
//! | Which requests share a round to the custodians? | `rounds.rs`, `shared_unsealing.rs` |
//! | How is data encrypted? | `encryption.rs`, `values.rs`, `current.rs`, `checks.rs`; for external key stores, `derived_keys.rs` |

mod admins;
mod backups;
mod changes;
mod checks;
mod clients;
mod connections;
mod creations;
mod current;
mod custodians;
mod derived_keys;
#[cfg(test)]
mod dishonest_nodes;
mod encryption;
mod error;
mod health;
mod hourly_use;
mod index_keys;
mod objects;
mod openings;
mod operations;
mod parents;
mod records;
mod requests;
mod rounds;
mod shared_unsealing;
mod stored;
mod submissions;
mod survey;
mod tang;
mod values;

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keymesh_access::{NodePool, RootPin};
use keymesh_client::known_history::ConfirmedHistory;
use keymesh_wire::body::{ClientOperation, ClientProtocol, KeyState};
use keymesh_wire::ids::{KeyId, KeyringId, MeshId, TenantId, VersionId};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::sign::Identity;
use keymesh_wire::time::WallTime;
use tokio::sync::Semaphore;

use self::admins::AdminsPin;
pub(crate) use self::admins::admins_file;
use self::checks::Stamp;
use self::clients::GatewayClients;
use self::connections::Connections;
pub(crate) use self::connections::THREADS;
use self::current::CurrentVersions;
use self::custodians::{Custodians, Keyring};
use self::derived_keys::DerivedKeys;
use self::encryption::Encryption;
use self::health::HealthState;
pub(crate) use self::hourly_use::Used;
use self::objects::{LIST_AGE, Objects};
use self::operations::Searches;
use self::requests::Requests;
use crate::logins::Logins;
use crate::service::{
    Caller, Encrypted, FixedSize, Health, Item, KeyService, KeyTest, NewObject, NewValue, Object, ObjectTest,
    RegisteredClient, Reply, ServiceError, Value,
};

/// Calls of clients at a time. Others wait for their turn, because calls that share the threads equally would all end too
/// late.
const MAX_CALLS: usize = 32;
/// Time that a call waits for its turn.
const TURN_TIMEOUT: Duration = Duration::from_secs(8);

/// What a gateway needs to know about its mesh.
#[derive(Debug)]
pub struct MeshSettings<'s> {
    pub mesh: MeshId,
    pub tenant: TenantId,
    /// The key of this machine's agent.
    pub identity: Arc<Identity>,
    /// Finds the first node.
    pub pool: NodePool,
    /// The only root that the gateway may use, if the configuration names one.
    pub root: Option<RootPin>,
    /// The directory for the admins, the list of clients and the present versions of keys.
    pub state: &'s Path,
}

/// The keys of a tenant, as far as clients of this gateway may use them.
#[derive(Debug)]
pub struct MeshService {
    tenant: TenantId,
    custodians: Arc<Custodians>,
    clients: GatewayClients,
    logins: Logins,
    objects: Arc<Objects>,
    encryption: Arc<Encryption>,
    derived: DerivedKeys,
    searches: Searches,
    health: Mutex<HealthState>,
    turns: Semaphore,
}

impl MeshService {
    /// Creates the service from the state directory, without waiting for the mesh.
    ///
    /// # Errors
    /// If a file in the state directory cannot be read.
    pub fn new(settings: MeshSettings<'_>) -> io::Result<Self> {
        let MeshSettings { mesh, tenant, identity, pool, root, state } = settings;
        let logins = Logins::new(tenant, identity.clone());
        let connections = Connections::new(identity, tenant, pool);
        let admins = AdminsPin::open(tenant, state).map_err(io::Error::other)?;
        let custodians = Arc::new(Custodians::new(connections.clone(), tenant, root, admins));
        let requests = Requests::new(mesh, tenant, connections.clone(), custodians.clone());
        let clients =
            GatewayClients::open(connections.clone(), custodians.clone(), tenant.into(), state.join("clients.json"))?;
        let current = Arc::new(CurrentVersions::open(state.join("versions"))?);
        let objects = Objects::new(tenant.into(), connections, custodians.clone(), requests.clone(), current.clone());
        let objects = Arc::new(objects);
        let encryption = Arc::new(Encryption::new(objects.clone(), current));
        let derived = DerivedKeys::new(requests);
        Ok(Self {
            tenant,
            custodians,
            clients,
            logins,
            objects,
            encryption,
            derived,
            searches: Searches::default(),
            health: Mutex::new(HealthState::new()),
            turns: Semaphore::new(MAX_CALLS),
        })
    }

    /// Reads the custodians, and returns the history that they have confirmed to this process, if any.
    pub(crate) async fn learn_history(&self) -> Result<Option<ConfirmedHistory>, ServiceError> {
        self.custodians.all().await.map(|_| self.custodians.learned())
    }

    /// Returns the reason why the gateway seals no new keys, if the nodes show an outdated root.
    pub(crate) async fn doubt(&self) -> Option<String> {
        self.custodians.all().await.ok()?.doubt()
    }

    /// Reads the list of clients every few seconds, and forgets the secrets of those that have ended. Never returns.
    pub(crate) async fn follow_clients(&self) {
        loop {
            self.read_clients().await;
            let clients = self.clients.all();
            let is_registered = |keyring: &KeyringId, name: &str| {
                clients.iter().any(|client| client.keyring == *keyring && client.name == name)
            };
            self.objects.values.retain(is_registered);
            self.objects.requests.hourly_use.retain(is_registered);
            self.derived.retain(is_registered);
            self.encryption.checks.retain(is_registered, Stamp::now());
            self.objects.retain(&clients.iter().map(|client| client.keyring).collect());
            tokio::time::sleep(clients::REFRESH_INTERVAL).await;
        }
    }

    /// Returns the time at which the custodians last confirmed the list of clients.
    pub(crate) fn confirmed(&self) -> WallTime {
        self.clients.confirmed()
    }

    /// Returns all clients, including those whose registration has ended.
    pub(crate) fn all_clients(&self) -> Vec<Arc<RegisteredClient>> {
        self.clients.all()
    }

    /// Returns what a client has used of its hourly limit through this gateway.
    pub(crate) fn used_by(&self, client: &RegisteredClient) -> Used {
        self.objects.requests.hourly_use.of(client)
    }

    /// Checks that a client may do this, and returns its keyring. Custodians check it again, if the request needs them.
    async fn permitted_keyring(
        &self,
        caller: &Caller,
        operations: &[ClientOperation],
    ) -> Result<Arc<Keyring>, ServiceError> {
        self.ensure_permitted(caller, operations)?;
        self.custodians.keyring(&caller.client.keyring).await
    }

    /// Makes a call once fewer than [`MAX_CALLS`] others are in progress.
    async fn in_turn<T>(&self, call: impl Future<Output = Result<T, ServiceError>>) -> Result<T, ServiceError> {
        match tokio::time::timeout(TURN_TIMEOUT, self.turns.acquire()).await {
            Ok(Ok(_turn)) => call.await,
            Ok(Err(_)) | Err(_) => Err(ServiceError::Unavailable("this gateway has too many requests; retry".into())),
        }
    }

    fn ensure_permitted(&self, caller: &Caller, operations: &[ClientOperation]) -> Result<(), ServiceError> {
        let client = &caller.client;
        let known = self.clients.of(client.protocol);
        let is_registered = known.iter().any(|known| (known.keyring, &known.name) == (client.keyring, &client.name));
        let is_permitted = operations.is_empty() || operations.iter().any(|one| client.operations.contains(one));
        if is_registered && is_permitted { Ok(()) } else { Err(ServiceError::Refused) }
    }

    /// Refuses a key to which the client is not restricted.
    fn ensure_key_permitted(&self, caller: &Caller, key: &KeyId) -> Result<(), ServiceError> {
        let keys = self.clients.keys_of(&caller.client);
        if keys.is_empty() || keys.contains(key) { Ok(()) } else { Err(ServiceError::Refused) }
    }
}

/// Ends a call after `within`.
async fn in_time<T>(within: Duration, call: impl Future<Output = Result<T, ServiceError>>) -> Result<T, ServiceError> {
    let late = |_| Err(ServiceError::Unavailable(format!("no response within {} ms", within.as_millis())));
    tokio::time::timeout(within, call).await.unwrap_or_else(late)
}

impl KeyService for MeshService {
    fn tenant(&self) -> TenantId {
        self.tenant
    }

    fn clients(&self, protocol: ClientProtocol) -> Vec<Arc<RegisteredClient>> {
        self.clients.of(protocol)
    }

    fn logins(&self) -> &Logins {
        &self.logins
    }

    fn health(&self) -> Health {
        self.last_health()
    }

    fn find<'a>(&'a self, caller: &'a Caller, name: &'a str) -> Reply<'a, Option<Object>> {
        Box::pin(self.in_turn(self.find_for(caller, name, Ok(None))))
    }

    fn find_unless_reserved<'a>(&'a self, caller: &'a Caller, name: &'a str) -> Reply<'a, Option<Object>> {
        Box::pin(self.in_turn(self.find_for(caller, name, Err(ServiceError::NameReserved))))
    }

    fn list<'a>(&'a self, caller: &'a Caller) -> Reply<'a, Vec<Arc<Object>>> {
        Box::pin(self.in_turn(self.list_for(caller, LIST_AGE)))
    }

    fn list_now<'a>(&'a self, caller: &'a Caller) -> Reply<'a, Vec<Arc<Object>>> {
        Box::pin(self.in_turn(self.list_for(caller, Duration::ZERO)))
    }

    fn list_reserved<'a>(&'a self, caller: &'a Caller) -> Reply<'a, Vec<Arc<Object>>> {
        Box::pin(self.in_turn(self.list_reserved_for(caller)))
    }

    fn create<'a>(&'a self, caller: &'a Caller, new: NewObject) -> Reply<'a, Object> {
        Box::pin(self.create_for(caller, new))
    }

    fn resume_creation<'a>(&'a self, caller: &'a Caller, is_repeated: ObjectTest) -> Reply<'a, Option<Object>> {
        Box::pin(self.resume_creation_for(caller, is_repeated))
    }

    fn add_version<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        last: Option<VersionId>,
        value: NewValue,
        attributes: Vec<u8>,
    ) -> Reply<'a, Object> {
        Box::pin(self.add_version_for(caller, key, last, value, attributes))
    }

    fn set_attributes<'a>(&'a self, caller: &'a Caller, key: KeyId, attributes: Vec<u8>) -> Reply<'a, Object> {
        Box::pin(self.in_turn(self.set_attributes_for(caller, key, attributes)))
    }

    fn read<'a>(&'a self, caller: &'a Caller, key: KeyId, version: Option<VersionId>) -> Reply<'a, Value> {
        Box::pin(self.in_turn(self.read_for(caller, key, version)))
    }

    fn confirm<'a>(&'a self, caller: &'a Caller, key: KeyId, version: VersionId) -> Reply<'a, ()> {
        Box::pin(self.confirm_for(caller, key, version))
    }

    fn set_state<'a>(&'a self, caller: &'a Caller, key: KeyId, state: KeyState) -> Reply<'a, ()> {
        Box::pin(self.in_turn(self.set_state_for(caller, key, state)))
    }

    fn current_version<'a>(&'a self, caller: &'a Caller, key: KeyId) -> Reply<'a, VersionId> {
        Box::pin(self.current_for(caller, key))
    }

    fn encrypt<'a>(&'a self, caller: &'a Caller, key: KeyId, items: Vec<Item>) -> Reply<'a, Vec<Encrypted>> {
        Box::pin(self.encrypt_for(caller, key, items))
    }

    fn decrypt<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        items: Vec<Item>,
    ) -> Reply<'a, Vec<Result<SecretBytes, ServiceError>>> {
        Box::pin(self.in_turn(self.decrypt_for(caller, key, items)))
    }

    fn encrypt_fixed<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        item: Item,
        within: Duration,
    ) -> Reply<'a, FixedSize> {
        Box::pin(in_time(within, self.encrypt_fixed_for(caller, key, item)))
    }

    fn decrypt_fixed<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        additional: &'a [u8],
        data: &'a FixedSize,
        within: Duration,
    ) -> Reply<'a, SecretBytes> {
        Box::pin(in_time(within, self.decrypt_fixed_for(caller, key, additional, data)))
    }

    fn tang_key<'a>(&'a self, caller: &'a Caller, key: KeyId, machine: &'a str, token: &'a str) -> Reply<'a, [u8; 33]> {
        Box::pin(self.in_turn(self.tang_key_for(caller, key, machine, token)))
    }

    fn tang_exchange<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        machine: &'a str,
        token: &'a str,
        point: [u8; 33],
        is_expected: KeyTest,
    ) -> Reply<'a, [u8; 33]> {
        Box::pin(self.in_turn(self.tang_exchange_for(caller, key, (machine, token), point, is_expected)))
    }
}
