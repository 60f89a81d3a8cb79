//! Retires a replaced root, and ends the older versions that keep it in use.
//!
//! Each version ends by a separate statement, so that a request for it saves only that one. Nothing can save the versions under a
//! lost root, so its retirement gives up all of them.

use std::collections::BTreeSet;

use keymesh_advisor::proposal::list::Proposal;
use keymesh_advisor::situation::is_lost;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::{Key, KeyVersion, Root};
use keymesh_wire::body::{Body, KeyState, Loan, OwnerChange, RootRetirement, VersionEnd};
use keymesh_wire::ids::{KeyId, RootId};
use keymesh_wire::time::WallTime;

use super::{Replacement, only, send};
use crate::error::AdminError;
use crate::key::index_users::IndexUsers;
use crate::key::left_out::LeftOut;
use crate::plan::{Draft, Plan};
use crate::report::old_versions::{MAX_NAMED, by_keyring, losses, lost_versions, older_under};
use crate::report::replaced_roots::kept_for_recovery;
use crate::session::change_set::ChangeSet;
use crate::session::connect::{FetchedDocument, NodeSelection};
use crate::session::env::Env;
use crate::session::names::principal_names;
use crate::session::{level_gate, root_lookup};
use crate::text::format::{abridged, count, printable};
use crate::text::ids::short;
use crate::text::names::key_path;
use crate::warning::WarningKind;

/// Maximum number of versions that one command ends, so that admins can still read the list.
const MAX_VERSIONS: usize = 200;

/// Lets the custodians of a replaced root erase their shares. `ends_versions` gives up the older versions that only it opens.
pub fn retire(env: &Env, old: Option<&str>, ends_versions: bool) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_confirmed_tenant(env)?;
    let tenant = changes.held.tenant();
    let old = match old {
        Some(text) => root_lookup::by_id(tenant, text, &principal_names(env, tenant))?,
        None => match default_root(tenant)? {
            Some(root) => root,
            // A repetition must not end the versions of a root that was retired earlier.
            None => {
                return Ok(Plan::done(Replacement::default().output(
                    env,
                    &changes,
                    &all_retired(tenant, ends_versions),
                )));
            }
        },
    };
    let root = old.id;
    if old.replaced_by.is_none() {
        let what = format!("root {root} is in use; replace it first: keymesh root replace {} --to ...", short(&root));
        return Err(AdminError::usage(what));
    }
    let gives_up = ends_versions && is_lost(tenant, &root);
    let is_retired = old.retired && (old.ends_versions || !gives_up);
    let (mut ends, mut lost) = (Vec::new(), Vec::new());
    if ends_versions && !tenant.ends_all_versions(old) {
        ensure_rotated(tenant, root)?;
        (ends, lost) =
            if gives_up { (Vec::new(), lost_versions(tenant, &root)) } else { version_ends(env, &changes.held, old)? };
    }
    if is_retired && ends.is_empty() {
        return Ok(Plan::done(Replacement::default().output(env, &changes, &format!("root {root} is retired"))));
    }
    if !tenant.roots_backed_up_by(old).is_empty() {
        env.warn(WarningKind::WeakProtection, kept_for_recovery(&root));
    }
    let first = format!("The custodians will erase root {root} as soon as nothing needs it. Nothing restores it.");
    let impact = std::iter::once(first).chain(lost.iter().cloned()).collect();
    let retirement = (!is_retired).then_some(Body::RetireRoot(RootRetirement { root, ends_versions: gives_up }));
    for body in retirement.into_iter().chain(ends.into_iter().map(Body::EndVersion)) {
        changes.add(env, &body)?;
    }
    Ok(Draft::of(env, changes).warn(impact).then(move |env, changes| {
        let (sent, changes) = send(env, changes, NodeSelection::All)?;
        let verb = if sent.is_effective() { "retired" } else { "proposed to retire" };
        let replacement = Replacement { sent, losses: lost, ..Replacement::default() };
        Ok(replacement.output(env, &changes, &format!("{verb} root {root}")))
    }))
}

/// Returns the root that a command without an id means, or `None` if several are retired and none is left.
fn default_root(tenant: &TenantState) -> Result<Option<&Root>, AdminError> {
    let replaced: Vec<&Root> = tenant.roots.values().filter(|root| root.replaced_by.is_some()).collect();
    let left: Vec<&Root> = replaced.iter().copied().filter(|root| !root.retired).collect();
    if replaced.is_empty() || !left.is_empty() {
        return Ok(tenant.roots.get(&only(&left, "no root was replaced yet; see `keymesh root replace --help`")?));
    }
    let live: Vec<&Root> = replaced.into_iter().filter(|root| root.live).collect();
    Ok(if let [root] = live[..] { Some(root) } else { None })
}

fn all_retired(tenant: &TenantState, ends_versions: bool) -> String {
    let keeps_versions = |root: &&Root| {
        root.retired
            && !tenant.ends_all_versions(root)
            && older_under(tenant, &root.id).any(|(.., one)| one.ending.is_none())
    };
    let kept = tenant.live_roots().filter(|_| ends_versions).find(keeps_versions);
    let kept = kept.map(|root| format!("; the older versions under {} do not end unless you name it", short(&root.id)));
    format!("every replaced root is retired{}", kept.unwrap_or_default())
}

/// Returns the ends of the next older versions under a root, and describes them. Leaves out those that a request has saved,
/// and warns of others that are known to be needed.
fn version_ends(env: &Env, held: &FetchedDocument, root: &Root) -> Result<(Vec<VersionEnd>, Vec<String>), AdminError> {
    let tenant = held.tenant();
    level_gate::ensure_rule(tenant, Rule::BLOCKS_DECIDE_ERASURES)?;
    let older = || older_under(tenant, &root.id).filter(|(.., version)| version.ending.is_none());
    let (index_users, given) =
        (IndexUsers::read(env, held, older().map(|(_, key, _)| key))?, given_keys(held, env.now()));
    let need = |(id, key, version): (&KeyId, &Key, &KeyVersion)| {
        let is_given = given.contains(id).then(|| {
            let (path, version) = (key_path(tenant, id), version.wrapped.version);
            format!("version {version} of {path} stays, because its key is lent, or a proposal lends or assigns it")
        });
        is_given.or_else(|| index_users.need(held, (id, key, version)))
    };
    older().filter_map(need).take(MAX_NAMED).for_each(|need| env.warn(WarningKind::WeakProtection, printable(&need)));
    let mut kept = older().filter(|one| need(*one).is_none());
    let (next, remaining) = (Vec::from_iter(kept.by_ref().take(MAX_VERSIONS)), kept.count());
    let lacks_holders = root.replaced_by.is_some_and(|new| tenant.unrecoverable_roots().contains_key(&new));
    if lacks_holders && tenant.needs_backups() && !next.is_empty() {
        let what = "volumes cannot change to new versions before the new root has recovery holders, so they still need the old \
                    ones; name holders, and rotate the volumes first";
        env.warn(WarningKind::LossOfKeys, what);
    }
    let mut lines = losses(&by_keyring(tenant, next.iter().copied()));
    lines.extend(next.iter().map(|(id, _, one)| format!("  ends: {} {}", key_path(tenant, id), one.wrapped.version)));
    let more = count(remaining, "more version");
    lines.extend((remaining > 0).then(|| format!("For {more}, repeat this once admins have agreed to these.")));
    let ends =
        next.iter().map(|(key, _, one)| VersionEnd { key: **key, version: one.wrapped.version, is_unused: true });
    Ok((ends.collect(), lines))
}

/// Returns the keys that another machine is about to ask for, with a version that no one knows yet.
fn given_keys(held: &FetchedDocument, now: WallTime) -> BTreeSet<KeyId> {
    let proposed = Proposal::all_decisions(&held.document).filter_map(|(_, decision)| match decision {
        Body::SetOwner(OwnerChange { key, .. }) | Body::LendKey(Loan { key, .. }) if decision.gives_key() => Some(*key),
        _ => None,
    });
    let is_lent = |key: &Key| key.tenure.iter().flat_map(|tenure| tenure.loans.values()).any(|until| *until > now);
    proposed.chain(held.tenant().keys.iter().filter(|(_, key)| is_lent(key)).map(|(id, _)| *id)).collect()
}

/// Returns an error if keys can still be rotated away from a root. They would keep it in use, and their present versions would not end.
fn ensure_rotated(tenant: &TenantState, root: RootId) -> Result<(), AdminError> {
    let left = tenant.keys.iter().filter(|(_, key)| {
        let of_newest = key.newest().and_then(|newest| tenant.replaced_root_of(key, newest));
        key.state < KeyState::Deactivated && of_newest.is_some_and(|of| of.id == root)
    });
    let (mut paths, mut left_out, mut is_any_due) = (Vec::new(), LeftOut::default(), false);
    for (id, key) in left {
        paths.push(key_path(tenant, id));
        is_any_due |= !left_out.takes(tenant, id, key);
    }
    if paths.is_empty() {
        return Ok(());
    }
    let what =
        format!("the present versions of these keys are still under root {}: {}", short(&root), abridged(&paths));
    let ways = is_any_due.then(|| "run `keymesh key rotate --due`".to_owned()).into_iter().chain(left_out.lines());
    let error = AdminError::usage(what).hint("omit --end-old-versions, or first move their data to new versions");
    Err(ways.fold(error, AdminError::hint))
}
