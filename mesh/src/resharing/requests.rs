//! Requests for new shares: which ones custodians act on, and how long they keep their old shares.
//!
//! A request for the next epoch of a root is a statement, and statements are permanent. These rules define which
//! requests an honest custodian works on *now*:
//!
//! 1. A reshare that the admins endorsed precedes every refresh. Both would become the same epoch, so a custodian could
//!    otherwise keep its seat by requesting a refresh whenever it is to be replaced. A recovery precedes other reshares,
//!    because these need the lost custodians.
//! 2. A refresh requested by an admin precedes one requested only by a custodian.
//! 3. A custodian may request a refresh as long as it belongs to the committee and the tenant places it.
//! 4. A custodian's request waits until the current shares have a minimum age, and while a recent reshare waits for
//!    endorsements, so that the epoch stays free for the admins' decision.
//!
//! The rules only affect what custodians start and vote for. An epoch with a certificate is valid regardless of them
//! ([`crate::state::epochs`]). So nodes that temporarily see the requests differently, or that run an earlier version,
//! agree on every epoch (I3).
//!
//! **Old shares** are erased when every active custodian of the new epoch holds its new share (I8). With fewer, the old
//! epoch may be the only one that survives the next lost disk. A custodian is no longer active once an admin displaced
//! it, or two machines used its identity. For the same reason, a refresh waits for the keys of all active custodians.
//! Without one of them, it would replace an epoch that every custodian holds by one that some do not.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::ids::{NodeId, StatementId};
use keymesh_wire::time::{Millis, WallTime};

use crate::state::epochs::EpochLog;
use crate::state::tenant::RootCommittee;
use crate::state::{Document, TenantState};

/// The minimum age of shares for a refresh that only a custodian requests. A node that refreshes more often than every
/// two days uses half of its own period instead.
pub const MIN_AGE: Millis = Millis::seconds(24 * 3600);
/// Maximum time for which a reshare that waits for endorsements blocks custodians' requests for its epoch. The limit
/// prevents a single admin from postponing refreshes indefinitely.
pub(crate) const DECIDING: Millis = Millis::seconds(24 * 3600);

/// The reason why custodians do not act on a request for the next epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PostponedBecause {
    /// It has no authority, has lost it, or was withdrawn.
    Void,
    /// It waits for endorsements.
    Endorsements,
    /// Another request precedes it: an endorsed reshare, or an admin's refresh.
    After(StatementId),
    /// The requesting custodian was displaced, or no longer belongs to the committee.
    NotACustodian,
    /// Only a custodian requested it, and the current shares are too new.
    TooYoung {
        /// When custodians start to act on it.
        until: WallTime,
    },
    /// Only a custodian requested it, and the admins are deciding on a reshare.
    Deciding {
        reshare: StatementId,
        /// When the request no longer waits for that decision.
        until: WallTime,
    },
}

/// The requests for one epoch, evaluated by these rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EpochRequests {
    /// The requests that custodians act on, the preferred one first.
    pub in_effect: Vec<StatementId>,
    /// All other requests.
    pub held_back: BTreeMap<StatementId, PostponedBecause>,
    /// True if a recent reshare waits for endorsements.
    pub is_being_decided: bool,
}

impl EpochRequests {
    /// Evaluates the requests for the epoch after the current one of `committee`. `since` is when the current shares
    /// came into use, and `least_age` comes from [`least_age`].
    pub fn evaluate(
        document: &Document,
        tenant: &TenantState,
        committee: &RootCommittee,
        log: &EpochLog<'_>,
        since: Option<WallTime>,
        least_age: Millis,
        now: WallTime,
    ) -> Self {
        let time = |id: &StatementId| log.times.get(id).copied().unwrap_or_default();
        let mut requests = Self::default();
        let (mut reshares, mut by_admins, mut by_custodians) = (Vec::new(), Vec::new(), Vec::new());
        let mut deciding: Option<(WallTime, StatementId)> = None;
        for (id, spec) in &log.changes {
            if tenant.pending.iter().any(|pending| pending.statement == *id) {
                requests.held_back.insert(*id, PostponedBecause::Endorsements);
                let until = time(id).plus(DECIDING);
                // A reshare that is dated far ahead does not block requests any longer than others.
                if now < until && time(id) < now.plus(DECIDING) {
                    deciding = deciding.max(Some((until, *id)));
                }
            } else if !document.is_in_effect(id) {
                requests.held_back.insert(*id, PostponedBecause::Void);
            } else if spec.is_some() {
                reshares.push(*id);
            } else {
                let author = document.graph().get(id).map(|statement| statement.author());
                let by_admin = author.is_some_and(|author| tenant.is_admin(&author));
                let by_custodian = author.is_some_and(|author| {
                    committee.spec.members.contains(&author) && tenant.nodes.contains_key(&author)
                });
                match (by_admin, by_custodian) {
                    (true, _) => by_admins.push(*id),
                    (false, true) => by_custodians.push(*id),
                    (false, false) => drop(requests.held_back.insert(*id, PostponedBecause::NotACustodian)),
                }
            }
        }
        // A newer decision of the admins corrects an older one, regardless of their clocks.
        reshares.sort_by_key(|id| std::cmp::Reverse((log.recoveries.contains_key(id), log.heights.get(id), *id)));
        let too_young = since.map(|since| since.plus(least_age)).filter(|until| now < *until);
        if let Some(until) = too_young {
            requests.hold_back(std::mem::take(&mut by_custodians), PostponedBecause::TooYoung { until });
        } else if let Some((until, reshare)) = deciding {
            requests.hold_back(std::mem::take(&mut by_custodians), PostponedBecause::Deciding { reshare, until });
        }
        requests.is_being_decided = deciding.is_some();
        for group in [reshares, by_admins, by_custodians] {
            match requests.in_effect.first().copied() {
                Some(first) => requests.hold_back(group, PostponedBecause::After(first)),
                None => requests.in_effect = group,
            }
        }
        requests
    }

    fn hold_back(&mut self, these: Vec<StatementId>, why: PostponedBecause) {
        self.held_back.extend(these.into_iter().map(|id| (id, why)));
    }

    /// Returns true if a custodian has no reason to request a refresh: there is already one of its kind or better, or
    /// the admins are deciding. Requests that can never succeed do not count.
    pub(crate) fn is_asked_for(&self) -> bool {
        let waits = |why: &PostponedBecause| {
            matches!(why, PostponedBecause::TooYoung { .. } | PostponedBecause::Deciding { .. })
        };
        !self.in_effect.is_empty() || self.is_being_decided || self.held_back.values().any(waits)
    }
}

/// Returns the minimum age of shares for a custodian's request, if this node refreshes them `after` some time.
pub(crate) fn least_age(after: Option<Millis>) -> Millis {
    after.map_or(MIN_AGE, |after| Millis(after.0 / 2).min(MIN_AGE))
}

/// Returns the active members of a committee: the tenant places them, and no two machines used their identity.
pub fn active_members<'c>(tenant: &'c TenantState, spec: &'c CommitteeSpec) -> impl Iterator<Item = &'c NodeId> {
    spec.members.iter().filter(|member| tenant.nodes.contains_key(*member) && !tenant.cloned.contains(*member))
}

/// Returns the active custodians of the current epoch that have not yet confirmed their new shares. The others keep
/// their shares of the previous epoch for their sake.
pub fn unconfirmed_members(tenant: &TenantState, committee: &RootCommittee) -> BTreeSet<NodeId> {
    active_members(tenant, &committee.spec).filter(|member| !committee.holders.contains(*member)).copied().collect()
}

/// Returns true if the custodians of the current epoch may erase their shares of earlier ones.
pub(crate) fn may_erase(tenant: &TenantState, committee: &RootCommittee) -> bool {
    let enough = committee.holders.len() >= committee.spec.quorum().to_open_safely();
    enough && unconfirmed_members(tenant, committee).is_empty()
}

#[cfg(test)]
mod tests;
