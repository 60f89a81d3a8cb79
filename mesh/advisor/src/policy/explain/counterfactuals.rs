//! Finds the changed facts with which an instance would get a key. It tries changes and evaluates each with the real
//! decision.

use std::collections::BTreeSet;

use keymesh_mesh::evidence::forms::{parts, provider_of, region_of};
use keymesh_mesh::policy::facts::{facts_of, further_of};
use keymesh_mesh::policy::{PolicyRequest, ScopeHeads, evaluate_prepared};
use keymesh_wire::body::InstanceFacts;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::policy::reading::Reading;
use crate::policy::review::{attestable, other_facts};

/// Maximum number of facts that are changed together.
const MAX_CHANGES: usize = 3;
/// Maximum number of decisions for one request.
const MAX_TRIALS: usize = 2000;
/// Maximum number of results.
const MAX_RESULTS: usize = 5;

/// A different value for a fact.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Change {
    /// The fact, by its name in policies.
    pub fact: &'static str,
    /// The value that it needs, with `*` for any text, or `None` if any other value is enough.
    pub to: Option<String>,
}

/// Facts that users choose when they launch a machine.
pub(super) const CHOSEN: &[&str] =
    &["zone", "region", "image", "launched_by", "account", "attested_by", "measured", "spiffe_id"];
pub(super) const ALL: &[&str] = &[
    "zone",
    "region",
    "image",
    "launched_by",
    "account",
    "attested_by",
    "measured",
    "spiffe_id",
    "instance",
    "pending",
];

/// Returns the smallest sets of changes of the facts `among` that turn the answer to a request into `wanted`.
/// `readings` are the rules that can matter.
pub(super) fn find<'r>(
    scopes: &[ScopeHeads<'_>],
    request: &PolicyRequest<'_>,
    readings: impl Iterator<Item = &'r Reading>,
    among: &[&str],
    wanted: bool,
) -> Vec<Vec<Change>> {
    let (changes, target) = (candidates(readings, request.facts, among), request.target());
    let (mut sets, mut trials): (Vec<Vec<usize>>, usize) = (vec![Vec::new()], 0);
    for _ in 0..MAX_CHANGES {
        let (mut found, mut larger) = (Vec::new(), Vec::new());
        for set in &sets {
            let next = set.last().map_or(0, |last| last + 1);
            for place in next..changes.len() {
                if set.iter().any(|other| changes[*other].fact == changes[place].fact) {
                    continue;
                }
                trials += 1;
                if trials > MAX_TRIALS || found.len() == MAX_RESULTS {
                    return most_general(&found);
                }
                let set: Vec<usize> = set.iter().copied().chain([place]).collect();
                let chosen: Vec<Change> = set.iter().map(|place| changes[*place].clone()).collect();
                let is_found = changed(request.facts, &chosen).is_some_and(|facts| {
                    let subject = PolicyRequest { facts: &facts, ..*request }.subject();
                    evaluate_prepared(scopes, request.action, &subject, &target, request.permits()).allowed == wanted
                });
                if is_found {
                    found.push(chosen);
                } else {
                    larger.push(set);
                }
            }
        }
        if !found.is_empty() {
            return most_general(&found);
        }
        sets = larger;
    }
    Vec::new()
}

/// Removes sets that a more general one covers.
fn most_general(sets: &[Vec<Change>]) -> Vec<Vec<Change>> {
    let covers = |one: &[Change], other: &[Change]| {
        let wider =
            |(one, other): (&Change, &Change)| one.fact == other.fact && (one.to.is_none() || one.to == other.to);
        one != other && one.iter().zip(other).all(wider)
    };
    sets.iter().filter(|set| !sets.iter().any(|other| covers(other, set))).cloned().collect()
}

/// Returns candidate changes: each value that a rule compares a fact with, and an arbitrary other value for each fact
/// that a rule reads.
fn candidates<'r>(readings: impl Iterator<Item = &'r Reading>, facts: &InstanceFacts, among: &[&str]) -> Vec<Change> {
    let mut named: BTreeSet<Change> = BTreeSet::new();
    for reading in readings {
        let around = reading.numbers.iter().flat_map(|at| [at.saturating_sub(1), *at, at.saturating_add(1)]);
        let times = around.filter(|at| *at >= 0).map(|at| ("pending".to_owned(), at.to_string()));
        for (fact, value) in reading.values.iter().chain(&reading.patterns).cloned().chain(times) {
            let Some(fact) = ALL.iter().find(|known| **known == fact && among.contains(known)) else { continue };
            named.insert(Change { fact, to: None });
            if attestable(fact, &filled(&value)).is_ok() && value != value_of(facts, fact) {
                named.insert(Change { fact, to: Some(value) });
            }
        }
    }
    named.into_iter().collect()
}

/// Returns a value that matches a pattern.
fn filled(pattern: &str) -> String {
    pattern.replace('*', "1")
}

/// Returns true if a kind of evidence belongs to machines of another provider.
fn belongs_to_other_provider(kind: &str, provider: &str) -> bool {
    kind.split('-').next().and_then(provider_of).is_some_and(|of| of.name != provider)
}

fn value_of(facts: &InstanceFacts, fact: &str) -> String {
    let known = facts_of(facts).into_iter().find(|(known, _)| *known == fact);
    known.map(|(_, value)| value.to_string()).unwrap_or_default()
}

/// Applies the changes and their consequences, or returns `None` if they contradict each other.
fn changed(facts: &InstanceFacts, changes: &[Change]) -> Option<InstanceFacts> {
    let (mut facts, other) = (facts.clone(), other_facts());
    let to = |fact: &str, other: String| {
        let change = changes.iter().find(|change| change.fact == fact)?;
        Some(change.to.as_deref().map_or(other, filled))
    };
    let region = to("region", other.region);
    if let Some(region) = &region {
        facts.region.clone_from(region);
        facts.zone = if facts.provider == "gcp" { format!("gcp/{region}-z") } else { format!("aws/{region}z") };
    }
    if let Some(zone) = to("zone", other.zone) {
        facts.region = region_of(&zone);
        facts.provider = provider_of(&zone).map_or(facts.provider, |provider| provider.name.to_owned());
        facts.zone = zone;
    }
    let account = to("account", other.account);
    if let Some(account) = &account {
        facts.account.clone_from(account);
        facts.instance = format!("{}:{account}:i-0", facts.provider);
    }
    if let Some(instance) = to("instance", other.instance) {
        facts.account = parts(&instance).map(|(_, account, _)| account.to_owned()).unwrap_or_default();
        facts.instance = instance;
    }
    facts.image = to("image", other.image).unwrap_or(facts.image);
    facts.launched_by = to("launched_by", other.launched_by).unwrap_or(facts.launched_by);
    if let Some(pending) = to("pending", "0".to_owned()) {
        facts.pending = WallTime(pending.parse().ok()?);
    }
    let shows = ["attested_by", "measured", "spiffe_id"].map(|fact| to(fact, String::new()));
    if let [Some(_), ..] | [_, Some(_), _] | [.., Some(_)] = &shows {
        let [attested_by, measured, spiffe_id] = shows;
        let mut further = further_of(&facts);
        // An empty value means an instance that does not show this fact.
        match attested_by.as_deref() {
            Some("") => further.attested_by.clear(),
            // A cloud signs evidence only for its own machines.
            Some(kind) if belongs_to_other_provider(kind, &facts.provider) => return None,
            Some(kind) => further.attested_by.push(kind.parse().ok()?),
            None => {}
        }
        match measured {
            Some(none) if none.is_empty() => further.measured.clear(),
            measured => further.measured.extend(measured),
        }
        further.spiffe_id = spiffe_id.filter(|id| !id.is_empty()).or(further.spiffe_id);
        facts.further = Some(further);
    }
    let fits = |wanted: Option<String>, is: &String| wanted.is_none_or(|wanted| wanted == *is);
    (fits(region, &facts.region) && fits(account, &facts.account)).then_some(facts)
}
