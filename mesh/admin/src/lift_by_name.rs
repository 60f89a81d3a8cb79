//! Finds what is restricted under a name: a machine, agent, person or key.

use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{KeyState, Subject};
use keymesh_wire::text::trim_copied;

use crate::error::{AdminError, ErrorKind};
use crate::plan::Plan;
use crate::rules::lockout::Role;
use crate::session::env::Env;
use crate::session::names;
use crate::session::places::{Place, Places};
use crate::session::subject::{self, Spelling};
use crate::{admins, lift};

/// A restriction that admins can lift, with the id of what is restricted.
#[derive(Debug)]
pub struct Restriction {
    kind: Kind,
    id: String,
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Person(Role),
    Revocation,
    Suspension,
    Destruction,
}

impl Restriction {
    /// Proposes to lift it.
    pub fn lift(&self, env: &Env) -> Result<Plan, AdminError> {
        match self.kind {
            Kind::Person(role) => admins::restore(env, role, &self.id),
            Kind::Revocation => lift::revocation(env, &self.id),
            Kind::Suspension => lift::key(env, &self.id),
            Kind::Destruction => lift::destruction(env, &self.id),
        }
    }
}

/// Returns the restrictions of the one machine, agent, person or key that has this name or id.
pub fn find(env: &Env, text: &str) -> Result<Vec<Restriction>, AdminError> {
    let (text, places) = (trim_copied(text), Places::read(env)?);
    let selected = crate::session::tenant_lookup::tenant_id(env, None).ok();
    let mut found: Vec<Restriction> = suspended(&places.read[0], text, Role::Operator);
    for place in &places.read {
        if let Some(tenant) = place.document().tenant().filter(|tenant| Some(tenant.tenant) == selected) {
            found.extend(suspended(place, text, Role::Admin));
            found.extend(restricted(tenant, text)?);
        }
    }
    let Some(first) = found.first() else {
        let what = "revoked machine or fleet, suspended person or key, or key to be destroyed";
        let missing = AdminError::not_found(what, text, "the mesh and the selected tenant");
        let tenants = places.read.iter().filter_map(|place| place.document().tenant());
        let of_fleet = tenants.filter(|tenant| Some(tenant.tenant) == selected).find_map(|tenant| {
            let fleet =
                tenant.enrolment(text)?.holders.values().find_map(|claim| claim.facts.fleet().map(str::to_owned))?;
            tenant
                .denial_of_fleet(&fleet)
                .map(|_| format!("its whole fleet is revoked; to undo that: keymesh lift fleet:{fleet}"))
        });
        let missing = of_fleet.into_iter().fold(missing, AdminError::hint);
        return Err(places.gaps().iter().fold(missing.hint("see `keymesh lift --help`"), AdminError::hint));
    };
    if found.iter().any(|other| other.id != first.id) {
        return Err(AdminError::ambiguous(
            "machine, person or key",
            text,
            found.into_iter().map(|found| found.id).collect(),
        ));
    }
    Ok(found)
}

fn suspended(place: &Place, text: &str, role: Role) -> Vec<Restriction> {
    let admins =
        place.admins().iter().filter(|(id, admin)| admin.suspended && names::is_called(text, &admin.person.name, id));
    admins.map(|(id, _)| Restriction { kind: Kind::Person(role), id: id.to_string() }).collect()
}

/// Returns the revoked machines and agents, and the restricted key, that have this name.
fn restricted(tenant: &TenantState, text: &str) -> Result<Vec<Restriction>, AdminError> {
    let (mut instances, mut ids) = (Vec::new(), Vec::new());
    for denial in tenant.denials.values() {
        match &denial.subject {
            Subject::Instance(id) => instances.push(id.clone()),
            Subject::Fleet(_) => instances.push(denial.subject.to_string()),
            Subject::Agent(id) => {
                ids.extend(names::is_id_prefix(&id.to_string(), "who_", text).then(|| id.to_string()))
            }
        }
    }
    ids.dedup();
    ids.extend(subject::among(instances, text, Spelling::Whole)?);
    let mut found: Vec<Restriction> = ids.into_iter().map(|id| Restriction { kind: Kind::Revocation, id }).collect();
    match names::key(tenant, text).map(|id| (tenant.keys.get(&id).map(|key| key.state), id.to_string())) {
        Ok((Some(KeyState::Suspended), id)) => found.push(Restriction { kind: Kind::Suspension, id }),
        Ok((Some(KeyState::Destroyed), id)) => found.push(Restriction { kind: Kind::Destruction, id }),
        // A machine's key often has its name.
        Ok((Some(KeyState::Deactivated | KeyState::Compromised), id)) if found.is_empty() => {
            found.push(Restriction { kind: Kind::Suspension, id });
        }
        Err(error) if error.kind == ErrorKind::Ambiguous => return Err(error),
        Ok(_) | Err(_) => {}
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Body, KeyStateChange};

    use super::*;
    use crate::testing::document::TestDocument;

    #[test]
    fn a_compromised_key_is_found_unless_a_revoked_machine_has_its_name() {
        let mut tenant = TestDocument::tenant(2);
        let keyring = tenant.keyring();
        let key = tenant.key("ann", keyring, "db");
        let found = |tenant: &TestDocument| {
            Vec::from_iter(restricted(tenant.state(), "db").expect("one key").into_iter().map(|found| found.id))
        };
        assert!(found(&tenant).is_empty());
        tenant.sign(
            "ann",
            &Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Compromised, is_unused: false }),
        );
        assert_eq!(found(&tenant), [key.to_string()]);
        tenant.sign("ann", &keymesh_documents::revoke("join:db"));
        assert_eq!(found(&tenant), ["join:db"]);
    }
}
