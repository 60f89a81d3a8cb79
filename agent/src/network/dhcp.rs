//! The parts of DHCP (RFC 2131, options of RFC 2132, 3396 and 3442) that a machine needs to reach its nodes at boot.
//!
//! A reply is used only if it matches this request's transaction and hardware address, and contains what an address
//! needs. Parsing never panics and never reads past the message, whatever a network sends.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

/// The hardware address of an Ethernet interface.
pub(crate) type Mac = [u8; 6];

const CLIENT: u16 = 68;
const SERVER: u16 = 67;
const COOKIE: [u8; 4] = [99, 130, 83, 99];
/// Length of the fixed part of a message, before the options.
const FIXED_LEN: usize = 236;
/// The fields for a server's name and a file, which can contain more options.
const NAME: std::ops::Range<usize> = 44..108;
const FILE: std::ops::Range<usize> = 108..236;
/// Length of the headers of IPv4, without options, and of UDP.
const HEADERS_LEN: usize = 28;

/// Maximum size of a server's message. If a client does not announce it, servers omit what does not fit into 576 bytes.
const MAX_BYTES: u16 = 1472;

/// The smallest accepted MTU. Every host must accept packets of this size (RFC 791).
const MIN_MTU: u16 = 576;

mod option {
    pub(super) const MASK: u8 = 1;
    pub(super) const ROUTER: u8 = 3;
    pub(super) const NAME_SERVERS: u8 = 6;
    pub(super) const MTU: u8 = 26;
    pub(super) const REQUESTED: u8 = 50;
    pub(super) const LEASE: u8 = 51;
    pub(super) const OVERLOAD: u8 = 52;
    pub(super) const KIND: u8 = 53;
    pub(super) const SERVER: u8 = 54;
    pub(super) const WANTED: u8 = 55;
    pub(super) const MAX_BYTES: u8 = 57;
    pub(super) const ROUTES: u8 = 121;
    pub(super) const END: u8 = 255;
}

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
    let mut message = vec![0; FIXED_LEN];
    // A boot request over Ethernet.
    message[..3].copy_from_slice(&[1, 1, 6]);
    message[4..8].copy_from_slice(&transaction);
    message[8..10].copy_from_slice(&waited.to_be_bytes());
    if answer_by == ReplyMode::Broadcast {
        message[10] = 0x80;
    }
    message[28..34].copy_from_slice(&mac);
    message.extend(COOKIE);
    message.extend([option::KIND, 1, if offer.is_some() { 3 } else { 1 }]);
    if let Some(offer) = offer {
        message.extend([option::REQUESTED, 4]);
        message.extend(offer.address.octets());
        message.extend([option::SERVER, 4]);
        message.extend(offer.server.octets());
    }
    message.extend([option::MAX_BYTES, 2]);
    message.extend(MAX_BYTES.to_be_bytes());
    // If a client wants both, it must request routes before the router (RFC 3442).
    let wanted = [option::MASK, option::ROUTES, option::ROUTER, option::MTU, option::LEASE, option::NAME_SERVERS];
    message.extend([option::WANTED, wanted.len() as u8]);
    message.extend(wanted);
    message.push(option::END);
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
    packet[20..22].copy_from_slice(&CLIENT.to_be_bytes());
    packet[22..24].copy_from_slice(&SERVER.to_be_bytes());
    packet[24..26].copy_from_slice(&udp.to_be_bytes());
    // Omit the checksum, which UDP over IPv4 allows.
    packet.extend(message);
    packet
}

/// Parses an IPv4 packet. Returns `None` unless it answers the request of this transaction and machine.
pub(crate) fn parse_reply(packet: &[u8], mac: Mac, transaction: [u8; 4]) -> Option<(Kind, Lease)> {
    let head = usize::from(packet.first().filter(|first| **first >> 4 == 4)? & 0x0f) * 4;
    let udp = packet.get(head..).filter(|_| packet.get(9) == Some(&17))?;
    let message = udp.get(8..).filter(|_| udp[2..4] == CLIENT.to_be_bytes())?;
    let first = message.get(FIXED_LEN..)?.strip_prefix(&COOKIE)?;
    if message[0] != 2 || message[4..8] != transaction || message[28..34] != mac {
        return None;
    }
    let options = options(message, first);
    let value = |code: u8| options.get(&code).map(Vec::as_slice).unwrap_or_default();
    let address = |code: u8| address(value(code));
    let kind = match value(option::KIND) {
        [2] => Kind::Offer,
        [5] => Kind::Ack,
        [6] => Kind::Refusal,
        _ => return None,
    };
    let own = self::address(&message[16..20])?;
    let mask = address(option::MASK).unwrap_or(Ipv4Addr::BROADCAST);
    let mut routes = read_routes(value(option::ROUTES));
    if routes.is_empty() {
        let default = |router| Route { to: Ipv4Addr::UNSPECIFIED, mask: Ipv4Addr::UNSPECIFIED, router: Some(router) };
        routes.extend(address(option::ROUTER).map(default));
    }
    let mtu = <[u8; 2]>::try_from(value(option::MTU)).ok().map(u16::from_be_bytes);
    let lease = Lease {
        address: own,
        mask,
        routes: reachable(routes, own, mask),
        mtu: mtu.filter(|mtu| *mtu >= MIN_MTU),
        // The resolver uses only three.
        name_servers: value(option::NAME_SERVERS).chunks(4).filter_map(self::address).take(3).collect(),
        server: address(option::SERVER)?,
        seconds: address(option::LEASE).map_or(3600, u32::from),
    };
    (kind == Kind::Refusal || !own.is_unspecified()).then_some((kind, lease))
}

fn address(bytes: &[u8]) -> Option<Ipv4Addr> {
    <[u8; 4]>::try_from(bytes.get(..4)?).ok().map(Ipv4Addr::from)
}

/// Returns the options of a message, whose options field starts with `first`. Long options are split into several parts
/// (RFC 3396).
fn options(message: &[u8], first: &[u8]) -> BTreeMap<u8, Vec<u8>> {
    let mut all: BTreeMap<u8, Vec<u8>> = BTreeMap::new();
    let mut read = |field| Options(field).for_each(|(code, value)| all.entry(code).or_default().extend(value));
    read(first);
    let overload = Options(first).find(|(code, _)| *code == option::OVERLOAD);
    let overload = overload.and_then(|(_, value)| value.first().copied()).unwrap_or_default();
    if overload & 1 != 0 {
        read(&message[FILE]);
    }
    if overload & 2 != 0 {
        read(&message[NAME]);
    }
    all
}

/// Iterates over the options of a field, up to the first truncated one.
struct Options<'a>(&'a [u8]);

impl<'a> Iterator for Options<'a> {
    type Item = (u8, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        while let [0, rest @ ..] = self.0 {
            self.0 = rest;
        }
        let [code, len, rest @ ..] = self.0 else { return None };
        let (value, rest) = rest.split_at_checked(usize::from(*len)).filter(|_| *code != option::END)?;
        self.0 = rest;
        Some((*code, value))
    }
}

/// Parses classless routes, up to the first truncated or invalid one.
fn read_routes(mut bytes: &[u8]) -> Vec<Route> {
    let mut routes = Vec::new();
    while let [bits @ 0..=32, rest @ ..] = bytes {
        let network = usize::from(*bits).div_ceil(8);
        let Some((route, rest)) = rest.split_at_checked(network + 4) else { break };
        let mut to = [0; 4];
        to[..network].copy_from_slice(&route[..network]);
        let mask = u32::MAX.checked_shl(32 - u32::from(*bits)).unwrap_or(0);
        let router = address(&route[network..]).filter(|router| !router.is_unspecified());
        routes.push(Route { to: (u32::from_be_bytes(to) & mask).into(), mask: mask.into(), router });
        bytes = rest;
    }
    routes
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

    fn reply(kind: u8, options: &[u8]) -> Vec<u8> {
        let mut message = vec![0; FIXED_LEN];
        message[0] = 2;
        message[4..8].copy_from_slice(&ID);
        message[16..20].copy_from_slice(&[10, 0, 2, 15]);
        message[28..34].copy_from_slice(&MAC);
        message.extend(COOKIE);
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
        let wanted = [53, 1, 3, 50, 4, 10, 0, 2, 15, 54, 4, 10, 0, 2, 2];
        assert_eq!(request[HEADERS_LEN + FIXED_LEN + 4..][..wanted.len()], wanted);
    }

    #[test]
    fn name_servers_reach_only_a_resolver_without_any() {
        assert_eq!(lease(&[6, 6, 10, 0, 0, 2, 10, 0]).name_servers, [Ipv4Addr::new(10, 0, 0, 2)]);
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
        let parts = [121, 3, 24, 10, 9, 121, 5, 0, 10, 0, 2, 1];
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
