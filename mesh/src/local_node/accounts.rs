//! Accounts: how much each author may store in a document before blocks contain it.
//!
//! A node stores what its peers store, and everyone who ever had a role can sign statements. So each author has a limit,
//! which honest work never reaches: blocks make room again, and custodians make one for every thousand statements. Clients
//! reach their limit before peers do, so that peers have room for everything that a node has accepted from a client.
//!
//! - Statements by strangers, who never had a right in the document, are stored only if others build on them.
//! - Of the statements without effect of an author who has no right now, only a few are stored.
//! - Blocks make no room for authors without a right. Otherwise, a former custodian and a dishonest voter could fill all
//!   disks together.
//! - A block of honest voters can contain more of an author than this node has room for. So the limits are wider while a
//!   vote waits for statements that are missing here.
//!
//! Documents below level 3 have no such accounts, because nodes of earlier versions store everything.
//!
//! What stays after a block has [`limits`], too, in tenants of every level.

mod admission;
mod limits;
mod totals;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_wire::body::Body;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{BlobHash, DocumentId, PrincipalId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{BootTime, Millis, WallTime};

use super::LocalNode;
use super::fence::name_of;
use super::ingest::is_copied;
use crate::cold_store::Ciphertexts;
use crate::gossip::NeededBy;
use crate::state::authority::Rule;
use crate::state::graph::Index;
use crate::state::{Document, DocumentState};
use crate::step::{Context, Effect};
use limits::Users;
use totals::{Day, Totals, day_of};

pub use limits::{Limit, LimitStatus, TenantLimits};

/// The limit for an author's statements in no block.
const AUTHOR: Usage = Usage { statements: 65_536, bytes: 64 << 20 };
/// The number of statements without effect that an author without a right can have.
const IDLE: usize = 1024;
/// Clients can use one part in this many of an author's limits.
const CLIENT_PART: usize = 8;
/// Nodes can store this many times as much, because they sign statements for many machines and keys.
const NODE_FACTOR: usize = 4;
/// For votes on blocks, this many times [`IDLE`] are stored.
const VOTE_FACTOR: usize = 16;
/// The limit for all statements of a document in no block. Nodes and blocks may exceed it as far again, because only they
/// make room.
const DOCUMENT: Usage = Usage { statements: 1 << 20, bytes: 1 << 30 };
/// The limit for all statements without effect of a document.
const ALL_IDLE: Usage = AUTHOR;
/// The assumed size of a statement that was read from disk.
const TYPICAL: usize = 512;
/// The account that all strangers share.
const STRANGERS: PrincipalId = PrincipalId::from_bytes([0; 32]);

/// Minimum time between two warnings about an author.
const WARN_EVERY: Millis = Millis::seconds(3600);
/// Number of refused statements that are worth a warning. Fewer can be honest: they arrived before their author's role.
const WORTH_A_WARNING: u64 = 100;

/// A number of statements and their size.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Usage {
    statements: usize,
    /// With ciphertexts, and the memory for the statements' ancestors.
    bytes: usize,
}

impl Usage {
    fn add(&mut self, bytes: usize) {
        self.statements += 1;
        self.bytes += bytes;
    }

    fn plus(self, more: Self) -> Self {
        Self { statements: self.statements + more.statements, bytes: self.bytes + more.bytes }
    }

    fn without(self, less: Self) -> Self {
        let statements = self.statements.saturating_sub(less.statements);
        Self { statements, bytes: self.bytes.saturating_sub(less.bytes) }
    }

    /// Returns true if this is more than `times / part` of the limit.
    fn exceeds(self, limit: Self, times: usize, part: usize) -> bool {
        let (own, limit) = (self.scaled(part, 1), limit.scaled(times, 1));
        own.statements > limit.statements || own.bytes > limit.bytes
    }

    /// Returns `times / part` of this.
    fn scaled(self, times: usize, part: usize) -> Self {
        Self {
            statements: self.statements.saturating_mul(times) / part,
            bytes: self.bytes.saturating_mul(times) / part,
        }
    }

    fn at_least(self, least: Self) -> Self {
        Self { statements: self.statements.max(least.statements), bytes: self.bytes.max(least.bytes) }
    }
}

/// The reason why this node does not store a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Refusal {
    /// The author never had a right in the document.
    Stranger,
    /// The author has this many statements without effect, which is too many.
    Idle(usize),
    /// The author has too many statements in no block.
    Author,
    /// The document has too many statements in no block.
    Document,
}

/// The accounts of one document.
#[derive(Debug, Default)]
struct Ledger {
    /// The statements of each author, with and without effect.
    used: BTreeMap<PrincipalId, Usage>,
    /// The statements of each author without effect.
    idle: BTreeMap<PrincipalId, Usage>,
    /// The size of each statement in no block.
    open: BTreeMap<Index, usize>,
    /// All statements in no block.
    all: Usage,
    /// All statements without effect.
    all_idle: Usage,
    /// The ciphertexts that these statements name and that have not arrived.
    awaited: BTreeMap<BlobHash, Index>,
    /// Everyone who has or had a right in the document.
    known: BTreeSet<PrincipalId>,
    /// Everyone who may get a right through statements that were not evaluated yet.
    introduced: BTreeSet<PrincipalId>,
    /// Everyone who has a right now.
    holders: BTreeSet<PrincipalId>,
    /// Current nodes and voters.
    nodes: BTreeSet<PrincipalId>,
    /// The number of statements about rights, and of blocks, for which this is up to date.
    rights_of: (usize, u32),
}

impl Ledger {
    fn begin(document: &Document) -> Self {
        let mut ledger = Self::default();
        ledger.update_rights(document);
        document.open().into_iter().for_each(|index| ledger.add(document, index));
        ledger.count_idle(document);
        ledger
    }

    fn account(&self, author: &PrincipalId) -> PrincipalId {
        if self.known.contains(author) { *author } else { STRANGERS }
    }

    /// Adds a statement that was stored.
    fn add(&mut self, document: &Document, index: Index) {
        let statement = &document.graph().entries()[index].statement;
        let author = statement.author();
        let bytes = statement.bytes().len().max(TYPICAL) + document.graph().ancestry_bytes();
        self.open.insert(index, bytes);
        self.all.add(bytes);
        let account = self.account(&author);
        self.used.entry(account).or_default().add(bytes);
        let references = statement.body().map(Body::references).unwrap_or_default();
        self.awaited.extend(references.ciphertext.map(|hash| (hash, index)));
        if self.holders.contains(&author) {
            self.introduced.extend(references.empowers);
        } else {
            // Most of these have no effect.
            self.idle.entry(account).or_default().add(bytes);
            self.all_idle.add(bytes);
        }
    }

    /// Adds the size of a ciphertext to the statement that names it.
    fn add_ciphertext(&mut self, document: &Document, hash: &BlobHash, bytes: usize) {
        let Some(index) = self.awaited.remove(hash) else { return };
        let account = self.account(&document.graph().entries()[index].statement.author());
        if let Some(size) = self.open.get_mut(&index) {
            *size += bytes;
            self.all.bytes += bytes;
            self.used.entry(account).or_default().bytes += bytes;
        }
    }

    /// Updates the accounts after the document was evaluated.
    fn update(&mut self, document: &Document) {
        let (_, block) = self.rights_of;
        self.introduced.clear();
        self.update_rights(document);
        if block != document.blocks().number() {
            self.make_room(document);
        }
        self.count_idle(document);
    }

    fn update_rights(&mut self, document: &Document) {
        let rights_of =
            (document.graph().frame().len() + document.graph().archived_frame(), document.blocks().number());
        if self.rights_of != rights_of {
            self.rights_of = rights_of;
            self.known.append(&mut document.known_principals());
            self.nodes = nodes_of(document);
            self.holders = self.nodes.iter().copied().chain(people_of(document.state())).collect();
        }
    }

    /// Removes the statements that a block contains now.
    fn make_room(&mut self, document: &Document) {
        let Self { open, awaited, used, holders, .. } = self;
        open.retain(|index, _| !document.blocks().is_final(*index));
        awaited.retain(|_, index| open.contains_key(index));
        used.retain(|account, _| *account != STRANGERS && !holders.contains(account));
        self.all = Usage { statements: self.open.len(), bytes: self.open.values().sum() };
        for (index, bytes) in &self.open {
            let account = self.account(&document.graph().entries()[*index].statement.author());
            if account == STRANGERS || self.holders.contains(&account) {
                self.used.entry(account).or_default().add(*bytes);
            }
        }
    }

    fn count_idle(&mut self, document: &Document) {
        self.idle.clear();
        self.all_idle = Usage::default();
        for index in document.idle() {
            let account = self.account(&document.graph().entries()[*index].statement.author());
            let bytes = self.open.get(index).copied().unwrap_or(TYPICAL);
            self.idle.entry(account).or_default().add(bytes);
            self.all_idle.add(bytes);
        }
    }

    /// Returns the reason why this node does not store `more` statements of an author, if there is one. Only one part
    /// in `part` of the author's limits can be used.
    fn refusal(&self, author: &PrincipalId, more: Usage, by: NeededBy, part: usize) -> Option<Refusal> {
        let (is_node, is_holder) = (self.nodes.contains(author), self.holders.contains(author));
        // Statements without effect take no room from the others, because no block removes them.
        let reserve = if is_node || by == NeededBy::Vote { 2 } else { 1 };
        let is_full = self.all.without(self.all_idle).plus(more).exceeds(DOCUMENT, reserve, 1);
        let is_full_of_idle = !is_holder && self.all_idle.plus(more).exceeds(ALL_IDLE, reserve, 1);
        if is_full || is_full_of_idle {
            return Some(Refusal::Document);
        }
        let account = self.account(author);
        if by == NeededBy::Nothing && account == STRANGERS && !self.introduced.contains(author) {
            return Some(Refusal::Stranger);
        }
        let idle = self.idle.get(&account).copied().unwrap_or_default();
        let counting = self.used.get(&account).copied().unwrap_or_default().without(idle).plus(more);
        let times = if is_node { NODE_FACTOR } else { 1 };
        // Clients' statements without effect must not prevent those with an effect.
        let is_idle = if is_holder { idle.exceeds(AUTHOR, times, 1) } else { idle.statements * part >= IDLE };
        match by {
            NeededBy::Nothing if is_idle => Some(Refusal::Idle(idle.statements)),
            NeededBy::Nothing => counting.exceeds(AUTHOR, times, part).then_some(Refusal::Author),
            NeededBy::Child => counting.exceeds(AUTHOR, 2 * times, part).then_some(Refusal::Author),
            NeededBy::Vote if !is_holder && idle.statements >= VOTE_FACTOR * IDLE => {
                Some(Refusal::Idle(idle.statements))
            }
            NeededBy::Vote => None,
        }
    }
}

/// Returns the nodes of a document, and its voters.
fn nodes_of(document: &Document) -> BTreeSet<PrincipalId> {
    let voters = document.blocks().voters().iter().flat_map(|committee| committee.members.iter().copied());
    match &**document.state() {
        DocumentState::Mesh(mesh) => mesh.nodes.keys().copied().chain(voters).collect(),
        DocumentState::Tenant(tenant) => tenant.nodes.keys().copied().chain(voters).collect(),
    }
}

/// Returns the admins of a document, even suspended ones, and the holders of its roles.
fn people_of(state: &DocumentState) -> BTreeSet<PrincipalId> {
    let roles = match state {
        DocumentState::Mesh(_) => None,
        DocumentState::Tenant(tenant) => Some(tenant.grants.iter().map(|grant| grant.principal)),
    };
    state.admins().keys().copied().chain(roles.into_iter().flatten()).collect()
}

/// The refused statements of an author since the last warning.
#[derive(Debug, Default)]
struct RefusedCount {
    count: u64,
    warned: Option<BootTime>,
}

/// The accounts of all documents.
#[derive(Debug, Default)]
pub(super) struct Accounts {
    /// The accounts of documents at level 3, for statements in no block.
    ledgers: BTreeMap<DocumentId, Ledger>,
    totals: BTreeMap<DocumentId, Totals>,
    limits: TenantLimits,
    /// The day by this node's clock, at the last tick or submission.
    today: Day,
    refused: BTreeMap<(DocumentId, PrincipalId), RefusedCount>,
}

impl Accounts {
    /// Updates the accounts of a document that was evaluated. `held` are its ciphertexts on this node.
    pub(super) fn update(&mut self, document: &Document, held: Option<&Ciphertexts>) {
        let id = document.id();
        if document.tenant().is_some() {
            self.totals.entry(id).or_default().update(document, held, self.today);
        }
        if !document.blocks().has(Rule::IDLE_STATEMENTS_ARE_SET_ASIDE) {
            self.ledgers.remove(&id);
        } else if let Some(ledger) = self.ledgers.get_mut(&id) {
            ledger.update(document);
        } else {
            self.ledgers.insert(id, Ledger::begin(document));
        }
    }

    /// Adds a statement that was inserted into a document.
    pub(super) fn add(&mut self, document: &Document, index: Index) {
        if let Some(ledger) = self.ledgers.get_mut(&document.id()) {
            ledger.add(document, index);
        }
        if let Some(totals) = self.totals.get_mut(&document.id()) {
            totals.add(document, &document.graph().entries()[index].statement, self.today);
        }
    }

    /// Adds a ciphertext of a document.
    pub(super) fn add_ciphertext(&mut self, document: &Document, hash: &BlobHash, bytes: usize) {
        if let Some(ledger) = self.ledgers.get_mut(&document.id()) {
            ledger.add_ciphertext(document, hash, bytes);
        }
        if let Some(totals) = self.totals.get_mut(&document.id()) {
            totals.add_ciphertext(hash, bytes);
        }
    }

    /// Returns true if this node stores another statement of an author.
    pub(super) fn has_room(&self, document: &DocumentId, author: &PrincipalId, bytes: usize, by: NeededBy) -> bool {
        let Some(ledger) = self.ledgers.get(document) else { return true };
        let is_within_limits = |totals: &Totals| {
            let users = if ledger.nodes.contains(author) { Users::Node } else { Users::Person };
            let used = totals.on(self.today, totals.of_author(author));
            self.limits.accepts_from_peer(users, used, bytes)
        };
        ledger.refusal(author, Usage { statements: 1, bytes }, by, 1).is_none()
            && (by != NeededBy::Nothing || self.totals.get(document).is_none_or(is_within_limits))
    }

    /// Returns true if an author has a right in a document now.
    pub(super) fn has_right(&self, document: &DocumentId, author: &PrincipalId) -> bool {
        self.ledgers.get(document).is_none_or(|ledger| ledger.holders.contains(author))
    }

    /// Counts refused statements. Returns the account and the number of all refused ones if operators should know.
    fn count_refused(
        &mut self,
        document: DocumentId,
        author: &PrincipalId,
        count: u64,
        now: BootTime,
    ) -> Option<(PrincipalId, u64)> {
        let account = self.ledgers.get(&document)?.account(author);
        let refused = self.refused.entry((document, account)).or_default();
        refused.count = refused.count.saturating_add(count);
        let is_due = refused.warned.is_none_or(|warned| now.since(warned) >= WARN_EVERY);
        if !is_due || refused.count < WORTH_A_WARNING {
            return None;
        }
        refused.warned = Some(now);
        Some((account, std::mem::take(&mut refused.count)))
    }
}

impl LocalNode {
    /// Refuses a client's statements if their authors have too many in no block.
    pub(super) fn check_accounts(
        &mut self,
        statements: &[CheckedStatement],
        blobs: &BTreeMap<BlobHash, Arc<[u8]>>,
        now: WallTime,
    ) -> Result<(), WireError> {
        let mut more: BTreeMap<(DocumentId, PrincipalId), Usage> = BTreeMap::new();
        for statement in statements {
            let (id, author) = (statement.document(), statement.author());
            let Some(ledger) = self.document_store.accounts.ledgers.get(&id) else { continue };
            let Some(document) = self.document_store.document(&id) else { continue };
            if document.graph().contains(&statement.id()) {
                continue;
            }
            let named = statement.body().and_then(|body| body.references().ciphertext);
            let ciphertext = named.and_then(|hash| blobs.get(&hash)).map_or(0, |bytes| bytes.len());
            let more = more.entry((id, author)).or_default();
            more.add(statement.bytes().len().max(TYPICAL) + ciphertext);
            // A copied document contains what others have accepted, in parts that need not end with a block.
            let part = if is_copied(statement, now) { 1 } else { CLIENT_PART };
            let refused = match ledger.refusal(&author, *more, NeededBy::Nothing, part) {
                // Others build on it, or it would not have come this far.
                None | Some(Refusal::Stranger) => continue,
                Some(refusal) => explain(refusal, document, &author, part),
            };
            self.gossip.count_refusal(id, author);
            return Err(refused);
        }
        Ok(())
    }

    /// Warns operators of authors whose statements this node refuses, at most once an hour for each.
    pub(crate) fn warn_of_floods(&mut self, cx: &mut Context<'_>) {
        self.document_store.accounts.today = day_of(cx.now.wall);
        for ((id, author), count) in self.gossip.take_refusals() {
            let Some((account, count)) = self.document_store.accounts.count_refused(id, &author, count, cx.now.boot)
            else {
                continue;
            };
            let Some(document) = self.document_store.document(&id) else { continue };
            let place = name_of(document);
            let what = if account == STRANGERS {
                format!("refused {count} statements for {place} by keys that never had a role there")
            } else {
                let who = name(document, &account);
                format!(
                    "refused {count} statements of {who} for {place}, because too many of them have no effect, are in no \
                     block yet, or exceed a limit of the tenant; if {who} did not sign them, the key was stolen, so revoke its roles"
                )
            };
            cx.step.effects.push(Effect::Warn(what.into()));
        }
    }
}

/// Returns the error for a client whose statement is refused.
fn explain(refusal: Refusal, document: &Document, author: &PrincipalId, part: usize) -> WireError {
    let (who, place) = (name(document, author), name_of(document));
    let block = "try again after the next block, which normally takes less than a second; `keymesh status` shows why there \
                 is none";
    match refusal {
        Refusal::Stranger => WireError::new(Code::NotAuthorised, format!("{who} has no role in {place}")),
        Refusal::Idle(count) => {
            let what = format!(
                "{count} statements of {who} for {place} have no effect, and this node accepts no more; ask an admin for the \
                 role that they need"
            );
            WireError::new(Code::NotAuthorised, what)
        }
        Refusal::Author => {
            let Usage { statements, bytes } = AUTHOR;
            let what = format!(
                "{who} may have {} statements or {} MiB for {place} that are in no block yet; {block}",
                statements / part,
                (bytes >> 20) / part
            );
            WireError::new(Code::Throttled, what).after(Millis::seconds(1))
        }
        Refusal::Document => {
            let what = format!("{place} has too many statements that are in no block yet; {block}");
            WireError::new(Code::Throttled, what).after(Millis::seconds(1))
        }
    }
}

/// Returns the name of an author, or its id if it has none.
fn name(document: &Document, author: &PrincipalId) -> String {
    let admin = document.state().admins().get(author).map(|admin| admin.person.name.clone());
    let named = admin.or_else(|| match &**document.state() {
        DocumentState::Mesh(mesh) => mesh.nodes.get(author).map(|card| card.name.clone()),
        DocumentState::Tenant(tenant) => {
            tenant.grants.iter().find(|grant| grant.principal == *author).map(|grant| grant.name.clone())
        }
    });
    named.unwrap_or_else(|| author.to_string())
}

#[cfg(test)]
mod tests;
