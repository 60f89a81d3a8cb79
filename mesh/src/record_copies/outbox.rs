//! The records of a node's audit log that have no copy on another node yet.
//!
//! Records pass through memory in the order of the log, and leave it when a keeper has them on disk. Records that no
//! keeper accepts are read again later; a [`Gap`] stores their position in the log. They do not delay newer records or
//! those of other tenants.
//!
//! Guarantees: a record counts as copied only after a keeper has confirmed it. After a restart from [`Outbox::saved`],
//! no record is lost, but some are sent twice. Each keeper has one batch at a time. Memory is bounded, however long no
//! keeper answers.

use std::collections::{BTreeMap, BTreeSet, btree_map};

use keymesh_wire::ids::{NodeId, PrincipalId, TenantId};
use keymesh_wire::time::{BootTime, Millis, WallTime};

use super::{BATCH, BATCH_BYTES, CopyAck, CopyOutcome, RecordCopies, RecordCopy};

/// The maximum number of records in memory.
const MAX_RECORDS: usize = 8192;
/// The maximum total size of the records in memory.
const MAX_BYTES: usize = 8 << 20;
/// Time after which an unanswered batch is sent to another keeper.
const TIMEOUT: Millis = Millis::seconds(10);
/// Pause before a keeper that refused or did not answer gets records again.
const RETRY_DELAY: Millis = Millis::seconds(60);

/// The owner of a record: a tenant, or the mesh for records that concern no tenant.
pub type Owner = Option<TenantId>;

/// A record and the fields that determine its keeper.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outgoing {
    pub copy: RecordCopy,
    pub owner: Owner,
    /// The principal that made the request.
    pub asker: Option<PrincipalId>,
    pub time: WallTime,
}

/// A range of sequence numbers in which one owner has records that have no copy and are not in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gap {
    /// The owner's records up to this one have copies.
    pub after: u64,
    /// The last record without a copy.
    pub upto: u64,
    /// The time of the oldest record without a copy.
    pub since: WallTime,
}

/// The state that survives a restart.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Saved {
    /// Records up to this one have copies, except in the gaps.
    pub taken: u64,
    pub gaps: BTreeMap<Owner, Gap>,
}

impl Saved {
    /// Returns the state for a log of `head` records without any copies. Newer records do not have to wait for them.
    pub fn before_any_copy(head: u64, tenants: impl IntoIterator<Item = TenantId>, now: WallTime) -> Self {
        let gap = Gap { after: 0, upto: head, since: now };
        let owners = tenants.into_iter().map(Some).chain([None]).filter(|_| head > 0);
        Self { taken: head, gaps: owners.map(|owner| (owner, gap)).collect() }
    }
}

/// The records that still have no copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UncopiedRecords {
    /// The time of the oldest one.
    pub since: WallTime,
    /// The lowest sequence number.
    pub first: u64,
    /// The highest sequence number.
    pub last: u64,
    /// The number of tenants that they belong to.
    pub tenants: usize,
}

#[derive(Debug)]
struct Waiting {
    record: Outgoing,
    to: Option<NodeId>,
    /// True if the record was read to fill a gap.
    is_late: bool,
}

#[derive(Debug)]
struct Sent {
    batch: u64,
    records: Vec<u64>,
    at: BootTime,
}

#[derive(Debug)]
struct OpenGap {
    gap: Gap,
    read: Option<Reading>,
}

/// The part of a gap that is in memory.
#[derive(Debug)]
struct Reading {
    upto: u64,
    /// The time of its last record.
    time: WallTime,
    /// The lowest sequence number that no keeper accepted.
    left: Option<u64>,
}

/// The writer's part in copying audit records.
#[derive(Debug, Default)]
pub struct Outbox {
    taken: u64,
    waiting: BTreeMap<u64, Waiting>,
    bytes: usize,
    sent: BTreeMap<NodeId, Sent>,
    gaps: BTreeMap<Owner, OpenGap>,
    /// The end of the break for each keeper that refused or did not answer.
    resting: BTreeMap<NodeId, BootTime>,
    /// The end of the break for each owner whose records a keeper declined.
    declined: BTreeMap<(NodeId, Owner), BootTime>,
    batches: u64,
}

impl Outbox {
    /// Continues from saved state.
    pub fn restore(saved: Saved) -> Self {
        let gaps = saved.gaps.into_iter().map(|(owner, gap)| (owner, OpenGap { gap, read: None })).collect();
        Self { taken: saved.taken, gaps, ..Self::default() }
    }

    /// Returns the state to save for a restart.
    pub fn saved(&self) -> Saved {
        let first = self.waiting.iter().find(|(_, waiting)| !waiting.is_late).map(|(sequence, _)| sequence - 1);
        let gaps = self.gaps.iter().map(|(owner, open)| (*owner, open.gap)).collect();
        Saved { taken: first.unwrap_or(self.taken), gaps }
    }

    /// Returns the sequence number of the last record that was read from the log.
    pub fn taken(&self) -> u64 {
        self.taken
    }

    /// Returns how many more records fit into memory.
    pub fn free_capacity(&self) -> usize {
        if self.bytes < MAX_BYTES { MAX_RECORDS.saturating_sub(self.waiting.len()) } else { 0 }
    }

    /// Adds the next record of the log.
    pub fn take(&mut self, record: Outgoing) {
        self.taken = self.taken.max(record.copy.sequence);
        self.add(record, false);
    }

    /// Skips records up to this one, because no other node may have them.
    pub fn skip_to(&mut self, sequence: u64) {
        self.taken = self.taken.max(sequence);
    }

    /// Returns a gap to read from the log, if one of the `keepers` of its owner would accept its records.
    pub fn next_gap(&self, now: BootTime, mut keepers: impl FnMut(&Owner) -> Vec<NodeId>) -> Option<(Owner, Gap)> {
        let unread = self.gaps.iter().filter(|(_, open)| open.read.is_none());
        let mut able =
            unread.filter(|(owner, _)| keepers(owner).iter().any(|node| self.is_available(node, owner, now)));
        able.next().map(|(owner, open)| (*owner, open.gap))
    }

    /// Adds the records of a gap up to the sequence number `upto`.
    pub fn take_late(&mut self, owner: Owner, records: Vec<Outgoing>, upto: u64) {
        let Some(open) = self.gaps.get_mut(&owner) else { return };
        let time = records.last().map_or(open.gap.since, |record| record.time);
        open.read = Some(Reading { upto, time, left: None });
        for record in records {
            self.add(record, true);
        }
        self.advance_gaps(&BTreeSet::from([owner]));
    }

    fn add(&mut self, record: Outgoing, is_late: bool) {
        if let btree_map::Entry::Vacant(place) = self.waiting.entry(record.copy.sequence) {
            self.bytes += record.copy.record.len();
            place.insert(Waiting { record, to: None, is_late });
        }
    }

    /// Returns the batches to send now. `keepers` returns the reachable nodes that may have an owner's records about a
    /// principal, in order of preference.
    pub fn batches(
        &mut self,
        now: BootTime,
        mut keepers: impl FnMut(&Owner, Option<&PrincipalId>) -> Vec<NodeId>,
    ) -> Vec<(NodeId, RecordCopies)> {
        let mut choices: BTreeMap<(Owner, Option<PrincipalId>), Option<NodeId>> = BTreeMap::new();
        let mut batches: BTreeMap<NodeId, (Vec<u64>, usize)> = BTreeMap::new();
        let mut left = Vec::new();
        for (sequence, waiting) in self.waiting.iter().filter(|(_, waiting)| waiting.to.is_none()) {
            let Outgoing { copy, owner, asker, .. } = &waiting.record;
            let choice = choices.entry((*owner, *asker)).or_insert_with(|| {
                keepers(owner, asker.as_ref()).into_iter().find(|node| self.is_available(node, owner, now))
            });
            let Some(keeper) = choice else {
                left.push(*sequence);
                continue;
            };
            if self.sent.contains_key(keeper) {
                continue;
            }
            let (records, bytes) = batches.entry(*keeper).or_default();
            if records.len() < BATCH && (records.is_empty() || *bytes + copy.record.len() <= BATCH_BYTES) {
                records.push(*sequence);
                *bytes += copy.record.len();
            }
        }
        self.leave_in_log(&left);
        let send = |(keeper, (records, _)): (NodeId, (Vec<u64>, usize))| {
            self.batches += 1;
            let copies = records.iter().filter_map(|sequence| {
                let waiting = self.waiting.get_mut(sequence)?;
                waiting.to = Some(keeper);
                Some(waiting.record.copy.clone())
            });
            let copies = RecordCopies { batch: self.batches, records: copies.collect() };
            self.sent.insert(keeper, Sent { batch: self.batches, records, at: now });
            (keeper, copies)
        };
        batches.into_iter().map(send).collect()
    }

    fn is_available(&self, keeper: &NodeId, owner: &Owner, now: BootTime) -> bool {
        let over = |until: Option<&BootTime>| until.is_none_or(|until| now >= *until);
        over(self.resting.get(keeper)) && over(self.declined.get(&(*keeper, *owner)))
    }

    /// Returns true if records are left that the last batches had no room for, that a keeper refused, or that are in a gap.
    pub fn has_backlog(&self) -> bool {
        !self.gaps.is_empty() || self.waiting.values().any(|waiting| waiting.to.is_none())
    }

    /// Handles a keeper's answer. Returns the number of records that now have their first copy.
    pub fn on_ack(&mut self, from: NodeId, kept: &CopyAck, now: BootTime) -> usize {
        let btree_map::Entry::Occupied(sent) = self.sent.entry(from) else { return 0 };
        if sent.get().batch != kept.batch {
            return 0;
        }
        let records = sent.remove().records;
        let refused = match &kept.outcome {
            CopyOutcome::Stored(refused) => refused,
            CopyOutcome::Unable => {
                self.resting.insert(from, BootTime(now.0 + RETRY_DELAY.0));
                self.unassign(&records);
                return 0;
            }
        };
        let (refused, stored): (Vec<u64>, Vec<u64>) = records.iter().partition(|record| refused.contains(record));
        for record in refused.iter().filter_map(|sequence| self.waiting.get(sequence)) {
            self.declined.insert((from, record.record.owner), BootTime(now.0 + RETRY_DELAY.0));
        }
        self.unassign(&refused);
        let owners = stored.iter().filter_map(|sequence| self.remove(*sequence)).map(|waiting| waiting.record.owner);
        let owners: BTreeSet<Owner> = owners.collect();
        self.advance_gaps(&owners);
        stored.len()
    }

    /// Releases batches that keepers did not answer in time, or can no longer answer.
    pub fn expire_unanswered(&mut self, now: BootTime, is_in_reach: impl Fn(&NodeId) -> bool) {
        self.resting.retain(|_, until| now < *until);
        self.declined.retain(|_, until| now < *until);
        let is_over = |(keeper, sent): (&NodeId, &Sent)| {
            let late = now.since(sent.at) >= TIMEOUT;
            (late || !is_in_reach(keeper)).then_some((*keeper, late))
        };
        let over: Vec<(NodeId, bool)> = self.sent.iter().filter_map(is_over).collect();
        for (keeper, late) in over {
            if late {
                self.resting.insert(keeper, BootTime(now.0 + RETRY_DELAY.0));
            }
            let sent = self.sent.remove(&keeper);
            self.unassign(&sent.map(|sent| sent.records).unwrap_or_default());
        }
    }

    /// Drops the gaps of tenants that this node no longer serves.
    pub fn retain(&mut self, is_served: impl Fn(&TenantId) -> bool) {
        self.gaps.retain(|owner, _| owner.as_ref().is_none_or(&is_served));
    }

    /// Returns the records without a copy whose owner `may` have copies, if there are any.
    pub fn lacking(&self, may: impl Fn(&Owner) -> bool) -> Option<UncopiedRecords> {
        let waiting = self.waiting.iter().map(|(sequence, waiting)| {
            (waiting.record.owner, Gap { after: sequence - 1, upto: *sequence, since: waiting.record.time })
        });
        let gaps = self.gaps.iter().map(|(owner, open)| (*owner, open.gap));
        let mut owners = BTreeSet::new();
        let mut lacking: Option<UncopiedRecords> = None;
        for (owner, Gap { after, upto, since }) in gaps.chain(waiting).filter(|(owner, _)| may(owner)) {
            owners.extend(owner);
            let known = lacking.get_or_insert(UncopiedRecords { since, first: after + 1, last: upto, tenants: 0 });
            known.since = known.since.min(since);
            (known.first, known.last) = (known.first.min(after + 1), known.last.max(upto));
        }
        lacking.map(|lacking| UncopiedRecords { tenants: owners.len(), ..lacking })
    }

    /// Returns the number of tenants with records that no other node `may` have.
    pub fn alone(&self, may: impl Fn(&Owner) -> bool) -> usize {
        self.gaps.keys().filter(|owner| owner.is_some() && !may(owner)).count()
    }

    fn remove(&mut self, sequence: u64) -> Option<Waiting> {
        let waiting = self.waiting.remove(&sequence)?;
        self.bytes -= waiting.record.copy.record.len();
        Some(waiting)
    }

    fn unassign(&mut self, records: &[u64]) {
        for sequence in records {
            if let Some(waiting) = self.waiting.get_mut(sequence) {
                waiting.to = None;
            }
        }
    }

    /// Leaves records in the log until a keeper is reachable.
    fn leave_in_log(&mut self, records: &[u64]) {
        let mut owners = BTreeSet::new();
        for sequence in records {
            let Some(Waiting { record, .. }) = self.remove(*sequence) else { continue };
            let new = Gap { after: sequence - 1, upto: *sequence, since: record.time };
            let open = self.gaps.entry(record.owner).or_insert(OpenGap { gap: new, read: None });
            open.gap.upto = open.gap.upto.max(*sequence);
            open.gap.since = open.gap.since.min(record.time);
            match &mut open.read {
                Some(read) if *sequence <= read.upto => {
                    read.left = Some(read.left.map_or(*sequence, |lowest| lowest.min(*sequence)));
                }
                Some(_) => {}
                None => open.gap.after = open.gap.after.min(new.after),
            }
            owners.insert(record.owner);
        }
        self.advance_gaps(&owners);
    }

    /// Advances gaps after all records that were read from them have been processed.
    fn advance_gaps(&mut self, owners: &BTreeSet<Owner>) {
        if owners.iter().all(|owner| !self.gaps.contains_key(owner)) {
            return;
        }
        let late = self.waiting.values().filter(|waiting| waiting.is_late).map(|waiting| waiting.record.owner);
        let in_progress: BTreeSet<Owner> = late.collect();
        for owner in owners.difference(&in_progress) {
            let Some(open) = self.gaps.get_mut(owner) else { continue };
            let Some(read) = open.read.take() else { continue };
            match read.left {
                Some(lowest) => open.gap.after = lowest - 1,
                None => (open.gap.after, open.gap.since) = (read.upto, open.gap.since.max(read.time)),
            }
            if open.gap.after >= open.gap.upto {
                self.gaps.remove(owner);
            }
        }
    }
}

#[cfg(test)]
mod tests;
