//! Rules out the machines to which no permit for a key can apply, so that reports need not decide about every pair.
//!
//! Most permits name their machines, their fleet or the key's owner. This reads only such conditions, and takes any other one as
//! true. So it can leave a machine in that nodes refuse, but never leaves one out that they permit.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cedar_policy::Effect;
use keymesh_mesh::policy::Policy;
use keymesh_mesh::state::tenant::ByRoot;
use keymesh_mesh::view::{BoundAgent, TenantView};
use keymesh_wire::body::{InstanceFacts, Scope};
use keymesh_wire::ids::{KeyId, StatementId};
use serde_json::Value;

type Fact = fn(&InstanceFacts) -> &str;

/// The facts that are equal in all requests of a machine, by their names in policies.
const FACTS: [(&str, Fact); 7] = [
    ("instance", |facts| &facts.instance),
    ("launched_by", |facts| &facts.launched_by),
    ("image", |facts| &facts.image),
    ("zone", |facts| &facts.zone),
    ("account", |facts| &facts.account),
    ("region", |facts| &facts.region),
    ("provider", |facts| &facts.provider),
];
const INSTANCE: usize = 0;

/// The permits of a tenant, each policy read when a key first needs it.
#[derive(Debug, Default)]
pub struct PermitIndex {
    policies: BTreeMap<StatementId, ByResource>,
}

/// The reach of a policy's permits, by the id of the key or keyring that they are limited to.
type ByResource = BTreeMap<Option<String>, Rc<Reach>>;

/// The machines that may get a key without owning or borrowing it.
#[derive(Debug)]
pub struct Candidates(Vec<Rc<Reach>>);

/// The machines for which a condition can be true, in addition to the key's owner and borrowers.
#[derive(Debug, Clone)]
enum Reach {
    All,
    /// Machines that have one of these values. The keys are indexes into [`FACTS`].
    With(BTreeMap<usize, BTreeSet<String>>),
}

impl PermitIndex {
    pub fn candidates(&mut self, view: &TenantView, key: &KeyId) -> Candidates {
        let tenant = view.tenant();
        let Some(keyring) = tenant.keys.get(key).map(|key| key.keyring) else { return Candidates(Vec::new()) };
        let (resources, mut reaches) = ([None, Some(key.to_string()), Some(keyring.to_string())], Vec::new());
        let heads = view.policies.iter().filter(|(scope, _)| tenant.covers(scope, &Scope::Keyring(keyring)));
        for (statement, policy) in heads.flat_map(|(_, heads)| heads) {
            let permits = self.policies.entry(*statement).or_insert_with(|| by_resource(policy));
            reaches.extend(resources.iter().filter_map(|resource| permits.get(resource)).cloned());
        }
        Candidates(reaches)
    }
}

impl Candidates {
    pub fn include(&self, agent: &ByRoot<BoundAgent>) -> bool {
        agent.values().any(|bound| self.0.iter().any(|reach| reach.includes(&bound.claim.facts)))
    }
}

fn by_resource(policy: &Policy) -> ByResource {
    let mut all = ByResource::new();
    for permit in policy.policies().filter(|rule| rule.effect() == Effect::Permit) {
        let permit = permit.to_json().unwrap_or_default();
        let resource = ["Key", "Keyring"].into_iter().find_map(|kind| id_in_scope(&permit["resource"], kind));
        let principal =
            id_in_scope(&permit["principal"], "Instance").map_or(Reach::All, |id| Reach::of(INSTANCE, [id]));
        let conditions = permit["conditions"].as_array().into_iter().flatten().filter(|one| one["kind"] == "when");
        let reach = conditions.map(|one| Reach::of_condition(&one["body"])).fold(principal, Reach::and);
        Rc::make_mut(all.entry(resource.map(str::to_owned)).or_insert_with(|| Rc::new(Reach::holders()))).add(reach);
    }
    all
}

/// Returns the id of the entity of this kind to which a rule's scope limits its principal or its resource.
fn id_in_scope<'j>(scope: &'j Value, kind: &str) -> Option<&'j str> {
    let is_limit = (scope["op"] == "==" || scope["op"] == "in") && scope["entity"]["type"] == kind;
    scope["entity"]["id"].as_str().filter(|_| is_limit)
}

/// Returns the name of the fact that an expression reads from the context.
fn fact_name(expression: &Value) -> Option<&str> {
    expression["."]["attr"].as_str().filter(|_| expression["."]["left"]["Var"] == "context")
}

impl Reach {
    fn holders() -> Self {
        Self::With(BTreeMap::new())
    }

    fn of<'v>(fact: usize, values: impl IntoIterator<Item = &'v str>) -> Self {
        Self::With([(fact, values.into_iter().map(str::to_owned).collect())].into())
    }

    fn of_condition(condition: &Value) -> Self {
        if fact_name(condition) == Some("owns") {
            return Self::holders();
        }
        let Some((operator, operands)) = condition.as_object().and_then(|fields| fields.iter().next()) else {
            return Self::All;
        };
        let (left, right) = (&operands["left"], &operands["right"]);
        let found = match operator.as_str() {
            "&&" => Some(Self::of_condition(left).and(Self::of_condition(right))),
            "||" => {
                let mut either = Self::of_condition(left);
                either.add(Self::of_condition(right));
                Some(either)
            }
            "==" => Self::among(left, std::slice::from_ref(right))
                .or_else(|| Self::among(right, std::slice::from_ref(left))),
            "contains" => left["Set"].as_array().and_then(|values| Self::among(right, values)),
            _ => None,
        };
        found.unwrap_or(Self::All)
    }

    /// Returns the reach of a comparison, if it compares a fact with literal texts.
    fn among(expression: &Value, values: &[Value]) -> Option<Self> {
        let fact = FACTS.iter().position(|(name, _)| fact_name(expression) == Some(name))?;
        let values: Option<Vec<&str>> = values.iter().map(|value| value["Value"].as_str()).collect();
        Some(Self::of(fact, values?))
    }

    /// Returns the narrower one, because either contains all machines that meet both conditions.
    fn and(self, other: Self) -> Self {
        let width = |reach: &Self| match reach {
            Self::All => Some(FACTS.len()),
            Self::With(values) => values.keys().copied().max(),
        };
        if width(&other) < width(&self) { other } else { self }
    }

    fn add(&mut self, other: Self) {
        match (&mut *self, other) {
            (Self::With(all), Self::With(more)) => {
                more.into_iter().for_each(|(fact, values)| all.entry(fact).or_default().extend(values));
            }
            _ => *self = Self::All,
        }
    }

    fn includes(&self, facts: &InstanceFacts) -> bool {
        match self {
            Self::All => true,
            Self::With(all) => all.iter().any(|(fact, values)| values.contains(FACTS[*fact].1(facts))),
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_documents::{NODES, facts, policy, vote};
    use keymesh_mesh::policy::facts::{Value as FactValue, facts_of};
    use keymesh_wire::ids::PrincipalId;

    use super::*;
    use crate::outlook::{ApprovalLogs, may_have};
    use crate::test_tenant::TestTenant;

    #[test]
    fn the_facts_are_those_that_policies_read() {
        let machine = facts("i-1");
        for (name, fact) in FACTS {
            let found = facts_of(&machine).into_iter().find(|(other, _)| *other == name);
            assert!(matches!(found, Some((_, FactValue::Text(text))) if text == fact(&machine)), "{name}");
        }
    }

    #[test]
    fn only_machines_that_nodes_refuse_are_ruled_out() {
        let mut fixture = TestTenant::new();
        for (agent, instance) in [("second", "i-2"), ("third", "i-3")] {
            NODES.iter().for_each(|node| _ = fixture.tenant.sign(node, &vote(agent, instance)));
        }
        let [one, two] = ["i-1", "i-2"].map(|name| format!("{:?}", facts(name).instance));
        let (key, other, zone) = (fixture.key, KeyId::from_bytes([9; 32]), facts("i-1").zone);
        let when = |condition: String| format!("permit (principal, action, resource) when {{ {condition} }};");
        for (text, candidates) in [
            (when(format!("context.instance == {one}")), 1),
            (when(format!("{two} == context.instance || context.owns")), 1),
            (when(format!("context.zone == {zone:?} && [{one}, {two}].contains(context.instance)")), 2),
            (when(format!("context.zone == {zone:?}")), 3),
            (when(format!("context.instance != {one}")), 3),
            (when(format!("!(context.instance == {one})")), 3),
            (when(format!("context.instance == {one} || context.receipt")), 3),
            (when(format!("[{one}, context.instance].contains(context.instance)")), 3),
            (when(format!("(context.instance == {one}) == false")), 3),
            (format!("permit (principal, action, resource) unless {{ context.instance == {one} }};"), 3),
            (format!("permit (principal == Instance::{one}, action, resource == Key::\"{key}\");"), 1),
            (format!("permit (principal, action, resource == Key::\"{other}\");"), 0),
            (when(format!("context.instance == {one}")) + &when(format!("context.instance == {two}")), 2),
        ] {
            fixture.tenant.sign("ann", &policy(&text));
            let view = fixture.view();
            let (found, logs) = (PermitIndex::default().candidates(&view, &key), ApprovalLogs::default());
            let (kept, ruled_out): (Vec<_>, Vec<_>) = view.agents.iter().partition(|(_, bound)| found.include(bound));
            assert_eq!(kept.len(), candidates, "{text}");
            let gets = |(agent, _): &(&PrincipalId, _)| may_have(&view, **agent, key, view.tenant().last_block, &logs);
            assert_eq!((kept.iter().any(gets), ruled_out.iter().any(gets)), (candidates > 0, false), "{text}");
        }
    }
}
