//! Determines the current sharing of each committee from the custodians' statements, as a direct implementation of the
//! definition of a certificate.
//!
//! A sharing replaces the previous one when ⌊(n + f) / 2⌋ + 1 of the latter's members, and at least t, have committed
//! to the same transcript in the same ballot. Authority does not matter; only these statements count. Two such
//! transcripts freeze the committee.
//!
//! From level 5 on, votes that were enough after one loss of custodians stay enough after the next.
//!
//! If recovery holders deal, the new members decide instead, as long as the admins' proposal is in effect.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CommitteeSpec, EpochMessage, EpochRef, Transcript};
use keymesh_wire::ids::{BlobHash, NodeId, RootId, StatementId};

use super::facts::Committee;
use super::rights::Rights;
use super::statement_log::StatementLog;

/// The statements about sharings on which certificates depend.
#[derive(Debug, Default)]
pub(super) struct EpochVotes<'s> {
    commits: BTreeMap<EpochRef, BTreeMap<(u32, BlobHash), BTreeSet<NodeId>>>,
    transcripts: BTreeMap<(EpochRef, BlobHash), &'s Transcript>,
    calls: BTreeMap<StatementId, (EpochRef, StatementId)>,
    erased: BTreeMap<EpochRef, BTreeSet<NodeId>>,
    /// Nodes whose shares are permanently lost.
    lost: BTreeSet<NodeId>,
    /// See [`Rights::losses`].
    losses: Vec<BTreeSet<NodeId>>,
    is_at_level_5: bool,
    /// The reshares in effect in which recovery holders deal, the last decision at the end.
    recoveries: BTreeSet<(u64, StatementId)>,
    /// For each proposed change, its sharing and, for a reshare, the new members.
    changes: BTreeMap<StatementId, (EpochRef, Option<&'s CommitteeSpec>)>,
}

impl<'s> EpochVotes<'s> {
    /// Collects all known statements, regardless of their authors' rights.
    pub(super) fn of(log: &'s StatementLog, rights: &Rights<'s>) -> Self {
        let mut words = Self {
            lost: rights.lost(),
            losses: rights.losses(),
            is_at_level_5: rights.is_at_level_5(),
            recoveries: rights.recoveries(),
            ..Self::default()
        };
        let kinds =
            ["refresh-shares", "reshare-root", "commit-epoch", "propose-transcript", "call-deals", "erase-share"];
        for place in kinds.into_iter().flat_map(|kind| rights.known_of(kind)) {
            let (id, author) = (log.id(place), log.author(place));
            match log.body(place) {
                Some(Body::RefreshShares(sharing)) => drop(words.changes.insert(id, (*sharing, None))),
                Some(Body::ReshareRoot(change)) => {
                    words.changes.insert(id, (change.sharing, Some(&change.spec)));
                }
                Some(Body::Sharing(word)) => match &word.act {
                    EpochMessage::Commit { ballot, transcript } => {
                        let commits = words.commits.entry(word.sharing).or_default();
                        commits.entry((*ballot, *transcript)).or_default().insert(author);
                    }
                    EpochMessage::Propose { transcript, .. } => {
                        words.transcripts.insert((word.sharing, transcript.id()), transcript);
                    }
                    EpochMessage::CallDeals { change, .. } => drop(words.calls.insert(id, (word.sharing, *change))),
                    EpochMessage::Erase => drop(words.erased.entry(word.sharing).or_default().insert(author)),
                    _ => {}
                },
                _ => {}
            }
        }
        words
    }

    /// Returns the transcripts with a certificate of the previous sharing's members or, if there are any, of the last
    /// recovery.
    fn certified(&self, sharing: &EpochRef, before: &CommitteeSpec) -> BTreeSet<BlobHash> {
        let votes = || self.commits.get(sharing).into_iter().flatten();
        let enough = |spec: &CommitteeSpec, who: &BTreeSet<NodeId>| {
            self.losses.iter().any(|lost| is_agreed(spec, spec.threshold, who, lost))
        };
        for (_, change) in self.recoveries.iter().rev() {
            let Some((of, Some(spec))) = self.changes.get(change) else { continue };
            let counts = |id: &BlobHash| of == sharing && self.change(sharing, *id) == Some(*change);
            let recovered = votes().filter(|((_, id), who)| counts(id) && enough(spec, who));
            let recovered: BTreeSet<BlobHash> = recovered.map(|((_, id), _)| *id).collect();
            if !recovered.is_empty() {
                return recovered;
            }
        }
        votes().filter(|(_, who)| enough(before, who)).map(|((_, id), _)| *id).collect()
    }

    /// Returns the proposal that a transcript carries out.
    fn change(&self, sharing: &EpochRef, id: BlobHash) -> Option<StatementId> {
        let transcript = self.transcripts.get(&(*sharing, id))?;
        self.calls.get(&transcript.call).filter(|(of, _)| of == sharing).map(|(_, change)| *change)
    }

    /// Returns the members of a sharing according to its transcript.
    fn members(&self, sharing: EpochRef, id: BlobHash, before: &CommitteeSpec) -> Option<CommitteeSpec> {
        let transcript = self.transcripts.get(&(sharing, id))?;
        let (_, change) = self.calls.get(&transcript.call).filter(|(of, _)| *of == sharing)?;
        let (_, spec) = self.changes.get(change).filter(|(of, _)| *of == sharing)?;
        Some(spec.unwrap_or(before).clone())
    }
}

/// Returns true if votes decide for a committee: more than (n + f) / 2 of them and at least `least`, or those of all
/// members that are not lost, provided that every set of the former size contains more than f of these.
pub(crate) fn is_agreed(spec: &CommitteeSpec, least: u8, votes: &BTreeSet<NodeId>, lost: &BTreeSet<NodeId>) -> bool {
    let (n, f, least) = (spec.members.len(), usize::from(spec.faults), usize::from(least));
    let usual = least.max((n + f) / 2 + 1);
    let rest: Vec<&NodeId> = spec.members.iter().filter(|member| !lost.contains(*member)).collect();
    let gone = n - rest.len();
    spec.members.iter().filter(|member| votes.contains(*member)).count() >= usual
        || (gone > 0 && usual > f + gone && rest.len() >= least && rest.iter().all(|member| votes.contains(*member)))
}

/// Follows one committee of a root from its first members to the current sharing. Without a completed key generation,
/// there are no further sharings.
pub(super) fn follow(
    votes: &EpochVotes<'_>,
    root: RootId,
    number: u8,
    first: &CommitteeSpec,
    is_made: bool,
) -> Committee {
    let mut sharings = vec![first.clone()];
    let (mut epoch, mut frozen) = (0, false);
    while is_made && !frozen {
        let next = EpochRef { root, committee: number, epoch: epoch + 1 };
        let before = &sharings[epoch as usize];
        let certified = votes.certified(&next, before);
        frozen = certified.len() > 1;
        let members = certified.first().filter(|_| !frozen).and_then(|id| votes.members(next, *id, before));
        let Some(members) = members else { break };
        sharings.push(members);
        epoch += 1;
    }
    // An old sharing is closed when fewer than t shares can be left, including f kept by Byzantine members.
    let is_closed = |epoch: &u32| {
        let spec = &sharings[*epoch as usize];
        let erased = votes.erased.get(&EpochRef { root, committee: number, epoch: *epoch });
        let is_gone =
            |member: &&NodeId| votes.lost.contains(*member) || erased.is_some_and(|erased| erased.contains(*member));
        let erased = spec.members.iter().filter(is_gone).count();
        spec.members.len() + usize::from(spec.faults) - erased < usize::from(spec.threshold)
    };
    let unclosed = (0..epoch).filter(|epoch| !is_closed(epoch)).collect();
    // From level 5 on, lost members count for the current sharing only after an honest one has erased its share.
    let (spec, erased) = (&sharings[epoch as usize], votes.erased.get(&EpochRef { root, committee: number, epoch }));
    let erased = erased.into_iter().flatten().filter(|node| spec.members.contains(node)).count();
    let is_erased = is_closed(&epoch) && (!votes.is_at_level_5 || erased > usize::from(spec.faults));
    Committee { epoch, sharings, unclosed, frozen, is_erased }
}
