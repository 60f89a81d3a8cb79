//! Enrolment: binds this instance to its agent's key, once.
//!
//! Every node receives the same request with the same id, so repeating it is harmless. The agent signs a new request
//! only when the old one would be rejected for its age. It does not interpret the evidence; it shows the facts that
//! custodians verified.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use keymesh_client::client::Client;
use keymesh_client::error::ClientError;
use keymesh_wire::api::{CheckEvidence, Enrol, Enrolled, EvidenceAccepted};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::Code;
use keymesh_wire::evidence::Challenge;
use keymesh_wire::fleet::Application;
use keymesh_wire::ids::{PrincipalId, RequestId, TenantId};
use keymesh_wire::limits;
use keymesh_wire::reason::Reason;
use keymesh_wire::request::EnrolmentRequest;
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::ticket::{Ticket, TicketFile, Voucher};

use crate::agent::Agent;
pub use crate::evidence::Evidence;
use crate::keys::SIGNED_LIFE;
use crate::node_pool::{Answered, CachedRequest, NodePoolError};

/// The result of [`Agent::check_evidence`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EvidenceCheck {
    /// One node has verified it, without checking tickets, revocations, earlier enrolments or policies.
    Accepted { instance: String },
    /// It is invalid for the tenant. The reason is absent if only a later version knows it.
    Refused { reason: Option<Reason> },
    /// No node decided, and at least one is too old for this request.
    NodesTooOld,
}

impl Agent {
    /// Enrols the agent's identity with `evidence` and a launch `ticket`. If custodians cannot vote yet, retries for as long
    /// as the pool allows.
    ///
    /// # Errors
    /// [`NodePoolError`].
    pub fn enrol(
        &self,
        tenant: TenantId,
        evidence: &Evidence,
        ticket: TicketFile,
    ) -> Result<Answered<Enrolled>, NodePoolError> {
        self.for_votes().ask(self.enrolment(tenant, evidence, ticket, None))
    }

    /// Returns this agent with the patience that votes need.
    pub(crate) fn for_votes(&self) -> Self {
        let mut agent = self.clone();
        agent.pool.times.hedge = agent.pool.times.hedge.max(NEXT_NODE_DELAY);
        agent
    }

    /// Returns the exchange with one node.
    pub(crate) fn enrolment(
        &self,
        tenant: TenantId,
        evidence: &Evidence,
        ticket: TicketFile,
        fleet: Option<Application>,
    ) -> impl Fn(Client) -> Result<Enrolled, ClientError> + use<> {
        let (platform, identity, evidence) = (self.platform.clone(), self.identity.clone(), evidence.bytes());
        let (request, contacts) = (CachedRequest::<Enrol>::on(platform.clone(), SIGNED_LIFE), self.contacts.clone());
        move |mut client: Client| {
            let enrol = request.get(|| {
                let request = EnrolmentRequest {
                    suite: Suite::V1,
                    tenant,
                    request: RequestId::from_bytes(platform.random_bytes()),
                    agent: identity.principal(),
                    issued: platform.wall(),
                    evidence: evidence.clone(),
                    ticket: ticket.ticket.clone(),
                    voucher: vouch(&ticket, tenant, &identity),
                    fleet: fleet.clone(),
                };
                Enrol { request: Verified::sign(request, &identity).bytes().to_vec() }
            });
            client.post_json("/v1/enrol", &*enrol).inspect(|_| contacts.keep(client))
        }
    }

    /// Asks whether the tenant would accept `evidence` from a new machine. This changes and records nothing.
    ///
    /// The evidence must cover `Challenge::new(&tenant, None, &agent)`, where the agent's key can be a temporary one. Leave
    /// out a TPM's quote, which is valid only with a ticket.
    ///
    /// # Errors
    /// [`NodePoolError`] if no node decides.
    pub fn check_evidence(&self, tenant: TenantId, evidence: &Evidence) -> Result<EvidenceCheck, NodePoolError> {
        let request = CheckEvidence { tenant, agent: self.identity.principal(), evidence: evidence.bytes() };
        // The pool returns only its last error, which can be that of an old node.
        let refusal = Arc::new(OnceLock::new());
        let first = refusal.clone();
        let asked = self.ask(move |mut client: Client| {
            let answer = client.post_json("/v1/check-evidence", &request);
            if let Err(error) = &answer
                && error.code() == Some(Code::EvidenceInvalid)
            {
                first.get_or_init(|| error.cause());
            }
            let EvidenceAccepted { instance } = answer?;
            if instance.len() > limits::TEXT_BYTES || !instance.bytes().all(|byte| byte.is_ascii_graphic()) {
                let what = "the name of the instance is invalid".to_owned();
                return Err(ClientError::Malformed { address: client.address(), what });
            }
            Ok(instance)
        });
        match (asked, refusal.get()) {
            (Ok(answer), _) => Ok(EvidenceCheck::Accepted { instance: answer.value }),
            (Err(_), Some(reason)) => Ok(EvidenceCheck::Refused { reason: *reason }),
            (Err(error), None) if error.code() == Some(Code::NotFound) => Ok(EvidenceCheck::NodesTooOld),
            (Err(error), None) => Err(error),
        }
    }
}

/// Signs, with the ticket's one-time key, that the ticket is for this agent's key. Returns `None` if the ticket has no
/// one-time key or cannot be read; custodians report problems with a ticket more precisely.
fn vouch(file: &TicketFile, tenant: TenantId, identity: &Identity) -> Option<Vec<u8>> {
    let mut seed = <[u8; 32]>::try_from(file.bearer.as_deref()?).ok()?;
    let bearer = Identity::from_seed(Secret32::from_array(&mut seed));
    let ticket = Verified::<Ticket>::from_bytes(&file.ticket).ok()?;
    let voucher = Voucher {
        suite: Suite::V1,
        bearer: bearer.principal(),
        tenant,
        ticket: ticket.nonce,
        agent: identity.principal(),
    };
    Some(Verified::sign(voucher, &bearer).bytes().to_vec())
}

/// Returns the challenge that a provider signs for an enrolment with this ticket. If the ticket cannot be read, the
/// challenge omits it, and custodians report the problem.
pub fn challenge(tenant: TenantId, ticket: &TicketFile, agent: &PrincipalId) -> Challenge {
    let ticket = Verified::<Ticket>::from_bytes(&ticket.ticket).ok();
    Challenge::new(&tenant, ticket.as_ref().map(|ticket| &ticket.nonce), agent)
}

/// Time to wait for a node before querying the next one. Votes take longer than releases.
const NEXT_NODE_DELAY: Duration = Duration::from_secs(2);

/// Default time for an enrolment. Azure's metadata service can be unavailable for 70 s after a start, and votes must
/// reach the node that was queried.
pub const WAIT: Duration = Duration::from_secs(90);

#[cfg(test)]
#[path = "enrol_tests.rs"]
pub(crate) mod tests;
