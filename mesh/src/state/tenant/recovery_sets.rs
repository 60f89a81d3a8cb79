//! The recovery holders of a tenant's roots: whom the admins named, what the custodians dealt to them, and their drills.
//!
//! Nothing can revoke what holders received. So every set stays listed, also if another one replaced it.

use std::collections::BTreeMap;

use keymesh_wire::body::{Body, CommitteeSpec, CustodyClass, EpochRef, HolderSet};
use keymesh_wire::ids::{BlobHash, NodeId, PrincipalId, RootId, StatementId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::accusations::Sharings;
use super::{Key, KeyVersion, Root, TenantState};
use crate::state::authority::Rule;
use crate::state::graph::{Graph, Index};

/// A set of recovery holders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RecoverySet {
    pub holders: HolderSet,
    /// When the admins named it, according to the author of the proposal.
    pub named: WallTime,
    /// The sharings that custodians dealt to the holders. There can be several of one committee, because its epoch can
    /// end before enough custodians have dealt.
    pub dealt: Vec<DealtSharing>,
    /// The drills that holders passed, by time.
    pub drills: Vec<Drill>,
}

/// The deals that follow from one sharing of a committee.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DealtSharing {
    pub sharing: EpochRef,
    /// The committee that held it.
    pub spec: CommitteeSpec,
    /// Its public key package.
    #[serde(serialize_with = "keymesh_wire::codec::base64::serialize")]
    pub public: Vec<u8>,
    /// The deal of each custodian.
    pub deals: BTreeMap<NodeId, StatementId>,
    /// The time at which the deals became enough, according to their authors. Not in the JSON, which nodes of different
    /// versions compare.
    #[serde(skip)]
    pub completed: Option<WallTime>,
}

/// A drill in which holders used their shares.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Drill {
    /// The time according to the admin.
    pub time: WallTime,
    pub statement: StatementId,
    /// The admin who reported it.
    pub by: PrincipalId,
    /// The share indexes of the holders who took part.
    pub holders: Vec<u8>,
    /// The deals from which their shares follow.
    pub deals: Vec<StatementId>,
}

impl DealtSharing {
    /// Returns true if there are enough deals even if dishonest custodians made some of them.
    pub fn is_complete(&self) -> bool {
        self.deals.len() >= self.spec.quorum().to_open_safely()
    }
}

impl RecoverySet {
    /// Returns the sharings that a committee of the root dealt, the newest first.
    pub fn dealt_by(&self, committee: u8) -> impl Iterator<Item = &DealtSharing> {
        self.dealt.iter().rev().filter(move |dealt| dealt.sharing.committee == committee)
    }

    /// Returns the last drill before `now`. A later time would make a set look tested indefinitely.
    pub fn last_drill(&self, now: WallTime) -> Option<&Drill> {
        self.drills.iter().rev().find(|drill| drill.time <= now)
    }
}

/// The reason why a root would be lost with its custodians.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Unrecoverable {
    /// The admins have named no recovery holders.
    NoHolders,
    /// The custodians have not dealt to the recovery holders yet.
    NotDealt,
}

impl TenantState {
    /// Returns the needed roots that no one could give to new custodians, even with a backup.
    pub fn unrecoverable_roots(&self) -> BTreeMap<RootId, Unrecoverable> {
        let needed = self.needed_roots().filter(|root| root.live);
        needed.filter_map(|root| Some((root.id, self.why_unrecoverable(root)?))).collect()
    }

    /// Returns `None` if a set of holders has all that it needs to recover a root.
    pub fn why_unrecoverable(&self, root: &Root) -> Option<Unrecoverable> {
        if self.newest_recovery_set(&root.id).is_none() {
            return Some(Unrecoverable::NoHolders);
        }
        let mut sets = self.sets_with(root, DealtSharing::is_complete);
        sets.all(|(id, _)| self.editions_without_backup(&root.id, id).next().is_some())
            .then_some(Unrecoverable::NotDealt)
    }

    /// Returns the sets of holders that can recover a root after its custodians are lost, unless a custodian dealt falsely.
    pub fn dealt_sets<'s>(&'s self, root: &'s Root) -> impl Iterator<Item = (&'s StatementId, &'s RecoverySet)> {
        self.sets_with(root, |dealt| dealt.deals.len() >= usize::from(dealt.spec.threshold))
    }

    /// Returns the sets of a root's holders that have enough deals from each committee.
    fn sets_with<'s>(
        &'s self,
        root: &'s Root,
        is_enough: fn(&DealtSharing) -> bool,
    ) -> impl Iterator<Item = (&'s StatementId, &'s RecoverySet)> {
        self.recovery_sets.iter().filter(move |(_, set)| {
            let mut committees = (0u8..).zip(&root.committees);
            set.holders.root == root.id && committees.all(|(committee, _)| set.dealt_by(committee).any(is_enough))
        })
    }

    /// Returns true if recovery holders can open a version without any node. `has` returns true for the surviving ciphertexts.
    pub fn can_recover(&self, key: &Key, version: &KeyVersion, has: impl Fn(&BlobHash) -> bool) -> bool {
        let Some(keyring) = self.keyrings.get(&key.keyring) else { return false };
        let sealed_to = version.wrapped.sealed_to(key.keyring);
        let opens = match keyring.class {
            CustodyClass::Quorum => keyring.root_of(&sealed_to).is_some_and(|root| self.can_recover_root(&root)),
            CustodyClass::Leased { .. } => keyring.generation(&sealed_to).is_some_and(|sealed| {
                self.recoverable_equals(keyring, sealed).any(|equal| has(&equal.generation.capsule))
            }),
        };
        opens && version.wrapped.ciphertexts().all(|hash| has(&hash))
    }

    pub(super) fn can_recover_root(&self, root: &RootId) -> bool {
        self.roots.get(root).is_some_and(|root| !root.has_ended() && self.why_unrecoverable(root).is_none())
    }

    /// Returns the needed roots that have lost too many custodians.
    pub fn lost_roots(&self) -> impl Iterator<Item = &Root> {
        self.needed_roots().filter(|root| self.has_lost_custodians(root))
    }

    /// Returns the newest set of recovery holders of each needed root that has any.
    pub fn newest_recovery_sets(&self) -> impl Iterator<Item = &RecoverySet> {
        let roots = self.needed_roots().filter(|root| root.live);
        roots.filter_map(|root| Some(self.newest_recovery_set(&root.id)?.1))
    }

    /// Returns the newest set of recovery holders of a root, with the statement that named it.
    pub fn newest_recovery_set(&self, root: &RootId) -> Option<(&StatementId, &RecoverySet)> {
        let sets = self.recovery_sets.iter().filter(|(_, set)| set.holders.root == *root);
        sets.max_by_key(|(id, set)| (set.named, **id))
    }

    /// Folds the sets of recovery holders from the statements in effect. `sharings` contains those that were dealt.
    pub(super) fn fold_recovery_sets(&mut self, graph: &Graph, valid: &[Index], sharings: &Sharings) {
        self.recovery_sets.clear();
        let statements = || valid.iter().map(move |index| &graph.entries()[*index].statement);
        for statement in statements() {
            if let Some(Body::NameHolders(holders)) = statement.body()
                && (self.roots.contains_key(&holders.root) || !self.has(Rule::DECISIONS_NAME_PROPOSED_ROOTS))
            {
                let (named, dealt, drills) = (statement.time(), Vec::new(), Vec::new());
                let set = RecoverySet { holders: holders.clone(), named, dealt, drills };
                self.recovery_sets.insert(statement.id(), set);
            }
        }
        let mut dealt: BTreeMap<(StatementId, EpochRef), BTreeMap<NodeId, StatementId>> = BTreeMap::new();
        for statement in statements() {
            match statement.body() {
                Some(Body::DealToHolders(new)) => {
                    let deals = dealt.entry((new.set, new.sharing)).or_default();
                    deals.entry(statement.author()).or_insert(statement.id());
                }
                Some(Body::PassDrill(passed)) => {
                    let Some(set) = self.recovery_sets.get_mut(&passed.set) else { continue };
                    set.drills.push(Drill {
                        time: statement.time(),
                        statement: statement.id(),
                        by: statement.author(),
                        holders: passed.holders.clone(),
                        deals: passed.deals.clone(),
                    });
                }
                _ => {}
            }
        }
        for ((set, sharing), mut deals) in dealt {
            let Some((spec, public)) = sharings.get(&sharing) else { continue };
            deals.retain(|custodian, _| spec.members.contains(custodian));
            let Some(set) = self.recovery_sets.get_mut(&set).filter(|set| set.holders.root == sharing.root) else {
                continue;
            };
            let mut times: Vec<WallTime> = deals.values().filter_map(|id| Some(graph.get(id)?.time())).collect();
            times.sort_unstable();
            let completed = times.get(spec.quorum().to_open_safely().saturating_sub(1)).copied();
            set.dealt.push(DealtSharing { sharing, spec: spec.clone(), public: public.clone(), deals, completed });
        }
        self.recovery_sets.values_mut().for_each(|set| set.drills.sort());
        self.drop_repeated_sets();
    }

    /// Keeps one of several equal sets, so that custodians do not deal to each of them. Equal proposals of several admins take
    /// effect together. Sets with deals stay listed, because nothing can revoke these. From level 5 on, a set also stays
    /// if the admins named other holders in between.
    fn drop_repeated_sets(&mut self) {
        let has_deals = |set: &RecoverySet| set.dealt.iter().any(|dealt| !dealt.deals.is_empty());
        let are_apart = |one: &RecoverySet, other: &RecoverySet| {
            let between = one.named.min(other.named)..one.named.max(other.named);
            let mut sets = self.recovery_sets.values().filter(|set| set.holders.root == one.holders.root);
            self.has(Rule::HOLDERS_CAN_RETURN)
                && sets.any(|set| set.holders != one.holders && between.contains(&set.named))
        };
        let is_repeated = |(id, set): &(&StatementId, &RecoverySet)| {
            let equal = self.recovery_sets.iter().filter(|(other, known)| other != id && known.holders == set.holders);
            let mut others = equal.filter(|(_, known)| !are_apart(set, known));
            !has_deals(set) && others.any(|(other, known)| other < *id || has_deals(known))
        };
        let repeated: Vec<StatementId> = self.recovery_sets.iter().filter(is_repeated).map(|(id, _)| *id).collect();
        self.recovery_sets.retain(|id, _| !repeated.contains(id));
    }
}
