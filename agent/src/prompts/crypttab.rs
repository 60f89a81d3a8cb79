//! Reads from crypttab(5) which volumes will have prompts.

use std::fs;
use std::path::{Path, PathBuf};

use keymesh_client::disks;

use crate::device::unescape;

/// Path of the file in the running system and in dracut's images.
pub const PATH: &str = "/etc/crypttab";

/// Path of the lines that initramfs-tools copies to an image.
pub const INITRAMFS: &str = "/cryptroot/crypttab";

/// Path of the list of file systems to mount.
pub const FSTAB: &str = "/etc/fstab";

/// A line of crypttab.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The name under `/dev/mapper`.
    pub name: String,
    pub volume: PathBuf,
    /// True if a typed passphrase opens it rather than a key file.
    pub asks: bool,
    /// The comma-separated options.
    pub options: Vec<String>,
}

impl Entry {
    /// Returns true if the entry has this option, with or without a value.
    pub fn has(&self, option: &str) -> bool {
        self.options.iter().any(|found| found.split('=').next() == Some(option))
    }

    /// Returns true if the entry names its device as the kernel does. Those names depend on the order in which disks
    /// appear, so they can change at each boot.
    pub fn has_unstable_name(&self) -> bool {
        disks::is_kernel_name(&self.volume)
    }
}

/// Returns the entries of the file at `path`, or none if it cannot be read.
pub fn read(path: &Path) -> Vec<Entry> {
    parse(&fs::read_to_string(path).unwrap_or_default())
}

fn parse(text: &str) -> Vec<Entry> {
    let entry = |line: &str| {
        let mut fields = line.split_whitespace();
        let name = unescape(fields.next().filter(|name| !name.starts_with('#'))?);
        let volume = device(&unescape(fields.next()?));
        let key = fields.next().unwrap_or("none");
        let options: Vec<String> = fields.next().unwrap_or_default().split(',').map(str::to_owned).collect();
        let asks = matches!(key, "none" | "-") && !options.iter().any(|option| option.starts_with("keyscript="));
        Some(Entry { name, volume, asks, options })
    };
    text.lines().filter_map(entry).collect()
}

/// Returns the names under `/dev/mapper` that the fstab(5) at `path` mounts or swaps to at boot.
pub fn mounted(path: &Path) -> Vec<String> {
    mounted_without(path, &["noauto"])
}

/// Returns those names of [`mounted`] that the boot waits for.
pub fn awaited(path: &Path) -> Vec<String> {
    mounted_without(path, &["noauto", "nofail", "x-systemd.automount"])
}

fn mounted_without(path: &Path, excluded: &[&str]) -> Vec<String> {
    let text = fs::read_to_string(path).unwrap_or_default();
    let name = |line: &str| {
        let mut fields = line.split_whitespace();
        let name = unescape(fields.next()?.strip_prefix("/dev/mapper/")?);
        let is_excluded =
            fields.nth(2).is_some_and(|options| options.split(',').any(|option| excluded.contains(&option)));
        (!is_excluded).then_some(name)
    };
    text.lines().filter_map(name).collect()
}

/// Returns the path of a device that is given by path or by a tag such as `UUID=`.
pub(crate) fn device(name: &str) -> PathBuf {
    let folders = [
        ("UUID=", "/dev/disk/by-uuid"),
        ("LABEL=", "/dev/disk/by-label"),
        ("PARTUUID=", "/dev/disk/by-partuuid"),
        ("PARTLABEL=", "/dev/disk/by-partlabel"),
    ];
    // udev escapes spaces and slashes in the names of its links.
    let link = |value: &str| value.trim_matches('"').replace(' ', r"\x20").replace('/', r"\x2f");
    let by = folders.iter().find_map(|(tag, folder)| Some(Path::new(folder).join(link(name.strip_prefix(tag)?))));
    by.unwrap_or_else(|| name.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_names_with_spaces_and_recognises_unstable_ones() {
        let entries = parse("a\\040b LABEL=Daten\\040Süd\nfile /srv/my\\040data.img\ndisk /dev/nvme1n1\n");
        let read: Vec<_> = entries.iter().map(|entry| (entry.volume.to_str(), entry.has_unstable_name())).collect();
        let label = Some(r"/dev/disk/by-label/Daten\x20Süd");
        assert_eq!(read, [(label, false), (Some("/srv/my data.img"), false), (Some("/dev/nvme1n1"), true)]);
        assert_eq!(entries[0].name, "a b");
    }

    #[test]
    fn parses_volumes_and_detects_which_have_prompts() {
        let entries = parse(
            "# <target> <source> <key file> <options>\n\nroot UUID=4f1e none luks,discard,initramfs\n\
             data\t/dev/vdb  -  _netdev,tries=3\nswap /dev/vdc /dev/urandom swap\nold /dev/vdd none luks,keyscript=/bin/x\nshort LABEL=x\n",
        );
        let seen: Vec<_> = entries.iter().map(|entry| (&*entry.name, entry.volume.to_str(), entry.asks)).collect();
        assert_eq!(
            seen,
            [
                ("root", Some("/dev/disk/by-uuid/4f1e"), true),
                ("data", Some("/dev/vdb"), true),
                ("swap", Some("/dev/vdc"), false),
                ("old", Some("/dev/vdd"), false),
                ("short", Some("/dev/disk/by-label/x"), true),
            ]
        );
        assert!(entries[1].has("_netdev") && entries[1].has("tries") && !entries[1].has("luks"));
        assert!(read(Path::new("/nonexistent")).is_empty());
    }

    #[test]
    fn finds_only_volumes_that_fstab_mounts_at_boot() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("fstab");
        let text = "# /dev/mapper/old /old ext4\nUUID=4f1e / ext4 defaults 0 1\n/dev/mapper/data /srv xfs _netdev 0 2\n\
                    /dev/mapper/backup /mnt ext4 noauto,_netdev 0 0\n/dev/mapper/swap none swap sw\n/dev/mapper/bare\n";
        fs::write(&path, text).expect("written");
        assert_eq!(mounted(&path), ["data", "swap", "bare"]);
        assert!(mounted(Path::new("/nonexistent")).is_empty());
    }
}
