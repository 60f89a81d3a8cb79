//! The key in a PKCS#11 token that this node uses for a hardware term. A preview.

use std::path::Path;

use super::fields::HardwareSection;
use super::reader::Source;
use super::{ConfigError, quoted};
use crate::node_key::{SecretSource, TokenKey};

/// The location of a private key, and of the PIN of its token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HardwareKey {
    pub key: TokenKey,
    pub pin: SecretSource,
}

impl HardwareKey {
    /// Reads the section of a file in `folder`.
    pub(super) fn read(source: &Source<'_>, section: HardwareSection, folder: &Path) -> Result<Self, ConfigError> {
        let pin = match (section.pin_file, section.pin_credential) {
            (Some(file), None) => SecretSource::File(folder.join(file.0)),
            (None, Some(name)) => SecretSource::Credential(name.into_inner().0),
            (None, None) => return Err(source.missing("hardware.pin_file")),
            (Some(_), Some(name)) => {
                return Err(source.invalid_as(&name.span(), "only one of `pin_file` and `pin_credential`"));
            }
        };
        let key = TokenKey { module: folder.join(section.module.0), token: section.token.0, key: section.key.0 };
        Ok(Self { key, pin })
    }

    /// Returns the section as text for a new file.
    pub(super) fn to_text(&self) -> String {
        let TokenKey { module, token, key } = &self.key;
        let pin = match &self.pin {
            SecretSource::Credential(name) => format!("pin_credential = {}", quoted(name)),
            SecretSource::File(path) => format!("pin_file = {}", quoted(&path.to_string_lossy())),
            // The file has no field for it.
            SecretSource::Descriptor | SecretSource::Tpm(_) => String::new(),
        };
        let (module, token, key) = (quoted(&module.to_string_lossy()), quoted(token), quoted(key));
        format!("[hardware]\nmodule = {module}\ntoken = {token}\nkey = {key}\n{pin}")
    }
}
