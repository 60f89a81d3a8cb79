//! Lets a holder compare its list of admins with a request, and accept the admins of that request.

use std::path::Path;

use keymesh_client::admins_file::AdminsFile;
use keymesh_client::known_history::{Fingerprint, KnownHistory, claimed_admins};
use keymesh_mesh::recovery::HolderTask;
use keymesh_wire::ids::TenantId;
use serde::Serialize;

use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan};
use crate::report::remembered_admins::RememberedAdmins;
use crate::session::holder_exchange::{DrillFile, invalid, read_with_admins, verified_calls};
use crate::text::Render;
use crate::text::format::path_text;
use crate::text::view::View;

/// Shows the admins in the request at `path`. With their `fingerprint`, the plan stores them in the holder's `list`.
///
/// No result contains the fingerprint, so that a holder has to get it from an admin.
pub fn confirm(path: &Path, list: &Path, fingerprint: Option<Fingerprint>) -> Result<Plan<ComparedAdmins>, AdminError> {
    let DrillFile { request, admins: of_drill } = read_with_admins(path)?;
    let (proof, calls) = match &request.task {
        HolderTask::Drill { .. } => (&of_drill, Vec::new()),
        HolderTask::Recover { proof, .. } => (proof, verified_calls(path, &request)?),
    };
    if proof.is_empty() {
        return Err(invalid(path, &"it names no admins"));
    }
    let (tenant, file) = (request.tenant, AdminsFile::new(list.to_owned()));
    let (claimed, actual) = claimed_admins(tenant, proof).map_err(|error| invalid(path, &error))?;
    let known = file.read(&tenant)?;
    let report = ComparedAdmins {
        tenant,
        file: path_text(list),
        admins: RememberedAdmins::new(claimed.admins(), known.as_ref()),
        has_list: known.is_some(),
        confirmed: fingerprint.is_some(),
    };
    match fingerprint {
        None => Ok(Plan::done(report)),
        Some(given) if given == actual => {
            let mut history = KnownHistory::from(claimed.admins().clone());
            history.recoveries =
                calls.iter().map(|call| call.change).filter(|change| claimed.has_reshare(change)).collect();
            let consequence = "More than half of these admins can then request your share.".to_owned();
            Ok(Draft::with(file).warn([report.facts(), vec![consequence]].concat()).then(move |_, file| {
                file.overrule(tenant, &history)?;
                Ok(report)
            }))
        }
        Some(_) => {
            let what = format!("the admins in {} have another fingerprint, so nothing was changed", path_text(path));
            Err(AdminError::new(ErrorKind::Refused, what)
                .hint("ask again for the holders' fingerprint; if it still differs, the request is outdated or forged")
                .hint("to renew a request, the admin deletes it with its answers, and repeats the command"))
        }
    }
}

/// The result of `keymesh holder confirm`.
#[derive(Debug, Serialize)]
pub struct ComparedAdmins {
    tenant: TenantId,
    /// The holder's list.
    file: String,
    #[serde(flatten)]
    admins: RememberedAdmins,
    #[serde(skip)]
    has_list: bool,
    confirmed: bool,
}

impl ComparedAdmins {
    fn facts(&self) -> Vec<String> {
        let mut lines = vec![format!("The request names these admins of tenant {}:", self.tenant)];
        lines.extend(self.admins.lines());
        lines.extend((!self.has_list).then(|| format!("NOTE: {} has no list for this tenant yet.", self.file)));
        lines
    }
}

impl Render for ComparedAdmins {
    fn text(&self, _: &View) -> String {
        match self.confirmed {
            true => format!("{} now lists the admins of this request. Keep it with your key.", self.file),
            false => format!(
                "{}\nTo store them in {}, telephone two admins. Each runs `keymesh tenant confirm`, and tells you the \
                 fingerprint for recovery holders. Then repeat this command with --fingerprint.",
                self.facts().join("\n"),
                self.file
            ),
        }
    }
}
