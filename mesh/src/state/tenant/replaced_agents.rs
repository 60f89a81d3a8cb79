//! The admins' consent that a new agent takes the instance of a revoked one.
//!
//! Owners and permits name instances, so the new agent gets all keys of the old one. One admin can revoke an agent and sign a
//! ticket, so custodians vote for the new one only with the endorsements that an assignment of these keys would need.

use std::collections::BTreeSet;

use keymesh_wire::body::Body;
use keymesh_wire::ids::PrincipalId;

use super::TenantState;
use super::enrolments::RevocationStatus;
use crate::state::authority::Rule;
use crate::state::graph::{Graph, Index};

impl TenantState {
    /// Returns the revoked agents of an instance to whose replacement the admins have yet to agree.
    pub fn agents_to_replace(&self, instance: &str) -> BTreeSet<PrincipalId> {
        let enrolment =
            self.enrolment(instance).filter(|_| self.needs_endorsements_under(Rule::NEW_AGENTS_NEED_ENDORSEMENTS));
        let waits = |agent: &PrincipalId| {
            self.revocation_status(*agent) == RevocationStatus::Revoked
                && !self.replaced_agents.contains(&(instance.to_owned(), *agent))
        };
        enrolment.iter().flat_map(|known| &known.claims).map(|claim| claim.agent).filter(waits).collect()
    }

    pub(super) fn fold_replaced_agents(&mut self, graph: &Graph, valid: &[Index]) {
        self.replaced_agents.clear();
        for index in valid {
            if let Some(Body::ReplaceAgents(old)) = graph.entries()[*index].statement.body() {
                self.replaced_agents.extend(old.agents.iter().map(|agent| (old.instance.clone(), *agent)));
            }
        }
    }
}
