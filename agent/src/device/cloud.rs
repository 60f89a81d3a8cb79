//! Finds disks by the names that a cloud's template gives them.
//!
//! The kernel numbers disks in the order in which they appear. The template's name is only in the disk's identification, from
//! which each cloud's own udev rules make links. Many images lack these rules, so this reads sysfs and asks NVMe controllers.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use keymesh_client::disks::DiskName;
use serde_json::Value;

/// The length of an answer to NVMe's command Identify.
const IDENTITY: usize = 4096;
/// The offsets of the vendor's own bytes in the identities of a controller and of a namespace.
const OF_CONTROLLER: usize = 3072;
const OF_NAMESPACE: usize = 384;

/// A disk that a cloud has attached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloudDisk {
    pub device: PathBuf,
    /// Its names, as in `aws:sdf`.
    pub names: Vec<String>,
    /// True if it loses its data when the machine stops. `None` if the disk does not show that.
    pub is_temporary: Option<bool>,
}

/// The disks of a machine that have a cloud's name.
#[derive(Debug, Default)]
pub struct CloudDisks {
    disks: Vec<CloudDisk>,
    /// The errors of disks whose names could not be read.
    errors: Vec<String>,
}

/// Returns the identity of a device's namespace with this id, or of its controller for 0.
type Identify<'i> = &'i dyn Fn(&Path, u32) -> io::Result<Vec<u8>>;

impl CloudDisks {
    /// Examines the disks of this machine.
    pub fn read() -> Self {
        Self::in_sysfs(Path::new("/sys/block"), &identify)
    }

    fn in_sysfs(block: &Path, identify: Identify<'_>) -> Self {
        let mut all = Self::default();
        let mut entries: Vec<PathBuf> =
            fs::read_dir(block).into_iter().flatten().flatten().map(|it| it.path()).collect();
        entries.sort();
        // With multipath, each path to a namespace is a hidden device.
        for sysfs in entries.iter().filter(|sysfs| attribute(sysfs, "hidden") != "1") {
            let device = Path::new("/dev").join(sysfs.file_name().unwrap_or_default());
            let found = match attribute(sysfs, "nsid").parse() {
                Ok(namespace) => nvme(sysfs, namespace, |id| identify(&device, id)),
                Err(_) => Ok(xen(sysfs).or_else(|| google_scsi(sysfs)).or_else(|| azure_scsi(sysfs))),
            };
            match found {
                Ok(Some((names, is_temporary))) => all.disks.push(CloudDisk { device, names, is_temporary }),
                Ok(None) => {}
                Err(error) => all.errors.push(format!("cannot read the name of {}: {error}", device.display())),
            }
        }
        all
    }

    /// Returns the disks with this name. There are none until the cloud has attached it.
    pub fn named(&self, name: &DiskName) -> Vec<&CloudDisk> {
        self.disks.iter().filter(|disk| disk.names.contains(&name.to_string())).collect()
    }

    /// Returns the disk that a device is, or is a partition of.
    pub fn containing(&self, device: &Path) -> Option<&CloudDisk> {
        let sysfs = super::sysfs(super::number(device)?).canonicalize().ok()?;
        let whole = if sysfs.join("partition").exists() { sysfs.parent()? } else { &sysfs };
        self.disks.iter().find(|disk| disk.device.file_name() == whole.file_name())
    }

    /// Lists the names that exist, for a user who looks for another one.
    pub fn describe(&self) -> String {
        let named =
            self.disks.iter().filter_map(|disk| Some(format!("{} ({})", disk.names.first()?, disk.device.display())));
        let found = match named.collect::<Vec<_>>().join(", ") {
            names if names.is_empty() => "found no disk with a cloud's name".to_owned(),
            names => format!("found {names}"),
        };
        [vec![found], self.errors.clone()].concat().join("; ")
    }
}

/// The names of a disk, and whether it is temporary.
type Names = (Vec<String>, Option<bool>);

fn nvme(sysfs: &Path, namespace: u32, identify: impl Fn(u32) -> io::Result<Vec<u8>>) -> io::Result<Option<Names>> {
    let of_aws = || identify(0).map(|bytes| text(&bytes[OF_CONTROLLER..OF_CONTROLLER + 32]));
    let aws = |name: &str| format!("aws:{}", name.trim_start_matches("/dev/"));
    let of_namespace = || identify(namespace).map(|bytes| text(&bytes[OF_NAMESPACE..]));
    // Azure writes `type=data,lun=0,name=…`.
    let of_azure = |field: &str| {
        let value = |text: String| text.split(',').find_map(|pair| pair.strip_prefix(field)?.parse::<u32>().ok());
        of_namespace().map(value)
    };
    let model = attribute(sysfs, "device/model");
    let (names, is_temporary) = match model.as_str() {
        "Amazon Elastic Block Store" => (vec![aws(&of_aws()?)], false),
        // `ephemeral0:sdb`, or `ephemeral0:none` if the template does not map the disk.
        "Amazon EC2 NVMe Instance Storage" => {
            (of_aws()?.split(':').filter(|name| *name != "none").map(aws).collect(), true)
        }
        "nvme_card-pd" => {
            let fields: Value = serde_json::from_str(&of_namespace()?).unwrap_or_default();
            (Vec::from_iter(fields["device_name"].as_str().map(|name| format!("gcp:{name}"))), false)
        }
        "MSFT NVMe Accelerator v1.0" => {
            // The system's disk is namespace 1.
            let lun = of_azure("lun=")?.or(namespace.checked_sub(2));
            (Vec::from_iter(lun.map(|lun| format!("azure:lun{lun}"))), false)
        }
        _ if model.starts_with("Microsoft NVMe Direct Disk") => {
            (Vec::from_iter(of_azure("index=")?.map(|index| format!("azure:local{index}"))), true)
        }
        _ => {
            let controller =
                model.strip_prefix("nvme_card").and_then(|digits| format!("0{digits}").parse::<u32>().ok());
            let Some(index) = controller.and_then(|number| number.checked_add(namespace)?.checked_sub(1)) else {
                return Ok(None);
            };
            (vec![format!("gcp:local-nvme-ssd-{index}")], true)
        }
    };
    Ok(Some((names, Some(is_temporary))))
}

/// Names a disk of AWS on Xen by the number that the host gave it, because some kernels shift the letters.
fn xen(sysfs: &Path) -> Option<Names> {
    let number: u32 = attribute(sysfs, "device/nodename").strip_prefix("device/vbd/")?.parse().ok()?;
    let (disk, partition) = match (number >> 8, number & 0xff) {
        (202 | 8, minor) => (minor / 16, minor % 16),
        (65, minor) => (16 + minor / 16, minor % 16),
        (extended, partition) => (extended.checked_sub(1 << 20).filter(|disk| *disk < 26 * 27)?, partition),
    };
    let letter = |index: u32| char::from(b'a' + (index % 26) as u8);
    let mut name: String = (disk / 26).checked_sub(1).into_iter().chain([disk]).map(letter).collect();
    name.extend((partition > 0).then(|| partition.to_string()));
    Some((vec![format!("aws:sd{name}"), format!("aws:xvd{name}")], None))
}

fn google_scsi(sysfs: &Path) -> Option<Names> {
    let is_temporary = match [attribute(sysfs, "device/vendor"), attribute(sysfs, "device/model")].join(" ").as_str() {
        "Google PersistentDisk" => false,
        "Google EphemeralDisk" => true,
        _ => return None,
    };
    let page = |name: &str| fs::read(sysfs.join("device").join(name)).ok()?.get(4..).map(<[u8]>::to_vec);
    let name =
        page("vpd_pg83").and_then(|page| vendors_id(&page)).or_else(|| page("vpd_pg80").map(|serial| text(&serial)));
    Some((Vec::from_iter(name.map(|name| format!("gcp:{name}"))), Some(is_temporary)))
}

/// Returns the vendor's own id among the designators of a SCSI disk.
fn vendors_id(mut designators: &[u8]) -> Option<String> {
    while let [_, kind, _, length, rest @ ..] = designators {
        let (id, others) = rest.split_at_checked(usize::from(*length))?;
        if kind & 0x3f == 0 {
            return Some(text(id));
        }
        designators = others;
    }
    None
}

/// Names a SCSI disk of Azure by its controller, because the system's disk has LUN 0, too.
fn azure_scsi(sysfs: &Path) -> Option<Names> {
    let address = sysfs.join("device").canonicalize().ok()?;
    let lun: u32 = address.file_name()?.to_str()?.rsplit_once(':')?.1.parse().ok()?;
    let controller = address.ancestors().map(|at| attribute(at, "device_id")).find(|id| !id.is_empty())?;
    let is = |start: &str| controller.starts_with(start);
    if is("{f8b3781b") || is("{f8b3781c") || is("{f8b3781d") {
        return Some((vec![format!("azure:lun{lun}")], Some(false)));
    }
    (is("{00000000-0001") || is("{f8b3781a") && lun == 1).then(|| (vec!["azure:resource".to_owned()], Some(true)))
}

fn attribute(sysfs: &Path, name: &str) -> String {
    text(&fs::read(sysfs.join(name)).unwrap_or_default())
}

/// Reads a text that ends at a zero, or is padded with spaces. Leaves out what a terminal should not get.
fn text(bytes: &[u8]) -> String {
    let printable = bytes.iter().take_while(|byte| **byte != 0).filter(|byte| (b' '..=b'~').contains(byte));
    printable.map(|byte| char::from(*byte)).collect::<String>().trim().to_owned()
}

#[allow(unsafe_code)] // The standard library has no `ioctl`.
fn identify(device: &Path, namespace: u32) -> io::Result<Vec<u8>> {
    /// `NVME_IOCTL_ADMIN_CMD` in `linux/nvme_ioctl.h`.
    const ADMIN_COMMAND: u32 = 0xC048_4E41;
    const IDENTIFY: u8 = 6;

    /// `struct nvme_passthru_cmd`.
    #[repr(C)]
    #[derive(Default)]
    struct Command {
        opcode: u8,
        flags: [u8; 3],
        namespace: u32,
        unused: [u64; 2],
        address: u64,
        metadata_length: u32,
        length: u32,
        /// 1 for the controller, and 0 for the namespace.
        subject: u32,
        rest: [u32; 7],
    }
    const _: () = assert!(size_of::<Command>() == 0x48);

    let (file, mut bytes) = (File::open(device)?, vec![0; IDENTITY]);
    let (address, length, subject) = (bytes.as_mut_ptr() as u64, IDENTITY as u32, u32::from(namespace == 0));
    let mut command = Command { opcode: IDENTIFY, namespace, address, length, subject, ..Command::default() };
    // SAFETY: the structure is the one that this call takes, and the kernel writes at most `length` bytes to `bytes`.
    match unsafe { libc::ioctl(file.as_raw_fd(), ADMIN_COMMAND as _, &raw mut command) } {
        0 => Ok(bytes),
        ..0 => Err(io::Error::last_os_error()),
        status => Err(io::Error::other(format!("the controller answers with status {status:#x}"))),
    }
}

#[cfg(test)]
#[path = "cloud_tests.rs"]
mod tests;
