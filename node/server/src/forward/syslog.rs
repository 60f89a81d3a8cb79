//! Sends OCSF events as syslog messages, in the format of RFC 5424 or, for the local log socket, of syslog(3).
//!
//! Syslog has no acknowledgements. Messages that a connection may have lost when it ended are sent again
//! ([`super::sent`]):
//!
//! | how the connection ended | messages that are sent again |
//! |---|---|
//! | the collector closed it | those of the last second; its system would have reset the connection if any were unread |
//! | in any other way | those of the last 20 seconds |

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use keymesh_fetcher::dial;
use keymesh_mesh::evidence::rfc3339;
use keymesh_wire::audit::Outcome;
use keymesh_wire::time::WallTime;
use socket2::SockRef;
use tokio::io::{AsyncWriteExt, Interest};
use tokio::net::{TcpStream, UdpSocket, UnixDatagram, lookup_host};

use super::sent::{MESSAGE_LIFETIME, Messages};
use super::{DropCounter, ForwardItem, MONTHS, TIMEOUT, within};
use crate::clock;
use crate::config::Syslog;
use crate::ocsf::{self, Notice};

/// The facility «log audit».
const FACILITY: u8 = 13;
const WARNING: u8 = 4;
const INFORMATIONAL: u8 = 6;

/// The local log sockets. Journald and rsyslog only accept the format of syslog(3) there.
const LOCAL: [&str; 2] = ["/dev/log", "/run/systemd/journal/dev-log"];
/// Maximum length of a message that every receiver of datagrams should accept (RFC 5424 section 6.1).
const MAX_DATAGRAM: usize = 2048;
/// Time that messages, and the notification of a closed connection, may take to cross the network.
const NETWORK_DELAY: Duration = Duration::from_secs(1);
/// Interval at which the name of a UDP server is looked up again, because nothing reports that the server has moved.
const LOOK_UP_INTERVAL: Duration = Duration::from_secs(60);

/// Sends to a syslog server.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) to: Syslog,
    node: String,
    connection: Option<Connection>,
    /// The number of connections that were lost. Each time, datagrams go to the next address of the server's name.
    lost: usize,
    messages: Messages,
    losses: Arc<DropCounter>,
}

impl Sender {
    pub(super) fn new(to: Syslog, node: String, losses: Arc<DropCounter>) -> Self {
        Self { to, node, connection: None, lost: 0, messages: Messages::default(), losses }
    }

    /// Sends what the last connection may have lost, then these items.
    pub(super) async fn send(&mut self, parcels: &[ForwardItem]) -> io::Result<()> {
        self.has_lost();
        while let Some(text) = self.messages.next().map(str::to_owned) {
            self.write(&text).await?;
            self.messages.next_was_sent();
        }
        for parcel in parcels {
            let text = self.message(parcel);
            self.write(&text).await?;
            self.messages.push(parcel.number(), text);
        }
        Ok(())
    }

    /// Notices if the connection has ended. Returns true if messages have to be sent again.
    pub(super) fn has_lost(&mut self) -> bool {
        if let Some(end) = self.connection.as_ref().and_then(|connection| connection.ended().now_or_never()) {
            self.lose(&end);
        }
        self.messages.next().is_some()
    }

    /// Returns the number of the oldest record that has to be sent again.
    pub(super) fn oldest_lost(&self) -> Option<u64> {
        self.messages.oldest_lost()
    }

    /// Returns when messages have to be sent again because their connection ended. Can be cancelled.
    pub(super) async fn interrupted(&mut self) {
        if let Some(connection) = &self.connection {
            let end = connection.ended().await;
            self.lose(&end);
        }
        if self.messages.next().is_none() {
            std::future::pending().await
        }
    }

    async fn write(&mut self, text: &str) -> io::Result<()> {
        let connection = match self.connection.take().filter(|connection| !connection.is_outdated()) {
            Some(connection) => connection,
            None => within(Connection::open(&self.to, self.lost)).await?,
        };
        // A connection that is abandoned within a message is not used again, because the server would take the next
        // message for the rest.
        match within(connection.send(text)).await {
            Ok(connection) => {
                self.connection = Some(connection);
                Ok(())
            }
            Err(error) => {
                self.lose(&error);
                Err(error)
            }
        }
    }

    fn lose(&mut self, end: &io::Error) {
        (self.connection, self.lost) = (None, self.lost + 1);
        let window = match (end.kind(), &self.to) {
            // A broken pipe means that the collector had closed the connection before.
            (io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe, _) | (_, Syslog::Udp(_)) => NETWORK_DELAY,
            (_, Syslog::Tcp(_)) => MESSAGE_LIFETIME,
            // Sending fails immediately if no process reads.
            (_, Syslog::Unix(_)) => Duration::ZERO,
        };
        // This program's time limit for a write is only reached if the peer accepts nothing.
        let has_stalled = end.kind() == io::ErrorKind::TimedOut && end.raw_os_error().is_none();
        self.messages.interrupted(window, has_stalled && matches!(self.to, Syslog::Tcp(_)), &self.losses);
    }

    fn message(&self, parcel: &ForwardItem) -> String {
        let (severity, time, kind) = match parcel {
            ForwardItem::Record(_, record) if record.outcome == Outcome::Allowed => {
                (INFORMATIONAL, record.time, "audit")
            }
            ForwardItem::Record(_, record) => (WARNING, record.time, "audit"),
            ForwardItem::Dropped(_) => (WARNING, clock::wall(), "dropped"),
            ForwardItem::Notice(notice) => {
                (if notice.is_warning { WARNING } else { INFORMATIONAL }, notice.time, notice.log)
            }
        };
        let (priority, process) = (FACILITY * 8 + severity, std::process::id());
        let head = match &self.to {
            Syslog::Unix(path) if is_local(path) => format!("<{priority}>{} keymesh[{process}]: ", local_time(time)),
            Syslog::Unix(_) | Syslog::Tcp(_) | Syslog::Udp(_) => {
                format!("<{priority}>1 {} {} keymesh {process} {kind} - ", rfc3339::format(time), self.node)
            }
        };
        let event = match parcel {
            ForwardItem::Record(sequence, record) => ocsf::event(record, *sequence, &self.node, None),
            ForwardItem::Notice(notice) => notice.event(&self.node),
            ForwardItem::Dropped(dropped) => return head + &dropped.describe(&self.node),
        };
        let text = match self.to {
            Syslog::Udp(_) => ocsf::shortened(event, MAX_DATAGRAM.saturating_sub(head.len())),
            Syslog::Tcp(_) | Syslog::Unix(_) => event.to_string(),
        };
        head + &text
    }
}

/// Sends notices on a connection of their own, for `keymesh watch`.
///
/// # Errors
/// If there is any sign that the server has not read all of them.
pub async fn send_notices(to: &Syslog, notices: Vec<Notice>) -> io::Result<()> {
    let losses = Arc::new(DropCounter { dropped: Default::default(), metrics: Arc::default() });
    let mut sender = Sender::new(to.clone(), "watch".to_owned(), losses);
    for notice in notices {
        sender.write(&sender.message(&ForwardItem::Notice(notice))).await?;
    }
    let wait = match &mut sender.connection {
        // A server closes its side after reading everything. Its system resets the connection if anything was unread.
        Some(Connection::Tcp(stream)) => stream.shutdown().await.map(|()| TIMEOUT)?,
        Some(Connection::Udp(..)) => NETWORK_DELAY,
        Some(Connection::Unix(_)) | None => return Ok(()),
    };
    let Some(connection) = &sender.connection else { return Ok(()) };
    match tokio::time::timeout(wait, connection.ended()).await {
        Ok(end) if end.kind() != io::ErrorKind::UnexpectedEof => Err(end),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Returns true for a local log socket.
fn is_local(path: &Path) -> bool {
    LOCAL.iter().any(|local| path == Path::new(local))
}

/// Formats a time like syslog(3), `Mar  1 12:00:00`, but in UTC. Receivers use their own clock.
fn local_time(time: WallTime) -> String {
    let text = rfc3339::format(time);
    let month = text[5..7].parse::<usize>().ok().and_then(|month| MONTHS.get(month - 1)).unwrap_or(&MONTHS[0]);
    let day = text[8..10].trim_start_matches('0');
    format!("{month} {day:>2} {}", &text[11..19])
}

#[derive(Debug)]
enum Connection {
    Udp(UdpSocket, Instant),
    Tcp(TcpStream),
    Unix(UnixDatagram),
}

impl Connection {
    async fn open(to: &Syslog, skipped: usize) -> io::Result<Self> {
        match to {
            Syslog::Udp(server) => {
                let mut failed = io::Error::from(io::ErrorKind::NotFound);
                let addresses = Vec::from_iter(lookup_host(server).await?);
                for &address in addresses.iter().cycle().skip(skipped % addresses.len().max(1)).take(addresses.len()) {
                    let any = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
                    let socket = UdpSocket::bind(any).await?;
                    match socket.connect(address).await {
                        Ok(()) => return Ok(Self::Udp(socket, Instant::now())),
                        Err(error) => failed = error,
                    }
                }
                Err(failed)
            }
            Syslog::Tcp(server) => {
                let stream = dial::name(server).await?;
                // Messages that the peer's system does not confirm within this time are still stored here.
                #[cfg(target_os = "linux")]
                SockRef::from(&stream).set_tcp_user_timeout(Some(MESSAGE_LIFETIME / 2))?;
                Ok(Self::Tcp(stream))
            }
            Syslog::Unix(path) => {
                let socket = UnixDatagram::unbound()?;
                socket.connect(path)?;
                Ok(Self::Unix(socket))
            }
        }
    }

    fn is_outdated(&self) -> bool {
        matches!(self, Self::Udp(_, opened) if opened.elapsed() > LOOK_UP_INTERVAL)
    }

    /// Waits until the connection has ended, and returns how.
    async fn ended(&self) -> io::Error {
        let mut bytes = [0; 512];
        loop {
            let read = match self {
                Self::Tcp(stream) => match stream.readable().await {
                    Ok(()) => stream.try_read(&mut bytes),
                    Err(error) => Err(error),
                },
                // The only possible event is the error that no process listens there.
                Self::Udp(socket, _) => match socket.ready(Interest::ERROR).await {
                    Ok(_) => socket.try_io(Interest::ERROR, || match SockRef::from(socket).take_error()? {
                        Some(error) => Err(error),
                        None => Err(io::ErrorKind::WouldBlock.into()),
                    }),
                    Err(error) => Err(error),
                },
                Self::Unix(_) => std::future::pending().await,
            };
            match read {
                Ok(0) => return io::ErrorKind::UnexpectedEof.into(),
                // Ignore anything that a collector sends.
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return error,
            }
        }
    }

    /// Sends a message. Over TCP, its length precedes it (RFC 6587).
    async fn send(mut self, message: &str) -> io::Result<Self> {
        match &mut self {
            Self::Udp(socket, _) => drop(socket.send(message.as_bytes()).await?),
            Self::Unix(socket) => drop(socket.send(message.as_bytes()).await?),
            Self::Tcp(stream) => stream.write_all(format!("{} {message}", message.len()).as_bytes()).await?,
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_by_syslog() {
        let time = |text: &str| local_time(rfc3339::parse(text).expect("a time"));
        assert_eq!(time("2026-03-01T09:08:07Z"), "Mar  1 09:08:07");
        assert_eq!(time("2026-12-31T23:59:59Z"), "Dec 31 23:59:59");
    }
}
