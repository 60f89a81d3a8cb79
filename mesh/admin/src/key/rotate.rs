//! Adds a version to many keys.
//!
//! A key is due if an expelled node or admin could read it, if another root replaced that of its newest version, if it
//! has reached its maximum age, or if a new version would be protected better against quantum computers.
//!
//! The tenant's document alone determines that. The command can therefore be interrupted and
//! repeated at any point: keys that already have a new version are not due any more. Old versions remain and are released by
//! their ids. In the terms of NIST SP 800-57 they are deactivated: they decrypt existing data but encrypt nothing new.
//!
//! New versions have the length of the previous ones. Some keys are only listed: see `LeftOut`.

use std::collections::BTreeMap;

use keymesh_advisor::situation::is_lost;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Key, RotationDue};
use keymesh_wire::body::{Body, GenerationRef, KeyState, NewVersion, Role, Scope};
use keymesh_wire::ids::{KeyId, KeyringId, VersionId};
use keymesh_wire::time::{Millis, WallTime};
use serde::{Serialize, Serializer};

use super::left_out::{LeftOut, ListedKey};
use crate::error::AdminError;
use crate::key;
use crate::plan::{Draft, Plan, PlannedChange};
use crate::report::keys::DueReport;
use crate::report::old_versions::root_of;
use crate::report::outcome::Unconfirmed;
use crate::rules::generations::{self, Readiness};
use crate::session::author::with_former;
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::generation::{self, Sealer};
use crate::session::key_lengths;
use crate::session::names::{self, principal_names};
use crate::session::sealing::{KeyBytes, Material};
use crate::text::Render;
use crate::text::format::{abridged, count};
use crate::text::names::{Names, key_path, keyring_path};
use crate::text::time::moment;
use crate::text::view::View;
use crate::warning::WarningKind;

/// Number of keys that get a new version in one submission.
const BATCH_SIZE: usize = 64;

/// Number of submissions after which the document is read again, because another admin may be rotating keys, too.
const BATCHES_UNTIL_REREAD: usize = 16;

/// Maximum number of keys whose previous versions the text names.
const MAX_NAMED: usize = 10;

/// The effect of a rotation on programs. The mesh cannot tell what they use a key for.
pub const PROGRAMS: &str = "Volumes keep their versions, and so do services until `keymesh-agent key switch`. New machines and agents \
                            of 0.5.0 get the new one, and need the previous one for existing data";

/// Selects the keys to rotate.
#[derive(Debug, Clone, Default)]
pub struct Which {
    /// Keys whose newest version is older than this, instead of keys that are due.
    pub older_than: Option<Millis>,
    /// Only keys in or below this namespace, by path or id.
    pub namespace: Option<String>,
    /// Only keys in this keyring, by path or id.
    pub keyring: Option<String>,
    /// These keys, as long as these are their newest versions, instead of keys that are due.
    pub newest: Option<BTreeMap<KeyId, VersionId>>,
}

/// The reasons to rotate a key. There are none if the caller chose the key.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Reasons {
    exposed: Option<RotationDue>,
    /// The time at which its newest version became too old.
    aged: Option<WallTime>,
}

/// The keys to rotate.
#[derive(Debug, Default)]
struct Selection {
    keyrings: BTreeMap<KeyringId, Vec<(KeyId, Reasons)>>,
    /// The number of other keys, in keyrings that the signer may not change.
    others: usize,
    left_out: LeftOut,
    /// Selected keyrings without a generation for new versions, in which the signer may open one. They need not have keys.
    to_renew: Vec<KeyringId>,
}

impl Selection {
    /// Selects keys. The sealer's time stays the same during a rotation, so that no key is rotated twice.
    fn new(tenant: &TenantState, which: &Which, sealer: &Sealer) -> Result<Self, AdminError> {
        let Sealer { who, members, now, .. } = sealer;
        let namespace = which.namespace.as_deref().map(|text| names::namespace(tenant, text)).transpose()?;
        let only = which.keyring.as_deref().map(|text| names::keyring(tenant, text)).transpose()?;
        let is_selected = |id: &KeyringId| {
            let is_inside = |namespace| tenant.covers(&Scope::Namespace(namespace), &Scope::Keyring(*id));
            only.is_none_or(|only| only == *id) && namespace.is_none_or(is_inside)
        };
        // For each keyring, whether the signer may rotate its keys, and their maximum age.
        let selected = tenant.keyrings.keys().filter(|id| is_selected(id)).map(|id| {
            let age = which.older_than.or_else(|| tenant.max_age(id));
            (*id, (tenant.may(who, Role::KeyMaker, Scope::Keyring(*id)), age))
        });
        let selected: BTreeMap<KeyringId, (bool, Option<Millis>)> = selected.collect();
        let mut selection = Self::default();
        for (id, key) in &tenant.keys {
            let Some((is_mine, age)) = selected.get(&key.keyring) else { continue };
            let exposed = tenant.due(id, |node| members.has(node)).filter(|_| which.older_than.is_none());
            let aged =
                age.and_then(|age| outlived(key, age, *now)).filter(|_| tenant.expired_since(id, *now).is_none());
            let is_asked = match &which.newest {
                Some(newest) => newest
                    .get(id)
                    .is_some_and(|known| key.newest().is_some_and(|newest| newest.wrapped.version == *known)),
                None => exposed.is_some() || aged.is_some(),
            };
            if !is_asked {
                continue;
            }
            if !is_mine {
                selection.others += 1;
            } else if !selection.left_out.takes(tenant, id, key) {
                selection.keyrings.entry(key.keyring).or_default().push((*id, Reasons { exposed, aged }));
            }
        }
        let is_lacking = |id: &&KeyringId| match selection.keyrings.contains_key(*id) {
            true => readiness(tenant, id, sealer) == Some(Readiness::None),
            // Otherwise, those who may only create keys could not use the keyring.
            false => {
                let readiness = tenant.keyrings.get(*id).and_then(|known| generations::readiness(known, members));
                which.older_than.is_none() && which.newest.is_none() && readiness == Some(Readiness::None)
            }
        };
        let to_renew = selected.keys().filter(is_lacking).filter(|id| sealer.may_open(tenant, id)).copied().collect();
        Ok(Self { to_renew, ..selection })
    }

    fn ids(&self) -> impl Iterator<Item = &KeyId> {
        self.keyrings.values().flatten().map(|(id, _)| id)
    }

    /// Leaves out the keys whose length is unknown.
    fn require_lengths(&mut self, tenant: &TenantState, is_known: impl Fn(&KeyId) -> bool) {
        for keys in self.keyrings.values_mut() {
            let unknown = keys.extract_if(.., |(id, _)| !is_known(id));
            self.left_out.unknown_length.extend(unknown.map(|(id, _)| ListedKey::of(tenant, &id)));
        }
        self.keyrings.retain(|_, keys| !keys.is_empty());
    }

    fn keys(&self) -> usize {
        self.keyrings.values().map(Vec::len).sum()
    }

    /// Returns the next keys that can be rotated now, with the generations to seal to. Quorum keyrings have none.
    fn next_batch(&self, tenant: &TenantState, sealer: &Sealer) -> Vec<(KeyringId, Option<GenerationRef>, KeyId)> {
        let mut batch = Vec::new();
        for (id, keys) in &self.keyrings {
            let generation = match readiness(tenant, id, sealer) {
                None => None,
                Some(Readiness::Current(generation)) => Some(generation),
                Some(Readiness::Awaited(_) | Readiness::None) => continue,
            };
            let free = BATCH_SIZE - batch.len();
            batch.extend(keys.iter().take(free).map(|(key, _)| (*id, generation, *key)));
        }
        batch
    }
}

/// Returns the time at which the newest version of a key reached an age, if it did before `now`.
fn outlived(key: &Key, age: Millis, now: WallTime) -> Option<WallTime> {
    let newest = key.newest().filter(|_| key.state < KeyState::Deactivated)?;
    Some(newest.time.plus(age)).filter(|end| *end < now)
}

/// Returns the readiness of a keyring for new versions; `None` for a quorum keyring, which is always ready.
fn readiness(tenant: &TenantState, keyring: &KeyringId, sealer: &Sealer) -> Option<Readiness> {
    let best = generations::best_readiness(tenant, tenant.keyrings.get(keyring)?, &sealer.members)?;
    Some(sealer.readiness(tenant, keyring, best))
}

/// Shows what [`several`] would do.
pub fn dry_run(env: &Env, which: &Which) -> Result<RotationPlan, AdminError> {
    let changes = ChangeSet::on_confirmed_tenant(env)?;
    let (tenant, sealer) = (changes.held.tenant(), Sealer::of(env, &changes));
    let names = with_former(principal_names(env, tenant), &changes.held.document);
    Ok(foreseen(tenant, Selection::new(tenant, which, &sealer)?, &sealer, &names))
}

/// Rotates the selected keys. Without `bytes`, each key keeps its length.
pub fn several(env: &Env, which: Which, bytes: Option<KeyBytes>) -> Result<Plan<RotationReport>, AdminError> {
    let changes = ChangeSet::on_confirmed_tenant(env)?;
    let tenant = changes.held.tenant();
    let selection = Selection::new(tenant, &which, &Sealer::of(env, &changes))?;
    let paths: Vec<String> = selection.ids().map(|id| key_path(tenant, id)).collect();
    let renewal =
        |id| PlannedChange::later("open-generation", format!("open a generation of {}", keyring_path(tenant, id)), 0);
    let mut planned: Vec<PlannedChange> = selection.to_renew.iter().map(renewal).collect();
    let mut impact = Vec::new();
    if !paths.is_empty() {
        let what = format!("rotate {}: {}", count(paths.len(), "key"), abridged(&paths));
        impact = vec![format!("{what} (--dry-run lists all)"), format!("{PROGRAMS}.")];
        planned.push(PlannedChange::later("add-version", what, 0));
    }
    let draft = Draft::with(changes).changes(planned).warn(impact);
    Ok(draft.then(move |env, changes| rotate(env, changes, &which, bytes)))
}

/// Rotates the selected keys of a tenant. Without `bytes`, each key keeps its length.
pub fn rotate(
    env: &Env,
    mut changes: ChangeSet,
    which: &Which,
    bytes: Option<KeyBytes>,
) -> Result<RotationReport, AdminError> {
    let sealer = Sealer::of(env, &changes);
    let planned = Selection::new(changes.held.tenant(), which, &sealer)?;
    let mut opened = Vec::new();
    for keyrings in planned.to_renew.chunks(BATCH_SIZE) {
        for keyring in keyrings {
            opened.push(generation::open(env, &mut changes, *keyring)?);
        }
        env.progress(format!("opening {}", count(keyrings.len(), "generation")));
        let (doors, signer) = (changes.doors().to_vec(), changes.signer.clone());
        changes = ChangeSet::on(changes.send(env, NodeSelection::First)?.held, doors, signer);
    }
    let keyrings: Vec<KeyringId> = planned.keyrings.keys().copied().collect();
    changes = generation::await_attested(env, changes, &keyrings, &sealer)?;
    // `None` for keys whose length no node showed.
    let mut lengths: BTreeMap<KeyId, Option<KeyBytes>> = BTreeMap::new();
    let (mut rotated, mut batches, mut unconfirmed) = (Vec::new(), 0, None);
    let left = loop {
        let mut selection = Selection::new(changes.held.tenant(), which, &sealer)?;
        let new: Vec<KeyId> =
            selection.ids().filter(|id| bytes.is_none() && !lengths.contains_key(id)).copied().collect();
        if !new.is_empty() {
            let found = key_lengths::read(env, &changes, &new);
            lengths.extend(new.iter().map(|id| (*id, found.get(id).copied())));
        }
        let length_of = |id: &KeyId| bytes.or_else(|| *lengths.get(id)?);
        selection.require_lengths(changes.held.tenant(), |id| length_of(id).is_some());
        let batch = selection.next_batch(changes.held.tenant(), &sealer);
        if batch.is_empty() {
            break selection;
        }
        for (keyring, generation, id) in batch {
            let Some(material) = length_of(&id).map(Material::Generated) else { unreachable!("its length is known") };
            let tenant = changes.held.tenant();
            let root = tenant.keys.get(&id).and_then(|key| root_of(tenant, key, key.newest()?));
            if root.is_some_and(|root| is_lost(tenant, &root)) {
                let what = "some previous versions are under a lost root, and never open; `keymesh key show` lists the earlier ones";
                env.warn(WarningKind::LossOfKeys, what);
            }
            let previous = tenant.keys.get(&id).and_then(|key| key.newest()).map(|old| old.wrapped.version);
            let path = key_path(tenant, &id);
            let version = key::wrap(env, &mut changes, (keyring, generation), id, &material)?;
            let time = key::after_all_versions(env, changes.held.tenant(), &id);
            rotated.push(NewKeyVersion {
                key: id,
                version: version.version,
                generation: version.generation,
                previous,
                path,
            });
            changes.add_at(time, &Body::AddVersion(NewVersion { key: id, keyring, version }))?;
        }
        let (doors, signer) = (changes.doors().to_vec(), changes.signer.clone());
        let sent = changes.send(env, NodeSelection::First)?;
        env.progress(format!("rotated {} of {}", rotated.len(), count(planned.keys(), "key")));
        unconfirmed = unconfirmed.or(sent.unconfirmed);
        changes = ChangeSet::on(sent.held, doors, signer);
        batches += 1;
        if batches % BATCHES_UNTIL_REREAD == 0 {
            changes.reread(env)?;
        }
    };
    let tenant = changes.held.tenant();
    Ok(RotationReport {
        dry_run: false,
        rotated,
        opened,
        left: left.keys(),
        due_for_others: left.others,
        unconfirmed,
        waiting: waiting(tenant, &left, &sealer),
        left_out: left.left_out,
    })
}

/// Returns what a rotation would do.
fn foreseen(tenant: &TenantState, selection: Selection, sealer: &Sealer, names: &Names) -> RotationPlan {
    let key = |(key, reasons): &(KeyId, Reasons)| PlannedKey {
        key: *key,
        path: key_path(tenant, key),
        rotate_due: reasons.exposed.as_ref().map(|due| DueReport::of(due, names)),
        too_old_since: reasons.aged,
    };
    let keyrings = selection.keyrings.iter().map(|(id, keys)| PlannedKeyring {
        keyring: *id,
        path: keyring_path(tenant, id),
        action: readiness(tenant, id, sealer),
        keys: keys.iter().map(key).collect(),
    });
    RotationPlan {
        dry_run: true,
        due: selection.keys(),
        due_for_others: selection.others,
        keyrings: keyrings.collect(),
        to_renew: selection
            .to_renew
            .iter()
            .filter(|id| !selection.keyrings.contains_key(id))
            .map(|id| keyring_path(tenant, id))
            .collect(),
        left_out: selection.left_out,
    }
}

/// The result of `keymesh key rotate` for several keys, with `--dry-run`.
#[derive(Debug, Serialize)]
pub struct RotationPlan {
    dry_run: bool,
    /// The number of keys that would be rotated.
    due: usize,
    /// The number of keys that are due in keyrings that the signer may not change.
    due_for_others: usize,
    keyrings: Vec<PlannedKeyring>,
    /// The paths of other keyrings that would get a new generation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    to_renew: Vec<String>,
    #[serde(flatten)]
    left_out: LeftOut,
}

/// A keyring with keys that are due.
#[derive(Debug, Serialize)]
struct PlannedKeyring {
    keyring: KeyringId,
    path: String,
    /// `None` for a quorum keyring.
    #[serde(serialize_with = "as_action")]
    action: Option<Readiness>,
    keys: Vec<PlannedKey>,
}

/// A key that is due.
#[derive(Debug, Serialize)]
struct PlannedKey {
    key: KeyId,
    path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    rotate_due: Option<DueReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    too_old_since: Option<WallTime>,
}

impl PlannedKey {
    fn describe(&self) -> String {
        let exposed = self.rotate_due.as_ref().map(DueReport::describe);
        let aged = self.too_old_since.map(|since| format!("too old since {}", moment(since)));
        exposed.into_iter().chain(aged).collect::<Vec<_>>().join("; ")
    }
}

/// Serialises what a rotation does first in a keyring.
fn as_action<S: Serializer>(readiness: &Option<Readiness>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(match readiness {
        None | Some(Readiness::Current(_)) => "rotate",
        Some(Readiness::Awaited(_)) => "wait",
        Some(Readiness::None) => "open",
    })
}

impl Render for RotationPlan {
    fn text(&self, _: &View) -> String {
        let mut lines = Vec::new();
        for PlannedKeyring { path, action, keys, .. } in &self.keyrings {
            let target = match action {
                None => String::new(),
                Some(Readiness::Current(to)) => format!(" to generation {}", to.number),
                Some(Readiness::Awaited(to)) => {
                    format!(" to generation {}, once a lessee has attested it", to.number)
                }
                Some(Readiness::None) => " to a new generation".to_owned(),
            };
            lines.push(format!("{path}: {} would be rotated{target}", count(keys.len(), "key")));
            lines.extend(keys.iter().map(|key| format!("  {}: {}", key.path, key.describe())));
        }
        if lines.is_empty() && self.left_out.is_empty() {
            lines.push("no key is due".to_owned());
        }
        lines.extend(self.to_renew.iter().map(|path| format!("{path} would get a generation for new keys")));
        lines.extend(self.left_out.lines());
        lines.extend(due_for_others(self.due_for_others));
        lines.join("\n")
    }
}

/// Returns a line about keys that are due in keyrings that the signer may not change, if there are any.
fn due_for_others(keys: usize) -> Option<String> {
    (keys > 0).then(|| format!("{} due in keyrings that this key may not change", count(keys, "more key")))
}

/// The result of `keymesh key rotate` for several keys.
#[derive(Debug, Serialize)]
pub struct RotationReport {
    dry_run: bool,
    rotated: Vec<NewKeyVersion>,
    /// The generations that were opened for this.
    opened: Vec<GenerationRef>,
    /// The number of keys that are still due.
    left: usize,
    due_for_others: usize,
    /// Set if too few nodes acknowledged some of the new versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    unconfirmed: Option<Unconfirmed>,
    /// The keyrings of the keys that are still due.
    #[serde(serialize_with = "as_ids")]
    waiting: Vec<WaitingKeyring>,
    #[serde(flatten)]
    left_out: LeftOut,
}

/// A key's new version.
#[derive(Debug, Serialize)]
struct NewKeyVersion {
    key: KeyId,
    version: VersionId,
    /// 0 in a quorum keyring.
    generation: u32,
    /// The version that was the newest one.
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<VersionId>,
    #[serde(skip)]
    path: String,
}

/// A keyring with keys that are still due.
#[derive(Debug)]
struct WaitingKeyring {
    keyring: KeyringId,
    path: String,
    /// The number of these keys.
    keys: usize,
    /// `None` for a quorum keyring.
    readiness: Option<Readiness>,
    /// True if a halt keeps lessees from attesting its generation.
    is_halted: bool,
}

/// Serialises only the ids of keyrings.
fn as_ids<S: Serializer>(waiting: &[WaitingKeyring], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(waiting.iter().map(|waiting| waiting.keyring))
}

/// Returns the keyrings with keys that are still due.
fn waiting(tenant: &TenantState, left: &Selection, sealer: &Sealer) -> Vec<WaitingKeyring> {
    let waiting = left.keyrings.iter().map(|(id, keys)| WaitingKeyring {
        keyring: *id,
        path: keyring_path(tenant, id),
        keys: keys.len(),
        readiness: readiness(tenant, id, sealer),
        is_halted: sealer.is_halted(tenant, id),
    });
    waiting.collect()
}

impl RotationReport {
    /// Returns true if at least one key has a new version.
    pub(crate) fn has_rotated(&self) -> bool {
        !self.rotated.is_empty()
    }

    /// Returns true if no selected key is left.
    pub fn is_complete(&self) -> bool {
        self.left == 0 && self.due_for_others == 0 && self.left_out.is_empty() && self.unconfirmed.is_none()
    }

    /// Explains how programs get the versions that they used until now.
    fn previous_versions(&self) -> Vec<String> {
        let command = |new: &NewKeyVersion| {
            new.previous.map(|previous| format!("  keymesh-agent key get {} --key-version {previous}", new.path))
        };
        let mut lines: Vec<String> = self.rotated.iter().filter_map(command).take(MAX_NAMED).collect();
        if !lines.is_empty() {
            lines.insert(0, format!("{PROGRAMS}:"));
        }
        if self.rotated.len() > MAX_NAMED {
            lines.push("  and so on; `keymesh key show KEY` lists the versions of a key".to_owned());
        }
        lines
    }
}

impl Render for RotationReport {
    fn text(&self, _: &View) -> String {
        let (rotated, opened) = (self.rotated.len(), self.opened.len());
        let mut lines = vec![match (rotated + opened, self.waiting.is_empty() && self.left_out.is_empty()) {
            (0, true) => "no key is due".to_owned(),
            _ => format!("{} rotated, {} opened", count(rotated, "key"), count(opened, "generation")),
        }];
        for WaitingKeyring { path, keys, readiness, is_halted, .. } in &self.waiting {
            let why = match readiness {
                None | Some(Readiness::Current(_)) => "were not rotated yet; run this again",
                Some(Readiness::Awaited(_)) if *is_halted => {
                    "need a generation that no lessee can attest during the halt; run this again after `keymesh halt lift`"
                }
                Some(Readiness::Awaited(_)) => {
                    "wait until a lessee has attested the new generation; run this again afterwards"
                }
                Some(Readiness::None) => {
                    "have no usable generation; an admin or a keyring-maker opens one with `keymesh keyring renew`"
                }
            };
            lines.push(format!("  {} of {path} {why}", count(*keys, "key")));
        }
        lines.extend(self.left_out.lines().iter().map(|line| format!("  {line}")));
        lines.extend(due_for_others(self.due_for_others).map(|line| format!("  {line}")));
        lines.extend(self.previous_versions());
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        self.left > 0 || !self.left_out.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::StatementId;

    use super::*;
    use crate::testing::golden::assert_matches;

    const KEYRING: KeyringId = KeyringId::from_bytes([3; 32]);
    const KEY: KeyId = KeyId::from_bytes([7; 32]);

    fn generation(number: u32) -> GenerationRef {
        GenerationRef { keyring: KEYRING, number, opened: Some(StatementId::from_bytes([5; 32])) }
    }

    #[test]
    fn a_plan() {
        let rotate_due = DueReport {
            generation: 1,
            opened: None,
            expelled: vec!["n2".into()],
            accused_by: Vec::new(),
            replaced_root: None,
            weak_protection: None,
        };
        let keyring = |action| PlannedKeyring {
            keyring: KEYRING,
            path: "payments/disks".into(),
            action: Some(action),
            keys: vec![PlannedKey {
                key: KEY,
                path: "payments/disks/web".into(),
                rotate_due: Some(rotate_due.clone()),
                too_old_since: None,
            }],
        };
        let actions = [Readiness::Current(generation(2)), Readiness::Awaited(generation(2)), Readiness::None];
        let keyrings = actions.map(keyring).into();
        let (to_renew, left_out) = (Vec::new(), LeftOut::default());
        let selection = RotationPlan { dry_run: true, due: 3, due_for_others: 1, keyrings, to_renew, left_out };
        assert_matches("key-rotate-plan", &selection);
    }

    #[test]
    fn a_plan_for_old_keys() {
        let (key, path) = (KEY, "payments/vault/web".to_owned());
        let too_old_since = Some(WallTime(1_790_000_000_000));
        let keyring = PlannedKeyring {
            keyring: KEYRING,
            path: "payments/vault".into(),
            action: None,
            keys: vec![PlannedKey { key, path: path.clone(), rotate_due: None, too_old_since }],
        };
        let left_out = LeftOut { imported: vec![ListedKey { key, path }], ..LeftOut::default() };
        let selection = RotationPlan {
            dry_run: true,
            due: 1,
            due_for_others: 0,
            keyrings: vec![keyring],
            to_renew: Vec::new(),
            left_out,
        };
        assert_matches("key-rotate-old-plan", &selection);
    }

    #[test]
    fn a_rotation() {
        let waiting = WaitingKeyring {
            keyring: KEYRING,
            path: "payments/disks".into(),
            keys: 2,
            readiness: Some(Readiness::Awaited(generation(2))),
            is_halted: false,
        };
        let report = RotationReport {
            dry_run: false,
            rotated: vec![NewKeyVersion {
                key: KEY,
                version: VersionId::from_bytes([8; 16]),
                generation: 2,
                previous: None,
                path: "payments/disks/web".into(),
            }],
            opened: vec![generation(2)],
            left: 2,
            due_for_others: 1,
            unconfirmed: None,
            waiting: vec![waiting],
            left_out: LeftOut::default(),
        };
        assert!(report.is_bad());
        assert_matches("key-rotate-due", &report);
    }
}
