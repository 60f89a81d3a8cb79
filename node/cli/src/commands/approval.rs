//! `keymesh approval`: decides on releases for which a policy requires approval.

use clap::{Args, Subcommand};
use keymesh_admin::approval::{self, DecisionRequest, Effect};
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_span;
use keymesh_wire::duration::DurationError;
use keymesh_wire::limits::APPROVAL_USES;
use keymesh_wire::time::Millis;

use crate::input::confirm::apply;
use crate::output::Output;

/// Decide on releases.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the machines that wait for approval on any node, and the latest decisions
    #[command(after_help = "\
Example:
  keymesh approval list --as lea.key

A policy requires approval by counting the approvals:
  forbid (principal, action == Action::\"release\", resource) unless { context.approvals >= 2 };
Approvers need the role `approver`: keymesh role grant lea=who_51f0… approver --scope payments")]
    List,
    /// Show the known facts about a waiting machine, and the approvers' decisions
    #[command(after_help = "Example:\n  keymesh approval show i-0abc1234def567890")]
    Show {
        /// The instance, as in `approval list`
        instance: String,
    },
    /// Approve the release of a key to a waiting machine
    #[command(after_help = "\
Examples:
  keymesh approval approve i-0abc1234def567890 --as lea.key        # only the request that waits
  keymesh approval approve i-0abc1234def567890 --key payments/vault/web --any --for 30d

A machine that does not keep asking gets one opening, because its next request is a new one.
You cannot approve for a machine that you launched, even with a key to which you delegated the role.")]
    Approve {
        #[command(flatten)]
        decision: ApprovalArgs,
        /// Allow all that the machine requests in that time
        #[arg(long, conflicts_with = "uses")]
        any: bool,
    },
    /// Deny a release; while the denial lasts, approvals have no effect
    #[command(after_help = "Example:\n  keymesh approval deny i-0abc1234def567890 --for 1d --as lea.key")]
    Deny(ApprovalArgs),
    /// End your own approvals or denials before their time
    #[command(after_help = "\
Example:
  keymesh approval withdraw i-0abc1234def567890 --as lea.key

A machine that already has its key keeps it. To block other people's approvals, use `keymesh approval deny`.")]
    Withdraw {
        /// The instance, as in `approval list`
        instance: String,
        /// Withdraw only decisions about this key, by path or id
        #[arg(long, value_name = "KEY-PATH")]
        key: Option<String>,
    },
}

/// A decision of an approver.
#[derive(Debug, Args)]
pub(crate) struct ApprovalArgs {
    /// The instance, as in `approval list`
    instance: String,
    /// Decide only for this key, by path or id, instead of all keys for which the machine waits
    #[arg(long, value_name = "KEY-PATH")]
    key: Option<String>,
    /// End the decision after this time
    #[arg(long = "for", value_name = "TIME", default_value = "15m", value_parser = span)]
    lasts: Millis,
    /// Allow N openings, instead of only the request that waits
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(APPROVAL_USES)))]
    uses: Option<u32>,
}

fn span(text: &str) -> Result<Millis, DurationError> {
    parse_span(text)
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    let decide = |ApprovalArgs { instance, key, lasts, uses }, effect| {
        apply(env, approval::decide(env, &DecisionRequest { instance, key, lasts, uses }, effect)?)
    };
    match command {
        Command::List => Ok(Output::summary(&approval::list(env)?)),
        Command::Show { instance } => Ok(Output::summary(&approval::show(env, &instance)?)),
        Command::Approve { decision, any } => decide(decision, if any { Effect::ApproveAny } else { Effect::Approve }),
        Command::Deny(decision) => decide(decision, Effect::Deny),
        Command::Withdraw { instance, key } => apply(env, approval::withdraw(env, &instance, key.as_deref())?),
    }
}
