//! Caches the nodes' current addresses in a file next to the agent's key.
//!
//! Nodes move, but configurations in images do not change. Every node that is reached sends the addresses of the
//! others, and the agent stores them. Members that are not in its configuration are a *reserve*, because they may not serve
//! its tenant. If the file is missing or cannot be written, the agent uses the configured addresses. The file need not be
//! trusted, because every node proves its key. It also names the nearest address, so that a boot need not connect to all nodes.
//!
//! Another file next to it ([`RosterFile`]) decides which keys these are. The initramfs does not contain that one, so that
//! a machine starts even if all nodes were replaced since its image was made.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use keymesh_client::atomic_file::AtomicFile;
use keymesh_client::names::{Candidate, NodeName};
use keymesh_client::roster_file::RosterFile;
use keymesh_wire::ids::{MeshId, NodeId};
use keymesh_wire::membership::Members;

/// Maximum number of cached nodes of each kind.
const MAX_NODES: usize = 16;

/// The start of a line with a node of the reserve. Earlier versions skip such lines.
const RESERVE: &str = "reserve ";

/// The start of the line with the nearest address.
const NEAREST: &str = "nearest ";

const MAX_BYTES: u64 = 16 * 1024;

/// The cache file of one mesh.
#[derive(Debug, Clone)]
pub struct AddressCache {
    path: PathBuf,
    mesh: MeshId,
    names: Vec<NodeName>,
}

/// Each node's zone and HTTPS addresses.
type Nodes = BTreeMap<NodeId, (String, Vec<SocketAddr>)>;

#[derive(Debug, Default, PartialEq, Eq)]
struct Cached {
    configured: Nodes,
    reserve: Nodes,
    nearest: Option<SocketAddr>,
}

impl AddressCache {
    /// Returns the cache next to the agent's key file at `identity`.
    pub fn beside(identity: &Path, mesh: MeshId) -> Self {
        Self { path: identity.with_extension("nodes"), mesh, names: Vec::new() }
    }

    /// Returns the file in which the agent remembers the voters of the mesh.
    #[doc(hidden)]
    pub fn roster_file(&self) -> RosterFile {
        RosterFile::new(self.path.with_extension("roster"), self.mesh)
    }

    /// Adds host names of nodes. They are not written to the file.
    #[must_use]
    #[doc(hidden)]
    pub fn with_names(self, names: Vec<NodeName>) -> Self {
        Self { names, ..self }
    }

    /// Returns the host names of nodes.
    #[doc(hidden)]
    pub fn names(&self) -> &[NodeName] {
        &self.names
    }

    /// Returns the cached addresses of the configured nodes, or none if there is no usable file.
    #[doc(hidden)]
    pub fn candidates(&self) -> Vec<Candidate> {
        candidates_of(self.read().configured)
    }

    /// Returns the cached addresses of the other members.
    #[doc(hidden)]
    pub fn reserve(&self) -> Vec<Candidate> {
        candidates_of(self.read().reserve)
    }

    /// Returns the address that was nearest in earlier requests.
    pub(crate) fn nearest(&self) -> Option<SocketAddr> {
        self.read().nearest
    }

    /// Stores the nearest address. Like [`AddressCache::learn`], it ignores errors.
    pub(crate) fn set_nearest(&self, address: SocketAddr) {
        let _ = self.write(&Cached { nearest: Some(address), ..self.read() });
    }

    fn read(&self) -> Cached {
        let mut text = String::new();
        let read = File::open(&self.path).and_then(|file| file.take(MAX_BYTES).read_to_string(&mut text));
        let mut lines = text.lines().filter(|line| !line.starts_with('#'));
        if read.is_err() || lines.next() != Some(&self.mesh.to_string()) {
            return Cached::default();
        }
        let node = |line: &str| {
            let mut words = line.split(' ');
            let (node, zone) = (words.next()?.parse().ok()?, words.next()?.to_owned());
            let doors: Vec<SocketAddr> = words.map_while(|door| door.parse().ok()).collect();
            (!doors.is_empty()).then_some((node, (zone, doors)))
        };
        let reserve = lines.clone().filter_map(|line| node(line.strip_prefix(RESERVE)?)).take(MAX_NODES).collect();
        let nearest = lines.clone().find_map(|line| line.strip_prefix(NEAREST)?.parse().ok());
        Cached { configured: lines.filter_map(node).take(MAX_NODES).collect(), reserve, nearest }
    }

    /// Stores the addresses of the members. A node counts as configured once it had a `configured` address.
    #[doc(hidden)]
    pub fn learn(&self, members: &Members, configured: &[Candidate]) {
        let before = self.read();
        let mut now = Cached { nearest: before.nearest, ..Cached::default() };
        for card in members.nodes() {
            let doors = members.doors(&card.node);
            let is_configured = configured.iter().any(|candidate| doors.contains(&candidate.address));
            let has_gap = card.zone.is_empty() || card.zone.contains(char::is_whitespace);
            let is_configured = is_configured || before.configured.contains_key(&card.node);
            let nodes = if is_configured { &mut now.configured } else { &mut now.reserve };
            if !has_gap && !doors.is_empty() && nodes.len() < MAX_NODES {
                // If a node has moved, its card's old addresses are either in the configuration or useless.
                let moved = members.moved().find(|record| record.node == card.node);
                nodes.insert(card.node, (card.zone.clone(), moved.map_or(doors, |record| record.door_addresses())));
            }
        }
        if now != before && !(now.configured.is_empty() && now.reserve.is_empty()) {
            // Ignore errors, because the file system may be read-only, as during boot.
            let _ = self.write(&now);
        }
    }

    fn write(&self, cached: &Cached) -> io::Result<()> {
        let mut text =
            format!("# Where the nodes were last. Written by keymesh-agent; may be removed.\n{}\n", self.mesh);
        for (kind, nodes) in [("", &cached.configured), (RESERVE, &cached.reserve)] {
            for (node, (zone, doors)) in nodes {
                let doors: Vec<String> = doors.iter().map(ToString::to_string).collect();
                text.push_str(&format!("{kind}{node} {zone} {}\n", doors.join(" ")));
            }
        }
        text.extend(cached.nearest.map(|address| format!("{NEAREST}{address}\n")));
        AtomicFile::ordinary(&self.path, text.as_bytes())?.replace()
    }
}

fn candidates_of(nodes: Nodes) -> Vec<Candidate> {
    let candidates = nodes.into_values().flat_map(|(zone, doors)| {
        doors.into_iter().map(move |address| Candidate { address, zone: Some(zone.clone()) })
    });
    candidates.collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn nodes() -> Cached {
        let doors = vec!["127.0.0.1:1".parse().expect("an address"), "[::1]:2".parse().expect("an address")];
        let node = |number| {
            Nodes::from([(NodeId::from_bytes([number; 32]), ("aws/eu-west-1a".to_owned(), Vec::clone(&doors)))])
        };
        Cached { configured: node(3), reserve: node(4), nearest: Some(doors[1]) }
    }

    #[test]
    fn reads_cached_addresses_only_for_the_same_mesh() {
        let folder = tempfile::tempdir().expect("a folder");
        let key = folder.path().join("agent.key");
        let memory = AddressCache::beside(&key, MeshId::from_bytes([1; 32]));
        assert!(memory.candidates().is_empty());
        memory.write(&nodes()).expect("written");
        assert_eq!(memory.read(), nodes());
        assert_eq!(memory.candidates().len(), 2);
        assert!(AddressCache::beside(&key, MeshId::from_bytes([2; 32])).read() == Cached::default());
    }

    #[test]
    fn ignores_damaged_and_unwritable_files() {
        let folder = tempfile::tempdir().expect("a folder");
        let mesh = MeshId::from_bytes([1; 32]);
        let memory = AddressCache::beside(&folder.path().join("agent.key"), mesh);
        fs::write(&memory.path, format!("{mesh}\nnonsense\n\u{0}")).expect("written");
        assert!(memory.candidates().is_empty());
        fs::write(&memory.path, [0xff, 0xfe, 0, 1]).expect("written");
        assert!(memory.candidates().is_empty());
        let nowhere = AddressCache::beside(&folder.path().join("none/agent.key"), mesh);
        assert!(nowhere.write(&nodes()).is_err());
    }
}
