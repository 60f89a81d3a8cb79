//! `keymesh root refresh` and `keymesh root reshare`.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::root::change::{self, Selection};
use keymesh_admin::session::committee::CommitteeText;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_span;
use keymesh_wire::time::Millis;

use crate::input::confirm::{Consent, apply};
use crate::output::Output;

/// Selects a committee, and how long to wait.
#[derive(Debug, Args)]
pub(crate) struct Which {
    /// Select a root by id if several are live; see `keymesh root status`
    #[arg(long, value_name = "ID")]
    root: Option<String>,
    /// Select one of the root's committees, counted from 1
    #[arg(long = "of-committee", value_name = "NUMBER", default_value_t = 1)]
    committee: u8,
    /// Wait at most this long until the epoch is complete and all its custodians have their shares
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "60s", value_parser = parse_span)]
    wait: Option<Millis>,
}

/// New shares for other custodians.
#[derive(Debug, Args)]
pub(crate) struct ReshareTo {
    /// Give the shares to these custodians, as in "3 of n1 n2 n3 n4 n6" or "own: 2 of c1 c2 c3, faults 0"
    #[arg(long, value_name = "T of NODE ...")]
    to: CommitteeText,
    /// Continue without these custodians, whose machines are destroyed; nodes in --to are placed if necessary
    #[arg(long, num_args = 1.., value_name = "NODE")]
    lost: Vec<String>,
    #[command(flatten)]
    which: Which,
    #[command(flatten)]
    consent: Consent,
}

impl From<Which> for Selection {
    fn from(Which { root, committee, wait }: Which) -> Self {
        Self { root, committee, wait }
    }
}

pub(crate) fn refresh(env: &Env, which: Which) -> Result<Output, AdminError> {
    apply(env, change::refresh(env, &which.into())?)
}

pub(crate) fn reshare(env: &mut Env, ReshareTo { to, lost, which, consent }: ReshareTo) -> Result<Output, AdminError> {
    let procedure = change::reshare(env, which.into(), to, &lost)?;
    consent.follow(env, procedure)
}
