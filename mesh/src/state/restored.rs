//! What a document waits for after a restore: the admins sign the denials again that the backup lacked.
//!
//! Only the person who signed a denial after the backup has it, so keys are released once every admin has confirmed. More
//! than half of the admins can waive an absent one by name. For restores below level 4, the confirmations of more than half
//! are enough.
//!
//! Admins who joined after the backup may have signed denials, too. From level 5 on, the document also waits for each person that
//! an admin proposes before confirming.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, DenialWaiver};
use keymesh_wire::ids::{PrincipalId, StatementId};
use keymesh_wire::time::WallTime;
use serde::Serialize;

use super::authority::Authority;
use super::graph::{Graph, Index};
use super::halts::Halt;
use super::tenant::TenantState;

/// The last restore of a document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Restored {
    /// The last block in the backup.
    pub block: StatementId,
    /// The admins who have signed their denials again.
    pub resubmitted: BTreeSet<PrincipalId>,
    /// The admins whose newer denials the others have waived.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub waived: BTreeSet<PrincipalId>,
    /// The admins after the last block in the backup and later ones, with their names. Not in the JSON, which nodes of different
    /// versions compare.
    #[serde(skip)]
    pub admins: BTreeMap<PrincipalId, String>,
    /// The time of that block. Denials signed since then may be missing. Not in the JSON, either.
    #[serde(skip)]
    pub since: WallTime,
    /// True if the document waits for every admin, and not only for more than half. Not in the JSON, either.
    #[serde(skip)]
    pub waits_for_all: bool,
}

impl Restored {
    pub(super) fn of(graph: &Graph, authority: &Authority<'_>) -> Option<Self> {
        let restores = authority.blocks().restores();
        let block = restores.last()?.block;
        let (mut confirmations, mut waived) = (Vec::new(), BTreeSet::new());
        for index in graph.frame().iter().filter(|index| authority.is_effective(**index)) {
            let statement = &graph.entries()[*index].statement;
            match statement.body() {
                Some(Body::Resubmitted(of)) if *of == block => confirmations.push((*index, statement.author())),
                Some(Body::WaiveDenials(DenialWaiver { block: of, admin })) if *of == block => {
                    waived.insert(*admin);
                }
                _ => {}
            }
        }
        let names = names(graph, authority);
        let name = |admin: &PrincipalId| names.get(admin).cloned().unwrap_or_else(|| admin.to_string());
        let mut admins = later_admins(graph, authority, &confirmations);
        admins.extend(restores.admins().iter().map(|admin| (*admin, name(admin))));
        let resubmitted = confirmations.into_iter().map(|(_, admin)| admin).collect();
        let since = graph.get(&block).map_or(WallTime(0), |block| block.time());
        Some(Self { block, resubmitted, waived, admins, since, waits_for_all: restores.may_lack_denials() })
    }

    /// Returns the stop of all tenants' releases while operators are missing.
    pub(super) fn stop(&self) -> Option<Halt> {
        let missing: Vec<&str> = self.unconfirmed().map(|(_, name)| name.as_str()).collect();
        let reason = || {
            format!(
                "the mesh was restored from a backup, and may lack a newer halt; its operators first have to run `keymesh \
                 backup resubmit`; missing: {}",
                missing.join(", ")
            )
        };
        (!missing.is_empty()).then(|| Halt {
            statement: self.block,
            reason: reason(),
            by: BTreeSet::new(),
            since: self.since,
            until: None,
            witnesses: BTreeSet::new(),
        })
    }

    /// Returns the admins whose newer denials may be missing, with their names: those who have neither signed them again
    /// nor been waived. A removal does not end this, because the machines that the admin revoked would get keys again.
    pub fn unconfirmed(&self) -> impl Iterator<Item = (&PrincipalId, &String)> {
        self.admins.iter().filter(|(admin, _)| !self.resubmitted.contains(*admin) && !self.waived.contains(*admin))
    }
}

impl TenantState {
    /// Returns the names of the admins for whom the releases of a restored tenant wait.
    pub fn awaited_denials(&self) -> Vec<String> {
        let Some(restored) = &self.restored else { return Vec::new() };
        if restored.waits_for_all {
            return restored.unconfirmed().map(|(_, name)| name.clone()).collect();
        }
        let missing = self.admins.iter().filter(|(admin, _)| !restored.resubmitted.contains(admin));
        let missing: Vec<String> = missing.map(|(_, admin)| admin.person.name.clone()).collect();
        if 2 * missing.len() < self.admins.len() { Vec::new() } else { missing }
    }
}

/// Returns the persons that admins proposed as admins after the last block in the backup, and before their own first confirmation.
fn later_admins(
    graph: &Graph,
    authority: &Authority<'_>,
    confirmations: &[(Index, PrincipalId)],
) -> BTreeMap<PrincipalId, String> {
    let (blocks, mut later) = (authority.blocks(), BTreeMap::new());
    let Some(block) = blocks.restores().returned_to() else { return later };
    for index in graph.frame().iter().copied() {
        let statement = &graph.entries()[index].statement;
        let Some(Body::AddAdmin(person)) = statement.body() else { continue };
        let mut own = confirmations.iter().filter(|(_, admin)| *admin == statement.author()).peekable();
        let is_before = own.peek().is_some() && own.all(|(confirmation, _)| graph.precedes(index, *confirmation));
        if is_before && blocks.since(index) > block && authority.is_valid(index) {
            let name = later.entry(person.principal).or_insert_with(|| person.name.clone());
            *name = person.name.clone().min(std::mem::take(name));
        }
    }
    later
}

/// Returns the names of everyone who was ever an admin.
fn names(graph: &Graph, authority: &Authority<'_>) -> BTreeMap<PrincipalId, String> {
    let added = graph.frame().iter().filter_map(|index: &Index| match graph.entries()[*index].statement.body() {
        Some(Body::AddAdmin(person)) if authority.is_effective(*index) => Some(person),
        _ => None,
    });
    added.chain(authority.founders()).map(|person| (person.principal, person.name.clone())).collect()
}
