//! Keys, prepared for policy evaluation.

use std::sync::Arc;

use keymesh_wire::body::{CustodyClass, InstanceFacts, Scope};
use keymesh_wire::ids::KeyId;
use keymesh_wire::time::WallTime;

use super::prepared::Prepared;
use crate::policy::{Action, PolicyRequest, Target};
use crate::state::TenantState;
use crate::state::tenant::{Key, Keyring};

/// A key, prepared for policy evaluation.
#[derive(Debug)]
pub struct KeyTarget {
    /// The key with everything that encloses it.
    pub target: Target,
    pub scopes: Vec<Scope>,
}

/// The cache of prepared keys. The value is `None` for a key without a keyring.
pub(super) type Targets = Prepared<Key, Option<Arc<KeyTarget>>>;

/// Returns the cache of the previous view, or an empty one if a namespace or keyring changed since. `before` is the
/// state of that view and its cache.
pub(super) fn renewed(state: &TenantState, before: Option<(&TenantState, &Arc<Targets>)>) -> Arc<Targets> {
    let is_same = |(known, _): &(&TenantState, &Arc<Targets>)| {
        (known.keyrings.ptr_eq(&state.keyrings) || known.keyrings == state.keyrings)
            && (known.namespaces.ptr_eq(&state.namespaces) || known.namespaces == state.namespaces)
    };
    before.filter(is_same).map_or_else(Arc::default, |(_, targets)| targets.clone())
}

/// Returns a key of `state`, prepared for policy evaluation.
pub(super) fn get(targets: &Targets, state: &TenantState, id: &KeyId) -> Option<Arc<KeyTarget>> {
    (*targets.get(id.as_bytes(), &state.key(id)?, || prepare(state, *id).map(Arc::new))).clone()
}

fn prepare(state: &TenantState, id: KeyId) -> Option<KeyTarget> {
    // The instance's facts do not matter here, because the subject is prepared separately.
    let target = with_request(state, &id, &nobody(), WallTime(0), Target::new)?;
    let keyring = state.key(&id)?.keyring;
    let enclosing = state.enclosing(state.keyrings.get(&keyring)?.namespace);
    let scopes = [Scope::Keyring(keyring)]
        .into_iter()
        .chain(enclosing.into_iter().map(Scope::Namespace))
        .chain([Scope::Tenant])
        .collect();
    Some(KeyTarget { target, scopes })
}

/// Runs `ask` with the request of an instance for a volume's key, without approvals. Returns `None` if the key does not
/// exist.
pub fn with_request<T>(
    state: &TenantState,
    id: &KeyId,
    facts: &InstanceFacts,
    now: WallTime,
    ask: impl FnOnce(&PolicyRequest<'_>) -> T,
) -> Option<T> {
    let key = state.key(id)?;
    let keyring: &Keyring = state.keyrings.get(&key.keyring)?;
    let names: Vec<(_, String)> = state
        .enclosing(keyring.namespace)
        .into_iter()
        .map(|id| (id, state.namespaces.get(&id).map(|namespace| first(&namespace.names)).unwrap_or_default()))
        .collect();
    let namespaces: Vec<(_, &str)> = names.iter().map(|(id, name)| (*id, name.as_str())).collect();
    Some(ask(&PolicyRequest {
        action: Action::Release,
        facts,
        key: *id,
        key_name: &first(&key.names),
        keyring: key.keyring,
        keyring_name: &first(&keyring.names),
        namespaces: &namespaces,
        tenant: state.tenant,
        class: class_name(&keyring.class),
        now,
        approvals: 0,
        receipt: true,
        client: None,
        is_owner: key.is_held_by(facts, now),
        is_reserved: state.is_reserved(&key),
    }))
}

/// Returns the name of a custody class in policies and audit records.
pub fn class_name(class: &CustodyClass) -> &'static str {
    match class {
        CustodyClass::Leased { .. } => "leased",
        CustodyClass::Quorum => "quorum",
    }
}

fn first<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    names.into_iter().next().cloned().unwrap_or_default()
}

fn nobody() -> InstanceFacts {
    InstanceFacts {
        instance: String::new(),
        provider: String::new(),
        account: String::new(),
        region: String::new(),
        zone: String::new(),
        image: String::new(),
        pending: WallTime(0),
        launched_by: String::new(),
        further: None,
    }
}
