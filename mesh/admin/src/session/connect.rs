//! Queries to nodes. Documents arrive as signed statements and are folded here, so that no single node is trusted (I2).
//!
//! Guarantees:
//!
//! - A document has the requested id; all its signatures are verified, and no statement lacks a parent.
//! - A node that returns an invalid document is named and skipped. A tenant is read from at least two nodes if they answer,
//!   because one can show an old state, and from all if these two contradict the [admins known here](super::known_admins).
//! - Each connection is pinned to a node's key, or to the mesh's signed membership.
//! - Where an admin decides by the result, the command queries all nodes and merges their statements. This makes it
//!   unlikely that a node can withhold one, and [`FetchedDocument::doors`] shows which nodes answered.
//!
//! Not here: the meaning of a document (`keymesh_mesh::state`), and delivery to every node, because gossip forwards
//! what one node accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use keymesh_advisor::proposal::list::Proposal;
use keymesh_client::client::{Client, Session, Trust};
use keymesh_client::error::ClientError;
use keymesh_client::mutant::{self, Mutant};
use keymesh_client::roster_file::RosterFile;
use keymesh_entries::status::NodeStatus;
use keymesh_mesh::state::departures::Standing;
use keymesh_mesh::state::{Document, MeshState, TenantState};
use keymesh_wire::api::{Addresses, Status, Submit, Submitted};
use keymesh_wire::body::{Body, NodeCard};
use keymesh_wire::entries::StatementPage;
use keymesh_wire::error::Code;
use keymesh_wire::ids::{DocumentId, MeshId, NodeId, StatementId, TenantId};
use keymesh_wire::sign::Signer;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

use super::env::{Door, Env};
use super::folding::{Answers, fold};
use super::vouching::nodes_to_vouch;
use super::{batches, known_admins, tenant_lookup};
use crate::error::{AdminError, ErrorKind, without_address};
use crate::warning::WarningKind;

/// Time for which a command sends the same statements again if a node accepts no more for now.
const THROTTLED_TIMEOUT: Duration = Duration::from_secs(60);
/// Time between two tries.
const THROTTLED_PAUSE: Duration = Duration::from_secs(1);
/// Time after which the next node gets statements that one node refused as a conflict.
const CONFLICT_PAUSE: Duration = Duration::from_secs(1);

/// A document as fetched from nodes.
#[derive(Debug, Clone)]
pub struct FetchedDocument {
    /// The document, folded here.
    pub document: Document,
    /// The doors that returned it, in the order of the queries.
    pub doors: Vec<Door>,
    /// The errors of the other doors.
    pub failed: Arc<[ClientError]>,
    /// The statements that each door returned, to compute what it lacks.
    shown: BTreeMap<SocketAddr, BTreeSet<StatementId>>,
}

impl FetchedDocument {
    /// Returns a document that came from no node.
    #[cfg(test)]
    pub fn unread(document: Document) -> Self {
        Self { document, doors: Vec::new(), failed: Arc::default(), shown: BTreeMap::new() }
    }

    /// Returns the statements that a door did not return, parents first. For a door that was not queried, these are
    /// all.
    pub fn lacking(&self, door: &Door) -> Vec<Vec<u8>> {
        let returned = self.shown.get(&door.address);
        let lacks = |id: &StatementId| returned.is_none_or(|returned| !returned.contains(id));
        let entries = self.document.graph().entries().iter().map(|entry| &entry.statement);
        entries.filter(|statement| lacks(&statement.id())).map(|statement| statement.bytes().to_vec()).collect()
    }

    /// Returns the statements that some door did not show, parents first.
    pub(crate) fn not_everywhere(&self) -> impl Iterator<Item = &CheckedStatement> {
        let all = self.document.graph().entries().iter().map(|entry| &entry.statement);
        all.filter(|statement| self.shown.values().any(|shown| !shown.contains(&statement.id())))
    }

    /// Returns true if a door showed this statement.
    pub(crate) fn has_shown(&self, door: &Door, statement: &StatementId) -> bool {
        self.shown.get(&door.address).is_some_and(|shown| shown.contains(statement))
    }

    /// Returns true if no door showed all that the others showed.
    pub(crate) fn is_split(&self) -> bool {
        let most = self.shown.values().max_by_key(|shown| shown.len());
        most.is_some_and(|most| self.shown.values().any(|other| !other.is_subset(most)))
    }

    /// Returns true if some statement was shown by none of these doors.
    fn has_more_than(&self, doors: &[Door]) -> bool {
        let shown: Vec<_> = doors.iter().filter_map(|door| self.shown.get(&door.address)).collect();
        self.document.graph().ids().any(|id| shown.iter().all(|shown| !shown.contains(&id)))
    }

    /// Returns the doors that returned a tenant and whose nodes still serve it. A context can also have former nodes.
    fn serving_doors(&self, env: &Env) -> Vec<Door> {
        serving_doors(env, &self.doors, &self.document.state().serving_nodes())
    }

    /// Returns the number of different nodes that returned the document. A door without a pinned key counts as one.
    fn nodes(&self) -> usize {
        self.doors.iter().map(|door| door.node.ok_or(door.address)).collect::<BTreeSet<_>>().len()
    }

    /// Returns an error if only one node of a tenant returned it, although it has others and the user did not choose that node. An
    /// old state could make the command seal a key to a generation or root that former nodes know. Also returns one for a
    /// [doubted](known_admins) document.
    pub(crate) fn ensure_confirmed(&self, env: &Env) -> Result<(), AdminError> {
        known_admins::ensure_undoubted(env, &self.document.id().into())?;
        let Some((only, what)) = self.only_source(env) else { return Ok(()) };
        let hint = format!("start a second node, or rely on this one with --node {}", only.address);
        Err(AdminError::new(ErrorKind::Disagree, what).hint(hint))
    }

    /// Returns the only door that showed a tenant with several nodes, and a sentence about it, unless the user chose that door.
    fn only_source(&self, env: &Env) -> Option<(&Door, String)> {
        let ([only], false) = (&self.doors[..], env.has_node_flag()) else { return None };
        // The one node could hide the tenant's other nodes, but not that doors are silent.
        if self.failed.iter().all(|error| matches!(error.code(), Some(Code::NotServedHere | Code::Refused))) {
            return None;
        }
        let tenant = &self.tenant().name;
        Some((only, format!("only {} shows tenant {tenant}, and one node can hide recent changes", only.name)))
    }

    pub fn tenant(&self) -> &TenantState {
        match self.document.tenant() {
            Some(state) => state,
            None => unreachable!("fetched as a tenant's document and checked to be one"),
        }
    }

    pub fn mesh(&self) -> &MeshState {
        match self.document.mesh() {
            Some(state) => state,
            None => unreachable!("fetched as the mesh's document and checked to be it"),
        }
    }
}

/// Returns the doors whose nodes are among the `placed` ones and in the mesh, and those without a pinned key.
pub(crate) fn serving_doors(env: &Env, doors: &[Door], placed: &BTreeSet<NodeId>) -> Vec<Door> {
    let is_member = |node: &NodeId| env.mesh_state().is_none_or(|mesh| mesh.nodes.contains_key(node));
    let serves = |door: &&Door| door.node.is_none_or(|node| placed.contains(&node) && is_member(&node));
    doors.iter().filter(serves).cloned().collect()
}

/// More statements than any document has. The limit ends a download that a node would continue indefinitely.
const MAX_STATEMENTS: usize = 16 * 1024 * 1024;
/// The same limit for their size.
const MAX_DOCUMENT_BYTES: u64 = 4 << 30;

/// Minimum size of the statements on a page that is not the last; nodes send 4 MiB. With one statement on each page, a node
/// could keep a command busy for days.
const MIN_PAGE_BYTES: usize = 1024 * 1024;

/// Time to connect, unless `--timeout` shows that the network is slow. It is shorter than the time for responses, because
/// a working connection is established quickly and one unreachable zone should not delay the command.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the time to connect for a given time for responses.
fn connect_timeout(response: Duration) -> Duration {
    response.min(CONNECT_TIMEOUT.max(response * 2 / 5))
}

/// Returns the rule for a node whose key is not in the context. The voters of the mesh are remembered next to the
/// context, so that former founders cannot show false nodes.
pub fn trust(env: &Env, mesh: MeshId) -> Trust {
    let Ok(context) = env.context_path() else { return Trust::Mesh(mesh) };
    let file = RosterFile::new(context.with_extension("roster"), mesh);
    Trust::Remembered(file.with_known_nodes(env.doors().len()))
}

/// Connects to a node's door.
pub fn open(env: &Env, door: &Door, mesh: MeshId) -> Result<Client, ClientError> {
    let connected = open_within(env, door, mesh, connect_timeout(env.timeout()));
    if !env.was_silent(door.address) {
        env.addresses.note(door.address, connected.is_ok());
    }
    if matches!(connected, Err(ClientError::Timeout { .. })) {
        env.note_silent(door.address);
    }
    let mut client = connected?;
    client.set_timeout(env.timeout());
    client.report_timeouts_to(env.silent.clone());
    Ok(client)
}

/// Connects with another time limit, also for responses. A node that is slower does not count as failed.
pub(crate) fn open_within(env: &Env, door: &Door, mesh: MeshId, within: Duration) -> Result<Client, ClientError> {
    let trust = door.node.map_or_else(|| trust(env, mesh), Trust::Pinned);
    if env.silent_doors().take_probe(&door.address, env.platform.instant()) {
        probe(env, door.address, trust.clone(), mesh);
    }
    if env.was_silent(door.address) {
        return Err(ClientError::Timeout { address: door.address, doing: "connecting", within });
    }
    Client::connect_on(&env.platform, door.address, &trust, within)
}

/// Finds out in the background whether a silent door answers again. The query needs the node's core, which waits for its disk.
fn probe(env: &Env, address: SocketAddr, trust: Trust, mesh: MeshId) {
    if !env.platform.has_threads() {
        return env.silent_doors().forget(&address);
    }
    let (platform, silent, within) = (env.platform.clone(), env.silent.clone(), env.timeout());
    let document = DocumentId::from(mesh);
    let path = format!("/v1/documents/{document}/statements/{}", StatementId::from(document));
    // Without a thread, the door stays silent until the next probe.
    let _ = env.platform.spawn(move || {
        let answer =
            Client::connect_on(&platform, address, &trust, within).and_then(|mut client| client.get_text(&path));
        if !matches!(answer, Err(ClientError::Timeout { .. })) {
            silent.lock().unwrap_or_else(PoisonError::into_inner).forget(&address);
        }
    });
}

/// Connects and opens a session in which to read a tenant. The key signs only the first one at each node.
pub fn open_session(
    env: &Env,
    door: &Door,
    mesh: MeshId,
    signer: &dyn Signer,
    tenant: TenantId,
) -> Result<Session, ClientError> {
    env.passes.open_session(|| open(env, door, mesh), signer, tenant)
}

/// Calls `ask` for all doors in parallel, and returns the results in the order of the doors.
pub(crate) fn query_all<T: Send>(
    env: &Env,
    doors: &[Door],
    ask: impl Fn(&Door) -> Result<T, ClientError> + Sync,
) -> Vec<(Door, Result<T, ClientError>)> {
    env.platform.map_all(doors, |door| (door.clone(), ask(door)))
}

/// Reads all statements of a document in pages.
pub(crate) fn read_statements(client: &mut Client, document: DocumentId) -> Result<Vec<Vec<u8>>, ClientError> {
    let path = format!("/v1/documents/{document}");
    let (mut all, mut bytes) = (Vec::new(), 0);
    loop {
        let StatementPage { mut statements, next } =
            client.get_json(&format!("{path}/statements?after={}", all.len()))?;
        let page_bytes: usize = statements.iter().map(Vec::len).sum();
        bytes += page_bytes as u64;
        all.append(&mut statements);
        if next.is_none() {
            return Ok(all);
        }
        if page_bytes < MIN_PAGE_BYTES && !mutant::is(Mutant::StatementPagesNotLimited) {
            let what = format!("it announces more statements of {document} after a page that is not full");
            return Err(ClientError::Useless { address: client.address(), what, passing: false });
        }
        if all.len() > MAX_STATEMENTS || bytes > MAX_DOCUMENT_BYTES {
            let what =
                format!("{document} has more than {MAX_STATEMENTS} statements or {} GiB", MAX_DOCUMENT_BYTES >> 30);
            return Err(ClientError::Malformed { address: client.address(), what });
        }
    }
}

/// Reads documents, with or without a user's key.
pub struct Reader<'e> {
    env: &'e Env,
    mesh: MeshId,
    signer: Option<Arc<dyn Signer>>,
}

impl<'e> Reader<'e> {
    /// Returns a reader for the mesh's document, which needs no key.
    pub(crate) fn anonymous(env: &'e Env) -> Result<Self, AdminError> {
        Ok(Self { env, mesh: env.mesh()?, signer: None })
    }

    /// Returns a reader that signs in with the user's key.
    pub(crate) fn signed_in(env: &'e Env) -> Result<Self, AdminError> {
        Ok(Self { env, mesh: env.mesh()?, signer: Some(env.signer()?) })
    }

    /// Returns the nodes whose keys are in the context.
    fn nodes(&self) -> Vec<NodeId> {
        self.env.context.nodes.iter().map(|node| node.node).collect()
    }

    fn ask(&self, door: &Door, document: DocumentId) -> Result<Vec<Vec<u8>>, ClientError> {
        match &self.signer {
            Some(signer) if document != self.mesh.into() => read_statements(
                open_session(self.env, door, self.mesh, &**signer, document.into())?.client_mut(),
                document,
            ),
            _ => {
                let mut client = open(self.env, door, self.mesh)?;
                let returned = read_statements(&mut client, document)?;
                if let Ok(Addresses { records }) = client.post_json("/v1/addresses", &Addresses::default()) {
                    self.env.addresses.learn(self.mesh, &records);
                }
                Ok(returned)
            }
        }
    }

    /// Returns the document merged from the first two doors or, if one of them fails, from all.
    pub(crate) fn two(&self, doors: &[Door], document: DocumentId, what: &str) -> Result<FetchedDocument, AdminError> {
        let (first, others) = doors.split_at(doors.len().min(2));
        match self.all(first, document, what) {
            Ok(fetched) if fetched.nodes() >= 2 => Ok(fetched),
            fetched if others.is_empty() => fetched,
            _ => self.all(doors, document, what),
        }
    }

    /// Returns the document merged from all doors.
    pub fn all(&self, doors: &[Door], document: DocumentId, what: &str) -> Result<FetchedDocument, AdminError> {
        let (mut from, mut answers, mut errors) = (Vec::new(), Vec::new(), Vec::new());
        for (door, answer) in query_all(self.env, doors, |door| self.ask(door, document)) {
            match answer {
                Ok(statements) => {
                    from.push(door);
                    answers.push(statements);
                }
                Err(error) => errors.push(error),
            }
        }
        let mut verified = Answers::verify(document, &answers, &self.env.valid_envelopes);
        drop(answers);
        let invalid = |what: &str| format!("returned an invalid copy of {document}: {what}");
        let failure = |address: SocketAddr, what: &str| {
            AdminError::new(ErrorKind::FalseDocument, format!("{address} {}", invalid(what)))
                .hint("use another node (--node IP:PORT)")
        };
        let (mut doors, mut shown, count) = (Vec::new(), BTreeMap::new(), from.len());
        for (index, door) in from.into_iter().enumerate() {
            match verified.accept(index) {
                Ok(ids) => {
                    shown.insert(door.address, ids);
                    doors.push(door);
                }
                Err(what) if (doors.is_empty() && index + 1 == count) || mutant::is(Mutant::InvalidDocumentEnds) => {
                    return Err(failure(door.address, &what));
                }
                Err(what) => {
                    let (Door { address, name, .. }, what) = (door, invalid(&what));
                    let warning = format!("{name} {what}; continuing without it. Tell an operator");
                    self.env.warn(WarningKind::FalseDocument, warning);
                    errors.push(ClientError::Useless { address, what, passing: false });
                }
            }
        }
        if let Some(first) = doors.first() {
            let document = verified.fold(&self.nodes()).map_err(|what| failure(first.address, &what))?;
            return Ok(FetchedDocument { document, doors, failed: errors.into(), shown });
        }
        Err(AdminError::no_node_succeeded(format!("no node showed {what}"), errors))
    }
}

/// Fetches the mesh's document from these doors and merges it. Use [`Env::mesh_document`] unless it has to be newer, or from
/// other nodes.
pub(crate) fn read_mesh(env: &Env, doors: &[Door]) -> Result<FetchedDocument, AdminError> {
    let reader = Reader::anonymous(env)?;
    let fetched = reader.all(doors, reader.mesh.into(), "the mesh's document")?;
    match fetched.document.mesh() {
        Some(mesh) => {
            env.addresses.compare(mesh.nodes.values());
            Ok(fetched)
        }
        None => Err(AdminError::usage(format!("{} is the id of a tenant, not of a mesh", reader.mesh))),
    }
}

/// Returns the doors in the context, of admitted nodes, and of nodes with a pending admission. With `--node`, returns
/// only the named ones.
pub(crate) fn all_doors(env: &Env, mesh: &Document) -> Vec<Door> {
    if env.has_node_flag() { env.doors() } else { every_door(env, mesh) }
}

/// Like [`all_doors`], but includes all nodes even with `--node`.
pub(crate) fn every_door(env: &Env, mesh: &Document) -> Vec<Door> {
    let mut doors = env.doors();
    for card in expected_nodes(mesh) {
        // A second address works only from some networks, and a node that is down would count twice.
        if let Some(&address) = env.addresses.doors(card).first() {
            let is_known = |door: &Door| {
                let is_its_own = door.node == Some(card.node) && !env.addresses.has_failed(door.address);
                door.address == address || is_its_own
            };
            if !doors.iter().any(is_known) {
                doors.push(Door { address, node: Some(card.node), name: card.name.clone() });
            }
        }
    }
    doors
}

/// Returns the nodes of the mesh, and those with a pending admission.
pub fn expected_nodes(mesh: &Document) -> Vec<&NodeCard> {
    let admitted = mesh.mesh().into_iter().flat_map(|state| state.nodes.values());
    let waiting = Proposal::all_decisions(mesh).filter_map(|(_, decision)| match decision {
        Body::AdmitNode(card) if mesh.standing(&card.node) != Standing::Removed => Some(card),
        _ => None,
    });
    admitted.chain(waiting).collect()
}

/// Returns the card with which an operator proposed to admit a node. The node itself returns the mesh's document, in
/// which only an operator can propose it. The first nodes of a mesh with several operators are in this state until a
/// second operator endorses them.
pub fn proposed_card(env: &Env, address: SocketAddr, node: NodeId) -> Option<NodeCard> {
    let mesh = env.mesh().ok()?;
    let mut client = Client::connect_on(&env.platform, address, &Trust::Pinned(node), env.timeout()).ok()?;
    let document = fold(mesh.into(), &read_statements(&mut client, mesh.into()).ok()?, &[]).ok()?;
    expected_nodes(&document).into_iter().find(|card| card.node == node).cloned()
}

/// Returns the doors on a node's card, pinned to its key.
pub(crate) fn doors_of(card: &NodeCard) -> impl Iterator<Item = Door> {
    let addresses = card.door.iter().filter_map(|address| address.parse().ok());
    addresses.map(|address| Door { address, node: Some(card.node), name: card.name.clone() })
}

/// A tenant's document, and the doors of nodes that may hold it.
#[derive(Debug)]
pub struct FetchedTenant {
    pub held: FetchedDocument,
    /// Doors that may hold it, starting with those that returned it.
    pub doors: Vec<Door>,
}

/// The nodes to read a document from or to send statements to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeSelection {
    /// The first node that succeeds. Documents are read from two.
    First,
    /// All nodes.
    All,
}

/// Fetches the document of the tenant `named`, or of that in the flag or context.
pub fn tenant_document(env: &Env, named: Option<&str>, targets: NodeSelection) -> Result<FetchedTenant, AdminError> {
    let reader = Reader::signed_in(env)?;
    let tenant = tenant_lookup::tenant_id(env, named)?;
    let mut doors = env.doors();
    let name = env.context.tenants.iter().find_map(|(name, id)| (*id == tenant).then_some(name));
    let name = name.map_or_else(|| tenant.to_string(), |name| format!("{name} ({tenant})"));
    let what = format!("the document of {name} to this key");
    let read = |doors: &[Door]| match targets {
        NodeSelection::First => reader.two(doors, tenant.into(), &what),
        NodeSelection::All => reader.all(doors, tenant.into(), &what),
    };
    let mut fetched = read(&doors);
    // Only some nodes hold a tenant, perhaps ones that are missing in the context.
    let is_enough = |fetched: &FetchedDocument| {
        fetched.serving_doors(env).len() >= 2 && !known_admins::is_doubtful(env, &fetched.document)
    };
    if !fetched.as_ref().is_ok_and(is_enough)
        && let Ok(mesh) = env.mesh_document()
    {
        let more = all_doors(env, &mesh.document);
        let answered = fetched.as_ref().map_or(0, |fetched| fetched.doors.len() + fetched.failed.len());
        if more.len() > doors.len() || (1..more.len()).contains(&answered) {
            doors = more;
            fetched = reader.all(&doors, tenant.into(), &what);
        }
    }
    let mut fetched = fetched.map_err(|error| tenant_lookup::with_namesakes(env, named, tenant, error))?;
    // The other nodes take no statements from a former one, so nothing can build on those.
    let serving = fetched.serving_doors(env);
    if (1..fetched.doors.len()).contains(&serving.len()) && fetched.has_more_than(&serving) {
        doors.retain(|door| serving.contains(door) || !fetched.doors.contains(door));
        fetched = FetchedDocument { failed: fetched.failed, ..reader.all(&serving, tenant.into(), &what)? };
    }
    let Some(state) = fetched.document.tenant() else {
        return Err(AdminError::usage(format!("{tenant} is not the id of a tenant")));
    };
    if state.mesh != reader.mesh {
        return Err(AdminError::usage(format!(
            "tenant {} belongs to {}, not to {}",
            state.name, state.mesh, reader.mesh
        )));
    }
    if let Some(name) = named.or(env.tenant_flag()).filter(|name| !name.starts_with("ten_"))
        && state.name != name
    {
        let place = format!("the signed genesis of {tenant}, which says `{}`", state.name);
        let hint = "a node returned it under a false name; select the tenant by its id".to_owned();
        return Err(AdminError::not_found("tenant", name, place).hint(hint));
    }
    known_admins::examine(env, &fetched.document);
    if let Some((_, what)) = fetched.only_source(env) {
        env.warn(WarningKind::OneNode, what);
    }
    // Nodes on which the tenant is not placed would refuse its statements.
    let is_placed = |door: &Door| door.node.is_none_or(|node| state.nodes.contains_key(&node));
    let others: Vec<Door> = doors.into_iter().filter(|door| !fetched.doors.contains(door) && is_placed(door)).collect();
    let doors = fetched.doors.iter().cloned().chain(others).collect();
    Ok(FetchedTenant { held: fetched, doors })
}

/// Returns every door's status. If a node requires a session for it, opens one, provided that a key and a tenant are
/// known.
pub(crate) fn statuses(env: &Env, doors: &[Door], mesh: MeshId) -> Vec<(Door, Result<Status, ClientError>)> {
    let timed = timed_statuses(env, doors, mesh).into_iter();
    timed.map(|(door, answer)| (door, answer.map(|(answer, _)| answer.status))).collect()
}

/// A status, and this machine's time halfway between request and response.
pub(crate) type TimedStatus = (NodeStatus, WallTime);

/// Like [`statuses`], with the time of each response.
pub(crate) fn timed_statuses(env: &Env, doors: &[Door], mesh: MeshId) -> Vec<(Door, Result<TimedStatus, ClientError>)> {
    let signer = env.signer().ok();
    let tenant = env.tenant_offline(None).ok().flatten();
    query_all(env, doors, |door| {
        let mut client = open(env, door, mesh)?;
        match timed_status(env, &mut client) {
            Err(error) if error.code() == Some(Code::SessionRequired) => match (&signer, tenant) {
                (Some(signer), Some(tenant)) => {
                    timed_status(env, open_session(env, door, mesh, &**signer, tenant)?.client_mut())
                }
                _ => Err(error),
            },
            other => other,
        }
    })
}

fn timed_status(env: &Env, client: &mut Client) -> Result<TimedStatus, ClientError> {
    let started = env.now();
    let mut answer: NodeStatus = client.get_json("/v1/status")?;
    // Only the connection proves which node answers. Otherwise, a node could answer in the name of others.
    answer.status.node = client.node();
    Ok((answer, started.plus(Millis(env.now().0.saturating_sub(started.0) / 2))))
}

/// The nodes that accepted statements, and those that did not.
#[derive(Debug, Default)]
pub struct Delivery {
    /// Doors of nodes that have them on disk.
    pub accepted: Vec<Door>,
    /// Doors of nodes that do not, and why.
    pub failed: Vec<(Door, ClientError)>,
    /// The nodes behind the doors that accepted, according to the connections.
    pub nodes: BTreeSet<NodeId>,
}

impl Delivery {
    /// Records that a node accepted the statements at a door.
    pub fn add(&mut self, door: Door, node: NodeId) {
        self.accepted.push(door);
        self.nodes.insert(node);
    }
}

/// Delivers statements with `send`, such as [`deliver_to`]: to the first door that accepts them, or to all.
///
/// # Errors
/// If no door accepted them.
pub fn deliver(
    env: &Env,
    doors: &[Door],
    send: impl Fn(&Door) -> Result<NodeId, ClientError> + Sync,
    targets: NodeSelection,
) -> Result<Delivery, AdminError> {
    let mut delivery = Delivery::default();
    match targets {
        NodeSelection::First => {
            for door in doors {
                match send(door) {
                    Ok(node) => {
                        delivery.add(door.clone(), node);
                        break;
                    }
                    Err(error) => delivery.failed.push((door.clone(), error)),
                }
                // One node could invent a conflict. If it is real, gossip tells the next node of it during the pause.
                match delivery.failed.iter().filter(|(_, error)| error.code() == Some(Code::Ambiguous)).count() {
                    0 => {}
                    refusals if refusals >= nodes_to_vouch(doors.len()) => break,
                    _ => env.platform.sleep(CONFLICT_PAUSE),
                }
            }
        }
        NodeSelection::All => {
            for (door, answer) in query_all(env, doors, send) {
                match answer {
                    Ok(node) => delivery.add(door, node),
                    Err(error) => delivery.failed.push((door, error)),
                }
            }
        }
    }
    if delivery.accepted.is_empty() {
        let errors = delivery.failed.into_iter().map(|(_, error)| error).collect();
        return Err(AdminError::no_node_succeeded("no node accepted the statements", errors));
    }
    Ok(delivery)
}

/// Sends statements, parents first, and their ciphertexts to one door. Returns the node that accepted them.
pub(crate) fn deliver_to(
    env: &Env,
    door: &Door,
    mesh: MeshId,
    statements: &[Vec<u8>],
    blobs: &[Vec<u8>],
) -> Result<NodeId, ClientError> {
    let mut client = open(env, door, mesh)?;
    let node = client.node();
    // A node that lacks nothing gets no request, and only has to accept the connection.
    let batches = batches::pack(statements, blobs);
    // A node accepts many statements of one author only as fast as blocks make room for them.
    let until = env.platform.instant() + THROTTLED_TIMEOUT;
    let mut post = |batch: &Submit| loop {
        match client.post_json("/v1/statements", batch).map(|_: Submitted| ()) {
            Err(error) if error.code() == Some(Code::Throttled) && env.platform.instant() < until => {
                env.platform.sleep(THROTTLED_PAUSE);
                client = open(env, &Door { node: Some(node), ..door.clone() }, mesh)?;
            }
            answer => break answer,
        }
    };
    let mut answer = Ok(());
    for batch in &batches {
        answer = post(batch);
        if answer.as_ref().is_err_and(|error: &ClientError| error.code() != Some(Code::NotServedHere)) {
            return answer.map(|()| node);
        }
    }
    // A node that is new to a tenant accepts a document sent in several parts only when the last part arrives
    // again.
    match batches.as_slice() {
        [_, .., last] if answer.is_err() => post(last),
        _ => answer,
    }
    .map(|()| node)
}

/// Sends a node the whole document, although it may refuse statements that are void on all nodes.
///
/// # Errors
/// [`ClientError`] if the node does not answer, or is overloaded.
pub(crate) fn submit_again(client: &mut Client, held: &FetchedDocument) -> Result<(), ClientError> {
    let entries = held.document.graph().entries().iter();
    let statements: Vec<Vec<u8>> = entries.map(|entry| entry.statement.bytes().to_vec()).collect();
    for batch in batches::pack(&statements, &[]) {
        match client.post_json("/v1/statements", &batch).map(|_: Submitted| ()) {
            Err(error) if error.retryable() => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

/// Returns the errors of nodes that did not accept statements, by node name.
pub fn unreached(errors: &[(Door, ClientError)]) -> BTreeMap<String, String> {
    errors.iter().map(|(door, error)| (door.name.clone(), without_address(error))).collect()
}

#[cfg(test)]
mod tests;
