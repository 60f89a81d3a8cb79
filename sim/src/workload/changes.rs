//! Changes with several steps. There are few different ones, so that equal and rival changes meet.

use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Body, ChangeProposal, NewPolicy, NewRoles, Quota, Role, RoleRevocation, Scope, Step};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

use super::people::FAULTY;
use super::{FollowUp, Run};
use crate::draw;
use crate::fixture::POLICY;
use crate::node::EPOCH;

impl Run {
    /// Returns true if the tenant's rules know changes, as this node sees it.
    pub(super) fn has_changes(&self, tenant: usize, node: usize) -> bool {
        self.state(node, tenant).is_some_and(|state| state.has(Rule::CHANGES_APPLY_TOGETHER))
    }

    /// Lets several admins propose a change, at different nodes. The next one often wants the same.
    pub(super) fn propose_change(&mut self, tenant: usize, node: usize) {
        let (mut steps, mut node) = (self.draw_steps(tenant), node);
        for _ in 0..=self.place(3) {
            let admin = self.place(self.tenants[tenant].admins.len());
            let is_endorsed = draw::chance(&mut self.world.rng, 300);
            if let Some(statements) = self.sign_change((tenant, node), admin, &steps, is_endorsed) {
                self.submit_statements(node, &statements, Vec::new(), ChangeProposal::KIND, FollowUp::Nothing);
            }
            node = self.holder(tenant).filter(|other| self.has_changes(tenant, *other)).unwrap_or(node);
            if draw::chance(&mut self.world.rng, 300) {
                steps = self.draw_steps(tenant);
            }
        }
    }

    fn draw_steps(&mut self, tenant: usize) -> Vec<Body> {
        let (principal, role, scope) = (self.tenants[tenant].agents[0].id(), Role::Auditor, Scope::Tenant);
        let mut steps = vec![match self.place(2) {
            0 => Body::AssignRoles(NewRoles { principal, name: "lea".into(), scope, roles: vec![role], until: None }),
            _ => Body::RevokeGrant(RoleRevocation { principal, role, scope }),
        }];
        if self.place(2) == 0 {
            steps.push(Body::SetQuota(Quota { scope, keys: Some(1 << 20) }));
        }
        // The tenant's own policy and that of its first keyring stay, so that agents can be served in the end.
        if let Some(keyring) = self.tenants[tenant].keyrings.get(1).map(|keyring| keyring.id) {
            let text = [POLICY, FAULTY][self.place(2)].to_owned();
            steps.push(Body::SetPolicy(NewPolicy { scope: Scope::Keyring(keyring), text }));
        }
        steps.sort_by_key(Body::step_target);
        steps
    }

    /// Signs a change on the last block that a node has, with the endorsements of all other admins if it `is_endorsed`.
    fn sign_change(
        &self,
        (tenant, node): (usize, usize),
        admin: usize,
        steps: &[Body],
        is_endorsed: bool,
    ) -> Option<Vec<CheckedStatement>> {
        let (tenancy, time) = (&self.tenants[tenant], WallTime(EPOCH + self.world.at()));
        let (author, document) = (&tenancy.admins[admin], self.world.document(node, tenancy.document())?);
        let mut last = document.blocks().last()?.proposal;
        let mut parents = [document.graph().parents_for(&author.identity.principal()), vec![last]].concat();
        parents.drain(..parents.len().saturating_sub(keymesh_wire::limits::PARENTS));
        let mut statements = Vec::new();
        for place in 0..=steps.len() {
            let body = match steps.get(place) {
                Some(step) => Body::Step(Step::new(last, step.clone())),
                None => Body::ProposeChange(ChangeProposal::new(last, None)),
            };
            statements.push(author.sign_at(Some(document.id()), parents, time, &body));
            last = statements[place].id();
            parents = vec![last];
        }
        let others = tenancy.admins.iter().enumerate().filter(|(other, _)| is_endorsed && *other != admin);
        statements.extend(
            others.map(|(_, other)| other.sign_at(Some(document.id()), vec![last], time, &Body::Endorse(last))),
        );
        Some(statements)
    }
}
