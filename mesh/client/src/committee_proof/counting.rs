//! Counts the signatures in a proof.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::Body;
use keymesh_wire::ids::{PrincipalId, StatementId, TenantId};
use keymesh_wire::quorum::majority;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

use super::{CommitteeProofError, EndorsedCommittees, KnownAdmins, STATEMENTS, Turn, count_named_by, is_proposal};
use crate::mutant::{self, Mutant};

/// Time within which equal changes of admins count together. The fold adds up those whose authors saw the same state, which a
/// proof does not show, for as long as signatures last.
const PARALLEL: Millis = Millis::seconds(30 * 24 * 3600);

/// A proof whose signatures are valid.
pub(crate) struct SignedProof {
    tenant: TenantId,
    founders: KnownAdmins,
    /// The tenant's statements after the genesis.
    statements: Vec<CheckedStatement>,
}

impl SignedProof {
    pub(crate) fn read(tenant: TenantId, envelopes: &[Vec<u8>]) -> Result<Self, CommitteeProofError> {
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
        let admins = genesis.admins.iter().map(|admin| (admin.principal, admin.name.clone())).collect();
        let own = statements.into_iter().skip(1).filter(|statement| statement.document() == tenant.into());
        Ok(Self { tenant, founders: KnownAdmins { admins, ..KnownAdmins::default() }, statements: own.collect() })
    }

    /// Counts from the `known` admins, or else from the founders.
    pub(crate) fn count(&self, known: Option<&KnownAdmins>) -> EndorsedCommittees {
        let mut admins = known.unwrap_or(&self.founders).clone();
        // The files of 0.3.0 lack this number.
        let lacks_number = admins.additions == 0;
        if lacks_number {
            admins.additions = self.additions_among(&admins.changes);
        }
        let is_shown = |change| self.statements.iter().any(|statement| statement.id() == change);
        let has_too_few = lacks_number && !admins.changes.iter().copied().all(is_shown);
        let mut endorsed = self.count_from(EndorsedCommittees { admins, ..EndorsedCommittees::default() });
        endorsed.has_hole |= has_too_few;
        endorsed
    }

    /// Counts from the founders, after the known admins have agreed on a `restore`.
    ///
    /// Former admins could attach a true restore to a forged history. So this returns `None` unless the part before the restore
    /// has only known decisions, and makes all its signers admins.
    pub(crate) fn count_again(&self, restore: &Turn) -> Option<EndorsedCommittees> {
        let again = self.count(None);
        let backup = &again.turns.iter().find(|turn| turn.ids.iter().any(|id| restore.ids.contains(id)))?.before;
        let is_known = self.proposals_among(&backup.changes).keys().all(|id| restore.before.changes.contains(id))
            && backup.committees.is_subset(&restore.before.committees)
            && restore.signers.iter().all(|signer| backup.admins.contains_key(signer));
        (is_known || mutant::is(Mutant::AnyHistoryRestored)).then_some(again)
    }

    /// Returns what the proof claims. A minority of admins can forge that, so it needs another confirmation.
    pub(crate) fn claim(&self) -> EndorsedCommittees {
        let admins = self.founders.clone();
        self.count_from(EndorsedCommittees { admins, ignores_counts: true, ..EndorsedCommittees::default() })
    }

    fn count_from(&self, mut endorsed: EndorsedCommittees) -> EndorsedCommittees {
        for statement in &self.statements {
            let id = statement.id();
            match statement.body() {
                Some(Body::CountAdditions(count)) => _ = endorsed.counts.insert(id, *count),
                Some(body) if endorsed.admins.committees.contains(&id) => endorsed.add_committees(id, body),
                _ => {}
            }
        }
        let mut parts = self.statements.split(|statement| TenantId::from(statement.id()) == self.tenant);
        endorsed.count_in_order(parts.next().unwrap_or_default());
        parts.for_each(|round| endorsed.count_round(round));
        endorsed.admin_decisions = self.proposals_among(&endorsed.admins.changes);
        endorsed.committee_decisions = self.proposals_among(&endorsed.admins.committees);
        endorsed
    }

    fn proposals_among(&self, ids: &BTreeSet<StatementId>) -> BTreeMap<StatementId, WallTime> {
        let proposals =
            self.statements.iter().filter(|one| ids.contains(&one.id()) && one.body().is_some_and(is_proposal));
        proposals.map(|proposal| (proposal.id(), proposal.time())).collect()
    }

    /// Returns the number of times that these changes made a person an admin.
    fn additions_among(&self, changes: &BTreeSet<StatementId>) -> u32 {
        let (mut admins, mut left) = (BTreeSet::from_iter(self.founders.admins.keys()), changes.clone());
        let mut additions = 0;
        for change in self.statements.iter().filter(|statement| left.remove(&statement.id())) {
            match change.body() {
                Some(Body::AddAdmin(new)) => additions += u32::from(admins.insert(&new.principal)),
                Some(Body::RemoveAdmin(gone)) => _ = admins.remove(gone),
                _ => {}
            }
        }
        additions
    }
}

/// Returns true for the proposal of a [`Turn`].
fn is_turn(body: &Body) -> bool {
    matches!(body, Body::Restore(_) | Body::ReplaceRoot(_))
}

/// A proposal, or several equal ones, with the signatures so far.
struct Proposal<'s> {
    ids: Vec<StatementId>,
    body: &'s Body,
    time: WallTime,
    required: usize,
    /// The admins who signed it, with their statements. Further ones are left out once these are enough.
    voices: BTreeMap<PrincipalId, &'s CheckedStatement>,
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
        (self.changes_admins() || is_turn(self.body))
            && self.body == other.body
            && self.time.distance(other.time) <= PARALLEL
    }

    fn sign(&mut self, signature: &'s CheckedStatement, proof: &EndorsedCommittees) {
        if proof.has_additions_before(signature) {
            self.witnesses.insert(signature.author());
        }
        if !self.is_agreed() {
            self.voices.insert(signature.author(), signature);
        }
    }

    fn is_agreed(&self) -> bool {
        self.voices.len() >= self.required
    }
}

impl EndorsedCommittees {
    /// Returns the number of signatures that a change needs now.
    pub(crate) fn required(&self) -> usize {
        majority(self.admins.admins.len()).max(self.least_required)
    }

    /// Returns false if a signature names a count that is missing, or higher than the additions so far.
    fn has_additions_before(&self, signature: &CheckedStatement) -> bool {
        self.ignores_counts
            || count_named_by(signature)
                .is_none_or(|id| self.counts.get(&id).is_some_and(|count| *count <= self.admins.additions))
    }

    /// Carries each proposal out as soon as it has the majority of the admins that there were when the first of them signed it.
    fn count_in_order(&mut self, statements: &[CheckedStatement]) {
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
    fn count_round(&mut self, statements: &[CheckedStatement]) {
        let (mut proposals, mut places, mut signed) = (Vec::<Proposal<'_>>::new(), BTreeMap::new(), BTreeSet::new());
        for statement in statements {
            let about = match statement.body() {
                Some(Body::Endorse(target)) => *target,
                Some(body) if is_proposal(body) || is_turn(body) => {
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
        let is_known = |one: &Proposal<'_>| one.ids.iter().any(|id| self.admins.changes.contains(id));
        let is_orphan =
            |one: &CheckedStatement| matches!(one.body(), Some(Body::Endorse(target)) if !places.contains_key(target));
        let has_hole = proposals.is_empty()
            || statements.iter().any(is_orphan)
            || proposals.iter().any(|one| !one.is_agreed() && self.would_change_admins(one.body));
        // The client has judged all rounds up to a known change before.
        self.has_hole = (self.has_hole || has_hole) && !proposals.iter().any(is_known);
        proposals.retain(|one| one.is_agreed() && !is_known(one));
        for mut proposal in proposals {
            // A node could add an equal proposal of its own, which the client would then miss in every honest history.
            proposal.ids.retain(|id| signed.contains(id));
            self.carry_out(&proposal);
        }
    }

    fn would_change_admins(&self, body: &Body) -> bool {
        match body {
            Body::AddAdmin(new) => !self.admins.admins.contains_key(&new.principal),
            Body::RemoveAdmin(gone) => self.admins.admins.contains_key(gone),
            _ => false,
        }
    }

    fn carry_out(&mut self, proposal: &Proposal<'_>) {
        let Proposal { ids, body, voices, .. } = proposal;
        let times = voices.values().map(|voice| voice.time());
        let turn = |replacement, time: Option<WallTime>| {
            let (signers, before) = (voices.keys().copied().collect(), self.admins.clone());
            Some(Turn { ids: ids.clone(), replacement, time: time?, signers, before })
        };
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
            Body::Restore(_) => return self.turns.extend(turn(None, times.min())),
            Body::ReplaceRoot(new) => return self.turns.extend(turn(Some(*new), times.max())),
            _ => {}
        }
        if proposal.changes_admins() {
            self.admins.changes.extend(ids.iter().copied().chain(voices.values().map(|voice| voice.id())));
        } else if self.admins.committees.insert(ids[0]) {
            self.add_committees(ids[0], body);
        }
    }

    fn add_committees(&mut self, id: StatementId, body: &Body) {
        match body {
            Body::ProposeRoot(root) => {
                for (place, committee) in (0u8..).zip(&root.committees) {
                    self.committees.entry((id.into(), place)).or_default().push((0, committee.clone()));
                }
                self.roots.insert(id.into(), root.clone());
            }
            Body::ReshareRoot(change) => {
                let place = (change.sharing.root, change.sharing.committee);
                self.committees.entry(place).or_default().push((change.sharing.epoch, change.spec.clone()));
            }
            _ => {}
        }
    }
}
