//! The options that several commands share.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_access::{Class, RootPin};
use keymesh_agent::config::{self, KeyName, Node, Overrides};
use keymesh_wire::ids::{KeyId, MeshId, TenantId, VersionId};
use keymesh_wire::request::Receipt;
use keymesh_wire::text::trim_copied;
use keymesh_wire::time::Millis;

/// The options of every command.
#[derive(Debug, Clone, Args)]
pub struct Common {
    /// Read this configuration file [default: /etc/keymesh/agent.toml, if it exists]
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Use this mesh
    #[arg(long, global = true, value_name = "MESH_ID")]
    pub mesh: Option<MeshId>,
    /// Use this tenant
    #[arg(long, global = true, value_name = "TENANT_ID")]
    pub tenant: Option<TenantId>,
    /// Query this node, given as HOST:PORT or ZONE=HOST:PORT; repeat it for more
    #[arg(long = "node", global = true, value_name = "ADDRESS", value_parser = config::node, value_delimiter = ',')]
    pub nodes: Vec<Node>,
    /// Use the agent's key in this file [default: /var/lib/keymesh/agent.key]
    #[arg(long, global = true, value_name = "FILE")]
    pub identity: Option<PathBuf>,
    /// Try nodes in this zone first, which is the instance's own; `metadata` takes it from the metadata service
    #[arg(long, global = true, value_name = "ZONE")]
    pub zone: Option<String>,
    /// Use the metadata service at this address [default: 169.254.169.254:80]
    #[arg(long, global = true, value_name = "ADDRESS", value_parser = config::metadata_address)]
    pub metadata: Option<SocketAddr>,
    /// Keep trying nodes for this long, in seconds or as in 90s, 5min, 1h30m; `enrol` and `join` then also wait for anything
    /// else that can be late, such as an approval [default: 20s; enrol and join: 90s]
    #[arg(long, global = true, value_name = "TIME", value_parser = wait)]
    pub wait: Option<Millis>,
    /// Print one JSON object instead of text
    #[arg(long, global = true)]
    pub json: bool,
}

impl Common {
    pub fn config_path(&self) -> &Path {
        self.config.as_deref().unwrap_or(Path::new(config::PATH))
    }

    pub fn overrides(&self) -> Overrides {
        let (nodes, identity, zone) = (self.nodes.clone(), self.identity.clone(), self.zone.clone());
        Overrides { mesh: self.mesh, tenant: self.tenant, nodes, identity, zone, metadata: self.metadata }
    }
}

/// Selects a key.
#[derive(Debug, Clone, Args)]
pub struct WantedKey {
    /// Get this key, given by id, or by its path, name or short id if it is in the configuration
    #[arg(value_name = "KEY")]
    pub key: KeyName,
    /// Get this version
    #[arg(long, value_name = "VERSION_ID")]
    pub key_version: Option<VersionId>,
    /// Request the key as `leased` or `quorum` [default: detect]
    #[arg(long)]
    pub class: Option<Class>,
    /// Require this public hash of the root (quorum)
    #[arg(long, value_name = "HASH")]
    pub root_public: Option<RootPin>,
    /// The next receipt in the history of the volume that the key belongs to.
    #[arg(skip)]
    pub receipt: Receipt,
}

impl WantedKey {
    /// Selects the newest version of a key, whatever its class and root.
    pub fn newest(key: KeyId) -> Self {
        Self { key: KeyName::Id(key), key_version: None, class: None, root_public: None, receipt: Receipt::default() }
    }
}

/// The key of a new volume, which the machine can create itself.
#[derive(Debug, Args)]
pub struct NewVolumeKey {
    /// Use this key, given by id, or by its path, name or short id if it is in the configuration [default: create one of this
    /// machine's own]
    #[arg(long, value_name = "KEY")]
    key: Option<KeyName>,
    /// Request the key as `leased` or `quorum` [default: detect]
    #[arg(long, requires = "key")]
    class: Option<Class>,
    /// Require this public hash of the root (quorum)
    #[arg(long, value_name = "HASH", requires = "key")]
    root_public: Option<RootPin>,
}

impl NewVolumeKey {
    pub fn named(self) -> Option<WantedKey> {
        Some(VolumeKey { key: self.key?, class: self.class, root_public: self.root_public }.into())
    }
}

/// The key that opens a volume.
#[derive(Debug, Args)]
pub struct VolumeKey {
    /// Use this key, given by id, or by its path, name or short id if it is in the configuration
    #[arg(long, value_name = "KEY")]
    key: KeyName,
    /// Request the key as `leased` or `quorum` [default: detect]
    #[arg(long)]
    class: Option<Class>,
    /// Require this public hash of the root (quorum)
    #[arg(long, value_name = "HASH")]
    root_public: Option<RootPin>,
}

impl From<VolumeKey> for WantedKey {
    fn from(VolumeKey { key, class, root_public }: VolumeKey) -> Self {
        Self { key, key_version: None, class, root_public, receipt: Receipt::default() }
    }
}

fn wait(text: &str) -> Result<Millis, String> {
    let span = text.parse::<Millis>().map_err(|error| error.to_string())?;
    let range = Millis::seconds(1)..=Millis::seconds(24 * 3600);
    if range.contains(&span) { Ok(span) } else { Err("must be from 1 second to 1 day".to_owned()) }
}

/// Units of sizes. As in `cryptsetup` and `truncate`, a letter alone is a power of 1024, and with a `B` a power of
/// 1000.
const SIZES: [(&[&str], u64); 9] = [
    (&["", "b", "bytes"], 1),
    (&["k", "kib"], 1 << 10),
    (&["m", "mib"], 1 << 20),
    (&["g", "gib"], 1 << 30),
    (&["t", "tib"], 1 << 40),
    (&["kb"], 1000),
    (&["mb"], 1_000_000),
    (&["gb"], 1_000_000_000),
    (&["tb"], 1_000_000_000_000),
];

/// Parses a size such as `32M`, `32 MiB`, `32MB`, `1.5G` or a number of bytes.
pub fn size(text: &str) -> Result<u64, String> {
    let written = trim_copied(text);
    let end = written.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(written.len());
    let (number, unit) = written.split_at(end);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let read = || {
        let unit = unit.trim_start().to_ascii_lowercase();
        let (_, unit) = SIZES.iter().find(|(names, _)| names.contains(&unit.as_str()))?;
        let scale = 10u64.checked_pow(u32::try_from(fraction.len()).ok()?)?;
        let part = if fraction.is_empty() { 0 } else { fraction.parse::<u64>().ok()?.checked_mul(*unit)? };
        // Three digits after the point could mean thousands, and half a byte does not exist.
        let is_clear = !number.ends_with('.') && fraction.len() != 3 && part.is_multiple_of(scale);
        whole.parse::<u64>().ok()?.checked_mul(*unit)?.checked_add(part / scale).filter(|_| is_clear)
    };
    read().ok_or_else(|| {
        format!("`{text}` is not a size; write a number of bytes, or a unit as in 64M, 1.5G, 64MiB or 64MB")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes_in_common_notations() {
        assert_eq!(size("64M"), Ok(64 << 20));
        assert_eq!(size("1G"), Ok(1 << 30));
        assert_eq!(size("4096"), Ok(4096));
        for text in ["32M", "32m", "32 MiB", "32mib", "\"32M\"", "33554432 bytes", "32768K"] {
            assert_eq!(size(text), Ok(32 << 20), "{text}");
        }
        assert_eq!((size("32MB"), size("1.5G"), size("1T")), (Ok(32_000_000), Ok(3 << 29), Ok(1 << 40)));
        for wrong in ["", "M", "-1", "99999999999G", "1.234M", "1,5G", "1.G", "0.1", "1.5.5G", "64MBit", "é"] {
            assert!(size(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn wait_takes_seconds_or_a_unit() {
        assert_eq!(wait("120"), Ok(Millis::seconds(120)));
        assert_eq!(wait("1 min"), Ok(Millis::seconds(60)));
        assert_eq!(wait("86400"), wait("1d"));
        for wrong in ["0", "999ms", "86401", "-5", "soon"] {
            assert!(wait(wrong).is_err(), "{wrong}");
        }
    }
}
