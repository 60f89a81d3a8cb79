//! Signs many statements with a single fold. [`ChangeSet::add`] folds after each one, which takes minutes for thousands.

use keymesh_wire::body::Body;
use keymesh_wire::ids::StatementId;
use keymesh_wire::kinds::EndorsementRule;

use super::base_state::append;
use super::{BaseState, ChangeSet, Item, not_entitled, status_of};
use crate::error::AdminError;
use crate::report::outcome::StatementStatus;
use crate::session::env::Env;
use crate::session::equal_proposal;

impl<G: BaseState> ChangeSet<G> {
    /// Like [`ChangeSet::add`] for each of these statements, which have to be about different objects. Returns their ids.
    ///
    /// # Errors
    /// If one would be void. A set on a whole document then stays as it was, and any other must not be sent.
    pub(crate) fn add_all(&mut self, env: &Env, bodies: &[Body]) -> Result<Vec<StatementId>, AdminError> {
        let (mut ids, mut bodies) = (Vec::new(), bodies);
        // A tenant that was read in part is not folded.
        while let ([first, others @ ..], None) = (bodies, self.held.whole_document()) {
            ids.push(self.add(env, first)?);
            bodies = others;
        }
        let Some(mut document) = self.held.whole_document().filter(|_| !bodies.is_empty()).cloned() else {
            return Ok(ids);
        };
        let (who, mut items) = (self.signer.principal(), Vec::new());
        let equals: Vec<_> = bodies.iter().map(|body| equal_proposal::find(&document, &who, body)).collect();
        for (body, equal) in bodies.iter().zip(equals) {
            if equal.is_none() {
                self.check_level(body)?;
            }
            let mut sign = |time, body: &Body| append(&mut document, &*self.signer, time, body).map(Some);
            let signed = match &equal {
                Some(equal) if equal.is_done || equal.persons.contains(&who) => None,
                Some(equal) => sign(env.now(), &Body::Endorse(equal.statement.id()))?,
                None if body.endorsement_rule() == EndorsementRule::Single => sign(env.now(), body)?,
                None => sign(env.time_of_proposals(), body)?,
            };
            items.push(Item { signed, equal });
        }
        document.refold();
        let is_void =
            |item: &Item| item.signed.iter().any(|own| status_of(&document, &own.id()) == StatementStatus::Void);
        if let Some(void) = items.iter().position(is_void) {
            return Err(not_entitled(self.held.tenant(), who, &bodies[void]));
        }
        *self.held.read_whole(env)? = document;
        ids.extend(items.iter().filter_map(Item::statement).map(|statement| statement.id()));
        self.changes.extend(items);
        Ok(ids)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use keymesh_client::platform::System;
    use keymesh_wire::body::{NewNamespace, Role, RoleRevocation, Scope};
    use keymesh_wire::ids::NamespaceId;

    use super::*;
    use crate::session::connect::FetchedDocument;
    use crate::session::context::Context;
    use crate::session::env::Options;
    use crate::testing::document::{TestDocument, key_of};

    #[test]
    fn one_void_statement_leaves_the_set_as_it_was() {
        let env = Env::in_memory(System::shared(), Context::default(), Options::default(), Arc::new(key_of("ann")));
        let held = FetchedDocument::unread(TestDocument::tenant(1).document);
        let (before, mut changes) =
            (held.document.graph().len(), ChangeSet::on(held, Vec::new(), Arc::new(key_of("ann"))));
        let principal = key_of("eve").principal();
        let valid = Body::RevokeGrant(RoleRevocation { principal, role: Role::Auditor, scope: Scope::Tenant });
        let void =
            Body::CreateNamespace(NewNamespace { parent: Some(NamespaceId::from_bytes([1; 32])), name: "a".into() });
        assert!(changes.add_all(&env, &[valid.clone(), void]).is_err());
        assert_eq!((changes.held.document.graph().len(), changes.unsent().count()), (before, 0));
        assert_eq!(changes.add_all(&env, &[valid]).expect("valid").len(), 1);
    }
}
