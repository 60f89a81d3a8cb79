//! The conditions that need attention: whatever stops key releases now, or will after the next failure or within a
//! year.
//!
//! `keymesh status`, `/healthz`, `/metrics`, the alerts and the web console all show this list, so that none of them
//! knows less than another.
//!
//! **To add a condition**, write a row in [`list`] and a function that returns details if the condition applies. The
//! kind of the function decides who calls it:
//!
//! | kind | gets | called by |
//! |---|---|---|
//! | [`Check::Node`] | what a node knows about itself | each node |
//! | [`Check::Mesh`] | the state of the mesh's document | each node, `keymesh status` |
//! | [`Check::Tenant`] | the state of a tenant's document | each node with the tenant, the console, `keymesh status` |
//! | [`Check::Situation`] | the same, with the tenant's [`Situation`] | the same |
//! | [`Check::Keys`] | the state, for functions that read all keys | the same, but nodes call it less often |
//! | [`Check::Limit`] | no function, but the limit of a tenant that is nearly used up | each node with the tenant |
//! | [`Check::Survey`] | a comparison of all nodes' answers | `keymesh status` |
//!
//! If a function needs another fact, add a field to [`NodeFacts`], [`Surroundings`] or [`Survey`]. The compiler then
//! names the places that have to fill it. Afterwards, `KEYMESH_UPDATE=1 cargo test -p keymesh-advisor conditions`
//! writes the new row to the table in `docs/reference/troubleshooting.md`.
//!
//! **Names.** Every client can read `/healthz`, `/metrics` and a node's status ([`public`]). They show a tenant's
//! conditions with the row's sentence, which has no names. Only readers of the tenant see the details that the
//! function returned, unless the row says [`Audience::Everyone`].

mod backup_failure;
mod backups;
mod custody;
mod fleets;
mod keys;
pub mod list;
mod lost_roots;
mod mesh;
mod node;
mod node_custody;
mod releases;
pub mod rules;
mod survey;
mod tenant;
mod wanted_erasures;

use std::collections::BTreeSet;

use keymesh_mesh::replica::{Limit, LimitStatus};
use keymesh_mesh::state::tenant::Root;
use keymesh_mesh::state::{MeshState, TenantState};
use keymesh_wire::api::ConditionStatus;
use keymesh_wire::ids::TenantId;
use keymesh_wire::printable::{count, shell_word};
use keymesh_wire::suite::Level;
use keymesh_wire::time::Millis;

pub use backup_failure::{BackupFailure, FailureCause};
pub use backups::{BackupProgress, of_backups};
pub use list::{CONDITIONS, LOST_ROOT};
pub use node::{DiskFacts, NodeFacts, is_cut_off};
pub use node_custody::{NodeCustody, lacks_a_share, missing_shares};
pub use releases::{Releases, Stops, answer};
pub use survey::Survey;
pub use wanted_erasures::WantedErasure;

use crate::situation::{Goal, Operation, Part, Situation, Step, Surroundings, is_lost};

/// The place of a tenant's name in a remedy.
const TENANT: &str = "TENANT";
/// The level of a mesh from which `/healthz` shows all conditions.
const FULL_HEALTH_TEXT: Level = Level(4);

/// How urgent a condition is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Severity {
    /// Machines get no keys, or only until the current leases end. [`Condition::stops`] says more.
    Critical,
    /// The next failure, or a date in the next weeks, stops machines, locks out admins or destroys keys.
    Warning,
    /// A weakness to remove in the next months.
    Info,
}

impl Severity {
    /// Returns its name in metrics, alerts and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Info => "info",
        }
    }
}

/// A row of the list.
#[derive(Debug)]
pub struct Condition {
    /// The name in metrics, alerts and JSON. It never changes.
    pub code: &'static str,
    pub severity: Severity,
    /// What is wrong, without names. It follows the subject and a colon.
    pub sentence: &'static str,
    /// What to do. `TENANT` stands for the tenant's name.
    pub remedy: &'static str,
    /// The operation whose custodians need attention. Readers of the tenant get the next step instead of the remedy.
    pub repairs: Option<Operation>,
    /// How long a node has to see it before the node reports it, so that the restart of another node is not reported.
    pub after: Millis,
    /// True if it limits what a node does for machines: `/healthz` says so, and the metric `keymesh_healthy` is 0.
    pub is_limit: bool,
    /// Its effect on key releases.
    pub stops: Option<Stops>,
    /// Who may see the details.
    pub details_for: Audience,
    pub check: Check,
}

/// The clients that may see the details of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    Everyone,
    /// Those who may read the whole document: of a tenant its admins and auditors, and of the mesh the users of the
    /// command line.
    Readers,
}

/// The function that returns details if a condition applies. They may be empty.
#[derive(Debug, Clone, Copy)]
pub enum Check {
    /// The details are a sentence that follows "this node".
    Node(fn(&NodeFacts) -> Option<String>),
    Mesh(fn(&MeshState, &Surroundings) -> Option<String>),
    Tenant(fn(&TenantState, &Surroundings) -> Option<String>),
    Situation(fn(&TenantState, &Situation) -> Option<String>),
    Keys(fn(&TenantState, &Surroundings) -> Option<String>),
    Limit(Limit),
    /// Each entry is a finding of its own.
    Survey(fn(&Survey) -> Vec<String>),
}

/// The part of a mesh that a finding is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Mesh,
    Tenant(TenantId),
    /// The node that checked itself.
    Node,
}

impl Subject {
    pub fn tenant(&self) -> Option<TenantId> {
        match self {
            Self::Tenant(tenant) => Some(*tenant),
            Self::Mesh | Self::Node => None,
        }
    }
}

/// A condition that applies.
#[derive(Debug, Clone)]
pub struct Finding {
    pub condition: &'static Condition,
    pub subject: Subject,
    /// Who or what is affected; may be empty.
    pub details: String,
    next: Option<Step>,
    /// Replaces the condition's remedy.
    remedy: Option<String>,
}

impl Finding {
    pub fn new(condition: &'static Condition, subject: Subject, details: String) -> Self {
        Self { condition, subject, details, next: None, remedy: None }
    }

    #[must_use]
    pub(crate) fn with_remedy(self, remedy: String) -> Self {
        Self { remedy: Some(remedy), ..self }
    }

    /// Adds the next step in the tenant's situation, if the condition is about custodians.
    #[must_use]
    pub fn advised(self, situation: &Situation) -> Self {
        Self { next: self.condition.repairs.and_then(|operation| situation.next(Goal::Repair(operation))), ..self }
    }

    /// Returns what to do about it in the tenant with this name.
    pub fn remedy(&self, tenant: &str) -> String {
        let step = |next: &Step| next.words(&format!(" --tenant {}", shell_word(tenant)));
        let own = self.remedy.clone().or_else(|| self.next.as_ref().map(step));
        own.unwrap_or_else(|| self.condition.remedy_for(tenant))
    }

    /// Returns the finding of the row with this code in a tenant.
    pub fn about(tenant: &TenantState, code: &str, details: String) -> Option<Self> {
        Some(Self::new(Condition::with_code(code)?, Subject::Tenant(tenant.tenant), details))
    }

    /// Describes the problem for those who may see the details.
    pub fn text(&self) -> String {
        match self.subject {
            Subject::Node => format!("this node {}", self.details),
            Subject::Mesh | Subject::Tenant(_) if self.details.is_empty() => self.condition.sentence.to_owned(),
            Subject::Mesh | Subject::Tenant(_) => format!("{}: {}", self.condition.sentence, self.details),
        }
    }
}

/// A condition as every client may see it. All tenants with the same condition share an entry.
#[derive(Debug, Clone)]
pub struct PublicCondition {
    pub condition: &'static Condition,
    /// What is wrong, with the number of tenants.
    pub what: String,
    pub tenants: Vec<TenantId>,
}

impl PublicCondition {
    /// Returns the problem with its remedy, as one line.
    pub fn line(&self) -> String {
        joined(&self.what, self.condition.remedy)
    }
}

impl From<&PublicCondition> for ConditionStatus {
    fn from(public: &PublicCondition) -> Self {
        let PublicCondition { condition, what, tenants } = public;
        Self {
            code: condition.code.to_owned(),
            severity: condition.severity.name().to_owned(),
            what: what.clone(),
            remedy: condition.remedy.to_owned(),
            tenants: tenants.clone(),
        }
    }
}

/// Returns what every client may see of these findings, the most urgent first.
pub fn public(findings: &[Finding]) -> Vec<PublicCondition> {
    let of_condition = |condition: &'static Condition| {
        let found: Vec<&Finding> = findings.iter().filter(|finding| finding.condition.code == condition.code).collect();
        let first = found.first()?;
        let shown = Finding { details: String::new(), ..(*first).clone() };
        let what = if condition.details_for == Audience::Everyone { first.text() } else { shown.text() };
        let tenants: Vec<TenantId> = found.iter().filter_map(|finding| finding.subject.tenant()).collect();
        let what = if tenants.is_empty() { what } else { format!("{}: {what}", count(tenants.len(), "tenant")) };
        Some(PublicCondition { condition, what, tenants })
    };
    CONDITIONS.iter().filter_map(of_condition).collect()
}

/// Returns the answer of `/healthz` for a node that serves agents: `ok`, and one line for each condition.
///
/// Upgrade scripts for level 3 wait for a plain `ok`. So below level 4, only the limits of that release follow.
pub fn health_text(conditions: &[PublicCondition], mesh_level: Level) -> String {
    let is_shown = |found: &&PublicCondition| {
        mesh_level >= FULL_HEALTH_TEXT || list::LIMITS_OF_LEVEL_3.contains(&found.condition.code)
    };
    let (limits, others): (Vec<&PublicCondition>, Vec<&PublicCondition>) =
        conditions.iter().filter(is_shown).partition(|found| found.condition.is_limit);
    let limits = limits.iter().map(|found| format!("limited: {}\n", found.line()));
    let others = others.iter().map(|found| format!("{}: {}\n", found.condition.severity.name(), found.line()));
    ["ok\n".to_owned()].into_iter().chain(limits).chain(others).collect()
}

/// Joins a problem and its remedy.
pub fn joined(problem: &str, remedy: &str) -> String {
    if remedy.is_empty() { problem.to_owned() } else { format!("{problem}; {remedy}") }
}

impl Condition {
    /// Returns the row with this code. Other versions may have codes that this one does not know.
    pub fn with_code(code: &str) -> Option<&'static Self> {
        CONDITIONS.iter().find(|condition| condition.code == code)
    }

    /// Returns its place in the list. Lower places are more urgent.
    pub fn place(&self) -> usize {
        CONDITIONS.iter().position(|condition| condition.code == self.code).unwrap_or(CONDITIONS.len())
    }

    /// Returns what to do about it in the tenant with this name.
    pub fn remedy_for(&self, tenant: &str) -> String {
        self.remedy.replace(TENANT, &shell_word(tenant))
    }
}

/// Returns what a node finds about itself.
pub fn of_node(facts: &NodeFacts) -> Vec<Finding> {
    find(&Subject::Node, |check| if let Check::Node(check) = check { check(facts) } else { None })
}

/// Returns the conditions that follow from the mesh's document.
pub fn of_mesh(mesh: &MeshState, around: &Surroundings) -> Vec<Finding> {
    find(&Subject::Mesh, |check| if let Check::Mesh(check) = check { check(mesh, around) } else { None })
}

/// Returns the conditions that follow from a tenant's document, except those that need all keys.
pub fn of_tenant(tenant: &TenantState, around: &Surroundings) -> Vec<Finding> {
    in_tenant(tenant, around, |_| true)
}

fn in_tenant(tenant: &TenantState, around: &Surroundings, is_meant: fn(&Condition) -> bool) -> Vec<Finding> {
    let (situation, has_ended) = (Situation::of_tenant(tenant, around), tenant.has_ended());
    // No weakness matters in a tenant that has ended.
    let matters = |condition: &&Condition| is_meant(condition) && (!has_ended || condition.code == list::RETIRED);
    let found = CONDITIONS.iter().filter(matters).filter_map(|condition| {
        let details = match condition.check {
            Check::Tenant(check) => check(tenant, around),
            Check::Situation(check) => check(tenant, &situation),
            Check::Node(_) | Check::Mesh(_) | Check::Keys(_) | Check::Limit(_) | Check::Survey(_) => None,
        };
        Some(Finding::new(condition, Subject::Tenant(tenant.tenant), details?).advised(&situation))
    });
    found.collect()
}

/// Returns true if a condition says whether a tenant's machines get keys now, and follows from its document and the nodes that
/// answer. Missed leases and refusals are left out, because a single one says little about the next.
pub fn decides_releases(condition: &Condition) -> bool {
    let decides = condition.stops.is_some() || [list::NO_ROOT, list::RETIRED].contains(&condition.code);
    decides
        && matches!(condition.check, Check::Tenant(_) | Check::Situation(_))
        && ![list::NO_LEASE, list::LOCKED_OUT].contains(&condition.code)
}

/// Returns the conditions of a tenant that [decide about its releases](decides_releases).
pub fn of_releases(tenant: &TenantState, around: &Surroundings) -> Vec<Finding> {
    in_tenant(tenant, around, decides_releases)
}

/// Returns the conditions of a tenant's keys. This takes time if there are many.
pub fn of_keys(tenant: &TenantState, around: &Surroundings) -> Vec<Finding> {
    let subject = Subject::Tenant(tenant.tenant);
    find(&subject, |check| if let Check::Keys(check) = check { check(tenant, around) } else { None })
}

/// Returns the condition under which a kind of release fails for a key under this root. It ignores hardware terms, because a
/// part of a tenant does not show their nodes.
pub fn of_release(tenant: &TenantState, root: &Root, release: Operation, around: &Surroundings) -> Option<Finding> {
    if is_lost(tenant, &root.id) {
        let code = if root.replaced_by.is_some() { list::LOST_VERSIONS } else { LOST_ROOT };
        return Finding::about(tenant, code, format!("root {}", root.id));
    }
    if let Some(details) = tenant::frozen(root, around) {
        return Finding::about(tenant, list::SUSPENDED_CUSTODY, details);
    }
    let situation = Situation::of_root(tenant, root, around);
    // Lessees come first, so that a caller can ask about them without the custodians.
    situation.needs(release).into_iter().rev().filter(|need| need.spare().is_none()).find_map(|need| {
        let code = match need.part {
            Part::Committee(..) if release == Operation::ApprovedRelease => list::UNCOUNTED_APPROVALS,
            Part::Committee(..) => list::TOO_FEW_CUSTODIANS,
            Part::Lessees => list::NO_LESSEE,
            Part::Token(..) | Part::Voters | Part::Writers => return None,
        };
        Some(Finding::about(tenant, code, custody::describe(&situation, &need))?.advised(&situation))
    })
}

/// Returns the condition of a tenant in which these machines refuse to format a disk.
pub fn of_unformatted_disks(tenant: TenantId, machines: &BTreeSet<String>) -> Option<Finding> {
    let details = tenant::some_of(machines.iter().cloned().collect())?;
    Some(Finding::new(Condition::with_code(list::UNFORMATTED_DISKS)?, Subject::Tenant(tenant), details))
}

/// Returns the conditions of tenants that have nearly used up a limit on a node.
pub fn of_limits(status: &LimitStatus) -> Vec<Finding> {
    let of_tenant = |(tenant, limit): &(TenantId, Limit)| {
        find(&Subject::Tenant(*tenant), |check| matches!(check, Check::Limit(near) if near == limit).then(String::new))
    };
    status.tenants.iter().flat_map(of_tenant).collect()
}

/// Returns the conditions that only a comparison of all nodes shows.
pub fn of_survey(survey: &Survey) -> Vec<Finding> {
    let found = CONDITIONS.iter().flat_map(|condition| {
        let details = if let Check::Survey(check) = condition.check { check(survey) } else { Vec::new() };
        details.into_iter().map(move |details| Finding::new(condition, Subject::Mesh, details))
    });
    found.collect()
}

fn find(subject: &Subject, details: impl Fn(&Check) -> Option<String>) -> Vec<Finding> {
    let found = CONDITIONS
        .iter()
        .filter_map(|condition| Some(Finding::new(condition, subject.clone(), details(&condition.check)?)));
    found.collect()
}

#[cfg(test)]
mod tests;
