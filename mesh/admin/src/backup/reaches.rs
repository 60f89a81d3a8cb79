//! Corrects the reaches that a node claimed while its clock was ahead. A cutoff would otherwise promise revocations that the
//! backups lack.

use std::collections::BTreeSet;

use keymesh_wire::body::Body;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

use super::union::Part;

/// Maximum lead of a node's clock over this machine's.
pub(super) const CLOCKS: Millis = Millis::seconds(600);

/// Returns the reach of each part. That of a run is not in the future, and not after that of a run which came later.
///
/// The node's own votes show which run came later, because it never forgets them.
pub(super) fn credible(parts: &[Part], checked: &[Option<CheckedStatement>], now: WallTime) -> Vec<Option<WallTime>> {
    let own_votes = |part: &Part| {
        let is_own =
            |one: &CheckedStatement| Some(one.author()) == part.node() && matches!(one.body(), Some(Body::Block(_)));
        part.statements
            .iter()
            .filter(|index| checked[**index].as_ref().is_some_and(is_own))
            .collect::<BTreeSet<_>>()
            .len()
    };
    let runs: Vec<_> = parts.iter().map(|part| part.run.as_ref().map(|_| own_votes(part))).collect();
    let corrected = |(part, votes): (&Part, &Option<usize>)| {
        if votes.is_none() {
            return part.reach;
        }
        let later = parts.iter().zip(&runs).filter(|(other, more)| other.node() == part.node() && *more > votes);
        // After a gap, a run has votes from after its reach.
        let later = later.filter(|(other, _)| other.run.as_ref().is_some_and(|run| run.gaps().is_empty()));
        let limit = later.filter_map(|(other, _)| other.reach).min();
        part.reach.min(limit.or(part.reach)).filter(|reach| *reach <= now.plus(CLOCKS))
    };
    parts.iter().zip(&runs).map(corrected).collect()
}
