//! Changes of custody: refreshes and reshares by users and custodians, valid and invalid, sometimes two at once or for
//! an epoch that is not the next one.
//!
//! Admins agree only on committees that the design promises to support: these have no more bad members than they
//! tolerate, and enough good ones. Proposals without sufficient endorsements may be arbitrary.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::custody::slot::Slot;
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{Body, CommitteeSpec, EpochRef, Reshare};
use keymesh_wire::ids::{NodeId, RootId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use rand_core::Rng;

use super::people::Author;
use super::{FollowUp, Run};
use crate::disk::{Reach, Rot};
use crate::draw;
use crate::node::EPOCH;
use crate::scenario::{CommitteePlan, some_of};

/// Maximum number of members of a new committee.
const MEMBERS: usize = 7;

/// Custodians that have, or may soon have, shares of one committee's part of a root.
#[derive(Debug, Clone)]
pub(super) struct ShareHolders {
    pub plan: CommitteePlan,
    /// The sharing, or `None` for a root that is yet to be created.
    pub sharing: Option<EpochRef>,
    /// Members that have no share and cannot receive one without a repair.
    pub lacking: BTreeSet<usize>,
}

impl ShareHolders {
    /// Returns true if the members that satisfy `counts` suffice for every operation.
    pub(crate) fn is_enough(&self, counts: impl Fn(&&usize) -> bool) -> bool {
        self.with_share(counts) >= self.plan.needed()
    }

    /// Returns true if the members that satisfy `counts` can restore the share of another one.
    fn is_enough_to_repair(&self, counts: impl Fn(&&usize) -> bool) -> bool {
        self.with_share(counts) >= usize::from(self.plan.threshold)
    }

    fn with_share(&self, counts: impl Fn(&&usize) -> bool) -> usize {
        self.plan.members.iter().filter(|member| !self.lacking.contains(member) && counts(member)).count()
    }
}

impl Run {
    /// Changes the custody of one of a tenant's roots, or tries to, often together with a fault.
    pub(super) fn custody(&mut self, tenant: usize, node: usize) {
        let Some(next) = self.next_sharing(tenant, node) else { return };
        if draw::chance(&mut self.world.rng, 400) {
            self.plan_crashes_during_change(tenant);
        }
        let custodians = self.custodians(tenant, node, next);
        if draw::chance(&mut self.world.rng, 500) {
            self.choose_lossy_custodian(tenant, node).into_iter().for_each(|place| self.lose_share(place));
        }
        if !custodians.is_empty() && draw::chance(&mut self.world.rng, 500) {
            let away = custodians[self.place(custodians.len())];
            let span = draw::between(&mut self.world.rng, 2_000, 150_000);
            self.world.leave(away, span);
            self.count("custodians away during a change");
        }
        let older = custodians.into_iter().find(|place| self.may_damage(*place));
        let older = older.filter(|_| draw::chance(&mut self.world.rng, 400));
        older.into_iter().for_each(|place| self.world.back_up(place));
        self.change(tenant, node, next);
        if draw::chance(&mut self.world.rng, 300) {
            self.request_keys_during_change(tenant);
        }
        if let Some(place) = older {
            let span = draw::between(&mut self.world.rng, 200, 8_000);
            self.pass(span);
            if self.may_damage(place) && self.world.restore_backup(place) {
                self.spoiled.insert(place);
                self.count("old copies put back during a change");
            }
        }
        if draw::chance(&mut self.world.rng, 250) {
            self.recovery(tenant, node);
        }
    }

    /// Requests leases and blind releases while one epoch replaces another.
    fn request_keys_during_change(&mut self, tenant: usize) {
        for _ in 0..10 {
            let span = draw::between(&mut self.world.rng, 20, 150);
            self.pass(span);
            let Some(node) = self.holder(tenant).filter(|_| !self.tenants[tenant].keys.is_empty()) else { return };
            let known = self.place(self.tenants[tenant].keys.len());
            let agent = self.place(self.tenants[tenant].agents.len());
            let (key, leased) = (self.tenants[tenant].keys[known].key, self.tenants[tenant].keys[known].leased);
            match leased {
                true => self.release_at(tenant, node, agent, key),
                false => self.ask_at(tenant, node, agent, key),
            };
        }
        self.count("leases and releases asked for during a change");
    }

    /// Returns the other honest custodians of the sharing that will change, in random order.
    fn custodians(&mut self, tenant: usize, node: usize, next: EpochRef) -> Vec<usize> {
        let root = self.state(node, tenant).and_then(|state| state.roots.get(&next.root));
        let part = root.and_then(|root| root.committees.get(usize::from(next.committee)));
        let members = part.into_iter().flat_map(|part| &part.spec.members);
        let places = members.filter_map(|member| self.world.index_of(member));
        let is_other = |place: &usize| ![0, node].contains(place) && !self.scenario.byzantine.contains(place);
        let places: Vec<usize> = places.filter(is_other).collect();
        some_of(&places, places.len(), &mut self.world.rng)
    }

    /// Returns a custodian that may lose its share, preferably one in a committee with a Byzantine member.
    fn choose_lossy_custodian(&mut self, tenant: usize, node: usize) -> Option<usize> {
        let circles = self.share_holders_of_roots(tenant);
        let beside_a_liar = |place: &usize| {
            let mut its = circles.iter().filter(|circle| circle.plan.members.contains(place));
            its.any(|circle| circle.plan.members.iter().any(|member| self.scenario.byzantine.contains(member)))
        };
        let members: BTreeSet<usize> = circles.iter().flat_map(|circle| circle.plan.members.iter().copied()).collect();
        let honest = members.into_iter().filter(|place| *place != node && !self.scenario.byzantine.contains(place));
        let may_lose: Vec<usize> = honest.filter(|place| self.may_lose(*place)).collect();
        let beside: Vec<usize> = may_lose.iter().copied().filter(beside_a_liar).collect();
        let among = if beside.is_empty() { may_lose } else { beside };
        (!among.is_empty()).then(|| among[self.place(among.len())])
    }

    /// Damages a custodian's share. The node restarts without it, and the other custodians restore it.
    fn lose_share(&mut self, place: usize) {
        if self.world.rot(place, Rot::Share) {
            self.count("shares lost that others can give back");
            self.world.start(place);
        }
    }

    /// Returns true if the other custodians can restore all shares of a custodian.
    fn may_lose(&self, place: usize) -> bool {
        (0..self.tenants.len()).all(|tenant| {
            let displaced = &self.tenants[tenant].displaced;
            let counts = |member: &&usize| **member != place && !self.is_bad(**member) && !displaced.contains(*member);
            let mut its =
                self.share_holders_of_roots(tenant).into_iter().filter(|circle| circle.plan.members.contains(&place));
            its.all(|circle| circle.is_enough_to_repair(counts))
        })
    }

    fn change(&mut self, tenant: usize, node: usize, next: EpochRef) {
        match self.place(10) {
            0..=2 => self.refresh(tenant, node, next),
            3 => self.refresh_by_custodian(tenant, node, next),
            4..=6 => self.reshare(tenant, node, next),
            7 => self.reshare_unsoundly(tenant, node, next),
            8 => self.reshare_twice(tenant, node, next),
            _ => self.change_without_right(tenant, node, next),
        }
    }

    /// Plans crashes of one or two hosts of the tenant during the coming change.
    fn plan_crashes_during_change(&mut self, tenant: usize) {
        for _ in 0..1 + self.place(2) {
            let Some(node) = self.holder(tenant) else { return };
            let reach = Reach::ALL[self.place(Reach::ALL.len())];
            match self.place(4) {
                0 | 1 => self.world.crash_at_epoch_message(node, reach),
                2 => self.world.crash_at_share(node, reach),
                _ => self.world.crash_at_erasure(node, reach),
            }
            self.world.describe_act(|| format!("n{} is to crash in the next change of custody: {reach:?}", node + 1));
        }
    }

    /// Returns the next sharing of a random committee according to a node, or sometimes one with another epoch.
    pub(super) fn next_sharing(&mut self, tenant: usize, node: usize) -> Option<EpochRef> {
        let roots = self.state(node, tenant)?.roots.values().filter(|root| root.live);
        let parts = roots.flat_map(|root| {
            (0u8..).zip(&root.committees).map(|(committee, part)| EpochRef {
                root: root.id,
                committee,
                epoch: part.epoch + 1,
            })
        });
        let parts: Vec<EpochRef> = parts.collect();
        if parts.is_empty() {
            return None;
        }
        let next = parts[self.place(parts.len())];
        let epoch = match self.place(12) {
            0 => (next.epoch - 1).max(1),
            1 => next.epoch + 1 + self.place(3) as u32,
            _ => next.epoch,
        };
        if epoch != next.epoch {
            self.count("changes of another epoch than the next");
        }
        Some(EpochRef { epoch, ..next })
    }

    pub(super) fn refresh(&mut self, tenant: usize, node: usize, sharing: EpochRef) {
        self.say(tenant, node, &Body::RefreshShares(sharing), Vec::new(), FollowUp::Nothing);
    }

    fn refresh_by_custodian(&mut self, tenant: usize, node: usize, sharing: EpochRef) {
        let document = self.tenants[tenant].document();
        let (body, parents) = (Body::RefreshShares(sharing), self.world.heads(node, document));
        let (time, custodian) = (WallTime(EPOCH + self.world.at()), &self.world.node(node).identity);
        if let Ok(statement) = CheckedStatement::sign(&body, Some(document), parents, time, custodian) {
            self.submit_statements(node, &[statement], Vec::new(), body.kind(), FollowUp::Nothing);
        }
    }

    fn reshare(&mut self, tenant: usize, node: usize, sharing: EpochRef) {
        let Some(spec) = self.next_committee(tenant, node, sharing) else { return };
        if !self.world.network.is_whole() {
            self.count("reshares proposed during a cut");
        }
        self.say(
            tenant,
            node,
            &Body::ReshareRoot(Reshare { sharing, spec, recovery: None }),
            Vec::new(),
            FollowUp::Nothing,
        );
    }

    /// Lets two groups of admins propose two committees concurrently at two nodes.
    fn reshare_twice(&mut self, tenant: usize, node: usize, sharing: EpochRef) {
        let Some(other) = self.holder(tenant).filter(|other| *other != node) else { return };
        for place in [node, other] {
            let Some(spec) = self.next_committee(tenant, node, sharing) else { continue };
            let voice = Author { first: 0, together: true };
            self.submit_by(
                tenant,
                place,
                voice,
                &Body::ReshareRoot(Reshare { sharing, spec, recovery: None }),
                Vec::new(),
                FollowUp::Nothing,
            );
        }
        self.count("competing reshares");
    }

    /// Proposes a committee of nodes of a single provider, which could open the root alone unless another committee is
    /// out of its reach. Sometimes adds a node that is not placed, or proposes to accept the provider instead.
    fn reshare_unsoundly(&mut self, tenant: usize, node: usize, sharing: EpochRef) {
        let Some(state) = self.state(node, tenant) else { return };
        let mut by_provider: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
        for (id, placement) in &state.nodes {
            by_provider.entry(placement.provider.as_str()).or_default().push(*id);
        }
        let (provider, together) = by_provider.into_iter().max_by_key(|(_, nodes)| nodes.len()).unwrap_or_default();
        let acceptance = Body::AcceptProvider(provider.to_owned());
        let can_accept = state.is_in_use(&acceptance) && !together.is_empty() && state.accepted_providers.is_empty();
        if can_accept && draw::chance(&mut self.world.rng, 300) {
            self.say(tenant, node, &acceptance, Vec::new(), FollowUp::Nothing);
            return;
        }
        let bad = |id: &NodeId| self.world.index_of(id).is_none_or(|place| self.is_bad(place));
        let mut members: Vec<NodeId> = together.into_iter().filter(|id| !bad(id)).take(MEMBERS).collect();
        let stranger = draw::chance(&mut self.world.rng, 300);
        if stranger {
            let mut id = [0; 32];
            self.world.rng.fill_bytes(&mut id);
            members.push(NodeId::from_bytes(id));
        }
        if members.len() < 2 {
            return;
        }
        let threshold = (members.len() / 2 + 1) as u8;
        let spec = CommitteeSpec { members, threshold, faults: 0 };
        let sound = !stranger && self.state(node, tenant).is_some_and(|state| is_sound(state, sharing, &spec));
        let body = Body::ReshareRoot(Reshare { sharing, spec, recovery: None });
        if sound {
            self.say(tenant, node, &body, Vec::new(), FollowUp::Nothing);
        } else {
            let tenancy = &self.tenants[tenant];
            let statements = self.world.sign_together(node, tenancy.document(), &[&tenancy.admins[0]], &body);
            self.submit_statements(node, &statements, Vec::new(), "without a right", FollowUp::Nothing);
            self.count("unsound reshares tried");
        }
    }

    /// Proposes a change of custody signed by a principal without the right to do so.
    fn change_without_right(&mut self, tenant: usize, node: usize, sharing: EpochRef) {
        let spec = self.next_committee(tenant, node, sharing);
        let body = match spec {
            Some(spec) if draw::chance(&mut self.world.rng, 500) => {
                Body::ReshareRoot(Reshare { sharing, spec, recovery: None })
            }
            _ => Body::RefreshShares(sharing),
        };
        let other = (tenant + 1) % self.tenants.len();
        let signer = match self.place(3) {
            0 => &self.founders[0],
            1 if other != tenant => &self.tenants[other].admins[0],
            _ => &self.tenants[tenant].launcher,
        };
        let statements = self.world.sign_together(node, self.tenants[tenant].document(), &[signer], &body);
        self.submit_statements(node, &statements, Vec::new(), "without a right", FollowUp::Nothing);
    }

    fn is_bad(&self, place: usize) -> bool {
        self.scenario.byzantine.contains(&place) || self.spoiled.contains(&place)
    }

    /// Draws a committee on which admins may agree, from the nodes that they see placed.
    pub(super) fn next_committee(&mut self, tenant: usize, node: usize, sharing: EpochRef) -> Option<CommitteeSpec> {
        let placed: Vec<usize> =
            self.state(node, tenant)?.nodes.keys().filter_map(|id| self.world.index_of(id)).collect();
        let placed: Vec<usize> =
            placed.into_iter().filter(|place| !self.tenants[tenant].displaced.contains(place)).collect();
        for _ in 0..20 {
            if placed.len() < 2 {
                return None;
            }
            let n = draw::between(&mut self.world.rng, 2, placed.len().min(MEMBERS) as u64) as usize;
            let members = some_of(&placed, n, &mut self.world.rng);
            let drawn = draw::between(&mut self.world.rng, n as u64 / 2 + 1, n as u64) as usize;
            let threshold = if n > 2 { drawn.clamp(2, n - 1) } else { drawn.max(2) };
            let faults = ((threshold - 1) / 2).min(n - threshold);
            let plan = CommitteePlan { members, threshold: threshold as u8, faults: faults as u8 };
            let bad = plan.members.iter().filter(|member| self.is_bad(**member)).count();
            let spec = self.spec(&plan);
            // With fewer than t + f honest members, a member that reports to be ready and never takes its share would
            // leave both sharings in use.
            if bad <= faults
                && n - bad >= plan.needed().max(threshold + faults)
                && self.state(node, tenant).is_some_and(|state| is_sound(state, sharing, &spec))
            {
                return Some(spec);
            }
        }
        None
    }

    pub(super) fn spec(&self, plan: &CommitteePlan) -> CommitteeSpec {
        let CommitteePlan { members, threshold, faults } = plan;
        let members = members.iter().map(|place| self.world.node(*place).id()).collect();
        CommitteeSpec { members, threshold: *threshold, faults: *faults }
    }

    pub(super) fn plan(&self, spec: &CommitteeSpec) -> CommitteePlan {
        let members = spec.members.iter().filter_map(|member| self.world.index_of(member)).collect();
        CommitteePlan { members, threshold: spec.threshold, faults: spec.faults }
    }

    /// Returns the holders of a tenant's roots for all sharings that may be in use according to all statements ever
    /// written, and those about to receive shares. All of these committees must remain able to work.
    pub(super) fn share_holders_of_roots(&self, tenant: usize) -> Vec<ShareHolders> {
        let document = self.tenants[tenant].document();
        let facts = self.world.monitor.model.all_facts(&document);
        let roots = facts.as_ref().map(|facts| &facts.roots);
        let mut circles = Vec::new();
        for (id, root) in roots.into_iter().flatten() {
            for (number, committee) in (0u8..).zip(&root.committees) {
                for epoch in committee.in_use() {
                    let sharing = EpochRef { root: *id, committee: number, epoch };
                    let is_made = epoch > 0 || root.live;
                    circles.push(self.share_holders(&committee.sharings[epoch as usize], sharing, is_made));
                }
                let next = EpochRef { root: *id, committee: number, epoch: committee.epoch + 1 };
                circles.extend(
                    self.proposed_committees(next).into_iter().map(|spec| self.share_holders(spec, next, true)),
                );
            }
        }
        if !roots.is_some_and(|roots| roots.values().any(|root| root.live)) {
            let first = self.tenants[tenant].plan.committees.iter();
            circles.extend(first.map(|plan| ShareHolders {
                plan: plan.clone(),
                sharing: None,
                lacking: BTreeSet::new(),
            }));
        }
        circles
    }

    /// Returns the proposed committees for an epoch for which a recipient is ready, because they may be agreed at any
    /// time.
    fn proposed_committees(&self, next: EpochRef) -> Vec<&CommitteeSpec> {
        let statements = || self.world.monitor.statements.values();
        let ready = statements().any(|statement| match statement.body() {
            Some(Body::Sharing(word)) => word.sharing == next && word.act.ready_for().is_some(),
            _ => false,
        });
        let proposed = statements().filter_map(|statement| match statement.body() {
            Some(Body::ReshareRoot(change)) if ready && change.sharing == next => Some(&change.spec),
            _ => None,
        });
        proposed.collect()
    }

    fn share_holders(&self, spec: &CommitteeSpec, sharing: EpochRef, is_made: bool) -> ShareHolders {
        let plan = self.plan(spec);
        // A recipient that is ready has its key and valid deals, so it can still take its share. A later one needs a
        // repair.
        let id = |place: usize| self.world.node(place).id();
        let ready: BTreeSet<NodeId> = (self.world.monitor.statements.values())
            .filter(|statement| match statement.body() {
                Some(Body::Sharing(word)) => word.sharing == sharing && word.act.ready_for().is_some(),
                _ => false,
            })
            .map(|statement| statement.author())
            .collect();
        // Each member attests only one of the attempts to create a root.
        let attested: BTreeSet<(NodeId, Slot)> = (self.world.monitor.statements.values())
            .filter_map(|statement| match statement.body() {
                Some(Body::AttestRoot(said)) => {
                    let (root, committee, attempt) = (said.root, said.committee, said.attempt);
                    Some((statement.author(), Slot::Made { root, committee, attempt }))
                }
                _ => None,
            })
            .collect();
        let has = |place: usize, name: &str| match name.parse() {
            Ok(Slot::Epoch { root, committee, epoch }) => EpochRef { root, committee, epoch } == sharing,
            Ok(slot @ Slot::Made { root, committee, .. }) => {
                EpochRef { root, committee, epoch: 0 } == sharing && attested.contains(&(id(place), slot))
            }
            Ok(Slot::Key(change)) => ready.contains(&id(place)) && self.is_about(&change, sharing),
            _ => false,
        };
        let lacks = |place: &&usize| !self.world.node(**place).disk.whole_slots().any(|name| has(**place, name));
        let lacking = if is_made { plan.members.iter().filter(lacks).copied().collect() } else { BTreeSet::new() };
        ShareHolders { plan, sharing: Some(sharing), lacking }
    }

    /// Returns true if a statement proposes this sharing.
    fn is_about(&self, change: &StatementId, sharing: EpochRef) -> bool {
        match self.world.monitor.statements.get(change).and_then(|statement| statement.body()) {
            Some(Body::RefreshShares(next)) => *next == sharing,
            Some(Body::ReshareRoot(change)) => change.sharing == sharing,
            _ => false,
        }
    }

    /// Returns true if two certificates exist for one epoch, according to all statements ever written.
    pub(super) fn is_frozen(&self, tenant: usize) -> bool {
        let facts = self.world.monitor.model.all_facts(&self.tenants[tenant].document());
        facts.is_some_and(|facts| facts.roots.values().flat_map(|root| &root.committees).any(|part| part.frozen))
    }

    /// Returns the epochs of the committees of a tenant's root according to a node, or `None` if earlier ones are still
    /// in use.
    pub(super) fn settled_epochs(&self, node: usize, tenant: usize) -> Option<Vec<u32>> {
        let tenancy = &self.tenants[tenant];
        let root: RootId = tenancy.root?;
        let view = self.world.node(node).view()?.tenant(&tenancy.id)?;
        let parts = &view.tenant().roots.get(&root)?.committees;
        let settled = parts.iter().all(|part| part.past.is_empty() && !part.frozen);
        settled.then(|| parts.iter().map(|part| part.epoch).collect())
    }
}

/// I1: returns true if, with a new committee, every provider that the admins did not accept stays below the threshold of at
/// least one required committee, whichever members were proposed for the others.
fn is_sound(state: &TenantState, sharing: EpochRef, spec: &CommitteeSpec) -> bool {
    let Some(root) = state.roots.get(&sharing.root) else { return false };
    let placed = spec.members.iter().all(|member| state.nodes.contains_key(member));
    let opens = |spec: &CommitteeSpec, provider: &str| {
        let there = |member: &&NodeId| state.nodes.get(*member).is_some_and(|at| at.provider == provider && !at.own);
        spec.members.iter().filter(there).count() >= usize::from(spec.threshold)
    };
    let providers: BTreeSet<&str> = state.nodes.values().map(|at| at.provider.as_str()).collect();
    placed
        && providers.into_iter().filter(|provider| !state.accepted_providers.contains(*provider)).all(|provider| {
            (0u8..).zip(&root.committees).any(|(number, part)| match number == sharing.committee {
                true => !opens(spec, provider),
                false => !part.specs.iter().any(|spec| opens(spec, provider)),
            })
        })
}
