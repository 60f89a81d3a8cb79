//! Which roots replaced others, derived from the admins' decisions in the order in which blocks put them into effect.
//!
//! The last decision about a root counts: another one replaced it, or it replaced another one and is in use itself. A root can
//! be retired only after its replacement, and a retired root replaces no other one. A tenant's retirement retires all roots.

use std::collections::BTreeMap;

use keymesh_wire::body::Body;
use keymesh_wire::ids::{RootId, StatementId};

use super::rights::Rights;
use super::statement_log::StatementLog;

/// The admins' decisions about a root.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Decided {
    pub replaced_by: Option<RootId>,
    pub retired: bool,
}

/// Returns the decisions about all roots.
pub(super) fn of(log: &StatementLog, rights: &Rights<'_>) -> BTreeMap<RootId, Decided> {
    before(log, rights, usize::MAX)
}

/// Returns the decisions that took effect before the block with this number.
pub(super) fn before(log: &StatementLog, rights: &Rights<'_>, block: usize) -> BTreeMap<RootId, Decided> {
    let kinds = ["replace-root", "retire-root", "retire-tenant"].into_iter();
    let places = kinds.flat_map(|kind| rights.known_of(kind)).filter(|place| rights.counts(*place));
    // A replacement also waits for the decision about its new root.
    let since = |place: usize| match log.body(place)? {
        Body::ReplaceRoot(new) if rights.is_at_level_7() => {
            let root = log.place(&new.by.into()).filter(|root| rights.counts(*root))?;
            Some(rights.in_effect_since(place).max(rights.in_effect_since(root)))
        }
        _ => Some(rights.in_effect_since(place)),
    };
    let mut decisions: Vec<(Option<usize>, StatementId, &Body)> =
        places.filter_map(|place| Some((since(place)?, log.id(place), log.body(place)?))).collect();
    decisions.retain(|(since, ..)| *since < Some(block));
    decisions.sort_by_key(|(block, id, _)| (*block, *id));
    let mut decided: BTreeMap<RootId, Decided> = BTreeMap::new();
    let is_retired =
        |decided: &BTreeMap<RootId, Decided>, root: &RootId| decided.get(root).is_some_and(|known| known.retired);
    for (.., body) in decisions {
        match body {
            Body::ReplaceRoot(new) if new.root != new.by && !is_retired(&decided, &new.by) => {
                decided.entry(new.by).or_default().replaced_by = None;
                decided.entry(new.root).or_default().replaced_by = Some(new.by);
            }
            Body::RetireRoot(new) => {
                let known = decided.entry(new.root).or_default();
                known.retired |= known.replaced_by.is_some();
            }
            Body::RetireTenant => {
                rights
                    .known_of("propose-root")
                    .for_each(|root| decided.entry(log.id(root).into()).or_default().retired = true);
            }
            _ => {}
        }
    }
    decided
}
