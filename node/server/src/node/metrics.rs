//! Counters for `/metrics`, in Prometheus' text format (version 0.0.4).
//!
//! They are atomics, so that releasing a key allocates and locks nothing for them. No metric contains the id of a tenant, key or agent, because every client that reaches the door can read them.
//!
//! A node has all of these metrics from its start, before it is admitted, too. Otherwise an alert would end when a
//! metric disappears.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use keymesh_advisor::conditions::{CONDITIONS, Check, PublicCondition};
use keymesh_listener::Counters;
use keymesh_listener::metrics::{Page, VALID};
use keymesh_wire::suite::LEVEL;
use prometheus::{Histogram, HistogramOpts};

/// Upper bounds of the latency buckets, in seconds.
const BOUNDS: [f64; 12] = [0.0001, 0.00025, 0.0005, 0.00075, 0.001, 0.002, 0.005, 0.01, 0.05, 0.1, 0.5, 2.0];

/// Histograms of durations, in seconds.
#[derive(Debug)]
pub struct Times {
    pub release: Histogram,
    pub batch: Histogram,
}

impl Default for Times {
    fn default() -> Self {
        let of = |name, help| Histogram::with_opts(HistogramOpts::new(name, help).buckets(BOUNDS.into())).expect(VALID);
        Self {
            release: of("keymesh_release_seconds", "Time from request to response of a release."),
            batch: of("keymesh_batch_seconds", "Time to write one batch of the core."),
        }
    }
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
    pub times: Times,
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
        let page = Page::default();
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        page.counter("keymesh_releases_total", "Keys of leased keyrings released.", read(&self.releases));
        page.counter("keymesh_quorum_releases_total", "Blind releases forwarded.", read(&self.quorum_releases));
        let answered = read(&self.gateway_requests);
        page.counter("keymesh_gateway_requests_total", "Requests of gateways answered.", answered);
        let refused = read(&self.gateway_refusals);
        page.counter("keymesh_gateway_refusals_total", "Requests of gateways refused.", refused);
        page.counter("keymesh_refusals_total", "Requests for a key refused.", read(&self.refusals));
        page.counter("keymesh_accusations_total", "Valid accusations of custodians.", read(&self.accusations));
        let refused = read(&self.accusations_refused);
        page.counter("keymesh_accusations_refused_total", "Invalid accusations of custodians.", refused);
        page.counter("keymesh_throttled_total", "Requests over a rate limit.", read(&self.throttled));
        page.counter("keymesh_audit_appends_total", "Audit records made durable.", read(&self.audit_appends));
        let dropped = read(&self.forward_dropped);
        page.counter("keymesh_audit_forwarded_total", "Audit records sent to collectors.", read(&self.forwarded));
        page.counter("keymesh_audit_forward_dropped_total", "Audit records that a collector did not accept.", dropped);
        let copied = read(&self.audit_copied);
        page.counter("keymesh_audit_copied_total", "Audit records that another node has a copy of.", copied);
        let kept = read(&self.audit_kept);
        page.counter("keymesh_audit_kept_total", "Audit records of other nodes kept here.", kept);
        page.counter("keymesh_audit_syncs_total", "Syncs of the audit log.", gauges.audit_syncs);
        page.gauge("keymesh_audit_sequence", "Newest audit record.", gauges.audit_sequence);
        page.counter("keymesh_steps_total", "Steps of the core.", read(&self.steps));
        page.counter("keymesh_batches_total", "Batches written for the core.", read(&self.batches));
        page.counter("keymesh_batch_writes_total", "Writes in those batches.", read(&self.batch_writes));
        page.gauge("keymesh_statements", "Statements held.", read(&self.statements));
        let help = "When the newest verified backup of the mesh was created, in Unix time; 0 without one.";
        page.gauge("keymesh_backup_verified_timestamp_seconds", help, read(&self.backup_verified));
        let judged = read(&self.custodian_requests);
        page.counter("keymesh_custodian_requests_total", "Requests evaluated as a custodian.", judged);
        page.counter("keymesh_peer_dropped_total", "Messages of peers dropped.", read(&self.peer_dropped));
        page.counter("keymesh_send_failures_total", "Frames not queued for a peer.", read(&self.send_failures));
        page.gauge("keymesh_door_connections", "Connections open at the door.", read(&self.clients.open));
        let refused = read(&self.clients.refused);
        page.counter("keymesh_door_connections_refused_total", "Refused connections.", refused);
        let failed = read(&self.clients.handshakes_failed);
        page.counter("keymesh_door_handshakes_failed_total", "TLS handshakes that failed.", failed);
        page.gauge("keymesh_peers", "Other admitted nodes.", gauges.peers as u64);
        page.gauge("keymesh_peers_up", "Other nodes connected.", gauges.peers_up as u64);
        page.gauge("keymesh_leases", "Leases held.", gauges.leases as u64);
        page.gauge("keymesh_serving", "Whether agents are served: /healthz returns 200.", gauges.serving.into());
        let help = "Whether agents are served and nothing is missing: /healthz returns only ok.";
        page.gauge("keymesh_healthy", help, gauges.healthy.into());
        let help = "Whether the files of the audit log are as this node wrote them.";
        page.gauge("keymesh_audit_intact", help, gauges.audit_intact.into());
        page.gauge("keymesh_disk_free_bytes", "Free disk space for the data directory.", gauges.disk_free);
        page.gauge("keymesh_disk_size_bytes", "Size of the filesystem of the data directory.", gauges.disk_size);
        let help = "Shares of root keys that this node should have on its disk but lacks.";
        page.gauge("keymesh_missing_shares", help, gauges.missing_shares as u64);
        let proposals = read(&self.operators_proposals) + gauges.tenants_proposals as u64;
        page.gauge("keymesh_pending_proposals", "Proposals that wait for endorsements.", proposals);
        let help = "Requests for keys that wait for approvers: keymesh inbox.";
        page.gauge("keymesh_pending_approvals", help, gauges.waiting_approvals as u64);
        let help =
            "Machines that ask for another one's disk or as a new agent, and keys whose destruction has stopped.";
        page.gauge("keymesh_pending_disks", help, gauges.waiting_disks as u64);
        let help = "Trusted certificates that ended or end within 30 days, without a successor.";
        page.gauge("keymesh_evidence_certificates_ending", help, gauges.ending_certificates as u64);
        let help = "Gateway clients whose certificate or registration ended or ends within 30 days.";
        page.gauge("keymesh_clients_ending", help, gauges.ending_clients as u64);
        let halted = gauges.halted_tenants as u64;
        page.gauge("keymesh_halted_tenants", "Tenants with halted releases: keymesh halt status.", halted);
        page.gauge("keymesh_keys_past_max_age", "Keys past their maximum age.", gauges.old_keys as u64);
        let help = "Keys that reach their maximum age within 30 days or a tenth of it.";
        page.gauge("keymesh_keys_near_max_age", help, gauges.aging_keys as u64);
        let help = "Keys and keyrings that expire within 30 days.";
        page.gauge("keymesh_keys_expiring", help, gauges.expiring_keys as u64);
        let help = "Keys whose newest version a replaced root protected: keymesh root replace --status.";
        page.gauge("keymesh_keys_of_replaced_roots", help, gauges.exposed_keys as u64);
        let help = "Generations that lessees still have to copy to another root.";
        page.gauge("keymesh_generations_to_copy", help, gauges.uncopied_generations as u64);
        let help =
            "The time since the slowest destination of the continuous backup had everything; 0 without a destination.";
        page.gauge("keymesh_backup_lag_seconds", help, gauges.backup_lag);
        let help = "When recovery holders last passed a drill, in Unix time; 0 if those of a root never did.";
        page.gauge("keymesh_recovery_drill_timestamp_seconds", help, gauges.recovery_drill);
        let help = "When the certificate that an operator gave the web console ends, in Unix time; 0 without one.";
        page.gauge("keymesh_console_certificate_end_seconds", help, gauges.console_certificate_end);
        let build = [([env!("CARGO_PKG_VERSION").to_owned(), LEVEL.to_string()], 1.0)];
        page.gauges("keymesh_build_info", "The running version. Always 1.", ["version", "level"], build);
        add_conditions(&page, conditions);
        page.add(&self.times.release);
        page.add(&self.times.batch);
        page.text()
    }
}

/// Adds a row for every condition that a node can see, so that no alert ends because a row is missing.
fn add_conditions(page: &Page, found: &[PublicCondition]) {
    let visible = CONDITIONS.iter().filter(|condition| !matches!(condition.check, Check::Survey(_)));
    let rows = visible.map(|condition| {
        let found = found.iter().find(|found| found.condition.code == condition.code);
        let value = found.map_or(0, |found| found.tenants.len().max(1));
        ([condition.code, condition.severity.name()].map(str::to_owned), value as f64)
    });
    let help = "Conditions that need attention: the number of tenants, or 1. The manual has a list.";
    page.gauges("keymesh_condition", help, ["code", "severity"], rows);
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
            format!("\nkeymesh_build_info{{level=\"{LEVEL}\",version=\"{}\"}} 1\n", env!("CARGO_PKG_VERSION"));
        assert!(text.contains(&version), "{text}");
    }

    #[test]
    fn a_duration_counts_in_its_bucket_and_all_above() {
        let metrics = Metrics::default();
        metrics.times.release.observe(0.0003);
        metrics.times.release.observe(10.0);
        let text = metrics.text(&Gauges::default(), &[]);
        assert!(text.contains("keymesh_release_seconds_bucket{le=\"0.00025\"} 0\n"), "{text}");
        assert!(text.contains("keymesh_release_seconds_bucket{le=\"0.0005\"} 1\n"), "{text}");
        assert!(text.contains("keymesh_release_seconds_bucket{le=\"2\"} 1\n"), "{text}");
        assert!(text.contains("keymesh_release_seconds_bucket{le=\"+Inf\"} 2\n"), "{text}");
        assert!(text.contains("keymesh_release_seconds_sum 10.0003\n"), "{text}");
    }
}
