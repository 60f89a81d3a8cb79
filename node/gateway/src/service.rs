//! What protocols need from the mesh: registered clients, stored objects, and the use of keys that stay hidden.
//!
//! A *client* uses one keyring. Its *objects* are the keys of this keyring, each with a name, versions of a secret value,
//! and attributes that only gateways can read. Protocols decide what the attributes contain.
//!
//! Guarantees of every implementation:
//!
//! - Custodians check each use of a key: the client, its operations and its rate. Writes return once a quorum has them.
//! - [`ServiceError::NotFound`] and `None` mean that enough custodians agree. If too few answer, the result is
//!   [`ServiceError::Unavailable`]. Clients stop or create new keys when something does not exist.
//! - A write that returns an error has changed nothing and never will, unless the error is
//!   [`ServiceError::OutcomeUnknown`].
//! - Of two objects that are created with one name at the same time, at most one creation succeeds.

use std::collections::BTreeSet;
use std::fmt;
use std::future::Future;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use keymesh_client::system::randomness;
use keymesh_wire::body::{ClientOperation, ClientProtocol, Credential, KeyState};
use keymesh_wire::envelope::Verified;
use keymesh_wire::gateway::{ClientSession, GatewayTask, TokenLogin, client_identity};
use keymesh_wire::ids::{KeyId, KeyringId, TenantId, VersionId};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::WallTime;

use crate::logins::{ClientLogin, Logins};

/// The largest value of an object, in bytes.
pub(crate) const VALUE_BYTES: usize = 64 * 1024;
/// The largest attributes of an object, in bytes.
pub(crate) const ATTRIBUTE_BYTES: usize = 8 * 1024;
/// The longest name of an object, in bytes.
pub(crate) const OBJECT_NAME_BYTES: usize = 512;

/// The result of a request to the mesh.
pub type Reply<'a, T> = Pin<Box<dyn Future<Output = Result<T, ServiceError>> + Send + 'a>>;

/// Decides whether a public Tang key is the expected one.
pub(crate) type KeyTest = Arc<dyn Fn(&[u8; 33]) -> bool + Send + Sync>;

/// Decides whether an object is the expected one.
pub(crate) type ObjectTest = Arc<dyn Fn(&Object) -> bool + Send + Sync>;

/// An error that protocols translate into their own.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServiceError {
    /// The client lacks a right, or custodians refuse it or this gateway. Only refusals by custodians are in audit logs.
    #[error(
        "access denied; `keymesh client show` lists the client's rights, and `keymesh audit` the custodians' reasons"
    )]
    Refused,
    /// Custodians refuse a new object because of a quota.
    #[error(
        "the quota of keys is full; admins can raise it with `keymesh namespace quota`, or destroy the keys that clients \
         deleted with `keymesh key destroy --deleted 7d`"
    )]
    QuotaFull,
    /// The client's rate is exhausted.
    #[error("the client has used up its hourly limit")]
    Throttled,
    /// Too few custodians answered in time. A retry may succeed.
    #[error("too few custodians answered: {0}")]
    Unavailable(String),
    /// The release needs only approvals, as the node's message says. A retry succeeds after them.
    #[error("{0}")]
    AwaitsApproval(String),
    /// A write was sent, but too few custodians confirmed it. It may be visible now, later or never.
    #[error("the change may or may not take effect, because too few custodians confirmed it: {0}")]
    OutcomeUnknown(String),
    /// Enough custodians agree that there is no such object or version.
    #[error("not found")]
    NotFound,
    /// Another object has the name.
    #[error("another object has this name")]
    NameTaken,
    /// An object with the name is destroyed, and could still return.
    #[error(
        "admins are destroying an object with this name, which is reserved until its erasure; use another name, or have them \
         run `keymesh key destroy KEY --cancel`"
    )]
    NameReserved,
    /// The object has changed since the caller read it.
    #[error("the object has changed in the meantime")]
    Conflict,
    /// The key is not active.
    #[error("the key is {0:?}")]
    NotActive(KeyState),
    /// A ciphertext, point or text that cannot be used.
    #[error("invalid {0}")]
    Invalid(String),
    /// A value, attribute or name exceeds its limit.
    #[error("{what} is longer than {limit} bytes")]
    TooLarge { what: &'static str, limit: usize },
}

/// A client that is registered for this gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RegisteredClient {
    pub name: String,
    pub protocol: ClientProtocol,
    pub keyring: KeyringId,
    /// The names of the objects that the client may use; empty for all.
    pub objects: BTreeSet<String>,
    pub credentials: Vec<Credential>,
    pub operations: BTreeSet<ClientOperation>,
    /// The number of items that each custodian computes for the client in an hour.
    pub hourly: u32,
    pub until: Option<WallTime>,
    /// The key that encrypts the attributes of its objects, if the registration names one.
    pub index: Option<KeyId>,
    /// Set if the client logs in with an issuer's tokens.
    pub login: Option<ClientLogin>,
}

impl RegisteredClient {
    /// Returns true if the client may use the object with this name.
    pub(crate) fn may_use(&self, object: &str) -> bool {
        self.objects.is_empty() || self.objects.contains(object)
    }

    /// Returns the client's own key if it is registered with this secret.
    pub fn identity(&self, tenant: &TenantId, secret: &[u8]) -> Option<Identity> {
        let identity = client_identity(secret, tenant, &self.keyring, &self.name);
        self.credentials.contains(&Credential::Secret(identity.principal())).then_some(identity)
    }

    /// Returns true if a session is for this client, and its signer may certify it now.
    pub(crate) fn accepts(&self, session: &ClientSession, now: WallTime) -> bool {
        (session.keyring, &session.client) == (self.keyring, &self.name)
            && match &self.login {
                Some(login) => login.terms.accept(&login.rule, session, now).is_ok(),
                None => self.credentials.contains(&Credential::Secret(session.credential)),
            }
    }

    /// Returns true for the key that contains a secret access key of the client.
    pub(crate) fn has_secret_in(&self, key: KeyId) -> bool {
        let is_meant = |known: &Credential| matches!(known, Credential::AccessKey { secret, .. } if *secret == key);
        self.credentials.iter().any(is_meant)
    }

    /// Returns the operation for which custodians open a key that a protocol reads; `None` if the client may do
    /// nothing.
    pub(crate) fn operation_to_read(&self, key: KeyId) -> Option<ClientOperation> {
        if self.has_secret_in(key) {
            // The gateway needs the client's secret to verify its requests, whatever the client may do.
            let opens = |operation: &ClientOperation| !GatewayTask::Open(*operation).operations().is_empty();
            return self.operations.iter().copied().find(opens);
        }
        // The gateway signs advertisements of Tang with a key that follows from the value.
        let is_tang = self.protocol == ClientProtocol::Tang;
        Some(if is_tang { ClientOperation::Exchange } else { ClientOperation::Read })
    }
}

/// A client that has proved its identity, and its present request.
#[derive(Clone)]
pub struct Caller {
    pub client: Arc<RegisteredClient>,
    /// The session of a client that logged in, which signs its requests.
    pub session: Option<Arc<CallerSession>>,
    /// What the protocol says about the request, for the audit log: its id and the client's address. At most
    /// [`keymesh_wire::gateway::ORIGIN_BYTES`] are kept.
    pub origin: Option<String>,
    /// The client's address, if the request may share an audit record with others from there. Its origin must then start with a
    /// random id, because the record may keep only the first characters.
    pub shares_from: Option<IpAddr>,
}

/// The session of a client that logged in.
pub struct CallerSession {
    /// The envelope of the certificate that the client's own key or a gateway signed.
    pub certificate: Vec<u8>,
    /// Its content.
    pub content: ClientSession,
    /// The session's key.
    pub key: Identity,
}

impl CallerSession {
    /// Opens a session for a client, whose own key certifies it.
    pub fn open(tenant: TenantId, client: &RegisteredClient, identity: &Identity, until: WallTime) -> Arc<Self> {
        Self::certify(tenant, client, identity, until, None)
    }

    /// Opens a session that `identity` certifies. For a login with a token, that is the gateway.
    pub fn certify(
        tenant: TenantId,
        client: &RegisteredClient,
        identity: &Identity,
        until: WallTime,
        login: Option<TokenLogin>,
    ) -> Arc<Self> {
        let key = Identity::generate(&mut randomness());
        let content = ClientSession {
            suite: Suite::V1,
            tenant,
            keyring: client.keyring,
            client: client.name.clone(),
            credential: identity.principal(),
            session: key.principal(),
            until,
            login,
        };
        let (content, certificate) = Verified::sign(content, identity).into_parts();
        Arc::new(Self { certificate, content, key })
    }
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Caller")
            .field("client", &self.client.name)
            .field("origin", &self.origin)
            .finish_non_exhaustive()
    }
}

/// A stored object, without its values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    pub key: KeyId,
    /// The name that the client gave.
    pub name: String,
    /// The end of `name` if admins added it to bring the object back. Names in the attributes still lack it.
    pub suffix: Option<String>,
    pub state: KeyState,
    pub created: WallTime,
    /// The versions of the value, oldest first.
    pub versions: Vec<ObjectVersion>,
    /// The protocol's attributes.
    pub attributes: Vec<u8>,
    pub gaps: Gaps,
}

/// The parts that an object once had and has no longer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Gaps {
    /// The number of versions that were withdrawn, voided or lost. Clients may have counted them.
    pub versions: usize,
    /// True if no custodian has the object's attributes, which are then empty. Its values can still be read.
    pub attributes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectVersion {
    pub version: VersionId,
    pub created: WallTime,
    /// True if an admin added random bytes to a client's object. They can encrypt data, but are no value of the client.
    pub is_foreign: bool,
}

/// An object to create.
#[derive(Debug)]
pub struct NewObject {
    /// 1 to [`OBJECT_NAME_BYTES`] bytes of any text.
    pub name: String,
    pub attributes: Vec<u8>,
    pub value: NewValue,
}

/// A value to store.
#[derive(Debug)]
pub enum NewValue {
    /// A value that clients only read. Custodians open it only for clients that may do so.
    Secret(SecretBytes),
    /// A key that can encrypt and decrypt data, too.
    Key(SecretBytes),
}

impl NewValue {
    pub fn bytes(&self) -> &SecretBytes {
        let (Self::Secret(bytes) | Self::Key(bytes)) = self;
        bytes
    }

    pub fn into_bytes(self) -> SecretBytes {
        let (Self::Secret(bytes) | Self::Key(bytes)) = self;
        bytes
    }
}

impl NewObject {
    /// Checks the lengths of all parts.
    ///
    /// # Errors
    /// [`ServiceError::TooLarge`], or [`ServiceError::Invalid`] if the name is empty.
    pub fn check(&self) -> Result<(), ServiceError> {
        check_length("the name", self.name.len(), OBJECT_NAME_BYTES)?;
        check_length("the value", self.value.bytes().len(), VALUE_BYTES)?;
        check_length("the attributes", self.attributes.len(), ATTRIBUTE_BYTES)?;
        if self.name.is_empty() {
            return Err(ServiceError::Invalid("name: it is empty".to_owned()));
        }
        Ok(())
    }
}

/// Returns [`ServiceError::TooLarge`] if a part of a request is longer than its limit.
pub(crate) fn check_length(what: &'static str, len: usize, limit: usize) -> Result<(), ServiceError> {
    if len > limit { Err(ServiceError::TooLarge { what, limit }) } else { Ok(()) }
}

/// A version of an object's value.
#[derive(Debug)]
pub struct Value {
    pub version: VersionId,
    pub bytes: SecretBytes,
}

/// Data to encrypt or decrypt under an object's key.
#[derive(Debug)]
pub struct Item {
    /// Separates uses of one key: data that was encrypted in one context cannot be decrypted in another.
    pub context: Vec<u8>,
    /// Authenticated, but not part of the ciphertext.
    pub additional: Vec<u8>,
    /// The plaintext, or the ciphertext.
    pub data: SecretBytes,
}

/// Encrypted data, with the version of the key that encrypted it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Encrypted {
    pub version: VersionId,
    /// At most 255 bytes longer than the plaintext. It contains the version.
    pub ciphertext: Vec<u8>,
}

/// Data of an external key store: the ciphertext is as long as the plaintext, and the rest has a fixed size.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FixedSize {
    pub ciphertext: Vec<u8>,
    pub iv: [u8; 12],
    pub tag: [u8; 16],
    /// Identifies the key. Clients store it.
    pub metadata: [u8; 20],
}

/// The gateway's connection to the custodians.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Health {
    /// Custodians serve this gateway, so reads succeed. Writes need more custodians and can still fail.
    Serving,
    /// Reads fail: too few custodians can be reached, or they cannot answer, for example because the clocks differ. They
    /// may still accept the gateway.
    Unreachable { reason: String },
    /// Custodians refuse this gateway.
    Rejected { reason: String },
}

/// The mesh, as protocols see it. Implementations log details that clients must not see.
pub trait KeyService: Send + Sync + 'static {
    /// Returns the tenant, to which client sessions are bound.
    fn tenant(&self) -> TenantId;

    /// Returns the clients of a protocol that are registered for this gateway now. It uses the last known list and never
    /// waits for the mesh.
    fn clients(&self, protocol: ClientProtocol) -> Vec<Arc<RegisteredClient>>;

    fn health(&self) -> Health;

    /// Returns the part that verifies issuers' tokens.
    fn logins(&self) -> &Logins;

    /// Returns the object with exactly this name, as enough custodians know it now.
    fn find<'a>(&'a self, caller: &'a Caller, name: &'a str) -> Reply<'a, Option<Object>>;

    /// Like [`KeyService::find`], but fails with [`ServiceError::NameReserved`] for an object that admins are destroying.
    fn find_unless_reserved<'a>(&'a self, caller: &'a Caller, name: &'a str) -> Reply<'a, Option<Object>>;

    /// Returns all objects that the client may use, ordered by name. They can be a few seconds old, except that a caller
    /// sees all changes that this gateway has made.
    fn list<'a>(&'a self, caller: &'a Caller) -> Reply<'a, Vec<Arc<Object>>>;

    /// Returns all objects that the client may use, as enough custodians know them now. Protocols call it before they report
    /// that something does not exist, because [`KeyService::list`] can lack what another gateway has just created.
    /// Services whose list is always current need no other implementation.
    fn list_now<'a>(&'a self, caller: &'a Caller) -> Reply<'a, Vec<Arc<Object>>> {
        self.list(caller)
    }

    /// Returns the objects whose destruction admins can still cancel, as of the last list. Their names are reserved.
    fn list_reserved<'a>(&'a self, caller: &'a Caller) -> Reply<'a, Vec<Arc<Object>>>;

    /// Creates an object.
    ///
    /// # Errors
    /// [`ServiceError::NameTaken`], [`ServiceError::NameReserved`], [`ServiceError::QuotaFull`].
    fn create<'a>(&'a self, caller: &'a Caller, new: NewObject) -> Reply<'a, Object>;

    /// Returns an object whose creation for this client ended with [`ServiceError::OutcomeUnknown`], if it exists now and
    /// `is_repeated` returns true for it. Each object is returned only once. Services that always know the outcome need no
    /// other implementation.
    fn resume_creation<'a>(&'a self, _caller: &'a Caller, _is_repeated: ObjectTest) -> Reply<'a, Option<Object>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Adds a version of an object's value and replaces its attributes. `last` is the newest version that the caller has
    /// seen, or `None` to add the version in any case.
    ///
    /// # Errors
    /// [`ServiceError::Conflict`] if there is a newer version.
    fn add_version<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        last: Option<VersionId>,
        value: NewValue,
        attributes: Vec<u8>,
    ) -> Reply<'a, Object>;

    /// Replaces an object's attributes.
    fn set_attributes<'a>(&'a self, caller: &'a Caller, key: KeyId, attributes: Vec<u8>) -> Reply<'a, Object>;

    /// Returns a version of an object's value, or the newest that is not foreign.
    fn read<'a>(&'a self, caller: &'a Caller, key: KeyId, version: Option<VersionId>) -> Reply<'a, Value>;

    /// Waits until a version and the object's attributes are in the backup that the tenant requires. Custodians that cannot tell
    /// never count.
    fn confirm<'a>(&'a self, caller: &'a Caller, key: KeyId, version: VersionId) -> Reply<'a, ()>;

    /// Changes the state of an object. [`KeyState::Destroyed`] hides the object immediately and proposes to erase it, which
    /// admins can endorse.
    fn set_state<'a>(&'a self, caller: &'a Caller, key: KeyId, state: KeyState) -> Reply<'a, ()>;

    /// Returns the version of a key that encrypts new data. It does not revert to an earlier one that nodes show, and
    /// fails in an outage once the version could have ended.
    fn current_version<'a>(&'a self, caller: &'a Caller, key: KeyId) -> Reply<'a, VersionId>;

    /// Encrypts data under an object's key, which has 32 bytes. It uses [`KeyService::current_version`], which need not be
    /// the newest.
    fn encrypt<'a>(&'a self, caller: &'a Caller, key: KeyId, items: Vec<Item>) -> Reply<'a, Vec<Encrypted>>;

    /// Decrypts data with the help of the custodians. At most 64 items are decrypted at once; more take longer. An item
    /// that cannot be decrypted does not affect the others.
    fn decrypt<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        items: Vec<Item>,
    ) -> Reply<'a, Vec<Result<SecretBytes, ServiceError>>>;

    /// Encrypts data for an external key store. Custodians derive a key for each call. Ends within `within`.
    fn encrypt_fixed<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        item: Item,
        within: Duration,
    ) -> Reply<'a, FixedSize>;

    /// Decrypts data of an external key store.
    fn decrypt_fixed<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        additional: &'a [u8],
        data: &'a FixedSize,
        within: Duration,
    ) -> Reply<'a, SecretBytes>;

    /// Returns the public Tang key of a machine, as a compressed point on P-256. The same machine always gets the same key.
    /// `token` is that of the URL.
    fn tang_key<'a>(&'a self, caller: &'a Caller, key: KeyId, machine: &'a str, token: &'a str) -> Reply<'a, [u8; 33]>;

    /// Multiplies a compressed point by the Tang key of a machine. `is_expected` decides whether the public key that follows
    /// from the custodians' answers is the one that the client wants; a result under another key is never returned.
    fn tang_exchange<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        machine: &'a str,
        token: &'a str,
        point: [u8; 33],
        is_expected: KeyTest,
    ) -> Reply<'a, [u8; 33]>;
}
