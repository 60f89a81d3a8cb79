//! The admins and the holders of roles: which of them together can do what.
//!
//! Follows the rules of [`keymesh_mesh::state::authority`]: policies, placements and evidence need the tenant's number
//! of endorsements, whereas admins and roots need more than half of the admins. Admins have no shares. Their power over
//! a key is to decide to whom custodians release it.

use keymesh_mesh::state::TenantState;
use keymesh_wire::quorum::majority;
use serde::Serialize;

use super::single_keys::{SingleKey, irreversible};
use crate::rules::lockout::{Admins, Role};
use crate::rules::minimal_quorums::{PeopleSets, people_sets};
use crate::text::format::list_words;
use crate::text::names::Names;
use crate::text::natural_order::natural_key;

const SINGLE_ADMIN: &str = "any single admin";
const HOLDERS: &str = "launchers and holders of roles by these alone";
/// Maximum number of keys that the summary names.
const MAX_NAMED: usize = 3;

/// The sets of admins that are sufficient for each action.
#[derive(Debug, Serialize)]
pub struct People {
    pub suspended: Vec<String>,
    pub hold_shares: bool,
    pub change_policy: PeopleSets,
    pub decide_who_gets_keys: PeopleSets,
    pub make_root: PeopleSets,
    pub change_admins: PeopleSets,
    /// True if one more lost key would make changes of admins impossible.
    pub lost_key_ends_changes: bool,
    /// Who can never decide who gets keys.
    pub never: Vec<String>,
    /// The powers of single keys.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    single_keys: Vec<SingleKey>,
    /// The acts of a stolen key that admins cannot undo.
    #[serde(skip_serializing_if = "Option::is_none")]
    irreversible: Option<String>,
    /// All admins, including suspended ones.
    #[serde(skip)]
    pub admins: Vec<String>,
    #[serde(skip)]
    pub standing: Admins,
}

impl People {
    pub fn of(tenant: &TenantState, names: &Names) -> Self {
        let named = |suspended: bool| {
            names.sorted(tenant.admins.iter().filter(|(_, admin)| admin.suspended == suspended).map(|(id, _)| id))
        };
        let mut people = Self::new(named(false), named(true), usize::from(tenant.endorsements));
        people.single_keys = SingleKey::all(tenant, names);
        people.irreversible = Some(irreversible(tenant));
        let giving = || people.single_keys.iter().filter(|key| key.gives_keys());
        let (admin, holder) =
            (giving().any(|key| key.principal.is_none()), giving().any(|key| key.principal.is_some()));
        people.never.retain(|who| !(admin && who == SINGLE_ADMIN || holder && who == HOLDERS));
        people
    }

    pub fn new(active: Vec<String>, suspended: Vec<String>, endorsements: usize) -> Self {
        // Follow the fold: no more than there are admins, including suspended ones.
        let all = active.len() + suspended.len();
        let policy = people_sets(&active, endorsements.min(all.max(1)));
        let root = people_sets(&active, majority(all));
        let standing = Admins::new(all, Role::Admin).with_suspended(suspended.len());
        let mut admins = [active, suspended.clone()].concat();
        admins.sort_by_cached_key(|name| natural_key(name.as_str()));
        let mut never = Vec::new();
        if policy.required > 1 {
            never.push(SINGLE_ADMIN.to_owned());
        }
        never.extend(["the operators of the mesh, in any number", HOLDERS].map(str::to_owned));
        Self {
            suspended,
            hold_shares: false,
            change_policy: policy.clone(),
            decide_who_gets_keys: policy,
            make_root: root.clone(),
            change_admins: root,
            lost_key_ends_changes: standing.depends_on_each(),
            never,
            single_keys: Vec::new(),
            irreversible: None,
            admins,
            standing,
        }
    }
}

impl People {
    /// Names the admins and single keys that can give keys to a machine.
    pub(crate) fn deciders(&self) -> String {
        let is_named =
            |key: &&SingleKey| key.gives_keys() && (key.principal.is_some() || self.change_policy.required > 1);
        let mut alone: Vec<String> = self.single_keys.iter().filter(is_named).map(SingleKey::who).collect();
        if alone.len() > MAX_NAMED {
            let more = alone.split_off(MAX_NAMED).len();
            alone.push(format!("{more} more"));
        }
        let alone = (!alone.is_empty()).then(|| format!("; alone also {} (see --all)", list_words(&alone)));
        self.decide_who_gets_keys.admins() + &alone.unwrap_or_default()
    }

    /// Returns the warnings in [`People::text`].
    pub fn warnings(&self) -> Vec<String> {
        let alone = "WARNING: each admin alone decides who gets keys; `--endorsements 2` at the tenant's creation prevents that.";
        let alone = (self.change_policy.required == 1).then(|| alone.to_owned());
        alone.into_iter().chain(self.standing.warning()).collect()
    }

    /// Describes which admins can do what.
    pub fn text(&self) -> String {
        let mut lines = vec![format!("Its admins are {}.", list_words(&self.admins))];
        if !self.suspended.is_empty() {
            lines.push(format!(
                "Suspended: {}. They count towards the number of admins, but can only agree to remove an admin.",
                list_words(&self.suspended)
            ));
        }
        lines.push(
            "Admins have no shares and cannot open anything; they decide to whom custodians and lessees release keys."
                .to_owned(),
        );
        lines.push(format!(
            "To change policies, placements and trusted evidence, and thereby who gets keys: {}.",
            self.change_policy.describe()
        ));
        lines.push(format!("To create a root, or add or remove an admin: {}.", self.make_root.describe()));
        lines.extend(self.warnings());
        lines.extend((!self.single_keys.is_empty()).then(|| "With a single key:".to_owned()));
        lines.extend(self.single_keys.iter().map(|key| format!("  {}", key.describe())));
        lines.extend(self.irreversible.clone());
        lines.push(format!("Never able to decide who gets keys: {}.", self.never.join("; ")));
        lines.push(
            "The operators of the mesh can remove nodes from this tenant, but cannot open anything. One admin alone can"
                .to_owned(),
        );
        lines.push("revoke an instance, suspend another admin and distrust evidence.".to_owned());
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::body::{Body, NewRoles, Scope};
    use keymesh_wire::suite::LEVEL;

    use super::*;
    use crate::testing::document::{TestDocument, key_of};

    fn people(active: &[&str], suspended: &[&str], endorsements: usize) -> People {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        People::new(owned(active), owned(suspended), endorsements)
    }

    #[test]
    fn sets_of_admins_are_listed_without_a_single_one_where_two_are_needed() {
        let three = people(&["ann", "bob", "cal"], &[], 2);
        assert!(three.change_policy.describe().contains("ann + bob, ann + cal, bob + cal"));
        assert!(three.never.contains(&"any single admin".to_owned()));
        let alone = people(&["ann"], &[], 1);
        assert!(!alone.never.contains(&"any single admin".to_owned()), "{:?}", alone.never);
    }

    #[test]
    fn a_policy_maker_is_named_as_a_decider() {
        let mut tenant = TestDocument::tenant(2);
        tenant.sign("ann", &Body::AdoptLevel(LEVEL));
        let scope = Scope::Keyring(tenant.keyring());
        tenant.make_block();
        let report = |tenant: &TestDocument| People::of(tenant.state(), &Names::default().with_tenant(tenant.state()));
        assert_eq!((report(&tenant).deciders().as_str(), report(&tenant).never.len()), ("any 2 of 3 admins", 3));

        let (principal, roles) = (key_of("deploy").principal(), vec![keymesh_wire::body::Role::PolicyMaker]);
        let new = NewRoles { principal, name: "deploy".into(), scope, roles, until: None };
        let grant = tenant.sign("ann", &Body::AssignRoles(new));
        tenant.sign("bob", &Body::Endorse(grant));
        tenant.make_block();
        let people = report(&tenant);
        assert!(people.deciders().contains("deploy in dev/disks") && !people.never.contains(&HOLDERS.to_owned()));
    }

    #[test]
    fn fewer_than_three_admins_are_warned_of_a_lost_key() {
        assert!(people(&["ann", "bob"], &[], 2).lost_key_ends_changes);
        assert!(!people(&["ann", "bob", "cal"], &[], 2).lost_key_ends_changes);
    }

    #[test]
    fn suspended_admins_count_towards_the_majority_but_cannot_act() {
        let two = people(&["ann", "bob"], &["cal", "dan"], 2);
        assert_snapshot!("suspended-admins", two.change_policy.describe(), two.make_root.describe());
    }
}
