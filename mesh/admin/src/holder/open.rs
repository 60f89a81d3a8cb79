//! Answers a request for a drill or for a recovery.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use keymesh_client::admins_file::AdminsFile;
use keymesh_client::committee_proof::{EndorsedCommittees, KnownAdmins};
use keymesh_client::holder::HolderSecret;
use keymesh_client::known_history::{KnownHistory, admins_after_drill};
use keymesh_mesh::recovery::{AnswerPart, HolderRequest, HolderTask, VerifiedCall};
use keymesh_wire::ids::{PrincipalId, TenantId};
use keymesh_wire::printable::shell_word;
use serde::Serialize;

use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan};
use crate::session::holder_exchange::{DrillFile, invalid, read_answers, read_with_admins, verified_calls, write};
use crate::session::names;
use crate::text::Render;
use crate::text::format::{list_words, path_text, printable};
use crate::text::view::View;
use crate::text::words::holder_name;

/// The files of a holder who answers a request.
#[derive(Debug, Clone)]
pub struct Files {
    pub request: PathBuf,
    /// The holder's key, if it is in a file.
    pub holder: Option<PathBuf>,
    /// The answer, unless it goes next to the request.
    pub out: Option<PathBuf>,
    /// The tenant's admins, unless they are next to the key.
    pub admins: Option<PathBuf>,
}

/// Checks a request. Only applying the plan calls `secret`, so a holder types the key after agreeing.
pub fn answer(
    open: Files,
    secret: impl FnOnce() -> Result<HolderSecret, AdminError> + 'static,
) -> Result<Plan<OpenedRequest>, AdminError> {
    let path = &open.request;
    let DrillFile { request, admins: shown } = read_with_admins(path)?;
    let file = admins_file(&open);
    let admins = file.as_ref().map(|file| file.history(&request.tenant)).transpose()?.flatten();
    let known = admins.as_ref().zip(file.as_ref().map(AdminsFile::path));
    let mut impact = Vec::new();
    let (task, calls, mut notes) = match &request.task {
        HolderTask::Drill { .. } => ("drill", Vec::new(), Vec::new()),
        HolderTask::Recover { proof, .. } => {
            let calls = verified_calls(path, &request)?;
            let signed = signatures(path, request.tenant, proof, &calls, known)?;
            impact = [explain(&request, &calls), signed.clone()].concat();
            ("recovery", calls, signed)
        }
    };
    Ok(Draft::with(open).warn(impact).then(move |env, open| {
        let (path, secret) = (&open.request, secret()?);
        let answer = request.answer(secret.share_seed().expose_secret(), &calls, &mut env.platform.rng());
        let answer = answer
            .and_then(|answer| request.answer_for_sets(answer, &secret.hybrid(), &calls, &mut env.platform.rng()));
        let answer = answer.map_err(|error| AdminError::content(path, "a request that this key can answer", error))?;
        let holder = names::new_name(&holder_name(&request.holders, answer.holder))?;
        let out = open.out.clone().unwrap_or_else(|| answer_path(path, &holder));
        // Only an earlier answer is replaced.
        let replaces = read_answers(std::slice::from_ref(&out)).is_ok();
        write(&out, &answer, replaces)?;
        let has_share = !answer.parts.iter().any(|part| matches!(part, AnswerPart::FalseDeal { .. }));
        if !shown.is_empty() {
            notes.push(
                remember(path, file.as_ref(), request.tenant, &shown)
                    .unwrap_or_else(|error| format!("WARNING: {error}")),
            );
        }
        let (tenant, answer) = (request.tenant, path_text(&out));
        let report = OpenedRequest { task, tenant, name: request.name, holder, answer, has_share, notes };
        Ok(report)
    }))
}

/// Returns the file in which the holder keeps the admins, so that a former one cannot request a recovery (I2). Returns `None` if
/// none is named, and the key is not in a file.
fn admins_file(open: &Files) -> Option<AdminsFile> {
    let key = open.holder.as_deref().filter(|key| key.is_file() && !key.starts_with("/dev"));
    open.admins.clone().or(key.map(|key| key.with_extension("admins"))).map(AdminsFile::new)
}

fn answer_path(request: &Path, holder: &str) -> PathBuf {
    let stem = request.file_stem().unwrap_or_default().to_string_lossy();
    request.with_file_name(format!("{stem}-{holder}.answer"))
}

/// Stores the admins that a drill shows, if they follow from the known ones. Returns a line about them.
fn remember(
    request: &Path,
    file: Option<&AdminsFile>,
    tenant: TenantId,
    proof: &[Vec<u8>],
) -> Result<String, AdminError> {
    let Some(file) = file else {
        return Ok(
            "NOTE: pass --admins FILE at drills and recoveries, so that former admins cannot deceive you".to_owned()
        );
    };
    let known = file.read(&tenant)?;
    let (path, all) = (path_text(file.path()), |known: &KnownAdmins| described(known, known.admins.keys()));
    match admins_after_drill(tenant, proof, known.as_ref()) {
        Ok(admins) => {
            file.advance(tenant, &admins)?;
            Ok(format!("Keep {path} with your key. It lists the admins: {}", all(&admins)))
        }
        Err(reason) => {
            let kept =
                known.map_or_else(|| "lists no admins yet".to_owned(), |known| format!("stays at {}", all(&known)));
            Ok(format!("WARNING: {reason}, so {path} {kept}. {}", how_to_confirm(request, file.path())))
        }
    }
}

fn how_to_confirm(request: &Path, list: &Path) -> String {
    let [request, list] = [request, list].map(|path| shell_word(&path_text(path)));
    format!("Compare the request with two admins: keymesh holder confirm {request} --admins {list}")
}

/// Describes who chose the new custodians. Returns an error unless these are more than half of the tenant's admins, starting
/// with those that are `known` from a file.
fn signatures(
    path: &Path,
    tenant: TenantId,
    proof: &[Vec<u8>],
    calls: &[VerifiedCall],
    known: Option<(&KnownHistory, &Path)>,
) -> Result<Vec<String>, AdminError> {
    if let Some((history, file)) = known
        && !calls.is_empty()
        && calls.iter().all(|call| history.recoveries.contains(&call.change))
    {
        return Ok(vec![format!(
            "You have confirmed the signatures under this recovery, according to {}.",
            path_text(file)
        )]);
    }
    let known = known.map(|(history, file)| (&history.admins, file));
    let endorsed = EndorsedCommittees::verify_after(tenant, proof, known.map(|(admins, _)| admins));
    let endorsed = endorsed.map_err(|error| invalid(path, &error))?;
    if !calls.iter().all(|call| endorsed.has_reshare(&call.change)) {
        let Some((known, file)) = known else {
            return Err(invalid(path, &"it does not prove that more than half of the admins chose the new custodians"));
        };
        let admins = described(known, known.admins.keys());
        let what = format!("{} is not signed by more than half of the admins that you know: {admins}", path_text(path));
        return Err(AdminError::new(ErrorKind::Refused, what).hint(format!(
            "a former admin may have sent it, or the restored backup is older than your last drill. {}",
            how_to_confirm(path, file)
        )));
    }
    let signers: BTreeSet<&PrincipalId> = calls.iter().flat_map(|call| endorsed.signers(&call.change)).collect();
    let signers = described(endorsed.admins(), signers);
    Ok(vec![match known {
        Some((_, file)) => format!("Signed by {signers}, who are admins according to {}.", path_text(file)),
        None => format!(
            "WARNING: signed by {signers}. You have no list of admins from a drill, so these may be former ones. Telephone two \
             present admins before you give the answer to anyone."
        ),
    }])
}

/// Lists persons with their names and whole ids.
fn described<'p>(known: &KnownAdmins, persons: impl IntoIterator<Item = &'p PrincipalId>) -> String {
    let name = |id| known.admins.get(id).map_or_else(|| "a former admin".into(), |name| printable(name));
    list_words(&persons.into_iter().map(|id| format!("{} ({id})", name(id))).collect::<Vec<_>>())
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
pub struct OpenedRequest {
    task: &'static str,
    tenant: TenantId,
    /// The tenant's name, according to the request.
    name: String,
    holder: String,
    /// The file with the answer.
    answer: String,
    /// False if a custodian dealt a false value to the holder. The answer then proves it.
    has_share: bool,
    /// What the holder should know about the admins.
    notes: Vec<String>,
}

impl Render for OpenedRequest {
    fn text(&self, _: &View) -> String {
        let Self { task, tenant, name, holder, answer, has_share, notes } = self;
        let name = printable(name);
        let mut text = format!(
            "{holder}'s answer for the {task} of tenant {name} ({tenant}) is in {answer}. Give it to the admin."
        );
        if !has_share {
            text.push_str("\nWARNING: a custodian dealt a false value to this holder. The answer proves it.");
        }
        notes.iter().fold(text, |text, note| format!("{text}\n{note}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn an_opened_request() {
        let report = |has_share| OpenedRequest {
            task: "drill",
            tenant: TenantId::from_bytes([9; 32]),
            name: "acme".into(),
            holder: "ann".into(),
            answer: "drill-ann.answer".into(),
            has_share,
            notes: Vec::new(),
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
