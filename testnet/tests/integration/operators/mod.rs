//! Tests of what operators commonly do, with the real programs: no command loses data, locks users out or disables a
//! node.

mod addresses;
mod approvals;
mod audit;
mod authenticity;
mod boot;
mod custodians;
mod enrolment;
mod everyday;
mod headers;
mod health;
mod lifetimes;
mod memory;
mod people;
mod permanent;
mod placement;
mod policies;
mod released;
mod repair;
mod replacement;
mod rights;
mod rotation;
mod services;
mod typed;
mod upkeep;
mod volumes;
