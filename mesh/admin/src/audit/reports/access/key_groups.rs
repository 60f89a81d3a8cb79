//! Groups the keys about which nodes decide alike, so that a report on 10,000 owners does not need 100 million decisions.
//!
//! Within a keyring, a permit can distinguish a key only by its id, its holder and its approvals, and by whether it is reserved for its
//! owner. A forbid can also read its name.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::access::holders;
use keymesh_advisor::policy::NamedValues;
use keymesh_mesh::release::RefusalReason;
use keymesh_mesh::view::TenantView;
use keymesh_wire::body::Scope;
use keymesh_wire::ids::{KeyId, KeyringId, PrincipalId};
use keymesh_wire::reason::Reason;

pub(super) struct KeyGroups<'t> {
    /// The keys that a policy may name.
    pub named: Vec<KeyId>,
    /// All others, by their keyring and by whether they are reserved.
    pub by_keyring: BTreeMap<(KeyringId, bool), Vec<KeyId>>,
    /// The keys that each instance owns or has borrowed.
    held: BTreeMap<&'t str, Vec<KeyId>>,
    approved: BTreeMap<PrincipalId, Vec<KeyId>>,
    reads_names: bool,
}

impl<'t> KeyGroups<'t> {
    pub fn of(view: &'t TenantView, keys: &[KeyId]) -> Self {
        let tenant = view.tenant();
        let keyrings =
            BTreeSet::from_iter(keys.iter().filter_map(|key| Some(Scope::Keyring(tenant.keys.get(key)?.keyring))));
        let heads = view.policies.iter().filter(|(scope, _)| keyrings.iter().any(|one| tenant.covers(scope, one)));
        let policies =
            Vec::from_iter(heads.flat_map(|(_, heads)| heads).map(|(_, policy)| NamedValues::of_policy(policy)));
        let values: BTreeSet<&str> = policies.iter().flat_map(NamedValues::all).collect();
        let (named, by_keyring, held, approved) = Default::default();
        let mut groups =
            Self { named, by_keyring, held, approved, reads_names: policies.iter().any(NamedValues::reads_claims) };
        for (id, key) in keys.iter().filter_map(|id| Some((*id, tenant.keys.get(id)?))) {
            match values.contains(id.to_string().as_str()) {
                true => groups.named.push(id),
                false => groups.by_keyring.entry((key.keyring, key.is_reserved)).or_default().push(id),
            }
            holders(key).for_each(|holder| groups.held.entry(holder).or_default().push(id));
        }
        let chosen = BTreeSet::from_iter(keys);
        for (agent, key) in tenant.approvals.keys().filter(|(_, key)| chosen.contains(key)) {
            groups.approved.entry(*agent).or_default().push(*key);
        }
        groups
    }

    /// Returns the keys that are special for an agent on these instances.
    pub fn own<'i>(&self, agent: &PrincipalId, instances: impl Iterator<Item = &'i str>) -> BTreeSet<KeyId> {
        let held = instances.filter_map(|instance| self.held.get(instance));
        held.chain(self.approved.get(agent)).flatten().copied().collect()
    }

    /// Returns true if a machine that is refused a key of a group for this reason gets none of the group, except its own.
    pub(crate) fn applies_to_all(&self, refusal: &RefusalReason) -> bool {
        match refusal.cause() {
            Reason::Revoked
            | Reason::FleetRevoked
            | Reason::MembershipEnded
            | Reason::OtherRoot
            | Reason::OtherScope => true,
            Reason::NoPermit => true,
            _ => matches!(refusal, RefusalReason::Policy(_)) && !self.reads_names,
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::access::Machines;
    use keymesh_advisor::outlook::{ApprovalLogs, outlook};
    use keymesh_wire::body::{Body, NewPolicy};

    use super::super::Search;
    use super::*;
    use crate::fleet::test_fleet::{TestFleet, day};

    #[test]
    fn the_groups_save_decisions_and_change_no_result() {
        let mut fleet = TestFleet::new();
        let keys: Vec<KeyId> = (0..12).map(|number| fleet.join(&format!("i-{number}"))).collect();
        let name = fleet.state().keys[&keys[0]].names.iter().next().cloned().expect("a name");
        let owners = "permit (principal, action, resource) when { context.owns };";
        let all_but_one = format!(
            "@shared permit (principal, action, resource); forbid (principal, action, resource) when {{ context.claimed.key == {name:?} }};"
        );
        let one_for_all = format!("{owners} @shared permit (principal, action, resource == Key::\"{}\");", keys[5]);
        let commented = format!("// see C:\\users, and {}\n{owners}", keys[5]);
        let escaped = one_for_all.replace("key_", "\\u{6b}ey_");
        for (text, pairs, most) in [
            (commented, 12, 12),
            (escaped, 23, 24),
            (owners.to_owned(), 12, 12),
            (one_for_all, 23, 24),
            (all_but_one, 132, 144),
            ("permit (principal, action, resource);".to_owned(), 12, 24),
        ] {
            fleet.decide(&Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text }));
            let (view, logs) = (fleet.view(), ApprovalLogs::new([], []));
            let mut search = Search { keys: &keys, found: BTreeMap::new(), decisions: 0, has_gaps: false };
            search.evaluate(&Machines::present(&view, day(1)), view.agents.keys(), &logs).expect("few enough");
            let every = keys.iter().flat_map(|key| view.agents.keys().map(|agent| (*key, *agent)));
            let expected: BTreeSet<_> =
                every.filter(|(key, agent)| outlook(&view, *agent, *key, day(1), &logs).refused.is_none()).collect();
            assert_eq!((search.found.into_keys().collect::<BTreeSet<_>>(), pairs), (expected.clone(), expected.len()));
            assert!(search.decisions <= most, "{}", search.decisions);
        }
    }
}
