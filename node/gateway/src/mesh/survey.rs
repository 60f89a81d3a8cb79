//! Merges what several custodians return about the keys of a keyring.
//!
//! Nodes do not sign these entries, and a statement can be on its way to some of them. So a fact counts once so many
//! custodians report it that one of them is honest. It does not count if those that lack it are so many that one of them
//! would know. Otherwise the survey is not settled, and the caller asks again, because a statement reaches all nodes within
//! milliseconds. The same holds for sealed records, because former gateways could make false ones ([`super::records`]).
//!
//! Nodes leave out versions and records whose ciphertexts they lack. A key without any is absent or damaged only if as many
//! custodians say so as store a change, because some may still be receiving the ciphertexts.
//!
//! A gateway that finds a concurrent change withdraws its own version, with another version whose id follows from the
//! first. Nodes never remove versions, so a withdrawal cannot be lost.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_client::custodian_answers::RootQuorums;
use keymesh_wire::body::{KeyState, WrappedVersion};
use keymesh_wire::entries::{KeyEntry, VersionEntry};
use keymesh_wire::ids::{BlobHash, KeyId, NodeId, RootId, VersionId};
use keymesh_wire::time::WallTime;
use sha2::{Digest as _, Sha256};

use crate::service::Gaps;

/// A key, as far as its facts count.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SurveyedKey {
    pub key: KeyId,
    pub names: BTreeSet<String>,
    pub state: KeyState,
    /// True if a node has confirmed its erasure, so that its destruction can no longer be cancelled. No clock shows that.
    pub is_erased: bool,
    /// Oldest first, without withdrawn ones.
    pub versions: Vec<SurveyedVersion>,
    /// Versions whose author has lost the right to create them. They open, but encrypt nothing new.
    pub late: BTreeSet<VersionId>,
    /// The sealed records that may be the present one.
    pub records: BTreeSet<Vec<u8>>,
    pub gaps: Gaps,
}

/// A version of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SurveyedVersion {
    pub time: WallTime,
    /// Decides between versions with the latest possible time, as in [`VersionEntry::height`].
    pub height: u64,
    pub version: VersionId,
    /// The root that it is sealed to; absent for the one that the keyring was created under.
    pub root: Option<RootId>,
    /// True if the command line generated its value. Gateways store theirs as imported.
    pub is_generated: bool,
    /// The hash of its capsule.
    pub capsule: BlobHash,
}

impl From<&VersionEntry> for SurveyedVersion {
    fn from(entry: &VersionEntry) -> Self {
        let WrappedVersion { version, opened, origin, ciphertext, .. } = entry.wrapped;
        let (time, height, root) = (entry.time, entry.height, opened.map(RootId::from));
        Self { time, height, version, root, is_generated: origin.is_none(), capsule: ciphertext }
    }
}

/// The merged responses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Survey {
    pub keys: Vec<SurveyedKey>,
    /// True if it is certain for each reported fact whether it counts.
    pub is_settled: bool,
    /// The keys that may exist, although they or their records are missing in `keys`.
    pub undecided: BTreeSet<KeyId>,
}

impl Survey {
    /// Merges the responses of several custodians to the same query.
    pub fn of(shown: &BTreeMap<NodeId, Vec<KeyEntry>>, quorums: &RootQuorums) -> Self {
        let asked: BTreeSet<NodeId> = shown.keys().copied().collect();
        let mut reports: BTreeMap<KeyId, Vec<(NodeId, &KeyEntry)>> = BTreeMap::new();
        for (node, entries) in shown {
            for entry in entries {
                reports.entry(entry.key).or_default().push((*node, entry));
            }
        }
        let mut survey = Self { is_settled: true, ..Self::default() };
        for (key, reports) in reports {
            let mut facts = Facts { asked: &asked, reports: &reports, quorums, is_settled: true };
            let found = facts.key(key);
            let is_whole = |key: &SurveyedKey| !key.versions.is_empty() && !key.records.is_empty();
            if !facts.is_settled && !found.as_ref().is_some_and(is_whole) {
                survey.undecided.insert(key);
            }
            survey.keys.extend(found);
            survey.is_settled &= facts.is_settled;
        }
        survey
    }
}

/// The reports about one key.
struct Facts<'r> {
    asked: &'r BTreeSet<NodeId>,
    reports: &'r [(NodeId, &'r KeyEntry)],
    quorums: &'r RootQuorums,
    is_settled: bool,
}

impl Facts<'_> {
    /// Returns true if the fact counts that these entries contain.
    fn holds(&mut self, contains: impl Fn(&KeyEntry) -> bool) -> bool {
        let nodes: BTreeSet<NodeId> =
            self.reports.iter().filter(|(_, entry)| contains(entry)).map(|(node, _)| *node).collect();
        let holds = self.quorums.can_vouch(&nodes);
        self.is_settled &= holds || self.quorums.can_survey(&self.asked.difference(&nodes).copied().collect());
        holds
    }

    fn key(&mut self, key: KeyId) -> Option<SurveyedKey> {
        if !self.holds(|_| true) {
            return None;
        }
        let entries = || self.reports.iter().map(|(_, entry)| *entry);
        let names: BTreeSet<String> = entries().flat_map(|entry| entry.names.iter().cloned()).collect();
        let states: BTreeSet<KeyState> = entries().map(|entry| entry.state).collect();
        let versions = entries().flat_map(|entry| &entry.versions).filter(|version| !version.late);
        let versions: BTreeSet<SurveyedVersion> = versions.map(SurveyedVersion::from).collect();
        let late = entries().flat_map(|entry| &entry.versions).filter(|version| version.late);
        let late: BTreeSet<VersionId> = late.map(|version| version.wrapped.version).collect();
        // States only advance, so a later one confirms the earlier ones.
        let state = states.into_iter().rev().find(|state| self.holds(|entry| entry.state >= *state));
        let names = names.into_iter().filter(|name| self.holds(|entry| entry.names.contains(name))).collect();
        let versions = versions.into_iter().filter(|known| {
            self.holds(|entry| entry.versions.iter().any(|version| SurveyedVersion::from(version) == *known))
        });
        let versions = without_withdrawn(versions.collect());
        let is_late =
            |entry: &KeyEntry, id| entry.versions.iter().any(|known| known.late && known.wrapped.version == id);
        let late = late.into_iter().filter(|id| self.holds(|entry| is_late(entry, *id))).collect();
        let (state, records) = (state.unwrap_or(KeyState::Active), self.records());
        let most = entries().map(|entry| entry.versions.len().saturating_add(entry.missing_versions)).max();
        let gaps = Gaps {
            versions: most.unwrap_or_default().saturating_sub(versions.len()),
            attributes: records.is_empty() && self.holds(|entry| entry.missing_attributes),
        };
        if gaps.attributes || (versions.is_empty() && entries().any(|entry| entry.missing_versions > 0)) {
            self.is_settled &= self.quorums.can_store(self.asked);
        }
        let erased = self.reports.iter().filter(|(_, entry)| !entry.erased_by.is_empty());
        let is_erased = self.quorums.can_vouch(&erased.map(|(node, _)| *node).collect());
        Some(SurveyedKey { key, names, state, is_erased, versions, late, records, gaps })
    }

    /// Returns the records that count. If that is open, or if none does, returns all: an object without its record would not
    /// exist for clients, and they would create another one.
    fn records(&mut self) -> BTreeSet<Vec<u8>> {
        let reported = self.reports.iter().filter_map(|(_, entry)| entry.attributes.as_ref());
        let all: BTreeSet<&Vec<u8>> = reported.collect();
        let was_settled = std::mem::replace(&mut self.is_settled, true);
        let mut counted = all.clone();
        counted.retain(|record| self.holds(|entry| entry.attributes.as_ref() == Some(*record)));
        let is_open = !self.is_settled || counted.is_empty();
        self.is_settled &= was_settled;
        (if is_open { all } else { counted }).into_iter().cloned().collect()
    }
}

/// Returns true if all custodians have answered, and none has this version. A quorum is not enough, because a node that was
/// rolled back and one that is behind could form it.
pub fn is_lost(version: &VersionId, shown: &BTreeMap<NodeId, Vec<KeyEntry>>, quorums: &RootQuorums) -> bool {
    let mut versions = shown.values().flatten().flat_map(|entry| &entry.versions);
    quorums.members().iter().all(|member| shown.contains_key(member))
        && versions.all(|known| known.wrapped.version != *version)
}

/// Returns the id of the version that withdraws another one.
pub(crate) fn withdrawal_of(version: &VersionId) -> VersionId {
    let hash = Sha256::new_with_prefix(b"keymesh withdrawn version v1").chain_update(version.as_bytes()).finalize();
    VersionId::from_bytes(std::array::from_fn(|place| hash[place]))
}

fn without_withdrawn(mut versions: Vec<SurveyedVersion>) -> Vec<SurveyedVersion> {
    let known: BTreeSet<VersionId> = versions.iter().map(|version| version.version).collect();
    let withdrawals = known.iter().map(|version| (*version, withdrawal_of(version)));
    let gone: BTreeSet<VersionId> =
        withdrawals.filter(|(_, by)| known.contains(by)).flat_map(|(version, by)| [version, by]).collect();
    versions.retain(|version| !gone.contains(&version.version));
    versions
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::CommitteeSpec;
    use keymesh_wire::entries::ShownAuthor;
    use keymesh_wire::ids::KeyringId;

    use super::*;

    fn version(byte: u8) -> VersionId {
        VersionId::from_bytes([byte; 16])
    }

    fn entry(versions: &[VersionId], state: KeyState) -> KeyEntry {
        let version = |(time, version): (u64, &VersionId)| VersionEntry {
            ending: None,
            wrapped: WrappedVersion {
                version: *version,
                generation: 0,
                ciphertext: BlobHash::from_bytes([0; 32]),
                opened: None,
                origin: None,
                envelope: None,
            },
            time: WallTime(time),
            height: 0,
            late: false,
            author: ShownAuthor::default(),
        };
        KeyEntry {
            key: KeyId::from_bytes([1; 32]),
            keyring: KeyringId::from_bytes([2; 32]),
            names: BTreeSet::from(["web".to_owned()]),
            state,
            erase_after: None,
            erasure_is_final: false,
            expires: None,
            erased_by: BTreeMap::new(),
            versions: (1u64..).zip(versions).map(version).collect(),
            attributes: None,
            owner: None,
            missing_versions: 0,
            missing_attributes: false,
        }
    }

    /// Surveys the first custodians of a committee that opens with 3 of 5, of which one may be dishonest.
    fn survey(shown: &[Vec<KeyEntry>]) -> Survey {
        let members: Vec<NodeId> = (0..5).map(|byte| NodeId::from_bytes([byte; 32])).collect();
        let quorums = RootQuorums::new(vec![CommitteeSpec { members: members.clone(), threshold: 3, faults: 1 }]);
        Survey::of(&members.into_iter().zip(shown.iter().cloned()).collect(), &quorums.expect("sound"))
    }

    fn versions(survey: &Survey) -> Vec<VersionId> {
        survey.keys.iter().flat_map(|key| &key.versions).map(|version| version.version).collect()
    }

    #[test]
    fn a_fact_counts_once_an_honest_custodian_reports_it() {
        let (old, new) =
            (entry(&[version(1)], KeyState::Active), entry(&[version(1), version(2)], KeyState::Suspended));
        let [old, new] = [vec![old], vec![new]];
        let two = survey(&[old.clone(), new.clone(), new.clone()]);
        assert_eq!((versions(&two), two.keys[0].state), (vec![version(1), version(2)], KeyState::Suspended));
        assert!(two.is_settled);
        let one = survey(&[old.clone(), old.clone(), new.clone()]);
        assert_eq!((versions(&one), one.keys[0].state), (vec![version(1)], KeyState::Active));
        assert!(!one.is_settled, "the two others may not have received it yet");
        assert!(survey(&[old.clone(), old.clone(), old, new]).is_settled, "one of three would have stored it");
    }

    #[test]
    fn of_versions_with_the_latest_possible_time_the_last_statement_is_the_newest() {
        let mut key = entry(&[version(9), version(1)], KeyState::Active);
        for (height, known) in (1..).zip(&mut key.versions) {
            (known.time, known.height) = (WallTime(u64::MAX), height);
        }
        assert_eq!(versions(&survey(&[vec![key.clone()], vec![key]])), [version(9), version(1)]);
    }

    #[test]
    fn a_version_is_late_once_an_honest_custodian_says_so() {
        let on_time = vec![entry(&[version(1), version(2)], KeyState::Active)];
        let mut late = on_time.clone();
        late[0].versions[1].late = true;
        let confirmed = survey(&[late.clone(), late.clone(), late.clone()]);
        assert_eq!((versions(&confirmed), &confirmed.keys[0].late), (vec![version(1)], &BTreeSet::from([version(2)])));
        assert!(survey(&[on_time.clone(), on_time.clone(), on_time, late]).keys[0].late.is_empty());
    }

    #[test]
    fn a_key_is_absent_only_if_enough_custodians_lack_it() {
        let key = vec![entry(&[version(1)], KeyState::Active)];
        let undecided = BTreeSet::from([key[0].key]);
        assert_eq!(survey(&[key.clone(), vec![], vec![]]), Survey { keys: Vec::new(), is_settled: false, undecided });
        assert_eq!(survey(&[key, vec![], vec![], vec![]]), Survey { is_settled: true, ..Survey::default() });
        assert!(survey(&[vec![], vec![], vec![]]).is_settled);
    }

    #[test]
    fn content_counts_as_lost_only_if_as_many_custodians_lack_it_as_store_a_change() {
        let without_version = KeyEntry { missing_versions: 1, ..entry(&[], KeyState::Active) };
        let without_record = KeyEntry { missing_attributes: true, ..entry(&[version(1)], KeyState::Active) };
        for (entry, gaps) in [
            (without_version, Gaps { versions: 1, attributes: false }),
            (without_record, Gaps { versions: 0, attributes: true }),
        ] {
            assert_eq!(survey(&vec![vec![entry.clone()]; 3]).undecided, BTreeSet::from([entry.key]));
            let confirmed = survey(&vec![vec![entry]; 4]);
            assert_eq!((confirmed.is_settled, confirmed.keys[0].gaps), (true, gaps));
        }
    }

    #[test]
    fn one_custodian_cannot_replace_a_record() {
        let with = |record: Option<&[u8]>| {
            vec![KeyEntry { attributes: record.map(<[u8]>::to_vec), ..entry(&[version(1)], KeyState::Active) }]
        };
        let (right, wrong) = (with(Some(b"right")), with(Some(b"wrong")));
        let records = |shown: &[Vec<KeyEntry>]| {
            let survey = survey(shown);
            let records: Vec<Vec<u8>> = survey.keys[0].records.iter().cloned().collect();
            (records, survey.is_settled)
        };
        let settled = [right.clone(), right.clone(), right.clone(), wrong.clone()];
        assert_eq!(records(&settled), (vec![b"right".to_vec()], true));
        let open = [right.clone(), right.clone(), wrong];
        assert_eq!(records(&open), (vec![b"right".to_vec(), b"wrong".to_vec()], false));
        let others_lost_it = [right, with(None), with(None), with(None)];
        assert_eq!(records(&others_lost_it), (vec![b"right".to_vec()], true));
    }

    #[test]
    fn a_version_is_lost_only_if_every_custodian_lacks_it() {
        let members: Vec<NodeId> = (0..3).map(|byte| NodeId::from_bytes([byte; 32])).collect();
        let quorums = RootQuorums::new(vec![CommitteeSpec { members: members.clone(), threshold: 2, faults: 0 }]);
        let quorums = quorums.expect("sound");
        let lost = |shown: &[&[VersionId]]| {
            let entries = shown.iter().map(|versions| vec![entry(versions, KeyState::Active)]);
            is_lost(&version(2), &members.iter().copied().zip(entries).collect(), &quorums)
        };
        let (old, new) = (&[version(1)][..], &[version(1), version(2)][..]);
        assert!(lost(&[old, old, old]));
        assert!(!lost(&[old, old, new]), "one node was rolled back, and one is behind");
        assert!(!lost(&[old, old]), "the third one may have it");
    }

    #[test]
    fn one_custodian_cannot_declare_a_key_erased() {
        let destroyed = entry(&[version(1)], KeyState::Destroyed);
        let erased = KeyEntry { erased_by: [(NodeId::from_bytes([0; 32]), WallTime(1))].into(), ..destroyed.clone() };
        let is_erased =
            |second: &KeyEntry| survey(&[&erased, second, &destroyed].map(|one| vec![one.clone()])).keys[0].is_erased;
        assert_eq!([&destroyed, &erased].map(is_erased), [false, true]);
    }

    #[test]
    fn later_states_confirm_earlier_ones() {
        let shown = [KeyState::Active, KeyState::Suspended, KeyState::Compromised].map(|state| vec![entry(&[], state)]);
        assert_eq!(survey(&shown).keys[0].state, KeyState::Suspended);
    }

    #[test]
    fn a_withdrawn_version_disappears_with_its_withdrawal() {
        let withdrawn = entry(&[version(1), version(2), withdrawal_of(&version(2)), version(3)], KeyState::Active);
        let settled = survey(&[vec![withdrawn.clone()], vec![withdrawn]]);
        assert_eq!((versions(&settled), settled.keys[0].gaps.versions), (vec![version(1), version(3)], 2));
    }
}
