//! Pages of instances.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use keymesh_advisor::fleets::former_members;
pub use keymesh_advisor::words::machine;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Claim, Denial, Enrolment, is_same_instance};
use keymesh_wire::entries::{ClaimEntry, DenialStatus, InstanceEntry, InstanceQuery, Page};
use keymesh_wire::error::WireError;
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::spelling;

use super::{beginning, limit};

/// Estimated size in bytes of an instance's entry as JSON, and of each claim in it.
const BYTES: (usize, usize) = (100, 900);

/// Maximum number of wrong characters in an id that still counts as similar.
const MAX_WRONG_CHARACTERS: usize = 2;

/// Returns a page of the instances that match the query. Former members of fleets match only their complete ids.
///
/// # Errors
/// [`Code::Malformed`](keymesh_wire::error::Code::Malformed).
pub fn page(state: &TenantState, query: &InstanceQuery) -> Result<Page<InstanceEntry, String>, WireError> {
    let limit = limit(query.limit)?;
    let agent = query.agent.as_deref().map(|text| beginning(text, PrincipalId::PREFIX)).transpose()?;
    let is_named = |id: &str| {
        query
            .named
            .as_deref()
            .is_none_or(|text| id.eq_ignore_ascii_case(text) || machine(id).eq_ignore_ascii_case(text))
    };
    let is_like = |id: &str| query.like.as_deref().is_none_or(|text| is_spelt_like(id, text));
    let is_claimed = |enrolment: &Enrolment| {
        let by =
            |beginning: &String| enrolment.claims.iter().any(|claim| claim.agent.to_string().starts_with(beginning));
        agent.as_ref().is_none_or(by)
    };
    let entry = |(id, enrolment): (&String, &Arc<Enrolment>)| {
        let is_asked = is_named(id) && is_like(id) && is_claimed(enrolment);
        (id.clone(), is_asked.then(|| entry(state, id, enrolment)))
    };
    let bytes = |entry: &InstanceEntry| BYTES.0 + BYTES.1 * entry.claims.len();
    let is_after = |id: &str| query.after.as_deref().is_none_or(|after| id > after);
    // A complete id needs no search.
    if let Some(known) = query.named.as_ref().and_then(|id| state.enrolments.get_key_value(id)) {
        return Ok(super::page(limit, Some(known).into_iter().filter(|(id, _)| is_after(id)).map(entry), bytes));
    }
    let listed = |found: BTreeMap<String, Arc<Enrolment>>| {
        super::page(limit, found.iter().filter(|(id, _)| is_after(id)).map(entry), bytes)
    };
    if let Some(agent) = agent.as_deref().and_then(|id| PrincipalId::from_text(id).ok()) {
        let former = state.former_claim_of(&agent).map(|claim| claim.facts.instance.clone());
        let ids = state.enrolments_of(&agent).map(|(id, _)| id.to_owned()).chain(former);
        return Ok(listed(ids.filter_map(|id| state.enrolment(&id).map(|enrolment| (id, enrolment))).collect()));
    }
    if let Some(mut found) =
        query.named.as_ref().map(|text| former_members(state, text)).filter(|found| !found.is_empty())
    {
        let namesakes = state.enrolments.iter().filter(|(id, _)| is_named(id));
        found.extend(namesakes.map(|(id, enrolment)| (id.clone(), enrolment.clone())));
        return Ok(listed(found));
    }
    let start = query.after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
    Ok(super::page(limit, state.enrolments.range::<_, String>((start, Bound::Unbounded)).map(entry), bytes))
}

fn standing(denial: &Denial) -> DenialStatus {
    if denial.effective { DenialStatus::Effective } else { DenialStatus::Pending }
}

/// Returns true if a text is an instance's id, or the last part of it, with at most a few wrong characters.
pub fn is_spelt_like(id: &str, text: &str) -> bool {
    spelling::distance(text, id).min(spelling::distance(text, machine(id))) <= MAX_WRONG_CHARACTERS
}

/// Converts an instance of the state to its entry.
pub fn entry(state: &TenantState, id: &str, enrolment: &Enrolment) -> InstanceEntry {
    let claim = |claim: &Arc<Claim>| {
        let holds = |holder: &Arc<Claim>| holder.agent == claim.agent && is_same_instance(&holder.facts, &claim.facts);
        let roots = state.live_roots().filter(|root| enrolment.holders.get(&root.id).is_some_and(holds));
        ClaimEntry {
            agent: claim.agent,
            facts: claim.facts.clone(),
            votes: claim.votes.clone(),
            roots: roots.map(|root| root.id).collect(),
            denial: state.denial_of(&claim.agent, id).as_deref().map(standing),
            forks: state.histories.get(&claim.agent).map(|history| history.forks.clone()).unwrap_or_default(),
            until: claim.until,
        }
    };
    InstanceEntry {
        instance: id.to_owned(),
        bound: !enrolment.holders.is_empty(),
        claims: enrolment.claims.iter().map(claim).collect(),
    }
}
