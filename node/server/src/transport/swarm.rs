//! The libp2p swarm: its behaviours, its limits, and the addresses it listens on.

#![expect(unreachable_code, reason = "the derived behaviour converts events that cannot occur")]

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use libp2p::swarm::NetworkBehaviour;
use libp2p::{Swarm, ping};
use libp2p_allow_block_list::AllowedPeers;

use super::config::{Carrier, Limits};
use super::{TransportError, listen, streams, tcp};
use crate::sockets;

/// Maximum number of connections that libp2p permits for one peer, including closing ones. A dead connection can take
/// minutes to close, so this is far above what a peer uses. The driver closes all but the newest.
const CONNECTIONS_PER_PEER: u32 = 32;

/// Maximum number of streams that a peer may negotiate at the same time on one connection.
const MAX_NEGOTIATING: usize = 16;

const QUIC_STREAMS: u32 = 32;
const QUIC_STREAM_WINDOW: u32 = 4 * 1024 * 1024;
const QUIC_CONNECTION_WINDOW: u32 = 16 * 1024 * 1024;
const QUIC_IDLE_MS: u32 = 10_000;
const QUIC_KEEP_ALIVE: Duration = Duration::from_secs(2);

/// The behaviours of every connection.
#[derive(NetworkBehaviour)]
pub(super) struct Behaviour {
    // The order matters: an unlisted peer is refused before it counts against any limit.
    pub(super) allowed: libp2p_allow_block_list::Behaviour<AllowedPeers>,
    limits: libp2p_connection_limits::Behaviour,
    ping: ping::Behaviour,
    pub(super) streams: streams::Behaviour,
}

/// Builds the swarm and listens on every address.
pub(super) fn listening(
    keypair: &libp2p::identity::Keypair,
    listen: &[SocketAddr],
    carriers: &[Carrier],
    limits: &Limits,
) -> Result<Swarm<Behaviour>, TransportError> {
    let behaviour = Behaviour {
        allowed: libp2p_allow_block_list::Behaviour::default(),
        limits: libp2p_connection_limits::Behaviour::new(
            libp2p_connection_limits::ConnectionLimits::default()
                .with_max_pending_incoming(Some(limits.pending_inbound))
                .with_max_established_per_peer(Some(CONNECTIONS_PER_PEER)),
        ),
        ping: ping::Behaviour::new(
            ping::Config::new().with_interval(limits.ping_interval).with_timeout(limits.ping_timeout),
        ),
        streams: streams::Behaviour::default(),
    };
    let tcp = tcp::transport(keypair)?;
    let mut swarm = libp2p::SwarmBuilder::with_existing_identity(keypair.clone())
        .with_tokio()
        .with_quic_config(|mut config| {
            config.max_concurrent_stream_limit = QUIC_STREAMS;
            config.max_stream_data = QUIC_STREAM_WINDOW;
            config.max_connection_data = QUIC_CONNECTION_WINDOW;
            config.max_idle_timeout = QUIC_IDLE_MS;
            config.keep_alive_interval = QUIC_KEEP_ALIVE;
            config
        })
        .with_other_transport(|_| tcp)
        .map_err(|never| match never {})?
        .with_behaviour(|_| behaviour)
        .map_err(|never| match never {})?
        .with_swarm_config(|config| config.with_max_negotiating_inbound_streams(MAX_NEGOTIATING))
        .build();
    for address in listen {
        for carrier in carriers {
            listen_on(&mut swarm, *address, *carrier)?;
            // libp2p restricts its IPv6 sockets to IPv6, but operators expect `[::]` to mean all addresses.
            if sockets::is_every_address(*address) {
                let ipv4 = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), address.port());
                if let Err(error) = listen_on(&mut swarm, ipv4, *carrier) {
                    tracing::warn!(%address, "listening on IPv6 only, so nodes without IPv6 cannot reach this one: \
                                              {error}");
                }
            }
        }
    }
    Ok(swarm)
}

fn listen_on(swarm: &mut Swarm<Behaviour>, address: SocketAddr, carrier: Carrier) -> Result<(), TransportError> {
    let listening = swarm.listen_on(listen::multiaddr(address, carrier)).map(drop);
    listening.map_err(|error| {
        let source = match error {
            libp2p::TransportError::Other(source) => source,
            unsupported @ libp2p::TransportError::MultiaddrNotSupported(_) => {
                io::Error::new(io::ErrorKind::Unsupported, unsupported.to_string())
            }
        };
        listen::listen_error(address, carrier, source)
    })
}
