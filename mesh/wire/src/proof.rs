//! The proof with which a fleet's member shows that a request comes from the enrolled instance, and not from a snapshot (I9).
//!
//! The cloud signs evidence for a key that exists only in the memory of one process, and that key signs each request. A request names
//! the one-time key of its answer. So a node that has seen the evidence cannot use it, even together with the agent's key.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::body::EvidenceKind;
use crate::envelope::{Signable, Verified};
use crate::evidence::{Challenge, Piece};
use crate::ids::PrincipalId;
use crate::sign::{Identity, SIGNATURE_BYTES};
use crate::time::Millis;

/// The time for which an agent sends the same evidence. The tokens of AWS last five minutes.
pub const EVIDENCE_LIFE: Millis = Millis::seconds(240);

/// Returns the kind of evidence that covers a challenge and names an instance of this provider.
pub fn fresh_kind(provider: &str) -> Option<EvidenceKind> {
    match provider {
        "aws" => Some(EvidenceKind::OidcToken),
        "gcp" => Some(EvidenceKind::GcpIdentityToken),
        "azure" => Some(EvidenceKind::AzureAttestedDocument),
        _ => None,
    }
}

/// A member's promise to prove its instance with all later requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cbor(index_only)]
pub enum Promise {
    #[n(0)]
    ProvesInstance,
}

/// The custodians' demand on a member, in a tenant whose rules know the proof.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProofDuty {
    /// The member enrolled under earlier rules, and has not made its promise yet.
    Optional,
    Required,
}

/// The proof for one request. It takes the place of a confidential machine's quote, and then contains that.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct InstanceProof {
    /// The public half of the key in memory.
    #[n(0)]
    pub key: PrincipalId,
    /// The cloud's evidence for [`Challenge::of_instance`].
    #[n(1)]
    pub evidence: Piece,
    #[n(2)]
    #[cbor(with = "minicbor::bytes")]
    pub signature: [u8; SIGNATURE_BYTES],
    #[n(3)]
    pub quote: Option<Piece>,
}

impl InstanceProof {
    /// Returns the proof for a request with this challenge.
    pub fn sign(key: &Identity, evidence: Piece, request: &Challenge) -> Self {
        let signature = Verified::sign(ProvedRequest::new(key.principal(), request), key).signature();
        Self { key: key.principal(), evidence, signature, quote: None }
    }

    /// Returns true if the proof's key has signed the request with this challenge.
    pub fn is_for(&self, request: &Challenge) -> bool {
        Verified::from_parts(ProvedRequest::new(self.key, request), &self.signature).is_ok()
    }
}

/// The part of a member that gets evidence from its cloud.
pub trait Prover: std::fmt::Debug + Send + Sync + std::panic::RefUnwindSafe {
    /// Returns the proof for a request with this challenge, unless the cloud gives no evidence. The request is sent in any case,
    /// because the proof may be waived.
    fn prove(&self, request: &Challenge) -> Option<InstanceProof>;
}

/// The message that the key in memory signs.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct ProvedRequest {
    #[n(0)]
    key: PrincipalId,
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    request: [u8; 64],
}

impl ProvedRequest {
    fn new(key: PrincipalId, request: &Challenge) -> Self {
        Self { key, request: request.report_data() }
    }
}

impl Signable for ProvedRequest {
    const DOMAIN: &'static str = "keymesh proved request v1";
    const LIMIT: usize = 128;

    fn signer(&self) -> PrincipalId {
        self.key
    }
}
