//! Finds the registered client that sends a message.
//!
//! A client can be registered for several certificates, one of which it must use, and for a password, which it must
//! send with each message. A client that is registered for both needs both. The custodians verify the password: it is
//! the seed of a key that signs the client's session.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use keymesh_wire::body::{ClientProtocol, Credential};
use keymesh_wire::ids::BlobHash;
use keymesh_wire::rfc3339;
use keymesh_wire::time::{Millis, WallTime};
use x509_cert::Certificate;
use x509_cert::der::{Decode as _, Encode as _};

use super::enums::ResultReason;
use super::failure::Failure;
use super::message::Login;
use crate::service::{CallerSession, KeyService, RegisteredClient};
use crate::unknown_clients;

/// The duration of a session, which this process renews.
const SESSION_DURATION: Millis = Millis::seconds(3600);
/// The remaining time at which it does.
const RENEWAL_MARGIN: Millis = Millis::seconds(300);
/// The time before a certificate expires in which the log warns.
const WARNING_PERIOD: Millis = Millis::seconds(30 * 86_400);
/// The minimum time between two log lines about one certificate.
const LOG_INTERVAL: Millis = Millis::seconds(3600);
/// The number of certificates for which the log remembers its last line.
const MAX_LOGGED: usize = 1000;

/// Returns the hash by which a certificate is registered: SHA-256 of its `SubjectPublicKeyInfo`.
pub(crate) fn certificate_key(certificate: &[u8]) -> Option<BlobHash> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let key = certificate.tbs_certificate.subject_public_key_info.to_der().ok()?;
    Some(BlobHash::of(&key))
}

/// Returns the failure for an unknown client while this gateway may not know all clients.
pub(crate) fn unknown_client(service: &dyn KeyService) -> Option<Failure> {
    unknown_clients::doubt(service).map(|reason| Failure::new(ResultReason::GeneralFailure, reason))
}

/// Limits log lines about certificates, because clients can connect several times per second.
#[derive(Debug, Default)]
pub(crate) struct LogLimit(Mutex<BTreeMap<BlobHash, WallTime>>);

impl LogLimit {
    fn permits(&self, certificate: BlobHash, now: WallTime) -> bool {
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        logged.retain(|_, last| last.distance(now) < LOG_INTERVAL);
        let permits = logged.len() < MAX_LOGGED && !logged.contains_key(&certificate);
        if permits {
            logged.insert(certificate, now);
        }
        permits
    }
}

/// The other side of a connection.
pub struct Peer {
    /// The key of the certificate that it has proved to have.
    pub certificate: Option<BlobHash>,
    /// The session from its last password.
    session: Option<Arc<CallerSession>>,
}

impl Peer {
    pub fn new(certificate: Option<BlobHash>) -> Self {
        Self { certificate, session: None }
    }

    /// Returns the client that sends a message, and its session if it has a password. Registrations can end at any
    /// time, so this is checked for each message.
    ///
    /// # Errors
    /// [`ResultReason::AuthenticationNotSuccessful`], or the failure of [`unknown_client`].
    pub(crate) fn authenticate(
        &mut self,
        service: &dyn KeyService,
        login: Option<Login<'_>>,
        log: &LogLimit,
        now: WallTime,
    ) -> Result<(Arc<RegisteredClient>, Option<Arc<CallerSession>>), Failure> {
        let mut expired = None;
        let mut found = Vec::new();
        for client in service.clients(ClientProtocol::Kmip) {
            if !has_login(&client) || client.until.is_some_and(|end| end <= now) {
                continue;
            }
            match self.match_certificate(&client) {
                CertificateMatch::NotNeeded => {}
                CertificateMatch::Missing => continue,
                CertificateMatch::ValidUntil(end) if end <= now => {
                    expired = Some((client, end));
                    continue;
                }
                CertificateMatch::ValidUntil(end) => self.warn_before(end, &client, log, now),
            }
            if let Some(session) = self.log_in(service, &client, login, now) {
                found.push((client, session));
            }
        }
        // A user name chooses between clients that share a certificate.
        if let Some(login) = login.filter(|_| found.len() > 1) {
            found.retain(|(client, _)| client.name == login.user);
        }
        match found.len() {
            1 => Ok(found.remove(0)),
            0 => Err(unknown_client(service).unwrap_or_else(|| self.refuse(expired, log, now))),
            _ => {
                Err(refusal("several clients are registered for this certificate; send the client's name as user name"))
            }
        }
    }

    /// Returns true if a client is registered for the connection's certificate, or only for a password.
    pub(crate) fn may_be_client(&self, service: &dyn KeyService, now: WallTime) -> bool {
        let clients = service.clients(ClientProtocol::Kmip);
        clients.iter().filter(|client| has_login(client)).any(|client| match self.match_certificate(client) {
            CertificateMatch::NotNeeded => true,
            CertificateMatch::Missing => false,
            CertificateMatch::ValidUntil(end) => end > now,
        })
    }

    /// Compares the connection's certificate with those for which the client is registered.
    fn match_certificate(&self, client: &RegisteredClient) -> CertificateMatch {
        let registered = client.credentials.iter().filter_map(|credential| match credential {
            Credential::Certificate { key, until } => Some((key, *until)),
            _ => None,
        });
        let mut result = CertificateMatch::NotNeeded;
        for (key, until) in registered {
            if Some(key) == self.certificate.as_ref() {
                return CertificateMatch::ValidUntil(until);
            }
            result = CertificateMatch::Missing;
        }
        result
    }

    /// Checks the password of a client that is registered for one. Returns its session, or `Some(None)` if the client
    /// has no password.
    fn log_in(
        &mut self,
        service: &dyn KeyService,
        client: &RegisteredClient,
        login: Option<Login<'_>>,
        now: WallTime,
    ) -> Option<Option<Arc<CallerSession>>> {
        if !client.credentials.iter().any(|credential| matches!(credential, Credential::Secret(_))) {
            return Some(None);
        }
        let login = login.filter(|login| login.user == client.name)?;
        let tenant = service.tenant();
        let identity = client.identity(&tenant, login.password.as_bytes())?;
        let credential = identity.principal();
        let is_current = |session: &&Arc<CallerSession>| {
            session.content.credential == credential && session.content.until > now.plus(RENEWAL_MARGIN)
        };
        if let Some(session) = self.session.as_ref().filter(is_current) {
            return Some(Some(session.clone()));
        }
        let session = CallerSession::open(tenant, client, &identity, now.plus(SESSION_DURATION));
        self.session = Some(session.clone());
        Some(Some(session))
    }

    fn warn_before(&self, end: WallTime, client: &RegisteredClient, log: &LogLimit, now: WallTime) {
        if let Some(certificate) = self.certificate.filter(|_| end <= now.plus(WARNING_PERIOD))
            && log.permits(certificate, now)
        {
            let end = rfc3339::format(end);
            tracing::warn!(client = %client.name, "the client's certificate expires on {end}; register a new one before");
        }
    }

    fn refuse(&self, expired: Option<(Arc<RegisteredClient>, WallTime)>, log: &LogLimit, now: WallTime) -> Failure {
        let Some(certificate) = self.certificate else {
            return refusal("the client sent no certificate, and no user name and password of a registered client");
        };
        let message = match expired {
            Some((client, end)) => {
                let end = rfc3339::format(end);
                format!("the certificate of the client `{}` expired on {end}; register a new one", client.name)
            }
            None => {
                let hint = "register it with `keymesh client add`, or check the password";
                format!("no client is registered for the certificate with the key {certificate}; {hint}")
            }
        };
        if log.permits(certificate, now) {
            tracing::warn!("refused a KMIP client: {message}");
        }
        refusal(message)
    }
}

/// Returns true if the client has a certificate or a password. Without either, anyone could act for it.
fn has_login(client: &RegisteredClient) -> bool {
    client.credentials.iter().any(|known| matches!(known, Credential::Certificate { .. } | Credential::Secret(_)))
}

/// The result of comparing the connection's certificate with a client's registered ones.
enum CertificateMatch {
    /// The client is registered for no certificate.
    NotNeeded,
    /// The connection has none of the client's certificates.
    Missing,
    ValidUntil(WallTime),
}

fn refusal(message: impl Into<String>) -> Failure {
    Failure::new(ResultReason::AuthenticationNotSuccessful, message)
}
