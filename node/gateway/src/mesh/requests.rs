//! Requests to use a key for a client, and the custodians' answers.
//!
//! - Custodians seal their answers to a one-time key of this process, so the node in between sees only ciphertexts.
//! - The gateway computes itself to what an answer must be bound. It takes neither key, version nor root from the response.
//! - If an answer is false, the gateway names its custodian, and repeats the request without it.
//!
//! Each request has one id, whichever nodes receive it, so custodians record and count it once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use keymesh_access::RootPin;
use keymesh_access::quorum::decode_committees;
use keymesh_client::client::Session;
use keymesh_client::error::ClientError;
use keymesh_client::system::{randomness, wall};
use keymesh_custody::{Ristretto, RootPublic};
use keymesh_opening::{Reply, Unusable};
use keymesh_wire::api::QuorumReleased;
use keymesh_wire::envelope::Verified;
use keymesh_wire::evidence::Challenge;
use keymesh_wire::gateway::{
    ClientConsent, ClientSignature, GatewayRequest, GatewayTask, GatewayUse, ORIGIN_BYTES, TaskConsent,
};
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, MeshId, NodeId, RootId, TenantId, VersionId};
use keymesh_wire::limits;
use keymesh_wire::sealing::recipient::OneTimeKeys;
use keymesh_wire::sign::{Identity, Signer as _, SigningError};

use super::connections::Connections;
use super::custodians::{Custodians, Custody, Root};
use super::health::Doubts;
use super::hourly_use::HourlyUse;
use crate::service::{Caller, ServiceError};

/// A version of a key, as the custodians know it.
#[derive(Debug, Clone)]
pub(crate) struct WantedVersion {
    pub keyring: KeyringId,
    pub key: KeyId,
    pub version: VersionId,
    /// The root that the version is sealed to.
    pub root: Arc<Root>,
    /// The hash of its capsule; `None` while it is being sealed.
    pub capsule: Option<BlobHash>,
}

/// Sends requests of this gateway.
#[derive(Debug, Clone)]
pub struct Requests {
    pub mesh: MeshId,
    pub tenant: TenantId,
    pub doubts: Doubts,
    pub hourly_use: HourlyUse,
    connections: Connections,
    custodians: Arc<Custodians>,
    publics: Publics,
}

/// The public keys that were decoded last, by root, because verifying them takes longer than the rest of a request.
#[derive(Debug, Clone, Default)]
struct Publics(Arc<Mutex<BTreeMap<RootId, Decoded>>>);

type Decoded = (Vec<Vec<u8>>, Arc<Vec<RootPublic<Ristretto>>>);

impl Publics {
    fn decode(&self, root: &Root, encoded: &[Vec<u8>]) -> Result<Arc<Vec<RootPublic<Ristretto>>>, String> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&root.id).cloned();
        if let Some((_, publics)) = known.filter(|(known, _)| known == encoded) {
            return Ok(publics);
        }
        let publics = Arc::new(decode_committees(encoded).map_err(|error| error.to_string())?);
        if RootPin::of(&publics) != RootPin::of(&root.committees) {
            return Err("it shows another root than the custodians".to_owned());
        }
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.insert(root.id, (encoded.to_vec(), publics.clone()));
        Ok(publics)
    }
}

/// A signed request, with the one-time key that opens its answers.
struct Signed {
    request: Verified<GatewayRequest>,
    recipient: OneTimeKeys,
    identity: Arc<Identity>,
    /// The quote of a confidential machine. Making it blocks, so the first thread that sends the request does that.
    quote: OnceLock<Result<Option<Vec<u8>>, SigningError>>,
    wanted: WantedVersion,
    publics: Publics,
}

impl Requests {
    pub fn new(mesh: MeshId, tenant: TenantId, connections: Connections, custodians: Arc<Custodians>) -> Self {
        Self {
            mesh,
            tenant,
            doubts: Doubts::default(),
            hourly_use: HourlyUse::default(),
            connections,
            custodians,
            publics: Publics::default(),
        }
    }

    /// Asks the custodians to do `task` with a version, and combines their answers.
    ///
    /// # Errors
    /// [`ServiceError::Refused`], [`ServiceError::Throttled`], [`ServiceError::Unavailable`].
    pub async fn ask<T: Send + 'static>(
        &self,
        caller: &Caller,
        wanted: &WantedVersion,
        task: GatewayTask,
        within: Duration,
        combine: impl Fn(&Reply) -> Result<T, Unusable> + Clone + Send + 'static,
    ) -> Result<T, ServiceError> {
        let items = task.items();
        let custody = self.custodians.all().await?;
        let (signed, nodes) = (Arc::new(self.sign(caller, wanted, task, &custody)), custody.nodes.clone());
        let work = move |session: &mut Session| signed.exchange(session, &combine);
        let result = self.connections.first(nodes, within, work).await.map_err(ServiceError::from);
        self.doubts.note(&caller.client, &result);
        self.hourly_use.note(&caller.client, items, &result);
        result.inspect_err(|_| self.custodians.doubt())
    }

    fn sign(&self, caller: &Caller, wanted: &WantedVersion, task: GatewayTask, custody: &Custody) -> Signed {
        let identity = self.connections.identity().clone();
        let recipient = OneTimeKeys::hybrid(&mut randomness());
        let (request, key) = (recipient.request(), wanted.key);
        let to = recipient.recipient();
        let origin = caller.origin.as_ref().map(|text| text[..text.floor_char_boundary(ORIGIN_BYTES)].to_owned());
        let mut signed = GatewayRequest {
            suite: recipient.suite(),
            tenant: self.tenant,
            request,
            agent: identity.principal(),
            issued: wall(),
            client: caller.client.name.clone(),
            key,
            version: Some(wanted.version),
            recipient: to,
            task,
            proof: None,
            origin,
        };
        signed.proof = caller.session.as_ref().map(|client| {
            let session = client.key.principal();
            let consent = match custody.knows_task_consent {
                true => Verified::sign(TaskConsent::new(session, &signed), &client.key).bytes().to_vec(),
                false => {
                    Verified::sign(ClientConsent { session, request, key, recipient: to }, &client.key).bytes().to_vec()
                }
            };
            ClientSignature { session: client.certificate.clone(), consent }
        });
        let (wanted, publics) = (wanted.clone(), self.publics.clone());
        Signed {
            request: Verified::sign(signed, &identity),
            recipient,
            identity,
            quote: OnceLock::new(),
            wanted,
            publics,
        }
    }
}

impl Signed {
    /// Sends the request to one node, again without each custodian whose answer is false.
    fn exchange<T>(
        &self,
        session: &mut Session,
        combine: &impl Fn(&Reply) -> Result<T, Unusable>,
    ) -> Result<T, ClientError> {
        let address = session.client().address();
        let useless = |what: String, passing| ClientError::Useless { address, what, passing };
        let quote = self.quote.get_or_init(|| self.identity.quote(&Challenge::of_request(&self.request))).clone();
        let quote = quote.map_err(|source| ClientError::NoQuote { address, source })?;
        // The custodians to leave out in the next attempts.
        let mut attempts = vec![BTreeSet::new()];
        let (mut tried, mut reason) = (0, String::new());
        while let Some(without) = attempts.pop()
            && tried <= limits::COMMITTEE
        {
            tried += 1;
            let (request, left_out) = (self.request.bytes().to_vec(), without.iter().copied().collect());
            let asked = GatewayUse { request, without: left_out, quote: quote.clone() };
            let released = session.client_mut().post_to_custodians("/v1/gateway", &asked, &self.recipient);
            let (reply, mut culprits) = match released {
                Ok(released) => self.open(released).map_err(|what| useless(what, false))?,
                // The others may not be enough without a custodian that was only suspected.
                Err(error) if attempts.is_empty() || !matches!(error, ClientError::Wire { .. }) => return Err(error),
                Err(_) => continue,
            };
            let unusable = match combine(&reply) {
                Ok(value) => return Ok(value),
                Err(unusable) => unusable,
            };
            culprits.extend(unusable.culprits);
            let is_new = |node: &&NodeId| !without.contains(*node);
            for culprit in culprits.iter().filter(is_new) {
                tracing::warn!(%culprit, key = %self.request.key, "an answer in the name of a custodian cannot be used; the forwarding node could also be the cause");
            }
            if culprits.iter().any(|culprit| !without.contains(culprit)) {
                attempts.push(without.union(&culprits).copied().collect());
            } else {
                let suspects = unusable.suspects.iter().filter(is_new);
                attempts
                    .extend(suspects.map(|suspect| without.iter().chain([suspect]).copied().collect::<BTreeSet<_>>()));
            }
            reason = unusable.reason;
        }
        Err(useless(reason, true))
    }

    /// Opens the answers. Also returns the custodians whose answers cannot be opened.
    fn open(&self, released: QuorumReleased) -> Result<(Reply, BTreeSet<NodeId>), String> {
        let wanted = &self.wanted;
        if (released.key, released.version) != (wanted.key, wanted.version)
            || (released.keyring, released.root) != (wanted.keyring, wanted.root.id)
        {
            return Err("its response is for another key, version or root than requested".to_owned());
        }
        if matches!(self.request.task, GatewayTask::Open(_)) && wanted.capsule != Some(BlobHash::of(&released.capsule))
        {
            return Err("it sent another capsule than the custodians list for this version".to_owned());
        }
        let most = limits::COMMITTEE * limits::COMMITTEES + limits::HARDWARE_TERMS;
        if released.partials.len() > most {
            return Err(format!("it sent {} answers, but at most {most} are possible", released.partials.len()));
        }
        let publics = self.publics.decode(&wanted.root, &released.committees)?;
        Ok(Reply::read(&self.request, &self.recipient, released, publics, wall()))
    }
}
