//! A keymesh node and its command line. The crates below contain the code; tests and
//! measurements use it through this one.
//!
//! `node/package/` has the files for packages and images. The scripts `package`, `image`, `release` and `sign` in
//! `.ci/` build and sign them.

pub use keymesh_cli as cli;
pub use keymesh_server::{clock, config, custodian, disk, doors, keyfile, node, runtime, transport};
