//! The environment of operations: the context, the options that override it, the user and the platform.

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use keymesh_client::asking::SilentNodes;
use keymesh_client::platform::{Platform, System};
use keymesh_mesh::masks::Authors;
use keymesh_mesh::state::MeshState;
use keymesh_wire::ids::{MeshId, NodeId, TenantId};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::sign::Signer;
use keymesh_wire::text::trim_copied;
use keymesh_wire::time::{Millis, WallTime};

use super::address_cache::AddressCache;
use super::connect::{self, FetchedDocument};
use super::context::Context;
use super::folding::ValidEnvelopes;
use super::known_admins::Doubts;
use super::passes::Passes;
use super::signer;
use crate::error::AdminError;
use crate::report::outcome::Unconfirmed;
use crate::text::ids::short;
use crate::warning::{Warning, WarningKind};

pub use super::door_flag::DoorFlag;

/// Settings that override the context.
#[derive(Debug, Clone)]
pub struct Options {
    /// The context file, if not the default one.
    pub context: Option<PathBuf>,
    /// The nodes to use instead of those in the context.
    pub nodes: Vec<DoorFlag>,
    /// The key file that signs.
    pub key: Option<PathBuf>,
    /// The tenant, by name or id.
    pub tenant: Option<String>,
    /// True if a script reads the results as JSON, so that progress would be noise.
    pub json: bool,
    /// The time to wait for a response from a node.
    pub timeout: Millis,
}

impl Default for Options {
    fn default() -> Self {
        Self { context: None, nodes: Vec::new(), key: None, tenant: None, json: false, timeout: Millis::seconds(5) }
    }
}

/// The person or program for whom operations run. The library never touches a terminal itself.
pub trait User: fmt::Debug + Send + Sync {
    /// Shows progress, or a warning about a node.
    fn progress(&self, _text: &str) {}

    /// Shows what an operation waits for. This is of use only while a person watches.
    fn waiting(&self, _text: &str) {}

    /// Returns the passphrase of a key file, after this number of wrong ones.
    fn passphrase(&self, key_file: &Path, _tries: usize) -> Result<SecretBytes, AdminError> {
        Err(signer::cannot_ask(key_file))
    }
}

/// A user who sees and types nothing.
#[derive(Debug, Clone, Copy)]
pub struct Unattended;

impl User for Unattended {}

/// The address of a node's API, and what is known of the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Door {
    pub address: SocketAddr,
    /// The node, to whose key connections are pinned. If absent, the node must prove that the mesh admitted it.
    pub node: Option<NodeId>,
    /// The node's name, for output.
    pub name: String,
}

/// The mesh, tenant and key that operations use, and what they have learned about the nodes.
#[derive(Debug)]
pub struct Env {
    pub context: Context,
    pub platform: Arc<dyn Platform>,
    /// The file of the context, next to which the client keeps what it remembers.
    context_file: Option<PathBuf>,
    user: Arc<dyn User>,
    /// The current addresses of nodes, as far as this command has learned them.
    pub addresses: AddressCache,
    /// The envelopes of the keys that this command creates.
    pub authors: Authors,
    pub(super) doubts: Doubts,
    pub(super) valid_envelopes: ValidEnvelopes,
    /// The context as read at the start, to detect what this command has changed.
    loaded: Context,
    options: Options,
    /// The doors at which a connection or request timed out.
    pub(super) silent: Arc<Mutex<SilentNodes<SocketAddr>>>,
    warnings: Mutex<Vec<Warning>>,
    /// The key that signs, or the reason why it cannot be used.
    signer: OnceLock<Result<Arc<dyn Signer>, AdminError>>,
    pub(super) passes: Passes,
    /// The mesh's state as this command first read it.
    mesh_document: OnceLock<FetchedDocument>,
    /// The document that this command changes, for questions to the user.
    changed: Mutex<Option<ChangedDocument>>,
    unconfirmed: OnceLock<Unconfirmed>,
    /// The time in this command's latest proposals.
    proposed: Mutex<Option<WallTime>>,
    /// Whom to ask for the rest, if this command saw only a part of the tenant.
    pub(super) readers: OnceLock<String>,
    /// The default tenant that this command found for a context without one.
    found_tenant: OnceLock<TenantId>,
}

/// The document that a command changes.
#[derive(Debug, Clone)]
pub enum ChangedDocument {
    Mesh,
    Tenant { id: TenantId, name: String },
}

/// Time between two probes of a door that did not answer. A command does not wait for it twice, but a long-running one
/// notices when it is back.
pub(crate) const PROBE_PAUSE: Duration = Duration::from_secs(5);

/// Maximum number of remembered warnings of one kind, because a program can use one environment for months.
const WARNINGS_OF_A_KIND: usize = 1000;

/// Time during which a command's proposals belong to one change.
const CHANGE_SPAN: Millis = Millis::seconds(30);

impl Env {
    /// Reads the context that the command line uses, or the one that the options name.
    pub fn open(options: Options, user: Arc<dyn User>) -> Result<Self, AdminError> {
        Self::open_on(System::shared(), options, user)
    }

    /// Like [`Env::open`], on another platform.
    #[doc(hidden)]
    pub fn open_on(platform: Arc<dyn Platform>, options: Options, user: Arc<dyn User>) -> Result<Self, AdminError> {
        // A name that does not resolve is an error at the start. Later, its last addresses are used.
        for flag in &options.nodes {
            flag.doors()?;
        }
        let path = Context::path(options.context.as_deref());
        let env = Self::new(platform, Context::load(&path)?, options, user);
        Ok(Self { context_file: Some(path), ..env })
    }

    /// Creates an environment that uses no files. It therefore keeps no journal of denials, and no members of the mesh
    /// except the nodes in the context.
    pub fn in_memory(platform: Arc<dyn Platform>, context: Context, options: Options, signer: Arc<dyn Signer>) -> Self {
        Self { signer: OnceLock::from(Ok(signer)), ..Self::new(platform, context, options, Arc::new(Unattended)) }
    }

    fn new(platform: Arc<dyn Platform>, context: Context, options: Options, user: Arc<dyn User>) -> Self {
        Self {
            loaded: context.clone(),
            context,
            platform,
            context_file: None,
            user,
            addresses: AddressCache::default(),
            authors: Authors::default(),
            doubts: Doubts::default(),
            valid_envelopes: ValidEnvelopes::default(),
            options,
            silent: Arc::new(Mutex::new(SilentNodes::new(PROBE_PAUSE))),
            warnings: Mutex::default(),
            signer: OnceLock::new(),
            passes: Passes::default(),
            mesh_document: OnceLock::new(),
            changed: Mutex::default(),
            unconfirmed: OnceLock::new(),
            proposed: Mutex::default(),
            readers: OnceLock::new(),
            found_tenant: OnceLock::new(),
        }
    }

    /// Returns the file of the context.
    ///
    /// # Errors
    /// For an environment in memory.
    pub fn context_path(&self) -> Result<&Path, AdminError> {
        self.context_file.as_deref().ok_or_else(|| AdminError::usage("this needs a context file; use `Env::open`"))
    }

    /// Remembers which document this command changes.
    pub fn note_changed(&self, document: ChangedDocument) {
        *self.changed.lock().unwrap_or_else(PoisonError::into_inner) = Some(document);
    }

    /// Warns of a change that too few nodes acknowledged, and remembers it.
    pub(super) fn note_unconfirmed(&self, unconfirmed: Unconfirmed) {
        self.warn(WarningKind::Unconfirmed, unconfirmed);
        self.unconfirmed.get_or_init(|| unconfirmed);
    }

    /// Returns what was missing for the first change that too few nodes acknowledged, if there was one.
    pub fn unconfirmed(&self) -> Option<Unconfirmed> {
        self.unconfirmed.get().copied()
    }

    /// Names the tenant and mesh that this command changes, so that a user notices the wrong ones. Names alone are not
    /// enough, because a test mesh often has tenants of the same names.
    pub fn changed_place(&self) -> Option<String> {
        let changed = self.changed.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        let mesh = self.mesh_state().map(|mesh| format!("mesh {} ({})", mesh.name, short(&mesh.mesh)))?;
        Some(match changed {
            ChangedDocument::Mesh => mesh,
            ChangedDocument::Tenant { id, name } => format!("tenant {name} ({}) of {mesh}", short(&id)),
        })
    }

    /// Returns the mesh's document, which a command reads once. If no node returns it, the next call tries again.
    pub fn mesh_document(&self) -> Result<&FetchedDocument, AdminError> {
        if let Some(known) = self.mesh_document.get() {
            return Ok(known);
        }
        let read = connect::read_mesh(self, &self.doors())?;
        Ok(self.mesh_document.get_or_init(|| read))
    }

    /// Makes the next call of [`Env::mesh_document`] read it again, for a command that changes the mesh and then continues.
    pub fn forget_mesh_document(&mut self) {
        self.mesh_document.take();
    }

    /// Forgets what the previous operation has read and sent, for a command that takes independent steps over a long time.
    pub fn begin_operation(&mut self) {
        self.forget_mesh_document();
        self.begin_change();
        (self.doubts, self.unconfirmed) = Default::default();
    }

    /// Also forgets the warnings, for a command that reports those of each round.
    pub(crate) fn begin_round(&mut self) {
        self.begin_operation();
        self.warnings = Mutex::default();
    }

    /// Returns the mesh's state, for names and membership, or `None` if no node returns it.
    pub fn mesh_state(&self) -> Option<&MeshState> {
        self.mesh_document().ok().map(FetchedDocument::mesh)
    }

    pub fn mesh(&self) -> Result<MeshId, AdminError> {
        let unset = || AdminError::unset("mesh", "--context FILE", "--invitation FILE");
        self.context.mesh.ok_or_else(|| {
            unset().hint(
                "a colleague accepts an invitation with `keymesh join`, and a new mesh starts with `keymesh plan`",
            )
        })
    }

    /// Returns the key file for signing.
    pub fn key_file(&self) -> Result<PathBuf, AdminError> {
        let known = self.options.key.clone().or_else(|| self.context.key.clone());
        known.ok_or_else(|| AdminError::unset("key file", "--as KEYFILE", "--key-file KEYFILE"))
    }

    /// Returns the key for signing. Asks for its passphrase only once: later calls return the same key or error.
    pub fn signer(&self) -> Result<Arc<dyn Signer>, AdminError> {
        if let Some(known) = self.signer.get() {
            return known.clone();
        }
        let path = self.key_file()?;
        self.signer.get_or_init(|| signer::load(&path, &*self.user)).clone()
    }

    pub fn key_flag(&self) -> Option<&PathBuf> {
        self.options.key.as_ref()
    }

    pub fn node_flags(&self) -> &[DoorFlag] {
        &self.options.nodes
    }

    pub fn tenant_flag(&self) -> Option<&str> {
        self.options.tenant.as_deref()
    }

    /// Lets the following operations run as with this `--tenant`, for a command that covers several tenants.
    pub(crate) fn set_tenant_flag(&mut self, tenant: Option<String>) {
        self.options.tenant = tenant;
    }

    /// Returns the tenant as far as it is known without a query: by id, by a name in the context, or the default
    /// tenant.
    pub fn tenant_offline(&self, named: Option<&str>) -> Result<Option<TenantId>, AdminError> {
        match named.or(self.tenant_flag()).map(trim_copied) {
            Some(text) if text.starts_with("ten_") => {
                text.parse().map(Some).map_err(|error| AdminError::usage(format!("--tenant: {error}")))
            }
            Some(name) => Ok(self.context.tenants.get(name).copied()),
            None => match self.context.tenant.or(self.found_tenant.get().copied()) {
                Some(tenant) => Ok(Some(tenant)),
                None => Err(AdminError::no_tenant()),
            },
        }
    }

    /// Uses a tenant as the default, and saves it in the context if that can be written.
    pub(super) fn choose_default_tenant(&self, tenant: TenantId, name: &str) {
        self.found_tenant.get_or_init(|| tenant);
        // The context's key may belong to another person.
        let Some(path) = self.context_file.as_ref().filter(|_| self.key_flag().is_none()) else { return };
        let mut context = self.loaded.clone();
        context.tenant = Some(tenant);
        context.tenants.entry(name.to_owned()).or_insert(tenant);
        if context.update(&self.loaded, path).is_ok() {
            self.progress(format_args!("NOTE: {name} ({tenant}) is now your default tenant"));
        }
    }

    /// Returns true if `--node` limits the nodes to query.
    pub fn has_node_flag(&self) -> bool {
        !self.options.nodes.is_empty()
    }

    /// Returns the doors to query, from `--node` or else from the context.
    pub fn doors(&self) -> Vec<Door> {
        let remembered = self.context.nodes.iter().map(|node| Door {
            address: node.door,
            node: Some(node.node),
            name: node.name.clone(),
        });
        if !self.has_node_flag() {
            let now = |door: Door| match &door.node {
                Some(node) => Door { address: self.addresses.door(node, door.address), ..door },
                None => door,
            };
            return remembered.map(now).collect();
        }
        let remembered: Vec<Door> = remembered.collect();
        let pinned = |named: Door| {
            let known = remembered.iter().find(|door| door.address == named.address);
            Door {
                address: named.address,
                node: named.node.or(known.and_then(|door| door.node)),
                name: known.map_or(named.name, |door| door.name.clone()),
            }
        };
        self.options.nodes.iter().flat_map(|flag| flag.doors().unwrap_or_default()).map(pinned).collect()
    }

    /// Returns the doors that did not answer this command, and no probe since.
    pub(crate) fn silent_doors(&self) -> MutexGuard<'_, SilentNodes<SocketAddr>> {
        self.silent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.options.timeout.0)
    }

    pub fn is_json(&self) -> bool {
        self.options.json
    }

    /// Shows progress to the user. With `--json`, shows nothing, so use [`Env::warn`] for what scripts have to know.
    pub fn progress(&self, what: impl fmt::Display) {
        if !self.options.json {
            self.user.progress(&what.to_string());
        }
    }

    /// Shows a warning and remembers it, unless this command has done so. Commands that wait read the same document many times.
    pub fn warn(&self, kind: WarningKind, message: impl fmt::Display) {
        self.add_warning(Warning { kind, message: message.to_string() }, |warning| self.progress(warning));
    }

    /// Remembers a warning for scripts, while the command shows it in its own words.
    pub(crate) fn note_warning(&self, kind: WarningKind, message: impl fmt::Display) {
        self.add_warning(Warning { kind, message: message.to_string() }, |_| ());
    }

    fn add_warning(&self, warning: Warning, show: impl FnOnce(&Warning)) {
        let mut warnings = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        if warnings.contains(&warning) {
            return;
        }
        show(&warning);
        if warnings.iter().filter(|known| known.kind == warning.kind).count() < WARNINGS_OF_A_KIND {
            warnings.push(warning);
        }
    }

    /// Returns the warnings of all operations so far, oldest first.
    pub fn warnings(&self) -> Vec<Warning> {
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Shows a person who watches what the command waits for.
    pub fn waiting(&self, what: &str) {
        self.user.waiting(what);
    }

    pub fn now(&self) -> WallTime {
        self.platform.wall()
    }

    /// Returns the time for a new proposal. Those of one command have the same, by which
    /// [other admins](crate::inbox::Change) see them as one change.
    pub(super) fn time_of_proposals(&self) -> WallTime {
        let (now, mut proposed) = (self.now(), self.proposed.lock().unwrap_or_else(PoisonError::into_inner));
        let time = proposed.filter(|first| now.distance(*first) < CHANGE_SPAN).unwrap_or(now);
        *proposed.insert(time)
    }

    /// Gives the next proposals their own time, because they follow what others have signed since the last ones.
    pub(crate) fn begin_change(&mut self) {
        self.proposed = Mutex::default();
    }

    /// Returns true if a door did not answer, and no probe since.
    pub fn was_silent(&self, address: SocketAddr) -> bool {
        self.silent_doors().contains(&address)
    }

    /// Records that a door did not answer.
    pub fn note_silent(&self, address: SocketAddr) {
        self.silent_doors().note(address, self.platform.instant());
    }

    /// Saves the new doors of moved nodes to the context. Errors are ignored, because this is only a convenience.
    pub fn save_new_doors(&mut self) {
        if self.addresses.correct(&mut self.context) {
            let _ = self.save();
        }
    }

    /// Saves this command's changes to the context.
    pub fn save(&self) -> Result<(), AdminError> {
        self.context_file.as_ref().map_or(Ok(()), |path| self.context.update(&self.loaded, path))
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::session::context::ContextNode;

    fn env(context: Context, options: Options) -> Env {
        Env::new(System::shared(), context, options, Arc::new(Unattended))
    }

    #[test]
    fn a_door_flag_uses_the_saved_pin_of_its_address() {
        let node = NodeId::from_bytes([3; 32]);
        let options = Options {
            nodes: vec!["127.0.0.1:7".parse().expect("a door"), "127.0.0.1:8".parse().expect("a door")],
            ..Options::default()
        };
        let mut context = Context::default();
        context.remember(ContextNode { name: "n1".into(), node, door: "127.0.0.1:7".parse().expect("an address") });
        let env = env(context, options);
        let (first, second) = (env.doors()[0].address, env.doors()[1].address);
        env.note_silent(first);
        assert!(env.was_silent(first) && !env.was_silent(second));
        let doors = env.doors();
        assert_eq!((doors[0].node, doors[0].name.as_str()), (Some(node), "n1"));
        assert_eq!((doors[1].node, doors[1].name.as_str()), (None, "127.0.0.1:8"));
    }

    #[test]
    fn the_error_for_a_missing_value_names_the_option_that_saves_it() {
        let env = env(Context::default(), Options::default());
        assert_snapshot!(
            "missing-context-values",
            env.mesh().expect_err("no mesh"),
            env.key_file().expect_err("no key")
        );
    }
}
