//! Determines the custodians of a tenant's roots from signed statements alone.
//!
//! A client trusts a public key if several custodians return the same one. It must not learn from a node which nodes are
//! custodians, because a dishonest node could claim to be the only one. Instead, a node returns the tenant's genesis, whose
//! hash is the tenant's id, and the admins' statements about admins and roots. This module counts the endorsements in them.
//!
//! A change counts once more than half of the admins have signed it. A node can omit statements, and thereby present custodians
//! that the admins agreed on earlier, but it cannot invent any. Clients see no blocks, so the node arranges the statements:
//!
//! 1. Those up to the first block are counted one by one, in the given order. Released nodes return only this part, with all
//!    proposals. If concurrent changes make this count differ from the fold's, the proof fails.
//! 2. The others come in *rounds*. All changes of a round need a majority of the admins at its start, as in a block. Another copy
//!    of the genesis begins each round, which released clients skip.
//!
//! A node could show removals without the additions before them, so that few admins seem to remain. So from level 6 on, each
//! signature under a removal names a statement that counts the additions ([`count_named_by`]). If the proof has fewer, the admin
//! is removed, but later changes need as many signatures as before.
//!
//! Admins who were once the majority can also sign another history from then on. Only a client that remembers later admins
//! ([`KnownAdmins`]) is safe from them. [`crate::known_history`] decides when a client remembers them.

mod counting;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CommitteeSpec, RootReplacement, RootSpec};
use keymesh_wire::entries::RootEntry;
use keymesh_wire::ids::{PrincipalId, RootId, StatementId, TenantId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;
use serde::{Deserialize, Serialize};

pub(crate) use self::counting::SignedProof;
use crate::mutant::{self, Mutant};

/// Maximum number of statements in a proof.
pub const STATEMENTS: usize = 4096;

/// Returns true for a proposal that changes who the admins or custodians are.
pub fn is_proposal(body: &Body) -> bool {
    matches!(body, Body::AddAdmin(_) | Body::RemoveAdmin(_) | Body::ProposeRoot(_) | Body::ReshareRoot(_))
}

/// Returns the [`Body::CountAdditions`] that a signature under a removal names. Released clients must still read such a signature,
/// so its parents carry this: they are the count and the genesis. No other statement names the genesis next to one other parent.
pub fn count_named_by(signature: &CheckedStatement) -> Option<StatementId> {
    let genesis = StatementId::from(signature.document());
    match *signature.parents() {
        [one, other] if one == genesis => Some(other),
        [one, other] if other == genesis => Some(one),
        _ => None,
    }
}

/// The committees on which a tenant's admins agreed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EndorsedCommittees {
    /// The members of each committee, with the epoch for which they were chosen.
    committees: BTreeMap<(RootId, u8), Vec<(u32, CommitteeSpec)>>,
    /// The roots as they were proposed. Later changes replace committees, but neither add nor remove any.
    roots: BTreeMap<RootId, RootSpec>,
    /// The reshares among the proposals, with the admins who signed them.
    reshares: BTreeMap<StatementId, BTreeSet<PrincipalId>>,
    admins: KnownAdmins,
    /// The counts of additions in the proof.
    counts: BTreeMap<StatementId, u32>,
    /// The signatures that changes need at least, because the proof may lack additions.
    least_required: usize,
    /// True if the count takes the proof to have all additions.
    ignores_counts: bool,
    /// True if a round after the known changes lacks statements.
    has_hole: bool,
    /// The proposals in the proof that led to the admins, with their times.
    pub(crate) admin_decisions: BTreeMap<StatementId, WallTime>,
    /// The same for the committees.
    pub(crate) committee_decisions: BTreeMap<StatementId, WallTime>,
    /// The restores and replacements on which the admins agreed, in order.
    pub(crate) turns: Vec<Turn>,
}

/// A decision that can lead back to an earlier state: a restore, or the replacement of a root, perhaps by a former one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Turn {
    /// The equal proposals.
    pub(crate) ids: Vec<StatementId>,
    /// `None` for a restore.
    pub(crate) replacement: Option<RootReplacement>,
    /// The time of the oldest signature of a restore, or of the newest one of a replacement, which may have waited.
    pub(crate) time: WallTime,
    signers: BTreeSet<PrincipalId>,
    /// The admins who decided it.
    before: KnownAdmins,
}

/// The admins of a tenant after some changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownAdmins {
    /// Their keys and names.
    pub admins: BTreeMap<PrincipalId, String>,
    /// The proposals and endorsements that led to them.
    changes: BTreeSet<StatementId>,
    /// The signatures under changes of admins that were too few when they were made. They may have been withdrawn or have
    /// expired, and nodes of earlier versions still return them.
    #[serde(default)]
    waiting: BTreeSet<StatementId>,
    /// The roots and reshares on which the admins agreed. They keep counting after their signers have left.
    #[serde(default)]
    committees: BTreeSet<StatementId>,
    /// The number of times that a person became an admin after the genesis.
    #[serde(default)]
    additions: u32,
}

impl KnownAdmins {
    /// Returns the number of times that a person became an admin after the genesis.
    pub fn additions(&self) -> u32 {
        self.additions
    }

    /// Returns the statements that led to these admins. A history without one of them is older, or another one.
    pub fn changes(&self) -> impl Iterator<Item = &StatementId> {
        self.changes.iter()
    }

    /// Returns true if these know everything that `other` knows, and more.
    pub(crate) fn is_later_than(&self, other: &Self) -> bool {
        self != other
            && self.changes.is_superset(&other.changes)
            && self.waiting.is_superset(&other.waiting)
            && self.committees.is_superset(&other.committees)
    }
}

/// An error in a proof of custodians.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommitteeProofError {
    #[error("more than {STATEMENTS} statements")]
    TooMany,
    /// A statement is invalid.
    #[error("statement {0} is invalid")]
    Statement(usize),
    /// The first statement is not the genesis of this tenant.
    #[error("the first statement is not the genesis of {0}")]
    NoGenesis(TenantId),
}

impl EndorsedCommittees {
    /// Counts the endorsements of each proposal. `envelopes` must be in the order in which nodes return them.
    ///
    /// # Errors
    /// [`CommitteeProofError`].
    pub fn verify(tenant: TenantId, envelopes: &[Vec<u8>]) -> Result<Self, CommitteeProofError> {
        Self::verify_after(tenant, envelopes, None)
    }

    /// Like [`EndorsedCommittees::verify`], but starts with the `known` admins instead of the first ones, and skips the
    /// changes that led to them.
    ///
    /// # Errors
    /// [`CommitteeProofError`].
    pub fn verify_after(
        tenant: TenantId,
        envelopes: &[Vec<u8>],
        known: Option<&KnownAdmins>,
    ) -> Result<Self, CommitteeProofError> {
        Ok(SignedProof::read(tenant, envelopes)?.count(known))
    }

    /// Returns true if the proof visibly lacks statements about admins. Not every omission is visible.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.least_required > 0 && !mutant::is(Mutant::MissingAdditionsIgnored)
            || self.has_hole && !mutant::is(Mutant::HolesIgnored)
    }

    /// Returns true if the count led to exactly these admins, and to all of these roots that are live. A client remembers
    /// the admins only then, because a node that omits statements could leave it with some that never were the majority.
    pub fn leads_to<'p>(&self, admins: impl IntoIterator<Item = &'p PrincipalId>, roots: &[RootEntry]) -> bool {
        self.admins.admins.keys().eq(admins.into_iter().collect::<BTreeSet<_>>())
            && roots.iter().all(|root| !root.live || self.knows_root(root))
    }

    /// Returns true if the admins agreed on this reshare.
    pub fn has_reshare(&self, change: &StatementId) -> bool {
        self.reshares.contains_key(change)
    }

    /// Returns the admins whose signatures made a reshare count.
    pub fn signers(&self, change: &StatementId) -> impl Iterator<Item = &PrincipalId> {
        self.reshares.get(change).into_iter().flatten()
    }

    /// Returns the admins after all statements.
    pub fn admins(&self) -> &KnownAdmins {
        &self.admins
    }

    /// Returns the committee that generated a root.
    pub fn first(&self, root: RootId, committee: u8) -> Option<&CommitteeSpec> {
        self.roots.get(&root)?.committees.get(usize::from(committee))
    }

    /// Returns true if the admins agreed on all committees of a root, and if it lacks no committee or hardware term. Otherwise,
    /// the owner of one committee could have keys sealed to itself alone.
    pub fn knows_root(&self, root: &RootEntry) -> bool {
        let is_whole =
            |spec: &RootSpec| (spec.committees.len(), &spec.hardware) == (root.committees.len(), &root.hardware);
        let mut committees = (0u8..).zip(&root.committees);
        self.roots.get(&root.root).is_some_and(is_whole)
            && committees.all(|(place, known)| self.knows(root.root, place, &known.spec))
    }

    /// Returns true if the admins agreed on a committee, originally or in a later change. It may not be the present one.
    pub fn knows(&self, root: RootId, committee: u8, spec: &CommitteeSpec) -> bool {
        self.last_epoch_of(root, committee, spec).is_some()
    }

    /// Returns the latest epoch for which the admins chose a committee.
    pub(crate) fn last_epoch_of(&self, root: RootId, committee: u8, spec: &CommitteeSpec) -> Option<u32> {
        let all = self.committees.get(&(root, committee))?;
        all.iter().filter(|(_, chosen)| chosen == spec).map(|(epoch, _)| *epoch).max()
    }
}
