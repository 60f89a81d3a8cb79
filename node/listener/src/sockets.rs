//! Listening sockets on which `[::]` means all addresses, whatever the system's default for IPv6 sockets is.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use socket2::{Domain, Protocol, Socket, Type};

/// Maximum number of connections that wait to be accepted, as far as the system permits. The system drops further ones,
/// which delays their agents by a second or more.
const BACKLOG: i32 = 4096;

/// Listens on a TCP address. On `[::]`, the socket accepts IPv4 as well. If the system does not permit that, logs a
/// warning. If the kernel has no IPv6, `[::]` means `0.0.0.0`.
///
/// # Errors
/// The system's error, with advice if the system refuses `[::]`.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let address = supported(address);
    let listening = || {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        if is_every_address(address)
            && let Err(error) = socket.set_only_v6(false)
        {
            tracing::warn!(%address, "listening on IPv6 only, because the system does not permit IPv4 on this socket: \
                                      {error}");
        }
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        Ok(socket.into())
    };
    listening().map_err(|error| explain(address, error))
}

/// Replaces `[::]` by `0.0.0.0` if the kernel has no IPv6, as on hardened systems that boot with `ipv6.disable=1`.
pub fn supported(address: SocketAddr) -> SocketAddr {
    let is_unsupported = |error: io::Error| error.raw_os_error() == Some(libc::EAFNOSUPPORT);
    match is_every_address(address) && Socket::new(Domain::IPV6, Type::STREAM, None).is_err_and(is_unsupported) {
        true => (Ipv4Addr::UNSPECIFIED, address.port()).into(),
        false => address,
    }
}

/// Returns true if an address is `[::]`.
pub fn is_every_address(address: SocketAddr) -> bool {
    address.is_ipv6() && address.ip().is_unspecified()
}

/// Adds advice to the error of a system without IPv6.
pub fn explain(address: SocketAddr, error: io::Error) -> io::Error {
    let lacks_ipv6 = matches!(error.raw_os_error(), Some(libc::EAFNOSUPPORT | libc::EADDRNOTAVAIL));
    if !is_every_address(address) || !lacks_ipv6 {
        return error;
    }
    let port = address.port();
    io::Error::new(error.kind(), format!("{error}; if this system has no IPv6, write 0.0.0.0:{port} instead"))
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn the_unspecified_address_accepts_ipv4_and_ipv6() {
        let listener = listen("[::]:0".parse().expect("an address")).expect("a system with IPv6");
        let port = listener.local_addr().expect("its address").port();
        for host in ["127.0.0.1", "::1"] {
            TcpStream::connect((host, port)).unwrap_or_else(|error| panic!("{host}: {error}"));
        }
    }

    #[test]
    fn the_error_of_a_system_without_ipv6_names_the_address_to_write() {
        let address = "[::]:7400".parse().expect("an address");
        let error = explain(address, io::Error::from_raw_os_error(libc::EAFNOSUPPORT)).to_string();
        assert!(error.contains("write 0.0.0.0:7400"), "{error}");
        let other =
            explain("10.0.0.1:1".parse().expect("an address"), io::Error::from_raw_os_error(libc::EADDRNOTAVAIL));
        assert_eq!(other.raw_os_error(), Some(libc::EADDRNOTAVAIL));
    }
}
