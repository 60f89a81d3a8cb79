//! The reasons why a machine did not get as far as a request for a key.

use keymesh_advisor::conditions::list::STUCK_CHANGES;
use keymesh_advisor::conditions::{Finding, LOST_ROOT, Stops};
use keymesh_entries::excerpts::machines::RevocationExcerpt;
use keymesh_mesh::release::RefusalReason;
use keymesh_wire::audit::{AuditKind, AuditRecord};
use keymesh_wire::body::{fleet_of_launcher, launcher_of_fleet};
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::disk::DiskRequest;
use crate::session::refusals::remedy;
use crate::text::Render;
use crate::text::format::printable;
use crate::text::ids::short;
use crate::text::names::Names;
use crate::text::time::moment;
use crate::text::view::View;

/// The answer for a machine without a request to explain.
#[derive(Debug, Serialize)]
pub(super) struct Obstacle {
    instance: Option<String>,
    /// Always false.
    permitted: bool,
    /// `revoked`, `membership-ended`, `enrolment-refused`, `not-enrolled`, `no-request`, `no-refusal` or `unavailable`.
    pub(super) because: &'static str,
    why: Vec<String>,
    next: Vec<String>,
}

impl Obstacle {
    fn new(instance: Option<&str>, because: &'static str, why: String, next: &str) -> Self {
        let next = next.replace("MACHINE", instance.unwrap_or("MACHINE"));
        let next = Some(next).filter(|next| !next.is_empty()).into_iter().collect();
        Self { instance: instance.map(str::to_owned), permitted: false, because, why: vec![why], next }
    }

    pub(super) fn of(
        revocation: Option<&RevocationExcerpt>,
        names: &Names,
        instance: Option<&str>,
        refusals: &[AuditRecord],
    ) -> Self {
        if let Some(denial) = revocation {
            let (by, time) = (names.name(&denial.author), moment(denial.time));
            return Self::new(
                instance,
                "revoked",
                format!("{} was revoked by {by} at {time}: {}", denial.subject_words(), denial.reason),
                &format!(
                    "if that was a mistake: keymesh lift {}",
                    denial.fleet.as_deref().map_or_else(|| "MACHINE".to_owned(), launcher_of_fleet)
                ),
            );
        }
        let is_stranger = |last: &&AuditRecord| instance.is_none() && last.kind != AuditKind::Enrolment;
        if let Some(last) = refusals.last().filter(is_stranger) {
            let agent = last.asker.map(|agent| format!(" ({})", short(&agent))).unwrap_or_default();
            let why = format!("an agent that belongs to no machine{agent} asked for a key at {}", moment(last.time));
            let next = "it may be the former agent of a reinstalled machine, or a copy; look for its id in `keymesh machine list`";
            return Self::new(None, "not-enrolled", why, next);
        }
        let last_of = |instance: Option<&str>| {
            let is_meant =
                |record: &&AuditRecord| record.kind == AuditKind::Enrolment && record.instance.as_deref() == instance;
            let record = refusals.iter().rev().find(is_meant)?;
            let reason = with_names(record.reason.as_deref().unwrap_or_default(), names);
            let fleet = record.launched_by.as_deref().and_then(fleet_of_launcher);
            let place = fleet.map(|fleet| format!(" in fleet {fleet}")).unwrap_or_default();
            Some((format!("refused{place} at {}: {reason}", moment(record.time)), remedy(record)))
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
                let next = "on the machine: keymesh-agent join FILE, with its fleet's file, or one from `keymesh machine add MACHINE`";
                let mut obstacle = Self::new(instance, "not-enrolled", why, next);
                obstacle.why.extend(unknown.iter().map(|(why, _)| format!("{why}; that may be this one")));
                obstacle
                    .next
                    .extend(unknown.map(|(_, next)| format!("only if that is refused in the same way: {next}")));
                obstacle
            }
        }
    }

    pub(super) fn after_end(instance: &str, end: &RefusalReason) -> Self {
        Self::new(Some(instance), "membership-ended", end.to_string(), end.cause().remedy())
    }

    pub(super) fn without_request(instance: &str) -> Self {
        let why = "it is enrolled, but the logs contain no request of it for a key".to_owned();
        let next = "on the machine, check that it reaches the nodes: keymesh-agent status; if they were replaced or restored, it needs a new file from `keymesh machine add MACHINE`. Or name a key: keymesh why MACHINE KEY";
        Self::new(Some(instance), "no-request", why, next)
    }

    pub(super) fn unformatted(instance: &str, remedy: &str) -> Self {
        let why = "it is enrolled, but does not format its disk, which may have data".to_owned();
        Self::new(Some(instance), "no-request", why, remedy)
    }

    /// Says that the refusal of a second key for an enrolled machine does not affect the first one.
    pub(super) fn add_original(&mut self, last_request: WallTime) {
        let time = moment(last_request);
        self.why.push(format!(
            "this does not affect the machine that enrolled first, which last asked for a key at {time}"
        ));
    }

    /// Advises a new ticket for a reinstalled machine.
    pub(super) fn advise_replacement(&mut self) {
        let machine = self.instance.as_deref().unwrap_or_default();
        self.next.push(format!("if that machine was reinstalled: keymesh machine add {machine} --replace"));
    }

    /// Replaces the advice, because the request of a new agent waits for a decision.
    pub(super) fn await_decision(&mut self, request: &DiskRequest) {
        self.why.extend(request.describe().lines().map(str::to_owned));
        self.next = vec![request.next_step()];
    }

    /// Replaces the advice for a revoked machine, because only its agent is revoked.
    pub(super) fn advise_for_agent(&mut self, agent: PrincipalId) {
        self.next = vec![
            "if the machine was reinstalled, run there: keymesh-agent join FILE, with a new file from `keymesh machine add`".to_owned(),
            format!("if revoking its agent was a mistake: keymesh lift {agent}"),
        ];
    }

    /// Adds what stops releases or enrolments in the whole tenant. Nodes record no refusal for an outage.
    pub(super) fn add_conditions(&mut self, tenant: &str, found: &[Finding]) {
        let has_to_enrol = matches!(self.because, "not-enrolled" | "enrolment-refused");
        // No join file helps then, and no advice about the custodians.
        if let Some(lost) = found.iter().find(|finding| has_to_enrol && finding.condition.code == LOST_ROOT) {
            self.why.push(lost.text());
            self.next = vec![lost.condition.remedy_for(tenant)];
            return;
        }
        if self.because == "no-request" && found.iter().any(|finding| finding.condition.code == LOST_ROOT) {
            let machine = self.instance.as_deref().unwrap_or_default();
            self.next = vec![format!("see whether its key is under that root: keymesh why {machine} KEY")];
        }
        for finding in found {
            let condition = finding.condition;
            if condition.stops.is_some() || (has_to_enrol && condition.code == STUCK_CHANGES) {
                self.why.push(finding.text());
                self.next.push(finding.remedy(tenant));
            }
            if self.because == "no-refusal" && condition.stops > Some(Stops::Part) {
                self.because = "unavailable";
            }
        }
    }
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
    use keymesh_advisor::conditions::{Condition, Subject};
    use keymesh_wire::audit::Outcome;
    use keymesh_wire::ids::{NodeId, RequestId};
    use keymesh_wire::reason::Reason;

    use super::*;

    #[test]
    fn an_outage_is_a_problem_although_no_machine_was_refused() {
        let is_bad = |code: &str| {
            let condition = Condition::with_code(code).expect("a row");
            let mut obstacle = Obstacle::of(None, &Names::default(), None, &[]);
            obstacle.add_conditions("acme", &[Finding::new(condition, Subject::Mesh, String::new())]);
            obstacle.is_bad()
        };
        assert_eq!(["too-few-custodians", "old-backup", STUCK_CHANGES].map(is_bad), [true, false, false]);
    }

    #[test]
    fn a_join_file_is_advised_only_once_a_lost_root_is_replaced() {
        let advises_file = |code: &str| {
            let condition = Condition::with_code(code).expect("a row");
            let found = [Finding::new(condition, Subject::Mesh, String::new())];
            let new = Obstacle::of(None, &Names::default(), Some("db"), &[]);
            [new, Obstacle::without_request("db")].map(|mut obstacle| {
                obstacle.add_conditions("acme", &found);
                obstacle.next.concat().contains("machine add")
            })
        };
        assert_eq!([LOST_ROOT, "lost-versions"].map(advises_file), [[false; 2], [true; 2]]);
    }

    #[test]
    fn the_refusal_of_an_agent_without_a_machine_is_shown() {
        let (node, request) = (NodeId::from_bytes([1; 32]), RequestId::from_bytes([2; 16]));
        let record = AuditRecord::new(AuditKind::QuorumPartial, Outcome::Refused, WallTime(0), node, request);
        assert_eq!(Obstacle::of(None, &Names::default(), None, &[record]).because, "not-enrolled");
    }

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
