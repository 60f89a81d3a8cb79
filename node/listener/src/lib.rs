//! Listens for clients, whatever their protocol: accepts connections over TLS, limits them, and closes them when the
//! node stops.
//!
//! A protocol implements [`Protocol`] and gets each connection after the handshake. If it uses HTTP, it passes the
//! connection to [`http::serve`]. For protocols whose clients do not use TLS, there is [`Listener::bind_plain`].
//!
//! Guarantees: connections, handshakes and writes without progress are limited, for all listeners of a node together.
//! Clients that hold connections open cannot lock out others ([`connection_limiter`]).

pub mod client_network;
mod connection_limiter;
pub mod http;
pub mod metrics;
pub mod pem;
pub mod renewable;
pub mod sockets;
pub mod tls;
mod write_timeout;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use self::client_network::ClientNetwork;
use self::connection_limiter::{ConnectionLimiter, ConnectionSlot};
use self::write_timeout::WriteTimeout;

/// Time limit for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that a new connection waits for a slot when all are in use.
const SLOT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that requests in progress get to finish when a listener closes.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Pauses after a connection could not be accepted: the first, and the longest.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));
/// Minimum time between two log lines about problems whose frequency clients determine.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A connection without TLS.
pub(crate) type PlainStream = WriteTimeout<TcpStream>;

/// A connection with TLS.
pub(crate) type SecureStream = TlsStream<PlainStream>;

/// A protocol for clients.
pub trait Protocol<S = SecureStream>: Send + Sync + 'static {
    /// Serves a client until it disconnects or the listener closes ([`Connection::closing`]). Connections that are
    /// still open shortly afterwards are aborted.
    fn serve(&self, connection: Connection<S>) -> impl Future<Output = ()> + Send;
}

/// A client's connection after the TLS handshake.
#[derive(Debug)]
pub struct Connection<S = SecureStream> {
    pub stream: S,
    /// The client's address.
    pub peer: SocketAddr,
    /// Protocols call [`ConnectionSlot::request`] for each request, because idle connections can be replaced.
    pub slot: Arc<ConnectionSlot>,
    /// Time after which a protocol closes an idle connection.
    pub idle: Duration,
    pub closing: Closing,
}

/// Tells connections that their listener closes.
#[derive(Debug, Clone)]
pub struct Closing(watch::Receiver<bool>);

impl Closing {
    /// Returns once the listener closes or has been dropped.
    pub async fn wait(&mut self) {
        let _ = self.0.wait_for(|closing| *closing).await;
    }
}

/// An error that prevents a listener from opening. `setting` is the name of its address in the configuration.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    /// Another process, or another node on this machine, uses the address.
    #[error(
        "for agents and operators ({setting}): cannot listen on {address}: the address is in use; stop the process \
         that uses it, or change `{setting}`"
    )]
    AddressInUse { address: SocketAddr, setting: &'static str },
    /// The operating system refused the address.
    #[error("for agents and operators ({setting}): cannot listen on {address}: {source}")]
    Listen { address: SocketAddr, setting: &'static str, source: io::Error },
    /// The node's key cannot be used for a certificate.
    #[error("cannot create the node's certificate: {0}")]
    Certificate(String),
}

/// Counts the connections of all listeners of a node.
#[derive(Debug, Default)]
pub struct Counters {
    /// Open connections.
    pub open: AtomicU64,
    /// Connections refused because all slots were in use.
    pub refused: AtomicU64,
    /// TLS handshakes that failed or took too long.
    pub handshakes_failed: AtomicU64,
}

/// The limits and counters of a node's clients. All listeners share them, because they share the file descriptors of
/// the process.
#[derive(Debug, Clone)]
pub struct Clients {
    limiter: Arc<ConnectionLimiter>,
    idle: Duration,
    counters: Arc<Counters>,
}

impl Clients {
    /// Permits `connections` at the same time. Each is closed after `idle` without a request or progress.
    pub fn new(connections: usize, idle: Duration, counters: Arc<Counters>) -> Self {
        Self { limiter: ConnectionLimiter::new(connections), idle, counters }
    }
}

/// What precedes the protocol on a connection.
pub trait Handshake: Send + Sync + 'static {
    /// The connection afterwards.
    type Stream: Send;

    /// Returns the connection after the handshake, or the error that ended it.
    fn complete(&self, socket: PlainStream) -> impl Future<Output = io::Result<Self::Stream>> + Send;
}

/// A TLS handshake.
#[derive(Debug)]
pub struct Secure(Arc<ServerConfig>);

impl Handshake for Secure {
    type Stream = SecureStream;

    fn complete(&self, socket: PlainStream) -> impl Future<Output = io::Result<SecureStream>> + Send {
        TlsAcceptor::from(self.0.clone()).accept(socket)
    }
}

/// No handshake.
#[derive(Debug)]
pub struct Plain;

impl Handshake for Plain {
    type Stream = PlainStream;

    async fn complete(&self, socket: PlainStream) -> io::Result<PlainStream> {
        Ok(socket)
    }
}

/// A listener that has bound its port but accepts no connections yet.
#[derive(Debug)]
pub struct Listener<H = Secure> {
    socket: TcpListener,
    address: SocketAddr,
    handshake: H,
}

impl Listener {
    /// Binds `address`, which the configuration calls `setting`. For `tls`, see [`tls::config`].
    ///
    /// # Errors
    /// [`BindError::AddressInUse`], [`BindError::Listen`].
    ///
    /// # Panics
    /// Outside an asynchronous runtime.
    pub fn bind(address: SocketAddr, setting: &'static str, tls: ServerConfig) -> Result<Self, BindError> {
        Self::open(address, setting, Secure(Arc::new(tls)))
    }
}

impl Listener<Plain> {
    /// Like [`Listener::bind`], for clients that do not use TLS.
    ///
    /// # Errors
    /// [`BindError::AddressInUse`], [`BindError::Listen`].
    ///
    /// # Panics
    /// Outside an asynchronous runtime.
    pub fn bind_plain(address: SocketAddr, setting: &'static str) -> Result<Self, BindError> {
        Self::open(address, setting, Plain)
    }
}

impl<H: Handshake> Listener<H> {
    fn open(address: SocketAddr, setting: &'static str, handshake: H) -> Result<Self, BindError> {
        let refused = |source: io::Error| match source.kind() {
            io::ErrorKind::AddrInUse => BindError::AddressInUse { address, setting },
            _ => BindError::Listen { address, setting, source },
        };
        let socket = sockets::listen(address).map_err(refused)?;
        socket.set_nonblocking(true).map_err(refused)?;
        let socket = TcpListener::from_std(socket).map_err(refused)?;
        let address = socket.local_addr().map_err(refused)?;
        Ok(Self { socket, address, handshake })
    }

    /// Returns the address with the port that was bound.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Accepts connections until stopped. Drops `guard` if it stops accepting for any reason.
    pub fn serve(
        self,
        protocol: impl Protocol<H::Stream>,
        clients: Clients,
        guard: impl Send + 'static,
    ) -> OpenListener {
        let (close, closing) = watch::channel(false);
        let accepting = tokio::spawn(async move {
            let _guard = guard;
            accept(self, Arc::new(protocol), clients, Closing(closing)).await;
        });
        OpenListener { close, accepting }
    }
}

/// A listener that accepts connections.
#[derive(Debug)]
pub struct OpenListener {
    close: watch::Sender<bool>,
    accepting: JoinHandle<()>,
}

impl OpenListener {
    /// Accepts no further connections, gives requests in progress a short time to finish, and closes.
    pub async fn stop(self) {
        self.close.send_replace(true);
        // The task returns nothing. If it panicked, the listener is closed as well.
        let _ = self.accepting.await;
    }
}

async fn accept<H: Handshake>(
    listener: Listener<H>,
    protocol: Arc<impl Protocol<H::Stream>>,
    clients: Clients,
    mut closing: Closing,
) {
    let handshake = Arc::new(listener.handshake);
    let mut connections = JoinSet::new();
    let mut pause = RETRY_DELAYS.0;
    let mut last_logged: Option<Instant> = None;
    let mut may_log = || {
        let may = last_logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if may {
            last_logged = Some(Instant::now());
        }
        may
    };
    loop {
        let accepted = tokio::select! {
            accepted = listener.socket.accept() => accepted,
            Some(_) = connections.join_next() => continue,
            () = closing.wait() => break,
        };
        let (socket, peer) = match accepted {
            Ok(accepted) => {
                pause = RETRY_DELAYS.0;
                accepted
            }
            // The client disconnected before it was accepted.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
            Err(error) => {
                // The system lacks memory or file descriptors, which are freed when connections end.
                if may_log() {
                    tracing::warn!(%error, "cannot accept client connections; retrying");
                }
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(RETRY_DELAYS.1);
                continue;
            }
        };
        let slot = tokio::select! {
            slot = clients.limiter.wait(ClientNetwork::of(peer.ip()), SLOT_TIMEOUT) => slot,
            () = closing.wait() => break,
        };
        let Some(slot) = slot else {
            clients.counters.refused.fetch_add(1, Ordering::Relaxed);
            if may_log() {
                let connections = clients.limiter.limit();
                tracing::warn!("all {connections} client connections are in use; refusing new ones");
            }
            continue;
        };
        let (protocol, clients, handshake) = (protocol.clone(), clients.clone(), handshake.clone());
        let closing = closing.clone();
        connections.spawn(async move {
            let _counted = Counted::new(&clients.counters.open);
            let slot = Arc::new(slot);
            tokio::select! {
                () = connect((socket, peer), &slot, &*protocol, &clients, &*handshake, closing) => {}
                () = slot.evicted() => {}
            }
        });
    }
    drop(listener.socket);
    let finished = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(CLOSE_TIMEOUT, finished).await.is_err() {
        connections.shutdown().await;
    }
}

async fn connect<H: Handshake>(
    (socket, peer): (TcpStream, SocketAddr),
    slot: &Arc<ConnectionSlot>,
    protocol: &impl Protocol<H::Stream>,
    clients: &Clients,
    handshake: &H,
    closing: Closing,
) {
    // Responses are small and clients wait for them. A socket that refuses the option still works.
    let _ = socket.set_nodelay(true);
    let idle = clients.idle;
    let completed = handshake.complete(WriteTimeout::new(socket, idle));
    let Ok(Ok(stream)) = tokio::time::timeout(HANDSHAKE_TIMEOUT, completed).await else {
        clients.counters.handshakes_failed.fetch_add(1, Ordering::Relaxed);
        return;
    };
    slot.mark_connected();
    protocol.serve(Connection { stream, peer, slot: slot.clone(), idle, closing }).await;
}

/// Counts something while this value exists, even if its task panics.
struct Counted<'c>(&'c AtomicU64);

impl<'c> Counted<'c> {
    fn new(count: &'c AtomicU64) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
