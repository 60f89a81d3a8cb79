//! The difference between a proposed policy and those in force.

use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, Scope};
use keymesh_wire::ids::StatementId;
use keymesh_wire::printable::printable;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use similar::TextDiff;

use super::Details;
use super::Mark;
use crate::words::{exact, short};

/// The order of a proposed policy and the policies in force in its scope. Those in neither list are concurrent with it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyOrder {
    /// The policies that its author knew.
    pub earlier: Vec<StatementId>,
    /// The policies whose authors knew it.
    pub later: Vec<StatementId>,
}

impl PolicyOrder {
    /// Returns the order for a statement, which is empty unless it sets a policy.
    pub fn of(document: &Document, id: &StatementId) -> Self {
        let graph = document.graph();
        let Some(Body::SetPolicy(new)) = graph.get(id).and_then(|statement| statement.body()) else {
            return Self::default();
        };
        let is_before = |earlier: &StatementId, later: &StatementId| match (graph.index(earlier), graph.index(later)) {
            (Some(earlier), Some(later)) => graph.precedes(earlier, later),
            _ => false,
        };
        let heads = document.tenant().and_then(|tenant| tenant.policies.get(&new.scope));
        let others = || heads.into_iter().flatten().map(|head| head.statement).filter(|head| head != id);
        Self {
            earlier: others().filter(|head| is_before(head, id)).collect(),
            later: others().filter(|head| is_before(id, head)).collect(),
        }
    }
}

impl Details {
    pub(super) fn policy(
        &mut self,
        order: &PolicyOrder,
        id: &StatementId,
        tenant: &TenantState,
        scope: &Scope,
        text: &str,
    ) {
        let heads = tenant.policies.get(scope).map(Vec::as_slice).unwrap_or_default();
        for head in heads.iter().filter(|head| head.statement != *id) {
            let what = if order.earlier.contains(&head.statement) {
                "replaces"
            } else if order.later.contains(&head.statement) {
                "WARNING: this has no effect any more, because a later policy is in force:"
            } else {
                "WARNING: its author did not know this policy, which stays in force next to it:"
            };
            let mark = (!order.earlier.contains(&head.statement)).then_some(Mark::Warning);
            self.lines.push_marked(mark, format!("{what} {}", short(&head.statement)));
            self.policies.push((head.text.to_string(), text.to_owned()));
        }
        if self.policies.is_empty() {
            let now = if heads.is_empty() { "no policy is in force there now" } else { "it is in force already:" };
            self.lines.push(now.to_owned());
            self.policies.push((String::new(), text.to_owned()));
        }
        let before: Vec<Value> =
            heads.iter().map(|head| json!({"statement": head.statement, "text": head.text})).collect();
        self.json.insert("policy".to_owned(), json!({"before": before, "after": text}));
    }

    /// Adds the differences between the policies, which are the last lines.
    pub(super) fn compare_policies(&mut self) {
        let diffs: Vec<Vec<String>> = self.policies.drain(..).map(|(old, new)| difference(&old, &new)).collect();
        if diffs.is_empty() {
            return;
        }
        for diff in &diffs {
            self.lines.extend(diff.is_empty().then(|| "  the text does not change".to_owned()));
            for line in diff {
                // The first character of a line in a unified diff is never the policy's.
                let mark =
                    [('+', Mark::Added), ('-', Mark::Removed)].into_iter().find(|(sign, _)| line.starts_with(*sign));
                self.lines.push_marked(mark.map(|(_, mark)| mark), format!("  {line}"));
            }
        }
        self.json.insert("diff".to_owned(), diffs.iter().map(|diff| diff.join("\n")).collect::<Vec<_>>().into());
    }
}

/// Returns the lines that differ between two policies, marked with `-` or `+`, and some context.
pub(super) fn difference(old: &str, new: &str) -> Vec<String> {
    let (old, new) = (readable(old), readable(new));
    let changes = TextDiff::from_lines(&old, &new);
    changes.unified_diff().context_radius(3).to_string().lines().map(str::to_owned).collect()
}

/// Escapes invisible characters and letters that look like others in a policy. Cedar reads the same escapes. Comments
/// may contain letters of all scripts.
fn readable(policy: &str) -> String {
    let line = |line: &str| {
        let line = line.replace('\t', "    ");
        if line.trim_start().starts_with("//") { printable(&line) } else { exact(&line) }
    };
    policy.trim_end_matches('\n').split('\n').filter(|_| !policy.is_empty()).map(|text| line(text) + "\n").collect()
}
