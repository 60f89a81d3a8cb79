//! Changes `/etc/fstab`, and replaces files of the system's configuration.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use keymesh_client::atomic_file::AtomicFile;

/// The table of file systems that are mounted at boot.
pub const PATH: &str = "/etc/fstab";

/// Returns the device and the mount point of each line.
fn entries(fstab: &str) -> impl Iterator<Item = (&str, &str)> {
    let fields = fstab.lines().map(str::split_whitespace);
    fields.filter_map(|mut fields| Some((fields.next().filter(|device| !device.starts_with('#'))?, fields.next()?)))
}

/// Returns true if something is mounted at `place` at boot.
pub fn mounts(fstab: &str, place: &str) -> bool {
    entries(fstab).any(|(_, other)| other == place)
}

/// Returns the mount points below `/boot`, such as `/boot/efi`.
pub(crate) fn below_boot(fstab: &str) -> Vec<String> {
    entries(fstab).map(|(_, place)| place).filter(|place| place.starts_with("/boot/")).map(str::to_owned).collect()
}

/// Returns the lines with the volume `name` as the root's device. An id or label of the file system is kept, because it
/// stays valid.
pub fn rename_root(fstab: &str, name: &str) -> String {
    let rename = |line: &str| match entries(line).next() {
        Some((device, "/"))
            if device.starts_with("PARTUUID=")
                || device.starts_with("PARTLABEL=")
                || device.starts_with("/dev/") && !device.starts_with("/dev/mapper/") =>
        {
            line.replacen(device, &format!("/dev/mapper/{name}"), 1)
        }
        _ => line.to_owned(),
    };
    fstab.split_inclusive('\n').map(rename).collect()
}

/// Returns the lines with a new one for `/boot`, the ext4 file system `id`. It precedes mount points below `/boot`.
pub(crate) fn with_boot(fstab: &str, id: &str) -> String {
    let mut lines: Vec<&str> = fstab.lines().collect();
    let at = lines.iter().position(|line| !below_boot(line).is_empty()).unwrap_or(lines.len());
    let new = format!("UUID={id} /boot ext4 defaults 0 2");
    lines.insert(at, &new);
    lines.join("\n") + "\n"
}

/// Replaces a file of the system's configuration atomically.
///
/// # Errors
/// I/O errors of writing.
pub fn replace(path: &Path, text: &str) -> io::Result<()> {
    let (draft, mut file) = AtomicFile::create(path)?;
    file.write_all(text.as_bytes())?;
    file.set_permissions(fs::metadata(path).map_or(fs::Permissions::from_mode(0o644), |facts| facts.permissions()))?;
    draft.replace()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renames_the_roots_device_unless_the_file_system_is_named() {
        let fstab = "# / was on /dev/vda1\nPARTUUID=1-2\t/ ext4 rw 0 1\nUUID=3 /boot ext4\n/dev/vda9 /data ext4 rw 0 2";
        assert_eq!(rename_root(fstab, "root"), fstab.replace("PARTUUID=1-2", "/dev/mapper/root"));
        for same in ["UUID=1 / ext4 rw 0 1\n", "LABEL=x / ext4\n", "/dev/mapper/root / ext4\n", "#/dev/vda1 / ext4\n"] {
            assert_eq!(rename_root(same, "root"), same);
        }
    }

    #[test]
    fn mounts_boot_before_mount_points_below_it() {
        let cloud = "PARTUUID=1 / ext4 rw 0 1\n# /boot/old\nUUID=2 /boot/efi vfat umask=0077 0 1\n";
        let new = with_boot(cloud, "3");
        let expected = "PARTUUID=1 / ext4 rw 0 1\n# /boot/old\nUUID=3 /boot ext4 defaults 0 2\nUUID=2 /boot/efi vfat umask=0077 0 1\n";
        assert_eq!(new, expected);
        assert!(mounts(&new, "/boot") && !mounts(cloud, "/boot"));
        assert_eq!(below_boot(&new), ["/boot/efi"]);
        assert_eq!(with_boot("UUID=1 / ext4", "3"), "UUID=1 / ext4\nUUID=3 /boot ext4 defaults 0 2\n");
    }
}
