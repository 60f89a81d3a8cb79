//! The values that a rule compares facts with, read from Cedar's JSON form of the rule.

use std::collections::BTreeSet;

use cedar_policy::Policy;
use keymesh_mesh::policy::facts::MEMORY_ENCRYPTED;
use keymesh_wire::body::EvidenceKind;
use serde_json::Value;

/// The attributes that a rule reads and the values that it compares them with.
#[derive(Debug, Default)]
pub(super) struct Reading {
    /// The rule as written.
    pub source: Option<String>,
    /// Pairs of an attribute and a value that it is compared with. Attributes are `zone`, `claimed.key`, `class` and
    /// the like, or the kind of an object (`Keyring`).
    pub values: Vec<(String, String)>,
    /// Pairs of an attribute and a `like` pattern that it is matched with; `*` matches anything.
    pub patterns: Vec<(String, String)>,
    /// Numbers in the rule; only `pending` is compared with numbers.
    pub numbers: BTreeSet<i64>,
    /// True if trying a few values of each attribute shows whether the rule can apply. This is so if attributes are
    /// compared only with literals.
    pub is_simple: bool,
    reads_claims: bool,
}

/// Facts that the sample instances lack.
const UNTRIED: &[&str] = &[
    "age",
    "approvals",
    "attested_by",
    "boot_count",
    "client",
    "created",
    "gateway",
    "measured",
    "memory_encrypted",
    "owns",
    "provider",
    "receipt",
    "spiffe_id",
];

/// The values that the rules of a text name. Comments and annotations do not count.
#[derive(Debug, Default)]
pub struct NamedValues {
    values: Vec<(String, String)>,
    reads_claims: bool,
}

impl NamedValues {
    /// Reads a policy. An invalid one names nothing.
    pub fn of(text: &str) -> Self {
        keymesh_mesh::policy::Policy::parse(text).map(|policy| Self::of_policy(&policy)).unwrap_or_default()
    }

    pub fn of_policy(policy: &keymesh_mesh::policy::Policy) -> Self {
        Self::of_rules(policy.policies())
    }

    /// Reads only the permits of a policy.
    pub(crate) fn of_permits(policy: &keymesh_mesh::policy::Policy) -> Self {
        let permits = policy.policies().filter(|rule| rule.effect() == cedar_policy::Effect::Permit);
        Self::of_rules(permits)
    }

    fn of_rules<'p>(rules: impl Iterator<Item = &'p Policy>) -> Self {
        let readings: Vec<Reading> = rules.filter_map(Reading::of).collect();
        let reads_claims = readings.iter().any(|reading| reading.reads_claims);
        Self { values: readings.into_iter().flat_map(|reading| reading.values).collect(), reads_claims }
    }

    /// Returns true if a rule reads `context.claimed`, which has the names of keys.
    pub fn reads_claims(&self) -> bool {
        self.reads_claims
    }

    /// Returns the values that rules compare with an attribute such as `launched_by`, or their objects of a kind such as `Key`.
    pub fn of_attribute<'v>(&'v self, attribute: &'v str) -> impl Iterator<Item = &'v str> {
        self.values.iter().filter(move |(name, _)| name == attribute).map(|(_, value)| value.as_str())
    }

    pub fn all(&self) -> impl Iterator<Item = &str> {
        self.values.iter().map(|(_, value)| value.as_str())
    }
}

impl Reading {
    pub(super) fn of(rule: &Policy) -> Option<Self> {
        let mut reading = Self { source: rule.to_cedar(), is_simple: true, ..Self::default() };
        reading.walk(&rule.to_json().ok()?);
        Some(reading)
    }

    fn walk(&mut self, json: &Value) {
        match json {
            Value::Array(items) => items.iter().for_each(|item| self.walk(item)),
            Value::Number(number) => self.numbers.extend(number.as_i64()),
            Value::Object(fields) => {
                if let (Some(Value::String(kind)), Some(Value::String(id))) = (fields.get("type"), fields.get("id")) {
                    self.object(kind, id);
                }
                for (operator, operands) in fields {
                    self.operator(operator, operands);
                    if operator != "annotations" {
                        self.walk(operands);
                    }
                }
            }
            Value::Null | Value::Bool(_) | Value::String(_) => {}
        }
    }

    fn object(&mut self, kind: &str, id: &str) {
        match kind {
            "Action" => {}
            // An instance's id is its name.
            "Instance" => self.values.push(("instance".to_owned(), id.to_owned())),
            other => self.values.push((other.to_owned(), id.to_owned())),
        }
    }

    fn operator(&mut self, operator: &str, operands: &Value) {
        let attribute_name = operands.get("attr").and_then(Value::as_str);
        if attribute_name == Some(MEMORY_ENCRYPTED) {
            // This fact says the same as the kind of evidence, which explanations can suggest.
            self.values.push(("attested_by".to_owned(), EvidenceKind::TdxQuote.to_string()));
        }
        self.is_simple &= !attribute_name.is_some_and(|name| UNTRIED.contains(&name));
        self.reads_claims |= attribute_name.unwrap_or(operator) == "claimed";
        let sides = || Some((operands.get("left")?, operands.get("right")?));
        match operator {
            "==" | "!=" | "contains" => {
                let Some((left, right)) = sides() else { return };
                match (attribute(left), attribute(right)) {
                    (Some(attribute), None) => self.compare(&attribute, right),
                    (None, Some(attribute)) => self.compare(&attribute, left),
                    (Some(_), Some(_)) => self.is_simple = false,
                    (None, None) => {}
                }
            }
            "like" => {
                self.is_simple = false;
                let pattern = operands.get("pattern").and_then(Value::as_array);
                if let (Some(attribute), Some(pattern)) = (operands.get("left").and_then(attribute), pattern) {
                    let part = |part: &Value| part.get("Literal").and_then(Value::as_str).unwrap_or("*").to_owned();
                    self.patterns.push((attribute, pattern.iter().map(part).collect()));
                }
            }
            "containsAll" | "containsAny" | "+" | "-" | "*" | "neg" => self.is_simple = false,
            _ => {}
        }
    }

    fn compare(&mut self, attribute: &str, with: &Value) {
        self.is_simple &= !attribute.starts_with("claimed");
        let mut values = Vec::new();
        texts(with, &mut values);
        self.values.extend(values.into_iter().map(|value| (attribute.to_owned(), value)));
    }
}

/// Returns the name of an attribute: `context.zone` as `zone`, `context.claimed.key` as `claimed.key`, `resource.class`
/// as `class`.
pub(super) fn attribute(json: &Value) -> Option<String> {
    let access = json.get(".")?;
    let name = access.get("attr")?.as_str()?;
    match attribute(access.get("left")?) {
        Some(record) => Some(format!("{record}.{name}")),
        None => Some(name.to_owned()),
    }
}

/// Collects the literal texts of a value or a set.
pub(super) fn texts(json: &Value, found: &mut Vec<String>) {
    match json {
        Value::String(text) => found.push(text.clone()),
        Value::Array(items) => items.iter().for_each(|item| texts(item, found)),
        Value::Object(fields) => {
            fields
                .iter()
                .filter(|(name, _)| matches!(name.as_str(), "Value" | "Set"))
                .for_each(|(_, value)| texts(value, found));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
