//! Reports the tenants whose keys need ciphertexts that this node lacks.

use std::collections::BTreeSet;
use std::sync::Arc;

use keymesh_advisor::conditions::list::MISSING_CIPHERTEXTS;
use keymesh_advisor::conditions::{Finding, PublicCondition};
use keymesh_mesh::view::{TenantView, View};
use keymesh_wire::ids::{BlobHash, TenantId};

use crate::node::conditions::lacking_ciphertexts;

/// Maximum number of keys and keyrings in one line of the log.
const MAX_LISTED: usize = 10;

pub(super) fn findings(view: &View) -> impl Iterator<Item = Finding> {
    lacking_ciphertexts(view).filter_map(|tenant| Finding::about(tenant, MISSING_CIPHERTEXTS, String::new()))
}

/// Logs the affected keys of each tenant for which the condition has just begun.
pub(super) fn log_new(view: Arc<View>, before: &[PublicCondition], now: &[PublicCondition]) {
    let tenants = |all: &[PublicCondition]| -> BTreeSet<TenantId> {
        let found = all.iter().filter(|one| one.condition.code == MISSING_CIPHERTEXTS);
        found.flat_map(|one| &one.tenants).copied().collect()
    };
    let new = &tenants(now) - &tenants(before);
    if !new.is_empty() {
        tokio::task::spawn_blocking(move || {
            new.iter().filter_map(|tenant| view.tenant(tenant)).for_each(|held| log(held))
        });
    }
}

/// Reads all keys of the tenant, so it takes time if there are many.
fn log(held: &TenantView) {
    let (tenant, missing): (_, BTreeSet<BlobHash>) = (held.tenant(), held.missing_ciphertexts().collect());
    let keyrings = tenant.keyrings.iter().filter(|(_, keyring)| {
        keyring.generations.iter().flat_map(|one| one.generation.ciphertexts()).any(|hash| missing.contains(&hash))
    });
    let keys = tenant.keys.iter().filter(|(_, key)| {
        let of_versions = key.versions.iter().flat_map(|version| version.wrapped.ciphertexts());
        of_versions.chain(key.all_attributes()).any(|hash| missing.contains(&hash))
    });
    let ids = keyrings.map(|(id, _)| id.to_string()).chain(keys.map(|(id, _)| id.to_string()));
    let affected = Vec::from_iter(ids.take(MAX_LISTED)).join(" ");
    tracing::warn!(tenant = %tenant.tenant, count = missing.len(), affected, "ciphertexts are missing");
}
