//! `keymesh-appliance` does what an administrator does on other machines, because the appliance has no login.
//!
//! The units in `appliance/image/mkosi.extra/` run its three commands as root. Its messages go to the console.
//!
//! - `setup` reads `keymesh.toml`, configures the network and the node, and prints the new node's invite.
//! - `check` decides whether a new version of the system works. If it fails, the machine restarts, and the boot loader
//!   returns to the earlier version after three attempts.
//! - `update` installs a new version from an attached disk.
//!
//! In `appliance/image/`, `mkosi.conf` lists the image's content and `mkosi.repart/` its partitions. The first start
//! adds those in `mkosi.extra/usr/lib/repart.d/`. `appliance/confidential/` has the image for confidential machines.

mod boot_loader;
mod check;
mod config;
mod error;
mod network;
mod node;
mod programs;
mod seed;
mod update;

use std::env;
use std::process::ExitCode;

use error::ApplianceError;
#[cfg(test)]
use keymesh_test_features as _;

fn main() -> ExitCode {
    let command = env::args().nth(1).unwrap_or_default();
    let done = match command.as_str() {
        "setup" => setup(),
        "check" => check::run(),
        "update" => update::run(),
        _ => {
            eprintln!("usage: keymesh-appliance setup|check|update");
            return ExitCode::from(2);
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(&format!("ERROR: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Prints a message on the console.
fn say(message: &str) {
    println!("keymesh: {message}");
}

fn setup() -> Result<(), ApplianceError> {
    say(&format!("version {}", boot_loader::running_version()?));
    if !boot_loader::is_secure_boot_on() {
        say("WARNING: Secure Boot is off, so anyone with access to this machine can read its state");
    }
    let config = seed::read()?;
    if boot_loader::select_version(config.image.as_deref())? {
        say("restarting, because keymesh.toml chooses another version");
        return programs::restart();
    }
    config.network.apply()?;
    node::set_up(&config)
}
