//! The environment of a command: the flags that all commands accept, and the context.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use clap::Args;
use keymesh_mesh::masks::Authors;
use keymesh_mesh::state::MeshState;
use keymesh_wire::ids::{MeshId, NodeId, TenantId};
use keymesh_wire::sign::Signer;
use keymesh_wire::text::trim_copied;
use keymesh_wire::time::{Millis, WallTime};

use super::address_cache::AddressCache;
use super::connect::{self, FetchedDocument};
use super::context::Context;
use super::signer;
use crate::error::CliError;
use crate::text::ids::short;
use crate::text::time::parse_span;

pub use super::door_flag::DoorFlag;

/// Flags that every command accepts. Each has an explicit id, because clap distinguishes them from a command's own
/// arguments by id.
#[derive(Debug, Clone, Default, Args)]
pub struct Flags {
    /// Read mesh, nodes, key file and tenant from this context [default: ~/.config/keymesh/context.toml, or
    /// $KEYMESH_CONTEXT]
    #[arg(id = "context-file", long = "context", global = true, value_name = "FILE", help_heading = "Global options")]
    pub context: Option<PathBuf>,
    /// Use this node instead of those in the context: HOST:PORT of its door, with =NODE-ID to pin its key; repeatable
    #[arg(id = "ask-nodes", long = "node", global = true, value_name = "HOST:PORT", help_heading = "Global options")]
    pub nodes: Vec<DoorFlag>,
    /// Sign with this key file
    #[arg(id = "sign-as", long = "as", global = true, value_name = "KEYFILE", help_heading = "Global options")]
    pub key: Option<PathBuf>,
    /// Use this tenant, by name or id
    #[arg(
        id = "about-tenant",
        long = "tenant",
        global = true,
        value_name = "NAME|ID",
        help_heading = "Global options"
    )]
    pub tenant: Option<String>,
    /// Print one JSON value instead of text
    #[arg(long, global = true, help_heading = "Global options")]
    pub json: bool,
    /// Wait at most this long for a response from a node
    #[arg(long, global = true, value_name = "TIME", default_value = "5s", value_parser = parse_span, help_heading = "Global options")]
    pub timeout: Millis,
}

/// The address of a node's API, and what is known of the node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Door {
    pub address: SocketAddr,
    /// The node, to whose key connections are pinned. If absent, the node must prove that the mesh admitted it.
    pub node: Option<NodeId>,
    /// The node's name, for output.
    pub name: String,
}

/// The flags and the context of a command.
#[derive(Debug)]
pub struct Env {
    pub context: Context,
    pub context_path: PathBuf,
    /// The current addresses of nodes, as far as this command has learned them.
    pub addresses: AddressCache,
    /// The envelopes of the keys that this command creates.
    pub authors: Authors,
    /// The context as read at the start, to detect what this command has changed.
    loaded: Context,
    flags: Flags,
    silent: Mutex<BTreeMap<SocketAddr, Instant>>,
    /// The key that signs, or the reason why it cannot be used.
    signer: OnceLock<Result<Arc<dyn Signer>, CliError>>,
    /// The mesh's state as this command first read it.
    mesh_document: OnceLock<FetchedDocument>,
    /// The document that this command changes, for questions to the user.
    changed: Mutex<Option<ChangedDocument>>,
}

/// The document that a command changes.
#[derive(Debug, Clone)]
pub enum ChangedDocument {
    Mesh,
    Tenant { id: TenantId, name: String },
}

/// Time during which a door that did not answer is not tried again. A command should not wait for it twice, but a
/// long-running one should notice when it is back.
const SILENCE_MEMORY: Duration = Duration::from_secs(5);

impl Env {
    /// Reads the context that the flags name.
    pub fn new(flags: Flags) -> Result<Self, CliError> {
        // A name that does not resolve is an error at the start. Later, its last addresses are used.
        for flag in &flags.nodes {
            flag.doors()?;
        }
        let context_path = Context::path(flags.context.as_deref());
        let context = Context::load(&context_path)?;
        Ok(Self {
            loaded: context.clone(),
            context,
            context_path,
            addresses: AddressCache::default(),
            authors: Authors::default(),
            flags,
            silent: Mutex::default(),
            signer: OnceLock::new(),
            mesh_document: OnceLock::new(),
            changed: Mutex::default(),
        })
    }

    /// Remembers which document this command changes.
    pub fn note_changed(&self, document: ChangedDocument) {
        *self.changed.lock().unwrap_or_else(PoisonError::into_inner) = Some(document);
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
    pub fn mesh_document(&self) -> Result<&FetchedDocument, CliError> {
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

    /// Returns the mesh's state, for names and membership, or `None` if no node returns it.
    pub fn mesh_state(&self) -> Option<&MeshState> {
        self.mesh_document().ok().map(FetchedDocument::mesh)
    }

    pub fn mesh(&self) -> Result<MeshId, CliError> {
        self.context.mesh.ok_or_else(|| CliError::unset("mesh", "--context FILE", "--invitation FILE"))
    }

    /// Returns the key file for signing.
    pub fn key_file(&self) -> Result<PathBuf, CliError> {
        let known = self.flags.key.clone().or_else(|| self.context.key.clone());
        known.ok_or_else(|| CliError::unset("key file", "--as KEYFILE", "--key-file KEYFILE"))
    }

    /// Returns the key for signing. Asks for its passphrase only once: later calls return the same key or error.
    pub fn signer(&self) -> Result<Arc<dyn Signer>, CliError> {
        let path = self.key_file()?;
        self.signer.get_or_init(|| signer::load(&path)).clone()
    }

    pub fn key_flag(&self) -> Option<&PathBuf> {
        self.flags.key.as_ref()
    }

    pub fn node_flags(&self) -> &[DoorFlag] {
        &self.flags.nodes
    }

    pub fn tenant_flag(&self) -> Option<&str> {
        self.flags.tenant.as_deref()
    }

    /// Returns the tenant as far as it is known without a query: by id, by a name in the context, or the default
    /// tenant.
    pub fn tenant_offline(&self, named: Option<&str>) -> Result<Option<TenantId>, CliError> {
        match named.or(self.tenant_flag()).map(trim_copied) {
            Some(text) if text.starts_with("ten_") => {
                text.parse().map(Some).map_err(|error| CliError::usage(format!("--tenant: {error}")))
            }
            Some(name) => Ok(self.context.tenants.get(name).copied()),
            None => match self.context.tenant {
                Some(tenant) => Ok(Some(tenant)),
                None => Err(CliError::no_tenant()),
            },
        }
    }

    /// Returns true if `--node` limits the nodes to query.
    pub fn has_node_flag(&self) -> bool {
        !self.flags.nodes.is_empty()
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
        self.flags.nodes.iter().flat_map(|flag| flag.doors().unwrap_or_default()).map(pinned).collect()
    }

    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.flags.timeout.0)
    }

    pub fn is_json(&self) -> bool {
        self.flags.json
    }

    /// Prints progress for the user. With `--json`, prints nothing, because scripts read only the result.
    pub fn progress(&self, what: impl std::fmt::Display) {
        if !self.flags.json {
            // Continue even if standard error was closed.
            let _ = writeln!(io::stderr().lock(), "{what}");
        }
    }

    /// Returns the current time. The command line is the edge of the system, so it may read a clock.
    pub fn now(&self) -> WallTime {
        keymesh_client::system::wall()
    }

    /// Returns true if a door recently did not answer.
    pub fn was_silent(&self, address: SocketAddr) -> bool {
        let silent = self.silent.lock().unwrap_or_else(PoisonError::into_inner);
        silent.get(&address).is_some_and(|since| since.elapsed() < SILENCE_MEMORY)
    }

    /// Records that a door did not answer.
    pub fn note_silent(&self, address: SocketAddr) {
        self.silent.lock().unwrap_or_else(PoisonError::into_inner).insert(address, Instant::now());
    }

    /// Saves the new doors of moved nodes to the context. Errors are ignored, because this is only a convenience.
    pub fn save_new_doors(&mut self) {
        if self.addresses.correct(&mut self.context) {
            let _ = self.save();
        }
    }

    /// Saves this command's changes to the context.
    pub fn save(&self) -> Result<(), CliError> {
        self.context.update(&self.loaded, &self.context_path)
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::session::context::ContextNode;

    fn env(context: Context, flags: Flags) -> Env {
        Env {
            loaded: context.clone(),
            context,
            context_path: PathBuf::new(),
            addresses: AddressCache::default(),
            authors: Authors::default(),
            flags,
            silent: Mutex::default(),
            signer: OnceLock::new(),
            mesh_document: OnceLock::new(),
            changed: Mutex::default(),
        }
    }

    #[test]
    fn a_door_flag_uses_the_saved_pin_of_its_address() {
        let node = NodeId::from_bytes([3; 32]);
        let flags = Flags {
            nodes: vec!["127.0.0.1:7".parse().expect("a door"), "127.0.0.1:8".parse().expect("a door")],
            ..Flags::default()
        };
        let mut context = Context::default();
        context.remember(ContextNode { name: "n1".into(), node, door: "127.0.0.1:7".parse().expect("an address") });
        let env = env(context, flags);
        let (first, second) = (env.doors()[0].address, env.doors()[1].address);
        env.note_silent(first);
        assert!(env.was_silent(first) && !env.was_silent(second));
        let doors = env.doors();
        assert_eq!((doors[0].node, doors[0].name.as_str()), (Some(node), "n1"));
        assert_eq!((doors[1].node, doors[1].name.as_str()), (None, "127.0.0.1:8"));
    }

    #[test]
    fn the_error_for_a_missing_value_names_the_option_that_saves_it() {
        let env = env(Context::default(), Flags::default());
        assert_snapshot!(
            "missing-context-values",
            env.mesh().expect_err("no mesh"),
            env.key_file().expect_err("no key")
        );
    }
}
