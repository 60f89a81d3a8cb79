//! The set secrets on this node's disk: one slot for each offer, with the id of the root and the secrets.

use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_custody::DecodeError;
use keymesh_custody::mask::{self, Secret, SetValues, plan};
use keymesh_wire::body::{Body, SetMessage, SetStatement};
use keymesh_wire::ids::{RootId, StatementId, TenantId};
use keymesh_wire::masks::Edition;
use keymesh_wire::secret::{SecretBytes, wipe_deep_stack_after};

use crate::custody::message::SecretsOf;
use crate::custody::slot::Slot;
use crate::local_node::LocalNode;
use crate::state::TenantState;
use crate::state::tenant::Root;
use crate::step::{Context, Write};
use crate::view::EnvelopeOpener;

/// Adds the content of a slot when the node starts.
pub(crate) fn restore(node: &mut LocalNode, offer: StatementId, bytes: &[u8]) -> Result<(), DecodeError> {
    let malformed = DecodeError::Length { field: "set secrets", got: bytes.len() };
    let read = SetValues::split(bytes).and_then(|(secrets, root)| Some((secrets, root.try_into().ok()?)));
    let (secrets, root) = read.ok_or(malformed)?;
    let secrets = Arc::new(EnvelopeOpener::new(secrets.iter()));
    node.set_secrets.entry(RootId::from_bytes(root)).or_default().insert(offer, secrets);
    Ok(())
}

fn of_edition<'n>(
    node: &'n LocalNode,
    root: &RootId,
    edition: &'n Edition,
) -> impl Iterator<Item = &'n Arc<EnvelopeOpener>> {
    let all = node.set_secrets.get(root);
    edition.dealers.iter().filter_map(move |dealer| all?.get(&dealer.offer?))
}

/// Returns the sets of an edition whose secrets this node has.
pub(super) fn held(node: &LocalNode, root: &RootId, edition: &Edition) -> u64 {
    of_edition(node, root, edition).fold(0, |sets, secrets| sets | secrets.sets())
}

/// Returns the secrets of those of these sets that this node has.
pub(super) fn expose(node: &LocalNode, root: &RootId, edition: &Edition, sets: u64) -> SetValues {
    let all: BTreeMap<u8, &[u8; 32]> = of_edition(node, root, edition).flat_map(|held| held.expose_secrets()).collect();
    let secret = |set| all.get(&set).map(|secret| Secret::new(**secret));
    SetValues::collect(sets & held(node, root, edition), secret).unwrap_or_default()
}

/// Stores a secret if the published key of its set follows from it. Returns false if it does not.
pub(super) fn accept(
    node: &mut LocalNode,
    (of, edition): (SecretsOf, &Edition),
    (set, secret): (u8, &[u8; 32]),
    cx: &mut Context<'_>,
) -> bool {
    let published = || {
        let dealer = edition.dealer_of(set)?;
        let offer = node.document_store.document(&of.tenant.into())?.graph().get(&dealer.offer?)?;
        let Body::SetSecrets(SetStatement { act: SetMessage::Offer { keys, .. }, .. }) = offer.body()? else {
            return None;
        };
        Some((offer.id(), keys.get(plan::each(dealer.sets).position(|known| known == set)?)?))
    };
    let derived = wipe_deep_stack_after(|| mask::public_key(secret));
    let Some((offer, _)) = published().filter(|(_, key)| derived.as_deref() == Some(key.as_bytes())) else {
        return false;
    };
    store(node, (of.tenant, of.root), offer, [(set, secret)], cx);
    true
}

/// Adds secrets of one offer to its slot.
pub(super) fn store<'s>(
    node: &mut LocalNode,
    (tenant, root): (TenantId, RootId),
    offer: StatementId,
    new: impl IntoIterator<Item = (u8, &'s [u8; 32])>,
    cx: &mut Context<'_>,
) {
    let of_root = node.set_secrets.entry(root).or_default();
    let known = of_root.remove(&offer).unwrap_or_default();
    let mut all: BTreeMap<u8, &[u8; 32]> = known.expose_secrets().collect();
    for (set, secret) in new {
        all.insert(set, secret);
    }
    let opener = EnvelopeOpener::new(all.iter().map(|(set, secret)| (*set, *secret)));
    let secrets = SetValues::collect(opener.sets(), |set| all.get(&set).map(|secret| Secret::new(**secret)));
    let share = SecretBytes::copy_of(&secrets.unwrap_or_default().expose_before(root.as_bytes()));
    of_root.insert(offer, Arc::new(opener));
    let (slot, writes) = (Slot::Sets(offer).to_string(), &mut cx.step.batch.writes);
    writes.retain(|earlier| !matches!(earlier, Write::Share { slot: other, .. } if *other == slot));
    writes.push(Write::Share { slot, share });
    node.refolded.insert(tenant.into());
}

/// Erases this node's secrets of a root once it has no share of it, and the present custodians do not need them (I10).
pub(super) fn erase_unneeded(node: &mut LocalNode, tenant: &TenantState, root: &Root, cx: &mut Context<'_>) {
    if !node.set_secrets.contains_key(&root.id) {
        return;
    }
    let has_share = node.shares.keys().any(|slot| slot.share().is_some_and(|(of, _)| of == root.id));
    let is_handed_over = || {
        let lacking = tenant.custodians_without_set_secrets(root);
        let is_active = |member| tenant.nodes.contains_key(member) && !tenant.cloned.contains(member);
        let has_enough = root.committees.iter().all(|committee| {
            let holding = committee.spec.members.iter().filter(|member| !lacking.contains(member));
            holding.count() >= committee.spec.quorum().to_open_safely()
        });
        root.live && has_enough && !lacking.iter().any(is_active)
    };
    let is_over = || match root.has_custodian(&node.me) {
        true => tenant.may_erase_root(root),
        false => tenant.may_erase_root(root) || (root.retired && !root.live) || is_handed_over(),
    };
    if !has_share && is_over() {
        for offer in node.set_secrets.remove(&root.id).unwrap_or_default().into_keys() {
            cx.step.batch.writes.push(Write::EraseShare { slot: Slot::Sets(offer).to_string() });
        }
    }
}
