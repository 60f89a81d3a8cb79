//! `volume list`, `volume status` and `volume show`: the mesh's volumes, and the keys that open them.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use keymesh_access::{Class, RootPin};
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::luks::marks::Purpose;
use keymesh_agent::prompts::header;
use keymesh_agent::shell;
use keymesh_agent::volume::key_slots::{self, Owner};
use keymesh_agent::volume::machine::{Found, Machine};
use keymesh_agent::volume::root::plan;
use keymesh_agent::volume::root::progress;
use keymesh_agent::volume::{self, Token};
use serde_json::{Value, json};

use super::check::{self, Check, Verdict};
use super::header::CopyState;
use super::opening::detached;
use crate::commands::failure::{Failure, Status};
use crate::commands::options::Common;
use crate::commands::report::{CommandResult, Report, path, path_json, texts};
use crate::commands::settings::Settings;

/// Lists the mesh's volumes on this machine.
pub(super) fn list(common: &Common) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let (found, none) = find(&mut settings);
    let mut text = String::new();
    for volume in &found {
        let open = volume.mapping.as_ref().map_or("closed".to_owned(), |mapping| {
            format!("{} as /dev/mapper/{}", if mapping.suspended { "suspended" } else { "open" }, mapping.name)
        });
        let key = volume.token.as_ref().map_or_else(Clone::clone, |token| token.key.to_string());
        let _ = writeln!(text, "{:<24} {open:<32} {key}", path(place(volume)));
    }
    if found.is_empty() {
        text.push_str(&none);
    }
    let volumes: Vec<Value> = found.iter().map(found_json).collect();
    Ok(Report::new(text, json!({ "volumes": volumes }), settings.warnings))
}

/// Shows what each key slot is for and, if `check` is set, whether they have the real and newest key.
pub(super) fn status(common: &Common, files: &[PathBuf], check: bool, root_public: Option<RootPin>) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let cryptsetup = Cryptsetup::find()?;
    let (files, none) = if files.is_empty() {
        let (found, none) = find(&mut settings);
        (found.iter().map(|volume| place(volume).to_owned()).collect(), none)
    } else {
        (files.to_vec(), String::new())
    };
    let (mut text, mut volumes) = (String::new(), Vec::new());
    let root = progress(Path::new(plan::FOLDER));
    if let Some(root) = &root {
        let _ = writeln!(text, "the root {root}");
    }
    let mut status = Status::Done;
    for file in &files {
        let checked = |token: &Token| {
            let found = check.then(|| check::check(common, &cryptsetup, file, token, root_public)).transpose()?;
            if let Some(found) = &found {
                settings.warn(found.warnings.iter().cloned());
                status = if found.verdict.is_real() == Some(false) { Status::Other } else { status };
            }
            Ok(found)
        };
        let (words, json) = match describe_volume(&cryptsetup, file, checked) {
            // One volume with an error must not hide the others.
            Err(failure) if files.len() > 1 => {
                status = failure.status;
                (format!("{}\n", failure.text), json!({ "file": path_json(file), "error": failure.text }))
            }
            shown => shown?,
        };
        text.push_str(&words);
        volumes.push(json);
    }
    if files.is_empty() && root.is_none() {
        text.push_str(&none);
    }
    let json = json!({ "volumes": volumes, "encrypt_root": root });
    let mut report = Report { status, ..Report::new(text, json, settings.warnings) };
    report.json["ok"] = (status == Status::Done).into();
    Ok(report)
}

/// Describes one volume as text and as JSON.
fn describe_volume(
    cryptsetup: &Cryptsetup,
    file: &Path,
    check: impl FnOnce(&Token) -> Result<Option<Check>, Failure>,
) -> Result<(String, Value), Failure> {
    let (_, token) = volume::read_token(cryptsetup, file)?;
    let header = cryptsetup.header(file)?;
    let mapping = Machine::default().opened_from(file, &header.uuid);
    let checked = check(&token)?;
    let (mut text, argument) = (path(file), shell::path(file));
    if let Some(mapping) = &mapping {
        let suspended = if mapping.suspended { ", suspended" } else { "" };
        let _ = write!(text, ", open as /dev/mapper/{}{suspended}", mapping.name);
    }
    let _ = write!(text, "\n  key      {}\n  version  {}", token.key, token.key_version);
    match &checked {
        // The hash has to come from an admin, because it guards against the nodes that answered here.
        Some(Check { newest: version, has_other_root: true, .. }) if *version != token.key_version => {
            let _ = write!(
                text,
                "\n  newer    {version}, under another root; ask an admin for its public hash (`keymesh root status`), \
                 and run `keymesh-agent volume rotate --file {argument} --root-public HASH`"
            );
        }
        Some(Check { newest: version, .. }) if *version != token.key_version => {
            let _ = write!(text, "\n  newer    {version}; run `keymesh-agent volume rotate --file {argument}`");
        }
        Some(_) => text.push_str(", the newest"),
        None => {}
    }
    if let Some(checked) = &checked {
        let _ = write!(text, "\n  {}", checked.verdict.text());
    }
    // Until then, each passphrase has two key slots, and the mesh's key lacks one.
    if header.reencryption.is_some() {
        let _ = writeln!(text, "\n  it {}", volume::slots::unfinished_reencryption(file));
        let (uuid, key, version) = (&header.uuid, token.key, token.key_version);
        let json =
            json!({ "file": path_json(file), "uuid": uuid, "key": key, "key_version": version, "reencrypting": true });
        return Ok((text, json));
    }
    let owners = key_slots::owners(&header);
    let tried = checked.as_ref().and_then(|checked| checked.damaged.as_ref());
    let is_repairable = checked.as_ref().is_some_and(|checked| checked.verdict != Verdict::Other);
    let is_damaged = |slot: &u8, owner: &Owner| {
        tried.filter(|_| matches!(owner, Owner::Bytes | Owner::Text)).map(|damaged| damaged.contains(slot))
    };
    for (slot, owner) in &owners {
        let _ = write!(text, "\n  slot {slot:<3} {}", owner_text(owner));
        if is_damaged(slot, owner) == Some(true) && is_repairable {
            let _ = write!(text, ", damaged; `keymesh-agent volume rotate --file {argument}` replaces it");
        }
    }
    if !owners.iter().any(|(_, owner)| *owner == Owner::Recovery) {
        let _ = write!(text, "\n  no recovery passphrase; run `keymesh-agent volume recovery --file {argument}`");
    }
    let copy = checked.as_ref().and_then(|checked| checked.copy.as_ref());
    let _ = match copy {
        Some(CopyState::Current) => write!(text, "\n  the mesh has a copy of the header"),
        Some(CopyState::Missing) => write!(
            text,
            "\n  the mesh has no current copy of the header; run `keymesh-agent volume header store --file {argument}`"
        ),
        Some(CopyState::Unknown(why)) => {
            write!(text, "\n  cannot tell whether the mesh has a copy of the header: {why}")
        }
        None => Ok(()),
    };
    text.push('\n');
    let slots: Vec<Value> =
        owners.iter().map(|(slot, owner)| slot_json(*slot, owner, is_damaged(slot, owner))).collect();
    let json = json!({
        "file": path_json(file),
        "uuid": header.uuid,
        "name": mapping.as_ref().map(|mapping| &mapping.name),
        "suspended": mapping.is_some_and(|mapping| mapping.suspended),
        "key": token.key,
        "key_version": token.key_version,
        "newest_version": checked.as_ref().map(|checked| checked.newest),
        "real_key": checked.as_ref().and_then(|checked| checked.verdict.is_real()),
        "slots": slots,
        "header_copy": copy.and_then(CopyState::is_current),
    });
    Ok((text, json))
}

fn owner_text(owner: &Owner) -> String {
    match owner {
        Owner::Bytes => "the mesh's key".to_owned(),
        Owner::Text => "the mesh's key as text, for boot prompts".to_owned(),
        Owner::Recovery => "the recovery passphrase".to_owned(),
        Owner::Retired => "an earlier key or passphrase; `volume rotate` removes it".to_owned(),
        Owner::Unfinished(Purpose::Key) => {
            "left by an interrupted `volume adopt` or `volume rotate`; run it again".to_owned()
        }
        Owner::Unfinished(Purpose::Recovery) => "left by an interrupted `volume recovery`; run it again".to_owned(),
        Owner::Other(None) => "another passphrase or key file".to_owned(),
        Owner::Other(Some(kind)) => format!("another: {kind}"),
    }
}

fn slot_json(slot: u8, owner: &Owner, damaged: Option<bool>) -> Value {
    let (name, token) = match owner {
        Owner::Bytes => ("key", None),
        Owner::Text => ("key-text", None),
        Owner::Recovery => ("recovery", None),
        Owner::Retired => ("retired", None),
        Owner::Unfinished(_) => ("unfinished", None),
        Owner::Other(token) => ("other", token.as_ref()),
    };
    json!({ "slot": slot, "owner": name, "token": token, "damaged": damaged })
}

/// Returns the mesh's volumes on this machine, and a message for the case that there are none.
fn find(settings: &mut Settings) -> (Vec<Found>, String) {
    let machine = Machine::default();
    let dead = machine.mappings().into_iter().filter(|mapping| mapping.is_detached);
    settings.warn(dead.map(|mapping| detached(&machine, &mapping)));
    let (found, unread) = machine.volumes();
    let Some(first) = unread.first() else {
        return (found, "no device of this machine contains a volume of the mesh".to_owned());
    };
    let count = unread.len();
    let reason = header::read(first).err().map_or_else(|| "unknown reason".to_owned(), |error| error.to_string());
    settings.warn(Some(format!("cannot read {count} of this machine's devices, such as {}: {reason}", path(first))));
    (found, format!("no device that this user can read contains a volume of the mesh; {count} could not be read"))
}

/// Returns the file of a volume, or its device if it has no file.
fn place(volume: &Found) -> &Path {
    volume.file.as_deref().unwrap_or(&volume.device)
}

fn found_json(volume: &Found) -> Value {
    let token = volume.token.as_ref();
    json!({
        "device": path_json(&volume.device),
        "file": volume.file.as_deref().map(path_json),
        "uuid": volume.uuid,
        "name": volume.mapping.as_ref().map(|mapping| &mapping.name),
        "suspended": volume.mapping.as_ref().is_some_and(|mapping| mapping.suspended),
        "key": token.ok().map(|token| token.key),
        "key_version": token.ok().map(|token| token.key_version),
        "error": token.err(),
    })
}

/// Shows the content of a volume's token.
pub(super) fn show(common: &Common, file: &Path) -> CommandResult {
    Settings::read(common)?;
    let (_, token) = volume::read_token(&Cryptsetup::find()?, file)?;
    let addresses: Vec<String> = texts(&token.addresses);
    let mut text = format!(
        "mesh     {}\ntenant   {}\nkey      {}\nversion  {}\nclass    {}\nnodes    {}",
        token.mesh,
        token.tenant,
        token.key,
        token.key_version,
        token.class,
        addresses.join(" ")
    );
    if let (Class::Quorum, Some(root)) = (token.class, token.root_public) {
        let _ = write!(text, "\nroot     {root}");
    }
    Ok(Report::new(text, json!({ "file": path_json(file), "token": token }), Vec::new()))
}
