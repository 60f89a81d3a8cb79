//! Proposes to destroy the keys of machines that are gone.
//!
//! Snapshots outlive their machines, and a stopped machine sends nothing. So silence never makes a key an orphan (I11): its
//! owner must have ended or be revoked, and only its owners may ever have received it. From level 6 on, nodes state that in the
//! document. For older keys, only complete logs show it. After the proposal, nodes watch for the same signs
//! (`keymesh_mesh::custody::succession`).

mod owners;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::former_nodes;
use keymesh_advisor::proposal::list::Proposal;
use keymesh_entries::revocations::effective_since;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::{Claim, Key};
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{
    BlockMessage, BlockStatement, Body, CustodyClass, KeyState, Loan, Owner, OwnerChange, Subject, key_id,
};
use keymesh_wire::ids::{KeyId, KeyringId};
use keymesh_wire::limits::ENDED_ACCESS_INTERVAL;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use self::owners::Owners;
use super::destroy_many::{self, Doomed, MAX_KEYS};
use crate::audit::reports::request_log::{Request, RequestFilter, RequestLog};
use crate::audit::reports::sources::Sources;
use crate::error::{AdminError, ErrorKind};
use crate::plan::Plan;
use crate::session::connect::FetchedTenant;
use crate::session::env::Env;
use crate::session::{clock, level_gate, names};
use crate::text::Render;
use crate::text::format::{count, printable};
use crate::text::names::key_path;
use crate::text::time::moment;
use crate::text::view::View;

/// Logs have to start this long before a key's first version, whose author chose its time.
const CLOCK_MARGIN: Millis = Millis::seconds(3600);
/// Time for which a volume can stay open after a refusal without another record, with a margin for the agent's pauses.
const UNRECORDED_USE: Millis = Millis(2 * ENDED_ACCESS_INTERVAL.0);

/// The keys whose owners are gone.
#[derive(Debug, Default, Serialize)]
pub struct Orphans {
    /// The keys to destroy, starting with those whose owners left first.
    orphans: Vec<Orphan>,
    /// The number of further ones, for a later change.
    remaining: usize,
    /// The keys that may still be needed.
    kept: Vec<Orphan>,
}

#[derive(Debug, Serialize)]
struct Orphan {
    key: KeyId,
    keyring: KeyringId,
    path: String,
    owner: Owner,
    gone_since: WallTime,
    #[serde(skip_serializing_if = "Option::is_none")]
    kept_because: Option<String>,
}

/// Finds the keys whose owners have been ended or revoked for this long, in the tenant or in one keyring.
///
/// # Errors
/// If a node does not answer, or its log is damaged.
pub fn find(env: &Env, age: Millis, keyring: Option<&str>) -> Result<Orphans, AdminError> {
    search(env, age, keyring).map(|(found, _)| found)
}

/// Proposes to destroy the keys that [`find`] returns.
pub fn destroy(env: &Env, age: Millis, keyring: Option<&str>) -> Result<Plan, AdminError> {
    let (found, tenant) = search(env, age, keyring)?;
    level_gate::ensure_rule(tenant.held.tenant(), Rule::BLOCKS_DECIDE_ERASURES)?;
    destroy_many::propose(env, tenant, found)
}

fn search(env: &Env, age: Millis, keyring: Option<&str>) -> Result<(Orphans, FetchedTenant), AdminError> {
    let now = clock::now(env)?;
    let (mut sources, doors) = Sources::open(env, (WallTime(0), None), now)?;
    let only = keyring.map(|text| names::keyring(sources.held.tenant(), text)).transpose()?;
    sources.read(env, &doors, RequestFilter::default())?;
    if !sources.has_all_nodes() || sources.ledger.is_broken() {
        let what = format!("cannot tell which keys other machines received: {}", sources.gaps().join("; "));
        return Err(AdminError::new(ErrorKind::Refused, what)
            .hint("repeat this when all nodes answer, or destroy keys by name"));
    }
    let Sources { held, ledger, .. } = sources;
    let found = Orphans::of(&held.document, held.tenant(), &ledger, only, WallTime(now.0.saturating_sub(age.0)));
    Ok((found, FetchedTenant { held, doors }))
}

impl Orphans {
    /// Examines the keys whose owners were gone at `cutoff`.
    fn of(
        document: &Document,
        tenant: &TenantState,
        log: &RequestLog,
        only: Option<KeyringId>,
        cutoff: WallTime,
    ) -> Self {
        let (departures, doubts) = (Departures::of(document, tenant), Doubts::of(document, tenant, log, cutoff));
        let keys = tenant
            .keys
            .iter()
            .filter(|(_, key)| key.state != KeyState::Destroyed && only.is_none_or(|only| key.keyring == only));
        let all = keys.filter_map(|(id, key)| {
            let owner = key.owner.as_deref()?;
            let gone_since = departures.gone_since(&owner.instance).filter(|since| *since <= cutoff)?;
            let (path, kept_because) = (key_path(tenant, id), doubts.about(id, key, owner));
            Some(Orphan { key: *id, keyring: key.keyring, path, owner: owner.clone(), gone_since, kept_because })
        });
        Self::limited(all.collect())
    }

    /// Selects the oldest orphans, so that the same command of another admin agrees to the same ones.
    fn limited(mut all: Vec<Orphan>) -> Self {
        all.sort_by_key(|one| (one.gone_since, one.key));
        let (mut orphans, kept): (Vec<_>, _) = all.into_iter().partition(|one| one.kept_because.is_none());
        let remaining = orphans.len().saturating_sub(MAX_KEYS);
        orphans.truncate(MAX_KEYS);
        Self { orphans, remaining, kept }
    }
}

impl Doomed for Orphans {
    const LOST: &str = "Stopped machines, disks and snapshots that need them";
    const CAN_BE_NEEDED: bool = true;

    fn keys(&self) -> Vec<(KeyId, KeyringId)> {
        self.orphans.iter().map(|one| (one.key, one.keyring)).collect()
    }

    fn describe(&self, verb: &str) -> String {
        let mut lines = vec![match self.orphans.len() {
            0 if self.kept.is_empty() => "no key has an owner that has been gone for this long".to_owned(),
            0 => "nothing to destroy, because these keys may still be needed:".to_owned(),
            keys => format!("{verb} {}:", count(keys, "orphaned key")),
        }];
        let orphan =
            |one: &Orphan| format!("  {}, of {}, gone since {}", one.path, one.owner.instance, moment(one.gone_since));
        lines.extend(self.orphans.iter().map(orphan));
        lines.extend(destroy_many::remaining(self.remaining));
        lines.extend(
            self.kept.iter().filter_map(|one| Some(format!("kept {}: {}", one.path, one.kept_because.as_ref()?))),
        );
        lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n")
    }
}

impl Render for Orphans {
    fn text(&self, _: &View) -> String {
        self.describe("would propose to destroy")
    }
}

/// The times since which machines get no keys.
struct Departures<'t> {
    tenant: &'t TenantState,
    /// The times at which custodians confirmed revocations. The author's own time could be backdated.
    revoked: BTreeMap<&'t Subject, WallTime>,
}

impl<'t> Departures<'t> {
    fn of(document: &Document, tenant: &'t TenantState) -> Self {
        let mut revoked = BTreeMap::new();
        for denial in tenant.denials.values() {
            if let Some(since) = effective_since(document, &denial.statement).map(|since| since.max(denial.time)) {
                revoked.entry(&denial.subject).and_modify(|first| *first = since.min(*first)).or_insert(since);
            }
        }
        Self { tenant, revoked }
    }

    /// Returns the time at which the last agent of an instance ends or was revoked. A machine that has not enrolled yet has none.
    fn gone_since(&self, instance: &str) -> Option<WallTime> {
        let enrolment = self.tenant.enrolment(instance).filter(|enrolment| !enrolment.holders.is_empty());
        let ends = enrolment
            .and_then(|enrolment| enrolment.claims.iter().map(|claim| self.end_of(claim)).collect::<Option<Vec<_>>>());
        let last = ends.into_iter().flatten().max();
        last.into_iter().chain(self.revoked.get(&Subject::Instance(instance.to_owned())).copied()).min()
    }

    /// A single vote counts, because it shows that the machine tried to renew.
    fn end_of(&self, claim: &Claim) -> Option<WallTime> {
        let subjects = claim
            .facts
            .fleet()
            .map(|fleet| Subject::Fleet(fleet.to_owned()))
            .into_iter()
            .chain([Subject::Agent(claim.agent)]);
        let revoked = subjects.filter_map(|subject| self.revoked.get(&subject).copied());
        // A new agent that admins have accepted may still enrol.
        revoked.chain(claim.terms.values().map(|term| term.until).max().filter(|_| !claim.is_inherited())).min()
    }
}

/// The signs that keys are needed although their owners are gone.
struct Doubts<'t> {
    tenant: &'t TenantState,
    log: &'t RequestLog,
    requests: BTreeMap<Option<KeyId>, Vec<&'t Request>>,
    /// The last request of each instance, for any key.
    last_seen: BTreeMap<&'t String, WallTime>,
    owners: Owners<'t>,
    /// The keys with an assignment or a loan that is pending or newer than `cutoff`.
    assigned: BTreeSet<KeyId>,
    /// The keys of which the document would show every use by another machine.
    watched: BTreeSet<KeyId>,
    /// The last time at which a node left whose log was not read.
    log_lost: Option<WallTime>,
    cutoff: WallTime,
}

impl<'t> Doubts<'t> {
    fn of(document: &'t Document, tenant: &'t TenantState, log: &'t RequestLog, cutoff: WallTime) -> Self {
        let mut requests: BTreeMap<_, Vec<&Request>> = BTreeMap::new();
        log.requests.iter().for_each(|request| requests.entry(request.key).or_default().push(request));
        let mut last_seen = BTreeMap::new();
        for (instance, time) in
            log.requests.iter().filter_map(|request| Some((request.instance.as_ref()?, request.time)))
        {
            last_seen.entry(instance).and_modify(|last| *last = time.max(*last)).or_insert(time);
        }
        let assigned = document.graph().entries().iter().map(|entry| &entry.statement).filter_map(|statement| {
            let (Body::SetOwner(OwnerChange { key, .. }) | Body::LendKey(Loan { key, .. })) = statement.body()? else {
                return None;
            };
            let is_pending =
                Proposal::find(document, &document.change_with(&statement.id()).unwrap_or(statement.id())).is_some();
            (is_pending || statement.time() > cutoff).then_some(*key)
        });
        let former =
            former_nodes::of(document, tenant).into_iter().filter(|(node, _)| log.lacks_log(node, WallTime(0)));
        Self {
            tenant,
            log,
            requests,
            last_seen,
            owners: Owners::of(document),
            assigned: assigned.collect(),
            watched: watched(document, tenant),
            log_lost: former.map(|(_, left)| left).max(),
            cutoff,
        }
    }

    /// Returns the time of a machine's last request since the cutoff, unless it is revoked.
    fn last_sign(&self, owner: &Owner) -> Option<WallTime> {
        let time = self.last_seen.get(&owner.instance).copied().filter(|time| *time > self.cutoff)?;
        let agent = self.tenant.enrolment(&owner.instance)?.holder()?.agent;
        self.tenant.denial_of(&agent, &owner.instance).is_none().then_some(time)
    }

    fn about(&self, id: &KeyId, key: &Key, owner: &Owner) -> Option<String> {
        let requests = self.requests.get(&Some(*id)).map(Vec::as_slice).unwrap_or_default();
        let asker = |request: &Request| request.instance.clone().unwrap_or_else(|| "an unknown machine".to_owned());
        let is_of = |request: &Request, owner: &Owner| {
            (request.instance.as_ref(), request.launcher.as_ref(), &request.client)
                == (Some(&owner.instance), Some(&owner.launcher), &None)
        };
        let is_of_owner = |request: &Request| {
            is_of(request, owner) || self.owners.former(id, request.time).any(|former| is_of(request, former))
        };
        let used_until = |request: &Request| match is_of(request, owner) && !request.is_allowed() {
            true => request.time.plus(UNRECORDED_USE),
            false => request.time,
        };
        let created = key.versions.iter().map(|version| version.time).min().unwrap_or_default();
        let start = WallTime(created.0.saturating_sub(CLOCK_MARGIN.0));
        if let Some(other) = requests.iter().rfind(|request| request.is_allowed() && !is_of_owner(request)) {
            Some(format!("{} received it at {}", asker(other), moment(other.time)))
        } else if let Some(last) =
            requests.iter().rfind(|request| request.instance.is_some() && used_until(request) > self.cutoff)
        {
            Some(format!("{} asked for it at {}", asker(last), moment(last.time)))
        } else if let Some(time) = self.last_sign(owner) {
            Some(format!("{} asked for another key at {}", owner.instance, moment(time)))
        } else if key.is_needed_again() {
            Some("a machine has stopped its earlier destruction; see `keymesh inbox`, or destroy it by name".to_owned())
        } else if key.was_shared() {
            Some("another machine or a client of gateways has received it".to_owned())
        } else if key.tenure.iter().flat_map(|tenure| tenure.loans.values()).any(|until| *until > self.cutoff) {
            Some("admins lent it recently".to_owned())
        } else if self.tenant.belongs_to_client(id) || self.tenant.is_for_tang(&key.keyring, id) {
            Some("a client of gateways uses it".to_owned())
        } else if self.assigned.contains(id) || created > self.cutoff {
            Some("it is new, or admins assigned or lent it recently or propose to".to_owned())
        } else if self.watched.contains(id) && self.owners.are_complete(id) {
            None
        } else if self.log_lost >= Some(start) || self.tenant.nodes.keys().any(|node| self.log.lacks_log(node, start)) {
            Some(
                "the audit logs do not reach back to its creation, because records were archived or a node has left"
                    .to_owned(),
            )
        } else {
            None
        }
    }
}

/// Returns the keys that were created since nodes report the use of keys, and since the last restore, which may have lost reports.
fn watched(document: &Document, tenant: &TenantState) -> BTreeSet<KeyId> {
    let statements = || document.graph().entries().iter().map(|entry| &entry.statement).enumerate();
    let final_at = |index: usize| document.blocks().time_of(index);
    let starts = statements().filter_map(|(index, statement)| match statement.body()? {
        Body::Block(BlockStatement { act: BlockMessage::Raise { level, .. }, .. }) => {
            final_at(index).filter(|time| *level >= Rule::DISKS_HAVE_SUCCESSORS.level() && *time == statement.time())
        }
        _ => None,
    });
    let restores = statements().filter(|(_, statement)| matches!(statement.body(), Some(Body::Restore(_))));
    let restored =
        restores.filter(|_| tenant.restored.is_some()).map(|(index, _)| final_at(index).unwrap_or(WallTime(u64::MAX)));
    let Some(start) = starts.min().filter(|_| tenant.has(Rule::DISKS_HAVE_SUCCESSORS)) else { return BTreeSet::new() };
    let start = restored.fold(start, WallTime::max);
    // A lessee releases keys alone, and its reports can be lost with it.
    let is_quorum =
        |key: &Key| tenant.keyrings.get(&key.keyring).is_some_and(|keyring| keyring.class == CustodyClass::Quorum);
    let mut keys: BTreeSet<KeyId> = tenant.keys.iter().filter(|(_, key)| is_quorum(key)).map(|(id, _)| *id).collect();
    for (_, statement) in statements().filter(|(index, _)| final_at(*index).is_some_and(|time| time <= start)) {
        match statement.body() {
            Some(Body::CreateKey(new)) => keys.remove(&key_id(&statement.document(), &statement.author(), &new.nonce)),
            Some(Body::VoteKey(vote)) => keys.remove(&vote.key),
            _ => continue,
        };
    }
    keys
}

#[cfg(test)]
mod tests;
