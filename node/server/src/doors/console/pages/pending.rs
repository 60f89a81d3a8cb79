//! What waits for a person: proposals of admins, and machines that need an approval. The console decides nothing, but
//! shows the commands for that.

mod short_names;

use std::collections::BTreeSet;

use keymesh_advisor::disk_requests::DiskRequest;
use keymesh_advisor::outlook::denied_by;
use keymesh_advisor::proposal::{Details, Line, Lines, Mark};
use keymesh_advisor::words::{self, shorten_ids};
use keymesh_mesh::state::document::{LostRight, Pending};
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_wire::entries::{Anomaly, AwaitedEntry};
use keymesh_wire::error::WireError;
use keymesh_wire::time::WallTime;
use maud::{Html, html};

pub(super) use self::short_names::ShortNames;
use super::{Reply, Visit};
use crate::doors::console::command::ShellCommand;
use crate::doors::console::csv::Csv;
use crate::doors::console::layout::Page;
use crate::doors::console::list::{Column, List, Rows};
use crate::doors::console::parts::{
    Tone, ago, badge, command, counted, download, gaps, machine, name, sentence, time_in,
};
use keymesh_advisor::proposal::list::Tally;
use keymesh_entries::changes::Change;
use keymesh_entries::instances;
use keymesh_entries::paths::key_path;

/// Maximum number of proposals on the page.
const MAX_PROPOSALS: usize = 30;

pub(super) static WAITING: List<8> = List {
    id: "waiting-machines",
    path: "/pending",
    filter: ["machine", "Any part of a machine's id, key, zone or launcher", "i-0abc ledger"],
    noun: "request",
    columns: [
        Column::value("Since"),
        Column::text("Machine"),
        Column::text("Key"),
        Column::text("Zone"),
        Column::text("Launched by"),
        Column::value("Approvals"),
        Column::value("Unusual"),
        Column::value("Key id"),
    ],
};

const PROPOSALS: [Column; 7] = [
    Column::value("Proposed"),
    Column::text("Proposed by"),
    Column::text("Change"),
    Column::text("Details"),
    Column::value("Admins"),
    Column::value("Statement"),
    Column::text("Permanent effect"),
];

/// A proposal with everything that it would change.
pub(super) struct Proposal<'p> {
    pub(super) pending: &'p Pending,
    pub(super) change: Change,
    pub(super) details: Lines,
    /// True if commands refuse to approve it. The details have the reason.
    pub(super) is_outdated: bool,
}

pub(super) async fn open(visit: &Visit) -> Result<Reply, WireError> {
    let state = visit.state();
    let hidden = Tally::of_tenant(state).entries().len().checked_sub(MAX_PROPOSALS).filter(|hidden| *hidden > 0);
    let hidden = hidden.map(|more| format!("`keymesh pending` shows {}.", counted(more, "more proposal")));
    if visit.fields.is_download() && visit.fields.text("list") == Some("proposals") {
        let rows: Vec<[String; 7]> = proposals(visit).await?.iter().map(proposal_row).collect();
        return Ok(Reply::File(Csv::new("proposals", &PROPOSALS, &rows, hidden.as_slice())));
    }
    let waiting = visit.node.all_waiting(&visit.visitor).await;
    let mut rows = WAITING.selection(&visit.fields).select(waiting.machines.iter().map(|entry| row(state, entry)));
    rows.gaps.extend(visit.missing("Machines that wait at", &waiting.missing));
    let more = "More machines wait than a page can show. `keymesh approval list` shows all.";
    rows.gaps.extend(waiting.has_more.then(|| more.to_owned()));
    if let Some(file) = rows.download() {
        return Ok(Reply::File(file));
    }
    let none = match (waiting.is_hidden, waiting.missing.is_empty()) {
        (true, _) => "Only approvers, auditors and admins see the machines that wait.",
        (false, true) => "No machine waits for an approval.",
        (false, false) => "No machine waits for an approval at the nodes that answered.",
    };
    let proposals = proposals(visit).await?;
    let is_all = hidden.is_none() && !waiting.has_more;
    let names = if is_all { ShortNames::of(&proposals, &waiting.machines) } else { ShortNames::default() };
    let content = html! {
        h2 { "Proposals of admins" }
        (gaps(hidden.as_slice()))
        @if !proposals.is_empty() {
            p.summary { (counted(proposals.len(), "proposal")) (download("/pending?list=proposals&format=csv")) }
            ul #proposals .cards { @for shown in &proposals { (proposal(state, shown, &names, visit.now)) } }
        } @else if visit.tenant.whole().is_some() {
            p #proposals .empty { "No proposal of admins waits." }
        } @else {
            p #proposals .empty { "Only people who may read the whole tenant see proposals." }
        }
        @if let Some(proposals) = of_operators(visit) {
            h2 { "Proposals of operators" }
            p #operators { (proposals) " for the mesh's operators, who see the details with:" }
            (command(&ShellCommand::new("inbox")))
        }
        h2 { "Machines that wait for an approval" }
        (machines(state, (&rows, &waiting.machines), &names, none, visit.now))
        @if !waiting.disks.is_empty() {
            h2 { "Machines that wait for the key of a disk" }
            ul #disks .cards { @for request in &waiting.disks { (disk(state, request)) } }
        }
    };
    let commands = ["inbox", "pending", "approval list"].map(|words| visit.command(words));
    Ok(Reply::Page(Page::new("pending", "Pending decisions", commands.into(), content)))
}

/// Counts the proposals in the mesh's document, as the start of a sentence. Only visitors who see a whole tenant learn of them.
pub(super) fn of_operators(visit: &Visit) -> Option<String> {
    visit.tenant.whole()?;
    let mesh = visit.node.mesh_state.load();
    let DocumentState::Mesh(mesh) = mesh.as_deref()? else { return None };
    let number = Tally::of_mesh(mesh).undecided().count();
    (number > 0).then(|| format!("{} {}", counted(number, "proposal"), if number == 1 { "waits" } else { "wait" }))
}

/// Shows a request in the words of `keymesh inbox`.
fn disk(state: &TenantState, request: &DiskRequest) -> Html {
    let described = request.describe();
    let (title, details) = described.split_once('\n').unwrap_or((&described, ""));
    let why = ShellCommand::new("why").option("tenant", &state.name).argument(&request.machine.instance);
    html! {
        li.card {
            h3 { (name(title)) }
            pre.details { @for line in details.lines() { (name(line.trim_start())) "\n" } }
            p.meta { "To see the decision that grants it, an admin runs:" }
            (command(&why))
        }
    }
}

async fn proposals(visit: &Visit) -> Result<Vec<Proposal<'_>>, WireError> {
    let pending = Tally::of_tenant(visit.state()).entries();
    if pending.is_empty() {
        return Ok(Vec::new());
    }
    let ids = pending.iter().take(MAX_PROPOSALS).map(|pending| pending.statement).collect();
    let proposal = |(change, details): (Change, Details)| {
        Some(Proposal {
            pending: pending.iter().find(|pending| pending.statement == change.statement)?,
            change,
            is_outdated: details.json.contains_key("outdated"),
            details: details.lines,
        })
    };
    Ok(visit.node.assessed_proposals(&visit.caller(), ids).await?.into_iter().filter_map(proposal).collect())
}

fn proposal_row(Proposal { pending, change, details, .. }: &Proposal<'_>) -> [String; 7] {
    let (by, admins) = (format!("{} ({})", change.by, pending.author), agreed(pending));
    let (id, effect) = (change.statement.to_string(), change.irreversible.unwrap_or_default().to_owned());
    [words::moment(change.time), by, change.what.clone(), details.texts().join(" | "), admins, id, effect]
}

fn agreed(pending: &Pending) -> String {
    format!("{} of {}", pending.persons.len(), pending.required)
}

pub(super) fn proposal(state: &TenantState, proposal: &Proposal<'_>, names: &ShortNames, now: WallTime) -> Html {
    let Proposal { pending, change, details, is_outdated } = proposal;
    let lost = pending.lost_right(&state.admins);
    let id = pending.statement.to_string();
    let agree = if lost.is_some() {
        // Commands refuse such a proposal unless its author is named.
        ShellCommand::new("approve")
            .option("tenant", &state.name)
            .option("by", &pending.author.to_string())
            .argument(&id)
    } else {
        let short = change.name.as_deref().and_then(|name| names.usable(name));
        ShellCommand::new("approve").option("tenant", &state.name).argument(short.unwrap_or(&id))
    };
    let class = |mark: Mark| match mark {
        Mark::Added => "added",
        Mark::Removed => "removed",
        Mark::Warning => "bad",
    };
    html! {
        li.card {
            h3 { (sentence(&shorten_ids(&change.what))) " " (badge(&format!("{} admins", agreed(pending)), Tone::Warn)) }
            p.meta {
                "Proposed by " (name(&change.by)) " (" (words::short(&pending.author)) ") " (ago(change.time, now))
            }
            @if let Some(lost) = lost {
                p.bad {
                    @match lost {
                        LostRight::Suspended => "Its author was suspended since.",
                        LostRight::Ended => "Its author no longer has this right.",
                    }
                    @if !is_outdated { " Approve it only if you know why it is needed." }
                }
            }
            @if let Some(effect) = change.irreversible { p.bad { strong { "Permanent: " } (effect) } }
            @if !details.0.is_empty() {
                pre.details { @for Line { text, mark } in &details.0 { span class=[mark.map(class)] { (name(text)) } "\n" } }
            }
            @if *is_outdated {
                p.meta { "To remove it from this list, its author runs:" }
                (command(&ShellCommand::new("pending withdraw").option("tenant", &state.name).argument(&id)))
            } @else if pending.persons.len() < pending.required {
                p.meta { "To agree, another admin runs:" }
                (command(&agree))
            } @else {
                p { "Enough admins have agreed. It takes effect as soon as enough nodes confirm it." }
            }
        }
    }
}

pub(super) fn row(state: &TenantState, entry: &AwaitedEntry) -> [String; 8] {
    let is_noted = |anomaly: &Anomaly| entry.unusual.iter().any(|noted| noted == anomaly.name());
    let unusual: Vec<&str> = Anomaly::ALL.into_iter().filter(is_noted).map(Anomaly::describe).collect();
    let required = entry.required.map_or_else(|| "?".to_owned(), |required| required.to_string());
    [
        words::moment(entry.since),
        entry.facts.instance.clone(),
        key_path(state, &entry.key),
        entry.facts.zone.clone(),
        entry.facts.launched_by.clone(),
        format!("{} of {required}", entry.approvals),
        unusual.join("; "),
        entry.key.to_string(),
    ]
}

/// Shows the selected rows of the requests that wait.
pub(super) fn machines(
    state: &TenantState,
    (rows, waiting): (&Rows<8>, &[AwaitedEntry]),
    names: &ShortNames,
    none: &str,
    now: WallTime,
) -> Html {
    let has_enough = |entry: &&AwaitedEntry| entry.required.is_some_and(|required| entry.approvals >= required);
    let approved: BTreeSet<[String; 8]> = waiting.iter().filter(has_enough).map(|entry| row(state, entry)).collect();
    let is_denied = |entry: &&AwaitedEntry| !denied_by(state, entry.agent, entry.key, now).is_empty();
    let denied: BTreeSet<[String; 8]> = waiting.iter().filter(is_denied).map(|entry| row(state, entry)).collect();
    let tenant = &state.name;
    let card = |cells @ [since, id, path, zone, launcher, approvals, unusual, key]: &[String; 8]| {
        let approve = match names.usable(instances::machine(id)) {
            Some(short) => ShellCommand::new("approve").option("tenant", tenant).argument(short),
            None => ShellCommand::new("approval approve").option("tenant", tenant).option("key", key).argument(id),
        };
        let is_approved = approved.contains(cells);
        let state = badge(&format!("{approvals} approvals"), if is_approved { Tone::Good } else { Tone::Warn });
        html! {
            li.card {
                h3 { (machine(id)) " asks for " (name(path)) " " (state) }
                p.meta {
                    "In " (name(zone)) ", launched by " (name(launcher)) ". First asked " (time_in(since, now, ago)) "."
                }
                @if denied.contains(cells) {
                    p.bad { "An approver has denied it. Until that ends, approvals have no effect." }
                } @else if is_approved {
                    p { "It has enough approvals, and only has to ask again." }
                } @else {
                    @if !unusual.is_empty() { p.warn { "Unusual: " (unusual) "." } }
                    p.meta { "To approve, an approver runs:" }
                    (command(&approve))
                }
            }
        }
    };
    rows.around(none, &html! { ul #waiting-machines .cards { @for row in &rows.rows { (card(row)) } } })
}
