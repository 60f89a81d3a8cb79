//! The step that `keymesh status` names as the next one.
//!
//! Outages come first, then wanted keys that are being erased, decisions that wait, other faults, and the missing parts of the set-up,
//! in the order of `keymesh setup`. Notes never become the next step, because their remedies have costs that the user has to weigh.

use std::path::Path;

use keymesh_advisor::conditions::LOST_ROOT;
use keymesh_advisor::conditions::Severity;
use keymesh_advisor::conditions::list::{LOST_REDUNDANCY, NO_ROOT, UNNAMED_BACKUP};
use keymesh_advisor::planner::Milestone;
use keymesh_advisor::proposal::list::Proposal;
use keymesh_mesh::state::MeshState;

use super::CheckedTenant;
use crate::report::status::conditions::ConditionReport;
use crate::session::abandoned_restores;
use crate::session::connect::FetchedDocument;
use crate::session::names::usual_endorsements;

const NO_HOLDERS: &str = "unrecoverable-root";
const NO_DRILL: &str = "untested-holders";
/// The warnings that every new mesh has until its first backup.
const NO_BACKUP: [&str; 3] = ["backup-without-shares", "old-backup", "old-mesh-backup"];

/// The progress of the mesh's set-up.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub is_restoring: bool,
    pub awaits_admission: bool,
    /// The command that saves a key which machines ask for.
    pub cancellation: Option<String>,
    /// The command that shows the proposals and machines that wait, if there are any.
    pub approval: Option<String>,
    /// The command that creates the first tenant, if there is none.
    pub first_tenant: Option<String>,
    /// The selected tenant, or the only one that the user may read.
    pub tenant: Option<TenantProgress>,
}

#[derive(Debug, Default)]
pub(super) struct TenantProgress {
    /// As the subject of conditions.
    subject: String,
    /// The option that selects the tenant, if commands need it.
    flag: String,
    /// True if admins have agreed on a root, and the custodians are creating it.
    awaits_root: bool,
    admits_machines: bool,
    /// A fleet that no machine has joined.
    empty_fleet: Option<String>,
}

/// Returns true if a restore waits for operators, or if a tenant or its root is still on the nodes that a restore has replaced.
pub(super) fn is_restoring(held: &FetchedDocument, tenants: &[CheckedTenant]) -> bool {
    let (mesh, abandoned) = (held.mesh(), abandoned_restores::proposals(&held.document));
    let is_left_behind = |CheckedTenant { state, findings, .. }: &CheckedTenant| {
        let can_move = findings.iter().all(|finding| finding.condition.code != LOST_ROOT);
        let custodians = state
            .live_roots()
            .find(|root| root.replaced_by.is_none())
            .filter(|_| can_move)
            .into_iter()
            .flat_map(|root| &root.committees)
            .flat_map(|one| &one.spec.members);
        !state.is_retired() && custodians.chain(state.nodes().keys()).any(|node| mesh.replaced.contains_key(node))
    };
    Proposal::all(&held.document).any(|one| one.support.kind == "restore" && !abandoned.contains(&one.id()))
        || tenants.iter().any(is_left_behind)
}

/// Returns the command that gives a tenant to the mesh's operators, on all nodes.
pub(super) fn first_tenant(mesh: &MeshState) -> String {
    if mesh.admins.len() == 1 {
        return "keymesh tenant create NAME".to_owned();
    }
    let mut admins: Vec<String> = mesh.admins.values().map(|admin| format!("--admin {}", admin.person.name)).collect();
    let mut nodes: Vec<&str> = mesh.nodes.values().map(|card| card.name.as_str()).collect();
    admins.sort_unstable();
    nodes.sort_unstable();
    let is_usual = mesh.endorsements == usual_endorsements(admins.len());
    let endorsements = if is_usual { String::new() } else { format!(" --endorsements {}", mesh.endorsements) };
    format!("keymesh tenant create NAME {}{endorsements} --nodes {}", admins.join(" "), nodes.join(" "))
}

impl TenantProgress {
    pub fn of(CheckedTenant { state, summary, .. }: &CheckedTenant, is_selected: bool) -> Self {
        let empty = summary.fleets.iter().find(|fleet| fleet.until.is_none() && fleet.obstacles.is_empty());
        Self {
            subject: format!("tenant {}", state.name()),
            flag: if is_selected { String::new() } else { format!(" --tenant {}", state.name()) },
            awaits_root: state.live_root().is_none() && state.roots().values().any(|root| !root.retired),
            admits_machines: !state.evidence_roots().is_empty() || !summary.fleets.is_empty(),
            empty_fleet: empty.map(|fleet| fleet.fleet.definition.name.clone()),
        }
    }

    fn next_step(&self, conditions: &[ConditionReport]) -> Option<String> {
        let Self { subject, flag, .. } = self;
        let has = |code: &str| conditions.iter().any(|one| one.code == code && one.subject == *subject);
        let advice = |milestone| {
            match milestone {
            Milestone::Root if self.awaits_root => {
                Some(format!("wait until all custodians have created the root: keymesh root status --wait{flag}"))
            }
            Milestone::Root => has(NO_ROOT).then(|| format!("create the root key: keymesh root create{flag}")),
            Milestone::Holders => has(NO_HOLDERS).then(|| format!(
                "name recovery holders, with their cards from `keymesh holder new`: keymesh root holders CARD... --threshold 2{flag}"
            )),
            Milestone::RequiredBackup => has(UNNAMED_BACKUP).then(|| format!(
                "name the backup that new keys wait for, by a card to which the nodes write: keymesh backup require CARD{flag}"
            )),
            Milestone::Machines => (!self.admits_machines).then(|| {
                format!("admit a fleet or a machine: keymesh apply tenant.toml{flag}, or keymesh machine add NAME{flag}")
            }),
            Milestone::Drill => has(NO_DRILL).then(|| format!(
                "test the recovery holders: `keymesh root drill{flag}` writes a request, they answer it with `keymesh holder open`, \
                 and `keymesh root drill ANSWER...{flag}` checks their answers"
            )),
            Milestone::Backup => NO_BACKUP.into_iter().any(has).then(|| format!(
                "create and verify a backup: keymesh backup{flag}; to use an existing key, add --to CARD --holder KEYFILE"
            )),
            // `root create` says if a provider has to be accepted.
            Milestone::Mesh | Milestone::Nodes | Milestone::Tenant | Milestone::Provider => None,
        }
        };
        Milestone::OF_TENANT.into_iter().find_map(advice).or_else(|| self.first_machine())
    }

    fn first_machine(&self) -> Option<String> {
        let (fleet, flag) = (self.empty_fleet.as_ref()?, &self.flag);
        // `keymesh fleet file` changes nothing in the mesh, so only its output shows that it ran.
        Some(match Path::new(&format!("{fleet}.user-data")).is_file() {
            true => format!("launch the first machine of fleet {fleet}, with the user data in {fleet}.user-data"),
            false => format!(
                "launch the first machine of fleet {fleet}; for a disk that is created empty, this writes its user data: keymesh fleet \
                 file {fleet} --disk DISK --new-disk --mount DIRECTORY{flag}"
            ),
        })
    }
}

/// Returns the next step, or `None` if at most notes are left. The most urgent of the `conditions` comes first.
pub(super) fn next_step(progress: &Progress, conditions: &[ConditionReport]) -> Option<String> {
    let first = |severity: Severity, with_set_up: bool| {
        let is_set_up =
            |code: &str| [NO_HOLDERS, UNNAMED_BACKUP, LOST_REDUNDANCY].contains(&code) || NO_BACKUP.contains(&code);
        let mut found = conditions.iter().filter(|one| one.severity == severity.name());
        found
            .find(|one| with_set_up || !is_set_up(&one.code))
            .map(|one| format!("follow the first warning about {}", one.subject))
    };
    // In these two states, nodes report faults that are a normal part of the procedure.
    if progress.is_restoring {
        return Some(
            "finish the restore: `keymesh restore` with the new nodes' invites says who has to act".to_owned(),
        );
    }
    if progress.awaits_admission {
        return Some("another operator approves the admission of the nodes: keymesh approve".to_owned());
    }
    first(Severity::Critical, true)
        .or_else(|| {
            Some(format!(
                "unless its erasure is intended, keep the key that is wanted: {}",
                progress.cancellation.as_ref()?
            ))
        })
        .or_else(|| Some(format!("a person who has not agreed yet decides: {}", progress.approval.as_ref()?)))
        .or_else(|| first(Severity::Warning, false))
        .or_else(|| Some(format!("create a tenant: {}", progress.first_tenant.as_ref()?)))
        .or_else(|| progress.tenant.as_ref()?.next_step(conditions))
        .or_else(|| first(Severity::Warning, true))
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::conditions::Condition;

    use super::*;

    const TENANT: &str = "tenant acme";
    const WARNING: &str = "follow the first warning about tenant acme";

    fn next(progress: &Progress, codes: &[&str]) -> String {
        let report = |code: &&str| {
            let condition = Condition::with_code(code).unwrap_or_else(|| panic!("{code} is no condition"));
            let (code, severity) = ((*code).to_owned(), condition.severity.name().to_owned());
            ConditionReport { what: code.clone(), code, severity, subject: TENANT.to_owned(), remedy: String::new() }
        };
        next_step(progress, &codes.iter().map(report).collect::<Vec<_>>()).unwrap_or_default()
    }

    fn with_machines() -> Progress {
        let tenant = TenantProgress { subject: TENANT.to_owned(), admits_machines: true, ..TenantProgress::default() };
        Progress { tenant: Some(tenant), ..Progress::default() }
    }

    #[test]
    fn a_fault_comes_before_the_set_up_and_a_note_is_no_step() {
        let progress = with_machines();
        assert_eq!(next(&progress, &["lagging-backup", NO_HOLDERS]), WARNING);
        for backup in NO_BACKUP {
            assert_eq!(next(&progress, &[backup, NO_HOLDERS, NO_DRILL]), next(&progress, &[NO_HOLDERS]));
            assert_eq!(next(&progress, &[backup, NO_DRILL]), next(&progress, &[NO_DRILL]));
            assert!(next(&progress, &[backup, "one-zone"]).contains("keymesh backup"));
        }
        assert!(next(&progress, &[UNNAMED_BACKUP, NO_DRILL]).contains("keymesh backup require"));
        assert_eq!(next(&progress, &["unprotected-key"]), "");
    }

    #[test]
    fn a_wanted_key_that_is_being_erased_is_urgent() {
        let progress = Progress { cancellation: Some("keymesh key destroy".to_owned()), ..with_machines() };
        assert!(next(&progress, &[]).ends_with("keymesh key destroy"));
    }

    #[test]
    fn only_an_outage_or_a_restore_hides_a_decision() {
        let progress = Progress { approval: Some("keymesh approve".to_owned()), ..with_machines() };
        assert!(next(&progress, &["silent-custodian"]).ends_with("keymesh approve"));
        assert_eq!(next(&progress, &["too-few-custodians"]), WARNING);
        assert!(
            next(&Progress { is_restoring: true, ..progress }, &["too-few-custodians"]).contains("keymesh restore")
        );
    }
}
