//! The published view: all data that decisions read. It is immutable and shared by all workers.
//!
//! The step thread builds and publishes a new view whenever state, leases or shares change. Workers decide on the
//! current view when a request arrives, without a lock and without queueing behind gossip. A tenant's part is updated
//! only when its document changes, and then only where it changed.

mod agents;
mod envelopes;
mod prepared;
mod targets;
mod tokens;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use imbl::OrdMap;
use keymesh_custody::{KeyShare, Ristretto, RootPublic};
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::body::{EpochRef, GenerationRef, KeyState, NodeCard, Scope, WrappedVersion};
use keymesh_wire::evidence::Challenge;
use keymesh_wire::ids::{BlobHash, KeyId, KeyringId, MeshId, NodeId, RootId, StatementId, TenantId, VersionId};
use keymesh_wire::suite::Level;
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};
use keymesh_wire::token::KeysByAddress;

use crate::cold_store::Ciphertexts;
use crate::evidence::{EvidenceExpectation, EvidenceRoots};
use crate::policy::{Policy, ScopeHeads, Subject};
use crate::state::authority::Rule;
use crate::state::halts::Halt;
use crate::state::tenant::{Claim, RootCommittee, TenantState};

pub use agents::{Agents, BoundAgent};
pub(crate) use envelopes::EnvelopeOpener;
pub use envelopes::{GenerationSecret, SetSecrets};
use prepared::Prepared;
use targets::Targets;
pub use targets::{KeyTarget, class_name, with_request};

/// A custodian's share and its epoch.
#[derive(Debug)]
pub struct HeldShare {
    pub share: KeyShare<Ristretto>,
    /// The epoch of the sharing that it belongs to.
    pub epoch: u32,
}

/// A custodian's shares of the roots of one tenant, by root and committee.
pub(crate) type HeldShares = BTreeMap<(RootId, u8), Vec<Arc<HeldShare>>>;

/// One epoch of a committee's part of a root.
#[derive(Debug, Clone)]
pub struct Sharing {
    /// Its epoch.
    pub epoch: u32,
    pub members: Vec<NodeId>,
    /// Its public key.
    pub public: RootPublic<Ristretto>,
}

/// Returns the newest sharing of each committee to which enough custodians contributed, or `None` if a committee has
/// none. `have` returns the number of contributions by committee and epoch, because contributions of two epochs cannot
/// be combined.
pub fn newest_sufficient(sharings: &[Vec<Sharing>], have: impl Fn(u8, u32) -> usize) -> Option<Vec<&Sharing>> {
    let of_one = |(place, sharings): (u8, &'_ Vec<Sharing>)| {
        sharings.iter().rposition(|sharing| have(place, sharing.epoch) >= usize::from(sharing.public.threshold().t()))
    };
    let chosen: Option<Vec<usize>> = (0u8..).zip(sharings).map(of_one).collect();
    Some(chosen?.into_iter().zip(sharings).map(|(place, sharings)| &sharings[place]).collect())
}

/// The generation that a lease opens, and its tenant.
pub(crate) type LeaseTarget = (TenantId, GenerationRef);

/// A lease of this node: the secret key of one keyring generation, for a limited time.
#[derive(Debug)]
pub struct Lease {
    pub generation: u32,
    /// The secret key of the generation.
    pub secret: GenerationSecret,
    /// End of the lease by the boot clock, counted from the time of the request.
    pub expires: BootTime,
    /// End of the lease by the wall clock as it was at the time of the request.
    pub until: WallTime,
    /// The custodians that granted it.
    pub custodians: Vec<NodeId>,
    /// Set by every release that uses the lease. Unused leases are not renewed.
    pub used: AtomicBool,
}

impl Lease {
    /// Returns true if the lease has ended by either clock. The boot clock alone is not enough, because it stops while
    /// a machine is suspended. Setting the wall clock back prolongs nothing, and setting it forward costs only another
    /// request.
    pub fn is_over(&self, now: Now) -> bool {
        now.boot >= self.expires || now.wall >= self.until
    }
}

/// Data by tenant. A new view shares all unchanged entries with the previous one, so the number of tenants does not
/// matter.
pub type ByTenant<T> = OrdMap<TenantId, Arc<T>>;

/// The data that decisions read.
#[derive(Debug)]
pub struct View {
    pub me: NodeId,
    pub mesh: MeshId,
    /// The level of the mesh's document.
    pub mesh_level: Level,
    pub members: Arc<BTreeMap<NodeId, NodeCard>>,
    /// The halt of all tenants' releases, if enough operators support one.
    pub halt: Option<Arc<Halt>>,
    /// The tenants whose documents this node holds.
    pub tenants: ByTenant<TenantView>,
    /// The leases of this node.
    pub leases: BTreeMap<LeaseTarget, Arc<Lease>>,
    /// This node's shares of each tenant's roots, for the current epoch and for earlier ones that are still in use.
    pub shares: ByTenant<HeldShares>,
    /// Tenants for which this node is fenced: it does not act as a custodian until its peers confirm that it is up to
    /// date.
    pub fenced: BTreeSet<TenantId>,
    /// The issuers' keys that this node fetched. They are neither stored nor sent to peers.
    pub issuer_keys: Arc<KeysByAddress>,
    /// Maximum clock difference before requests are refused.
    pub clock_tolerance: Millis,
}

/// A tenant's part of the view.
#[derive(Debug)]
pub struct TenantView {
    pub state: Arc<crate::state::DocumentState>,
    /// See [`TenantView::denials`].
    denials: OnceLock<[u8; 32]>,
    /// The required level, if the document needs a newer version than this one. Such a document is not served.
    pub above: Option<Level>,
    pub blobs: Ciphertexts,
    /// The public keys of the roots in use, in committee order.
    pub roots: BTreeMap<RootId, Vec<RootPublic<Ristretto>>>,
    /// For each committee of the roots in use, the sharings whose shares may still be in use. The current one is last.
    pub sharings: BTreeMap<RootId, Vec<Vec<Sharing>>>,
    /// The instances that each agent's key is bound to, by root.
    pub agents: Agents,
    /// Machines that sent requests; see [`TenantView::subject`].
    subjects: Arc<Prepared<Claim, Subject>>,
    /// Requested keys, prepared for policy evaluation; see [`TenantView::target`].
    targets: Arc<Targets>,
    /// The parsed policies.
    pub policies: BTreeMap<Scope, Vec<(StatementId, Arc<Policy>)>>,
    /// The roots for verifying evidence.
    pub evidence: EvidenceRoots,
    /// Those that fleets use ([`TenantState::unendorsed_roots`]).
    pub endorsed_evidence: EvidenceRoots,
    /// This custodian's secrets for masks.
    pub set_secrets: SetSecrets,
}

/// Parsed policies, kept from one view to the next, because parsing takes far longer than deciding.
pub type PolicyCache = BTreeMap<StatementId, Arc<Policy>>;

impl TenantView {
    /// Returns what the tenant's rules expect in the evidence of a new machine whose ticket names no TPM.
    pub(crate) fn expectation(&self, challenge: Challenge, now: WallTime, tolerance: Millis) -> EvidenceExpectation {
        let state = self.tenant();
        EvidenceExpectation {
            challenge,
            now,
            tolerance,
            tpm: None,
            is_enrolled: false,
            checks_platform: state.has(Rule::SNP_PLATFORMS_ARE_CHECKED),
            holds_intermediates: state.has(Rule::INTERMEDIATES_ARE_HELD),
            has_exceptions: state.has(Rule::RATINGS_HAVE_EXCEPTIONS),
        }
    }

    /// Prepares a tenant's state for decisions.
    pub fn build(
        document: &Arc<crate::state::DocumentState>,
        above: Option<Level>,
        blobs: Ciphertexts,
        cache: &mut PolicyCache,
    ) -> Option<Self> {
        Self::rebuild(document, above, blobs, cache, None, |_, _| None)
    }

    /// Like [`TenantView::build`], but reuses the unchanged parts of the previous view `before`. Checking the public
    /// key of a root takes a curve multiplication for each member, which is too much for every statement. `computed`
    /// returns the public keys that this node computed itself.
    pub fn rebuild(
        document: &Arc<crate::state::DocumentState>,
        above: Option<Level>,
        blobs: Ciphertexts,
        cache: &mut PolicyCache,
        before: Option<&Self>,
        computed: impl Fn(EpochRef, &[u8]) -> Option<RootPublic<Ristretto>>,
    ) -> Option<Self> {
        let crate::state::DocumentState::Tenant(state) = &**document else { return None };
        let sharings = parsed_sharings(state, before, computed);
        let current = |sharings: &Vec<Vec<Sharing>>| -> Vec<RootPublic<Ristretto>> {
            sharings.iter().filter_map(|committee| committee.last()).map(|sharing| sharing.public.clone()).collect()
        };
        let (evidence, endorsed_evidence) = evidence_roots(state, before);
        Some(Self {
            roots: sharings.iter().map(|(root, sharings)| (*root, current(sharings))).collect(),
            sharings,
            agents: agents::renewed(state, before.map(|before| (before.tenant(), &before.agents))),
            subjects: before.map_or_else(Arc::default, |before| before.subjects.clone()),
            policies: parsed_policies(state, cache),
            targets: targets::renewed(state, before.map(|before| (before.tenant(), &before.targets))),
            evidence,
            endorsed_evidence,
            denials: before
                .filter(|before| before.tenant().refuses_as(state))
                .map_or_else(OnceLock::new, |before| before.denials.clone()),
            state: document.clone(),
            set_secrets: SetSecrets::new(),
            above,
            blobs,
        })
    }

    /// Returns the parsed public key of a sharing whose shares may be in use, if it has these bytes.
    pub(crate) fn public_of(&self, of: EpochRef, bytes: &[u8]) -> Option<&RootPublic<Ristretto>> {
        let sharings = self.sharings.get(&of.root)?.get(usize::from(of.committee))?;
        let sharing = sharings.iter().find(|sharing| sharing.epoch == of.epoch)?;
        (sharing.public.to_bytes() == bytes).then_some(&sharing.public)
    }

    pub fn tenant(&self) -> &TenantState {
        match &*self.state {
            crate::state::DocumentState::Tenant(state) => state,
            crate::state::DocumentState::Mesh(_) => unreachable!("a tenant view is built from a tenant's state"),
        }
    }

    /// Returns the ciphertexts that this node lacks: of live keys and keyrings, and of keys whose destruction can be cancelled.
    pub fn missing_ciphertexts(&self) -> impl Iterator<Item = BlobHash> {
        // One dishonest node can name copies of headers that do not exist, so these do not count.
        let of_keys = self.blobs.lacking.iter().copied().filter(|hash| self.tenant().is_of_live_key(hash));
        let others = self.tenant().wanted_capsules().chain(self.blobs.revocable.keys().copied());
        of_keys.chain(others.filter(|hash| !self.blobs.contains_key(hash)))
    }

    /// Returns a version of a key, if this node has its ciphertexts.
    pub fn stored_version(&self, key: &KeyId, version: &VersionId) -> Option<&WrappedVersion> {
        let known = self.tenant().keys.get(key)?.versions.iter().find(|known| known.wrapped.version == *version)?;
        known.wrapped.ciphertexts().all(|hash| self.blobs.contains_key(&hash)).then_some(&known.wrapped)
    }

    /// Returns a key, prepared for policy evaluation.
    pub fn target(&self, key: &KeyId) -> Option<Arc<KeyTarget>> {
        targets::get(&self.targets, self.tenant(), key)
    }

    /// Returns the machine of an agent, prepared for policy evaluation.
    pub fn subject(&self, agent: &BoundAgent) -> Arc<Subject> {
        self.subjects.get(agent.claim.agent.as_bytes(), &agent.claim, || Subject::new(&agent.claim.facts))
    }

    /// Returns the digest of the state's denials. The first call reads all of them, also from the archive.
    pub fn denials(&self) -> [u8; 32] {
        *self.denials.get_or_init(|| self.tenant().denial_digest())
    }

    /// Returns the policy heads that apply to a key.
    pub fn heads_for<'a>(&'a self, target: &KeyTarget) -> Vec<ScopeHeads<'a>> {
        let heads = |scope: &Scope| self.policies.get(scope).map(|heads| ScopeHeads { scope: *scope, heads });
        target.scopes.iter().filter_map(heads).collect()
    }
}

impl View {
    /// Encodes a record for the audit log, so that all nodes of its tenant can decode it.
    pub fn audit_payload(&self, record: &AuditRecord) -> Vec<u8> {
        let tenant = || self.tenant(&record.tenant?);
        if record.reason_code.is_none() || tenant().is_some_and(|held| held.tenant().has(Rule::RECORDS_HAVE_CODES)) {
            return record.to_payload();
        }
        AuditRecord { reason_code: None, ..record.clone() }.to_payload()
    }

    /// Returns a tenant's part if this node holds the document and supports its level.
    pub fn tenant(&self, tenant: &TenantId) -> Option<&Arc<TenantView>> {
        self.tenants.get(tenant).filter(|tenant| tenant.above.is_none())
    }

    /// Returns this node's shares of one committee's part of a tenant's root.
    pub fn held(&self, tenant: &TenantId, root: RootId, committee: u8) -> &[Arc<HeldShare>] {
        let held = self.shares.get(tenant).and_then(|shares| shares.get(&(root, committee)));
        held.map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the halt that stops the releases of a keyring's keys at `now`, if there is one.
    pub fn halt_of<'v>(&'v self, tenant: &'v TenantState, keyring: &KeyringId, now: WallTime) -> Option<&'v Halt> {
        self.halt.as_deref().or_else(|| tenant.halt_of(keyring, now))
    }

    /// Returns true if the mesh has admitted the node and the tenant has placed it. Mesh operators can therefore only
    /// narrow a tenant's set of nodes, never widen it.
    pub fn counts(&self, tenant: &TenantState, node: &NodeId) -> bool {
        self.members.contains_key(node) && tenant.nodes.contains_key(node)
    }
}

/// Parses the public keys of the roots in use. Takes those from the previous view that it has, and those that this node
/// `computed` itself.
fn parsed_sharings(
    state: &TenantState,
    before: Option<&TenantView>,
    computed: impl Fn(EpochRef, &[u8]) -> Option<RootPublic<Ristretto>>,
) -> BTreeMap<RootId, Vec<Vec<Sharing>>> {
    let sharings = state.roots.values().filter(|root| root.live).filter_map(|root| {
        let known = |place: usize, epoch: u32, public: &[u8]| {
            let known = &before?.tenant().roots.get(&root.id)?.committees.get(place)?;
            known.sharings().find(|(number, _, bytes)| (*number, *bytes) == (epoch, public))?;
            let parsed = before?.sharings.get(&root.id)?.get(place)?;
            parsed.iter().find(|sharing| sharing.epoch == epoch).map(|sharing| sharing.public.clone())
        };
        let sharings = (0u8..).zip(&root.committees).map(|(place, committee)| {
            sharings_of(committee, |epoch, public| {
                let sharing = EpochRef { root: root.id, committee: place, epoch };
                known(usize::from(place), epoch, public).or_else(|| computed(sharing, public))
            })
        });
        sharings.collect::<Option<Vec<_>>>().map(|sharings| (root.id, sharings))
    });
    sharings.collect()
}

/// Returns all roots for evidence, and the endorsed ones. Takes them from the previous view if they are the same.
fn evidence_roots(state: &TenantState, before: Option<&TenantView>) -> (EvidenceRoots, EvidenceRoots) {
    let (trusted, unendorsed) = (&state.evidence_roots, &state.unendorsed_roots);
    if let Some(before) = before
        && (&before.tenant().evidence_roots, &before.tenant().unendorsed_roots) == (trusted, unendorsed)
    {
        return (before.evidence.clone(), before.endorsed_evidence.clone());
    }
    let all: EvidenceRoots = trusted.values().cloned().collect();
    let endorsed = trusted.iter().filter(|(hash, _)| !unendorsed.contains(hash)).map(|(_, root)| root.clone());
    (all.clone(), if unendorsed.is_empty() { all } else { endorsed.collect() })
}

/// Parses the policies that are not in the cache yet, and returns all.
fn parsed_policies(state: &TenantState, cache: &mut PolicyCache) -> BTreeMap<Scope, Vec<(StatementId, Arc<Policy>)>> {
    let policies = state.policies.iter().map(|(scope, heads)| {
        let parsed = heads.iter().map(|head| {
            let parse = || Arc::new(Policy::parse(&head.text).unwrap_or_else(Policy::unreadable));
            (head.statement, cache.entry(head.statement).or_insert_with(parse).clone())
        });
        (*scope, parsed.collect())
    });
    policies.collect()
}

/// Returns the sharings of a committee that may be in use. Returns `None`, which suspends custody, if the current one
/// is frozen, has no readable public key, or belongs to another root. `known` returns public keys that were parsed
/// before.
fn sharings_of(
    committee: &RootCommittee,
    known: impl Fn(u32, &[u8]) -> Option<RootPublic<Ristretto>>,
) -> Option<Vec<Sharing>> {
    let sharings = committee.sharings().filter_map(|(epoch, spec, public)| {
        let public = known(epoch, public).or_else(|| RootPublic::from_bytes(public).ok())?;
        Some(Sharing { epoch, members: spec.members.clone(), public })
    });
    let sharings: Vec<Sharing> = sharings.collect();
    let current = sharings.last().filter(|current| current.epoch == committee.epoch && !committee.frozen)?;
    let same = |sharing: &Sharing| sharing.public.group_key() == current.public.group_key();
    sharings.iter().all(same).then_some(sharings)
}

/// Returns true if a key in this state may be released.
pub fn releasable(state: KeyState) -> bool {
    match state {
        KeyState::Active => true,
        KeyState::Suspended | KeyState::Deactivated | KeyState::Compromised | KeyState::Destroyed => false,
    }
}

#[cfg(test)]
mod tests;
