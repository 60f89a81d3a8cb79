//! `keymesh-agent doctor`: checks a machine, before or after it joins.
//!
//! It changes no file, requests no key and uses no ticket. Its report contains neither secrets nor evidence.

mod cloud;
mod nodes;

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use keymesh_access::Times;
use keymesh_agent::luks::Cryptsetup;
use keymesh_agent::prompts::clone_check;
use keymesh_agent::shell;
use keymesh_client::pins::Pins;
use keymesh_manual::version;
use serde_json::json;

use super::boot::volumes::Volume;
use super::failure::Status;
use super::finding::{Check, Finding, Verdict};
use super::fleet::options::JoinEvidence;
use super::join::Preview;
use super::joined::Fleet;
use super::options::Common;
use super::report::{CommandResult, Report};
use super::settings::Settings;
use super::{boot, disk, fleet, join};

/// Time limit for the nodes in [`before_joining`].
const BRIEF_WAIT: Duration = Duration::from_secs(1);

/// The options of `keymesh-agent doctor`.
#[derive(Debug, Args)]
#[command(
    after_help = "The command changes nothing, and exits with 1 if it finds a problem. Run it as root. The report \
                        has addresses and ids, but no secrets."
)]
pub struct Doctor {
    /// Check whether this machine suits this join file, without enrolling it
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    evidence: JoinEvidence,
}

pub fn run(common: &Common, Doctor { file, evidence }: Doctor) -> CommandResult {
    let Preview { mut settings, instance, fleet, pins } = match (&file, Settings::read(common)) {
        (Some(file), _) => join::preview(common, file)?,
        (None, Ok(mut settings)) => {
            let (instance, fleet) = (clone_check::instance(&settings.identity_path()), Fleet::of(&settings));
            let pins = Pins::read(&Pins::path(common.config_path())).ok().flatten();
            Preview { settings, instance, fleet: fleet.map(|fleet| fleet.named), pins }
        }
        (None, Err(failure)) => {
            let remedy =
                "correct the configuration; before the machine has joined, run `keymesh-agent doctor JOIN-FILE`";
            return Ok(report(&[Check::Configuration.problem(failure.text, remedy)], Vec::new()));
        }
    };
    let fleet = fleet.map(|named| evidence.for_fleet(named, Fleet::of(&settings).as_ref())).transpose()?;
    let machine = cloud::Machine { is_enrolled: file.is_none() && instance.is_some(), instance, fleet };
    let mut findings = vec![configuration(&mut settings, &machine)];
    if file.is_none() || pins.is_none() {
        findings.extend(settings.missing_pins());
    }
    findings.extend(gateway_folder(common.config_path()));
    let (about_nodes, answering) =
        nodes::check(&settings, pins.as_ref(), settings.wait.unwrap_or(Times::default().connect));
    findings.extend(about_nodes);
    findings.extend(machine.check(&settings, &evidence.for_ticket(machine.instance.as_deref()), answering));
    findings.extend(fleet::state(&settings).0);
    findings.push(cryptsetup());
    findings.extend(disk::state::all(common).1);
    findings.extend(boot::status::findings(&settings));
    Ok(report(&findings, settings.warnings))
}

/// Returns the faults of names and clock, which make an enrolment fail only after a long wait. None of them stops `join`,
/// because a machine that has just started may repair them meanwhile.
pub(super) fn before_joining(settings: &Settings) -> Vec<Finding> {
    let (mut findings, _) = nodes::check(settings, None, BRIEF_WAIT);
    findings.retain(|finding| finding.is_problem() && finding.check != Check::Nodes);
    findings
}

fn configuration(settings: &mut Settings, machine: &cloud::Machine) -> Finding {
    if settings.mesh().is_err() || settings.tenant().is_err() {
        let remedy = "pass the file from `keymesh machine add`, or another configuration with --config";
        return Check::Configuration.problem("no mesh and tenant are configured", remedy);
    }
    match (&machine.instance, settings.machine_key()) {
        (Some(instance), Err(_)) if machine.is_enrolled && !settings.identity_path().exists() => Check::Configuration
            .problem(
                format!("the agent's key {} is missing", settings.identity_path().display()),
                format!(
                    "restore it, or join with a file from `keymesh machine add {} --replace`",
                    shell::word(instance)
                ),
            ),
        (Some(_), Err(failure)) if machine.is_enrolled => {
            Check::Configuration.problem("the agent's key cannot be used", failure.text)
        }
        (Some(instance), _) if machine.is_enrolled => {
            Check::Configuration.ok(format!("this agent enrolled as {instance}"))
        }
        (Some(instance), _) => Check::Configuration.ok(format!("the file is for {instance}")),
        (None, _) if machine.fleet.is_some() => Check::Configuration.ok("the file is for a fleet"),
        (None, _) => Check::Configuration.warning(
            "found no record of an enrolment",
            "unless only root can read that record, enrol with `keymesh-agent join`",
        ),
    }
}

/// Checks that a gateway, which has its own user, can reach its configuration.
fn gateway_folder(config: &Path) -> Option<Finding> {
    let folder = config.parent().filter(|folder| folder.join("gateway.toml").exists())?;
    (fs::metadata(folder).ok()?.permissions().mode() & 0o011 == 0).then(|| {
        let text =
            format!("only its owner can enter {}, so a gateway with another user cannot start", folder.display());
        Check::Configuration.problem(text, format!("run `chmod 755 {}`", shell::path(folder)))
    })
}

fn cryptsetup() -> Finding {
    match Cryptsetup::find().and_then(|program| program.check()) {
        Ok(()) => Check::Cryptsetup.ok("it is installed, and supports tokens"),
        Err(error) => Check::Cryptsetup
            .problem(error, "install cryptsetup 2.1 or later, unless this machine has no volumes")
            .warning_unless(Volume::all().iter().any(|volume| volume.is_ours)),
    }
}

fn report(findings: &[Finding], warnings: Vec<String>) -> Report {
    let mut text = String::new();
    for Finding { check, verdict, text: found, remedy } in findings {
        let verdict = match verdict {
            Verdict::Ok => "ok",
            Verdict::NotChecked => "not checked",
            Verdict::Warning => "WARNING",
            Verdict::Problem => "PROBLEM",
        };
        let aligned = |lines: &str| lines.replace('\n', &format!("\n{:<28}", ""));
        let _ = writeln!(text, "{:<14} {verdict:<12} {}", <&str>::from(*check), aligned(found));
        if let Some(remedy) = remedy {
            let _ = writeln!(text, "{:<27} To fix it: {}", "", aligned(remedy));
        }
    }
    text.push_str(
        "\nQuorums, policies, revocations and tickets are not checked here; an admin sees them with `keymesh why`.",
    );
    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let system = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME=")).map(|name| name.trim_matches('"'));
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let json = json!({ "version": version::short(), "system": system, "kernel": kernel.trim(), "findings": findings });
    let report = Report::new(text, json, warnings);
    if findings.iter().any(Finding::is_problem) { report.failed(Status::Refused) } else { report }
}
