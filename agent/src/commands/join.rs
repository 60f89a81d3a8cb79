//! `keymesh-agent join`: writes the configuration, creates the agent's key, enrols the machine and formats its disk.
//!
//! Each step keeps what exists, so the command can be repeated after a failure, at every boot, and for another disk. With
//! `--mount`, it also declares the disk ([`super::disk`]).

mod configuration;
pub(super) mod disk;
mod file;
mod nodes;
pub(super) mod own_key;
mod root;
pub(super) mod target;
pub mod update;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use clap::builder::{PathBufValueParser, TypedValueParser as _};
use keymesh_access::{Times, enrol};
use keymesh_agent::config::{self, Config};
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::prompts::clone_check;
use keymesh_agent::shell;
use keymesh_client::disks::{DiskName, FileSystem, MountPoint, ServiceName};
use keymesh_client::pins::Pins;
use keymesh_wire::fleet::FleetToJoin;
use keymesh_wire::reason::Reason;
use serde_json::json;

pub(super) use self::file::Source;
use self::file::{Admission, JoinFile};
use self::target::{Purpose, Target};
use super::disk::{Declaration, declare};
use super::failure::{Failure, Status};
use super::fleet::options::JoinEvidence;
use super::fleet::{service, succession};
use super::identity::sealing::{self, Protection};
use super::joined::{Fleet, Joined, Record as _};
use super::options::{Common, size};
use super::patience::within_wait;
use super::report::{CommandResult, Report, path, path_json, print_stderr};
use super::settings::Settings;
use super::{doctor, identity};

/// The options of `keymesh-agent join`.
#[derive(Debug, Args)]
#[command(
    after_help = "The command writes /etc/keymesh/agent.toml, or the file in --config. It refuses a disk with recognisable \
                        data, and can be repeated."
)]
pub struct Join {
    /// Read this file, which `keymesh machine add` or `keymesh fleet add` wrote
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Create an encrypted volume on this empty disk or in this new file, or test the one that is there; waits for a disk that
    /// is not attached yet. Write a path, or the name in the cloud's template: aws:sdf, gcp:NAME or azure:lun0
    #[arg(long, value_name = "DISK", value_parser = PathBufValueParser::new().try_map(DiskName::try_from))]
    disk: Option<DiskName>,
    /// Set the size of a new file, in bytes or with K, M, G
    #[arg(long, default_value = "64M", value_parser = size, requires = "disk")]
    size: u64,
    /// Declare that the disk is created empty, so that it is formatted once even if it reads as random bytes
    #[arg(long, requires = "disk")]
    new_disk: bool,
    /// Accept a disk that loses its data when the machine stops, and format it again each time
    #[arg(long, requires = "disk")]
    temporary_disk: bool,
    /// Only ask to borrow the key if the disk is a copy of another machine's, as in a drill; the machine then never inherits it
    #[arg(long, requires = "disk")]
    loan: bool,
    /// Give a new volume a file system, and mount it at this directory, now and at every boot
    #[arg(long, value_name = "DIRECTORY", requires = "disk")]
    mount: Option<MountPoint>,
    /// Start this systemd service and its parts with the mount, and let them run only while that lasts; repeat it for more
    #[arg(long = "service", value_name = "NAME", requires = "mount")]
    services: Vec<ServiceName>,
    /// Make this file system in a new volume: ext4 or xfs
    #[arg(long, value_name = "TYPE", default_value_t, requires = "mount")]
    file_system: FileSystem,
    /// Copy the directory's files to a new file system, such as the data of a packaged database; the originals stay
    #[arg(long, requires = "mount")]
    copy_files: bool,
    /// Grow the file system at each boot at which its disk has grown
    #[arg(long, requires = "mount")]
    grow: bool,
    /// Only declare the disk, and leave all steps to the agent's services
    #[arg(long, requires = "mount")]
    no_block: bool,
    /// Encrypt this machine's root with its own key, without a recovery passphrase. This RESTARTS the machine; repeat it after
    /// each restart, and it succeeds once the root is encrypted
    #[arg(long, conflicts_with = "disk")]
    encrypt_root: bool,
    #[command(flatten)]
    evidence: JoinEvidence,
}

impl Join {
    fn target(&self) -> Option<Target> {
        let purpose = if self.mount.is_some() { Purpose::Mount } else { Purpose::Volume };
        let (size, is_new, may_be_temporary) = (self.size, self.new_disk, self.temporary_disk);
        Some(Target { name: self.disk.clone()?, size, is_new, may_be_temporary, purpose, is_loan: self.loan })
    }

    fn declaration(&self, common: &Common) -> Result<Option<Declaration>, Failure> {
        let Some((disk, mount)) = self.disk.clone().zip(self.mount.clone()) else { return Ok(None) };
        Ok(Some(Declaration {
            disk,
            mount,
            services: self.services.clone(),
            file_system: self.file_system,
            new_disk: self.new_disk,
            temporary_disk: self.temporary_disk,
            loan: self.loan,
            copy_files: self.copy_files,
            grow: self.grow,
            evidence: self.evidence.with_absolute_paths()?,
            metadata: common.metadata,
            zone: common.zone.clone(),
        }))
    }
}

pub fn run(common: &Common, join: Join) -> CommandResult {
    // The file may be a pipe, so read it only once.
    let source = Source::read(&join.file)?;
    check(common, &source, &join)?;
    if join.encrypt_root {
        return root::encrypt(common, &source, &join.evidence);
    }
    let complete = || within_wait(common, |common| attempt(common, &source, &join));
    let Some(declared) = join.declaration(common)? else { return complete() };
    declare::check(common, &declared)?;
    if join.no_block {
        return declare::declare(common, &declared, &source.content, None);
    }
    declare::check_files(common, &declared)?;
    let report = declare::declare(common, &declared, &source.content, Some(complete()?))?;
    declare::await_mount(common, &declared, report)
}

/// Refuses a wrong file and wrong options, before anything is written.
fn check(common: &Common, source: &Source, join: &Join) -> Result<(), Failure> {
    let ((file, admission), config) = (source.parse()?, common.config_path());
    let usage = |text: String| Err(Failure::new(Status::Usage, text));
    if join.disk.is_some() && file.key.is_none() && file.own_keys.is_none() {
        return usage(format!("{} names no key for a disk; ask for a file without --no-key", path(&join.file)));
    }
    if join.encrypt_root && file.own_keys.is_none() {
        return usage(format!(
            "{} lets the machine create no keys; use `keymesh-agent volume encrypt-root`",
            path(&join.file)
        ));
    }
    if join.encrypt_root && (config != Path::new(config::PATH) || common.identity.is_some() || !common.nodes.is_empty())
    {
        return usage(format!("the initramfs uses {}; leave out --config, --identity and --node", config::PATH));
    }
    if let Some(disk) = join.disk.as_ref().filter(|disk| disk.is_temporary() && !join.temporary_disk) {
        return usage(disk.warn_of_loss());
    }
    let known = config.exists().then(|| Config::read(config)).transpose()?;
    known.iter().try_for_each(|known| file.ensure_same_tenant(known, config))?;
    if let Admission::Fleet(named) = admission {
        return join.evidence.for_fleet(named, None).map(drop);
    }
    let known = match known {
        Some(known) => known,
        None => Config::parse(config, &configuration::first_text(&file, common, config).map_err(Failure::other)?)?,
    };
    let (settings, protection) = (Settings::new(common, known), join.evidence.protection);
    protection.check_enrolment(&settings)?;
    let creates_sealed_key = !settings.config.identity_file().0.exists() && protection.device(&settings).is_some();
    if join.encrypt_root && creates_sealed_key { Err(sealing::root_needs_passphrase()) } else { Ok(()) }
}

/// Enrols the machine, and prepares its disk.
fn attempt(common: &Common, source: &Source, join: &Join) -> CommandResult {
    let Some(target) = join.target() else { return set_up(common, source, &join.evidence, Need::Enrolment) };
    Cryptsetup::find()?.check()?;
    let enrolled = configure_and_enrol(common, source, &join.evidence, Need::Disk);
    let Enrolment { report: Report { mut text, mut json, mut warnings, .. }, failed_renewal } =
        enrolled.map_err(|failure| target.show_to_mesh(common, failure))?;
    let (file, admission) = source.parse()?;
    let wait = common.wait.map_or(enrol::WAIT, |span| Duration::from_millis(span.0));
    let prepared = target.wait(wait).and_then(|disk| Ok((disk::prepare(common, &file, &target, &disk)?, disk)));
    let (volume, disk) = prepared.map_err(|failure| {
        // The mesh knows nothing about a refusal to format the disk.
        let failure =
            if failure.code.is_some() { with_advice(failure, common, &file, admission.fleet()) } else { failure };
        let text = match failed_renewal {
            Some(why) => format!(
                "the machine cannot renew its membership: {}\nIts disk is not ready: {}",
                why.text, failure.text
            ),
            None => format!("the machine is enrolled, but its disk is not ready: {}", failure.text),
        };
        Failure { text, ..failure }
    })?;
    text = format!("{text}\n{}", volume.text.trim_end());
    if join.mount.is_none() {
        let option =
            common.config.iter().map(|config| format!(" --config {}", shell::path(config))).collect::<String>();
        let open = format!("keymesh-agent{option} volume open --file {} data", shell::path(&disk.device));
        text = format!("{text}\nTo open it as /dev/mapper/data: {open}");
    }
    if file.key.is_none() {
        json["key"] = volume.json["key"].clone();
    }
    json["volume"] = volume.json;
    warnings.extend(volume.warnings);
    warnings.extend(succession::mark(common, &disk.device));
    if disk.is_temporary && !target.may_be_temporary {
        warnings.push(target.name.warn_of_loss());
    }
    warnings.dedup();
    Ok(Report::new(text, json, warnings))
}

/// The result that the caller of [`set_up`] needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Enrolment,
    /// A volume, which can open even if a member cannot renew.
    Disk,
}

struct Enrolment {
    report: Report,
    /// Set if the machine joined earlier, but may no longer be a member.
    failed_renewal: Option<Failure>,
}

/// Writes the configuration, creates the agent's key, and enrols the machine.
pub(super) fn set_up(common: &Common, source: &Source, evidence: &JoinEvidence, need: Need) -> CommandResult {
    configure_and_enrol(common, source, evidence, need).map(|enrolment| enrolment.report)
}

fn configure_and_enrol(
    common: &Common,
    source: &Source,
    evidence: &JoinEvidence,
    need: Need,
) -> Result<Enrolment, Failure> {
    let ((file, admission), config) = (source.parse()?, common.config_path());
    let _lock = configuration::lock(config)?;
    let mut warnings = configuration::configure(common, config, &file)?;
    configuration::pin(&Pins::path(config), &file)?;
    let mut settings = Settings::read(common)?;
    let fleet = admission.fleet();
    // A member proves its instance instead, so the loss of a TPM cannot stop it.
    let protection = if fleet.is_some() { Protection::PLAIN } else { evidence.protection };
    if !settings.identity_path().exists() {
        protection.check_enrolment(&settings)?;
        identity::new(common, protection)?;
    }
    let enrolled = enrol(common, evidence, &file, admission, need);
    let Enrolment { report: enrolled, failed_renewal } =
        enrolled.map_err(|failure| with_advice(failure, common, &file, fleet))?;
    warnings.extend(enrolled.warnings);
    if Fleet::of(&settings).is_some() && !service::is_running(&settings) {
        warnings.push(service::absence().to_string());
    }
    warnings.dedup();
    let json =
        json!({"config": path_json(config), "enrolment": enrolled.json, "key": file.key.as_ref().map(|key| key.id)});
    let report = Report::new(format!("{}\n  config       {}", enrolled.text, path(config)), json, warnings);
    Ok(Enrolment { report, failed_renewal })
}

/// Enrols the machine. Only then records the fleet and the keyring, so that a wrong file cannot replace them.
fn enrol(
    common: &Common,
    evidence: &JoinEvidence,
    file: &JoinFile,
    admission: Admission,
    need: Need,
) -> Result<Enrolment, Failure> {
    let settings = Settings::read(common)?;
    let warn = || doctor::before_joining(&settings).iter().for_each(|fault| print_stderr(&format!("warning: {fault}")));
    let before = Joined::read(&settings).unwrap_or_default();
    let (mut joined, mut failed_renewal) = (before.clone(), None);
    let report = match admission {
        Admission::Ticket(ticket) => {
            warn();
            identity::enrol_with(common, &evidence.for_ticket(file.instance.as_deref()), || Ok(ticket))?
        }
        Admission::Fleet(named) => {
            let earlier = before.fleet.as_ref().filter(|earlier| earlier.named == named);
            let (fleet, mut settings) = (evidence.for_fleet(named, earlier)?, Settings::read(common)?);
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
                        && (need == Need::Disk
                            || failure.status != Status::Refused && super::fleet::lasts(&settings)) =>
                {
                    let (name, warning) = (&fleet.named.name, fleet.not_renewed(&failure));
                    failed_renewal = Some(failure);
                    Report::new(
                        format!("this machine joined fleet {name} earlier"),
                        json!({ "fleet": name }),
                        vec![warning],
                    )
                }
                Err(failure) => {
                    if failure.reason == Some(Reason::Reinstalled) && !before.is_reinstalled {
                        before.as_reinstalled().write(&settings)?;
                    }
                    return Err(failure);
                }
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
    Ok(Enrolment { report, failed_renewal })
}

/// Adds to a refusal of the mesh what an admin can do. `fleet` is the machine's fleet, as `keymesh why` accepts it.
fn with_advice(failure: Failure, common: &Common, file: &JoinFile, fleet: Option<String>) -> Failure {
    let enrolled = || clone_check::instance(Settings::read(common).ok()?.config.identity_file().0);
    let machine =
        file.instance.clone().or_else(enrolled).or(fleet.clone()).map_or_else(|| "MACHINE".to_owned(), shell::word);
    let mut advice = format!("\nAn admin sees the reason with: keymesh why {machine}");
    if failure.reason == Some(Reason::OtherKey) && fleet.is_none() {
        advice +=
            &format!("\nIf it was reinstalled, an admin writes a new file: keymesh machine add {machine} --replace");
    }
    let is_explained =
        matches!(failure.reason, Some(Reason::AwaitsAdmins | Reason::AwaitsSilence | Reason::Reinstalled));
    if failure.status == Status::Refused && !is_explained {
        Failure { text: failure.text + &advice, ..failure }
    } else {
        failure
    }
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
    let ((file, admission), config) = (Source::read(file)?.parse()?, common.config_path());
    let new = Config::parse(config, &configuration::first_text(&file, common, config).map_err(Failure::other)?)?;
    let known = if config.exists() { Config::read(config)? } else { new.clone() };
    file.ensure_same_tenant(&known, config)?;
    let fleet = if let Admission::Fleet(fleet) = admission { Some(fleet) } else { None };
    let settings = Settings::new(common, Config { nodes: new.nodes, names: new.names, ..known });
    Ok(Preview { settings, instance: file.instance, fleet, pins: file.pins })
}
