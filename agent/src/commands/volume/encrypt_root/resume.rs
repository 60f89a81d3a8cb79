//! Encrypts the data behind a root's new header in the running system. A service runs this after the restart.
//!
//! It can be interrupted at any point, and the next run continues. The root can always be opened with what the
//! initramfs contains: the plan, until the header itself names the key.

use std::fs;
use std::io;
use std::path::Path;
use std::thread;
use std::time::Duration;

use keymesh_access::{CheckedKey, Opening};
use keymesh_agent::key_use;
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::prompts::crypttab;
use keymesh_agent::volume::TokenFields;
use keymesh_agent::volume::key_slots::KeySlotEditor;
use keymesh_agent::volume::machine::Machine;
use keymesh_agent::volume::root::partition::Partition;
use keymesh_agent::volume::root::plan::Plan;
use keymesh_agent::volume::root::{dracut, file_system, fstab};
use keymesh_client::disks::{GROWTH_WAITS, NO_GROWTH};
use serde_json::json;

use super::saved_plan::{delete, folder, keeps_recovery, key_of, unseal, withdraw};
use crate::commands::boot::images;
use crate::commands::failure::{Failure, Status};
use crate::commands::finding::{self, Finding};
use crate::commands::initramfs::{self, Tool};
use crate::commands::options::Common;
use crate::commands::report::{CommandResult, Report, print_stderr};
use crate::commands::settings::Settings;
use crate::commands::volume::header::keep_copy;
use crate::commands::volume::opener::configure;

/// Maximum delay between two attempts to get the key.
const MAX_PAUSE: Duration = Duration::from_secs(300);

/// Encrypts the whole root if that is planned and has started.
pub(super) fn resume(common: &Common) -> CommandResult {
    let Some(plan) = Plan::read(folder()).map_err(Failure::other)? else {
        return Ok(Report::new("nothing is prepared; nothing to do", json!({ "encrypted": null }), Vec::new()));
    };
    let Some(mapping) = Machine::default().with_uuid(&plan.uuid) else {
        let text = "the root is not encrypted yet; the initramfs starts that at the next restart, and reports problems \
            on its console";
        return Ok(Report::new(text, json!({ "encrypted": false }), Vec::new()));
    };
    let tool = Tool::ready()?;
    if tool == Tool::Dracut {
        dracut::open_root_at_boot(&plan)
            .map_err(|error| Failure::other(format!("cannot add a module to dracut: {error}")))?;
    }
    name_volume(&plan, tool)
        .map_err(|error| Failure::other(format!("cannot change {} and {}: {error}", crypttab::PATH, fstab::PATH)))?;
    let cryptsetup = Cryptsetup::find()?;
    let device = fs::canonicalize(plan.device())
        .map_err(|error| Failure::other(format!("{}: {error}", plan.device().display())))?;
    let got = key(common, &plan, &device);
    let passphrase = unseal(&plan, got.key())?;
    if !cryptsetup.header(&device)?.requirements.is_empty() {
        print_stderr(&format!("encrypting {} while it is in use", device.display()));
        cryptsetup.resume_encryption(&mapping.name, &(&passphrase).into())?;
    }
    print_stderr(&format!("all data on {} is encrypted", device.display()));

    let change = KeySlotEditor::begin(&cryptsetup, &device)?;
    let token = plan.token.clone();
    let fields = TokenFields {
        mesh: token.mesh,
        tenant: token.tenant,
        key: token.key,
        key_version: got.version(),
        class: token.class,
        addresses: token.addresses,
        root_public: token.root_public,
    };
    key_use::install_planned(&change, &plan, &got, fields)?;
    let has_recovery = keeps_recovery();
    if has_recovery {
        change.record_recovery(&(got.key()).into(), cryptsetup.slot_of(&device, &(&passphrase).into(), None)?)?;
    } else {
        change.remove(&(&passphrase).into(), got.key())?;
    }
    let mut settings = Settings::read(common)?;
    configure(&mut settings, &device, &plan.token)?;
    if fs::read_to_string(NO_GROWTH).is_ok_and(|text| text.trim() == GROWTH_WAITS) {
        let grown = fill_disk(&cryptsetup, &plan, &mapping.name, &got);
        settings.warn(grown.err().map(|failure| format!("the root does not fill its disk: {}", failure.text)));
    }
    let has_copy = keep_copy(&mut settings, &device, plan.token.key, &got);
    // The header is complete now. Delete the plan only after the initramfs was rebuilt without it.
    withdraw(plan)?;
    initramfs::rebuild(tool)?;
    // `join` continues once the plan is gone, and changes files that the inspection compares.
    let findings = images::inspect(&settings, tool);
    delete()?;
    settings.warn(finding::warnings(&findings));
    let json = json!({ "encrypted": true, "header_copy": has_copy });
    if findings.iter().any(Finding::is_problem) {
        let text = format!(
            "{} is encrypted, but DO NOT RESTART until `keymesh-agent doctor` accepts the initramfs",
            device.display()
        );
        // With this status, the service stays failed. Another attempt would build the same image.
        return Ok(Report::new(text, json, settings.warnings).failed(Status::Refused));
    }
    let openers = if has_recovery { "the mesh and the recovery passphrase open" } else { "only the mesh opens" };
    let text = format!("{} is encrypted; {openers} it", device.display());
    Ok(Report::new(text, json, settings.warnings))
}

/// Gives the root the space behind it. This comes last, because the encryption has to read and write all of the partition.
fn fill_disk(cryptsetup: &Cryptsetup, plan: &Plan, name: &str, got: &CheckedKey<Opening>) -> Result<(), Failure> {
    const MIB: u64 = 1 << 20;
    let partition = Partition::with_id(&plan.partition).map_err(Failure::other)?;
    if partition.free >= MIB {
        partition.grow(partition.free / MIB * MIB).map_err(Failure::other)?;
    }
    cryptsetup.resize(name, got.key())?;
    file_system::grow(&Path::new("/dev/mapper").join(name), Path::new("/")).map(drop).map_err(Failure::other)
}

/// Gets the key, however long that takes. The machine is usable in the meantime.
fn key(common: &Common, plan: &Plan, device: &Path) -> CheckedKey<Opening> {
    let ask = || -> Result<CheckedKey<Opening>, Failure> {
        let mut settings = Settings::read(common)?;
        configure(&mut settings, device, &plan.token)?;
        key_of(&mut settings, plan)
    };
    let mut pause = Duration::from_secs(1);
    loop {
        match ask() {
            Ok(got) => return got,
            Err(error) => print_stderr(&format!(
                "the root's data is not encrypted yet: cannot get the key: {}; retrying",
                error.text
            )),
        }
        thread::sleep(pause);
        pause = (pause * 2).min(MAX_PAUSE);
    }
}

/// Makes `/etc/crypttab` and `/etc/fstab` name the volume instead of the partition.
fn name_volume(plan: &Plan, tool: Tool) -> io::Result<()> {
    let read = |path: &str| match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        read => read,
    };
    let before = read(crypttab::PATH)?;
    if !crypttab::read(Path::new(crypttab::PATH)).iter().any(|entry| entry.name == plan.name) {
        let line_end = if before.is_empty() || before.ends_with('\n') { "" } else { "\n" };
        let early = if tool == Tool::Dracut { "x-initrd.attach" } else { "initramfs" };
        let after = format!("{before}{line_end}{} UUID={} none luks,{early}\n", plan.name, plan.uuid);
        fstab::replace(Path::new(crypttab::PATH), &after)?;
    }
    let before = read(fstab::PATH)?;
    let after = fstab::rename_root(&before, &plan.name);
    if before == after { Ok(()) } else { fstab::replace(Path::new(fstab::PATH), &after) }
}
