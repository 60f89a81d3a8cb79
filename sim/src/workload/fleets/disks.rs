//! Admins lend the keys of disks and destroy them for lack of use, while members report that they run or ask for them.

use keymesh_mesh::custody::message::CustodyMessage;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Body, Inheritance, KeyState, KeyStateChange, Loan, NewFleet, VersionEnd};
use keymesh_wire::disks::{Content, DiskClaim, DiskReport, Wish};
use keymesh_wire::ids::{KeyId, StatementId};
use keymesh_wire::time::WallTime;

use crate::agents::request_id;
use crate::cloud;
use crate::workload::Run;
use crate::workload::disasters::{BRIEFLY, Step, TENANT};

/// The end of every loan that lasts. No run reaches it, so the oracle needs no clock for loans.
const LOAN_END: WallTime = WallTime(4_000_000_000_000);

impl Run {
    /// Lets something happen to the disk of a member.
    pub(super) fn disk_act(&mut self, node: usize, member: usize) {
        let (key, other) = (self.own_key(member, 1), self.place(self.fleets.members.len()));
        match self.place(8) {
            drawn @ 0..=2 => {
                let until = if drawn == 0 { WallTime::default() } else { LOAN_END };
                self.all_say(node, &Body::LendKey(Loan::new(key, self.owner(other), until)));
            }
            3 => _ = self.destroy_unused(node, key),
            4 => self.report(member, Content::Presence(vec![key]), &[node]),
            5 => self.claim_without_proof(node, other, key),
            _ => self.request_key(node, other, key, Default::default()),
        }
    }

    /// Lends the key of a new machine to another one, which then opens it.
    pub(in crate::workload) fn lend_disk(&mut self, node: usize) -> Step {
        let Some([owner, borrower]) = self.launch_lasting(node, &[])? else { return Ok(()) };
        let key = self.own_key(owner, 1);
        self.decide(node, self.document(), &Body::LendKey(Loan::new(key, self.owner(borrower), LOAN_END)))?;
        self.pass(2_000);
        self.request_key(node, borrower, key, Default::default());
        Ok(())
    }

    /// Destroys a key for lack of use, although its owner runs.
    pub(in crate::workload) fn want_unused_key(&mut self, node: usize) -> Step {
        let Some([owner]) = self.launch_lasting(node, &[])? else { return Ok(()) };
        let key = self.own_key(owner, 1);
        self.destroy_unused(node, key).ok_or_else(|| format!("liveness: the admins cannot destroy {key}"))?;
        let is =
            |wanted: KeyState| move |state: &TenantState| state.keys.get(&key).is_some_and(|key| key.state == wanted);
        self.wait_for_tenant(node, "the unused key is withheld", |state| !is(KeyState::Active)(state))?;
        self.report(owner, Content::Presence(vec![key]), &self.hosts(self.document()));
        self.wait_for_tenant(node, "the destruction of a wanted key stops", is(KeyState::Suspended))?;
        // Nothing asks for this version, so it ends if the run lasts a day.
        let state = self.tenant_at(node)?;
        let first = state.keys.get(&key).and_then(|key| key.versions.first());
        let end =
            first.map(|first| Body::EndVersion(VersionEnd { key, version: first.wrapped.version, is_unused: true }));
        match end.filter(|end| state.is_in_use(end)) {
            Some(end) => self.decide(node, self.document(), &end).map(drop),
            None => Ok(()),
        }
    }

    /// Gives the fleet `web` a long term, a high limit and these `rules`, and launches machines in it. Returns `None` if there are
    /// no fleets, or if a machine gets no key, because too few custodians may be left.
    pub(super) fn launch_lasting<const N: usize>(&mut self, node: usize, rules: &[Body]) -> Step<Option<[usize; N]>> {
        let Some(keyring) = self.fleets.keyring else { return Ok(None) };
        let fleet = NewFleet { hourly: 100, term: Inheritance::LONGEST, ..cloud::fleet("web", "web", keyring) };
        for body in [&Body::SetFleet(fleet)].into_iter().chain(rules) {
            self.decide(node, self.document(), body)?;
        }
        self.pass(2_000);
        let members: [usize; N] = std::array::from_fn(|place| self.fleets.members.len() + place);
        (0..N).for_each(|_| self.launch(node, "web"));
        self.pass(3_000);
        let keys = members.map(|member| self.own_key(member, 1));
        let has_all = |state: &TenantState| keys.iter().all(|key| state.keys.contains_key(key));
        if !self.until(BRIEFLY, |run| run.state(node, TENANT).is_some_and(has_all)) {
            self.count("rare acts left out, because a new machine has no key");
            return Ok(None);
        }
        Ok(Some(members))
    }

    /// Lets all admins sign a destruction for lack of use. Below level 7, its author declares that afterwards.
    pub(super) fn destroy_unused(&mut self, node: usize, key: KeyId) -> Option<StatementId> {
        let state = self.state(node, TENANT).filter(|state| state.keys.contains_key(&key))?;
        let is_unused = state.has(Rule::BLOCKS_DECIDE_ERASURES);
        let change = KeyStateChange { key, keyring: self.fleet_keyring(), state: KeyState::Destroyed, is_unused };
        let signers = self.signers(node, self.document());
        let destruction = self.world.sign_together(node, self.document(), &signers, &Body::SetKeyState(change));
        let id = destruction.first()?.id();
        self.submit_all(node, &destruction).ok()?;
        if is_unused {
            return Some(id);
        }
        let signers = self.signers(node, self.document());
        let declaration =
            self.world.sign_together(node, self.document(), signers.get(..1)?, &Body::DeclareUnused(vec![id]));
        self.submit_all(node, &declaration).ok().map(|()| id)
    }

    pub(super) fn claim_without_proof(&mut self, node: usize, member: usize, key: KeyId) {
        let signer = (self.fleets.members[member].agent.id(), self.world.time());
        let claim = DiskClaim::new((self.tenants[TENANT].id, key), Wish::Own, signer, &[]);
        self.report(member, Content::Claim(claim), &[node]);
    }

    pub(super) fn report(&mut self, member: usize, content: Content, custodians: &[usize]) {
        let (request, agent) = (request_id(&mut self.world.rng), &self.fleets.members[member].agent.identity);
        let report = DiskReport::sign(self.tenants[TENANT].id, request, self.world.time(), content, agent);
        for node in custodians {
            self.world.send_custody(*node, *node, CustodyMessage::DiskAsk(report.bytes().to_vec().into(), true));
        }
    }
}
