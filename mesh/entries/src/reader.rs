//! Decides who may read a document.
//!
//! The mesh's document is public, because its membership must be. A tenant's documents and audit records are only
//! available to principals that the tenant's own document permits to read them, as far as their roles reach. To all
//! others, existing and missing tenants look the same.

use std::collections::BTreeSet;
use std::sync::Arc;

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::EVERY_DOCUMENT;
use keymesh_mesh::view::{TenantView, View};
use keymesh_wire::body::Scope;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{DocumentId, PrincipalId, TenantId};
use keymesh_wire::suite::Level;

use crate::session::Caller;

/// The principal of a session, and the tenant that it wants to read.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'v> {
    /// The tenant, which this node may not be able to serve.
    pub tenant: &'v Arc<TenantView>,
    pub principal: PrincipalId,
}

impl<'v> Reader<'v> {
    /// Checks that the session is for this tenant. This alone permits nothing.
    ///
    /// # Errors
    /// [`Code::SessionRequired`] without a session, and otherwise [`WireError::refused`].
    pub fn new(view: &'v View, caller: Option<&Caller>, tenant: TenantId) -> Result<Self, WireError> {
        let Caller { principal, tenant: of_session, ref quote } = *caller
            .ok_or_else(|| WireError::new(Code::SessionRequired, "open a session for the tenant on this connection"))?;
        let held = view.tenants.get(&tenant).filter(|_| of_session == tenant).ok_or_else(WireError::refused)?;
        // A node may read a tenant only while it belongs to the mesh, so that a removed node gets no access through a
        // door.
        let is_removed = held.tenant().nodes.contains_key(&principal) && !view.members.contains_key(&principal);
        if is_removed || !quote.is_enough_for(held, &principal) {
            Err(WireError::refused())
        } else {
            Ok(Self { tenant: held, principal })
        }
    }

    /// Returns the tenant's state.
    pub fn state(&self) -> &'v TenantState {
        self.tenant.tenant()
    }

    /// Returns the scopes whose audit records the principal may read.
    ///
    /// # Errors
    /// [`WireError::refused`] if there are none.
    pub fn scopes(&self) -> Result<BTreeSet<Scope>, WireError> {
        let scopes = self.state().readable_scopes(&self.principal);
        if scopes.is_empty() { Err(WireError::refused()) } else { Ok(scopes) }
    }

    /// Checks that the principal may read the whole document, as suspended admins may, too.
    ///
    /// # Errors
    /// [`WireError::refused`].
    pub fn ensure_document(&self) -> Result<(), WireError> {
        if self.state().may_read_document(&self.principal) { Ok(()) } else { Err(WireError::refused()) }
    }

    /// Checks that the principal may read the tenant's ciphertexts, which needs the right to all its audit records.
    ///
    /// # Errors
    /// [`WireError::refused`].
    pub fn ensure_ciphertexts(&self) -> Result<(), WireError> {
        if self.state().may_read(&self.principal) { Ok(()) } else { Err(WireError::refused()) }
    }
}

/// Checks that the caller may read all statements of a document.
///
/// # Errors
/// As [`Reader::new`].
pub fn ensure_statements(view: &View, caller: Option<&Caller>, document: DocumentId) -> Result<(), WireError> {
    if document == view.mesh.into() {
        return Ok(());
    }
    Reader::new(view, caller, document.into())?.ensure_document()
}

/// Checks that a person's client knows the rules of a document, because it would otherwise show an incomplete answer.
/// Machines are exempt: gateways of every level read only what they know. Below level 4, nodes cannot distinguish the
/// versions of clients, so they answer all of them.
///
/// # Errors
/// [`Code::UpgradeRequired`]. Callers without rights get none, so that they do not learn whether the document exists.
pub fn ensure_client_knows(
    view: &View,
    caller: Option<&Caller>,
    document: DocumentId,
    client: Level,
) -> Result<(), WireError> {
    let (name, level) = if document == view.mesh.into() {
        ("the mesh".to_owned(), view.mesh_level)
    } else {
        let Ok(reader) = Reader::new(view, caller, document.into()) else { return Ok(()) };
        let (state, who) = (reader.state(), reader.principal);
        let has_rights = state.admins.contains_key(&who) || state.grants.iter().any(|grant| grant.principal == who);
        if !has_rights || state.enrolments_of(&who).next().is_some() {
            return Ok(());
        }
        (format!("tenant {}", state.name), state.level.unwrap_or(EVERY_DOCUMENT))
    };
    if level <= client.max(EVERY_DOCUMENT) {
        return Ok(());
    }
    Err(WireError::new(
        Code::UpgradeRequired,
        format!(
            "{name} uses the rules of level {level}, which this version of keymesh does not know; install a newer \
             version on this machine"
        ),
    ))
}

/// Returns a tenant if this node serves it.
///
/// # Errors
/// [`Code::NotServedHere`].
pub fn served<'v>(view: &'v View, tenant: &TenantId) -> Result<&'v Arc<TenantView>, WireError> {
    let missing = || WireError::new(Code::NotServedHere, "this node does not serve the tenant; ask another");
    view.tenant(tenant).ok_or_else(missing)
}
