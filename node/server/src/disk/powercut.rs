//! Test support: a disk whose power can fail.
//!
//! Writes since the last sync are recorded separately. When the power fails, each of them is kept, dropped, or torn
//! into sectors of 512 bytes, some of which arrive, regardless of the order of the writes. Synced data remains. From a
//! chosen operation on, every operation fails, as for a process whose machine has lost power.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rand_chacha::ChaCha20Rng;
use rand_core::Rng;

const SECTOR: usize = 512;

/// One file on such a disk. Clones refer to the same file.
#[derive(Debug, Clone)]
pub(crate) struct CutFile(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    synced: Vec<u8>,
    unsynced: Vec<Operation>,
    /// The contents that a running process reads.
    seen: Vec<u8>,
    /// Number of operations until the power fails.
    left: Option<u64>,
    /// True once an operation has failed because the power was off.
    off: bool,
    /// True for a device that reports a sync without doing it.
    lies: bool,
}

#[derive(Debug)]
enum Operation {
    Length(usize),
    Write(usize, Vec<u8>),
}

impl Operation {
    fn apply(&self, bytes: &mut Vec<u8>, arrives: &mut dyn FnMut() -> bool) {
        match self {
            Operation::Length(len) => {
                if arrives() {
                    bytes.resize(*len, 0);
                }
            }
            Operation::Write(offset, data) => {
                let mut done = 0;
                while done < data.len() {
                    let at = offset + done;
                    let n = (SECTOR - at % SECTOR).min(data.len() - done);
                    if arrives() {
                        if bytes.len() < at + n {
                            bytes.resize(at + n, 0);
                        }
                        bytes[at..at + n].copy_from_slice(&data[done..done + n]);
                    }
                    done += n;
                }
            }
        }
    }
}

impl CutFile {
    /// Creates a file with these bytes, all synced. The power fails at the operation after the next `left` ones.
    pub(crate) fn new(bytes: Vec<u8>, left: Option<u64>) -> Self {
        let (synced, unsynced) = (bytes.clone(), Vec::new());
        Self(Arc::new(Mutex::new(State { synced, unsynced, seen: bytes, left, off: false, lies: false })))
    }

    /// Makes all further syncs succeed without doing anything.
    pub(crate) fn lie(&self) {
        self.lock().lies = true;
    }

    /// Returns the contents after the power is back.
    pub(crate) fn cut(&self, rng: &mut ChaCha20Rng) -> Vec<u8> {
        let state = self.lock();
        let mut bytes = state.synced.clone();
        for operation in &state.unsynced {
            let fate = rng.next_u32() % 3;
            operation.apply(&mut bytes, &mut || match fate {
                0 => false,
                1 => true,
                _ => rng.next_u32().is_multiple_of(2),
            });
        }
        bytes
    }

    pub(crate) fn length(&self) -> u64 {
        self.lock().seen.len() as u64
    }

    pub(crate) fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let state = self.lock();
        let from = offset as usize;
        let bytes = state.seen.get(from..from + out.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        out.copy_from_slice(bytes);
        Ok(())
    }

    pub(crate) fn set_length(&self, len: u64) -> io::Result<()> {
        self.lock().issue(Operation::Length(len as usize))
    }

    pub(crate) fn put_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.lock().issue(Operation::Write(offset as usize, bytes.to_vec()))
    }

    pub(crate) fn sync_all(&self) -> io::Result<()> {
        let mut state = self.lock();
        if let Err(error) = state.spend() {
            state.off = true;
            return Err(error);
        }
        if state.lies {
            return Ok(());
        }
        for operation in std::mem::take(&mut state.unsynced) {
            operation.apply(&mut state.synced, &mut || true);
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn spend(&mut self) -> io::Result<()> {
        match &mut self.left {
            Some(0) => Err(io::Error::other("the power is off")),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
            None => Ok(()),
        }
    }

    fn issue(&mut self, operation: Operation) -> io::Result<()> {
        let power = self.spend();
        if power.is_ok() {
            operation.apply(&mut self.seen, &mut || true);
        }
        // The operation during which the power fails may still arrive, in full or in part.
        if power.is_ok() || !std::mem::replace(&mut self.off, true) {
            self.unsynced.push(operation);
        }
        power
    }
}

impl redb::StorageBackend for CutFile {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(self.length())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        Ok(self.read_at(offset, out)?)
    }

    fn set_len(&self, len: u64) -> Result<(), redb::BackendError> {
        Ok(self.set_length(len)?)
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        Ok(self.sync_all()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        Ok(self.put_at(offset, data)?)
    }
}
