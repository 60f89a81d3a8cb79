//! The steps of `join --encrypt-root`, which no person watches. Its output goes to logs, so the root gets no recovery passphrase.

use std::path::Path;
use std::thread;
use std::time::Duration;

use keymesh_access::{CheckedKey, NewSlot};
use keymesh_agent::systemd;
use keymesh_agent::volume::machine::Machine;
use keymesh_agent::volume::root::plan::{Plan, Stage};
use keymesh_agent::volume::root::restart;
use keymesh_wire::ids::KeyId;

use super::saved_plan::{folder, renounce_recovery};
use super::{carry_out, describe, ensure_no_failed_restart, refused, survey, swap_warning, undo_preparation};
use crate::commands::failure::Failure;
use crate::commands::fleet;
use crate::commands::report::print_stderr;
use crate::commands::settings::Settings;

/// Polling interval for the end of the encryption.
const INTERVAL: Duration = Duration::from_secs(1);
/// Time for the boot to end before the restart, and then for the restart to end this process.
const PATIENCE: Duration = Duration::from_secs(600);

/// The progress of this machine's root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::commands) enum Progress {
    /// It is unencrypted, and can be encrypted.
    Plain,
    /// The next restart begins the encryption.
    Prepared,
    Encrypted,
}

/// Returns the progress. Waits while the root is being encrypted, and cancels an interrupted preparation.
///
/// # Errors
/// If the root cannot be encrypted, or a restart did not begin that. Another restart would not help.
pub(in crate::commands) fn progress() -> Result<Progress, Failure> {
    if restart::has_begun(folder()) {
        print_stderr("waiting until the root is encrypted; the service keymesh-encrypt-root does that");
        while Plan::read(folder()).map_err(Failure::other)?.is_some() {
            thread::sleep(INTERVAL);
        }
    }
    let machine = Machine::default();
    if machine.mappings().iter().any(|one| machine.mounted(one).is_some_and(|(_, place)| place == Path::new("/"))) {
        return Ok(Progress::Encrypted);
    }
    match Plan::read(folder()).map_err(Failure::other)?.map(|plan| plan.stage) {
        Some(Stage::Prepared) => return ensure_no_failed_restart().map(|()| Progress::Prepared),
        Some(Stage::Preparing | Stage::Withdrawn) => drop(undo_preparation()?),
        None => {}
    }
    survey().map(|_| Progress::Plain)
}

/// Makes the next restart encrypt the root with the key that `generate` returns.
pub(in crate::commands) fn prepare(
    mut settings: Settings,
    generate: impl FnOnce(&mut Settings) -> Result<(KeyId, CheckedKey<NewSlot>), Failure>,
) -> Result<(), Failure> {
    fleet::early_boot_problem(&settings).map_or(Ok(()), |problem| Err(refused(problem)))?;
    let (tool, root, warnings) = survey()?;
    let (key, got) = generate(&mut settings)?;
    print_stderr(&describe(&root, tool));
    carry_out(&mut settings, (tool, &root), (key, &got), |_| renounce_recovery())?;
    let warnings = warnings.into_iter().chain(swap_warning(&root)).chain(settings.warnings);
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
