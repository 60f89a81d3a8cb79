//! Explains why the policies permit or refuse a request: each policy that applies to the key, its rules, the conditions
//! of each rule with the facts that they read, and the facts with which the answer would be different.
//!
//! This module decides nothing. Every answer comes from the evaluation that a release uses
//! ([`evaluate`]), of whole policies or of single conditions, so that an explanation cannot contradict
//! the decision.

mod conditions;
mod counterfactuals;

#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use cedar_policy::{Decision, Effect, PolicySet};
use keymesh_mesh::policy::facts::{self, facts_of};
use keymesh_mesh::policy::{Answer, CedarRequest, Policy, PolicyRequest, ScopeHeads, evaluate, locate};
use keymesh_wire::body::Scope;
use keymesh_wire::ids::StatementId;
use serde::Serialize;

use super::reading::Reading;
use conditions::ParsedCondition;

pub use counterfactuals::Change;

/// The reasons why a request is permitted or refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Explanation {
    pub allowed: bool,
    /// The reason as the audit log records it.
    pub reason: String,
    /// Every policy that applies to the key, in the order given. Empty if no policy is set for it.
    pub policies: Vec<PolicyExplanation>,
}

/// The answer of one policy, rule by rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PolicyExplanation {
    /// The scope that it is set for.
    pub scope: Scope,
    /// The statement that set it.
    pub statement: StatementId,
    pub says: PolicyAnswer,
    /// Its rules, in the order of the text.
    pub rules: Vec<Rule>,
}

/// The answer of one policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum PolicyAnswer {
    /// A permit applies and no forbid does.
    Permits,
    /// A forbid applies.
    Forbids,
    /// Neither a permit nor a forbid applies.
    Nothing,
    /// Only permits apply that are not marked as sharing, and another machine owns the key.
    Unmarked,
    /// The evaluation failed, which refuses the request.
    Fails(String),
    /// This version cannot read the policy, which refuses the request.
    Unreadable(String),
}

/// One rule of a policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Rule {
    /// Its name, as in the audit log: ``permit 1`` or ``forbid `lost images` ``.
    pub name: String,
    /// Its line, from 1.
    pub line: usize,
    pub permits: bool,
    /// True if it can apply only to the key's owner and borrowers, because it is not marked as sharing.
    #[serde(skip)]
    pub is_for_owners: bool,
    /// True if all its conditions are true.
    pub applies: bool,
    /// Its conditions, in the order of the text.
    pub conditions: Vec<Condition>,
}

/// One condition of a rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Condition {
    /// Its line, from 1.
    pub line: usize,
    /// The condition as Cedar text.
    pub text: String,
    pub holds: bool,
    /// The facts that it reads.
    pub facts: Vec<Fact>,
}

/// A fact as policies see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Fact {
    /// Its name in policies, such as `zone`.
    pub name: String,
    pub value: String,
}

impl Rule {
    /// Returns the conditions that are false and keep the rule from applying.
    pub fn false_conditions(&self) -> impl Iterator<Item = &Condition> {
        self.conditions.iter().filter(|condition| !condition.holds)
    }
}

impl Condition {
    /// Returns true if the condition is false for every other machine that requests the same key, unless that is its owner.
    fn excludes_others(&self) -> bool {
        let text = self.text.replace(['(', ')'], "");
        let named = ["context.instance == \"", "principal == Instance::\""].map(|start| text.strip_prefix(start));
        let names_one = named.into_iter().flatten().any(|id| id.strip_suffix('"').is_some_and(|id| !id.contains('"')));
        let is_about_key = |fact: &Fact| matches!(fact.name.as_str(), "resource" | "class");
        let is_for_other_keys = !self.holds && !self.facts.is_empty() && self.facts.iter().all(is_about_key);
        text == "context.owns" || (names_one && self.holds) || is_for_other_keys
    }
}

impl Explanation {
    /// Returns the permits that may give the key to machines that neither own it nor made this request.
    pub fn wider_permits(&self) -> impl Iterator<Item = (&PolicyExplanation, &Rule)> {
        let requires_owner = |rule: &Rule| match &rule.conditions[..] {
            [only] => !rule.permits && only.text.replace(['(', ')'], "") == "!context.owns",
            _ => false,
        };
        let rules = || self.policies.iter().flat_map(|policy| policy.rules.iter().map(move |rule| (policy, rule)));
        let is_open = !rules().any(|(_, rule)| requires_owner(rule));
        rules().filter(move |(_, rule)| {
            is_open && rule.permits && !rule.is_for_owners && !rule.conditions.iter().any(Condition::excludes_others)
        })
    }

    /// Returns the permits that come closest to applying, each with its policy: those with the fewest false conditions.
    pub fn nearest(&self) -> Vec<(&PolicyExplanation, &Rule)> {
        let permits = || {
            let rules = self.policies.iter().flat_map(|policy| policy.rules.iter().map(move |rule| (policy, rule)));
            rules.filter(|(_, rule)| rule.permits && !rule.applies)
        };
        let fewest = permits().map(|(_, rule)| rule.false_conditions().count()).min();
        permits().filter(|(_, rule)| Some(rule.false_conditions().count()) == fewest).collect()
    }
}

/// Explains decisions. It parses each policy on first use and caches the result.
#[derive(Debug, Default)]
pub struct Explainer {
    texts: BTreeMap<StatementId, String>,
    parsed: RefCell<BTreeMap<StatementId, Rc<Vec<ParsedRule>>>>,
}

/// A rule, split into its conditions.
#[derive(Debug)]
struct ParsedRule {
    name: String,
    line: usize,
    permits: bool,
    shares: bool,
    alone: PolicySet,
    reading: Reading,
    conditions: Vec<(usize, ParsedCondition)>,
}

impl Explainer {
    /// Creates an explainer for policies with these texts, which it needs for line numbers.
    pub fn new(texts: impl IntoIterator<Item = (StatementId, String)>) -> Self {
        Self { texts: texts.into_iter().collect(), parsed: RefCell::default() }
    }

    /// Explains how the policies of the key's scopes answer a request.
    pub fn explain(&self, scopes: &[ScopeHeads<'_>], request: &PolicyRequest<'_>) -> Explanation {
        let (subject, target) = (request.subject(), request.target());
        let asked = CedarRequest::new(request.action, &subject, &target);
        let explain = |scope: Scope, (statement, policy): &(StatementId, Arc<Policy>)| PolicyExplanation {
            scope,
            statement: *statement,
            says: PolicyAnswer::new(policy, asked.answer_of(policy, request.permits())),
            rules: self.rules_of(statement, policy).iter().map(|rule| rule.explain(&asked, request)).collect(),
        };
        let heads = heads(scopes).map(|(scope, head)| explain(scope, head));
        let policies = heads.collect();
        let verdict = evaluate(scopes, request);
        Explanation { allowed: verdict.allowed, reason: verdict.reason, policies }
    }

    /// Returns the smallest changes of the instance's facts that would get a refused request permitted. Each entry is
    /// enough alone.
    pub fn counterfactuals(&self, scopes: &[ScopeHeads<'_>], request: &PolicyRequest<'_>) -> Vec<Vec<Change>> {
        let rules: Vec<_> = heads(scopes).map(|(_, (statement, policy))| self.rules_of(statement, policy)).collect();
        let readings = rules.iter().flat_map(|rules| rules.iter()).map(|rule| &rule.reading);
        counterfactuals::find(scopes, request, readings, counterfactuals::CHOSEN, true)
    }

    /// Returns a change of the `open` facts that would change the answer, or `None` if the answer does not depend on
    /// them. A caller that leaves facts open must mention this change. `open` can contain `pending` and `instance`.
    pub fn change_of_open_facts(
        &self,
        scopes: &[ScopeHeads<'_>],
        request: &PolicyRequest<'_>,
        open: &[&str],
    ) -> Option<Vec<Change>> {
        if open.is_empty() {
            return None;
        }
        let (subject, target) = (request.subject(), request.target());
        let asked = CedarRequest::new(request.action, &subject, &target);
        let rules: Vec<_> = heads(scopes).map(|(_, (statement, policy))| self.rules_of(statement, policy)).collect();
        // The other conditions are known, so a rule with a false one among them never applies.
        let can_apply = |rule: &&ParsedRule| {
            let mut settled =
                rule.conditions.iter().filter(|(_, parsed)| !parsed.reads.iter().any(|fact| is_open(fact, open)));
            settled.all(|(_, parsed)| applies(&parsed.alone, &asked))
        };
        let rules: Vec<&ParsedRule> = rules.iter().flat_map(|rules| rules.iter()).filter(can_apply).collect();
        let allowed = evaluate(scopes, request).allowed;
        if !allowed && !rules.iter().any(|rule| rule.permits) {
            return None;
        }
        counterfactuals::find(scopes, request, rules.iter().map(|rule| &rule.reading), open, !allowed)
            .into_iter()
            .next()
    }

    fn rules_of(&self, statement: &StatementId, policy: &Policy) -> Rc<Vec<ParsedRule>> {
        let mut parsed = self.parsed.borrow_mut();
        let text = || self.texts.get(statement).map(String::as_str).unwrap_or_default();
        parsed.entry(*statement).or_insert_with(|| Rc::new(parse_rules(policy, text()))).clone()
    }
}

fn heads<'s>(scopes: &'s [ScopeHeads<'s>]) -> impl Iterator<Item = (Scope, &'s (StatementId, Arc<Policy>))> {
    scopes.iter().flat_map(|scope| scope.heads.iter().map(move |head| (scope.scope, head)))
}

fn is_open(fact: &str, open: &[&str]) -> bool {
    open.contains(&if fact == "principal" { "instance" } else { fact })
}

fn parse_rules(policy: &Policy, text: &str) -> Vec<ParsedRule> {
    let rules = policy.policies().filter_map(|rule| policy.rule(rule.id()).map(|(place, name)| (place, name, rule)));
    let mut rules: Vec<_> = rules.collect();
    rules.sort_unstable_by_key(|(place, ..)| *place);
    let rule = |(_, name, rule): (usize, &str, &cedar_policy::Policy)| {
        let start = rule.to_cedar().and_then(|source| text.find(&source)).unwrap_or_default();
        let mut at = start;
        let conditions = conditions::of(rule).into_iter().map(|parsed| {
            // Conditions come in the order of the text, so search for each after the previous one.
            let rest = text.get(at..).unwrap_or_default();
            at += parsed.marks.iter().find_map(|mark| rest.find(mark.as_str())).unwrap_or_default();
            (locate(text, at).0, parsed)
        });
        Some(ParsedRule {
            name: name.to_owned(),
            line: locate(text, start).0,
            permits: rule.effect() == Effect::Permit,
            shares: policy.shares(rule.id()),
            conditions: conditions.collect(),
            alone: PolicySet::from_policies([rule.clone()]).ok()?,
            reading: Reading::of(rule)?,
        })
    };
    rules.into_iter().filter_map(rule).collect()
}

impl PolicyAnswer {
    fn new(policy: &Policy, answer: Answer<'_>) -> Self {
        match answer {
            Answer::Unreadable(error) => Self::Unreadable(error.to_string()),
            Answer::Fails(failure) => Self::Fails(named(policy, &failure)),
            Answer::Forbids(_) => Self::Forbids,
            Answer::Permits(_) => Self::Permits,
            Answer::Unmarked(_) => Self::Unmarked,
            Answer::Nothing => Self::Nothing,
        }
    }
}

impl ParsedRule {
    fn explain(&self, asked: &CedarRequest<'_>, request: &PolicyRequest<'_>) -> Rule {
        let condition = |(line, parsed): &(usize, ParsedCondition)| Condition {
            line: *line,
            text: parsed.text.clone(),
            holds: applies(&parsed.alone, asked),
            facts: parsed.reads.iter().map(|name| Fact { name: name.clone(), value: fact(request, name) }).collect(),
        };
        Rule {
            name: self.name.clone(),
            line: self.line,
            permits: self.permits,
            is_for_owners: self.permits && request.is_reserved && !self.shares,
            applies: applies(&self.alone, asked),
            conditions: self.conditions.iter().map(condition).collect(),
        }
    }
}

/// Returns true if a rule applies, given a set that contains only this rule. Permits read no claims, so one request
/// serves all rules.
fn applies(alone: &PolicySet, asked: &CedarRequest<'_>) -> bool {
    let response = asked.evaluate_with_claims(alone);
    response.decision() == Decision::Allow || response.diagnostics().reason().next().is_some()
}

/// Replaces Cedar's id in an evaluation error by the rule's name.
fn named(policy: &Policy, failure: &str) -> String {
    let rules = policy.policies().filter_map(|rule| Some((rule.id(), policy.rule(rule.id())?.1)));
    let names = rules.map(|(id, name)| (format!("error while evaluating policy `{id}`"), name));
    let mut names = names.filter(|(start, _)| failure.starts_with(start.as_str()));
    names.next().map_or_else(|| failure.to_owned(), |(start, name)| failure.replacen(&start, name, 1))
}

/// Returns the value of a fact as text, by its name in policies.
fn fact(request: &PolicyRequest<'_>, name: &str) -> String {
    let facts = request.facts;
    let namespace = || request.namespaces.iter().rev().map(|(_, name)| *name).collect::<Vec<_>>().join("/");
    match name {
        "principal" => facts.instance.clone(),
        "approvals" => request.approvals.to_string(),
        "receipt" => request.receipt.to_string(),
        facts::OWNS => request.owns().to_string(),
        "client" => request.client.unwrap_or("missing").to_owned(),
        "gateway" => request.client.map_or_else(|| "missing".to_owned(), |_| facts.instance.clone()),
        "age" => facts::age(facts, request.now).map_or_else(|| "missing".to_owned(), |age| age.to_string()),
        "class" => request.class.to_owned(),
        "claimed.key" => request.key_name.to_owned(),
        "claimed.keyring" => request.keyring_name.to_owned(),
        "claimed.namespace" => namespace(),
        "resource" => format!("{}/{}/{}", namespace(), request.keyring_name, request.key_name),
        name => {
            let known = facts_of(facts).into_iter().find(|(known, _)| *known == name);
            known.map_or_else(|| "missing".to_owned(), |(_, value)| value.to_string())
        }
    }
}
