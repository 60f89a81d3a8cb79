//! `volume open-checked`: opens a volume without trusting anything on its disk.

use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_access::{Class, RootPin};
use keymesh_agent::confidential;
use keymesh_agent::config::KeyName;
use keymesh_agent::key_use;
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::volume::checked::{self, CheckedHeader};
use keymesh_agent::volume::{Token, sectors};
use keymesh_wire::request::Receipt;
use serde_json::json;

use super::occupied::{Overwrite, with_advice};
use super::opener::{checked_key, fields};
use crate::commands::failure::{Failure, Status};
use crate::commands::key::{get, get_at_once, release_json};
use crate::commands::options::{Common, WantedKey};
use crate::commands::report::{CommandResult, Report, path, path_json};
use crate::commands::settings::Settings;

/// The options of `volume open-checked`.
#[derive(Debug, Args)]
pub struct OpenChecked {
    /// Open the volume in this file or block device
    #[arg(long, alias = "disk", value_name = "PATH")]
    file: PathBuf,
    /// Name the open volume like this under /dev/mapper
    #[arg(required_unless_present = "test")]
    name: Option<String>,
    /// Accept only this key of a quorum keyring, given by id, or by its path if it is in the configuration
    #[arg(long, value_name = "KEY")]
    key: KeyName,
    /// Require this public hash of the root, so that no node can invent a key
    #[arg(long, value_name = "HASH")]
    root_public: RootPin,
    /// Create the volume if the disk is empty
    #[arg(long)]
    format: bool,
    /// Extend the register rtmr3 of Intel TDX before the volume opens, so that a policy can refuse its key from then on;
    /// for a root, in the initramfs
    #[arg(long, value_name = "FILE", num_args = 0..=1, require_equals = true, default_missing_value = confidential::RTMR3)]
    extend: Option<PathBuf>,
    /// Only test whether the key opens the volume
    #[arg(long, conflicts_with = "name")]
    test: bool,
}

pub(super) fn run(common: &Common, how: OpenChecked) -> CommandResult {
    let OpenChecked { file, name, key, root_public, format, extend, test: _ } = how;
    let mut settings = Settings::read(common)?;
    let cryptsetup = Cryptsetup::find()?;
    let (class, root_public) = (Some(Class::Quorum), Some(root_public));
    let mut wanted = WantedKey { key, key_version: None, class, root_public, receipt: Receipt::default() };
    let key = checked_key(&mut settings, &wanted)?;
    let memory = settings.folder_in_memory()?;
    let advise = |error| with_advice(error, &cryptsetup, key, Overwrite::Never);
    let is_new = checked::is_empty(&file).map_err(advise)?;
    let (header, got) = if is_new {
        if !format {
            return Err(refused(&file, "is empty; pass --format to create a volume on it".to_owned()));
        }
        let got = get(&mut settings, key, &wanted)?;
        let token = Token::new(fields(&settings, key, &got)?);
        (key_use::format_checked(&cryptsetup, &file, &memory, &got, &token).map_err(advise)?, got)
    } else {
        let header = CheckedHeader::read(&cryptsetup, &file, &memory)?;
        // The host can write any token, so it chooses nothing but the version.
        let token = header.token(&cryptsetup)?;
        if token.key != key {
            return Err(refused(
                &file,
                format!("is a volume of {}, and not of {key}; attach the right disk", token.key),
            ));
        }
        wanted.key_version = Some(token.key_version);
        (header, get_at_once(&mut settings, key, &wanted)?)
    };
    match name {
        Some(_) => settings.warn(header.fit_device()?),
        None => sectors::check(&file)?,
    }
    if let Some(register) = &extend {
        confidential::extend(register).map_err(|error| {
            let register = path(register);
            Failure::other(format!(
                "cannot extend {register}: {error}; --extend needs Intel TDX and Linux 6.16 or later"
            ))
        })?;
    }
    header.open(&cryptsetup, name.as_deref(), got.key())?;
    let done =
        name.as_ref().map_or_else(|| "opens with its key".to_owned(), |name| format!("is open as /dev/mapper/{name}"));
    let text = format!("{} {} and {done}", path(&file), if is_new { "is formatted" } else { "is checked" });
    let mut json = release_json(key, &got);
    (json["file"], json["name"], json["formatted"]) = (path_json(&file), json!(name), is_new.into());
    settings.warn(got.warnings().to_vec());
    Ok(Report::new(text, json, settings.warnings))
}

fn refused(file: &Path, what: String) -> Failure {
    Failure::new(Status::Refused, format!("{} {what}", path(file)))
}
