//! Test support: ends the process immediately before or after it writes a change of shares, as a power cut would.
//!
//! Tests arm it through the native API, and only if the configuration allows faults. The kinds cover everything that a
//! change of shares writes to a disk or erases from it, so that a test can name every boundary between two of them
//! (I8).

use std::sync::{Mutex, PoisonError};

use keymesh_mesh::custody::slot::Slot;
use keymesh_mesh::replica::Write;
use keymesh_wire::body::{Body, EpochMessage};
use keymesh_wire::ids::NodeId;
use keymesh_wire::statement::CheckedStatement;
use serde::Deserialize;

/// The kind of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The slot of a one-time key.
    KeySlot,
    /// The offer of that key.
    OfferKey,
    /// A leader's request for deals.
    CallDeals,
    /// A deal.
    Deal,
    /// A leader's proposal.
    Propose,
    /// A first vote. In a refresh, it also confirms that the custodian can take its new share.
    Prepare,
    /// A second vote.
    Commit,
    /// The slot of the new share.
    ShareSlot,
    /// The statement that the new share is stored.
    Hold,
    /// The erasure of the old share.
    OldShareErased,
    /// The erasure of the one-time key.
    KeyErased,
    /// The statement that the old share is erased.
    Erase,
}

/// The side of the write on which the process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Side {
    /// Nothing of the write is on disk.
    Before,
    /// All of it is on disk, but no other node knows of it.
    After,
}

/// The point at which the process is to end.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The kind of the write.
    pub at: Kind,
    pub side: Side,
    /// Counts the writes of this kind. The next one is 1.
    pub nth: u32,
}

/// The point at which this process is to end, if any.
#[derive(Debug, Default)]
pub struct Crash(Mutex<Option<Plan>>);

impl Crash {
    /// Sets the point at which the process ends, replacing any earlier one.
    pub fn plan(&self, plan: Plan) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(plan);
    }

    /// Returns the kinds of `writes` that a plan could name. Only this node's own statements count. Returns none if
    /// there is no plan.
    pub(crate) fn kinds<'w>(&self, me: &NodeId, writes: impl IntoIterator<Item = &'w Write>) -> Vec<Kind> {
        if self.0.lock().unwrap_or_else(PoisonError::into_inner).is_none() {
            return Vec::new();
        }
        writes.into_iter().filter_map(|write| kind(me, write)).collect()
    }

    /// Ends the process if this is planned on this side of writes of these kinds.
    pub(crate) fn pass(&self, side: Side, kinds: &[Kind]) {
        let mut planned = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(plan) = planned.as_mut() else { return };
        let passed = kinds.iter().filter(|kind| **kind == plan.at).count();
        let left = usize::try_from(plan.nth).unwrap_or(usize::MAX);
        if side == plan.side && passed > 0 {
            if passed >= left {
                tracing::warn!(at = ?plan.at, side = ?plan.side, "testing: this process ends here on request");
                crate::logging::flush();
                std::process::abort();
            }
            plan.nth -= u32::try_from(passed).unwrap_or_default();
        }
    }
}

fn kind(me: &NodeId, write: &Write) -> Option<Kind> {
    let slot = |name: &str| name.parse::<Slot>().ok();
    match write {
        Write::Share { slot: name, .. } => match slot(name)? {
            Slot::Key(_) => Some(Kind::KeySlot),
            Slot::Epoch { .. } => Some(Kind::ShareSlot),
            Slot::Made { .. } | Slot::Sets(_) => None,
        },
        Write::EraseShare { slot: name } => match slot(name)? {
            Slot::Key(_) => Some(Kind::KeyErased),
            Slot::Sets(_) => None,
            Slot::Epoch { .. } | Slot::Made { .. } => Some(Kind::OldShareErased),
        },
        Write::Statement { bytes, .. } => {
            let statement = CheckedStatement::from_bytes(bytes).ok().filter(|statement| statement.author() == *me)?;
            let Some(Body::Sharing(word)) = statement.body() else { return None };
            match word.act {
                EpochMessage::OfferKey { .. } => Some(Kind::OfferKey),
                EpochMessage::CallDeals { .. } => Some(Kind::CallDeals),
                EpochMessage::Deal { .. } => Some(Kind::Deal),
                EpochMessage::Propose { .. } => Some(Kind::Propose),
                EpochMessage::Prepare { .. } => Some(Kind::Prepare),
                EpochMessage::Commit { .. } => Some(Kind::Commit),
                EpochMessage::Hold => Some(Kind::Hold),
                EpochMessage::Erase => Some(Kind::Erase),
                EpochMessage::Ready { .. } | EpochMessage::Complain { .. } => None,
            }
        }
        Write::EraseStatement { .. }
        | Write::Blob { .. }
        | Write::EraseBlob { .. }
        | Write::Audit(_)
        | Write::FirstBlock(_)
        | Write::ChainLink { .. } => None,
    }
}
