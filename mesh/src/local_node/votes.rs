//! Publishes the votes that this custodian has decided to cast ([`crate::custody::voting`]).
//!
//! A decision may be based on an older view. So everything that a concurrent request can change is checked again here.

use keymesh_wire::api::Submitted;
use keymesh_wire::body::{Body, EnrolmentVote, KeyVote, Party, Transfer};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{BlobHash, NodeId, PrincipalId, StatementId, TenantId};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::{Millis, WallTime};

use super::LocalNode;
use super::envelopes::check_own_version;
use crate::custody::enrolment::{EnrolmentDecision, complete_vote};
use crate::custody::own_keys::{check_room, is_added};
use crate::custody::succession::is_new_mark;
use crate::custody::voting::Vote;
use crate::gossip::Inventory as _;
use crate::mutant::{self, Mutant};
use crate::state::authority::transfer_id;
use crate::state::tenant::{BindingStatus, TenantState, is_same_instance};
use crate::step::{Context, Write};

/// The maximum number of votes for one key within [`WINDOW`]. Each stays in the document, even if too few others agree.
const MAX_KEY_VOTES: usize = 8;
/// The same for the marks of one agent.
const MAX_MARKS: u32 = 32;
/// The same for one key and successor. That claims every half minute, through two nodes.
const MAX_TRANSFER_VOTES: u32 = 256;
const WINDOW: Millis = Millis::seconds(3600);

impl LocalNode {
    /// Publishes a vote, unless that would change nothing.
    pub(crate) fn vote(&mut self, tenant: TenantId, vote: Vote, cx: &mut Context<'_>) -> Result<Submitted, WireError> {
        let state = self
            .tenant_state(&tenant)
            .ok_or_else(|| WireError::new(Code::NotServedHere, "this node does not hold the tenant's document"))?;
        let (now, unchanged) = (cx.now.wall, Submitted { statements: Vec::new() });
        let body = match vote {
            Vote::Enrolment(vote) => {
                let Some(vote) = needed_for_enrolment(state, &self.me, *vote, now)? else { return Ok(unchanged) };
                self.check_may_vote(state)?;
                self.count_vote(tenant, &vote, now)?;
                Body::VoteEnrolment(vote)
            }
            Vote::Key(vote, ciphertexts) if self.is_needed_for_key(state, &vote, &ciphertexts, now)? => {
                self.check_may_vote(state)?;
                self.count_key_vote(tenant, &vote, ciphertexts.iter().map(Vec::len).sum(), now)?;
                self.store_for_vote(tenant, ciphertexts, cx);
                Body::VoteKey(vote)
            }
            Vote::Key(vote, ciphertexts) => {
                // The others' votes came first, and the machine is about to request the key.
                if state.wants_blob(&vote.version.ciphertext) {
                    self.store_for_vote(tenant, ciphertexts, cx);
                }
                return Ok(unchanged);
            }
            Vote::Transfer(transfer) => {
                self.check_may_vote(state)?;
                check_transfer(state, &transfer)?;
                // A node can repeat a claim, but that must not use up the votes for later ones.
                if !self.voted_transfers.allows(transfer_id(&transfer), 1, WINDOW, cx.now.boot) {
                    return Ok(unchanged);
                }
                if !self.transfer_votes.allows(
                    (transfer.key, transfer.to.agent),
                    MAX_TRANSFER_VOTES,
                    WINDOW,
                    cx.now.boot,
                ) {
                    return Err(WireError::because(Code::Throttled, Reason::AwaitsAdmins));
                }
                Body::VoteTransfer(transfer)
            }
            Vote::Mark(signed) if is_new_mark(state, &signed)? => {
                self.count_mark(tenant, signed.mark.agent, cx)?;
                Body::MarkDisk(signed)
            }
            Vote::Need(destruction) if self.is_unopposed(state, &destruction) => Body::ReportNeed(destruction),
            Vote::Use(key) if state.keys.get(&key).is_some_and(|key| !key.was_shared()) => Body::ReportUse(key),
            Vote::Mark(_) | Vote::Need(_) | Vote::Use(_) => return Ok(unchanged),
        };
        let id = self.author(tenant.into(), &body, cx);
        self.refold_now();
        Ok(Submitted { statements: id.into_iter().collect() })
    }

    /// Returns true if nothing shows yet that the key or version of an erasure for lack of use is needed.
    fn is_unopposed(&self, state: &TenantState, order: &StatementId) -> bool {
        let statement = self.document_store.document(&state.tenant.into()).and_then(|held| held.graph().get(order));
        let key = statement.and_then(|statement| state.keys.get(&statement.body()?.erased_key()?));
        key.is_some_and(|key| key.is_unopposed(order))
    }

    /// Refuses a mark if its agent or the tenant has reached a limit. Each stays in the document.
    fn count_mark(&mut self, tenant: TenantId, agent: PrincipalId, cx: &Context<'_>) -> Result<(), WireError> {
        if !self.marks.allows(agent, MAX_MARKS, WINDOW, cx.now.boot) {
            let what = format!("a machine may mark {MAX_MARKS} disks in an hour; try again later");
            return Err(WireError::new(Code::Throttled, what).after(WINDOW));
        }
        self.count_statement_for(tenant, agent, cx.now.wall)
    }

    fn check_may_vote(&self, state: &TenantState) -> Result<(), WireError> {
        if self.is_fenced(&state.tenant) {
            let what = "this custodian is fenced until its peers answer after its start; try again in a moment";
            return Err(WireError::new(Code::QuorumUnavailable, what));
        }
        if state.is_moving(&self.me) {
            let what = "custody of the tenant's root is moving to other custodians; try again in a moment";
            return Err(WireError::new(Code::QuorumUnavailable, what));
        }
        Ok(())
    }

    fn is_needed_for_key(
        &self,
        state: &TenantState,
        vote: &KeyVote,
        ciphertexts: &[Vec<u8>],
        now: WallTime,
    ) -> Result<bool, WireError> {
        check_room(state, vote, self.config.tenant_keys, now)?;
        let document = self.document_store.document(&state.tenant.into());
        let earlier = document.map(|document| document.key_votes_by(&self.me, &vote.key)).unwrap_or_default();
        if is_added(state, vote) || earlier.iter().any(|(_, cast)| *cast == vote) {
            return Ok(false);
        }
        // A dishonest custodian could complete the earlier votes later, and so replace the version.
        if earlier.iter().any(|(_, cast)| cast.version.version == vote.version.version) {
            return Err(WireError::because(Code::Refused, Reason::InvalidRequest));
        }
        if earlier.iter().filter(|(time, _)| now < time.plus(WINDOW)).count() >= MAX_KEY_VOTES {
            return Err(WireError::because(Code::Refused, Reason::VersionLimit));
        }
        let masked = check_own_version(state, vote, ciphertexts.last().map_or(&[], Vec::as_slice), now);
        masked.map(|()| true).map_err(|_| WireError::because(Code::Refused, Reason::MaskOutdated))
    }

    /// Stores ciphertexts that no key may need yet, so that every vote that leaves stands for a copy on disk (I8).
    fn store_for_vote(&mut self, tenant: TenantId, ciphertexts: Vec<Vec<u8>>, cx: &mut Context<'_>) {
        for bytes in ciphertexts {
            let (document, hash, bytes) = (tenant.into(), BlobHash::of(&bytes), std::sync::Arc::<[u8]>::from(bytes));
            if !self.document_store.has_blob(&document, &hash) {
                self.document_store.insert_blob(document, hash, bytes.clone());
                cx.step.batch.writes.push(Write::Blob { document, hash, bytes });
            }
        }
    }
}

/// Refuses a transfer if one of its machines was revoked, or the key has changed hands.
fn check_transfer(state: &TenantState, transfer: &Transfer) -> Result<(), WireError> {
    let is_revoked = |party: &Party| state.denial_of(&party.agent, &party.machine.instance).is_some();
    let mark = state.keys.get(&transfer.key).map(|key| state.mark_of(key, transfer.from.agent));
    let is_current = mark.is_some_and(|mark| (mark.tenure, mark.secret) == (transfer.tenure, Some(transfer.secret)));
    let has_revocation = [&transfer.from, &transfer.to].into_iter().any(is_revoked);
    let is_allowed = is_current && (!has_revocation || mutant::is(Mutant::VoteIgnoresRevocation));
    is_allowed.then_some(()).ok_or_else(|| WireError::because(Code::Refused, Reason::AwaitsAdmins))
}

/// Returns the vote to cast, if any. A custodian votes for one key per instance, whatever other requests arrived meanwhile.
fn needed_for_enrolment(
    state: &TenantState,
    me: &NodeId,
    vote: EnrolmentVote,
    now: WallTime,
) -> Result<Option<EnrolmentVote>, WireError> {
    if vote.term.is_some() {
        return Ok(match complete_vote(state, me, None, vote, now)? {
            EnrolmentDecision::Vote(vote) => Some(*vote),
            EnrolmentDecision::Known(_) => None,
        });
    }
    match state.binding_status(&vote.agent, &vote.facts.instance, me) {
        BindingStatus::Taken(_) => {
            return Err(WireError::new(Code::AlreadyBound, "this custodian voted for another key of the instance"));
        }
        BindingStatus::Bound(_) => return Ok(None),
        BindingStatus::Voted(claims) if claims.iter().any(|claim| is_same_instance(&claim.facts, &vote.facts)) => {
            return Ok(None);
        }
        BindingStatus::Voted(_) | BindingStatus::Open { .. } => {}
    }
    if state.ticket_used_by_another(&vote.ticket, &vote.facts.instance, me) {
        return Err(WireError::new(Code::TicketInvalid, "the ticket was used by another instance"));
    }
    if state.other_instance_of(&vote.agent, &vote.facts.instance, me).is_some() {
        let error = WireError::new(Code::AlreadyBound, "the agent's key belongs to another instance");
        return Err(error.with_reason(Reason::OtherInstance));
    }
    Ok(Some(vote))
}
