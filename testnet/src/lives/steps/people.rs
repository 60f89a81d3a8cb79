//! Admins come and go, follow advice, and interrupt commands.

use std::time::Duration;

use super::{Step, machines};
use crate::lives::advice;
use crate::lives::commands::{output, words};
use crate::lives::fault::{Check, Fault};
use crate::lives::life::{Life, text};
use crate::lives::model::FOUNDERS;

/// The file with which people find the mesh.
pub(crate) const INVITATION: &str = "demo.json";

pub const STEPS: &[Step] = &[
    Step {
        name: "add-admin",
        weight: |model| model.weight(model.colleague.is_none(), 3),
        run: |life| {
            let name = life.dice.name("dora");
            let id = life.net.new_person(&name)?;
            life.must_agree(&format!("admin add {name}={id}"))?;
            invite(life, &name)?;
            life.must(&name, "context set --default-tenant acme")?;
            life.must(&name, "key list")?;
            life.model.colleague = Some(name);
            Ok(())
        },
    },
    Step {
        name: "revoke-admin",
        weight: |model| model.weight(model.colleague.is_some(), 3),
        run: |life| {
            let name = life.dice.pick(life.model.colleague.take());
            if life.dice.below(2, "suspended") == 0 {
                life.must("ann", &format!("admin suspend {name}"))?;
                let lift = propose(life, &format!("admin restore {name}"))?;
                life.may("cleo", &format!("person revoke {name}"))?;
                expect_outdated(life, &lift)?;
            }
            // The command fails while keys remain due. The checks see whether the rights have ended.
            for person in life.dice.shuffle(FOUNDERS) {
                life.may(&person, &format!("person revoke {name}"))?;
            }
            life.model.former_admins.insert(name);
            Ok(())
        },
    },
    Step { name: "repeat-revoked-grant", weight: |model| model.weight(true, 2), run: repeat_revoked_grant },
    Step { name: "revoke-candidate", weight: |model| model.weight(true, 2), run: revoke_candidate },
    Step { name: "revoke-future-gateway", weight: |model| model.weight(true, 1), run: revoke_future_gateway },
    Step { name: "lower-endorsements", weight: |model| model.weight(true, 1), run: lower_endorsements },
    Step {
        name: "follow-advice",
        weight: |model| model.weight(true, 2 + 3 * model.unfinished()),
        run: |life| {
            let status = life.soon(|| life.look("status"))?;
            let remedies: Vec<String> =
                status.list("/conditions")?.iter().map(|found| text(&found["remedy"])).collect();
            advice::follow(life, &remedies.join("\n"))
        },
    },
    Step {
        name: "interrupt-next-command",
        weight: |_| 5,
        run: |life| {
            life.interruption = Some(Duration::from_millis(10 + life.dice.below(150, "milliseconds")));
            Ok(())
        },
    },
];

/// Lets a pipeline with a delegated role run again after an admin revoked what it had granted.
fn repeat_revoked_grant(life: &mut Life) -> Result<(), Fault> {
    let [pipeline, member] = ["pipeline", "member"].map(|kind| life.dice.name(kind));
    let (pipeline_id, member_id) = (life.net.new_person(&pipeline)?, life.net.new_person(&member)?);
    life.must_agree(&format!("role grant {pipeline}={pipeline_id} delegator auditor --scope pay"))?;
    invite(life, &pipeline)?;
    life.must(&pipeline, "context set --default-tenant acme")?;
    let grant = format!("role grant {member}={member_id} auditor --scope pay");
    life.must(&pipeline, &grant)?;
    let has_role = |life: &Life| {
        Ok::<_, Fault>(life.look("role list")?.list("/roles")?.iter().any(|role| role["name"] == *member))
    };
    life.soon(|| Check::Effect.require(has_role(life)?, format!("{member} did not get the role")))?;
    life.must(&life.founder(), &format!("role revoke {member} auditor --scope pay"))?;
    life.soon(|| Check::Refusal.require(!has_role(life)?, format!("{member} keeps a revoked role")))?;

    life.say(format!("{pipeline}$ keymesh {grant}"));
    let again = life.keymesh(&pipeline).run(words(&grant))?;
    let is_refused = !again.succeeded() && !has_role(life)?;
    Check::Refusal.require(is_refused, format!("{pipeline} gave a revoked role again: {}", output(&again)))
}

/// Lets Ann run a command, and returns its proposal.
pub(super) fn propose(life: &mut Life, line: &str) -> Result<String, Fault> {
    Ok(life.must("ann", line)?.text("/statements/0/statement")?)
}

/// Requires that a proposal of Ann cannot be approved, and withdraws it.
pub(super) fn expect_outdated(life: &mut Life, id: &str) -> Result<(), Fault> {
    let approval = life.keymesh("bob").run(["approve", id])?;
    Check::Refusal
        .require(!approval.succeeded(), format!("a proposal survived a later decision: {}", output(&approval)))?;
    life.must("ann", &format!("pending withdraw {id}"))?;
    expect_state(life, id, "void")
}

fn expect_state(life: &Life, id: &str, state: &str) -> Result<(), Fault> {
    life.soon(|| {
        let report = life.look("report changes")?;
        let entry = report.list("/changes")?.iter().find(|entry| entry["statement"] == id);
        let is_right = entry.is_some_and(|entry| entry["state"] == state);
        Check::Effect.require(is_right, format!("a proposal should be {state}, but the report has {entry:?}"))
    })
}

/// Revokes a person whose role still waits for its approval.
fn revoke_candidate(life: &mut Life) -> Result<(), Fault> {
    let name = life.dice.name("candidate");
    let id = life.net.new_person(&name)?;
    let role = propose(life, &format!("role grant {name}={id} auditor"))?;
    life.must("cleo", &format!("person revoke {name}"))?;
    expect_outdated(life, &role)
}

/// Revokes a machine while the role that a gateway needs waits for its approval.
fn revoke_future_gateway(life: &mut Life) -> Result<(), Fault> {
    let name = life.dice.name("stolen");
    machines::enrol(life, &name)?;
    let listed = life.look("machine list")?;
    let own = listed.list("/instances")?.iter().filter(|entry| entry["instance"] == format!("join:{name}"));
    let agent: String = own.map(|entry| text(&entry["agent"])).collect();
    let role = propose(life, &format!("role grant {name}={agent} key-maker --scope pay"))?;
    life.must("cleo", &format!("machine revoke join:{name} --reason stolen"))?;
    expect_outdated(life, &role)
}

/// Lowers the endorsements while a proposal waits. It takes effect, and the admins have to see that first.
fn lower_endorsements(life: &mut Life) -> Result<(), Fault> {
    // The model would miss the effects of other proposals.
    if !life.look("pending")?.list("/pending")?.is_empty() {
        return Ok(());
    }
    let team = life.dice.name("team");
    life.must("ann", &format!("namespace create {team}"))?;
    let quota = propose(life, &format!("namespace quota {team} 1"))?;
    let warnings = life.must("bob", "tenant set --endorsements 1")?.value["command_warnings"].to_string();
    life.must_agree("tenant set --endorsements 1")?;
    expect_state(life, &quota, "in effect")?;
    Check::Advice.require(warnings.contains(&team), format!("no warning names the waiting quota: {warnings}"))?;
    life.must_agree("tenant set --endorsements 2").map(drop)
}

/// Shows a person the present nodes, with an invitation that arrives quoted in a mail.
pub fn invite(life: &mut Life, person: &str) -> Result<(), Fault> {
    life.remove(INVITATION);
    life.must("ann", &format!("context invite --out {INVITATION}"))?;
    life.write(INVITATION, &format!("> {}", life.read(INVITATION)?.replace('\n', "\n> ")))?;
    accept_invitation(life, person)
}

pub(crate) fn accept_invitation(life: &mut Life, person: &str) -> Result<(), Fault> {
    life.must(person, &format!("context set --invitation {INVITATION} --key people/{person}.key")).map(drop)
}
