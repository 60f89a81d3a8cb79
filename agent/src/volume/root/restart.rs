//! Notices a restart after which the encryption of the root did not begin.

use std::fs;
use std::io;
use std::path::Path;

use super::plan::{Plan, Stage};
use crate::volume::machine::Machine;
use crate::volume::receipt::boot_id;

/// The file next to the plan with the id of the boot that prepared it. Released agents refuse further fields in the plan.
const PREPARED_IN: &str = "prepared-in";

/// The reason why the initramfs left the root unchanged. The running system inherits `/run`.
const OBSTACLE: &str = "/run/keymesh-root-unchanged";

/// The remedy for a [`failure`].
pub const REMEDY: &str =
    "remove the cause and restart again, or cancel with `keymesh-agent volume encrypt-root --undo`";

/// Records that the plan in `folder` waits for the next boot.
///
/// # Errors
/// I/O errors of writing.
pub fn expect(folder: &Path) -> io::Result<()> {
    // That reason belongs to an earlier plan, if it exists.
    let _ = fs::remove_file(OBSTACLE);
    super::fstab::replace(&folder.join(PREPARED_IN), &boot_id())
}

/// Passes the initramfs's reason to the running system. Errors are ignored, because the console shows it, too.
pub fn note_obstacle(why: &str) {
    let _ = fs::write(OBSTACLE, why);
}

/// Returns true if the root is the volume of the plan in `folder`.
pub fn has_begun(folder: &Path) -> bool {
    matches!(Plan::read(folder), Ok(Some(plan)) if Machine::default().with_uuid(&plan.uuid).is_some())
}

/// Describes a restart without progress, to follow "the root".
pub fn failure(folder: &Path) -> Option<String> {
    if Plan::read(folder).ok()??.stage != Stage::Prepared || has_begun(folder) {
        return None;
    }
    outcome(folder)
}

/// Returns true if this boot has called [`expect`].
pub fn is_expected(folder: &Path) -> bool {
    fs::read_to_string(folder.join(PREPARED_IN)).is_ok_and(|then| then == boot_id())
}

/// Adds this boot to a file that lists the failed restarts. Returns their number.
///
/// # Errors
/// I/O errors of writing.
pub fn count_failure(file: &Path) -> io::Result<usize> {
    let (mut boots, this) = (fs::read_to_string(file).unwrap_or_default(), format!("{}\n", boot_id().trim()));
    if !boots.ends_with(&this) {
        boots += &this;
        super::fstab::replace(file, &boots)?;
    }
    Ok(boots.lines().count())
}

/// Like [`failure`], for a caller that knows that the initramfs has not done its work.
pub fn outcome(folder: &Path) -> Option<String> {
    let has_restarted = fs::read_to_string(folder.join(PREPARED_IN)).is_ok_and(|then| then != boot_id());
    let without_plan = "no initramfs tried to encrypt it; `keymesh-agent doctor` checks the images and the boot loader";
    let why = fs::read_to_string(OBSTACLE).ok().or_else(|| has_restarted.then(|| without_plan.to_owned()))?;
    Some(format!("is NOT encrypted, although the machine was restarted: {why}"))
}
