//! Paging of long lists: `--limit` and `--after`.

use clap::Args;
use keymesh_admin::text::page::PageRequest;

/// The page of a long list to return. Without a flag, this is the whole list.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct PageArgs {
    /// List at most N entries, by id; the output shows how to continue
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// List entries after this id, which need not exist
    #[arg(long, value_name = "ID")]
    after: Option<String>,
}

impl From<PageArgs> for PageRequest {
    fn from(PageArgs { limit, after }: PageArgs) -> Self {
        Self { limit, after }
    }
}
