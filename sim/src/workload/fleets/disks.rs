//! Admins lend the keys of disks and destroy them for lack of use, while members report that they run or ask for them.

use keymesh_mesh::custody::message::CustodyMessage;
use keymesh_wire::body::{Body, KeyState, KeyStateChange, Loan};
use keymesh_wire::disks::{Content, DiskClaim, DiskReport, Wish};
use keymesh_wire::ids::{KeyId, StatementId};
use keymesh_wire::time::WallTime;

use crate::agents::request_id;
use crate::workload::Run;
use crate::workload::disasters::TENANT;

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

    /// Lets all admins sign a destruction, which its author then declares to be for lack of use.
    pub(super) fn destroy_unused(&mut self, node: usize, key: KeyId) -> Option<StatementId> {
        let change = KeyStateChange { key, keyring: self.fleet_keyring(), state: KeyState::Destroyed };
        self.state(node, TENANT)?.keys.get(&key)?;
        let signers = self.signers(node, self.document());
        let destruction = self.world.sign_together(node, self.document(), &signers, &Body::SetKeyState(change));
        let id = destruction.first()?.id();
        self.submit_all(node, &destruction).ok()?;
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
