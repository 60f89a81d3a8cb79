//! Reads documents from running nodes, each as one node has it at one time.
//!
//! A node only appends to its order of statements while it runs. So the first statements, as many as the node counts when
//! the snapshot begins, are exactly what it has at that time, however many arrive while they are read. Ciphertexts are on
//! its disk before the statements that name them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_client::client::{Client, Session};
use keymesh_client::error::ClientError;
use keymesh_client::mutant::{self, Mutant};
use keymesh_client::query::query;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::api::{AuditPage, AuditQuery, Blob, Status};
use keymesh_wire::backup::AuditHead;
use keymesh_wire::entries::{CiphertextPage, CiphertextQuery};
use keymesh_wire::error::Code;
use keymesh_wire::ids::{BlobHash, DocumentId, MeshId, NodeId};
use keymesh_wire::sign::Signer;

use super::freshness;
use crate::error::AdminError;
use crate::report::backup::Outdated;
use crate::session::connect;
use crate::session::env::{Door, Env};
use crate::session::folding::fold;

/// The nodes to read, and the key that may read them.
pub struct Source<'e> {
    env: &'e Env,
    pub mesh: MeshId,
    doors: Vec<Door>,
    signer: Arc<dyn Signer>,
}

/// A document as a node had it, and the connection that reads its ciphertexts.
#[derive(Debug)]
pub struct Snapshot {
    pub document: Document,
    pub node: NodeId,
    /// The digest that the node showed for these statements.
    pub digest: String,
    pub audit: Option<AuditHead>,
    pub reader: DocumentReader,
    /// The reason why the node may lack changes that others have.
    pub outdated: Option<Outdated>,
}

/// A connection to a node that may read one document.
#[derive(Debug)]
pub struct DocumentReader {
    document: DocumentId,
    connection: Connection,
}

#[derive(Debug)]
enum Connection {
    /// For the mesh's document, which is public.
    Anonymous(Client),
    SignedIn(Session),
}

impl<'e> Source<'e> {
    /// Reads all nodes of the mesh with the user's key.
    pub fn all_nodes(env: &'e Env) -> Result<Self, AdminError> {
        let signer = env.signer()?;
        let held = env.mesh_document()?;
        Ok(Self { env, mesh: env.mesh()?, doors: connect::all_doors(env, &held.document), signer })
    }

    /// Reads only one node, with its own key, which may read everything that it stores.
    pub fn own_node(env: &'e Env, mesh: MeshId, door: Door, signer: Arc<dyn Signer>) -> Self {
        Self { env, mesh, doors: vec![door], signer }
    }

    /// Returns the key that reads the nodes.
    pub fn signer(&self) -> &dyn Signer {
        &*self.signer
    }

    /// Returns the documents on these nodes, each with the doors of the nodes that have it. The one with the most
    /// statements is first.
    pub fn documents(&self) -> Result<BTreeMap<DocumentId, Vec<Door>>, AdminError> {
        let status = |door: &Door| connect::open(self.env, door, self.mesh)?.get_json::<Status>("/v1/status");
        let (mut found, mut errors) = (BTreeMap::<DocumentId, Vec<(usize, Door)>>::new(), Vec::new());
        for (door, answer) in connect::query_all(self.env, &self.doors, status) {
            match answer {
                Ok(status) => status.documents.into_iter().for_each(|held| {
                    found.entry(held.document).or_default().push((held.statements, door.clone()));
                }),
                Err(error) => errors.push(error),
            }
        }
        if found.is_empty() {
            return Err(AdminError::no_node_succeeded("no node showed its documents", errors));
        }
        let sorted = found.into_iter().map(|(document, mut held)| {
            held.sort_by_key(|(statements, _)| std::cmp::Reverse(*statements));
            (document, held.into_iter().map(|(_, door)| door).collect())
        });
        Ok(sorted.collect())
    }

    /// Reads a document from the first of these doors whose node is up to date, or else from the best that returns it. Returns
    /// `None` if the key may not read it.
    ///
    /// A node can claim any number of statements, so the snapshot is compared with those that all nodes showed just before.
    pub fn read(&self, document: DocumentId, doors: &[Door]) -> Result<Option<Snapshot>, AdminError> {
        let reader = connect::Reader::signed_in(self.env)
            .ok()
            .filter(|_| doors.len() > 1 && !mutant::is(Mutant::SnapshotNotCompared));
        let all = reader.and_then(|reader| reader.all(doors, document, "the document").ok()).map(|all| all.document);
        let (mut errors, mut best) = (Vec::<ClientError>::new(), None::<(usize, Snapshot)>);
        let refusals =
            |errors: &[ClientError]| errors.iter().filter(|error| error.code() == Some(Code::Refused)).count();
        for door in doors {
            match self.read_from(document, door) {
                Ok(mut snapshot) => {
                    let (lacking, outdated) =
                        all.as_ref().map_or((0, None), |all| freshness::of_copy(&snapshot.document, all));
                    snapshot.outdated = snapshot.outdated.or(outdated);
                    if lacking == 0 && snapshot.outdated.is_none() {
                        return Ok(Some(snapshot));
                    }
                    let rank = |lacking: usize, snapshot: &Snapshot| (snapshot.outdated.is_some(), lacking);
                    if best.as_ref().is_none_or(|(fewest, best)| rank(lacking, &snapshot) < rank(*fewest, best)) {
                        best = Some((lacking, snapshot));
                    }
                }
                Err(error) => errors.push(error),
            }
            // One node alone cannot keep a tenant out of the backup.
            if refusals(&errors) >= 2 {
                break;
            }
        }
        if best.is_some() || refusals(&errors) > 0 {
            return Ok(best.map(|(_, snapshot)| snapshot));
        }
        Err(AdminError::no_node_succeeded(format!("no node showed {document}"), errors))
    }

    /// Reads a document from one node.
    pub(crate) fn read_from(&self, id: DocumentId, door: &Door) -> Result<Snapshot, ClientError> {
        let mut reader = self.open(id, door)?;
        let client = reader.client();
        let status = Status { node: client.node(), ..client.get_json("/v1/status")? };
        let malformed = |what: String| ClientError::Malformed { address: door.address, what };
        let held = status.documents.iter().find(|held| held.document == id);
        let held = held.ok_or_else(|| malformed(format!("it no longer has {id}")))?;
        let mut statements = connect::read_statements(client, id)?;
        statements.truncate(held.statements);
        let document = fold(id, &statements, &[status.node]).map_err(malformed)?;
        let audit = match &reader.connection {
            Connection::Anonymous(_) => None,
            Connection::SignedIn(_) => reader.audit_head(status.audit_sequence),
        };
        // A retired tenant gets no keys that a node could miss.
        let is_in_use = !document.tenant().is_some_and(|tenant| tenant.has_ended());
        let outdated = freshness::of_node(&door.name, &status, &document.state().serving_nodes()).filter(|_| is_in_use);
        Ok(Snapshot { document, node: status.node, digest: held.digest.clone(), audit, reader, outdated })
    }

    /// Connects to a node for one document.
    pub fn open(&self, document: DocumentId, door: &Door) -> Result<DocumentReader, ClientError> {
        let connection = if document == self.mesh.into() {
            Connection::Anonymous(connect::open(self.env, door, self.mesh)?)
        } else {
            Connection::SignedIn(connect::open_session(self.env, door, self.mesh, &*self.signer, document.into())?)
        };
        Ok(DocumentReader { document, connection })
    }
}

impl DocumentReader {
    fn client(&mut self) -> &mut Client {
        match &mut self.connection {
            Connection::Anonymous(client) => client,
            Connection::SignedIn(session) => session.client_mut(),
        }
    }

    /// Returns the newest record of the node's audit log, which has at least this number, if the user may read it.
    fn audit_head(&mut self, sequence: u64) -> Option<AuditHead> {
        let asked = AuditQuery { after: Some(sequence), ..AuditQuery::default() };
        let page: AuditPage = self.client().get_json(&query("/v1/audit", &asked)).ok()?;
        Some(AuditHead { sequence: page.head, chain: page.chain })
    }

    /// Passes each of the `missing` ciphertexts that the node has to `take`, and removes it from them.
    pub(crate) fn find_ciphertexts(
        &mut self,
        missing: &mut BTreeSet<BlobHash>,
        mut take: impl FnMut(Vec<u8>) -> Result<(), AdminError>,
    ) -> Result<(), AdminError> {
        let mut after = None;
        while !missing.is_empty() {
            let page = self.ciphertexts(after);
            let page =
                page.map_err(|error| AdminError::no_node_succeeded("cannot read the ciphertexts", vec![error]))?;
            page.ciphertexts
                .into_iter()
                .filter(|bytes| missing.remove(&BlobHash::of(bytes)))
                .try_for_each(&mut take)?;
            // Continue only while pages make progress, so that a node cannot keep the command busy indefinitely.
            match page.next.filter(|next| after.is_none_or(|after| *next > after)) {
                Some(next) => after = Some(next),
                None => break,
            }
        }
        Ok(())
    }

    /// Returns the ciphertexts after a hash.
    pub fn ciphertexts(&mut self, after: Option<BlobHash>) -> Result<CiphertextPage, ClientError> {
        let path = query(&format!("/v1/documents/{}/blobs", self.document), &CiphertextQuery { after });
        self.client().get_json(&path)
    }

    /// Returns the bytes that a node has under a hash.
    pub fn ciphertext(&mut self, hash: BlobHash) -> Result<Vec<u8>, ClientError> {
        let path = format!("/v1/documents/{}/blobs/{hash}", self.document);
        self.client().get_json(&path).map(|blob: Blob| blob.bytes)
    }
}

/// Returns the ciphertexts that a backup of a document contains. They belong to keys and keyrings, including keys whose destruction
/// still waits, and the copies of headers.
pub(crate) fn needed_ciphertexts(document: &Document) -> BTreeSet<BlobHash> {
    let of_tenant = |tenant: &TenantState| tenant.wanted_blobs().into_iter().chain(tenant.revocable_blobs());
    document.tenant().into_iter().flat_map(of_tenant).collect()
}
