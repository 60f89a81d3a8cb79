//! The parts of DHCP (RFC 2131, options of RFC 2132, 3396 and 3442) that a machine needs to reach its nodes at boot.
//!
//! A reply is used only if it matches this request's transaction and hardware address, and contains what an address
//! needs. Parsing never panics and never reads past the message, whatever a network sends.

use std::net::Ipv4Addr;

use dhcproto::Encodable as _;
use dhcproto::v4::borrowed::{self, DhcpOptionIterator};
use dhcproto::v4::{CLIENT_PORT, DhcpOption, Flags, Message, MessageType, Opcode, OptionCode, SERVER_PORT};

/// The hardware address of an Ethernet interface.
pub(crate) type Mac = [u8; 6];

/// The fields for a server's name and a file, which can contain more options.
const NAME: std::ops::Range<usize> = 44..108;
const FILE: std::ops::Range<usize> = 108..236;
/// Length of the headers of IPv4, without options, and of UDP.
const HEADERS_LEN: usize = 28;

/// Maximum size of a server's message. If a client does not announce it, servers omit what does not fit into 576 bytes.
const MAX_BYTES: u16 = 1472;

/// The smallest accepted MTU. Every host must accept packets of this size (RFC 791).
const MIN_MTU: u16 = 576;

/// The type of a server's message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Offer,
    Ack,
    Refusal,
}

/// How a server should send its response to a machine without an address. Some networks drop one kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    Broadcast,
    Unicast,
}

/// An address with its network settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) address: Ipv4Addr,
    pub(crate) mask: Ipv4Addr,
    /// In an order in which each router is reachable before routes use it.
    pub(crate) routes: Vec<Route>,
    /// The network's maximum packet size, if announced.
    pub(crate) mtu: Option<u16>,
    pub(crate) name_servers: Vec<Ipv4Addr>,
    pub(crate) server: Ipv4Addr,
    /// Lifetime of the address, in seconds.
    pub(crate) seconds: u32,
}

/// A route to a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) to: Ipv4Addr,
    pub(crate) mask: Ipv4Addr,
    /// `None` if the network is on the link itself.
    pub(crate) router: Option<Ipv4Addr>,
}

/// Returns a packet that requests any address or, with an offer, the offered one. `waited` is the number of seconds
/// since the first request, because standby servers answer only clients that have waited.
pub(crate) fn request_packet(
    mac: Mac,
    transaction: [u8; 4],
    offer: Option<&Lease>,
    waited: u16,
    answer_by: ReplyMode,
) -> Vec<u8> {
    let none = Ipv4Addr::UNSPECIFIED;
    let mut message = Message::new_with_id(u32::from_be_bytes(transaction), none, none, none, none, &mac);
    message.set_secs(waited);
    if answer_by == ReplyMode::Broadcast {
        message.set_flags(Flags::default().set_broadcast());
    }
    let options = message.opts_mut();
    options.insert(DhcpOption::MessageType(offer.map_or(MessageType::Discover, |_| MessageType::Request)));
    if let Some(offer) = offer {
        options.insert(DhcpOption::RequestedIpAddress(offer.address));
        options.insert(DhcpOption::ServerIdentifier(offer.server));
    }
    options.insert(DhcpOption::MaxMessageSize(MAX_BYTES));
    // If a client wants both, it must request routes before the router (RFC 3442).
    use OptionCode::{AddressLeaseTime, ClasslessStaticRoute, DomainNameServer, InterfaceMtu, Router, SubnetMask};
    let wanted = vec![SubnetMask, ClasslessStaticRoute, Router, InterfaceMtu, AddressLeaseTime, DomainNameServer];
    options.insert(DhcpOption::ParameterRequestList(wanted));
    let mut message = message.to_vec().expect("all options are short");
    // Some servers drop messages that are shorter than those of BOOTP.
    message.resize(message.len().max(300), 0);
    packet(&message)
}

/// Wraps a message in an IPv4 and UDP packet from the client's port to the server's, from 0.0.0.0 to the broadcast
/// address.
fn packet(message: &[u8]) -> Vec<u8> {
    let udp = (8 + message.len()) as u16;
    let mut packet = vec![0; HEADERS_LEN];
    packet[0] = 0x45;
    packet[2..4].copy_from_slice(&(20 + udp).to_be_bytes());
    packet[8..10].copy_from_slice(&[64, 17]);
    packet[16..20].fill(255);
    let sum: u32 = packet[..20].chunks(2).map(|pair| u32::from(u16::from_be_bytes([pair[0], pair[1]]))).sum();
    let sum = !(((sum & 0xffff) + (sum >> 16)) as u16);
    packet[10..12].copy_from_slice(&sum.to_be_bytes());
    packet[20..22].copy_from_slice(&CLIENT_PORT.to_be_bytes());
    packet[22..24].copy_from_slice(&SERVER_PORT.to_be_bytes());
    packet[24..26].copy_from_slice(&udp.to_be_bytes());
    // Omit the checksum, which UDP over IPv4 allows.
    packet.extend(message);
    packet
}

/// Parses an IPv4 packet. Returns `None` unless it answers the request of this transaction and machine.
pub(crate) fn parse_reply(packet: &[u8], mac: Mac, transaction: [u8; 4]) -> Option<(Kind, Lease)> {
    let head = usize::from(packet.first().filter(|first| **first >> 4 == 4)? & 0x0f) * 4;
    let udp = packet.get(head..).filter(|_| packet.get(9) == Some(&17))?;
    let message = udp.get(8..).filter(|_| udp[2..4] == CLIENT_PORT.to_be_bytes())?;
    let parsed = borrowed::Message::new(message).ok().filter(|parsed| usize::from(parsed.hlen()) == mac.len())?;
    if parsed.opcode() != Opcode::BootReply || parsed.xid().to_be_bytes() != transaction || parsed.chaddr() != mac {
        return None;
    }
    let (address, none) = (parsed.yiaddr(), Ipv4Addr::UNSPECIFIED);
    let (mut kind, mut server, mut router, mut routes) = (None, None, None, Vec::new());
    let (mut mask, mut mtu, mut name_servers, mut seconds) = (Ipv4Addr::BROADCAST, None, Vec::new(), 3600);
    for option in DhcpOptionIterator::new(&all_options(&parsed, message)).filter_map(|raw| raw.into_option().ok()) {
        match option {
            DhcpOption::MessageType(MessageType::Offer) => kind = Some(Kind::Offer),
            DhcpOption::MessageType(MessageType::Ack) => kind = Some(Kind::Ack),
            DhcpOption::MessageType(MessageType::Nak) => kind = Some(Kind::Refusal),
            DhcpOption::ServerIdentifier(address) => server = Some(address),
            DhcpOption::SubnetMask(announced) => mask = announced,
            DhcpOption::Router(routers) => router = routers.first().copied(),
            DhcpOption::ClasslessStaticRoute(announced) => {
                routes.extend(announced.into_iter().map(|(to, router)| Route {
                    to: to.network(),
                    mask: to.netmask(),
                    router: Some(router).filter(|router| *router != none),
                }));
            }
            DhcpOption::InterfaceMtu(bytes) if bytes >= MIN_MTU => mtu = Some(bytes),
            // The resolver uses only three.
            DhcpOption::DomainNameServer(servers) => name_servers.extend(servers.into_iter().take(3)),
            DhcpOption::AddressLeaseTime(announced) => seconds = announced,
            _ => {}
        }
    }
    if routes.is_empty() && router.is_some() {
        routes.push(Route { to: none, mask: none, router });
    }
    let routes = reachable(routes, address, mask);
    let lease = Lease { address, mask, routes, mtu, name_servers, server: server?, seconds };
    Some((kind?, lease)).filter(|(kind, _)| *kind == Kind::Refusal || address != none)
}

/// Returns the options in all fields of a message. The parts of a long option (RFC 3396) are next to each other, because the library
/// joins only such parts.
fn all_options(parsed: &borrowed::Message<'_>, message: &[u8]) -> Vec<u8> {
    let overload = parsed.opts().find(|option| option.code() == OptionCode::OptionOverload);
    let overload = overload.and_then(|option| option.data().first().copied()).unwrap_or_default();
    let further = [(1, FILE), (2, NAME)].into_iter().filter(|(bit, _)| overload & bit != 0);
    let further = further.flat_map(|(_, field)| DhcpOptionIterator::new(&message[field]));
    let mut options: Vec<_> = parsed.opts().chain(further).collect();
    options.sort_by_key(borrowed::DhcpOption::code);
    let parts = options.iter().flat_map(|option| option.data().chunks(255).map(|part| (option.code(), part)));
    parts.flat_map(|(code, part)| [&[code.into(), part.len() as u8], part].concat()).collect()
}

/// Sorts routes so that the kernel accepts them, and adds a route to each router that is outside of the link's
/// networks. In some clouds, a machine's network consists of its own address only.
fn reachable(routes: Vec<Route>, own: Ipv4Addr, mask: Ipv4Addr) -> Vec<Route> {
    // Some servers name the machine itself as the router of networks on the link.
    let routes =
        routes.into_iter().map(|route| Route { router: route.router.filter(|router| *router != own), ..route });
    let (mut near, far): (Vec<Route>, Vec<Route>) = routes.partition(|route| route.router.is_none());
    let on = |address: Ipv4Addr, to: Ipv4Addr, mask: Ipv4Addr| u32::from(address) & u32::from(mask) == u32::from(to);
    for router in far.iter().filter_map(|route| route.router) {
        let is_near = on(router, (u32::from(own) & u32::from(mask)).into(), mask)
            || near.iter().any(|route| on(router, route.to, route.mask));
        if !is_near {
            near.push(Route { to: router, mask: Ipv4Addr::BROADCAST, router: None });
        }
    }
    near.into_iter().chain(far).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MAC: Mac = [2, 0, 0, 0, 0, 7];
    const ID: [u8; 4] = [1, 2, 3, 4];
    /// Length of the fixed part of a message, before the options.
    const FIXED_LEN: usize = 236;

    fn reply(kind: u8, options: &[u8]) -> Vec<u8> {
        let mut message = vec![0; FIXED_LEN];
        message[..3].copy_from_slice(&[2, 1, 6]);
        message[4..8].copy_from_slice(&ID);
        message[16..20].copy_from_slice(&[10, 0, 2, 15]);
        message[28..34].copy_from_slice(&MAC);
        message.extend(dhcproto::v4::MAGIC);
        message.extend([0, 53, 1, kind, 54, 4, 10, 0, 2, 2]);
        message.extend(options);
        message.push(255);
        from_server(&message)
    }

    fn from_server(message: &[u8]) -> Vec<u8> {
        let mut packet = packet(message);
        packet[20..24].copy_from_slice(&[0, 67, 0, 68]);
        packet
    }

    fn lease(options: &[u8]) -> Lease {
        parse_reply(&reply(5, options), MAC, ID).expect("a reply").1
    }

    /// Formats routes like `ip route`.
    fn format_routes(lease: &Lease) -> Vec<String> {
        let route = |route: &Route| {
            let to = format!("{}/{}", route.to, u32::from(route.mask).leading_ones());
            route.router.map_or(to.clone(), |router| format!("{to} via {router}"))
        };
        lease.routes.iter().map(route).collect()
    }

    #[test]
    fn reads_an_offer_and_requests_it() {
        let options = [1, 4, 255, 255, 255, 0, 3, 8, 10, 0, 2, 2, 10, 0, 2, 3, 51, 4, 0, 1, 81, 128];
        let (kind, lease) = parse_reply(&reply(2, &options), MAC, ID).expect("an offer");
        let address = |last| Ipv4Addr::new(10, 0, 2, last);
        let expected = Lease {
            address: address(15),
            mask: Ipv4Addr::new(255, 255, 255, 0),
            routes: vec![Route { to: Ipv4Addr::UNSPECIFIED, mask: Ipv4Addr::UNSPECIFIED, router: Some(address(2)) }],
            mtu: None,
            name_servers: Vec::new(),
            server: address(2),
            seconds: 86_400,
        };
        assert_eq!((kind, &lease), (Kind::Offer, &expected));
        let request = request_packet(MAC, ID, Some(&lease), 0, ReplyMode::Broadcast);
        let wanted = [50, 4, 10, 0, 2, 15, 53, 1, 3, 54, 4, 10, 0, 2, 2];
        assert_eq!(request[HEADERS_LEN + FIXED_LEN + 4..][..wanted.len()], wanted);
    }

    #[test]
    fn name_servers_reach_only_a_resolver_without_any() {
        assert_eq!(lease(&[6, 4, 10, 0, 0, 2]).name_servers, [Ipv4Addr::new(10, 0, 0, 2)]);
        let folder = tempfile::tempdir().expect("a folder");
        let (used, resolver) = (folder.path().join("used"), folder.path().join("resolv.conf"));
        std::os::unix::fs::symlink("/nowhere/stub-resolv.conf", &resolver).expect("a link");
        for server in ["10.0.0.2", "10.0.0.3"] {
            std::fs::write(used.with_extension("dns"), format!("nameserver {server}\n")).expect("written");
            crate::network::use_name_servers(&used, &resolver);
            assert_eq!(std::fs::read_to_string(&resolver).expect("a file"), "nameserver 10.0.0.2\n");
        }
    }

    #[test]
    fn packet_header_has_a_valid_checksum() {
        let packet = request_packet(MAC, ID, None, 7, ReplyMode::Unicast);
        let sum: u32 = packet[..20].chunks(2).map(|pair| u32::from(u16::from_be_bytes([pair[0], pair[1]]))).sum();
        assert_eq!((sum & 0xffff) + (sum >> 16), 0xffff);
        assert_eq!(packet.len(), HEADERS_LEN + 300);
        assert_eq!(packet[HEADERS_LEN + 8..][..3], [0, 7, 0]);
    }

    #[test]
    fn classless_routes_replace_the_router() {
        let mask = [1, 4, 255, 255, 255, 0];
        let routes = [121, 14, 32, 169, 254, 169, 254, 10, 0, 2, 1, 0, 10, 0, 2, 9, 3, 4, 10, 0, 2, 8];
        assert_eq!(
            format_routes(&lease(&[&mask[..], &routes].concat())),
            ["169.254.169.254/32 via 10.0.2.1", "0.0.0.0/0 via 10.0.2.9"]
        );
        // There is no default route, and the nodes are behind a router or on the link.
        let routes = [121, 8, 24, 10, 9, 0, 10, 0, 2, 1];
        assert_eq!(format_routes(&lease(&[&mask[..], &routes].concat())), ["10.9.0.0/24 via 10.0.2.1"]);
        assert!(lease(&mask).routes.is_empty());
    }

    #[test]
    fn adds_a_route_to_a_router_outside_of_the_own_network() {
        // Google Cloud: the machine's network is a single address, and the server announces that the router is on the
        // link.
        let routes = [1, 4, 255, 255, 255, 255, 121, 14, 32, 10, 0, 0, 1, 0, 0, 0, 0, 0, 10, 0, 0, 1];
        assert_eq!(format_routes(&lease(&routes)), ["10.0.0.1/32", "0.0.0.0/0 via 10.0.0.1"]);
        // OVH: the server does not announce that.
        assert_eq!(format_routes(&lease(&[3, 4, 10, 0, 0, 1])), ["10.0.0.1/32", "0.0.0.0/0 via 10.0.0.1"]);
        // If the machine itself is the router, the network is on the link.
        assert_eq!(format_routes(&lease(&[3, 4, 10, 0, 2, 15])), ["0.0.0.0/0"]);
    }

    #[test]
    fn reads_the_mtu_unless_it_is_invalid() {
        assert_eq!(lease(&[26, 2, 5, 120]).mtu, Some(1400));
        for wrong in [&[26, 2, 0, 68][..], &[26, 1, 5], &[26, 0], &[]] {
            assert_eq!(lease(wrong).mtu, None);
        }
    }

    #[test]
    fn joins_split_options_and_reads_the_other_fields() {
        let parts = [121, 3, 24, 10, 9, 26, 0, 121, 5, 0, 10, 0, 2, 1];
        assert_eq!(format_routes(&lease(&parts))[1..], ["10.9.0.0/24 via 10.0.2.1"]);
        let mut packet = reply(5, &[52, 1, 3]);
        packet[HEADERS_LEN + FILE.start..][..4].copy_from_slice(&[26, 2, 5, 120]);
        packet[HEADERS_LEN + NAME.start..][..6].copy_from_slice(&[1, 4, 255, 255, 255, 0]);
        let (_, lease) = parse_reply(&packet, MAC, ID).expect("a reply");
        assert_eq!((lease.mtu, lease.mask), (Some(1400), Ipv4Addr::new(255, 255, 255, 0)));
    }

    #[test]
    fn ignores_responses_to_other_machines() {
        let packet = reply(2, &[]);
        assert!(parse_reply(&packet, MAC, ID).is_some());
        assert!(parse_reply(&packet, [9; 6], ID).is_none());
        assert!(parse_reply(&packet, MAC, [9; 4]).is_none());
    }

    #[test]
    fn truncated_and_altered_packets_never_cause_a_panic() {
        let packet = reply(5, &[121, 8, 24, 10, 0, 0, 10, 0, 0, 1, 1, 4, 255, 0, 0, 0]);
        for len in 0..packet.len() {
            let _ = parse_reply(&packet[..len], MAC, ID);
        }
        for place in 0..packet.len() {
            for value in [0, 1, 0x4f, 127, 128, 255] {
                let mut altered = packet.clone();
                altered[place] = value;
                let _ = parse_reply(&altered, MAC, ID);
            }
        }
    }

    proptest! {
        #[test]
        fn random_and_truncated_options_never_cause_panics_or_invalid_routes(
            options in proptest::collection::vec(any::<u8>(), 0..400),
            codes in proptest::collection::vec((prop::sample::select(vec![1_u8, 3, 26, 51, 52, 53, 54, 121]), proptest::collection::vec(any::<u8>(), 0..40)), 0..8),
            cut in 0_usize..400,
        ) {
            let formed: Vec<u8> = codes.iter().flat_map(|(code, value)| [&[*code, value.len() as u8], &value[..]].concat()).collect();
            for options in [&options, &formed] {
                let packet = reply(5, options);
                let _ = parse_reply(&packet[..packet.len().saturating_sub(cut)], MAC, ID);
                let Some((_, lease)) = parse_reply(&packet, MAC, ID) else { continue };
                for route in lease.routes {
                    prop_assert_eq!(u32::from(route.to) & u32::from(route.mask), u32::from(route.to));
                }
            }
        }
    }
}
