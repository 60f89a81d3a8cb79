//! A node that was set up.

use keymesh_wire::ids::{MeshId, NodeId};
use serde::Serialize;

use crate::text::Render;
use crate::text::view::View;

/// The result of `keymesh node init`.
#[derive(Debug, Serialize)]
pub struct NewNode {
    pub node: NodeId,
    pub name: String,
    pub mesh: MeshId,
    /// The file with its configuration.
    pub config: String,
    pub invite: String,
    pub genesis: String,
    /// The file with its key.
    #[serde(skip)]
    pub key: String,
}

impl Render for NewNode {
    fn text(&self, _: &View) -> String {
        let Self { node, name, config, invite, key, .. } = self;
        let lines = [
            format!("node {name} is {node}"),
            format!("  {config}  its configuration"),
            format!("  {key}  its key; keep it on this machine"),
            format!("  {invite}  for the operators who admit it"),
            format!("Next: keymesh run --config {config}"),
        ];
        lines.join("\n")
    }
}
