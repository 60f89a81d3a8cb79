//! The overview's answer: whether machines get their keys, and how much more can fail.

use std::collections::BTreeMap;

use keymesh_advisor::conditions::list::PARTLY_HALTED;
use keymesh_advisor::conditions::{Condition, Stops};
use keymesh_advisor::situation::{Operation, Part, Situation};
use keymesh_wire::ids::NodeId;
use keymesh_wire::printable::list_words;

use super::Overview;
use crate::doors::console::parts::{Tone, capitalised, span};

/// The answer, in sentences of falling importance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) tone: Tone,
    pub(super) headline: String,
    pub(super) second: String,
    pub(super) notes: Vec<String>,
}

impl Answer {
    fn new(tone: Tone, headline: impl Into<String>, second: impl Into<String>) -> Self {
        Self { tone, headline: headline.into(), second: second.into(), notes: Vec::new() }
    }

    pub(super) fn noting(mut self, note: Option<String>) -> Self {
        self.notes.extend(note);
        self
    }

    /// `conditions` are those that apply to the tenant.
    pub(super) fn of(overview: &Overview<'_>, conditions: &[&Condition]) -> Self {
        let (situation, down) = (overview.situation, down(overview));
        if situation.roots().is_empty() {
            return Self::new(Tone::Quiet, "There are no keys yet.", "An admin first has to create the root key.");
        }
        let worst = conditions.iter().rev().filter(|one| one.stops.is_some()).max_by_key(|one| one.stops);
        let sentence = worst.map_or("", |worst| worst.sentence);
        let cause = capitalised(
            &sentence.strip_prefix("it ").map_or(sentence.to_owned(), |rest| format!("this tenant {rest}")),
        ) + ".";
        let is_halted_elsewhere = !overview.state.halts.iter().any(|(_, halt)| halt.is_active(overview.now))
            && conditions.iter().all(|one| one.stops.is_none() || one.code == PARTLY_HALTED);
        let answer = match worst.and_then(|worst| worst.stops) {
            Some(Stops::All) => Self::new(Tone::Bad, "Machines get no keys.", cause),
            _ if overview.mesh_halt.is_some() => {
                Self::new(Tone::Bad, "Machines get no keys.", "Operators stopped all key releases.")
            }
            Some(Stops::AfterLeases) => return Self::without_root(overview, too_few(situation).unwrap_or(cause), down),
            // The visitor's roles show no halt, so it is in another namespace.
            Some(Stops::Part) if is_halted_elsewhere => {
                Self::new(Tone::Warn, "Some keys of other namespaces are not released.", cause)
            }
            Some(Stops::Part) => Self::new(Tone::Bad, "Some keys are not released.", cause),
            // A visitor who sees a part of the tenant gets only the conditions that have lasted for some seconds.
            None => {
                match situation.releases().map(|release| (situation.spare(release), release)).min_by_key(|one| one.0) {
                    Some((Some(spare), _)) => return Self::working(spare, waiting(situation), down),
                    Some((None, release)) => {
                        Self::new(Tone::Bad, "Some keys are not released.", capitalised(release.stop()) + ".")
                    }
                    None => unreachable!("every tenant has quorum releases"),
                }
            }
        };
        answer.noting(down.map(|down| capitalised(&down) + "."))
    }

    fn working(spare: usize, waiting: Option<&str>, down: Option<String>) -> Self {
        let reserve = match spare {
            0 => "The next failure can stop key releases.".to_owned(),
            1 => "One more node can fail.".to_owned(),
            more => format!("{} more nodes can fail.", in_words(more)),
        };
        let answer = match down {
            Some(down) => {
                Self::new(Tone::Warn, "Machines still get their keys.", format!("{}. {reserve}", capitalised(&down)))
            }
            None => Self::new(if spare == 0 { Tone::Warn } else { Tone::Good }, "Machines get their keys.", reserve),
        };
        let waiting = waiting.map(|what| capitalised(&format!("{what} have to wait until more nodes are up.")));
        answer.noting(waiting)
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
                overview
                    .situation
                    .keys
                    .has_leased
                    .then(|| "Other nodes may release the keys in their memory for a while.".to_owned()),
            ),
        };
        let view = down.map(|down| format!("As seen from {}, {down}.", overview.name(&overview.status.node)));
        Self::new(Tone::Bad, headline, cause).noting(view).noting(leases)
    }
}

/// Counts the custodians of a committee that does not open.
fn too_few(situation: &Situation) -> Option<String> {
    let need = situation.shortfall(Operation::BlindRelease)?;
    let Part::Committee(root, place) = need.part else { return None };
    let (all, is_frozen) = (root.committees[place].members.len(), root.committees[place].is_frozen);
    (!is_frozen).then(|| format!("Too few nodes are up: {} of {all}, and {} are needed.", need.able, need.needed))
}

/// Names the kinds of changes that wait until more nodes answer.
pub(super) fn waiting(situation: &Situation) -> Option<&'static str> {
    match [Operation::Enrolment, Operation::RightsChange].map(|change| situation.shortfall(change).is_some()) {
        [true, true] => Some("new machines and new rights"),
        [true, false] => Some("new machines"),
        [false, true] => Some("new rights"),
        [false, false] => None,
    }
}

/// Names the zones or nodes that are down, if there are any.
fn down(overview: &Overview<'_>) -> Option<String> {
    let zones: BTreeMap<&str, Vec<NodeId>> = overview.zones();
    let is_down = |node: &NodeId| !overview.serves(node);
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
