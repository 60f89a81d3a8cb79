//! The names for which a gateway's authority can issue certificates: X.509 name constraints (RFC 5280, section 4.2.1.10).
//!
//! Clients check them, so the thief of a gateway cannot use its authority to pretend to be another server. Constraints
//! apply only to the types of names that they contain. So they always contain host names and addresses of both families.

use std::net::IpAddr;

use rcgen::{CidrSubnet, GeneralSubtree, NameConstraints};
use rustls_pki_types::CertificateDer;
use x509_cert::der::Decode as _;
use x509_cert::ext::pkix;
use x509_cert::ext::pkix::name::GeneralName;

/// Names that every gateway has. They make sure that the constraints contain each type.
pub(crate) const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Host names and addresses. A host name includes those below it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PermittedNames {
    hosts: Vec<String>,
    addresses: Vec<IpAddr>,
}

impl PermittedNames {
    pub fn new<'n>(names: impl IntoIterator<Item = &'n str>) -> Self {
        let mut permitted = Self { hosts: Vec::new(), addresses: Vec::new() };
        for name in LOCAL_NAMES.into_iter().chain(names) {
            match name.parse() {
                Ok(address) => permitted.addresses.push(address),
                Err(_) => permitted.hosts.push(host(name)),
            }
        }
        permitted.hosts.sort();
        permitted.hosts.dedup();
        permitted.addresses.sort();
        permitted.addresses.dedup();
        permitted
    }

    /// Returns the names to which an authority's certificate is limited; `None` if it has no limits.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let parsed = x509_cert::Certificate::from_der(certificate).ok()?;
        let (_, constraints) = parsed.tbs_certificate.get::<pkix::NameConstraints>().ok()??;
        let mut permitted = Self { hosts: Vec::new(), addresses: Vec::new() };
        for subtree in constraints.permitted_subtrees.unwrap_or_default() {
            match subtree.base {
                GeneralName::DnsName(name) => permitted.hosts.push(name.to_string()),
                GeneralName::IpAddress(subnet) => permitted.addresses.extend(address(subnet.as_bytes())),
                _ => {}
            }
        }
        Some(permitted)
    }

    /// Returns true if a certificate may contain this name.
    pub fn permits(&self, name: &str) -> bool {
        if let Ok(address) = name.parse::<IpAddr>() {
            return self.addresses.contains(&address);
        }
        let name = host(name);
        let is_below = |permitted: &String| {
            name.strip_suffix(permitted.as_str()).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        self.hosts.iter().any(is_below)
    }

    /// Returns the extension for an authority's certificate.
    pub(crate) fn constraints(&self) -> NameConstraints {
        let hosts = self.hosts.iter().cloned().map(GeneralSubtree::DnsName);
        let single = |address: &IpAddr| {
            let bits = if address.is_ipv4() { 32 } else { 128 };
            GeneralSubtree::IpAddress(CidrSubnet::from_addr_prefix(*address, bits))
        };
        let permitted_subtrees = hosts.chain(self.addresses.iter().map(single)).collect();
        NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() }
    }
}

/// Returns a host name as constraints contain it. `*.example.com` stands for the names below `example.com`.
fn host(name: &str) -> String {
    name.strip_prefix("*.").unwrap_or(name).to_ascii_lowercase()
}

/// Returns the address of a subnet that contains only one.
fn address(subnet: &[u8]) -> Option<IpAddr> {
    let (address, mask) = subnet.split_at_checked(subnet.len() / 2)?;
    let is_single = mask.iter().all(|byte| *byte == u8::MAX);
    let v4 = || <[u8; 4]>::try_from(address).ok().map(IpAddr::from);
    let v6 = || <[u8; 16]>::try_from(address).ok().map(IpAddr::from);
    v4().or_else(v6).filter(|_| is_single)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_permits_itself_and_those_below_it() {
        let permitted = PermittedNames::new(["gw-1.example.com", "*.vault.example", "10.0.0.5"]);
        for name in ["gw-1.example.com", "GW-1.example.com", "a.gw-1.example.com", "*.vault.example", "10.0.0.5", "::1"]
        {
            assert!(permitted.permits(name), "{name}");
        }
        for name in ["gw-2.example.com", "example.com", "xgw-1.example.com", "10.0.0.6", "::2"] {
            assert!(!permitted.permits(name), "{name}");
        }
    }
}
