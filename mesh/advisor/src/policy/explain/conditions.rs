//! The single conditions of a rule, each turned into a rule, so that Cedar itself evaluates them.

use std::collections::BTreeSet;

use cedar_policy::{Effect, Policy, PolicySet};
use serde_json::{Value, json};

use crate::policy::reading::{Reading, attribute};

/// One condition of a rule.
#[derive(Debug)]
pub(super) struct ParsedCondition {
    /// A permit with only this condition.
    pub alone: PolicySet,
    /// The condition as Cedar text.
    pub text: String,
    /// The attributes that it reads, such as `zone` and `claimed.key`, as well as `principal` and `resource`.
    pub reads: BTreeSet<String>,
    /// Strings to find its line by, the best one first.
    pub marks: Vec<String>,
}

/// Returns the conditions of a rule in the order of its text. The rule applies if all of them are true.
pub(super) fn of(rule: &Policy) -> Vec<ParsedCondition> {
    let Ok(json) = rule.to_json() else { return Vec::new() };
    let of_scope = ["principal", "resource"].into_iter().filter_map(|side| scope_condition(side, json.get(side)?));
    let clauses = json.get("conditions").and_then(Value::as_array).into_iter().flatten();
    let mut bodies = Vec::new();
    for clause in clauses {
        if let Some(body) = clause.get("body") {
            conjuncts(body, clause.get("kind") == Some(&json!("unless")), &mut bodies);
        }
    }
    of_scope.chain(bodies.iter().filter_map(clause_condition)).collect()
}

/// Splits `a && b`, and a negated `a || b`.
fn conjuncts(body: &Value, negated: bool, found: &mut Vec<Value>) {
    let sides = |operator: &str| body.get(operator).and_then(|sides| Some((sides.get("left")?, sides.get("right")?)));
    let inner = body.get("!").and_then(|not| not.get("arg"));
    match (sides(if negated { "||" } else { "&&" }), inner) {
        (Some((left, right)), _) => {
            conjuncts(left, negated, found);
            conjuncts(right, negated, found);
        }
        (None, Some(inner)) => conjuncts(inner, !negated, found),
        (None, None) if negated => found.push(json!({"!": {"arg": body}})),
        (None, None) => found.push(body.clone()),
    }
}

fn scope_condition(side: &str, constraint: &Value) -> Option<ParsedCondition> {
    let entity = |of: &Value| {
        let entity = of.get("entity")?;
        Some(format!("{}::{}", entity.get("type")?.as_str()?, entity.get("id")?))
    };
    let text = match constraint.get("op")?.as_str()? {
        "==" => format!("{side} == {}", entity(constraint)?),
        "in" => format!("{side} in {}", entity(constraint)?),
        // Only one type of principal and one of resource exist, so `is` alone is always true.
        "is" => format!("{side} in {}", constraint.get("in").and_then(entity)?),
        _ => return None,
    };
    let mut rule = anything();
    rule[side] = constraint.clone();
    condition(rule, text, BTreeSet::from([side.to_owned()]))
}

fn clause_condition(body: &Value) -> Option<ParsedCondition> {
    let mut rule = anything();
    rule["conditions"] = json!([{"kind": "when", "body": body}]);
    let shown = Policy::from_json(None, rule.clone()).ok()?.to_string();
    let text = shown.split_once("when {")?.1.rsplit_once('}')?.0.trim().to_owned();
    let mut reads = BTreeSet::new();
    attributes(body, &mut reads);
    condition(rule, text, reads)
}

fn condition(rule: Value, text: String, reads: BTreeSet<String>) -> Option<ParsedCondition> {
    let rule = Policy::from_json(None, rule).ok()?;
    let reading = Reading::of(&rule).unwrap_or_default();
    let values = reading.values.into_iter().chain(reading.patterns).map(|(_, value)| value);
    let names = reads.iter().map(|name| name.rsplit('.').next().unwrap_or(name).to_owned());
    let marks = values.chain(names).collect();
    debug_assert_eq!(rule.effect(), Effect::Permit, "a condition holds if it permits");
    Some(ParsedCondition { alone: PolicySet::from_policies([rule]).ok()?, text, reads, marks })
}

fn anything() -> Value {
    let all = json!({"op": "All"});
    json!({"effect": "permit", "principal": all, "action": all, "resource": all, "conditions": []})
}

fn attributes(json: &Value, found: &mut BTreeSet<String>) {
    match json {
        Value::Array(items) => items.iter().for_each(|item| attributes(item, found)),
        Value::Object(fields) => {
            if let Some(name) = attribute(json) {
                found.insert(name);
                return;
            }
            if let Some(variable @ ("principal" | "resource")) = fields.get("Var").and_then(Value::as_str) {
                found.insert(variable.to_owned());
            }
            fields.values().for_each(|value| attributes(value, found));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
