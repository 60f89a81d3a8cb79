//! The time according to the nodes' clocks.
//!
//! Nodes compare signed end times, for example those of approvals, roles and tickets, with their own clocks. A laptop's
//! clock can be wrong by hours, for example after another operating system set it to local time. Commands that sign an
//! end time, or report on a period, therefore take the current time from here.
//!
//! A single node must not be able to change the time, or it could make an approval last for years. A large difference
//! is corrected only if more than half of the known nodes answer, and then to their median. At least f + 1 nodes
//! have to confirm it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use keymesh_client::error::ClientError;
use keymesh_client::mutant::{self, Mutant};
use keymesh_wire::api::NodeInfo;
use keymesh_wire::ids::NodeId;
use keymesh_wire::moment::TimeInput;
use keymesh_wire::time::{Millis, WallTime};

use super::connect;
use super::env::{Door, Env};
use super::vouching::nodes_to_vouch;
use crate::error::AdminError;
use crate::text::time::{Offset, moment};
use crate::warning::WarningKind;

/// Differences up to this are ignored: the network causes them, and nodes tolerate more.
const IGNORED_DIFFERENCE: Millis = Millis::seconds(30);

/// The node behind a door, or its address if the node is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Node(NodeId),
    Address(SocketAddr),
}

/// Returns the time according to the nodes' clocks, or this machine's time if no node answers.
///
/// # Errors
/// If this machine's clock differs and too few nodes answer to correct it.
pub fn now(env: &Env) -> Result<WallTime, AdminError> {
    let mut doors = env.doors();
    if mutant::is(Mutant::OneClockEnough) {
        doors.truncate(1);
    }
    let Ok(mesh) = env.mesh() else { return Ok(env.now()) };
    let answers = connect::query_all(env, &doors, |door| -> Result<(NodeId, Offset), ClientError> {
        let mut client = connect::open(env, door, mesh)?;
        let asked = env.now();
        let info: NodeInfo = client.get_json("/v1/node")?;
        // The node read its clock between these two times.
        let answered = env.now();
        Ok((client.node(), Offset::between(WallTime(asked.0.midpoint(answered.0)), info.time)))
    });
    let by_source = |(door, answer): (Door, _)| match answer {
        Ok((node, offset)) => (Source::Node(node), Some(offset)),
        Err(_) => (door.node.map_or(Source::Address(door.address), Source::Node), None),
    };
    let answers: Vec<_> = answers.into_iter().map(by_source).collect();
    let now = env.now();
    match corrected(now, &answers) {
        Ok(time) if time != now => {
            env.warn(
                WarningKind::Clock,
                format!(
                    "this machine's clock shows {}, the nodes' clocks {}, which keymesh uses; correct this machine's \
                 clock",
                    moment(now),
                    moment(time)
                ),
            );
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

/// Corrects `now` to the median of the nodes' clocks, unless the difference is small. `answers` has an entry for each door.
///
/// # Errors
/// The median, if it differs and too few nodes confirm that.
fn corrected(now: WallTime, answers: &[(Source, Option<Offset>)]) -> Result<WallTime, WallTime> {
    // A node counts once, however many doors it has.
    let known = answers.iter().map(|(source, _)| source).collect::<BTreeSet<_>>().len();
    let by_node: BTreeMap<_, _> = answers.iter().filter_map(|(source, offset)| Some((source, (*offset)?))).collect();
    let mut offsets: Vec<Offset> = by_node.into_values().collect();
    if offsets.is_empty() {
        return Ok(now);
    }
    offsets.sort_unstable();
    // With an even number, this machine's clock decides between the two middle values.
    let median = Offset(0).clamp(offsets[(offsets.len() - 1) / 2], offsets[offsets.len() / 2]);
    // The clocks of this many nodes differ at least as much, in the same direction.
    let confirming = offsets.len() / 2 + 1;
    let time = median.applied(now);
    match time.distance(now) <= IGNORED_DIFFERENCE {
        true => Ok(now),
        false if offsets.len() * 2 > known && confirming >= nodes_to_vouch(known) => Ok(time),
        false => Err(time),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallTime = WallTime(1_000_000_000);
    const HOUR: i64 = 3_600_000;

    fn node(number: u8) -> Source {
        Source::Node(NodeId::from_bytes([number; 32]))
    }

    /// Returns the correction if the first of the `known` nodes answer with these offsets.
    fn by(offsets: &[i64], known: u8) -> Result<i64, i64> {
        let answer = |number: u8| (node(number), offsets.get(usize::from(number)).copied().map(Offset));
        let offset = |time| Offset::between(NOW, time).0;
        corrected(NOW, &(0..known).map(answer).collect::<Vec<_>>()).map(offset).map_err(offset)
    }

    #[test]
    fn only_the_median_of_a_majority_changes_the_time() {
        assert_eq!(by(&[], 3), Ok(0), "no node answers");
        assert_eq!(by(&[900, -200, 40], 3), Ok(0), "the network causes such differences");
        assert_eq!(by(&[HOUR, HOUR + 5, HOUR - 5], 3), Ok(HOUR));
        assert_eq!(by(&[0, 0, 1000 * HOUR], 3), Ok(0), "one of them is dishonest");
        assert_eq!(by(&[HOUR], 3), Err(HOUR));
        assert_eq!(by(&[-HOUR], 1), Ok(-HOUR), "there is no other node");
    }

    #[test]
    fn one_of_two_nodes_cannot_change_the_time() {
        for sign in [-1, 1] {
            assert_eq!(by(&[0, sign * 100 * HOUR], 3), Ok(0));
            assert_eq!(by(&[sign * HOUR, sign * 100 * HOUR], 3), Ok(sign * HOUR), "both confirm an hour");
        }
    }

    #[test]
    fn f_nodes_cannot_change_the_time() {
        assert_eq!(by(&[0, 0, 0, HOUR, HOUR, HOUR, HOUR], 13), Err(HOUR));
    }

    #[test]
    fn a_node_with_two_doors_counts_once() {
        let early = (node(1), Some(Offset(-HOUR)));
        assert_eq!(corrected(NOW, &[early, early, (node(2), Some(Offset(0)))]), Ok(NOW));
    }
}
