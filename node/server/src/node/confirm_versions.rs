//! The task that notes which versions have reached the required backups, so that they need not wait in a later outage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use keymesh_mesh::state::DocumentState;
use keymesh_mesh::view::{TenantView, View};
use keymesh_wire::body::KeyState;
use keymesh_wire::ids::{BlobHash, KeyId, TenantId};
use tokio::time::{sleep, timeout};

use super::Node;
use super::conditions::served_tenants;
use super::required_backup::opens_without;
use crate::backup::{Positions, Readiness};

/// Time between two passes while no client waits.
const INTERVAL: Duration = Duration::from_secs(1);
/// A pass is followed by a pause of this many times its duration. Keys without recovery holders are examined in each one.
const PAUSE_FACTOR: u32 = 4;

/// The progress in one tenant.
struct Examined {
    state: Arc<DocumentState>,
    /// The keys in that state which have unconfirmed versions.
    open: BTreeSet<KeyId>,
}

pub(crate) async fn run(node: Arc<Node>) {
    let mut examined = BTreeMap::new();
    loop {
        let _ = timeout(INTERVAL, node.backups.is_awaited.notified()).await;
        let (view, mut outcomes) = (node.view(), node.backups.outcomes());
        let positions = node.backups.positions();
        // A busy node never catches up with its present position, so the view stays the same meanwhile.
        let is_coming = |(_, recipient): (TenantId, BlobHash)| {
            node.backups.readiness(&recipient) == Readiness::Working
                && node.backups.reached(&positions, &recipient).is_empty()
        };
        while required_backups(&node, &view).any(is_coming) {
            let _ = timeout(INTERVAL, outcomes.changed()).await;
        }
        let (node, started) = (node.clone(), Instant::now());
        let pass = move || pass(&node, &view, &positions, examined);
        examined = tokio::task::spawn_blocking(pass).await.unwrap_or_default();
        sleep(started.elapsed() * PAUSE_FACTOR).await;
    }
}

/// Returns the recipient for each tenant that requires a backup of this node.
fn required_backups<'v>(node: &'v Node, view: &'v View) -> impl Iterator<Item = (TenantId, BlobHash)> + 'v {
    served_tenants(view).filter_map(|tenant| Some((tenant.tenant, tenant.backup_required_of(&node.me)?.recipient)))
}

/// Confirms the versions in a view that the backups have. `positions` cover that view.
fn pass(
    node: &Node,
    view: &View,
    positions: &Positions,
    mut earlier: BTreeMap<TenantId, Examined>,
) -> BTreeMap<TenantId, Examined> {
    let examine = |(id, recipient): (TenantId, BlobHash)| {
        let (held, earlier) = (view.tenant(&id)?, earlier.remove(&id));
        let mut open = match earlier {
            Some(Examined { state, mut open }) => {
                let DocumentState::Tenant(earlier) = &*state else { return None };
                open.extend(held.tenant().keys_changed_since(earlier));
                open
            }
            None => held.tenant().keys.keys().copied().collect(),
        };
        for skipped in node.backups.reached(positions, &recipient) {
            confirm(node, held, &skipped, &mut open);
        }
        Some((id, Examined { state: held.state.clone(), open }))
    };
    required_backups(node, view).filter_map(examine).collect()
}

/// Confirms the versions of the `open` keys that need none of the `skipped` ciphertexts. Leaves the keys that have others.
fn confirm(node: &Node, held: &TenantView, skipped: &BTreeSet<BlobHash>, open: &mut BTreeSet<KeyId>) {
    let (confirmed, mut new) = (&node.backups.confirmed, Vec::new());
    open.retain(|id| {
        let Some(key) = held.tenant().keys.get(id).filter(|key| key.state != KeyState::Destroyed) else { return false };
        let unconfirmed = key.versions.iter().filter(|version| !confirmed.contains(&version.wrapped.ciphertext));
        let (saved, left): (Vec<_>, Vec<_>) =
            unconfirmed.partition(|version| opens_without(held, key, version, skipped));
        new.extend(saved.iter().map(|version| version.wrapped.ciphertext));
        !left.is_empty()
    });
    if !new.is_empty()
        && let Err(error) = confirmed.add(&new)
    {
        tracing::warn!(%error, "cannot note which versions are in the backup; after a restart, they wait for it again");
    }
}
