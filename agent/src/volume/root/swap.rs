//! Finds the swap space that would stay unencrypted next to an encrypted root.

use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use crate::device;

/// Returns the partitions and files that the system swaps to, except those in memory, on the root, or directly in an encrypted volume.
pub fn plain() -> Vec<PathBuf> {
    let root = fs::metadata("/").map(|root| root.dev()).ok();
    let is_plain = |path: &PathBuf| {
        let Ok(found) = fs::metadata(path) else { return true };
        let number = if found.file_type().is_block_device() { found.rdev() } else { found.dev() };
        let folder = format!("/sys/dev/block/{}:{}", libc::major(number), libc::minor(number));
        Some(number) != root && !is_protected(Path::new(&folder))
    };
    device::swaps().into_iter().filter(is_plain).collect()
}

/// Returns true if the block device with this directory in `/sys` is encrypted, or only compressed memory.
fn is_protected(folder: &Path) -> bool {
    folder.join("comp_algorithm").exists()
        || fs::read_to_string(folder.join("dm/uuid")).is_ok_and(|uuid| uuid.starts_with("CRYPT-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_logical_volume_is_as_plain_as_a_partition() {
        let is_protected_with = |file: &str, text: &str| {
            let folder = tempfile::tempdir().expect("a directory");
            fs::create_dir(folder.path().join("dm"))
                .and_then(|()| fs::write(folder.path().join(file), text))
                .expect("written");
            is_protected(folder.path())
        };
        let devices =
            [("dm/uuid", "CRYPT-PLAIN-swap"), ("comp_algorithm", "[lzo]"), ("dm/uuid", "LVM-x"), ("partition", "3")];
        assert_eq!(devices.map(|(file, text)| is_protected_with(file, text)), [true, true, false, false]);
    }
}
