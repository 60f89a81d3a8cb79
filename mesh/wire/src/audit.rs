//! Audit records. A node writes one before it releases a key (I7), and operators read them.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::codec;
use crate::ids::{BlobHash, KeyId, KeyringId, NodeId, PrincipalId, RequestId, StatementId, TenantId, VersionId};
use crate::reason::Reason;
use crate::time::WallTime;

/// The event that a record describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cbor(index_only)]
pub enum AuditKind {
    /// A lessee decided about the release of a key from a leased keyring.
    #[n(0)]
    Release,
    /// A custodian decided whether to send a partial for a blind release.
    #[n(1)]
    QuorumPartial,
    /// A custodian decided whether to send a partial for a lease.
    #[n(2)]
    LeasePartial,
    /// A custodian decided about an enrolment.
    #[n(3)]
    Enrolment,
    /// A lessee opened a lease.
    #[n(4)]
    LeaseOpened,
    /// The node started.
    #[n(5)]
    Start,
    /// A custodian helped another to restore its lost share.
    #[n(6)]
    ShareRepair,
    /// A custodian decided whether to help another to derive a seed for Tang keys.
    #[n(7)]
    TangSeed,
    /// A custodian counted an opening for which a machine uses approvals.
    #[n(8)]
    ApprovalUse,
    /// A node showed requests for keys to a visitor of a web console. `asker` is the visitor.
    #[n(9)]
    ConsoleQuery,
    /// A custodian decided about a version that a machine generated for its own key.
    #[n(10)]
    KeyVote,
    /// A custodian voted that `instance` inherits a key. `reason` names the previous owner.
    #[n(11)]
    Transfer,
}

/// The decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cbor(index_only)]
pub enum Outcome {
    #[n(0)]
    Allowed,
    #[n(1)]
    Refused,
}

/// An audit record. Its kind and the progress of the decision determine which fields are present.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct AuditRecord {
    #[n(0)]
    pub kind: AuditKind,
    #[n(1)]
    pub outcome: Outcome,
    /// The reason for a refusal, for operators only; the requester never sees it.
    #[n(2)]
    pub reason: Option<String>,
    /// The node's wall clock at the time of the decision.
    #[n(3)]
    pub time: WallTime,
    /// The node that decided.
    #[n(4)]
    pub node: NodeId,
    /// The id of the request, which is the same on all nodes that handled it.
    #[n(5)]
    pub request: RequestId,
    #[n(6)]
    pub tenant: Option<TenantId>,
    /// The requester: an agent, or a node that requests a lease.
    #[n(7)]
    pub asker: Option<PrincipalId>,
    /// The instance that the requester is bound to.
    #[n(8)]
    pub instance: Option<String>,
    /// The instance's zone.
    #[n(9)]
    pub zone: Option<String>,
    /// The instance's image.
    #[n(10)]
    pub image: Option<String>,
    /// The launcher of the instance.
    #[n(11)]
    pub launched_by: Option<String>,
    #[n(12)]
    pub keyring: Option<KeyringId>,
    /// The keyring's class: `leased` or `quorum`.
    #[n(13)]
    pub class: Option<String>,
    #[n(14)]
    pub key: Option<KeyId>,
    #[n(15)]
    pub version: Option<VersionId>,
    /// The policy statements that determined the decision.
    #[n(16)]
    pub policies: Vec<StatementId>,
    /// The approvers, if an approval was required.
    #[n(17)]
    pub approvers: Vec<PrincipalId>,
    /// The custodians that took part, as far as this node knows.
    #[n(18)]
    pub custodians: Vec<NodeId>,
    /// The trace id that the client sent.
    #[n(19)]
    pub trace: Option<String>,
    /// The agent's signed receipt, if it sent one; see [`crate::receipt`].
    #[n(20)]
    #[cbor(with = "minicbor::bytes")]
    #[serde(default, with = "crate::codec::base64_option", skip_serializing_if = "Option::is_none")]
    pub receipt: Option<Vec<u8>>,
    /// The approvals that were used.
    #[n(21)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approvals: Option<Vec<StatementId>>,
    /// The name of the registered client for which a gateway asked.
    #[n(22)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client: Option<String>,
    /// What the gateway asked for; see [`crate::gateway::GatewayTask::name`].
    #[n(23)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<String>,
    /// The number of ciphertexts or selectors in the gateway's request.
    #[n(24)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub items: Option<u32>,
    /// What the client's protocol says about the request. Nobody has verified it.
    #[n(25)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<String>,
    /// The opening for which `approvals` were counted or used.
    #[n(26)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opening: Option<CountedOpening>,
    /// The [code](Reason::code) of `reason`, possibly of a later version. Read it with [`AuditRecord::cause`]. Nodes store
    /// it only for tenants from level 5 on, because earlier nodes would keep no copy of the record.
    #[n(27)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<String>,
}

/// An opening of a key with approvals.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct CountedOpening {
    /// Identifies it. It stays the same when a machine repeats its request.
    #[n(0)]
    pub id: BlobHash,
    /// The numbers that a custodian gave it for each of the approvals, from 0. Empty if the key was released.
    #[n(1)]
    pub numbers: Vec<u32>,
}

impl AuditRecord {
    /// The maximum size of an encoded record, in bytes.
    pub const LIMIT: usize = 8 * 1024;

    /// Creates a record that contains only the fields that every record has.
    pub fn new(kind: AuditKind, outcome: Outcome, time: WallTime, node: NodeId, request: RequestId) -> Self {
        Self {
            kind,
            outcome,
            reason: None,
            time,
            node,
            request,
            tenant: None,
            asker: None,
            instance: None,
            zone: None,
            image: None,
            launched_by: None,
            keyring: None,
            class: None,
            key: None,
            version: None,
            policies: Vec::new(),
            approvers: Vec::new(),
            custodians: Vec::new(),
            trace: None,
            receipt: None,
            approvals: None,
            client: None,
            task: None,
            items: None,
            origin: None,
            opening: None,
            reason_code: None,
        }
    }

    /// Makes this the record of a refusal.
    pub fn refuse(&mut self, reason: Reason, text: impl Into<String>) {
        self.outcome = Outcome::Refused;
        self.reason = Some(text.into());
        self.reason_code = Some(reason.code().to_owned());
    }

    /// Returns the reason for a refusal, if this version knows it.
    pub fn cause(&self) -> Option<Reason> {
        let text = self.reason.as_deref().filter(|_| self.outcome == Outcome::Refused)?;
        Reason::recorded(self.reason_code.as_deref(), text)
    }

    /// Encodes the record for the log, in at most [`AuditRecord::LIMIT`] bytes. Texts and lists that do not fit are
    /// shortened, and the reason says so. A record must never be rejected because a policy's name is too long;
    /// otherwise the author of a policy could prevent a node from writing its log.
    pub fn to_payload(&self) -> Vec<u8> {
        let whole = codec::encode(self);
        if whole.len() <= Self::LIMIT {
            return whole;
        }
        let mut short = self.clone();
        short.reason =
            Some(format!("{} (record shortened)", self.reason.as_deref().map(shortened).unwrap_or_default()));
        for text in [&mut short.instance, &mut short.zone, &mut short.image, &mut short.launched_by, &mut short.trace] {
            *text = text.as_deref().map(shortened);
        }
        short.class = short.class.as_deref().map(shortened);
        for text in [&mut short.client, &mut short.task, &mut short.origin] {
            *text = text.as_deref().map(|text| text[..text.floor_char_boundary(MAX_CLIENT_TEXT)].to_owned());
        }
        short.policies.truncate(MAX_NAMED);
        short.approvers.truncate(MAX_NAMED);
        short.approvals.as_mut().into_iter().for_each(|approvals| approvals.truncate(MAX_NAMED));
        short.custodians.truncate(MAX_NAMED);
        codec::encode(&short)
    }
}

/// A record in JSON, with its code even if it is stored without one, or comes from a node of an earlier version.
pub(crate) mod with_code {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::AuditRecord;

    fn missing(record: &AuditRecord) -> Option<String> {
        Some(record.cause().filter(|_| record.reason_code.is_none())?.code().to_owned())
    }

    pub(crate) fn serialize<S: Serializer>(record: &AuditRecord, serializer: S) -> Result<S::Ok, S::Error> {
        match missing(record) {
            None => record.serialize(serializer),
            reason_code => AuditRecord { reason_code, ..record.clone() }.serialize(serializer),
        }
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<AuditRecord, D::Error> {
        let mut record = AuditRecord::deserialize(deserializer)?;
        record.reason_code = missing(&record).or(record.reason_code);
        Ok(record)
    }
}

/// The number of entries of each list that a shortened record keeps.
const MAX_NAMED: usize = 32;
/// The number of bytes of each text that a shortened record keeps.
const MAX_TEXT: usize = 512;
/// The same for the texts about a gateway's client.
const MAX_CLIENT_TEXT: usize = 64;

fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(MAX_TEXT)].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> AuditRecord {
        let (node, request) = (NodeId::from_bytes([1; 32]), RequestId::from_bytes([2; 16]));
        AuditRecord::new(AuditKind::Release, Outcome::Refused, WallTime(u64::MAX), node, request)
    }

    #[test]
    fn every_record_fits_the_log_and_can_be_read_again() {
        let plain = AuditRecord { reason: Some("no such key".to_owned()), ..record() };
        assert_eq!(codec::decode(&plain.to_payload(), AuditRecord::LIMIT), Ok(plain));
        let long = || Some("\u{e9}".repeat(20_000));
        let full = AuditRecord {
            reason: long(),
            instance: long(),
            zone: long(),
            image: long(),
            launched_by: long(),
            class: long(),
            trace: long(),
            client: long(),
            task: long(),
            items: Some(u32::MAX),
            origin: long(),
            reason_code: Some(Reason::ClientMachineRevoked.code().to_owned()),
            tenant: Some(TenantId::from_bytes([1; 32])),
            asker: Some(PrincipalId::from_bytes([1; 32])),
            keyring: Some(KeyringId::from_bytes([1; 32])),
            key: Some(KeyId::from_bytes([1; 32])),
            version: Some(VersionId::from_bytes([1; 16])),
            policies: vec![StatementId::from_bytes([1; 32]); 1000],
            approvers: vec![PrincipalId::from_bytes([1; 32]); 1000],
            custodians: vec![NodeId::from_bytes([1; 32]); 1000],
            ..record()
        };
        let read: AuditRecord = codec::decode(&full.to_payload(), AuditRecord::LIMIT).expect("fits and is read");
        assert!(read.reason.is_some_and(|reason| reason.ends_with("(record shortened)")));
        assert_eq!((read.key, read.custodians.len()), (full.key, MAX_NAMED));
    }
}
