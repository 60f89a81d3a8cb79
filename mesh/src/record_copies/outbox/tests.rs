//! Keepers that answer, are slow, refuse or are unreachable, and the records that the writer counts as copied.

use super::*;

const KEEPERS: [NodeId; 2] = [NodeId::from_bytes([1; 32]), NodeId::from_bytes([2; 32])];

fn tenant(n: u8) -> Owner {
    Some(TenantId::from_bytes([n; 32]))
}

fn record(sequence: u64, owner: Owner) -> Outgoing {
    let copy = RecordCopy { sequence, previous: [0; 32], record: vec![7; 400] };
    Outgoing { copy, owner, asker: None, time: WallTime(sequence * 1000) }
}

fn stored(batch: u64) -> CopyAck {
    CopyAck { batch, outcome: CopyOutcome::Stored(Vec::new()) }
}

fn numbers(copies: &RecordCopies) -> Vec<u64> {
    copies.records.iter().map(|copy| copy.sequence).collect()
}

/// Sends once while these keepers are reachable. Returns the keeper, number and sequence numbers of each batch.
fn send(outbox: &mut Outbox, now: u64, keepers: &[NodeId]) -> Vec<(NodeId, u64, Vec<u64>)> {
    let batches = outbox.batches(BootTime(now), |_, _| keepers.to_vec());
    batches.into_iter().map(|(keeper, copies)| (keeper, copies.batch, numbers(&copies))).collect()
}

#[test]
fn a_record_counts_as_copied_once_its_keeper_confirms_it() {
    let mut outbox = Outbox::default();
    (1..=3).for_each(|n| outbox.take(record(n, tenant(1))));
    let sent = send(&mut outbox, 0, &KEEPERS);
    assert_eq!(sent, [(KEEPERS[0], 1, vec![1, 2, 3])]);
    outbox.take(record(4, tenant(1)));
    assert_eq!(send(&mut outbox, 0, &KEEPERS), [], "one batch at a time");
    assert_eq!(outbox.saved().taken, 0, "a restart sends them again");
    assert_eq!(outbox.on_ack(KEEPERS[1], &stored(1), BootTime(1)), 0, "an answer of another node does not count");
    assert_eq!(outbox.on_ack(KEEPERS[0], &stored(1), BootTime(1)), 3);
    assert_eq!((outbox.saved().taken, outbox.taken()), (3, 4));
    assert_eq!(send(&mut outbox, 1, &KEEPERS), [(KEEPERS[0], 2, vec![4])]);
    outbox.on_ack(KEEPERS[0], &stored(2), BootTime(2));
    assert_eq!(outbox.lacking(|_| true), None);
}

#[test]
fn only_records_that_no_batch_had_room_for_are_a_backlog() {
    let mut outbox = Outbox::default();
    (0..=BATCH as u64).for_each(|n| outbox.take(record(n + 1, tenant(1))));
    let backlog_after_batch = |batch| {
        send(&mut outbox, 0, &KEEPERS);
        outbox.on_ack(KEEPERS[0], &stored(batch), BootTime(0));
        outbox.has_backlog()
    };
    assert_eq!([1, 2, 3].map(backlog_after_batch), [true, true, false]);
}

#[test]
fn the_next_keeper_replaces_one_that_does_not_answer_or_is_full() {
    let mut outbox = Outbox::default();
    outbox.take(record(1, tenant(1)));
    send(&mut outbox, 0, &KEEPERS);
    outbox.expire_unanswered(BootTime(TIMEOUT.0 - 1), |_| true);
    assert_eq!(send(&mut outbox, 1, &KEEPERS), []);
    outbox.expire_unanswered(BootTime(TIMEOUT.0), |_| true);
    assert_eq!(send(&mut outbox, TIMEOUT.0, &KEEPERS), [(KEEPERS[1], 2, vec![1])]);
    outbox.on_ack(KEEPERS[1], &CopyAck { batch: 2, outcome: CopyOutcome::Unable }, BootTime(TIMEOUT.0));
    assert_eq!(send(&mut outbox, TIMEOUT.0, &KEEPERS), [], "both keepers have a break");
    assert_eq!(
        outbox.lacking(|_| true),
        Some(UncopiedRecords { since: WallTime(1000), first: 1, last: 1, tenants: 1 })
    );
    let later = BootTime(TIMEOUT.0 + RETRY_DELAY.0);
    assert!(outbox.next_gap(BootTime(later.0 - 1), |_| KEEPERS.to_vec()).is_none());
    let (owner, gap) = outbox.next_gap(later, |_| KEEPERS.to_vec()).expect("it is tried again");
    outbox.take_late(owner, vec![record(1, owner)], gap.upto);
    let sent = send(&mut outbox, later.0, &KEEPERS);
    assert_eq!(sent, [(KEEPERS[0], 3, vec![1])]);
    outbox.on_ack(KEEPERS[0], &stored(3), later);
    assert_eq!((outbox.lacking(|_| true), outbox.saved().gaps.len()), (None, 0));
}

#[test]
fn uncopied_records_of_one_tenant_do_not_delay_others_and_are_sent_later() {
    let mut outbox = Outbox::default();
    for n in 1..=6 {
        outbox.take(record(n, tenant((n % 2) as u8)));
    }
    let only_even = |owner: &Owner| if *owner == tenant(0) { KEEPERS.to_vec() } else { Vec::new() };
    let batches = outbox.batches(BootTime(0), |owner, _| only_even(owner));
    assert_eq!(numbers(&batches[0].1), [2, 4, 6]);
    outbox.on_ack(KEEPERS[0], &stored(1), BootTime(0));
    let saved = outbox.saved();
    let gap = Gap { after: 0, upto: 5, since: WallTime(1000) };
    assert_eq!(saved, Saved { taken: 6, gaps: BTreeMap::from([(tenant(1), gap)]) });

    // After a restart and some time, the gap is filled in two parts, while newer records continue.
    let mut outbox = Outbox::restore(saved);
    assert!(outbox.next_gap(BootTime(0), |owner| only_even(owner)).is_none());
    assert_eq!(outbox.next_gap(BootTime(0), |_| KEEPERS.to_vec()), Some((tenant(1), gap)));
    outbox.take_late(tenant(1), vec![record(1, tenant(1)), record(3, tenant(1))], 3);
    assert!(outbox.next_gap(BootTime(0), |_| KEEPERS.to_vec()).is_none(), "it is being read");
    outbox.take(record(7, tenant(1)));
    let sent = send(&mut outbox, 0, &KEEPERS);
    assert_eq!(sent, [(KEEPERS[0], 1, vec![1, 3, 7])]);
    outbox.on_ack(KEEPERS[0], &stored(1), BootTime(0));
    let rest = Gap { after: 3, upto: 5, since: WallTime(3000) };
    assert_eq!(outbox.next_gap(BootTime(0), |_| KEEPERS.to_vec()), Some((tenant(1), rest)));
    outbox.take_late(tenant(1), vec![record(5, tenant(1))], 5);
    let (_, batch, _) = send(&mut outbox, 0, &KEEPERS)[0].clone();
    outbox.on_ack(KEEPERS[0], &stored(batch), BootTime(0));
    assert_eq!(outbox.saved(), Saved { taken: 7, gaps: BTreeMap::new() });
}

#[test]
fn a_refused_record_goes_to_another_keeper_and_stays_in_its_gap_if_there_is_none() {
    let mut outbox = Outbox::restore(Saved::before_any_copy(3, [TenantId::from_bytes([1; 32])], WallTime(5)));
    outbox.take_late(None, Vec::new(), 3);
    outbox.take_late(tenant(1), (1..=3).map(|n| record(n, tenant(1))).collect(), 3);
    send(&mut outbox, 0, &KEEPERS);
    let refused = |batch| CopyAck { batch, outcome: CopyOutcome::Stored(vec![2]) };
    assert_eq!(outbox.on_ack(KEEPERS[0], &refused(1), BootTime(0)), 2);
    assert_eq!(send(&mut outbox, 0, &KEEPERS), [(KEEPERS[1], 2, vec![2])]);
    outbox.on_ack(KEEPERS[1], &refused(2), BootTime(0));
    assert_eq!(send(&mut outbox, 0, &KEEPERS), []);
    let gaps = outbox.saved().gaps;
    assert_eq!(gaps.get(&tenant(1)).map(|gap| (gap.after, gap.upto)), Some((1, 3)));
    assert_eq!((outbox.alone(|_| false), outbox.alone(|_| true)), (1, 0));
    outbox.retain(|_| false);
    assert!(outbox.saved().gaps.is_empty());
}

#[test]
fn memory_and_batches_are_bounded() {
    let mut outbox = Outbox::default();
    let mut sequence = 0;
    while outbox.free_capacity() > 0 {
        sequence += 1;
        outbox.take(record(sequence, tenant(1)));
    }
    assert!(outbox.waiting.len() <= MAX_RECORDS && outbox.bytes <= MAX_BYTES + 400);
    let batches = outbox.batches(BootTime(0), |_, _| KEEPERS.to_vec());
    let bytes: usize = batches[0].1.records.iter().map(|copy| copy.record.len()).sum();
    assert!(batches.len() == 1 && bytes <= BATCH_BYTES && batches[0].1.records.len() <= BATCH);
    // If all keepers are away, no records stay in memory.
    outbox.expire_unanswered(BootTime(1), |_| false);
    assert_eq!(send(&mut outbox, 1, &[]), []);
    assert_eq!((outbox.waiting.len(), outbox.bytes, outbox.saved().gaps.len()), (0, 0, 1));
}
