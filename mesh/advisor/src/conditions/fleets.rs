//! Conditions of fleets.

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::Fleet;
use keymesh_wire::printable::count;

use super::tenant::some_of;
use crate::fleets::{FleetStatus, Obstacle, has_reached_limit};
use crate::situation::Surroundings;
use crate::words::moment;

pub(super) fn closed(tenant: &TenantState, _: &Surroundings) -> Option<String> {
    let first = |fleet: &Fleet| {
        Some(format!("{}, because {}", fleet.definition.name, Obstacle::of_fleet(tenant, fleet).first()?))
    };
    some_of(unrevoked(tenant).filter_map(first).collect())
}

pub(super) fn full(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let full =
        unrevoked(tenant).map(|fleet| &fleet.definition).filter(|fleet| has_reached_limit(tenant, fleet, around.now));
    some_of(full.map(|fleet| format!("{}, with {}", fleet.name, fleet.hourly)).collect())
}

pub(super) fn overdue(tenant: &TenantState, around: &Surroundings) -> Option<String> {
    let stopped = FleetStatus::all(tenant, around.now).into_iter().filter(FleetStatus::has_stopped_renewing);
    let details = |FleetStatus { fleet, members, until, .. }| {
        Some(format!("{} of {}, by {}", count(members, "machine"), fleet.definition.name, moment(until?)))
    };
    some_of(stopped.filter_map(details).collect())
}

fn unrevoked(tenant: &TenantState) -> impl Iterator<Item = &Fleet> {
    tenant.fleets.values().filter(|fleet| tenant.denial_of_fleet(&fleet.definition.name).is_none())
}
