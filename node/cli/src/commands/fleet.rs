//! `keymesh fleet`: lets machines enrol by a rule, and create their own keys.

pub(super) mod template;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use keymesh_admin::error::AdminError;
use keymesh_admin::fleet::{self, Account, FleetOptions, InheritAfter};
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_age;
use keymesh_wire::time::Millis;

use self::template::TemplateArgs;
use super::everyday::revoke;
use crate::input::confirm::Consent;
use crate::output::Output;

/// Manage fleets.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Propose a fleet or change it, and write the file for its machines
    Add(Add),
    /// Write the join file and the user data for a fleet's machines
    #[command(after_help = "\
Examples:
  keymesh fleet file web --disk /dev/sdf --new-disk --mount /srv/data --service app
  keymesh fleet file db --disk /dev/sdf --new-disk --mount /var/lib/postgresql --copy-files --service postgresql
  keymesh fleet file web    # after nodes or the root changed; existing user data keeps its disks")]
    File {
        /// The fleet's name
        fleet: String,
        /// Write the join file here, and the user data next to it [default: FLEET.join and FLEET.user-data]
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        #[command(flatten)]
        template: TemplateArgs,
    },
    /// List the fleets with the numbers of their members
    #[command(after_help = "Example:\n  keymesh fleet list")]
    List,
    /// Show who can enrol in a fleet, and what prevents that
    #[command(after_help = "Example:\n  keymesh fleet show web\n\nFor its refusals: keymesh why fleet:web")]
    Show {
        /// The fleet's name
        fleet: String,
    },
    /// Refuse all machines of a fleet at once
    #[command(after_help = "\
Example:
  keymesh fleet revoke web --reason \"role misused\"

One admin is enough. The machines' keys remain. To undo it: keymesh lift fleet:web")]
    Revoke {
        /// The fleet's name
        fleet: String,
        /// Record this reason [default: ask at a terminal]
        #[arg(long)]
        reason: Option<String>,
        #[command(flatten)]
        consent: Consent,
    },
}

/// A fleet to define.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh fleet add web --account aws:123456789012 --issuer aws-prod --claim sub=arn:aws:iam::123456789012:role/web
  keymesh fleet add db --account gcp:my-project --issuer google --claim sub=107517467455664443765
  keymesh fleet add batch --account azure:8d10da13-8125-4ba9-a717-bf7490507b3d --whole-subscription
  keymesh fleet add web --disk /dev/sdf --new-disk --mount /srv/data --service app    # also writes user data
  keymesh fleet add db --inherit-after 10m    # disks move without admins; this shows the price first
  keymesh fleet add web --hourly 500    # the other options keep their values

Every machine that matches can enrol with the same file, and create keys of its own. So can every person who may launch such a
machine. AWS and Google need `keymesh issuer trust` first, and AWS and Azure `keymesh evidence trust`. Other admins agree to all of
it at once, with `keymesh approve`.")]
pub(crate) struct Add {
    /// The fleet's name
    fleet: String,
    /// Admit machines of this account: aws:ACCOUNT, gcp:PROJECT or azure:SUBSCRIPTION
    #[arg(long, value_name = "CLOUD:ID")]
    account: Option<Account>,
    /// Require a token of this issuer; see `keymesh issuer list`
    #[arg(long, value_name = "NAME")]
    issuer: Option<String>,
    /// Require this claim: sub is the ARN of an IAM role, or the numeric id of a service account
    #[arg(long = "claim", value_name = "NAME=VALUE")]
    claims: Vec<String>,
    /// Accept that every machine in the Azure subscription can enrol
    #[arg(long)]
    whole_subscription: bool,
    /// Let machines create their keys in this quorum keyring, and create it if it is missing [default: default/FLEET]
    #[arg(long, value_name = "PATH|ID")]
    keyring: Option<String>,
    /// Let policies give the machines other keys in this namespace, or in / [default: only the keyring]
    #[arg(long, value_name = "PATH|ID")]
    scope: Option<String>,
    /// Let each custodian admit this many new machines an hour [default: 100]
    #[arg(long, value_name = "N")]
    hourly: Option<u32>,
    /// End a membership after this time, unless the machine renews it [default: 30d]
    #[arg(long, value_name = "TIME", value_parser = parse_age)]
    term: Option<Millis>,
    /// Add a permit even if admins wrote a policy for the keyring, whose conditions it bypasses
    #[arg(long)]
    permit: bool,
    /// Let each member get every key of the keyring, for disks that move between machines
    #[arg(long)]
    shared: bool,
    /// Let a member that has a disk inherit its key once the owner has been silent for this long, from 5m; or `never` [default: never]
    #[arg(long, value_name = "TIME")]
    inherit_after: Option<InheritAfter>,
    /// Write the join file here, and the user data next to it [default: FLEET.join and FLEET.user-data]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    template: TemplateArgs,
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Add(Add {
            fleet,
            account,
            issuer,
            claims,
            whole_subscription,
            keyring,
            scope,
            hourly,
            term,
            permit,
            shared,
            inherit_after,
            out,
            consent,
            template,
        }) => {
            let options = FleetOptions {
                account,
                issuer,
                claims,
                whole_subscription,
                keyring,
                scope,
                hourly,
                term,
                permit,
                shared,
            };
            let template = template.template()?;
            consent.apply(
                env,
                fleet::add_with_rule(env, &fleet, &options, (out.as_deref(), template.as_ref()), inherit_after)?,
            )
        }
        Command::File { fleet, out, template } => {
            Ok(Output::summary(&fleet::write_files(env, &fleet, out.as_deref(), template.template()?.as_ref())?))
        }
        Command::List => Ok(Output::summary(&fleet::list(env)?)),
        Command::Show { fleet } => Ok(Output::summary(&fleet::show(env, &fleet)?)),
        Command::Revoke { fleet, reason, consent } => revoke::fleet(env, &fleet, reason.as_deref(), consent),
    }
}
