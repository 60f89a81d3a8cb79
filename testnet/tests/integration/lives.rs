//! Two short lives. `just lives` runs many long ones.

use keymesh_testnet::binaries::Binaries;
use keymesh_testnet::lives::{self, Settings};
use keymesh_testnet::testnet::TIMEOUT;

/// Seeds, and their numbers of steps. The first replaces a root and a node and adds a gateway; the second loses a node
/// and restores a backup. A new step or weight changes what they do.
const LIVES: [(u64, usize); 2] = [(4, 3), (6, 10)];

#[test]
fn two_short_lives_lose_nothing() {
    let binaries = Binaries::build().expect("the programs");
    let settings = Settings { binaries, patience: TIMEOUT, dir: None, on_directory: |_| {} };
    // Run them sequentially, because many nodes at once are slow on a small machine.
    for (seed, steps) in LIVES {
        if let Some(failure) = lives::run(&settings, seed, steps).expect("a life") {
            panic!("{failure}\nTo reproduce it: keymesh-testnet lives --script '{}'", failure.script);
        }
    }
}
