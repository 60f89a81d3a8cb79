//! The reason why a declared disk is not mounted. The services write it to a directory that systemd removes with the disk's unit.

use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self, UnixDatagram};
use std::path::{Path, PathBuf};
use std::{env, fmt, fs};

use keymesh_agent::passphrase::Passphrase;
use keymesh_agent::prompts::release::{Delay, Request, Source};
use keymesh_agent::systemd;
use keymesh_client::disks::{DiskName, MountPoint};
use serde::Serialize;

use super::declaration::Declaration;
use super::mount_point;
use super::services::Services;
use super::units::Units;
use crate::commands::files;
use crate::commands::finding::{Check, Finding};
use crate::commands::options::Common;
use crate::commands::report::print_stderr;

/// The parent of each unit's `RuntimeDirectory=`.
const FOLDER: &str = "/run/keymesh/disks";

/// The files in a disk's directory: the link to its device, the state and the warnings of its service, and the reason why its key is late.
const LINK: &str = "disk";
const STATE: &str = "state";
const WARNINGS: &str = "warnings";
const KEY_DELAY: &str = "key-delay";

/// A declared disk in `keymesh-agent status`.
#[derive(Debug, Serialize)]
pub struct DiskState {
    mount: MountPoint,
    disk: DiskName,
    pub mounted: bool,
    /// The reason why it is not mounted.
    waits: Option<String>,
}

impl DiskState {
    pub(super) fn of(declared: &Declaration) -> Self {
        let (mount, mounted) = (declared.mount.clone(), mount_point::is_mounted(&declared.mount));
        let reported = fs::read_to_string(folder(&mount.volume()).join(STATE)).ok();
        let waits = (!mounted).then(|| {
            let idle = || format!("no service is trying to mount it; run `systemctl start {mount}`");
            reported.filter(|text| *text != is_mounted(&mount)).unwrap_or_else(idle)
        });
        Self { mount, disk: declared.disk.clone(), mounted, waits }
    }
}

impl fmt::Display for DiskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.waits {
            None => write!(f, "{} is mounted from {}", self.mount, self.disk),
            Some(reason) => write!(f, "{} is not mounted from {}: {reason}", self.mount, self.disk),
        }
    }
}

/// Returns the last report of a disk's service.
pub(super) fn is_mounted(mount: &MountPoint) -> String {
    format!("{mount} is mounted")
}

/// Returns the state of each declared disk, and a finding for it or for a damaged declaration.
pub fn all(common: &Common) -> (Vec<DiskState>, Vec<Finding>) {
    let (mut states, mut findings) = (Vec::new(), Vec::new());
    for declared in Declaration::all(common) {
        match declared {
            Ok(declared) => {
                let state = DiskState::of(&declared);
                findings.push(match &state.waits {
                    None => Check::Disks.ok(&state),
                    Some(reason) => {
                        Check::Disks.problem(format!("{} is not mounted from {}", state.mount, state.disk), reason)
                    }
                });
                findings.extend(unknown_services(&declared));
                findings.extend(faults_of_services(&declared));
                let unit = systemd::disk_unit(&declared.mount.volume());
                let remedy = format!("then run `systemctl restart {unit}`");
                findings
                    .extend(warnings(&declared.mount.volume()).iter().map(|text| Check::Disks.warning(text, &remedy)));
                states.push(state);
            }
            Err(failure) => findings.push(Check::Disks.problem("a declaration cannot be read", failure.text)),
        }
    }
    (states, findings)
}

/// Returns a warning for each declared service that does not exist. The one that the user meant would not wait for the mount.
pub(super) fn unknown_services(declared: &Declaration) -> Vec<Finding> {
    let unknown = declared.services.iter().filter(|service| systemd::is_unknown(&service.to_string()));
    let remedy = "install it, or declare the disk again with the right --service";
    unknown
        .map(|service| {
            Check::Disks.warning(format!("{service}, which {} is to start, does not exist", declared.mount), remedy)
        })
        .collect()
}

/// Returns a finding for each unit that has failed, or that could start without the mount.
fn faults_of_services(declared: &Declaration) -> Vec<Finding> {
    let (mount, services) = (&declared.mount, Services::of_system(&declared.services));
    let loose = services.0.iter().filter(|unit| !Units::of_system(mount).holds(unit)).map(|unit| {
        Check::Disks
            .warning(format!("{unit} does not wait for {mount}"), "repeat `keymesh-agent join` with the disk's options")
    });
    let failed = |unit: &String| {
        Check::Disks
            .problem(format!("{unit}, which uses {mount}, has failed"), format!("see `journalctl -b -u {unit}`"))
    };
    match services.failed() {
        Ok(units) => units.iter().map(failed).chain(loose).collect(),
        Err(failure) => loose.chain([Check::Disks.not_checked(failure.text)]).collect(),
    }
}

/// Logs a fault that does not keep the disk from being mounted, with its remedy. `doctor` shows it until the service restarts.
pub(super) fn warn(volume: &str, text: &str) {
    let (mut all, line) = (warnings(volume), text.replace('\n', " "));
    if !all.contains(&line) {
        print_stderr(&format!("warning: {line}"));
        all.push(line);
        let _ = files::update(&folder(volume).join(WARNINGS), &all.join("\n"));
    }
}

pub(super) fn warnings(volume: &str) -> Vec<String> {
    fs::read_to_string(folder(volume).join(WARNINGS)).unwrap_or_default().lines().map(str::to_owned).collect()
}

pub(super) fn folder(volume: &str) -> PathBuf {
    Path::new(FOLDER).join(volume)
}

/// Returns the link through which systemd opens a volume. It exists only while the disk is attached and finished.
pub(super) fn link(volume: &str) -> PathBuf {
    folder(volume).join(LINK)
}

/// Shows the state of a disk's service to other commands and to systemd.
pub(super) fn publish(volume: &str, text: &str) {
    // The journal has the same text.
    if files::update(&folder(volume).join(STATE), text).unwrap_or(true) {
        notify_systemd(&format!("STATUS={}", text.replace('\n', " ")));
    }
}

/// Sends a message of `sd_notify`, if systemd has started this process.
pub(super) fn notify_systemd(message: &str) {
    let Ok(name) = env::var("NOTIFY_SOCKET") else { return };
    let address = name
        .strip_prefix('@')
        .map_or_else(|| net::SocketAddr::from_pathname(&name), net::SocketAddr::from_abstract_name);
    let _ = address.and_then(|address| UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address));
}

pub(super) fn delay_of_key(volume: &str) -> Option<String> {
    fs::read_to_string(folder(volume).join(KEY_DELAY)).ok()
}

/// A source of keys that tells the services of declared disks why their keys are late.
pub struct Explaining<S>(pub S);

#[deny(clippy::missing_trait_methods, reason = "a default would hide the method of the source")]
impl<S: Source> Source for Explaining<S> {
    fn get(&mut self, requests: &[Request]) -> Vec<Result<Passphrase, Delay>> {
        let answers = self.0.get(requests);
        for folder in fs::read_dir(FOLDER).into_iter().flatten().flatten().map(|entry| entry.path()) {
            let (device, file) = (fs::read_link(folder.join(LINK)).ok(), folder.join(KEY_DELAY));
            let answer = requests.iter().zip(&answers).find(|(request, _)| Some(&request.volume) == device.as_ref());
            // The journal has the reason, too.
            let _ = match answer {
                Some((_, Err(delay @ Delay::Unreachable(_)))) => {
                    files::update(&file, &format!("too few nodes answer ({delay})")).map(drop)
                }
                Some((_, Err(delay))) => files::update(&file, &delay.to_string()).map(drop),
                Some((_, Ok(_))) => files::remove(&file),
                None => Ok(()),
            };
        }
        answers
    }

    fn instance(&mut self) -> Option<String> {
        self.0.instance()
    }

    fn distrust(&mut self, request: &Request) -> Option<SocketAddr> {
        self.0.distrust(request)
    }
}
