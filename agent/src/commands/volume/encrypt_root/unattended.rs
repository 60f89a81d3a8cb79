//! The steps of `join --encrypt-root`, which no person watches. Its output goes to logs, so the root gets no recovery passphrase.

use std::path::Path;
use std::thread;
use std::time::Duration;

use keymesh_access::{CheckedKey, NewSlot};
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::systemd;
use keymesh_agent::volume::machine::Machine;
use keymesh_agent::volume::root::plan::{Plan, Stage};
use keymesh_agent::volume::root::survey::Root;
use keymesh_agent::volume::root::{restart, room};
use keymesh_wire::ids::KeyId;

use super::saved_plan::{folder, renounce_recovery, unwritten};
use super::{carry_out, check_boot, describe, refused, survey, undo_preparation, unsuitable};
use crate::commands::boot::loader;
use crate::commands::failure::Failure;
use crate::commands::fleet;
use crate::commands::identity::sealing;
use crate::commands::initramfs::{self, Tool};
use crate::commands::report::print_stderr;
use crate::commands::settings::Settings;

/// Polling interval for the end of the encryption.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time for the boot to end before the restart, and then for the restart to end this process.
const PATIENCE: Duration = Duration::from_secs(600);

/// The list of the boots at which the initramfs did not do its work.
const FAILED_RESTARTS: &str = "/var/lib/keymesh/failed-restarts";
/// The number of such boots after which the machine still tries again. A power cut causes one.
const RETRIES: usize = 2;

/// Follows a refusal of the disk's layout, whose own remedy helps only one machine.
const FOR_TEMPLATES: &str = "For a fleet, launch an image that `keymesh fleet file FLEET --encrypt-root` lists, on a disk that is at \
    least 1 GB larger than the image. Or write the user data without --encrypt-root, and keep the data on a --disk";

/// The progress of this machine's root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::commands) enum Progress {
    /// It is unencrypted, and can be encrypted.
    Plain,
    /// The next restart begins the encryption, or makes room for it.
    Prepared,
    Encrypted,
}

/// Returns the progress. Waits while the root is being encrypted, and cancels an interrupted preparation.
///
/// # Errors
/// If the root cannot be encrypted, or several restarts did not begin that.
pub(in crate::commands) fn progress() -> Result<Progress, Failure> {
    if restart::has_begun(folder()) {
        print_stderr("waiting until the root is encrypted; the service keymesh-encrypt-root does that");
        while Plan::read(folder()).map_err(Failure::other)?.is_some() {
            thread::sleep(INTERVAL);
        }
    }
    if !Machine::default().below_root().is_empty() {
        return Ok(Progress::Encrypted);
    }
    match Plan::read(folder()).map_err(Failure::other)?.map(|plan| plan.stage) {
        Some(Stage::Prepared) => {
            let Some(failure) = restart::failure(folder()) else { return Ok(Progress::Prepared) };
            allow_retry(&failure)?;
            // This boot may have grown the file system, so the plan may no longer fit.
            undo_preparation()?;
        }
        Some(Stage::Preparing | Stage::Withdrawn) => drop(undo_preparation()?),
        None => {}
    }
    Cryptsetup::find()?.check()?;
    let tool = Tool::ready()?;
    if needed_room(tool)?.is_some() && room::Request::read(folder()).is_some() {
        if restart::is_expected(folder()) {
            return Ok(Progress::Prepared);
        }
        restart::outcome(folder()).map_or(Ok(()), |failure| allow_retry(&failure))?;
    }
    loader::enable_initramfs()?;
    check_boot(tool).map(|_| Progress::Plain)
}

/// Checks the disk's layout. Returns a request if the root has to shrink first, which only initramfs-tools carries out.
fn needed_room(tool: Tool) -> Result<Option<room::Request>, Failure> {
    let check = || match room::Request::needed()?.filter(|_| tool == Tool::InitramfsTools) {
        None => Root::survey().map(|_| None),
        request => Ok(request),
    };
    check().map_err(|why| unsuitable(format!("{why}\n{FOR_TEMPLATES}")))
}

/// Counts a restart without progress, and fails if there were too many.
fn allow_retry(failure: &str) -> Result<(), Failure> {
    if restart::count_failure(Path::new(FAILED_RESTARTS)).map_err(unwritten)? > RETRIES {
        return Err(refused(format!(
            "the root {failure}; launch a new machine, or remove the cause and {FAILED_RESTARTS}, so that this one tries again"
        )));
    }
    print_stderr(&format!("the root {failure}; trying again"));
    Ok(())
}

/// Makes the next restart shrink the root.
fn ask_for_room(tool: Tool, request: &room::Request) -> Result<(), Failure> {
    print_stderr("the root fills its disk, so the next restart shrinks it; a second one then encrypts it");
    request.write(folder()).map_err(unwritten)?;
    initramfs::switch_on(tool)?;
    initramfs::rebuild(tool)?;
    restart::expect(folder()).map_err(unwritten)
}

/// Makes the next restart encrypt the root with the key that `generate` returns, or make room for that.
pub(in crate::commands) fn prepare(
    mut settings: Settings,
    generate: impl FnOnce(&mut Settings) -> Result<(KeyId, CheckedKey<NewSlot>), Failure>,
) -> Result<(), Failure> {
    fleet::early_boot_problem(&settings).map_or(Ok(()), |problem| Err(refused(problem)))?;
    if sealing::is_used(&settings) {
        return Err(sealing::root_needs_passphrase());
    }
    let tool = Tool::ready()?;
    if let Some(request) = needed_room(tool)? {
        return ask_for_room(tool, &request);
    }
    let (tool, root, warnings) = survey()?;
    let (key, got) = generate(&mut settings)?;
    print_stderr(&describe(&root, tool));
    carry_out(&mut settings, (tool, &root), (key, &got), |_| renounce_recovery())?;
    let warnings = warnings.into_iter().chain(settings.warnings);
    warnings.for_each(|warning| print_stderr(&format!("warning: {warning}")));
    Ok(())
}

/// Restarts the machine. Returns only if that fails.
pub(in crate::commands) fn restart() -> Failure {
    // cloud-init runs some steps only once, so do not interrupt them.
    systemd::await_boot(PATIENCE);
    print_stderr("restarting this machine, so that its root gets encrypted");
    let why = match systemd::control(&["reboot"]) {
        Ok(()) => {
            thread::sleep(PATIENCE);
            "systemd has not restarted it".to_owned()
        }
        Err(error) => error.to_string(),
    };
    Failure::other(format!("the root is not encrypted until this machine restarts: {why}"))
}
