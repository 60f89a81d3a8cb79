//! Reviews a policy before it is signed, to find valid Cedar that does not do what its author wants.
//!
//! It reports empty texts, rules that no instance can ever satisfy, values that nothing in the tenant has, and enrolled
//! instances that would lose or gain keys. It decides nothing. [`outlook`](crate::outlook) evaluates
//! access on a view that differs only in this policy, and rules are evaluated as for a release, so that the preview and
//! the decision cannot differ.

mod confidential;
mod samples;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use keymesh_mesh::policy::{Policy, locate};
use keymesh_mesh::state::tenant::{Lookup, TenantState};
use keymesh_mesh::view::TenantView;
use keymesh_wire::body::{Role, Scope, launcher_of_fleet};
use keymesh_wire::ids::{KeyId, NamespaceId, PrincipalId};
use keymesh_wire::spelling::nearest;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::draft::{Draft, with_drafts};
use super::reading::Reading;
use crate::access_changes::{AccessChange, AccessChanges};
use crate::outlook::ApprovalLogs;

pub use confidential::unmeasured;
pub use samples::{attestable, completed, facts as other_facts};

/// The effects of a policy at a scope, and its likely mistakes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Review {
    /// Likely mistakes, in the order of the text.
    pub findings: Vec<Finding>,
    /// Enrolled instances that would lose keys.
    pub loses: Vec<Access>,
    /// Enrolled instances that would gain keys.
    pub gains: Vec<Access>,
    /// Enrolled instances that would lose keys only if they show no receipt. This concerns services, not volumes.
    pub loses_without_receipt: Vec<Access>,
    /// Number of pairs of an enrolled instance and a key that were tried.
    pub tried: usize,
    /// True if every enrolled instance was tried with every key of the scope. If not, only some keys of each keyring
    /// were.
    pub complete: bool,
}

/// The keys that one instance would lose or gain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Access {
    pub instance: String,
    /// The public key of its agent.
    pub agent: PrincipalId,
    pub keys: Vec<KeyId>,
}

/// A likely mistake in a policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "finding", rename_all = "kebab-case")]
pub enum Finding {
    /// The text contains no rule.
    Empty,
    /// No combination of instance and key satisfies the rule.
    Never {
        /// The rule's name, as in the audit log.
        rule: String,
        line: usize,
    },
    /// A rule compares an attribute with a value that it can never have.
    Impossible {
        rule: String,
        /// The line of the value.
        line: usize,
        /// The attribute, such as `zone`.
        attribute: String,
        value: String,
        /// A description of the valid form.
        expected: &'static str,
        /// A likely correction.
        near: Option<String>,
    },
    /// A rule names something that the tenant does not have.
    Unknown {
        rule: String,
        /// The line of the name.
        line: usize,
        /// The kind of name, such as `launched_by` or `Keyring`.
        attribute: String,
        value: String,
        /// A likely correction.
        near: Option<String>,
        /// True if the tenant has others of this kind. If not, they may simply be registered after the policy.
        others: bool,
    },
    /// A permit for machines with encrypted memory does not say which software they must have started.
    Unmeasured {
        rule: String,
        line: usize,
        /// The registers that it does not require.
        registers: Vec<&'static str>,
    },
    /// A permit relies on the measurement of SEV-SNP in a cloud in which that covers no kernel.
    OnlyFirmware { rule: String, line: usize },
}

impl Finding {
    /// Returns true if the author should confirm the policy before signing it. Names that may be registered later are
    /// not serious.
    pub fn is_serious(&self) -> bool {
        !matches!(self, Self::Unknown { others: false, .. })
    }

    /// Returns true if the finding names a value or object that does not exist, which already explains why the rule
    /// never applies.
    fn explains_why_nothing_matches(&self) -> bool {
        match self {
            Self::Impossible { .. } => true,
            // Kinds of objects, such as `Keyring`, are capitalised.
            Self::Unknown { attribute, .. } => attribute.starts_with(char::is_uppercase),
            Self::Empty | Self::Never { .. } | Self::Unmeasured { .. } | Self::OnlyFirmware { .. } => false,
        }
    }

    fn line(&self) -> usize {
        match self {
            Self::Empty => 0,
            Self::Never { line, .. }
            | Self::Impossible { line, .. }
            | Self::Unknown { line, .. }
            | Self::OnlyFirmware { line, .. }
            | Self::Unmeasured { line, .. } => *line,
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let meant = |f: &mut fmt::Formatter<'_>, near: &Option<String>| match near {
            Some(near) => write!(f, "; did you mean `{near}`?"),
            None => Ok(()),
        };
        match self {
            Self::Empty => f.write_str("the policy is empty: it permits nothing"),
            Self::Never { rule, line } => {
                write!(f, "line {line}: {rule} can never apply: no instance and key here satisfy all of its conditions")
            }
            Self::Unmeasured { rule, line, registers } => write!(
                f,
                "line {line}: {rule} is for machines with encrypted memory, but does not require {} in context.measured, so \
                 the cloud could start its own software there and get the keys; `keymesh-agent image measure` prints the \
                 condition for Intel TDX",
                registers.join(", ")
            ),
            Self::OnlyFirmware { rule, line } => write!(
                f,
                "line {line}: {rule} requires only launch, which in this cloud covers only the firmware, so the cloud could \
                 start another kernel and get the keys"
            ),
            Self::Impossible { rule, line, attribute, value, expected, near } => {
                write!(f, "line {line}: {rule} compares {attribute} with `{value}`, but {expected}")?;
                meant(f, near)
            }
            Self::Unknown { rule, line, attribute, value, near, others } => {
                let what = match attribute.as_str() {
                    "launched_by" => "launcher",
                    other => other,
                };
                let state = match (what, others) {
                    ("launcher", false) => "no launcher is registered yet",
                    ("client", false) => "no client is registered yet",
                    ("zone", _) => "the tenant has no node and no enrolled instance there",
                    ("image" | "instance" | "gateway" | "account" | "region" | "provider", false) => {
                        "no instance is enrolled yet"
                    }
                    ("image" | "account" | "region" | "provider", true) => "no enrolled instance has it",
                    _ => "the tenant has none of that name",
                };
                write!(f, "line {line}: {rule} names {what} `{value}`, but {state}")?;
                meant(f, near)
            }
        }
    }
}

/// Reviews `policy`, parsed from `text`, as the new policy of `scope` at the time `now`. `logs` shows which approvals
/// are used up.
pub fn review(
    tenant: &Arc<TenantView>,
    scope: Scope,
    text: &str,
    policy: &Policy,
    now: WallTime,
    logs: &ApprovalLogs,
) -> Review {
    let findings = findings(tenant, &KnownNames::of(tenant.tenant()), scope, text, policy);
    let after = with_drafts(tenant, &[Draft { scope, text: text.to_owned(), policy: policy.clone() }]);
    let AccessChanges { loses, gains, loses_without_receipt, tried, complete } =
        AccessChanges::between(tenant, &after, &BTreeSet::from([scope]), now, logs);
    let [loses, gains, loses_without_receipt] = [loses, gains, loses_without_receipt].map(by_instance);
    Review { findings, loses, gains, loses_without_receipt, tried, complete }
}

/// Returns the likely mistakes in the policy of a scope, in the order of its text.
pub(crate) fn findings(
    tenant: &Arc<TenantView>,
    known: &KnownNames<'_>,
    scope: Scope,
    text: &str,
    policy: &Policy,
) -> Vec<Finding> {
    let targets = samples::targets(tenant, scope);
    let mut findings = unmeasured(text, policy);
    for (id, reading) in policy.policies().filter_map(|rule| Some((rule.id(), Reading::of(rule)?))) {
        let Some((_, label)) = policy.rule(id) else { continue };
        let rule = Rule::new(label, text, &reading);
        let of_values = reading.values.iter().filter_map(|(attribute, value)| rule.value(known, attribute, value));
        let of_patterns = reading.patterns.iter().filter_map(|(attribute, pattern)| rule.pattern(attribute, pattern));
        let found: Vec<Finding> = of_values.chain(of_patterns).collect();
        let explained = found.iter().any(Finding::explains_why_nothing_matches);
        findings.extend(found);
        if !explained && samples::can_apply(policy, id, &reading, &targets) == Some(false) {
            findings.push(Finding::Never { rule: label.to_owned(), line: rule.line("") });
        }
    }
    if policy.rules() == 0 {
        findings.push(Finding::Empty);
    }
    findings.sort_by_key(Finding::line);
    findings.dedup();
    findings
}

/// A rule and its position in the text.
struct Rule<'a> {
    label: &'a str,
    text: &'a str,
    start: usize,
}

impl<'a> Rule<'a> {
    fn new(label: &'a str, text: &'a str, reading: &Reading) -> Self {
        let start = reading.source.as_ref().and_then(|source| text.find(source.as_str())).unwrap_or_default();
        Self { label, text, start }
    }

    /// Returns the line of a part of the rule, or of its beginning if `part` is empty.
    fn line(&self, part: &str) -> usize {
        let rest = self.text.get(self.start..).unwrap_or_default();
        locate(self.text, self.start + rest.find(part).unwrap_or_default()).0
    }

    fn value(&self, known: &KnownNames<'_>, attribute: &str, value: &str) -> Option<Finding> {
        let (rule, line) = (self.label.to_owned(), self.line(value));
        let (attribute, value) = (attribute.to_owned(), value.to_owned());
        if let Err(expected) = attestable(&attribute, &value) {
            let near = known.near(&attribute, &value).filter(|near| attestable(&attribute, near).is_ok());
            let near = near.or_else(|| samples::completed(&attribute, &value));
            return Some(Finding::Impossible { rule, line, attribute, value, expected, near });
        }
        if known.has(&attribute, &value) {
            return None;
        }
        let (near, others) = (known.near(&attribute, &value), known.any(&attribute));
        Some(Finding::Unknown { rule, line, attribute, value, near, others })
    }

    fn pattern(&self, attribute: &str, pattern: &str) -> Option<Finding> {
        let expected = samples::matchable(attribute, pattern).err()?;
        let start = pattern.strip_suffix('*').and_then(|start| samples::completed(attribute, start));
        Some(Finding::Impossible {
            rule: self.label.to_owned(),
            line: self.line(pattern),
            attribute: attribute.to_owned(),
            value: pattern.to_owned(),
            expected,
            near: start.map(|start| format!("{start}*")),
        })
    }
}

/// Joins what a gateway gains or loses for itself and for its clients.
fn by_instance(all: Vec<AccessChange>) -> Vec<Access> {
    let join = |of_agent: &[AccessChange]| {
        let mut seen = BTreeSet::new();
        let keys = of_agent.iter().flat_map(|one| &one.keys).copied().filter(|key| seen.insert(*key)).collect();
        Access { instance: of_agent[0].instance.clone(), agent: of_agent[0].agent, keys }
    };
    all.chunk_by(|one, next| one.agent == next.agent).map(join).collect()
}

/// Names and values that exist in a tenant, by the attribute or the kind of object under which rules refer to them.
pub(crate) struct KnownNames<'a> {
    tenant: &'a TenantState,
    names: BTreeMap<&'static str, BTreeSet<String>>,
}

impl<'a> KnownNames<'a> {
    pub(crate) fn of(tenant: &'a TenantState) -> Self {
        let mut known: BTreeMap<&'static str, BTreeSet<String>> = BTreeMap::new();
        let mut add = |attribute, value: String| known.entry(attribute).or_default().insert(value);
        for placed in tenant.nodes.values() {
            add("zone", placed.zone.clone());
        }
        for grant in tenant.grants.iter().filter(|grant| grant.role == Role::Launcher) {
            add("launched_by", grant.name.clone());
        }
        for fleet in tenant.fleets.values().map(|fleet| &fleet.definition) {
            add("launched_by", launcher_of_fleet(&fleet.name));
            add("account", fleet.account.clone());
            add("provider", fleet.cloud.provider().to_owned());
        }
        for claim in tenant.enrolments.values().flat_map(|enrolment| enrolment.holders.values()) {
            let facts = &claim.facts;
            let values = [
                ("account", &facts.account),
                ("image", &facts.image),
                ("instance", &facts.instance),
                ("gateway", &facts.instance),
                ("launched_by", &facts.launched_by),
                ("provider", &facts.provider),
                ("region", &facts.region),
                ("zone", &facts.zone),
            ];
            for (attribute, value) in values {
                add(attribute, value.clone());
            }
        }
        for client in tenant.clients.values().flat_map(BTreeMap::keys) {
            add("client", client.clone());
        }
        for (id, key) in &tenant.keys {
            add("Key", id.to_string());
            for name in &key.names {
                add("claimed.key", name.clone());
            }
        }
        for (id, keyring) in &tenant.keyrings {
            add("Keyring", id.to_string());
            for name in &keyring.names {
                add("claimed.keyring", name.clone());
            }
        }
        for id in tenant.namespaces.keys() {
            add("Namespace", id.to_string());
            add("claimed.namespace", path(tenant, *id));
        }
        add("Tenant", tenant.tenant.to_string());
        Self { tenant, names: known }
    }

    fn has(&self, attribute: &str, value: &str) -> bool {
        // Attributes that are not listed, such as a key's class, have no user-defined names.
        !LISTED.contains(&attribute) || self.names.get(attribute).is_some_and(|known| known.contains(value))
    }

    fn any(&self, attribute: &str) -> bool {
        self.names.get(attribute).is_some_and(|known| !known.is_empty())
    }

    fn near(&self, attribute: &str, value: &str) -> Option<String> {
        // Ids are copied, not typed, so a similar id is a different object and not a typo.
        let names = self.names.get(attribute).filter(|_| !attribute.starts_with(char::is_uppercase));
        let near = || nearest(value, names?.iter().map(String::as_str)).map(str::to_owned);
        named(self.tenant, attribute, value).or_else(near)
    }
}

/// The attributes and kinds of objects that [`KnownNames`] lists.
const LISTED: [&str; 16] = [
    "account",
    "client",
    "gateway",
    "image",
    "instance",
    "launched_by",
    "provider",
    "region",
    "zone",
    "claimed.key",
    "claimed.keyring",
    "claimed.namespace",
    "Key",
    "Keyring",
    "Namespace",
    "Tenant",
];

/// Returns a namespace's path, as in `context.claimed.namespace`.
fn path(tenant: &TenantState, id: NamespaceId) -> String {
    let name = |id: &NamespaceId| tenant.namespaces.get(id)?.names.iter().next().cloned();
    let mut names: Vec<String> = tenant.enclosing(id).iter().filter_map(name).collect();
    names.reverse();
    names.join("/")
}

/// Returns the identifier that a rule should have used: policies refer to keys, keyrings, namespaces and tenants by id,
/// and to launchers by name.
fn named(tenant: &TenantState, attribute: &str, value: &str) -> Option<String> {
    let namespace = |path: &str| unique(tenant.find_namespace(path));
    let keyring = |path: &str| {
        let (parent, name) = path.rsplit_once('/')?;
        unique(tenant.find_keyring(namespace(parent)?, name))
    };
    let key = |path: &str| {
        let (parent, name) = path.rsplit_once('/')?;
        unique(tenant.find_key(keyring(parent)?, name))
    };
    match attribute {
        "Namespace" => namespace(value).map(|id| id.to_string()),
        "Keyring" => keyring(value).map(|id| id.to_string()),
        "Key" => key(value).map(|id| id.to_string()),
        "Tenant" => (tenant.name == value).then(|| tenant.tenant.to_string()),
        "launched_by" if tenant.fleets.contains_key(value) => Some(launcher_of_fleet(value)),
        "launched_by" => tenant.launcher(&value.parse().ok()?).map(|grant| grant.name.clone()),
        _ => None,
    }
}

fn unique<T>(found: Lookup<T>) -> Option<T> {
    match found {
        Lookup::One(id) => Some(id),
        Lookup::None | Lookup::Ambiguous(_) => None,
    }
}
