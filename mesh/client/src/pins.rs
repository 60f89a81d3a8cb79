//! The file in which an admin tells agents what they cannot safely learn from one node (I12).
//!
//! It is stored next to the agent's configuration, because released agents reject unknown fields there. It has no secret.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::carried::CarriedText;
use keymesh_wire::ids::{BlobHash, KeyId, NodeId, TenantId};
use keymesh_wire::text::TextFileError;
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

use crate::atomic_file::AtomicFile;

/// The version of the file format.
pub const VERSION: u32 = 1;

const MAX_BYTES: usize = 256 * 1024;

/// The start of [`Pins::comment`].
const COMMENT: &str = "# fingerprint of the nodes in the pins: ";

/// The facts about one tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pins {
    /// The version of the format. The name of the field identifies the file.
    pub keymesh_pins: u32,
    pub tenant: TenantId,
    pub written: WallTime,
    /// The roots that keys need.
    pub roots: Vec<PinnedRoot>,
    /// The nodes that may lease keyrings and accept connections.
    pub lessees: BTreeSet<NodeId>,
    /// Some keys of leased keyrings.
    pub leased_keys: BTreeSet<KeyId>,
    /// Some keys of quorum keyrings.
    pub quorum_keys: BTreeSet<KeyId>,
}

/// A root, with the custodians that may confirm a later one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedRoot {
    /// As `keymesh root status` shows it.
    pub public_hash: String,
    pub committees: Vec<CommitteeSpec>,
}

/// An error in the file. Agents do not ignore it, because they would check less than the admin intended.
#[derive(Debug, thiserror::Error)]
pub enum PinsError {
    #[error(transparent)]
    File(#[from] TextFileError),
    #[error("{}: {what}; have an admin write it again with `keymesh agent config`", .path.display())]
    Invalid { path: PathBuf, what: String },
}

impl Pins {
    /// Returns the path of the pins that belong to a configuration.
    pub fn path(config: &Path) -> PathBuf {
        config.with_extension("pins")
    }

    /// Reads the pins at `path`, if the file exists.
    ///
    /// # Errors
    /// [`PinsError`].
    pub fn read(path: &Path) -> Result<Option<Self>, PinsError> {
        let content = match CarriedText::read(path, MAX_BYTES) {
            Err(error) if error.is_missing() => return Ok(None),
            read => read?,
        };
        let invalid = |what: String| PinsError::Invalid { path: path.to_owned(), what };
        let pins: Self = content.json().map_err(|error| invalid(error.to_string()))?;
        pins.check().map_err(invalid)?;
        Ok(Some(pins))
    }

    /// Checks what the types of the fields do not.
    ///
    /// # Errors
    /// A description of the fault.
    pub fn check(&self) -> Result<(), String> {
        if self.keymesh_pins != VERSION {
            return Err(format!("the pins have version {}, but this program reads {VERSION}", self.keymesh_pins));
        }
        match self.roots.iter().all(|root| keymesh_wire::hash::read(&root.public_hash).is_ok()) {
            true => Ok(()),
            false => Err("a root's `public_hash` must be 64 hex digits".to_owned()),
        }
    }

    /// Returns the line that ties a configuration to these pins. It changes only with the lessees, as the addresses do.
    pub fn comment(&self) -> String {
        let ids: Vec<u8> = self.lessees.iter().flat_map(|node| *node.as_bytes()).collect();
        format!("{COMMENT}{}", data_encoding::HEXLOWER.encode(&BlobHash::of(&ids).as_bytes()[..8]))
    }

    /// Returns true if the text of a configuration has the [`Pins::comment`] of other nodes.
    pub fn contradicts(&self, config: &str) -> bool {
        config.lines().any(|line| line.starts_with(COMMENT) && line.trim_end() != self.comment())
    }

    /// Returns the newer of two pins, with the keys of both. Pins of another tenant are dropped.
    #[must_use]
    pub fn merged_with(self, other: Option<Self>) -> Self {
        let Some(other) = other.filter(|other| other.tenant == self.tenant) else { return self };
        let (mut newer, older) = if other.written > self.written { (other, self) } else { (self, other) };
        newer.leased_keys.extend(older.leased_keys);
        newer.quorum_keys.extend(older.quorum_keys);
        newer
    }

    /// Replaces the file at `path`. Everyone may read it, like the configuration.
    ///
    /// # Errors
    /// The operating system's.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        let (draft, mut file) = AtomicFile::create(path)?;
        file.set_permissions(std::fs::Permissions::from_mode(0o644))?;
        file.write_all(format!("{}\n", serde_json::to_string_pretty(self)?).as_bytes())?;
        draft.replace()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn pins(written: u8) -> Pins {
        Pins {
            keymesh_pins: VERSION,
            tenant: TenantId::from_bytes([9; 32]),
            written: WallTime(written.into()),
            roots: vec![PinnedRoot { public_hash: format!("{written:064x}"), committees: Vec::new() }],
            lessees: BTreeSet::from([NodeId::from_bytes([written; 32])]),
            leased_keys: BTreeSet::from([KeyId::from_bytes([written; 32])]),
            quorum_keys: BTreeSet::new(),
        }
    }

    #[test]
    fn older_pins_add_only_keys() {
        let both = Pins { leased_keys: [1, 2].map(|byte| KeyId::from_bytes([byte; 32])).into(), ..pins(2) };
        assert_eq!(pins(1).merged_with(Some(pins(2))), both);
        assert_eq!(pins(2).merged_with(Some(pins(1))), both);
        let foreign = Pins { tenant: TenantId::from_bytes([8; 32]), ..pins(2) };
        assert_eq!(pins(1).merged_with(Some(foreign)), pins(1));
    }

    #[test]
    fn a_damaged_file_is_an_error_and_a_missing_one_is_not() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = Pins::path(&folder.path().join("agent.toml"));
        assert_eq!(Pins::read(&path).expect("no file"), None);
        pins(1).write(&path).expect("written");
        let whole = fs::read_to_string(&path).expect("text");
        fs::write(&path, format!("\u{feff}{}", whole.replace('\n', "\r\n"))).expect("written");
        assert_eq!(Pins::read(&path).expect("as Windows saves it"), Some(pins(1)));
        let later = whole.replace("\"keymesh_pins\": 1", "\"keymesh_pins\": 2");
        for damaged in [String::new(), whole[..whole.len() / 2].to_owned(), whole.replace("\"0000", "\""), later] {
            fs::write(&path, damaged).expect("written");
            assert!(Pins::read(&path).expect_err("damaged").to_string().contains("agent.pins"));
        }
    }
}
