//! Determines the custodians of a tenant's roots from signed statements alone.
//!
//! A client trusts a public key if several custodians return the same one. It must not learn from a node which nodes are
//! custodians, because a dishonest node could claim to be the only one. Instead, a node returns the tenant's genesis, whose
//! hash is the tenant's id, and the admins' statements about admins and roots. This module counts the endorsements in them.
//!
//! A change counts once more than half of the admins have signed it. A node can omit statements, and thereby present custodians
//! that the admins agreed on earlier, but it cannot invent any. Clients see no blocks, so the node arranges the statements:
//!
//! 1. Those up to the first block are counted one by one, in the given order. Released nodes return only this part, with all
//!    proposals. If concurrent changes make this count differ from the fold's, the proof fails.
//! 2. The others come in *rounds*. All changes of a round need a majority of the admins at its start, as in a block. Another copy
//!    of the genesis begins each round, which released clients skip.
//!
//! A node could show removals without the additions before them, so that few admins seem to remain. So from level 6 on, each
//! signature under a removal names a statement that counts the additions ([`count_named_by`]). If the proof has fewer, the admin
//! is removed, but later changes need as many signatures as before.
//!
//! Admins who were once the majority can also sign another history from then on. Only a client that remembers later admins
//! ([`KnownAdmins`]) is safe from them.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CommitteeSpec, RootSpec};
use keymesh_wire::entries::{RootEntry, TenantOverview};
use keymesh_wire::ids::{NodeId, PrincipalId, RootId, StatementId, TenantId};
use keymesh_wire::quorum::majority;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};
use serde::{Deserialize, Serialize};

use crate::custodian_answers::RootQuorums;

/// Maximum number of statements in a proof.
pub const STATEMENTS: usize = 4096;

/// Time within which equal changes of admins count together. The fold adds up those whose authors saw the same state, which a
/// proof does not show, for as long as signatures last.
const PARALLEL: Millis = Millis::seconds(30 * 24 * 3600);

/// Returns true for a proposal that changes who the admins or custodians are.
pub fn is_proposal(body: &Body) -> bool {
    matches!(body, Body::AddAdmin(_) | Body::RemoveAdmin(_) | Body::ProposeRoot(_) | Body::ReshareRoot(_))
}

/// Returns the [`Body::CountAdditions`] that a signature under a removal names. Released clients must still read such a signature,
/// so its parents carry this: they are the count and the genesis. No other statement names the genesis next to one other parent.
pub fn count_named_by(signature: &CheckedStatement) -> Option<StatementId> {
    let genesis = StatementId::from(signature.document());
    match *signature.parents() {
        [one, other] if one == genesis => Some(other),
        [one, other] if other == genesis => Some(one),
        _ => None,
    }
}

/// The committees on which a tenant's admins agreed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EndorsedCommittees {
    committees: BTreeMap<(RootId, u8), Vec<CommitteeSpec>>,
    /// The roots as they were proposed. Later changes replace committees, but neither add nor remove any.
    roots: BTreeMap<RootId, RootSpec>,
    /// The reshares among the proposals, with the admins who signed them.
    reshares: BTreeMap<StatementId, BTreeSet<PrincipalId>>,
    admins: KnownAdmins,
    /// The counts of additions in the proof.
    counts: BTreeMap<StatementId, u32>,
    /// The signatures that changes need at least, because the proof may lack additions.
    least_required: usize,
}

/// The admins of a tenant after some changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownAdmins {
    /// Their keys and names.
    pub admins: BTreeMap<PrincipalId, String>,
    /// The proposals and endorsements that led to them.
    changes: BTreeSet<StatementId>,
    /// The signatures under changes of admins that were too few when they were made. They may have been withdrawn or have
    /// expired, and nodes of earlier versions still return them.
    #[serde(default)]
    waiting: BTreeSet<StatementId>,
    /// The roots and reshares on which the admins agreed. They keep counting after their signers have left.
    #[serde(default)]
    committees: BTreeSet<StatementId>,
    /// The number of times that a person became an admin after the genesis.
    #[serde(default)]
    additions: u32,
}

impl KnownAdmins {
    /// Returns the number of times that a person became an admin after the genesis.
    pub fn additions(&self) -> u32 {
        self.additions
    }

    /// Returns the statements that led to these admins. A history without one of them is older, or another one.
    pub fn changes(&self) -> impl Iterator<Item = &StatementId> {
        self.changes.iter()
    }

    /// Returns true if these know everything that `other` knows, and more.
    pub fn is_later_than(&self, other: &Self) -> bool {
        self != other
            && self.changes.is_superset(&other.changes)
            && self.waiting.is_superset(&other.waiting)
            && self.committees.is_superset(&other.committees)
    }
}

/// An error in a proof of custodians.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommitteeProofError {
    #[error("more than {STATEMENTS} statements")]
    TooMany,
    /// A statement is invalid.
    #[error("statement {0} is invalid")]
    Statement(usize),
    /// The first statement is not the genesis of this tenant.
    #[error("the first statement is not the genesis of {0}")]
    NoGenesis(TenantId),
}

/// A proposal, or several equal ones, with the signatures so far.
struct Proposal<'s> {
    ids: Vec<StatementId>,
    body: &'s Body,
    time: WallTime,
    required: usize,
    /// The admins who signed it, with their statements. Further ones are left out once these are enough.
    voices: BTreeMap<PrincipalId, StatementId>,
    /// The signers who know of no addition that the proof lacks.
    witnesses: BTreeSet<PrincipalId>,
}

impl<'s> Proposal<'s> {
    fn new(statement: &CheckedStatement, body: &'s Body, required: usize) -> Self {
        let (voices, witnesses) = Default::default();
        Self { ids: vec![statement.id()], body, time: statement.time(), required, voices, witnesses }
    }

    fn changes_admins(&self) -> bool {
        matches!(self.body, Body::AddAdmin(_) | Body::RemoveAdmin(_))
    }

    /// Returns true if the signatures under another proposal of its round count for this one.
    fn includes(&self, other: &Self) -> bool {
        self.changes_admins() && self.body == other.body && self.time.distance(other.time) <= PARALLEL
    }

    fn sign(&mut self, signature: &CheckedStatement, proof: &EndorsedCommittees) {
        if proof.has_additions_before(signature) {
            self.witnesses.insert(signature.author());
        }
        if !self.is_agreed() {
            self.voices.insert(signature.author(), signature.id());
        }
    }

    fn is_agreed(&self) -> bool {
        self.voices.len() >= self.required
    }
}

impl EndorsedCommittees {
    /// Counts the endorsements of each proposal. `envelopes` must be in the order in which nodes return them.
    ///
    /// # Errors
    /// [`CommitteeProofError`].
    pub fn verify(tenant: TenantId, envelopes: &[Vec<u8>]) -> Result<Self, CommitteeProofError> {
        Self::verify_after(tenant, envelopes, None)
    }

    /// Like [`EndorsedCommittees::verify`], but starts with the `known` admins instead of the first ones, and skips the
    /// changes that led to them.
    ///
    /// # Errors
    /// [`CommitteeProofError`].
    pub fn verify_after(
        tenant: TenantId,
        envelopes: &[Vec<u8>],
        known: Option<&KnownAdmins>,
    ) -> Result<Self, CommitteeProofError> {
        if envelopes.len() > STATEMENTS {
            return Err(CommitteeProofError::TooMany);
        }
        let checked = envelopes.iter().enumerate();
        let checked = checked.map(|(place, bytes)| {
            CheckedStatement::from_bytes(bytes).map_err(|_| CommitteeProofError::Statement(place))
        });
        let statements: Vec<CheckedStatement> = checked.collect::<Result<_, _>>()?;
        let genesis = statements.first().filter(|first| TenantId::from(first.id()) == tenant);
        let Some(Body::TenantGenesis(genesis)) = genesis.and_then(CheckedStatement::body) else {
            return Err(CommitteeProofError::NoGenesis(tenant));
        };
        let first = genesis.admins.iter().map(|admin| (admin.principal, admin.name.clone())).collect();
        let admins = known.cloned().unwrap_or(KnownAdmins { admins: first, ..KnownAdmins::default() });
        let mut endorsed = Self { admins, ..Self::default() };
        let own: Vec<_> = statements[1..].iter().filter(|statement| statement.document() == tenant.into()).collect();
        let mut added = BTreeSet::new();
        for statement in &own {
            let id = statement.id();
            match statement.body() {
                Some(Body::CountAdditions(count)) => _ = endorsed.counts.insert(id, *count),
                Some(Body::AddAdmin(new)) if endorsed.admins.changes.contains(&id) => _ = added.insert(new.principal),
                Some(body) if endorsed.admins.committees.contains(&id) => endorsed.add_committees(id, body),
                _ => {}
            }
        }
        // Released clients remembered admins without this number.
        endorsed.admins.additions = endorsed.admins.additions.max(added.len() as u32);
        let mut parts = own.split(|statement| TenantId::from(statement.id()) == tenant);
        endorsed.count_in_order(parts.next().unwrap_or_default());
        parts.for_each(|round| endorsed.count_round(round));
        Ok(endorsed)
    }

    /// Returns the number of signatures that a change needs now.
    fn required(&self) -> usize {
        majority(self.admins.admins.len()).max(self.least_required)
    }

    /// Returns false if a signature names a count that is missing, or higher than the additions so far.
    fn has_additions_before(&self, signature: &CheckedStatement) -> bool {
        count_named_by(signature)
            .is_none_or(|id| self.counts.get(&id).is_some_and(|count| *count <= self.admins.additions))
    }

    /// Carries each proposal out as soon as it has the majority of the admins that there were when the first of them signed it.
    fn count_in_order(&mut self, statements: &[&CheckedStatement]) {
        let too_few = self.admins.waiting.clone();
        let mut waiting: BTreeMap<StatementId, Proposal<'_>> = BTreeMap::new();
        for statement in statements {
            let about = match statement.body() {
                Some(Body::Endorse(target)) => *target,
                // Its author may have been an admin only before the known changes, so that only the endorsements count.
                Some(body) if is_proposal(body) && !self.admins.changes.contains(&statement.id()) => {
                    waiting.insert(statement.id(), Proposal::new(statement, body, self.required()));
                    statement.id()
                }
                _ => continue,
            };
            let is_admin = self.admins.admins.contains_key(&statement.author());
            let Some(proposal) = waiting.get_mut(&about).filter(|_| is_admin) else { continue };
            // Otherwise, a node could put a later admin's proposal where fewer signatures were enough.
            if proposal.voices.is_empty() {
                proposal.required = self.required();
            }
            proposal.sign(statement, self);
            if proposal.is_agreed() && !too_few.contains(&statement.id()) {
                self.carry_out(proposal);
                waiting.remove(&about);
            } else if proposal.changes_admins() {
                self.admins.waiting.insert(statement.id());
            }
        }
    }

    /// Carries out all proposals that more than half of the present admins have signed.
    fn count_round(&mut self, statements: &[&CheckedStatement]) {
        let (mut proposals, mut places, mut signed) = (Vec::<Proposal<'_>>::new(), BTreeMap::new(), BTreeSet::new());
        for statement in statements {
            let about = match statement.body() {
                Some(Body::Endorse(target)) => *target,
                Some(body) if is_proposal(body) => {
                    let new = Proposal::new(statement, body, self.required());
                    let place = proposals.iter().position(|earlier| earlier.includes(&new));
                    places.insert(statement.id(), place.unwrap_or(proposals.len()));
                    match place {
                        Some(place) => proposals[place].ids.extend(new.ids),
                        None => proposals.push(new),
                    }
                    statement.id()
                }
                _ => continue,
            };
            if let Some(place) = places.get(&about).filter(|_| self.admins.admins.contains_key(&statement.author())) {
                proposals[*place].sign(statement, self);
                signed.insert(about);
            }
        }
        proposals.retain(|one| one.is_agreed() && !one.ids.iter().any(|id| self.admins.changes.contains(id)));
        for mut proposal in proposals {
            // A node could add an equal proposal of its own, which the client would then miss in every honest history.
            proposal.ids.retain(|id| signed.contains(id));
            self.carry_out(&proposal);
        }
    }

    fn carry_out(&mut self, proposal: &Proposal<'_>) {
        let Proposal { ids, body, voices, .. } = proposal;
        match body {
            Body::AddAdmin(person) => {
                let is_new = self.admins.admins.insert(person.principal, person.name.clone()).is_none();
                self.admins.additions += u32::from(is_new);
            }
            Body::RemoveAdmin(gone) => {
                if proposal.witnesses.len() < proposal.required {
                    self.least_required = self.required();
                }
                self.admins.admins.remove(gone);
            }
            Body::ReshareRoot(_) => _ = self.reshares.insert(ids[0], voices.keys().copied().collect()),
            _ => {}
        }
        if proposal.changes_admins() {
            self.admins.changes.extend(ids.iter().chain(voices.values()));
        } else if self.admins.committees.insert(ids[0]) {
            self.add_committees(ids[0], body);
        }
    }

    fn add_committees(&mut self, id: StatementId, body: &Body) {
        match body {
            Body::ProposeRoot(root) => {
                for (place, committee) in (0u8..).zip(&root.committees) {
                    self.committees.entry((id.into(), place)).or_default().push(committee.clone());
                }
                self.roots.insert(id.into(), root.clone());
            }
            Body::ReshareRoot(change) => {
                let place = (change.sharing.root, change.sharing.committee);
                self.committees.entry(place).or_default().push(change.spec.clone());
            }
            _ => {}
        }
    }

    /// Returns true if the count led to exactly these admins, and to all of these roots that are live. A client remembers
    /// the admins only then, because a node that omits statements could leave it with some that never were the majority.
    pub fn leads_to<'p>(&self, admins: impl IntoIterator<Item = &'p PrincipalId>, roots: &[RootEntry]) -> bool {
        self.admins.admins.keys().eq(admins.into_iter().collect::<BTreeSet<_>>())
            && roots.iter().all(|root| !root.live || self.knows_root(root))
    }

    /// Returns true if the count [leads to](Self::leads_to) the overviews of custodians that can open a root. Fewer are not
    /// enough, because the admins decide who gets keys.
    pub fn is_confirmed_by<'o>(&self, shown: impl IntoIterator<Item = (NodeId, &'o TenantOverview)>) -> bool {
        let agrees = |(_, overview): &(NodeId, &TenantOverview)| {
            self.leads_to(overview.admins.iter().map(|admin| &admin.person.principal), &overview.roots)
        };
        let agreeing: BTreeMap<NodeId, &TenantOverview> = shown.into_iter().filter(agrees).collect();
        let nodes = agreeing.keys().copied().collect();
        let roots = agreeing.values().flat_map(|overview| &overview.roots).filter(|root| root.live);
        roots.filter_map(RootQuorums::of).any(|quorums| quorums.can_open(&nodes))
    }

    /// Returns true if the admins agreed on this reshare.
    pub fn has_reshare(&self, change: &StatementId) -> bool {
        self.reshares.contains_key(change)
    }

    /// Returns the admins whose signatures made a reshare count.
    pub fn signers(&self, change: &StatementId) -> impl Iterator<Item = &PrincipalId> {
        self.reshares.get(change).into_iter().flatten()
    }

    /// Returns the admins after all statements.
    pub fn admins(&self) -> &KnownAdmins {
        &self.admins
    }

    /// Returns the committee that generated a root.
    pub fn first(&self, root: RootId, committee: u8) -> Option<&CommitteeSpec> {
        self.roots.get(&root)?.committees.get(usize::from(committee))
    }

    /// Returns true if the admins agreed on all committees of a root, and if it lacks no committee or hardware term. Otherwise,
    /// the owner of one committee could have keys sealed to itself alone.
    pub fn knows_root(&self, root: &RootEntry) -> bool {
        let is_whole =
            |spec: &RootSpec| (spec.committees.len(), &spec.hardware) == (root.committees.len(), &root.hardware);
        let mut committees = (0u8..).zip(&root.committees);
        self.roots.get(&root.root).is_some_and(is_whole)
            && committees.all(|(place, known)| self.knows(root.root, place, &known.spec))
    }

    /// Returns true if the admins agreed on a committee, originally or in a later change.
    pub fn knows(&self, root: RootId, committee: u8, spec: &CommitteeSpec) -> bool {
        self.committees.get(&(root, committee)).is_some_and(|known| known.contains(spec))
    }
}
