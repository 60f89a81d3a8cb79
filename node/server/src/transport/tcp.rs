//! Connections over TCP: TLS 1.3 with X25519MLKEM768, and Yamux inside.

use std::io;
use std::sync::Once;

use futures::{AsyncRead, AsyncWrite};
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::Boxed;
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};
use libp2p::core::{Endpoint, Negotiated, UpgradeInfo};
use libp2p::identity::Keypair;
use libp2p::{PeerId, Transport as _, tcp, tls, yamux};
use multistream_select::{NegotiationError, Version, dialer_select_proto, listener_select_proto};
use rustls::NamedGroup;

use super::{OUTDATED_PEER, TransportError};

const TLS: &str = "/tls/1.0.0";
const YAMUX: &str = "/yamux/1.0.0";

/// Yamux grants every stream 256 KiB and lets busy streams share the rest of one GiB per connection. libp2p only
/// exposes the number of streams. This number leaves 16 MiB to share. A peer cannot use that many, because streams
/// beyond a few are dropped before they are negotiated.
const YAMUX_STREAMS: usize = 4096 - 64;

/// An authenticated peer, and the streams of its connection.
type Connection = (PeerId, StreamMuxerBox);

/// Returns the transport of the node with this key.
pub(super) fn transport(keypair: &Keypair) -> Result<Boxed<Connection>, TransportError> {
    let config = tls::Config::new(keypair).map_err(|error| TransportError::Encryption { reason: error.to_string() })?;
    let sockets = tcp::tokio::Transport::new(tcp::Config::default().nodelay(true));
    Ok(sockets.and_then(move |socket, point| connect(config, socket, point.to_endpoint())).boxed())
}

trait Socket: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Socket for S {}

async fn connect(config: tls::Config, socket: impl Socket, side: Endpoint) -> io::Result<Connection> {
    // A lazy dialer would learn of a refusal only as a failed handshake.
    let socket = select(socket, side, TLS, Version::V1).await.map_err(|error| match (error, side) {
        (NegotiationError::Failed, Endpoint::Dialer) => {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| tracing::warn!(protocol = TLS, "{OUTDATED_PEER}"));
            io::Error::other(OUTDATED_PEER)
        }
        (error, _) => error.into(),
    })?;
    secure(config, socket, side).await
}

async fn secure(config: tls::Config, socket: impl Socket, side: Endpoint) -> io::Result<Connection> {
    let (peer, socket) = upgrade(config, socket, side, TLS).await?;
    let group = socket.get_ref().1.negotiated_key_exchange_group().map(|group| group.name());
    if group != Some(NamedGroup::X25519MLKEM768) {
        return Err(io::Error::other("the peer uses TLS without the key exchange X25519MLKEM768"));
    }
    let socket = select(socket, side, YAMUX, Version::V1Lazy).await?;
    let mut config = yamux::Config::default();
    config.set_max_num_streams(YAMUX_STREAMS);
    Ok((peer, StreamMuxerBox::new(upgrade(config, socket, side, YAMUX).await?)))
}

/// Agrees on the protocol with the peer.
async fn select<S: Socket>(
    socket: S,
    side: Endpoint,
    protocol: &'static str,
    version: Version,
) -> Result<Negotiated<S>, NegotiationError> {
    let (_, socket) = match side {
        Endpoint::Dialer => dialer_select_proto(socket, [protocol], version).await?,
        Endpoint::Listener => listener_select_proto(socket, [protocol]).await?,
    };
    Ok(socket)
}

/// Runs this node's side of a protocol's handshake.
async fn upgrade<S, U, T, E>(config: U, socket: S, side: Endpoint, protocol: &'static str) -> io::Result<T>
where
    U: UpgradeInfo<Info = &'static str>
        + InboundConnectionUpgrade<S, Output = T, Error = E>
        + OutboundConnectionUpgrade<S, Output = T, Error = E>,
    E: std::error::Error + Send + Sync + 'static,
{
    let upgraded = match side {
        Endpoint::Dialer => config.upgrade_outbound(socket, protocol).await,
        Endpoint::Listener => config.upgrade_inbound(socket, protocol).await,
    };
    upgraded.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt as _;
    use libp2p::core::muxing::StreamMuxerExt as _;
    use rustls::crypto::aws_lc_rs::{default_provider, kx_group};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    async fn sockets() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let dialer = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
        (dialer, listener.accept().await.expect("accepted").0)
    }

    fn config(key: &Keypair) -> tls::Config {
        tls::Config::new(key).expect("a key")
    }

    #[tokio::test]
    async fn both_nodes_authenticate_each_other() {
        let keys = [Keypair::generate_ed25519(), Keypair::generate_ed25519()];
        let run = async |me: usize, socket, side| {
            let (peer, mut streams) =
                connect(config(&keys[me]), tcp::tokio::TcpStream(socket), side).await.expect("connected");
            // The dialer names Yamux only when it begins to use the connection.
            assert!(std::future::poll_fn(|cx| streams.poll_unpin(cx)).now_or_never().is_none(), "it stays open");
            assert_eq!(peer, keys[1 - me].public().to_peer_id());
            streams
        };
        let (dialer, listener) = sockets().await;
        drop(tokio::join!(run(0, dialer, Endpoint::Dialer), run(1, listener, Endpoint::Listener)));
    }

    #[tokio::test]
    async fn a_peer_without_tls_is_refused_with_the_remedy() {
        let (dialer, listener) = sockets().await;
        let (dialed, _) = tokio::join!(
            connect(config(&Keypair::generate_ed25519()), tcp::tokio::TcpStream(dialer), Endpoint::Dialer),
            select(tcp::tokio::TcpStream(listener), Endpoint::Listener, "/noise", Version::V1)
        );
        assert_eq!(dialed.map(drop).expect_err("refused").to_string(), OUTDATED_PEER);
    }

    #[tokio::test]
    async fn tls_without_the_hybrid_key_exchange_is_refused() {
        let mut provider = default_provider();
        provider.kx_groups = vec![kx_group::X25519];
        let usual = tls::make_server_config(&Keypair::generate_ed25519()).expect("a certificate");
        let config = rustls::ServerConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("a known version")
            .with_no_client_auth()
            .with_cert_resolver(usual.cert_resolver);
        let (dialer, listener) = sockets().await;
        let (dialed, _) = tokio::join!(
            secure(self::config(&Keypair::generate_ed25519()), tcp::tokio::TcpStream(dialer), Endpoint::Dialer),
            tokio_rustls::TlsAcceptor::from(Arc::new(config)).accept(listener)
        );
        let error = dialed.map(drop).expect_err("refused").to_string();
        assert!(error.contains("X25519MLKEM768"), "{error}");
    }
}
