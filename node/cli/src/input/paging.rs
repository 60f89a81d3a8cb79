//! Paging of long lists: `--limit` and `--after`.

use std::fmt::Display;
use std::str::FromStr;

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::text::page::NextPage;

/// The page of a long list to return. Without a flag, this is the whole list.
#[derive(Debug, Clone, Default, Args)]
pub struct PageArgs {
    /// List at most N entries, by id; the output shows how to continue
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// List entries after this id, which need not exist
    #[arg(long, value_name = "ID")]
    after: Option<String>,
}

impl PageArgs {
    /// Returns true if neither flag is set.
    pub fn is_all(&self) -> bool {
        self.limit.is_none() && self.after.is_none()
    }

    /// Returns the maximum number of entries, in the form of a query's field. Without `--limit`, this is `usize::MAX`.
    pub fn limit(&self) -> Option<usize> {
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
    pub fn followed_by(&self, next: Option<&impl Display>) -> NextPage {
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
        let whole = PageArgs::default().followed_by(None::<&KeyId>);
        assert_eq!((whole.below("none".into()).as_str(), json!(whole)), ("none", json!({})));
        let args = PageArgs { limit: Some(2), after: None };
        let next = KeyId::from_bytes([7; 32]);
        let page = args.followed_by(Some(&next));
        let text = page.below("two".into());
        assert!(text.ends_with(&format!("--limit 2 --after {next}")), "{text}");
        assert_eq!(json!(page), json!({"next": next}));
        assert_eq!(json!(args.followed_by(None::<&KeyId>)), json!({"next": null}));
    }

    #[test]
    fn an_invalid_id_is_reported_with_its_flag() {
        let page = PageArgs { limit: None, after: Some("payments/disks/web".into()) };
        let error = page.after::<KeyId>().expect_err("a path").to_string();
        assert!(error.starts_with("--after: "), "{error}");
    }
}
