//! Decides who has to act next on a change: the user, other admins, or the voters.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::Document;
use keymesh_mesh::state::tenant::Admin;
use keymesh_wire::body::Body;
use keymesh_wire::ids::PrincipalId;

use crate::report::handover::StepState;
use crate::session::equal_proposal;
use crate::text::names::Names;

/// Returns the state of the changes that a document does not show yet, or `None` if `me` has to sign one of them.
pub fn of(document: &Document, me: &PrincipalId, bodies: &[Body]) -> Option<StepState> {
    let admins = document.mesh().map(|mesh| &mesh.admins).or(document.tenant().map(|tenant| &tenant.admins))?;
    // Only an admin finds pending proposals.
    let active = admins.iter().filter(|(_, admin)| !admin.suspended).map(|(id, _)| id);
    let reader = active.min_by_key(|admin| *admin != me).unwrap_or(me);
    let of_one = |body: &Body| match equal_proposal::find(document, reader, body) {
        Some(equal) if equal.is_done || equal.persons.len() >= equal.required => Some(confirming()),
        Some(equal) => of_signers(admins, me, &equal.persons, equal.required),
        None => of_signers(admins, me, &BTreeSet::new(), 1),
    };
    let states: Vec<StepState> = bodies.iter().map(of_one).collect::<Option<_>>()?;
    Some(states.into_iter().min_by_key(|state| *state == confirming()).unwrap_or(StepState::Done))
}

/// Returns the admins who can still sign a change that needs `required` of them, or `None` if `me` is one.
pub fn of_signers(
    admins: &BTreeMap<PrincipalId, Admin>,
    me: &PrincipalId,
    signed: &BTreeSet<PrincipalId>,
    required: usize,
) -> Option<StepState> {
    let others = admins.iter().filter(|(id, admin)| !admin.suspended && !signed.contains(id));
    let others: Vec<&PrincipalId> = others.map(|(id, _)| id).collect();
    let missing = required.saturating_sub(signed.len());
    (!others.contains(&me)).then(|| StepState::Signatures { of: Names::of_admins(admins).sorted(others), missing })
}

/// Returns the state of a change that needs no more signatures.
pub fn confirming() -> StepState {
    StepState::Nodes { why: "the nodes have not confirmed it yet; see `keymesh status`".to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::document::{TestDocument, key_of};
    use crate::testing::values::{node_card, words};

    #[test]
    fn each_admin_signs_once_and_others_learn_who_is_missing() {
        let (mut mesh, bodies) = (TestDocument::mesh(), [Body::AdmitNode(node_card(1))]);
        let turn = |mesh: &TestDocument, name: &str| of(&mesh.document, &key_of(name).principal(), &bodies);
        let waits = |names: &[&str]| Some(StepState::Signatures { of: words(names), missing: 1 });
        assert_eq!([turn(&mesh, "ann"), turn(&mesh, "eve")], [None, waits(&["ann", "bob", "cem"])]);
        let proposed = mesh.sign("ann", &bodies[0]);
        assert_eq!([turn(&mesh, "ann"), turn(&mesh, "eve")], [waits(&["bob", "cem"]), waits(&["bob", "cem"])]);
        assert_eq!(turn(&mesh, "bob"), None);
        mesh.sign("bob", &Body::Endorse(proposed));
        assert_eq!(turn(&mesh, "cem"), Some(confirming()));
        assert_eq!(of(&mesh.document, &key_of("cem").principal(), &[]), Some(StepState::Done));
    }
}
