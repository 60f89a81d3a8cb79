//! Revocations, and which custodians have stored them.

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::tenant::RootCommittee;
use keymesh_wire::body::{CustodyClass, Subject};
use keymesh_wire::entries::{DenialStatus, RevocationEntry};
use keymesh_wire::ids::{PrincipalId, StatementId, TenantId};
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use super::trust_report::layout_of;
use crate::text::Render;
use crate::text::format::list_words;
use crate::text::format::printable;
use crate::text::ids::short;
use crate::text::names::Names;
use crate::text::time::{distance, moment};
use crate::text::view::View;
use crate::text::words::subject_words;
use keymesh_advisor::situation::Committee;

/// The result of `keymesh revocation status`.
#[derive(Debug, Serialize)]
pub struct RevocationList {
    pub tenant: TenantId,
    /// The longest lease of the tenant's keyrings.
    #[serde(rename = "longest_lease_ms")]
    pub longest_lease: Millis,
    pub revocations: Vec<RevocationStatus>,
    /// The names of the queried nodes.
    pub asked: Vec<String>,
    /// The errors of other nodes.
    #[serde(skip)]
    pub failed: Vec<String>,
    /// The time of the report.
    #[serde(skip)]
    pub now: WallTime,
}

/// A revocation. It is effective once enough custodians have stored it.
#[derive(Debug, Clone, Serialize)]
pub struct RevocationStatus {
    pub statement: StatementId,
    pub subject: Subject,
    pub reason: String,
    pub author: PrincipalId,
    /// The author's name.
    pub by: String,
    pub time: WallTime,
    pub state: DenialStatus,
    pub effective: bool,
    pub effective_since: Option<WallTime>,
    /// The time when the last lease ends that started before the revocation was effective.
    pub leases_end_at_latest: Option<WallTime>,
    /// The smallest number of custodians that make it effective.
    pub needed: usize,
    /// The committees of the live root. One of them is enough.
    pub committees: Vec<WitnessCount>,
    /// Custodians that have stored it.
    pub witnesses: Vec<String>,
    /// Custodians that have not.
    pub missing: Vec<String>,
    /// True if an instance or agent with this id has enrolled.
    pub enrolled: bool,
}

/// The number of a committee's custodians that have stored a revocation.
#[derive(Debug, Clone, Serialize)]
pub struct WitnessCount {
    /// Describes the committee.
    pub committee: String,
    pub witnesses: usize,
    pub needed: usize,
}

impl RevocationStatus {
    pub fn of(entry: &RevocationEntry, tenant: &PartialState, names: &Names) -> Self {
        let since = entry.effective_since;
        let committees = witness_counts(tenant, entry, names);
        Self {
            statement: entry.statement,
            subject: entry.subject.clone(),
            reason: entry.reason.clone(),
            author: entry.author,
            by: names.name(&entry.author),
            time: entry.time,
            state: if since.is_some() { DenialStatus::Effective } else { DenialStatus::Pending },
            effective: since.is_some(),
            effective_since: since,
            leases_end_at_latest: since.map(|since| since.plus(longest_lease(tenant))),
            needed: committees.iter().map(|committee| committee.needed).min().unwrap_or_default(),
            committees,
            witnesses: names.sorted(&entry.witnesses),
            missing: names.sorted(&entry.missing),
            enrolled: entry.enrolled,
        }
    }
}

fn witness_counts(tenant: &PartialState, entry: &RevocationEntry, names: &Names) -> Vec<WitnessCount> {
    let Some(root) = tenant.live_root() else { return Vec::new() };
    let layouts = layout_of(root, tenant, names);
    let count = |(committee, layout): (&RootCommittee, &Committee)| WitnessCount {
        committee: layout.whose(),
        witnesses: committee.spec.members.iter().filter(|member| entry.witnesses.contains(*member)).count(),
        needed: committee.spec.quorum().to_deny(),
    };
    root.committees.iter().zip(&layouts).map(count).collect()
}

/// Returns the longest lease of the tenant's keyrings.
pub(crate) fn longest_lease(tenant: &PartialState) -> Millis {
    let leases = tenant.keyrings().values().filter_map(|keyring| match &keyring.class {
        CustodyClass::Leased { lease, .. } => Some(*lease),
        CustodyClass::Quorum => None,
    });
    leases.max().unwrap_or_default()
}

impl Render for RevocationList {
    fn text(&self, _: &View) -> String {
        let mut lines: Vec<String> =
            self.revocations.iter().map(|revocation| revocation.describe(self.longest_lease, self.now)).collect();
        if lines.is_empty() {
            lines.push("nothing is revoked".to_owned());
        }
        lines.push(format!("\naccording to {}", list_words(&self.asked)));
        lines.extend(self.failed.iter().map(|error| format!("not answering: {error}")));
        lines.join("\n")
    }
}

impl RevocationStatus {
    fn describe(&self, lease: Millis, now: WallTime) -> String {
        let what = format!(
            "{}: {}{}\n  {} by {}, {} ({})",
            subject_words(&self.subject),
            if self.effective { "EFFECTIVE" } else { "PENDING" },
            if self.enrolled { "" } else { ", but it never enrolled: check the id" },
            short(&self.statement),
            self.by,
            distance(now, self.time),
            printable(&self.reason),
        );
        let stored = match self.effective_since {
            Some(since) => {
                let end = since.plus(lease);
                let ended = if end <= now { "ended" } else { "end" };
                format!(
                    "  stored by {} since {}; leases that could still serve it {ended} at the latest {}",
                    list_words(&self.witnesses),
                    moment(since),
                    moment(end)
                )
            }
            None => format!(
                "  stored by {} ({}); missing: {}. Until enough custodians have it, a lease may be renewed on the \
                 other side of a partition; afterwards, the last one ends within {lease}",
                counted(&self.committees),
                list_words(&self.witnesses),
                list_words(&self.missing)
            ),
        };
        format!("{what}\n{stored}")
    }
}

/// Describes how many custodians have a revocation: `2 of the 4 custodians needed`, or the same for each of several
/// committees.
fn counted(committees: &[WitnessCount]) -> String {
    match committees {
        [] => "no custodian, because no root is live".to_owned(),
        [one] => format!("{} of the {} custodians needed", one.witnesses, one.needed),
        several => {
            let each =
                several.iter().map(|one| format!("{} of {} ({} needed)", one.witnesses, one.committee, one.needed));
            each.collect::<Vec<_>>().join(", or ")
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::testing::golden::assert_matches;

    const NOW: WallTime = WallTime(1_790_000_000_000);

    fn count(committee: &str, witnesses: usize, needed: usize) -> WitnessCount {
        WitnessCount { committee: committee.to_owned(), witnesses, needed }
    }

    #[test]
    fn the_custodians_of_each_committee_are_counted_separately() {
        let one = count("5 at aws, azure and gcp", 3, 4);
        let two = [count("the 5 of aws", 3, 4), count("the 3 of own", 1, 2)];
        assert_snapshot!(
            "custodians-with-a-revocation",
            counted(std::slice::from_ref(&one)),
            counted(&two),
            counted(&[])
        );
    }

    #[test]
    fn revocations() {
        let lease = Millis::seconds(60);
        let pending = RevocationStatus {
            statement: StatementId::from_bytes([5; 32]),
            subject: Subject::Instance("aws:123456789012:i-0abc".into()),
            reason: "image compromised".into(),
            author: PrincipalId::from_bytes([10; 32]),
            by: "ann".into(),
            time: WallTime(NOW.0 - 300_000),
            state: DenialStatus::Pending,
            effective: false,
            effective_since: None,
            leases_end_at_latest: None,
            needed: 2,
            committees: vec![count("3 at aws, azure and gcp", 1, 2)],
            witnesses: vec!["n1".into()],
            missing: vec!["n2".into(), "n3".into()],
            enrolled: false,
        };
        let since = WallTime(NOW.0 - 240_000);
        let effective = RevocationStatus {
            statement: StatementId::from_bytes([6; 32]),
            subject: Subject::Agent(PrincipalId::from_bytes([11; 32])),
            state: DenialStatus::Effective,
            effective: true,
            effective_since: Some(since),
            leases_end_at_latest: Some(since.plus(lease)),
            committees: vec![count("3 at aws, azure and gcp", 2, 2)],
            witnesses: vec!["n1".into(), "n2".into()],
            missing: vec!["n3".into()],
            enrolled: true,
            ..pending.clone()
        };
        let list = RevocationList {
            tenant: TenantId::from_bytes([9; 32]),
            longest_lease: lease,
            revocations: vec![pending, effective],
            asked: vec!["n1".into(), "n2".into()],
            failed: vec!["n3: no answer".into()],
            now: NOW,
        };
        assert_matches("revocation-status", &list);
    }
}
