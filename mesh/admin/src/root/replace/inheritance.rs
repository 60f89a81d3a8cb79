//! What a new root takes over from the one that it replaces. Thieves may have any part of that, so admins have to choose.

use std::path::PathBuf;

use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{HardwareTerm, Holder, HolderSet};
use keymesh_wire::ids::RootId;

use crate::error::AdminError;
use crate::root::holders::{ensure_hybrid, read_set};
use crate::text::format::list_words;

/// The recovery holders of the new root.
#[derive(Debug, Clone, Default)]
pub enum Holders {
    /// Possible only if the new root has some, or if no key depends on holders.
    #[default]
    Undecided,
    Same,
    Cards {
        cards: Vec<PathBuf>,
        threshold: u8,
    },
}

/// The hardware terms of the new root.
#[derive(Debug, Clone, Default)]
pub enum Terms {
    /// Possible only if the old root has none.
    #[default]
    Undecided,
    Same,
    These(Vec<HardwareTerm>),
}

/// A set of holders that has no root yet.
pub(super) struct NewHolders {
    holders: Vec<Holder>,
    threshold: u8,
}

impl NewHolders {
    pub fn of(&self, root: RootId) -> HolderSet {
        HolderSet { root, threshold: self.threshold, holders: self.holders.clone() }
    }
}

impl Holders {
    /// Returns the holders to name. `new` is the new root, if it exists.
    pub(super) fn resolve(
        &self,
        tenant: &TenantState,
        old: RootId,
        new: Option<RootId>,
    ) -> Result<Option<NewHolders>, AdminError> {
        let newest = |root: RootId| tenant.newest_recovery_set(&root).map(|(_, set)| &set.holders);
        let is_replaced = tenant.roots.get(&old).is_some_and(|root| root.replaced_by.is_some());
        let is_settled = is_replaced || new.and_then(newest).is_some();
        let (holders, threshold) = match (self, newest(old)) {
            (Self::Cards { cards, threshold }, _) => (read_set(cards, *threshold)?, *threshold),
            (Self::Same, Some(set)) if new.and_then(newest).is_none() => (set.holders.clone(), set.threshold),
            (_, None) if !tenant.needs_backups() => return Ok(None),
            _ if is_settled => return Ok(None),
            (_, earlier) => {
                let error = AdminError::usage("the new root needs recovery holders, or a disaster would lose its keys");
                let error = match earlier {
                    Some(_) => error.hint("to keep the present ones, add --same-holders"),
                    None => error,
                };
                return Err(error.hint("to name them, add --holders CARD... --threshold T"));
            }
        };
        ensure_hybrid(tenant, &holders)?;
        Ok(Some(NewHolders { holders, threshold }))
    }
}

impl Terms {
    /// Returns the terms of a root that replaces `old`. Without a name, that is the one that has keyrings.
    pub(super) fn resolve(&self, tenant: &TenantState, old: Option<RootId>) -> Result<Vec<HardwareTerm>, AdminError> {
        let old = old.or_else(|| Some(tenant.keyrings.values().next()?.root)).or_else(|| Some(tenant.live_root()?.id));
        let present = old.and_then(|old| tenant.roots.get(&old)).into_iter().flat_map(|root| &root.hardware);
        let present: Vec<HardwareTerm> = present.map(|served| served.term.clone()).collect();
        match self {
            Self::These(terms) => Ok(terms.clone()),
            Self::Undecided if !present.is_empty() => {
                let names = list_words(&Vec::from_iter(present.into_iter().map(|term| term.name)));
                Err(AdminError::usage(format!("the old root needs hardware term {names}, so decide about the new one"))
                    .hint("add --same-hardware, --hardware NAME=PUBLIC.pem or --without-hardware"))
            }
            Self::Undecided | Self::Same => Ok(present),
        }
    }
}
