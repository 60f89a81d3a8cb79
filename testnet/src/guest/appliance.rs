//! The appliance in QEMU, with UEFI, Secure Boot and an emulated TPM.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::image::text;
use super::machine::{Guest, add_console};
use super::run;
use crate::error::TestnetError;
use crate::imitated_store::{IN_GUEST, ImitatedStore};
use crate::process::Process;
use crate::testnet::TIMEOUT;
use crate::{topology, wait};

/// Firmware for Secure Boot. Its variables contain no keys yet, so the boot loader enrols those of the image.
const FIRMWARE: &str = "/usr/share/OVMF/OVMF_CODE_4M.secboot.fd";
pub(crate) const VARIABLES: &str = "/usr/share/OVMF/OVMF_VARS_4M.fd";

/// Programs that the machine and its disks need, each with its Debian package.
pub(crate) const NEEDS: &[(&str, &str)] = &[
    ("qemu-system-x86_64", "qemu-system-x86"),
    // Not a program, but found in the same way.
    ("../share/OVMF/OVMF_CODE_4M.secboot.fd", "ovmf"),
    ("swtpm", "swtpm"),
    ("socat", "socat"),
    ("mcopy", "mtools"),
    ("mkfs.vfat", "dosfstools"),
    ("mke2fs", "e2fsprogs"),
    ("sfdisk", "fdisk"),
    ("veritysetup", "cryptsetup-bin"),
    ("mmdebstrap", "mmdebstrap"),
    ("openssl", "openssl"),
];

/// The size of the machine's disk. The image takes a part of it, and the first start uses the rest.
const DISK: &str = "4G";

/// Kernel arguments for emulators, see [`super::image`].
const ARGUMENTS: &str = "type=11,value=io.systemd.stub.kernel-cmdline-extra=no_timer_check norandmaps";

/// The port of the node's HTTPS API in the machine.
pub(crate) const PORT: u16 = 7401;

/// A machine with the appliance on its disk. Firmware variables and the TPM's state survive restarts.
#[derive(Debug)]
pub(crate) struct Appliance {
    /// The address on this machine at which the node's HTTPS API can be reached.
    pub door: SocketAddr,
    /// The only server that the machine reaches.
    pub store: ImitatedStore,
    dir: PathBuf,
    transcript: PathBuf,
    booted: usize,
}

/// A running appliance.
#[derive(Debug)]
pub(crate) struct RunningAppliance {
    pub guest: Guest,
    _tpm: Process,
}

/// A partition of the machine's disk.
#[derive(Debug)]
pub(crate) struct Partition {
    pub uuid: String,
    /// The first byte.
    pub start: u64,
    pub bytes: u64,
}

impl Appliance {
    /// Creates a machine in `dir` with a copy of this image.
    pub fn new(image: &Path, dir: &Path, transcript: &Path) -> Result<Self, TestnetError> {
        let [door] = topology::local_addresses()?;
        let store = ImitatedStore::start().map_err(TestnetError::io("start a store for", dir))?;
        let made = Self { door, store, dir: dir.to_owned(), transcript: transcript.to_owned(), booted: 0 };
        fs::create_dir_all(dir.join("tpm")).map_err(TestnetError::io("make", dir))?;
        run(transcript, "cp", ["--sparse=always", text(image), text(&made.disk())])?;
        run(transcript, "truncate", ["-s", DISK, text(&made.disk())])?;
        fs::copy(VARIABLES, dir.join("variables")).map_err(TestnetError::io("copy", VARIABLES))?;
        Ok(made)
    }

    fn disk(&self) -> PathBuf {
        self.dir.join("disk.raw")
    }

    /// Starts the machine, with further disks that it can only read.
    pub fn boot(&mut self, attached: &[&Path]) -> Result<RunningAppliance, TestnetError> {
        self.booted += 1;
        let dir = self.dir.join(format!("start-{}", self.booted));
        fs::create_dir_all(&dir).map_err(TestnetError::io("make", &dir))?;
        let (tpm, socket) = start_tpm(&self.dir.join("tpm"), &dir)?;
        let mut command = Command::new("qemu-system-x86_64");
        command.args(["-machine", "q35,smm=on", "-accel", "tcg,thread=multi", "-cpu", "max"]);
        command.args(["-smp", "1", "-m", "2048"]);
        command.args(["-nodefaults", "-no-user-config", "-display", "none", "-smbios", ARGUMENTS]);
        // Only the firmware may change its variables.
        command.args(["-global", "driver=cfi.pflash01,property=secure,value=on", "-global", "ICH9-LPC.disable_s3=1"]);
        command.arg("-drive").arg(format!("if=pflash,unit=0,format=raw,readonly=on,file={FIRMWARE}"));
        let variables = self.dir.join("variables");
        command.arg("-drive").arg(format!("if=pflash,unit=1,format=raw,file={}", variables.display()));
        command.arg("-drive").arg(format!("if=virtio,format=raw,file={}", self.disk().display()));
        for disk in attached {
            command.arg("-drive").arg(format!("if=virtio,format=raw,readonly=on,file={}", disk.display()));
        }
        command.arg("-chardev").arg(format!("socket,id=tpm,path={}", socket.display()));
        command.args(["-tpmdev", "emulator,id=tpm0,chardev=tpm", "-device", "tpm-tis,tpmdev=tpm0"]);
        let forwarded = format!(
            "hostfwd=tcp:{}-:{PORT},guestfwd=tcp:{IN_GUEST}:443-cmd:socat - TCP:{}",
            self.door, self.store.address
        );
        command.arg("-netdev").arg(format!("user,id=net,restrict=on,ipv6=off,{forwarded}"));
        command.args(["-device", "virtio-net-pci,netdev=net", "-device", "virtio-rng-pci"]);
        add_console(&mut command, &dir);
        Ok(RunningAppliance { guest: Guest::start(command, &dir)?, _tpm: tpm })
    }

    /// Writes `keymesh.toml` on the boot partition of the stopped machine.
    pub(crate) fn configure(&self, config: &str) -> Result<(), TestnetError> {
        let file = self.dir.join("keymesh.toml");
        fs::write(&file, config).map_err(TestnetError::io("write", &file))?;
        let boot = format!("{}@@{}", self.disk().display(), self.partition("keymesh-boot")?.start);
        run(&self.transcript, "mcopy", ["-o", "-i", &boot, text(&file), "::"]).map(drop)
    }

    /// Creates a disk for cloud-init's data source NoCloud with this configuration.
    pub fn seed(&self, config: &str) -> Result<PathBuf, TestnetError> {
        let (disk, file) = (self.dir.join("seed.img"), self.dir.join("user-data"));
        fs::write(&file, config).map_err(TestnetError::io("write", &file))?;
        run(&self.transcript, "mkfs.vfat", ["-C", "-n", "CIDATA", text(&disk), "1440"])?;
        run(&self.transcript, "mcopy", ["-i", text(&disk), text(&file), "::"])?;
        Ok(disk)
    }

    /// Returns the partition with this label.
    pub fn partition(&self, label: &str) -> Result<Partition, TestnetError> {
        let table = run(&self.transcript, "sfdisk", ["--json", text(&self.disk())])?.printed().value;
        let mut partitions = table["partitiontable"]["partitions"].as_array().into_iter().flatten();
        let found = partitions.find(|partition| partition["name"] == label);
        let found = found.ok_or_else(|| TestnetError::Unexpected(format!("there is no partition {label}: {table}")))?;
        let sectors = |field: &str| found[field].as_u64().unwrap_or_default() * 512;
        let uuid = found["uuid"].as_str().unwrap_or_default().replace('-', "").to_lowercase();
        Ok(Partition { uuid, start: sectors("start"), bytes: sectors("size") })
    }

    /// Returns the first bytes of a partition.
    pub fn head(&self, partition: &Partition, len: usize) -> Result<Vec<u8>, TestnetError> {
        let (path, mut bytes) = (self.disk(), vec![0; len]);
        let read = File::open(&path).and_then(|file| file.read_exact_at(&mut bytes, partition.start));
        read.map_err(TestnetError::io("read", path)).map(|()| bytes)
    }

    /// Checks that the root of a version is exactly as it was built. Its partitions' ids are the hash of its content.
    ///
    /// # Errors
    /// [`TestnetError::Command`] if it was changed.
    pub(crate) fn verify_root(&self, version: &str) -> Result<(), TestnetError> {
        let (data, hashes) = (format!("keymesh_{version}"), format!("keymesh_{version}_verity"));
        let mut files = Vec::new();
        let mut hash = String::new();
        for label in [&data, &hashes] {
            let partition = self.partition(label)?;
            let file = self.dir.join(label);
            let (from, to) = (format!("if={}", self.disk().display()), format!("of={}", file.display()));
            let place = [format!("skip={}", partition.start >> 20), format!("count={}", partition.bytes >> 20)];
            run(&self.transcript, "dd", [from.as_str(), &to, "bs=1M", "conv=sparse", &place[0], &place[1]])?;
            hash.push_str(&partition.uuid);
            files.push(file);
        }
        run(&self.transcript, "veritysetup", ["verify", text(&files[0]), text(&files[1]), &hash]).map(drop)
    }
}

/// Starts an emulated TPM with its state in `state`. It ends with the machine. Returns it with its socket.
pub(crate) fn start_tpm(state: &Path, dir: &Path) -> Result<(Process, PathBuf), TestnetError> {
    let socket = dir.join("tpm");
    let mut command = Command::new("swtpm");
    command.args(["socket", "--tpm2", "--log", "level=0"]);
    command.arg("--tpmstate").arg(format!("dir={}", state.display()));
    command.arg("--ctrl").arg(format!("type=unixio,path={}", socket.display()));
    let mut process = Process::spawn("tpm", command, &dir.join("tpm.log"))?;
    wait::until("the socket of swtpm", TIMEOUT, || {
        process.expect_running()?;
        Ok(if socket.exists() { Ok(()) } else { Err("no socket".to_owned()) })
    })?;
    Ok((process, socket))
}

/// Returns the invite that a new node prints on the console, as JSON.
pub fn invite(console: &str) -> Option<Value> {
    console.lines().find_map(|line| serde_json::from_str(line.get(line.find("{\"")?..)?.trim()).ok())
}
