//! `keymesh role` and `keymesh launcher`: manage the rights of persons and programs that are not admins.

use std::collections::BTreeSet;

use clap::{Args, Subcommand, ValueEnum};
use keymesh_admin::error::AdminError;
use keymesh_admin::role;
use keymesh_admin::session::env::Env;
use keymesh_wire::body::Role;
use keymesh_wire::moment::TimeInput;

use crate::input::confirm::apply;
use crate::input::grantee;
use crate::output::Output;

/// Manage roles.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Propose roles for a person, program or team
    #[command(after_help = "\
Examples:
  keymesh role grant carol=who_51f0… namespace-admin --scope payments/dev --as ann.key
  keymesh role grant audit-bot=audit.key auditor --as ann.key
  keymesh role grant pay-team=who_8a12… keyring-maker key-maker delegator --scope payments --until 2027-06-30 --as ann.key
  keymesh role grant ci=ci.key certificate-renewer --as ann.key      # for a daily `keymesh evidence trust`

A delegator can assign roles without endorsements, but only those that they have in the same scope themselves. These
roles end with the delegator's own. Approvals by a delegator and by those who got the role from them count as one.")]
    Grant {
        /// Person or program, as NAME=ID or NAME=KEYFILE; at a terminal also a known name
        #[arg(value_name = "NAME=ID")]
        who: String,
        /// Roles to assign
        #[arg(required = true, value_name = "ROLE")]
        roles: Vec<RoleWord>,
        #[command(flatten)]
        place: Place,
        /// End the roles at a date such as 2027-06-30, a time such as 2027-06-30T18:00:00Z, or after a duration such as
        /// 90d
        #[arg(long, value_name = "WHEN")]
        until: Option<TimeInput>,
    },
    /// Revoke roles at once
    #[command(after_help = "Example:\n  keymesh role revoke carol namespace-admin --scope payments/dev --as ann.key")]
    Revoke {
        /// Person or program, by name or id
        #[arg(value_name = "NAME|ID")]
        who: String,
        /// Roles to revoke
        #[arg(required = true, value_name = "ROLE")]
        roles: Vec<RoleWord>,
        #[command(flatten)]
        place: Place,
    },
    /// List roles
    #[command(after_help = "Example:\n  keymesh role list --tenant acme")]
    List,
}

/// Manage launchers.
#[derive(Debug, Subcommand)]
pub(crate) enum LauncherCommand {
    /// Propose to register a launcher; its tickets let instances enrol, and policies refer to it by name
    #[command(after_help = "Example:\n  keymesh launcher add deploy=deploy.key --as ann.key")]
    Add {
        /// Launcher, as NAME=ID or NAME=KEYFILE; at a terminal also a known name
        #[arg(value_name = "NAME=ID")]
        who: String,
        #[command(flatten)]
        place: Place,
    },
    /// Stop accepting a launcher's tickets at once
    #[command(after_help = "Example:\n  keymesh launcher revoke deploy --as ann.key")]
    Revoke {
        /// Launcher, by name or id
        #[arg(value_name = "NAME|ID")]
        who: String,
        #[command(flatten)]
        place: Place,
    },
}

/// The scope of a role.
#[derive(Debug, Args)]
pub struct Place {
    /// Select the scope: `/` for the whole tenant, or a namespace or keyring by path or id
    #[arg(long, value_name = "SCOPE-PATH", default_value = "/")]
    scope: String,
}

/// A role, as written on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RoleWord {
    /// Creates keyrings and keys in the scope and changes their states.
    NamespaceAdmin,
    /// Signs launch tickets.
    Launcher,
    /// Reads audit records.
    Auditor,
    /// Creates namespaces and keyrings in the scope.
    KeyringMaker,
    /// Creates keys and versions in the scope and changes the keys' states.
    KeyMaker,
    /// Sets policies in the scope, without endorsements.
    PolicyMaker,
    /// Assigns their own roles in the scope to others, without endorsements.
    Delegator,
    /// Approves releases in the scope, where a policy requires it.
    Approver,
    /// Replaces trusted certificates by newer ones of the same signer, without endorsements.
    CertificateRenewer,
    /// Proposes what a tenant's file says, and has no vote on it.
    Proposer,
}

impl From<RoleWord> for Role {
    fn from(word: RoleWord) -> Self {
        match word {
            RoleWord::NamespaceAdmin => Self::NamespaceAdmin,
            RoleWord::Launcher => Self::Launcher,
            RoleWord::Auditor => Self::Auditor,
            RoleWord::KeyringMaker => Self::KeyringMaker,
            RoleWord::KeyMaker => Self::KeyMaker,
            RoleWord::PolicyMaker => Self::PolicyMaker,
            RoleWord::Delegator => Self::Delegator,
            RoleWord::Approver => Self::Approver,
            RoleWord::CertificateRenewer => Self::CertificateRenewer,
            RoleWord::Proposer => Self::Proposer,
        }
    }
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Grant { who, roles, place, until } => grant(env, &who, &of(roles), &place, until),
        Command::Revoke { who, roles, place } => revoke(env, &who, &of(roles), &place),
        Command::List => Ok(Output::summary(&role::list(env)?)),
    }
}

/// Runs a subcommand of `keymesh launcher`.
pub(crate) fn run_launcher(env: &Env, command: LauncherCommand) -> Result<Output, AdminError> {
    match command {
        LauncherCommand::Add { who, place } => grant(env, &who, &[Role::Launcher], &place, None),
        LauncherCommand::Revoke { who, place } => revoke(env, &who, &[Role::Launcher], &place),
    }
}

/// Converts the roles and removes duplicates.
fn of(words: Vec<RoleWord>) -> Vec<Role> {
    words.into_iter().map(Role::from).collect::<BTreeSet<_>>().into_iter().collect()
}

fn grant(env: &Env, who: &str, roles: &[Role], place: &Place, until: Option<TimeInput>) -> Result<Output, AdminError> {
    apply(env, role::grant(env, &grantee::find(env, who)?, roles, &place.scope, until)?)
}

fn revoke(env: &Env, who: &str, roles: &[Role], place: &Place) -> Result<Output, AdminError> {
    apply(env, role::revoke(env, who, roles, &place.scope)?)
}
