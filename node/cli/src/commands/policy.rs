//! `keymesh policy`: manages the Cedar policies of a scope. Policies are checked here, as every node checks them,
//! before they are signed. The modules below test, explain and compare them.

pub mod approval_logs;
mod cases;
mod edit;
mod evaluation_context;
mod explain;
mod history;
mod preview;
pub mod prospect;
mod record_file;
mod render;
mod replay;
pub mod requests;
mod show;
mod test;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Subcommand;
use evaluation_context::read;
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::connect::{self, NodeSelection};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::final_rights::needs_upgrade;
use keymesh_admin::session::{clock, names, partial_tenant};
use keymesh_admin::text::format::list_words;
use keymesh_admin::text::view::Detail;
use keymesh_advisor::outlook::ApprovalLogs;
use keymesh_advisor::policy::review::unmeasured;
use keymesh_entries::instances::machine;
use keymesh_mesh::policy::Policy;
use keymesh_mesh::policy::facts::MEMORY_ENCRYPTED;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::Enrolment;
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_wire::body::{Body, NewPolicy, Scope};
use preview::{Preview, ScopeCheck, TextCheck};
use serde::Serialize;

use super::approval;
use crate::input::confirm;
use crate::output::Output;

/// Manage policies.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Propose the policy of a scope; it replaces the one in force
    #[command(after_help = "\
Examples:
  keymesh policy set payments --file payments.cedar --as ann.key
  keymesh policy set / --file tenant.cedar --as ann.key        # the whole tenant

A policy that every release in zone aws/eu-west-1a needs, for machines that `deploy` launched:
  permit (principal, action == Action::\"release\", resource)
  when { context.zone == \"aws/eu-west-1a\" && context.launched_by == \"deploy\" };

Two annotations before a permit define what agents do with open volumes when access to the key ends:
  @when_revoked(\"close\")      nothing, suspend, close or poweroff
  @offline_grace(\"12h\")       access also ends after this long without a connection to any node")]
    Set {
        /// Scope: `/`, a namespace or a keyring, by path or id
        #[arg(value_name = "SCOPE-PATH")]
        scope: String,
        /// Read the Cedar text from this file
        #[arg(long, value_name = "FILE", required_unless_present = "edited")]
        file: Option<PathBuf>,
        /// Use the text that admins wrote with `keymesh policy edit`
        #[arg(long, conflicts_with = "file")]
        edited: bool,
        /// Do not ask for confirmation, even if the policy looks like a mistake
        #[arg(long)]
        yes: bool,
    },
    /// Check a policy without signing it: show likely mistakes, and instances that would lose or gain keys
    #[command(after_help = "\
Examples:
  keymesh policy check payments --file payments.cedar
  keymesh policy check --file payments.cedar          # only the text; works without a node

Exits with 1 if the policy cannot be used, looks like a mistake, or takes keys from enrolled instances.")]
    Check {
        /// Scope of the policy: `/`, a namespace or a keyring, by path or id
        #[arg(value_name = "SCOPE-PATH")]
        scope: Option<String>,
        /// Read the Cedar text from this file
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
    },
    /// Show the policies in force
    #[command(after_help = "Examples:\n  keymesh policy show\n  keymesh policy show payments")]
    Show {
        /// Show only the policies of this scope
        #[arg(value_name = "SCOPE-PATH")]
        scope: Option<String>,
    },
    /// Write a policy together with other admins before one of them proposes it
    #[command(after_help = edit::HELP)]
    Edit(edit::Edit),
    /// Test policies against a file of examples: which machine should get which key
    #[command(after_help = test::HELP)]
    Test(test::Test),
    /// Explain why an instance gets a key or not, and what would change that
    #[command(after_help = explain::HELP)]
    Explain(explain::Explain),
    /// Evaluate a draft against past requests: which machines would lose or gain access
    #[command(after_help = replay::HELP)]
    Replay(replay::Replay),
    /// Show the past and present policies of a scope, with their authors and endorsements
    #[command(after_help = history::HISTORY)]
    History(history::History),
    /// Show how two policies of a scope differ
    #[command(after_help = history::DIFF)]
    Diff(history::Diff),
}

pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Set { scope, file, edited: _, yes } => {
            let given = file.as_deref().map(read).transpose()?;
            let mut changes = match ChangeSet::on_tenant(env) {
                Err(refused @ AdminError { kind: ErrorKind::Refused, .. }) => {
                    return given.map_or(Err(refused), |(text, policy)| set_unseen(env, &scope, &text, &policy));
                }
                changes => changes?,
            };
            let place = names::scope(changes.held.tenant(), &scope)?;
            let (text, policy) = match given {
                Some(given) => given,
                None => evaluation_context::parsed(
                    Path::new(&format!("the text for {scope}")),
                    edit::written(&changes.held.document, &place, &scope)?,
                )?,
            };
            ensure_readable(changes.held.tenant(), &policy)?;
            let advice = approval::advice(env, changes.held.tenant(), &place, &text)?;
            let logs = approval_logs::read(env, changes.doors(), changes.held.tenant(), None);
            let state = changes.held.document.state();
            let preview = Preview::of(state, place, &text, &policy, clock::best(env), &logs);
            let doubts = preview.doubts();
            for line in preview.lines().into_iter().chain(advice) {
                env.progress(line);
            }
            if !doubts.is_empty() && !yes {
                let question = format!("This policy {}. Set it anyway?", list_words(&doubts));
                confirm::ask(env, &question)?;
            }
            changes.add(env, &Body::SetPolicy(NewPolicy { scope: place, text }))?;
            let sent = changes.send(env, NodeSelection::All)?;
            let what = if sent.is_effective() { "set" } else { "proposed" };
            let weakens =
                preview.weakens.iter().map(|forbid| format!("WARNING: this removes an existing forbid: {forbid}"));
            Ok(sent.outcome(format!("{what} the policy of {scope}")).lines(weakens).facts(&preview).into())
        }
        Command::Check { scope: None, file } => {
            let (text, policy) = read(&file)?;
            let warnings = unmeasured(&text, &policy).iter().map(ToString::to_string).collect();
            let report = TextCheck { file: file.display().to_string(), rules: policy.rules(), warnings };
            Ok(Output::of(&report, Detail::Summary))
        }
        Command::Check { scope: Some(scope), file } => {
            let (text, policy) = read(&file)?;
            let read = match connect::tenant_document(env, None, NodeSelection::All) {
                Err(AdminError { kind: ErrorKind::Refused, .. }) => {
                    return check_unseen(env, &scope, &file, &text, &policy);
                }
                read => read?,
            };
            let tenant = read.held.tenant();
            let place = names::scope(tenant, &scope)?;
            let logs = approval_logs::read(env, &read.doors, tenant, None);
            let preview = Preview::of(read.held.document.state(), place, &text, &policy, clock::best(env), &logs);
            Ok(checked(&file, &policy, preview))
        }
        Command::Show { scope } => {
            partial_tenant::with(env, NodeSelection::All, |part| show::run(part.tenant(), scope.as_deref()))
        }
        Command::Edit(edit) => edit::run(env, &edit),
        Command::Test(test) => test::run(env, &test),
        Command::Explain(explain) => explain::run(env, &explain),
        Command::Replay(replay) => replay::run(env, &replay),
        Command::History(asked) => history::list(env, &asked),
        Command::Diff(asked) => history::diff(env, &asked),
    }
}

/// Fails if nodes of an earlier version may still serve the tenant, and could not read the policy.
fn ensure_readable(tenant: &TenantState, policy: &Policy) -> Result<(), AdminError> {
    let is_readable = tenant.has(Rule::POLICIES_READ_MEMORY_ENCRYPTION) || !policy.reads(MEMORY_ENCRYPTED);
    if is_readable { Ok(()) } else { Err(needs_upgrade(tenant)) }
}

/// The facts about a policy that was set by a user who cannot see its effect.
#[derive(Debug, Serialize)]
struct UnseenPolicy {
    scope: Scope,
}

/// Sets the policy of a namespace for a user whose roles show no other parts of the tenant, and so no instances.
fn set_unseen(env: &Env, scope: &str, text: &str, policy: &Policy) -> Result<Output, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| {
        let mut changes = ChangeSet::on_part(env, part)?;
        let place = names::scope(changes.held.tenant(), scope)?;
        ensure_readable(changes.held.tenant(), policy)?;
        unmeasured(text, policy).iter().for_each(|finding| env.progress(format_args!("warning: {finding}")));
        changes.add(env, &Body::SetPolicy(NewPolicy { scope: place, text: text.to_owned() }))?;
        let sent = changes.send(env, NodeSelection::All)?;
        let what = format!("set the policy of {scope}. Your roles do not show which machines lose or gain keys by it");
        Ok(sent.outcome(what).facts(UnseenPolicy { scope: place }).into())
    })
}

/// Checks a policy for a user whose roles show one namespace and no instances: only the text, and what it replaces.
fn check_unseen(env: &Env, scope: &str, file: &Path, text: &str, policy: &Policy) -> Result<Output, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| {
        let tenant = part.tenant();
        let place = names::scope(tenant, scope)?;
        let state = Arc::new(DocumentState::Tenant(tenant.clone()));
        let preview = Preview::of(&state, place, text, policy, clock::best(env), &ApprovalLogs::default());
        Ok(checked(file, policy, preview.without_instances(tenant)))
    })
}

fn checked(file: &Path, policy: &Policy, preview: Preview) -> Output {
    Output::of(&ScopeCheck { file: file.display().to_string(), rules: policy.rules(), preview }, Detail::Summary)
}

/// Returns the instances of a tenant with this full id, or this id in the cloud's console.
fn instances<'t>(tenant: &'t TenantState, text: &str) -> Vec<(&'t String, &'t Arc<Enrolment>)> {
    let text = text.trim();
    if let Some(known) = tenant.enrolments.get_key_value(text) {
        return vec![known];
    }
    let is_called = |id: &str| id.eq_ignore_ascii_case(text) || machine(id).eq_ignore_ascii_case(text);
    tenant.enrolments.iter().filter(|(id, _)| is_called(id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_policy_in_the_help_is_valid() {
        use clap::CommandFactory;

        let help = crate::Cli::command();
        let set = help.find_subcommand("policy").and_then(|policy| policy.find_subcommand("set")).expect("a command");
        let text = set.get_after_help().map(ToString::to_string).unwrap_or_default();
        let example = text.split("launched:").nth(1).and_then(|rest| rest.split("\n\n").next()).expect("an example");
        assert!(Policy::parse(example).is_ok(), "{example}");
    }
}
