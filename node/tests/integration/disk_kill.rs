//! Kills a writer with SIGKILL 300 times at random moments (I7, I8). Afterwards, the store and the audit log have every
//! record that it acknowledged, and nothing else. The archive has each of its writes completely or not at all.
//!
//! The victim is this test binary, started again. It writes to the store, the archive and the audit log of one data directory
//! from several threads, and reports each write on a pipe. The parent reads the pipe, kills the victim, and opens the
//! data that is left.

use std::io::{BufRead as _, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};

use keymesh::disk::audit_log::Options;
use keymesh::disk::store::{Batch, Family, Store};
use keymesh::disk::{AuditLog, DataDir, RedbStore};
use keymesh_mesh::archive::{Archive, Changes};
use keymesh_wire::ids::{DocumentId, MeshId, StatementId};
use rand_chacha::ChaCha20Rng;
use rand_core::{Rng, SeedableRng};

use crate::support::eventually;

const VICTIM: &str = "KEYMESH_DISK_KILL_DIR";
const KILLS: u32 = 300;
/// Number of kills after which a new directory is used, so that checking everything each time stays quick.
const PER_DIR: u32 = 60;

/// Number of the victim's first line that is certainly about a write. The test harness writes to the same pipe before.
const FIRST_WRITE: u32 = 5;

/// Number of rows that each write of the archive changes.
const ROWS: u8 = 20;

const DOC: DocumentId = DocumentId::from_bytes([5; 32]);

/// Locks a data directory. While another test starts a process, that process has copies of all open files, including
/// the lock that this test had before.
fn take(dir: &Path) -> DataDir {
    eventually("the lock of the data directory", || DataDir::take(dir).ok())
}

fn store(dir: &DataDir) -> RedbStore {
    dir.store(MeshId::from_bytes([1; 32]), 1).unwrap()
}

fn log(dir: &DataDir) -> AuditLog {
    // Small files, so that kills also hit the switch from one file to the next.
    dir.audit_log(&Options { file_limit: 64 << 10, ..Options::new([3; 32]) }).unwrap()
}

fn id(n: u64) -> StatementId {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&n.wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes());
    bytes[24..].copy_from_slice(&n.to_be_bytes());
    StatementId::from_bytes(bytes)
}

fn value(n: u64) -> Vec<u8> {
    (0..40 + n % 500).map(|i| (n * 31 + i) as u8).collect()
}

/// Returns the number of the archive's last write, which all of its rows must have.
fn archived(archive: &impl Archive) -> u64 {
    let rows = archive.list(&DOC, &[], &[], usize::MAX);
    let numbers: Vec<u64> = rows.iter().map(|(_, row)| u64::from_be_bytes(*row.first_chunk().unwrap())).collect();
    let last = numbers.first().copied().unwrap_or(0);
    assert!(numbers.is_empty() || numbers == [last; ROWS as usize], "a write is there in part: {numbers:?}");
    last
}

/// Writes `rounds` times. Calls `say` with one line for every acknowledged batch or record.
fn write(dir: &Path, rounds: u64, say: impl Fn(String) + Sync) {
    let dir = take(dir);
    let (store, log) = (store(&dir), log(&dir));
    let say = &say;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut n = store.meta("next").unwrap().map_or(0, |bytes| u64::from_be_bytes(bytes.try_into().unwrap()));
            for _ in 0..rounds {
                let mut batch = Batch::new();
                for _ in 0..1 + n % 5 {
                    batch.put_statement(DOC, id(n), value(n));
                    n += 1;
                }
                store.commit(batch.put_meta("next", n.to_be_bytes())).unwrap();
                say(format!("store {n}\n"));
            }
        });
        scope.spawn(|| {
            let archive = dir.archive().unwrap();
            for n in (archived(&archive) + 1..).take(rounds as usize) {
                let rows = (0..ROWS).map(|row| (vec![row], Some([&n.to_be_bytes()[..], &value(n)].concat()))).collect();
                archive.write(&DOC, Changes { replaces_all: n % 7 == 0, rows });
            }
        });
        for _ in 0..2 {
            scope.spawn(|| {
                for n in 0..rounds {
                    let appended = log.append_blocking(value(n)).unwrap();
                    say(format!("audit {}\n", appended.seq));
                }
            });
        }
    });
}

#[test]
fn the_writer_that_is_going_to_be_killed() {
    match std::env::var_os(VICTIM) {
        Some(dir) => write(&PathBuf::from(dir), u64::MAX, |line| {
            // One write per line, so that the pipe has whole lines up to the kill.
            let _ = std::io::stdout().lock().write_all(line.as_bytes());
            let _ = std::io::stdout().lock().flush();
        }),
        // Run on its own, it must do what the parent relies on.
        None => {
            let dir = tempfile::tempdir().unwrap();
            let lines = Mutex::new(Vec::new());
            write(dir.path(), 20, |line| lines.lock().unwrap().push(line));
            let said = acknowledged(&lines.into_inner().unwrap().concat());
            assert_eq!(said.1, 40);
            assert_eq!(check(dir.path(), said), said);
        }
    }
}

/// Returns the highest numbers in whole lines: statements below the first and audit records up to the second were
/// acknowledged.
fn acknowledged(heard: &str) -> (u64, u64) {
    let (mut stored, mut audited) = (0, 0);
    for line in heard.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
        match line.split_once(' ').map(|(what, n)| (what, n.parse::<u64>())) {
            Some(("store", Ok(n))) => stored = stored.max(n),
            Some(("audit", Ok(n))) => audited = audited.max(n),
            // The test harness writes to the same pipe.
            _ => {}
        }
    }
    (stored, audited)
}

/// Opens the data that is left, and requires everything that was acknowledged. Returns what was found.
fn check(dir: &Path, (stored, audited): (u64, u64)) -> (u64, u64) {
    let dir = take(dir);
    let store = store(&dir);
    let next = store.meta("next").unwrap().map_or(0, |bytes| u64::from_be_bytes(bytes.try_into().unwrap()));
    assert!(next >= stored, "{stored} statements were acknowledged, the store has {next}");
    let mut found = 0;
    store.for_each(Family::Statements, DOC.as_bytes(), &mut |_| found += 1).unwrap();
    assert_eq!(found, next, "a batch is there in part");
    for n in 0..next {
        assert_eq!(store.statement(DOC, id(n)).unwrap(), Some(value(n)), "statement {n}");
    }
    archived(&dir.archive().unwrap());
    let head = log(&dir).head().seq;
    assert!(head >= audited, "{audited} audit records were acknowledged, the log has {head}");
    (next, head)
}

#[test]
fn every_acknowledged_record_survives_three_hundred_kills() {
    let mut rng = ChaCha20Rng::seed_from_u64(11);
    let start = Instant::now();
    let (mut most, mut beyond, mut total) = ((0, 0), 0, 0);
    let mut dir = tempfile::tempdir().unwrap();
    for kill in 0..KILLS {
        if kill % PER_DIR == 0 {
            dir = tempfile::tempdir().unwrap();
            most = (0, 0);
        }
        let mut victim = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "disk_kill::the_writer_that_is_going_to_be_killed", "--nocapture", "--test-threads=1"])
            .env(VICTIM, dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut pipe = BufReader::new(victim.stdout.take().unwrap());
        // Some kills come at any time, also while the victim opens its data. The others come after some of its writes,
        // so that a slow machine writes as much.
        let writes = (kill % 4 > 0).then(|| rng.next_u32() % 50);
        let (written, reached) = mpsc::channel();
        let heard = std::thread::spawn(move || {
            let (mut text, mut lines) = (String::new(), 0);
            while pipe.read_line(&mut text).unwrap() > 0 {
                lines += 1;
                if writes.is_some_and(|writes| lines == FIRST_WRITE + writes) {
                    // The receiver is gone if this takes too long.
                    let _ = written.send(());
                }
            }
            text
        });
        if writes.is_some() {
            // Without an answer, the victim has ended, and its writes are missing in the end.
            let _ = reached.recv_timeout(Duration::from_secs(60));
        }
        let pause = if writes.is_some() { 5_000 } else { 90_000 };
        std::thread::sleep(Duration::from_micros(u64::from(rng.next_u32() % pause)));
        victim.kill().unwrap();
        victim.wait().unwrap();
        let heard = heard.join().unwrap();
        let said = acknowledged(&heard);
        total += heard.lines().count();
        let least = (most.0.max(said.0), most.1.max(said.1));
        let found = check(dir.path(), least);
        beyond += u32::from(found != least);
        most = found;
    }
    println!("{KILLS} kills in {:?}: {total} acknowledgements, {beyond} times more was there", start.elapsed());
    assert!(total > 1000, "only {total} acknowledgements: the writer was killed before it wrote");
}
