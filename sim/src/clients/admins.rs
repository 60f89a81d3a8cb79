//! Admins that run the real operations, and repeat those that crash or fail.

use std::sync::Arc;

use keymesh_admin::{Context, ContextNode, Env, Options, key};
use keymesh_wire::body::{KeyState, Subject};
use keymesh_wire::ids::KeyId;

use super::operations::{Operation, Reported};
use super::oracle::{self, keys_named};
use super::platform::{Crash, Ended};
use super::{Circumstances, KEYRINGS, NODES, Story, TENANT, Trouble, copy_of, count};
use crate::draw;
use crate::world::World;

impl Story {
    /// Lets an admin rotate keys that are due, and crash before this request. Returns false if it needs fewer requests.
    pub(super) fn crash_rotation(&mut self, request: u64) -> bool {
        self.expel_lessee();
        let crash = Some(Crash::BeforeRequest(request));
        !self.complete(&Operation::RotateDue, Circumstances { crash, ..Circumstances::CALM })
    }

    /// Lets an admin read the question before a key's suspension.
    pub(super) fn consider_suspension(&mut self, key: KeyId) {
        let context = self.context(&self.host.lock().world, 0);
        let signer = Arc::new(copy_of(&self.admins[0].identity));
        let (impact, _) = self.host.run(None, |platform| {
            let env = Env::in_memory(platform, context, Options::default(), signer);
            key::restrict(&env, &key.to_string(), KeyState::Suspended).map(|mut plan| plan.impact(&env))
        });
        assert!(matches!(impact, Ok(Ok(_))), "{impact:?}");
    }

    /// Runs an operation. If it crashes or fails, the admin repeats it once the nodes are honest and connected. Returns true if
    /// the first attempt succeeded.
    pub(super) fn complete(&mut self, operation: &Operation, circumstances: Circumstances) -> bool {
        let before = self.oracle.facts(&self.host.lock().world);
        let is_done = self.attempt(operation, circumstances);
        if !is_done {
            self.attempt(operation, Circumstances::CALM);
        }
        self.oracle.check_completed(&mut self.host.lock().world, operation, &before);
        is_done
    }

    pub(super) fn draw_operation(&mut self) -> Operation {
        let keys: Vec<KeyId> = self.oracle.facts(&self.host.lock().world).keys.keys().copied().collect();
        // Only the last machine is revoked, so that the others continue to get keys.
        let last = self.machines.last().expect("a machine");
        match draw::place(&mut self.rng, 16) {
            0..4 => {
                self.names += 1;
                let keyring = KEYRINGS[draw::place(&mut self.rng, KEYRINGS.len())];
                Operation::CreateKey { keyring, name: format!("key-{}", self.names) }
            }
            4..8 => Operation::RotateKey(keys[draw::place(&mut self.rng, keys.len())]),
            8..10 => Operation::RotateDue,
            10 => Operation::ListKeys,
            11 => Operation::Revoke(Subject::Agent(last.id())),
            12 => Operation::Revoke(Subject::Instance(last.instance.name())),
            13 => Operation::ReadClock,
            _ => Operation::Snapshot(self.tenant),
        }
    }

    /// Returns false if the admin has to repeat the operation.
    pub(super) fn attempt(&mut self, operation: &Operation, circumstances: Circumstances) -> bool {
        let (before, context) = {
            let around = self.host.lock();
            (self.oracle.facts(&around.world), self.context(&around.world, around.liar.node))
        };
        self.arrange(&format!("ann runs `{operation}`"), circumstances);
        // A provider whose committee every key needs can always refuse.
        let is_blocked = circumstances.lie.is_some() && !self.host.lock().liar.allies.is_empty();
        let signer = Arc::new(copy_of(&self.admins[0].identity));
        let options = Options { tenant: Some(TENANT.to_owned()), ..Options::default() };
        let (result, process) = self.host.run(circumstances.crash, |platform| {
            operation.perform(&Env::in_memory(platform, context, options, signer))
        });
        let is_done = matches!(&result, Ok(Ok(reported)) if !matches!(reported, Reported::Unconfirmed));
        {
            let world = &mut self.host.lock().world;
            self.oracle.check_sent(world, &before, &process.sent, process.drawn);
            count(world, if is_done { "operations done" } else { "operations not done" });
            match result {
                Ok(Ok(Reported::Stored(versions))) => {
                    versions.into_iter().for_each(|(key, version)| self.oracle.check_version(world, key, version));
                }
                Ok(Ok(Reported::Revoked(subject))) => self.oracle.check_revocation(world, &subject),
                // The stated limit: the only node that answers can show an old state.
                Ok(Ok(Reported::Shown(_))) if circumstances.trouble == Trouble::Partition(None) => {}
                Ok(Ok(Reported::Shown(versions))) => oracle::check_shown(world, operation, &before, &versions),
                Ok(Ok(Reported::Time(time))) => oracle::check_time(world, time),
                Ok(Ok(Reported::Unconfirmed)) => {
                    world.trace.note(world.at(), "it is unconfirmed");
                    if !is_blocked && !operation.may_fail(None, circumstances) {
                        world.violation(format!("liveness: `{operation}` is unconfirmed"));
                    }
                }
                Ok(Err(error)) => {
                    world.trace.note(world.at(), format!("it fails: {error}"));
                    let exists =
                        matches!(operation, Operation::CreateKey { name, .. } if keys_named(&before, name) > 0);
                    if !exists && !is_blocked && !operation.may_fail(Some(&error), circumstances) {
                        world.violation(format!("liveness: `{operation}` fails: {error}"));
                    }
                }
                Err(Ended::Crashed) => {
                    world.trace.note(world.at(), format!("it crashes before request {}", process.requests));
                    count(world, "crashes of admins");
                }
                Err(Ended::Endless) => world.violation(format!("liveness: `{operation}` does not end")),
            }
        }
        self.settle();
        is_done
    }

    /// Returns a context with all nodes. The liar is the first one, which commands prefer.
    pub(super) fn context(&self, world: &World, liar: usize) -> Context {
        let node = |place: usize| {
            let card = &world.node((liar + place) % NODES).card;
            ContextNode { name: card.name.clone(), node: card.node, door: card.door[0].parse().expect("an address") }
        };
        let (nodes, tenants) = ((0..NODES).map(node).collect(), [(TENANT.to_owned(), self.tenant)].into());
        Context { mesh: Some(self.mesh), tenant: Some(self.tenant), tenants, nodes, ..Context::default() }
    }
}
