//! `volume rotate`: changes a volume to the newest version of its key.

use std::path::Path;

use keymesh_access::{Class, OwnedKey, RootPin};
use keymesh_agent::key_use;
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::volume::key_slots::{self, KeySlotEditor};
use keymesh_agent::volume::slots::Forms;
use keymesh_agent::volume::{read_token, token};
use keymesh_wire::reason::Reason;

use super::header::{keep_copy, older_backups_warning, remove_outdated};
use super::opener::{configure, fields, next_receipt_for_new_slot, present_key, wanted};
use crate::commands::joined::{Joined, Record as _};
use crate::commands::key::{get, release_json};
use crate::commands::options::{Common, WantedKey};
use crate::commands::report::{CommandResult, Report, path, path_json};
use crate::commands::settings::Settings;

/// Changes a volume to the newest version of its key, after `keymesh key rotate`. Also completes an interrupted change,
/// and replaces damaged key slots. The newest version may belong to another root with the public hash `new_root`.
///
/// A machine that creates its own keys generates the next version of a key that it owns. It takes no other version, because
/// a key-maker or a previous owner could know that.
pub(super) fn rotate(common: &Common, file: &Path, new_root: Option<RootPin>) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let configured = settings.config.nodes.clone();
    let cryptsetup = Cryptsetup::find()?;
    cryptsetup.check()?;
    let (_, token) = read_token(&cryptsetup, file)?;
    let header = key_slots::adoptable(&cryptsetup, file)?;
    configure(&mut settings, file, &token)?;
    // Request both versions with the same receipt, like a retry after an interruption.
    let receipt = next_receipt_for_new_slot(&mut settings, file);
    let slots = KeySlotEditor::begin(&cryptsetup, file)?;
    let keyring = Joined::read(&settings)?.keyring.filter(|_| token.class == Class::Quorum);
    // After a join file with a new root, the newest version can belong to either, and the pins have both.
    let same_root = token.root_public.filter(|root| keyring.as_ref().is_none_or(|own| own.root == *root));
    let newest = WantedKey {
        key_version: None,
        root_public: new_root.or(same_root),
        receipt: receipt.clone(),
        ..wanted(&token)
    };
    let mut got = get(&mut settings, token.key, &newest)?;
    let mut complete = key_slots::is_complete(file, &header, got.version()) && slots.is_sound(got.key())?;
    let needs_own = keyring.is_some() && (complete || !slots.opens_with(got.key())?);
    let mut old = None;
    if let Some(keyring) = keyring.filter(|_| needs_own) {
        // A new version can end the present one, without which the volume cannot change to it.
        let present = old.insert(present_key(&mut settings, &cryptsetup, file, &token, receipt.clone())?);
        Forms::of(present.key()).opening(&cryptsetup, file)?;
        let key = OwnedKey::Existing { id: token.key, present: got.key() };
        match keyring.add_version(&mut settings, key, receipt.clone()) {
            Ok(own) => (got, complete) = (own.got, false),
            Err(failure) if failure.reason == Some(Reason::NotOwner) => {
                settings.warn(complete.then(|| Reason::NotOwner.describe().to_owned()))
            }
            Err(failure) => return Err(failure),
        }
    }
    let mut json = release_json(token.key, &got);
    json["file"] = path_json(file);
    json["previous_version"] = serde_json::json!(token.key_version);
    json["changed"] = (!complete).into();
    if complete {
        json["header_copy"] = keep_copy(&mut settings, file, token.key, &got).into();
        settings.warn(got.warnings().to_vec());
        let text = format!("{} already has the newest version of its key, {}", path(file), got.version());
        return Ok(Report::new(text, json, settings.warnings));
    }
    // After an interrupted change, the new key may already open a slot. Otherwise the old key is needed to add one.
    if old.is_none() && !slots.opens_with(got.key())? {
        old = Some(present_key(&mut settings, &cryptsetup, file, &token, receipt)?);
    }
    let forms = Forms::of(old.as_ref().map_or(got.key(), |old| old.key()));
    let (_, by) = forms.opening(&cryptsetup, file)?;
    let mut nodes = fields(&settings, token.key, &got)?;
    if !configured.is_empty() {
        nodes.addresses = configured.iter().map(|node| node.address).collect();
    }
    key_use::install(&slots, &by, &got, nodes)?;
    json["header_copy"] = keep_copy(&mut settings, file, token.key, &got).into();
    let versions: Vec<_> = [got.key()].into_iter().chain(old.as_ref().map(|old| old.key())).collect();
    remove_outdated(common, &mut settings, file, token.key, &versions);
    let text = format!("{} is opened by {}, version {}", path(file), token.key, got.version());
    // After an interruption, the header can have tokens for both versions.
    let earlier = token::in_header(file, &header)?.into_iter().find(|(_, token)| token.key_version != got.version());
    settings.warn(earlier.map(|(_, earlier)| older_backups_warning(file, &earlier)));
    settings.warn(old.into_iter().flat_map(|old| old.warnings().to_vec()));
    settings.warn(got.warnings().to_vec());
    Ok(Report::new(text, json, settings.warnings))
}
