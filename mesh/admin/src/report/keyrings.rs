//! Keyrings with their generations.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::tenant::{GenerationState, Keyring};
use keymesh_wire::body::CustodyClass;
use keymesh_wire::entries::{KeyringUsage, SealedCount};
use keymesh_wire::ids::{KeyringId, NamespaceId, RootId, StatementId};
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use crate::rules::generations::{Members, readiness, state_of};
use crate::text::Render;
use crate::text::format::{count, list_words};
use crate::text::names::{Names, joined, keyring_path, namespace_path};
use crate::text::table::{Table, cell, list_cell};
use crate::text::view::View;
use crate::text::words::{AMBIGUOUS, class_word, expiry_words};

/// The result of `keymesh keyring list`.
#[derive(Debug, Serialize)]
pub struct KeyringList {
    pub keyrings: Vec<KeyringReport>,
}

/// A keyring with its generations.
#[derive(Debug, Clone, Serialize)]
pub struct KeyringReport {
    pub keyring: KeyringId,
    pub path: String,
    pub names: BTreeSet<String>,
    /// All its names, if it has several.
    pub name: String,
    pub namespace: NamespaceId,
    pub namespace_path: String,
    pub class: &'static str,
    /// The duration of a lease; `None` for a quorum keyring.
    #[serde(rename = "lease_ms")]
    pub lease: Option<Millis>,
    pub root: RootId,
    /// The number of its keys.
    pub keys: usize,
    /// True if another keyring of the namespace has one of its names.
    pub ambiguous: bool,
    /// Nodes that have read all its keys.
    pub readers: Vec<String>,
    /// Lessees that reported a false public key.
    pub accusers: Vec<String>,
    pub generations: Vec<GenerationReport>,
    /// The number of its keys that are due for rotation.
    pub rotate_due: usize,
    /// The time after which none of its keys is released.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<WallTime>,
}

/// A generation of a leased keyring.
#[derive(Debug, Clone, Serialize)]
pub struct GenerationReport {
    pub generation: u32,
    pub opened: Option<StatementId>,
    pub state: &'static str,
    pub attested: bool,
    pub creator: String,
    pub readers: Vec<String>,
    /// Readers that were expelled since.
    pub expelled: Vec<String>,
    pub accusers: Vec<String>,
}

/// The number of keys in each keyring.
#[derive(Debug)]
pub struct KeyCounts {
    pub usage: BTreeMap<KeyringId, KeyringUsage>,
    pub members: Members,
}

impl KeyCounts {
    /// Returns the number of keys in a keyring.
    fn held(&self, id: &KeyringId) -> usize {
        self.usage.get(id).map_or(0, |usage| usage.keys)
    }

    /// Returns how many of them are due for rotation, by the rule of [`TenantState::due`].
    fn due(&self, id: &KeyringId, keyring: &Keyring) -> usize {
        let is_due = |sealed: &&SealedCount| {
            let is_replaced = keyring.root_of(&sealed.generation).is_some_and(|root| root != keyring.root);
            let is_exposed = keyring.generation(&sealed.generation).is_some_and(|generation| {
                !generation.accused_by.is_empty() || !generation.lost(|node| self.members.has(node)).is_empty()
            });
            is_replaced || is_exposed
        };
        let Some(usage) = self.usage.get(id) else { return 0 };
        usage.by_former + usage.sealed.iter().filter(is_due).map(|sealed| sealed.keys).sum::<usize>()
    }
}

impl KeyringReport {
    pub fn of(tenant: &PartialState, (id, keyring): (&KeyringId, &Keyring), counts: &KeyCounts, names: &Names) -> Self {
        let members = &counts.members;
        let readiness = readiness(keyring, members);
        let generation = |generation: &GenerationState| GenerationReport {
            generation: generation.id.number,
            opened: generation.id.opened,
            state: state_of(readiness.as_ref(), generation, members),
            attested: generation.is_attested(),
            creator: names.name(&generation.creator),
            readers: names.sorted(&generation.lessees),
            expelled: names.sorted(&generation.lost(|node| members.has(node))),
            accusers: names.sorted(&generation.accusers),
        };
        Self {
            keyring: *id,
            path: keyring_path(tenant, id),
            names: keyring.names.clone(),
            name: joined(&keyring.names),
            namespace: keyring.namespace,
            namespace_path: namespace_path(tenant, keyring.namespace),
            class: class_word(&keyring.class),
            lease: match &keyring.class {
                CustodyClass::Leased { lease, .. } => Some(*lease),
                CustodyClass::Quorum => None,
            },
            root: keyring.root,
            keys: counts.held(id),
            ambiguous: is_ambiguous(tenant, id),
            readers: names.sorted(&keyring.lessees()),
            accusers: names.sorted(&keyring.accusers()),
            generations: keyring.generations.iter().map(generation).collect(),
            rotate_due: counts.due(id, keyring),
            expires: tenant.expiry(&(*id, None)),
        }
    }
}

/// Returns true if another live keyring of the namespace has one of its names.
fn is_ambiguous(tenant: &PartialState, id: &KeyringId) -> bool {
    let Some(keyring) = tenant.keyrings().get(id) else { return false };
    tenant.keyrings().iter().any(|(other_id, other)| {
        other_id != id && other.namespace == keyring.namespace && !other.names.is_disjoint(&keyring.names)
    })
}

impl Render for KeyringList {
    fn text(&self, view: &View) -> String {
        let ids = view.ids(self.keyrings.iter().map(|keyring| keyring.keyring));
        let mut table = Table::new(["KEYRING", "CLASS", "LEASE", "KEYS", "ID", ""]);
        for keyring in &self.keyrings {
            let mut notes = Vec::new();
            if keyring.ambiguous {
                notes.push(AMBIGUOUS.to_owned());
            }
            if !keyring.accusers.is_empty() {
                notes.push(format!("accused by {}", list_words(&keyring.accusers)));
            }
            if keyring.rotate_due > 0 {
                notes.push(format!("{} due for rotation", count(keyring.rotate_due, "key")));
            }
            notes.extend(keyring.expires.map(expiry_words));
            table.row([
                keyring.path.clone(),
                keyring.class.to_owned(),
                cell(keyring.lease.map(|lease| view.span(lease))),
                keyring.keys.to_string(),
                ids.show(&keyring.keyring),
                notes.join("; "),
            ]);
        }
        table.text(view, "no keyrings yet")
    }
}

impl Render for KeyringReport {
    fn text(&self, view: &View) -> String {
        let mut lines = vec![format!("keyring {} is {}, {}", self.path, self.keyring, self.class)];
        lines.extend(self.expires.map(|end| format!("  {}", expiry_words(end))));
        let mut table = Table::new(["GENERATION", "STATE", "MADE BY", "READ BY", "EXPELLED SINCE", "ACCUSED BY"]);
        for generation in &self.generations {
            table.row([
                generation.generation.to_string(),
                generation.state.to_owned(),
                generation.creator.clone(),
                list_cell(&generation.readers),
                list_cell(&generation.expelled),
                list_cell(&generation.accusers),
            ]);
        }
        if !table.is_empty() {
            lines.push(table.text(view, ""));
        }
        if self.rotate_due > 0 {
            let name = if self.ambiguous { self.keyring.to_string() } else { self.path.clone() };
            lines.push(format!("{} due: `keymesh key rotate --due --keyring {name}`", count(self.rotate_due, "key")));
        }
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::values::words;

    #[test]
    fn keyrings() {
        let generation = GenerationReport {
            generation: 1,
            opened: None,
            state: "current",
            attested: true,
            creator: "ann".into(),
            readers: words(&["n1", "n2"]),
            expelled: words(&["n2"]),
            accusers: Vec::new(),
        };
        let keyring = KeyringReport {
            keyring: KeyringId::from_bytes([3; 32]),
            path: "payments/disks".into(),
            names: BTreeSet::from(["disks".to_owned()]),
            name: "disks".into(),
            namespace: NamespaceId::from_bytes([4; 32]),
            namespace_path: "payments".into(),
            class: "leased",
            lease: Some(Millis::seconds(600)),
            root: RootId::from_bytes([2; 32]),
            keys: 12,
            ambiguous: false,
            readers: words(&["n1", "n2"]),
            accusers: Vec::new(),
            generations: vec![generation],
            rotate_due: 12,
            expires: None,
        };
        assert_matches("keyring-show", &keyring);
        assert_matches("keyring-list", &KeyringList { keyrings: vec![keyring] });
    }
}
