//! The overview's answer: whether machines get their keys, and how much more can fail.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::conditions::{CommitteeHealth, Condition, Stops, Surroundings, committees};
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::CustodyClass;
use keymesh_wire::ids::NodeId;
use keymesh_wire::printable::list_words;

use super::Overview;
use crate::doors::console::parts::{Tone, capitalised, span};

/// What a tenant can do with some of its nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Reserve {
    /// The committee that can lose the fewest custodians.
    pub(super) weakest: CommitteeHealth,
    /// The number of nodes that can fail, whichever they are, while all keys are released. `None` if some are not.
    pub(super) spare: Option<usize>,
    /// True if the root key opens, so that at least keys of quorum keyrings are released.
    pub(super) opens: bool,
    /// The kinds of changes that wait until more nodes answer.
    pub(super) waiting: Option<&'static str>,
}

impl Reserve {
    /// Returns `None` for a tenant without a root key.
    pub(super) fn of(state: &TenantState, up: &BTreeSet<NodeId>) -> Option<Self> {
        let committees = committees(state, &Surroundings { up: up.clone(), ..Surroundings::default() });
        let weakest = committees.iter().min_by_key(|committee| committee.spare())?.clone();
        let spare_of = |nodes: BTreeSet<NodeId>| nodes.intersection(up).count().checked_sub(1);
        let terms = state.live_roots().filter(|root| !root.retired).flat_map(|root| &root.hardware);
        let of_root = terms.map(|term| spare_of(state.servers_of(term))).fold(weakest.spare(), Option::min);
        let lessees = state.nodes.values().filter(|placed| placed.lessee).map(|placed| placed.node);
        let spare = if has_leased_keys(state) { of_root.min(spare_of(lessees.collect())) } else { of_root };
        let lacks = |needed: fn(&CommitteeHealth) -> usize| committees.iter().any(|of| of.able < needed(of));
        let waiting = match (lacks(|of| of.votes), lacks(|of| of.changes)) {
            (true, true) => Some("new machines and new rights"),
            (true, false) => Some("new machines"),
            (false, true) => Some("new rights"),
            (false, false) => None,
        };
        Some(Self { weakest, spare, opens: of_root.is_some(), waiting })
    }
}

fn has_leased_keys(state: &TenantState) -> bool {
    state.keyrings.values().any(|keyring| matches!(keyring.class, CustodyClass::Leased { .. }))
}

/// The answer, in sentences of falling importance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) tone: Tone,
    pub(super) headline: String,
    pub(super) second: String,
    pub(super) notes: Vec<String>,
}

impl Verdict {
    fn new(tone: Tone, headline: impl Into<String>, second: impl Into<String>) -> Self {
        Self { tone, headline: headline.into(), second: second.into(), notes: Vec::new() }
    }

    pub(super) fn noting(mut self, note: Option<String>) -> Self {
        self.notes.extend(note);
        self
    }

    /// `conditions` are those that apply to the tenant.
    pub(super) fn of(overview: &Overview<'_>, conditions: &[&Condition]) -> Self {
        let Some(reserve) = Reserve::of(overview.state, &overview.up) else {
            return Self::new(Tone::Quiet, "There are no keys yet.", "An admin first has to create the root key.");
        };
        let down = down(overview);
        let cause = |stops: Stops| {
            let sentence = conditions.iter().find(|condition| condition.stops == Some(stops))?.sentence;
            Some(
                capitalised(
                    &sentence.strip_prefix("it ").map_or(sentence.to_owned(), |rest| format!("this tenant {rest}")),
                ) + ".",
            )
        };
        let mesh_halt = overview.mesh_halt.map(|_| "Operators stopped all key releases.".to_owned());
        let verdict = if let Some(cause) = cause(Stops::All).or(mesh_halt) {
            Self::new(Tone::Bad, "Machines get no keys.", cause)
        } else if !reserve.opens {
            let CommitteeHealth { able, custodians, threshold, .. } = reserve.weakest;
            let cause = match reserve.weakest.spare() {
                None => format!("Too few nodes are up: {able} of {custodians}, and {threshold} are needed."),
                Some(_) => "No node with the hardware security module answers.".to_owned(),
            };
            return Self::without_root(overview, cause, down);
        } else if let Some(cause) = cause(Stops::AfterLeases) {
            return Self::without_root(overview, cause, down);
        } else if let Some(cause) = cause(Stops::Part) {
            Self::new(Tone::Bad, "Some keys are not released.", cause)
        } else if let Some(spare) = reserve.spare {
            return Self::working(spare, reserve.waiting, down);
        } else {
            Self::new(Tone::Bad, "Some keys are not released.", "No node answers that may release leased keys.")
        };
        verdict.noting(down.map(|down| capitalised(&down) + "."))
    }

    fn working(spare: usize, waiting: Option<&str>, down: Option<String>) -> Self {
        let reserve = match spare {
            0 => "The next failure can stop key releases.".to_owned(),
            1 => "One more node can fail.".to_owned(),
            more => format!("{} more nodes can fail.", in_words(more)),
        };
        let verdict = match down {
            Some(down) => {
                Self::new(Tone::Warn, "Machines still get their keys.", format!("{}. {reserve}", capitalised(&down)))
            }
            None => Self::new(if spare == 0 { Tone::Warn } else { Tone::Good }, "Machines get their keys.", reserve),
        };
        let waiting = waiting.map(|what| capitalised(&format!("{what} have to wait until more nodes are up.")));
        verdict.noting(waiting)
    }

    /// Returns the answer while the root key does not open. Nodes release leased keys until their leases end.
    fn without_root(overview: &Overview<'_>, cause: String, down: Option<String>) -> Self {
        let leases = overview.status.leases.iter().filter(|lease| lease.tenant == overview.state.tenant);
        let (headline, leases) = match leases.map(|lease| lease.remaining).max() {
            Some(rest) => (
                "Machines get only some keys, and soon none.",
                Some(format!("This node releases the keys in its memory for another {}.", span(rest))),
            ),
            None => (
                "Machines get no keys.",
                has_leased_keys(overview.state)
                    .then(|| "Other nodes may release the keys in their memory for a while.".to_owned()),
            ),
        };
        let view = down.map(|down| format!("As seen from {}, {down}.", overview.name(&overview.status.node)));
        Self::new(Tone::Bad, headline, cause).noting(view).noting(leases)
    }
}

/// Names the zones or nodes that are down, if there are any.
fn down(overview: &Overview<'_>) -> Option<String> {
    let zones: BTreeMap<&str, Vec<NodeId>> = overview.zones();
    let is_down = |node: &NodeId| !overview.up.contains(node);
    let nodes: Vec<String> =
        zones.values().flatten().filter(|node| is_down(node)).map(|node| overview.name(node)).collect();
    let lost: Vec<(&&str, &Vec<NodeId>)> = zones.iter().filter(|(_, nodes)| nodes.iter().all(is_down)).collect();
    let are_zones = lost.iter().map(|(_, nodes)| nodes.len()).sum::<usize>() == nodes.len();
    let (noun, names) = match are_zones && nodes.len() > lost.len() {
        true => ("zone", lost.iter().map(|(zone, _)| (**zone).to_owned()).collect()),
        false => ("node", nodes),
    };
    match names.len() {
        0 => None,
        1 => Some(format!("{noun} {} is down", list_words(&names))),
        2 | 3 => Some(format!("{noun}s {} are down", list_words(&names))),
        many => Some(format!("{many} {noun}s are down")),
    }
}

fn in_words(number: usize) -> String {
    let words = ["Two", "Three", "Four", "Five", "Six"];
    number
        .checked_sub(2)
        .and_then(|place| words.get(place))
        .map_or_else(|| number.to_string(), |word| (*word).to_owned())
}
