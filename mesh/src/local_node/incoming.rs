//! Documents that peers send but that do not place this node yet.
//!
//! A tenant can place a node long after its genesis. Nodes that hold the tenant's document then send it, but the placed
//! node cannot tell from the first statements whether it may hold the document. It therefore keeps the statements in
//! memory and folds them. As soon as the folded state places this node, it holds the document.
//!
//! Until then the node stores, forwards and serves nothing of the document. A dishonest member can only use up its own
//! small quota here.
//!
//! A large document does not fit into that quota. The node holds it before the placement has arrived if there is a proof
//! that it belongs here ([`is_proven`]). The rest then goes to disk part by part, within the limits of every tenant.

use std::collections::BTreeMap;

use keymesh_wire::body::Body;
use keymesh_wire::ids::{DocumentId, MeshId, NodeId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{BootTime, Millis};

use crate::state::authority::FirstBlockTrust;
use crate::state::graph::{Graph, Insertion};
use crate::state::{Document, Fold, MeshState};

/// The maximum memory for the documents of one peer, as estimated by [`cost`].
const BYTES: usize = 64 << 20;
/// The memory of a document from which on a proof is enough to hold it.
const LARGE: usize = 8 << 20;
/// Memory per statement in addition to its envelope. [`PER_DOCUMENT`] is that per document in addition to its
/// statements.
const PER_STATEMENT: usize = 1024;
/// See [`PER_STATEMENT`].
const PER_DOCUMENT: usize = 64 << 10;
/// Time without new statements after which a document is dropped. Peers that place this node send it again.
const IDLE: Millis = Millis::seconds(600);

/// Incoming documents by id.
#[derive(Debug, Default)]
pub(super) struct Incoming(BTreeMap<DocumentId, IncomingDocument>);

/// The statements of one document that have arrived.
#[derive(Debug)]
struct IncomingDocument {
    document: Document,
    /// Memory used by the statements of each peer.
    sent: BTreeMap<NodeId, usize>,
    last: BootTime,
    is_new: bool,
}

impl Incoming {
    /// Returns true if this node is collecting statements of a document.
    pub(super) fn has(&self, document: &DocumentId) -> bool {
        self.0.contains_key(document)
    }

    /// Returns the statements of a document.
    pub(super) fn graph(&self, document: &DocumentId) -> Option<&Graph> {
        self.0.get(document).map(|part| part.document.graph())
    }

    /// Drops a document.
    pub(super) fn remove(&mut self, document: &DocumentId) {
        self.0.remove(document);
    }

    /// Keeps a statement from a peer if it starts a tenant of this mesh or its parents are here. Returns true if it was
    /// kept.
    pub(super) fn insert(
        &mut self,
        from: NodeId,
        statement: CheckedStatement,
        mesh: MeshId,
        me: NodeId,
        now: BootTime,
    ) -> bool {
        let id = statement.document();
        let begins = match statement.body() {
            Some(Body::TenantGenesis(genesis)) => genesis.mesh == mesh,
            _ => false,
        };
        if !begins && !self.has(&id) {
            return false;
        }
        let cost = cost(&statement);
        let used: usize = self.0.values().filter_map(|part| part.sent.get(&from)).sum();
        if used + cost > BYTES {
            return false;
        }
        if let Some(part) = self.0.get_mut(&id) {
            if !matches!(part.document.insert(statement), Insertion::New(_)) {
                return false;
            }
            *part.sent.entry(from).or_default() += cost;
            (part.last, part.is_new) = (now, true);
            return true;
        }
        let Some(mut document) = Document::begin(statement) else { return false };
        document.trust_first_block_of(vec![me]);
        let sent = BTreeMap::from([(from, cost)]);
        self.0.insert(id, IncomingDocument { document, sent, last: now, is_new: true });
        true
    }

    /// Returns true if statements have arrived since the last fold.
    pub(super) fn has_new(&self) -> bool {
        self.0.values().any(|part| part.is_new)
    }

    /// Lets these parties decide which first block and which restore the documents with new statements follow.
    pub(super) fn trust(&mut self, trust: &FirstBlockTrust) {
        let new = self.0.values_mut().filter(|part| part.is_new);
        new.for_each(|part| part.document.trust_first_block(trust.clone()));
    }

    /// Folds new statements, and removes and returns the documents that place this node, and large ones with a proof.
    pub(super) fn take_placed(
        &mut self,
        me: NodeId,
        fold: Fold,
        is_proven: impl Fn(&Document) -> bool,
        now: BootTime,
    ) -> Vec<Document> {
        let mut placed = Vec::new();
        for (id, part) in &mut self.0 {
            if std::mem::take(&mut part.is_new) {
                part.document.set_fold(fold);
                part.document.refold();
            }
            let is_placed = part.document.tenant().is_some_and(|tenant| tenant.nodes.contains_key(&me));
            if is_placed || (part.sent.values().sum::<usize>() >= LARGE && is_proven(&part.document)) {
                placed.push(*id);
            }
        }
        self.0.retain(|id, part| placed.contains(id) || now.since(part.last) < IDLE);
        placed.iter().filter_map(|id| self.0.remove(id)).map(|part| part.document).collect()
    }
}

/// Returns true if one dishonest member cannot have invented a document: two members offer it, or an operator created it.
pub(super) fn is_proven(document: &Document, offering: &[NodeId], mesh: &MeshState) -> bool {
    let members = offering.iter().filter(|peer| mesh.nodes.contains_key(peer)).count();
    let creator = document.graph().entries()[0].statement.author();
    members >= 2 || (members == 1 && mesh.admins.get(&creator).is_some_and(|admin| !admin.suspended))
}

/// Estimates the memory that a statement uses.
fn cost(statement: &CheckedStatement) -> usize {
    let begins = statement.parents().is_empty();
    statement.bytes().len() + PER_STATEMENT + if begins { PER_DOCUMENT } else { 0 }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{NodeCard, Person, Placement, TenantGenesis};
    use keymesh_wire::ids::Nonce;
    use keymesh_wire::secret::Secret32;
    use keymesh_wire::sign::Identity;
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::gossip::Inventory;
    use crate::local_node::{DocumentStore, InsertOutcome};
    use crate::state::tests::document_builder::{DocumentBuilder, Folded, who};

    const MESH: MeshId = MeshId::from_bytes([7; 32]);
    const ME: NodeId = NodeId::from_bytes([1; 32]);
    const PEER: NodeId = NodeId::from_bytes([2; 32]);

    fn identity(seed: u8) -> Identity {
        Identity::from_seed(Secret32::build(|out| out.fill(seed)))
    }

    fn placement(node: NodeId) -> Placement {
        Placement { node, sealing: [0; 32], zone: "aws/a".into(), provider: "aws".into(), lessee: true, own: false }
    }

    /// Returns the genesis of a tenant on another node, ann's placement of this node, and bob's endorsement of it.
    fn placed_later(mesh: MeshId) -> [CheckedStatement; 3] {
        let [ann, bob] = [identity(1), identity(2)];
        let person = |name: &str, who: &Identity| Person { principal: who.principal(), name: name.into() };
        let genesis = TenantGenesis {
            mesh,
            name: "acme".into(),
            admins: vec![person("ann", &ann), person("bob", &bob)],
            endorsements: 2,
            nodes: vec![placement(PEER)],
            salt: Nonce::from_bytes([0; 16]),
        };
        let sign = |body, after: Option<&CheckedStatement>, who| {
            let parents = after.map(CheckedStatement::id).into_iter().collect();
            CheckedStatement::sign(&body, after.map(CheckedStatement::document), parents, WallTime(1), who)
                .expect("valid")
        };
        let genesis = sign(Body::TenantGenesis(genesis), None, &ann);
        let proposal = sign(Body::PlaceNode(placement(ME)), Some(&genesis), &ann);
        let endorsement = sign(Body::Endorse(proposal.id()), Some(&proposal), &bob);
        [genesis, proposal, endorsement]
    }

    #[test]
    fn a_document_is_held_as_soon_as_it_places_this_node_and_not_before() {
        let mut store = DocumentStore::new(ME, MESH);
        let [genesis, proposal, endorsement] = placed_later(MESH);
        let document = genesis.document();
        for statement in [&genesis, &proposal] {
            assert_eq!(store.insert_from(PEER, statement.clone(), BootTime(0)), InsertOutcome::Incoming);
            assert!(store.take_placed(|_| Vec::new(), BootTime(0)).is_empty(), "one admin of two");
        }
        assert!(!store.holds(&document) && store.documents().is_empty() && store.missing_blobs(&document).is_empty());
        assert!(store.contains(&document, &proposal.id()), "a peer need not send it again");
        assert_eq!(store.insert(genesis), InsertOutcome::NotHosted, "a client cannot store it either");

        assert_eq!(store.insert_from(PEER, endorsement, BootTime(0)), InsertOutcome::Incoming);
        let placed = store.take_placed(|_| Vec::new(), BootTime(0)).pop().expect("it places this node");
        assert_eq!(placed.graph().len(), 3);
        store.adopt_new(placed);
        assert!(store.holds(&document) && !store.is_incoming(&document));
    }

    #[test]
    fn tenants_of_other_meshes_and_statements_without_their_genesis_are_refused() {
        let mut store = DocumentStore::new(ME, MESH);
        let [foreign, ..] = placed_later(MeshId::from_bytes([8; 32]));
        assert_eq!(store.insert_from(PEER, foreign, BootTime(0)), InsertOutcome::NotHosted);
        let [_, proposal, _] = placed_later(MESH);
        assert_eq!(store.insert_from(PEER, proposal, BootTime(0)), InsertOutcome::Orphan);
    }

    #[test]
    fn a_document_that_does_not_place_this_node_is_dropped_after_a_while() {
        let mut incoming = Incoming::default();
        let [genesis, proposal, _] = placed_later(MESH);
        let document = genesis.document();
        assert!(incoming.insert(PEER, genesis, MESH, ME, BootTime(0)));
        assert!(incoming.insert(PEER, proposal, MESH, ME, BootTime(IDLE.0 - 1)));
        assert!(
            incoming.take_placed(ME, Fold::Incremental, |_| true, BootTime(IDLE.0)).is_empty()
                && incoming.has(&document)
        );
        assert!(
            incoming.take_placed(ME, Fold::Incremental, |_| true, BootTime(2 * IDLE.0)).is_empty()
                && !incoming.has(&document)
        );
    }

    #[test]
    fn a_large_document_is_held_before_it_places_this_node_only_with_a_proof() {
        let mut incoming = Incoming::default();
        let [genesis, ..] = placed_later(MESH);
        let (id, creator) = (genesis.document(), genesis.author());
        assert!(incoming.insert(PEER, genesis, MESH, ME, BootTime(0)));
        incoming.0.get_mut(&id).expect("kept").sent.insert(PEER, LARGE);
        assert!(incoming.take_placed(ME, Fold::Incremental, |_| false, BootTime(0)).is_empty());
        let document = incoming.take_placed(ME, Fold::Incremental, |_| true, BootTime(0)).pop().expect("proven");

        let mut builder = DocumentBuilder::mesh(&["fay"], 1);
        let [one, other, stranger] = ["n1", "n2", "eve"].map(who);
        for (node, name) in [(one, "n1"), (other, "n2")] {
            let (zone, provider, address) = ("aws/a".to_owned(), "aws".to_owned(), vec!["10.0.0.1:7400".to_owned()]);
            let (name, mesh, door) = (name.to_owned(), address.clone(), address);
            builder
                .sign("fay", &Body::AdmitNode(NodeCard { node, sealing: [1; 32], name, zone, provider, mesh, door }));
        }
        let mut mesh = builder.mesh_now();
        assert!(is_proven(&document, &[one, other], &mesh));
        assert!(!is_proven(&document, &[one], &mesh) && !is_proven(&document, &[one, stranger], &mesh));
        let operator = mesh.admins[&who("fay")].clone();
        mesh.admins.insert(creator, operator);
        assert!(is_proven(&document, &[one], &mesh) && !is_proven(&document, &[stranger], &mesh));
    }

    #[test]
    fn one_peer_cannot_use_up_the_quota_of_another() {
        let mut incoming = Incoming::default();
        let [genesis, proposal, endorsement] = placed_later(MESH);
        let document = genesis.document();
        assert!(incoming.insert(PEER, genesis, MESH, ME, BootTime(0)));
        incoming.0.get_mut(&document).expect("kept").sent.insert(PEER, BYTES);
        assert!(!incoming.insert(PEER, proposal.clone(), MESH, ME, BootTime(0)));
        let other = NodeId::from_bytes([3; 32]);
        assert!(
            incoming.insert(other, proposal, MESH, ME, BootTime(0))
                && incoming.insert(other, endorsement, MESH, ME, BootTime(0))
        );
        assert_eq!(incoming.take_placed(ME, Fold::Incremental, |_| false, BootTime(0)).len(), 1);
    }
}
