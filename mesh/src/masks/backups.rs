//! Backups of set secrets for the newest recovery holders of a root.
//!
//! Every custodian that has a secret computes the same backup ([`keymesh_custody::mask::backup`]). One of them publishes
//! it, and the others do so only if it stays missing or is false. Each confirms when the document has all its backups.

use std::collections::BTreeMap;

use keymesh_custody::mask::{backup, plan};
use keymesh_wire::body::SetMessage;
use keymesh_wire::codec;
use keymesh_wire::ids::{BlobHash, StatementId};
use keymesh_wire::masks::Edition;
use keymesh_wire::secret::wipe_deep_stack_after;
use keymesh_wire::time::{BootTime, Millis};

use super::{Custody, Editions, has, secrets, statements};
use crate::local_node::LocalNode;
use crate::step::Context;

/// Time after which a custodian publishes the backups that were another one's task.
const PATIENCE: Millis = Millis::seconds(10);

/// The backups that this node has computed and not found in the document yet.
#[derive(Debug)]
pub(super) struct Expected {
    /// The sets that this node will confirm.
    sets: u64,
    missing: BTreeMap<u8, Vec<u8>>,
    publish_at: BootTime,
}

/// Returns what the shares of one secret are bound to. Holders verify to which tenant the statement `holders` belongs.
pub fn context(holders: &StatementId, edition: &BlobHash, set: u8) -> Vec<u8> {
    codec::encode(&("keymesh set backup v1", holders, edition, set))
}

impl Editions {
    /// Publishes and confirms backups. Returns true if this node has confirmed all of its own, or if there are no holders.
    pub(super) fn back_up(
        &mut self,
        node: &mut LocalNode,
        custody: Custody<'_>,
        edition: &Edition,
        cx: &mut Context<'_>,
    ) -> bool {
        let Some((holders, named)) = custody.tenant.newest_recovery_set(&custody.root.id) else { return true };
        let (of, sets, now) = (custody.name(edition), edition.sets_of(&node.me), cx.now.boot);
        let confirmed = edition.backups.get(holders).and_then(|all| all.get(&node.me)).copied().unwrap_or(0);
        if sets & !confirmed == 0 {
            self.backups.remove(&(of, *holders));
            return true;
        }
        let Some(keys) = named.holders.hybrid_keys().filter(|_| custody.tenant.needs_root(custody.root)) else {
            return false;
        };
        let keys: Vec<&[u8]> = keys.iter().map(|key| key.as_bytes()).collect();
        let known = self.backups.remove(&(of, *holders)).filter(|known| known.sets == sets);
        let Some(mut expected) = known.or_else(|| {
            let create = |(set, secret)| {
                let context = context(holders, &edition.id, set);
                Some((set, wipe_deep_stack_after(|| backup::create(secret, &context, named.holders.threshold, &keys))?))
            };
            let missing = secrets::expose(node, &of.root, edition, sets & !confirmed)
                .iter()
                .map(create)
                .collect::<Option<_>>()?;
            Some(Expected { sets, missing, publish_at: now.plus(PATIENCE) })
        }) else {
            return false;
        };
        for (_, message) in
            node.document_store.document(&of.tenant.into()).into_iter().flat_map(|all| statements(all, of.root))
        {
            // Recovery finds a backup by these fields, so a copy under another name does not count.
            if let SetMessage::BackUp { holders: to, edition: from, set, shares } = message
                && (to, *from) == (holders, edition.id)
                && expected.missing.get(set) == Some(shares)
            {
                expected.missing.remove(set);
            }
        }
        let present = custody.root.custodians().into_iter().map(|member| (member, edition.sets_of(&member)));
        let own = plan::spread(&present.collect()).get(&node.me).copied().unwrap_or(0);
        let is_late = now >= expected.publish_at;
        for (set, shares) in expected.missing.iter().filter(|(set, _)| is_late || has(own, **set)) {
            let backup =
                SetMessage::BackUp { holders: *holders, edition: edition.id, set: *set, shares: shares.clone() };
            self.publish(node, custody, backup, cx);
        }
        if expected.missing.is_empty() {
            self.publish(
                node,
                custody,
                SetMessage::ConfirmBackups { holders: *holders, edition: edition.id, sets },
                cx,
            );
        } else if !is_late {
            self.wake_at(of.tenant, expected.publish_at);
        }
        self.backups.insert((of, *holders), expected);
        false
    }
}
