//! Limits for namespaces and keyrings that would make the check of every later right slow.
//!
//! A role counts in all namespaces below its own, and a keyring belongs to the namespace of its first creation. Both take
//! time to find. Such statements are accepted from peers, because nodes must not differ in what they hold.

use std::collections::BTreeMap;

use keymesh_wire::body::{Body, keyring_id};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{KeyringId, NamespaceId};
use keymesh_wire::statement::CheckedStatement;

use super::LocalNode;

/// The maximum number of namespaces in a path.
const DEPTH: usize = 64;
/// The maximum number of statements that create the same keyring.
const CREATIONS: usize = 16;

impl LocalNode {
    /// Refuses namespaces that are nested too deeply, and keyrings that were created too often.
    pub(super) fn check_nesting(&self, statements: &[CheckedStatement]) -> Result<(), WireError> {
        let mut depths: BTreeMap<NamespaceId, usize> = BTreeMap::new();
        let mut creations: BTreeMap<KeyringId, usize> = BTreeMap::new();
        for statement in statements {
            let document = self.document_store.document(&statement.document());
            if document.is_some_and(|document| document.graph().contains(&statement.id())) {
                continue;
            }
            match statement.body() {
                Some(Body::CreateNamespace(new)) => {
                    let known = |parent| Some(document?.tenant()?.enclosing(parent).len());
                    let above = new.parent.and_then(|parent| depths.get(&parent).copied().or_else(|| known(parent)));
                    let depth = above.unwrap_or(0) + 1;
                    if depth > DEPTH {
                        let what = format!("a path may have at most {DEPTH} namespaces; create {} higher up", new.name);
                        return Err(WireError::new(Code::TooLarge, what));
                    }
                    depths.insert(statement.id().into(), depth);
                }
                Some(Body::CreateKeyring(new)) => {
                    let id = keyring_id(&statement.document(), &statement.author(), &new.nonce);
                    let known = || document.map_or(0, |document| document.authority().creations_of(&id));
                    let count = creations.entry(id).or_insert_with(known);
                    *count += 1;
                    if *count > CREATIONS {
                        let what =
                            format!("{id} was created {CREATIONS} times already; use a new nonce for each keyring");
                        return Err(WireError::new(Code::TooLarge, what));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}
