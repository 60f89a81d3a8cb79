//! The members of fleets that can inherit keys without a person.

use keymesh_advisor::access::{Access, Machines, purpose};
use keymesh_advisor::outlook::ApprovalLogs;
use keymesh_wire::ids::{KeyId, PrincipalId};
use serde::Serialize;

use super::Section;
use crate::text::names::key_path;

/// Maximum number of pairs of a key and a machine to try, unless there is only one key. Each member can inherit from every other.
const MAX_PAIRS: usize = 10_000;

pub(super) const UNLISTED: &str =
    "heirs are listed only for the present, and for a few keys: keymesh report access PATH";

/// A member that gets a key if it has the disk, and the owner is silent.
#[derive(Debug, Serialize)]
pub(crate) struct Heir {
    key: KeyId,
    key_path: String,
    instance: String,
    agent: PrincipalId,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    must_renew: bool,
}

/// Returns the heirs of these keys, or `None` if there are too many to try.
pub(super) fn find(machines: &Machines, keys: &[KeyId], logs: &ApprovalLogs) -> Option<Vec<Heir>> {
    let (view, mut heirs) = (&machines.view, Vec::new());
    for (done, (key, assumed)) in keys.iter().filter_map(|key| Some((*key, machines.with_heirs(*key)?))).enumerate() {
        if done > 0 && (done + 1) * view.agents.len() > MAX_PAIRS {
            return None;
        }
        heirs.extend(view.agents.iter().filter_map(|(agent, bound)| {
            let Access { must_inherit, must_renew, .. } = assumed.access(*agent, key, logs);
            let instance = bound.values().next().filter(|_| must_inherit)?.claim.facts.instance.clone();
            Some(Heir { key, key_path: key_path(view.tenant(), &key), instance, agent: *agent, must_renew })
        }));
    }
    Some(heirs)
}

pub(super) fn section(heirs: &[Heir]) -> Option<Section> {
    let row =
        |heir: &Heir| vec![heir.key_path.clone(), heir.instance.clone(), purpose("the disk", &[], heir.must_renew)];
    let mut rows: Vec<Vec<String>> = heirs.iter().map(row).collect();
    rows.sort();
    let title = "Instances that would inherit a key if they had its disk and its owner were silent".to_owned();
    (!rows.is_empty()).then(|| Section { title, columns: vec!["KEY", "INSTANCE", "FOR"], rows, empty: "none" })
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Body, Inheritance, NewPolicy, Scope, Subject};

    use super::*;
    use crate::fleet::test_fleet::{TestFleet, day, member};

    #[test]
    fn heirs_need_the_rule_a_permit_and_an_owner_that_is_not_revoked() {
        let mut fleet = TestFleet::new();
        let [key, ..] = ["i-1", "i-2", "i-3", "i-4"].map(|machine| fleet.join(machine));
        let heirs = |fleet: &TestFleet| {
            let found = find(&Machines::present(&fleet.view(), day(1)), &[key], &ApprovalLogs::default());
            Vec::from_iter(found.expect("few enough").into_iter().map(|heir| heir.instance))
        };
        let text = format!(
            "permit (principal, action, resource) when {{ context.owns && principal != Instance::{:?} }};",
            member("i-3").instance
        );
        fleet.decide(&Body::SetPolicy(NewPolicy { scope: Scope::Tenant, text }));
        fleet.revoke(Subject::Instance(member("i-4").instance));
        assert_eq!(heirs(&fleet), [""; 0]);
        fleet.decide(&Body::SetInheritance(Inheritance::new("web", Some(Inheritance::SHORTEST))));
        assert_eq!(heirs(&fleet), [member("i-2").instance]);
        fleet.revoke(Subject::Instance(member("i-1").instance));
        assert_eq!(heirs(&fleet), [""; 0]);
    }
}
