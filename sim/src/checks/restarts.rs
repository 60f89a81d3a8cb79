//! I8: a node that starts has the same state as before it stopped, also in the fields that no digest covers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_mesh::replica::Replica;
use keymesh_mesh::state::{Document, DocumentState};
use keymesh_wire::ids::{DocumentId, NodeId, StatementId};
use keymesh_wire::time::WallTime;

/// What a core had in memory, by document.
#[derive(Debug)]
pub(crate) struct Memory(BTreeMap<DocumentId, Loaded>);

/// One document, independent of the order of its statements and of what is archived.
#[derive(Debug)]
struct Loaded {
    /// The digest of the ids, and the last block.
    inputs: ([u8; 32], Option<StatementId>),
    state: Arc<DocumentState>,
    fingerprint: [u8; 32],
    verdicts: BTreeMap<StatementId, Verdict>,
    /// The statements that wait for a block, and their number.
    awaited: (BTreeSet<StatementId>, usize),
    /// The voters, the nodes that vote for machines, and the next end of a right.
    blocks: (Vec<Vec<NodeId>>, BTreeSet<NodeId>, Option<WallTime>),
}

/// Whether a statement is valid, in effect, late and quarantined, its height, and the time of its block.
type Verdict = ([bool; 4], Option<u64>, Option<WallTime>);

impl Loaded {
    fn of(document: &Document) -> Self {
        let (graph, authority, blocks) = (document.graph(), document.authority(), document.blocks());
        let verdict = |index: usize| {
            let (valid, effective) = (authority.is_valid(index), authority.is_effective(index));
            let (id, flags) = (
                graph.entries().id(index),
                [valid, effective, authority.is_late(index), authority.is_quarantined(index)],
            );
            (id, (flags, graph.height(&id), blocks.time_of(index)))
        };
        let voters = document.voters().into_iter().map(|committee| committee.members).collect();
        Self {
            inputs: inputs(document),
            state: document.whole_state(),
            fingerprint: document.fingerprint(),
            verdicts: (0..graph.len()).map(verdict).collect(),
            awaited: (document.awaited().into_iter().collect(), document.open_statements()),
            blocks: (voters, blocks.enrollers().clone(), blocks.next_end()),
        }
    }
}

fn inputs(document: &Document) -> ([u8; 32], Option<StatementId>) {
    (document.graph().bucket_root(), document.blocks().last().map(|last| last.proposal))
}

impl Memory {
    pub fn of(replica: &Replica) -> Self {
        Self(replica.held().map(|document| (document.id(), Loaded::of(document))).collect())
    }

    /// Returns the documents of which `replica` has the same statements and blocks, each with the parts that differ.
    pub(crate) fn compare_with(&self, replica: &Replica) -> Vec<(DocumentId, Vec<&'static str>)> {
        let compare = |document: &Document| {
            let before = self.0.get(&document.id()).filter(|before| before.inputs == inputs(document))?;
            let Loaded { inputs: _, state, fingerprint, verdicts, awaited, blocks } = Loaded::of(document);
            let parts = [
                ("fields in its state", state == before.state),
                ("digests", fingerprint == before.fingerprint),
                ("verdicts on the statements", verdicts == before.verdicts),
                ("statements that wait for a block", awaited == before.awaited),
                ("voters or ends of rights", blocks == before.blocks),
            ];
            Some((document.id(), parts.into_iter().filter(|(_, is_equal)| !is_equal).map(|(part, _)| part).collect()))
        };
        replica.held().filter_map(compare).collect()
    }
}
