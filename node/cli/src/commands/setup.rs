//! `keymesh setup`: builds a planned mesh, and waits for colleagues in between.
//!
//! The command stores no progress. It asks the documents for the next step, and takes it with the operation of the single command,
//! so it asks the same questions. Its files have the same names in the current directory, too.

mod founding;
mod invites;
mod tenant;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::session::env::Env;
use keymesh_admin::text::format::{count, harmless, list_words, path_text};
use keymesh_admin::text::time::parse_span;
use keymesh_admin::{setup, status};
use keymesh_advisor::planner::{Milestone, SetUpStep, Stage};
use keymesh_wire::time::Millis;
use serde_json::json;

use super::everyday::init::OwnKey;
use super::plan::{SAFE, SPARE, SavedPlan};
use crate::input::confirm::{Consent, is_asked};
use crate::input::waiting::Waiting;
use crate::output::Output;

/// Arguments of `keymesh setup`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh setup keymesh-plan --passphrase
  keymesh setup keymesh-plan --founder bob=who_51f0… --founder cleo=who_8a12… --spare /media/stick --wait=1h    # in a script

The first admin of the plan runs this. It founds the mesh, admits the nodes, creates the tenant and its root, names the recovery
holders, applies tenant.toml, and checks a drill and a backup. You can end it at any time, and repeat it in the same directory.
While it waits, a script gets exit status 7.")]
pub(crate) struct Setup {
    /// The directory that `keymesh plan` wrote
    plan: PathBuf,
    /// Use this id for another admin of the plan; repeatable [default: ask]
    #[arg(long = "founder", value_name = "NAME=ID")]
    founders: Vec<String>,
    /// Write the spare key for backups to this directory on an offline medium [default: ask]
    #[arg(long, value_name = "DIR")]
    spare: Option<PathBuf>,
    /// Wait at most this long for colleagues and nodes [default: no limit at a terminal, and otherwise 0s]
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    wait: Option<Millis>,
    #[command(flatten)]
    key: OwnKey,
    #[command(flatten)]
    consent: Consent,
}

/// The result of an attempt to take a step.
enum Turn {
    /// Files were written, and the same milestone continues.
    Prepared(String),
    /// Statements were signed, which the documents have to show before the command continues.
    Signed(String),
    /// People or nodes have to act.
    Waits(String),
}

impl Turn {
    /// Waits for a file that is missing, or that the user still edits or copies.
    fn of_error(error: AdminError) -> Result<Self, AdminError> {
        match error.kind {
            ErrorKind::Content | ErrorKind::File => Ok(Self::Waits(error.to_string())),
            _ => Err(error),
        }
    }
}

/// Runs the command.
pub fn run(env: &mut Env, setup: &Setup) -> Result<Output, AdminError> {
    let plan = SavedPlan::read(&setup.plan)?;
    if !plan.mesh.answers.service_provider.is_empty() {
        return Err(AdminError::usage("in this plan, a service provider founds the mesh, and you own the tenant")
            .hint(format!("both follow the single commands in {}", plan.file("plan.md").display())));
    }
    if env.has_node_flag() || env.tenant_flag().is_some() {
        return Err(AdminError::usage("the plan names the nodes and the tenant").hint("leave out --node and --tenant"));
    }
    founding::ensure_planned(env, &plan, setup)?;
    let limit = setup.wait.map(|wait| Duration::from_millis(wait.0)).or((!is_asked(env)).then_some(Duration::ZERO));
    let (mut waiting, mut signed, mut done) = (Waiting::new(env, limit), None, Vec::new());
    loop {
        env.begin_operation();
        let step = match setup::next(env, &plan.mesh, plan.tenant_file().as_deref()) {
            Ok(Some(step)) => step,
            Ok(None) => return report_end(env, &plan, &done),
            Err(error) if error.kind != ErrorKind::Usage && waiting.pause(env, &error.to_string()) => continue,
            Err(error) => return Err(error),
        };
        signed.take_if(|earlier| SetUpStep::open(*earlier) != step);
        let turn = match founding::invite_colleagues(env, &plan, &step)? {
            Some(invited) => invited,
            None if signed.is_some() => {
                Turn::Waits("the nodes do not show the last step yet; if that lasts, repeat this command".to_owned())
            }
            None => take(env, &plan, setup, &step).map_err(with_repetition)?,
        };
        if matches!(turn, Turn::Signed(_)) {
            signed = Some(step.milestone);
        }
        match turn {
            Turn::Prepared(text) | Turn::Signed(text) => {
                env.progress(harmless(&format!("\ndone: {text}")));
                waiting.forget_reason();
                done.push(text);
            }
            Turn::Waits(reason) if !waiting.pause(env, &reason) => {
                let json = json!({"complete": false, "done": done, "next": step.milestone, "waits_for": reason});
                let text = format!("waiting: {reason}\nTo continue, repeat this command.");
                return Ok(Output { is_pending: true, ..Output::new(text, json) });
            }
            Turn::Waits(_) => {}
        }
    }
}

fn take(env: &mut Env, plan: &SavedPlan, setup: &Setup, step: &SetUpStep) -> Result<Turn, AdminError> {
    let (what, consent) = (subject(step.milestone), setup.consent);
    match (&step.stage, step.milestone) {
        (Stage::AwaitsAdmins { missing, from }, _) => Ok(Turn::Waits(format!(
            "{} for {what}; {} can give it, in `keymesh join` or with `keymesh approve`",
            count(*missing, "more approval"),
            list_words(from)
        ))),
        (Stage::AwaitsNodes, _) => {
            Ok(Turn::Waits(format!("the nodes put {what} into effect; if that lasts, see `keymesh status`")))
        }
        (Stage::Open, Milestone::Mesh) => founding::found(env, plan, setup),
        (Stage::Open, Milestone::Nodes) => founding::admit_nodes(env, plan, setup),
        (Stage::Open, Milestone::Tenant) => tenant::create(env, plan, consent),
        (Stage::Open, Milestone::Provider) => tenant::accept_provider(env, plan, consent),
        (Stage::Open, Milestone::Root) => tenant::create_root(env, plan, consent),
        (Stage::Open, Milestone::Holders) => tenant::name_holders(env, plan, consent),
        (Stage::Open, Milestone::RequiredBackup) => tenant::require_backup(env, consent),
        (Stage::Open, Milestone::Machines) => tenant::apply_file(env, plan, consent),
        (Stage::Open, Milestone::Drill) => tenant::drill(env, plan),
        (Stage::Open, Milestone::Backup) => tenant::back_up(env),
    }
}

/// Adds how to continue to the error of a step.
fn with_repetition(error: AdminError) -> AdminError {
    let error = match error.kind {
        ErrorKind::Declined => AdminError::new(error.kind, "this step was not taken"),
        _ => error,
    };
    error.hint("earlier steps remain, and the same command continues")
}

fn subject(milestone: Milestone) -> &'static str {
    match milestone {
        Milestone::Mesh => "the mesh",
        Milestone::Nodes => "the admission of the nodes",
        Milestone::Tenant => "the tenant",
        Milestone::Provider => "the acceptance of the provider",
        Milestone::Root => "the root key",
        Milestone::Holders => "the recovery holders",
        Milestone::RequiredBackup => "the backup that new keys wait for",
        Milestone::Machines => "the tenant's file",
        Milestone::Drill => "the drill",
        Milestone::Backup => "the backup",
    }
}

/// Shows the mesh's status, because the steps do not prove that it is well, and the secrets that have to leave this computer.
fn report_end(env: &Env, plan: &SavedPlan, done: &[String]) -> Result<Output, AdminError> {
    let status = Output::summary(&status::read(env, None)?);
    let passphrases = plan.mesh.nodes.iter().map(|node| format!("{}.recovery", node.name));
    let secrets =
        [SAFE, SPARE].map(|name| path_text(&key_file(name))).into_iter().chain(passphrases).chain(plan.credentials());
    let secrets = Vec::from_iter(secrets.filter(|file| Path::new(file).exists()));
    let mut text = format!("\n{}\n\nAll steps of the plan are taken.", status.text.trim_end());
    if !secrets.is_empty() {
        text += &format!(
            "\nWARNING: these secrets are still on this computer: {}. production.md in the manual says where each belongs.",
            secrets.join(" ")
        );
    }
    Ok(Output::new(text, json!({"complete": true, "done": done, "secrets": secrets, "status": status.json})))
}

fn card_file(holder: &str) -> PathBuf {
    format!("{holder}.holder").into()
}

fn key_file(holder: &str) -> PathBuf {
    format!("{holder}.holder-key").into()
}
