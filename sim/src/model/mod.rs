//! The oracle: decides from the contents of a node's disk whether the node may or must not make a release, or whether
//! the oracle cannot tell.
//!
//! It implements the documented rules without any code of `keymesh-mesh`; it shares only the types and decoding of
//! `keymesh-wire`. It always evaluates complete sets of statements ([`statement_log`], [`rights`], [`facts`]) and
//! caches the results, without incremental updates. It covers I2 and I4; [`crate::checks`] covers everything else.
//!
//! The oracle is exact wherever rules are documented. It cannot tell for policies whose meaning it was not given
//! ([`Model::policy`]), and for statements of a newer level than this software's.

pub mod blocks;
mod certificates;
pub(crate) mod epochs;
pub mod facts;
pub(crate) mod generations;
pub(crate) mod restores;
pub mod rights;
pub mod roles;
pub(crate) mod statement_log;
pub(crate) mod succession;
mod voters;

#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_wire::body::{
    Body, ClientOperation, Credential, CustodyClass, GenerationRef, InstanceFacts, KeyState, NewClient, Scope,
    Verdict as Opinion,
};
use keymesh_wire::gateway::{GatewayRequest, GatewayTask};
use keymesh_wire::ids::{
    BlobHash, DocumentId, KeyId, KeyringId, NodeId, PrincipalId, StatementId, TenantId, VersionId,
};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use sha2::{Digest, Sha256};

use crate::node::EPOCH;
use blocks::{Settled, Trust};
use facts::Facts;
use generations::Generation;
use rights::{Memory, Rights};
use statement_log::{NoPart, Set, StatementLog};

/// Maximum number of cached sets for each document.
const REMEMBERED: usize = 256;

/// The requests to which a policy rule applies; absent fields match all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Match {
    pub zone: Option<String>,
    /// The launcher's name.
    pub launched_by: Option<String>,
    /// The number of approvals that a request needs.
    pub approvals: usize,
    /// True if only the owner of the key matches.
    pub owns: bool,
}

impl Match {
    fn fits(&self, facts: &InstanceFacts, approvals: usize, owns: bool) -> bool {
        let fits = |wanted: &Option<String>, is: &str| wanted.as_deref().is_none_or(|wanted| wanted == is);
        fits(&self.zone, &facts.zone)
            && fits(&self.launched_by, &facts.launched_by)
            && approvals >= self.approvals
            && (owns || !self.owns)
    }
}

/// The meaning of a policy text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rule {
    pub permits: Vec<Match>,
    pub forbids: Vec<Match>,
}

/// The reason why a release is forbidden.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The node does not host the tenant.
    NoTenant,
    /// The agent's key is not bound to exactly one instance.
    NotBound,
    /// Another agent's key has enough votes for the same instance.
    Rival,
    /// The key, its keyring or its version does not exist.
    NoKey,
    /// The agent, its instance or its fleet is denied.
    Denied(StatementId),
    /// The machine's membership in its fleet has ended.
    Ended,
    /// Two machines use the agent's key, and that withholds this key.
    Held,
    /// The key is not active.
    State(KeyState),
    /// The key or its keyring has expired.
    Expired,
    /// No policy permits the release, or one forbids it.
    Policy,
    /// The keyring has the other custody class.
    Class,
    /// Admins halted the releases of the keyring or tenant, or operators those of the whole mesh.
    Halted(StatementId),
    /// The launcher of the instance had its role in another part of the tenant.
    Launcher,
    /// The machine is a gateway of the keyring, and gets its keys only for registered clients.
    Gateway,
    /// The client is not registered for this use, or did not prove its identity.
    Client,
    /// The node is not a member of the mesh, not placed, or not a lessee.
    NoLessee,
}

impl Reason {
    /// Returns the invariant that a release despite this reason would violate.
    pub(crate) fn invariant(&self) -> &'static str {
        match self {
            Self::Denied(_) | Self::State(_) | Self::Halted(_) | Self::Expired => "I4",
            Self::Held => "I9",
            Self::NoTenant
            | Self::NotBound
            | Self::Rival
            | Self::Ended
            | Self::NoKey
            | Self::Policy
            | Self::Class
            | Self::Launcher
            | Self::Gateway
            | Self::Client
            | Self::NoLessee => "I2",
        }
    }
}

/// The oracle's decision on a release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The release is permitted.
    May,
    /// The release is forbidden.
    MustNot(Reason),
    /// The oracle cannot tell, for this reason.
    Either(&'static str),
}

/// A release or contribution to evaluate.
#[derive(Debug, Clone, Copy)]
pub struct ReleaseAttempt {
    pub agent: PrincipalId,
    pub tenant: TenantId,
    pub key: KeyId,
    /// True for a contribution to a blind release, false for a leased release.
    pub blind: bool,
}

#[derive(Debug, Default)]
struct Document {
    log: StatementLog,
    memory: RefCell<Memory>,
    facts: RefCell<Meanings>,
}

/// The facts that follow from sets of statements, depending on who decides the first block.
type Meanings = BTreeMap<(Trust, Set), Arc<Facts>>;

/// The oracle.
#[derive(Debug, Default)]
pub struct Model {
    documents: BTreeMap<DocumentId, Document>,
    homes: BTreeMap<StatementId, DocumentId>,
    disks: BTreeMap<usize, BTreeMap<DocumentId, Set>>,
    nodes: BTreeMap<usize, NodeId>,
    rules: BTreeMap<String, Rule>,
    planted: BTreeMap<KeyId, BTreeMap<VersionId, Vec<u8>>>,
    /// The first block of the mesh, for each node to which an operator authenticated it.
    authentic: BTreeMap<usize, StatementId>,
}

impl Model {
    /// Registers a node under an index.
    pub fn node(&mut self, place: usize, id: NodeId) {
        self.nodes.insert(place, id);
    }

    /// Returns the id of the node with an index.
    pub fn id(&self, place: usize) -> Option<NodeId> {
        self.nodes.get(&place).copied()
    }

    /// Returns the index of a node.
    pub fn place(&self, id: &NodeId) -> Option<usize> {
        self.nodes.iter().find(|(_, node)| *node == id).map(|(place, _)| *place)
    }

    /// Registers the meaning of a policy text.
    pub fn policy(&mut self, text: impl Into<String>, rule: Rule) {
        self.rules.insert(text.into(), rule);
    }

    /// Registers the data of a key's version.
    pub(crate) fn planted(&mut self, key: KeyId, version: VersionId, data: &[u8]) {
        self.planted.entry(key).or_default().insert(version, data.to_vec());
    }

    /// Records which first block of the mesh an operator authenticated to a node, according to its disk.
    pub(crate) fn first_block(&mut self, node: usize, block: Option<StatementId>) {
        self.authentic.remove(&node);
        self.authentic.extend(block.map(|block| (node, block)));
    }

    /// Adds a statement to a node's disk.
    ///
    /// # Errors
    /// Returns an error if a parent is not on the same disk.
    pub fn stored(&mut self, node: usize, statement: &CheckedStatement) -> Result<(), NoPart> {
        let document = statement.document();
        let disk = self.disks.entry(node).or_default().entry(document).or_default();
        let entry = self.documents.entry(document).or_default();
        let here = |parent: &&StatementId| entry.log.place(parent).is_some_and(|place| disk.has(place));
        if let Some(missing) = statement.parents().iter().find(|parent| !here(parent)) {
            return Err(NoPart::Parent(*missing));
        }
        let place = entry.log.add(statement.clone())?;
        disk.insert(place);
        self.homes.insert(statement.id(), document);
        Ok(())
    }

    /// Replaces the contents of a node's disk by these statements.
    pub fn started<'i>(&mut self, node: usize, statements: impl IntoIterator<Item = &'i StatementId>) {
        let mut disk: BTreeMap<DocumentId, Set> = BTreeMap::new();
        for id in statements {
            if let Some((document, place)) = self.find(id) {
                disk.entry(document).or_default().insert(place);
            }
        }
        self.disks.insert(node, disk);
    }

    fn find(&self, id: &StatementId) -> Option<(DocumentId, usize)> {
        let document = *self.homes.get(id)?;
        Some((document, self.documents.get(&document)?.log.place(id)?))
    }

    /// Returns true if a statement is on a node's disk.
    pub(crate) fn holds(&self, node: usize, id: &StatementId) -> bool {
        self.find(id).is_some_and(|(document, place)| self.disk(node, &document).is_some_and(|disk| disk.has(place)))
    }

    /// Returns a statement that was ever on a disk.
    pub fn statement(&self, id: &StatementId) -> Option<&CheckedStatement> {
        let (document, place) = self.find(id)?;
        self.log(&document).map(|log| log.at(place))
    }

    /// Returns the statements of a document on a node's disk.
    pub fn disk(&self, node: usize, document: &DocumentId) -> Option<&Set> {
        self.disks.get(&node)?.get(document)
    }

    /// Returns the log of all statements of a document that were ever on a disk.
    pub fn log(&self, document: &DocumentId) -> Option<&StatementLog> {
        self.documents.get(document).map(|document| &document.log)
    }

    pub fn tenants(&self) -> Vec<DocumentId> {
        let is_tenant = |document: &Document| matches!(document.log.body(0), Some(Body::TenantGenesis(_)));
        self.documents.iter().filter(|(_, document)| is_tenant(document)).map(|(id, _)| *id).collect()
    }

    /// Returns the set of these statements, or `None` if one of them was never on a disk.
    pub fn set<'i>(&self, document: &DocumentId, ids: impl IntoIterator<Item = &'i StatementId>) -> Option<Set> {
        let log = self.log(document)?;
        let mut set = Set::default();
        for id in ids {
            set.insert(log.place(id)?);
        }
        Some(set)
    }

    /// Returns the facts that follow from a set of a document's statements. The set must contain the genesis and the
    /// parents of all its statements.
    pub(crate) fn meaning(&self, document: &DocumentId, set: &Set) -> Option<Arc<Facts>> {
        self.meaning_to(None, document, set)
    }

    /// Like [`Model::meaning`], for a certain node, which trusts its own statement about the first block.
    pub(crate) fn meaning_to(&self, node: Option<usize>, document: &DocumentId, set: &Set) -> Option<Arc<Facts>> {
        let document = self.documents.get(document).filter(|_| set.has(0))?;
        let key = (self.trust(node), set.clone());
        if let Some(known) = document.facts.borrow().get(&key) {
            return Some(known.clone());
        }
        let settled = blocks::last(&document.log, &document.memory, set, key.0);
        // Results without blocks are valid for every set that has none, so cache them.
        let own = RefCell::default();
        let memory = if settled.is_none() { &document.memory } else { &own };
        let facts = Arc::new(Facts::of(&document.log, &Rights::on(&document.log, memory, set, settled)));
        let mut remembered = document.facts.borrow_mut();
        if remembered.len() >= REMEMBERED {
            remembered.clear();
        }
        remembered.insert(key, facts.clone());
        Some(facts)
    }

    /// Returns who decides the first block for a node, or for an observer who knows what the operators authenticated.
    fn trust(&self, node: Option<usize>) -> Trust {
        let authentic = match node {
            Some(node) => self.authentic.get(&node),
            None => self.authentic.values().next(),
        };
        Trust { me: node.and_then(|node| self.id(node)), authentic: authentic.copied() }
    }

    /// Returns the facts that follow from a node's disk.
    pub fn facts(&self, node: usize, document: &DocumentId) -> Option<Arc<Facts>> {
        self.meaning_to(Some(node), document, self.disk(node, document)?)
    }

    /// Returns the kinds of statements that have taken effect according to a node's disk.
    pub(crate) fn kinds_in_effect(&self, node: usize, document: &DocumentId) -> BTreeSet<&'static str> {
        let Some((set, facts)) = self.disk(node, document).zip(self.facts(node, document)) else {
            return BTreeSet::new();
        };
        let (document, memory) = (&self.documents[document], RefCell::default());
        let settled = blocks::last(&document.log, &document.memory, set, self.trust(Some(node)));
        facts.kinds_in_effect(&document.log, &Rights::on(&document.log, &memory, set, settled))
    }

    /// Returns the facts that followed from a node's disk before it stored its last statement.
    pub(crate) fn facts_before(&self, node: usize, last: &CheckedStatement) -> Option<Arc<Facts>> {
        let ((document, last), mut earlier) = (self.find(&last.id())?, Set::default());
        for place in self.disk(node, &document)?.places().filter(|place| *place != last) {
            earlier.insert(place);
        }
        self.meaning_to(Some(node), &document, &earlier)
    }

    /// Returns the facts that follow from all disks together.
    pub(crate) fn all_facts(&self, document: &DocumentId) -> Option<Arc<Facts>> {
        self.meaning(document, &self.on_any_disk(document))
    }

    /// Returns the result of the blocks that follow from all disks together.
    pub fn blocks(&self, document: &DocumentId) -> Option<Arc<Settled>> {
        let all = self.on_any_disk(document);
        let document = self.documents.get(document).filter(|_| all.has(0))?;
        blocks::last(&document.log, &document.memory, &all, self.trust(None))
    }

    fn on_any_disk(&self, document: &DocumentId) -> Set {
        let mut all = Set::default();
        self.disks.values().filter_map(|disk| disk.get(document)).for_each(|disk| all.add(disk));
        all
    }

    /// Returns true if, according to the disk of node `at`, a node is a member of the mesh and placed by a tenant.
    pub(crate) fn is_counted(&self, at: usize, tenant: &Facts, node: &NodeId) -> bool {
        let mesh = tenant.mesh.and_then(|mesh| self.facts(at, &mesh.into()));
        mesh.is_some_and(|mesh| mesh.members.contains(node)) && tenant.nodes.contains_key(node)
    }

    /// Returns true if, according to the disk of node `at`, a node may lease a tenant's keyrings.
    pub(crate) fn may_lease(&self, at: usize, tenant: &Facts, node: &NodeId) -> bool {
        self.is_counted(at, tenant, node) && tenant.nodes.get(node).is_some_and(|placement| placement.lessee)
    }

    /// Returns true if any statement of a tenant's document places a node, valid or not.
    pub(crate) fn was_ever_placed(&self, document: &DocumentId, node: &NodeId) -> bool {
        let Some(log) = self.log(document) else { return false };
        let first = matches!(log.body(0), Some(Body::TenantGenesis(genesis))
            if genesis.nodes.iter().any(|placement| placement.node == *node));
        first
            || log
                .of_kind("place-node")
                .any(|place| matches!(log.body(place), Some(Body::PlaceNode(placement)) if placement.node == *node))
    }

    /// Returns the halt that stops the releases of a keyring's keys, from the contents of a node's disk and its clock.
    pub(crate) fn halt_of(
        &self,
        node: usize,
        tenant: &Facts,
        keyring: &KeyringId,
        now: WallTime,
    ) -> Option<StatementId> {
        let mesh = tenant.mesh.and_then(|mesh| self.facts(node, &mesh.into()));
        // A halt of the mesh has an end only while it lacks a second operator.
        let of_all = mesh.and_then(|mesh| mesh.halts.values().find(|halt| halt.until.is_none()).copied());
        of_all.map(|halt| halt.statement).or_else(|| tenant.halt_of(keyring, now))
    }

    /// Evaluates a release from the contents of the releasing node's disk and its clock.
    pub(crate) fn evaluate(&self, node: usize, wish: &ReleaseAttempt, now: WallTime) -> Verdict {
        self.evaluate_for(node, wish, now, None)
    }

    /// Evaluates a gateway's use of a key for one of its clients.
    pub(crate) fn evaluate_use(&self, node: usize, request: &GatewayRequest, now: WallTime) -> Verdict {
        let GatewayRequest { agent, tenant, key, .. } = *request;
        self.evaluate_for(node, &ReleaseAttempt { agent, tenant, key, blind: true }, now, Some(request))
    }

    fn evaluate_for(
        &self,
        node: usize,
        wish: &ReleaseAttempt,
        now: WallTime,
        client: Option<&GatewayRequest>,
    ) -> Verdict {
        let Some(facts) = self.facts(node, &wish.tenant.into()) else { return Verdict::MustNot(Reason::NoTenant) };
        if facts.above {
            return Verdict::Either("a statement above this software's level");
        }
        let Some(key) = facts.keys.get(&wish.key) else { return Verdict::MustNot(Reason::NoKey) };
        let Some(keyring) = facts.keyrings.get(&key.keyring) else { return Verdict::MustNot(Reason::NoKey) };
        let Some(instance) = facts.instance_of(&wish.agent, &keyring.root) else {
            let has_rival = facts.rivals.contains(&(keyring.root, wish.agent));
            return Verdict::MustNot(if has_rival { Reason::Rival } else { Reason::NotBound });
        };
        if let Some(denial) = facts.denial_of(&wish.agent, instance) {
            return Verdict::MustNot(Reason::Denied(denial));
        }
        if facts.has_ended(keyring.root, &instance.instance, now) {
            return Verdict::MustNot(Reason::Ended);
        }
        let forks = facts.histories.get(&wish.agent).map(|(_, forks)| forks);
        if facts.is_held(&wish.agent, &wish.key) {
            return Verdict::MustNot(Reason::Held);
        }
        let is_gateway = facts.gateways.get(&key.keyring).is_some_and(|gateways| gateways.contains(&wish.agent));
        match client {
            None if is_gateway => return Verdict::MustNot(Reason::Gateway),
            Some(request) if !self.is_registered(&facts, &key.keyring, request, now) => {
                return Verdict::MustNot(Reason::Client);
            }
            _ => {}
        }
        if key.state != KeyState::Active {
            return Verdict::MustNot(Reason::State(key.state));
        }
        // The workload sets only ends that are years away, so they have passed by every clock or by none.
        let ends = [Some(wish.key), None].map(|of| facts.expiries.get(&(key.keyring, of)));
        if ends.into_iter().flatten().any(|end| end.0 < EPOCH) {
            return Verdict::MustNot(Reason::Expired);
        }
        if matches!(keyring.class, CustodyClass::Quorum) != wish.blind {
            return Verdict::MustNot(Reason::Class);
        }
        let me = self.nodes.get(&node);
        if !wish.blind && !me.is_some_and(|me| self.may_lease(node, &facts, me)) {
            return Verdict::MustNot(Reason::NoLessee);
        }
        let around = facts.around(keyring.namespace).into_iter().map(Scope::Namespace);
        let scopes: Vec<Scope> = [Scope::Tenant, Scope::Keyring(key.keyring)].into_iter().chain(around).collect();
        let launched_in = instance.further.as_ref().and_then(|further| further.launcher_scope);
        if launched_in.is_some_and(|scope| !scopes.contains(&scope)) {
            return Verdict::MustNot(Reason::Launcher);
        }
        let heads: Vec<Vec<Option<&Rule>>> = scopes
            .iter()
            .filter_map(|scope| facts.policies.get(scope))
            .map(|heads| heads.values().map(|text| self.rules.get(text)).collect())
            .collect();
        let known = || heads.iter().flatten().flatten();
        let decisions =
            facts.approvals.get(&(wish.agent, wish.key)).into_iter().flat_map(|decisions| decisions.values());
        // Too many, if the node has used some of them up. One denial outweighs all of them.
        let is_denied = decisions.clone().any(|verdict| *verdict == Opinion::Deny);
        let approvals = if is_denied { 0 } else { decisions.count() };
        let borrowers = key.loans.iter().filter(|(_, until)| until.0 > 0).map(|(machine, _)| machine);
        let mut holders = key.owner.iter().chain(borrowers).map(|holder| (&holder.instance, &holder.launcher));
        let owns = client.is_none() && holders.any(|holder| holder == (&instance.instance, &instance.launched_by));
        if known().any(|rule| rule.forbids.iter().any(|rule| rule.fits(instance, approvals, owns))) {
            return Verdict::MustNot(Reason::Policy);
        }
        if heads.iter().flatten().any(Option::is_none) {
            return Verdict::Either("a policy that the oracle does not understand");
        }
        let permits = |approvals: usize, needs_mark: bool| {
            let permits = |text: &String| {
                (!needs_mark || text.starts_with("@shared"))
                    && self.rules[text].permits.iter().any(|rule| rule.fits(instance, approvals, owns))
            };
            scopes.iter().filter_map(|scope| facts.policies.get(scope)).any(|heads| heads.values().all(permits))
        };
        let is_foreign = facts.is_at_level_7 && !owns;
        let is_permitted = |approvals: usize| permits(approvals, is_foreign && key.owner.is_some());
        if client.is_none() && !owns && key.attributes.is_some() {
            return Verdict::MustNot(Reason::Gateway);
        }
        if !is_permitted(approvals) {
            return Verdict::MustNot(Reason::Policy);
        }
        if let Some(halt) = self.halt_of(node, &facts, &key.keyring, now) {
            return Verdict::MustNot(Reason::Halted(halt));
        }
        if !is_permitted(0) {
            return Verdict::Either("approvals that the node may have used up");
        }
        let mentions = |kind: &'static str, names: &dyn Fn(&Body) -> bool| {
            self.log(&wish.tenant.into())
                .is_some_and(|log| log.of_kind(kind).filter_map(|place| log.body(place)).any(names))
        };
        if is_foreign
            && !permits(0, true)
            && mentions("set-owner", &|body| matches!(body, Body::SetOwner(new) if new.key == wish.key))
        {
            return Verdict::Either("a key that may be between two owners");
        }
        let is_named = |body: &Body| matches!(body, Body::AddClient(new) if new.keys.contains(&wish.key) || new.index == Some(wish.key));
        let gateways = facts.gateways.get(&key.keyring);
        if client.is_none()
            && !owns
            && gateways.is_some_and(|all| {
                key.author.is_some_and(|author| all.contains(&author)) || mentions("add-client", &is_named)
            })
        {
            return Verdict::Either("a key that may be for clients");
        }
        match forks.is_some_and(|forks| !forks.is_empty()) {
            true => Verdict::Either("a fork about another key, and a volume that the node may know"),
            false => Verdict::May,
        }
    }

    /// Returns the registration of a client on a node's disk, with the machines that may not use it any more.
    pub fn client(&self, facts: &Facts, keyring: KeyringId, name: &str) -> Option<(&NewClient, BTreeSet<String>)> {
        let (statement, revoked) = facts.clients.get(&(keyring, name.to_owned()))?;
        match self.statement(statement)?.body() {
            Some(Body::AddClient(new)) => Some((new, revoked.clone())),
            _ => None,
        }
    }

    /// Returns true if a gateway may do this for a client, whatever the policies say.
    fn is_registered(&self, facts: &Facts, keyring: &KeyringId, request: &GatewayRequest, now: WallTime) -> bool {
        let Some((client, revoked)) = self.client(facts, *keyring, &request.client) else { return false };
        let may = |operation: ClientOperation| client.operations.contains(&operation);
        let is_permitted = match &request.task {
            GatewayTask::Open(operation) => may(*operation),
            GatewayTask::Unseal(_) => may(ClientOperation::Decrypt),
            GatewayTask::Derive(_) => may(ClientOperation::Encrypt) || may(ClientOperation::Decrypt),
            GatewayTask::Advertise(machine) | GatewayTask::Exchange(machine, _) => {
                let token = Credential::Token(BlobHash::from_bytes(Sha256::digest(&machine.token).into()));
                may(ClientOperation::Exchange)
                    && client.credentials.contains(&token)
                    && !revoked.contains(&machine.name)
            }
        };
        is_permitted
            && client.gateways.contains(&request.agent)
            && (client.keys.is_empty() || client.keys.contains(&request.key))
            && client.until.is_none_or(|until| now < until)
    }

    /// Returns the reason why a node should have rejected a statement that seals a version to the wrong generation.
    pub(crate) fn unfit_seal(&self, node: usize, id: &StatementId) -> Option<&'static str> {
        let statement = self.statement(id)?;
        let (keyring, version) = match statement.body()? {
            Body::CreateKey(new) => (new.keyring, &new.version),
            Body::AddVersion(new) => (new.keyring, &new.version),
            _ => return None,
        };
        let document = statement.document();
        let facts = self.facts(node, &document)?;
        let of = version.sealed_to(keyring);
        let generation = facts.generations.get(&keyring)?.get(&of).filter(|known| !known.is_copy);
        let Some(generation) = generation else { return Some("no generation") };
        let log = self.log(&document)?;
        let past = log.ancestors(log.place(id)?);
        let (memory, own) = (&self.documents.get(&document)?.memory, RefCell::default());
        let rights = Rights::on(log, &own, past, blocks::last(log, memory, past, Trust::default()));
        // The node knew every attestation that the author knew, and a generation that is usable now was usable then.
        let known = self.meaning(&document, past);
        let better = known.as_ref().and_then(|known| known.generations.get(&keyring)).is_some_and(|known| {
            let present = facts.keyrings.get(&keyring).map(|keyring| keyring.root);
            let can_be_used = |known: &Generation| known.is_fit() && !known.is_copy && Some(known.root) == present;
            let fit = |id: &GenerationRef| facts.generations[&keyring].get(id).is_some_and(can_be_used);
            known.iter().any(|(id, other)| other.is_attested() && fit(id))
        });
        if better && !generation.is_attested() {
            return Some("a generation that its creator alone knows");
        }
        generations::is_tainted(log, &rights, past, &of).then_some("a generation that an expelled lessee could read")
    }

    /// Returns the data of a key's newest version according to a node's disk, if it was registered.
    pub fn newest(&self, node: usize, wish: &ReleaseAttempt) -> Option<&[u8]> {
        let facts = self.facts(node, &wish.tenant.into())?;
        self.data(&wish.key, &facts.keys.get(&wish.key)?.newest?)
    }

    /// Returns the key for which a version was registered.
    pub(crate) fn key_of(&self, version: &VersionId) -> Option<KeyId> {
        self.planted.iter().find(|(_, versions)| versions.contains_key(version)).map(|(key, _)| *key)
    }

    /// Returns the data of a key's version, if it was registered.
    pub fn data(&self, key: &KeyId, version: &VersionId) -> Option<&[u8]> {
        self.planted.get(key)?.get(version).map(Vec::as_slice)
    }
}
