//! The fleets of a tenant: launchers that have a rule instead of a key.
//!
//! A later definition replaces those that its author had seen. While concurrent ones differ, no machine enrols or renews (I4).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use keymesh_wire::body::{Body, FleetCloud, NewFleet, Subject};
use keymesh_wire::ids::StatementId;
use keymesh_wire::reason::Reason;
use keymesh_wire::time::Millis;
use serde::{Deserialize, Serialize};

use super::{Denial, TenantState};
use crate::state::graph::{Graph, Index};

/// The fleets by name, including revoked ones.
pub type Fleets = OrdMap<String, Fleet>;

/// A fleet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fleet {
    /// The statement that defined it; of concurrent ones, that with the lowest id.
    pub statement: StatementId,
    pub definition: NewFleet,
    /// Concurrent definitions that differ from it.
    pub conflicts: Vec<NewFleet>,
    /// The issuers that any of its definitions has named. Members prove their instances with their tokens.
    #[serde(skip)]
    pub issuers: BTreeSet<String>,
}

impl TenantState {
    /// Returns the definition by which machines enrol in a fleet and renew, or the reason why none does.
    pub fn open_fleet(&self, name: &str) -> Result<&NewFleet, Reason> {
        let fleet = self.fleets.get(name).ok_or(Reason::NoFleet)?;
        if self.denial_of_fleet(name).is_some() {
            return Err(Reason::FleetRevoked);
        }
        let is_clear = fleet.conflicts.is_empty() && self.rival_of(&fleet.definition).is_none();
        is_clear.then_some(&fleet.definition).ok_or(Reason::FleetConflict)
    }

    /// Returns another fleet in the same Azure subscription that is not revoked. Every machine there could choose between them.
    pub fn rival_of(&self, fleet: &NewFleet) -> Option<&NewFleet> {
        let is_rival = |other: &&NewFleet| {
            (&fleet.cloud, &other.cloud) == (&FleetCloud::Azure, &FleetCloud::Azure)
                && other.account == fleet.account
                && other.name != fleet.name
                && self.denial_of_fleet(&other.name).is_none()
        };
        self.fleets.values().flat_map(|other| other.conflicts.iter().chain([&other.definition])).find(is_rival)
    }

    /// Returns a revocation of a fleet, whether effective or not.
    pub fn denial_of_fleet(&self, name: &str) -> Option<Arc<Denial>> {
        self.denial(&self.denials_of(&Subject::Fleet(name.to_owned())).min()?)
    }

    /// Folds the rules of inheritance. Of concurrent ones, the most cautious counts (I4).
    pub(super) fn fold_inheritance(&mut self, graph: &Graph, valid: &[Index]) {
        let mut named: BTreeMap<&str, Vec<(Index, Option<Millis>)>> = BTreeMap::new();
        for index in valid {
            if let Some(Body::SetInheritance(rule)) = graph.entries()[*index].statement.body() {
                named.entry(&rule.fleet).or_default().push((*index, rule.after));
            }
        }
        let rules = named.into_iter().filter_map(|(fleet, all)| {
            let newest = graph.newest(all, |(index, _)| *index).into_iter().map(|(_, after)| after);
            Some((fleet.to_owned(), newest.collect::<Option<Vec<Millis>>>()?.into_iter().max()?))
        });
        self.inheritance = rules.collect();
    }

    pub(super) fn fold_fleets(&mut self, graph: &Graph, valid: &[Index]) {
        let mut named: BTreeMap<&str, Vec<(Index, &NewFleet)>> = BTreeMap::new();
        for index in valid {
            if let Some(Body::SetFleet(new)) = graph.entries()[*index].statement.body() {
                named.entry(&new.name).or_default().push((*index, new));
            }
        }
        let fleets = named.into_iter().filter_map(|(name, all)| {
            let issuers = all.iter().filter_map(|(_, new)| Some(new.cloud.rule()?.issuer.clone())).collect();
            let newest = graph.newest(all, |(index, _)| *index).into_iter();
            let mut newest: BTreeMap<StatementId, NewFleet> =
                newest.map(|(index, new)| (graph.entries()[index].statement.id(), new.clone())).collect();
            let (statement, definition) = newest.pop_first()?;
            let conflicts = newest.into_values().filter(|other| *other != definition).collect();
            Some((name.to_owned(), Fleet { statement, definition, conflicts, issuers }))
        });
        self.fleets = fleets.collect();
    }
}
