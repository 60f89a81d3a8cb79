//! Finds the person who gets a right.
//!
//! Others choose names, and can search for a key with the same short id. A name or short id therefore counts only if a user
//! confirms the complete id.

use std::collections::BTreeMap;

use keymesh_admin::error::AdminError;
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::{names, partial_tenant};
use keymesh_wire::body::Person;
use keymesh_wire::ids::PrincipalId;
use keymesh_wire::text::trim_copied;

use crate::input::confirm;

/// Finds a person by `NAME=ID` or `NAME=KEYFILE`. At a terminal, also by the name or short id of someone with other rights.
pub fn find(env: &Env, text: &str) -> Result<Person, AdminError> {
    let invalid = match names::person(text) {
        Ok(person) => return Ok(person),
        Err(error) => error,
    };
    let (name, wanted) = match trim_copied(text).split_once('=') {
        Some((name, id)) if names::id_prefix(id, PrincipalId::PREFIX).is_some() => (Some(names::new_name(name)?), id),
        Some(_) => return Err(invalid),
        None => (None, trim_copied(text)),
    };
    let found: BTreeMap<PrincipalId, String> =
        known(env).into_iter().filter(|(id, name)| names::is_called(wanted, name, id)).collect();
    let (principal, name) = match found.first_key_value() {
        None => return Err(invalid.hint("for someone without a key: keymesh invite NAME")),
        Some((id, known)) if found.len() == 1 => (*id, name.unwrap_or_else(|| known.clone())),
        Some(_) => {
            return Err(AdminError::ambiguous("person", wanted, found.keys().map(ToString::to_string).collect()));
        }
    };
    if !confirm::is_asked(env) {
        return Err(AdminError::usage("in scripts, granting a right needs the complete id")
            .hint(format!("if this is the right key, write {name}={principal}")));
    }
    confirm::ask(env, &format!("{name} has the key {principal}. Continue?"))?;
    Ok(Person { principal, name })
}

/// Returns the operators, and those with rights in the selected tenant, as far as they can be read.
fn known(env: &Env) -> Vec<(PrincipalId, String)> {
    let of_tenant = partial_tenant::with(env, NodeSelection::First, |part| {
        let admins = part.tenant().admins().iter().map(|(id, admin)| (*id, admin.person.name.clone()));
        Ok(admins.chain(part.tenant().grants().iter().map(|grant| (grant.principal, grant.name.clone()))).collect())
    });
    let mut known: Vec<(PrincipalId, String)> = of_tenant.unwrap_or_default();
    let operators = env.mesh_state().into_iter().flat_map(|mesh| &mesh.admins);
    known.extend(operators.map(|(id, admin)| (*id, admin.person.name.clone())));
    known
}
