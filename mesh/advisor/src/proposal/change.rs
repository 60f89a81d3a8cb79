//! The details of each step of a change, and the effects of all steps together.

use keymesh_mesh::evidence;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::Body;
use keymesh_wire::ids::StatementId;
use serde_json::{Value, json};

use super::summary::describe_body;
use super::{Details, Past, PolicyOrder};
use crate::names::Names;
use crate::paths::scope_path;

impl Details {
    /// Adds the steps of a change. [`Details::complete_change`] formats them.
    pub(super) fn change_with_steps(
        &mut self,
        document: &Document,
        id: &StatementId,
        tenant: &TenantState,
        names: &Names,
    ) {
        let Some(proposal) = document.graph().get(id) else { return };
        if let Some(Body::ProposeChange(change)) = proposal.body()
            && let Some(scope) = change.file
        {
            self.fact_as("file_scope", scope, scope_path(tenant, &scope));
        }
        for (step, body) in document.steps_of(id).into_iter().filter_map(|step| Some((step.id(), step.body()?))) {
            let (mut details, order) = (Self::default(), PolicyOrder::of(document, &step));
            details.of_tenant(Past { document: Some(document), order: &order }, &step, body, tenant, None, names);
            if let Body::DistrustEvidence(gone) = body
                && let Some((kind, root)) = tenant.evidence_roots.get(gone)
                && let Ok(trusted) = evidence::describe(*kind, root)
            {
                details.fact("subject", trusted.subject);
            }
            self.steps.push((body.kind(), describe_body(body, Some(tenant), Some(document), names), details));
        }
    }

    /// Compares the policies of the steps, and computes the effects. They come last, next to the question to the approver.
    pub(super) fn complete_change(&mut self) {
        let mut steps: Vec<Value> = Vec::new();
        for (kind, what, mut details) in std::mem::take(&mut self.steps) {
            details.compare_policies();
            let number = steps.len() + 1;
            if !self.omitted_steps.contains(&number) {
                self.lines.push(format!("step {number}: {what}"));
                self.lines.nest(details.lines);
            }
            steps.push(json!({"kind": kind, "what": what, "details": details.json}));
        }
        if !steps.is_empty() {
            self.json.insert("steps".to_owned(), steps.into());
        }
        if let Some(effects) = self.preview.take().and_then(|(preview, now)| preview.effects(now)) {
            self.lines.push("effects:".to_owned());
            self.lines.nest(effects.marked_lines());
            self.json.insert("effects".to_owned(), json!(effects));
        }
    }
}
