//! The loss of custodians: their machines are destroyed and declared lost. The remaining ones then reshare to successors
//! or, if too few are left, recovery holders deal to them.
//!
//! Once custodians are lost, decisions need all remaining ones. The first loss therefore includes all Byzantine and damaged
//! nodes, which admins would replace, too.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::recovery::RecoveryCall;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Root, RootCommittee};
use keymesh_wire::body::{Body, CommitteeSpec, EpochRef, Reshare};
use keymesh_wire::ids::{DocumentId, NodeId, RootId};

use super::Run;
use super::disasters::{PATIENCE, Step, TENANT, is_recoverable};
use crate::disk::Reach;
use crate::scenario::{CommitteePlan, Disaster, some_of};
use crate::{draw, holders};

/// Maximum number of changes after one loss. Proposals from before it can win an epoch and name lost nodes again.
const CHANGES: usize = 20;

impl Run {
    /// Destroys custodians, gives their committees new members, and checks that all keys still open.
    pub(super) fn lose_custodians(&mut self, node: usize, disaster: Disaster) -> Step {
        let draw = |run: &mut Self| (0..4).find_map(|_| run.draw_victims(node, disaster));
        let mut victims = draw(self);
        if victims.is_none() && is_recoverable(self.tenant_at(node)?) {
            self.add_host(node)?;
            // A node can vote in the mesh once a later block shows that it has the mesh's document.
            self.decide(node, self.mesh.into(), &Body::NameVoters(Vec::new()))?;
            victims = draw(self);
        }
        let Some(victims) = victims else {
            self.count("losses left out, because the holders have no shares yet");
            return Ok(());
        };
        let promises = self.promises(node);
        victims.iter().for_each(|victim| self.world.destroy(*victim));
        self.spoiled.extend(&victims);
        let node = self.hosts(self.document()).first().copied().unwrap_or(node);
        self.declare_lost(node, self.mesh.into(), &victims)?;
        self.declare_lost(node, self.document(), &victims)?;
        self.count("losses of custodians");
        self.replace_lost(node)?;
        self.check_promises(node, &promises)
    }

    /// Draws the nodes to destroy. Returns `None` if no host would be left, or if a root would be lost for lack of holders.
    fn draw_victims(&mut self, node: usize, disaster: Disaster) -> Option<BTreeSet<usize>> {
        let mut rng = self.world.rng.clone();
        let state = self.state(node, TENANT)?;
        let mut victims = self.unreliable_nodes(node);
        let committees: Vec<(&Root, &RootCommittee)> =
            state.live_roots().flat_map(|root| root.committees.iter().map(move |part| (root, part))).collect();
        let left = |part: &RootCommittee, victims: &BTreeSet<usize>| -> Vec<usize> {
            let members = self.plan(&part.spec).members.into_iter();
            members.filter(|member| !victims.contains(member) && !self.world.is_destroyed(*member)).collect()
        };
        let needed = |part: &RootCommittee| part.spec.quorum().to_survey().max(usize::from(part.spec.threshold));
        let (_, hit) = committees.get(draw::place(&mut rng, committees.len().max(1)))?;
        let members = left(hit, &victims);
        let spare = members.len().saturating_sub(needed(hit));
        let count = if disaster == Disaster::LoseCommittee || spare == 0 { members.len() } else { spare };
        victims.extend(some_of(&members, count, &mut rng));
        // The last members of a committee that cannot continue are stopped permanently, as the manual says.
        let is_stuck = |(root, part): &(&Root, &RootCommittee), victims: &BTreeSet<usize>| {
            let (left, lacking) = (left(part, victims), state.custodians_without_used_secrets(root));
            let ids = left.iter().map(|member| self.world.node(*member).id());
            let able = ids.filter(|id| !lacking.contains(id) && (part.epoch == 0 || part.holders.contains(id)));
            !left.is_empty() && (left.len() < needed(part) || able.count() < usize::from(part.spec.threshold))
        };
        while let Some((_, part)) = committees.iter().find(|committee| is_stuck(committee, &victims)) {
            victims.extend(left(part, &victims));
        }
        let needs_holders = committees.iter().any(|(_, part)| left(part, &victims).is_empty());
        let can_continue =
            self.hosts(self.document()).iter().any(|host| !victims.contains(host) && self.can_vote_in_mesh(*host))
                && (!needs_holders || is_recoverable(state));
        self.world.rng = rng;
        can_continue.then_some(victims)
    }

    /// Returns true if a block of the mesh contains a statement of a node, so that it can take the seat of a lost voter.
    fn can_vote_in_mesh(&self, node: usize) -> bool {
        let (model, mesh, id) = (&self.world.monitor.model, self.mesh.into(), self.world.node(node).id());
        let settled = model.log(&mesh).zip(model.blocks(&mesh));
        settled.is_some_and(|(log, settled)| settled.finals.places().any(|place| log.author(place) == id))
    }

    /// Returns the Byzantine and damaged nodes, and those that may have to vote but cannot.
    fn unreliable_nodes(&self, node: usize) -> BTreeSet<usize> {
        let mut nodes: BTreeSet<usize> = self.scenario.byzantine.union(&self.spoiled).copied().collect();
        for document in [self.mesh.into(), self.document()] {
            let Some(held) = self.world.document(node, document) else { continue };
            let mut needed: Vec<NodeId> = held.voters().iter().flat_map(|spec| spec.members.clone()).collect();
            needed.extend(held.mesh().into_iter().flat_map(|mesh| mesh.nodes.keys()));
            if let Some(tenant) = held.tenant() {
                needed.extend(tenant.nodes.keys());
                needed.extend(tenant.live_roots().flat_map(Root::custodians));
            }
            let hosts = self.hosts(document);
            nodes.extend(needed.iter().filter_map(|id| self.world.index_of(id)).filter(|at| !hosts.contains(at)));
        }
        nodes.retain(|node| !self.world.is_destroyed(*node));
        nodes
    }

    fn declare_lost(&mut self, node: usize, document: DocumentId, victims: &BTreeSet<usize>) -> Step {
        let lost: Vec<NodeId> = victims.iter().map(|victim| self.world.node(*victim).id()).collect();
        if !lost.is_empty() {
            self.decide(node, document, &Body::DeclareLost(lost))?;
        }
        Ok(())
    }

    /// Changes committees until no needed root has a lost custodian.
    pub(super) fn replace_lost(&mut self, node: usize) -> Step {
        for _ in 0..CHANGES {
            let Some((root, committee, old)) = self.damaged_committee(self.tenant_at(node)?) else { return Ok(()) };
            let spec = self.successors(node, &old)?;
            let members = self.plan(&spec).members;
            let unlucky = members[self.place(members.len())];
            let reach = Reach::ALL[self.place(Reach::ALL.len())];
            match self.place(4) {
                0 if unlucky != node => self.world.crash_at_share(unlucky, reach),
                1 if unlucky != node => self.world.crash_at_epoch_message(unlucky, reach),
                _ => {}
            }
            let part = &self.tenant_at(node)?.roots[&root].committees[usize::from(committee)];
            let sharing = EpochRef { root, committee, epoch: part.epoch + 1 };
            if part.spec.members.iter().all(|member| self.is_gone(member)) {
                self.recover_committee(node, sharing, spec)?;
                self.count("committees recovered by holders");
            } else {
                self.decide(node, self.document(), &Body::ReshareRoot(Reshare { sharing, spec, recovery: None }))?;
                self.count("reshares without lost custodians");
            }
            self.wait_for(&format!("the new custodians of {root} have their shares"), |run| {
                run.state(node, TENANT).is_some_and(|state| run.is_handed_over(state, sharing))
            })?;
            self.world.cancel_crash(unlucky);
            self.world.start(unlucky);
        }
        Err(format!("I11: a needed root still has lost custodians after {CHANGES} changes"))
    }

    /// Returns a committee of a needed root that has a lost member, with all its members.
    fn damaged_committee(&self, state: &TenantState) -> Option<(RootId, u8, Vec<usize>)> {
        state.needed_roots().find_map(|root| {
            let mut parts = (0u8..).zip(&root.committees);
            let (number, part) = parts.find(|(_, part)| part.spec.members.iter().any(|node| self.is_gone(node)))?;
            Some((root.id, number, self.plan(&part.spec).members))
        })
    }

    /// Returns true if a committee has reached an epoch, and all its members that exist have their secrets.
    fn is_handed_over(&self, state: &TenantState, sharing: EpochRef) -> bool {
        let root = &state.roots[&sharing.root];
        let (part, lacking) =
            (&root.committees[usize::from(sharing.committee)], state.custodians_without_used_secrets(root));
        // A former member of another committee also waits for the secrets of that seat, until that committee is recovered.
        let is_lost = |other: &RootCommittee| other.spec.members.iter().all(|node| self.is_gone(node));
        let has_secrets = |node: &NodeId| !lacking.contains(node) || root.committees.iter().any(is_lost);
        let has_all = |node: &NodeId| self.is_gone(node) || (part.holders.contains(node) && has_secrets(node));
        let is_whole = !root.custodians().iter().any(|node| self.is_gone(node));
        part.epoch >= sharing.epoch && part.spec.members.iter().all(has_all) && (!is_whole || lacking.is_empty())
    }

    /// Proposes new custodians, and lets two of the three holders answer their calls until they agree on the epoch.
    fn recover_committee(&mut self, node: usize, sharing: EpochRef, spec: CommitteeSpec) -> Step {
        let (id, root, present) = (self.document(), sharing.root, self.present_holders());
        let mut rng = self.world.rng.clone();
        let reshare = self.world.document(node, id).and_then(|document| {
            let (set, _) = document.tenant()?.newest_recovery_set(&root)?;
            let false_deals = holders::drill(document, set, &present, &mut rng)?.false_deals;
            holders::recovery(document, set, (sharing, spec), &false_deals)
        });
        let reshare = reshare.ok_or_else(|| format!("I11: the holders of {root} have too few valid shares"))?;
        let change = self.decide(node, id, &Body::ReshareRoot(reshare))?;
        let (end, mut answered) = (self.world.at() + PATIENCE, None);
        while self.tenant_at(node)?.roots[&root].committees[usize::from(sharing.committee)].epoch < sharing.epoch {
            if self.world.at() >= end {
                return Err(format!("I11: the holders do not recover {root} within {PATIENCE} ms"));
            }
            let answers = self.world.document(node, id).and_then(|document| {
                let call = RecoveryCall::newest(document, &change).filter(|call| answered.as_ref() != Some(call))?;
                let answers = holders::answers(document, &call, &present, &mut rng)?;
                answered = Some(call);
                Some(answers)
            });
            for body in answers.unwrap_or_default() {
                let statements = self.world.sign_together(node, id, &self.signers(node, id)[..1], &body);
                self.submit_all(node, &statements)?;
            }
            self.pass(250);
        }
        self.world.rng = rng;
        Ok(())
    }

    /// Draws a committee that no provider can open alone. It keeps the members of `old` that are left, and takes other hosts
    /// or new nodes for the remaining seats. Restored nodes stay among themselves.
    pub(super) fn successors(&mut self, node: usize, old: &[usize]) -> Step<CommitteeSpec> {
        let is_large = draw::chance(&mut self.world.rng, 400) && self.tenant_at(node)?.restored.is_none();
        let (size, threshold, faults) = if is_large { (5, 3, 1) } else { (3, 2, 0) };
        let hosts = self.hosts(self.document());
        let mut members = some_of(&hosts, hosts.len(), &mut self.world.rng);
        members.sort_by_key(|host| !old.contains(host));
        let mut seats: BTreeMap<&str, u8> = BTreeMap::new();
        members.retain(|host| {
            let taken = seats.entry(&self.world.node(*host).card.provider).or_default();
            *taken += 1;
            *taken < threshold
        });
        members.truncate(size);
        while members.len() < size {
            members.push(self.add_host(node)?);
        }
        Ok(self.spec(&CommitteePlan { members, threshold, faults }))
    }

    /// Sets up a node, admits it and places the tenant on it.
    fn add_host(&mut self, node: usize) -> Step<usize> {
        let disk = self.world.export(node, &[self.mesh.into()]);
        let new = self.world.add_node(disk.ok_or_else(|| format!("I11: n{} has lost the mesh", node + 1))?);
        self.decide(node, self.mesh.into(), &Body::AdmitNode(self.world.node(new).card.clone()))?;
        self.world.copy_document(self.mesh.into(), node, new);
        self.decide(node, self.document(), &Body::PlaceNode(self.world.node(new).placement()))?;
        self.wait_for(&format!("n{} hosts the tenant", new + 1), |run| {
            run.hosts(run.document()).contains(&new) && run.agree(&run.survivors())
        })?;
        Ok(new)
    }
}
