//! The bindings between agents' keys and instances, for decisions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use keymesh_wire::ids::{PrincipalId, RootId};

use crate::state::TenantState;
use crate::state::tenant::{ByRoot, Claim, Enrolment};

/// The instances that each agent's key is bound to, by root.
pub type Agents = OrdMap<PrincipalId, ByRoot<BoundAgent>>;

/// An agent's key that is bound to an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BoundAgent {
    /// The binding that custodians fixed.
    pub claim: Arc<Claim>,
}

/// Returns the agents of a state. Reuses those of the previous view, except for instances that changed. `before` is the
/// state of that view and its agents.
pub(super) fn renewed(state: &TenantState, before: Option<(&TenantState, &Agents)>) -> Agents {
    let (mut agents, known) = match before {
        Some((known, agents)) => (agents.clone(), known.enrolments.clone()),
        None => (Agents::new(), OrdMap::new()),
    };
    let mut changed: BTreeSet<PrincipalId> = BTreeSet::new();
    let mut note = |enrolment: &Enrolment| changed.extend(enrolment.holders.values().map(|claim| claim.agent));
    for difference in known.diff(&state.enrolments) {
        match difference {
            DiffItem::Add(_, enrolment) | DiffItem::Remove(_, enrolment) => note(enrolment),
            DiffItem::Update { old: (_, old), new: (_, new) } => {
                note(old);
                note(new);
            }
        }
    }
    for agent in changed {
        let bound = bound(state, &agent);
        if bound.is_empty() {
            agents.remove(&agent);
        } else {
            agents.insert(agent, bound);
        }
    }
    agents
}

/// Returns the instance that an agent's key is bound to, by root.
fn bound(state: &TenantState, agent: &PrincipalId) -> ByRoot<BoundAgent> {
    let mut claims: BTreeMap<RootId, Vec<&Arc<Claim>>> = BTreeMap::new();
    for (root, claim) in state.enrolments_of(agent).flat_map(|(_, enrolment)| enrolment.holders.iter()) {
        if claim.agent == *agent {
            claims.entry(*root).or_default().push(claim);
        }
    }
    // An admin must decide about a key on two machines (I9). Revoking one machine must not give the key to the other.
    let single = claims.into_iter().filter_map(|(root, claims)| match claims.as_slice() {
        [claim] => Some((root, BoundAgent { claim: Arc::clone(claim) })),
        _ => None,
    });
    single.collect()
}
