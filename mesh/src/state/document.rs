//! One replicated document: its statements, their fold, and the digest by which two nodes compare.
//!
//! `loading` reads a document when the node starts, `archiving` moves its past out of memory, and `restoring`
//! prepares its move to new nodes. `changes` lists the steps of a change, and previews its result.

mod archiving;
mod changes;
mod deleted_keys;
mod erasures;
mod forgetting;
mod loading;
mod restoring;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use keymesh_wire::body::{BlockMessage, BlockStatement, Body, CommitteeSpec, KeyVote};
use keymesh_wire::ids::{DocumentId, KeyId, NodeId, PrincipalId, StatementId};
use keymesh_wire::kinds::Object;
use keymesh_wire::membership::{OperatorList, Roster};
use keymesh_wire::statement::{CheckedStatement, Content};
use keymesh_wire::suite::Level;
use keymesh_wire::time::WallTime;
use sha2::{Digest, Sha256};

use super::authority::{Authority, AuthorityState, Blocks, ChainLink, FirstBlockTrust, Rule, Viewpoint};
use super::document_state::DocumentState;
use super::fingerprint::Fingerprint;
use super::graph::{Graph, Index, Insertion};
use super::mesh::MeshState;
use super::tenant::{FoldCache, TenantState};
use crate::accusation::AccusationRejected;

pub use super::proposals::{LostRight, Pending, Quarantined};
pub use deleted_keys::DeletedKey;
pub use restoring::RestoreRules;

/// Up to this number of statements, users see the digest over the whole document.
const SHOWN_WHOLE: usize = 4096;
/// Up to this number of statements, nodes also compare that digest for a document of level 3.
const COMPARED_WHOLE: usize = 1 << 16;

/// How a tenant's state is updated. Both ways give the same state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Fold {
    /// Folds only what has changed.
    #[default]
    Incremental,
    /// Folds all statements each time.
    Full,
}

/// One replicated document.
#[derive(Debug, Clone)]
pub struct Document {
    graph: Graph,
    state: Arc<DocumentState>,
    /// Computed on demand, because statements arrive more often than digests are compared.
    digest: OnceLock<[u8; 32]>,
    shown_digest: OnceLock<[u8; 32]>,
    fingerprint: Fingerprint,
    above: Option<Level>,
    judgement: AuthorityState,
    fold_cache: FoldCache,
    fold: Fold,
    stale: bool,
    /// True if the state follows from a first block that is not the right one.
    is_misled: bool,
    /// See [`Document::idle`].
    idle: BTreeSet<Index>,
    /// The number of the last block, and the [`DocumentState::custodians`], when `idle` was updated.
    idle_after: (u32, BTreeSet<NodeId>),
    /// The number of final statements at the last archiving.
    final_when_archived: usize,
}

impl Document {
    /// Creates a document from its first statement. Returns `None` for other kinds of statements, and if the author is
    /// not one of the founders or admins that the statement names.
    pub fn begin(genesis: CheckedStatement) -> Option<Self> {
        if !genesis.body().is_some_and(Body::begins_document) {
            return None;
        }
        let graph = Graph::begin(genesis);
        let (authority, changed) = Authority::extend(&graph, AuthorityState::default());
        if !authority.is_valid(0) {
            return None;
        }
        let mut fold_cache = FoldCache::default();
        let state = match graph.entries().first().and_then(|entry| entry.statement.body())? {
            Body::MeshGenesis(genesis) => DocumentState::Mesh(MeshState::fold(&graph, &authority, genesis)),
            Body::TenantGenesis(genesis) => {
                let mut state = TenantState::begin(&graph, genesis);
                state.update(&graph, &authority, &changed, &mut fold_cache);
                DocumentState::Tenant(state)
            }
            _ => return None,
        };
        let judgement = authority.into_judgement();
        Some(Self::of(graph, state, judgement, fold_cache))
    }

    fn of(graph: Graph, state: DocumentState, judgement: AuthorityState, fold_cache: FoldCache) -> Self {
        Self {
            graph,
            state: Arc::new(state),
            digest: OnceLock::new(),
            shown_digest: OnceLock::new(),
            fingerprint: Fingerprint::default(),
            above: None,
            judgement,
            fold_cache,
            fold: Fold::default(),
            stale: false,
            is_misled: false,
            idle: BTreeSet::new(),
            idle_after: Default::default(),
            final_when_archived: 0,
        }
    }

    /// Sets how the state is updated.
    pub fn set_fold(&mut self, fold: Fold) {
        self.fold = fold;
    }

    /// Lets the statements of these nodes decide which block is the first. Without any, the holder of an old key could
    /// invent another first block. This takes effect at the next [`Document::refold`].
    pub fn trust_first_block_of(&mut self, nodes: Vec<NodeId>) {
        self.trust_first_block(FirstBlockTrust { others: nodes, ..FirstBlockTrust::default() });
    }

    /// Sets who decides which block is the first. Evaluates everything again if another block is the first because of it.
    pub fn trust_first_block(&mut self, trust: FirstBlockTrust) {
        let first = self.blocks().first().map(|first| first.proposal);
        let is_other = trust.pinned.is_some_and(|pinned| match first {
            Some(first) => first != pinned,
            None => self.graph.contains(&pinned),
        });
        self.judgement.trust_first_block(trust);
        if is_other {
            (self.stale, self.is_misled) = (true, true);
        }
    }

    /// Returns true if an operator authenticated a first block that is not here yet. This node then must not vote for
    /// another one.
    pub(crate) fn awaits_first_block(&self) -> bool {
        self.blocks().trust().pinned.is_some_and(|pinned| !self.graph.contains(&pinned))
    }

    /// Returns the restores that the document followed.
    pub fn followed_restores(&self) -> impl Iterator<Item = StatementId> {
        let followed = self.blocks().restores().followed();
        followed.iter().map(move |index| self.graph.entries()[*index].statement.id())
    }

    /// Returns true if anyone proposed to restore the document on other nodes.
    pub fn has_restores(&self) -> bool {
        self.judgement.has_restores()
    }

    /// Returns true if the document follows other restores than most of the nodes that this one trusts.
    pub(crate) fn follows_other_restores(&self) -> bool {
        self.authority().follows_other_restores()
    }

    /// Returns true if the last of these restores is the last one that the document followed.
    pub fn follows(&self, restores: &[StatementId]) -> bool {
        let followed = self.blocks().restores().last();
        match restores.last().map(|last| self.graph.get(last).and_then(CheckedStatement::body)) {
            Some(Some(Body::Restore(last))) => followed == Some(last),
            Some(_) => false,
            None => followed.is_none(),
        }
    }

    /// Lets the document leave the chain that it followed, and choose among all blocks and restores again. Of the restores, it
    /// prefers these. This takes effect at the next [`Document::refold`].
    pub(crate) fn choose_chain_again(&mut self, restores: &[StatementId]) {
        self.recall_all();
        self.judgement.forget_chain(restores.iter().copied().collect());
        (self.stale, self.is_misled) = (true, true);
    }

    /// Lets the document follow the chain that this node remembers. Call this before the first [`Document::refold`].
    pub fn remember(&mut self, chain: &[ChainLink]) {
        self.judgement.remember(chain);
    }

    /// Returns the blocks and restores that the document followed since the last call, which this node must remember.
    pub(crate) fn take_new_links(&mut self) -> Vec<ChainLink> {
        self.judgement.take_new_links()
    }

    /// Returns true if the document was restored on other nodes than this one.
    pub(crate) fn has_replaced(&self, node: &NodeId) -> bool {
        self.blocks().restores().left_behind().contains(node)
    }

    /// Returns the blocks, which determine the final statements and who agrees on the next ones.
    pub fn blocks(&self) -> &Blocks {
        self.judgement.blocks()
    }

    /// Returns true if the proposal of a block lacks a statement that was signed by the time `until`. Statements about
    /// blocks do not count.
    pub fn leaves_out(&self, proposal: &StatementId, until: WallTime) -> bool {
        let Some(proposal) = self.graph.index(proposal) else { return true };
        let past = self.graph.ancestors(proposal);
        let others = past.missing(self.graph.len()).into_iter().filter(|index| *index != proposal);
        let mut others = others.map(|index| &self.graph.entries()[index].statement);
        others.any(|other| other.time() <= until && !matches!(other.body(), Some(Body::Block(_))))
    }

    /// Returns the members and voters of the mesh after its last block.
    pub fn roster(&self) -> Option<Roster> {
        self.blocks().rosters().last().map(|change| change.to_roster(&self.graph))
    }

    /// Returns the members and voters of the mesh after the last blocks that changed them, oldest first, each with the
    /// statements by which nodes confirmed it.
    pub fn rosters(&self) -> impl Iterator<Item = (Roster, Vec<StatementId>)> {
        let rosters = self.blocks().rosters();
        rosters.all().map(move |change| (change.to_roster(&self.graph), rosters.confirmations(change)))
    }

    /// Returns the operators of the mesh after the last blocks that changed them or the roster, oldest first, each with the
    /// statements by which voters confirmed them.
    pub(crate) fn operator_lists(&self) -> impl Iterator<Item = (OperatorList, Vec<StatementId>)> {
        let rosters = self.blocks().rosters();
        rosters.operators().map(move |change| (change.to_list(&self.graph), rosters.confirmations_of_operators(change)))
    }

    /// Returns the statements by which operators replaced nodes of the mesh without their votes, with their endorsements.
    pub(crate) fn replacements_of_nodes(&self) -> Vec<StatementId> {
        let decisions = self.authority().replacements_of_nodes();
        decisions.into_iter().map(|index| self.graph.entries()[index].statement.id()).collect()
    }

    /// Returns what `node` has to confirm and has not confirmed yet, with the number of the block that it is about.
    pub fn unconfirmed(&self, node: &NodeId) -> Option<BlockStatement> {
        let number = self.blocks().number();
        let of_block = self.blocks().unconfirmed(node).map(|act| match act {
            BlockMessage::Hold { .. } => BlockStatement { number: 1, act },
            act => BlockStatement { number, act },
        });
        // New nodes follow the restore that most others confirm.
        let of_restore = || {
            let restores = self.blocks().restores();
            let restore = self.followed_restores().last().filter(|last| !restores.is_confirmed_by(node, last))?;
            Some(BlockStatement { number: number + 1, act: BlockMessage::Hold { block: restore } })
        };
        of_block.or_else(of_restore).or_else(|| {
            let (number, roster) = self.blocks().rosters().unconfirmed(node)?;
            Some(BlockStatement { number, act: BlockMessage::Members { roster } })
        })
    }

    /// Returns the committees that agree on the next block.
    pub fn voters(&self) -> Vec<CommitteeSpec> {
        if self.blocks().number() > 0 {
            return self.blocks().voters().to_vec();
        }
        let root = self.tenant().and_then(TenantState::live_root);
        root.map_or_else(
            || vec![self.authority().first_voters(Viewpoint::End)],
            |root| root.committees.iter().map(|committee| committee.spec.clone()).collect(),
        )
    }

    /// Returns the changes and restrictions that only wait for a block, with their endorsements.
    pub fn awaited(&self) -> Vec<StatementId> {
        if !self.blocks().is_awaited() {
            return Vec::new();
        }
        let awaited = self.authority().awaited();
        awaited.into_iter().map(|index| self.graph.entries()[index].statement.id()).collect()
    }

    /// Returns true if the proposal of a block has all these statements among its ancestors.
    pub(crate) fn contains_all(&self, proposal: &StatementId, statements: &[StatementId]) -> bool {
        let Some(proposal) = self.graph.index(proposal).filter(|_| !statements.is_empty()) else {
            return statements.is_empty();
        };
        let past = self.graph.ancestors(proposal);
        statements.iter().all(|id| self.graph.index(id).is_some_and(|index| past.contains(&index)))
    }

    /// Returns true if a block with this proposal would make statements final that are not about blocks.
    pub(crate) fn adds_to_blocks(&self, proposal: &StatementId) -> bool {
        let Some(proposal) = self.graph.index(proposal) else { return false };
        let past = self.graph.ancestors(proposal);
        self.authority().open().into_iter().any(|index| {
            past.contains(&index) && !self.graph.entries()[index].statement.body().is_some_and(Body::is_block_vote)
        })
    }

    /// Reserves memory for this number of further statements, because a large document has millions.
    pub fn reserve(&mut self, statements: usize) {
        self.graph.reserve(statements);
    }

    /// Adds a statement if its parents are in the document. The state changes only in [`Document::refold`].
    pub fn insert(&mut self, statement: CheckedStatement) -> Insertion {
        let insertion = self.graph.insert(statement);
        self.stale |= matches!(insertion, Insertion::New(_));
        insertion
    }

    /// Frees the envelope of a statement that is on disk; see [`Graph::forget_envelope`].
    pub(crate) fn forget_envelope(&mut self, id: &StatementId) {
        self.graph.forget_envelope(id);
    }

    /// Updates the state. Returns false if there was no new statement.
    pub fn refold(&mut self) -> bool {
        if !std::mem::take(&mut self.stale) {
            return false;
        }
        let mut is_anew = std::mem::take(&mut self.is_misled) || self.fold == Fold::Full;
        if is_anew {
            self.recall_all();
            (self.judgement, self.fold_cache) = (self.judgement.begin_again(), FoldCache::default());
        }
        let (mut authority, mut changed) = Authority::extend(&self.graph, std::mem::take(&mut self.judgement));
        while let Some(restore) = authority.overdue_restore() {
            self.judgement = authority.into_judgement();
            self.recall_all();
            let mut anew = self.judgement.begin_again();
            anew.prefer(restore);
            (authority, changed) = Authority::extend(&self.graph, anew);
            (is_anew, self.fold_cache) = (true, FoldCache::default());
        }
        match (Arc::make_mut(&mut self.state), self.graph.entries()[0].statement.body()) {
            (DocumentState::Mesh(state), Some(Body::MeshGenesis(genesis))) => {
                *state = MeshState::fold(&self.graph, &authority, genesis);
            }
            (DocumentState::Tenant(state), Some(Body::TenantGenesis(genesis))) => {
                if is_anew {
                    *state = TenantState::begin(&self.graph, genesis);
                }
                state.update(&self.graph, &authority, &changed, &mut self.fold_cache);
            }
            _ => unreachable!("a document's state is of the kind that its first statement begins"),
        }
        self.above = above(&self.graph, &authority, &self.state);
        self.judgement = authority.into_judgement();
        self.update_idle(&changed, is_anew);
        (self.digest, self.shown_digest) = (OnceLock::new(), OnceLock::new());
        true
    }

    /// Updates which statements have no effect, and sets them aside.
    fn update_idle(&mut self, changed: &BTreeSet<Index>, is_anew: bool) {
        let now = (self.blocks().number(), self.state.custodians());
        let is_next = std::mem::replace(&mut self.idle_after, now) != self.idle_after;
        let has_changed = if !self.blocks().has(Rule::IDLE_STATEMENTS_ARE_SET_ASIDE) {
            !std::mem::take(&mut self.idle).is_empty()
        } else if is_next || is_anew {
            let open = self.authority().open();
            let idle = open.into_iter().filter(|index| !self.has_effect(*index)).collect();
            let before = std::mem::replace(&mut self.idle, idle);
            before != self.idle
        } else {
            let mut has_changed = false;
            for index in changed {
                let is_idle = !self.blocks().is_final(*index) && !self.has_effect(*index);
                has_changed |= if is_idle { self.idle.insert(*index) } else { self.idle.remove(index) };
            }
            has_changed
        };
        if has_changed {
            let mut open = self.authority().open();
            let last = self.blocks().last().and_then(|last| self.graph.index(&last.proposal));
            open.extend(last);
            open.sort_unstable();
            self.graph.set_aside(&open, &self.idle);
        }
    }

    /// Returns true if a statement counts, or may be needed to count others.
    fn has_effect(&self, index: Index) -> bool {
        let statement = &self.graph.entries()[index].statement;
        // Votes on blocks and epochs stay necessary after their authors have lost their seats.
        let is_vote = |body: &Body| matches!(body.properties().object, Object::Root | Object::Block);
        self.judgement.is_valid(index)
            || (statement.body().is_some_and(is_vote) && self.idle_after.1.contains(&statement.author()))
    }

    /// Returns the statements in no block that have no effect, because their authors have no right to them. They cost
    /// nothing: new statements do not name them as parents, so they never become final. Empty below level 3.
    pub fn idle(&self) -> &BTreeSet<Index> {
        &self.idle
    }

    /// Returns the statements that are in no block.
    pub fn open(&self) -> Vec<Index> {
        self.authority().open()
    }

    /// Returns the place of a statement among those that a peer gets: the blocks in order, then other statements, and
    /// those without effect last. So the peer never has many that are in no block there, and a flood delays nothing.
    pub fn rank(&self, id: &StatementId) -> u32 {
        let Some(index) = self.graph.index(id) else { return u32::MAX };
        match self.blocks().since(index) {
            u32::MAX if !self.idle.contains(&index) => u32::MAX - 1,
            block => block,
        }
    }

    /// Returns the number of statements that a new block would make final, except those about blocks.
    pub fn open_statements(&self) -> usize {
        let is_vote = |index: &&Index| matches!(self.graph.entries()[**index].statement.body(), Some(Body::Block(_)));
        let idle = self.idle.len() - self.idle.iter().filter(is_vote).count();
        self.blocks().open_statements().saturating_sub(idle)
    }

    pub fn id(&self) -> DocumentId {
        self.graph.document()
    }

    pub fn graph(&self) -> &Graph {
        &self.graph
    }

    pub fn state(&self) -> &Arc<DocumentState> {
        &self.state
    }

    /// The mesh's state, if this is the mesh's document.
    pub fn mesh(&self) -> Option<&MeshState> {
        match &*self.state {
            DocumentState::Mesh(state) => Some(state),
            DocumentState::Tenant(_) => None,
        }
    }

    /// The tenant's state, if this is a tenant's document.
    pub fn tenant(&self) -> Option<&TenantState> {
        match &*self.state {
            DocumentState::Tenant(state) => Some(state),
            DocumentState::Mesh(_) => None,
        }
    }

    /// Returns the SHA-256 of all ids and the folded state, which must be up to date. Nodes of the first release
    /// compare it. The cost grows with the document, so a large one that they cannot serve has a cheaper digest.
    pub fn digest(&self) -> [u8; 32] {
        debug_assert!(!self.stale, "the digest of statements with the state of fewer");
        *self.digest.get_or_init(|| match self.tenant() {
            Some(tenant) if tenant.is_at_level_3() && self.graph.len() > COMPARED_WHOLE => {
                self.digest_by_bucket(&BTreeSet::new())
            }
            _ => digest(self.graph.ids(), &self.whole_state()),
        })
    }

    /// Returns the digest by which users see whether nodes agree. For small documents it covers everything, as in the
    /// first release, except [`Document::idle`]. Nodes may differ in these, because each stores only a few.
    pub fn shown_digest(&self) -> [u8; 32] {
        let is_whole = self.counting_statements() <= SHOWN_WHOLE;
        if self.idle.is_empty() && is_whole {
            return self.digest();
        }
        *self.shown_digest.get_or_init(|| {
            let idle: BTreeSet<StatementId> = self.idle.iter().map(|index| self.graph.entries().id(*index)).collect();
            match is_whole {
                true => digest(self.graph.ids().filter(|id| !idle.contains(id)), &self.whole_state()),
                false => self.digest_by_bucket(&idle),
            }
        })
    }

    fn digest_by_bucket(&self, left_out: &BTreeSet<StatementId>) -> [u8; 32] {
        let root = self.graph.bucket_root_without(left_out);
        Sha256::new().chain_update(root).chain_update(self.fingerprint()).finalize().into()
    }

    /// Returns the number of statements, except [`Document::idle`].
    pub fn counting_statements(&self) -> usize {
        self.graph.len() - self.idle.len()
    }

    /// Returns a digest of the state, which must be up to date. The cost depends on what changed since the last call.
    pub fn fingerprint(&self) -> [u8; 32] {
        debug_assert!(!self.stale, "the fingerprint of statements with the state of fewer");
        self.fingerprint.of(&self.state)
    }

    /// Returns the level that a majority of the document's admins or nodes uses, if it is newer than this version's.
    /// The document is then stored and forwarded, but not served.
    pub fn above(&self) -> Option<Level> {
        self.above
    }

    /// Returns true if a stored statement does not count at present: its author had no right to it, or it is a false
    /// accusation.
    pub fn is_invalid(&self, id: &StatementId) -> bool {
        self.graph.index(id).is_some_and(|index| !self.judgement.is_valid(index)) || self.doubt(id).is_some()
    }

    /// Returns true if a stored statement counts and, if it is a proposal, has taken effect. A new one has no effect
    /// before the next [`Document::refold`].
    pub fn is_in_effect(&self, id: &StatementId) -> bool {
        let index = self.graph.index(id).filter(|index| self.judgement.is_valid(*index));
        index.is_some_and(|index| self.authority().is_effective(index))
    }

    /// Returns the custodians that stated that they store a revocation, with the times of their first statements.
    pub fn witnessed_at(&self, revocation: &StatementId) -> BTreeMap<NodeId, WallTime> {
        let witnesses = self.fold_cache.witnesses_of(revocation).filter(|index| self.judgement.is_valid(*index));
        let said =
            |index| self.graph.entries().visit(index, |entry| (entry.statement.author(), entry.statement.time()));
        witnesses.rev().map(said).collect()
    }

    /// Returns a custodian's votes for versions of a key, with the times at which it signed them.
    pub(crate) fn key_votes_by(&self, custodian: &NodeId, key: &KeyId) -> Vec<(WallTime, &KeyVote)> {
        let statements = self.fold_cache.statements_of_key(key).map(|index| &self.graph.entries()[index].statement);
        let votes = statements.filter_map(|statement| match statement.body()? {
            Body::VoteKey(vote) if statement.author() == *custodian => Some((statement.time(), &**vote)),
            _ => None,
        });
        votes.collect()
    }

    /// Returns the reason why a stored accusation does not count.
    pub fn doubt(&self, id: &StatementId) -> Option<&AccusationRejected> {
        self.fold_cache.doubt(id)
    }

    /// Returns everyone who has or had a right in this document: founders, admins, nodes and holders of roles. The
    /// rights of an author follow from the statement's ancestors, so a statement by anyone else cannot be valid.
    pub(crate) fn known_principals(&self) -> BTreeSet<PrincipalId> {
        let holding = self.graph.frame().iter().filter(|index| self.judgement.is_valid(**index));
        holding
            .filter_map(|index| self.graph.entries()[*index].statement.body())
            .flat_map(|body| body.references().empowers)
            .collect()
    }

    /// Returns the results of evaluating the statements' authority.
    pub fn judgement(&self) -> &AuthorityState {
        &self.judgement
    }

    /// Returns the evaluation of the statements, to ask who had the right to sign what.
    pub fn authority(&self) -> Authority<'_> {
        Authority::made(&self.graph, &self.judgement)
    }
}

/// Returns the highest level of statements in the document that this version cannot read, if more than half of the
/// admins or of the nodes have signed such statements. A single admin or node therefore cannot stop the document.
fn above(graph: &Graph, authority: &Authority<'_>, state: &DocumentState) -> Option<Level> {
    let mut levels: BTreeMap<PrincipalId, Level> = BTreeMap::new();
    for index in graph.frame() {
        let statement = &graph.entries()[*index].statement;
        if let Content::NewerLevel(level) = statement.content()
            && authority.has_standing(*index)
        {
            let known = levels.entry(statement.author()).or_insert(*level);
            *known = (*known).max(*level);
        }
    }
    if levels.is_empty() {
        return None;
    }
    let nodes: Vec<PrincipalId> = match state {
        DocumentState::Mesh(mesh) => mesh.nodes.keys().copied().collect(),
        DocumentState::Tenant(tenant) => tenant.nodes.keys().copied().collect(),
    };
    let admins: Vec<PrincipalId> = authority.all_admins().into_iter().collect();
    let is_asked_by =
        |all: &Vec<PrincipalId>| all.iter().filter(|who| levels.contains_key(who)).count() > all.len() / 2;
    (is_asked_by(&admins) || is_asked_by(&nodes)).then(|| levels.into_values().max()).flatten()
}

fn digest(ids: impl Iterator<Item = StatementId>, state: &DocumentState) -> [u8; 32] {
    let mut hash = Sha256::new();
    hash.update(b"keymesh document digest v1");
    for id in ids {
        hash.update(id.as_bytes());
    }
    // The state has only ordered maps and sets, so equal states have equal JSON.
    match serde_json::to_vec(state) {
        Ok(text) => hash.update(text),
        Err(never) => unreachable!("state of maps with string keys serialises: {never}"),
    }
    hash.finalize().into()
}
