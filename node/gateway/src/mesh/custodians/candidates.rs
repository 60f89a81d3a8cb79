//! Compares what the custodians that one node names show of their roots and keyrings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_access::quorum::decode_committees;
use keymesh_client::committee_proof::EndorsedCommittees;
use keymesh_client::custodian_answers::{RootQuorums, agreed, agreed_by};
use keymesh_client::known_history::{CountedProof, Setback};
use keymesh_custody::hardware::TermKey;
use keymesh_custody::seats::SeatPlan;
use keymesh_custody::{Ristretto, RootPublic};
use keymesh_wire::body::{CommitteeSpec, CustodyClass, HardwareTerm, MaskScope};
use keymesh_wire::entries::{CommitteeEntry, KeyringEntry, RootEntry, TenantOverview};
use keymesh_wire::gateway::TaskConsent;
use keymesh_wire::ids::{KeyringId, NodeId, RootId};
use keymesh_wire::label::CapsulePurpose;
use keymesh_wire::masks::SetKeys;

use super::{Agreed, Custody, Keyring, Root};
use crate::mesh::connections::Answers;

/// The roots in a node's overview whose committees the admins endorsed.
pub(super) struct Candidates {
    pub(super) quorums: BTreeMap<RootId, RootQuorums>,
    seats: BTreeMap<RootId, SeatPlan>,
}

impl Candidates {
    pub(super) fn new(overview: &TenantOverview, endorsed: &EndorsedCommittees) -> Self {
        let mut roots = used_roots(overview);
        roots.retain(|root| endorsed.knows_root(root));
        let quorums = roots.iter().filter_map(|root| Some((root.root, RootQuorums::of(root)?))).collect();
        // The committee that generated the root determines its seats, whatever changed since.
        let seats = roots.iter().filter(|root| root.committees.len() == 1 && root.hardware.is_empty());
        let seats = seats.filter_map(|root| {
            let first = endorsed.first(root.root, 0)?;
            Some((root.root, SeatPlan::new(first.threshold.into(), first.members.len())?))
        });
        Self { quorums, seats: seats.collect() }
    }

    pub(super) fn members(&self) -> BTreeSet<NodeId> {
        self.quorums.values().flat_map(RootQuorums::members).collect()
    }

    pub(super) fn are_read_by(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.quorums.values().all(|quorums| quorums.can_open(nodes))
    }

    /// Returns the nodes that may forward requests: the custodians, and the nodes that an honest one of them lists. One node
    /// alone could list only itself, and then drop every request.
    pub(super) fn forwarders(&self, lists: BTreeMap<NodeId, Vec<NodeId>>) -> BTreeSet<NodeId> {
        let mut listed_by: BTreeMap<NodeId, BTreeSet<NodeId>> = BTreeMap::new();
        for (custodian, list) in &lists {
            list.iter().for_each(|node| _ = listed_by.entry(*node).or_default().insert(*custodian));
        }
        listed_by.retain(|_, by| self.quorums.values().any(|quorums| quorums.can_vouch(by)));
        listed_by.into_keys().chain(lists.into_keys()).collect()
    }

    /// Returns the roots and keyrings on which enough custodians agree.
    pub(super) fn agreed(&self, answers: &Answers<TenantOverview>, proof: &CountedProof) -> Custody {
        let mut custody = Custody::default();
        for (id, quorums) in &self.quorums {
            let shown = answers.shown.iter().filter_map(|(node, overview)| {
                let root = overview.roots.iter().find(|root| root.root == *id && root.live)?;
                let sets = overview.masks.as_ref().and_then(|masks| masks.keys_for(id, MaskScope::All));
                Some((*node, RootFacts::of(root, sets.cloned())?))
            });
            let agreed = agreed(shown.collect(), |nodes| quorums.can_open(nodes));
            let Some(facts) = agreed else { continue };
            // The committee that was asked counts. The one that it names is at least as new, unless it has gone back.
            let is_chosen = (0u8..).zip(&facts.specs).all(|(place, spec)| proof.endorsed.knows(*id, place, spec));
            let setback = proof.setback_of(*id, quorums.committees());
            let setback = setback.or_else(|| proof.setback_of(*id, &facts.specs).filter(|_| is_chosen));
            // Former custodians could otherwise invent a public key, and keys that seem to open with it.
            let known = proof.known_committees(id).filter(|_| setback.is_some());
            if known.is_some_and(|known| PublicKeys::of(known).as_ref() != Some(&facts.committees)) {
                continue;
            }
            if let Some(root) = facts.into_root(*id, self.seats.get(id).copied(), setback) {
                custody.roots.insert(*id, Arc::new(root));
            }
        }
        // The custodians raise a document's level only once all of its nodes support it.
        let showing = |level| -> BTreeSet<NodeId> {
            answers.shown.iter().filter(|(_, overview)| overview.level >= Some(level)).map(|(node, _)| *node).collect()
        };
        let (raised, newest) = (showing(CapsulePurpose::SECRET_LEVEL), showing(TaskConsent::LEVEL));
        custody.knows_task_consent = self.quorums.values().any(|quorums| quorums.can_open(&newest));
        let known = answers.shown.values().flat_map(|overview| &overview.keyrings).map(|keyring| keyring.keyring);
        for id in known.collect::<BTreeSet<KeyringId>>() {
            let shown = answers.shown.iter().filter_map(|(node, overview)| {
                let keyring = overview.keyrings.iter().find(|keyring| keyring.keyring == id)?;
                let facts = (keyring.root, keyring.first_root, keyring.class == CustodyClass::Quorum);
                Some((*node, facts))
            });
            let is_enough = |nodes: &BTreeSet<NodeId>, root: &RootId| {
                self.quorums.get(root).is_some_and(|quorums| quorums.can_open(nodes))
            };
            let mut shown: Vec<_> = shown.collect();
            // The custodians of a replaced root may agree, too.
            shown.sort_by_key(|(_, facts)| custody.roots.get(&facts.0).is_none_or(|root| root.setback.is_some()));
            let Some((root, first_root, true)) = agreed_by(shown, |nodes, facts| is_enough(nodes, &facts.0)) else {
                continue;
            };
            if let Some(known) = custody.roots.get(&root) {
                let knows_secrets = known.quorums.can_vouch(&raised);
                let first_root = first_root.unwrap_or(root);
                let keyring = Keyring { id, root: known.clone(), first_root, knows_secrets };
                custody.keyrings.insert(id, Arc::new(keyring));
            }
        }
        custody
    }
}

/// Returns the live roots that versions in the overview's keyrings can be sealed to.
pub(super) fn used_roots(overview: &TenantOverview) -> Vec<&RootEntry> {
    let mut used: BTreeSet<RootId> = overview.keyrings.iter().flat_map(roots_of).collect();
    // Older versions can be sealed to roots that were replaced since.
    let is_older = |root: &&RootEntry, used: &BTreeSet<RootId>| {
        !used.contains(&root.root) && root.replaced_by.is_some_and(|by| used.contains(&by))
    };
    while let Some(older) = overview.roots.iter().find(|root| is_older(root, &used)) {
        used.insert(older.root);
    }
    overview.roots.iter().filter(|root| root.live && used.contains(&root.root)).collect()
}

fn roots_of(keyring: &KeyringEntry) -> impl Iterator<Item = RootId> {
    [Some(keyring.root), keyring.first_root].into_iter().flatten()
}

fn specs(root: &RootEntry) -> Vec<CommitteeSpec> {
    root.committees.iter().map(|committee| committee.spec.clone()).collect()
}

/// What custodians must agree on about a root. A refresh changes the rest of its public keys.
#[derive(Debug, PartialEq)]
struct RootFacts {
    specs: Vec<CommitteeSpec>,
    terms: Vec<HardwareTerm>,
    committees: PublicKeys,
    sets: Option<SetKeys>,
}

/// Public keys that are equal if they seal to the same root, whatever their epochs.
#[derive(Debug)]
struct PublicKeys(Vec<RootPublic<Ristretto>>);

impl PublicKeys {
    fn of(committees: &[CommitteeEntry]) -> Option<Self> {
        let publics: Vec<Vec<u8>> = committees.iter().map(|committee| committee.public.clone()).collect();
        decode_committees(&publics).ok().map(Self)
    }
}

impl PartialEq for PublicKeys {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().map(RootPublic::group_key).eq(other.0.iter().map(RootPublic::group_key))
    }
}

impl RootFacts {
    fn of(root: &RootEntry, sets: Option<SetKeys>) -> Option<Self> {
        let committees = PublicKeys::of(&root.committees)?;
        Some(Self { specs: specs(root), terms: root.hardware.clone(), committees, sets })
    }

    fn into_root(self, id: RootId, seats: Option<SeatPlan>, setback: Option<Setback>) -> Option<Root> {
        let terms: Option<Vec<TermKey>> = self.terms.iter().map(|term| TermKey::from_bytes(&term.key).ok()).collect();
        Some(Root {
            id,
            quorums: RootQuorums::new(self.specs)?,
            committees: self.committees.0,
            terms: terms?,
            seats,
            sets: self.sets,
            setback,
            _agreed: Agreed,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_node_can_neither_hide_nor_add_a_forwarder() {
        let nodes = |numbers: &[u8]| numbers.iter().map(|number| NodeId::from_bytes([*number; 32])).collect::<Vec<_>>();
        let committee = CommitteeSpec { members: nodes(&[1, 2, 3, 4, 5]), threshold: 3, faults: 1 };
        let quorums = [(RootId::from_bytes([2; 32]), RootQuorums::new(vec![committee]).expect("sound"))].into();
        let lists = nodes(&[1, 2, 3]).into_iter().zip([&[1, 9][..], &[1, 2, 3, 6], &[1, 2, 3, 6]].map(nodes)).collect();
        let forwarders = Candidates { quorums, seats: BTreeMap::new() }.forwarders(lists);
        assert_eq!(Vec::from_iter(forwarders), nodes(&[1, 2, 3, 6]));
    }
}
