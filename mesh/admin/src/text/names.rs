//! Names of persons and nodes, and paths of keys, for output.

pub use keymesh_advisor::names::Names;
pub use keymesh_advisor::paths::{client_path, joined, key_path, keyring_path, namespace_path, scope_path};
