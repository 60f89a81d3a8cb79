//! Receipts of agents: whether a machine that requests a volume's key continues from its previous receipt (I9).
//!
//! A key is released only after its receipt was checked here, and every node of the tenant is informed of the receipt.
//! A node that detects two machines with one agent's key publishes this in the tenant's document, which blocks the
//! agent on all nodes.

use keymesh_mesh::custody::agent_histories::receipt_of_request;
use keymesh_mesh::custody::message::CustodyMessage;
use keymesh_mesh::custody::receipts::{ReceiptConflict, ReceiptScope};
use keymesh_mesh::replica::{Channel, Input};
use keymesh_wire::ids::{NodeId, TenantId};
use keymesh_wire::receipt::{Fork, VerifiedReceipt};
use keymesh_wire::request::Receipt;

use super::{Command, Node};
use crate::clock;

impl Node {
    /// Returns the receipt that an agent sent with its request for a key. Ignores a receipt that was signed by a clock
    /// far from this node's.
    ///
    /// # Errors
    /// A description of what is wrong with the receipt.
    pub(crate) fn sent_receipt(&self, receipt: &Receipt, of: ReceiptScope) -> Result<Option<VerifiedReceipt>, String> {
        receipt_of_request(receipt, of, clock::wall(), self.clock_tolerance)
    }

    /// Checks that a receipt continues from what this node knows of the agent. If it reveals two machines, reports them
    /// to all nodes.
    ///
    /// # Errors
    /// [`ReceiptConflict`].
    pub fn follow(&self, shown: &VerifiedReceipt) -> Result<(), ReceiptConflict> {
        let followed = self.custodian.memory.lock().agents.follow(&self.view(), shown);
        if let Err(ReceiptConflict::Fork(fork)) = &followed {
            self.report_fork(shown.tenant, fork.clone());
        }
        followed
    }

    /// Reports two machines with one agent's key to all nodes.
    pub(crate) fn report_fork(&self, tenant: TenantId, fork: Box<Fork>) {
        // If the core is too busy, the next request of either machine reveals them again.
        let _ = self.commands.try_send(Command::Input(Input::ReportFork { tenant, fork }));
    }

    /// Sends an agent's receipt to the other nodes of the tenant.
    pub(crate) fn announce_receipt(&self, shown: &VerifiedReceipt) {
        let view = self.view();
        let Some(tenant) = view.tenant(&shown.tenant) else { return };
        let frame = CustodyMessage::ReceiptSeen(shown.envelope.clone()).to_frame();
        for node in self.peers.up().into_iter().filter(|node| view.counts(tenant.tenant(), node)) {
            self.send(node, Channel::Custody, frame.clone());
        }
    }

    /// Handles an agent's receipt that another node received.
    pub(crate) fn on_receipt(&self, from: &NodeId, envelope: &[u8]) {
        let Ok(shown) = VerifiedReceipt::read(envelope) else { return };
        let fork = self.custodian.memory.lock().agents.follow_other(&self.view(), from, &shown);
        match fork {
            Some(fork) => self.report_fork(shown.tenant, fork),
            None => self.waiting.released((shown.tenant, shown.agent, shown.key), false, clock::now()),
        }
    }
}
