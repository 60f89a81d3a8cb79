//! Changes and describes what the context has saved.

use std::fs;
use std::path::{Path, PathBuf};

use super::context::ContextNode;
use crate::error::AdminError;
use crate::session::env::Env;
use crate::text::format::{count, path_text};

/// Saves the first door of a node.
pub fn remember_card(env: &mut Env, card: &keymesh_wire::body::NodeCard) {
    if let Some(door) = env.addresses.doors(card).first() {
        env.context.remember(ContextNode { name: card.name.clone(), node: card.node, door: *door });
    }
}

/// Describes how many nodes the context has.
pub(crate) fn saved_nodes(env: &Env) -> String {
    format!("{} saved in {}", count(env.context.nodes.len(), "node"), context_text(env))
}

pub fn context_text(env: &Env) -> String {
    env.context_path().map(path_text).unwrap_or_default()
}

/// Deletes the record of the mesh's voters. After a restore, they can no longer confirm who follows them.
pub fn forget_voters(env: &Env) {
    let _ = env.context_path().map(|context| fs::remove_file(context.with_extension("roster")));
}

/// Returns a note that names the context of another mesh, and how to use it.
pub fn kept_context_note(copy: &Path) -> String {
    format!("NOTE: the context of the other mesh was kept; use it with --context {}", copy.display())
}

/// Makes a path absolute, so that it works from every directory.
pub fn absolute(path: &Path) -> Result<PathBuf, AdminError> {
    std::path::absolute(path).map_err(|source| AdminError::file(path, "find", source))
}
