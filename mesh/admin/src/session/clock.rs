//! The time according to the nodes' clocks.
//!
//! Nodes compare signed end times, for example those of approvals, roles and tickets, with their own clocks. A laptop's
//! clock can be wrong by hours, for example after another operating system set it to local time. Commands that sign an
//! end time therefore take the current time from here.
//!
//! A single node must not be able to change the time, or it could make an approval last for years. A large difference
//! is corrected only if more than half of the known nodes answer, and then to their median.

use keymesh_client::error::ClientError;
use keymesh_wire::api::NodeInfo;
use keymesh_wire::moment::TimeInput;
use keymesh_wire::time::{Millis, WallTime};

use super::connect;
use super::env::Env;
use crate::error::AdminError;
use crate::text::time::{Offset, moment};

/// Differences up to this are ignored: the network causes them, and nodes tolerate more.
const IGNORED_DIFFERENCE: Millis = Millis::seconds(30);

/// Returns the time according to the nodes' clocks, or this machine's time if no node answers.
///
/// # Errors
/// If this machine's clock differs and too few nodes answer to correct it.
pub fn now(env: &Env) -> Result<WallTime, AdminError> {
    let doors = env.doors();
    let Ok(mesh) = env.mesh() else { return Ok(env.now()) };
    let answers = connect::query_all(env, &doors, |door| -> Result<Offset, ClientError> {
        let mut client = connect::open(env, door, mesh)?;
        let asked = env.now();
        let info: NodeInfo = client.get_json("/v1/node")?;
        // The node read its clock between these two times.
        let answered = env.now();
        Ok(Offset::between(WallTime(asked.0.midpoint(answered.0)), info.time))
    });
    let offsets = answers.into_iter().filter_map(|(_, answer)| answer.ok()).collect();
    let now = env.now();
    match corrected(now, offsets, doors.len()) {
        Ok(time) if time != now => {
            env.progress(format!(
                "note: this machine's clock shows {}, the nodes' clocks {}, which keymesh uses; correct this machine's \
                 clock",
                moment(now),
                moment(time)
            ));
            Ok(time)
        }
        Ok(time) => Ok(time),
        Err(time) => Err(AdminError::usage(format!(
            "this machine's clock shows {}, a node's clock {}, and too few nodes answer to decide which \
             is right",
            moment(now),
            moment(time)
        ))
        .hint("correct this machine's clock, then try again")),
    }
}

/// Like [`now`], for output and explanations: returns this machine's time instead of an error.
pub fn best(env: &Env) -> WallTime {
    now(env).unwrap_or_else(|_| env.now())
}

/// Returns the time that a flag sets. It has to be in the future.
pub fn ahead(env: &Env, flag: &str, time: TimeInput) -> Result<WallTime, AdminError> {
    let now = now(env)?;
    let time = time.after(now);
    if time > now { Ok(time) } else { Err(AdminError::usage(format!("{flag}: {} is in the past", moment(time)))) }
}

/// Corrects `now` to the median of the nodes' clocks, unless the difference is small.
///
/// # Errors
/// The median, if it differs and at most half of the `known` nodes answered.
fn corrected(now: WallTime, mut offsets: Vec<Offset>, known: usize) -> Result<WallTime, WallTime> {
    offsets.sort_unstable();
    // With an even number, use the earlier of the two middle values, so that nothing lasts longer than intended.
    let Some(median) = offsets.get(offsets.len().saturating_sub(1) / 2) else { return Ok(now) };
    let time = median.applied(now);
    match time.distance(now) <= IGNORED_DIFFERENCE {
        true => Ok(now),
        false if offsets.len() * 2 > known => Ok(time),
        false => Err(time),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_median_of_a_majority_changes_the_time() {
        let now = WallTime(1_000_000_000);
        let by = |theirs: &[i64]| theirs.iter().map(|ms| Offset(*ms)).collect::<Vec<_>>();
        let hour = 3_600_000;
        assert_eq!(corrected(now, by(&[]), 3), Ok(now), "no node answers");
        assert_eq!(corrected(now, by(&[900, -200, 40]), 3), Ok(now), "the network causes such differences");
        assert_eq!(corrected(now, by(&[hour, hour + 5, hour - 5]), 3), Ok(WallTime(now.0 + 3_600_000)));
        assert_eq!(corrected(now, by(&[0, 0, 1000 * hour]), 3), Ok(now), "one of them is dishonest");
        assert_eq!(corrected(now, by(&[0, 1000 * hour]), 3), Ok(now), "the earlier one of two");
        assert_eq!(corrected(now, by(&[hour]), 3), Err(WallTime(now.0 + 3_600_000)));
        assert_eq!(corrected(now, by(&[-hour]), 1), Ok(WallTime(now.0 - 3_600_000)), "there is no other node");
    }
}
