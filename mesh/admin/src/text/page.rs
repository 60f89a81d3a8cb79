//! Where a list continues, if it is long and the user asked for a part of it.

use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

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
