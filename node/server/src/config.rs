//! The node's configuration file, `node.toml`.
//!
//! Guarantees: a file is accepted as a whole or rejected. An unknown field is an error, because a misspelt limit or
//! path would otherwise silently get its default. Every error names the file, line, field and expected value. The
//! schema is versioned; this program reads `version = 1`. Relative paths are relative to the file, so a node starts the
//! same from every directory.
//!
//! Not checked here: whether addresses can be bound, directories written and the key read ([`crate::keyfile`]).

use std::fmt::{self, Write as _};
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::str::FromStr;

pub use keymesh_client::https_url::HttpsUrl;
pub use keymesh_client::names::is_host_with_port as is_hint;
pub(crate) use keymesh_fetcher::FetchSettings;
pub(crate) use keymesh_mesh::replica::TenantLimits;
pub use keymesh_mesh::replica::{Rises, TenantCreators};
use keymesh_wire::ids::MeshId;
use keymesh_wire::limits::{BODY_BYTES, NAME_BYTES};
use keymesh_wire::name::is_valid as is_name;
use keymesh_wire::text::{self, TextFileError};
use keymesh_wire::time::Millis;
use serde::{Deserialize, Serialize};
use toml::Spanned;

mod advertise;
mod advertised_host;
mod backup;
mod console;
mod fields;
mod forward;
mod hardware;
mod issuers;
mod reader;
mod tenant_limits;

pub(crate) use advertise::AdvertisedNames;
pub use advertised_host::AdvertisedHost;
use advertised_host::{ALSO_VARIABLE, VARIABLE};
pub use backup::Backup;
pub use console::Console;
pub(crate) use console::{CertificateFiles, Oidc, OidcReader};
use fields::{LimitsSection, Number, TEN_YEARS_MS, TestingSection, Text, Time};
pub use forward::Syslog;
pub(crate) use forward::{Forward, Otlp};
pub(crate) use hardware::HardwareKey;
use reader::Source;

/// The schema version that this program reads and writes.
pub const VERSION: u64 = 1;

/// A validated configuration. Paths are absolute or relative to the working directory, no longer to the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Directory of the node's store, shares and audit log.
    pub data_dir: PathBuf,
    pub mesh: MeshId,
    /// The node's name, shown to operators.
    pub name: String,
    pub zone: Zone,
    /// Owner of the hardware; defaults to the first part of the zone.
    pub provider: String,
    /// The node's identity key file.
    pub key_file: PathBuf,
    /// Addresses the node binds.
    pub listen: Addresses,
    /// False if others cannot connect to the node, so that it connects to them.
    pub reachable: bool,
    /// Addresses at which others reach the node; default to `listen`.
    pub advertise: Addresses,
    /// Host names at which others reach the node, if the file has any.
    pub advertised_names: AdvertisedNames,
    /// A second host at which some reach the ports of `listen`, such as the node's private address.
    pub also: Option<AdvertisedHost>,
    /// Addresses or host names of other nodes' mesh listeners or doors, used if no better address is known.
    pub hints: Vec<String>,
    /// The clients that may create tenants on this node.
    pub new_tenants: TenantCreators,
    /// Bounds on the resources that clients and peers can occupy.
    pub limits: Limits,
    /// The node stops releasing keys if its wall clock differs from its peers' clocks by more than this.
    pub clock_max_difference: Millis,
    /// Age of a sharing at which this node, as one of its custodians, requests new shares; `None` for never.
    pub refresh_after: Option<Millis>,
    pub rises: Rises,
    /// Maximum number of keys that one tenant may have on this node.
    pub tenant_keys: Option<u64>,
    /// Limits for everything that tenants contain.
    pub tenant_limits: TenantLimits,
    pub log: Log,
    /// Destinations for copies of audit records.
    pub forward: Forward,
    pub backup: Backup,
    /// The key of a hardware term that this node can use, if there is one.
    pub hardware: Option<HardwareKey>,
    /// The ways to the issuers of fleets' tokens.
    pub issuers: FetchSettings,
    /// The web console, if the node serves it.
    pub console: Option<Console>,
    /// Enables the endpoints that cut connections and end the process on purpose. For test networks only.
    pub allow_faults: bool,
    /// Deliberate error of this process's wall clock in milliseconds. 0 unless faults are allowed.
    pub clock_offset_ms: i64,
}

/// A zone: `provider/name`, such as `aws/eu-west-1a`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Zone(String);

/// The two addresses of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// For other nodes (libp2p).
    pub mesh: SocketAddr,
    /// For agents and operators (HTTPS).
    pub door: SocketAddr,
}

/// Bounds; each has a default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of open connections at the HTTPS door.
    pub connections: usize,
    /// Largest request body at the door, in bytes.
    pub body_bytes: usize,
    /// Maximum number of requests that wait for a worker.
    pub request_queue: usize,
    /// Maximum number of messages that wait for one peer.
    pub peer_queue: usize,
    /// Time for which a connection at the door may be idle, or take to send the head of a request.
    pub idle: Millis,
}

impl Limits {
    fn read(section: &LimitsSection) -> Self {
        let default = Self::default();
        Self {
            connections: number(&section.connections, default.connections),
            body_bytes: number(&section.body_bytes, default.body_bytes),
            request_queue: number(&section.request_queue, default.request_queue),
            peer_queue: number(&section.peer_queue, default.peer_queue),
            idle: section.idle_ms.as_ref().map_or(default.idle, |time| time.0),
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 1024,
            body_bytes: BODY_BYTES,
            request_queue: 4096,
            peer_queue: 1024,
            idle: Millis(DEFAULT_IDLE_MS),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Log {
    pub level: LogLevel,
    pub format: LogFormat,
}

/// The amount of logging. Each level includes the previous ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// Problems that need an operator.
    Error,
    /// Problems that may soon need one.
    Warn,
    /// Events that operators want to know about.
    #[default]
    Info,
    /// State changes.
    Debug,
    /// Every packet.
    Trace,
}

/// The form of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Maximum size of a configuration file. A longer file is something else.
const MAX_BYTES: usize = 1024 * 1024;

const DEFAULT_REFRESH: Millis = Millis::seconds(30 * 24 * 3600);
const MINUTE_MS: u64 = 60_000;
const DEFAULT_CLOCK_MS: u64 = 30_000;
const DEFAULT_IDLE_MS: u64 = 75_000;
const DAY_MS: i64 = 24 * 3600 * 1000;
const DEFAULT_KEY_FILE: &str = "node.key";

/// An error in a configuration file. The messages are complete: file, line (from 1), field and what to write.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("cannot {doing} configuration {path}: {source}")]
    Io { path: PathBuf, doing: &'static str, source: io::Error },
    /// Too long, or not text.
    #[error("configuration {0}")]
    File(TextFileError),
    #[error("{path} exists already and was not changed")]
    Exists { path: PathBuf },
    /// The environment names no valid host for the node.
    #[error(
        "the environment variable {variable} is `{found}`: expected the IP address or name at which others reach this \
         node, without a port"
    )]
    Host { variable: &'static str, found: String },
    /// A host name has no address.
    #[error("`{field}` in node.toml: {what}; check the name and this machine's name service, or write an address")]
    Unresolved { field: &'static str, what: String },
    #[error("{path}:{line}: not TOML: {problem}")]
    Syntax { path: PathBuf, line: usize, problem: String },
    /// The file has a version that this program does not read.
    #[error("{path}:{line}: configuration version {found}; this program reads version {VERSION}")]
    Version { path: PathBuf, line: usize, found: u64 },
    /// This program does not know a field or section.
    #[error("{path}:{line}: unknown field `{field}`{hint}")]
    Unknown {
        path: PathBuf,
        line: usize,
        /// The field as written, with its section.
        field: String,
        hint: Hint,
    },
    /// A field without a default is missing.
    #[error("{path}: field `{field}` is missing: expected {expected}")]
    Missing {
        path: PathBuf,
        /// The field, with its section.
        field: String,
        expected: String,
    },
    /// A field has an invalid value.
    #[error("{path}:{line}: `{field}` is {found}: expected {expected}")]
    Invalid {
        path: PathBuf,
        line: usize,
        /// The field, with its section.
        field: String,
        /// The value as written, shortened.
        found: String,
        expected: String,
    },
}

/// A suggestion for an unknown field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Hint {
    /// This field has nearly the same spelling, or the same name in another section.
    Nearest(String),
    /// No known field is similar; these are valid here.
    Known(Vec<&'static str>),
}

impl fmt::Display for Hint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nearest(field) => write!(f, ": did you mean `{field}`?"),
            Self::Known(fields) => write!(f, ": valid fields here are `{}`", fields.join("`, `")),
        }
    }
}

impl Zone {
    /// Returns the provider: the part before the slash.
    pub fn provider(&self) -> &str {
        self.0.split_once('/').map_or("", |(provider, _)| provider)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The text is not `provider/name` in lower-case letters, digits, `-`, `_` and `.`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a zone is written `provider/name`, such as `aws/eu-west-1a`: a-z, 0-9, `.`, `_` and `-`, at most {NAME_BYTES} \
     characters"
)]
pub struct ZoneError;

impl FromStr for Zone {
    type Err = ZoneError;

    fn from_str(text: &str) -> Result<Self, ZoneError> {
        let text = text::trim_copied(text);
        match text.split_once('/') {
            // The whole zone has the length limit of one name, because no mesh admits a node with a longer zone.
            Some((provider, name)) if is_name(provider) && is_name(name) && text.len() <= NAME_BYTES => {
                Ok(Self(text.to_owned()))
            }
            _ => Err(ZoneError),
        }
    }
}

impl Config {
    /// Reads and checks the file at `path`. If the environment names the host at which others reach the node, it replaces
    /// the one in the file.
    ///
    /// # Errors
    /// The first problem found; see [`ConfigError`].
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let text = text::read(path, MAX_BYTES).map_err(|error| match error {
            TextFileError::Io { path, source } => ConfigError::Io { path, doing: "read", source },
            other => ConfigError::File(other),
        })?;
        let config = Self::parse_for(path, &text, AdvertisedHost::from_environment(VARIABLE)?.as_ref())?;
        Ok(Self { also: AdvertisedHost::from_environment(ALSO_VARIABLE)?.or(config.also), ..config })
    }

    /// Checks `text` as the content of the file at `path`, which is not read.
    ///
    /// # Errors
    /// As [`Config::load`], except `Io` and `Host`.
    pub fn parse(path: &Path, text: &str) -> Result<Self, ConfigError> {
        Self::parse_for(path, text, None)
    }

    fn parse_for(path: &Path, text: &str, host: Option<&AdvertisedHost>) -> Result<Self, ConfigError> {
        let source = Source::parse(path, text)?;
        let file = source.read()?;
        let folder = path.parent().unwrap_or(Path::new(""));
        let zone = file.zone.0;
        let listen = Addresses {
            mesh: bound_address(&source, &file.listen.mesh)?,
            door: bound_address(&source, &file.listen.door)?,
        };
        let (advertise, advertised_names) = advertise::read(&source, &file.advertise, listen, host)?;
        let tenant_limits = tenant_limits::read(&file.limits);
        let rises = match file.custody.final_after_ms {
            Some(Time(Millis(0))) => Rises::WhenAdopted,
            _ => Rises::Alone,
        };
        Ok(Self {
            data_dir: folder.join(file.data_dir.0),
            mesh: file.mesh.0,
            name: file.name.0.0,
            provider: file.provider.map_or_else(|| zone.provider().to_owned(), |provider| provider.0.0),
            zone,
            key_file: folder.join(file.key_file.map_or_else(|| DEFAULT_KEY_FILE.into(), |path| path.0)),
            listen,
            reachable: file.advertise.reachable != Some(false),
            advertise,
            advertised_names,
            also: file.advertise.also.map(|host| host.into_inner().0),
            hints: file.hints.0.into_iter().map(|hint| hint.0).collect(),
            new_tenants: file.new_tenants.unwrap_or(TenantCreators::Operators),
            limits: Limits::read(&file.limits),
            clock_max_difference: file.clock.max_difference_ms.map_or(Millis(DEFAULT_CLOCK_MS), |time| time.0),
            refresh_after: refresh_after(&source, file.custody.refresh_after_ms.as_ref())?,
            rises,
            tenant_keys: file.limits.tenant_keys.map(|keys| keys.0).filter(|keys| *keys > 0),
            tenant_limits,
            log: Log { level: file.log.level.unwrap_or_default(), format: file.log.format.unwrap_or_default() },
            forward: Forward::read(&source, file.forward)?,
            backup: file.backup.map(|section| Backup::read(&source, section, folder)).transpose()?.unwrap_or_default(),
            issuers: issuers::read(file.issuers),
            hardware: file.hardware.map(|section| HardwareKey::read(&source, section, folder)).transpose()?,
            console: Console::read(&source, file.console, file.oidc, folder)?,
            clock_offset_ms: clock_offset(&source, &file.testing)?,
            allow_faults: file.testing.allow_faults.unwrap_or_default(),
        })
    }

    /// Returns a configuration with all defaults, for a new node whose files are in `folder`.
    pub fn new(folder: &Path, mesh: MeshId, name: String, zone: Zone, listen: Addresses) -> Self {
        Self {
            data_dir: folder.join("data"),
            mesh,
            name,
            provider: zone.provider().to_owned(),
            zone,
            key_file: folder.join(DEFAULT_KEY_FILE),
            listen,
            reachable: true,
            advertise: listen,
            advertised_names: AdvertisedNames::default(),
            also: None,
            hints: Vec::new(),
            new_tenants: TenantCreators::Operators,
            limits: Limits::default(),
            clock_max_difference: Millis(DEFAULT_CLOCK_MS),
            refresh_after: Some(DEFAULT_REFRESH),
            rises: Rises::Alone,
            tenant_keys: None,
            tenant_limits: TenantLimits::default(),
            log: Log::default(),
            forward: Forward::default(),
            backup: Backup::default(),
            issuers: FetchSettings::default(),
            hardware: None,
            console: None,
            allow_faults: false,
            clock_offset_ms: 0,
        }
    }

    /// Writes this configuration to a new file, with a comment on every field. Reading the file returns an equal
    /// configuration.
    ///
    /// # Errors
    /// [`ConfigError::Exists`] if the file exists; [`ConfigError::Io`].
    pub fn write_new(&self, path: &Path) -> Result<(), ConfigError> {
        let io = |doing| move |source| ConfigError::Io { path: path.to_owned(), doing, source };
        let mut file = std::fs::File::create_new(path).map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => ConfigError::Exists { path: path.to_owned() },
            _ => io("create")(error),
        })?;
        let text = self.commented(path.parent().unwrap_or(Path::new("")));
        file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(io("write"))
    }

    /// Returns the address at which programs on the same machine reach the node's door.
    pub fn local_door(&self) -> SocketAddr {
        let mut door = self.listen.door;
        match door.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => door.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(ip) if ip.is_unspecified() => door.set_ip(Ipv6Addr::LOCALHOST.into()),
            IpAddr::V4(_) | IpAddr::V6(_) => {}
        }
        door
    }

    /// Returns warnings for the operator.
    pub fn warnings(&self) -> Vec<String> {
        let alone = "no other node can connect to this one, and it knows no address of another; add `hints = \
                     [\"IP:PORT\"]` with the door of a node above the first section of node.toml";
        let is_alone = !self.reachable && self.hints.is_empty();
        Vec::from_iter(is_alone.then(|| alone.to_owned()))
    }

    fn commented(&self, folder: &Path) -> String {
        let mut out = format!(
            "# A keymesh node. Relative paths are relative to this file. Unknown fields are errors.\nversion = \
             {VERSION}\n"
        );
        let mut field = |comment: &str, line: String| {
            // Writing to a String cannot fail.
            let _ = writeln!(out, "\n# {comment}\n{line}");
        };
        // Paths in the file's directory are written as relative paths, so that the directory can be moved as a whole.
        let path = |path: &Path| quoted(&path.strip_prefix(folder).unwrap_or(path).to_string_lossy());
        field("The node's store, shares and audit log.", format!("data_dir = {}", path(&self.data_dir)));
        field("The mesh this node belongs to.", format!("mesh = \"{}\"", self.mesh));
        field("The node's name, shown to operators.", format!("name = {}", quoted(&self.name)));
        field("Where it runs: provider/name.", format!("zone = {}", quoted(self.zone.as_str())));
        field("The owner of the hardware.", format!("provider = {}", quoted(&self.provider)));
        field(
            "The node's identity key; only its owner may read this file.",
            format!("key_file = {}", path(&self.key_file)),
        );
        let hints = match self.hints.is_empty() {
            true => "# hints = [\"10.0.0.6:7400\", \"keymesh-0.example:7400\"]".to_owned(),
            false => format!("hints = [{}]", self.hints.iter().map(|hint| quoted(hint)).collect::<Vec<_>>().join(", ")),
        };
        field(
            "Addresses of other nodes, used if all known addresses have changed: their listen.mesh or listen.door. One \
             node that answers is enough. A new node that others cannot reach needs a door.",
            hints,
        );
        field(
            "Who can create tenants on this node: \"operators\" (the mesh's admins) or \"anyone\".",
            format!("new_tenants = {}", spelt(self.new_tenants)),
        );
        field(
            "Addresses to bind: mesh for other nodes (libp2p), door for agents and operators (HTTPS).",
            format!("[listen]\nmesh = \"{}\"\ndoor = \"{}\"", self.listen.mesh, self.listen.door),
        );
        // Commented out if it repeats [listen]: operators who change the addresses above would overlook it.
        let AdvertisedNames { mesh, door } = &self.advertised_names;
        let mark = if self.advertise == self.listen && !self.advertised_names.is_some() { "# " } else { "" };
        let shown = |name: &Option<String>, address: SocketAddr| name.clone().unwrap_or_else(|| address.to_string());
        let (section, also) =
            self.also.as_ref().map_or((mark, String::new()), |host| ("", format!("\nalso = \"{host}\"")));
        let advertise = match self.reachable {
            true => format!(
                "{section}[advertise]\n{mark}mesh = \"{}\"\n{mark}door = \"{}\"{also}",
                shown(mesh, self.advertise.mesh),
                shown(door, self.advertise.door)
            ),
            false => "[advertise]\nreachable = false".to_owned(),
        };
        field(
            "Addresses or host names at which others reach this node, if they differ from the ones above, or \
             `reachable = false` if others cannot connect to it.",
            advertise,
        );
        let Limits { connections, body_bytes, request_queue, peer_queue, idle: Millis(idle) } = self.limits;
        field(
            "Limits: open connections at the door, bytes of a request, waiting requests, waiting messages for one \
             peer, and the time for which a connection may be idle.",
            format!(
                "[limits]\nconnections = {connections}\nbody_bytes = {body_bytes}\nrequest_queue = {request_queue}\n\
                 peer_queue = {peer_queue}\nidle_ms = {idle}{}{}",
                self.tenant_keys.map(|keys| format!("\ntenant_keys = {keys}")).unwrap_or_default(),
                tenant_limits::lines(&self.tenant_limits)
            ),
        );
        field(
            "The node stops releasing keys if its clock differs from its peers' clocks by more than this.",
            format!("[clock]\nmax_difference_ms = {}", self.clock_max_difference.0),
        );
        field(
            "Age at which this custodian requests new shares of a root (default: 30 days); 0 for never.",
            format!(
                "[custody]\nrefresh_after_ms = {}{}",
                self.refresh_after.map_or(0, |after| after.0),
                if self.rises == Rises::Alone { "" } else { "\nfinal_after_ms = 0" }
            ),
        );
        field(
            "level: error, warn, info, debug, trace. format: text, json.",
            format!("[log]\nlevel = {}\nformat = {}", spelt(self.log.level), spelt(self.log.format)),
        );
        field(
            "Destinations for copies of audit records, for a SIEM: a syslog server (udp://HOST:PORT, tcp://HOST:PORT \
             or unix:///dev/log), an OpenTelemetry collector, or both.",
            self.forward.commented(),
        );
        field(
            "Continuous backups: the cards of the holders who can open them, and directories or buckets.",
            self.backup.commented(),
        );
        if self.issuers != FetchSettings::default() {
            field(
                "Private networks with issuers of tokens, and a proxy for other issuers.",
                issuers::to_text(&self.issuers),
            );
        }
        if let Some(hardware) = &self.hardware {
            field("The key of a hardware term in a PKCS#11 token (preview).", hardware.to_text());
        }
        field(
            "The web console, and the identity provider of people who sign in to it.",
            self.console.as_ref().map_or_else(|| console::EXAMPLE.to_owned(), Console::to_text),
        );
        field(
            "For test networks only: endpoints that isolate this node or end it at a write, and a wrong wall clock.",
            format!("[testing]\nallow_faults = {}\nclock_offset_ms = {}", self.allow_faults, self.clock_offset_ms),
        );
        out
    }
}

fn number<const MIN: u64, const MAX: u64>(written: &Option<Number<MIN, MAX>>, default: usize) -> usize {
    written.as_ref().and_then(|number| usize::try_from(number.0).ok()).unwrap_or(default)
}

fn refresh_after(
    source: &Source<'_>,
    written: Option<&Spanned<Time<0, TEN_YEARS_MS>>>,
) -> Result<Option<Millis>, ConfigError> {
    let Some(written) = written else { return Ok(Some(DEFAULT_REFRESH)) };
    let after = written.get_ref().0;
    if (1..MINUTE_MS).contains(&after.0) {
        return Err(source.invalid_as(&written.span(), "at least 60000, a minute, or 0 for never"));
    }
    Ok(Some(after).filter(|after| after.0 > 0))
}

fn clock_offset(source: &Source<'_>, section: &TestingSection) -> Result<i64, ConfigError> {
    let Some(written) = &section.clock_offset_ms else { return Ok(0) };
    let offset = *written.get_ref();
    if !(-DAY_MS..=DAY_MS).contains(&offset) {
        return Err(source.invalid(&written.span()));
    }
    if offset != 0 && section.allow_faults != Some(true) {
        let expected = "0, or `allow_faults = true` next to it, because it makes the clock wrong";
        return Err(source.invalid_as(&written.span(), expected));
    }
    Ok(offset)
}

fn bound_address(source: &Source<'_>, written: &Spanned<Text<SocketAddr>>) -> Result<SocketAddr, ConfigError> {
    match written.get_ref().0 {
        address if address.port() == 0 => {
            Err(source.invalid_as(&written.span(), "a port other than 0, because others have to know it"))
        }
        address => Ok(address),
    }
}

/// Returns `text` as a TOML basic string.
fn quoted(text: &str) -> String {
    let mut out = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => out.extend(['\\', character]),
            control if control.is_control() => out.push_str(&format!("\\u{:04X}", u32::from(control))),
            other => out.push(other),
        }
    }
    out.push('"');
    out
}

/// Returns a word of the file as it is written there.
fn spelt(word: impl Serialize) -> String {
    toml::Value::try_from(word).map(|word| word.to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests;
