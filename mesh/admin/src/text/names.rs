//! Names of persons and nodes, and paths of keys, for output.

pub use keymesh_advisor::names::Names;
pub(crate) use keymesh_advisor::paths::{client_path, scope_path};
pub use keymesh_advisor::paths::{joined, key_path, keyring_path, namespace_path};
