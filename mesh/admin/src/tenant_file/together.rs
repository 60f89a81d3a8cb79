//! Proposes the steps of a file as one change.
//!
//! Each round compares the file with the tenant again, and does the next thing that is due: it creates the keys that clients need,
//! withdraws the signer's earlier changes, or proposes the change. A change names ids, so it needs the results of the others.

use std::collections::{BTreeMap, BTreeSet};

use super::comparison::Comparison;
use super::difference::{Direction, Step};
use super::draft::{Draft, Obstacle};
use super::proposals::{self, OtherProposal};
use super::report::{self, Entry, State};
use super::singly::{self, Agree, NOT_TRIED};
use super::{Difference, origins};
use crate::client::declared;
use crate::error::{AdminError, ErrorKind};
use crate::plan;
use crate::report::outcome::{SentReport, StatementStatus};
use crate::session::change_set::{BaseState as _, ChangeSet};
use crate::session::connect::NodeSelection;
use crate::session::env::Env;

/// The number of rounds. Two create keys and withdraw, and a change is proposed again if another one was faster.
const ROUNDS: usize = 5;

/// The results of the steps, by their subjects.
type Entries = BTreeMap<String, Entry>;

/// Creates the new namespaces and keyrings, and proposes the rest. Returns the result of each step, and the other proposals.
pub(super) fn apply(env: &Env, difference: Difference, agree: Agree<'_>) -> (Vec<Entry>, Vec<OtherProposal>) {
    let Difference { file, extras, mut comparison, .. } = difference;
    let shown: Vec<(String, Entry)> =
        comparison.steps.iter().map(|step| (step.subject.clone(), report::planned(step))).collect();
    let creations: Vec<&Step> = comparison.steps.iter().filter(|step| is_creation(step)).collect();
    let subjects = creations.iter().map(|step| step.subject.clone());
    let mut created: Entries = subjects.zip(singly::apply(env, creations.iter().copied(), &mut *agree)).collect();
    let mut run = Run {
        env,
        agree,
        agreed: comparison
            .steps
            .iter()
            .filter(|step| step.operation().is_some())
            .map(|step| step.subject.clone())
            .collect(),
        has_created_keys: false,
        refused_keys: BTreeMap::new(),
        withdrawn: Vec::new(),
    };
    let mut rounds = || -> Result<Entries, AdminError> {
        if created.values().any(|entry| entry.state() == State::Failed) {
            return Err(AdminError::usage(NOT_TRIED));
        }
        for round in 0..ROUNDS {
            if round > 0 || !created.is_empty() {
                comparison = Comparison::read(env, &file, extras)?;
            }
            if let Some(entries) = run.round(&mut comparison)? {
                return Ok(entries);
            }
        }
        Err(AdminError::new(ErrorKind::Overtaken, "other commands keep changing the same objects")
            .hint("repeat this one"))
    };
    let mut result = rounds();
    let finish = |(subject, planned): (String, Entry)| match (created.remove(&subject), &mut result) {
        (Some(entry), _) => entry,
        (None, _) if planned.state() != State::Differs => planned,
        (None, Ok(entries)) => match entries.get(&subject) {
            Some(entry) => planned.like(entry),
            None => planned.ended(State::InEffect, "another command made this change"),
        },
        (None, Err(error)) => planned.ended(State::Failed, error),
    };
    let entries = shown.into_iter().map(finish).collect();
    let is_withdrawn = |one: &OtherProposal| run.withdrawn.iter().any(|gone| gone.statement == one.statement);
    comparison.proposals.retain(|one| !is_withdrawn(one));
    (entries, [run.withdrawn, comparison.proposals].concat())
}

fn is_creation(step: &Step) -> bool {
    step.operation().is_some_and(|operation| operation.created().is_some())
}

struct Run<'a> {
    env: &'a Env,
    agree: Agree<'a>,
    /// The subjects of the steps that the user has seen.
    agreed: BTreeSet<String>,
    has_created_keys: bool,
    /// The keyrings in which the keys for clients could not be created, with the reason.
    refused_keys: BTreeMap<String, AdminError>,
    withdrawn: Vec<OtherProposal>,
}

impl Run<'_> {
    /// Does the next thing that is due. Returns the results if that was the last one.
    fn round(&mut self, comparison: &mut Comparison) -> Result<Option<Entries>, AdminError> {
        let env = self.env;
        let is_new = |step: &&Step| step.operation().is_some() && !self.agreed.contains(&step.subject);
        if let Some(Step { subject, .. }) = comparison.steps.iter().find(is_new) {
            let what = format!("{subject} changed while this command ran, so nothing was proposed");
            return Err(AdminError::new(ErrorKind::Overtaken, what).hint("repeat it"));
        }
        let missing_keys = comparison.draft.as_ref().map(|draft| draft.missing_keys.clone()).unwrap_or_default();
        if !missing_keys.is_empty() && !std::mem::replace(&mut self.has_created_keys, true) {
            for (keyring, names) in &missing_keys {
                // Another run may have created them, which the next round shows.
                if let Err(error) = declared::create_keys(env, keyring, names).and_then(|plan| plan.apply(env)) {
                    self.refused_keys.insert(keyring.clone(), error);
                }
            }
            return Ok(None);
        }
        let (mut entries, draft) = self.possible(comparison, &missing_keys)?;
        comparison.find_proposals(env, &draft.change)?;
        if comparison.has_replaced_proposals() {
            self.withdrawn.extend(proposals::withdraw(env, &comparison.present.part, &comparison.proposals)?);
            return Ok(None);
        }
        let sent = propose(env, comparison, &draft, self.agree)?;
        if sent.statements.iter().any(|proposal| proposal.status == StatementStatus::Void) {
            return Ok(None);
        }
        for step in comparison.steps.iter().filter(|step| step.operation().is_some()) {
            entries.entry(step.subject.clone()).or_insert_with(|| report::planned(step).sent(sent.clone()));
        }
        Ok(Some(entries))
    }

    /// Returns the results of the steps that have to wait, and the change for the others. If any step waits, so do all removals.
    fn possible(
        &self,
        comparison: &mut Comparison,
        missing_keys: &BTreeMap<String, BTreeSet<String>>,
    ) -> Result<(Entries, Draft), AdminError> {
        let hidden = || AdminError::new(ErrorKind::Hidden, "your roles no longer show the whole tenant");
        let mut draft = comparison.draft.take().ok_or_else(hidden)?;
        let mut entries = Entries::new();
        for step in &comparison.steps {
            let entry = report::planned(step);
            let keyring = step.operation().and_then(|operation| operation.keyring_of_client());
            let entry =
                match (draft.left_out.remove(&step.subject), keyring.filter(|path| missing_keys.contains_key(*path))) {
                    (Some(Obstacle::Invalid(error)), _) => {
                        return Ok((failed(&comparison.steps, step, &error), draft.emptied()));
                    }
                    (Some(Obstacle::NoPlace(path)), _) => {
                        entry.ended(State::WaitsForAdmins, format!("{path} does not exist yet"))
                    }
                    (_, Some(keyring)) => match self.refused_keys.get(keyring) {
                        Some(error) if error.kind == ErrorKind::NotEntitled => {
                            entry.ended(State::WaitsForAdmins, format!("its keys do not exist yet: {}", error.message))
                        }
                        Some(error) => return Ok((failed(&comparison.steps, step, error), draft.emptied())),
                        None => entry.ended(
                            State::Blocked,
                            "its keys are not usable; register it once with `keymesh client add`",
                        ),
                    },
                    _ if is_creation(step) => entry.ended(State::WaitsForAdmins, "it does not exist yet"),
                    _ if step.operation().is_some() => continue,
                    _ => entry,
                };
            entries.insert(step.subject.clone(), entry);
        }
        let rest = entries.values().map(Entry::state).fold(State::InEffect, State::max);
        if rest == State::InEffect {
            return Ok((entries, draft));
        }
        let removals = comparison.steps.iter().filter(|step| step.direction == Direction::Remove);
        entries.extend(removals.map(|step| (step.subject.clone(), singly::held_back(step, rest))));
        let others: Vec<&Step> = comparison.steps.iter().filter(|step| !entries.contains_key(&step.subject)).collect();
        let draft = Draft::of(&mut comparison.present, &others, self.env.signer()?.principal(), self.env.now());
        Ok((entries, draft.ok_or_else(hidden)?))
    }
}

/// Returns the results if one step is invalid. The others are not proposed, because it may have been meant to limit them.
fn failed(steps: &[Step], invalid: &Step, error: &AdminError) -> Entries {
    let entry = |step: &Step| match step.subject == invalid.subject {
        true => report::planned(step).ended(State::Failed, error),
        false => report::planned(step).ended(State::Failed, NOT_TRIED),
    };
    steps.iter().map(|step| (step.subject.clone(), entry(step))).collect()
}

/// Proposes a change, or endorses an equal one.
fn propose(env: &Env, comparison: &Comparison, draft: &Draft, agree: Agree<'_>) -> Result<SentReport, AdminError> {
    let part = &comparison.present.part;
    let Some(held) = part.fetched().filter(|_| !draft.change.steps.is_empty()) else {
        return Ok(SentReport::default());
    };
    let mut changes = ChangeSet::on(held.clone(), part.doors().to_vec(), env.signer()?);
    changes.add_change(env, &draft.change, comparison.scope)?;
    let mut plan = plan::Draft::of(env, changes).send(NodeSelection::All, |_, sent| sent.report());
    let sent = agree(&mut plan).and_then(|()| plan.apply(env))?;
    if let Some((proposal, file)) = sent.statements.first().zip(comparison.partial_file.as_ref()) {
        origins::note(env, proposal.statement, file);
    }
    Ok(sent)
}
