//! Explains why a machine gets no key: from its enrolment and the policies to the nodes that have to release it.

mod obstacle;
mod pending;
mod service;

use std::collections::BTreeSet;

use keymesh_advisor::conditions::Condition;
use keymesh_advisor::conditions::list::UNFORMATTED_DISKS;
use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::policy::permits;
use keymesh_entries::excerpts::machines::{MachineExcerpt, MachineNames, NameQuery};
use keymesh_wire::api::AuditQuery;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::body::Ending;
use keymesh_wire::ids::{KeyId, NodeId, VersionId};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use self::obstacle::Obstacle;
use self::pending::PendingChange;
use self::service::{Outage, Service};
use crate::error::AdminError;
use crate::fleet::why::{Refusal, is_for_revocation, unresolved};
use crate::policy::explain::{self, AccessExplanation, NoRefusal};
use crate::policy::requests::Requests;
use crate::session::audit_log::{gather, placed_doors};
use crate::session::clock;
use crate::session::env::Env;
use crate::session::names::{self, principal_names};
use crate::session::node_reports::query_nodes;
use crate::session::partial_tenant::excerpts::Undecided;
use crate::session::partial_tenant::{PartialTenant, excerpts};
use crate::session::refusals::PERIOD;
use crate::session::subject::{self, Spelling};
use crate::text::Render;
use crate::text::format::{list_words, printable};
use crate::text::ids::short;
use crate::text::names::key_path;
use crate::text::one_of::OneOf;
use crate::text::view::View;
use crate::{disk, lift};

/// The result of `keymesh why`.
#[derive(Debug, Serialize)]
pub struct WhyReport {
    #[serde(flatten)]
    answer: OneOf<Explained, Obstacle>,
    /// The tenant's nodes whose audit logs were not read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_logs: Vec<String>,
    /// The nodes whose audit logs were read.
    #[serde(skip)]
    read_logs: Vec<String>,
    /// The proposals that would change the answer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pending: Vec<PendingChange>,
    /// The renewals and new keys that custodians refused to a machine that has not succeeded since.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    refused_votes: Vec<Refusal>,
    /// The remedy if the machine refuses to format a disk, unless the answer has it. One node can claim that, so it is only a note.
    #[serde(skip_serializing_if = "Option::is_none")]
    unformatted_disk: Option<String>,
}

/// The decision of the nodes about a request, and the command that would permit it.
#[derive(Debug, Serialize)]
struct Explained {
    #[serde(flatten)]
    decision: OneOf<AccessExplanation, NoRefusal>,
    #[serde(skip)]
    command: Option<String>,
}

/// Explains whether a machine gets a key. The default machine is the one that was refused last, and the default key the
/// one that the machine requested last.
pub fn read(env: &Env, machine: Option<&str>, key: Option<&str>) -> Result<WhyReport, AdminError> {
    let (mesh, nodes) = query_nodes(env)?;
    excerpts::read(env, None, |mut part| {
        let service = Service::new(env, mesh, &nodes, part.tenant().id());
        let undecided = part.undecided()?;
        let report = report(env, &mut part, &undecided, &service, machine, key)?;
        // A waiting step may end the refusal. Large changes need the whole document, so they are read only then.
        if report.is_bad() {
            undecided.with_steps()?;
        }
        Ok(report)
    })
}

fn report(
    env: &Env,
    part: &mut PartialTenant,
    undecided: &Undecided,
    service: &Service<'_>,
    named: Option<&str>,
    key: Option<&str>,
) -> Result<WhyReport, AdminError> {
    let (tenant, names) = (part.tenant().id(), undecided.with_former(principal_names(env, part.tenant())));
    let query = AuditQuery {
        tenant: Some(tenant),
        since: Some(WallTime(clock::best(env).0.saturating_sub(PERIOD.0))),
        outcome: Some(Outcome::Refused),
        kind: named.is_some().then_some(AuditKind::Enrolment),
        ..AuditQuery::default()
    };
    let doors = placed_doors(env, part.tenant(), part.doors());
    let gathered = gather(env, &doors, &query)?;
    let read: BTreeSet<NodeId> = gathered.nodes.iter().map(|pages| pages.node).collect();
    let missing_logs = names.sorted(part.tenant().nodes().keys().filter(|node| !read.contains(*node)));
    let read_logs = names.sorted(&read);
    let mut refusals: Vec<AuditRecord> = gathered.into_records().collect();
    let is_stranger = |record: &AuditRecord| record.cause() == Some(Reason::NotEnrolled);
    refusals.retain(|record| record.instance.is_some() || record.kind == AuditKind::Enrolment || is_stranger(record));
    refusals.sort_by_key(|record| record.time);
    let instance = match named {
        Some(text) => Some(find(part, undecided, &refusals, text)?),
        None => refusals.last().and_then(|record| record.instance.clone()),
    };
    let machine = instance.as_ref().map(|id| part.machine(id)).transpose()?;
    let revocation = machine.as_ref().and_then(MachineExcerpt::first_revocation);
    let mut obstacle = Obstacle::of(revocation, &names, instance.as_deref(), &refusals);
    let pending = machine.as_ref().map_or(Ok(Vec::new()), |machine| pending::about(machine, part, undecided))?;
    if let Some(machine) = machine.as_ref().filter(|machine| machine.revocation.is_none())
        && let Some(holder) =
            machine.holders.iter().find(|holder| holder.revocation.as_ref().is_some_and(|one| one.fleet.is_none()))
    {
        obstacle.advise_for_agent(holder.agent);
    }
    let (mut refused_votes, mut unformatted_disk) = (Vec::new(), None);
    if let Some(machine) = machine.as_ref().filter(|machine| !machine.holders.is_empty()) {
        // The other nodes would only cause another timeout.
        let answering: Vec<_> =
            doors.iter().filter(|door| door.node.is_none_or(|node| read.contains(&node))).cloned().collect();
        unformatted_disk = Condition::with_code(UNFORMATTED_DISKS)
            .filter(|_| disk::is_unformatted(env, part.tenant(), &answering, &machine.instance))
            .map(|condition| condition.remedy_for(part.tenant().name()));
        if let Some(holder) = machine.holders.iter().find(|holder| holder.facts.own_keyring().is_some()) {
            let all = AuditQuery { instance: instance.clone(), outcome: None, kind: None, ..query };
            let votes = gather(env, &doors, &all)?
                .into_records()
                .filter(|record| matches!(record.kind, AuditKind::Enrolment | AuditKind::KeyVote));
            // The answer itself names a revocation that is still in force.
            let own = votes.filter(|record| record.asker == Some(holder.agent) && !is_for_revocation(record));
            refused_votes = unresolved(own.collect());
        }
        let requests = Requests::read(env, &doors, tenant, Some(&machine.instance), 1)?;
        let last = requests.records.last();
        let alarm = alarm(&refusals, &machine.instance, last);
        match alarm.filter(|_| key.is_none() && obstacle.because == "enrolment-refused") {
            Some(alarm) => {
                if let Some(last) = last.filter(|_| matches!(alarm, Reason::OtherKey | Reason::Reinstalled)) {
                    obstacle.add_original(last.time);
                }
                if alarm == Reason::Reinstalled {
                    disk::waiting(env, part)?
                        .of_new_agents(&machine.instance)
                        .for_each(|one| obstacle.await_decision(one));
                } else if alarm == Reason::OtherKey && last.is_some() {
                    obstacle.advise_replacement();
                }
            }
            None if key.is_some() || last.is_some() => {
                let mut explained = explained(env, part, service, machine, key, last)?;
                let has_tried =
                    !refused_votes.is_empty() || last.and_then(AuditRecord::cause) == Some(Reason::MembershipEnded);
                if has_tried && let OneOf::Usual(explanation) = &mut explained.decision {
                    explanation.note_failed_renewal();
                }
                let answer = OneOf::Usual(explained);
                return Ok(WhyReport { answer, missing_logs, read_logs, pending, refused_votes, unformatted_disk });
            }
            None if obstacle.because == "revoked" => {}
            None => {
                obstacle = match machine.holders[0].end(clock::best(env)) {
                    Some(end) => Obstacle::after_end(&machine.instance, &end),
                    None => match unformatted_disk.take() {
                        Some(remedy) => Obstacle::unformatted(&machine.instance, &remedy),
                        None => Obstacle::without_request(&machine.instance),
                    },
                }
            }
        }
    }
    if obstacle.because != "revoked" {
        let found = service.conditions(part)?;
        obstacle.add_conditions(part.tenant().name(), &found);
    }
    Ok(WhyReport { answer: OneOf::Other(obstacle), missing_logs, read_logs, pending, refused_votes, unformatted_disk })
}

/// Returns the newest reason since its `last` request for which an enrolled machine seems to have another key or other
/// facts.
fn alarm(refusals: &[AuditRecord], instance: &str, last: Option<&AuditRecord>) -> Option<Reason> {
    let is_newer = |record: &&AuditRecord| {
        last.is_none_or(|last| record.time > last.time) && record.instance.as_deref() == Some(instance)
    };
    let mut causes = refusals.iter().rev().filter(is_newer).filter_map(AuditRecord::cause);
    causes.find(|cause| {
        matches!(cause, Reason::FactsChanged | Reason::OtherKey | Reason::Reinstalled | Reason::OtherInstance)
    })
}

/// Explains the request of an enrolled machine for a key, or else its `last` one.
fn explained(
    env: &Env,
    part: &mut PartialTenant,
    service: &Service<'_>,
    machine: &MachineExcerpt,
    key: Option<&str>,
    last: Option<&AuditRecord>,
) -> Result<Explained, AdminError> {
    let requested = last.filter(|last| last.outcome == Outcome::Allowed).and_then(|last| last.key);
    let key = key.map(str::to_owned).or(requested.map(|key| key.to_string()));
    let mut decision = explain::access_of(env, part, machine, key.as_deref(), None, &[])?;
    let OneOf::Usual(explanation) = &mut decision else { return Ok(Explained { decision, command: None }) };
    if !explanation.is_permitted() {
        add_requests(env, part, &machine.instance, explanation)?;
    }
    let last = last.filter(|last| last.key == Some(explanation.key()));
    let is_confidential = machine.holders.iter().any(|holder| holder.facts.confidential_kind().is_some());
    let cause = last.and_then(AuditRecord::cause).filter(|cause| depends_on_request(*cause, is_confidential));
    if let Some(cause) = cause.filter(|_| explanation.is_permitted()) {
        let asked = last.and_then(|last| last.version).filter(|_| cause == Reason::NoVersion);
        match asked.filter(|version| has_ended(part.tenant(), &explanation.key(), version)) {
            Some(version) => {
                let why = format!("it asks for version {}, which admins have ended", short(&version));
                explanation.add_obstacle("no-version", vec![why], vec![lift::RESCUE.to_owned()]);
            }
            None => {
                let why = format!("its last request was refused, and the next one may be, too: {}", cause.problem());
                explanation.add_obstacle("depends", vec![why], vec![cause.remedy().to_owned()]);
            }
        }
    }
    // A volume keeps its version of the key.
    let version = last.filter(|last| last.receipt.is_some()).and_then(|last| last.version);
    match service.outage(env, part, (explanation.key(), version), explanation.is_counted)? {
        Some(Outage { lease: Some(lease), why, .. }) => explanation.add_notes([vec![lease], why].concat()),
        Some(Outage { lease: None, because, why, next }) => explanation.add_obstacle(because, why, next),
        None => {}
    }
    let tenant = part.tenant();
    let key = explanation.refused_by_policy().filter(|key| permits::scopes_with_other_rules(tenant, key).is_empty());
    let has_ticket = machine.holders.iter().all(|holder| holder.facts.fleet().is_none());
    let command = key
        .filter(|_| has_ticket)
        .map(|key| format!("keymesh machine add {} --key {}", machine.instance, key_path(tenant, &key)));
    Ok(Explained { decision, command })
}

fn has_ended(tenant: &PartialState, key: &KeyId, version: &VersionId) -> bool {
    let mut versions = tenant.loaded_keys().get(key).into_iter().flat_map(|key| &key.versions);
    versions.any(|one| one.wrapped.version == *version && one.ending == Some(Ending::Final))
}

/// Adds who decides about the machine's request for the key of a disk.
fn add_requests(
    env: &Env,
    part: &PartialTenant,
    instance: &str,
    explanation: &mut AccessExplanation,
) -> Result<(), AdminError> {
    let Some(mut known) = disk::about_key(env, part, explanation.key())? else { return Ok(()) };
    // Excerpts have no loans, so the explanation could be wrong.
    excerpts::whole(part.tenant())?;
    known.requests.retain(|request| request.concerns(instance));
    if !known.requests.is_empty() {
        let (why, next) = known.requests.iter().map(|request| (request.describe(), request.next_step())).unzip();
        explanation.await_decision(why, next);
    }
    Ok(())
}

/// Returns true if a refusal follows from something that only the request shows, so that no prediction finds it.
fn depends_on_request(cause: Reason, is_confidential: bool) -> bool {
    let of_every_machine = [
        Reason::QuoteMissing,
        Reason::QuoteInvalid,
        Reason::ProofMissing,
        Reason::ProofInvalid,
        Reason::ClockDifference,
        Reason::NoVersion,
        Reason::RequesterTooOld,
        Reason::InvalidRequest,
        Reason::InvalidCiphertext,
    ];
    // Policies read the measurements in a confidential machine's fresh quote.
    of_every_machine.contains(&cause) || (is_confidential && matches!(cause, Reason::NoPermit | Reason::Forbidden))
}

/// Finds a machine that enrolled, tried to, was added or was revoked.
fn find(
    part: &mut PartialTenant,
    undecided: &Undecided,
    refusals: &[AuditRecord],
    text: &str,
) -> Result<String, AdminError> {
    let named = subject::normalised(text);
    let MachineNames { enrolled, revoked, owners, .. } =
        part.machine_names(&NameQuery { named: named.clone(), revoked: false })?;
    let refused = refusals.iter().filter_map(|record| record.instance.clone());
    let added = permits::machines(part.tenant()).chain(undecided.proposed_machines());
    let known = enrolled.into_iter().chain(refused).chain(revoked).chain(owners).chain(added);
    let mut found = subject::among(known, text, Spelling::Start)?;
    let full = names::instance(text);
    if found.is_none() && full.is_err() {
        found =
            subject::among(part.machine_names(&NameQuery { named, revoked: true })?.revoked, text, Spelling::Start)?;
    }
    let tenant = part.tenant();
    found.or(full.ok()).ok_or_else(|| {
        AdminError::not_found("machine", text, format!("tenant {}", tenant.name())).hint(
            "the start of an id needs six characters; see `keymesh machine list`. `keymesh why` alone shows the last \
             refusal, also of an unknown machine; for a fleet, write fleet:NAME",
        )
    })
}

impl Render for WhyReport {
    fn text(&self, view: &View) -> String {
        let pending = self.pending.iter().filter(|_| self.is_bad()).map(|change| format!("\n{change}"));
        let votes = self.refused_votes.iter().map(|refusal| format!("\n{refusal}"));
        let disk = self
            .unformatted_disk
            .iter()
            .map(|remedy| format!("\nnote: it does not format a disk, which may have data: {remedy}"));
        let answer = self.answer.text(view) + &votes.chain(pending).chain(disk).collect::<String>();
        if self.missing_logs.is_empty() {
            return answer;
        }
        let (read, missing) = (list_words(&self.read_logs), list_words(&self.missing_logs));
        let note = format!("note: read only the logs of {read}, so requests and refusals at {missing} may be missing");
        format!("{answer}\n{}", printable(&note))
    }

    fn is_bad(&self) -> bool {
        self.answer.is_bad()
    }
}

impl Render for Explained {
    fn text(&self, view: &View) -> String {
        let advice = self.command.iter().map(|command| format!("\n  - if it should have this key: {command}"));
        self.decision.text(view) + &advice.collect::<String>()
    }

    fn is_bad(&self) -> bool {
        self.decision.is_bad()
    }
}
