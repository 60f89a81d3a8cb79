//! The order in which the replica calls its protocols after a change of the state, a custody message, or a tick.

use std::sync::Arc;

use keymesh_wire::ids::{DocumentId, NodeId};
use keymesh_wire::suite::Level;

use super::Replica;
use crate::custody::message::CustodyMessage;
use crate::gossip::Inventory as _;
use crate::local_node::LocalNode;
use crate::recovery::deal_to_holders;
use crate::state::{DocumentState, TenantState};
use crate::step::{Context, Effect, Write};

impl Replica {
    /// Updates the state and reacts to the changes until there are no more, then publishes the view.
    pub(super) fn converge(&mut self, cx: &mut Context<'_>) {
        self.node.adopt_placed(cx);
        loop {
            self.node.refold_now();
            let changed = std::mem::take(&mut self.node.refolded);
            if changed.is_empty() {
                break;
            }
            for id in changed {
                self.react(id, cx);
            }
        }
        if self.node.views.is_changed {
            self.leases.end(&mut self.node, cx.now);
        }
        let LocalNode { views, shares, fences, .. } = &mut self.node;
        if let Some(touched) = views.publish(self.leases.held(), shares, fences.closed(), cx) {
            for tenant in &touched {
                self.attestations.track(&views.published, *tenant, cx.now);
                self.generation_copies.track(&views.published, *tenant, cx.now);
            }
            self.attestations.request_leases(&mut self.leases, cx.now);
            self.leases.retry_attempts(&self.node, cx);
        }
    }

    fn react(&mut self, id: DocumentId, cx: &mut Context<'_>) {
        self.node.views.is_changed = true;
        let links = self.node.document_store.new_links(&id);
        cx.step.batch.writes.extend(links.into_iter().map(|link| Write::ChainLink { document: id, link }));
        let Some(document) = self.node.document_store.document(&id) else { return };
        let above = document.above();
        let state = document.state().clone();
        match &*state {
            DocumentState::Mesh(mesh) => {
                self.node.views.mesh_level = document.blocks().level();
                let halt = mesh.stop();
                if self.node.views.halt.as_deref() != halt.as_ref() {
                    self.node.views.halt = halt.map(Arc::new);
                }
                if *self.node.views.published.members != mesh.nodes || self.node.former != mesh.former {
                    self.node.views.set_members(&mesh.nodes);
                    self.node.former.clone_from(&mesh.former);
                    let known = mesh.nodes.values().chain(mesh.former.values());
                    let others = known.filter(|card| card.node != self.node.me).cloned().collect();
                    cx.step.effects.push(Effect::Peers(others));
                }
                if above.is_none() {
                    // A node that was replaced is fenced for all documents.
                    let ids = match document.has_replaced(&self.node.me) {
                        true => self.node.document_store.documents(),
                        false => vec![id],
                    };
                    for id in ids {
                        self.node.fences.try_open(id, &self.node.document_store, self.node.me, cx);
                    }
                    self.blocks.make_block(&mut self.node, id, cx);
                }
            }
            DocumentState::Tenant(tenant) => self.react_to_tenant(tenant, above, &state, cx),
        }
    }

    fn react_to_tenant(
        &mut self,
        tenant: &TenantState,
        above: Option<Level>,
        state: &Arc<DocumentState>,
        cx: &mut Context<'_>,
    ) {
        let node = &mut self.node;
        let id = tenant.tenant.into();
        node.views.mark_changed(tenant.tenant);
        if above.is_none() {
            node.fences.try_open(id, &node.document_store, node.me, cx);
        }
        if above.is_none() && !node.is_fenced(&tenant.tenant) {
            self.witness.witness(node, id, tenant, cx);
            self.keygen.make_roots(node, tenant, cx);
            // This comes first, so that a custodian adopts no edition after it has committed to another committee.
            self.editions.act(node, tenant, cx);
            self.resharing.make_epochs(node, id, tenant, cx);
            deal_to_holders(node, id, tenant, cx);
            self.blocks.make_block(node, id, cx);
        }
        let known = node.views.tenants.get(&tenant.tenant).cloned();
        // The nodes that hold the document send it to a newly placed node, whichever admin completed the placement.
        let was_placed = |node: &NodeId| known.as_ref().is_none_or(|known| known.tenant().nodes.contains_key(node));
        for placed in tenant.nodes.keys().filter(|node| !was_placed(node)) {
            node.gossip.placed(id, *placed, cx.now.boot);
        }
        if above.is_none() {
            self.erasures.on_change(node, id, tenant, known.as_deref(), cx);
        }
        let blobs = node.document_store.blobs_of(&id);
        let made = |sharing, public: &[u8]| self.resharing.public_half(sharing, public);
        let secrets = tenant.masks.roots.keys().filter_map(|root| node.set_secrets.get(root)).flat_map(Clone::clone);
        node.views.update_tenant(tenant.tenant, state, above, blobs, secrets.collect(), made);
        self.leases.on_change(node, tenant.tenant, cx);
        self.repairs.start(node, tenant, cx);
    }

    /// Handles a message on the custody channel. Those that the caller handles itself are ignored.
    pub(super) fn on_custody_message(&mut self, from: NodeId, message: CustodyMessage, cx: &mut Context<'_>) {
        let node = &mut self.node;
        match message {
            CustodyMessage::Ceremony(envelope) => self.keygen.receive(node, from, &envelope, cx),
            CustodyMessage::Answer(answer) => self.leases.on_answer(node, from, answer, cx),
            CustodyMessage::TipsAsk(tenant, nonce) => {
                node.fences.send_tips(&node.document_store, from, tenant, nonce, cx)
            }
            CustodyMessage::Tips(tenant, nonce, tips) => {
                if node.fences.on_tips(from, tenant, nonce, tips) {
                    node.refolded.insert(tenant.into());
                }
            }
            CustodyMessage::SecretsAsk(of, key) => self.editions.answer(node, from, of, &key, cx),
            CustodyMessage::Secrets(of, sealed) => self.editions.receive(node, from, of, &sealed, cx),
            CustodyMessage::Hello(_)
            | CustodyMessage::Repair(_)
            | CustodyMessage::LeaseAsk(..)
            | CustodyMessage::QuorumAsk(..)
            | CustodyMessage::EnrolAsk(_)
            | CustodyMessage::VersionAsk(..)
            | CustodyMessage::DiskAsk(..)
            | CustodyMessage::Copies(_)
            | CustodyMessage::Kept(_)
            | CustodyMessage::ReceiptSeen(_)
            | CustodyMessage::GatewayAsk(..)
            | CustodyMessage::SeedAsk(_)
            | CustodyMessage::CountAsk(_) => {}
        }
    }

    /// Does all work that is due.
    pub(super) fn tick(&mut self, cx: &mut Context<'_>) {
        let node = &mut self.node;
        let actions = node.gossip.tick(&node.document_store, cx.now.boot, &mut cx.rng);
        node.carry_out(actions, cx);
        node.warn_of_floods(cx);
        self.keygen.tick(node, cx);
        node.fences.tick(&node.document_store, node.me, cx);
        self.resharing.tick(node, cx);
        self.blocks.tick(node, cx);
        self.resharing.refresh_old(node, cx);
        self.repairs.tick(node, cx);
        self.editions.tick(node, cx.now.boot);
        self.erasures.tick(node, cx);
        self.witness.tick(node, cx.now.boot);
        self.leases.end(node, cx.now);
        self.leases.renew(node, cx.now);
        self.generation_copies.make(&mut self.leases, node, cx);
        self.attestations.request_leases(&mut self.leases, cx.now);
        self.leases.retry_attempts(node, cx);
        self.leases.accuse_false_copies(node, cx);
    }
}
