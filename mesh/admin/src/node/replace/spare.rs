//! Runs that propose a step at the same time leave spare proposals. Each run withdraws its own before it ends.

use keymesh_mesh::state::Document;
use keymesh_wire::body::Body;

use super::{Run, sending};
use crate::error::AdminError;
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::crossed_proposals;
use crate::session::env::Env;

impl Run {
    /// Plans the withdrawals in one document. `changes` starts a change set on it.
    pub(super) fn note_spare_proposals(
        &mut self,
        document: &Document,
        changes: impl FnOnce(&Env) -> Result<ChangeSet, AdminError> + 'static,
    ) {
        let is_step = |body: &Body| matches!(body, Body::AdmitNode(_) | Body::PlaceNode(_) | Body::ReshareRoot(_));
        let spare =
            crossed_proposals::spare(document, &self.me).into_iter().filter(|one| one.body().is_some_and(is_step));
        let bodies: Vec<Body> = spare.map(|one| Body::Withdraw(one.id())).collect();
        if !bodies.is_empty() {
            self.withdrawals.push(Box::new(move |env| {
                sending(env, changes(env)?, &bodies, |env, changes| changes.send(env, NodeSelection::All))
            }));
        }
    }
}
