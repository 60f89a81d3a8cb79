//! The machines of fleets: they are launched, renew, stop, request keys and are cloned.

use keymesh_mesh::evidence::Evidence;
use keymesh_mesh::release::Attestation;
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::evidence::Challenge;
use keymesh_wire::fleet::{Application, VersionRequest};
use keymesh_wire::ids::{KeyId, PrincipalId};
use keymesh_wire::request::{EnrolmentRequest, Receipt};
use keymesh_wire::suite::Suite;

use crate::agents::{Agent, BlindRelease, request_id};
use crate::cloud::{Token, Vm};
use crate::collect::{Collected, Gathered};
use crate::draw;
use crate::people::nonce;
use crate::workload::disasters::TENANT;
use crate::workload::{PendingRequest, Run};
use crate::world::{Handle, Outcome, World};

/// A machine that was launched for a fleet, whether it could enrol or not.
#[derive(Debug)]
pub(super) struct Member {
    pub agent: Agent<Vm>,
    /// True while it does not renew. It still requests keys.
    pub is_stopped: bool,
    /// True if admins have been asked to waive its proof.
    pub is_waived: bool,
    /// Its last request for a version.
    pub last_version: Option<VersionRequest>,
}

impl Run {
    /// Returns a machine that starts now.
    pub(super) fn new_vm(&mut self, role: &'static str) -> Vm {
        Vm::new(draw::between(&mut self.world.rng, 1, 1 << 40), role, self.world.time())
    }

    pub(super) fn launch(&mut self, node: usize, fleet: &'static str) {
        let agent = Agent::new(self.new_vm(fleet), &mut self.world.rng);
        self.world.plant_identity("an agent's", &agent.identity);
        self.fleets.members.push(Member { agent, is_stopped: false, is_waived: false, last_version: None });
        self.renew(node, self.fleets.members.len() - 1);
    }

    /// Launches several machines at once, so that custodians use up their limits for different ones.
    pub(super) fn scale_out(&mut self, fleet: &'static str) {
        for _ in 0..3 {
            self.holder(TENANT).into_iter().for_each(|node| self.launch(node, fleet));
        }
    }

    pub(super) fn stop_or_start(&mut self, member: usize) {
        let Member { agent, is_stopped, .. } = &mut self.fleets.members[member];
        *is_stopped = !*is_stopped;
        self.world
            .describe_act(|| format!("{} {}", agent.instance.name(), if *is_stopped { "stops" } else { "starts" }));
    }

    /// Lets a running machine enrol or renew, even if that is too early.
    pub(super) fn renew(&mut self, node: usize, member: usize) {
        if !self.fleets.members[member].is_stopped {
            let handle = self.apply(node, member);
            self.wait(handle, PendingRequest::Member { node, member });
        }
    }

    pub(super) fn apply(&mut self, node: usize, member: usize) -> Handle {
        let (agent, vm) = (self.fleets.members[member].agent.id(), self.fleets.members[member].agent.instance);
        self.world.describe_act(|| format!("{} applies to fleet {} at n{}", vm.name(), vm.role, node + 1));
        let (request, token) = self.application(agent, vm);
        send(&mut self.world, node, &self.fleets.members[member].agent, request, &token)
    }

    /// Returns a request for the fleet of a machine's role, still without evidence, and the token for it.
    pub(super) fn application(&mut self, agent: PrincipalId, vm: Vm) -> (EnrolmentRequest, Token) {
        let tenant = self.tenants[TENANT].id;
        let application = Application { fleet: vm.role.into(), nonce: nonce(&mut self.world.rng), promise: None };
        let token = self.world.token(vm, Challenge::of_fleet(&tenant, &application, &agent).audience());
        let request = EnrolmentRequest {
            suite: Suite::V1,
            tenant,
            request: request_id(&mut self.world.rng),
            agent,
            issued: token.issued,
            evidence: Vec::new(),
            ticket: Vec::new(),
            voucher: None,
            fleet: Some(application),
        };
        (request, token)
    }

    /// Continues as an agent does: a new member creates a key, and requests each new version.
    pub(in crate::workload) fn member_answered(&mut self, handle: Handle, node: usize, member: usize) {
        let Some(Outcome::Gathered(Gathered { result: Some(result), .. })) = self.world.take_outcome(handle) else {
            return;
        };
        match result {
            Ok(Collected::Enrolled(_)) => {
                self.count("memberships confirmed");
                if self.fleets.members[member].last_version.is_none() {
                    self.generate_version(node, member, self.own_key(member, 1));
                }
            }
            Ok(Collected::VersionAdded(added)) => {
                self.count("own versions added");
                self.fleets.reported.push((node, added));
                self.request_key(node, member, added.key, Receipt::default());
            }
            Ok(Collected::Released(_) | Collected::Counted(_)) => unreachable!("the outcome of votes"),
            Err(error) => {
                self.count(format!("refused in fleets: {}", error.cause().map_or("other", |cause| cause.code())))
            }
        }
    }

    /// Lets a machine request its own key, or any other one.
    pub(super) fn use_key(&mut self, node: usize, member: usize) {
        match self.key_at(TENANT, node).filter(|_| draw::chance(&mut self.world.rng, 500)) {
            Some(known) if known.leased => {
                let agent = &self.fleets.members[member].agent;
                let mut request = agent.release_request(self.tenants[TENANT].id, known.key, &mut self.world.rng);
                request.remembered.quote = Attestation::ASSUMED;
                self.request_release(TENANT, node, request);
            }
            Some(known) => self.request_key(node, member, known.key, Receipt::default()),
            None => self.request_key(node, member, self.own_key(member, 1), Receipt::default()),
        }
    }

    /// Starts another machine from a copy of a member's disk. It tries to renew. Sometimes the original also returns to that copy.
    pub(super) fn clone_member(&mut self, node: usize, member: usize) {
        let (agent, original) = (self.fleets.members[member].agent.id(), self.fleets.members[member].agent.instance);
        let copy = self.new_vm(original.role);
        self.world.describe_act(|| format!("{} starts from the disk of {}", copy.name(), original.name()));
        let (request, token) = self.application(agent, copy);
        let handle = send(&mut self.world, node, &self.fleets.members[member].agent, request, &token);
        self.wait(handle, PendingRequest::Member { node, member });
        if draw::chance(&mut self.world.rng, 500) {
            for boot in ["original", "copy"] {
                let receipt = Receipt::after(None, "disk", boot, *nonce(&mut self.world.rng).as_bytes());
                self.request_key(node, member, self.own_key(member, 1), receipt);
            }
        }
    }

    pub(super) fn request_key(&mut self, node: usize, member: usize, key: KeyId, receipt: Receipt) {
        let (agent, tenant) = (&self.fleets.members[member].agent, self.tenants[TENANT].id);
        let question = agent.asks_with(tenant, key, receipt, self.world.at(), &mut self.world.rng);
        let question = self.proved(member, question);
        self.request_blindly(TENANT, node, question);
    }

    /// Adds a member's proof to its request.
    pub(super) fn proved(&mut self, member: usize, question: BlindRelease) -> BlindRelease {
        BlindRelease { proof: self.proof(member, &Challenge::of_request(&question.signed)), ..question }
    }

    pub(super) fn proof(&mut self, member: usize, request: &Challenge) -> Option<Vec<u8>> {
        let agent = &self.fleets.members[member].agent;
        Some(codec::encode(&self.world.prove(agent.instance, agent.id(), request)))
    }
}

/// Adds a token to a request, and lets an agent sign it and send it to a node.
pub(super) fn send(
    world: &mut World,
    node: usize,
    agent: &Agent<Vm>,
    request: EnrolmentRequest,
    token: &Token,
) -> Handle {
    let request = EnrolmentRequest {
        agent: agent.id(),
        evidence: codec::encode(&Evidence::Pieces(world.issue(token))),
        ..request
    };
    world.collect_votes(node, &Verified::sign(request, &agent.identity))
}
