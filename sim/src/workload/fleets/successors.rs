//! A disk outlives its machine, while a copy and a member without the disk also ask for its key.
//!
//! - I5: neither the member without the disk nor the one with the copy gets the key, and
//!   an owner keeps it while two honest custodians hear of it.
//! - I9: all nodes agree on one heir, which the oracle computes.
//! - Liveness: once the owner is silent, the network is whole and the copy has stopped asking, the successor inherits the key.

use keymesh_mesh::custody::voting::Vote;
use keymesh_wire::body::{Body, Inheritance, NewFleet, Owner, SignedMark, TenureId};
use keymesh_wire::disks::{CLAIM_INTERVAL, Content, DiskClaim, Wish};
use keymesh_wire::ids::KeyId;
use keymesh_wire::sign::Identity;

use crate::workload::Run;
use crate::workload::disasters::{Step, TENANT};
use crate::{cloud, draw, scenario};

/// The number of claims in the fleet's period.
const ROUNDS: u64 = Inheritance::SHORTEST.0 / CLAIM_INTERVAL.0;

/// The owner, the machine with a copy, the successor, and the machine without a disk.
struct Cast {
    key: KeyId,
    members: [usize; 4],
    secrets: [Identity; 2],
}

impl Run {
    /// Runs the story. The mesh has to be whole, and to have no Byzantine nodes. If the owner `lists` its key,
    /// some custodians recognise the copy.
    pub(in crate::workload) fn move_disk(&mut self, lists: bool) -> Step {
        let cast = self.prepare_move()?;
        let [owner, heir] = [0, 2].map(|place| self.owner(cast.members[place]));
        for round in 0..2 * ROUNDS + 4 {
            let is_running = round < ROUNDS + 2;
            self.disturb(is_running);
            if is_running {
                let hearers = scenario::some_of(&self.hosts(self.document()), 2, &mut self.world.rng);
                self.report(cast.members[0], Content::Presence(Vec::from_iter(lists.then_some(cast.key))), &hearers);
            }
            self.claim_all(&cast, if is_running { &[1, 3] } else { &[1, 2, 3] });
            let is_allowed = |found: &Owner| *found == owner || !is_running && *found == heir;
            if let Some(wrong) = self.owners_of(cast.key).into_iter().find(|found| !is_allowed(found)) {
                return Err(format!("I5: {wrong} owns the key in round {round}"));
            }
        }
        self.world.heal();
        for _ in 0..ROUNDS + 3 {
            self.claim_all(&cast, &[2, 3]);
            if self.owners_of(cast.key).iter().all(|found| *found == heir) {
                self.count("keys inherited");
                return Ok(());
            }
        }
        Err(format!("liveness: the key's owners are {:?}", self.owners_of(cast.key)))
    }

    fn prepare_move(&mut self) -> Result<Cast, String> {
        let fleet =
            NewFleet { hourly: 100, term: Inheritance::LONGEST, ..cloud::fleet("web", "web", self.fleet_keyring()) };
        for body in [Body::SetFleet(fleet), Body::SetInheritance(Inheritance::new("web", Some(Inheritance::SHORTEST)))]
        {
            self.decide(0, self.document(), &body)?;
        }
        self.pass(2_000);
        let members = std::array::from_fn(|place| self.fleets.members.len() + place);
        (0..members.len()).for_each(|_| self.launch(0, "web"));
        self.pass(3_000);
        let (key, secrets) = (self.own_key(members[0], 1), [(); 2].map(|()| Identity::generate(&mut self.world.rng)));
        let (agent, secret) = (&self.fleets.members[members[0]].agent.identity, Some(secrets[0].principal()));
        let mark = SignedMark::sign(key, TenureId::default(), self.world.time(), secret, agent);
        self.world.publish(0, self.tenants[TENANT].id, Vote::Mark(Box::new(mark)));
        self.pass(2_000);
        Ok(Cast { key, members, secrets })
    }

    /// Sometimes cuts nodes off, or heals the network. A restart begins a wait again, so it only comes while the owner runs.
    fn disturb(&mut self, may_restart: bool) {
        let (hosts, size) = (self.hosts(self.document()), 1 + self.place(2));
        let some = scenario::some_of(&hosts, size, &mut self.world.rng);
        match draw::between(&mut self.world.rng, 0, 5) {
            0 | 1 => self.world.cut(&some),
            2 if may_restart => {
                self.world.leave(some[0], 1_000);
                self.pass(3_000);
            }
            _ => self.world.heal(),
        }
    }

    /// Lets some of the cast claim the key at all custodians, as nodes on each side of a partition would forward it.
    fn claim_all(&mut self, Cast { key, members, secrets }: &Cast, places: &[usize]) {
        let (tenant, hosts) = (self.tenants[TENANT].id, self.hosts(self.document()));
        for (member, secret) in places.iter().map(|place| (&members[*place], usize::from(*place == 3))) {
            let signer = (self.fleets.members[*member].agent.id(), self.world.time());
            let claim = DiskClaim::new((tenant, *key), Wish::Own, signer, &secrets[secret..=secret]);
            self.report(*member, Content::Claim(claim), &hosts);
        }
        self.pass(CLAIM_INTERVAL.0);
        self.world.check_states();
    }

    /// Returns a key's owner at each running node.
    fn owners_of(&self, key: KeyId) -> Vec<Owner> {
        let states = self.world.honest().filter_map(|node| self.state(node, TENANT));
        states.filter_map(|state| state.keys.get(&key)?.owner.as_deref().cloned()).collect()
    }
}
