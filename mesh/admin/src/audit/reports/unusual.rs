//! Report on releases outside the usual zones of their keys, and on refused requests.
//!
//! The usual zones of a key are the one where it was first released, those where it was released in the preceding
//! month, and those where it has been released for a week. The report therefore shows a copied disk that is opened
//! elsewhere. A service that moves is listed for a week.

use std::collections::BTreeMap;

use keymesh_advisor::requests::Delivery;
use keymesh_wire::ids::KeyId;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use super::request_log::Request;
use super::{Entries, Report, Section, Sources};
use crate::text::names::key_path;
use crate::text::table::cell;
use crate::text::time::moment;

/// Length of the preceding period that determines the usual zones.
pub const HISTORY: Millis = Millis::seconds(30 * 24 * 3600);
/// Time after which a new zone counts as usual.
const USUAL_AFTER: Millis = Millis::seconds(7 * 24 * 3600);

/// Releases of a key to an instance in an unusual zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Odd {
    /// The number of releases; 0 if the logs show only too few parts of the key.
    pub releases: u64,
    pub first: WallTime,
    pub last: WallTime,
    /// The zones that were usual at that time.
    pub usual: Vec<String>,
}

/// Finds releases outside the usual zones, among requests that are added in the order of their times.
#[derive(Debug, Default)]
pub(crate) struct UsualZones {
    /// The first release of each key in each zone, or zero if the zone was usual from the start.
    zones: BTreeMap<KeyId, BTreeMap<String, WallTime>>,
    /// The findings by key, zone and instance.
    pub odd: BTreeMap<(KeyId, String, String), Odd>,
}

impl UsualZones {
    /// Adds a request of the preceding period.
    pub fn add_earlier(&mut self, request: &Request) {
        if let (Some(key), Some(zone), true) = (request.key, &request.zone, request.is_allowed()) {
            self.zones.entry(key).or_default().insert(zone.clone(), WallTime(0));
        }
    }

    pub fn add(&mut self, request: &Request) {
        let (Some(key), Some(zone), true) = (request.key, &request.zone, request.is_allowed()) else { return };
        let known = self.zones.entry(key).or_default();
        let begun = if known.is_empty() { WallTime(0) } else { request.time };
        let is_usual = |since: &WallTime| request.time.0.saturating_sub(since.0) >= USUAL_AFTER.0;
        if is_usual(known.entry(zone.clone()).or_insert(begun)) {
            return;
        }
        let usual = known.iter().filter(|(_, since)| is_usual(since)).map(|(zone, _)| zone.clone()).collect();
        let new = Odd { releases: 0, first: request.time, last: request.time, usual };
        let odd = self.odd.entry((key, zone.clone(), cell(request.instance.as_ref()))).or_insert(new);
        odd.releases += u64::from(request.delivery == Delivery::Released);
        odd.last = odd.last.max(request.time);
    }
}

/// Unusual releases and refused requests.
#[derive(Debug, Serialize)]
pub(crate) struct UnusualEntries {
    pub unusual_releases: Vec<UnusualRelease>,
    pub refused: Vec<RefusedRequests>,
}

/// Releases of a key to an instance in an unusual zone.
#[derive(Debug, Serialize)]
pub(crate) struct UnusualRelease {
    pub key: KeyId,
    pub key_path: String,
    pub zone: String,
    pub instance: String,
    pub releases: u64,
    pub first: WallTime,
    pub last: WallTime,
    pub usual_zones: Vec<String>,
}

/// Requests of an instance that were refused for the same reason.
#[derive(Debug, Serialize)]
pub(crate) struct RefusedRequests {
    pub instance: String,
    pub reason: String,
    pub times: u64,
    pub last: WallTime,
}

impl UnusualEntries {
    pub fn sections(&self) -> Vec<Section> {
        let unusual = |entry: &UnusualRelease| {
            vec![
                entry.key_path.clone(),
                entry.zone.clone(),
                entry.instance.clone(),
                entry.releases.to_string(),
                moment(entry.last),
                entry.usual_zones.join(", "),
            ]
        };
        let refused = |entry: &RefusedRequests| {
            vec![entry.instance.clone(), entry.times.to_string(), moment(entry.last), entry.reason.clone()]
        };
        vec![
            Section {
                title: "Releases outside the usual zones of a key".to_owned(),
                columns: vec!["KEY", "ZONE", "INSTANCE", "RELEASES", "LAST", "USUAL ZONES"],
                rows: self.unusual_releases.iter().map(unusual).collect(),
                empty: "none",
            },
            Section {
                title: "Refused requests for keys".to_owned(),
                columns: vec!["INSTANCE", "TIMES", "LAST", "REASON"],
                rows: self.refused.iter().map(refused).collect(),
                empty: "none",
            },
        ]
    }
}

pub fn report(sources: &Sources) -> Report {
    let tenant = sources.held.tenant();
    let odd = sources.totals.zones.odd.clone();
    let unusual = odd.into_iter().map(|((key, zone, instance), odd)| UnusualRelease {
        key,
        key_path: key_path(tenant, &key),
        zone,
        instance,
        releases: odd.releases,
        first: odd.first,
        last: odd.last,
        usual_zones: odd.usual,
    });
    let mut refused: BTreeMap<(&str, &str), (u64, WallTime)> = BTreeMap::new();
    for (request, total) in sources.totals.groups().filter(|(request, _)| !request.is_allowed()) {
        let who = request.instance.as_deref().unwrap_or("-");
        let (times, last) = refused.entry((who, request.reason.as_deref().unwrap_or("-"))).or_default();
        (*times, *last) = (*times + total.count, total.last);
    }
    let refused = refused.into_iter().map(|((instance, reason), (times, last))| RefusedRequests {
        instance: instance.to_owned(),
        reason: reason.to_owned(),
        times,
        last,
    });
    let entries = UnusualEntries { unusual_releases: unusual.collect(), refused: refused.collect() };
    Report {
        sections: entries.sections(),
        entries: Entries { unusual: Some(entries), ..Entries::default() },
        ..Report::default()
    }
}
