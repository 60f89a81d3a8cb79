//! Queries single nodes about this machine's access.
//!
//! The known nodes are all signed members that any reached node has sent, and the configured addresses. A hostile node
//! can send a membership in which it is alone, but then the configured addresses are still known.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use keymesh_access::AddressCache;
use keymesh_access::node_pool::MAX_CONCURRENT;
use keymesh_client::client::{Client, Trust};
use keymesh_client::error::ClientError;
use keymesh_client::names::Candidate;
use keymesh_wire::api::{Renew, RenewQuery, Renewed};
use keymesh_wire::error::Code;
use keymesh_wire::ids::{KeyId, NodeId, TenantId, VersionId};
use keymesh_wire::membership::Members;
use keymesh_wire::sign::Identity;

use super::keeper::RenewalReply;
use super::round::{Peer, Reply, Voter};

/// Timeout for connecting, and for a response. It grows while no node responds, because all of them may be slow.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum timeout.
const MAX_TIMEOUT: Duration = Duration::from_secs(12);

/// Time after which a membership is requested again.
const MEMBERSHIP_LIFETIME: Duration = Duration::from_secs(30 * 60);

/// Maximum number of addresses tried for one node.
const MAX_ADDRESSES_PER_NODE: usize = 2;

/// The known nodes of one mesh.
#[derive(Debug)]
pub struct Nodes {
    trust: Trust,
    members: Option<(Instant, Arc<Members>)>,
    /// Every node that was ever in a membership, with its zone and HTTPS addresses.
    seen: BTreeMap<NodeId, (String, Vec<SocketAddr>)>,
    /// The nodes that were reached, by address. From another network, a node's own addresses may not work.
    met: BTreeMap<SocketAddr, NodeId>,
    /// True if the cache may lack some of `members`.
    has_news: bool,
    timeout: Duration,
    /// Number of failed queries since the last response or the last change of the timeout.
    failed: usize,
}

/// A node that can be queried.
#[derive(Debug, Clone)]
pub struct KnownNode {
    /// The node's zone, which the round needs.
    pub peer: Peer,
    doors: Vec<SocketAddr>,
}

impl Nodes {
    /// Creates an empty list of nodes that are identified by this rule.
    pub(crate) fn with_trust(trust: Trust) -> Self {
        Self {
            trust,
            members: None,
            seen: BTreeMap::new(),
            met: BTreeMap::new(),
            has_news: false,
            timeout: TIMEOUT,
            failed: 0,
        }
    }

    /// Returns all nodes that can be queried: members, and `configured` addresses that belong to none of them.
    pub fn known(&mut self, configured: &[Candidate]) -> Vec<KnownNode> {
        if self.members.is_none() {
            self.discover(&configured[..configured.len().min(MAX_CONCURRENT)]);
        }
        self.listed(configured)
    }

    /// Like [`Nodes::known`], but also finds the mesh through the cache's reserve, and keeps the cache current. This service
    /// can run for longer than any configured node.
    pub(super) fn known_with(&mut self, configured: &[Candidate], cache: &AddressCache) -> Vec<KnownNode> {
        if self.members.is_none() {
            let reserve = cache.reserve();
            let tried = [configured, &reserve].map(|nodes| &nodes[..nodes.len().min(MAX_CONCURRENT)]);
            self.discover(&tried.concat());
        }
        if let Some((_, members)) = &self.members
            && std::mem::take(&mut self.has_news)
        {
            cache.learn(members, configured);
        }
        self.listed(configured)
    }

    fn listed(&self, configured: &[Candidate]) -> Vec<KnownNode> {
        let members = self.seen.iter().map(|(node, (zone, doors))| {
            let met = self.met.iter().filter(|(_, other)| *other == node).map(|(address, _)| *address);
            let mut all: Vec<SocketAddr> = met.collect();
            all.extend(doors.iter().filter(|door| !self.met.contains_key(door)));
            all.truncate(MAX_ADDRESSES_PER_NODE);
            KnownNode { peer: Peer { zone: Some(zone.clone()) }, doors: all }
        });
        let is_member = |address: &SocketAddr| {
            self.met.contains_key(address) || self.seen.values().any(|(_, doors)| doors.contains(address))
        };
        let others = configured.iter().filter(|candidate| !is_member(&candidate.address));
        let others = others.map(|other| KnownNode { peer: Peer { zone: None }, doors: vec![other.address] });
        members.chain(others).collect()
    }

    /// Gets the membership from any node. One is enough, because the membership is signed.
    fn discover(&mut self, nodes: &[Candidate]) {
        let (trust, timeout) = (&self.trust, self.timeout);
        let shown = thread::scope(|scope| {
            let connect = |address| {
                let client = Client::connect(address, trust, timeout).ok()?;
                Some((address, client.node(), client.members()?.clone()))
            };
            let asked: Vec<_> = nodes.iter().map(|candidate| candidate.address).collect();
            let asked: Vec<_> = asked.into_iter().map(|address| scope.spawn(move || connect(address))).collect();
            asked.into_iter().filter_map(|asked| asked.join().ok()?).collect::<Vec<_>>()
        });
        if shown.is_empty() {
            self.grow_timeout();
        }
        for (address, node, members) in shown {
            self.met.insert(address, node);
            self.learn(members);
        }
    }

    fn grow_timeout(&mut self) {
        (self.timeout, self.failed) = ((self.timeout * 2).min(MAX_TIMEOUT), 0);
    }

    fn learn(&mut self, members: Arc<Members>) {
        let places = members.nodes().map(|card| (card.node, (card.zone.clone(), members.doors(&card.node))));
        self.seen.extend(places);
        (self.members, self.has_news) = (Some((Instant::now(), members)), true);
    }

    /// Queries one node about access to `keys`, and tells it which `versions` of them are in use.
    pub fn ask(
        &mut self,
        known: &KnownNode,
        identity: &Identity,
        tenant: TenantId,
        keys: &[KeyId],
        versions: &[VersionId],
    ) -> RenewalReply {
        let mut last = RenewalReply { reply: Reply::Silent, wait: None, trouble: None };
        for door in &known.doors {
            match self.ask_at(*door, identity, tenant, keys, versions) {
                Ok((voter, renewed)) => {
                    self.failed = 0;
                    return RenewalReply { reply: Reply::Rights(voter, renewed.into()), wait: None, trouble: None };
                }
                Err(error) => {
                    let reply = match error.code() {
                        Some(Code::NotServedHere) => Reply::NotServed,
                        _ => Reply::Silent,
                    };
                    let is_told = reply != Reply::Silent;
                    self.failed = if is_told { 0 } else { self.failed + 1 };
                    // One dead node is not a reason to wait longer for the others.
                    if self.failed > self.seen.len() {
                        self.grow_timeout();
                    }
                    last = RenewalReply { reply, wait: error.retry_after(), trouble: Some(error.to_string()) };
                    if is_told {
                        break;
                    }
                }
            }
        }
        last
    }

    fn ask_at(
        &mut self,
        door: SocketAddr,
        identity: &Identity,
        tenant: TenantId,
        keys: &[KeyId],
        versions: &[VersionId],
    ) -> Result<(Voter, Renewed), ClientError> {
        let client = self.connect(door)?;
        self.met.insert(door, client.node());
        let card = client.members().and_then(|members| members.node(&client.node()));
        let voter = Voter { node: client.node(), zone: card.map(|card| card.zone.clone()) };
        let mut session = client.open_session(identity, tenant)?;
        Ok((voter, session.post_json(&RenewQuery::path(versions), &Renew { tenant, keys: keys.to_vec() })?))
    }

    fn connect(&mut self, door: SocketAddr) -> Result<Client, ClientError> {
        if let Some((read, members)) = &self.members
            && read.elapsed() < MEMBERSHIP_LIFETIME
        {
            match Client::connect(door, &Trust::Members(members.clone()), self.timeout) {
                // The node may have been admitted since.
                Err(ClientError::NotAMember { .. }) => {}
                connected => return connected,
            }
        }
        let client = Client::connect(door, &self.trust, self.timeout)?;
        if let Some(members) = client.members() {
            self.learn(members.clone());
        }
        Ok(client)
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::right::{AccessStatus, AccessTerms};

    use super::*;
    use crate::fake::{self, FakeNode, identity, tenant};

    #[test]
    fn waits_longer_while_no_node_responds_in_time() {
        let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a")]);
        let late = Duration::from_millis(200);
        let slow = FakeNode::start(&identity(1), move |talk, call, body| {
            thread::sleep(late);
            match call {
                "POST /v1/renew" => fake::Reply::error(Code::NotServedHere),
                _ => talk.honest(call, body, &statements),
            }
        });
        let configured = [Candidate { address: slow.address, zone: None }];
        let mut nodes = Nodes { timeout: late / 2, ..Nodes::with_trust(Trust::Mesh(mesh)) };
        let mut renew = || {
            let known = nodes.known(&configured);
            nodes.ask(&known[0], &identity(5), tenant(), &[KeyId::from_bytes([3; 32])], &[]).reply
        };
        assert!((0..20).any(|_| renew() != Reply::Silent));
    }

    #[test]
    fn finds_the_mesh_through_the_reserve_and_stores_its_members() {
        let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a"), (&identity(2), "aws/b")]);
        let (node, folder) = (FakeNode::honest(&identity(2), &statements), tempfile::tempdir().expect("a folder"));
        let cached = format!("{mesh}\nreserve {} aws/b {}\n", identity(2).principal(), node.address);
        std::fs::write(folder.path().join("agent.nodes"), cached).expect("written");
        let cache = AddressCache::beside(&folder.path().join("agent.key"), mesh);
        let gone = [Candidate { address: fake::closed_address(), zone: None }];
        let known = Nodes { timeout: MAX_TIMEOUT, ..Nodes::with_trust(Trust::Mesh(mesh)) }.known_with(&gone, &cache);
        assert!(known.iter().any(|known| known.doors.contains(&node.address)), "{known:?}");
        assert_eq!(cache.reserve().len(), 2);
    }

    #[test]
    fn queries_each_node_once_at_the_address_where_it_was_reached() {
        let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a"), (&identity(2), "aws/b")]);
        let key = KeyId::from_bytes([3; 32]);
        let shown = statements.clone();
        let current = FakeNode::start(&identity(1), move |talk, call, body| match call {
            "POST /v1/renew" => {
                let asked: Renew = serde_json::from_slice(body).expect("a renewal");
                fake::Reply::ok(&Renewed::from(vec![AccessStatus::Holds(AccessTerms::default()); asked.keys.len()]))
            }
            _ => talk.honest(call, body, &shown),
        });
        let useless = FakeNode::honest(&identity(2), &statements);
        let configured = [&current, &useless].map(|node| Candidate { address: node.address, zone: None });
        let mut nodes = Nodes::with_trust(Trust::Mesh(mesh));
        let known = nodes.known(&configured);
        let zones: Vec<_> = known.iter().map(|known| known.peer.zone.as_deref()).collect();
        assert_eq!(zones.len(), 2, "{known:?}");
        assert!(zones.contains(&Some("aws/a")) && zones.contains(&Some("aws/b")), "{zones:?}");
        for known in &known {
            let heard = nodes.ask(known, &identity(5), tenant(), &[key], &[]);
            match known.peer.zone.as_deref() {
                Some("aws/a") => {
                    let voter = Voter { node: current.node, zone: Some("aws/a".to_owned()) };
                    assert_eq!(heard.reply, Reply::Rights(voter, vec![AccessStatus::Holds(AccessTerms::default())]));
                }
                _ => assert_eq!(heard.reply, Reply::Silent, "{:?}", heard.trouble),
            }
        }
    }
}
