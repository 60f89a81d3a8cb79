//! Listening addresses: their form in libp2p, and whether they are free.

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};

use libp2p::Multiaddr;
use libp2p::multiaddr::Protocol;

use super::TransportError;
use super::config::Carrier;
use crate::sockets;

/// Maximum number of attempts to find a port that is free for both carriers.
const PORT_TRIES: usize = 16;

/// Returns an address in the form that libp2p uses.
pub(super) fn multiaddr(address: SocketAddr, carrier: Carrier) -> Multiaddr {
    let base = Multiaddr::from(address.ip());
    match carrier {
        Carrier::Tcp => base.with(Protocol::Tcp(address.port())),
        Carrier::Quic => base.with(Protocol::Udp(address.port())).with(Protocol::QuicV1),
    }
}

/// Checks that `address` is free for every carrier and returns it with its port filled in.
///
/// libp2p sets SO_REUSEPORT on its TCP listeners, so a second node on the same port would start without an error, and
/// the kernel would distribute connections between the two. Binding and closing a plain socket detects this. Another
/// process can still take the port immediately afterwards. For that case, the caller keeps libp2p's own error.
///
/// # Errors
/// [`TransportError::AddressInUse`] or [`TransportError::Listen`], naming the address.
pub(super) fn check_free(address: SocketAddr, carriers: &[Carrier]) -> Result<SocketAddr, TransportError> {
    let address = sockets::supported(address);
    let mut tries = if address.port() == 0 { PORT_TRIES } else { 1 };
    loop {
        tries -= 1;
        match check_once(address, carriers) {
            Err(TransportError::AddressInUse { .. }) if tries > 0 => {}
            outcome => return outcome,
        }
    }
}

fn check_once(mut address: SocketAddr, carriers: &[Carrier]) -> Result<SocketAddr, TransportError> {
    let mut held: (Option<TcpListener>, Option<UdpSocket>) = (None, None);
    for carrier in carriers {
        let bound = match carrier {
            Carrier::Tcp => sockets::listen(address).and_then(|s| held.0.insert(s).local_addr()),
            Carrier::Quic => UdpSocket::bind(address).and_then(|s| held.1.insert(s).local_addr()),
        };
        address = bound.map_err(|source| listen_error(address, *carrier, source))?;
    }
    Ok(address)
}

/// Adds the address to the system's error.
pub(super) fn listen_error(address: SocketAddr, carrier: Carrier, source: io::Error) -> TransportError {
    if source.kind() == io::ErrorKind::AddrInUse {
        TransportError::AddressInUse { address, carrier }
    } else {
        TransportError::Listen { address, carrier, source: sockets::explain(address, source) }
    }
}
