//! Handles two machines that used the same agent key: shows what nodes saw of each, and accepts one or refuses both.

use keymesh_wire::body::Body;
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::receipt::{DetectedFork, NewHistory, ReceiptSummary};
use keymesh_wire::time::WallTime;
use serde::Serialize;
use serde_json::json;

use super::revoke;
use crate::error::AdminError;
use crate::plan::{Draft, Plan};
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::partial_tenant::{self, PartialTenant};
use crate::session::{clock, subject};
use crate::text::format::count;
use crate::text::table::Table;
use crate::text::time::moment;

/// An instance with the alarms about its agents.
struct AlarmedInstance {
    instance: String,
    /// The agents bound to it, each with its alarms.
    agents: Vec<(PrincipalId, Vec<DetectedFork>)>,
}

impl AlarmedInstance {
    fn of(part: &mut PartialTenant, text: &str) -> Result<Self, AdminError> {
        let named = subject::instance(part, text)?;
        named.ensure_not_hidden(part)?;
        let claims = named.seen.into_iter().flat_map(|entry| entry.claims);
        let agents: Vec<_> =
            claims.filter(|claim| !claim.roots.is_empty()).map(|claim| (claim.agent, claim.forks)).collect();
        if agents.is_empty() {
            return Err(AdminError::usage(format!(
                "no agent is bound to {}, so there is nothing to accept or reject",
                named.id
            ))
            .hint("see `keymesh instance list`"));
        }
        Ok(Self { instance: named.id, agents })
    }

    fn forks(&self) -> impl Iterator<Item = &DetectedFork> {
        self.agents.iter().flat_map(|(_, forks)| forks)
    }

    fn side_by_side(&self) -> Vec<String> {
        let lines = self.forks().flat_map(|fork| side_by_side(fork).lines().map(str::to_owned).collect::<Vec<_>>());
        lines.collect()
    }

    fn report(&self) -> AlarmReport {
        AlarmReport { instance: self.instance.clone(), forks: self.forks().cloned().collect() }
    }
}

/// What accepting and rejecting an instance add to the JSON of the statements.
#[derive(Debug, Serialize)]
struct AlarmReport {
    instance: String,
    forks: Vec<DetectedFork>,
}

/// Returns the outcome of `keymesh instance accept`. Everything seen before `until` is ignored.
fn accepted(sent: SentReport, alarms: &AlarmReport, until: WallTime) -> ChangeOutcome {
    let what = match alarms.forks.len() {
        0 => "It had no alarms; you can now restore it to an earlier state".to_owned(),
        forks => format!("{} cleared", count(forks, "alarm")),
    };
    let what = format!("{} {} accepted. {what}", alarms.instance, sent.verb());
    ChangeOutcome::new(sent, what).facts(alarms).facts(json!({ "until": until }))
}

/// Returns the outcome of `keymesh instance reject`, which revoked the agent.
fn rejected(revocation: ChangeOutcome, alarms: &AlarmReport) -> ChangeOutcome {
    let next = format!(
        "Neither machine gets a key. To let the legitimate one continue, run `keymesh-agent identity new` on it, and enrol \
         it with a new ticket: keymesh ticket issue --instance {}",
        alarms.instance
    );
    revocation.line(next).facts(alarms)
}

/// Compares the requests of two machines in a table.
pub(crate) fn side_by_side(DetectedFork { known, shown, .. }: &DetectedFork) -> String {
    let mut table = Table::new(["", "FIRST SEEN", "THEN SEEN"]);
    let mut row =
        |what: &str, of: &dyn Fn(&ReceiptSummary) -> String| table.row([what.to_owned(), of(known), of(shown)]);
    row("asked at", &|seen| moment(seen.time));
    row("boot", &|seen| seen.boot.clone());
    row("openings of the volume", &|seen| seen.count.to_string());
    table.or("")
}

/// Accepts the next machine that requests a key.
pub fn accept(env: &Env, text: &str) -> Result<Plan, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |mut part| {
        let alarmed = AlarmedInstance::of(&mut part, text)?;
        let seen = alarmed.forks().flat_map(|fork| [fork.known.time, fork.shown.time]).max();
        // With alarms, ignore everything up to the last of them; without, everything up to now. The time of the
        // statement limits this, so a slow clock here would leave the alarm in place.
        let now = clock::now(env)?;
        let until = seen.map_or(now, |seen| WallTime(seen.0 + 1));
        drop(part);
        let mut changes = ChangeSet::on_tenant(env)?;
        for (agent, _) in alarmed.agents.iter().filter(|(_, forks)| seen.is_none() || !forks.is_empty()) {
            changes.add_at(now, &Body::BeginHistory(NewHistory { agent: *agent, until }))?;
        }
        let warning = "The next machine that requests the key is accepted. Make sure that only one is running.";
        let draft = Draft::of(env, changes).warn([alarmed.side_by_side(), vec![warning.to_owned()]].concat());
        Ok(draft.send(NodeSelection::All, move |_, sent| accepted(sent.report(), &alarmed.report(), until)))
    })
}

/// Refuses both machines.
pub fn reject(env: &Env, text: &str) -> Result<Plan, AdminError> {
    let alarmed = partial_tenant::with(env, NodeSelection::First, |mut part| AlarmedInstance::of(&mut part, text))?;
    let Some((agent, _)) = alarmed.agents.iter().find(|(_, forks)| !forks.is_empty()) else {
        return Err(AdminError::usage(format!("no second machine used the key of {}", alarmed.instance))
            .hint(format!("to refuse the instance anyway, run: keymesh instance revoke {}", alarmed.instance)));
    };
    alarmed.side_by_side().into_iter().for_each(|line| env.progress(line));
    let reason = "two machines used this agent's key";
    let revocation = revoke::agent(env, &agent.to_string(), reason)?;
    Ok(revocation.map(move |revoked| rejected(revoked.outcome(), &alarmed.report())))
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::{KeyId, StatementId};

    use super::*;
    use crate::machine::revoke::tests::revoked_agent;
    use crate::report::outcome::StatementStatus;
    use crate::testing::golden::assert_matches;
    use crate::testing::reports::sent;

    #[test]
    fn decisions_on_alarms() {
        let time = WallTime(1_790_000_000_000);
        let seen = |count, boot: &str| ReceiptSummary { count, boot: boot.to_owned(), time };
        let fork = DetectedFork {
            statement: StatementId::from_bytes([6; 32]),
            key: KeyId::from_bytes([7; 32]),
            known: seen(3, "0a"),
            shown: seen(2, "0b"),
        };
        let alarms = AlarmReport { instance: "aws:123456789012:i-0abc".into(), forks: vec![fork] };
        let sent = sent("begin-history", StatementStatus::Waits { have: 1, required: 2 });
        assert_matches("instance-accept", &accepted(sent, &alarms, time));
        assert_matches("instance-reject", &rejected(revoked_agent(), &alarms));
    }
}
