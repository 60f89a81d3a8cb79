//! Which delegated roles are in effect, and who answers for their holders.
//!
//! A delegated role is in effect as long as its delegator has the role itself, and the role `delegator`. Earlier delegated
//! roles count for this, but not later ones. Otherwise, two delegators could keep each other's roles alive. A question about
//! one role evaluates only the roles on which it depends.

use std::collections::BTreeMap;
use std::iter::Peekable;

use keymesh_wire::body::{Role, Scope};
use keymesh_wire::ids::{PrincipalId, StatementId};

use super::role_assignment::{RoleAssignment, What};
use super::roles::including;
use super::{Authority, Rule, Viewpoint};
use crate::mutant::{self, Mutant};
use crate::state::graph::Index;

/// Standing roles, of which a delegated role needs one in effect, or none.
type Candidates<'a> = Peekable<Box<dyn Iterator<Item = &'a RoleAssignment> + 'a>>;

/// A delegated role that is being evaluated.
struct Open<'a> {
    given: &'a RoleAssignment,
    /// What is left to check. The flag is true if one of the candidates must be in effect, and false if none may.
    conditions: Vec<(bool, Candidates<'a>)>,
}

/// Evaluates standing roles at one viewpoint, each of them once.
pub(super) struct Delegations<'a> {
    authority: &'a Authority<'a>,
    at: Viewpoint<'a>,
    known: BTreeMap<(Index, Role), bool>,
}

impl<'a> Delegations<'a> {
    pub(super) fn at(authority: &'a Authority<'a>, at: Viewpoint<'a>) -> Self {
        Self { authority, at, known: BTreeMap::new() }
    }

    /// Returns true if a standing role is in effect. This needs no recursion, because chains can have any length.
    pub(super) fn is_in_effect(&mut self, given: &'a RoleAssignment) -> bool {
        if let Some(known) = self.known(given) {
            return known;
        }
        let (mut waiting, mut open) = (Vec::new(), self.open(given));
        loop {
            match self.decide(&mut open) {
                Ok(is_in_effect) => {
                    self.known.insert((open.given.index, open.given.role), is_in_effect);
                    let Some(next) = waiting.pop() else { return is_in_effect };
                    open = next;
                }
                Err(earlier) => waiting.push(std::mem::replace(&mut open, self.open(earlier))),
            }
        }
    }

    fn known(&self, given: &RoleAssignment) -> Option<bool> {
        let known = self.known.get(&(given.index, given.role)).copied();
        known.or_else(|| (!self.authority.is_delegated(given.index)).then_some(true))
    }

    /// Returns whether a role is in effect, or an earlier one that must be evaluated first.
    fn decide(&self, open: &mut Open<'a>) -> Result<bool, &'a RoleAssignment> {
        while let Some((is_needed, candidates)) = open.conditions.last_mut() {
            while let Some(other) = candidates.peek().copied()
                && !self.known(other).ok_or(other)?
            {
                candidates.next();
            }
            if candidates.peek().is_some() != *is_needed {
                return Ok(false);
            }
            open.conditions.pop();
        }
        Ok(true)
    }

    fn open(&self, given: &'a RoleAssignment) -> Open<'a> {
        let Self { authority, at, .. } = *self;
        let condition = |is_needed, all: Box<dyn Iterator<Item = &'a RoleAssignment> + 'a>| (is_needed, all.peekable());
        let needs = |role: Role| {
            let standing = authority.needed_by(given, role).flat_map(move |what| authority.standing(what, at));
            condition(true, Box::new(standing.filter(move |other| authority.may_depend_on(given, other))))
        };
        let mut conditions = vec![needs(given.role), needs(Role::Delegator)];
        // Policies may trust the name of a launcher.
        if given.role == Role::Launcher && authority.has(Rule::LAUNCHER_NAMES_ARE_UNIQUE) {
            let is_rival = move |other: &&RoleAssignment| {
                other.who != given.who
                    && (authority.order(other) < authority.order(given) || !authority.is_delegated(other.index))
                    && authority.is_standing(other, at)
            };
            let namesakes = authority.index.launchers_named(given.name(authority.graph).unwrap_or_default());
            conditions.insert(0, condition(false, Box::new(namesakes.filter(is_rival))));
        }
        Open { given, conditions }
    }
}

impl Authority<'_> {
    /// Returns the roles in effect: first those from admins, then delegated ones, each after those that it depends on.
    pub(crate) fn roles_given(&self) -> Vec<&RoleAssignment> {
        let standing = self.index.roles.iter().filter(|given| self.is_standing(given, Viewpoint::End));
        let (mut delegated, mut in_effect): (Vec<&RoleAssignment>, Vec<&RoleAssignment>) =
            standing.partition(|given| self.is_delegated(given.index));
        delegated.sort_by_cached_key(|given| self.order(given));
        let mut delegations = Delegations::at(self, Viewpoint::End);
        in_effect.extend(delegated.into_iter().filter(|given| delegations.is_in_effect(given)));
        in_effect
    }

    /// Returns for each of [`Authority::roles_given`] its sponsor: the first person in the chain of delegations.
    pub(in crate::state) fn sponsors(&self, in_effect: &[&RoleAssignment]) -> Vec<PrincipalId> {
        let mut earlier: BTreeMap<What, Vec<usize>> = BTreeMap::new();
        let mut sponsors: Vec<PrincipalId> = Vec::with_capacity(in_effect.len());
        for (place, given) in in_effect.iter().enumerate() {
            let first_of = |what: What| {
                let mut places = earlier.get(&what).filter(|_| what.0 != given.who)?.iter().copied();
                places.find(|place| self.may_depend_on(given, in_effect[*place]))
            };
            let is_delegated = self.is_delegated(given.index) && !mutant::is(Mutant::SponsorCountedTwice);
            let source = is_delegated.then(|| self.needed_by(given, given.role).filter_map(first_of).min()).flatten();
            sponsors.push(source.map_or(given.who, |source| sponsors[source]));
            earlier.entry(given.what()).or_default().push(place);
        }
        sponsors
    }

    /// Returns everyone who only ever had delegated roles, each with the person at the start of its first chain of
    /// delegations. Roles that have ended count, too.
    pub(crate) fn first_sponsors(&self) -> BTreeMap<PrincipalId, PrincipalId> {
        let given = self.index.roles.iter().filter(|given| self.is_effective(given.index));
        let (mut delegated, direct): (Vec<&RoleAssignment>, Vec<&RoleAssignment>) =
            given.partition(|given| self.is_delegated(given.index));
        delegated.sort_by_cached_key(|given| self.order(given));
        let chosen = direct.iter().map(|given| given.who).chain(self.index.possible_admins.iter().copied());
        let nodes = self.placed.iter().map(|placement| placement.node).chain(self.placements().into_keys());
        let mut sponsors: BTreeMap<PrincipalId, PrincipalId> = chosen.chain(nodes).map(|who| (who, who)).collect();
        for given in delegated {
            let giver = self.graph.entries()[given.index].statement.author();
            let sponsor = sponsors.get(&giver).copied().unwrap_or(giver);
            sponsors.entry(given.who).or_insert(sponsor);
        }
        sponsors.retain(|who, sponsor| who != sponsor);
        sponsors
    }

    /// Returns the names that launchers have or had, each with the first principal that had it.
    pub(crate) fn first_launchers(&self) -> impl Iterator<Item = (&str, PrincipalId)> {
        self.index.launchers.keys().filter_map(|name| {
            let given = self.index.launchers_named(name).filter(|given| self.is_effective(given.index));
            Some((name.as_str(), given.min_by_key(|given| self.order(given))?.who))
        })
    }

    /// Returns true if a delegator granted the role, and not an admin.
    pub(super) fn is_delegated(&self, index: Index) -> bool {
        self.graph.entries()[index].statement.body().is_some_and(|body| self.is_up_to_its_author(index, body))
    }

    /// Returns the roles with which the delegator of a role may act as `role` in its scope.
    fn needed_by(&self, given: &RoleAssignment, role: Role) -> impl Iterator<Item = What> + use<> {
        let giver = self.graph.entries()[given.index].statement.author();
        let scopes: Vec<Scope> = self.scopes(given.scope, Viewpoint::Before(given.index)).unwrap_or_default();
        scopes.into_iter().flat_map(move |scope| including(role).map(move |role| (giver, role, scope)))
    }

    fn may_depend_on(&self, given: &RoleAssignment, other: &RoleAssignment) -> bool {
        self.sees(Viewpoint::Before(given.index), other.index) || !self.is_delegated(other.index)
    }

    /// Returns the place of a delegated role in an order in which it is later than those that it depends on.
    fn order(&self, given: &RoleAssignment) -> (u32, u64, StatementId, Role) {
        let entry = &self.graph.entries()[given.index];
        (self.blocks.since(given.index), entry.height(), entry.statement.id(), given.role)
    }
}
