//! Connections over TCP: TLS 1.3 with X25519MLKEM768, or Noise with nodes of earlier versions, and Yamux inside.
//!
//! A later quantum computer can decrypt recorded Noise, and the choice between both is not authenticated. So inside Noise,
//! where no third party can alter it, a node first offers [`KNOWS_TLS`]. Earlier versions decline it. If the peer accepts
//! it, a third party has removed the offer of TLS, and both nodes close the connection before any frame is sent. Nodes
//! remember nothing about their peers for this, so a peer can return to an earlier version.

use std::io;

use futures::{AsyncRead, AsyncWrite};
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::Boxed;
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};
use libp2p::core::{Endpoint, Negotiated, UpgradeInfo};
use libp2p::identity::Keypair;
use libp2p::{PeerId, Transport as _, noise, tcp, tls, yamux};
use multistream_select::{Version, dialer_select_proto, listener_select_proto};
use rustls::NamedGroup;

use super::TransportError;

const TLS: &str = "/tls/1.0.0";
const NOISE: &str = "/noise";
const YAMUX: &str = "/yamux/1.0.0";
/// Not a protocol: a node offers and accepts it to show that it would have used TLS.
const KNOWS_TLS: &str = "/keymesh/knows-tls/1";

/// Yamux grants every stream 256 KiB and lets busy streams share the rest of one GiB per connection. libp2p only
/// exposes the number of streams. This number leaves 16 MiB to share. A peer cannot use that many, because streams
/// beyond a few are dropped before they are negotiated.
const YAMUX_STREAMS: usize = 4096 - 64;

/// An authenticated peer, and the streams of its connection.
type Connection = (PeerId, StreamMuxerBox);

/// Returns the transport of the node with this key.
pub(super) fn transport(keypair: &Keypair) -> Result<Boxed<Connection>, TransportError> {
    let handshake = Handshake::new(keypair)?;
    let sockets = tcp::tokio::Transport::new(tcp::Config::default().nodelay(true));
    Ok(sockets.and_then(move |socket, point| handshake.run(socket, point.to_endpoint(), &[TLS, NOISE])).boxed())
}

trait Socket: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> Socket for S {}

#[derive(Clone)]
struct Handshake {
    tls: tls::Config,
    noise: noise::Config,
}

impl Handshake {
    fn new(keypair: &Keypair) -> Result<Self, TransportError> {
        let failed = |reason: &dyn ToString| TransportError::Encryption { reason: reason.to_string() };
        Ok(Self {
            tls: tls::Config::new(keypair).map_err(|error| failed(&error))?,
            noise: noise::Config::new(keypair).map_err(|error| failed(&error))?,
        })
    }

    /// Secures a connection with the first of the protocols in `offer` that the peer knows.
    async fn run(self, socket: impl Socket, side: Endpoint, offer: &'static [&'static str]) -> io::Result<Connection> {
        match select(socket, side, offer).await? {
            (TLS, socket) => self.with_tls(socket, side).await,
            (_, socket) => self.with_noise(socket, side).await,
        }
    }

    async fn with_tls(self, socket: impl Socket, side: Endpoint) -> io::Result<Connection> {
        let (peer, socket) = upgrade(self.tls, socket, side, TLS).await?;
        let group = socket.get_ref().1.negotiated_key_exchange_group().map(|group| group.name());
        if group != Some(NamedGroup::X25519MLKEM768) {
            return Err(io::Error::other("the peer uses TLS without the key exchange X25519MLKEM768"));
        }
        let (_, socket) = select(socket, side, &[YAMUX]).await?;
        Ok((peer, multiplex(socket, side).await?))
    }

    async fn with_noise(self, socket: impl Socket, side: Endpoint) -> io::Result<Connection> {
        let (peer, socket) = upgrade(self.noise, socket, side, NOISE).await?;
        match select(socket, side, &[KNOWS_TLS, YAMUX]).await? {
            (KNOWS_TLS, _) => Err(io::Error::other(
                "the peer knows TLS, but Noise was negotiated; check what alters the traffic between the two nodes",
            )),
            (_, socket) => Ok((peer, multiplex(socket, side).await?)),
        }
    }
}

/// Agrees on one of the protocols with the peer. The dialer's order counts.
async fn select<S: Socket>(
    socket: S,
    side: Endpoint,
    protocols: &'static [&'static str],
) -> io::Result<(&'static str, Negotiated<S>)> {
    let protocols = protocols.to_vec();
    Ok(match side {
        Endpoint::Dialer => dialer_select_proto(socket, protocols, Version::V1Lazy).await?,
        Endpoint::Listener => listener_select_proto(socket, protocols).await?,
    })
}

async fn multiplex(socket: impl Socket, side: Endpoint) -> io::Result<StreamMuxerBox> {
    let mut config = yamux::Config::default();
    config.set_max_num_streams(YAMUX_STREAMS);
    upgrade(config, socket, side, YAMUX).await.map(StreamMuxerBox::new)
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

    /// Connects two nodes; the listener receives this offer. Returns whether each one authenticated the other.
    async fn connect(offer: &'static [&'static str]) -> [Result<bool, String>; 2] {
        let keys = [Keypair::generate_ed25519(), Keypair::generate_ed25519()];
        let run = |me: usize, socket, side, offer| {
            let (handshake, other) = (Handshake::new(&keys[me]).expect("a key"), keys[1 - me].public().to_peer_id());
            async move {
                let connected = handshake.run(tcp::tokio::TcpStream(socket), side, offer).await;
                let (peer, mut streams) = connected.map_err(|error| error.to_string())?;
                // The dialer names Yamux only when it begins to use the connection.
                assert!(std::future::poll_fn(|cx| streams.poll_unpin(cx)).now_or_never().is_none(), "it stays open");
                Ok((peer == other, streams))
            }
        };
        let (dialer, listener) = sockets().await;
        let both =
            tokio::join!(run(0, dialer, Endpoint::Dialer, offer), run(1, listener, Endpoint::Listener, &[TLS, NOISE]));
        <[_; 2]>::from(both).map(|result| result.map(|(is_other, _)| is_other))
    }

    #[tokio::test]
    async fn nodes_of_this_version_use_tls_and_refuse_noise() {
        assert_eq!(connect(&[TLS, NOISE]).await, [Ok(true), Ok(true)]);
        for result in connect(&[NOISE]).await {
            assert!(result.as_ref().is_err_and(|error| error.contains("knows TLS")), "{result:?}");
        }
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
        let handshake = Handshake::new(&Keypair::generate_ed25519()).expect("a key");
        let (dialed, _) = tokio::join!(
            handshake.with_tls(tcp::tokio::TcpStream(dialer), Endpoint::Dialer),
            tokio_rustls::TlsAcceptor::from(Arc::new(config)).accept(listener)
        );
        let error = dialed.map(drop).expect_err("refused").to_string();
        assert!(error.contains("X25519MLKEM768"), "{error}");
    }
}
