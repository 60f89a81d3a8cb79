//! What the votes for enrolments and for machines' own keys have in common: their way to the core, and their refusals.
//!
//! The audit record of a refusal contains the full reason. The agent gets a hint, the code of the [`Reason`]: what is wrong
//! and what to do, without naming anything that the agent did not show itself. So a custodian cannot show its own text to
//! the machine's operator.

use keymesh_wire::api::Submitted;
use keymesh_wire::audit::{AuditRecord, Outcome};
use keymesh_wire::body::{EnrolmentVote, InstanceFacts, KeyVote, SignedMark, Transfer};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{KeyId, StatementId, TenantId};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::{Now, WallTime};

use super::message::{Refusal, RefusalCode, Verdict};
use super::partial::{fresh, refusal};
use crate::release::RefusalReason;
use crate::state::tenant::{Denial, TenantState};
use crate::view::{TenantView, View};

/// A vote that a custodian has decided to cast.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Vote {
    Enrolment(Box<EnrolmentVote>),
    /// A vote for a version, with the ciphertexts that it names.
    Key(Box<KeyVote>, Vec<Vec<u8>>),
    Transfer(Box<Transfer>),
    /// An owner's mark. Like the reports below, it needs no other node and no custodian.
    Mark(Box<SignedMark>),
    /// A report that the key of this destruction is needed.
    Need(StatementId),
    /// A report that another machine than its owner gets this key.
    Use(KeyId),
}

impl From<EnrolmentVote> for Vote {
    fn from(vote: EnrolmentVote) -> Self {
        Self::Enrolment(Box::new(vote))
    }
}

/// Returns the custodian's response after the core has cast or refused its vote.
pub fn vote_response(cast: &Result<Submitted, WireError>) -> Verdict {
    let Err(error) = cast else { return Verdict::Voted };
    let (code, hint) = match error.code {
        Code::AlreadyBound => (RefusalCode::AlreadyBound, error.cause().or(Some(Reason::OtherKey))),
        Code::TicketInvalid => (RefusalCode::TicketInvalid, Some(Reason::TicketUsed)),
        Code::NotAuthorised => (RefusalCode::Refused, Some(Reason::TenantFull)),
        Code::Refused => (RefusalCode::Refused, error.cause()),
        Code::Throttled => (RefusalCode::Throttled, error.cause()),
        _ => (RefusalCode::NotReady, None),
    };
    Verdict::No(refusal(code, hint.map_or("", Reason::code)))
}

/// A refusal, with the full reason for the audit log.
#[derive(Debug)]
pub(crate) struct Refused {
    pub(super) code: RefusalCode,
    pub(super) cause: Reason,
    pub(super) reason: String,
    /// True if the agent may learn `cause`.
    pub(super) has_hint: bool,
}

impl Refused {
    pub(super) fn by(denial: &Denial) -> Self {
        RefusalReason::by(denial).into()
    }
}

impl From<RefusalReason> for Refused {
    fn from(reason: RefusalReason) -> Self {
        refused(RefusalCode::Refused, reason.cause(), reason.to_string())
    }
}

impl From<Refused> for WireError {
    fn from(refused: Refused) -> Self {
        Self::because(refused.code.wire(), refused.cause)
    }
}

pub(super) fn refused(code: RefusalCode, cause: Reason, reason: impl Into<String>) -> Refused {
    Refused { code, cause, reason: reason.into(), has_hint: true }
}

/// Returns a refusal that has no details.
pub(super) fn because(code: RefusalCode, cause: Reason) -> Refused {
    refused(code, cause, cause.problem())
}

pub(super) fn not_now(code: RefusalCode, reason: impl Into<String>) -> Refused {
    Refused { code, cause: code.cause(), reason: reason.into(), has_hint: false }
}

pub(super) fn note_facts(record: &mut AuditRecord, facts: &InstanceFacts) {
    record.instance = Some(facts.instance.clone());
    record.zone = Some(facts.zone.clone());
    record.image = Some(facts.image.clone());
}

/// Completes the audit record of a decision, and leaves only the hint of a refusal.
pub(super) fn finish<T>(decision: Result<T, Refused>, mut record: AuditRecord) -> (Result<T, Refusal>, AuditRecord) {
    match &decision {
        Ok(_) => record.outcome = Outcome::Allowed,
        Err(Refused { code, cause, reason, .. }) => record.refuse(*cause, refusal(*code, reason).reason),
    }
    (decision.map_err(|no| refusal(no.code, if no.has_hint { no.cause.code() } else { "" })), record)
}

/// Returns the tenant of a request, unless this was signed too long ago.
pub(super) fn tenant_of<'v>(
    view: &'v View,
    tenant: &TenantId,
    issued: WallTime,
    now: Now,
) -> Result<&'v TenantView, Refused> {
    fresh(view, issued, now).map_err(|refusal| not_now(refusal.code, refusal.reason))?;
    let held = view.tenant(tenant).map(|held| &**held);
    held.ok_or_else(|| not_now(RefusalCode::NotReady, "this custodian does not hold the tenant's document"))
}

pub(super) fn check_own_seat(view: &View, state: &TenantState) -> Result<(), Refused> {
    let reason = "this node is not admitted, or not placed by the tenant, so its vote would not count";
    if view.counts(state, &view.me) { Ok(()) } else { Err(not_now(RefusalCode::NotReady, reason)) }
}
