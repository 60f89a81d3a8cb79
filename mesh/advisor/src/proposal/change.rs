//! The details of each step of a change, and the assessment of all steps together.

use std::collections::BTreeMap;

use keymesh_mesh::evidence;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, EvidenceKind};
use keymesh_wire::ids::StatementId;
use keymesh_wire::printable::count;
use keymesh_wire::time::WallTime;
use serde_json::{Value, json};

use super::summary::describe_body;
use super::{Details, Mark, Past, PolicyOrder};
use crate::effects::{warning_lines, with_messages};
use crate::names::Names;
use crate::paths::scope_path;
use crate::published_roots::source_of;

/// The number of steps up to which roles, quotas and owners get more than one line.
const DETAILED_STEPS: usize = 20;

#[derive(Debug)]
pub(super) struct Step {
    kind: &'static str,
    summary: String,
    details: Details,
    form: Form,
}

/// The level of detail that a step needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Details,
    /// Its summary contains everything that it signs.
    Summary,
    /// It trusts a certificate that this program contains.
    BuiltIn(EvidenceKind),
}

impl Form {
    fn of(body: &Body, details: &Details) -> Self {
        let is_unusual = details.json.contains_key("undoes_revocation_by")
            || details.lines.0.iter().any(|line| line.mark == Some(Mark::Warning));
        match body {
            _ if is_unusual => Self::Details,
            Body::TrustEvidence(root) if source_of(root.kind, &root.certificate).is_some() => Self::BuiltIn(root.kind),
            Body::AssignRoles(_) | Body::RevokeGrant(_) | Body::SetQuota(_) | Body::SetOwner(_) => Self::Summary,
            _ => Self::Details,
        }
    }
}

impl Details {
    /// Adds the steps of a change. [`Details::format_steps`] formats them.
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
            let summary = describe_body(body, Some(tenant), Some(document), names);
            self.steps.push(Step { kind: body.kind(), summary, form: Form::of(body, &details), details });
        }
    }

    /// Compares the policies of the steps, and folds the ordinary ones.
    pub(super) fn format_steps(&mut self) {
        let is_long = self.steps.iter().filter(|step| step.form == Form::Summary).count() > DETAILED_STEPS;
        let (mut steps, mut built_in) = (Vec::<Value>::new(), BTreeMap::<_, Vec<usize>>::new());
        for (Step { kind, summary, mut details, form }, number) in std::mem::take(&mut self.steps).into_iter().zip(1..)
        {
            details.compare_policies();
            match form {
                Form::BuiltIn(kind) => built_in.entry(kind).or_default().push(number),
                Form::Summary | Form::Details => self.lines.push(format!("step {number}: {summary}")),
            }
            if form == Form::Details || form == Form::Summary && !is_long {
                self.lines.nest(details.lines);
            }
            steps.push(json!({"kind": kind, "what": summary, "details": details.json}));
        }
        for (kind, numbers) in &built_in {
            let steps = count(numbers.len(), "step");
            self.lines.push(format!(
                "in {steps}: trust the certificates for {kind} evidence that are built into this program"
            ));
        }
        let mut built_in: Vec<usize> = built_in.into_values().flatten().collect();
        built_in.sort_unstable();
        self.json.extend((!built_in.is_empty()).then(|| ("built_in_steps".to_owned(), built_in.into())));
        self.json.extend((!steps.is_empty()).then(|| ("steps".to_owned(), steps.into())));
    }

    /// Puts the warnings first, and the effects last, next to the question to the approver.
    pub(super) fn add_assessment(&mut self, now: WallTime) {
        let Some(assessment) = self.case.take().map(|case| case.assess(now)) else { return };
        self.lines.0.splice(..0, warning_lines(&assessment.warnings).0);
        self.warnings = assessment.all_warnings();
        if !self.warnings.is_empty() {
            let all = with_messages(&self.warnings, serde_json::value::Serializer);
            self.json.insert("warnings".to_owned(), all.unwrap_or_default());
        }
        if let Some(effects) = assessment.effects {
            self.lines.push("effects:".to_owned());
            self.lines.nest(effects.marked_lines());
            self.json.insert("effects".to_owned(), json!(effects));
        }
    }
}
