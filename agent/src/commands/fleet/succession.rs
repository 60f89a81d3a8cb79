//! A member's part when disks move: it reports that it runs, marks its disks, and asks for the key of a disk that it was given.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use keymesh_access::{Agent, Known};
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::prompts::clone_check;
use keymesh_agent::shell;
use keymesh_agent::volume::machine::Machine;
use keymesh_agent::volume::{disk_secret, read_token};
use keymesh_wire::disks::{Awaited, CLAIM_INTERVAL, DiskAnswer, FormatNotice, Wish};
use keymesh_wire::error::Code;
use keymesh_wire::ids::{KeyId, TenantId};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::Millis;

use crate::commands::failure::Failure;
use crate::commands::joined::Fleet;
use crate::commands::options::Common;
use crate::commands::report::{path, print_stderr};
use crate::commands::settings::Settings;

/// Time for one report. The next one follows soon.
const WAIT: Duration = Duration::from_secs(15);
/// Polling interval for newly opened volumes, and for a later `join`.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Interval between reports to a mesh that is too old for them. One node can claim that, so this is far below any fleet's period.
const IDLE_INTERVAL: Duration = Duration::from_secs(120);

/// Reports and marks the open volumes until the process ends.
pub fn run(common: &Common) -> ! {
    let mut said = Vec::new();
    loop {
        let (mappings, mut pause) = (Machine::default().mappings(), POLL_INTERVAL);
        if let Some(reporter) = Reporter::of_member(common) {
            let devices = movable_devices();
            let (answer, problems) = reporter.report(&devices);
            pause = match answer {
                Ok(Some(answer)) => Duration::from_millis(answer.interval().0),
                Ok(None) => IDLE_INTERVAL,
                // The renewals of access report an outage.
                Err(_) => Duration::from_millis(CLAIM_INTERVAL.0),
            };
            problems.iter().filter(|problem| !said.contains(*problem)).for_each(|problem| print_stderr(problem));
            said = problems;
        }
        let until = Instant::now() + pause;
        while Instant::now() < until && Machine::default().mappings() == mappings {
            thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Returns the devices of the open volumes, except the root. Without a mark, no rule gives a root's key away.
fn movable_devices() -> Vec<PathBuf> {
    let machine = Machine::default();
    let holds_root = |device: &PathBuf| machine.would_store(device, Path::new("/etc")).unwrap_or(true);
    machine.open_devices().into_iter().map(|(_, device)| device).filter(|device| !holds_root(device)).collect()
}

/// Marks a disk of this machine, if it is in a fleet. Returns warnings.
pub(in crate::commands) fn mark(common: &Common, device: &Path) -> Vec<String> {
    let Some(reporter) = Reporter::of_member(common) else { return Vec::new() };
    let (answer, problems) = reporter.report(&[device.to_owned()]);
    answer.err().map(|failure| not_marked(device, &failure)).into_iter().chain(problems).collect()
}

/// Returns true if the members of this machine's fleet inherit keys, so that any disk may be another machine's.
pub(in crate::commands) fn has_rule(common: &Common) -> Result<bool, Failure> {
    let Some(reporter) = Reporter::of_member(common) else { return Ok(false) };
    Ok(reporter.presence(&[])?.is_some_and(|answer| answer.inherits_after.is_some()))
}

/// Returns true if this machine is in a fleet, and the nodes let it mark the disk of this key as its owner.
pub(in crate::commands) fn owns(common: &Common, key: KeyId) -> Result<bool, Failure> {
    let Some(reporter) = Reporter::of_member(common) else { return Ok(false) };
    Ok(reporter.presence(&[key])?.is_some_and(|answer| answer.marks.contains_key(&key)))
}

/// Sends a notice for `keymesh status`. A failure is ignored, because a refusal is repeated, and expires otherwise.
pub(in crate::commands) fn notify(common: &Common, notice: FormatNotice) {
    let _ = Settings::read(common).and_then(Reporter::new).and_then(|reporter| reporter.presence(&notice.ids()));
}

/// Counts the machine's devices that have a volume with this key.
pub(in crate::commands) fn attached_volumes(key: KeyId) -> usize {
    Machine::default()
        .volumes()
        .0
        .iter()
        .filter(|found| found.token.as_ref().is_ok_and(|token| token.key == key))
        .count()
}

/// Asks for the key of the volume on a disk. Returns the decision that is missing, if one would help.
pub(in crate::commands) fn claim(common: &Common, device: &Path, wish: Wish) -> Option<Waiting> {
    let (cryptsetup, reporter) = (Cryptsetup::find().ok()?, Reporter::new(Settings::read(common).ok()?).ok()?);
    let key = reporter.key_of(&cryptsetup, device)?;
    let secrets = disk_secret::read(&cryptsetup.header(device).ok()?, key);
    let awaited = reporter.agent.claim_disk((reporter.tenant, key), wish, secrets, &reporter.known).ok()??;
    // Nodes tell only members of the rule.
    let answer = (awaited == Awaited::Silence && reporter.instance.is_some()).then(|| reporter.presence(&[]).ok()?);
    let period = answer.flatten().and_then(|answer| answer.inherits_after);
    Some(Waiting { awaited, wish, period, machine: reporter.instance })
}

/// A claim that the custodians have noted.
pub(in crate::commands) struct Waiting {
    awaited: Awaited,
    wish: Wish,
    /// The silence that the fleet's rule demands.
    period: Option<Millis>,
    /// Absent until the machine has enrolled.
    machine: Option<String>,
}

impl Waiting {
    pub fn reason(&self) -> Reason {
        if self.awaited == Awaited::Silence { Reason::AwaitsSilence } else { Reason::AwaitsAdmins }
    }

    pub fn describe(&self) -> String {
        let what = match (self.awaited, self.wish) {
            (Awaited::Destruction, _) => {
                "admins were about to destroy the key for lack of use, and this request has stopped that"
            }
            (_, Wish::Borrow) => "this machine has asked to borrow the key of another machine's disk",
            (Awaited::Silence, _) => {
                "this machine inherits the disk's key once its owner has been silent for the fleet's period"
            }
            (Awaited::Admins, _) => "this machine has asked for the key of a disk that it does not own",
        };
        let machine = self.machine.as_ref().map(|machine| format!(" {}", shell::word(machine))).unwrap_or_default();
        let when = if self.awaited == Awaited::Silence { "can decide earlier" } else { "decide" };
        let period = self
            .period
            .map(|period| format!(" ({} minutes while this machine keeps asking)", period.0.div_ceil(60_000)));
        let period = period.unwrap_or_default();
        format!("{what}{period}; admins {when} with: keymesh approve{machine}")
    }
}

struct Reporter {
    agent: Agent,
    tenant: TenantId,
    known: Known,
    instance: Option<String>,
}

impl Reporter {
    fn of_member(common: &Common) -> Option<Self> {
        let settings = Settings::read(common).ok().filter(|settings| Fleet::of(settings).is_some())?;
        Self::new(settings).ok()
    }

    fn new(mut settings: Settings) -> Result<Self, Failure> {
        let (mesh, tenant) = (settings.mesh()?, settings.tenant()?);
        let (identity, mut pool) = (settings.machine_key()?.with_proofs(), settings.pool(mesh, WAIT));
        pool.times.total = WAIT;
        // Damaged pins must not make the machine look silent.
        let (known, instance) =
            (settings.known(tenant).unwrap_or_default(), clone_check::instance(&settings.identity_path()));
        Ok(Self { agent: settings.agent_of(pool, identity).with_progress(None), tenant, known, instance })
    }

    fn key_of(&self, cryptsetup: &Cryptsetup, device: &Path) -> Option<KeyId> {
        read_token(cryptsetup, device).ok().filter(|(_, token)| token.tenant == self.tenant).map(|(_, token)| token.key)
    }

    /// Returns `None` if the mesh is too old for reports.
    fn presence(&self, keys: &[KeyId]) -> Result<Option<DiskAnswer>, Failure> {
        match self.agent.report_presence(self.tenant, keys, &self.known) {
            Err(error) if matches!(error.code(), Some(Code::UpgradeRequired | Code::NotFound)) => Ok(None),
            answer => Ok(Some(answer?)),
        }
    }

    /// Reports that the machine runs, and brings the marks of these devices up to date. Also returns the problems with that.
    fn report(&self, devices: &[PathBuf]) -> (Result<Option<DiskAnswer>, Failure>, Vec<String>) {
        let (cryptsetup, mut volumes) = (Cryptsetup::find().ok(), BTreeMap::<KeyId, Vec<&Path>>::new());
        for device in devices {
            if let Some(key) = cryptsetup.as_ref().and_then(|cryptsetup| self.key_of(cryptsetup, device)) {
                volumes.entry(key).or_default().push(device);
            }
        }
        let answer = self.presence(&volumes.keys().copied().collect::<Vec<_>>());
        let (Ok(Some(DiskAnswer { marks, .. })), Some(cryptsetup)) = (&answer, cryptsetup) else {
            return (answer, Vec::new());
        };
        let update = |key: KeyId, devices: &[&Path]| -> Result<(), Failure> {
            let Some(mark) = marks.get(&key) else { return Ok(()) };
            let secret = match devices {
                [only] => Some(disk_secret::renew(&cryptsetup, only, (key, self.agent.identity().principal()), mark)?),
                _ => None,
            };
            if mark.secret != secret {
                self.agent.mark_disk((self.tenant, key), mark, secret, &self.known)?;
            }
            Ok(())
        };
        let problems =
            volumes.iter().filter_map(|(key, devices)| Some(not_marked(devices[0], &update(*key, devices).err()?)));
        let problems = problems.collect();
        (answer, problems)
    }
}

fn not_marked(device: &Path, failure: &Failure) -> String {
    format!(
        "cannot mark {} yet, so a successor may be unable to prove that it has this disk: {}",
        path(device),
        failure.text
    )
}
