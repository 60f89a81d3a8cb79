//! Report on who could get a key, now or in a past period, according to [`Machines::access`].

mod heirs;
mod key_groups;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_advisor::access::{Access, Machines, heirs, purpose};
use keymesh_advisor::history::{History, have_same_rules};
use keymesh_advisor::outlook::ApprovalLogs;
use keymesh_advisor::policy::candidates::PermitIndex;
use keymesh_advisor::requests::Delivery;
use keymesh_advisor::views::Views;
use keymesh_mesh::release::RefusalReason;
use keymesh_mesh::state::tenant::ByRoot;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_mesh::view::{BoundAgent, TenantView};
use keymesh_wire::body::{Body, CustodyClass};
use keymesh_wire::ids::{KeyId, PrincipalId};
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use self::heirs::Heir;
use self::key_groups::KeyGroups;
use super::{Entries, Report, Section, Sources};
use crate::error::AdminError;
use crate::session::names;
use crate::text::format::list_words;
use crate::text::names::{key_path, scope_path};
use crate::text::table::cell;
use crate::text::time::moment;

/// Maximum number of decisions about an instance and a key, which take about a minute.
const MAX_DECISIONS: usize = 4_000_000;
/// Maximum number of pairs in the result.
const MAX_ENTRIES: usize = 200_000;

/// In the past, changes are evaluated together if they were signed within this time. The audit log still shows a key that was
/// released in between.
const RESOLUTION: Millis = Millis::seconds(10);

/// The note if the number of used approvals is unknown.
const UNKNOWN: &str = "some machines have approvals for a limited number of openings. Audit logs of nodes are missing, so instances whose \
                       approvals may be used up are not listed";

const OMITTED: &str =
    "former members of fleets can renew and get keys, but are too many to list; name fewer keys to see them";

/// The instances that could open volumes now, and those that could before.
#[derive(Debug, Serialize)]
pub(crate) struct AccessEntries {
    pub access: Vec<AccessEntry>,
    pub former_access: Vec<FormerAccess>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub heirs: Vec<Heir>,
}

/// An instance that would get a key now.
#[derive(Debug, Serialize)]
pub(crate) struct AccessEntry {
    pub key: KeyId,
    pub key_path: String,
    pub instance: String,
    pub agent: PrincipalId,
    pub zone: String,
    pub image: String,
    pub launched_by: String,
    pub last_release: Option<WallTime>,
    /// `volumes` if services do not get the key, otherwise `any`.
    #[serde(rename = "use")]
    pub purpose: &'static str,
    /// The clients for which it gets the key, if it is a gateway.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<String>,
    /// True if its membership has ended, but it can renew without a person.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub must_renew: bool,
}

/// An instance that received a key, or a part of it, but would not get it now.
#[derive(Debug, Serialize)]
pub(crate) struct FormerAccess {
    pub key: KeyId,
    pub key_path: String,
    pub instance: String,
    pub last_release: WallTime,
}

impl AccessEntries {
    pub fn sections(&self, is_past: bool) -> Vec<Section> {
        let row = |entry: &AccessEntry| {
            vec![
                entry.key_path.clone(),
                entry.instance.clone(),
                entry.zone.clone(),
                entry.launched_by.clone(),
                purpose(entry.purpose, &entry.clients, entry.must_renew),
                cell(entry.last_release.map(moment)),
            ]
        };
        let mut rows: Vec<Vec<String>> = self.access.iter().map(row).collect();
        rows.sort();
        let former =
            |entry: &FormerAccess| vec![entry.key_path.clone(), entry.instance.clone(), moment(entry.last_release)];
        let (allowed, others) = if is_past {
            (
                "Instances that could get a key in this period",
                "Other instances that received a key or a part of it in this period, for example just after their access ended",
            )
        } else {
            (
                "Instances that would get a key now",
                "Instances that received a key or a part of it but would not get it now; open volumes stay open",
            )
        };
        let mut sections = vec![
            Section {
                title: allowed.to_owned(),
                columns: vec!["KEY", "INSTANCE", "ZONE", "LAUNCHER", "FOR", "LAST RELEASE"],
                rows,
                empty: "none",
            },
            Section {
                title: others.to_owned(),
                columns: vec!["KEY", "INSTANCE", "LAST RELEASE"],
                rows: self.former_access.iter().map(former).collect(),
                empty: "none",
            },
        ];
        sections.extend(heirs::section(&self.heirs));
        sections
    }
}

/// Finds the keys that the user named. Returns `None` for all keys.
pub fn choose(tenant: &TenantState, texts: &[String]) -> Result<Option<Vec<KeyId>>, AdminError> {
    let keys: Result<Vec<KeyId>, AdminError> = texts.iter().map(|text| names::key(tenant, text)).collect();
    Ok(Some(keys?).filter(|keys| !keys.is_empty()))
}

/// The machines that would get keys, found by asking for each machine and key, unless [`KeyGroups`] or [`PermitIndex`] knows the answer.
struct Search<'s> {
    keys: &'s [KeyId],
    found: BTreeMap<(KeyId, PrincipalId), AccessEntry>,
    /// Number of decisions that were computed.
    decisions: usize,
    /// True if used approvals cannot be counted.
    has_gaps: bool,
}

impl Search<'_> {
    /// Adds the machines among `agents` that would get a key at this time.
    fn evaluate<'a>(
        &mut self,
        machines: &Machines,
        agents: impl Iterator<Item = &'a PrincipalId>,
        logs: &ApprovalLogs,
    ) -> Result<(), AdminError> {
        let view = &machines.view;
        let (groups, mut permits) = (KeyGroups::of(view, self.keys), PermitIndex::default());
        let all = groups.named.iter().map(std::slice::from_ref).chain(groups.by_keyring.values().map(Vec::as_slice));
        let all = Vec::from_iter(all.map(|alike| (alike, permits.candidates(view, &alike[0]))));
        for (agent, bound) in agents.filter_map(|agent| Some((agent, view.agents.get(agent)?))) {
            let own = groups.own(agent, bound.values().map(|bound| bound.claim.facts.instance.as_str()));
            for key in &own {
                self.decide(machines, (*key, *agent), logs)?;
            }
            for (alike, _) in all.iter().filter(|(_, candidates)| candidates.include(bound)) {
                for key in alike.iter().filter(|key| !own.contains(key)) {
                    if self
                        .decide(machines, (*key, *agent), logs)?
                        .is_some_and(|refusal| groups.applies_to_all(&refusal))
                    {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Adds a machine if it would get a key. Otherwise, returns the reason.
    fn decide(
        &mut self,
        machines: &Machines,
        (key, agent): (KeyId, PrincipalId),
        logs: &ApprovalLogs,
    ) -> Result<Option<RefusalReason>, AdminError> {
        let (view, known) = (&machines.view, self.found.get(&(key, agent)));
        // Later in a period, a machine can renew, and a gateway can get more clients.
        if known.is_some_and(|known| !known.must_renew && known.clients.is_empty()) {
            return Ok(None);
        }
        self.decisions += 1;
        if self.decisions > MAX_DECISIONS || self.found.len() > MAX_ENTRIES {
            let what = format!(
                "too many of {} instances may get too many of {} keys for one list",
                view.agents.len(),
                self.keys.len()
            );
            return Err(AdminError::usage(what)
                .hint("create the reports one by one, and name some keys: keymesh report access PATH"));
        }
        let Access { outlook, mut clients, must_renew, .. } = machines.access(agent, key, logs);
        self.has_gaps |= !outlook.unknown.is_empty();
        let bound = view.agents.get(&agent).and_then(|bound| bound.values().next());
        let Some(facts) = bound.map(|bound| &bound.claim.facts).filter(|_| outlook.refused.is_none()) else {
            // A gateway may still get the keyring's other keys, because each client can have its own list of keys.
            let tenant = view.tenant();
            let is_gateway = tenant.keys.get(&key).is_some_and(|key| tenant.is_gateway_of(&key.keyring, &agent));
            return Ok(outlook.refused.filter(|_| !is_gateway));
        };
        let is_for_volumes = outlook.without_receipt.is_some() || outlook.is_for_one_request;
        clients.extend(known.into_iter().flat_map(|known| known.clients.clone()));
        clients.sort_unstable();
        clients.dedup();
        let entry = AccessEntry {
            clients,
            must_renew: must_renew && known.is_none_or(|known| known.must_renew),
            key,
            key_path: key_path(view.tenant(), &key),
            instance: facts.instance.clone(),
            agent,
            zone: facts.zone.clone(),
            image: facts.image.clone(),
            launched_by: facts.launched_by.clone(),
            last_release: None,
            purpose: if is_for_volumes { "volumes" } else { "any" },
        };
        self.found.insert((key, agent), entry);
        Ok(None)
    }

    /// Adds the machines that would have got a key at any time in a period.
    fn evaluate_period(
        &mut self,
        document: &Document,
        members: &BTreeSet<&str>,
        since: WallTime,
        until: WallTime,
    ) -> Result<(), AdminError> {
        let Some(mut history) = History::of(document) else { return Ok(()) };
        let (mut time, mut before) = (since, None::<Arc<TenantView>>);
        loop {
            history.advance_to(time);
            let Some(view) = history.view() else { return Ok(()) };
            // Approvals that were used up earlier are not distinguished.
            let unused = ApprovalLogs::new(view.tenant().nodes.keys().copied(), []);
            match &before {
                Some(before) if have_same_rules(before.tenant(), view.tenant(), self.keys) => {
                    let is_known = |agent: &PrincipalId, bound: &ByRoot<BoundAgent>| {
                        before.agents.get(agent).is_some_and(|known| known == bound)
                    };
                    let new = view.agents.iter().filter(|(agent, bound)| !is_known(agent, bound));
                    self.evaluate(&Machines::present(&view, time), new.map(|(agent, _)| agent), &unused)?;
                }
                _ => {
                    let machines = Machines::with_renewals(&view, members.iter().copied(), time);
                    self.evaluate(&machines, machines.view.agents.keys(), &unused)?;
                }
            }
            before = Some(view);
            match history.next_change().filter(|next| *next < until) {
                Some(next) => time = next.plus(RESOLUTION).min(until),
                None => return Ok(()),
            }
        }
    }
}

/// Returns all instances that ever applied to a fleet.
fn all_members(document: &Document) -> BTreeSet<&str> {
    let members = document.graph().entries().iter().filter_map(|entry| match entry.statement.body()? {
        Body::VoteEnrolment(vote) => vote.facts.fleet().map(|_| vote.facts.instance.as_str()),
        _ => None,
    });
    members.collect()
}

/// Evaluates the present machines, and the former ones among these `members` of fleets. Also returns the heirs, if they can be listed.
fn search<'k>(
    sources: &Sources,
    keys: &'k [KeyId],
    members: &BTreeSet<&str>,
    logs: &ApprovalLogs,
) -> Result<(Search<'k>, Option<Vec<Heir>>), AdminError> {
    let (mut search, document) =
        (Search { keys, found: BTreeMap::new(), decisions: 0, has_gaps: false }, &sources.held.document);
    if let Some(until) = sources.until {
        return search.evaluate_period(document, members, sources.since, until).map(|()| (search, None));
    }
    let Some(view) = Views::default().of(document.state()) else {
        unreachable!("fetched as a tenant's document and checked to be one")
    };
    let machines = Machines::with_renewals(&view, members.iter().copied(), sources.now);
    search.evaluate(&machines, machines.view.agents.keys(), logs).map(|()| (search, heirs::find(&machines, keys, logs)))
}

pub fn report(sources: &Sources, keys: Option<Vec<KeyId>>, logs: &ApprovalLogs) -> Result<Report, AdminError> {
    let tenant = sources.held.tenant();
    let keys = keys.unwrap_or_else(|| tenant.keys.keys().copied().collect());
    let members = all_members(&sources.held.document);
    let ((search, inheriting), omitted) = match search(sources, &keys, &members, logs) {
        Err(_) if members.iter().any(|id| !tenant.enrolments.contains_key(*id)) => {
            (search(sources, &keys, &BTreeSet::new(), logs)?, Some(OMITTED.to_owned()))
        }
        found => (found?, None),
    };
    let mut last: BTreeMap<(KeyId, &str), WallTime> = BTreeMap::new();
    let mut last_release = last.clone();
    let chosen = BTreeSet::from_iter(&keys);
    for (request, total) in sources.totals.groups().filter(|(request, _)| request.is_allowed()) {
        if let (Some(key), Some(instance)) =
            (request.key.filter(|key| chosen.contains(key)), request.instance.as_deref())
        {
            last.insert((key, instance), total.last);
            if request.delivery != Delivery::Failed {
                last_release.insert((key, instance), total.last);
            }
        }
    }
    let mut access: Vec<AccessEntry> = search.found.into_values().collect();
    for entry in &mut access {
        entry.last_release = last_release.get(&(entry.key, entry.instance.as_str())).copied();
    }
    let allowed: BTreeSet<(KeyId, &str)> = access.iter().map(|entry| (entry.key, entry.instance.as_str())).collect();
    last.retain(|received, _| !allowed.contains(received));
    let former = |((key, instance), time): ((KeyId, &str), WallTime)| FormerAccess {
        key,
        key_path: key_path(tenant, &key),
        instance: instance.to_owned(),
        last_release: time,
    };
    let former_access = last.into_iter().map(former).collect();
    let halted = tenant.halts.iter().filter(|(_, halt)| sources.until.is_none() && halt.is_active(sources.now));
    let halted = halted.map(|(scope, _)| {
        let path = scope_path(tenant, scope);
        format!("key releases in {path} are halted; the list shows who gets keys afterwards: keymesh halt status")
    });
    let is_leased = |key: &KeyId| {
        let keyring = tenant.keys.get(key).and_then(|key| tenant.keyrings.get(&key.keyring));
        keyring.is_some_and(|keyring| matches!(keyring.class, CustodyClass::Leased { .. }))
    };
    let lessees = tenant.nodes.iter().filter(|(_, placed)| placed.lessee).map(|(node, _)| node);
    let readers = keys.iter().any(is_leased).then(|| {
        let lessees = list_words(&sources.names.sorted(lessees));
        format!("leased keys can also be read by root on the nodes that lease them: {lessees}")
    });
    let heirs = BTreeSet::from_iter(keys.iter().filter_map(|key| heirs(tenant, key)));
    let unlisted = (inheriting.is_none() && !heirs.is_empty()).then(|| heirs::UNLISTED.to_owned());
    let entries = AccessEntries { access, former_access, heirs: inheriting.unwrap_or_default() };
    Ok(Report {
        sections: entries.sections(sources.until.is_some()),
        notes: search
            .has_gaps
            .then(|| UNKNOWN.to_owned())
            .into_iter()
            .chain(omitted)
            .chain(halted)
            .chain(heirs)
            .chain(unlisted)
            .chain(readers)
            .collect(),
        entries: Entries { access: Some(entries), ..Entries::default() },
        ..Report::default()
    })
}
