//! The flags `--since` and `--until`.

use clap::Args;
use keymesh_admin::text::period::{Bound, Period};

/// The period to cover. Without a flag, it has no bound on that side.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct PeriodArgs {
    /// Show only events since this time: a month, day or time such as 2026-05, 2026-05-01 or 2026-05-01T12:00+02:00, or a
    /// duration such as 7d. Without an offset, times are in UTC
    #[arg(long, value_name = "TIME")]
    since: Option<Bound>,
    /// Show only events before this time, in the same formats. `--since 2026-05 --until 2026-06` selects May
    #[arg(long, value_name = "TIME")]
    until: Option<Bound>,
}

impl From<PeriodArgs> for Period {
    fn from(PeriodArgs { since, until }: PeriodArgs) -> Self {
        Self { since, until }
    }
}
