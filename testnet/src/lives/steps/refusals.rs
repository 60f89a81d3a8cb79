//! The advice of `keymesh why` ends each kind of refusal, if admins run it exactly as it is printed.

use super::{Step, owners, second_tenant};
use crate::lives::commands::{output, waits, words};
use crate::lives::fault::{Check, Fault};
use crate::lives::life::Life;
use crate::lives::model::FOUNDERS;

pub(crate) const STEP: &str = "end-refusals";

pub const STEPS: &[Step] = &[Step { name: STEP, weight: |model| model.weight(true, 1), run }];

const APPROVALS: &str = "forbid (principal, action, resource) unless { context.approvals >= 1 };";
const FORBID: &str = "forbid (principal, action, resource);";
const PERMIT: &str = r#"permit (principal, action, resource) when { context.launched_by == "ann" };"#;

/// A machine and a key that no other step uses.
struct Request {
    machine: String,
    key: String,
}

fn run(life: &mut Life) -> Result<(), Fault> {
    let (machine, namespace) = (life.dice.name("refused"), life.dice.name("advice"));
    let (keyring, key) = (format!("{namespace}/disks"), format!("{namespace}/disks/key"));
    for line in [
        format!("namespace create {namespace}"),
        format!("keyring create {keyring} --class quorum"),
        format!("key create {key}"),
    ] {
        life.must("ann", &line)?;
        second_tenant::change(life, &line)?;
    }
    owners::add(life, &machine, "--no-key")?;
    let request = Request { machine: machine.clone(), key: key.clone() };
    request.end_refusal(life, "machine add")?;

    life.must_agree(&format!("role grant bob=people/bob.key approver --scope {namespace}"))?;
    life.write("approvals.cedar", &format!("{PERMIT}\n{APPROVALS}"))?;
    life.write("forbid.cedar", FORBID)?;
    life.write("permit.cedar", PERMIT)?;
    for (draft, status) in [("permit", 0), ("forbid", 1)] {
        let line = format!("why join:{machine} {key} --policy {draft}.cedar --scope {keyring}");
        let answer = life.may("ann", &line)?;
        Check::Why.require(answer.status == Some(status), format!("`keymesh {line}` says: {}", output(&answer)))?;
    }
    for (cause, advice) in [
        (format!("key suspend {key}"), "key resume"),
        (format!("key destroy {key}"), "key destroy"),
        (format!("key expire {key} --on 2s"), "key expire"),
        (format!("machine revoke join:{machine} --reason mistake"), "revocation lift"),
        (format!("halt --scope {keyring} --reason mistake"), "halt lift"),
        (format!("policy set {keyring} --file forbid.cedar"), "policy set"),
        (format!("policy set {keyring} --file approvals.cedar"), "approval approve"),
    ] {
        life.must_agree(&cause)?;
        request.end_refusal(life, advice)?;
    }
    request.compare_in_outage(life)
}

impl Request {
    /// Lets founders ask `why` and run the advised command that begins with `start`, until none waits for the others.
    fn end_refusal(&self, life: &mut Life, start: &str) -> Result<(), Fault> {
        let Self { machine, key } = self;
        let id = life.look(&format!("key show {key}"))?.text("/key")?;
        let agent = life.agent_with(machine, &format!("instances/{machine}/agent.toml"));
        let get = || agent.run(["key", "get", &id, "--reveal"]);
        life.soon(|| Check::Refusal.require(!get()?.succeeded(), format!("{machine} gets {key}")))?;
        // Ann has launched the machine, so she cannot approve its requests.
        for person in FOUNDERS.into_iter().skip(usize::from(start == "approval approve")) {
            let line = life.soon(|| self.advice(life, person, start))?;
            life.say(format!("{person}$ keymesh {line}"));
            let answer = life.soon(|| Ok(life.plain_keymesh().with(["--json"]).json(words(&line))?))?;
            second_tenant::check(life)?;
            // Other admins than the machine's launcher would have to add `--permit`.
            if start == "machine add" {
                owners::endorse(life, &answer)?;
                break;
            }
            if !waits(&answer.value) {
                break;
            }
        }
        life.soon(|| {
            let answer = get()?;
            Check::Advice.require(answer.succeeded(), format!("after `keymesh {start}`, {}", answer.failed()))
        })
    }

    /// Stops as many custodians as releases can spare. `why` has to know whether the others can still count approvals.
    fn compare_in_outage(&self, life: &mut Life) -> Result<(), Fault> {
        if life.model.unfinished() > 0 || life.model.roots.len() > 1 {
            return Ok(());
        }
        let Self { machine, key } = self;
        let spare = life.look("root status")?.value["roots"][0]["committees"][0]["can_be_lost"]["releases"].as_u64();
        let mut custodians = life.dice.shuffle(life.model.root().custodians.clone());
        custodians.truncate(spare.unwrap_or_default() as usize);
        life.may("bob", &format!("approval approve join:{machine} --any --for 1h"))?;
        life.say(format!("{} lose power, and start again", custodians.join(" and ")));
        let (id, stopped) = (life.look(&format!("key show {key}"))?.text("/key")?, life.indexes(&custodians));
        life.net.kill(&stopped);
        let agent = life.agent_with(machine, &format!("instances/{machine}/agent.toml"));
        life.soon(|| {
            let why = life.keymesh("ann").run(["why", &format!("join:{machine}"), key])?;
            let gets = agent.run(["key", "get", &id, "--reveal"])?.succeeded();
            Check::Why.require(why.succeeded() == gets, format!("{machine} gets {key}: {gets}, but {}", why.failed()))
        })?;
        Ok(life.net.start(&stopped).map(drop)?)
    }

    /// Returns the advised command, with values for its placeholders.
    fn advice(&self, life: &Life, person: &str, start: &str) -> Result<String, Fault> {
        let said = output(&life.keymesh(person).run(["why", &format!("join:{}", self.machine), &self.key])?);
        let found = said.split("keymesh ").find(|command| command.starts_with(start));
        let line = found.and_then(|command| command.split(['`', ';', '\n']).next());
        let line = line.ok_or_else(|| Check::Advice.fault(format!("`why` does not advise `{start}`: {said}")))?;
        Ok(line
            .replace("KEYFILE", &format!("people/{person}.key"))
            .replace("FILE", "permit.cedar")
            .replace("DATE", "2099-01-01"))
    }
}
