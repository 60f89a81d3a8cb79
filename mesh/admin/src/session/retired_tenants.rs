//! The retired tenants, which commands for the whole mesh leave out.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::conditions::list::RETIRED;
use keymesh_wire::api::Status;
use keymesh_wire::ids::{NodeId, TenantId};

/// Returns the tenants that have ended according to every node that stores them. `None` stands for a node that did not answer.
///
/// One node's report counts only if all others answer, so that it cannot hide a tenant during their outage.
pub(crate) fn among<'s>(answers: impl IntoIterator<Item = Option<&'s Status>>) -> BTreeSet<TenantId> {
    let mut reporters: BTreeMap<TenantId, BTreeSet<NodeId>> = BTreeMap::new();
    let (mut in_use, mut needed) = (BTreeSet::new(), 1);
    for answer in answers {
        let Some(status) = answer.filter(|status| !status.documents.is_empty()) else {
            needed = 2;
            continue;
        };
        for tenant in status.documents.iter().map(|held| TenantId::from(held.document)) {
            if status.conditions.iter().any(|one| one.code == RETIRED && one.tenants.contains(&tenant)) {
                reporters.entry(tenant).or_default().insert(status.node);
            } else {
                in_use.insert(tenant);
            }
        }
    }
    reporters.retain(|tenant, nodes| nodes.len() >= needed && !in_use.contains(tenant));
    reporters.into_keys().collect()
}

#[cfg(test)]
mod tests {
    use keymesh_wire::api::ConditionStatus;
    use keymesh_wire::ids::DocumentId;

    use super::*;
    use crate::testing::reports::answering;

    #[test]
    fn no_single_node_can_call_a_tenant_retired_that_others_may_store() {
        let status = |number| answering(number, "", Vec::new()).status().cloned().expect("a status");
        let (in_use, mut elsewhere) = (status(1), status(2));
        let tenant = TenantId::from(in_use.documents[0].document);
        let (code, text) = (RETIRED.to_owned(), String::new);
        let condition = ConditionStatus { code, severity: text(), what: text(), remedy: text(), tenants: vec![tenant] };
        let [ended, second] = [3, 4].map(|number| Status { conditions: vec![condition.clone()], ..status(number) });
        let unlisted = Status { documents: Vec::new(), ..status(5) };
        elsewhere.documents[0].document = DocumentId::from_bytes([8; 32]);
        for (others, is_retired) in [
            ([Some(&elsewhere), Some(&elsewhere)], true),
            ([Some(&second), None], true),
            ([Some(&second), Some(&in_use)], false),
            ([Some(&elsewhere), None], false),
            ([Some(&elsewhere), Some(&unlisted)], false),
            // A node can have two addresses.
            ([Some(&ended), None], false),
        ] {
            let found = among(others.into_iter().chain([Some(&ended)]));
            assert_eq!(found, BTreeSet::from_iter(is_retired.then_some(tenant)), "{others:?}");
        }
    }
}
