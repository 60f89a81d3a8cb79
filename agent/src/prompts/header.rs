//! Reads from a volume's header what is needed to answer its prompt.

use std::path::Path;

use crate::luks::header::{Header, HeaderError};
use crate::volume::disk;
use crate::volume::roles::Roles;
use crate::volume::root::plan::{self, Plan, Sealed};
use crate::volume::token::{self, Token};

/// The header of a volume that the mesh opens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MeshVolume {
    /// Names the key that opens the volume, and the nodes.
    pub token: Token,
    /// True if the volume has a key slot for the key as text, which prompts need.
    pub takes_text: bool,
    /// The passphrase that opens the volume instead of the key while the volume is being encrypted.
    pub recovery: Option<Recovery>,
}

/// A recovery passphrase, sealed with the volume's key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovery {
    /// The passphrase.
    pub sealed: Sealed,
    pub uuid: String,
}

/// Reads the header of `volume`. Returns `None` if it is not a LUKS2 volume or does not belong to the mesh.
///
/// # Errors
/// A message that describes the problem.
pub fn read(volume: &Path) -> Result<Option<MeshVolume>, String> {
    let header = match Header::read(volume) {
        Ok(header) => header,
        Err(HeaderError::NotLuks | HeaderError::Luks1) => return Ok(None),
        Err(error) => return Err(format!("{} {error}{}", volume.display(), advice(&error))),
    };
    let tokens = token::in_header(volume, &header).map_err(|error| error.to_string())?;
    let takes_text = Roles::read(&header).text.is_some();
    if let Some((_, token)) = tokens.into_iter().next() {
        disk::refuse_raid_member(volume).map_err(|error| error.to_string())?;
        return Ok(Some(MeshVolume { token, takes_text, recovery: None }));
    }
    // While `cryptsetup` encrypts a volume, its header cannot contain a token, so use the plan.
    let plan = Plan::read(Path::new(plan::FOLDER))?.filter(|plan| plan.uuid == header.uuid);
    let ours = |plan: Plan| {
        let recovery = Some(Recovery { sealed: plan.recovery, uuid: plan.uuid });
        MeshVolume { token: plan.token, takes_text: true, recovery }
    };
    Ok(plan.map(ours))
}

/// Returns what to do if this process may not read a device.
fn advice(error: &HeaderError) -> &'static str {
    let HeaderError::Io(error) = error else { return "" };
    match error.raw_os_error() {
        Some(libc::EACCES) => "; run this as root",
        // Not even root may read it, because the device cgroup forbids it.
        Some(libc::EPERM) => {
            "; a systemd option such as ProtectClock=, PrivateDevices= or DevicePolicy= forbids it; if this is the \
             agent's service, remove the option (`systemctl cat keymesh-agent` shows it)"
        }
        _ => "",
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::path::PathBuf;

    use keymesh_access::Class;
    use keymesh_wire::ids::{KeyId, MeshId, TenantId, VersionId};
    use serde_json::{Value, json};
    use sha2::{Digest as _, Sha256};

    use super::*;
    use crate::volume::TokenFields;

    /// Returns a token for the key with this number.
    pub(crate) fn token(number: u8) -> Token {
        Token::new(TokenFields {
            mesh: MeshId::from_bytes([1; 32]),
            tenant: TenantId::from_bytes([9; 32]),
            key: KeyId::from_bytes([number; 32]),
            key_version: VersionId::from_bytes([number; 16]),
            class: Class::Leased,
            addresses: vec!["127.0.0.1:1".parse().expect("an address")],
            root_public: None,
        })
    }

    /// Creates a file that starts like a LUKS2 volume with these tokens.
    pub(crate) fn volume(folder: &Path, name: &str, tokens: &Value) -> PathBuf {
        let mut bytes = vec![0; 16 * 1024];
        bytes[..8].copy_from_slice(b"LUKS\xba\xbe\0\x02");
        let size = bytes.len() as u64;
        bytes[8..16].copy_from_slice(&size.to_be_bytes());
        bytes[72..78].copy_from_slice(b"sha256");
        let json = json!({ "keyslots": {}, "tokens": tokens }).to_string();
        bytes[4096..4096 + json.len()].copy_from_slice(json.as_bytes());
        let checksum = Sha256::digest(&bytes);
        bytes[448..480].copy_from_slice(&checksum);
        let path = folder.join(name);
        std::fs::write(&path, bytes).expect("written");
        path
    }

    #[test]
    fn finds_the_keymesh_token_among_others() {
        let folder = tempfile::tempdir().expect("a folder");
        let tokens = json!({
            "0": { "type": "systemd-tpm2", "keyslots": ["3"] },
            "1": token(5),
            "2": { "type": "keymesh-slots", "keyslots": ["1"], "version": 1, "text": "1" },
        });
        let path = volume(folder.path(), "disk", &tokens);
        assert_eq!(read(&path), Ok(Some(MeshVolume { token: token(5), takes_text: true, recovery: None })));
        let path = volume(folder.path(), "plain", &json!({ "0": token(5) }));
        assert_eq!(read(&path), Ok(Some(MeshVolume { token: token(5), takes_text: false, recovery: None })));
    }

    #[test]
    fn ignores_other_volumes_and_reports_unusable_tokens() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = volume(folder.path(), "other", &json!({ "0": { "type": "systemd-tpm2" } }));
        assert_eq!(read(&path), Ok(None));
        std::fs::write(&path, [0; 5000]).expect("written");
        assert_eq!(read(&path), Ok(None));
        let path = volume(folder.path(), "later", &json!({ "0": { "type": "keymesh", "version": 9 } }));
        assert!(read(&path).is_err_and(|why| why.contains("later")));
        assert!(read(Path::new("/nonexistent")).is_err());
    }

    #[test]
    fn names_the_systemd_options_that_can_hide_a_device() {
        let of = |number| advice(&HeaderError::Io(std::io::Error::from_raw_os_error(number)));
        assert!(of(libc::EPERM).contains("ProtectClock=") && of(libc::EACCES).contains("root"));
        assert_eq!((of(libc::EIO), advice(&HeaderError::NotLuks)), ("", ""));
    }
}
