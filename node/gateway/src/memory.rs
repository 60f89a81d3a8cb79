//! A [`KeyService`] in memory, for tests of protocols.
//!
//! It encrypts for real and enforces what custodians would: a caller must be registered, be permitted the operation, and
//! prove its session or token. Its ciphertexts are as long as those of a mesh.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use keymesh_client::system::{random_bytes, randomness, wall};
use keymesh_wire::body::{ClientOperation, ClientProtocol, Credential, KeyState};
use keymesh_wire::envelope::Verified;
use keymesh_wire::gateway::ClientSession;
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, TenantId, VersionId};
use keymesh_wire::sealing::{open_at_rest, seal_at_rest};
use keymesh_wire::secret::{Secret32, SecretBytes};
use keymesh_wire::sign::Identity;
use p256::elliptic_curve::sec1::ToEncodedPoint as _;
use p256::{NonZeroScalar, PublicKey};

use crate::cipher::fixed::{self, Metadata, SelectedKey, Selector};
use crate::cipher::{mac, sealed};
use crate::logins::Logins;
use crate::service::{
    ATTRIBUTE_BYTES, Caller, Encrypted, FixedSize, Gaps, Health, Item, KeyService, KeyTest, NewObject, NewValue,
    Object, ObjectTest, ObjectVersion, RegisteredClient, Reply, ServiceError, VALUE_BYTES, Value, check_length,
};

/// The tenant of the service.
pub const TENANT: TenantId = TenantId::from_bytes([0; 32]);

/// As the reason of [`ServiceError::Unavailable`] in [`MemoryService::fail`], makes all later calls wait forever.
pub const NO_ANSWER: &str = "no answer";

/// The part of a capsule that contains the item secret; the rest is zero.
const SEALED_SECRET: usize = 1 + 12 + 32 + 16;

/// Returns a client that may do everything with all objects of the keyring whose id is zero. It has no credentials.
pub fn client(name: &str, protocol: ClientProtocol) -> RegisteredClient {
    RegisteredClient {
        name: name.to_owned(),
        protocol,
        keyring: KeyringId::from_bytes([0; 32]),
        objects: Default::default(),
        credentials: Vec::new(),
        operations: ClientOperation::KNOWN.iter().copied().collect(),
        hourly: 10_000,
        until: None,
        index: None,
        login: None,
    }
}

/// Returns the key with which the service certifies logins.
pub fn gateway() -> Identity {
    Identity::from_seed(Secret32::from_array(&mut [1; 32]))
}

/// Stores objects in memory.
#[derive(Debug)]
pub(crate) struct MemoryService {
    state: Mutex<State>,
    /// Stands for the root's shares.
    root: Secret32,
    logins: Logins,
}

#[derive(Debug)]
struct State {
    clients: Vec<Arc<RegisteredClient>>,
    objects: BTreeMap<KeyId, Stored>,
    health: Health,
    failure: Option<ServiceError>,
    /// The only method that fails; absent for all.
    failing: Option<&'static str>,
    /// The results of the next searches for their names.
    found_next: Vec<Object>,
    requests: Vec<String>,
    /// True if the outcome of the next creation is unknown.
    leaves_creation_open: bool,
    /// The last object whose creation had an unknown outcome.
    open_creation: Option<KeyId>,
    /// The version that encrypts instead of the newest one.
    held_version: Option<VersionId>,
    /// The objects that admins are destroying.
    reserved: Vec<Arc<Object>>,
}

#[derive(Debug)]
struct Stored {
    keyring: KeyringId,
    object: Object,
    /// The value of each version.
    values: Vec<SecretBytes>,
}

type Answer<T> = Result<T, ServiceError>;

impl MemoryService {
    /// Creates a service without clients and objects.
    pub fn new() -> Arc<Self> {
        let state = State {
            clients: Vec::new(),
            objects: BTreeMap::new(),
            health: Health::Serving,
            failure: None,
            failing: None,
            found_next: Vec::new(),
            requests: Vec::new(),
            leaves_creation_open: false,
            open_creation: None,
            held_version: None,
            reserved: Vec::new(),
        };
        Arc::new(Self {
            state: Mutex::new(state),
            root: Secret32::random(&mut randomness()),
            logins: Logins::new(TENANT, Arc::new(gateway())),
        })
    }

    /// Registers a client, or replaces the one with the same keyring and name.
    pub fn register(&self, client: RegisteredClient) {
        let mut state = self.lock();
        state.clients.retain(|known| (known.keyring, &known.name) != (client.keyring, &client.name));
        state.clients.push(Arc::new(client));
    }

    /// Revokes all clients with this name.
    pub fn revoke(&self, name: &str) {
        self.lock().clients.retain(|known| known.name != name);
    }

    pub(crate) fn set_health(&self, health: Health) {
        self.lock().health = health;
    }

    /// Makes all later calls fail with this error, until it is called with `None`.
    pub fn fail(&self, failure: Option<ServiceError>) {
        let mut state = self.lock();
        (state.failure, state.failing) = (failure, None);
    }

    /// Like [`MemoryService::fail`], for the calls of one method.
    pub(crate) fn fail_only(&self, method: &'static str, failure: ServiceError) {
        let mut state = self.lock();
        (state.failure, state.failing) = (Some(failure), Some(method));
    }

    /// Returns the object with this name.
    pub fn object(&self, name: &str) -> Option<Object> {
        self.lock().objects.values().map(|stored| &stored.object).find(|object| object.name == name).cloned()
    }

    /// Makes one more search for an object return this earlier state, as if another gateway changed it just afterwards.
    pub(crate) fn find_next(&self, earlier: Object) {
        self.lock().found_next.push(earlier);
    }

    /// Makes the next creation succeed, but end with [`ServiceError::OutcomeUnknown`].
    pub(crate) fn leave_next_creation_open(&self) {
        self.lock().leaves_creation_open = true;
    }

    /// Keeps encrypting under the version that is now the newest of this object, as while later ones wait for a backup.
    pub(crate) fn hold_version(&self, name: &str) {
        let newest = self.object(name).and_then(|object| object.versions.last().copied());
        self.lock().held_version = newest.map(|newest| newest.version);
    }

    /// Lets admins destroy the object with this name, which stays reserved.
    pub(crate) fn doom(&self, name: &str) {
        let State { objects, reserved, .. } = &mut *self.lock();
        reserved.extend(objects.extract_if(.., |_, one| one.object.name == name).map(|(_, one)| Arc::new(one.object)));
    }

    /// Lets admins bring back the deleted object with this name, with a suffix.
    pub(crate) fn bring_back(&self, name: &str, suffix: &str) {
        let is_meant = |object: &&mut Object| object.name == name && object.state == KeyState::Destroyed;
        for object in self.lock().objects.values_mut().map(|stored| &mut stored.object).filter(is_meant) {
            object.name.push_str(suffix);
            (object.state, object.suffix) = (KeyState::Active, Some(suffix.to_owned()));
        }
    }

    /// Loses the attributes of the objects with this name.
    pub(crate) fn lose_attributes(&self, name: &str) {
        for stored in self.lock().objects.values_mut().filter(|stored| stored.object.name == name) {
            (stored.object.attributes, stored.object.gaps.attributes) = (Vec::new(), true);
        }
    }

    /// Returns the calls so far, each as `METHOD ARGUMENT`: the object's name, or the machine's for Tang.
    pub fn requests(&self) -> Vec<String> {
        self.lock().requests.clone()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a call and checks its caller.
    fn begin(&self, call: &str, argument: impl Display, caller: &Caller) -> Answer<MutexGuard<'_, State>> {
        let mut state = self.lock();
        state.requests.push(format!("{call} {argument}"));
        if let Some(failure) = &state.failure
            && state.failing.is_none_or(|method| method == call)
        {
            return Err(failure.clone());
        }
        let client = &caller.client;
        let is_registered = state.clients.iter().any(|known| {
            (known.keyring, &known.name) == (client.keyring, &client.name) && known.until.is_none_or(|end| end > wall())
        });
        if is_registered { Ok(state) } else { Err(ServiceError::Refused) }
    }

    /// Like [`MemoryService::begin`], for a call that uses an object.
    fn begin_with(
        &self,
        call: &str,
        caller: &Caller,
        key: KeyId,
        operation: ClientOperation,
    ) -> Answer<MutexGuard<'_, State>> {
        let name = self.lock().objects.get(&key).map_or_else(|| key.to_string(), |stored| stored.object.name.clone());
        let state = self.begin(call, name, caller)?;
        permit(caller, operation)?;
        state.object(caller, key)?;
        Ok(state)
    }

    /// Returns what custodians would derive for a selector, and its input.
    fn derived(&self, key: &KeyId, version: &VersionId, selector: &Selector) -> (Secret32, Vec<u8>) {
        let parts: [&[u8]; 4] = [b"selector", key.as_bytes(), version.as_bytes(), selector];
        (Secret32::build(|out| mac(self.root.expose_secret(), &parts, out)), parts.concat())
    }

    fn tang_secret(&self, key: &KeyId, machine: &str) -> NonZeroScalar {
        let scalar = |attempt: u8| {
            let mut bytes = [0; 32];
            let parts: [&[u8]; 4] = [b"tang", key.as_bytes(), machine.as_bytes(), &[attempt]];
            mac(self.root.expose_secret(), &parts, &mut bytes);
            NonZeroScalar::try_from(bytes.as_slice()).ok()
        };
        (0..=u8::MAX).find_map(scalar).expect("almost every value is a scalar")
    }
}

fn permit(caller: &Caller, operation: ClientOperation) -> Answer<()> {
    let client = &caller.client;
    let needs_session =
        client.credentials.iter().any(|known| matches!(known, Credential::Secret(_) | Credential::Login(_)));
    let is_proved = !needs_session
        || caller.session.as_ref().is_some_and(|session| {
            let content = &session.content;
            client.accepts(content, wall())
                && content.tenant == TENANT
                && content.session == session.key.principal()
                && content.until > wall()
                && Verified::<ClientSession>::from_bytes(&session.certificate).is_ok_and(|signed| *signed == *content)
        });
    if is_proved && client.operations.contains(&operation) { Ok(()) } else { Err(ServiceError::Refused) }
}

fn permit_token(caller: &Caller, token: &str) -> Answer<()> {
    let token = Credential::Token(BlobHash::of(token.as_bytes()));
    if caller.client.credentials.contains(&token) { Ok(()) } else { Err(ServiceError::Refused) }
}

impl State {
    /// Returns an object that the caller may use.
    fn object(&self, caller: &Caller, key: KeyId) -> Answer<&Stored> {
        let is_known =
            |stored: &&Stored| stored.keyring == caller.client.keyring && stored.object.state != KeyState::Destroyed;
        let stored = self.objects.get(&key).filter(is_known).ok_or(ServiceError::NotFound)?;
        let is_permitted = caller.client.may_use(&stored.object.name) || caller.client.has_secret_in(key);
        if is_permitted { Ok(stored) } else { Err(ServiceError::Refused) }
    }

    fn object_mut(&mut self, caller: &Caller, key: KeyId) -> Answer<&mut Stored> {
        self.object(caller, key)?;
        self.objects.get_mut(&key).ok_or(ServiceError::NotFound)
    }

    fn objects_of<'s>(&'s self, caller: &'s Caller) -> impl Iterator<Item = &'s Object> {
        self.objects.keys().filter_map(move |key| self.object(caller, *key).ok()).map(|stored| &stored.object)
    }
}

impl Stored {
    fn ensure_active(&self) -> Answer<&Self> {
        match self.object.state {
            KeyState::Active => Ok(self),
            state => Err(ServiceError::NotActive(state)),
        }
    }

    fn add(&mut self, value: SecretBytes) {
        let version = VersionId::from_bytes(random_bytes());
        self.object.versions.push(ObjectVersion { version, created: wall(), is_foreign: false });
        self.values.push(value);
    }

    /// Returns a version with its value, or the newest.
    fn version(&self, wanted: Option<VersionId>) -> Answer<(VersionId, &SecretBytes)> {
        let versions = self.object.versions.iter().map(|known| known.version).zip(&self.values);
        let mut versions = versions.rev().filter(|(version, _)| wanted.is_none_or(|wanted| wanted == *version));
        versions.next().ok_or(ServiceError::NotFound)
    }

    /// Returns a version whose value encrypts data.
    fn cipher_version(&self, wanted: Option<VersionId>) -> Answer<(VersionId, Secret32)> {
        let (version, value) = self.version(wanted)?;
        let value = Secret32::from_secret_bytes(value);
        value
            .map(|value| (version, value))
            .ok_or_else(|| ServiceError::Invalid("key: it does not have 32 bytes".to_owned()))
    }
}

fn reply<'a, T: Send + 'a>(answer: Answer<T>) -> Reply<'a, T> {
    match answer {
        Err(ServiceError::Unavailable(reason)) if reason == NO_ANSWER => Box::pin(std::future::pending()),
        answer => Box::pin(std::future::ready(answer)),
    }
}

impl MemoryService {
    fn create_now(&self, caller: &Caller, new: NewObject) -> Answer<Object> {
        let mut state = self.begin("create", &new.name, caller)?;
        permit(caller, ClientOperation::Write)?;
        new.check()?;
        if !caller.client.may_use(&new.name) {
            return Err(ServiceError::Refused);
        }
        if state.objects_of(caller).any(|object| object.name == new.name) {
            return Err(ServiceError::NameTaken);
        }
        if state.reserved.iter().any(|object| object.name == new.name) {
            return Err(ServiceError::NameReserved);
        }
        let key = KeyId::from_bytes(random_bytes());
        let object = Object {
            key,
            name: new.name,
            suffix: None,
            state: KeyState::Active,
            created: wall(),
            versions: Vec::new(),
            attributes: new.attributes,
            gaps: Gaps::default(),
        };
        let mut stored = Stored { keyring: caller.client.keyring, object, values: Vec::new() };
        stored.add(new.value.into_bytes());
        let object = stored.object.clone();
        state.objects.insert(key, stored);
        if std::mem::take(&mut state.leaves_creation_open) {
            state.open_creation = Some(key);
            return Err(ServiceError::OutcomeUnknown(NO_ANSWER.to_owned()));
        }
        Ok(object)
    }

    fn encrypt_now(&self, caller: &Caller, key: KeyId, items: &[Item]) -> Answer<Vec<Encrypted>> {
        let state = self.begin_with("encrypt", caller, key, ClientOperation::Encrypt)?;
        let (version, value) = state.object(caller, key)?.ensure_active()?.cipher_version(state.held_version)?;
        let encrypt = |item: &Item| -> Answer<Encrypted> {
            let capsule = |secret: &[u8; 32]| {
                let mut capsule = seal_at_rest(&self.root, key.as_bytes(), secret, &mut randomness());
                capsule.resize(sealed::CAPSULE_BYTES, 0);
                Ok::<_, ServiceError>(capsule)
            };
            let ciphertext = sealed::seal(&value, &version, item, &random_bytes(), capsule)?;
            Ok(Encrypted { version, ciphertext })
        };
        items.iter().map(encrypt).collect()
    }

    fn decrypt_now(&self, caller: &Caller, key: KeyId, items: &[Item]) -> Answer<Vec<Answer<SecretBytes>>> {
        let state = self.begin_with("decrypt", caller, key, ClientOperation::Decrypt)?;
        let stored = state.object(caller, key)?.ensure_active()?;
        let decrypt = |item: &Item| {
            let parts = sealed::SealedData::from_bytes(item.data.expose_secret())?;
            let (_, value) = stored.cipher_version(Some(parts.version)).ok()?;
            let (capsule, rest) = parts.capsule.split_at(SEALED_SECRET);
            let secret = open_at_rest(&self.root, key.as_bytes(), capsule).ok()?;
            let is_whole = rest.iter().all(|byte| *byte == 0);
            parts.open(&value, secret.expose_secret(), item).filter(|_| is_whole)
        };
        let invalid = || ServiceError::Invalid("ciphertext".to_owned());
        Ok(items.iter().map(|item| decrypt(item).ok_or_else(invalid)).collect())
    }

    fn encrypt_fixed_now(&self, caller: &Caller, key: KeyId, item: &Item) -> Answer<FixedSize> {
        let state = self.begin_with("encrypt_fixed", caller, key, ClientOperation::Encrypt)?;
        check_length("the additional data", item.additional.len(), fixed::ADDITIONAL_BYTES)?;
        let (version, value) = state.object(caller, key)?.ensure_active()?.cipher_version(None)?;
        let selector = random_bytes();
        let (derived, input) = self.derived(&key, &version, &selector);
        let selected = SelectedKey::new(&value, derived.expose_secret(), &input);
        Ok(selected.encrypt(Metadata::new(&version, selector), &item.additional, &item.data))
    }

    fn decrypt_fixed_now(
        &self,
        caller: &Caller,
        key: KeyId,
        additional: &[u8],
        data: &FixedSize,
    ) -> Answer<SecretBytes> {
        let state = self.begin_with("decrypt_fixed", caller, key, ClientOperation::Decrypt)?;
        check_length("the additional data", additional.len(), fixed::ADDITIONAL_BYTES)?;
        let stored = state.object(caller, key)?.ensure_active()?;
        let invalid = || ServiceError::Invalid("ciphertext".to_owned());
        let metadata = Metadata::from_bytes(&data.metadata).ok_or_else(invalid)?;
        let version = stored.object.versions.iter().find(|known| metadata.is_of(&known.version)).ok_or_else(invalid)?;
        let (version, value) = stored.cipher_version(Some(version.version))?;
        let (derived, input) = self.derived(&key, &version, &metadata.selector);
        SelectedKey::new(&value, derived.expose_secret(), &input).decrypt(additional, data).ok_or_else(invalid)
    }

    /// Checks a machine of a Tang client, and returns the secret half of its key.
    fn begin_tang(&self, call: &str, caller: &Caller, key: KeyId, machine: &str, token: &str) -> Answer<NonZeroScalar> {
        let state = self.begin(call, machine, caller)?;
        permit(caller, ClientOperation::Exchange)?;
        permit_token(caller, token)?;
        state.object(caller, key)?.ensure_active()?;
        Ok(self.tang_secret(&key, machine))
    }
}

fn compressed(point: &PublicKey) -> [u8; 33] {
    let mut bytes = [0; 33];
    bytes.copy_from_slice(point.to_encoded_point(true).as_bytes());
    bytes
}

impl KeyService for MemoryService {
    fn tenant(&self) -> TenantId {
        TENANT
    }

    fn clients(&self, protocol: ClientProtocol) -> Vec<Arc<RegisteredClient>> {
        let state = self.lock();
        let clients = state.clients.iter().filter(|client| client.protocol == protocol);
        clients.filter(|client| client.until.is_none_or(|end| end > wall())).cloned().collect()
    }

    fn logins(&self) -> &Logins {
        &self.logins
    }

    fn health(&self) -> Health {
        self.lock().health.clone()
    }

    fn find<'a>(&'a self, caller: &'a Caller, name: &'a str) -> Reply<'a, Option<Object>> {
        reply(self.begin("find", name, caller).and_then(|mut state| {
            let is_permitted = caller.client.may_use(name);
            let earlier = state.found_next.pop_if(|earlier| earlier.name == name);
            let found = earlier.or_else(|| state.objects_of(caller).find(|object| object.name == name).cloned());
            if is_permitted { Ok(found) } else { Err(ServiceError::Refused) }
        }))
    }

    fn find_unless_reserved<'a>(&'a self, caller: &'a Caller, name: &'a str) -> Reply<'a, Option<Object>> {
        let is_reserved = self.lock().reserved.iter().any(|object| object.name == name);
        if is_reserved { reply(Err(ServiceError::NameReserved)) } else { self.find(caller, name) }
    }

    fn list<'a>(&'a self, caller: &'a Caller) -> Reply<'a, Vec<Arc<Object>>> {
        reply(self.begin("list", &caller.client.name, caller).map(|state| {
            let mut objects: Vec<_> = state.objects_of(caller).cloned().map(Arc::new).collect();
            objects.sort_by(|one, other| one.name.cmp(&other.name));
            objects
        }))
    }

    fn list_reserved<'a>(&'a self, _: &'a Caller) -> Reply<'a, Vec<Arc<Object>>> {
        reply(Ok(self.lock().reserved.clone()))
    }

    fn create<'a>(&'a self, caller: &'a Caller, new: NewObject) -> Reply<'a, Object> {
        reply(self.create_now(caller, new))
    }

    fn resume_creation<'a>(&'a self, caller: &'a Caller, is_repeated: ObjectTest) -> Reply<'a, Option<Object>> {
        let mut state = self.lock();
        let open =
            state.objects_of(caller).find(|object| state.open_creation == Some(object.key) && is_repeated(object));
        let open = open.cloned();
        state.open_creation.take_if(|_| open.is_some());
        reply(Ok(open))
    }

    fn add_version<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        last: Option<VersionId>,
        value: NewValue,
        attributes: Vec<u8>,
    ) -> Reply<'a, Object> {
        reply(self.begin_with("add_version", caller, key, ClientOperation::Write).and_then(|mut state| {
            check_length("the value", value.bytes().len(), VALUE_BYTES)?;
            check_length("the attributes", attributes.len(), ATTRIBUTE_BYTES)?;
            let stored = state.object_mut(caller, key)?;
            stored.ensure_active()?;
            if last.is_some_and(|last| stored.object.versions.last().is_none_or(|newest| newest.version != last)) {
                return Err(ServiceError::Conflict);
            }
            stored.add(value.into_bytes());
            (stored.object.attributes, stored.object.gaps.attributes) = (attributes, false);
            stored.object.suffix = None;
            Ok(stored.object.clone())
        }))
    }

    fn set_attributes<'a>(&'a self, caller: &'a Caller, key: KeyId, attributes: Vec<u8>) -> Reply<'a, Object> {
        reply(self.begin_with("set_attributes", caller, key, ClientOperation::Write).and_then(|mut state| {
            check_length("the attributes", attributes.len(), ATTRIBUTE_BYTES)?;
            let stored = state.object_mut(caller, key)?;
            (stored.object.attributes, stored.object.gaps.attributes) = (attributes, false);
            stored.object.suffix = None;
            Ok(stored.object.clone())
        }))
    }

    fn read<'a>(&'a self, caller: &'a Caller, key: KeyId, version: Option<VersionId>) -> Reply<'a, Value> {
        let operation = caller.client.operation_to_read(key).ok_or(ServiceError::Refused);
        let state = operation.and_then(|operation| self.begin_with("read", caller, key, operation));
        reply(state.and_then(|state| {
            let (version, value) = state.object(caller, key)?.ensure_active()?.version(version)?;
            Ok(Value { version, bytes: SecretBytes::copy_of(value.expose_secret()) })
        }))
    }

    fn confirm<'a>(&'a self, caller: &'a Caller, key: KeyId, version: VersionId) -> Reply<'a, ()> {
        reply(self.begin("confirm", format!("{key} {version}"), caller).map(drop))
    }

    fn set_state<'a>(&'a self, caller: &'a Caller, key: KeyId, new: KeyState) -> Reply<'a, ()> {
        let operation = if new == KeyState::Destroyed { ClientOperation::Destroy } else { ClientOperation::Write };
        reply(self.begin_with("set_state", caller, key, operation).and_then(|mut state| {
            let object = &mut state.object_mut(caller, key)?.object;
            if new < object.state {
                return Err(ServiceError::NotActive(object.state));
            }
            object.state = new;
            Ok(())
        }))
    }

    fn current_version<'a>(&'a self, caller: &'a Caller, key: KeyId) -> Reply<'a, VersionId> {
        reply(self.begin_with("current_version", caller, key, ClientOperation::Encrypt).and_then(|state| {
            let (version, _) = state.object(caller, key)?.ensure_active()?.version(None)?;
            Ok(version)
        }))
    }

    fn encrypt<'a>(&'a self, caller: &'a Caller, key: KeyId, items: Vec<Item>) -> Reply<'a, Vec<Encrypted>> {
        reply(self.encrypt_now(caller, key, &items))
    }

    fn decrypt<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        items: Vec<Item>,
    ) -> Reply<'a, Vec<Result<SecretBytes, ServiceError>>> {
        reply(self.decrypt_now(caller, key, &items))
    }

    fn encrypt_fixed<'a>(&'a self, caller: &'a Caller, key: KeyId, item: Item, _: Duration) -> Reply<'a, FixedSize> {
        reply(self.encrypt_fixed_now(caller, key, &item))
    }

    fn decrypt_fixed<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        additional: &'a [u8],
        data: &'a FixedSize,
        _: Duration,
    ) -> Reply<'a, SecretBytes> {
        reply(self.decrypt_fixed_now(caller, key, additional, data))
    }

    fn tang_key<'a>(&'a self, caller: &'a Caller, key: KeyId, machine: &'a str, token: &'a str) -> Reply<'a, [u8; 33]> {
        let secret = self.begin_tang("tang_key", caller, key, machine, token);
        reply(secret.map(|secret| compressed(&PublicKey::from_secret_scalar(&secret))))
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
        reply(self.begin_tang("tang_exchange", caller, key, machine, token).and_then(|secret| {
            let invalid = |_| ServiceError::Invalid("point".to_owned());
            let point = PublicKey::from_sec1_bytes(&point).map_err(invalid)?;
            if !is_expected(&compressed(&PublicKey::from_secret_scalar(&secret))) {
                return Err(ServiceError::NotFound);
            }
            let product = PublicKey::from_affine((point.to_projective() * *secret).to_affine()).map_err(invalid)?;
            Ok(compressed(&product))
        }))
    }
}
