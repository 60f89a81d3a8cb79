//! `keymesh report`: combines the audit logs of all nodes with the tenant's signed statements, for admins and auditors.
//!
//! Guarantees: access to volumes is evaluated by the same code as a release. Missing or archived logs are named, so
//! that an incomplete report does not look complete.
//!
//! Each report is a [`Report`] with facts and tables. This module prints it, and [`html`] converts it to a single HTML
//! file.

mod access;
pub mod changes;
mod destroyed;
mod former_nodes;
mod html;
mod instances;
mod keys;
pub mod request_log;
mod sources;
#[cfg(test)]
mod tests;
mod unusual;
mod usage;

use std::fs;
use std::path::PathBuf;

use access::AccessEntries;
use changes::ChangeEntries;
use clap::{Args, Subcommand};
use destroyed::DestroyedEntries;
use html::{Mark, Zone};
use instances::InstanceEntries;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::{clock, names};
use keymesh_admin::text::Render;
use keymesh_admin::text::format::printable;
use keymesh_admin::text::table::Table;
use keymesh_admin::text::time::{moment, parse_span};
use keymesh_admin::text::view::{Detail, View};
use keymesh_wire::ids::TenantId;
use keymesh_wire::time::{Millis, WallTime};
use keys::KeyEntries;
use request_log::RequestFilter;
use serde::Serialize;
use sources::Sources;
use unusual::UnusualEntries;

use super::policy::approval_logs;
use crate::input::period::{Bound, Period};
use crate::output::Output;

/// The period that reports about the past cover by default.
const DEFAULT_PERIOD: Millis = Millis::seconds(90 * 86_400);

const SINCE: &str = "Show only events since this time: a month, day or time such as 2026-05, 2026-05-01 or \
                     2026-05-01T12:00+02:00, or a duration such as 7d. Without an offset, times are in UTC [default: 90 days \
                     before the end]";

const ACCESS_UNTIL: &str = "Show who could open a key at any time before this one and after --since, instead of now. `--since \
                            2026-05 --until 2026-06` selects May";

/// The flags of reports about the past.
#[derive(Debug, Args)]
#[command(mut_arg("since", |since| since.help(SINCE)))]
pub struct Past {
    #[command(flatten)]
    period: Period,
    #[command(flatten)]
    page: Page,
}

/// The flags of reports about access, which is that of the present without `--until`.
#[derive(Debug, Args)]
#[command(mut_arg("since", |since| since.help(SINCE)), mut_arg("until", |until| until.help(ACCESS_UNTIL)))]
pub struct Present {
    #[command(flatten)]
    period: Period,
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
    Usage(usage::Usage),
    /// Combine all reports
    #[command(after_help = "Example:\n  keymesh report all --html report.html")]
    All {
        #[command(flatten)]
        present: Present,
    },
}

impl Command {
    /// Returns the period for which events are read.
    fn period(&self, now: WallTime) -> Result<(WallTime, Option<WallTime>), AdminError> {
        match self {
            Self::Instances { past, .. }
            | Self::Unusual { past }
            | Self::Changes { past }
            | Self::Destroyed { past } => past.period.bounds_or(DEFAULT_PERIOD, now),
            Self::Access { present, .. } | Self::All { present } => present.period.bounds_or(DEFAULT_PERIOD, now),
            Self::Keys { unused, until, .. } => {
                let until = until.map(|until| until.before(now));
                Ok((WallTime(until.unwrap_or(now).0.saturating_sub(unused.0)), until))
            }
            Self::Usage(_) => Ok((now, None)),
        }
    }
}

/// A table in a report.
#[derive(Debug, Clone, PartialEq)]
pub struct Section {
    title: String,
    columns: Vec<&'static str>,
    rows: Vec<Vec<String>>,
    /// The text to show if there are no rows.
    empty: &'static str,
}

/// The content of a report.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    #[serde(skip)]
    sections: Vec<Section>,
    /// Notes on the tables.
    notes: Vec<String>,
    #[serde(flatten)]
    entries: Entries,
    /// Events on the timeline.
    #[serde(skip)]
    marks: Vec<Mark>,
}

/// The rows of the tables, for scripts. Only those of the selected reports are present.
#[derive(Debug, Default, Serialize)]
pub struct Entries {
    #[serde(flatten)]
    access: Option<AccessEntries>,
    #[serde(flatten)]
    instances: Option<InstanceEntries>,
    #[serde(flatten)]
    keys: Option<KeyEntries>,
    #[serde(flatten)]
    unusual: Option<UnusualEntries>,
    #[serde(flatten)]
    changes: Option<ChangeEntries>,
    #[serde(flatten)]
    destroyed: Option<DestroyedEntries>,
}

impl Report {
    fn add(&mut self, other: Self) {
        let Self { sections, notes, entries, marks } = other;
        self.sections.extend(sections);
        self.notes.extend(notes);
        self.entries.add(entries);
        self.marks.extend(marks);
    }
}

impl Entries {
    fn add(&mut self, other: Self) {
        let Self { access, instances, keys, unusual, changes, destroyed } = other;
        self.access = access.or(self.access.take());
        self.instances = instances.or(self.instances.take());
        self.keys = keys.or(self.keys.take());
        self.unusual = unusual.or(self.unusual.take());
        self.changes = changes.or(self.changes.take());
        self.destroyed = destroyed.or(self.destroyed.take());
    }
}

/// A report with its tenant and period.
#[derive(Debug, Serialize)]
struct TenantReport {
    tenant: TenantId,
    tenant_name: String,
    since: WallTime,
    /// The end of the period, if it is in the past.
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<WallTime>,
    made: WallTime,
    /// True if every node that had a part of the tenant's data in the period returned all of it.
    complete: bool,
    #[serde(flatten)]
    report: Report,
    /// The file with the same report.
    #[serde(skip_serializing_if = "Option::is_none")]
    html: Option<String>,
    /// True if a node's log has a broken chain.
    #[serde(skip)]
    is_broken: bool,
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    let command = match command {
        // This one can cover several tenants.
        Command::Usage(usage) => return usage::run(env, &usage),
        command => command,
    };
    let now = clock::best(env);
    let (since, until) = command.period(now)?;
    let (mut sources, doors) = Sources::open(env, (since, until), now)?;
    let (all, with_history) =
        (RequestFilter::default(), RequestFilter { history: unusual::HISTORY, ..RequestFilter::default() });
    let (title, page, report) = match command {
        Command::Usage(_) => unreachable!("done above"),
        Command::Access { keys, present } => {
            let keys = access::choose(sources.held.tenant(), &keys)?;
            let asked = RequestFilter { key: keys.as_deref().and_then(only), ..all };
            let logs = approval_logs::read(env, &doors, sources.held.tenant(), asked.key);
            sources.read(env, &doors, asked)?;
            let title = if until.is_none() { "Who could open a volume now" } else { "Who could open a volume" };
            (title, present.page, access::report(&sources, keys, &logs)?)
        }
        Command::Instances { instance, key, past } => {
            let key = key.map(|text| names::key(sources.held.tenant(), &text)).transpose()?;
            let instance = instance.map(|text| instances::find(sources.held.tenant(), &text)).transpose()?;
            sources.read(env, &doors, RequestFilter { instance, key, ..all })?;
            ("Keys that instances received", past.page, instances::report(&sources))
        }
        Command::Keys { page, .. } => {
            sources.read(env, &doors, all)?;
            ("Unused keys", page, keys::report(&sources))
        }
        Command::Unusual { past } => {
            sources.read(env, &doors, with_history)?;
            ("Unusual releases", past.page, unusual::report(&sources))
        }
        Command::Changes { past } => ("Changes of rights, policies and custody", past.page, changes::report(&sources)),
        Command::Destroyed { past } => ("Destroyed keys", past.page, destroyed::report(&sources)),
        Command::All { present } => {
            sources.read(env, &doors, with_history)?;
            let logs = approval_logs::read(env, &doors, sources.held.tenant(), None);
            let mut report = access::report(&sources, None, &logs)?;
            for part in [instances::report, keys::report, unusual::report, changes::report, destroyed::report] {
                report.add(part(&sources));
            }
            ("Report", present.page, report)
        }
    };
    finish(title, page.html, &sources, report)
}

fn only<T: Copy>(list: &[T]) -> Option<T> {
    if let [one] = list { Some(*one) } else { None }
}

fn finish(title: &str, html: Option<PathBuf>, sources: &Sources, mut report: Report) -> Result<Output, AdminError> {
    let tenant = sources.held.tenant();
    report.notes.extend(sources.gaps());
    report.marks.extend(sources.ledger.marks());
    if let Some(path) = &html {
        let end = sources.until.unwrap_or(sources.now);
        let zones = Zone::all(tenant, &sources.names, &sources.ledger);
        let lead = format!("Tenant {}, {} to {}", tenant.name, moment(sources.since), moment(end));
        // Start the timeline at the first event.
        let first = report.marks.iter().map(|mark| mark.time).min().unwrap_or(sources.since).max(sources.since);
        let page = html::render(title, &lead, &report, &zones, (first, end));
        fs::write(path, page).map_err(|source| AdminError::file(path, "write", source))?;
    }
    let report = TenantReport {
        tenant: tenant.tenant,
        tenant_name: tenant.name.clone(),
        since: sources.since,
        until: sources.until,
        made: sources.now,
        complete: sources.is_complete(),
        report,
        html: html.map(|path| path.display().to_string()),
        is_broken: sources.ledger.is_broken(),
    };
    Ok(Output::of(&report, Detail::Summary))
}

impl Render for TenantReport {
    fn text(&self, view: &View) -> String {
        let end = self.until.map_or_else(|| "now".to_owned(), moment);
        let mut lines =
            vec![format!("Tenant {}, {} to {end}", printable(&self.tenant_name), moment(self.since)), String::new()];
        for section in &self.report.sections {
            let mut table = Table::with_titles(section.columns.iter().map(|title| (*title).to_owned()).collect());
            section.rows.iter().for_each(|row| table.row(row.iter().cloned()));
            lines.extend([format!("{}:", section.title), table.text(view, section.empty), String::new()]);
        }
        lines.extend(self.report.notes.iter().map(|note| format!("NOTE: {note}")));
        lines.extend(self.html.iter().map(|path| format!("written to {path}")));
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        self.is_broken
    }
}
