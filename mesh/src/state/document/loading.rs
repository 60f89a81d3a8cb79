//! Loads a document from a node's store, with little memory.
//!
//! If the archive has a checkpoint that fits the store, the document continues from there. Otherwise, the node *replays*
//! it: it adds the statements block by block, in the order that it remembers, and archives them on the way.

use std::collections::BTreeSet;

use itertools::{EitherOrBoth, Itertools};
use keymesh_wire::ids::{NodeId, StatementId};
use keymesh_wire::statement::{CheckedStatement, StatementError};

use super::Document;
use super::archiving::{Checkpoint, stored_links};
use crate::archive::DocumentArchive;
use crate::state::assembly::{Assembled, assemble_after};
use crate::state::authority::ChainLink;
use crate::state::graph::Graph;

/// A replay folds and archives when it has added this many times the archive's batch size.
const BATCHES_PER_FOLD: usize = 64;
/// The number of ids that are read from the store at a time.
const PAGE: usize = 4096;

impl Document {
    /// Loads a document for the node `me`. Returns `None` if its first statement is not stored.
    pub fn load(archive: &DocumentArchive, me: NodeId) -> Result<Option<Assembled>, StatementError> {
        match resumed(archive) {
            Some((mut document, newer)) => {
                document.trust_first_block_of(vec![me]);
                complete(document, archive, &newer).map(Some)
            }
            None => Self::replay(archive, me, &BTreeSet::new()),
        }
    }

    /// Loads a document without its checkpoint, and without the statements in `left_out`, on which no others build.
    pub fn replay(
        archive: &DocumentArchive,
        me: NodeId,
        left_out: &BTreeSet<StatementId>,
    ) -> Result<Option<Assembled>, StatementError> {
        let Some(mut document) = read(archive, &archive.document().into())?.and_then(Self::begin) else {
            return Ok(None);
        };
        document.trust_first_block_of(vec![me]);
        document.judgement.set_replaying(true);
        let (mut folded, mut is_complete, batch_size) = (0, true, archive.rows().batch_size());
        for link in stored_links(archive) {
            is_complete = is_complete && document.insert_with_ancestors(archive, link.next)?;
            // The fold stops before this link, because the votes for the previous block arrive with it.
            if is_complete && document.graph.len() - folded >= batch_size * BATCHES_PER_FOLD {
                folded = document.graph.len();
                document.refold();
                if document.is_worth_archiving(batch_size) && archive.rows().has_space() {
                    document.archive(archive, &me);
                }
            }
            document.remember(&[link]);
        }
        document.judgement.set_replaying(false);
        let mut rest = stored_beyond(&document.graph, archive).unwrap_or_default();
        rest.retain(|id| !left_out.contains(id));
        complete(document, archive, &rest).map(Some)
    }

    /// Adds a stored statement after its ancestors. Returns false if one of them is not stored.
    fn insert_with_ancestors(&mut self, archive: &DocumentArchive, id: StatementId) -> Result<bool, StatementError> {
        let (mut waiting, mut next): (Vec<CheckedStatement>, _) = (Vec::new(), Some(id));
        loop {
            match next {
                Some(id) => match read(archive, &id)? {
                    Some(statement) => waiting.push(statement),
                    None => return Ok(false),
                },
                None => drop(waiting.pop().map(|statement| self.insert(statement))),
            }
            let Some(last) = waiting.last() else { return Ok(true) };
            next = last.parents().iter().find(|parent| !self.graph.contains(parent)).copied();
        }
    }
}

/// Returns the document at its checkpoint, and the ids of the statements that were stored since. Returns `None` without a
/// checkpoint, and if the store lacks something that is in it, because one of the two files was replaced.
fn resumed(archive: &DocumentArchive) -> Option<(Document, Vec<StatementId>)> {
    let Checkpoint { graph, judgement, retired, .. } = Checkpoint::read(archive)?;
    let mut links = stored_links(archive);
    links.find(|link| Some(link.next) == judgement.last_followed())?;
    let is_stored = |id: StatementId| archive.store().statement(&archive.document(), &id).is_some();
    if !graph.resident_ids().all(is_stored) {
        return None;
    }
    let graph = Graph::from_checkpoint(graph, archive);
    let newer = stored_beyond(&graph, archive)?;
    let mut document = Document::resume(graph, judgement, retired, archive)?;
    document.remember(&links.collect::<Vec<ChainLink>>());
    Some((document, newer))
}

/// Returns the ids of the stored statements that are not in `graph`, or `None` if the store lacks one that is.
fn stored_beyond(graph: &Graph, archive: &DocumentArchive) -> Option<Vec<StatementId>> {
    let page_after = |after: Option<&StatementId>| archive.store().ids(&archive.document(), after, PAGE);
    let pages = std::iter::successors(Some(page_after(None)), |page| Some(page_after(Some(page.last()?))));
    let differences = pages.flatten().merge_join_by(graph.ids(), Ord::cmp).filter_map(|id| match id {
        EitherOrBoth::Both(..) => None,
        EitherOrBoth::Left(only_stored) => Some(Some(only_stored)),
        EitherOrBoth::Right(_) => Some(None),
    });
    differences.collect()
}

/// Adds these stored statements in any order, and folds the document.
fn complete(
    mut document: Document,
    archive: &DocumentArchive,
    ids: &[StatementId],
) -> Result<Assembled, StatementError> {
    // The store has listed these, so a failed read is no reason to leave one out.
    let statements = ids.iter().map(|id| Ok(read(archive, id)?.unwrap_or_else(|| archive.statement(id))));
    let statements = statements.collect::<Result<_, StatementError>>()?;
    // Links can be due even if no statement is new.
    document.stale = true;
    Ok(assemble_after(document, statements))
}

/// Reads a stored statement. Frees its envelope if there can be millions of its kind.
fn read(archive: &DocumentArchive, id: &StatementId) -> Result<Option<CheckedStatement>, StatementError> {
    let Some(bytes) = archive.store().statement(&archive.document(), id) else { return Ok(None) };
    let mut statement = CheckedStatement::from_own_store(&bytes)?;
    if statement.signed_body().is_some_and(|body| body.is_about_one_object()) {
        statement.forget_envelope();
    }
    Ok(Some(statement))
}
