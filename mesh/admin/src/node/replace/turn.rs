//! Decides who has to act next on a change: the user, other admins, or the voters.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::Document;
use keymesh_mesh::state::tenant::Admin;
use keymesh_wire::body::Body;
use keymesh_wire::ids::{PrincipalId, StatementId};

use crate::report::handover::StepState;
use crate::rules::lockout::{Admins, Role};
use crate::session::equal_proposal;
use crate::text::format::{count, list_words};
use crate::text::names::Names;

/// Returns the state of the changes that a document does not show yet, or `None` if `me` has to sign one of them.
pub fn of(document: &Document, me: &PrincipalId, bodies: &[Body]) -> Option<StepState> {
    let (admins, role) = admins_of(document)?;
    // Only an admin finds pending proposals.
    let active = admins.iter().filter(|(_, admin)| !admin.suspended).map(|(id, _)| id);
    let reader = active.min_by_key(|admin| *admin != me).unwrap_or(me);
    let of_one = |body: &Body| match equal_proposal::find(document, reader, body) {
        Some(equal) if equal.is_done || equal.persons.len() >= equal.required => Some(confirming()),
        Some(equal) => of_signers(admins, role, me, &equal.persons, equal.required),
        None => of_signers(admins, role, me, &BTreeSet::new(), 1),
    };
    let states: Vec<StepState> = bodies.iter().map(of_one).collect::<Option<_>>()?;
    Some(states.into_iter().min_by_key(|state| *state == confirming()).unwrap_or(StepState::Done))
}

/// Returns the admins who can still sign a change that needs `required` of them, or `None` if `me` is one.
pub(crate) fn of_signers(
    admins: &BTreeMap<PrincipalId, Admin>,
    role: Role,
    me: &PrincipalId,
    signed: &BTreeSet<PrincipalId>,
    required: usize,
) -> Option<StepState> {
    let others = admins.iter().filter(|(id, admin)| !admin.suspended && !signed.contains(id));
    let others: Vec<&PrincipalId> = others.map(|(id, _)| id).collect();
    let missing = required.saturating_sub(signed.len());
    (!others.contains(&me)).then(|| match others.len() < missing {
        true => StepState::Blocked { why: too_few(admins, role, required) },
        false => StepState::Signatures { of: Names::of_admins(admins).sorted(others), missing },
    })
}

/// Returns the advice for a change that needs more signatures than the active admins can give.
fn too_few(admins: &BTreeMap<PrincipalId, Admin>, role: Role, required: usize) -> String {
    let suspended = admins.iter().filter(|(_, admin)| admin.suspended).map(|(id, _)| id);
    let (suspended, noun) = (Names::of_admins(admins).sorted(suspended), role.noun());
    let remedy = match Admins::of(admins, role).is_stuck() {
        true => format!(
            "these are also too few to add an {noun} or lift a suspension. This continues only if a suspended {noun} still \
             has the key, and agrees to remove an {noun}"
        ),
        false => format!("first add an {noun}: {}", role.add()),
    };
    let active = admins.len() - suspended.len();
    format!(
        "it needs {}, but only {active} can sign (suspended: {}); {remedy}",
        count(required, noun),
        list_words(&suspended)
    )
}

/// Returns the waiting proposals of these changes that `me` would endorse.
pub(crate) fn proposals_of_others(document: &Document, me: &PrincipalId, bodies: &[Body]) -> BTreeSet<StatementId> {
    let equal = bodies.iter().filter_map(|body| equal_proposal::find(document, me, body));
    equal.filter(|equal| !equal.is_done && !equal.persons.contains(me)).map(|equal| equal.statement.id()).collect()
}

/// Returns the position of `me` among the admins, which differs for each of them.
pub fn rank(document: &Document, me: &PrincipalId) -> u32 {
    admins_of(document).map_or(0, |(admins, _)| admins.keys().map(|id| u32::from(id < me)).sum())
}

fn admins_of(document: &Document) -> Option<(&BTreeMap<PrincipalId, Admin>, Role)> {
    let operators = document.mesh().map(|mesh| (&mesh.admins, Role::Operator));
    operators.or(document.tenant().map(|tenant| (&tenant.admins, Role::Admin)))
}

/// Returns the state of a change that needs no more signatures.
pub(crate) fn confirming() -> StepState {
    StepState::Nodes { why: "the nodes have not confirmed it yet; see `keymesh status`".to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::document::{TestDocument, key_of};
    use crate::testing::values::{node_card, words};

    #[test]
    fn a_change_that_too_few_can_sign_is_blocked() {
        let (mesh, ann) = (TestDocument::mesh(), key_of("ann").principal());
        let mut admins = mesh.document.mesh().expect("a mesh").admins.clone();
        let mut without = |name: &str, required| {
            admins.get_mut(&key_of(name).principal()).expect("an operator").suspended = true;
            match of_signers(&admins, Role::Operator, &ann, &[ann].into(), required) {
                Some(StepState::Blocked { why }) => why,
                other => panic!("{other:?}"),
            }
        };
        keymesh_snapshots::assert_snapshot!("too-few-signers", [without("bob", 3), without("cem", 2)].join("\n"));
    }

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
