//! Reads the fleets of a tenant, with those that are only proposed.

use keymesh_advisor::fleets::FleetStatus;
use keymesh_entries::excerpts::summary::SummaryQuery;
use keymesh_wire::body::{Body, NewFleet, fleet_of_launcher};
use keymesh_wire::ids::KeyringId;
use keymesh_wire::text::trim_copied;

use crate::error::AdminError;
use crate::session::clock;
use crate::session::env::Env;
use crate::session::partial_tenant::excerpts::{Undecided, VerifiedProposal};
use crate::session::partial_tenant::{PartialTenant, excerpts};

pub(crate) fn statuses(env: &Env, part: &mut PartialTenant) -> Result<Vec<FleetStatus>, AdminError> {
    Ok(part.summary(&SummaryQuery::for_fleets(clock::best(env)))?.fleets)
}

/// Returns the definitions that wait for admins or for a block.
pub(crate) fn proposed(undecided: &Undecided) -> impl Iterator<Item = (&VerifiedProposal, &NewFleet)> {
    undecided.decisions().filter_map(|(proposal, decision)| match decision {
        Body::SetFleet(new) => Some((proposal, new)),
        _ => None,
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

/// Returns the name of a fleet, which users can also write as a launcher: `fleet:web`.
pub(crate) fn name_in(text: &str) -> String {
    let text = trim_copied(text).to_lowercase();
    fleet_of_launcher(&text).unwrap_or(&text).to_owned()
}
