//! Connects Byzantine nodes to the world: what they send, receive, and do on their own initiative.

use keymesh_wire::body::CustodyClass;
use keymesh_wire::ids::{KeyId, KeyringId};
use keymesh_wire::label::VersionLabel;
use keymesh_wire::suite::Suite;

use super::*;
use crate::byzantine::{Around, Attack, ByzantineNode, Frame};

/// First ChaCha20 stream of the Byzantine nodes.
const ATTACKER_STREAMS: u64 = 2 << 32;

impl World {
    /// Makes a node Byzantine, or adds these attacks to those that it already performs.
    pub fn corrupt(&mut self, node: usize, attacks: Vec<Attack>) {
        self.trace.note(self.at, format!("n{} lies: {attacks:?}", node + 1));
        self.monitor.checks.distrust(node);
        if let Some(attacker) = self.attackers.get_mut(&node) {
            return attacker.add(attacks);
        }
        let mut rng = self.nodes[node].rng.clone();
        rng.set_stream(ATTACKER_STREAMS + node as u64);
        let mut attacker = ByzantineNode::new(attacks, rng);
        let pause = attacker.pause();
        self.attackers.insert(node, attacker);
        self.schedule(pause, Event::Lie { node });
    }

    /// Returns true if a node is Byzantine.
    pub fn is_byzantine(&self, node: usize) -> bool {
        self.attackers.contains_key(&node)
    }

    /// Returns the indices of all honest nodes.
    pub fn honest(&self) -> impl Iterator<Item = usize> + use<'_> {
        (0..self.identities).filter(|node| !self.is_byzantine(*node))
    }

    /// Sends a frame of a node's core. A Byzantine node may replace it first.
    pub(crate) fn send(&mut self, from: usize, to: &NodeId, channel: Channel, bytes: Vec<u8>) {
        if !self.is_byzantine(from) || *to == self.nodes[from].id() {
            self.search(from, "sends", &bytes);
            return self.transmit(from, to, channel, bytes);
        }
        let to = *to;
        self.attack(from, |attacker, around| attacker.outbound(around, to, channel, bytes));
    }

    /// Returns true if a received frame reaches the node's core.
    pub(super) fn lets_through(&mut self, to: usize, from: usize, channel: Channel, bytes: &[u8]) -> bool {
        let sender = self.nodes[from].id();
        let attacker = self.attackers.get_mut(&to).filter(|_| from != to);
        attacker.is_none_or(|attacker| attacker.inbound(sender, channel, bytes))
    }

    /// Lets a Byzantine node act on its own initiative.
    pub(super) fn let_attacker_act(&mut self, node: usize) {
        self.attack(node, ByzantineNode::act);
        if let Some(pause) = self.attackers.get_mut(&node).map(ByzantineNode::pause) {
            self.schedule(pause, Event::Lie { node });
        }
    }

    fn attack(&mut self, node: usize, attack: impl FnOnce(&mut ByzantineNode, &Around<'_>) -> Vec<Frame>) {
        let now = self.nodes[node].now(self.at);
        let Node { running, identity, .. } = &self.nodes[node];
        let (Some(running), Some(attacker)) = (running, self.attackers.get_mut(&node)) else { return };
        let linked = running.linked.iter().copied().collect();
        let around = Around { identity, replica: &running.replica, now, linked };
        for (to, channel, bytes) in attack(attacker, &around) {
            self.transmit(node, &to, channel, bytes);
        }
    }

    /// Opens a key with a lease that a Byzantine node kept ([`Attack::KeepsLeases`]), even after a revocation or the
    /// end of the lease.
    pub fn open_with_kept_lease(&self, node: usize, tenant: TenantId, key: KeyId) -> Option<SecretBytes> {
        let view = self.nodes[node].view()?;
        let held = view.tenant(&tenant)?;
        let known = held.tenant().keys.get(&key)?;
        let keyring: KeyringId = known.keyring;
        let CustodyClass::Leased { .. } = held.tenant().keyrings.get(&keyring)?.class else { return None };
        let wrapped = &known.versions.last()?.wrapped;
        let lease = self.attackers.get(&node)?.hoard.get(&(tenant, wrapped.sealed_to(keyring)))?;
        let label = VersionLabel {
            suite: Suite::V1,
            mesh: view.mesh,
            tenant,
            keyring,
            generation: lease.generation,
            key,
            version: wrapped.version,
        };
        let envelope = wrapped.envelope.map(|envelope| envelope.hash);
        lease.secret.open(&label.bytes(), &held.blobs.get(&wrapped.ciphertext)?, envelope, &held.blobs).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;

    #[test]
    fn a_thousand_invalid_ceremony_messages_do_not_flood_the_log() {
        let mut fixture = Fixture::new(1, Plan::calm(3));
        fixture.world.corrupt(2, vec![Attack::IsMute]);
        let from = fixture.world.node(2).id();
        for _ in 0..1_000 {
            fixture.world.pass_input(0, Input::Custody { from, message: CustodyMessage::Ceremony(vec![0]) });
        }
        fixture.world.run(5_000);
        let said = fixture.world.node(0).warnings.iter().filter(|what| what.contains(&from.to_string())).count();
        assert!((1..=20).contains(&said), "{said} warnings");
        assert_eq!(fixture.world.violations(), [] as [String; 0]);
    }
}
