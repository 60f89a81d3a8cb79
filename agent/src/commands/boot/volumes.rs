//! The volumes of `/etc/crypttab`, and what keeps them closed at boot.

use std::cell::LazyCell;
use std::path::Path;
use std::process::{Command, Stdio};

use keymesh_agent::prompts::crypttab::{self, Entry};
use keymesh_agent::prompts::header;
use keymesh_agent::volume::machine::Machine;

use crate::commands::finding::{Check, Finding};
use crate::commands::initramfs;

/// A volume of `/etc/crypttab`.
pub struct Volume {
    pub entry: Entry,
    /// True if its device exists. It need not: images for other machines are also prepared here.
    pub is_here: bool,
    /// The error that prevents reading its header.
    trouble: Option<String>,
    pub is_ours: bool,
    takes_text: bool,
    /// True if the initramfs opens it rather than the running system.
    pub is_early: bool,
    /// True if nothing starts its systemd unit at boot.
    is_forgotten: bool,
    /// True if the boot waits for its mount.
    is_awaited: bool,
}

impl Volume {
    pub fn all() -> Vec<Self> {
        let machine = Machine::default();
        let is_needed = |name: &str| machine.named(name).is_some_and(|open| machine.needs(&open, &[]).is_some());
        let is_remote_off = LazyCell::new(is_remote_target_disabled);
        let mounted = crypttab::mounted(Path::new(crypttab::FSTAB));
        let awaited = crypttab::awaited(Path::new(crypttab::FSTAB));
        let volume = |entry: Entry| {
            let is_here = entry.volume.exists();
            let read = if is_here { header::read(&entry.volume) } else { Ok(None) };
            let ours = read.as_ref().ok().and_then(Option::as_ref);
            let is_early = entry.has("initramfs") || entry.has("x-initrd.attach") || is_needed(&entry.name);
            let is_remote = entry.has("_netdev") && !entry.has("noauto") && !is_early;
            Self {
                is_here,
                is_ours: ours.is_some(),
                takes_text: ours.is_some_and(|ours| ours.takes_text),
                is_early,
                is_forgotten: is_remote && !mounted.contains(&entry.name) && *is_remote_off,
                is_awaited: is_remote && awaited.contains(&entry.name),
                trouble: read.err(),
                entry,
            }
        };
        crypttab::read(Path::new(crypttab::PATH)).into_iter().map(volume).collect()
    }

    /// Returns true if the agent has to answer its prompt in the initramfs. A volume with `_netdev` waits for the running system.
    pub fn needs_agent_early(&self) -> bool {
        let is_early = self.entry.has("initramfs") || (self.is_early && !self.entry.has("_netdev"));
        is_early && self.entry.asks && (self.is_ours || !self.is_here)
    }

    /// Describes what happens to it at boot, if the initramfs works.
    pub fn outlook(&self) -> &'static str {
        match (self.is_ours, self.is_early) {
            (false, _) if !self.is_here => "state unknown, because its device does not exist",
            (false, _) if self.trouble.is_some() => "its header cannot be read; see the warning",
            (false, _) => "no keymesh token, so the agent ignores it",
            _ if !self.entry.asks => "opened with its key file or keyscript, not by the agent",
            _ if self.fault().is_some_and(|fault| fault.is_problem()) => "not opened at boot; see the warning",
            (true, true) => "opened in the initramfs",
            (true, false) if self.entry.has("noauto") => "opened on demand by the service keymesh-agent",
            (true, false) => "opened in the running system by the service keymesh-agent",
        }
    }

    pub fn fault(&self) -> Option<Finding> {
        let name = &self.entry.name;
        let problem = |what: &str, remedy: &str| Check::Volumes.problem(format!("`{name}` {what}"), remedy);
        let warning = |what: &str, remedy: &str| Check::Volumes.warning(format!("`{name}` {what}"), remedy);
        Some(match self {
            Self { trouble: Some(trouble), .. } => {
                Check::Volumes.not_checked(format!("`{name}` cannot be checked: {trouble}"))
            }
            Self { is_ours: false, .. } => return None,
            _ if !self.entry.asks => warning(
                "has a key file or keyscript in /etc/crypttab, so the agent does not open it",
                "to use the mesh, write `none` as its key, and remove the keyscript",
            ),
            Self { takes_text: false, .. } => problem(
                "has no key slot for prompts, so the mesh's key cannot open it at boot",
                "add one with `keymesh-agent volume adopt`",
            ),
            _ if !self.needs_agent_early() && !initramfs::systemd_opens_volumes() => problem(
                "stays closed at boot, because this systemd does not read /etc/crypttab",
                "install the package systemd-cryptsetup",
            ),
            _ if !self.is_early && !self.entry.has("_netdev") && !self.entry.has("noauto") => problem(
                "makes the system wait before the network is up",
                "give it the option _netdev in /etc/crypttab and /etc/fstab, or replace both lines by `keymesh-agent join --mount`",
            ),
            Self { is_forgotten: true, .. } => problem(
                "stays closed at boot, because /etc/fstab does not mount it and remote-cryptsetup.target is disabled",
                "run `systemctl enable remote-cryptsetup.target`",
            ),
            _ if self.entry.has_unstable_name() => warning(
                "has a device name in /etc/crypttab that can change at each boot",
                "write UUID= and the id that `cryptsetup luksUUID` prints instead",
            ),
            Self { is_awaited: true, .. } => warning(
                "keeps users from logging in while the mesh is down",
                "remove its lines from /etc/crypttab and /etc/fstab, unmount it, and declare it with `keymesh-agent join --mount`",
            ),
            _ => return None,
        })
    }
}

/// Returns true if systemd opens a volume with `_netdev` only when something mounts it, as on Debian.
fn is_remote_target_disabled() -> bool {
    let mut command = Command::new("systemctl");
    // With `--root`, systemctl reads files and needs no running systemd, so this also works in a chroot.
    let state = command.args(["--root=/", "is-enabled", "remote-cryptsetup.target"]).stderr(Stdio::null()).output();
    state.is_ok_and(|state| state.stdout.trim_ascii() == b"disabled")
}
