//! Keeps a tenant in a file: `keymesh apply` and `keymesh export`.
//!
//! [`format`] is the syntax. The file and the tenant both become a [`setup::Setup`], and [`difference`] compares the two. [`draft`]
//! turns the differences into one change, whose effects a user can review. Admins and proposers sign that change ([`together`]).
//! Other signers, and all below level 6, take each step as its own command would ([`singly`], [`batch`]). So a file gives no
//! further right.

mod batch;
mod comparison;
mod difference;
mod draft;
mod export;
mod format;
mod operation;
mod origins;
mod proposals;
mod read;
mod report;
mod setup;
mod singly;
mod team_files;
mod together;

use std::path::Path;

use keymesh_advisor::assessment::{Assessment, Case};
use keymesh_advisor::effects::Warning;
use keymesh_advisor::proposal::list::file_of;

use self::comparison::Comparison;
use self::difference::Action;
pub use self::difference::Extras;
use self::draft::Obstacle;
pub use self::export::export;
use self::proposals::{Obsolete, ProposalState};
use self::read::TenantFile;
pub use self::report::{Applied, State};
use self::report::{Approvers, Review};
use crate::error::AdminError;
use crate::plan::Plan;
use crate::proposal::closed::ClosedChange;
use crate::report::outcome::SentReport;
use crate::session::change_set::BaseState as _;
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::warning::WarningKind;

/// The steps that bring a tenant to what a file says. Nothing is signed yet.
#[derive(Debug)]
#[must_use = "a difference changes nothing until it is applied"]
pub struct Difference {
    file: TenantFile,
    extras: Extras,
    comparison: Comparison,
    review: Review,
    is_one_change: bool,
}

/// Compares a file with the selected tenant.
///
/// # Errors
/// [`ErrorKind::Content`](crate::ErrorKind::Content) with the line of a fault in the file.
pub fn compare(env: &Env, path: &Path, extras: Extras) -> Result<Difference, AdminError> {
    let file = read::file(path)?;
    let comparison = Comparison::read(env, &file, extras)?;
    Difference::of(env, file, extras, comparison)
}

impl Difference {
    fn of(env: &Env, file: TenantFile, extras: Extras, comparison: Comparison) -> Result<Self, AdminError> {
        let (signer, present) = (env.signer()?.principal(), &comparison.present);
        let is_one_change = comparison.is_one_change(&signer);
        let draft = comparison.draft.as_ref();
        let with_steps = draft.filter(|draft| !draft.change.steps.is_empty()).zip(present.part.whole_document());
        let has_decisions = draft.is_some_and(|draft| !draft.change.steps.is_empty() || !draft.left_out.is_empty());
        let names = principal_names(env, present.tenant());
        let case = with_steps.map(|(draft, document)| Case::of_change(document, &draft.change.steps, &names));
        let Assessment { mut warnings, effects, .. } = case.map(|case| case.assess(env.now())).unwrap_or_default();
        // The report has a line for each of these anyway.
        let is_listed = |id: &_| comparison.proposals.iter().any(|other| other.statement == *id);
        warnings.retain(|warning| match warning {
            Warning::Rival { proposal, .. } => !is_listed(proposal),
            other => !matches!(other, Warning::FleetWithoutPolicy { .. }),
        });
        if let Some((_, document)) = with_steps {
            let closed = ClosedChange::of_author(document, &signer, &names, env.now()).into_iter();
            closed
                .filter(|one| file_of(document, &one.statement) == comparison.scope)
                .for_each(|one| env.warn(WarningKind::Conflict, one));
        }
        let review = Review {
            change: None,
            warnings,
            effects,
            obsolete: comparison.obsolete(env, &signer),
            prunes: extras == Extras::Prune,
            effects_hidden: draft.is_none() && comparison.steps.iter().any(|step| step.operation().is_some()),
            not_in_effects: draft.into_iter().flat_map(|draft| draft.left_out.keys().cloned()).collect(),
            approvers: (is_one_change && has_decisions).then(|| Approvers::of(present.tenant())),
            revokes_at_once: comparison.revokes_at_once(&signer),
            could_propose: !present.tenant().admins().contains_key(&signer) && !is_one_change,
        };
        Ok(Self { file, extras, comparison, review, is_one_change })
    }

    /// Returns an error if the tenant's level would let only a part of the file pass.
    #[doc(hidden)]
    pub fn ensure_applicable(&self) -> Result<(), AdminError> {
        crate::session::level_gate::ensure_administered(self.comparison.present.tenant())
    }

    /// Returns true if [`Difference::apply`] would try to change something.
    pub fn has_operations(&self) -> bool {
        self.comparison.steps.iter().any(|step| step.operation().is_some())
            || self.comparison.has_replaced_proposals()
            || !self.review.obsolete.is_empty()
    }

    /// Describes the steps without carrying them out.
    pub fn describe(&self) -> Applied {
        let Comparison { present, steps, draft, proposals, .. } = &self.comparison;
        let entry = |step: &difference::Step| match draft.as_ref().and_then(|draft| draft.left_out.get(&step.subject)) {
            Some(Obstacle::Invalid(error)) if self.is_one_change => report::planned(step).ended(State::Blocked, error),
            _ => report::planned(step),
        };
        // With a step that is left out or cannot be taken, `apply` signs another change.
        let is_whole = steps.iter().all(|step| matches!(step.action, Action::Run(_) | Action::Keep(_)));
        let whole =
            draft.as_ref().filter(|draft| is_whole && draft.left_out.is_empty() && draft.missing_keys.is_empty());
        let change = whole.map(|draft| draft.change.clone()).filter(|change| !change.steps.is_empty());
        Applied::new(present.tenant().name(), steps.iter().map(entry).collect())
            .with(Review { change, ..self.review.clone() }, proposals.clone())
    }

    /// Carries out the steps. `agree` can refuse the plan of the change, and that of each step that is taken alone.
    pub fn apply(self, env: &Env, mut agree: impl FnMut(&mut Plan<SentReport>) -> Result<(), AdminError>) -> Applied {
        let (tenant, mut review) = (self.comparison.present.tenant().name().clone(), self.review.clone());
        let (entries, proposals) = if self.is_one_change {
            together::apply(env, self, &mut agree)
        } else {
            let Comparison { present, steps, mut proposals, .. } = self.comparison;
            // Revocations come first, because a withdrawal waits for a block.
            let entries = singly::apply(env, &steps, &mut agree);
            match proposals::withdraw(env, &present.part, &proposals) {
                Ok(withdrawn) => {
                    proposals.retain(|proposal| proposal.state != ProposalState::Replaced);
                    proposals.extend(withdrawn);
                }
                Err(error) => {
                    env.warn(WarningKind::Conflict, format_args!("cannot withdraw your earlier change: {error}"))
                }
            }
            (entries, proposals)
        };
        if let Err(error) = review.obsolete.send(env) {
            env.warn(
                WarningKind::Conflict,
                format_args!("cannot tell approvers which proposals are obsolete: {error}"),
            );
            review.obsolete = Obsolete::default();
        }
        Applied::new(&tenant, entries).with(review, proposals)
    }
}

#[cfg(test)]
mod tests;
