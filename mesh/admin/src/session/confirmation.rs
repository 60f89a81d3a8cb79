//! Decides whether enough nodes have acknowledged statements to report them as stored (I12).
//!
//! A dishonest node can acknowledge a statement and drop it, or pass it on without its ciphertexts. So each of f + 1 nodes gets
//! both from the client. One of them is honest, and sends them to the others.
//!
//! With fewer acknowledgements, a command still sends its change, because revocations have to work in an outage. It reports the
//! change as unconfirmed, and has its own exit status.

use std::collections::BTreeSet;

use keymesh_client::mutant::{self, Mutant};
use keymesh_wire::ids::NodeId;

use super::connect::Delivery;
use super::env::{Door, Env};
use super::vouching::nodes_to_vouch;
use crate::report::outcome::Unconfirmed;

/// The nodes whose acknowledgements count, and the number of them that a change needs.
#[derive(Debug)]
pub(crate) struct Confirmation {
    serving: BTreeSet<NodeId>,
    needed: usize,
}

impl Confirmation {
    /// Requires f + 1 of the nodes that serve a document. A user who names nodes with `--node` relies on these.
    pub fn of(env: &Env, serving: BTreeSet<NodeId>) -> Self {
        let available = if env.has_node_flag() { env.doors().len().min(serving.len()) } else { serving.len() };
        Self { needed: nodes_to_vouch(serving.len()).min(available), serving }
    }

    /// Sends to further doors until enough nodes have acknowledged. `send` returns the node that did.
    pub fn complete(&self, delivery: &mut Delivery, doors: &[Door], send: impl Fn(&Door) -> Option<NodeId>) {
        for door in doors {
            if self.check(delivery).is_none() {
                return;
            }
            let is_new = |node: NodeId| self.serving.contains(&node) && !delivery.nodes.contains(&node);
            if !delivery.accepted.contains(door)
                && door.node.is_none_or(is_new)
                && let Some(node) = send(door)
            {
                delivery.failed.retain(|(failed, _)| failed != door);
                delivery.add(door.clone(), node);
            }
        }
    }

    /// Returns what is missing after the last attempt, and warns of it.
    pub(crate) fn conclude(&self, env: &Env, delivery: &Delivery) -> Option<Unconfirmed> {
        self.check(delivery).inspect(|unconfirmed| env.note_unconfirmed(*unconfirmed))
    }

    /// Returns what is missing, if anything.
    fn check(&self, delivery: &Delivery) -> Option<Unconfirmed> {
        let acknowledged = delivery.nodes.intersection(&self.serving).count();
        (acknowledged < self.needed && !mutant::is(Mutant::OneAcknowledgementEnough))
            .then_some(Unconfirmed { acknowledged, needed: self.needed })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    /// Completes a delivery to node 1, where nodes 1 to 3 serve. The doors are not pinned, and lead to these nodes or to none.
    fn completed(behind: &[Option<u8>]) -> (usize, Option<Unconfirmed>) {
        let door = |port: u16| Door { address: ([127, 0, 0, 1], port).into(), node: None, name: port.to_string() };
        let doors: Vec<Door> = (0..).zip(behind).map(|(port, _)| door(port)).collect();
        let confirmation = Confirmation { serving: [1, 2, 3].map(node).into(), needed: 2 };
        let mut delivery = Delivery::default();
        delivery.add(door(0), node(1));
        confirmation.complete(&mut delivery, &doors, |door| behind[usize::from(door.address.port())].map(node));
        (delivery.accepted.len(), confirmation.check(&delivery))
    }

    #[test]
    fn a_second_node_gets_the_change_from_the_client() {
        assert_eq!(completed(&[Some(1), Some(2), Some(3)]), (2, None));
        assert_eq!(completed(&[Some(1), None, Some(3)]), (2, None));
    }

    #[test]
    fn a_second_address_and_a_node_of_other_tenants_confirm_nothing() {
        let unconfirmed = Some(Unconfirmed { acknowledged: 1, needed: 2 });
        for second in [None, Some(1), Some(4)] {
            assert_eq!(completed(&[Some(1), second]).1, unconfirmed, "{second:?}");
        }
    }
}
