//! Sends this node's audit records to their keepers, about once a second, until each is acknowledged.
//!
//! It reads the records from the log itself, so a restart loses nothing, and releases write to the disk as they would
//! without copies.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use keymesh_mesh::custody::message::CustodyMessage;
use keymesh_mesh::record_copies::outbox::{Outbox, Owner, Saved};
use keymesh_mesh::record_copies::{CopyAck, keepers};
use keymesh_mesh::replica::Channel;
use keymesh_mesh::view::View;
use keymesh_wire::ids::NodeId;

use crate::clock;
use crate::disk::record_copies::{read_note, write_note};
use crate::node::Node;
use crate::node::record_copies::allowed;

/// Pause between two rounds when nothing is waiting.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Pause between two rounds when more records are waiting. Permits fifty batches a second for each keeper.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of records that one round reads from the log.
const MAX_RECORDS: usize = 2048;
/// Interval at which the node stores which records have copies.
const NOTE_INTERVAL: Duration = Duration::from_secs(5);

/// Sends records until the node stops.
pub async fn run(node: Arc<Node>) {
    node.wait_for_view().await;
    let head = node.audit.head().seq;
    let mut noted = read_note(&node.copying.audit).filter(|saved| saved.taken <= head);
    let begin = || Saved::before_any_copy(head, node.view().tenants.keys().copied(), clock::wall());
    node.copying.state().outbox = Outbox::restore(noted.clone().unwrap_or_else(begin));
    let mut last_note = Instant::now();
    loop {
        round(&node).await;
        let saved = node.copying.state().outbox.saved();
        if last_note.elapsed() >= NOTE_INTERVAL && noted.as_ref() != Some(&saved) {
            note(&node, saved.clone()).await;
            (noted, last_note) = (Some(saved), Instant::now());
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = node.copying.can_catch_up.notified() => tokio::time::sleep(BATCH_INTERVAL).await,
        }
    }
}

async fn note(node: &Arc<Node>, saved: Saved) {
    let audit = node.copying.audit.clone();
    let written = tokio::task::spawn_blocking(move || write_note(&audit, &saved)).await;
    if let Ok(Err(error)) = written {
        tracing::debug!(%error, "cannot note which audit records have copies; after a restart some are sent again");
    }
}

async fn round(node: &Arc<Node>) {
    let view = node.view();
    let able: BTreeSet<NodeId> = node.peers.up().into_iter().collect();
    let in_reach = |owner: &Owner| -> Vec<NodeId> {
        allowed(&view, owner).into_iter().filter(|keeper| able.contains(keeper)).collect()
    };
    {
        let mut state = node.copying.state();
        state.outbox.expire_unanswered(clock::now().boot, |keeper| able.contains(keeper));
        state.outbox.retain(|tenant| view.tenants.contains_key(tenant));
    }
    read_new(node, &view).await;
    read_gap(node, in_reach).await;
    let batches = node
        .copying
        .state()
        .outbox
        .batches(clock::now().boot, |owner, asker| keepers(owner.as_ref(), asker, in_reach(owner)));
    for (keeper, copies) in batches {
        // A batch that cannot be queued goes to the next keeper after a while.
        node.send(keeper, Channel::Custody, CustodyMessage::Copies(copies).to_frame());
    }
}

/// Reads the records that were appended to the log.
async fn read_new(node: &Arc<Node>, view: &View) {
    let (after, room) = {
        let state = node.copying.state();
        (state.outbox.taken(), state.outbox.free_capacity().min(MAX_RECORDS))
    };
    let head = node.audit.head().seq;
    if after < head && room > 0 {
        let Ok(records) = node.records_to_copy(None, after, head, room).await else { return };
        let mut state = node.copying.state();
        for (sequence, record) in records {
            match record {
                // This node cannot determine keepers for a tenant that it does not serve.
                Some(record) if record.owner.is_none_or(|tenant| view.tenants.contains_key(&tenant)) => {
                    state.outbox.take(record);
                }
                Some(_) | None => state.outbox.skip_to(sequence),
            }
        }
    }
    let mut state = node.copying.state();
    let is_behind = state.outbox.taken() < head;
    state.behind = is_behind.then(|| state.behind.unwrap_or_else(clock::wall));
}

/// Reads records that were left in the log because no node could keep them.
async fn read_gap(node: &Arc<Node>, in_reach: impl Fn(&Owner) -> Vec<NodeId>) {
    let (gap, room) = {
        let state = node.copying.state();
        (state.outbox.next_gap(clock::now().boot, in_reach), state.outbox.free_capacity().min(MAX_RECORDS))
    };
    let Some((owner, gap)) = gap.filter(|_| room > 0) else { return };
    let Ok(records) = node.records_to_copy(Some(owner), gap.after, gap.upto, room).await else { return };
    let upto = if records.len() < room { gap.upto } else { records.last().map_or(gap.upto, |(sequence, _)| *sequence) };
    let records = records.into_iter().filter_map(|(_, record)| record).collect();
    node.copying.state().outbox.take_late(owner, records, upto);
    // There may be another gap.
    node.copying.can_catch_up.notify_one();
}

/// Handles a keeper's response.
pub(crate) fn on_ack(node: &Node, from: NodeId, kept: &CopyAck) {
    let copied = node.copying.on_ack(from, kept);
    node.metrics.audit_copied.fetch_add(copied as u64, Ordering::Relaxed);
}
