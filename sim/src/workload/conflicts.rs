//! Concurrent contradictions: two users sign conflicting statements at different nodes, and neither has seen the
//! other's. Rules decide which one wins, not time.

use keymesh_wire::body::{
    Body, EditOp, KeyState, KeyStateChange, NewNamespace, NewPolicy, Placement, Role, RoleRevocation, Scope,
};

use super::people::{Author, CLOSED, ELSEWHERE, NAMES, role_given};
use super::{FollowUp, Run};
use crate::draw;
use crate::fixture::POLICY;

impl Run {
    /// Submits two conflicting statements, one to this node and one to another.
    pub(super) fn contradict(&mut self, tenant: usize, node: usize) {
        let others: Vec<usize> = self.holders(tenant).into_iter().filter(|other| *other != node).collect();
        if others.is_empty() {
            return;
        }
        let other = others[self.place(others.len())];
        let Some((one, another)) = self.conflicting_bodies(tenant, node) else { return };
        self.count("quarrels");
        self.world.describe_act(|| {
            format!("{} at n{} and {} at n{} at once", one.kind(), node + 1, another.kind(), other + 1)
        });
        let swap = draw::chance(&mut self.world.rng, 500);
        let (first, second) = if swap { (another, one) } else { (one, another) };
        for (node, body) in [(node, first), (other, second)] {
            // The removed admin signs alone.
            let removed = matches!(body, Body::CreateNamespace(_));
            let voice = Author { first: if removed { 2 } else { 0 }, together: !removed };
            self.submit_by(tenant, node, voice, &body, Vec::new(), FollowUp::Nothing);
            if let Body::SetPolicy(NewPolicy { scope: Scope::Keyring(keyring), .. }) = body {
                // Request a key after both nodes have received both policies.
                let key = self.tenants[tenant].keys.iter().find(|known| known.keyring == keyring && known.leased);
                if let Some(key) = key.map(|known| known.key).filter(|_| node == other) {
                    self.pass(2_000);
                    self.release_at(tenant, node, 0, key);
                    self.release_at(tenant, node, 2, key);
                }
            }
        }
    }

    fn conflicting_bodies(&mut self, tenant: usize, node: usize) -> Option<(Body, Body)> {
        let principal = self.tenants[tenant].agents[0].id();
        let scope = Scope::Tenant;
        let role = Role::Auditor;
        Some(match self.place(6) {
            0 => (
                role_given(self.state(node, tenant), principal, "lea", role, scope),
                Body::RevokeGrant(RoleRevocation { principal, role, scope }),
            ),
            1 => {
                // Not one of the first keys, so that agents can be served in the end.
                let known = self.tenants[tenant].keys.get(4)?.clone();
                self.state(node, tenant)?.keys.get(&known.key)?;
                let change = |state| {
                    Body::SetKeyState(KeyStateChange {
                        key: known.key,
                        keyring: known.keyring,
                        state,
                        is_unused: false,
                    })
                };
                let pairs = [
                    (KeyState::Suspended, KeyState::Deactivated),
                    (KeyState::Compromised, KeyState::Deactivated),
                    (KeyState::Suspended, KeyState::Compromised),
                ];
                let (one, another) = pairs[self.place(pairs.len())];
                (change(one), change(another))
            }
            2 | 3 => {
                // A keyring with a key, but not the first one, so that agents can be served in the end.
                let keys = &self.tenants[tenant].keys;
                let first = keys.iter().find(|known| known.leased)?.keyring;
                let keyring = keys.iter().find(|known| known.leased && known.keyring != first)?.keyring;
                self.state(node, tenant)?.keyrings.get(&keyring)?;
                let policy =
                    |text: &str| Body::SetPolicy(NewPolicy { scope: Scope::Keyring(keyring), text: text.to_owned() });
                let texts = [CLOSED, ELSEWHERE, ELSEWHERE];
                (policy(POLICY), policy(texts[self.place(texts.len())]))
            }
            4 => {
                let removed = self.tenants[tenant].admins.get(2)?.identity.principal();
                let namespace = NewNamespace { parent: None, name: NAMES[self.place(NAMES.len())].to_owned() };
                (Body::RemoveAdmin(removed), Body::CreateNamespace(namespace))
            }
            _ => {
                let value = format!("at {}", self.world.at());
                let path = vec!["contact".to_owned()];
                if self.place(2) == 0 {
                    (
                        Body::Edit(vec![EditOp::Put { path: path.clone(), value }]),
                        Body::Edit(vec![EditOp::Delete { path }]),
                    )
                } else {
                    let place = (1..self.world.size()).rev().find(|place| self.is_dispensable(tenant, *place))?;
                    self.tenants[tenant].displaced.insert(place);
                    let placement = Placement { lessee: true, ..self.world.node(place).placement() };
                    (Body::PlaceNode(placement), Body::DisplaceNode(self.world.node(place).id()))
                }
            }
        })
    }
}
