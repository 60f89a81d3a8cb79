//! Passes set secrets between nodes: to the members of a new edition, to successors, and after the loss of a disk.
//!
//! The requester names only the edition. Each helper looks up in its own replica which secrets that node may have (I5),
//! writes an audit record (I7), and seals them to the requester's hybrid one-time key. The transport authenticates both.

use keymesh_custody::mask::SetValues;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::codec;
use keymesh_wire::ids::NodeId;
use keymesh_wire::masks::Edition;
use keymesh_wire::sealing::hybrid::{self, HybridPublic, HybridSecret};
use keymesh_wire::sealing::recipient::request_id;
use keymesh_wire::time::{BootTime, Millis};

use super::{Custody, Editions, has, secrets};
use crate::custody::message::{CustodyMessage, SecretsOf};
use crate::local_node::LocalNode;
use crate::step::{Channel, Context, Effect, Write};
use crate::warning::{Misconduct, Warning};

/// The first delay before a request is repeated. It doubles each time.
const FIRST_DELAY: Millis = Millis(250);
/// The longest delay before a request is repeated.
const MAX_DELAY: Millis = Millis::seconds(15);
/// The maximum number of one peer's messages about a tenant within [`WINDOW`], because each costs an encapsulation.
const MAX_MESSAGES: u32 = 120;
/// See [`MAX_MESSAGES`].
const WINDOW: Millis = Millis::seconds(60);

/// A request for this node's missing secrets of one edition.
#[derive(Debug)]
pub(super) struct Request {
    key: HybridSecret,
    repeat_at: BootTime,
    delay: Millis,
}

impl Editions {
    /// Asks the present and former custodians that may have the `missing` secrets, unless it is too early to ask again.
    pub(super) fn request(
        &mut self,
        node: &LocalNode,
        of: SecretsOf,
        edition: &Edition,
        missing: u64,
        cx: &mut Context<'_>,
    ) {
        let now = cx.now.boot;
        let new = || Request { key: HybridSecret::random(&mut cx.rng), repeat_at: now, delay: FIRST_DELAY };
        let request = self.requests.entry(of).or_insert_with(new);
        if now >= request.repeat_at {
            request.repeat_at = now.plus(request.delay);
            request.delay = Millis(2 * request.delay.0).min(MAX_DELAY);
            let frame = CustodyMessage::SecretsAsk(of, request.key.public().clone()).to_frame();
            let placed = node.tenant_state(&of.tenant).into_iter().flat_map(|tenant| tenant.nodes.keys());
            for helper in placed.filter(|helper| **helper != node.me && edition.sets_of(helper) & missing != 0) {
                cx.step.effects.push(Effect::Send { to: *helper, channel: Channel::Custody, frame: frame.clone() });
            }
        }
        let at = request.repeat_at;
        self.wake_at(of.tenant, at);
    }

    /// Sends a custodian those of its secrets that this node has.
    pub(crate) fn answer(
        &mut self,
        node: &LocalNode,
        from: NodeId,
        of: SecretsOf,
        key: &HybridPublic,
        cx: &mut Context<'_>,
    ) {
        let Some((custody, edition)) = find(node, of) else { return };
        let Custody { tenant, root, .. } = custody;
        let is_custodian = root.has_custodian(&from) && node.counts(tenant, &from) && !tenant.cloned.contains(&from);
        let is_suspended = node.is_fenced(&of.tenant) || root.committees.iter().any(|committee| committee.frozen);
        let sets = edition.sets_of(&from) & secrets::held(node, &of.root, edition);
        if !is_custodian || tenant.lost.contains(&from) || is_suspended || sets == 0 || !self.allows(of, from, cx) {
            return;
        }
        let plaintext = secrets::expose(node, &of.root, edition, sets).expose_before(&[]);
        let sealed = hybrid::seal_to(key, &info(of, from, node.me), &[], &plaintext, &mut cx.rng);
        let mut record =
            AuditRecord::new(AuditKind::ShareRepair, Outcome::Allowed, cx.now.wall, node.me, request_id(key));
        (record.tenant, record.asker) = (Some(of.tenant), Some(from));
        record.reason = Some(format!("set secrets of edition {} of {}", edition.number(), of.root));
        cx.step.batch.writes.push(Write::Audit(Box::new(record)));
        let frame = CustodyMessage::Secrets(of, sealed.into()).to_frame();
        cx.step.effects.push(Effect::Send { to: from, channel: Channel::Custody, frame });
    }

    /// Stores the missing secrets in an answer.
    pub(crate) fn receive(
        &mut self,
        node: &mut LocalNode,
        from: NodeId,
        of: SecretsOf,
        sealed: &[u8],
        cx: &mut Context<'_>,
    ) {
        let Some(edition) = find(node, of).map(|(_, edition)| edition.clone()) else { return };
        let missing = edition.sets_of(&node.me) & edition.sets_of(&from) & !secrets::held(node, &of.root, &edition);
        if missing == 0 || !self.allows(of, from, cx) {
            return;
        }
        let Some(request) = self.requests.get(&of) else { return };
        // An answer to a request before this node's last start does not open.
        let Ok(opened) = hybrid::open_with(&request.key, &info(of, node.me, from), &[], sealed) else { return };
        let received = SetValues::split(opened.expose_secret()).map(|(secrets, _)| secrets);
        let is_right = received.is_some_and(|received| {
            let mut new = received.iter().filter(|(set, _)| has(missing, *set));
            new.all(|secret| secrets::accept(node, (of, &edition), secret, cx))
        });
        if !is_right {
            let what = format!("{from} sent a false set secret for edition {} of {}", edition.number(), of.root);
            node.warn_about(from, Warning::accusing(from, Misconduct::FalseRepair, what), cx);
        }
    }

    fn allows(&mut self, of: SecretsOf, peer: NodeId, cx: &Context<'_>) -> bool {
        self.messages.allows((of.tenant, peer), MAX_MESSAGES, WINDOW, cx.now.boot)
    }
}

fn find(node: &LocalNode, of: SecretsOf) -> Option<(Custody<'_>, &Edition)> {
    let tenant = node.tenant_state(&of.tenant)?;
    let (root, masks) = (tenant.roots.get(&of.root)?, tenant.masks.roots.get(&of.root)?);
    let next = masks.next.iter().filter(|next| next.offers().is_some());
    let edition = masks.editions.iter().chain(next).find(|edition| edition.id == of.edition)?;
    Some((Custody { tenant, root, masks }, edition))
}

fn info(of: SecretsOf, requester: NodeId, helper: NodeId) -> Vec<u8> {
    codec::encode(&("keymesh set secrets v1", of, requester, helper))
}
