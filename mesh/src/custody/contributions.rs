//! A custodian's recent contributions, and how it answers when a request is repeated.
//!
//! Requests are identified by requester and id. A retry with the same bytes is evaluated again, because a denial may
//! have arrived since. It then gets the earlier response, or a new one if another sharing has taken over. Different
//! bytes with the same id are refused. After a restart, the ids of recent contributions come from the audit log.

use std::collections::{BTreeMap, VecDeque};

use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::envelope::{Signable, Verified};
use keymesh_wire::ids::{PrincipalId, RequestId};
use keymesh_wire::limits;
use keymesh_wire::time::{Millis, WallTime};

use super::message::{PartialReply, Refusal, RefusalCode, Verdict};
use super::partial::{PartialGrant, refusal};

/// Maximum number of remembered requests. Beyond that, the oldest is forgotten, which only permits repeating the same
/// contribution to the same one-time key.
const MAX_REMEMBERED: usize = 65_536;
/// Maximum size of all remembered contributions, in bytes. Those to gateways can be large.
const MAX_BYTES: usize = 64 * 1024 * 1024;

/// A request for a contribution.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Request {
    asker: PrincipalId,
    id: RequestId,
    digest: [u8; 32],
}

impl Request {
    /// Identifies a signed request by its signer, its id and its bytes.
    pub fn new<T: Signable>(signed: &Verified<T>, id: RequestId) -> Self {
        Self { asker: signed.signer(), id, digest: *signed.digest() }
    }

    /// Returns the request's id.
    pub fn id(&self) -> RequestId {
        self.id
    }

    fn key(&self) -> (PrincipalId, RequestId) {
        (self.asker, self.id)
    }
}

/// How a custodian continues after its decision about a request.
#[derive(Debug)]
pub(crate) enum Continuation {
    /// Respond with these verdicts. Nothing is recorded.
    Answer(Vec<Verdict>),
    /// Record the decision, then respond with this refusal.
    Refuse(Refusal),
    /// Record the decision and make the contribution. Then call [`RecentContributions::finish`] in any case.
    Contribute(PartialGrant),
    /// The same request is being answered. Call [`RecentContributions::begin`] again when that is finished.
    Wait(PartialGrant),
}

#[derive(Debug)]
struct Entry {
    at: WallTime,
    /// Digest of the request; `None` if only its audit record is known.
    digest: Option<[u8; 32]>,
    /// The latest contribution, or nothing yet.
    made: Vec<PartialReply>,
    is_in_progress: bool,
}

/// The requests to which a custodian has contributed, as long as they can still count as fresh.
#[derive(Debug)]
pub(crate) struct RecentContributions {
    entries: BTreeMap<(PrincipalId, RequestId), Entry>,
    order: VecDeque<(PrincipalId, RequestId)>,
    remember: Millis,
    /// The size of all contributions.
    bytes: usize,
}

impl RecentContributions {
    /// Creates an empty memory of a custodian with this clock tolerance.
    pub fn new(clock_tolerance: Millis) -> Self {
        let remember = Millis(2 * clock_tolerance.0 + limits::REQUEST_LIFE_MS);
        Self { entries: BTreeMap::new(), order: VecDeque::new(), remember, bytes: 0 }
    }

    /// Reads a record of the audit log at the start. A contribution made shortly before is not repeated for another
    /// request with the same id.
    pub fn load_record(&mut self, record: &AuditRecord, now: WallTime) {
        let partial = match record.kind {
            AuditKind::QuorumPartial | AuditKind::LeasePartial | AuditKind::TangSeed => {
                record.outcome == Outcome::Allowed
            }
            AuditKind::Release
            | AuditKind::Enrolment
            | AuditKind::KeyVote
            | AuditKind::Transfer
            | AuditKind::LeaseOpened
            | AuditKind::Start
            | AuditKind::ShareRepair
            | AuditKind::ApprovalUse
            | AuditKind::ConsoleQuery => false,
        };
        if let Some(asker) = record.asker
            && partial
            && record.time.distance(now) <= self.remember
        {
            self.entry((asker, record.request), record.time, None);
        }
    }

    /// Returns how to continue after this decision about a request.
    pub fn begin(&mut self, request: Request, decision: Result<PartialGrant, Refusal>, now: WallTime) -> Continuation {
        let grant = match decision {
            Ok(grant) => grant,
            Err(refusal) if refusal.code.is_temporary() => return Continuation::Answer(vec![Verdict::No(refusal)]),
            Err(refusal) => return Continuation::Refuse(refusal),
        };
        let entry = self.entry(request.key(), now, Some(request.digest));
        if entry.digest != Some(request.digest) {
            let what = "another request with this id was answered before";
            return Continuation::Answer(vec![Verdict::No(refusal(RefusalCode::Stale, what))]);
        }
        if entry.is_in_progress {
            return Continuation::Wait(grant);
        }
        let has = |sharing| entry.made.iter().any(|part| (part.committee, part.epoch) == sharing);
        if grant.sharings().all(has) {
            return Continuation::Answer(entry.made.iter().cloned().map(Verdict::Partial).collect());
        }
        entry.is_in_progress = true;
        Continuation::Contribute(grant)
    }

    /// Remembers the contribution that was made to a request; `None` if there is none.
    pub fn finish(&mut self, request: &Request, made: Option<&[PartialReply]>) {
        let entry = self.entries.get_mut(&request.key()).filter(|entry| entry.digest == Some(request.digest));
        let Some(entry) = entry else { return };
        entry.is_in_progress = false;
        if let Some(made) = made {
            self.bytes += size_of_all(made);
            self.bytes -= size_of_all(&entry.made);
            entry.made = made.to_vec();
        }
        while self.bytes > MAX_BYTES && self.forget_oldest() {}
    }

    /// Forgets the oldest request. Returns false if there is none.
    fn forget_oldest(&mut self) -> bool {
        let oldest = self.order.pop_front();
        if let Some(gone) = oldest.and_then(|oldest| self.entries.remove(&oldest)) {
            self.bytes -= size_of_all(&gone.made);
        }
        oldest.is_some()
    }

    fn entry(&mut self, key: (PrincipalId, RequestId), at: WallTime, digest: Option<[u8; 32]>) -> &mut Entry {
        while let Some(oldest) = self.order.front() {
            let known = self.entries.get(oldest);
            let is_over = known.is_none_or(|entry| at.0.saturating_sub(entry.at.0) > self.remember.0);
            if !is_over && self.order.len() < MAX_REMEMBERED {
                break;
            }
            self.forget_oldest();
        }
        let order = &mut self.order;
        self.entries.entry(key).or_insert_with(|| {
            order.push_back(key);
            Entry { at, digest, made: Vec::new(), is_in_progress: false }
        })
    }
}

/// Returns the approximate size of contributions in memory.
fn size_of_all(made: &[PartialReply]) -> usize {
    made.iter().map(|part| size_of::<PartialReply>() + part.sealed.len()).sum()
}

#[cfg(test)]
mod tests;
