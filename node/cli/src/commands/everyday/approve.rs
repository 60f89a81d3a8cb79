//! `keymesh approve`: agrees to what waits, one machine or change at a time.
//!
//! Machines are approved often, and changes of rights seldom. So that the routine does not carry over, a user confirms a
//! change by typing its name, and a script has to give its complete id.

use clap::Args;
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::inbox::approve::{Approvable, Choice, named, numbered};
use keymesh_admin::inbox::{Change, Inbox, Proposal};
use keymesh_admin::session::env::Env;
use keymesh_admin::text::Render as _;
use keymesh_admin::text::format::{harmless, printable};
use keymesh_admin::text::ids::short;
use keymesh_admin::text::view::Detail;
use keymesh_admin::{approval, disk, proposal, setup};
use keymesh_wire::ids::StatementId;
use serde_json::Value;

use crate::input::confirm::{self, Consent, is_asked, spelling};
use crate::input::waiting::Waiting;
use crate::output::Output;

/// Arguments of `keymesh approve`.
#[derive(Debug, Default, Args)]
#[command(after_help = "\
Examples:
  keymesh approve            # lists what waits, and asks until nothing is left
  keymesh approve db-1       # the waiting requests of this machine
  keymesh approve --disks    # after the cloud has replaced the machines of a group
  keymesh approve carol      # shows the change, and asks for the name again

What one command proposed is one change. Scripts give a complete id, and agree to that proposal alone. To deny a request, or to approve for longer: keymesh approval --help")]
pub(crate) struct Approve {
    /// A machine, or a change by its name or id, as in `keymesh inbox`
    #[arg(value_name = "MACHINE|NAME|ID")]
    machine: Option<String>,
    /// Propose to move all disks whose requests have a valid proof, a silent owner and no rival
    #[arg(long, conflicts_with = "machine")]
    disks: bool,
    /// Approve a proposal of this person, who lost the right to it or is suspended; needs the proposal's complete id
    #[arg(long, value_name = "NAME|ID", requires = "machine")]
    by: Option<String>,
}

/// Runs the command.
pub fn run(env: &mut Env, approve: &Approve) -> Result<Output, AdminError> {
    let id = approve.machine.as_deref().and_then(|text| text.parse::<StatementId>().ok());
    if let Some(by) = &approve.by {
        let incomplete = || AdminError::usage("--by needs the complete id of a proposal").hint("see `keymesh pending`");
        return endorse_by_id(env, id.ok_or_else(incomplete)?, Some(by));
    }
    let mut inbox = if approve.disks || approve.machine.is_some() { Inbox::outline(env) } else { Inbox::list(env) }?;
    if approve.disks {
        return Consent::default().apply(env, disk::grant(env, &inbox.clear_disks())?);
    }
    if let Some(text) = &approve.machine {
        return match (named(&inbox, text, spelling(env)), id) {
            // The inbox lists only one of several equal changes, and no decision that is in effect with too little support.
            (Err(error), Some(id)) if error.kind == ErrorKind::NotFound => endorse_by_id(env, id, None),
            (choice, _) => agree(env, &inbox, choice?, Some(text)),
        };
    }
    if !is_asked(env) || inbox.is_done() {
        return Ok(Output::of(&inbox, Detail::Summary));
    }
    let mut answer = choose(env, &inbox)?;
    loop {
        let output = agree(env, &inbox, numbered(&inbox, &answer, spelling(env))?, None)?;
        env.forget_mesh_document();
        inbox = match Inbox::outline(env) {
            Ok(next) if !next.is_done() && output.print(false).is_ok() => next,
            // The user may have lost the right to read by this very change.
            Ok(_) | Err(_) => return Ok(output),
        };
        env.progress("");
        let Ok(next) = choose(env, &inbox) else { return Ok(Output::printed()) };
        answer = next;
    }
}

/// Asks about each proposal as it arrives, until the set-up of this tenant makes no further ones.
pub(crate) fn during_setup(env: &mut Env, tenant: &str) -> Result<Output, AdminError> {
    // A wrong passphrase would not end by waiting.
    env.signer()?;
    let (mut waiting, end) = (Waiting::new(env, None), |text| Ok(Output::new(text, Value::Null)));
    loop {
        env.begin_operation();
        // In this order, the inbox has the last proposal.
        let is_over = setup::is_past_proposals(env, tenant);
        match Inbox::outline(env) {
            Ok(inbox) if !inbox.is_done() => {
                env.progress("");
                let Ok(answer) = choose(env, &inbox) else { return end("To continue, repeat this command.") };
                let agreed =
                    numbered(&inbox, &answer, spelling(env)).and_then(|choice| agree(env, &inbox, choice, None));
                env.progress(harmless(&agreed.map_or_else(|error| error.to_string(), |output| output.text)));
                waiting.forget_reason();
            }
            Ok(_) if is_over => return end("The set-up needs no further approval."),
            Ok(_) => _ = waiting.pause(env, "the next proposal of the set-up; ctrl-c ends"),
            Err(error) => _ = waiting.pause(env, &error.to_string()),
        }
    }
}

/// Shows the list, and returns the user's answer.
fn choose(env: &Env, inbox: &Inbox) -> Result<String, AdminError> {
    env.progress(harmless(&inbox.text(&crate::output::view(Detail::Summary))));
    confirm::answer("\nWhich one? Enter ends:")
}

/// Agrees to something that the user `named` on the command line, or chose from the list.
fn agree(env: &Env, inbox: &Inbox, choice: Choice<'_>, named: Option<&str>) -> Result<Output, AdminError> {
    match choice {
        Choice::Machine(requests) => machine(env, &Approvable::of(inbox, requests)?),
        Choice::Disks(requests) => Consent::default().apply(env, disk::grant(env, &requests)?),
        Choice::Change(change) if change.is_outline() && is_asked(env) => {
            let detailed = Inbox::read(env)?;
            endorse(env, &detailed, &change.within(&detailed)?, named)
        }
        Choice::Change(change) => endorse(env, inbox, &change, named),
    }
}

fn machine(env: &Env, requests: &Approvable<'_>) -> Result<Output, AdminError> {
    if is_asked(env) {
        env.progress(harmless(&Output::summary(&approval::show(env, requests.instance())?).text));
        confirm::ask(env, &printable(&format!("Give it {}?", requests.paths().join(" and "))))?;
    }
    confirm::apply(env, requests.approve(env)?)
}

fn endorse_by_id(env: &Env, id: StatementId, by: Option<&str>) -> Result<Output, AdminError> {
    let ids = [id.to_string()];
    Consent::default().confirm_holders(env, &ids)?;
    let plan = proposal::endorse(env, &ids, by)?;
    if is_asked(env) && !plan.consequences().changes.is_empty() {
        confirm_by_name(&short(&id))?;
    }
    Consent::default().apply(env, plan)
}

fn confirm_by_name(name: &str) -> Result<(), AdminError> {
    if confirm::answer(&printable(&format!("This changes rights or rules. To agree, type `{name}`:")))? != name {
        return Err(AdminError::declined().hint(format!("the answer was not `{name}`")));
    }
    Ok(())
}

fn endorse(env: &Env, inbox: &Inbox, change: &Change<'_>, named: Option<&str>) -> Result<Output, AdminError> {
    let (name, mut chosen, mut left) = (change.name(), change.proposals().to_vec(), Vec::new());
    let ids = |proposals: &[&Proposal]| -> String {
        proposals.iter().map(|one| format!(" {}", one.pending.statement)).collect()
    };
    if chosen.iter().all(|one| one.pending.is_outdated()) {
        // This explains the refusal before the question, and sends nothing.
        drop(proposal::endorse_listed(env, &Vec::from_iter(chosen.iter().map(|one| &one.pending)))?);
    }
    let plan = if is_asked(env) {
        // This comes first, because the user could copy the fingerprints from the description.
        for holders in chosen.iter().map(|one| &one.pending).filter(|one| one.kind == "name-holders") {
            env.progress(printable(&format!("In {}, this is a proposal to {}.", holders.place, holders.words)));
            Consent::default().confirm_holders(env, &[holders.statement.to_string()])?;
        }
        let assessed = inbox.assess(change, env.now());
        env.progress(harmless(&format!("{}\n", change.describe(&assessed))));
        proposal::check_before_asking(env, &Vec::from_iter(&assessed))?;
        confirm_by_name(&name)?;
        proposal::endorse_described(env, &Vec::from_iter(&assessed))
    } else {
        // The author could add proposals to the change after the script has checked it.
        let id = named.and_then(|text| text.parse::<StatementId>().ok());
        (chosen, left) = chosen.into_iter().partition(|one| Some(one.pending.statement) == id);
        if chosen.is_empty() {
            let commands = Vec::from_iter(left.iter().map(|one| format!("keymesh approve {}", one.pending.statement)));
            return Err(AdminError::usage("in scripts, a change of rights or rules needs its complete id")
                .hint(format!("check it with `keymesh pending`, then run: {}", commands.join("; "))));
        }
        proposal::endorse_listed(env, &Vec::from_iter(chosen.iter().map(|one| &one.pending)))
    };
    let mut output = Consent::default().apply(env, plan?)?;
    for Proposal { name, .. } in chosen.iter().filter(|one| one.pending.kind == "remove-admin") {
        let advice =
            format!("To end all other rights, and rotate the keys that {name} could have known: keymesh revoke {name}");
        output.text = format!("{}\n{}", output.text, printable(&advice));
    }
    if !left.is_empty() {
        output.text = format!("{}\nThe same command also proposed:{}", output.text, ids(&left));
    }
    Ok(output)
}
