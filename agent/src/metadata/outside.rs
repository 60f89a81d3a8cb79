//! Keeps tests away from the addresses that the agent uses without being told: the cloud's metadata service, AWS's STS, and the
//! servers of Azure's certificates. On a build machine in a cloud, a test would otherwise read that machine's real identity.

use std::net::SocketAddr;
use std::{env, io};

pub use keymesh_client::system::NO_DEFAULT_ADDRESSES;

use super::DEFAULT;

/// The rule for default addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DefaultAddresses {
    Permitted,
    Forbidden,
}

impl DefaultAddresses {
    pub(super) fn of_environment() -> Self {
        if env::var_os(NO_DEFAULT_ADDRESSES).is_some() { Self::Forbidden } else { Self::Permitted }
    }

    /// Returns an error if the agent may not query the metadata service at this address.
    pub(super) fn check_metadata(self, address: SocketAddr) -> io::Result<()> {
        if address.ip().to_canonical() == DEFAULT.ip() { self.check() } else { Ok(()) }
    }

    /// Returns an error if the agent may not download from `HOST:PORT`. Even resolving a name would leave this machine.
    pub(super) fn check_download(self, server: &str) -> io::Result<()> {
        if server.parse::<SocketAddr>().is_ok_and(|literal| literal.ip().is_loopback()) { Ok(()) } else { self.check() }
    }

    fn check(self) -> io::Result<()> {
        match self {
            Self::Permitted => Ok(()),
            Self::Forbidden => {
                Err(io::Error::new(io::ErrorKind::PermissionDenied, format!("{NO_DEFAULT_ADDRESSES} forbids it")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::DefaultAddresses::{Forbidden, Permitted};
    use super::*;

    #[test]
    fn the_default_metadata_service_is_forbidden_on_every_port() {
        for address in [DEFAULT, SocketAddr::new(DEFAULT.ip(), 8080)] {
            let error = Forbidden.check_metadata(address).expect_err("forbidden");
            assert!(error.to_string().contains(NO_DEFAULT_ADDRESSES), "{error}");
            assert!(Permitted.check_metadata(address).is_ok());
        }
        for mock in ["127.0.0.1:7401", "10.0.2.100:80"] {
            assert!(Forbidden.check_metadata(mock.parse().expect("an address")).is_ok(), "{mock}");
        }
    }

    #[test]
    fn certificates_come_only_from_this_machine() {
        for (server, is_local) in
            [("127.0.0.1:80", true), ("[::1]:80", true), ("pki.example:80", false), ("192.0.2.1:80", false)]
        {
            assert_eq!(Forbidden.check_download(server).is_ok(), is_local, "{server}");
            assert!(Permitted.check_download(server).is_ok(), "{server}");
        }
    }
}
