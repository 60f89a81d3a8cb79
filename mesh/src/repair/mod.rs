//! Repair of lost shares: the shares that this node lacks, and the custodians that it helps.
//!
//! A custodian without a share in its slot automatically asks the others for it until it succeeds. Each helper decides
//! by its own replica. It only helps a node that is a custodian of the current epoch of that committee, admitted and
//! placed. It seals to a key that this node made for the attempt. No node helps while it is fenced or while custody is
//! suspended. A helper's contribution is on record before it is sent (I7), and contributions are rate-limited.

mod helper;
mod one_time;
mod session;
mod target;

use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_wire::audit::{self, AuditKind, AuditRecord};
use keymesh_wire::body::EpochRef;
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{NodeId, TenantId};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::time::{BootTime, Millis};
use rand_core::CryptoRng;

use crate::custody::message::{RepairContent, RepairMessage};
use crate::custody::slot::Slot;
use crate::local_node::LocalNode;
use crate::rate_limit::RateLimit;
use crate::state::TenantState;
use crate::step::{Channel, Context, Effect, Write};
use crate::view::HeldShare;
use crate::warning::{Misconduct, Warning};

use helper::{Helper, HelperResult};
use one_time::{HelperKeys, keys_for};
use session::{Outcome, RepairSession};
use target::RepairTarget;

pub use one_time::{RepairFrame, RepairKey};

/// The maximum number of answers to a member's messages about one epoch within [`ANSWER_WINDOW`], because each costs
/// the custodian curve multiplications.
const MAX_ANSWERS: u32 = 30;
/// See [`MAX_ANSWERS`].
const ANSWER_WINDOW: Millis = Millis::seconds(60);

/// The repairs of this node's shares, and its help in the repairs of others.
#[derive(Debug, Default)]
pub(crate) struct Repairs {
    /// Repairs of this node's own shares, with their tenants.
    sessions: BTreeMap<EpochRef, (TenantId, RepairSession)>,
    /// Answers to members, by epoch.
    answers: RateLimit<(EpochRef, NodeId)>,
    /// This node's one-time keys for repairs in which it is a helper.
    helper_keys: HelperKeys,
}

impl Repairs {
    /// Returns the time at which a repair continues.
    pub(crate) fn next_wake(&self) -> Option<BootTime> {
        let sessions = self.sessions.values().map(|(_, session)| session.next_wake());
        sessions.chain(self.helper_keys.next_wake()).min()
    }

    /// Starts to request missing shares, and drops repairs that are no longer needed.
    pub(crate) fn start(&mut self, node: &mut LocalNode, tenant: &TenantState, cx: &mut Context<'_>) {
        let wanted = match node.is_fenced(&tenant.tenant) || !node.counts(tenant, &node.me) {
            true => Vec::new(),
            false => missing_shares(node, tenant),
        };
        self.sessions.retain(|of, (whose, _)| *whose != tenant.tenant || wanted.contains(of));
        for sharing in wanted {
            if self.sessions.contains_key(&sharing) {
                continue;
            }
            let Some(target) = repair_target(node, tenant.tenant, sharing) else { continue };
            let identity = node.config.identity.clone();
            let (session, outcomes) = RepairSession::start(target, &identity, cx.now.boot, &mut cx.rng);
            self.sessions.insert(sharing, (tenant.tenant, session));
            self.carry_out(node, sharing, outcomes, cx);
        }
    }

    /// Continues repairs that are due.
    pub(crate) fn tick(&mut self, node: &mut LocalNode, cx: &mut Context<'_>) {
        self.helper_keys.forget_old(cx.now.boot);
        let identity = node.config.identity.clone();
        let mut outcomes = Vec::new();
        for (sharing, (_, session)) in &mut self.sessions {
            if cx.now.boot >= session.next_wake() {
                outcomes.push((*sharing, session.tick(&identity, cx.now.boot, &mut cx.rng)));
            }
        }
        for (sharing, outcomes) in outcomes {
            self.carry_out(node, sharing, outcomes, cx);
        }
    }

    /// Sends an empty frame. Without it, a node of 0.5.0 may ask for a repair with long-term keys.
    pub(crate) fn greet(&self, peer: NodeId, cx: &mut Context<'_>) {
        cx.step.effects.push(send(peer, RepairFrame::default()));
    }

    /// Handles a step of a repair: an answer to this node, or a request for help.
    pub(crate) fn receive(&mut self, node: &mut LocalNode, from: NodeId, frame: &[u8], cx: &mut Context<'_>) {
        let Ok(frame) = RepairFrame::from_bytes(frame) else {
            return node.warn_about(from, unreadable(from), cx);
        };
        let Some((first, rest)) = frame.envelopes.split_first() else { return };
        let Ok(message) = Verified::<RepairMessage>::from_bytes(first) else {
            return node.warn_about(from, unreadable(from), cx);
        };
        if message.author != from {
            let what = format!("{from} relayed a step of a repair by {}", message.author);
            return node.warn_about(from, what, cx);
        }
        match &message.content {
            RepairContent::Ask | RepairContent::Choose(_) | RepairContent::Gather(_) => {
                if message.member == from {
                    self.help(node, &message, &frame, cx);
                }
            }
            RepairContent::Willing
            | RepairContent::Commitment(_)
            | RepairContent::Delta { .. }
            | RepairContent::Sigma(_)
            | RepairContent::Blame(_) => {
                // Helpers only cooperate with other valid helpers. One that was displaced, and may not know it, would
                // block them. Also limit the number of signatures to verify to the maximum number of members.
                let counts = node.tenant_state(&message.tenant).is_some_and(|tenant| node.counts(tenant, &from));
                let Some((_, session)) = self.sessions.get_mut(&message.sharing) else { return };
                if !counts || !session.is_about(&message) || rest.len() > u8::MAX.into() {
                    return;
                }
                let sharing = message.sharing;
                let rest = rest.iter().filter_map(|envelope| Verified::from_bytes(envelope).ok());
                let messages: Vec<_> = std::iter::once(message).chain(rest).collect();
                let identity = node.config.identity.clone();
                let outcomes = session.receive(&messages, &frame.keys, &identity, cx.now.boot, &mut cx.rng);
                self.carry_out(node, sharing, outcomes, cx);
            }
        }
    }

    /// Answers a member that asks for help, if it may be helped.
    fn help(
        &mut self,
        node: &mut LocalNode,
        message: &Verified<RepairMessage>,
        frame: &RepairFrame,
        cx: &mut Context<'_>,
    ) {
        let RepairMessage { tenant, sharing, member, attempt, .. } = **message;
        let Some(state) = node.tenant_state(&tenant) else { return };
        let committee =
            state.roots.get(&sharing.root).and_then(|root| root.committees.get(usize::from(sharing.committee)));
        let slot =
            committee.and_then(|committee| Slot::of_share(sharing.root, sharing.committee, committee, sharing.epoch));
        let Some(held) = slot.and_then(|slot| node.shares.get(&slot)).cloned() else { return };
        let Some(target) = repair_target(node, tenant, sharing) else { return };
        let may = member != node.me && target.members.contains(&member) && node.counts(state, &member);
        if !may || node.is_fenced(&tenant) {
            return;
        }
        if !self.answers.allows((sharing, member), MAX_ANSWERS, ANSWER_WINDOW, cx.now.boot) {
            return;
        }
        let identity = node.config.identity.clone();
        let helper = Helper { target: &target, member, attempt, identity: &identity };
        let (mut keys, mut offered) = (keys_for(message, &frame.keys), Vec::new());
        let (answer, audited) = match &message.content {
            RepairContent::Ask => {
                let Some(to) = keys.remove(&member) else { return };
                offered.push(self.helper_keys.offer(message, to, &identity, cx.now.boot, &mut cx.rng));
                (Some(helper.willing()), None)
            }
            RepairContent::Choose(helpers) => {
                (helper.help(helpers, &held.share, |node| keys.get(node).copied(), &mut cx.rng), None)
            }
            RepairContent::Gather(helpers) => match self.gather(&helper, message, helpers, frame, &mut cx.rng) {
                Some(HelperResult::Sigma(answer)) => (Some(answer), Some(helpers.clone())),
                Some(HelperResult::Blame(whom, answer)) => {
                    let what = format!("{whom} sent this helper an invalid contribution to a repair");
                    let warning = Warning::accusing(whom, Misconduct::FalseRepair, what);
                    node.warn_about(whom, warning, cx);
                    (Some(answer), None)
                }
                None => (None, None),
            },
            _ => (None, None),
        };
        let Some(answer) = answer else { return };
        if let Some(helpers) = audited {
            let allowed = audit::Outcome::Allowed;
            let mut record = AuditRecord::new(AuditKind::ShareRepair, allowed, cx.now.wall, node.me, attempt);
            (record.tenant, record.asker, record.custodians) = (Some(tenant), Some(member), helpers);
            cx.step.batch.writes.push(Write::Audit(Box::new(record)));
        }
        cx.step.effects.push(send(member, RepairFrame { envelopes: answer, keys: offered }));
    }

    /// Does the last step of a helper, and erases its key for the attempt.
    fn gather(
        &mut self,
        helper: &Helper<'_>,
        message: &RepairMessage,
        helpers: &[NodeId],
        frame: &RepairFrame,
        rng: &mut impl CryptoRng,
    ) -> Option<HelperResult> {
        let given = &frame.envelopes[1..];
        let (secret, member) = self.helper_keys.get(message)?;
        let gathered = helper.gather(helpers, given, secret, member, rng);
        if gathered.is_some() {
            self.helper_keys.forget(message);
        }
        gathered
    }

    fn carry_out(&mut self, node: &mut LocalNode, sharing: EpochRef, outcomes: Vec<Outcome>, cx: &mut Context<'_>) {
        for outcome in outcomes {
            match outcome {
                Outcome::Send(to, frame) => cx.step.effects.push(send(to, frame)),
                Outcome::Keep(share) => {
                    let Some((tenant, _)) = self.sessions.remove(&sharing) else { continue };
                    let EpochRef { root, committee: place, epoch } = sharing;
                    let root_state = node.tenant_state(&tenant).and_then(|state| state.roots.get(&root));
                    let committee = root_state.and_then(|root| root.committees.get(usize::from(place)));
                    let slot = committee.filter(|committee| committee.epoch == epoch);
                    let Some(slot) = slot.and_then(|committee| Slot::of_share(root, place, committee, epoch)) else {
                        continue;
                    };
                    let exposed = SecretBytes::from_slice(&mut share.expose());
                    node.shares.insert(slot, Arc::new(HeldShare { share, epoch }));
                    cx.step.batch.writes.push(Write::Share { slot: slot.to_string(), share: exposed });
                    node.views.mark_changed(tenant);
                    // If the share belongs to a later epoch, this node publishes that it holds it.
                    node.refolded.insert(tenant.into());
                }
                Outcome::Warn(about, what) => node.warn_about(about, what, cx),
            }
        }
    }
}

/// Returns the shares of current epochs that this node should hold but lacks.
pub(crate) fn missing_shares(node: &LocalNode, tenant: &TenantState) -> Vec<EpochRef> {
    let mut lacks = Vec::new();
    for root in tenant.kept_roots() {
        for (place, committee) in (0u8..).zip(&root.committees) {
            let slot = Slot::of_share(root.id, place, committee, committee.epoch);
            let has = slot.is_none_or(|slot| node.shares.contains_key(&slot));
            if !has && !committee.frozen && committee.spec.members.contains(&node.me) {
                lacks.push(EpochRef { root: root.id, committee: place, epoch: committee.epoch });
            }
        }
    }
    lacks
}

/// Returns the current epoch of a committee of a live root, if `sharing` is that epoch and custody is not
/// suspended.
fn repair_target(node: &LocalNode, tenant: TenantId, sharing: EpochRef) -> Option<RepairTarget> {
    let view = node.views.tenants.get(&tenant).filter(|view| view.above.is_none())?;
    let sharings = view.sharings.get(&sharing.root)?.get(usize::from(sharing.committee))?;
    let current = sharings.last().filter(|current| current.epoch == sharing.epoch)?;
    let (members, public) = (current.members.clone(), current.public.clone());
    Some(RepairTarget { mesh: node.config.mesh, tenant, sharing, members, public })
}

fn send(to: NodeId, frame: RepairFrame) -> Effect {
    Effect::Send { to, channel: Channel::Repair, frame: frame.to_bytes() }
}

fn unreadable(from: NodeId) -> Warning {
    Warning::accusing(from, Misconduct::BadMessage, format!("{from} sent an unreadable step of a repair"))
}
