//! The new custodians' part in a recovery of set secrets. [`crate::recovery`] has the holders' part.
//!
//! Holders are offline and cannot compute who may have which secret. So each new custodian computes this *plan* from its own
//! replica and signs its hash, together with a hybrid key. Holders follow a plan only if enough of them signed it.

use std::collections::BTreeMap;

use itertools::Itertools;
use keymesh_custody::mask::backup;
use keymesh_wire::body::{Body, RecoveryShares, Reshare, SetMessage};
use keymesh_wire::codec;
use keymesh_wire::ids::{BlobHash, NodeId, RootId, StatementId};
use keymesh_wire::masks::Edition;
use keymesh_wire::sealing::hybrid::{self, HybridSecret};
use keymesh_wire::secret::{SecretBytes, wipe_stack_after};
use keymesh_wire::statement::CheckedStatement;
use serde::{Deserialize, Serialize};

use super::{Custody, Editions, has, secrets, statements};
use crate::local_node::LocalNode;
use crate::state::{Document, TenantState};
use crate::step::Context;

/// Length of one entry in a holder's statement: the id of a backup, and the holder's share of it.
pub const ENTRY_BYTES: usize = 64;
/// Maximum number of selections of holders that a custodian tries for one backup, in case some sent false shares.
const MAX_SELECTIONS: usize = 256;

/// For each edition, the sets of each new custodian, in the order of the committee.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RecoveryPlan(pub Vec<(BlobHash, Vec<u64>)>);

impl RecoveryPlan {
    /// Returns the plan for a recovery, or `None` if the root has no editions.
    pub fn of(tenant: &TenantState, reshare: &Reshare) -> Option<Self> {
        let (root, place) = (tenant.roots.get(&reshare.sharing.root)?, reshare.sharing.committee);
        let is_earlier = |edition: &Edition| edition.epochs.get(usize::from(place)) < Some(&reshare.sharing.epoch);
        let sets = tenant.sets_after(root, place, &reshare.spec).filter(|(edition, _)| is_earlier(edition));
        Some(Self(sets.map(|(edition, sets)| (edition.id, sets)).collect())).filter(|plan| !plan.0.is_empty())
    }

    pub fn hash(&self) -> BlobHash {
        BlobHash::of(&codec::encode(&("keymesh recovery plan v1", &self.0)))
    }

    /// Returns true if the custodian at this place of the committee is to get a secret.
    pub(crate) fn gives(&self, custodian: usize, edition: &BlobHash, set: u8) -> bool {
        let sets = self.0.iter().find(|(id, _)| id == edition).and_then(|(_, sets)| sets.get(custodian));
        sets.is_some_and(|sets| has(*sets, set))
    }
}

/// Returns a new custodian to which holders sent secrets in another attempt at this epoch that this one does not give it.
pub fn custodian_with_other_secrets(document: &Document, reshare: &Reshare) -> Option<NodeId> {
    let (tenant, graph) = (document.tenant()?, document.graph());
    let sets_of = |attempt: &Reshare, node: &NodeId| -> Option<Vec<u64>> {
        let place = attempt.spec.members.iter().position(|member| member == node)?;
        RecoveryPlan::of(tenant, attempt)?.0.iter().map(|(_, sets)| sets.get(place).copied()).collect()
    };
    graph.frame().iter().find_map(|index| {
        let Some(Body::SendSetShares(sent)) = graph.entries()[*index].statement.body() else { return None };
        let Some(Body::ReshareRoot(earlier)) = graph.get(&sent.change)?.body() else { return None };
        let had = sets_of(earlier, &sent.custodian).filter(|_| earlier.sharing == reshare.sharing)?;
        let gets = sets_of(reshare, &sent.custodian)?;
        had.iter().zip(gets).any(|(had, gets)| had & !gets != 0).then_some(sent.custodian)
    })
}

/// Returns what a holder's shares for a new custodian are bound to.
pub(crate) fn shares_info(change: &StatementId, holder: u8, custodian: &NodeId) -> Vec<u8> {
    codec::encode(&("keymesh set shares v1", change, holder, custodian))
}

/// Returns the statements in which new custodians ask for the shares of a plan, one of each author.
pub fn requests<'d>(
    document: &'d Document,
    root: RootId,
    change: &StatementId,
    plan: &RecoveryPlan,
) -> BTreeMap<NodeId, &'d CheckedStatement> {
    let wanted = (*change, plan.hash());
    let asking = statements(document, root).filter(|(_, message)| match message {
        SetMessage::AwaitShares { change, plan, .. } => (*change, *plan) == wanted,
        _ => false,
    });
    asking.map(|(statement, _)| (statement.author(), statement)).collect()
}

/// A backup of one secret, as a custodian published it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetBackup {
    pub statement: StatementId,
    pub edition: BlobHash,
    pub set: u8,
    #[serde(with = "codec::base64")]
    pub shares: Vec<u8>,
}

/// Returns the distinct backups for a set of holders. Only custodians with the secret can tell which ones are false.
pub fn backups(document: &Document, root: RootId, holders: &StatementId) -> Vec<SetBackup> {
    let mut distinct = BTreeMap::new();
    for (statement, message) in statements(document, root) {
        if let SetMessage::BackUp { holders: to, edition, set, shares } = message
            && let Some(known) = document.tenant().and_then(|tenant| tenant.masks.edition(&root, edition.as_bytes()))
            && to == holders
            && has(known.sets_of(&statement.author()), *set)
        {
            let backup = SetBackup { statement: statement.id(), edition: *edition, set: *set, shares: shares.clone() };
            distinct.insert((edition, set, shares), backup);
        }
    }
    distinct.into_values().collect()
}

impl Editions {
    /// Asks the holders for shares in each recovery that makes this node a custodian.
    pub(super) fn await_shares(&mut self, node: &mut LocalNode, custody: Custody<'_>, cx: &mut Context<'_>) {
        let Custody { tenant, root, .. } = custody;
        for change in &tenant.recoveries {
            let Some(document) = node.document_store.document(&tenant.tenant.into()) else { return };
            let Some(Body::ReshareRoot(reshare)) = document.graph().get(change).and_then(CheckedStatement::body) else {
                continue;
            };
            let committee = root.committees.get(usize::from(reshare.sharing.committee));
            let is_next =
                committee.is_some_and(|committee| committee.epoch.checked_add(1) == Some(reshare.sharing.epoch));
            if reshare.sharing.root != root.id || !is_next || !reshare.spec.members.contains(&node.me) {
                continue;
            }
            let Some(plan) = RecoveryPlan::of(tenant, reshare) else { continue };
            if !requests(document, root.id, change, &plan).contains_key(&node.me) {
                let key = key_for(node, change).public().clone();
                self.publish(node, custody, SetMessage::AwaitShares { change: *change, plan: plan.hash(), key }, cx);
            }
        }
    }

    /// Restores missing secrets of an edition from the shares that holders sent to this node.
    pub(super) fn restore_from_holders(
        &mut self,
        node: &mut LocalNode,
        custody: Custody<'_>,
        edition: &Edition,
        cx: &mut Context<'_>,
    ) {
        let (of, tenant) = (custody.name(edition), custody.tenant);
        let Some(document) = node.document_store.document(&of.tenant.into()).filter(|_| !tenant.recoveries.is_empty())
        else {
            return;
        };
        let sent = sent_to(document, of.root, &node.me);
        let attempt = (sent.len(), edition.sets_of(&node.me));
        if self.tried.insert(of, attempt) == Some(attempt) {
            return;
        }
        let open = |shares: &RecoveryShares| {
            let info = shares_info(&shares.change, shares.holder, &node.me);
            Some((shares.holder, hybrid::open_with(&key_for(node, &shares.change), &info, &[], &shares.sealed).ok()?))
        };
        let opened: Vec<(u8, SecretBytes)> = sent.into_iter().filter_map(open).collect();
        // By set, backup and threshold.
        let mut shares: BTreeMap<(u8, StatementId, u8), Vec<_>> = BTreeMap::new();
        for (holder, entries) in &opened {
            for [id, share] in entries.expose_secret().as_chunks::<32>().0.as_chunks().0 {
                let id = StatementId::from_bytes(*id);
                if let Some(Body::SetSecrets(said)) = document.graph().get(&id).and_then(CheckedStatement::body)
                    && let SetMessage::BackUp { holders, edition, set, .. } = &said.act
                    && let Some(named) = tenant.recovery_sets.get(holders).filter(|_| *edition == of.edition)
                {
                    shares.entry((*set, id, named.holders.threshold)).or_default().push((*holder, share));
                }
            }
        }
        for ((set, _, threshold), shares) in shares {
            for chosen in shares.into_iter().combinations(threshold.into()).take(MAX_SELECTIONS) {
                if !has(edition.sets_of(&node.me) & !secrets::held(node, &of.root, edition), set) {
                    break;
                }
                if let Some(secret) = wipe_stack_after(|| backup::combine(&chosen)) {
                    secrets::accept(node, (of, edition), (set, &secret), cx);
                }
            }
        }
    }
}

/// Returns the shares of recovery holders that admins submitted for a custodian.
fn sent_to<'d>(document: &'d Document, root: RootId, custodian: &NodeId) -> Vec<&'d RecoveryShares> {
    let graph = document.graph();
    let all = graph.frame().iter().map(|index| &graph.entries()[*index].statement);
    let sent = all.filter_map(|statement| match statement.body()? {
        Body::SendSetShares(shares) if (shares.root, shares.custodian) == (root, *custodian) => {
            document.is_in_effect(&statement.id()).then_some(shares)
        }
        _ => None,
    });
    sent.collect()
}

/// Returns this node's key for one recovery. It follows from the node's identity, because holders may answer days later.
fn key_for(node: &LocalNode, change: &StatementId) -> HybridSecret {
    HybridSecret::from_secret(node.config.identity.derive(&codec::encode(&("keymesh recovery key v1", change))))
}
