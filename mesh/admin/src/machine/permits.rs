//! The permits that commands write into the policy of a keyring.

#[doc(inline)]
pub use keymesh_advisor::policy::permits::*;

use crate::session::partial_tenant::excerpts::Undecided;

/// Returns the machines in policies that wait for endorsements. Their tickets exist already.
pub(crate) fn proposed_machines(undecided: &Undecided) -> impl Iterator<Item = String> {
    undecided.policies().flat_map(|(_, new)| in_text(&new.text)).map(|permit| permit.instance)
}
