//! `keymesh holder open`: answers a request for a drill or for a recovery.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::holder::open::{Files, answer};
use keymesh_admin::session::env::Env;

use crate::input::confirm::Consent;
use crate::input::holder::read_secret;
use crate::output::Output;

/// A request to answer.
#[derive(Debug, Args)]
pub struct Open {
    /// The request, as `keymesh root drill` or `keymesh root recover` wrote it
    #[arg(value_name = "REQUEST")]
    request: PathBuf,
    /// Use the holder's key in this file, or - for standard input [default: ask for the written key]
    #[arg(long, alias = "key", value_name = "FILE")]
    holder: Option<PathBuf>,
    /// Write the answer to this file [default: next to the request, as in drill-ann.answer]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Keep the tenant's admins in this file, from each drill until a recovery [default: next to the key, as in ann.admins]
    #[arg(long, value_name = "FILE")]
    admins: Option<PathBuf>,
    #[command(flatten)]
    consent: Consent,
}

pub fn run(env: &Env, Open { request, holder, out, admins, consent }: Open) -> Result<Output, AdminError> {
    let files = Files { request, holder: holder.clone(), out, admins };
    consent.apply(env, answer(files, move || read_secret(holder.as_deref()))?)
}
