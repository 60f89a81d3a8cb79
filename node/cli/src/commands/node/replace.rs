//! `keymesh node replace`: some nodes leave, and others take over their tenants and shares.

use clap::{ArgGroup, Args};
use keymesh_admin::error::AdminError;
use keymesh_admin::node::replace::{Replacement, replace_with_others};
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_span;
use keymesh_wire::time::Millis;

use crate::input::confirm::{Consent, is_asked};
use crate::output::Output;

/// The nodes that leave, and those that take over.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("leaving").required(true).args(["old", "provider"]), after_help = "\
Examples:
  keymesh node replace n5 --with n6/invite.json
  keymesh node replace --provider aws --with n6/invite.json n7/invite.json

Start the new nodes first. The command admits them, places the tenants on them, moves the shares of all roots, and removes the
old nodes, whether these run or not. At a terminal, it waits for the others who have to run it. In a script, it does what your
key may do now, and prints who runs it next. It exits with 1 until it prints `may be erased`, and is safe to interrupt and repeat.")]
pub(crate) struct Replace {
    /// The nodes that leave, by name or id
    #[arg(value_name = "NODE")]
    old: Vec<String>,
    /// Let all nodes at this provider leave
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
    /// Let these nodes take over: the invites of new nodes, or the names of admitted ones
    #[arg(long, num_args = 1.., value_name = "INVITE|NODE")]
    with: Vec<String>,
    /// Confirm that machines and gateways know a new node; needed if all other nodes of a tenant leave
    #[arg(long)]
    machines_ready: bool,
    /// Confirm that the admins of the tenants that you may not read have run this command
    #[arg(long)]
    tenants_ready: bool,
    /// Wait at most this long for the nodes after each step
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_span)]
    wait: Millis,
    /// At a terminal, wait at most this long for each step that others have to sign
    #[arg(long, value_name = "TIME", default_value = "30m", value_parser = parse_span)]
    wait_for_others: Millis,
    #[command(flatten)]
    consent: Consent,
}

pub fn run(env: &mut Env, command: Replace) -> Result<Output, AdminError> {
    let Replace { old, provider, with, machines_ready, tenants_ready, wait, wait_for_others, consent } = command;
    let patience = is_asked(env).then_some(wait_for_others);
    let procedure =
        replace_with_others(env, Replacement { old, provider, with, machines_ready, tenants_ready, wait }, patience)?;
    consent.follow(env, procedure)
}
