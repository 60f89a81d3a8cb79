//! Folds a revocation from its statement and those of the custodians that have stored it.

use std::collections::BTreeSet;

use keymesh_wire::body::{Body, CommitteeSpec, Subject};
use keymesh_wire::ids::{NodeId, PrincipalId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::roots::{Root, RootCommittee};
use crate::archive::record;

/// A denial.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Denial {
    pub statement: StatementId,
    /// The instance or agent key that it blocks.
    pub subject: Subject,
    pub reason: String,
    pub author: PrincipalId,
    /// The time of signing, by the author's clock.
    pub time: WallTime,
    /// Custodians that have stored it durably.
    pub witnesses: BTreeSet<NodeId>,
    /// True if enough custodians of one required committee have stored it.
    pub effective: bool,
    /// Custodians whose witness statements are missing, from the committee that needs the fewest.
    pub missing: BTreeSet<NodeId>,
}

// The status depends on the present custodians, so it is computed when the row is read.
record!(Denial { statement, subject, reason, author, time, witnesses } without { effective, missing });

/// The custodians of one committee who should store a revocation.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct DenialHolders {
    current: CommitteeSpec,
    sharings: Vec<CommitteeSpec>,
    /// Custodians whose shares are permanently lost, so that nothing can be opened with them.
    lost: BTreeSet<NodeId>,
}

impl DenialHolders {
    /// Returns the holders for each committee of a root.
    pub(super) fn of(root: &Root, lost: &BTreeSet<NodeId>) -> Vec<Self> {
        let of_one = |committee: &RootCommittee| Self {
            current: committee.spec.clone(),
            sharings: committee.sharings().map(|(_, spec, _)| spec.clone()).collect(),
            lost: lost.clone(),
        };
        root.committees.iter().map(of_one).collect()
    }
}

impl Denial {
    /// Folds a revocation. `witnesses` have stated that they store it, and `roots` are the committees of each live
    /// root.
    pub(super) fn fold(
        statement: &CheckedStatement,
        witnesses: BTreeSet<NodeId>,
        roots: &[Vec<DenialHolders>],
    ) -> Option<Self> {
        let Some(Body::Revoke(revocation)) = statement.body() else { return None };
        let (subject, reason) = (revocation.subject.clone(), revocation.reason.clone());
        let (author, time, missing) = (statement.author(), statement.time(), BTreeSet::new());
        let denial =
            Self { statement: statement.id(), subject, reason, author, time, witnesses, effective: false, missing };
        Some(denial.held_by(roots))
    }

    /// Returns the revocation with the status that follows from its witnesses and these committees.
    pub(super) fn held_by(self, roots: &[Vec<DenialHolders>]) -> Self {
        let (effective, missing) = status(roots, &self.witnesses);
        Self { effective, missing, ..self }
    }
}

/// Returns whether a revocation with these witnesses is effective, and the custodians that are missing.
pub(super) fn status(roots: &[Vec<DenialHolders>], witnesses: &BTreeSet<NodeId>) -> (bool, BTreeSet<NodeId>) {
    // Keys may be sealed to any live root, so the revocation must be effective for each of them. Without a live
    // root nothing can be opened, so it is effective at once.
    let needed: Vec<(usize, BTreeSet<NodeId>)> =
        roots.iter().filter_map(|committees| nearest(committees, witnesses)).collect();
    (needed.iter().all(|(needed, _)| *needed == 0), needed.into_iter().flat_map(|(_, missing)| missing).collect())
}

/// Returns true if so many custodians of every root hold a denial that every quorum contains an honest one of them.
pub(super) fn is_held(roots: &[Vec<DenialHolders>], witnesses: &BTreeSet<NodeId>) -> bool {
    roots.iter().filter_map(|committees| nearest(committees, witnesses)).all(|(needed, _)| needed == 0)
}

/// Returns how many witnesses are missing, and who they could be, for the committee of a root that needs the fewest
/// more. All epochs of a committee count whose shares may still be in use.
fn nearest(committees: &[DenialHolders], witnesses: &BTreeSet<NodeId>) -> Option<(usize, BTreeSet<NodeId>)> {
    let needed = committees.iter().map(|committee| {
        let mut all = (0, BTreeSet::new());
        for spec in &committee.sharings {
            let members: BTreeSet<NodeId> = spec.members.iter().copied().collect();
            let held = members.iter().filter(|member| witnesses.contains(member) || committee.lost.contains(member));
            let held = held.count();
            let needed = spec.quorum().to_deny().saturating_sub(held);
            all.0 += needed;
            // Name members of earlier epochs only while they are needed. Otherwise, they would be missing indefinitely.
            if needed > 0 || *spec == committee.current {
                all.1.extend(members.difference(witnesses).filter(|member| !committee.lost.contains(member)));
            }
        }
        all
    });
    needed.min_by_key(|(needed, _)| *needed)
}
