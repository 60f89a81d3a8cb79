//! Sequences that random acts seldom complete, because each step needs the previous one.
//!
//! They happen in the first tenant after the mesh has recovered, while Byzantine nodes still attack. All that they turn on stays on
//! during the disasters. They draw from a separate stream, so the run before them is the same as without them.

use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{
    Body, Deactivations, KeyState, KeyStateChange, MaxAge, Named, Quota, Renaming, Role, RoleRevocation, Scope,
};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::Millis;

use super::Run;
use super::disasters::{Step, TENANT};
use super::people::{YEARS, backup_requirement, role_given};
use crate::people::Signer;
use crate::{draw, scenario};

/// The number of the first act's stream, after the streams of disasters.
const STREAM: u64 = 1 << 33;
/// The shortest period of automatic refreshes with which a disk moves. A move takes a quarter of an hour, and each epoch slows the run.
const SHORTEST_REFRESH: Millis = Millis::seconds(180);

/// An act through a node.
type Act = fn(&mut Run, usize) -> Step;

/// Each act with its probability in 1,000.
const ACTS: [(&str, u64, Act); 13] = [
    ("settings change", 700, Run::change_settings),
    ("a deactivation is undone", 700, Run::undo_deactivation),
    ("an admin is suspended briefly", 700, Run::suspend_briefly),
    ("holders do a drill", 700, |run, node| {
        run.recovery(TENANT, node);
        Ok(())
    }),
    ("masks are turned on", 500, Run::use_masks),
    ("the root is replaced", 400, Run::replace_root),
    ("a key is lent", 700, Run::lend_disk),
    ("a proof is waived", 700, Run::waive_proof),
    ("an unused key is wanted", 700, Run::want_unused_key),
    ("a disk moves", 700, |run, node| {
        if run.world.refresh_after.is_some_and(|period| period < SHORTEST_REFRESH) {
            return Ok(());
        }
        let lists = draw::chance(&mut run.world.rng, 500);
        run.move_disk(node, lists)
    }),
    ("agents are copied and replaced", 700, Run::copy_and_replace_agents),
    ("a key is destroyed", 700, |run, node| {
        run.destroy_yesterday(TENANT, node);
        Ok(())
    }),
    ("a proposal is withdrawn", 700, Run::withdraw_proposal),
];

impl Run {
    /// Lets most of the rare acts happen in random order, if the scenario has them.
    pub(crate) fn rare_acts(&mut self) {
        if self.scenario.rare_acts {
            self.do_rare_acts().unwrap_or_else(|violation| self.world.violation(violation));
        }
    }

    fn do_rare_acts(&mut self) -> Step {
        let mut rng = self.stream(STREAM);
        for number in scenario::some_of(&Vec::from_iter(0..ACTS.len()), ACTS.len(), &mut rng) {
            let (name, probability, act) = ACTS[number];
            if !draw::chance(&mut rng, probability) || !self.world.violations().is_empty() {
                continue;
            }
            self.world.rng = self.stream(STREAM + 1 + number as u64);
            let Some(node) = self.prepare()? else {
                self.count("rare acts left out, because too few can decide");
                return Ok(());
            };
            self.world.trace.note(self.world.at(), format!("rare act, if possible: {name}"));
            act(self, node)?;
            self.pass(2_000);
            self.world.check_states();
        }
        // An erasure is announced a day after its order, and final an hour later. No disaster may follow, because the checks assume
        // that daily limits never reset.
        if self.scenario.disasters.is_empty() && self.world.violations().is_empty() {
            self.world.trace.note(self.world.at(), "all nodes sleep for a day");
            self.sleep(25 * 3_600_000);
            self.pass(30_000);
            self.world.check_states();
            self.cancel_late()?;
            self.sleep(3_600_000);
            self.pass(90_000);
            self.world.check_states();
        }
        Ok(())
    }

    /// Sometimes cancels an erasure after an outage that has outlasted its deadline. At level 7, that still saves the key.
    fn cancel_late(&mut self) -> Step {
        let Some(node) = self.prepare()?.filter(|_| draw::chance(&mut self.world.rng, 500)) else { return Ok(()) };
        let state = self.tenant_at(node)?;
        let mut waiting = state.destroyed().filter(|(_, key)| !state.is_erased(key, state.last_block));
        let Some((key, _)) = waiting.next().filter(|_| state.has(Rule::BLOCKS_DECIDE_ERASURES)) else { return Ok(()) };
        let (key, document) = (*key, self.document());
        let held = self.world.node(node).replica().and_then(|replica| replica.document(&document));
        let statements = held.into_iter().flat_map(|held| held.graph().entries().iter().map(|entry| &entry.statement));
        let orders = statements.filter(|one| one.body().and_then(Body::erased_key) == Some(key));
        let lift = Body::Lift(orders.map(CheckedStatement::id).collect());
        drop(waiting);
        self.decide(node, document, &lift)?;
        self.count("erasures cancelled after their deadline");
        self.wait_for_tenant(node, "a cancelled key returns", |state| {
            state.keys.get(&key).is_some_and(|key| key.state != KeyState::Destroyed)
        })
    }

    /// Sets limits that no run reaches, requires backups and several endorsements, accepts a provider, and renames a namespace.
    fn change_settings(&mut self, node: usize) -> Step {
        let (scope, object) = (Scope::Tenant, Named::Namespace(self.tenants[TENANT].namespaces[0]));
        let bodies = [
            Body::SetQuota(Quota { scope, keys: Some(1 << 20) }),
            Body::SetMaxAge(MaxAge { scope, age: Some(YEARS) }),
            Body::RequireBackup(Some(backup_requirement())),
            Body::AcceptProvider(self.world.node(node).card.provider.clone()),
            Body::SetEndorsements(self.tenant_at(node)?.endorsements.max(2)),
            Body::SetName(Renaming { object, name: "billing".into() }),
        ];
        bodies.iter().try_for_each(|body| self.decide(node, self.document(), body).map(drop))?;
        // A waiver asks for no block, so this cannot wait until it is final.
        let (document, waiver) =
            (self.document(), Body::WaiveBackup(Some(self.world.time().plus(Millis::seconds(60)))));
        if self.tenant_at(node)?.is_in_use(&waiver) {
            let statements = self.world.sign_together(node, document, &self.signers(node, document), &waiver);
            self.submit_all(node, &statements)?;
        }
        Ok(())
    }

    /// Lets a user deactivate a key. The admins then revoke the user's role, and make the key active again.
    fn undo_deactivation(&mut self, node: usize) -> Step {
        let state = self.tenant_at(node)?;
        let mut keys = self.tenants[TENANT].keys.iter().map(|known| (known.key, known.keyring));
        let active = keys.find(|(key, _)| state.keys.get(key).is_some_and(|key| key.state == KeyState::Active));
        let Some((key, keyring)) = active else { return Ok(()) };
        let (user, document) = (Signer::new("max", &mut self.world.rng), self.document());
        let (principal, role, scope) = (user.identity.principal(), Role::KeyMaker, Scope::Keyring(keyring));
        self.decide(node, document, &role_given(self.state(node, TENANT), principal, user.name, role, scope))?;
        let body = Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Deactivated, is_unused: false });
        let deactivation = self.settle(node, document, &self.world.sign_together(node, document, &[&user], &body))?;
        self.decide_alone(node, &Body::RevokeGrant(RoleRevocation { principal, role, scope }))?;
        self.decide(node, document, &Body::UndoDeactivations(Deactivations::new(principal, vec![deactivation])))?;
        self.decide(node, document, &Body::Lift(vec![deactivation]))?;
        match self.tenant_at(node)?.keys.get(&key).map(|key| key.state) {
            Some(KeyState::Active) => Ok(()),
            other => Err(format!("I11: {key} is {other:?} after the admins undid its deactivation")),
        }
    }

    /// Lets an admin prepare the removal of another one, and suspend it if the others are enough to lift that again.
    fn suspend_briefly(&mut self, node: usize) -> Step {
        // Only clients read the number.
        self.submit_all(node, &self.sign_alone(node, &Body::CountAdditions(0)))?;
        let (state, signers) = (self.tenant_at(node)?, self.signers(node, self.document()));
        let others = signers.len() - 1;
        if 2 * others > state.admins.len() && others >= usize::from(state.endorsements) {
            let suspect = signers[others].identity.principal();
            self.decide_alone(node, &Body::SuspendAdmin(suspect))?;
            self.decide(node, self.document(), &Body::LiftSuspension(suspect))?;
        }
        Ok(())
    }

    /// Lets an admin propose a change that needs others, and withdraw it.
    fn withdraw_proposal(&mut self, node: usize) -> Step {
        let state = self.tenant_at(node)?;
        if state.admins.len() < 2 {
            return Ok(());
        }
        let proposal = self.sign_alone(node, &Body::SetEndorsements(state.endorsements));
        self.submit_all(node, &proposal)?;
        // This acts at once, so no block has to follow.
        self.submit_all(node, &self.sign_alone(node, &Body::Withdraw(proposal[0].id())))
    }

    /// Lets admins accept a copied machine, and replace a lost agent.
    fn copy_and_replace_agents(&mut self, _node: usize) -> Step {
        for act in [Self::copy_disk, Self::accept, Self::lose_key] {
            act(self, TENANT);
            self.pass(2_000);
        }
        Ok(())
    }

    /// Signs a restriction with one admin, and waits until it is final.
    fn decide_alone(&mut self, node: usize, body: &Body) -> Step {
        self.settle(node, self.document(), &self.sign_alone(node, body)).map(drop)
    }

    fn sign_alone(&self, node: usize, body: &Body) -> Vec<CheckedStatement> {
        self.world.sign_together(node, self.document(), &self.signers(node, self.document())[..1], body)
    }
}
