//! Approvals of releases, for policies that require them.
//!
//! The latest decision of each approver counts until its end, and as long as the approver has the role. The times of
//! blocks determine the end. Where no block comes, such as on one side of a partition, a node's own clock ends approvals,
//! but not denials. One denial outweighs all approvals. Approvals also end with a restore from a backup, because that may lack
//! their use, withdrawal or denial.
//!
//! Custodians count the openings of an approval for N of them ([`crate::custody::openings`]). An approval of one
//! request names the agent's receipt, which the machine repeats until it has its key. From level 5 on, it is counted, too.
//!
//! Everyone who got the role from the same person counts as one approver. An approval does not count for a machine that
//! one of them launched.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use keymesh_wire::body::{Body, Role, Scope, Verdict};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, PrincipalId, StatementId};
use keymesh_wire::time::WallTime;

use super::{GrantedRole, Root, TenantState};
use crate::mutant::{self, Mutant};
use crate::state::authority::Authority;
use crate::state::graph::{Graph, Index};

/// The latest decision of an approver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub struct ApprovalDecision {
    pub verdict: Verdict,
    /// The number of times that the approval can be used, if limited.
    pub uses: Option<u32>,
    pub statement: StatementId,
    /// The end of its validity. Not in the JSON, which nodes of different versions compare.
    #[serde(skip)]
    pub until: WallTime,
    /// The only request that it permits, identified by the link of the agent's receipt. Not in the JSON, either.
    #[serde(skip)]
    pub request: Option<BlobHash>,
    /// The time when it was signed. Not in the JSON, either.
    #[serde(skip)]
    pub time: WallTime,
}

impl ApprovalDecision {
    /// Returns the number of openings that it permits, if limited. An approval of one request permits one.
    pub fn max_openings(&self) -> Option<u32> {
        if self.request.is_some() { Some(1) } else { self.uses }
    }

    /// Returns true if custodians have to count its openings. That also limits the time for repetitions of a request.
    pub(crate) fn needs_count(&self) -> bool {
        let is_limited = self.verdict == Verdict::Approve && self.uses.is_some();
        is_limited && !mutant::is(Mutant::OpeningsNotCounted)
    }
}

/// An opening of a key, for which approvals are counted.
#[derive(Debug, Clone, Copy)]
pub struct Opening<'o> {
    /// The launcher of the agent's machine.
    pub launched_by: &'o str,
    /// The link of the agent's receipt, if it sent one.
    pub receipt: Option<BlobHash>,
    /// The approvals for which enough custodians have counted the opening. Others with a limited number of openings do
    /// not permit it.
    pub counted: &'o [StatementId],
    /// The time by the node's own clock.
    pub now: WallTime,
}

/// Decisions by agent and key, then by approver.
pub type Approvals = OrdMap<(PrincipalId, KeyId), Arc<BTreeMap<PrincipalId, ApprovalDecision>>>;

pub(super) fn as_pairs<S: serde::Serializer>(approvals: &Approvals, s: S) -> Result<S::Ok, S::Error> {
    s.collect_seq(approvals.iter().map(|(of, decisions)| (of, &**decisions)))
}

impl TenantState {
    pub(super) fn put_approvals(
        &mut self,
        graph: &Graph,
        authority: &Authority<'_>,
        of: (PrincipalId, KeyId),
        statements: &[Index],
    ) {
        // An approver's later decisions build on the earlier ones, so they are higher in the graph.
        let mut last: BTreeMap<PrincipalId, (u64, ApprovalDecision, bool)> = BTreeMap::new();
        for index in statements.iter().filter(|index| authority.is_effective(**index)) {
            let entry = &graph.entries()[*index];
            if let Some(Body::Approve(approval)) = entry.statement.body() {
                let decision = ApprovalDecision {
                    verdict: approval.verdict,
                    uses: approval.uses,
                    statement: entry.statement.id(),
                    until: approval.until,
                    request: approval.request,
                    time: entry.statement.time(),
                };
                // The backup may lack that it was used, withdrawn or denied.
                let has_ended = approval.verdict == Verdict::Approve && authority.ends_with_restore(*index);
                let latest = (entry.height(), decision, approval.until > authority.now() && !has_ended);
                let known = last.entry(entry.statement.author()).or_insert(latest);
                *known = latest.max(*known);
            }
        }
        let lasting = last.into_iter().filter(|(_, (_, _, lasts))| *lasts);
        let lasting: BTreeMap<PrincipalId, ApprovalDecision> =
            lasting.map(|(who, (_, decision, _))| (who, decision)).collect();
        if lasting.is_empty() {
            self.approvals.remove(&of);
        } else {
            self.approvals.insert(of, Arc::new(lasting));
        }
    }

    /// Returns the approvers who permit an opening, one for each sponsor, with their statements.
    pub fn approvers(
        &self,
        agent: &PrincipalId,
        key: &KeyId,
        opening: &Opening<'_>,
    ) -> Vec<(PrincipalId, StatementId)> {
        let (Some(decisions), Some(key)) = (self.approvals.get(&(*agent, *key)), self.keys.get(key)) else {
            return Vec::new();
        };
        let decisions = decisions.iter().map(|(who, decision)| (who, decision, self.sponsors(who, key.keyring)));
        let decisions: Vec<_> = decisions.filter(|(_, _, sponsors)| !sponsors.is_empty()).collect();
        if decisions.iter().any(|(_, decision, _)| decision.verdict == Verdict::Deny) {
            return Vec::new();
        }
        let launchers = self.launchers(opening.launched_by);
        let permits = |decision: &ApprovalDecision| {
            decision.until > opening.now
                && decision.request.is_none_or(|request| opening.receipt == Some(request))
                && (!decision.needs_count() || opening.counted.contains(&decision.statement))
        };
        let mut counting = BTreeMap::new();
        for (who, decision, sponsors) in decisions {
            let has_launched = launchers.contains(who) || !launchers.is_disjoint(&sponsors);
            if let Some(sponsor) = sponsors.first().filter(|_| permits(decision) && !has_launched) {
                counting.entry(*sponsor).or_insert((*who, decision.statement));
            }
        }
        counting.into_values().collect()
    }

    /// Returns true if an approver's decision counts: it is the latest one and has not ended, and the approver still
    /// has the role. Denials end only with a block.
    pub fn is_decision_in_effect(
        &self,
        agent: &PrincipalId,
        key: &KeyId,
        approver: &PrincipalId,
        statement: &StatementId,
        now: WallTime,
    ) -> bool {
        let decision = self.approvals.get(&(*agent, *key)).and_then(|decisions| decisions.get(approver));
        let lasts = |decision: &ApprovalDecision| decision.verdict == Verdict::Deny || decision.until > now;
        let keyring = self.keys.get(key).map(|key| key.keyring);
        decision.is_some_and(|decision| decision.statement == *statement && lasts(decision))
            && keyring.is_some_and(|keyring| !self.sponsors(approver, keyring).is_empty())
    }

    /// Returns true if an approver answers for the launcher of a machine, and so cannot approve for it.
    pub fn has_launched(&self, approver: &PrincipalId, keyring: KeyringId, launched_by: &str) -> bool {
        let launchers = self.launchers(launched_by);
        launchers.contains(approver) || !launchers.is_disjoint(&self.sponsors(approver, keyring))
    }

    /// Returns the launchers with this name, and those from whom they got the role.
    fn launchers(&self, name: &str) -> BTreeSet<PrincipalId> {
        let launchers = self.grants.iter().filter(|grant| grant.role == Role::Launcher && grant.name == name);
        launchers.flat_map(|grant| [Some(grant.principal), grant.sponsor]).flatten().collect()
    }

    /// Returns the root whose custodians count the openings of a key.
    pub(crate) fn counting_root(&self, key: &KeyId) -> Option<&Root> {
        self.roots.get(&self.keyrings.get(&self.keys.get(key)?.keyring)?.root)
    }

    /// Returns the people who answer for an approver in a keyring: the approver itself, if the admins chose it, or else
    /// those from whom it got the role. Returns none if `who` may not approve there.
    fn sponsors(&self, who: &PrincipalId, keyring: KeyringId) -> BTreeSet<PrincipalId> {
        let place = Scope::Keyring(keyring);
        let approves = |grant: &&GrantedRole| grant.role == Role::Approver && self.covers(&grant.scope, &place);
        let roles = self.roles_that_count(who).filter(approves);
        let sponsors: BTreeSet<PrincipalId> = roles.map(|grant| grant.sponsor.unwrap_or(*who)).collect();
        if sponsors.contains(who) { BTreeSet::from([*who]) } else { sponsors }
    }
}
