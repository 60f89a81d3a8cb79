//! A locked arena for all short secrets of the process (I10).
//!
//! Guarantees: a slot's pages are never swapped, never written to a core dump and not inherited by a forked child, and
//! the slot is wiped before it is reused. If the kernel offers `memfd_secret(2)`, the pages are also missing from the
//! kernel's own memory map, so that neither a read bug in the kernel nor `/proc/…/mem` of another process can reach
//! them. A system call for each secret would cost about 70 µs; a slot from the free list costs well under 1 µs.
//!
//! If the limit on locked memory (`RLIMIT_MEMLOCK`) is reached, secrets go to ordinary pages, which are still excluded
//! from dumps and wiped. The alternative, a node that stops serving because of a low limit, would be worse. This is
//! always reported: [`status`] shows it, and [`take_warning`] returns a warning for the log once.
//!
//! [`super::Secret`] defines the content of a slot, and [`crate::hardening`] sets the core dump limit of the process.
//! While any `memfd_secret` page exists, the kernel prevents the machine from hibernating, which is intended here.
//!
//! macOS only locks the pages. There, the limit of the process is all that keeps them out of a core dump.

use std::alloc::{Layout, handle_alloc_error};
use std::fmt;
use std::io;
use std::ptr::NonNull;
use std::sync::{Mutex, MutexGuard, PoisonError};

use zeroize::Zeroize;

/// Number of bytes in a slot: one cache line, so that two secrets never share one.
pub(super) const SLOT: usize = 64;

/// Sizes to try for a new chunk of pages. If the first exceeds the remaining limit, a smaller one may still fit.
const CHUNKS: [usize; 3] = [64 * 1024, 16 * 1024, 4 * 1024];

/// Maximum number of bytes that the arena locks, however high the limit is: a million secrets of 32 bytes.
const MAX_LOCKED: usize = 64 * 1024 * 1024;

/// The protection of an arena's page, best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// `memfd_secret(2)`: locked, excluded from dumps and missing from the kernel's memory map.
    SecretMemory,
    /// `mlock(2)`: locked and excluded from dumps.
    Locked,
    /// Excluded from dumps, but the kernel may write the page to swap.
    Plain,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::SecretMemory => "memfd_secret",
            Self::Locked => "mlock",
            Self::Plain => "not locked",
        })
    }
}

/// The protection and number of this process's short secrets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// The best protection obtained so far.
    pub kind: Kind,
    /// Number of slots on locked pages.
    pub locked: usize,
    /// Number of locked slots that currently contain a secret.
    pub locked_used: usize,
    /// Number of slots on pages that could not be locked; zero in a healthy process.
    pub plain: usize,
    /// Number of unlocked slots that currently contain a secret.
    pub plain_used: usize,
}

/// Returns the state of the process's arena, which is created if there has been no secret yet.
pub fn status() -> Status {
    PROCESS.status()
}

/// Returns a warning for the operator's log if secrets had to be stored in memory that is not locked. Only the first
/// call after that returns it.
pub fn take_warning() -> Option<String> {
    PROCESS.take_warning()
}

/// The arena for all secrets of the process.
static PROCESS: Arena = Arena::new(Limits { secret_memory: true, most_locked: MAX_LOCKED });

/// The resources that an arena may use; tests create smaller ones.
struct Limits {
    secret_memory: bool,
    most_locked: usize,
}

/// A free list over chunks of pages that are never unmapped.
pub(super) struct Arena {
    limits: Limits,
    inner: Mutex<Inner>,
}

struct Inner {
    free_locked: Vec<NonNull<[u8; SLOT]>>,
    free_plain: Vec<NonNull<[u8; SLOT]>>,
    locked: usize,
    plain: usize,
    kind: Kind,
    warning: Option<String>,
}

// SAFETY: the pointers lead to pages that are never unmapped. Each is owned by the holder of the slot taken from the
// list.
unsafe impl Send for Inner {}

impl Arena {
    const fn new(limits: Limits) -> Self {
        let inner = Inner {
            free_locked: Vec::new(),
            free_plain: Vec::new(),
            locked: 0,
            plain: 0,
            kind: Kind::Plain,
            warning: None,
        };
        Self { limits, inner: Mutex::new(inner) }
    }

    /// Returns a zeroed slot from the process's arena.
    pub(super) fn process() -> Slot {
        PROCESS.take()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // No operation leaves the lists in an inconsistent state, so a panic in another thread does not matter.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&'static self) -> Slot {
        let mut inner = self.lock();
        let (at, kind) = loop {
            if let Some(at) = inner.free_locked.pop() {
                break (at, Home::Locked);
            }
            if let Some(at) = inner.free_plain.pop() {
                break (at, Home::Plain);
            }
            inner.grow(&self.limits);
        };
        Slot { at, home: kind, arena: self }
    }

    fn give_back(&self, at: NonNull<[u8; SLOT]>, home: Home) {
        let mut inner = self.lock();
        match home {
            Home::Locked => inner.free_locked.push(at),
            Home::Plain => inner.free_plain.push(at),
        }
    }

    fn status(&self) -> Status {
        let mut inner = self.lock();
        if inner.locked + inner.plain == 0 {
            inner.grow(&self.limits);
        }
        Status {
            kind: inner.kind,
            locked: inner.locked,
            locked_used: inner.locked - inner.free_locked.len(),
            plain: inner.plain,
            plain_used: inner.plain - inner.free_plain.len(),
        }
    }

    fn take_warning(&self) -> Option<String> {
        self.lock().warning.take()
    }
}

impl Inner {
    /// Adds a chunk with the best available protection to a free list.
    fn grow(&mut self, limits: &Limits) {
        let room = limits.most_locked.saturating_sub(self.locked * SLOT);
        let mut why = None;
        for bytes in CHUNKS.into_iter().filter(|bytes| *bytes <= room) {
            if limits.secret_memory
                && let Ok(start) = map_secret(bytes)
            {
                return self.add(start, bytes, Kind::SecretMemory);
            }
            match map_locked(bytes) {
                Ok(start) => return self.add(start, bytes, Kind::Locked),
                Err(error) => why = Some(error),
            }
        }
        if self.plain == 0 {
            let reason =
                why.map_or_else(|| "the arena has reached its own limit".to_owned(), |error| error.to_string());
            self.warning = Some(format!(
                "only {} secrets fit in locked memory ({reason}), others may be written to swap; raise RLIMIT_MEMLOCK: \
                 LimitMEMLOCK=infinity (systemd), --ulimit memlock=-1 (containers), or `ulimit -l unlimited`",
                self.locked
            ));
        }
        match map_anonymous(CHUNKS[0]) {
            Ok(start) => self.add(start, CHUNKS[0], Kind::Plain),
            Err(_) => handle_alloc_error(Layout::new::<[u8; CHUNKS[0]]>()),
        }
    }

    fn add(&mut self, start: NonNull<u8>, bytes: usize, kind: Kind) {
        let count = bytes / SLOT;
        let (list, total) = match kind {
            Kind::SecretMemory | Kind::Locked => (&mut self.free_locked, &mut self.locked),
            Kind::Plain => (&mut self.free_plain, &mut self.plain),
        };
        *total += count;
        // Reserve capacity for all slots, so that returning one never allocates.
        list.reserve(*total - list.len());
        for index in (0..count).rev() {
            // SAFETY: `index * SLOT` is within the `bytes` that were mapped at `start`.
            list.push(unsafe { start.add(index * SLOT) }.cast());
        }
        self.kind = self.kind.min(kind);
    }
}

/// The list that a slot returns to.
#[derive(Clone, Copy)]
enum Home {
    Locked,
    Plain,
}

/// 64 bytes that belong only to their holder: zero when taken, wiped when dropped.
pub(super) struct Slot {
    at: NonNull<[u8; SLOT]>,
    home: Home,
    arena: &'static Arena,
}

// SAFETY: a slot owns its bytes like a Box; access through `&Slot` only reads.
unsafe impl Send for Slot {}
// SAFETY: as for `Send`.
unsafe impl Sync for Slot {}

impl Slot {
    pub(super) fn bytes(&self) -> &[u8; SLOT] {
        // SAFETY: the memory is mapped for the life of the process and initialised (zero pages), and this slot has no
        // other holder.
        unsafe { self.at.as_ref() }
    }

    pub(super) fn bytes_mut(&mut self) -> &mut [u8; SLOT] {
        // SAFETY: as in `bytes`; `&mut self` makes the access exclusive.
        unsafe { self.at.as_mut() }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.bytes_mut().zeroize();
        self.arena.give_back(self.at, self.home);
    }
}

/// Maps pages of a `memfd_secret`. This needs Linux 5.14 or later, and fails if the feature is disabled or the limit on
/// locked memory is reached.
#[cfg(target_os = "linux")]
fn map_secret(bytes: usize) -> io::Result<NonNull<u8>> {
    // SAFETY: the call takes flags but no pointers.
    let fd = unsafe { libc::syscall(libc::SYS_memfd_secret, libc::O_CLOEXEC) };
    let fd = libc::c_int::try_from(fd).map_err(|_| io::ErrorKind::InvalidData)?;
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    let mapped = (|| {
        // SAFETY: `fd` was opened above.
        if unsafe { libc::ftruncate(fd, bytes as libc::off_t) } != 0 {
            return Err(io::Error::last_os_error());
        }
        map(bytes, libc::MAP_SHARED, fd)
    })();
    // SAFETY: `fd` is ours and was not shared; the mapping remains valid after it is closed.
    unsafe { libc::close(fd) };
    let start = mapped?;
    if let Err(error) = touch_pages(start, bytes) {
        // SAFETY: no part of the pages has been handed out.
        unsafe { libc::munmap(start.as_ptr().cast(), bytes) };
        return Err(error);
    }
    Ok(start)
}

#[cfg(not(target_os = "linux"))]
fn map_secret(_bytes: usize) -> io::Result<NonNull<u8>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Makes the kernel provide each page of a new mapping. Some kernels apply the limit on locked memory only then, and end a
/// process with SIGBUS if it touches the page itself. A system call that writes to the page returns an error instead.
#[cfg(target_os = "linux")]
fn touch_pages(start: NonNull<u8>, bytes: usize) -> io::Result<()> {
    const SMALLEST_PAGE: usize = 4096;
    for offset in (0..bytes).step_by(SMALLEST_PAGE) {
        // SAFETY: `offset` is the start of a page of the mapping, so it is aligned and has space for the time. No part of
        // the pages has been handed out. The C library's function would write the time without a system call.
        unsafe {
            let time = start.add(offset).cast::<libc::timespec>();
            if libc::syscall(libc::SYS_clock_gettime, libc::CLOCK_MONOTONIC, time.as_ptr()) != 0 {
                return Err(io::Error::last_os_error());
            }
            time.write_bytes(0, 1);
        }
    }
    Ok(())
}

/// Maps ordinary pages and locks them.
fn map_locked(bytes: usize) -> io::Result<NonNull<u8>> {
    let start = map_anonymous(bytes)?;
    // SAFETY: these are exactly the pages mapped above.
    if unsafe { libc::mlock(start.as_ptr().cast(), bytes) } != 0 {
        let error = io::Error::last_os_error();
        // SAFETY: no part of the pages has been handed out.
        unsafe { libc::munmap(start.as_ptr().cast(), bytes) };
        return Err(error);
    }
    Ok(start)
}

fn map_anonymous(bytes: usize) -> io::Result<NonNull<u8>> {
    map(bytes, libc::MAP_PRIVATE | libc::MAP_ANONYMOUS, -1)
}

fn map(bytes: usize, flags: libc::c_int, fd: libc::c_int) -> io::Result<NonNull<u8>> {
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: the kernel chooses the address, so no existing mapping is touched.
    let start = unsafe { libc::mmap(std::ptr::null_mut(), bytes, protection, flags, fd, 0) };
    if start == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    #[cfg(target_os = "linux")]
    for advice in [libc::MADV_DONTDUMP, libc::MADV_DONTFORK] {
        // SAFETY: this is advice on our own pages, and neither option changes their content. If it fails, the process
        // still has its other hardening, so the secret can be stored anyway.
        unsafe { libc::madvise(start, bytes, advice) };
    }
    NonNull::new(start.cast()).ok_or_else(|| io::ErrorKind::OutOfMemory.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arena(secret_memory: bool, most_locked: usize) -> &'static Arena {
        Box::leak(Box::new(Arena::new(Limits { secret_memory, most_locked })))
    }

    /// Reads a slot that has no holder.
    fn danger_peek(at: NonNull<[u8; SLOT]>) -> [u8; SLOT] {
        // SAFETY: arenas are never unmapped, and no other thread takes slots from the arenas of these tests.
        unsafe { at.read_volatile() }
    }

    #[test]
    fn a_dropped_slot_is_wiped_and_reused() {
        for secret_memory in [true, false] {
            let arena = arena(secret_memory, MAX_LOCKED);
            let mut slot = arena.take();
            slot.bytes_mut().fill(0xa5);
            let at = slot.at;
            assert_eq!(danger_peek(at), [0xa5; SLOT]);
            drop(slot);
            assert_eq!(danger_peek(at), [0; SLOT]);
            let again = arena.take();
            assert_eq!(again.at, at);
            assert_eq!(again.bytes(), &[0; SLOT]);
        }
    }

    #[test]
    fn a_full_arena_continues_in_plain_memory_and_warns_once() {
        let arena = arena(true, CHUNKS[2]);
        let held: Vec<Slot> = (0..CHUNKS[2] / SLOT).map(|_| arena.take()).collect();
        assert_eq!(arena.take_warning(), None);
        let beyond = arena.take();
        let status = arena.status();
        assert_ne!(status.kind, Kind::Plain);
        assert_eq!((status.locked, status.locked_used, status.plain_used), (held.len(), held.len(), 1));
        assert!(arena.take_warning().is_some_and(|text| text.contains("RLIMIT_MEMLOCK")));
        assert_eq!(arena.take_warning(), None);

        // Free locked slots are used before plain memory.
        drop(held);
        let locked = arena.take();
        assert!(matches!((beyond.home, locked.home), (Home::Plain, Home::Locked)));
    }

    #[test]
    fn slots_of_many_threads_never_overlap() {
        let arena = arena(true, MAX_LOCKED);
        std::thread::scope(|scope| {
            for thread in 1..=8_u8 {
                scope.spawn(move || {
                    for round in 0..200_u8 {
                        let mut held: Vec<Slot> = (0..20).map(|_| arena.take()).collect();
                        for slot in &mut held {
                            assert_eq!(slot.bytes(), &[0; SLOT]);
                            slot.bytes_mut().fill(thread ^ round.rotate_left(3));
                        }
                        for slot in &held {
                            assert_eq!(slot.bytes(), &[thread ^ round.rotate_left(3); SLOT]);
                        }
                    }
                });
            }
        });
        let status = arena.status();
        assert_eq!((status.locked_used, status.plain), (0, 0));
    }

    #[test]
    fn the_pages_are_locked_and_excluded_from_dumps() {
        let slot = arena(false, MAX_LOCKED).take();
        let address = slot.at.as_ptr() as usize;
        let maps = std::fs::read_to_string("/proc/self/smaps").expect("this process's own maps");
        let mut inside = false;
        let flags = maps
            .lines()
            .find(|line| {
                if let Some((start, end)) = line.split(' ').next().and_then(|range| range.split_once('-'))
                    && let (Ok(start), Ok(end)) = (usize::from_str_radix(start, 16), usize::from_str_radix(end, 16))
                {
                    inside = (start..end).contains(&address);
                }
                inside && line.starts_with("VmFlags:")
            })
            .expect("the slot's page is mapped");
        for flag in [" lo", " dd", " dc"] {
            assert!(flags.contains(flag), "{flag} is missing from {flags}");
        }
    }
}
