//! Parts of a tenant's state, which a node returns to principals that may read the document.
//!
//! They serve clients that need one key or one page of a list, which would otherwise have to fetch and fold all
//! statements. A [`TenantOverview`] contains everything that does not grow with the number of keys and machines; keys
//! and machines come in pages of entries. Nodes do not sign entries. A client that relies on one compares the responses
//! of several nodes, and chooses them by the signed statements of a [`CustodyProof`].
//!
//! | path below `/v1/documents/{document}` | request | response |
//! |---|---|---|
//! | `/frame` | | [`TenantOverview`] |
//! | `/custody` | | [`CustodyProof`] |
//! | `/keys` | [`KeyQuery`] | [`Page`] of [`KeyEntry`] |
//! | `/clients` | | [`Clients`], also available to the clients' gateways |
//! | `/usage` | | [`Usage`] |
//! | `/instances` | [`InstanceQuery`] | [`Page`] of [`InstanceEntry`] |
//! | `/revocations` | [`RevocationQuery`] | [`Page`] of [`RevocationEntry`] |
//! | `/approvals` | | [`PendingApprovals`], also available to approvers |
//! | `/parents` | | [`Parents`] |
//! | `/statements` | [`StatementQuery`] | [`StatementPage`]: the whole document, also that of the mesh |
//! | `/statements/{statement}` | | [`StatementProgress`], also in the mesh's document |
//! | `/blobs` | [`CiphertextQuery`] | [`CiphertextPage`]: all ciphertexts |

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::body::{
    CommitteeSpec, CustodyClass, EvidenceKind, Generation, GenerationRef, HardwareTerm, InstanceFacts, Issuer,
    KeyState, MaxAge, NewClient, Owner, Person, Placement, Quota, Role, Scope, Subject, Verdict, WrappedVersion,
};
use crate::codec::{base64, base64_list, base64_option};
use crate::gateway::LoginTerms;
use crate::ids::{BlobHash, KeyId, KeyringId, MeshId, NamespaceId, NodeId, PrincipalId, RootId, StatementId, TenantId};
use crate::masks::Masks;
use crate::receipt::DetectedFork;
use crate::suite::Level;
use crate::time::WallTime;

/// The maximum number of entries in a page, and the default.
pub const PAGE_ENTRIES: usize = 1000;

/// All parts of a tenant's state whose size does not grow with its keys and machines.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TenantOverview {
    pub tenant: TenantId,
    pub mesh: MeshId,
    pub name: String,
    /// The number of admins that a guarded change needs.
    pub endorsements: u8,
    pub admins: Vec<AdminEntry>,
    /// The nodes that store the tenant's data.
    pub nodes: Vec<Placement>,
    pub roots: Vec<RootEntry>,
    pub namespaces: Vec<NamespaceEntry>,
    pub keyrings: Vec<KeyringEntry>,
    /// The roles that principals have.
    pub grants: Vec<GrantEntry>,
    /// The policies in force.
    pub policies: Vec<PolicyEntry>,
    /// The maximum numbers of keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quotas: Vec<Quota>,
    /// The emergency stops of key releases.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub halts: Vec<HaltEntry>,
    /// The maximum ages of keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub max_ages: Vec<MaxAge>,
    /// The certificates that the tenant trusts to sign evidence.
    pub evidence: Vec<EvidenceEntry>,
    /// Proposals that need more endorsements.
    pub pending: Vec<ProposalEntry>,
    /// True if changes that extend rights take effect only after the custodians have made them final.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_final: bool,
    /// The level whose rules apply to the tenant, once a block has raised it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    /// The protection against later quantum computers, if the tenant uses it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub masks: Option<Masks>,
    /// The rights that were revoked and not given again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub revoked: BTreeSet<RevokedRight>,
    /// True if its admins have retired it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_retired: bool,
}

/// A role or a client's certificate that was revoked, and that no later statement gave again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RevokedRight {
    /// The person's id, or the hash of the certificate's key.
    pub holder: BlobHash,
    /// Absent for a removed admin and for a certificate.
    pub role: Option<Role>,
    pub scope: Scope,
    /// The author of the revocation.
    pub by: PrincipalId,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AdminEntry {
    pub person: Person,
    /// True if the admin is currently suspended.
    pub suspended: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RootEntry {
    pub root: RootId,
    /// True if the root is in use.
    pub live: bool,
    /// The committees, all of which are required.
    pub committees: Vec<CommitteeEntry>,
    /// The hardware terms, all of which are required, too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hardware: Vec<HardwareTerm>,
    /// The root that protects its keyrings instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_by: Option<RootId>,
    /// True if its custodians erase their shares as soon as no key needs them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub retired: bool,
    /// The custodians that have the seats for Tang keys, in order. Empty if the root can have no Tang keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub seats: Vec<Option<NodeId>>,
    /// The number of seats that use a Tang key together. A reshare changes neither this nor the number of seats.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seat_threshold: Option<u8>,
}

/// The current state of a root's committee.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CommitteeEntry {
    /// The custodians and the threshold.
    pub spec: CommitteeSpec,
    /// The epoch of the sharing.
    pub epoch: u32,
    /// The public key package; empty if there is none yet.
    #[serde(with = "base64")]
    pub public: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NamespaceEntry {
    pub namespace: NamespaceId,
    /// The parent namespace; absent at the top level.
    pub parent: Option<NamespaceId>,
    /// One name, or several if it was renamed on both sides of a partition.
    pub names: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeyringEntry {
    pub keyring: KeyringId,
    pub namespace: NamespaceId,
    /// One name, or several if it was renamed on both sides of a partition.
    pub names: BTreeSet<String>,
    /// The root that protects the keyring.
    pub root: RootId,
    /// The root that it was created under, if another one replaced that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_root: Option<RootId>,
    pub class: CustodyClass,
    pub creator: PrincipalId,
    /// The generations; empty for a quorum keyring.
    pub generations: Vec<GenerationEntry>,
    /// The time after which none of its keys is released.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<WallTime>,
}

/// A generation of a leased keyring.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GenerationEntry {
    pub id: GenerationRef,
    /// The public half and the capsule.
    pub generation: Generation,
    pub creator: PrincipalId,
    /// Lessees that have confirmed that they opened the generation.
    pub lessees: BTreeSet<NodeId>,
    /// Lessees that reported a false public half.
    pub accusers: BTreeSet<NodeId>,
    /// The accusers that may currently lease the keyring.
    pub accused_by: BTreeSet<NodeId>,
    /// Principals that could read the generation and have since been expelled.
    pub expelled: BTreeSet<PrincipalId>,
    /// The generations among the ancestors of the statement that opened this one.
    pub after: BTreeSet<GenerationRef>,
    /// The root that the capsule is sealed to, if that is not the keyring's present one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub root: Option<RootId>,
    /// True if a lessee copied it from another generation with the same secret half.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_copy: bool,
}

/// A role of a principal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GrantEntry {
    pub principal: PrincipalId,
    pub role: Role,
    pub scope: Scope,
    /// The principal's name in policies.
    pub name: String,
    /// The end of the role, measured by the times of blocks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<WallTime>,
    /// The person whom the admins chose, if the role was delegated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sponsor: Option<PrincipalId>,
}

/// A policy in force. If a scope has several, all must permit a request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PolicyEntry {
    pub scope: Scope,
    /// The statement that set the policy.
    pub statement: StatementId,
    /// The policy in the Cedar language.
    pub text: String,
}

/// An emergency stop of all key releases in a scope.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HaltEntry {
    pub scope: Scope,
    /// The statement that determines how long it lasts.
    pub statement: StatementId,
    pub reason: String,
    /// The admins who halted the scope together, or the one who did it last.
    pub by: BTreeSet<PrincipalId>,
    pub since: WallTime,
    /// The end, if only one admin halted the scope.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<WallTime>,
    /// Custodians that have stored it durably.
    pub witnesses: BTreeSet<NodeId>,
}

/// A certificate that the tenant trusts to sign evidence.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EvidenceEntry {
    /// The certificate's SHA-256.
    pub hash: BlobHash,
    #[serde(serialize_with = "for_released_gateways")]
    pub kind: EvidenceKind,
    #[serde(with = "base64")]
    pub der: Vec<u8>,
    /// True if only a `certificate-renewer` vouches for it, so that fleets ignore it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unendorsed: bool,
}

/// Writes the kind of issuers as `evidence-9`. Gateways see these entries, and released ones refuse an overview with a name that
/// they do not know.
fn for_released_gateways<S: serde::Serializer>(kind: &EvidenceKind, to: S) -> Result<S::Ok, S::Error> {
    let shown = if *kind == EvidenceKind::OidcToken { EvidenceKind::Other(kind.number()) } else { *kind };
    shown.serialize(to)
}

/// A proposal that needs more endorsements.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProposalEntry {
    pub statement: StatementId,
    /// The kind of the proposal, as returned by [`Body::kind`](crate::body::Body::kind).
    pub kind: String,
    /// The principals that have endorsed the proposal, starting with the proposer.
    pub persons: Vec<PrincipalId>,
    /// The number of endorsements that the proposal needs.
    pub required: usize,
}

/// Signed statements that prove which custodians hold a tenant's roots. They are the genesis, whose hash is the
/// tenant's id, and the statements about admins and roots that the admins endorsed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct CustodyProof {
    /// Envelopes, parents before children.
    #[serde(with = "base64_list")]
    pub statements: Vec<Vec<u8>>,
}

/// A page of entries, ordered by id.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Page<E, I> {
    /// The entries. A node processes a limited number per response, so a page can be shorter than requested, or empty,
    /// although more entries follow.
    pub entries: Vec<E>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<I>,
}

impl<E, I: Ord> Page<E, I> {
    /// Returns false if the page does not advance beyond the id that was requested, so that reading on would never end.
    pub fn advances(&self, after: Option<&I>) -> bool {
        self.next.is_none() || self.next.as_ref() > after
    }
}

/// An entry of a page.
pub trait Entry: Clone + PartialEq {
    /// The type of the id that identifies an entry.
    type Id: Clone + Ord;

    /// Returns the entry's id.
    fn id(&self) -> &Self::Id;
}

/// Selects keys. A key must match every field that is set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyQuery {
    pub keyring: Option<KeyringId>,
    /// Selects keys with exactly this name; requires `keyring`.
    pub name: Option<String>,
    /// Selects keys whose ids start with this text: `key_` and at least eight digits.
    pub id: Option<String>,
    /// Selects keys with higher ids than this one, which need not exist.
    pub after: Option<KeyId>,
    /// The maximum number of entries, 1 to [`PAGE_ENTRIES`].
    pub limit: Option<usize>,
    /// True to include the keys' encrypted attributes, and to show only what the node has the ciphertexts of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attributes: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeyEntry {
    pub key: KeyId,
    pub keyring: KeyringId,
    /// One name, or several if it was renamed on both sides of a partition.
    pub names: BTreeSet<String>,
    pub state: KeyState,
    /// The time at which the ciphertexts will be erased, if the key is being destroyed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erase_after: Option<WallTime>,
    /// True if a block has made that erasure final. Below level 7, only the time decides.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub erasure_is_final: bool,
    /// The time after which the key is not released. Its keyring can expire earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<WallTime>,
    /// The nodes that confirmed that they erased the ciphertexts, with the times of their confirmations.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub erased_by: BTreeMap<NodeId, WallTime>,
    /// The machine that owns the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Box<Owner>>,
    /// The versions, ordered by their signed times, oldest first.
    pub versions: Vec<VersionEntry>,
    /// The newest encrypted attributes that gateways stored and the node has, if the query asks for them.
    #[serde(default, with = "base64_option", skip_serializing_if = "Option::is_none")]
    pub attributes: Option<Vec<u8>>,
    /// The number of versions that are left out because the node lacks their ciphertexts, if the query asks for attributes.
    #[serde(default, skip_serializing_if = "is_none_counted")]
    pub missing_versions: usize,
    /// True if the key's attributes were replaced at least once and the node has none of them, if the query asks for them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub missing_attributes: bool,
}

impl Entry for KeyEntry {
    type Id = KeyId;

    fn id(&self) -> &KeyId {
        &self.key
    }
}

/// A version of a key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct VersionEntry {
    /// The ciphertext and the generation that it is sealed to.
    pub wrapped: WrappedVersion,
    /// The time of creation, according to the author.
    pub time: WallTime,
    /// The progress of its end, if admins have decided on that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ending: Option<crate::body::Ending>,
    /// The height of the statement that created the version. It decides between versions with the latest possible time.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub height: u64,
    /// True if the version's author has lost the right to create it. Such a version is never used as the newest.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub late: bool,
    /// The person or program that created it. Absent for gateways, and for callers that see only a part of the tenant.
    #[serde(default, skip_serializing_if = "ShownAuthor::is_absent")]
    pub author: ShownAuthor,
}

/// The author of a version, for display. Nodes of earlier versions do not show it, so nodes contradict each other only if
/// they show different ones.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ShownAuthor(pub Option<PrincipalId>);

impl ShownAuthor {
    fn is_absent(&self) -> bool {
        self.0.is_none()
    }
}

impl PartialEq for ShownAuthor {
    fn eq(&self, other: &Self) -> bool {
        self.0.zip(other.0).is_none_or(|(one, other)| one == other)
    }
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn is_none_counted(number: &usize) -> bool {
    *number == 0
}

/// The number of keys in each keyring. Counting many keys takes time, so this is not part of the [`TenantOverview`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Usage {
    /// Keyrings with at least one key.
    pub keyrings: Vec<KeyringUsage>,
}

/// The number of keys in one keyring.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeyringUsage {
    pub keyring: KeyringId,
    /// The number of keys in any state.
    pub keys: usize,
    /// The number of active and suspended keys, by the generation that their newest version is sealed to.
    pub sealed: Vec<SealedCount>,
    /// The number of other such keys, whose newest version was created by a person who may no longer do that.
    #[serde(default, skip_serializing_if = "is_none_counted")]
    pub by_former: usize,
}

/// The number of keys whose newest version is sealed to one generation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SealedCount {
    pub generation: GenerationRef,
    pub keys: usize,
}

/// The registered clients of gateways, ordered by keyring and name.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Clients {
    pub clients: Vec<ClientEntry>,
    /// The trusted issuers that their rules name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub issuers: Vec<Issuer>,
}

/// A registered client of gateways.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClientEntry {
    /// The registration. It can have ended.
    pub client: NewClient,
    /// The statement that registered the client.
    pub statement: StatementId,
    /// The revoked machines, by their names in Tang's URLs.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub revoked_machines: BTreeSet<String>,
    /// Set if the client logs in with an issuer's tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<LoginEntry>,
}

/// What gateways need for the logins of a client, in addition to its rule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct LoginEntry {
    /// The client's full path.
    pub role: String,
    #[serde(flatten)]
    pub terms: LoginTerms,
}

/// Selects instances. An instance must match every field that is set.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InstanceQuery {
    /// Selects instances whose id, or the last part of it, is this text, ignoring case.
    pub named: Option<String>,
    /// Selects instances whose id, or the last part of it, is similar to this text.
    pub like: Option<String>,
    /// Selects instances that were claimed by an agent whose id starts with this text: `who_` and at least eight
    /// digits.
    pub agent: Option<String>,
    /// Selects instances with higher ids than this one, which need not exist.
    pub after: Option<String>,
    /// The maximum number of entries, 1 to [`PAGE_ENTRIES`].
    pub limit: Option<usize>,
}

/// An instance that has tried to enrol.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct InstanceEntry {
    pub instance: String,
    /// True if the instance is bound to an agent's key for the keys of at least one root.
    pub bound: bool,
    /// The agents' claims to run on this instance.
    pub claims: Vec<ClaimEntry>,
}

impl InstanceEntry {
    /// Returns true if it was a member of a fleet, and has not renewed that by `now`.
    pub fn has_ended(&self, now: WallTime) -> bool {
        let mut bound = self.claims.iter().filter(|claim| !claim.roots.is_empty());
        self.bound && bound.all(|claim| claim.until.is_some_and(|until| until <= now))
    }
}

impl Entry for InstanceEntry {
    type Id = String;

    fn id(&self) -> &String {
        &self.instance
    }
}

/// An agent's claim to run on an instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClaimEntry {
    /// The agent's key.
    pub agent: PrincipalId,
    /// The facts that custodians verified.
    pub facts: InstanceFacts,
    /// The custodians that voted for the claim.
    pub votes: BTreeSet<NodeId>,
    /// The live roots whose keys the claim is valid for.
    pub roots: BTreeSet<RootId>,
    /// The status of a revocation of the instance or agent, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub denial: Option<DenialStatus>,
    /// Conflicting receipts of the agent's key that no admin has decided about.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forks: Vec<DetectedFork>,
    /// The end of its membership in a fleet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<WallTime>,
}

/// The status of a denial.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DenialStatus {
    /// Too few custodians have stored it.
    Pending,
    /// Enough custodians have stored it.
    Effective,
}

/// Selects revocations.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RevocationQuery {
    /// Selects revocations with higher ids than this one, which need not exist.
    pub after: Option<StatementId>,
    /// The maximum number of entries, 1 to [`PAGE_ENTRIES`].
    pub limit: Option<usize>,
}

/// A revocation of an instance or an agent's key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RevocationEntry {
    pub statement: StatementId,
    /// The revoked instance or agent key.
    pub subject: Subject,
    pub reason: String,
    pub author: PrincipalId,
    /// The time of the revocation, according to the author.
    pub time: WallTime,
    /// Custodians that have stored it durably.
    pub witnesses: BTreeSet<NodeId>,
    /// Custodians that have not, in the committee that is closest to a quorum.
    pub missing: BTreeSet<NodeId>,
    /// The time since which enough custodians have stored it, according to their signed times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effective_since: Option<WallTime>,
    /// True if the instance or agent has ever tried to enrol.
    pub enrolled: bool,
}

impl Entry for RevocationEntry {
    type Id = StatementId;

    fn id(&self) -> &StatementId {
        &self.statement
    }
}

/// Releases that need approval, as requested from one node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct PendingApprovals {
    /// Releases that agents requested in the last ten minutes.
    pub waiting: Vec<AwaitedEntry>,
    /// The latest decisions of approvers, newest first, including those that have ended.
    #[serde(default)]
    pub decisions: Vec<DecisionEntry>,
    /// Keys that machines got with approvals in the last ten minutes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub received: Vec<ReceivedEntry>,
}

/// A key that a machine got with approvals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceivedEntry {
    /// The agent's key.
    pub agent: PrincipalId,
    /// The data key.
    pub key: KeyId,
    pub time: WallTime,
}

/// An approver's decision about a release.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DecisionEntry {
    pub statement: StatementId,
    pub approver: PrincipalId,
    /// The agent's key.
    pub agent: PrincipalId,
    /// The instance that the agent's key is bound to.
    pub instance: Option<String>,
    /// The data key.
    pub key: KeyId,
    pub verdict: Verdict,
    /// When the approver signed it, by their clock.
    pub time: WallTime,
    /// The end of the decision's validity.
    pub until: WallTime,
    /// The number of openings that it permits, if limited.
    pub uses: Option<u32>,
    /// The number of openings that this node has counted, if limited.
    pub used: Option<u32>,
    /// True if the same approver has decided again since.
    pub replaced: bool,
    /// True if the decision counts: it has not ended, and the approver still has the role. Only the list of approvals has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub in_effect: Option<bool>,
    /// The only request that it permits, identified by the hash of the agent's receipt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<BlobHash>,
}

/// A release that needs approval.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AwaitedEntry {
    /// The agent's key.
    pub agent: PrincipalId,
    /// The data key.
    pub key: KeyId,
    /// The facts about the machine that custodians verified.
    pub facts: InstanceFacts,
    /// The number of valid approvals.
    pub approvals: usize,
    /// The number of approvals needed.
    #[serde(default)]
    pub required: Option<usize>,
    /// The time of the agent's first request.
    pub since: WallTime,
    /// The time of its last request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<WallTime>,
    /// Names of [`Anomaly`] values that an approver should know. Nodes of later versions may send unknown names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unusual: Vec<String>,
    /// The hash of the agent's receipt, by which an approval can name this request. Absent if the agent sent no receipt,
    /// or does not wait: its next request will have another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receipt: Option<BlobHash>,
}

impl AwaitedEntry {
    /// Adds what another node says about the same machine and key.
    pub fn combine(&mut self, other: &Self) {
        self.since = self.since.min(other.since);
        self.last = self.last.max(other.last);
        self.approvals = self.approvals.max(other.approvals);
        self.required = self.required.max(other.required);
        // A fact is unusual only if all nodes find it unusual.
        self.unusual.retain(|what| other.unusual.contains(what));
    }

    /// Returns true if the machine got the key after its last request, according to any node.
    pub fn is_received(&self, received: &[ReceivedEntry]) -> bool {
        let of = (self.agent, self.key);
        received.iter().any(|entry| (entry.agent, entry.key) == of && self.last.is_some_and(|last| last <= entry.time))
    }
}

/// An unusual property of a machine that requests a key. Nodes send only its name, so that a node cannot show its own
/// text to an approver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Anomaly {
    /// The machine has never received this key from the node that returned this entry.
    FirstTime,
    /// No other machine of the tenant was started from the same image.
    OnlyImage,
    /// No other machine of the tenant is in the same zone.
    OnlyZone,
    /// Its launcher has started no other machine.
    OnlyLaunch,
}

impl Anomaly {
    pub const ALL: [Self; 4] = [Self::FirstTime, Self::OnlyImage, Self::OnlyZone, Self::OnlyLaunch];

    /// Returns the name that nodes send.
    pub fn name(self) -> &'static str {
        match self {
            Self::FirstTime => "first-time",
            Self::OnlyImage => "only-image",
            Self::OnlyZone => "only-zone",
            Self::OnlyLaunch => "only-launch",
        }
    }

    /// Returns a description for approvers.
    pub fn describe(self) -> &'static str {
        match self {
            Self::FirstTime => "this node has no record that it received this key before",
            Self::OnlyImage => "no other machine was started from its image",
            Self::OnlyZone => "no other machine is in its zone",
            Self::OnlyLaunch => "its launcher has started no other machine",
        }
    }
}

/// Selects the start of a page of statements.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StatementQuery {
    /// The number of statements to skip: `next` of the previous page.
    pub after: Option<u64>,
}

/// A page of statements in a document, parents before children.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StatementPage {
    /// Envelopes.
    #[serde(with = "base64_list")]
    pub statements: Vec<Vec<u8>>,
    /// The value of `after` for the next page; absent on the last page. Use the same connection, because other nodes
    /// have another order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}

/// Selects the start of a page of ciphertexts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CiphertextQuery {
    /// `next` of the previous page.
    pub after: Option<BlobHash>,
}

/// A page of a tenant's ciphertexts, ordered by hash.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CiphertextPage {
    #[serde(with = "base64_list")]
    pub ciphertexts: Vec<Vec<u8>>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<BlobHash>,
}

/// The parents that the client's next statement needs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Parents {
    pub parents: Vec<StatementId>,
}

/// How far a statement has got on one node. Clients only wait for it, and decide nothing by it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatementProgress {
    pub stage: Stage,
    /// The nodes to which this one passes on statements now.
    pub connected: Vec<NodeId>,
}

/// The stages of a statement on a node, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// The node lacks the statement, one of its ancestors, or the whole document.
    Missing,
    /// The statement has no effect, or waits for endorsements or a block.
    Stored,
    Effective,
}
