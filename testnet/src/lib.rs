//! Tests with real keymesh processes and faults: the demo, scenarios, and emulated metadata services.
//!
//! All code here acts like a user: it starts the programs, runs their commands and reads their output. There are three
//! exceptions: faults (a partition between zones, a killed or paused process), searches (in a process's memory or a
//! disk's files) and thefts (of whole nodes). Simulations with a clock and a seed are in `keymesh-sim`.
//!
//! | question | place |
//! |---|---|
//! | Which scenarios do `keymesh-testnet list` and `run NAME` know? | [`scenario`] |
//! | How does `keymesh-testnet lives` choose and check random steps? | [`lives`] |
//! | What does the mesh of `keymesh-testnet up` contain? | [`evaluation`] |
//! | How does a test get a mesh, get ports, and wait? | [`ready_mesh`], [`ports`], [`wait`] |
//! | How are machines booted? | [`guest`] |
//! | How are planned meshes tested? | [`planned`], with the answers in `testnet/plans/` |
//! | How do scenarios use gateways? | [`clients`], [`protocols`]; real clients in `testnet/clients/run.sh` |
//! | What surrounds `keymesh-csi` in tests? | [`csi`] |
//! | How is the web console tested in a browser? | `testnet/browser/run.sh` |
//! | Where are the commands of the manual run? | `testnet/tests/integration/manual.rs` |

pub mod binaries;
pub mod clients;
pub mod clock;
pub mod csi;
pub mod demo;
pub mod epochs;
pub mod error;
pub mod evaluation;
pub mod fleet;
pub mod gateways;
pub mod guest;
pub mod hanging_disk;
pub mod imitated_store;
pub mod instance;
pub mod kubernetes;
pub mod lives;
pub mod load;
pub mod loop_device;
pub mod manual;
mod many_keys;
pub mod metadata;
pub mod netns;
mod networks;
pub mod node_killer;
pub mod outputs;
pub mod packages;
pub mod planned;
mod planned_crash;
pub mod ports;
pub mod process;
pub mod protocols;
pub mod ready_mesh;
pub mod released;
pub mod report;
pub mod scenario;
pub mod search;
mod seaweedfs;
pub mod setup;
mod softhsm;
pub mod stored;
pub mod testnet;
pub mod theft;
pub mod tool;
pub mod topology;
pub mod tpm;
pub mod volume_machine;
pub mod wait;

// This crate is needed only for the features that it turns on.
use keymesh_test_features as _;
