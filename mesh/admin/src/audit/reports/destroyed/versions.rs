//! The versions that admins have ended, in the report on destroyed keys.

use std::collections::BTreeMap;

use keymesh_wire::body::{Body, Ending};
use keymesh_wire::ids::{KeyId, PrincipalId, StatementId, VersionId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::super::changes::Endorsement;
use super::super::{Section, Sources};
use crate::report::outcome::StatementStatus;
use crate::session::change_set::status_of;
use crate::text::names::key_path;
use crate::text::table::list_cell;
use crate::text::time::moment;

/// The difference from a destroyed key.
pub(super) const LIMITS: &str = "nodes refuse an ended version, but its root could open it until the custodians have erased that; \
                                 see `keymesh root replace --status`";

/// A version that has ended, or will end.
#[derive(Debug, Serialize)]
pub(crate) struct EndedVersion {
    key: KeyId,
    key_path: String,
    version: VersionId,
    /// The statement that ordered the end.
    statement: StatementId,
    ended_by: PrincipalId,
    ended_by_name: String,
    /// The time of signing, by the author's clock.
    time: WallTime,
    endorsed_by: Vec<Endorsement>,
    /// The earliest time of its end, while admins can still cancel that.
    ends_after: Option<WallTime>,
}

/// Returns the versions whose end was last ordered in the report's period. Leaves out those that a request has saved.
pub(super) fn of(sources: &Sources, mut endorsed: BTreeMap<StatementId, Vec<Endorsement>>) -> Vec<EndedVersion> {
    let (document, tenant) = (&sources.held.document, sources.held.tenant());
    let ended = document.graph().entries().iter().filter_map(|entry| {
        let (id, author) = (entry.statement.id(), entry.statement.author());
        let Body::EndVersion(end) = entry.statement.body()? else { return None };
        let version = tenant.keys.get(&end.key)?.versions.iter().find(|one| one.wrapped.version == end.version)?;
        let ends_after = match version.ending.filter(|_| status_of(document, &id) == StatementStatus::Effective)? {
            Ending::Stopped => return None,
            Ending::After(after) => Some(after),
            Ending::Final => None,
        };
        let by = endorsed.remove(&id).unwrap_or_default();
        let ended = EndedVersion {
            key: end.key,
            key_path: key_path(tenant, &end.key),
            version: end.version,
            statement: id,
            ended_by: author,
            ended_by_name: sources.names.name(&author),
            time: entry.statement.time(),
            endorsed_by: by.into_iter().filter(|endorsement| endorsement.person != author).collect(),
            ends_after,
        };
        Some(((end.key, end.version), ended))
    });
    let mut ended = Vec::from_iter(BTreeMap::from_iter(ended).into_values().filter(|one| sources.covers(one.time)));
    ended.sort_by_key(|one| (one.time, one.key));
    ended
}

/// Returns the table of these versions, unless there are none.
pub(super) fn section(versions: &[EndedVersion]) -> Option<Section> {
    let row = |one: &EndedVersion| {
        let endorsers = Vec::from_iter(one.endorsed_by.iter().map(|by| by.name.clone()));
        vec![
            one.key_path.clone(),
            one.version.to_string(),
            moment(one.time),
            one.ended_by_name.clone(),
            list_cell(&endorsers),
            one.ends_after.map_or_else(|| "ended".to_owned(), |after| format!("earliest end: {}", moment(after))),
        ]
    };
    (!versions.is_empty()).then(|| Section {
        title: "Ended versions; times are as signed".to_owned(),
        columns: vec!["KEY", "VERSION", "ORDERED", "BY", "ENDORSED BY", "STATE"],
        rows: versions.iter().map(row).collect(),
        empty: "",
    })
}
