//! Saves the audit log of a removed node, so that reports stay complete after its disk is erased.

use keymesh_wire::api::Status;
use serde::Serialize;

use crate::error::{AdminError, ErrorKind};
use crate::session::audit_log::saved::{self, Summary};
use crate::session::connect::{self, NodeSelection};
use crate::session::env::Env;
use crate::session::lookup::named_nodes;
use crate::text::Render;
use crate::text::format::{count, path_text};
use crate::text::view::View;
use crate::warning::WarningKind;

/// The result of `keymesh audit save`.
#[derive(Debug, Serialize)]
pub struct SavedLog {
    name: String,
    file: String,
    #[serde(flatten)]
    summary: Summary,
}

/// Saves the records that the node with this name or id has about the selected tenant.
///
/// # Errors
/// If the log can still grow, or the signer may not read all of it.
pub fn save(env: &Env, node: &str) -> Result<SavedLog, AdminError> {
    let (mesh, id, signer) = (env.mesh_document()?, env.mesh()?, env.signer()?);
    let card = named_nodes(mesh, &[node.to_owned()])?.pop().ok_or_else(|| AdminError::usage("name the node"))?;
    let (name, read) = (&card.name, connect::tenant_document(env, None, NodeSelection::All)?);
    let tenant = read.held.tenant();
    let removed = saved::removals(&mesh.document).remove(&card.node).filter(|_| !tenant.nodes.contains_key(&card.node));
    let removed = removed.ok_or_else(|| {
        AdminError::usage(format!("{name} has not left both the tenant and the mesh, so its audit log can still grow"))
            .hint("finish `keymesh node replace` first")
    })?;
    let mut doors = env.doors();
    doors.retain(|door| door.node == Some(card.node));
    doors.extend(connect::doors_of(&card));
    let answers = connect::query_all(env, &doors, |door| {
        let mut session = connect::open_session(env, door, id, &*signer, tenant.tenant)?;
        // The node knows only earlier rights, and would show a part of its log to a key that may not read the whole tenant.
        connect::read_statements(session.client_mut(), tenant.tenant.into())?;
        Ok((session.get_json::<Status>("/v1/status")?, session))
    });
    let mut errors = Vec::new();
    let answer = answers.into_iter().find_map(|(_, answer)| answer.map_err(|error| errors.push(error)).ok());
    let (status, mut session) = answer.ok_or_else(|| {
        AdminError::no_node_succeeded("the removed node did not show its audit log", errors)
            .hint(format!("{name} has to run, and accepts only the admins and auditors from before it left"))
    })?;
    if status.card.is_some() {
        return Err(AdminError::new(
            ErrorKind::Refused,
            format!("{name} does not know of its removal yet, so its audit log can still grow"),
        )
        .hint("repeat this when the other nodes have reached it"));
    }
    let path = saved::path(env, tenant.tenant, card.node)?;
    let summary = saved::write(env, &path, &mut session, tenant.tenant, removed)?;
    if summary.archived.is_some() {
        env.warn(WarningKind::Unread, format_args!("{name} has archived older records, so reports stay incomplete; restore them as `keymesh audit archive --help` says, and repeat this"));
    }
    Ok(SavedLog { name: card.name, file: path_text(&path), summary })
}

impl Render for SavedLog {
    fn text(&self, _: &View) -> String {
        format!(
            "saved {} of {}, and {} of other nodes, to {}\nReports with this context now read that file. Back it up, and give a copy \
             to everyone who creates reports.",
            count(self.summary.records, "record"),
            self.name,
            self.summary.copies,
            self.file
        )
    }
}
