//! A story in which machines join a fleet, renew, and create and rotate their own keys with the agent's real code.
//!
//! - I12: a membership that a machine accepts is on an honest node, and ends no earlier there.
//! - I11: a version that it accepts has the bytes that it generated, is on an honest node, and opens until the end.
//! - Liveness: a machine that reaches the honest nodes succeeds, also after a crash.

use std::sync::Arc;

use keymesh_access::{Known, Member, NewVersion, NodePoolError, OwnedKey, RootPin};
use keymesh_wire::body::{Body, CustodyClass, NewFleet, NewPolicy, Scope};
use keymesh_wire::evidence::Challenge;
use keymesh_wire::fleet::Application;
use keymesh_wire::ids::KeyringId;
use keymesh_wire::request::Receipt;
use keymesh_wire::sign::Identity;
use keymesh_wire::time::Millis;

use super::platform::Ended;
use super::{Circumstances, Lie, NODES, Story, Trouble, count};
use crate::cloud::{self, Vm};
use crate::model::{Match, Rule};
use crate::people::nonce;
use crate::run::Report;
use crate::{draw, panics};

const FLEET: &str = "web";
/// In the end, a machine outside the fleet opens all versions that members have generated.
const SHARED: &str = "@shared permit(principal, action, resource);";
const TERM: Millis = Millis::seconds(240);

/// A machine of the fleet.
struct Machine {
    identity: Arc<Identity>,
    vm: Vm,
    known: Known,
}

/// Runs the story of a seed, in which each step launches a machine. Returns an error if the story panics.
pub fn run(seed: u64, steps: usize) -> Result<Report, String> {
    panics::catch(|| {
        let _remembered = keymesh_wire::sign::signature_cache::scope();
        let mut story = Story::begin(seed);
        let keyring = story.define_fleet();
        for id in 1..=steps as u64 {
            if story.host.lock().world.violations().is_empty() {
                story.live(id, keyring);
            }
        }
        story.finish()
    })
}

impl Story {
    fn define_fleet(&mut self) -> KeyringId {
        let facts = self.oracle.facts(&self.host.lock().world);
        let (&keyring, _) =
            facts.keyrings.iter().find(|(_, ring)| ring.class == CustodyClass::Quorum).expect("a keyring");
        for body in [
            Body::TrustEvidence(cloud::issuer(None).to_trusted()),
            Body::SetFleet(NewFleet { term: TERM, ..cloud::fleet(FLEET, FLEET, keyring) }),
            Body::SetPolicy(NewPolicy { scope: Scope::Keyring(keyring), text: SHARED.into() }),
        ] {
            self.decide(&body);
        }
        let world = &mut self.host.lock().world;
        world.monitor.model.policy(SHARED, Rule { permits: vec![Match::default()], forbids: Vec::new() });
        world.issuer.published.insert(1);
        (0..NODES).for_each(|node| world.fetch_keys(node));
        keyring
    }

    /// Lets a new machine join and create a key. The first one and some others then renew and rotate it.
    fn live(&mut self, id: u64, keyring: KeyringId) {
        let machine = {
            let (world, identity) = (&mut self.host.lock().world, Arc::new(Identity::generate(&mut self.rng)));
            world.plant_identity("an agent's", &identity);
            let known = Known::new(Some(self.pins(world))).with_configured_nodes();
            Machine { identity, vm: Vm::new(id, FLEET, world.time()), known }
        };
        let renews = id == 1 || draw::chance(&mut self.rng, 200);
        for pause in [0].into_iter().chain(renews.then_some(TERM.0 / 2)) {
            self.host.lock().world.run(pause);
            self.repeat(&machine, "joins its fleet", |story, circumstances| story.join(&machine, circumstances));
            self.repeat(&machine, "adds a version", |story, circumstances| {
                story.generate(&machine, keyring, circumstances)
            });
        }
    }

    /// Lets a machine try something under drawn circumstances. After a crash or partition, it tries again with the same lie.
    fn repeat(&mut self, machine: &Machine, what: &str, attempt: impl Fn(&mut Self, Circumstances) -> Attempt) {
        let first = self.draw_circumstances(&Lie::TO_MEMBERS).unwrap_or(Circumstances::CALM);
        for circumstances in [first, Circumstances { lie: first.lie, ..Circumstances::CALM }] {
            self.arrange(&format!("{} {what}", machine.vm.name()), circumstances);
            let result = attempt(self, circumstances);
            self.settle();
            let world = &mut self.host.lock().world;
            match result {
                Ok(Ok(())) => return count(world, &format!("a machine {what}")),
                Err(Ended::Crashed) => count(world, "crashes of machines"),
                Ok(Err(_)) if matches!(circumstances.trouble, Trouble::Partition(_)) => {
                    count(world, "machines cut off")
                }
                Ok(Err(error)) => return world.violation(format!("liveness: a machine that {what} fails: {error}")),
                Err(Ended::Endless) => return world.violation(format!("liveness: a machine that {what} does not end")),
            }
        }
    }

    fn join(&mut self, machine: &Machine, circumstances: Circumstances) -> Attempt {
        let application = Application { fleet: FLEET.into(), nonce: nonce(&mut self.rng), promise: None };
        let challenge = Challenge::of_fleet(&self.tenant, &application, &machine.identity.principal());
        let pool = self.pool_near_liar();
        let token = self.host.lock().world.token(machine.vm, challenge.audience());
        let evidence = keymesh_access::Evidence::Pieces(self.host.lock().world.issue(&token));
        let (joined, _) = self.host.run(circumstances.crash, |platform| {
            let agent = keymesh_access::Agent::on(platform, pool, machine.identity.clone());
            agent.join_fleet(self.tenant, &application, &evidence, &machine.known)
        });
        Ok(joined?.map(|answered| {
            let Member { instance, membership } = answered.value;
            self.oracle.check_membership(&mut self.host.lock().world, &instance, membership.until);
        }))
    }

    fn generate(&mut self, machine: &Machine, keyring: KeyringId, circumstances: Circumstances) -> Attempt {
        let root = {
            let around = self.host.lock();
            let held = around.world.node(around.liar.node).view().and_then(|view| view.tenant(&self.tenant));
            RootPin::of(held.and_then(|held| held.roots.values().next()).expect("the liar runs"))
        };
        let (key, pool) = (OwnedKey::Numbered { instance: machine.vm.name(), number: 1 }, self.pool_near_liar());
        let new = NewVersion { mesh: self.mesh, tenant: self.tenant, keyring, root, key, receipt: Receipt::default() };
        let prover = self.host.lock().world.prover(machine.vm, machine.identity.principal());
        let identity = Arc::new(machine.identity.with_prover(Arc::new(prover)));
        let (added, process) = self.host.run(circumstances.crash, |platform| {
            keymesh_access::Agent::on(platform, pool, identity).add_version(&new, &machine.known)
        });
        Ok(added?.map(|own| {
            let (world, version, data) =
                (&mut self.host.lock().world, own.got.version(), own.got.key().expose_secret());
            self.oracle.check_generated(world, (own.key, version), data, &process.drawn);
        }))
    }
}

type Attempt = Result<Result<(), NodePoolError>, Ended>;
