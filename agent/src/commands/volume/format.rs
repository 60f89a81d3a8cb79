//! `volume format`: creates a volume.

use std::fmt::Write as _;
use std::path::Path;

use keymesh_access::{CheckedKey, NewSlot};
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::volume::{NewVolume, Token, disk};
use keymesh_agent::{key_use, space};
use serde_json::json;

use super::header::keep_copy;
use super::occupied::{Overwrite, with_advice};
use super::opener::{checked_key, fields};
use crate::commands::join::own_key;
use crate::commands::key::{get, release_json};
use crate::commands::options::{Common, WantedKey};
use crate::commands::report::{CommandResult, Report, path_json};
use crate::commands::settings::Settings;

pub(in crate::commands) fn format(
    common: &Common,
    file: &Path,
    named: Option<&WantedKey>,
    size: u64,
    overwrite: Overwrite,
) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let cryptsetup = Cryptsetup::find()?;
    cryptsetup.check()?;
    let key = named.map(|wanted| checked_key(&mut settings, wanted)).transpose()?;
    if key.is_none() {
        own_key::ensure_possible(&settings)?;
    }
    let advise =
        |error| with_advice(error, &cryptsetup, key.map_or_else(|| "KEY".to_owned(), |key| key.to_string()), overwrite);
    let place = NewVolume::prepare(file, size, overwrite == Overwrite::Requested).map_err(advise)?;
    let got = match key.zip(named) {
        Some((key, wanted)) => get(&mut settings, key, wanted).map(|got| (wanted.clone(), got)),
        None => own_key::for_disk(common, &mut settings, file).map(|(key, got)| (WantedKey::newest(key), got)),
    };
    match got {
        Ok((wanted, got)) => complete(settings, place, file, &wanted, &got, overwrite),
        Err(failure) => Err(place.abandon(failure)),
    }
}

/// Creates the volume in the `place` that was prepared for `file`.
pub(in crate::commands) fn complete(
    mut settings: Settings,
    place: NewVolume,
    file: &Path,
    wanted: &WantedKey,
    got: &CheckedKey<NewSlot>,
    overwrite: Overwrite,
) -> CommandResult {
    let (key, cryptsetup) = (settings.config.key(&wanted.key)?, Cryptsetup::find()?);
    let token = Token::new(fields(&settings, key, got)?);
    key_use::format(place, &cryptsetup, got, &token)
        .map_err(|error| with_advice(error, &cryptsetup, key, overwrite))?;
    disk::record_size(&cryptsetup, file);
    let uuid = cryptsetup.header(file)?.uuid;
    let (shown_file, version, class) = (file.display(), got.version(), got.class());
    let mut text = format!("formatted {shown_file}\n  key      {key}\n  version  {version}\n  class    {class}");
    if !file.is_file() {
        let _ = write!(text, "\n  device   /dev/disk/by-uuid/{uuid}");
    }
    if let (Some(root), None) = (got.root(), wanted.root_public) {
        let _ = write!(text, "\n  root     {root}");
    }
    let mut json = release_json(key, got);
    json["file"] = path_json(file);
    json["token"] = json!(token);
    json["uuid"] = uuid.into();
    json["header_copy"] = keep_copy(&mut settings, file, key, got).into();
    settings.warn(space::warning(file));
    settings.warn(got.warnings().to_vec());
    Ok(Report::new(text, json, settings.warnings))
}
