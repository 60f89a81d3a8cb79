//! `keymesh backup prune`.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::backup::prune::prune;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;

use super::sources::{Reading, destination};
use crate::input::confirm::Consent;
use crate::output::Output;

/// A continuous backup to prune.
#[derive(Debug, Args)]
pub(crate) struct Prune {
    /// Prune this bucket or directory
    #[arg(value_name = "DESTINATION")]
    destination: PathBuf,
    #[command(flatten)]
    reading: Reading,
    /// Only show what would be deleted
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    consent: Consent,
}

pub fn run(env: &Env, command: &Prune) -> Result<Output, AdminError> {
    let (objects, reading) = (destination(&command.destination)?, &command.reading);
    command.consent.apply(env, prune(env, objects, &reading.secrets()?, &reading.choices(), command.check)?)
}
