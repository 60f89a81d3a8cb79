//! `keymesh revoke`: ends the access of a machine, a person or a stolen node.

use clap::Args;
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::machine::revoke::Revoked;
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::names::principal_names;
use keymesh_admin::session::partial_tenant::{self, PartialTenant};
use keymesh_admin::session::subject::{self, Spelling};
use keymesh_admin::warning::WarningKind;
use keymesh_admin::{Plan, machine, stolen_node};
use keymesh_wire::body::fleet_of_launcher;
use keymesh_wire::text::trim_copied;

use crate::commands::person;
use crate::input::confirm::{self, Consent};
use crate::output::Output;

/// The reason of a script that gives none. An emergency should not fail for that.
const NO_REASON: &str = "no reason given";

/// Arguments of `keymesh revoke`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh revoke db-1 --reason \"disk stolen\"
  keymesh revoke fleet:web  # all machines of a fleet
  keymesh revoke carol      # ends all her rights, and rotates the keys that she could have known
  keymesh revoke n3         # removes a stolen node from the mesh and your tenants

One admin is enough to stop a machine or person at once. The command shows the consequences and asks. To undo it: keymesh lift

For a person or node, each admin can repeat it: it continues where the last one stopped, and says what waits for whom. A node
needs as many operators and admins as `node remove` and `tenant displace`, but leaves even if key releases then stop.
`keymesh status` lists what is left to do.")]
pub struct Revoke {
    /// The machine, agent, person or node, by name or id
    #[arg(value_name = "MACHINE|PERSON|NODE")]
    machine: String,
    /// Record this reason for a machine [default: ask at a terminal]
    #[arg(long)]
    reason: Option<String>,
    /// Show what would end for a person or node, without doing it
    #[arg(long, conflicts_with = "reason")]
    dry_run: bool,
    #[command(flatten)]
    consent: Consent,
}

/// The kind of a name, with the id of a machine or agent.
enum Target {
    Instance(String),
    Agent(String),
    Person,
}

/// Runs the command.
pub fn run(env: &Env, revoke: &Revoke) -> Result<Output, AdminError> {
    let (text, consent) = (trim_copied(&revoke.machine), revoke.consent);
    let node = stolen_node::named(env, text);
    if revoke.dry_run {
        if let Some(node) = &node {
            return Ok(Output::summary(&stolen_node::preview(env, node, text)?));
        }
        let hint =
            "--dry-run needs a person's name; for a machine, leave it out, and the command asks before it revokes";
        let preview =
            person::revoke::run(env, &person::revoke::Revoke { who: text.to_owned(), dry_run: true, consent });
        return preview.map_err(|error| if error.kind == ErrorKind::NotFound { error.hint(hint) } else { error });
    }
    if fleet_of_launcher(text).is_some() {
        return fleet(env, text, revoke.reason.as_deref(), consent);
    }
    let spelling = if consent.is_asked(env) { Spelling::Start } else { Spelling::Whole };
    let target = match partial_tenant::with(env, NodeSelection::First, |mut part| find(env, &mut part, text, spelling))
    {
        // Operators need no tenant, and a tenant that cannot be read must not keep a stolen node in the mesh.
        Err(error) if node.is_some() || error.kind == ErrorKind::Unset || error.is_denied() => Target::Person,
        target => target?,
    };
    match (&target, node) {
        (Target::Person, Some(node)) => return consent.apply(env, stolen_node::plan(env, node, text)?),
        (_, Some(node)) => {
            let what =
                format!("a node has this name, too, and stays; if it was stolen, run `keymesh revoke {}`", node.node);
            env.warn(WarningKind::LimitedEffect, what);
        }
        (_, None) => {}
    }
    let reason = |id: &str| reason_for(env, id, revoke.reason.as_deref(), consent);
    match target {
        Target::Instance(id) => consent.apply(env, confirmed(machine::revoke::instance(env, &id, &reason(&id)?)?)),
        Target::Agent(id) => consent.apply(env, confirmed(machine::revoke::agent(env, &id, &reason(&id)?)?)),
        Target::Person => {
            let command = person::revoke::Revoke { who: text.to_owned(), dry_run: false, consent };
            person::revoke::run(env, &command).map_err(|error| match error.kind {
                ErrorKind::NotFound => error.hint("no node, enrolled machine or permit has this name either. To block a ticket that was not used yet, give the \
                     machine's full id, such as join:NAME; for a fleet, write fleet:NAME"),
                _ => error,
            })
        }
    }
}

/// Revokes a fleet.
pub fn fleet(env: &Env, name: &str, reason: Option<&str>, consent: Consent) -> Result<Output, AdminError> {
    consent.apply(env, confirmed(machine::revoke::fleet(env, name, &reason_for(env, name, reason, consent)?)?))
}

fn reason_for(env: &Env, id: &str, given: Option<&str>, consent: Consent) -> Result<String, AdminError> {
    match given {
        Some(reason) => Ok(reason.to_owned()),
        None if consent.is_asked(env) => confirm::answer(&format!("Reason for revoking {id}:")),
        None => Ok(NO_REASON.to_owned()),
    }
}

fn find(env: &Env, part: &mut PartialTenant, text: &str, spelling: Spelling) -> Result<Target, AdminError> {
    let names = principal_names(env, part.tenant());
    if text.starts_with("who_") {
        return Ok(match subject::agent(part, &names, text) {
            Ok(agent) if agent.is_known() => Target::Agent(agent.id.to_string()),
            Ok(_) | Err(AdminError { kind: ErrorKind::Usage, .. }) => Target::Person,
            Err(error) => return Err(error),
        });
    }
    let enrolled = subject::machine_if_any(part, text, spelling)?;
    let added = || subject::among(machine::revoke::added_machines(env, part, text), text, spelling);
    let Some(id) = enrolled.map_or_else(added, |id| Ok(Some(id)))? else { return Ok(Target::Person) };
    // A gateway has roles under its own name.
    let claims = subject::instance(part, &id)?.seen.into_iter().flat_map(|entry| entry.claims);
    let agents: Vec<_> = claims.map(|claim| claim.agent).collect();
    let is_node = |who: &_| env.mesh_state().is_some_and(|mesh| mesh.nodes.contains_key(who));
    let people: Vec<String> =
        names.called(text).filter(|who| !agents.contains(who) && !is_node(who)).map(|who| who.to_string()).collect();
    if people.is_empty() {
        return Ok(Target::Instance(id));
    }
    Err(AdminError::ambiguous("machine or person", text, [vec![id], people].concat()))
}

/// Adds a short wait to a revocation, so that the output can say that it is effective.
fn confirmed(plan: Plan<Revoked>) -> Plan<Revoked> {
    plan.and_then(|env, mut revoked| {
        revoked.wait_until_effective(env);
        Ok(revoked)
    })
}
