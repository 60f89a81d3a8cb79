//! Which machine has inherited a key. This covers keys that admins have not assigned, and lent only after a transfer.

use std::collections::BTreeSet;

use keymesh_wire::body::{Body, Owner, Transfer};
use keymesh_wire::codec;
use keymesh_wire::ids::{BlobHash, KeyId, NodeId};

use super::Reading;
use crate::model::epochs::is_agreed;

impl Reading<'_, '_> {
    /// Returns the owner of a key after its transfers. Of those that name the same tenure, the first one that a block completes counts.
    pub(super) fn heir(&self, key: KeyId, first: Owner) -> Owner {
        let votes = self.counting("vote-transfer").into_iter().filter_map(|place| match self.log.body(place) {
            Some(Body::VoteTransfer(vote)) if vote.key == key => {
                let is_in_time = self.rights.final_since(place)? <= vote.time.plus(Transfer::LIFE);
                is_in_time.then_some((self.rights.block_of(place)?, self.log.author(place), &**vote))
            }
            _ => None,
        });
        let votes: Vec<(usize, NodeId, &Transfer)> = votes.collect();
        let is_complete = |(block, _, transfer): &&(usize, NodeId, &Transfer)| {
            let equal = votes.iter().filter(|(earlier, _, other)| earlier <= block && other == transfer);
            let voters: BTreeSet<NodeId> = equal.map(|(_, voter, _)| *voter).collect();
            let committees = self.rights.settled.as_ref().and_then(|settled| settled.transferrers.get(block));
            committees
                .is_some_and(|all| all.iter().all(|spec| is_agreed(spec, spec.threshold, &voters, &BTreeSet::new())))
        };
        let mut complete: Vec<_> = votes.iter().filter(is_complete).collect();
        complete.sort_by_key(|(block, _, transfer)| (*block, BlobHash::of(&codec::encode(*transfer))));
        let mut ended = BTreeSet::new();
        let winners = complete.into_iter().filter(|(.., transfer)| ended.insert(transfer.tenure));
        winners.last().map_or(first, |(.., transfer)| transfer.to.machine.clone())
    }
}
