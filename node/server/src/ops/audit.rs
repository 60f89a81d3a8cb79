//! Audit records for admins and auditors. An auditor of a namespace or keyring sees only the records that belong there.

use std::sync::Arc;

use keymesh_wire::api::{AuditCopies, AuditPage, AuditQuery};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::TenantId;

use super::{Caller, Reader};
use crate::node::Node;
use crate::node::audit_search::record_copies::read_copies;
use crate::node::audit_search::{Readable, read_audit};

impl Node {
    /// Returns the audit records in this node's log that match the query and that the caller may see.
    ///
    /// # Errors
    /// [`Code::SessionRequired`], [`WireError::refused`], [`Code::Unavailable`].
    pub(crate) async fn audit_page(
        self: &Arc<Self>,
        caller: Option<&Caller>,
        query: AuditQuery,
    ) -> Result<AuditPage, WireError> {
        let (me, (tenant, query, readable)) = (self.me, self.readable(caller, query)?);
        self.audit_search.ask(move |index| read_audit(me, index, tenant, &query, &readable)).await
    }

    /// Returns the records that this node keeps for other nodes, that match the query, and that the caller may see.
    ///
    /// # Errors
    /// As [`Node::audit_page`].
    pub(crate) async fn audit_copies(
        self: &Arc<Self>,
        caller: Option<&Caller>,
        query: AuditQuery,
    ) -> Result<AuditCopies, WireError> {
        let (me, (tenant, query, readable)) = (self.me, self.readable(caller, query)?);
        self.copies_search.ask(move |index| read_copies(me, index, tenant, &query, &readable)).await
    }

    /// Returns the tenant of a query, by default that of the session, and the records that the caller may see there.
    pub(super) fn readable(
        &self,
        caller: Option<&Caller>,
        query: AuditQuery,
    ) -> Result<(TenantId, AuditQuery, Readable), WireError> {
        let tenant = query.tenant.or(caller.map(|caller| caller.tenant));
        let tenant = tenant.ok_or_else(|| WireError::new(Code::SessionRequired, "open a session for the tenant"))?;
        let view = self.view();
        let reader = Reader::new(&view, caller, tenant)?;
        let readable = Readable::new(reader.tenant.clone(), reader.scopes()?);
        Ok((tenant, AuditQuery { tenant: Some(tenant), ..query }, readable))
    }
}
