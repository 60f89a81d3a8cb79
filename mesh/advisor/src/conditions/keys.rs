//! Conditions of a tenant's keys, gateway clients and certificates. There can be millions, so nodes check these less
//! often.

use std::collections::BTreeMap;

use keymesh_mesh::evidence::tdx::Exception;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::{Client, WARNING_PERIOD};
use keymesh_wire::body::Scope;
use keymesh_wire::ids::{BlobHash, KeyId};
use keymesh_wire::printable::count;
use keymesh_wire::rfc3339;
use keymesh_wire::time::{Millis, WallTime};

use super::tenant::some_of;
use crate::expiry::{Certificates, Stage};
use crate::paths::{key_path, scope_path};
use crate::situation::{Surroundings, is_lost};

/// A quota is nearly reached if more than nine tenths of it are used.
const QUOTA_TENTHS: u64 = 9;
/// Time after which a block that is due counts as late.
const LATE_BLOCK: Millis = Millis::seconds(600);

pub(super) fn ended_certificates(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    certificates(tenant, around.now, Stage::Ended)
}

pub(super) fn ending_certificates(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    certificates(tenant, around.now, Stage::EndsSoon)
}

/// Describes the certificates without a successor that are at this stage.
fn certificates(tenant: &TenantState, now: WallTime, at: Stage) -> Option<String> {
    let ending = Certificates::default().ending(&tenant.evidence_roots, now);
    let describe = |hash: &BlobHash| {
        if let Some(exception) = tenant.evidence_roots.get(hash).and_then(|(_, root)| Exception::from_trusted(root)) {
            return format!(
                "{}…, the exception for {}, which enrolled machines need, too",
                hash.short(),
                exception.platform
            );
        }
        let kind = tenant.evidence_roots.get(hash).map(|(kind, _)| kind.to_string()).unwrap_or_default();
        format!("{}… for {kind}", hash.short())
    };
    some_of(ending.iter().filter(|(_, stage)| *stage == at).map(|(hash, _)| describe(hash)).collect())
}

pub(super) fn old(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    aging(tenant, |due| due <= around.now, around.now, "since")
}

pub(super) fn aging_soon(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    aging(tenant, |due| due > around.now, around.now, "at")
}

fn aging(tenant: &TenantState, is_meant: impl Fn(WallTime) -> bool, now: WallTime, word: &str) -> Option<String> {
    let aging: Vec<(KeyId, WallTime)> = tenant.aging(now).into_iter().filter(|(_, due)| is_meant(*due)).collect();
    let (first, due) = aging.iter().min_by_key(|(_, due)| *due)?;
    let (keys, first) = (count(aging.len(), "key"), key_path(tenant, first));
    Some(format!("{keys}, {first} first, {word} {}", rfc3339::format(*due)))
}

pub(super) fn delayed_erasure(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let due = tenant.next_erasure_block().filter(|due| due.plus(LATE_BLOCK) < around.now)?;
    Some(format!("it has waited for a block since {}", rfc3339::format(due)))
}

pub(super) fn expiring(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let expiring = || tenant.expiring(around.now, around.now.plus(WARNING_PERIOD));
    let ((keyring, key), end) = expiring().min_by_key(|(_, end)| *end)?;
    let first = key.map_or_else(|| scope_path(tenant, &Scope::Keyring(keyring)), |key| key_path(tenant, &key));
    Some(format!("{} in all, {first} first, at {}", expiring().count(), rfc3339::format(end)))
}

/// Keys that people may know who opened a replaced root.
pub(super) fn exposed(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    let keyring = |key: &KeyId| tenant.keyrings.get(&tenant.keys.get(key)?.keyring);
    // A lost root gets no new versions.
    let exposed = tenant.exposed_keys().filter_map(keyring).filter(|keyring| !is_lost(tenant, &keyring.root)).count();
    (exposed > 0).then(|| count(exposed, "key"))
}

pub(super) fn uncopied_generations(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let is_halted = tenant.halts.values().any(|halt| halt.is_active(around.now));
    let waiting = if is_halted { "; copies of halted keys wait until the halt is lifted" } else { "" };
    let keyrings = tenant.keyrings.values().filter(|keyring| !is_lost(tenant, &keyring.root));
    let roots = keyrings.flat_map(|keyring| tenant.uncopied(keyring)).filter_map(|generation| generation.root);
    let uncopied = roots.filter(|root| !is_lost(tenant, root)).count();
    (uncopied > 0).then(|| count(uncopied, "generation") + waiting)
}

pub(super) fn ending_clients(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let clients = tenant.clients.values().flat_map(BTreeMap::values);
    let ends = |client: &Client| client.end().filter(|end| *end <= around.now.plus(WARNING_PERIOD));
    let mut ending: Vec<(WallTime, &str)> =
        clients.filter_map(|client| Some((ends(client)?, client.new.name.as_str()))).collect();
    ending.sort_unstable();
    some_of(ending.into_iter().map(|(end, name)| format!("{name} at {}", rfc3339::format(end))).collect())
}

pub(super) fn full_quotas(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    let full = tenant.quotas.iter().filter_map(|(scope, quota)| {
        let used = tenant.keys_in(scope);
        (used * 10 > quota * QUOTA_TENTHS).then(|| format!("{used} of {quota} keys in {}", scope_path(tenant, scope)))
    });
    some_of(full.collect())
}

/// Machines for which custodians voted for different agents, so that none of them is bound.
pub(super) fn rival_agents(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    let unbound = tenant.enrolments.iter().filter(|(_, enrolment)| enrolment.holders.values().next().is_none());
    let contested = unbound.filter(|(instance, enrolment)| {
        let mut agents = enrolment
            .claims
            .iter()
            .map(|claim| claim.agent)
            .filter(|agent| tenant.denial_of(agent, instance).is_none());
        agents.next().is_some_and(|first| agents.any(|other| other != first))
    });
    some_of(contested.map(|(instance, _)| instance.to_string()).collect())
}
