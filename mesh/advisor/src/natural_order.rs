//! Natural order of names in lists: `n2` comes before `n10`.

use serde::{Serialize, Serializer};

/// A name that sorts by its text and numbers.
///
/// Names that differ only in leading zeros are then compared as text, so that only equal names are equal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NaturalKey {
    parts: Vec<Part>,
    name: String,
}

/// A segment of a name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    /// Digits without leading zeros. Of two numbers, the one with more digits is larger.
    Number { length: usize, digits: String },
    /// Anything else.
    Text(String),
}

impl NaturalKey {
    /// Returns the original name.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl Serialize for NaturalKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.name)
    }
}

/// Returns the sort key of a name, for `sort_by_key`.
pub fn natural_key(name: impl Into<String>) -> NaturalKey {
    let name = name.into();
    let mut parts = Vec::new();
    let mut rest = name.as_str();
    while let Some(first) = rest.chars().next() {
        let numeric = first.is_ascii_digit();
        let end = rest.find(|c: char| c.is_ascii_digit() != numeric).unwrap_or(rest.len());
        let (part, after) = rest.split_at(end);
        parts.push(if numeric {
            let digits = part.trim_start_matches('0').to_owned();
            Part::Number { length: digits.len(), digits }
        } else {
            Part::Text(part.to_owned())
        });
        rest = after;
    }
    NaturalKey { parts, name }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted(names: &[&str]) -> Vec<String> {
        let mut names: Vec<NaturalKey> = names.iter().map(|name| natural_key(*name)).collect();
        names.sort();
        names.iter().map(|name| name.name().to_owned()).collect()
    }

    #[test]
    fn names_sort_by_their_numbers() {
        assert_eq!(sorted(&["n10", "n2", "n1", "m3"]), ["m3", "n1", "n2", "n10"]);
        assert_eq!(sorted(&["eu-west-1b", "eu-west-1a", "eu-west-10a"]), ["eu-west-1a", "eu-west-1b", "eu-west-10a"]);
        assert_eq!(sorted(&["web-100000000000000000000000", "web-99"]), ["web-99", "web-100000000000000000000000"]);
    }

    #[test]
    fn names_with_leading_zeros_differ() {
        assert_eq!(sorted(&["n01", "n1", "n001"]), ["n001", "n01", "n1"]);
        assert_ne!(natural_key("n1"), natural_key("n01"));
    }
}
