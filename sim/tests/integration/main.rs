//! Whole meshes under one seed: invariants, faults, Byzantine nodes, and failures that were found once.

mod archive;
mod between;
mod canaries;
mod cli;
mod clients;
mod epochs;
mod failures;
mod faults;
mod faults_clock;
mod faults_disk;
mod faults_network;
mod flood;
mod found;
mod halts;
mod liars;
mod liars_blocks;
mod liars_epochs;
mod liars_random;
mod masks;
#[cfg(feature = "mutants")]
mod mutants;
mod placement;
mod provider_alone;
mod quorum;
mod ready_mesh;
mod recovery;
mod relays;
mod releases;
mod repair;
mod replaced_root;
mod roots;
mod scale;
mod seeds;
mod strangers;
