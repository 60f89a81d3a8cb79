//! The messages with which the machines of fleets report that they run, mark their disks, and ask for the keys of others' disks.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::body::{InstanceFacts, Owner, SignedMark, TenureId};
use crate::codec::{base64, base64_option};
use crate::envelope::{Signable, Verified};
use crate::ids::{BlobHash, KeyId, PrincipalId, RequestId, TenantId};
use crate::sign::{Identity, SIGNATURE_BYTES};
use crate::suite::Suite;
use crate::time::{Millis, WallTime};

/// The path for a [`SendReport`].
pub const PATH: &str = "/v1/disks";
/// The maximum number of secrets that a disk has, and so of proofs in a claim.
pub const MAX_SECRETS: usize = 4;
/// The maximum number of keys in a [`Content::Presence`].
pub const MAX_KEYS: usize = 64;
/// The interval at which a successor repeats its claim.
pub const CLAIM_INTERVAL: Millis = Millis::seconds(30);
/// The maximum interval between two reports of a running machine.
const LONGEST_INTERVAL: Millis = Millis::seconds(120);

/// A message of an agent. It is signed, so that any node can forward it to the custodians.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DiskReport {
    #[n(0)]
    pub suite: Suite,
    #[n(1)]
    pub tenant: TenantId,
    #[n(2)]
    pub request: RequestId,
    #[n(3)]
    pub agent: PrincipalId,
    /// The time at which the agent signed the report.
    #[n(4)]
    pub issued: WallTime,
    #[n(5)]
    pub content: Content,
}

impl Signable for DiskReport {
    const DOMAIN: &'static str = "keymesh disk report v1";
    const LIMIT: usize = 512 + MAX_KEYS * 34;

    fn signer(&self) -> PrincipalId {
        self.agent
    }
}

impl DiskReport {
    pub fn sign(
        tenant: TenantId,
        request: RequestId,
        issued: WallTime,
        content: Content,
        agent: &Identity,
    ) -> Verified<Self> {
        Verified::sign(Self { suite: Suite::V1, tenant, request, agent: agent.principal(), issued, content }, agent)
    }

    /// Returns the claim that the report is.
    pub fn claim(&self) -> Option<&DiskClaim> {
        match &self.content {
            Content::Claim(claim) => Some(claim),
            Content::Presence(_) | Content::Mark(_) => None,
        }
    }

    /// Returns true if the report is a claim that this secret has signed, for this agent and time.
    pub fn proves(&self, secret: PrincipalId) -> bool {
        let Some(claim) = self.claim() else { return false };
        let signed = Possession { tenant: self.tenant, key: claim.key, agent: self.agent, issued: self.issued, secret };
        let proof = claim.proofs.iter().find(|proof| proof.secret == secret);
        proof.is_some_and(|proof| Verified::from_parts(signed, &proof.signature).is_ok())
    }
}

/// The subject of a report.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Content {
    /// The machine runs, and asks for its marks of these keys.
    #[n(0)]
    Presence(#[n(0)] Vec<KeyId>),
    #[n(1)]
    Mark(#[n(0)] Box<SignedMark>),
    #[n(2)]
    Claim(#[n(0)] DiskClaim),
}

/// A machine's notice that it refuses to format a declared disk, or no longer does. Machines outside of fleets send it, too.
///
/// It travels as a [`Content::Presence`] of two ids that no key has. So it is signed, and needs no further message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FormatNotice {
    /// The hash of the disk's name on the machine.
    pub disk: BlobHash,
    pub is_refused: bool,
}

impl FormatNotice {
    const REFUSED: KeyId = KeyId::from_bytes(*b"keymesh format notice v1 refused");
    const SETTLED: KeyId = KeyId::from_bytes(*b"keymesh format notice v1 settled");

    pub fn refused(disk: &str) -> Self {
        Self { disk: BlobHash::of(disk.as_bytes()), is_refused: true }
    }

    pub fn settled(disk: &str) -> Self {
        Self { is_refused: false, ..Self::refused(disk) }
    }

    /// Returns the ids for the presence.
    pub fn ids(&self) -> [KeyId; 2] {
        [if self.is_refused { Self::REFUSED } else { Self::SETTLED }, KeyId::from_bytes(*self.disk.as_bytes())]
    }

    /// Returns the notice that a report is.
    pub fn of(report: &DiskReport) -> Option<Self> {
        let Content::Presence(ids) = &report.content else { return None };
        let [kind, disk] = ids[..] else { return None };
        let notice = Self { disk: BlobHash::from_bytes(*disk.as_bytes()), is_refused: kind == Self::REFUSED };
        (notice.is_refused || kind == Self::SETTLED).then_some(notice)
    }
}

/// Asks for the key of a disk that the machine has.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DiskClaim {
    #[n(0)]
    pub key: KeyId,
    #[n(1)]
    pub wish: Wish,
    /// A signature of each secret on the disk.
    #[n(2)]
    proofs: Vec<Proof>,
}

impl DiskClaim {
    /// Returns the claim for a report that `agent` signs at `issued`.
    pub fn new(
        (tenant, key): (TenantId, KeyId),
        wish: Wish,
        (agent, issued): (PrincipalId, WallTime),
        secrets: &[Identity],
    ) -> Self {
        let prove = |identity: &Identity| {
            let secret = identity.principal();
            Proof {
                secret,
                signature: Verified::sign(Possession { tenant, key, agent, issued, secret }, identity).signature(),
            }
        };
        Self { key, wish, proofs: secrets.iter().take(MAX_SECRETS).map(prove).collect() }
    }
}

/// A machine's purpose with another one's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cbor(index_only)]
pub enum Wish {
    /// It wants to own the key.
    #[n(0)]
    Own,
    /// It wants to open a copy for a limited time, and never inherits the key.
    #[n(1)]
    Borrow,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct Proof {
    #[n(0)]
    secret: PrincipalId,
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    signature: [u8; SIGNATURE_BYTES],
}

/// The message that a disk's secret signs. It names the agent, so that a node cannot use a proof for another member.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct Possession {
    #[n(0)]
    tenant: TenantId,
    #[n(1)]
    key: KeyId,
    #[n(2)]
    agent: PrincipalId,
    #[n(3)]
    issued: WallTime,
    #[n(4)]
    secret: PrincipalId,
}

impl Signable for Possession {
    const DOMAIN: &'static str = "keymesh disk possession v1";
    const LIMIT: usize = 256;

    fn signer(&self) -> PrincipalId {
        self.secret
    }
}

/// The body of `POST /v1/disks`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SendReport {
    /// The envelope of a [`DiskReport`].
    #[serde(with = "base64")]
    pub report: Vec<u8>,
    /// The member's [`crate::proof::InstanceProof`], which only a mark needs.
    #[serde(default, with = "base64_option", skip_serializing_if = "Option::is_none")]
    pub quote: Option<Vec<u8>>,
}

impl From<&Verified<DiskReport>> for SendReport {
    fn from(report: &Verified<DiskReport>) -> Self {
        Self { report: report.bytes().to_vec(), quote: None }
    }
}

/// A node's answer to a report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskAnswer {
    /// The silence after which members of the machine's fleet inherit keys, if it has that rule.
    #[serde(rename = "inherits_after_ms")]
    pub inherits_after: Option<Millis>,
    /// The keys of a presence whose disks the machine may mark.
    pub marks: BTreeMap<KeyId, MarkStatus>,
    /// Absent unless the report is a claim that needs a decision.
    pub waits_for: Option<Awaited>,
}

impl DiskAnswer {
    /// Returns the time until the machine's next report. The period of a rule has room for at least ten.
    pub fn interval(&self) -> Millis {
        self.inherits_after
            .map_or(LONGEST_INTERVAL, |after| Millis(after.0 / 10))
            .clamp(CLAIM_INTERVAL, LONGEST_INTERVAL)
    }
}

/// The decision for which a claim waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Awaited {
    /// Only admins can decide.
    Admins,
    /// The fleet's rule applies once the owner has been silent for long enough.
    Silence,
    /// The key was about to be destroyed for lack of use.
    Destruction,
}

/// An owner's mark in the present tenure of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkStatus {
    pub tenure: TenureId,
    /// The time of its latest mark; zero if it has none, or only that of its predecessor.
    pub time: WallTime,
    pub secret: Option<PrincipalId>,
    /// True if a block has that mark.
    pub is_final: bool,
}

impl MarkStatus {
    pub fn new(tenure: TenureId, time: WallTime, secret: Option<PrincipalId>, is_final: bool) -> Self {
        Self { tenure, time, secret, is_final }
    }
}

/// The response to `GET /v1/documents/{document}/disks`: the machines that wait at one node for a decision about a disk.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct DiskRequests {
    pub claims: Vec<SeenClaim>,
    /// New agents that have shown the evidence of enrolled machines.
    pub applicants: Vec<SeenApplicant>,
    /// The node's news of the owners that these requests concern, by agent.
    pub owners: BTreeMap<PrincipalId, Sighting>,
    /// Keys whose destruction for lack of use has stopped.
    pub needed: Vec<KeyId>,
    /// The keys that the machine in a [`PredecessorQuery`] has lost by the fleet's rule, with their present owners.
    pub successors: BTreeMap<KeyId, Owner>,
    /// Keys that are about to be erased, each with the last instance that asked for it.
    #[serde(default)]
    pub doomed: BTreeMap<KeyId, String>,
    /// True if the key in a [`PredecessorQuery`] has ever been lent.
    #[serde(default)]
    pub was_lent: bool,
    /// The instances that refuse to format a declared disk.
    #[serde(default)]
    pub unformatted: BTreeSet<String>,
}

impl DiskRequests {
    /// Returns true if nothing belongs in the inbox.
    pub fn is_empty(&self) -> bool {
        self.claims.is_empty() && self.applicants.is_empty() && self.needed.is_empty() && self.doomed.is_empty()
    }
}

/// The query of that request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PredecessorQuery {
    /// The instance whose successors the response lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<String>,
    /// The key for [`DiskRequests::was_lent`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<KeyId>,
}

/// An agent's last claim of one key. Readers verify it themselves.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SeenClaim {
    /// The envelope of a [`DiskReport`].
    #[serde(with = "base64")]
    pub report: Vec<u8>,
    /// The time of the first claim.
    pub since: WallTime,
    /// True if the owner still had the disk after this agent had proved it.
    #[serde(default)]
    pub is_copy: bool,
    /// The time until the node votes for it by the fleet's rule, if the owner stays silent.
    #[serde(default, rename = "inherits_in_ms")]
    pub inherits_in: Option<Millis>,
}

impl SeenClaim {
    pub fn new(report: &Verified<DiskReport>, since: WallTime) -> Self {
        Self { report: report.bytes().to_vec(), since, is_copy: false, inherits_in: None }
    }
}

/// A new agent on an enrolled machine.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SeenApplicant {
    pub agent: PrincipalId,
    /// The facts in its evidence.
    pub facts: InstanceFacts,
    /// The times of its first and last request.
    pub since: WallTime,
    pub last: WallTime,
}

impl SeenApplicant {
    pub fn new(agent: PrincipalId, facts: InstanceFacts, now: WallTime) -> Self {
        Self { agent, facts, since: now, last: now }
    }
}

/// A node's news of a machine since the node started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting {
    pub last_seen: Option<WallTime>,
    /// The time for which the node has listened without any news.
    #[serde(rename = "silent_for_ms")]
    pub silent_for: Millis,
}

impl Sighting {
    /// The silence after which a machine no longer counts as running.
    pub const SILENCE: Millis = Millis::seconds(5 * 60);

    pub fn new(last_seen: Option<WallTime>, silent_for: Millis) -> Self {
        Self { last_seen, silent_for }
    }

    pub fn is_silent(&self) -> bool {
        self.silent_for >= Self::SILENCE
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret::Secret32;

    fn identity(byte: u8) -> Identity {
        Identity::from_seed(Secret32::from_array(&mut [byte; 32]))
    }

    #[test]
    fn a_proof_is_valid_only_for_its_agent_key_tenant_and_time() {
        let (tenant, key, agent) = (TenantId::from_bytes([1; 32]), KeyId::from_bytes([2; 32]), identity(3));
        let claim =
            DiskClaim::new((tenant, key), Wish::Own, (agent.principal(), WallTime(9)), &[identity(4), identity(5)]);
        let content = Content::Claim(claim.clone());
        let report =
            DiskReport::sign(tenant, RequestId::from_bytes([6; 16]), WallTime(9), content, &agent).into_payload();
        assert_eq!([4, 5, 6].map(|byte| report.proves(identity(byte).principal())), [true, true, false]);
        let of_other_key = Content::Claim(DiskClaim { key: KeyId::from_bytes([7; 32]), ..claim });
        for reused in [
            DiskReport { agent: identity(7).principal(), ..report.clone() },
            DiskReport { tenant: TenantId::from_bytes([7; 32]), ..report.clone() },
            DiskReport { issued: WallTime(10), ..report.clone() },
            DiskReport { content: of_other_key, ..report },
        ] {
            assert!(!reused.proves(identity(4).principal()), "{reused:?}");
        }
    }

    #[test]
    fn the_largest_presence_can_be_read() {
        let content = Content::Presence(vec![KeyId::from_bytes([2; 32]); MAX_KEYS]);
        let (tenant, request) = (TenantId::from_bytes([1; 32]), RequestId::from_bytes([6; 16]));
        let report = DiskReport::sign(tenant, request, WallTime(u64::MAX), content, &identity(3));
        assert!(Verified::<DiskReport>::from_bytes(report.bytes()).is_ok());
    }
}
