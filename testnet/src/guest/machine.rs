//! A guest that runs in QEMU.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use keymesh_wire::printable::printable;

use super::image::Image;
use super::waiting::{Waiting, abridged};
use crate::error::TestnetError;
use crate::process::Process;

/// The port inside a guest for all forwarded services.
pub(crate) const PORT: u16 = 7443;

/// Returns the address inside a guest of the forwarded service with this number.
pub(crate) fn forwarded(number: usize) -> SocketAddr {
    let last = u8::try_from(100 + number).unwrap_or(u8::MAX);
    SocketAddr::new(Ipv4Addr::new(10, 0, 2, last).into(), PORT)
}

/// Returns the options of QEMU for a network `net` in which a guest reaches only these services.
pub(crate) fn closed_network(doors: &[SocketAddr]) -> String {
    let mut network = "user,id=net,restrict=on,ipv6=off".to_owned();
    for (number, door) in doors.iter().enumerate() {
        let guest = forwarded(number);
        network.push_str(&format!(",guestfwd=tcp:{guest}-cmd:socat -lf/dev/null STDIO TCP4:{door},,nodelay"));
    }
    network
}

/// The log of the console.
const CONSOLE: &str = "console.log";

/// The size of the script's disk is a multiple of this number of bytes.
const SCRIPT_UNIT: usize = 4096;

/// Options for booting a guest.
#[derive(Debug, Clone, Default)]
pub struct Boot<'a> {
    /// The services that the guest can reach, in the order of [`forwarded`].
    pub doors: &'a [SocketAddr],
    /// The initial time of its clock, such as `2030-01-31T12:00:00`; `None` means the current time.
    pub clock: Option<&'a str>,
    /// Start with the network cable unplugged.
    pub unplugged: bool,
    /// Put the guest in an overlay network as in some clouds, with a small MTU and no default route.
    pub in_overlay: bool,
    /// A script that the root runs before the machine ends.
    pub script: &'a str,
    /// Let the boot loader on the disk start the kernel instead of QEMU.
    pub by_loader: bool,
    /// The file with a firmware to use instead of the BIOS.
    pub firmware: Option<&'a Path>,
    /// The control socket of its TPM.
    pub tpm: Option<&'a Path>,
}

/// Runs a program in a network that drops packets of more than 1,400 bytes and has no default route. DHCP announces the
/// MTU and the route to the nodes, which are in another network. Arguments: directory, the nodes' addresses, `--`, and
/// the program with its arguments.
const OVERLAY: &str = r#"
    ip link set lo up
    ip tuntap add overlay mode tap
    ip addr add 10.0.2.2/27 dev overlay
    # Otherwise, large packets are split only after the filter.
    ip link set overlay up gso_max_segs 1
    nft add table inet overlay
    for way in "input iifname" "output oifname"; do
        nft "add chain inet overlay ${way% *} { type filter hook ${way% *} priority 0; }"
        nft add rule inet overlay $way overlay ip length '>' 1400 drop
    done
    number=0
    while [ "$1" != -- ]; do
        ip addr add "$1/32" dev lo
        socat "TCP-LISTEN:PORT,bind=$1,fork,nodelay" "UNIX-CONNECT:$0/door-$number" &
        number=$((number + 1))
        shift
    done
    shift
    dnsmasq --no-daemon --user=root --port=0 --interface=overlay --bind-interfaces --dhcp-leasefile="$0/leases" \
        --dhcp-range=10.0.2.15,10.0.2.15,255.255.255.224 --dhcp-option=3 --dhcp-option=26,1400 \
        --dhcp-option=121,10.0.2.96/27,10.0.2.2 &
    exec "$@"
"#;

/// A running guest.
#[derive(Debug)]
pub(crate) struct Guest {
    process: Process,
    /// Processes that forward connections out of an overlay network.
    _doors: Vec<Process>,
    console: PathBuf,
    dir: PathBuf,
}

impl Guest {
    /// Boots an image. The image keeps the guest's writes, because a disk that loses writes looks like a clone. `dir`
    /// receives the console's log.
    pub fn boot(image: &Image, dir: &Path, how: &Boot<'_>) -> Result<Self, TestnetError> {
        fs::create_dir_all(dir).map_err(TestnetError::io("make", dir))?;
        let mut command = Command::new("qemu-system-x86_64");
        command.args(["-accel", "tcg,thread=multi", "-cpu", "max", "-smp", "1", "-m", "768"]);
        command.args(["-nodefaults", "-no-user-config", "-display", "none", "-no-reboot"]);
        if let Some(firmware) = how.firmware {
            command.arg("-bios").arg(firmware);
        }
        if let Some(socket) = how.tpm {
            command.arg("-chardev").arg(format!("socket,id=tpm,path={}", socket.display()));
            command.args(["-tpmdev", "emulator,id=tpm0,chardev=tpm", "-device", "tpm-tis,tpmdev=tpm0"]);
        }
        if !how.by_loader {
            command.arg("-kernel").arg(&image.kernel).arg("-initrd").arg(&image.initramfs);
            command.arg("-append").arg(&image.arguments);
        }
        command.arg("-drive").arg(format!("if=virtio,format=raw,file={}", image.disk.display()));
        if !how.script.is_empty() {
            // The disk contains the script, padded with empty lines.
            let (path, mut text) = (dir.join("script"), how.script.to_owned());
            text.extend(std::iter::repeat_n('\n', text.len().next_multiple_of(SCRIPT_UNIT) - text.len()));
            fs::write(&path, text).map_err(TestnetError::io("write", &path))?;
            command.arg("-drive").arg(format!("if=virtio,format=raw,readonly=on,file={}", path.display()));
        }
        let mut network = closed_network(how.doors);
        if how.in_overlay {
            network = "tap,id=net,ifname=overlay,script=no,downscript=no,vnet_hdr=off".to_owned();
        }
        command.arg("-netdev").arg(network);
        command.args(["-device", "virtio-net-pci,netdev=net,id=card", "-device", "virtio-rng-pci"]);
        if let Some(clock) = how.clock {
            command.arg("-rtc").arg(format!("base={clock}"));
        }
        add_console(&mut command, dir);
        if how.unplugged {
            // Start paused, until the cable is unplugged.
            command.arg("-S");
        }
        let mut doors = Vec::new();
        if how.in_overlay {
            for (number, door) in how.doors.iter().enumerate() {
                let (name, mut socat) = (format!("door-{number}"), Command::new("socat"));
                socat.arg(format!("UNIX-LISTEN:{},fork", dir.join(&name).display()));
                socat.arg(format!("TCP4:{door},nodelay"));
                doors.push(Process::spawn(&name, socat, &dir.join(format!("{name}.log")))?);
            }
            command = in_overlay(&command, dir, how.doors.len());
        }
        let mut guest = Self { _doors: doors, ..Self::start(command, dir)? };
        if how.unplugged {
            guest.plug(false)?;
            guest.control("cont")?;
        }
        Ok(guest)
    }

    /// Starts QEMU with a command line to which [`add_console`] has added the console.
    pub(crate) fn start(command: Command, dir: &Path) -> Result<Self, TestnetError> {
        let process = Process::spawn("guest", command, &dir.join("qemu.log"))?;
        Ok(Self { process, _doors: Vec::new(), console: dir.join(CONSOLE), dir: dir.to_owned() })
    }

    /// Presses the power button, and waits until the guest has shut down.
    pub(crate) fn shut_down(&mut self, within: Duration) -> Result<(), TestnetError> {
        self.control("system_powerdown")?;
        self.wait_for_end(within)
    }

    /// Plugs or unplugs the network cable.
    pub fn plug(&mut self, plugged: bool) -> Result<(), TestnetError> {
        self.control(&format!("set_link card {}", if plugged { "on" } else { "off" }))
    }

    /// Cuts the guest's power.
    pub(crate) fn cut_power(mut self) {
        self.process.kill();
    }

    /// Types a line at the guest's console.
    pub(crate) fn type_line(&mut self, line: &str) -> Result<(), TestnetError> {
        let _connection = self.send("console", &format!("{line}\r"))?;
        // Give the guest time to read the line before the connection closes.
        thread::sleep(Duration::from_millis(200));
        Ok(())
    }

    /// Executes a command in QEMU's monitor.
    pub(super) fn control(&mut self, line: &str) -> Result<(), TestnetError> {
        let mut monitor = self.send("monitor", &format!("{line}\n"))?;
        // The monitor prints a prompt at the start, and another when the command is complete.
        let (mut said, mut bytes) = (Vec::new(), [0; 1024]);
        while String::from_utf8_lossy(&said).matches("(qemu) ").count() < 2 {
            let path = self.dir.join("monitor");
            match monitor.read(&mut bytes).map_err(TestnetError::io("read from", &path))? {
                0 => return Err(TestnetError::Unexpected(format!("QEMU's monitor closed the connection at `{line}`"))),
                len => said.extend(&bytes[..len]),
            }
        }
        let said = String::from_utf8_lossy(&said);
        match said.lines().find(|line| line.starts_with("Error")) {
            Some(error) => Err(TestnetError::Unexpected(format!("QEMU refused `{line}`: {error}"))),
            None => Ok(()),
        }
    }

    /// Returns the process id of QEMU.
    pub(super) fn pid(&self) -> u32 {
        self.process.pid()
    }

    pub(super) fn send(&mut self, socket: &str, text: &str) -> Result<UnixStream, TestnetError> {
        let path = self.dir.join(socket);
        let until = Instant::now() + Duration::from_secs(10);
        let mut stream = loop {
            match UnixStream::connect(&path) {
                Ok(stream) => break stream,
                Err(source) if Instant::now() > until => return Err(TestnetError::io("connect to", &path)(source)),
                Err(_) => thread::sleep(Duration::from_millis(20)),
            }
            self.process.expect_running()?;
        };
        let ready = stream.set_read_timeout(Some(Duration::from_secs(30)));
        ready.and_then(|()| stream.write_all(text.as_bytes())).map_err(TestnetError::io("write to", &path))?;
        Ok(stream)
    }

    /// Returns the console's output so far.
    pub(crate) fn shown(&self) -> String {
        let bytes = fs::read(&self.console).unwrap_or_default();
        String::from_utf8_lossy(&bytes).replace('\r', "")
    }

    /// Waits until the console shows `text`. Returns the rest of the line, starting with `text`.
    ///
    /// # Errors
    /// [`TestnetError::Waited`] with the console's last lines, or [`TestnetError::Ended`] if QEMU ended without output.
    pub fn wait_for(&mut self, text: &str, within: Duration) -> Result<String, TestnetError> {
        let (until, _waiting) = (Instant::now() + within, self.waiting(&format!("`{text}`"), within));
        loop {
            let ended = self.process.ended().is_some();
            let shown = self.shown();
            // Text before it in the line moves the cursor.
            if let Some(line) = shown.lines().find_map(|line| line.get(line.find(text)?..)) {
                return Ok(line.trim().to_owned());
            }
            if ended && shown.is_empty() {
                // QEMU's log contains the reason.
                self.process.expect_running()?;
            }
            if ended || Instant::now() > until {
                let what = format!("`{text}` on the guest's console{}", if ended { ", which ended" } else { "" });
                return Err(self.waited(what, within));
            }
            thread::sleep(Duration::from_millis(50));
        }
    }

    /// Waits until the guest has ended, so that it has written all data to its disk.
    ///
    /// # Errors
    /// [`TestnetError::Waited`].
    pub(crate) fn wait_for_end(&mut self, within: Duration) -> Result<(), TestnetError> {
        let (until, _waiting) = (Instant::now() + within, self.waiting("the end of the guest", within));
        while self.process.ended().is_none() {
            if Instant::now() > until {
                return Err(self.waited("the end of the guest".to_owned(), within));
            }
            thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// Says from time to time that the caller waits for `what`, with the console's last line.
    pub fn waiting(&self, what: &str, within: Duration) -> Waiting {
        let (what, console) = (what.to_owned(), self.console.clone());
        Waiting::start(within, move || {
            let shown = String::from_utf8_lossy(&fs::read(&console).unwrap_or_default()).into_owned();
            let last = shown.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("nothing");
            format!("{what}; {} ends with: {}", console.display(), printable(&abridged(last)))
        })
    }

    /// Creates a timeout error with the last lines of the console.
    fn waited(&self, what: String, within: Duration) -> TestnetError {
        let shown = self.shown();
        let lines: Vec<&str> = shown.lines().collect();
        let last = lines[lines.len().saturating_sub(25)..].join("\n");
        TestnetError::Waited { what, seconds: within.as_secs(), last }
    }

    /// Returns the lines that the agent printed on the console.
    pub(crate) fn agent_lines(&self) -> Vec<String> {
        let shown = self.shown();
        let ours = shown.lines().filter_map(|line| {
            let at = line.find("keymesh: ").or_else(|| line.find("keymesh-agent["))?;
            Some(line[at..].trim().to_owned())
        });
        ours.collect()
    }
}

/// Adds a console, whose output is logged, and a monitor to QEMU's command line. Both are sockets in `dir`.
pub(crate) fn add_console(command: &mut Command, dir: &Path) {
    let socket = |name: &str| format!("socket,id={name},path={},server=on,wait=off", dir.join(name).display());
    command.arg("-chardev").arg(format!("{},logfile={}", socket("console"), dir.join(CONSOLE).display()));
    command.args(["-serial", "chardev:console"]);
    command.arg("-chardev").arg(socket("monitor")).args(["-mon", "chardev=monitor,mode=readline"]);
}

/// Returns the same command inside a new overlay network, from which a guest reaches this many services.
fn in_overlay(command: &Command, dir: &Path, doors: usize) -> Command {
    let mut all = Command::new("unshare");
    // All processes that it starts end with it.
    all.args(["--net", "--pid", "--fork", "--kill-child", "sh", "-ec"]);
    all.arg(OVERLAY.replace("PORT", &PORT.to_string())).arg(dir);
    all.args((0..doors).map(|number| forwarded(number).ip().to_string()));
    all.arg("--").arg(command.get_program()).args(command.get_args());
    all
}
