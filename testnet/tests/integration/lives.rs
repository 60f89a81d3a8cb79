//! Short lives. `just lives` runs many long ones.

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::lives::{self, Settings};
use keymesh_testnet::testnet::TIMEOUT;

/// The steps are written out, because those of a seed change with every new step or weight.
const LIVES: [&str; 5] = [
    "replace-root:1 replace-node:2 ask-who:5 add-gateway:3 second-gateway-encrypts:12 \
     cancel-destruction-of-secret:13 bring-back-secret:14 destroy-deleted:9 \
     enrol-confidential-machine:4 hold-azure-issuer:6 exempt-platform:7 renew-certificate:8 name-holders:10 confirm-history:11",
    "launch-fleet-machine:21 rotate-own-key:22 \
     add-machine:1 hang-node:23 hang-disk:25 cut-off-node:24 lose-node:2 replace-node:3 back-up:4 add-admin:5 revoke-machine:6 lose-everything:7 recover-roots:8 \
     repeat-revoked-grant:9 create-key:10 add-machine:11 reinstall-machine:12 apply-file:13 propose-file:14",
    "miss-person:8 revoke-candidate:9 lower-endorsements:10 \
     add-machine:1 back-up:2 require-backup:3 add-machine:4 revoke-machine:5 lose-all-but-one:6 recover-roots:7",
    // A successor, and then three new system disks in one machine. Later, a disk is replaced, and stopped owners return.
    "launch-fleet-machine:1 replace-fleet-machine:3 replace-fleet-machine:5 replace-fleet-machine:6 replace-fleet-machine:7 \
     back-up:12 lose-everything:13 recover-roots:14 rebuild-replica:15 owners-return:16",
    // The disaster comes before the new root has holders, and the first restore is abandoned.
    "set-up-production:1 miss-backups:3 roll-back-destinations:2 replace-root:4 prune-backups:30 end-with-disaster:31",
];

#[test]
fn short_lives_lose_nothing() {
    let binaries = Binaries::build().expect("the programs");
    let settings = Settings { binaries, patience: TIMEOUT, dir: None, on_directory: |_| {} };
    // Run them sequentially, because many nodes at once are slow on a small machine.
    for script in LIVES {
        if let Some(failure) = lives::replay(&settings, &script.parse().expect("a script")).expect("a life") {
            panic!("{failure}\nTo reproduce it: keymesh-testnet lives --script '{}'", failure.script);
        }
    }
}
