//! The progress of a root's next epoch, computed from the tenant's own document by the rules that custodians use.

use keymesh_mesh::resharing::requests::{EpochRequests, MIN_AGE, PostponedBecause, active_members};
use keymesh_mesh::state::epochs::EpochLog;
use keymesh_mesh::state::tenant::RootCommittee;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::EpochRef;
use keymesh_wire::ids::{NodeId, RootId, StatementId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::waiting_for::{MissingCustodians, ResharingStep, WaitingFor};
use crate::text::ids::short;
use crate::text::names::Names;
use crate::text::time::moment;
use keymesh_advisor::situation::{Committee, Goal, Situation};

/// The progress of an epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct EpochProgress {
    pub sharing: EpochRef,
    proposals: Vec<Proposal>,
    /// Custodians that passed on their shares.
    deals: usize,
    /// Custodians that have shares now.
    holders: usize,
    complaints: usize,
    ballot: Option<u32>,
    prepared: usize,
    /// The number of votes that the epoch needs.
    quorum: usize,
    ready: usize,
    ready_needed: usize,
    committed: usize,
    /// The custodians that have to act, if there are too few.
    waits_for: Option<MissingCustodians>,
}

/// A proposal for an epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Proposal {
    change: StatementId,
    what: String,
    /// True if custodians act on it.
    in_effect: bool,
    /// The reason why they do not, in a word.
    held_back: Option<&'static str>,
    /// The number of recipients that offered keys.
    keys: usize,
    recipients: usize,
    /// The same reason as text.
    #[serde(skip)]
    why: Option<String>,
}

/// Returns the epochs of a root that are in progress. `now` determines on which requests custodians act.
pub(crate) fn epochs_in_progress(
    document: &Document,
    tenant: &TenantState,
    root: RootId,
    names: &Names,
    now: WallTime,
) -> Vec<EpochProgress> {
    let Some(root) = tenant.roots.get(&root) else { return Vec::new() };
    let logs = EpochLog::in_tenant(document.graph(), tenant);
    let of = |(place, committee): (u8, &RootCommittee)| {
        let sharing = EpochRef { root: root.id, committee: place, epoch: committee.epoch + 1 };
        let log = logs.get(&sharing).filter(|log| !log.changes.is_empty() && !committee.frozen)?;
        Some(epoch_progress(document, tenant, names, committee, sharing, log, now))
    };
    (0u8..).zip(&root.committees).filter_map(of).collect()
}

/// Returns the reshares that were proposed for the current epoch of a committee but lost it to another change. They
/// have no effect.
pub(crate) fn lost_reshares(
    document: &Document,
    root: RootId,
    place: u8,
    committee: &RootCommittee,
) -> Vec<StatementId> {
    let sharing = EpochRef { root, committee: place, epoch: committee.epoch };
    let logs = EpochLog::from_graph(document.graph());
    let changes = logs.get(&sharing).map(|log| &log.changes).into_iter().flatten();
    let others =
        changes.filter(|(id, spec)| spec.is_some_and(|spec| *spec != committee.spec) && !document.is_invalid(id));
    others.map(|(id, _)| *id).collect()
}

fn epoch_progress(
    document: &Document,
    tenant: &TenantState,
    names: &Names,
    committee: &RootCommittee,
    sharing: EpochRef,
    log: &EpochLog<'_>,
    now: WallTime,
) -> EpochProgress {
    let before = &committee.spec;
    let layout = |spec| Committee::in_tenant(spec, tenant, names);
    let since = committee.since.or_else(|| document.graph().get(&sharing.root.into()).map(CheckedStatement::time));
    let requests = EpochRequests::evaluate(document, tenant, committee, log, since, MIN_AGE, now);
    let offered = |change: &StatementId| -> Vec<NodeId> {
        let mut offered: Vec<_> = log.offers.values().filter(|(_, of, _)| of == change).map(|(who, ..)| *who).collect();
        offered.sort_unstable();
        offered.dedup();
        offered
    };
    let valid = log.changes.iter().filter(|(id, _)| requests.held_back.get(*id) != Some(&PostponedBecause::Void));
    let awaited = document.awaited();
    let lacks_block =
        |id: &StatementId| requests.held_back.get(id) == Some(&PostponedBecause::Endorsements) && awaited.contains(id);
    let voters_of_block =
        log.changes.keys().any(lacks_block).then(|| missing_voters(document, tenant, names)).flatten();
    let proposals = valid.map(|(id, to)| {
        let author = document.graph().get(id).map(|statement| names.name(&statement.author())).unwrap_or_default();
        let reason = match lacks_block(id) {
            true => Some(("confirmation", "waits until the custodians confirm the admins' decision".to_owned())),
            false => requests.held_back.get(id).map(|why| held_back(id, why, &author)),
        };
        let (held_back, why) = reason.unzip();
        Proposal {
            change: *id,
            what: match to {
                Some(spec) => format!("reshare to {}", layout(spec).phrase()),
                None => format!("refresh requested by {author}"),
            },
            in_effect: held_back.is_none(),
            held_back,
            keys: offered(id).len(),
            recipients: to.unwrap_or(before).members.len(),
            why,
        }
    });
    let recovery = requests.in_effect.first().filter(|change| log.recoveries.contains_key(*change));
    // If the present custodians are lost, the new ones agree, and recovery holders deal.
    let voters = recovery.and_then(|change| log.recipients(change, before)).unwrap_or(before);
    let agreement = match recovery {
        Some(change) => log.recovery_agreement(change, voters),
        None => log.agreement(before),
    };
    // Show the transcript with the most progress.
    let furthest = log.transcripts.iter().max_by_key(|(id, _)| {
        let ((prepared, committed), ready) =
            (agreement.support(**id), log.ready.get(id).map_or(0, |ready| ready.len()));
        (committed, prepared, ready)
    });
    let (prepared, committed) = furthest.map(|(id, _)| agreement.support(*id)).unwrap_or_default();
    let spec = furthest.and_then(|(_, transcript)| log.recipients(&log.change_of(transcript)?, before));
    let ready = furthest.and_then(|(id, _)| log.ready.get(id)).map_or(0, |ready| ready.len());
    let mut dealers: Vec<_> = log.deals.values().map(|(who, ..)| *who).collect();
    dealers.sort_unstable();
    dealers.dedup();

    let stuck = requests.in_effect.first().and_then(|change| {
        let (list, quorum) = (|nodes: &[NodeId]| names.list(nodes), agreement.quorum());
        let among = |at, all: &[NodeId], did: &[NodeId], needed| {
            WaitingFor::at(at, &list(all), |name| list(did).contains(name), needed)
        };
        let recipients = log.recipients(change, before)?;
        let keys = match log.changes.get(change)? {
            None => {
                let all: Vec<NodeId> = active_members(tenant, before).copied().collect();
                among(ResharingStep::RefreshKeys, &all, &offered(change), all.len())
            }
            Some(_) => among(
                ResharingStep::NewKeys,
                &recipients.members,
                &offered(change),
                recipients.quorum().to_open_safely(),
            ),
        };
        let furthest = furthest.filter(|(_, transcript)| log.change_of(transcript) == Some(*change));
        let voted = furthest.map(|(id, _)| log.voters(id).into_iter().collect::<Vec<_>>());
        match voted {
            Some(voted) => among(ResharingStep::Votes, &voters.members, &voted, quorum),
            None if recovery.is_some() => keys,
            None => keys.or_else(|| among(ResharingStep::Deals, &before.members, &dealers, before.threshold.into())),
        }
    });
    let recovery_set = recovery.and_then(|change| tenant.recovery_sets.get(&log.recoveries.get(change)?.set));
    let recovery_holders = recovery_set.map(|set| &set.holders);
    let holders = recovery_holders.filter(|_| furthest.is_none()).map(MissingCustodians::recovery_holders);
    EpochProgress {
        sharing,
        proposals: proposals.collect(),
        waits_for: voters_of_block
            .or(stuck.map(|stuck| {
                let goal = recovery.is_none().then(|| Goal::complete(sharing.root, sharing.committee.into()));
                stuck.report(&Situation::of_document(tenant, names, |_| false), goal)
            }))
            .or(holders),
        deals: recovery_holders.map_or(dealers.len(), |_| log.deals.len()),
        holders: recovery_holders.map_or(before.members.len(), |set| set.holders.len()),
        complaints: log.complaints.len(),
        ballot: agreement.reached(),
        prepared,
        ready,
        ready_needed: spec.unwrap_or(before).quorum().to_open_safely(),
        committed,
        quorum: agreement.quorum(),
    }
}

/// Returns the custodians without whose votes the next block cannot be made.
fn missing_voters(document: &Document, tenant: &TenantState, names: &Names) -> Option<MissingCustodians> {
    let (blocks, committees) = (document.blocks(), document.voters());
    // Voters without a threshold hold no shares, so no reshare replaces them.
    committees.iter().filter(|voters| voters.threshold > 0).find_map(|voters| {
        let votes = blocks.agreement(std::slice::from_ref(voters))?;
        let remaining = voters.members.iter().filter(|member| !blocks.lost().contains(*member));
        let voted = names.list(remaining.clone().filter(|member| votes.latest_ballot(**member).is_some()));
        let waits =
            WaitingFor::at(ResharingStep::Votes, &names.list(remaining), |name| voted.contains(name), votes.quorum())?;
        let mut all = tenant.live_roots().flat_map(|root| (0..root.committees.len()).map(move |place| (root, place)));
        let present = all.find(|(root, place)| root.committees[*place].spec.members == voters.members);
        let goal = present.map(|(root, place)| Goal::complete(root.id, place));
        // Before the first vote, nothing shows which of them are away.
        (!waits.have.is_empty() && !waits.missing.is_empty())
            .then(|| waits.report(&Situation::of_document(tenant, names, |_| false), goal))
    })
}

/// The reason, in JSON, of a request that admins can still endorse.
const ENDORSEMENTS: &str = "endorsements";

/// Explains why custodians do not act on a request yet: a word for JSON, and text.
fn held_back(id: &StatementId, why: &PostponedBecause, author: &str) -> (&'static str, String) {
    match why {
        PostponedBecause::Void => ("void", "it has no authority".to_owned()),
        PostponedBecause::Endorsements => {
            (ENDORSEMENTS, format!("waits for endorsements: keymesh approve {id} --as KEYFILE"))
        }
        PostponedBecause::After(first) => ("after", format!("has no effect, because {} comes first", short(first))),
        PostponedBecause::NotACustodian => {
            ("not-a-custodian", format!("is ignored, because {author} is no longer a custodian"))
        }
        PostponedBecause::TooYoung { until } => (
            "too-young",
            format!("waits until {}, when the shares are a day old; an admin's refresh does not wait", moment(*until)),
        ),
        PostponedBecause::Deciding { reshare, until } => (
            "deciding",
            format!("waits for the admins to approve {}, at most until {}", short(reshare), moment(*until)),
        ),
    }
}

impl EpochProgress {
    /// Formats the progress in one line.
    pub fn describe(&self) -> String {
        let proposals: Vec<String> = self
            .proposals
            .iter()
            .map(|Proposal { what, keys, recipients, why, .. }| match why {
                None => format!("{what} ({keys} of {recipients} keys)"),
                Some(why) => format!("{what} {why}"),
            })
            .collect();
        let complaints = if self.complaints > 0 { format!(", {} complaints", self.complaints) } else { String::new() };
        format!(
            "epoch {}: {}; {} of {} dealt{complaints}; ballot {}: {} of {} prepared, {} of {} ready, {} of {} committed",
            self.sharing.epoch,
            proposals.join("; "),
            self.deals,
            self.holders,
            self.ballot.map_or_else(|| "none yet".to_owned(), |ballot| ballot.to_string()),
            self.prepared,
            self.quorum,
            self.ready,
            self.ready_needed,
            self.committed,
            self.quorum,
        )
    }

    /// Explains what it waits for and how to continue, starting with `waits for`. Returns `None` if custodians have all
    /// they need.
    pub(crate) fn waits_for(&self) -> Option<String> {
        match &self.waits_for {
            Some(missing) => Some(missing.words.clone()),
            None if self.proposals.iter().all(|proposal| !proposal.in_effect) => {
                let endorsable = self.proposals.iter().find(|proposal| proposal.held_back == Some(ENDORSEMENTS));
                endorsable.and_then(|proposal| proposal.why.clone())
            }
            None => None,
        }
    }
}

#[cfg(test)]
pub mod tests {
    use keymesh_snapshots::assert_snapshot;

    use keymesh_advisor::situation::Operation;

    use super::*;
    use crate::testing::reports::committee;

    /// Returns a refresh of a root that waits for one of three custodians.
    pub fn refresh(root: RootId) -> EpochProgress {
        let present = committee(&["aws/a", "gcp/a", "azure/a"], 2, 0);
        let waits = WaitingFor::at(ResharingStep::RefreshKeys, &present.names(), |name| name != "n3", 3);
        let proposal = Proposal {
            change: StatementId::from_bytes([4; 32]),
            what: "refresh requested by ann".to_owned(),
            in_effect: true,
            held_back: None,
            keys: 2,
            recipients: 3,
            why: None,
        };
        EpochProgress {
            sharing: EpochRef { root, committee: 0, epoch: 1 },
            proposals: vec![proposal],
            deals: 0,
            holders: 3,
            complaints: 0,
            ballot: None,
            prepared: 0,
            quorum: 2,
            ready: 0,
            ready_needed: 3,
            committed: 0,
            waits_for: waits.map(|waits| {
                waits.report(&Situation::of_layout(&[present]), Some(Goal::Repair(Operation::ShareChange)))
            }),
        }
    }

    #[test]
    fn a_stuck_refresh_names_the_missing_custodian() {
        let refresh = refresh(RootId::from_bytes([2; 32]));
        assert_snapshot!("stuck-epoch", refresh.describe(), refresh.waits_for().expect("a custodian is missing"));
    }
}
