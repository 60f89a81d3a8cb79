//! What people see in the web console. As at every other door, the rights of the caller in the tenant decide.
//!
//! `peers` queries the other nodes of the tenant, and `releases` and `waiting` combine their answers.

mod peers;
mod releases;
mod waiting;

use std::ops::Bound;
use std::sync::Arc;

use keymesh_advisor::access::{Access, Machines, holders, purpose};
use keymesh_advisor::fleets::Obstacle;
use keymesh_advisor::names::Names;
use keymesh_advisor::outlook::ApprovalLogs;
use keymesh_advisor::proposal::Details;
use keymesh_advisor::proposal::GatheredDetails;
use keymesh_entries::visible_part::VisiblePart;
use keymesh_mesh::release::Attestation;
use keymesh_mesh::state::tenant::Fleet;
use keymesh_mesh::state::{DocumentState, TenantState};
use keymesh_mesh::view::{TenantView, View};
use keymesh_wire::api::ConsoleLink;
use keymesh_wire::body::InstanceFacts;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{KeyId, PrincipalId, StatementId, TenantId};
use keymesh_wire::time::WallTime;
use tokio::sync::oneshot;

pub use self::peers::Missing;
pub use self::releases::Line;
pub(crate) use self::releases::{ReleaseCount, Releases};
pub(crate) use self::waiting::AllWaiting;
use super::{Caller, Reader};
use crate::clock;
use crate::node::Node;
use crate::node::console::{LINK_LIFETIME, Visitor};
use crate::node::document_query::DocumentQuery;
use keymesh_advisor::former_nodes::MissingLog;
use keymesh_entries::changes::Change;

/// Maximum number of entries on a page.
pub const PAGE: usize = 100;
/// Maximum number of machines for which a page evaluates the policies.
pub(crate) const MAX_EVALUATED: usize = 20_000;
/// Maximum number of tenants that are examined for a page.
const MAX_EXAMINED_TENANTS: usize = 10_000;

/// Returns the principal and tenant with whose rights a visitor reads.
pub(crate) fn caller_of(visitor: &Visitor) -> Caller {
    Caller { principal: visitor.principal, tenant: visitor.tenant, quote: Attestation::default() }
}

/// A tenant as a visitor sees it.
pub(crate) struct VisibleTenant(VisiblePart);

impl VisibleTenant {
    /// Returns the visible part. Only a whole tenant contains machines and revocations.
    pub fn state(&self) -> &TenantState {
        self.0.tenant()
    }

    /// Returns `None` if machines can enrol in a fleet. The reasons can name other teams' fleets, so a part of a tenant has none.
    pub(crate) fn obstacles_of(&self, fleet: &Fleet) -> Option<Vec<Obstacle>> {
        let (VisiblePart::Whole(whole) | VisiblePart::Part { whole, .. }) = &self.0;
        let all = Some(Obstacle::of_fleet(whole.tenant(), fleet)).filter(|all| !all.is_empty())?;
        Some(if self.whole().is_some() { all } else { Vec::new() })
    }

    /// Returns the tenant if the visitor may see all of it.
    pub fn whole(&self) -> Option<&Arc<TenantView>> {
        match &self.0 {
            VisiblePart::Whole(view) => Some(view),
            VisiblePart::Part { .. } => None,
        }
    }
}

/// Tenants in which a principal sees something.
#[derive(Debug, Default)]
pub(crate) struct TenantPage {
    /// Ids and names.
    pub tenants: Vec<(TenantId, String)>,
    /// The value of `after` for the next page.
    pub next: Option<TenantId>,
}

/// Machines that would get a key now.
#[derive(Debug, Default)]
pub(crate) struct Openers {
    pub machines: Vec<Opener>,
    /// The number of machines for which the policies were evaluated.
    pub examined: usize,
    /// The number of machines whose access depends on how often they used an approval.
    pub uncertain: usize,
    /// True if there are more than [`MAX_EVALUATED`] machines.
    pub has_more: bool,
}

/// A machine that would get a key now.
#[derive(Debug, Clone)]
pub(crate) struct Opener {
    pub facts: InstanceFacts,
    /// For what it gets the key, such as `volumes and services`.
    pub purpose: String,
}

impl Node {
    /// Returns a link with which the caller signs in to the console.
    ///
    /// # Errors
    /// [`Code::SessionRequired`], [`WireError::refused`]; for callers who see something also [`Code::NotFound`] if the
    /// node serves no console, and [`Code::Throttled`].
    pub(crate) fn open_console(&self, caller: Option<&Caller>) -> Result<ConsoleLink, WireError> {
        let no_session = || WireError::new(Code::SessionRequired, "open a session for the tenant on this connection");
        let caller = caller.ok_or_else(no_session)?;
        self.visible_tenant(caller)?;
        let missing = "this node serves no web console; set `listen` in the section [console] of its node.toml, or \
                       name another node with --node";
        let console = self.console.get().ok_or_else(|| WireError::new(Code::NotFound, missing))?;
        let visitor = Visitor { principal: caller.principal, tenant: caller.tenant, account: None };
        let secret = console.invite(visitor, clock::now().boot)?;
        Ok(ConsoleLink { url: console.link(&secret), valid: LINK_LIFETIME, certificate: console.fingerprint() })
    }

    /// Returns the caller's tenant as the caller may see it.
    ///
    /// # Errors
    /// [`WireError::refused`]; for authorised callers also [`Code::NotServedHere`].
    pub(crate) fn visible_tenant(&self, caller: &Caller) -> Result<VisibleTenant, WireError> {
        self.visible_part(Some(caller), caller.tenant.into()).map(VisibleTenant)
    }

    /// Returns the tenants in which a principal sees something, ordered by id.
    ///
    /// # Errors
    /// [`Code::Unavailable`].
    pub(crate) async fn tenants_of(
        &self,
        principal: PrincipalId,
        after: Option<TenantId>,
    ) -> Result<TenantPage, WireError> {
        let view = self.view();
        self.search(move || tenants_of(&view, principal, after)).await
    }

    /// Runs `read` on a separate thread, with the part of the tenant that the caller may see. It contains all keys, but
    /// those of other keyrings must be left out.
    ///
    /// # Errors
    /// As [`Node::visible_tenant`], and [`Code::Unavailable`].
    pub(crate) async fn read_keys<T: Send + 'static>(
        &self,
        caller: &Caller,
        read: impl FnOnce(&TenantState) -> T + Send + 'static,
    ) -> Result<T, WireError> {
        let seen = self.visible_tenant(caller)?;
        self.search(move || read(seen.state())).await
    }

    /// Like [`Node::read_keys`], for the machines and revocations that the caller may see. `read` must use nothing else.
    ///
    /// # Errors
    /// As [`Node::read_keys`].
    pub(crate) async fn read_machines<T: Send + 'static>(
        &self,
        caller: &Caller,
        read: impl FnOnce(&TenantState) -> T + Send + 'static,
    ) -> Result<T, WireError> {
        let VisibleTenant(seen) = self.visible_tenant(caller)?;
        self.search(move || read(&seen.with_machines())).await
    }

    /// Returns the latest changes of a tenant, for callers who may see all of it.
    ///
    /// # Errors
    /// [`WireError::refused`], [`Code::Unavailable`].
    pub(crate) async fn latest_changes(&self, caller: &Caller) -> Result<Vec<Change>, WireError> {
        let ((to, changes), names) = (oneshot::channel(), self.names_for(caller)?);
        self.ask_document(caller.tenant.into(), DocumentQuery::Changes(names, to), changes).await
    }

    /// Returns what these proposals would change, for callers who may see the whole tenant.
    ///
    /// # Errors
    /// As [`Node::latest_changes`].
    pub async fn proposals(
        &self,
        caller: &Caller,
        ids: Vec<StatementId>,
    ) -> Result<Vec<(Change, GatheredDetails)>, WireError> {
        let ((to, proposals), names) = (oneshot::channel(), self.names_for(caller)?);
        self.ask_document(caller.tenant.into(), DocumentQuery::Proposals(ids, names, to), proposals).await
    }

    /// Like [`Node::proposals`], with all details.
    pub(crate) async fn assessed_proposals(
        &self,
        caller: &Caller,
        ids: Vec<StatementId>,
    ) -> Result<Vec<(Change, Details)>, WireError> {
        let mut assessed = Vec::new();
        // One at a time, so that the work ends soon after a visitor has left the page.
        for (change, details) in self.proposals(caller, ids).await? {
            assessed
                .push((change, super::in_turn(&self.entries.assessment, || details.finish_at(clock::wall())).await?));
        }
        Ok(assessed)
    }

    /// Returns the former nodes that could release keys in a period.
    ///
    /// # Errors
    /// [`WireError::refused`], [`Code::Unavailable`].
    pub(crate) async fn former_logs(
        &self,
        caller: &Caller,
        period: (WallTime, Option<WallTime>),
    ) -> Result<Vec<MissingLog>, WireError> {
        self.visible_tenant(caller)?;
        let (to, former) = oneshot::channel();
        let query = DocumentQuery::FormerNodes(self.names_of_nodes(), period, to);
        self.ask_document(caller.tenant.into(), query, former).await
    }

    /// Returns the names of nodes and people, for callers who may see the whole tenant.
    fn names_for(&self, caller: &Caller) -> Result<Names, WireError> {
        let tenant = self.visible_tenant(caller)?.whole().cloned().ok_or_else(WireError::refused)?;
        Ok(self.names_of_nodes().with_tenant(tenant.tenant()))
    }

    fn names_of_nodes(&self) -> Names {
        let names = match self.mesh_state.load().as_deref() {
            Some(DocumentState::Mesh(mesh)) => Names::of_mesh(mesh),
            Some(DocumentState::Tenant(_)) | None => Names::default(),
        };
        self.node_names.load().iter().fold(names, |names, (id, name)| names.with(*id, name.clone()))
    }

    /// Returns the machines that would get a key now, and for what each gets it.
    ///
    /// # Errors
    /// [`WireError::refused`]; for authorised callers also [`Code::NotFound`] and [`Code::Unavailable`].
    pub(crate) async fn openers_of(
        &self,
        caller: &Caller,
        key: KeyId,
        wants: impl Fn(&InstanceFacts) -> bool + Send + 'static,
    ) -> Result<Openers, WireError> {
        let tenant = self.visible_tenant(caller)?.whole().cloned().ok_or_else(WireError::refused)?;
        if !tenant.tenant().keys.contains_key(&key) {
            return Err(WireError::new(Code::NotFound, format!("the tenant has no key {key}")));
        }
        let now = clock::wall();
        self.search(move || openers_of(&tenant, key, wants, now)).await
    }
}

fn tenants_of(view: &View, principal: PrincipalId, after: Option<TenantId>) -> TenantPage {
    let range: (Bound<TenantId>, Bound<TenantId>) = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    let (mut page, mut last) = (TenantPage::default(), None);
    for (examined, (tenant, held)) in view.tenants.range(range).enumerate() {
        if page.tenants.len() == PAGE || examined == MAX_EXAMINED_TENANTS {
            page.next = last;
            break;
        }
        last = Some(*tenant);
        let caller = Caller { principal, tenant: *tenant, quote: Attestation::default() };
        let sees = |reader: Reader<'_>| {
            reader.ensure_document().is_ok() || reader.state().visible_to(&reader.principal).is_some()
        };
        if Reader::new(view, Some(&caller), *tenant).is_ok_and(sees) {
            page.tenants.push((*tenant, held.tenant().name.clone()));
        }
    }
    page
}

fn openers_of(tenant: &Arc<TenantView>, key: KeyId, wants: impl Fn(&InstanceFacts) -> bool, now: WallTime) -> Openers {
    let all =
        Machines::with_renewals(tenant, tenant.tenant().keys.get(&key).into_iter().flat_map(|key| holders(key)), now);
    let all = all.with_heirs(key).unwrap_or(all);
    // How often nodes used approvals is in all of their logs, and this node has only its own.
    let (logs, mut found) = (ApprovalLogs::default(), Openers::default());
    let machines =
        all.view.agents.iter().filter_map(|(agent, bound)| Some((agent, &bound.values().next()?.claim.facts)));
    for (agent, facts) in machines.filter(|(_, facts)| wants(facts)) {
        if found.examined == MAX_EVALUATED {
            found.has_more = true;
            break;
        }
        found.examined += 1;
        let Access { outlook, clients, must_renew, must_inherit, .. } = all.access(*agent, key, &logs);
        let is_uncertain = outlook.refused.is_some() && !outlook.unknown.is_empty();
        found.uncertain += usize::from(is_uncertain);
        if is_uncertain {
            found
                .machines
                .push(Opener { facts: facts.clone(), purpose: "with its approval, unless that is used up".to_owned() });
        } else if outlook.refused.is_none() {
            let is_for_volumes = outlook.without_receipt.is_some() || outlook.is_for_one_request;
            let own = if is_for_volumes { "volumes" } else { "volumes and services" };
            let heir = if must_inherit { ", as an heir" } else { "" };
            let purpose = purpose(&format!("{own}{heir}"), &clients, must_renew);
            found.machines.push(Opener { facts: facts.clone(), purpose });
        }
    }
    found
}
