//! `keymesh approve`: agrees to one thing that waits.
//!
//! Machines are approved often, and changes of rights seldom. So that the routine does not carry over, a user confirms a
//! change by typing its name, and a script has to give its complete id.

use clap::Args;
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::names;
use keymesh_admin::session::subject::{self};
use keymesh_admin::text::Render as _;
use keymesh_admin::text::format::{harmless, printable};
use keymesh_admin::text::view::Detail;
use keymesh_wire::ids::StatementId;
use keymesh_wire::text::trim_copied;

use super::inbox::{Inbox, Proposal, WaitingMachine};
use super::{Steps, call};
use crate::input::confirm::{self, is_asked};
use crate::output::Output;

/// Arguments of `keymesh approve`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh approve            # lists what waits, and asks
  keymesh approve db-1       # the waiting requests of this machine
  keymesh approve carol      # shows the change, and asks for the name again

In scripts, a change of rights needs its complete id. To deny a request, or to approve for longer: keymesh approval --help")]
pub struct Approve {
    /// A machine, or a change by its name or id, as in `keymesh inbox`
    #[arg(value_name = "MACHINE|NAME|ID")]
    machine: Option<String>,
}

/// Something to agree to.
enum Choice<'i> {
    /// Requests of one machine.
    Machine(Vec<&'i WaitingMachine>),
    Proposal(&'i Proposal),
}

/// Runs the command.
pub fn run(env: &mut Env, approve: &Approve) -> Result<Output, AdminError> {
    let inbox = Inbox::read(env)?;
    let choice = match &approve.machine {
        Some(text) => named(env, &inbox, text)?,
        None if !is_asked(env) || inbox.machines.is_empty() && inbox.proposals.is_empty() => {
            return Ok(Output::of(&inbox, Detail::Summary));
        }
        None => {
            env.progress(harmless(&inbox.text(&crate::output::view(Detail::Summary))));
            numbered(env, &inbox, &confirm::answer("\nWhich one? Enter ends:")?)?
        }
    };
    match choice {
        Choice::Machine(requests) => machine(env, &inbox, &requests),
        Choice::Proposal(proposal) => endorse(env, proposal, approve.machine.as_deref()),
    }
}

fn numbered<'i>(env: &Env, inbox: &'i Inbox, answer: &str) -> Result<Choice<'i>, AdminError> {
    let machines = inbox.machines.iter().map(|request| Choice::Machine(vec![request]));
    let mut all = machines.chain(inbox.proposals.iter().map(Choice::Proposal));
    let number = answer.parse::<usize>().ok().and_then(|number| all.nth(number.checked_sub(1)?));
    number.map_or_else(|| named(env, inbox, answer), Ok)
}

fn named<'i>(env: &Env, inbox: &'i Inbox, text: &str) -> Result<Choice<'i>, AdminError> {
    let text = trim_copied(text);
    let instances = inbox.machines.iter().map(|one| one.request.facts.instance.clone());
    let instance = subject::among(instances, text, crate::input::confirm::spelling(env))?;
    let is_meant =
        |one: &&Proposal| one.name == text || names::is_id_prefix(&one.pending.statement.to_string(), "stm_", text);
    let proposals: Vec<&Proposal> = inbox.proposals.iter().filter(is_meant).collect();
    match (instance, proposals.as_slice()) {
        (Some(id), []) => {
            Ok(Choice::Machine(inbox.machines.iter().filter(|one| one.request.facts.instance == id).collect()))
        }
        (None, [one]) => Ok(Choice::Proposal(one)),
        (None, []) if inbox.for_others.iter().any(|one| is_meant(&one)) => Err(AdminError::new(
            ErrorKind::NotPending,
            format!("`{text}` waits for others; you have agreed already, or may not"),
        )),
        (None, []) => {
            let missing =
                AdminError::not_found("machine or change", text, "what waits for you").hint("see `keymesh inbox`");
            Err(inbox.unread.iter().fold(missing, AdminError::hint))
        }
        (instance, proposals) => {
            let ids = instance.into_iter().chain(proposals.iter().map(|one| one.pending.statement.to_string()));
            Err(AdminError::ambiguous("machine or change", text, ids.collect()))
        }
    }
}

fn machine(env: &mut Env, inbox: &Inbox, requests: &[&WaitingMachine]) -> Result<Output, AdminError> {
    let permitted: Vec<&&WaitingMachine> = requests.iter().filter(|one| one.may_approve).collect();
    let Some(instance) = permitted.first().map(|one| &one.request.facts.instance) else {
        return Err(AdminError::new(ErrorKind::NotEntitled, inbox.missing_role.as_deref().unwrap_or_default()));
    };
    if is_asked(env) {
        let shown = call(env, &[&"approval", &"show", &"--", instance])?;
        env.progress(harmless(&shown.text));
        let paths: Vec<&str> = permitted.iter().map(|one| one.request.path.as_str()).collect();
        confirm::ask(env, &printable(&format!("Give it {}?", paths.join(" and "))))?;
    }
    let (mut steps, mut approvals) = (Steps::default(), Vec::new());
    // Name each key, because the machine may have requested others since the user saw the list.
    for one in permitted {
        let approved = call(env, &[&"approval", &"approve", &"--key", &one.request.key.to_string(), &"--", instance]);
        let approved = approved.map_err(|error| steps.before(error))?;
        steps.say(approved.text);
        approvals.push(approved.json);
    }
    steps.record("approvals", approvals);
    Ok(steps.output())
}

/// Endorses a proposal, which the user `named` on the command line or chose from the list.
fn endorse(env: &mut Env, proposal: &Proposal, named: Option<&str>) -> Result<Output, AdminError> {
    let (id, name) = (proposal.pending.statement, &proposal.name);
    if is_asked(env) {
        env.progress(harmless(&proposal.pending.describe()));
        if confirm::answer(&printable(&format!("This changes rights or rules. To agree, type `{name}`:")))? != *name {
            return Err(AdminError::declined().hint(format!("the answer was not `{name}`")));
        }
    } else if named.and_then(|text| text.parse::<StatementId>().ok()) != Some(id) {
        return Err(AdminError::usage("in scripts, a change of rights or rules needs its complete id")
            .hint(format!("check it with `keymesh pending`, then run: keymesh approve {id}")));
    }
    let mut output = call(env, &[&"endorse", &id.to_string()])?;
    if proposal.pending.kind == "remove-admin" {
        let advice =
            format!("To end all other rights, and rotate the keys that {name} could have known: keymesh revoke {name}");
        output.text = format!("{}\n{}", output.text, printable(&advice));
    }
    Ok(output)
}
