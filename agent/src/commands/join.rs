//! `keymesh-agent join`: writes the configuration, creates the agent's key, enrols the machine and formats its disk.
//!
//! Each step keeps what exists, so the command can be repeated after a failure, at every boot, and for another disk.

mod configuration;
mod disk;
mod file;
mod nodes;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use keymesh_access::{Times, enrol};
use keymesh_agent::config::Config;
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::prompts::clone_check;
use keymesh_agent::shell;
use keymesh_client::pins::Pins;
use keymesh_wire::fleet::FleetToJoin;
use keymesh_wire::reason::Reason;
use serde_json::json;

use self::file::{Admission, JoinFile};
use super::failure::{Failure, Status};
use super::fleet::options::JoinEvidence;
use super::fleet::service;
use super::joined::{Fleet, Joined, Record as _};
use super::options::{Common, size};
use super::report::{CommandResult, Report, path, path_json, print_stderr};
use super::settings::Settings;
use super::{doctor, identity};

/// The options of `keymesh-agent join`.
#[derive(Debug, Args)]
#[command(
    after_help = "The command writes /etc/keymesh/agent.toml, or the file in --config. It never overwrites data on a \
                        disk, and can be repeated."
)]
pub struct Join {
    /// Read this file, which `keymesh machine add` or `keymesh fleet add` wrote
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Create an encrypted volume on this empty block device or in this new file, or test the one that is there; waits for a
    /// device that is not attached yet
    #[arg(long, value_name = "PATH")]
    disk: Option<PathBuf>,
    /// Set the size of a new file, in bytes or with K, M, G
    #[arg(long, default_value = "64M", value_parser = size, requires = "disk")]
    size: u64,
    #[command(flatten)]
    evidence: JoinEvidence,
}

pub fn run(common: &Common, join: Join) -> CommandResult {
    let (file, admission) = JoinFile::read(&join.file)?;
    if join.disk.is_some() {
        if file.key.is_none() && file.own_keys.is_none() {
            let text = format!("{} names no key for a disk; ask for a file without --no-key", path(&join.file));
            return Err(Failure::new(Status::Usage, text));
        }
        Cryptsetup::find()?.check()?;
    }
    if let Admission::Fleet(named) = &admission {
        // Refuse wrong options before anything is written.
        join.evidence.for_fleet(named.clone(), None)?;
    }
    let (config, wait) = (common.config_path(), common.wait.map_or(enrol::WAIT, |span| Duration::from_millis(span.0)));
    let _lock = file.own_keys.as_ref().map(|_| configuration::lock(config)).transpose()?;
    let mut warnings = configuration::configure(common, config, &file)?;
    configuration::pin(&Pins::path(config), &file)?;
    let mut settings = Settings::read(common)?;
    if !settings.identity_path().exists() {
        identity::new(common)?;
    }
    let fleet = if let Admission::Fleet(fleet) = &admission { Some(format!("fleet:{}", fleet.name)) } else { None };
    let why = |failure| with_advice(failure, &settings, &file, fleet.as_deref());
    let enrolled = enrol(common, &join, &file, admission).map_err(why)?;
    let mut text = format!("{}\n  config       {}", enrolled.text, path(config));
    warnings.extend(enrolled.warnings);
    let mut json =
        json!({"config": path_json(config), "enrolment": enrolled.json, "key": file.key.as_ref().map(|key| key.id)});
    if let Some(disk) = join.disk {
        let volume = disk::prepare(common, &file, &disk, join.size, wait);
        // The mesh knows nothing about a refusal to format the disk.
        let volume = volume.map_err(|failure| if failure.code.is_some() { why(failure) } else { failure });
        let volume = volume.map_err(|failure| Failure {
            text: format!("the machine is enrolled, but its disk is not ready: {}", failure.text),
            ..failure
        })?;
        let option =
            common.config.iter().map(|config| format!(" --config {}", shell::path(config))).collect::<String>();
        let open = format!("keymesh-agent{option} volume open --file {} data", shell::path(&disk));
        text = format!("{text}\n{}\nTo open it as /dev/mapper/data: {open}", volume.text.trim_end());
        if file.key.is_none() {
            json["key"] = volume.json["key"].clone();
        }
        json["volume"] = volume.json;
        warnings.extend(volume.warnings);
    }
    if Fleet::of(&settings).is_some() && !service::is_running(&settings) {
        warnings.push(service::absence().to_string());
    }
    warnings.dedup();
    Ok(Report::new(text, json, warnings))
}

/// Enrols the machine. Only then records the fleet and the keyring, so that a wrong file cannot replace them.
fn enrol(common: &Common, join: &Join, file: &JoinFile, admission: Admission) -> CommandResult {
    let settings = Settings::read(common)?;
    let warn = || doctor::before_joining(&settings).iter().for_each(|fault| print_stderr(&format!("warning: {fault}")));
    let before = Joined::read(&settings).unwrap_or_default();
    let mut joined = before.clone();
    let report = match admission {
        Admission::Ticket(ticket) => {
            warn();
            identity::enrol_with(common, &join.evidence.for_ticket(file.instance.as_deref()), || Ok(ticket))?
        }
        Admission::Fleet(named) => {
            let earlier = before.fleet.as_ref().filter(|earlier| earlier.named == named);
            let (fleet, mut settings) = (join.evidence.for_fleet(named, earlier)?, Settings::read(common)?);
            let is_repeated = earlier == Some(&fleet);
            let member = match is_repeated {
                true => fleet.renew(&mut settings, Times::default().total),
                false => fleet.enrol(&mut settings, enrol::WAIT),
            };
            let fleet = joined.fleet.insert(fleet);
            // The checks wait for the farthest node, and no person watches this machine start.
            match member.inspect_err(|_| warn()) {
                Ok(member) => fleet.report(&member, settings.warnings),
                // An outage of the issuer must not keep a member from booting.
                Err(failure)
                    if is_repeated
                        && (join.disk.is_some()
                            || failure.status != Status::Refused && super::fleet::lasts(&settings)) =>
                {
                    let (name, warning) = (&fleet.named.name, fleet.not_renewed(&failure));
                    Report::new(
                        format!("this machine joined fleet {name} earlier"),
                        json!({ "fleet": name }),
                        vec![warning],
                    )
                }
                Err(failure) => return Err(failure),
            }
        }
    };
    joined.update_keyring(file.keyring().map_err(Failure::other)?);
    if joined != before {
        joined.write(&settings)?;
    }
    if joined.fleet.is_some() && (before.fleet.is_none() || !service::is_running(&settings)) {
        service::start(common, &settings);
    }
    Ok(report)
}

/// Adds to a refusal of the mesh what an admin can do. `fleet` is the machine's fleet, as `keymesh why` accepts it.
fn with_advice(failure: Failure, settings: &Settings, file: &JoinFile, fleet: Option<&str>) -> Failure {
    let instance = file.instance.clone().or_else(|| clone_check::instance(settings.config.identity_file().0));
    let machine = instance.as_deref().or(fleet).map_or_else(|| "MACHINE".to_owned(), shell::word);
    let mut advice = format!("\nAn admin sees the reason with: keymesh why {machine}");
    if failure.reason == Some(Reason::OtherKey) && fleet.is_none() {
        advice +=
            &format!("\nIf it was reinstalled, an admin writes a new file: keymesh machine add {machine} --replace");
    }
    if failure.status == Status::Refused { Failure { text: failure.text + &advice, ..failure } } else { failure }
}

/// The machine that a join file leads to.
pub(super) struct Preview {
    pub settings: Settings,
    pub instance: Option<String>,
    pub fleet: Option<FleetToJoin>,
    pub pins: Option<Pins>,
}

/// Reads a join file without writing anything.
pub(super) fn preview(common: &Common, file: &Path) -> Result<Preview, Failure> {
    let ((file, admission), config) = (JoinFile::read(file)?, common.config_path());
    let new = Config::parse(config, &configuration::first_text(&file, common, config).map_err(Failure::other)?)?;
    let known = if config.exists() { Config::read(config)? } else { new.clone() };
    file.ensure_same_tenant(&known, config)?;
    let fleet = if let Admission::Fleet(fleet) = admission { Some(fleet) } else { None };
    let settings = Settings::new(common, Config { nodes: new.nodes, names: new.names, ..known });
    Ok(Preview { settings, instance: file.instance, fleet, pins: file.pins })
}
