//! Conditions that follow from a tenant's document.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::tenant::{Admin, GrantedRole, PolicyHead, Root};
use keymesh_mesh::state::{Restored, TenantState};
use keymesh_wire::body::{Scope, VerifiedBackup};
use keymesh_wire::ids::{NodeId, PrincipalId, RootId};
use keymesh_wire::printable::list_words;
use keymesh_wire::quorum::majority;
use keymesh_wire::rfc3339;
use keymesh_wire::suite::LEVEL;
use keymesh_wire::time::{Millis, WallTime};

use crate::paths::scope_path;
use crate::proposal::list::Tally;
use crate::proposal::summary::waived;
use crate::situation::{Surroundings, is_given_up, is_lost};

const DAY: Millis = Millis::seconds(24 * 3600);
/// The age at which a backup is too old.
const BACKUP_AGE: Millis = Millis(7 * DAY.0);
/// The age at which recovery holders should repeat their drill.
const DRILL_AGE: Millis = Millis(183 * DAY.0);
/// Time before the end of a role at which it is reported.
const ROLE_WARNING: Millis = Millis(14 * DAY.0);
/// Maximum number of objects that details name. Further ones are counted.
const MAX_NAMED: usize = 3;

pub(super) fn halted(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    halts(tenant, around.now, |scope| *scope == Scope::Tenant)
}

pub(super) fn partly_halted(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    halts(tenant, around.now, |scope| *scope != Scope::Tenant)
}

fn halts(tenant: &TenantState, now: WallTime, is_meant: impl Fn(&Scope) -> bool) -> Option<String> {
    let active = tenant.halts.iter().filter(|(scope, halt)| is_meant(scope) && halt.is_active(now));
    let halts = active.map(|(scope, halt)| {
        let until = halt.until.map_or_else(|| "they are lifted".to_owned(), rfc3339::format);
        format!("{} until {until} ({})", scope_path(tenant, scope), halt.reason)
    });
    some_of(halts.collect())
}

/// The tenant was restored, and releases nothing until its admins have signed their denials again.
pub(super) fn awaited_denials(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    let missing = tenant.awaited_denials();
    (!missing.is_empty()).then(|| format!("missing: {}", list_words(&missing)))
}

/// The tenant was restored and releases keys, but admins have not signed their denials again.
pub(super) fn missing_denials(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    let restored = tenant.restored.as_ref().filter(|_| tenant.awaited_denials().is_empty())?;
    let missing: Vec<String> = restored.unconfirmed().map(|(_, name)| name.clone()).collect();
    (!missing.is_empty()).then(|| format!("{}, since {}", list_words(&missing), rfc3339::format(restored.since)))
}

/// Nobody could give a root to new custodians.
pub(super) fn unrecoverable_roots(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    let waits = if tenant.needs_backups() { ", so new disks wait for their keys" } else { "" };
    let has_several = tenant.kept_roots().filter(|root| !is_given_up(tenant, &root.id)).count() > 1;
    let describe = |root: RootId| match tenant.roots.get(&root).and_then(|root| root.replaced_by) {
        Some(_) => format!("a replaced root that keys still need (add `--root {root}`)"),
        None if has_several => format!("root {root} (add `--root root_{}`){waits}", root.short()),
        None => format!("root {root}{waits}"),
    };
    // Only custodians can give shares to new holders.
    let can_get_holders =
        |root: &RootId| tenant.lost_roots().all(|lost| lost.id != *root || tenant.dealt_sets(lost).next().is_some());
    some_of(tenant.unrecoverable_roots().into_keys().filter(can_get_holders).map(describe).collect())
}

/// Custodians cannot choose between two epochs, or between two outcomes of key generation.
pub(super) fn suspended_custody(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    tenant.live_roots().find_map(|root| frozen(root, around))
}

/// Names the custodians of a frozen committee of this root.
pub(super) fn frozen(root: &Root, around: &Surroundings) -> Option<String> {
    let committee = root.committees.iter().find(|committee| committee.frozen)?;
    Some(format!("custodians: {}", around.name_all(&committee.spec.members)))
}

/// Scopes in which a release needs a permit from each of several policies.
pub(super) fn conflicting_policies(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    let conflicts = tenant.policies.iter().filter(|(_, heads)| PolicyHead::are_in_conflict(heads));
    some_of(conflicts.map(|(scope, _)| scope_path(tenant, scope)).collect())
}

pub(super) fn locked_out(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    around.locked_out.contains(&tenant.tenant).then(String::new)
}

pub(super) fn outdated_nodes(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let outdated: Vec<&NodeId> = tenant.nodes.keys().filter(|node| around.is_too_old(tenant, node)).collect();
    (!outdated.is_empty()).then(|| around.name_all(outdated))
}

pub(super) fn no_root(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    tenant.live_root().is_none().then(String::new)
}

pub(super) fn retired(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    tenant.has_ended().then(String::new)
}

pub(super) fn keys_after_retirement(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    (tenant.is_retired && !tenant.has_ended()).then(String::new)
}

pub(super) fn pending_revocations(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let pending = tenant.denials.values().filter(|denial| !denial.effective).map(|denial| {
        let subject = denial.subject.to_string();
        format!("{subject}, not stored yet by {}", around.name_all(&denial.missing))
    });
    let (count, missing) = tenant.pending_retired_denials();
    let retired = (count > 0)
        .then(|| format!("{count} of machines that are not enrolled, not stored yet by {}", around.name_all(&missing)));
    some_of(retired.into_iter().chain(pending).collect())
}

/// Custodians whose identity two machines used, or that provably sent false data.
pub(super) fn dishonest_custodians(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let committees = tenant.live_roots().flat_map(|root| &root.committees);
    let bad = committees.flat_map(|committee| {
        let accused = committee.accused.iter().map(|proven| proven.custodian).chain(tenant.cloned.iter().copied());
        accused.filter(|node| committee.spec.members.contains(node)).collect::<Vec<NodeId>>()
    });
    let bad: BTreeSet<NodeId> = bad.collect();
    (!bad.is_empty()).then(|| around.name_all(&bad))
}

/// Machines that get no keys until an admin decides which of two copies is the right one.
pub(super) fn cloned_machines(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    let cloned = tenant.histories.iter().filter(|(_, history)| !history.forks.is_empty());
    some_of(cloned.map(|(agent, _)| format!("the agent {agent}")).collect())
}

/// Custodians that still have no share of the newest epoch.
pub(super) fn unfinished_epochs(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let committees = tenant.kept_roots().flat_map(|root| &root.committees);
    let lacking = committees.flat_map(|committee| {
        committee.spec.members.iter().filter(|member| committee.epoch > 0 && !committee.holders.contains(*member))
    });
    let lacking: BTreeSet<&NodeId> = lacking.collect();
    (!lacking.is_empty()).then(|| around.name_all(lacking))
}

/// The tenant does not have the newest rules. Without a level, it has those of the first release.
pub(super) fn older_rules(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    tenant.level.is_none_or(|level| level < LEVEL).then(String::new)
}

/// Lost custodians have undone epochs or enrolments, which an upgrade repairs.
pub(super) fn undone_decisions(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    tenant.has_undone_decisions.then(String::new)
}

pub(super) fn few_admins(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    too_few_admins(&tenant.admins, tenant.endorsements)
}

pub(super) fn backup(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    overdue_backup(tenant.backup, tenant.restored.as_ref(), around.now)
}

/// The newest verified backup is older than the shares that custodians gave to the newest recovery holders of a needed root.
pub(super) fn backup_without_shares(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    // A backup cannot contain its own verification, so after a restore the newest one is unknown.
    let backup = tenant
        .backup
        .filter(|backup| tenant.restored.as_ref().is_none_or(|restored| backup.created > restored.since))?;
    let lacking = |root: &Root| {
        let (_, set) = tenant.newest_recovery_set(&root.id)?;
        let first = |(committee, _)| set.dealt_by(committee).filter_map(|dealt| dealt.completed).min();
        let times: Option<Vec<WallTime>> = (0u8..).zip(&root.committees).map(first).collect();
        let dealt = times?.into_iter().max().filter(|dealt| *dealt > backup.created)?;
        Some(format!("they got their shares of root_{}… at {}", root.id.short(), rfc3339::format(dealt)))
    };
    some_of(tenant.needed_roots().filter_map(lacking).collect())
}

pub(super) fn drills(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let are_several = tenant.newest_recovery_sets().count() > 1;
    let overdue = tenant.newest_recovery_sets().filter_map(|set| {
        let holders: Vec<String> = set.holders.holders.iter().map(|holder| holder.name.clone()).collect();
        let what = match set.last_drill(around.now) {
            None => format!("{} never passed one", list_words(&holders)),
            Some(drill) if around.now > drill.time.plus(DRILL_AGE) => {
                format!("the last one was at {}", rfc3339::format(drill.time))
            }
            Some(_) => return None,
        };
        Some(match tenant.newest_recovery_set(&set.holders.root).filter(|_| are_several) {
            Some((id, _)) => format!("{what} for root_{}… (add `--set {id}`)", set.holders.root.short()),
            None => what,
        })
    });
    some_of(overdue.collect())
}

pub(super) fn one_admin(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    only_admin(&tenant.admins)
}

pub(super) fn ending_roles(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let ends_soon = |grant: &&GrantedRole| {
        grant.until.is_some_and(|until| around.now < until && until <= around.now.plus(ROLE_WARNING))
    };
    let mut ending: Vec<&GrantedRole> = tenant.grants.iter().filter(ends_soon).collect();
    ending.sort_by_key(|grant| grant.until);
    let describe = |grant: &GrantedRole| {
        let until = grant.until.map_or_else(String::new, rfc3339::format);
        format!("{} as {} until {until}", grant.name, grant.role)
    };
    some_of(ending.into_iter().map(describe).collect())
}

pub(super) fn waived_proofs(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let lasting = tenant.waivers.iter().filter(|(_, until)| around.now < **until);
    some_of(lasting.map(|(whom, until)| format!("{} until {}", waived(whom), rfc3339::format(*until))).collect())
}

pub(super) fn replaced_roots(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    let is_unfinished = |root: &&Root| root.replaced_by.is_some() && root.live && !is_lost(tenant, &root.id);
    let unfinished = tenant.roots.values().filter(is_unfinished);
    some_of(unfinished.map(|root| format!("root_{}…", root.id.short())).collect())
}

pub(super) fn proposals(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    waiting(Tally::of_tenant(tenant))
}

/// Says how old the newest verified backup of a document is, if that is too old.
pub(super) fn overdue_backup(
    newest: Option<VerifiedBackup>,
    restored: Option<&Restored>,
    now: WallTime,
) -> Option<String> {
    match newest {
        None if restored.is_some() => Some("none was verified since the restore".to_owned()),
        None => Some("none was ever verified".to_owned()),
        Some(backup) if now > backup.created.plus(BACKUP_AGE) => {
            Some(format!("the newest one is from {}", rfc3339::format(backup.created)))
        }
        Some(_) => None,
    }
}

/// Counts the admins who can sign changes, if they are not enough for all decisions.
pub(super) fn too_few_admins(admins: &BTreeMap<PrincipalId, Admin>, endorsements: u8) -> Option<String> {
    let active = admins.values().filter(|admin| !admin.suspended).count();
    let needed = majority(admins.len()).max(usize::from(endorsements));
    (active < needed).then(|| format!("{active} of {} are active, and {needed} have to agree", admins.len()))
}

/// Names the only admin who can sign changes, if there is only one.
pub(super) fn only_admin(admins: &BTreeMap<PrincipalId, Admin>) -> Option<String> {
    let mut active = admins.values().filter(|admin| !admin.suspended);
    match (active.next(), active.next()) {
        (Some(only), None) => Some(only.person.name.clone()),
        _ => None,
    }
}

/// Counts the proposals that admins should decide about, by kind.
pub(super) fn waiting(proposals: Tally<'_>) -> Option<String> {
    let mut kinds: BTreeMap<&str, usize> = BTreeMap::new();
    proposals.undecided().for_each(|proposal| *kinds.entry(proposal.kind).or_default() += 1);
    let kinds: Vec<String> = kinds.into_iter().map(|(kind, number)| format!("{number} × {kind}")).collect();
    (!kinds.is_empty()).then(|| kinds.join(", "))
}

/// Joins a few descriptions, and counts the others. Returns `None` without any.
pub(super) fn some_of(mut all: Vec<String>) -> Option<String> {
    let more = all.len().saturating_sub(MAX_NAMED);
    all.truncate(MAX_NAMED);
    if more > 0 {
        all.push(format!("and {more} more"));
    }
    (!all.is_empty()).then(|| all.join("; "))
}

pub(super) fn clients_without_issuer(state: &TenantState, _: &Surroundings) -> Option<String> {
    let clients = state.clients.values().flat_map(|clients| clients.values());
    let named: BTreeSet<&String> = clients.filter_map(|client| Some(&client.new.login()?.tokens.issuer)).collect();
    let untrusted: Vec<String> = named.into_iter().filter(|name| state.issuer(name).is_none()).cloned().collect();
    (!untrusted.is_empty()).then(|| list_words(&untrusted))
}
