//! What a node finds about itself: disk, clock, connections, and its part in tenants' custody.
//!
//! Each function returns a sentence that follows "this node". It may name nodes, but nothing from tenants, because
//! `/healthz` is public.

use std::collections::BTreeSet;

use keymesh_mesh::record_copies::outbox::UncopiedRecords;
use keymesh_mesh::replica::{Limit, LimitStatus};
use keymesh_wire::printable::{count, list_words};
use keymesh_wire::rfc3339;
use keymesh_wire::time::WallTime;

use super::BackupProgress;
use super::node_custody::NodeCustody;

/// Maximum number of missing peers that a message names. Further ones are counted.
const MAX_NAMED_PEERS: usize = 3;
/// The number of days for which the free space should last.
const DISK_DAYS: u64 = 30;
/// A statement takes about this many times its size on disk.
const DISK_FACTOR: u64 = 3;

/// What a node knows about itself.
#[derive(Debug, Default)]
pub struct NodeFacts {
    /// The reason why it serves no agents.
    pub not_serving: Option<String>,
    /// The number of nodes in the mesh, with this one.
    pub members: usize,
    /// The names of the nodes that it does not reach, sorted.
    pub unreached: Vec<String>,
    /// The number of documents of which its peers have more statements.
    pub behind: usize,
    pub custody: NodeCustody,
    /// The reason why it cannot use its key of a hardware term.
    pub token_trouble: Option<String>,
    /// The problem of each issuer whose keys it cannot fetch.
    pub issuer_problems: Vec<String>,
    /// Audit records that have had no copy on another node for a minute.
    pub uncopied: Option<UncopiedRecords>,
    /// True if everyone who can read its key file can use the key.
    pub has_plain_key: bool,
    /// The number of problems in its status that are not in this list, such as events of the last ten minutes.
    pub events: usize,
    /// Other nodes whose clocks differ from its own, with the difference in milliseconds.
    pub clocks: Vec<(String, i64)>,
    /// True if a collector is unavailable, or rejected audit records in the last ten minutes.
    pub drops_forwarded: bool,
    /// Its continuous backup at each destination.
    pub backups: Vec<BackupProgress>,
    /// True if a tenant lets new key slots wait for its backup.
    pub is_backup_required: bool,
    /// The number of tenants that require a backup to a recipient that it lacks.
    pub unmet_backup_requirements: usize,
    /// The end of the web console's certificate, if it ends soon and an operator has to replace it.
    pub console_certificate_end: Option<WallTime>,
    pub disk: DiskFacts,
    pub limits: LimitStatus,
}

/// What a node knows about its disk.
#[derive(Debug, Default)]
pub struct DiskFacts {
    /// The path of its data directory.
    pub dir: String,
    /// The free space in MiB, if little is left.
    pub short: Option<u64>,
    /// The free space in bytes.
    pub free: Option<u64>,
    /// The change that another program made to the store.
    pub lost_store: Option<String>,
    /// The number of shares whose files were deleted.
    pub lost_shares: usize,
}

pub(super) fn not_serving(facts: &NodeFacts) -> Option<String> {
    facts.not_serving.as_ref().map(|why| format!("serves no agents: {why}"))
}

pub(super) fn unreachable_issuers(facts: &NodeFacts) -> Option<String> {
    let problems = Vec::from_iter(facts.issuer_problems.iter().cloned().collect::<BTreeSet<_>>());
    let issuers = count(facts.issuer_problems.len(), "issuer");
    (!problems.is_empty()).then(|| format!("cannot fetch the keys of {issuers} ({})", problems.join("; ")))
}

pub(super) fn lost_store(facts: &NodeFacts) -> Option<String> {
    let what = facts.disk.lost_store.as_ref()?;
    Some(format!("lost its store ({what}), and its data is lost when the process ends"))
}

pub(super) fn lost_share_files(facts: &NodeFacts) -> Option<String> {
    let DiskFacts { dir, lost_shares, .. } = &facts.disk;
    (*lost_shares > 0).then(|| {
        let shares = count(*lost_shares, "share");
        format!("has {shares} of root keys only in memory, because their files in {dir}/slots were deleted")
    })
}

pub(super) fn little_space(facts: &NodeFacts) -> Option<String> {
    let DiskFacts { dir, short, .. } = &facts.disk;
    short.map(|free| format!("has only {free} MiB left on the disk of {dir} and releases no keys when it is full"))
}

pub(super) fn filling_disk(facts: &NodeFacts) -> Option<String> {
    let days = facts.disk.free?.checked_div(facts.limits.bytes_today.saturating_mul(DISK_FACTOR))?;
    (days < DISK_DAYS && facts.disk.short.is_none()).then(|| {
        let days = count(days as usize + 1, "day");
        format!("has a full disk within {days} if tenants add as much each day as today")
    })
}

pub(super) fn nearly_full(facts: &NodeFacts) -> Option<String> {
    let name = |limit: &Limit| match limit {
        Limit::Rights => "statements about rights".to_owned(),
        Limit::Objects => "keys and machines".to_owned(),
        Limit::Daily => "changes in a day".to_owned(),
    };
    let near: Vec<String> = facts.limits.all_tenants.iter().map(name).collect();
    (!near.is_empty()).then(|| format!("holds 80 % or more of the {} that all its tenants may have", list_words(&near)))
}

pub(super) fn cut_off(facts: &NodeFacts) -> Option<String> {
    let (members, missing) = (facts.members, facts.unreached.len());
    is_cut_off(members, missing).then(|| {
        format!(
            "reaches {} of {} other nodes ({}) and may miss changes and revocations",
            members - 1 - missing,
            members - 1,
            missing_names(&facts.unreached)
        )
    })
}

pub(super) fn unusable_token(facts: &NodeFacts) -> Option<String> {
    let why = facts.token_trouble.as_ref()?;
    Some(match facts.custody.own_terms.is_empty() {
        true => format!("cannot use its key for a hardware term: {why}"),
        false => format!("cannot use the key of hardware term {}: {why}", names(&facts.custody.own_terms)),
    })
}

pub(super) fn replaced(facts: &NodeFacts) -> Option<String> {
    let replaced = facts.custody.replaced;
    (replaced > 0).then(|| {
        format!("no longer acts as a custodian of {}, because another machine has used its identity", tenants(replaced))
    })
}

pub(super) fn silent(facts: &NodeFacts) -> Option<String> {
    let silent = facts.custody.silent;
    (silent > 0).then(|| {
        format!(
            "does not act as a custodian of {} yet; it waits until enough other custodians confirm that its data is up \
             to date",
            tenants(silent)
        )
    })
}

pub(super) fn missing_share(facts: &NodeFacts) -> Option<String> {
    let lacking = facts.custody.without_share;
    (lacking > 0).then(|| format!("lacks its share of the root key of {}", tenants(lacking)))
}

pub(super) fn behind(facts: &NodeFacts) -> Option<String> {
    let behind = facts.behind;
    (behind > 0).then(|| format!("lacks statements of {} that its peers have", count(behind, "document")))
}

pub(super) fn uncopied_records(facts: &NodeFacts) -> Option<String> {
    let UncopiedRecords { since, first, last, tenants: of } = facts.uncopied?;
    let whose = if of > 0 { format!(" of {}", tenants(of)) } else { String::new() };
    Some(format!(
        "has audit records{whose} without a copy on another node since {}, between number {first} and {last}, which \
         would be lost with this disk",
        rfc3339::format(since)
    ))
}

pub(super) fn clocks(facts: &NodeFacts) -> Option<String> {
    let others: Vec<String> = facts.clocks.iter().map(|(name, ms)| format!("{name} ({ms:+} ms)")).collect();
    (!others.is_empty()).then(|| format!("sees other clocks than its own at {}", list_words(&others)))
}

pub(super) fn newer_tenants(facts: &NodeFacts) -> Option<String> {
    let newer = facts.custody.newer;
    (newer > 0).then(|| format!("cannot serve {}, which need a newer version", tenants(newer)))
}

pub(super) fn drops_forwarded(facts: &NodeFacts) -> Option<String> {
    facts.drops_forwarded.then(|| "has audit records that a collector did not accept".to_owned())
}

pub(super) fn console_certificate(facts: &NodeFacts) -> Option<String> {
    let end = facts.console_certificate_end?;
    Some(format!("has a web console whose certificate ends at {}", rfc3339::format(end)))
}

pub(super) fn plain_key(facts: &NodeFacts) -> Option<String> {
    facts.has_plain_key.then(|| "does not encrypt its key file".to_owned())
}

pub(super) fn events(facts: &NodeFacts) -> Option<String> {
    (facts.events > 0).then(|| format!("reports {}", count(facts.events, "problem")))
}

/// Returns true if a node that misses `missing` of the mesh's `nodes` is on the smaller side of a partition. The larger
/// side is healthy, although it misses the same connections.
pub fn is_cut_off(nodes: usize, missing: usize) -> bool {
    missing > 0 && nodes.saturating_sub(missing) * 2 <= nodes
}

fn missing_names(missing: &[String]) -> String {
    match missing.len().saturating_sub(MAX_NAMED_PEERS) {
        0 => format!("not {}", missing.join(", ")),
        more => format!("not {} and {more} more", missing[..MAX_NAMED_PEERS].join(", ")),
    }
}

fn names(terms: &BTreeSet<String>) -> String {
    terms.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}

fn tenants(number: usize) -> String {
    count(number, "tenant")
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;

    #[test]
    fn only_the_smaller_side_of_a_partition_is_limited() {
        assert!(!is_cut_off(1, 0), "a mesh of one node");
        assert!(is_cut_off(2, 1));
        assert!(!is_cut_off(3, 1) && is_cut_off(3, 2));
        assert!(!is_cut_off(5, 2) && is_cut_off(5, 3));
        assert!(is_cut_off(4, 2), "neither half can decide alone");
    }

    #[test]
    fn many_missing_nodes_are_counted() {
        let named = |names: &[&str]| missing_names(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
        assert_snapshot!("missing-nodes", named(&["n1", "n2"]), named(&["n1", "n2", "n3", "n4", "n5"]));
    }
}
