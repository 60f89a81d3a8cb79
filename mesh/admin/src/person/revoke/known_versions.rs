//! The versions that a person could have known, with the machines that still use them. A rotation changes no volume, and
//! `volume rotate` changes only its key slots.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::open_work::exposed_volumes::{Period, Volumes};
use keymesh_advisor::requests::Delivery;
use keymesh_mesh::state::tenant::{Key, KeyVersion};
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, KeyState, key_id};
use keymesh_wire::ids::{KeyId, VersionId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::audit::reports::request_log::{Request, RequestFilter, RequestLog};
use crate::person::known_keys::KnownKey;
use crate::session::audit_log::placed_doors;
use crate::session::env::{Door, Env};
use crate::text::format::{abridged, count};
use crate::text::ids::short;
use crate::text::names::Names;

/// Number of keys up to which the releases of each are read separately.
const FEW_KEYS: usize = 16;
/// Number of versions that the text names.
const MAX_LINES: usize = 20;

/// A version that a person could have known.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct KnownVersion {
    pub key: KeyId,
    pub path: String,
    pub version: VersionId,
    /// The machines with access that still use it: they got no later version, or have a volume whose header is from its time.
    pub machines: Vec<String>,
    /// The other machines with access that got it. Nothing shows whether they have encrypted all their data again.
    pub earlier_machines: Vec<String>,
    /// The machines with a volume whose data has been under one key since this version opened it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exposed_volumes: Vec<String>,
    /// The machines in the first two lists that are gateways of the keyring, and have no known volume with the key.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<String>,
    /// True if machines may have read the key, and nothing shows that it opens a volume.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_for_services: bool,
}

impl KnownVersion {
    /// Returns true if a machine is known to depend on this version, or on a key that it reveals.
    pub fn is_in_use(&self) -> bool {
        !self.machines.is_empty() || !self.exposed_volumes.is_empty()
    }
}

/// Returns the versions of these keys that can still be released, with notes on logs that could not be read completely.
pub fn read(
    env: &Env,
    (document, tenant): (&Document, &TenantState),
    doors: &[Door],
    known: &[KnownKey],
    names: &Names,
) -> (Vec<KnownVersion>, Vec<String>) {
    let known: Vec<&KnownKey> = known.iter().filter(|known| known.state < KeyState::Deactivated).collect();
    let keys = if known.len() > FEW_KEYS { vec![None] } else { known.iter().map(|known| Some(known.key)).collect() };
    let (doors, mut releases, mut notes) = (placed_doors(env, tenant, doors), Vec::new(), Vec::new());
    for key in keys {
        let filter = RequestFilter { key, ..RequestFilter::default() };
        match RequestLog::read(env, &doors, tenant, names, WallTime(0), filter) {
            Ok(log) => {
                releases.extend(log.allowed().filter(|request| request.delivery != Delivery::Failed).cloned());
                notes.extend(log.notes(names));
            }
            Err(error) => notes.push(format!("could not read which machines use the keys: {error}")),
        }
    }
    notes.sort();
    notes.dedup();
    (in_use((document, tenant), known, releases, &notes), notes)
}

/// Finds the machines that use each version. `gaps` describes the releases that may be missing.
fn in_use(
    (document, tenant): (&Document, &TenantState),
    known: Vec<&KnownKey>,
    releases: Vec<Request>,
    gaps: &[String],
) -> Vec<KnownVersion> {
    let restored = restored_keys(document, tenant);
    let has_access = |instance: &String| {
        let enrolment = tenant.enrolment(instance);
        let mut claims = enrolment.iter().flat_map(|enrolment| &enrolment.claims);
        claims.any(|claim| tenant.denial_of(&claim.agent, instance).is_none())
    };
    let mut by_key: BTreeMap<Option<KeyId>, Vec<Request>> = BTreeMap::new();
    for release in releases {
        by_key.entry(release.key).or_default().push(release);
    }
    let of_key = |known: &KnownKey| {
        let Some(key) = tenant.keys.get(&known.key) else { return Vec::new() };
        let used =
            |release: &Request| Some((release.instance.clone()?, version_at(key, release.version, release.time)?));
        let all = by_key.get(&Some(known.key)).into_iter().flatten();
        let releases = all.clone().filter(|release| release.instance.as_ref().is_some_and(has_access));
        // The disk of a revoked machine may have moved to the key's present owner.
        let keeper = |instance: String| {
            [instance].into_iter().chain(key.owner.as_deref().map(|owner| owner.instance.clone())).find(has_access)
        };
        let got: Vec<Use<'_>> = releases.clone().filter_map(used).collect();
        let certain = releases.clone().filter(|release| release.delivery == Delivery::Released).filter_map(used);
        let records = tenant.header_copies.iter().filter(|((of, _), _)| *of == known.key).filter_map(|(_, copy)| {
            let present = tenant.enrolments_of(&copy.change.agent).next().map(|(instance, _)| instance.to_owned());
            let instance =
                present.or_else(|| Some(tenant.former_claim_of(&copy.change.agent)?.facts.instance.clone()))?;
            Some((keeper(instance)?, copy))
        });
        let copies = records.clone().filter(|(_, record)| record.change.ciphertext.is_some());
        let volumes = copies.filter_map(|(instance, copy)| Some((instance, version_at(key, None, copy.change.time)?)));
        let is_read = releases.clone().any(|release| release.client.is_none());
        let mut by_machine: BTreeMap<String, Volumes> = BTreeMap::new();
        records.for_each(|(instance, record)| by_machine.entry(instance).or_default().records.push((&**record).into()));
        for instance in releases.filter(|release| release.has_receipt).filter_map(|release| release.instance.clone()) {
            by_machine.entry(instance).or_default().has_receipts = true;
        }
        let lacks_records = !gaps.is_empty() || restored.contains(&known.key);
        let may_be_read = lacks_records && !tenant.gateways.contains_key(&key.keyring);
        let is_for_services = by_machine.is_empty() && (is_read || may_be_read);
        let released: BTreeSet<_> = all
            .filter_map(used)
            .filter_map(|(machine, version)| Some((keeper(machine)?, version.wrapped.version)))
            .collect();
        let exposed = |id: VersionId| {
            let Some(period) = Period::of(key, id) else { return Vec::new() };
            let is_exposed = |(machine, volumes): &(&String, &Volumes)| {
                volumes.are_exposed_by(period, released.contains(&((*machine).clone(), id)))
            };
            by_machine.iter().filter(is_exposed).map(|(machine, _)| machine.clone()).collect()
        };
        let agents = tenant.gateways.get(&key.keyring).into_iter().flatten();
        let gateways = agents.flat_map(|agent| tenant.enrolments_of(agent)).map(|(instance, _)| instance.to_owned());
        let versions =
            with_machines(known, &got, &certain.collect::<Vec<_>>(), &volumes.collect::<Vec<_>>(), &gateways.collect());
        let complete =
            |one: KnownVersion| KnownVersion { exposed_volumes: exposed(one.version), is_for_services, ..one };
        versions.into_iter().map(complete).collect()
    };
    known.into_iter().flat_map(of_key).collect()
}

/// Returns the keys from before the last restore. The logs of their releases were lost with the earlier nodes.
fn restored_keys(document: &Document, tenant: &TenantState) -> BTreeSet<KeyId> {
    let graph = document.graph();
    let Some(restore) = tenant.last_restore.and_then(|id| graph.index(&id)) else { return BTreeSet::new() };
    let earlier = graph.entries().iter().enumerate().filter(|(index, _)| !graph.precedes(restore, *index));
    let created = earlier.filter_map(|(_, entry)| match entry.statement.body()? {
        Body::CreateKey(new) => Some(key_id(&document.id(), &entry.statement.author(), &new.nonce)),
        Body::VoteKey(vote) => Some(vote.key),
        _ => None,
    });
    created.collect()
}

/// A machine, and a version that it got.
type Use<'k> = (String, &'k KeyVersion);

/// Returns the `named` version, or else the newest one at a time.
fn version_at(key: &Key, named: Option<VersionId>, time: WallTime) -> Option<&KeyVersion> {
    let fits = |version: &&KeyVersion| named.map_or(version.time <= time, |id| id == version.wrapped.version);
    key.versions.iter().filter(fits).max_by_key(|version| version.time)
}

/// Adds the machines to each version. They may have `got` some versions, and have left one only if a later one is `certain`.
fn with_machines(
    known: &KnownKey,
    got: &[Use<'_>],
    certain: &[Use<'_>],
    volumes: &[Use<'_>],
    gateways: &BTreeSet<String>,
) -> Vec<KnownVersion> {
    let mut latest: BTreeMap<&String, WallTime> = BTreeMap::new();
    for (machine, version) in certain {
        let time = latest.entry(machine).or_default();
        *time = version.time.max(*time);
    }
    let with_machines = |id: &VersionId| {
        let is_it = |(_, version): &&Use<'_>| version.wrapped.version == *id;
        let is_last = |(machine, version): &&Use<'_>| latest.get(machine).is_none_or(|time| *time <= version.time);
        let last = got.iter().filter(is_it).filter(is_last);
        let machines: BTreeSet<&String> =
            last.chain(volumes.iter().filter(is_it)).map(|(machine, _)| machine).collect();
        let all: BTreeSet<&String> = got.iter().filter(is_it).map(|(machine, _)| machine).collect();
        let has_no_volume =
            |gateway: &&String| all.contains(gateway) && volumes.iter().all(|(machine, _)| machine != *gateway);
        KnownVersion {
            gateways: gateways.iter().filter(has_no_volume).cloned().collect(),
            key: known.key,
            path: known.path.clone(),
            version: *id,
            exposed_volumes: Vec::new(),
            is_for_services: false,
            earlier_machines: all.difference(&machines).copied().cloned().collect(),
            machines: machines.into_iter().cloned().collect(),
        }
    };
    known.versions.iter().map(with_machines).collect()
}

/// Returns true if gateways got some of these versions, and no other machine got any.
pub(crate) fn are_only_at_gateways(versions: &[KnownVersion]) -> bool {
    versions.iter().any(|known| !known.gateways.is_empty())
        && versions.iter().all(|known| known.gateways.len() == known.machines.len() + known.earlier_machines.len())
}

/// Lists the versions, first those that machines use.
pub fn describe(versions: &[KnownVersion], name: &str) -> Vec<String> {
    let mut sorted: Vec<&KnownVersion> = versions.iter().collect();
    sorted.sort_by_key(|known| (!known.is_in_use(), &known.path));
    let line = |known: &&KnownVersion| {
        let mut line = format!("{name} could have known {} of {}", short(&known.version), known.path);
        let unexposed =
            |all: &[String]| Vec::from_iter(all.iter().filter(|one| !known.exposed_volumes.contains(one)).cloned());
        let (gateways, others): (Vec<String>, Vec<String>) =
            unexposed(&known.machines).into_iter().partition(|machine| known.gateways.contains(machine));
        if !known.exposed_volumes.is_empty() {
            line += &format!(
                "; it reveals the data's key on {}: keymesh-agent volume reencrypt; if that volume is gone, destroy the key once \
                 nothing else needs it",
                abridged(&known.exposed_volumes)
            );
        }
        if !others.is_empty() {
            let command = if known.is_for_services { "key switch" } else { "volume reencrypt" };
            line += &format!("; still in use on {}: keymesh-agent {command}", abridged(&others));
        }
        if !gateways.is_empty() {
            line += &format!("; clients of {} still use it, so let them encrypt their data again", abridged(&gateways));
        }
        let earlier = unexposed(&known.earlier_machines);
        if !earlier.is_empty() {
            line += &format!(
                "; also released to {}, so check what it protects there, because a rotation does not encrypt data again",
                abridged(&earlier)
            );
        }
        line
    };
    let more = sorted.len().checked_sub(MAX_LINES).filter(|more| *more > 0);
    let more = more.map(|more| format!("--json lists {}", count(more, "other version")));
    sorted.iter().take(MAX_LINES).map(line).chain(more).collect()
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::Restore;

    use super::*;
    use crate::testing::document::{TestDocument, key_of, version};

    #[test]
    fn services_may_read_the_keys_from_before_a_restore_and_no_later_ones() {
        let mut tenant = TestDocument::tenant(2);
        let keyring = tenant.keyring();
        let old = tenant.key("ann", keyring, "old");
        tenant.make_block();
        let for_services = |tenant: &TestDocument, key, gaps: &[String]| {
            let version = tenant.state().keys[&key].versions[0].wrapped.version;
            let (path, state, because) = (String::new(), KeyState::Active, BTreeSet::new());
            let known = KnownKey { key, path, state, version, is_newest: true, because, versions: vec![version] };
            in_use((&tenant.document, tenant.state()), vec![&known], Vec::new(), gaps)[0].is_for_services
        };
        assert!(!for_services(&tenant, old, &[]));
        let (block, nodes) =
            (tenant.document.blocks().last().expect("a block").proposal, vec![key_of("n1").principal()]);
        let restore = tenant.sign("ann", &Body::Restore(Restore { block, nodes, heads: None }));
        tenant.sign("bob", &Body::Endorse(restore));
        tenant.make_block();
        let new = tenant.key("ann", keyring, "new");
        assert_eq!([old, new].map(|key| for_services(&tenant, key, &[])), [true, false]);
        assert!(for_services(&tenant, new, &["n1 did not answer".to_owned()]));
    }

    #[test]
    fn a_gateway_gets_no_advice_about_volumes() {
        let used_by = |machines: &[&str]| {
            [KnownVersion {
                key: KeyId::from_bytes([1; 32]),
                path: "pay/vault/transit".into(),
                version: version(1).version,
                machines: machines.iter().map(ToString::to_string).collect(),
                earlier_machines: Vec::new(),
                exposed_volumes: Vec::new(),
                gateways: vec!["gw".into()],
                is_for_services: false,
            }]
        };
        let (gateway, both) = (used_by(&["gw"]), used_by(&["db", "gw"]));
        assert!(are_only_at_gateways(&gateway) && !are_only_at_gateways(&both));
        assert!(!describe(&gateway, "bob")[0].contains("volume"));
        assert!(describe(&both, "bob")[0].contains("on db: keymesh-agent volume reencrypt; clients of gw"));
    }
}
