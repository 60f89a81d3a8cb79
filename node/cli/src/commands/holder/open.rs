//! `keymesh holder open`: answers a request for a drill or for a recovery.

use std::path::{Path, PathBuf};

use clap::Args;
use keymesh_client::system::randomness;
use keymesh_mesh::recovery::{AnswerPart, HolderRequest, HolderTask, VerifiedCall};
use keymesh_server::entries::custody::EndorsedCommittees;
use keymesh_wire::ids::TenantId;
use serde::Serialize;

use crate::error::CliError;
use crate::session::confirm::Consent;
use crate::session::env::Env;
use crate::session::holder::read_secret;
use crate::session::holder_exchange::{invalid, read_answers, read_request, verified_calls, write};
use crate::session::names;
use crate::text::Render;
use crate::text::output::{Output, path_text, printable};
use crate::text::view::{Detail, View};
use crate::text::words::holder_name;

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
    #[command(flatten)]
    consent: Consent,
}

pub fn run(env: &Env, open: &Open) -> Result<Output, CliError> {
    let path = &open.request;
    let request = read_request(path)?;
    let (task, calls) = match &request.task {
        HolderTask::Drill { .. } => ("drill", Vec::new()),
        HolderTask::Recover { proof, .. } => {
            let calls = verified_calls(path, &request)?;
            ensure_endorsed(path, request.tenant, proof, &calls)?;
            open.consent.ask(env, || explain(&request, &calls))?;
            ("recovery", calls)
        }
    };
    let secret = read_secret(open.holder.as_deref())?;
    let answer = request.answer(secret.share_seed().expose_secret(), &calls, &mut randomness());
    let answer = answer.and_then(|answer| request.answer_for_sets(answer, &secret.hybrid(), &calls, &mut randomness()));
    let answer = answer.map_err(|error| CliError::content(path, "a request that this key can answer", error))?;
    let holder = names::new_name(&holder_name(&request.holders, answer.holder))?;
    let out = open.out.clone().unwrap_or_else(|| answer_path(path, &holder));
    // Only an earlier answer is replaced.
    let replaces = read_answers(std::slice::from_ref(&out)).is_ok();
    write(&out, &answer, replaces)?;
    let has_share = !answer.parts.iter().any(|part| matches!(part, AnswerPart::FalseDeal { .. }));
    let report =
        OpenedRequest { task, tenant: request.tenant, name: request.name, holder, answer: path_text(&out), has_share };
    Ok(Output::of(&report, Detail::Summary))
}

fn answer_path(request: &Path, holder: &str) -> PathBuf {
    let stem = request.file_stem().unwrap_or_default().to_string_lossy();
    request.with_file_name(format!("{stem}-{holder}.answer"))
}

/// Returns an error unless more than half of the tenant's admins chose the new custodians.
fn ensure_endorsed(path: &Path, tenant: TenantId, proof: &[Vec<u8>], calls: &[VerifiedCall]) -> Result<(), CliError> {
    let endorsed = EndorsedCommittees::verify(tenant, proof).map_err(|error| invalid(path, &error))?;
    if calls.iter().all(|call| endorsed.has_reshare(&call.change)) {
        return Ok(());
    }
    Err(invalid(path, &"it does not prove that more than half of the admins chose the new custodians"))
}

/// Explains to a holder what a recovery does.
fn explain(request: &HolderRequest, calls: &[VerifiedCall]) -> Vec<String> {
    let mut lines = vec![format!(
        "The admins of tenant {} ({}) ask you for your share, because its custodians are lost. It would go to:",
        printable(&request.name),
        request.tenant
    )];
    for call in calls {
        let spec = &call.reshare.spec;
        lines.push(format!("committee {}, any {} of:", call.reshare.sharing.committee + 1, spec.threshold));
        lines.extend(spec.members.iter().map(|member| format!("  {member}")));
    }
    lines.push("Ask two admins, for example by telephone, whether this is right.".to_owned());
    lines
}

/// The result of `keymesh holder open`.
#[derive(Debug, Serialize)]
struct OpenedRequest {
    task: &'static str,
    tenant: TenantId,
    /// The tenant's name, according to the request.
    name: String,
    holder: String,
    /// The file with the answer.
    answer: String,
    /// False if a custodian dealt a false value to the holder. The answer then proves it.
    has_share: bool,
}

impl Render for OpenedRequest {
    fn text(&self, _: &View) -> String {
        let Self { task, tenant, name, holder, answer, has_share } = self;
        let name = printable(name);
        let mut text = format!(
            "{holder}'s answer for the {task} of tenant {name} ({tenant}) is in {answer}. Give it to the admin."
        );
        if !has_share {
            text.push_str("\nWARNING: a custodian dealt a false value to this holder. The answer proves it.");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::golden::assert_matches;

    #[test]
    fn an_opened_request() {
        let report = |has_share| OpenedRequest {
            task: "drill",
            tenant: TenantId::from_bytes([9; 32]),
            name: "acme".into(),
            holder: "ann".into(),
            answer: "drill-ann.answer".into(),
            has_share,
        };
        assert_matches("holder-open", &report(true));
        assert_matches("holder-open-false-deal", &report(false));
    }

    #[test]
    fn the_answer_is_next_to_the_request() {
        let path = |request: &str| answer_path(Path::new(request), "ann");
        assert_eq!(path("drill.request"), Path::new("drill-ann.answer"));
        assert_eq!(path("/media/stick/recover.request"), Path::new("/media/stick/recover-ann.answer"));
    }
}
