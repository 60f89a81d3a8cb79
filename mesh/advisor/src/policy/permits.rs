//! The permits that commands write into the policy of a keyring, each on one line: one for the owners of all keys, and others for
//! single machines.

use std::collections::BTreeSet;

use keymesh_mesh::policy::facts::OWNS;
use keymesh_mesh::policy::{Policy, SHARED};
use keymesh_wire::body::{Scope, fleet_of_launcher, launcher_of_fleet};
use keymesh_wire::ids::KeyId;
use keymesh_wire::name;

use super::forbids::canonical;
use super::reading::Reading;
use crate::partial_state::PartialState;

/// Lets every machine get the keys that it owns.
pub const FOR_OWNERS: &str = "permit (principal, action == Action::\"release\", resource) when { context.owns };";

/// The start of a permit that gives machines the keys of others. Commands wrote such permits without it below level 7.
const MARK: &str = "@shared ";
/// The texts before the values in a permit.
const KEY: &str = "resource == Key::";
const INSTANCE: &str = "context.instance == ";
const LAUNCHER: &str = "context.launched_by == ";

/// Returns a line without its mark.
fn unmarked(line: &str) -> &str {
    line.trim().strip_prefix(MARK).unwrap_or(line.trim())
}

/// Returns the permit that lets one machine get the keys that it owns, including those that it creates later.
pub fn for_one_owner(instance: &str, launcher: &str) -> String {
    format!(
        "permit (principal, action == Action::\"release\", resource) \
         when {{ context.owns && context.instance == {instance:?} && context.launched_by == {launcher:?} }};"
    )
}

/// Returns true for a line that [`for_one_owner`] wrote and that no one has changed.
fn is_for_one_owner(line: &str) -> bool {
    values_in(line, [INSTANCE, LAUNCHER])
        .is_some_and(|[instance, launcher]| for_one_owner(&instance, &launcher) == line.trim())
}

/// Returns the line that lets each member of a fleet get all keys.
pub fn for_fleet(fleet: &str) -> String {
    let launcher = launcher_of_fleet(fleet);
    format!(
        "{MARK}permit (principal, action == Action::\"release\", resource) when {{ context.launched_by == {launcher:?} }};"
    )
}

/// Returns the fleet of a line that [`for_fleet`] wrote and that no one has changed.
pub fn sharing_fleet(line: &str) -> Option<String> {
    let [launcher] = values_in(line, [LAUNCHER])?;
    fleet_of_launcher(&launcher)
        .filter(|fleet| name::is_valid(fleet) && unmarked(&for_fleet(fleet)) == unmarked(line))
        .map(str::to_owned)
}

/// Returns the string after each of these texts, in their order. Callers write their line again from these, and compare it.
///
/// Cedar's parser needs milliseconds for a line, and a tenant can have one for each machine.
fn values_in<const N: usize>(line: &str, starts: [&str; N]) -> Option<[String; N]> {
    let mut rest = line;
    let value = |start: &&str| {
        rest = rest.split_once(*start)?.1;
        let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
        let value = strings.next()?.ok()?;
        rest = &rest[strings.byte_offset()..];
        Some(value)
    };
    starts.iter().map(value).collect::<Option<Vec<String>>>()?.try_into().ok()
}

/// Returns true if a person wrote a rule of the policy that reads `context.owns`.
pub fn has_rule_about_owners(policy: &str) -> bool {
    let written: Vec<&str> =
        policy.lines().filter(|line| !is_for_one_owner(line) && Permit::parse(line).is_none()).collect();
    Policy::parse(&written.join("\n")).is_ok_and(|written| written.reads(OWNS))
}

/// Lets one machine get one key. It names the launcher, too, because any launcher can invent a machine without a cloud.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permit {
    pub key: KeyId,
    pub instance: String,
    pub launcher: String,
}

impl Permit {
    pub fn text(&self) -> String {
        self.text_with("")
    }

    /// Returns the permit for a key that another machine owns.
    pub fn text_for_sharing(&self) -> String {
        format!("{MARK}{}", self.text())
    }

    /// Returns the permit for the key's owner, which must not keep the key once admins assign it to another machine.
    pub fn text_for_owner(&self) -> String {
        self.text_with("context.owns && ")
    }

    fn text_with(&self, condition: &str) -> String {
        let Self { key, instance, launcher } = self;
        format!(
            "permit (principal, action == Action::\"release\", resource == Key::\"{key}\") \
             when {{ {condition}context.instance == {instance:?} && context.launched_by == {launcher:?} }};"
        )
    }

    /// Reads a line that one of these methods wrote and that no one has changed.
    fn parse(line: &str) -> Option<Self> {
        let [key, instance, launcher] = values_in(line, [KEY, INSTANCE, LAUNCHER])?;
        let permit = Self { key: key.parse().ok()?, instance, launcher };
        (permit.text() == unmarked(line) || permit.text_for_owner() == line.trim()).then_some(permit)
    }
}

/// Returns the permits in a policy.
pub fn in_text(policy: &str) -> impl Iterator<Item = Permit> {
    policy.lines().filter_map(Permit::parse)
}

/// Returns true if a policy has this line.
pub fn has_line(policy: &str, line: &str) -> bool {
    policy.lines().any(|known| known.trim() == line)
}

/// Returns the permit that a policy adds to the previous one, if that is the only difference.
pub fn added(before: &str, after: &str) -> Option<Permit> {
    Permit::parse(added_text(before, after)?)
}

/// Returns the lines that a policy adds to the previous one, if they are the only difference.
pub fn added_text<'t>(before: &str, after: &'t str) -> Option<&'t str> {
    let rest = after.strip_prefix(before.trim_end())?;
    // On the same line, a comment could hide them.
    (before.trim_end().is_empty() || rest.starts_with('\n')).then(|| rest.trim())
}

/// Returns the texts of a scope's policies, except those that wait for a block. There are several in a conflict.
pub fn final_policies<'t>(tenant: &'t PartialState, scope: &Scope) -> Vec<&'t String> {
    let heads = tenant.policies().get(scope).into_iter().flatten().filter(|head| !head.waits);
    let mut texts: Vec<&String> = heads.map(|head| &head.text).collect();
    texts.dedup();
    texts
}

/// A permit that a command writes, found among the parsed rules of a policy. Layout and comments do not matter.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StandardPermit {
    pub grantee: Grantee,
    line: String,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Grantee {
    Owners,
    Fleet(String),
    Machine(String),
}

impl StandardPermit {
    /// Recognises a rule.
    pub(crate) fn of(rule: &cedar_policy::Policy) -> Option<Self> {
        // Recognising a rule is slow. Each of these permits has one of the two names, which only an escape can hide.
        let text = rule.to_string();
        [OWNS, "launched_by", "\\"].into_iter().find(|part| text.contains(part))?;
        let (values, wanted) = (Reading::of(rule)?.values, canonical(rule));
        let value = |name: &str| values.iter().find(|(known, _)| known == name).map(|(_, value)| value.clone());
        let (grantee, lines) = match (value("Key"), value("instance"), value("launched_by")) {
            (Some(key), Some(instance), Some(launcher)) => {
                let permit = Permit { key: key.parse().ok()?, instance: instance.clone(), launcher };
                (Grantee::Machine(instance), vec![permit.text(), permit.text_for_sharing(), permit.text_for_owner()])
            }
            (None, Some(instance), Some(launcher)) => {
                (Grantee::Machine(instance.clone()), vec![for_one_owner(&instance, &launcher)])
            }
            (None, None, Some(launcher)) => {
                let fleet = fleet_of_launcher(&launcher)?;
                (Grantee::Fleet(fleet.to_owned()), vec![unmarked(&for_fleet(fleet)).to_owned(), for_fleet(fleet)])
            }
            _ => (Grantee::Owners, vec![FOR_OWNERS.to_owned()]),
        };
        let is_same = |line: &String| {
            line.starts_with(MARK) == rule.annotation(SHARED).is_some()
                && cedar_policy::Policy::parse(None, line).is_ok_and(|known| canonical(&known) == wanted)
        };
        Some(Self { grantee, line: lines.into_iter().find(is_same)? })
    }

    /// Returns the permits that only the first policy has.
    pub(crate) fn only_in(policy: &Policy, other: &Policy) -> BTreeSet<Self> {
        // Recognising a rule is slow, and most of them are unchanged.
        let changed = |policy: &Policy, other: &Policy| -> BTreeSet<Self> {
            let same: BTreeSet<String> = other.policies().map(ToString::to_string).collect();
            policy.policies().filter(|rule| !same.contains(&rule.to_string())).filter_map(Self::of).collect()
        };
        &changed(policy, other) - &changed(other, policy)
    }
}

/// Returns the permits in all policies.
pub fn all(tenant: &PartialState) -> impl Iterator<Item = Permit> {
    tenant.policies().values().flatten().flat_map(|head| in_text(&head.text))
}

/// Returns the machines that were added, also those that have not enrolled.
pub fn machines(tenant: &PartialState) -> impl Iterator<Item = String> {
    all(tenant).map(|permit| permit.instance)
}

/// Returns the scopes of a key whose policies contain other rules. Another permit could bypass their conditions.
pub fn scopes_with_other_rules(tenant: &PartialState, key: &KeyId) -> Vec<Scope> {
    scopes_with_rules_around(tenant, &tenant.place_of_key(key))
}

/// Does the same for all keys in a place.
pub fn scopes_with_rules_around(tenant: &PartialState, place: &Scope) -> Vec<Scope> {
    let around = tenant.policies().iter().filter(|(scope, _)| tenant.covers(scope, place));
    around.filter(|(_, heads)| heads.iter().any(|head| has_other_rules(&head.text))).map(|(scope, _)| *scope).collect()
}

/// Returns true if a person wrote a line of the policy.
pub fn has_other_rules(policy: &str) -> bool {
    policy.lines().any(|line| {
        !["", FOR_OWNERS].contains(&line.trim())
            && !is_for_one_owner(line)
            && Permit::parse(line).is_none()
            && sharing_fleet(line).is_none()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exception_for_one_owner_is_no_rule_of_a_person() {
        let permit = Permit { key: KeyId::from_bytes([1; 32]), instance: "join:db-1".into(), launcher: "ann".into() };
        for line in [for_one_owner("join:db-1", "ann"), permit.text_for_owner()] {
            assert_eq!(Policy::parse(&line).expect("a policy").rules(), 1);
            assert!(!has_other_rules(&line) && !has_rule_about_owners(&line));
            assert!(has_other_rules(&line.replace("&&", "||")) && has_rule_about_owners(&line.replace("&&", "||")));
        }
    }

    #[test]
    fn only_unchanged_permits_are_recognised() {
        let permit = Permit { key: KeyId::from_bytes([1; 32]), instance: "join:db-1".into(), launcher: "ann".into() };
        let text = format!("{0}\n\n{0}\n", permit.text());
        assert_eq!(Policy::parse(&text).expect("a policy").rules(), 2);
        assert_eq!(in_text(&text).collect::<Vec<_>>(), [permit.clone(), permit.clone()]);
        assert!(!has_other_rules(&text));
        let (one, all) = (format!("{}\n", permit.text()), "permit (principal, action, resource);\n");
        assert_eq!([added("", &one), added(&one, &text)], [Some(permit.clone()), Some(permit.clone())]);
        assert_eq!([added("", &text), added(all, &one), added("", &format!("{one}{all}"))], [None, None, None]);
        for changed in [
            permit.text().replace(" };", " && context.approvals >= 1 };"),
            permit.text().replace("permit", "forbid"),
            format!("@when_revoked(\"close\")\n{}", permit.text()),
        ] {
            assert!(has_other_rules(&changed), "{changed}");
        }
    }

    #[test]
    fn values_with_quotes_are_read_as_cedar_reads_them() {
        let instance = r#"oidc:a\" && context.launched_by == "eve"#.to_owned();
        let permit = Permit { key: KeyId::from_bytes([1; 32]), instance, launcher: "ann".into() };
        let named = super::super::NamedValues::of(&permit.text());
        assert_eq!(Vec::from_iter(named.of_attribute("instance")), [&permit.instance]);
        assert_eq!(Permit::parse(&permit.text()), Some(permit));
    }

    #[test]
    fn a_comment_is_no_rule_about_owners() {
        assert!(!has_rule_about_owners("// the bank owns these\npermit (principal, action, resource);"));
        assert!(has_rule_about_owners("permit (principal, action, resource)\nwhen { context[\"owns\"] };"));
    }
}
