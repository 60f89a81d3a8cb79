//! Refresh and reshare: this node's part in replacing the shares of its committees.
//!
//! [`requests`] decides which change custodians work on, `queue` when it starts, and [`session`] what this node states
//! about it. This module stores the node's new shares, and erases old ones as soon as no custodian needs them (I8,
//! I10).

pub mod context;
mod queue;
pub mod requests;
pub mod session;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_custody::epochs::EpochSecret;
use keymesh_custody::{KeyShare, Ristretto, RootPublic};
use keymesh_wire::body::{Body, EpochMessage, EpochRef, EpochStatement};
use keymesh_wire::ids::{DocumentId, NodeId, RootId, StatementId, TenantId};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{BootTime, Millis, WallTime};

use crate::custody::slot::Slot;
use crate::local_node::LocalNode;
use crate::mutant::{self, Mutant};
use crate::state::epochs::EpochLog;
use crate::state::tenant::{Root, RootCommittee};
use crate::state::{Document, DocumentState, TenantState};
use crate::step::{Cause, Context, Effect, Write};
use crate::view::HeldShare;

use context::EpochContext;
use queue::ResharingQueue;
use requests::{EpochRequests, active_members, least_age, may_erase};
use session::{EpochAction, ResharingSession};

/// Interval at which a node checks the age of its committees' shares.
const POLL_INTERVAL: Millis = Millis::seconds(60);
/// The additional delay of each further custodian of a committee before it requests new shares, if no other one has.
const TURN: Millis = Millis::seconds(300);
/// With more concurrent epochs than this, a node collects messages and handles them together
/// ([`crate::replica::Replica::is_batching`]).
const UNBATCHED_EPOCHS: usize = 3;
/// The fraction of the refresh period over which the refreshes of different roots are spread.
const SPREAD: u64 = 10;

/// The refreshes and reshares of this node's committees.
#[derive(Debug)]
pub(crate) struct Resharing {
    sessions: BTreeMap<EpochRef, (TenantId, ResharingSession)>,
    queue: ResharingQueue,
    /// One-time keys for new epochs, by proposal.
    keys: BTreeMap<StatementId, Arc<EpochSecret<Ristretto>>>,
    /// Epochs whose deals do not open for this node, so that its share needs repair.
    unopened: BTreeSet<EpochRef>,
    ages_checked_at: BootTime,
}

impl Resharing {
    /// Creates it with the one-time keys that are on disk.
    pub(crate) fn new(keys: BTreeMap<StatementId, Arc<EpochSecret<Ristretto>>>, now: BootTime) -> Self {
        Self {
            sessions: BTreeMap::new(),
            queue: ResharingQueue::default(),
            keys,
            unopened: BTreeSet::new(),
            ages_checked_at: now,
        }
    }

    /// Returns the time at which a change continues or the next one may start.
    pub(crate) fn next_wake(&self) -> Option<BootTime> {
        let sessions = self.sessions.values().filter_map(|(_, session)| session.next_wake());
        sessions.chain(self.queue.next_wake()).min()
    }

    /// Returns true if messages about epochs should be collected and handled together.
    pub(crate) fn is_batching(&self) -> bool {
        self.sessions.len() > UNBATCHED_EPOCHS || self.queue.has_queue()
    }

    /// Returns the public key of an epoch if this node computed it itself.
    pub(crate) fn public_half(&self, sharing: EpochRef, public: &[u8]) -> Option<RootPublic<Ristretto>> {
        self.sessions.get(&sharing)?.1.public_half(public)
    }

    /// Checks the age of the shares of this node's committees. Requests new shares where they are old enough, and
    /// starts requests that had to wait for that. Custodians of a committee take turns, so that the first available one
    /// is enough. Also erases the shares of retired roots when their time has come.
    pub(crate) fn refresh_old(&mut self, node: &mut LocalNode, cx: &mut Context<'_>) {
        if cx.now.boot < self.ages_checked_at.plus(POLL_INTERVAL) {
            return;
        }
        self.ages_checked_at = cx.now.boot;
        let (mut due, mut waiting) = (Vec::new(), BTreeSet::new());
        for document in node.document_store.all() {
            let Some(tenant) = document.tenant().filter(|tenant| !node.is_fenced(&tenant.tenant)) else { continue };
            let is_erasable = |root: &Root| {
                is_erasure_due(tenant, root, cx.now.wall) && !unconfirmed_erasures(root, &node.me).is_empty()
            };
            if tenant.roots.values().any(is_erasable) {
                waiting.insert(tenant.tenant);
            }
            let logs = EpochLog::in_tenant(document.graph(), tenant);
            for root in tenant.roots.values().filter(|root| root.live && !root.retired) {
                for (place, committee) in (0u8..).zip(&root.committees) {
                    let sharing = EpochRef { root: root.id, committee: place, epoch: committee.epoch + 1 };
                    let turn = committee.spec.members.iter().position(|member| *member == node.me);
                    let Some(turn) = turn.filter(|_| !committee.frozen) else { continue };
                    let current = EpochRef { epoch: committee.epoch, ..sharing };
                    let since = in_use_since(document, &logs, current, cx.now.wall.plus(node.config.clock_tolerance));
                    let requests = logs.get(&sharing).map(|log| {
                        let least_age = least_age(node.config.refresh_after);
                        EpochRequests::evaluate(document, tenant, committee, log, since, least_age, cx.now.wall)
                    });
                    let is_open = requests.as_ref().is_some_and(|requests| !requests.in_effect.is_empty());
                    if is_open && !self.sessions.contains_key(&sharing) {
                        waiting.insert(tenant.tenant);
                    }
                    let is_asked_for = requests.is_some_and(|requests| requests.is_asked_for());
                    let is_useful = active_members(tenant, &committee.spec).any(|member| *member == node.me);
                    let (Some(after), Some(since)) = (node.config.refresh_after, since) else { continue };
                    let after = after.0.saturating_add(own_delay(&root.id, after).0);
                    let at = since.plus(Millis(after.saturating_add(TURN.0 * turn as u64)));
                    if !is_asked_for && is_useful && cx.now.wall >= at {
                        due.push((document.id(), sharing));
                    }
                }
            }
        }
        for (document, sharing) in due {
            node.author(document, &Body::RefreshShares(sharing), cx);
        }
        node.refold_now();
        for tenant in waiting {
            self.continue_epochs(node, tenant, cx);
        }
    }

    /// Takes part in open changes of epochs, stores shares of agreed epochs, and erases shares of ended ones.
    pub(crate) fn make_epochs(
        &mut self,
        node: &mut LocalNode,
        id: DocumentId,
        tenant: &TenantState,
        cx: &mut Context<'_>,
    ) {
        for (sharing, action) in self.due_actions(node, id, tenant, cx) {
            match action {
                EpochAction::Publish(message) => self.publish(node, id, sharing, message, cx),
                EpochAction::KeepKey(change, secret) => {
                    let slot = Slot::Key(change);
                    let share = SecretBytes::from_slice(&mut secret.expose());
                    self.keys.insert(change, Arc::new(secret));
                    cx.step.batch.writes.push(Write::Share { slot: slot.to_string(), share });
                }
                EpochAction::Warn(what) => cx.step.effects.push(Effect::Warn(what)),
            }
        }
        for root in tenant.roots.values().filter(|root| root.retired) {
            self.erase_retired(node, tenant, root, cx);
        }
        for root in tenant.live_roots().filter(|root| !tenant.may_erase_root(root)) {
            for (place, committee) in (0u8..).zip(&root.committees) {
                if !committee.frozen {
                    let current = EpochRef { root: root.id, committee: place, epoch: committee.epoch };
                    self.store_share(node, tenant, current, committee, cx);
                    self.erase_shares(node, tenant, current, committee, cx);
                }
            }
        }
        if !self.sessions.values().any(|(whose, _)| *whose == tenant.tenant) {
            self.queue.finish(&tenant.tenant);
        }
    }

    fn publish(
        &mut self,
        node: &mut LocalNode,
        document: DocumentId,
        sharing: EpochRef,
        message: EpochMessage,
        cx: &mut Context<'_>,
    ) {
        node.author(document, &Body::Sharing(EpochStatement { sharing, act: message }), cx);
    }

    /// Drops the session of an epoch if it has other dealers, because the admins can decide on a recovery while another
    /// change is in progress.
    fn drop_other_session(&mut self, sharing: EpochRef, recovery: Option<StatementId>) {
        if self.sessions.get(&sharing).is_some_and(|(_, known)| known.recovery() != recovery) {
            self.sessions.remove(&sharing);
        }
    }

    /// Returns the actions that are due for the next epoch of each committee.
    fn due_actions(
        &mut self,
        node: &LocalNode,
        id: DocumentId,
        tenant: &TenantState,
        cx: &mut Context<'_>,
    ) -> Vec<(EpochRef, EpochAction)> {
        let Some(document) = node.document_store.document(&id) else { return Vec::new() };
        let mut actions = Vec::new();
        let mut in_progress = BTreeSet::new();
        let logs = EpochLog::in_tenant(document.graph(), tenant);
        for (sharing, log) in &logs {
            let root = tenant.roots.get(&sharing.root).filter(|root| root.live && !tenant.may_erase_root(root));
            let Some(committee) = root.and_then(|root| root.committees.get(usize::from(sharing.committee))) else {
                continue;
            };
            if committee.frozen || Some(sharing.epoch) != committee.epoch.checked_add(1) {
                continue;
            }
            let current = EpochRef { epoch: committee.epoch, ..*sharing };
            let since = in_use_since(document, &logs, current, cx.now.wall.plus(node.config.clock_tolerance));
            let least_age = least_age(node.config.refresh_after);
            let mut open =
                EpochRequests::evaluate(document, tenant, committee, log, since, least_age, cx.now.wall).in_effect;
            let recovery = open.first().copied().filter(|change| log.recoveries.contains_key(change));
            let new_spec = recovery.and_then(|change| log.recipients(&change, &committee.spec));
            let (voters, votes) = match (&recovery, new_spec) {
                (Some(change), Some(spec)) => {
                    open.truncate(1);
                    (spec, log.recovery_agreement(change, spec))
                }
                _ => (&committee.spec, log.agreement(&committee.spec)),
            };
            let is_recipient = |change: &StatementId| {
                log.recipients(change, &committee.spec).is_some_and(|spec| spec.members.contains(&node.me))
            };
            let concerned = committee.spec.members.contains(&node.me) || log.changes.keys().any(is_recipient);
            // A prepared transcript remains eligible even if its proposal lost its authority since, because some
            // members may be locked on it.
            if !concerned || (open.is_empty() && votes.highest_prepared(|_| true).is_none()) {
                continue;
            }
            self.drop_other_session(*sharing, recovery);
            let (_, session) = match self.sessions.entry(*sharing) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(empty) => {
                    let proposed = open.iter().filter_map(|change| log.times.get(change)).min();
                    let proposed = proposed.copied().unwrap_or(cx.now.wall);
                    let has_begun = !log.offers.is_empty() || !log.calls.is_empty();
                    if !self.queue.may_begin(tenant.tenant, proposed, has_begun, cx.now.boot) {
                        continue;
                    }
                    let holders =
                        recovery.and_then(|change| log.recoveries.get(&change)).map(|holders| &holders.public[..]);
                    let Some(dealers) = dealers(node, tenant.tenant, current, committee, holders) else { continue };
                    let age = Millis(cx.now.wall.0.saturating_sub(proposed.0));
                    let session = ResharingSession::start(dealers, age, cx.now.boot).with_recovery(recovery);
                    empty.insert((tenant.tenant, session))
                }
            };
            session.align(log.in_progress_since(voters), &votes, node.me, cx.now);
            let held = held_share(&node.shares, sharing.root, sharing.committee, committee);
            let active = active_members(tenant, &committee.spec).copied().collect();
            let context = EpochContext {
                mesh: node.config.mesh,
                tenant: tenant.tenant,
                me: node.me,
                sharing: *sharing,
                before: voters,
                recovery,
                admins: &tenant.admins,
                log,
                open: &open,
                active: &active,
                share: held.as_ref().map(|held| &held.share),
                secrets: &self.keys,
            };
            let due = session.act(&context, cx.now.boot, &mut cx.rng);
            actions.extend(due.into_iter().map(|action| (*sharing, action)));
            in_progress.insert(*sharing);
        }
        // Drop sessions that are neither in progress nor needed to compute a share, because they need no wake-up.
        self.sessions.retain(|of, _| {
            let committee = tenant.roots.get(&of.root).and_then(|root| root.committees.get(usize::from(of.committee)));
            committee.is_none_or(|committee| of.epoch <= committee.epoch) || in_progress.contains(of)
        });
        actions
    }

    /// Computes and stores this node's share of the current epoch, if it should have one and lacks it. If a stored
    /// share was lost, the one-time key may still exist and open the deals again.
    fn store_share(
        &mut self,
        node: &mut LocalNode,
        tenant: &TenantState,
        sharing: EpochRef,
        committee: &RootCommittee,
        cx: &mut Context<'_>,
    ) {
        let (id, root) = (tenant.tenant.into(), sharing.root);
        if committee.epoch > 0 && committee.spec.members.contains(&node.me) {
            let slot = Slot::Epoch { root, committee: sharing.committee, epoch: committee.epoch };
            if !node.shares.contains_key(&slot) && !self.unopened.contains(&sharing) {
                match self.open_share(node, id, tenant, sharing, committee, cx) {
                    Ok(share) => {
                        let exposed = SecretBytes::from_slice(&mut share.expose());
                        node.shares.insert(slot, Arc::new(HeldShare { share, epoch: committee.epoch }));
                        cx.step.batch.writes.push(Write::Share { slot: slot.to_string(), share: exposed });
                        node.views.mark_changed(tenant.tenant);
                    }
                    Err(why) => {
                        self.unopened.insert(sharing);
                        let what = format!("no share of epoch {} of {root} for this node: {why}", committee.epoch);
                        let what = format!("{what}; it asks the others for it");
                        cx.step.effects.push(Effect::WarnWhile(Cause::NoShare(tenant.tenant, sharing), what));
                    }
                }
            }
            // Former custodians are needed until their successors have the set secrets, too.
            if node.shares.contains_key(&slot)
                && !committee.holders.contains(&node.me)
                && !tenant.awaits_set_secrets(&root, &node.me)
            {
                self.publish(node, id, sharing, EpochMessage::Hold, cx);
            }
        }
    }

    fn open_share(
        &mut self,
        node: &LocalNode,
        id: DocumentId,
        tenant: &TenantState,
        sharing: EpochRef,
        committee: &RootCommittee,
        cx: &mut Context<'_>,
    ) -> Result<KeyShare<Ristretto>, String> {
        let (spec, public) = committee.before.as_ref().ok_or("the previous epoch is unknown")?;
        let (mesh, me) = (node.config.mesh, node.me);
        let document = node.document_store.document(&id).ok_or("this node does not hold the document")?;
        let logs = EpochLog::in_tenant(document.graph(), tenant);
        let log = logs.get(&sharing).ok_or("there are no statements about the epoch")?;
        let certified = log.certified(spec);
        let transcript = certified.first().and_then(|value| log.transcripts.get(value));
        let transcript = transcript.ok_or("the agreed transcript has not arrived")?;
        let recovery = log.change_of(transcript).filter(|change| log.recoveries.contains_key(change));
        self.drop_other_session(sharing, recovery);
        if committee.public.as_ref() != Some(&transcript.public) {
            return Err("the agreed transcript does not match the epoch's public key".to_owned());
        }
        let (_, session) = match self.sessions.entry(sharing) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(empty) => {
                let old = RootPublic::from_bytes(public).map_err(|error| error.to_string())?;
                let session = ResharingSession::start(old, Millis(0), cx.now.boot).with_recovery(recovery);
                empty.insert((tenant.tenant, session))
            }
        };
        let active = BTreeSet::new();
        let context = EpochContext {
            mesh,
            tenant: tenant.tenant,
            me,
            sharing,
            before: spec,
            recovery,
            admins: &tenant.admins,
            log,
            open: &[],
            active: &active,
            share: None,
            secrets: &self.keys,
        };
        session.compute_share(&context, transcript, &mut cx.rng)
    }

    /// Erases shares of ended epochs and keys of finished changes. If enough other custodians have erased their shares
    /// of an epoch, this node's share is erased at once, because it can no longer open anything.
    fn erase_shares(
        &mut self,
        node: &mut LocalNode,
        tenant: &TenantState,
        current: EpochRef,
        committee: &RootCommittee,
        cx: &mut Context<'_>,
    ) {
        if committee.epoch == 0 {
            return;
        }
        let id = tenant.tenant.into();
        let EpochRef { root, committee: place, .. } = current;
        let may_erase = may_erase(tenant, committee);
        let is_over = |epoch: u32| may_erase || !committee.past.iter().any(|past| past.epoch == epoch);
        // Include earlier epochs, and failed attempts at key generation.
        let made = |attempt| Slot::Made { root, committee: place, attempt };
        let of = |epoch| Slot::Epoch { root, committee: place, epoch };
        let over = node.shares.range(made(0)..=made(u32::MAX)).chain(node.shares.range(of(0)..of(committee.epoch)));
        let over: Vec<Slot> = over.map(|(slot, _)| *slot).filter(|slot| is_over(slot.epoch())).collect();
        for slot in over {
            node.shares.remove(&slot);
            node.views.mark_changed(tenant.tenant);
            if !mutant::is(Mutant::OldShareKept) {
                cx.step.batch.writes.push(Write::EraseShare { slot: slot.to_string() });
            }
        }
        if !may_erase {
            return;
        }
        let mine = committee.past.iter().filter(|past| past.spec.members.contains(&node.me));
        let silent: Vec<u32> = mine.filter(|past| !past.erased.contains(&node.me)).map(|past| past.epoch).collect();
        for epoch in silent {
            let sharing = EpochRef { root, committee: place, epoch };
            self.publish(node, id, sharing, EpochMessage::Erase, cx);
        }
        self.erase_keys(node, id, root, place, committee, cx);
    }

    /// Erases everything that this node has of a retired root, and confirms that, as soon as no key needs the root, and not
    /// before a day has passed.
    fn erase_retired(&mut self, node: &mut LocalNode, tenant: &TenantState, root: &Root, cx: &mut Context<'_>) {
        let id = tenant.tenant.into();
        let Some(document) = node.document_store.document(&id) else { return };
        let is_its_key = |change: &&StatementId| sharing_of(document, change).is_some_and(|of| of.root == root.id);
        let keys: Vec<StatementId> = self.keys.keys().filter(is_its_key).copied().collect();
        let is_its_share = |slot: &&Slot| slot.share().is_some_and(|(of, _)| of == root.id);
        let shares: Vec<Slot> = node.shares.keys().filter(is_its_share).copied().collect();
        let silent = unconfirmed_erasures(root, &node.me);
        let is_done = keys.is_empty() && shares.is_empty() && silent.is_empty();
        if is_done || !is_erasure_due(tenant, root, cx.now.wall) || !tenant.may_erase_root(root) {
            return;
        }
        self.sessions.retain(|of, _| of.root != root.id);
        for slot in keys.iter().copied().map(Slot::Key).chain(shares.iter().copied()) {
            cx.step.batch.writes.push(Write::EraseShare { slot: slot.to_string() });
        }
        keys.iter().for_each(|change| drop(self.keys.remove(change)));
        shares.iter().for_each(|slot| drop(node.shares.remove(slot)));
        node.views.mark_changed(tenant.tenant);
        for sharing in silent {
            self.publish(node, id, sharing, EpochMessage::Erase, cx);
        }
    }

    /// Erases the one-time keys of finished changes, so that the deals sealed to them can never be read again.
    fn erase_keys(
        &mut self,
        node: &LocalNode,
        id: DocumentId,
        root: RootId,
        place: u8,
        committee: &RootCommittee,
        cx: &mut Context<'_>,
    ) {
        let Some(document) = node.document_store.document(&id) else { return };
        let is_member = committee.spec.members.contains(&node.me);
        let has_share = node.shares.contains_key(&Slot::Epoch { root, committee: place, epoch: committee.epoch });
        if is_member && !has_share {
            return;
        }
        let over: Vec<StatementId> = self
            .keys
            .keys()
            .filter(|change| {
                sharing_of(document, change)
                    .is_some_and(|of| (of.root, of.committee) == (root, place) && of.epoch <= committee.epoch)
            })
            .copied()
            .collect();
        for change in over {
            self.keys.remove(&change);
            cx.step.batch.writes.push(Write::EraseShare { slot: Slot::Key(change).to_string() });
        }
        self.sessions.retain(|of, _| (of.root, of.committee) != (root, place) || of.epoch > committee.epoch);
        self.unopened.retain(|of| (of.root, of.committee) != (root, place) || of.epoch >= committee.epoch);
    }

    /// Continues changes that are due.
    pub(crate) fn tick(&mut self, node: &mut LocalNode, cx: &mut Context<'_>) {
        let mut due = BTreeSet::new();
        for (tenant, session) in self.sessions.values_mut().filter(|(_, session)| session.is_due(cx.now.boot)) {
            due.insert(*tenant);
            // Some of these no longer depend on time: the epoch is complete and its shares are in flight, or this node
            // is fenced. The next action sets a new wake-up time.
            session.rest();
        }
        while let Some(tenant) = self.queue.take_turn(cx.now.boot) {
            self.continue_epochs(node, tenant, cx);
        }
        for tenant in due {
            self.continue_epochs(node, tenant, cx);
        }
    }

    fn continue_epochs(&mut self, node: &mut LocalNode, tenant: TenantId, cx: &mut Context<'_>) {
        let id = tenant.into();
        let Some(state) = node.document_store.document(&id).map(|document| document.state().clone()) else { return };
        if let DocumentState::Tenant(tenant) = &*state
            && !node.is_fenced(&tenant.tenant)
        {
            self.make_epochs(node, id, tenant, cx);
        }
    }
}

/// Returns true if a root is retired, and the time is over for which custodians keep its shares in any case.
fn is_erasure_due(tenant: &TenantState, root: &Root, now: WallTime) -> bool {
    root.retired && root.erase_after.is_some_and(|after| tenant.is_erasure_final(after, now))
}

/// Returns the epochs of a retired root in which this node had a share, as long as it has not confirmed that it erased it.
fn unconfirmed_erasures(root: &Root, me: &NodeId) -> Vec<EpochRef> {
    let id = root.id;
    let of_committee = |(place, committee): (u8, &RootCommittee)| {
        let current = (committee.epoch, &committee.spec, &committee.erased);
        let past = committee.past.iter().map(|past| (past.epoch, &past.spec, &past.erased));
        let silent =
            past.chain([current]).filter(|(_, spec, erased)| spec.members.contains(me) && !erased.contains(me));
        let epochs: Vec<u32> = silent.map(|(epoch, ..)| epoch).collect();
        epochs.into_iter().map(move |epoch| EpochRef { root: id, committee: place, epoch })
    };
    (0u8..).zip(&root.committees).flat_map(of_committee).collect()
}

/// Returns a fixed additional delay for the refreshes of one root, up to a [`SPREAD`]th of the period. Without it,
/// roots that were created within an hour would always be refreshed within the same hour.
fn own_delay(root: &RootId, after: Millis) -> Millis {
    let drawn = root.as_bytes().first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
    Millis(drawn % (after.0 / SPREAD + 1))
}

/// Returns the public side of the sharing whose holders deal for the next epoch: the `current` one, or in a recovery
/// that of the recovery `holders`. Returns `None` if this belongs to another root.
fn dealers(
    node: &LocalNode,
    tenant: TenantId,
    current: EpochRef,
    committee: &RootCommittee,
    holders: Option<&[u8]>,
) -> Option<RootPublic<Ristretto>> {
    let public = committee.public.as_deref()?;
    let view = node.views.tenants.get(&tenant);
    let known = view.and_then(|view| view.public_of(current, public)).cloned();
    let current = known.or_else(|| RootPublic::from_bytes(public).ok())?;
    let Some(holders) = holders else { return Some(current) };
    RootPublic::from_bytes(holders).ok().filter(|holders| holders.group_key() == current.group_key())
}

fn held_share(
    shares: &BTreeMap<Slot, Arc<HeldShare>>,
    root: RootId,
    place: u8,
    committee: &RootCommittee,
) -> Option<Arc<HeldShare>> {
    shares.get(&Slot::of_share(root, place, committee, committee.epoch)?).cloned()
}

/// Returns when the current epoch of a committee came into use, by the latest signed time that is not after `now`. A
/// postdated time would make it seem new indefinitely.
fn in_use_since(
    document: &Document,
    logs: &BTreeMap<EpochRef, EpochLog<'_>>,
    sharing: EpochRef,
    now: WallTime,
) -> Option<WallTime> {
    if sharing.epoch > 0 {
        return logs.get(&sharing).and_then(|log| log.committed_by(now));
    }
    let proposed = document.graph().get(&sharing.root.into()).map(CheckedStatement::time);
    proposed.filter(|time| *time <= now).or_else(|| {
        let graph = document.graph();
        let attested = graph.frame().iter().map(|index| &graph.entries()[*index].statement);
        let attested = attested.filter_map(|statement| match statement.body() {
            Some(Body::AttestRoot(attestation)) if attestation.root == sharing.root => Some(statement.time()),
            _ => None,
        });
        attested.filter(|time| *time <= now).max()
    })
}

fn sharing_of(document: &Document, change: &StatementId) -> Option<EpochRef> {
    match document.graph().get(change)?.body()? {
        Body::RefreshShares(sharing) => Some(*sharing),
        Body::ReshareRoot(change) => Some(change.sharing),
        _ => None,
    }
}
