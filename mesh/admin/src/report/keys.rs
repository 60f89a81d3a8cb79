//! Keys with their versions.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::tenant::{Key, KeyVersion, RotationDue};
use keymesh_wire::body::{Ending, KeyOrigin, KeyState, Owner};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, PrincipalId, RootId, StatementId, VersionId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::post_quantum::loot;
use crate::rules::generations::Members;
use crate::text::Render;
use crate::text::format::list_words;
use crate::text::ids::short;
use crate::text::names::{Names, joined, key_path, keyring_path};
use crate::text::page::NextPage;
use crate::text::table::{Table, cell};
use crate::text::time::moment;
use crate::text::view::View;
use crate::text::words::{AMBIGUOUS, class_word, expiry_words, state_word};

/// The result of `keymesh key list`.
#[derive(Debug, Serialize)]
pub struct KeyList {
    pub keys: Vec<KeyReport>,
    #[serde(flatten)]
    pub page: NextPage,
}

/// A key with its versions.
#[derive(Debug, Clone, Serialize)]
pub struct KeyReport {
    pub key: KeyId,
    pub path: String,
    /// All its names, if it has several.
    pub name: String,
    pub keyring: KeyringId,
    pub keyring_path: String,
    pub class: &'static str,
    pub state: KeyState,
    /// The machine for which `context.owns` is true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<Box<Owner>>,
    /// Oldest first.
    pub versions: Vec<VersionReport>,
    /// True if another key of its keyring has one of its names.
    pub ambiguous: bool,
    /// The earliest time at which its ciphertexts are erased, if it is being destroyed.
    pub erase_after: Option<WallTime>,
    /// The reasons for a rotation, if it is due.
    pub rotate_due: Option<DueReport>,
    /// The time at which it reaches its maximum age.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rotate_by: Option<WallTime>,
    /// The time after which it is not released, also because its keyring expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<WallTime>,
    /// The nodes that erased it, if it was destroyed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub erasure: Option<ErasureReport>,
}

/// The nodes that confirmed that they erased a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ErasureReport {
    pub confirmed: Vec<ErasedBy>,
    /// Nodes of the tenant that have not.
    pub missing: Vec<String>,
}

/// The confirmation of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ErasedBy {
    pub node: String,
    pub time: WallTime,
}

impl ErasureReport {
    /// Returns the confirmations for a destroyed key. Nodes of earlier versions make none.
    pub fn of(tenant: &PartialState, id: &KeyId, names: &Names) -> Option<Self> {
        let is_destroyed = tenant.loaded_keys().get(id).is_some_and(|key| key.state == KeyState::Destroyed);
        if !is_destroyed || !tenant.is_at_level_3() {
            return None;
        }
        let erased = tenant.erasures_of(id);
        let confirmed = erased.into_iter().flat_map(|erased| erased.iter());
        let mut confirmed: Vec<ErasedBy> =
            confirmed.map(|(node, time)| ErasedBy { node: names.name(node), time: *time }).collect();
        confirmed.sort_by(|one, other| one.node.cmp(&other.node));
        let missing = names.sorted(tenant.nodes().keys().filter(|node| !tenant.is_erased_by(id, node)));
        Some(Self { confirmed, missing })
    }
}

/// A version of a key.
#[derive(Debug, Clone, Serialize)]
pub struct VersionReport {
    pub version: VersionId,
    /// The generation that it is sealed to; 0 in a quorum keyring.
    pub generation: u32,
    pub opened: Option<StatementId>,
    pub state: &'static str,
    /// The earliest time of its end, while admins can still cancel that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ends_after: Option<WallTime>,
    pub ciphertext: BlobHash,
    pub time: WallTime,
    /// Absent if the command line generated the key material.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub origin: Option<KeyOrigin>,
    /// The person or program that created it, and so knew its material. Absent for gateways.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub made_by: Option<PrincipalId>,
    /// The name of this person or program.
    #[serde(skip)]
    pub maker: Option<String>,
}

/// The reasons why a key should get a new version.
#[derive(Debug, Clone, Serialize)]
pub struct DueReport {
    pub generation: u32,
    pub opened: Option<StatementId>,
    /// Nodes and persons who could read the key and were expelled.
    pub expelled: Vec<String>,
    /// Lessees that reported a false public key.
    pub accused_by: Vec<String>,
    /// The root of its newest version, if another one replaced it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaced_root: Option<RootId>,
    /// The number of custodians whose secrets a quantum computer needs for it, if a new version would need more.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weak_protection: Option<u8>,
}

impl DueReport {
    pub fn of(due: &RotationDue, names: &Names) -> Self {
        Self {
            generation: due.generation.number,
            opened: due.generation.opened,
            expelled: names.sorted(&due.expelled),
            accused_by: names.sorted(&due.accused_by),
            replaced_root: due.replaced_root,
            weak_protection: due.weak_protection,
        }
    }
}

impl KeyReport {
    pub fn of(
        tenant: &PartialState,
        (id, key): (&KeyId, &Key),
        twins: &DuplicateKeys,
        members: &Members,
        names: &Names,
    ) -> Self {
        let version = |version: &KeyVersion| VersionReport {
            version: version.wrapped.version,
            generation: version.wrapped.generation,
            opened: version.wrapped.opened,
            state: version_state(key, version),
            ends_after: if let Some(Ending::After(after)) = version.ending { Some(after) } else { None },
            ciphertext: version.wrapped.ciphertext,
            time: version.time,
            origin: version.wrapped.origin,
            made_by: version.author,
            maker: version.author.map(|author| names.name(&author)),
        };
        Self {
            key: *id,
            path: key_path(tenant, id),
            name: joined(&key.names),
            keyring: key.keyring,
            keyring_path: keyring_path(tenant, &key.keyring),
            class: tenant.keyrings().get(&key.keyring).map_or("-", |keyring| class_word(&keyring.class)),
            state: key.state,
            owner: key.owner.clone(),
            versions: key.versions.iter().map(version).collect(),
            ambiguous: twins.has(id),
            erase_after: key.erase_after,
            rotate_due: tenant.due(id, |node| members.has(node)).map(|due| DueReport::of(&due, names)),
            rotate_by: tenant.rotate_by(key),
            expires: tenant.expiry_of(id).filter(|_| key.state < KeyState::Deactivated),
            erasure: ErasureReport::of(tenant, id, names),
        }
    }
}

/// Keys that share their name with another key in their keyring.
#[derive(Debug)]
pub struct DuplicateKeys(BTreeSet<KeyId>);

impl DuplicateKeys {
    pub fn of(tenant: &PartialState) -> Self {
        let mut first: BTreeMap<(KeyringId, &str), KeyId> = BTreeMap::new();
        let mut twins = BTreeSet::new();
        for (id, key) in tenant.loaded_keys().iter() {
            for name in &key.names {
                if let Some(other) = first.insert((key.keyring, name), *id) {
                    twins.extend([other, *id]);
                }
            }
        }
        Self(twins)
    }

    fn has(&self, id: &KeyId) -> bool {
        self.0.contains(id)
    }
}

/// Returns a version's state according to NIST SP 800-57: only the newest version encrypts new data; older ones remain
/// for existing data.
fn version_state(key: &Key, version: &KeyVersion) -> &'static str {
    match key.state {
        _ if version.ending == Some(Ending::Final) => "destroyed",
        KeyState::Active | KeyState::Suspended if key.newest() != Some(version) => "deactivated",
        state => state_word(state),
    }
}

impl Render for KeyList {
    fn text(&self, view: &View) -> String {
        let ids = view.ids(self.keys.iter().map(|key| key.key));
        let mut table = Table::new(["KEY", "STATE", "VERSIONS", "CLASS", "ID", ""]);
        for key in &self.keys {
            let mut notes = Vec::new();
            if key.name.is_empty() {
                notes.push("without a name: see `keymesh key adopt`".to_owned());
            }
            if key.ambiguous {
                notes.push(AMBIGUOUS.to_owned());
            }
            notes.extend(key.erase_after.map(erasure_words));
            notes.extend(key.rotate_due.as_ref().map(DueReport::describe));
            notes.extend(key.expires.map(expiry_words));
            table.row([
                key.path.clone(),
                state_word(key.state).to_owned(),
                key.versions.len().to_string(),
                key.class.to_owned(),
                ids.show(&key.key),
                notes.join("; "),
            ]);
        }
        self.page.below(table.text(view, self.page.or("no keys yet")))
    }
}

impl Render for KeyReport {
    fn text(&self, view: &View) -> String {
        let mut lines = vec![
            format!("key {} is {}", self.path, self.key),
            format!("  {}, in keyring {}", state_word(self.state), self.keyring),
        ];
        lines.extend(self.owner.iter().map(|owner| format!("  owned by {owner}")));
        lines.extend(self.rotate_due.iter().map(|due| format!("  {}", due.describe())));
        lines.extend(self.rotate_by.map(|due| format!("  needs a new version by {}", moment(due))));
        lines.extend(self.expires.map(|end| format!("  {}", expiry_words(end))));
        lines.extend(self.erase_after.map(|after| format!("  {}", erasure_words(after))));
        lines.extend(self.erasure.iter().map(|erasure| format!("  {}", erasure.describe())));
        let ids = view.ids(self.versions.iter().map(|version| version.version));
        lines.extend(self.versions.iter().filter_map(|one| {
            Some(format!("  earliest end of version {}: {}", ids.show(&one.version), moment(one.ends_after?)))
        }));
        let mut table = Table::new(["VERSION", "STATE", "GENERATION", "MADE", "BY"]);
        for version in &self.versions {
            let generation = cell((version.generation > 0).then_some(version.generation));
            table.row([
                ids.show(&version.version),
                version.state.to_owned(),
                generation,
                moment(version.time),
                cell(version.maker.as_ref()),
            ]);
        }
        lines.push(table.text(view, ""));
        lines.join("\n")
    }
}

fn erasure_words(after: WallTime) -> String {
    format!("earliest erasure: {}", moment(after))
}

impl ErasureReport {
    /// Names the nodes that have erased a key and those that have not.
    pub fn describe(&self) -> String {
        let confirmed: Vec<String> = self.confirmed.iter().map(|erased| erased.node.clone()).collect();
        match (confirmed.is_empty(), self.missing.is_empty()) {
            (true, _) => "no node has confirmed the erasure yet".to_owned(),
            (false, true) => format!("erased by all nodes: {}", list_words(&confirmed)),
            (false, false) => {
                format!("erased by {}; not confirmed by {}", list_words(&confirmed), list_words(&self.missing))
            }
        }
    }
}

impl DueReport {
    /// Explains why a key is due.
    pub fn describe(&self) -> String {
        let mut reasons = Vec::new();
        if !self.expelled.is_empty() {
            reasons.push(format!("{} could read it and was expelled", list_words(&self.expelled)));
        }
        if !self.accused_by.is_empty() {
            reasons.push(format!("{} reported a false public key", list_words(&self.accused_by)));
        }
        reasons.extend(self.replaced_root.map(|root| format!("{}, to which it is sealed, was replaced", short(&root))));
        reasons.extend(self.weak_protection.map(|needed| format!("a quantum computer opens it with {}", loot(needed))));
        format!("rotate-due: {}", reasons.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;
    use crate::testing::values::{NOW, before, words};

    fn key() -> KeyReport {
        let version = |number: u8, state, time| VersionReport {
            ends_after: None,
            version: VersionId::from_bytes([number; 16]),
            generation: u32::from(number),
            opened: (number > 1).then(|| StatementId::from_bytes([number; 32])),
            state,
            ciphertext: BlobHash::from_bytes([number; 32]),
            time,
            origin: None,
            made_by: None,
            maker: None,
        };
        KeyReport {
            owner: None,
            key: KeyId::from_bytes([7; 32]),
            path: "payments/disks/web".into(),
            name: "web".into(),
            keyring: KeyringId::from_bytes([3; 32]),
            keyring_path: "payments/disks".into(),
            class: "leased",
            state: KeyState::Active,
            versions: vec![version(1, "deactivated", before(90)), version(2, "active", before(30))],
            ambiguous: false,
            erase_after: None,
            rotate_due: Some(DueReport {
                generation: 2,
                opened: Some(StatementId::from_bytes([2; 32])),
                expelled: words(&["n4"]),
                accused_by: Vec::new(),
                replaced_root: None,
                weak_protection: None,
            }),
            rotate_by: None,
            expires: None,
            erasure: None,
        }
    }

    #[test]
    fn keys() {
        assert_matches("key-show", &key());
        let gone = KeyReport {
            key: KeyId::from_bytes([8; 32]),
            path: "payments/disks/old".into(),
            name: "old".into(),
            state: KeyState::Destroyed,
            versions: Vec::new(),
            ambiguous: true,
            erase_after: Some(NOW),
            rotate_due: None,
            ..key()
        };
        let page = NextPage::default();
        assert_matches("key-list", &KeyList { keys: vec![key(), gone], page });
    }

    #[test]
    fn versions_with_their_authors() {
        let mut key = KeyReport { rotate_due: None, ..key() };
        for (version, maker) in key.versions.iter_mut().zip(["ann", "eve"]) {
            version.made_by = Some(PrincipalId::from_bytes([maker.as_bytes()[0]; 32]));
            version.maker = Some(maker.to_owned());
        }
        assert_matches("key-show-authors", &key);
    }

    #[test]
    fn the_end_of_a_key() {
        let ends = KeyReport { rotate_due: None, rotate_by: Some(NOW), expires: Some(NOW), ..key() };
        assert_matches("key-show-expires", &ends);
        let confirmed = vec![ErasedBy { node: "n1".into(), time: NOW }];
        let erasure = Some(ErasureReport { confirmed, missing: words(&["n2", "n3"]) });
        let erase_after = Some(before(1));
        assert_matches(
            "key-show-destroyed",
            &KeyReport { state: KeyState::Destroyed, rotate_due: None, erase_after, erasure, ..key() },
        );
    }
}
