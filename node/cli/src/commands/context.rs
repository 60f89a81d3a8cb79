//! `keymesh context`: manages the mesh, doors, key file and tenant that later commands use.

pub(crate) mod invitation;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use invitation::Invitation;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::context::ContextNode;
use keymesh_admin::session::env::{Door, DoorFlag, Env};
use keymesh_admin::session::saved::{absolute, context_text, forget_voters, kept_context_note, remember_card};
use keymesh_admin::session::{connect, context_copy, signer, tenant_lookup};
use keymesh_admin::text::Render;
use keymesh_admin::text::format::{path_text, to_json};
use keymesh_admin::text::table::Table;
use keymesh_admin::text::view::{Detail, View};
use keymesh_client::client::{Client, Trust};
use keymesh_client::error::ClientError;
use keymesh_server::keyfile::{KeyFileError, KeyKind};
use keymesh_wire::ids::{MeshId, NodeId, PrincipalId, TenantId};
use serde::Serialize;
use serde_json::Value;

use crate::output::Output;

/// Manage the context.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Save the mesh, the default key file and tenant, and the doors of nodes
    #[command(after_help = "\
Examples:
  keymesh context set --key-file ann.key --default-tenant acme
  keymesh context set --mesh mesh_51f0… --door 10.0.0.5:7401
  keymesh context set --invitation demo.json --key-file bob.key
  keymesh context set --refresh        # read all nodes from the mesh's signed document

Values without a flag do not change. Another mesh replaces nodes and tenants; the old context is kept in a copy.")]
    Set(Set),
    /// Write an invitation for another user: the mesh and the addresses of its nodes
    #[command(after_help = "\
Example:
  keymesh context invite --out demo.json

The other user runs `keymesh context set --invitation demo.json --key-file bob.key`. The file contains no secret and grants
no rights; those come from the operators who founded the mesh or added the user.")]
    Invite {
        /// Write the invitation to FILE
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Copy the context with all its files, for a restore or another computer
    #[command(after_help = "\
Example:
  keymesh context copy /mnt/safe/ann

The copy has the denials and rules that you signed, the histories that you confirmed, and saved audit logs. It has no key file.
Use it with --context /mnt/safe/ann/context.toml, or put its files into ~/.config/keymesh.")]
    Copy {
        /// Write the files to this new directory
        #[arg(value_name = "DIR")]
        to: PathBuf,
    },
    /// Show the context and the path of its file
    #[command(after_help = "Example:\n  keymesh context show")]
    Show,
}

/// The values to save.
#[derive(Debug, Default, Args)]
pub(crate) struct Set {
    /// Use the mesh with this id
    #[arg(long, value_name = "MESH-ID")]
    mesh: Option<MeshId>,
    /// Use the mesh and nodes in an invitation from `keymesh context invite`
    #[arg(long, value_name = "FILE", conflicts_with = "mesh")]
    invitation: Option<PathBuf>,
    /// Sign with this key file, unless --as names another
    #[arg(long = "key-file", alias = "key", value_name = "KEYFILE")]
    key: Option<PathBuf>,
    /// Use this tenant, unless --tenant names another
    #[arg(long, value_name = "NAME|ID")]
    default_tenant: Option<String>,
    /// Add a node's door; its key comes from the mesh's signed membership, or from =NODE-ID; repeatable
    #[arg(long = "door", value_name = "HOST:PORT")]
    doors: Vec<DoorFlag>,
    /// Replace the saved doors by the doors of all admitted nodes and of nodes with a pending admission
    #[arg(long)]
    refresh: bool,
}

impl Set {
    /// Returns true if there is nothing to save.
    fn is_empty(&self) -> bool {
        self.mesh.is_none()
            && self.invitation.is_none()
            && self.key.is_none()
            && self.default_tenant.is_none()
            && self.doors.is_empty()
            && !self.refresh
    }

    /// If there is nothing else to save, saves the values of the general flags, such as `--as`.
    fn or_flags(mut self, env: &Env) -> Self {
        if self.is_empty() {
            self.key = env.key_flag().cloned();
            self.default_tenant = env.tenant_flag().map(str::to_owned);
            self.doors = env.node_flags().to_vec();
        }
        self
    }
}

pub fn run(env: &mut Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Set(set) => {
            let (advice, notes) = remember(env, set)?;
            let report = ContextReport::of(env, [advice, notes].concat());
            let mut output = Output::summary(&report);
            if !report.notes.is_empty() {
                output.json["notes"] = report.notes.into();
            }
            Ok(output)
        }
        Command::Invite { out } => invitation::write(env, &out, None),
        Command::Copy { to } => Ok(Output::summary(&context_copy::copy(env, &to)?)),
        Command::Show => Ok(Output::of(&ContextReport::of(env, Vec::new()), Detail::Summary)),
    }
}

/// Saves an invitation and a key for `keymesh join`. Returns notes, and the context as JSON.
pub fn join(
    env: &mut Env,
    invitation: &Path,
    key: PathBuf,
    tenant: Option<TenantId>,
) -> Result<(Vec<String>, Value), AdminError> {
    let set = Set { invitation: Some(invitation.to_owned()), key: Some(key), ..Set::default() };
    let (_, mut notes) = remember(env, set)?;
    if tenant.is_some() {
        notes.extend(env.context.tenant.filter(|earlier| Some(*earlier) != tenant).map(|earlier| {
            format!(
                "NOTE: your default tenant has changed; to undo that: keymesh context set --default-tenant {earlier}"
            )
        }));
        env.context.tenant = tenant;
        env.save()?;
    }
    Ok((notes, to_json(&ContextReport::of(env, Vec::new()))))
}

/// Saves the values. Returns the advice of an invitation, and other notes.
fn remember(env: &mut Env, set: Set) -> Result<(Vec<String>, Vec<String>), AdminError> {
    let mut notes = unused(env, &set);
    let set = set.or_flags(env);
    let (mut aside, before) = (None, env.context.clone());
    let invitation = set.invitation.as_deref().map(invitation::read).transpose()?;
    if let Some(mesh) = set.mesh.or(invitation.as_ref().map(|invitation| invitation.mesh)) {
        if env.context.mesh.is_some_and(|known| known != mesh) {
            // Nodes and tenants of another mesh cannot be used in this one.
            (env.context.nodes, env.context.tenants, env.context.tenant) = Default::default();
            aside = Some(before);
        }
        env.context.mesh = Some(mesh);
    }
    let mut person = None;
    if let Some(key) = &set.key {
        // Check here that the file can sign; otherwise, only the next command would fail.
        match signer::whose(key)? {
            (KeyKind::Person, principal) => person = Some(principal),
            (found, _) => {
                return Err(KeyFileError::Kind { path: key.clone(), expected: KeyKind::Person, found }.into());
            }
        }
        env.context.key = Some(absolute(key)?);
    }
    let advice = invitation.map(|invitation| accept(env, &invitation, person, &mut notes)).unwrap_or_default();
    let mut given: Vec<ContextNode> = Vec::new();
    for flag in &set.doors {
        let node = learn(env, &flag.door()?, &mut notes)?;
        if let Some(other) = given.iter().find(|other| other.node == node.node && other.door != node.door) {
            let (name, first, last) = (&node.name, other.door, node.door);
            notes.push(format!("NOTE: {first} and {last} are doors of the same node, {name}; the last one is saved"));
        }
        env.context.remember(node.clone());
        given.push(node);
    }
    if set.refresh {
        let mesh = env.mesh_document()?.clone();
        let members = connect::expected_nodes(&mesh.document);
        if members.is_empty() {
            notes.push("NOTE: the mesh has no nodes yet, so the saved doors did not change".to_owned());
        } else {
            env.context.nodes.clear();
            members.iter().for_each(|card| remember_card(env, card));
        }
        // An address from the command line works from here, whatever the node's card says.
        given.into_iter().for_each(|node| env.context.remember(node));
    }
    if let Some(tenant) = set.default_tenant {
        let id = tenant_lookup::tenant_id(env, Some(&tenant))?;
        if !tenant.starts_with("ten_") {
            env.context.tenants.insert(tenant, id);
        } else if let Ok(None) = tenant_lookup::stored_name(env, id) {
            notes.push(format!(
                "NOTE: none of the nodes that answered stores {id}; check the id with `keymesh tenant list`"
            ));
        }
        env.context.tenant = Some(id);
    }
    if let Some(copy) = aside.map(|before| before.set_aside(env.context_path()?)).transpose()?.flatten() {
        notes.push(kept_context_note(&copy));
    }
    env.save()?;
    Ok((advice, notes))
}

/// Saves the nodes of an invitation, except those that the mesh's document does not name. If no node answers, saves
/// all. Returns advice for the invited user.
fn accept(env: &mut Env, invitation: &Invitation, key: Option<PrincipalId>, notes: &mut Vec<String>) -> Vec<String> {
    for node in &invitation.nodes {
        env.context.remember(node.clone());
    }
    let held = env.mesh_document().cloned();
    let advice = invitation.notes(held.as_ref().ok().map(|held| held.mesh()), key);
    match held {
        Ok(held) => {
            let is_replaced = |node: &ContextNode| held.mesh().replaced.contains_key(&node.node);
            if env.context.nodes.extract_if(.., |node| is_replaced(node)).count() > 0 {
                forget_voters(env);
            }
            let expected: BTreeSet<NodeId> =
                connect::expected_nodes(&held.document).iter().map(|card| card.node).collect();
            let is_foreign = |node: &ContextNode| !expected.contains(&node.node) && invitation.nodes.contains(node);
            for node in env.context.nodes.extract_if(.., |node| is_foreign(node)) {
                notes.push(format!("NOTE: the mesh has no node {}, so it is not saved", node.name));
            }
        }
        Err(error) => notes.push(format!("NOTE: the nodes of the invitation were not checked: {error}")),
    }
    advice
}

/// Returns a note for each general flag that is not saved, because other flags set what to save.
fn unused(env: &Env, set: &Set) -> Vec<String> {
    if set.is_empty() {
        return Vec::new();
    }
    let given = [
        (env.key_flag().is_some() && set.key.is_none(), "--as", "--key-file"),
        (env.tenant_flag().is_some() && set.default_tenant.is_none(), "--tenant", "--default-tenant"),
        (env.has_node_flag() && set.doors.is_empty(), "--node", "--door"),
    ];
    let used = given.into_iter().filter(|(given, ..)| *given);
    used.map(|(_, flag, instead)| format!("NOTE: {flag} applies to this command only; to save it, use {instead}"))
        .collect()
}

/// Finds out which node is behind a door: by its pinned key, by the mesh's membership, or by an operator's proposal to
/// admit it.
fn learn(env: &Env, door: &Door, notes: &mut Vec<String>) -> Result<ContextNode, AdminError> {
    let trust = match door.node {
        Some(node) => Trust::Pinned(node),
        None => connect::trust(env, env.mesh()?),
    };
    let ask = || Client::connect(door.address, &trust, env.timeout());
    match (ask(), door.node) {
        (Ok(client), _) => {
            let card = client.members().and_then(|members| members.node(&client.node()));
            let name = card.map_or_else(|| known_name(env, &client.node(), door), |card| card.name.clone());
            Ok(ContextNode { name, node: client.node(), door: door.address })
        }
        (Err(error @ ClientError::OtherNode { .. }), _) => {
            Err(AdminError::no_node_succeeded("this door belongs to another node", vec![error]))
        }
        // A pinned node may be down at the moment.
        (Err(_), Some(node)) => Ok(ContextNode { name: known_name(env, &node, door), node, door: door.address }),
        (Err(error), None) => match proposed(env, &error) {
            Some(node) => {
                notes.push(format!(
                    "NOTE: the admission of {} to the mesh is pending; `keymesh pending` shows whose endorsement is \
                     missing",
                    node.name
                ));
                Ok(node)
            }
            None => Err(AdminError::no_node_succeeded("the node at this door did not prove its identity", vec![error])),
        },
    }
}

/// Returns the node that was refused as a non-member, if an operator proposed its admission.
fn proposed(env: &Env, error: &ClientError) -> Option<ContextNode> {
    let (ClientError::NotAMember { address, node, .. } | ClientError::Roster { address, node, .. }) = error else {
        return None;
    };
    let card = connect::proposed_card(env, *address, *node)?;
    Some(ContextNode { name: card.name, node: *node, door: *address })
}

/// Returns the saved name of a node, or its address if there is none.
fn known_name(env: &Env, node: &NodeId, door: &Door) -> String {
    let known = env.context.nodes.iter().find(|known| known.node == *node);
    known.map_or_else(|| door.address.to_string(), |known| known.name.clone())
}

/// The result of `keymesh context show` and `keymesh context set`.
#[derive(Debug, Serialize)]
struct ContextReport<'c> {
    /// The context's own file.
    file: String,
    mesh: Option<MeshId>,
    /// The key file.
    key: Option<String>,
    tenant: Option<TenantId>,
    tenants: &'c BTreeMap<String, TenantId>,
    nodes: &'c [ContextNode],
    #[serde(skip)]
    notes: Vec<String>,
}

impl<'c> ContextReport<'c> {
    fn of(env: &'c Env, notes: Vec<String>) -> Self {
        let context = &env.context;
        Self {
            file: context_text(env),
            mesh: context.mesh,
            key: context.key.as_deref().map(path_text),
            tenant: context.tenant,
            tenants: &context.tenants,
            nodes: &context.nodes,
            notes,
        }
    }
}

impl Render for ContextReport<'_> {
    fn text(&self, view: &View) -> String {
        let or_none = |value: Option<String>| value.unwrap_or_else(|| "not set".to_owned());
        let tenant = self.tenant.map(|tenant| {
            let name = self.tenants.iter().find(|(_, id)| **id == tenant).map(|(name, _)| name);
            name.map_or_else(|| tenant.to_string(), |name| format!("{name} ({tenant})"))
        });
        let mut lines = vec![
            format!("context  {}", self.file),
            format!("mesh     {}", or_none(self.mesh.map(|mesh| mesh.to_string()))),
            format!("key      {}", or_none(self.key.clone())),
            format!("tenant   {}", or_none(tenant)),
        ];
        let others = self.tenants.iter().filter(|(_, id)| Some(**id) != self.tenant);
        lines.extend(others.map(|(name, id)| format!("also     {name} ({id})")));
        let mut nodes = Table::new(["NODE", "DOOR", "KEY"]);
        for node in self.nodes {
            nodes.row([node.name.clone(), node.door.to_string(), node.node.to_string()]);
        }
        lines.push(format!("\n{}", nodes.text(view, "no nodes saved")));
        lines.extend(self.notes.iter().cloned());
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden::assert_matches;

    #[test]
    fn contexts() {
        let (acme, other) = (TenantId::from_bytes([9; 32]), TenantId::from_bytes([8; 32]));
        let node = NodeId::from_bytes([1; 32]);
        let nodes = [ContextNode { name: "n1".into(), node, door: ([10, 0, 0, 1], 7401).into() }];
        let mut tenants = BTreeMap::new();
        let file = || "context.toml".to_owned();
        let empty = ContextReport {
            file: file(),
            mesh: None,
            key: None,
            tenant: None,
            tenants: &tenants,
            nodes: &[],
            notes: vec![],
        };
        assert_matches("context-show-empty", &empty);
        tenants.extend([("acme".to_owned(), acme), ("other".to_owned(), other)]);
        let report = ContextReport {
            file: file(),
            mesh: Some(MeshId::from_bytes([1; 32])),
            key: Some("/home/ann/ann.key".into()),
            tenant: Some(acme),
            tenants: &tenants,
            nodes: &nodes,
            notes: vec![kept_context_note(Path::new("context.toml.1"))],
        };
        assert_matches("context-show", &report);
    }
}
