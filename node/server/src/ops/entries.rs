//! Parts of a tenant, for callers that may read its document: see [`keymesh_wire::entries`].
//!
//! Callers with roles in some namespaces or keyrings see only what belongs there, and gateways only the keyrings of their
//! clients. Responses come from the published view, which is durable and shared. Nothing is folded for them, and only the
//! data in the response is copied. The core is queried only for data that the view lacks.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use keymesh_mesh::cold_store::Ciphertexts;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::view::TenantView;
use keymesh_wire::body::{Role, Scope};
use keymesh_wire::entries::{
    CiphertextPage, Clients, CustodyProof, InstanceEntry, InstanceQuery, KeyEntry, KeyQuery, Page, Parents,
    RevocationEntry, RevocationQuery, ShownAuthor, Stage, StatementPage, StatementProgress, TenantOverview, Usage,
};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, PrincipalId, StatementId, TenantId};
use tokio::sync::oneshot;

use super::{Caller, Reader, served};
use crate::node::document_query::DocumentQuery;
use crate::node::entries::Trust;
use crate::node::{Command, Node, unavailable};
use keymesh_entries::key_lengths::{self, KeyLength};
use keymesh_entries::{self as entries, overview};

/// Maximum number of tenants whose custody proof is cached.
const MAX_CACHED_PROOFS: usize = 1024;

/// The part of a tenant that a caller may see.
pub(super) enum VisiblePart {
    Whole(Arc<TenantView>),
    Part {
        /// The part without machines and revocations.
        part: Box<TenantState>,
        whole: Arc<TenantView>,
        /// The scopes whose machines and revocations the caller may see.
        scopes: BTreeSet<Scope>,
    },
}

impl VisiblePart {
    /// Returns the part of the tenant. Only a whole tenant contains machines and revocations.
    pub(super) fn tenant(&self) -> &TenantState {
        match self {
            Self::Whole(view) => view.tenant(),
            Self::Part { part, .. } => part,
        }
    }

    /// Returns the whole tenant.
    fn whole(&self) -> &TenantState {
        match self {
            Self::Whole(view) | Self::Part { whole: view, .. } => view.tenant(),
        }
    }

    /// Returns the tenant's ciphertexts.
    fn blobs(&self) -> &Ciphertexts {
        match self {
            Self::Whole(view) | Self::Part { whole: view, .. } => &view.blobs,
        }
    }

    /// Returns the tenant with the machines and revocations that the caller may see. This may take time.
    pub(super) fn with_machines(&self) -> Cow<'_, TenantState> {
        match self {
            Self::Part { whole, scopes, .. } if !scopes.is_empty() => {
                Cow::Owned(whole.tenant().with_machines_in(scopes))
            }
            Self::Part { .. } | Self::Whole(_) => Cow::Borrowed(self.tenant()),
        }
    }
}

impl Node {
    /// Returns the overview of a tenant: everything that does not grow with its keys and machines.
    ///
    /// # Errors
    /// [`Code::SessionRequired`], [`WireError::refused`]; for authorised callers also [`Code::NotServedHere`], and
    /// [`Code::TooLarge`] for a tenant that can only be read as a whole.
    pub fn overview(&self, caller: Option<&Caller>, document: DocumentId) -> Result<TenantOverview, WireError> {
        let part = self.visible_part(caller, document)?;
        if overview::bytes(part.tenant()) > overview::MAX_BYTES {
            return Err(WireError::new(
                Code::TooLarge,
                "the tenant has too many keyrings for one response; read the whole document",
            ));
        }
        let mut overview = overview::of(part.tenant());
        if self.entries.shows_false_publics.load(Ordering::Relaxed) {
            let mine = *self.identity.sealing().public().as_bytes();
            let generations = overview.keyrings.iter_mut().flat_map(|keyring| &mut keyring.generations);
            generations.for_each(|shown| shown.generation.public = mine);
        }
        Ok(overview)
    }

    /// Starts or stops showing a public key of this node's own for every generation, as a key thief would.
    pub fn show_false_publics(&self, is_active: bool) {
        self.entries.shows_false_publics.store(is_active, Ordering::Relaxed);
    }

    /// Returns the statements that prove who the custodians of a tenant's roots are.
    ///
    /// # Errors
    /// As [`Node::overview`], and [`Code::Unavailable`].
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
    /// As [`Node::overview`]; [`Code::Malformed`], [`Code::NotFound`].
    pub async fn keys(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        query: KeyQuery,
    ) -> Result<Page<KeyEntry, KeyId>, WireError> {
        let search = move |seen: &VisiblePart| {
            let mut page = entries::keys::page_with(seen.tenant(), seen.blobs(), &query)?;
            // Without all roles, the caller could not tell who may still create versions.
            if let VisiblePart::Part { .. } = seen {
                let versions = page.entries.iter_mut().flat_map(|entry| &mut entry.versions);
                versions.for_each(|version| version.author = ShownAuthor::default());
            }
            Ok(page)
        };
        self.search_part(caller, document, search).await?
    }

    /// Returns the registered clients of gateways that the caller may see.
    ///
    /// # Errors
    /// As [`Node::overview`].
    pub async fn clients(&self, caller: Option<&Caller>, document: DocumentId) -> Result<Clients, WireError> {
        self.search_part(caller, document, |seen| entries::clients::of(seen.tenant())).await
    }

    /// Returns the number of keys in each keyring.
    ///
    /// # Errors
    /// As [`Node::overview`].
    pub async fn usage(&self, caller: Option<&Caller>, document: DocumentId) -> Result<Usage, WireError> {
        self.search_part(caller, document, |seen| entries::keys::usage_of(seen.whole(), seen.tenant())).await
    }

    /// Returns the length of a key.
    ///
    /// # Errors
    /// As [`Node::overview`]; [`Code::NotFound`] if the caller does not see the key, or this node lacks its ciphertexts.
    pub async fn key_length(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        key: KeyId,
    ) -> Result<KeyLength, WireError> {
        let length = self.search_part(caller, document, move |seen| {
            let key = seen.whole().keys.get(&key).filter(|key| seen.tenant().keyrings.contains_key(&key.keyring))?;
            key_lengths::of_key(seen.whole(), key, |hash| seen.blobs().get(hash))
        });
        length.await?.ok_or_else(|| WireError::new(Code::NotFound, "this node has no ciphertext of such a key"))
    }

    /// Returns a page of instances. An auditor of a namespace or keyring sees those whose launcher had its role there. An
    /// approver sees that of an agent with a known id, to check what one node says about a machine that waits.
    ///
    /// # Errors
    /// As [`Node::overview`]; [`Code::Malformed`].
    pub async fn instances(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        query: InstanceQuery,
    ) -> Result<Page<InstanceEntry, String>, WireError> {
        let view = self.view();
        let reader = Reader::new(&view, caller, document.into())?;
        let is_approver = reader
            .state()
            .grants
            .iter()
            .any(|grant| grant.principal == reader.principal && grant.role == Role::Approver);
        if is_approver && query.agent.as_deref().is_some_and(|agent| PrincipalId::from_text(agent).is_ok()) {
            return entries::instances::page(reader.state(), &query);
        }
        self.search_part(caller, document, move |seen| entries::instances::page(&seen.with_machines(), &query)).await?
    }

    /// Returns a page of revocations of the instances that the caller sees.
    ///
    /// # Errors
    /// As [`Node::overview`]; [`Code::Malformed`], [`Code::Unavailable`].
    pub async fn revocations(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        query: RevocationQuery,
    ) -> Result<Page<RevocationEntry, StatementId>, WireError> {
        let search = move |seen: &VisiblePart| entries::revocations::page(&seen.with_machines(), &query);
        let mut page = self.search_part(caller, document, search).await??;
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
        if document != DocumentId::from(self.mesh) {
            let tenant = TenantId::from_bytes(*document.as_bytes());
            Reader::new(&self.view(), caller, tenant)?.ensure_document()?;
        }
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
            let reader = Reader::new(&view, caller, TenantId::from_bytes(*document.as_bytes()))?;
            if !reader.state().may_read(&reader.principal) {
                return Err(WireError::refused());
            }
            reader.tenant.blobs.clone()
        };
        self.search(move || entries::ciphertexts::page(&held, after)).await
    }

    /// Returns the parents for the caller's next statement.
    ///
    /// # Errors
    /// As [`Node::overview`], and [`Code::Unavailable`].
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
    /// [`Code::Unavailable`].
    pub async fn progress(&self, document: DocumentId, statement: StatementId) -> Result<StatementProgress, WireError> {
        let (to, stage) = oneshot::channel();
        self.send_query(Command::Query(document, DocumentQuery::Stage(statement, to))).await?;
        let connected = self.peers.all().into_iter().filter(|peer| peer.up).map(|peer| peer.card.node).collect();
        Ok(StatementProgress { stage: stage.await.unwrap_or(Stage::Missing), connected })
    }

    /// Returns the part of a tenant that the caller may see.
    pub(super) fn visible_part(&self, caller: Option<&Caller>, document: DocumentId) -> Result<VisiblePart, WireError> {
        if document == DocumentId::from(self.mesh) {
            return Err(WireError::new(
                Code::NotFound,
                "only tenants can be read in parts; read the mesh's whole document",
            ));
        }
        let (view, tenant) = (self.view(), TenantId::from_bytes(*document.as_bytes()));
        let reader = Reader::new(&view, caller, tenant)?;
        if reader.ensure_document().is_ok() {
            return served(&view, &tenant).cloned().map(VisiblePart::Whole);
        }
        let part = reader.state().visible_to(&reader.principal).ok_or_else(WireError::refused)?;
        let scopes = reader.state().readable_scopes(&reader.principal);
        Ok(VisiblePart::Part { part: Box::new(part), whole: served(&view, &tenant)?.clone(), scopes })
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
