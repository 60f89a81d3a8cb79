//! The keys of recovery holders, and their answers to requests. None of this needs a node.

pub mod confirm;
pub mod open;
pub mod protected;

use std::fs;
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::holder::{HolderCard, HolderSecret};
use keymesh_client::keyfile;
use keymesh_custody::epochs::holder::{MAX_HOLDERS, public_key, public_keys};
use keymesh_custody::{MemberIndex, Ristretto};
use keymesh_wire::body::BackupRequirement;
use keymesh_wire::sealing::SealingPublic;
use keymesh_wire::secret::SecretBytes;
use serde::Serialize;

use self::protected::ProtectedKey;
use crate::error::AdminError;
use crate::session::env::Env;
use crate::session::holder_exchange::{self, read_card};
use crate::session::names;
use crate::text::Render;
use crate::text::format::path_text;
use crate::text::view::View;

/// Creates a key and its card. Writes the key to `out`, or else passes it to `show`.
pub fn create(
    env: &Env,
    name: &str,
    out: Option<&Path>,
    show: impl FnOnce(&HolderSecret) -> Result<(), AdminError>,
) -> Result<NewHolder, AdminError> {
    generate(env, name, out, |secret| match out {
        Some(out) => Ok(keyfile::create_with(out, secret.to_text().expose_secret())?),
        None => show(secret),
    })
}

/// Creates a key and its card, and writes the key to `out`, encrypted with the result of `passphrase`.
pub fn create_protected(
    env: &Env,
    name: &str,
    out: &Path,
    passphrase: impl FnOnce() -> Result<SecretBytes, AdminError>,
) -> Result<NewHolder, AdminError> {
    generate(env, name, Some(out), |secret| {
        Ok(keyfile::create_with(out, ProtectedKey::seal(&env.platform, secret, &passphrase()?).to_text().as_bytes())?)
    })
}

/// Replaces the key file at `path`, which contains `secret`, by one with this passphrase or without one.
pub fn protect(
    env: &Env,
    path: &Path,
    secret: &HolderSecret,
    passphrase: Option<&SecretBytes>,
) -> Result<RewrittenKey, AdminError> {
    let text = match passphrase {
        Some(passphrase) => SecretBytes::from_string(ProtectedKey::seal(&env.platform, secret, passphrase).to_text()),
        None => secret.to_text(),
    };
    AtomicFile::rewrite(path, text.expose_secret()).map_err(|source| AdminError::file(path, "write", source))?;
    Ok(RewrittenKey { key_file: path_text(path), has_passphrase: passphrase.is_some() })
}

/// Creates a key and its card. `keep` shows the key, or writes it to `out`.
fn generate(
    env: &Env,
    name: &str,
    out: Option<&Path>,
    keep: impl FnOnce(&HolderSecret) -> Result<(), AdminError>,
) -> Result<NewHolder, AdminError> {
    let name = names::new_name(name)?;
    let card_name = format!("{name}.holder");
    let path = out.map_or_else(|| PathBuf::from(&card_name), |out| out.with_file_name(&card_name));
    if path.exists() {
        return Err(AdminError::usage(format!("{} exists already", path.display())).hint("choose another name"));
    }
    if out.is_none() && env.is_json() {
        return Err(AdminError::usage("with --json, name a file for the key: --out FILE"));
    }
    let secret = HolderSecret::generate(&mut env.platform.rng());
    let card = card_of(name, &secret);
    save(&path, &card, out, || keep(&secret))?;
    let report = NewHolder {
        fingerprint: card.fingerprint(),
        name: card.name,
        card: path_text(&path),
        key_file: out.map(path_text),
    };
    Ok(report)
}

/// Lets `keep` show the key or write it to `out`, and then gives the card its name. After an interruption, a card without its key would
/// let users make backups that nothing opens.
fn save(
    path: &Path,
    card: &HolderCard,
    out: Option<&Path>,
    keep: impl FnOnce() -> Result<(), AdminError>,
) -> Result<(), AdminError> {
    // Write it first, so that the holder does not copy a key whose card then fails.
    let draft = holder_exchange::draft(path, card)?;
    keep()?;
    draft.place().map_err(|source| {
        let _ = out.map(fs::remove_file);
        AdminError::file(path, "write", source)
    })
}

/// Writes the card of a key that an interrupted command has left without one.
pub fn write_card(name: &str, path: &Path, secret: &HolderSecret) -> Result<(), AdminError> {
    holder_exchange::write(path, &card_of(name.to_owned(), secret), false)
}

/// Returns the public half of a holder's key.
fn card_of(name: String, secret: &HolderSecret) -> HolderCard {
    let sealing = *secret.sealing().public().as_bytes();
    let hybrid = Some(secret.hybrid().public().clone());
    HolderCard { name, sealing, hybrid, shares: public_keys::<Ristretto>(secret.share_seed().expose_secret()) }
}

/// Returns true if a card of this or an earlier version has the public half of this key.
fn belongs_to(card: &HolderCard, secret: &HolderSecret) -> bool {
    let full = card_of(card.name.clone(), secret);
    *card == HolderCard { hybrid: full.hybrid.filter(|_| card.hybrid.is_some()), ..full }
}

/// Adds the hybrid key to the card at `path`. Calls `secret` after reading the card.
pub fn upgrade(
    path: &Path,
    secret: impl FnOnce() -> Result<HolderSecret, AdminError>,
) -> Result<UpgradedCard, AdminError> {
    let (old, secret) = (read_card(path)?, secret()?);
    if !belongs_to(&old, &secret) {
        return Err(AdminError::usage(format!("this key does not belong to {}", path.display()))
            .hint(format!("use the key of {}", old.name)));
    }
    let card = card_of(old.name, &secret);
    holder_exchange::write(path, &card, true)?;
    let report = UpgradedCard { fingerprint: card.fingerprint(), name: card.name, card: path_text(path) };
    Ok(report)
}

/// Checks a card, and that the key belongs to it if `secret` returns one.
pub fn show(
    path: &Path,
    secret: impl FnOnce() -> Result<Option<HolderSecret>, AdminError>,
) -> Result<HolderReport, AdminError> {
    let card = read_card(path)?;
    for index in (1..=MAX_HOLDERS).filter_map(MemberIndex::new) {
        public_key::<Ristretto>(&card.shares, index)
            .map_err(|error| AdminError::content(path, "the card of a recovery holder", error))?;
    }
    let key_belongs_to_it = secret()?.map(|key| belongs_to(&card, &key));
    let keys = SealingPublic::from_bytes(card.sealing).ok().zip(card.hybrid.as_ref());
    let for_backups =
        keys.map(|(sealing, hybrid)| BackupRequirement::fingerprint(&BackupRequirement::recipient((&sealing, hybrid))));
    let report = HolderReport { fingerprint: card.fingerprint(), name: card.name, for_backups, key_belongs_to_it };
    Ok(report)
}

/// The result of `keymesh holder new`.
#[derive(Debug, Serialize)]
pub struct NewHolder {
    name: String,
    card: String,
    fingerprint: String,
    /// The file with the key. Absent if the key was shown.
    key_file: Option<String>,
}

impl Render for NewHolder {
    fn text(&self, _: &View) -> String {
        let Self { name, card, fingerprint, key_file } = self;
        let key = match key_file {
            Some(file) => format!("The key of {name} is in {file}. Keep it offline, on a medium that you lock away."),
            None => format!(
                "This is the key of {name}. Write it down now, because it is not stored; then check it: keymesh holder show \
                 {card} --check"
            ),
        };
        format!("{key}\nGive {card} to the admins. It is not secret; its fingerprint is {fingerprint}")
    }
}

/// The result of `keymesh holder protect`.
#[derive(Debug, Serialize)]
pub struct RewrittenKey {
    key_file: String,
    has_passphrase: bool,
}

impl Render for RewrittenKey {
    fn text(&self, _: &View) -> String {
        let file = &self.key_file;
        match self.has_passphrase {
            true => format!(
                "{file} now opens only with this passphrase, which cannot be recovered. Earlier copies open as before."
            ),
            false => format!("{file} has no passphrase, so anyone with a copy can use the key."),
        }
    }
}

/// The result of `keymesh holder upgrade`.
#[derive(Debug, Serialize)]
pub struct UpgradedCard {
    name: String,
    card: String,
    fingerprint: String,
}

impl Render for UpgradedCard {
    fn text(&self, _: &View) -> String {
        let Self { name, card, fingerprint } = self;
        format!("The card of {name} has a hybrid key. Give {card} to the admins; its fingerprint is now {fingerprint}")
    }
}

/// The result of `keymesh holder show`.
#[derive(Debug, Serialize)]
pub struct HolderReport {
    name: String,
    fingerprint: String,
    /// The fingerprint as a recipient of backups. Cards of earlier versions have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub for_backups: Option<String>,
    /// Absent if no key was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_belongs_to_it: Option<bool>,
}

impl Render for HolderReport {
    fn text(&self, _: &View) -> String {
        let Self { name, fingerprint, for_backups, key_belongs_to_it } = self;
        let for_backups = for_backups.as_ref().map(|fingerprint| format!("\nfor backups: {fingerprint}"));
        let key = match key_belongs_to_it {
            None => "",
            Some(true) => "\nThe key belongs to this card.",
            Some(false) => "\nWARNING: this is another holder's key.",
        };
        format!("{name}: {fingerprint}{}{key}", for_backups.unwrap_or_default())
    }

    fn is_bad(&self) -> bool {
        self.key_belongs_to_it == Some(false)
    }
}

#[cfg(test)]
mod tests {
    use keymesh_client::system::randomness;

    use super::*;
    use crate::testing::golden::assert_matches;

    fn save_to(path: &Path, card: &HolderCard, secret: &HolderSecret, out: &Path) -> Result<(), AdminError> {
        save(path, card, Some(out), || Ok(keyfile::create_with(out, secret.to_text().expose_secret())?))
    }

    #[test]
    fn a_card_belongs_to_one_key() {
        let [first, second] = [(); 2].map(|()| HolderSecret::generate(&mut randomness()));
        let card = card_of("ann".into(), &first);
        assert_eq!(card_of("ann".into(), &first), card);
        assert_ne!(card_of("ann".into(), &second), card);
        let old = HolderCard { hybrid: None, ..card.clone() };
        assert!(belongs_to(&card, &first) && belongs_to(&old, &first) && !belongs_to(&old, &second));
        let swapped = HolderCard { hybrid: card_of("ann".into(), &second).hybrid, ..card };
        assert!(!belongs_to(&swapped, &first));
    }

    #[test]
    fn only_its_own_key_upgrades_a_card() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = |name: &str| folder.path().join(name);
        let [(ann, anns_key), (_, bobs_key)] = ["ann", "bob"].map(|name| {
            let secret = HolderSecret::generate(&mut randomness());
            let card = card_of(name.into(), &secret);
            let old = HolderCard { hybrid: None, ..card.clone() };
            save_to(&path(name), &old, &secret, &path(&format!("{name}-key"))).expect("saved");
            (card, secret)
        });
        assert!(upgrade(&path("ann"), || Ok(bobs_key)).is_err());
        assert_eq!(read_card(&path("ann")).expect("a card").hybrid, None);
        upgrade(&path("ann"), || Ok(anns_key)).expect("upgraded");
        assert_eq!(read_card(&path("ann")).expect("a card"), ann);
    }

    #[test]
    fn card_and_key_are_written_together_or_not_at_all() {
        let folder = tempfile::tempdir().expect("a directory");
        let path = |name: &str| folder.path().join(name);
        let secret = HolderSecret::generate(&mut randomness());
        let card = card_of("ann".into(), &secret);
        fs::write(path("old.holder-key"), "another key").expect("written");
        assert!(save_to(&path("ann.holder"), &card, &secret, &path("old.holder-key")).is_err());
        assert!(!path("ann.holder").exists());
        assert!(save_to(&path("missing/ann.holder"), &card, &secret, &path("ann.holder-key")).is_err());
        assert!(!path("ann.holder-key").exists());
        save_to(&path("ann.holder"), &card, &secret, &path("ann.holder-key")).expect("saved");
        assert!(path("ann.holder").exists() && path("ann.holder-key").exists());
    }

    #[test]
    fn a_card_appears_only_after_its_key_was_shown() {
        let folder = tempfile::tempdir().expect("a directory");
        let (path, secret) = (folder.path().join("ann.holder"), HolderSecret::generate(&mut randomness()));
        let show = |_: &HolderSecret| {
            assert!(!path.exists());
            Ok(())
        };
        save(&path, &card_of("ann".into(), &secret), None, || show(&secret)).expect("saved");
        assert!(path.exists());
    }

    #[test]
    fn holders() {
        let fingerprint = || "5f0a 5f0a 5f0a 5f0a 5f0a 5f0a 5f0a 5f0a".to_owned();
        let new = |key_file: Option<&str>| NewHolder {
            name: "ann".into(),
            card: "ann.holder".into(),
            fingerprint: fingerprint(),
            key_file: key_file.map(str::to_owned),
        };
        assert_matches("holder-new", &new(None));
        assert_matches("holder-new-file", &new(Some("ann.holder-key")));
        let report = HolderReport {
            name: "ann".into(),
            fingerprint: fingerprint(),
            for_backups: Some(fingerprint().replace('5', "7")),
            key_belongs_to_it: Some(true),
        };
        assert_matches("holder-show", &report);
    }
}
