//! Words for states, classes and parties that several reports and errors name.

pub use keymesh_advisor::words::holder_names;
pub use keymesh_advisor::words::machine;
pub(crate) use keymesh_advisor::words::state_word;
use keymesh_wire::body::{CustodyClass, HolderSet, Subject};
use keymesh_wire::time::WallTime;

use super::time::moment;

/// A note on a key or keyring that has its name together with another one.
pub(crate) const AMBIGUOUS: &str = "ambiguous name: use the id or rename";

/// Returns the name of a custody class, also for JSON.
pub(crate) fn class_word(class: &CustodyClass) -> &'static str {
    match class {
        CustodyClass::Leased { .. } => "leased",
        CustodyClass::Quorum => "quorum",
    }
}

/// Says when a key or keyring expires.
pub(crate) fn expiry_words(end: WallTime) -> String {
    format!("not released after {}", moment(end))
}

/// Describes the subject of a revocation.
pub(crate) fn subject_words(subject: &Subject) -> String {
    match subject {
        Subject::Instance(instance) => format!("instance {instance}"),
        Subject::Agent(agent) => format!("agent {agent}"),
        Subject::Fleet(fleet) => format!("fleet {fleet}"),
    }
}

/// Returns the provider of a node, and says if the hardware belongs to the tenant itself.
pub(crate) fn provider_words(provider: &str, own: bool) -> String {
    if own { format!("{provider} (own hardware)") } else { provider.to_owned() }
}

/// Returns the name of the holder with this share index.
pub(crate) fn holder_name(set: &HolderSet, index: u8) -> String {
    let holder = usize::from(index).checked_sub(1).and_then(|place| set.holders.get(place));
    holder.map_or_else(|| format!("holder-{index}"), |holder| holder.name.clone())
}
