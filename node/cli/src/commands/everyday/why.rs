//! `keymesh why`: explains why a machine gets no key, from its enrolment to the policies.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::machine::permits;
use keymesh_admin::policy::explain::{self, AccessExplanation, NoRefusal};
use keymesh_admin::policy::requests::Requests;
use keymesh_admin::session::audit_log::{gather, placed_doors};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::names::principal_names;
use keymesh_admin::session::partial_tenant::{PartialTenant, excerpts};
use keymesh_admin::session::subject::{self, Spelling};
use keymesh_admin::text::Render;
use keymesh_admin::text::format::printable;
use keymesh_admin::text::names::{Names, key_path};
use keymesh_admin::text::one_of::OneOf;
use keymesh_admin::text::time::moment;
use keymesh_admin::text::view::{Detail, View};
use keymesh_entries::excerpts::machines::{MachineExcerpt, MachineNames, NameQuery, RevocationExcerpt};
use keymesh_wire::api::AuditQuery;
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::reason::Reason;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;

use crate::output::Output;

/// The time for which refusals are searched.
const PERIOD: Millis = Millis::seconds(86_400);

/// Arguments of `keymesh why`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh why                # the machine that was refused last
  keymesh why db-1
  keymesh why i-0abc web-1   # would it get this key?

Exits with 1 if the machine does not get the key.")]
pub struct Why {
    /// The machine, by name, id or the start of its id [default: the one that was refused last]
    #[arg(value_name = "MACHINE")]
    machine: Option<String>,
    /// The key [default: the one that the machine was last refused, or else requested last]
    #[arg(value_name = "KEY")]
    key: Option<String>,
}

/// The reasons why a machine did not get as far as a request for a key.
#[derive(Debug, Serialize)]
struct Obstacle {
    instance: Option<String>,
    /// Always false.
    permitted: bool,
    /// `revoked`, `enrolment-refused`, `not-enrolled`, `no-request` or `no-refusal`.
    because: &'static str,
    why: Vec<String>,
    next: Vec<String>,
}

/// Runs the command.
pub fn run(env: &Env, why: &Why) -> Result<Output, AdminError> {
    excerpts::read(env, None, |mut part| answer(env, &mut part, why))
}

fn answer(env: &Env, part: &mut PartialTenant, why: &Why) -> Result<Output, AdminError> {
    let (tenant, names) = (part.tenant().tenant, part.undecided()?.with_former(principal_names(env, part.tenant())));
    let query = AuditQuery {
        tenant: Some(tenant),
        since: Some(WallTime(env.now().0.saturating_sub(PERIOD.0))),
        outcome: Some(Outcome::Refused),
        kind: why.machine.is_some().then_some(AuditKind::Enrolment),
        ..AuditQuery::default()
    };
    let doors = placed_doors(env, part.tenant(), part.doors());
    let gathered = gather(env, &doors, &query)?;
    let gaps: Vec<String> = gathered.silent.keys().map(|node| format!("the log of {node} is missing")).collect();
    let mut refusals: Vec<AuditRecord> = gathered.into_records().collect();
    refusals.retain(|record| record.instance.is_some() || record.kind == AuditKind::Enrolment);
    refusals.sort_by_key(|record| record.time);
    let instance = match &why.machine {
        Some(text) => Some(find(part, &refusals, text)?),
        None => refusals.last().and_then(|record| record.instance.clone()),
    };
    let machine = instance.as_ref().map(|id| part.machine(id)).transpose()?;
    let revocation = machine.as_ref().and_then(MachineExcerpt::first_revocation);
    let mut obstacle = Obstacle::of(revocation, &names, instance.as_deref(), &refusals);
    if let Some(machine) = machine.as_ref().filter(|machine| !machine.holders.is_empty()) {
        let id = &machine.instance;
        let requests = Requests::read(env, &doors, tenant, Some(id), 1)?;
        let last = requests.records.last();
        // An alarm means that the machine has another key or other facts than when it enrolled.
        let is_alarm = |record: &AuditRecord| {
            let is_newer = last.is_none_or(|last| record.time > last.time) && record.instance.as_ref() == Some(id);
            is_newer && matches!(record.cause(), Some(Reason::FactsChanged | Reason::OtherKey | Reason::OtherInstance))
        };
        let requested = last.filter(|last| last.outcome == Outcome::Allowed).and_then(|last| last.key);
        let key = why.key.clone().or(requested.map(|key| key.to_string()));
        if why.key.is_some() || obstacle.because != "enrolment-refused" || !refusals.iter().any(is_alarm) {
            if key.is_some() || last.is_some() {
                return explained(env, part, machine, key.as_deref());
            }
            if obstacle.because != "revoked" {
                obstacle = Obstacle::without_request(id);
            }
        }
    }
    obstacle.why.extend(gaps);
    Ok(Output::of(&obstacle, Detail::Summary))
}

/// The decision of the nodes about a request, and the command that would permit it.
#[derive(Debug, Serialize)]
struct Explained {
    #[serde(flatten)]
    decision: OneOf<AccessExplanation, NoRefusal>,
    #[serde(skip)]
    command: Option<String>,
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

/// Explains the request of an enrolled machine for a key, or else its last refusal.
fn explained(
    env: &Env,
    part: &mut PartialTenant,
    machine: &MachineExcerpt,
    key: Option<&str>,
) -> Result<Output, AdminError> {
    let decision = explain::access_of(env, part, machine, key, None, &[])?;
    let (tenant, key) = match &decision {
        OneOf::Usual(explanation) => (part.tenant(), explanation.refused_by_policy()),
        OneOf::Other(_) => (part.tenant(), None),
    };
    let key = key.filter(|key| permits::scopes_with_other_rules(tenant, key).is_empty());
    let command = key.map(|key| format!("keymesh machine add {} --key {}", machine.instance, key_path(tenant, &key)));
    Ok(Output::summary(&Explained { decision, command }))
}

/// Finds a machine that enrolled, tried to, was added or was revoked.
fn find(part: &mut PartialTenant, refusals: &[AuditRecord], text: &str) -> Result<String, AdminError> {
    let named = subject::normalised(text);
    let MachineNames { enrolled, revoked, .. } =
        part.machine_names(&NameQuery { named: named.clone(), revoked: false })?;
    let refused = refusals.iter().filter_map(|record| record.instance.clone());
    let known = enrolled.into_iter().chain(refused).chain(revoked).chain(permits::machines(part.tenant()));
    let mut found = subject::among(known, text, Spelling::Start)?;
    let full = keymesh_admin::session::names::instance(text);
    if found.is_none() && full.is_err() {
        found =
            subject::among(part.machine_names(&NameQuery { named, revoked: true })?.revoked, text, Spelling::Start)?;
    }
    let tenant = part.tenant();
    found.or(full.ok()).ok_or_else(|| {
        AdminError::not_found("machine", text, format!("tenant {}", tenant.name)).hint(
            "the start of an id needs six characters; see `keymesh machine list`. `keymesh why` alone shows the last \
             refusal, also of an unknown machine",
        )
    })
}

impl Obstacle {
    fn new(instance: Option<&str>, because: &'static str, why: String, next: &str) -> Self {
        let next = next.replace("MACHINE", instance.unwrap_or("MACHINE"));
        let next = Some(next).filter(|next| !next.is_empty()).into_iter().collect();
        Self { instance: instance.map(str::to_owned), permitted: false, because, why: vec![why], next }
    }

    fn of(
        revocation: Option<&RevocationExcerpt>,
        names: &Names,
        instance: Option<&str>,
        refusals: &[AuditRecord],
    ) -> Self {
        if let Some(denial) = revocation {
            let (by, time) = (names.name(&denial.author), moment(denial.time));
            let next = format!("if that was a mistake: keymesh revocation lift {}", denial.statement);
            return Self::new(
                instance,
                "revoked",
                format!("it was revoked by {by} at {time}: {}", denial.reason),
                &next,
            );
        }
        let last_of = |instance: Option<&str>| {
            let is_meant =
                |record: &&AuditRecord| record.kind == AuditKind::Enrolment && record.instance.as_deref() == instance;
            let record = refusals.iter().rev().find(is_meant)?;
            let reason = with_names(record.reason.as_deref().unwrap_or_default(), names);
            Some((format!("refused at {}: {reason}", moment(record.time)), remedy(record)))
        };
        // Nodes cannot tell which machine showed invalid evidence.
        let unknown =
            last_of(None).map(|(why, next)| (format!("the enrolment of an unidentified machine was {why}"), next));
        match (instance.and_then(|id| last_of(Some(id))), unknown) {
            (Some((why, next)), _) => {
                Self::new(instance, "enrolment-refused", format!("its enrolment was {why}"), next)
            }
            (None, Some((why, next))) if instance.is_none() => Self::new(None, "enrolment-refused", why, next),
            (None, None) if instance.is_none() => {
                Self::new(None, "no-refusal", "no machine was refused in the last 24 hours".to_owned(), "")
            }
            (None, unknown) => {
                let why = "it is not enrolled, and no refusal of the last 24 hours names it".to_owned();
                let next = "on the machine: keymesh-agent join FILE, with the file from `keymesh machine add MACHINE`";
                let mut obstacle = Self::new(instance, "not-enrolled", why, next);
                obstacle.why.extend(unknown.iter().map(|(why, _)| format!("{why}; that may be this one")));
                obstacle.next.extend(unknown.map(|(_, next)| next.to_owned()));
                obstacle
            }
        }
    }

    fn without_request(instance: &str) -> Self {
        let why = "it is enrolled, but the logs contain no request of it for a key".to_owned();
        let next = "on the machine, check that it reaches the nodes: keymesh-agent status; or name a key: keymesh why MACHINE KEY";
        Self::new(Some(instance), "no-request", why, next)
    }
}

/// Returns what helps against a recorded refusal.
fn remedy(record: &AuditRecord) -> &'static str {
    record.cause().map_or("repeat it on the machine; if that fails, see keymesh status", Reason::remedy)
}

/// Replaces the ids of people in a text by their names.
fn with_names(text: &str, names: &Names) -> String {
    let named = |word: &str| word.parse().map_or_else(|_| word.to_owned(), |id| names.name(&id));
    text.split(' ').map(named).collect::<Vec<_>>().join(" ")
}

impl Render for Obstacle {
    fn text(&self, _: &View) -> String {
        let indent = if self.instance.is_some() { "  " } else { "" };
        let title = self.instance.iter().map(|instance| format!("NO KEY for {instance}"));
        let why = self.why.iter().map(|why| format!("{indent}{why}"));
        let next = self.next.iter().map(|next| format!("{indent}fix: {next}"));
        title.chain(why).chain(next).map(|line| printable(&line)).collect::<Vec<_>>().join("\n")
    }

    fn is_bad(&self) -> bool {
        self.because != "no-refusal"
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{NodeId, RequestId};

    use super::*;

    #[test]
    fn the_remedy_does_not_depend_on_names_in_the_reason() {
        let (node, request) = (NodeId::from_bytes([1; 32]), RequestId::from_bytes([2; 16]));
        let mut record = AuditRecord::new(AuditKind::Enrolment, Outcome::Refused, WallTime(0), node, request);
        for name in ["web-2", "fire-alarm", "game-launcher", "evidence", "clocks"] {
            record.refuse(Reason::TicketInstance, format!("the ticket is for instance join:{name}"));
            let of_old_node = AuditRecord { reason_code: None, ..record.clone() };
            assert_eq!([remedy(&record), remedy(&of_old_node)], [Reason::TicketInstance.remedy(); 2], "{name}");
        }
    }
}
