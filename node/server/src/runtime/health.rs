//! The health of a node: whether it can serve agents, and if not, why and how to fix it.
//!
//! There are three results, and probes need all of them:
//!
//! - **Trouble** ([`Node::not_serving_reason`]): this node serves no agents at all. `/healthz` returns 503.
//! - **Conditions** ([`Health::conditions`]): it serves agents, but something needs attention, such as missing peers. `/healthz`
//!   returns 200 and lists them below `ok`. If one of them limits the node, `keymesh_healthy` is 0. The status is not 503,
//!   because restarting an isolated node would not help: it would only lose the leases from which it still serves.
//! - **A stalled core** ([`Health::core_silence`]): only in this case can a restart help. `/livez` returns 503.
//!
//! The list of conditions is in [`keymesh_advisor::conditions`]. They count only after they have lasted for a while,
//! so that the restart of another node is not reported. The log says when they start and end.
//!
//! [`Health::conditions`]: crate::node::health::Health::conditions
//! [`Health::core_silence`]: crate::node::health::Health::core_silence

mod ciphertexts;
mod disk;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use keymesh_advisor::conditions::list::TOO_FEW_CUSTODIANS;
use keymesh_advisor::conditions::{
    self, Condition, DiskFacts, Finding, NodeCustody, NodeFacts, PublicCondition, Severity, Subject, missing_shares,
};
use keymesh_advisor::situation::Surroundings;
use keymesh_mesh::replica::LimitStatus;
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_mesh::view::View;
use keymesh_wire::ids::NodeId;
use keymesh_wire::secret::arena;
use keymesh_wire::time::{BootTime, Millis};
use tokio::sync::oneshot;

use self::disk::DiskState;
pub use self::disk::Files;
use crate::clock;
use crate::node::conditions::surroundings;
use crate::node::conditions::{served_tenants, token_trouble};
use crate::node::console::Console;
use crate::node::peers::Peer;
use crate::node::{Command, Node};

/// Interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The same before the node is admitted. Otherwise, `keymesh status` would report that directly after the set-up.
const ADMISSION_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a check is at least this many times as long as the check, because there can be thousands of tenants.
const PAUSE_FACTOR: u32 = 20;

/// Difference between the clocks of two nodes that is reported, in milliseconds. It is far below the one that stops releases.
const CLOCK_WARNING_MS: u64 = 1000;
/// Time before the end of the web console's certificate at which it is reported.
const CONSOLE_CERTIFICATE_WARNING: Millis = Millis::seconds(14 * 24 * 3600);

/// Regularly queries the core for documents in which its peers are ahead, and for limits. The reply shows that
/// the core is working.
pub(crate) async fn watch_core(node: Arc<Node>) {
    loop {
        let (to, answer) = oneshot::channel();
        if node.commands.send(Command::Behind(node.peers.up(), to)).await.is_err() {
            return;
        }
        if let Ok(documents) = answer.await {
            node.health.behind.store(documents, Ordering::Relaxed);
            node.health.record_core_alive();
        }
        let (to, answer) = oneshot::channel();
        if node.commands.send(Command::Limits(to)).await.is_ok()
            && let Ok(limits) = answer.await
        {
            node.health.limits.store(Arc::new(limits));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Checks for conditions that need attention, and logs when they start and end.
pub async fn watch(node: Arc<Node>, files: Files) {
    node.wait_for_view().await;
    let mut was_changed = false;
    let mut lasting = Lasting::default();
    let (mut was_admitted, mut had_left) = (true, false);
    loop {
        if let Some(warning) = arena::take_warning() {
            node.warn_while(warning, |_| true);
        }
        let view = node.view();
        let has_left = node.health.has_left();
        let admission = node.health.admission(&view);
        match &admission {
            Some(what) if was_admitted || (has_left && !had_left) => tracing::warn!("{what}"),
            None if !was_admitted => tracing::info!("this node is admitted to the mesh"),
            Some(_) | None => {}
        }
        (was_admitted, had_left) = (admission.is_none(), has_left);

        node.custodian.memory.lock().agents.openings.forget_ended(&view);
        node.audit.check().await;
        if let Some(what) = node.audit.blocking_reason().filter(|_| node.audit.changed().is_some() && !was_changed) {
            tracing::error!("{what}");
            was_changed = true;
        }
        let started = Instant::now();
        let (looking, files) = (node.clone(), files.clone());
        match tokio::task::spawn_blocking(move || find(&looking, &view, &files)).await {
            Ok(found) => {
                let public = conditions::public(&lasting.counted(found, clock::now().boot));
                // The mesh's problems have not ended only because this node no longer sees them.
                if !node.health.has_left() {
                    log_changes(&node.health.conditions(), &public);
                    ciphertexts::log_new(node.view(), &node.health.conditions(), &public);
                }
                node.health.conditions.store(Arc::new(public));
            }
            // The last known conditions stay.
            Err(error) => tracing::error!(%error, "cannot check what needs attention"),
        }
        let pause = if was_admitted { POLL_INTERVAL } else { ADMISSION_INTERVAL };
        tokio::time::sleep(pause.max(started.elapsed() * PAUSE_FACTOR)).await;
    }
}

/// The conditions that apply, with the time since when.
#[derive(Debug, Default)]
struct Lasting(BTreeMap<(&'static str, Subject), BootTime>);

impl Lasting {
    /// Returns the findings that have lasted for as long as their condition requires.
    fn counted(&mut self, mut found: Vec<Finding>, now: BootTime) -> Vec<Finding> {
        let key = |finding: &Finding| (finding.condition.code, finding.subject.clone());
        let known: BTreeSet<_> = found.iter().map(key).collect();
        self.0.retain(|condition, _| known.contains(condition));
        found.retain(|finding| now.since(*self.0.entry(key(finding)).or_insert(now)) >= finding.condition.after);
        found
    }
}

fn log_changes(before: &[PublicCondition], now: &[PublicCondition]) {
    let is_in = |all: &[PublicCondition], one: &Condition| all.iter().any(|other| other.condition.code == one.code);
    for new in now.iter().filter(|new| !is_in(before, new.condition)) {
        match new.condition.severity {
            Severity::Critical | Severity::Warning => tracing::warn!(condition = new.condition.code, "{}", new.line()),
            Severity::Info => tracing::info!(condition = new.condition.code, "{}", new.line()),
        }
    }
    for ended in before.iter().filter(|ended| !is_in(now, ended.condition)) {
        tracing::info!(condition = ended.condition.code, "no longer applies: {}", ended.condition.sentence);
    }
}

/// Returns all conditions that this node sees. This may block.
fn find(node: &Node, view: &View, files: &Files) -> Vec<Finding> {
    let on_disk = files.look(view);
    node.health.missing_shares.store(missing_shares(view) + on_disk.shares, Ordering::Relaxed);
    if let Some(space) = on_disk.space {
        node.health.keep_space(space);
    }
    let is_admitted = view.members.contains_key(&view.me);
    let around = surroundings(node, view);
    let mut found = conditions::of_node(&facts(node, view, &around, files, on_disk));
    if is_admitted {
        if let Some(DocumentState::Mesh(mesh)) = node.mesh_state.load().as_deref() {
            found.extend(conditions::of_mesh(mesh, &around));
        }
        found.extend(served_tenants(view).flat_map(|tenant| conditions::of_tenant(tenant, &around)));
        found.extend(ciphertexts::findings(view));
        found.extend(conditions::of_limits(&node.health.limits.load()));
        found.extend(node.health.of_keys.load().iter().cloned());
    }
    // These custodians explain the missed releases, which must not be reported once they are back.
    let explained = found.iter().filter(|finding| finding.condition.code == TOO_FEW_CUSTODIANS);
    for tenant in explained.filter_map(|finding| finding.subject.tenant()) {
        node.health.missed_leases.forget(&tenant);
        node.health.missed_quorums.forget(&tenant);
    }
    let now = around.now;
    let has_halt = |tenant: &TenantState| view.halt.is_some() || tenant.halts.values().any(|halt| halt.is_active(now));
    let halted = view.tenants.values().filter(|held| has_halt(held.tenant())).count();
    node.health.halted.store(halted, Ordering::Relaxed);
    found
}

fn facts(node: &Node, view: &View, around: &Surroundings, files: &Files, on_disk: DiskState) -> NodeFacts {
    let disk = DiskFacts {
        dir: files.dir.display().to_string(),
        short: on_disk.space.filter(|space| space.is_short()).map(|space| space.free >> 20),
        free: on_disk.space.map(|space| space.free),
        lost_store: on_disk.store,
        lost_shares: on_disk.shares,
    };
    let has_plain_key = on_disk.has_plain_key;
    let not_serving = node.not_serving_reason();
    if node.health.has_left() {
        return NodeFacts { not_serving, ..NodeFacts::default() };
    }
    if !view.members.contains_key(&node.me) {
        return NodeFacts { not_serving, disk, has_plain_key, ..NodeFacts::default() };
    }
    let is_missing = |node: &NodeId| !around.up.contains(node);
    let mut unreached: Vec<String> =
        view.members.values().filter(|card| is_missing(&card.node)).map(|card| card.name.clone()).collect();
    unreached.sort_unstable();
    NodeFacts {
        not_serving,
        members: view.members.len(),
        unreached,
        behind: node.health.behind.load(Ordering::Relaxed),
        custody: NodeCustody::of(view),
        token_trouble: token_trouble(node),
        issuer_problems: Vec::clone(&node.health.issuer_problems.load()),
        uncopied: node.overdue_copies(view),
        has_plain_key,
        events: node.reported_problems().len(),
        clocks: node.peers.all().iter().filter_map(differing_clock).collect(),
        drops_forwarded: node.health.drops_forwarded(node.metrics.forward_dropped.load(Ordering::Relaxed))
            || node.audit.forwarders.has_outage(),
        backups: node.backup_progress(),
        is_backup_required: node.is_backup_required(&node.view()),
        unmet_backup_requirements: node.unmet_backup_requirements(&node.view()),
        console_certificate_end: node
            .console
            .get()
            .and_then(Console::certificate_end)
            .filter(|end| *end < around.now.plus(CONSOLE_CERTIFICATE_WARNING)),
        disk,
        limits: LimitStatus::clone(&node.health.limits.load()),
    }
}

fn differing_clock(peer: &Peer) -> Option<(String, i64)> {
    let difference = peer.clock_difference.filter(|ms| peer.up && ms.unsigned_abs() > CLOCK_WARNING_MS)?;
    Some((peer.card.name.clone(), difference))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_counts_after_it_has_lasted_and_begins_again_after_a_pause() {
        let condition = Condition::with_code("silent-node").expect("a row");
        let found = || vec![Finding::new(condition, Subject::Mesh, String::new())];
        let mut lasting = Lasting::default();
        let late = |from: u64| BootTime(from).plus(condition.after);
        assert!(lasting.counted(found(), BootTime(0)).is_empty());
        assert_eq!(lasting.counted(found(), late(0)).len(), 1);
        assert!(lasting.counted(Vec::new(), late(1)).is_empty());
        assert!(lasting.counted(found(), late(2)).is_empty());
        assert_eq!(lasting.counted(found(), late(2).plus(condition.after.max(Millis(1)))).len(), 1);
    }
}
