//! A machine opens a volume with an approval for one opening. A copy of its disk repeats the request at once, and the
//! machine itself minutes later. The approval must permit neither (I2).

use keymesh_wire::audit::{AuditKind, Outcome};
use keymesh_wire::body::{Approval, Body, Verdict};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{KeyId, RequestId, StatementId};
use keymesh_wire::request::{QuorumRequest, Receipt};
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::sealing::recipient::OneTimeKeys;
use keymesh_wire::secret::Secret32;
use keymesh_wire::suite::Level;
use keymesh_wire::time::WallTime;
use rand_core::Rng;

use super::approvals::APPLICANT;
use super::{BlindRequest, FollowUp, KnownKey, PendingRequest, Run};
use crate::agents::BlindRelease;
use crate::node::EPOCH;

/// The two minutes in which a process may repeat an opening, and some more for clocks that drift.
const LATE: u64 = 125_000;
/// Duration of the approval.
const APPROVED_FOR: u64 = 900_000;
/// Time that the custodians get for a statement or a request.
const WAIT: u64 = 1_500;

/// An opening that custodians permitted.
#[derive(Debug, Clone)]
pub(crate) struct ApprovedOpening {
    key: KeyId,
    approval: StatementId,
    receipt: Receipt,
    /// The secret that only the machine's process has.
    process: [u8; 32],
    at: u64,
}

fn secret(process: [u8; 32]) -> SealingSecret {
    SealingSecret::from_secret(Secret32::build(|bytes| *bytes = process))
}

impl Run {
    /// Approves one opening of a quorum key, which the machine and a copy of it then request.
    pub(super) fn open_and_repeat(&mut self, tenant: usize, node: usize) {
        let keyrings = self.tenants[tenant].approved_keyrings();
        let needs_approval = |known: &&KnownKey| !known.leased && keyrings.contains(&known.keyring);
        let Some(KnownKey { key, keyring, .. }) = self.tenants[tenant].keys.iter().rfind(needs_approval).cloned()
        else {
            return;
        };
        let ([mut process, mut other], mut random) = ([[0; 32]; 2], [0; 12]);
        [&mut process[..], &mut other, &mut random].into_iter().for_each(|bytes| self.world.rng.fill_bytes(bytes));
        let agent = self.tenants[tenant].agents[APPLICANT].id();
        let last = &mut self.tenants[tenant].volumes.entry((agent, key)).or_insert_with(|| vec![None])[0];
        let receipt = Receipt::of_process(last.as_ref(), ("disk", "boot"), random, secret(process).public().as_bytes());
        *last = Some(receipt.clone());

        // From level 5 on, approvers also name the request, as the command line does unless they pass `--uses`.
        let names_request = self.state(node, tenant).is_some_and(|state| state.level >= Some(Level(5)));
        let request = (names_request && self.place(3) > 0).then(|| receipt.hash());
        let (verdict, until) = (Verdict::Approve, WallTime(EPOCH + self.world.at() + APPROVED_FOR));
        let body = Body::Approve(Approval { agent, key, keyring, verdict, until, uses: Some(1), request });
        let tenancy = &self.tenants[tenant];
        let statements = self.world.sign_together(node, tenancy.document(), &[&tenancy.approver], &body);
        self.submit_statements(node, &statements, Vec::new(), body.kind(), FollowUp::Nothing);
        self.pass(WAIT);

        let Some(approval) = statements.first().map(|statement| statement.id()) else { return };
        let opening = ApprovedOpening { key, approval, receipt, process, at: 0 };
        if self.is_permitted(tenant, &opening) {
            self.repeat(tenant, &ApprovedOpening { process: other, ..opening.clone() }, "by another process");
            self.tenants[tenant].opened.push(ApprovedOpening { at: self.world.at(), ..opening });
        }
    }

    /// Repeats the openings whose time for repetitions is over.
    pub(super) fn repeat_late(&mut self, tenant: usize) {
        let (now, tenancy) = (self.world.at(), &mut self.tenants[tenant]);
        let late: Vec<_> = tenancy.opened.extract_if(.., |opening| opening.at + LATE < now).collect();
        for opening in late {
            let tenancy = &self.tenants[tenant];
            // After a later receipt, this one would only show a clone.
            let disks = tenancy.volumes.get(&(tenancy.agents[APPLICANT].id(), opening.key));
            if disks.is_some_and(|disks| disks[0].as_ref() == Some(&opening.receipt)) {
                self.repeat(tenant, &opening, "minutes later");
            }
        }
    }

    /// Waits until the time for repetitions is over for all openings, and repeats them. Short runs end before that.
    pub(super) fn repeat_the_rest(&mut self) {
        let openings = self.tenants.iter().flat_map(|tenancy| &tenancy.opened);
        let Some(last) = openings.map(|opening| opening.at).max() else { return };
        self.pass((last + LATE + 1).saturating_sub(self.world.at()));
        (0..self.tenants.len()).for_each(|tenant| self.repeat_late(tenant));
    }

    fn repeat(&mut self, tenant: usize, opening: &ApprovedOpening, how: &str) {
        let is_permitted = self.is_permitted(tenant, opening);
        // Custodians count by their audit logs and their clocks.
        let may_have_lost_count = !self.spoiled.is_empty() || !self.jumped.is_empty() || self.has_lost_records;
        match (is_permitted, may_have_lost_count) {
            (true, false) => self.world.violation(format!("I2: {} permits an opening again {how}", opening.approval)),
            (true, true) => {}
            (false, _) => self.count(format!("openings refused {how}")),
        }
    }

    /// Requests an opening. Returns true if an honest custodian contributes to it because of its approval.
    fn is_permitted(&mut self, tenant: usize, opening: &ApprovedOpening) -> bool {
        let Some(node) = self.holder(tenant) else { return false };
        let request = self.ask_as_process(tenant, node, opening);
        self.pass(WAIT);
        let honest = (0..self.world.size()).filter(|node| !self.scenario.byzantine.contains(node));
        honest.flat_map(|node| self.world.node(node).disk.audit()).any(|record| {
            (record.request, record.kind, record.outcome) == (request, AuditKind::QuorumPartial, Outcome::Allowed)
                && record.approvals.iter().flatten().any(|approval| *approval == opening.approval)
        })
    }

    fn ask_as_process(&mut self, tenant: usize, node: usize, opening: &ApprovedOpening) -> RequestId {
        let (tenancy, key) = (&self.tenants[tenant], opening.key);
        let agent = &tenancy.agents[APPLICANT];
        let recipient = OneTimeKeys::with_classical(secret(opening.process), &mut self.world.rng);
        let (request, id) = (recipient.request(), agent.id());
        let asked = QuorumRequest {
            suite: recipient.suite(),
            tenant: tenancy.id,
            request,
            agent: id,
            issued: WallTime(EPOCH + self.world.at()),
            key,
            version: None,
            recipient: recipient.recipient(),
            receipt: opening.receipt.clone(),
        };
        let signed = Verified::sign(asked, &agent.identity);
        let question = BlindRelease { tenant: tenancy.id, key, request, recipient, signed, proof: None };
        self.world.describe_act(|| format!("agent {id:?} shows an approved receipt for {key:?} to n{}", node + 1));
        let handle = self.world.request_blind_release(node, &question, &[]);
        let (versions, epochs, without) = Default::default();
        self.wait(
            handle,
            PendingRequest::Blind(BlindRequest { tenant, key, node, question, versions, epochs, without }),
        );
        request
    }
}
