//! A thief who has a quantum computer, and copies of custodians' disks from any time.
//!
//! The simulator gives it the root by letting it use all shares. It then tries every group of disks.

use std::collections::BTreeMap;

use keymesh_custody::mask::{Envelope, Secret, SetValues, plan};
use keymesh_custody::{BoundPartial, combine, open_partial};
use keymesh_mesh::custody::partial::{generation_purpose, stored_capsule};
use keymesh_mesh::custody::slot::Slot;
use keymesh_wire::ids::{KeyId, RootId, StatementId, TenantId};
use keymesh_wire::label::CapsulePurpose;

use crate::world::World;

/// The set secrets that were ever on each node's disk, by offer and set.
#[derive(Debug, Default)]
pub(super) struct Thief(BTreeMap<usize, BTreeMap<(StatementId, u8), [u8; 32]>>);

impl Thief {
    pub(super) fn copy_disks(&mut self, world: &World) {
        for node in 0..world.size() {
            for (slot, content) in world.node(node).disk.stored().shares {
                if let (Ok(Slot::Sets(offer)), Some((secrets, _))) =
                    (slot.parse(), SetValues::split(content.expose_secret()))
                {
                    self.0.entry(node).or_default().extend(secrets.iter().map(|(set, secret)| ((offer, set), *secret)));
                }
            }
        }
    }

    /// Checks that a key opens with all disks, and not with fewer than its protection.
    pub(super) fn attack(&self, world: &World, (tenant, root): (TenantId, RootId), custodians: &[usize], key: &KeyId) {
        let view = world.node(custodians[0]).view().expect("a running custodian");
        let held = view.tenant(&tenant).expect("its tenant");
        let state = held.tenant();
        let (keyring, version) = (state.keys[key].keyring, &state.keys[key].versions[0].wrapped);
        let (capsule, purposes) = match state.keyrings[&keyring].generation(&version.sealed_to(keyring)) {
            Some(known) => {
                ((&known.generation.capsule, known.generation.envelope()), vec![generation_purpose(&known.generation)])
            }
            None => {
                ((&version.ciphertext, version.envelope), CapsulePurpose::of_version(*key, version.version).to_vec())
            }
        };
        let layers =
            purposes.into_iter().find_map(|purpose| stored_capsule(view, held, keyring, root, capsule, purpose).ok());
        let (layers, protection) = (layers.expect("a valid capsule"), u32::from(state.protection_of(keyring, version)));
        let (Some(mask), Some(envelope)) = (layers.mask, capsule.1) else {
            return assert_eq!(protection, 0, "{key} has no mask");
        };
        let shares = custodians.iter().filter_map(|node| world.node(*node).view()?.held(&tenant, root, 0).last());
        let partials =
            shares.filter_map(|held| open_partial(&held.share, &layers.capsule, b"", &mut world.rng.clone()).ok());
        let partials: Vec<_> = partials.collect();
        let offers: Vec<_> = partials.iter().map(|partial| BoundPartial { partial, binding: b"" }).collect();
        let inner = combine(&layers.capsule, &held.roots[&root], &offers).expect("the root opens it").payload;

        let bytes = held.blobs.get(&envelope.hash).expect("nodes keep the envelope");
        let envelope = Envelope::from_bytes(&bytes).expect("an envelope");
        let edition = state.masks.edition(&root, envelope.keys()).expect("its edition");
        let mut known: BTreeMap<u8, Secret> = BTreeMap::new();
        let mut values_of = |disk: &BTreeMap<(StatementId, u8), [u8; 32]>| {
            let secret = |set| disk.get(&(edition.dealer_of(set)?.offer?, set));
            let sets =
                plan::each(edition.sets()).filter(|set| secret(*set).is_some()).fold(0, |sets, set| sets | 1 << set);
            SetValues::collect(sets, |set| {
                let value =
                    known.get(&set).cloned().or_else(|| Some(mask.value(&*envelope.open(set, secret(set)?)?)))?;
                known.insert(set, value.clone());
                Some(value)
            })
        };
        let disks: Vec<SetValues> = self.0.values().filter_map(&mut values_of).collect();
        let opens = |group: u64| {
            let chosen: Vec<&SetValues> = plan::each(group).map(|place| &disks[usize::from(place)]).collect();
            mask.unmask(&inner, &chosen).is_some()
        };
        let all = (1 << disks.len()) - 1;
        assert!(
            protection > 0 && opens(all),
            "the thief cannot open {key} with all disks, so its failures prove nothing"
        );
        let weaker = (0..=all).find(|group: &u64| group.count_ones() == protection - 1 && opens(*group));
        assert_eq!(weaker, None, "{key} opens with fewer than {protection} disks");
    }
}
