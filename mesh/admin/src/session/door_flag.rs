//! Doors on the command line: given by address, or by host name.

use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::names::{self, LOOK_UP, NodeName};
use keymesh_wire::ids::NodeId;
use keymesh_wire::text::trim_copied;

use super::env::Door;
use crate::error::{AdminError, ErrorKind};

/// Time after which a host name is resolved again, so that a long-running command finds a node that has moved.
const NAME_LIFETIME: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub struct DoorFlag {
    host: Host,
    node: Option<NodeId>,
}

#[derive(Debug, Clone)]
enum Host {
    Address(SocketAddr),
    /// A host name with its latest addresses.
    Name(NodeName, Arc<Mutex<Latest>>),
}

/// The addresses of a host name, and when it was resolved.
type Latest = Option<(Instant, Vec<SocketAddr>)>;

impl DoorFlag {
    /// Returns the doors: one for each address of a host name.
    ///
    /// # Errors
    /// [`ErrorKind::NoNode`] for a host name without an address.
    #[allow(clippy::disallowed_methods)] // Only the operating system resolves names, so its clock applies.
    pub fn doors(&self) -> Result<Vec<Door>, AdminError> {
        let (addresses, name) = match &self.host {
            Host::Address(address) => (vec![*address], address.to_string()),
            Host::Name(name, latest) => {
                let mut latest = latest.lock().unwrap_or_else(PoisonError::into_inner);
                if latest.as_ref().is_none_or(|(at, _)| at.elapsed() > NAME_LIFETIME) {
                    let (found, failed) = names::look_up(std::slice::from_ref(name), LOOK_UP);
                    match (found.is_empty(), &mut *latest) {
                        (true, None) => return Err(unresolved(&failed.join("; "))),
                        // Name resolution may fail temporarily, so keep using the last addresses.
                        (true, Some((at, _))) => *at = Instant::now(),
                        (false, latest) => {
                            *latest = Some((Instant::now(), found.into_iter().map(|node| node.address).collect()));
                        }
                    }
                }
                (latest.as_ref().map(|(_, addresses)| addresses.clone()).unwrap_or_default(), name.host.clone())
            }
        };
        Ok(addresses.into_iter().map(|address| Door { address, node: self.node, name: name.clone() }).collect())
    }

    /// Returns the first of the doors.
    ///
    /// # Errors
    /// Like [`DoorFlag::doors`].
    pub fn door(&self) -> Result<Door, AdminError> {
        let first = self.doors()?.into_iter().next();
        first.ok_or_else(|| unresolved("a name has no address"))
    }
}

fn unresolved(problem: &str) -> AdminError {
    AdminError::new(ErrorKind::NoNode, problem)
        .hint("check the name and this machine's DNS, or give an address: --node IP:PORT")
}

impl FromStr for DoorFlag {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // Users often copy the door's address as a URL.
        let text = trim_copied(text).trim_start_matches("https://").trim_end_matches('/');
        let (host, node) = match text.split_once('=') {
            Some((host, node)) => (host, Some(node.parse().map_err(|error| format!("{error}"))?)),
            None => (text, None),
        };
        let host = match host.parse() {
            Ok(address) => Host::Address(address),
            Err(_) if names::is_name(host) => {
                Host::Name(NodeName { host: host.to_owned(), zone: None }, Arc::default())
            }
            Err(_) => {
                return Err(format!("`{host}` is not HOST:PORT, such as 127.0.0.1:7401 or node.example:7401"));
            }
        };
        Ok(Self { host, node })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_door_is_an_address_or_a_name() {
        let doors = |text: &str| text.parse::<DoorFlag>().expect("a door").doors();
        let named = doors("localhost:7401").expect("it has an address");
        assert!(named.iter().all(|door| door.address.ip().is_loopback() && door.name == "localhost:7401"));
        assert_eq!(doors("https://127.0.0.1:7401/").ok(), doors("127.0.0.1:7401").ok());
        assert!(doors("missing.invalid:7401").expect_err("no address").to_string().contains("missing.invalid:7401"));
        for wrong in ["127.0.0.1", "localhost", "127.0.0.1:7=key_00", "10.0.0.300:1"] {
            assert!(wrong.parse::<DoorFlag>().is_err(), "{wrong}");
        }
    }
}
