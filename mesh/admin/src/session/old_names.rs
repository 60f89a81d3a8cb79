//! What happens to the name of a key that was destroyed, or that a client deleted.

use keymesh_mesh::state::Document;
use keymesh_mesh::state::tenant::Lookup;
use keymesh_wire::gateway::RESTORED_PREFIX;
use keymesh_wire::ids::KeyId;

use crate::error::AdminError;

/// Returns the error for a new key with the name of a destroyed one.
pub(crate) fn reserved(path: &str, destroyed: &KeyId) -> AdminError {
    AdminError::usage(format!("the destroyed key {destroyed} keeps the name {path}"))
        .hint(format!("choose another name, or free this one: keymesh rename {destroyed} NAME"))
        .hint(format!("to get the key back before it is erased: keymesh key destroy {destroyed} --cancel"))
}

/// Returns the name under which a client's key comes back, if another key has taken its own. All admins compute the same one.
pub(crate) fn for_return(document: &Document, id: &KeyId) -> Option<String> {
    let tenant = document.tenant()?;
    let key = tenant.keys.get(id).filter(|key| key.attributes.is_some())?;
    let is_rival =
        |other: &KeyId| other != id && document.deleted_key(*other).is_none() && tenant.erased_by(other).is_empty();
    let is_taken = |name: &String| matches!(tenant.find_key(key.keyring, name), Lookup::Ambiguous(all) if all.iter().any(is_rival));
    let [first, second, third, fourth, ..] = *id.as_bytes();
    let digits = u32::from_be_bytes([first, second, third, fourth]);
    key.names.iter().any(is_taken).then(|| format!("{RESTORED_PREFIX}{digits:08x}"))
}
