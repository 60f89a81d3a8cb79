//! Ends one version of a key by its name, so that a machine that still asks for it cannot keep a stolen root in use.

use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{Body, VersionEnd};
use serde_json::json;

use super::index_users::IndexUsers;
use crate::error::AdminError;
use crate::impact;
use crate::plan::{Draft, Plan};
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::{level_gate, names};
use crate::text::names::key_path;

/// Proposes to end an older version under a replaced root, given by a unique prefix of its id. No request stops that.
pub fn end_version(env: &Env, text: &str, prefix: &str) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_tenant(env)?;
    let tenant = changes.held.tenant();
    level_gate::ensure_rule(tenant, Rule::BLOCKS_DECIDE_ERASURES)?;
    let id = names::key(tenant, text)?;
    let (path, key) = (key_path(tenant, &id), tenant.keys.get(&id));
    let versions = key.into_iter().flat_map(|key| key.versions.iter().map(move |one| (key, one)));
    let named = versions.filter(|(_, one)| names::is_id_prefix(&one.wrapped.version.to_string(), "ver_", prefix));
    let (key, found) = match Vec::from_iter(named)[..] {
        [only] => only,
        [] => {
            let error = AdminError::not_found("version", prefix, format!("key {path}"));
            return Err(error.hint(format!("`keymesh key show {path}` lists them")));
        }
        ref several => {
            let ids = several.iter().map(|(_, one)| one.wrapped.version.to_string()).collect();
            return Err(AdminError::ambiguous("version", prefix, ids));
        }
    };
    let version = found.wrapped.version;
    if key.newest() == Some(found) {
        let what = format!("{version} is the newest version of key {path}");
        return Err(AdminError::usage(what).hint("rotate the key first, or destroy all of it"));
    }
    if tenant.replaced_root_of(key, found).is_none() {
        let what = format!("version {version} keeps no replaced root in use, so ending it would erase nothing");
        return Err(AdminError::usage(what).hint("`keymesh root replace --status` lists the keys with such versions"));
    }
    if let Some(need) =
        IndexUsers::read(env, &changes.held, [&**key].into_iter())?.need(&changes.held, (&id, key, found))
    {
        return Err(AdminError::usage(need));
    }
    let end = Body::EndVersion(VersionEnd { key: id, version, is_unused: false });
    changes.add(env, &end)?;
    let loss = impact::of_permanent(env, &changes, &end);
    Ok(Draft::of(env, changes).warn(loss.clone()).send(NodeSelection::All, move |_, sent| {
        let verb = if sent.is_effective() { "decided" } else { "proposed" };
        let what = format!("{verb} to end version {version} of key {path}");
        sent.outcome(what).notes(loss).facts(json!({"key": id, "version": version}))
    }))
}
