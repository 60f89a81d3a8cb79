//! A key's *tenure*: the time since it was last assigned, transferred or lent, with the marks that count in it.
//!
//! A transfer names the tenure and the mark that its voters saw. The fold goes through the blocks, with the admins' decisions first,
//! and carries out each confirmed transfer for which both still apply. That starts a new tenure, so no rival wins after it.
//!
//! The successor keeps the mark until it has made its own, so that a disk still moves if the successor fails early.
//!
//! A loan starts a new tenure, too, and a borrower never inherits. Otherwise, the snapshot in a drill could prove that
//! it is the production disk.

use std::collections::BTreeMap;

use keymesh_wire::body::{Body, InstanceFacts, Mark, Owner, TenureId, Transfer};
use keymesh_wire::disks::MarkStatus;
use keymesh_wire::ids::{BlobHash, KeyId, PrincipalId, StatementId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::serialise::as_pairs;
use super::unused::Destructions;
use super::{Key, TenantState};
use crate::archive::record;
use crate::mutant::{self, Mutant};
use crate::state::authority::{Authority, transfer_id};
use crate::state::graph::{Graph, Index};

/// All that decides who gets a key after its owner, or instead of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Tenure {
    /// See [`TenureId::changes`].
    changes: Option<BlobHash>,
    /// The latest mark of each agent, by the restore that it names. Nodes publish only those of owners, but that is not checked here.
    #[serde(serialize_with = "as_pairs")]
    marks: BTreeMap<(PrincipalId, Option<StatementId>), Marked>,
    /// The end of the last loan to each machine that ever had one.
    #[serde(serialize_with = "as_pairs")]
    pub loans: BTreeMap<Owner, WallTime>,
    /// The instances that have lost the key by transfers since its last assignment, oldest first.
    predecessors: Vec<String>,
    was_shared: bool,
    pub(super) destructions: Destructions,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Marked {
    time: WallTime,
    secret: Option<PrincipalId>,
    is_final: bool,
}

record!(Tenure { changes, marks, loans, predecessors, was_shared, destructions });
record!(Marked { time, secret, is_final });

/// Something that a block did to a key.
enum Event<'g> {
    Assignment,
    Loan,
    Transfer(&'g Transfer),
}

impl Tenure {
    /// Folds the statements in effect about a key. Also returns the last transfer since an assignment.
    pub(super) fn fold<'g>(
        graph: &'g Graph,
        authority: &Authority<'_>,
        statements: &[Index],
    ) -> (Self, Option<&'g Transfer>) {
        let (mut tenure, mut events, mut marks, mut loans) = (Self::default(), Vec::new(), Vec::new(), Vec::new());
        for index in statements.iter().copied() {
            let statement = &graph.entries()[index].statement;
            let (block, id) = (|| authority.block_of_effect(index), BlobHash::from_bytes(*statement.id().as_bytes()));
            match statement.body() {
                Some(Body::SetOwner(_)) => events.push((block().unwrap_or(0), id, Event::Assignment)),
                Some(Body::LendKey(loan)) => {
                    events.push((block().unwrap_or(0), id, Event::Loan));
                    loans.push((index, loan));
                }
                Some(Body::VoteTransfer(transfer)) => {
                    events.extend(block().map(|block| (block, transfer_id(transfer), Event::Transfer(transfer))));
                }
                Some(Body::MarkDisk(signed)) => marks.push((authority.blocks().since(index), &signed.mark)),
                Some(Body::ReportUse(_)) => tenure.was_shared = true,
                _ => {}
            }
        }
        events.sort_by_key(|(block, id, event)| (*block, matches!(event, Event::Transfer(_)), *id));
        let mut last = None;
        for (block, id, event) in events {
            tenure.add_marks(&marks, block, block);
            match event {
                Event::Assignment => (last, tenure.predecessors) = (None, Vec::new()),
                Event::Loan => {}
                Event::Transfer(transfer) if tenure.permits(transfer) => {
                    tenure.predecessors.push(transfer.from.machine.instance.clone());
                    last = Some(transfer);
                }
                Event::Transfer(_) => continue,
            }
            tenure.begin(id, &event);
        }
        tenure.add_marks(&marks, u32::MAX, authority.blocks().number());
        for (_, loan) in &loans {
            let to_machine = loans.iter().copied().filter(|(_, other)| other.machine == loan.machine);
            let until = graph.newest(to_machine, |(index, _)| *index).into_iter().map(|(_, newest)| newest.until).min();
            tenure.loans.insert(loan.machine.clone(), until.unwrap_or(loan.until));
        }
        (tenure, last)
    }

    /// Adds the marks of this tenure that are in a block up to `until`. Those up to `last_block` are final.
    fn add_marks(&mut self, marks: &[(u32, &Mark)], until: u32, last_block: u32) {
        for (block, mark) in marks.iter().filter(|(block, _)| *block <= until) {
            if mark.tenure.changes == self.changes || mutant::is(Mutant::MarkSurvivesAssignment) {
                let new = Marked { time: mark.time, secret: mark.secret, is_final: *block <= last_block };
                let known = self.marks.entry((mark.agent, mark.tenure.restore)).or_insert(new);
                *known = new.max(*known);
            }
        }
    }

    fn permits(&self, transfer: &Transfer) -> bool {
        if mutant::is(Mutant::RivalSuccessorsWin) {
            return true;
        }
        let marked = self.marks.get(&(transfer.from.agent, transfer.tenure.restore));
        transfer.tenure.changes == self.changes
            && (marked.is_some_and(|marked| marked.secret == Some(transfer.secret))
                || mutant::is(Mutant::BlockIgnoresMark))
    }

    /// Begins the tenure after an event with this id.
    fn begin(&mut self, id: BlobHash, event: &Event<'_>) {
        let before = self.changes.map_or([0; 32], |hash| *hash.as_bytes());
        self.changes = Some(BlobHash::of(&[before, *id.as_bytes()].concat()));
        self.marks.clear();
        if let Event::Transfer(transfer) = event
            && !mutant::is(Mutant::TransferDropsMark)
        {
            let kept = Marked { time: WallTime(0), secret: Some(transfer.secret), is_final: true };
            self.marks.insert((transfer.to.agent, transfer.tenure.restore), kept);
        }
    }

    /// Returns true if the key has had one owner only, and no loan.
    pub fn is_first(&self) -> bool {
        self.changes.is_none()
    }

    /// Returns the tenure as a key stores it.
    pub(super) fn boxed(self) -> Option<Box<Self>> {
        (self != Self::default()).then(|| Box::new(self))
    }
}

/// Returns true if a tenure follows from assignments alone. Nodes of level 5 have none, and compare their digests with ours.
pub(super) fn is_plain(tenure: &Option<Box<Tenure>>) -> bool {
    tenure.as_deref().is_none_or(|tenure| *tenure == Tenure { changes: tenure.changes, ..Tenure::default() })
}

impl Key {
    /// Returns the end of the last loan to the machine with these facts, even if it is past.
    pub fn loan_to(&self, facts: &InstanceFacts) -> Option<WallTime> {
        let loans = &self.tenure.as_deref()?.loans;
        loans.iter().find(|(machine, _)| machine.is(facts)).map(|(_, until)| *until)
    }

    /// Returns true if a node has reported that another machine than the owner gets the key.
    pub fn was_shared(&self) -> bool {
        self.tenure.as_ref().is_some_and(|tenure| tenure.was_shared)
    }

    /// Returns true if `context.owns` is true for a machine: it owns the key, or has borrowed it.
    pub fn is_held_by(&self, facts: &InstanceFacts, now: WallTime) -> bool {
        self.is_owned_by(facts) || self.loan_to(facts).is_some_and(|until| now < until)
    }
}

impl TenantState {
    /// Returns the keys that an instance has lost by transfers, with their present owners. This reads all keys in memory.
    pub fn successors_of(&self, instance: &str) -> BTreeMap<KeyId, Owner> {
        let was_its =
            |key: &Key| key.tenure.iter().flat_map(|tenure| &tenure.predecessors).any(|former| former == instance);
        let keys = self.owned_keys().filter(|(id, owner)| owner.instance != instance && was_its(&self.keys[id]));
        keys.map(|(id, owner)| (id, owner.clone())).collect()
    }

    /// Returns a key's present tenure, with the latest mark of an agent in it.
    pub(crate) fn mark_of(&self, key: &Key, agent: PrincipalId) -> MarkStatus {
        let tenure = key.tenure.as_deref();
        let restore = self.last_restore.filter(|_| !mutant::is(Mutant::MarkSurvivesRestore));
        let id = TenureId::new(tenure.and_then(|tenure| tenure.changes), restore);
        match tenure.and_then(|tenure| tenure.marks.get(&(agent, restore))) {
            Some(marked) => MarkStatus::new(id, marked.time, marked.secret, marked.is_final),
            None => MarkStatus::new(id, WallTime(0), None, false),
        }
    }
}
