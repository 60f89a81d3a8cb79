//! The lessee's side of a lease: requesting and combining partials.
//!
//! On the boot clock, a lease runs from the time of the request, so that time spent on requests shortens it. It lasts
//! no longer on the wall clock, which continues while the machine is frozen and its boot clock is not. Use keeps it
//! alive: after half of its duration, a lease that was used is requested again. An unused lease ends, and its secret is
//! erased (I10).
//!
//! A custodian can name restrictions that the lessee must know first. Its partial waits until the lessee has them. Any
//! threshold of the others is enough, so one dishonest custodian that names something false prevents no lease.
//!
//! If the root has hardware terms, the lease also needs a value from a node next to each token. The lessee compares it with
//! the capsule's commitment as soon as it arrives.
//!
//! If the values of a mask do not open it, the lessee waits for more answers. It accuses nothing, because it cannot tell a false
//! envelope from false values.
//!
//! The lessee checks that the opened secret belongs to the published public half, and publishes a statement if it does
//! not. It also publishes a proof against each custodian whose signed partial is invalid
//! ([`crate::accusation`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;

use keymesh_custody::hardware::TermValue;
use keymesh_custody::mask::Layers;
use keymesh_custody::{CombineError, Ristretto, RootPublic};
use keymesh_opening::{Part, Request, SignedPartial, Target};
use keymesh_wire::body::{CustodyClass, Generation, GenerationRef};
use keymesh_wire::envelope::Verified;
use keymesh_wire::ids::{NodeId, RequestId, RootId, TenantId};
use keymesh_wire::label::PartialPurpose;
use keymesh_wire::sealing::hybrid::HybridPublic;
use keymesh_wire::sealing::recipient::OneTimeKeys;
use keymesh_wire::sign::Identity;
use keymesh_wire::time::{BootTime, Millis, Now};
use rand_core::CryptoRng;

use crate::custody::message::{LeaseRequest, PartialReply, Prerequisites, RefusalCode};
use crate::custody::partial::{generation_purpose, stored_capsule};
use crate::local_node::Culprit;
use crate::state::authority::Rule;
use crate::state::tenant::ServedTerm;
use crate::view::{GenerationSecret, Lease, LeaseTarget, Sharing, View, newest_sufficient};

/// Time after which an unanswered request is dropped and replaced by a new one.
pub(crate) const ASK_TIMEOUT: Millis = Millis(800);

/// The origin of a partial: committee, epoch, custodian. Hardware terms are numbered after the committees.
type Origin = (u8, u32, NodeId);

/// A hardware term that the lease needs.
#[derive(Debug)]
struct NeededTerm {
    name: String,
    /// The nodes that can use its key. One of them is enough.
    nodes: BTreeSet<NodeId>,
}

/// A request in progress.
#[derive(Debug)]
pub(crate) struct PendingLeaseRequest {
    tenant: TenantId,
    wanted: GenerationRef,
    root: RootId,
    generation: Generation,
    lease: Millis,
    keys: OneTimeKeys,
    asked: Now,
    layers: Layers,
    sharings: Vec<Vec<Sharing>>,
    terms: Vec<NeededTerm>,
    parts: BTreeMap<Origin, SignedPartial>,
    /// The values of hardware terms by index, with the nodes that sent them.
    values: BTreeMap<usize, (NodeId, TermValue)>,
    /// Parts that this node must not use yet, with what it must know first.
    waiting: BTreeMap<Origin, (Prerequisites, Part)>,
    refused: BTreeSet<NodeId>,
    culprits: BTreeSet<(u8, NodeId)>,
}

/// The result of an answer.
#[derive(Debug)]
pub enum Progress {
    /// More answers are needed. The listed custodians gave invalid partials, and their further answers are ignored.
    Waiting(Vec<Culprit>),
    /// The lease is open. The listed custodians gave invalid partials.
    Opened(Lease, Vec<Culprit>),
    /// Too many custodians refused, so a committee cannot reach its threshold. Or the root changed since the request.
    Refused,
    /// The secret does not belong to the published public half, or nothing can open the capsule.
    FalseGeneration,
}

impl PendingLeaseRequest {
    /// Prepares a request for a generation. Returns None if this node cannot request it now.
    pub fn start(
        view: &View,
        tenant: TenantId,
        wanted: GenerationRef,
        now: Now,
        rng: &mut impl CryptoRng,
    ) -> Option<Self> {
        let held = view.tenant(&tenant)?;
        let state = held.tenant();
        let keyring = state.keyrings.get(&wanted.keyring)?;
        let CustodyClass::Leased { lease, .. } = &keyring.class else { return None };
        let (generation, root) = (&keyring.generation(&wanted)?.generation, keyring.root_of(&wanted)?);
        if !view.counts(state, &view.me) || !state.nodes.get(&view.me)?.lessee {
            return None;
        }
        let purpose = generation_purpose(generation);
        let capsule = (&generation.capsule, generation.envelope());
        let layers = stored_capsule(view, held, wanted.keyring, root, capsule, purpose).ok()?;
        let needed =
            |served: &ServedTerm| NeededTerm { name: served.term.name.clone(), nodes: state.servers_of(served) };
        Some(Self {
            tenant,
            wanted,
            root,
            generation: generation.clone(),
            lease: *lease,
            keys: if state.has(Rule::HYBRID_ANSWERS) { OneTimeKeys::hybrid(rng) } else { OneTimeKeys::classical(rng) },
            asked: now,
            layers,
            sharings: held.sharings.get(&root)?.clone(),
            terms: state.roots.get(&root)?.hardware.iter().map(needed).collect(),
            parts: BTreeMap::new(),
            values: BTreeMap::new(),
            waiting: BTreeMap::new(),
            refused: BTreeSet::new(),
            culprits: BTreeSet::new(),
        })
    }

    /// Returns the signed request.
    pub fn sign(&self, denials: [u8; 32], identity: &Identity) -> Verified<LeaseRequest> {
        let request = LeaseRequest {
            suite: self.keys.suite(),
            tenant: self.tenant,
            request: self.id(),
            lessee: identity.principal(),
            issued: self.asked.wall,
            keyring: self.wanted.keyring,
            generation: self.wanted.number,
            recipient: self.keys.recipient(),
            denials,
            opened: self.wanted.opened,
        };
        Verified::sign(request, identity)
    }

    pub fn id(&self) -> RequestId {
        self.keys.request()
    }

    /// Returns the key to send along with the request.
    pub fn hybrid_key(&self) -> Option<&HybridPublic> {
        self.keys.hybrid_key()
    }

    /// Returns the tenant and the requested generation.
    pub fn target(&self) -> LeaseTarget {
        (self.tenant, self.wanted)
    }

    /// Returns all custodians that the request goes to.
    pub fn custodians(&self) -> Vec<NodeId> {
        let members = self.sharings.iter().flatten().flat_map(|sharing| &sharing.members);
        let mut all: Vec<_> = members.chain(self.terms.iter().flat_map(|term| &term.nodes)).copied().collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Returns true if the request has timed out.
    pub(crate) fn is_overdue(&self, now: BootTime) -> bool {
        now >= self.overdue_at()
    }

    /// Returns the time at which the request times out.
    pub(crate) fn overdue_at(&self) -> BootTime {
        self.asked.boot.plus(ASK_TIMEOUT)
    }

    /// Handles a custodian's contribution. If it has prerequisites, it waits for [`PendingLeaseRequest::use_known`].
    pub fn receive(&mut self, from: NodeId, part: &PartialReply) -> Progress {
        let sharings = self.sharings.get(usize::from(part.committee)).map(Vec::as_slice).unwrap_or_default();
        let term = usize::from(part.committee).checked_sub(self.sharings.len());
        let term = term.and_then(|index| Some((index, self.terms.get(index)?)));
        let member = sharings.iter().any(|sharing| sharing.epoch == part.epoch && sharing.members.contains(&from))
            || term.is_some_and(|(_, term)| part.epoch == 0 && term.nodes.contains(&from));
        let culprit = (part.committee, from);
        let names_too_much =
            part.prerequisites.as_ref().is_some_and(|named| named.pending.len() > Prerequisites::MAX_PENDING);
        if !member || names_too_much || self.culprits.contains(&culprit) {
            return Progress::Waiting(Vec::new());
        }
        let request = Request {
            purpose: PartialPurpose::Lease,
            tenant: self.tenant,
            request: self.id(),
            subject: self.generation.capsule,
            recipient: self.keys.recipient(),
            root: self.root,
        };
        let received = self.capsule(&self.term_names()).part(&request, &self.keys, &part.from_custodian(from));
        let received = match received {
            Ok(received) => received,
            Err(invalid) => {
                self.culprits.insert(culprit);
                return Progress::Waiting(vec![Culprit::new(from, invalid)]);
            }
        };
        let origin = (part.committee, part.epoch, from);
        if let Some(named) = &part.prerequisites {
            self.waiting.insert(origin, (named.clone(), received));
            return Progress::Waiting(Vec::new());
        }
        self.keep(origin, received);
        self.try_open()
    }

    fn keep(&mut self, origin: Origin, received: Part) {
        match received {
            Part::Partial(partial) => drop(self.parts.insert(origin, partial)),
            Part::Value(term, value) => drop(self.values.entry(term).or_insert((origin.2, value))),
        }
    }

    /// Uses the waiting contributions whose prerequisites this node now knows.
    pub(crate) fn use_known(&mut self, knows: impl Fn(&Prerequisites) -> bool) -> Progress {
        let (known, waiting): (BTreeMap<_, _>, BTreeMap<_, _>) =
            std::mem::take(&mut self.waiting).into_iter().partition(|(_, (named, _))| knows(named));
        self.waiting = waiting;
        if known.is_empty() {
            return Progress::Waiting(Vec::new());
        }
        known.into_iter().for_each(|(origin, (_, received))| self.keep(origin, received));
        self.try_open()
    }

    /// Handles a custodian's refusal.
    pub fn refuse(&mut self, from: NodeId) -> Progress {
        self.refused.insert(from);
        let is_short = |sharing: &Sharing| {
            let left = sharing.members.iter().filter(|member| !self.refused.contains(member)).count();
            left < usize::from(sharing.public.threshold().t())
        };
        let is_silent = |term: &NeededTerm| term.nodes.is_subset(&self.refused);
        let short = self.sharings.iter().any(|committee| committee.iter().all(is_short));
        let short = short || self.terms.iter().any(is_silent);
        if short { Progress::Refused } else { Progress::Waiting(Vec::new()) }
    }

    fn term_names(&self) -> Vec<&str> {
        self.terms.iter().map(|term| term.name.as_str()).collect()
    }

    fn capsule<'t>(&'t self, terms: &'t [&'t str]) -> Target<'t> {
        Target { layers: &self.layers, committees: self.sharings.len(), terms }
    }

    fn try_open(&mut self) -> Progress {
        if self.values.len() < self.terms.len() {
            return Progress::Waiting(Vec::new());
        }
        let have = |committee: u8, epoch: u32| {
            self.parts.keys().filter(|(of, at, _)| *of == committee && *at == epoch).count()
        };
        let Some(chosen) = newest_sufficient(&self.sharings, have) else { return Progress::Waiting(Vec::new()) };
        let publics: Vec<RootPublic<Ristretto>> = chosen.iter().map(|sharing| sharing.public.clone()).collect();
        let epochs: Vec<u32> = chosen.iter().map(|sharing| sharing.epoch).collect();
        let counts = |(committee, epoch, _): &(u8, u32, NodeId)| epochs.get(usize::from(*committee)) == Some(epoch);
        let (origins, parts): (Vec<Origin>, Vec<&SignedPartial>) =
            self.parts.iter().filter(|(origin, _)| counts(origin)).unzip();
        let value = |term: usize| self.values.get(&term).map(|(_, value)| value);
        let (payload, invalid) = self.capsule(&self.term_names()).open(&publics, &parts, value);
        let named: Vec<Origin> = invalid.iter().map(|(place, _)| origins[*place]).collect();
        let culprits = invalid.into_iter().map(|(place, invalid)| Culprit::new(origins[place].2, invalid));
        let culprits: Vec<Culprit> = culprits.collect();
        let payload = match payload {
            Ok(payload) => payload,
            // Report them now. Once there are enough other parts, the false ones may never be checked again.
            Err(CombineError::NotEnough { .. } | CombineError::Masked) => {
                self.parts.retain(|origin, _| !named.contains(origin));
                self.culprits.extend(named.iter().map(|(committee, _, node)| (*committee, *node)));
                return Progress::Waiting(culprits);
            }
            Err(error) => return without_secret(&error),
        };
        let Some(secret) = GenerationSecret::of(&self.generation, &payload) else { return Progress::FalseGeneration };
        let is_honest = |node: &NodeId| !culprits.iter().any(|culprit| culprit.custodian == *node);
        let mut custodians: Vec<NodeId> = origins.iter().map(|(.., node)| *node).filter(is_honest).collect();
        let others = self.values.values().map(|(node, _)| *node).filter(|node| !custodians.contains(node));
        let others: BTreeSet<NodeId> = others.collect();
        custodians.extend(others);
        let lease = Lease {
            generation: self.generation.number,
            secret,
            expires: self.asked.boot.plus(self.lease),
            until: self.asked.wall.plus(self.lease),
            custodians,
            used: AtomicBool::new(true),
        };
        Progress::Opened(lease, culprits)
    }
}

/// Returns the result of a request with enough partials that did not open the capsule.
fn without_secret(error: &CombineError) -> Progress {
    match error {
        CombineError::CapsuleUnsound { .. } => Progress::FalseGeneration,
        CombineError::OtherRoots
        | CombineError::MissingTerm { .. }
        | CombineError::Masked
        | CombineError::NotEnough { .. } => Progress::Refused,
    }
}

/// Returns true if this node has the capsule of a generation, and it is not one for this generation and its root.
pub(crate) fn has_false_capsule(view: &View, tenant: &TenantId, wanted: &GenerationRef) -> bool {
    let Some(held) = view.tenant(tenant) else { return false };
    let Some(keyring) = held.tenant().keyrings.get(&wanted.keyring) else { return false };
    let (Some(known), Some(root)) = (keyring.generation(wanted), keyring.root_of(wanted)) else { return false };
    let (hash, purpose) = (&known.generation.capsule, generation_purpose(&known.generation));
    let capsule = stored_capsule(view, held, wanted.keyring, root, (hash, known.generation.envelope()), purpose);
    capsule.is_err_and(|refusal| refusal.code == RefusalCode::Refused)
}

#[cfg(test)]
pub(crate) mod tests;
