//! Names that are valid, but probably a mistake. They only get a warning, because machines repeat their declarations at every boot,
//! and a refusal would close a disk that works.

use std::path::Path;

use super::{DiskName, MountPoint, ServiceName};

/// Directories of the agent, of the clouds' programs and of the system, with all their content.
const NEEDED_TREES: [&str; 22] = [
    "/usr/lib/modules",
    "/usr/lib/systemd",
    "/usr/lib64",
    "/usr/libexec",
    "/var/lib/NetworkManager",
    "/var/lib/amazon",
    "/var/lib/apt",
    "/var/lib/cloud",
    "/var/lib/dbus",
    "/var/lib/dhcp",
    "/var/lib/dnf",
    "/var/lib/dpkg",
    "/var/lib/google",
    "/var/lib/keymesh",
    "/var/lib/rpm",
    "/var/lib/selinux",
    "/var/lib/systemd",
    "/var/lib/waagent",
    "/var/lock",
    "/var/log/audit",
    "/var/log/journal",
    "/var/run",
];
/// Directories of the system, below which a disk does no harm.
const NEEDED_FOLDERS: [&str; 4] = ["/usr/share", "/var/cache", "/var/spool", "/var/tmp"];

/// Services for the boot, the network, the clock and logins.
const NEEDED_SERVICES: [&str; 24] = [
    "NetworkManager",
    "amazon-ssm-agent",
    "auditd",
    "chrony",
    "chronyd",
    "cloud-config",
    "cloud-final",
    "cloud-init",
    "cloud-init-local",
    "cloud-init-main",
    "cloud-init-network",
    "dbus",
    "dbus-broker",
    "getty",
    "google-guest-agent",
    "google-startup-scripts",
    "keymesh-disk",
    "keymesh-encrypt-root",
    "keymesh-opened",
    "networking",
    "polkit",
    "serial-getty",
    "waagent",
    "walinuxagent",
];

/// The starts of devices that the kernel numbers in the order in which they appear.
const NUMBERED: [&str; 7] =
    ["/dev/md", "/dev/nbd", "/dev/rbd", "/dev/bcache", "/dev/mmcblk", "/dev/pmem", "/dev/disk/by-diskseq/"];

impl DiskName {
    /// Returns a warning if this name may not find the same disk at every boot.
    pub fn doubt(&self) -> Option<String> {
        let name = self.path()?.to_str()?;
        let mut rests = NUMBERED.iter().filter_map(|start| name.strip_prefix(start));
        let is_numbered = rests.any(|rest| rest.starts_with(|first: char| first.is_ascii_digit()));
        is_numbered.then(|| format!("{name} may be another disk after a restart; name a link in /dev/disk/by-id"))
    }

    /// Like [`DiskName::doubt`], for a name that all machines of a fleet use.
    pub fn doubt_in_template(&self) -> Option<String> {
        let link = self.path()?.to_str()?.strip_prefix("/dev/disk/")?;
        let of_one_disk = ["by-uuid/", "by-id/wwn-", "by-id/nvme-eui.", "by-id/nvme-Amazon_", "by-id/md-uuid-"];
        let text = || {
            format!(
                "{self} names one particular disk, which other machines will not have; use its name in the template"
            )
        };
        of_one_disk.iter().any(|start| link.starts_with(start)).then(text).or_else(|| self.doubt())
    }
}

impl MountPoint {
    /// Returns a warning if something else probably needs this directory. `provider` is the machine's cloud.
    pub fn doubt(&self, provider: Option<&str>) -> Option<String> {
        let path = self.path();
        let why = if NEEDED_TREES.iter().any(|tree| path.starts_with(tree)) || NEEDED_FOLDERS.contains(&&*self.0) {
            format!("the system or the agent uses {self} before the disk is open, and cannot write there until then")
        } else if provider == Some("azure") && path.starts_with("/mnt") {
            format!("if an Azure machine has a temporary disk, cloud-init mounts that at /mnt, in the way of {self}")
        } else if path.parent() == Some(Path::new("/home")) {
            format!("if {self} has a user's SSH keys, that user cannot log in while the disk is closed")
        } else {
            return None;
        };
        Some(format!("{why}; choose a directory for data, such as /srv/data"))
    }
}

impl ServiceName {
    /// Returns the name without its instance and its ending.
    pub fn stem(&self) -> &str {
        self.0.split_once('@').map_or(self.0.trim_end_matches(".service"), |(stem, _)| stem)
    }

    /// Returns a warning if the machine probably needs this service to get its key, or to accept a login.
    pub fn doubt(&self) -> Option<String> {
        NEEDED_SERVICES
            .contains(&self.stem())
            .then(|| format!("the machine needs {self} while the disk is closed; name only services that use its data"))
    }
}
