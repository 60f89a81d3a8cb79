//! The approver permits machines a number of openings of a key, or denies them.

use keymesh_wire::body::{Approval, Body, Verdict};
use keymesh_wire::time::WallTime;

use super::{FollowUp, KnownKey, Run};
use crate::draw;
use crate::node::EPOCH;

/// The agent that needs approvals. Two keyrings' policies permit its zone only with one.
pub(super) const APPLICANT: usize = 2;

impl Run {
    /// Decides about a machine, which then requests the key more often than most approvals permit.
    pub(super) fn approve(&mut self, tenant: usize, node: usize) {
        let Some(known) = self.key_to_approve(tenant, node) else { return };
        let verdict = if self.place(8) == 0 { Verdict::Deny } else { Verdict::Approve };
        let uses = (self.place(4) > 0).then(|| 1 + self.place(3) as u32);
        let until = WallTime(EPOCH + self.world.at() + draw::between(&mut self.world.rng, 5_000, 300_000));
        let KnownKey { key, keyring, leased, .. } = known;
        let agent = self.tenants[tenant].agents[APPLICANT].id();
        let body = Body::Approve(Approval { agent, key, keyring, verdict, until, uses, request: None });
        let tenancy = &self.tenants[tenant];
        let statements = self.world.sign_together(node, tenancy.document(), &[&tenancy.approver], &body);
        self.submit_statements(node, &statements, Vec::new(), body.kind(), FollowUp::Nothing);
        for _ in 0..4 {
            self.pass(1_000);
            let Some(node) = self.holder(tenant) else { return };
            match leased {
                true => self.release_at(tenant, node, APPLICANT, key),
                false => self.ask_at(tenant, node, APPLICANT, key),
            };
        }
    }

    /// Draws a key that a node knows, preferably one that needs approvals.
    fn key_to_approve(&mut self, tenant: usize, node: usize) -> Option<KnownKey> {
        let tenancy = &self.tenants[tenant];
        let keyrings = tenancy.approved_keyrings();
        let keys = tenancy.keys.iter().filter(|known| keyrings.contains(&known.keyring));
        let keys: Vec<KnownKey> = keys.cloned().collect();
        if keys.is_empty() || self.place(8) == 0 {
            return self.key_at(tenant, node);
        }
        Some(keys[self.place(keys.len())].clone())
    }
}
