//! Gets one key from the mesh, for leased and for quorum keyrings.
//!
//! The returned key has the requested id and version. Every node receives the same request id, so the audit log counts
//! retries as one release (I7), unless they outlast the lifetime of a signed request. No node learns anything about the
//! key of a quorum keyring ([`crate::quorum`]).
//!
//! One node can invent a key, so [`Agent::key`] compares the answers of several (`votes`) with what the agent knows
//! ([`Known`]).

mod checked;
mod known;
mod votes;

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use data_encoding::HEXLOWER;
use keymesh_client::client::Client;
use keymesh_client::data_key::DataKey;
use keymesh_client::error::ClientError;
use keymesh_custody::CombineError;
use keymesh_wire::api::{AuditRef, Release};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::Code;
use keymesh_wire::ids::{RequestId, TenantId, VersionId};
use keymesh_wire::limits;
use keymesh_wire::reason::Reason;
use keymesh_wire::receipt::{NewUse, SignedReceipt};
use keymesh_wire::request::Receipt;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use serde::{Deserialize, Serialize};

use self::checked::Check;
pub use self::checked::{Basis, CheckedKey, NewSlot, Opening, Purpose, Reading};
pub use self::known::Known;
use self::votes::Votes;
use crate::agent::Agent;
use crate::node_pool::{Answered, CachedRequest, NodePoolError};
use crate::quorum::{BlindReleaseRequest, KeyRequest, QuorumError, QuorumKey, RootPin, Warning, accuse};
use crate::tally::{First, Tally};

/// Time after which a request is signed again, well before nodes reject it for its age.
pub(crate) const SIGNED_LIFE: Duration = Duration::from_millis(limits::REQUEST_LIFE_MS / 2);

/// Maximum time for which an accusation may delay a key.
const MAX_ACCUSATION_DELAY: Duration = Duration::from_secs(1);

/// The custody class of a key's keyring.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Class {
    /// A node that has leased the keyring releases the key.
    Leased,
    /// The custodians release the key, and only the agent can combine it.
    Quorum,
}

impl fmt::Display for Class {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Leased => "leased",
            Self::Quorum => "quorum",
        })
    }
}

/// An error for text that is not a custody class.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a keyring's class must be `leased` or `quorum`")]
pub struct ClassError;

impl FromStr for Class {
    type Err = ClassError;

    fn from_str(text: &str) -> Result<Self, ClassError> {
        match text {
            "leased" => Ok(Self::Leased),
            "quorum" => Ok(Self::Quorum),
            _ => Err(ClassError),
        }
    }
}

/// A key as a node released it. Anyone can build one, so it proves nothing.
#[derive(Debug)]
pub struct ReleasedKey {
    pub key: DataKey,
    pub version: VersionId,
    /// The root, for a key of a quorum keyring.
    pub root: Option<RootPin>,
    /// The node that responded.
    pub address: SocketAddr,
    pub audits: Vec<AuditRef>,
    /// Problems for an admin to check: nodes that failed, and custodians that sent invalid partials.
    pub warnings: Vec<String>,
}

impl ReleasedKey {
    /// Returns the custody class of the key's keyring.
    pub fn class(&self) -> Class {
        if self.root.is_some() { Class::Quorum } else { Class::Leased }
    }
}

impl Agent {
    /// Gets a key for this purpose, so that no single node can invent it (I12). If its `class` is neither given nor known,
    /// tries both. With a root in the request, the key is a quorum key under exactly this root. For [`Reading`], the newest
    /// version is released only once it is in a backup (I11).
    ///
    /// # Errors
    /// [`NodePoolError`]; that of the first class if both are refused.
    pub fn key<P: Purpose>(
        &self,
        wanted: &KeyRequest,
        class: Option<Class>,
        purpose: P,
        known: &Known,
    ) -> Result<CheckedKey<P::Mark>, NodePoolError> {
        let is_new = matches!(purpose.check(), Check::Reading)
            && wanted.version.is_none()
            && wanted.receipt == Receipt::default();
        let marked = is_new.then(|| Receipt::default().for_new_use(NewUse::Service, self.platform.random_bytes(), &[]));
        let wanted = &KeyRequest { receipt: marked.unwrap_or_else(|| wanted.receipt.clone()), ..wanted.clone() };
        let request = CheckedRequest { agent: self, wanted, check: purpose.check(), known };
        let (got, basis) =
            match (class.or(wanted.root.map(|_| Class::Quorum)).or(known.class(&wanted.key)), request.check) {
                (Some(class), _) => request.get(class, &mut Vec::new()),
                (None, Check::Reading) => request.find(Class::Leased),
                (None, Check::NewSlot | Check::Volume(_)) => request.find(Class::Quorum),
            }?;
        Ok(CheckedKey::new(got, basis))
    }

    /// Gets a key from the nearest node. Unless the request pins a root, that node can invent the key, so use it only to
    /// answer the prompt of an existing volume.
    ///
    /// # Errors
    /// [`NodePoolError`].
    #[doc(hidden)]
    pub fn unchecked_key(&self, wanted: &KeyRequest, class: Class) -> Result<ReleasedKey, NodePoolError> {
        ask(self, wanted, class, &mut First)
    }

    /// Returns the request to a lessee. If it has a receipt, the agent signs that.
    #[doc(hidden)]
    pub fn with_receipt(&self, request: &Release) -> Release {
        let mut request = request.clone();
        if request.receipt.counter.is_some() {
            let (suite, agent, receipt) = (Suite::V1, self.identity.principal(), request.receipt.clone());
            let (tenant, key, issued) = (request.tenant, request.key, self.platform.wall());
            let signed = SignedReceipt { suite, tenant, agent, issued, key, receipt };
            request.receipt.signed = Some(Verified::sign(signed, &self.identity).bytes().to_vec());
            request.receipt.process = Some(self.process.public().to_vec());
        }
        request
    }
}

/// The arguments of [`Agent::key`].
struct CheckedRequest<'r> {
    agent: &'r Agent,
    wanted: &'r KeyRequest,
    check: Check<'r>,
    known: &'r Known,
}

impl CheckedRequest<'_> {
    /// Tries both classes. If an agent may have the key, a refusal of one means that the key has the other.
    fn find(&self, first: Class) -> Result<(ReleasedKey, Basis), NodePoolError> {
        let second = match first {
            Class::Leased => Class::Quorum,
            Class::Quorum => Class::Leased,
        };
        let mut unused = Vec::new();
        let refusal = match self.get(first, &mut unused) {
            // A quorum key is the safer kind, so a node that is unavailable is no reason not to try it.
            Err(error @ NodePoolError::Refused { .. }) if second == Class::Quorum || is_refused_by_all(&error) => error,
            got => return got,
        };
        let (mut got, basis) = self.get(second, &mut Vec::new()).map_err(|other| match other {
            NodePoolError::Refused { .. } => refusal,
            other => other,
        })?;
        let report =
            |answer: &String| format!("{answer}, which is FALSE; tell an operator, who should replace this node");
        got.warnings.extend(unused.iter().map(report));
        Ok((got, basis))
    }

    /// Gets the key as one of this class. After a refusal, `unused` describes the keys that other nodes released.
    fn get(&self, class: Class, unused: &mut Vec<String>) -> Result<(ReleasedKey, Basis), NodePoolError> {
        let Self { agent, wanted, check, known } = *self;
        if class == Class::Quorum && wanted.root.is_some() {
            return agent.unchecked_key(wanted, class).map(|got| (got, Basis::Proofs));
        }
        let mut votes = Votes::new(&agent.pool, wanted.key, check, known);
        let got = match ask(agent, wanted, class, &mut votes) {
            Err(NodePoolError::Exhausted { failures, .. }) if votes.needs_confirmation() => {
                return Err(NodePoolError::Unconfirmed { answers: votes.doubts(), failures });
            }
            got => got.inspect_err(|_| *unused = votes.doubts())?,
        };
        let basis = votes.basis.expect("votes accept no key without a reason");
        if let Basis::Agreement(nodes) = &basis {
            known.remember(wanted, &got, nodes.clone());
        }
        Ok((got, basis))
    }
}

/// Returns true if every node that serves the tenant and responded has refused. A node that is unavailable might not
/// have. One that still waits for approvals does not know yet what the others know.
fn is_refused_by_all(error: &NodePoolError) -> bool {
    let NodePoolError::Refused { failures, .. } = error else { return false };
    let is_final = |code: Code| !code.retryable() || code == Code::NotServedHere;
    failures.iter().all(|failure| failure.awaits_approval().is_some() || failure.code().is_none_or(is_final))
}

fn ask(
    agent: &Agent,
    wanted: &KeyRequest,
    class: Class,
    tally: &mut dyn Tally<ReleasedKey>,
) -> Result<ReleasedKey, NodePoolError> {
    let answered = match class {
        Class::Leased => agent.ask_until(leased(agent.clone(), wanted), tally),
        Class::Quorum => agent.ask_until(quorum(agent.clone(), wanted.clone()), tally),
    };
    answered.map(|answered| with_failures(agent, answered))
}

/// Returns a key with a warning for each node that failed before.
pub(crate) fn with_failures(
    agent: &Agent,
    Answered { value: mut got, failures, .. }: Answered<ReleasedKey>,
) -> ReleasedKey {
    got.warnings.splice(..0, warnings_about(&failures, &agent.fallbacks));
    got
}

/// Describes the failures that an admin should know of. A fallback may be silent, because it may have left the mesh.
fn warnings_about(failures: &[ClientError], fallbacks: &[SocketAddr]) -> Vec<String> {
    let has_waited =
        |failure: &ClientError| matches!(failure.cause(), Some(Reason::AwaitsApproval | Reason::AwaitsBackup));
    let is_gone = |failure: &ClientError| {
        matches!(failure, ClientError::Connect { .. } | ClientError::Timeout { .. })
            && fallbacks.contains(&failure.address())
    };
    failures.iter().filter(|failure| !has_waited(failure) && !is_gone(failure)).map(ToString::to_string).collect()
}

/// Returns the exchange with one lessee.
fn leased(agent: Agent, wanted: &KeyRequest) -> impl Fn(Client) -> Result<ReleasedKey, ClientError> + use<> {
    let request = Release {
        tenant: wanted.tenant,
        key: wanted.key,
        version: wanted.version,
        request: RequestId::from_bytes(agent.platform.random_bytes()),
        receipt: wanted.receipt.clone(),
        trace: None,
    };
    move |client: Client| {
        let address = client.address();
        let (key, released) = client.open_session_with(&agent.identity, &agent.with_receipt(&request))?.1?;
        let (version, audits) = (released.version, vec![released.audit]);
        Ok(ReleasedKey { key, version, root: None, address, audits, warnings: Vec::new() })
    }
}

/// Returns the exchange with one node that forwards the request to the custodians.
pub(crate) fn quorum(agent: Agent, mut wanted: KeyRequest) -> impl Fn(Client) -> Result<ReleasedKey, ClientError> {
    let Agent { platform, identity, process, contacts, .. } = agent;
    if wanted.receipt.counter.is_none() && wanted.receipt.new_use().is_none() {
        // A request that is signed again gets another id, but uses an approval only once.
        wanted.receipt.boot = Some(HEXLOWER.encode(&platform.random_bytes::<16>()));
    }
    let question = CachedRequest::on(platform.clone(), SIGNED_LIFE);
    move |mut client: Client| {
        let question = question.get(|| {
            BlindReleaseRequest::of_process(&process, &wanted, &identity, platform.wall(), &mut platform.rng())
        });
        let address = client.address();
        let opened = question.ask(&mut client, wanted.root, || platform.wall());
        let accusations = match &opened {
            Ok(got) if got.warnings.is_empty() => {
                contacts.keep(client);
                Vec::new()
            }
            Ok(got) => accuse_custodians(client, &identity, wanted.tenant, &got.warnings),
            Err(QuorumError::Combine { warnings, .. } | QuorumError::Useless { warnings, .. }) => {
                accuse_custodians(client, &identity, wanted.tenant, warnings)
            }
            Err(_) => Vec::new(),
        };
        let QuorumKey { key, version, root, audits, warnings } = opened.map_err(|error| useless(address, error))?;
        let warnings = warnings.iter().map(ToString::to_string).chain(accusations).collect();
        Ok(ReleasedKey { key, version, root: Some(root), address, audits, warnings })
    }
}

/// Sends the node the signed proofs of invalid contributions by custodians, and returns the outcomes as warnings. This
/// delays the key by at most [`MAX_ACCUSATION_DELAY`], and not at all if there are no proofs.
pub(crate) fn accuse_custodians(
    mut client: Client,
    identity: &Identity,
    tenant: TenantId,
    warnings: &[Warning],
) -> Vec<String> {
    let proofs: Vec<_> = warnings.iter().filter_map(|warning| warning.proof.as_deref()).collect();
    if proofs.is_empty() {
        return Vec::new();
    }
    client.set_timeout(MAX_ACCUSATION_DELAY);
    let unheard = |error: ClientError| format!("the node did not accept the proof against a custodian: {error}");
    let mut session = match client.open_session(identity, tenant) {
        Ok(session) => session,
        Err(error) => return vec![unheard(error)],
    };
    let tell = |proof| match accuse(&mut session, proof) {
        Ok(accused) => {
            format!("custodian {} is publicly accused in {}", accused.custodian, accused.statement)
        }
        Err(error) => unheard(error),
    };
    proofs.into_iter().map(tell).collect()
}

fn useless(address: SocketAddr, error: QuorumError) -> ClientError {
    let passing = match error {
        // Keep the code of the node's error.
        QuorumError::Client(error) => return error,
        QuorumError::Combine { ref source, .. } => {
            matches!(source, CombineError::NotEnough { .. } | CombineError::MissingTerm { .. })
        }
        QuorumError::Useless { ref error, .. } => error.is_transient(),
        QuorumError::Other { .. }
        | QuorumError::Malformed { .. }
        | QuorumError::RootChanged { .. }
        | QuorumError::Capsule(_)
        | QuorumError::NotAKey { .. } => false,
    };
    ClientError::Useless { address, what: error.to_string(), passing }
}

#[cfg(test)]
mod tests;
