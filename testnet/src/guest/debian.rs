//! Debian machines that boot with systemd, as users' machines do, and run commands as root.
//!
//! They are in one network, which nothing else can reach. A service in each machine runs the commands that arrive at
//! its second serial port.

use std::fs;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use data_encoding::BASE64;

use super::image::{UNLOADED, text};
use super::machine::{Guest, add_console};
use super::waiting::abridged;
use super::{Family, base, run};
use crate::error::TestnetError;
use crate::netns::Namespace;

/// The size of the system's disk, and of the empty second disk.
const DISK: &str = "2G";
const EMPTY: &str = "64M";

const ARGUMENTS: &str = "root=/dev/vda rw console=ttyS0 panic=1 quiet no_timer_check norandmaps";

/// Time limits for a boot and for a script, on a busy emulator.
const BOOT: Duration = Duration::from_secs(900);
const SCRIPT: Duration = Duration::from_secs(900);

/// The socket for commands.
const SHELL: &str = "shell";

/// The line that a machine prints when it accepts commands.
const READY: &str = "guest: ready for commands";

/// Runs the commands. It keeps the port open, because the kernel drops what arrives at a closed one.
const SERVICE: &str = r#"[Unit]
After=multi-user.target

[Service]
Environment=HOME=/root DEBIAN_FRONTEND=noninteractive
WorkingDirectory=/root
ExecStart=/bin/sh -c 'exec </dev/ttyS1; stty 115200 raw -echo; echo "READY" >/dev/console; cat | sh >/dev/ttyS1 2>&1'

[Install]
WantedBy=default.target
"#;

/// Enables the service and creates an initramfs. Packages do not update it later, because an emulated machine needs
/// minutes for that. Arguments: the system's directory, and further commands.
const PREPARE: &str = r#"
    mount -t proc proc "$0/proc"
    env -u TMPDIR chroot "$0" sh -ec "$1"
    env -u TMPDIR chroot "$0" sh -ec '
        systemctl enable guest-commands.service
        update-initramfs -c -k "$(ls /lib/modules)"
        echo update_initramfs=no >/etc/initramfs-tools/update-initramfs.conf
    '
"#;

/// Connects the machines. Argument: their number.
const NETWORK: &str = r#"
    ip link set lo up
    ip link add lan type bridge
    ip link set lan up
    for number in $(seq "$0"); do
        ip tuntap add "guest-$number" mode tap
        ip link set "guest-$number" master lan up
    done
"#;

/// Runs a script in a new shell. The last line of the output is the exit status between two marks.
const CALL: &str = r#"base64 -d >/run/script <<'END'
SCRIPT
END
bash -eu -o pipefail /run/script </dev/null >/run/output 2>&1; status=$?
base64 /run/output; echo "@$status@"
"#;

/// A kernel, an initramfs and a disk, from which several machines can boot.
#[derive(Debug)]
pub(crate) struct System {
    kernel: PathBuf,
    initramfs: PathBuf,
    pub(super) disk: PathBuf,
}

/// A running machine.
#[derive(Debug)]
pub struct Machine {
    pub address: Ipv4Addr,
    pub guest: Guest,
    shell: PathBuf,
    transcript: PathBuf,
}

impl System {
    /// Installs Debian in `dir`, with these files in `/root`.
    pub fn install(dir: &Path, files: &[PathBuf], transcript: &Path) -> Result<Self, TestnetError> {
        Self::install_from(&base::archive(Family::InitramfsTools, transcript)?, "", dir, files, transcript)
    }

    /// Like [`System::install`], from another archive. `commands` run in the system before its first boot.
    pub(super) fn install_from(
        archive: &Path,
        commands: &str,
        dir: &Path,
        files: &[PathBuf],
        transcript: &Path,
    ) -> Result<Self, TestnetError> {
        let tree = dir.join("tree");
        fs::create_dir_all(&tree).map_err(TestnetError::io("make", &tree))?;
        run(transcript, "tar", ["-C", text(&tree), "-xf", text(archive)])?;
        let service = commands_service();
        for (name, content) in [
            ("etc/fstab", "/dev/vda / ext4 defaults 0 0\n"),
            ("etc/hostname", "debian\n"),
            ("etc/machine-id", ""),
            ("etc/initramfs-tools/conf.d/guest", "COMPRESSLEVEL=1\n"),
            ("etc/modprobe.d/guest.conf", UNLOADED),
            ("etc/systemd/system/guest-commands.service", service.as_str()),
        ] {
            let path = tree.join(name);
            fs::write(&path, content).map_err(TestnetError::io("write", &path))?;
        }
        for file in files {
            let to = tree.join("root").join(file.file_name().unwrap_or_default());
            fs::copy(file, &to).map_err(TestnetError::io("copy", file))?;
        }
        run(transcript, "unshare", ["-mn", "sh", "-ec", PREPARE, text(&tree), commands])?;
        let system =
            Self { kernel: dir.join("kernel"), initramfs: dir.join("initramfs"), disk: dir.join("system.img") };
        let boot = tree.join("boot");
        for entry in fs::read_dir(&boot).map_err(TestnetError::io("list", &boot))?.flatten() {
            let to = match entry.file_name().to_str() {
                Some(name) if name.starts_with("vmlinuz-") => &system.kernel,
                Some(name) if name.starts_with("initrd.img-") => &system.initramfs,
                _ => continue,
            };
            fs::copy(entry.path(), to).map_err(TestnetError::io("copy", entry.path()))?;
        }
        let options = ["-q", "-t", "ext4", "-E", "root_owner=0:0", "-d"];
        run(transcript, "mke2fs", [&options[..], &[text(&tree), text(&system.disk), DISK]].concat())?;
        fs::remove_dir_all(&tree).map_err(TestnetError::io("remove", &tree))?;
        Ok(system)
    }

    /// Boots a machine for each address, all in one network, and waits until they accept commands. Each has an empty
    /// second disk, `/dev/disk/by-id/virtio-data`. `dir` receives their logs.
    pub fn boot(&self, addresses: &[Ipv4Addr], dir: &Path, transcript: &Path) -> Result<Vec<Machine>, TestnetError> {
        let network = Namespace::new()?;
        network.within(|| run(transcript, "sh", ["-ec", NETWORK, &addresses.len().to_string()]))??;
        let mut machines = Vec::new();
        for (number, address) in (1_u8..).zip(addresses) {
            let dir = dir.join(format!("machine-{number}"));
            fs::create_dir_all(&dir).map_err(TestnetError::io("make", &dir))?;
            let command = self.command(number, &dir, transcript)?;
            machines.push(network.within(|| Machine::start(command, *address, &dir, transcript))??);
        }
        for machine in &mut machines {
            machine.wait_ready()?;
            let address = machine.address;
            // What an installer or a cloud configures.
            machine.run(&format!(
                "card=$(ls /sys/class/net | grep -v lo)\nbusybox ip addr add {address}/24 dev $card\n\
                 busybox ip link set $card up"
            ))?;
        }
        Ok(machines)
    }

    fn command(&self, number: u8, dir: &Path, transcript: &Path) -> Result<Command, TestnetError> {
        let empty = dir.join("empty.img");
        run(transcript, "truncate", ["-s", EMPTY, text(&empty)])?;
        let mut command = self.emulator("");
        // All machines read the same disk, and each keeps its own changes in a temporary file.
        command.arg("-drive").arg(format!("if=none,id=system,format=raw,snapshot=on,file={}", self.disk.display()));
        command.arg("-drive").arg(format!("if=none,id=empty,format=raw,file={}", empty.display()));
        command.args(["-device", "virtio-blk-pci,drive=system", "-device", "virtio-blk-pci,drive=empty,serial=data"]);
        command.arg("-netdev");
        command.arg(format!("tap,id=net,ifname=guest-{number},script=no,downscript=no,vnet_hdr=off"));
        command.arg("-device").arg(format!("virtio-net-pci,netdev=net,mac=52:54:00:00:00:{number:02x}"));
        Ok(command)
    }

    /// Returns QEMU's command line without disks and network, with further kernel arguments.
    pub(super) fn emulator(&self, arguments: &str) -> Command {
        let mut command = Command::new("qemu-system-x86_64");
        command.args(["-accel", "tcg,thread=multi", "-cpu", "max", "-smp", "1", "-m", "1024"]);
        command.args(["-nodefaults", "-no-user-config", "-display", "none", "-no-reboot", "-device", "virtio-rng-pci"]);
        command.arg("-kernel").arg(&self.kernel).arg("-initrd").arg(&self.initramfs);
        command.arg("-append").arg(format!("{ARGUMENTS} {arguments}"));
        command
    }
}

impl Machine {
    /// Starts QEMU for a system with [`commands_service`], and does not wait. `dir` receives its logs.
    pub(super) fn start(
        mut command: Command,
        address: Ipv4Addr,
        dir: &Path,
        transcript: &Path,
    ) -> Result<Self, TestnetError> {
        add_console(&mut command, dir);
        // The second serial port, after that of the console.
        let shell = dir.join(SHELL);
        let socket = format!("socket,id=shell,path={},server=on,wait=off", shell.display());
        command.args(["-chardev", &socket, "-serial", "chardev:shell"]);
        Ok(Self { address, guest: Guest::start(command, dir)?, shell, transcript: transcript.to_owned() })
    }

    /// Waits until the machine has reached `multi-user.target` and accepts commands.
    pub(crate) fn wait_ready(&mut self) -> Result<(), TestnetError> {
        self.guest.wait_for(READY, BOOT).map(drop)
    }

    /// Shuts the machine down, and waits until it has ended.
    pub(crate) fn power_off(&mut self, within: Duration) -> Result<(), TestnetError> {
        let _connection = self.guest.send(SHELL, "systemctl poweroff\n")?;
        self.guest.wait_for_end(within)
    }

    /// Runs a script as root, which must succeed. Returns what it printed.
    ///
    /// # Errors
    /// [`TestnetError::Command`] with the last lines that it printed.
    pub fn run(&mut self, script: &str) -> Result<String, TestnetError> {
        let failed = |status: String, said: String| TestnetError::Command {
            command: script.trim().to_owned(),
            status,
            said: said.lines().rev().take(30).collect::<Vec<_>>().into_iter().rev().collect::<Vec<_>>().join("\n"),
        };
        let _waiting = self.guest.waiting(&format!("the end of `{}`", abridged(script)), SCRIPT);
        let answer = self.call(&CALL.replace("SCRIPT", &lines_of_base64(script)))?;
        let (said, status) = answer.trim_end().trim_end_matches('@').rsplit_once('@').unwrap_or_default();
        let said: String = said.split_ascii_whitespace().collect();
        let said = BASE64.decode(said.as_bytes()).unwrap_or_default();
        let said = String::from_utf8_lossy(&said).into_owned();
        self.note(script, &said);
        if status == "0" { Ok(said) } else { Err(failed(format!("exit status {status}"), said)) }
    }

    /// Returns the content of a file.
    pub fn read(&mut self, path: &str) -> Result<Vec<u8>, TestnetError> {
        let content = self.run(&format!("base64 -w0 {path}"))?;
        BASE64.decode(content.as_bytes()).map_err(|error| TestnetError::Unexpected(format!("{path}: {error}")))
    }

    /// Writes a file.
    pub fn write(&mut self, path: &str, content: &[u8]) -> Result<(), TestnetError> {
        self.run(&format!("base64 -d >{path} <<'CONTENT'\n{}\nCONTENT", BASE64.encode(content))).map(drop)
    }

    /// Sends commands and returns the answer up to the exit status.
    fn call(&mut self, commands: &str) -> Result<String, TestnetError> {
        let io = |doing| TestnetError::io(doing, &self.shell);
        let mut shell = UnixStream::connect(&self.shell).map_err(io("connect to"))?;
        shell.set_read_timeout(Some(Duration::from_secs(1))).map_err(io("configure"))?;
        shell.write_all(commands.as_bytes()).map_err(io("write to"))?;
        let until = Instant::now() + SCRIPT;
        let (mut answer, mut bytes) = (String::new(), [0; 4096]);
        while !answer.ends_with("@\n") {
            match shell.read(&mut bytes) {
                Ok(0) => {
                    return Err(TestnetError::Unexpected(format!("{} ended: {}", self.address, self.guest.shown())));
                }
                Ok(len) => answer.push_str(&String::from_utf8_lossy(&bytes[..len])),
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(io("read from")(error)),
                Err(_) if Instant::now() < until => {}
                Err(_) => {
                    let what = format!("the end of a script on {}", self.address);
                    return Err(TestnetError::Waited { what, seconds: SCRIPT.as_secs(), last: answer });
                }
            }
        }
        Ok(answer)
    }

    /// Adds a script and its output to the transcript, which is a convenience.
    fn note(&self, script: &str, said: &str) {
        let file = fs::OpenOptions::new().create(true).append(true).open(&self.transcript);
        let _ = file.and_then(|mut file| writeln!(file, "on {}:\n{}\n{said}", self.address, script.trim()));
    }
}

/// Returns the unit that runs the commands.
pub(super) fn commands_service() -> String {
    SERVICE.replace("READY", READY)
}

/// Encodes a text in lines that a terminal accepts.
fn lines_of_base64(text: &str) -> String {
    let digits = BASE64.encode(text.as_bytes());
    let lines = digits.as_bytes().chunks(76).map(|line| String::from_utf8_lossy(line).into_owned());
    lines.collect::<Vec<_>>().join("\n")
}
