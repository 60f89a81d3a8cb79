//! `keymesh report`: combines the audit logs of all nodes with the tenant's signed statements, for admins and auditors.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use keymesh_admin::audit::reports::{self, Topic, usage};
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::period::{Bound, Period};
use keymesh_admin::text::time::parse_span;
use keymesh_wire::time::Millis;

use crate::commands::node::protect::PassphraseArgs;
use crate::input::period::PeriodArgs;
use crate::output::Output;

const SINCE: &str = "Show only events since this time: a month, day or time such as 2026-05, 2026-05-01 or \
                     2026-05-01T12:00+02:00, or a duration such as 7d. Without an offset, times are in UTC [default: 90 days \
                     before the end]";

const ACCESS_UNTIL: &str = "Show who could open a key at any time before this one and after --since, instead of now. `--since \
                            2026-05 --until 2026-06` selects May";

/// The flags of reports about the past.
#[derive(Debug, Args)]
#[command(mut_arg("since", |since| since.help(SINCE)))]
pub(crate) struct Past {
    #[command(flatten)]
    period: PeriodArgs,
    #[command(flatten)]
    page: Page,
}

/// The flags of reports about access, which is that of the present without `--until`.
#[derive(Debug, Args)]
#[command(mut_arg("since", |since| since.help(SINCE)), mut_arg("until", |until| until.help(ACCESS_UNTIL)))]
pub(crate) struct Present {
    #[command(flatten)]
    period: PeriodArgs,
    #[command(flatten)]
    page: Page,
}

/// The flag of all reports.
#[derive(Debug, Args)]
pub struct Page {
    /// Also write the report to this HTML file, which works without a network
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

/// Create reports.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show who could open a volume, now or in a past period: the instances that would get its key
    #[command(after_help = "\
Examples:
  keymesh report access payments/disks/web
  keymesh report access payments/disks/web --since 2026-11 --until 2026-12      # in November
  keymesh report access --html access.html      # every key")]
    Access {
        /// Keys, by path or id [default: all]
        #[arg(value_name = "KEY")]
        keys: Vec<String>,
        #[command(flatten)]
        present: Present,
    },
    /// Show which keys instances received, and which ones gateways used for their clients, how often and when
    #[command(after_help = "\
Examples:
  keymesh report instances i-0abc0abc0abc0abc0
  keymesh report instances --since 2026-11 --until 2026-12      # in November")]
    Instances {
        /// Instance, by its full id or its id in the cloud's console [default: all]
        #[arg(value_name = "INSTANCE")]
        instance: Option<String>,
        /// Show only this key, by path or id
        #[arg(long, value_name = "KEY")]
        key: Option<String>,
        #[command(flatten)]
        past: Past,
    },
    /// List keys that have not been used for a while, and those that expire or are too old
    #[command(after_help = "Examples:\n  keymesh report keys\n  keymesh report keys --unused 180d")]
    Keys {
        /// List keys that have not been used for this long
        #[arg(long, value_name = "TIME", default_value = "90d", value_parser = parse_span)]
        unused: Millis,
        /// Show the keys as they were at this time: a month, day or time such as 2026-05, 2026-05-01 or 2026-05-01T12:00+02:00, or
        /// a duration such as 7d [default: now]
        #[arg(long, value_name = "TIME")]
        until: Option<Bound>,
        #[command(flatten)]
        page: Page,
    },
    /// Show releases outside the usual zones of their keys, and refused requests
    #[command(after_help = "\
Example:
  keymesh report unusual --since 30d

The usual zones of a key are the one where it was first released, those where it was released in the month before, and those
where it has been released for a week.")]
    Unusual {
        #[command(flatten)]
        past: Past,
    },
    /// Show who proposed and endorsed each change of rights, policies and custody
    #[command(after_help = "Examples:\n  keymesh report changes\n  keymesh report changes --since 2026-01-01 --json")]
    Changes {
        #[command(flatten)]
        past: Past,
    },
    /// Show who destroyed keys, and which nodes confirmed that they erased them
    #[command(after_help = "\
Examples:
  keymesh report destroyed
  keymesh report destroyed --since 2026-01-01 --html destroyed.html

Each node signs that it erased the ciphertexts. Copies of its disk, such as backups, are not covered.")]
    Destroyed {
        #[command(flatten)]
        past: Past,
    },
    /// Count the releases, machines, keys and storage of each month, without names of keys and machines
    #[command(after_help = "\
Examples:
  keymesh report usage --since 2026-05 --until 2026-06
  keymesh report usage --all-tenants --config /var/lib/keymesh/node/node.toml --json

The provider of a mesh runs the second command on a node, as the node's user. An admin gets the same numbers for a tenant with
the first one.")]
    Usage(Usage),
    /// Combine all reports
    #[command(after_help = "Example:\n  keymesh report all --html report.html")]
    All {
        #[command(flatten)]
        present: Present,
    },
}

/// The tenants and months to count.
#[derive(Debug, Args)]
pub struct Usage {
    /// Begin with this month, such as 2026-05, or with the month of a day or time, or of a duration such as 7d
    #[arg(long, value_name = "TIME", default_value = "60d")]
    since: Bound,
    /// Count only months that begin before this time, in the same formats [default: all]
    #[arg(long, value_name = "TIME")]
    until: Option<Bound>,
    /// Count all tenants that the node with --config stores, with the node's own key
    #[arg(long, requires = "config")]
    all_tenants: bool,
    /// Read the node's key and address from its configuration
    #[arg(long, value_name = "FILE", requires = "all_tenants")]
    config: Option<PathBuf>,
    #[command(flatten)]
    passphrase: PassphraseArgs,
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    let (topic, period, page) = match command {
        Command::Usage(usage) => return count(env, &usage),
        Command::Access { keys, present } => (Topic::Access { keys }, present.period.into(), present.page),
        Command::Instances { instance, key, past } => {
            (Topic::Instances { instance, key }, past.period.into(), past.page)
        }
        Command::Keys { unused, until, page } => (Topic::Keys { unused }, Period { since: None, until }, page),
        Command::Unusual { past } => (Topic::Unusual, past.period.into(), past.page),
        Command::Changes { past } => (Topic::Changes, past.period.into(), past.page),
        Command::Destroyed { past } => (Topic::Destroyed, past.period.into(), past.page),
        Command::All { present } => (Topic::All, present.period.into(), present.page),
    };
    Ok(Output::summary(&reports::create(env, topic, &period, page.html)?))
}

fn count(env: &Env, flags: &Usage) -> Result<Output, AdminError> {
    if flags.all_tenants && env.tenant_flag().is_some() {
        return Err(AdminError::usage("--all-tenants includes every tenant").hint("omit it or --tenant"));
    }
    let own_node = flags.config.as_deref().map(|config| flags.passphrase.own_node(env, config)).transpose()?;
    Ok(Output::summary(&usage::count(env, flags.since, flags.until, own_node)?))
}
