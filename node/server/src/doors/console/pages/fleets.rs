//! The fleets with their rules, and their members with their disks, this node's news of them, and what waits.

use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_advisor::fleets::{Obstacle, who_can_enrol};
use keymesh_advisor::paths::key_path;
use keymesh_mesh::custody::succession::member;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Enrolment, Fleet};
use keymesh_wire::disks::{DiskReport, DiskRequests, Sighting, Wish};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::WireError;
use keymesh_wire::ids::{KeyId, PrincipalId};
use keymesh_wire::rfc3339;
use keymesh_wire::time::WallTime;
use maud::{Html, html};

use super::{Reply, Visit};
use crate::clock;
use crate::doors::console::layout::Page;
use crate::doors::console::list::{Column, List, Rows};
use crate::doors::console::parts::{
    Tone, ago, badge, gaps, machine, message, name, sentence, short_name, span, table, time_in,
};

static MEMBERS: List<6> = List {
    id: "members",
    path: "/fleets",
    filter: ["member", "Any part of a member's id, fleet, state or disks", "web silent"],
    noun: "member",
    columns: [
        Column::text("Machine"),
        Column::text("Fleet"),
        Column::text("State"),
        Column::value("Last seen"),
        Column::text("Keys of its disks"),
        Column::text("Waits for"),
    ],
};

pub(super) async fn open(visit: &Visit) -> Result<Reply, WireError> {
    let (selection, caller) = (MEMBERS.selection(&visit.fields), visit.caller());
    let (memory, now) = (visit.node.custodian.memory.clone(), clock::now());
    let rows = visit.node.read_machines(&caller, move |state| {
        let sighting = |agent| memory.lock().sightings.of(state.tenant, agent, now.boot);
        let requests = memory.lock().sightings.requests(state, now.boot);
        selection.select(rows(state, &requests, sighting, now.wall).into_iter())
    });
    let page = |rows: &Rows<6>| {
        let commands = vec![visit.command("fleet list"), visit.command("inbox")];
        let is_told = visit.state().live_roots().any(|root| root.has_custodian(&visit.node.me));
        let fleets = fleets(visit.state(), |fleet| visit.tenant.obstacles_of(fleet));
        Page::new("fleets", "Fleets", commands, html! { (fleets) (members(rows, is_told, visit.now)) })
    };
    Ok(Reply::of(&rows.await?, page))
}

/// Returns the members, starting with those for which something waits. One that has ended is listed only then.
pub(super) fn rows(
    state: &TenantState,
    requests: &DiskRequests,
    sighting: impl Fn(PrincipalId) -> Sighting,
    now: WallTime,
) -> Vec<[String; 6]> {
    let is_visible = |key: &KeyId| state.keys.get(key).is_some_and(|key| state.keyrings.contains_key(&key.keyring));
    let mut keys: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (key, owner) in state.owned_keys().filter(|(key, _)| is_visible(key)) {
        keys.entry(&owner.instance).or_default().push(key_path(state, &key));
    }
    let waits = waits(state, requests, is_visible);
    let former = waits.keys().filter(|id| !state.enrolments.contains_key(*id)).filter_map(|id| state.enrolment(id));
    let row = |enrolment: Arc<Enrolment>| {
        let claim = enrolment.holder()?;
        let (instance, fleet, news) = (&claim.facts.instance, claim.facts.fleet()?, sighting(claim.agent));
        let waits = waits.get(instance);
        let condition = match news.last_seen {
            _ if state.denial_of(&claim.agent, instance).is_some() => "revoked",
            _ if claim.has_ended(now) => waits.map(|_| "ended")?,
            _ if news.is_silent() => "silent",
            Some(_) => "running",
            None => "not heard yet",
        };
        let list = |all: Option<&Vec<String>>| all.map(|all| all.join(", ")).unwrap_or_default();
        let seen = news.last_seen.map(rfc3339::format).unwrap_or_default();
        Some([instance.clone(), fleet.to_owned(), condition.to_owned(), seen, list(keys.get(&**instance)), list(waits)])
    };
    let mut rows: Vec<[String; 6]> = state.enrolments.values().cloned().chain(former).filter_map(row).collect();
    rows.sort_by_key(|[.., waits]| waits.is_empty());
    rows
}

/// Returns what waits, by instance.
fn waits(
    state: &TenantState,
    requests: &DiskRequests,
    is_visible: impl Fn(&KeyId) -> bool,
) -> BTreeMap<String, Vec<String>> {
    let claims = requests.claims.iter().filter_map(|seen| {
        let report = Verified::<DiskReport>::from_own_store(&seen.report).ok()?;
        let (claim, machine) = (report.claim().filter(|claim| is_visible(&claim.key))?, member(state, &report.agent)?);
        let what = if claim.wish == Wish::Borrow { "a loan of" } else { "the key" };
        Some((machine.facts.instance.clone(), format!("{what} {}", key_path(state, &claim.key))))
    });
    let applicants =
        requests.applicants.iter().map(|seen| (seen.facts.instance.clone(), "its new agent to be accepted".to_owned()));
    let needed = requests.needed.iter().filter(|key| is_visible(key)).filter_map(|key| {
        let owner = state.keys.get(key)?.owner.as_ref()?;
        Some((owner.instance.clone(), format!("{} to be resumed", key_path(state, key))))
    });
    let unformatted =
        requests.unformatted.iter().map(|instance| (instance.clone(), "a disk to be formatted".to_owned()));
    let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (instance, what) in claims.chain(applicants).chain(needed).chain(unformatted) {
        let list = all.entry(instance).or_default();
        list.extend((!list.contains(&what)).then_some(what));
    }
    all
}

pub(super) fn fleets(state: &TenantState, obstacles: impl Fn(&Fleet) -> Option<Vec<Obstacle>>) -> Html {
    let row = |(called, fleet): (&String, &Fleet)| {
        let closed = obstacles(fleet);
        let who = html! {
            div.reason {
                @if let Some(obstacles) = &closed {
                    p.bad { "No machine can enrol or renew now." }
                    @for obstacle in obstacles { p.bad { (sentence(&obstacle.to_string())) "." } }
                }
                p.quiet[closed.is_some()] { (sentence(&who_can_enrol(&fleet.definition))) }
                @if let Some(rule) = fleet.definition.cloud.rule() { p.meta { "With a token of issuer " (name(&rule.issuer)) } }
            }
        };
        let rule = match state.inheritance.get(called) {
            Some(after) => format!("automatically, once the owner is silent for {}", span(*after)),
            None => "when admins decide".to_owned(),
        };
        [short_name(called), who, html! { (rule) }]
    };
    let rows: Vec<[Html; 3]> = state.fleets.iter().map(row).collect();
    table("fleets", ["Fleet", "Who may enrol", "A disk's key moves"], &rows, "You see no fleet yet.")
}

/// `is_told` is true for a custodian, to which the other nodes forward the machines' reports.
fn members(rows: &Rows<6>, is_told: bool, now: WallTime) -> Html {
    let cells = |[id, fleet, condition, seen, keys, waits]: &[String; 6]| {
        let tone = match condition.as_str() {
            "running" => Tone::Good,
            "revoked" => Tone::Bad,
            _ => Tone::Quiet,
        };
        [machine(id), short_name(fleet), badge(condition, tone), time_in(seen, now, ago), message(keys), message(waits)]
    };
    let partly =
        "This node is no custodian, so it hears only of the machines that contact it. Others look silent here.";
    html! {
        h2 { "Members" }
        p.intro {
            "A member is silent if this node has heard nothing of it for " (span(Sighting::SILENCE))
            ". It may be stopped, terminated or cut off."
        }
        @if !is_told { (gaps(&[partly.to_owned()])) }
        (rows.table("You see no member yet.", cells))
    }
}
