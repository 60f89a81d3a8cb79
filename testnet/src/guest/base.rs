//! Debian systems without the agent, built once with mmdebstrap.

use std::fs;
use std::path::{Path, PathBuf};

use super::{Family, run};
use crate::binaries;
use crate::error::TestnetError;

/// The Debian release of all guests.
const SUITE: &str = "trixie";

/// Packages that every guest needs.
const COMMON: &str =
    "systemd-sysv,udev,kmod,linux-image-cloud-amd64,cryptsetup-bin,systemd-cryptsetup,zstd,e2fsprogs,fdisk";

/// Increase this number when the packages change, so that no guest uses an outdated archive.
const EDITION: u32 = 5;

/// Decompresses the kernel's modules, because an emulated machine needs too much time for that.
const MODULES: &str = "--customize-hook=find \"$1/usr/lib/modules\" -name '*.ko.xz' -exec xz -d {} + && \
    chroot \"$1\" depmod \"$(ls \"$1/usr/lib/modules\")\"";

/// Files that guests do not need.
const WITHOUT: [&str; 3] = ["/usr/share/doc/*", "/usr/share/man/*", "/usr/share/locale/*"];

impl Family {
    fn packages(self) -> &'static str {
        match self {
            Self::InitramfsTools => "initramfs-tools,cryptsetup-initramfs,busybox,grub-pc-bin,grub2-common",
            Self::Dracut => "dracut,busybox,grub-efi-amd64-bin,grub2-common",
        }
    }
}

/// Returns the archive of a family's system. Builds it first if it does not exist, which takes one or two minutes.
pub fn archive(family: Family, transcript: &Path) -> Result<PathBuf, TestnetError> {
    build(family.name(), family.packages(), transcript)
}

/// Like [`archive`], for a system with another name and other packages.
pub(super) fn build(name: &str, packages: &str, transcript: &Path) -> Result<PathBuf, TestnetError> {
    let folder = binaries::target_folder().unwrap_or_else(std::env::temp_dir).join("guests");
    fs::create_dir_all(&folder).map_err(TestnetError::io("make", &folder))?;
    let archive = folder.join(format!("{SUITE}-{EDITION}-{name}.tar"));
    if archive.exists() {
        return Ok(archive);
    }
    eprintln!("building the Debian system `{name}` (only once)");
    let draft = archive.with_extension("new.tar");
    let mut line = vec!["--variant=minbase".to_owned(), "--mode=root".to_owned()];
    line.push(format!("--include={COMMON},{packages}"));
    // Skip syncing, because after a power failure the archive can be rebuilt.
    line.push("--dpkgopt=force-unsafe-io".to_owned());
    line.extend(WITHOUT.iter().map(|path| format!("--dpkgopt=path-exclude={path}")));
    line.push(MODULES.to_owned());
    // The initramfs is built later, with the agent.
    line.extend([SUITE.to_owned(), draft.display().to_string()]);
    let line = ["INITRD=No".to_owned(), "mmdebstrap".to_owned()].into_iter().chain(line);
    run(transcript, "env", line)?;
    fs::rename(&draft, &archive).map_err(TestnetError::io("place", &archive))?;
    Ok(archive)
}
