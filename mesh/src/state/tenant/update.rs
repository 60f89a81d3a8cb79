//! Updates a tenant's state when statements arrive or change their validity.
//!
//! Each part of the state is a function of the statements about it alone, so only the affected parts are folded again.
//! Keys, instances and revocations are folded individually. Everything else is small and folded as a whole. Parts that
//! depend on others are folded after them: revocations after the custodians, and enrolments after both.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use keymesh_wire::body::{Body, EpochRef, KeyState, Subject, TenantGenesis};
use keymesh_wire::ids::{KeyId, MeshId, NodeId, Nonce, StatementId, TenantId};
use keymesh_wire::masks::Masks;
use keymesh_wire::time::WallTime;

use super::accusations::{ValidAccusation, accusations};
use super::denials::DenialHolders;
use super::enrolments::{CastVote, EnrolmentVoters};
use super::forgotten::Forgotten;
use super::indexes::Indexes;
use super::key_votes::{KeyVotes, KeyringRoots};
use super::lifts::{is_lifted, only_suspends};
use super::members::FormerMembers;
use super::restrictions::SlowRestrictions;
use super::retired::Retired;
use super::statement_index::{AffectedObjects, StatementIndex};
use super::unused::{Destructions, fold_endings, signs_of_need};
use super::{Denial, ERASURE_NOTICE, Enrolment, Key, Root, RootCommittee, TenantState, Tenure, TicketUsers};
use super::{owners, replaced_agents};
use crate::accusation::{AccusationRejected, VerdictCache};
use crate::mutant::{self, Mutant};
use crate::state::admins::admins;
use crate::state::authority::{Authority, EVERY_DOCUMENT, Rule, Viewpoint};
use crate::state::backups::last_verified;
use crate::state::epochs::{EarlierLosses, EpochLog};
use crate::state::graph::{Entry, Graph, Index};
use crate::state::proposals::{pending, quarantined};
use crate::state::restored::Restored;

/// The intermediate results from which the next update of a tenant continues.
#[derive(Debug, Clone, Default)]
pub(in crate::state) struct FoldCache {
    /// The number of statements that the state covers.
    known: Index,
    pub(super) statement_index: StatementIndex,
    accusations: VerdictCache,
    /// Rejected accusations, with the reason.
    rejected_accusations: BTreeMap<StatementId, AccusationRejected>,
    /// The number of restores that the document followed.
    restores: usize,
    custody: Custody,
    slow: SlowRestrictions,
    forgotten: Forgotten,
    /// The objects that the archive lists as live.
    pub(super) listed: Option<Box<TenantState>>,
}

impl FoldCache {
    /// Creates the results for a state that covers this number of statements, with their index.
    pub(super) fn after(known: Index, statement_index: StatementIndex) -> Self {
        Self { known, statement_index, ..Self::default() }
    }

    /// Returns the statements that confirm a revocation, in the order of their arrival.
    pub(in crate::state) fn witnesses_of(&self, revocation: &StatementId) -> impl DoubleEndedIterator<Item = Index> {
        self.statement_index.witnesses_of(revocation).into_iter()
    }

    /// Returns the statements about a key, whether they are in effect or not.
    pub(in crate::state) fn statements_of_key(&self, key: &KeyId) -> impl Iterator<Item = Index> + use<> {
        self.statement_index.of_key(key).into_iter()
    }

    /// Returns the lifts and undoings that name a statement, whether they are in effect or not.
    pub(in crate::state) fn lifts_of(&self, statement: &StatementId) -> impl Iterator<Item = Index> + use<> {
        self.statement_index.lifts_of(statement).into_iter()
    }

    /// Returns true if a destruction only suspends its key.
    pub(in crate::state) fn is_interrupted(
        &self,
        graph: &Graph,
        authority: &Authority<'_>,
        destruction: Index,
    ) -> bool {
        only_suspends(graph, authority, &self.statement_index, destruction, KeyState::Destroyed)
    }

    /// Returns the statements in no block that contradict an erasure for lack of use.
    pub(in crate::state) fn open_signs_of_need(
        &self,
        graph: &Graph,
        authority: &Authority<'_>,
        order: Index,
    ) -> Vec<Index> {
        let mut signs = signs_of_need(graph, authority, &self.statement_index, order, |_| true).unwrap_or_default();
        signs.retain(|index| !authority.blocks().is_final(*index));
        signs
    }

    /// Returns the reason why an accusation was rejected.
    pub(in crate::state) fn doubt(&self, id: &StatementId) -> Option<&AccusationRejected> {
        self.rejected_accusations.get(id)
    }
}

/// The custodians who bind instances, create versions and store revocations.
#[derive(Debug, Clone, Default, PartialEq)]
struct Custody {
    voters: Arc<Vec<EnrolmentVoters>>,
    keyring_roots: KeyringRoots,
    denial_holders: Vec<Vec<DenialHolders>>,
}

impl TenantState {
    /// Creates the state of a new tenant.
    pub(in crate::state) fn begin(graph: &Graph, genesis: &TenantGenesis) -> Self {
        Self::empty(graph.document().into(), genesis.mesh, genesis.name.clone(), genesis.endorsements)
    }

    /// Creates an empty state.
    pub fn empty(tenant: TenantId, mesh: MeshId, name: String, endorsements: u8) -> Self {
        Self {
            tenant,
            mesh,
            name,
            endorsements,
            admins: BTreeMap::new(),
            nodes: BTreeMap::new(),
            accepted_providers: BTreeSet::new(),
            is_retired: false,
            roots: OrdMap::new(),
            namespaces: OrdMap::new(),
            keyrings: OrdMap::new(),
            keys: OrdMap::new(),
            grants: BTreeSet::new(),
            policies: BTreeMap::new(),
            quotas: BTreeMap::new(),
            halts: BTreeMap::new(),
            max_ages: BTreeMap::new(),
            required_backup: None,
            is_disposable: false,
            backup_waiver: None,
            expiries: OrdMap::new(),
            erasures: OrdMap::new(),
            clients: OrdMap::new(),
            gateways: OrdMap::new(),
            keys_of_clients: OrdSet::new(),
            credentials_of_clients: OrdSet::new(),
            evidence_roots: BTreeMap::new(),
            unendorsed_roots: BTreeSet::new(),
            fleets: OrdMap::new(),
            inheritance: BTreeMap::new(),
            waivers: BTreeMap::new(),
            enrolments: OrdMap::new(),
            tickets: OrdMap::new(),
            denials: OrdMap::new(),
            forked: BTreeSet::new(),
            cloned: BTreeSet::new(),
            approvals: OrdMap::new(),
            histories: OrdMap::new(),
            header_copies: OrdMap::new(),
            lost: BTreeSet::new(),
            earlier_losses: EarlierLosses::default(),
            has_undone_decisions: false,
            revoked: BTreeSet::new(),
            recoveries: BTreeSet::new(),
            recovery_sets: BTreeMap::new(),
            masks: Masks::default(),
            pending: Vec::new(),
            quarantined: Vec::new(),
            block: 0,
            last_block: WallTime(0),
            blocks_erase_since: None,
            level: None,
            forget_after: None,
            replaced_agents: OrdSet::new(),
            backup: None,
            restored: None,
            last_restore: None,
            indexes: Indexes::default(),
            restrictions: None,
            retired: Retired::default(),
            former_members: FormerMembers::default(),
        }
    }

    /// Returns the state without its keys, instances, tickets and revocations, of which there can be millions.
    pub(in crate::state) fn without_objects(&self) -> Self {
        let mut rest = self.clone();
        (rest.keys, rest.enrolments) = (OrdMap::new(), OrdMap::new());
        (rest.tickets, rest.denials, rest.approvals) = (OrdMap::new(), OrdMap::new(), OrdMap::new());
        (rest.histories, rest.expiries, rest.erasures) = (OrdMap::new(), OrdMap::new(), OrdMap::new());
        (rest.header_copies, rest.retired) = (OrdMap::new(), Retired::default());
        rest.former_members = FormerMembers::default();
        rest
    }

    /// Updates the state. `changed` contains the statements that are new or whose validity has changed, and
    /// `fold_cache` the intermediate results of earlier updates.
    pub(in crate::state) fn update(
        &mut self,
        graph: &Graph,
        authority: &Authority<'_>,
        changed: &BTreeSet<Index>,
        fold_cache: &mut FoldCache,
    ) {
        let mut touched = AffectedObjects::default();
        for index in changed {
            if *index >= fold_cache.known {
                fold_cache.statement_index.add(graph, *index);
            }
            touched.add(graph, &graph.entries()[*index].statement);
        }
        fold_cache.known = graph.len();
        let is_frame = |index: &Index| graph.frame().binary_search(index).is_ok();
        // A block changes which admins count for pending proposals, and how many each needs.
        let has_new_block = self.update_block(graph, authority, &mut touched);
        let restores = authority.blocks().restores().followed().len();
        let is_restored = std::mem::replace(&mut fold_cache.restores, restores) != restores;
        if is_restored {
            touched.keys.extend(self.indexes.at_risk().chain(self.indexes.endings.iter().map(|(_, key)| *key)));
        }
        if has_new_block || is_restored {
            touched.keys.extend(self.contested_keys());
        }
        let has_new_frame = has_new_block || is_restored || changed.iter().any(is_frame);
        if has_new_frame {
            self.update_frame(graph, authority, fold_cache);
            touched.keys.extend(owners::being_assigned(graph, authority));
            if self.restored.is_some() {
                touched.approvals.extend(self.approvals.keys());
            }
            self.update_custody(graph, authority, fold_cache, &mut touched);
        }
        self.fold_machines(graph);
        let was_quarantined = |index: &Index| {
            let id = graph.entries()[*index].statement.id();
            self.quarantined.binary_search_by_key(&id, |quarantined| quarantined.statement).is_ok()
        };
        if changed.iter().any(|index| authority.is_quarantined(*index) || was_quarantined(index)) {
            self.quarantined = quarantined(graph, authority);
        }
        if has_new_frame || self.halts.values().any(|halt| touched.denials.contains(&halt.statement)) {
            self.fold_halts(graph, authority, &fold_cache.statement_index);
        }
        self.update_touched(graph, authority, fold_cache, touched, has_new_frame);
    }

    /// Folds these objects again, and then the restrictions that follow from them.
    pub(super) fn update_touched(
        &mut self,
        graph: &Graph,
        authority: &Authority<'_>,
        fold_cache: &mut FoldCache,
        touched: AffectedObjects,
        has_new_frame: bool,
    ) {
        fold_cache.slow.add(&touched);
        self.update_objects(graph, authority, fold_cache, touched, has_new_frame);
        self.fold_restrictions(graph, authority, &fold_cache.statement_index, &mut fold_cache.slow);
    }

    /// Updates what the last block determines. Returns true if there is a new one.
    fn update_block(&mut self, graph: &Graph, authority: &Authority<'_>, touched: &mut AffectedObjects) -> bool {
        let block = authority.blocks().number();
        let is_new = std::mem::replace(&mut self.block, block) != block;
        let (previous, since) = (self.last_block, authority.blocks().decides_erasures_since());
        self.last_block = authority.now();
        // A restore can return to an earlier block.
        if previous > self.last_block {
            touched.instances.extend(self.former_members.instances());
        }
        if std::mem::replace(&mut self.blocks_erase_since, since) != since {
            touched.keys.extend(self.indexes.at_risk());
        }
        if is_new && since.is_some() {
            let announced = self.last_block.plus(ERASURE_NOTICE);
            let reached = self.erasures_after(previous).take_while(|(after, _)| *after <= announced);
            touched.keys.extend(reached.map(|(_, key)| key));
        }
        touched.instances.extend(self.indexes.members.leaving_by(self.last_block));
        let level = Some(authority.blocks().level()).filter(|level| *level >= EVERY_DOCUMENT);
        if std::mem::replace(&mut self.level, level) != level {
            // The rules of the new level also apply to revocations that did not count so far.
            touched.denials.extend(late_revocations(graph, authority));
        }
        if is_new {
            touched.approvals.extend(self.approvals.keys());
            touched.keys.extend(self.indexes.unsettled());
        }
        is_new
    }

    /// Updates which custodians bind instances and store revocations. Adds objects that depend on them to `touched`.
    fn update_custody(
        &mut self,
        graph: &Graph,
        authority: &Authority<'_>,
        fold_cache: &mut FoldCache,
        touched: &mut AffectedObjects,
    ) {
        let custody = Custody {
            voters: EnrolmentVoters::of(self, graph, authority, &fold_cache.custody.voters).into(),
            keyring_roots: self.keyring_roots(authority),
            denial_holders: self.live_roots().map(|root| DenialHolders::of(root, &self.lost)).collect(),
        };
        if custody.denial_holders != fold_cache.custody.denial_holders {
            touched.denials.extend(self.denials.keys().copied().chain(late_revocations(graph, authority)));
        }
        self.retired.set_holders(&custody.denial_holders);
        if custody.voters != fold_cache.custody.voters {
            touched.instances.extend(self.enrolments.keys().cloned());
        }
        let Custody { voters, keyring_roots, .. } = &fold_cache.custody;
        if (voters, keyring_roots) != (&custody.voters, &custody.keyring_roots) {
            touched.keys.extend(self.indexes.undecided.keys());
            // A start has no voters yet, and has read its keys from the archive.
            let has_moved = keyring_roots.iter().any(|(id, roots)| custody.keyring_roots.get(id) != Some(roots));
            if !voters.is_empty() && (has_moved || *voters != custody.voters) {
                touched.keys.extend(self.voted_keys());
            }
        }
        self.former_members.voters = custody.voters.clone();
        fold_cache.custody = custody;
    }

    /// Folds single objects again: those in `touched`, and others that depend on them.
    fn update_objects(
        &mut self,
        graph: &Graph,
        authority: &Authority<'_>,
        fold_cache: &mut FoldCache,
        mut touched: AffectedObjects,
        has_new_frame: bool,
    ) {
        let statement_index = &fold_cache.statement_index;
        for id in touched.keys {
            self.recall_key(id);
            let state_of = |tenant: &Self| tenant.keys.get(&id).map(|key| key.state);
            let before = state_of(self);
            self.update_key(graph, authority, fold_cache, id);
            if state_of(self) != before {
                touched.headers.extend(self.header_copies_of(id, None).map(|change| (id, change.volume)));
            }
            if !statement_index.erasures_of(&id).is_empty() {
                touched.erasures.insert(id);
            }
        }
        for of in touched.approvals {
            self.put_approvals(graph, authority, of, &statement_index.approvals_of(&of));
        }
        for of in touched.expiries {
            self.put_expiry(graph, authority, statement_index, of);
        }
        for key in touched.erasures {
            self.recall_key(key);
            self.put_erasures(graph, authority, key, &statement_index.erasures_of(&key));
        }
        for agent in touched.histories {
            self.put_history(graph, authority, agent, &statement_index.history_of(&agent));
        }
        for of in touched.headers {
            self.put_header_copy(graph, of, &in_effect(graph, authority, &statement_index.header_of(&of)));
        }
        for id in touched.denials {
            self.update_denial(graph, authority, fold_cache, id, &mut touched.instances);
        }
        if has_new_frame {
            self.fold_forgotten(graph, authority, &mut fold_cache.forgotten, &mut touched.instances);
        }
        for ticket in touched.tickets {
            self.update_ticket(graph, authority, fold_cache, ticket);
        }
        for instance in touched.instances {
            self.update_enrolment(graph, authority, fold_cache, &instance);
        }
    }

    fn update_key(&mut self, graph: &Graph, authority: &Authority<'_>, fold_cache: &FoldCache, id: KeyId) {
        let (statement_index, Custody { voters, keyring_roots, .. }) =
            (&fold_cache.statement_index, &fold_cache.custody);
        let mut all = statement_index.of_key(&id);
        all.retain(|index| !is_lifted(graph, authority, statement_index, *index));
        let statements = in_effect(graph, authority, &all);
        let votes = KeyVotes::count((graph, authority), &statements, (voters, keyring_roots));
        let is_contested = super::keys::is_contested(graph, &statements);
        match votes.has_undecided || is_contested {
            true => self.indexes.undecided.insert(id, is_contested),
            false => self.indexes.undecided.remove(&id),
        };
        let only_suspends = |index, state| only_suspends(graph, authority, statement_index, index, state);
        let key = Key::fold(graph, authority, &statements, votes.decided, only_suspends).map(|mut key| {
            fold_endings(graph, authority, statement_index, &statements, &mut key);
            let (mut tenure, transfer) = Tenure::fold(graph, authority, &statements);
            tenure.destructions = Destructions::fold(graph, authority, statement_index, all.iter().copied());
            let was_owned = key.owner.is_some();
            let owner = owners::after_assignments(graph, authority, (key.owner, transfer), &all);
            let is_reserved = owner.is_some() || owners::is_between_owners(graph, authority, was_owned, &all);
            Key { owner, is_reserved, tenure: tenure.boxed(), ..key }
        });
        self.put_key(id, key);
    }

    fn update_ticket(&mut self, graph: &Graph, authority: &Authority<'_>, fold_cache: &FoldCache, ticket: Nonce) {
        self.recall_ticket(ticket);
        let mut users = TicketUsers::new();
        for index in in_effect(graph, authority, &fold_cache.statement_index.of_ticket(&ticket)) {
            let statement = &graph.entries()[index].statement;
            if let Some(Body::VoteEnrolment(vote)) = statement.body() {
                users.entry(vote.facts.instance.clone()).or_default().insert(statement.author());
            }
        }
        if users.is_empty() {
            self.tickets.remove(&ticket);
        } else {
            self.tickets.insert(ticket, Arc::new(users));
        }
    }

    fn update_enrolment(&mut self, graph: &Graph, authority: &Authority<'_>, fold_cache: &FoldCache, instance: &str) {
        // A forgotten machine of a fleet becomes a former member, so that it does not matter whether it was one before (I3).
        let is_forgotten = self.is_forgotten(graph, authority, &fold_cache.forgotten, instance);
        if is_forgotten && self.fleets.is_empty() {
            return self.put_enrolment(instance, None);
        }
        let statements = in_effect(graph, authority, &fold_cache.statement_index.of_instance(instance));
        let votes = replaced_agents::votes_after_replacements(graph, authority, &statements);
        let votes: Vec<CastVote<'_>> = votes.iter().map(|(index, author, vote)| (*index, *author, &**vote)).collect();
        let enrolment = Enrolment::fold(&votes, &fold_cache.custody.voters, |agent| self.revocation_status(agent));
        let has_left =
            enrolment.as_ref().and_then(Enrolment::leaves).is_some_and(|time| is_forgotten || time <= self.last_block);
        let enrolment = enrolment.filter(|_| !has_left && !is_forgotten);
        self.former_members.put(instance, if has_left { &votes } else { &[] });
        if let Some(enrolment) = &enrolment {
            // The revocations of enrolled machines are in memory.
            self.recall_denials_of(&Subject::Instance(instance.to_owned()));
            enrolment.claims.iter().for_each(|claim| self.recall_denials_of(&Subject::Agent(claim.agent)));
        }
        self.put_enrolment(instance, enrolment);
    }

    /// Updates a revocation. Adds the instances to `instances` whose enrolments depend on it.
    fn update_denial(
        &mut self,
        graph: &Graph,
        authority: &Authority<'_>,
        fold_cache: &FoldCache,
        id: StatementId,
        instances: &mut BTreeSet<String>,
    ) {
        let Some(index) = graph.index(&id) else { return };
        self.recall_denial(id);
        let (statement, statement_index) = (&graph.entries()[index].statement, &fold_cache.statement_index);
        let witnesses = in_effect(graph, authority, &statement_index.witnesses_of(&id));
        let witnesses: BTreeSet<NodeId> =
            witnesses.iter().map(|index| graph.entries()[*index].statement.author()).collect();
        // A revocation whose author has lost the right to it counts only if custodians stored it in time.
        let was_too_late = authority.is_late(index) && witnesses.len() < self.witnesses_of_late_denials();
        let is_effective = authority.is_effective(index);
        let is_lifted = is_effective && is_lifted(graph, authority, statement_index, index);
        let counts = is_effective && !was_too_late && !is_lifted;
        let denial = counts.then(|| Denial::fold(statement, witnesses, &fold_cache.custody.denial_holders)).flatten();
        if let Some(Body::Revoke(revocation)) = statement.body() {
            self.indexes.set_lifted(id, &revocation.subject, is_lifted);
            if denial.is_some() != self.denials.contains_key(&id) {
                match &revocation.subject {
                    // A revoked key loses its instance to another key with enough votes.
                    Subject::Agent(agent) => instances.extend(self.indexes.instances_of(agent).cloned()),
                    // Only revoked instances are forgotten.
                    Subject::Instance(instance) => instances.extend([instance.clone()]),
                    Subject::Fleet(_) => {}
                }
            }
        }
        self.put_denial(id, denial);
    }

    /// Returns the number of custodians that must have stored a revocation whose author has lost the right to it. One of
    /// them must be honest. Otherwise, a removed admin and one dishonest custodian could revoke every machine.
    ///
    /// From level 5 on, a later committee or root that tolerates more faults does not raise the number, because the revocation
    /// would end.
    pub(super) fn witnesses_of_late_denials(&self) -> usize {
        let of_root = |root: &Root| {
            let ever = |committee: &RootCommittee| committee.specs.iter().map(|spec| spec.quorum().to_vouch()).min();
            root.committees.iter().filter_map(ever).max()
        };
        let committees = self.live_roots().flat_map(|root| &root.committees);
        let needed = match self.has(Rule::PAST_DECISIONS_STAY) {
            true => self.roots.values().filter(|root| root.is_made()).filter_map(of_root).min(),
            false => committees.map(|committee| committee.spec.quorum().to_vouch()).max(),
        };
        let needed = needed.unwrap_or(0).max(2);
        let needs_more = self.has(Rule::LATE_DENIALS_NEED_WITNESSES) && !mutant::is(Mutant::OneWitnessEnough);
        if needs_more { needed } else { 1 }
    }

    /// Updates everything except keys, instances and revocations.
    fn update_frame(&mut self, graph: &Graph, authority: &Authority<'_>, fold_cache: &mut FoldCache) {
        let valid = in_effect(graph, authority, graph.frame());
        self.admins = admins(graph, authority, authority.founders());
        self.nodes = authority.placements();
        self.accepted_providers = authority.accepted_providers(Viewpoint::End);
        (self.lost, self.earlier_losses) = (authority.lost(), authority.earlier_losses(authority.blocks().level()));
        self.has_undone_decisions = authority.losses_undo_decisions(&BTreeSet::new());
        self.endorsements = u8::try_from(authority.endorsements()).unwrap_or(u8::MAX);
        self.pending = pending(graph, authority);
        self.backup = last_verified(graph, authority);
        (self.restored, self.last_restore) = (Restored::of(graph, authority), authority.last_restore());
        self.recoveries = authority.recoveries();
        let accused = accusations(graph, &valid, &mut fold_cache.accusations);
        let dealt = valid.iter().filter_map(|index| match graph.entries()[*index].statement.body() {
            Some(Body::DealToHolders(new)) => Some(new.sharing),
            _ => None,
        });
        let wanted: BTreeSet<EpochRef> = accused.iter().map(ValidAccusation::sharing).chain(dealt).collect();
        let logs = EpochLog::in_tenant(graph, self);
        let sharings = self.fold_roots(graph, &valid, &logs, &authority.succession(), &wanted);
        self.fold_recovery_sets(graph, &valid, &sharings);
        self.fold_masks(graph, authority, &valid, &logs);
        fold_cache.rejected_accusations.clear();
        self.fold_accusations(&accused, &sharings, &mut fold_cache.accusations, &mut fold_cache.rejected_accusations);
        self.fold_containers(graph, authority, &valid);
        self.fold_trust(graph, authority, &valid);
        self.fold_clients(graph, &valid);
        self.fold_fleets(graph, &valid);
        self.fold_inheritance(graph, &valid);
        self.fold_waivers(graph, authority, &valid);
        self.fold_replaced_agents(graph, &valid);
        self.fold_revoked_rights(graph, &valid);
        self.fold_quotas(graph, authority);
        self.fold_required_backup(graph, authority, &valid);
    }
}

/// Returns the revocations whose authors have lost the right to them. Whether they count depends on the custodians and the
/// level.
fn late_revocations(graph: &Graph, authority: &Authority<'_>) -> Vec<StatementId> {
    let id_of = |entry: &Entry| matches!(entry.statement.body(), Some(Body::Revoke(_))).then(|| entry.statement.id());
    authority.all_late().filter_map(|index| graph.entries().visit(index, id_of)).collect()
}

/// Returns the statements that are in effect, ordered by id, so that the result depends only on their set (I3).
fn in_effect(graph: &Graph, authority: &Authority<'_>, places: &[Index]) -> Vec<Index> {
    let mut valid: Vec<Index> = places.iter().copied().filter(|index| authority.is_effective(*index)).collect();
    valid.sort_by_key(|index| graph.entries()[*index].statement.id());
    valid
}
