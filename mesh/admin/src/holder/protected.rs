//! A holder's key file with a passphrase. `docs/internals/backup-format.md` specifies it, because `keymesh-rescue` reads it, too.

use std::path::Path;
use std::sync::Arc;

use argon2::{Algorithm, Argon2, Params, Version};
use data_encoding::BASE64;
use keymesh_client::holder::{HolderSecret, PROTECTED_TITLE};
use keymesh_client::passphrase_input::spellings;
use keymesh_client::platform::Platform;
use keymesh_wire::sealing::{open_at_rest, seal_at_rest};
use keymesh_wire::secret::{Secret32, SecretBytes};
use sha2::{Digest as _, Sha256};

use crate::error::AdminError;

const VERSION: &str = "1";
const SALT: usize = 16;
/// Length of the checksum, which distinguishes a damaged file from a wrong passphrase.
const CHECKSUM: usize = 4;
const LINE: usize = 64;

/// The second recommendation of RFC 9106. Other values need another version.
const MEMORY_KIB: u32 = 64 * 1024;
const PASSES: u32 = 3;
const LANES: u32 = 4;

/// A holder's key, encrypted with a passphrase.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProtectedKey {
    salt: [u8; SALT],
    sealed: Vec<u8>,
}

impl ProtectedKey {
    pub fn seal(platform: &Arc<dyn Platform>, secret: &HolderSecret, passphrase: &SecretBytes) -> Self {
        let (salt, text) = (platform.random_bytes(), secret.to_text());
        let key = derive(passphrase, &salt);
        Self { salt, sealed: seal_at_rest(&key, title().as_bytes(), text.expose_secret(), &mut platform.rng()) }
    }

    /// Parses the text of the file at `path`. Returns `None` if it lacks the title, as a key without a passphrase does.
    pub fn parse(path: &Path, text: &str) -> Result<Option<Self>, AdminError> {
        let mut words = text.split_whitespace();
        if !PROTECTED_TITLE.split(' ').all(|word| words.next() == Some(word)) {
            return Ok(None);
        }
        let invalid = |what: &str| AdminError::content(path, "the key of a recovery holder", what);
        let damaged = || invalid("it is damaged or cut short; restore it from a copy");
        match words.next() {
            Some(VERSION) => {}
            Some(other) if other.parse::<u8>().is_ok() => {
                return Err(invalid("its format is too new; use a newer keymesh"));
            }
            _ => return Err(damaged()),
        }
        let bytes = BASE64.decode(words.collect::<String>().as_bytes()).map_err(|_| damaged())?;
        let (body, checksum) = bytes.split_last_chunk::<CHECKSUM>().ok_or_else(damaged)?;
        let parts = body.split_first_chunk().filter(|_| Sha256::digest(body).starts_with(checksum));
        let (salt, sealed) = parts.ok_or_else(damaged)?;
        Ok(Some(Self { salt: *salt, sealed: sealed.to_vec() }))
    }

    /// Returns the content of the file.
    pub fn to_text(&self) -> String {
        let mut bytes = [self.salt.as_slice(), &self.sealed].concat();
        bytes.extend_from_slice(&Sha256::digest(&bytes)[..CHECKSUM]);
        let lines = bytes.chunks(LINE / 4 * 3).map(|line| BASE64.encode(line));
        [title()].into_iter().chain(lines).map(|line| line + "\n").collect()
    }

    /// Returns the key, or `None` for a wrong passphrase.
    pub fn open(&self, passphrase: &SecretBytes) -> Option<HolderSecret> {
        let open = |spelling| open_at_rest(&derive(spelling, &self.salt), title().as_bytes(), &self.sealed).ok();
        HolderSecret::parse(spellings(passphrase).iter().find_map(open)?.expose_str()?).ok()
    }
}

fn title() -> String {
    format!("{PROTECTED_TITLE} {VERSION}")
}

fn derive(passphrase: &SecretBytes, salt: &[u8; SALT]) -> Secret32 {
    let params = Params::new(MEMORY_KIB, PASSES, LANES, Some(Secret32::LEN)).expect("the constants are valid");
    let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
    Secret32::try_build(|out| argon2.hash_password_into(passphrase.expose_secret(), salt, out))
        .expect("the passphrase is shorter than 4 GiB, and 64 MiB are free")
}

#[cfg(test)]
mod tests {
    use keymesh_client::platform::System;
    use keymesh_client::system::randomness;

    use super::*;

    fn passphrase(text: &str) -> SecretBytes {
        SecretBytes::from_string(text.to_owned())
    }

    fn parse(text: &str) -> Result<Option<ProtectedKey>, AdminError> {
        ProtectedKey::parse(Path::new("ann.holder-key"), text)
    }

    #[test]
    fn a_key_opens_only_with_its_passphrase() {
        let secret = HolderSecret::generate(&mut randomness());
        let text = ProtectedKey::seal(&System::shared(), &secret, &passphrase("correct horse")).to_text();
        let key = parse(&text.replace('\n', "\r\n")).expect("intact").expect("protected");
        assert!(key.open(&passphrase("correct horse\n")).expect("open").to_text().ct_eq(&secret.to_text()));
        assert!(key.open(&passphrase("correct house")).is_none());
        assert_eq!(parse(secret.to_text().expose_str().expect("text")).expect("no error"), None);
    }

    #[test]
    fn the_example_of_the_specification_opens() {
        let page = include_str!("../../../../docs/internals/backup-format.md");
        let block = |start: &str| {
            page.split("```").find_map(|block| block.strip_prefix("text\n").filter(|text| text.starts_with(start)))
        };
        let key = parse(block(PROTECTED_TITLE).expect("an example")).expect("intact").expect("protected");
        let secret = key.open(&passphrase("correct horse")).expect("open");
        assert_eq!(secret.to_text().expose_str(), block("btrxg").map(str::trim_end));
    }

    #[test]
    fn damage_is_not_taken_for_a_wrong_passphrase() {
        let text = ProtectedKey { salt: [1; SALT], sealed: vec![2; 124] }.to_text();
        for at in title().len() + 1..text.len() - 1 {
            let mut altered = text.clone();
            altered.replace_range(at..=at, if text.as_bytes()[at] == b'x' { "y" } else { "x" });
            for damaged in [&altered, &text[..at]] {
                assert!(parse(damaged).expect_err(damaged).to_string().contains("damaged"));
            }
        }
        assert!(parse(&text.replacen("key 1", "key 2", 1)).expect_err("newer").to_string().contains("newer keymesh"));
    }
}
