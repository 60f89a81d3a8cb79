//! Connects to a server that has several addresses, of which some may be silent from this network.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpStream, ToSocketAddrs, lookup_host};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Time after which the next address is tried, too (RFC 8305).
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of addresses of each family that are tried.
const MAX_ADDRESSES: usize = 8;

/// Connects to the first address of a name that accepts the connection. The caller limits the time.
///
/// # Errors
/// If the name cannot be resolved, or all addresses refuse.
pub async fn name(server: impl ToSocketAddrs) -> io::Result<TcpStream> {
    first_of(Vec::from_iter(lookup_host(server).await?)).await
}

/// Like [`name`], for known addresses.
pub(crate) async fn first_of(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    race(addresses, TcpStream::connect).await
}

async fn race<T: Send + 'static, F: Future<Output = io::Result<T>> + Send + 'static>(
    addresses: Vec<SocketAddr>,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let (old, new): (Vec<_>, Vec<_>) = addresses.into_iter().partition(SocketAddr::is_ipv4);
    let mut waiting = old.into_iter().take(MAX_ADDRESSES).chain(new.into_iter().take(MAX_ADDRESSES));
    let (mut attempts, mut last) = (JoinSet::new(), io::Error::from(io::ErrorKind::AddrNotAvailable));
    loop {
        if let Some(address) = waiting.next() {
            attempts.spawn(connect(address));
        }
        match timeout(NEXT_ADDRESS_DELAY, attempts.join_next()).await {
            Ok(None) => return Err(last),
            Ok(Some(ended)) => match ended? {
                Ok(stream) => return Ok(stream),
                Err(error) => last = error,
            },
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn silent_and_refusing_addresses_do_not_hide_a_working_one() {
        let connect = async |address: SocketAddr| match address.port() {
            1 => std::future::pending().await,
            2 => Err(io::ErrorKind::ConnectionRefused.into()),
            port => Ok(port),
        };
        let reach =
            |ports: &[u16]| race(ports.iter().map(|port| SocketAddr::from(([127, 0, 0, 1], *port))).collect(), connect);
        assert_eq!(reach(&[1, 2, 3]).await.ok(), Some(3));
        assert_eq!(reach(&[2, 2]).await.map_err(|error| error.kind()), Err(io::ErrorKind::ConnectionRefused));
    }
}
