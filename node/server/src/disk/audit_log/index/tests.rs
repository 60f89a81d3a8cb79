//! A search finds exactly the matching records, whatever happens to the log and the index.

use std::os::unix::fs::FileExt as _;

use super::*;
use crate::disk::audit_log::{AuditLog, Options};

const ID: [u8; 32] = [7; 32];

/// Returns the payload of record n, which has the term n % 10 and the time n.
fn payload(n: u64) -> Vec<u8> {
    let mut bytes = n.to_be_bytes().to_vec();
    bytes.resize(200, 1);
    bytes
}

fn describe(payload: &[u8]) -> SearchKeys {
    let mut bytes = [0; 8];
    bytes.copy_from_slice(&payload[..8]);
    let n = u64::from_be_bytes(bytes);
    SearchKeys { time: n, terms: vec![1000, n % 10] }
}

fn log(dir: &Path) -> AuditLog {
    AuditLog::open(dir, &Options { file_limit: 16 * 1024, ..Options::new(ID) }).expect("the log opens")
}

fn append(log: &AuditLog, numbers: std::ops::RangeInclusive<u64>) {
    for n in numbers {
        log.append_blocking(payload(n)).expect("appended");
    }
}

fn found(index: &Index, wanted: &IndexQuery) -> Vec<u64> {
    let mut seqs = Vec::new();
    let take = |record: Record| {
        assert_eq!(record.payload, payload(record.seq));
        seqs.push(record.seq);
        ControlFlow::Continue(())
    };
    index.find(wanted, take).expect("what is found verifies");
    seqs
}

fn about(term: u64) -> IndexQuery {
    IndexQuery { terms: vec![1000, term], ..IndexQuery::default() }
}

#[test]
fn every_record_is_found_by_its_terms_through_all_files_and_after_a_restart() {
    let dir = tempfile::tempdir().expect("a folder");
    let log = log(dir.path());
    let mut index = Index::new(dir.path(), ID, describe);
    append(&log, 1..=500);
    index.update(false).expect("verifies");
    assert_eq!(found(&index, &about(3)), (0..50).map(|n| n * 10 + 3).collect::<Vec<_>>());
    append(&log, 501..=1000);
    index.update(false).expect("verifies");
    assert_eq!(index.head(), log.head());
    let expected: Vec<u64> = (0..100).map(|n| n * 10 + 3).collect();
    assert_eq!(found(&index, &about(3)), expected);
    assert!(index.closed.len() > 5, "{} files", index.closed.len());

    let mut again = Index::new(dir.path(), ID, describe);
    again.update(false).expect("verifies");
    assert_eq!(again.closed.len(), index.closed.len());
    assert_eq!(found(&again, &about(3)), expected);
    let later = IndexQuery { after: 493, ..about(3) };
    assert_eq!(found(&again, &later), expected[50..]);
    assert!(found(&again, &about(11)).is_empty());
    let any_of = |terms: &[u64]| found(&again, &IndexQuery { any_of: terms.to_vec(), ..about(3) });
    assert_eq!((any_of(&[]), any_of(&[11, 3, 1000])), (expected.clone(), expected.clone()));
    assert!(any_of(&[4, 11]).is_empty());
    let several = IndexQuery { any_of: vec![4, 3, 4], ..IndexQuery::default() };
    assert_eq!(found(&again, &several), (0..100).flat_map(|n| [n * 10 + 3, n * 10 + 4]).collect::<Vec<_>>());
    let newest = |before: u64, most: usize| {
        let mut seqs = Vec::new();
        let take = |record: Record| {
            seqs.push(record.seq);
            if seqs.len() < most { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        again.find_newest(&about(3), before, take).expect("what is found verifies");
        seqs
    };
    assert_eq!(newest(u64::MAX, usize::MAX), expected.iter().rev().copied().collect::<Vec<_>>());
    assert_eq!((newest(503, 2), newest(504, 1), newest(3, 9)), (vec![493, 483], vec![503], vec![]));
    // Times select files, not records.
    let part = found(&again, &IndexQuery { since: 700, until: Some(800), ..about(3) });
    assert!(part.len() < 30 && (700..800).step_by(10).all(|n| part.contains(&(n + 3))), "{part:?}");
}

#[test]
fn a_lost_or_damaged_index_is_rebuilt() {
    let dir = tempfile::tempdir().expect("a folder");
    append(&log(dir.path()), 1..=500);
    let mut index = Index::new(dir.path(), ID, describe);
    index.update(false).expect("verifies");
    let expected = found(&index, &about(4));
    fs::remove_file(index_path(dir.path(), 2)).expect("removed");
    let damaged = fs::OpenOptions::new().write(true).open(index_path(dir.path(), 3)).expect("opened");
    damaged.write_all_at(&[9; 50], 300).expect("written");
    index.update(false).expect("verifies");
    assert_eq!(found(&index, &about(4)), expected);
    let mut again = Index::new(dir.path(), ID, describe);
    again.update(false).expect("verifies");
    assert_eq!(found(&again, &about(4)), expected);
}

#[test]
fn a_change_in_the_log_is_detected_in_every_file() {
    for number in [1, 2, 100] {
        let dir = tempfile::tempdir().expect("a folder");
        append(&log(dir.path()), 1..=500);
        let mut index = Index::new(dir.path(), ID, describe);
        index.update(false).expect("verifies");
        let last = index.closed.len() as u32 + 1;
        let path = dir.path().join(file_name(number.min(last)));
        let file = fs::OpenOptions::new().write(true).open(path).expect("opened");
        file.write_all_at(b"x", frame::HEADER + 100).expect("written");
        let noticed = match number {
            // In the last file, only reading that record or the whole file detects it.
            100 => {
                index.update(false).expect("the rest of the file was read before");
                let found = index
                    .find(&IndexQuery { terms: vec![1000], ..IndexQuery::default() }, |_| ControlFlow::Continue(()));
                assert!(matches!(found, Err(DiskError::AuditTampered { .. })), "{found:?}");
                index.update(true)
            }
            _ => index.update(false),
        };
        assert!(matches!(noticed, Err(DiskError::AuditTampered { .. })), "{noticed:?}");
        // Reading the log again does not clear the error.
        index.update(false).expect_err("it is still altered");
    }
}

#[test]
fn a_search_for_a_short_period_reads_one_span_of_a_long_file() {
    let dir = tempfile::tempdir().expect("a folder");
    let log =
        AuditLog::open(dir.path(), &Options { file_limit: 256 * 1024, ..Options::new(ID) }).expect("the log opens");
    (1..=6000).for_each(|n| drop(log.enqueue(payload(n))));
    append(&log, 6001..=6001);
    let mut index = Index::new(dir.path(), ID, describe);
    index.update(false).expect("verifies");
    assert!(!index.closed.is_empty());
    for time in [1, 256, 257, 700, 6001] {
        let read = found(&index, &IndexQuery { since: time, until: Some(time + 1), ..IndexQuery::default() });
        assert!(read.contains(&time) && read.len() <= SPAN as usize, "{} records for {time}", read.len());
    }
}
