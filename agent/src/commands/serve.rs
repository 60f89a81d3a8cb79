//! The long-running service: opens data volumes in the running system, enforces the machine's access to open ones, and renews its
//! membership in a fleet.

use std::path::Path;
use std::thread;

use keymesh_agent::access::{self, Service};
use keymesh_agent::config;
use keymesh_agent::prompts::answerer::Answerer;
use keymesh_agent::prompts::crypttab;
use keymesh_agent::prompts::release::Mesh;
use keymesh_agent::prompts::systemd::{self, PasswordAgent};

use super::disk::state::Explaining;
use super::failure::Failure;
use super::fleet;
use super::fleet::service::Renewing;
use super::options::Common;
use super::report::{CommandResult, print_stderr};

/// Answers the passphrase prompts of the running system and renews access to open volumes, until the process is ended.
///
/// systemd may prompt for the volumes of `/etc/crypttab` in any order and at any time, so this needs no list of them
/// and does not have to start before them.
pub fn run(common: &Common) -> CommandResult {
    let config = common.config.clone().unwrap_or_else(|| config::PATH.into());
    let service = Service { config, identity: common.identity.clone(), log: print_stderr };
    let overrides = common.overrides();
    let own = common.clone();
    spawn("right", move || access::run_with(service, &overrides))?;
    spawn("fleet", move || fleet::service::run(&own))?;
    let own = common.clone();
    spawn("disks", move || fleet::succession::run(&own))?;
    let (prompts, source) =
        (PasswordAgent::new(Path::new(systemd::FOLDER)), Explaining(Renewing::new(mesh(common), common)));
    Answerer::new(prompts, source, expected(Path::new(crypttab::PATH)), print_stderr).run()
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), Failure> {
    let started = thread::Builder::new().name(name.into()).spawn(work);
    started.map(drop).map_err(|error| Failure::other(format!("cannot start a thread: {error}")))
}

/// Returns the mesh that flags and configuration describe.
pub(super) fn mesh(common: &Common) -> Mesh {
    let config = common.config_path();
    Mesh::with_overrides(config, common.overrides())
}

/// Returns the volumes of a crypttab that a passphrase opens.
pub(super) fn expected(crypttab: &Path) -> Vec<std::path::PathBuf> {
    let entries = crypttab::read(crypttab).into_iter();
    entries.filter(|entry| entry.asks && !entry.has("noauto")).map(|entry| entry.volume).collect()
}
