//! Seals the agent's key to the machine's TPM, so that a copy of its disks cannot be used elsewhere.
//!
//! A plain key may be in snapshots already, so an enrolled machine gets a new one. It keeps both until admins have replaced the old
//! one, and each initramfs has both before they learn the new one. So the machine can restart at any time.

use std::path::{Path, PathBuf};
use std::{env, fs};

use clap::Args;
use keymesh_access::Times;
use keymesh_agent::luks::header::Header;
use keymesh_agent::machine_key::{self, MachineKey};
use keymesh_agent::prompts::clone_check;
use keymesh_agent::shell;
use keymesh_agent::volume::key_slots::{self, Owner};
use keymesh_agent::volume::machine::Machine;
use keymesh_agent::volume::root::plan::{self, Plan};
use keymesh_client::keyfile::sealed;
use keymesh_client::system;
use keymesh_client::tpm::sealing::{DEVICE, find_device};
use keymesh_wire::sign::Identity;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::commands::boot::images;
use crate::commands::failure::{Failure, Status};
use crate::commands::initramfs::{self, Tool};
use crate::commands::joined::Fleet;
use crate::commands::options::Common;
use crate::commands::report::{CommandResult, Report, path, print_stderr};
use crate::commands::settings::Settings;

/// This environment variable has the effect of `--without-tpm`.
const WITHOUT_TPM: &str = "KEYMESH_WITHOUT_TPM";

const RISK: &str = "a snapshot of this machine's disks would get its keys on any computer";

/// The choice between a sealed key and a plain one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
pub struct Protection {
    /// Keep the agent's key in a plain file, although a snapshot of the disk then gets this machine's keys; fleets and
    /// confidential machines need no TPM [environment: KEYMESH_WITHOUT_TPM]
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    without_tpm: bool,
}

impl Protection {
    pub const PLAIN: Self = Self { without_tpm: true };

    /// Returns the choice for a service, which has another environment.
    pub fn resolved(self) -> Self {
        Self { without_tpm: self.without_tpm || env::var_os(WITHOUT_TPM).is_some_and(|value| !value.is_empty()) }
    }

    /// Returns true unless the user or the machine's processor makes a TPM unnecessary.
    fn wants_tpm(self, settings: &Settings) -> bool {
        !self.resolved().without_tpm && settings.config.confidential.is_none()
    }

    /// Returns the TPM for a new key.
    pub(in crate::commands) fn device(self, settings: &Settings) -> Option<PathBuf> {
        find_device().filter(|_| self.wants_tpm(settings))
    }

    /// Refuses the first enrolment with a ticket if its key is plain, or would be.
    pub(in crate::commands) fn check_enrolment(self, settings: &Settings) -> Result<(), Failure> {
        let file = settings.config.identity_file().0;
        let is_enrolled = file.exists() && clone_check::instance(file).is_some();
        if !self.wants_tpm(settings) || is_enrolled || sealed::exists(file) {
            return Ok(());
        }
        let text = match find_device() {
            Some(_) if !file.exists() => return Ok(()),
            Some(_) => format!(
                "{} is not sealed to this machine's TPM, so {RISK}; unless that key has enrolled, remove it and run \
                 `keymesh-agent identity new`. To accept the risk, pass --without-tpm",
                path(file)
            ),
            None => format!(
                "this machine has no TPM ({DEVICE}), so {RISK}; give it a virtual TPM, or let it join a fleet. To accept the \
                 risk, pass --without-tpm"
            ),
        };
        Err(refused(text))
    }
}

fn refused(text: impl ToString) -> Failure {
    Failure::new(Status::Refused, text)
}

/// Returns true if the machine has a sealed key, or is changing to one.
pub(in crate::commands) fn is_used(settings: &Settings) -> bool {
    let file = settings.config.identity_file().0;
    sealed::exists(file) || machine_key::next_file(file).exists()
}

/// Returns the refusal to encrypt a root that only the mesh would open.
pub(in crate::commands) fn root_needs_passphrase() -> Failure {
    refused(
        "with a sealed key, an encrypted root needs a recovery passphrase in case the TPM is lost; join without --encrypt-root, \
         and run `keymesh-agent volume encrypt-root`. For a plain key, join with --without-tpm",
    )
}

/// Refuses to seal a key that opens the root, unless something else opens that after the loss of the TPM.
pub(super) fn check_root() -> Result<(), Failure> {
    if Plan::read(Path::new(plan::FOLDER)).map_err(Failure::other)?.is_some() {
        return Err(refused("the root is about to be encrypted; repeat this when that is done"));
    }
    let machine = Machine::default();
    for device in machine.below_root() {
        let owners =
            key_slots::owners(&Header::read(&device).map_err(|error| refused(format!("{} {error}", path(&device))))?);
        if !owners.iter().any(|(_, owner)| matches!(owner, Owner::Recovery | Owner::Other(_))) {
            return Err(refused(format!(
                "only the mesh opens this machine's root, so it could not start after the loss of its TPM; first run \
                 `keymesh-agent volume recovery --file {}`",
                shell::path(&device)
            )));
        }
    }
    Ok(())
}

/// Runs `keymesh-agent identity seal`.
pub(super) fn seal(common: &Common) -> CommandResult {
    let mut settings = Settings::read(common)?;
    let (file, present) = (settings.identity_path(), settings.machine_key()?.without_check().principal());
    let next_file = machine_key::next_file(&file);
    if sealed::exists(&file) && !next_file.exists() {
        update_initramfs(&settings, Rebuild::IfOutdated)?;
        return Ok(done(&file, &settings.machine_key()?, settings.warnings));
    }
    let instance = check_machine(&settings, &file)?;
    if !next_file.exists() {
        let device = find_device()
            .ok_or_else(|| refused(format!("this machine has no TPM ({DEVICE}); give it a virtual one")))?;
        check_root()?;
        sealed::create(&next_file, &Identity::generate(&mut system::randomness()), &device)?;
    }
    update_initramfs(&settings, Rebuild::IfOutdated)?;
    let (key, tenant) = (settings.machine_key()?, settings.tenant()?);
    let next = key
        .next()
        .ok_or_else(|| Failure::other("another command has changed the agent's key; repeat this"))?
        .principal();
    let pool = settings.mesh().map(|mesh| settings.pool(mesh, Times::default().total))?;
    if !key.is_next_bound(&pool, tenant, &settings.known(tenant)?)? {
        let command = format!("keymesh agent replace {} --with {next}", shell::word(instance));
        let text = format!(
            "this machine has a new key that is sealed to its TPM, and still uses the old one. Admins change to it with:\n  {command}\n\
             Then repeat this command, which removes the old key"
        );
        let json = json!({ "sealed": false, "agent": present, "next": next, "command": command });
        return Ok(Report { needed: true, ..Report::new(text, json, settings.warnings) });
    }
    let renamed =
        fs::rename(&next_file, &file).and_then(|()| fs::File::open(&file)?.set_modified(std::time::SystemTime::now()));
    renamed.map_err(|error| Failure::other(format!("cannot replace {}: {error}", path(&file))))?;
    update_initramfs(&settings, Rebuild::Always)?;
    Ok(done(&file, &settings.machine_key()?, settings.warnings))
}

/// Returns the machine's name, if it is one that needs a sealed key.
fn check_machine(settings: &Settings, file: &Path) -> Result<String, Failure> {
    if Fleet::of(settings).is_some() || settings.config.confidential.is_some() {
        return Err(refused(
            "members of fleets and confidential machines prove themselves with each request, and need no sealed key",
        ));
    }
    clone_check::instance(file).ok_or_else(|| {
        refused(format!(
            "there is no record of an enrolment next to {}; repeat `keymesh-agent join --without-tpm`, which writes it. A new \
             machine gets a sealed key from `keymesh-agent identity new`",
            path(file)
        ))
    })
}

#[derive(PartialEq, Eq)]
enum Rebuild {
    Always,
    IfOutdated,
}

/// Makes sure that each initramfs has this agent and its present files.
fn update_initramfs(settings: &Settings, when: Rebuild) -> Result<(), Failure> {
    let Some(tool) = images::tool_in_use(settings) else { return Ok(()) };
    if when == Rebuild::Always || images::first_outdated(settings, tool).is_some() {
        print_stderr(&format!("rebuilding the initramfs ({}); this takes a while", tool.command()));
        initramfs::rebuild(Tool::ready()?)?;
    }
    images::first_outdated(settings, tool).map_or(Ok(()), |finding| Err(Failure::other(finding)))
}

fn done(file: &Path, key: &MachineKey, warnings: Vec<String>) -> Report {
    let agent = key.without_check().principal();
    let text = format!("the agent's key in {} is sealed to this machine's TPM\n  agent  {agent}", path(file));
    Report::new(text, json!({ "sealed": true, "agent": agent }), warnings)
}
