//! Generations of leased keyrings: who could read each one, which one new versions are sealed to, and which keys are
//! due for rotation (`docs/reference/keys.md`).
//!
//! Guarantees, all derived only from the set of statements and without a clock (I3):
//!
//! - A generation permanently records everyone who could read it: its creator, and each lessee that attested to opening
//!   it. The record stays even if such a statement later loses its authority, because the lessee has already read the
//!   keys.
//! - A reader that is expelled after reading, or concurrently, taints the generation permanently. A lessee is expelled
//!   by its displacement and by a placement without the right to lease. A creator is expelled by removal as an admin
//!   and by losing the last role over the keyring. Admitting it again does not remove the taint.
//! - New versions are sealed to the *current* generation. It is attested by a lessee other than its creator, not
//!   tainted, not accused by a node that may lease today, and not superseded by another such generation. If both sides
//!   of a partition open one, both remain usable, and the one whose statement has the lowest id is current.
//! - A key is due for rotation if its newest version is sealed to a tainted or accused generation, or to a root that
//!   another one replaced, or if its author may no longer create versions there. It is also due if a new version would
//!   be protected better against quantum computers. Its versions can be opened as before.
//!
//! A lessee that accuses falsely only makes keys due. Taking its right to lease away makes its accusations ineffective.
//! The members of the mesh are listed in another document, so callers pass them in where they matter.

mod order;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CustodyClass, Generation, GenerationRef, KeyState, NewGeneration, Role, Scope};
use keymesh_wire::ids::{KeyId, KeyringId, NamespaceId, NodeId, PrincipalId, RootId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use serde::Serialize;

use super::enrolments::RevocationStatus;
use super::{Key, KeyVersion, Keyring, TenantState, is_default};
use crate::state::authority::{Authority, Viewpoint};
use crate::state::graph::{Graph, Index};

/// A generation of a leased keyring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GenerationState {
    pub id: GenerationRef,
    /// Its public key and capsule.
    pub generation: Generation,
    /// Its creator, who therefore once knew its secret key.
    pub creator: PrincipalId,
    /// Lessees that attested to opening it.
    pub lessees: BTreeSet<NodeId>,
    /// Lessees that reported a false public key.
    pub accusers: BTreeSet<NodeId>,
    /// The accusers that may lease today.
    pub accused_by: BTreeSet<NodeId>,
    /// The creator and lessees that were expelled after they could read it.
    pub expelled: BTreeSet<PrincipalId>,
    /// The generations that its author had seen when opening it. In a large keyring, only those that decide which one is
    /// current.
    pub after: BTreeSet<GenerationRef>,
    /// The root that its capsule is sealed to, if that is not the keyring's present one.
    #[serde(skip_serializing_if = "is_default")]
    pub root: Option<RootId>,
    /// True if a lessee copied it from another generation with the same secret key, so that this key can be opened under
    /// another root. New versions are never sealed to a copy.
    #[serde(skip_serializing_if = "is_default")]
    pub is_copy: bool,
    /// The lessees that vouch for a copy: the one that made it, and those that opened it. Former lessees do not count.
    #[serde(skip)]
    pub vouched_by: BTreeSet<NodeId>,
}

/// The reasons why a key should get a new version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RotationDue {
    /// The generation that its newest version is sealed to.
    pub generation: GenerationRef,
    /// Principals that could read this generation or created the version, and were expelled.
    pub expelled: BTreeSet<PrincipalId>,
    /// Lessees that reported its public key as false.
    pub accused_by: BTreeSet<NodeId>,
    /// The root that the version is sealed to, if another one replaced it.
    pub replaced_root: Option<RootId>,
    /// The number of custodians whose secrets a later quantum computer needs for it, if a new version would need more.
    pub weak_protection: Option<u8>,
}

impl RotationDue {
    /// Returns true if there is a reason that does not depend on a quantum computer.
    pub fn is_exposed(&self) -> bool {
        !self.expelled.is_empty() || !self.accused_by.is_empty() || self.replaced_root.is_some()
    }
}

/// A reason why a version may not be sealed to a generation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnusableGeneration {
    /// The keyring has no such generation.
    #[error("the keyring has no such generation")]
    Unknown,
    /// Only its creator has confirmed its public key.
    #[error("no lessee other than its creator has attested it yet; use the keyring's attested generation")]
    Unattested,
    /// A principal that could read it was expelled.
    #[error("{who} could read it and was expelled; open a new generation (`keymesh key rotate --due`)")]
    Expelled {
        /// The first such principal.
        who: PrincipalId,
    },
    /// It belongs to a root that another one replaced.
    #[error("another root replaced {root}, to which it belongs; use the keyring's newest generation")]
    Replaced { root: RootId },
}

impl GenerationState {
    /// Returns true if a lessee other than its creator confirmed its public key.
    pub fn is_attested(&self) -> bool {
        self.lessees.iter().any(|lessee| *lessee != self.creator)
    }

    /// Returns the principals that could read it and no longer may. `is_member` tells who belongs to the mesh.
    pub fn lost(&self, is_member: impl Fn(&NodeId) -> bool) -> BTreeSet<PrincipalId> {
        let strangers = self.lessees.iter().filter(|lessee| !is_member(lessee)).copied();
        self.expelled.iter().copied().chain(strangers).collect()
    }

    /// Returns true if it can be used for new versions, apart from a possibly missing attestation.
    fn is_sound(&self, is_member: &impl Fn(&NodeId) -> bool) -> bool {
        self.root.is_none() && !self.is_copy && self.accused_by.is_empty() && self.lost(is_member).is_empty()
    }
}

impl Keyring {
    /// Returns the lessees that attested to opening any of its generations.
    pub fn lessees(&self) -> BTreeSet<NodeId> {
        self.generations.iter().flat_map(|generation| generation.lessees.iter().copied()).collect()
    }

    /// Returns the lessees that reported the public key of one of its generations as false.
    pub fn accusers(&self) -> BTreeSet<NodeId> {
        self.generations.iter().flat_map(|generation| generation.accusers.iter().copied()).collect()
    }

    pub fn generation(&self, id: &GenerationRef) -> Option<&GenerationState> {
        self.generations.binary_search_by_key(id, |generation| generation.id).ok().map(|place| &self.generations[place])
    }

    /// Returns the generation that new versions are sealed to. `is_member` tells who belongs to the mesh.
    pub fn current(&self, is_member: impl Fn(&NodeId) -> bool) -> Option<&GenerationState> {
        self.newest(|generation| generation.is_attested() && generation.is_sound(&is_member))
    }

    /// Returns the generation that will be current once a lessee attests it, unless a current one was opened after it.
    pub fn awaited(&self, is_member: impl Fn(&NodeId) -> bool) -> Option<&GenerationState> {
        let newest = self.newest(|generation| generation.is_sound(&is_member))?;
        (!newest.is_attested()).then_some(newest)
    }

    /// Returns the number of the next generation.
    pub fn next_number(&self) -> u32 {
        self.generations.iter().map(|generation| generation.id.number).max().unwrap_or(0).saturating_add(1)
    }

    /// Returns the newest generation that `fits`: one that no other such generation was opened after, or the one with
    /// the lowest id if there are several.
    fn newest(&self, fits: impl Fn(&GenerationState) -> bool) -> Option<&GenerationState> {
        let fitting: Vec<&GenerationState> = self.generations.iter().filter(|generation| fits(generation)).collect();
        order::newest(&fitting)
    }
}

impl TenantState {
    /// Returns the reasons why a key is due for rotation, if it is. `is_member` tells who belongs to the mesh.
    pub fn due(&self, id: &KeyId, is_member: impl Fn(&NodeId) -> bool) -> Option<RotationDue> {
        let key: &Key = self.keys.get(id).filter(|key| key.state < KeyState::Deactivated)?;
        let keyring = self.keyrings.get(&key.keyring)?;
        let newest = key.newest()?;
        let sealed_to = newest.wrapped.sealed_to(key.keyring);
        let root = keyring.root_of(&sealed_to)?;
        // Quorum keyrings have none.
        let generation = keyring.generation(&sealed_to);
        let readers = generation.map(|generation| generation.lost(is_member)).unwrap_or_default();
        let due = RotationDue {
            generation: sealed_to,
            expelled: readers.into_iter().chain(self.expelled_author(key.keyring, newest)).collect(),
            accused_by: generation.map(|generation| generation.accused_by.clone()).unwrap_or_default(),
            replaced_root: Some(root).filter(|root| *root != keyring.root),
            weak_protection: Some(self.protection_of(key.keyring, &newest.wrapped)).filter(|protection| {
                *protection < self.best_protection(keyring) && !self.is_for_tang(&key.keyring, id)
            }),
        };
        (due.is_exposed() || due.weak_protection.is_some()).then_some(due)
    }

    /// Returns the author of a version if it may no longer create versions in the keyring. The gateways of its clients do
    /// not count: replacing the values that they store is up to the clients. A key's owner counts once its agent is revoked.
    pub fn expelled_author(&self, keyring: KeyringId, version: &KeyVersion) -> Option<PrincipalId> {
        if version.is_own {
            return version.author.filter(|agent| self.revocation_status(*agent) == RevocationStatus::Revoked);
        }
        let author = version.author.filter(|author| !self.is_gateway_of(&keyring, author))?;
        let may_create =
            self.admins.contains_key(&author) || self.holds(&author, Role::KeyMaker, Scope::Keyring(keyring));
        (!may_create).then_some(author)
    }

    /// Returns the generations that a node may still have to open: those that new versions are sealed to, those that
    /// will be once they are attested, and those of live keys' versions with their copies.
    pub(crate) fn needed_generations(&self) -> BTreeSet<GenerationRef> {
        let everybody = |_: &NodeId| true;
        let open = self.keyrings.values().flat_map(|ring| [ring.current(everybody), ring.awaited(everybody)]);
        let open = open.flatten().map(|generation| generation.id);
        let needed = self.indexes.sealed().copied().chain(open).chain(self.needed_copies());
        needed.filter(|generation| !self.is_closed(generation)).collect()
    }

    /// Returns true if [`TenantState::needed_generations`] contains a generation.
    pub fn is_needed(&self, generation: &GenerationRef) -> bool {
        let Some(keyring) = self.keyrings.get(&generation.keyring) else { return false };
        let everybody = |_: &NodeId| true;
        let open = [keyring.current(everybody), keyring.awaited(everybody)];
        let is_open = || open.into_iter().flatten().any(|open| open.id == *generation);
        let is_copy = || keyring.generation(generation).is_some_and(|known| self.is_needed_copy(keyring, known));
        !self.is_closed(generation) && (self.indexes.is_sealed_to(generation) || is_open() || is_copy())
    }

    pub(super) fn fold_generations(&mut self, graph: &Graph, authority: &Authority<'_>) {
        let (record, mut expulsions) = (Record::of(graph, authority), Expulsions::at(graph, authority, Viewpoint::End));
        let ids: Vec<KeyringId> = self.keyrings.keys().copied().collect();
        for id in &ids {
            let Some(keyring) = self.keyrings.get(id) else { continue };
            let CustodyClass::Leased { generation, .. } = &keyring.class else { continue };
            let Some(made) = authority.keyring(id) else { continue };
            let first_root = keyring.first_root.unwrap_or(keyring.root);
            let first = GenerationRef { keyring: *id, number: generation.number, opened: None };
            let mut all = vec![Made { index: made, id: first, generation, root: first_root, is_copy: false }];
            let opened = record.opened.get(id).into_iter().flatten();
            all.extend(opened.map(|new| Made::later(new, first_root, false)));
            let originals: BTreeSet<[u8; 32]> = all.iter().map(|made| made.generation.public).collect();
            let copied = record.copied.get(id).into_iter().flatten();
            let copied = copied.filter(|(.., new)| originals.contains(&new.generation.public));
            all.extend(copied.map(|new| Made::later(new, first_root, true)));
            all.sort_by_key(|made| made.id);
            let state = |made: &Made<'_>| {
                let creator = graph.entries()[made.index].statement.author();
                let mut readings = record.read.get(&made.id).cloned().unwrap_or_default();
                let lessees = readings.iter().map(|(_, lessee)| *lessee).collect();
                if made.is_copy {
                    readings.push((made.index, creator));
                }
                let vouching = readings.iter().filter(|(reading, _)| made.is_copy && !authority.is_late(*reading));
                let vouched_by = vouching.map(|(_, lessee)| *lessee).collect();
                let accusers = record.accused.get(&made.id).cloned().unwrap_or_default();
                let may_lease = |node: &&NodeId| self.nodes.get(*node).is_some_and(|placement| placement.lessee);
                let maker = (!made.is_copy).then_some((made.index, creator));
                GenerationState {
                    id: made.id,
                    generation: made.generation.clone(),
                    creator,
                    lessees,
                    accused_by: accusers.iter().filter(may_lease).copied().collect(),
                    accusers,
                    expelled: expulsions.expelled(maker, keyring.namespace, &readings),
                    after: BTreeSet::new(),
                    root: Some(made.root).filter(|root| *root != keyring.root),
                    is_copy: made.is_copy,
                    vouched_by,
                }
            };
            let mut generations: Vec<GenerationState> = all.iter().map(state).collect();
            share_taint(&mut generations);
            let statements: Vec<Index> = all.iter().map(|made| made.index).collect();
            order::list_earlier(graph, authority, &statements, &mut generations);
            if let Some(keyring) = self.keyrings.get_mut(id) {
                keyring.generations = generations;
            }
        }
    }
}

/// A generation, as its statement describes it.
struct Made<'g> {
    index: Index,
    id: GenerationRef,
    generation: &'g Generation,
    /// The root that its capsule is sealed to.
    root: RootId,
    is_copy: bool,
}

impl<'g> Made<'g> {
    /// Describes a later generation than the first one, or a copy. Without a named root, it belongs to `first_root`.
    fn later(
        (index, opened, new): &(Index, StatementId, &'g NewGeneration),
        first_root: RootId,
        is_copy: bool,
    ) -> Self {
        let id = GenerationRef { keyring: new.keyring, number: new.generation.number, opened: Some(*opened) };
        Self { index: *index, id, generation: &new.generation, root: new.root.unwrap_or(first_root), is_copy }
    }
}

/// Copies taints between generations with the same public key. They have the same secret key, so who could read one
/// could read the other.
fn share_taint(generations: &mut [GenerationState]) {
    let mut by_public: BTreeMap<[u8; 32], BTreeSet<PrincipalId>> = BTreeMap::new();
    for generation in generations.iter() {
        by_public.entry(generation.generation.public).or_default().extend(&generation.expelled);
    }
    for generation in generations {
        if let Some(expelled) = by_public.get(&generation.generation.public) {
            generation.expelled.clone_from(expelled);
        }
    }
}

/// New generations, each with its statement.
type Opened<'g> = Vec<(Index, StatementId, &'g NewGeneration)>;

/// The statements about generations whose authors had the right to make them at the time.
struct Record<'g> {
    opened: BTreeMap<KeyringId, Opened<'g>>,
    copied: BTreeMap<KeyringId, Opened<'g>>,
    read: BTreeMap<GenerationRef, Vec<(Index, NodeId)>>,
    accused: BTreeMap<GenerationRef, BTreeSet<NodeId>>,
}

impl<'g> Record<'g> {
    fn of(graph: &'g Graph, authority: &Authority<'_>) -> Self {
        let mut record =
            Self { opened: BTreeMap::new(), copied: BTreeMap::new(), read: BTreeMap::new(), accused: BTreeMap::new() };
        for index in graph.frame().iter().copied() {
            let statement = &graph.entries()[index].statement;
            // Quarantined statements count: versions may be sealed to a generation of a removed creator, and a lessee
            // that read keys still knows them (I4).
            let rightful = authority.is_valid(index) || authority.is_quarantined(index);
            match statement.body().filter(|_| rightful) {
                Some(Body::OpenGeneration(new)) => {
                    record.opened.entry(new.keyring).or_default().push((index, statement.id(), new));
                }
                Some(Body::CopyGeneration(new)) => {
                    record.copied.entry(new.keyring).or_default().push((index, statement.id(), new));
                }
                Some(Body::AttestGeneration(id)) => {
                    record.read.entry(*id).or_default().push((index, statement.author()));
                }
                Some(Body::AccuseGeneration(id)) if authority.is_valid(index) => {
                    record.accused.entry(*id).or_default().insert(statement.author());
                }
                _ => {}
            }
        }
        record
    }
}

/// The expulsions of lessees and creators that one viewpoint sees.
struct Expulsions<'a> {
    graph: &'a Graph,
    authority: &'a Authority<'a>,
    at: Viewpoint<'a>,
    of_lessees: BTreeMap<NodeId, Vec<Index>>,
}

impl<'a> Expulsions<'a> {
    fn at(graph: &'a Graph, authority: &'a Authority<'a>, at: Viewpoint<'a>) -> Self {
        Self { graph, authority, at, of_lessees: BTreeMap::new() }
    }

    /// Returns the latest statements that expelled a lessee. A statement that builds on these builds on all others.
    fn of_lessee(&mut self, lessee: NodeId) -> &[Index] {
        let latest = || self.graph.newest(self.authority.expulsions(&lessee, self.at), |index| *index);
        self.of_lessees.entry(lessee).or_insert_with(latest)
    }

    /// Returns the creator and lessees of a generation that were expelled. `maker` is the creator with the statement that
    /// opened the generation.
    fn expelled(
        &mut self,
        maker: Option<(Index, PrincipalId)>,
        namespace: NamespaceId,
        readings: &[(Index, NodeId)],
    ) -> BTreeSet<PrincipalId> {
        let Self { graph, authority, at, .. } = *self;
        let gone = readings.iter().filter(|(reading, lessee)| {
            self.of_lessee(*lessee).iter().any(|expulsion| !graph.precedes(*expulsion, *reading))
        });
        let mut expelled: BTreeSet<PrincipalId> = gone.map(|(_, lessee)| *lessee).collect();
        if let Some((made, creator)) = maker
            && (authority.is_removed_since(made, &creator, at) || !authority.holds_namespace(&creator, namespace, at))
        {
            expelled.insert(creator);
        }
        expelled
    }
}

/// Checks that the version in a statement is sealed to a usable generation, given what its author had seen (`at`).
/// Facts that are known only elsewhere, or only since, make the key due for rotation instead, because a partition must
/// not stop either side:
///
/// - A taint counts if the author had seen the expulsion. The author can open a new generation without help.
/// - A generation without an attestation, or under a replaced root, is refused if another one is current. On the side of a
///   partition without a quorum, nobody can attest the first generation of a new keyring, but its keys have to wait for the
///   quorum anyway.
///
/// The statements in `submission` are not evaluated yet. They can open and attest the generation, and give its creator a role.
pub(in crate::state) fn check_seal(
    state: &TenantState,
    graph: &Graph,
    authority: &Authority<'_>,
    statement: &CheckedStatement,
    submission: &[&CheckedStatement],
    at: Viewpoint<'_>,
) -> Result<(), UnusableGeneration> {
    let (keyring_id, version) = match statement.body() {
        Some(Body::CreateKey(new)) => (new.keyring, &new.version),
        Some(Body::AddVersion(new)) => (new.keyring, &new.version),
        _ => return Ok(()),
    };
    let Some(keyring) = state.keyrings.get(&keyring_id) else { return Ok(()) };
    if matches!(keyring.class, CustodyClass::Quorum) || version.generation == 0 {
        return Ok(());
    }
    let id = version.sealed_to(keyring_id);
    let known = keyring.generation(&id).filter(|generation| !generation.is_copy);
    let submitted = || submission.iter().filter_map(|other| Some((*other, other.body()?)));
    let opens = |(other, body): (&CheckedStatement, &Body)| match body {
        Body::OpenGeneration(new) if Some(other.id()) == id.opened => {
            let root = new.root.or(keyring.first_root).filter(|root| *root != keyring.root);
            ((new.keyring, new.generation.number) == (id.keyring, id.number)).then(|| (other.author(), root))
        }
        _ => None,
    };
    let origin = known.map(|known| (known.creator, known.root)).or_else(|| submitted().find_map(opens));
    let (creator, root) = origin.ok_or(UnusableGeneration::Unknown)?;
    let has_better = || keyring.current(|_| true).is_some();
    if let Some(root) = root.filter(|_| has_better()) {
        return Err(UnusableGeneration::Replaced { root });
    }
    let attests = |(other, body): (&CheckedStatement, &Body)| {
        matches!(body, Body::AttestGeneration(attested) if *attested == id)
            && other.author() != creator
            && state.nodes.get(&other.author()).is_some_and(|placement| placement.lessee)
    };
    if !known.is_some_and(GenerationState::is_attested) && !submitted().any(attests) && has_better() {
        return Err(UnusableGeneration::Unattested);
    }
    let Some(known) = known else { return Ok(()) };
    let made = match id.opened {
        Some(opened) => graph.index(&opened),
        None => authority.keyring(&keyring_id),
    };
    let made = made.ok_or(UnusableGeneration::Unknown)?;
    let mut expulsions = Expulsions::at(graph, authority, at);
    // Finding the attestations takes time, and most lessees are never expelled.
    let has_expelled = known.lessees.iter().any(|lessee| !expulsions.of_lessee(*lessee).is_empty());
    let readings = has_expelled.then(|| Record::of(graph, authority).read.remove(&id)).flatten().unwrap_or_default();
    let mut expelled = expulsions.expelled(Some((made, creator)), keyring.namespace, &readings).into_iter();
    let regains_role = |who: &PrincipalId| {
        *who == creator
            && !authority.is_removed_since(made, who, at)
            && submitted().any(|(_, body)| body.references().empowers.contains(who))
    };
    expelled.find(|who| !regains_role(who)).map_or(Ok(()), |who| Err(UnusableGeneration::Expelled { who }))
}
