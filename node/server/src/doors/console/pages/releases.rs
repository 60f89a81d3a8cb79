//! Key releases and refusals, from the audit logs of all nodes.

mod reasons;

use std::time::Duration;

use keymesh_advisor::requests::Delivery;
use keymesh_advisor::words::{self, shorten_ids};
use keymesh_entries::instances;
use keymesh_entries::paths::key_path;
use keymesh_mesh::state::TenantState;
use keymesh_wire::api::AuditQuery;
use keymesh_wire::audit::Outcome;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::NodeId;
use keymesh_wire::moment::TimeInput;
use keymesh_wire::printable::{list_words, printable};
use keymesh_wire::time::WallTime;
use maud::{Html, html};

use self::reasons::{Explanation, explain};
use super::keys::find_key;
use super::{Reply, Visit};
use crate::doors::console::command::ShellCommand;
use crate::doors::console::csv::Csv;
use crate::doors::console::fields::{Fields, link};
use crate::doors::console::layout::Page;
use crate::doors::console::list::Column;
use crate::doors::console::parts::{
    Tone, ago, badge, counted, download, flagged, gaps, machine, message, moment, name, number, pager, short_name,
    table,
};
use crate::node::audit_search::newest::{Decided, RequestFilter};
use crate::ops::console::{Line, PAGE, ReleaseCount, Releases};

/// The number of lines of a page and of a file, each with the time after which no more are searched for.
const AMOUNTS: [(usize, Duration); 2] = [(PAGE, Duration::from_secs(1)), (20_000, Duration::from_secs(15))];
/// The fields of the filter, with their labels and an example of each.
const FILTER: &[(&str, &str, &str)] = &[
    ("machine", "Machine", "i-0abc"),
    ("zone", "Zone", "eu-west"),
    ("key", "Key", "payments"),
    ("client", "Client", "vcenter"),
    ("since", "Since", "7d"),
    ("until", "Until", "2027-06-30"),
];
const COLUMNS: [Column; 13] = [
    Column::value("Time"),
    Column::value("Decision"),
    Column::text("Machine"),
    Column::text("Zone"),
    Column::text("Key"),
    Column::text("Client"),
    Column::value("Requests"),
    Column::value("First request"),
    Column::text("Nodes"),
    Column::text("Reason"),
    Column::text("What would change it"),
    Column::text("Recorded reason"),
    Column::value("Agent"),
];

/// What the lines of a page need to name keys and nodes.
pub(super) struct Context<'c> {
    pub(super) state: &'c TenantState,
    pub(super) node: &'c (dyn Fn(&NodeId) -> String + Sync),
    pub(super) now: WallTime,
}

pub(super) async fn open(visit: &Visit) -> Result<Reply, WireError> {
    let (fields, audit) = (&visit.fields, visit.command("audit"));
    let page = |command: Option<_>, content| Page::new("releases", "Key releases", Vec::from_iter(command), content);
    let filter = match filter_of(visit).await {
        Ok(filter) => filter,
        Err(error) => return Ok(Reply::Page(Page { problem: Some(error), ..page(Some(audit), form(fields)) })),
    };
    let amount = AMOUNTS[usize::from(fields.is_download())];
    let releases = visit.node.newest_releases(&visit.visitor, filter.clone(), amount).await?;
    let mut gaps = visit.missing("The releases of", &releases.missing);
    let damage = |(node, what)| format!("The audit log of {} is damaged: {what}", visit.person(node));
    gaps.extend(releases.broken.iter().map(damage));
    gaps.extend(releases.former.iter().map(|nodes| {
        format!("The records of former nodes appear only if another node has a copy: {nodes}. `keymesh who` also reads saved logs.")
    }));
    let context = Context { state: visit.state(), node: &|node| visit.person(node), now: visit.now };
    if fields.is_download() {
        let older = |next| format!("Requests before {} did not fit. Download them with Until.", words::moment(next));
        gaps.extend(releases.next.map(older));
        let rows: Vec<[String; 13]> = releases.lines.iter().map(|line| row(line, &context)).collect();
        return Ok(Reply::File(Csv::new("releases", &COLUMNS, &rows, &gaps)));
    }
    Ok(Reply::Page(page(command(audit, fields, &filter, &releases), content(&releases, &gaps, fields, &context))))
}

/// Reads the form. The whole name of a machine or key selects only that one, and any other text all that contain it.
async fn filter_of(visit: &Visit) -> Result<RequestFilter, WireError> {
    let fields = &visit.fields;
    let time = |name: &str| -> Result<Option<WallTime>, WireError> {
        Ok(fields.parsed::<TimeInput>(name)?.map(|time| time.before(visit.now)))
    };
    let (since, until) = (time("since")?, time("until")?);
    if let Some((since, until)) = since.zip(until).filter(|(since, until)| since >= until) {
        let problem = match since == until {
            true => "the period is empty, because it ends when Until begins; choose a later Until",
            false => "the period ends before it starts; swap Since and Until",
        };
        return Err(WireError::new(Code::Malformed, problem));
    }
    let until = until.into_iter().chain(fields.parsed::<u64>("before")?.map(WallTime)).min();
    let outcome = match fields.text("decision") {
        None => None,
        Some("allowed") => Some(Outcome::Allowed),
        Some("refused") => Some(Outcome::Refused),
        Some(_) => return Err(WireError::new(Code::Malformed, "decision: expected allowed or refused")),
    };
    let key = fields.text("key").map(|text| find_key(visit.state(), text)).transpose()?.flatten();
    let instance = match fields.text("machine").map(str::to_owned) {
        Some(text) => visit.node.read_machines(&visit.caller(), move |state| full_id(state, &text)).await?,
        None => None,
    };
    let part = |name: &str| fields.text(name).map(str::to_lowercase);
    Ok(RequestFilter {
        machine: part("machine").filter(|_| instance.is_none()),
        zone: part("zone"),
        key: part("key").filter(|_| key.is_none()),
        client: part("client"),
        exact: AuditQuery { instance, key, since, until, outcome, ..AuditQuery::default() },
    })
}

/// Returns the id of the only machine with this id, or with this last part of it, which the cloud's console shows.
fn full_id(state: &TenantState, text: &str) -> Option<String> {
    if state.enrolments.contains_key(text) {
        return Some(text.to_owned());
    }
    let mut found = state.enrolments.keys().filter(|id| instances::machine(id).eq_ignore_ascii_case(text));
    found.next().filter(|_| found.next().is_none()).cloned()
}

/// Returns the command that shows the same records, unless the filter has parts of names, which no command knows.
fn command(
    command: ShellCommand,
    fields: &Fields,
    filter: &RequestFilter,
    releases: &Releases,
) -> Option<ShellCommand> {
    let is_part = |name: &str, of: fn(&Decided) -> Option<&str>| {
        let is_whole = |text| releases.lines.iter().all(|line| of(&line.decided) == Some(text));
        fields.text(name).is_some_and(|text| !is_whole(text))
    };
    let has_parts = filter.machine.is_some()
        || filter.key.is_some()
        || is_part("zone", |decided| decided.zone.as_deref())
        || is_part("client", |decided| decided.client.as_deref());
    let command = command.optional("instance", filter.exact.instance.as_deref());
    let options = ["key", "zone", "client", "since", "until", "decision"].into_iter();
    (!has_parts).then(|| options.fold(command, |command, option| command.optional(option, fields.text(option))))
}

pub(super) fn content(releases: &Releases, missing: &[String], fields: &Fields, context: &Context<'_>) -> Html {
    let rows: Vec<[Html; 5]> = releases.lines.iter().map(|line| cells(line, context)).collect();
    // A link with the same filter, except for one field.
    let with = |name: &str, value: Option<&str>| {
        let others = FILTER.iter().map(|(name, ..)| *name).chain(["decision"]).filter(|other| *other != name);
        link("/releases", &others.map(|other| (other, fields.text(other))).chain([(name, value)]).collect::<Vec<_>>())
    };
    let newest = fields.text("before").map(|_| ("Newest requests", with("before", None)));
    let older = releases.next.map(|next| ("Older requests", with("before", Some(&next.0.to_string()))));
    let none = match (releases.next, missing) {
        (Some(next), _) => {
            format!("No request since {} matches. Older ones were not searched yet.", words::moment(next))
        }
        (None, []) => "No request matches, on any node.".to_owned(),
        (None, _) => "No request matches on the other nodes.".to_owned(),
    };
    html! {
        (form(fields))
        (gaps(missing))
        @if releases.machines.len() > 1 {
            h2 { "The newest " (counted(releases.counted, "request")) }
            div.columns {
                (counts("by-zone", "Most active zones", &releases.zones, &|zone| with("zone", Some(zone))))
                (counts("by-machine", "Most active machines", &releases.machines, &|id| with("machine", Some(id))))
            }
        }
        h2 { "Requests" }
        @if !rows.is_empty() {
            p.summary {
                @if missing.is_empty() { "From all nodes, the newest first" } @else { "The newest first" }
                (download(&with("format", Some("csv"))))
            }
        }
        (table("releases", ["Time", "Decision", "Machine", "Key", "Details"], &rows, &none))
        (pager(newest, older))
    }
}

fn form(fields: &Fields) -> Html {
    let decision = fields.text("decision").unwrap_or_default();
    html! {
        form #filter .filter action="/releases" {
            @for (field, label, example) in FILTER {
                label { (label) input type="search" name=(field) placeholder=(example) value=[fields.text(field)]; }
            }
            label {
                "Decision"
                select name="decision" {
                    @for (value, label) in [("", "all"), ("allowed", "allowed"), ("refused", "refused")] {
                        option value=(value) selected[value == decision] { (label) }
                    }
                }
            }
            button type="submit" { "Filter" }
        }
    }
}

/// Shows how many requests came from each zone or machine, with links to them.
fn counts(id: &str, title: &str, counts: &[ReleaseCount], filtered: &dyn Fn(&str) -> String) -> Html {
    let cells = |count: &ReleaseCount| -> [Html; 3] {
        [
            html! {
                a href=(filtered(&count.name)) title=(printable(&count.name)) {
                    (short_name(instances::machine(&count.name)))
                }
            },
            html! { (number(count.released)) },
            flagged(&number(count.refused), count.refused > 0),
        ]
    };
    table(id, [title, "Not refused", "Refused"], &counts.iter().map(cells).collect::<Vec<_>>(), "None is known.")
}

/// Returns the decision. A custodian only allows a release, which needs several of them.
fn decision(line: &Line) -> (&'static str, Tone) {
    match line.decided.refusal {
        Some(_) if line.decided.is_enrolment => ("not enrolled", Tone::Bad),
        Some(_) => ("refused", Tone::Bad),
        None if line.delivery == Some(Delivery::Failed) => ("incomplete", Tone::Warn),
        None if line.delivery == Some(Delivery::Uncertain) => ("uncertain", Tone::Warn),
        None if line.decided.is_shared => ("allowed", Tone::Good),
        None => ("released", Tone::Good),
    }
}

impl Context<'_> {
    fn nodes(&self, line: &Line) -> String {
        let mut names: Vec<String> = line.nodes.iter().map(self.node).collect();
        names.sort();
        list_words(&names)
    }
}

fn row(line: &Line, context: &Context<'_>) -> [String; 13] {
    let Decided { agent, instance, zone, key, client, refusal, .. } = line.decided.clone();
    let (why, remedy) = explain(&line.decided).map(|it| (it.why, it.remedy)).unwrap_or_default();
    [
        words::moment(line.last),
        decision(line).0.to_owned(),
        instance.unwrap_or_default(),
        zone.unwrap_or_default(),
        key.map(|key| key_path(context.state, &key)).unwrap_or_default(),
        client.unwrap_or_default(),
        line.requests.to_string(),
        words::moment(line.first),
        context.nodes(line),
        why,
        remedy,
        refusal.unwrap_or_default(),
        agent.map(|agent| agent.to_string()).unwrap_or_default(),
    ]
}

fn cells(line: &Line, context: &Context<'_>) -> [Html; 5] {
    let Decided { agent, instance, zone, key, client, refusal, is_shared, .. } = &line.decided;
    let key = key.map(|key| (key.to_string(), key_path(context.state, &key)));
    let (word, tone) = decision(line);
    [
        moment(line.last, context.now),
        html! {
            (badge(word, tone))
            @if line.requests > 1 { small { (number(line.requests)) " times" } }
        },
        html! {
            @match (instance, agent) {
                (Some(id), _) => (machine(id)),
                (None, agent) => { "unknown" @if let Some(agent) = agent { small { (words::short(agent)) } } }
            }
            @if let Some(zone) = zone { small { (short_name(zone)) } }
            @if let Some(client) = client { small { "for the client " (short_name(client)) } }
        },
        html! {
            @match &key {
                Some((id, path)) if id != path => a href=(link("/keys", &[("key", Some(id))])) { (short_name(path)) },
                Some((id, _)) => (shorten_ids(id)),
                None => {}
            }
        },
        html! {
            @if let Some(Explanation { why, remedy }) = explain(&line.decided) {
                span.reason { (name(&why)) }
                small { (message(&remedy)) }
            }
            @match line.delivery {
                Some(Delivery::Failed) => span.reason { "The logs show too few parts for the key." },
                Some(Delivery::Uncertain) => span.reason { "The logs that were read show too few parts, but others may be missing." },
                _ => {}
            }
            small {
                "By " (name(&context.nodes(line)))
                @if *is_shared && refusal.is_none() { ", each with its part" }
                @if refusal.is_some() && line.first < line.last { ", first " (ago(line.first, context.now)) }
            }
        },
    ]
}
