//! Conditions that follow from the mesh's document.

use keymesh_mesh::state::MeshState;
use keymesh_wire::ids::NodeId;
use keymesh_wire::printable::{count, list_words};

use super::tenant::{only_admin, overdue_backup, too_few_admins, waiting};
use crate::proposal::list::Tally;
use crate::situation::{Need, Operation, Situation, Surroundings};

pub(super) fn halted(mesh: &MeshState, _: &Surroundings) -> Option<String> {
    // A halt with an end waits for a second operator and has no effect.
    mesh.halt.as_ref().filter(|halt| halt.until.is_none()).map(|halt| halt.reason.clone())
}

/// The mesh was restored, and nothing is released until its operators have signed their denials again.
pub(super) fn awaited_denials(mesh: &MeshState, _: &Surroundings) -> Option<String> {
    let missing: Vec<String> = mesh.restored.as_ref()?.unconfirmed().map(|(_, name)| name.clone()).collect();
    (!missing.is_empty()).then(|| format!("missing: {}", list_words(&missing)))
}

pub(super) fn silent_nodes(mesh: &MeshState, around: &Surroundings) -> Option<String> {
    let silent: Vec<&NodeId> = mesh.nodes.keys().filter(|node| !around.up.contains(*node)).collect();
    let reason = |node: &&NodeId| around.reasons.get(*node).map(|why| format!("{}: {why}", around.name(node)));
    let reasons: Option<Vec<String>> = silent.iter().map(reason).collect();
    match reasons {
        _ if silent.is_empty() => None,
        Some(reasons) => Some(reasons.join("; ")),
        None => Some(around.name_all(silent)),
    }
}

/// Too few voters of the mesh answer.
pub(super) fn stuck_changes(mesh: &MeshState, around: &Surroundings) -> Option<String> {
    let situation = Situation::of_mesh(mesh, around);
    let Need { able, needed, .. } = situation.shortfall(Operation::RightsChange).filter(|_| mesh.block > 0)?;
    let missing = around.name_all((&mesh.voters - &mesh.lost_voters).difference(&around.up));
    Some(format!("{able} of {} answer, and {needed} are needed; missing: {missing}", count(mesh.voters.len(), "voter")))
}

/// Removed nodes vote until more than half of the operators have removed them.
pub(super) fn removed_voters(mesh: &MeshState, _: &Surroundings) -> Option<String> {
    let names: Vec<String> = mesh.former.values().map(|card| card.name.clone()).collect();
    (!names.is_empty()).then(|| list_words(&names))
}

pub(super) fn backup(mesh: &MeshState, around: &Surroundings) -> Option<String> {
    overdue_backup(mesh.backup, mesh.restored.as_ref(), around.now)
}

pub(super) fn few_operators(mesh: &MeshState, _: &Surroundings) -> Option<String> {
    too_few_admins(&mesh.admins, mesh.endorsements)
}

pub(super) fn one_operator(mesh: &MeshState, _: &Surroundings) -> Option<String> {
    only_admin(&mesh.admins)
}

pub(super) fn proposals(mesh: &MeshState, _: &Surroundings) -> Option<String> {
    waiting(Tally::of_mesh(mesh))
}
