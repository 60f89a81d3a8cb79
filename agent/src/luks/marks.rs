//! Marks on the key slots that the agent adds to a volume.
//!
//! A token can name a key slot only after the slot exists, so an interruption in between leaves a slot that no token
//! names. It must not be confused with a user's slot, which the agent never removes unasked. The agent therefore
//! creates its slots with parameters that are as strong as the usual ones, but that users do not choose. `cryptsetup`
//! writes them together with the slot.

use serde_json::Value;

/// Key derivation rounds of slots for random keys: the minimum. Earlier agents skip slots with more rounds when they
/// search for the mesh's key.
const KEY_ROUNDS: u64 = 1000;

/// The hash of a slot for the mesh's key.
const KEY_HASH: &str = "sha384";

/// The cipher of a slot for the mesh's key. It differs from `aes-xts-plain64` only beyond 2 TiB, and a slot has 250 KiB.
pub(crate) const KEY_CIPHER: &str = "aes-xts-plain";

/// Key derivation rounds of a slot for a recovery passphrase. Its algorithms are the defaults, because any rescue
/// system must be able to open it.
pub(super) const RECOVERY_ROUNDS: u64 = 1021;

/// The purpose for which the agent added a key slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The mesh's key, as bytes or as text.
    Key,
    /// A recovery passphrase.
    Recovery,
}

impl Purpose {
    /// Returns the options of `cryptsetup luksAddKey` that mark a slot.
    pub(super) fn options(self) -> Vec<String> {
        let rounds = |rounds| vec!["--pbkdf=pbkdf2".to_owned(), format!("--pbkdf-force-iterations={rounds}")];
        match self {
            Self::Key => {
                let cipher = [format!("--keyslot-cipher={KEY_CIPHER}"), "--keyslot-key-size=512".to_owned()];
                [rounds(KEY_ROUNDS), vec![format!("--hash={KEY_HASH}")], cipher.into()].concat()
            }
            Self::Recovery => rounds(RECOVERY_ROUNDS),
        }
    }

    /// Reads the mark of a slot in a header's JSON.
    pub(super) fn of(slot: &Value) -> Option<Self> {
        let derivation = Some(&slot["kdf"]).filter(|derivation| derivation["type"] == "pbkdf2")?;
        match derivation["iterations"].as_u64()? {
            KEY_ROUNDS if derivation["hash"] == KEY_HASH && slot["area"]["encryption"] == KEY_CIPHER => Some(Self::Key),
            RECOVERY_ROUNDS => Some(Self::Recovery),
            _ => None,
        }
    }
}
