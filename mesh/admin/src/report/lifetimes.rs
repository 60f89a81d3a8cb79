//! Keys that expire or reach their maximum age soon, for reports.

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::WARNING_PERIOD;
use keymesh_wire::body::Scope;
use keymesh_wire::ids::{KeyId, KeyringId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::text::names::{key_path, scope_path};

/// A key or keyring that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EndingKey {
    pub keyring: KeyringId,
    /// Absent for a whole keyring.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyId>,
    pub path: String,
    pub event: KeyEvent,
    pub time: WallTime,
}

/// The event that a key approaches, or has passed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum KeyEvent {
    /// Its newest version reaches the maximum age.
    MaxAge,
    /// It is no longer released.
    Expires,
}

impl KeyEvent {
    /// Returns the heading-like name of the event in a table.
    pub fn describe(self) -> &'static str {
        match self {
            Self::MaxAge => "needs a new version",
            Self::Expires => "expires",
        }
    }
}

/// Returns the keys that are too old or will be soon, and the keys and keyrings that expire soon, earliest first.
pub fn ending(tenant: &TenantState, now: WallTime) -> Vec<EndingKey> {
    let aging = tenant.aging(now).into_iter().filter_map(|(id, time)| {
        let (keyring, path) = (tenant.keys.get(&id)?.keyring, key_path(tenant, &id));
        Some(EndingKey { keyring, key: Some(id), path, event: KeyEvent::MaxAge, time })
    });
    let expiring = tenant.expiring(now, now.plus(WARNING_PERIOD)).map(|((keyring, key), time)| {
        let path = key.map_or_else(|| scope_path(tenant, &Scope::Keyring(keyring)), |key| key_path(tenant, &key));
        EndingKey { keyring, key, path, event: KeyEvent::Expires, time }
    });
    let mut ending: Vec<EndingKey> = aging.chain(expiring).collect();
    ending.sort_by(|one, other| (one.time, &one.path).cmp(&(other.time, &other.path)));
    ending
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Body, Expiry, MaxAge};
    use keymesh_wire::time::Millis;

    use super::*;
    use crate::testing::document::TestDocument;

    #[test]
    fn keys_are_named_before_they_expire_and_when_they_are_too_old() {
        let mut tenant = TestDocument::tenant(1);
        tenant.make_block();
        let keyring = tenant.keyring();
        let key = tenant.key("ann", keyring, "web");
        // The test document dates all statements to the first millisecond.
        let (day, end) = (Millis::seconds(86_400), WallTime(1).plus(Millis::seconds(40 * 86_400)));
        tenant.sign("ann", &Body::SetExpiry(Expiry { keyring, key: Some(key), until: end }));
        tenant.sign("ann", &Body::SetMaxAge(MaxAge { scope: Scope::Tenant, age: Some(day) }));
        tenant.make_block();
        let events = |now: WallTime| ending(tenant.state(), now).iter().map(|key| key.event).collect::<Vec<_>>();
        assert_eq!(events(WallTime(1)), []);
        assert_eq!(events(WallTime(1).plus(day)), [KeyEvent::MaxAge]);
        assert_eq!(events(WallTime(1).plus(Millis::seconds(11 * 86_400))), [KeyEvent::MaxAge, KeyEvent::Expires]);
        assert_eq!(events(end), [], "an expired key needs neither");
    }
}
