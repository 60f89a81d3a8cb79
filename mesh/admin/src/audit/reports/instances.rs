//! Report on the keys that instances received, and on those that gateways used for their clients.

use std::collections::BTreeMap;

use keymesh_advisor::fleets::former_members;
use keymesh_advisor::requests::Delivery;
use keymesh_mesh::state::TenantState;
use keymesh_wire::ids::KeyId;
use keymesh_wire::time::WallTime;
use keymesh_wire::volumes::Pod;
use serde::Serialize;

use super::{Entries, Report, Section, Sources};
use crate::error::AdminError;
use crate::session::subject::is_full_id;
use crate::text::names::key_path;
use crate::text::table::cell;
use crate::text::time::moment;

/// The notes on the columns that appear only if they are needed.
const FAILED: &str =
    "FAILED counts requests for which too few custodians sent their parts, for example during an outage";
const UNCERTAIN: &str = "UNCERTAIN counts requests that may have been releases: some custodians sent their parts, and \
                         the logs of others are missing, or the custodians changed";

/// Finds an instance by its full id, or by its id in the cloud's console.
pub fn find(tenant: &TenantState, text: &str) -> Result<String, AdminError> {
    let text = text.trim().to_lowercase();
    // A full id is accepted even if it never enrolled, because it may have been refused.
    if text.matches(':').count() == 2 || is_full_id(&text) {
        return Ok(text);
    }
    let end = format!(":{text}");
    let found: Vec<String> = tenant
        .enrolments
        .keys()
        .filter(|id| id.ends_with(&end))
        .cloned()
        .chain(former_members(tenant, &text).into_keys())
        .collect();
    match found.as_slice() {
        [one] => Ok(one.clone()),
        [] => Err(AdminError::not_found("instance", text, format!("the enrolled instances of tenant {}", tenant.name))
            .hint("see `keymesh instance list`")),
        _ => Err(AdminError::ambiguous("instance", text, found)),
    }
}

/// The keys that instances requested and received.
#[derive(Debug, Serialize)]
pub(crate) struct InstanceEntries {
    pub instances: Vec<InstanceEntry>,
}

/// One instance's requests for one key; for a gateway, those of one client.
#[derive(Debug, Serialize)]
pub struct InstanceEntry {
    pub instance: String,
    pub zone: String,
    /// The client for which a gateway requested the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// The pod for whose volume the client requested it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<Pod>,
    pub key: Option<KeyId>,
    pub key_path: String,
    pub releases: u64,
    pub refused: u64,
    /// Number of requests for which too few custodians sent their parts.
    pub failed: u64,
    /// Number of requests that may have been releases.
    pub uncertain: u64,
    pub first: WallTime,
    pub last: WallTime,
}

impl InstanceEntries {
    /// Returns whether some requests failed, and whether some are uncertain.
    fn has_others(&self) -> [bool; 2] {
        let entries = || self.instances.iter();
        [entries().any(|entry| entry.failed > 0), entries().any(|entry| entry.uncertain > 0)]
    }

    /// Returns the values for failed and for uncertain requests, as far as there are such requests.
    fn for_others<T>(shown: [bool; 2], values: [T; 2]) -> impl Iterator<Item = T> {
        values.into_iter().zip(shown).filter_map(|(value, is_shown)| is_shown.then_some(value))
    }

    pub fn notes(&self) -> Vec<String> {
        Self::for_others(self.has_others(), [FAILED, UNCERTAIN]).map(str::to_owned).collect()
    }

    pub fn sections(&self) -> Vec<Section> {
        let shown = self.has_others();
        let columns = |first: [&'static str; 5]| -> Vec<&'static str> {
            first.into_iter().chain(Self::for_others(shown, ["FAILED", "UNCERTAIN"])).chain(["FIRST", "LAST"]).collect()
        };
        let row = |entry: &InstanceEntry, second: &str| -> Vec<String> {
            let others = Self::for_others(shown, [entry.failed, entry.uncertain]);
            let counts = [entry.releases, entry.refused].into_iter().chain(others).map(|count| count.to_string());
            let names = [entry.instance.clone(), second.to_owned(), entry.key_path.clone()];
            names.into_iter().chain(counts).chain([moment(entry.first), moment(entry.last)]).collect()
        };
        let released = self.instances.iter().filter(|entry| entry.client.is_none());
        let used = self.instances.iter().filter(|entry| entry.pod.is_none());
        let used = used.filter_map(|entry| Some(row(entry, entry.client.as_deref()?)));
        let used: Vec<Vec<String>> = used.collect();
        let released = Section {
            title: "Keys that instances requested and received".to_owned(),
            columns: columns(["INSTANCE", "ZONE", "KEY", "RELEASES", "REFUSED"]),
            rows: released.map(|entry| row(entry, &entry.zone)).collect(),
            empty: "no requests for keys in this period",
        };
        let used = (!used.is_empty()).then(|| Section {
            title: "Keys that gateways used for their clients".to_owned(),
            columns: columns(["GATEWAY", "CLIENT", "KEY", "REQUESTS", "REFUSED"]),
            rows: used,
            empty: "none",
        });
        let of_pod = |entry: &InstanceEntry| {
            let pod = entry.pod.as_ref()?;
            let mut cells = row(entry, &cell(pod.node.as_ref()));
            cells[0] = pod.to_string();
            Some(cells.into_iter().chain([entry.instance.clone()]).collect())
        };
        let opened: Vec<Vec<String>> = self.instances.iter().filter_map(of_pod).collect();
        let opened = (!opened.is_empty()).then(|| Section {
            title: "Keys that pods requested for their volumes".to_owned(),
            columns: [columns(["POD", "NODE", "KEY", "REQUESTS", "REFUSED"]), vec!["GATEWAY"]].concat(),
            rows: opened,
            empty: "none",
        });
        [released].into_iter().chain(used).chain(opened).collect()
    }
}

/// An instance, its zone, the client that it served as a gateway, that client's pod, and the key.
type Used<'r> = (&'r str, &'r str, Option<&'r str>, Option<&'r Pod>, Option<KeyId>);

pub fn report(sources: &Sources) -> Report {
    let tenant = sources.held.tenant();
    let mut found: BTreeMap<Used<'_>, InstanceEntry> = BTreeMap::new();
    for (request, total) in sources.totals.groups() {
        let Some(instance) = request.instance.as_deref() else { continue };
        let zone = request.zone.as_deref().unwrap_or("-");
        let (client, pod) = (request.client.as_deref(), request.pod.as_deref());
        let entry = found.entry((instance, zone, client, pod, request.key)).or_insert_with(|| InstanceEntry {
            instance: instance.to_owned(),
            zone: zone.to_owned(),
            client: client.map(str::to_owned),
            pod: pod.cloned(),
            key: request.key,
            key_path: cell(request.key.map(|key| key_path(tenant, &key))),
            releases: 0,
            refused: 0,
            failed: 0,
            uncertain: 0,
            first: total.first,
            last: total.last,
        });
        (entry.first, entry.last) = (entry.first.min(total.first), total.last);
        match request.delivery {
            Delivery::Released => entry.releases += total.count,
            Delivery::Uncertain => entry.uncertain += total.count,
            Delivery::Failed => entry.failed += total.count,
            Delivery::Refused => entry.refused += total.count,
        }
    }
    let entries = InstanceEntries { instances: found.into_values().collect() };
    Report {
        sections: entries.sections(),
        notes: entries.notes(),
        entries: Entries { instances: Some(entries), ..Entries::default() },
        ..Report::default()
    }
}
