//! Custodians that were proven to have sent false partials: the custodian, its accuser, and what to do.

use keymesh_mesh::accusation::{Fault, ProvenFault};
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::RootCommittee;
use keymesh_wire::ids::{NodeId, StatementId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use crate::text::names::Names;
use crate::text::time::moment;

/// An accused custodian.
#[derive(Debug, Clone, Serialize)]
pub struct Accused {
    pub custodian: String,
    pub node: NodeId,
    pub epoch: u32,
    pub fault: Fault,
    pub by: String,
    pub time: WallTime,
    pub statement: StatementId,
    /// True if it is still a member of the committee.
    pub custodian_still: bool,
    /// True if it is still one of the tenant's nodes.
    #[serde(skip)]
    pub placed: bool,
    /// The number of other custodians that releases need.
    #[serde(skip)]
    pub threshold: u8,
}

/// Returns the accused custodians of a committee, including former ones.
pub fn accused(committee: &RootCommittee, tenant: &TenantState, names: &Names) -> Vec<Accused> {
    let of = |proven: &ProvenFault| Accused {
        custodian: names.name(&proven.custodian),
        node: proven.custodian,
        epoch: proven.epoch,
        fault: proven.fault,
        by: names.name(&proven.by),
        time: proven.time,
        statement: proven.statement,
        custodian_still: committee.spec.members.contains(&proven.custodian),
        placed: tenant.nodes.contains_key(&proven.custodian),
        threshold: committee.spec.threshold,
    };
    committee.accused.iter().map(of).collect()
}

impl Accused {
    /// Describes the accusation, and what to do about it.
    pub fn describe(&self) -> String {
        let Self { custodian, by, fault, epoch, threshold, .. } = self;
        let what = format!("{custodian} is ACCUSED by {by} at {}: {fault} (epoch {epoch})", moment(self.time));
        match (self.custodian_still, self.placed) {
            (true, _) => format!(
                "{what}. Releases continue without it while {threshold} other custodians answer; find out who runs it, \
                 and replace it"
            ),
            (false, true) => format!("{what}. It is no longer a custodian, but still one of the tenant's nodes"),
            (false, false) => format!("{what}. It is no longer a custodian"),
        }
    }
}
