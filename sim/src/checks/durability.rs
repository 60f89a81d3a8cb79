//! I8: acknowledged statements are on disk when they are acknowledged and at every start. A root is attested only after
//! every member has stored its share, so that no member can lose its part of a live root.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::custody::slot::Slot;
use keymesh_wire::body::Body;
use keymesh_wire::ids::StatementId;
use keymesh_wire::statement::CheckedStatement;

use super::{CheckContext, place_of};
use crate::observation::Observation;

#[derive(Debug, Default)]
pub(super) struct Durability {
    acknowledged: BTreeMap<usize, BTreeSet<StatementId>>,
    /// Slots that contain a share, by node. Shares of a clone count for the original, because both attest under one
    /// identity.
    shares: BTreeSet<(usize, String)>,
    /// Clones with their originals.
    copies: BTreeMap<usize, usize>,
    /// Nodes whose disk was rolled back since the last start.
    older: BTreeSet<usize>,
}

impl Durability {
    pub(super) fn stored(&self, context: &mut CheckContext<'_>, statement: &CheckedStatement) {
        let Some(Body::AttestRoot(word)) = statement.body() else { return };
        let author = place_of(context.model, &statement.author());
        let Some(author) = author.filter(|author| context.is_honest(*author)) else { return };
        let root = context.model.statement(&word.root.into()).and_then(CheckedStatement::body);
        let Some(Body::ProposeRoot(spec)) = root else { return };
        let committee = spec.committees.get(usize::from(word.committee));
        let slot = Slot::Made { root: word.root, committee: word.committee, attempt: word.attempt }.to_string();
        for member in committee.into_iter().flat_map(|committee| &committee.members) {
            let Some(place) = place_of(context.model, member).filter(|place| context.is_honest(*place)) else {
                continue;
            };
            if !self.shares.contains(&(place, slot.clone())) {
                let (n, m) = (author + 1, place + 1);
                context.wrong.push(format!("I8: n{n} attests {} while n{m} has no share on its disk", word.root));
            }
        }
    }

    pub(super) fn on_observation(&mut self, context: &mut CheckContext<'_>, observation: &Observation<'_>) {
        match observation {
            Observation::Acknowledged { node, statements } if context.is_honest(*node) => {
                let known = self.acknowledged.entry(*node).or_default();
                for id in *statements {
                    if !context.model.holds(*node, id) {
                        context.wrong.push(format!("I8: n{} acknowledges {id}, which is not on its disk", node + 1));
                    }
                    known.insert(*id);
                }
            }
            Observation::Cloned { node, twin } => {
                self.copies.insert(*twin, *node);
            }
            Observation::Shared { node, slot } => {
                let identity = self.copies.get(node).unwrap_or(node);
                self.shares.insert((*identity, (*slot).to_owned()));
            }
            Observation::RolledBack { node } => {
                self.older.insert(*node);
            }
            Observation::Started { node, statements } => {
                let older = self.older.remove(node);
                let Some(known) = self.acknowledged.get_mut(node) else { return };
                let lost: Vec<StatementId> = known.difference(statements).copied().collect();
                for id in lost {
                    known.remove(&id);
                    if !older && context.is_honest(*node) {
                        context.wrong.push(format!("I8: n{} acknowledged {id} and lost it", node + 1));
                    }
                }
            }
            _ => {}
        }
    }
}
