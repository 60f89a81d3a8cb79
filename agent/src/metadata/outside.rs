//! Keeps tests away from the addresses that the agent uses without being told: the cloud's metadata service, and the servers
//! of Azure's certificates. On a build machine in a cloud, a test would otherwise read that machine's real identity.

use std::{env, io};

/// If this environment variable is set, the agent connects to none of these addresses.
pub const NO_DEFAULT_ADDRESSES: &str = "KEYMESH_NO_DEFAULT_ADDRESSES";

/// Returns an error if the environment forbids default addresses.
pub(super) fn check_permitted() -> io::Result<()> {
    match env::var_os(NO_DEFAULT_ADDRESSES) {
        Some(_) => Err(io::Error::new(io::ErrorKind::PermissionDenied, format!("{NO_DEFAULT_ADDRESSES} forbids it"))),
        None => Ok(()),
    }
}
