//! Logins with an issuer's tokens: fetches the issuers' keys, verifies tokens, and certifies sessions.
//!
//! Guarantees: a token never leaves this process, and is not logged.
//!
//! A refused login says why. Only the gateway sees the token, so its answer is the only explanation that a team gets.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use keymesh_client::system::{now, wall};
use keymesh_fetcher::{FetchSettings, KeyFetcher, POLL_INTERVAL};
use keymesh_wire::body::{ClientProtocol, Issuer, KeyAddress, LoginRule};
use keymesh_wire::gateway::{LOGIN_DURATION, LoginTerms, TokenLogin};
use keymesh_wire::ids::TenantId;
use keymesh_wire::sign::Identity;
use keymesh_wire::time::Millis;
use keymesh_wire::token::{KEYS_LIFETIME, KeysByAddress, TokenError, Verifier, clip};
use keymesh_wire::volumes::{self, Pod};
use serde_json::Value;
use tokio::sync::watch;

use crate::service::{CallerSession, KeyService, RegisteredClient};

/// The maximum difference from an issuer's clock.
const CLOCK_TOLERANCE: Millis = Millis::seconds(60);
/// Time that a login waits for newer keys, because CI jobs do not try again.
const KEYS_TIMEOUT: Duration = Duration::from_secs(3);
/// Minimum time between two refusals in the log, because unauthenticated clients can cause them.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// What the custodians agree on about the logins of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientLogin {
    /// The client's full path.
    pub role: String,
    pub rule: LoginRule,
    pub terms: LoginTerms,
    /// The issuer with the fingerprint in the terms.
    pub issuer: Option<Issuer>,
}

/// The logins of one gateway.
#[derive(Debug)]
pub struct Logins {
    tenant: TenantId,
    /// The key of this machine's agent.
    identity: Arc<Identity>,
    keys: watch::Sender<Arc<KeysByAddress>>,
    report: Mutex<LoginReport>,
}

/// What monitoring shows about logins.
#[derive(Debug, Clone, Default)]
pub struct LoginReport {
    /// The number of logins, by `ok` or the code of their refusal.
    pub outcomes: BTreeMap<&'static str, u64>,
    /// The number of issuers whose last fetch failed.
    pub failing: usize,
    logged: Option<Instant>,
}

impl Logins {
    pub fn new(tenant: TenantId, identity: Arc<Identity>) -> Self {
        Self { tenant, identity, keys: watch::Sender::default(), report: Mutex::default() }
    }

    /// Opens a session if the token matches the client's rule.
    pub async fn log_in(
        &self,
        client: &RegisteredClient,
        login: &ClientLogin,
        token: &[u8],
    ) -> Result<Arc<CallerSession>, TokenError> {
        let verified = self.verify(|fetched| login.verify(fetched, token)).await;
        self.record(&login.role, verified.as_ref().err());
        Ok(CallerSession::certify(self.tenant, client, &self.identity, wall().plus(LOGIN_DURATION), Some(verified?)))
    }

    /// Returns the first of several clients whose rule a token matches. Returns `None` for a single one, which needs no choice.
    pub(crate) async fn choose<'l, C: Copy>(
        &self,
        all: &[(C, &'l ClientLogin)],
        token: &[u8],
    ) -> Option<(C, &'l ClientLogin)> {
        let [_, _, ..] = all else { return None };
        let find = |fetched: &KeysByAddress| {
            let results = all.iter().map(|one| one.1.verify(fetched, token).map(|_| *one));
            let best = results.min_by_key(|result| result.as_ref().err().map(|error| !error.is_temporary()));
            best.expect("there are several")
        };
        self.verify(find).await.ok()
    }

    /// Repeats a verification for a short time while newer keys could change its result.
    async fn verify<T>(&self, verify: impl Fn(&KeysByAddress) -> Result<T, TokenError>) -> Result<T, TokenError> {
        let (mut keys, deadline) = (self.keys.subscribe(), tokio::time::Instant::now() + KEYS_TIMEOUT);
        loop {
            let fetched = keys.borrow_and_update().clone();
            let verified = verify(&fetched);
            let may_change = verified.as_ref().is_err_and(TokenError::is_temporary);
            if !may_change || tokio::time::timeout_at(deadline, keys.changed()).await.is_err() {
                return verified;
            }
        }
    }

    pub fn report(&self) -> LoginReport {
        self.lock().clone()
    }

    fn record(&self, role: &str, refusal: Option<&TokenError>) {
        let mut report = self.lock();
        *report.outcomes.entry(refusal.map_or("ok", |error| error.reason().code())).or_default() += 1;
        if let Some(error) = refusal.filter(|_| report.logged.is_none_or(|last| last.elapsed() >= LOG_INTERVAL)) {
            report.logged = Some(Instant::now());
            tracing::info!(role, %error, "refused a login");
        }
    }

    fn lock(&self) -> MutexGuard<'_, LoginReport> {
        self.report.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClientLogin {
    fn verify(&self, fetched: &KeysByAddress, token: &[u8]) -> Result<TokenLogin, TokenError> {
        let LoginRule { tokens, audience, max_age } = &self.rule;
        let issuer = self.issuer.as_ref().ok_or_else(|| TokenError::Untrusted { issuer: tokens.issuer.clone() })?;
        let verifier = Verifier {
            issuer: Some(issuer),
            fetched,
            keys_last: Some(KEYS_LIFETIME),
            now: wall(),
            tolerance: CLOCK_TOLERANCE,
        };
        // Only this check expands a namespace. Custodians compare the hash of the rule.
        let (namespace, mut exact) = (self.rule.whole_namespace(), tokens.clone());
        exact.claims.retain(|claim, _| claim != "sub" || namespace.is_none());
        let claims = verifier.verify(&exact, token, audience, *max_age)?;
        let subject = claims.subject().unwrap_or_default();
        let account = volumes::account(subject);
        if namespace.is_some() && account.map(|(own, _)| own) != namespace {
            return Err(TokenError::Claim { claim: "sub".to_owned(), found: claims.subject().map(clip) });
        }
        let of_pod = account.filter(|_| self.rule.is_for_volumes()).and_then(|(namespace, account)| {
            let bound = &claims.read::<Value>().ok()?["kubernetes.io"];
            let name = |object: &str| bound[object]["name"].as_str().map(str::to_owned);
            Some(Pod { namespace: namespace.to_owned(), name: name("pod")?, node: name("node") }.subject(account))
        });
        Ok(TokenLogin::new(&self.rule, issuer.fingerprint(), of_pod.as_deref().unwrap_or(subject)))
    }
}

/// Keeps the keys of the clients' issuers current. Never returns.
pub(crate) async fn follow_issuers(service: Arc<dyn KeyService>, settings: FetchSettings) {
    let (mut fetcher, logins) = (KeyFetcher::new(settings), service.logins());
    loop {
        if fetcher.poll(&key_addresses(&*service).into_values().collect(), now()) {
            logins.lock().failing = fetcher.failures().count();
            logins.keys.send_replace(fetcher.keys());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Fetches the keys of each issuer once, and describes the failures.
pub(crate) async fn check_issuers(service: &dyn KeyService, settings: &FetchSettings) -> Vec<String> {
    let mut failures = Vec::new();
    for (name, address) in key_addresses(service) {
        match settings.fetch(&address).await {
            Ok(keys) if keys.is_empty() => failures.push(format!("issuer {name} publishes no usable keys")),
            Ok(_) => {}
            Err(error) => failures.push(format!("cannot fetch the keys of issuer {name}: {error}")),
        }
    }
    failures
}

/// Returns the addresses of the keys that the clients need, by issuer.
fn key_addresses(service: &dyn KeyService) -> BTreeMap<String, KeyAddress> {
    let clients = service.clients(ClientProtocol::Vault);
    let issuers = clients.iter().filter_map(|client| client.login.as_ref()?.issuer.as_ref());
    issuers.filter_map(|issuer| Some((issuer.name.clone(), issuer.address()?.clone()))).collect()
}
