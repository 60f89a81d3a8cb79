//! The service `keymesh-disk@`: enrols the machine, formats a new disk, and hands the volume to systemd.
//!
//! It never gives up, because whatever is missing can still come. A finished volume is handed over without the mesh, so that a
//! recovery passphrase can open it.

use std::collections::VecDeque;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, thread};

use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::volume::machine::Machine;
use keymesh_agent::volume::{first_use, forget_interruption, read_token, root};
use keymesh_agent::{device, systemd};
use keymesh_wire::disks::CLAIM_INTERVAL;
use keymesh_wire::error::Code;
use keymesh_wire::time::Millis;
use serde_json::json;

use super::declaration::Declaration;
use super::first_files::{self, Content};
use super::services::Services;
use super::{file_system, mount_point, state};
use crate::commands::failure::{Failure, Status};
use crate::commands::files;
use crate::commands::join::target::{Attached, History, Purpose, Target};
use crate::commands::join::{self, Need, Source, disk};
use crate::commands::joined::Fleet;
use crate::commands::options::Common;
use crate::commands::patience::Pauses;
use crate::commands::report::{CommandResult, Report, path, print_stderr};
use crate::commands::settings::Settings;

/// Polling interval for the disk and for the mount.
const INTERVAL: Duration = Duration::from_secs(1);
/// The number of intervals after which the mount is started again.
const MOUNT_INTERVALS: u32 = 30;
/// Time for one attempt to enrol. The reason of a failure is visible only after it.
const ENROLMENT: Millis = Millis::seconds(30);
/// The number of recent lines that are not logged again.
const REMEMBERED: usize = 8;

/// Runs `keymesh-agent disk prepare`, until the disk is mounted and the machine has enrolled.
pub(super) fn serve(common: &Common, volume: &str) -> CommandResult {
    // Each failure is logged once, so the progress of requests would only be noise.
    let common = Common { json: true, ..common.clone() };
    let (mut service, mut pauses) = (Service::new(volume), Pauses::default());
    loop {
        let declared = Declaration::named(&common, volume)?;
        let pause = match service.attempt(&declared.options(&common), &declared) {
            Ok(Progress::Mounted) => {
                if let Some(Err(failure)) =
                    service.offered.as_ref().map(|device| first_files::delete_originals(&common, &declared, device))
                {
                    state::warn(volume, &failure.text);
                }
                if declared.grow {
                    service.grow(&declared);
                }
                service.report(&state::is_mounted(&declared.mount));
                // A restored header or another disk also ends a refusal.
                if let Ok(history) = Settings::read(&common).and_then(|read| History::of(&read, &declared.target())) {
                    history.withdraw_refusal(&declared.options(&common));
                }
                return Ok(Report::new("", json!({ "mount": declared.mount }), Vec::new()));
            }
            Ok(Progress::Waits(reason)) => {
                service.report(&reason);
                pauses = Pauses::default();
                INTERVAL
            }
            Err(failure) => {
                service.report(&failure.text);
                service.has_failed = true;
                pauses.after(&failure)
            }
        };
        thread::sleep(pause);
    }
}

/// The result of an attempt that did not fail.
enum Progress {
    Mounted,
    /// The cloud or systemd has the next step.
    Waits(String),
}

struct Service<'v> {
    volume: &'v str,
    /// The device that systemd may open.
    offered: Option<PathBuf>,
    /// The number of attempts since then.
    mount_attempts: u32,
    /// The last of these attempts at which the volume waited for its key. systemd's time starts after it.
    waited_until: u32,
    /// True if the last report is a failure, which says more than the step that is repeated.
    has_failed: bool,
    /// The time of the last claim, and what it waits for.
    claimed: Option<(Instant, Option<String>)>,
    logged: VecDeque<String>,
}

impl<'v> Service<'v> {
    fn new(volume: &'v str) -> Self {
        Self {
            volume,
            offered: None,
            mount_attempts: 0,
            waited_until: 0,
            has_failed: false,
            claimed: None,
            logged: VecDeque::new(),
        }
    }

    fn attempt(&mut self, common: &Common, declared: &Declaration) -> Result<Progress, Failure> {
        // A finished volume must not wait for the enrolment. The enrolment must not wait for the disk, because a machine has to
        // ask soon after its launch.
        let _ = self.find(common, declared);
        self.enrol(common, declared).map_err(|failure| declared.target().show_to_mesh(common, failure))?;
        let Some(attached) = self.find(common, declared)? else {
            return Ok(Progress::Waits(declared.target().absence().text));
        };
        if self.offered.is_none() {
            self.finish(common, declared, &attached)?;
            self.offer_if_finished(common, declared, attached)?;
        }
        Ok(self.watch_mount(common, declared))
    }

    /// Returns the disk if it is attached, and offers its volume if that is finished.
    fn find(&mut self, common: &Common, declared: &Declaration) -> Result<Option<Attached>, Failure> {
        declared.target().find()?.map(|disk| self.offer_if_finished(common, declared, disk)).transpose()
    }

    fn enrol(&mut self, common: &Common, declared: &Declaration) -> Result<(), Failure> {
        let source = Source::read(&declared.join_file(common))?;
        let has_key = || Settings::read(common).is_ok_and(|mut settings| settings.identity_path().exists());
        if declared.has_joined(common, &source.content) && has_key() {
            return Ok(());
        }
        self.announce("enrolling this machine");
        let common = Common { wait: common.wait.or(Some(ENROLMENT)), ..common.clone() };
        let enrolled = join::set_up(&common, &source, &declared.evidence, Need::Disk);
        let report =
            enrolled.map_err(|failure| Failure { text: format!("cannot enrol: {}", failure.text), ..failure })?;
        self.log(&report);
        declared.note_joined(&common, &source.content)
    }

    /// Formats the disk unless it has a volume, and makes the file system.
    fn finish(&mut self, common: &Common, declared: &Declaration, attached: &Attached) -> Result<(), Failure> {
        file_system::maker(declared.file_system)?;
        if read_token(&Cryptsetup::find()?, &attached.device).is_err() {
            let source = Source::read(&declared.join_file(common))?;
            let report =
                disk::format_declared(common, &source, (&declared.target(), attached, &declared.mount), || {
                    self.announce(&format!("formatting {}", path(&attached.device)));
                    Ok(())
                });
            self.log(&report.map_err(|failure| with_advice(failure, declared))?);
        }
        if first_use::is_marked(&Cryptsetup::find()?.header(&attached.device)?) {
            let content = Content::of(declared, !attached.is_temporary && had_disk(common, declared)?);
            file_system::complete(common, declared, (&attached.device, content), |step| self.announce(step))
                .map_err(|failure| claim_unfinished(common, declared, &attached.device, failure))?;
        }
        Ok(())
    }

    /// Lets systemd open the volume on a disk, if it is finished.
    fn offer_if_finished(
        &mut self,
        common: &Common,
        declared: &Declaration,
        disk: Attached,
    ) -> Result<Attached, Failure> {
        if self.offered.as_ref() == Some(&disk.device) {
            return Ok(disk);
        }
        let (cryptsetup, link) = (Cryptsetup::find()?, state::link(self.volume));
        self.offered = None;
        files::remove(&link)?;
        if read_token(&cryptsetup, &disk.device).is_err() || first_use::is_marked(&cryptsetup.header(&disk.device)?) {
            return Ok(disk);
        }
        // A system's disk that is full or read-only must not keep the volume closed.
        let noted = Settings::read(common)
            .and_then(|settings| declared.histories(&settings)?.iter().try_for_each(History::complete));
        if let Err(failure) = noted {
            self.log_line(&format!("warning: {}", failure.text));
        }
        forget_interruption(&cryptsetup, &disk.device);
        let linked = files::create_public_folder(&state::folder(self.volume))
            .and_then(|()| symlink(fs::canonicalize(&disk.device)?, &link));
        linked.map_err(|error| files::unwritable(&link, &error))?;
        self.has_failed = false;
        self.announce(&format!("mounting {}", declared.mount));
        state::notify_systemd("READY=1");
        (self.offered, self.mount_attempts, self.waited_until) = (Some(disk.device.clone()), 0, 0);
        self.start_mount(declared);
        Ok(disk)
    }

    /// Starts the mount from time to time, because systemd does not repeat one that has failed.
    fn watch_mount(&mut self, common: &Common, declared: &Declaration) -> Progress {
        let (mount, opened) = (&declared.mount, Path::new("/dev/mapper").join(self.volume));
        if mount_point::is_mounted(mount) {
            return Progress::Mounted;
        }
        self.mount_attempts += 1;
        if self.mount_attempts.is_multiple_of(MOUNT_INTERVALS) {
            self.start_mount(declared);
        }
        let is_open = Machine::default().named(self.volume).is_some_and(|mapping| !mapping.suspended);
        let delay = state::delay_of_key(self.volume).filter(|_| !is_open);
        if delay.is_some() {
            self.waited_until = self.mount_attempts;
        }
        let delay = delay.map(|delay| self.claim(common, declared).unwrap_or(delay));
        let is_late = self.mount_attempts - self.waited_until >= MOUNT_INTERVALS;
        Progress::Waits(match delay {
            Some(delay) => format!(
                "the volume waits for its key: {delay}; to type its recovery passphrase, run `systemd-tty-ask-password-agent`"
            ),
            _ if !is_late => format!("mounting {mount}"),
            _ if !is_open => format!(
                "systemd has not opened the volume; see `journalctl -b -u keymesh-agent -u {}`",
                systemd::opening_unit(self.volume)
            ),
            // udev creates the link only some time after the volume has opened.
            _ if opened.exists() && device::file_system(&opened).is_none() => format!(
                "found no file system in {opened}, and keymesh makes one only on a disk that it has just formatted; if the volume \
                 had data, repair it with `fsck`, and otherwise run `{} {opened}`",
                declared.file_system.maker().0,
                opened = path(&opened)
            ),
            _ => format!(
                "the volume is open, but systemd has not mounted it; see `journalctl -b -u {mount} -u 'systemd-fsck@*'`"
            ),
        })
    }

    /// Lets the mounted file system use all of its volume, which got the disk's size when it was opened.
    fn grow(&mut self, declared: &Declaration) {
        let mount = &declared.mount;
        match root::file_system::grow(&Path::new("/dev/mapper").join(self.volume), mount.path()) {
            Ok(true) => {
                self.log_line(&format!("the file system at {mount} fills its disk now"));
                // The services have started meanwhile, and may have found the disk full.
                if Services::of_system(&declared.services).failed().is_ok_and(|failed| !failed.is_empty()) {
                    self.start_mount(declared);
                }
            }
            Ok(false) => {}
            Err(why) => {
                state::warn(self.volume, &format!("cannot grow the file system at {mount}: {why}; remove the cause"))
            }
        }
    }

    /// Asks for the key from time to time, in case the disk is from another member. Returns the decision that is missing.
    fn claim(&mut self, common: &Common, declared: &Declaration) -> Option<String> {
        if self.claimed.as_ref().is_none_or(|(at, _)| at.elapsed() >= Duration::from_millis(CLAIM_INTERVAL.0)) {
            let device = self.offered.as_ref().filter(|_| is_member(common));
            let waiting = device.and_then(|device| declared.target().claim(common, device));
            self.claimed = Some((Instant::now(), waiting.map(|waiting| waiting.describe())));
        }
        self.claimed.as_ref()?.1.clone()
    }

    fn start_mount(&mut self, declared: &Declaration) {
        if let Err(error) = systemd::control(&["start", "--no-block", "--", &declared.mount.unit()]) {
            self.log_line(&error.to_string());
        }
    }

    /// Names the step that begins.
    fn announce(&mut self, step: &str) {
        if self.has_failed { self.log_line(step) } else { self.report(step) }
    }

    /// Shows the state in the journal, in `systemctl status` and in `keymesh-agent status`.
    fn report(&mut self, text: &str) {
        self.has_failed = false;
        self.log_line(text);
        state::publish(self.volume, text);
    }

    /// Logs the result of a step that has succeeded.
    fn log(&mut self, report: &Report) {
        self.has_failed = false;
        report.warnings.iter().for_each(|warning| self.log_line(&format!("warning: {warning}")));
        self.log_line(report.text.trim_end());
    }

    fn log_line(&mut self, line: &str) {
        if !self.logged.iter().any(|known| known == line) {
            print_stderr(line);
            self.logged.truncate(REMEMBERED - 1);
            self.logged.push_front(line.to_owned());
        }
    }
}

/// Asks for a key that the mesh has refused, because another member may have begun the volume.
fn claim_unfinished(common: &Common, declared: &Declaration, device: &Path, failure: Failure) -> Failure {
    let may_claim = failure.code == Some(Code::Refused) && is_member(common);
    match may_claim.then(|| declared.target().claim(common, device)).flatten() {
        Some(waiting) => Failure { text: waiting.describe(), reason: Some(waiting.reason()), ..failure },
        None => failure,
    }
}

fn is_member(common: &Common) -> bool {
    Settings::read(common).is_ok_and(|settings| Fleet::of(&settings).is_some())
}

/// Returns true if this machine may have used a disk at the mount point before. A reinstallation loses the record of that.
fn had_disk(common: &Common, declared: &Declaration) -> Result<bool, Failure> {
    let settings = Settings::read(common)?;
    let is_reinstalled = Source::read(&declared.join_file(common))?.is_reinstalled(&settings)?;
    Ok(is_reinstalled || declared.histories(&settings)?.iter().any(History::was_completed))
}

/// Adds to the refusal of a temporary disk that a cloud's own tools may have taken it.
fn with_advice(mut failure: Failure, declared: &Declaration) -> Failure {
    if declared.temporary_disk && failure.status == Status::Refused && failure.code.is_none() {
        failure.text += "\nIf cloud-init or Azure's agent formats this temporary disk, turn that off in the image, remove its line \
                         from /etc/fstab, unmount it, and erase it with `blkdiscard -z`";
    }
    failure
}

/// Runs `keymesh-agent disk format`. The service then makes the file system.
pub(super) fn replace(common: &Common, declared: &Declaration, is_confirmed: bool) -> CommandResult {
    let (common, mount) = (&declared.options(common), &declared.mount);
    let target = Target { purpose: Purpose::Replacement, ..declared.target() };
    let attached = target.find()?.ok_or_else(|| target.absence())?;
    let unit = systemd::disk_unit(&mount.volume());
    let source = Source::read(&declared.join_file(common))?;
    let mut report = disk::format_declared(common, &source, (&target, &attached, mount), || {
        let text = format!(
            "{} ({}) has no recognisable content. If it is a volume whose header was destroyed, formatting loses its data \
             permanently, and `keymesh-agent volume header restore` may rescue it. If the disk is new, repeat this with --yes",
            declared.disk,
            path(&attached.device)
        );
        if is_confirmed { Ok(()) } else { Err(Failure::new(Status::Refused, text)) }
    })?;
    if systemd::is_running() {
        systemd::control(&["restart", "--no-block", "--", &unit]).map_err(Failure::other)?;
    }
    report.text +=
        &format!("\nThe service {unit} makes the file system and mounts {mount}; see `keymesh-agent status`");
    Ok(report)
}
