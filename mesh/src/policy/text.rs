//! Parsing of policies: Cedar text that is checked once, before anyone endorses it.
//!
//! A text is refused if it is too long, does not parse, has templates, or does not fit the built-in schema, because a
//! misspelt attribute would otherwise disable a forbid. Also refused are policies that can never apply, and characters
//! that make a text look different from what it does.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use cedar_policy::{Effect, PolicyId, PolicySet, ValidationMode, Validator};
use keymesh_wire::right::{AccessTerms, OFFLINE_GRACE, WHEN_REVOKED};
use keymesh_wire::{duration, limits};
use miette::Diagnostic;

use super::error::{PolicyError, locate};
use super::scan::scan;
use super::schema::{ATTRIBUTES, VALIDATORS};

/// Maximum number of policies in one text.
pub(crate) const MAX_POLICIES: usize = 256;

/// The annotation of a permit that gives keys to other machines than their owners and borrowers.
pub const SHARED: &str = "shared";

/// Stack for parsing and validating, in bytes: several times what the deepest text within these bounds needs in a debug
/// build. It is guaranteed because the validator gives up when its stack runs low, and whether a text is valid must not
/// depend on the calling thread.
const PARSER_STACK: usize = 8 << 20;

/// The policies of one statement, parsed and checked.
#[derive(Debug, Clone)]
pub struct Policy {
    /// Permits, and forbids that read no claims.
    pub(super) plain: PolicySet,
    /// Forbids that read claims, if any.
    pub(super) claim_readers: Option<PolicySet>,
    rules: BTreeMap<PolicyId, Rule>,
    unreadable: Option<PolicyError>,
    /// True if its result can depend on approvals.
    pub reads_approvals: bool,
    /// True if its result can depend on the instance's age or on its receipt.
    pub reads_age_or_receipt: bool,
}

/// A rule's name in reasons, its position in the text, and its terms for agents.
#[derive(Debug, Clone)]
struct Rule {
    position: usize,
    label: String,
    demand: AccessTerms,
    shares: bool,
}

impl Policy {
    /// Parses and checks a text. This takes about 40 µs per policy, so do it once per statement.
    ///
    /// # Errors
    /// The first problem in the text.
    pub fn parse(text: &str) -> Result<Self, PolicyError> {
        if text.len() > limits::POLICY_BYTES {
            return Err(PolicyError::TooLong { bytes: text.len(), limit: limits::POLICY_BYTES });
        }
        scan(text)?;
        stacker::maybe_grow(PARSER_STACK, PARSER_STACK, || Self::parse_scanned(text))
    }

    fn parse_scanned(text: &str) -> Result<Self, PolicyError> {
        let set = PolicySet::from_str(text).map_err(|errors| syntax(text, &errors))?;
        if let Some(template) = set.templates().next() {
            let line = locate(text, text.find(&template.to_cedar()).unwrap_or_default()).0;
            return Err(PolicyError::Template { line });
        }
        let count = set.policies().count();
        if count > MAX_POLICIES {
            return Err(PolicyError::TooMany { count, limit: MAX_POLICIES });
        }
        let mut policy = Self::checked(text, &set)?;
        policy.reads_approvals = text.contains("approvals");
        let asks = |json| reads(&json, "age") || reads(&json, "receipt");
        policy.reads_age_or_receipt = set.policies().any(|rule| rule.to_json().is_ok_and(asks));
        Ok(policy)
    }

    /// Returns a placeholder for a text that this version cannot read because it comes from a newer one. It denies
    /// everything in its scope until the node is updated.
    pub fn unreadable(error: PolicyError) -> Self {
        Self {
            plain: PolicySet::new(),
            claim_readers: None,
            rules: BTreeMap::new(),
            unreadable: Some(error),
            reads_approvals: false,
            reads_age_or_receipt: false,
        }
    }

    /// Returns the parse error if this is a placeholder for an unreadable text.
    pub(crate) fn unreadable_because(&self) -> Option<&PolicyError> {
        self.unreadable.as_ref()
    }

    /// Returns true if a rule reads the fact of this name, or tests for it.
    pub fn reads(&self, fact: &str) -> bool {
        self.policies().any(|rule| rule.to_json().is_ok_and(|json| reads(&json, fact)))
    }

    /// Returns the number of permits and forbids.
    pub fn rules(&self) -> usize {
        self.rules.len()
    }

    /// Returns a rule's position in the text and its name in reasons.
    pub fn rule(&self, id: &PolicyId) -> Option<(usize, &str)> {
        self.rules.get(id).map(|rule| (rule.position, rule.label.as_str()))
    }

    /// Returns the terms that a permit sets for agents that receive a key through it.
    pub(super) fn demand(&self, id: &PolicyId) -> AccessTerms {
        self.rules.get(id).map(|rule| rule.demand).unwrap_or_default()
    }

    /// Returns true if a permit is marked as sharing. With a value, such as `"false"`, the annotation marks nothing.
    pub fn shares(&self, id: &PolicyId) -> bool {
        self.rules.get(id).is_some_and(|rule| rule.shares)
    }

    /// Returns the permits and forbids.
    pub fn policies(&self) -> impl Iterator<Item = &cedar_policy::Policy> {
        self.plain.policies().chain(self.claim_readers.iter().flat_map(PolicySet::policies))
    }

    fn checked(text: &str, set: &PolicySet) -> Result<Self, PolicyError> {
        let validators = &*VALIDATORS;
        let (mut permits, mut forbids) = (PolicySet::new(), PolicySet::new());
        for policy in set.policies() {
            let side = match policy.effect() {
                Effect::Permit => &mut permits,
                Effect::Forbid => &mut forbids,
            };
            side.add(policy.clone()).expect("ids are distinct in the set they come from");
        }
        if let Some(first) = set.policies().filter_map(|policy| unknown_presence_test(text, policy)).min() {
            return Err(first.into_error(text));
        }
        let mut problems = problems_in(&validators.claimed, &forbids);
        let in_permits = problems_in(&validators.attested, &permits);
        if !in_permits.is_empty() {
            // A permit that is valid with claims and invalid without them reads a claim.
            let with_claims = problems_in(&validators.claimed, &permits);
            let places: BTreeSet<usize> = with_claims.iter().map(|problem| problem.start).collect();
            problems.extend(
                in_permits
                    .into_iter()
                    .map(|problem| if places.contains(&problem.start) { problem } else { problem.reads_claim(text) }),
            );
        }
        if let Some(first) = problems.into_iter().next() {
            return Err(first.into_error(text));
        }
        Ok(Self::split(permits, &forbids))
    }

    /// Separates the forbids that need claims, so that the others share one evaluation with the permits.
    fn split(permits: PolicySet, forbids: &PolicySet) -> Self {
        let (mut plain, mut claim_readers) = (permits, PolicySet::new());
        for forbid in forbids.policies() {
            let alone = PolicySet::from_policies([forbid.clone()]).expect("one policy has one id");
            let reads_claims = !VALIDATORS.attested.validate(&alone, ValidationMode::Strict).validation_passed();
            let side = if reads_claims { &mut claim_readers } else { &mut plain };
            side.add(forbid.clone()).expect("ids are distinct in the set they come from");
        }
        let claim_readers = (!claim_readers.is_empty()).then_some(claim_readers);
        let mut policy = Self {
            plain,
            claim_readers,
            rules: BTreeMap::new(),
            unreadable: None,
            reads_approvals: false,
            reads_age_or_receipt: false,
        };
        policy.rules = policy.policies().map(|rule| (rule.id().clone(), Rule::of(rule))).collect();
        policy
    }
}

impl Rule {
    fn of(policy: &cedar_policy::Policy) -> Self {
        let position = position(policy.id());
        let kind = match policy.effect() {
            Effect::Permit => "permit",
            Effect::Forbid => "forbid",
        };
        let label = match policy.annotation("id") {
            Some(name) if !name.is_empty() => format!("{kind} `{}`", excerpt(name)),
            _ => format!("{kind} {}", position + 1),
        };
        Self { position, label, demand: terms_of(policy), shares: policy.annotation(SHARED) == Some("") }
    }
}

/// Returns the terms that a rule sets, without invalid values.
fn terms_of(rule: &cedar_policy::Policy) -> AccessTerms {
    if rule.effect() == Effect::Forbid {
        return AccessTerms::default();
    }
    AccessTerms {
        when_revoked: rule.annotation(WHEN_REVOKED).and_then(|value| value.parse().ok()).unwrap_or_default(),
        offline_grace: rule.annotation(OFFLINE_GRACE).and_then(|value| duration::parse_for_policy(value).ok()),
    }
}

/// Returns a policy's index from its id. Cedar numbers the policies of a text `policy0`, `policy1`, …
fn position(id: &PolicyId) -> usize {
    let id: &str = id.as_ref();
    id.trim_start_matches("policy").parse().unwrap_or(usize::MAX)
}

/// A problem in a part of the text, given as a byte range.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Problem {
    start: usize,
    end: usize,
    message: String,
    claim: bool,
}

impl Problem {
    fn of(policy: &PolicyId, diagnostic: &dyn Diagnostic) -> Self {
        let (start, end) = span(diagnostic).unwrap_or_default();
        let message = diagnostic.to_string();
        let id: &str = policy.as_ref();
        let message = message.strip_prefix(&format!("for policy `{id}`, ")).unwrap_or(&message).to_owned();
        let help = diagnostic.help().map(|help| format!(" ({help})")).unwrap_or_default();
        Self { start, end, message: message + &help, claim: false }
    }

    /// Marks the problem as one about a claim. If it covers the whole policy, narrows it to the claim.
    fn reads_claim(self, text: &str) -> Self {
        let part = text.get(self.start..self.end).unwrap_or_default();
        let (start, end) = match part.find("claimed").filter(|_| part.contains(';')) {
            Some(at) => (self.start + at, self.start + at + "claimed".len()),
            None => (self.start, self.end),
        };
        Self { start, end, claim: true, ..self }
    }

    fn into_error(self, text: &str) -> PolicyError {
        let (line, column) = locate(text, self.start);
        let what = excerpt(text.get(self.start..self.end).unwrap_or_default());
        if self.claim {
            PolicyError::ClaimedInPermit { line, column, what }
        } else {
            PolicyError::Unfit { line, column, what, message: self.message }
        }
    }
}

fn problems_in(validator: &Validator, policies: &PolicySet) -> BTreeSet<Problem> {
    let result = validator.validate(policies, ValidationMode::Strict);
    let errors = result.validation_errors().map(|error| Problem::of(error.policy_id(), error));
    let errors: BTreeSet<_> = errors.collect();
    if !errors.is_empty() {
        // Warnings, such as that a policy can never apply, would only be consequences of these errors.
        return errors;
    }
    result.validation_warnings().map(|warning| Problem::of(warning.policy_id(), warning)).collect()
}

/// Finds a `has` with an unknown attribute. `context has zonee` is well-typed Cedar and simply false, so the validator
/// accepts the misspelling.
fn unknown_presence_test(text: &str, policy: &cedar_policy::Policy) -> Option<Problem> {
    let attribute = unknown_in(&policy.to_json().ok()?)?;
    let policy = policy.to_cedar().and_then(|policy| text.find(&policy)).unwrap_or_default();
    let start = policy + text[policy..].find(&attribute).unwrap_or_default();
    let end = start + attribute.len();
    Some(Problem { start, end, message: "no such attribute".to_owned(), claim: false })
}

fn unknown_in(json: &serde_json::Value) -> Option<String> {
    match json {
        serde_json::Value::Array(items) => items.iter().find_map(unknown_in),
        serde_json::Value::Object(fields) => fields.iter().find_map(|(name, value)| {
            let tested = (name == "has").then(|| value.get("attr")?.as_str()).flatten();
            let unknown = tested.filter(|attribute| !ATTRIBUTES.contains(attribute));
            unknown.map(str::to_owned).or_else(|| unknown_in(value))
        }),
        _ => None,
    }
}

/// Returns true if a rule, in Cedar's JSON form, reads an attribute of this name.
fn reads(json: &serde_json::Value, name: &str) -> bool {
    match json {
        serde_json::Value::Array(items) => items.iter().any(|item| reads(item, name)),
        serde_json::Value::Object(fields) => {
            fields.get("attr").and_then(serde_json::Value::as_str) == Some(name)
                || fields.values().any(|value| reads(value, name))
        }
        _ => false,
    }
}

fn syntax(text: &str, errors: &cedar_policy::ParseErrors) -> PolicyError {
    let first = errors.iter().map(|error| (span(error).unwrap_or_default().0, error.to_string())).min();
    let (start, message) = first.unwrap_or_default();
    let (line, column) = locate(text, start);
    PolicyError::Syntax { line, column, message }
}

/// Returns the byte range that a diagnostic points to.
fn span(diagnostic: &dyn Diagnostic) -> Option<(usize, usize)> {
    let label = diagnostic.labels()?.min_by_key(miette::LabeledSpan::offset)?;
    Some((label.offset(), label.offset() + label.len()))
}

/// Shortens a text to one line for a message.
fn excerpt(text: &str) -> String {
    let mut words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if let Some((cut, _)) = words.char_indices().nth(60) {
        words.truncate(cut);
        words.push('…');
    }
    words
}
