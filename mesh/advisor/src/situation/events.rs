//! The situation after a decision or a loss.

use keymesh_wire::body::{Body, CommitteeSpec, Placement};
use keymesh_wire::ids::{NodeId, RootId};
use keymesh_wire::limits::VOTERS;

use super::losses::Loss;
use super::{Committee, Custody, Hindrance, Member, RootFacts, Situation};

/// The facts that a command needs to find the effect of a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Basis {
    Document,
    /// Also the answers of the nodes. Revocations never wait for these.
    Nodes,
}

impl Basis {
    /// Returns `None` for a decision that does not change the situation.
    pub fn of(decision: &Body) -> Option<Self> {
        match decision {
            Body::AddAdmin(_)
            | Body::RemoveAdmin(_)
            | Body::SuspendAdmin(_)
            | Body::LiftSuspension(_)
            | Body::SetEndorsements(_)
            | Body::NameHolders(_)
            | Body::ProposeRoot(_)
            | Body::AdmitNode(_)
            | Body::PlaceNode(_) => Some(Self::Document),
            Body::RemoveNode(_)
            | Body::DisplaceNode(_)
            | Body::NameVoters(_)
            | Body::ReshareRoot(_)
            | Body::RequireBackup(Some(_)) => Some(Self::Nodes),
            _ => None,
        }
    }
}

impl Situation {
    /// Returns the situation after these nodes have failed.
    #[must_use]
    pub fn without(&self, has_failed: impl Fn(&Member) -> bool) -> Self {
        let mut after = self.clone();
        after.members_mut().filter(|node| has_failed(node)).for_each(|node| node.hinder(Hindrance::Silent));
        after
    }

    /// Returns the situation once the nodes have completed these decisions. The core previews only the steps of tenant files.
    #[must_use]
    pub fn after<'d>(&self, decisions: impl IntoIterator<Item = &'d Body>) -> Self {
        let mut after = self.clone();
        decisions.into_iter().for_each(|decision| after.apply(decision));
        after
    }

    pub(super) fn apply(&mut self, decision: &Body) {
        match decision {
            Body::AddAdmin(person) => _ = self.signers.all.insert(person.principal),
            Body::RemoveAdmin(who) => _ = self.signers.all.remove(who),
            Body::SuspendAdmin(who) => _ = self.signers.suspended.insert(*who),
            Body::LiftSuspension(who) => _ = self.signers.suspended.remove(who),
            Body::SetEndorsements(number) => self.signers.endorsements = *number,
            Body::RequireBackup(required) => self.required_backup.clone_from(required),
            Body::NameVoters(voters) => self.voters = voters.iter().copied().collect(),
            Body::PlaceNode(placed) => self.place(placed),
            Body::AdmitNode(card) => {
                if self.voters.len() == self.nodes.len() && self.voters.len() < VOTERS {
                    self.voters.insert(card.node);
                }
                self.nodes.entry(card.node).or_insert_with(|| Member::of_mesh(card));
            }
            // A tenant stays placed on a node that leaves the mesh.
            Body::RemoveNode(node) if self.signers.role == Loss::Admin => self.hinder(node, Hindrance::Removed),
            Body::RemoveNode(node) | Body::DisplaceNode(node) => {
                self.hinder(node, Hindrance::Displaced);
                self.nodes.remove(node);
                self.voters.remove(node);
            }
            Body::DeclareLost(nodes) => {
                self.members_mut().filter(|member| nodes.contains(&member.node)).for_each(Member::declare_lost);
            }
            Body::ProposeRoot(spec) => {
                let committees = spec.committees.iter().map(|spec| self.committee(spec)).collect();
                self.roots.push(RootFacts { committees, ..RootFacts::default() });
            }
            Body::NameHolders(set) => {
                if let Some(root) = self.root_mut(set.root) {
                    root.holders = Some((set.holders.len(), set.threshold.into()));
                }
            }
            Body::ReshareRoot(reshare) => {
                let new = self.committee(&reshare.spec);
                if let Some(root) = self.root_mut(reshare.sharing.root)
                    && let Some(committee) = root.committees.get_mut(usize::from(reshare.sharing.committee))
                {
                    (*committee, root.custody) = (new, Custody::Held);
                }
            }
            _ => {}
        }
    }

    fn place(&mut self, placed: &Placement) {
        let known = self.nodes.get(&placed.node);
        let new = Member::new(placed.node, known.map(|known| known.name.clone()).unwrap_or_default(), Some(placed));
        self.nodes.insert(placed.node, Member { hindrance: known.and_then(|known| known.hindrance), ..new });
        for member in self.members_mut().filter(|member| member.node == placed.node) {
            member.hindrance.take_if(|hindrance| *hindrance == Hindrance::Displaced);
        }
    }

    fn hinder(&mut self, node: &NodeId, hindrance: Hindrance) {
        self.members_mut().filter(|member| member.node == *node).for_each(|member| member.hinder(hindrance));
    }

    /// Describes a new committee on the tenant's nodes.
    fn committee(&self, spec: &CommitteeSpec) -> Committee {
        let absent =
            |node: &NodeId| Member { hindrance: Some(Hindrance::Gone), ..Member::new(*node, String::new(), None) };
        Committee::of(spec, |node| self.nodes.get(node).cloned().unwrap_or_else(|| absent(node)))
    }

    fn root_mut(&mut self, id: RootId) -> Option<&mut RootFacts> {
        self.roots.iter_mut().find(|root| root.id == Some(id))
    }

    /// Returns all entries of nodes: one for each node, and one for each of its shares.
    pub(super) fn members_mut(&mut self) -> impl Iterator<Item = &mut Member> {
        let committees = self.roots.iter_mut().flat_map(|root| &mut root.committees);
        self.nodes.values_mut().chain(committees.flat_map(|committee| &mut committee.members))
    }
}
