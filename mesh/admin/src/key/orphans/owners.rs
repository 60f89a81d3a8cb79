//! The earlier owners of keys. Their releases do not keep a key, because their disks have moved on with it.

use std::collections::BTreeMap;

use keymesh_mesh::state::Document;
use keymesh_wire::body::{Body, Owner, key_id};
use keymesh_wire::ids::KeyId;
use keymesh_wire::time::{Millis, WallTime};

/// The time for which a node may still release a key to its previous owner.
const HANDOVER: Millis = Millis::seconds(120);

/// The owners of each key, with the times at which they got it, in that order.
pub(super) struct Owners<'d>(BTreeMap<KeyId, Vec<(WallTime, Option<&'d Owner>)>>);

impl<'d> Owners<'d> {
    pub(super) fn of(document: &'d Document) -> Self {
        let (mut all, authority) = (BTreeMap::<KeyId, Vec<_>>::new(), document.authority());
        for (index, statement) in document.graph().entries().iter().map(|entry| &entry.statement).enumerate() {
            let created = Some(WallTime(0));
            let (key, since, owner) = match statement.body() {
                Some(Body::CreateKey(new)) => {
                    (key_id(&statement.document(), &statement.author(), &new.nonce), created, new.owner.as_deref())
                }
                Some(Body::VoteKey(vote)) if vote.own.is_some() => {
                    (vote.key, created, vote.own.as_ref().map(|own| &own.owner))
                }
                Some(Body::SetOwner(change)) => (change.key, authority.took_effect(index), change.owner.as_ref()),
                Some(Body::VoteTransfer(vote)) => (vote.key, authority.took_effect(index), Some(&vote.to.machine)),
                _ => continue,
            };
            all.entry(key).or_default().extend(since.map(|since| (since, owner)));
        }
        all.values_mut().for_each(|owners| owners.sort_by_key(|(since, _)| *since));
        Self(all)
    }

    /// Returns the machines that owned a key at this time or later, and have lost it since.
    pub(super) fn former(&self, key: &KeyId, time: WallTime) -> impl Iterator<Item = &'d Owner> {
        let pairs = self.0.get(key).into_iter().flat_map(|owners| owners.array_windows());
        pairs.filter_map(move |[(_, owner), (until, _)]| owner.filter(|_| time <= until.plus(HANDOVER)))
    }

    /// Returns true if a key has had an owner all along. Nodes do not report the use of other keys.
    pub(super) fn are_complete(&self, key: &KeyId) -> bool {
        self.0.get(key).is_some_and(|owners| owners.iter().all(|(_, owner)| owner.is_some()))
    }
}
