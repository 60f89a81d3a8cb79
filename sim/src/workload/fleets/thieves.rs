//! A thief has a snapshot of a member's disks, and a dishonest node that forwards everything and has seen the member's proofs.
//!
//! I9: no honest node gives the thief a key or accepts its version, unless admins have waived the proof.

use keymesh_mesh::release::{self, Decision, ShownQuote};
use keymesh_wire::body::{Body, ProofWaiver, Subject};
use keymesh_wire::codec;
use keymesh_wire::envelope::Verified;
use keymesh_wire::evidence::Challenge;
use keymesh_wire::fleet::VersionRequest;
use keymesh_wire::ids::KeyId;
use keymesh_wire::proof::InstanceProof;
use keymesh_wire::request::Receipt;
use keymesh_wire::sign::Identity;
use keymesh_wire::time::{Millis, WallTime};

use crate::agents::request_id;
use crate::cloud::Token;
use crate::people::nonce;
use crate::workload::disasters::{Step, TENANT};
use crate::workload::{PendingRequest, Run};

/// What a thief sends instead of the member's proof.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Forgery {
    Nothing,
    /// The proof of another request.
    Replayed,
    /// The evidence in that proof, with the thief's own key.
    OtherKey,
    /// A valid proof of the thief's own instance in the same fleet.
    OtherInstance,
    OtherIssuer,
    /// A token that the thief got on the instance a quarter of an hour ago.
    OldToken,
}

impl Forgery {
    pub(super) const ALL: [Self; 6] =
        [Self::Nothing, Self::Replayed, Self::OtherKey, Self::OtherInstance, Self::OtherIssuer, Self::OldToken];
}

impl Run {
    /// Lets a thief ask all custodians for a member's key, ask for a leased key, and repeat the member's last version.
    pub(super) fn use_snapshot(&mut self, node: usize, member: usize, forgery: Forgery) {
        if !self.must_prove(node, member) {
            return;
        }
        let (tenant, name) = (self.tenants[TENANT].id, self.owner(member).instance);
        self.world.describe_act(|| format!("a snapshot of {name} asks n{} with {forgery:?}", node + 1));
        let receipt = Receipt::after(None, "disk", "thief", *nonce(&mut self.world.rng).as_bytes());
        let (agent, key) = (&self.fleets.members[member].agent, self.own_key(member, 1));
        let mut question = agent.asks_with(tenant, key, receipt, self.world.at(), &mut self.world.rng);
        question.proof = self.forge_proof(member, forgery, &Challenge::of_request(&question.signed));
        self.world.issuer.stolen.insert(question.request);
        self.world.ask(node, &question);
        if let Some(known) = self.key_at(TENANT, node).filter(|known| known.leased) {
            let shown = ShownQuote::of(&question.signed, tenant, question.proof.as_deref()).expect("a small proof");
            self.ask_lessee(node, member, known.key, shown);
        }
        if let Some(last) = self.fleets.members[member].last_version.clone() {
            let (request, issued) = (request_id(&mut self.world.rng), self.world.time());
            let signed =
                Verified::sign(VersionRequest { request, issued, ..last }, &self.fleets.members[member].agent.identity);
            let proof = self.forge_proof(member, forgery, &Challenge::of_request(&signed));
            self.world.issuer.stolen.insert(request);
            let handle = self.world.collect_key_votes(node, &signed, proof);
            self.wait(handle, PendingRequest::Member { node, member });
        }
        self.count("requests of snapshots");
    }

    /// Lets admins waive the proof of a new machine, which then asks without one.
    pub(in crate::workload) fn waive_proof(&mut self, node: usize) -> Step {
        let Some([member]) = self.launch_lasting(node, &[])? else { return Ok(()) };
        self.fleets.members[member].is_waived = true;
        let (subject, until) =
            (Subject::Instance(self.owner(member).instance), self.world.time().plus(Millis::seconds(3600)));
        // A waiver asks for no block, so this cannot wait until it is final.
        let (document, body) = (self.document(), Body::WaiveProof(ProofWaiver { subject, until: Some(until) }));
        let statements = self.world.sign_together(node, document, &self.signers(node, document), &body);
        self.submit_all(node, &statements)?;
        self.pass(2_000);
        let (agent, tenant) = (&self.fleets.members[member].agent, self.tenants[TENANT].id);
        let question = agent.quorum_request(tenant, self.own_key(member, 1), self.world.at(), &mut self.world.rng);
        self.request_blindly(TENANT, node, question);
        Ok(())
    }

    /// Returns true if all honest votes for a member demand its proof, and admins have not waived that.
    fn must_prove(&self, node: usize, member: usize) -> bool {
        let Some(facts) = self.facts_at(node).filter(|_| !self.fleets.members[member].is_waived) else { return false };
        let is_honest = |voter| self.world.index_of(voter).is_some_and(|node| !self.world.is_byzantine(node));
        let votes = facts.votes.get(&self.owner(member).instance).into_iter().flatten();
        facts.is_at_level_7
            && votes
                .filter(|(voter, _)| is_honest(voter))
                .all(|(_, vote)| vote.term.is_some_and(|term| term.promise.is_some()))
    }

    fn ask_lessee(&mut self, node: usize, member: usize, key: KeyId, shown: Option<ShownQuote>) {
        let Some(view) = self.world.node(node).view().cloned() else { return };
        let now = self.world.node(node).now(self.world.at());
        let mut request =
            self.fleets.members[member].agent.release_request(self.tenants[TENANT].id, key, &mut self.world.rng);
        request.remembered.quote = shown.map(|mut shown| shown.status(&view, now.wall)).unwrap_or_default();
        if matches!(release::decide(&view, &request, now).0, Decision::Release(_) | Decision::NeedLease { .. }) {
            self.world.violation(format!("I9: n{} would release {key} to a snapshot", node + 1));
        }
    }

    fn forge_proof(&mut self, member: usize, forgery: Forgery, request: &Challenge) -> Option<Vec<u8>> {
        let (agent, vm) = (self.fleets.members[member].agent.id(), self.fleets.members[member].agent.instance);
        let (key, other) = (Identity::generate(&mut self.world.rng), self.new_vm(vm.role));
        let seen = self.world.prove(vm, agent, &Challenge::of_instance(&agent, &agent));
        let token = self.world.token(vm, Challenge::of_instance(&agent, &key.principal()).audience());
        let evidence = match forgery {
            Forgery::Nothing => return None,
            Forgery::Replayed => return Some(codec::encode(&seen)),
            Forgery::OtherKey => seen.evidence,
            Forgery::OtherInstance => Token { vm: other, ..token }.piece(),
            Forgery::OtherIssuer => Token { is_foreign: true, ..token }.piece(),
            Forgery::OldToken => Token { issued: WallTime(token.issued.0 - 15 * 60_000), ..token }.piece(),
        };
        Some(codec::encode(&InstanceProof::sign(&key, evidence, request)))
    }
}
