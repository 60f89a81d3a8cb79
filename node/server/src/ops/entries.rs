//! Parts of a tenant, for callers that may read its document: see [`keymesh_wire::entries`].
//!
//! Responses come from the published view, which is durable and shared; [`VisiblePart`] builds them. The core is queried
//! only for data that the view lacks.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use keymesh_entries::reader;
use keymesh_entries::visible_part::VisiblePart;
use keymesh_wire::entries::{
    CiphertextPage, Clients, CustodyProof, InstanceEntry, InstanceQuery, KeyEntry, KeyQuery, Page, Parents,
    RevocationEntry, RevocationQuery, Stage, StatementPage, StatementProgress, TenantOverview, Usage,
};
use keymesh_wire::error::WireError;
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, StatementId, TenantId};
use tokio::sync::oneshot;

use super::{Caller, Reader};
use crate::node::document_query::DocumentQuery;
use crate::node::entries::Trust;
use crate::node::{Command, Node, unavailable};
use keymesh_entries::key_lengths::KeyLength;
use keymesh_entries::{self as entries, overview};

/// Maximum number of tenants whose custody proof is cached.
const MAX_CACHED_PROOFS: usize = 1024;

impl Node {
    /// Returns the overview of a tenant: everything that does not grow with its keys and machines.
    ///
    /// # Errors
    /// `Code::SessionRequired`, [`WireError::refused`]; for authorised callers also `Code::NotServedHere`, and
    /// `Code::TooLarge` for a tenant that can only be read as a whole.
    pub(crate) fn overview(&self, caller: Option<&Caller>, document: DocumentId) -> Result<TenantOverview, WireError> {
        let mut overview = self.visible_part(caller, document)?.overview()?;
        if self.entries.shows_false_publics.load(Ordering::Relaxed) {
            let mine = *self.identity.sealing().public().as_bytes();
            let generations = overview.keyrings.iter_mut().flat_map(|keyring| &mut keyring.generations);
            generations.for_each(|shown| shown.generation.public = mine);
        }
        Ok(overview)
    }

    /// Starts or stops showing a public key of this node's own for every generation, as a key thief would.
    pub(crate) fn show_false_publics(&self, is_active: bool) {
        self.entries.shows_false_publics.store(is_active, Ordering::Relaxed);
    }

    /// Returns the statements that prove who the custodians of a tenant's roots are.
    ///
    /// # Errors
    /// As [`Node::overview`], and `Code::Unavailable`.
    pub async fn custody(&self, caller: Option<&Caller>, document: DocumentId) -> Result<CustodyProof, WireError> {
        let part = self.visible_part(caller, document)?;
        let trust = overview::trust(part.tenant());
        let tenant = part.tenant().tenant;
        if let Some((_, custody)) = self.cached_custody().get(&tenant).filter(|(known, _)| *known == trust) {
            return Ok(custody.as_ref().clone());
        }
        let (to, statements) = oneshot::channel();
        let custody =
            CustodyProof { statements: self.ask_document(document, DocumentQuery::Custody(to), statements).await? };
        let mut kept = self.cached_custody();
        if kept.len() >= MAX_CACHED_PROOFS {
            kept.clear();
        }
        kept.insert(tenant, (trust, Arc::new(custody.clone())));
        Ok(custody)
    }

    /// Returns a page of keys.
    ///
    /// # Errors
    /// As [`Node::overview`]; `Code::Malformed`, `Code::NotFound`.
    pub async fn keys(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        query: KeyQuery,
    ) -> Result<Page<KeyEntry, KeyId>, WireError> {
        self.search_part(caller, document, move |seen| seen.keys(&query)).await?
    }

    /// Returns the registered clients of gateways that the caller may see.
    ///
    /// # Errors
    /// As [`Node::overview`].
    pub async fn clients(&self, caller: Option<&Caller>, document: DocumentId) -> Result<Clients, WireError> {
        self.search_part(caller, document, VisiblePart::clients).await
    }

    /// Returns the number of keys in each keyring.
    ///
    /// # Errors
    /// As [`Node::overview`].
    pub async fn usage(&self, caller: Option<&Caller>, document: DocumentId) -> Result<Usage, WireError> {
        self.search_part(caller, document, VisiblePart::usage).await
    }

    /// Returns the length of a key.
    ///
    /// # Errors
    /// As [`Node::overview`]; `Code::NotFound` if the caller does not see the key, or this node lacks its ciphertexts.
    pub(crate) async fn key_length(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        key: KeyId,
    ) -> Result<KeyLength, WireError> {
        self.search_part(caller, document, move |seen| seen.key_length(key)).await?
    }

    /// Returns a page of instances.
    ///
    /// # Errors
    /// As [`Node::overview`]; `Code::Malformed`.
    pub async fn instances(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        query: InstanceQuery,
    ) -> Result<Page<InstanceEntry, String>, WireError> {
        let part = VisiblePart::for_instances(&self.view(), caller, document, &query)?;
        self.search(move || part.instances(&query)).await?
    }

    /// Returns a page of revocations of the instances that the caller sees.
    ///
    /// # Errors
    /// As [`Node::overview`]; `Code::Malformed`, `Code::Unavailable`.
    pub async fn revocations(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        query: RevocationQuery,
    ) -> Result<Page<RevocationEntry, StatementId>, WireError> {
        let mut page = self.search_part(caller, document, move |seen| seen.revocations(&query)).await??;
        let effective: Vec<&mut RevocationEntry> =
            page.entries.iter_mut().filter(|entry| entry.effective_since.is_some()).collect();
        if !effective.is_empty() {
            let ids = effective.iter().map(|entry| entry.statement).collect();
            let (to, since) = oneshot::channel();
            let since = self.ask_document(document, DocumentQuery::EffectiveSince(ids, to), since).await?;
            for (entry, since) in effective.into_iter().zip(since) {
                entry.effective_since = since.or(entry.effective_since);
            }
        }
        Ok(page)
    }

    /// Returns a part of a whole document. The mesh's document is public.
    ///
    /// # Errors
    /// As [`Node::document`].
    pub async fn statements(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        after: u64,
    ) -> Result<StatementPage, WireError> {
        reader::ensure_statements(&self.view(), caller, document)?;
        let (to, page) = oneshot::channel();
        self.ask_document(document, DocumentQuery::Statements(after, to), page).await
    }

    /// Returns a page of a tenant's ciphertexts, for callers that may read all of its audit records.
    ///
    /// # Errors
    /// As [`Node::blob`].
    pub async fn ciphertexts(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        after: Option<BlobHash>,
    ) -> Result<CiphertextPage, WireError> {
        let held = {
            let view = self.view();
            let reader = Reader::new(&view, caller, document.into())?;
            reader.ensure_ciphertexts()?;
            reader.tenant.blobs.clone()
        };
        self.search(move || entries::ciphertexts::page(&held, after)).await
    }

    /// Returns the parents for the caller's next statement.
    ///
    /// # Errors
    /// As [`Node::overview`], and `Code::Unavailable`.
    pub async fn parents(&self, caller: Option<&Caller>, document: DocumentId) -> Result<Parents, WireError> {
        self.visible_part(caller, document)?;
        let author = caller.ok_or_else(WireError::refused)?.principal;
        let (to, parents) = oneshot::channel();
        Ok(Parents { parents: self.ask_document(document, DocumentQuery::Parents(author, to), parents).await? })
    }

    /// Returns how far a statement has got on this node. It needs no session, because the caller already knows the id, and a
    /// document that the node lacks looks like one without the statement.
    ///
    /// # Errors
    /// `Code::Unavailable`.
    pub async fn progress(&self, document: DocumentId, statement: StatementId) -> Result<StatementProgress, WireError> {
        let (to, stage) = oneshot::channel();
        self.send_query(Command::Query(document, DocumentQuery::Stage(statement, to))).await?;
        let connected = self.peers.all().into_iter().filter(|peer| peer.up).map(|peer| peer.card.node).collect();
        Ok(StatementProgress { stage: stage.await.unwrap_or(Stage::Missing), connected })
    }

    /// Returns the part of a tenant that the caller may see.
    pub(super) fn visible_part(&self, caller: Option<&Caller>, document: DocumentId) -> Result<VisiblePart, WireError> {
        VisiblePart::of(&self.view(), caller, document)
    }

    /// Searches the part of a tenant that the caller may see.
    async fn search_part<T: Send + 'static>(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        search: impl FnOnce(&VisiblePart) -> T + Send + 'static,
    ) -> Result<T, WireError> {
        let part = self.visible_part(caller, document)?;
        self.search(move || search(&part)).await
    }

    pub(super) async fn ask_document<T>(
        &self,
        document: DocumentId,
        query: DocumentQuery,
        answer: oneshot::Receiver<T>,
    ) -> Result<T, WireError> {
        self.send_query(Command::Query(document, query)).await?;
        answer.await.map_err(|_| unavailable())
    }

    fn cached_custody(&self) -> std::sync::MutexGuard<'_, BTreeMap<TenantId, (Trust, Arc<CustodyProof>)>> {
        self.entries.custody.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
