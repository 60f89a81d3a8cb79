//! What a decision does. Authors, approvers, the console and scripts all get their warnings and effects from here.
//!
//! [`history`] compares the decisions with other statements, [`state`] with the tenant as it is, and [`effects`](crate::effects)
//! with the tenant as it would be. To add a warning, add a variant to [`Warning`], and return it in one of these.

mod history;
mod state;

use std::sync::{Arc, Mutex, PoisonError};

use keymesh_mesh::state::{Document, DocumentState};
use keymesh_wire::body::{Body, Issuer, KeyState};
use keymesh_wire::ids::StatementId;
use keymesh_wire::kinds::EndorsementRule;
use keymesh_wire::time::WallTime;

pub use self::state::expected_facts;
use crate::effects::{Effects, Preview, Warning, policies_that_read, without_preview};
use crate::names::Names;
use crate::partial_state::PartialState;
use crate::policy::permits;
use crate::proposal::fate::{Fate, Fates};
use crate::proposal::list::{Proposal, decisions_of};
use crate::views::Views;

/// Everything that admins should know before they sign.
#[derive(Debug, Clone, Default)]
pub struct Assessment {
    /// The warnings that the effects do not contain.
    pub warnings: Vec<Warning>,
    /// Absent if only a part of the tenant was read, and for single decisions that lock no machine out.
    pub effects: Option<Effects>,
}

impl Assessment {
    /// Returns all warnings, including the losses of keys.
    pub fn all_warnings(&self) -> Vec<Warning> {
        self.warnings.iter().cloned().chain(self.effects.iter().flat_map(Effects::all_warnings)).collect()
    }
}

/// Decisions, with all that their assessment needs from the document. The rest can take seconds, so nodes do it on another thread.
#[derive(Debug)]
pub struct Case {
    decisions: Vec<Body>,
    state: Arc<DocumentState>,
    of_history: Vec<Warning>,
    preview: Option<Preview>,
    views: Arc<Mutex<Views>>,
}

impl Case {
    /// Prepares a single decision that is not signed yet.
    pub fn of_decision(document: &Document, decision: &Body, names: &Names) -> Self {
        let has_effects = document.tenant().is_some_and(|tenant| can_lock_out(decision, tenant));
        Self::new(&Fates::of(document), &[decision], names).previewed_in(has_effects.then_some(document))
    }

    /// Prepares a change that is not signed yet.
    pub fn of_change(document: &Document, steps: &[Body], names: &Names) -> Self {
        Self::new(&Fates::of(document), &Vec::from_iter(steps), names).previewed_in(Some(document))
    }

    /// Prepares a proposal or a decision in effect.
    pub fn of_proposal(fates: &Fates<'_>, id: &StatementId, names: &Names) -> Self {
        let (document, case) = (fates.document, Self::without_effects(fates, id, names));
        let decisions = &case.decisions;
        let has_effects = !document.steps_of(id).is_empty()
            || document.tenant().is_some_and(|tenant| decisions.iter().any(|body| can_lock_out(body, tenant)));
        // A preview signs the decisions again, so it would beat what an outdated proposal loses to.
        case.previewed_in((has_effects && fates.fate(id).can_act()).then_some(document))
    }

    /// Like [`Case::of_proposal`], but no machine is tried with any key.
    pub(crate) fn without_effects(fates: &Fates<'_>, id: &StatementId, names: &Names) -> Self {
        let mut case = Self::new(fates, &decisions_of(fates.document, id), names);
        if !matches!(fates.fate(id), Fate::Outdated(_)) {
            case.of_history
                .splice(..0, history::of_later_decision(fates, id).into_iter().chain(history::of_need(fates, id)));
        }
        case
    }

    /// Prepares decisions in a tenant that was read in part.
    pub fn in_part(tenant: &PartialState, decisions: Vec<Body>) -> Self {
        let state = Arc::new(DocumentState::Tenant(tenant.assume_loaded().clone()));
        Self { decisions, state, of_history: Vec::new(), preview: None, views: Arc::default() }
    }

    fn new(fates: &Fates<'_>, decisions: &[&Body], names: &Names) -> Self {
        Self {
            decisions: decisions.iter().copied().cloned().collect(),
            state: fates.document.state().clone(),
            of_history: history::of_decisions(fates, decisions, names),
            preview: None,
            views: fates.views.clone(),
        }
    }

    fn previewed_in(mut self, document: Option<&Document>) -> Self {
        self.preview = document.and_then(|document| Preview::of(document, self.decisions.clone()));
        // The effects find closed fleets with all steps applied.
        self.of_history.retain(|warning| self.preview.is_none() || !matches!(warning, Warning::FleetClosed { .. }));
        self
    }

    /// Assesses the decisions at the time `now`, or at the time of the last block if that is later.
    pub fn assess(self, now: WallTime) -> Assessment {
        let Self { decisions, state, of_history: mut warnings, preview, views } = self;
        let views = &mut *views.lock().unwrap_or_else(PoisonError::into_inner);
        let DocumentState::Tenant(tenant) = &*state else { return Assessment { warnings, effects: None } };
        let now = now.max(tenant.last_block);
        warnings.extend(state::warnings(&state, tenant, &decisions, now, views));
        let effects = preview.and_then(|preview| preview.effects(now, views));
        if effects.is_none() {
            warnings.extend(decisions.iter().flat_map(|decision| without_preview(tenant, decision)));
        }
        Assessment { warnings, effects }
    }
}

/// Returns true if the author of a statement gets an assessment. A rename needs no endorsement in some tenants, but does the same there.
pub fn is_assessed(body: &Body) -> bool {
    body.endorsement_rule() != EndorsementRule::Single || matches!(body, Body::Rename(_))
}

/// Returns true if a tenant's overview, with the key that a decision names, shows all that the decision does.
pub fn follows_from_part(decision: &Body, tenant: &PartialState) -> bool {
    let has_owner = |key| tenant.key(key).is_some_and(|key| key.owner.is_some());
    !can_lock_out(decision, tenant)
        && !matches!(decision, Body::SetKeyState(new) if new.state == KeyState::Destroyed && has_owner(&new.key))
}

/// Returns true if a waiting proposal is outdated, or has a warning that only the whole document shows.
pub fn needs_document(document: &Document) -> bool {
    let (fates, names) = (Fates::of(document), Names::default());
    Proposal::all(document).any(|proposal| {
        let warnings = || history::of_decisions(&fates, &proposal.decisions(), &names);
        // Approvers read the document for changes and fleets anyway.
        let is_routine = proposal.statement.body().is_some_and(crate::proposal::follows_from_overview);
        fates.fate(&proposal.id()).outdated().is_some()
            || is_routine && (history::of_later_decision(&fates, &proposal.id()).is_some() || !warnings().is_empty())
    })
}

/// Returns true if a single decision gets effects. They need the whole document, so denials and the permits of commands get none.
fn can_lock_out(decision: &Body, tenant: &PartialState) -> bool {
    match decision {
        Body::SetPolicy(new) => match permits::final_policies(tenant, &new.scope)[..] {
            [] => permits::has_other_rules(&new.text),
            [text] => permits::added_text(text, &new.text).is_none_or(permits::has_other_rules),
            _ => true,
        },
        Body::SetFleet(new) => tenant.whole().is_none_or(|whole| whole.fleets.contains_key(&new.name)),
        Body::Rename(new) | Body::SetName(new) => policies_that_read(tenant, new.object).next().is_some(),
        Body::AddClient(new) => tenant.client(&new.keyring, &new.name).is_some(),
        Body::SetOwner(new) => new.owner.is_some() && tenant.key(&new.key).is_some_and(|key| key.owner.is_some()),
        Body::TrustEvidence(new) => Issuer::name_in(&new.certificate).is_some_and(|name| tenant.issuer(name).is_some()),
        _ => false,
    }
}
