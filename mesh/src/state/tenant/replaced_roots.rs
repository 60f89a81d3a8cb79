//! What happens to the keys of a root that another one replaced.
//!
//! New versions and generations belong to the new root at once. For existing versions in leased keyrings, a lessee that knows
//! the secret key of their generation *copies* it: it seals this key to the new root. All nodes use the copy as soon as more
//! lessees than may be dishonest have confirmed it, and the original until then. In quorum keyrings no node knows a key, so a
//! version stays under its root until its owner rotates the key.
//!
//! Nothing replaces a false copy once the original can no longer be opened. Custodians therefore keep their shares until every
//! lessee that read the original has opened the copy, too. These lessees know the key already, and accuse a false copy.
//!
//! The new root has no recovery holders at first, and the copies do not wait for them, because a replacement can be urgent. So
//! the old root stays while only its holders could open a generation, and nodes return to it if the new one is lost.
//!
//! No version is encrypted again: that would protect nothing, because thieves of the old root may know these keys
//! already.

use std::collections::BTreeSet;

use keymesh_wire::body::{CustodyClass, Ending, GenerationRef};
use keymesh_wire::ids::{BlobHash, KeyId, NodeId, RootId};
use keymesh_wire::time::{Millis, WallTime};

use super::{DESTROY_DELAY, GenerationState, Key, KeyVersion, Keyring, Root, RootState, TenantState};

/// The numbers of objects that still need a root.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RootUsage {
    /// Generations of leased keyrings that have no confirmed copy under another root.
    pub generations: usize,
    /// Keys of quorum keyrings whose newest version is sealed to it.
    pub keys: usize,
    /// Older versions in quorum keyrings that have not ended one by one.
    pub old_versions: usize,
}

impl RootUsage {
    /// Returns true if custodians may erase their shares. `ends_versions` is the admins' decision about older versions.
    pub fn is_over(&self, ends_versions: bool) -> bool {
        self.generations == 0 && self.keys == 0 && (ends_versions || self.old_versions == 0)
    }
}

impl Keyring {
    /// Returns the root to name in new generations and versions. The one that the keyring was created under is not named.
    pub fn named_root(&self) -> Option<RootId> {
        self.first_root.map(|_| self.root)
    }

    /// Returns the root to which the secret half of a generation is sealed or, in a quorum keyring, the version itself.
    pub fn root_of(&self, sealed_to: &GenerationRef) -> Option<RootId> {
        match self.class {
            CustodyClass::Quorum => Some(sealed_to.opened.map_or(self.first_root.unwrap_or(self.root), RootId::from)),
            CustodyClass::Leased { .. } => {
                self.generation(sealed_to).map(|generation| generation.root.unwrap_or(self.root))
            }
        }
    }

    /// Returns the generations with the same secret key as this one, including itself.
    fn equals<'k>(&'k self, generation: &'k GenerationState) -> impl Iterator<Item = &'k GenerationState> {
        self.generations.iter().filter(move |other| other.generation.public == generation.generation.public)
    }

    /// Returns its copies under its present root that no lessee reported as false.
    fn present_copies<'k>(&'k self, generation: &'k GenerationState) -> impl Iterator<Item = &'k GenerationState> {
        self.equals(generation).filter(|copy| copy.is_copy && copy.root.is_none() && copy.accused_by.is_empty())
    }
}

impl TenantState {
    /// Returns the generation to lease for versions that are sealed to `sealed_to`: a confirmed copy under the keyring's
    /// present root, or the generation itself while there is none. If its root has ended, the copy counts that most
    /// lessees vouch for, even if it is not confirmed. A root without custodians comes after the others.
    pub fn to_lease(&self, sealed_to: &GenerationRef) -> GenerationRef {
        let Some(keyring) = self.keyrings.get(&sealed_to.keyring) else { return *sealed_to };
        // Most keyrings never had another root.
        if !keyring.generations.iter().any(|generation| generation.is_copy) {
            return *sealed_to;
        }
        let Some(known) = keyring.generation(sealed_to) else { return *sealed_to };
        let root_of = |other: &GenerationState| self.roots.get(&other.root.unwrap_or(keyring.root));
        let has_ended = root_of(known).is_some_and(Root::has_ended);
        let is_usable =
            |other: &&GenerationState| other.id == known.id || has_ended || self.is_confirmed(keyring, other);
        let rank = |other: &&GenerationState| {
            let (is_live, is_replaced) =
                root_of(other).map_or((false, false), |root| (root.live, root.replaced_by.is_some()));
            let is_in_doubt = has_ended && !self.is_confirmed(keyring, other);
            let doubt = if is_in_doubt { usize::MAX - other.vouched_by.len() } else { 0 };
            let lost = root_of(other).filter(|root| self.has_lost_custodians(root));
            let loss = lost.map(|root| self.why_unrecoverable(root).is_some());
            (!is_live, doubt, loss, is_replaced, other.id != known.id, other.id)
        };
        keyring.equals(known).filter(is_usable).min_by_key(rank).map_or(*sealed_to, |best| best.id)
    }

    /// Returns true if more lessees than may be dishonest vouch for a copy, including the one that made it.
    fn is_confirmed(&self, keyring: &Keyring, copy: &GenerationState) -> bool {
        let root = self.roots.get(&copy.root.unwrap_or(keyring.root));
        let committees = root.into_iter().flat_map(|root| &root.committees);
        let needed = committees.map(|committee| committee.spec.quorum().to_vouch()).max().unwrap_or(0).max(2);
        copy.is_copy && copy.accused_by.is_empty() && copy.vouched_by.len() >= needed
    }

    /// Returns the generations of a keyring with versions of live keys whose root was replaced, as long as they have no
    /// confirmed copy under the present root.
    pub fn uncopied<'s>(&'s self, keyring: &'s Keyring) -> impl Iterator<Item = &'s GenerationState> {
        keyring.generations.iter().filter(move |generation| {
            generation.root.is_some()
                && !generation.is_copy
                && self.indexes.is_sealed_to(&generation.id)
                && !keyring.present_copies(generation).any(|copy| self.is_confirmed(keyring, copy))
        })
    }

    /// Returns the copies that more lessees have to open before nodes use them, at most one of each lessee for a generation.
    pub(crate) fn unconfirmed_copies<'s>(&'s self, keyring: &'s Keyring) -> impl Iterator<Item = &'s GenerationState> {
        self.uncopied(keyring).flat_map(move |generation| {
            let mut makers: BTreeSet<NodeId> = BTreeSet::new();
            keyring.present_copies(generation).filter(move |copy| makers.insert(copy.creator))
        })
    }

    /// Returns the generations that nodes open with a copy instead.
    pub(crate) fn originals_of<'s>(
        &'s self,
        keyring: &'s Keyring,
        copy: &'s GenerationState,
    ) -> impl Iterator<Item = &'s GenerationState> {
        let others = keyring.equals(copy).filter(move |other| copy.is_copy && other.id != copy.id);
        others.filter(move |other| self.indexes.is_sealed_to(&other.id) && self.to_lease(&other.id) == copy.id)
    }

    /// Returns the copies in use that some lessees have not opened, although they could read the original. Also returns these
    /// lessees.
    pub(crate) fn unchecked_copies<'s>(
        &'s self,
        keyring: &'s Keyring,
    ) -> impl Iterator<Item = (&'s GenerationState, BTreeSet<NodeId>)> {
        let copies = || keyring.generations.iter().filter(|copy| copy.is_copy);
        let sealed = copies().next().map(|_| self.sealed_generations(keyring)).into_iter().flatten();
        let leased = sealed.map(|original| (original.id, self.to_lease(&original.id)));
        let in_use: BTreeSet<GenerationRef> =
            leased.filter(|(original, copy)| original != copy).map(|(_, copy)| copy).collect();
        copies().filter(move |copy| in_use.contains(&copy.id)).filter_map(move |copy| {
            let has_opened = |node: &NodeId| copy.creator == *node || copy.lessees.contains(node);
            let may_lease = |node: &NodeId| {
                self.nodes.get(node).is_some_and(|placement| placement.lessee) && !self.cloned.contains(node)
            };
            let readers = keyring.equals(copy).flat_map(|other| other.lessees.iter().copied());
            let left: BTreeSet<NodeId> = readers.filter(|node| may_lease(node) && !has_opened(node)).collect();
            (!left.is_empty()).then_some((copy, left))
        })
    }

    /// Returns the lessees that still have to open copies of a root's generations.
    pub fn missing_checks(&self, root: &RootId) -> BTreeSet<NodeId> {
        let mut missing = BTreeSet::new();
        for keyring in self.keyrings.values() {
            for (copy, lessees) in self.unchecked_copies(keyring) {
                if keyring.equals(copy).any(|other| other.root == Some(*root)) {
                    missing.extend(lessees);
                }
            }
        }
        missing
    }

    /// Returns true if a lessee made a copy of a generation under the keyring's present root, confirmed or not.
    pub(crate) fn has_copied(&self, keyring: &Keyring, generation: &GenerationState, lessee: &NodeId) -> bool {
        keyring.equals(generation).any(|copy| copy.is_copy && copy.root.is_none() && copy.creator == *lessee)
    }

    /// Returns true if versions of live keys can be opened with a copy.
    pub(super) fn is_needed_copy(&self, keyring: &Keyring, copy: &GenerationState) -> bool {
        copy.is_copy && keyring.equals(copy).any(|other| self.indexes.is_sealed_to(&other.id))
    }

    /// Returns the copies with which versions of live keys can be opened.
    pub(super) fn needed_copies(&self) -> impl Iterator<Item = GenerationRef> {
        self.keyrings.values().flat_map(move |keyring| {
            let needed: BTreeSet<[u8; 32]> =
                self.sealed_generations(keyring).map(|sealed| sealed.generation.public).collect();
            let copies =
                keyring.generations.iter().filter(move |copy| copy.is_copy && needed.contains(&copy.generation.public));
            copies.map(|copy| copy.id)
        })
    }

    /// Returns the generations of a keyring that versions of live keys are sealed to.
    fn sealed_generations<'s>(&'s self, keyring: &'s Keyring) -> impl Iterator<Item = &'s GenerationState> {
        keyring.generations.iter().filter(|generation| self.indexes.is_sealed_to(&generation.id))
    }

    /// Returns true if a generation belongs to a retired root that nothing can open any more.
    pub(super) fn is_closed(&self, generation: &GenerationRef) -> bool {
        let is_closed = |root: &Root| root.retired && !root.live;
        let root = || self.keyrings.get(&generation.keyring)?.root_of(generation);
        self.roots.values().any(is_closed) && root().and_then(|root| self.roots.get(&root)).is_some_and(is_closed)
    }

    /// Returns the keys that are due for rotation because another root replaced that of their newest version.
    pub fn exposed_keys(&self) -> impl Iterator<Item = &KeyId> {
        // There can be millions of keys, and most tenants never replace a root.
        let has_replaced = self.roots.values().any(|root| root.replaced_by.is_some());
        let keys = has_replaced.then(|| self.keys.keys()).into_iter().flatten();
        keys.filter(|key| self.due(key, |_| true).is_some_and(|due| due.replaced_root.is_some()))
    }

    /// Returns what still needs a root.
    pub fn usage_of(&self, root: &RootId) -> RootUsage {
        let mut usage = RootUsage::default();
        for sealed_to in self.indexes.sealed() {
            let Some(keyring) = self.keyrings.get(&sealed_to.keyring) else { continue };
            match keyring.class {
                CustodyClass::Leased { .. } => {
                    let is_used = keyring.root_of(&self.to_lease(sealed_to)) == Some(*root);
                    usage.generations += usize::from(is_used);
                }
                CustodyClass::Quorum if keyring.root_of(sealed_to) == Some(*root) => {
                    let (newest, older) = self.indexes.versions_in(sealed_to);
                    usage.keys += newest;
                    usage.old_versions += older;
                }
                CustodyClass::Quorum => {}
            }
        }
        usage
    }

    /// Returns the root of a version in a quorum keyring, if another one replaced it. Nothing else opens that version.
    pub fn replaced_root_of(&self, key: &Key, version: &KeyVersion) -> Option<&Root> {
        let keyring = self.keyrings.get(&key.keyring).filter(|keyring| keyring.class == CustodyClass::Quorum)?;
        let root = keyring.root_of(&version.wrapped.sealed_to(key.keyring)).filter(|root| *root != keyring.root)?;
        self.roots.get(&root)
    }

    /// Returns true if data may depend on a root (I11). The mesh cannot see offline disks, so every version counts as in use
    /// that was neither destroyed nor explicitly ended. A root is also needed while it can get new keys, until the copies of
    /// its generations were checked, and while it [backs up others](Self::roots_backed_up_by).
    pub fn needs_root(&self, root: &Root) -> bool {
        (root.replaced_by.is_none() && !root.retired)
            || !self.is_retired && self.keyrings.values().any(|keyring| keyring.root == root.id)
            || !self.usage_of(&root.id).is_over(self.ends_all_versions(root))
            || self.may_need_again(&root.id)
            || !self.missing_checks(&root.id).is_empty()
            || !self.roots_backed_up_by(root).is_empty()
    }

    /// Returns the roots that no holders can recover, but with leased keys that the holders of `root` can open.
    pub fn roots_backed_up_by(&self, root: &Root) -> BTreeSet<RootId> {
        let mut found = BTreeSet::new();
        if !self.can_recover_root(&root.id) {
            return found;
        }
        for keyring in self.keyrings.values().filter(|keyring| keyring.generations.iter().any(|one| one.is_copy)) {
            for sealed in self.sealed_generations(keyring) {
                if self.recoverable_equals(keyring, sealed).any(|equal| equal.root == Some(root.id)) {
                    found.extend(keyring.root_of(&self.to_lease(&sealed.id)));
                }
            }
        }
        found.retain(|id| self.roots.get(id).is_some_and(|present| self.why_unrecoverable(present).is_some()));
        found
    }

    /// Returns a generation and its confirmed copies, if recovery holders can open their roots.
    pub(super) fn recoverable_equals<'s>(
        &'s self,
        keyring: &'s Keyring,
        sealed: &'s GenerationState,
    ) -> impl Iterator<Item = &'s GenerationState> {
        let usable =
            keyring.equals(sealed).filter(move |equal| equal.id == sealed.id || self.is_confirmed(keyring, equal));
        usable.filter(move |equal| self.can_recover_root(&equal.root.unwrap_or(keyring.root)))
    }

    /// Returns true if all older versions under a retired root end with it. Since blocks decide erasures, versions end one by one
    /// instead, so that a request can save them. That leaves lost roots, and those that were due before.
    pub fn ends_all_versions(&self, root: &Root) -> bool {
        root.ends_versions
            && (self.blocks_erase_since.is_none_or(|rise| root.erase_after <= Some(rise))
                || self.root_state(root, |_| false) == RootState::Lost)
    }

    /// Returns true if admins have ended a version, and that is final. It then stays closed, even if other keys keep its root.
    pub fn has_version_ended(&self, key: &Key, version: &KeyVersion, now: WallTime) -> bool {
        let has_ended = |root: &Root| {
            self.ends_all_versions(root) && root.erase_after.is_some_and(|after| self.is_erasure_final(after, now))
        };
        version.ending == Some(Ending::Final)
            || self.replaced_root_of(key, version).is_some_and(has_ended)
                && key.newest().is_some_and(|newest| newest.wrapped.version != version.wrapped.version)
    }

    /// Returns the roots that exist and that data may depend on, including retired ones.
    pub fn needed_roots(&self) -> impl Iterator<Item = &Root> {
        self.roots.values().filter(|root| root.is_made() && self.needs_root(root))
    }

    /// Returns true if the tenant is retired, and nothing depends on it. A key that was created during its retirement keeps it.
    pub fn has_ended(&self) -> bool {
        self.is_retired && self.needed_roots().next().is_none()
    }

    /// Returns the roots whose custodians have to keep their shares. A retired root is one of them while it is needed.
    pub fn kept_roots(&self) -> impl Iterator<Item = &Root> {
        self.live_roots().filter(|root| !self.may_erase_root(root))
    }

    /// Returns true if the custodians of a root may erase their shares: the admins retired it, and nothing needs it.
    pub fn may_erase_root(&self, root: &Root) -> bool {
        root.retired && !self.needs_root(root)
    }

    /// Returns true if a destroyed key needs a root, and its destruction can still be cancelled.
    fn may_need_again(&self, root: &RootId) -> bool {
        // Nodes do not wait longer for a destruction that is dated ahead.
        let latest = self.last_block.plus(Millis(2 * DESTROY_DELAY.0));
        let recent = self.indexes.erasures().filter(|(after, _)| *after > self.last_block && *after <= latest);
        let mut keys = recent.filter_map(|(_, id)| self.keys.get(id));
        keys.any(|key| {
            let Some(keyring) = self.keyrings.get(&key.keyring) else { return false };
            let mut sealed_to = key.versions.iter().map(|version| version.wrapped.sealed_to(key.keyring));
            sealed_to.any(|sealed_to| keyring.root_of(&self.to_lease(&sealed_to)) == Some(*root))
        })
    }

    /// Returns the capsules of generations that are sealed to a root.
    pub(crate) fn capsules_of(&self, root: &RootId) -> impl Iterator<Item = BlobHash> {
        self.keyrings.values().flat_map(move |keyring| {
            let generations = keyring.generations.iter();
            let sealed = generations.filter(move |generation| generation.root.unwrap_or(keyring.root) == *root);
            sealed.map(|generation| generation.generation.capsule)
        })
    }
}
