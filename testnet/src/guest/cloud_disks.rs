//! Disks that identify themselves as those of a cloud.
//!
//! QEMU has options for the names of SCSI disks, but not for an NVMe controller's model or its vendor's bytes. So this
//! module changes the controller's Identify data in QEMU's memory, while the guest is paused and before it reads them.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use memchr::memmem;

use super::debian::Machine;
use super::machine::Guest;
use crate::error::{TestnetError, promised};

/// Offsets in the Identify Controller data of NVMe.
const VENDOR: u64 = 0;
const SERIAL: u64 = 4;
const MODEL: u64 = 24;
const MULTIPATH: u64 = 76;
const VENDOR_SPECIFIC: u64 = 3072;

const AMAZON: u16 = 0x1d0f;
const MICROSOFT: u16 = 0x1414;

/// Larger mappings of QEMU contain the guest's memory or translated code.
const LARGEST_HEAP: u64 = 256 << 20;

/// An EBS volume, which has its own controller.
#[derive(Debug, Clone, Copy)]
struct Volume {
    drive: &'static str,
    serial: &'static str,
    /// AWS omits `/dev/` for volumes that are attached at the launch.
    name: &'static str,
}

const SYSTEM: Volume = Volume { drive: "system", serial: "vol0aaaaaaaaaaaaaaa1", name: "xvda" };
const DATA: Volume = Volume { drive: "data", serial: "vol0bbbbbbbbbbbbbbb2", name: "/dev/sdf" };
const OTHER: Volume = Volume { drive: "other", serial: "vol0ccccccccccccccc3", name: "sdg" };

/// The serial number of Azure's only controller.
const AZURE_SERIAL: &str = "SN_00000";

/// The cloud whose disks a machine has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Provider {
    /// EBS volumes on NVMe.
    Aws,
    /// A persistent disk on SCSI.
    Gcp,
    /// Managed disks as the namespaces of one NVMe controller.
    Azure,
}

impl Provider {
    /// Returns the data disk's name in the cloud's launch template.
    pub(crate) fn data_disk(self) -> &'static str {
        match self {
            Self::Aws => DATA.name,
            Self::Gcp => "google-data",
            Self::Azure => "lun0",
        }
    }
}

/// The disks of one machine.
#[derive(Debug)]
pub struct Disks {
    provider: Provider,
    dir: PathBuf,
    has_data: bool,
    has_other: bool,
}

impl Disks {
    /// Returns the disks whose files are in `dir`. Only the system's disk is attached.
    pub(super) fn new(provider: Provider, dir: &Path) -> Self {
        Self { provider, dir: dir.to_owned(), has_data: false, has_other: false }
    }

    /// Attaches the data disk from the next boot.
    pub(crate) fn add_data(&mut self) {
        self.has_data = true;
    }

    /// Attaches another EBS volume from the next boot. It precedes the others on the bus, which changes their numbers.
    /// Returns its file.
    pub(crate) fn add_other(&mut self) -> PathBuf {
        self.has_other = true;
        self.file(OTHER)
    }

    /// Attaches the data disk to the running machine.
    pub(crate) fn attach_data(&mut self, machine: &mut Machine) -> Result<(), TestnetError> {
        self.add_data();
        let guest = &mut machine.guest;
        match self.provider {
            Provider::Aws => {
                guest.control("stop")?;
                guest.control(&format!("device_add {}", DATA.controller()))?;
                DATA.name_in(guest)?;
                guest.control("cont")
            }
            Provider::Gcp => guest.control(&format!("device_add {}", persistent_disk())),
            // QEMU cannot add a namespace later, but it lets the guest attach one.
            Provider::Azure => machine.run("nvme attach-ns /dev/nvme0 --namespace-id=2 --controllers=0").map(drop),
        }
    }

    /// Attaches an empty data disk from the next boot, or that of another machine that is switched off.
    pub(crate) fn add_data_of(&mut self, other: Option<&Self>) -> Result<(), TestnetError> {
        let path = self.file(DATA);
        self.add_data();
        let filled = match other {
            Some(other) => fs::rename(other.file(DATA), &path),
            None => fs::metadata(&path).and_then(|before| File::create(&path)?.set_len(before.len())),
        };
        filled.map_err(TestnetError::io("fill", &path))
    }

    /// Replaces the system's disk by a snapshot of another machine's. Both are switched off.
    pub(crate) fn copy_system_of(&self, other: &Self) -> Result<(), TestnetError> {
        let (from, to) = (other.file(SYSTEM), self.file(SYSTEM));
        super::run(&self.dir.join("commands.log"), "cp", [Path::new("--sparse=always"), &from, &to]).map(drop)
    }

    /// Enlarges the data disk of a machine that is switched off.
    pub(crate) fn grow_data(&self, bytes: u64) -> Result<(), TestnetError> {
        let path = self.file(DATA);
        let grow = |file: File| file.set_len(file.metadata()?.len() + bytes);
        OpenOptions::new().write(true).open(&path).and_then(grow).map_err(TestnetError::io("grow", &path))
    }

    /// Returns the options of QEMU.
    pub(super) fn options(&self) -> Vec<String> {
        let mut devices = Vec::new();
        match self.provider {
            Provider::Aws => devices.extend(self.volumes().map(Volume::controller)),
            Provider::Gcp => {
                devices.extend([SYSTEM.controller(), "virtio-scsi-pci".to_owned()]);
                devices.extend(self.has_data.then(persistent_disk));
            }
            Provider::Azure => devices.extend([
                "nvme-subsys,id=disks".to_owned(),
                format!("nvme,subsys=disks,serial={AZURE_SERIAL}"),
                "nvme-ns,drive=system,nsid=1,shared=false".to_owned(),
                format!("nvme-ns,drive=data,nsid=2,shared=false,detached={}", !self.has_data),
            ]),
        }
        // The host need not sync, because a power cut ends only QEMU.
        let drives = [SYSTEM, DATA, OTHER].map(|volume| {
            format!("if=none,id={},format=raw,cache=unsafe,file={}", volume.drive, self.file(volume).display())
        });
        let drives = drives.into_iter().flat_map(|drive| ["-drive".to_owned(), drive]);
        drives.chain(devices.into_iter().flat_map(|device| ["-device".to_owned(), device])).collect()
    }

    /// Gives the cloud's names to the controllers of a guest that has not started yet.
    pub(super) fn name_all(&self, guest: &mut Guest) -> Result<(), TestnetError> {
        // The monitor answers once QEMU has created the devices.
        guest.control("info status")?;
        match self.provider {
            Provider::Aws => self.volumes().try_for_each(|volume| volume.name_in(guest)),
            Provider::Gcp => Ok(()),
            Provider::Azure => {
                let model = format!("{:40}", "MSFT NVMe Accelerator v1.0");
                let fields = [(VENDOR, &MICROSOFT.to_le_bytes()[..]), (MODEL, model.as_bytes()), (MULTIPATH, &[0])];
                change_identity(guest, AZURE_SERIAL, &fields)
            }
        }
    }

    /// Returns the attached EBS volumes, in their order on the bus.
    fn volumes(&self) -> impl Iterator<Item = Volume> {
        [self.has_other.then_some(OTHER), Some(SYSTEM), self.has_data.then_some(DATA)].into_iter().flatten()
    }

    fn file(&self, volume: Volume) -> PathBuf {
        self.dir.join(volume.drive).with_extension("img")
    }
}

impl Volume {
    fn controller(self) -> String {
        // A kernel that QEMU loads has the index 0.
        let boots = if self.drive == SYSTEM.drive { ",bootindex=1" } else { "" };
        format!("nvme,drive={},serial={}{boots}", self.drive, self.serial)
    }

    fn name_in(self, guest: &Guest) -> Result<(), TestnetError> {
        let (model, name) = (format!("{:40}", "Amazon Elastic Block Store"), format!("{:32}", self.name));
        let vendor = AMAZON.to_le_bytes();
        let fields = [(VENDOR, &vendor[..]), (MODEL, model.as_bytes()), (VENDOR_SPECIFIC, name.as_bytes())];
        change_identity(guest, self.serial, &fields)
    }
}

fn persistent_disk() -> String {
    "scsi-hd,drive=data,vendor=Google,product=PersistentDisk,serial=data,scsi-id=2".to_owned()
}

/// Overwrites fields in the Identify data of the controller with this serial number.
fn change_identity(guest: &Guest, serial: &str, fields: &[(u64, &[u8])]) -> Result<(), TestnetError> {
    let process = PathBuf::from(format!("/proc/{}", guest.pid()));
    let change = || -> io::Result<usize> {
        let memory = OpenOptions::new().read(true).write(true).open(process.join("mem"))?;
        let maps = fs::read_to_string(process.join("maps"))?;
        let found = find(&memory, &maps, format!("{serial:20}QEMU NVMe Ctrl").as_bytes());
        for address in &found {
            fields.iter().try_for_each(|(offset, bytes)| memory.write_all_at(bytes, address - SERIAL + offset))?;
        }
        Ok(found.len())
    };
    let changed = change().map_err(TestnetError::io("change the memory of", &process))?;
    promised!(changed == 1, "QEMU has {changed} NVMe controllers with the serial number {serial}; expected one");
    Ok(())
}

/// Returns the addresses of `needle` in the heaps of a process.
fn find(memory: &File, maps: &str, needle: &[u8]) -> Vec<u64> {
    let heaps = maps.lines().filter_map(|line| {
        let (start, end) = line.split_once(" rw-p ")?.0.split_once('-')?;
        let [start, end] = [start, end].map(|address| u64::from_str_radix(address, 16).ok());
        Some((start?, end? - start?)).filter(|(_, len)| *len <= LARGEST_HEAP)
    });
    let mut found = Vec::new();
    for (start, len) in heaps {
        let mut bytes = vec![0; len as usize];
        // The stack of a thread can disappear in the meantime.
        if memory.read_exact_at(&mut bytes, start).is_ok() {
            found.extend(memmem::find_iter(&bytes, needle).map(|offset| start + offset as u64));
        }
    }
    found
}
