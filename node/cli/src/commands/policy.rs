//! `keymesh policy`: sets, tests, explains and compares the Cedar policies of a scope.

pub(super) mod arguments;

use std::path::PathBuf;

use arguments::{Diff, Edit, Explain, History, Replay, Test};
use clap::Subcommand;
use keymesh_admin::error::AdminError;
use keymesh_admin::policy::{self, edit, explain, history, replay, show, test};
use keymesh_admin::session::env::Env;
use keymesh_admin::text::view::Detail;

use crate::input::confirm;
use crate::input::confirm::apply;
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
  when { context.owns && context.zone == \"aws/eu-west-1a\" && context.launched_by == \"deploy\" };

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
    #[command(after_help = arguments::EDIT)]
    Edit(Edit),
    /// Test policies against a file of examples: which machine should get which key
    #[command(after_help = arguments::TEST)]
    Test(Test),
    /// Explain why an instance gets a key or not, and what would change that
    #[command(hide = true, after_help = arguments::EXPLAIN)]
    Explain(Explain),
    /// Evaluate a draft against past requests: which machines would lose or gain access
    #[command(after_help = arguments::REPLAY)]
    Replay(Replay),
    /// Show the past and present policies of a scope, with their authors and endorsements
    #[command(after_help = arguments::HISTORY)]
    History(History),
    /// Show how two policies of a scope differ
    #[command(after_help = arguments::DIFF)]
    Diff(Diff),
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    Ok(match command {
        Command::Set { scope, file, edited: _, yes } => {
            let mut plan = policy::set(env, &scope, file.as_deref())?;
            if let ([doubt], false) = (plan.impact(env).as_slice(), yes) {
                confirm::ask(env, &format!("{doubt} Set it anyway?"))?;
            }
            apply(env, plan)?
        }
        Command::Check { scope: None, file } => Output::summary(&policy::check_text(&file)?),
        Command::Check { scope: Some(scope), file } => Output::summary(&policy::check(env, &scope, &file)?),
        Command::Show { scope } => Output::summary(&show::in_force(env, scope.as_deref())?),
        Command::Edit(Edit { scope, file: None, discard: false }) => Output::summary(&edit::show(env, &scope)?),
        Command::Edit(Edit { scope, file, .. }) => apply(env, edit::replace(env, &scope, file.as_deref())?)?,
        Command::Test(Test { file, draft, offline }) => {
            Output::summary(&test::run(env, &file, &draft.into(), offline)?)
        }
        Command::Explain(Explain { instance, key, client, draft }) => {
            Output::summary(&explain::access(env, &instance, key.as_deref(), client, &draft.into())?)
        }
        Command::Replay(Replay { file, scope, last }) => {
            Output::summary(&replay::run(env, &file, scope.as_deref(), last)?)
        }
        Command::History(History { scope, short }) => {
            Output::of(&history::list(env, scope.as_deref())?, Detail::all_if(!short))
        }
        Command::Diff(Diff { scope, from, to }) => {
            Output::summary(&history::diff(env, &scope, from.as_deref(), to.as_deref())?)
        }
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;
    use keymesh_mesh::policy::Policy;

    #[test]
    fn the_policy_in_the_help_is_valid() {
        let help = crate::Cli::command();
        let set = help.find_subcommand("policy").and_then(|policy| policy.find_subcommand("set")).expect("a command");
        let text = set.get_after_help().map(ToString::to_string).unwrap_or_default();
        let example = text.split("launched:").nth(1).and_then(|rest| rest.split("\n\n").next()).expect("an example");
        assert!(Policy::parse(example).is_ok(), "{example}");
    }
}
