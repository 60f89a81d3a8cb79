//! The step that `keymesh status` names as the next one.
//!
//! Faults come first, then decisions that wait, then the missing parts of the set-up, in the order of
//! `docs/guide/production.md`.

use keymesh_advisor::conditions::Severity;
use keymesh_advisor::conditions::list::NO_ROOT;

use super::CheckedTenant;
use crate::report::status::conditions::ConditionReport;

const NO_HOLDERS: &str = "unrecoverable-root";
const NO_DRILL: &str = "untested-holders";
/// The warnings that every new mesh has until its first backup.
const NO_BACKUP: [&str; 3] = ["backup-without-shares", "old-backup", "old-mesh-backup"];

/// The progress of the mesh's set-up.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub awaits_admission: bool,
    pub has_tenants: bool,
    /// The command that shows the proposals and machines that wait, if there are any.
    pub approval: Option<String>,
    /// The selected tenant, or the only one that the user may read.
    pub tenant: Option<TenantProgress>,
}

#[derive(Debug, Default)]
pub(super) struct TenantProgress {
    /// The option that selects the tenant, if commands need it.
    flag: String,
    /// True if admins have agreed on a root, and the custodians are creating it.
    awaits_root: bool,
    admits_machines: bool,
    /// A fleet that no machine has joined.
    empty_fleet: Option<String>,
}

impl TenantProgress {
    pub fn of(CheckedTenant { state, summary, .. }: &CheckedTenant, is_selected: bool) -> Self {
        let empty = summary.fleets.iter().find(|fleet| fleet.until.is_none() && fleet.obstacles.is_empty());
        Self {
            flag: if is_selected { String::new() } else { format!(" --tenant {}", state.name()) },
            awaits_root: state.live_root().is_none() && state.roots().values().any(|root| !root.retired),
            admits_machines: !state.evidence_roots().is_empty() || !summary.fleets.is_empty(),
            empty_fleet: empty.map(|fleet| fleet.fleet.definition.name.clone()),
        }
    }
}

/// Returns the next step, or `None` if nothing is left to do. The most urgent of the `conditions` comes first.
pub(super) fn next_step(progress: &Progress, conditions: &[ConditionReport]) -> Option<String> {
    let conditions = || conditions.iter().filter(|condition| !condition.remedy.is_empty());
    let remedy = |condition: &ConditionReport| format!("for {}, {}", condition.subject, condition.remedy);
    let find = |code: &str| conditions().find(|condition| condition.code == code);
    let is_fault = |condition: &&ConditionReport| {
        condition.severity != Severity::Info.name()
            && condition.code != NO_HOLDERS
            && !NO_BACKUP.contains(&&*condition.code)
    };
    // Nodes that wait for their admission report faults.
    if progress.awaits_admission {
        return Some("another operator agrees to the admission of the nodes: keymesh approve".to_owned());
    }
    if let Some(fault) = conditions().find(is_fault) {
        return Some(remedy(fault));
    }
    if let Some(command) = &progress.approval {
        return Some(format!("a person who has not agreed yet decides: {command}"));
    }
    if !progress.has_tenants {
        return Some("create a tenant: keymesh tenant create NAME".to_owned());
    }
    let Some(TenantProgress { flag, awaits_root, admits_machines, empty_fleet }) = &progress.tenant else {
        return conditions().next().map(remedy);
    };
    let root = awaits_root
        .then(|| format!("wait until the custodians have created the root: keymesh root status --wait{flag}"));
    let machines =
        || format!("admit a fleet or a machine: keymesh apply tenant.toml{flag}, or keymesh machine add NAME{flag}");
    let launch = |fleet: &String| {
        format!(
            "launch a machine with the user data from: keymesh fleet file {fleet} --disk DISK --mount DIRECTORY{flag}"
        )
    };
    root.or_else(|| [NO_ROOT, NO_HOLDERS].into_iter().find_map(find).map(remedy))
        .or_else(|| (!admits_machines).then(machines))
        .or_else(|| find(NO_DRILL).map(remedy))
        .or_else(|| {
            NO_BACKUP.into_iter().find_map(find).map(|_| "create and verify a backup: keymesh backup".to_owned())
        })
        .or_else(|| empty_fleet.as_ref().map(launch))
        .or_else(|| conditions().next().map(remedy))
}

#[cfg(test)]
mod tests {
    use keymesh_advisor::conditions::Condition;

    use super::*;

    fn report(code: &str) -> ConditionReport {
        let condition = Condition::with_code(code).unwrap_or_else(|| panic!("{code} is no condition"));
        let (severity, subject) = (condition.severity.name().to_owned(), "acme".to_owned());
        ConditionReport { code: code.to_owned(), severity, subject, what: String::new(), remedy: code.to_owned() }
    }

    #[test]
    fn a_fault_comes_before_the_set_up_and_a_note_after_it() {
        let tenant = TenantProgress { admits_machines: true, ..TenantProgress::default() };
        let progress = Progress { has_tenants: true, tenant: Some(tenant), ..Progress::default() };
        let next = |codes: &[&str]| next_step(&progress, &codes.iter().map(|code| report(code)).collect::<Vec<_>>());
        assert_eq!(next(&["lagging-backup", NO_HOLDERS]).as_deref(), Some("for acme, lagging-backup"));
        for backup in NO_BACKUP {
            assert_eq!(next(&[backup, NO_HOLDERS, NO_DRILL]), next(&[NO_HOLDERS]));
            assert_eq!(next(&[backup, NO_DRILL]), next(&[NO_DRILL]));
            assert!(next(&[backup, "one-zone"]).is_some_and(|step| step.ends_with("keymesh backup")));
        }
        assert_eq!(next(&["one-zone"]).as_deref(), Some("for acme, one-zone"));
        assert_eq!(next(&[]), None);
    }
}
