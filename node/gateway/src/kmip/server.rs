//! Serves clients: reads their messages and answers them, one after another.
//!
//! Guarantees: idle connections end, and so do those whose messages arrive too slowly. Unknown clients can send only
//! short messages. A message that cannot be read gets an answer in KMIP before the connection closes.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use keymesh_client::system::wall;
use keymesh_listener::{Connection, Protocol};
use keymesh_wire::time::WallTime;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::time::timeout;
use zeroize::Zeroizing;

use super::authenticate::{LogLimit, Peer, certificate_key, unknown_client};
use super::batch;
use super::enums::ResultReason;
use super::failure::Failure;
use super::message::{self, Request, ResponseItem, Version, seconds};
use super::operations::Context;
use super::store::Store;
use super::ttlv::HEADER_BYTES;
use crate::locks::Locks;
use crate::service::{Caller, KeyService};

/// The longest message. It has space for several values of 64 KiB.
const MAX_MESSAGE: usize = 512 * 1024;
/// The longest message of a connection whose certificate belongs to no client.
const MAX_UNKNOWN_CLIENTS_MESSAGE: usize = 16 * 1024;
/// The start of a message that contains its version.
const VERSION_BYTES: usize = 52;
/// Time in which a message must arrive after its first bytes.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time in which the operations of a message must end.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which a closing connection still accepts data, so that the client can read the last answer.
const LINGER_TIME: Duration = Duration::from_secs(1);

/// The KMIP server.
pub struct Server {
    service: Arc<dyn KeyService>,
    /// The names of the clients whose new keys are active at once.
    activated: BTreeSet<String>,
    pub(super) answer_time: Duration,
    locks: Locks,
    log: LogLimit,
}

impl Server {
    pub fn new(service: Arc<dyn KeyService>) -> Self {
        Self {
            service,
            activated: BTreeSet::new(),
            answer_time: ANSWER_TIMEOUT,
            locks: Locks::default(),
            log: LogLimit::default(),
        }
    }

    /// Activates new keys of the clients with these names at once. vCenter needs this, because it never activates keys,
    /// but reports those that are not active.
    pub(crate) fn activate_keys_of(mut self, clients: BTreeSet<String>) -> Self {
        self.activated = clients;
        self
    }

    /// Answers a message.
    pub async fn answer(
        &self,
        peer: &mut Peer,
        address: Option<SocketAddr>,
        message: &[u8],
        now: WallTime,
    ) -> Zeroizing<Vec<u8>> {
        let request = match Request::parse(message) {
            Ok(request) => request,
            Err(failure) => return message::refuse(Version::to_answer(message), now, failure),
        };
        let (client, session) = match peer.authenticate(&*self.service, request.login, &self.log, now) {
            Ok(authenticated) => authenticated,
            Err(failure) => {
                let first = request.items.first();
                let (operation, id) = (first.map(|item| item.operation), first.and_then(|item| item.id));
                return message::respond(request.version, now, &[ResponseItem { operation, id, result: Err(failure) }]);
            }
        };
        let address = address.map(|address| address.to_string());
        let origin: Vec<&str> = address.as_deref().into_iter().chain(request.correlation).collect();
        let caller = Caller { client, session, origin: Some(origin.join(" ")), shares_from: None };
        let mut context = Context {
            store: Store { service: &*self.service, locks: &self.locks, caller: &caller, now: seconds(now) },
            version: request.version,
            placeholder: None,
            activates_new_keys: self.activated.contains(&caller.client.name),
        };
        message::respond(request.version, now, &batch::run(&request, &mut context, self.answer_time).await)
    }

    /// Answers messages until the client disconnects, is idle for too long, or sends an invalid message.
    async fn answer_all<S: AsyncRead + AsyncWrite + Unpin>(&self, connection: Connection<S>, mut peer: Peer) {
        let Connection { mut stream, peer: address, slot, idle, mut closing } = connection;
        loop {
            let mut header = [0; HEADER_BYTES];
            let received = tokio::select! {
                received = timeout(idle, stream.read_exact(&mut header)) => received,
                () = closing.wait() => return,
            };
            // Clients also open connections that they never use.
            let Ok(Ok(_)) = received else { return };
            let message = match self.receive(&mut stream, &peer, header).await {
                Ok(message) => message,
                Err(Some(refusal)) => return close_with(&mut stream, &refusal).await,
                Err(None) => return,
            };
            let in_progress = slot.request();
            let answer = self.answer(&mut peer, Some(address), &message, wall()).await;
            drop(message);
            if stream.write_all(&answer).await.is_err() || stream.flush().await.is_err() {
                return;
            }
            drop(in_progress);
        }
    }

    /// Receives the rest of a message. The error is the answer to a message that is not accepted, if there is one.
    async fn receive<S: AsyncRead + Unpin>(
        &self,
        stream: &mut S,
        peer: &Peer,
        header: [u8; HEADER_BYTES],
    ) -> Result<Zeroizing<Vec<u8>>, Option<Zeroizing<Vec<u8>>>> {
        let [.., first, second, third, fourth] = header;
        let length = HEADER_BYTES + u32::from_be_bytes([first, second, third, fourth]) as usize;
        let is_known = peer.may_be_client(&*self.service, wall());
        let limit = if is_known { MAX_MESSAGE } else { MAX_UNKNOWN_CLIENTS_MESSAGE };
        let accepted = if length > limit { length.min(VERSION_BYTES) } else { length };

        let mut message = Zeroizing::new(vec![0; accepted]);
        message[..HEADER_BYTES].copy_from_slice(&header);
        match timeout(RECEIVE_TIMEOUT, stream.read_exact(&mut message[HEADER_BYTES..])).await {
            Ok(Ok(_)) if accepted == length => Ok(message),
            Ok(Ok(_)) => {
                let text = format!("the message has {length} bytes; the limit for this connection is {limit}");
                let doubt = if is_known { None } else { unknown_client(&*self.service) };
                let failure = doubt.unwrap_or_else(|| Failure::new(ResultReason::InvalidMessage, text));
                Err(Some(message::refuse(Version::to_answer(&message), wall(), failure)))
            }
            _ => Err(None),
        }
    }
}

impl Protocol for Server {
    async fn serve(&self, connection: Connection) {
        let certificate = connection.stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let peer = Peer::new(certificate.and_then(|certificate| certificate_key(certificate)));
        self.answer_all(connection, peer).await;
    }
}

/// Sends a last answer. Data that the client still sends is discarded, because closing the connection before it arrives
/// could discard the answer instead.
async fn close_with<S: AsyncRead + AsyncWrite + Unpin>(stream: &mut S, answer: &[u8]) {
    let close = async {
        stream.write_all(answer).await?;
        stream.shutdown().await?;
        let mut rest = [0; 4096];
        while stream.read(&mut rest).await? > 0 {}
        Ok::<_, std::io::Error>(())
    };
    // The connection ends in any case.
    let _ = timeout(LINGER_TIME, close).await;
}
