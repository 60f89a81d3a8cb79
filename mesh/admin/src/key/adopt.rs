//! Gives names to keys that someone created after losing the right to create keys.
//!
//! Nodes keep such *late* keys, because a disk may depend on them, but without a name. Late versions of other keys are
//! kept, too, and are never used as the newest.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::authority::Authority;
use keymesh_mesh::state::tenant::{Key, Lookup};
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, KeyState, Named, Renaming, key_id};
use keymesh_wire::ids::{KeyId, KeyringId, PrincipalId};
use keymesh_wire::limits::NAME_BYTES;
use serde::Serialize;

use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::session::change_set::ChangeSet;
use crate::session::connect::{self, FetchedTenant, NodeSelection};
use crate::session::env::Env;
use crate::session::{author, names};
use crate::text::format::{count, list_words, printable};
use crate::text::names::{key_path, keyring_path};
use crate::text::natural_order::natural_key;

/// Maximum number of keys that the text lists in one place.
const MAX_LISTED: usize = 20;

/// Adopts the late keys of a person, in the tenant or in one keyring.
pub fn by(env: &Env, person: &str, keyring: Option<&str>) -> Result<Plan, AdminError> {
    // A single node could leave some out.
    let FetchedTenant { held, doors } = connect::tenant_document(env, None, NodeSelection::All)?;
    let tenant = held.tenant();
    let author = author::find(&held.document, person)?;
    let keyring = keyring.map(|text| names::keyring(tenant, text)).transpose()?;
    let late = LateWork::by(&held.document, tenant, &author.principal, keyring);
    let report = AdoptedKeys {
        author: author.principal,
        adopted: named(tenant, late.keys),
        late_versions: late.versions.values().sum(),
        rotate: late.versions.keys().map(|key| key_path(tenant, key)).collect(),
        by: author.name,
    };
    if report.adopted.is_empty() {
        return Ok(Plan::done(report.outcome(SentReport::default())));
    }
    let mut changes = ChangeSet::on(held, doors, env.signer()?);
    for key in &report.adopted {
        let new = Renaming { object: Named::Key(key.key), name: key.name.clone() };
        changes.add(env, &changes.held.tenant().renaming(new))?;
    }
    Ok(Draft::of(env, changes)
        .warn(report.question())
        .send(NodeSelection::First, move |_, sent| report.outcome(sent.report())))
}

/// Returns the number of keys without a name that a person created without the right to do so.
pub(crate) fn unnamed(document: &Document, tenant: &TenantState, author: &PrincipalId) -> usize {
    LateWork::by(document, tenant, author, None).keys.len()
}

/// What a person created without the right to do so.
#[derive(Debug, Default)]
struct LateWork {
    /// Keys without a name, with the names that they were created with.
    keys: BTreeMap<KeyId, (KeyringId, String)>,
    /// The numbers of late versions of other keys.
    versions: BTreeMap<KeyId, usize>,
}

impl LateWork {
    fn by(document: &Document, tenant: &TenantState, author: &PrincipalId, only: Option<KeyringId>) -> Self {
        let (graph, authority) = (document.graph(), Authority::made(document.graph(), document.judgement()));
        let key = |id: &KeyId| tenant.keys.get(id).filter(|key| key.state != KeyState::Destroyed);
        let is_meant = |keyring: KeyringId| only.is_none_or(|only| only == keyring);
        let is_late = |key: &Key| key.versions.iter().all(|version| version.late);
        let mut work = Self::default();
        for (index, statement) in graph.entries().iter().map(|entry| &entry.statement).enumerate() {
            if statement.author() != *author || !authority.is_late(index) {
                continue;
            }
            match statement.body() {
                Some(Body::CreateKey(new)) => {
                    let id = key_id(&document.id(), author, &new.nonce);
                    if key(&id).is_some_and(|key| key.names.is_empty() && is_meant(key.keyring)) {
                        work.keys.entry(id).or_insert_with(|| (new.keyring, new.name.clone()));
                    }
                }
                Some(Body::AddVersion(new))
                    if key(&new.key).is_some_and(|key| !is_late(key) && is_meant(key.keyring)) =>
                {
                    *work.versions.entry(new.key).or_default() += 1;
                }
                _ => {}
            }
        }
        work
    }
}

/// Selects a free name for each key: the original one or, if another key has it now, the same with a number.
fn named(tenant: &TenantState, keys: BTreeMap<KeyId, (KeyringId, String)>) -> Vec<AdoptedKey> {
    let mut taken: BTreeSet<(KeyringId, String)> = BTreeSet::new();
    let mut adopted = Vec::new();
    for (key, (keyring, original)) in keys {
        let is_free =
            |name: &str| tenant.find_key(keyring, name) == Lookup::None && !taken.contains(&(keyring, name.to_owned()));
        let (mut name, mut number) = (original.clone(), 2);
        while !is_free(&name) {
            let end = format!("-{number}");
            name = format!("{}{end}", &original[..original.len().min(NAME_BYTES - end.len())]);
            number += 1;
        }
        taken.insert((keyring, name.clone()));
        // A late keyring has no name either, and can be given by id.
        let has_name = tenant.keyrings.get(&keyring).is_some_and(|keyring| !keyring.names.is_empty());
        let place = if has_name { keyring_path(tenant, &keyring) } else { keyring.to_string() };
        let original_name = (name != original).then_some(original);
        adopted.push(AdoptedKey { key, path: format!("{place}/{name}"), original_name, name });
    }
    adopted.sort_by_cached_key(|key| natural_key(key.path.as_str()));
    adopted
}

/// What `keymesh key adopt` adds to the JSON of its statements.
#[derive(Debug, Serialize)]
struct AdoptedKeys {
    author: PrincipalId,
    adopted: Vec<AdoptedKey>,
    /// The number of versions that the person added to other keys without the right to do so.
    late_versions: usize,
    /// The paths of these other keys.
    rotate: Vec<String>,
    /// The author's name.
    #[serde(skip)]
    by: String,
}

/// A key that got a name.
#[derive(Debug, Serialize)]
struct AdoptedKey {
    key: KeyId,
    path: String,
    /// The name that it was created with, if another key has it now.
    #[serde(skip_serializing_if = "Option::is_none")]
    original_name: Option<String>,
    #[serde(skip)]
    name: String,
}

impl AdoptedKeys {
    fn lines(&self) -> Vec<String> {
        let describe = |key: &AdoptedKey| match &key.original_name {
            Some(taken) => format!("  {}, because another key has the name {taken}", key.path),
            None => format!("  {}", key.path),
        };
        let mut lines: Vec<String> = self.adopted.iter().take(MAX_LISTED).map(describe).collect();
        if self.adopted.len() > MAX_LISTED {
            lines.push(format!("  and {} more", self.adopted.len() - MAX_LISTED));
        }
        lines
    }

    fn question(&self) -> Vec<String> {
        let what = format!("give names to {} that {} created:", count(self.adopted.len(), "key"), self.by);
        let warning =
            format!("Anyone with {}'s key could have created these. Adopt only those that you expect.", self.by);
        let lines = std::iter::once(what).chain(self.lines()).chain([warning]);
        lines.map(|line| printable(&line)).collect()
    }

    /// Explains what to do about late versions.
    fn versions(&self) -> Option<String> {
        let mut keys: Vec<String> = self.rotate.iter().take(MAX_LISTED).cloned().collect();
        if self.rotate.len() > MAX_LISTED {
            keys.push(format!("{} more", self.rotate.len() - MAX_LISTED));
        }
        (self.late_versions > 0).then(|| {
            format!(
                "not adopted: {} that {} added to other keys. Such a version is never used as the newest; to replace \
                 it, run `keymesh key rotate` with {}",
                count(self.late_versions, "version"),
                self.by,
                list_words(&keys)
            )
        })
    }

    fn outcome(&self, sent: SentReport) -> ChangeOutcome {
        let what = match self.adopted.len() {
            0 => format!("there are no keys without a name by {}", self.by),
            keys if !sent.is_effective() => {
                format!("proposed to name {} that {} created:", count(keys, "key"), self.by)
            }
            keys => format!("named {} that {} created:", count(keys, "key"), self.by),
        };
        ChangeOutcome::with_own_status(sent, what).lines(self.lines()).unreached().lines(self.versions()).facts(self)
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::NewVersion;

    use super::*;
    use crate::report::outcome::StatementStatus;
    use crate::testing::document::{TestDocument, key_of, new_key, version};
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    #[test]
    fn late_keys_get_their_names_back_unless_others_have_them() {
        let mut tenant = TestDocument::tenant(1);
        tenant.make_block();
        let keyring = tenant.keyring();
        let old = tenant.key("ann", keyring, "old");
        tenant.make_block();
        let apart = tenant.heads();
        let removal = tenant.sign("ann", &Body::RemoveAdmin(key_of("bob").principal()));
        tenant.sign("cem", &Body::Endorse(removal));
        // On the other side of a partition, bob does not know of it.
        let mut last = apart;
        for name in ["web", "db"] {
            last = vec![tenant.sign_after("bob", &last, &new_key(keyring, name))];
        }
        let more = Body::AddVersion(NewVersion { key: old, keyring, version: version(9) });
        tenant.sign_after("bob", &last, &more);
        tenant.key("ann", keyring, "web");

        let late = |tenant: &TestDocument, only| {
            LateWork::by(&tenant.document, tenant.state(), &key_of("bob").principal(), only)
        };
        let work = late(&tenant, None);
        assert_eq!((work.keys.len(), work.versions), (2, BTreeMap::from([(old, 1)])));
        assert!(late(&tenant, Some(KeyringId::from_bytes([9; 32]))).keys.is_empty(), "of another keyring");
        let adopted = named(tenant.state(), work.keys);
        let paths: Vec<&str> = adopted.iter().map(|key| key.path.as_str()).collect();
        assert_eq!(paths, ["dev/disks/db", "dev/disks/web-2"]);
        assert_eq!(adopted[1].original_name.as_deref(), Some("web"));

        for key in adopted {
            tenant.sign("ann", &Body::Rename(Renaming { object: Named::Key(key.key), name: key.name }));
        }
        assert!(late(&tenant, None).keys.is_empty());
        let web = tenant.id_of_key("bob", "web");
        assert_eq!(tenant.state().find_key(keyring, "web-2"), Lookup::One(web));
    }

    #[test]
    fn a_long_name_is_shortened_before_it_gets_a_number() {
        let mut tenant = TestDocument::tenant(1);
        let keyring = tenant.keyring();
        let long = "a".repeat(NAME_BYTES);
        tenant.key("ann", keyring, &long);
        let keys = [1, 2].map(|number| (KeyId::from_bytes([number; 32]), (keyring, long.clone())));
        let names: Vec<String> = named(tenant.state(), keys.into()).into_iter().map(|key| key.name).collect();
        let shortened = "a".repeat(NAME_BYTES - 2);
        assert_eq!(names, [format!("{shortened}-2"), format!("{shortened}-3")]);
    }

    #[test]
    fn adopted_keys() {
        let adopted = |number, name: &str, original: Option<&str>| AdoptedKey {
            key: KeyId::from_bytes([number; 32]),
            path: format!("payments/disks/{name}"),
            original_name: original.map(str::to_owned),
            name: name.to_owned(),
        };
        let mut report = AdoptedKeys {
            author: PrincipalId::from_bytes([10; 32]),
            adopted: vec![adopted(7, "db", None), adopted(8, "web-2", Some("web"))],
            late_versions: 1,
            rotate: vec!["payments/disks/old".into()],
            by: "eve".into(),
        };
        assert_matches("key-adopt", &report.outcome(sent("rename", StatementStatus::Effective)));
        (report.adopted, report.late_versions) = (Vec::new(), 0);
        report.rotate.clear();
        assert_matches("key-adopt-nothing", &report.outcome(SentReport::default()));
    }
}
