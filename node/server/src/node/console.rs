//! The visitors of the web console: one-time links, and the sessions that they start.
//!
//! Guarantees: a link works once and for a minute, a session ends after eight hours and with the process, and both are
//! limited to one person and one tenant. Only hashes of their secrets are in memory. Each person can occupy only a few
//! links and sessions, so nobody can lock out others.

pub mod queries;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use data_encoding::BASE64URL_NOPAD;
use keymesh_client::system::random_bytes;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{PrincipalId, TenantId};
use keymesh_wire::time::{BootTime, Millis, WallTime};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The path of the page that a link opens. The link's secret is in the query as `link`.
pub(crate) const SIGN_IN: &str = "/sign-in";
/// Time within which a link must be used.
pub(crate) const LINK_LIFETIME: Millis = Millis::seconds(60);
/// Time within which the page that used a link may send it again. A browser drops the first answer to a double click.
const REPEAT_LIFETIME: Millis = Millis::seconds(5);
/// Maximum duration of a session.
pub(crate) const SESSION_LIFETIME: Millis = Millis::seconds(8 * 3600);
/// Maximum number of characters of an account's name.
pub(crate) const MAX_ACCOUNT_CHARACTERS: usize = 100;
/// Maximum number of links or sessions.
const MAX_TICKETS: usize = 1000;
/// Maximum number of links or sessions of one person. A new one replaces the oldest.
const MAX_TICKETS_OF_ONE: usize = 10;

/// A person who may use the console, and the tenant that the session shows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Visitor {
    /// The principal whose rights determine what the person sees.
    pub principal: PrincipalId,
    pub tenant: TenantId,
    /// The account at the identity provider, if the person signed in there.
    pub account: Option<String>,
}

/// The certificate that the console shows to browsers.
#[derive(Debug, PartialEq, Eq)]
pub enum ConsoleCertificate {
    /// The node created it when it started. Contains its SHA-256 as hex.
    Created(String),
    /// It is from a file. Contains its end, if the node can read that.
    FromFile(Option<WallTime>),
}

/// The web console of a running node.
#[derive(Debug)]
pub struct Console {
    /// The address at which browsers reach it, without a path.
    pub url: String,
    certificate: Mutex<ConsoleCertificate>,
    links: Tickets,
    /// The links that were just used, each joined to the secret of the page that sent it.
    repeats: Tickets,
    sessions: Tickets,
    /// The last refused sign-in of each reader without a role. The configuration limits the readers.
    turned_away: Mutex<BTreeMap<(TenantId, PrincipalId), (Visitor, WallTime)>>,
}

impl Console {
    pub fn new(url: String, certificate: ConsoleCertificate) -> Self {
        let (links, sessions) = (Tickets::new(LINK_LIFETIME), Tickets::new(SESSION_LIFETIME));
        let repeats = Tickets::new(REPEAT_LIFETIME);
        Self { url, certificate: Mutex::new(certificate), links, repeats, sessions, turned_away: Mutex::default() }
    }

    /// Remembers that a person could not sign in, because the reader has no role.
    pub(crate) fn turn_away(&self, visitor: Visitor, now: WallTime) {
        let mut turned_away = self.turned_away.lock().unwrap_or_else(PoisonError::into_inner);
        turned_away.insert((visitor.tenant, visitor.principal), (visitor, now));
    }

    /// Returns the last refused sign-in of each reader of a tenant, with its time.
    pub(crate) fn turned_away(&self, tenant: TenantId) -> Vec<(Visitor, WallTime)> {
        let turned_away = self.turned_away.lock().unwrap_or_else(PoisonError::into_inner);
        turned_away.values().filter(|(visitor, _)| visitor.tenant == tenant).cloned().collect()
    }

    /// Returns the SHA-256 of the certificate as hex, if the node created that itself.
    pub(crate) fn fingerprint(&self) -> Option<String> {
        match &*self.certificate() {
            ConsoleCertificate::Created(fingerprint) => Some(fingerprint.clone()),
            ConsoleCertificate::FromFile(_) => None,
        }
    }

    /// Returns the end of the certificate, if an operator has to replace it and the node can read its end.
    pub(crate) fn certificate_end(&self) -> Option<WallTime> {
        match *self.certificate() {
            ConsoleCertificate::Created(_) => None,
            ConsoleCertificate::FromFile(end) => end,
        }
    }

    /// Notes the end of a renewed certificate.
    pub(crate) fn set_certificate_end(&self, end: Option<WallTime>) {
        *self.certificate() = ConsoleCertificate::FromFile(end);
    }

    fn certificate(&self) -> MutexGuard<'_, ConsoleCertificate> {
        self.certificate.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the address that a link with this secret opens.
    pub fn link(&self, secret: &str) -> String {
        format!("{}{SIGN_IN}?link={secret}", self.url)
    }

    /// Returns the secret of a new link.
    ///
    /// # Errors
    /// [`Code::Throttled`] if there are too many.
    pub fn invite(&self, visitor: Visitor, now: BootTime) -> Result<String, WireError> {
        self.links.issue(visitor, now)
    }

    /// Returns the person whom a link signs in, without using it.
    pub(crate) fn invited(&self, link: &str, now: BootTime) -> Option<Visitor> {
        self.links.visitor(link, now)
    }

    /// Uses a link and starts a session. Returns its secret, or `None` if the link is not valid any more. Only the same
    /// `page` can briefly use the link again.
    ///
    /// # Errors
    /// [`Code::Throttled`] if there are too many sessions.
    pub fn sign_in(&self, link: &str, page: Option<&str>, now: BootTime) -> Result<Option<String>, WireError> {
        let (first, repeat) = (self.links.remove(link, now), page.map(|page| format!("{link} {page}")));
        if let Some((visitor, repeat)) = first.clone().zip(repeat.as_ref()) {
            self.repeats.insert(repeat, visitor, now)?;
        }
        let visitor = first.or_else(|| self.repeats.visitor(&repeat?, now));
        visitor.map(|visitor| self.sessions.issue(visitor, now)).transpose()
    }

    /// Returns the person of a session.
    pub(crate) fn visitor(&self, session: &str, now: BootTime) -> Option<Visitor> {
        self.sessions.visitor(session, now)
    }

    /// Ends a session.
    pub(crate) fn sign_out(&self, session: &str, now: BootTime) {
        self.sessions.remove(session, now);
    }
}

/// Secrets that stand for visitors for a limited time.
#[derive(Debug)]
struct Tickets {
    life: Millis,
    /// The visitors with the ends of their tickets, by the hashes of the secrets.
    issued: Mutex<BTreeMap<[u8; 32], (Visitor, BootTime)>>,
}

impl Tickets {
    fn new(life: Millis) -> Self {
        Self { life, issued: Mutex::default() }
    }

    fn issue(&self, visitor: Visitor, now: BootTime) -> Result<String, WireError> {
        let secret = new_secret();
        self.insert(&secret, visitor, now).map(|()| secret)
    }

    fn insert(&self, secret: &str, visitor: Visitor, now: BootTime) -> Result<(), WireError> {
        let mut issued = self.at(now);
        let is_same = |other: &Visitor| (other.principal, &other.account) == (visitor.principal, &visitor.account);
        let own = issued.iter().filter(|(_, (other, _))| is_same(other)).map(|(hash, (_, end))| (*end, *hash));
        let own: Vec<(BootTime, [u8; 32])> = own.collect();
        if own.len() >= MAX_TICKETS_OF_ONE
            && let Some((_, oldest)) = own.into_iter().min()
        {
            issued.remove(&oldest);
        }
        if issued.len() >= MAX_TICKETS {
            return Err(WireError::new(Code::Throttled, "too many people use the console; try again later"));
        }
        issued.insert(hash(secret), (visitor, now.plus(self.life)));
        Ok(())
    }

    fn visitor(&self, secret: &str, now: BootTime) -> Option<Visitor> {
        self.at(now).get(&hash(secret)).map(|(visitor, _)| visitor.clone())
    }

    fn remove(&self, secret: &str, now: BootTime) -> Option<Visitor> {
        self.at(now).remove(&hash(secret)).map(|(visitor, _)| visitor)
    }

    /// Returns the tickets that are valid at a time.
    fn at(&self, now: BootTime) -> MutexGuard<'_, BTreeMap<[u8; 32], (Visitor, BootTime)>> {
        let mut issued = self.issued.lock().unwrap_or_else(PoisonError::into_inner);
        issued.retain(|_, (_, end)| *end > now);
        issued
    }
}

pub(crate) fn new_secret() -> String {
    BASE64URL_NOPAD.encode(&random_bytes::<32>())
}

fn hash(secret: &str) -> [u8; 32] {
    Sha256::digest(secret.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visitor(person: u8, tenant: u8) -> Visitor {
        let (principal, tenant) = (PrincipalId::from_bytes([person; 32]), TenantId::from_bytes([tenant; 32]));
        Visitor { principal, tenant, account: None }
    }

    fn console() -> Console {
        Console::new("https://127.0.0.1:7480".to_owned(), ConsoleCertificate::FromFile(None))
    }

    #[test]
    fn a_link_works_once_and_its_session_ends() {
        let console = console();
        let link = console.invite(visitor(1, 2), BootTime(0)).expect("a link");
        assert_eq!(console.invited(&link, BootTime(1)), Some(visitor(1, 2)));
        assert_eq!(console.visitor(&link, BootTime(1)), None, "a link is no session");
        let session = console.sign_in(&link, None, BootTime(1)).expect("room").expect("a session");
        assert_eq!(console.sign_in(&link, None, BootTime(1)), Ok(None));
        let last = BootTime(SESSION_LIFETIME.0);
        assert_eq!((console.visitor(&session, last), console.invited(&session, last)), (Some(visitor(1, 2)), None));
        assert_eq!(console.visitor(&session, last.plus(Millis(1))), None);
    }

    #[test]
    fn only_the_same_page_can_repeat_a_link_and_only_briefly() {
        let console = console();
        let link = console.invite(visitor(1, 2), BootTime(0)).expect("a link");
        let works = |page, at| console.sign_in(&link, page, BootTime(at)).expect("room").is_some();
        assert!(works(Some("first"), 0) && works(Some("first"), 300));
        assert!(!works(Some("other"), 300) && !works(None, 300) && !works(Some("first"), REPEAT_LIFETIME.0));
    }

    #[test]
    fn an_unused_link_expires_and_a_session_can_be_ended() {
        let console = console();
        let late = console.invite(visitor(1, 2), BootTime(0)).expect("a link");
        assert_eq!(console.sign_in(&late, None, BootTime(LINK_LIFETIME.0)), Ok(None));
        let link = console.invite(visitor(1, 2), BootTime(0)).expect("a link");
        let session = console.sign_in(&link, None, BootTime(0)).expect("room").expect("a session");
        console.sign_out(&session, BootTime(1));
        assert_eq!(console.visitor(&session, BootTime(1)), None);
    }

    #[test]
    fn nobody_can_lock_out_others() {
        let console = console();
        let other = console.invite(visitor(9, 2), BootTime(0)).expect("a link");
        let links: Vec<String> =
            (0..2000).map(|at| console.invite(visitor(1, 2), BootTime(at)).expect("a link")).collect();
        assert_eq!(console.invited(&other, BootTime(2000)), Some(visitor(9, 2)));
        let valid = links.iter().filter(|link| console.invited(link, BootTime(2000)).is_some());
        assert_eq!(valid.count(), MAX_TICKETS_OF_ONE);
    }
}
