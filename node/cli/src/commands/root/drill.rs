//! `keymesh root drill`: shows that recovery holders can use their shares.

use std::path::PathBuf;

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::root::drill;
use keymesh_admin::session::env::Env;

use crate::input::confirm::apply;
use crate::output::Output;

/// A drill of recovery holders.
#[derive(Debug, Args)]
pub(crate) struct Drill {
    /// Evaluate these answers of the holders; without any, write the request for them
    #[arg(value_name = "ANSWER")]
    answers: Vec<PathBuf>,
    /// The file with the request
    #[arg(long, value_name = "FILE", default_value = "drill.request")]
    request: PathBuf,
    /// Test these holders, by the id in `keymesh root status` [default: the newest ones]
    #[arg(long, value_name = "ID", conflicts_with = "answers")]
    set: Option<String>,
}

pub fn run(env: &Env, Drill { answers, request, set }: &Drill) -> Result<Output, AdminError> {
    match answers.is_empty() {
        true => Ok(Output::summary(&drill::request(env, request, set.as_deref())?)),
        false => apply(env, drill::evaluate(env, request, answers)?),
    }
}
