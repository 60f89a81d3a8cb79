//! `keymesh backup require` and `keymesh backup waive`.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::backup::require::{require, waive};
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_span;
use keymesh_wire::time::Millis;

use crate::input::confirm::{Consent, apply};
use crate::output::Output;

/// The backup that new keys wait for.
#[derive(Debug, Args)]
pub(crate) struct Require {
    /// Card of a recipient that the nodes name in the section `backup` of node.toml
    #[arg(required_unless_present = "off", value_name = "CARD")]
    card: Option<PathBuf>,
    /// Let the custodians of this committee confirm, if the root has several
    #[arg(long, value_name = "NUMBER")]
    committee: Option<u8>,
    /// Declare the tenant disposable, so that its keys wait for no backup
    #[arg(long, conflicts_with_all = ["card", "committee"])]
    off: bool,
}

pub fn run(env: &Env, command: &Require) -> Result<Output, AdminError> {
    apply(env, require(env, command.card.as_deref(), command.committee)?)
}

/// A time in which new keys wait for no backup.
#[derive(Debug, Args)]
pub(crate) struct Waive {
    /// Let the waiver last this long, up to 1d
    #[arg(long = "for", value_name = "TIME", default_value = "4h", value_parser = parse_span)]
    lasts: Millis,
    /// End the waiver
    #[arg(long, conflicts_with = "lasts")]
    end: bool,
    #[command(flatten)]
    consent: Consent,
}

impl Waive {
    pub fn run(&self, env: &Env) -> Result<Output, AdminError> {
        self.consent.apply(env, waive(env, (!self.end).then_some(self.lasts))?)
    }
}
