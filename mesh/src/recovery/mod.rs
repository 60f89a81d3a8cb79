//! Recovery holders: people who can give new custodians their shares after the former ones are lost.
//!
//! ```text
//! admins NameHolders ─▶ custodians DealToHolders              the holders' own sharing, which is in every backup
//! admin  HolderRequest ─▶ t holders HolderAnswer ─▶ PassDrill                   a drill shows that it works
//! admins ReshareRoot ─▶ new custodians OfferKey, CallDeals                      after the loss
//! admin  HolderRequest ─▶ t holders HolderAnswer ─▶ DealForRecovery ─▶ new custodians agree on the epoch
//! ```
//!
//! Custodians deal to holders as in a reshare, but keep their own shares. Their deals need no agreement: any t of them
//! give a valid sharing, and each request names the ones to use. So a false deal is replaced by another one as soon as a
//! drill reveals it.
//!
//! Holders are offline and have no identity in the mesh. An admin brings them a [`HolderRequest`] and submits their
//! [`HolderAnswer`]s. [`crate::resharing::session`] has the new custodians' part.

mod answer;
mod call;
mod request;
mod set_secrets;

use keymesh_custody::epochs::holder::public_key;
use keymesh_custody::epochs::{Change, ChangeError, Deal, EpochKey, VerifiedDeal, deal};
use keymesh_custody::{CommitteeError, DecodeError, MemberIndex, Ristretto, RootPublic, Threshold};
use keymesh_wire::body::{Body, EpochRef, HolderDeal, HolderSet};
use keymesh_wire::codec;
use keymesh_wire::ids::{DocumentId, MeshId, NodeId, StatementId, TenantId};

use crate::custody::slot::Slot;
use crate::local_node::LocalNode;
use crate::resharing::context::index_of;
use crate::state::tenant::{DealtSharing, RecoverySet, RootCommittee};
use crate::state::{Document, TenantState};
use crate::step::Context;

pub use answer::{AnswerError, AnswerPart, DrillResult, HolderAnswer, WrongAnswer, dealers};
pub(crate) use call::CallError;
pub use call::{RecoveryCall, VerifiedCall};
pub use request::{HolderRequest, HolderTask, NotDealt, RequestError, choose_deals};
pub(crate) use set_secrets::{SetAnswer, SetTask};

/// Returns each holder's name with the fingerprint of its card. There is none if the proposal lacks the card, or if shares would
/// be dealt to a key that is not on it.
pub fn card_fingerprints(set: &HolderSet) -> Vec<(&str, Option<String>)> {
    let places = (1..).filter_map(MemberIndex::new).zip(&set.holders);
    let fingerprints = places.map(|(index, holder)| {
        let has_key = |card: &&[u8]| public_key::<Ristretto>(card, index).is_ok_and(|key| key.to_bytes() == holder.key);
        let card = holder.card.as_ref().map(|card| card.as_slice()).filter(has_key);
        (holder.name.as_str(), card.map(|card| holder.fingerprint_with(card)))
    });
    fingerprints.collect()
}

/// An error in the keys or the threshold of a set of holders.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HolderSetError {
    #[error("the key of holder {holder} is damaged: {source}")]
    Key {
        /// The holder's share index.
        holder: usize,
        source: DecodeError,
    },
    #[error("the key of holder {holder} was made for another position")]
    Position {
        /// The holder's share index.
        holder: usize,
    },
    #[error(transparent)]
    Threshold(#[from] CommitteeError),
    #[error(transparent)]
    Keys(#[from] ChangeError),
}

/// Returns the exchange in which the custodians of a sharing deal to a set of holders. `old` is the public side of that
/// sharing.
///
/// # Errors
/// [`HolderSetError`].
pub(crate) fn holder_change(
    (mesh, tenant): (MeshId, TenantId),
    set: StatementId,
    holders: &HolderSet,
    sharing: EpochRef,
    old: &RootPublic<Ristretto>,
) -> Result<Change<Ristretto>, HolderSetError> {
    let keys = (1..).zip(&holders.holders).map(|(holder, known)| {
        let key = EpochKey::from_bytes(&known.key).map_err(|source| HolderSetError::Key { holder, source })?;
        if usize::from(key.member().get()) == holder { Ok(key) } else { Err(HolderSetError::Position { holder }) }
    });
    let keys: Vec<EpochKey<Ristretto>> = keys.collect::<Result<_, _>>()?;
    let threshold = Threshold::new(holders.threshold, keys.len())?;
    let context = codec::encode(&("keymesh recovery v1", mesh, tenant, set, sharing));
    Ok(Change::to_holders(old, threshold, keys, &context)?)
}

/// Returns the deals of a sharing that pass all checks that need no holder's secret, in the order of the custodians.
fn valid_deals(
    document: &Document,
    change: &Change<Ristretto>,
    dealt: &DealtSharing,
) -> Vec<(StatementId, VerifiedDeal<Ristretto>)> {
    let of = |custodian: &NodeId| {
        let id = dealt.deals.get(custodian)?;
        let Some(Body::DealToHolders(new)) = document.graph().get(id)?.body() else { return None };
        let deal = Deal::from_bytes(&new.deal).ok()?;
        let is_own = index_of(&dealt.spec, custodian) == Some(deal.dealer());
        let deal = is_own.then(|| deal.verify(change).ok()).flatten()?;
        Some((*id, deal))
    };
    dealt.spec.members.iter().filter_map(of).collect()
}

/// Deals this node's shares to the recovery holders who have no complete sharing yet.
pub(crate) fn deal_to_holders(node: &mut LocalNode, id: DocumentId, tenant: &TenantState, cx: &mut Context<'_>) {
    let Some(document) = node.document_store.document(&id) else { return };
    let mut deals = Vec::new();
    for (set, named) in &tenant.recovery_sets {
        let root = tenant.roots.get(&named.holders.root);
        let Some(root) = root.filter(|root| root.live && tenant.needs_root(root)) else { continue };
        for (place, committee) in (0u8..).zip(&root.committees) {
            let sharing = EpochRef { root: root.id, committee: place, epoch: committee.epoch };
            let held =
                Slot::of_share(root.id, place, committee, committee.epoch).and_then(|slot| node.shares.get(&slot));
            let has_to_deal =
                || is_due(named, committee, sharing, &node.me) && !has_dealt(document, set, sharing, &node.me);
            let Some(held) = held.filter(|_| has_to_deal()) else { continue };
            let old = committee.public.as_deref().and_then(|public| RootPublic::from_bytes(public).ok());
            let context = (node.config.mesh, tenant.tenant);
            // The command line refuses a set with invalid keys.
            let change = old.and_then(|old| holder_change(context, *set, &named.holders, sharing, &old).ok());
            if let Some(deal) = change.and_then(|change| deal(&change, &held.share, &mut cx.rng).ok()) {
                deals.push(HolderDeal { set: *set, sharing, deal: deal.to_bytes() });
            }
        }
    }
    for deal in deals {
        node.author(id, &Body::DealToHolders(deal), cx);
    }
}

/// Returns true if a custodian has to deal to a set of holders. The deals of one epoch are enough if there are as many as
/// [`DealtSharing::is_complete`] requires.
fn is_due(named: &RecoverySet, committee: &RootCommittee, sharing: EpochRef, me: &NodeId) -> bool {
    let may_deal = committee.spec.members.contains(me) && !committee.frozen && !committee.moving.contains(me);
    let is_done =
        |dealt: &DealtSharing| dealt.is_complete() || (dealt.sharing == sharing && dealt.deals.contains_key(me));
    may_deal && !named.dealt_by(sharing.committee).any(is_done)
}

/// Returns true if a custodian has dealt to a set of holders, even if its deal does not count. It would otherwise deal again
/// whenever the document changes, and so without end.
fn has_dealt(document: &Document, set: &StatementId, sharing: EpochRef, custodian: &NodeId) -> bool {
    let graph = document.graph();
    let mut statements = graph.frame().iter().map(|index| &graph.entries()[*index].statement);
    statements.any(|statement| match statement.body() {
        Some(Body::DealToHolders(new)) => (new.set, new.sharing, statement.author()) == (*set, sharing, *custodian),
        _ => false,
    })
}

#[cfg(test)]
mod tests;
