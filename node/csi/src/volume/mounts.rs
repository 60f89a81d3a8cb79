//! The mounts that this process sees.

use std::fs;
use std::path::{Path, PathBuf};

use keymesh_agent::device::unescape;
use keymesh_agent::volume::root::partition::run;

use crate::failure::{Failure, Result};

const TABLE: &str = "/proc/self/mountinfo";

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Mounted {
    pub place: PathBuf,
    /// The device, as it was named to `mount`.
    pub source: PathBuf,
    /// True if mounts below it appear in other mount namespaces.
    is_shared: bool,
}

pub(crate) fn all() -> Result<Vec<Mounted>> {
    let table = fs::read(TABLE).map_err(Failure::io("read", TABLE.as_ref()))?;
    Ok(String::from_utf8_lossy(&table).lines().filter_map(parse).collect())
}

/// Fields: id, parent, device, root, place, options, tags, `-`, type, source.
fn parse(line: &str) -> Option<Mounted> {
    let (start, end) = line.split_once(" - ")?;
    let mut fields = start.split(' ');
    Some(Mounted {
        place: unescape(fields.nth(4)?).into(),
        source: unescape(end.split(' ').nth(1)?).into(),
        is_shared: fields.any(|tag| tag.starts_with("shared:")),
    })
}

/// Returns a path as the table has it. A failed file system may not resolve, but its directory does.
pub(super) fn resolved(place: &Path) -> PathBuf {
    let resolved = || Some(place.parent()?.canonicalize().ok()?.join(place.file_name()?));
    resolved().unwrap_or_else(|| place.to_owned())
}

/// Refuses a place at which kubelet would not see a mount. The pod would then write to the node's own disk.
pub(crate) fn ensure_shared(place: &Path) -> Result<()> {
    let (place, all) = (resolved(place), all()?);
    let around = all.iter().filter(|one| place.starts_with(&one.place)).max_by_key(|one| one.place.as_os_str().len());
    around.filter(|around| around.is_shared).map(drop).ok_or_else(|| {
        Failure::refused(format!(
            "kubelet would not see a mount at {}; the pod of keymesh-csi needs kubelet's directory at the same path, with \
             `mountPropagation: Bidirectional`",
            place.display()
        ))
    })
}

pub(super) fn mount(options: &[&str], place: &Path) -> Result<()> {
    let place = place.to_string_lossy();
    run("mount", &[&["--no-canonicalize", "--no-mtab"], options, &[&place]].concat(), "")
        .map(drop)
        .map_err(Failure::failed)
}

pub(super) fn unmount(place: &Path) -> Result<()> {
    run("umount", &["--no-canonicalize", "--no-mtab", &place.to_string_lossy()], "").map(drop).map_err(Failure::failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_a_line_of_the_kernels_table() {
        let line = r"36 35 253:0 / /pods/a\040b rw,noatime shared:7 master:1 - ext4 /dev/mapper/keymesh-1 rw";
        let mounted = Mounted { place: "/pods/a b".into(), source: "/dev/mapper/keymesh-1".into(), is_shared: true };
        assert_eq!(parse(line), Some(mounted));
        assert!(parse(&line.replace("shared:7 ", "")).is_some_and(|mounted| !mounted.is_shared));
    }
}
