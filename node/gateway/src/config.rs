//! The gateway's configuration file, version 1.
//!
//! The TOML is strict: an unknown field is an error that names its line. Every value is checked here, so that the gateway
//! never starts with half a configuration. Relative paths are relative to the file.
//!
//! The gateway is an enrolled machine, so what the agent's configuration contains need not be repeated: `mesh`, `tenant`,
//! `nodes` and `zone`. `docs/reference/gateways.md` lists all fields.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use keymesh_access::RootPin;
use keymesh_agent::confidential::{Confidential, Technology};
use keymesh_agent::config as agent;
use keymesh_client::names::{Candidate, NodeName};
use keymesh_fetcher::FetchSettings;
use keymesh_wire::ids::{MeshId, TenantId};
use keymesh_wire::text::{self, TextFileError};
use keymesh_wire::toml_file;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

/// Default path of the configuration file.
pub const PATH: &str = "/etc/keymesh/gateway.toml";
/// Default path of the state directory.
pub(crate) const STATE: &str = "/var/lib/keymesh-gateway";
/// Name of the agent's key among the credentials of a systemd unit.
pub(crate) const CREDENTIAL: &str = "agent.key";

/// The version of the file that this program reads.
pub const VERSION: u16 = 1;
const MAX_BYTES: usize = 64 * 1024;
/// Maximum number of listeners of one protocol.
const MAX_LISTENERS: usize = 32;

/// The gateway's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    pub mesh: MeshId,
    pub tenant: TenantId,
    /// Nodes given by address.
    pub nodes: Vec<Candidate>,
    /// Nodes given by host name.
    pub names: Vec<NodeName>,
    /// The key file of this machine's agent.
    pub identity: PathBuf,
    /// The agent's own file, which differs if that is a copy for the service.
    pub original_identity: PathBuf,
    /// The address of the cloud's metadata service, if it is not the usual one.
    pub metadata: Option<SocketAddr>,
    /// Set on a confidential machine, whose processor confirms each request.
    pub confidential: Option<Confidential>,
    /// The gateway's own zone.
    pub zone: Option<String>,
    /// The only root that the gateway may use.
    pub root: Option<RootPin>,
    /// The directory for what the gateway remembers.
    pub state: PathBuf,
    pub log: LogLevel,
    pub kms_v2: Vec<KmsSocket>,
    pub kmip: Vec<KmipAddress>,
    pub vault: Vec<SecureAddress>,
    pub tang: Vec<SocketAddr>,
    pub xks: Vec<SecureAddress>,
    /// The address for `/healthz` and `/metrics`.
    pub monitoring: Option<SocketAddr>,
    /// The ways to the issuers of clients' tokens.
    pub issuers: FetchSettings,
}

/// A socket for Kubernetes' API server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KmsSocket {
    pub socket: PathBuf,
    /// The name of the registered client that this socket serves.
    pub client: String,
    /// The permissions of the socket.
    pub mode: u32,
}

/// An address with a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecureAddress {
    pub listen: SocketAddr,
    /// The files of certificate and key, or `None` if the gateway's own authority issues one.
    pub files: Option<(PathBuf, PathBuf)>,
    /// The host names and addresses by which clients know the gateway, for its own certificate.
    pub names: Vec<String>,
}

/// An address for KMIP clients.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KmipAddress {
    pub address: SecureAddress,
    /// The names of the clients whose new keys are active at once.
    pub active: BTreeSet<String>,
}

/// The lowest level of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    Error,
    Warn,
    #[default]
    Info,
    Debug,
    Trace,
}

#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct Raw {
    version: u16,
    #[serde(default, deserialize_with = "text::typed_field")]
    mesh: Option<MeshId>,
    #[serde(default, deserialize_with = "text::typed_field")]
    tenant: Option<TenantId>,
    #[serde(default)]
    nodes: Vec<toml::Spanned<String>>,
    identity: Option<PathBuf>,
    confidential: Option<Technology>,
    chip_certificate: Option<PathBuf>,
    tsm: Option<PathBuf>,
    metadata: Option<String>,
    zone: Option<String>,
    #[serde(default, deserialize_with = "text::typed_field")]
    root: Option<RootPin>,
    state: Option<PathBuf>,
    #[serde(default)]
    log: LogLevel,
    #[serde(default)]
    kms_v2: Tables<RawKms>,
    #[serde(default)]
    kmip: Tables<RawKmip>,
    #[serde(default)]
    vault: Tables<RawSecure>,
    #[serde(default)]
    tang: Tables<RawPlain>,
    #[serde(default)]
    xks: Tables<RawSecure>,
    monitoring: Option<RawPlain>,
    #[serde(default)]
    issuers: RawIssuers,
}

#[derive(Debug, Default, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RawIssuers {
    private: Vec<String>,
    proxy: Option<String>,
}

impl RawIssuers {
    fn read(self) -> Result<FetchSettings, String> {
        let network =
            |text: &String| text.parse().map_err(|error| format!("[issuers]: `private` has `{text}`: {error}"));
        let proxy = self.proxy.map(|text| text.parse().map_err(|error| format!("[issuers]: `proxy`: {error}")));
        Ok(FetchSettings {
            private: self.private.iter().map(network).collect::<Result<_, _>>()?,
            proxy: proxy.transpose()?,
        })
    }
}

#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct RawKms {
    socket: PathBuf,
    client: String,
    mode: Option<String>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct RawSecure {
    listen: SocketAddr,
    certificate: Option<String>,
    key: Option<PathBuf>,
    #[serde(default)]
    names: Vec<String>,
}

/// The fields of [`RawSecure`], and those of KMIP.
#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct RawKmip {
    listen: SocketAddr,
    certificate: Option<String>,
    key: Option<PathBuf>,
    #[serde(default)]
    names: Vec<String>,
    #[serde(default)]
    active: BTreeSet<String>,
}

#[derive(Debug, serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct RawPlain {
    listen: SocketAddr,
}

/// One table, or an array of tables.
#[derive(Debug)]
struct Tables<T>(Vec<T>);

impl<T> Default for Tables<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Tables<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either<T>(PhantomData<T>);

        impl<'de, T: Deserialize<'de>> Visitor<'de> for Either<T> {
            type Value = Tables<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a table, or an array of tables")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Tables<T>, A::Error> {
                T::deserialize(MapAccessDeserializer::new(map)).map(|table| Tables(vec![table]))
            }

            fn visit_seq<A: SeqAccess<'de>>(self, tables: A) -> Result<Tables<T>, A::Error> {
                Vec::deserialize(SeqAccessDeserializer::new(tables)).map(Tables)
            }
        }

        deserializer.deserialize_any(Either(PhantomData))
    }
}

/// An error in the configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot read configuration {path}: {source}; `gateways.md` in the documentation has an example", path = path.display())]
    Io { path: PathBuf, source: io::Error },
    /// Too long, or not text.
    #[error("configuration {0}")]
    File(TextFileError),
    #[error("configuration {path}: {what}", path = path.display())]
    Form {
        path: PathBuf,
        /// The problem, with its line if there is one.
        what: String,
    },
    /// An error in the agent's configuration.
    #[error(transparent)]
    Agent(#[from] agent::ConfigError),
}

impl Config {
    /// Reads the file at `path`. What it lacks is taken from the agent's configuration.
    ///
    /// # Errors
    /// [`ConfigError`].
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let toml_text = text::read(path, MAX_BYTES).map_err(|error| match error {
            TextFileError::Io { path, source } => ConfigError::Io { path, source },
            other => ConfigError::File(other),
        })?;
        Self::parse(path, &toml_text, || agent::Config::read_if_there(Path::new(agent::PATH)))
    }

    fn parse(
        path: &Path,
        toml_text: &str,
        read_agent: impl FnOnce() -> Result<agent::Config, agent::ConfigError>,
    ) -> Result<Self, ConfigError> {
        let form = |what: String| ConfigError::Form { path: path.to_owned(), what };
        let raw: Raw = toml_file::parse_released(toml_text).map_err(form)?;
        if raw.version != VERSION {
            return Err(form(format!("version is {}; this program reads version {VERSION}", raw.version)));
        }
        let (mut nodes, mut names) = agent::nodes(&raw.nodes, toml_text).map_err(form)?;
        let agent = match raw.mesh.is_none() || raw.tenant.is_none() || raw.nodes.is_empty() {
            true => read_agent()?,
            false => agent::Config::default(),
        };
        let missing =
            |what: &str| form(format!("`{what}` is missing, here and in the agent's configuration {}", agent::PATH));
        if raw.nodes.is_empty() {
            (nodes, names) = (agent.nodes.clone(), agent.names.clone());
        }
        if nodes.is_empty() && names.is_empty() {
            return Err(missing("nodes"));
        }
        let folder = path.parent().unwrap_or(Path::new(""));
        let secure = |name: &str, tables: Tables<RawSecure>| -> Result<Vec<SecureAddress>, ConfigError> {
            limited(name, tables)
                .and_then(|tables| tables.into_iter().map(|raw| address(name, folder, raw)).collect())
                .map_err(form)
        };
        let kmip =
            limited("kmip", raw.kmip).and_then(|tables| tables.into_iter().map(|raw| kmip(folder, raw)).collect());
        let kms =
            limited("kms-v2", raw.kms_v2).and_then(|tables| tables.into_iter().map(|raw| kms(folder, raw)).collect());
        let tang = limited("tang", raw.tang).map_err(form)?;
        let confidential = agent::confidential(folder, raw.confidential, raw.tsm, raw.chip_certificate);
        let metadata = raw.metadata.as_deref().map(agent::metadata_address).transpose();
        let own_identity = raw.identity.map(|identity| folder.join(identity));
        let original_identity = own_identity.clone().or(agent.identity).unwrap_or_else(|| agent::IDENTITY.into());
        let config = Self {
            mesh: raw.mesh.or(agent.mesh).ok_or_else(|| missing("mesh"))?,
            tenant: raw.tenant.or(agent.tenant).ok_or_else(|| missing("tenant"))?,
            nodes,
            names,
            identity: own_identity.or_else(provided_identity).unwrap_or_else(|| original_identity.clone()),
            original_identity,
            metadata: metadata.map_err(|error| form(format!("metadata: {error}")))?.or(agent.metadata),
            confidential: confidential.map_err(form)?.or(agent.confidential),
            // `metadata` means that the agent asks its cloud for the zone.
            zone: raw.zone.or(agent.zone).filter(|zone| zone != "metadata"),
            root: raw.root,
            state: folder.join(raw.state.unwrap_or_else(|| STATE.into())),
            log: raw.log,
            kms_v2: kms.map_err(form)?,
            kmip: kmip.map_err(form)?,
            vault: secure("vault", raw.vault)?,
            tang: tang.into_iter().map(|raw| raw.listen).collect(),
            xks: secure("xks", raw.xks)?,
            monitoring: raw.monitoring.map(|raw| raw.listen),
            issuers: raw.issuers.read().map_err(form)?,
        };
        if config.has_no_protocol() {
            let what = "no protocol is configured; add a table [kms-v2], [kmip], [vault], [tang] or [xks]";
            return Err(form(what.to_owned()));
        }
        Ok(config)
    }

    fn has_no_protocol(&self) -> bool {
        let is_http = !self.vault.is_empty() || !self.xks.is_empty() || !self.tang.is_empty();
        !is_http && self.kms_v2.is_empty() && self.kmip.is_empty()
    }
}

/// Returns the copy of the agent's key that the service has got, because only root can read the original. A sealed key is among its
/// runtime directories, and a plain one among its credentials.
fn provided_identity() -> Option<PathBuf> {
    let folders = unsealed_folder().into_iter().chain(std::env::var_os("CREDENTIALS_DIRECTORY").map(PathBuf::from));
    folders.map(|folder| folder.join(CREDENTIAL)).find(|path| path.exists())
}

/// Returns the service's directory for the result of [`crate::unseal`].
pub(crate) fn unsealed_folder() -> Option<PathBuf> {
    std::env::split_paths(&std::env::var_os("RUNTIME_DIRECTORY")?)
        .find(|folder| folder.ends_with("keymesh-gateway-key"))
}

fn limited<T>(name: &str, tables: Tables<T>) -> Result<Vec<T>, String> {
    match tables.0.len() {
        0..=MAX_LISTENERS => Ok(tables.0),
        count => Err(format!("there are {count} tables [[{name}]]; at most {MAX_LISTENERS} are allowed")),
    }
}

fn kms(folder: &Path, raw: RawKms) -> Result<KmsSocket, String> {
    let mode = raw.mode.as_deref().unwrap_or("0600");
    let parsed = u32::from_str_radix(mode, 8).ok().filter(|mode| *mode <= 0o777);
    let mode = parsed.ok_or_else(|| format!("[kms-v2] mode: `{mode}` is not a file mode; write it as in \"0660\""))?;
    Ok(KmsSocket { socket: folder.join(raw.socket), client: raw.client, mode })
}

fn kmip(folder: &Path, raw: RawKmip) -> Result<KmipAddress, String> {
    let RawKmip { listen, certificate, key, names, active } = raw;
    let address = address("kmip", folder, RawSecure { listen, certificate, key, names })?;
    Ok(KmipAddress { address, active })
}

fn address(name: &str, folder: &Path, raw: RawSecure) -> Result<SecureAddress, String> {
    let RawSecure { listen, certificate, key, names } = raw;
    let files = match (certificate.filter(|certificate| certificate != "auto"), key) {
        (Some(certificate), Some(key)) => Some((folder.join(certificate), folder.join(key))),
        (None, None) => None,
        (Some(_), None) => return Err(format!("[{name}] has a `certificate` but no `key`; add the file of its key")),
        (None, Some(_)) => {
            return Err(format!(
                "[{name}] has a `key` but no `certificate`; add its file, or remove `key` to let the gateway create both"
            ));
        }
    };
    Ok(SecureAddress { listen, files, names })
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;

    const MESH: MeshId = MeshId::from_bytes([1; 32]);
    const TENANT: TenantId = TenantId::from_bytes([2; 32]);

    /// Parses a configuration on a machine whose agent belongs to [`MESH`].
    fn parse(text: &str) -> Result<Config, String> {
        let agent = || {
            let nodes = vec![agent::candidate("aws/a=10.0.0.1:7443")?];
            Ok(agent::Config { mesh: Some(MESH), tenant: Some(TENANT), nodes, ..agent::Config::default() })
        };
        Config::parse(Path::new("/etc/keymesh/gateway.toml"), text, agent).map_err(|error| error.to_string())
    }

    #[test]
    fn most_settings_come_from_the_agent() {
        let config = parse("version = 1\n[kms-v2]\nsocket = \"/run/kms.sock\"\nclient = \"etcd\"\n").expect("valid");
        assert_eq!((config.mesh, config.tenant, config.nodes.len()), (MESH, TENANT, 1));
        assert_eq!(config.state, Path::new(STATE));
        let socket = KmsSocket { socket: "/run/kms.sock".into(), client: "etcd".to_owned(), mode: 0o600 };
        assert_eq!(config.kms_v2, [socket]);
    }

    #[test]
    fn reads_every_protocol_as_one_table_or_several() {
        let config = parse(&format!(
            "version = 1\nmesh = \"{}\"\nnodes = [\"node.example:7443\"]\nidentity = \"agent.key\"\nstate = \"/s\"\n\
             root = \"{}\"\nlog = \"debug\"\n[kmip]\nlisten = \"0.0.0.0:5696\"\nnames = [\"k\"]\nactive = [\"v\"]\n\
             [[vault]]\nlisten = \"127.0.0.1:8200\"\ncertificate = \"v.pem\"\nkey = \"v.key\"\n\
             [[vault]]\nlisten = \"[::1]:8200\"\ncertificate = \"auto\"\n[tang]\nlisten = \"0.0.0.0:80\"\n\
             [xks]\nlisten = \"0.0.0.0:443\"\ncertificate = \"auto\"\n[monitoring]\nlisten = \"127.0.0.1:9464\"\n",
            MeshId::from_bytes([9; 32]),
            "ab".repeat(32),
        ))
        .expect("valid");
        assert_eq!((config.mesh, config.tenant), (MeshId::from_bytes([9; 32]), TENANT));
        assert_eq!((config.nodes.len(), config.names.len()), (0, 1));
        assert_eq!(config.identity, Path::new("/etc/keymesh/agent.key"));
        assert_eq!((config.kmip.len(), config.vault.len(), config.tang.len(), config.xks.len()), (1, 2, 1, 1));
        assert_eq!(config.vault[0].files, Some(("/etc/keymesh/v.pem".into(), "/etc/keymesh/v.key".into())));
        let KmipAddress { address, active } = &config.kmip[0];
        assert_eq!((&address.files, address.names.as_slice()), (&None, &["k".to_owned()][..]));
        assert!(active.contains("v"));
        assert!(config.monitoring.is_some() && config.root.is_some() && config.log == LogLevel::Debug);
    }

    #[test]
    fn errors_say_where_and_what_to_do() {
        let refusal = |text: &str| parse(text).expect_err(text);
        assert_snapshot!(
            "invalid-configurations",
            refusal("version = 1\n"),
            refusal("version = 2\n[tang]\nlisten = \"0.0.0.0:80\"\n"),
            refusal("version = 1\n[tang]\nlisten = \"0.0.0.0:80\"\nport = 1\n"),
            refusal("version = 1\n[tang]\nlisten = \"tang:80\"\n"),
            refusal("version = 1\n[vault]\nlisten = \"0.0.0.0:1\"\nkey = \"k.pem\"\n"),
            refusal("version = 1\n[kmip]\nlisten = \"0.0.0.0:1\"\ncertificate = \"c.pem\"\n"),
            refusal("version = 1\n[kms-v2]\nsocket = \"s\"\nclient = \"c\"\nmode = \"rw\"\n"),
            refusal("version = 1\nnodes = [\"10.0.0.1:7443\",\n \"node\"]\n[tang]\nlisten = \"0.0.0.0:80\"\n")
        );
    }

    #[test]
    fn an_error_says_where_a_table_belongs() {
        let with = |field: &str| parse(&format!("version = 1\n{field}\n[tang]\nlisten = '0.0.0.0:80'"));
        for field in ["issuers = ['x']", "monitoring = [1]", "vault = [[]]", "vault = 1987-06-05"] {
            assert!(with(field).expect_err(field).ends_with("expected a table"), "{field}");
        }
        assert!(with("monitoring = ['127.0.0.1:9464']").is_ok(), "version 0.2.0 accepts it");
    }

    #[test]
    fn a_machine_without_an_agent_needs_the_whole_configuration() {
        let alone = |text: &str| {
            let path = Path::new("gateway.toml");
            Config::parse(path, text, || Ok(agent::Config::default())).map_err(|error| error.to_string())
        };
        let error = alone("version = 1\n[tang]\nlisten = \"0.0.0.0:80\"\n").expect_err("no nodes");
        assert!(error.contains("`nodes`"), "{error}");
        let error =
            alone("version = 1\nnodes = [\"10.0.0.1:1\"]\n[tang]\nlisten = \"0.0.0.0:80\"\n").expect_err("no mesh");
        assert!(error.contains("`mesh`"), "{error}");
    }
}
