//! Succession: what a custodian does with the reports of a fleet's machines (`docs/reference/succession.md`).
//!
//! A member that has another machine's disk repeats a *claim*. Each custodian examines it on its own replica (I5), and counts
//! for how long it has heard nothing of the owner. Once enough custodians are ready, they vote, and a block transfers the key.
//!
//! | question | module |
//! |---|---|
//! | Could the rule give this key to this machine? | `claim` |
//! | Who has asked, and when did each member last report? | `sightings` |
//! | Which machines have only a copy? | `copies` |
//! | Which machines refuse to format a disk? | `unformatted` |
//! | Have enough custodians answered? | `tally` |
//! | What does a request show about the use of its key? | `usage` |

mod claim;
mod copies;
mod sightings;
mod tally;
mod unformatted;
mod usage;

use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::{InstanceFacts, SignedMark, Transfer};
use keymesh_wire::disks::{self, Awaited, Content, DiskAnswer, DiskReport, FormatNotice, Wish};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::KeyId;
use keymesh_wire::reason::Reason;
use keymesh_wire::time::{Now, WallTime};

pub use self::claim::{ExaminedClaim, Obstacle, examine, member};
pub use self::sightings::MAX_GAP;
pub(crate) use self::sightings::Sightings;
pub use self::tally::ReportTally;
pub use self::usage::{observe, sign_of_life};
use super::memory::CustodianMemory;
use super::message::{RefusalCode, Verdict};
use super::partial::{fresh, refusal};
use super::voting::{Vote, note_facts};
use crate::release::Attestation;
use crate::state::authority::Rule;
use crate::state::tenant::{Claim, Key, TenantState};
use crate::view::{View, releasable};

/// A node's next step after a report.
#[derive(Debug)]
pub(crate) enum Reaction {
    /// Send this verdict. [`Verdict::Voted`] confirms a presence, or that the custodian is ready to vote for a claim.
    Answer(Verdict),
    /// Pass these reports of need to the core, and then send the verdict.
    Report(Vec<Vote>, Verdict),
    /// Write the record, and then cast the vote.
    Vote(Box<Transfer>, Box<AuditRecord>),
}

/// Notes a report. A custodian votes for a claim only if `may_vote`, which the forwarding node sets once enough are ready.
pub(crate) fn react(
    memory: &CustodianMemory,
    view: &View,
    report: &Verified<DiskReport>,
    may_vote: bool,
    now: Now,
) -> Reaction {
    let Ok(state) = tenant_of(view, report, now) else { return Reaction::Answer(no(None)) };
    let (machine, sightings) = (member(state, &report.agent), &mut memory.lock().sightings);
    let applicant = sightings.applicant(state.tenant, &report.agent, now.boot).cloned();
    if let Some(machine) = &machine {
        note_member(sightings, state, &machine.facts, report, now);
    }
    let notice = format_notice(state, report);
    if let Some(notice) = notice {
        sightings.note_format_notice(report, notice, now.boot);
    }
    let reaction = match examine(state, report, applicant.as_ref(), now.wall) {
        Some(claim) => react_to_claim(sightings, (view, state), (report, &claim), may_vote, now),
        None if notice.is_some() || machine.is_some() && report.claim().is_none() => Reaction::Answer(Verdict::Voted),
        None => Reaction::Answer(no(None)),
    };
    let (facts, asked) = (machine.as_ref().map(|machine| &machine.facts).or(applicant.as_ref()), report.claim());
    let needs = facts.map(|facts| usage::needs(state, (&report.agent, &facts.instance), asked.map(|claim| claim.key)));
    match (needs.filter(|needs| !needs.is_empty()), reaction) {
        (None, reaction) => reaction,
        (Some(needs), Reaction::Answer(verdict)) => Reaction::Report(needs, verdict),
        // The next claim gets the vote.
        (Some(needs), _) => Reaction::Report(needs, no(Some(Reason::AwaitsSilence))),
    }
}

/// Returns the notice in a report, if it is from an enrolled machine that is not revoked.
pub fn format_notice(state: &TenantState, report: &DiskReport) -> Option<FormatNotice> {
    FormatNotice::of(report).filter(|_| unformatted::instance(state, &report.agent).is_some())
}

fn no(hint: Option<Reason>) -> Verdict {
    Verdict::No(refusal(RefusalCode::NotReady, hint.map_or("", Reason::code)))
}

/// Notes that a member runs, and which disks it has.
fn note_member(sightings: &mut Sightings, state: &TenantState, facts: &InstanceFacts, report: &DiskReport, now: Now) {
    sightings.note_contact(state.tenant, report.agent, now);
    let Content::Presence(keys) = &report.content else { return };
    for (id, key) in keys.iter().filter_map(|id| Some((*id, state.keys.get(id)?))) {
        if key.is_held_by(facts, now.wall) {
            sightings.end_claim(state.tenant, report.agent, id);
        }
        if key.is_owned_by(facts) {
            sightings.copies(state.tenant).note_owner(id, report.agent, report.issued);
        }
    }
}

fn react_to_claim(
    sightings: &mut Sightings,
    (view, state): (&View, &TenantState),
    (report, claim): (&Verified<DiskReport>, &ExaminedClaim),
    may_vote: bool,
    now: Now,
) -> Reaction {
    let serves = view.counts(state, &view.me) && !view.fenced.contains(&state.tenant);
    let transfer = claim.transfer.as_ref().ok().filter(|_| serves && claim.wish == Wish::Own);
    sightings.note_claim(report, &claim.successor.instance, transfer, now);
    let secret = claim.owner.as_ref().and_then(|owner| state.mark_of(&claim.key, owner.agent).secret);
    if let Some(secret) = secret.filter(|_| claim.has_proof) {
        sightings.copies(state.tenant).note_proof(claim.id, report.agent, secret, now.boot);
    }
    match transfer.zip(sightings.inherits_in(state, report.agent, claim.id, now.boot)) {
        None => Reaction::Answer(no(Some(Reason::AwaitsAdmins))),
        Some((_, left)) if left.0 > 0 => Reaction::Answer(no(Some(Reason::AwaitsSilence))),
        Some(_) if !may_vote => Reaction::Answer(Verdict::Voted),
        Some((transfer, _)) => {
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

/// Returns the record of the refusal if a mark may come from a copy of its machine's disk.
pub fn refusal_of_mark(view: &View, report: &DiskReport, shown: &Attestation, now: WallTime) -> Option<AuditRecord> {
    let (Content::Mark(signed), state) = (&report.content, view.tenant(&report.tenant)?.tenant()) else { return None };
    // Any member can forward a mark, so the proof has to be that of the mark's own machine.
    let machine = member(state, &signed.mark.agent)?;
    let reason = shown.doubt(state, &machine, now)?;
    let mut record = AuditRecord::new(AuditKind::Transfer, Outcome::Refused, now, view.me, report.request);
    (record.tenant, record.asker, record.key) = (Some(state.tenant), Some(report.agent), Some(signed.mark.key));
    note_facts(&mut record, &machine.facts);
    record.launched_by = Some(machine.facts.launched_by.clone());
    record.refuse(reason.cause(), format!("the disk was not marked: {reason}"));
    Some(record)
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
