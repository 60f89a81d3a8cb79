//! What the editions of set secrets mean for keys and custodians. `fold` derives the editions from statements.

mod fold;

use std::collections::{BTreeMap, BTreeSet};

use keymesh_custody::mask::plan;
use keymesh_wire::body::{Body, CommitteeSpec, CustodyClass, MaskScope, WrappedVersion};
use keymesh_wire::ids::{KeyringId, NodeId, RootId, StatementId};
use keymesh_wire::masks::Edition;

use super::{GenerationState, Keyring, Root, TenantState};
use crate::state::Document;

/// The reason why the present custodians of a root have no edition of their own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EditionDelay {
    /// These custodians have not taken their next step.
    Custodians(BTreeSet<NodeId>),
    /// The cards of the recovery holders have no hybrid keys, so a disaster would destroy keys with masks.
    HolderCards,
}

/// The number of custodians whose secrets a quantum computer needs for existing keys, before and after a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Weakening {
    pub before: u8,
    pub after: u8,
}

impl Keyring {
    /// Returns the narrowest decision of the admins with which its keys get masks.
    pub fn mask_scope(&self) -> MaskScope {
        match self.class {
            CustodyClass::Leased { .. } => MaskScope::Leased,
            CustodyClass::Quorum => MaskScope::All,
        }
    }
}

impl Root {
    /// Returns the present members of all its committees.
    pub fn custodians(&self) -> BTreeSet<NodeId> {
        self.committees.iter().flat_map(|committee| &committee.spec.members).copied().collect()
    }
}

impl Document {
    /// Returns the providers whose present and former nodes together have had all secrets of an edition in use, so that they
    /// need only a quantum computer. With a `change` of one committee, returns those after it.
    pub fn providers_with_all_set_secrets(
        &self,
        root: &Root,
        change: Option<(u8, &CommitteeSpec)>,
    ) -> BTreeSet<String> {
        let editions = self.tenant().map(|tenant| tenant.masks.editions(&root.id)).unwrap_or_default();
        self.providers_with_all_of(editions, root, change)
    }

    fn providers_with_all_of(
        &self,
        editions: &[Edition],
        root: &Root,
        change: Option<(u8, &CommitteeSpec)>,
    ) -> BTreeSet<String> {
        let bodies = self.graph().frame().iter().filter_map(|index| self.graph().entries()[*index].statement.body());
        let placements = bodies.flat_map(|body| match body {
            Body::TenantGenesis(genesis) => genesis.nodes.as_slice(),
            Body::PlaceNode(placement) => std::slice::from_ref(placement),
            _ => &[],
        });
        let placed: BTreeSet<(&String, &NodeId)> = placements.map(|at| (&at.provider, &at.node)).collect();
        let mut found = BTreeSet::new();
        for mut edition in editions.iter().filter(|edition| edition.adopted.is_some()).cloned() {
            if let Some((place, new)) = change {
                let old = root.committees.get(usize::from(place)).map_or(new, |old| &old.spec);
                fold::hand_over(&mut edition, place.into(), old, new);
            }
            let all = plan::union(edition.committees.iter().flat_map(BTreeMap::values));
            let mut had: BTreeMap<&String, u64> = BTreeMap::new();
            placed.iter().for_each(|(provider, node)| *had.entry(provider).or_default() |= edition.sets_of(node));
            found.extend(had.into_iter().filter(|(_, sets)| *sets == all).map(|(provider, _)| provider.clone()));
        }
        found
    }

    /// Returns the providers that would get their last missing set secrets with this change of a committee.
    pub fn providers_gaining_set_secrets(&self, root: &Root, committee: u8, new: &CommitteeSpec) -> BTreeSet<String> {
        &self.providers_with_all_set_secrets(root, Some((committee, new)))
            - &self.providers_with_all_set_secrets(root, None)
    }
}

impl TenantState {
    /// Returns the number of custodians whose secrets a later quantum computer needs for a version. With 0, any copy of a
    /// node's disk is enough.
    pub fn protection_of(&self, keyring: KeyringId, version: &WrappedVersion) -> u8 {
        let (Some(known), Some(envelope)) = (self.keyrings.get(&keyring), version.envelope) else { return 0 };
        let sealed_to = version.sealed_to(keyring);
        // A copy under a new root does not remove the original from the disks.
        let generations = [sealed_to, self.to_lease(&sealed_to)].into_iter().filter_map(|id| known.generation(&id));
        let leased = generations.map(|generation| self.protection_of_generation(known, generation)).min();
        leased.or_else(|| Some(self.masks.protection(&known.root_of(&sealed_to)?, envelope.edition))).unwrap_or(0)
    }

    /// Like [`TenantState::protection_of`], for the versions that are sealed to a generation.
    pub fn protection_of_generation(&self, keyring: &Keyring, generation: &GenerationState) -> u8 {
        let root = generation.root.unwrap_or(keyring.root);
        generation.generation.envelope().map_or(0, |envelope| self.masks.protection(&root, envelope.edition))
    }

    /// Like [`TenantState::protection_of`], for a new generation or a new version in a quorum keyring.
    pub fn best_protection(&self, keyring: &Keyring) -> u8 {
        let keys = self.masks.keys_for(&keyring.root, keyring.mask_scope());
        keys.map_or(0, |keys| self.masks.protection(&keyring.root, keys.number))
    }

    /// Returns what the edition of a root's present custodians waits for, if they are creating one.
    pub fn edition_delay(&self, root: &RootId) -> Option<EditionDelay> {
        let masks = self.masks.roots.get(root)?;
        let present = || masks.next.iter().chain(&masks.editions).filter(|edition| edition.epochs == masks.epochs);
        let edition = present().next_back().filter(|_| present().all(|edition| edition.adopted.is_none()))?;
        if self.newest_recovery_set(root).is_some_and(|(_, set)| set.holders.hybrid_keys().is_none()) {
            return Some(EditionDelay::HolderCards);
        }
        let silent = edition.dealers.iter().filter(|dealer| dealer.offer.is_none()).map(|dealer| dealer.node);
        let lacking = edition.undecided.iter().filter(|node| edition.unconfirmed(node) != 0).copied();
        let steps = [silent.collect(), lacking.collect(), edition.undecided.clone()];
        steps.into_iter().find(|nodes: &BTreeSet<NodeId>| !nodes.is_empty()).map(EditionDelay::Custodians)
    }

    /// Returns the present custodians that have not confirmed all their secrets of a root's editions.
    pub fn custodians_without_set_secrets(&self, root: &Root) -> BTreeSet<NodeId> {
        let lacks = |node: &NodeId| self.masks.editions(&root.id).iter().any(|edition| edition.unconfirmed(node) != 0);
        root.custodians().into_iter().filter(lacks).collect()
    }

    /// Like [`TenantState::custodians_without_set_secrets`], but only for the editions that keys can already depend on.
    pub fn custodians_without_used_secrets(&self, root: &Root) -> BTreeSet<NodeId> {
        let used = || self.masks.editions(&root.id).iter().filter(|edition| edition.adopted.is_some());
        root.custodians().into_iter().filter(|node| used().any(|edition| edition.unconfirmed(node) != 0)).collect()
    }

    /// Returns true if a former custodian has a secret that no present custodian has taken over.
    pub fn has_last_set_secret(&self, node: &NodeId) -> bool {
        self.kept_roots().filter(|root| !root.has_custodian(node)).any(|root| {
            self.masks.editions(&root.id).iter().any(|edition| {
                let present = edition.held.iter().filter(|(holder, _)| root.has_custodian(holder));
                let taken = plan::union(present.map(|(_, sets)| sets));
                edition.held.get(node).is_some_and(|sets| sets & !taken != 0)
            })
        })
    }

    /// Returns true if a custodian has not confirmed secrets that another node of the tenant can still give it.
    pub(crate) fn awaits_set_secrets(&self, root: &RootId, custodian: &NodeId) -> bool {
        self.masks.editions(root).iter().any(|edition| {
            let missing = edition.unconfirmed(custodian);
            let mut others =
                edition.held.iter().filter(|(node, _)| self.nodes.contains_key(node) && !self.lost.contains(node));
            others.any(|(_, held)| held & missing != 0)
        })
    }

    /// Returns the editions with keys that these recovery holders could not restore.
    pub fn editions_without_backup(&self, root: &RootId, holders: &StatementId) -> impl Iterator<Item = &Edition> {
        let editions = self.masks.editions(root).iter().filter(|edition| edition.adopted.is_some());
        editions.filter(move |edition| !edition.backed_up.contains(holders))
    }

    /// Returns how much a change of one committee would lower the protection of the root's keys, for the edition that it
    /// leaves weakest.
    pub fn weakening(&self, root: &Root, committee: u8, new: &CommitteeSpec) -> Option<Weakening> {
        let old = &root.committees.get(usize::from(committee))?.spec;
        let changed = self.masks.editions(&root.id).iter().filter(|edition| edition.adopted.is_some()).map(|edition| {
            let mut after = edition.clone();
            fold::hand_over(&mut after, committee.into(), old, new);
            Weakening { before: edition.needed, after: fold::needed(&after) }
        });
        changed.filter(|change| change.after < change.before).min_by_key(|change| change.after)
    }

    /// Orders the new members of a committee so that each takes over the set secrets of one at its own provider, if that
    /// leaves. Returns the present committee if only the order differs.
    pub fn with_matched_successors(&self, root: &Root, committee: u8, mut new: CommitteeSpec) -> CommitteeSpec {
        let old = root.committees.get(usize::from(committee)).filter(|_| !self.masks.editions(&root.id).is_empty());
        let Some(old) = old.map(|old| &old.spec) else { return new };
        let leaving: Vec<&NodeId> = old.members.iter().filter(|member| !new.members.contains(member)).collect();
        let mut joining: Vec<NodeId> =
            new.members.iter().filter(|member| !old.members.contains(member)).copied().collect();
        if leaving.is_empty() && joining.is_empty() {
            return CommitteeSpec { members: old.members.clone(), ..new };
        }
        let provider = |node: &NodeId| self.nodes.get(node).map(|placed| &placed.provider);
        let mut take = |leaves: &&NodeId| {
            Some(joining.remove(joining.iter().position(|node| provider(node) == provider(leaves))?))
        };
        let matched: Vec<Option<NodeId>> = leaving.iter().map(&mut take).collect();
        let mut others = joining.into_iter();
        let mut ordered: Vec<NodeId> = matched.into_iter().filter_map(|node| node.or_else(|| others.next())).collect();
        ordered.extend(others);
        let seats = new.members.iter_mut().filter(|member| !old.members.contains(member));
        seats.zip(ordered).for_each(|(seat, node)| *seat = node);
        new
    }

    /// Returns the sets of each member of `new` if one of a root's committees changed to it, for each edition.
    pub(crate) fn sets_after<'s>(
        &'s self,
        root: &'s Root,
        committee: u8,
        new: &'s CommitteeSpec,
    ) -> impl Iterator<Item = (&'s Edition, Vec<u64>)> {
        self.masks.editions(&root.id).iter().filter_map(move |edition| {
            let old = &root.committees.get(usize::from(committee))?.spec;
            let mut known = edition.committees.get(usize::from(committee))?.clone();
            plan::hand_over(&mut known, &old.members, &new.members, new.threshold.into());
            Some((edition, new.members.iter().filter_map(|member| known.get(member)).copied().collect()))
        })
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::Placement;
    use keymesh_wire::time::WallTime;

    use super::*;
    use crate::state::tests::blocks;
    use crate::state::tests::document_builder::{blob, names, placement, who};

    fn edition(sets: &[(&str, u64)]) -> Edition {
        Edition {
            id: blob("edition"),
            epochs: vec![0],
            dealers: Vec::new(),
            committees: vec![sets.iter().map(|(node, sets)| (who(node), *sets)).collect()],
            needed: 3,
            held: BTreeMap::new(),
            undecided: BTreeSet::new(),
            adopted: Some(WallTime(1)),
            backups: BTreeMap::new(),
            backed_up: BTreeSet::new(),
        }
    }

    #[test]
    fn a_provider_counts_with_the_secrets_of_its_present_and_former_nodes() {
        // The nodes n1 and n2 are at aws, n3 and n4 at gcp, and n5 is at azure.
        let mut builder = blocks::with_first_block(1);
        for (node, provider) in [("n6", "aws"), ("n7", "gcp")] {
            let (zone, provider) = (format!("{provider}/z-{node}"), provider.to_owned());
            builder.propose_and_endorse(
                &["ann", "bob"],
                &Body::PlaceNode(Placement { zone, provider, ..placement(node) }),
            );
        }
        builder.sign("ann", &Body::DisplaceNode(who("n1")));
        blocks::agree_on_block(&mut builder, 2);
        let document = blocks::document(&builder);
        let root = document.tenant().and_then(|tenant| tenant.roots.values().next()).expect("a root");
        let first = [("n1", 0b001), ("n2", 0b010), ("n3", 0b100), ("n4", 0b001), ("n5", 0b010)];
        assert_eq!(document.providers_with_all_of(&[edition(&first)], root, None), names(&[]));
        for (successor, expected) in [("n6", names(&["aws"])), ("n7", names(&[]))] {
            // With this threshold, no custodian gets further secrets.
            let members = ["n1", "n2", successor, "n4", "n5"].map(who).into();
            let new = CommitteeSpec { members, threshold: 5, faults: 0 };
            assert_eq!(document.providers_with_all_of(&[edition(&first)], root, Some((0, &new))), expected);
            let later = [first.as_slice(), &[(successor, 0b100)]].concat();
            assert_eq!(document.providers_with_all_of(&[edition(&later)], root, None), expected);
        }
    }
}
