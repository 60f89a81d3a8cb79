//! The words with which a machine declares a disk. The command line writes them into user data, and the agent reads them.
//!
//! Valid names have only characters that need no quotes in a shell, a unit or `/etc/fstab`.

mod doubts;

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The directory of systemd's units and drop-ins.
pub const UNITS: &str = "/etc/systemd/system";

/// The directories in which packages and admins install units.
pub const UNIT_FOLDERS: [&str; 4] =
    [UNITS, "/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system"];

/// The file that keeps cloud-init and Debian's initramfs from growing the root.
pub const NO_GROWTH: &str = "/etc/growroot-disabled";
/// The line in [`NO_GROWTH`] if user data has created it. The agent then grows the root after encrypting it.
pub const GROWTH_WAITS: &str = "keymesh grows the root after its encryption";

/// Device names that depend on the order in which disks appear.
const KERNEL_NAMES: [&str; 5] = ["/dev/sd", "/dev/vd", "/dev/xvd", "/dev/nvme", "/dev/dm-"];

/// Directories that a machine needs to boot or to accept a login.
const SYSTEM: [&str; 10] =
    ["/home", "/root", "/tmp", "/usr", "/usr/bin", "/usr/lib", "/usr/sbin", "/var", "/var/lib", "/var/log"];
/// Directories to which that applies with all their content.
const SYSTEM_TREES: [&str; 10] = ["/bin", "/boot", "/dev", "/etc", "/lib", "/lib64", "/proc", "/run", "/sbin", "/sys"];

/// Maximum length of a mount point. The device mapper allows 127 bytes in the name of a volume.
const MAX_MOUNT_POINT: usize = 100;

/// A disk: the name that a cloud's template gives it, such as `aws:sdf`, or a path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "PathBuf")]
pub struct DiskName(PathBuf);

impl DiskName {
    /// Reads the name of a disk as the templates of this cloud write it. Also accepts a link in `/dev/disk`.
    ///
    /// # Errors
    /// The spellings that this cloud has.
    pub fn in_template(provider: &str, text: &str) -> Result<Self, String> {
        let own = text.strip_prefix(provider).and_then(|rest| rest.strip_prefix(':'));
        let name = own.unwrap_or_else(|| {
            let starts: &[&str] = match provider {
                "aws" => &["/dev/"],
                "gcp" => &["/dev/disk/by-id/google-", "google-"],
                _ => &["/dev/disk/azure/scsi1/", "/dev/disk/azure/data/by-lun/"],
            };
            starts.iter().find_map(|start| text.strip_prefix(start)).unwrap_or(text)
        });
        Self::in_cloud(provider, name).or_else(|error| Self::link(text).ok_or(error))
    }

    /// Reads a link in `/dev/disk`.
    pub fn link(text: &str) -> Option<Self> {
        (text.starts_with("/dev/disk/") && is_plain(text, "/._-:+")).then(|| Self(text.into()))
    }

    fn in_cloud(provider: &str, name: &str) -> Result<Self, String> {
        let number_after = |start: &str| name.strip_prefix(start)?.parse::<u8>().ok();
        let (name, spellings) = match provider {
            "aws" => {
                let name = name.strip_prefix("/dev/").unwrap_or(name);
                let is_device = aws_slot(name).is_some_and(|rest| {
                    rest.len() <= 4 && rest.starts_with(|first: char| first.is_ascii_lowercase()) && is_plain(rest, "")
                });
                let is_root = ["sda", "sda1", "xvda"].contains(&name);
                (
                    (is_device && !is_root || number_after("ephemeral").is_some()).then(|| name.to_owned()),
                    "the device name of a data disk in the launch template, such as /dev/sdf, or ephemeral0 for an instance store",
                )
            }
            "gcp" => (
                (name.len() <= 63 && is_plain(name, "._-")).then(|| name.to_owned()),
                "the disk's device name in the instance template, such as data, or local-nvme-ssd-0 for a local SSD",
            ),
            _ => {
                let lun = number_after("lun").or_else(|| number_after("")).map(|lun| format!("lun{lun}"));
                let local = number_after("local").map(|index| format!("local{index}"));
                (
                    lun.or(local).or_else(|| (name == "resource").then(|| name.to_owned())),
                    "the data disk's LUN, such as lun0, or local1 or resource for a temporary disk",
                )
            }
        };
        name.map(|name| Self(format!("{provider}:{name}").into())).ok_or_else(|| format!("write {spellings}"))
    }

    /// Returns the path, or `None` if this is a cloud's name.
    pub fn path(&self) -> Option<&Path> {
        split_cloud(&self.0).is_none().then_some(&self.0)
    }

    /// Returns the cloud, or `None` if this is a path.
    pub fn provider(&self) -> Option<&str> {
        split_cloud(&self.0).map(|(provider, _)| provider)
    }

    /// Returns true if this names the same disk at every boot.
    pub fn is_stable(&self) -> bool {
        self.path().is_none_or(|path| path.starts_with("/dev") && !is_kernel_name(path))
    }

    /// Returns true if both names can mean one disk, as `sdf` and `xvdf` do on AWS's Xen machines.
    pub fn may_equal(&self, other: &Self) -> bool {
        self == other || self.aws_slot().is_some_and(|slot| Some(slot) == other.aws_slot())
    }

    fn aws_slot(&self) -> Option<&str> {
        split_cloud(&self.0).filter(|(provider, _)| *provider == "aws").and_then(|(_, name)| aws_slot(name))
    }

    /// Returns true if the cloud reserves this name for disks that lose their data when the machine stops.
    pub fn is_temporary(&self) -> bool {
        let starts = ["aws:ephemeral", "gcp:local-nvme-ssd-", "gcp:local-ssd-", "azure:local", "azure:resource"];
        self.0.to_str().is_some_and(|name| starts.iter().any(|start| name.starts_with(start)))
    }

    /// Explains that this disk is temporary, to a user who has not accepted that.
    pub fn warn_of_loss(&self) -> String {
        format!(
            "{self} is a temporary disk, whose data is lost when the machine stops; name another disk, or accept that with \
             --temporary-disk"
        )
    }
}

impl TryFrom<PathBuf> for DiskName {
    type Error = String;

    fn try_from(given: PathBuf) -> Result<Self, String> {
        match split_cloud(&given) {
            Some((provider, name)) => Self::in_cloud(provider, name),
            None => Ok(Self(given)),
        }
    }
}

impl fmt::Display for DiskName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}

/// Returns the end of a device name on AWS, such as `f` for `sdf` and `xvdf`.
fn aws_slot(name: &str) -> Option<&str> {
    ["sd", "xvd"].iter().find_map(|start| name.strip_prefix(start))
}

fn split_cloud(name: &Path) -> Option<(&str, &str)> {
    name.to_str()?.split_once(':').filter(|(provider, _)| ["aws", "gcp", "azure"].contains(provider))
}

/// Returns true if a device has the kernel's name, which can belong to another disk after a restart.
pub fn is_kernel_name(device: &Path) -> bool {
    device.to_str().is_some_and(|name| KERNEL_NAMES.iter().any(|start| name.starts_with(start)))
}

/// The directory at which a disk is mounted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct MountPoint(String);

impl MountPoint {
    pub fn path(&self) -> &Path {
        Path::new(&self.0)
    }

    /// Returns the name of the volume under `/dev/mapper`. Names of units contain it without escapes.
    pub fn volume(&self) -> String {
        self.0[1..].replace(['/', '.', '-'], "_")
    }

    /// Returns the name of systemd's mount unit.
    pub fn unit(&self) -> String {
        format!("{}.mount", escape_for_unit(&self.0[1..]))
    }

    /// Refuses a second mount point that would hide this one or have the same volume.
    ///
    /// # Errors
    /// The conflict, and what to do.
    pub fn ensure_apart_from(&self, other: &Self) -> Result<(), String> {
        let conflict = match self.path().starts_with(other.path()) || other.path().starts_with(self.path()) {
            true => "overlap",
            false if self.volume() == other.volume() => "would give their volumes the same name",
            false => return Ok(()),
        };
        Err(format!("the mount points {self} and {other} {conflict}; choose another directory"))
    }

    /// Returns the file name and the text of that drop-in, which are the same for all services.
    pub fn drop_in_of_services(&self) -> (String, String) {
        let unit = self.unit();
        // Without its default dependencies, the service does not delay `multi-user.target`. The last four lines restore the others.
        let text = format!(
            "# keymesh: the service runs only while {self} is mounted.\n[Unit]\nBindsTo={unit}\nAfter={unit}\n\
             DefaultDependencies=no\nRequires=sysinit.target\nAfter=sysinit.target basic.target\n\
             Conflicts=shutdown.target\nBefore=shutdown.target\n"
        );
        (format!("keymesh-{}.conf", self.volume()), text)
    }
}

impl FromStr for MountPoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts: Vec<&str> = text.split('/').filter(|part| !part.is_empty()).collect();
        let clean = format!("/{}", parts.join("/"));
        let is_valid = |part: &&str| is_plain(part, "._-") && !part.starts_with(['.', '-']);
        if !text.starts_with('/') || clean.len() > MAX_MOUNT_POINT || !parts.iter().all(is_valid) {
            return Err(format!(
                "write an absolute path of up to {MAX_MOUNT_POINT} ASCII letters, digits and the characters / . _ -, such as /srv/data"
            ));
        }
        let is_in = |tree: &&str| Path::new(&clean).starts_with(tree);
        if parts.is_empty() || SYSTEM.contains(&clean.as_str()) || SYSTEM_TREES.iter().any(is_in) {
            return Err(format!(
                "the machine needs {clean} while the mesh is down; choose a directory for data, such as /srv/data or /var/lib/postgresql"
            ));
        }
        Ok(Self(clean))
    }
}

impl TryFrom<String> for MountPoint {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for MountPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The name of a systemd service, with its ending.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct ServiceName(String);

impl FromStr for ServiceName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let name = text.strip_suffix(".service").unwrap_or(text);
        let is_other_unit = [".target", ".socket", ".timer", ".mount", ".path"].iter().any(|kind| name.ends_with(kind));
        let is_partial = name.starts_with(['-', '.', '@']) || name.ends_with('@');
        if !is_plain(name, "._-:@") || name.len() > 200 || is_other_unit || is_partial {
            return Err("write the name of one service, such as mysql or postgresql@16-main.service".to_owned());
        }
        if name.starts_with("systemd-") || ["ssh", "sshd", "keymesh-agent", "keymesh-setup"].contains(&name) {
            return Err(format!(
                "the machine needs {name} while the disk is closed; name only services that use its data"
            ));
        }
        Ok(Self(format!("{name}.service")))
    }
}

impl TryFrom<String> for ServiceName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for ServiceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A file system that the agent can make on a new disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FileSystem {
    #[default]
    Ext4,
    Xfs,
}

impl FileSystem {
    /// Returns the program that makes it, and the package of that program in all distributions.
    pub fn maker(self) -> (&'static str, &'static str) {
        match self {
            Self::Ext4 => ("mkfs.ext4", "e2fsprogs"),
            Self::Xfs => ("mkfs.xfs", "xfsprogs"),
        }
    }
}

impl FromStr for FileSystem {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_named = |kind: &Self| kind.to_string().eq_ignore_ascii_case(text);
        [Self::Ext4, Self::Xfs].into_iter().find(is_named).ok_or("write ext4 or xfs")
    }
}

impl fmt::Display for FileSystem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.maker().0.trim_start_matches("mkfs."))
    }
}

/// Escapes a text for the name of a unit, as `systemd-escape` does.
pub fn escape_for_unit(text: &str) -> String {
    let escaped = |(at, byte): (usize, u8)| match byte {
        b'/' => "-".to_owned(),
        b'.' if at > 0 => ".".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b":_".contains(&byte) => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    };
    text.bytes().enumerate().map(escaped).collect()
}

/// Returns true if a text is not empty, and has only ASCII letters, digits and the characters in `others`.
fn is_plain(text: &str, others: &str) -> bool {
    !text.is_empty() && text.chars().all(|letter| letter.is_ascii_alphanumeric() || others.contains(letter))
}

#[cfg(test)]
#[path = "disks_tests.rs"]
mod tests;
