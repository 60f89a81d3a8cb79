//! Proposes new shares of a root, and waits for them.
//!
//! The operations sign a proposal, and the custodians do the rest among themselves.

use std::time::Duration;

use keymesh_advisor::root_options;
use keymesh_mesh::resharing::requests::unconfirmed_members;
use keymesh_mesh::state::tenant::{Root, RootCommittee, Weakening};
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, CommitteeSpec, EpochRef, Reshare};
use keymesh_wire::ids::StatementId;
use keymesh_wire::time::Millis;
use serde::Serialize;
use serde_json::json;

use super::{ensure_usable, layout_change, replace_lost};
use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan, Procedure};
use crate::report::epoch_progress::{EpochProgress, epochs_in_progress};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::report::post_quantum::loot;
use crate::rules::layout;
use crate::session::change_set::ChangeSet;
use crate::session::committee::{CommitteeText, matched};
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::session::root_lookup;
use crate::text::format::list_words;
use crate::text::names::Names;
use keymesh_advisor::situation::{Committee, Goal, Situation};

/// A committee, and how long to wait for its new shares.
#[derive(Debug, Clone)]
pub struct Selection {
    /// The id of the root, if several are live.
    pub root: Option<String>,
    /// Counted from 1.
    pub committee: u8,
    pub wait: Option<Millis>,
}

/// Proposes new shares for the same custodians.
pub fn refresh(env: &Env, which: &Selection) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let sharing = next(tenant, which, &principal_names(env, tenant))?;
    let id = changes.add(env, &Body::RefreshShares(sharing))?;
    let span = which.wait;
    Ok(Draft::of(env, changes).then(move |env, changes| {
        let sent = changes.send(env, NodeSelection::All)?.report();
        let completed = wait(env, span, sharing, None)?;
        Ok(outcome(sent, id, sharing, None, completed.as_ref()))
    }))
}

/// Proposes new shares for other custodians. Before that, declares the custodians in `lost` permanently lost.
pub fn reshare(env: &mut Env, which: Selection, to: CommitteeText, lost: &[String]) -> Result<Procedure, AdminError> {
    let declaration = match lost.is_empty() {
        true => Procedure::Done(None),
        false => replace_lost::prepare(env, |tenant, names| next(tenant, &which, names), lost, &to)?,
    };
    let is_loss = !lost.is_empty();
    declaration.and_then(env, move |env, pending| match pending {
        Some(outcome) => Ok(Procedure::Done(outcome)),
        None => Procedure::from(move_shares(env, &which, &to)?).on_end(env, move |env, moved| match moved {
            // The declaration also unblocks an earlier change, which custodians may complete before they see this one.
            Err(error) if error.kind == ErrorKind::Overtaken && is_loss => Ok(move_shares(env, &which, &to)?.into()),
            moved => moved.map(Procedure::Done),
        }),
    })
}

fn move_shares(env: &Env, which: &Selection, to: &CommitteeText) -> Result<Plan, AdminError> {
    let changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    let names = principal_names(env, tenant);
    let sharing = next(tenant, which, &names)?;
    let root = &tenant.roots[&sharing.root];
    let spec = matched(&changes.held.document, root, sharing.committee, to.resolve(tenant, &names)?);
    let specs = specs_after(root, sharing.committee, &spec);
    let committees: Vec<Committee> = specs.iter().map(|spec| Committee::in_tenant(spec, tenant, &names)).collect();
    layout::check(&specs, &committees, &tenant.accepted_providers)?;
    let mut warnings = super::warnings(&committees);
    let phrase = committees[usize::from(sharing.committee)].phrase();
    let committee = &root.committees[usize::from(sharing.committee)];
    let is_moving = epochs_in_progress(&changes.held.document, tenant, root.id, &names, env.now())
        .iter()
        .any(|change| change.sharing.committee == sharing.committee);
    let span = which.wait;
    if committee.spec == spec && !is_moving {
        let current = EpochRef { epoch: committee.epoch, ..sharing };
        let options = root_options::of(tenant, root, sharing.committee.into());
        return Ok(Draft::with(()).then(move |env, ()| {
            wait(env, span, current, None)?;
            Ok(unchanged(current, &phrase, &options, &warnings))
        }));
    }
    ensure_usable(tenant, &names, spec.members.iter())?;
    let plan = propose(env, changes, Reshare { sharing, spec: spec.clone(), recovery: None })?;
    Ok(plan.and_then(move |env, proposed| {
        let completed = wait(env, span, sharing, Some(&spec))?;
        warnings.extend(proposed.warnings);
        Ok(outcome(proposed.sent, proposed.change, sharing, Some((&phrase, &warnings)), completed.as_ref()))
    }))
}

/// A reshare that was sent.
#[derive(Debug)]
pub struct ProposedReshare {
    pub change: StatementId,
    pub sent: SentReport,
    /// The ways in which it weakens the root.
    pub warnings: Vec<String>,
}

/// Proposes or endorses a reshare to a valid layout. The plan shows how that weakens the root.
pub fn propose(env: &Env, mut changes: ChangeSet, reshare: Reshare) -> Result<Plan<ProposedReshare>, AdminError> {
    let (tenant, Reshare { sharing, spec, .. }) = (changes.held.tenant(), &reshare);
    let root = &tenant.roots[&sharing.root];
    let layout = layout_change::compare(tenant, root, &specs_after(root, sharing.committee, spec));
    let weakening = weakening(&changes.held.document, root, sharing.committee, spec);
    let impact = weakening.iter().map(|weakening| format!("WARNING: {weakening}.")).collect();
    let warnings = layout_change::warnings(Some(&layout)).into_iter().chain(weakening).collect();
    let change = changes.add(env, &Body::ReshareRoot(reshare))?;
    let draft = Draft::of(env, changes).layout(&layout).warn(impact);
    Ok(draft.send(NodeSelection::All, move |_, sent| ProposedReshare { change, sent: sent.report(), warnings }))
}

/// Returns the committees of a root after one of them has changed.
fn specs_after(root: &Root, committee: u8, new: &CommitteeSpec) -> Vec<CommitteeSpec> {
    let mut specs = root.specs();
    specs[usize::from(committee)] = new.clone();
    specs
}

/// Describes how a new committee would lower the protection of existing keys against quantum computers.
pub(super) fn weakening(document: &Document, root: &Root, committee: u8, new: &CommitteeSpec) -> Option<String> {
    let fewer = document.tenant()?.weakening(root, committee, new);
    let fewer = fewer.map(|Weakening { before, after }| format!("{}, instead of {before}", loot(after)));
    let providers = document.providers_gaining_set_secrets(root, committee, new);
    let providers =
        providers.into_iter().map(|provider| format!("the disks of present and former nodes at {provider}"));
    let ways: Vec<String> = fewer.into_iter().chain(providers).collect();
    (!ways.is_empty()).then(|| {
        format!(
            "a later quantum computer then opens existing keys with {}, and this cannot be undone",
            ways.join(", or with ")
        )
    })
}

/// Returns the outcome of `keymesh root reshare` to the present custodians, for example because other admins ran the same
/// command.
fn unchanged(current: EpochRef, custodians: &str, options: &str, warnings: &[String]) -> ChangeOutcome {
    let EpochRef { root, epoch, .. } = current;
    let what = format!("nothing to do: since epoch {epoch}, the shares of root {root} are with {custodians}");
    let facts = json!({"change": null, "sharing": current, "to": custodians});
    ChangeOutcome::new(SentReport::default(), what)
        .facts(facts)
        .warnings(warnings)
        .line(format!("To give them new shares, run: keymesh root refresh{options}"))
}

/// Returns the outcome of `keymesh root refresh`, or of `keymesh root reshare` to `new` custodians with these warnings.
fn outcome(
    sent: SentReport,
    change: StatementId,
    sharing: EpochRef,
    new: Option<(&str, &[String])>,
    completed: Option<&CompletedEpoch>,
) -> ChangeOutcome {
    let EpochRef { root, epoch, .. } = sharing;
    let what = match new {
        None => format!("requested epoch {epoch} of root {root}: new shares for the same custodians"),
        Some((new, _)) => format!("proposed epoch {epoch} of root {root}: shares for {new}"),
    };
    let outcome = ChangeOutcome::new(sent, what).facts(json!({"change": change, "sharing": sharing}));
    let outcome = match new {
        None => outcome,
        Some((new, warnings)) => outcome.facts(json!({ "to": new })).warnings(warnings),
    };
    let progress = match completed {
        None => "`keymesh root status` shows its progress and what it waits for".to_owned(),
        Some(CompletedEpoch { epoch, custodians, .. }) => {
            format!("epoch {epoch} is complete: all {custodians} custodians have their shares")
        }
    };
    outcome.line(progress).facts(completed)
}

/// An epoch of which all custodians have their shares.
#[derive(Debug, Serialize)]
pub(super) struct CompletedEpoch {
    epoch: u32,
    waited_ms: u64,
    #[serde(skip)]
    custodians: usize,
}

/// Returns the next epoch of the selected committee of a live root.
fn next(tenant: &TenantState, which: &Selection, names: &Names) -> Result<EpochRef, AdminError> {
    let root = match &which.root {
        Some(root) => root_lookup::by_id(tenant, root, names)?,
        None => root_lookup::only(tenant, names)?,
    };
    let place = which.committee.checked_sub(1).filter(|place| usize::from(*place) < root.committees.len());
    let place = place.ok_or_else(|| {
        let (asked, have) = (which.committee, root.committees.len());
        AdminError::usage(format!("root {} has no committee {asked}; its committees are 1 to {have}", root.id))
    })?;
    let committee = &root.committees[usize::from(place)];
    if committee.frozen {
        let what = "two certificates exist for its next epoch, so more custodians are dishonest than it tolerates";
        return Err(AdminError::usage(format!("committee {} of root {} is frozen: {what}", which.committee, root.id)));
    }
    Ok(EpochRef { root: root.id, committee: place, epoch: committee.epoch + 1 })
}

/// Waits for the epoch if requested, and reports progress. `wanted` is the committee of a reshare.
///
/// # Errors
/// [`ErrorKind::TimedOut`] with what the epoch waits for; [`ErrorKind::Overtaken`] if another change became this epoch.
pub(super) fn wait(
    env: &Env,
    span: Option<Millis>,
    sharing: EpochRef,
    wanted: Option<&CommitteeSpec>,
) -> Result<Option<CompletedEpoch>, AdminError> {
    let Some(span) = span else { return Ok(None) };
    let (started, within) = (env.platform.instant(), Duration::from_millis(span.0));
    let mut last_text = String::new();
    loop {
        let read = connect::tenant_document(env, None, NodeSelection::All)?;
        let tenant = read.held.tenant();
        let committee =
            tenant.roots.get(&sharing.root).and_then(|root| root.committees.get(usize::from(sharing.committee)));
        let made = committee.filter(|committee| committee.epoch >= sharing.epoch);
        let became = |committee: &RootCommittee, wanted: &CommitteeSpec| match committee.epoch == sharing.epoch {
            true => committee.spec == *wanted,
            false => committee.specs.contains(wanted),
        };
        if let (Some(committee), Some(wanted)) = (made, wanted)
            && !became(committee, wanted)
        {
            let (epoch, root) = (sharing.epoch, sharing.root);
            let what = format!("another change took epoch {epoch} of root {root}, so this one cannot complete");
            return Err(AdminError::new(ErrorKind::Overtaken, what)
                .hint("run the same command again to request the next epoch"));
        }
        let complete = made.filter(|c| c.epoch > sharing.epoch || c.holders.len() == c.spec.members.len());
        let changed = tenant.roots.get(&sharing.root).filter(|_| wanted.is_some());
        let mut lacking = changed.map(|root| tenant.custodians_without_used_secrets(root)).unwrap_or_default();
        lacking.retain(|node| wanted.is_some_and(|wanted| wanted.members.contains(node)));
        if let Some(committee) = complete.filter(|_| lacking.is_empty()) {
            return Ok(Some(CompletedEpoch {
                epoch: committee.epoch,
                waited_ms: u64::try_from(env.platform.since(started).as_millis()).unwrap_or(u64::MAX),
                custodians: committee.spec.members.len(),
            }));
        }
        let names = principal_names(env, tenant);
        let (now, why) = match made {
            Some(_) if complete.is_some() => {
                let lacking = list_words(&names.list(&lacking));
                let why = "The secrets come from the former custodians, which must keep running until then, or from recovery \
                           holders who have shares of them";
                // A former member of another committee also waits for the secrets of that seat.
                let others = match changed.is_some_and(|root| root.committees.len() > 1) {
                    true => ". If another committee of this root is lost, recover that one, too",
                    false => "",
                };
                (
                    format!("{lacking} cannot open the keys that are protected against quantum computers"),
                    format!("{why}{others}"),
                )
            }
            Some(committee) => {
                let held = format!("{} of {}", committee.holders.len(), committee.spec.members.len());
                let why = explain_missing_shares(tenant, sharing, committee, &names);
                (format!("epoch {} is agreed on; {held} custodians have their shares", committee.epoch), why)
            }
            None => {
                let changes = epochs_in_progress(&read.held.document, tenant, sharing.root, &names, env.now());
                let change = changes.iter().find(|change| change.sharing == sharing);
                let why = change.and_then(EpochProgress::waits_for).map(|what| format!("It {what}"));
                let why = why.unwrap_or_else(|| "`keymesh root status` shows its progress".to_owned());
                (change.map_or_else(|| "no custodian has started yet".to_owned(), EpochProgress::describe), why)
            }
        };
        if now != last_text {
            env.waiting(&now);
        }
        last_text = now;
        if env.platform.since(started) >= within {
            let (epoch, root, seconds) = (sharing.epoch, sharing.root, within.as_secs());
            let what = format!("epoch {epoch} of root {root} is not complete: {last_text}, after {seconds} s. {why}");
            return Err(AdminError::new(ErrorKind::TimedOut, what));
        }
        env.platform.sleep(Duration::from_millis(100));
    }
}

/// Explains why some custodians do not have their shares of the present epoch.
fn explain_missing_shares(tenant: &TenantState, sharing: EpochRef, committee: &RootCommittee, names: &Names) -> String {
    let awaited = unconfirmed_members(tenant, committee);
    let missing = committee.spec.members.iter().filter(|member| !committee.holders.contains(*member));
    let leaving = missing.filter(|member| !awaited.contains(*member)).copied().collect();
    let goal = Goal::Replace { root: sharing.root, place: sharing.committee.into(), leaving: &leaving };
    if let Some(next) = Situation::of_document(tenant, names, |_| false).next(goal).filter(|_| !leaving.is_empty()) {
        return format!("Custodians take no share if they are fenced or have left the tenant; {}", next.words(""));
    }
    let awaited = list_words(&names.sorted(&awaited));
    format!(
        "It waits for {awaited} to take the new share, which happens automatically once {awaited} runs. Until then, the \
         others also keep their old shares"
    )
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::RootId;

    use super::*;
    use crate::report::outcome::StatementStatus;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    #[test]
    fn changes_of_shares() {
        let sharing = EpochRef { root: RootId::from_bytes([2; 32]), committee: 0, epoch: 2 };
        let change = StatementId::from_bytes([5; 32]);
        let refreshed = sent("refresh-shares", StatementStatus::Effective);
        let completed = CompletedEpoch { epoch: 2, waited_ms: 1500, custodians: 5 };
        assert_matches("root-refresh", &outcome(refreshed, change, sharing, None, Some(&completed)));
        let warnings = ["the loss of aws/a alone keeps revocations pending".to_owned()];
        let reshared = sent("reshare-root", StatementStatus::Waits { have: 1, required: 2 });
        let new = Some(("2 of 3 at aws, azure and gcp", &warnings[..]));
        assert_matches("root-reshare", &outcome(reshared, change, sharing, new, None));
        assert_matches("root-reshare-unchanged", &unchanged(sharing, "2 of 3 at aws, azure and gcp", "", &warnings));
    }
}
