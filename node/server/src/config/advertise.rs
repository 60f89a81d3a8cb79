//! The addresses at which others reach a node, given literally or as host names, for example of load balancers.
//!
//! Node cards and address records hold literal addresses, because earlier versions ignore names there. The node
//! therefore looks a name up at the start, and again while it runs ([`crate::runtime::addresses::own`]).

use std::net::{AddrParseError, IpAddr, SocketAddr};
use std::str::FromStr;

use keymesh_client::names::{self, LOOK_UP, NodeName};
use toml::Spanned;

use super::advertised_host::{AdvertisedHost, UNKNOWN, VARIABLE};
use super::fields::{AdvertiseSection, Text};
use super::reader::Source;
use super::{Addresses, Config, ConfigError};

/// The host names at which others reach a node, with their ports. `None` where the file has an address.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AdvertisedNames {
    /// For other nodes.
    pub mesh: Option<String>,
    /// For agents and operators.
    pub door: Option<String>,
}

impl AdvertisedNames {
    /// Returns true if there is a name.
    pub fn is_some(&self) -> bool {
        self.mesh.is_some() || self.door.is_some()
    }

    /// Looks the names up and returns the addresses to advertise. An address that its name still has is kept.
    ///
    /// # Errors
    /// [`ConfigError::Unresolved`] if a name has no address that others can use.
    pub fn look_up(&self, now: Addresses, listen: Addresses) -> Result<Addresses, ConfigError> {
        let look_up = |field, name: &Option<String>, now, listen| match name {
            Some(name) => choose(name, now, listen, resolve).map_err(|what| ConfigError::Unresolved { field, what }),
            None => Ok(now),
        };
        Ok(Addresses {
            mesh: look_up("advertise.mesh", &self.mesh, now.mesh, listen.mesh)?,
            door: look_up("advertise.door", &self.door, now.door, listen.door)?,
        })
    }
}

fn resolve(name: &str) -> Result<Vec<SocketAddr>, String> {
    let (found, failed) = names::look_up(&[NodeName { host: name.to_owned(), zone: None }], LOOK_UP);
    if found.is_empty() { Err(failed.join("; ")) } else { Ok(found.iter().map(|node| node.address).collect()) }
}

/// Returns the address to advertise for a name with a port, preferably `now`.
///
/// A machine sees its own name differently than others do: installers and cloud-init map it to 127.0.1.1 in `/etc/hosts`,
/// and systemd adds link-local addresses.
fn choose(
    name: &str,
    now: SocketAddr,
    listen: SocketAddr,
    resolve: impl Fn(&str) -> Result<Vec<SocketAddr>, String>,
) -> Result<SocketAddr, String> {
    let (host, port) = name.rsplit_once(':').unwrap_or_default();
    let is_meant_locally = listen.ip().is_loopback() || host.rsplit('.').next() == Some("localhost");
    let is_usable = |address: &SocketAddr| match address.ip().to_canonical() {
        ip if ip.is_loopback() => is_meant_locally,
        IpAddr::V6(ip) if ip.is_unicast_link_local() => false,
        ip => !ip.is_unspecified(),
    };
    // Name services change the order between answers.
    let best = |found: &[SocketAddr]| found.iter().copied().filter(is_usable).min_by_key(|at| (*at != now, *at));
    let found = resolve(name)?;
    // With a final dot, the name matches no line in `/etc/hosts`, so the C library asks DNS.
    best(&found).or_else(|| best(&resolve(&format!("{host}.:{port}")).ok()?)).ok_or_else(|| {
        let found: Vec<String> = found.iter().map(|address| address.ip().to_string()).collect();
        format!("{host} is {} here, which other machines cannot use (see /etc/hosts)", found.join(" and "))
    })
}

/// An address or a host name with a port.
#[derive(Debug)]
pub(super) enum Advertised {
    Address(SocketAddr),
    Name(String),
}

impl FromStr for Advertised {
    type Err = AddrParseError;

    fn from_str(text: &str) -> Result<Self, AddrParseError> {
        if names::is_name(text) { Ok(Self::Name(text.to_owned())) } else { text.parse().map(Self::Address) }
    }
}

/// Reads the addresses. If a name is given, its address is unspecified until the name is looked up. `host` replaces the
/// hosts in the file.
pub(super) fn read(
    source: &Source<'_>,
    section: &AdvertiseSection,
    listen: Addresses,
    host: Option<&AdvertisedHost>,
) -> Result<(Addresses, AdvertisedNames), ConfigError> {
    if section.reachable == Some(false) {
        let first = section.mesh.as_ref().or(section.door.as_ref()).map(Spanned::span);
        return match first.or(section.also.as_ref().map(Spanned::span)) {
            Some(address) => Err(source.invalid_as(&address, "no address next to `reachable = false`")),
            None => Ok((listen, AdvertisedNames::default())),
        };
    }
    let read = |field, written: &Option<Spanned<Text<Advertised>>>, listen: SocketAddr| match written {
        Some(written) => match &written.get_ref().0 {
            Advertised::Name(name) => Ok((UNKNOWN, Some(name.clone()))),
            Advertised::Address(address) if address.port() == 0 || address.ip().is_unspecified() => {
                Err(source.invalid_as(&written.span(), "an address and port that others can reach"))
            }
            Advertised::Address(address) => Ok((*address, None)),
        },
        // Only the port matters if the host is given, so the node may listen on all addresses.
        None if host.is_some() || !listen.ip().is_unspecified() => Ok((listen, None)),
        None => Err(source.missing_as(
            &format!("advertise.{field}"),
            &format!("the address at which others reach the node, because `listen.{field}` binds all addresses"),
        )),
    };
    let (mesh, mesh_name) = read("mesh", &section.mesh, listen.mesh)?;
    let (door, door_name) = read("door", &section.door, listen.door)?;
    let (addresses, names) = (Addresses { mesh, door }, AdvertisedNames { mesh: mesh_name, door: door_name });
    Ok(host.map_or_else(|| (addresses, names.clone()), |host| host.replace(addresses, &names)))
}

impl Config {
    /// Returns the node's addresses at its second host, if it has one. An address that a name still has is kept.
    ///
    /// # Errors
    /// As [`AdvertisedNames::look_up`].
    pub(crate) fn second_addresses(&self, now: Option<Addresses>) -> Result<Option<Addresses>, ConfigError> {
        let Addresses { mesh, door } = self.listen;
        let ip = match self.also.as_ref().filter(|_| self.reachable) {
            None => return Ok(None),
            Some(AdvertisedHost::Address(ip)) => *ip,
            Some(AdvertisedHost::Name(host)) => {
                choose(&format!("{host}:{}", door.port()), now.map_or(UNKNOWN, |now| now.door), door, resolve)
                    .map_err(|what| ConfigError::Unresolved { field: "advertise.also", what })?
                    .ip()
            }
        };
        Ok(Some(Addresses { mesh: (ip, mesh.port()).into(), door: (ip, door.port()).into() }))
    }

    /// Sets the addresses or host names at which others reach the node. A host in the environment replaces the given
    /// ones, as at each start.
    ///
    /// # Errors
    /// As [`AdvertisedNames::look_up`]; [`ConfigError::Host`].
    pub fn advertise_at(&mut self, mesh: Option<&str>, door: Option<&str>) -> Result<(), ConfigError> {
        let mut at = self.advertise;
        let mut names = AdvertisedNames::default();
        for (given, address, name) in [(mesh, &mut at.mesh, &mut names.mesh), (door, &mut at.door, &mut names.door)] {
            match given.map(|given| (given, given.parse())) {
                Some((_, Ok(literal))) => *address = literal,
                Some((given, Err(_))) => *name = Some(given.to_owned()),
                None => {}
            }
        }
        if let Some(host) = AdvertisedHost::from_environment(VARIABLE)? {
            (at, names) = host.replace(at, &names);
        }
        self.advertise = names.look_up(at, self.listen)?;
        self.advertised_names = names;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ip: &str) -> SocketAddr {
        SocketAddr::new(ip.parse().expect("an address"), 1)
    }

    #[test]
    fn a_name_never_leads_other_machines_to_themselves() {
        let chosen = |name, listen, hosts: &[&str], dns: &[&str]| {
            choose(name, at("192.0.2.9"), at(listen), |name| {
                let found = if name.ends_with(".:1") { dns } else { hosts };
                Ok(found.iter().copied().map(at).collect())
            })
        };
        let name = "n1.example:1";
        for local in ["127.0.1.1", "::1", "::ffff:127.0.0.1", "fe80::1", "0.0.0.0"] {
            assert!(chosen(name, "::", &[local], &[local]).is_err_and(|error| error.contains(local)));
            assert_eq!(chosen(name, "::", &[local], &["192.0.2.1"]), Ok(at("192.0.2.1")));
            assert_eq!(chosen(name, "10.0.0.1", &[local, "2001:db8::1"], &[]), Ok(at("2001:db8::1")));
        }
        assert_eq!(chosen(name, "::", &["192.0.2.1", "192.0.2.9"], &[]), Ok(at("192.0.2.9")));
        assert_eq!(chosen(name, "127.0.1.1", &["127.0.1.1"], &[]), Ok(at("127.0.1.1")));
        assert_eq!(chosen("localhost:1", "::", &["127.0.0.1"], &[]), Ok(at("127.0.0.1")));
    }
}
