//! The admins that a person is asked to confirm, next to those that the client remembers.

use std::collections::BTreeMap;

use keymesh_client::committee_proof::KnownAdmins;
use keymesh_wire::ids::PrincipalId;
use serde::Serialize;

use crate::text::format::printable;

#[derive(Debug, Serialize)]
pub(crate) struct RememberedAdmins {
    admins: BTreeMap<PrincipalId, String>,
    remembered_admins: Option<BTreeMap<PrincipalId, String>>,
}

impl RememberedAdmins {
    pub(crate) fn new(shown: &KnownAdmins, remembered: Option<&KnownAdmins>) -> Self {
        Self { admins: shown.admins.clone(), remembered_admins: remembered.map(|known| known.admins.clone()) }
    }

    /// Returns a line for each person in either list.
    pub(crate) fn lines(&self) -> Vec<String> {
        let remembered = self.remembered_admins.as_ref().unwrap_or(&self.admins);
        let shown = self.admins.iter().map(|(id, name)| {
            let mark = if remembered.contains_key(id) { "" } else { ", who is NOT among the remembered admins" };
            format!("  admin {} ({id}){mark}", printable(name))
        });
        let missing = remembered.iter().filter(|(id, _)| !self.admins.contains_key(id));
        let missing = missing.map(|(id, name)| format!("  WITHOUT the remembered admin {} ({id})", printable(name)));
        shown.chain(missing).collect()
    }
}
