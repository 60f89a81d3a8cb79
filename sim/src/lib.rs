//! A deterministic simulator: many keymesh cores under one seed, with simulated clocks, networks, disks, users and
//! agents.
//!
//! It runs the real core ([`keymesh_mesh::replica`]) and the real decisions ([`keymesh_mesh::release`],
//! [`keymesh_mesh::custody`]) with real cryptography, and simulates everything around them. There are no threads and no
//! wall clock, and all randomness comes from ChaCha20 streams of the seed. A seed therefore defines the whole scenario:
//! two runs of it end with the same [`trace::Trace`] hash.
//!
//! Named checks ([`checks`]) verify I2 to I9 against an independent oracle ([`model`]). Planted secrets ([`canary`])
//! cover I1 and I10 as far as leaks of them can show, and the disasters at the end of a run cover I11.
//! Not simulated: transports and their handshakes, encryption at rest, TLS, and queue sizes.
//!
//! [`clients`] runs the real code of agents and admins on such a world, against a node that lies to them (I11, I12).
//!
//! When a run fails, [`replay`] compares two runs, [`shrink`] finds a smaller scenario that fails the same check, and
//! [`explain`] describes and draws what happened. [`mutants`] proves that the checks detect seeded bugs.
//!
//! To extend the simulator, add a new fault to [`network`], [`disk`] or [`world`], a new action of users or agents to
//! [`people`] or [`agents`], a new act of the random workload to `workload`, and the origin of a new kind of statement
//! to [`kinds`].

pub mod agents;
pub mod byzantine;
mod canary;
pub mod checks;
pub mod clients;
pub mod clock;
pub mod cloud;
pub mod cold_store;
pub mod collect;
pub mod coverage;
mod custodian;
pub mod decade;
pub mod disk;
pub mod draw;
pub mod explain;
pub mod fixture;
pub mod gateways;
pub mod holders;
pub mod kinds;
pub mod masks;
mod model;
pub mod monitor;
pub mod mutants;
pub mod network;
pub mod network_conditions;
pub mod node;
mod observation;
mod openings;
mod panics;
pub mod people;
pub mod plot;
pub mod record;
mod releases;
pub mod replay;
pub mod run;
pub mod scale;
pub mod scenario;
mod seats;
pub mod shrink;
pub mod sweep;
pub mod trace;
mod workload;
pub mod world;
