//! Finds the nodes that leave and those that take over.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use keymesh_mesh::state::MeshState;
use keymesh_wire::body::NodeCard;
use keymesh_wire::ids::NodeId;
use keymesh_wire::printable::shell_word;

use super::{Replacement, names_of};
use crate::error::AdminError;
use crate::node::invite::{ensure_distinct, read_invite};
use crate::report::handover::Readiness;
use crate::session::connect::{self, FetchedDocument};
use crate::session::lookup::named_nodes;
use crate::session::names;
use crate::text::format::list_words;
use crate::text::natural_order::natural_key;

/// The nodes of a replacement, sorted by name, so that the order on the command line changes no proposal.
#[derive(Debug)]
pub struct Nodes {
    /// They may have been removed already.
    pub leaving: Vec<NodeCard>,
    pub successors: Vec<NodeCard>,
    /// The invites of successors that are not admitted yet.
    pub invites: Vec<PathBuf>,
}

impl Nodes {
    /// Looks up the nodes that the user named.
    pub fn find(mesh: &FetchedDocument, command: &Replacement) -> Result<Self, AdminError> {
        let leaving = match &command.provider {
            Some(provider) => at_provider(mesh, provider)?,
            None => named_nodes(mesh, &command.old)?,
        };
        let mut nodes = Self { leaving, successors: Vec::new(), invites: Vec::new() };
        if nodes.leaving.is_empty() {
            return Err(AdminError::usage("name the nodes that leave"));
        }
        for text in &command.with {
            let card = nodes.successor(mesh, text)?;
            if nodes.leaves(&card.node) || command.provider.as_ref() == Some(&card.provider) {
                return Err(AdminError::usage(format!("{} cannot take over, because it would leave, too", card.name)));
            }
            nodes.successors.push(card);
        }
        for cards in [&mut nodes.leaving, &mut nodes.successors] {
            cards.sort_by_cached_key(|card| (natural_key(card.name.as_str()), card.node));
            cards.dedup_by_key(|card| card.node);
        }
        ensure_distinct(&nodes.successors)?;
        Ok(nodes)
    }

    /// Finds a member by name or id, a proposed node by its complete id, or reads an invite. The name of a proposed node is
    /// not enough, because its proposer chose it.
    fn successor(&mut self, mesh: &FetchedDocument, text: &str) -> Result<NodeCard, AdminError> {
        let (state, path) = (mesh.mesh(), Path::new(text));
        let proposed = connect::expected_nodes(&mesh.document).into_iter().find(|card| card.node.to_string() == text);
        let unknown = match proposed.map_or_else(|| names::node(state, text), Ok) {
            Ok(card) => return Ok(card.clone()),
            Err(error) => error,
        };
        if !path.exists() && !text.contains(['/', '.']) {
            return Err(unknown.hint("for a new node, name its invite.json"));
        }
        let invite = if path.is_dir() { path.join("invite.json") } else { path.to_owned() };
        let card = read_invite(&invite, state.mesh)?.card;
        if let Some(member) = state.nodes.get(&card.node) {
            return Ok(member.clone());
        }
        self.invites.push(invite);
        Ok(card)
    }

    pub(crate) fn leaves(&self, node: &NodeId) -> bool {
        self.leaving.iter().any(|card| card.node == *node)
    }

    /// Describes the replacement for the user who has to confirm it.
    pub fn describe(&self) -> Vec<String> {
        let mut lines =
            vec![format!("remove {} from all tenants and from the mesh", list_words(&names_of(&self.leaving)))];
        if !self.successors.is_empty() {
            lines.push("These nodes get the tenants and shares. They can read the keys of leased keyrings where the old nodes could:".to_owned());
        }
        lines.extend(self.successors.iter().map(|card| format!("  {} in {} ({})", card.name, card.zone, card.node)));
        lines
    }

    /// Returns the command in a form that needs no invites, as long as operators have proposed the successors.
    pub(crate) fn command_line(&self, mesh: &FetchedDocument, command: &Replacement) -> String {
        let mut words = vec!["keymesh node replace".to_owned()];
        match &command.provider {
            Some(provider) => words.push(format!("--provider {}", shell_word(provider))),
            None => words.extend(names_of(&self.leaving)),
        }
        let expected = connect::expected_nodes(&mesh.document);
        let word = |card: &NodeCard| match mesh.mesh().nodes.contains_key(&card.node) {
            true => card.name.clone(),
            false if expected.contains(&card) => card.node.to_string(),
            false => format!("{}/invite.json", card.name),
        };
        words.extend((!self.successors.is_empty()).then(|| "--with".to_owned()));
        words.extend(self.successors.iter().map(word));
        words.extend(command.machines_ready.then(|| Readiness::Machines.to_string()));
        words.extend(command.tenants_ready.then(|| Readiness::Tenants.to_string()));
        words.join(" ")
    }
}

/// Returns the present and removed nodes at a provider.
fn at_provider(mesh: &FetchedDocument, provider: &str) -> Result<Vec<NodeCard>, AdminError> {
    let MeshState { name, nodes, .. } = mesh.mesh().with_former_nodes();
    let removed = mesh.document.removed_nodes().into_iter().map(|(card, _)| card);
    let (there, others): (Vec<_>, Vec<_>) =
        nodes.into_values().chain(removed).partition(|card| card.provider == provider);
    if there.is_empty() {
        let known: BTreeSet<String> = others.into_iter().map(|card| card.provider).collect();
        let known = list_words(&known.into_iter().collect::<Vec<_>>());
        return Err(AdminError::not_found("provider", provider, format!("mesh {name}"))
            .hint(format!("its nodes are at {known}")));
    }
    Ok(there)
}
