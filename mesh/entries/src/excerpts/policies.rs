//! The facts with which a client explains the policies in a tenant's overview.

use std::collections::BTreeMap;

use keymesh_advisor::paths::key_path;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::tenant::PolicyHead;
use keymesh_wire::ids::{KeyId, PrincipalId, StatementId};
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

/// The authors of the policies in force, and the keys that these name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyExcerpt {
    pub origins: BTreeMap<StatementId, PolicyOrigin>,
    /// The paths of the keys.
    pub keys: BTreeMap<KeyId, String>,
}

/// The signature of a policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyOrigin {
    pub author: PrincipalId,
    /// The time of signing, by the author's clock.
    pub time: WallTime,
    /// True if the policy waits for a block.
    pub waits: bool,
}

impl PolicyExcerpt {
    /// Returns the excerpt of a tenant's document.
    pub fn of(document: &Document) -> Self {
        let Some(tenant) = document.tenant() else { return Self::default() };
        let heads = || tenant.policies.values().flatten();
        let origin = |head: &PolicyHead| {
            let signed = document.graph().get(&head.statement)?;
            Some((head.statement, PolicyOrigin { author: signed.author(), time: signed.time(), waits: head.waits }))
        };
        // Parsing all policies would delay the node. An id in a comment only adds a path that the reader does not need.
        let words =
            heads().flat_map(|head| head.text.split(|letter: char| letter != '_' && !letter.is_ascii_alphanumeric()));
        let named = words.filter(|word| word.starts_with(KeyId::PREFIX)).filter_map(|word| word.parse::<KeyId>().ok());
        let keys = named.filter(|key| tenant.keys.contains_key(key)).map(|key| (key, key_path(tenant, &key)));
        Self { origins: heads().filter_map(origin).collect(), keys: keys.collect() }
    }
}
