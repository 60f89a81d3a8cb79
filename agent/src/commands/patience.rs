//! Repeats what fails on a new machine, where everything can be late: the network, the role, a program, an approval.

use std::thread;
use std::time::{Duration, Instant};

use keymesh_client::system;
use keymesh_wire::disks::CLAIM_INTERVAL;
use keymesh_wire::error::Code;
use keymesh_wire::reason::Reason;
use keymesh_wire::time::Millis;

use super::failure::{Failure, Status};
use super::identity::MIN_WAIT;
use super::options::Common;
use super::report::print_stderr;

const FIRST_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(15);
/// Maximum pause after a refusal. Each attempt adds a record to the audit log, or searches a disk.
const MAX_PAUSE_REFUSED: Duration = Duration::from_secs(60);

/// The refusals that only another file, key or machine avoids, or that an admin intended.
const FINAL: [Reason; 20] = [
    Reason::Revoked,
    Reason::FleetRevoked,
    Reason::Cloned,
    Reason::OtherKey,
    Reason::OtherInstance,
    Reason::OtherLauncher,
    Reason::NeedsNewTicket,
    Reason::FactsChanged,
    Reason::FleetTooLate,
    Reason::FleetAccount,
    Reason::RootReplaced,
    Reason::TicketUnreadable,
    Reason::TicketTenant,
    Reason::TicketInstance,
    Reason::TicketAgent,
    Reason::TicketTpm,
    Reason::TicketExpired,
    Reason::TicketUsed,
    Reason::TicketTooLate,
    Reason::TicketTooEarly,
];

/// Growing pauses between attempts.
#[derive(Debug, Default)]
pub struct Pauses(Duration);

impl Pauses {
    /// Returns the pause after a failure. It varies, so that machines that start together do not retry together.
    pub fn after(&mut self, failure: &Failure) -> Duration {
        let most = match failure.reason {
            // Custodians count an owner's silence only while the successor keeps asking.
            Some(Reason::AwaitsSilence | Reason::AwaitsAdmins | Reason::Reinstalled) => {
                Duration::from_millis(CLAIM_INTERVAL.0)
            }
            _ if failure.status == Status::Refused => MAX_PAUSE_REFUSED,
            _ => MAX_PAUSE,
        };
        self.0 = (self.0 * 2).clamp(FIRST_PAUSE, most);
        self.0.mul_f64(1.0 - system::random_fraction() / 4.0)
    }
}

/// Repeats `attempt` until the time in `--wait` is over. Without that option, it runs once.
pub fn within_wait<T>(common: &Common, mut attempt: impl FnMut(&Common) -> Result<T, Failure>) -> Result<T, Failure> {
    let Some(wait) = common.wait else { return attempt(common) };
    let until = Instant::now() + Duration::from_millis(wait.0);
    let (mut common, mut pauses, mut said) = (common.clone(), Pauses::default(), String::new());
    loop {
        let failure = match attempt(&common) {
            Err(failure) if !is_final(&failure) => failure,
            result => return result,
        };
        // A shorter attempt would only report that its time is over.
        let left = until.saturating_duration_since(Instant::now());
        let Some(spare) = left.checked_sub(MIN_WAIT + FIRST_PAUSE) else { return Err(failure) };
        if !common.json && failure.text != said {
            print_stderr(&format!("{}\nretrying for up to {} s", failure.text, left.as_secs()));
        }
        let pause = pauses.after(&failure).min(spare + FIRST_PAUSE);
        thread::sleep(pause);
        (common.wait, said) = (Some(Millis((left - pause).as_millis() as u64)), failure.text);
    }
}

/// Returns true if waiting does not help. A refusal without a code is the agent's own, such as that of a disk with data.
fn is_final(failure: &Failure) -> bool {
    failure.status == Status::Usage
        || failure.status == Status::Refused && failure.code.is_none()
        || match failure.reason {
            Some(reason) => FINAL.contains(&reason),
            None => matches!(failure.code, Some(Code::TicketInvalid | Code::AlreadyBound)),
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(reason: Reason) -> Failure {
        Failure { code: Some(Code::Refused), reason: Some(reason), ..Failure::new(Status::Refused, "no") }
    }

    #[test]
    fn only_what_cannot_pass_is_final() {
        let late = [Status::Missing, Status::Unreachable, Status::Other].map(|status| Failure::new(status, "late"));
        assert!(!late.into_iter().chain([Reason::NoFleet, Reason::NoPermit].map(refusal)).any(|late| is_final(&late)));
        let own = [Status::Usage, Status::Refused].map(|status| Failure::new(status, "wrong"));
        assert!(own.into_iter().chain([refusal(Reason::Revoked)]).all(|failure| is_final(&failure)));
    }

    #[test]
    fn pauses_grow_up_to_a_limit() {
        for (failure, most) in [(Failure::other("late"), MAX_PAUSE), (refusal(Reason::NoFleet), MAX_PAUSE_REFUSED)] {
            let mut pauses = Pauses::default();
            let all: Vec<Duration> = (0..20).map(|_| pauses.after(&failure)).collect();
            assert!(all[0] <= FIRST_PAUSE && all[19] > most / 2 && all.iter().all(|pause| *pause <= most), "{all:?}");
        }
    }
}
