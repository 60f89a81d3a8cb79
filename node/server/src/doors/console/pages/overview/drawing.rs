//! A drawing of the tenant's nodes: their zones, who holds a part of the root key, and what a failure would stop.

use keymesh_advisor::situation::{Committee, Operation, Part, Situation};
use keymesh_advisor::words::short;
use keymesh_wire::ids::{NodeId, RootId};
use keymesh_wire::printable::count;
use maud::{Html, html};

use super::Overview;
use super::answer::waiting;
use crate::doors::console::icons::Icon;
use crate::doors::console::parts::{Tone, name, short_name};

/// Maximum number of zones, and of nodes in each, that are drawn.
const MAX_DRAWN: (usize, usize) = (12, 6);

pub(super) fn mesh(overview: &Overview<'_>) -> Html {
    let needs = overview.situation.needs(Operation::BlindRelease).into_iter();
    let committees = Vec::from_iter(needs.filter_map(|need| match need.part {
        Part::Committee(root, place) => Some((root, place)),
        _ => None,
    }));
    let mut zones: Vec<(&str, Vec<NodeId>)> = overview.zones().into_iter().collect();
    if zones.len() > MAX_DRAWN.0 {
        zones.sort_by_key(|(_, nodes)| nodes.iter().all(|node| overview.serves(node)));
    }
    let has_several_roots = committees.iter().filter(|(_, place)| *place == 0).count() > 1;
    html! {
        @if !committees.is_empty() {
            div #committees .root {
                @for (root, place) in &committees {
                    (committee(&root.committees[*place], root.id.filter(|_| has_several_roots), (committees.len() > 1).then_some(place + 1)))
                }
            }
        }
        ul #zones .zones .linked[!committees.is_empty()] {
            @for (called, nodes) in zones.iter().take(MAX_DRAWN.0) { (zone(overview, called, nodes)) }
        }
        @if zones.len() > MAX_DRAWN.0 { p.meta { a href="/nodes" { (count(zones.len() - MAX_DRAWN.0, "more zone")) } } }
    }
}

/// Draws the parts of the root key that one committee holds. It names the root and its number if there are others.
fn committee(committee: &Committee, root: Option<RootId>, number: Option<usize>) -> Html {
    let (custodians, able, threshold) = (committee.members.len(), committee.able(), committee.threshold);
    html! {
        div.committee {
            span.parts aria-hidden="true" {
                @for part in 0..custodians { span.part.lost[part >= able] { (Icon::Key) } }
            }
            p {
                strong .bad[able < threshold] { (able) " of " (custodians) " parts of the root key are available." }
                " Releasing a key needs " (threshold) "."
                @if let Some(number) = number { small { " Group " (number) @if let Some(root) = &root { " of " (short(root)) } } }
            }
        }
    }
}

fn zone(overview: &Overview<'_>, called: &str, nodes: &[NodeId]) -> Html {
    let up = nodes.iter().filter(|node| overview.serves(node)).count();
    let mut drawn = nodes.to_vec();
    drawn.sort_by_key(|node| overview.serves(node));
    html! {
        li.zone .down[up == 0] {
            h3 { (name(called)) }
            ul {
                @for id in drawn.iter().take(MAX_DRAWN.1) { (node(overview, id)) }
                @if nodes.len() > MAX_DRAWN.1 { li.meta { (count(nodes.len() - MAX_DRAWN.1, "more node")) } }
            }
            @if up == 0 {
                p.outlook.bad { strong { "This zone is down." } }
            } @else if let Some((tone, what)) = without(overview, nodes) {
                p.outlook { "If this zone fails: " strong class=(tone.class()) { (what) } }
            }
        }
    }
}

fn node(overview: &Overview<'_>, id: &NodeId) -> Html {
    let is_up = overview.serves(id);
    let is_custodian = overview.state.kept_roots().any(|root| root.has_custodian(id));
    html! {
        li.node .down[!is_up] {
            (if is_up { Icon::Check } else { Icon::Cross })
            (short_name(&overview.name(id)))
            span.state { @if is_up { "up" } @else { "down" } }
            @if is_custodian {
                span.part .lost[!is_up] role="img" aria-label="holds a part of the root key"
                    title="A custodian: it holds a part of the root key" { (Icon::Key) }
            }
        }
    }
}

/// Says what happens if these nodes fail, too. Returns `None` if keys are not released anyway.
fn without(overview: &Overview<'_>, failed: &[NodeId]) -> Option<(Tone, String)> {
    let stopped = |situation: &Situation| situation.releases().find(|release| situation.shortfall(*release).is_some());
    if overview.situation.roots().is_empty() || stopped(overview.situation).is_some() {
        return None;
    }
    let after = overview.situation.without(|node| failed.contains(&node.node));
    Some(match (stopped(&after), waiting(&after)) {
        (Some(release), _) => (Tone::Bad, release.stop().to_owned()),
        (None, Some(waiting)) => (Tone::Quiet, format!("only {waiting} have to wait")),
        (None, None) if after.shortfall(Operation::NewDisk).is_some() => {
            (Tone::Quiet, "only new disks have to wait".to_owned())
        }
        (None, None) => (Tone::Good, "nothing stops".to_owned()),
    })
}
