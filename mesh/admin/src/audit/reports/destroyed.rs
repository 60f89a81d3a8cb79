//! Report on destroyed keys and ended versions, as proof for auditors: who destroyed each key, and which nodes confirmed that they erased it.
//!
//! The orders and confirmations are signed statements. Copies that someone made of a disk are outside of what they prove.

mod versions;

use std::collections::BTreeMap;

use keymesh_advisor::former_nodes;
use keymesh_mesh::state::tenant::DESTROY_DELAY;
use keymesh_wire::body::{Body, KeyState};
use keymesh_wire::ids::{KeyId, PrincipalId, StatementId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use self::versions::EndedVersion;
use super::changes::{Endorsement, endorsements};
use super::{Entries, Report, Section, Sources};
use crate::report::keys::{ErasedBy, ErasureReport};
use crate::report::outcome::StatementStatus;
use crate::session::change_set::status_of;
use crate::text::format::{count, list_words};
use crate::text::names::key_path;
use crate::text::table::list_cell;
use crate::text::time::moment;

/// The limits of these confirmations.
const LIMITS: &str = "each node signs that it erased its own ciphertexts; this does not cover copies of its disk, or \
                      backups that began before the erasure. Delete those, too; `keymesh backup prune` lists the keys that \
                      continuous ones still have";

/// The destroyed keys.
#[derive(Debug, Serialize)]
pub(crate) struct DestroyedEntries {
    pub destroyed_keys: Vec<DestroyedKey>,
    /// The single versions that admins have ended, or will end.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ended_versions: Vec<EndedVersion>,
    /// Nodes that held the tenant's data before. They may have copies of the ciphertexts.
    pub former_nodes: Vec<String>,
    /// True if custodians have not erased all shares of earlier epochs yet. With backups of those, copies of ciphertexts could
    /// be opened.
    pub has_old_shares: bool,
}

/// A destroyed key.
#[derive(Debug, Serialize)]
pub(crate) struct DestroyedKey {
    pub key: KeyId,
    pub key_path: String,
    /// The statement that ordered the destruction.
    pub statement: StatementId,
    pub destroyed_by: PrincipalId,
    pub destroyed_by_name: String,
    /// The time of signing, by the author's clock.
    pub time: WallTime,
    pub endorsed_by: Vec<Endorsement>,
    /// The time after which nodes erase the ciphertexts.
    pub erase_after: Option<WallTime>,
    /// The nodes that erased it. Absent while a node may run an earlier version.
    pub erasure: Option<ErasureReport>,
}

impl DestroyedKey {
    fn is_erased(&self) -> bool {
        self.erasure.as_ref().is_some_and(|erasure| erasure.missing.is_empty())
    }

    fn row(&self) -> Vec<String> {
        let endorsers: Vec<String> = self.endorsed_by.iter().map(|one| one.name.clone()).collect();
        let confirmed: &[ErasedBy] = self.erasure.as_ref().map(|erasure| &erasure.confirmed[..]).unwrap_or_default();
        let confirmed: Vec<String> =
            confirmed.iter().map(|erased| format!("{} at {}", erased.node, moment(erased.time))).collect();
        let missing = match &self.erasure {
            Some(erasure) => list_cell(&erasure.missing),
            None => "not known".to_owned(),
        };
        vec![
            self.key_path.clone(),
            self.key.to_string(),
            moment(self.time),
            self.destroyed_by_name.clone(),
            list_cell(&endorsers),
            list_cell(&confirmed),
            missing,
        ]
    }
}

impl DestroyedEntries {
    pub fn sections(&self) -> Vec<Section> {
        let keys = Section {
            title: "Destroyed keys; times are as signed".to_owned(),
            columns: vec!["KEY", "ID", "DESTROYED", "BY", "ENDORSED BY", "ERASED BY", "NOT CONFIRMED BY"],
            rows: self.destroyed_keys.iter().map(DestroyedKey::row).collect(),
            empty: "none in this period",
        };
        [keys].into_iter().chain(versions::section(&self.ended_versions)).collect()
    }

    pub fn notes(&self, now: WallTime) -> Vec<String> {
        let ended = (!self.ended_versions.is_empty()).then(|| versions::LIMITS.to_owned());
        if self.destroyed_keys.is_empty() {
            return Vec::from_iter(ended);
        }
        let late = |key: &&DestroyedKey| {
            !key.is_erased() && key.erase_after.is_some_and(|after| after.plus(DESTROY_DELAY) < now)
        };
        let late = self.destroyed_keys.iter().filter(late).count();
        let late = (late > 0).then(|| {
            format!(
                "{} should have been erased by all nodes more than a day ago; `keymesh status` shows which nodes do not \
                 answer",
                count(late, "key")
            )
        });
        let former = (!self.former_nodes.is_empty()).then(|| {
            let nodes = list_words(&self.former_nodes);
            format!("{nodes} held the tenant's data before and may have copies of ciphertexts; erase their disks")
        });
        let shares = self.has_old_shares.then(|| {
            "custodians have not erased all shares of earlier epochs yet, with which copies of ciphertexts could be opened; \
             see `keymesh root status`"
                .to_owned()
        });
        late.into_iter().chain(former).chain(shares).chain([LIMITS.to_owned()]).chain(ended).collect()
    }
}

pub fn report(sources: &Sources) -> Report {
    let (document, tenant, names) = (&sources.held.document, sources.held.tenant(), &sources.names);
    let mut endorsed = endorsements(document, names);
    let mut destroyed: BTreeMap<KeyId, DestroyedKey> = BTreeMap::new();
    for statement in document.graph().entries().iter().map(|entry| &entry.statement) {
        let Some(Body::SetKeyState(change)) = statement.body() else { continue };
        let key = tenant.keys.get(&change.key).filter(|key| key.state == KeyState::Destroyed);
        let (id, author) = (statement.id(), statement.author());
        let Some(key) = key.filter(|_| change.state == KeyState::Destroyed) else { continue };
        if status_of(document, &id) != StatementStatus::Effective {
            continue;
        }
        let by = endorsed.remove(&id).unwrap_or_default();
        let entry = DestroyedKey {
            key: change.key,
            key_path: key_path(tenant, &change.key),
            statement: id,
            destroyed_by: author,
            destroyed_by_name: names.name(&author),
            time: statement.time(),
            endorsed_by: by.into_iter().filter(|endorsement| endorsement.person != author).collect(),
            erase_after: key.erase_after,
            erasure: ErasureReport::of(tenant, &change.key, names),
        };
        // An earlier order was cancelled.
        destroyed.insert(change.key, entry);
    }
    let mut destroyed_keys: Vec<DestroyedKey> = destroyed.into_values().collect();
    destroyed_keys.retain(|key| sources.covers(key.time));
    destroyed_keys.sort_by_key(|key| (key.time, key.key));
    let mut committees = tenant.live_roots().flat_map(|root| &root.committees);
    let entries = DestroyedEntries {
        destroyed_keys,
        ended_versions: versions::of(sources, endorsed),
        former_nodes: names.sorted(former_nodes::of(document, tenant).keys()),
        has_old_shares: committees.any(|committee| !committee.past.is_empty()),
    };
    Report {
        sections: entries.sections(),
        notes: entries.notes(sources.now),
        entries: Entries { destroyed: Some(entries), ..Entries::default() },
        ..Report::default()
    }
}
