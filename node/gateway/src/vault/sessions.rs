//! Recognises clients by their tokens, and opens sessions for them.
//!
//! Guarantees: a token is accepted only while its client is registered with the same secret or rule. Custodians verify each use of
//! a key themselves, through the session's signature, so nothing here can widen a client's rights.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use keymesh_wire::body::ClientProtocol;
use keymesh_wire::envelope::Verified;
use keymesh_wire::gateway::ClientSession;
use keymesh_wire::ids::{PrincipalId, TenantId};
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::sign::Identity;
use keymesh_wire::time::{Millis, WallTime};

use super::answer::Failure;
use super::token::Token;
use crate::service::{CallerSession, KeyService, RegisteredClient};
use crate::{cipher, unknown_clients};

/// The duration of a session.
pub(super) const SESSION_DURATION: Millis = Millis::seconds(24 * 3600);
/// The time before its end at which a session of a permanent token is replaced.
const RENEWAL_MARGIN: Millis = Millis::seconds(300);
/// The maximum number of tokens in the cache, and of revoked sessions.
const MAX_TOKENS: usize = 10_000;

/// A client that has shown a valid token.
#[derive(Clone)]
pub(super) struct Login {
    pub(super) client: Arc<RegisteredClient>,
    pub(super) session: Arc<CallerSession>,
    /// True if the token contains the client's secret. This gateway then opened the session itself.
    pub(super) is_permanent: bool,
}

impl Login {
    /// Returns the time at which the token ends; `None` if it does not.
    pub(super) fn until(&self) -> Option<WallTime> {
        let session = (!self.is_permanent).then_some(self.session.content.until);
        session.into_iter().chain(self.client.until).min()
    }

    /// Returns true if custodians still accept the session's signatures.
    fn is_usable(&self, now: WallTime) -> bool {
        let margin = if self.is_permanent { RENEWAL_MARGIN } else { Millis(0) };
        self.session.content.until > now.plus(margin)
    }
}

/// Opens a session for the client with this name and secret; `None` if there is none. Clients of two keyrings can have one
/// name, because their secrets are different.
///
/// # Errors
/// A failure if this gateway may not know the client yet.
pub(super) fn log_in(
    service: &dyn KeyService,
    name: &str,
    secret: &SecretBytes,
    now: WallTime,
) -> Result<Option<Login>, Failure> {
    let mut clients = service.clients(ClientProtocol::Vault).into_iter().filter(|client| client.name == name);
    let login = clients.find_map(|client| {
        let session = open(service.tenant(), &client, secret, now)?;
        Some(Login { client, session, is_permanent: false })
    });
    match login {
        Some(login) => Ok(Some(login)),
        None => unknown_client(service).map_or(Ok(None), Err),
    }
}

/// The sessions that this gateway has seen.
#[derive(Default)]
pub(super) struct Sessions {
    /// Verified sessions, by the SHA-256 of their tokens.
    cache: Mutex<BTreeMap<[u8; 32], Login>>,
    /// Revoked sessions, with their ends.
    revoked: Mutex<BTreeMap<PrincipalId, WallTime>>,
}

impl Sessions {
    /// Returns the client that has this token.
    ///
    /// # Errors
    /// The same failure for tokens that are unknown, altered, expired or revoked.
    pub(super) fn recognise(&self, service: &dyn KeyService, token: &str, now: WallTime) -> Result<Login, Failure> {
        let digest = cipher::hash(token.as_bytes());
        let clients = service.clients(ClientProtocol::Vault);
        let client_of = |content: &ClientSession| clients.iter().find(|client| client.accepts(content, now)).cloned();
        let cached = lock(&self.cache).get(&digest).filter(|login| login.is_usable(now)).cloned();
        let login = match cached {
            // The registration may have changed since.
            Some(login) => client_of(&login.session.content).map(|client| Login { client, ..login }),
            None => match Token::parse(token).ok_or_else(Failure::denied)? {
                Token::Session { key, certificate } => {
                    let session = verify(service.tenant(), key, &certificate, now).ok_or_else(Failure::denied)?;
                    client_of(&session.content).map(|client| Login {
                        client,
                        session: Arc::new(session),
                        is_permanent: false,
                    })
                }
                Token::Client(token) => {
                    let mut clients = clients.iter().filter(|client| client.keyring == token.keyring);
                    let client = clients.find(|client| client.name == token.client).cloned();
                    client.and_then(|client| {
                        let session = open(service.tenant(), &client, &token.secret, now)?;
                        Some(Login { client, session, is_permanent: true })
                    })
                }
            },
        };
        let Some(login) = login else { return Err(unknown_client(service).unwrap_or_else(Failure::denied)) };
        if lock(&self.revoked).contains_key(&login.session.content.session) {
            return Err(Failure::denied());
        }
        self.remember(digest, &login, now);
        Ok(login)
    }

    /// Revokes a session on this gateway. Other gateways still accept it until it ends.
    ///
    /// # Errors
    /// A failure if the token is permanent, or too many sessions are revoked.
    pub(super) fn revoke(&self, login: &Login, now: WallTime) -> Result<(), Failure> {
        if login.is_permanent {
            return Err(Failure::invalid(
                "this token ends with the client; an admin can end it with `keymesh client revoke`",
            ));
        }
        let mut revoked = lock(&self.revoked);
        revoked.retain(|_, until| *until > now);
        if revoked.len() >= MAX_TOKENS {
            return Err(Failure::unavailable(
                "this gateway cannot remember more revoked tokens; this one ends within a day",
            ));
        }
        revoked.insert(login.session.content.session, login.session.content.until);
        Ok(())
    }

    fn remember(&self, digest: [u8; 32], login: &Login, now: WallTime) {
        let mut cache = lock(&self.cache);
        if cache.len() >= MAX_TOKENS && !cache.contains_key(&digest) {
            cache.retain(|_, known| known.is_usable(now));
            if cache.len() >= MAX_TOKENS {
                // Verifying the tokens again only takes time.
                cache.clear();
            }
        }
        cache.insert(digest, login.clone());
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Opens a session if the client is registered with this secret.
fn open(
    tenant: TenantId,
    client: &RegisteredClient,
    secret: &SecretBytes,
    now: WallTime,
) -> Option<Arc<CallerSession>> {
    let identity = client.identity(&tenant, secret.expose_secret())?;
    Some(CallerSession::open(tenant, client, &identity, now.plus(SESSION_DURATION)))
}

/// Returns the session of a token if its certificate is valid.
fn verify(tenant: TenantId, key: Identity, certificate: &[u8], now: WallTime) -> Option<CallerSession> {
    let (content, certificate) = Verified::<ClientSession>::from_bytes(certificate).ok()?.into_parts();
    let is_valid = content.tenant == tenant && content.session == key.principal() && content.until > now;
    is_valid.then_some(CallerSession { certificate, content, key })
}

/// Returns the failure for an unknown client while this gateway may not know all clients.
pub(super) fn unknown_client(service: &dyn KeyService) -> Option<Failure> {
    unknown_clients::doubt(service).map(Failure::unavailable)
}
