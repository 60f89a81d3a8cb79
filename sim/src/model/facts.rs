//! Derives the facts from a set of statements: admins, nodes, roots, keys, policies, bindings and denials, each by its
//! own simple rule.

mod effects;
mod erasures;
pub mod fleets;
mod heirs;
mod keys;
mod machines;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{
    Approval, BackupRequirement, Body, ClientRevocation, CommitteeSpec, CustodyClass, EditOp, EnrolmentVote,
    EvidenceKind, GenerationRef, HardwareRef, InstanceFacts, Issuer, KeyState, Named, NewFleet, Owner, Placement, Role,
    Scope, Subject, Verdict,
};
use keymesh_wire::ids::{
    BlobHash, KeyId, KeyringId, MeshId, NamespaceId, NodeId, PrincipalId, RootId, StatementId, VersionId,
};
use keymesh_wire::receipt::VerifiedReceipt;
use keymesh_wire::time::{Millis, WallTime};
use sha2::{Digest, Sha256};

use super::epochs;
use super::generations::{self, Generation};
use super::rights::Rights;
use super::roles::{RoleAssignment, can, name_in};
use super::statement_log::StatementLog;
use super::succession::{self, Decided};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Keyring {
    pub namespace: NamespaceId,
    pub root: RootId,
    /// The root that it was created under.
    pub first_root: RootId,
    pub class: CustodyClass,
}

impl Keyring {
    /// Returns the root to which a version is sealed, directly or through its generation.
    pub fn root_of(&self, generations: &BTreeMap<GenerationRef, Generation>, of: &GenerationRef) -> Option<RootId> {
        match self.class {
            CustodyClass::Quorum => Some(of.opened.map_or(self.first_root, RootId::from)),
            CustodyClass::Leased { .. } => generations.get(of).map(|generation| generation.root),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    pub keyring: KeyringId,
    /// Its versions, ordered by time.
    pub versions: Vec<VersionId>,
    /// The newest version, preferably of an author who still has the right to create it.
    pub newest: Option<VersionId>,
    /// The generation to which the newest version is sealed.
    pub sealed_to: Option<GenerationRef>,
    /// The author of the newest version.
    pub author: Option<PrincipalId>,
    pub state: KeyState,
    /// True if a block has made its erasure final.
    pub is_erased: bool,
    /// The versions that have ended one by one.
    pub ended: Vec<VersionId>,
    /// The ciphertext of its attributes.
    pub attributes: Option<BlobHash>,
    pub owner: Option<Owner>,
    /// The end of the last loan to each machine.
    pub loans: BTreeMap<Owner, WallTime>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Root {
    pub committees: Vec<Committee>,
    /// True if, in every committee, all members attest the same outcome.
    pub is_made: bool,
    /// True if it is made, and enough shares are left to open it.
    pub live: bool,
    pub decided: Decided,
}

/// One committee of a root, with the members of all its sharings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committee {
    /// The epoch of the current sharing.
    pub epoch: u32,
    /// The members of all sharings so far, by epoch.
    pub sharings: Vec<CommitteeSpec>,
    /// Earlier epochs of which enough shares to open the root may be left.
    pub unclosed: BTreeSet<u32>,
    /// True if the next epoch has two certificates.
    pub frozen: bool,
    /// True if too few members still have shares of the current epoch to open the root.
    pub is_erased: bool,
}

impl Committee {
    /// Returns the members of the current sharing.
    pub fn spec(&self) -> &CommitteeSpec {
        &self.sharings[self.epoch as usize]
    }

    /// Returns the epochs whose shares may be in use, the current one last.
    pub(crate) fn in_use(&self) -> impl Iterator<Item = u32> + '_ {
        self.unclosed.iter().copied().chain([self.epoch])
    }

    /// Returns the members of the sharings that may be in use.
    pub(crate) fn specs_in_use(&self) -> impl Iterator<Item = &CommitteeSpec> {
        self.in_use().map(|epoch| &self.sharings[epoch as usize])
    }
}

/// A denial of an agent or an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denial {
    pub subject: Subject,
    /// The custodians that report to hold it.
    pub witnesses: BTreeSet<NodeId>,
    /// True if every quorum contains an honest custodian that holds it.
    pub effective: bool,
}

/// The statements that prove two machines, each with the only key that it withholds, or None if it withholds all keys.
pub(crate) type Forks = BTreeMap<StatementId, Option<KeyId>>;

/// An emergency stop of releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Halt {
    /// The last of the statements that determine it.
    pub statement: StatementId,
    /// Its end, if only one admin supports it.
    pub until: Option<WallTime>,
}

/// The facts that follow from a set of statements of one document.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// The mesh of a tenant.
    pub mesh: Option<MeshId>,
    /// True if an authorised author signed a statement that this software does not know.
    pub above: bool,
    /// The number of blocks.
    pub blocks: usize,
    /// The time of the last one.
    pub clock: WallTime,
    /// True if the rules of level 3 apply.
    pub is_at_level_3: bool,
    pub is_at_level_7: bool,
    /// The nodes that vote on the next block.
    pub voters: BTreeSet<NodeId>,
    /// Admins; the value is true for suspended ones.
    pub admins: BTreeMap<PrincipalId, bool>,
    /// The nodes of the mesh.
    pub members: BTreeSet<NodeId>,
    /// The nodes on which a tenant is placed.
    pub nodes: BTreeMap<NodeId, Placement>,
    /// The providers that may open a root alone.
    pub accepted_providers: BTreeSet<String>,
    /// Roles with their holders, scopes and names, and who answers for the holder of a delegated role.
    pub grants: BTreeSet<(PrincipalId, Role, Scope, String, Option<PrincipalId>)>,
    /// Effective policies. A scope can have several after a partition.
    pub policies: BTreeMap<Scope, BTreeMap<StatementId, String>>,
    /// The approvers' decisions by agent and key.
    pub approvals: BTreeMap<(PrincipalId, KeyId), BTreeMap<PrincipalId, Verdict>>,
    /// For each agent, the start of its accepted history, and the proofs of two machines since then.
    pub histories: BTreeMap<PrincipalId, (Option<WallTime>, Forks)>,
    /// The time and the ciphertext of the copy of each header, by key and volume.
    pub headers: BTreeMap<(KeyId, PrincipalId), (WallTime, Option<BlobHash>)>,
    /// Maximum number of keys by scope.
    pub quotas: BTreeMap<Scope, u64>,
    /// Emergency stops of releases by scope.
    pub halts: BTreeMap<Scope, Halt>,
    /// Maximum age of keys by scope.
    pub max_ages: BTreeMap<Scope, Millis>,
    pub required_backup: Option<BackupRequirement>,
    /// The ends of keyrings and keys.
    pub expiries: BTreeMap<(KeyringId, Option<KeyId>), WallTime>,
    /// The nodes that confirmed the erasure of each key, and when.
    pub erasures: BTreeMap<KeyId, BTreeMap<NodeId, WallTime>>,
    /// The registrations of gateway clients, each with the revoked machines, by keyring and name.
    pub clients: BTreeMap<(KeyringId, String), (StatementId, BTreeSet<String>)>,
    /// The machines that were ever registered as gateways for clients of a keyring.
    pub gateways: BTreeMap<KeyringId, BTreeSet<PrincipalId>>,
    /// Hashes of trusted certificates.
    pub evidence: BTreeSet<BlobHash>,
    pub roots: BTreeMap<RootId, Root>,
    /// Namespaces with their parents.
    pub namespaces: BTreeMap<NamespaceId, Option<NamespaceId>>,
    pub keyrings: BTreeMap<KeyringId, Keyring>,
    /// Generations of leased keyrings.
    pub generations: BTreeMap<KeyringId, BTreeMap<GenerationRef, Generation>>,
    /// The generation to which new versions are sealed.
    pub current: BTreeMap<KeyringId, GenerationRef>,
    pub keys: BTreeMap<KeyId, Key>,
    /// Keys whose newest version must be replaced, because an expelled principal could read it or its generation is
    /// accused.
    pub due: BTreeSet<KeyId>,
    pub names: BTreeMap<Named, BTreeSet<String>>,
    /// Instances that are bound for the keys of a root, with their agents.
    pub bound: BTreeMap<(RootId, String), (PrincipalId, InstanceFacts)>,
    /// The ends of those that are in fleets. They stay bound afterwards.
    pub ends: BTreeMap<(RootId, String), WallTime>,
    /// Agents that are not bound for the keys of a root, because another one has enough votes for their instance, too.
    pub rivals: BTreeSet<(RootId, PrincipalId)>,
    /// The votes on each instance, with their authors.
    pub votes: BTreeMap<String, Vec<(NodeId, EnrolmentVote)>>,
    /// The last definitions of each fleet.
    pub fleets: BTreeMap<String, Vec<NewFleet>>,
    /// The trusted issuers, by their hashes.
    pub issuers: BTreeMap<BlobHash, Issuer>,
    /// The versions that machines generated.
    pub own_versions: BTreeMap<KeyId, Vec<fleets::OwnVersion>>,
    pub denials: BTreeMap<StatementId, Denial>,
    /// Subjects of revocations that a later denial of their author voids, which only happens without blocks.
    pub voided: BTreeSet<Subject>,
    /// Subjects of revocations that the admins lifted.
    pub lifted: BTreeSet<Subject>,
    /// Effective changes of custody, carried out or not.
    pub changes: BTreeSet<StatementId>,
    /// Pending proposals.
    pub waiting: BTreeSet<StatementId>,
    /// Custodians whose shares are permanently lost.
    pub lost: BTreeSet<NodeId>,
    /// Number of admins that a guarded change needs.
    pub endorsements: usize,
    /// Descriptive fields by path; concurrent edits leave several texts.
    pub fields: BTreeMap<Vec<String>, BTreeSet<String>>,
}

impl Facts {
    /// Derives the facts from the known statements.
    pub fn of(log: &StatementLog, rights: &Rights<'_>) -> Self {
        let mut facts = Self { admins: rights.admins(), nodes: rights.nodes(), ..Self::default() };
        if let Some(Body::TenantGenesis(genesis)) = log.body(0) {
            facts.mesh = Some(genesis.mesh);
        }
        let read = Reading { log, rights };
        (facts.blocks, facts.is_at_level_3) = (rights.blocks(), rights.is_at_level_3());
        facts.is_at_level_7 = rights.is_at_level_7();
        facts.voters = rights.voters();
        facts.members = read.members();
        facts.accepted_providers = read.accepted_providers();
        facts.waiting = read.waiting();
        (facts.lost, facts.endorsements) = (rights.lost(), rights.endorsements());
        facts.fields = read.fields();
        facts.above = !rights.unknown_statements().is_empty();
        facts.grants = read.grants();
        facts.policies = read.policies();
        facts.quotas = read.limits("set-quota", |body| match body {
            Body::SetQuota(quota) => Some((quota.scope, quota.keys)),
            _ => None,
        });
        facts.max_ages = read.limits("set-max-age", |body| match body {
            Body::SetMaxAge(limit) => Some((limit.scope, limit.age)),
            _ => None,
        });
        let mut required = read.limits("require-backup", |body| match body {
            Body::RequireBackup(required) => Some((Scope::Tenant, required.clone())),
            _ => None,
        });
        facts.required_backup = required.remove(&Scope::Tenant);
        (facts.expiries, facts.erasures) = (read.expiries(), read.erasures());
        facts.approvals = read.approvals();
        facts.histories = read.histories();
        facts.headers = read.headers();
        (facts.clients, facts.gateways) = (read.clients(), read.gateways());
        facts.evidence = read.evidence();
        (facts.issuers, facts.fleets, facts.clock) = (read.issuers(&facts.evidence), read.fleets(), rights.clock());
        facts.namespaces = read.namespaces();
        facts.roots = read.roots();
        facts.keyrings = read.keyrings(&facts.roots);
        facts.halts = read.halts(&facts);
        facts.generations = read.generations();
        let nodes = facts.nodes.values();
        let lessees: BTreeSet<NodeId> = nodes.filter(|placed| placed.lessee).map(|placed| placed.node).collect();
        let newest = facts.generations.iter().filter_map(|(id, all)| {
            let present = all.iter().filter(|(_, one)| !one.is_copy && one.root == facts.keyrings[id].root);
            let present = present.map(|(id, one)| (*id, one.clone())).collect();
            Some((*id, generations::current(&present, &lessees)?))
        });
        facts.current = newest.collect();
        facts.denials = read.denials(&facts.roots);
        facts.own_versions = read.own_versions(&facts);
        facts.keys = read.keys(&facts);
        facts.erasures.retain(|key, _| facts.keys.get(key).is_some_and(|key| key.state == KeyState::Destroyed));
        let due = facts.keys.iter().filter(|(_, key)| {
            let generation = key.sealed_to.and_then(|of| facts.generations.get(&of.keyring)?.get(&of));
            let taken = |known: &Generation| {
                !known.expelled.is_empty() || known.accusers.intersection(&lessees).next().is_some()
            };
            let ring = facts.keyrings.get(&key.keyring);
            let none = BTreeMap::new();
            let generations = facts.generations.get(&key.keyring).unwrap_or(&none);
            let root = ring.zip(key.sealed_to).and_then(|(ring, of)| ring.root_of(generations, &of));
            let is_replaced = root.is_some_and(|root| Some(root) != ring.map(|ring| ring.root));
            let is_exposed = generation.is_some_and(taken) || is_replaced || facts.is_by_former(key);
            key.state < KeyState::Deactivated && is_exposed
        });
        facts.due = due.map(|(id, _)| *id).collect();
        facts.names = read.names(&facts.own_versions);
        facts.changes = read.changes();
        facts.lifted = read.lifted_revocations();
        facts.voided = read.voided();
        let forgotten = read.forgotten(&facts.denials);
        facts.votes = read.votes();
        facts.votes.retain(|instance, _| !forgotten.contains(instance));
        for (of, mut claims) in read.valid_claims(&facts.roots, &facts.denials) {
            if claims.iter().any(|(agent, ..)| *agent != claims[0].0) {
                facts.rivals.extend(claims.iter().map(|(agent, ..)| (of.0, *agent)));
            } else if !forgotten.contains(&of.1) {
                let (agent, machine, end) = claims.swap_remove(0);
                facts.ends.extend((end != WallTime(u64::MAX)).then(|| (of.clone(), end)));
                facts.bound.insert(of, (agent, machine));
            }
        }
        facts
    }

    /// Returns true if the author of a key's newest version is neither a gateway of the keyring nor may create versions there.
    /// A machine may until its agent's key is revoked.
    fn is_by_former(&self, key: &Key) -> bool {
        let Some(author) = key.author else { return false };
        if self.own_versions.values().flatten().any(|own| Some(own.vote.version.version) == key.newest) {
            return self.is_revoked(&Subject::Agent(author));
        }
        let place = Scope::Keyring(key.keyring);
        let creates = |(who, role, scope, ..): &(PrincipalId, Role, Scope, String, Option<PrincipalId>)| {
            let is_in_use = self.is_at_level_3 || !matches!(scope, Scope::Keyring(_));
            *who == author && can(*role, Role::KeyMaker) && is_in_use && self.contains(scope, &place)
        };
        let is_gateway = self.gateways.get(&key.keyring).is_some_and(|gateways| gateways.contains(&author));
        !self.admins.contains_key(&author) && !self.grants.iter().any(creates) && !is_gateway
    }

    /// Derives only the roots from the known statements.
    pub(crate) fn roots_of(log: &StatementLog, rights: &Rights<'_>) -> BTreeMap<RootId, Root> {
        Reading { log, rights }.roots()
    }

    /// Returns the instance to which an agent's key is bound for the keys of a root, if there is exactly one.
    pub(crate) fn instance_of(&self, agent: &PrincipalId, root: &RootId) -> Option<&InstanceFacts> {
        let mut bound = self.bound.iter().filter(|((of, _), (who, _))| of == root && who == agent);
        let only = bound.next();
        only.filter(|_| bound.next().is_none()).map(|(_, (_, facts))| facts)
    }

    pub(crate) fn is_revoked(&self, subject: &Subject) -> bool {
        self.denials.values().any(|denial| denial.subject == *subject)
    }

    /// Returns true if two machines use an agent's key, and that withholds this key.
    pub(crate) fn is_held(&self, agent: &PrincipalId, key: &KeyId) -> bool {
        let mut forks = self.histories.get(agent).into_iter().flat_map(|(_, forks)| forks.values());
        forks.any(|only| only.is_none_or(|only| only == *key))
    }

    /// Returns true if an agent's key is or was revoked.
    pub(crate) fn was_revoked(&self, agent: &PrincipalId) -> bool {
        let agent = Subject::Agent(*agent);
        self.lifted.contains(&agent) || self.is_revoked(&agent)
    }

    /// Like [`Facts::was_revoked`], but includes revocations whose authors have lost the right to revoke since.
    pub(crate) fn was_ever_revoked(&self, agent: &PrincipalId) -> bool {
        self.was_revoked(agent) || self.voided.contains(&Subject::Agent(*agent))
    }

    /// Returns a denial that applies to an agent on an instance.
    pub fn denial_of(&self, agent: &PrincipalId, machine: &InstanceFacts) -> Option<StatementId> {
        let denied = self.denials.iter().find(|(_, denial)| is_about(&denial.subject, agent, Some(machine)));
        denied.map(|(id, _)| *id)
    }

    /// Returns true if a scope contains another one.
    fn contains(&self, scope: &Scope, place: &Scope) -> bool {
        let inside = match place {
            Scope::Tenant => None,
            Scope::Namespace(namespace) => Some(*namespace),
            Scope::Keyring(keyring) => self.keyrings.get(keyring).map(|keyring| keyring.namespace),
        };
        let around = inside.map(|namespace| self.around(namespace)).unwrap_or_default();
        *scope == Scope::Tenant || scope == place || around.into_iter().any(|around| Scope::Namespace(around) == *scope)
    }

    /// Returns the halt that stops the releases of a keyring's keys at a node's time.
    pub(crate) fn halt_of(&self, keyring: &KeyringId, now: WallTime) -> Option<StatementId> {
        let stops = |(scope, halt): &(&Scope, &Halt)| {
            halt.until.is_none_or(|until| now < until) && self.contains(scope, &Scope::Keyring(*keyring))
        };
        self.halts.iter().find(stops).map(|(_, halt)| halt.statement)
    }

    /// Returns true if this statement halts releases until admins lift the halt.
    pub(crate) fn has_lasting_halt(&self, statement: &StatementId) -> bool {
        self.halts.values().any(|halt| halt.statement == *statement && halt.until.is_none())
    }

    /// Returns a namespace and all its ancestors.
    pub(crate) fn around(&self, namespace: NamespaceId) -> Vec<NamespaceId> {
        let mut path = vec![namespace];
        while let Some(Some(Some(parent))) = path.last().map(|last| self.namespaces.get(last))
            && !path.contains(parent)
        {
            path.push(*parent);
        }
        path
    }
}

/// Returns true if a denial applies to an agent, its instance or its fleet.
pub(crate) fn is_about(subject: &Subject, agent: &PrincipalId, machine: Option<&InstanceFacts>) -> bool {
    match subject {
        Subject::Agent(denied) => denied == agent,
        Subject::Instance(denied) => machine.is_some_and(|machine| machine.instance == *denied),
        Subject::Fleet(denied) => machine.is_some_and(|machine| machine.launched_by == format!("fleet:{denied}")),
    }
}

struct Reading<'r, 's> {
    log: &'s StatementLog,
    rights: &'r Rights<'s>,
}

impl Reading<'_, '_> {
    /// Returns the valid statements of a kind, ordered by id.
    fn counting(&self, kind: &str) -> Vec<usize> {
        let mut places: Vec<usize> = self.rights.known_of(kind).filter(|place| self.rights.counts(*place)).collect();
        places.sort_by_key(|place| self.log.id(*place));
        places
    }

    fn saw(&self, later: usize, earlier: usize) -> bool {
        self.log.ancestors(later).has(earlier)
    }

    fn members(&self) -> BTreeSet<NodeId> {
        let removals = self.counting("remove-node");
        let mut members = BTreeSet::new();
        for admission in self.counting("admit-node") {
            let Some(Body::AdmitNode(card)) = self.log.body(admission) else { continue };
            let gone = removals.iter().any(|removal| {
                matches!(self.log.body(*removal), Some(Body::RemoveNode(node)) if *node == card.node)
                    && !self.saw(admission, *removal)
            });
            // A later admission that follows the removal counts separately, so superseded admissions need no special
            // treatment.
            if !gone && !self.rights.is_left_behind(self.rights.now(), &card.node) {
                members.insert(card.node);
            }
        }
        members
    }

    fn waiting(&self) -> BTreeSet<StatementId> {
        let known = self.log.kinds().flat_map(|kind| self.rights.known_of(kind));
        known.filter(|place| self.rights.waits(*place)).map(|place| self.log.id(place)).collect()
    }

    /// A text stays until a later edit replaces or deletes it, or deletes one of its ancestors.
    fn fields(&self) -> BTreeMap<Vec<String>, BTreeSet<String>> {
        let edits = self.counting("edit");
        let ends = |op: &EditOp, at: &[String]| match op {
            EditOp::Put { path, .. } => path == at,
            EditOp::Delete { path } => at.starts_with(path),
        };
        let ops = |edit: usize| match self.log.body(edit) {
            Some(Body::Edit(ops)) => ops.as_slice(),
            _ => &[],
        };
        let mut fields: BTreeMap<Vec<String>, BTreeSet<String>> = BTreeMap::new();
        for edit in &edits {
            for (number, op) in ops(*edit).iter().enumerate() {
                let EditOp::Put { path, value } = op else { continue };
                let again = ops(*edit)[number + 1..].iter().any(|later| ends(later, path));
                let after = edits.iter().filter(|other| self.saw(**other, *edit));
                if !again && !after.into_iter().any(|other| ops(*other).iter().any(|later| ends(later, path))) {
                    fields.entry(path.clone()).or_default().insert(value.clone());
                }
            }
        }
        fields
    }

    fn grants(&self) -> BTreeSet<(PrincipalId, Role, Scope, String, Option<PrincipalId>)> {
        let held = self.rights.grants();
        let grant = |given: &RoleAssignment| {
            let (who, role, scope) = given.what;
            let sponsor = self.rights.is_at_level_3().then(|| self.rights.sponsor(given, &held));
            let name = name_in(self.log.body(given.place)).to_owned();
            (who, role, scope, name, sponsor.filter(|sponsor| *sponsor != who))
        };
        held.iter().map(grant).collect()
    }

    fn approvals(&self) -> BTreeMap<(PrincipalId, KeyId), BTreeMap<PrincipalId, Verdict>> {
        let approvals: Vec<(usize, &Approval)> = (self.counting("approve").into_iter())
            .filter_map(|place| match self.log.body(place) {
                Some(Body::Approve(approval)) => Some((place, approval)),
                _ => None,
            })
            .collect();
        let rank = |place: usize, approval: &Approval| {
            (self.log.height(place), approval.verdict, approval.uses, self.log.id(place))
        };
        let mut all: BTreeMap<(PrincipalId, KeyId), BTreeMap<PrincipalId, Verdict>> = BTreeMap::new();
        for (place, approval) in &approvals {
            let who = self.log.author(*place);
            let same = |other: &&(usize, &Approval)| {
                self.log.author(other.0) == who && (other.1.agent, other.1.key) == (approval.agent, approval.key)
            };
            let best = approvals.iter().filter(same).map(|(place, approval)| rank(*place, approval)).max();
            let restore = self.rights.restored().filter(|restored| restored.ends_approvals);
            let has_ended = approval.until <= self.rights.clock()
                || (approval.verdict == Verdict::Approve && restore.is_some_and(|of| !self.saw(*place, of.place)));
            if best == Some(rank(*place, approval)) && !has_ended {
                all.entry((approval.agent, approval.key)).or_default().insert(who, approval.verdict);
            }
        }
        all
    }

    fn histories(&self) -> BTreeMap<PrincipalId, (Option<WallTime>, Forks)> {
        let mut all: BTreeMap<PrincipalId, (Option<WallTime>, Forks)> = BTreeMap::new();
        for place in self.counting("begin-history") {
            if let Some(Body::BeginHistory(new)) = self.log.body(place) {
                let latest = self.log.at(place).time().plus(Millis::seconds(3600));
                let (begins, _) = all.entry(new.agent).or_default();
                *begins = (*begins).max(Some(new.until.min(latest)));
            }
        }
        for place in self.counting("report-fork") {
            let Some(Body::ReportFork(fork)) = self.log.body(place) else { continue };
            let begins = all.get(&fork.agent).and_then(|(begins, _)| *begins);
            let Ok(receipts) = fork.receipts() else { continue };
            let ours = |shown: &VerifiedReceipt| Some(shown.tenant.into()) == self.log.document();
            if receipts.iter().all(|shown| ours(shown) && Some(shown.issued) > begins) {
                // Within one boot, a machine most likely opened a copy of a volume next to the volume itself.
                let [known, shown] = receipts.each_ref().map(|shown| shown.receipt.volume_and_boot().1);
                let withheld = (!known.is_empty() && known == shown).then_some(receipts[0].key);
                all.entry(fork.agent).or_default().1.insert(self.log.id(place), withheld);
            }
        }
        all
    }

    fn headers(&self) -> BTreeMap<(KeyId, PrincipalId), (WallTime, Option<BlobHash>)> {
        let mut all: BTreeMap<_, (WallTime, Option<BlobHash>)> = BTreeMap::new();
        for place in self.counting("copy-header") {
            if let Some(Body::CopyHeader(signed)) = self.log.body(place) {
                let latest = all.entry((signed.change.key, signed.change.volume)).or_default();
                *latest = (*latest).max((signed.change.time, signed.change.ciphertext));
            }
        }
        all
    }

    /// Returns the limit of each scope: the lowest of those that no later statement replaces.
    fn limits<T: Clone + Ord>(
        &self,
        kind: &str,
        read: impl Fn(&Body) -> Option<(Scope, Option<T>)>,
    ) -> BTreeMap<Scope, T> {
        let set = self.counting(kind);
        let limit = |place: usize| self.log.body(place).and_then(&read);
        let mut limits: BTreeMap<Scope, T> = BTreeMap::new();
        for place in &set {
            let Some((scope, value)) = limit(*place) else { continue };
            let newer = |other: &usize| self.saw(*other, *place) && limit(*other).is_some_and(|(of, _)| of == scope);
            if let Some(value) = value.filter(|_| !set.iter().any(newer)) {
                let lowest = limits.remove(&scope).into_iter().fold(value, Ord::min);
                limits.insert(scope, lowest);
            }
        }
        limits
    }

    /// Returns the earliest end of each keyring and key that the admins did not lift.
    fn expiries(&self) -> BTreeMap<(KeyringId, Option<KeyId>), WallTime> {
        let mut ends: BTreeMap<(KeyringId, Option<KeyId>), WallTime> = BTreeMap::new();
        for place in self.counting("set-expiry").into_iter().filter(|place| !self.was_undone(*place)) {
            if let Some(Body::SetExpiry(expiry)) = self.log.body(place) {
                let end = ends.entry((expiry.keyring, expiry.key)).or_insert(expiry.until);
                *end = expiry.until.min(*end);
            }
        }
        ends
    }

    /// Returns the nodes that confirmed the erasure of a key after someone proposed to destroy it.
    fn erasures(&self) -> BTreeMap<KeyId, BTreeMap<NodeId, WallTime>> {
        let mut erased: BTreeMap<KeyId, BTreeMap<NodeId, WallTime>> = BTreeMap::new();
        let destroys = |place: usize, key: &KeyId| match self.log.body(place) {
            Some(Body::SetKeyState(change)) => (change.key, change.state) == (*key, KeyState::Destroyed),
            _ => false,
        };
        for place in self.counting("confirm-erasure") {
            let Some(Body::ConfirmErasure(keys)) = self.log.body(place) else { continue };
            let (node, time) = (self.log.author(place), self.log.at(place).time());
            let saw_it_end = |key: &&KeyId| {
                self.log.of_kind("set-key-state").any(|earlier| destroys(earlier, key) && self.saw(place, earlier))
            };
            for key in keys.iter().filter(saw_it_end) {
                let first = erased.entry(*key).or_default().entry(node).or_insert(time);
                *first = time.min(*first);
            }
        }
        erased
    }

    fn policies(&self) -> BTreeMap<Scope, BTreeMap<StatementId, String>> {
        let set = self.counting("set-policy");
        let policy = |place: usize| match self.log.body(place) {
            Some(Body::SetPolicy(policy)) => Some(policy),
            _ => None,
        };
        let mut policies: BTreeMap<Scope, BTreeMap<StatementId, String>> = BTreeMap::new();
        for place in &set {
            let Some(this) = policy(*place) else { continue };
            let newer =
                |other: &usize| self.saw(*other, *place) && policy(*other).is_some_and(|o| o.scope == this.scope);
            if !set.iter().any(newer) {
                policies.entry(this.scope).or_default().insert(self.log.id(*place), this.text.clone());
            }
        }
        // A policy that still waits for a block can already forbid. In a scope without another policy, it permits
        // nothing.
        for place in self.rights.known_of("set-policy").filter(|place| self.rights.is_agreed(*place)) {
            let Some(this) = policy(place) else { continue };
            let is_replaced = |other: &usize| {
                self.saw(*other, place) && policy(*other).is_some_and(|other| other.scope == this.scope)
            };
            if !set.iter().any(is_replaced) {
                let heads = policies.entry(this.scope).or_default();
                if heads.is_empty() {
                    heads.insert(self.log.id(0), String::new());
                }
                heads.insert(self.log.id(place), this.text.clone());
            }
        }
        policies
    }

    /// A halt by one admin lasts for an hour. It has no end if another admin halted the same scope within that hour, or if
    /// there was no other admin. Unless one block contains both halts, the later block must be made within that hour, too.
    fn halts(&self, facts: &Facts) -> BTreeMap<Scope, Halt> {
        let since = |place: usize| {
            let signed = self.log.at(place).time();
            self.rights.final_since(place).map_or(signed, |block| block.min(signed))
        };
        let end = |place: usize| since(place).plus(Millis::seconds(3600));
        let (block, clock) = (|place: usize| self.rights.final_since(place), self.rights.clock());
        let are_together = |place: usize, other: usize| match (block(place), block(other)) {
            (here, there) if here == there => true,
            (Some(here), there) if there.is_none_or(|there| here < there) => there.unwrap_or(clock) < end(place),
            (here, _) => here.unwrap_or(clock) < end(other),
        };
        let lifts = self.counting("resume");
        let is_lifted = |place: usize, scope: &Scope| {
            lifts.iter().any(|lift| {
                matches!(self.log.body(*lift), Some(Body::Resume(over)) if facts.contains(over, scope))
                    && self.saw(*lift, place)
            })
        };
        let mut made: BTreeMap<Scope, Vec<usize>> = BTreeMap::new();
        for place in self.counting("halt") {
            if let Some(Body::Halt(halt)) = self.log.body(place)
                && !is_lifted(place, &halt.scope)
            {
                made.entry(halt.scope).or_default().push(place);
            }
        }
        let mut halts = BTreeMap::new();
        for (scope, mut places) in made {
            places.sort_by_key(|place| (since(*place), self.log.id(*place)));
            let is_shared = |number: usize| {
                let place = places[number];
                let other = |other: &usize| {
                    let is_other = self.log.author(*other) != self.log.author(place);
                    is_other && since(place) < end(*other) && are_together(place, *other)
                };
                self.rights.admins_before(place) <= 1 || places[..number].iter().any(other)
            };
            let shared = (0..places.len()).find(|number| is_shared(*number));
            let last = places[shared.unwrap_or(places.len() - 1)];
            let until = shared.is_none().then(|| end(last));
            if until.is_none_or(|until| until > self.rights.clock()) {
                halts.insert(scope, Halt { statement: self.log.id(last), until });
            }
        }
        halts
    }

    /// A client has its last registration, unless a revocation that this one had not seen names the client.
    fn clients(&self) -> BTreeMap<(KeyringId, String), (StatementId, BTreeSet<String>)> {
        let mut revoked: Vec<(usize, &ClientRevocation)> = Vec::new();
        for place in self.counting("revoke-client") {
            if let Some(Body::RevokeClient(gone)) = self.log.body(place) {
                revoked.push((place, gone));
            }
        }
        let registered = self.counting("add-client");
        let name = |place: usize| match self.log.body(place) {
            Some(Body::AddClient(new)) => Some((new.keyring, new.name.clone())),
            _ => None,
        };
        let mut clients = BTreeMap::new();
        // These are ordered by id, so that of several last registrations, the one with the highest id remains.
        for place in &registered {
            let Some(client) = name(*place) else { continue };
            let (keyring, named) = &client;
            let of_client = || revoked.iter().filter(move |(_, gone)| gone.keyring == *keyring && gone.name == *named);
            let is_replaced =
                registered.iter().any(|other| self.saw(*other, *place) && name(*other).as_ref() == Some(&client));
            if is_replaced || of_client().any(|(other, gone)| gone.machine.is_none() && !self.saw(*place, *other)) {
                continue;
            }
            let machines = of_client().filter_map(|(_, gone)| gone.machine.clone()).collect();
            clients.insert(client, (self.log.id(*place), machines));
        }
        clients
    }

    fn gateways(&self) -> BTreeMap<KeyringId, BTreeSet<PrincipalId>> {
        let mut gateways: BTreeMap<KeyringId, BTreeSet<PrincipalId>> = BTreeMap::new();
        for place in self.counting("add-client") {
            if let Some(Body::AddClient(new)) = self.log.body(place) {
                gateways.entry(new.keyring).or_default().extend(&new.gateways);
            }
        }
        gateways
    }

    fn accepted_providers(&self) -> BTreeSet<String> {
        let provider = |place| match self.log.body(place) {
            Some(Body::AcceptProvider(provider)) => Some(provider.clone()),
            _ => None,
        };
        self.counting("accept-provider").into_iter().filter_map(provider).collect()
    }

    fn evidence(&self) -> BTreeSet<BlobHash> {
        let distrusted = self.counting("distrust-evidence");
        let mut believed = BTreeSet::new();
        for place in self.counting("trust-evidence").into_iter().filter(|place| !self.is_replaced_issuer(*place)) {
            let Some(Body::TrustEvidence(root)) = self.log.body(place) else { continue };
            let print = BlobHash::from_bytes(Sha256::digest(&root.certificate).into());
            let gone = distrusted.iter().any(|other| {
                matches!(self.log.body(*other), Some(Body::DistrustEvidence(gone)) if *gone == print)
                    && !self.saw(place, *other)
            });
            // From level 5 on, Intel's JSON files stay, because an earlier edition would count again.
            let is_edition = root.kind == EvidenceKind::TdxQuote && root.certificate.starts_with(b"{");
            if !gone || (is_edition && self.rights.is_at_level_5()) {
                believed.insert(print);
            }
        }
        believed
    }

    fn namespaces(&self) -> BTreeMap<NamespaceId, Option<NamespaceId>> {
        let made = self.counting("create-namespace").into_iter();
        made.filter_map(|place| match self.log.body(place) {
            Some(Body::CreateNamespace(new)) => Some((NamespaceId::from(self.log.id(place)), new.parent)),
            _ => None,
        })
        .collect()
    }

    fn changes(&self) -> BTreeSet<StatementId> {
        let proposals = ["refresh-shares", "reshare-root"].into_iter().flat_map(|kind| self.counting(kind));
        proposals.map(|place| self.log.id(place)).collect()
    }

    fn roots(&self) -> BTreeMap<RootId, Root> {
        let mut roots = BTreeMap::new();
        let decided = succession::of(self.log, self.rights);
        let attested = self.counting("attest-root");
        let votes = epochs::EpochVotes::of(self.log, self.rights);
        for place in self.counting("propose-root") {
            let Some(Body::ProposeRoot(spec)) = self.log.body(place) else { continue };
            let id = RootId::from(self.log.id(place));
            let made = |number: u8, committee: &CommitteeSpec| {
                let mut said: BTreeMap<u32, BTreeMap<NodeId, BTreeSet<_>>> = BTreeMap::new();
                for place in &attested {
                    let Some(Body::AttestRoot(word)) = self.log.body(*place) else { continue };
                    let author = self.log.author(*place);
                    if (word.root, word.committee) == (id, number) && committee.members.contains(&author) {
                        let outcome = (word.transcript, word.public.clone());
                        said.entry(word.attempt).or_default().entry(author).or_default().insert(outcome);
                    }
                }
                said.values().any(|by| {
                    let mut all = by.values();
                    let common = all.next().cloned().unwrap_or_default();
                    let common = all.fold(common, |common, said| common.intersection(said).cloned().collect());
                    by.len() == committee.members.len() && common.len() == 1
                })
            };
            let mut is_whole = true;
            let mut committees = Vec::new();
            for (number, spec) in (0u8..).zip(&spec.committees) {
                let is_made = made(number, spec);
                is_whole &= is_made;
                committees.push(epochs::follow(&votes, id, number, spec, is_made));
            }
            let served = |term: u8| {
                let mut confirmed = self.counting("serve-hardware").into_iter();
                let of = HardwareRef { root: id, term };
                confirmed.any(|place| matches!(self.log.body(place), Some(Body::ServeHardware(known)) if *known == of))
            };
            is_whole &= (0u8..).zip(&spec.hardware).all(|(term, _)| served(term));
            let decided = decided.get(&id).copied().unwrap_or_default();
            let is_over = decided.retired && committees.iter().any(|committee| committee.is_erased);
            roots.insert(id, Root { committees, is_made: is_whole, live: is_whole && !is_over, decided });
        }
        roots
    }
}

/// I6: returns true if every live root has a committee in which, for every sharing that may be in use, n − t + 1 + f
/// members are among the holders.
pub(crate) fn is_effective<'r>(roots: impl Iterator<Item = &'r Root>, holders: &BTreeSet<NodeId>) -> bool {
    let enough = |spec: &CommitteeSpec| {
        let members: BTreeSet<NodeId> = spec.members.iter().copied().collect();
        let (n, t, f) = (spec.members.len(), usize::from(spec.threshold), usize::from(spec.faults));
        members.intersection(holders).count() + t > n + f
    };
    let mut live = roots.filter(|root| root.live);
    live.all(|root| root.committees.iter().any(|committee| committee.specs_in_use().all(enough)))
}
