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
use keymesh_entries::excerpts::summary::SummaryQuery;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::Rule;
use keymesh_mesh::state::tenant::Fleet;
use keymesh_wire::body::{Body, EvidenceKind, Issuer, NewFleet, fleet_of_launcher};
use keymesh_wire::ids::KeyringId;
use keymesh_wire::text::trim_copied;

pub use self::add::{add, add_with_rule};
pub(crate) use self::add::{declared, define, ensure_usable};
pub use self::definition::{FleetOptions, InheritAfter};
pub use self::join_file::write as write_files;
pub use self::rule::Account;
pub use self::user_data::Template;
use crate::error::{AdminError, ErrorKind};
use crate::report::fleets::{FleetList, FleetReport};
use crate::session::clock;
use crate::session::env::Env;
use crate::session::partial_tenant::excerpts::{Undecided, VerifiedProposal};
use crate::session::partial_tenant::{PartialTenant, excerpts};
use crate::text::format::list_words;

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

/// Returns the keyrings of all fleets, including those that still wait for other admins.
pub(crate) fn keyrings(env: &Env) -> Result<Vec<KeyringId>, AdminError> {
    excerpts::read(env, None, |mut part| {
        let (statuses, undecided) = (statuses(env, &mut part)?, part.undecided()?.with_steps()?);
        let defined = statuses.iter().map(|status| &status.fleet.definition);
        Ok(defined.chain(proposed(&undecided).map(|(_, new)| new)).map(|fleet| fleet.keyring).collect())
    })
}

/// Returns one fleet.
pub fn show(env: &Env, text: &str) -> Result<FleetReport, AdminError> {
    excerpts::read(env, None, |mut part| {
        find(env, &mut part, text).map(|status| FleetReport::of(part.tenant(), status))
    })
}

/// Returns the name of a fleet, which users can also write as a launcher: `fleet:web`.
pub(crate) fn name_in(text: &str) -> String {
    let text = trim_copied(text).to_lowercase();
    fleet_of_launcher(&text).unwrap_or(&text).to_owned()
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

/// Describes how distrusting a file affects the fleets that use it: as their issuer, or as the root of Azure's documents.
pub(crate) fn after_distrust(tenant: &TenantState, (kind, file): &(EvidenceKind, Vec<u8>)) -> Option<String> {
    let issuer = Issuer::from_trusted(*kind, file);
    let names = fleets_using(tenant, |fleet| match &issuer {
        Some(issuer) => fleet.issuers.contains(&issuer.name),
        None => *kind == EvidenceKind::AzureAttestedDocument && fleet.definition.cloud.rule().is_none(),
    })?;
    match tenant.has(Rule::MEMBERS_PROVE_INSTANCES) {
        true => Some(format!(
            "In {names}, this can stop boots, enrolments and renewals, because members prove their instances with it. Open volumes \
             stay open until a member's term ends. To keep them booting: keymesh machine waive-proof fleet:NAME"
        )),
        false => issuer.map(|_| format!(
            "In {names}, this stops only enrolments and renewals: members get keys until their term ends. To refuse them now: \
             keymesh fleet revoke NAME"
        )),
    }
}

/// Names the fleets that pass a test, if there are any.
fn fleets_using(tenant: &TenantState, uses: impl Fn(&Fleet) -> bool) -> Option<String> {
    let names =
        Vec::from_iter(tenant.fleets.iter().filter(|(_, fleet)| uses(fleet)).map(|(name, _)| format!("fleet {name}")));
    (!names.is_empty()).then(|| list_words(&names))
}

fn statuses(env: &Env, part: &mut PartialTenant) -> Result<Vec<FleetStatus>, AdminError> {
    Ok(part.summary(&SummaryQuery::for_fleets(clock::best(env)))?.fleets)
}

/// Returns the definitions that wait for admins or for a block.
fn proposed(undecided: &Undecided) -> impl Iterator<Item = (&VerifiedProposal, &NewFleet)> {
    undecided.decisions().filter_map(|(proposal, decision)| match decision {
        Body::SetFleet(new) => Some((proposal, new)),
        _ => None,
    })
}

#[cfg(test)]
pub(crate) mod test_fleet;
#[cfg(test)]
mod tests;
