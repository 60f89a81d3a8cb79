//! Defines, lists and revokes fleets, whose machines enrol by a rule instead of tickets.

mod add;
mod definition;
mod join_file;
pub(crate) mod outdated_files;
pub(crate) mod permit;
mod rule;
mod user_data;
pub mod why;

use keymesh_advisor::fleets::FleetStatus;

pub use self::add::{add, add_with_rule};
pub(crate) use self::add::{declared, define, ensure_usable};
pub use self::definition::{FleetOptions, InheritAfter};
pub use self::join_file::write as write_files;
pub use self::rule::Account;
pub use self::user_data::Template;
use crate::error::{AdminError, ErrorKind};
use crate::report::fleets::{FleetList, FleetReport};
use crate::session::env::Env;
use crate::session::fleets::name_in;
use crate::session::fleets::proposed;
use crate::session::fleets::statuses;
use crate::session::partial_tenant::{PartialTenant, excerpts};

/// Lists the fleets.
pub fn list(env: &Env) -> Result<FleetList, AdminError> {
    excerpts::read(env, None, |mut part| {
        let fleets =
            statuses(env, &mut part)?.into_iter().map(|status| FleetReport::of(part.tenant(), status)).collect();
        Ok(FleetList {
            fleets,
            proposed: proposed(&part.undecided()?.with_steps()?).map(|(_, new)| new.name.clone()).collect(),
        })
    })
}

/// Returns one fleet.
pub fn show(env: &Env, text: &str) -> Result<FleetReport, AdminError> {
    excerpts::read(env, None, |mut part| {
        find(env, &mut part, text).map(|status| FleetReport::of(part.tenant(), status))
    })
}

/// Finds a fleet that is in effect.
///
/// # Errors
/// [`ErrorKind::NotFound`], also for one that is only proposed.
pub(crate) fn find(env: &Env, part: &mut PartialTenant, text: &str) -> Result<FleetStatus, AdminError> {
    let name = name_in(text);
    match statuses(env, part)?.into_iter().find(|status| status.fleet.definition.name == name) {
        Some(status) => Ok(status),
        None if is_proposed(part, &name)? => {
            Err(AdminError::new(ErrorKind::NotFound, format!("fleet {name} is proposed, but not in effect yet"))
                .hint("`keymesh inbox` shows what it waits for"))
        }
        None => Err(AdminError::not_found("fleet", name, format!("tenant {}", part.tenant().name()))
            .hint("see `keymesh fleet list`")),
    }
}

pub(crate) fn is_proposed(part: &mut PartialTenant, name: &str) -> Result<bool, AdminError> {
    Ok(proposed(&part.undecided()?.with_steps()?).any(|(_, new)| new.name == name))
}

#[cfg(test)]
pub(crate) mod test_fleet;
#[cfg(test)]
mod tests;
