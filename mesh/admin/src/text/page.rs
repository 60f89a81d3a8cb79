//! Where a list continues, if it is long and the user asked for a part of it.

use std::fmt::Display;
use std::str::FromStr;

use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

use crate::error::AdminError;

/// The place of a page in its list. The default is the whole list.
#[derive(Debug, Clone, Default)]
pub struct NextPage {
    /// The maximum number of entries, if the user set one.
    pub limit: Option<u32>,
    /// True if other entries come before this page.
    pub is_later: bool,
    /// The last id of this page, if more entries follow.
    pub next: Option<String>,
}

impl NextPage {
    /// Returns the text for an empty list: `none`, unless this is a later page.
    pub fn or<'w>(&self, none: &'w str) -> &'w str {
        if self.is_later { "no more entries" } else { none }
    }

    /// Adds to the text of a page how to get the next one.
    pub fn below(&self, mut text: String) -> String {
        if let Some(next) = &self.next {
            let limit = self.limit.map(|limit| format!(" --limit {limit}")).unwrap_or_default();
            text.push_str(&format!("\nmore entries follow; run the same command with{limit} --after {next}"));
        }
        text
    }
}

/// Serialises the field `next`, unless the whole list was requested.
impl Serialize for NextPage {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        if self.limit.is_some() || self.is_later {
            map.serialize_entry("next", &self.next)?;
        }
        map.end()
    }
}

/// The page of a long list to return. By default, this is the whole list.
#[derive(Debug, Clone, Default)]
pub struct PageRequest {
    pub limit: Option<u32>,
    /// The id after which the page starts, which need not exist.
    pub after: Option<String>,
}

impl PageRequest {
    /// Returns true if neither flag is set.
    pub(crate) fn is_all(&self) -> bool {
        self.limit.is_none() && self.after.is_none()
    }

    /// Returns the maximum number of entries, in the form of a query's field. Without `--limit`, this is `usize::MAX`.
    pub(crate) fn limit(&self) -> Option<usize> {
        Some(self.limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX)))
    }

    /// Returns the id after which the page starts.
    ///
    /// # Errors
    /// `ErrorKind::Usage` for an invalid id.
    pub fn after<I: FromStr<Err: Display>>(&self) -> Result<Option<I>, AdminError> {
        let parsed = self.after.as_deref().map(str::parse).transpose();
        parsed.map_err(|error| AdminError::usage(format!("--after: {error}")))
    }

    /// Returns the place of this page, after which `next` follows, if anything does.
    pub(crate) fn followed_by(&self, next: Option<&impl Display>) -> NextPage {
        NextPage { limit: self.limit, is_later: self.after.is_some(), next: next.map(ToString::to_string) }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::KeyId;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_page_names_the_next_one_and_a_whole_list_does_not() {
        let whole = PageRequest::default().followed_by(None::<&KeyId>);
        assert_eq!((whole.below("none".into()).as_str(), json!(whole)), ("none", json!({})));
        let args = PageRequest { limit: Some(2), after: None };
        let next = KeyId::from_bytes([7; 32]);
        let page = args.followed_by(Some(&next));
        let text = page.below("two".into());
        assert!(text.ends_with(&format!("--limit 2 --after {next}")), "{text}");
        assert_eq!(json!(page), json!({"next": next}));
        assert_eq!(json!(args.followed_by(None::<&KeyId>)), json!({"next": null}));
    }

    #[test]
    fn an_invalid_id_is_reported_with_its_flag() {
        let page = PageRequest { limit: None, after: Some("payments/disks/web".into()) };
        let error = page.after::<KeyId>().expect_err("a path").to_string();
        assert!(error.starts_with("--after: "), "{error}");
    }
}
