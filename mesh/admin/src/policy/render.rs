//! Formats an explanation as text: which rule and facts decided, and what would change the result.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::effects::Warning;
use keymesh_advisor::policy::explain::{Change, Condition, Explanation, Fact, PolicyAnswer, PolicyExplanation, Rule};
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::Scope;
use keymesh_wire::ids::{KeyId, KeyringId, NamespaceId, StatementId, TenantId};
use keymesh_wire::time::WallTime;

use super::evaluation_context::EvaluationContext;
use crate::text::format::{count, list_words};
use crate::text::ids::short;
use crate::text::names::{key_path, keyring_path, namespace_path, scope_path};
use crate::text::time::moment;

/// Maximum number of permits that are described individually.
const MAX_PERMITS: usize = 5;

impl EvaluationContext {
    /// Returns the name of a policy: its file or its scope.
    pub fn policy(&self, policy: &PolicyExplanation) -> String {
        match self.file(&policy.statement) {
            Some(file) => file.display().to_string(),
            None => self.policy_of(&policy.scope),
        }
    }

    fn policy_of(&self, scope: &Scope) -> String {
        match scope {
            Scope::Tenant => "the policy of the whole tenant".to_owned(),
            scope => format!("the policy of {}", scope_path(self.tenant(), scope)),
        }
    }

    fn line(&self, policy: &PolicyExplanation, line: usize) -> String {
        match self.file(&policy.statement) {
            Some(file) => format!("{}:{line}", file.display()),
            None => format!("line {line} of {}", self.policy(policy)),
        }
    }

    /// Returns the name of a policy with its author.
    fn signed(&self, policy: &PolicyExplanation) -> String {
        let by = self.origin(&policy.statement).map(|origin| {
            format!(
                " (set by {} at {}, {})",
                self.names.name(&origin.author),
                moment(origin.time),
                short(&policy.statement)
            )
        });
        format!("{}{}", self.policy(policy), by.unwrap_or_default())
    }

    /// Warns of the permits that give a key to machines other than its owner. `keys` names it.
    pub(crate) fn wider_permits(&self, explanation: &Explanation, keys: &str) -> Option<String> {
        let wider = explanation.wider_permits().take(MAX_PERMITS);
        let mut lines: Vec<String> = wider.map(|(policy, rule)| self.line(policy, rule.line)).collect();
        // A scope can have equal policies.
        let mut named = BTreeSet::new();
        lines.retain(|line| named.insert(line.clone()));
        (!lines.is_empty())
            .then(|| format!("WARNING: {}", Warning::OthersMayGet { key: keys.to_owned(), permits: lines }))
    }

    /// Describes the decision in one line.
    pub fn short(&self, explanation: &Explanation) -> String {
        self.long(explanation).into_iter().next().unwrap_or_default()
    }

    /// Describes the decision with every rule and fact behind it, starting with the rule that decided.
    pub fn long(&self, explanation: &Explanation) -> Vec<String> {
        let of = |says: fn(&PolicyAnswer) -> bool| explanation.policies.iter().filter(move |policy| says(&policy.says));
        let stuck = of(|says| matches!(says, PolicyAnswer::Unreadable(_) | PolicyAnswer::Fails(_))).map(|policy| {
            let why = match &policy.says {
                PolicyAnswer::Unreadable(why) => format!("cannot be read by this version of keymesh: {why}"),
                PolicyAnswer::Fails(why) => format!("cannot be evaluated: {why}"),
                PolicyAnswer::Permits | PolicyAnswer::Forbids | PolicyAnswer::Unmarked | PolicyAnswer::Nothing => {
                    String::new()
                }
            };
            format!("{} {why}. Until this is fixed, it refuses everything", self.signed(policy))
        });
        let stuck: Vec<String> = stuck.collect();
        if !stuck.is_empty() {
            return stuck;
        }
        let applying = |permits: bool| {
            let rules =
                explanation.policies.iter().flat_map(|policy| policy.rules.iter().map(move |rule| (policy, rule)));
            rules.filter(move |(_, rule)| rule.applies && rule.permits == permits)
        };
        let forbids: Vec<String> = applying(false).map(|(policy, rule)| self.applied(policy, rule)).collect();
        if !forbids.is_empty() {
            return forbids;
        }
        if explanation.allowed {
            return applying(true).map(|(policy, rule)| self.applied(policy, rule)).collect();
        }
        if explanation.policies.is_empty() {
            return vec!["no policy is set for this key, so nothing is released".to_owned()];
        }
        let mut lines: Vec<String> = self.torn(explanation).into_iter().collect();
        let unmarked = applying(true).filter(|(policy, _)| policy.says == PolicyAnswer::Unmarked);
        lines.extend(unmarked.map(|(policy, rule)| {
            format!(
                "another machine owns the key, and the permit in {} is not marked `@shared`",
                self.line(policy, rule.line)
            )
        }));
        let nearest = explanation.nearest();
        lines.extend(nearest.iter().take(MAX_PERMITS).map(|(policy, rule)| self.missed(policy, rule)));
        let others =
            explanation.policies.iter().flat_map(|policy| &policy.rules).filter(|rule| rule.permits && !rule.applies);
        let more = others.count().saturating_sub(nearest.len().min(MAX_PERMITS));
        if more > 0 {
            let verb = if more == 1 { "does" } else { "do" };
            lines.push(format!("{} {verb} not apply either", count(more, "further permit")));
        }
        for policy in explanation.policies.iter().filter(|policy| !policy.rules.iter().any(|rule| rule.permits)) {
            lines.push(format!("{} has no permit", self.signed(policy)));
        }
        lines
    }

    /// Explains the case that two policies are in force for one scope, and only one of them permits.
    fn torn(&self, explanation: &Explanation) -> Option<String> {
        let permits = explanation.policies.iter().find(|policy| policy.says == PolicyAnswer::Permits)?;
        let other = explanation.policies.iter().find(|policy| {
            policy.scope == permits.scope
                && policy.statement != permits.statement
                && matches!(policy.says, PolicyAnswer::Nothing | PolicyAnswer::Unmarked)
        })?;
        let by = |statement: &StatementId| {
            let author = self.origin(statement).map(|origin| format!(" by {}", self.names.name(&origin.author)));
            format!("{}{}", short(statement), author.unwrap_or_default())
        };
        let waits =
            self.tenant().policies.values().flatten().any(|head| head.statement == permits.statement && head.waits);
        Some(match waits {
            true => format!(
                "{} would permit it as soon as the custodians have confirmed it ({})",
                self.policy(permits),
                short(&permits.statement)
            ),
            false => format!(
                "two policies are in force for {} at once, and both have to permit: {} does, {} does not",
                scope_path(self.tenant(), &permits.scope),
                by(&permits.statement),
                by(&other.statement)
            ),
        })
    }

    fn applied(&self, policy: &PolicyExplanation, rule: &Rule) -> String {
        let mut facts: Vec<String> = Vec::new();
        for fact in rule.conditions.iter().flat_map(|condition| &condition.facts).map(fact) {
            if !facts.contains(&fact) {
                facts.push(fact);
            }
        }
        let because = if facts.is_empty() { "it applies to every machine".to_owned() } else { list_words(&facts) };
        format!("{} applies ({}): {because}", rule.name, self.line(policy, rule.line))
    }

    fn missed(&self, policy: &PolicyExplanation, rule: &Rule) -> String {
        let conditions: Vec<String> = rule.false_conditions().map(|condition| self.condition(condition)).collect();
        let line = rule.false_conditions().next().map_or(rule.line, |condition| condition.line);
        format!(
            "{} does not apply ({}): it needs {}",
            rule.name,
            self.line(policy, line),
            conditions.join("; and it needs ")
        )
    }

    /// Formats a condition with the facts that it read.
    fn condition(&self, condition: &Condition) -> String {
        let facts: Vec<String> = condition.facts.iter().map(fact).collect();
        let facts = if facts.is_empty() { String::new() } else { format!(", but {}", list_words(&facts)) };
        format!("{}{facts}", with_paths(self.tenant(), &self.policies.keys, &condition.text))
    }
}

fn fact(fact: &Fact) -> String {
    let Fact { name, value } = fact;
    match name.as_str() {
        "principal" => format!("the instance is {value}"),
        "resource" => format!("the key is {value}"),
        "pending" => match value.parse() {
            Ok(at) => format!("pending is {value} ({})", moment(WallTime(at))),
            Err(_) => format!("pending is {value}"),
        },
        name => format!("{name} is {value}"),
    }
}

/// Describes a different machine that would get the key: `zone aws/eu-west-1a and image ami-1`.
pub fn way(changes: &[Change]) -> String {
    let change = |Change { fact, to }: &Change| match to {
        Some(value) => format!("{fact} {value}"),
        None => format!("another {fact}"),
    };
    changes.iter().map(change).collect::<Vec<_>>().join(" and ")
}

/// Adds paths to the ids in a condition, because users do not know ids by heart.
fn with_paths(tenant: &TenantState, other_keys: &BTreeMap<KeyId, String>, text: &str) -> String {
    let path = |part: &str| {
        let keyring = part.parse::<KeyringId>().ok().filter(|id| tenant.keyrings.contains_key(id));
        let namespace = part.parse::<NamespaceId>().ok().filter(|id| tenant.namespaces.contains_key(id));
        let key = part.parse::<KeyId>().ok().filter(|id| tenant.keys.contains_key(id));
        let whole = part.parse::<TenantId>().ok().filter(|id| *id == tenant.tenant);
        keyring
            .map(|id| keyring_path(tenant, &id))
            .or_else(|| namespace.map(|id| namespace_path(tenant, id)))
            .or_else(|| key.map(|id| key_path(tenant, &id)))
            .or_else(|| other_keys.get(&part.parse().ok()?).cloned())
            .or_else(|| whole.map(|_| tenant.name.clone()))
    };
    let known: BTreeMap<&str, String> = text.split('"').filter_map(|part| Some((part, path(part)?))).collect();
    known
        .into_iter()
        .fold(text.to_owned(), |text, (id, path)| text.replace(&format!("\"{id}\""), &format!("\"{id}\" ({path})")))
}
