//! The registered clients of gateways.

use std::collections::BTreeMap;

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::Client;
use keymesh_wire::entries::{ClientEntry, Clients};

/// Returns all clients in a state, ordered by keyring and name.
pub fn of(state: &TenantState) -> Clients {
    let entry = |client: &Client| ClientEntry {
        client: client.new.clone(),
        statement: client.statement,
        revoked_machines: client.revoked_machines.clone(),
    };
    Clients { clients: state.clients.values().flat_map(BTreeMap::values).map(entry).collect() }
}

/// Replaces the clients in a state that was made from an overview.
pub fn put(state: &mut TenantState, clients: Clients) {
    let mut by_keyring: BTreeMap<_, BTreeMap<String, Client>> = BTreeMap::new();
    for ClientEntry { client: new, statement, revoked_machines } in clients.clients {
        let client = Client { statement, new, revoked_machines };
        by_keyring.entry(client.new.keyring).or_default().insert(client.new.name.clone(), client);
    }
    state.clients = by_keyring.into_iter().collect();
}
