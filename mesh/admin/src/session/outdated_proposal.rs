//! Refuses a proposal that later decisions have made outdated.

use keymesh_advisor::proposal::fate::Outdated;
use keymesh_wire::body::{Body, EvidenceKind};
use keymesh_wire::statement::CheckedStatement;

use crate::error::{AdminError, ErrorKind};
use crate::text::ids::short;

/// Returns the error for an outdated proposal. Its author may have another default tenant.
pub(crate) fn refusal(proposal: &CheckedStatement, outdated: Outdated, tenant: Option<&String>) -> AdminError {
    let option = tenant.map(|name| format!(" --tenant {name}")).unwrap_or_default();
    let (id, body) = (short(&proposal.id()), proposal.body());
    let what = format!("{id} was not endorsed: it {outdated}");
    let again = match body {
        _ if matches!(outdated, Outdated::Fulfilled { .. } | Outdated::NoClient | Outdated::TooLate) => String::new(),
        body => format!(
            ", and repeats {} if that is still wanted",
            body.and_then(command_of).map_or("its command".to_owned(), |words| format!("`keymesh {words}{option}`"))
        ),
    };
    AdminError::new(ErrorKind::Overtaken, what).hint(format!("its author runs `keymesh pending withdraw {id}`{again}"))
}

/// Returns the command that makes a proposal, unless several commands can.
fn command_of(proposal: &Body) -> Option<&'static str> {
    Some(match proposal {
        Body::ProposeChange(change) => change.file.map(|_| "apply")?,
        Body::SetFleet(_) | Body::SetInheritance(_) => "fleet add",
        Body::SetQuota(_) => "namespace quota",
        Body::SetOwner(_) => "key assign",
        Body::LendKey(_) => "key lend",
        Body::WaiveProof(_) => "machine waive-proof",
        Body::AddClient(_) => "client add",
        Body::Grant(_) | Body::Delegate(_) | Body::AssignRoles(_) => "role grant",
        Body::TrustEvidence(root) if root.kind == EvidenceKind::OidcToken => "issuer trust",
        Body::TrustEvidence(_) => "evidence trust",
        Body::ReshareRoot(_) => "root reshare",
        Body::ReplaceRoot(_) | Body::RetireRoot(_) => "root replace",
        Body::EndVersion(end) if end.is_unused => "root replace",
        Body::RetireTenant => "tenant retire",
        Body::Resume(_) => "halt lift",
        Body::RequireBackup(_) => "backup require",
        Body::WaiveBackup(_) => "backup waive",
        _ => return None,
    })
}
