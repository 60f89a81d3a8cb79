//! Chooses the next step from an empty directory to a planned mesh.
//!
//! The step follows from the signed documents alone, so a set-up can be interrupted anywhere, and can be mixed with the single
//! commands. A milestone that was once reached stays reached, so that a later repetition does not undo what admins have changed since.

use std::collections::BTreeMap;

use keymesh_mesh::state::tenant::{Admin, Unrecoverable};
use keymesh_mesh::state::{MeshState, TenantState};
use keymesh_wire::ids::PrincipalId;
use serde::Serialize;

use super::Plan;
use crate::proposal::list::Tally;

/// A part of the set-up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Milestone {
    Mesh,
    Nodes,
    Tenant,
    /// The admins accept the provider that has all nodes.
    Provider,
    Root,
    Holders,
    /// The admins name the backup that new keys wait for.
    RequiredBackup,
    /// The tenant has rules for its machines.
    Machines,
    Drill,
    /// A backup file is verified.
    Backup,
}

impl Milestone {
    /// The milestones of a tenant, in order.
    pub const OF_TENANT: [Self; 7] =
        [Self::Provider, Self::Root, Self::Holders, Self::RequiredBackup, Self::Machines, Self::Drill, Self::Backup];
}

/// The reason why a milestone is not reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stage {
    /// No one has signed it yet.
    Open,
    /// A proposal needs `missing` more approvals, which these people can give.
    AwaitsAdmins {
        missing: usize,
        from: Vec<String>,
    },
    AwaitsNodes,
}

/// The first milestone that is not reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetUpStep {
    pub milestone: Milestone,
    pub stage: Stage,
}

impl SetUpStep {
    pub fn open(milestone: Milestone) -> Self {
        Self { milestone, stage: Stage::Open }
    }

    /// Returns the next step in a mesh that does not have the plan's tenant.
    pub fn before_tenant(plan: &Plan, mesh: &MeshState) -> Self {
        if plan.nodes.iter().all(|planned| mesh.nodes.values().any(|card| card.name == planned.name)) {
            return Self::open(Milestone::Tenant);
        }
        Self { milestone: Milestone::Nodes, stage: Stage::of(Tally::of_mesh(mesh), &mesh.admins, "admit-node") }
    }

    /// Returns the next step in a tenant, or `None` at the end. `provider` is the one to accept. `has_rules` is called only when the
    /// rules for machines are next.
    pub fn in_tenant(tenant: &TenantState, provider: Option<&str>, has_rules: impl Fn() -> bool) -> Option<Self> {
        let proposed = |kind| Stage::of(Tally::of_tenant(tenant), &tenant.admins, kind);
        let first_drill = tenant.recovery_sets.values().flat_map(|set| &set.drills).map(|drill| drill.time).min();
        let stage = |milestone| match (milestone, first_drill) {
            (Milestone::Backup, Some(drill)) => {
                tenant.backup.is_none_or(|backup| backup.created < drill).then_some(Stage::Open)
            }
            (_, Some(_)) | (Milestone::Mesh | Milestone::Nodes | Milestone::Tenant, None) => None,
            (Milestone::Provider, None) => provider
                .filter(|provider| tenant.roots.is_empty() && !tenant.accepted_providers.contains(*provider))
                .map(|_| proposed("accept-provider")),
            (Milestone::Root, None) if tenant.live_root().is_some() => None,
            (Milestone::Root, None) if tenant.roots.values().any(|root| !root.retired) => Some(Stage::AwaitsNodes),
            (Milestone::Root, None) => Some(proposed("propose-root")),
            (Milestone::Holders, None) => {
                let obstacle = tenant.why_unrecoverable(tenant.live_root()?)?;
                Some(if obstacle == Unrecoverable::NoHolders { proposed("name-holders") } else { Stage::AwaitsNodes })
            }
            (Milestone::RequiredBackup, None) => {
                (tenant.needs_backups() && tenant.required_backup.is_none()).then(|| proposed("require-backup"))
            }
            (Milestone::Machines, None) => (!has_rules()).then(|| proposed("propose-change")),
            (Milestone::Drill | Milestone::Backup, None) => Some(Stage::Open),
        };
        Milestone::OF_TENANT.into_iter().find_map(|milestone| Some(Self { milestone, stage: stage(milestone)? }))
    }
}

impl Stage {
    /// Returns the stage of a milestone that proposals of this kind reach.
    fn of(proposals: Tally<'_>, admins: &BTreeMap<PrincipalId, Admin>, kind: &str) -> Self {
        let Some(lacking) = proposals.undecided().find(|one| one.kind == kind) else {
            return if proposals.with_right().any(|one| one.kind == kind) { Self::AwaitsNodes } else { Self::Open };
        };
        let others = admins.iter().filter(|(id, admin)| !admin.suspended && !lacking.persons.contains(id));
        let mut from = Vec::from_iter(others.map(|(_, admin)| admin.person.name.clone()));
        from.sort_unstable();
        Self::AwaitsAdmins { missing: lacking.required - lacking.persons.len(), from }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_documents::{DocumentBuilder, NODES, who};
    use keymesh_wire::body::{Body, CommitteeSpec};

    use super::*;
    use crate::test_tenant::folded;

    fn next(tenant: &DocumentBuilder, provider: Option<&str>) -> Option<SetUpStep> {
        SetUpStep::in_tenant(folded(tenant).tenant().expect("a tenant"), provider, || {
            unreachable!("holders come first")
        })
    }

    #[test]
    fn a_proposal_is_awaited_instead_of_repeated() {
        let mut tenant = DocumentBuilder::tenant(&["ann", "bob", "cleo"], 2);
        assert_eq!(next(&tenant, None), Some(SetUpStep::open(Milestone::Root)));
        assert_eq!(next(&tenant, Some("aws")), Some(SetUpStep::open(Milestone::Provider)));
        let committee =
            CommitteeSpec { members: NODES.iter().map(|node| who(node)).collect(), threshold: 3, faults: 1 };
        let proposal = tenant.sign("ann", &Body::ProposeRoot(vec![committee].into()));
        let stage = Stage::AwaitsAdmins { missing: 1, from: vec!["bob".to_owned(), "cleo".to_owned()] };
        assert_eq!(next(&tenant, None), Some(SetUpStep { milestone: Milestone::Root, stage }));
        tenant.endorse("cleo", proposal);
        assert_eq!(next(&tenant, None), Some(SetUpStep { milestone: Milestone::Root, stage: Stage::AwaitsNodes }));
    }

    #[test]
    fn a_root_from_the_single_commands_needs_no_acceptance_of_a_provider() {
        let mut tenant = DocumentBuilder::tenant(&["ann", "bob"], 1);
        tenant.root(&["ann", "bob"], 3, 1);
        assert_eq!(next(&tenant, Some("aws")), Some(SetUpStep::open(Milestone::Holders)));
    }
}
