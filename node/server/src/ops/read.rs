//! Read operations: the node itself, its status, documents and ciphertexts. For audit records, see [`super::audit`].
//!
//! [`keymesh_entries::reader`] decides who may read what.

use keymesh_advisor::conditions::PublicCondition;
use keymesh_advisor::conditions::list::NOT_SERVING;
use keymesh_entries::reader::{self, Reader};
use keymesh_entries::status::BackupSettings;
use keymesh_mesh::state::DocumentState;
use keymesh_mesh::view::View;
use keymesh_wire::api::{
    Addresses, Blob, ConditionStatus, DocumentStatements, DocumentStatus, LeaseStatus, Membership, NodeInfo,
    PeerStatus, Status,
};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{BlobHash, DocumentId, NodeId};
use keymesh_wire::membership::HistoryQuery;
use keymesh_wire::suite::LEVEL;
use tokio::sync::oneshot;

use super::{Allowance, Caller};
use crate::clock;
use crate::node::peers::Peer;
use crate::node::{Command, Node, unavailable};

impl Node {
    /// Returns the information that clients get before they prove an identity.
    pub(crate) fn info(&self) -> NodeInfo {
        NodeInfo { mesh: self.mesh, node: self.me, level: LEVEL, time: clock::wall(), version: version() }
    }

    /// Returns the members of the mesh, and the current addresses of those that have moved.
    pub fn members(&self, query: impl Into<HistoryQuery>) -> Membership {
        let view = self.view();
        let addresses = self.addresses.moved(|node| view.members.get(node));
        Membership { addresses, ..self.membership.load().membership(query) }
    }

    /// Accepts signed address records, and returns all that this node knows.
    ///
    /// # Errors
    /// [`Code::Throttled`].
    pub(crate) fn exchange_addresses(&self, allowance: &Allowance, theirs: &Addresses) -> Result<Addresses, WireError> {
        let amount = u32::try_from(theirs.records.len().max(1)).unwrap_or(u32::MAX);
        self.spend(&allowance.statements, &self.shared.statements, amount)?;
        self.learn_addresses(&self.me, &theirs.records);
        Ok(Addresses { records: self.addresses.envelopes() })
    }

    /// Returns the state of this node and of its peers as it sees them.
    ///
    /// # Errors
    /// [`Code::Unavailable`].
    pub async fn status(&self) -> Result<Status, WireError> {
        let known = self.peers.all();
        // The core does not reply while it waits for its disk.
        let (documents, lags) = match self.audit.blocks_core() {
            true => (self.health.kept_documents(), vec![0; known.len()]),
            false => self.documents_and_lags(&known).await?,
        };
        let stats = self.transport.stats();
        let round_trip = |node: &NodeId| stats.peers.iter().find(|peer| peer.node == *node)?.round_trip_micros;
        let relayed = self.relayed();
        let peers = known.into_iter().zip(lags).map(|(peer, lagging)| PeerStatus {
            node: peer.card.node,
            round_trip_us: round_trip(&peer.card.node),
            name: peer.card.name,
            zone: peer.card.zone,
            reachable: peer.up,
            relayed: !peer.up && relayed.contains(&peer.card.node),
            clock_difference_ms: peer.clock_difference,
            lagging,
        });
        let view = self.view();
        let now = clock::now();
        let conditions = crate::node::conditions::present(self, &view);
        let is_shown = |found: &&PublicCondition| found.condition.is_limit && found.condition.code != NOT_SERVING;
        let limits = conditions.iter().filter(is_shown);
        let warnings = self.not_serving_reason().into_iter().chain(limits.map(PublicCondition::line));
        let warnings = warnings.chain(self.reported_problems()).collect();
        Ok(Status {
            card: view.members.get(&self.me).cloned(),
            node: self.me,
            mesh: self.mesh,
            level: LEVEL,
            version: version(),
            time: now.wall,
            uptime: now.boot.since(self.started),
            peers: peers.collect(),
            documents,
            leases: leases(&view, now),
            audit_sequence: self.audit.head().seq,
            warnings,
            conditions: conditions.iter().map(ConditionStatus::from).collect(),
        })
    }

    /// Returns this node's destinations to an operator, who passes them to new nodes.
    pub(crate) fn backup_settings(&self, caller: &Caller) -> Result<BackupSettings, WireError> {
        let state = self.mesh_state.load();
        let Some(DocumentState::Mesh(mesh)) = state.as_deref() else { return Err(unavailable()) };
        let operator = mesh.admins.get(&caller.principal);
        operator.filter(|one| !one.suspended).map(|_| self.backups.settings.clone()).ok_or_else(WireError::refused)
    }

    async fn documents_and_lags(&self, peers: &[Peer]) -> Result<(Vec<DocumentStatus>, Vec<usize>), WireError> {
        let (to, documents) = oneshot::channel();
        self.send_query(Command::Documents(to)).await?;
        let (to, lags) = oneshot::channel();
        self.send_query(Command::Lag(peers.iter().map(|peer| peer.card.node).collect(), to)).await?;
        let documents = documents.await.map_err(|_| unavailable())?;
        self.health.keep_documents(&documents);
        Ok((documents, lags.await.map_err(|_| unavailable())?))
    }

    /// Returns a whole document. The mesh's is public, and a tenant's is also available to its suspended admins.
    /// Auditors of a namespace get only parts: see [`super::entries`].
    ///
    /// # Errors
    /// [`Code::SessionRequired`], [`WireError::refused`]; for authorised callers also [`Code::NotFound`].
    pub async fn document(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
    ) -> Result<DocumentStatements, WireError> {
        reader::ensure_statements(&self.view(), caller, document)?;
        let (to, statements) = oneshot::channel();
        self.send_query(Command::Statements(document, to)).await?;
        let statements = statements.await.map_err(|_| unavailable())?.ok_or_else(missing)?;
        Ok(DocumentStatements { document, statements })
    }

    /// Returns a ciphertext. Those of a tenant are only available to principals that may read all of its audit records.
    ///
    /// # Errors
    /// As [`Node::document`].
    pub(crate) async fn blob(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        hash: BlobHash,
    ) -> Result<Blob, WireError> {
        if document != DocumentId::from(self.mesh) {
            Reader::new(&self.view(), caller, document.into())?.ensure_ciphertexts()?;
        }
        let (to, bytes) = oneshot::channel();
        self.send_query(Command::Blob(document, hash, to)).await?;
        let bytes = bytes.await.map_err(|_| unavailable())?.ok_or_else(missing)?;
        Ok(Blob { bytes })
    }
}

fn missing() -> WireError {
    WireError::new(Code::NotFound, "this node does not have it")
}

fn version() -> String {
    env!("CARGO_PKG_VERSION").to_owned()
}

fn leases(view: &View, now: keymesh_wire::time::Now) -> Vec<LeaseStatus> {
    let live = view.leases.iter().filter(|(_, lease)| !lease.is_over(now));
    live.map(|((tenant, generation), lease)| {
        let keyring = &generation.keyring;
        let known = view.tenants.get(tenant).and_then(|view| view.tenant().keyrings.get(keyring));
        LeaseStatus {
            tenant: *tenant,
            keyring: *keyring,
            name: known.and_then(|keyring| keyring.names.iter().next().cloned()).unwrap_or_default(),
            generation: lease.generation,
            remaining: lease.expires.since(now.boot),
        }
    })
    .collect()
}
