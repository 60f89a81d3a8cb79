//! Whether a root opens, and whether it can be recovered if it does not.

use keymesh_wire::ids::NodeId;
use serde::Serialize;

use super::{Root, TenantState};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RootState {
    BeingCreated,
    Open,
    /// Too few custodians contribute now, but others may return.
    ShortOfCustodians,
    /// Its custodians cannot choose between two epochs.
    Frozen,
    /// Its custodians are lost, and recovery holders have shares.
    Recoverable,
    /// Its custodians are lost, and no recovery holders have shares.
    Lost,
    /// It was retired, and its custodians have erased it.
    Erased,
}

impl TenantState {
    /// Returns the state of a root, if the custodians for which `is_absent` returns true do not contribute.
    pub fn root_state(&self, root: &Root, is_absent: impl Fn(&NodeId) -> bool) -> RootState {
        if !root.live {
            return if root.is_made() { RootState::Erased } else { RootState::BeingCreated };
        }
        if self.has_lost_custodians(root) {
            return match self.dealt_sets(root).next() {
                Some(_) => RootState::Recoverable,
                // An upgrade can bring back an undone reshare, and with it the root.
                None if self.has_undone_decisions => RootState::ShortOfCustodians,
                None => RootState::Lost,
            };
        }
        if root.committees.iter().any(|committee| committee.frozen) {
            return RootState::Frozen;
        }
        match is_closed_without(root, |node| is_absent(node) || self.lost.contains(node)) {
            true => RootState::ShortOfCustodians,
            false => RootState::Open,
        }
    }

    /// Returns true if so many custodians were declared lost that the others cannot open a root.
    pub(super) fn has_lost_custodians(&self, root: &Root) -> bool {
        is_closed_without(root, |node| self.lost.contains(node))
    }
}

fn is_closed_without(root: &Root, is_missing: impl Fn(&NodeId) -> bool) -> bool {
    let mut specs = root.committees.iter().map(|committee| &committee.spec);
    specs.any(|spec| spec.members.iter().filter(|member| is_missing(member)).count() >= spec.quorum().to_lose())
}
