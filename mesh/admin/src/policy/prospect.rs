//! Evaluates policies for a machine that may not have enrolled yet.

use keymesh_advisor::assessment::expected_facts;
use keymesh_advisor::policy::draft::Draft;
use keymesh_mesh::evidence::forms::parts;
use keymesh_mesh::policy::{PolicyRequest, evaluate};
use keymesh_wire::body::InstanceFacts;
use keymesh_wire::ids::KeyId;
use keymesh_wire::time::WallTime;

use super::evaluation_context::{DraftFile, EvaluationContext};
use super::test::APPROVALS;
use crate::text::format::list_words;

/// The facts of a machine in a cloud that only its evidence shows.
const UNKNOWN: [&str; 7] = ["zone", "region", "image", "pending", "attested_by", "measured", "spiffe_id"];

/// The answer of the policies to a request for a volume's key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Prospect {
    Permitted,
    NeedsApproval,
    /// It depends on these facts.
    Depends(String),
    /// They refuse, for this reason.
    Refused(String),
}

/// A machine, as far as it is known.
#[derive(Debug)]
pub struct Candidate {
    pub facts: InstanceFacts,
    /// True if the key is about to be assigned to it.
    pub is_assigned: bool,
    unknown: &'static [&'static str],
}

impl Candidate {
    pub fn enrolled(facts: InstanceFacts) -> Self {
        Self { facts, is_assigned: false, unknown: &[] }
    }

    /// Returns a machine that is going to enrol with a ticket of this launcher.
    pub fn new(instance: &str, launcher: &str, now: WallTime) -> Self {
        let unknown = if parts(instance).is_some() { &UNKNOWN[..] } else { &UNKNOWN[4..] };
        Self { facts: expected_facts(instance, launcher, now), is_assigned: false, unknown }
    }

    /// Evaluates the policies of a key, with a draft instead of the one in its scope.
    pub(crate) fn prospect(&self, in_force: &EvaluationContext, draft: Option<Draft>, key: &KeyId) -> Prospect {
        let draft = draft.map(|draft| DraftFile { path: "the new policy".into(), draft });
        let context = in_force.with(draft.as_slice());
        let prospect = context.ask(key, &self.facts, |scopes, request| {
            let is_owner = request.is_owner || self.is_assigned;
            let request = PolicyRequest { approvals: 0, receipt: true, is_owner, ..*request };
            let approved = PolicyRequest { approvals: APPROVALS, ..request };
            if let Some(changes) = context.explainer.change_of_open_facts(scopes, &approved, self.unknown) {
                return Prospect::Depends(list_words(
                    &changes.iter().map(|one| one.fact.to_owned()).collect::<Vec<_>>(),
                ));
            }
            match (evaluate(scopes, &request).allowed, evaluate(scopes, &approved).allowed) {
                (true, _) => Prospect::Permitted,
                (false, true) => Prospect::NeedsApproval,
                (false, false) => Prospect::Refused(context.short(&context.explainer.explain(scopes, &approved))),
            }
        });
        prospect.unwrap_or_else(|| Prospect::Refused("this node does not have the key yet".to_owned()))
    }
}
