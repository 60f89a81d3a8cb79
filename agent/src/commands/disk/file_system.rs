//! Makes the file system in a volume that has the mark of [`first_use`], and removes that mark.

use std::path::{Path, PathBuf};

use keymesh_agent::device::Fill;
use keymesh_agent::luks::{Activation, Cryptsetup};
use keymesh_agent::volume::machine::Machine;
use keymesh_agent::volume::{file_system, first_use, root, slots};
use keymesh_client::disks::FileSystem;

use super::declaration::Declaration;
use super::first_files::{self, Content, FIND_ORIGINALS};
use super::state;
use crate::commands::failure::Failure;
use crate::commands::join::target::History;
use crate::commands::options::Common;
use crate::commands::programs;
use crate::commands::report::path;
use crate::commands::settings::Settings;
use crate::commands::volume::opener::Opener;

/// The label of a file system until its files are copied. Unlike the machine's own record, it moves with the disk.
const COPYING: &str = "keymesh-copy";

/// Returns the program that makes a file system.
pub(super) fn maker(kind: FileSystem) -> Result<PathBuf, Failure> {
    let (program, package) = kind.maker();
    programs::find(program, package)
}

/// Completes a marked volume. Calls `announce` before each step.
pub(super) fn complete(
    common: &Common,
    declared: &Declaration,
    (device, content): (&Path, Content),
    mut announce: impl FnMut(&str),
) -> Result<(), Failure> {
    let (mut settings, cryptsetup) = (Settings::read(common)?, Cryptsetup::find()?);
    let history = History::of(&settings, &declared.target())?;
    // Under this name, systemd does not mount the volume.
    let name = format!("{}-new", declared.mount.volume());
    if Machine::default().named(&name).is_some() {
        // If it is still mounted after this, closing it fails.
        let _ = first_files::unmount(&declared.mount);
        cryptsetup.close(&name)?;
    }
    if content == Content::Copy {
        first_files::ensure_at_rest(declared)?;
    }
    let Opener { number, got, .. } = Opener::get(&mut settings, &cryptsetup, device)?;
    slots::open(&cryptsetup, device, Some(&name), got.key(), &number, Activation::default())?;
    drop(got);
    let opened = Path::new("/dev/mapper").join(&name);
    let made = is_unused(&history, &opened).and_then(|is_unused| {
        if !is_unused {
            return Ok(());
        }
        announce("making the file system");
        let mount = &declared.mount;
        let label: &[&str] = if content == Content::Copy { &["-L", COPYING] } else { &[] };
        file_system::make(declared.file_system, &opened, label, mount.path(), &state::folder(&mount.volume()))
            .map_err(Failure::other)?;
        match content {
            Content::Copy => announce(&format!("copying the files in {mount}")),
            Content::Withheld => state::warn(
                &mount.volume(),
                &format!("{mount} starts empty, because its disk replaces another one, and the image's files may be outdated; \
                     restore a backup, or copy them yourself ({FIND_ORIGINALS})"),
            ),
            Content::Empty => {}
        }
        first_files::fill(mount, &opened, content)?;
        if content != Content::Copy {
            return Ok(());
        }
        first_files::note_copy(common, declared, device)?;
        remove_label(declared.file_system, &opened)
    });
    let closed = cryptsetup.close(&name);
    made.and(closed.map_err(Failure::from))?;
    announce("finishing the volume");
    history.complete()?;
    Ok(first_use::unmark(&cryptsetup, device)?)
}

/// Returns true if the open volume cannot have data. The mark alone does not prove that, because a backup of the header from
/// `cryptsetup` can bring it back.
fn is_unused(history: &History, opened: &Path) -> Result<bool, Failure> {
    let unread = |error| Failure::other(format!("cannot read {}: {error}", path(opened)));
    let label = || root::file_system::label(opened).map_err(unread);
    Ok(history.is_formatting()
        || label()? == COPYING.as_bytes()
        || Fill::of(opened, 0..u64::MAX).map_err(unread)? != Fill::Data)
}

fn remove_label(kind: FileSystem, opened: &Path) -> Result<(), Failure> {
    let (program, none) = if kind == FileSystem::Xfs { ("xfs_admin", "--") } else { ("tune2fs", "") };
    programs::run(program, kind.maker().1, &["-L", none, &path(opened)])?;
    file_system::sync(opened).map_err(Failure::other)
}
