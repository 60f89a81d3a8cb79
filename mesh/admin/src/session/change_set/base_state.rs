//! The state that a change set builds on.

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::proposal::list::Proposal;
use keymesh_entries::custody::count_before;
use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{DocumentId, PrincipalId, StatementId, TenantId};
use keymesh_wire::sign::Signer;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

use super::{name_of, not_entitled, refused, status_of};
use crate::error::AdminError;
use crate::report::outcome::StatementStatus;
use crate::session::connect::{self, FetchedDocument, NodeSelection};
use crate::session::env::Env;
use crate::session::equal_proposal::{self, EqualProposal};
use crate::text::format::list_words;
use crate::text::names::Names;

/// The state that statements build on: a whole document, or a tenant that was read in part.
pub trait BaseState {
    fn id(&self) -> DocumentId;

    fn tenant(&self) -> &PartialState;

    /// Signs a statement on top of everything seen and signed so far.
    ///
    /// # Errors
    /// [`ErrorKind::NotEntitled`] and [`ErrorKind::Suspended`] for one that would be void.
    fn sign(&mut self, signer: &dyn Signer, time: WallTime, body: &Body) -> Result<CheckedStatement, AdminError>;

    /// Returns the status of a statement that was signed here.
    fn status(&self, statement: &CheckedStatement) -> StatementStatus;

    /// Returns true if only voters still have to confirm a statement that was signed here, or the one that it endorses.
    fn is_agreed(&self, statement: &CheckedStatement) -> bool {
        self.status(statement) == StatementStatus::Agreed
    }

    /// Returns true if a statement removes an admin and acts before its block. If that block adds another admin, the removal
    /// can need a further endorsement.
    fn is_provisional(&self, statement: &CheckedStatement) -> bool {
        let document = self.whole_document().filter(|_| matches!(statement.body(), Some(Body::RemoveAdmin(_))));
        document.filter(|document| document.blocks().number() > 0).is_some_and(|document| {
            let (index, authority) = (document.graph().index(&statement.id()), document.authority());
            index.is_some_and(|index| authority.is_effective(index) && authority.block_of_effect(index).is_none())
        })
    }

    /// Returns the whole document with the nodes that showed it, if it was read.
    fn fetched(&self) -> Option<&FetchedDocument>;

    /// Returns the whole document, if it was read.
    fn whole_document(&self) -> Option<&Document> {
        self.fetched().map(|fetched| &fetched.document)
    }

    /// Returns true if a change with steps waits for admins or for a block.
    fn has_open_change(&self) -> bool {
        self.whole_document().is_none_or(|document| Proposal::all(document).any(|one| one.support.is_change()))
    }

    /// Returns the whole document, and reads it if necessary. In that case, nothing may have been signed yet.
    fn read_whole(&mut self, env: &Env) -> Result<&mut Document, AdminError>;

    /// Returns the pending proposal that `who` can support instead of proposing `body`. `unsent` are the statements
    /// that were signed here.
    fn equal_proposal(
        &mut self,
        env: &Env,
        who: &PrincipalId,
        body: &Body,
        unsent: &[&CheckedStatement],
    ) -> Option<EqualProposal>;

    /// Returns a statement of the document, if it was read.
    fn find(&self, id: &StatementId) -> Option<&CheckedStatement>;

    /// Reads the document again, to see what has changed since.
    fn reread(&mut self, env: &Env) -> Result<(), AdminError>;

    /// Returns the tenant for sealing a secret to it, unless only one node vouches for this state (I12).
    fn confirmed_tenant(&self, env: &Env) -> Result<&PartialState, AdminError>;
}

impl BaseState for FetchedDocument {
    fn id(&self) -> DocumentId {
        self.document.id()
    }

    fn tenant(&self) -> &PartialState {
        Self::tenant(self)
    }

    fn confirmed_tenant(&self, env: &Env) -> Result<&PartialState, AdminError> {
        self.ensure_confirmed(env).map(|()| BaseState::tenant(self))
    }

    /// Folds the document with the new statement, as every node will, to detect a void one.
    fn sign(&mut self, signer: &dyn Signer, time: WallTime, body: &Body) -> Result<CheckedStatement, AdminError> {
        let (who, statement) = (signer.principal(), append(&mut self.document, signer, time, body)?);
        self.document.refold();
        if status_of(&self.document, &statement.id()) == StatementStatus::Void {
            return Err(match (self.document.mesh(), self.document.tenant()) {
                (_, Some(tenant)) => not_entitled(tenant, who, body),
                (mesh, None) => {
                    let admins = mesh.map(|mesh| Names::of_admins(&mesh.admins).sorted(mesh.admins.keys()));
                    let needs = format!("only its operators may do that: {}", list_words(&admins.unwrap_or_default()));
                    refused(mesh.map(|mesh| &mesh.admins), who, body, name_of(&self.document), " --mesh", needs)
                }
            });
        }
        Ok(statement)
    }

    fn status(&self, statement: &CheckedStatement) -> StatementStatus {
        status_of(&self.document, &statement.id())
    }

    fn is_agreed(&self, statement: &CheckedStatement) -> bool {
        let about = match statement.body() {
            Some(Body::Endorse(target)) => *target,
            _ => statement.id(),
        };
        status_of(&self.document, &about) == StatementStatus::Agreed
    }

    fn fetched(&self) -> Option<&FetchedDocument> {
        Some(self)
    }

    fn read_whole(&mut self, _: &Env) -> Result<&mut Document, AdminError> {
        Ok(&mut self.document)
    }

    fn equal_proposal(
        &mut self,
        _: &Env,
        who: &PrincipalId,
        body: &Body,
        _: &[&CheckedStatement],
    ) -> Option<EqualProposal> {
        equal_proposal::find(&self.document, who, body)
    }

    fn find(&self, id: &StatementId) -> Option<&CheckedStatement> {
        self.document.graph().get(id)
    }

    fn reread(&mut self, env: &Env) -> Result<(), AdminError> {
        let tenant = TenantId::from(self.document.id()).to_string();
        *self = match self.document.mesh() {
            // The context does not contain the first nodes of a mesh yet.
            Some(_) => connect::read_mesh(env, &self.doors)?,
            None => connect::tenant_document(env, Some(&tenant), NodeSelection::First)?.held,
        };
        Ok(())
    }
}

/// Signs a statement on top of a document, and inserts it without folding.
pub(super) fn append(
    document: &mut Document,
    signer: &dyn Signer,
    time: WallTime,
    body: &Body,
) -> Result<CheckedStatement, AdminError> {
    let (id, mut parents) = (document.id(), document.graph().parents_for_saying(&signer.principal(), body));
    if let Some(count) = count_before(document, body) {
        let count = CheckedStatement::sign_by(&count, Some(id), parents, time, signer)?;
        parents = vec![id.into(), count.id()];
        document.insert(count);
    }
    let statement = CheckedStatement::sign_by(body, Some(id), parents, time, signer)?;
    document.insert(statement.clone());
    Ok(statement)
}
