//! Places a tenant on nodes that were just admitted, and advises on their shares.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::planner::LayoutChange;
use keymesh_advisor::root_options;
use keymesh_advisor::words::default_faults;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::layout::lone_provider;
use keymesh_wire::body::{Body, CommitteeSpec, NodeCard, Placement, RootSpec};
use keymesh_wire::ids::NodeId;
use keymesh_wire::quorum::majority;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::session::change_set::ChangeSet;
use crate::session::committee;
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::tenant::placement::{placement, send_placements};
use crate::text::format::list_words;

/// The result of [`place`].
#[derive(Debug)]
pub struct Placing {
    /// Absent if the tenant is on all of the nodes, or the user is not its admin.
    pub plan: Option<Plan>,
    /// What to do next.
    pub advice: Option<String>,
}

/// Places the selected tenant on the nodes if the user is its admin.
pub fn place(env: &Env, cards: Vec<NodeCard>) -> Result<Placing, AdminError> {
    let mut changes = match ChangeSet::on_tenant(env) {
        Ok(changes) if changes.held.tenant().is_admin(&changes.signer.principal()) => changes,
        Err(error) if !error.is_denied() => return Err(error),
        Ok(_) | Err(_) => {
            let advice = "To use a node, an admin of a tenant runs: keymesh tenant place NODE";
            return Ok(Placing { plan: None, advice: Some(advice.to_owned()) });
        }
    };
    let tenant = changes.held.tenant();
    let advice = shares_advice(env, tenant, &cards);
    let new: Vec<&NodeCard> = cards.iter().filter(|card| !tenant.nodes.contains_key(&card.node)).collect();
    if new.is_empty() {
        return Ok(Placing { plan: None, advice });
    }
    let nodes = list_words(&new.iter().map(|card| format!("{} in {}", card.name, card.zone)).collect::<Vec<_>>());
    let what = format!("place tenant {} on {nodes}", tenant.name);
    new.iter().try_for_each(|card| changes.add(env, &Body::PlaceNode(placement(card, true))).map(drop))?;
    let draft =
        Draft::of(env, changes).warn(vec![format!("{what}. Root there can then read the keys of leased keyrings.")]);
    let plan = draft
        .then(move |env, changes| Ok(send_placements(env, changes, &cards)?.outcome(format!("proposed to {what}"))));
    Ok(Placing { plan: Some(plan), advice })
}

/// Explains how the nodes become custodians, or why they should not. Returns `None` if they are.
fn shares_advice(env: &Env, tenant: &TenantState, cards: &[NodeCard]) -> Option<String> {
    let root = tenant.live_roots().find(|root| root.replaced_by.is_none())?;
    let new: Vec<&NodeCard> = cards.iter().filter(|card| !root.has_custodian(&card.node)).collect();
    if new.is_empty() {
        return None;
    }
    let mut placed = tenant.nodes.clone();
    new.iter().for_each(|card| _ = placed.entry(card.node).or_insert_with(|| placement(card, true)));
    let names = new.iter().fold(principal_names(env, tenant), |names, card| names.with(card.node, card.name.clone()));
    let new: Vec<NodeId> = new.iter().map(|card| card.node).collect();
    let who = list_words(&names.list(&new));
    let command = match &root.committees[..] {
        [only] => match larger_committee(&only.spec, &new, &placed, &tenant.accepted_providers) {
            Ok(spec) => {
                format!("--to \"{}\" --wait{}", committee::text_of(&spec, &names), root_options::of(tenant, root, 0))
            }
            Err(why) => {
                return Some(format!(
                    "Keep the shares of the root key where they are until you have nodes elsewhere. A layout with {who} \
                     would be weaker: {why}"
                ));
            }
        },
        _ => "--help".to_owned(),
    };
    Some(format!("To give {who} a share of the root key, too: keymesh root reshare {command}"))
}

/// Returns a committee with the `new` nodes that survives as much as the `old` one, or what speaks against the usual one.
fn larger_committee(
    old: &CommitteeSpec,
    new: &[NodeId],
    placed: &BTreeMap<NodeId, Placement>,
    accepted: &BTreeSet<String>,
) -> Result<CommitteeSpec, String> {
    let members = [&old.members, new].concat();
    let threshold = u8::try_from(majority(members.len())).unwrap_or(u8::MAX).max(old.threshold);
    let spec = CommitteeSpec { threshold, faults: default_faults(members.len()).max(old.faults), members };
    let after = RootSpec::from(vec![spec.clone()]);
    let weaknesses = LayoutChange::of(std::slice::from_ref(old), &after.committees, placed).weaknesses();
    let lone = lone_provider(&after, placed, accepted).map(|lone| lone.to_string());
    lone.or(weaknesses.into_iter().next()).map_or(Ok(spec), Err)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::values::node_card;

    #[test]
    fn only_a_committee_that_is_not_weaker_is_advised() {
        let advised = |providers: &[&str]| {
            let place = |(number, provider): (u8, &&str)| {
                let (zone, provider) = (format!("{provider}/{number}"), (*provider).to_owned());
                let card = NodeCard { zone, provider, ..node_card(number) };
                (card.node, placement(&card, true))
            };
            let placed: BTreeMap<NodeId, Placement> =
                (1..).zip(["aws", "gcp", "azure"].iter().chain(providers)).map(place).collect();
            let nodes: Vec<NodeId> = placed.keys().copied().collect();
            let old = CommitteeSpec { members: nodes[..3].to_vec(), threshold: 2, faults: 0 };
            let spec = larger_committee(&old, &nodes[3..], &placed, &BTreeSet::new());
            spec.ok().map(|spec| (spec.threshold, spec.members.len()))
        };
        assert_eq!(advised(&["ovh"]), Some((3, 4)));
        assert_eq!(advised(&["ovh", "hetzner"]), Some((3, 5)));
        assert_eq!(advised(&["azure"]), None, "the root would be lost with azure");
        assert_eq!(advised(&["azure", "azure"]), None, "azure could open it alone");
    }
}
