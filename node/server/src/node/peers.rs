//! What a node knows about the other nodes in addition to their connections: their cards, clocks and audit heads.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use keymesh_mesh::custody::message::{AuditHead, Hello};
use keymesh_mesh::record_copies::chain_history::{ChainCheck, ChainHistory};
use keymesh_wire::body::NodeCard;
use keymesh_wire::ids::NodeId;
use keymesh_wire::suite::Level;
use keymesh_wire::time::{Millis, WallTime};

/// One other node.
#[derive(Debug, Clone)]
pub struct Peer {
    /// Its card, as admitted.
    pub card: NodeCard,
    /// True if it is connected.
    pub up: bool,
    /// Difference between its wall clock and ours in milliseconds; positive if it is ahead.
    pub clock_difference: Option<i64>,
    pub level: Option<Level>,
    /// The latest audit head that it sent.
    pub witnessed: Option<AuditHead>,
    /// The audit head that is stored on our disk.
    stored: Option<AuditHead>,
}

/// All other admitted nodes.
#[derive(Debug, Default)]
pub struct Peers {
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    /// The part of each one's audit log that it has shown. These are too large for [`Peers::all`]. Lock `peers` first.
    shown: Mutex<BTreeMap<NodeId, ChainHistory>>,
}

/// The findings from a hello.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct HelloFindings {
    /// A warning if its clock differs too much from ours.
    pub clock: Option<String>,
    /// A warning if its audit log is not the one that it showed before.
    pub log: Option<String>,
    /// True if its level has changed or was unknown.
    pub is_other_level: bool,
}

impl Peers {
    /// Sets the admitted nodes. `witnessed` returns the stored audit head of a node that is new here.
    pub fn admit(&self, cards: &[NodeCard], witnessed: impl Fn(&NodeId) -> Option<AuditHead>) {
        let (mut peers, mut shown) = (self.lock(), self.shown());
        let mut next = BTreeMap::new();
        for card in cards {
            let peer = match peers.remove(&card.node) {
                Some(known) => Peer { card: card.clone(), ..known },
                None => {
                    let stored = witnessed(&card.node);
                    let (card, history) = (card.clone(), shown.entry(card.node).or_default());
                    if let Some(head) = &stored {
                        history.add_reported(head.sequence, head.chain);
                    }
                    let (up, clock_difference, level, witnessed) = (false, None, None, stored.clone());
                    Peer { card, up, clock_difference, level, witnessed, stored }
                }
            };
            next.insert(card.node, peer);
        }
        shown.retain(|node, _| next.contains_key(node));
        *peers = next;
    }

    /// Records that a connection was opened or closed.
    pub fn connected(&self, node: &NodeId, up: bool) {
        if let Some(peer) = self.lock().get_mut(node) {
            peer.up = up;
            if !up {
                peer.clock_difference = None;
            }
        }
    }

    /// Handles a hello.
    pub(crate) fn hello(&self, from: &NodeId, hello: &Hello, now: WallTime, tolerance: Millis) -> HelloFindings {
        let mut heard = HelloFindings::default();
        let mut peers = self.lock();
        let Some(peer) = peers.get_mut(from) else { return heard };
        let name = &peer.card.name;
        let difference = i64::try_from(hello.time.0).unwrap_or(i64::MAX) - i64::try_from(now.0).unwrap_or(i64::MAX);
        let far = |difference: i64| difference.unsigned_abs() > tolerance.0;
        if far(difference) && !peer.clock_difference.is_some_and(far) {
            let apart = Millis(difference.unsigned_abs());
            heard.clock = Some(format!("the clock of {name} ({from}) differs from ours by {apart}"));
        }
        peer.clock_difference = Some(difference);
        heard.is_other_level = peer.level.replace(hello.level) != Some(hello.level);
        if let Some(head) = &hello.audit {
            match &peer.witnessed {
                Some(known) if head.sequence < known.sequence => {
                    let (was, is) = (known.sequence, head.sequence);
                    heard.log = Some(format!(
                        "the audit log of {name} ({from}) ended at record {was} and now ends at {is}: records were \
                         lost or removed"
                    ));
                    peer.witnessed = Some(head.clone());
                }
                Some(known) if head.sequence == known.sequence && head.chain != known.chain => {
                    let at = head.sequence;
                    heard.log = Some(format!(
                        "the audit log of {name} ({from}) is not the one seen before: record {at} has another chain \
                         hash"
                    ));
                    peer.witnessed = Some(head.clone());
                }
                _ => peer.witnessed = Some(head.clone()),
            }
            let mut shown = self.shown();
            let history = shown.entry(*from).or_default();
            if heard.log.is_some() {
                history.forget();
            }
            history.add_reported(head.sequence, head.chain);
        }
        heard
    }

    /// Compares a record that a node sent, with the chain hashes before and after it, to what the node showed before.
    /// Also returns a warning for operators.
    pub fn compare(
        &self,
        from: &NodeId,
        sequence: u64,
        previous: [u8; 32],
        hash: [u8; 32],
    ) -> (ChainCheck, Option<String>) {
        let (peers, mut shown) = (self.lock(), self.shown());
        let Some((peer, history)) = peers.get(from).zip(shown.get_mut(from)) else { return (ChainCheck::New, None) };
        let finding = history.compare(sequence, previous, hash);
        let ChainCheck::Altered { at } = finding else { return (finding, None) };
        // Report this only once, and then compare with the new log.
        history.forget();
        let name = &peer.card.name;
        let what = format!(
            "the audit log of {name} ({from}) was altered: record {at} is not the one it showed before; `keymesh \
             audit` shows the copies that other nodes kept"
        );
        (finding, Some(what))
    }

    /// Notes that a record of this node, with the chain hash after it, is on our disk.
    pub fn keep(&self, from: &NodeId, sequence: u64, hash: [u8; 32]) {
        if let Some(history) = self.shown().get_mut(from) {
            history.keep(sequence, hash);
        }
    }

    /// Returns the levels that connected nodes have reported.
    pub fn levels(&self) -> BTreeMap<NodeId, Level> {
        self.lock().iter().filter(|(_, peer)| peer.up).filter_map(|(node, peer)| Some((*node, peer.level?))).collect()
    }

    pub(crate) fn is_up(&self, node: &NodeId) -> bool {
        self.lock().get(node).is_some_and(|peer| peer.up)
    }

    /// Returns the audit heads that differ from those on our disk, and marks them as stored.
    pub(crate) fn heads_to_store(&self) -> Vec<(NodeId, AuditHead)> {
        let mut heads = Vec::new();
        for (node, peer) in self.lock().iter_mut() {
            if peer.witnessed != peer.stored
                && let Some(head) = peer.witnessed.clone()
            {
                peer.stored = Some(head.clone());
                heads.push((*node, head));
            }
        }
        heads
    }

    /// Returns the smallest excessive difference to a peer's clock, if our clock differs by more than `tolerance` from
    /// most peers' clocks.
    pub(crate) fn clock_is_off(&self, tolerance: Millis) -> Option<Millis> {
        let peers = self.lock();
        let apart: Vec<u64> = peers.values().filter_map(|p| p.clock_difference).map(i64::unsigned_abs).collect();
        let far: Vec<u64> = apart.iter().copied().filter(|apart| *apart > tolerance.0).collect();
        if far.len() * 2 > apart.len() { far.into_iter().min().map(Millis) } else { None }
    }

    /// Returns true if the clock of a connected peer differs from ours by more than `tolerance`.
    pub(crate) fn has_other_time(&self, node: &NodeId, tolerance: Millis) -> bool {
        let difference = self.lock().get(node).and_then(|peer| peer.clock_difference);
        difference.is_some_and(|difference| difference.unsigned_abs() > tolerance.0)
    }

    /// Returns all other admitted nodes.
    pub fn all(&self) -> Vec<Peer> {
        self.lock().values().cloned().collect()
    }

    /// Returns the connected nodes.
    pub fn up(&self) -> Vec<NodeId> {
        self.lock().values().filter(|peer| peer.up).map(|peer| peer.card.node).collect()
    }

    fn shown(&self) -> MutexGuard<'_, BTreeMap<NodeId, ChainHistory>> {
        self.shown.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Peer>> {
        self.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn card(number: u8) -> NodeCard {
        NodeCard {
            node: NodeId::from_bytes([number; 32]),
            sealing: [0; 32],
            name: format!("n{number}"),
            zone: "aws/a".into(),
            provider: "aws".into(),
            mesh: vec![],
            door: vec![],
        }
    }

    fn hello(time: u64, sequence: u64) -> Hello {
        Hello {
            level: Level(1),
            time: WallTime(time),
            audit: Some(AuditHead { sequence, chain: [sequence as u8; 32] }),
        }
    }

    #[test]
    fn a_shortened_log_is_reported() {
        let peers = Peers::default();
        peers.admit(&[card(1)], |_| Some(AuditHead { sequence: 10, chain: [10; 32] }));
        let node = card(1).node;
        assert_eq!(peers.hello(&node, &hello(0, 12), WallTime(0), Millis(1)).log, None);
        let heard = peers.hello(&node, &hello(0, 9), WallTime(0), Millis(1));
        assert!(heard.log.as_ref().is_some_and(|what| what.contains("12") && what.contains("9")), "{heard:?}");
        assert_eq!(peers.heads_to_store().len(), 1);
        assert_eq!(peers.heads_to_store(), vec![]);
    }

    #[test]
    fn a_rewritten_log_is_reported_at_its_next_record() {
        let peers = Peers::default();
        peers.admit(&[card(1)], |_| Some(AuditHead { sequence: 10, chain: [10; 32] }));
        let node = card(1).node;
        // The new log is longer, so its head alone contradicts nothing.
        assert_eq!(peers.hello(&node, &hello(0, 11), WallTime(0), Millis(1)).log, None);
        let (finding, warning) = peers.compare(&node, 11, [77; 32], [11; 32]);
        assert_eq!(finding, ChainCheck::Altered { at: 10 });
        assert!(warning.is_some_and(|warning| warning.contains("n1") && warning.contains("10")));
        assert_eq!(peers.compare(&node, 11, [77; 32], [11; 32]), (ChainCheck::New, None));
        peers.keep(&node, 11, [11; 32]);
        assert_eq!(peers.compare(&node, 11, [77; 32], [11; 32]), (ChainCheck::Kept, None));
    }

    #[test]
    fn a_clock_is_off_if_it_differs_from_those_of_most_peers() {
        let peers = Peers::default();
        peers.admit(&[card(1), card(2), card(3)], |_| None);
        let tolerance = Millis(1000);
        peers.hello(&card(1).node, &hello(600_000, 1), WallTime(0), tolerance);
        peers.hello(&card(2).node, &hello(10, 1), WallTime(0), tolerance);
        assert_eq!(peers.clock_is_off(tolerance), None);
        peers.hello(&card(3).node, &hello(610_000, 1), WallTime(0), tolerance);
        assert_eq!(peers.clock_is_off(tolerance), Some(Millis(600_000)));
    }
}
