//! The keys that a rotation of many keys only lists, because a generated version would make data unreadable.
//!
//! Keys that programs read are not among them. keymesh cannot distinguish a program's password from another key, and
//! leaving such keys out would keep stolen ones in use. Their agents keep a version instead.

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::Key;
use keymesh_wire::ids::KeyId;
use serde::Serialize;

use super::of_clients::{OWN_WAYS, REBIND};
use crate::text::format::count;
use crate::text::names::key_path;

/// A key that is due, and that was not rotated.
#[derive(Debug, Serialize)]
pub(crate) struct ListedKey {
    pub key: KeyId,
    pub path: String,
}

impl ListedKey {
    pub fn of(tenant: &TenantState, key: &KeyId) -> Self {
        Self { key: *key, path: key_path(tenant, key) }
    }
}

/// The keys that are left out, by reason.
#[derive(Debug, Default, Serialize)]
pub(crate) struct LeftOut {
    /// Keys whose material was imported.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub imported: Vec<ListedKey>,
    /// Keys whose owners generate the versions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub of_machines: Vec<ListedKey>,
    /// Keys that belong to clients of gateways.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub of_clients: Vec<ListedKey>,
    /// Keys of Tang clients under a replaced root.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub of_tang: Vec<ListedKey>,
    /// Keys whose present version would end at once, because the admins gave up the older versions under its root.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub would_end: Vec<ListedKey>,
    /// Keys whose length no node shows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unknown_length: Vec<ListedKey>,
}

impl LeftOut {
    /// Adds a key if the tenant's state has a reason to leave it out. Returns true if it has.
    pub fn takes(&mut self, tenant: &TenantState, id: &KeyId, key: &Key) -> bool {
        let newest = key.newest();
        let list = if tenant.belongs_to_client(id) {
            &mut self.of_clients
        } else if tenant.rotation_ends_bindings(id) {
            &mut self.of_tang
        } else if key.owner.is_some() && key.versions.iter().any(|version| version.is_own) {
            &mut self.of_machines
        } else if newest.is_some_and(|newest| newest.wrapped.origin.is_some()) {
            &mut self.imported
        } else if newest
            .and_then(|newest| tenant.replaced_root_of(key, newest))
            .is_some_and(|root| tenant.ends_all_versions(root))
        {
            &mut self.would_end
        } else {
            return false;
        };
        list.push(ListedKey::of(tenant, id));
        true
    }

    pub fn is_empty(&self) -> bool {
        self.lines().is_empty()
    }

    /// Returns a line for each reason, with what to do.
    pub fn lines(&self) -> Vec<String> {
        let line = |keys: &[ListedKey], noun: &str, rest: &dyn Fn(&str) -> String| {
            let more = if keys.len() > 1 { "; --json lists all" } else { "" };
            keys.first().map(|first| format!("{} {}{more}", count(keys.len(), noun), rest(&first.path)))
        };
        let lines = [
            line(&self.imported, "imported key", &|path| {
                format!("due, but only you can provide the material: keymesh key rotate {path} --import FILE")
            }),
            line(&self.of_machines, "key", &|path| {
                format!(
                    "of machines due, such as {path}; run `keymesh-agent volume rotate` on each owner. If the owner creates no \
                     keys, first run `keymesh key rotate {path}`"
                )
            }),
            line(&self.of_clients, "key", &|path| format!("of gateways' clients due, such as {path}; {OWN_WAYS}")),
            line(&self.of_tang, "key", &|path| {
                format!("of Tang clients due, such as {path}, but a rotation would lock out their machines; {REBIND}")
            }),
            line(&self.would_end, "key", &|path| {
                format!(
                    "due, but a rotation would end the present version, because its root was retired with \
                     --end-old-versions; move the data to another key, then run `keymesh key rotate {path}`"
                )
            }),
            line(&self.unknown_length, "key", &|path| {
                format!(
                    "due, but no node shows the length; try again, or run `keymesh key rotate {path} --bytes 32|64`"
                )
            }),
        ];
        lines.into_iter().flatten().collect()
    }
}
