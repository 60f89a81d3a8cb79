//! Counters for `/metrics`, in Prometheus' text format (version 0.0.4).
//!
//! These are a few atomics instead of a registry, so that releasing a key allocates and locks nothing for them. No
//! metric contains the id of a tenant, key or agent, because every client that reaches the door can read them.
//!
//! A node has all of these metrics from its start, before it is admitted, too. Otherwise an alert would end when a
//! metric disappears.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use keymesh_advisor::conditions::{CONDITIONS, Check, PublicCondition};
use keymesh_listener::Counters;
use keymesh_wire::suite::LEVEL;

/// Upper bounds of the latency buckets, in microseconds.
const BOUNDS: [u64; 12] = [100, 250, 500, 750, 1_000, 2_000, 5_000, 10_000, 50_000, 100_000, 500_000, 2_000_000];

/// A histogram of durations.
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [AtomicU64; BOUNDS.len()],
    count: AtomicU64,
    sum_us: AtomicU64,
}

impl Histogram {
    /// Counts one duration.
    pub fn observe(&self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        if let Some(place) = BOUNDS.iter().position(|bound| us <= *bound) {
            self.buckets[place].fetch_add(1, Ordering::Relaxed);
        }
        self.count.fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(us, Ordering::Relaxed);
    }

    fn write(&self, out: &mut String, name: &str, help: &str) {
        let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} histogram");
        let mut below = 0;
        for (bound, bucket) in BOUNDS.iter().zip(&self.buckets) {
            below += bucket.load(Ordering::Relaxed);
            let _ = writeln!(out, "{name}_bucket{{le=\"{}\"}} {below}", seconds(*bound));
        }
        let count = self.count.load(Ordering::Relaxed).max(below);
        let sum = seconds(self.sum_us.load(Ordering::Relaxed));
        let _ = writeln!(out, "{name}_bucket{{le=\"+Inf\"}} {count}\n{name}_sum {sum}\n{name}_count {count}");
    }
}

/// Formats microseconds as decimal seconds, without floating point.
fn seconds(us: u64) -> String {
    format!("{}.{:06}", us / 1_000_000, us % 1_000_000)
}

/// The counters of a node.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Keys of leased keyrings released.
    pub releases: AtomicU64,
    /// Blind releases forwarded to agents.
    pub quorum_releases: AtomicU64,
    /// Gateways' requests that enough custodians answered.
    pub gateway_requests: AtomicU64,
    /// Refused requests of gateways, including those over a client's limit.
    pub gateway_refusals: AtomicU64,
    /// Refused requests for a key.
    pub refusals: AtomicU64,
    /// Valid accusations of custodians by agents.
    pub accusations: AtomicU64,
    /// Invalid accusations by agents.
    pub accusations_refused: AtomicU64,
    /// Requests rejected because there were too many.
    pub throttled: AtomicU64,
    /// Time from request to response of successful releases.
    pub release_time: Histogram,
    /// Audit records on stable storage since the start.
    pub audit_appends: AtomicU64,
    /// Copies of audit records sent to collectors.
    pub forwarded: AtomicU64,
    /// Records that a collector rejected, or that left the log before it got them.
    pub forward_dropped: AtomicU64,
    /// Audit records that have a copy on another node.
    pub audit_copied: AtomicU64,
    /// Copies of other nodes' records written by this node.
    pub audit_kept: AtomicU64,
    /// Steps of the core.
    pub steps: AtomicU64,
    /// Batches written for the core.
    pub batches: AtomicU64,
    /// Writes in these batches.
    pub batch_writes: AtomicU64,
    /// Time to write one batch.
    pub batch_time: Histogram,
    /// Stored statements.
    pub statements: AtomicU64,
    /// The time at which the newest verified backup of the mesh was created, in seconds since 1970; 0 without one.
    pub backup_verified: AtomicU64,
    /// Proposals of operators that wait for endorsements.
    pub operators_proposals: AtomicU64,
    /// Requests of peers and agents that this node evaluated as a custodian.
    pub custodian_requests: AtomicU64,
    /// Dropped messages of peers: unreadable, or beyond the limit of concurrent ones.
    pub peer_dropped: AtomicU64,
    /// Frames that could not be queued for a peer.
    pub send_failures: AtomicU64,
    /// Connections at the doors.
    pub clients: Arc<Counters>,
}

/// Values that are measured when `/metrics` is requested.
#[derive(Debug, Clone, Copy, Default)]
pub struct Gauges {
    /// Number of connected peers.
    pub peers_up: usize,
    /// Number of admitted peers.
    pub peers: usize,
    /// Number of leases held.
    pub leases: usize,
    /// Number of the newest audit record.
    pub audit_sequence: u64,
    /// Number of syncs of the audit log.
    pub audit_syncs: u64,
    /// True if agents are served.
    pub serving: bool,
    /// True if agents are served and nothing is missing.
    pub healthy: bool,
    /// True if the files of the audit log are as this node wrote them.
    pub audit_intact: bool,
    /// Free disk space for the data directory, in bytes.
    pub disk_free: u64,
    /// Size of that filesystem, in bytes.
    pub disk_size: u64,
    /// Number of shares of root keys that this node should have on its disk but lacks.
    pub missing_shares: usize,
    /// Number of proposals of tenants' admins that wait for endorsements.
    pub tenants_proposals: usize,
    /// Number of requests for keys that wait for approvers.
    pub waiting_approvals: usize,
    pub waiting_disks: usize,
    /// Number of trusted certificates that expire soon and have no successor.
    pub ending_certificates: usize,
    /// Number of gateway clients that stop working soon, or have stopped.
    pub ending_clients: usize,
    /// Number of tenants with halted releases.
    pub halted_tenants: usize,
    /// Number of keys past their maximum age.
    pub old_keys: usize,
    /// Number of keys that will reach it soon.
    pub aging_keys: usize,
    /// Number of keys and keyrings that expire soon.
    pub expiring_keys: usize,
    /// Number of keys that a replaced root protected.
    pub exposed_keys: usize,
    /// Number of generations that lessees still have to copy to another root.
    pub uncopied_generations: usize,
    /// When recovery holders last passed a drill, in seconds since 1970. With several roots, the earliest of these
    /// times.
    pub recovery_drill: u64,
    /// The longest lag of a continuous backup, in seconds.
    pub backup_lag: u64,
    /// When the console's certificate ends, in seconds since 1970; 0 if no operator has to replace it.
    pub console_certificate_end: u64,
}

impl Metrics {
    /// Returns all metrics as text.
    pub fn text(&self, gauges: &Gauges, conditions: &[PublicCondition]) -> String {
        let mut out = String::with_capacity(16_384);
        let mut one = |name: &str, kind: &str, help: &str, value: u64| {
            let _ = writeln!(out, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}");
        };
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        one("keymesh_releases_total", "counter", "Keys of leased keyrings released.", read(&self.releases));
        one("keymesh_quorum_releases_total", "counter", "Blind releases forwarded.", read(&self.quorum_releases));
        let answered = read(&self.gateway_requests);
        one("keymesh_gateway_requests_total", "counter", "Requests of gateways answered.", answered);
        let refused = read(&self.gateway_refusals);
        one("keymesh_gateway_refusals_total", "counter", "Requests of gateways refused.", refused);
        one("keymesh_refusals_total", "counter", "Requests for a key refused.", read(&self.refusals));
        one("keymesh_accusations_total", "counter", "Valid accusations of custodians.", read(&self.accusations));
        let refused = read(&self.accusations_refused);
        one("keymesh_accusations_refused_total", "counter", "Invalid accusations of custodians.", refused);
        one("keymesh_throttled_total", "counter", "Requests over a rate limit.", read(&self.throttled));
        one("keymesh_audit_appends_total", "counter", "Audit records made durable.", read(&self.audit_appends));
        let dropped = read(&self.forward_dropped);
        one("keymesh_audit_forwarded_total", "counter", "Audit records sent to collectors.", read(&self.forwarded));
        one(
            "keymesh_audit_forward_dropped_total",
            "counter",
            "Audit records that a collector did not accept.",
            dropped,
        );
        let copied = read(&self.audit_copied);
        one("keymesh_audit_copied_total", "counter", "Audit records that another node has a copy of.", copied);
        let kept = read(&self.audit_kept);
        one("keymesh_audit_kept_total", "counter", "Audit records of other nodes kept here.", kept);
        one("keymesh_audit_syncs_total", "counter", "Syncs of the audit log.", gauges.audit_syncs);
        one("keymesh_audit_sequence", "gauge", "Newest audit record.", gauges.audit_sequence);
        one("keymesh_steps_total", "counter", "Steps of the core.", read(&self.steps));
        one("keymesh_batches_total", "counter", "Batches written for the core.", read(&self.batches));
        one("keymesh_batch_writes_total", "counter", "Writes in those batches.", read(&self.batch_writes));
        one("keymesh_statements", "gauge", "Statements held.", read(&self.statements));
        let help = "When the newest verified backup of the mesh was created, in Unix time; 0 without one.";
        one("keymesh_backup_verified_timestamp_seconds", "gauge", help, read(&self.backup_verified));
        let judged = read(&self.custodian_requests);
        one("keymesh_custodian_requests_total", "counter", "Requests evaluated as a custodian.", judged);
        one("keymesh_peer_dropped_total", "counter", "Messages of peers dropped.", read(&self.peer_dropped));
        one("keymesh_send_failures_total", "counter", "Frames not queued for a peer.", read(&self.send_failures));
        one("keymesh_door_connections", "gauge", "Connections open at the door.", read(&self.clients.open));
        let refused = read(&self.clients.refused);
        one("keymesh_door_connections_refused_total", "counter", "Refused connections.", refused);
        let failed = read(&self.clients.handshakes_failed);
        one("keymesh_door_handshakes_failed_total", "counter", "TLS handshakes that failed.", failed);
        one("keymesh_peers", "gauge", "Other admitted nodes.", gauges.peers as u64);
        one("keymesh_peers_up", "gauge", "Other nodes connected.", gauges.peers_up as u64);
        one("keymesh_leases", "gauge", "Leases held.", gauges.leases as u64);
        one("keymesh_serving", "gauge", "Whether agents are served: /healthz returns 200.", gauges.serving.into());
        let help = "Whether agents are served and nothing is missing: /healthz returns only ok.";
        one("keymesh_healthy", "gauge", help, gauges.healthy.into());
        let help = "Whether the files of the audit log are as this node wrote them.";
        one("keymesh_audit_intact", "gauge", help, gauges.audit_intact.into());
        one("keymesh_disk_free_bytes", "gauge", "Free disk space for the data directory.", gauges.disk_free);
        one("keymesh_disk_size_bytes", "gauge", "Size of the filesystem of the data directory.", gauges.disk_size);
        let help = "Shares of root keys that this node should have on its disk but lacks.";
        one("keymesh_missing_shares", "gauge", help, gauges.missing_shares as u64);
        let proposals = read(&self.operators_proposals) + gauges.tenants_proposals as u64;
        one("keymesh_pending_proposals", "gauge", "Proposals that wait for endorsements.", proposals);
        let help = "Requests for keys that wait for approvers: keymesh inbox.";
        one("keymesh_pending_approvals", "gauge", help, gauges.waiting_approvals as u64);
        let help =
            "Machines that ask for another one's disk or as a new agent, and keys whose destruction has stopped.";
        one("keymesh_pending_disks", "gauge", help, gauges.waiting_disks as u64);
        let help = "Trusted certificates that ended or end within 30 days, without a successor.";
        one("keymesh_evidence_certificates_ending", "gauge", help, gauges.ending_certificates as u64);
        let help = "Gateway clients whose certificate or registration ended or ends within 30 days.";
        one("keymesh_clients_ending", "gauge", help, gauges.ending_clients as u64);
        let halted = gauges.halted_tenants as u64;
        one("keymesh_halted_tenants", "gauge", "Tenants with halted releases: keymesh halt status.", halted);
        one("keymesh_keys_past_max_age", "gauge", "Keys past their maximum age.", gauges.old_keys as u64);
        let help = "Keys that reach their maximum age within 30 days or a tenth of it.";
        one("keymesh_keys_near_max_age", "gauge", help, gauges.aging_keys as u64);
        let help = "Keys and keyrings that expire within 30 days.";
        one("keymesh_keys_expiring", "gauge", help, gauges.expiring_keys as u64);
        let help = "Keys whose newest version a replaced root protected: keymesh root replace --status.";
        one("keymesh_keys_of_replaced_roots", "gauge", help, gauges.exposed_keys as u64);
        let help = "Generations that lessees still have to copy to another root.";
        one("keymesh_generations_to_copy", "gauge", help, gauges.uncopied_generations as u64);
        let help =
            "The time since the slowest destination of the continuous backup had everything; 0 without a destination.";
        one("keymesh_backup_lag_seconds", "gauge", help, gauges.backup_lag);
        let help = "When recovery holders last passed a drill, in Unix time; 0 if those of a root never did.";
        one("keymesh_recovery_drill_timestamp_seconds", "gauge", help, gauges.recovery_drill);
        let help = "When the certificate that an operator gave the web console ends, in Unix time; 0 without one.";
        one("keymesh_console_certificate_end_seconds", "gauge", help, gauges.console_certificate_end);
        let version = env!("CARGO_PKG_VERSION");
        let _ = writeln!(
            out,
            "# HELP keymesh_build_info The running version. Always 1.\n# TYPE keymesh_build_info gauge\n\
             keymesh_build_info{{version=\"{version}\",level=\"{LEVEL}\"}} 1"
        );
        write_conditions(&mut out, conditions);
        self.release_time.write(&mut out, "keymesh_release_seconds", "Time from request to response of a release.");
        self.batch_time.write(&mut out, "keymesh_batch_seconds", "Time to write one batch of the core.");
        out
    }
}

/// Writes a line for every condition that a node can see, so that no alert ends because a line is missing.
fn write_conditions(out: &mut String, found: &[PublicCondition]) {
    let help = "Conditions that need attention: the number of tenants, or 1. The manual has a list.";
    let _ = writeln!(out, "# HELP keymesh_condition {help}\n# TYPE keymesh_condition gauge");
    for condition in CONDITIONS.iter().filter(|condition| !matches!(condition.check, Check::Survey(_))) {
        let found = found.iter().find(|found| found.condition.code == condition.code);
        let value = found.map_or(0, |found| found.tenants.len().max(1));
        let (code, severity) = (condition.code, condition.severity.name());
        let _ = writeln!(out, "keymesh_condition{{code=\"{code}\",severity=\"{severity}\"}} {value}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drill_has_its_time() {
        let text = Metrics::default().text(&Gauges { recovery_drill: 1_790_000_000, ..Gauges::default() }, &[]);
        assert!(text.contains("\nkeymesh_recovery_drill_timestamp_seconds 1790000000\n"), "{text}");
    }

    #[test]
    fn proposals_of_operators_and_admins_add_up_and_the_version_is_a_label() {
        let metrics = Metrics::default();
        metrics.operators_proposals.store(1, Ordering::Relaxed);
        let text = metrics.text(&Gauges { tenants_proposals: 2, ..Gauges::default() }, &[]);
        assert!(text.contains("\nkeymesh_pending_proposals 3\n"), "{text}");
        let version =
            format!("\nkeymesh_build_info{{version=\"{}\",level=\"{LEVEL}\"}} 1\n", env!("CARGO_PKG_VERSION"));
        assert!(text.contains(&version), "{text}");
    }

    #[test]
    fn a_duration_counts_in_its_bucket_and_all_above() {
        let metrics = Metrics::default();
        metrics.release_time.observe(Duration::from_micros(300));
        metrics.release_time.observe(Duration::from_secs(10));
        let text = metrics.text(&Gauges::default(), &[]);
        assert!(text.contains("keymesh_release_seconds_bucket{le=\"0.000250\"} 0\n"), "{text}");
        assert!(text.contains("keymesh_release_seconds_bucket{le=\"0.000500\"} 1\n"), "{text}");
        assert!(text.contains("keymesh_release_seconds_bucket{le=\"2.000000\"} 1\n"), "{text}");
        assert!(text.contains("keymesh_release_seconds_bucket{le=\"+Inf\"} 2\n"), "{text}");
        assert!(text.contains("keymesh_release_seconds_sum 10.000300\n"), "{text}");
    }
}
