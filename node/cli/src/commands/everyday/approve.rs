//! `keymesh approve`: agrees to one thing that waits.
//!
//! Machines are approved often, and changes of rights seldom. So that the routine does not carry over, a user confirms a
//! change by typing its name, and a script has to give its complete id.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::inbox::approve::{Approvable, Choice, named, numbered};
use keymesh_admin::inbox::{Inbox, Proposal};
use keymesh_admin::session::env::Env;
use keymesh_admin::text::Render as _;
use keymesh_admin::text::format::{harmless, printable};
use keymesh_admin::text::view::Detail;
use keymesh_admin::{approval, proposal};
use keymesh_wire::ids::StatementId;

use crate::commands::pending;
use crate::input::confirm::{self, Consent, is_asked, spelling};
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

/// Runs the command.
pub fn run(env: &Env, approve: &Approve) -> Result<Output, AdminError> {
    let inbox = Inbox::read(env)?;
    let choice = match &approve.machine {
        Some(text) => named(&inbox, text, spelling(env))?,
        None if !is_asked(env) || inbox.machines.is_empty() && inbox.proposals.is_empty() => {
            return Ok(Output::of(&inbox, Detail::Summary));
        }
        None => {
            env.progress(harmless(&inbox.text(&crate::output::view(Detail::Summary))));
            numbered(&inbox, &confirm::answer("\nWhich one? Enter ends:")?, spelling(env))?
        }
    };
    match choice {
        Choice::Machine(requests) => machine(env, &Approvable::of(&inbox, requests)?),
        Choice::Proposal(proposal) => endorse(env, proposal, approve.machine.as_deref()),
    }
}

fn machine(env: &Env, requests: &Approvable<'_>) -> Result<Output, AdminError> {
    if is_asked(env) {
        env.progress(harmless(&Output::summary(&approval::show(env, requests.instance())?).text));
        confirm::ask(env, &printable(&format!("Give it {}?", requests.paths().join(" and "))))?;
    }
    confirm::apply(env, requests.approve(env)?)
}

/// Endorses a proposal, which the user `named` on the command line or chose from the list.
fn endorse(env: &Env, proposal: &Proposal, named: Option<&str>) -> Result<Output, AdminError> {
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
    let mut output = match proposal::endorse_routine(env, &proposal.pending)? {
        Some(plan) => confirm::apply(env, plan)?,
        None => pending::endorse(env, &[id.to_string()], None, Consent::default())?,
    };
    if proposal.pending.kind == "remove-admin" {
        let advice =
            format!("To end all other rights, and rotate the keys that {name} could have known: keymesh revoke {name}");
        output.text = format!("{}\n{}", output.text, printable(&advice));
    }
    Ok(output)
}
