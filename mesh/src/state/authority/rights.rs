//! Who is an admin or a node, and who may sign which statement.

use std::collections::BTreeMap;

use keymesh_wire::body::{Body, EpochRef, Placement};
use keymesh_wire::ids::{KeyringId, NamespaceId, NodeId, PrincipalId, StatementId};
use keymesh_wire::kinds::{Denial, EndorsementRule, Signer};
use keymesh_wire::statement::CheckedStatement;

use super::series::History;
use super::{Authority, Rule, Viewpoint};
use crate::mutant::{self, Mutant};
use crate::state::graph::{Index, PivotalAncestors};

impl Authority<'_> {
    pub(super) fn admins<'a>(&'a self, at: Viewpoint<'a>) -> impl Iterator<Item = PrincipalId> {
        self.index.possible_admins.iter().copied().filter(move |who| self.is_any_admin(who, at))
    }

    /// Returns true if a principal is an admin, even a suspended one.
    pub(super) fn is_any_admin(&self, who: &PrincipalId, at: Viewpoint<'_>) -> bool {
        let is_founder = || self.founders.iter().any(|founder| founder.principal == *who);
        let Some(history) = self.index.admins.get(who) else { return is_founder() };
        if mutant::is(Mutant::RemovedAdminStays) {
            return is_founder() || self.in_effect(&history.given, at).next().is_some();
        }
        (is_founder() && !self.denied(None, &history.taken, at)) || self.undenied(history, at).next().is_some()
    }

    pub(super) fn is_admin(&self, who: &PrincipalId, at: Viewpoint<'_>) -> bool {
        self.is_any_admin(who, at) && !self.is_suspended(who, at)
    }

    /// Returns the number of admins that changes with the rule [`EndorsementRule::Endorsed`] need: the latest value or,
    /// of several concurrent ones, the highest.
    pub(super) fn endorsements_at(&self, at: Viewpoint<'_>) -> usize {
        let number = |index: Index| match self.graph.entries()[index].statement.body() {
            Some(Body::SetEndorsements(number)) => Some(usize::from(*number)),
            _ => None,
        };
        let latest = self.newest_in_effect(&self.index.endorsements, at);
        latest.into_iter().filter_map(number).max().unwrap_or(self.endorsements)
    }

    pub(super) fn is_suspended(&self, who: &PrincipalId, at: Viewpoint<'_>) -> bool {
        let Some(history) = self.index.suspensions.get(who) else { return false };
        let active = self.active_denials.against(&(*who, Denial::Suspension)).filter(|_| at == Viewpoint::End);
        let since_lift = self.unseen_by(self.in_effect(&history.given, at).next());
        self.index.suspended_by.get(who).into_iter().flatten().any(|(author, suspensions)| {
            let removal = self.index.admins.get(author).and_then(|author| self.in_effect(&author.taken, at).next());
            let since_removal = self.unseen_by(removal);
            let may_last =
                |place| (since_lift(place) & since_removal(place)) | active.map_or(0, |active| active.word(place));
            self.valid_among(suspensions, at, may_last).any(|suspension| !self.is_lifted(suspension, who, at))
        })
    }

    pub(super) fn is_lifted(&self, suspension: Index, who: &PrincipalId, at: Viewpoint<'_>) -> bool {
        if at == Viewpoint::End && self.active_denials.contains(self.graph, suspension) {
            return false;
        }
        let lifts = self.index.suspensions.get(who).into_iter().flat_map(|history| self.in_effect(&history.given, at));
        let author = self.index.admins.get(&self.graph.entries()[suspension].statement.author());
        let mut removals = author.into_iter().flat_map(|history| self.in_effect(&history.taken, at));
        lifts.take_while(|lift| *lift > suspension).any(|lift| self.graph.precedes(suspension, lift))
            || removals.any(|removal| !self.effective(removal, Viewpoint::Before(suspension)))
    }

    pub(super) fn placed(&self, at: Viewpoint<'_>) -> BTreeMap<NodeId, Placement> {
        let nodes = self.placed.iter().map(|placement| &placement.node).chain(self.index.placements.keys());
        nodes.filter_map(|node| Some((*node, self.placement(node, at)?.clone()))).collect()
    }

    /// Returns true if a node has a placement, without comparing concurrent ones.
    pub(super) fn is_placed(&self, node: &NodeId, at: Viewpoint<'_>) -> bool {
        let history = self.index.placements.get(node).filter(|_| !self.blocks.restores().has_replaced(node, at));
        history.is_some_and(|history| self.undenied(history, at).next().is_some()) || self.placement(node, at).is_some()
    }

    /// Returns true if the admins placed a node at some time, even if they displaced it since.
    pub(crate) fn was_placed(&self, node: &NodeId) -> bool {
        let given = |history: &History| self.in_effect(&history.given, Viewpoint::End).next().is_some();
        self.placed.iter().any(|placement| placement.node == *node)
            || self.index.placements.get(node).is_some_and(given)
    }

    /// Returns the placement of a node that is in effect.
    pub(super) fn placement(&self, node: &NodeId, at: Viewpoint<'_>) -> Option<&Placement> {
        if self.blocks.restores().has_replaced(node, at) {
            return None;
        }
        let first = || self.placed.iter().rfind(|placement| placement.node == *node);
        let Some(history) = self.index.placements.get(node) else { return first() };
        if self.in_effect(&history.given, at).next().is_none() {
            return first().filter(|_| !self.denied(None, &history.taken, at));
        }
        self.undenied(history, at).next()?;
        let latest = self.newest_in_effect(&history.given, at);
        let standing = latest.into_iter().filter(|index| !self.denied(Some(*index), &history.taken, at));
        // Of concurrent placements, the one with the highest statement id counts, so that all nodes agree.
        self.placement_in(standing.max_by_key(|index| self.graph.entries()[*index].statement.id())?)
    }

    pub(super) fn placement_in(&self, index: Index) -> Option<&Placement> {
        match self.graph.entries()[index].statement.body() {
            Some(Body::PlaceNode(placement)) => Some(placement),
            _ => None,
        }
    }

    /// Returns the statement that created a keyring, and its namespace. If an author used the same nonce several times,
    /// this is the valid statement that precedes the others or, of several concurrent ones, the one with the lowest id.
    /// Under [`Rule::FINAL_CREATIONS_STAY`], an earlier block comes before both.
    pub(super) fn keyring_at(&self, id: &KeyringId, at: Viewpoint<'_>) -> Option<(Index, NamespaceId)> {
        let made = self.index.keyrings.get(id)?;
        let valid = || made.iter().filter(|(index, _)| self.sees(at, *index) && self.valid[*index]);
        if made.len() == 1 {
            return valid().next().copied();
        }
        let block = |index: Index| self.seniority(index).map(|(block, _)| block);
        let oldest = valid().map(|(index, _)| block(*index)).min();
        let valid = || valid().filter(|(index, _)| Some(block(*index)) == oldest);
        let all = self.graph.pivotal_set(valid().map(|(index, _)| *index));
        let first = valid().filter(|(index, _)| !self.graph.builds_on_any(*index, &all));
        first.min_by_key(|(index, _)| self.graph.entries()[*index].statement.id()).copied()
    }

    /// Returns true if the author had the right to this statement according to its ancestors.
    pub(super) fn entitled(&self, statement: &CheckedStatement, body: &Body, at: Viewpoint<'_>) -> bool {
        let (author, rights) = (statement.author(), body.rights());
        (self.is_in_use(body) || self.is_founders_choice(statement, body))
            && self.may_sign(&author, rights.signer, at)
            && self.is_met(rights.condition, &author, at)
    }

    /// Returns true if a statement about a key that is not in the graph would be valid there, at least as a late one.
    pub(in crate::state) fn would_be_valid(&self, statement: &CheckedStatement, past: &PivotalAncestors) -> bool {
        let (Some(body), at) = (statement.signed_body(), Viewpoint::New(past, statement.time())) else { return false };
        (!self.is_voided(statement, at) && self.entitled(statement, body, at)) || self.is_late_work(statement, body, at)
    }

    fn may_sign(&self, who: &PrincipalId, signer: Signer<'_>, at: Viewpoint<'_>) -> bool {
        let index = if let Viewpoint::Before(index) = at { Some(index) } else { None };
        let has_share =
            |of: EpochRef| self.committees(of.root, of.committee, at).any(|committee| committee.members.contains(who));
        match signer {
            Signer::Founder => index == Some(0) && self.founders.iter().any(|founder| founder.principal == *who),
            Signer::Admin => self.is_admin(who, at),
            Signer::AnyAdmin => self.is_any_admin(who, at),
            Signer::Operator => !self.is_tenant() && self.is_admin(who, at),
            Signer::TenantAdmin => self.is_tenant() && self.is_admin(who, at),
            Signer::TenantAdminOr(role) => {
                self.is_tenant()
                    && self.has_place(role, at)
                    && (self.is_admin(who, at) || self.is_permitted_by(role, who, at))
            }
            Signer::Approver(keyring) => self.may_approve_in(who, &keyring, at),
            Signer::Endorser(proposal) => index.is_some_and(|index| self.may_endorse(who, &proposal, index)),
            Signer::Withdrawer(signature) => index.is_some_and(|index| self.may_withdraw(who, &signature, index)),
            Signer::Proposer => self.may_propose(who, at),
            Signer::Node => self.is_placed(who, at),
            Signer::Lessee => self.placement(who, at).is_some_and(|placement| placement.lessee),
            // A vote for a key stays as a late one if its author had a seat earlier.
            Signer::Enroller if self.has(Rule::ENROLLERS_VOTE) && !self.as_claimed => {
                self.blocks.enrollers().contains(who) && self.is_placed(who, at)
            }
            Signer::Enroller | Signer::Custodian => self.is_custodian(who, at),
            Signer::Voter if self.is_voter(who) => true,
            Signer::Voter if self.is_tenant() => self.is_placed(who, at),
            Signer::Voter => self.is_member(who, at),
            Signer::ShareHolder(of) => has_share(of),
            Signer::ShareHolderOrAdmin(of) => has_share(of) || self.is_admin(who, at),
        }
    }

    fn may_endorse(&self, who: &PrincipalId, proposal: &StatementId, index: Index) -> bool {
        let at = Viewpoint::Before(index);
        let Some(proposal) = self.graph.index(proposal) else { return false };
        let Some(body) = self.graph.entries()[proposal].statement.body() else { return false };
        let is_step = self.graph.entries()[proposal].statement.is_step();
        if body.endorsement_rule() == EndorsementRule::Single || is_step || !self.graph.precedes(proposal, index) {
            return false;
        }
        self.valid[proposal]
            && if body.is_open_to_suspended() { self.is_any_admin(who, at) } else { self.is_admin(who, at) }
    }

    /// Returns true if `who` may withdraw a proposal or an endorsement.
    fn may_withdraw(&self, who: &PrincipalId, signature: &StatementId, index: Index) -> bool {
        let Some(signature) = self.graph.index(signature) else { return false };
        let proposal = self.endorsed(signature).unwrap_or(signature);
        let proposed = Some(&self.graph.entries()[proposal].statement)
            .filter(|one| !one.is_step())
            .and_then(CheckedStatement::body);
        // Precedence is known only for proposals and endorsements.
        let is_gone = || self.has(Rule::DENIALS_END_ALL_RIGHTS) && !self.has_any_right(who, Viewpoint::Before(index));
        self.graph.entries()[signature].statement.author() == *who
            && !is_gone()
            && proposed.is_some_and(Body::can_be_withdrawn)
            && self.graph.precedes(signature, index)
    }
}
