//! `keymesh-agent image`: encrypts and measures disk images.

use std::path::{self, Path, PathBuf};

use clap::Subcommand;
use keymesh_agent::image;
use keymesh_agent::key_use;
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::volume::Token;
use serde_json::json;

use super::failure::{Failure, Status};
use super::key::{get, release_json};
use super::measure::{self, Measure};
use super::options::{Common, VolumeKey, WantedKey};
use super::report::{CommandResult, Report, path_json, print_stderr};
use super::settings::Settings;
use super::volume::opener::{checked_key, fields};
use super::volume::recovery;

/// The commands of `keymesh-agent image`.
#[derive(Debug, Subcommand)]
pub enum Image {
    /// Make an encrypted image from a plain one, without root privileges
    Encrypt(Encrypt),
    /// Print the condition with which a policy recognises a confidential machine (Intel TDX) that started this image
    Measure(Measure),
}

/// The options of `image encrypt`.
#[derive(Debug, clap::Args)]
pub struct Encrypt {
    /// Read this plain image: a disk with a GUID partition table, or a file system. It is not changed
    #[arg(value_name = "IMAGE")]
    image: PathBuf,
    #[command(flatten)]
    key: VolumeKey,
    /// Write the encrypted image to this new file [default: IMAGE with `.encrypted` before its extension]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Encrypt this partition [default: the largest one for Linux]
    #[arg(long, value_name = "NUMBER")]
    partition: Option<u32>,
    /// Give the encrypted volume this id, as /etc/crypttab in the image names it [default: a random one]
    #[arg(long, value_name = "UUID", value_parser = uuid)]
    uuid: Option<String>,
    /// Write the recovery passphrase to this new file, readable only by its owner, instead of showing it
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
}

pub fn run(common: &Common, command: Image) -> CommandResult {
    match command {
        Image::Encrypt(how) => encrypt(common, how),
        Image::Measure(how) => measure::run(how),
    }
}

fn encrypt(common: &Common, how: Encrypt) -> CommandResult {
    let Encrypt { image: plain, key, out, partition, uuid, save } = how;
    let wanted = WantedKey::from(key);
    if common.json && save.is_none() {
        return Err(Failure::new(Status::Usage, "--json needs a file for the recovery passphrase; pass --save FILE"));
    }
    let mut settings = Settings::read(common)?;
    let cryptsetup = Cryptsetup::find()?;
    cryptsetup.check()?;
    let key = checked_key(&mut settings, &wanted)?;
    let out = out.unwrap_or_else(|| beside(&plain));
    if out.symlink_metadata().is_ok() {
        let text = format!("{} already exists; name another file with --out", out.display());
        return Err(Failure::new(Status::Refused, text));
    }
    if let Some(save) = &save {
        if path::absolute(save).ok() == path::absolute(&out).ok() {
            return Err(Failure::new(Status::Usage, "--save and --out name the same file; name two files"));
        }
        recovery::check_new(save)?;
    }
    let image = image::Image::prepare(&plain, &out, partition)?;
    let (number, size) = (image.partition(), image.size);
    let what = number.map_or_else(|| plain.display().to_string(), |number| format!("partition {number}"));
    let kind = image.file_system.clone().map_or_else(String::new, |kind| format!(", {kind}"));
    let got = get(&mut settings, key, &wanted)?;
    print_stderr(&format!("encrypting {what} ({} MiB{kind})", size >> 20));
    let token = Token::new(fields(&settings, key, &got)?);
    key_use::encrypt_image(image, &cryptsetup, &got, &token, uuid.as_deref(), &out, |passphrase| {
        recovery::hand_over(save.as_deref(), passphrase)
    })?;
    let recovery = match &save {
        Some(save) => format!("the recovery passphrase is in {}; keep it away from the image", save.display()),
        None => {
            "the recovery passphrase is above, including its spaces; it was tested and is not shown again".to_owned()
        }
    };
    let mut json = release_json(key, &got);
    json["file"] = path_json(&out);
    json["partition"] = json!(number);
    json["saved"] = json!(save.as_deref().map(path_json));
    json["uuid"] = json!(uuid);
    settings.warn(got.warnings().to_vec());
    let text = format!("{} is encrypted. {key}, version {}, opens it; {recovery}", out.display(), got.version());
    Ok(Report::new(text, json, settings.warnings))
}

/// Returns `disk.encrypted.img` for `disk.img`.
fn beside(plain: &Path) -> PathBuf {
    let ending = plain.extension().map_or_else(Default::default, |ending| ending.to_string_lossy());
    plain.with_extension(format!("encrypted.{ending}").trim_end_matches('.'))
}

/// Parses an id as printed by `blkid`.
fn uuid(text: &str) -> Result<String, String> {
    let lengths = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    let digits = text.chars().all(|letter| letter == '-' || letter.is_ascii_hexdigit());
    if lengths && digits { Ok(text.to_lowercase()) } else { Err("must have the form that `uuidgen` prints".to_owned()) }
}
