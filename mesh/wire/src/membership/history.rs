//! How the members of the mesh changed: what a node shows to clients, so that they can verify the newest roster.

use serde::Deserialize;

use super::Members;
use super::operators::ConfirmedOperators;
use super::roster::{ConfirmedRoster, select_from, select_rosters};
use crate::api::Membership;
use crate::ids::MeshId;

/// The number of voters that a client requires at first if it knows several nodes ([`Members::follow`]).
const FIRST_VOTES: usize = 2;

/// The query of `GET /v1/membership`. Nodes of earlier versions read only `since`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub struct HistoryQuery {
    /// The block of the last roster that the client verified; 0 if it knows only the mesh id.
    pub since: Option<u32>,
    /// The block of the operators that the client remembers, or 0. It wants newer ones.
    pub operators: Option<u32>,
    /// True if the client's roster may be newer than a restored backup, so that `since` is a block of another history.
    #[serde(default)]
    pub restored: bool,
}

impl From<Option<u32>> for HistoryQuery {
    fn from(since: Option<u32>) -> Self {
        Self { since, ..Self::default() }
    }
}

/// The rosters of a mesh, and how operators replaced lost voters.
#[derive(Debug, Clone, Default)]
pub struct MemberHistory {
    /// Oldest first.
    pub rosters: Vec<ConfirmedRoster>,
    /// Oldest first.
    pub operators: Vec<ConfirmedOperators>,
    /// Envelopes of the statements by which operators removed nodes, declared them lost or restored the mesh.
    pub decisions: Vec<Vec<u8>>,
    /// The position of the roster from which a client starts that knows only the founders.
    first: usize,
}

impl MemberHistory {
    /// Creates the history of a mesh. `statements` are those of [`super::required_statements`].
    pub fn new(
        mesh: MeshId,
        statements: &[Vec<u8>],
        rosters: Vec<ConfirmedRoster>,
        operators: Vec<ConfirmedOperators>,
        decisions: Vec<Vec<u8>>,
    ) -> Self {
        let founders_choice = Members::verify(mesh, statements).ok();
        let first = |votes: usize| {
            let members = founders_choice.as_ref()?;
            rosters.iter().rposition(|known| members.has_chosen(known, votes))
        };
        let first = first(FIRST_VOTES).or_else(|| first(1)).unwrap_or(0);
        Self { rosters, operators, decisions, first }
    }

    /// Adds to `membership` what a client needs to verify the newest roster. `since` is the block of the roster that it
    /// remembers. A client that knows only the founders sends 0, and clients of earlier versions then send nothing.
    pub fn add_to(&self, membership: &mut Membership, since: Option<u32>) {
        self.answer(membership, HistoryQuery { since, ..HistoryQuery::default() });
    }

    /// Does the same as [`MemberHistory::add_to`] for a whole query.
    pub fn answer(&self, membership: &mut Membership, query: HistoryQuery) {
        let first_restore = self.operators.iter().find(|known| query.restored && !known.list.restores.is_empty());
        let selected = match (first_restore, query.since) {
            (Some(known), _) => select_rosters(&self.rosters, Some(known.list.block)),
            (None, Some(0)) => select_from(&self.rosters, self.first),
            (None, since) => select_rosters(&self.rosters, since),
        };
        let replacements = selected.windows(2).filter(|pair| !pair[0].vouches_for(pair[1]));
        let lists = replacements.filter_map(|pair| {
            let (earlier, later) = (pair[0], pair[1]);
            let is_known = |known: &&ConfirmedOperators| {
                known.list.block < later.roster.block && known.count(&earlier.roster.voters) >= earlier.roster.quorum()
            };
            self.operators.iter().rev().find(is_known)
        });
        membership.operators = lists.map(ConfirmedOperators::to_signed).collect();
        if !membership.operators.is_empty() || first_restore.is_some() {
            membership.decisions.clone_from(&self.decisions);
        }
        if let Some((remembered, last)) = query.operators.zip(selected.last()) {
            let mut newer = self
                .operators
                .iter()
                .rev()
                .take_while(|known| first_restore.is_some() || known.list.block > remembered);
            let newest = newer.find_map(|known| known.by_quorum(&last.roster.voters, last.roster.block));
            membership.operators.extend(newest.as_ref().map(ConfirmedOperators::to_signed));
        }
        membership.rosters = selected.into_iter().map(ConfirmedRoster::to_signed).collect();
    }
}
