//! I3 and I4: the voters agree only on blocks that follow the rules, regardless of the leader.
//!
//! A block is proposed by the voter whose turn it is, at a later time than the last one, and for a reason. It leaves
//! out no restriction that an honest voter for the block must have held for some seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_wire::body::{BlockMessage, Body, CommitteeSpec};
use keymesh_wire::ids::{DocumentId, NodeId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

use super::{CheckContext, place_of};
use crate::model::blocks::{Settled, replaces_voters};
use crate::model::statement_log::StatementLog;
use crate::observation::Observation;

/// Time after which every honest voter refuses a block without a restriction that it holds, in virtual milliseconds. The
/// rule is five seconds, and a voter may notice the restriction later than its disk.
const OMITTED: u64 = 10_000;

#[derive(Debug, Default)]
pub(super) struct Blocks {
    /// The checked blocks of each document, and the time at which the last one was agreed.
    checked: BTreeMap<DocumentId, (Option<Arc<Settled>>, u64)>,
    /// For each revocation, the time at which each node stored it.
    held: BTreeMap<StatementId, BTreeMap<usize, u64>>,
    /// The time at which each proposal was first on a disk.
    proposed: BTreeMap<StatementId, u64>,
    /// The time at which each node first signed something about a document since its start. Until peers have confirmed that
    /// its disk is current, it signs nothing and takes no part in blocks.
    active: BTreeMap<(usize, DocumentId), u64>,
    /// Nodes whose clock was changed, and which may therefore be late.
    tampered: BTreeSet<usize>,
}

impl Blocks {
    pub(super) fn on_observation(&mut self, observation: &Observation<'_>) {
        match observation {
            Observation::Started { node, .. } => {
                self.active.retain(|(other, _), _| other != node);
            }
            Observation::Clock { node, .. } | Observation::RolledBack { node } | Observation::Cloned { node, .. } => {
                self.tampered.insert(*node);
            }
            _ => {}
        }
    }

    pub(super) fn stored(
        &mut self,
        context: &mut CheckContext<'_>,
        node: usize,
        statement: &CheckedStatement,
        new: bool,
    ) {
        // The workload signs refreshes with the keys of nodes, even of fenced ones.
        let is_of_core = !matches!(statement.body(), Some(Body::RefreshShares(_)));
        if new && is_of_core && context.model.id(node) == Some(statement.author()) {
            self.active.entry((node, statement.document())).or_insert(context.at);
        }
        match statement.signed_body() {
            Some(Body::Revoke(_) | Body::RevokeGrant(_)) => {
                self.held.entry(statement.id()).or_default().entry(node).or_insert(context.at);
            }
            Some(Body::Block(word)) if new && word.act.is_new_block() => {
                self.proposed.insert(statement.id(), context.at);
            }
            Some(Body::Block(word)) if new && matches!(word.act, BlockMessage::Commit { .. }) => {
                self.agreed(context, statement.document());
            }
            _ => {}
        }
    }

    /// Checks the newest block if it was not checked before.
    fn agreed(&mut self, context: &mut CheckContext<'_>, document: DocumentId) {
        let Some(log) = context.model.log(&document) else { return };
        let Some(newest) = context.model.blocks(&document) else { return };
        let (before, since) = self.checked.entry(document).or_default().clone();
        let known = before.as_ref().map_or(0, |before| before.number());
        if newest.number() <= known {
            return;
        }
        context.coverage.count("blocks");
        // A block that was only on destroyed disks is replaced by another one with its number.
        let before = before.filter(|before| newest.follows(before));
        if let (Some(before), Some(block)) = (before, newest.proposal()) {
            let number = newest.number();
            let wrong = [
                wrong_leader(log, &before, block),
                wrong_time(log, &before, block),
                no_reason(log, (&before, &newest), block),
                self.omission(context, log, (&before, &newest), block, since),
            ];
            for what in wrong.into_iter().flatten() {
                context.wrong.push(format!("{what} in block {number} of {document}"));
            }
        }
        self.checked.insert(document, (Some(newest), context.at));
    }

    /// Returns a revocation that a block leaves out although the voters could not agree on it without someone who had held
    /// the revocation for some seconds since the last block.
    fn omission(
        &self,
        context: &CheckContext<'_>,
        log: &StatementLog,
        (before, after): (&Settled, &Settled),
        block: usize,
        since: u64,
    ) -> Option<String> {
        let proposed = *self.proposed.get(&log.id(block))?;
        let is_denied = |place: usize| {
            let author = log.author(place);
            let mut denials = log.of_kind("suspend-admin").chain(log.of_kind("remove-admin"));
            denials.any(|denial| match log.body(denial) {
                Some(Body::SuspendAdmin(who) | Body::RemoveAdmin(who)) => *who == author,
                _ => false,
            })
        };
        let has_right = |place: usize| {
            let author = log.author(place);
            let is_admin = |settled: &Settled| settled.admins.get(&author) == Some(&false);
            is_admin(before) && is_admin(after) && !is_denied(place)
        };
        let left_out = |id: &StatementId| {
            let place = log.place(id).filter(|place| !after.finals.has(*place) && has_right(*place));
            place.is_some()
        };
        let refuses = |node: &NodeId, held: &BTreeMap<usize, u64>| {
            let place = place_of(context.model, node).filter(|place| context.is_honest(*place));
            let place = place.filter(|place| !self.tampered.contains(place));
            let knows_since = |place: usize| {
                let active = *self.active.get(&(place, log.document()?))?;
                Some(active.max(since).max(*held.get(&place)?))
            };
            place.and_then(knows_since).is_some_and(|knows_since| proposed >= knows_since + OMITTED)
        };
        let cannot_agree = |spec: &CommitteeSpec, held: &BTreeMap<usize, u64>| {
            let others = spec.members.iter().filter(|member| !refuses(member, held)).count();
            let needed = ((spec.members.len() + usize::from(spec.faults)) / 2 + 1).max(usize::from(spec.threshold));
            others < needed
        };
        let mut omitted = self.held.iter().filter(|(id, _)| left_out(id));
        let omitted = omitted.find(|(_, held)| before.voters.iter().any(|spec| cannot_agree(spec, held)));
        omitted.map(|(id, _)| format!("I4: the voters left out the revocation {id}"))
    }
}

/// Returns an error unless the voter proposed a block whose turn it was. At level 3, another one leads every block.
fn wrong_leader(log: &StatementLog, before: &Settled, block: usize) -> Option<String> {
    let Some(Body::Block(word)) = log.body(block) else { return None };
    let (BlockMessage::Propose { ballot, .. } | BlockMessage::Raise { ballot, .. }) = word.act else { return None };
    if before.voters.is_empty() {
        return None;
    }
    let turn = if before.is_at_level_3 { word.number as usize } else { 0 };
    let led = before.possible_voters(log, block).into_iter().any(|committees| {
        let mut voters: Vec<NodeId> = Vec::new();
        for voter in committees.iter().flat_map(|committee| &committee.members) {
            if !voters.contains(voter) {
                voters.push(*voter);
            }
        }
        voters.get((turn + ballot as usize) % voters.len().max(1)) == Some(&log.author(block))
    });
    (!led).then(|| format!("I3: a voter led that had no turn, {}", log.author(block)))
}

/// Returns an error unless a block is later than the previous one.
fn wrong_time(log: &StatementLog, before: &Settled, block: usize) -> Option<String> {
    let is_later = log.at(block).time() > before.time_after(None);
    (!is_later).then(|| "I4: time did not go on, so that no right can end".to_owned())
}

/// Returns an error if a block makes nothing final except votes, completes no waiting proposal, raises no level, ends no
/// right and advances no erasure.
fn no_reason(log: &StatementLog, (before, after): (&Settled, &Settled), block: usize) -> Option<String> {
    let (last, time) = (before.time_after(None), log.at(block).time());
    let ends = |end: WallTime| end > last && end <= time;
    let ends_signature = |proposal: Option<usize>, place: usize| {
        let body = proposal.and_then(|proposal| log.body(proposal));
        body.is_some_and(replaces_voters) && ends(before.end_of_signature(log, place))
    };
    let is_end = |place: usize| match log.body(place) {
        Some(Body::Delegate(new)) => new.until.is_some_and(ends),
        Some(Body::AssignRoles(new)) => new.until.is_some_and(ends),
        Some(Body::Approve(word)) => ends(word.until),
        Some(Body::Endorse(proposal)) => ends_signature(log.place(proposal), place),
        _ => ends_signature(Some(place), place),
    };
    let advances = |order: &usize| {
        let erases = log.body(*order).is_some_and(|body| {
            body.erased_key().is_some() || matches!(body, Body::RetireRoot(_) | Body::RetireTenant)
        });
        erases && before.next_step_of_erasure(*order).is_some_and(ends)
    };
    let raises = matches!(log.body(block), Some(Body::Block(word)) if matches!(word.act, BlockMessage::Raise { .. }));
    let completed = after.effect.keys().copied().filter(|place| !before.effect.contains_key(place));
    let mut new = log.ancestors(block).places().filter(|place| !before.finals.has(*place)).chain(completed);
    let has_reason = raises
        || new.any(|place| !log.body(place).is_some_and(Body::is_block_vote))
        || (0..log.len()).any(is_end)
        || before.effect.keys().any(advances);
    (!has_reason).then(|| "I3: the voters agreed on nothing".to_owned())
}
