//! The life of set secrets, with which custodians compute the masks of capsules (`docs/internals/custody.md`).
//!
//! Each committee of a root creates its own *edition* of secrets. New custodians take over the secrets of earlier editions,
//! and a custodian that lost some requests them again (`transfer`). Recovery holders have shares of all ([`backups`]),
//! which they send to new custodians after a disaster ([`recovery`]).
//!
//! A node's next step follows from the tenant's state ([`keymesh_wire::masks`]) and the secrets on its disk, so a restart
//! resumes where it was. It accepts a secret from any source if the published key of the set follows from it.
//!
//! An edition needs all custodians and therefore no agreement protocol, so a defect in it cannot block a reshare.

pub mod backups;
pub mod recovery;
mod secrets;
mod transfer;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_custody::mask::{self, SetValues, plan};
use keymesh_wire::body::{Body, SetMessage, SetStatement};
use keymesh_wire::codec;
use keymesh_wire::ids::{BlobHash, DocumentId, NodeId, RootId, StatementId, TenantId};
use keymesh_wire::masks::{Edition, RootMasks};
use keymesh_wire::sealing::hybrid::HybridPublic;
use keymesh_wire::secret::wipe_deep_stack_after;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::BootTime;

use crate::custody::message::SecretsOf;
use crate::local_node::LocalNode;
use crate::rate_limit::RateLimit;
use crate::state::tenant::Root;
use crate::state::{Document, TenantState};
use crate::step::Context;

pub use keymesh_opening::{Authors, Recipient, Sealed, SealingError};
pub(crate) use secrets::restore;

/// This node's part in the editions of its roots.
#[derive(Debug, Default)]
pub(crate) struct Editions {
    /// The requests for this node's missing secrets.
    requests: BTreeMap<SecretsOf, transfer::Request>,
    /// Requests and answers of each peer.
    messages: RateLimit<(TenantId, NodeId)>,
    /// The backups that this node has to confirm, by edition and holders.
    backups: BTreeMap<(SecretsOf, StatementId), backups::Expected>,
    /// This node's last attempts to restore secrets: the number of recovery holders' statements, and its own sets. These grow
    /// when it joins a second committee.
    tried: BTreeMap<SecretsOf, (usize, u64)>,
    /// Hashes of the steps that this node has taken. If one did not count, the node would otherwise repeat it without end.
    taken: BTreeSet<BlobHash>,
    /// The times at which tenants need attention although nothing has changed.
    wake: BTreeMap<TenantId, BootTime>,
}

/// One root, as this node knows it now.
#[derive(Debug, Clone, Copy)]
struct Custody<'t> {
    tenant: &'t TenantState,
    root: &'t Root,
    masks: &'t RootMasks,
}

impl Custody<'_> {
    fn name(&self, edition: &Edition) -> SecretsOf {
        SecretsOf { tenant: self.tenant.tenant, root: self.root.id, edition: edition.id }
    }

    /// Returns the editions that have all their offers.
    fn editions(&self) -> impl Iterator<Item = &Edition> {
        self.masks.editions.iter().chain(self.masks.next.iter().filter(|next| next.offers().is_some()))
    }
}

impl Editions {
    pub(crate) fn next_wake(&self) -> Option<BootTime> {
        self.wake.values().min().copied()
    }

    /// Lets the replica react again to the tenants that need attention.
    pub(crate) fn tick(&mut self, node: &mut LocalNode, now: BootTime) {
        node.refolded.extend(self.wake.extract_if(.., |_, at| *at <= now).map(|(tenant, _)| DocumentId::from(tenant)));
    }

    /// Takes all steps that are due for a tenant's roots.
    pub(crate) fn act(&mut self, node: &mut LocalNode, tenant: &TenantState, cx: &mut Context<'_>) {
        self.wake.remove(&tenant.tenant);
        let mut needed = BTreeSet::new();
        for root in tenant.roots.values() {
            secrets::erase_unneeded(node, tenant, root, cx);
            let Some(masks) = tenant.masks.roots.get(&root.id) else { continue };
            if root.committees.iter().any(|committee| committee.frozen) || !node.counts(tenant, &node.me) {
                continue;
            }
            let custody = Custody { tenant, root, masks };
            self.await_shares(node, custody, cx);
            if root.has_custodian(&node.me) && !tenant.may_erase_root(root) {
                self.offer(node, custody, cx);
                custody.editions().for_each(|edition| self.continue_edition(node, custody, edition, cx));
                needed.extend(custody.editions().map(|edition| custody.name(edition)));
            }
        }
        let is_needed = |of: &SecretsOf| of.tenant != tenant.tenant || needed.contains(of);
        self.requests.retain(|of, _| is_needed(of));
        self.backups.retain(|(of, _), _| is_needed(of));
        self.tried.retain(|of, _| is_needed(of));
    }

    /// Generates this node's part of the next edition, unless it has the secrets of its last offer.
    fn offer(&mut self, node: &mut LocalNode, custody: Custody<'_>, cx: &mut Context<'_>) {
        let Some(next) = &custody.masks.next else { return };
        let Some(dealer) = next.dealers.iter().find(|dealer| dealer.node == node.me) else { return };
        let root = custody.root.id;
        if dealer.sets & !secrets::held(node, &root, next) == 0 || !self.is_new(&(root, &next.epochs, dealer.offer)) {
            return;
        }
        let Some(generated) = SetValues::collect(dealer.sets, |_| Some(mask::set_secret(&mut cx.rng))) else { return };
        let key = |(_, secret)| HybridPublic::from_bytes(&wipe_deep_stack_after(|| mask::public_key(secret))?).ok();
        let Some(keys) = generated.iter().map(key).collect() else { return };
        if let Some(offer) = self.publish(node, custody, SetMessage::Offer { epochs: next.epochs.clone(), keys }, cx) {
            secrets::store(node, (custody.tenant.tenant, root), offer, generated.iter(), cx);
        }
    }

    /// Gets this node's secrets of an edition, confirms them and their backups, and adopts the edition.
    fn continue_edition(
        &mut self,
        node: &mut LocalNode,
        custody: Custody<'_>,
        edition: &Edition,
        cx: &mut Context<'_>,
    ) {
        let (of, sets) = (custody.name(edition), edition.sets_of(&node.me));
        if sets & !secrets::held(node, &of.root, edition) != 0 {
            self.restore_from_holders(node, custody, edition, cx);
            let missing = sets & !secrets::held(node, &of.root, edition);
            if missing != 0 {
                return self.request(node, of, edition, missing, cx);
            }
        }
        self.requests.remove(&of);
        if edition.unconfirmed(&node.me) != 0
            && let Some(offers) = edition.offers()
        {
            self.publish(node, custody, SetMessage::Hold { offers, sets }, cx);
        }
        if custody.masks.next.as_ref().is_some_and(|next| next.id == edition.id) {
            return;
        }
        let is_backed_up = self.back_up(node, custody, edition, cx);
        let is_leaving = custody.root.committees.iter().any(|committee| committee.moving.contains(&node.me));
        let is_present = edition.epochs == custody.masks.epochs && !is_leaving && custody.root.replaced_by.is_none();
        if is_backed_up && is_present && edition.undecided.contains(&node.me) {
            self.publish(node, custody, SetMessage::Adopt { edition: edition.id }, cx);
        }
    }

    /// Publishes a statement, unless this node has done so since its start.
    fn publish(
        &mut self,
        node: &mut LocalNode,
        custody: Custody<'_>,
        act: SetMessage,
        cx: &mut Context<'_>,
    ) -> Option<StatementId> {
        let body = Body::SetSecrets(SetStatement { root: custody.root.id, act });
        self.is_new(&body).then(|| node.author(custody.tenant.tenant.into(), &body, cx))?
    }

    fn is_new(&mut self, step: &impl minicbor::Encode<()>) -> bool {
        self.taken.insert(BlobHash::of(&codec::encode(step)))
    }

    fn wake_at(&mut self, tenant: TenantId, at: BootTime) {
        self.wake.entry(tenant).and_modify(|known| *known = at.min(*known)).or_insert(at);
    }
}

/// Returns the statements about a root's set secrets in a document.
fn statements(document: &Document, root: RootId) -> impl Iterator<Item = (&CheckedStatement, &SetMessage)> {
    let graph = document.graph();
    let all = graph.frame().iter().map(|index| &graph.entries()[*index].statement);
    all.filter_map(move |statement| match statement.body()? {
        Body::SetSecrets(said) if said.root == root => Some((statement, &said.act)),
        _ => None,
    })
}

/// Returns true if these sets contain this one.
fn has(sets: u64, set: u8) -> bool {
    plan::each(sets).any(|known| known == set)
}
