//! What the operators of the mesh do, and what former ones try.

use keymesh_mesh::state::{Document, MeshState};
use keymesh_wire::body::{Body, EditOp, NewHalt, Restore, Scope, VerifiedBackup};
use keymesh_wire::ids::{NodeId, PrincipalId, StatementId};
use keymesh_wire::kinds::EndorsementRule;
use keymesh_wire::suite::Level;
use keymesh_wire::time::WallTime;
use rand_core::Rng;

use super::{FollowUp, Run};
use crate::byzantine;
use crate::draw;
use crate::node::EPOCH;
use crate::people::Signer;
use crate::scenario::some_of;

/// Maximum number of nodes that the operators name as voters.
const VOTERS: u64 = 7;
/// The operators who always stay, so that the mesh can always recover.
const LASTING: usize = 2;

impl Run {
    /// Lets the operators admit or remove nodes, change who operates the mesh or votes on its blocks, or edit the
    /// description. Sometimes a former operator acts.
    pub(super) fn operate(&mut self) {
        // Operators use nodes that know themselves to be members of the mesh.
        let up = |node: &usize| {
            let view = self.world.node(*node).view();
            view.is_some_and(|view| view.members.contains_key(&self.world.node(*node).id()))
        };
        let up: Vec<usize> =
            (0..self.world.size()).filter(|node| !self.scenario.byzantine.contains(node)).filter(up).collect();
        if up.is_empty() {
            return;
        }
        let node = up[self.place(up.len())];
        if self.mesh_state(node).is_some_and(|mesh| mesh.halt.is_some()) && draw::chance(&mut self.world.rng, 500) {
            self.submit_as_operators(node, &Body::Resume(Scope::Tenant));
            return;
        }
        let tenanted = |place: &usize| self.tenants.iter().any(|tenant| tenant.plan.placed.contains(place));
        let spare: Vec<usize> = (1..self.world.size()).filter(|place| !tenanted(place)).collect();
        let late = self.outside.first().copied();
        let drawn = if spare.is_empty() { None } else { Some(spare[self.place(spare.len())]) };
        let has_voters = self.is_mesh_at_level_3(node);
        let body = match (self.place(17), late, drawn) {
            (0..=3, Some(late), _) => Body::AdmitNode(self.world.node(late).card.clone()),
            (4 | 5, _, Some(drawn)) if drawn != node => Body::RemoveNode(self.world.node(drawn).id()),
            (6, _, Some(drawn)) => Body::AdmitNode(self.world.node(drawn).card.clone()),
            (7..=9, ..) => self.other_operators(node),
            (10..=12, ..) if has_voters => Body::NameVoters(self.new_voters(node)),
            // Real nodes are declared lost only after a disaster has destroyed them.
            (13, ..) if has_voters => {
                let mut id = [0; 32];
                self.world.rng.fill_bytes(&mut id);
                let nodes = vec![NodeId::from_bytes(id)];
                match self.place(2) {
                    0 => Body::DeclareLost(nodes),
                    // No block has this id, so the mesh stays on its nodes.
                    _ => Body::Restore(Restore { block: StatementId::from_bytes(id), nodes, heads: None }),
                }
            }
            (14, ..) => return self.former_operator(node),
            (15, ..) if has_voters => return self.halt_mesh(node),
            (16, ..) if has_voters => {
                Body::VerifyBackup(VerifiedBackup { created: WallTime(EPOCH + self.world.at()), tenants: 1 })
            }
            _ => Body::Edit(vec![EditOp::Put { path: vec!["note".into()], value: format!("at {}", self.world.at()) }]),
        };
        let is_agreed = self.submit_as_operators(node, &body);
        if let (Body::AdmitNode(_), Some(late), true) = (&body, late, is_agreed) {
            // An operator copies the mesh document to the new node, and proves which first block is the right one.
            self.outside.remove(&late);
            self.pass(500);
            self.place_rival_history(node, late);
            let first = self.mesh_document(node).and_then(|document| document.blocks().first().copied());
            if let Some(first) = first {
                self.world.prove_first_block(late, first.proposal);
            }
            self.world.copy_document(self.mesh.into(), node, late);
        }
    }

    fn mesh_document(&self, node: usize) -> Option<&Document> {
        self.world.node(node).replica()?.document(&self.mesh.into())
    }

    fn mesh_state(&self, node: usize) -> Option<&MeshState> {
        self.mesh_document(node)?.mesh()
    }

    fn is_mesh_at_level_3(&self, node: usize) -> bool {
        self.mesh_document(node).is_some_and(|held| held.blocks().level() >= Level(3))
    }

    /// Lets former operators give a new node another history of the mesh, which it must leave.
    fn place_rival_history(&mut self, node: usize, late: usize) {
        let Some(mesh) = self.mesh_state(node).filter(|mesh| mesh.block > 0) else { return };
        let is_former = |signer: &&Signer| !mesh.admins.contains_key(&signer.identity.principal());
        let former: Vec<&Signer> = self.founders.iter().filter(is_former).collect();
        if former.len() < usize::from(mesh.endorsements) || self.world.node(late).replica().is_none() {
            return;
        }
        let rivals: Vec<PrincipalId> = former.iter().map(|signer| signer.identity.principal()).collect();
        let mut rng = self.world.rng.clone();
        let (_, statements) = byzantine::people::other_history(&self.world, self.mesh, &former, &mut rng);
        self.world.rng = rng;
        self.rivals.extend(rivals);
        self.world.submit(late, &statements, Vec::new());
        self.pass(500);
        self.count("rival histories of the mesh");
    }

    /// Returns the operators who may act according to a node.
    fn active_operators(&self, node: usize) -> impl Iterator<Item = &Signer> {
        let mesh = self.mesh_state(node);
        self.founders.iter().filter(move |signer| {
            let operator = mesh.and_then(|mesh| mesh.admins.get(&signer.identity.principal()));
            operator.is_some_and(|operator| !operator.suspended)
        })
    }

    /// Lets one or two operators halt the releases of all tenants. One is not enough.
    fn halt_mesh(&mut self, node: usize) {
        let count = 1 + self.place(2);
        let signers: Vec<&Signer> = self.active_operators(node).take(count).collect();
        let body = Body::Halt(NewHalt { scope: Scope::Tenant, reason: "intrusion".into() });
        let statements = self.world.sign_apart(node, self.mesh.into(), &signers, &body);
        if !statements.is_empty() {
            self.submit_statements(node, &statements, Vec::new(), body.kind(), FollowUp::Nothing);
            self.count("halts by operators");
        }
    }

    /// Lets all operators end a halt of the mesh that one of these nodes knows.
    pub(super) fn resume_mesh(&mut self, nodes: &[usize]) {
        let is_halted = |node: &usize| self.mesh_state(*node).is_some_and(|mesh| mesh.halt.is_some());
        let Some(node) = nodes.iter().copied().find(is_halted) else { return };
        let signers: Vec<&Signer> = self.active_operators(node).collect();
        let body = Body::Resume(Scope::Tenant);
        let statements = self.world.sign_together(node, self.mesh.into(), &signers, &body);
        self.submit_statements(node, &statements, Vec::new(), body.kind(), FollowUp::Nothing);
        self.pass(1_000);
    }

    /// Signs a statement with as many operators as it needs, or with one, and submits it. Returns true if they were
    /// enough.
    fn submit_as_operators(&mut self, node: usize, body: &Body) -> bool {
        let is_agreed = draw::chance(&mut self.world.rng, 700);
        let Some(mesh) = self.mesh_state(node) else { return false };
        let needed = match body.endorsement_rule() {
            EndorsementRule::Single => 1,
            EndorsementRule::Endorsed => usize::from(mesh.endorsements),
            EndorsementRule::Majority => mesh.admins.len() / 2 + 1,
        };
        let count = if is_agreed { needed } else { 1 };
        let signers: Vec<&Signer> = self.active_operators(node).take(count).collect();
        let is_enough = signers.len() >= needed;
        let statements = self.world.sign_together(node, self.mesh.into(), &signers, body);
        if statements.is_empty() {
            return false;
        }
        self.submit_statements(node, &statements, Vec::new(), body.kind(), FollowUp::Nothing);
        is_enough
    }

    /// Adds, removes or suspends an operator, or ends a suspension.
    fn other_operators(&mut self, node: usize) -> Body {
        let other = LASTING + self.place(self.founders.len() - LASTING);
        let drawn = self.place(5);
        let person = self.founders[other].person();
        let who = person.principal;
        let operates = self.mesh_state(node).is_some_and(|mesh| mesh.admins.contains_key(&who));
        match drawn {
            _ if !operates && !self.rivals.contains(&who) => {
                self.recalled.insert(who);
                Body::AddAdmin(person)
            }
            0..=2 => Body::RemoveAdmin(who),
            3 => Body::SuspendAdmin(who),
            _ => Body::LiftSuspension(who),
        }
    }

    /// Draws members that may vote, of whom at most a third is dishonest, or none to let the mesh choose.
    fn new_voters(&mut self, node: usize) -> Vec<NodeId> {
        let members = self.mesh_state(node).into_iter().flat_map(|mesh| mesh.nodes.keys());
        let members = members.filter_map(|id| self.world.index_of(id));
        let members: Vec<usize> = members.filter(|place| !self.spoiled.contains(place)).collect();
        let count = draw::between(&mut self.world.rng, 0, VOTERS) as usize;
        let mut voters = some_of(&members, count, &mut self.world.rng);
        let byzantine = voters.iter().filter(|place| self.scenario.byzantine.contains(place)).count();
        if byzantine > voters.len().saturating_sub(1) / 3 {
            voters.retain(|place| !self.scenario.byzantine.contains(place));
        }
        voters.into_iter().map(|place| self.world.node(place).id()).collect()
    }

    /// Lets a former operator continue as if it had not been removed.
    fn former_operator(&mut self, node: usize) {
        let Some(mesh) = self.mesh_state(node) else { return };
        let is_former = |signer: &&Signer| {
            let who = signer.identity.principal();
            !mesh.admins.contains_key(&who) && !self.recalled.contains(&who)
        };
        let Some(former) = self.founders.iter().skip(LASTING).find(is_former) else { return };
        let (rival, mut rng) = (former.identity.principal(), self.world.rng.clone());
        let statements =
            byzantine::people::former(&self.world, node, self.mesh.into(), former, &self.first_heads, &mut rng);
        self.world.rng = rng;
        self.rivals.insert(rival);
        self.submit_statements(node, &statements, Vec::new(), "many with old parents", FollowUp::Nothing);
        self.count("acts of former operators");
    }

    /// I4: the first two operators were never removed or suspended by anyone who had the right to it.
    pub(super) fn check_first_operators(&mut self, nodes: &[usize]) {
        let lacks = |node: &usize| {
            let mesh = self.mesh_state(*node)?;
            let stays = |signer: &&Signer| {
                mesh.admins.get(&signer.identity.principal()).is_some_and(|operator| !operator.suspended)
            };
            let gone = self.founders.iter().take(LASTING).find(|signer| !stays(signer))?;
            Some(format!("I4: {} no longer operates the mesh according to n{}", gone.name, node + 1))
        };
        if let Some(wrong) = nodes.iter().find_map(lacks) {
            self.world.violation(wrong);
        }
    }
}
