//! The retired tenants, which commands for the whole mesh leave out.

use std::collections::BTreeSet;

use keymesh_advisor::conditions::list::RETIRED;
use keymesh_wire::api::Status;
use keymesh_wire::ids::TenantId;

/// Returns the tenants that have ended according to every node that stores them, so that no single node can hide a tenant.
pub(crate) fn among<'s>(statuses: impl IntoIterator<Item = &'s Status>) -> BTreeSet<TenantId> {
    let (mut ended, mut in_use) = (BTreeSet::new(), BTreeSet::new());
    for status in statuses {
        let has_ended =
            |tenant: &TenantId| status.conditions.iter().any(|one| one.code == RETIRED && one.tenants.contains(tenant));
        for tenant in status.documents.iter().map(|held| TenantId::from(held.document)) {
            if has_ended(&tenant) { &mut ended } else { &mut in_use }.insert(tenant);
        }
    }
    &ended - &in_use
}

#[cfg(test)]
mod tests {
    use keymesh_wire::api::ConditionStatus;

    use super::*;
    use crate::testing::reports::answering;

    #[test]
    fn all_nodes_that_store_a_tenant_have_to_call_it_retired() {
        let status = |number| answering(number, "", Vec::new()).status().cloned().expect("a status");
        let (in_use, mut elsewhere) = (status(1), status(2));
        let tenant = TenantId::from(in_use.documents[0].document);
        let (code, text) = (RETIRED.to_owned(), String::new);
        let condition = ConditionStatus { code, severity: text(), what: text(), remedy: text(), tenants: vec![tenant] };
        let ended = Status { conditions: vec![condition], ..status(3) };
        elsewhere.documents.clear();
        assert_eq!(among([&ended, &elsewhere]), [tenant].into());
        assert_eq!(among([&ended, &in_use]), [].into());
    }
}
