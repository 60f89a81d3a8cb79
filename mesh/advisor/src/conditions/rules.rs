//! Finds a mesh whose operators have yet to adopt the newest rules.

use keymesh_mesh::state::Document;
use keymesh_mesh::state::authority::EVERY_DOCUMENT;
use keymesh_wire::suite::{LEVEL, Level};

use super::list::OLDER_MESH_RULES;
use super::{Condition, Finding, Subject};

/// Returns the level of the mesh if its operators have yet to adopt the newest rules.
pub fn older_level(mesh: &Document) -> Option<Level> {
    let level = mesh.blocks().level();
    // A new mesh has adopted them, and gets them with its first blocks.
    ((EVERY_DOCUMENT..LEVEL).contains(&level) && mesh.authority().adopted_level() < LEVEL).then_some(level)
}

/// Returns the finding for a mesh at an [older level](older_level).
pub fn of_older_mesh() -> Option<Finding> {
    Some(Finding::new(Condition::with_code(OLDER_MESH_RULES)?, Subject::Mesh, String::new()))
}
