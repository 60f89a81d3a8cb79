//! What agents do: enrol and request keys, also repeatedly; and what clones and attackers try.

use keymesh_mesh::release::ReleaseRequest;
use keymesh_wire::body::{Body, ReplacedAgents, Revocation, Subject};
use keymesh_wire::ids::KeyId;
use keymesh_wire::receipt::NewHistory;
use keymesh_wire::request::Receipt;
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::time::WallTime;
use rand_core::Rng;

use super::{BlindRequest, FollowUp, PendingRequest, Run, Waiting};
use crate::agents::{Agent, BlindRelease, Instance};
use crate::draw;
use crate::node::EPOCH;

impl Run {
    /// Lets an agent of a tenant, or an impostor, do something.
    pub(super) fn agents(&mut self, tenant: usize) {
        match self.place(30) {
            22 | 23 => self.copy_disk(tenant),
            24 => self.accept(tenant),
            25..=29 => self.use_for_client(tenant),
            20 => self.enrol_across_restart(tenant),
            21 => self.lose_key(tenant),
            0 => self.enrol_again(tenant),
            1 => self.enrol_new(tenant),
            2 => self.enrol_copy(tenant),
            3..=6 => self.ask_blind(tenant),
            7 => self.replay(tenant),
            8 => self.release_unknown(tenant),
            9 => self.enrol_forged(tenant),
            10 => self.copy_header(tenant),
            _ => self.release(tenant),
        }
    }

    /// Draws the honest node that an agent contacts, which need not host the tenant.
    fn door(&mut self) -> usize {
        loop {
            let node = self.place(self.world.size());
            if !self.scenario.byzantine.contains(&node) {
                return node;
            }
        }
    }

    pub(super) fn wait(&mut self, handle: crate::world::Handle, what: PendingRequest) {
        let since = self.world.at();
        self.waiting.push(Waiting { handle, since, what });
    }

    /// Enrols an agent again that is already bound or lost a reply: the same key on the same instance.
    fn enrol_again(&mut self, tenant: usize) {
        let Some(node) = self.holder(tenant) else { return };
        let agent = self.place(self.tenants[tenant].agents.len());
        let tenancy = &self.tenants[tenant];
        let id = tenancy.agents[agent].id();
        let handle = self.world.enrol(node, tenancy.id, &tenancy.agents[agent], &tenancy.launcher);
        self.world.describe_act(|| format!("agent {id:?} enrols again at n{}", node + 1));
        self.wait(handle, PendingRequest::Enrolment);
        self.count("enrolments again");
    }

    /// Enrols another machine with a ticket for a one-time key.
    pub(super) fn enrol_new(&mut self, tenant: usize) {
        let Some(node) = self.holder(tenant) else { return };
        let instance = Instance::ALL[self.place(Instance::ALL.len())];
        let agent = Agent::new(instance, &mut self.world.rng);
        let bearer = Identity::from_seed(Secret32::random(&mut self.world.rng));
        self.world.describe_act(|| format!("agent {:?} enrols at n{} with a voucher", agent.id(), node + 1));
        let tenancy = &self.tenants[tenant];
        let ticket = self.world.ticket(tenancy.id, bearer.principal(), instance, &tenancy.launcher);
        let handle = self.world.enrol_with(node, tenancy.id, &agent, &ticket, Some(&bearer));
        self.wait(handle, PendingRequest::Enrolment);
        self.tenants[tenant].tickets.push(ticket);
        if self.tenants[tenant].agents.len() < 8 {
            self.tenants[tenant].agents.push(agent);
        }
        self.count("enrolments by voucher");
    }

    /// Restarts a new machine while it enrols, so that custodians see different launch times.
    fn enrol_across_restart(&mut self, tenant: usize) {
        let (Some(first), Some(second)) = (self.holder(tenant), self.holder(tenant)) else { return };
        let instance = Instance::ALL[self.place(Instance::ALL.len())];
        let agent = Agent::new(instance, &mut self.world.rng);
        let id = agent.id();
        self.world.describe_act(|| format!("agent {id:?} enrols at n{} and, restarted, at n{}", first + 1, second + 1));
        for (node, document) in [(first, instance.document()), (second, instance.restarted())] {
            let tenancy = &self.tenants[tenant];
            let ticket = self.world.ticket(tenancy.id, id, instance, &tenancy.launcher);
            let handle = self.world.enrol_showing(node, tenancy.id, &agent, &ticket, None, document.to_vec());
            self.wait(handle, PendingRequest::Enrolment);
        }
        if self.tenants[tenant].agents.len() < 8 {
            self.tenants[tenant].agents.push(agent);
        }
        self.count("enrolments across a restart");
    }

    /// Replaces the lost key of an agent: an admin revokes it, and the instance enrols with a new one.
    pub(super) fn lose_key(&mut self, tenant: usize) {
        let Some(node) = self.holder(tenant) else { return };
        let count = self.tenants[tenant].agents.len();
        // Never the first agent's key, so that one can be served in the end.
        let lost = 1 + self.place(count - 1);
        let (instance, id) = (self.tenants[tenant].agents[lost].instance, self.tenants[tenant].agents[lost].id());
        if instance == self.tenants[tenant].agents[0].instance {
            return;
        }
        let denial = Body::Revoke(Revocation { subject: Subject::Agent(id), reason: "lost".into() });
        self.say(tenant, node, &denial, Vec::new(), FollowUp::Nothing);
        self.pass(1_000);
        let old = self.state(node, tenant).map(|state| state.agents_to_replace(&instance.name())).unwrap_or_default();
        if !old.is_empty() {
            let consent = Body::ReplaceAgents(ReplacedAgents::new(&instance.name(), old));
            self.say(tenant, node, &consent, Vec::new(), FollowUp::Nothing);
            self.pass(3_000);
        }
        let agent = Agent::new(instance, &mut self.world.rng);
        self.world.describe_act(|| format!("agent {:?} takes the place of {id:?}, whose key is lost", agent.id()));
        let tenancy = &self.tenants[tenant];
        let handle = self.world.enrol(node, tenancy.id, &agent, &tenancy.launcher);
        self.wait(handle, PendingRequest::Enrolment);
        let former = std::mem::replace(&mut self.tenants[tenant].agents[lost], agent);
        self.tenants[tenant].former_agents.push(former);
        self.count("lost keys replaced");
    }

    /// Tries to enrol a clone of a machine, which has its evidence but not its key, sometimes with a used ticket.
    fn enrol_copy(&mut self, tenant: usize) {
        let Some(node) = self.holder(tenant) else { return };
        let count = self.tenants[tenant].agents.len();
        let victim = self.place(count);
        let copy = Agent::new(self.tenants[tenant].agents[victim].instance, &mut self.world.rng);
        self.world.describe_act(|| format!("a copy {:?} of agent {} enrols at n{}", copy.id(), victim + 1, node + 1));
        let tenancy = &self.tenants[tenant];
        let handle = match (draw::place(&mut self.world.rng, 2), tenancy.tickets.last().cloned()) {
            (0, Some(used)) => self.world.enrol_with(node, tenancy.id, &copy, &used, Some(&copy.identity)),
            _ => self.world.enrol(node, tenancy.id, &copy, &tenancy.launcher),
        };
        self.wait(handle, PendingRequest::Enrolment);
        // The clone requests keys later as if it had been accepted.
        if count < 8 {
            self.tenants[tenant].agents.push(copy);
        }
        self.count("enrolments of copies");
    }

    /// Tries to enrol a machine with a valid ticket and an identity document whose zone was changed.
    fn enrol_forged(&mut self, tenant: usize) {
        let Some(node) = self.holder(tenant) else { return };
        let instance = Instance::ALL[self.place(Instance::ALL.len())];
        let agent = Agent::new(instance, &mut self.world.rng);
        let tenancy = &self.tenants[tenant];
        let ticket = self.world.ticket(tenancy.id, agent.id(), instance, &tenancy.launcher);
        let document = instance.forged();
        let handle = self.world.enrol_showing(node, tenancy.id, &agent, &ticket, None, document);
        self.wait(handle, PendingRequest::Enrolment);
        self.count("enrolments with forged evidence");
    }

    pub(super) fn asked_key(&mut self, tenant: usize, leased: bool) -> Option<KeyId> {
        let keys: Vec<KeyId> =
            self.tenants[tenant].keys.iter().filter(|known| known.leased == leased).map(|known| known.key).collect();
        if keys.is_empty() { None } else { Some(keys[self.place(keys.len())]) }
    }

    fn release(&mut self, tenant: usize) {
        let Some(key) = self.asked_key(tenant, true) else { return };
        let mut node = self.door();
        let mut agent = self.place(self.tenants[tenant].agents.len());
        // Prefer authorised agents and nodes that host the tenant, because other acts produce enough refusals.
        if draw::chance(&mut self.world.rng, 600) {
            (node, agent) = (self.holder(tenant).unwrap_or(node), self.place(2));
        }
        self.release_at(tenant, node, agent, key);
    }

    pub(super) fn release_at(&mut self, tenant: usize, node: usize, agent: usize, key: KeyId) -> crate::world::Handle {
        let tenancy = &self.tenants[tenant];
        let request = tenancy.agents[agent].release_request(tenancy.id, key, &mut self.world.rng);
        self.request_release(tenant, node, request)
    }

    pub(super) fn request_release(
        &mut self,
        tenant: usize,
        node: usize,
        request: ReleaseRequest,
    ) -> crate::world::Handle {
        let (id, key) = (request.agent, request.key);
        self.world.describe_act(|| format!("agent {id:?} asks n{} for {key:?}", node + 1));
        let handle = self.world.release(node, request);
        self.wait(handle, PendingRequest::Release { tenant, key, node });
        handle
    }

    /// Requests a key that does not exist or belongs to another tenant.
    fn release_unknown(&mut self, tenant: usize) {
        let other = (tenant + 1) % self.tenants.len();
        let foreign = self.tenants[other].keys.first().map(|known| known.key).filter(|_| other != tenant);
        let mut bytes = [0; 32];
        self.world.rng.fill_bytes(&mut bytes);
        let key = foreign.unwrap_or_else(|| KeyId::from_bytes(bytes));
        let node = self.door();
        self.release_at(tenant, node, 0, key);
        self.count("releases of foreign keys");
    }

    fn ask_blind(&mut self, tenant: usize) {
        let Some(node) = self.holder(tenant) else { return };
        let Some(key) = self.asked_key(tenant, false) else { return };
        let agent = self.place(self.tenants[tenant].agents.len());
        self.ask_at(tenant, node, agent, key);
    }

    pub(super) fn ask_at(&mut self, tenant: usize, node: usize, agent: usize, key: KeyId) -> crate::world::Handle {
        let of = (self.tenants[tenant].agents[agent].id(), key);
        let disks = self.tenants[tenant].volumes.get(&of).map_or(1, Vec::len);
        let disk = self.place(disks);
        self.ask_from(tenant, node, agent, (key, disk))
    }

    /// Like [`Run::ask_at`], from the machine with this copy of the disk; index 0 is the original.
    fn ask_from(
        &mut self,
        tenant: usize,
        node: usize,
        agent: usize,
        (key, disk): (KeyId, usize),
    ) -> crate::world::Handle {
        let receipt = self.next_receipt(tenant, agent, (key, disk));
        let tenancy = &self.tenants[tenant];
        let question = tenancy.agents[agent].asks_with(tenancy.id, key, receipt, self.world.at(), &mut self.world.rng);
        self.request_blindly(tenant, node, question)
    }

    pub(super) fn request_blindly(
        &mut self,
        tenant: usize,
        node: usize,
        question: BlindRelease,
    ) -> crate::world::Handle {
        let (id, key) = (question.signed.agent, question.key);
        self.world.describe_act(|| format!("agent {id:?} asks for {key:?} blindly through n{}", node + 1));
        let handle = self.world.request_blind_release(node, &question, &[]);
        let versions = self.versions(node, tenant, &key);
        let epochs = self.settled_epochs(node, tenant).unwrap_or_default();
        // If the custodians disagree already, they may respond about different versions.
        let versions = if self.all_know(node, tenant, &key, versions, &epochs) { versions } else { 0 };
        let without = Vec::new();
        let request = BlindRequest { tenant, key, node, question, versions, epochs, without };
        self.wait(handle, PendingRequest::Blind(request));
        handle
    }

    /// Returns the receipt that an agent writes to its volume's header before a request.
    fn next_receipt(&mut self, tenant: usize, agent: usize, (key, disk): (KeyId, usize)) -> Receipt {
        let of = (self.tenants[tenant].agents[agent].id(), key);
        // Old agents write no receipts, and an agent that repeats a request has already written one.
        let (old, again) = (self.place(10) == 0, self.place(10) == 0);
        let mut random = [0; 16];
        self.world.rng.fill_bytes(&mut random);
        let last = &mut self.tenants[tenant].volumes.entry(of).or_insert_with(|| vec![None])[disk];
        match last {
            Some(last) if again => last.clone(),
            _ if old => Receipt::default(),
            _ => last.insert(Receipt::after(last.as_ref(), "disk", "boot", random)).clone(),
        }
    }

    /// Copies a machine's disk and lets both machines request the key.
    pub(super) fn copy_disk(&mut self, tenant: usize) {
        let (Some(node), Some(key)) = (self.holder(tenant), self.asked_key(tenant, false)) else { return };
        // Never the disk of the first agent, so that one can be served in the end.
        let of = (self.tenants[tenant].agents[1].id(), key);
        self.world.describe_act(|| format!("the disk of agent {:?} for {:?} is copied", of.0, of.1));
        let disks = self.tenants[tenant].volumes.entry(of).or_insert_with(|| vec![None]);
        if disks.len() < 3 {
            disks.push(disks[0].clone());
        }
        let copy = disks.len() - 1;
        for disk in [0, copy] {
            self.ask_from(tenant, node, 1, (key, disk));
        }
        self.count("disks copied");
    }

    /// Lets admins accept an agent that is held because of conflicting receipts.
    pub(super) fn accept(&mut self, tenant: usize) {
        let Some(node) = self.holder(tenant) else { return };
        let held = self.state(node, tenant).and_then(|state| {
            state.histories.iter().find(|(_, history)| !history.forks.is_empty()).map(|(agent, _)| *agent)
        });
        let Some(agent) = held else { return };
        let until = WallTime(EPOCH + self.world.at());
        self.say(tenant, node, &Body::BeginHistory(NewHistory { agent, until }), Vec::new(), FollowUp::Nothing);
        self.count("held agents accepted");
    }

    /// Replays an old signed request at another node.
    fn replay(&mut self, tenant: usize) {
        let Some(node) = self.holder(tenant).filter(|_| !self.tenants[tenant].questions.is_empty()) else { return };
        let old = self.tenants[tenant].questions.remove(0);
        self.world.describe_act(|| format!("an old request {:?} is shown again at n{}", old.request, node + 1));
        let message = old.message();
        let custodians = self.world.guardians(node, old.tenant, &old.key);
        self.world.forward(node, old.request, &custodians, &message);
        self.count("replayed requests");
    }
}
