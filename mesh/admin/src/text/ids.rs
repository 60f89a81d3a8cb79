//! Ids that are short enough to read and type.

use keymesh_advisor::words::digits;
pub use keymesh_advisor::words::short;
pub(crate) use keymesh_advisor::words::{MIN_ID_DIGITS, shorten_ids};

/// The length of the ids in one list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ids {
    /// `None` for complete ids.
    digits: Option<usize>,
}

impl Ids {
    /// Returns the format for complete ids.
    pub fn complete() -> Self {
        Self { digits: None }
    }

    /// Returns the shortest format in which each of these ids is unique.
    pub(crate) fn unique<I: ToString>(ids: impl IntoIterator<Item = I>) -> Self {
        let mut ids: Vec<String> = ids.into_iter().map(|id| digits(&id.to_string()).to_owned()).collect();
        ids.sort_unstable();
        ids.dedup();
        let common = |pair: &[String]| pair[0].bytes().zip(pair[1].bytes()).take_while(|(a, b)| a == b).count();
        let longest = ids.windows(2).map(common).max().unwrap_or(0);
        Self { digits: Some(MIN_ID_DIGITS.max(longest + 1)) }
    }

    /// Formats one of the ids.
    pub fn show(&self, id: &impl ToString) -> String {
        let mut id = id.to_string();
        let prefix = id.len() - digits(&id).len();
        if let Some(digits) = self.digits {
            id.truncate(prefix + digits);
        }
        id
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::KeyId;

    use super::*;

    #[test]
    fn ids_are_complete_or_short_and_unique() {
        let mut similar = [7; 32];
        similar[5] = 8;
        let ids = [KeyId::from_bytes([7; 32]), KeyId::from_bytes(similar), KeyId::from_bytes([9; 32])];
        assert_eq!(Ids::unique(ids).show(&ids[1]), "key_070707070708");
        assert_eq!(Ids::unique([ids[0], ids[2]]).show(&ids[0]), "key_07070707");
        assert_eq!(Ids::complete().show(&ids[0]), ids[0].to_string());
        assert_eq!(short(&ids[0]), "key_07070707");
        let text = format!("refuses {}: no key_1 é", ids[2]);
        assert_eq!(shorten_ids(&text), "refuses key_09090909: no key_1 é");
    }
}
