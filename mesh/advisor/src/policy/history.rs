//! The past and present policies of a tenant: who set each one and who endorsed it, read from the signed statements.
//!
//! Two policies of one scope can be in force at once if both sides of a partition set one. A release then needs a
//! permit from each, until an admin who has seen both sets a third.

use std::collections::BTreeMap;

use keymesh_mesh::state::Document;
use keymesh_wire::body::{Body, NewPolicy, Scope};
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

/// A policy that was set or proposed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Version {
    /// The scope that it was written for.
    pub scope: Scope,
    pub statement: StatementId,
    pub author: PrincipalId,
    /// The time of signing, by the author's clock.
    pub time: WallTime,
    /// The endorsements, by time.
    pub endorsements: Vec<Endorsement>,
    /// The number of people that it needs, including the author.
    pub required: usize,
    /// The time when the custodians confirmed it, in tenants whose rights are final.
    pub confirmed: Option<WallTime>,
    pub state: State,
    /// The policies that were in force when it was signed, which it replaces.
    pub replaces: Vec<StatementId>,
    pub text: String,
}

/// An endorsement of a policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Endorsement {
    /// The endorser.
    pub who: PrincipalId,
    /// The time of signing, by the endorser's clock.
    pub time: WallTime,
}

/// The status of a policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// It decides about releases.
    InForce,
    /// It has enough endorsements. Its forbids apply already; its permits apply once the custodians have confirmed it.
    Agreed,
    /// It needs more endorsements.
    Waits,
    /// It was in force until another policy replaced it.
    Replaced,
    /// Another policy came into force before this one had enough endorsements, or its change was closed.
    Overtaken,
    /// Its author had no right to set it.
    Void,
}

/// Returns every policy of a tenant, or of one scope. They are sorted by scope, and replaced policies come before their
/// replacements.
pub fn history(document: &Document, only: Option<Scope>) -> Vec<Version> {
    let Some(tenant) = document.tenant() else { return Vec::new() };
    let (graph, authority) = (document.graph(), document.authority());
    let entries = graph.entries();
    let policies = graph.frame().iter().copied().filter_map(|index| match entries[index].statement.body() {
        Some(Body::SetPolicy(policy)) if only.is_none_or(|only| only == policy.scope) => Some((index, policy)),
        _ => None,
    });
    let policies: Vec<(usize, &NewPolicy)> = policies.collect();
    let mut agreed: BTreeMap<StatementId, Vec<Endorsement>> = BTreeMap::new();
    for index in graph.frame().iter().filter(|index| authority.is_valid(**index)) {
        let statement = &entries[*index].statement;
        if let Some(Body::Endorse(target)) = statement.body() {
            let known = agreed.entry(*target).or_default();
            if !known.iter().any(|known| known.who == statement.author()) {
                known.push(Endorsement { who: statement.author(), time: statement.time() });
            }
        }
    }
    let mut effective: BTreeMap<Scope, Vec<usize>> = BTreeMap::new();
    for (index, policy) in policies.iter().filter(|(index, _)| authority.is_effective(*index)) {
        effective.entry(policy.scope).or_default().push(*index);
    }
    let version = |(index, policy): &(usize, &NewPolicy)| {
        let statement = &entries[*index].statement;
        let effective = effective.get(&policy.scope).map(Vec::as_slice).unwrap_or_default();
        let seen = effective.iter().copied().filter(|other| graph.precedes(*other, *index));
        let replaced = graph.newest(seen, |other| *other);
        let head =
            tenant.policies.get(&policy.scope).into_iter().flatten().find(|head| head.statement == statement.id());
        let state = match head {
            Some(head) if head.waits => State::Agreed,
            Some(_) => State::InForce,
            None if !authority.is_valid(*index) => State::Void,
            None if authority.is_effective(*index) => State::Replaced,
            None if authority.is_closed(*index) || effective.iter().any(|other| graph.precedes(*index, *other)) => {
                State::Overtaken
            }
            None => State::Waits,
        };
        let mut endorsements = {
            // The signatures of a step are under the proposal of its change and the equal ones.
            let signatures = authority.signatures_of_step(*index).into_iter().map(|one| &entries[one].statement);
            let of_change = signatures.map(|one| Endorsement { who: one.author(), time: one.time() });
            agreed.get(&statement.id()).into_iter().flatten().cloned().chain(of_change).collect::<Vec<_>>()
        };
        endorsements.retain(|endorsement| endorsement.who != statement.author());
        endorsements.sort_by_key(|endorsement| endorsement.time);
        Version {
            scope: policy.scope,
            statement: statement.id(),
            author: statement.author(),
            time: statement.time(),
            endorsements,
            required: authority.support(*index).required,
            confirmed: authority.took_effect(*index),
            state,
            replaces: replaced.into_iter().map(|other| entries[other].statement.id()).collect(),
            text: policy.text.clone(),
        }
    };
    let mut versions: Vec<(u64, Version)> =
        policies.iter().map(|policy| (entries[policy.0].height(), version(policy))).collect();
    versions.sort_by_key(|(height, version)| (version.scope, *height, version.time, version.statement));
    versions.into_iter().map(|(_, version)| version).collect()
}

#[cfg(test)]
mod tests {
    use keymesh_documents::{DocumentBuilder, policy, who};

    use super::*;
    use crate::test_tenant::folded;

    const ALL: &str = "permit(principal, action, resource);";

    #[test]
    fn history_names_authors_endorsers_and_replaced_policies() {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cat"], 2);
        let (first, _) = builder.propose_and_endorse(&["ann", "bob"], &policy(ALL));
        let second = builder.sign("cat", &policy("// none"));
        let seen = history(&folded(&builder), Some(Scope::Tenant));
        let states: Vec<State> = seen.iter().map(|version| version.state).collect();
        assert_eq!(states, [State::InForce, State::Waits]);
        assert_eq!((seen[0].author, seen[0].required), (who("ann"), 2));
        assert_eq!(seen[0].endorsements.iter().map(|one| one.who).collect::<Vec<_>>(), [who("bob")]);
        assert_eq!((seen[1].statement, &seen[1].replaces), (second, &vec![first]));

        builder.endorse("ann", second);
        let seen = history(&folded(&builder), None);
        let states: Vec<State> = seen.iter().map(|version| version.state).collect();
        assert_eq!(states, [State::Replaced, State::InForce]);
        assert_eq!(seen[0].text, ALL);
    }

    #[test]
    fn policies_from_both_sides_of_a_partition_stay_in_force_until_a_third_replaces_them() {
        let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
        let before = builder.heads();
        let left = builder.sign_after("ann", &before, &policy(ALL));
        let right = builder.sign_after("bob", &before, &policy("// none"));
        let states =
            |builder: &DocumentBuilder| history(&folded(builder), None).iter().map(|v| v.state).collect::<Vec<_>>();
        assert_eq!(states(&builder), [State::InForce, State::InForce]);
        builder.sign("ann", &policy(ALL));
        assert_eq!(states(&builder), [State::Replaced, State::Replaced, State::InForce]);
        let mut replaced = history(&folded(&builder), None).pop().expect("the third").replaces;
        replaced.sort_unstable();
        let mut both = vec![left, right];
        both.sort_unstable();
        assert_eq!(replaced, both);
    }

    #[test]
    fn a_policy_of_an_outsider_is_void() {
        let mut builder = DocumentBuilder::tenant(&["ann"], 1);
        builder.sign("eve", &policy(ALL));
        assert_eq!(history(&folded(&builder), None)[0].state, State::Void);
    }
}
