//! What must be true for a statement in addition to its author's right, mostly about roots and their custodians.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_wire::body::{Body, CommitteeSpec, Placement, Reshare};
use keymesh_wire::ids::{NodeId, PrincipalId, RootId, StatementId};
use keymesh_wire::kinds::Condition;
use keymesh_wire::statement::CheckedStatement;

use super::{Authority, Rule, Viewpoint};
use crate::state::graph::Index;
use crate::state::layout::{is_enough_at, lone_provider, restricted_providers};

impl Authority<'_> {
    pub(super) fn is_met(&self, condition: Condition<'_>, author: &PrincipalId, at: Viewpoint<'_>) -> bool {
        let has_committee = |root: RootId, committee: u8| self.committees(root, committee, at).next().is_some();
        let is_root = |root: RootId| has_committee(root, 0);
        let is_proposed = |root: RootId| {
            let is_valid = |index: &Index| self.valid[*index] && self.sees(at, *index);
            let proposal = self.graph.index(&root.into()).filter(is_valid);
            let body = proposal.and_then(|proposal| self.graph.entries()[proposal].statement.body());
            is_root(root) || self.has(Rule::DECISIONS_NAME_PROPOSED_ROOTS) && matches!(body, Some(Body::ProposeRoot(_)))
        };
        match condition {
            Condition::Always => true,
            // Only admins can be suspended. Otherwise, one admin could void what nodes signed.
            Condition::OtherAdmin(who) => who != *author && self.is_any_admin(&who, at),
            Condition::OwnMachine(new) => new.owner.as_ref().is_none_or(|owner| {
                self.is_admin(author, at) || self.launches_as(author, &owner.launcher, new.keyring, at)
            }),
            Condition::Members(nodes) => nodes.iter().all(|node| self.is_member(node, at)),
            Condition::Root(root) => is_root(root),
            Condition::ProposedRoot(root) => is_proposed(root),
            Condition::Committee(of) => has_committee(of.root, of.committee),
            Condition::Holders(set) => self.has_holders(&set, None, at),
            Condition::HolderDeal(deal) => self.has_holders(&deal.set, Some(deal.sharing.root), at),
            Condition::NewRoot(spec) => {
                let placed = self.placed(at);
                spec.committees.iter().flat_map(|c| &c.members).all(|member| placed.contains_key(member))
                    && lone_provider(spec, &placed, &self.accepted_providers(at)).is_none()
            }
            Condition::NewCustodians(change) => {
                let placed = self.placed(at);
                has_committee(change.sharing.root, change.sharing.committee)
                    && change.spec.members.iter().all(|member| placed.contains_key(member))
                    && self.is_sound(change, &placed, at)
                    && change
                        .recovery
                        .as_ref()
                        .is_none_or(|recovery| self.has_holders(&recovery.set, Some(change.sharing.root), at))
            }
            Condition::Replacement(new) => is_root(new.root) && is_proposed(new.by),
            Condition::ReplacedRoot(root) => self.is_replaced(&root, at),
            Condition::OneAdminRenames => {
                !self.has(Rule::RENAMES_NEED_ENDORSEMENTS)
                    || self.endorsements_at(at) <= 1
                    || self.admins(at).nth(1).is_none()
            }
            Condition::Linked => matches!(at, Viewpoint::Before(index) if self.is_linked(index)),
            Condition::WithoutRights(who) => {
                self.has(Rule::ALL_DEACTIVATIONS_CAN_BE_UNDONE)
                    || !self.is_any_admin(&who, at) && !self.has_any_right(&who, at)
            }
        }
    }

    /// Returns the providers that may open the tenant's roots alone.
    pub(in crate::state) fn accepted_providers(&self, at: Viewpoint<'_>) -> BTreeSet<String> {
        let accepted = self.index.accept_provider.iter().filter(|(index, _)| self.effective(*index, at));
        accepted.map(|(_, provider)| provider.clone()).collect()
    }

    /// Returns true if `node` is placed, and is a member of a committee that was proposed for a root or a reshare.
    pub(super) fn is_custodian(&self, node: &NodeId, at: Viewpoint<'_>) -> bool {
        let proposals = self.index.custodians.get(node).filter(|_| self.is_placed(node, at));
        proposals.is_some_and(|proposals| self.in_effect(proposals, at).next().is_some())
    }

    /// Returns the committees whose members may have shares of one of a root's committees: the first one, and those of
    /// all valid proposals to reshare it. Returns none if the root is not in effect.
    pub(super) fn committees<'a>(
        &'a self,
        root: RootId,
        committee: u8,
        at: Viewpoint<'a>,
    ) -> impl Iterator<Item = &'a CommitteeSpec> {
        let proposal = self.graph.index(&root.into()).filter(|proposal| self.effective(*proposal, at));
        let first = match proposal.and_then(|proposal| self.graph.entries()[proposal].statement.body()) {
            Some(Body::ProposeRoot(spec)) => spec.committees.get(usize::from(committee)),
            _ => None,
        };
        let reshares = self.index.reshares.iter().filter(move |index| self.valid[**index] && self.sees(at, **index));
        let later = reshares.filter_map(move |index| match self.graph.entries()[*index].statement.body() {
            Some(Body::ReshareRoot(change)) if (change.sharing.root, change.sharing.committee) == (root, committee) => {
                Some(&change.spec)
            }
            _ => None,
        });
        first.map(|first| std::iter::once(first).chain(later)).into_iter().flatten()
    }

    /// Returns true if the admins named this set of recovery holders, for `root` if it is given.
    fn has_holders(&self, set: &StatementId, root: Option<RootId>, at: Viewpoint<'_>) -> bool {
        let Some(index) = self.graph.index(set).filter(|index| self.effective(*index, at)) else { return false };
        match self.graph.entries()[index].statement.body() {
            Some(Body::NameHolders(named)) => root.is_none_or(|root| named.root == root),
            _ => false,
        }
    }

    /// Returns true if only accepted providers could open the root alone after a reshare (I1). For the committees that do
    /// not change, all sets of members count that they ever had, because old shares may still exist.
    fn is_sound(&self, change: &Reshare, placed: &BTreeMap<NodeId, Placement>, at: Viewpoint<'_>) -> bool {
        let providers = restricted_providers(placed, &self.accepted_providers(at));
        let root = self.graph.get(&change.sharing.root.into()).and_then(CheckedStatement::body);
        let Some(Body::ProposeRoot(spec)) = root else { return false };
        !providers.into_iter().any(|provider| {
            (0u8..).zip(&spec.committees).all(|(place, _)| {
                if place == change.sharing.committee {
                    return is_enough_at(provider, &change.spec, placed);
                }
                self.committees(change.sharing.root, place, at).any(|spec| is_enough_at(provider, spec, placed))
            })
        })
    }
}
