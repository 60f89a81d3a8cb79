//! Keyrings, their generations, keys and names.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, GenerationRef, KeyState, Named, Owner, WrappedVersion, key_id, keyring_id};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, PrincipalId, RootId, VersionId};
use keymesh_wire::time::WallTime;

use super::fleets::OwnVersion;
use super::{Facts, Key, Keyring, Reading, Root};
use crate::model::generations::{self, Generation, KeyringCreation};

/// The generation that a version is sealed to, and the version's author.
type Made = (GenerationRef, PrincipalId);

impl Reading<'_, '_> {
    /// A keyring belongs to the root that it was created under, or to the last one that replaced that and was made.
    pub(super) fn keyrings(&self, roots: &BTreeMap<RootId, Root>) -> BTreeMap<KeyringId, Keyring> {
        let next = |root: &RootId| {
            roots.get(root)?.decided.replaced_by.filter(|next| roots.get(next).is_some_and(|next| next.is_made))
        };
        let made = self.log.keyrings().filter_map(|id| Some((id, self.rights.keyring(&id)?)));
        made.filter_map(|(id, place)| match self.log.body(place) {
            Some(Body::CreateKeyring(new)) => {
                let root = std::iter::successors(Some(new.root), next).last().unwrap_or(new.root);
                let (namespace, class) = (new.namespace, new.class.clone());
                Some((id, Keyring { namespace, root, first_root: new.root, class }))
            }
            _ => None,
        })
        .collect()
    }

    pub(super) fn generations(&self) -> BTreeMap<KeyringId, BTreeMap<GenerationRef, Generation>> {
        let mut all = BTreeMap::new();
        for (id, made) in self.log.keyrings().filter_map(|id| Some((id, self.rights.keyring(&id)?))) {
            let Some(Body::CreateKeyring(new)) = self.log.body(made) else { continue };
            let ring = KeyringCreation { id, made, namespace: new.namespace, root: new.root, class: &new.class };
            let found = generations::generations_of(self.log, self.rights, &ring);
            if !found.is_empty() {
                all.insert(id, found);
            }
        }
        all
    }

    /// Returns true if admins lifted a revocation, a key's suspension or end, or its destruction. The last is possible
    /// only until a node erases the key.
    pub(super) fn was_undone(&self, place: usize) -> bool {
        let id = self.log.id(place);
        let names = |lift: &usize| matches!(self.log.body(*lift), Some(Body::Lift(what)) if what.contains(&id));
        let lifts = self.rights.known_of("lift").filter(names).filter(|lift| self.rights.counts(*lift));
        let lifts: Vec<usize> = lifts.collect();
        match self.log.body(place) {
            Some(order) if order.erased_key().is_some() => lifts.iter().any(|lift| {
                self.is_in_time(place, self.rights.in_effect_since(*lift))
                    || self.is_interrupted(place)
                    || self.has_stopped(place)
            }),
            Some(Body::SetKeyState(change)) if change.state != KeyState::Suspended => {
                self.undoings(place).into_iter().any(|undoing| lifts.iter().any(|lift| self.saw(*lift, undoing)))
            }
            _ => !lifts.is_empty(),
        }
    }

    /// Returns the end of each machine's last loan of a key. Of concurrent loans, the shortest counts.
    fn loans(&self, key: KeyId, all: &[usize]) -> BTreeMap<Owner, WallTime> {
        let of_key = all.iter().filter_map(|place| match self.log.body(*place) {
            Some(Body::LendKey(loan)) if loan.key == key => Some((*place, loan)),
            _ => None,
        });
        let mut ends = BTreeMap::new();
        for (place, loan) in of_key.clone() {
            if !of_key.clone().any(|(later, other)| other.machine == loan.machine && self.saw(later, place)) {
                ends.entry(loan.machine.clone()).and_modify(|end| *end = loan.until.min(*end)).or_insert(loan.until);
            }
        }
        ends
    }

    /// Returns the creations of a key that became final first, and the one among them that counts.
    fn senior_creations(&self, made: Vec<usize>) -> (Vec<usize>, Option<usize>) {
        let mut senior = self.rights.of_earliest_block(made);
        if self.rights.is_at_level_5() && senior.iter().any(|place| !self.rights.is_late(*place)) {
            senior.retain(|place| !self.rights.is_late(*place));
        }
        let unseen = senior.iter().copied().filter(|place| !senior.iter().any(|other| self.saw(*place, *other)));
        let first = unseen.min_by_key(|place| self.log.id(*place));
        (senior, first)
    }

    pub(super) fn keys(&self, facts: &Facts) -> BTreeMap<KeyId, Key> {
        let (mut keys, voted) = (BTreeMap::new(), &facts.own_versions);
        let changes = self.counting("set-key-state").into_iter().filter(|place| !self.was_undone(*place));
        let changes: Vec<usize> = changes.collect();
        let versions = self.counting("add-version");
        let attributes = self.counting("set-attributes");
        let (erased, ended) = (self.erased_keys(), self.ended_versions());
        let lent = self.counting("lend-key");
        let mut creations: BTreeMap<KeyId, Vec<usize>> = voted.keys().map(|id| (*id, Vec::new())).collect();
        creations.extend(self.log.keys().map(|(id, places)| (id, places.to_vec())));
        for (id, mut made) in creations {
            made.retain(|place| self.rights.counts(*place));
            let (senior, first) = self.senior_creations(made.clone());
            let new = |place: usize| match self.log.body(place) {
                Some(Body::CreateKey(new)) => Some(new),
                _ => None,
            };
            let first = first.and_then(|place| Some((place, new(place)?)));
            let voted = voted.get(&id).map_or(&[][..], Vec::as_slice);
            let (in_keyring, own) =
                voted.iter().find_map(|one| Some((one.vote.keyring, one.vote.own.as_ref()?))).unzip();
            let Some(keyring) = first.map(|(_, new)| new.keyring).or(in_keyring) else { continue };
            let lies_in: BTreeSet<KeyringId> =
                made.iter().filter_map(|place| new(*place)).map(|new| new.keyring).chain([keyring]).collect();
            let dated_at = |place: usize, version: &WrappedVersion| (self.log.at(place).time(), version.version);
            let of = |place: usize, version: &WrappedVersion| {
                ((version.sealed_to(keyring), self.log.author(place)), !self.rights.is_late(place))
            };
            let mut dated: BTreeMap<(WallTime, VersionId), (Made, bool)> =
                first.iter().map(|(place, new)| (dated_at(*place, &new.version), of(*place, &new.version))).collect();
            for OwnVersion { vote, is_late } in voted.iter().filter(|one| one.vote.keyring == keyring) {
                dated.insert(
                    (vote.time, vote.version.version),
                    ((vote.version.sealed_to(keyring), vote.agent), !is_late),
                );
            }
            for place in &versions {
                if let Some(Body::AddVersion(more)) = self.log.body(*place)
                    && (more.key, more.keyring) == (id, keyring)
                {
                    dated.entry(dated_at(*place, &more.version)).or_insert(of(*place, &more.version));
                }
            }
            let moved = changes.iter().filter_map(|place| match self.log.body(*place) {
                Some(Body::SetKeyState(change)) if change.key == id && lies_in.contains(&change.keyring) => {
                    if self.rights.is_at_level_6() && change.keyring != keyring && change.state != KeyState::Destroyed {
                        return None;
                    }
                    let is_held = match change.state {
                        KeyState::Destroyed => self.is_interrupted(*place) || self.has_stopped(*place),
                        KeyState::Active => false,
                        _ => !self.undoings(*place).is_empty(),
                    };
                    Some(if is_held { KeyState::Suspended } else { change.state })
                }
                _ => None,
            });
            let state = moved.max().unwrap_or(KeyState::Active);
            let mut versions: Vec<(VersionId, (Made, bool))> =
                dated.into_iter().map(|((_, version), made)| (version, made)).collect();
            versions.dedup_by_key(|(version, _)| *version);
            let rightful = versions.iter().rev().find(|(_, (_, is_rightful))| *is_rightful);
            let (newest, origin) = rightful.or(versions.last()).map(|(version, (made, _))| (*version, *made)).unzip();
            let (sealed_to, author) = origin.unzip();
            let versions: Vec<VersionId> = versions.into_iter().map(|(version, _)| version).collect();
            let ended = versions.iter().copied().filter(|version| ended.contains(&(id, *version))).collect();
            let is_erased = state == KeyState::Destroyed && erased.contains(&id);
            let set = attributes.iter().filter_map(|place| match self.log.body(*place) {
                Some(Body::SetAttributes(new)) if (new.key, new.keyring) == (id, keyring) => Some((*place, new.record)),
                _ => None,
            });
            let attributes = self.last_attributes(&set.collect::<Vec<_>>());
            let named = senior.iter().filter_map(|place| Some(new(*place)?.owner.as_deref()));
            let owner = self.owner(id, named.chain(own.map(|own| Some(&own.owner))).collect());
            let owner = owner.map(|first| self.heir(id, first));
            let loans = self.loans(id, &lent);
            keys.insert(
                id,
                Key { keyring, versions, newest, sealed_to, author, state, is_erased, ended, attributes, owner, loans },
            );
        }
        keys
    }

    /// Returns the owner of a key whose creations name the `first` ones. All assignments that none in effect replaces have to
    /// agree, also those that wait for a block. Without one in effect, so do the creations.
    fn owner(&self, key: KeyId, first: Vec<Option<&Owner>>) -> Option<Owner> {
        let all = self.rights.known_of("set-owner").filter_map(|place| match self.log.body(place) {
            Some(Body::SetOwner(new)) if new.key == key => Some((place, new.owner.as_ref())),
            _ => None,
        });
        let all: Vec<_> =
            all.filter(|(place, _)| self.rights.counts(*place) || self.rights.is_agreed(*place)).collect();
        let in_effect = || all.iter().filter(|(place, _)| self.rights.counts(*place));
        let standing = all.iter().filter(|(place, _)| !in_effect().any(|(later, _)| self.saw(*later, *place)));
        let first = first.into_iter().filter(|_| in_effect().next().is_none());
        let mut named: BTreeSet<Option<&Owner>> = standing.map(|(_, owner)| *owner).chain(first).collect();
        named.pop_first().filter(|_| named.is_empty()).flatten().cloned()
    }

    /// Returns the last attributes among these. Attributes are as late as the latest ones that their author had seen, and no
    /// later than their block. Those of an author who had lost the right count only if there are no others.
    fn last_attributes(&self, set: &[(usize, BlobHash)]) -> Option<BlobHash> {
        let has_rightful = set.iter().any(|(place, _)| !self.rights.is_late(*place));
        let counting: Vec<(usize, BlobHash)> =
            set.iter().copied().filter(|(place, _)| !has_rightful || !self.rights.is_late(*place)).collect();
        let order = |place: usize| (self.log.height(place), self.log.id(place));
        let date = |place: usize| {
            let signed = self.log.at(place).time();
            let limited = self.rights.final_since(place).map_or(signed, |block| block.min(signed));
            (limited, signed, order(place))
        };
        let rank = |place: usize| {
            let known = counting.iter().filter(|(other, _)| *other == place || self.saw(place, *other));
            (known.map(|(other, _)| date(*other)).max(), order(place))
        };
        counting.iter().max_by_key(|(place, _)| rank(*place)).map(|(_, record)| *record)
    }

    /// Returns the decisions that turn a deactivation into a suspension.
    pub(super) fn undoings(&self, deactivation: usize) -> Vec<usize> {
        let (id, author) = (self.log.id(deactivation), self.log.author(deactivation));
        let names = |place: &usize| match self.log.body(*place) {
            Some(Body::UndoDeactivations(undone)) => undone.author == author && undone.statements.contains(&id),
            _ => false,
        };
        self.counting("undo-deactivations").into_iter().filter(names).collect()
    }

    /// Returns the newest names that no later renaming replaces. A rename always replaces the original name.
    pub(super) fn names(&self, voted: &BTreeMap<KeyId, Vec<OwnVersion>>) -> BTreeMap<Named, BTreeSet<String>> {
        let mut first: BTreeMap<Named, BTreeSet<String>> = BTreeMap::new();
        let made = ["create-namespace", "create-keyring", "create-key"].iter().flat_map(|kind| self.counting(kind));
        let counting = |places: &[usize]| places.iter().copied().filter(|place| self.rights.counts(*place)).collect();
        let first_keys: BTreeSet<usize> =
            self.log.keys().filter_map(|(_, places)| self.senior_creations(counting(places)).1).collect();
        for place in made.filter(|place| !self.rights.is_late(*place)) {
            let statement = self.log.at(place);
            let (document, author) = (statement.document(), statement.author());
            let (object, name) = match statement.body() {
                Some(Body::CreateNamespace(new)) => (Named::Namespace(statement.id().into()), &new.name),
                Some(Body::CreateKeyring(new)) => {
                    (Named::Keyring(keyring_id(&document, &author, &new.nonce)), &new.name)
                }
                Some(Body::CreateKey(new)) => (Named::Key(key_id(&document, &author, &new.nonce)), &new.name),
                _ => continue,
            };
            let is_first = match object {
                Named::Namespace(_) => true,
                Named::Keyring(id) => self.rights.keyring(&id) == Some(place),
                Named::Key(_) => first_keys.contains(&place),
            };
            if is_first || !self.rights.is_at_level_6() {
                first.entry(object).or_default().insert(name.clone());
            }
        }
        for OwnVersion { vote, .. } in voted.values().flatten() {
            first.extend(vote.own.as_ref().map(|own| (Named::Key(vote.key), BTreeSet::from([own.name()]))));
        }
        let renamings = [self.counting("rename"), self.counting("set-name")].concat();
        let renaming = |place: usize| match self.log.body(place) {
            Some(Body::Rename(renaming) | Body::SetName(renaming)) => Some(renaming),
            _ => None,
        };
        let mut newer: BTreeMap<Named, BTreeSet<String>> = BTreeMap::new();
        for place in &renamings {
            let Some(this) = renaming(*place) else { continue };
            let over = renamings.iter().any(|other| {
                self.saw(*other, *place) && renaming(*other).is_some_and(|other| other.object == this.object)
            });
            if !over {
                newer.entry(this.object).or_default().insert(this.name.clone());
            }
        }
        first.extend(newer);
        first
    }
}
