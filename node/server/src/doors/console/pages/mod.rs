//! The pages: a file for each. A page gets its data from [`crate::ops`], with the rights of its visitor.

mod clients;
mod fleets;
mod keys;
mod machines;
mod nodes;
mod overview;
mod pending;
mod releases;
mod rights;
mod tenants;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use keymesh_mesh::state::TenantState;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{NodeId, PrincipalId};
use keymesh_wire::printable::list_words;
use keymesh_wire::time::WallTime;
use maud::html;

use super::command::ShellCommand;
use super::csv::Csv;
use super::fields::Fields;
use super::layout::{self, Frame, Page};
use super::list::Rows;
use super::{Shared, limit};
use crate::clock;
use crate::node::Node;
use crate::node::console::Visitor;
use crate::node::console::queries::Silence;
use crate::ops::Caller;
use crate::ops::console::{Missing, VisibleTenant, caller_of};

/// The answer to a visitor's request.
pub(super) enum Reply {
    Page(Page),
    File(Csv),
}

impl Reply {
    /// Returns a list as a file if the visitor asked for that, and otherwise the page that shows it.
    fn of<const N: usize>(rows: &Rows<N>, page: impl FnOnce(&Rows<N>) -> Page) -> Self {
        rows.download().map_or_else(|| Self::Page(page(rows)), Self::File)
    }
}

/// A visitor's request for a page.
pub(super) struct Visit {
    shared: Arc<Shared>,
    node: Arc<Node>,
    visitor: Visitor,
    fields: Fields,
    tenant: VisibleTenant,
    /// The names of the mesh's present and removed nodes.
    members: Arc<BTreeMap<NodeId, String>>,
    now: WallTime,
}

impl Visit {
    /// Checks what the visitor may see now, because roles can end during a session.
    ///
    /// # Errors
    /// [`WireError::refused`], [`Code::NotServedHere`].
    pub(super) fn new(shared: Arc<Shared>, visitor: Visitor, fields: Fields) -> Result<Self, WireError> {
        let node = shared.node.clone();
        let (tenant, members) = (node.visible_tenant(&caller_of(&visitor))?, node.node_names.load_full());
        Ok(Self { shared, node, visitor, fields, tenant, members, now: clock::wall() })
    }

    fn caller(&self) -> Caller {
        caller_of(&self.visitor)
    }

    /// Returns an error if the visitor has asked for too many pages or files that take long.
    fn limit_costly(&self) -> Result<(), WireError> {
        limit(&self.shared.costly_pages, (self.visitor.principal, self.visitor.account.clone()))
    }

    /// Returns the visible part of the tenant.
    fn state(&self) -> &TenantState {
        self.tenant.state()
    }

    /// Returns a command about this tenant.
    fn command(&self, words: &'static str) -> ShellCommand {
        ShellCommand::new(words).option("tenant", &self.state().name)
    }

    /// Returns the name of a person, node or agent.
    fn person(&self, id: &PrincipalId) -> String {
        person(self.state(), &self.members, id)
    }

    /// Returns sentences that say whose answers are missing, and why. Each starts with `what`.
    fn missing(&self, what: &str, missing: &Missing) -> Vec<String> {
        describe_missing(what, missing.iter().map(|(node, why)| (self.person(node), *why)))
    }

    /// Renders a page for the visitor.
    pub(super) fn render(&self, page: &Page) -> String {
        let person = self.visitor.account.clone().unwrap_or_else(|| self.person(&self.visitor.principal));
        let node = self.person(&self.node.me);
        layout::page(page, &Frame { tenant: &self.state().name, person: &person, node: &node })
    }
}

/// Returns the page at a path.
///
/// # Errors
/// [`Code::NotFound`], and the errors of its data.
pub(super) async fn open(path: &str, visit: &Visit) -> Result<Reply, WireError> {
    if visit.fields.is_download() {
        visit.limit_costly()?;
    }
    match path {
        "/" => overview::open(visit).await,
        "/nodes" => nodes::open(visit).await,
        "/machines" => machines::open(visit).await,
        "/fleets" => fleets::open(visit).await,
        "/releases" => releases::open(visit).await,
        "/pending" => pending::open(visit).await,
        "/keys" => keys::open(visit).await,
        "/clients" => clients::open(visit).await,
        "/rights" => Ok(rights::open(visit)),
        "/tenants" => tenants::open(visit).await,
        _ => Err(WireError::new(Code::NotFound, "the console has no such page")),
    }
}

/// Returns a page that shows an error.
pub(super) fn problem(mut error: WireError) -> Page {
    if error.code == Code::Refused {
        // The visitor has signed in, so the general message would mislead.
        error.message = "your roles do not permit this; ask an admin of the tenant to make you an auditor".to_owned();
    }
    Page { problem: Some(error), ..Page::new("problem", "This page cannot be shown", Vec::new(), html! {}) }
}

fn describe_missing(what: &str, missing: impl Iterator<Item = (String, Silence)>) -> Vec<String> {
    let mut by_reason: BTreeMap<Silence, Vec<String>> = BTreeMap::new();
    missing.for_each(|(name, why)| by_reason.entry(why).or_default().push(name));
    let describe = |(why, mut names): (Silence, Vec<String>)| {
        let why = match why {
            Silence::Unconnected => "no connection",
            Silence::Late => "no answer in time; reload the page",
            Silence::Busy => "too busy, or unable to record the query; reload the page",
            Silence::Refused => "your role or this node is not known there",
        };
        names.sort();
        format!("{what} {} are missing ({why}).", list_words(&names))
    };
    by_reason.into_iter().map(describe).collect()
}

/// Returns the name of a person, node or agent in a tenant, or the start of the id if it has none.
pub(super) fn person(state: &TenantState, members: &BTreeMap<NodeId, String>, id: &PrincipalId) -> String {
    let admin = state.admins.get(id).map(|admin| admin.person.name.as_str());
    let node = || members.get(id).map(String::as_str);
    let role = || state.grants.iter().find(|grant| grant.principal == *id).map(|grant| grant.name.as_str());
    let known = admin.or_else(node).or_else(role).filter(|name| !name.is_empty());
    known.map_or_else(|| format!("who_{}…", id.short()), str::to_owned)
}
