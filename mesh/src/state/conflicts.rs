//! Finds grants and creations that conflict with statements of a document.
//!
//! The fold keeps both sides of a conflict: two objects share a name, and two policies both have to permit. That is necessary
//! after a partition, but parallel commands can simply be repeated. Statements that can take something away never count as
//! a conflict, and neither do those that are submitted with them (I4). The exception is a list of destructions, some of which
//! another admin has just proposed, because the repeated command endorses these.
//!
//! One dishonest node can therefore hold back such a list, but no single destruction. A policy counts as a grant only
//! if it appends permits, because any other may be a denial.

use cedar_policy::Effect;
use keymesh_wire::body::{Body, KeyState, NewKey, NewPolicy, Role};
use keymesh_wire::ids::{KeyId, PrincipalId};
use keymesh_wire::statement::CheckedStatement;

use super::graph::{Index, PivotalAncestors};
use super::tenant::Lookup;
use super::{Document, TenantState};
use crate::policy::Policy;

impl Document {
    /// Describes the change with which one of these new statements conflicts, as in `created a key named web-1`.
    pub fn conflict(&self, statements: &[&CheckedStatement]) -> Option<String> {
        // A block closes a change that conflicts with another one.
        let tenant = self.tenant().filter(|_| !statements.iter().any(|statement| statement.is_step()))?;
        let submitted = self.with_pasts(statements);
        let new: Vec<_> = submitted.map(|(statement, past)| New { document: self, tenant, statement, past }).collect();
        // An author without the right learns nothing about names.
        let is_entitled = |new: &New<'_>| self.authority().would_be_valid(new.statement, &new.past);
        let repeats = |one: &New<'_>| (new.len() > 1 && one.has_twin()).then(|| "proposed the same".to_owned());
        let conflict =
            new.iter().find_map(|one| one.conflict().or_else(|| repeats(one)).filter(|_| is_entitled(one)))?;
        (new.iter().all(New::only_gives) || new.iter().all(New::is_destruction)).then_some(conflict)
    }
}

/// A statement that is not in the document yet.
struct New<'a> {
    document: &'a Document,
    tenant: &'a TenantState,
    statement: &'a CheckedStatement,
    past: PivotalAncestors,
}

impl New<'_> {
    fn conflict(&self) -> Option<String> {
        let tenant = self.tenant;
        let created =
            |is_taken: bool, what: &str, name: &str| is_taken.then(|| format!("created a {what} named {name}"));
        match self.statement.body()? {
            Body::CreateNamespace(new) => {
                let mut siblings = tenant.namespaces.values().filter(|other| other.parent == new.parent);
                created(siblings.any(|other| other.names.contains(&new.name)), "namespace", &new.name)
            }
            Body::CreateKeyring(new) => {
                created(tenant.find_keyring(new.namespace, &new.name) != Lookup::None, "keyring", &new.name)
            }
            Body::CreateKey(new) => created(self.has_namesake(new), "key", &new.name),
            Body::SetPolicy(new) => self
                .has_rival(|other| matches!(other, Body::SetPolicy(other) if other.scope == new.scope))
                .then(|| "changed this policy".to_owned()),
            body @ Body::AddClient(new) => {
                created(self.has_rival(|other| is_same_client(body, other)), "client", &new.name)
            }
            body @ Body::SetFleet(new) => {
                created(self.has_rival(|other| is_same_fleet(body, other)), "fleet", &new.name)
            }
            body => {
                let (who, name) = launcher(body)?;
                let is_namesake = |other: &Body| launcher(other).is_some_and(|other| other.0 != who && other.1 == name);
                created(self.has_rival(is_namesake), "launcher", name)
            }
        }
    }

    /// Returns true if a live key has the name. Gateways settle this themselves, by the rules of their protocols.
    fn has_namesake(&self, new: &NewKey) -> bool {
        let is_live = |id: &KeyId| self.tenant.keys.get(id).is_some_and(|key| key.state != KeyState::Destroyed);
        !self.tenant.is_gateway_of(&new.keyring, &self.statement.author())
            && match self.tenant.find_key(new.keyring, &new.name) {
                Lookup::None => false,
                Lookup::One(id) => is_live(&id),
                Lookup::Ambiguous(ids) => ids.iter().any(is_live),
            }
    }

    /// Returns true if the author has not seen one of the selected proposals, which is in effect or pending. An equal one of
    /// another admin is no rival, because their signatures add up.
    fn has_rival(&self, is_selected: impl Fn(&Body) -> bool) -> bool {
        let graph = self.document.graph();
        self.proposals(is_selected).any(|(index, other)| {
            let adds_up = other.body() == self.statement.body() && other.author() != self.statement.author();
            let is_pending = || self.tenant.pending.iter().any(|pending| pending.statement == other.id());
            // New statements do not build on those that were set aside.
            !(graph.is_in(index, &self.past) || graph.is_aside(index) || adds_up)
                && (self.document.is_in_effect(&other.id()) || is_pending())
        })
    }

    /// Returns true if the author has not seen an equal proposal of another admin, whose signature would not count for this one.
    /// That happens if two admins run a command with several proposals at once, because each builds on the previous one.
    fn has_twin(&self) -> bool {
        let graph = self.document.graph();
        let of_others = self.tenant.pending.iter().filter(|pending| pending.author != self.statement.author());
        of_others.filter_map(|pending| graph.index(&pending.statement)).any(|index| {
            graph.entries()[index].statement.body() == self.statement.body()
                && !(graph.is_in(index, &self.past) || graph.is_aside(index))
                && *graph.past(index) != self.past
        })
    }

    /// Returns true if the statement proposes or endorses the destruction of a key.
    fn is_destruction(&self) -> bool {
        let body = match self.statement.body() {
            Some(Body::Endorse(proposal)) => self.document.graph().get(proposal).and_then(CheckedStatement::body),
            other => other,
        };
        matches!(body, Some(Body::SetKeyState(change)) if change.state == KeyState::Destroyed)
    }

    fn proposals(&self, is_selected: impl Fn(&Body) -> bool) -> impl Iterator<Item = (Index, &CheckedStatement)> {
        let graph = self.document.graph();
        let all = graph.frame().iter().map(|index| (*index, &graph.entries()[*index].statement));
        all.filter(move |(_, statement)| statement.body().is_some_and(&is_selected))
    }

    /// Returns the newest of the selected decisions that the author has seen.
    fn replaced(&self, is_selected: impl Fn(&Body) -> bool) -> impl Iterator<Item = &Body> {
        let (graph, authority) = (self.document.graph(), self.document.authority());
        let seen = self.proposals(is_selected).filter(|(index, _)| {
            graph.is_in(*index, &self.past) && (authority.is_effective(*index) || authority.is_agreed(*index))
        });
        graph.newest(seen, |(index, _)| *index).into_iter().filter_map(|(_, statement)| statement.body())
    }

    /// Returns true if the statement certainly takes nothing away.
    fn only_gives(&self) -> bool {
        match self.statement.body() {
            Some(Body::SetPolicy(new)) => self.only_adds_permits(new),
            // A registration ends the credentials of the previous one.
            Some(body @ Body::AddClient(_)) => self.replaced(|other| is_same_client(body, other)).next().is_none(),
            // A later definition can admit fewer machines.
            Some(body @ Body::SetFleet(_)) => self.replaced(|other| is_same_fleet(body, other)).next().is_none(),
            Some(
                Body::CreateNamespace(_)
                | Body::CreateKeyring(_)
                | Body::CreateKey(_)
                | Body::Grant(_)
                | Body::Delegate(_)
                | Body::AssignRoles(_)
                | Body::TrustEvidence(_),
            ) => true,
            _ => false,
        }
    }

    fn only_adds_permits(&self, new: &NewPolicy) -> bool {
        let replaced = self.replaced(|other| matches!(other, Body::SetPolicy(other) if other.scope == new.scope));
        let texts = replaced.filter_map(|body| if let Body::SetPolicy(old) = body { Some(&*old.text) } else { None });
        let mut texts: Vec<&str> = texts.collect();
        texts.dedup();
        let added = new.text.strip_prefix(texts.first().map_or("", |old| old.trim_end())).filter(|_| texts.len() <= 1);
        // An annotation can demand that agents close volumes.
        let is_plain = |rule: &cedar_policy::Policy| rule.effect() == Effect::Permit && rule.annotations().count() == 0;
        let added = added.and_then(|text| Policy::parse(text).ok());
        added.is_some_and(|added| added.rules() > 0 && added.policies().all(is_plain))
    }
}

fn is_same_client(one: &Body, other: &Body) -> bool {
    let (Body::AddClient(one), Body::AddClient(other)) = (one, other) else { return false };
    (one.keyring, &one.name) == (other.keyring, &other.name)
}

fn is_same_fleet(one: &Body, other: &Body) -> bool {
    matches!((one, other), (Body::SetFleet(one), Body::SetFleet(other)) if one.name == other.name)
}

/// Returns the principal that a statement makes a launcher, with its name.
fn launcher(body: &Body) -> Option<(PrincipalId, &str)> {
    match body {
        Body::Grant(new) if new.role == Role::Launcher => Some((new.principal, &new.name)),
        Body::Delegate(new) if new.roles.contains(&Role::Launcher) => Some((new.principal, &new.name)),
        Body::AssignRoles(new) if new.roles.contains(&Role::Launcher) => Some((new.principal, &new.name)),
        _ => None,
    }
}
