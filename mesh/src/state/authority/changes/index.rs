//! The chains of steps in a document, and which of them are *current*: no block has changed one of their objects after the block
//! that their author had read. This depends only on the statements and the blocks, not on the order of arrival.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, Target};
use keymesh_wire::ids::{KeyId, PrincipalId, StatementId};
use keymesh_wire::time::WallTime;
use keymesh_wire::{codec, limits};
use sha2::{Digest, Sha256};

use crate::archive::record;
use crate::mutant::{self, Mutant};
use crate::state::authority::blocks::FRESH;
use crate::state::graph::{Graph, Index};

/// The hash of a list of steps. It covers no author, time or block.
type ChangeId = [u8; 32];

/// The place of a step or a proposal in its chain.
#[derive(Debug, Clone, Copy)]
struct Link {
    /// The previous step; absent for the first one.
    previous: Option<Index>,
    /// The statement that the first step names as a block, and the number in it.
    block: (Index, u32),
    /// The number of steps up to here.
    length: usize,
    /// The hash of these steps.
    change: ChangeId,
    is_step: bool,
}

/// See the [module](self).
#[derive(Debug, Clone, Default)]
pub(in crate::state::authority) struct ChangeIndex {
    /// The steps and proposals whose chains are well formed.
    links: BTreeMap<Index, Link>,
    current: BTreeSet<Index>,
    withdrawals: BTreeMap<(ChangeId, PrincipalId), Vec<Index>>,
    /// For each step in effect, the proposal that applied it.
    applied_by: BTreeMap<Index, Index>,
    /// For each proposal in effect, the signatures that counted.
    signatures: BTreeMap<Index, Vec<Index>>,
    /// The number and the time of the last block that changed an object. An entry lasts as long as a signature.
    changed_in: BTreeMap<Target, (u32, WallTime)>,
    /// The last block whose changes may be missing in `changed_in`. A chain from before it is not current.
    forgotten_until: u32,
}

record!(Link { previous, block, length, change, is_step });
record!(ChangeIndex { links, current, withdrawals, applied_by, signatures, changed_in, forgotten_until });

impl ChangeIndex {
    /// Adds a statement if it is a step, a change's proposal, or the withdrawal of a signature under one.
    pub(in crate::state::authority) fn add(&mut self, graph: &Graph, index: Index) {
        let statement = &graph.entries()[index].statement;
        let link = match statement.signed_body() {
            Some(Body::Step(step)) => self.link_of_step(graph, index, &step.follows, &step.body),
            Some(Body::ProposeChange(proposal)) => self.continued(graph, index, &proposal.follows),
            _ => None,
        };
        if let Some(link) = link {
            self.links.insert(index, link);
            self.keep_if_current(graph, index);
        }
        if let Some(link) = withdrawn_change(graph, index).and_then(|proposal| self.links.get(&proposal)) {
            self.withdrawals.entry((link.change, statement.author())).or_default().push(index);
        }
    }

    fn link_of_step(&self, graph: &Graph, index: Index, follows: &StatementId, body: &Body) -> Option<Link> {
        let earlier = parent(graph, index, follows)?;
        let before = match graph.entries()[earlier].statement.body()? {
            Body::Block(block) => {
                Link { previous: None, block: (earlier, block.number), length: 0, change: [0; 32], is_step: true }
            }
            previous if previous.step_target() < body.step_target() => self.continued(graph, index, follows)?,
            _ => return None,
        };
        let change = Sha256::new().chain_update(before.change).chain_update(codec::encode(body)).finalize().into();
        (before.length < limits::CHANGE_STEPS).then_some(Link {
            length: before.length + 1,
            change,
            is_step: true,
            ..before
        })
    }

    /// Returns the link of a proposal that follows a step of the same author.
    fn continued(&self, graph: &Graph, index: Index, follows: &StatementId) -> Option<Link> {
        let previous = parent(graph, index, follows)?;
        let [author, of_previous] = [index, previous].map(|index| graph.entries()[index].statement.author());
        let link = self.links.get(&previous).filter(|link| link.is_step && author == of_previous)?;
        Some(Link { previous: Some(previous), is_step: false, ..*link })
    }

    pub(super) fn contains(&self, index: Index) -> bool {
        self.links.contains_key(&index)
    }

    pub(in crate::state::authority) fn is_step(&self, index: Index) -> bool {
        self.links.get(&index).is_some_and(|link| link.is_step)
    }

    pub(super) fn is_current(&self, index: Index) -> bool {
        self.current.contains(&index)
    }

    /// Returns the steps and proposals that are current.
    pub(in crate::state::authority) fn current(&self) -> impl Iterator<Item = Index> {
        self.current.iter().copied()
    }

    /// Returns the current proposals, in lists of equal ones.
    pub(super) fn current_proposals(&self) -> Vec<Vec<Index>> {
        let mut equal: BTreeMap<ChangeId, Vec<Index>> = BTreeMap::new();
        for index in self.current().filter(|index| !self.is_step(*index)) {
            equal.entry(self.links[&index].change).or_default().push(index);
        }
        equal.into_values().collect()
    }

    pub(super) fn previous(&self, index: Index) -> Option<Index> {
        self.links.get(&index)?.previous
    }

    /// Returns the steps of a proposal, the last one first.
    pub(super) fn steps_backwards(&self, proposal: Index) -> impl Iterator<Item = Index> {
        let last = self.previous(proposal).filter(|_| !self.is_step(proposal));
        std::iter::successors(last, |step| self.previous(*step))
    }

    /// Returns the statement that a chain names as its block.
    pub(super) fn block_of(&self, index: Index) -> Option<Index> {
        Some(self.links.get(&index)?.block.0)
    }

    /// Returns an author's withdrawals of signatures under this proposal or an equal one.
    pub(super) fn withdrawals(&self, proposal: Index, author: PrincipalId) -> &[Index] {
        let all = self.links.get(&proposal).and_then(|link| self.withdrawals.get(&(link.change, author)));
        all.map_or(&[], Vec::as_slice)
    }

    pub(super) fn applied_by(&self, step: Index) -> Option<Index> {
        self.applied_by.get(&step).copied()
    }

    pub(super) fn signatures_of_applied(&self, proposal: Index) -> Option<&[Index]> {
        self.signatures.get(&proposal).map(Vec::as_slice)
    }

    /// Records that a proposal was applied. `equal` contains it, and the others whose signatures counted.
    pub(super) fn note_applied(&mut self, proposal: Index, equal: &[Index], signatures: &[Index]) {
        let steps: Vec<Index> = self.steps_backwards(proposal).collect();
        self.applied_by.extend(steps.into_iter().map(|step| (step, proposal)));
        self.signatures.extend(equal.iter().map(|proposal| (*proposal, signatures.to_vec())));
    }

    /// Records that these statements took effect in the block with this number and time.
    pub(super) fn note_changed(&mut self, graph: &Graph, statements: &[Index], (number, now): (u32, WallTime)) {
        let bodies = statements.iter().filter_map(|index| graph.entries()[*index].statement.body());
        self.note_targets(graph, bodies.flat_map(Body::targets).collect(), (number, now));
    }

    /// Records that a block has confirmed the transfer of a key, so that earlier changes of its owner are outdated.
    pub(in crate::state::authority) fn note_transfer(&mut self, graph: &Graph, key: KeyId, block: (u32, WallTime)) {
        self.note_targets(graph, vec![Target::Owner(key)], block);
    }

    fn note_targets(&mut self, graph: &Graph, targets: Vec<Target>, (number, now): (u32, WallTime)) {
        let old = self.changed_in.extract_if(.., |_, (_, time)| time.plus(FRESH) < now);
        let forgotten = old.map(|(_, (block, _))| block).max();
        if forgotten.is_some() || !targets.is_empty() {
            self.changed_in.extend(targets.into_iter().map(|target| (target, (number, now))));
            self.forget_until(graph, forgotten.unwrap_or(0));
        }
    }

    /// Treats all objects as changed in this block, and checks again which chains are current.
    pub(super) fn forget_until(&mut self, graph: &Graph, block: u32) {
        self.forgotten_until = self.forgotten_until.max(block);
        // A step comes after the previous one in the graph.
        std::mem::take(&mut self.current).into_iter().for_each(|index| self.keep_if_current(graph, index));
    }

    fn keep_if_current(&mut self, graph: &Graph, index: Index) {
        let Link { previous, block: (_, read), .. } = self.links[&index];
        let is_unchanged = |target: &Target| {
            self.changed_in.get(target).is_none_or(|(block, _)| *block <= read)
                || mutant::is(Mutant::OutdatedChangeApplies)
        };
        let targets = graph.entries()[index].statement.body().map(Body::targets).unwrap_or_default();
        if read >= self.forgotten_until
            && previous.is_none_or(|previous| self.is_current(previous))
            && targets.iter().all(is_unchanged)
        {
            self.current.insert(index);
        }
    }
}

/// Returns the index of a statement if it is a parent of the one at `child`.
fn parent(graph: &Graph, child: Index, id: &StatementId) -> Option<Index> {
    graph.entries()[child].statement.parents().contains(id).then(|| graph.index(id))?
}

/// Returns the proposal of a change, if the statement at `index` withdraws it or an endorsement of it.
pub(in crate::state::authority) fn withdrawn_change(graph: &Graph, index: Index) -> Option<Index> {
    let Body::Withdraw(signature) = graph.entries()[index].statement.body()? else { return None };
    let proposal = match graph.get(signature)?.body()? {
        Body::Endorse(proposal) => proposal,
        _ => signature,
    };
    matches!(graph.get(proposal)?.body()?, Body::ProposeChange(_)).then(|| graph.index(proposal))?
}
