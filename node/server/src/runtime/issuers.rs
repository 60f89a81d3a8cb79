//! Fetches the keys of the issuers that fleets name, stores them, and passes them to the core.
//!
//! Other issuers are only for logins at gateways. Nodes often cannot reach them, and never see their tokens.

use std::collections::BTreeSet;
use std::sync::Arc;

use keymesh_fetcher::{FetchSettings, KeyFetcher, POLL_INTERVAL};
use keymesh_mesh::replica::Input;
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::KeyAddress;
use keymesh_wire::time::Millis;
use keymesh_wire::token::KeysByAddress;

use crate::clock;
use crate::disk::issuer_keys::IssuerKeysFile;
use crate::node::Node;
use crate::node::conditions::served_tenants;

/// Maximum number of addresses that are fetched for one tenant. Each AWS account has its own.
const MAX_ADDRESSES: usize = 256;

/// Interval at which unchanged keys are stored with the time of their last fetch, which decides about new machines.
const REWRITE_INTERVAL: Millis = Millis::seconds(3600);

/// Keeps the keys current.
pub(crate) async fn follow(node: Arc<Node>, settings: FetchSettings, file: IssuerKeysFile) {
    let mut stored = Arc::new(file.read().unwrap_or_else(|error| {
        node.warn(format!(
            "cannot read the stored keys of issuers, so members get no keys until these are fetched: {error}"
        ));
        KeysByAddress::new()
    }));
    let (mut fetcher, mut published) = (KeyFetcher::with_keys(settings, (*stored).clone()), node.published());
    let (mut wanted, mut skipped) = (BTreeSet::new(), 0);
    published.mark_changed();
    loop {
        if published.borrow_and_update().has_changed() {
            (wanted, skipped) = limited(served_tenants(&node.view()).map(addresses_of));
        }
        if fetcher.poll(&wanted, clock::now()) {
            let keys = fetcher.keys();
            node.input(Input::IssuerKeys(keys.clone())).await;
            if !is_stored(&keys, &stored) {
                let (file, new) = (file.clone(), keys.clone());
                match tokio::task::spawn_blocking(move || file.write(&new))
                    .await
                    .unwrap_or_else(|error| Err(error.into()))
                {
                    Ok(()) => stored = keys,
                    Err(error) => node.warn(format!("cannot store the keys of issuers for the next start: {error}")),
                }
            }
        }
        let failed = fetcher.failures().map(|(_, problem)| problem.to_string());
        let too_many = (0..skipped).map(|_| format!("the fleets of a tenant have more than {MAX_ADDRESSES} issuers"));
        node.health.issuer_problems.store(Arc::new(failed.chain(too_many).collect()));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns true if the file has the same keys, from a fetch that is not much older.
fn is_stored(keys: &KeysByAddress, stored: &KeysByAddress) -> bool {
    keys.keys().eq(stored.keys())
        && keys.values().zip(stored.values()).all(|(new, old)| {
            let ((new, fetched), (old, written)) = (new.content(), old.content());
            new == old && fetched.distance(written) < REWRITE_INTERVAL
        })
}

fn addresses_of(tenant: &TenantState) -> BTreeSet<KeyAddress> {
    let names: BTreeSet<&String> = tenant.fleets.values().flat_map(|fleet| &fleet.issuers).collect();
    let named = tenant.issuers().filter(|(_, issuer)| names.contains(&issuer.name));
    named.filter_map(|(_, issuer)| issuer.address().cloned()).collect()
}

/// Returns the addresses to fetch, and the number of others.
fn limited(tenants: impl Iterator<Item = BTreeSet<KeyAddress>>) -> (BTreeSet<KeyAddress>, usize) {
    let (mut wanted, mut skipped) = (BTreeSet::new(), 0);
    for addresses in tenants {
        skipped += addresses.len().saturating_sub(MAX_ADDRESSES);
        wanted.extend(addresses.into_iter().take(MAX_ADDRESSES));
    }
    (wanted, skipped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_with_too_many_issuers_does_not_displace_others() {
        let address = |number: usize| KeyAddress { url: number.to_string(), authority: None };
        let (wanted, skipped) =
            limited([(0..=MAX_ADDRESSES).map(address).collect(), [address(999)].into()].into_iter());
        assert_eq!((wanted.len(), skipped, wanted.contains(&address(999))), (MAX_ADDRESSES + 1, 1, true));
    }
}
