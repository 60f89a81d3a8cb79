//! Moves the past of a tenant's document to the [archive](crate::archive), and continues from its checkpoint.

use std::sync::Arc;

use keymesh_wire::body::Body;
use keymesh_wire::ids::{NodeId, StatementId};
use keymesh_wire::suite::LEVEL;

use super::{Document, Fold, above};
use crate::archive::{Changes, DocumentArchive, Table, record};
use crate::state::authority::{Authority, AuthorityState, ChainLink};
use crate::state::graph::{Graph, GraphCheckpoint};
use crate::state::tenant::Retired;
use crate::state::{DocumentState, TenantState};

/// Raise this when a row changes its encoding or its meaning between two releases.
const FORMAT: u32 = 7;
/// Each archiving writes a checkpoint of all that stays in memory. So it waits until it frees one part in this many of
/// that.
const PART: usize = 16;

/// Everything that a start needs besides the other rows and the store.
pub(super) struct Checkpoint {
    version: String,
    pub(super) graph: GraphCheckpoint,
    pub(super) judgement: AuthorityState,
    pub(super) retired: Retired,
}

record!(Checkpoint { version, graph, judgement, retired });

/// Returns the version of the program, because another one may evaluate statements differently.
fn version() -> String {
    format!("{} {LEVEL} {FORMAT}", env!("CARGO_PKG_VERSION"))
}

impl Checkpoint {
    /// Returns the checkpoint of a document, if this version wrote one.
    pub(super) fn read(archive: &DocumentArchive) -> Option<Self> {
        archive.checkpoint::<Self>().filter(|checkpoint| checkpoint.version == version())
    }
}

impl Document {
    /// Returns true if enough has become final to call [`Document::archive`]. `batch_size` is the least that is worth it.
    pub(crate) fn is_worth_archiving(&self, batch_size: usize) -> bool {
        // Below level 3, custodians compare digests of all revocations for each lease.
        let Some(tenant) = self.tenant().filter(|tenant| tenant.is_at_level_3()) else { return false };
        let finals = self.blocks().final_statements();
        let freed = finals - self.final_when_archived + tenant.ended_objects(&self.fold_cache);
        let kept = self.graph.frame().len() + self.graph.archived_frame() / PART + self.graph.len() - finals;
        let is_ready = !self.stale && !self.judgement.has_new_links() && self.fold == Fold::Incremental;
        is_ready && freed >= batch_size.max(kept / PART).max(1)
    }

    /// Moves final statements and retired objects to the archive of the node `me`, and writes a checkpoint. All
    /// statements and links of the document must be in the store.
    pub fn archive(&mut self, archive: &DocumentArchive, me: &NodeId) {
        let mut changes = Changes { replaces_all: self.graph.archive().is_none(), ..Changes::default() };
        let authority = Authority::made(&self.graph, &self.judgement);
        let DocumentState::Tenant(tenant) = Arc::make_mut(&mut self.state) else { return };
        let moved = authority.archivable();
        // Each part is moved after those that read it, because the rows are written last.
        tenant.move_to(archive, (&self.graph, &authority), me, &mut self.fold_cache, &mut changes);
        self.judgement.move_to(archive, &moved, &mut changes);
        self.graph.move_to(archive, &moved, &mut changes);
        let (judgement, retired) = (std::mem::take(&mut self.judgement), tenant.checkpoint());
        let checkpoint = Checkpoint { version: version(), graph: self.graph.checkpoint(), judgement, retired };
        changes.put(Table::Checkpoint.all(), &checkpoint);
        self.judgement = checkpoint.judgement;
        archive.rows().write(&self.id(), changes);
        self.final_when_archived = self.blocks().final_statements();
    }

    /// Frees the archived statements that were read.
    pub(crate) fn forget_read(&mut self) {
        self.graph.forget_read();
    }

    /// Returns the state with all objects, as a node without an archive has it. Reads all retired ones.
    pub fn whole_state(&self) -> Arc<DocumentState> {
        match self.tenant().filter(|_| self.graph.archive().is_some()) {
            Some(tenant) => Arc::new(DocumentState::Tenant(tenant.whole())),
            None => self.state.clone(),
        }
    }

    /// Reads all archived statements and links into memory. The caller must evaluate everything again.
    pub(super) fn recall_all(&mut self) {
        let Some(archive) = self.graph.archive().cloned() else { return };
        self.graph.recall_all();
        self.judgement.remember_earlier(stored_links(&archive));
        self.final_when_archived = 0;
    }

    /// Returns the document as it was at its checkpoint. The store must have all statements of `graph`.
    pub(super) fn resume(
        mut graph: Graph,
        judgement: AuthorityState,
        retired: Retired,
        archive: &DocumentArchive,
    ) -> Option<Self> {
        let Some(Body::TenantGenesis(genesis)) = graph.entries().first()?.statement.body() else { return None };
        let mut tenant = TenantState::begin(&graph, genesis);
        let authority = Authority::resume(&graph, judgement, archive);
        let mut fold_cache = tenant.resume(retired, archive, (&graph, &authority));
        let judgement = authority.into_judgement();
        for objects in TenantState::live_objects(archive) {
            tenant.resume_objects((&graph, &Authority::made(&graph, &judgement)), objects, &mut fold_cache);
            graph.forget_read();
        }
        tenant.finish_resuming(&mut fold_cache);
        let mut document = Self::of(graph, DocumentState::Tenant(tenant), judgement, fold_cache);
        document.above = above(&document.graph, &document.authority(), &document.state);
        document.update_idle(&Default::default(), true);
        document.final_when_archived = document.blocks().final_statements();
        Some(document)
    }
}

/// Returns the blocks and restores that a document followed according to the store, in order.
pub(super) fn stored_links(archive: &DocumentArchive) -> impl Iterator<Item = ChainLink> {
    let link_after = |after: Option<StatementId>| {
        archive.store().link(&archive.document(), after.as_ref()).map(|next| ChainLink { after, next })
    };
    std::iter::successors(link_after(None), move |link| link_after(Some(link.next)))
}
