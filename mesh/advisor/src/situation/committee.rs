//! A committee with the known facts about its members.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::agreement;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, CommitteeSpec, Placement};
use keymesh_wire::ids::NodeId;
use keymesh_wire::quorum::Quorum;
use serde::{Deserialize, Serialize};

use super::{Hindrance, Operation, Surroundings};
use crate::names::Names;
use crate::partial_state::PartialState;
use crate::words;

/// The zone and provider of displaced custodians, which a tenant's state lacks. No provider can have this name.
pub const UNKNOWN_PLACE: &str = "(unknown)";

/// The custodians of a root that have to act together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committee {
    /// Members in the order of their shares.
    pub members: Vec<Member>,
    /// The number of members that have to act.
    pub threshold: usize,
    /// The number of members that may be faulty.
    pub faults: usize,
    /// True if it has agreed on two different epochs, so that it does nothing.
    pub is_frozen: bool,
}

/// A node with its location.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub node: NodeId,
    pub name: String,
    pub zone: String,
    pub provider: String,
    /// True if the hardware belongs to the tenant itself.
    pub own: bool,
    pub is_lessee: bool,
    /// True if admins declared it lost, even if it has another hindrance.
    pub is_lost: bool,
    /// True if it was seen running although it is declared lost. It has no vote, but still gives its parts of keys.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_returned: bool,
    /// The reason why it does not contribute.
    pub hindrance: Option<Hindrance>,
}

/// The number of further custodians of a committee that can fail before something stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Margins {
    /// Failures before releases stop.
    pub releases: usize,
    /// Failures before new instances cannot enrol.
    pub enrolment: usize,
    /// Failures before the root cannot be changed, so that no lost custodian can be replaced.
    pub changes: usize,
    /// Lost disks that destroy the root and every key under it.
    #[serde(rename = "disks_that_end_the_root")]
    pub end: usize,
}

impl Member {
    /// Describes a node that works. Without a placement, its location is unknown.
    pub fn new(node: NodeId, name: String, placed: Option<&Placement>) -> Self {
        let place = |of: fn(&Placement) -> &String| placed.map_or(UNKNOWN_PLACE, |placed| of(placed)).to_owned();
        Self {
            node,
            name,
            zone: place(|placed| &placed.zone),
            provider: place(|placed| &placed.provider),
            own: placed.is_some_and(|placed| placed.own),
            is_lessee: placed.is_some_and(|placed| placed.lessee),
            is_lost: false,
            has_returned: false,
            hindrance: None,
        }
    }

    pub(super) fn of_tenant(node: &NodeId, tenant: &TenantState, around: &Surroundings) -> Self {
        let (hindrance, is_lost) = (around.of_node(tenant, node), tenant.lost.contains(node));
        Self { hindrance, is_lost, ..Self::new(*node, around.name(node), tenant.nodes.get(node)) }
    }

    /// Returns true if it has the tenant's data and serves machines. A fence stops only its work as a custodian.
    pub fn serves(&self) -> bool {
        self.hindrance.is_none_or(|hindrance| hindrance == Hindrance::Fenced)
    }

    /// Returns true if starting or repairing it would not let it contribute.
    pub fn is_out(&self) -> bool {
        self.hindrance.is_some_and(Hindrance::is_lasting)
    }

    /// Returns true if two machines used its identity.
    pub fn is_cloned(&self) -> bool {
        self.hindrance == Some(Hindrance::Cloned)
    }

    /// Returns true if it is no longer a node of both the tenant and the mesh.
    pub fn has_left(&self) -> bool {
        matches!(self.hindrance, Some(Hindrance::Gone | Hindrance::Displaced | Hindrance::Removed))
    }

    /// Returns true if the provider can read what the custodian stores.
    pub fn is_exposed_to(&self, provider: &str) -> bool {
        !self.own && self.provider == provider
    }

    /// Gives it another hindrance, unless it has a lasting one.
    pub(super) fn hinder(&mut self, hindrance: Hindrance) {
        self.has_returned = false;
        self.hindrance = match (self.hindrance, hindrance) {
            (Some(Hindrance::Displaced), Hindrance::Silent) | (Some(Hindrance::Silent), Hindrance::Displaced) => {
                Some(Hindrance::Gone)
            }
            (present, _) if self.is_out() => present,
            _ => Some(hindrance),
        };
    }

    pub(super) fn declare_lost(&mut self) {
        self.is_lost = true;
        self.hinder(Hindrance::Lost);
    }

    /// Returns true if it votes on changes. A displaced custodian does that as long as it runs, but no margin relies on it.
    pub fn votes(&self) -> bool {
        !self.is_lost && matches!(self.hindrance, None | Some(Hindrance::Displaced))
    }
}

impl Committee {
    /// Describes a committee whose members all run. Only a whole state shows which of them are cloned or lost.
    pub fn in_tenant(spec: &CommitteeSpec, tenant: &PartialState, names: &Names) -> Self {
        let tenant = tenant.assume_loaded();
        let around = Surroundings::all_running(&spec.members, names);
        Self::of(spec, |node| Member {
            hindrance: around.of_custodian(tenant, node),
            ..Member::of_tenant(node, tenant, &around)
        })
    }

    pub fn of(spec: &CommitteeSpec, member: impl Fn(&NodeId) -> Member) -> Self {
        let (threshold, faults) = (spec.threshold.into(), spec.faults.into());
        Self { members: spec.members.iter().map(member).collect(), threshold, faults, is_frozen: false }
    }

    /// Adds the last locations of displaced members, because their providers may still have their disks.
    #[must_use]
    pub fn with_former_locations(mut self, document: &Document) -> Self {
        for member in self.members.iter_mut().filter(|member| member.provider == UNKNOWN_PLACE) {
            if let Some(last) = last_placement(document, &member.node) {
                (member.zone, member.provider, member.own) = (last.zone.clone(), last.provider.clone(), last.own);
            }
        }
        self
    }

    /// Returns the committee after these members have failed.
    #[must_use]
    pub fn without(&self, has_failed: impl Fn(&Member) -> bool) -> Self {
        let mut after = self.clone();
        after.members.iter_mut().filter(|one| has_failed(one)).for_each(|one| one.hinder(Hindrance::Silent));
        after
    }

    /// Returns how many of its members are enough for each purpose.
    pub fn quorum(&self) -> Quorum {
        Quorum { members: self.members.len(), threshold: self.threshold, faults: self.faults }
    }

    /// Returns the number of members that an operation needs.
    pub fn needs(&self, operation: Operation) -> usize {
        let usual = operation.needs(self.quorum());
        let is_vote = matches!(operation, Operation::RightsChange | Operation::ShareChange);
        // After a declared loss, all remaining members may agree instead.
        if is_vote { self.rules().rest().map_or(usual, |rest| usual.min(rest.len())) } else { usual }
    }

    /// Returns true if enough members can agree on a new committee, and deal its shares.
    pub fn can_reshare(&self) -> bool {
        self.spare(Operation::BlindRelease).is_some() && self.rules().agrees(&self.nodes(Member::votes))
    }

    /// Returns the committee after admins have declared these members lost.
    #[must_use]
    pub fn declaring(&self, lost: &BTreeSet<NodeId>) -> Self {
        let mut after = self.clone();
        after.members.iter_mut().filter(|member| lost.contains(&member.node)).for_each(Member::declare_lost);
        after
    }

    /// Returns the ids of the members that `is_meant` accepts.
    pub fn nodes(&self, is_meant: impl Fn(&Member) -> bool) -> BTreeSet<NodeId> {
        self.members.iter().filter(|member| is_meant(member)).map(|member| member.node).collect()
    }

    /// Returns its members' rules for counting votes.
    fn rules(&self) -> agreement::Committee<NodeId> {
        let all = self.members.iter().map(|member| member.node).collect();
        agreement::Committee::new(all, self.faults, self.threshold, &self.nodes(|member| member.is_lost))
    }

    /// Counts the members that can contribute now.
    pub fn able(&self) -> usize {
        self.members.iter().filter(|member| !self.is_frozen && member.hindrance.is_none()).count()
    }

    /// Like [`Committee::able`], with the lost members that have returned, if the operation needs only their parts of keys.
    pub fn able_for(&self, operation: Operation) -> usize {
        let is_useful = |member: &&Member| member.has_returned && !self.is_frozen && operation.needs_only_parts();
        self.able() + self.members.iter().filter(is_useful).count()
    }

    /// Returns the number of members that can fail while an operation works, or `None` if it does not work now.
    pub fn spare(&self, operation: Operation) -> Option<usize> {
        self.able().checked_sub(self.needs(operation))
    }

    pub fn margins(&self) -> Margins {
        let spare = |operation| self.spare(operation).unwrap_or_default();
        let out = self.members.iter().filter(|member| member.is_out()).count();
        Margins {
            releases: spare(Operation::BlindRelease),
            enrolment: spare(Operation::Enrolment),
            changes: spare(Operation::ShareChange),
            end: self.quorum().to_lose().saturating_sub(out),
        }
    }

    /// Groups the shares by a property of their holders, for example by provider.
    pub fn shares_by(&self, of: impl Fn(&Member) -> &str) -> BTreeMap<String, Vec<String>> {
        let mut shares: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for member in &self.members {
            shares.entry(of(member).to_owned()).or_default().push(member.name.clone());
        }
        shares
    }

    /// Returns the names of the members whose shares a provider can read.
    pub fn exposed_to(&self, provider: &str) -> Vec<String> {
        let exposed = self.members.iter().filter(|member| member.is_exposed_to(provider));
        exposed.map(|member| member.name.clone()).collect()
    }

    /// Returns its members' names, in the order of their shares.
    pub fn names(&self) -> Vec<String> {
        self.members.iter().map(|member| member.name.clone()).collect()
    }

    /// Describes its members by the owners of their hardware: `the 5 of aws`, `5 at aws, azure and gcp`.
    pub fn whose(&self) -> String {
        words::whose(self.members.iter().map(|member| member.provider.as_str()))
    }

    /// Describes what opens it: `3 of the 5 of aws`, `3 of 5 at aws, azure and gcp`.
    pub fn phrase(&self) -> String {
        format!("{} of {}", self.threshold, self.whose())
    }
}

/// Returns the last placement that a node had in a tenant, even if it was displaced since.
pub fn last_placement<'d>(document: &'d Document, node: &NodeId) -> Option<&'d Placement> {
    let (graph, authority) = (document.graph(), document.authority());
    let effective = graph.frame().iter().filter(|index| authority.is_effective(**index));
    let mut placements = effective.flat_map(|index| match graph.entries()[*index].statement.body() {
        Some(Body::TenantGenesis(genesis)) => genesis.nodes.as_slice(),
        Some(Body::PlaceNode(placement)) => std::slice::from_ref(placement),
        _ => &[],
    });
    placements.rfind(|placement| placement.node == *node)
}
