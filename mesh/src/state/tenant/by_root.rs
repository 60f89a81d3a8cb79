//! A map by root. A tenant usually has one root and very many machines, and a tree would take kilobytes for each.

use keymesh_wire::ids::RootId;
use smallvec::SmallVec;

/// One value for each of a few roots, ordered by root.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ByRoot<T>(SmallVec<(RootId, T), 1>);

impl<T> ByRoot<T> {
    pub fn get(&self, root: &RootId) -> Option<&T> {
        self.iter().find(|(of, _)| *of == root).map(|(_, value)| value)
    }

    pub fn contains_key(&self, root: &RootId) -> bool {
        self.get(root).is_some()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&RootId, &T)> + Clone {
        self.0.iter().map(|(root, value)| (root, value))
    }

    pub fn keys(&self) -> impl Iterator<Item = &RootId> {
        self.iter().map(|(root, _)| root)
    }

    pub fn values(&self) -> impl Iterator<Item = &T> + Clone {
        self.iter().map(|(_, value)| value)
    }
}

impl<T> FromIterator<(RootId, T)> for ByRoot<T> {
    /// Collects values of distinct roots.
    fn from_iter<I: IntoIterator<Item = (RootId, T)>>(values: I) -> Self {
        let mut values: SmallVec<(RootId, T), 1> = values.into_iter().collect();
        values.sort_by_key(|(root, _)| *root);
        Self(values)
    }
}
