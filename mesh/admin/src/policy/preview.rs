//! The effect of a policy in its scope, which `keymesh policy check` shows, and `keymesh policy set` before it signs.

use std::sync::Arc;

use keymesh_advisor::outlook::ApprovalLogs;
use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::policy::review::{Access, Finding, Review, review};
use keymesh_advisor::policy::weakens;
use keymesh_mesh::policy::Policy;
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_wire::body::Scope;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::evaluation_context::EvaluationContext;
use crate::report::tenant::readers;
use crate::text::Render;
use crate::text::format::count;
use crate::text::names::key_path;
use crate::text::view::View;

/// The result of `keymesh policy check` without a scope.
#[derive(Debug, Serialize)]
pub struct TextCheck {
    pub file: String,
    pub rules: usize,
    /// Likely mistakes that the text alone shows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The result of `keymesh policy check` for a scope.
#[derive(Debug, Serialize)]
pub struct ScopeCheck {
    pub file: String,
    pub rules: usize,
    #[serde(flatten)]
    pub preview: Preview,
}

/// The effect of a policy in its scope.
#[derive(Debug, Serialize)]
pub struct Preview {
    scope: Scope,
    /// Forbids that are in force now and would be removed.
    pub weakens: Vec<String>,
    findings: Vec<FindingReport>,
    loses: Vec<AccessReport>,
    gains: Vec<AccessReport>,
    loses_without_receipt: Vec<AccessReport>,
    /// True if every enrolled instance was tried with every key of the scope.
    complete: bool,
    /// Number of pairs of an instance and a key that were tried.
    #[serde(skip)]
    tried: usize,
    /// The people who see which machines are affected, if the user's roles do not show it.
    #[serde(skip)]
    readers: Option<String>,
}

/// A likely mistake in a policy.
#[derive(Debug, Serialize)]
struct FindingReport {
    #[serde(flatten)]
    finding: Finding,
    message: String,
    serious: bool,
}

/// The keys that one instance would lose or gain.
#[derive(Debug, Serialize)]
struct AccessReport {
    #[serde(flatten)]
    access: Access,
    /// The paths of the first keys.
    #[serde(skip)]
    paths: Vec<String>,
}

/// Maximum number of keys named for each instance, and of instances in a list. The rest is counted.
const MAX_NAMED: usize = 3;
const MAX_LINES: usize = 20;

impl Preview {
    pub fn of(
        state: &Arc<DocumentState>,
        scope: Scope,
        text: &str,
        policy: &Policy,
        now: WallTime,
        logs: &ApprovalLogs,
    ) -> Self {
        let view = EvaluationContext::of_state(state, now).view;
        let heads = view.tenant().policies.get(&scope).map(Vec::as_slice).unwrap_or_default();
        let weakens =
            heads.iter().filter_map(|head| Policy::parse(&head.text).ok()).flat_map(|old| weakens(&old, policy));
        Self::new(view.tenant(), scope, weakens.collect(), review(&view, scope, text, policy, now, logs))
    }

    fn new(tenant: &TenantState, scope: Scope, weakens: Vec<String>, review: Review) -> Self {
        let Review { findings, loses, gains, loses_without_receipt, tried, complete } = review;
        let finding =
            |finding: Finding| FindingReport { message: finding.to_string(), serious: finding.is_serious(), finding };
        let report = |access: Access| AccessReport {
            paths: access.keys.iter().take(MAX_NAMED).map(|key| key_path(tenant, key)).collect(),
            access,
        };
        let reports = |list: Vec<Access>| list.into_iter().map(report).collect();
        Self {
            scope,
            weakens,
            findings: findings.into_iter().map(finding).collect(),
            loses: reports(loses),
            gains: reports(gains),
            loses_without_receipt: reports(loses_without_receipt),
            complete,
            tried,
            readers: None,
        }
    }

    /// Returns the preview for a user whose roles show one namespace and no instances.
    pub(crate) fn without_instances(mut self, tenant: &PartialState) -> Self {
        // Launchers and images are visible only with the whole tenant.
        self.findings.retain(|report| !matches!(report.finding, Finding::Unknown { .. }));
        Self { complete: false, readers: Some(readers(tenant)), ..self }
    }

    /// Returns the reasons to ask for confirmation, as verb phrases that follow the words `This policy`.
    pub(crate) fn doubts(&self) -> Vec<String> {
        let mistakes = self.findings.iter().any(|report| report.serious).then(|| "looks like a mistake".to_owned());
        let losers = self.loses.len();
        let losers = (losers > 0).then(|| format!("takes keys from {}", count(losers, "enrolled instance")));
        let weakens = (!self.weakens.is_empty()).then(|| "removes a forbid".to_owned());
        mistakes.into_iter().chain(losers).chain(weakens).collect()
    }

    /// Returns what an admin should know before signing, one line each.
    pub fn lines(&self) -> Vec<String> {
        let found = self.findings.iter().map(|FindingReport { message, serious, .. }| {
            let word = if *serious { "warning" } else { "note" };
            format!("{word}: {message}")
        });
        let mut lines: Vec<String> = found.collect();
        lines.extend(
            self.weakens.iter().map(|forbid| format!("warning: this would remove an existing forbid: {forbid}")),
        );
        lines.extend(access("warning: would lose keys", &self.loses));
        let services = "note: would lose keys for services, whose requests show no receipt, and keep them for volumes";
        lines.extend(access(services, &self.loses_without_receipt));
        lines.extend(access("would gain keys", &self.gains));
        match &self.readers {
            Some(readers) => lines.push(format!(
                "only the text was checked, because your roles do not show which machines would lose or gain keys: \
                 {readers}"
            )),
            None if !self.complete => lines.push(
                "note: there are too many instances and keys to test all; some of every keyring were tested".to_owned(),
            ),
            None => {}
        }
        lines
    }

    /// Returns a line that says so if no instance would lose or gain a key.
    fn unchanged(&self) -> Option<String> {
        let changes = [&self.loses, &self.gains, &self.loses_without_receipt];
        if self.readers.is_some() || changes.iter().any(|list| !list.is_empty()) {
            return None;
        }
        Some(match self.tried {
            0 => "nothing to compare: no instance has enrolled, or there is no key here yet".to_owned(),
            _ => "no enrolled instance would lose or gain a key".to_owned(),
        })
    }
}

fn access(what: &str, accesses: &[AccessReport]) -> Vec<String> {
    let line = |AccessReport { access, paths }: &AccessReport| {
        let more = access.keys.len().saturating_sub(MAX_NAMED);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        format!("{what}: {} ({}{more})", access.instance, paths.join(", "))
    };
    let more = accesses.len().saturating_sub(MAX_LINES);
    let more = (more > 0).then(|| format!("{what}: {}", count(more, "further instance")));
    accesses.iter().take(MAX_LINES).map(line).chain(more).collect()
}

impl Render for TextCheck {
    fn text(&self, _: &View) -> String {
        match self.rules {
            0 => "warning: the policy is empty, so it permits nothing".to_owned(),
            rules => format!(
                "{}{} is a policy with {}; name its scope to see what it would change",
                self.warnings.iter().map(|warning| format!("warning: {warning}\n")).collect::<String>(),
                self.file,
                count(rules, "rule")
            ),
        }
    }

    fn is_bad(&self) -> bool {
        self.rules == 0 || !self.warnings.is_empty()
    }
}

impl Render for ScopeCheck {
    fn text(&self, _: &View) -> String {
        self.preview.lines().into_iter().chain(self.preview.unchanged()).collect::<Vec<_>>().join("\n")
    }

    fn is_bad(&self) -> bool {
        !self.preview.doubts().is_empty()
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{KeyId, MeshId, PrincipalId, TenantId};

    use super::*;
    use crate::testing::golden::{assert_json_matches, assert_matches};

    fn preview() -> Preview {
        let access = |instance: &str, keys: u8| Access {
            instance: instance.into(),
            agent: PrincipalId::from_bytes([11; 32]),
            keys: (1..=keys).map(|key| KeyId::from_bytes([key; 32])).collect(),
        };
        let unknown = Finding::Unknown {
            rule: "permit 1".into(),
            line: 2,
            attribute: "launched_by".into(),
            value: "deploi".into(),
            near: Some("deploy".into()),
            others: true,
        };
        let impossible = Finding::Impossible {
            rule: "permit 2".into(),
            line: 4,
            attribute: "zone".into(),
            value: "eu-west-1a".into(),
            expected: "a zone is provider/zone",
            near: None,
        };
        let review = Review {
            findings: vec![Finding::Empty, Finding::Never { rule: "permit 1".into(), line: 1 }, unknown, impossible],
            loses: vec![access("aws:123456789012:i-0abc", 4)],
            gains: vec![access("aws:123456789012:i-0def", 1)],
            loses_without_receipt: Vec::new(),
            tried: 12,
            complete: true,
        };
        let tenant = TenantState::empty(TenantId::from_bytes([9; 32]), MeshId::from_bytes([1; 32]), "acme".into(), 1);
        Preview::new(&tenant, Scope::Tenant, vec!["forbid 1".into()], review)
    }

    #[test]
    fn checks() {
        let file = || "payments.cedar".to_owned();
        assert_matches("policy-check-text", &TextCheck { file: file(), rules: 2, warnings: Vec::new() });
        assert_matches("policy-check", &ScopeCheck { file: file(), rules: 2, preview: preview() });
        assert_json_matches("policy-set", &preview());
    }
}
