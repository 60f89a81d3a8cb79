//! Rules that hold for every kind of statement.

use keymesh_wire::ids::{MeshId, StatementId, TenantId};
use keymesh_wire::kinds::Object;

use crate::state::TenantState;

#[allow(dead_code, reason = "the tests of `keymesh-wire` use the other samples")]
#[path = "../../../wire/tests/formats/samples.rs"]
mod samples;

fn tenant() -> TenantState {
    TenantState::empty(TenantId::from_bytes([9; 32]), MeshId::from_bytes([1; 32]), "acme".into(), 1)
}

#[test]
fn the_state_is_compared_with_all_decisions_that_are_examined() {
    let (tenant, id) = (tenant(), StatementId::from_bytes([2; 32]));
    for body in samples::bodies() {
        assert_eq!(tenant.follows_from(id, &body).is_some(), body.rights().is_examined, "{}", body.kind());
    }
}

#[test]
fn an_overview_shows_all_rights_and_limits_that_wait_for_a_block() {
    // The state shows the body inside a step.
    for body in samples::bodies().into_iter().filter(|body| !matches!(body, keymesh_wire::body::Body::Step(_))) {
        let is_in_overview = matches!(
            body.properties().object,
            Object::Roles | Object::Quota | Object::Policy | Object::Evidence | Object::Client | Object::Halts
        ) || matches!(body, keymesh_wire::body::Body::UseMasks(_));
        assert_eq!(tenant().shows(&body).is_some(), is_in_overview && body.waits_for_block(), "{}", body.kind());
    }
}
