//! Helpers for the serialised form of the state, over which nodes compute digests.

use std::collections::BTreeMap;

use serde::Serialize;

/// Returns true for default values. They are not serialised, so that states of tenants without blocks keep their
/// digests.
pub(in crate::state) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Serialises a map as a list of pairs, because JSON has no other keys than strings.
pub(super) fn as_pairs<S: serde::Serializer>(
    map: &BTreeMap<impl Serialize, impl Serialize>,
    s: S,
) -> Result<S::Ok, S::Error> {
    s.collect_seq(map.iter())
}
