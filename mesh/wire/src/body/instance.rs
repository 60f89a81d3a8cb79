//! Instances: the evidence of their identity, the votes that enrol them, and revocations.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{Scope, VoteTerm};
use crate::ids::{BlobHash, KeyringId, Nonce, PrincipalId};
use crate::open::open_list;
use crate::time::WallTime;

/// A trust anchor for one kind of evidence.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct EvidenceRoot {
    /// The kind of evidence that it signs.
    #[n(0)]
    pub kind: EvidenceKind,
    /// An X.509 certificate in DER, unless the kind has another format.
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    #[serde(with = "crate::codec::base64")]
    pub certificate: Vec<u8>,
}

open_list! {
    /// A kind of evidence.
    EvidenceKind, others "evidence";
    /// AWS EC2 instance identity documents.
    0 AwsInstanceIdentity "aws-instance-identity";
    /// Only the name of the machine in a launcher's ticket, without further evidence.
    1 JoinToken "join-token";
    /// Identity tokens of Google Compute Engine.
    2 GcpIdentityToken "gcp-identity-token";
    /// Attested documents of Azure's metadata service.
    3 AzureAttestedDocument "azure-attested-document";
    /// Attestation documents of AWS NitroTPM.
    4 AwsNitroTpm "aws-nitro-tpm";
    /// SPIFFE identities as signed tokens.
    5 SpiffeJwtSvid "spiffe-jwt-svid";
    /// Quotes of a TPM that the launch ticket identifies.
    6 TpmQuote "tpm-quote";
    /// Quotes of Intel TDX, whose processors encrypt a machine's memory.
    7 TdxQuote "tdx-quote";
    /// Reports of AMD SEV-SNP, whose processors encrypt a machine's memory.
    8 SnpReport "snp-report";
    /// Tokens of an OIDC issuer, which count only together with a rule.
    9 OidcToken "oidc-token";
}

impl EvidenceKind {
    /// Returns true if a processor signs this kind, to prove that it encrypts a machine's memory.
    pub fn is_confidential(self) -> bool {
        matches!(self, Self::TdxQuote | Self::SnpReport)
    }
}

/// The identity of an instance according to its evidence, e.g. `aws:123456789012:i-0abc`.
pub type InstanceName = String;

/// Facts about an instance, signed by an authorised party.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct InstanceFacts {
    /// The instance's identity.
    #[n(0)]
    pub instance: InstanceName,
    #[n(1)]
    pub provider: String,
    /// The account with the provider.
    #[n(2)]
    pub account: String,
    #[n(3)]
    pub region: String,
    /// The zone, as `provider/zone`.
    #[n(4)]
    pub zone: String,
    /// The image from which the instance was started.
    #[n(5)]
    pub image: String,
    /// The time at which the instance was started, according to the provider.
    #[n(6)]
    pub pending: WallTime,
    /// The launcher, according to the launch ticket.
    #[n(7)]
    pub launched_by: String,
    /// Additional facts from the evidence. Absent if the only evidence is an AWS identity document or a launch ticket.
    #[n(8)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub further: Option<FurtherFacts>,
}

impl InstanceFacts {
    /// Returns the kind of evidence by which the instance proved that its memory is encrypted, if it did.
    pub fn confidential_kind(&self) -> Option<EvidenceKind> {
        self.further.as_ref()?.attested_by.iter().copied().find(|kind| kind.is_confidential())
    }
}

/// Facts that only some kinds of evidence contain.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
pub struct FurtherFacts {
    /// The kinds of evidence that the instance presented, sorted.
    #[n(0)]
    pub attested_by: Vec<EvidenceKind>,
    /// Measurements of the boot process, such as `pcr7:…`, sorted.
    #[n(1)]
    pub measured: Vec<String>,
    /// The number of boots, if the evidence contains it.
    #[n(2)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub boot_count: Option<u64>,
    /// The SPIFFE id.
    #[n(3)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spiffe_id: Option<String>,
    /// The scope in which the launcher had its role when the instance enrolled. The instance gets no keys outside of
    /// it. Absent for the whole tenant.
    #[n(4)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub launcher_scope: Option<Scope>,
    /// The quorum keyring in which the instance may create its own keys, according to its fleet or ticket.
    #[n(5)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_keyring: Option<KeyringId>,
}

/// A custodian's vote on an enrolment.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct EnrolmentVote {
    /// The agent's key.
    #[n(0)]
    pub agent: PrincipalId,
    /// The facts that the custodian verified.
    #[n(1)]
    pub facts: InstanceFacts,
    /// The SHA-256 of the evidence.
    #[n(2)]
    pub evidence: BlobHash,
    /// The ticket's nonce, which this vote uses up.
    #[n(3)]
    pub ticket: Nonce,
    /// The launcher that signed the ticket.
    #[n(4)]
    pub launcher: PrincipalId,
    /// The times of a vote for a fleet's machine, whose `ticket` and `launcher` are all zeros. Other votes never end.
    #[n(5)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub term: Option<VoteTerm>,
}

/// The instance, agent key or fleet that a revocation blocks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Subject {
    /// An instance, whichever key it presents.
    #[n(0)]
    Instance(#[n(0)] InstanceName),
    /// An agent's key, whichever instance presents it.
    #[n(1)]
    Agent(#[n(0)] PrincipalId),
    /// All machines of the fleet with this name.
    #[n(2)]
    Fleet(#[n(0)] String),
}

/// The text by which commands find it.
impl std::fmt::Display for Subject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Instance(instance) => instance.fmt(f),
            Self::Agent(agent) => agent.fmt(f),
            Self::Fleet(fleet) => super::launcher_of_fleet(fleet).fmt(f),
        }
    }
}

/// A permanent revocation.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Revocation {
    #[n(0)]
    pub subject: Subject,
    /// The reason, for operators.
    #[n(1)]
    pub reason: String,
}

/// Agents whose instance another agent may take.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ReplacedAgents {
    #[n(0)]
    pub instance: InstanceName,
    #[n(1)]
    pub agents: Vec<PrincipalId>,
    /// The agent that takes their place at once; below level 7, only in a fleet. Without one, any agent with a ticket can, once they
    /// are revoked.
    #[n(2)]
    pub successor: Option<PrincipalId>,
}

impl ReplacedAgents {
    /// Returns the replacement of an agent by a named one.
    pub fn by(instance: &str, agent: PrincipalId, successor: PrincipalId) -> Self {
        Self { successor: Some(successor), ..Self::new(instance, [agent]) }
    }

    pub fn new(instance: &str, agents: impl IntoIterator<Item = PrincipalId>) -> Self {
        Self { instance: instance.to_owned(), agents: agents.into_iter().collect(), successor: None }
    }
}
