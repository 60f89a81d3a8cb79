//! The creation of a root's next epoch: one node's part, as holder of an old share, as recipient of a new one, or both.
//!
//! ```text
//! recipients OfferKey ─▶ leader CallDeals ─▶ t holders Deal ─▶ leader Propose ─▶ holders    Prepare ─▶ holders Commit
//!                                                                             ─▶ recipients Ready   ─▶
//! ```
//!
//! Most holders are also recipients and send both in one statement.
//!
//! A node's messages follow from the statements about the epoch, its own secrets and time. All of them are statements,
//! so they are on disk before any other node receives them, and a restarted node resumes from what it finds there.
//! Votes follow [`crate::agreement`]. This module checks what they are about:
//!
//! - A holder deals only for a proposal that is in effect (I2) and that custodians act on ([`super::requests`]), to
//!   keys with valid proofs, of enough recipients; for a refresh, of all active custodians. The deals of t holders are
//!   enough, so each call defines an order of holders; the others deal only if the first ones do not.
//! - A holder prepares a transcript only if the change is in effect, every deal in it is valid, no complaint about a
//!   deal was upheld, and the transcript matches the result of its deals.
//! - A holder commits only when t + f recipients are ready. They have their keys on disk and every deal fits, so t
//!   honest ones will have shares. After that, the epoch can be finished without any of the old holders.
//! - A recipient computes its share only once there is a certificate. A holder erases its old share only when all
//!   active recipients have their new ones on disk. So at any time t members hold shares of one epoch, and the number
//!   of disks that may be lost never decreases.
//!
//! If a ballot fails, the next one starts with another leader, which leaves out dealers with upheld complaints and
//! members that do not answer. All nodes reach the same verdict on a complaint.
//!
//! **Recovery.** If the previous custodians are lost, the recipients agree among themselves, and recovery holders deal.
//! These are offline, so admins submit their deals, perhaps days after the call. The session waits for them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_custody::epochs::{
    Change, CheckError, Complaint, Deal, EpochKey, EpochSecret, Fault, Redistributed, SubShare, VerifiedDeal, deal,
    redistribute,
};
use keymesh_custody::{KeyShare, MemberIndex, Ristretto, RootPublic, Threshold};
use keymesh_wire::body::{CommitteeSpec, EpochMessage, Transcript};
use keymesh_wire::ids::{BlobHash, NodeId, StatementId};
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};
use rand_core::CryptoRng;

use super::context::{EpochContext, index_of};
use crate::agreement::{Agreement, Ballot};
use crate::custody::ballots::BallotTimer;
use crate::warning::{Misconduct, Warning};

/// Time for which a leader waits for the offers of all recipients before it continues with enough of them.
const OFFER_WAIT: Millis = Millis(1_000);
/// Time after which a holder answers a call if those before it in its order have not.
const DEAL_WAIT: Millis = Millis(700);
/// The maximum number of calls by one leader that a holder deals for, because each costs it a curve multiplication per
/// recipient.
const MAX_CALLS: usize = 4;
/// The maximum number of proposals for one epoch that a recipient offers keys for.
const MAX_PROPOSALS: usize = 4;

/// An action of a node while an epoch is created.
#[derive(Debug)]
pub(crate) enum EpochAction {
    /// Publishes this statement.
    Publish(EpochMessage),
    /// Stores a one-time key for a proposal, before any later action.
    KeepKey(StatementId, EpochSecret<Ristretto>),
    /// Shows a warning to operators.
    Warn(Warning),
}

/// One node's part in creating one epoch: cached results and its ballot timer.
pub(crate) struct ResharingSession {
    old: RootPublic<Ristretto>,
    /// The proposal that it carries out, if recovery holders deal.
    recovery: Option<StatementId>,
    timer: BallotTimer,
    /// See [`ResharingSession::align`].
    aligned: Option<WallTime>,
    /// When this node entered the ballot, which others may have entered long before. A leader's waiting time starts
    /// here.
    entered: BootTime,
    wake: Option<BootTime>,
    is_leader: bool,
    called: bool,
    calls: BTreeMap<StatementId, Option<Arc<Change<Ristretto>>>>,
    /// When this node received calls in which other holders deal first.
    received: BTreeMap<StatementId, BootTime>,
    deals: BTreeMap<StatementId, Option<VerifiedDeal<Ristretto>>>,
    /// This node's sub-share from each deal, or None if the deal does not fit.
    fitting: BTreeMap<StatementId, Option<SubShare<Ristretto>>>,
    /// For each offer, true if its proof is valid.
    proved: BTreeMap<StatementId, bool>,
    complaints: BTreeSet<StatementId>,
    blamed: BTreeSet<StatementId>,
    sound: BTreeMap<BlobHash, Arc<Redistributed<Ristretto>>>,
}

impl std::fmt::Debug for ResharingSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "ResharingSession(ballot {}, {} calls, {} deals)",
            self.timer.ballot(),
            self.calls.len(),
            self.deals.len()
        )
    }
}

impl ResharingSession {
    /// Starts in the ballot of the nodes that have followed the change without interruption since it was proposed,
    /// `age` ago. Otherwise nodes that start minutes apart would never be in the same ballot. `old` is the public side
    /// of the dealers' sharing: that of the previous epoch, or of recovery holders.
    pub fn start(old: RootPublic<Ristretto>, age: Millis, now: BootTime) -> Self {
        Self {
            old,
            recovery: None,
            timer: BallotTimer::after(age, now),
            aligned: None,
            entered: now,
            wake: Some(now),
            is_leader: false,
            called: false,
            calls: BTreeMap::new(),
            received: BTreeMap::new(),
            deals: BTreeMap::new(),
            fitting: BTreeMap::new(),
            proved: BTreeMap::new(),
            complaints: BTreeSet::new(),
            blamed: BTreeSet::new(),
            sound: BTreeMap::new(),
        }
    }

    /// Sets the proposal that the session carries out, if recovery holders deal.
    pub fn with_recovery(self, recovery: Option<StatementId>) -> Self {
        Self { recovery, ..self }
    }

    /// Returns the proposal that the session carries out, if recovery holders deal.
    pub fn recovery(&self) -> Option<StatementId> {
        self.recovery
    }

    /// Moves to the ballot of custodians that started at `since`, once enough of them have shown that time
    /// ([`in_progress_since`](crate::state::epochs::EpochLog::in_progress_since)). Otherwise a request that is
    /// backdated or postdated by years would permanently leave this node in a ballot of its own. The node stays where
    /// it or enough others voted, and where the difference may be due to clocks.
    pub(crate) fn align(&mut self, since: Option<WallTime>, votes: &Agreement<NodeId, BlobHash>, me: NodeId, now: Now) {
        let Some(since) = since.filter(|since| self.aligned != Some(*since)) else { return };
        self.aligned = Some(since);
        let timer = BallotTimer::after(Millis(now.wall.0.saturating_sub(since.0)), now.boot);
        let ballot = timer.ballot();
        let voted = votes.latest_ballot(me).max(votes.reached());
        if ballot.abs_diff(self.timer.ballot()) > 1 && voted.is_none_or(|voted| voted <= ballot) {
            (self.timer, self.entered, self.called) = (timer, now.boot, false);
        }
    }

    /// Returns the time at which [`ResharingSession::act`] has work to do if no statement arrives before; None once the
    /// epoch is complete.
    pub fn next_wake(&self) -> Option<BootTime> {
        self.wake
    }

    /// Clears the wake-up time until the next call of [`ResharingSession::act`].
    pub fn rest(&mut self) {
        self.wake = None;
    }

    /// Returns true if the wake-up time has come.
    pub(crate) fn is_due(&self, now: BootTime) -> bool {
        self.wake.is_some_and(|wake| now >= wake)
    }

    fn wake_after(&self, now: BootTime) -> BootTime {
        let offers = self.is_leader.then(|| self.entered.plus(OFFER_WAIT));
        let spare = self.received.values().map(|received| received.plus(DEAL_WAIT));
        offers.into_iter().chain(spare).filter(|at| *at > now).chain([self.timer.ends()]).min().unwrap_or(now)
    }

    #[cfg(test)]
    pub fn ballot(&self) -> Ballot {
        self.timer.ballot()
    }

    /// Returns the actions that are due now.
    pub fn act(&mut self, context: &EpochContext<'_>, now: BootTime, rng: &mut impl CryptoRng) -> Vec<EpochAction> {
        let agreement = context.agreement();
        self.follow(&agreement, context, now);
        let mut actions = Vec::new();
        self.evaluate_complaints(context, &mut actions);
        self.offer_keys(context, rng, &mut actions);
        self.check_deals(context, rng, &mut actions);
        if context.before.members.contains(&context.me) {
            self.deal(context, now, rng, &mut actions);
            self.lead(&agreement, context, now, &mut actions);
            self.vote(&agreement, context, &mut actions);
        }
        self.report_ready(context, &mut actions);
        self.wake = Some(self.wake_after(now));
        actions
    }

    /// Computes this node's share of an epoch with a certificate.
    pub(crate) fn compute_share(
        &mut self,
        context: &EpochContext<'_>,
        transcript: &Transcript,
        rng: &mut impl CryptoRng,
    ) -> Result<KeyShare<Ristretto>, String> {
        self.wake = None;
        let change = context.log.change_of(transcript).ok_or("the call for its deals has not arrived")?;
        let secret = context.secrets.get(&change).ok_or("this node offered no key for it, or lost the key")?;
        let change = self.change(context, &transcript.call).ok_or("the call for its deals is malformed")?;
        let deals: Vec<_> = transcript.deals.iter().filter_map(|id| self.verified(context, id)).collect();
        let outcome =
            self.outcome(context, &transcript.id()).ok_or("the agreed transcript does not match its deals")?;
        let opened: Vec<_> = self.fitting.values().flatten().collect();
        outcome.take(&change, &deals, secret, &opened, rng).map_err(|error| error.to_string())
    }

    /// Moves to the ballot that results from own votes, others' votes and time.
    fn follow(&mut self, agreement: &Agreement<NodeId, BlobHash>, context: &EpochContext<'_>, now: BootTime) {
        if self.timer.follow(agreement, context.me, now) {
            (self.entered, self.called) = (now, false);
        }
        self.is_leader = agreement.leader(self.timer.ballot()) == Some(context.me);
    }

    /// Returns the proposal to work on: the first with key offers of enough recipients. A proposal whose recipients are
    /// gone must not block the one that corrects it.
    fn preferred(&mut self, context: &EpochContext<'_>) -> Option<StatementId> {
        let has_enough = |change: &&StatementId| {
            let spec = context.log.recipients(change, context.before);
            spec.is_some_and(|spec| self.offers(context, change, spec).len() >= spec.quorum().to_open_safely())
        };
        context.open.iter().find(has_enough).or(context.open.first()).copied()
    }

    fn offer_keys(&self, context: &EpochContext<'_>, rng: &mut impl CryptoRng, actions: &mut Vec<EpochAction>) {
        for change in context.open.iter().take(MAX_PROPOSALS) {
            let Some(spec) = context.log.recipients(change, context.before) else { continue };
            let Some(place) = index_of(spec, &context.me) else { continue };
            let offered = |key: &[u8]| {
                let mut mine =
                    context.log.offers.values().filter(|(author, of, _)| (author, of) == (&context.me, change));
                mine.any(|(.., offer)| *offer == key)
            };
            match context.secrets.get(change) {
                Some(secret) => {
                    let key = secret.public().to_bytes();
                    if !offered(&key) {
                        actions.push(EpochAction::Publish(EpochMessage::OfferKey { change: *change, key }));
                    }
                }
                None => {
                    let secret = EpochSecret::generate(&context.session_context(change), place, rng);
                    let key = secret.public().to_bytes();
                    actions.push(EpochAction::KeepKey(*change, secret));
                    actions.push(EpochAction::Publish(EpochMessage::OfferKey { change: *change, key }));
                }
            }
        }
    }

    /// Returns the public half of the new epoch with these bytes, if this node has computed it.
    pub(crate) fn public_half(&self, public: &[u8]) -> Option<RootPublic<Ristretto>> {
        let made = self.sound.values().find(|made| made.public.to_bytes() == public);
        made.map(|made| made.public.clone())
    }

    /// Returns the change that a call describes, if an honest leader could have made that call.
    fn change(&mut self, context: &EpochContext<'_>, call: &StatementId) -> Option<Arc<Change<Ristretto>>> {
        if let Some(known) = self.calls.get(call) {
            return known.clone();
        }
        let (_, _, offers) = context.log.calls.get(call)?;
        if !offers.iter().all(|offer| context.log.offers.contains_key(offer)) {
            return None;
        }
        let made = self.make_change(context, call).map(Arc::new);
        self.calls.insert(*call, made.clone());
        made
    }

    fn make_change(&self, context: &EpochContext<'_>, call: &StatementId) -> Option<Change<Ristretto>> {
        let (caller, change, offers) = context.log.calls.get(call)?;
        let spec = context.log.recipients(change, context.before)?;
        if !context.before.members.contains(caller) || offers.len() < spec.quorum().to_open_safely() {
            return None;
        }
        let keys = offers.iter().map(|offer| {
            let (author, of, key) = context.log.offers.get(offer)?;
            let key = EpochKey::<Ristretto>::from_bytes(key).ok()?;
            (of == change && index_of(spec, author) == Some(key.member())).then_some(key)
        });
        let keys: Vec<_> = keys.collect::<Option<_>>()?;
        let threshold = Threshold::new(spec.threshold, spec.members.len()).ok()?;
        Change::new(&self.old, threshold, keys, &context.session_context(change)).ok()
    }

    /// Returns a deal that passes all public checks.
    fn verified(&mut self, context: &EpochContext<'_>, id: &StatementId) -> Option<VerifiedDeal<Ristretto>> {
        if let Some(known) = self.deals.get(id) {
            return known.clone();
        }
        let (author, call, bytes) = context.log.deals.get(id)?;
        let change = self.change(context, call)?;
        let verified = Deal::<Ristretto>::from_bytes(bytes).ok().and_then(|deal| {
            let is_dealer = match context.recovery {
                // An admin submits it.
                Some(_) => !context.before.members.contains(author),
                None => index_of(context.before, author) == Some(deal.dealer()),
            };
            is_dealer.then(|| deal.verify(&change).ok()).flatten()
        });
        self.deals.insert(*id, verified.clone());
        verified
    }

    /// Evaluates new complaints.
    fn evaluate_complaints(&mut self, context: &EpochContext<'_>, actions: &mut Vec<EpochAction>) {
        for (id, (author, about, bytes)) in &context.log.complaints {
            if self.complaints.contains(id) || self.blamed.contains(about) {
                continue;
            }
            let Some((dealer, call, _)) = context.log.deals.get(about) else { continue };
            let (Some(change), Some(deal)) = (self.change(context, call), self.verified(context, about)) else {
                continue;
            };
            self.complaints.insert(*id);
            let spec = context.log.calls.get(call).and_then(|(_, of, _)| context.log.recipients(of, context.before));
            let Ok(complaint) = Complaint::<Ristretto>::from_bytes(bytes) else { continue };
            if spec.and_then(|spec| index_of(spec, author)) != Some(complaint.complainer()) {
                continue;
            }
            match complaint.judge(&change, &deal) {
                Ok(Fault::Dealer(index)) if context.recovery.is_some() => {
                    self.blamed.insert(*about);
                    let what = format!("recovery holder {index} dealt {author} a share that does not fit");
                    let text = format!("{what}: {}; let the holder answer the request again", context.name());
                    actions.push(EpochAction::Warn(text.into()));
                }
                Ok(Fault::Dealer(_)) => {
                    self.blamed.insert(*about);
                    let text = format!("{dealer} dealt {author} a share that does not fit: {}", context.name());
                    actions.push(EpochAction::Warn(Warning::accusing(*dealer, Misconduct::FalseDeal, text)));
                }
                Ok(Fault::Complainer(_)) => {
                    let text = format!("{author} complained falsely of {dealer}: {}", context.name());
                    actions.push(EpochAction::Warn(Warning::accusing(*author, Misconduct::FalseComplaint, text)));
                }
                Err(_) => {}
            }
        }
    }

    /// Checks this node's part of each deal, and complains about those that do not fit.
    fn check_deals(&mut self, context: &EpochContext<'_>, rng: &mut impl CryptoRng, actions: &mut Vec<EpochAction>) {
        for (id, (_, call, _)) in &context.log.deals {
            if self.fitting.contains_key(id) {
                continue;
            }
            let Some((_, change, _)) = context.log.calls.get(call) else { continue };
            let Some(secret) = context.secrets.get(change) else { continue };
            let (Some(change), Some(deal)) = (self.change(context, call), self.verified(context, id)) else { continue };
            match deal.check(&change, secret, rng) {
                Ok(part) => {
                    self.fitting.insert(*id, Some(part));
                }
                Err(CheckError::Wrong(complaint)) => {
                    self.fitting.insert(*id, None);
                    actions.push(EpochAction::Publish(EpochMessage::Complain {
                        deal: *id,
                        complaint: complaint.to_bytes(),
                    }));
                }
                // The call left this node out or named another key of it.
                Err(CheckError::OtherSession | CheckError::ForeignSecret | CheckError::Degenerate) => {
                    self.fitting.insert(*id, None);
                }
            }
        }
    }

    /// Returns true if a complaint about a deal of this transcript was upheld.
    fn is_blamed(&self, context: &EpochContext<'_>, id: &BlobHash) -> bool {
        let transcript = context.log.transcripts.get(id);
        transcript.is_some_and(|transcript| transcript.deals.iter().any(|deal| self.blamed.contains(deal)))
    }

    /// Returns true if a transcript matches the result of its deals.
    fn is_sound(&mut self, context: &EpochContext<'_>, id: &BlobHash) -> bool {
        self.outcome(context, id).is_some()
    }

    /// Returns the result of a transcript's deals, if it matches the transcript.
    fn outcome(&mut self, context: &EpochContext<'_>, id: &BlobHash) -> Option<Arc<Redistributed<Ristretto>>> {
        if let Some(known) = self.sound.get(id) {
            return Some(known.clone());
        }
        let transcript = context.log.transcripts.get(id)?;
        let of_call =
            |deal: &StatementId| context.log.deals.get(deal).is_some_and(|(_, call, _)| *call == transcript.call);
        let change = self.change(context, &transcript.call).filter(|_| transcript.deals.iter().all(of_call))?;
        let deals: Vec<_> = transcript.deals.iter().filter_map(|deal| self.verified(context, deal)).collect();
        if deals.len() != transcript.deals.len() || !deals.is_sorted_by_key(VerifiedDeal::dealer) {
            return None;
        }
        let outcome = redistribute(&change, &deals).ok()?;
        let says_so =
            outcome.public.to_bytes() == transcript.public && outcome.transcript_hash == *transcript.hash.as_bytes();
        let outcome = says_so.then(|| Arc::new(outcome))?;
        self.sound.insert(*id, outcome.clone());
        Some(outcome)
    }

    /// Returns true if this node could compute its share from a transcript: its key is on disk and every deal fits.
    fn could_take(&mut self, context: &EpochContext<'_>, id: &BlobHash) -> bool {
        let Some(transcript) = context.log.transcripts.get(id) else { return false };
        let change = context.log.change_of(transcript).filter(|change| context.secrets.contains_key(change));
        let spec = change.and_then(|change| context.log.recipients(&change, context.before));
        let fits = |deal: &StatementId| self.fitting.get(deal).is_some_and(Option::is_some);
        spec.is_some_and(|spec| spec.members.contains(&context.me))
            && transcript.deals.iter().all(fits)
            && !self.is_blamed(context, id)
            && self.is_sound(context, id)
    }

    /// Reports that this node could compute its share from a proposed transcript, unless its vote already reports it.
    fn report_ready(&mut self, context: &EpochContext<'_>, actions: &mut Vec<EpochAction>) {
        for id in context.log.transcripts.keys() {
            let says_so =
                |act: &EpochAction| matches!(act, EpochAction::Publish(message) if message.ready_for() == Some(*id));
            let is_ready = context.log.ready.get(id).is_some_and(|ready| ready.contains(&context.me));
            if !is_ready && !actions.iter().any(says_so) && self.could_take(context, id) {
                actions.push(EpochAction::Publish(EpochMessage::Ready { transcript: *id }));
            }
        }
    }

    /// Deals this node's share for calls of a proposal in effect, where its deal is needed.
    fn deal(
        &mut self,
        context: &EpochContext<'_>,
        now: BootTime,
        rng: &mut impl CryptoRng,
        actions: &mut Vec<EpochAction>,
    ) {
        let Some(share) = context.share.filter(|share| share.matches(&self.old)) else { return };
        let mut dealt: BTreeMap<NodeId, usize> = BTreeMap::new();
        for (id, (caller, change, _)) in &context.log.calls {
            let done = context.log.deals.values().any(|(dealer, call, _)| (dealer, call) == (&context.me, id));
            let so_far = dealt.entry(*caller).or_default();
            *so_far += usize::from(done);
            if done || *so_far >= MAX_CALLS || !context.open.contains(change) || !context.has_required_recipients(id) {
                continue;
            }
            if !self.is_asked(context, id) {
                let received = *self.received.entry(*id).or_insert(now);
                if now < received.plus(DEAL_WAIT)
                    || self.valid_deals(context, id).len() >= usize::from(context.before.threshold)
                {
                    continue;
                }
            }
            let Some(change) = self.change(context, id) else { continue };
            *so_far += 1;
            match deal(&change, share, rng) {
                Ok(deal) => actions.push(EpochAction::Publish(EpochMessage::Deal { call: *id, deal: deal.to_bytes() })),
                Err(error) => {
                    actions.push(EpochAction::Warn(format!("no deal for {}: {error}", context.name()).into()))
                }
            }
        }
    }

    /// Returns true if this node is among the t holders that deal first for a call. Holders that offered a key for it
    /// come first, because they are reachable, in order from the caller on. Holders with an upheld complaint about a
    /// deal for this epoch come last.
    fn is_asked(&self, context: &EpochContext<'_>, call: &StatementId) -> bool {
        let Some((caller, _, offers)) = context.log.calls.get(call) else { return false };
        let members = &context.before.members;
        let first = members.iter().position(|member| member == caller).unwrap_or(0);
        let has_offered = |member: &NodeId| {
            offers.iter().any(|offer| context.log.offers.get(offer).is_some_and(|(author, ..)| author == member))
        };
        let is_blamed = |member: &NodeId| {
            self.blamed.iter().any(|deal| context.log.deals.get(deal).is_some_and(|(dealer, ..)| dealer == member))
        };
        let mut order: Vec<&NodeId> = members.iter().cycle().skip(first).take(members.len()).collect();
        order.sort_by_key(|member| (is_blamed(member), !has_offered(member)));
        order.into_iter().take(usize::from(context.before.threshold)).any(|member| *member == context.me)
    }

    /// Returns the valid deals for a call without upheld complaints, one per dealer.
    fn valid_deals(&mut self, context: &EpochContext<'_>, call: &StatementId) -> BTreeMap<MemberIndex, StatementId> {
        let mut good = BTreeMap::new();
        for (id, (author, of, _)) in &context.log.deals {
            if of == call
                && !self.blamed.contains(id)
                && (context.recovery.is_none() || context.admins.contains_key(author))
                && let Some(deal) = self.verified(context, id)
            {
                good.entry(deal.dealer()).or_insert(*id);
            }
        }
        good
    }

    /// Acts as the leader: calls for deals, then proposes their result.
    fn lead(
        &mut self,
        agreement: &Agreement<NodeId, BlobHash>,
        context: &EpochContext<'_>,
        now: BootTime,
        actions: &mut Vec<EpochAction>,
    ) {
        if !self.is_leader || agreement.has_proposed(self.timer.ballot()) {
            return;
        }
        // No member is locked on a prepared value without enough recipients, and it must not block a transcript that
        // leaves out a bad deal.
        if let Some(proposal) = agreement.to_propose(None, |transcript| context.is_ready(&transcript)) {
            if let Some(transcript) = context.log.transcripts.get(&proposal.value) {
                let (ballot, transcript) = (self.timer.ballot(), (*transcript).clone());
                actions.push(EpochAction::Publish(EpochMessage::Propose {
                    ballot,
                    transcript,
                    prepared: proposal.prepared,
                }));
            }
            return;
        }
        let Some(change) = self.preferred(context) else { return };
        if let Some(transcript) = self.best_transcript(agreement, context, &change) {
            actions.push(EpochAction::Publish(EpochMessage::Propose {
                ballot: self.timer.ballot(),
                transcript,
                prepared: None,
            }));
            return;
        }
        // Recovery holders answer one call, so make another one only if that cannot succeed.
        let waits_for_holders = context.recovery.is_some()
            && context.untried_calls(agreement, &change).any(|call| self.change(context, call).is_some());
        if self.called || waits_for_holders {
            return;
        }
        let Some(spec) = context.log.recipients(&change, context.before) else { return };
        let offers = self.offers(context, &change, spec);
        let is_waiting = now < self.entered.plus(OFFER_WAIT);
        let enough = !is_waiting
            && offers.len() >= spec.quorum().to_open_safely()
            && context.has_required_offers(&change, &offers);
        if offers.len() == spec.members.len() || enough {
            self.called = true;
            actions.push(EpochAction::Publish(EpochMessage::CallDeals { change, offers }));
        }
    }

    /// Returns the newest offer with a valid proof of each recipient, in the order of the recipients. A recipient that
    /// lost its key offers another one.
    fn offers(&mut self, context: &EpochContext<'_>, change: &StatementId, spec: &CommitteeSpec) -> Vec<StatementId> {
        let session = context.session_context(change);
        let newest = |member: &NodeId| {
            let theirs = context.log.offers.iter().filter(|(_, (author, of, _))| (author, of) == (member, change));
            let sound = theirs.filter(|(id, (.., key))| {
                *self.proved.entry(**id).or_insert_with(|| {
                    let key = EpochKey::<Ristretto>::from_bytes(key).ok();
                    key.is_some_and(|key| index_of(spec, member) == Some(key.member()) && key.verify(&session))
                })
            });
            sound.map(|(id, _)| *id).max_by_key(|id| (context.log.heights.get(id), *id))
        };
        spec.members.iter().filter_map(newest).collect()
    }

    /// Returns the transcript of the call with the most good deals, if they are enough.
    fn best_transcript(
        &mut self,
        agreement: &Agreement<NodeId, BlobHash>,
        context: &EpochContext<'_>,
        change: &StatementId,
    ) -> Option<Transcript> {
        let calls = context.untried_calls(agreement, change);
        let good = calls.map(|call| (*call, self.valid_deals(context, call)));
        let (call, good) = good.max_by_key(|(_, good)| good.len())?;
        if good.len() < usize::from(self.old.threshold().t()) {
            return None;
        }
        let change = self.change(context, &call)?;
        let deals: Vec<VerifiedDeal<Ristretto>> = good.values().filter_map(|id| self.verified(context, id)).collect();
        let outcome = redistribute(&change, &deals).ok()?;
        let transcript = Transcript {
            call,
            deals: good.into_values().collect(),
            public: outcome.public.to_bytes(),
            hash: BlobHash::from_bytes(outcome.transcript_hash),
        };
        self.sound.insert(transcript.id(), Arc::new(outcome));
        Some(transcript)
    }

    /// Votes for correct transcripts, as far as the agreement allows.
    fn vote(
        &mut self,
        agreement: &Agreement<NodeId, BlobHash>,
        context: &EpochContext<'_>,
        actions: &mut Vec<EpochAction>,
    ) {
        for ballot in agreement.open_ballots(context.me, self.timer.ballot()) {
            let before = actions.len();
            self.vote_in(ballot, agreement, context, actions);
            if actions.len() > before {
                return;
            }
        }
    }

    /// Votes in one ballot.
    fn vote_in(
        &mut self,
        ballot: Ballot,
        agreement: &Agreement<NodeId, BlobHash>,
        context: &EpochContext<'_>,
        actions: &mut Vec<EpochAction>,
    ) {
        if let Some(value) = agreement.may_prepare(context.me, ballot) {
            let change = context.log.transcripts.get(&value).and_then(|transcript| context.log.change_of(transcript));
            // A value that was prepared before remains eligible even if its proposal lost its authority: enough honest
            // custodians found it in effect, and some may be locked on it.
            let earlier = agreement.proposal(ballot).and_then(|proposal| proposal.prepared);
            let was_prepared = earlier.is_some_and(|at| at < ballot && agreement.is_prepared(at, value));
            let call = context.log.transcripts.get(&value).map(|transcript| transcript.call);
            let in_effect = change.is_some_and(|change| context.open.contains(&change))
                && call.is_some_and(|call| context.has_required_recipients(&call));
            // Likewise, a complaint does not invalidate it once enough recipients are ready, because locked members
            // could vote for nothing else. The complaining recipient gets its share by repair.
            let is_acceptable = !self.is_blamed(context, &value) || (was_prepared && context.is_ready(&value));
            if (in_effect || was_prepared) && is_acceptable && self.is_sound(context, &value) {
                let ready = self.could_take(context, &value);
                actions.push(EpochAction::Publish(EpochMessage::Prepare { ballot, transcript: value, ready }));
            }
        }
        if let Some(value) = agreement.may_commit(context.me, ballot)
            && context.is_ready(&value)
        {
            actions.push(EpochAction::Publish(EpochMessage::Commit { ballot, transcript: value }));
        }
    }
}
