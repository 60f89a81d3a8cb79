//! Counts the requests of all protocols, for `/metrics`.
//!
//! [`MeteredService`] stands between protocols and mesh, so that no protocol has to count.

use std::sync::Arc;
use std::time::Duration;

use keymesh_listener::metrics::{Page, VALID};
use keymesh_wire::body::{ClientProtocol, KeyState};
use keymesh_wire::ids::{KeyId, TenantId, VersionId};
use keymesh_wire::secret::SecretBytes;
use prometheus::{IntCounterVec, Opts};

use crate::logins::Logins;
use crate::service::{
    Caller, Encrypted, FixedSize, Health, Item, KeyService, KeyTest, NewObject, NewValue, Object, ObjectTest,
    RegisteredClient, Reply, ServiceError, Value,
};

/// All results of [`outcome`], and that of a request that succeeded.
const OUTCOMES: [&str; 9] =
    ["ok", "refused", "throttled", "unavailable", "unknown", "not-found", "conflict", "not-active", "invalid"];

/// The number of requests by protocol and outcome.
#[derive(Debug)]
pub struct Metrics {
    requests: IntCounterVec,
    /// The requests that change something. They need more custodians than others.
    writes: IntCounterVec,
}

impl Default for Metrics {
    fn default() -> Self {
        let help = "Requests of clients that change something, by protocol and outcome.";
        Self {
            requests: counters("keymesh_gateway_requests_total", "Requests of clients, by protocol and outcome."),
            writes: counters("keymesh_gateway_writes_total", help),
        }
    }
}

impl Metrics {
    pub(crate) fn add_to(&self, page: &Page) {
        page.add(&self.requests);
        page.add(&self.writes);
    }
}

/// Returns counters that all start at 0. Otherwise Prometheus would not notice the first request, because it compares values.
fn counters(name: &str, help: &str) -> IntCounterVec {
    let counters = IntCounterVec::new(Opts::new(name, help), &["protocol", "outcome"]).expect(VALID);
    for protocol in ClientProtocol::KNOWN {
        OUTCOMES.iter().for_each(|outcome| counters.with_label_values(&[&protocol.to_string(), *outcome]).reset());
    }
    counters
}

fn count<T>(counters: &IntCounterVec, caller: &Caller, result: &Result<T, ServiceError>) {
    let outcome = result.as_ref().map_or_else(outcome, |_| "ok");
    counters.with_label_values(&[&caller.client.protocol.to_string(), outcome]).inc();
}

fn outcome(error: &ServiceError) -> &'static str {
    match error {
        ServiceError::Refused | ServiceError::QuotaFull => "refused",
        ServiceError::Throttled => "throttled",
        ServiceError::Unavailable(_) | ServiceError::AwaitsApproval(_) => "unavailable",
        ServiceError::OutcomeUnknown(_) => "unknown",
        ServiceError::NotFound => "not-found",
        ServiceError::NameTaken | ServiceError::NameReserved | ServiceError::Conflict => "conflict",
        ServiceError::NotActive(_) => "not-active",
        ServiceError::Invalid(_) | ServiceError::TooLarge { .. } => "invalid",
    }
}

/// Counts the requests to another service.
pub(crate) struct MeteredService<S> {
    service: Arc<S>,
    metrics: Arc<Metrics>,
}

impl<S: KeyService> MeteredService<S> {
    pub fn new(service: Arc<S>, metrics: Arc<Metrics>) -> Self {
        Self { service, metrics }
    }

    fn counted<'a, T: Send + 'a>(&'a self, caller: &'a Caller, reply: Reply<'a, T>) -> Reply<'a, T> {
        Box::pin(async move {
            let result = reply.await;
            count(&self.metrics.requests, caller, &result);
            if let Err(
                error @ (ServiceError::Unavailable(_) | ServiceError::AwaitsApproval(_) | ServiceError::Refused),
            ) = &result
            {
                tracing::debug!(client = caller.client.name, %error, "a request failed");
            }
            result
        })
    }

    fn counted_write<'a, T: Send + 'a>(&'a self, caller: &'a Caller, reply: Reply<'a, T>) -> Reply<'a, T> {
        Box::pin(async move {
            let result = self.counted(caller, reply).await;
            count(&self.metrics.writes, caller, &result);
            result
        })
    }
}

impl<S: KeyService> KeyService for MeteredService<S> {
    fn tenant(&self) -> TenantId {
        self.service.tenant()
    }

    fn clients(&self, protocol: ClientProtocol) -> Vec<Arc<RegisteredClient>> {
        self.service.clients(protocol)
    }

    fn logins(&self) -> &Logins {
        self.service.logins()
    }

    fn health(&self) -> Health {
        self.service.health()
    }

    fn find<'a>(&'a self, caller: &'a Caller, name: &'a str) -> Reply<'a, Option<Object>> {
        self.counted(caller, self.service.find(caller, name))
    }

    fn find_unless_reserved<'a>(&'a self, caller: &'a Caller, name: &'a str) -> Reply<'a, Option<Object>> {
        self.counted(caller, self.service.find_unless_reserved(caller, name))
    }

    fn list<'a>(&'a self, caller: &'a Caller) -> Reply<'a, Vec<Arc<Object>>> {
        self.counted(caller, self.service.list(caller))
    }

    fn list_now<'a>(&'a self, caller: &'a Caller) -> Reply<'a, Vec<Arc<Object>>> {
        self.counted(caller, self.service.list_now(caller))
    }

    fn list_reserved<'a>(&'a self, caller: &'a Caller) -> Reply<'a, Vec<Arc<Object>>> {
        self.counted(caller, self.service.list_reserved(caller))
    }

    fn create<'a>(&'a self, caller: &'a Caller, new: NewObject) -> Reply<'a, Object> {
        self.counted_write(caller, self.service.create(caller, new))
    }

    fn resume_creation<'a>(&'a self, caller: &'a Caller, is_repeated: ObjectTest) -> Reply<'a, Option<Object>> {
        Box::pin(async move {
            match self.service.resume_creation(caller, is_repeated).await {
                // A creation follows, which is counted.
                Ok(None) => Ok(None),
                result => self.counted_write(caller, Box::pin(std::future::ready(result))).await,
            }
        })
    }

    fn add_version<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        last: Option<VersionId>,
        value: NewValue,
        attributes: Vec<u8>,
    ) -> Reply<'a, Object> {
        self.counted_write(caller, self.service.add_version(caller, key, last, value, attributes))
    }

    fn set_attributes<'a>(&'a self, caller: &'a Caller, key: KeyId, attributes: Vec<u8>) -> Reply<'a, Object> {
        self.counted_write(caller, self.service.set_attributes(caller, key, attributes))
    }

    fn read<'a>(&'a self, caller: &'a Caller, key: KeyId, version: Option<VersionId>) -> Reply<'a, Value> {
        self.counted(caller, self.service.read(caller, key, version))
    }

    fn confirm<'a>(&'a self, caller: &'a Caller, key: KeyId, version: VersionId) -> Reply<'a, ()> {
        self.counted(caller, self.service.confirm(caller, key, version))
    }

    fn set_state<'a>(&'a self, caller: &'a Caller, key: KeyId, state: KeyState) -> Reply<'a, ()> {
        self.counted_write(caller, self.service.set_state(caller, key, state))
    }

    fn current_version<'a>(&'a self, caller: &'a Caller, key: KeyId) -> Reply<'a, VersionId> {
        self.counted(caller, self.service.current_version(caller, key))
    }

    fn encrypt<'a>(&'a self, caller: &'a Caller, key: KeyId, items: Vec<Item>) -> Reply<'a, Vec<Encrypted>> {
        self.counted(caller, self.service.encrypt(caller, key, items))
    }

    fn decrypt<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        items: Vec<Item>,
    ) -> Reply<'a, Vec<Result<SecretBytes, ServiceError>>> {
        self.counted(caller, self.service.decrypt(caller, key, items))
    }

    fn encrypt_fixed<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        item: Item,
        within: Duration,
    ) -> Reply<'a, FixedSize> {
        self.counted(caller, self.service.encrypt_fixed(caller, key, item, within))
    }

    fn decrypt_fixed<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        additional: &'a [u8],
        data: &'a FixedSize,
        within: Duration,
    ) -> Reply<'a, SecretBytes> {
        self.counted(caller, self.service.decrypt_fixed(caller, key, additional, data, within))
    }

    fn tang_key<'a>(&'a self, caller: &'a Caller, key: KeyId, machine: &'a str, token: &'a str) -> Reply<'a, [u8; 33]> {
        self.counted(caller, self.service.tang_key(caller, key, machine, token))
    }

    fn tang_exchange<'a>(
        &'a self,
        caller: &'a Caller,
        key: KeyId,
        machine: &'a str,
        token: &'a str,
        point: [u8; 33],
        is_expected: KeyTest,
    ) -> Reply<'a, [u8; 33]> {
        self.counted(caller, self.service.tang_exchange(caller, key, machine, token, point, is_expected))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::{MemoryService, client};

    #[tokio::test]
    async fn requests_are_counted_by_protocol_and_outcome() {
        let (service, metrics) = (MemoryService::new(), Arc::new(Metrics::default()));
        let registered = client("array", ClientProtocol::Kmip);
        service.register(registered.clone());
        let caller = Caller { client: Arc::new(registered), session: None, origin: None, shares_from: None };
        let metered = MeteredService::new(service.clone(), metrics.clone());
        assert_eq!(metered.find(&caller, "disk").await, Ok(None));
        assert_eq!(metered.find(&caller, "disk").await, Ok(None));
        service.fail(Some(ServiceError::Throttled));
        assert_eq!(metered.find(&caller, "disk").await, Err(ServiceError::Throttled));
        service.fail(Some(ServiceError::OutcomeUnknown(String::new())));
        assert!(metered.set_attributes(&caller, KeyId::from_bytes([1; 32]), Vec::new()).await.is_err());
        let page = Page::default();
        metrics.add_to(&page);
        let text = page.text();
        assert!(text.contains("{outcome=\"ok\",protocol=\"kmip\"} 2\n"), "{text}");
        assert!(text.contains("{outcome=\"throttled\",protocol=\"kmip\"} 1\n"), "{text}");
        assert!(text.contains("writes_total{outcome=\"unknown\",protocol=\"kmip\"} 1\n"), "{text}");
        assert!(text.contains("writes_total{outcome=\"ok\",protocol=\"kmip\"} 0\n"), "{text}");
        assert!(text.contains("{outcome=\"ok\",protocol=\"vault\"} 0\n"), "{text}");
    }
}
