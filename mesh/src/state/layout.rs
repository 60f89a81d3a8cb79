//! Checks that no provider could open a root alone, the layout half of I1.
//!
//! Nodes ignore the proposal of a root if one provider has the threshold of members in every committee. With several
//! committees, it is enough that one of them is below its threshold there, because all are needed. Shares on the tenant's
//! own hardware ([`Placement::own`]) are no provider's. The check uses facts that the tenant signed; they do not include
//! who shares a building or an employer.
//!
//! The only exception is a provider that the admins accepted by name ([`keymesh_wire::body::Body::AcceptProvider`]).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use keymesh_wire::body::{CommitteeSpec, Placement, RootSpec};
use keymesh_wire::ids::NodeId;

/// A provider that would have the threshold of members in every committee.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoneProvider {
    pub provider: String,
    /// For each committee in order, the number of shares that the provider would hold, and the threshold.
    pub held: Vec<(usize, usize)>,
}

/// Returns the first provider, by name, that could open a root with these committees alone and is not `accepted`.
pub fn lone_provider(
    spec: &RootSpec,
    placed: &BTreeMap<NodeId, Placement>,
    accepted: &BTreeSet<String>,
) -> Option<LoneProvider> {
    restricted_providers(placed, accepted).into_iter().find_map(|provider| {
        let held: Vec<(usize, usize)> = spec
            .committees
            .iter()
            .map(|committee| (shares_at(provider, committee, placed), committee.quorum().to_open()))
            .collect();
        let alone = held.iter().all(|(held, threshold)| held >= threshold);
        alone.then(|| LoneProvider { provider: provider.to_owned(), held })
    })
}

/// Returns all providers that could open a root with these committees alone, also accepted ones.
pub fn providers_that_open_alone<'p>(
    committees: &[&CommitteeSpec],
    placed: &'p BTreeMap<NodeId, Placement>,
) -> Vec<&'p str> {
    let opens = |provider: &&str| {
        !committees.is_empty() && committees.iter().all(|committee| is_enough_at(provider, committee, placed))
    };
    restricted_providers(placed, &BTreeSet::new()).into_iter().filter(opens).collect()
}

/// Returns the providers that must not be able to open a root alone.
pub(crate) fn restricted_providers<'p>(
    placed: &'p BTreeMap<NodeId, Placement>,
    accepted: &BTreeSet<String>,
) -> BTreeSet<&'p str> {
    let providers = placed.values().map(|placement| placement.provider.as_str());
    providers.filter(|provider| !accepted.contains(*provider)).collect()
}

/// Returns true if a provider has the threshold of members in a committee.
pub(crate) fn is_enough_at(provider: &str, committee: &CommitteeSpec, placed: &BTreeMap<NodeId, Placement>) -> bool {
    shares_at(provider, committee, placed) >= committee.quorum().to_open()
}

/// Returns the number of shares of a committee that a provider has on its hardware.
fn shares_at(provider: &str, committee: &CommitteeSpec, placed: &BTreeMap<NodeId, Placement>) -> usize {
    let there = |member: &&NodeId| placed.get(member).is_some_and(|at| at.provider == provider && !at.own);
    committee.members.iter().filter(there).count()
}

impl fmt::Display for LoneProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "provider {} would hold ", self.provider)?;
        for (place, (held, threshold)) in self.held.iter().enumerate() {
            let and = if place == 0 { "" } else { " and " };
            write!(f, "{and}{held} shares where {threshold} are enough for committee {}", place + 1)?;
        }
        f.write_str(": it could open the root alone")
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;
    use keymesh_wire::body::CommitteeSpec;

    use super::*;

    /// Checks a layout of a tenant that accepted no provider.
    fn lone_provider(spec: &RootSpec, placed: &BTreeMap<NodeId, Placement>) -> Option<LoneProvider> {
        super::lone_provider(spec, placed, &BTreeSet::new())
    }

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    fn placed(providers: &[&str]) -> BTreeMap<NodeId, Placement> {
        let place = |(number, provider): (u8, &&str)| {
            let zone = format!("{provider}/a");
            let placement = Placement {
                node: node(number),
                sealing: [0; 32],
                zone,
                provider: (*provider).to_owned(),
                lessee: true,
                own: false,
            };
            (node(number), placement)
        };
        (0..).zip(providers).map(place).collect()
    }

    fn spec(committees: &[(&[u8], u8)]) -> RootSpec {
        let committee = |(members, threshold): &(&[u8], u8)| CommitteeSpec {
            members: members.iter().map(|number| node(*number)).collect(),
            threshold: *threshold,
            faults: 0,
        };
        RootSpec::from(committees.iter().map(committee).collect::<Vec<_>>())
    }

    #[test]
    fn a_provider_is_reported_with_its_shares_of_every_committee() {
        let placed = placed(&["a", "a", "a", "b", "b", "b"]);
        let alone = lone_provider(&spec(&[(&[0, 1, 2, 3], 3), (&[0, 1, 4], 2)]), &placed).expect("a has both");
        assert_eq!((alone.provider.as_str(), alone.held.as_slice()), ("a", [(3, 3), (2, 2)].as_slice()));
        assert_snapshot!("lone-provider", alone);
    }

    #[test]
    fn one_committee_below_its_threshold_is_enough() {
        let placed = placed(&["a", "a", "a", "b", "b", "b"]);
        assert_eq!(lone_provider(&spec(&[(&[0, 1, 2], 2), (&[3, 4, 5], 2)]), &placed), None);
        assert_eq!(lone_provider(&spec(&[(&[0, 1, 2], 2), (&[2, 3, 4], 2)]), &placed), None);
        assert!(lone_provider(&spec(&[(&[0, 1, 2], 2)]), &placed).is_some());
    }

    #[test]
    fn the_acceptance_of_one_provider_does_not_hide_another() {
        let placed = placed(&["a", "a", "b", "b"]);
        let lone = |accepted: &[&str]| {
            let accepted = accepted.iter().map(|name| (*name).to_owned()).collect();
            super::lone_provider(&spec(&[(&[0, 1, 2, 3], 2)]), &placed, &accepted).map(|lone| lone.provider)
        };
        assert_eq!([lone(&["a"]), lone(&["b"]), lone(&["a", "b"])], [Some("b".into()), Some("a".into()), None]);
    }

    #[test]
    fn shares_on_the_tenants_own_hardware_are_no_providers() {
        let mut placed = placed(&["dc", "dc", "dc", "aws"]);
        let all = spec(&[(&[0, 1, 2], 2)]);
        assert_eq!(lone_provider(&all, &placed).expect("dc has three").held, [(3, 2)]);
        placed.get_mut(&node(0)).expect("placed").own = true;
        assert_eq!(lone_provider(&all, &placed).expect("dc still has two").held, [(2, 2)]);
        placed.get_mut(&node(1)).expect("placed").own = true;
        assert_eq!(lone_provider(&all, &placed), None);
    }
}
