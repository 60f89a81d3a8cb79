//! What a client has learned about a tenant, and the rules by which that changes (I12).
//!
//! A proof can be old or incomplete, so a command line or gateway remembers only what enough custodians show alike
//! ([`KnownHistory::confirmed`]). Its memory is therefore a state that the tenant really had, from which every complete proof
//! leads on. A recovery holder can ask no custodian, and has its own rule ([`admins_after_drill`]).
//!
//! A view of the tenant that falls behind this memory is a [`Setback`]. The memory itself goes back only in three cases:
//!
//! - Most of the remembered admins have signed a new restore.
//! - They have signed a new replacement that returns to a former root.
//! - A person has confirmed the [`Fingerprint`] of another history.

mod drill;
mod fingerprint;
mod roots;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use keymesh_wire::body::CommitteeSpec;
use keymesh_wire::entries::{AdminEntry, CommitteeEntry, RootEntry};
use keymesh_wire::ids::{NodeId, RootId, StatementId, TenantId};
use serde::{Deserialize, Serialize};

pub use self::drill::{DrillError, admins_after_drill, claimed_admins};
pub use self::fingerprint::{Fingerprint, Fingerprints};
use self::roots::KnownRoots;
pub use self::roots::Setback;
use crate::committee_proof::{CommitteeProofError, EndorsedCommittees, KnownAdmins, SignedProof};
use crate::custodian_answers::RootQuorums;
use crate::mutant::{self, Mutant};

/// A tenant's entry in an [`AdminsFile`](crate::admins_file::AdminsFile).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KnownHistory {
    #[serde(flatten)]
    pub admins: KnownAdmins,
    /// Absent in the files of recovery holders and of released programs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    roots: Option<KnownRoots>,
    /// The recoveries in the request that a holder has confirmed since its last drill. Their signers may have been the
    /// majority only before later admins joined.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub recoveries: BTreeSet<StatementId>,
}

impl From<KnownAdmins> for KnownHistory {
    fn from(admins: KnownAdmins) -> Self {
        Self { admins, roots: None, recoveries: BTreeSet::new() }
    }
}

/// A node's proof, counted from what the client knows.
#[derive(Debug, Clone)]
pub struct CountedProof {
    tenant: TenantId,
    pub endorsed: EndorsedCommittees,
    has_new_restore: bool,
    /// The known roots, without what the proof takes back.
    roots: KnownRoots,
}

/// The proof, the admins and the roots that one source shows.
#[derive(Debug, Clone, Copy)]
pub struct View<'v> {
    pub proof: &'v CountedProof,
    pub admins: &'v [AdminEntry],
    pub roots: &'v [RootEntry],
}

/// A history that a client may remember.
#[derive(Debug, Clone)]
pub struct ConfirmedHistory {
    pub history: KnownHistory,
    pub fingerprints: Fingerprints,
    /// The roots as they were shown.
    pub roots: Vec<RootEntry>,
}

impl CountedProof {
    /// # Errors
    /// [`CommitteeProofError`].
    pub fn new(
        tenant: TenantId,
        envelopes: &[Vec<u8>],
        known: Option<&KnownHistory>,
    ) -> Result<Self, CommitteeProofError> {
        let proof = SignedProof::read(tenant, envelopes)?;
        let endorsed = proof.count(known.map(|known| &known.admins));
        // Without known roots, a client cannot tell a new restore from an old one.
        let roots = known.and_then(|known| known.roots.as_ref());
        let restored = roots.and_then(|roots| proof.count_again(roots.new_restore(&endorsed)?));
        let roots = roots.map(|roots| roots.after(&endorsed)).unwrap_or_default();
        Ok(Self { tenant, has_new_restore: restored.is_some(), endorsed: restored.unwrap_or(endorsed), roots })
    }

    /// Returns true if most of the known admins have signed a restore that the client has not followed yet.
    pub fn has_new_restore(&self) -> bool {
        self.has_new_restore
    }

    /// Adds the roots that the client has learned since the count.
    pub fn update(&mut self, known: &KnownHistory) {
        self.roots = known.roots.clone().unwrap_or_default();
    }

    /// Returns the reason why no key may be sealed to one of the roots that a view has in use.
    pub fn setback(&self, roots: &[RootEntry]) -> Option<Setback> {
        roots::in_use(roots).find_map(|root| self.setback_of(root.root, root.committees.iter().map(|one| &one.spec)))
    }

    /// Returns the reason why no key may be sealed to a root with these committees.
    pub fn setback_of<'s>(&self, root: RootId, specs: impl IntoIterator<Item = &'s CommitteeSpec>) -> Option<Setback> {
        self.roots.setback(root, specs, &self.endorsed)
    }

    /// Returns the last confirmed committees of a root.
    pub fn known_committees(&self, root: &RootId) -> Option<&[CommitteeEntry]> {
        self.roots.committees(root)
    }
}

impl View<'_> {
    /// Returns the history of a whole document, whose blocks and epochs prove themselves. Returns `None` for a setback, and if
    /// the proof leads to other admins or roots.
    pub fn proven(&self) -> Option<ConfirmedHistory> {
        self.follows().then(|| self.history(|_| true))
    }

    /// Returns true if the proof leads from the client's memory to this view.
    fn follows(&self) -> bool {
        self.proof.endorsed.leads_to(self.admins.iter().map(|admin| &admin.person.principal), self.roots)
            && self.proof.setback(self.roots).is_none()
    }

    fn fingerprints(&self) -> Fingerprints {
        Fingerprints::of(self.proof.tenant, &self.proof.endorsed, self.roots)
    }

    /// Returns a value that grows with the tenant's history.
    fn progress(&self) -> impl Ord + use<> {
        let EndorsedCommittees { admin_decisions, committee_decisions, turns, .. } = &self.proof.endorsed;
        let epochs = self.roots.iter().flat_map(|root| &root.committees).map(|committee| u64::from(committee.epoch));
        (admin_decisions.len() + committee_decisions.len(), turns.len(), epochs.sum::<u64>())
    }

    fn history(&self, is_confirmed: impl Fn(&RootEntry) -> bool) -> ConfirmedHistory {
        let mut roots = self.proof.roots.clone();
        roots.learn(self.roots, is_confirmed);
        roots.note_decisions(&self.proof.endorsed);
        let history = KnownHistory { roots: Some(roots), ..self.proof.endorsed.admins().clone().into() };
        ConfirmedHistory { history, fingerprints: self.fingerprints(), roots: self.roots.to_vec() }
    }
}

impl KnownHistory {
    /// Returns the roots that are replaced in this history, but in use among `roots`.
    pub fn revived_roots(&self, roots: &[RootEntry]) -> Vec<RootId> {
        let is_replaced = |root: &RootId| self.roots.as_ref().is_some_and(|known| known.is_replaced(root));
        roots::in_use(roots).map(|root| root.root).filter(is_replaced).collect()
    }

    /// Returns true if custodians have confirmed a root.
    pub fn has_root(&self) -> bool {
        self.roots.as_ref().is_some_and(KnownRoots::has_root)
    }

    /// Returns the history on which custodians agree that can open a root in use. Their proofs have to agree, too: one
    /// node could omit changes that cancel each other, and later show only one of them.
    pub fn confirmed<'v>(views: impl IntoIterator<Item = (NodeId, View<'v>)>) -> Option<ConfirmedHistory> {
        let views = views.into_iter().filter(|(_, view)| view.follows());
        let mut views: Vec<_> = views.map(|(node, view)| (node, view, view.fingerprints())).collect();
        // If two groups are large enough, the one that knows more counts.
        views.sort_by_key(|(_, view, _)| Reverse(view.progress()));
        views.iter().find_map(|(_, view, fingerprints)| {
            let agreeing = views.iter().filter(|(_, other, theirs)| {
                other.roots == view.roots && (theirs == fingerprints || mutant::is(Mutant::ProofsNotCompared))
            });
            let nodes: BTreeSet<NodeId> = agreeing.map(|(node, ..)| *node).collect();
            let can_open = |root: &RootEntry| RootQuorums::of(root).is_some_and(|quorums| quorums.can_open(&nodes));
            let is_confirmed = |root: &RootEntry| can_open(root) || mutant::is(Mutant::UnconfirmedRootRemembered);
            roots::in_use(view.roots).any(can_open).then(|| view.history(is_confirmed))
        })
    }

    /// Returns true if all of these views confirm this history and add nothing, so that the client needs no further proofs.
    pub fn is_shown_by<'v>(&self, views: impl IntoIterator<Item = (NodeId, View<'v>)>) -> bool {
        let views = Vec::from_iter(views);
        views.windows(2).all(|pair| (pair[0].1.admins, pair[0].1.roots) == (pair[1].1.admins, pair[1].1.roots))
            && Self::confirmed(views).is_some_and(|confirmed| confirmed.history == *self)
    }
}
