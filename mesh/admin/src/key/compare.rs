//! Compares the keys of Kubernetes volumes with a cluster's volumes and snapshots, so that admins see which ones are still needed.
//!
//! Only gateways can read the names of secrets. So this derives a key's name from each volume of the cluster, and looks for that.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::state::tenant::Key;
use keymesh_wire::body::KeyState;
use keymesh_wire::gateway::names::key_name;
use keymesh_wire::ids::{KeyId, KeyringId};
use keymesh_wire::text;
use keymesh_wire::time::WallTime;
use keymesh_wire::volumes::{MARK, object_name, secret_path};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::index_users::is_index;
use crate::error::AdminError;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::partial_tenant::{self, PartialTenant};
use crate::text::Render;
use crate::text::format::{abridged, count, list_words, printable};
use crate::text::names::{key_path, keyring_path};
use crate::text::table::{Table, cell};
use crate::text::time::moment;
use crate::text::view::View;
use crate::text::words::state_word;
use crate::volumes::{can_write, is_key_of_volume, rule_of};

/// The largest list, which is enough for 50,000 volumes.
const FILE_BYTES: usize = 256 << 20;
const EXPECTED: &str =
    "the output of `kubectl get persistentvolumes -o json`, with volumesnapshotcontents if the cluster has them";

/// The keys of a cluster's volumes, with what needs them.
#[derive(Debug, Serialize)]
pub struct Comparison {
    issuer: Option<String>,
    keys: Vec<Entry>,
    /// The volumes and snapshots without a key, which may need the key of any other.
    without_key: Vec<String>,
    /// The listed keyrings in which no cluster creates keys any more.
    without_client: BTreeSet<String>,
    /// The number of snapshots in the list.
    snapshots: usize,
}

#[derive(Debug, Serialize)]
struct Entry {
    key: KeyId,
    path: String,
    state: KeyState,
    created: Option<WallTime>,
    /// The path of its secret, if the cluster shows it.
    secret: Option<String>,
    needed_by: Vec<String>,
}

/// A volume or snapshot that may be encrypted.
#[derive(Debug, PartialEq, Eq)]
struct User {
    title: String,
    /// Absent for a snapshot that was imported into the cluster.
    secret: Option<String>,
    is_snapshot: bool,
}

/// Compares the keys with the list in a file. `issuer` names the cluster, if the tenant has volumes in several.
pub fn with_cluster(env: &Env, file: &Path, issuer: Option<&str>) -> Result<Comparison, AdminError> {
    let list = text::read(file, FILE_BYTES).map_err(AdminError::usage)?;
    let users = users_in(&list).map_err(|problem| AdminError::content(file, EXPECTED, problem))?;
    partial_tenant::with(env, NodeSelection::All, |part| compare(env, part, &users, issuer))
}

fn compare(env: &Env, mut part: PartialTenant, users: &[User], issuer: Option<&str>) -> Result<Comparison, AdminError> {
    part.load_clients()?;
    part.warn_hidden(env, "keys");
    // A keyring keeps its keys when its client is revoked.
    part.load_keys(None)?;
    let (tenant, mut writers) = (part.tenant(), writers(part.tenant()));
    let issuer = choose(&writers, issuer)?;
    let own = issuer.as_ref().and_then(|issuer| writers.remove(issuer.as_str())).unwrap_or_default();
    let of_volumes = tenant.loaded_keys().values().filter(|key| is_listed(key)).map(|key| key.keyring);
    let unused =
        BTreeSet::from_iter(of_volumes.filter(|id| !writers.values().chain([&own]).any(|used| used.contains(id))));
    let keyrings = &own | &unused;
    let mut by_name: BTreeMap<String, Vec<&User>> = BTreeMap::new();
    for (user, secret) in users.iter().filter_map(|user| Some((user, user.secret.as_ref()?))) {
        by_name.entry(key_name(&object_name(secret))).or_default().push(user);
    }
    let (mut keys, mut matched) = (Vec::new(), BTreeSet::new());
    for (id, key) in tenant.loaded_keys().iter().filter(|(_, key)| keyrings.contains(&key.keyring)) {
        let its = Vec::from_iter(key.names.iter().filter_map(|name| by_name.get(name)).flatten());
        matched.extend(its.iter().map(|user| &user.title));
        let index = is_index(key).then(|| "all keys of its keyring".to_owned());
        keys.extend((is_listed(key) || !its.is_empty() || index.is_some()).then(|| Entry {
            key: *id,
            path: key_path(tenant, id),
            state: key.state,
            created: key.versions.first().map(|first| first.time),
            secret: its.first().and_then(|user| user.secret.clone()),
            needed_by: its.iter().map(|user| user.title.clone()).chain(index).collect(),
        }));
    }
    // Of two keys that gateways created for one volume at the same time, they deactivate one.
    let active =
        BTreeSet::from_iter(keys.iter().filter(|one| one.state == KeyState::Active).map(|one| one.path.clone()));
    keys.retain(|one| match one.state {
        KeyState::Active => !tenant.loaded_keys().get(&one.key).is_some_and(|key| is_index(key)),
        _ => !active.contains(&one.path),
    });
    keys.sort_by(|one, other| one.order().cmp(&other.order()));
    let without_key = users.iter().filter(|user| !matched.contains(&user.title)).map(|user| user.title.clone());
    let snapshots = users.iter().filter(|user| user.is_snapshot).count();
    let without_client = unused.iter().map(|keyring| keyring_path(tenant, keyring)).collect();
    Ok(Comparison { issuer, keys, without_key: without_key.collect(), without_client, snapshots })
}

fn is_listed(key: &Key) -> bool {
    key.names.iter().any(|name| is_key_of_volume(name)) && key.state != KeyState::Destroyed
}

/// The keyrings in which namespaces create keys, by their cluster's issuer.
type Writers<'t> = BTreeMap<&'t str, BTreeSet<KeyringId>>;

fn writers(tenant: &PartialState) -> Writers<'_> {
    let mut all = Writers::new();
    let clients = tenant.loaded_clients().values().flat_map(BTreeMap::values).map(|client| &client.new);
    for (client, rule) in clients.filter(|client| can_write(client)).filter_map(|one| Some((one, rule_of(one)?))) {
        all.entry(&rule.tokens.issuer).or_default().insert(client.keyring);
    }
    all
}

/// Returns the cluster's issuer, unless no cluster creates keys.
fn choose(all: &Writers<'_>, named: Option<&str>) -> Result<Option<String>, AdminError> {
    let issuers = Vec::from_iter(all.keys().map(|issuer| (*issuer).to_owned()));
    let issuer = match (named, issuers.as_slice()) {
        (_, []) => return Ok(None),
        (None, [only]) => only.as_str(),
        (Some(named), _) if all.contains_key(named) => named,
        _ => {
            let what = format!("the clients for volumes have the issuers {}", list_words(&issuers));
            return Err(AdminError::usage(what).hint("name the one of this cluster with --issuer"));
        }
    };
    if let Some((other, _)) =
        all.iter().find(|(other, keyrings)| **other != issuer && !keyrings.is_disjoint(&all[issuer]))
    {
        let what =
            format!("the cluster {other} also creates keys in the keyrings of {issuer}, and may need any of them");
        return Err(AdminError::usage(what).hint("first give its clients only the operation `read`, or revoke them"));
    }
    Ok(Some(issuer.to_owned()))
}

/// Reads the encrypted volumes in a list of `kubectl`, and the snapshots unless their volume is known to be plain.
fn users_in(list: &str) -> Result<Vec<User>, String> {
    #[derive(Deserialize)]
    struct List {
        items: Vec<Value>,
    }
    let List { items } = serde_json::from_str(list).map_err(|error| error.to_string())?;
    let (mut users, mut plain) = (Vec::new(), BTreeSet::new());
    for item in &items {
        let (spec, name) = (&item["spec"], item["metadata"]["name"].as_str().unwrap_or_default());
        let secret = |driver: &Value, id: &Value| Some(secret_path(driver.as_str()?, id.as_str()?));
        let title =
            |kind: &str, reference: &Value| match reference["namespace"].as_str().zip(reference["name"].as_str()) {
                Some((namespace, claim)) => format!("{kind} {name} ({namespace}/{claim})"),
                None => format!("{kind} {name}"),
            };
        match item["kind"].as_str() {
            Some("PersistentVolume") => {
                let secret = secret(&spec["csi"]["driver"], &spec["csi"]["volumeHandle"]);
                match spec["csi"]["fsType"].as_str().is_some_and(|kind| kind.starts_with(MARK)) {
                    true => users.push(User { title: title("volume", &spec["claimRef"]), secret, is_snapshot: false }),
                    false => plain.extend(secret),
                }
            }
            Some("VolumeSnapshotContent") => users.push(User {
                title: title("snapshot", &spec["volumeSnapshotRef"]),
                secret: secret(&spec["driver"], &spec["source"]["volumeHandle"]),
                is_snapshot: true,
            }),
            // With claims instead of volumes, every key would look unused.
            other => return Err(format!("it has an item of the kind `{}`", printable(other.unwrap_or_default()))),
        }
    }
    if !items.iter().any(|item| item["kind"] == "PersistentVolume") && !items.is_empty() {
        return Err("it has snapshots, but no volumes".to_owned());
    }
    users.retain(|user| !user.is_snapshot || user.secret.as_ref().is_none_or(|secret| !plain.contains(secret)));
    Ok(users)
}

impl Entry {
    fn order(&self) -> (bool, &[String], Option<WallTime>) {
        (self.needed_by.is_empty(), &self.needed_by, self.created)
    }

    fn is_missed(&self) -> bool {
        self.state != KeyState::Active && !self.needed_by.is_empty()
    }
}

impl Render for Comparison {
    fn text(&self, view: &View) -> String {
        let mut table = Table::new(["KEY", "STATE", "CREATED", "NEEDED BY"]);
        for Entry { path, state, created, needed_by, .. } in &self.keys {
            let users = if needed_by.is_empty() { "nothing in the list".to_owned() } else { abridged(needed_by) };
            table.row([path.clone(), state_word(*state).to_owned(), cell(created.map(moment)), users]);
        }
        let mut lines = vec![table.text(view, "the cluster has no keys of volumes yet")];
        let missed = self.keys.iter().filter(|key| key.is_missed());
        lines.extend(
            missed.map(|key| format!("PROBLEM: {0} is needed, but not active; see `keymesh key show {0}`", key.path)),
        );
        if !self.without_key.is_empty() {
            lines.push(printable(&format!(
                "NOTE: these have no key yet, so they are new, plain, or copies that need their source's key: {}",
                abridged(&self.without_key)
            )));
        }
        if !self.without_client.is_empty() {
            let keyrings = abridged(&Vec::from_iter(self.without_client.iter().cloned()));
            lines.push(format!("NOTE: these keyrings have no client for a namespace's own volumes, and may be another cluster's: {keyrings}"));
        }
        let unmatched = self.keys.iter().filter(|key| key.needed_by.is_empty()).count();
        if unmatched > 0 {
            let snapshots = if self.snapshots == 0 { "The list has no snapshots of them. " } else { "" };
            lines.push(format!(
                "NOTE: the list matches no volume to {}. {snapshots}Disks, snapshots and backups that Kubernetes does not list may \
                 still need them. To destroy one: keymesh key destroy KEY",
                count(unmatched, "key")
            ));
        }
        lines.join("\n")
    }

    fn is_bad(&self) -> bool {
        self.keys.iter().any(Entry::is_missed)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_snapshots_of_plain_volumes_are_left_out() {
        let volume = |id: &str, kind: &str| {
            let spec = json!({ "csi": { "driver": "d", "volumeHandle": id, "fsType": kind } });
            json!({ "kind": "PersistentVolume", "metadata": { "name": id }, "spec": spec })
        };
        let snapshot = |name: &str, source: Value| {
            let spec =
                json!({ "driver": "d", "source": source, "volumeSnapshotRef": { "namespace": "shop", "name": "s" } });
            json!({ "kind": "VolumeSnapshotContent", "metadata": { "name": name }, "spec": spec })
        };
        let items = [
            snapshot("of-plain", json!({ "volumeHandle": "b" })),
            snapshot("of-deleted", json!({ "volumeHandle": "c/1" })),
            snapshot("imported", json!({ "snapshotHandle": "x" })),
            volume("a", "keymesh-xfs"),
            volume("b", "ext4"),
        ];
        let users = users_in(&json!({ "items": items }).to_string()).expect("a list");
        assert_eq!(
            Vec::from_iter(users.iter().map(|user| (&*user.title, user.secret.as_deref()))),
            [
                ("snapshot of-deleted (shop/s)", Some("d/c%2F1")),
                ("snapshot imported (shop/s)", None),
                ("volume a", Some("d/a"))
            ]
        );
        for wrong in
            [json!({ "items": [{ "kind": "PersistentVolumeClaim" }] }), json!({ "items": items[..1] }), json!({})]
        {
            assert!(users_in(&wrong.to_string()).is_err(), "{wrong}");
        }
    }
}
