//! `keymesh lift`: undoes a revocation, a suspension, or the destruction of a key.

use clap::Args;
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::session::env::Env;
use keymesh_admin::session::names;
use keymesh_admin::session::places::{Place, Places};
use keymesh_admin::session::subject::{self, Spelling};
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{KeyState, Subject};
use keymesh_wire::text::trim_copied;

use super::{Steps, call};
use crate::output::Output;

/// Arguments of `keymesh lift`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh lift db-1                    # a revoked machine
  keymesh lift carol                   # a suspended admin or operator
  keymesh lift payments/disks/web-1    # a suspended key, or one that is about to be destroyed

Other admins may have to agree. Removed admins and revoked roles do not return: use `keymesh invite`. For an emergency stop:
keymesh halt lift")]
pub struct Lift {
    /// The machine, agent, person or key, by name or id
    #[arg(value_name = "MACHINE|PERSON|KEY")]
    key_or_machine: String,
}

/// A command that lifts a restriction: its words, and the id of what is restricted.
type Undo = (&'static [&'static str], String);

/// Runs the command.
pub fn run(env: &mut Env, lift: &Lift) -> Result<Output, AdminError> {
    let (text, places) = (trim_copied(&lift.key_or_machine), Places::read(env)?);
    let selected = keymesh_admin::session::tenant_lookup::tenant_id(env, None).ok();
    let mut found: Vec<Undo> = suspended(&places.read[0], text, &["admin", "restore", "--mesh"]);
    for place in &places.read {
        if let Some(tenant) = place.document().tenant().filter(|tenant| Some(tenant.tenant) == selected) {
            found.extend(suspended(place, text, &["admin", "restore"]));
            found.extend(restricted(tenant, text)?);
        }
    }
    let Some((_, first)) = found.first() else {
        let what = "revoked machine, suspended person or key, or key to be destroyed";
        let missing = AdminError::not_found(what, text, "the mesh and the selected tenant");
        return Err(places.gaps().iter().fold(missing.hint("see `keymesh lift --help`"), AdminError::hint));
    };
    if found.iter().any(|(_, id)| id != first) {
        return Err(AdminError::ambiguous(
            "machine, person or key",
            text,
            found.into_iter().map(|(_, id)| id).collect(),
        ));
    }
    let (mut steps, mut lifted) = (Steps::default(), Vec::new());
    for (words, id) in &found {
        let mut words: Vec<&dyn AsRef<std::ffi::OsStr>> = words.iter().map(|word| word as _).collect();
        words.push(id);
        let output = call(env, &words).map_err(|error| steps.before(error))?;
        steps.say(output.text);
        lifted.push(output.json);
    }
    steps.record("lifted", lifted);
    Ok(steps.output())
}

fn suspended(place: &Place, text: &str, words: &'static [&'static str]) -> Vec<Undo> {
    let admins =
        place.admins().iter().filter(|(id, admin)| admin.suspended && names::is_called(text, &admin.person.name, id));
    admins.map(|(id, _)| (words, id.to_string())).collect()
}

/// Returns the revoked machines and agents, and the restricted key, that have this name.
fn restricted(tenant: &TenantState, text: &str) -> Result<Vec<Undo>, AdminError> {
    let (mut instances, mut ids) = (Vec::new(), Vec::new());
    for denial in tenant.denials.values() {
        match &denial.subject {
            Subject::Instance(id) => instances.push(id.clone()),
            Subject::Agent(id) => {
                ids.extend(names::is_id_prefix(&id.to_string(), "who_", text).then(|| id.to_string()))
            }
        }
    }
    ids.dedup();
    ids.extend(subject::among(instances, text, Spelling::Whole)?);
    let mut found: Vec<Undo> = ids.into_iter().map(|id| (&["revocation", "lift"][..], id)).collect();
    match names::key(tenant, text).map(|id| (tenant.keys.get(&id).map(|key| key.state), id.to_string())) {
        Ok((Some(KeyState::Suspended), id)) => found.push((&["key", "resume"], id)),
        Ok((Some(KeyState::Destroyed), id)) => found.push((&["key", "destroy", "--cancel"], id)),
        Err(error) if error.kind == ErrorKind::Ambiguous => return Err(error),
        Ok(_) | Err(_) => {}
    }
    Ok(found)
}
