//! `keymesh root accept-provider`: the only exception to I1, for a company with a single cloud.

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::root::accept_provider;
use keymesh_admin::session::env::Env;

use crate::input::confirm::Consent;
use crate::output::Output;

/// A provider to accept.
#[derive(Debug, Args)]
pub(crate) struct Acceptance {
    /// The provider, as in the zones of its nodes, such as aws
    provider: String,
    #[command(flatten)]
    consent: Consent,
}

pub fn run(env: &Env, acceptance: &Acceptance) -> Result<Output, AdminError> {
    acceptance.consent.apply(env, accept_provider::propose(env, &acceptance.provider)?)
}
