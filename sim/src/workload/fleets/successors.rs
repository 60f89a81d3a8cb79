//! A disk outlives its machine, while a copy and a member without the disk also ask for its key.
//!
//! - I5: neither the member without the disk nor the one with the copy gets the key, and
//!   an owner keeps it while every quorum has an honest custodian that hears of it.
//! - I9: all nodes agree on one heir, which the oracle computes.
//! - Liveness: once the owner is silent, the network is whole and the copy has stopped asking, the successor inherits the key.

use keymesh_mesh::custody::voting::Vote;
use keymesh_wire::body::{Body, CommitteeSpec, Inheritance, Owner, SignedMark, TenureId};
use keymesh_wire::disks::{CLAIM_INTERVAL, Content, DiskClaim, Wish};
use keymesh_wire::ids::KeyId;
use keymesh_wire::sign::Identity;

use crate::workload::Run;
use crate::workload::disasters::{Step, TENANT};
use crate::{draw, scenario};

/// The number of claims in the fleet's period.
const ROUNDS: u64 = Inheritance::SHORTEST.0 / CLAIM_INTERVAL.0;

/// The owner, the machine with a copy, the successor, and the machine without a disk.
struct Cast {
    key: KeyId,
    members: [usize; 4],
    secrets: [Identity; 2],
}

impl Run {
    /// Runs the story. The mesh has to be whole. If the owner `lists` its key, some custodians recognise the copy.
    pub(in crate::workload) fn move_disk(&mut self, node: usize, lists: bool) -> Step {
        let Some(cast) = self.prepare_move(node)? else { return Ok(()) };
        let committees = self.transferrers(node)?;
        let can_agree = committees.iter().all(|(hosts, spec)| hosts.len() >= spec.quorum().to_agree());
        let Some((custodians, spec)) = committees.first().filter(|_| can_agree) else {
            self.count("moves left out, because too few custodians can vote");
            return Ok(());
        };
        let blocking = spec.members.len() + 1 - spec.quorum().to_agree();
        let [owner, heir] = [0, 2].map(|place| self.owner(cast.members[place]));
        for round in 0..2 * ROUNDS + 4 {
            let is_running = round < ROUNDS + 2;
            self.disturb(is_running);
            if is_running {
                let hearers = scenario::some_of(custodians, blocking, &mut self.world.rng);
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
                self.request_key(node, cast.members[2], cast.key, Default::default());
                return Ok(());
            }
        }
        Err(format!("liveness: the key's owners are {:?}", self.owners_of(cast.key)))
    }

    /// Returns the committees of all live roots, each after its honest and undamaged members.
    fn transferrers(&self, node: usize) -> Step<Vec<(Vec<usize>, CommitteeSpec)>> {
        let with_hosts = |spec: CommitteeSpec| {
            let mut hosts = self.hosts(self.document());
            hosts.retain(|host| spec.members.contains(&self.world.node(*host).id()));
            (hosts, spec)
        };
        Ok(self.tenant_at(node)?.live_roots().flat_map(|root| root.specs()).map(with_hosts).collect())
    }

    fn prepare_move(&mut self, node: usize) -> Step<Option<Cast>> {
        let rule = Body::SetInheritance(Inheritance::new("web", Some(Inheritance::SHORTEST)));
        let Some(members) = self.launch_lasting::<4>(node, &[rule])? else { return Ok(None) };
        let (key, secrets) = (self.own_key(members[0], 1), [(); 2].map(|()| Identity::generate(&mut self.world.rng)));
        let (agent, secret) = (&self.fleets.members[members[0]].agent.identity, Some(secrets[0].principal()));
        let mark = SignedMark::sign(key, TenureId::default(), self.world.time(), secret, agent);
        self.world.publish(node, self.tenants[TENANT].id, Vote::Mark(Box::new(mark)));
        self.pass(2_000);
        Ok(Some(Cast { key, members, secrets }))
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
