//! Renews the membership in `keymesh-agent serve`: at its start, when that is due, and when the key of a volume is refused.
//!
//! The service holds a shared lock on the agent's key file. This tells other commands that it renews for this key.

use std::fs::{File, TryLockError};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use keymesh_access::Times;
use keymesh_agent::config;
use keymesh_agent::passphrase::Passphrase;
use keymesh_agent::prompts::release::{Delay, Request, Source};
use keymesh_client::system;
use keymesh_wire::time::{Millis, WallTime};

use crate::commands::finding::{Check, Finding};
use crate::commands::joined::Fleet;
use crate::commands::options::Common;
use crate::commands::report::print_stderr;
use crate::commands::settings::Settings;

/// Polling interval for the clock, which also runs while the machine is suspended, and for a later `join`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time between two requests. A restored mesh or a new root can need votes before a renewal is due.
const MAX_INTERVAL: Millis = Millis::seconds(6 * 3600);
/// Maximum pause after a failure.
const MAX_PAUSE: Millis = Millis::seconds(300);
/// Minimum time between two renewals because of refused keys.
const REFUSAL_INTERVAL: Duration = Duration::from_secs(30);
/// Time for a started service to take its lock.
const START_WAIT: Duration = Duration::from_secs(5);

/// Renews the membership until the process ends.
pub fn run(common: &Common) -> ! {
    let (mut schedule, mut next, mut said, mut _lock) = (Schedule::default(), system::boot(), String::new(), None);
    loop {
        if let Some((mut settings, fleet)) = member(common) {
            _lock = File::open(settings.identity_path()).ok().filter(|key| key.lock_shared().is_ok());
            if next <= system::boot() {
                let renewed = fleet.renew(&mut settings, Times::default().total);
                let renewed = renewed.map(|member| fleet.promise(&mut settings, member).membership);
                next = system::boot()
                    .plus(schedule.pause(renewed.as_ref().ok().map(|times| times.renews), system::wall()));
                let line = match renewed {
                    Ok(times) => fleet.lasts_until(times.until),
                    Err(failure) => fleet.not_renewed(&failure),
                };
                if line != said {
                    print_stderr(&line);
                    said = line;
                }
            }
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn member(common: &Common) -> Option<(Settings, Fleet)> {
    let settings = Settings::read(common).ok()?;
    Fleet::of(&settings).map(|fleet| (settings, fleet))
}

#[derive(Default)]
struct Schedule {
    /// Number of attempts since the last one that left no renewal due.
    failures: u32,
}

impl Schedule {
    /// Returns the pause after an attempt. `renews` is the confirmed time for the next renewal.
    fn pause(&mut self, renews: Option<WallTime>, now: WallTime) -> Millis {
        if let Some(renews) = renews.filter(|renews| now < *renews) {
            self.failures = 0;
            return now.distance(renews).min(MAX_INTERVAL);
        }
        self.failures = self.failures.saturating_add(1);
        Millis(500 << self.failures.min(16)).min(MAX_PAUSE)
    }
}

/// A source that renews the membership after a refusal, and then asks again.
pub struct Renewing<'c, S> {
    source: S,
    common: &'c Common,
    last: Option<Instant>,
    say: fn(&str),
}

impl<'c, S> Renewing<'c, S> {
    pub fn new(source: S, common: &'c Common) -> Self {
        Self { source, common, last: None, say: |_| () }
    }

    /// Reports the result of each renewal, which no service does in an initramfs.
    pub fn reporting(self, say: fn(&str)) -> Self {
        Self { say, ..self }
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default would hide the method of the source")]
impl<S: Source> Source for Renewing<'_, S> {
    fn get(&mut self, requests: &[Request]) -> Vec<Result<Passphrase, Delay>> {
        let answers = self.source.get(requests);
        // An ended membership refuses all keys, so a released one does not wait for this.
        if answers.iter().all(Result::is_err)
            && answers.iter().any(|answer| matches!(answer, Err(Delay::Refused(_))))
            && self.last.is_none_or(|last| last.elapsed() >= REFUSAL_INTERVAL)
            && let Some((mut settings, fleet)) = member(self.common)
        {
            self.last = Some(Instant::now());
            match fleet.renew(&mut settings, Times::default().request) {
                Ok(member) => {
                    (self.say)(&fleet.lasts_until(member.membership.until));
                    return self.source.get(requests);
                }
                Err(failure) => (self.say)(&fleet.not_renewed(&failure)),
            }
        }
        answers
    }

    fn instance(&mut self) -> Option<String> {
        self.source.instance()
    }

    fn distrust(&mut self, request: &Request) -> Option<SocketAddr> {
        self.source.distrust(request)
    }
}

/// Returns true if a service renews the membership of this agent's key.
pub(in crate::commands) fn is_running(settings: &Settings) -> bool {
    File::open(settings.config.identity_file().0)
        .is_ok_and(|key| matches!(key.try_lock(), Err(TryLockError::WouldBlock)))
}

/// Returns the finding for a machine without the service.
pub fn absence() -> Finding {
    Check::Fleet.problem(
        "no service renews this machine's membership",
        "run `systemctl enable --now keymesh-agent`, or run `keymesh-agent serve` with this configuration",
    )
}

/// Enables and restarts the package's service, if it uses this configuration. One that started before the first `join` may be
/// unable to write to the new directory.
pub(in crate::commands) fn start(common: &Common, settings: &Settings) {
    let is_default = common.config.as_deref().is_none_or(|file| file == Path::new(config::PATH));
    let systemctl = |verb| {
        let output = Command::new("systemctl").args([verb, "--no-block", "keymesh-agent.service"]).output();
        output.is_ok_and(|output| output.status.success())
    };
    if is_default && systemctl("enable") && systemctl("restart") {
        let until = Instant::now() + START_WAIT;
        while !is_running(settings) && Instant::now() < until {
            thread::sleep(Duration::from_millis(50));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_are_limited_in_both_directions() {
        let (mut schedule, now) = (Schedule::default(), WallTime(5000));
        assert_eq!(schedule.pause(Some(WallTime(u64::MAX)), now), MAX_INTERVAL);
        assert_eq!([None, Some(now), None].map(|renews| schedule.pause(renews, now).0), [1000, 2000, 4000]);
        assert_eq!((0..99).map(|_| schedule.pause(None, now)).max(), Some(MAX_PAUSE));
        assert_eq!([Some(WallTime(12_000)), None].map(|renews| schedule.pause(renews, now).0), [7000, 1000]);
    }
}
