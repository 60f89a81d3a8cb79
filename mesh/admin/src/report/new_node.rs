//! A node that was set up.

use std::path::Path;

use keymesh_wire::ids::{MeshId, NodeId};
use keymesh_wire::printable::shell_word;
use serde::Serialize;

use crate::text::Render;
use crate::text::view::View;

/// The directory in which the package's service expects the node.
#[doc(hidden)]
pub const SERVICE_DIRECTORY: &str = "/var/lib/keymesh/node";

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
        let start = match Path::new(config).parent() == Some(Path::new(SERVICE_DIRECTORY)) {
            true => "systemctl start keymesh, or without the package: ",
            false => "",
        };
        let lines = [
            format!("node {name} is {node}"),
            format!("  {config}  its configuration"),
            format!("  {key}  its key; keep it on this machine"),
            format!("  {invite}  for the operators who admit it"),
            format!("Next: {start}keymesh run --config {}", shell_word(config)),
        ];
        lines.join("\n")
    }
}
