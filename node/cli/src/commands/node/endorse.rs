//! `keymesh node endorse`: signs the admissions of nodes as a founder, for agents of earlier versions.

use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::report::founders::{missing_signatures, present_founders, unsigned_admissions};
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::env::Env;
use keymesh_admin::text::format::list_words;
use keymesh_admin::text::names::Names;
use keymesh_wire::body::Body;
use serde::Serialize;

use crate::output::Output;

/// What the command adds to the JSON of its statements.
#[derive(Debug, Serialize)]
struct EndorsedNodes {
    nodes: Vec<String>,
}

pub fn run(env: &Env) -> Result<Output, AdminError> {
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
    let sent = changes.send_everything(env)?;
    let what = match nodes.is_empty() {
        true => "no admission needs your signature".to_owned(),
        false => format!("signed the admission of {} as a founder", list_words(&nodes)),
    };
    let missing = missing_signatures(&sent.held.document);
    Ok(sent.outcome(what).facts(EndorsedNodes { nodes }).lines(missing).into())
}
