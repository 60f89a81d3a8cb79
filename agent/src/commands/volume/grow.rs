//! `volume grow`: adapts volumes to devices that have grown.

use std::fs::File;
use std::path::Path;

use keymesh_agent::luks::{Activation, Cryptsetup};
use keymesh_agent::volume::machine::{Machine, Mapping};
use keymesh_agent::volume::{disk, sectors};
use keymesh_agent::{device, shell, space};
use serde_json::json;

use super::opener::Opener;
use super::opening::OpenVolume;
use super::opening::{device_below, device_of};
use crate::commands::failure::{Failure, Status};
use crate::commands::options::Common;
use crate::commands::report::{CommandResult, Report, path};
use crate::commands::settings::Settings;

/// Extends an open volume to the size of its device. A closed volume gets that size when it is opened.
pub(super) fn grow(common: &Common, which: &OpenVolume, size: Option<u64>) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let machine = Machine::default();
    let mapping = which.find(&machine)?;
    let file = which.file.as_ref().or(mapping.as_ref().and_then(|mapping| mapping.on.as_ref()));
    if let (Some(size), Some(file)) = (size, file) {
        disk::refuse_raid_member(file)?;
        // Zeros at the end would hide that data is missing there.
        disk::refuse_short(file, &Cryptsetup::find()?.header(file)?)?;
        enlarge(file, sectors::round_up(file, size))?;
        settings.warn(space::warning(file));
    }
    // If `--file` names a loop device, the file behind it determines the size.
    if let Some(below) = mapping.as_ref().and_then(|mapping| mapping.on.as_ref()).or(file) {
        settings.warn(sectors::fit(below, Activation::default())?);
    }
    let Some(mapping) = mapping else {
        let file = which.file.as_deref().unwrap_or(Path::new(""));
        let text = format!("{} is closed; it will use all of its device when it is opened", path(file));
        return Ok(Report::new(text, json!({ "file": path(file), "open": false }), settings.warnings));
    };
    let (cryptsetup, on, device) = (Cryptsetup::find()?, device_below(&mapping)?, device_of(&mapping));
    machine.adapt_loop_device(&mapping);
    let got = Opener::get(&mut settings, &cryptsetup, &on)?.got;
    let before = size_of(&machine, &mapping)?;
    cryptsetup.resize(&mapping.name, got.key())?;
    disk::record_size(&cryptsetup, &on);
    let after = size_of(&machine, &mapping)?;
    settings.warn(got.warnings().to_vec());
    let mut json = json!({ "name": mapping.name, "bytes": after, "bytes_before": before });
    let (format, place) = match machine.mounted(&mapping) {
        Some((format, place)) => (Some(format), Some(path(&place))),
        None => (device::format(&device), None),
    };
    let next = next_step(format.as_deref(), &shell::path(&device), place.as_deref());
    json["next"] = next.clone().into();
    let text = match before == after {
        true => format!("{} already uses its whole device. If its content does not, {next}", path(&device)),
        false => format!("{} now has {after} bytes, up from {before}. To use them, {next}", path(&device)),
    };
    Ok(Report::new(text, json, settings.warnings))
}

/// Returns instructions for enlarging the content of a device, to follow "To use them,". `format` is the content's type
/// as reported by `blkid`.
fn next_step(format: Option<&str>, device: &str, place: Option<&str>) -> String {
    // These file systems can only grow while they are mounted.
    let mounted = |command: &str| match place {
        Some(place) => format!("run: {command} {}", shell::quoted(place)),
        None => format!("mount it and run: {command} MOUNTPOINT"),
    };
    match format {
        Some("ext2" | "ext3" | "ext4") => format!("run: resize2fs {device}"),
        Some("xfs") => mounted("xfs_growfs"),
        Some("btrfs") => mounted("btrfs filesystem resize max"),
        Some("f2fs") => format!("unmount it and run: resize.f2fs {device}"),
        Some("LVM2_member") => {
            format!(
                "run: pvresize {device}\nThen enlarge a logical volume and its file system: lvextend --resizefs -l +100%FREE VG/LV"
            )
        }
        Some("swap") => format!("run: swapoff {device}; mkswap {device}; swapon {device}"),
        Some("zfs_member") => format!("run: zpool online -e POOL {device}"),
        Some("linux_raid_member") => "run: mdadm --grow ARRAY --size=max".to_owned(),
        Some(other) => format!("enlarge its content ({other}) with that format's own tool"),
        None => "enlarge its partitions or file system; `blkid` does not recognise its content".to_owned(),
    }
}

/// Makes a file larger. Never makes it smaller, because that would destroy data.
fn enlarge(file: &Path, size: u64) -> Result<(), Failure> {
    let fail = |error| Failure::other(format!("cannot enlarge {}: {error}", path(file)));
    let open = File::options().write(true).open(file).map_err(fail)?;
    let facts = open.metadata().map_err(fail)?;
    if !facts.is_file() {
        let text =
            format!("{} is a device; enlarge it with the tool that made it, then run this without --size", path(file));
        return Err(Failure::new(Status::Usage, text));
    }
    if size < facts.len() {
        let text = format!("{} already has {} bytes and cannot be made smaller", path(file), facts.len());
        return Err(Failure::new(Status::Refused, text));
    }
    open.set_len(size).and_then(|()| open.sync_all()).map_err(fail)
}

fn size_of(machine: &Machine, mapping: &Mapping) -> Result<u64, Failure> {
    let unknown = || Failure::other(format!("cannot read the size of {}", path(&device_of(mapping))));
    machine.size(mapping).ok_or_else(unknown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggests_the_command_for_the_volumes_content() {
        let device = "/dev/mapper/data";
        for (format, place, expected) in [
            ("ext4", Some("/srv"), "run: resize2fs /dev/mapper/data"),
            ("xfs", Some("/srv/my files"), "run: xfs_growfs '/srv/my files'"),
            ("xfs", None, "mount it and run: xfs_growfs MOUNTPOINT"),
            ("btrfs", Some("/srv"), "run: btrfs filesystem resize max '/srv'"),
            ("LVM2_member", None, "run: pvresize /dev/mapper/data"),
            ("swap", None, "run: swapoff /dev/mapper/data; mkswap /dev/mapper/data"),
        ] {
            let next = next_step(Some(format), device, place);
            assert!(next.starts_with(expected), "{format}: {next}");
        }
        assert!(!next_step(None, device, None).contains("resize2fs"), "the command must not guess");
    }
}
