//! A few real cores on a perfect network, whose clock can skip days.
//!
//! [`World`](crate::world::World) compares every state with its oracle and lives through every second, which would take
//! too long for years.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_mesh::custody::message::CustodyMessage;
use keymesh_mesh::replica::Rises;
use keymesh_mesh::replica::{Channel, Effect, Input, Replica, ReplicaConfig, ReplyTo, Step, Stored, TenantCreators};
use keymesh_wire::body::NodeCard;
use keymesh_wire::ids::NodeId;
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};
use rand_chacha::ChaCha20Rng;

use crate::disk::{Disk, Reach};
use crate::node::EPOCH;

/// As on a real node.
const BATCH_SIZE: usize = 256;
/// The time that a frame takes.
const DELAY: u64 = 2;
/// The longest time between two ticks.
const TICK: u64 = 1000;
/// The longest wait for a result.
const PATIENCE: u64 = 3_600_000;

/// The reason why a run ends early.
pub(super) type Failure = String;

struct Member {
    identity: Arc<Identity>,
    disk: Disk,
    replica: Option<Replica>,
    inbox: Vec<Input>,
    last_tick: u64,
}

/// See the [module](self).
pub(super) struct Cluster {
    /// The milliseconds since the start.
    pub(super) at: u64,
    pub(super) rng: ChaCha20Rng,
    mesh: CheckedStatement,
    members: BTreeMap<NodeId, Member>,
    links: BTreeSet<(NodeId, NodeId)>,
    /// A node that reaches no other.
    cut_off: Option<NodeId>,
    /// The number of nodes that were ever added.
    added: usize,
}

impl Cluster {
    /// Creates a cluster without nodes for the mesh with this first statement.
    pub(super) fn new(mesh: CheckedStatement, rng: ChaCha20Rng) -> Self {
        Self { at: 0, rng, mesh, members: BTreeMap::new(), links: BTreeSet::new(), cut_off: None, added: 0 }
    }

    /// Starts a new node at a provider.
    pub(super) fn add(&mut self, provider: &str) -> Result<NodeCard, Failure> {
        self.added += 1;
        let identity = Arc::new(Identity::from_seed(Secret32::random(&mut self.rng)));
        let card = NodeCard {
            node: identity.principal(),
            sealing: *identity.sealing().public().as_bytes(),
            name: format!("n{}", self.added),
            zone: format!("{provider}/a"),
            provider: provider.to_owned(),
            mesh: vec![format!("10.0.0.{}:7400", self.added)],
            door: vec![format!("10.0.0.{}:7401", self.added)],
        };
        let disk = Disk::with(self.mesh.document(), [(self.mesh.id(), self.mesh.bytes().to_vec())]);
        self.members.insert(card.node, Member { identity, disk, replica: None, inbox: Vec::new(), last_tick: 0 });
        self.start(card.node)?;
        Ok(card)
    }

    /// Switches a node off permanently.
    pub(super) fn remove(&mut self, node: NodeId) {
        self.members.remove(&node);
        self.update_links();
    }

    /// Stops a node, and returns its core.
    pub(super) fn stop(&mut self, node: NodeId) -> Option<Replica> {
        let replica = self.members.get_mut(&node)?.replica.take();
        self.update_links();
        replica
    }

    /// Starts a node from its disk.
    pub(super) fn start(&mut self, node: NodeId) -> Result<(), Failure> {
        let now = self.now();
        let member = self.members.get_mut(&node).ok_or("no such node")?;
        let config = ReplicaConfig {
            identity: member.identity.clone(),
            mesh: self.mesh.id().into(),
            clock_tolerance: Millis::seconds(60),
            refresh_after: None,
            rises: Rises::Alone,
            tenant_keys: None,
            tenant_creators: TenantCreators::Anyone,
        };
        let stored = Stored { blobs: Vec::new(), ..member.disk.stored() };
        let restored = Replica::restore_from(config, stored, member.disk.cold_store(BATCH_SIZE), now, &mut self.rng);
        let (replica, step) = restored.map_err(|error| format!("a node does not start: {error}"))?;
        (member.replica, member.inbox) = (Some(replica), Vec::new());
        self.finish(node, step)?;
        self.update_links();
        Ok(())
    }

    /// Deletes the archive of a node that is stopped.
    pub(super) fn delete_archive(&mut self, node: NodeId) {
        self.members.get_mut(&node).into_iter().for_each(|member| member.disk.delete_archive());
    }

    /// Cuts one node off from the others, or heals the partition.
    pub(super) fn cut_off(&mut self, node: Option<NodeId>) {
        self.cut_off = node;
        self.update_links();
    }

    /// Returns the cores of the running nodes that reach each other.
    pub(super) fn connected(&self) -> impl Iterator<Item = (NodeId, &Replica)> {
        let members = self.members.iter().filter(|(id, _)| self.cut_off != Some(**id));
        members.filter_map(|(id, member)| Some((*id, member.replica.as_ref()?)))
    }

    /// Returns the core of a running node.
    pub(super) fn replica(&self, node: NodeId) -> &Replica {
        self.members.get(&node).and_then(|member| member.replica.as_ref()).expect("the node runs")
    }

    /// Passes inputs to a node at once. Fails if it refuses one of them.
    pub(super) fn pass(&mut self, node: NodeId, inputs: Vec<Input>) -> Result<(), Failure> {
        let now = self.now();
        let Some(replica) = self.members.get_mut(&node).and_then(|member| member.replica.as_mut()) else {
            return Ok(());
        };
        let step = replica.step_all(now, &mut self.rng, inputs);
        self.finish(node, step)
    }

    /// Submits statements as a client does.
    pub(super) fn submit(
        &mut self,
        node: NodeId,
        statements: &[CheckedStatement],
        blobs: Vec<Vec<u8>>,
    ) -> Result<(), Failure> {
        let statements = statements.iter().map(|statement| statement.bytes().to_vec()).collect();
        self.pass(node, vec![Input::Submit { statements, blobs, reply: ReplyTo(0) }])
    }

    /// Runs until no frame is in flight and `is_done` returns true.
    pub(super) fn run_until(&mut self, what: &str, is_done: impl Fn(&Self) -> bool) -> Result<(), Failure> {
        let end = self.at + PATIENCE;
        while self.at < end {
            self.at += DELAY;
            for node in self.members.keys().copied().collect::<Vec<_>>() {
                let at = self.at;
                let Some(member) = self.members.get_mut(&node) else { continue };
                let mut inputs = std::mem::take(&mut member.inbox);
                if member.next_tick() <= at {
                    member.last_tick = at;
                    inputs.push(Input::Tick);
                }
                if !inputs.is_empty() {
                    self.pass(node, inputs)?;
                }
            }
            if self.members.values().all(|member| member.inbox.is_empty()) {
                if is_done(self) {
                    return Ok(());
                }
                let next = self.members.values().map(Member::next_tick).min().unwrap_or(end);
                self.at = self.at.max(next.min(end));
            }
        }
        let nodes: String = self.connected().map(describe).collect();
        Err(format!("on day {}, this did not happen within an hour: {what}{nodes}", self.at / 86_400_000))
    }

    fn now(&self) -> Now {
        Now { wall: WallTime(EPOCH + self.at), boot: BootTime(self.at) }
    }

    fn finish(&mut self, node: NodeId, step: Step) -> Result<(), Failure> {
        let disk = &mut self.members.get_mut(&node).ok_or("no such node")?.disk;
        let durable =
            step.batch.persist(|writes| disk.write(writes, Reach::Everything)).map_err(|full| full.to_string())?;
        for effect in step.effects.release(&durable) {
            match effect {
                Effect::Send { to, channel, frame } if to == node || self.links.contains(&(node, to)) => {
                    self.deliver(to, input(node, channel, frame));
                }
                Effect::Reply { result: Err(error), .. } => return Err(format!("a node refused a change: {error}")),
                Effect::Warn(warning) if warning.accused.is_some() => {
                    return Err(format!("a node warns: {}", warning.text));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn deliver(&mut self, to: NodeId, inputs: impl IntoIterator<Item = Input>) {
        if let Some(member) = self.members.get_mut(&to).filter(|member| member.replica.is_some()) {
            member.inbox.extend(inputs);
        }
    }

    fn update_links(&mut self) {
        let nodes: Vec<NodeId> = self.connected().map(|(id, _)| id).collect();
        let pairs = nodes.iter().flat_map(|one| nodes.iter().map(|other| (*one, *other)));
        let links: BTreeSet<(NodeId, NodeId)> = pairs.filter(|(one, other)| one != other).collect();
        let before = std::mem::replace(&mut self.links, links.clone());
        for (node, peer) in before.difference(&links) {
            self.deliver(*node, [Input::PeerDown(*peer)]);
        }
        for (node, peer) in links.difference(&before) {
            self.deliver(*node, [Input::PeerUp(*peer), Input::Level { peer: *peer, level: LEVEL }]);
        }
    }
}

impl Member {
    fn next_tick(&self) -> u64 {
        let Some(replica) = &self.replica else { return u64::MAX };
        replica.next_wake().map_or(u64::MAX, |wake| wake.0).min(self.last_tick + TICK)
    }
}

/// Returns a line that shows how far a node is with each of its documents.
fn describe((node, replica): (NodeId, &Replica)) -> String {
    let documents = replica.held().map(|document| {
        let (id, all, open) = (document.id(), document.graph().len(), document.open_statements());
        let awaited = if document.blocks().is_awaited() { ", which is awaited" } else { "" };
        format!("; {id} has {all} statements, {open} in no block{awaited}")
    });
    format!("\n  {node} has {} fences{}", replica.view().fenced.len(), documents.collect::<String>())
}

fn input(from: NodeId, channel: Channel, frame: Vec<u8>) -> Option<Input> {
    match channel {
        Channel::Spread | Channel::Compare | Channel::Ballots => Some(Input::Spread { from, frame }),
        Channel::Custody => CustodyMessage::from_frame(&frame).ok().map(|message| Input::Custody { from, message }),
        Channel::Repair => Some(Input::Repair { from, frame }),
        Channel::Relay => None,
    }
}
