//! Errors of volumes.

use std::borrow::Cow;
use std::io;
use std::path::{Path, PathBuf};

use keymesh_wire::ids::KeyId;

use crate::luks::LuksError;
use crate::shell;

/// An error of creating, changing or opening a volume.
#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error(transparent)]
    Luks(#[from] LuksError),
    #[error("cannot {doing} {volume}: {source}")]
    Io { volume: PathBuf, doing: &'static str, source: io::Error },
    /// The file or volume exists. The advice depends on the command, which adds it.
    #[error("{volume} {what}")]
    Exists {
        volume: PathBuf,
        /// The kind of conflict.
        what: &'static str,
    },
    /// The device contains data. The advice depends on the command, which adds it.
    #[error("{volume} contains {found}")]
    Holds {
        volume: PathBuf,
        /// A description of the data.
        found: String,
    },
    /// The volume is in use. `--overwrite` does not change that.
    #[error("{volume} is in use: {by}")]
    InUse {
        volume: PathBuf,
        /// The current use, and how to end it.
        by: String,
    },
    /// The device is one member of the RAID that contains the volume.
    #[error(
        "{volume} is a member of a RAID ({kind}), and writing to it alone would make the members differ; start the array \
         (mdadm --assemble --scan) and use that, or rescue data with `keymesh-agent volume open --read-only`"
    )]
    RaidMember {
        volume: PathBuf,
        /// The kind of RAID, as named by `blkid`.
        kind: String,
    },
    /// The volume cannot be used, or not in this way.
    #[error("{volume} {what}")]
    Unfit {
        volume: PathBuf,
        /// The reason, and what to do about it.
        what: Cow<'static, str>,
    },
    /// The volume has no keymesh token.
    #[error(
        "{volume} has no keymesh token, so the mesh cannot open it; add one with `keymesh-agent volume adopt`, which \
         needs a passphrase of the volume"
    )]
    NoToken { volume: PathBuf },
    #[error(
        "{volume} is incomplete, because `keymesh-agent volume format` was interrupted; run the same command again"
    )]
    Unfinished { volume: PathBuf },
    #[error(
        "{volume} is already opened by {key}; `keymesh-agent volume rotate` updates it to the newest version of that \
         key, and `volume adopt --replace` replaces the key"
    )]
    OtherKey { volume: PathBuf, key: KeyId },
    #[error(
        "{volume} does not open with the mesh's key, which was tried on {} as bytes and as text. If you have \
         its recovery passphrase or another one, add the key again: cryptsetup token remove --token-id {token} {}, then \
         keymesh-agent volume adopt. Otherwise keep the token, and try `keymesh-agent volume header restore`", slots_in_words(.slots), shell::path(.volume)
    )]
    WrongKey {
        volume: PathBuf,
        /// The number of the token that names the key.
        token: u8,
        /// The key slots that were tried.
        slots: Vec<u8>,
    },
    #[error(
        "the passphrase opens no key slot of {volume}{hint}; `keymesh-agent volume status --file {}` shows what opens it",
        shell::path(.volume)
    )]
    Passphrase {
        volume: PathBuf,
        /// A possible typing error in the passphrase.
        hint: String,
    },
    /// The header has no space left.
    #[error(
        "the header of {volume} has no space for {what}; find an unused key slot with `keymesh-agent volume status`, \
         and remove it with `cryptsetup luksKillSlot`"
    )]
    Full {
        volume: PathBuf,
        /// The content that does not fit.
        what: &'static str,
    },
    #[error("another keymesh-agent is changing the key slots of {volume}; run this command again when it is done")]
    Busy { volume: PathBuf },
    /// The machine would hang if the volume was suspended.
    #[error("{volume} cannot be suspended, or the machine would hang: {why}")]
    Needed {
        /// The open volume.
        volume: PathBuf,
        /// The reason why the machine needs the volume.
        why: String,
    },
    /// The volume's keymesh token cannot be used.
    #[error("{volume}: token {number} cannot be used: {what}")]
    Token {
        volume: PathBuf,
        /// The token's number.
        number: String,
        what: String,
    },
}

fn slots_in_words(slots: &[u8]) -> String {
    let numbers: Vec<String> = slots.iter().map(u8::to_string).collect();
    match slots {
        [] => "no key slot, because there is none".to_owned(),
        [_] => format!("key slot {}", numbers.concat()),
        _ => format!("key slots {}", numbers.join(", ")),
    }
}

impl VolumeError {
    pub(crate) fn with_path(mut self, path: &Path) -> Self {
        match &mut self {
            Self::Luks(_) => {}
            Self::Io { volume, .. }
            | Self::Exists { volume, .. }
            | Self::Holds { volume, .. }
            | Self::InUse { volume, .. }
            | Self::RaidMember { volume, .. }
            | Self::Unfit { volume, .. }
            | Self::NoToken { volume }
            | Self::Unfinished { volume }
            | Self::OtherKey { volume, .. }
            | Self::WrongKey { volume, .. }
            | Self::Passphrase { volume, .. }
            | Self::Full { volume, .. }
            | Self::Busy { volume }
            | Self::Needed { volume, .. }
            | Self::Token { volume, .. } => path.clone_into(volume),
        }
        match self {
            Self::Luks(error) => Self::Luks(error.with_path(path)),
            other => other,
        }
    }
}
