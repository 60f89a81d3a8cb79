//! The parts of a LUKS2 header that its data depends on: where the data starts, and how it is encrypted with which key.
//! Together, they are enough to create an equivalent header.

use std::path::Path;

use data_encoding::HEXLOWER;
use keymesh_wire::secret::SecretBytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::header::{Metadata, number};
use super::{Credential, Cryptsetup, LuksError, QUICK, pipes};

/// The unit of offsets in options of `cryptsetup`, and of sector numbers in encryption, in bytes.
pub(crate) const SECTOR: u64 = 512;

/// The names of a volume, and the start and the encryption of its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    pub uuid: String,
    pub label: String,
    /// The cipher and its mode, such as `aes-xts-plain64`.
    pub cipher: String,
    /// The size of the units that are encrypted separately, in bytes.
    pub sector_size: u64,
    /// Start of the data, in bytes from the start of the device.
    pub data_offset: u64,
}

impl Layout {
    /// Reads the layout of a volume. Returns `None` if these fields do not describe it: it has integrity protection or a
    /// detached header, or is being encrypted.
    ///
    /// # Errors
    /// [`LuksError::Header`].
    pub fn read(volume: &Path) -> Result<Option<Self>, LuksError> {
        let failed = |source| LuksError::Header { volume: volume.to_owned(), source };
        let header = Metadata::newest(volume).map_err(failed)?;
        let json = header.json().map_err(failed)?;
        let segments: Vec<&Value> = json["segments"].as_object().into_iter().flat_map(|all| all.values()).collect();
        let [segment] = segments[..] else { return Ok(None) };
        let is_usual = segment["type"] == "crypt"
            && segment["size"] == "dynamic"
            && segment["iv_tweak"] == "0"
            && segment.get("integrity").is_none()
            && json["config"].get("requirements").is_none();
        let layout = Self {
            uuid: header.uuid,
            label: header.label,
            cipher: segment["encryption"].as_str().unwrap_or_default().to_owned(),
            sector_size: segment["sector_size"].as_u64().unwrap_or(SECTOR),
            data_offset: number(&segment["offset"]),
        };
        Ok((is_usual && layout.data_offset > 0).then_some(layout))
    }
}

impl Cryptsetup {
    /// Returns the key that encrypts the volume's data. `by` must open key slot `slot`.
    ///
    /// # Errors
    /// [`LuksError`].
    pub(crate) fn volume_key(&self, volume: &Path, by: &Credential<'_>, slot: u8) -> Result<SecretBytes, LuksError> {
        let mut command = self.command("luksDump");
        // All versions know this name of the option. None of them writes the key to a pipe as bytes.
        command.args(["--batch-mode", "--dump-master-key", "--key-file=-"]).arg(format!("--key-slot={slot}"));
        command.arg("--").arg(volume);
        let printed = SecretBytes::from_vec(self.run("luksDump", volume, &mut command, Some(by))?.stdout);
        printed.expose_str().and_then(dumped_key).ok_or_else(|| LuksError::Failed {
            volume: volume.to_owned(),
            doing: "luksDump",
            status: 0,
            said: "its output contains no key".to_owned(),
        })
    }

    /// Returns true if a volume's header confirms this key for its data.
    pub(crate) fn has_volume_key(&self, volume: &Path, volume_key: &SecretBytes) -> bool {
        let Ok(pipe) = pipes::filled(&[volume_key.expose_secret()]) else { return false };
        let mut command = self.command("open");
        let name = pipes::hand_down(&mut command, &pipe);
        command.args(["--test-passphrase".to_owned(), format!("--key-size={}", volume_key.len() * 8)]);
        command.arg(format!("--master-key-file={name}")).arg("--").arg(volume);
        self.run("open --test-passphrase", volume, &mut command, None).is_ok()
    }

    /// Writes a header with this layout and `volume_key` to `blank`. `by` opens its key slot 0.
    ///
    /// # Errors
    /// [`LuksError`].
    pub(crate) fn format_as(
        &self,
        blank: &Path,
        layout: &Layout,
        volume_key: &SecretBytes,
        by: &Credential<'_>,
    ) -> Result<(), LuksError> {
        let Layout { uuid, label, cipher, sector_size, data_offset } = layout;
        let mut command = self.command("luksFormat");
        command.args(["--batch-mode", "--type=luks2", "--key-file=-"]).args(QUICK);
        command.args([format!("--uuid={uuid}"), format!("--cipher={cipher}"), format!("--sector-size={sector_size}")]);
        command.args([format!("--offset={}", data_offset / SECTOR), format!("--key-size={}", volume_key.len() * 8)]);
        command.args((!label.is_empty()).then(|| format!("--label={label}")));
        let pipe = pipes::filled(&[volume_key.expose_secret()]);
        let pipe = pipe.map_err(|source| LuksError::Run { doing: "luksFormat", source })?;
        let name = pipes::hand_down(&mut command, &pipe);
        command.arg(format!("--master-key-file={name}")).arg("--").arg(blank);
        self.run("luksFormat", blank, &mut command, Some(by))?;
        Ok(())
    }
}

/// Reads the key in the output of `luksDump`: pairs of hexadecimal digits after the last `MK dump:`.
fn dumped_key(printed: &str) -> Option<SecretBytes> {
    let pairs = printed.rsplit_once("MK dump:")?.1.split_whitespace();
    let mut is_valid = true;
    let key = SecretBytes::build(pairs.clone().count(), |key| {
        for (pair, byte) in pairs.zip(key.chunks_mut(1)) {
            is_valid &= pair.len() == 2 && HEXLOWER.decode_mut(pair.as_bytes(), byte).is_ok();
        }
    });
    (is_valid && !key.is_empty()).then_some(key)
}
