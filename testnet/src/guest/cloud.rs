//! Machines as a cloud launches them: with cloud-init, an SSH server and PostgreSQL, without the agent, with user data and a data disk.
//!
//! Their network has no route out. The socket `root-shell` is a shell for people.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::cloud_disks::{Disks, Provider};
use super::debian::{Machine, commands_service};
use super::image::{UNLOADED, text};
use super::{Family, base, run};
use crate::error::TestnetError;
use crate::packages;
use crate::process::Process;

/// Increase this number when `cloud_system.sh` or `cloud_layout.sh` changes, so that no guest uses an outdated image.
const EDITION: u32 = 3;

/// The id of the root's partition. Device names change when disks are added.
pub(crate) const ROOT_PARTITION: &str = "44444444-4444-4444-8444-444444444444";

const ARGUMENTS: &str =
    "console=ttyS0 quiet no_timer_check norandmaps mitigations=off cryptomgr.notests init_on_alloc=0 lsm=yama";

/// Turns Debian's image into one like Ubuntu's, whose GRUB loads no initramfs while `GRUB_FORCE_PARTUUID` is set.
const LIKE_UBUNTU: &str = r#"dpkg --purge cloud-initramfs-growroot
sed -i 's/,x-systemd.growfs//' /etc/fstab
mkdir -p /etc/default/grub.d
echo export GRUB_FORCE_PARTUUID=yes >/etc/default/grub.d/40-force-partuuid.cfg
sed -i 's/if test -n "${initrd}" ;/if test -n "${initrd}" -a -z "$GRUB_FORCE_PARTUUID" ;/' /etc/grub.d/10_linux
sed -i '/^\sinitrd\s/d; s/ ro / ro rootwait /' /boot/grub/grub.cfg
"#;

/// Does what Google's guest agent does instead of cloud-init.
const WITHOUT_CLOUD_INIT: &str = "dpkg --purge cloud-init\nsystemctl enable startup-script.service\nuseradd debian\n";

/// Lets the agent rebuild the initramfs.
const WITH_UPDATES: &str = "echo update_initramfs=yes >/etc/initramfs-tools/update-initramfs.conf\n";

/// The file with the key for SSH, in the machine's directory.
const SSH_KEY: &str = "ssh-key";

/// The host's end of the machine's network cable.
const TAP: &str = "cloud";

const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 15);

/// The socket of the shell for people.
const ROOT_SHELL: &str = "root-shell";

/// The stock image whose disk layout and boot a guest imitates. All guests consist of Debian's packages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stock {
    /// One ext4 root, which the initramfs grows before any user data runs.
    Debian,
    /// Ubuntu 22.04: one ext4 root, which boots without an initramfs, and which cloud-init grows.
    Ubuntu,
    /// RHEL 9 on AWS: dracut, a separate `/boot`, an XFS root that cloud-init grows, and SELinux in permissive mode.
    Rhel,
}

/// The image from which machines are launched.
#[derive(Debug)]
pub(crate) struct CloudImage {
    stock: Stock,
    dir: PathBuf,
}

/// The settings of a launch.
#[derive(Debug)]
pub(crate) struct Template<'a> {
    /// On Google Cloud, Debian's image has no cloud-init, and runs the user data as a startup script.
    pub provider: Provider,
    pub user_data: &'a [u8],
    /// Further files of the image, with paths relative to its root.
    pub files: &'a [(&'a str, &'a [u8])],
    /// Commands that change the image before the launch.
    pub commands: &'a str,
    /// True if GRUB boots it, and a restart ends QEMU. Otherwise, QEMU loads the image's kernel and initramfs, and the console also
    /// shows the journal.
    pub uses_grub: bool,
    /// The number of bytes by which the system's disk is larger than the image.
    pub spare_bytes: u64,
}

/// The disks of a launched machine, which remain between its boots.
#[derive(Debug)]
pub(crate) struct CloudMachine {
    pub disks: Disks,
    /// The directory with the kernel and the initramfs, unless GRUB boots the machine.
    boots_from: Option<PathBuf>,
    dir: PathBuf,
    transcript: PathBuf,
    boots: usize,
}

/// Creates the machines' network in the caller's network namespace. The host gets these addresses in 10.0.2.0/24.
pub(crate) fn create_network(addresses: &[Ipv4Addr], transcript: &Path) -> Result<(), TestnetError> {
    let mut script = format!("ip link set lo up\nip tuntap add {TAP} mode tap\nip link set {TAP} up");
    script.extend(addresses.iter().map(|address| format!("\nip addr add {address}/24 dev {TAP}")));
    run(transcript, "sh", ["-ec", &script]).map(drop)
}

/// Gives initramfs images an address by DHCP, in the caller's network namespace. `dir` receives the server's files.
pub(crate) fn serve_addresses(dir: &Path) -> Result<Process, TestnetError> {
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
    pub fn build(stock: Stock, transcript: &Path) -> Result<Self, TestnetError> {
        let (family, layout, packages) = match stock {
            Stock::Debian | Stock::Ubuntu => (Family::InitramfsTools, "debian", "cloud-initramfs-growroot"),
            Stock::Rhel => {
                packages::ensure("mkfs.xfs", "xfsprogs")?;
                (Family::Dracut, "rhel", "xfsprogs grub-pc-bin selinux-policy-default policycoreutils selinux-utils")
            }
        };
        let archive = base::archive(family, transcript)?;
        let dir = archive.with_extension(format!("cloud-{EDITION}"));
        if !dir.exists() {
            eprintln!("building a Debian system with cloud-init (only once)");
            let folder = archive.parent().unwrap_or(Path::new("/"));
            let draft = tempfile::tempdir_in(folder).map_err(TestnetError::io("make a directory in", folder))?;
            let script = include_str!("cloud_system.sh");
            run(transcript, "unshare", ["--mount", "sh", "-ec", script, text(draft.path()), text(&archive), packages])?;
            let script = include_str!("cloud_layout.sh");
            run(
                transcript,
                "unshare",
                ["--mount", "sh", "-ec", script, text(draft.path()), layout, ROOT_PARTITION, ARGUMENTS],
            )?;
            fs::rename(draft.keep(), &dir).map_err(TestnetError::io("place", &dir))?;
        }
        Ok(Self { stock, dir })
    }

    /// Returns the directory of an apt repository with `cryptsetup-bin`, `systemd-cryptsetup` and `curl`.
    pub(crate) fn repository(&self) -> PathBuf {
        self.dir.join("repository")
    }

    /// Creates a machine's disks in `dir`. Its data disk contains random bytes, and is not attached yet.
    pub fn launch(&self, template: &Template<'_>, dir: &Path, transcript: &Path) -> Result<CloudMachine, TestnetError> {
        let network = format!("[Match]\nName=e*\n\n[Network]\nAddress={ADDRESS}/24\nLinkLocalAddressing=no\n");
        let (service, key) = (commands_service(), new_ssh_key(dir, transcript)?);
        let metadata = format!("instance-id: guest\npublic-keys:\n- {key}");
        let mut files = vec![
            ("etc/systemd/network/cloud.network", network.as_bytes()),
            ("etc/systemd/system/guest-commands.service", service.as_bytes()),
            ("etc/modprobe.d/guest.conf", UNLOADED.as_bytes()),
        ];
        let mut commands = "systemctl enable guest-commands.service root-shell.service\n".to_owned();
        commands.extend((self.stock == Stock::Ubuntu).then_some(LIKE_UBUNTU));
        if self.stock != Stock::Rhel {
            commands.push_str(if template.uses_grub {
                WITH_UPDATES
            } else {
                "dpkg --purge cryptsetup-initramfs cryptsetup\n"
            });
        }
        if (template.provider, self.stock) == (Provider::Gcp, Stock::Debian) {
            files.push(("var/lib/startup-script", template.user_data));
            files.push(("home/debian/.ssh/authorized_keys", key.as_bytes()));
            commands.push_str(WITHOUT_CLOUD_INIT);
        } else {
            files.push(("var/lib/cloud/seed/nocloud/user-data", template.user_data));
            files.push(("var/lib/cloud/seed/nocloud/meta-data", metadata.as_bytes()));
        }
        commands.push_str(template.commands);
        for (name, content) in files.iter().chain(template.files) {
            let path = dir.join("files").join(name);
            let folder = path.parent().unwrap_or(dir);
            fs::create_dir_all(folder).map_err(TestnetError::io("make", folder))?;
            fs::write(&path, content).map_err(TestnetError::io("write", &path))?;
        }
        let (image, script) = (self.dir.join("system.img"), include_str!("cloud_launch.sh"));
        let arguments = [script, text(&image), &commands, ROOT_PARTITION, &template.spare_bytes.to_string()];
        run(transcript, "unshare", [["--mount", "--wd", text(dir), "sh", "-ec"], arguments].concat())?;
        Ok(CloudMachine {
            disks: Disks::new(template.provider, dir),
            boots_from: (!template.uses_grub).then(|| self.dir.clone()),
            dir: dir.to_owned(),
            transcript: transcript.to_owned(),
            boots: 0,
        })
    }
}

/// Generates a machine's key for SSH, and returns its public half.
fn new_ssh_key(dir: &Path, transcript: &Path) -> Result<String, TestnetError> {
    fs::create_dir_all(dir).map_err(TestnetError::io("make", dir))?;
    let key = dir.join(SSH_KEY);
    run(transcript, "ssh-keygen", ["-q", "-t", "ed25519", "-N", "", "-C", "guest", "-f", text(&key)])?;
    fs::read_to_string(key.with_extension("pub")).map_err(TestnetError::io("read", key))
}

impl CloudMachine {
    /// Switches the machine on, and does not wait. GRUB ignores the further kernel arguments. The caller must be in the namespace of
    /// [`create_network`]. Each boot has its own directory for the console's log.
    pub fn boot(&mut self, arguments: &str) -> Result<Machine, TestnetError> {
        self.boots += 1;
        let dir = self.dir.join(format!("boot-{}", self.boots));
        fs::create_dir_all(&dir).map_err(TestnetError::io("make", &dir))?;
        let mut command = Command::new("qemu-system-x86_64");
        command.args(["-accel", "tcg,thread=multi", "-cpu", "max", "-smp", "1", "-m", "768"]);
        // Start paused, until the disks have their names.
        command.args(["-nodefaults", "-no-user-config", "-display", "none", "-S"]);
        if let Some(image) = &self.boots_from {
            command.arg("-kernel").arg(image.join("kernel")).arg("-initrd").arg(image.join("initramfs")).arg("-append");
            command.arg(format!(
                "root=PARTUUID={ROOT_PARTITION} ro {ARGUMENTS} systemd.journald.forward_to_console=1 {arguments}"
            ));
        } else {
            command.arg("-no-reboot");
        }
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

    /// Logs in by SSH as the image's ordinary user. Returns that user's name, as the machine prints it.
    pub fn log_in(&self) -> Result<String, TestnetError> {
        let answer = run(&self.transcript, "ssh", self.ssh_options().split(' ').chain(["debian@machine", "whoami"]))?;
        Ok(String::from_utf8_lossy(&answer.stdout).trim().to_owned())
    }

    /// Returns the options with which SSH reaches the machine, under any name.
    pub(crate) fn ssh_options(&self) -> String {
        let options = "-F none -o BatchMode=yes -o IdentityAgent=none -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null";
        format!("{options} -o HostName={ADDRESS} -i {}", self.dir.join(SSH_KEY).display())
    }

    /// Returns the socket of a root shell in the running machine.
    pub(crate) fn root_shell(&self) -> PathBuf {
        self.dir.join(ROOT_SHELL)
    }
}
