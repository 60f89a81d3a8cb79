//! Explains why machines of a fleet are refused, including those that no custodian could identify.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use keymesh_wire::api::AuditQuery;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::launcher_of_fleet;
use keymesh_wire::reason::Reason;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::error::AdminError;
use crate::report::fleets::FleetReport;
use crate::session::audit_log::{gather, placed_doors};
use crate::session::clock;
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::session::partial_tenant::excerpts;
use crate::session::refusals::{PERIOD, remedy};
use crate::session::sealing::ensure_not_lost;
use crate::text::Render;
use crate::text::format::{abridged, count, list_words, printable};
use crate::text::time::moment;
use crate::text::view::View;

/// The result of `keymesh why fleet:NAME`.
#[derive(Debug, Serialize)]
pub struct FleetExplanation {
    #[serde(flatten)]
    fleet: FleetReport,
    /// The newest refusal for each reason, the newest first.
    refusals: Vec<Refusal>,
    /// The tenant's nodes whose audit logs were not read.
    missing_logs: Vec<String>,
}

/// The newest refusal for one reason.
#[derive(Debug, Serialize)]
pub(crate) struct Refusal {
    kind: AuditKind,
    time: WallTime,
    /// Absent if the evidence did not prove one.
    instance: Option<String>,
    reason_code: Option<&'static str>,
    reason: String,
    /// The number of agents that were refused for this reason.
    agents: usize,
    /// Their machines, as far as the evidence proved them.
    instances: Vec<String>,
    next: &'static str,
}

/// Returns a fleet with its refusals of the last day.
pub fn read(env: &Env, name: &str) -> Result<FleetExplanation, AdminError> {
    excerpts::read(env, None, |mut part| {
        let (status, tenant) = (super::find(env, &mut part, name)?, part.tenant());
        let query = AuditQuery {
            tenant: Some(tenant.id()),
            since: Some(WallTime(clock::best(env).0.saturating_sub(PERIOD.0))),
            launcher: Some(launcher_of_fleet(&status.fleet.definition.name)),
            ..AuditQuery::default()
        };
        let mut gathered = gather(env, &placed_doors(env, tenant, part.doors()), &query)?;
        gathered.expect_from(tenant, &principal_names(env, tenant));
        let missing_logs = gathered.silent.keys().cloned().collect();
        let keyring = tenant.keyrings().get(&status.fleet.definition.keyring);
        let loss = keyring.and_then(|keyring| ensure_not_lost(tenant, &keyring.root).err());
        let (mut fleet, mut records) = (FleetReport::of(tenant, status), gathered.into_records().collect::<Vec<_>>());
        // The report shows whether the fleet is revoked now, and a machine's revocation may have been lifted since.
        let refused = records.iter().filter(|record| is_for_revocation(record));
        let mut revoked = BTreeSet::new();
        for instance in refused.filter_map(|record| record.instance.clone()).collect::<BTreeSet<_>>() {
            if part.machine(&instance)?.first_revocation().is_some_and(|revocation| revocation.fleet.is_none()) {
                revoked.insert(Some(instance));
            }
        }
        records.retain(|record| !is_for_revocation(record) || revoked.contains(&record.instance));
        let mut refusals = unresolved(records);
        if let Some(loss) = loss {
            fleet.problems.push(loss.to_string());
            let of_new_keys = refusals.iter_mut().filter(|one| one.kind == AuditKind::KeyVote);
            of_new_keys.for_each(|refusal| refusal.next = "nothing on the machine helps; see `keymesh status`");
        }
        Ok(FleetExplanation { fleet, refusals, missing_logs })
    })
}

/// Returns true if a revocation of the machine or its fleet caused this refusal.
pub(crate) fn is_for_revocation(record: &AuditRecord) -> bool {
    matches!(record.cause(), Some(Reason::Revoked | Reason::FleetRevoked))
}

/// Groups the refusals by reason. Leaves out those after which a node allowed another such request of the agent.
pub(crate) fn unresolved(mut records: Vec<AuditRecord>) -> Vec<Refusal> {
    records.sort_by_key(|record| Reverse(record.time));
    let (mut allowed, mut by_reason) = (BTreeMap::new(), BTreeMap::<_, Vec<&AuditRecord>>::new());
    for record in &records {
        // A renewal is the remedy for an ended membership.
        let task = match record.cause() {
            Some(Reason::MembershipEnded) => (record.asker, AuditKind::Enrolment as u8, None),
            _ => (record.asker, record.kind as u8, record.key),
        };
        if record.outcome == Outcome::Allowed {
            allowed.entry(task).or_insert(record.request);
        } else if allowed.get(&task).is_none_or(|request| *request == record.request) {
            by_reason.entry(record.cause().map(Reason::code)).or_default().push(record);
        }
    }
    let newest = by_reason.into_iter().map(|(reason_code, all)| Refusal {
        kind: all[0].kind,
        time: all[0].time,
        instance: all[0].instance.clone(),
        reason_code,
        reason: all[0].reason.clone().unwrap_or_default(),
        agents: all.iter().map(|record| record.asker).collect::<BTreeSet<_>>().len(),
        instances: all
            .iter()
            .filter_map(|record| record.instance.clone())
            .collect::<BTreeSet<_>>()
            .into_iter()
            .collect(),
        next: remedy(all[0]),
    });
    let mut refusals: Vec<Refusal> = newest.collect();
    refusals.sort_by_key(|refusal| Reverse(refusal.time));
    refusals
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, time, instance, reason, agents, instances, next, .. } = self;
        let what = match kind {
            AuditKind::Enrolment => "the enrolment or renewal",
            AuditKind::KeyVote => "a new key or version",
            _ => "a request",
        };
        let machine = printable(instance.as_deref().unwrap_or("an unidentified machine"));
        let others =
            if *agents > 1 { format!(", and before that of {}", count(agents - 1, "other")) } else { String::new() };
        write!(f, "REFUSED {what} of {machine} at {}{others}: {}", moment(*time), printable(reason))?;
        if instances.len() > 1 {
            write!(f, "\n  machines: {}", printable(&abridged(instances)))?;
        }
        write!(f, "\n  fix: {next}")
    }
}

impl Render for FleetExplanation {
    fn text(&self, view: &View) -> String {
        let mut lines = vec![self.fleet.text(view)];
        lines.extend(self.refusals.iter().map(ToString::to_string));
        if self.refusals.is_empty() {
            let except = if self.fleet.is_revoked() { "apart from those for the fleet's revocation, " } else { "" };
            lines.push(format!(
                "{except}no refusal of the last 24 hours still applies. Nodes record no outages, no failures on a machine, \
                 and no machines whose join file names only former nodes: see `keymesh status`, and the agent's log"
            ));
        }
        if !self.missing_logs.is_empty() {
            lines.push(printable(&format!("note: refusals at {} may be missing", list_words(&self.missing_logs))));
        }
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        !self.refusals.is_empty() || !self.fleet.problems.is_empty()
    }
}
