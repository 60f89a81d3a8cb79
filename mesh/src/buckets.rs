//! The statement ids of a document in buckets, so that two nodes can compare them efficiently.
//!
//! A node with millions of statements rehashes only the buckets that changed, and compares ids with a peer only in
//! buckets that differ. Ids are hashes, so buckets by leading bits have about the same size.

use keymesh_wire::ids::StatementId;
use sha2::{Digest, Sha256};

/// The maximum number of buckets.
pub(crate) const MAX_BUCKETS: usize = 4096;
/// The approximate number of statements in a bucket; larger documents have more buckets.
const FULL: usize = 256;

/// The first 16 bytes of the SHA-256 over the sorted ids of a bucket, or zeros for an empty bucket.
pub(crate) type BucketHash = [u8; 16];

/// Returns the number of buckets for this many statements, a power of two.
pub(crate) fn bucket_count(statements: usize) -> usize {
    (statements / FULL).next_power_of_two().min(MAX_BUCKETS)
}

/// Returns the index of the bucket that contains an id.
pub fn bucket(id: &StatementId, buckets: usize) -> usize {
    let [first, second, ..] = *id.as_bytes();
    usize::from(u16::from_be_bytes([first, second])) * buckets / (1 << 16)
}

/// Returns the lowest and the highest possible id in a bucket.
pub fn bounds(bucket: usize, buckets: usize) -> (StatementId, StatementId) {
    let width = (1 << 16) / buckets;
    let id = |prefix: usize, rest: u8| {
        let mut bytes = [rest; 32];
        bytes[..2].copy_from_slice(&u16::try_from(prefix).unwrap_or(u16::MAX).to_be_bytes());
        StatementId::from_bytes(bytes)
    };
    (id(bucket * width, 0), id((bucket + 1) * width - 1, u8::MAX))
}

/// Returns the hash of a bucket with these ids, which must be sorted.
pub fn hash(ids: impl Iterator<Item = StatementId>) -> BucketHash {
    let mut ids = ids.peekable();
    let mut hash = BucketHash::default();
    if ids.peek().is_some() {
        let mut hasher = Sha256::new();
        ids.for_each(|id| hasher.update(id.as_bytes()));
        hash.copy_from_slice(&hasher.finalize()[..size_of::<BucketHash>()]);
    }
    hash
}

/// Returns a digest over the hashes of all buckets.
pub fn root(hashes: impl Iterator<Item = BucketHash>) -> [u8; 32] {
    let mut hasher = Sha256::new();
    hasher.update(b"keymesh buckets v1");
    hashes.for_each(|hash| hasher.update(hash));
    hasher.finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_id_is_within_the_bounds_of_its_bucket() {
        for buckets in [1, 2, 64, MAX_BUCKETS] {
            for prefix in [0_u16, 1, 0x0fff, 0x1000, 0x7fff, 0x8000, u16::MAX] {
                for rest in [0, 7, u8::MAX] {
                    let mut bytes = [rest; 32];
                    bytes[..2].copy_from_slice(&prefix.to_be_bytes());
                    let id = StatementId::from_bytes(bytes);
                    let (first, last) = bounds(bucket(&id, buckets), buckets);
                    assert!(first <= id && id <= last, "{prefix} of {buckets}");
                }
            }
            let all = (0..buckets).map(|bucket| bounds(bucket, buckets)).collect::<Vec<_>>();
            assert!(all.windows(2).all(|pair| pair[0].1 < pair[1].0));
        }
        assert_eq!(
            (bucket_count(0), bucket_count(255), bucket_count(600), bucket_count(10_000_000)),
            (1, 1, 2, MAX_BUCKETS)
        );
    }
}
