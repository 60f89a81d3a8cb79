//! Verifies the members of a mesh from signed statements alone.
//!
//! An agent pins only the mesh id. A node sends the genesis, whose hash is the mesh id, and the statements that
//! admitted it. This module checks that enough founders from the genesis have endorsed the admission. It evaluates less
//! than the fold in `keymesh-mesh`, which also considers later admins and suspensions. If in doubt it is strict: a
//! removal by enough founders is valid unless it is an ancestor of a later admission by enough founders.
//!
//! Later operators admit nodes, too. The voters of the mesh confirm each change of its members, so a client can follow
//! the changes from the founders' nodes on, or from the last ones that it has seen: see [`Members::follow`].

mod history;
mod memory;
mod operators;
mod roster;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use crate::addresses::{self, AddressRecord};
use crate::body::{Body, MeshGenesis, NodeCard};
use crate::ids::{MeshId, NodeId, PrincipalId, StatementId};
use crate::limits;
use crate::statement::{CheckedStatement, StatementError};
use crate::text;
use crate::time::WallTime;
pub use history::{HistoryQuery, MemberHistory};
pub use memory::OperatorMemory;
pub use operators::{ConfirmedOperators, OperatorList, restore_hash};
use roster::confirmations;
pub use roster::{ConfirmedRoster, Roster, RosterError, RosterPin, select_rosters};

/// The maximum number of statements in a membership.
pub const MEMBERSHIP_STATEMENTS: usize = 4096;
/// The maximum size of a membership response that a client accepts, in bytes.
pub const MEMBERSHIP_BYTES: usize = 8 * limits::FRAME_BYTES;

/// The reason why a membership is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    #[error("more than {MEMBERSHIP_STATEMENTS} statements")]
    TooMany,
    /// A statement is invalid by itself.
    #[error("statement {index}: {error}")]
    Statement {
        /// The position in the list.
        index: usize,
        error: StatementError,
    },
    /// No statement has the pinned mesh id.
    #[error("the statements contain no genesis of {0}")]
    NoGenesis(MeshId),
}

/// The reason why a file is not the genesis of a mesh.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GenesisError {
    #[error("{0}")]
    Unreadable(String),
    /// A statement that does not create a mesh.
    #[error("it is a {0} statement, which does not create a mesh")]
    Other(&'static str),
    /// A statement of a kind that this version does not know.
    #[error("it was written by a newer version; upgrade keymesh")]
    Newer,
}

/// Reads the signed statement in a genesis file, which may have been encoded as text for sending by mail.
///
/// # Errors
/// [`GenesisError`].
pub fn read_genesis(file: Vec<u8>) -> Result<CheckedStatement, GenesisError> {
    let envelope = text::decode_armour(file);
    let statement = CheckedStatement::from_bytes(&envelope)
        .map_err(|error| GenesisError::Unreadable(text::explain_invalid_file(&envelope, error)))?;
    match statement.body() {
        Some(Body::MeshGenesis(_)) => Ok(statement),
        Some(other) => Err(GenesisError::Other(other.kind())),
        None => Err(GenesisError::Newer),
    }
}

/// The nodes of a mesh that enough founders have admitted and too few have removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Members {
    mesh: MeshId,
    nodes: BTreeMap<NodeId, NodeCard>,
    /// Nodes that enough founders removed and did not admit again.
    removed: BTreeSet<NodeId>,
    moved: BTreeMap<NodeId, AddressRecord>,
    /// The block after which voters confirmed these members.
    block: Option<u32>,
    memory: OperatorMemory,
}

impl Members {
    /// Verifies `statements` (envelopes in any order) against the pinned mesh id.
    pub fn verify(mesh: MeshId, statements: &[Vec<u8>]) -> Result<Self, MembershipError> {
        if statements.len() > MEMBERSHIP_STATEMENTS {
            return Err(MembershipError::TooMany);
        }
        let mut checked = Vec::with_capacity(statements.len());
        for (index, bytes) in statements.iter().enumerate() {
            let statement =
                CheckedStatement::from_bytes(bytes).map_err(|error| MembershipError::Statement { index, error })?;
            if statement.document() == mesh.into() {
                checked.push(statement);
            }
        }
        // If a node was admitted several times, use the admission with the highest id, independent of the order of the
        // list.
        checked.sort_by_key(CheckedStatement::id);
        let genesis = checked
            .iter()
            .find_map(|statement| match statement.body() {
                Some(Body::MeshGenesis(genesis)) if MeshId::from(statement.id()) == mesh => Some(genesis.clone()),
                _ => None,
            })
            .ok_or(MembershipError::NoGenesis(mesh))?;
        let passed = passed(&genesis, &supporters(&genesis, &checked), &checked);
        let outdated = outdated(&checked, &passed);
        let counts = |statement: &&&CheckedStatement| !outdated.contains(&statement.id());
        let mut nodes = BTreeMap::new();
        for statement in passed.iter().filter(counts) {
            if let Some(Body::AdmitNode(card)) = statement.body() {
                nodes.insert(card.node, card.clone());
            }
        }
        let mut removed = BTreeSet::new();
        for statement in passed.iter().filter(counts) {
            if let Some(Body::RemoveNode(node)) = statement.body() {
                nodes.remove(node);
                removed.insert(*node);
            }
        }
        Ok(Self { mesh, nodes, removed, moved: BTreeMap::new(), block: None, memory: OperatorMemory::default() })
    }

    /// Adds signed records of current addresses. Records of non-members are ignored.
    pub fn with_addresses(mut self, records: &[Vec<u8>]) -> Self {
        let members = &self.nodes;
        let records = &records[..records.len().min(members.len())];
        self.moved = addresses::newest(self.mesh, records);
        self.moved.retain(|node, _| members.get(node).is_some_and(NodeCard::is_reachable));
        self
    }

    /// Returns the addresses of a member's HTTPS door: first those from its own newest record, then those from its
    /// card.
    pub fn doors(&self, node: &NodeId) -> Vec<SocketAddr> {
        let moved = self.moved.get(node).map(AddressRecord::door_addresses).unwrap_or_default();
        let card = self.nodes.get(node).into_iter().flat_map(|card| &card.door).filter_map(|door| door.parse().ok());
        let card: Vec<SocketAddr> = card.filter(|door| !moved.contains(door)).collect();
        moved.into_iter().chain(card).collect()
    }

    /// Returns the address records of members whose addresses differ from their cards.
    pub fn moved(&self) -> impl Iterator<Item = &AddressRecord> {
        self.moved.values()
    }

    pub fn mesh(&self) -> MeshId {
        self.mesh
    }

    /// Returns the number of the block after which voters confirmed these members. Returns `None` if only founders did.
    pub fn block(&self) -> Option<u32> {
        self.block
    }

    /// Returns what a client has to remember about the operators from now on.
    pub fn memory(&self) -> &OperatorMemory {
        &self.memory
    }

    /// Returns a value that is higher for newer members. A restore can return to a lower block.
    pub fn rank(&self) -> (WallTime, Option<u32>) {
        (self.memory.restored(), self.block)
    }

    /// Returns the card of a node if it is a member.
    pub fn node(&self, node: &NodeId) -> Option<&NodeCard> {
        self.nodes.get(node)
    }

    /// Returns the cards of all members.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeCard> {
        self.nodes.values()
    }
}

/// Selects the statements of a mesh that [`Members::verify`] needs: the genesis, and its founders' statements about
/// nodes. Anyone can sign admissions and endorsements, and enough of them would make a client reject the whole list.
///
/// Statements that precede a later admission of the same node are omitted. Agents of earlier versions ignore the order
/// of statements and would consider a node that was removed and admitted again as removed.
pub fn required_statements(mesh: MeshId, statements: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let checked = statements.iter().filter_map(|bytes| CheckedStatement::from_bytes(bytes).ok());
    select_required(mesh, &checked.collect::<Vec<_>>(), |_| true)
}

/// Does the same as [`required_statements`] for statements from a node's own store. `is_valid` returns false for a
/// statement whose author had no right to it, such as that of a removed founder.
pub fn required_from_own_store(
    mesh: MeshId,
    statements: &[Vec<u8>],
    is_valid: impl Fn(&StatementId) -> bool,
) -> Vec<Vec<u8>> {
    let checked = statements.iter().filter_map(|bytes| CheckedStatement::from_own_store(bytes).ok());
    select_required(mesh, &checked.collect::<Vec<_>>(), is_valid)
}

fn select_required(
    mesh: MeshId,
    checked: &[CheckedStatement],
    is_valid: impl Fn(&StatementId) -> bool,
) -> Vec<Vec<u8>> {
    let genesis = checked.iter().find_map(|statement| match statement.body() {
        Some(Body::MeshGenesis(genesis)) if MeshId::from(statement.id()) == mesh => Some(genesis),
        _ => None,
    });
    let Some(genesis) = genesis else { return Vec::new() };
    let supported = supporters(genesis, checked.iter().filter(|statement| is_valid(&statement.id())));
    let outdated = outdated(checked, &passed(genesis, &supported, checked));
    let nodes: BTreeSet<StatementId> = checked
        .iter()
        .filter(|statement| matches!(statement.body(), Some(Body::AdmitNode(_) | Body::RemoveNode(_))))
        .map(CheckedStatement::id)
        .filter(|id| supported.contains_key(id) && !outdated.contains(id))
        .collect();
    let is_required = |statement: &&CheckedStatement| match statement.body() {
        Some(Body::MeshGenesis(_)) => MeshId::from(statement.id()) == mesh,
        Some(Body::AdmitNode(_) | Body::RemoveNode(_)) => nodes.contains(&statement.id()),
        Some(Body::Endorse(target)) => {
            nodes.contains(target) && supported.get(target).is_some_and(|people| people.contains(&statement.author()))
        }
        _ => false,
    };
    checked.iter().filter(is_required).map(|statement| statement.bytes().to_vec()).collect()
}

/// Returns the admissions and removals that enough founders have endorsed.
fn passed<'s>(
    genesis: &MeshGenesis,
    supporters: &BTreeMap<StatementId, BTreeSet<PrincipalId>>,
    statements: &'s [CheckedStatement],
) -> Vec<&'s CheckedStatement> {
    let needed = usize::from(genesis.endorsements);
    let has_passed =
        |statement: &&CheckedStatement| supporters.get(&statement.id()).is_some_and(|people| people.len() >= needed);
    let about_nodes = |statement: &&CheckedStatement| about(statement).is_some();
    statements.iter().filter(about_nodes).filter(has_passed).collect()
}

/// Returns the node that a statement admits or removes.
fn about(statement: &CheckedStatement) -> Option<NodeId> {
    match statement.body()? {
        Body::AdmitNode(card) => Some(card.node),
        Body::RemoveNode(node) => Some(*node),
        _ => None,
    }
}

/// Returns the endorsed admissions and removals that are ancestors of a later endorsed admission of the same node. Only
/// links within `statements` count: if a link between the two is missing, the removal remains valid.
fn outdated(statements: &[CheckedStatement], passed: &[&CheckedStatement]) -> BTreeSet<StatementId> {
    let mut of_node: BTreeMap<NodeId, Vec<&CheckedStatement>> = BTreeMap::new();
    for statement in passed {
        of_node.entry(about(statement).unwrap_or(statement.author())).or_default().push(statement);
    }
    of_node.retain(|_, rivals| rivals.len() > 1);
    if of_node.is_empty() {
        return BTreeSet::new();
    }
    let parents: BTreeMap<StatementId, &[StatementId]> =
        statements.iter().map(|statement| (statement.id(), statement.parents())).collect();
    let mut outdated = BTreeSet::new();
    for rivals in of_node.values() {
        let ids: BTreeSet<StatementId> = rivals.iter().map(|rival| rival.id()).collect();
        for admission in rivals.iter().filter(|rival| matches!(rival.body(), Some(Body::AdmitNode(_)))) {
            let mut seen: BTreeSet<StatementId> = BTreeSet::new();
            let mut next: Vec<StatementId> = admission.parents().to_vec();
            while let Some(id) = next.pop() {
                if seen.insert(id) {
                    next.extend(parents.get(&id).copied().unwrap_or_default());
                }
            }
            outdated.extend(ids.intersection(&seen));
        }
    }
    outdated
}

fn supporters<'s>(
    genesis: &MeshGenesis,
    statements: impl IntoIterator<Item = &'s CheckedStatement>,
) -> BTreeMap<StatementId, BTreeSet<PrincipalId>> {
    let founders: BTreeSet<_> = genesis.founders.iter().map(|founder| founder.principal).collect();
    let mut supporters: BTreeMap<StatementId, BTreeSet<PrincipalId>> = BTreeMap::new();
    for statement in statements.into_iter().filter(|statement| founders.contains(&statement.author())) {
        let target = match statement.body() {
            Some(Body::AdmitNode(_) | Body::RemoveNode(_)) => statement.id(),
            Some(Body::Endorse(target)) => *target,
            _ => continue,
        };
        supporters.entry(target).or_default().insert(statement.author());
    }
    supporters
}
