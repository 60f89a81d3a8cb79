//! Generations of leased keyrings: who could read each, which of these principals were expelled, and which generation
//! is current.
//!
//! A lessee is expelled by a displacement, or by a placement without the right to lease, that its attestation of the
//! generation had not seen. A creator is expelled by a removal as admin that the opening had not seen, or by losing all
//! rights over the keyring. Attestations still count as evidence of reading if a removal voided their authority.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CustodyClass, GenerationRef};
use keymesh_wire::ids::{NamespaceId, NodeId, PrincipalId, RootId};

use super::rights::Rights;
use super::statement_log::{Set, StatementLog};

/// A generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Generation {
    pub creator: PrincipalId,
    /// Nodes that attest to have opened it.
    pub readers: BTreeSet<NodeId>,
    /// Nodes that accuse it of a false public half.
    pub accusers: BTreeSet<NodeId>,
    /// Principals that could read it and were expelled.
    pub expelled: BTreeSet<PrincipalId>,
    /// Generations that its creator had seen.
    pub after: BTreeSet<GenerationRef>,
    /// The root that its capsule is sealed to.
    pub root: RootId,
    /// True if a lessee copied it from another one.
    pub is_copy: bool,
    /// Lessees that confirm a copy: the one that made it, and those that opened it. Those that were displaced meanwhile do
    /// not count.
    pub confirmed_by: BTreeSet<NodeId>,
}

impl Generation {
    /// Returns true if a node other than its creator opened it.
    pub(crate) fn is_attested(&self) -> bool {
        self.readers.iter().any(|reader| *reader != self.creator)
    }

    /// Returns true if no expelled principal could read it and no node ever accused it.
    pub(crate) fn is_fit(&self) -> bool {
        self.expelled.is_empty() && self.accusers.is_empty()
    }
}

/// The parts of a keyring's creation that matter here.
pub(super) struct KeyringCreation<'a> {
    pub(super) id: keymesh_wire::ids::KeyringId,
    pub(super) made: usize,
    pub(super) namespace: NamespaceId,
    /// The root that it was created under.
    pub(super) root: RootId,
    pub(super) class: &'a CustodyClass,
}

/// A generation, as its statement describes it.
struct Made {
    id: GenerationRef,
    place: usize,
    public: [u8; 32],
    root: RootId,
    is_copy: bool,
}

/// Returns the generations of a keyring.
pub(super) fn generations_of(
    log: &StatementLog,
    rights: &Rights<'_>,
    ring: &KeyringCreation<'_>,
) -> BTreeMap<GenerationRef, Generation> {
    let CustodyClass::Leased { generation, .. } = ring.class else { return BTreeMap::new() };
    let first = GenerationRef { keyring: ring.id, number: generation.number, opened: None };
    let mut made =
        vec![Made { id: first, place: ring.made, public: generation.public, root: ring.root, is_copy: false }];
    for is_copy in [false, true] {
        let kind = if is_copy { "copy-generation" } else { "open-generation" };
        let publics: BTreeSet<[u8; 32]> = made.iter().map(|made| made.public).collect();
        for place in rights.known_of(kind).filter(|place| rights.was_ever_rightful(*place)) {
            let Some(Body::OpenGeneration(new) | Body::CopyGeneration(new)) = log.body(place) else { continue };
            if new.keyring == ring.id && (!is_copy || publics.contains(&new.generation.public)) {
                let id = GenerationRef { keyring: ring.id, number: new.generation.number, opened: Some(log.id(place)) };
                let (public, root) = (new.generation.public, new.root.unwrap_or(ring.root));
                made.push(Made { id, place, public, root, is_copy });
            }
        }
    }
    let expulsions = expulsions(log, rights);
    let mut all = BTreeMap::new();
    for Made { id, place, root, is_copy, .. } in &made {
        let attested = readings(log, rights, id);
        let creator = log.author(*place);
        // The maker of a copy has read it, and needs no right over the keyring.
        let readings: Vec<usize> = attested.iter().copied().chain(is_copy.then_some(*place)).collect();
        let unseen = |reading: &usize| {
            expulsions.iter().any(|(e, whom)| *whom == log.author(*reading) && !log.ancestors(*reading).has(*e))
        };
        let mut expelled: BTreeSet<PrincipalId> =
            readings.iter().filter(|reading| unseen(reading)).map(|reading| log.author(*reading)).collect();
        let removed = rights.known_of("remove-admin").any(|r| {
            matches!(log.body(r), Some(Body::RemoveAdmin(who)) if *who == creator)
                && rights.counts(r)
                && !log.ancestors(*place).has(r)
        });
        if !is_copy && (removed || !rights.rules(&creator, ring.namespace)) {
            expelled.insert(creator);
        }
        let accusations = rights.known_of("accuse-generation").filter(|place| rights.counts(*place));
        let accusers = accusations
            .filter(|place| matches!(log.body(*place), Some(Body::AccuseGeneration(of)) if of == id))
            .map(|place| log.author(place));
        let generation = Generation {
            creator,
            readers: attested.iter().map(|reading| log.author(*reading)).collect(),
            accusers: accusers.collect(),
            expelled,
            after: (made.iter())
                .filter(|other| !is_copy && !other.is_copy && log.ancestors(*place).has(other.place))
                .map(|other| other.id)
                .collect(),
            root: *root,
            is_copy: *is_copy,
            confirmed_by: (readings.iter())
                .filter(|reading| *is_copy && !rights.is_late(**reading))
                .map(|reading| log.author(*reading))
                .collect(),
        };
        all.insert(*id, generation);
    }
    // Generations with the same public half have the same secret, so their expelled readers are the same.
    for Made { id, public, .. } in &made {
        let twins = made.iter().filter(|other| other.id != *id && other.public == *public);
        let more: BTreeSet<PrincipalId> = twins.flat_map(|twin| all[&twin.id].expelled.clone()).collect();
        all.entry(*id).and_modify(|generation| generation.expelled.extend(more));
    }
    all
}

/// Returns the attestations of lessees that opened a generation.
fn readings(log: &StatementLog, rights: &Rights<'_>, of: &GenerationRef) -> Vec<usize> {
    let about = |place: &usize| matches!(log.body(*place), Some(Body::AttestGeneration(id)) if id == of);
    rights.known_of("attest-generation").filter(about).filter(|place| rights.was_ever_rightful(*place)).collect()
}

/// Returns the statements that end a node's right to lease, with the node.
fn expulsions(log: &StatementLog, rights: &Rights<'_>) -> Vec<(usize, NodeId)> {
    let all = rights.known_of("displace-node").chain(rights.known_of("place-node"));
    all.filter(|place| rights.counts(*place))
        .filter_map(|place| match log.body(place) {
            Some(Body::DisplaceNode(node)) => Some((place, *node)),
            Some(Body::PlaceNode(placement)) if !placement.lessee => Some((place, placement.node)),
            _ => None,
        })
        .collect()
}

/// Returns the generation to which new versions are sealed: usable, and not seen by another usable one. If there are
/// several, the one whose opening has the lowest id wins.
pub(super) fn current(all: &BTreeMap<GenerationRef, Generation>, lessees: &BTreeSet<NodeId>) -> Option<GenerationRef> {
    let fit = |generation: &&Generation| {
        generation.is_attested()
            && generation.expelled.is_empty()
            && generation.accusers.intersection(lessees).next().is_none()
    };
    let seen: BTreeSet<GenerationRef> = all.values().filter(fit).flat_map(|other| other.after.clone()).collect();
    let newest = all.iter().filter(|(id, generation)| fit(generation) && !seen.contains(*id));
    newest.map(|(id, _)| *id).min_by_key(|id| id.opened)
}

/// Returns true if a statement's own ancestors show that a reader of a generation was expelled. Honest nodes reject
/// versions that such a statement seals to the generation. `past` is evaluated as if nothing else were known.
pub(super) fn is_tainted(log: &StatementLog, rights: &Rights<'_>, past: &Set, of: &GenerationRef) -> bool {
    let expulsions = expulsions(log, rights);
    readings(log, rights, of).iter().filter(|reading| past.has(**reading)).any(|reading| {
        expulsions.iter().any(|(e, whom)| *whom == log.author(*reading) && !log.ancestors(*reading).has(*e))
    })
}
