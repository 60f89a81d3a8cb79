//! How many custodians a root's committees can lose, and what stops without them.

use std::collections::BTreeSet;

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::layout::providers_that_open_alone;
use keymesh_mesh::state::tenant::{EditionDelay, Root, RootCommittee};
use keymesh_wire::body::{CustodyClass, Scope};
use keymesh_wire::ids::{NodeId, RootId};
use keymesh_wire::printable::count;

use super::Surroundings;
use super::lost_roots::{is_given_up, is_lost};
use super::tenant::some_of;
use crate::root_options;

/// A committee of a root in use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitteeHealth {
    pub root: RootId,
    /// Its number in the root, from 1.
    pub number: usize,
    pub custodians: usize,
    /// The number of custodians that can contribute now.
    pub able: usize,
    /// The number of custodians that releases need.
    pub threshold: usize,
    /// The number of custodians that have to vote for a new machine.
    pub votes: usize,
    /// The number of custodians that have to agree on a change of rights.
    pub changes: usize,
}

impl CommitteeHealth {
    fn of(root: RootId, number: usize, committee: &RootCommittee, able: usize) -> Self {
        let quorum = committee.spec.quorum();
        Self {
            root,
            number,
            custodians: quorum.members,
            able,
            threshold: quorum.to_open(),
            votes: quorum.to_enrol(),
            changes: quorum.to_agree(),
        }
    }

    /// Returns how many custodians the committee can lose before it opens no more keys, or `None` if it opens none now.
    pub fn spare(&self) -> Option<usize> {
        self.able.checked_sub(self.threshold)
    }
}

/// Returns the committees of the roots in use, with the custodians that can contribute.
pub fn committees(state: &TenantState, around: &Surroundings) -> Vec<CommitteeHealth> {
    roots_in_use(state).flat_map(|root| health_of(state, root, around)).collect()
}

/// Returns the roots that releases of keys' newest versions depend on.
pub(super) fn roots_in_use(state: &TenantState) -> impl Iterator<Item = &Root> {
    state.kept_roots().filter(|root| !has_only_old_versions(state, root) && !is_given_up(state, &root.id))
}

/// Returns true if a root is retired, and the newest versions of all keys open without it.
fn has_only_old_versions(state: &TenantState, root: &Root) -> bool {
    root.retired && state.usage_of(&root.id).is_over(true)
}

fn health_of(state: &TenantState, root: &Root, around: &Surroundings) -> Vec<CommitteeHealth> {
    let health = |(number, committee): (usize, &RootCommittee)| {
        let is_able = |node: &&NodeId| around.of_custodian(state, (root.id, committee), node).is_none();
        CommitteeHealth::of(root.id, number, committee, committee.spec.members.iter().filter(is_able).count())
    };
    (1..).zip(&root.committees).map(health).collect()
}

/// Describes a committee of this root that has too few custodians to open it.
pub(super) fn shortfall(state: &TenantState, root: &Root, around: &Surroundings) -> Option<String> {
    let short = health_of(state, root, around).into_iter().find(|committee| committee.spare().is_none())?;
    Some(describe(state, root, around, (short.able, short.custodians, short.threshold)))
}

/// Too few custodians answer to open keys. A lost root counts only if no other one is left.
pub(super) fn too_few(state: &TenantState, around: &Surroundings) -> Option<String> {
    let (lost, left): (Vec<&Root>, Vec<&Root>) = roots_in_use(state).partition(|root| is_lost(state, &root.id));
    let roots = if left.is_empty() { lost } else { left };
    let (root, numbers) = roots.into_iter().find_map(|root| Some((root.id, shortfall(state, root, around)?)))?;
    Some(if roots_in_use(state).count() > 1 { format!("for root_{}…, {numbers}", root.short()) } else { numbers })
}

/// Too few custodians answer to open the older versions under a retired root.
pub(super) fn closed_old_versions(state: &TenantState, around: &Surroundings) -> Option<String> {
    let mut roots = state.kept_roots().filter(|root| has_only_old_versions(state, root) && !is_lost(state, &root.id));
    roots.find_map(|root| shortfall(state, root, around))
}

/// The keys of a hardware term are out of reach.
pub(super) fn no_hardware_term(state: &TenantState, around: &Surroundings) -> Option<String> {
    let mut terms = roots_in_use(state).flat_map(|root| &root.hardware);
    let can_use = |node: &NodeId| around.of_node(state, node).is_none() && !around.without_token.contains(node);
    let silent = terms.find(|served| !state.servers_of(served).iter().any(can_use))?;
    Some(format!("hardware term {}", silent.term.name))
}

/// A release got no lease or too few partials although enough custodians are connected.
pub(super) fn no_lease(state: &TenantState, around: &Surroundings) -> Option<String> {
    (around.without_lease.contains(&state.tenant) && too_few(state, around).is_none()).then(String::new)
}

/// The tenant has leased keys, and no node can release them.
pub(super) fn no_lessee(state: &TenantState, around: &Surroundings) -> Option<String> {
    missing_lessees(state, around).filter(|_| has_leased_keys(state))
}

pub(crate) fn has_leased_keys(state: &TenantState) -> bool {
    let mut leased = state.keyrings.iter().filter(|(_, keyring)| keyring.class != CustodyClass::Quorum);
    leased.any(|(id, _)| state.keys_in(&Scope::Keyring(*id)) > 0)
}

/// Names the nodes that may lease, if none of them can.
pub(super) fn missing_lessees(state: &TenantState, around: &Surroundings) -> Option<String> {
    let lessees = state.nodes.values().filter(|placed| placed.lessee);
    let hindered: Option<Vec<_>> =
        lessees.map(|placed| Some((around.of_lessee(state, &placed.node)?, placed.node))).collect();
    Some(around.name_hindered(hindered?.into_iter()).join("; "))
}

/// Too few custodians answer to agree on changes, although keys are released.
pub(super) fn stuck_changes(state: &TenantState, around: &Surroundings) -> Option<String> {
    roots_in_use(state).find_map(|root| {
        let mut committees = health_of(state, root, around).into_iter();
        let short = committees.find(|committee| committee.spare().is_some() && committee.able < committee.changes)?;
        Some(
            describe(state, root, around, (short.able, short.custodians, short.changes))
                + &selection(state, root, short.number - 1),
        )
    })
}

/// The loss of one more custodian stops releases, although the committee was planned to survive it.
pub(super) fn no_spare(state: &TenantState, around: &Surroundings) -> Option<String> {
    if too_few(state, around).is_some() {
        return None;
    }
    let of_root = |root: &Root| {
        root.committees.iter().enumerate().filter(|_| !is_lost(state, &root.id)).find_map(|(place, committee)| {
            let is_safe = |node: &&NodeId| {
                let has_share = committee.holders.contains(*node) && !around.without_share.contains(&(**node, root.id));
                has_share && around.of_custodian(state, (root.id, committee), node).is_none()
            };
            let (members, threshold) = (&committee.spec.members, committee.spec.quorum().to_open());
            let safe = members.iter().filter(is_safe).count();
            (members.len() > threshold && safe <= threshold).then(|| {
                describe(state, root, around, (safe, members.len(), threshold)) + &selection(state, root, place)
            })
        })
    };
    roots_in_use(state).find_map(of_root)
}

/// A provider has enough shares to open a root alone. Without the admins' acceptance, that happens only if they place a
/// custodian again with other facts.
pub(super) fn one_provider(state: &TenantState, _: &Surroundings) -> Option<String> {
    let of_root = |root: &Root| {
        let committees: Vec<_> = root.committees.iter().map(|committee| &committee.spec).collect();
        providers_that_open_alone(&committees, &state.nodes)
    };
    let providers: BTreeSet<&str> = state.live_roots().flat_map(of_root).collect();
    let describe = |provider: &str| match state.accepted_providers.contains(provider) {
        true => format!("{provider}, which the admins accepted"),
        false => format!("{provider}, which the admins did not accept"),
    };
    some_of(providers.into_iter().map(describe).collect())
}

/// Custodians have not taken over set secrets, or not created those of their own edition.
pub(super) fn missing_set_secrets(state: &TenantState, around: &Surroundings) -> Option<String> {
    let of_root = |root: &Root| {
        let mut awaited = state.custodians_without_used_secrets(root);
        match state.edition_delay(&root.id) {
            Some(EditionDelay::HolderCards) => return Some("the recovery holders need new cards".to_owned()),
            Some(EditionDelay::Custodians(more)) => awaited.extend(more),
            None => {}
        }
        (!awaited.is_empty()).then(|| format!("waiting for {}", around.name_all(&awaited)))
    };
    some_of(state.kept_roots().filter_map(of_root).collect())
}

/// Names the options that the reshare in a remedy needs for the committee with this index, if it needs any.
pub(super) fn selection(state: &TenantState, root: &Root, place: usize) -> String {
    let options = root_options::of(state, root, place);
    if options.is_empty() { options } else { format!(" (to reshare, add `{}`)", options.trim_start()) }
}

/// Describes how many custodians of a root can contribute, and names the others with their reasons.
fn describe(
    state: &TenantState,
    root: &Root,
    around: &Surroundings,
    (able, members, needed): (usize, usize, usize),
) -> String {
    let hindered = root.committees.iter().flat_map(|committee| {
        let members = committee.spec.members.iter();
        members.filter_map(move |node| Some((around.of_custodian(state, (root.id, committee), node)?, *node)))
    });
    let mut parts = vec![format!("{able} of {} can contribute, and {needed} are needed", count(members, "custodian"))];
    parts.extend(around.name_hindered(hindered));
    parts.join("; ")
}
