//! Machines as a cloud launches them: Debian with cloud-init and without the agent, with user data and a data disk.
//!
//! Their network has no route out. The console shows the journal, and the socket `root-shell` is a shell for people.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::cloud_disks::{Disks, Provider};
use super::debian::{Machine, commands_service};
use super::image::{UNLOADED, text};
use super::{Family, base, run};
use crate::error::TestnetError;
use crate::process::Process;

/// Increase this number when `cloud_system.sh` changes, so that no guest uses an outdated image.
const EDITION: u32 = 2;

/// The identifier in the partition table of the system's disk. Device names change when disks are added.
const DISK_ID: &str = "6b65796d";

const ARGUMENTS: &str = "rootwait rw console=ttyS0 quiet no_timer_check norandmaps mitigations=off cryptomgr.notests \
    systemd.journald.forward_to_console=1";

/// The start of the partition for `/boot` in MiB, in a machine with an initramfs.
const BOOT_START: u64 = 901;

/// Lets a machine boot through a small initramfs, which the machine can rebuild.
const WITH_INITRAMFS: &str =
    "printf '%s\\n' MODULES=list COMPRESSLEVEL=1 RESUME=none >/etc/initramfs-tools/conf.d/guest
echo update_initramfs=yes >/etc/initramfs-tools/update-initramfs.conf
update-initramfs -c -k \"$(ls /lib/modules)\"
";

/// The host's end of the machine's network cable.
const TAP: &str = "cloud";

const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 15);

/// The socket of the shell for people.
const ROOT_SHELL: &str = "root-shell";

/// The image from which machines are launched.
#[derive(Debug)]
pub struct CloudImage {
    dir: PathBuf,
}

/// The settings of a launch.
#[derive(Debug)]
pub struct Template<'a> {
    /// On Google Cloud, the machine has no cloud-init, and runs the user data as a startup script.
    pub provider: Provider,
    pub user_data: &'a [u8],
    /// Further files of the image, with paths relative to its root.
    pub files: &'a [(&'a str, &'a [u8])],
    /// Commands that change the image before the launch.
    pub commands: &'a str,
    /// True if it boots through an initramfs on a separate partition. A restart then ends QEMU.
    pub has_initramfs: bool,
}

/// The disks of a launched machine, which remain between its boots.
#[derive(Debug)]
pub struct CloudMachine {
    pub disks: Disks,
    kernel: PathBuf,
    has_initramfs: bool,
    dir: PathBuf,
    transcript: PathBuf,
    boots: usize,
}

/// Creates the machines' network in the caller's network namespace. The host gets these addresses in 10.0.2.0/24.
pub fn create_network(addresses: &[Ipv4Addr], transcript: &Path) -> Result<(), TestnetError> {
    let mut script = format!("ip link set lo up\nip tuntap add {TAP} mode tap\nip link set {TAP} up");
    script.extend(addresses.iter().map(|address| format!("\nip addr add {address}/24 dev {TAP}")));
    run(transcript, "sh", ["-ec", &script]).map(drop)
}

/// Gives initramfs images an address by DHCP, in the caller's network namespace. `dir` receives the server's files.
pub fn serve_addresses(dir: &Path) -> Result<Process, TestnetError> {
    let mut command = Command::new("dnsmasq");
    command.args([
        "--no-daemon",
        "--user=root",
        "--port=0",
        "--bind-dynamic",
        "--no-ping",
        "--conf-file=/dev/null",
        "--leasefile-ro",
    ]);
    command.args([format!("--interface={TAP}"), format!("--dhcp-range={ADDRESS},{ADDRESS},255.255.255.0")]);
    Process::spawn("dhcp", command, &dir.join("dhcp.log"))
}

impl CloudImage {
    /// Returns the image. Builds it first if it does not exist, which needs Debian's package servers.
    pub fn build(transcript: &Path) -> Result<Self, TestnetError> {
        let archive = base::archive(Family::InitramfsTools, transcript)?;
        let dir = archive.with_extension(format!("cloud-{EDITION}"));
        if !dir.exists() {
            eprintln!("building a Debian system with cloud-init (only once)");
            let folder = archive.parent().unwrap_or(Path::new("/"));
            let draft = tempfile::tempdir_in(folder).map_err(TestnetError::io("make a directory in", folder))?;
            let script = include_str!("cloud_system.sh");
            run(transcript, "unshare", ["--mount", "sh", "-ec", script, text(draft.path()), text(&archive), DISK_ID])?;
            fs::rename(draft.keep(), &dir).map_err(TestnetError::io("place", &dir))?;
        }
        Ok(Self { dir })
    }

    /// Returns the directory of an apt repository with `cryptsetup-bin`, `systemd-cryptsetup` and `curl`.
    pub fn repository(&self) -> PathBuf {
        self.dir.join("repository")
    }

    /// Creates a machine's disks in `dir`. Its data disk contains random bytes, and is not attached yet.
    pub fn launch(&self, template: &Template<'_>, dir: &Path, transcript: &Path) -> Result<CloudMachine, TestnetError> {
        let network = format!("[Match]\nName=e*\n\n[Network]\nAddress={ADDRESS}/24\nLinkLocalAddressing=no\n");
        let service = commands_service();
        let mut files = vec![
            ("etc/systemd/network/cloud.network", network.as_bytes()),
            ("etc/systemd/system/guest-commands.service", service.as_bytes()),
            ("etc/modprobe.d/guest.conf", UNLOADED.as_bytes()),
        ];
        let mut commands = "systemctl enable guest-commands.service root-shell.service\n".to_owned();
        commands.push_str(if template.has_initramfs {
            WITH_INITRAMFS
        } else {
            "dpkg --purge cryptsetup-initramfs cryptsetup\n"
        });
        if template.provider == Provider::Gcp {
            files.push(("var/lib/startup-script", template.user_data));
            commands.push_str("dpkg --purge cloud-init\nsystemctl enable startup-script.service\n");
        } else {
            files.push(("var/lib/cloud/seed/nocloud/user-data", template.user_data));
            files.push(("var/lib/cloud/seed/nocloud/meta-data", b"instance-id: guest\n"));
        }
        commands.push_str(template.commands);
        for (name, content) in files.iter().chain(template.files) {
            let path = dir.join("files").join(name);
            let folder = path.parent().unwrap_or(dir);
            fs::create_dir_all(folder).map_err(TestnetError::io("make", folder))?;
            fs::write(&path, content).map_err(TestnetError::io("write", &path))?;
        }
        let (image, script) = (self.dir.join("system.img"), include_str!("cloud_launch.sh"));
        run(transcript, "unshare", ["--mount", "--wd", text(dir), "sh", "-ec", script, text(&image), &commands])?;
        if template.has_initramfs {
            let (script, start) = (include_str!("cloud_boot_partition.sh"), BOOT_START.to_string());
            run(transcript, "unshare", ["--mount", "--wd", text(dir), "sh", "-ec", script, DISK_ID, &start])?;
        }
        Ok(CloudMachine {
            has_initramfs: template.has_initramfs,
            disks: Disks::new(template.provider, dir),
            kernel: self.dir.join("kernel"),
            dir: dir.to_owned(),
            transcript: transcript.to_owned(),
            boots: 0,
        })
    }
}

impl CloudMachine {
    /// Switches the machine on, with further kernel arguments, and does not wait. The caller must be in the namespace of
    /// [`create_network`]. Each boot has its own directory for the console's log.
    pub fn boot(&mut self, arguments: &str) -> Result<Machine, TestnetError> {
        self.boots += 1;
        let dir = self.dir.join(format!("boot-{}", self.boots));
        fs::create_dir_all(&dir).map_err(TestnetError::io("make", &dir))?;
        let mut command = Command::new("qemu-system-x86_64");
        command.args(["-accel", "tcg,thread=multi", "-cpu", "max", "-smp", "1", "-m", "768"]);
        // Start paused, until the disks have their names.
        command.args(["-nodefaults", "-no-user-config", "-display", "none", "-S"]);
        command.arg("-kernel").arg(&self.kernel);
        if self.has_initramfs {
            // Read it from the disk, as a boot loader would.
            let (disk, initramfs) =
                (format!("{}/system.img?offset={}", text(&self.dir), BOOT_START << 20), self.dir.join("initramfs"));
            let script = r#"name=$(debugfs -R 'ls -p' "$0" | grep -o 'initrd.img-[^/]*amd64/'); debugfs -R "dump ${name%/} $1" "$0""#;
            run(&self.transcript, "sh", ["-ec", script, &disk, text(&initramfs)])?;
            command.arg("-no-reboot").arg("-initrd").arg(initramfs);
        }
        command.arg("-append").arg(format!("root=PARTUUID={DISK_ID}-01 {ARGUMENTS} {arguments}"));
        command.arg("-netdev").arg(format!("tap,id=net,ifname={TAP},script=no,downscript=no,vnet_hdr=off"));
        command.args(["-device", "virtio-net-pci,netdev=net,romfile=", "-device", "virtio-rng-pci"]);
        command.args(self.disks.options());
        let shell = format!("socket,id=root,path={},server=on,wait=off", self.root_shell().display());
        command.args(["-chardev", &shell, "-device", "isa-serial,chardev=root,index=2"]);
        let mut machine = Machine::start(command, ADDRESS, &dir, &self.transcript)?;
        self.disks.name_all(&mut machine.guest)?;
        machine.guest.control("cont")?;
        Ok(machine)
    }

    /// Returns the socket of a root shell in the running machine.
    pub fn root_shell(&self) -> PathBuf {
        self.dir.join(ROOT_SHELL)
    }
}
