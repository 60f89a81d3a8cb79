//! Gives the author of a decision the warnings that its approvers will see.

use std::mem::discriminant;
use std::sync::Arc;

use keymesh_advisor::assessment::{Case, is_assessed};
use keymesh_advisor::effects::Warning;
use keymesh_advisor::situation::Basis;
use keymesh_mesh::state::DocumentState;
use keymesh_wire::body::Body;
use keymesh_wire::ids::RootId;

use super::{BaseState, ChangeSet};
use crate::session::author::with_former;
use crate::session::env::Env;
use crate::session::lost_redundancy;
use crate::text::format::{count, printable};
use crate::text::names::Names;
use crate::warning::WarningKind;

/// The number of warnings of one kind that a decision prints.
const MAX_SHOWN: usize = 20;

impl<G: BaseState> ChangeSet<G> {
    /// Selects the warnings that the command prints in its own words. Scripts still get them.
    pub(crate) fn leave_to_command(&mut self, is_left: fn(&Warning) -> bool) {
        self.is_left_to_command = is_left;
    }

    /// Returns the warnings about the decisions so far.
    pub(crate) fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// Returns the line that a user has to confirm if the decisions can complete other proposals.
    pub(crate) fn completion_of_others(&self) -> Vec<String> {
        let completes = |one: &Warning| matches!(one, Warning::SignatureRevives { .. } | Warning::Completes { .. });
        let line = "The proposals in the warnings can take effect together with this change.";
        Vec::from_iter(self.warnings.iter().any(completes).then(|| line.to_owned()))
    }

    /// Assesses a decision before it is signed. Revocations and the denials that return after a restore do not wait for this.
    pub(super) fn assess(&self, env: &Env, decision: &Body) -> Vec<Warning> {
        if !is_assessed(decision) || !self.is_journaled {
            return Vec::new();
        }
        let case = match self.held.whole_document() {
            Some(document) => Case::of_decision(document, decision, &with_former(Names::default(), document)),
            None => Case::in_part(self.held.tenant(), vec![decision.clone()]),
        };
        case.assess(env.now()).all_warnings()
    }

    /// Keeps the state for [`Self::warn_of_lost_redundancy`], because a statement can take effect here as soon as it is signed.
    pub(super) fn keep_state_before(&mut self, body: &Body) {
        let decision =
            if let Body::Endorse(id) = body { self.held.find(id).and_then(|one| one.body()) } else { Some(body) };
        if self.is_journaled && self.state_before.is_none() && decision.and_then(Basis::of).is_some() {
            self.state_before = Some(match self.held.whole_document() {
                Some(document) => document.state().clone(),
                None => Arc::new(DocumentState::Tenant(self.held.tenant().assume_loaded().clone())),
            });
        }
    }

    /// Warns if the mesh survives fewer losses after all decisions of the set.
    pub(crate) fn warn_of_lost_redundancy(&self, env: &Env) {
        if let Some(before) = &self.state_before {
            // Admins can endorse a live root again, although the custodians in its proposal may have left.
            let new = self.unsent().filter(|one| match &**before {
                DocumentState::Tenant(tenant) => tenant.live_roots().all(|root| root.id != RootId::from(one.id())),
                DocumentState::Mesh(_) => true,
            });
            lost_redundancy::warn(env, before, &Vec::from_iter(new.filter_map(|one| one.body())));
        }
    }

    /// Passes warnings to the user and to scripts.
    pub(super) fn warn(&mut self, env: &Env, warnings: Vec<Warning>) {
        for same in warnings.chunk_by(|one, next| discriminant(one) == discriminant(next)) {
            let more = (same.len() > MAX_SHOWN)
                .then(|| format!("{} of this kind", count(same.len() - MAX_SHOWN, "more warning")));
            for message in same.iter().take(MAX_SHOWN).map(|warning| printable(&warning.to_string())).chain(more) {
                match (self.is_left_to_command)(&same[0]) {
                    true => env.note_warning(kind_of(&same[0]), message),
                    false => env.warn(kind_of(&same[0]), message),
                }
            }
        }
        self.warnings.extend(warnings);
    }
}

fn kind_of(warning: &Warning) -> WarningKind {
    match warning {
        Warning::Bypass { .. }
        | Warning::Completes { .. }
        | Warning::EscapesForbid(_)
        | Warning::ForbidRemoved { .. }
        | Warning::ForeignCertificate { .. }
        | Warning::LoanStays { .. }
        | Warning::OthersMayGet { .. }
        | Warning::PolicyReadsNames { .. }
        | Warning::PreviousOwnerKeepsKey { .. }
        | Warning::SignatureRevives { .. }
        | Warning::TokenRule { .. } => WarningKind::WiderAccess,
        Warning::OwnerIsActive { .. } | Warning::KeyInUseAgain { .. } => WarningKind::LossOfKeys,
        Warning::Rival { .. } | Warning::Abandoned { .. } | Warning::Predates { .. } => WarningKind::Conflict,
        _ => WarningKind::LostAccess,
    }
}
