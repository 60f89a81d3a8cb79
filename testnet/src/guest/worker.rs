//! Workers of Kubernetes with the real kubelet, containerd and dm-crypt. Disks are plugged into them while they run.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};

use super::debian::{Machine, System};
use super::image::text;
use super::machine::{closed_network, forwarded};
use super::{base, run};
use crate::binaries::workspace;
use crate::error::TestnetError;

const PACKAGES: &str = "initramfs-tools,busybox,containerd,runc,sqlite3";

/// A worker, which reaches some services of the host at their own addresses on loopback.
#[derive(Debug)]
pub(crate) struct WorkerGuest {
    pub name: &'static str,
    pub machine: Machine,
    /// The files of the disks that are plugged in.
    disks: Vec<PathBuf>,
}

/// The system from which workers boot.
#[derive(Debug)]
pub(crate) struct WorkerSystem {
    system: System,
    services: Vec<SocketAddr>,
    dir: PathBuf,
    transcript: PathBuf,
}

impl WorkerSystem {
    /// Installs a system in `dir`, with an image of this `proxy`, and with `files` in `/root`.
    pub fn install(
        dir: &Path,
        proxy: &Path,
        files: &[PathBuf],
        services: &[SocketAddr],
        transcript: &Path,
    ) -> Result<Self, TestnetError> {
        let archive = base::build("worker", PACKAGES, transcript)?;
        let (layer, script) =
            (format!("SYSTEM={}", text(&archive.with_file_name("csi-system-1.tar"))), workspace().join(".ci/image"));
        let built = run(transcript, "env", [&layer, text(&script), "csi", text(proxy), text(dir)])?;
        let image = PathBuf::from(String::from_utf8_lossy(&built.stdout).lines().next().unwrap_or_default());
        let relays =
            services.iter().enumerate().map(|(number, service)| format!("{}={}", service.port(), forwarded(number)));
        let commands = format!("relays='{}'\n{}", Vec::from_iter(relays).join(" "), include_str!("worker_system.sh"));
        let system = System::install_from(&archive, &commands, dir, &[files, &[image]].concat(), transcript)?;
        Ok(Self { system, services: services.to_vec(), dir: dir.to_owned(), transcript: transcript.to_owned() })
    }

    /// Starts a new worker, and does not wait.
    pub fn boot(&self, name: &'static str) -> Result<WorkerGuest, TestnetError> {
        run(
            &self.transcript,
            "cp",
            [Path::new("--sparse=always"), &self.system.disk, &self.dir.join(format!("{name}.img"))],
        )?;
        Ok(WorkerGuest { name, machine: self.start(name, name)?, disks: Vec::new() })
    }

    /// Cuts a worker's power, and starts it again with its disks.
    pub(crate) fn reboot(
        &self,
        WorkerGuest { name, machine, disks }: WorkerGuest,
    ) -> Result<WorkerGuest, TestnetError> {
        machine.guest.cut_power();
        let mut worker = WorkerGuest { name, machine: self.start(name, &format!("{name}-again"))?, disks: Vec::new() };
        worker.machine.wait_ready()?;
        disks.iter().try_for_each(|disk| worker.plug(disk).map(drop))?;
        Ok(worker)
    }

    fn start(&self, name: &str, logs: &str) -> Result<Machine, TestnetError> {
        let (mut command, dir) =
            (self.system.emulator(&format!("systemd.hostname={name} mitigations=off")), self.dir.join(logs));
        fs::create_dir_all(&dir).map_err(TestnetError::io("make", &dir))?;
        command.arg("-drive").arg(format!("if=virtio,format=raw,cache=unsafe,file={}/{name}.img", self.dir.display()));
        command.arg("-netdev").arg(closed_network(&self.services));
        command.args(["-device", "virtio-net-pci,netdev=net,romfile=", "-device", "virtio-scsi-pci"]);
        Machine::start(command, Ipv4Addr::new(10, 0, 2, 15), &dir, &self.transcript)
    }
}

impl WorkerGuest {
    /// Plugs in the disk with this file, and returns its device once that exists.
    pub(crate) fn plug(&mut self, disk: &Path) -> Result<String, TestnetError> {
        let (guest, id) = (&mut self.machine.guest, world_wide_name(disk));
        guest.control(&format!(
            "drive_add 0 if=none,id=drive-{id},format=raw,cache=unsafe,file.locking=off,file.filename={}",
            disk.display()
        ))?;
        guest.control(&format!("device_add scsi-hd,id=disk-{id},drive=drive-{id},wwn={id}"))?;
        self.disks.push(disk.to_owned());
        let device = format!("/dev/disk/by-id/wwn-{id}");
        self.machine.run(&format!("udevadm wait --timeout 120 {device}")).map(|_| device)
    }

    pub(crate) fn unplug(&mut self, disk: &Path) -> Result<(), TestnetError> {
        self.disks.retain(|other| other != disk);
        self.machine.guest.control(&format!("device_del disk-{}", world_wide_name(disk)))
    }

    /// Enlarges a disk to a size such as `128M`.
    pub(crate) fn grow(&mut self, disk: &Path, size: &str) -> Result<(), TestnetError> {
        self.machine.guest.control(&format!("block_resize drive-{} {size}", world_wide_name(disk)))
    }

    /// Runs a command in the container with this name, as soon as that runs. Returns its output.
    pub(crate) fn exec(&mut self, container: &str, command: &str) -> Result<String, TestnetError> {
        let script = format!(
            r#"ctr() {{ command ctr -n k8s.io "$@"; }}
all() {{ ctr containers list -q 'labels."io.kubernetes.container.name"=={container}'; }}
until id=$(ctr tasks list | grep RUNNING | grep -oFf <(all)); do sleep 3; done 2>/dev/null
ctr tasks exec --exec-id $RANDOM $id {command}"#
        );
        Ok(self.machine.run(&script)?.trim().to_owned())
    }
}

fn world_wide_name(disk: &Path) -> String {
    format!("0x5{}", &data_encoding::HEXLOWER.encode(&Sha256::digest(text(disk)))[..15])
}
