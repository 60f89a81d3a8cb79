//! The agent's configuration file, version 1.
//!
//! The TOML is strict: an unknown field is an error that names its line. Every value is checked here, so that the agent
//! never starts with half a configuration. Nodes can be named by their hosts ([`keymesh_client::names`]), the metadata
//! service only by its address. Relative paths are relative to the file. Flags override the file.
//!
//! ```toml
//! version = 1
//! mesh = "mesh_<64 hex digits>"
//! tenant = "ten_<64 hex digits>"
//! nodes = ["aws/eu-west-1a=10.0.1.5:7443", "node.example:7443"]
//! identity = "/var/lib/keymesh/agent.key"   # this is the default
//! zone = "aws/eu-west-1a"                   # if absent, nodes are ordered by latency alone; "metadata" queries it
//! metadata = "169.254.169.254:80"           # this is the default
//! receipts = true                           # this is the default; set false for disks that are reset at each start
//! header_copies = true                      # this is the default; set false to keep headers out of the mesh
//! confidential = "tdx"                      # only on confidential machines: tdx, snp or azure
//! chip_certificate = "vcek.pem"             # for AMD's processors, if the host supplies none
//! tsm = "/sys/kernel/config/tsm/report"     # this is the default
//!
//! [keys]                                    # paths that can replace ids on the command line
//! "payments/volumes/web-1" = "key_<64 hex digits>"
//! ```

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use keymesh_access::node_pool::MAX_ADDRESSES;
use keymesh_client::names::{self, Candidate, NodeName};
use keymesh_wire::ids::{IdError, KeyId, MeshId, TenantId};
use keymesh_wire::name;
use keymesh_wire::spelling::nearest;
use keymesh_wire::text::{self, TextFileError};
use keymesh_wire::toml_file;
use serde::Deserialize;

use crate::confidential::{Confidential, REPORTS, Technology};
use crate::metadata;

/// Default path of the configuration file.
pub const PATH: &str = "/etc/keymesh/agent.toml";

/// Default path of the agent's key file.
pub const IDENTITY: &str = "/var/lib/keymesh/agent.key";

/// The version of the file that this program reads.
pub const VERSION: u16 = 1;
const MAX_BYTES: usize = 64 * 1024;

/// Length of the shortest ids in tables.
const SHORT_ID: usize = "key_51f0a2c4".len();

/// The agent's configuration. Every value is optional, because flags and volume tokens can supply it, too.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Config {
    pub mesh: Option<MeshId>,
    pub tenant: Option<TenantId>,
    /// Nodes given by address.
    pub nodes: Vec<Candidate>,
    /// Nodes given by host name.
    pub names: Vec<NodeName>,
    /// The agent's key file.
    pub identity: Option<PathBuf>,
    /// The same path as written in the file. Earlier versions resolved relative paths from the working directory.
    pub identity_as_written: Option<PathBuf>,
    /// The agent's own zone.
    pub zone: Option<String>,
    /// Address of the metadata service.
    pub metadata: Option<SocketAddr>,
    /// Disables receipts in volume headers, for disks that lose their changes at each start.
    pub without_receipts: bool,
    /// Keeps commands from storing copies of headers in the mesh, unless that is their purpose.
    pub without_header_copies: bool,
    /// Set on a confidential machine, whose processor confirms each request.
    pub confidential: Option<Confidential>,
    /// Key ids by path.
    pub keys: BTreeMap<String, KeyId>,
}

/// The flags that take precedence over the file.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    pub mesh: Option<MeshId>,
    pub tenant: Option<TenantId>,
    pub nodes: Vec<Node>,
    pub identity: Option<PathBuf>,
    pub zone: Option<String>,
    pub metadata: Option<SocketAddr>,
}

impl Overrides {
    pub fn apply(&self, file: Config) -> Config {
        let (nodes, names) = if self.nodes.is_empty() { (file.nodes, file.names) } else { Node::split(&self.nodes) };
        Config {
            mesh: self.mesh.or(file.mesh),
            tenant: self.tenant.or(file.tenant),
            nodes,
            names,
            identity_as_written: file.identity_as_written.filter(|_| self.identity.is_none()),
            identity: self.identity.clone().or(file.identity),
            zone: self.zone.clone().or(file.zone),
            metadata: self.metadata.or(file.metadata),
            ..file
        }
    }
}

/// A key as named by a user: by id, or as one of the keys in the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyName {
    Id(KeyId),
    /// A path such as `payments/volumes/web-1`.
    Path(String),
    /// The last part of a path, or the start of an id as tables print it.
    Short(String),
}

impl FromStr for KeyName {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let written = text::trim_copied(text).trim_end_matches('…').to_lowercase();
        match text.parse() {
            Ok(id) => Ok(Self::Id(id)),
            Err(_) if text.contains('/') => Ok(Self::Path(written)),
            Err(_) if name::is_valid(&written) => Ok(Self::Short(written)),
            Err(error) => Err(error),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Raw {
    version: u16,
    #[serde(default, deserialize_with = "text::typed_field")]
    mesh: Option<MeshId>,
    #[serde(default, deserialize_with = "text::typed_field")]
    tenant: Option<TenantId>,
    #[serde(default)]
    nodes: Vec<toml::Spanned<String>>,
    identity: Option<PathBuf>,
    zone: Option<String>,
    metadata: Option<String>,
    receipts: Option<bool>,
    header_copies: Option<bool>,
    confidential: Option<Technology>,
    chip_certificate: Option<PathBuf>,
    tsm: Option<PathBuf>,
    #[serde(default)]
    keys: BTreeMap<String, String>,
}

/// An error in the configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read configuration {path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    /// Too long, or not text.
    #[error("configuration {0}")]
    File(TextFileError),
    #[error("configuration {path}: {what}")]
    Form {
        path: PathBuf,
        /// The problem, with its line.
        what: String,
    },
    /// A path that is not in the configuration.
    #[error(
        "this agent's configuration has no key `{path}`{}; use the key's id, or have an admin write the configuration \
         again with `keymesh agent config --key {}`",
        .near.as_ref().map_or(String::new(), |near| format!("; did you mean `{near}`?")),
        crate::shell::word(.path)
    )]
    Key {
        path: String,
        /// A configured path with a similar spelling.
        near: Option<String>,
    },
    /// A short name that fits no key of the configuration, or several.
    #[error(
        "`{name}` is not the name or short id of exactly one key in this agent's configuration{}; use a whole path, or \
         the complete id from `keymesh key show`",
        if .fits.is_empty() { String::new() } else { format!(", but of {}", .fits.join(" and ")) }
    )]
    ShortName { name: String, fits: Vec<String> },
    #[error(
        "`{text}` is not a node address; write IP:PORT or ZONE=IP:PORT with a literal address, as in \
         aws/eu-west-1a=10.0.1.5:7443"
    )]
    Address { text: String },
    #[error(
        "`{text}` is not a node address; write HOST:PORT or ZONE=HOST:PORT, as in aws/eu-west-1a=10.0.1.5:7443 or \
         node.example:7443"
    )]
    Node { text: String },
}

/// A node as written in the configuration or a flag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Node {
    /// Given by address.
    Address(Candidate),
    /// Given by host name.
    Name(NodeName),
}

impl Node {
    /// Separates nodes given by address from those given by name.
    pub fn split(nodes: &[Self]) -> (Vec<Candidate>, Vec<NodeName>) {
        let (mut addresses, mut names) = (Vec::new(), Vec::new());
        for node in nodes.iter().cloned() {
            match node {
                Self::Address(address) => addresses.push(address),
                Self::Name(name) => names.push(name),
            }
        }
        (addresses, names)
    }
}

impl Config {
    /// Reads the file at `path`.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let text = text::read(path, MAX_BYTES).map_err(|error| match error {
            TextFileError::Io { path, source } => ConfigError::Io { path, source },
            other => ConfigError::File(other),
        })?;
        Self::parse(path, &text)
    }

    /// Reads the file like [`Config::read`], or returns an empty configuration if it does not exist.
    ///
    /// # Errors
    /// [`ConfigError`] if the file exists but cannot be used.
    pub fn read_if_there(path: &Path) -> Result<Self, ConfigError> {
        match Self::read(path) {
            Err(ConfigError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            other => other,
        }
    }

    /// Returns the id of a key.
    ///
    /// # Errors
    /// [`ConfigError::Key`] and [`ConfigError::ShortName`].
    pub fn key(&self, name: &KeyName) -> Result<KeyId, ConfigError> {
        let text = match name {
            KeyName::Id(id) => return Ok(*id),
            KeyName::Path(text) | KeyName::Short(text) => text,
        };
        if let Some(id) = self.keys.get(text) {
            return Ok(*id);
        }
        let (end, start) = (format!("/{text}"), text.trim_end_matches('.'));
        let is_meant = |(path, id): &(&String, &KeyId)| {
            path.ends_with(&end) || start.len() >= SHORT_ID && id.to_string().starts_with(start)
        };
        match (self.keys.iter().filter(is_meant).collect::<Vec<_>>().as_slice(), name) {
            ([(_, id)], _) => Ok(**id),
            ([], KeyName::Path(_)) => {
                let near = nearest(text, self.keys.keys().map(String::as_str)).map(str::to_owned);
                Err(ConfigError::Key { path: text.clone(), near })
            }
            (fits, _) => {
                let fits = fits.iter().map(|(path, _)| (*path).clone()).collect();
                Err(ConfigError::ShortName { name: text.clone(), fits })
            }
        }
    }

    /// Returns the configured nodes, with names resolved to their current addresses, and the errors of names that were
    /// not resolved.
    pub fn all_nodes(&self) -> (Vec<Candidate>, Vec<String>) {
        let (found, failed) = names::look_up(&self.names, names::LOOK_UP);
        let mut nodes = self.nodes.clone();
        nodes.extend(found.into_iter().filter(|found| self.nodes.iter().all(|known| known.address != found.address)));
        (nodes, failed)
    }

    /// Parses the text of the file at `path`.
    ///
    /// # Errors
    /// [`ConfigError::Form`].
    pub fn parse(path: &Path, toml_text: &str) -> Result<Self, ConfigError> {
        let form = |what: String| ConfigError::Form { path: path.to_owned(), what };
        let raw: Raw = toml_file::parse(toml_text).map_err(form)?;
        if raw.version != VERSION {
            return Err(form(format!("version is {}; this program reads version {VERSION}", raw.version)));
        }
        let (nodes, names) = nodes(&raw.nodes, toml_text).map_err(form)?;
        let metadata = raw.metadata.as_deref().map(metadata_address).transpose();
        let key = |(path, id): (String, String)| match id.parse() {
            Ok(id) => Ok((path, id)),
            Err(error) => Err(form(format!("keys.\"{path}\": {error}"))),
        };
        let folder = path.parent().unwrap_or(Path::new(""));
        let confidential = confidential(folder, raw.confidential, raw.tsm, raw.chip_certificate).map_err(form)?;
        Ok(Self {
            confidential,
            mesh: raw.mesh,
            tenant: raw.tenant,
            nodes,
            names,
            identity: raw.identity.as_ref().map(|identity| folder.join(identity)),
            identity_as_written: raw.identity,
            zone: raw.zone,
            metadata: metadata.map_err(|error| form(format!("metadata: {error}")))?,
            without_receipts: raw.receipts == Some(false),
            without_header_copies: raw.header_copies == Some(false),
            keys: raw.keys.into_iter().map(key).collect::<Result<_, _>>()?,
        })
    }
}

impl Config {
    /// Returns the agent's key file. Earlier versions resolved a relative path from the working directory; that path is
    /// used with a warning if the file exists only there, or if it must be created and only that directory exists.
    pub fn identity_file(&self) -> (&Path, Option<String>) {
        let Some(beside) = &self.identity else { return (Path::new(IDENTITY), None) };
        let Some(here) = &self.identity_as_written else { return (beside, None) };
        let only_here = match (beside.exists(), here.exists()) {
            (true, _) => false,
            (false, true) => true,
            (false, false) => !has_folder(beside) && has_folder(here),
        };
        if !only_here {
            return (beside, None);
        }
        let warning = format!(
            "`identity = \"{}\"` is resolved from the working directory, because it exists only there; paths in the \
             configuration are relative to its own directory, so write the absolute path, or move the file to {}",
            here.display(),
            beside.display()
        );
        (here, Some(warning))
    }
}

fn has_folder(path: &Path) -> bool {
    path.parent().is_some_and(|folder| folder.as_os_str().is_empty() || folder.is_dir())
}

/// Reads the fields `confidential`, `tsm` and `chip_certificate` of a configuration file in `folder`.
///
/// # Errors
/// The problem.
pub fn confidential(
    folder: &Path,
    technology: Option<Technology>,
    tsm: Option<PathBuf>,
    certificate: Option<PathBuf>,
) -> Result<Option<Confidential>, String> {
    if technology.is_none() && (tsm.is_some() || certificate.is_some()) {
        return Err("`tsm` and `chip_certificate` need `confidential`; set it to tdx, snp or azure".to_owned());
    }
    Ok(technology.map(|technology| Confidential {
        technology,
        reports: folder.join(tsm.unwrap_or_else(|| REPORTS.into())),
        certificate: certificate.map(|file| folder.join(file)),
    }))
}

/// Parses the nodes in a configuration file. Returns those given by address, and those given by host name.
///
/// # Errors
/// The problem, with its line.
pub fn nodes(written: &[toml::Spanned<String>], toml_text: &str) -> Result<(Vec<Candidate>, Vec<NodeName>), String> {
    if written.len() > MAX_ADDRESSES {
        return Err(format!("{} nodes are configured, but at most {MAX_ADDRESSES} are allowed", written.len()));
    }
    let read = |written: &toml::Spanned<String>| {
        let line = text::line_of(toml_text, written.span().start);
        node(written.get_ref()).map_err(|error| format!("line {line}, nodes: {error}"))
    };
    let nodes: Vec<Node> = written.iter().map(read).collect::<Result<_, _>>()?;
    Ok(Node::split(&nodes))
}

/// Parses a node: an address or host name, optionally with its zone.
///
/// # Errors
/// [`ConfigError::Node`].
pub fn node(text: &str) -> Result<Node, ConfigError> {
    if let Ok(candidate) = candidate(text) {
        return Ok(Node::Address(candidate));
    }
    let text = text::trim_copied(text);
    let (zone, host) = text.split_once('=').map_or((None, text), |(zone, host)| (Some(zone), host));
    let is_zone = |zone: &str| !zone.is_empty() && !zone.contains(char::is_whitespace);
    if !names::is_name(host) || !zone.is_none_or(is_zone) {
        return Err(ConfigError::Node { text: text.chars().take(80).collect() });
    }
    Ok(Node::Name(NodeName { host: host.to_owned(), zone: zone.map(str::to_owned) }))
}

/// Parses a node's address: `IP:PORT` or `ZONE=IP:PORT`.
///
/// # Errors
/// [`ConfigError::Address`].
pub fn candidate(text: &str) -> Result<Candidate, ConfigError> {
    let text = text::trim_copied(text);
    let (zone, address) = match text.split_once('=') {
        Some((zone, address)) => (Some(zone), address),
        None => (None, text),
    };
    let fail = || ConfigError::Address { text: text.chars().take(80).collect() };
    if zone.is_some_and(|zone| zone.is_empty() || zone.chars().any(char::is_whitespace)) {
        return Err(fail());
    }
    let address = address.parse().map_err(|_| fail())?;
    Ok(Candidate { address, zone: zone.map(str::to_owned) })
}

/// Parses the address of a metadata service: `IP`, `IP:PORT` or `http://IP:PORT`.
///
/// # Errors
/// [`ConfigError::Address`].
pub fn metadata_address(text: &str) -> Result<SocketAddr, ConfigError> {
    let text = text::trim_copied(text);
    let plain = text.strip_prefix("http://").unwrap_or(text).trim_end_matches('/');
    let alone = || plain.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, metadata::DEFAULT.port()));
    plain.parse().or_else(|_| alone()).map_err(|_| ConfigError::Address { text: text.chars().take(80).collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Config, String> {
        Config::parse(Path::new("agent.toml"), text).map_err(|error| error.to_string())
    }

    #[test]
    fn parses_every_field() {
        let (mesh, tenant) = (MeshId::from_bytes([1; 32]), TenantId::from_bytes([2; 32]));
        let config = parse(&format!(
            "version = 1\nmesh = \"{mesh}\"\ntenant = \"{tenant}\"\nnodes = [\"aws/a=10.0.0.1:7443\", \"[::1]:7443\"]\n\
             identity = \"/k\"\nzone = \"aws/a\"\nmetadata = \"http://127.0.0.1:8080/\"\n"
        ))
        .expect("a configuration");
        assert_eq!((config.mesh, config.tenant), (Some(mesh), Some(tenant)));
        assert_eq!(config.nodes[0].zone.as_deref(), Some("aws/a"));
        assert_eq!(config.nodes[1].address.to_string(), "[::1]:7443");
        assert_eq!(config.metadata.expect("an address").to_string(), "127.0.0.1:8080");
        assert_eq!(config.identity.as_deref(), Some(Path::new("/k")));
    }

    #[test]
    fn a_confidential_machine_names_its_technology() {
        let config = parse("version = 1\nconfidential = \"snp\"\nchip_certificate = \"vcek.pem\"\n");
        let (reports, certificate) = (REPORTS.into(), Some("vcek.pem".into()));
        let expected = Confidential { technology: Technology::Snp, reports, certificate };
        assert_eq!(config.expect("a configuration").confidential, Some(expected));
        let error = parse("version = 1\nconfidential = \"sgx\"\n").expect_err("a refusal");
        assert!(["line 2", "`tdx`", "`snp`", "`azure`"].iter().all(|part| error.contains(part)), "{error}");
        assert!(parse("version = 1\ntsm = \"/t\"\n").expect_err("a refusal").contains("need `confidential`"));
    }

    #[test]
    fn reports_an_unknown_field_with_its_line() {
        let error = parse("version = 1\nmehs = \"x\"\n").expect_err("a refusal");
        assert!(error.contains("line 2") && error.contains("mehs"), "{error}");
    }

    #[test]
    fn an_error_quotes_nothing_of_another_file() {
        let others = [
            "hQSECRETAAAA==",
            "{\"version\": 1, \"ticket\": \"SECRET\"}",
            "VAULT_TOKEN=SECRET",
            "VAULT_TOKEN=\"SECRET\"",
            "version = \"SECRET\"",
            "confidential = \"SECRET\"",
        ];
        for text in others {
            let error = parse(text).expect_err("no configuration");
            assert!(error.contains("line 1") && !error.contains("SECRET"), "{error}");
        }
        assert!(parse("version = 1\nzone = 3\n").expect_err("a refusal").contains("line 2, zone: invalid value"));
    }

    #[test]
    fn an_error_says_where_a_table_belongs() {
        let error = parse("version = 1\nkeys = 1987-06-05\n").expect_err("a date");
        assert!(error.ends_with("line 2, keys: invalid value, expected a table"), "{error}");
    }

    #[test]
    fn rejects_unsupported_versions_and_malformed_values() {
        assert!(parse("version = 2\n").expect_err("a refusal").contains("version 1"));
        assert!(parse("zone = \"x\"\n").expect_err("a refusal").contains("version"));
        assert!(parse("version = 1\nmesh = \"ten_00\"\n").expect_err("a refusal").contains("line 2"));
        let error = parse("version = 1\nnodes = [\"10.0.0.1:7443\",\n  \"node.example\"]\n").expect_err("a refusal");
        assert!(["agent.toml", "line 3", "nodes", "`node.example`"].iter().all(|part| error.contains(part)), "{error}");
    }

    #[test]
    fn accepts_nodes_by_address_and_by_name() {
        let config =
            parse("version = 1\nnodes = [\"aws/a=localhost:7443\", \"127.0.0.1:7443\"]\n").expect("a configuration");
        assert_eq!(config.names, [NodeName { host: "localhost:7443".to_owned(), zone: Some("aws/a".to_owned()) }]);
        let (nodes, failed) = config.all_nodes();
        assert_eq!((nodes[0].address.to_string(), failed.len()), ("127.0.0.1:7443".to_owned(), 0));
        let same = nodes.iter().filter(|node| node.address == nodes[0].address).count();
        assert_eq!(same, 1, "an address that is given twice is queried once");
    }

    #[test]
    fn short_names_have_to_fit_one_key() {
        let [web, db, other] = [1, 2, 3].map(|byte| KeyId::from_bytes([byte; 32]));
        let keys = [("a/disks/web", web), ("a/disks/db", db), ("b/vault/db", other)];
        let config = Config { keys: keys.map(|(path, id)| (path.to_owned(), id)).into(), ..Config::default() };
        let key = |name: &str| config.key(&name.parse().expect("a name"));
        for (name, id) in [("Web", web), ("vault/db", other), ("key_02020202", db), ("key_02020202…", db)] {
            assert_eq!(key(name).ok(), Some(id), "{name}");
        }
        for (name, count) in [("db", 2), ("eb", 0), ("key_0202", 0), ("key_04040404", 0)] {
            assert!(matches!(key(name), Err(ConfigError::ShortName { fits, .. }) if fits.len() == count), "{name}");
        }
    }

    #[test]
    fn resolves_keys_by_id_and_by_path() {
        let id = KeyId::from_bytes([3; 32]);
        let config =
            parse(&format!("version = 1\n[keys]\n\"payments/volumes/web-1\" = \"{id}\"\n")).expect("a configuration");
        let key = |name: &str| config.key(&name.parse().expect("a name"));
        assert_eq!(key(&id.to_string()).ok(), Some(id));
        assert_eq!(key(" Payments/volumes/web-1\n").ok(), Some(id));
        let unknown = key("payments/volumes/web1");
        assert!(
            matches!(&unknown, Err(ConfigError::Key { near: Some(near), .. }) if near == "payments/volumes/web-1"),
            "{unknown:?}"
        );
        assert!("web 1".parse::<KeyName>().is_err(), "neither an id nor a name");
        assert!(parse("version = 1\n[keys]\n\"a/b/c\" = \"key_00\"\n").expect_err("no id").contains("a/b/c"));
    }

    #[test]
    fn resolves_relative_paths_from_the_files_directory() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("agent.toml");
        let identity = |name: &str| {
            std::fs::write(&file, format!("version = 1\nidentity = \"{name}\"\n")).expect("written");
            let config = Config::read(&file).expect("a configuration");
            let (path, warning) = config.identity_file();
            (path.to_owned(), warning)
        };
        assert_eq!(identity("agent.key"), (folder.path().join("agent.key"), None), "even before it exists");
        assert_eq!(identity("/etc/agent.key"), (PathBuf::from("/etc/agent.key"), None));
        // Tests run in the package's directory, which has a `src`.
        let (path, warning) = identity("src/lib.rs");
        assert_eq!(path, Path::new("src/lib.rs"));
        assert!(warning.is_some_and(|warning| warning.contains(&format!("{}/src/lib.rs", folder.path().display()))));
        assert_eq!(identity("src/new.key").0, Path::new("src/new.key"), "a new file whose directory exists only here");
        std::fs::create_dir(folder.path().join("src")).expect("a folder");
        std::fs::write(folder.path().join("src/lib.rs"), "").expect("written");
        assert_eq!(identity("src/lib.rs"), (folder.path().join("src/lib.rs"), None));
    }

    #[test]
    fn a_missing_file_is_an_empty_configuration_but_a_broken_one_an_error() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("agent.toml");
        assert_eq!(Config::read_if_there(&path).expect("nothing"), Config::default());
        std::fs::write(&path, "version =").expect("written");
        assert!(Config::read_if_there(&path).is_err());
    }
}
