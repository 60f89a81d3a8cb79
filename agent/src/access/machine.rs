//! Actions on volumes whose access has ended.
//!
//! A suspended volume blocks every program that uses it. If the system or this service does, nothing could resume it.
//! [`crate::volume::machine`] detects these volumes, and they are neither suspended nor closed.

use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use keymesh_client::programs;
use keymesh_wire::right::WhenRevoked;
use keymesh_wire::time::Millis;

use super::loaded::{self, Loaded};
use super::settings::Settings;
use crate::keyring;
use crate::luks::Cryptsetup;
use crate::prompts::header;
use crate::systemd;
use crate::volume::Token;
use crate::volume::machine::{self as devices, Mapping};

/// Timeout of an action. The action itself continues in the background.
const ACTION_TIMEOUT: Duration = Duration::from_secs(60);

/// An open volume of the mesh.
#[derive(Debug, Clone)]
pub struct Volume {
    /// The id in the volume's header.
    pub uuid: String,
    /// The volume's name under `/dev/mapper`.
    pub name: String,
    /// The device or file that contains the volume and its header.
    pub on: PathBuf,
    /// True if the kernel no longer has the volume's key.
    pub is_suspended: bool,
    /// The token in the volume's header.
    pub token: Token,
}

/// An action on a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Removes its key from the kernel.
    Suspend,
    /// Unmounts and closes it.
    Close,
    /// Switches the machine off.
    PowerOff,
}

/// Returns the steps for a policy's `action`. They are tried in order until one succeeds.
///
/// A volume in use that cannot be closed is suspended instead, which also makes its data inaccessible. The machine is
/// switched off only if a policy demands it.
pub fn steps(action: WhenRevoked) -> &'static [Step] {
    match action {
        WhenRevoked::Nothing => &[],
        WhenRevoked::Suspend => &[Step::Suspend, Step::Close],
        WhenRevoked::Close => &[Step::Close, Step::Suspend],
        WhenRevoked::PowerOff => &[Step::PowerOff],
    }
}

/// A machine with volumes.
pub trait Machine {
    /// Returns its open volumes of the mesh.
    fn volumes(&mut self) -> Vec<Volume>;
    /// Suspends a volume, unless the machine would hang.
    ///
    /// # Errors
    /// The error, as text. The same applies to the other actions.
    fn suspend(&mut self, volume: &Volume) -> Result<(), String>;
    /// Unmounts and closes a volume, unless the system or this service needs it.
    fn close(&mut self, volume: &Volume) -> Result<(), String>;
    /// Switches the machine off: in an orderly way first, and immediately if `is_late`.
    fn power_off(&mut self, is_late: bool) -> Result<(), String>;
    /// Returns the keys that its services have in the kernel's keyring.
    fn keys(&mut self) -> Vec<Loaded>;
    /// Sets the remaining lifetime of such a key. Without one, the key is revoked immediately.
    fn keep(&mut self, key: &Loaded, last: Option<Millis>) -> Result<(), String>;
}

/// This machine.
#[derive(Debug)]
pub struct System {
    machine: devices::Machine,
    settings: Settings,
    /// Devices that could not be read at the last check.
    unread: Vec<PathBuf>,
}

impl System {
    /// Creates the access to this machine. If a mesh and a tenant are configured, volumes of others are ignored.
    /// Otherwise, anyone who can write to a disk could make its header name a mesh that demands to switch the machine
    /// off.
    pub fn new(settings: Settings) -> Self {
        Self { machine: devices::Machine::default(), settings, unread: Vec::new() }
    }

    /// Returns the files that this service needs to continue.
    fn files(&self) -> Vec<PathBuf> {
        let programs = ["umount", "swapoff", "systemctl"].into_iter().filter_map(programs::find);
        let files = programs.chain([self.settings.service.config.clone(), self.settings.identity()]);
        files.map(|path| path.canonicalize().unwrap_or(path)).collect()
    }

    fn mapping(&self, volume: &Volume) -> Result<Mapping, String> {
        let open = self.machine.named(&volume.name).filter(|mapping| mapping.uuid == volume.uuid);
        open.ok_or_else(|| format!("{} is no longer open", volume.name))
    }
}

impl Machine for System {
    fn volumes(&mut self) -> Vec<Volume> {
        let (found, unread) = self.machine.volumes();
        if unread != self.unread {
            // Log only the first error, because usually all devices fail for the same reason.
            if let Some(why) = unread.first().and_then(|device| header::read(device).err()) {
                (self.settings.service.log)(&format!("some volumes may be missing: {why}"));
            }
            self.unread = unread;
        }
        let (mesh, tenant) = (self.settings.config.borrow().mesh, self.settings.config.borrow().tenant);
        let open = found.into_iter().filter_map(|found| {
            let (token, mapping) = (found.token.ok()?, found.mapping?);
            let is_ours =
                mesh.is_none_or(|mesh| mesh == token.mesh) && tenant.is_none_or(|tenant| tenant == token.tenant);
            let Mapping { name, uuid, suspended: is_suspended, .. } = mapping;
            is_ours.then(|| Volume { uuid, name, on: found.file.unwrap_or(found.device), is_suspended, token })
        });
        open.collect()
    }

    fn suspend(&mut self, volume: &Volume) -> Result<(), String> {
        let (machine, mapping, files) = (self.machine.clone(), self.mapping(volume)?, self.files());
        bounded(move || {
            let cryptsetup = Cryptsetup::find().map_err(|error| error.to_string())?;
            machine.suspend(&cryptsetup, &mapping, &files).map_err(|error| error.to_string())
        })?
    }

    fn close(&mut self, volume: &Volume) -> Result<(), String> {
        let mapping = self.mapping(volume)?;
        let uses =
            self.machine.uses(&mapping, &self.files()).map_err(|why| format!("it cannot be closed, because {why}"))?;
        for swap in &uses.swaps {
            run("swapoff", &["--".as_ref(), swap.as_os_str()])?;
        }
        for place in &uses.mounts {
            // The service has its own mount namespace, so it lets systemd unmount. That also stops units that need the
            // mount.
            match systemd::is_running() {
                true => run("systemctl", &["stop".as_ref(), "--".as_ref(), place.as_os_str()])?,
                false => run("umount", &["--".as_ref(), place.as_os_str()])?,
            }
        }
        bounded(move || Cryptsetup::find()?.close(&mapping.name))?.map_err(|error| error.to_string())?;
        let name = volume.name.clone();
        // The volume is closed, so a failure of systemd must not lead to the next step.
        if let Err(error) =
            bounded(move || await_access(&name)).and_then(|done| done.map_err(|error| error.to_string()))
        {
            (self.settings.service.log)(&format!("{} is closed, but {error}", volume.name));
        }
        Ok(())
    }

    fn power_off(&mut self, is_late: bool) -> Result<(), String> {
        if !is_late && programs::find("systemctl").is_some() {
            return run("systemctl", &["poweroff".as_ref()]);
        }
        // Sync the disks, remount them read-only, switch off: see the kernel's `sysrq.rst`.
        ["s", "u", "o"].into_iter().try_for_each(|key| {
            let pressed = fs::write("/proc/sysrq-trigger", key).map_err(|error| error.to_string());
            thread::sleep(Duration::from_secs(1));
            pressed
        })
    }

    fn keys(&mut self) -> Vec<Loaded> {
        loaded::read(Path::new(loaded::FOLDER))
    }

    fn keep(&mut self, key: &Loaded, last: Option<Millis>) -> Result<(), String> {
        let done = match last {
            Some(last) => keyring::prolong(key.serial, last),
            None => keyring::revoke(key.serial),
        };
        let is_gone = done.as_ref().is_err_and(keyring::is_gone);
        if is_gone || last.is_none() && done.is_ok() {
            key.forget(Path::new(loaded::FOLDER));
        }
        if is_gone { Ok(()) } else { done.map_err(|error| error.to_string()) }
    }
}

/// Tells systemd that a volume is closed. A declared disk then asks for its key as at boot, and is mounted when access returns.
fn await_access(volume: &str) -> io::Result<()> {
    let disk = systemd::disk_unit(volume);
    let is_declared = systemd::is_active(&disk);
    systemd::note_closed(volume)?;
    if is_declared { systemd::control(&["restart", "--no-block", "--", &disk]) } else { Ok(()) }
}

/// Runs a program of the operating system.
fn run(program: &'static str, arguments: &[&OsStr]) -> Result<(), String> {
    let path = programs::find(program).ok_or_else(|| format!("`{program}` is not installed"))?;
    let mut command = Command::new(path);
    command.args(arguments).env("LC_ALL", "C").stdin(Stdio::null());
    let output = bounded(move || command.output())?;
    match output {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => {
            let stderr: String = String::from_utf8_lossy(&output.stderr).trim().chars().take(300).collect();
            Err(format!("`{program}` failed: {stderr}"))
        }
        Err(error) => Err(format!("cannot start `{program}`: {error}")),
    }
}

/// Runs `work` on its own thread and waits for it, but not indefinitely, because a program that waits for a disk cannot
/// be killed.
fn bounded<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, String> {
    let (sender, receiver) = mpsc::channel();
    let spawned = thread::Builder::new().name("volume".into()).spawn(move || _ = sender.send(work()));
    spawned.map_err(|error| error.to_string())?;
    receiver
        .recv_timeout(ACTION_TIMEOUT)
        .map_err(|_| format!("not finished after {} s; it continues in the background", ACTION_TIMEOUT.as_secs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switches_the_machine_off_only_if_a_policy_demands_it() {
        for action in WhenRevoked::ALL {
            assert_eq!(steps(action).contains(&Step::PowerOff), action == WhenRevoked::PowerOff, "{action}");
        }
        assert!(steps(WhenRevoked::Nothing).is_empty());
    }
}
