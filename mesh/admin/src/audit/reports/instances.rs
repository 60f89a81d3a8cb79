//! Report on the keys that instances received, and on those that gateways used for their clients.

use std::collections::BTreeMap;

use keymesh_mesh::state::TenantState;
use keymesh_wire::ids::KeyId;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::{Entries, Report, Section, Sources};
use crate::error::AdminError;
use crate::session::subject::is_full_id;
use crate::text::names::key_path;
use crate::text::table::cell;
use crate::text::time::moment;

/// Finds an instance by its full id, or by its id in the cloud's console.
pub fn find(tenant: &TenantState, text: &str) -> Result<String, AdminError> {
    let text = text.trim().to_lowercase();
    // A full id is accepted even if it never enrolled, because it may have been refused.
    if text.matches(':').count() == 2 || is_full_id(&text) {
        return Ok(text);
    }
    let end = format!(":{text}");
    let found: Vec<String> = tenant.enrolments.keys().filter(|id| id.ends_with(&end)).cloned().collect();
    match found.as_slice() {
        [one] => Ok(one.clone()),
        [] => Err(AdminError::not_found("instance", text, format!("the enrolled instances of tenant {}", tenant.name))
            .hint("see `keymesh instance list`")),
        _ => Err(AdminError::ambiguous("instance", text, found)),
    }
}

/// The keys that instances requested and received.
#[derive(Debug, Serialize)]
pub struct InstanceEntries {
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
    pub key: Option<KeyId>,
    pub key_path: String,
    pub releases: u64,
    pub refused: u64,
    pub first: WallTime,
    pub last: WallTime,
}

impl InstanceEntries {
    pub fn sections(&self) -> Vec<Section> {
        let row = |entry: &InstanceEntry, second: &str| {
            vec![
                entry.instance.clone(),
                second.to_owned(),
                entry.key_path.clone(),
                entry.releases.to_string(),
                entry.refused.to_string(),
                moment(entry.first),
                moment(entry.last),
            ]
        };
        let released = self.instances.iter().filter(|entry| entry.client.is_none());
        let used = self.instances.iter().filter_map(|entry| Some(row(entry, entry.client.as_deref()?)));
        let used: Vec<Vec<String>> = used.collect();
        let released = Section {
            title: "Keys that instances requested and received".to_owned(),
            columns: vec!["INSTANCE", "ZONE", "KEY", "RELEASES", "REFUSED", "FIRST", "LAST"],
            rows: released.map(|entry| row(entry, &entry.zone)).collect(),
            empty: "no requests for keys in this period",
        };
        let used = (!used.is_empty()).then(|| Section {
            title: "Keys that gateways used for their clients".to_owned(),
            columns: vec!["GATEWAY", "CLIENT", "KEY", "REQUESTS", "REFUSED", "FIRST", "LAST"],
            rows: used,
            empty: "none",
        });
        [released].into_iter().chain(used).collect()
    }
}

/// An instance, its zone, the client that it served as a gateway, and the key.
type Used<'r> = (&'r str, &'r str, Option<&'r str>, Option<KeyId>);

pub fn report(sources: &Sources) -> Report {
    let tenant = sources.held.tenant();
    let mut found: BTreeMap<Used<'_>, InstanceEntry> = BTreeMap::new();
    for request in &sources.ledger.requests {
        let Some(instance) = request.instance.as_deref() else { continue };
        let zone = request.zone.as_deref().unwrap_or("-");
        let client = request.client.as_deref();
        let entry = found.entry((instance, zone, client, request.key)).or_insert_with(|| InstanceEntry {
            instance: instance.to_owned(),
            zone: zone.to_owned(),
            client: client.map(str::to_owned),
            key: request.key,
            key_path: cell(request.key.map(|key| key_path(tenant, &key))),
            releases: 0,
            refused: 0,
            first: request.time,
            last: request.time,
        });
        entry.last = request.time;
        if request.released {
            entry.releases += 1;
        } else {
            entry.refused += 1;
        }
    }
    let entries = InstanceEntries { instances: found.into_values().collect() };
    Report {
        sections: entries.sections(),
        entries: Entries { instances: Some(entries), ..Entries::default() },
        ..Report::default()
    }
}
