//! Releases that wait for approvers: see [`keymesh_entries::approvals`].

use keymesh_entries::approvals::{self, ApprovalReader};
use keymesh_mesh::release::ReleaseRequest;
use keymesh_mesh::view::View;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::entries::PendingApprovals;
use keymesh_wire::error::WireError;
use keymesh_wire::ids::DocumentId;
use tokio::sync::oneshot;

use super::{Caller, Node};
use crate::clock;
use crate::node::document_query::DocumentQuery;

impl Node {
    /// Returns the error for a refused request, and remembers one that lacks only approvals.
    pub(super) fn refusal_of(&self, view: &View, request: &ReleaseRequest, record: &mut AuditRecord) -> WireError {
        approvals::refusal(view, &self.waiting, request, record, clock::now())
    }

    /// Returns the requests of a tenant that wait here for approvals, and the latest decisions.
    ///
    /// # Errors
    /// As [`ApprovalReader::new`], and `Code::Unavailable`.
    pub(crate) async fn awaited_releases(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
    ) -> Result<PendingApprovals, WireError> {
        let view = self.view();
        let reader = ApprovalReader::new(&view, caller, document.into())?;
        let (to, decisions) = oneshot::channel();
        let decisions = self.ask_document(document, DocumentQuery::Decisions(to), decisions).await?;
        Ok(reader.list(&self.waiting, &self.custodian.memory, decisions, clock::now()))
    }

    /// Like [`Node::awaited_releases`], without the decisions, for which a node reads thousands of statements from its disk.
    ///
    /// # Errors
    /// As [`ApprovalReader::new`].
    pub(crate) fn awaited_requests(
        &self,
        caller: Option<&Caller>,
        document: DocumentId,
    ) -> Result<PendingApprovals, WireError> {
        let view = self.view();
        let reader = ApprovalReader::new(&view, caller, document.into())?;
        Ok(reader.list(&self.waiting, &self.custodian.memory, Vec::new(), clock::now()))
    }
}
