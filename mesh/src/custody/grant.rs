//! Contributions that a custodian has decided to make: to a lease, a blind release, or the request of a gateway or of
//! another custodian.
//!
//! They require proof that the audit record is durable (I7), and the custodian must still permit them then.
//!
//! Some need a value from outside the core, which the caller adds after the decision: that of a hardware token
//! ([`PartialGrant::with_value`]), or the seeds of this node's seat ([`PartialGrant::with_seeds`]).

use std::sync::Arc;

use keymesh_custody::hardware::{HardwareTerms, TermQuestion, TermValue};
use keymesh_opening::WithValues;
use keymesh_wire::audit::AuditRecord;
use keymesh_wire::ids::{BlobHash, NodeId, RequestId, RootId, TenantId};
use keymesh_wire::label::{PartialBinding, PartialPurpose};
use keymesh_wire::reason::Reason;
use keymesh_wire::sealing::SealingPublic;
use keymesh_wire::sealing::hybrid::HybridPublic;
use keymesh_wire::sealing::recipient::{RecipientKey, request_id};
use keymesh_wire::sign::Identity;
use keymesh_wire::suite::Suite;
use keymesh_wire::time::WallTime;
use rand_core::CryptoRng;

use super::client_rates::ClientItems;
use super::gateway::ClientCondition;
use super::mask::{MaskGrant, MaskRequest};
use super::message::{PartialReply, Prerequisites, Refusal, RefusalCode};
use super::partial::{Lessee, hardware_of, refusal, refused};
use super::seats::{SeatRef, SeatSeeds};
use super::seeds::SeatHolder;
use super::work::Work;
use crate::release::{Recorded, ReleaseRequest, is_still_permitted};
use crate::state::TenantState;
use crate::state::authority::Rule;
use crate::state::tenant::ServedTerm;
use crate::view::{HeldShare, Sharing, TenantView, View};

/// A custodian's decision about a request for a contribution, and its audit record.
pub(crate) type PartialDecision = (Result<PartialGrant, Refusal>, AuditRecord);

/// Contributions that a custodian has decided to make.
#[derive(Debug)]
pub struct PartialGrant {
    work: Work,
    pub(super) shares: Vec<(u8, Arc<HeldShare>)>,
    hardware: Option<TermGrant>,
    mask: Option<MaskGrant>,
    /// The X25519 key in the request, to which contributions are bound.
    recipient: [u8; 32],
    /// The key to which they are sealed.
    key: RecipientKey,
    purpose: PartialPurpose,
    tenant: TenantId,
    request: RequestId,
    subject: BlobHash,
    root: RootId,
    me: NodeId,
    expires: WallTime,
    condition: Condition,
}

/// A hardware term to which this node contributes.
#[derive(Debug)]
struct TermGrant {
    name: String,
    /// Its index among the terms.
    index: usize,
    /// Its index after the committees.
    place: u8,
    terms: HardwareTerms,
    /// The value, or the reason why there is none.
    value: Result<TermValue, String>,
}

/// A condition that must still be true when a contribution is sent.
#[derive(Debug)]
pub(super) enum Condition {
    /// The agent may have the key.
    Release(Arc<TenantView>, ReleaseRequest),
    /// The node may lease, and can learn what this custodian knows.
    Lease(Lessee),
    /// The gateway may use the key for its client.
    Client(ClientCondition),
    /// The custodian has a seat.
    Seat(SeatHolder),
}

impl Condition {
    /// Returns what the recipient must know before it uses the contribution.
    fn check(&self, view: &View, tenant: &TenantId, now: WallTime) -> Result<Option<Prerequisites>, Refusal> {
        let served = || {
            let tenant = view.tenant(tenant);
            tenant.ok_or_else(|| refusal(RefusalCode::NotReady, "this node does not serve the tenant"))
        };
        match self {
            Self::Release(decided_on, request) => still_permitted(view, decided_on, request, now).map(|()| None),
            Self::Lease(lessee) => lessee.check(view, served()?, now),
            Self::Client(client) => client.check(view, served()?, now).map(|()| None),
            Self::Seat(holder) => holder.seat(view, served()?).map(|_| None),
        }
    }
}

/// Refuses a request that an earlier view permitted and the present one does not.
pub(super) fn still_permitted(
    view: &View,
    decided_on: &Arc<TenantView>,
    request: &ReleaseRequest,
    now: WallTime,
) -> Result<(), Refusal> {
    let gone = || refused(Reason::PermissionEnded, "the permission ended while the audit record was written");
    is_still_permitted(view, decided_on, request, now).then_some(()).ok_or_else(gone)
}

impl PartialGrant {
    /// For tests: makes the contributions of a dishonest custodian, computed from other shares than its own.
    #[must_use]
    pub fn danger_altered(mut self) -> Self {
        for (_, held) in &mut self.shares {
            if let Ok(share) = held.share.danger_altered() {
                *held = Arc::new(HeldShare { share, epoch: held.epoch });
            }
        }
        self
    }

    /// Returns the committees and epochs of the contributions. During a change of epochs, a committee has several;
    /// parts of different epochs cannot be combined.
    pub fn sharings(&self) -> impl Iterator<Item = (u8, u32)> + '_ {
        let shares = self.shares.iter().map(|(committee, held)| (*committee, held.epoch));
        shares.chain(self.hardware.iter().map(|granted| (granted.place, 0)))
    }

    /// Returns what counts for the hourly limit of a gateway's client.
    pub(super) fn client_items(&self) -> Option<&ClientItems> {
        match &self.condition {
            Condition::Client(client) => Some(client.items()),
            Condition::Release(..) | Condition::Lease(_) | Condition::Seat(_) => None,
        }
    }

    /// Returns true if the contributions take so long to compute that others should not wait for it.
    pub fn takes_long(&self) -> bool {
        self.work.takes_long()
    }

    /// Returns what this node's token must compute a value from, if the node contributes to a hardware term.
    pub fn question(&self) -> Option<&TermQuestion> {
        self.hardware.as_ref()?.terms.question()
    }

    /// Adds the value that the token computed, or the reason why there is none. Without a value, this node contributes
    /// nothing, because no recipient could use the rest.
    #[must_use]
    pub fn with_value(mut self, value: Result<TermValue, String>) -> Self {
        if let Some(TermGrant { index, terms, value: granted, .. }) = &mut self.hardware {
            let is_right = |value: &TermValue| terms.accepts(*index, value);
            let other_key = || "the token has another key than the root".to_owned();
            *granted = value.and_then(|value| Some(value).filter(is_right).ok_or_else(other_key));
        }
        self
    }

    /// Returns this node's seat, if the contribution needs its seeds.
    pub fn seat(&self) -> Option<SeatRef> {
        match &self.work {
            Work::Tang(work) => Some(work.seat),
            Work::Partial(_) | Work::Open(_) | Work::Unseal(_) | Work::Derive(_) => None,
        }
    }

    /// Adds the seeds of this node's seat, or the reason why there are none.
    #[must_use]
    pub fn with_seeds(mut self, seeds: Result<Arc<SeatSeeds>, String>) -> Self {
        if let Work::Tang(work) = &mut self.work {
            work.seeds = seeds;
        }
        self
    }

    /// Makes the contributions after the record has become durable, if the current `view` still permits them at `now`.
    /// Those to agents and lessees are signed with `identity`, which is this node's, so an invalid one is a proof
    /// against it.
    pub fn contribute(
        self,
        recorded: &Recorded,
        view: &View,
        now: WallTime,
        identity: &Identity,
        rng: &mut impl CryptoRng,
    ) -> Result<Vec<PartialReply>, Refusal> {
        recorded.assert_allows(self.request);
        if view.fenced.contains(&self.tenant) {
            return Err(refusal(RefusalCode::NotReady, "this custodian was fenced after it wrote the record"));
        }
        let prerequisites = self.condition.check(view, &self.tenant, now)?;
        let value = self.hardware.as_ref().map(|granted| match &granted.value {
            Ok(value) => Ok((granted.place, value)),
            Err(why) => {
                Err(refusal(RefusalCode::NotReady, format!("hardware term {} is not available: {why}", granted.name)))
            }
        });
        let value = value.transpose()?;
        let values = self.mask.as_ref().map(MaskGrant::values).transpose()?;
        let key = WithValues { key: &self.key, values: values.as_ref() };
        let mut parts = Vec::with_capacity(self.shares.len() + 1);
        let reply = |binding: PartialBinding, sealed| PartialReply {
            committee: binding.committee,
            epoch: binding.epoch,
            expires: self.expires,
            sealed,
            audit: recorded.sequence(),
            prerequisites: prerequisites.clone(),
        };
        for (committee, held) in &self.shares {
            let binding = self.binding(*committee, held.epoch);
            let sealed = self.work.use_share(&held.share, &key, &binding, identity, rng)?;
            parts.push(reply(binding, sealed));
        }
        if let Some((place, value)) = value {
            let binding = self.binding(place, 0);
            let sealed = self.work.seal_value(value, &key, &binding, identity, rng);
            parts.push(reply(binding, sealed));
        }
        Ok(parts)
    }

    fn binding(&self, committee: u8, epoch: u32) -> PartialBinding {
        PartialBinding {
            suite: Suite::V1,
            purpose: self.purpose,
            tenant: self.tenant,
            request: self.request,
            capsule: self.subject,
            recipient: self.recipient,
            root: self.root,
            committee,
            epoch,
            custodian: self.me,
            expires: self.expires,
        }
    }
}

/// A request that the custodian has permitted.
pub(super) struct GrantRequest {
    pub(super) root: RootId,
    pub(super) work: Work,
    /// The hardware terms of the capsule to open, if it can have some.
    pub(super) terms: Option<HardwareTerms>,
    /// The mask of the capsule to open.
    pub(super) mask: Option<MaskRequest>,
    /// The hash of the capsule to open. For other work, a hash that identifies it.
    pub(super) subject: BlobHash,
    pub(super) purpose: PartialPurpose,
    pub(super) request: RequestId,
    pub(super) suite: Suite,
    pub(super) recipient: [u8; 32],
    /// The hybrid one-time key that came with the request, from any node.
    pub(super) hybrid: Option<HybridPublic>,
    pub(super) expires: WallTime,
    pub(super) condition: Condition,
}

impl GrantRequest {
    /// Returns the one-time key to seal to. A node that withholds or replaces a hybrid key gets no answer.
    fn key(&self, tenant: &TenantState) -> Result<RecipientKey, Refusal> {
        let classical = SealingPublic::from_bytes(self.recipient)
            .map_err(|_| refusal(RefusalCode::Refused, "the one-time key is not a valid X25519 key"))?;
        match self.hybrid.as_ref().filter(|key| request_id(key) == self.request) {
            Some(key) => Ok(RecipientKey::Hybrid(key.clone())),
            // This is not the requester's fault, and an honest node may not know the tenant's level yet.
            None if self.suite >= Suite::HYBRID && tenant.has(Rule::HYBRID_ANSWERS) => {
                Err(refusal(RefusalCode::NotReady, "the request arrived without its hybrid one-time key"))
            }
            None => Ok(RecipientKey::Classical(classical)),
        }
    }
}

/// Prepares the contributions to a permitted request, if this node has a share of the root or a token.
pub(super) fn grant(view: &View, tenant: &TenantView, asked: GrantRequest) -> Result<PartialGrant, Refusal> {
    let not_ready = |what: &str| refusal(RefusalCode::NotReady, what);
    if view.fenced.contains(&tenant.tenant().tenant) {
        return Err(not_ready("this custodian is fenced until its peers answer after its start"));
    }
    let state = tenant.tenant();
    let key = asked.key(state)?;
    let sharings = tenant.sharings.get(&asked.root).ok_or_else(|| not_ready("the root is not live"))?;
    let custodian = Some(&view.me).filter(|me| sharings.iter().flatten().any(|sharing| sharing.members.contains(me)));
    let mask = asked.mask.map(|mask| mask.grant(tenant, &asked.root, custodian, &key)).transpose()?;
    // While one epoch replaces another, recipients may need either. Each part names its epoch.
    let mine = |place: u8, committee: &[Sharing]| -> Vec<(u8, Arc<HeldShare>)> {
        let held = view.held(&state.tenant, asked.root, place).iter();
        // A threshold of an earlier committee can lack sets of a later edition.
        let first = mask.as_ref().and_then(|mask| mask.epochs.get(usize::from(place))).copied().unwrap_or(0);
        let is_in_use = |held: &&Arc<HeldShare>| {
            held.epoch >= first
                && committee.iter().any(|sharing| sharing.epoch == held.epoch && sharing.members.contains(&view.me))
        };
        held.filter(is_in_use).map(|held| (place, held.clone())).collect()
    };
    let shares: Vec<_> = (0u8..).zip(sharings).flat_map(|(place, committee)| mine(place, committee)).collect();
    let served = hardware_of(tenant, &asked.root);
    let hardware = asked.terms.and_then(|terms| own_term(served, terms, &view.me, sharings.len()));
    if shares.is_empty() && hardware.is_none() {
        return Err(not_ready("this node holds no share of the root"));
    }
    if !view.counts(state, &view.me) {
        return Err(not_ready("this node is not admitted, or not placed by the tenant"));
    }
    Ok(PartialGrant {
        work: asked.work,
        shares,
        hardware,
        mask,
        recipient: asked.recipient,
        key,
        purpose: asked.purpose,
        tenant: state.tenant,
        request: asked.request,
        subject: asked.subject,
        root: asked.root,
        me: view.me,
        expires: asked.expires,
        condition: asked.condition,
    })
}

/// Returns the hardware term of a root whose key this node can use.
fn own_term(hardware: &[ServedTerm], terms: HardwareTerms, me: &NodeId, committees: usize) -> Option<TermGrant> {
    let index = hardware.iter().position(|served| served.nodes.contains(me))?;
    Some(TermGrant {
        name: hardware[index].term.name.clone(),
        index,
        place: u8::try_from(committees + index).ok()?,
        terms,
        value: Err("its token was not queried".to_owned()),
    })
}
