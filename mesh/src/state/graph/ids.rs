//! The ids of a graph's statements, in memory and in the archive, and their hashes by bucket.

use std::collections::BTreeSet;

use itertools::Itertools;
use keymesh_wire::ids::StatementId;

use super::{Graph, Index};
use crate::archive::Table;
use crate::buckets::{self, BucketHash};

impl Graph {
    pub fn contains(&self, id: &StatementId) -> bool {
        self.index(id).is_some()
    }

    pub fn index(&self, id: &StatementId) -> Option<Index> {
        self.by_id.get(id).map(|index| *index as Index).or_else(|| self.archived(id).map(|(index, _)| index))
    }

    /// Returns the number of statements on the longest way from a statement back to the document's beginning.
    pub fn height(&self, id: &StatementId) -> Option<u64> {
        self.resident(id).map(|entry| entry.height()).or_else(|| self.archived(id).map(|(_, height)| height))
    }

    /// Returns the index and the height of an archived statement.
    fn archived(&self, id: &StatementId) -> Option<(Index, u64)> {
        self.archive()?.get(Table::Ids.at(id))
    }

    /// Returns all ids in ascending order.
    pub fn ids(&self) -> impl Iterator<Item = StatementId> {
        self.ids_in(0, 1)
    }

    /// Returns the ids in one of `buckets` buckets, in ascending order.
    pub(crate) fn ids_in(&self, bucket: usize, buckets: usize) -> impl Iterator<Item = StatementId> {
        let (first, last) = buckets::bounds(bucket, buckets);
        let archived = self.archive().map(|archive| archive.list::<_, (Index, u64)>(Table::Ids.all(), Some(&first)));
        let archived = archived.into_iter().flatten().map(|(id, _)| id).take_while(move |id| *id <= last);
        self.by_id.range(first..=last).map(|(id, _)| *id).merge(archived)
    }

    /// Returns a hash over the ids in each of `buckets` buckets.
    pub(crate) fn bucket_hashes(&self, buckets: usize) -> Vec<BucketHash> {
        let hash = |bucket: usize| buckets::hash(self.ids_in(bucket, buckets));
        if buckets != self.buckets.len() {
            return (0..buckets).map(hash).collect();
        }
        let known = self.buckets.iter().enumerate();
        known.map(|(bucket, known)| *known.get_or_init(|| hash(bucket))).collect()
    }

    /// Returns a digest over all ids. Only buckets that have changed are hashed again.
    pub fn bucket_root(&self) -> [u8; 32] {
        self.bucket_root_without(&BTreeSet::new())
    }

    /// Returns the digest that a graph without these statements has.
    pub(in crate::state) fn bucket_root_without(&self, left_out: &BTreeSet<StatementId>) -> [u8; 32] {
        let buckets = buckets::bucket_count(self.len() - left_out.len());
        let mut hashes = self.bucket_hashes(buckets);
        for bucket in left_out.iter().map(|id| buckets::bucket(id, buckets)).dedup() {
            hashes[bucket] = buckets::hash(self.ids_in(bucket, buckets).filter(|id| !left_out.contains(id)));
        }
        buckets::root(hashes.into_iter())
    }
}
