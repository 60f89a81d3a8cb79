//! The permit that gives the machines of a fleet their keys.

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::policy::{NamedValues, permits};
use keymesh_mesh::state::authority::Rule;
use keymesh_wire::body::{NewFleet, Scope, fleet_of_launcher};

use super::definition::{FleetOptions, InForce};
use crate::error::{AdminError, ErrorKind};
use crate::policy::extend;
use crate::policy::owners::{self, OwnersPermit};
use crate::session::env::Env;
use crate::session::partial_tenant::PartialTenant;
use crate::text::format::count;
use crate::text::names::scope_path;

/// Returns true if a rule of a policy compares the launcher with this fleet.
fn names_fleet(policy: &str, fleet: &str) -> bool {
    NamedValues::of(policy).of_attribute("launched_by").any(|launcher| fleet_of_launcher(launcher) == Some(fleet))
}

/// Returns true if a line of `--shared` gives each member all keys of the fleet's keyring.
pub(super) fn is_shared(tenant: &PartialState, fleet: &NewFleet) -> bool {
    let shares = |line: &str| match tenant.has(Rule::OWNED_KEYS_ARE_RESERVED) {
        true => line.trim() == permits::for_fleet(&fleet.name),
        false => permits::sharing_fleet(line).as_ref() == Some(&fleet.name),
    };
    !policies_around(tenant, fleet, &|text| text.lines().any(shares)).is_empty()
}

/// Returns the scopes around the fleet's keyring whose policy passes a test.
fn policies_around(tenant: &PartialState, fleet: &NewFleet, test: &dyn Fn(&str) -> bool) -> Vec<Scope> {
    let around = tenant.policies().iter().filter(|(around, _)| tenant.covers(around, &Scope::Keyring(fleet.keyring)));
    around.filter(|(_, heads)| heads.iter().any(|head| test(&head.text))).map(|(around, _)| *around).collect()
}

/// Returns the policy that a fleet needs, if any. A redefinition changes none unless it asks for that or has another keyring,
/// because admins may have removed the permit on purpose.
pub(super) fn for_fleet(
    env: &Env,
    part: &mut PartialTenant,
    (in_force, new): (&InForce, &NewFleet),
    options: &FleetOptions,
) -> Result<OwnersPermit, AdminError> {
    let (tenant, scope, line) = (part.tenant(), Scope::Keyring(new.keyring), permits::for_fleet(&new.name));
    let scopes_with = |test: &dyn Fn(&str) -> bool| policies_around(tenant, new, test);
    let unchanged =
        |note: Option<String>| Ok(OwnersPermit { warnings: Vec::from_iter(note), ..OwnersPermit::default() });
    let path = scope_path(tenant, &scope);
    if is_shared(tenant, new) {
        return unchanged(Some(format!(
            "note: a permit gives each member every key of {path}; see `keymesh policy show {path}`"
        )));
    }
    if !options.shared {
        let naming = scopes_with(&|text| names_fleet(text, &new.name));
        return match options.permit {
            false if in_force.definitions.iter().any(|old| old.keyring == new.keyring) => unchanged(None),
            false if !naming.is_empty() => unchanged(Some(format!(
                "note: the policy of {} names this fleet, so no permit was added",
                owners::paths(tenant, &naming)
            ))),
            is_wanted => owners::ensure_permit(env, part, new.keyring, is_wanted),
        };
    }
    let keys = count(tenant.loaded_keys().values().filter(|key| key.keyring == new.keyring).count(), "key");
    let warnings =
        vec![format!("WARNING: each member can get all present and future keys of {path}, which has {keys} now")];
    let written = scopes_with(&permits::has_other_rules);
    if !written.is_empty() && !options.permit {
        let what = format!("a person wrote the policy of {}", owners::paths(tenant, &written));
        return Err(AdminError::new(ErrorKind::Policy, what).hint(
            "permit the fleet there instead of --shared, or pass --permit to let its members bypass the conditions",
        ));
    }
    Ok(OwnersPermit { policy: Some(extend::with_permits(part, scope, &[line])?), warnings, has_wider_permits: false })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rules_name_a_fleet() {
        assert!(names_fleet(&permits::for_fleet("web"), "web") && !names_fleet(&permits::for_fleet("web-2"), "web"));
        assert!(!names_fleet(&format!("// {}\n{}", permits::for_fleet("web"), permits::FOR_OWNERS), "web"));
    }
}
