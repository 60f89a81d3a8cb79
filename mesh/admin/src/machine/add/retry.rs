//! Repeats steps that failed because of parallel commands: these came first, or overloaded the nodes.

use std::time::Duration;

use keymesh_wire::error::Code;

use crate::error::{AdminError, ErrorKind};
use crate::policy::extend::AFTER_THE_BLOCK;
use crate::session::env::{Env, PROBE_PAUSE};

/// Maximum number of attempts of one step.
const ATTEMPTS: u32 = 8;

/// Runs a step until it succeeds or fails for a lasting reason.
pub fn repeated<T>(env: &Env, mut step: impl FnMut() -> Result<T, AdminError>) -> Result<T, AdminError> {
    for attempt in 1.. {
        let started = env.platform.instant();
        let error = match step() {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        let was_slow = !env.silent_doors().is_empty() || env.platform.since(started) >= env.timeout();
        let [random] = env.platform.random_bytes();
        let Some(pause) = pause(&error, attempt, was_slow, random) else { return Err(error) };
        if was_slow {
            env.progress(format_args!(
                "note: nodes answer slowly or not at all; trying again in {} s",
                pause.as_secs()
            ));
        }
        env.platform.sleep(pause);
        env.silent_doors().clear();
    }
    unreachable!("there is no pause after the last attempt")
}

/// Returns the time until the next attempt, if one can help. It is random, so that commands do not meet again.
fn pause(error: &AdminError, attempt: u32, was_slow: bool, random: u8) -> Option<Duration> {
    let is_race = matches!(error.kind, ErrorKind::Disagree | ErrorKind::StoppedAnswering | ErrorKind::Overtaken)
        || error.answers.iter().any(|code| matches!(code, Some(Code::Ambiguous | Code::Throttled)));
    // Without a quorum, a team's command asks for the whole document, which nodes refuse.
    let is_unanswered = error.answers.iter().any(|code| code.is_none_or(|code| code == Code::Refused));
    let spread = Duration::from_millis(u64::from(random)) * attempt;
    let lacks_block = error.hints.iter().any(|hint| hint.ends_with(AFTER_THE_BLOCK));
    match was_slow {
        _ if attempt >= ATTEMPTS => None,
        // Each attempt waits for the silent nodes again.
        true if lacks_block => (attempt == 1).then_some(PROBE_PAUSE),
        false if lacks_block => Some(Duration::from_millis(250) * attempt + spread),
        true => (is_race || is_unanswered).then(|| PROBE_PAUSE + 24 * spread),
        false => is_race.then(|| Duration::from_millis(100) + 2 * spread),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_conflicts_and_overload_are_repeated_and_not_indefinitely() {
        let repetitions = |answer, was_slow| {
            let error = AdminError { answers: vec![answer], ..AdminError::new(ErrorKind::Refused, "") };
            (1..100).map_while(|attempt| pause(&error, attempt, was_slow, u8::MAX)).count()
        };
        assert_eq!([repetitions(Some(Code::Ambiguous), false), repetitions(None, true)], [7, 7]);
        assert_eq!([repetitions(Some(Code::NotAuthorised), true), repetitions(None, false)], [0, 0]);
    }

    #[test]
    fn the_block_of_another_policy_is_awaited_briefly() {
        let error = AdminError::new(ErrorKind::Policy, "");
        assert_eq!(pause(&error, 1, false, 0), None);
        let error = error.hint(AFTER_THE_BLOCK);
        for was_slow in [false, true] {
            let total: Duration = (1..100).map_while(|attempt| pause(&error, attempt, was_slow, u8::MAX)).sum();
            assert!((5..15).contains(&total.as_secs()), "{total:?}");
        }
    }
}
