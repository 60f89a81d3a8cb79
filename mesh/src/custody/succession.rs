//! Succession: what a custodian does with the reports of a fleet's machines (`docs/reference/succession.md`).
//!
//! A member that has another machine's disk repeats a *claim*. Each custodian examines it on its own replica (I5), and counts
//! for how long it has heard nothing of the owner. Once enough custodians are ready, they vote, and a block transfers the key.
//!
//! | question | module |
//! |---|---|
//! | Could the rule give this key to this machine? | `claim` |
//! | Who has asked, and when did each member last report? | `sightings` |
//! | Have enough custodians answered? | `tally` |
//! | What does a request show about the use of its key? | `usage` |

mod claim;
mod sightings;
mod tally;
mod usage;

use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::{SignedMark, Transfer};
use keymesh_wire::disks::{self, Awaited, Content, DiskAnswer, DiskReport, Wish};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::KeyId;
use keymesh_wire::reason::Reason;
use keymesh_wire::time::Now;

pub use self::claim::{ExaminedClaim, Obstacle, examine, member};
pub use self::sightings::Sightings;
pub use self::tally::ReportTally;
pub use self::usage::observe;
use super::memory::CustodianMemory;
use super::message::{RefusalCode, Verdict};
use super::partial::{fresh, refusal};
use super::voting::{Vote, note_facts};
use crate::state::authority::Rule;
use crate::state::tenant::{Claim, Key, TenantState};
use crate::view::{View, releasable};

/// A node's next step after a report.
#[derive(Debug)]
pub enum Reaction {
    /// Send this verdict. [`Verdict::Voted`] confirms a presence, or that the custodian is ready to vote for a claim.
    Answer(Verdict),
    /// Pass these reports of need to the core, and then send the verdict.
    Report(Vec<Vote>, Verdict),
    /// Write the record, and then cast the vote.
    Vote(Box<Transfer>, Box<AuditRecord>),
}

/// Notes a report. A custodian votes for a claim only if `may_vote`, which the forwarding node sets once enough are ready.
pub fn react(
    memory: &CustodianMemory,
    view: &View,
    report: &Verified<DiskReport>,
    may_vote: bool,
    now: Now,
) -> Reaction {
    let no = |hint: Option<Reason>| Verdict::No(refusal(RefusalCode::NotReady, hint.map_or("", Reason::code)));
    let Ok(state) = tenant_of(view, report, now) else { return Reaction::Answer(no(None)) };
    let (is_member, sightings) = (member(state, &report.agent).is_some(), &mut memory.lock().sightings);
    if is_member {
        sightings.note_contact(state.tenant, report.agent, now);
    }
    if report.claim().is_none() {
        return Reaction::Answer(if is_member { Verdict::Voted } else { no(None) });
    }
    let applicant = sightings.applicant(state.tenant, &report.agent, now.boot).cloned();
    let Some(claim) = examine(state, report, applicant.as_ref(), now.wall) else { return Reaction::Answer(no(None)) };
    let serves = view.counts(state, &view.me) && !view.fenced.contains(&state.tenant);
    let transfer = claim.transfer.as_ref().ok().filter(|_| serves && claim.wish == Wish::Own);
    sightings.note_claim(report, &claim.successor.instance, transfer, now);
    if claim.has_proof && !claim.key.unopposed_destructions().is_empty() {
        let needs = claim.key.unopposed_destructions().iter().copied().map(Vote::Need);
        return Reaction::Report(needs.collect(), no(Some(Reason::AwaitsAdmins)));
    }
    let period = claim.successor.fleet().and_then(|fleet| state.inheritance.get(fleet));
    let Some((transfer, period)) = transfer.zip(period) else {
        return Reaction::Answer(no(Some(Reason::AwaitsAdmins)));
    };
    // A new agent gets all keys of its machine, so it has to have all disks.
    let keys: Vec<KeyId> = match transfer.replaces_agent() {
        true => state.owned_keys().filter(|(_, owner)| **owner == transfer.to.machine).map(|(key, _)| key).collect(),
        false => vec![transfer.key],
    };
    let silences: Option<Vec<_>> =
        keys.iter().map(|key| sightings.silence(state.tenant, report.agent, *key, now.boot)).collect();
    match silences.and_then(|silences| silences.into_iter().min()) {
        None => Reaction::Answer(no(Some(Reason::AwaitsAdmins))),
        Some(silence) if silence < *period => Reaction::Answer(no(Some(Reason::AwaitsSilence))),
        Some(_) if !may_vote => Reaction::Answer(Verdict::Voted),
        Some(_) => {
            let mut record = AuditRecord::new(AuditKind::Transfer, Outcome::Allowed, now.wall, view.me, report.request);
            (record.tenant, record.asker) = (Some(state.tenant), Some(report.agent));
            (record.key, record.keyring) = (Some(transfer.key), Some(claim.key.keyring));
            note_facts(&mut record, &claim.successor);
            record.launched_by = Some(claim.successor.launched_by.clone());
            record.reason =
                Some(format!("takes over from {}, agent {}", transfer.from.machine.instance, transfer.from.agent));
            Reaction::Vote(Box::new(transfer.clone()), Box::new(record))
        }
    }
}

/// Returns the tenant of a report.
///
/// # Errors
/// If the report is not fresh, or the node cannot act on it.
pub fn tenant_of<'v>(view: &'v View, report: &DiskReport, now: Now) -> Result<&'v TenantState, WireError> {
    fresh(view, report.issued, now).map_err(|refusal| WireError::new(refusal.code.wire(), refusal.reason))?;
    let not_served = || WireError::new(Code::NotServedHere, "this node does not serve the tenant");
    let state = view.tenant(&report.tenant).ok_or_else(not_served)?.tenant();
    let too_old = "the tenant's rules are too old for moving disks; its admins have to run `keymesh tenant upgrade`";
    state
        .has(Rule::DISKS_HAVE_SUCCESSORS)
        .then_some(state)
        .ok_or_else(|| WireError::new(Code::UpgradeRequired, too_old))
}

/// Returns what a member learns from the node's own replica. `awaited` is the custodians' answer to a claim.
pub fn answer(state: &TenantState, report: &DiskReport, awaited: Option<Awaited>) -> DiskAnswer {
    let (mut answer, machine) = (DiskAnswer::default(), member(state, &report.agent));
    answer.waits_for = awaited;
    let Some(machine) = machine else { return answer };
    answer.inherits_after = machine.facts.fleet().and_then(|fleet| state.inheritance.get(fleet)).copied();
    match &report.content {
        Content::Presence(keys) => {
            let status = |id: &KeyId| Some((*id, state.mark_of(markable(state, &machine, id)?, report.agent)));
            answer.marks = keys.iter().take(disks::MAX_KEYS).filter_map(status).collect();
        }
        Content::Claim(claim) => {
            let key = state.keys.get(&claim.key).filter(|key| awaited.is_some() || key.is_owned_by(&machine.facts));
            if key.is_some_and(|key| key.is_needed_again()) {
                answer.waits_for = Some(Awaited::Destruction);
            }
        }
        Content::Mark(_) => {}
    }
    answer
}

/// Returns a key whose disk this member may mark. Reports carry no quotes, so a copy of a confidential machine's key could sign one.
fn markable<'s>(state: &'s TenantState, machine: &Claim, key: &KeyId) -> Option<&'s Key> {
    let key = state.keys.get(key).filter(|key| key.is_owned_by(&machine.facts) && releasable(key.state))?;
    let is_revoked = state.denial_of(&machine.agent, &machine.facts.instance).is_some();
    (!is_revoked && machine.facts.confidential_kind().is_none()).then_some(key)
}

/// Returns true if a mark is newer than the one that counts.
///
/// # Errors
/// If its agent does not own the key in this tenure.
pub(crate) fn is_new_mark(state: &TenantState, signed: &SignedMark) -> Result<bool, WireError> {
    let (mark, agent) = (&signed.mark, signed.mark.agent);
    let machine = member(state, &agent).filter(|_| signed.is_authentic());
    let key = machine.and_then(|machine| markable(state, &machine, &mark.key)).ok_or_else(WireError::refused)?;
    match state.mark_of(key, agent) {
        known if known.tenure == mark.tenure => Ok(known.time < mark.time),
        _ => Err(WireError::new(Code::Stale, "the key was assigned or restored in the meantime; try again")),
    }
}

#[cfg(test)]
mod tests;
