//! `keymesh machine`, also called `keymesh instance`: adds, lists, revokes and accepts machines.

mod add;
mod forget;

use clap::Subcommand;
use keymesh_admin::error::AdminError;
use keymesh_admin::machine::{self, fork, revoke, waive};
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_span;
use keymesh_wire::time::Millis;

use crate::input::confirm::Consent;
use crate::input::paging::PageArgs;
use crate::output::Output;

/// Manage instances.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add a machine, with a key for its disk
    Add(add::Add),
    /// List instances with their agent's key and the facts that custodians verified
    #[command(after_help = "\
Examples:
  keymesh machine list --tenant acme
  keymesh machine list --limit 100               # the first hundred by id; the output shows how to continue")]
    List(PageArgs),
    /// Revoke an instance, whatever key it uses, until the revocation is lifted
    #[command(after_help = "\
Examples:
  keymesh machine revoke i-0abc0abc0abc0abc0 --reason \"image compromised\" --as ann.key
  keymesh machine revoke aws:123456789012:i-0abc0abc0abc0abc0 --reason \"never enrolled\" --yes
  keymesh machine revoke --launcher deploy --reason \"launcher's key copied\"      # all that it launched

One admin is enough. The revocation is effective once enough custodians have it: see `keymesh revocation status`.")]
    Revoke {
        /// The instance: its full id, or after enrolment also its id in the cloud's console
        #[arg(required_unless_present = "launched_by")]
        instance: Option<String>,
        /// Revoke all machines that enrolled with tickets of this launcher
        #[arg(long = "launcher", alias = "launched-by", value_name = "NAME", conflicts_with = "instance")]
        launched_by: Option<String>,
        /// Record this reason, for operators
        #[arg(long)]
        reason: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Accept a machine after two machines used its key, or before you restore it to an earlier state
    #[command(after_help = "\
Examples:
  keymesh machine list                              # shows which are held
  keymesh machine accept i-0abc0abc0abc0abc0 --as ann.key

Before you restore a snapshot, stop the machine and run this, so that it gets its keys again without an alarm.")]
    Accept {
        /// The instance, as in `revoke`
        instance: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// Propose to remove revoked instances from lists and from the memory of nodes
    #[command(after_help = "\
Examples:
  keymesh machine forget i-0abc0abc0abc0abc0 --as ann.key
  keymesh machine forget --delay 30d --as ann.key       # from now on, automatically
  keymesh machine forget --delay never --as ann.key

Forgotten instances still get no keys and cannot enrol again. If their revocation is lifted, they are back in the lists.")]
    Forget(forget::Forget),
    /// Let a fleet's members get keys without proving their instances, while their cloud issues no evidence
    #[command(after_help = "\
Examples:
  keymesh machine waive-proof fleet:web --for 4h
  keymesh machine waive-proof i-0abc0abc0abc0abc0 --end

During a waiver, a snapshot of their disks gets their keys. It needs endorsements, but no block, so it also works in a partition. One
admin can end it.")]
    WaiveProof {
        /// The member, as in `revoke`, or all members as fleet:NAME
        #[arg(value_name = "MACHINE|fleet:NAME")]
        whom: String,
        /// Let the waiver last this long, up to 7d
        #[arg(long = "for", value_name = "TIME", default_value = "4h", value_parser = parse_span)]
        lasts: Millis,
        /// End the waiver
        #[arg(long, conflicts_with = "lasts")]
        end: bool,
        #[command(flatten)]
        consent: Consent,
    },
    /// Refuse both machines that used the same key
    #[command(after_help = "Example:\n  keymesh machine reject i-0abc0abc0abc0abc0 --as ann.key")]
    Reject {
        /// The instance, as in `revoke`
        instance: String,
        #[command(flatten)]
        consent: Consent,
    },
}

/// Runs the subcommand.
pub fn run(env: &mut Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Add(add) => add::run(env, &add),
        Command::List(page) => Ok(Output::summary(&machine::list(env, &page.into())?)),
        Command::Revoke { instance: Some(instance), reason, consent, .. } => consent
            .apply(env, revoke::instance(env, &instance, &reason)?.and_then(|env, revoked| Ok(revoked.checked(env)))),
        Command::Revoke { launched_by, reason, consent, .. } => {
            consent.apply(env, revoke::launched_by(env, &launched_by.unwrap_or_default(), &reason)?)
        }
        Command::Forget(forget) => forget::run(env, &forget),
        Command::Accept { instance, consent } => consent.apply(env, fork::accept(env, &instance)?),
        Command::WaiveProof { whom, lasts, end, consent } => {
            consent.apply(env, waive::proof(env, &whom, (!end).then_some(lasts))?)
        }
        Command::Reject { instance, consent } => consent.apply(env, fork::reject(env, &instance)?),
    }
}
