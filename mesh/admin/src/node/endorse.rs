//! Signs the admissions of nodes as a founder, for agents of earlier versions.

use keymesh_wire::body::Body;
use serde::Serialize;

use crate::error::{AdminError, ErrorKind};
use crate::plan::{Draft, Plan};
use crate::report::founders::{missing_signatures, present_founders, unsigned_admissions};
use crate::session::change_set::ChangeSet;
use crate::session::env::Env;
use crate::text::format::list_words;
use crate::text::names::Names;

/// What the command adds to the JSON of its statements.
#[derive(Debug, Serialize)]
struct EndorsedNodes {
    nodes: Vec<String>,
}

/// Signs all admissions that lack this founder's signature.
pub fn endorse(env: &Env) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_mesh(env)?;
    let (mesh, me) = (&changes.held.document, changes.signer.principal());
    let founders = present_founders(mesh);
    if !founders.contains(&me) {
        let names = Names::of_admins(&changes.held.mesh().admins).sorted(&founders);
        let what = match names.is_empty() {
            true => "no founder of the mesh is an operator any more, so nobody can sign this".to_owned(),
            false => format!("only founders of the mesh can sign this: {}", names.join(", ")),
        };
        return Err(AdminError::new(ErrorKind::NotEntitled, what));
    }
    let unsigned = unsigned_admissions(mesh).into_iter().filter(|admission| !admission.signed.contains(&me));
    let (nodes, statements): (Vec<_>, Vec<_>) = unsigned.map(|admission| (admission.node, admission.statement)).unzip();
    for statement in statements {
        changes.add(env, &Body::Endorse(statement))?;
    }
    Ok(Draft::of(env, changes).then(move |env, changes| {
        let sent = changes.send_everything(env)?;
        let what = match nodes.is_empty() {
            true => "no admission needs your signature".to_owned(),
            false => format!("signed the admission of {} as a founder", list_words(&nodes)),
        };
        let missing = missing_signatures(&sent.held.document);
        Ok(sent.outcome(what).facts(EndorsedNodes { nodes }).notes(missing))
    }))
}
