//! Tests of the program as admins run it, and of its packages.

mod cli;
mod doctor;
#[path = "../../../mesh/client/src/fake.rs"]
mod fake;
#[path = "../../src/packages.rs"]
mod packages;
mod packaging;
mod support;
mod update_nodes;
mod volumes;

// `fake` belongs to `keymesh-client`, and finds this there as `crate::system`.
use keymesh_client::system;
