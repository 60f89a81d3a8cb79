//! `volume header restore`: finds the copy that belongs to a disk, and writes a header from it.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use keymesh_access::{CheckedKey, NewSlot, Times};
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::volume::header_copy::HeaderCopy;
use keymesh_agent::volume::header_copy::matching::{Disk, Match};
use keymesh_agent::volume::header_copy::nodes::Found;
use keymesh_agent::volume::receipt::History;
use keymesh_agent::volume::slots::Forms;
use keymesh_agent::volume::{Token, VolumeError, disk, read_token};
use keymesh_agent::{device, key_use, shell};
use keymesh_wire::header_copy::SealedHeader;
use keymesh_wire::ids::{KeyId, VersionId};
use keymesh_wire::rfc3339;
use keymesh_wire::time::WallTime;
use serde_json::json;

use super::{copies, failure};
use crate::commands::failure::{Failure, Status};
use crate::commands::key::{get_at_once, release_json};
use crate::commands::options::{Common, VolumeKey, WantedKey};
use crate::commands::report::{CommandResult, Report, path, path_json};
use crate::commands::settings::Settings;
use crate::commands::volume::opener::{checked_key, fields};

/// The maximum number of versions that one search requests. A dishonest node can invent copies under any number of them.
const MAX_VERSIONS: usize = 16;
/// The maximum number of copies in a message.
const LISTED: usize = 10;

/// The options of `volume header restore`.
#[derive(Debug, clap::Args)]
pub struct Restore {
    /// Write the header to this file or block device
    #[arg(long, value_name = "PATH")]
    file: PathBuf,
    #[command(flatten)]
    key: VolumeKey,
    /// Use the copy of the volume with this id [default: the one that belongs to the data on the device]
    #[arg(long, value_name = "UUID")]
    uuid: Option<String>,
    /// Replace a readable header or another signature, or write a copy that nothing on the device confirms
    #[arg(long)]
    overwrite: bool,
}

/// A copy that the agent has opened.
struct Candidate {
    copy: HeaderCopy,
    stored: WallTime,
    evidence: Match,
    got: Rc<CheckedKey<NewSlot>>,
}

pub(super) fn restore(common: &Common, how: Restore) -> CommandResult {
    let Restore { file, key, uuid, overwrite } = how;
    let wanted = WantedKey::from(key);
    let mut settings = Settings::read(common)?;
    let cryptsetup = Cryptsetup::find()?;
    cryptsetup.check()?;
    let key = checked_key(&mut settings, &wanted)?;
    let io = |doing| {
        let volume = file.clone();
        move |source| VolumeError::Io { volume, doing, source }
    };
    let disk = Disk::open(&file).map_err(io("read"))?;
    if let Some(by) = device::in_use(&file).map_err(io("write to"))? {
        return Err(VolumeError::InUse { volume: file, by }.into());
    }
    disk::refuse_raid_member(&file)?;
    let mut found = copies(&mut settings, key, Times::default().total)?.find_all().map_err(failure)?;
    let mut candidates = open_copies(&mut settings, key, &wanted, &disk, uuid.as_deref(), &mut found)?;
    // The sort is stable, so the newest of equally good copies stays the first.
    candidates.sort_by_key(|candidate| std::cmp::Reverse(candidate.evidence));
    let is_chosen = |candidate: &&Candidate| match &uuid {
        Some(uuid) => has_uuid(&candidate.copy, uuid),
        None => candidate.evidence > Match::None,
    };
    let Some(Candidate { copy, evidence, got, .. }) = candidates.iter().find(is_chosen) else {
        return Err(no_copy(&file, key, &candidates, &found.gaps));
    };

    let id = &copy.facts.layout.uuid;
    let works = read_token(&cryptsetup, &file).is_ok_and(|(_, token)| token.key == key)
        && Forms::of(got.key()).opening(&cryptsetup, &file).is_ok()
        && !HeaderCopy::read(&cryptsetup, &file, got.key()).is_ok_and(|present| {
            // The key also opens a header that was created by mistake, and that has another key for the data.
            let is_named = uuid.as_ref().is_some_and(|uuid| !has_uuid(&present, uuid));
            is_named || (*evidence == Match::Data && disk.matches(&present) != Match::Data)
        });
    let mut json = release_json(key, got);
    (json["file"], json["uuid"], json["changed"]) = (path_json(&file), json!(id), json!(!works));
    json["data_confirmed"] = json!(*evidence == Match::Data);
    settings.warn(got.warnings().to_vec());
    if works {
        let mut text = format!("{key} opens the header of {} already; nothing was changed", path(&file));
        let is_earlier = |other: &&Candidate| other.copy.facts.path == copy.facts.path && !has_uuid(&other.copy, id);
        let earlier = list(candidates.iter().filter(is_earlier));
        if !earlier.is_empty() {
            let _ = write!(text, "\nif it was formatted by mistake, choose another volume with --uuid:{earlier}");
        }
        return Ok(Report::new(text, json, settings.warnings));
    }
    if *evidence != Match::Data && copy.is_older_than(&cryptsetup, &file) {
        let text = format!(
            "{} was encrypted again after this copy, which would make its data unreadable; open it with its recovery passphrase, or \
             restore a later backup of the mesh",
            path(&file)
        );
        return Err(Failure::new(Status::Refused, text));
    }
    if !overwrite {
        ensure_nothing_is_lost(&cryptsetup, &file, copy, *evidence)?;
    }
    key_use::rebuild(copy, &cryptsetup, &file, got, &Token::new(fields(&settings, key, got)?))?;
    if disk.size() >= copy.facts.size {
        disk::record_size(&cryptsetup, &file);
    } else {
        let sizes = (disk.size(), copy.facts.size);
        settings.warn(Some(format!(
            "the device has {} bytes, but the volume had {}; the data at its end is missing",
            sizes.0, sizes.1
        )));
    }
    History::beside(&settings.identity_path()).synchronise(&file);
    if *evidence != Match::Data {
        let what = "the agent found no data that the volume's key decrypts; unless the volume was empty, open it with \
                    --read-only and check it first";
        settings.warn(Some(what.to_owned()));
    }
    let text = format!(
        "restored the header of volume {id} on {}; only {key} opens it now\n  add a new recovery passphrase: keymesh-agent \
         volume recovery --file {}",
        path(&file),
        shell::path(&file)
    );
    Ok(Report::new(text, json, settings.warnings))
}

fn has_uuid(copy: &HeaderCopy, uuid: &str) -> bool {
    copy.facts.layout.uuid.eq_ignore_ascii_case(uuid)
}

/// Opens copies, version by version, until one decrypts the disk's data and has the `uuid` that the user chose, if any.
/// Each version is a release.
fn open_copies(
    settings: &mut Settings,
    key: KeyId,
    wanted: &WantedKey,
    disk: &Disk,
    uuid: Option<&str>,
    Found { copies, gaps }: &mut Found,
) -> Result<Vec<Candidate>, Failure> {
    let sealed = copies.iter().filter_map(|stored| Some((stored.change.time, SealedHeader::read(&stored.ciphertext)?)));
    let mut left: Vec<_> =
        sealed.filter(|(_, sealed)| wanted.key_version.is_none_or(|only| only == sealed.version)).collect();
    let (mut candidates, mut refusal) = (Vec::<Candidate>::new(), None);
    for _ in 0..MAX_VERSIONS {
        let Some(version): Option<VersionId> = left.first().map(|(_, sealed)| sealed.version) else { break };
        let of_version: Vec<_> = left.extract_if(.., |(_, sealed)| sealed.version == version).collect();
        let got = match get_at_once(settings, key, &WantedKey { key_version: Some(version), ..wanted.clone() }) {
            Ok(got) => Rc::new(got),
            Err(failure) if failure.status == Status::Refused => {
                gaps.push(format!("the mesh did not release version {version}: {}", failure.text));
                refusal = Some(failure);
                continue;
            }
            Err(failure) => return Err(failure),
        };
        for (stored, sealed) in of_version {
            let Some(copy) = HeaderCopy::open(&sealed, &key, got.key()) else { continue };
            let evidence = disk.matches(&copy);
            let is_found = evidence == Match::Data && uuid.is_none_or(|uuid| has_uuid(&copy, uuid));
            candidates.push(Candidate { copy, stored, evidence, got: got.clone() });
            if is_found {
                return Ok(candidates);
            }
        }
    }
    if !left.is_empty() {
        gaps.push(format!("only {MAX_VERSIONS} versions of the key were tried; name another one with --key-version"));
    }
    refusal.filter(|_| candidates.is_empty()).map_or(Ok(candidates), Err)
}

/// Refuses to write where something else may be.
fn ensure_nothing_is_lost(
    cryptsetup: &Cryptsetup,
    file: &Path,
    copy: &HeaderCopy,
    evidence: Match,
) -> Result<(), Failure> {
    let problem = if evidence == Match::None {
        format!("nothing on {} shows that it is volume {}", path(file), copy.facts.layout.uuid)
    } else if cryptsetup.header(file).is_ok() {
        format!("{} has a readable LUKS header, which a passphrase or another key may still open", path(file))
    } else if let Some(signature) = device::format(file).filter(|found| !found.contains("LUKS")) {
        format!("{} now starts with {signature}", path(file))
    } else {
        return Ok(());
    };
    let size = copy.facts.layout.data_offset.div_ceil(1 << 20);
    let unconfirmed = if evidence == Match::Id { ", and the copy decrypts no data on it" } else { "" };
    let save = match cryptsetup.header(file) {
        Ok(_) => "save its header with `cryptsetup luksHeaderBackup`, then ",
        Err(_) => "",
    };
    Err(Failure::new(
        Status::Refused,
        format!("{problem}{unconfirmed}; {save}pass --overwrite to replace its first {size} MiB, which are then lost"),
    ))
}

/// Returns the failure if no copy fits, with the copies that the user can choose from.
fn no_copy(file: &Path, key: KeyId, candidates: &[Candidate], gaps: &[String]) -> Failure {
    let mut text = match candidates {
        [] => format!(
            "found no copy of a header under {key}; name the key that opened the volume, or restore a backup with `cryptsetup luksHeaderRestore`"
        ),
        _ => format!(
            "found no copy under {key} that fits {}; check the device and the key, or choose one of {} with --uuid:",
            path(file),
            candidates.len()
        ),
    };
    text.push_str(&list(candidates.iter()));
    for gap in gaps {
        let _ = write!(text, "\nthere may be more copies, because {gap}");
    }
    Failure::new(Status::Refused, text)
}

/// Describes some of these copies, each after a line break.
fn list<'c>(candidates: impl Iterator<Item = &'c Candidate>) -> String {
    let mut text = String::new();
    for Candidate { copy, stored, .. } in candidates.take(LISTED) {
        let facts = &copy.facts;
        let (id, was, time) = (facts.layout.uuid.escape_debug(), facts.path.escape_debug(), rfc3339::format(*stored));
        let _ = write!(text, "\n  {id}  {} MiB  was {was} at {time}", facts.size >> 20);
    }
    text
}
