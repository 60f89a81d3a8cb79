//! Excerpts of a tenant, for callers that may read its whole document: see [`keymesh_entries::excerpts`].

use std::sync::Arc;

use keymesh_entries::excerpts::inbox::InboxExcerpt;
use keymesh_entries::excerpts::machines::{MachineExcerpt, MachineNames, MachineQuery, NameQuery};
use keymesh_entries::excerpts::policies::PolicyExcerpt;
use keymesh_entries::excerpts::summary::{Presence, PresenceQuery, Summary, SummaryQuery};
use keymesh_mesh::view::TenantView;
use keymesh_wire::error::WireError;
use keymesh_wire::ids::DocumentId;
use tokio::sync::oneshot;

use super::{Caller, Reader, served};
use crate::node::Node;
use crate::node::document_query::DocumentQuery;

impl Node {
    /// Returns everything in a tenant that needs attention.
    ///
    /// # Errors
    /// As [`Node::overview`], and `Code::Unavailable`.
    pub async fn summary(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        query: SummaryQuery,
    ) -> Result<Summary, WireError> {
        let view = self.whole_tenant(caller, document)?;
        let mut past = None;
        if let Some(outside) = query.outside.clone() {
            let (to, answer) = oneshot::channel();
            past = Some(self.ask_document(document, DocumentQuery::Past(outside, to), answer).await?);
        }
        self.search(move || Summary::of(view.tenant(), past, &query)).await?
    }

    /// Counts the statements of the caller that a tenant lacks.
    ///
    /// # Errors
    /// As [`Node::summary`].
    pub async fn presence(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        query: PresenceQuery,
    ) -> Result<Presence, WireError> {
        self.whole_tenant(caller, document)?;
        let author = caller.ok_or_else(WireError::refused)?.principal;
        let (to, presence) = oneshot::channel();
        self.ask_document(document, DocumentQuery::Presence(author, query, to), presence).await?
    }

    /// Returns everything in a tenant that waits for its admins.
    ///
    /// # Errors
    /// As [`Node::summary`].
    pub async fn inbox(&self, caller: Option<&Caller>, document: DocumentId) -> Result<InboxExcerpt, WireError> {
        self.whole_tenant(caller, document)?;
        let (to, inbox) = oneshot::channel();
        self.ask_document(document, DocumentQuery::Inbox(to), inbox).await?
    }

    /// Returns the authors of a tenant's policies, and the keys that these name.
    ///
    /// # Errors
    /// As [`Node::summary`].
    pub async fn policies(&self, caller: Option<&Caller>, document: DocumentId) -> Result<PolicyExcerpt, WireError> {
        self.whole_tenant(caller, document)?;
        let (to, policies) = oneshot::channel();
        self.ask_document(document, DocumentQuery::Policies(to), policies).await
    }

    /// Returns the full ids that a text may stand for.
    ///
    /// # Errors
    /// As [`Node::summary`].
    pub async fn machine_names(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        query: NameQuery,
    ) -> Result<MachineNames, WireError> {
        let view = self.whole_tenant(caller, document)?;
        self.search(move || MachineNames::of(view.tenant(), &query)).await
    }

    /// Returns everything about one machine that decisions read.
    ///
    /// # Errors
    /// As [`Node::summary`].
    pub async fn machine(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
        query: MachineQuery,
    ) -> Result<MachineExcerpt, WireError> {
        let view = self.whole_tenant(caller, document)?;
        self.search(move || MachineExcerpt::limited(&view, &query.instance)).await?
    }

    /// Returns a tenant if the caller may read its whole document.
    fn whole_tenant(&self, caller: Option<&Caller>, document: DocumentId) -> Result<Arc<TenantView>, WireError> {
        let (view, tenant) = (self.view(), document.into());
        Reader::new(&view, caller, tenant)?.ensure_document()?;
        served(&view, &tenant).cloned()
    }
}
