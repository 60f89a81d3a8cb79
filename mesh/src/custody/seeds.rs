//! How a custodian gets the seeds of its seat, from which it computes its shares of Tang keys ([`super::seats`]).
//!
//! A seed is a value that the custodians derive from the root together. They do so for a set of seats only if the
//! requester has one of them, according to their own replica (I5). So no custodian gets the seeds of another, and a
//! refresh or reshare of the root protects the seeds as well. The requester keeps them in memory for an hour.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_custody::Ristretto;
use keymesh_custody::derive::{DerivedPartial, combine_derived};
use keymesh_opening::{ItemAnswers, Request};
use keymesh_wire::audit::{AuditKind, AuditRecord, Outcome};
use keymesh_wire::envelope::Verified;
use keymesh_wire::gateway::{DerivationInput, DerivationPurpose};
use keymesh_wire::ids::{BlobHash, NodeId, RequestId, RootId, TenantId};
use keymesh_wire::label::PartialPurpose;
use keymesh_wire::reason::Reason;
use keymesh_wire::sealing::SealingSecret;
use keymesh_wire::secret::Secret32;
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::{Now, WallTime};
use rand_core::CryptoRng;
use sha2::{Digest, Sha256};

use super::grant::{Condition, GrantRequest, PartialDecision, PartialGrant, grant};
use super::message::{PartialReply, Refusal, RefusalCode, SeedRequest};
use super::partial::{finish, fresh, refusal, refused};
use super::seats::{SeatRef, SeatSeeds, SeatTable};
use super::work::Work;
use crate::view::{Sharing, TenantView, View};

/// A custodian that requests the seeds of its seat.
#[derive(Debug, Clone, Copy)]
pub(super) struct SeatHolder {
    node: NodeId,
    root: RootId,
}

impl SeatHolder {
    /// Returns the custodian's seat, according to this node's replica.
    pub(super) fn seat(&self, view: &View, tenant: &TenantView) -> Result<(SeatTable, u8), Refusal> {
        let state = tenant.tenant();
        if state.cloned.contains(&self.node) {
            return Err(refused(Reason::NodeNotPermitted, "two machines use the node's identity"));
        }
        if !view.counts(state, &self.node) {
            return Err(refused(Reason::NodeNotPermitted, "the node is not admitted, or not placed by the tenant"));
        }
        let root = state.roots.get(&self.root).filter(|root| root.live);
        let root = root.ok_or_else(|| refusal(RefusalCode::NotReady, "the root is not live"))?;
        let table =
            SeatTable::from_root(root).ok_or_else(|| refused(Reason::UnfitForClients, "the root has no Tang keys"))?;
        let seat = table
            .seat_of(&self.node)
            .ok_or_else(|| refused(Reason::NodeNotPermitted, "the node has no seat of the root"))?;
        Ok((table, seat))
    }
}

/// Decides about a custodian's request for the seeds of its seat, based on this custodian's own replica.
pub(crate) fn decide_seeds(view: &View, request: &Verified<SeedRequest>, now: Now) -> PartialDecision {
    let mut record = AuditRecord::new(AuditKind::TangSeed, Outcome::Refused, now.wall, view.me, request.request);
    record.tenant = Some(request.tenant);
    record.asker = Some(request.custodian);
    finish(decide(view, request, now), record)
}

fn decide(view: &View, request: &Verified<SeedRequest>, now: Now) -> Result<PartialGrant, Refusal> {
    let expires = fresh(view, request.issued, now)?;
    let tenant = view
        .tenant(&request.tenant)
        .ok_or_else(|| refusal(RefusalCode::NotReady, "this custodian does not hold the tenant's document"))?;
    let holder = SeatHolder { node: request.custodian, root: request.root };
    let (table, seat) = holder.seat(view, tenant)?;
    let inputs = inputs(request.tenant, request.root, &table, seat).into_iter().map(|(_, input)| input);
    grant(
        view,
        tenant,
        GrantRequest {
            root: request.root,
            work: Work::Derive(inputs.collect()),
            terms: None,
            mask: None,
            subject: subject(request),
            purpose: PartialPurpose::Seeds,
            request: request.request,
            // Seeds follow from the root alone, so a hybrid key would not protect them.
            suite: Suite::V1,
            recipient: request.recipient,
            hybrid: None,
            expires,
            condition: Condition::Seat(holder),
        },
    )
}

/// Returns the sets that contain a seat, with the inputs of their seeds.
fn inputs(tenant: TenantId, root: RootId, table: &SeatTable, seat: u8) -> Vec<(u64, Vec<u8>)> {
    let input = |set| {
        let purpose = DerivationPurpose::TangSeed(set);
        (set, DerivationInput { suite: Suite::V1, tenant, root, purpose }.bytes())
    };
    table.sets_of(seat).into_iter().map(input).collect()
}

/// Returns the hash to which the answers to a request are bound.
fn subject(request: &Verified<SeedRequest>) -> BlobHash {
    BlobHash::from_bytes(*request.digest())
}

/// Computes a seed from the value that the custodians derived for its input.
fn seed(input: &[u8], value: &[u8]) -> Secret32 {
    let mut hash = Sha256::new();
    for part in [b"keymesh tang seed v1".as_slice(), input, value] {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    let mut seed: [u8; 32] = hash.finalize().into();
    Secret32::from_array(&mut seed)
}

/// A custodian's request for the seeds of its seat, and the answers so far.
pub struct SeedCollector {
    table: SeatTable,
    seat: u8,
    secret: SealingSecret,
    signed: Verified<SeedRequest>,
    sharings: Vec<Sharing>,
    inputs: Vec<(u64, Vec<u8>)>,
    /// The answers, by epoch and custodian. Those of different epochs cannot be combined.
    parts: BTreeMap<(u32, NodeId), SeedPart>,
}

/// One custodian's partials, in the order of the inputs.
struct SeedPart {
    answers: ItemAnswers,
    partials: Vec<DerivedPartial<Ristretto>>,
}

impl SeedCollector {
    /// Signs a request for the seeds of this node's seat.
    ///
    /// # Errors
    /// A [`Refusal`] if this node does not have the seat.
    pub fn start(
        view: &View,
        wanted: SeatRef,
        now: WallTime,
        identity: &Identity,
        rng: &mut impl CryptoRng,
    ) -> Result<Self, Refusal> {
        let not_ready = |what: &str| refusal(RefusalCode::NotReady, what);
        let tenant = view.tenant(&wanted.tenant).ok_or_else(|| not_ready("this node does not serve the tenant"))?;
        let (table, seat) = SeatHolder { node: view.me, root: wanted.root }.seat(view, tenant)?;
        if seat != wanted.seat {
            return Err(not_ready("this node has another seat now"));
        }
        let sharings = tenant.sharings.get(&wanted.root).and_then(|committees| committees.first());
        let sharings = sharings.ok_or_else(|| not_ready("the root is not live"))?.clone();
        let secret = SealingSecret::random(rng);
        let mut id = [0; 16];
        rng.fill_bytes(&mut id);
        let request = SeedRequest {
            suite: Suite::V1,
            tenant: wanted.tenant,
            request: RequestId::from_bytes(id),
            custodian: view.me,
            issued: now,
            root: wanted.root,
            recipient: *secret.public().as_bytes(),
        };
        let inputs = inputs(wanted.tenant, wanted.root, &table, seat);
        let signed = Verified::sign(request, identity);
        Ok(Self { table, seat, secret, signed, sharings, inputs, parts: BTreeMap::new() })
    }

    /// Returns the signed request.
    pub fn request(&self) -> &Verified<SeedRequest> {
        &self.signed
    }

    /// Returns the custodians to ask, including this node.
    pub fn custodians(&self) -> BTreeSet<NodeId> {
        self.sharings.iter().flat_map(|sharing| &sharing.members).copied().collect()
    }

    /// Takes a custodian's answer. Returns the seeds once enough answers are valid.
    pub fn receive(&mut self, from: NodeId, part: &PartialReply) -> Option<SeatSeeds> {
        let sharing = self.sharings.iter().find(|sharing| (part.committee, part.epoch) == (0, sharing.epoch))?;
        let index = sharing.members.iter().position(|member| *member == from)? + 1;
        let request = Request {
            purpose: PartialPurpose::Seeds,
            tenant: self.signed.tenant,
            request: self.signed.request,
            subject: subject(&self.signed),
            recipient: self.signed.recipient,
            root: self.signed.root,
        };
        let items = self.inputs.len();
        let answers = ItemAnswers::open(&request, &self.secret, &part.from_custodian(from), items)?;
        let partials = (0..items).map(|item| {
            let partial = DerivedPartial::<Ristretto>::from_bytes(answers.item(item)?).ok()?;
            (usize::from(partial.index().get()) == index).then_some(partial)
        });
        let partials: Vec<_> = partials.collect::<Option<_>>()?;
        self.parts.insert((part.epoch, from), SeedPart { answers, partials });
        self.combine(part.epoch)
    }

    fn combine(&self, epoch: u32) -> Option<SeatSeeds> {
        let public = &self.sharings.iter().find(|sharing| sharing.epoch == epoch)?.public;
        let parts = self.parts.iter().filter(|((of, _), _)| *of == epoch).map(|(_, part)| part);
        let parts: Vec<&SeedPart> = parts.collect();
        if parts.len() < usize::from(public.threshold().t()) {
            return None;
        }
        let mut seeds = Vec::with_capacity(self.inputs.len());
        for (place, (set, input)) in self.inputs.iter().enumerate() {
            let bound: Vec<Vec<u8>> = parts.iter().map(|part| part.answers.bound(place)).collect();
            let partials = parts.iter().zip(&bound).map(|(part, bound)| (&part.partials[place], bound.as_slice()));
            // With too few valid partials, more answers may help.
            let derived = combine_derived(public, input, &partials.collect::<Vec<_>>()).ok()?;
            seeds.push((*set, seed(input, &derived.value)));
        }
        Some(SeatSeeds::new(self.table.clone(), self.seat, seeds))
    }
}

#[cfg(test)]
mod tests;
