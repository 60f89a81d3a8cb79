//! The losses that a document once survived, according to its signed history.
//!
//! No statement says which nodes ran, so all of them count. None names the destinations of backups or all their recipients, so
//! these two rows never appear here.

use std::collections::BTreeMap;

use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{RootId, StatementId};

use super::losses::{Loss, Survives};
use super::{Basis, Signers, Situation, Surroundings};
use crate::decisions;

/// Each loss with the last decision before which it was survived. There is none if it is survived whenever all nodes work.
pub type Survived = BTreeMap<Loss, Option<StatementId>>;

const OF_PEOPLE: &[Loss] = &[Loss::Operator, Loss::Admin];
const OF_NODES: &[Loss] = &[Loss::Node, Loss::Provider];
const OF_ROOTS: &[Loss] = &[Loss::Holder, Loss::Node, Loss::Provider];

/// Replays the decisions of a document, and returns the losses that it survived.
pub fn survived(document: &Document) -> Survived {
    let around = Surroundings { up: document.state().serving_nodes(), ..Surroundings::default() };
    let now = Situation::of(document.state(), &around);
    let signers = Signers { role: now.signers.role, ..Signers::default() };
    let mut then = Situation { signers, keys: now.keys, ..Situation::default() };
    let mut found = Survived::new();
    for (statement, body) in decisions::in_order(document, is_replayed) {
        found.extend(then.surviving(then.at_risk_by(body)).map(|loss| (loss, Some(statement.id()))));
        then.replay(document, statement.id(), body, &now);
    }
    found.extend(now.surviving(&[OF_PEOPLE, OF_ROOTS].concat()).map(|loss| (loss, None)));
    found
}

fn is_replayed(body: &Body) -> bool {
    match body {
        Body::MeshGenesis(_) | Body::TenantGenesis(_) => true,
        Body::DeclareLost(_) | Body::ReplaceRoot(_) | Body::Restore(_) => true,
        Body::RequireBackup(_) => false,
        other => Basis::of(other).is_some(),
    }
}

impl Situation {
    /// Returns the rows that a decision can lose. The states between other decisions are steps of a set-up, and promise nothing.
    fn at_risk_by(&self, decision: &Body) -> &'static [Loss] {
        match decision {
            Body::RemoveAdmin(_) | Body::SuspendAdmin(_) | Body::SetEndorsements(_) => OF_PEOPLE,
            Body::NameHolders(_) => &[Loss::Holder],
            Body::ProposeRoot(_) => OF_ROOTS,
            Body::PlaceNode(placed) if self.nodes.contains_key(&placed.node) => OF_NODES,
            Body::RemoveNode(_)
            | Body::DisplaceNode(_)
            | Body::NameVoters(_)
            | Body::ReshareRoot(_)
            | Body::DeclareLost(_)
            | Body::Restore(_) => OF_NODES,
            _ => &[],
        }
    }

    fn surviving(&self, losses: &[Loss]) -> impl Iterator<Item = Loss> + use<> {
        let rows = losses.iter().filter_map(|loss| self.row(*loss));
        Vec::from_iter(rows.filter(|row| row.survives == Survives::Yes).map(|row| row.loss)).into_iter()
    }

    fn replay(&mut self, document: &Document, id: StatementId, decision: &Body, now: &Self) {
        match decision {
            Body::MeshGenesis(genesis) => {
                self.signers.all.extend(genesis.founders.iter().map(|person| person.principal));
                self.signers.endorsements = genesis.endorsements;
            }
            Body::TenantGenesis(genesis) => {
                self.signers.all.extend(genesis.admins.iter().map(|person| person.principal));
                self.signers.endorsements = genesis.endorsements;
                genesis.nodes.iter().for_each(|placed| self.apply(&Body::PlaceNode(placed.clone())));
            }
            Body::ProposeRoot(_) => {
                let id = RootId::from(id);
                let root = document.tenant().and_then(|tenant| tenant.roots.get(&id));
                if root.is_some_and(|root| root.live || root.retired) {
                    self.apply(decision);
                    let terms = now.roots.iter().find(|root| root.id == Some(id)).map(|root| root.terms.clone());
                    if let Some(new) = self.roots.last_mut() {
                        (new.id, new.terms) = (Some(id), terms.unwrap_or_default());
                    }
                }
            }
            Body::ReplaceRoot(replacement) => self.roots.retain(|root| root.id != Some(replacement.root)),
            Body::Restore(restore) => {
                self.nodes.retain(|node, _| restore.nodes.contains(node));
                if self.signers.role == Loss::Operator {
                    self.voters = restore.nodes.iter().copied().collect();
                }
            }
            _ => self.apply(decision),
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_documents::{DocumentBuilder, person, who};

    use super::*;
    use crate::test_tenant::folded;

    #[test]
    fn a_removal_shows_that_an_admin_could_be_spared_and_a_second_one_is_another_loss() {
        let spared = |builder: &DocumentBuilder| survived(&folded(builder)).get(&Loss::Admin).copied();
        assert_eq!(spared(&DocumentBuilder::tenant(&["ann", "bob"], 2)), None);
        let mut tenant = DocumentBuilder::tenant(&["ann", "bob", "cem"], 2);
        assert_eq!(spared(&tenant), Some(None));
        let (first, _) = tenant.propose_and_endorse(&["ann", "bob"], &Body::RemoveAdmin(who("cem")));
        assert_eq!(spared(&tenant), Some(Some(first)));
        tenant.propose_and_endorse(&["ann", "bob"], &Body::AddAdmin(person("dan")));
        let (second, _) = tenant.propose_and_endorse(&["ann", "bob"], &Body::RemoveAdmin(who("dan")));
        assert_eq!(spared(&tenant), Some(Some(second)));
    }

    #[test]
    fn displaced_custodians_show_that_a_node_could_be_spared() {
        let mut tenant = DocumentBuilder::tenant(&["ann", "bob"], 1);
        let spared = |builder: &DocumentBuilder| survived(&folded(builder)).get(&Loss::Node).copied();
        assert_eq!(spared(&tenant), None, "there is no root yet");
        tenant.root(&["ann", "bob"], 3, 1);
        assert_eq!(spared(&tenant), Some(None));
        let [first, _] = ["n1", "n2"].map(|node| tenant.sign("ann", &Body::DisplaceNode(who(node))));
        assert_eq!(spared(&tenant), Some(Some(first)));
    }
}
