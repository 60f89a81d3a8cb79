//! The overview: whether machines get their keys, what needs a decision or attention, and what changed.

mod answer;
mod attention;
mod backups;
mod chart;
mod drawing;
mod losses;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::conditions::{BackupProgress, Finding, WantedErasure};
use keymesh_advisor::natural_order::natural_key;
use keymesh_advisor::outlook::denied_by;
use keymesh_advisor::proposal::list::Tally;
use keymesh_advisor::situation::{Hindrance, Situation, Surroundings};
use keymesh_advisor::words::shorten_ids;
use keymesh_entries::changes::Change;
use keymesh_entries::instances;
use keymesh_entries::paths::scope_path;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::halts::Halt;
use keymesh_wire::api::{DocumentStatus, Status};
use keymesh_wire::body::Scope;
use keymesh_wire::error::WireError;
use keymesh_wire::ids::{NodeId, PrincipalId, StatementId};
use keymesh_wire::printable::count;
use keymesh_wire::time::WallTime;
use maud::{Html, html};

use self::answer::Answer;
use self::attention::Item;
use super::nodes::connected;
use super::pending::of_operators;
use super::{Reply, Visit, person};
use crate::doors::console::fields::link;
use crate::doors::console::icons::Icon;
use crate::doors::console::layout::{Banner, Page};
use crate::doors::console::parts::{ago, clock, counted, message, name, sentence};
use crate::node::conditions::surroundings;
use crate::node::console::Visitor;
use crate::ops::console::{AllWaiting, caller_of};

/// Time after which the page reloads itself, in seconds. The stylesheet marks a page that is much older.
const REFRESH_SECONDS: u32 = 15;
/// Maximum number of proposals that the page names.
const MAX_PROPOSALS: usize = 3;

/// What this node knows about a tenant's health.
struct Overview<'o> {
    state: &'o TenantState,
    /// True if the visitor sees the whole tenant.
    is_whole: bool,
    status: &'o Status,
    members: &'o BTreeMap<NodeId, String>,
    around: &'o Surroundings,
    situation: &'o Situation,
    /// The halt of all tenants' releases.
    mesh_halt: Option<&'o Halt>,
    /// The conditions of all tenants' keys, as the node last found them.
    of_keys: &'o [Finding],
    /// The policies that have locked machines out at this node.
    locking_policies: &'o BTreeSet<StatementId>,
    /// The machines that refuse to format a disk.
    unformatted: &'o BTreeSet<String>,
    erasures: &'o [WantedErasure],
    /// People who could not sign in, because their reader has no role.
    turned_away: &'o [(Visitor, WallTime)],
    now: WallTime,
}

impl Overview<'_> {
    fn name(&self, node: &NodeId) -> String {
        person(self.state, self.members, node)
    }

    /// Returns true if a node serves the tenant's machines, as far as this node knows.
    fn serves(&self, node: &NodeId) -> bool {
        self.situation.nodes().any(|one| one.node == *node && one.serves())
    }

    /// Returns the tenant's nodes by zone, ordered by name.
    fn zones(&self) -> BTreeMap<&str, Vec<NodeId>> {
        let mut zones: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
        self.state.nodes.values().for_each(|placed| zones.entry(&placed.zone).or_default().push(placed.node));
        zones.values_mut().for_each(|nodes| nodes.sort_by_cached_key(|node| natural_key(self.name(node))));
        zones
    }
}

/// The visitor's choices, which each link keeps.
#[derive(Debug, Clone, Copy, Default)]
struct Shown {
    is_paused: bool,
    has_details: bool,
}

impl Shown {
    fn link(self) -> String {
        link("/", &[("refresh", self.is_paused.then_some("off")), ("details", self.has_details.then_some("all"))])
    }
}

pub(super) async fn open(visit: &Visit) -> Result<Reply, WireError> {
    let (node, state, caller) = (&visit.node, visit.state(), visit.caller());
    let ids = Tally::of_tenant(state).entries().iter().take(MAX_PROPOSALS).map(|pending| pending.statement).collect();
    let (status, waiting, day, changes, proposals) = tokio::join!(
        node.status(),
        node.all_waiting(&visit.visitor),
        node.last_day(&visit.visitor),
        node.latest_changes(&caller),
        node.proposals(&caller, ids),
    );
    let (status, view, of_keys) = (status?, node.view(), node.health.of_keys.load());
    let proposals: Vec<Change> = proposals.into_iter().flatten().map(|(change, _)| change).collect();
    let is_whole = visit.tenant.whole().is_some();
    let mut turned_away = node.console.get().map(|console| console.turned_away(state.tenant)).unwrap_or_default();
    turned_away.retain(|(visitor, _)| is_whole && node.visible_tenant(&caller_of(visitor)).is_err());
    let mut around = Surroundings { up: connected(&status), ..surroundings(node, &view) };
    around.names = state.nodes.keys().map(|id| (*id, person(state, &visit.members, id))).collect();
    around.hindered.extend(node.not_serving_reason().map(|_| (node.me, Hindrance::NotServing)));
    let unformatted = node.custodian.memory.lock().sightings.unformatted(state, crate::clock::now().boot);
    let overview = Overview {
        state,
        is_whole,
        status: &status,
        members: &visit.members,
        around: &around,
        situation: &Situation::of_tenant(state, &around),
        mesh_halt: view.halt.as_deref(),
        of_keys: &of_keys,
        locking_policies: &node.audit.lockouts.refusing_policies(&state.tenant),
        unformatted: &unformatted,
        erasures: &waiting.erasures,
        turned_away: &turned_away,
        now: visit.now,
    };
    let items = attention::items(&overview);
    let shown = Shown {
        is_paused: visit.fields.text("refresh") == Some("off"),
        has_details: visit.fields.text("details").is_some(),
    };
    let content = html! {
        (halts(&overview))
        div.board {
            div {
                (decisions(&overview, &waiting, &proposals, of_operators(visit)))
                (needs_attention(&overview, &items, shown))
                @if let Ok(changes) = &changes { (what_changed(&overview, changes)) }
            }
            div {
                section #mesh .card { h2 { "Nodes and zones" } (drawing::mesh(&overview)) }
                @if let Some((day, missing)) = &day {
                    section #day .card {
                        h2 { "Requests for keys in the last 24 hours" }
                        (chart::chart(day, &visit.missing("The numbers of", missing), visit.now))
                    }
                }
                (recovery(&overview, &node.backup_progress()))
            }
        }
        (losses::section(&overview, node))
    };
    let commands = ["status", "root status", "halt status"].map(|words| visit.command(words));
    let refusals =
        day.filter(|(_, missing)| missing.is_empty()).and_then(|(day, _)| chart::only_refusals(&day, visit.now));
    let banner = banner(answer(&overview, &items).noting(refusals), shown, visit.now);
    Ok(Reply::Page(Page { banner: Some(banner), ..Page::new("overview", "Overview", commands.into(), content) }))
}

fn answer(overview: &Overview<'_>, items: &[Item]) -> Answer {
    Answer::of(overview, &items.iter().filter_map(|item| item.condition).collect::<Vec<_>>())
}

fn banner(Answer { tone, headline, second, notes }: Answer, shown: Shown, now: WallTime) -> Banner {
    let is_paused = shown.is_paused;
    let content = html! {
        section #releases class={ "verdict " (tone.class()) } {
            (tone.icon())
            div {
                h1 { (name(&headline)) }
                p #health .second { (name(&second)) }
                @if !notes.is_empty() { p { (name(&notes.join(" "))) } }
            }
            p #time {
                (clock(now))
                @if is_paused {
                    span { "Paused. " a href=(Shown { is_paused: false, ..shown }.link()) { "Resume" } }
                } @else {
                    span { "Updates every " (REFRESH_SECONDS) " s. " a href=(Shown { is_paused: true, ..shown }.link()) { "Pause" } }
                }
            }
        }
        @if !is_paused { p #stale .notice.bad {} }
    };
    Banner { tone, title: headline, refresh: (!is_paused).then_some(REFRESH_SECONDS), content }
}

fn decisions(
    overview: &Overview<'_>,
    waiting: &AllWaiting,
    proposals: &[Change],
    of_operators: Option<String>,
) -> Html {
    // The others only have to ask again, or were denied.
    let undecided =
        waiting.machines.iter().filter(|entry| entry.required.is_none_or(|required| entry.approvals < required));
    let undecided =
        undecided.filter(|entry| denied_by(overview.state, entry.agent, entry.key, overview.now).is_empty());
    let disks = BTreeSet::from_iter(waiting.disks.iter().map(|request| &request.machine.instance)).len();
    let machines = undecided.clone().map(|entry| entry.agent).collect::<BTreeSet<_>>().len();
    let more = Tally::of_tenant(overview.state).entries().len().saturating_sub(proposals.len());
    let item = |what: Html, below: Html| {
        html! { li { span.mark.accent { (Icon::Question) } div { p { a href="/pending" { (what) } } p.meta { (below) } } } }
    };
    html! {
        section #decisions .card {
            h2 { "Needs a decision" }
            @if machines + disks + more + proposals.len() > 0 || of_operators.is_some() {
                ul #waiting .items {
                    @if let Some(since) = undecided.map(|entry| entry.since).min() {
                        (item(
                            html! {
                                @if waiting.has_more || !waiting.missing.is_empty() { "At least " }
                                (counted(machines, "machine")) @if machines == 1 { " waits" } @else { " wait" }
                                " for approval"
                            },
                            html! { "The first one asked " (ago(since, overview.now)) },
                        ))
                    }
                    @if disks > 0 {
                        (item(
                            html! { (counted(disks, "machine")) @if disks == 1 { " waits" } @else { " wait" } " for the key of a disk" },
                            html! { "Admins decide, unless a fleet's rule does" },
                        ))
                    }
                    @if let Some(proposals) = &of_operators {
                        (item(html! { (proposals) " for the mesh's operators" }, html! { "Operators have to agree" }))
                    }
                    @for change in proposals {
                        (item(
                            sentence(&in_short(overview.state, &change.what)),
                            html! { "Proposed by " (name(&change.by)) " " (ago(change.time, overview.now)) },
                        ))
                    }
                    @if more > 0 { (item(html! { (count(more, "further proposal")) }, html! { "Admins have to agree" })) }
                }
            } @else if !waiting.missing.is_empty() {
                p.empty { "Nothing at the nodes that answer." }
            } @else if overview.is_whole {
                p.empty { "Nothing." }
            } @else {
                p.empty { "Nothing that you see." }
            }
        }
    }
}

fn needs_attention(overview: &Overview<'_>, items: &[Item], shown: Shown) -> Html {
    let (details, urgent): (Vec<&Item>, Vec<&Item>) = items.iter().partition(|item| item.is_detail);
    html! {
        section #attention .card {
            h2 { "Needs attention" }
            @if urgent.is_empty() {
                p #warnings .empty { "Nothing urgent." }
            } @else {
                (attention::list(overview, "warnings", urgent.into_iter()))
            }
            @if shown.has_details {
                (attention::list(overview, "details", details.into_iter()))
            } @else if !details.is_empty() {
                p.meta { a href=(Shown { has_details: true, ..shown }.link()) { "Details and suggestions (" (details.len()) ")" } }
            }
        }
    }
}

fn what_changed(overview: &Overview<'_>, changes: &[Change]) -> Html {
    html! {
        section #changes .card {
            h2 { "What changed" }
            @if changes.is_empty() { p.empty { "No recent changes." } }
            ul.timeline {
                @for change in changes {
                    li {
                        p { (sentence(&in_short(overview.state, &change.what))) }
                        p.meta { (name(&change.by)) ", " (ago(change.time, overview.now)) }
                    }
                }
            }
        }
    }
}

/// Shortens the description of a change: machines instead of their agents, and no ids next to names.
fn in_short(state: &TenantState, what: &str) -> String {
    let machine = |word: &str| {
        let agent = PrincipalId::from_text(word).ok()?;
        state.enrolments_of(&agent).next().map(|(id, _)| format!("of {}", instances::machine(id)))
    };
    let is_id = |word: &&str| {
        word.strip_prefix('(')
            .and_then(|rest| rest.strip_suffix(')'))
            .is_some_and(|id| PrincipalId::from_text(id).is_ok())
    };
    let words =
        what.split(' ').filter(|word| !is_id(word)).map(|word| machine(word).unwrap_or_else(|| word.to_owned()));
    shorten_ids(&words.collect::<Vec<_>>().join(" ").replace("agent of ", "machine "))
}

fn halts(overview: &Overview<'_>) -> Html {
    let active = overview.state.halts.iter().filter(|(_, halt)| halt.is_active(overview.now));
    let place = |scope: &Scope| match scope {
        Scope::Tenant => "this tenant".to_owned(),
        part => scope_path(overview.state, part),
    };
    let mesh = overview.mesh_halt.map(|halt| ("all tenants".to_owned(), halt));
    html! {
        @for (place, halt) in mesh.into_iter().chain(active.map(|(scope, halt)| (place(scope), halt))) {
            p.notice.bad.halt {
                strong { "Key releases in " (name(&place)) " were halted " (ago(halt.since, overview.now)) ": " }
                (name(&halt.reason))
                @if let Some(until) = halt.until { " (ends " (ago(until, overview.now)) ")" }
            }
        }
    }
}

fn recovery(overview: &Overview<'_>, backups: &[BackupProgress]) -> Html {
    let Overview { state, status, now, .. } = overview;
    let is_tenant = |document: &&DocumentStatus| document.document == state.tenant.into();
    let backup = status.documents.iter().find(is_tenant).and_then(|document| document.backup);
    let drills: Vec<Option<WallTime>> =
        state.newest_recovery_sets().map(|set| set.last_drill(*now).map(|drill| drill.time)).collect();
    html! {
        section #recovery .card {
            h2 { "Backups and recovery" }
            dl {
                (backups::continuous(overview, backups))
                dt { "Last verified backup" }
                dd #backup {
                    @match backup {
                        Some(backup) => (ago(backup.created, *now)),
                        None => span.warn { (message("none: run `keymesh backup create` and `keymesh backup verify`")) },
                    }
                }
                @if overview.is_whole {
                    dt { "Last drill of a recovery" }
                    dd #drill {
                        @if drills.is_empty() { span.warn { (message("no recovery holders: run `keymesh root holders`")) } }
                        @for drill in &drills {
                            @match drill {
                                Some(time) => p { (ago(*time, *now)) },
                                None => p.warn { (message("never: run `keymesh root drill`")) },
                            }
                        }
                    }
                }
            }
        }
    }
}
