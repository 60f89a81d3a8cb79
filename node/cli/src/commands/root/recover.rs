//! `keymesh root recover`: gives a root new custodians with the shares of recovery holders, after the former ones are
//! lost. The root is never in one place.

use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_admin::error::AdminError;
use keymesh_admin::root::recover::{self, Recovery};
use keymesh_admin::session::committee::CommitteeText;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::time::parse_span;
use keymesh_wire::time::Millis;

use crate::input::confirm::Consent;
use crate::output::Output;

/// A recovery of a root.
#[derive(Debug, Args)]
pub(crate) struct Recover {
    /// Submit these answers of recovery holders; to begin, use --to instead
    #[arg(value_name = "ANSWER")]
    answers: Vec<PathBuf>,
    /// Give the root to these new custodians, as in "3 of m1 m2 m3 m4 m5"; repeat it for each committee, in their order
    #[arg(long, value_name = "T of NODE ...", conflicts_with = "answers")]
    to: Vec<CommitteeText>,
    /// Recover only this committee, counted from 1 [default: all]
    #[arg(long = "of-committee", value_name = "NUMBER", requires = "to")]
    committee: Option<u8>,
    /// The file with the request for the holders [default: the one after which the answers are named, or recover.request]
    #[arg(long, value_name = "FILE")]
    request: Option<PathBuf>,
    /// Use these holders, by the id in `keymesh root status` [default: the newest ones]
    #[arg(long, value_name = "ID", requires = "to")]
    set: Option<String>,
    /// Wait at most this long for the new custodians
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_span)]
    wait: Millis,
    #[command(flatten)]
    consent: Consent,
}

pub fn run(env: &mut Env, command: Recover) -> Result<Output, AdminError> {
    let Recover { answers, to, committee, request, set, wait, consent } = command;
    let request = request.or_else(|| request_of(answers.first()?)).unwrap_or_else(|| "recover.request".into());
    match (to.as_slice(), answers.as_slice()) {
        ([], []) => Err(AdminError::usage(
            "begin with the new custodians, as in `keymesh root recover --to \"3 of m1 m2 m3 m4 m5\"`. \
             This writes a request",
        )
        .hint("then submit the answers of the recovery holders: keymesh root recover ANSWER ...")),
        (_, []) => {
            let procedure = recover::request(env, Recovery { to, committee, set, request, wait })?;
            consent.follow(env, procedure)
        }
        _ => consent.apply(env, recover::submit(env, &request, &answers, wait)?),
    }
}

/// Returns the request in the working directory after which `keymesh holder open` has named an answer.
fn request_of(answer: &Path) -> Option<PathBuf> {
    request_names(answer.file_stem()?.to_str()?).find(|request| request.exists())
}

/// Returns the possible requests, the longest name first, because the names of both the request and the holder can have hyphens.
fn request_names(answer: &str) -> impl Iterator<Item = PathBuf> {
    answer.rmatch_indices('-').map(|(end, _)| format!("{}.request", &answer[..end]).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_names_its_request() {
        let names: Vec<PathBuf> = request_names("second-root-ann").collect();
        assert_eq!(names, ["second-root.request", "second.request"].map(PathBuf::from));
    }
}
