//! Decides which prompts to answer, when to request keys, and what to print on the console.
//!
//! See [`crate::prompts`] for the guarantees. Apart from the time that it is given, this code depends on clocks only
//! for delays, and one call of [`Answerer::step`] takes no longer than one attempt to get keys.

use std::collections::BTreeMap;
use std::fs;
use std::mem;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use keymesh_client::system;
use keymesh_wire::ids::RequestId;

use super::release::{Delay, Request, Source};
use super::{Answer, Prompt, Prompts, header};
use crate::luks::{Activation, Cryptsetup};
use crate::passphrase::Passphrase;
use crate::volume::roles::Roles;
use crate::volume::sectors;

/// Delay after the first failed attempt.
const FIRST_PAUSE: Duration = Duration::from_millis(500);

/// Maximum delay while no node responds. A machine continues within this time after its nodes are back.
const MAX_PAUSE: Duration = Duration::from_secs(15);

/// Maximum delay after a refusal, which an admin has to resolve. Every attempt adds a record to the audit log.
const MAX_PAUSE_REFUSED: Duration = Duration::from_secs(60);

/// Time after an answer within which a new prompt for the same volume means that the answer was wrong.
const WRONG_WITHIN: Duration = Duration::from_secs(120);

/// Time after which a key is dropped if no prompt needed it.
const KEY_LIFETIME: Duration = Duration::from_secs(300);

/// Interval between checks of the prompts until it is clear whether an answer was right.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum time to wait if there is nothing to do except watch for prompts.
const MAX_WAIT: Duration = Duration::from_secs(3600);

const DOES_NOT_OPEN: &str = "the key from the mesh does not open it";

/// The state of a volume.
enum State {
    /// Its key is needed since this time.
    Wanted(Request, Instant),
    /// Its key was released at this time, but there is no prompt for it yet.
    Ready(Released, Instant),
    /// The prompt with this serial was answered at this time, and the volume is not open yet.
    Answered(String, Instant, Released),
    /// It is left to the user at the console. The time is when its last prompt closed.
    LeftToUser(Option<Instant>),
}

/// The key of a volume.
struct Released {
    request: Request,
    key: Passphrase,
    /// The time that the release took.
    took: Duration,
    /// The number of prompts that did not use it, although it is right.
    missed: usize,
}

/// A key that did not open its volume.
struct WrongKey {
    request: RequestId,
    /// The node that released it.
    from: SocketAddr,
}

pub struct Answerer<P, S> {
    prompts: P,
    source: S,
    /// Volumes that will have prompts soon, so that one session can get all keys.
    expected: Vec<PathBuf>,
    volumes: BTreeMap<PathBuf, State>,
    /// The first wrong key of each volume. Prompts allow three attempts, so one more is made, and one is left for the user.
    wrong: BTreeMap<PathBuf, WrongKey>,
    /// A hash of the last key with which each volume was answered.
    given: BTreeMap<PathBuf, [u8; 32]>,
    /// Prompts for volumes without a keymesh token.
    foreign: Vec<String>,
    next: Instant,
    pause: Duration,
    reported: Option<String>,
    is_open: fn(&Path) -> bool,
    opens: fn(&Path, &Passphrase) -> bool,
    say: Box<dyn FnMut(&str) + Send>,
}

impl<P: Prompts, S: Source> Answerer<P, S> {
    /// Answers `prompts` with keys from `source`. Together with the first key, it requests the keys of those `expected`
    /// volumes that have a keymesh token. `say` prints a line on the console.
    pub fn new(prompts: P, source: S, expected: Vec<PathBuf>, say: impl FnMut(&str) + Send + 'static) -> Self {
        Self {
            prompts,
            source,
            expected,
            volumes: BTreeMap::new(),
            wrong: BTreeMap::new(),
            given: BTreeMap::new(),
            foreign: Vec::new(),
            next: Instant::now(),
            pause: FIRST_PAUSE,
            reported: None,
            is_open: is_held,
            opens,
            say: Box::new(say),
        }
    }

    /// Answers prompts until the process ends.
    pub fn run(mut self) -> ! {
        loop {
            let within = self.step(Instant::now());
            self.prompts.wait(within);
        }
    }

    /// Checks the prompts, requests keys if that is due, and answers. Returns how long to wait for a change.
    pub fn step(&mut self, now: Instant) -> Duration {
        let open = self.update_volumes(now);
        let is_needed = open.iter().any(|(_, volume)| matches!(self.volumes.get(volume), Some(State::Wanted(..))));
        if is_needed && now >= self.next {
            self.fetch(&open, now);
        }
        let is_late = self.answer(&open);
        let answered = self.volumes.values().any(|state| matches!(state, State::Answered(..)));
        let waits = open.iter().any(|(_, volume)| matches!(self.volumes.get(volume), Some(State::Wanted(..))));
        match (waits, answered || is_late) {
            (true, _) => self.next.saturating_duration_since(Instant::now()).min(POLL_INTERVAL.max(self.pause)),
            (false, true) => POLL_INTERVAL,
            (false, false) => MAX_WAIT,
        }
    }

    /// Updates the volumes' states from the open prompts. Returns the prompts for volumes of the mesh.
    fn update_volumes(&mut self, now: Instant) -> Vec<(Prompt, PathBuf)> {
        let real = |prompt: &Prompt| fs::canonicalize(&prompt.volume).unwrap_or_else(|_| prompt.volume.clone());
        let open: Vec<_> = self.prompts.open().into_iter().map(|prompt| (real(&prompt), prompt)).collect();
        let is_open = self.is_open;
        self.volumes.retain(|volume, state| {
            let is_recent = |since: &Instant, within| now.saturating_duration_since(*since) < within;
            let is_of_use = match state {
                State::Wanted(..) => true,
                State::Ready(_, since) => is_recent(since, KEY_LIFETIME),
                State::Answered(_, at, _) => is_recent(at, WRONG_WITHIN),
                State::LeftToUser(gone) => {
                    let is_of_use = gone.is_none_or(|since| is_recent(&since, WRONG_WITHIN));
                    let is_asked_for = open.iter().any(|(asked, _)| asked == volume);
                    *gone = if is_asked_for { None } else { gone.or(Some(now)) };
                    is_of_use
                }
            };
            is_of_use && !is_open(volume)
        });
        self.foreign.retain(|serial| open.iter().any(|(_, prompt)| prompt.serial == *serial));
        let mut ours = Vec::new();
        for (volume, prompt) in open {
            if self.foreign.contains(&prompt.serial) {
                continue;
            }
            match self.volumes.get(&volume) {
                Some(State::Wanted(..) | State::Ready(..) | State::LeftToUser(_)) => {}
                // The program has not read the answer yet.
                Some(State::Answered(serial, ..)) if *serial == prompt.serial => continue,
                Some(State::Answered(..)) => self.repeat_or_reject(&volume, now),
                None => match header::read(&volume) {
                    Ok(Some(header)) => {
                        self.volumes.insert(volume.clone(), State::Wanted(Request::of(header, &volume), now));
                        // A new prompt does not wait for the end of the current delay.
                        (self.next, self.pause) = (now, FIRST_PAUSE);
                    }
                    Ok(None) => {
                        self.foreign.push(prompt.serial);
                        continue;
                    }
                    Err(error) => {
                        self.volumes.insert(volume.clone(), State::LeftToUser(None));
                        self.leave_to_user(&volume, &format!("its header cannot be used: {error}"));
                    }
                },
            }
            ours.push((prompt, volume));
        }
        ours
    }

    /// Requests all keys that are needed now or soon.
    fn fetch(&mut self, open: &[(Prompt, PathBuf)], now: Instant) {
        for volume in mem::take(&mut self.expected) {
            let Ok(volume) = fs::canonicalize(volume) else { continue };
            if !self.volumes.contains_key(&volume)
                && !(self.is_open)(&volume)
                && let Ok(Some(header)) = header::read(&volume)
            {
                let request = Request::of(header, &volume);
                self.volumes.insert(volume, State::Wanted(request, now));
            }
        }
        let wanted = self.volumes.iter().filter_map(|(volume, state)| match state {
            State::Wanted(request, wanted) => Some((volume.clone(), request.clone(), *wanted)),
            State::Ready(..) | State::Answered(..) | State::LeftToUser(_) => None,
        });
        let mut wanted: Vec<(PathBuf, Request, Instant)> = wanted.collect();
        let mut delays = Vec::new();
        // This comes before the key, because a typed passphrase needs it, too. Without it, the right key would look wrong.
        wanted.retain(|(volume, request, _)| match sectors::fit(volume, Activation::default()) {
            Ok(warning) => {
                warning.iter().for_each(|warning| (self.say)(warning));
                true
            }
            Err(error) => {
                delays.push((volume.clone(), request.clone(), Delay::Here(error.to_string())));
                false
            }
        });
        let requests: Vec<Request> = wanted.iter().map(|(_, request, _)| request.clone()).collect();
        let keys = if requests.is_empty() { Vec::new() } else { self.source.get(&requests) };
        for ((volume, request, wanted), got) in wanted.into_iter().zip(keys) {
            match got {
                Ok(key) => self.receive(volume, request, key, (wanted, now)),
                Err(delay) => delays.push((volume, request, delay)),
            }
        }
        // Report no delay for a volume without a prompt.
        let delayed = delays.into_iter().find(|(volume, ..)| open.iter().any(|(_, asked)| asked == volume));
        let Some((volume, request, delay)) = delayed else {
            (self.pause, self.reported) = (FIRST_PAUSE, None);
            return;
        };
        let most = if matches!(delay, Delay::Refused(_)) { MAX_PAUSE_REFUSED } else { MAX_PAUSE };
        let [jitter] = system::random_bytes::<1>();
        // Use three quarters to all of the delay, so that machines that boot together do not retry together.
        self.next = Instant::now() + self.pause * (768 + u32::from(jitter)) / 1024;
        self.pause = (self.pause * 2).min(most);
        self.report_delay(&volume, &request, &delay);
    }

    /// Keeps a key that was `wanted` since that time, unless it is the one that was wrong before.
    fn receive(&mut self, volume: PathBuf, request: Request, key: Passphrase, (wanted, now): (Instant, Instant)) {
        let before = self.given.insert(volume.clone(), key.fingerprint());
        if let Some(wrong) = self.wrong.get(&volume).filter(|wrong| wrong.request == request.id) {
            if before == Some(key.fingerprint()) {
                self.volumes.insert(volume.clone(), State::LeftToUser(None));
                return self.leave_to_user(&volume, DOES_NOT_OPEN);
            }
            (self.say)(&format!(
                "the nodes release different keys for {}; if this one opens it, have an operator replace the node at {}",
                volume.display(),
                wrong.from
            ));
        }
        let took = Instant::now().saturating_duration_since(wanted);
        self.volumes.insert(volume, State::Ready(Released { request, key, took, missed: 0 }, now));
    }

    /// Handles a new prompt for a volume that was answered. systemd passes each answer on to all waiting prompts, so the previous
    /// one may have used the key of another volume instead of its own.
    fn repeat_or_reject(&mut self, volume: &Path, now: Instant) {
        let Some(State::Answered(.., released)) = self.volumes.remove(volume) else { return };
        let missed = released.missed + 1;
        if missed < self.given.len() && (self.opens)(volume, &released.key) {
            self.volumes.insert(volume.to_owned(), State::Ready(Released { missed, ..released }, now));
        } else {
            self.reject(volume, released.request, now);
        }
    }

    /// Handles a key that did not open its volume: asks another node once, and otherwise leaves the volume to the user.
    fn reject(&mut self, volume: &Path, request: Request, now: Instant) {
        let is_first = self.wrong.get(volume).is_none_or(|wrong| wrong.request != request.id);
        let Some(from) = is_first.then(|| self.source.distrust(&request)).flatten() else {
            self.volumes.insert(volume.to_owned(), State::LeftToUser(None));
            return self.leave_to_user(volume, DOES_NOT_OPEN);
        };
        (self.say)(&format!("the key from {from} does not open {}; asking another node", volume.display()));
        self.wrong.insert(volume.to_owned(), WrongKey { request: request.id, from });
        self.volumes.insert(volume.to_owned(), State::Wanted(request, now));
        (self.next, self.pause) = (now, FIRST_PAUSE);
    }

    /// Prints why a volume waits, once for each reason.
    fn report_delay(&mut self, volume: &Path, request: &Request, delay: &Delay) {
        let (kind, why) = match delay {
            Delay::Unreachable(why) => ("unreachable", format!("too few nodes answer ({why})")),
            Delay::NotYet(why) => ("not yet", format!("no node can release it yet ({why})")),
            Delay::Refused(why) => ("refused", format!("the mesh refuses ({why})")),
            Delay::Here(why) => ("here", why.clone()),
        };
        let about = format!("{kind} {}", volume.display());
        if self.reported.as_ref() == Some(&about) {
            return;
        }
        let instance = match delay {
            Delay::Here(_) => None,
            Delay::Unreachable(_) | Delay::NotYet(_) | Delay::Refused(_) => self.source.instance(),
        };
        let instance = instance.map_or_else(String::new, |id| format!("instance {id}, "));
        let line = format!(
            "{} waits for its key: {}. Retrying; you can also type its passphrase ({instance}request {})",
            volume.display(),
            why.replace('\n', " "),
            request.id
        );
        (self.say)(&line);
        self.reported = Some(about);
    }

    /// Answers the open prompts whose keys are here. Returns true if a prompt must be answered again.
    fn answer(&mut self, open: &[(Prompt, PathBuf)]) -> bool {
        let mut is_late = false;
        for (prompt, volume) in open {
            let Some(State::Ready(Released { request, key, took, .. }, _)) = self.volumes.get(volume) else { continue };
            let answer = self.prompts.answer(prompt, key);
            let now = Instant::now();
            match answer {
                Answer::Given => {
                    let took = took.as_secs_f32();
                    (self.say)(&format!("{} has its key from the mesh after {took:.2} s", volume.display()));
                    if let Some(State::Ready(released, _)) = self.volumes.remove(volume) {
                        self.volumes.insert(volume.clone(), State::Answered(prompt.serial.clone(), now, released));
                    }
                }
                Answer::Wrong => self.reject(volume, request.clone(), now),
                Answer::Later | Answer::Gone => is_late = true,
                Answer::Failed(error) => {
                    self.volumes.insert(volume.clone(), State::LeftToUser(None));
                    self.leave_to_user(volume, &format!("its prompt accepts no answer: {error}"));
                }
            }
        }
        is_late
    }

    fn leave_to_user(&mut self, volume: &Path, why: &str) {
        let hint = match header::read(volume) {
            Ok(Some(header)) if !header.takes_text => " (it has no key slot for prompts)",
            _ => "",
        };
        (self.say)(&format!("cannot open {}: {why}{hint}; type its passphrase", volume.display()));
    }
}

/// Returns true if `cryptsetup` confirms that a passphrase opens the volume.
fn opens(volume: &Path, passphrase: &Passphrase) -> bool {
    Cryptsetup::find().is_ok_and(|cryptsetup| {
        let slot = cryptsetup.header(volume).ok().and_then(|header| Roles::read(&header).text);
        cryptsetup.slot_of(volume, &passphrase.into(), slot).is_ok()
    })
}

/// Returns true if another device uses this block device, as with an open volume.
fn is_held(volume: &Path) -> bool {
    let Ok(facts) = fs::metadata(volume) else { return false };
    let (major, minor) = (libc::major(facts.rdev()), libc::minor(facts.rdev()));
    let holders = || fs::read_dir(format!("/sys/dev/block/{major}:{minor}/holders")).ok()?.next();
    facts.file_type().is_block_device() && holders().is_some()
}

#[cfg(test)]
#[path = "answerer_tests.rs"]
mod tests;
