//! Combines the audit logs of all nodes with the tenant's signed statements, for admins and auditors.
//!
//! Guarantees: access to volumes is evaluated by the same code as a release. Missing or archived logs are named, so
//! that an incomplete report does not look complete.
//!
//! Each report is a [`Report`] with facts and tables. This module renders it, and `html` converts it to a single HTML
//! file.

mod access;
pub mod changes;
mod destroyed;
mod html;
mod instances;
mod keys;
pub(crate) mod request_log;
pub(crate) mod sources;
mod totals;
mod unusual;
pub mod usage;

use std::path::PathBuf;

use access::AccessEntries;
use changes::ChangeEntries;
use destroyed::DestroyedEntries;
use html::{Mark, Zone};
use instances::InstanceEntries;
use keymesh_advisor::former_nodes;
use keymesh_wire::ids::TenantId;
use keymesh_wire::time::{Millis, WallTime};
use keys::KeyEntries;
use request_log::RequestFilter;
use serde::Serialize;
use sources::Sources;
use unusual::UnusualEntries;

use crate::error::{AdminError, ErrorKind};
use crate::policy::approval_logs;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::partial_tenant::{self, PartialTenant};
use crate::session::subject::{self, Spelling};
use crate::session::{clock, names};
use crate::text::Render;
use crate::text::format::printable;
use crate::text::period::Period;
use crate::text::table::Table;
use crate::text::time::moment;
use crate::text::view::View;

#[cfg(test)]
mod tests;

/// The period that reports about the past cover by default.
const DEFAULT_PERIOD: Millis = Millis::seconds(90 * 86_400);

/// The subject of a report. Keys and instances are given by name or id; without them, it covers all.
#[derive(Debug)]
pub enum Topic {
    /// Who could open these keys.
    Access {
        keys: Vec<String>,
    },
    /// The keys that instances received.
    Instances {
        instance: Option<String>,
        key: Option<String>,
    },
    /// The keys that were not used for this long.
    Keys {
        unused: Millis,
    },
    Unusual,
    Changes,
    Destroyed,
    All,
}

impl Topic {
    /// Returns the topic of the keys that instances received, for all or for the key or machine with this name.
    pub fn instances(env: &Env, name: Option<&str>) -> Result<Self, AdminError> {
        match name {
            Some(name) => partial_tenant::with(env, NodeSelection::First, |mut part| key_or_machine(&mut part, name)),
            None => Ok(Self::Instances { instance: None, key: None }),
        }
    }
}

fn key_or_machine(part: &mut PartialTenant, text: &str) -> Result<Topic, AdminError> {
    let no_key = match part.find_key(text) {
        Ok(key) => return Ok(Topic::Instances { instance: None, key: Some(key.to_string()) }),
        Err(error @ AdminError { kind: ErrorKind::NotFound | ErrorKind::Usage, .. }) => error,
        Err(error) => return Err(error),
    };
    let machine = subject::machine_if_any(part, text, Spelling::Start)?;
    machine.map(|id| Topic::Instances { instance: Some(id), key: None }).ok_or_else(|| match text.contains('/') {
        true => no_key,
        false => AdminError::not_found("key or machine", text, format!("tenant {}", part.tenant().name()))
            .hint("see `keymesh key list` and `keymesh machine list`"),
    })
}

/// A table in a report.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Section {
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
pub(crate) struct Entries {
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
pub struct TenantReport {
    tenant: TenantId,
    tenant_name: String,
    since: WallTime,
    /// The end of the period, if it is in the past.
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<WallTime>,
    made: WallTime,
    /// True if every node that had a part of the tenant's data in the period returned all of it.
    complete: bool,
    /// The former nodes whose records of the period may be missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_logs: Vec<former_nodes::MissingLog>,
    #[serde(flatten)]
    report: Report,
    /// The file with the same report.
    #[serde(skip_serializing_if = "Option::is_none")]
    html: Option<String>,
    /// True if a node's log has a broken chain.
    #[serde(skip)]
    is_broken: bool,
}

/// Creates a report. Also writes it to the file `html`, if there is one.
pub fn create(env: &Env, topic: Topic, period: &Period, html: Option<PathBuf>) -> Result<TenantReport, AdminError> {
    let now = clock::best(env);
    let length = if let Topic::Keys { unused } = topic { unused } else { DEFAULT_PERIOD };
    let (since, until) = period.bounds_or(length, now)?;
    let (mut sources, doors) = Sources::open(env, (since, until), now)?;
    let (all, with_history) =
        (RequestFilter::default(), RequestFilter { history: unusual::HISTORY, ..RequestFilter::default() });
    let (title, report) = match topic {
        Topic::Access { keys } => {
            let keys = access::choose(sources.held.tenant(), &keys)?;
            let asked = RequestFilter { key: keys.as_deref().and_then(only), ..all };
            let logs = approval_logs::read(env, &doors, sources.held.tenant(), asked.key);
            sources.read(env, &doors, asked)?;
            let title = if until.is_none() { "Who could open a volume now" } else { "Who could open a volume" };
            (title, access::report(&sources, keys, &logs)?)
        }
        Topic::Instances { instance, key } => {
            let key = key.map(|text| names::key(sources.held.tenant(), &text)).transpose()?;
            let instance = instance.map(|text| instances::find(sources.held.tenant(), &text)).transpose()?;
            sources.read(env, &doors, RequestFilter { instance, key, ..all })?;
            ("Keys that instances received", instances::report(&sources))
        }
        Topic::Keys { .. } => {
            sources.read(env, &doors, all)?;
            ("Unused keys", keys::report(&sources))
        }
        Topic::Unusual => {
            sources.read(env, &doors, with_history)?;
            ("Unusual releases", unusual::report(&sources))
        }
        Topic::Changes => ("Changes of rights, policies and custody", changes::report(&sources)),
        Topic::Destroyed => ("Destroyed keys", destroyed::report(&sources)),
        Topic::All => {
            sources.read(env, &doors, with_history)?;
            let logs = approval_logs::read(env, &doors, sources.held.tenant(), None);
            let mut report = access::report(&sources, None, &logs)?;
            for part in [instances::report, keys::report, unusual::report, changes::report, destroyed::report] {
                report.add(part(&sources));
            }
            ("Report", report)
        }
    };
    finish(title, html, &sources, report)
}

fn only<T: Copy>(list: &[T]) -> Option<T> {
    if let [one] = list { Some(*one) } else { None }
}

fn finish(
    title: &str,
    html: Option<PathBuf>,
    sources: &Sources,
    mut report: Report,
) -> Result<TenantReport, AdminError> {
    let tenant = sources.held.tenant();
    report.notes.extend(sources.gaps());
    report.marks.extend(sources.totals.marks());
    if let Some(path) = &html {
        let end = sources.until.unwrap_or(sources.now);
        let zones = Zone::all(tenant, &sources.names, &sources.totals);
        let lead = format!("Tenant {}, {} to {}", tenant.name, moment(sources.since), moment(end));
        // Start the timeline at the first event.
        let first = report.marks.iter().map(|mark| mark.time).min().unwrap_or(sources.since).max(sources.since);
        let page = html::render(title, &lead, &report, &zones, (first, end));
        crate::generated::replace(path, &page).map_err(|source| AdminError::file(path, "write", source))?;
    }
    let report = TenantReport {
        tenant: tenant.tenant,
        tenant_name: tenant.name.clone(),
        since: sources.since,
        until: sources.until,
        made: sources.now,
        complete: sources.is_complete(),
        missing_logs: sources.former.clone(),
        report,
        html: html.map(|path| path.display().to_string()),
        is_broken: sources.ledger.is_broken(),
    };
    Ok(report)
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
