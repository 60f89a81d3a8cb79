//! `keymesh root holders`: names the people who can recover a root after its custodians are lost.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::root::holders;
use keymesh_admin::session::env::Env;

use crate::input::confirm::Consent;
use crate::output::Output;

/// Recovery holders for a root.
#[derive(Debug, Args)]
pub(crate) struct NameHolders {
    /// The holders' cards, as `keymesh holder new` wrote them
    #[arg(required = true, value_name = "CARD")]
    cards: Vec<PathBuf>,
    /// Let this many of them recover the root together
    #[arg(long, value_name = "T")]
    threshold: u8,
    /// Select a root by id if several are live; see `keymesh root status`
    #[arg(long, value_name = "ID")]
    root: Option<String>,
    #[command(flatten)]
    consent: Consent,
}

pub fn run(env: &Env, new: &NameHolders) -> Result<Output, AdminError> {
    new.consent.apply(env, holders::propose(env, &new.cards, new.threshold, new.root.as_deref())?)
}
