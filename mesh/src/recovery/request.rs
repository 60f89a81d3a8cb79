//! What an admin gives to recovery holders: everything that they need offline, except their keys.

use std::collections::BTreeSet;

use keymesh_custody::epochs::{Change, Deal, DealError, RedistributeError, VerifiedDeal, redistribute};
use keymesh_custody::{Capsule, CapsuleError, DecodeError, Ristretto, RootPublic, VerifiedCapsule, seal};
use keymesh_wire::body::{EpochRef, HolderSet, HolderSharing};
use keymesh_wire::codec::{self, base64, base64_list};
use keymesh_wire::ids::{BlobHash, MeshId, StatementId, TenantId};
use rand_core::CryptoRng;
use serde::{Deserialize, Serialize};

use super::{CallError, HolderSetError, RecoveryCall, SetTask, holder_change, valid_deals};
use crate::state::tenant::RecoverySet;
use crate::state::{Document, TenantState};

/// The version of requests without set secrets.
const FIRST_VERSION: u8 = 1;
/// The version of requests with set secrets, which earlier programs would answer only in part.
pub(super) const VERSION: u8 = 2;
/// Length of the random content of a drill's capsule.
const CONTENT: usize = 32;

/// A request to recovery holders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderRequest {
    /// The version of the format.
    pub version: u8,
    pub mesh: MeshId,
    pub tenant: TenantId,
    /// The tenant's name, for display.
    pub name: String,
    /// The statement that named the holders.
    pub set: StatementId,
    pub holders: HolderSet,
    /// The deals of each of the root's committees to these holders.
    pub committees: Vec<CommitteeDeals>,
    pub task: HolderTask,
    /// The same task for the secrets that protect keys against quantum computers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sets: Option<SetTask>,
}

/// The deals of one committee from which the holders' shares follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitteeDeals {
    /// The sharing of the custodians who dealt.
    pub sharing: EpochRef,
    /// Its public key package.
    #[serde(with = "base64")]
    pub public: Vec<u8>,
    /// The statements with the deals.
    pub statements: Vec<StatementId>,
    /// The deals, in the same order.
    #[serde(with = "base64_list")]
    pub deals: Vec<Vec<u8>>,
}

/// The task for which the holders use their shares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HolderTask {
    /// Help to open a capsule that was made for this drill.
    Drill {
        #[serde(with = "base64")]
        capsule: Vec<u8>,
        /// SHA-256 of its random content.
        content: BlobHash,
        /// Deals that earlier requests of the drill proved to be false.
        false_deals: BTreeSet<StatementId>,
    },
    /// Deal to new custodians.
    Recover {
        /// The admins' statements from which it follows that more than half of them endorsed the new custodians.
        #[serde(with = "base64_list")]
        proof: Vec<Vec<u8>>,
        /// One call for each committee of the root.
        calls: Vec<RecoveryCall>,
    },
}

/// An error for a committee whose deals are not enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("committee {} has not dealt to the recovery holders yet", .committee + 1)]
pub struct NotDealt {
    /// The committee's index in the root.
    pub committee: u8,
}

/// The reason why a request cannot be answered or evaluated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    #[error("it has version {0}, and this program reads versions up to {VERSION}; use the program that created it")]
    Version(u8),
    #[error("the request is damaged: {0}")]
    Decode(#[from] DecodeError),
    #[error("its holders are invalid: {0}")]
    Holders(#[from] HolderSetError),
    #[error("a custodian's deal in it is invalid: {0}")]
    Deal(#[from] DealError),
    #[error("its deals give no shares: {0}")]
    Sharing(#[from] RedistributeError),
    /// Not a capsule that was made for a drill of this set, which is all that holders open.
    #[error("its capsule was not made for a drill of these holders: {0}")]
    Capsule(#[from] CapsuleError),
    #[error("the call of the new custodians: {0}")]
    Call(#[from] CallError),
    /// The call is for other committees, holders or deals than the request.
    #[error("the new custodians ask for other shares than those that the request describes")]
    OtherCall,
    /// An admin could otherwise send all set secrets to one custodian.
    #[error("too few of the new custodians signed the list of the set secrets that each of them gets")]
    UnsignedPlan,
    #[error(
        "it does not prove that the set secrets belong to its tenant. Command lines of 0.3.0 and earlier leave out this proof; \
         ask for a request from a newer one"
    )]
    ForeignSet,
}

/// Chooses the deals of a committee from which the holders' shares are to follow: exactly as many as are needed, and only
/// those that `may_use` selects.
///
/// # Errors
/// [`NotDealt`] if there are too few valid deals.
pub fn choose_deals(
    document: &Document,
    mesh: MeshId,
    (set, named): (&StatementId, &RecoverySet),
    committee: u8,
    may_use: impl Fn(&StatementId) -> bool,
) -> Result<CommitteeDeals, NotDealt> {
    let of = (mesh, TenantId::from(document.id()));
    let mut usable = named.dealt_by(committee).filter_map(|dealt| {
        let old = RootPublic::from_bytes(&dealt.public).ok()?;
        let change = holder_change(of, *set, &named.holders, dealt.sharing, &old).ok()?;
        let mut deals = valid_deals(document, &change, dealt);
        deals.retain(|(id, _)| may_use(id));
        let needed = usize::from(dealt.spec.threshold);
        deals.truncate(needed);
        (deals.len() == needed).then(|| CommitteeDeals {
            sharing: dealt.sharing,
            public: dealt.public.clone(),
            statements: deals.iter().map(|(id, _)| *id).collect(),
            deals: deals.iter().map(|(_, deal)| deal.deal().to_bytes()).collect(),
        })
    });
    usable.next().ok_or(NotDealt { committee })
}

impl CommitteeDeals {
    /// Returns the holders' sharing that follows from the deals, for the reshare of a recovery.
    ///
    /// # Errors
    /// [`RequestError`] if a deal is invalid.
    pub fn sharing(
        &self,
        of: (MeshId, TenantId),
        (set, named): (&StatementId, &RecoverySet),
    ) -> Result<HolderSharing, RequestError> {
        let public = self.verify(of, *set, &named.holders)?.public.to_bytes();
        Ok(HolderSharing { set: *set, deals: self.statements.clone(), public })
    }

    fn verify(
        &self,
        of: (MeshId, TenantId),
        set: StatementId,
        holders: &HolderSet,
    ) -> Result<VerifiedSharing, RequestError> {
        let old = RootPublic::from_bytes(&self.public)?;
        let change = holder_change(of, set, holders, self.sharing, &old)?;
        let deal = |bytes: &Vec<u8>| -> Result<_, RequestError> { Ok(Deal::from_bytes(bytes)?.verify(&change)?) };
        let deals = self.deals.iter().map(deal).collect::<Result<Vec<_>, _>>()?;
        let public = redistribute(&change, &deals)?.public;
        Ok(VerifiedSharing { change, deals, public })
    }
}

/// A committee's sharing to the holders, verified as far as possible without their secrets.
pub(super) struct VerifiedSharing {
    pub(super) change: Change<Ristretto>,
    pub(super) deals: Vec<VerifiedDeal<Ristretto>>,
    /// The public side of the holders' sharing.
    pub(super) public: RootPublic<Ristretto>,
}

impl HolderRequest {
    /// Creates a request for a drill, with a new capsule. `false_deals` are known and not among those of `committees`.
    ///
    /// # Errors
    /// [`RequestError`] if the deals are not valid.
    pub fn drill(
        mesh: MeshId,
        tenant: &TenantState,
        set: (&StatementId, &RecoverySet),
        committees: Vec<CommitteeDeals>,
        false_deals: &BTreeSet<StatementId>,
        rng: &mut impl CryptoRng,
    ) -> Result<Self, RequestError> {
        let mut content = [0; CONTENT];
        rng.fill_bytes(&mut content);
        let drill =
            |capsule| HolderTask::Drill { capsule, content: BlobHash::of(&content), false_deals: false_deals.clone() };
        let request = Self::new(mesh, tenant, set, committees, drill(Vec::new()));
        let capsule = seal(&request.drill_label(), &request.publics()?, &content, rng)?;
        let request = Self { task: drill(capsule.to_bytes()), ..request };
        Ok(if tenant.masks.scope.is_some() { request.with_challenges(rng) } else { request })
    }

    /// Creates a request to the holders of a set.
    pub fn new(
        mesh: MeshId,
        tenant: &TenantState,
        (set, named): (&StatementId, &RecoverySet),
        committees: Vec<CommitteeDeals>,
        task: HolderTask,
    ) -> Self {
        Self {
            version: FIRST_VERSION,
            mesh,
            tenant: tenant.tenant,
            name: tenant.name.clone(),
            set: *set,
            holders: named.holders.clone(),
            committees,
            task,
            sets: None,
        }
    }

    /// Returns the public side of the holders' sharing of each committee.
    fn publics(&self) -> Result<Vec<RootPublic<Ristretto>>, RequestError> {
        Ok(self.sharings()?.into_iter().map(|part| part.public).collect())
    }

    /// Verifies the deals in the request.
    pub(super) fn sharings(&self) -> Result<Vec<VerifiedSharing>, RequestError> {
        if !(FIRST_VERSION..=VERSION).contains(&self.version) {
            return Err(RequestError::Version(self.version));
        }
        let of = (self.mesh, self.tenant);
        self.committees.iter().map(|dealt| dealt.verify(of, self.set, &self.holders)).collect()
    }

    /// Returns the label that the capsule of a drill has. No other capsule has it, so holders can be asked to open
    /// nothing else.
    pub(super) fn drill_label(&self) -> Vec<u8> {
        [b"keymesh recovery drill v1".to_vec(), codec::encode(&(self.mesh, self.tenant, self.set))].concat()
    }

    /// Returns the hash by which answers name the request.
    pub fn hash(&self) -> BlobHash {
        match serde_json::to_vec(self) {
            Ok(text) => BlobHash::of(&text),
            Err(never) => unreachable!("a request has only string keys: {never}"),
        }
    }
}

/// Reads and verifies the capsule of a drill.
pub(super) fn read_capsule(
    request: &HolderRequest,
    capsule: &[u8],
    sharings: &[VerifiedSharing],
) -> Result<VerifiedCapsule<Ristretto>, RequestError> {
    let publics: Vec<_> = sharings.iter().map(|part| part.public.clone()).collect();
    Ok(Capsule::from_bytes(capsule)?.verify(&request.drill_label(), &publics)?)
}
