//! Machines own keys: launchers create keys for them, and admins assign these to others, also concurrently.

use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Body, NewPolicy, Owner, OwnerChange, Role, Scope};

use super::people::{Author, role_given};
use super::{FollowUp, KnownKey, Run};
use crate::people::Creator;

/// A policy that permits each key to its owner.
pub(crate) const OWNERS: &str = "permit(principal, action, resource) when { context.owns };";

impl Run {
    /// Creates a key for a machine and assigns it to others. All machines request it after each change.
    pub(super) fn assign_key(&mut self, tenant: usize, node: usize) {
        let Some(state) = self.state(node, tenant).filter(|state| state.has(Rule::KEYS_HAVE_OWNERS)) else { return };
        let keyring = self.tenants[tenant].keyrings.first().filter(|ring| state.keyrings.contains_key(&ring.id));
        let Some(scope) = keyring.map(|keyring| Scope::Keyring(keyring.id)) else { return };
        let launcher = self.tenants[tenant].launcher.identity.principal();
        let role = role_given(Some(state), launcher, "deploy", Role::KeyMaker, scope);
        let all = Author { first: 0, together: true };
        if !state.policies.contains_key(&scope) || !state.holds(&launcher, Role::KeyMaker, scope) {
            for body in [Body::SetPolicy(NewPolicy { scope, text: OWNERS.to_owned() }), role] {
                self.submit_by(tenant, node, all, &body, Vec::new(), FollowUp::Nothing);
            }
            self.pass(1_000);
        }
        let key = self.create_owned_key(tenant, node).or_else(|| self.key_at(tenant, node));
        let Some(key) = key.filter(|key| key.leased) else { return };
        for assignments in [0, 1 + self.place(2), 0] {
            for _ in 0..assignments {
                let Some(node) = self.holder(tenant) else { return };
                let machine = self.some_machine(tenant);
                let owner = (self.place(6) > 0).then_some(machine);
                self.say(
                    tenant,
                    node,
                    &Body::SetOwner(OwnerChange { key: key.key, owner }),
                    Vec::new(),
                    FollowUp::Nothing,
                );
            }
            self.pass(if assignments == 0 { 1_000 } else { 20 });
            for agent in 0..self.tenants[tenant].agents.len() {
                let Some(node) = self.holder(tenant) else { return };
                self.release_at(tenant, node, agent, key.key);
            }
        }
    }

    /// Lets the launcher create a key in the first keyring. Returns it if the node accepted it.
    fn create_owned_key(&mut self, tenant: usize, node: usize) -> Option<KnownKey> {
        let (data, owner) = (self.fresh(), self.some_machine(tenant));
        let view = self.world.node(node).view().filter(|_| self.knows_root(node, tenant))?.clone();
        let (tenancy, name) = (&self.tenants[tenant], format!("disk-{}", self.world.at()));
        let keyring = tenancy.keyrings[0];
        self.state(node, tenant)?.keyrings.get(&keyring.id)?;
        let maker = Creator { signer: &tenancy.launcher, mesh: self.mesh, tenant: tenancy.id, root: tenancy.root? };
        let mut made = maker.key(&view, keyring.id, &name, &data, &mut self.world.rng);
        if let Body::CreateKey(new) = &mut made.body {
            new.owner = Some(Box::new(owner));
        }
        self.world.plant_key(&made, &data);
        let key = KnownKey { key: made.id, keyring: keyring.id, leased: keyring.leased, data: vec![data] };
        let statements = self.world.sign_together(node, tenancy.document(), &[&tenancy.launcher], &made.body);
        self.submit_statements(node, &statements, made.blobs.clone(), made.body.kind(), FollowUp::Key { tenant, key });
        self.tenants[tenant].made.insert(made.id, (statements, made.blobs));
        self.pass(250);
        self.tenants[tenant].keys.iter().find(|known| known.key == made.id).cloned()
    }

    /// Draws a machine, sometimes with another launcher than its own.
    fn some_machine(&mut self, tenant: usize) -> Owner {
        let agent = self.place(self.tenants[tenant].agents.len());
        let launcher = if self.place(6) == 0 { "lead" } else { "deploy" };
        Owner { instance: self.tenants[tenant].agents[agent].instance.name(), launcher: launcher.to_owned() }
    }
}
