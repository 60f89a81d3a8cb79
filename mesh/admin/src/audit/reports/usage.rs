//! What tenants used in each month, for invoices.
//!
//! Guarantees: the report contains counts, and no names of keys, machines or people. An admin and the provider of the nodes
//! get the same numbers, because both come from the audit logs and the signed statements.

mod holdings;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::former_nodes;
use keymesh_advisor::requests::Delivery;
use keymesh_mesh::state::MeshState;
use keymesh_wire::ids::{BlobHash, DocumentId, TenantId};
use keymesh_wire::rfc3339;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use self::holdings::Holdings;
use super::request_log::{Request, RequestFilter, RequestLog, of_nodes};
use crate::error::AdminError;
use crate::session::audit_log::placed_doors_in;
use crate::session::audit_log::slices::Slices;
use crate::session::author::with_departed;
use crate::session::clock;
use crate::session::env::{Door, Env};
use crate::session::snapshot::{DocumentReader, Snapshot, Source};
use crate::session::tenant_lookup;
use crate::text::Render;
use crate::text::format::{printable, size};
use crate::text::names::Names;
use crate::text::period::Bound;
use crate::text::table::Table;
use crate::text::time::moment;
use crate::text::view::View;

/// Maximum number of months in a report.
const MAX_MONTHS: usize = 36;

/// What tenants used.
#[derive(Debug, Serialize)]
pub struct UsageReport {
    since: WallTime,
    /// The end of the period, if it is in the past.
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<WallTime>,
    made: WallTime,
    /// True if every tenant could be read, and every node returned its whole log.
    complete: bool,
    tenants: Vec<TenantUsage>,
    /// Notes on data that may be missing.
    notes: BTreeSet<String>,
    /// True if a node's log has a broken chain.
    #[serde(skip)]
    is_broken: bool,
}

/// What a tenant used.
#[derive(Debug, Serialize)]
struct TenantUsage {
    tenant: TenantId,
    tenant_name: String,
    months: Vec<MonthlyUsage>,
}

/// What a tenant used in a month.
#[derive(Debug, Serialize)]
struct MonthlyUsage {
    /// The month in UTC, such as `2026-05`.
    month: String,
    /// Number of requests with which machines received a key.
    releases: usize,
    /// Number of requests that gateways answered for their clients.
    client_requests: usize,
    /// Number of refused requests.
    refused: usize,
    /// Number of machines that received a key, or used one for clients.
    active_machines: usize,
    /// Number of enrolled machines at the end of the month.
    machines: usize,
    /// Number of keys at the end of the month.
    keys: usize,
    /// Size of the tenant's statements and ciphertexts on each of its nodes at the end of the month.
    bytes: u64,
}

/// A month in UTC.
#[derive(Debug, PartialEq)]
struct Month {
    name: String,
    begin: WallTime,
    /// The beginning of the next month.
    end: WallTime,
}

/// Counts what the selected tenant used in the months of a period. With `own_node`, counts all tenants that this node stores.
pub fn count(
    env: &Env,
    since: Bound,
    until: Option<Bound>,
    own_node: Option<Source<'_>>,
) -> Result<UsageReport, AdminError> {
    let now = clock::best(env);
    let until = until.map(|until| until.before(now)).filter(|until| *until <= now);
    // The end is the first time that is not included.
    let last = until.map_or(now, |until| WallTime(until.0.saturating_sub(1)));
    let months = months(since.before(now), last);
    let Some(first) = months.first() else {
        return Err(AdminError::usage("no month begins between --since and --until, or --since is in the future"));
    };
    if months.len() > MAX_MONTHS {
        return Err(AdminError::usage(format!("a report covers at most {MAX_MONTHS} months"))
            .hint("choose a later --since or an earlier --until"));
    }
    let all_tenants = own_node.is_some();
    let source = own_node.map_or_else(|| Source::all_nodes(env), Ok)?;
    let mut places = source.documents()?;
    let mesh_document = DocumentId::from(source.mesh);
    let mesh = places.remove(&mesh_document).map(|doors| source.read(mesh_document, &doors)).transpose()?.flatten();
    let mesh = mesh.as_ref().and_then(|snapshot| snapshot.document.mesh());
    if !all_tenants {
        let tenant = tenant_lookup::tenant_id(env, None)?;
        places.retain(|document, _| *document == tenant.into());
        if places.is_empty() {
            return Err(
                AdminError::usage(format!("no node that answered stores {tenant}")).hint("start one of its nodes")
            );
        }
    }
    let mut report = UsageReport {
        since: first.begin,
        until,
        made: now,
        complete: true,
        tenants: Vec::new(),
        notes: BTreeSet::new(),
        is_broken: false,
    };
    for (document, doors) in places {
        match source.read(document, &doors)? {
            Some(snapshot) => report.add(env, &source, mesh, snapshot, &doors, &months)?,
            None if all_tenants => {
                report.complete = false;
                report.notes.insert(format!("this node may not read {document}, which is missing here"));
            }
            None => {
                return Err(AdminError::usage(format!("this key may not read {document}"))
                    .hint("use the key of one of its admins (--as KEYFILE)"));
            }
        }
    }
    Ok(report)
}

impl UsageReport {
    /// Counts what a tenant used.
    fn add(
        &mut self,
        env: &Env,
        source: &Source<'_>,
        mesh: Option<&MeshState>,
        snapshot: Snapshot,
        doors: &[Door],
        months: &[Month],
    ) -> Result<(), AdminError> {
        let Snapshot { document, mut reader, .. } = snapshot;
        let Some(tenant) = document.tenant() else { return Ok(()) };
        let holdings = Holdings::of(&document, tenant, &ciphertext_sizes(&mut reader)?);
        let doors = placed_doors_in(env, mesh, tenant, doors);
        let (names, place) =
            (with_departed(mesh.map(Names::of_mesh).unwrap_or_default(), env), printable(&tenant.name));
        let gather = of_nodes(env, Slices::new(env, (source.mesh, source.signer()), &doors), tenant, &names);
        let (mut used, mut nodes) = (Vec::new(), BTreeSet::new());
        for month in months {
            let mut requests = RequestCounts::default();
            let asked = RequestFilter { until: Some(month.end), ..RequestFilter::default() };
            let log = RequestLog::stream(tenant, month.begin, asked, &gather, &mut |request| {
                // A request counts in the month of its first record.
                if request.time >= month.begin {
                    requests.add(&request);
                }
                Ok(())
            })?;
            self.complete &= log.is_complete();
            self.is_broken |= log.is_broken();
            nodes.extend(log.nodes());
            self.notes.extend(log.notes(&names).into_iter().map(|note| format!("{place}: {note}")));
            if requests.uncertain > 0 {
                let (name, uncertain) = (&month.name, requests.uncertain);
                self.notes.insert(format!(
                    "{place}: {name} leaves out requests that may have been releases ({uncertain} in total)"
                ));
            }
            let (machines, keys, bytes) = holdings.at(month.end.min(self.made));
            used.push(MonthlyUsage {
                month: month.name.clone(),
                releases: requests.releases,
                client_requests: requests.client_requests,
                refused: requests.refused,
                active_machines: requests.machines.len(),
                machines,
                keys,
                bytes,
            });
        }
        let begin = months.first().map_or(self.since, |first| first.begin);
        let former =
            former_nodes::without_log(&document, tenant, &names, (begin, months.last().map(|last| last.end)), |node| {
                nodes.contains(node)
            });
        self.complete &= former.is_empty();
        self.notes.extend(former_nodes::note(&former).map(|note| format!("{place}: {note}")));
        self.tenants.push(TenantUsage { tenant: tenant.tenant, tenant_name: tenant.name.clone(), months: used });
        Ok(())
    }
}

/// Returns the months from the one that contains `since` to the one that contains `now`.
fn months(since: WallTime, now: WallTime) -> Vec<Month> {
    let first = rfc3339::format(since);
    let number = |digits: &str| digits.parse::<u64>().unwrap_or_default();
    let (mut year, mut month) = (number(&first[..4]), number(&first[5..7]));
    let mut months = Vec::new();
    while let Some(begin) = rfc3339::midnight(year, month, 1).filter(|begin| *begin <= now) {
        let name = format!("{year:04}-{month:02}");
        (year, month) = if month == 12 { (year + 1, 1) } else { (year, month + 1) };
        months.push(Month { name, begin, end: rfc3339::midnight(year, month, 1).unwrap_or(WallTime(u64::MAX)) });
    }
    months
}

/// The number of requests by result.
#[derive(Debug, Default)]
struct RequestCounts {
    releases: usize,
    client_requests: usize,
    refused: usize,
    uncertain: usize,
    machines: BTreeSet<String>,
}

impl RequestCounts {
    fn add(&mut self, request: &Request) {
        match (request.delivery, &request.client) {
            (Delivery::Released, Some(_)) => self.client_requests += 1,
            (Delivery::Released, None) => self.releases += 1,
            (Delivery::Uncertain, _) => self.uncertain += 1,
            (Delivery::Failed, _) => {}
            (Delivery::Refused, _) => self.refused += 1,
        }
        if request.delivery == Delivery::Released {
            self.machines.extend(request.instance.clone());
        }
    }
}

/// Returns the size of each ciphertext that a node stores for a document.
fn ciphertext_sizes(reader: &mut DocumentReader) -> Result<BTreeMap<BlobHash, u64>, AdminError> {
    let (mut sizes, mut after) = (BTreeMap::new(), None);
    loop {
        let page = reader.ciphertexts(after);
        let page = page.map_err(|error| AdminError::no_node_succeeded("cannot read the ciphertexts", vec![error]))?;
        sizes.extend(page.ciphertexts.iter().map(|bytes| (BlobHash::of(bytes), bytes.len() as u64)));
        // Continue only while pages make progress, so that a node cannot keep the command busy indefinitely.
        match page.next.filter(|next| after.is_none_or(|after| *next > after)) {
            Some(next) => after = Some(next),
            None => return Ok(sizes),
        }
    }
}

impl Render for UsageReport {
    fn text(&self, view: &View) -> String {
        let ids = view.ids(self.tenants.iter().map(|tenant| tenant.tenant));
        let mut lines = Vec::new();
        for TenantUsage { tenant, tenant_name, months } in &self.tenants {
            let titles = ["MONTH", "RELEASES", "FOR CLIENTS", "REFUSED", "ACTIVE", "MACHINES", "KEYS", "STORAGE"];
            let mut table = Table::new(titles);
            for month in months {
                let MonthlyUsage { releases, client_requests, refused, active_machines, machines, keys, .. } = month;
                let counts = [releases, client_requests, refused, active_machines, machines, keys];
                let counts = counts.into_iter().map(ToString::to_string);
                table.row([month.month.clone()].into_iter().chain(counts).chain([size(month.bytes)]));
            }
            lines.extend([
                format!("tenant {} ({}):", printable(tenant_name), ids.show(tenant)),
                table.text(view, "none"),
                String::new(),
            ]);
        }
        if self.tenants.is_empty() {
            lines.push("this node stores no tenants".to_owned());
        }
        lines.extend(self.notes.iter().map(|note| format!("NOTE: {note}")));
        if self.until.is_none() {
            lines.push(format!("The last month ends at {}.", moment(self.made)));
        }
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        self.is_broken
    }
}

#[cfg(test)]
mod tests;
