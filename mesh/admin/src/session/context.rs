//! The context: the mesh, doors, default key file and default tenant, saved between commands.
//!
//! The file is a convenience and contains no secret; flags override it. Connections are pinned to the node ids in it,
//! so it is as trustworthy as its directory. It is always replaced as a whole, never written in place, and a command
//! adds only its own changes to those that other commands saved since.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_wire::ids::{MeshId, NodeId, TenantId};
use keymesh_wire::text::{self, TextFileError};
use keymesh_wire::toml_file;
use serde::{Deserialize, Serialize};

use crate::error::AdminError;
use crate::text::natural_order::natural_key;

/// The version of the file format.
const VERSION: u32 = 1;

/// Maximum size of the file, enough for the tenants and nodes of the largest mesh.
const MAX_BYTES: usize = 4 * 1024 * 1024;

/// The environment variable that names the context file.
pub const VARIABLE: &str = "KEYMESH_CONTEXT";

/// The content of the context file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    pub version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mesh: Option<MeshId>,
    /// The key file that signs, unless `--as` names another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<PathBuf>,
    /// The tenant that commands use, unless `--tenant` names another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<TenantId>,
    /// Ids of tenants, by the names under which they were created or selected here.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tenants: BTreeMap<String, TenantId>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<ContextNode>,
}

/// A node's door in the context.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContextNode {
    pub name: String,
    /// Its id, to whose key connections are pinned.
    pub node: NodeId,
    pub door: SocketAddr,
}

impl Default for Context {
    fn default() -> Self {
        Self { version: VERSION, mesh: None, key: None, tenant: None, tenants: BTreeMap::new(), nodes: Vec::new() }
    }
}

impl Context {
    /// Returns the path of the file: from the flag, else from the environment, else in the user's configuration
    /// directory.
    pub fn path(flag: Option<&Path>) -> PathBuf {
        let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        // System services have no HOME, but the user database contains the directory, too.
        let home = || variable("HOME").or_else(std::env::home_dir).map(|home| home.join(".config"));
        let folder = || variable("XDG_CONFIG_HOME").or_else(home).unwrap_or_default().join("keymesh/context.toml");
        flag.map(Path::to_owned).or_else(|| variable(VARIABLE)).unwrap_or_else(folder)
    }

    /// Reads the file. Returns an empty context if there is none.
    pub fn load(path: &Path) -> Result<Self, AdminError> {
        match text::read(path, MAX_BYTES) {
            // A full disk can leave an empty file, which should not make every command fail.
            Ok(text) if text.trim().is_empty() => Ok(Self::default()),
            Ok(text) => Self::parse(path, &text),
            Err(error) if error.is_missing() => Ok(Self::default()),
            Err(TextFileError::Io { path, source }) => Err(AdminError::file(path, "read the context", source)),
            Err(error) => Err(error.into()),
        }
    }

    fn parse(path: &Path, text: &str) -> Result<Self, AdminError> {
        let wrong = |what: String| AdminError::content(path, "a keymesh context", what);
        let context: Self = toml_file::parse_released(text).map_err(wrong)?;
        if context.version != VERSION {
            return Err(wrong(format!("version {}, but this program supports version {VERSION}", context.version)));
        }
        Ok(context)
    }

    /// Saves what a command has changed since it read `base`, and keeps changes that other commands saved since.
    pub fn update(&self, base: &Self, path: &Path) -> Result<(), AdminError> {
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        // The lock is held until the end of this function. On file systems without locks, only changes in this short
        // time can be lost.
        let _lock = fs::File::open(folder).and_then(|folder| folder.lock().map(|()| folder)).ok();
        let written = if path.exists() { Self::load(path)? } else { base.clone() };
        self.clone().merged_with(base, written).save(path)
    }

    /// Merges this context with `theirs`, where both started from `base`. This context's changes take precedence.
    fn merged_with(self, base: &Self, theirs: Self) -> Self {
        if theirs == *base || self.mesh != base.mesh {
            return self;
        }
        if theirs.mesh != base.mesh {
            return theirs;
        }
        let mut tenants = theirs.tenants;
        tenants.retain(|name, _| self.tenants.contains_key(name) || !base.tenants.contains_key(name));
        tenants.extend(self.tenants.into_iter().filter(|(name, id)| base.tenants.get(name) != Some(id)));
        let mut merged = Self {
            version: VERSION,
            mesh: self.mesh,
            key: if self.key == base.key { theirs.key } else { self.key },
            tenant: if self.tenant == base.tenant { theirs.tenant } else { self.tenant },
            tenants,
            nodes: theirs.nodes,
        };
        merged.nodes.retain(|node| self.nodes.contains(node) || !base.nodes.contains(node));
        for node in self.nodes.into_iter().filter(|node| !base.nodes.contains(node)) {
            merged.remember(node);
        }
        merged
    }

    /// Copies the file before the context switches to another mesh, so that the data of this mesh is not lost. Returns
    /// the path of the copy, for use with `--context`, or `None` if no mesh was set.
    pub fn set_aside(&self, path: &Path) -> Result<Option<PathBuf>, AdminError> {
        let Some(mesh) = self.mesh.filter(|_| path.exists()) else { return Ok(None) };
        let name = path.file_stem().unwrap_or_default().to_string_lossy();
        let copy = path.with_file_name(format!("{name}-{}.toml", mesh.short()));
        self.save(&copy)?;
        Ok(Some(copy))
    }

    /// Replaces the file.
    pub fn save(&self, path: &Path) -> Result<(), AdminError> {
        let failed = |source| AdminError::file(path, "write the context", source);
        let body = toml::to_string(self).map_err(|error| failed(io::Error::other(error)))?;
        let text = format!("# What `keymesh` remembers; see `keymesh context --help`. Holds no secret.\n{body}");
        if let Some(folder) = path.parent().filter(|folder| !folder.as_os_str().is_empty()) {
            fs::create_dir_all(folder).map_err(failed)?;
        }
        AtomicFile::rewrite(path, text.as_bytes()).map_err(failed)
    }

    /// Adds a node's door, replacing older entries for this node or address.
    pub fn remember(&mut self, node: ContextNode) {
        self.nodes.retain(|known| known.node != node.node && known.door != node.door);
        self.nodes.push(node);
        self.nodes.sort_by_cached_key(|node| (natural_key(node.name.as_str()), node.node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8, door: &str) -> ContextNode {
        let door = door.parse().expect("an address");
        ContextNode { name: format!("n{number}"), node: NodeId::from_bytes([number; 32]), door }
    }

    #[test]
    fn a_context_reads_back_as_it_was_saved() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("deep/context.toml");
        assert_eq!(Context::load(&path).expect("none yet"), Context::default());
        fs::create_dir_all(path.parent().expect("a folder")).expect("made");
        fs::write(&path, "\n").expect("written");
        assert_eq!(Context::load(&path).expect("empty"), Context::default());
        let mut context = Context {
            mesh: Some(MeshId::from_bytes([1; 32])),
            key: Some("/keys/ann.key".into()),
            tenant: Some(TenantId::from_bytes([2; 32])),
            tenants: BTreeMap::from([("acme".into(), TenantId::from_bytes([2; 32]))]),
            ..Context::default()
        };
        context.remember(node(2, "127.0.0.1:2"));
        context.remember(node(1, "127.0.0.1:1"));
        context.save(&path).expect("saved");
        assert_eq!(Context::load(&path).expect("read"), context);
    }

    #[test]
    fn an_error_quotes_nothing_of_another_file() {
        let error = Context::parse(Path::new("app.env"), "VAULT_TOKEN=SECRET\n").expect_err("no context");
        assert!(error.message.contains("line 1") && !error.message.contains("SECRET"), "{error}");
    }

    #[test]
    fn an_error_says_where_a_table_belongs() {
        for field in ["nodes = [[]]", "nodes = [[1]]", "tenants = 1987-06-05"] {
            let error = Context::parse(Path::new("c.toml"), &format!("version = 1\n{field}")).expect_err(field);
            assert!(error.message.contains("line 2") && error.message.contains("expected a table"), "{error}");
        }
    }

    #[test]
    fn concurrent_commands_keep_the_changes_of_both() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("context.toml");
        let mut base = Context { mesh: Some(MeshId::from_bytes([1; 32])), ..Context::default() };
        base.remember(node(1, "127.0.0.1:1"));
        base.save(&path).expect("saved");
        let (mut first, mut second) = (base.clone(), base.clone());
        first.remember(node(2, "127.0.0.1:2"));
        first.tenants.insert("acme".into(), TenantId::from_bytes([2; 32]));
        second.remember(node(10, "127.0.0.1:10"));
        second.nodes.retain(|known| known.name != "n1");
        second.key = Some("/keys/bob.key".into());
        first.update(&base, &path).expect("saved");
        second.update(&base, &path).expect("saved");
        let both = Context::load(&path).expect("read");
        assert_eq!(both.nodes, [node(2, "127.0.0.1:2"), node(10, "127.0.0.1:10")]);
        assert_eq!((both.tenants.len(), both.key), (1, Some("/keys/bob.key".into())));
    }

    #[test]
    fn the_context_of_another_mesh_is_kept_in_a_copy() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("context.toml");
        let mut first = Context { mesh: Some(MeshId::from_bytes([1; 32])), ..Context::default() };
        assert_eq!(first.set_aside(&path).expect("no file yet"), None);
        first.remember(node(1, "127.0.0.1:1"));
        first.save(&path).expect("saved");
        let copy = first.set_aside(&path).expect("copied").expect("a mesh was known");
        assert_eq!(Context::load(&copy).expect("read"), first);
        assert_eq!(Context::default().set_aside(&path).expect("no mesh was known"), None);
    }

    #[test]
    fn an_unknown_field_and_another_version_are_refused() {
        let path = Path::new("c.toml");
        let error = Context::parse(path, "version = 1\nmehs = \"x\"").expect_err("unknown").to_string();
        assert!(error.contains("mehs"), "{error}");
        let error = Context::parse(path, "version = 2").expect_err("newer").to_string();
        assert!(error.contains("version 2"), "{error}");
    }

    #[test]
    fn a_moved_node_has_one_entry() {
        let mut context = Context::default();
        context.remember(node(1, "127.0.0.1:1"));
        context.remember(node(1, "127.0.0.1:9"));
        assert_eq!(context.nodes, vec![node(1, "127.0.0.1:9")]);
    }
}
