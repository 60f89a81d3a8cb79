//! The state of a tenant: its admins and roles, nodes, roots, namespaces, keyrings, keys, policies, enrolments and
//! denials.
//!
//! Each part is a lattice, or a set with denials that are only added, folded from the valid statements:
//!
//! - The state of a key only moves forward, so the furthest one wins.
//! - Concurrent policies for one scope are all kept as heads, and a decision must satisfy each of them.
//! - Names are bindings. Two live objects with one name make the name ambiguous, but both stay valid.
//! - A reader that was expelled taints a generation permanently ([`GenerationState`]).
//! - Votes of more than (n+f)/2 custodians fix an enrolment. They belong to the root whose keys the instance receives,
//!   and any two such sets share an honest member (I9).
//! - A revocation is effective once n−t+1+f custodians of one required committee have witnessed it (I6).
//!
//! | question | module |
//! |---|---|
//! | What is folded again when a statement arrives? | `statement_index`, `update` |
//! | How is an object found that left memory? | `retired` |
//! | What may the holder of a role read? | `visibility` |
//! | Which instance belongs to which key? | `enrolments` |
//! | Which machine owns, borrows or inherits a key? | `owners`, `tenures` |
//! | Which erasures are final, and which stop when a key is needed? | `erasures`, `unused` |
//! | When does a key expire, and which keys are too old? | `expiries`, `ages` |
//! | What do gateways and agents store? | `clients`, `attributes`, `header_copies` |
//! | Which machines enrol without tickets, until when, and which keys did they create? | `fleets`, `members`, `key_votes` |
//! | What must a lessee know? | `restrictions` |
//! | What else belongs to a root? | `masks`, `recovery_sets`, `replaced_roots` |

mod accusations;
mod ages;
mod approvals;
mod archiving;
mod attributes;
mod by_root;
mod changes;
mod clients;
mod decisions;
mod denials;
mod enrolments;
mod erasures;
mod expiries;
mod fleets;
mod fold;
mod forgotten;
mod generations;
mod halts;
mod header_copies;
mod histories;
mod indexes;
mod issuers;
mod key_votes;
mod keys;
mod lifts;
mod masks;
mod members;
mod owners;
mod quotas;
mod recovery_sets;
mod replaced_agents;
mod replaced_roots;
mod required_backup;
mod restrictions;
mod retired;
mod revoked_rights;
mod root_state;
mod roots;
mod serialise;
mod statement_index;
mod tenures;
mod unused;
mod update;
mod visibility;
mod waivers;

#[cfg(test)]
pub(crate) use replaced_roots::RootUsage;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use itertools::Itertools;
use keymesh_wire::body::{
    BackupRequirement, CustodyClass, EvidenceKind, KeyState, Placement, Role, Scope, Subject, VerifiedBackup,
};
use keymesh_wire::ids::{
    BlobHash, KeyId, KeyringId, MeshId, NamespaceId, NodeId, Nonce, PrincipalId, RootId, StatementId, TenantId,
};
use keymesh_wire::masks::Masks;
use keymesh_wire::suite::Level;
use keymesh_wire::time::{Millis, WallTime};
use serde::Serialize;
use sha2::{Digest, Sha256};

use super::authority::EVERY_DOCUMENT;
use super::epochs::EarlierLosses;
use super::halts::Halt;
use super::proposals::{Pending, Quarantined};
use super::restored::Restored;
use indexes::Indexes;
use members::FormerMembers;
use restrictions::Restrictions;
pub(crate) use retired::AllDenialHolders;
pub(in crate::state) use retired::Retired;
use serialise::as_pairs;
pub(super) use serialise::is_default;

pub use super::admins::Admin;
pub use super::authority::{DESTROY_DELAY, ERASURE_NOTICE};
pub use ages::WARNING_PERIOD;
pub use approvals::{ApprovalDecision, Approvals, Opening};
pub use by_root::ByRoot;
pub use clients::{Client, Clients};
pub use denials::Denial;
pub use enrolments::{BindingStatus, Claim, Enrolment, is_same_instance};
pub(crate) use erasures::Erasures;
pub(crate) use expiries::Expiries;
pub use fleets::{Fleet, Fleets};
pub(crate) use generations::UnusableGeneration;
pub(in crate::state) use generations::check_seal;
pub use generations::{GenerationState, RotationDue};
pub use header_copies::{HeaderCopies, StoredHeader};
pub(crate) use histories::Histories;
pub use histories::History;
pub use keys::{Key, KeyVersion};
pub use masks::{EditionDelay, Weakening};
pub use quotas::QuotaExceeded;
pub use recovery_sets::{DealtSharing, Drill, RecoverySet, Unrecoverable};
pub use required_backup::{BackupDuty, BackupGap};
pub use root_state::RootState;
pub(crate) use roots::RootClaim;
pub(crate) use roots::remaining_electors;
pub use roots::{Root, RootCommittee, ServedTerm};
pub(crate) use tenures::Tenure;
pub(in crate::state) use update::FoldCache;
pub use visibility::launcher_scope;

/// A namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Namespace {
    /// The enclosing namespace.
    pub parent: Option<NamespaceId>,
    /// Its names. It has several only if both sides of a partition renamed it.
    pub names: BTreeSet<String>,
}

/// A keyring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Keyring {
    /// Its namespace, which never changes.
    pub namespace: NamespaceId,
    pub names: BTreeSet<String>,
    /// The root that protects it.
    pub root: RootId,
    /// The root that it was created under, if another one replaced that.
    #[serde(skip_serializing_if = "is_default")]
    pub first_root: Option<RootId>,
    /// The custody class of its keys.
    pub class: CustodyClass,
    pub creator: PrincipalId,
    /// The generations of a leased keyring, by number and opening.
    pub generations: Vec<GenerationState>,
}

/// A role that a principal holds.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct GrantedRole {
    pub principal: PrincipalId,
    pub role: Role,
    /// The scope in which it is valid.
    pub scope: Scope,
    /// The principal's name in policies.
    pub name: String,
    /// The end of the role, if it is temporary.
    #[serde(skip_serializing_if = "is_default")]
    pub until: Option<WallTime>,
    /// The person whom the admins chose, if the role was delegated.
    #[serde(skip_serializing_if = "is_default")]
    pub sponsor: Option<PrincipalId>,
}

/// A policy that is in force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PolicyHead {
    /// The statement that set it.
    pub statement: StatementId,
    /// The Cedar text.
    pub text: String,
    /// True if it is waiting for a block. Until then, it can refuse requests but not permit them.
    #[serde(skip_serializing_if = "is_default")]
    pub waits: bool,
}

impl PolicyHead {
    /// Returns true if the policies of a scope differ, so that a release needs a permit from each. Equal ones come from admins who
    /// proposed the same at once, and one that waits for a block is about to replace the others.
    pub fn are_in_conflict(heads: &[Self]) -> bool {
        let mut texts = heads.iter().filter(|head| !head.waits).map(|head| &head.text);
        texts.next().is_some_and(|first| texts.any(|text| text != first))
    }
}

/// The instances that used a launch ticket, with the custodians who voted for them.
pub(crate) type TicketUsers = BTreeMap<String, BTreeSet<NodeId>>;

/// The result of looking up a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup<T> {
    /// One object has the name.
    One(T),
    /// Several objects have the name. Use an id, or rename one of them.
    Ambiguous(Vec<T>),
    /// No object has the name.
    None,
}

/// The state of a tenant. Copies are cheap for any number of keys and instances, because they share all unchanged
/// parts.
///
/// On a node, `keys`, `erasures`, `tickets` and `denials` lack the objects that are only in its archive. Functions such as
/// [`TenantState::key`] and [`TenantState::denial`] find those, too.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct TenantState {
    pub tenant: TenantId,
    pub mesh: MeshId,
    pub name: String,
    /// The number of admins that a change with endorsements needs.
    pub endorsements: u8,
    pub admins: BTreeMap<PrincipalId, Admin>,
    /// The nodes that store its document, with the facts about them that the tenant trusts.
    pub nodes: BTreeMap<NodeId, Placement>,
    /// The providers that may open its roots alone, because more than half of the admins accepted that.
    #[serde(skip_serializing_if = "is_default")]
    pub accepted_providers: BTreeSet<String>,
    pub roots: OrdMap<RootId, Root>,
    /// True if its admins have retired it. It then gets no new keys; see [`TenantState::has_ended`].
    #[serde(skip_serializing_if = "is_default")]
    pub is_retired: bool,
    pub namespaces: OrdMap<NamespaceId, Namespace>,
    pub keyrings: OrdMap<KeyringId, Keyring>,
    pub keys: OrdMap<KeyId, Arc<Key>>,
    /// The roles that it granted.
    pub grants: BTreeSet<GrantedRole>,
    /// The policy heads of each scope.
    #[serde(serialize_with = "as_pairs")]
    pub policies: BTreeMap<Scope, Vec<PolicyHead>>,
    /// The maximum number of keys in each scope.
    #[serde(serialize_with = "as_pairs", skip_serializing_if = "is_default")]
    pub quotas: BTreeMap<Scope, u64>,
    /// The emergency stops of releases, by scope.
    #[serde(serialize_with = "as_pairs", skip_serializing_if = "is_default")]
    pub halts: BTreeMap<Scope, Halt>,
    /// The maximum age of the keys in each scope.
    #[serde(serialize_with = "as_pairs", skip_serializing_if = "is_default")]
    pub max_ages: BTreeMap<Scope, Millis>,
    /// The backup that must have a version before data depends on it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub required_backup: Option<BackupRequirement>,
    /// True if the admins have declared that keys wait for no backup.
    #[serde(skip)]
    pub is_disposable: bool,
    /// The end of an emergency in which keys wait for no backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_waiver: Option<WallTime>,
    /// The times after which keyrings and single keys are not released any more.
    #[serde(serialize_with = "expiries::as_pairs", skip_serializing_if = "OrdMap::is_empty")]
    pub expiries: Expiries,
    /// The nodes that confirmed that they erased each destroyed key.
    #[serde(skip_serializing_if = "OrdMap::is_empty")]
    pub erasures: Erasures,
    /// The registered clients of gateways, by keyring and name.
    #[serde(skip_serializing_if = "OrdMap::is_empty")]
    pub clients: Clients,
    /// All machines that were ever named as gateways of a keyring's clients.
    #[serde(skip_serializing_if = "OrdMap::is_empty")]
    pub gateways: OrdMap<KeyringId, BTreeSet<PrincipalId>>,
    /// All keys that the registration of a client has ever named.
    #[serde(skip)]
    pub(in crate::state) keys_of_clients: OrdSet<KeyId>,
    /// All keys that have ever been a client's secret access key, or have encrypted its index.
    #[serde(skip)]
    pub(in crate::state) credentials_of_clients: OrdSet<KeyId>,
    /// Trusted roots for evidence, by SHA-256.
    pub evidence_roots: BTreeMap<BlobHash, (EvidenceKind, Vec<u8>)>,
    /// Those of them that rest only on the word of a `certificate-renewer`. Fleets do not use them.
    #[serde(skip)]
    pub unendorsed_roots: BTreeSet<BlobHash>,
    #[serde(skip_serializing_if = "OrdMap::is_empty")]
    pub fleets: Fleets,
    /// The fleets whose members inherit keys, each with the time for which an owner must be silent.
    #[serde(skip_serializing_if = "is_default")]
    pub inheritance: BTreeMap<String, Millis>,
    /// The machines and fleets that need not prove their instances, each with the end of that.
    #[serde(serialize_with = "as_pairs", skip_serializing_if = "is_default")]
    pub waivers: BTreeMap<keymesh_wire::body::Subject, WallTime>,
    /// The custodians' votes on instances, without the former members of fleets ([`TenantState::enrolment`]).
    pub enrolments: OrdMap<String, Arc<Enrolment>>,
    /// Launch tickets that custodians voted on, with the instances and the voters.
    pub tickets: OrdMap<Nonce, Arc<TicketUsers>>,
    pub denials: OrdMap<StatementId, Arc<Denial>>,
    /// Nodes that made a statement as a custodian that does not build on their previous one, for any reason. Releases
    /// up to commit cbd1a4e fence them. The field stays because nodes compare it; decisions use `cloned`.
    pub forked: BTreeSet<NodeId>,
    /// Nodes whose identity was used by two machines for statements as a custodian. They are fenced until others
    /// replace them.
    #[serde(skip)]
    pub cloned: BTreeSet<NodeId>,
    /// The decisions of approvers on releases of a key to an agent, until they expire.
    #[serde(serialize_with = "approvals::as_pairs", skip_serializing_if = "OrdMap::is_empty")]
    pub approvals: Approvals,
    /// Agents with clone alarms, until an admin decides, and the points at which their receipt histories start.
    #[serde(skip_serializing_if = "OrdMap::is_empty")]
    pub histories: Histories,
    /// The copies of volumes' headers.
    #[serde(serialize_with = "header_copies::as_list", skip_serializing_if = "OrdMap::is_empty")]
    pub header_copies: HeaderCopies,
    /// Custodians whose shares are permanently lost, as confirmed by more than half of the admins.
    #[serde(skip_serializing_if = "is_default")]
    pub lost: BTreeSet<NodeId>,
    #[serde(skip)]
    pub(in crate::state) earlier_losses: EarlierLosses,
    /// True if lost custodians have undone earlier decisions, which an upgrade to level 5 repairs.
    #[serde(skip)]
    pub has_undone_decisions: bool,
    /// The roles and certificates that were revoked and not given again.
    #[serde(skip)]
    pub revoked: BTreeSet<keymesh_wire::entries::RevokedRight>,
    /// The reshares in effect in which recovery holders deal instead of lost custodians.
    #[serde(skip_serializing_if = "is_default")]
    pub recoveries: BTreeSet<StatementId>,
    /// All sets of recovery holders that the admins ever named, by the statement that named them.
    #[serde(skip_serializing_if = "is_default")]
    pub recovery_sets: BTreeMap<StatementId, RecoverySet>,
    /// The protection of keys against later quantum computers.
    #[serde(skip_serializing_if = "is_default")]
    pub masks: Masks,
    /// Pending proposals.
    pub pending: Vec<Pending>,
    /// Statements whose authors have lost the right to make them.
    pub quarantined: Vec<Quarantined>,
    /// The number of the last block, which makes rights final, or 0 if there is none.
    #[serde(skip_serializing_if = "is_default")]
    pub block: u32,
    /// The time of the last block.
    #[serde(skip)]
    pub last_block: WallTime,
    /// The time of the block since which blocks decide erasures.
    #[serde(skip)]
    blocks_erase_since: Option<WallTime>,
    /// The level whose rules apply, once a block has raised it.
    #[serde(skip_serializing_if = "is_default")]
    pub level: Option<Level>,
    /// Time after the revocation of an instance after which it is forgotten.
    #[serde(skip_serializing_if = "is_default")]
    pub forget_after: Option<Millis>,
    /// The agents whose instances other agents may take once they are revoked.
    #[serde(skip_serializing_if = "OrdSet::is_empty")]
    pub(crate) replaced_agents: OrdSet<(String, PrincipalId)>,
    /// The newest backup that an admin opened completely.
    #[serde(skip_serializing_if = "is_default")]
    pub backup: Option<VerifiedBackup>,
    /// The last restore on new nodes.
    #[serde(skip_serializing_if = "is_default")]
    pub restored: Option<Restored>,
    /// The statement of that restore.
    #[serde(skip)]
    pub last_restore: Option<StatementId>,
    #[serde(skip)]
    indexes: Indexes,
    /// What a lessee must know before it uses a lease from this node.
    #[serde(skip)]
    restrictions: Option<Restrictions>,
    #[serde(skip)]
    retired: Retired,
    #[serde(skip)]
    former_members: FormerMembers,
}

impl TenantState {
    /// Returns true if a block has raised the tenant to level 3, so that the statements and rules of that level apply.
    pub fn is_at_level_3(&self) -> bool {
        self.level >= Some(EVERY_DOCUMENT)
    }

    /// Returns the roots in use.
    pub fn live_roots(&self) -> impl Iterator<Item = &Root> {
        self.roots.values().filter(|root| root.live)
    }

    /// Returns the root in use with the lowest id, an arbitrary choice. Code that depends on a particular root must
    /// choose from [`TenantState::live_roots`].
    pub fn live_root(&self) -> Option<&Root> {
        self.live_roots().next()
    }

    /// Returns the tenant's nodes that can use the key of a hardware term.
    pub fn servers_of(&self, served: &ServedTerm) -> BTreeSet<NodeId> {
        served.nodes.iter().filter(|node| self.nodes.contains_key(node)).copied().collect()
    }

    /// Returns true if a custodian has committed to the next committee, which has no certificate yet.
    pub(crate) fn is_moving(&self, node: &NodeId) -> bool {
        self.roots.values().flat_map(|root| &root.committees).any(|committee| committee.moving.contains(node))
    }

    /// Returns true if a node is a member of a committee in the current or an earlier epoch.
    pub fn is_custodian(&self, node: &NodeId) -> bool {
        let committees = self.roots.values().flat_map(|root| &root.committees);
        committees.flat_map(|committee| &committee.specs).any(|spec| spec.members.contains(node))
    }

    /// Returns true if `principal` is an admin and not suspended.
    pub fn is_admin(&self, principal: &PrincipalId) -> bool {
        self.admins.get(principal).is_some_and(|admin| !admin.suspended)
    }

    /// Returns true if another instance has used a launch ticket: if `custodian` itself voted for it, or more other
    /// custodians than may be dishonest. One dishonest custodian that sees a ticket therefore cannot invalidate it. A
    /// ticket never binds two instances, because an honest custodian votes only once for each ticket.
    pub fn ticket_used_by_another(&self, ticket: &Nonce, instance: &str, custodian: &NodeId) -> bool {
        let faults = |root: &Root| root.committees.iter().map(|committee| usize::from(committee.spec.faults)).sum();
        let liars: usize = self.live_roots().map(faults).max().unwrap_or(0);
        self.ticket(ticket)
            .iter()
            .flat_map(|users| users.iter())
            .any(|(user, voters)| user != instance && (voters.contains(custodian) || voters.len() > liars))
    }

    /// Returns a denial of an agent, its instance or its fleet, whether effective or not. A node refuses requests as soon as it
    /// knows a denial.
    pub fn denial_of(&self, agent: &PrincipalId, instance: &str) -> Option<Arc<Denial>> {
        let subjects = [Subject::Instance(instance.to_owned()), Subject::Agent(*agent)];
        let own = subjects.iter().flat_map(|subject| self.denials_of(subject)).sorted().find_map(|id| self.denial(&id));
        own.or_else(|| {
            let enrolment = (!self.fleets.is_empty()).then(|| self.enrolment(instance))??;
            let mut claims = enrolment.holders.values().filter(|claim| claim.agent == *agent);
            claims.find_map(|claim| self.denial_of_fleet(claim.facts.fleet()?))
        })
    }

    /// Returns the keys in memory that are new or different since an earlier state. Does not read the parts that both share.
    pub fn keys_changed_since<'s>(&'s self, earlier: &'s Self) -> impl Iterator<Item = KeyId> + 's {
        earlier.keys.diff(&self.keys).filter_map(|change| match change {
            DiffItem::Add(id, _) | DiffItem::Update { new: (id, _), .. } => Some(*id),
            DiffItem::Remove(..) => None,
        })
    }

    /// Returns the keys in the state [`KeyState::Deactivated`], ordered by id.
    pub(in crate::state) fn deactivated_keys(&self) -> impl Iterator<Item = KeyId> {
        self.indexes.withheld().filter(|(_, state)| *state == KeyState::Deactivated).map(|(id, _)| *id)
    }

    /// Returns true if [`TenantState::denial_digest`] is certainly the same.
    pub(crate) fn refuses_as(&self, other: &Self) -> bool {
        self.denials.ptr_eq(&other.denials)
            && self.archived_sum() == other.archived_sum()
            && self.histories.ptr_eq(&other.histories)
            && self.indexes.withholds_as(&other.indexes)
            && self.halts.values().map(|halt| halt.statement).eq(other.halts.values().map(|halt| halt.statement))
            && self.expiries.ptr_eq(&other.expiries)
            && self.policies == other.policies
            && (self.block > 0) == (other.block > 0)
    }

    /// Returns a SHA-256 over everything that makes nodes refuse keys, so that two nodes can check whether they know
    /// the same denials.
    pub(crate) fn denial_digest(&self) -> [u8; 32] {
        let mut hash = Sha256::new();
        // Version 0.1.0 compares only revocations, but it serves no tenant with blocks.
        let has_blocks = self.block > 0;
        hash.update(if has_blocks { b"keymesh denials v2" } else { b"keymesh denials v1" });
        for denial in self.denials_from(Bound::Unbounded) {
            hash.update(denial.statement.as_bytes());
        }
        if has_blocks {
            let erased = self.retired_key_ids().map(|id| (id, KeyState::Destroyed));
            for (id, state) in self.indexes.withheld().copied().merge(erased).dedup() {
                hash.update([state as u8]);
                hash.update(id.as_bytes());
            }
            for ((keyring, key), until) in &self.expiries {
                hash.update(b"expiry");
                hash.update(keyring.as_bytes());
                if let Some(key) = key {
                    hash.update(key.as_bytes());
                }
                hash.update(until.0.to_be_bytes());
            }
            for fork in self.histories.values().flat_map(|history| &history.forks) {
                hash.update([u8::MAX - 1]);
                hash.update(fork.statement.as_bytes());
            }
            for head in self.policies.values().flatten() {
                hash.update([u8::MAX]);
                hash.update(head.statement.as_bytes());
            }
            for halt in self.halts.values() {
                hash.update([u8::MAX - 2]);
                hash.update(halt.statement.as_bytes());
            }
        }
        hash.finalize().into()
    }

    /// Returns the namespaces that enclose `namespace`, starting with itself.
    pub fn enclosing(&self, namespace: NamespaceId) -> Vec<NamespaceId> {
        let mut path = Vec::new();
        let mut next = Some(namespace);
        while let Some(id) = next {
            // Only the answer of a dishonest node can have a cycle.
            if path.len() > self.namespaces.len() {
                break;
            }
            path.push(id);
            next = self.namespaces.get(&id).and_then(|namespace| namespace.parent);
        }
        path
    }

    /// Finds a namespace by its path, such as `payments/dev`.
    pub fn find_namespace(&self, path: &str) -> Lookup<NamespaceId> {
        let mut parents: Vec<Option<NamespaceId>> = vec![None];
        for name in path.split('/') {
            let here: Vec<Option<NamespaceId>> = self
                .namespaces
                .iter()
                .filter(|(_, namespace)| parents.contains(&namespace.parent) && namespace.names.contains(name))
                .map(|(id, _)| Some(*id))
                .collect();
            parents = here;
        }
        lookup(parents.into_iter().flatten())
    }

    /// Finds a keyring by its namespace and name.
    pub fn find_keyring(&self, namespace: NamespaceId, name: &str) -> Lookup<KeyringId> {
        let named = self.keyrings.iter().filter(|(_, keyring)| keyring.namespace == namespace);
        lookup(named.filter(|(_, keyring)| keyring.names.contains(name)).map(|(id, _)| *id))
    }

    /// Finds a key by its keyring and name.
    pub fn find_key(&self, keyring: KeyringId, name: &str) -> Lookup<KeyId> {
        let candidates = self.indexes.keys_named(keyring, name).merge(self.retired_keys_named(keyring, name)).dedup();
        let is_named = |id: &KeyId| self.key(id).is_some_and(|key| key.has_name(keyring, name));
        lookup(candidates.filter(is_named))
    }

    /// Returns the hashes of all ciphertexts that nodes keep: those of live keys and keyrings, and the copies of headers.
    pub fn wanted_blobs(&self) -> BTreeSet<BlobHash> {
        self.wanted_capsules().chain(self.indexes.ciphertexts().chain(self.indexes.headers.keys()).copied()).collect()
    }

    /// Returns true if [`TenantState::wanted_blobs`] contains a ciphertext.
    pub fn wants_blob(&self, hash: &BlobHash) -> bool {
        self.indexes.headers.contains_key(hash) || self.keys_need_blob(hash)
    }

    /// Returns true if a live key or keyring needs a ciphertext.
    pub fn keys_need_blob(&self, hash: &BlobHash) -> bool {
        self.is_of_live_key(hash) || self.wanted_capsules().any(|capsule| capsule == *hash)
    }

    /// Returns true if a ciphertext belongs to a version or to the attributes of a live key.
    pub(crate) fn is_of_live_key(&self, hash: &BlobHash) -> bool {
        self.indexes.has_ciphertext(hash)
    }

    /// Returns the capsules of the generations that a node may still have to open, and their envelopes.
    pub(crate) fn wanted_capsules(&self) -> impl Iterator<Item = BlobHash> {
        let needed = self.needed_generations();
        let generations = self.keyrings.values().flat_map(|keyring| &keyring.generations);
        let generations = generations.filter(move |generation| needed.contains(&generation.id));
        generations.flat_map(|generation| generation.generation.ciphertexts())
    }

    /// Returns the ciphertexts of the destroyed keys whose erasure is after the last block. A backup needs them, because the admins
    /// may still cancel the destruction.
    pub fn revocable_blobs(&self) -> BTreeSet<BlobHash> {
        self.blobs_revocable_at(self.last_block)
    }

    /// Like [`TenantState::revocable_blobs`], but without the keys that are erased by `now`.
    pub fn blobs_revocable_at(&self, now: WallTime) -> BTreeSet<BlobHash> {
        let waiting = self.destroyed().filter(|(_, key)| !self.is_erased(key, now));
        waiting.flat_map(|(id, _)| self.revocable_blobs_of(id)).collect()
    }

    /// Returns the part of [`TenantState::revocable_blobs`] that one key needs.
    pub(crate) fn revocable_blobs_of(&self, id: &KeyId) -> Vec<BlobHash> {
        let Some(key) = self.keys.get(id).filter(|key| key.erase_after > Some(self.last_block)) else {
            return Vec::new();
        };
        let mut blobs: Vec<BlobHash> = key.kept_attributes().copied().collect();
        blobs.extend(self.header_copies_of(*id, None).filter_map(|copy| copy.ciphertext));
        for version in key.versions.iter().map(|version| &version.wrapped) {
            blobs.extend(version.ciphertexts());
            let leased = self.to_lease(&version.sealed_to(key.keyring));
            if !self.is_closed(&leased) {
                let generation = self.keyrings.get(&key.keyring).and_then(|keyring| keyring.generation(&leased));
                blobs.extend(generation.into_iter().flat_map(|generation| generation.generation.ciphertexts()));
            }
        }
        blobs
    }

    /// Returns the destroyed keys in memory, ordered by the time when their ciphertexts are to be erased.
    pub fn destroyed(&self) -> impl Iterator<Item = (&KeyId, &Arc<Key>)> {
        self.indexes.erasures().filter_map(|(_, id)| Some((id, self.keys.get(id)?)))
    }
}

fn lookup<T>(found: impl Iterator<Item = T>) -> Lookup<T> {
    let mut found: Vec<T> = found.collect();
    match found.len() {
        0 => Lookup::None,
        1 => found.pop().map_or(Lookup::None, Lookup::One),
        _ => Lookup::Ambiguous(found),
    }
}
