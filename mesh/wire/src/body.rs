//! The content of statements.
//!
//! Each kind has a number that is never reused. Kinds below 16 concern the mesh or any document; the others concern one
//! tenant. [`crate::kinds`] lists the properties of each kind. The fold (`keymesh_mesh::state`) decides who may sign which
//! kind and which of several conflicting statements prevails.

mod accusation;
mod block;
mod change;
mod check;
mod client;
mod epoch;
mod fleet;
mod instance;
mod issuer;
mod key;
mod mask;
mod owner;
mod recovery;
mod root;
mod succession;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::header_copy::SignedHeaderChange;
use crate::ids::{BlobHash, KeyId, KeyringId, MeshId, NamespaceId, NodeId, Nonce, PrincipalId, StatementId};
use crate::open::open_list;
use crate::receipt::{Fork, NewHistory};
use crate::suite::Level;
use crate::time::{Millis, WallTime};

pub use accusation::{AccusationError, Contribution, CustodianAccusation, PartialClaim};
pub use block::{BlockMessage, BlockStatement};
pub use change::{ChangeProposal, Step, Target};
pub(crate) use check::BodyError;
pub use client::{ClientOperation, ClientProtocol, ClientRevocation, Credential, NewAttributes, NewClient};
pub use epoch::{EpochMessage, EpochRef, EpochStatement, Reshare, Transcript};
pub use fleet::{FleetCloud, KeyVote, NewFleet, OwnKey, ProofWaiver, VoteTerm, fleet_of_launcher, launcher_of_fleet};
pub use instance::{
    EnrolmentVote, EvidenceKind, EvidenceRoot, FurtherFacts, InstanceFacts, InstanceName, ReplacedAgents, Revocation,
    Subject,
};
pub use issuer::{Issuer, IssuerKeys, KeyAddress, LoginRule, TokenRule};
pub use key::{
    CustodyClass, Deactivations, Ending, Generation, GenerationRef, KeyOrigin, KeyState, KeyStateChange, NewGeneration,
    NewKey, NewKeyring, NewVersion, VersionEnd, WrappedVersion, key_id, keyring_id,
};
pub use mask::{EnvelopeRef, HybridGeneration, MaskScope, RecoveryShares, SetMessage, SetStatement};
pub use owner::{Owner, OwnerChange};
pub use recovery::{
    BackupRequirement, DenialWaiver, DrillPassed, Holder, HolderDeal, HolderSet, HolderSharing, RecoveryDeal,
};
pub use root::{CommitteeSpec, HardwareRef, HardwareTerm, RootAttestation, RootReplacement, RootRetirement, RootSpec};
pub use succession::{Inheritance, Loan, Mark, Party, SignedMark, TenureId, Transfer};

/// A kind of statement, with its content.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Body {
    /// Creates a mesh.
    #[n(0)]
    MeshGenesis(#[n(0)] MeshGenesis),
    /// Proposes to admit a node to the mesh. Takes effect by endorsements.
    #[n(1)]
    AdmitNode(#[n(0)] NodeCard),
    /// Proposes to remove a node from the mesh. Takes effect by endorsements and prevails over a concurrent admission.
    #[n(2)]
    RemoveNode(#[n(0)] NodeId),
    /// Endorses a proposal. It is evaluated at its own position in the causal order.
    #[n(3)]
    Endorse(#[n(0)] StatementId),
    /// Proposes an admin. Takes effect when more than half of the admins have endorsed it.
    #[n(4)]
    AddAdmin(#[n(0)] Person),
    /// Proposes to remove an admin. Takes effect when more than half of the admins have endorsed it, and then stays in
    /// effect.
    #[n(5)]
    RemoveAdmin(#[n(0)] PrincipalId),
    /// Suspends an admin. One other admin suffices, and it takes effect immediately.
    #[n(6)]
    SuspendAdmin(#[n(0)] PrincipalId),
    /// Proposes to lift the suspensions of an admin that are among this statement's ancestors. Takes effect when more
    /// than half of the admins have endorsed it.
    #[n(7)]
    LiftSuspension(#[n(0)] PrincipalId),
    /// Changes descriptive fields, which users edit.
    #[n(8)]
    Edit(#[n(0)] Vec<EditOp>),

    /// Creates a tenant.
    #[n(16)]
    TenantGenesis(#[n(0)] TenantGenesis),
    /// Proposes that a node may store the tenant's data, and its role for the tenant. Takes effect by endorsements.
    #[n(17)]
    PlaceNode(#[n(0)] Placement),
    /// Proposes that a node no longer serves this tenant. Takes effect by endorsements and prevails over a concurrent
    /// placement.
    #[n(18)]
    DisplaceNode(#[n(0)] NodeId),
    /// Proposes a root. Takes effect when more than half of the admins have endorsed it.
    #[n(19)]
    ProposeRoot(#[n(0)] RootSpec),
    /// Confirms that a custodian has its share of a root on disk, and states the public result that it saw.
    #[n(20)]
    AttestRoot(#[n(0)] RootAttestation),
    /// Creates a namespace.
    #[n(21)]
    CreateNamespace(#[n(0)] NewNamespace),
    /// Proposes a role for a principal. Takes effect by endorsements.
    #[n(22)]
    Grant(#[n(0)] RoleGrant),
    /// Revokes a role. One admin suffices, and it prevails over a concurrent grant.
    #[n(23)]
    RevokeGrant(#[n(0)] RoleRevocation),
    /// Creates a keyring.
    #[n(24)]
    CreateKeyring(#[n(0)] NewKeyring),
    /// Confirms that a lessee has opened a generation and that its public half is correct. It also records that the
    /// lessee can read the generation.
    #[n(26)]
    AttestGeneration(#[n(0)] GenerationRef),
    /// Reports that the secret half of a generation, which a lessee has opened, does not match the published public
    /// half.
    #[n(27)]
    AccuseGeneration(#[n(0)] GenerationRef),
    /// Creates a key with its first version.
    #[n(28)]
    CreateKey(#[n(0)] NewKey),
    /// Adds a version to a key.
    #[n(29)]
    AddVersion(#[n(0)] NewVersion),
    /// Changes a key's state, which can only move towards destruction. Destruction takes effect by endorsements.
    #[n(30)]
    SetKeyState(#[n(0)] KeyStateChange),
    /// Proposes the policy of a scope. Takes effect by endorsements.
    #[n(31)]
    SetPolicy(#[n(0)] NewPolicy),
    /// Proposes to trust a certificate that signs instance identity documents. Takes effect by endorsements.
    #[n(32)]
    TrustEvidence(#[n(0)] EvidenceRoot),
    /// Withdraws the trust in a certificate, identified by its SHA-256. One admin suffices, and it prevails over a
    /// concurrent trust.
    #[n(33)]
    DistrustEvidence(#[n(0)] BlobHash),
    /// A custodian's vote to bind an instance to an agent's key.
    #[n(34)]
    VoteEnrolment(#[n(0)] EnrolmentVote),
    /// Revokes an instance or an agent. One admin suffices.
    #[n(35)]
    Revoke(#[n(0)] Revocation),
    /// Confirms that a custodian has stored these denials durably.
    #[n(36)]
    Witness(#[n(0)] Vec<StatementId>),
    /// Renames a keyring, key or namespace, which can also resolve an ambiguous name.
    #[n(37)]
    Rename(#[n(0)] Renaming),
    /// Proposes new shares for the same custodians. Takes effect immediately; every party with a part in the root may
    /// request it.
    #[n(38)]
    RefreshShares(#[n(0)] EpochRef),
    /// Proposes new shares for other custodians. Takes effect when more than half of the admins have endorsed it.
    #[n(39)]
    ReshareRoot(#[n(0)] Reshare),
    /// A custodian's message in the agreement on an epoch.
    #[n(40)]
    Sharing(#[n(0)] EpochStatement),
    /// Adds a generation to a leased keyring.
    #[n(50)]
    OpenGeneration(#[n(0)] NewGeneration),
    /// Proves that a custodian sent an invalid partial. It takes effect by its evidence, independent of its author.
    #[n(51)]
    AccuseCustodian(#[n(0)] CustodianAccusation),
    /// A custodian's message in the agreement on final statements.
    #[n(52)]
    Block(#[n(0)] BlockStatement),
    /// Proposes that the shares of these custodians are permanently lost, so that the others decide without them. Takes
    /// effect when more than half of the admins have endorsed it.
    #[n(53)]
    DeclareLost(#[n(0)] Vec<NodeId>),
    /// Proposes to reverse revocations of instances and agents, and changes of key states, that are among this
    /// statement's ancestors. Takes effect by endorsements.
    #[n(54)]
    Lift(#[n(0)] Vec<StatementId>),
    /// Proposes how many admins must endorse a guarded change. Takes effect when more than half of the admins have
    /// endorsed it.
    #[n(55)]
    SetEndorsements(#[n(0)] u8),
    /// Proposes roles for a principal in one namespace. Takes effect by endorsements. A principal that has these roles
    /// there and may delegate them needs no endorsement; the delegated roles end with its own.
    #[n(56)]
    Delegate(#[n(0)] Delegation),
    /// Proposes the maximum number of keys in a scope. Takes effect by endorsements.
    #[n(57)]
    SetQuota(#[n(0)] Quota),
    /// An approver's decision whether an agent may have a key. The last decision of each approver is valid.
    #[n(58)]
    Approve(#[n(0)] Approval),
    /// Proves that two machines use one agent's key, or that a machine was rolled back. It takes effect
    /// by its evidence, independent of its author.
    #[n(59)]
    ReportFork(#[n(0)] Fork),
    /// Proposes to start a new receipt history for an agent, so that it can get keys again. Takes effect by
    /// endorsements.
    #[n(60)]
    BeginHistory(#[n(0)] NewHistory),
    /// Proposes roles for a principal in a scope. Takes effect by endorsements. A principal that has these roles there
    /// and may delegate them needs no endorsement; the delegated roles end with its own.
    #[n(61)]
    AssignRoles(#[n(0)] NewRoles),
    /// Withdraws the author's own proposal or endorsement, as long as the proposal is pending.
    #[n(62)]
    Withdraw(#[n(0)] StatementId),
    /// Proposes to remove revoked instances from the tenant's state. Takes effect by endorsements.
    #[n(63)]
    ForgetInstances(#[n(0)] Forgetting),
    /// Proposes the nodes that agree on the mesh's blocks. Without any, the mesh chooses them itself. Takes effect when
    /// more than half of the operators have endorsed it.
    #[n(64)]
    NameVoters(#[n(0)] Vec<NodeId>),
    /// Stops all key releases in a scope immediately: for an hour, or until the halt is lifted if a second admin halts
    /// the same. In the mesh's document, it concerns all tenants and needs two operators.
    #[n(65)]
    Halt(#[n(0)] NewHalt),
    /// Proposes to end the halts of a scope, and of everything in it, that are among this statement's ancestors. Takes
    /// effect when more than half of the admins have endorsed it.
    #[n(66)]
    Resume(#[n(0)] Scope),
    /// Records that its author has opened a backup of the document completely, so that every node can show it.
    #[n(67)]
    VerifyBackup(#[n(0)] VerifiedBackup),
    /// Continues the document on new nodes, which have a backup of it. Takes effect at once when more than half of the
    /// admins have signed it. All nodes before it then count as lost.
    #[n(68)]
    Restore(#[n(0)] Restore),
    /// States that its author has signed all denials again that a backup lacked. The backup is identified by its last
    /// block.
    #[n(69)]
    Resubmitted(#[n(0)] StatementId),
    /// Proposes recovery holders for a root. Takes effect when more than half of the admins have endorsed it. The
    /// custodians then deal to them. Nothing can revoke what they have dealt.
    #[n(70)]
    NameHolders(#[n(0)] HolderSet),
    /// A custodian's deal to recovery holders.
    #[n(71)]
    DealToHolders(#[n(0)] HolderDeal),
    /// Reports that recovery holders have used their shares in a drill.
    #[n(72)]
    PassDrill(#[n(0)] DrillPassed),
    /// A recovery holder's deal to new custodians.
    #[n(73)]
    DealForRecovery(#[n(0)] RecoveryDeal),
    /// Proposes the maximum age of keys in a scope, after which users are warned. Takes effect by endorsements.
    #[n(77)]
    SetMaxAge(#[n(0)] MaxAge),
    /// Sets a time after which a key or a whole keyring is no longer released. Of several, the earliest counts; a
    /// [`Body::Lift`] reverses one.
    #[n(78)]
    SetExpiry(#[n(0)] Expiry),
    /// Confirms that the author, a node, has no ciphertexts of these destroyed keys.
    #[n(79)]
    ConfirmErasure(#[n(0)] Vec<KeyId>),
    /// Confirms that the author, a node, can use the private key of a hardware term, so that others ask it.
    #[n(80)]
    ServeHardware(#[n(0)] HardwareRef),
    /// Proposes that another root protects the keyrings of a root that may be compromised. Takes effect when more than half
    /// of the admins have endorsed it.
    #[n(81)]
    ReplaceRoot(#[n(0)] RootReplacement),
    /// A lessee's copy of a generation that it has opened: the same key pair, with the secret half sealed to another root.
    #[n(82)]
    CopyGeneration(#[n(0)] NewGeneration),
    /// Proposes that the custodians of a replaced root erase their shares as soon as no key needs them. Takes effect when
    /// more than half of the admins have endorsed it.
    #[n(83)]
    RetireRoot(#[n(0)] RootRetirement),
    /// Proposes to register a client of gateways. Takes effect by endorsements; a `namespace-admin` of the client's keyring
    /// who is no admin needs none. Replaces an earlier registration with the same keyring and name.
    #[n(84)]
    AddClient(#[n(0)] NewClient),
    /// Revokes a client of gateways, or one of the machines that use it. One admin or `namespace-admin` of its keyring
    /// suffices, and it prevails over concurrent registrations.
    #[n(85)]
    RevokeClient(#[n(0)] ClientRevocation),
    /// Replaces the encrypted attributes of a key, which gateways store for their clients.
    #[n(86)]
    SetAttributes(#[n(0)] NewAttributes),
    /// Proposes that the rules of this level apply to the document.
    /// Takes effect when more than half of the admins have endorsed it. The voters then raise the document as soon as all
    /// of its nodes support the level.
    #[n(87)]
    AdoptLevel(#[n(0)] Level),
    /// Proposes to release keys although this admin has not signed denials again that a backup lacked. Takes effect when more
    /// than half of the admins have endorsed it.
    #[n(88)]
    WaiveDenials(#[n(0)] DenialWaiver),
    /// Stores or removes the copy of a volume's header. A node signs it for an agent.
    #[n(89)]
    CopyHeader(#[n(0)] SignedHeaderChange),
    /// Proposes to accept that the provider with this name could open the tenant's roots alone. Takes effect when more than
    /// half of the admins have endorsed it, and never ends, because the provider may keep what it has read.
    #[n(90)]
    AcceptProvider(#[n(0)] String),
    /// Proposes that new keys in these keyrings are protected against later quantum computers. Takes effect when more than
    /// half of the admins have endorsed it, and never ends. Of several, the widest counts.
    #[n(91)]
    UseMasks(#[n(0)] MaskScope),
    /// A custodian's statement about the set secrets of a root.
    #[n(92)]
    SetSecrets(#[n(0)] SetStatement),
    /// A recovery holder's shares of set secrets, for one new custodian.
    #[n(93)]
    SendSetShares(#[n(0)] RecoveryShares),
    /// Proposes another owner for a key. Takes effect by endorsements.
    #[n(94)]
    SetOwner(#[n(0)] OwnerChange),
    /// Proposes a fleet, or another definition of one. Takes effect by endorsements.
    #[n(95)]
    SetFleet(#[n(0)] NewFleet),
    /// A custodian's vote for a version that a machine generated. The votes that bind an instance also create a version.
    #[n(96)]
    VoteKey(#[n(0)] Box<KeyVote>),

    /// Like [`Body::Rename`], with endorsements. Policies and tenant files refer to names, so a new name can change access.
    #[n(97)]
    SetName(#[n(0)] Renaming),
    /// Lets another agent take an instance, and with it the instance's keys. Takes effect by endorsements.
    #[n(98)]
    ReplaceAgents(#[n(0)] ReplacedAgents),
    /// Turns deactivations and marks of compromise into suspensions, after their author has lost all rights.
    #[n(99)]
    UndoDeactivations(#[n(0)] Deactivations),
    /// Says how many additions of admins its author has seen. It changes nothing, but the author's next signature under a
    /// removal names it, so that a node cannot hide these additions from clients.
    #[n(100)]
    CountAdditions(#[n(0)] u32),
    /// One decision of a change. It takes effect with the change's proposal, and cannot be endorsed.
    #[n(101)]
    Step(#[n(0)] Step),
    /// Proposes a chain of steps. Takes effect by endorsements, unless one of its objects has changed since its author read
    /// the tenant.
    #[n(102)]
    ProposeChange(#[n(0)] ChangeProposal),
    /// Proposes the backup that must have a version before data depends on it, or declares the tenant disposable. Takes effect by
    /// endorsements.
    #[n(103)]
    RequireBackup(#[n(0)] Option<BackupRequirement>),
    /// Proposes that the members of a fleet inherit the keys of their disks, or no longer. Takes effect by endorsements.
    #[n(104)]
    SetInheritance(#[n(0)] Inheritance),
    /// Names the secret of a disk. A node signs it for the owner's agent.
    #[n(105)]
    MarkDisk(#[n(0)] Box<SignedMark>),
    /// A custodian's vote that a successor inherits a key. Takes effect in the first block that has enough equal votes.
    #[n(106)]
    VoteTransfer(#[n(0)] Box<Transfer>),
    /// Proposes a loan. Takes effect by endorsements.
    #[n(107)]
    LendKey(#[n(0)] Loan),
    /// Declares that these destructions by the same author rest only on a lack of use, so that a [`Body::ReportNeed`] stops them.
    /// From level 7 on, a destruction says that itself.
    #[n(108)]
    DeclareUnused(#[n(0)] Vec<StatementId>),
    /// Reports that a machine needs the key or version that this statement destroys or ends.
    #[n(109)]
    ReportNeed(#[n(0)] StatementId),
    /// Reports that another machine than its owner gets this key.
    #[n(110)]
    ReportUse(#[n(0)] KeyId),
    /// Proposes that members get keys without proving their instances until a time, which takes effect by endorsements and needs no
    /// block. One admin can end that.
    #[n(111)]
    WaiveProof(#[n(0)] ProofWaiver),
    /// Proposes that keys wait for no backup until a time, which takes effect by endorsements and needs no block. One admin can end
    /// that, by naming no time.
    #[n(112)]
    WaiveBackup(#[n(0)] Option<WallTime>),
    /// Proposes to end a version of a key. Takes effect by endorsements, and becomes final like an erasure.
    #[n(113)]
    EndVersion(#[n(0)] VersionEnd),
    /// Proposes to end the tenant: it gets no more keys, and all its roots are retired. Takes effect when more than half of the
    /// admins have endorsed it, and never ends.
    #[n(114)]
    RetireTenant,
}

/// A person who signs statements.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Person {
    #[n(0)]
    pub principal: PrincipalId,
    #[n(1)]
    pub name: String,
}

/// The content of the statement that creates a mesh.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct MeshGenesis {
    #[n(0)]
    pub name: String,
    /// The first operators, including the author.
    #[n(1)]
    pub founders: Vec<Person>,
    /// The number of distinct operators, including the proposer, that a guarded change needs.
    #[n(2)]
    pub endorsements: u8,
    /// Distinguishes meshes with the same founders.
    #[n(3)]
    pub salt: Nonce,
}

/// A node's description of itself, with which the mesh admits it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct NodeCard {
    /// The Ed25519 key, which is also the node's transport identity and the key of its TLS certificate.
    #[n(0)]
    pub node: NodeId,
    /// The X25519 key to which shares and partials are sealed.
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    pub sealing: [u8; 32],
    #[n(2)]
    pub name: String,
    /// The location, as `provider/zone`.
    #[n(3)]
    pub zone: String,
    /// The owner of the hardware.
    #[n(4)]
    pub provider: String,
    /// Addresses for other nodes, as `ip:port`, or [`NO_ADDRESS`].
    #[n(5)]
    pub mesh: Vec<String>,
    /// Addresses of the HTTPS door, for agents and users, as `ip:port`, or [`NO_ADDRESS`].
    #[n(6)]
    pub door: Vec<String>,
}

/// Replaces the addresses in the card of a node that others cannot connect to, for example because of a firewall. Earlier
/// versions ignore it, because it is not an address.
pub const NO_ADDRESS: &str = "none";

impl NodeCard {
    /// Returns true if others can connect to the node. Otherwise, it connects to them.
    pub fn is_reachable(&self) -> bool {
        self.mesh.iter().any(|address| address != NO_ADDRESS)
    }
}

/// One change to the descriptive fields of a document.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub enum EditOp {
    /// Sets the text at a path.
    #[n(0)]
    Put {
        /// Field names, outermost first.
        #[n(0)]
        path: Vec<String>,
        #[n(1)]
        value: String,
    },
    /// Removes the value at a path.
    #[n(1)]
    Delete {
        /// Field names, outermost first.
        #[n(0)]
        path: Vec<String>,
    },
}

/// The content of the statement that creates a tenant. Only this and the tenant's later statements determine whom it
/// trusts.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct TenantGenesis {
    /// The mesh that the tenant belongs to.
    #[n(0)]
    pub mesh: MeshId,
    /// An alias. If two tenants have the same alias, it resolves to neither.
    #[n(1)]
    pub name: String,
    /// The first admins, including the author.
    #[n(2)]
    pub admins: Vec<Person>,
    /// The number of distinct admins, including the proposer, that a guarded change needs.
    #[n(3)]
    pub endorsements: u8,
    /// The nodes that store the tenant's data, with the facts that its admins have confirmed.
    #[n(4)]
    pub nodes: Vec<Placement>,
    /// Distinguishes tenants with the same content.
    #[n(5)]
    pub salt: Nonce,
}

/// A node's role for a tenant, and the facts about the node that the tenant's admins signed.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Placement {
    #[n(0)]
    pub node: NodeId,
    /// The node's X25519 key, as the admins saw it.
    #[n(1)]
    #[cbor(with = "minicbor::bytes")]
    pub sealing: [u8; 32],
    /// The node's zone, according to the admins.
    #[n(2)]
    pub zone: String,
    /// The node's provider, according to the admins.
    #[n(3)]
    pub provider: String,
    /// True if the node may lease keyrings and release their keys.
    #[n(4)]
    pub lessee: bool,
    /// True if the hardware belongs to the tenant itself, according to the admins. No provider then holds the node's
    /// shares against the tenant.
    #[n(5)]
    #[cbor(default, skip_if = "is_false")]
    #[serde(default, skip_serializing_if = "is_false")]
    pub own: bool,
}

/// Omits a field if false, because statements made before the field existed must keep their bytes.
pub(crate) fn is_false(flag: &bool) -> bool {
    !*flag
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct NewNamespace {
    /// Absent for a top-level namespace.
    #[n(0)]
    pub parent: Option<NamespaceId>,
    /// The name within the parent.
    #[n(1)]
    pub name: String,
}

open_list! {
    /// A set of permissions that a principal can have.
    Role, others "role";
    /// Creates namespaces, keyrings and keys in the scope and changes the keys' states.
    0 NamespaceAdmin "namespace-admin";
    /// Signs launch tickets.
    1 Launcher "launcher";
    /// Reads audit records.
    2 Auditor "auditor";
    /// Creates namespaces and keyrings in the scope.
    3 KeyringMaker "keyring-maker";
    /// Creates keys and versions in the scope and changes the keys' states.
    4 KeyMaker "key-maker";
    /// Sets policies in the scope.
    5 PolicyMaker "policy-maker";
    /// Delegates roles that it has itself, in the scope.
    6 Delegator "delegator";
    /// Approves releases of keys in the scope, if a policy requires approval.
    7 Approver "approver";
    /// Replaces certificates that sign evidence by newer ones of the same signer.
    8 CertificateRenewer "certificate-renewer";
    /// Proposes changes in the whole tenant, and has no vote on them.
    9 Proposer "proposer";
}

open_list! {
    /// An approver's decision about a release.
    Verdict, others "verdict";
    /// Permits the release.
    0 Approve "approve";
    /// Forbids the release.
    1 Deny "deny";
}

/// The part of a tenant in which a role or a policy applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Scope {
    /// The whole tenant.
    #[n(0)]
    Tenant,
    /// A namespace, including everything in it.
    #[n(1)]
    Namespace(#[n(0)] NamespaceId),
    /// One keyring.
    #[n(2)]
    Keyring(#[n(0)] KeyringId),
}

impl From<Option<NamespaceId>> for Scope {
    /// Returns the scope of a namespace, or of the whole tenant if there is none.
    fn from(namespace: Option<NamespaceId>) -> Self {
        namespace.map_or(Self::Tenant, Self::Namespace)
    }
}

/// A role to grant.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct RoleGrant {
    #[n(0)]
    pub principal: PrincipalId,
    /// The person's name. Policies refer to a launcher by this name.
    #[n(1)]
    pub name: String,
    #[n(2)]
    pub role: Role,
    #[n(3)]
    pub scope: Scope,
}

/// Roles to delegate in one namespace.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Delegation {
    #[n(0)]
    pub principal: PrincipalId,
    #[n(1)]
    pub name: String,
    #[n(2)]
    pub namespace: NamespaceId,
    #[n(3)]
    pub roles: Vec<Role>,
    /// The end of the roles, measured by the times of blocks.
    #[n(4)]
    pub until: Option<WallTime>,
}

/// Roles to assign in one scope.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct NewRoles {
    #[n(0)]
    pub principal: PrincipalId,
    /// The principal's name. Policies refer to a launcher by this name.
    #[n(1)]
    pub name: String,
    #[n(2)]
    pub scope: Scope,
    #[n(3)]
    pub roles: Vec<Role>,
    /// The end of the roles, measured by the times of blocks.
    #[n(4)]
    pub until: Option<WallTime>,
}

/// The revoked instances to forget.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Forgetting {
    /// These instances, now.
    #[n(0)]
    Instances(#[n(0)] Vec<InstanceName>),
    /// Every instance this long after its revocation, measured by the times of blocks; absent for none.
    #[n(1)]
    After(#[n(0)] Option<Millis>),
}

/// An approver's decision about releases of a key to an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Approval {
    /// The agent's key.
    #[n(0)]
    pub agent: PrincipalId,
    /// The data key.
    #[n(1)]
    pub key: KeyId,
    /// The keyring of the data key, which determines whether the author may decide.
    #[n(2)]
    pub keyring: KeyringId,
    #[n(3)]
    pub verdict: Verdict,
    /// The end of the decision's validity, measured by the times of blocks.
    #[n(4)]
    pub until: WallTime,
    /// The number of permitted releases; absent for no limit.
    #[n(5)]
    pub uses: Option<u32>,
    /// The only request that it permits, identified by the hash of the agent's receipt ([`crate::request::Receipt::link`]).
    #[n(6)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<BlobHash>,
}

/// The maximum number of keys in a scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Quota {
    #[n(0)]
    pub scope: Scope,
    /// The limit, which does not count destroyed keys; absent for no limit.
    #[n(1)]
    pub keys: Option<u64>,
}

/// The maximum age of the keys in a scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct MaxAge {
    #[n(0)]
    pub scope: Scope,
    /// The age of its newest version at which a key needs another one; absent for no limit.
    #[n(1)]
    pub age: Option<Millis>,
}

/// The end of a key, or of all keys in a keyring.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Expiry {
    /// The keyring, which determines whether the author may set the end.
    #[n(0)]
    pub keyring: KeyringId,
    /// A key of the keyring; absent for the whole keyring.
    #[n(1)]
    pub key: Option<KeyId>,
    /// The time after which no node releases it.
    #[n(2)]
    pub until: WallTime,
}

/// A role to revoke.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct RoleRevocation {
    #[n(0)]
    pub principal: PrincipalId,
    #[n(1)]
    pub role: Role,
    #[n(2)]
    pub scope: Scope,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct NewPolicy {
    #[n(0)]
    pub scope: Scope,
    /// Policies in the Cedar language.
    #[n(1)]
    pub text: String,
}

/// An emergency stop of all key releases in a scope.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct NewHalt {
    /// The scope; in the mesh's document always the whole of it.
    #[n(0)]
    pub scope: Scope,
    /// The reason, for admins and the audit log.
    #[n(1)]
    pub reason: String,
}

/// The object that a renaming refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Named {
    #[n(0)]
    Namespace(#[n(0)] NamespaceId),
    #[n(1)]
    Keyring(#[n(0)] KeyringId),
    #[n(2)]
    Key(#[n(0)] KeyId),
}

/// A new name for an object.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Renaming {
    #[n(0)]
    pub object: Named,
    #[n(1)]
    pub name: String,
}

/// A backup that an admin opened completely.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
pub struct VerifiedBackup {
    /// The time at which it was created.
    #[n(0)]
    pub created: WallTime,
    /// The number of tenants in it.
    #[n(1)]
    pub tenants: u32,
}

/// The nodes on which a document continues after a restore.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Restore {
    /// The last block in the backup, by the statement that proposed it.
    #[n(0)]
    pub block: StatementId,
    /// The nodes that agree on the next blocks.
    #[n(1)]
    pub nodes: Vec<NodeId>,
    /// The newest statements of the previous nodes in the backup. They and their ancestors keep counting, although no block
    /// contains them. A restore that names them raises its tenant to level 5. Released agents read the restores of the mesh, so
    /// these name none.
    #[n(2)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heads: Option<Vec<StatementId>>,
}
