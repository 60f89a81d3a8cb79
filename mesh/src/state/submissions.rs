//! What statements would mean that a client submits, before they are added to their document.
//!
//! They are evaluated by their ancestors in the document. Adding them to a copy would cost as much as the document is large.

use std::collections::BTreeMap;

use keymesh_wire::body::Body;
use keymesh_wire::ids::{BlobHash, StatementId};
use keymesh_wire::statement::CheckedStatement;

use super::Document;
use super::authority::Viewpoint;
use super::graph::PivotalAncestors;
use super::tenant::{UnusableGeneration, check_seal};

impl Document {
    /// Returns the first of these statements that would seal a key version to a generation that is not usable, if they
    /// were added.
    pub fn unfit_seal(&self, statements: &[&CheckedStatement]) -> Option<(StatementId, UnusableGeneration)> {
        let (state, authority) = (self.tenant()?, self.authority());
        self.with_pasts(statements).find_map(|(statement, past)| {
            let checked = check_seal(state, self.graph(), &authority, statement, statements, Viewpoint::With(&past));
            Some((statement.id(), checked.err()?))
        })
    }

    /// Returns the capsule and the envelope of the known generation to which a statement seals a version.
    pub(crate) fn ciphertexts_of_generation(&self, statement: &CheckedStatement) -> Vec<BlobHash> {
        let sealed_to = match statement.body() {
            Some(Body::CreateKey(new)) => new.version.sealed_to(new.keyring),
            Some(Body::AddVersion(new)) => new.version.sealed_to(new.keyring),
            _ => return Vec::new(),
        };
        let known = self.tenant().and_then(|tenant| tenant.keyrings.get(&sealed_to.keyring)?.generation(&sealed_to));
        known.into_iter().flat_map(|known| known.generation.ciphertexts()).collect()
    }

    /// Returns the first of these statements about keys that would be invalid, if they were added.
    pub(crate) fn first_invalid(&self, statements: &[&CheckedStatement]) -> Option<StatementId> {
        let authority = self.authority();
        let mut new = self.with_pasts(statements);
        new.find(|(statement, past)| !authority.would_be_valid(statement, past)).map(|(statement, _)| statement.id())
    }

    /// Returns the new statements with their pivotal ancestors in the document. Leaves out those that lack a parent.
    pub(super) fn with_pasts<'s>(
        &self,
        statements: &[&'s CheckedStatement],
    ) -> impl Iterator<Item = (&'s CheckedStatement, PivotalAncestors)> {
        let mut coming = BTreeMap::new();
        let new = statements.iter().copied().filter(|statement| !self.graph().contains(&statement.id()));
        new.filter_map(move |statement| {
            let past = self.graph().past_with(statement.parents(), &coming)?;
            coming.insert(statement.id(), past.clone());
            Some((statement, past))
        })
    }
}
