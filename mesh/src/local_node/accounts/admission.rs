//! Holds clients to the limits of tenants: their statements, and those that this node signs for machines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_wire::body::{Body, EnrolmentVote, KeyVote};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::header_copy::HeaderChange;
use keymesh_wire::ids::{BlobHash, DocumentId, PrincipalId, TenantId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::WallTime;

use super::limits::{Excess, Limit, LimitStatus, TenantLimits, Users, may_use_reserve, sum_of};
use super::totals::{OBJECT, Used, day_of, launcher, size_of_right, stand_in};
use super::{Usage, name};
use crate::cold_store::SMALL_CIPHERTEXT;
use crate::gossip::Inventory as _;
use crate::local_node::LocalNode;
use crate::local_node::fence::name_of;
use crate::state::Document;

/// The sums of a client's new statements.
#[derive(Debug, Default)]
pub(in crate::local_node) struct Request {
    all: Used,
    by_tenant: BTreeMap<DocumentId, Used>,
    by_account: BTreeMap<(DocumentId, PrincipalId), Used>,
    /// The part that needs a reserve, for each limit that the request uses.
    beyond: BTreeMap<(DocumentId, PrincipalId, Limit), Usage>,
}

/// A statement of a [`Request`].
struct Item {
    document: DocumentId,
    payer: PrincipalId,
    cost: Used,
    may_use_reserve: bool,
}

/// Returns what a statement adds, with a ciphertext of this size.
fn cost(statement: &CheckedStatement, ciphertext: usize) -> Used {
    let large = Usage { statements: 0, bytes: if ciphertext > SMALL_CIPHERTEXT { ciphertext } else { 0 } };
    let mut cost = Used::default();
    cost[Limit::Daily] = Usage { statements: 1, bytes: statement.bytes().len() + ciphertext };
    match statement.signed_body() {
        Some(
            Body::CreateKey(_)
            | Body::AddVersion(_)
            | Body::VoteEnrolment(_)
            | Body::VoteKey(_)
            | Body::Revoke(_)
            | Body::Approve(_)
            | Body::SetExpiry(_)
            | Body::CopyHeader(_),
        ) => cost[Limit::Objects] = OBJECT.plus(large),
        Some(body) if body.is_about_one_object() => cost[Limit::Objects] = large,
        Some(_) | None => cost[Limit::Rights] = size_of_right(statement).plus(large),
    }
    cost
}

impl LocalNode {
    /// Sets the limits for what tenants contain.
    pub(crate) fn set_limits(&mut self, limits: TenantLimits) {
        self.document_store.accounts.limits = limits;
    }

    /// Returns the limits that are nearly used up.
    pub(crate) fn limit_status(&self, now: WallTime) -> LimitStatus {
        let accounts = &self.document_store.accounts;
        let tenants =
            accounts.totals.iter().filter_map(|(id, totals)| Some((self.tenant_state(&(*id).into())?, totals)));
        accounts.limits.status(tenants, day_of(now))
    }

    /// Refuses a client's statements if they exceed a limit. Pass the result to [`LocalNode::use_reserve`] once they are stored.
    pub(in crate::local_node) fn check_limits(
        &mut self,
        statements: &[CheckedStatement],
        blobs: &BTreeMap<BlobHash, Arc<[u8]>>,
        now: WallTime,
    ) -> Result<Request, WireError> {
        let (mut request, mut counted) = (self.request(now), BTreeSet::new());
        for statement in statements {
            let (document, body) = (statement.document(), statement.signed_body());
            let graph = self.document_store.document(&document).map(Document::graph);
            if document == self.config.mesh.into() || graph.is_some_and(|graph| graph.contains(&statement.id())) {
                continue;
            }
            let purpose = match body {
                Some(Body::Endorse(target)) => {
                    let submitted = || statements.iter().find(|other| other.id() == *target);
                    graph.and_then(|graph| graph.get(target)).or_else(submitted).and_then(CheckedStatement::body)
                }
                body => body,
            };
            // An envelope counts once, for the first statement that names it.
            let named = body.into_iter().flat_map(Body::ciphertexts);
            let named = named.filter(|hash| !self.document_store.has_blob(&document, hash) && counted.insert(*hash));
            let ciphertext = named.filter_map(|hash| blobs.get(&hash)).map(|blob| blob.len()).sum();
            let (payer, cost) = (statement.author(), cost(statement, ciphertext));
            let may_use_reserve = purpose.is_some_and(may_use_reserve);
            self.add_item(&mut request, Item { document, payer, cost, may_use_reserve })?;
        }
        Ok(request)
    }

    /// Counts what a request has taken from the reserves. An account whose statements fit again gets its reserve back.
    pub(in crate::local_node) fn use_reserve(&mut self, request: Request) {
        for ((document, reserve, limit), beyond) in request.beyond {
            let Some(totals) = self.document_store.accounts.totals.get_mut(&document) else { continue };
            let mut used = totals.reserve.remove(&reserve).unwrap_or_default();
            used[limit] = if beyond == Usage::default() { beyond } else { used[limit].plus(beyond) };
            totals.reserve.extend((used != Used::default()).then_some((reserve, used)));
        }
    }

    /// Refuses a vote for a machine if its launcher or the tenant has no room, and otherwise counts it for the launcher.
    pub(in crate::local_node) fn count_vote(
        &mut self,
        tenant: TenantId,
        vote: &EnrolmentVote,
        now: WallTime,
    ) -> Result<(), WireError> {
        // A full tenant must not end the machines that it has, and their term limits their renewals.
        if vote.term.is_some_and(|term| term.admitted.is_none()) {
            return Ok(());
        }
        // The votes of other custodians may have added the machine already.
        let is_new =
            !self.tenant_state(&tenant).is_some_and(|state| state.enrolments.contains_key(&vote.facts.instance));
        let mut cost = self.cost_of_votes(&tenant);
        if is_new {
            cost[Limit::Objects] = OBJECT;
        }
        let payer = launcher(&vote.facts.launched_by);
        self.count_for_machine(Item { document: tenant.into(), payer, cost, may_use_reserve: false }, now)
    }

    /// Does the same for a vote for a machine's own version, with ciphertexts of this size.
    pub(in crate::local_node) fn count_key_vote(
        &mut self,
        tenant: TenantId,
        vote: &KeyVote,
        bytes: usize,
        now: WallTime,
    ) -> Result<(), WireError> {
        let machine = self.tenant_state(&tenant).and_then(|state| state.claim_of(&vote.agent));
        let payer = machine.map_or(vote.agent, |claim| launcher(&claim.facts.launched_by));
        let (mut cost, ciphertexts) = (self.cost_of_votes(&tenant), Usage { statements: 0, bytes });
        (cost[Limit::Daily], cost[Limit::Objects]) =
            (cost[Limit::Daily].plus(ciphertexts), OBJECT.at_least(ciphertexts));
        self.count_for_machine(Item { document: tenant.into(), payer, cost, may_use_reserve: false }, now)
    }

    /// Returns what one vote of each custodian adds to the day.
    fn cost_of_votes(&self, tenant: &TenantId) -> Used {
        let committees =
            self.tenant_state(tenant).and_then(|state| state.live_root()).into_iter().flat_map(|root| &root.committees);
        let mut cost = Used::default();
        cost[Limit::Daily] = OBJECT.scaled(committees.map(|committee| committee.spec.members.len()).sum(), 1);
        cost
    }

    /// Does the same for a change of the copy of a header, with a ciphertext of this size. A replacement is a repair, because
    /// an earlier version of the key opens the old copy.
    pub(in crate::local_node) fn count_header_change(
        &mut self,
        tenant: TenantId,
        change: &HeaderChange,
        ciphertext: usize,
        now: WallTime,
    ) -> Result<(), WireError> {
        let state = self.tenant_state(&tenant);
        let is_replacement = state.is_some_and(|state| state.header_copies.contains_key(&(change.key, change.volume)));
        let mut cost = Used::default();
        cost[Limit::Daily] = OBJECT.plus(Usage { statements: 0, bytes: ciphertext });
        if !is_replacement {
            cost[Limit::Objects] = cost[Limit::Daily];
        }
        let item = Item { document: tenant.into(), payer: change.agent, cost, may_use_reserve: is_replacement };
        self.count_for_machine(item, now)
    }

    /// Does the same for another statement that this node signs for an agent.
    pub(in crate::local_node) fn count_statement_for(
        &mut self,
        tenant: TenantId,
        payer: PrincipalId,
        now: WallTime,
    ) -> Result<(), WireError> {
        let mut cost = Used::default();
        cost[Limit::Daily] = OBJECT;
        self.count_for_machine(Item { document: tenant.into(), payer, cost, may_use_reserve: false }, now)
    }

    fn count_for_machine(&mut self, item: Item, now: WallTime) -> Result<(), WireError> {
        let (mut request, document, payer, daily) =
            (self.request(now), item.document, item.payer, item.cost[Limit::Daily]);
        self.add_item(&mut request, item)?;
        self.use_reserve(request);
        if let Some(totals) = self.document_store.accounts.totals.get_mut(&document) {
            totals.charge_share(payer, Limit::Daily, daily);
        }
        Ok(())
    }

    fn request(&mut self, now: WallTime) -> Request {
        self.document_store.accounts.today = day_of(now);
        Request::default()
    }

    /// Adds a statement to a request, if all limits or the reserve have room for it.
    fn add_item(&self, request: &mut Request, item: Item) -> Result<(), WireError> {
        let (accounts, id) = (&self.document_store.accounts, item.document);
        let document = self.document_store.document(&id);
        let held = document.and_then(Document::tenant).zip(accounts.totals.get(&id));
        let account = held.map_or(item.payer, |(_, totals)| totals.account(&item.payer));
        let add = |used: &mut Used| {
            *used = used.plus(item.cost);
            *used
        };
        let of_tenant = add(request.by_tenant.entry(id).or_default());
        let of_account = add(request.by_account.entry((id, account)).or_default());
        let mut shares = Vec::with_capacity(3);
        if let Some((tenant, totals)) = held {
            let used = totals.on(accounts.today, totals.of_account(&account));
            shares.push((Users::of_account(tenant, &account), used, of_account));
            shares.push((Users::Tenant, totals.on(accounts.today, totals.all), of_tenant));
        }
        shares.push((Users::AllTenants, sum_of(&accounts.totals, accounts.today), add(&mut request.all)));
        // Delegates share another part of the reserve than their sponsor, who needs its own to revoke their roles.
        let reserve = if item.payer == account { account } else { stand_in(account.as_bytes()) };
        for limit in Limit::ALL.into_iter().filter(|limit| item.cost[*limit] != Usage::default()) {
            let exceeded = |(users, used, more): &(Users, Used, Used)| {
                accounts.limits.excess(limit, *users, used[limit], more[limit])
            };
            let beyond = request.beyond.entry((id, reserve, limit)).or_default();
            let Some(excess) = shares.iter().find_map(exceeded) else { continue };
            *beyond = beyond.plus(item.cost[limit]);
            let has_reserve =
                |(tenant, totals)| accounts.limits.has_reserve(tenant, totals, &reserve, (limit, *beyond));
            if !item.may_use_reserve || !held.is_some_and(has_reserve) {
                return Err(self.explain_excess(excess, document, &account, item.may_use_reserve));
            }
        }
        Ok(())
    }

    /// Returns the error for a client whose statement exceeds a limit.
    fn explain_excess(
        &self,
        Excess { limit, users, used, is_size }: Excess,
        document: Option<&Document>,
        account: &PrincipalId,
        has_used_reserve: bool,
    ) -> WireError {
        let accounts = &self.document_store.accounts;
        let (things, field, remedy) = match limit {
            Limit::Rights => ("statements about rights, namespaces, keyrings, policies and clients", "rights", ""),
            Limit::Objects => {
                ("keys, machines and other objects", "objects", "destroy keys, forget revoked machines, or ")
            }
            Limit::Daily => ("statements in one day", "daily", "wait until midnight UTC, or "),
        };
        let amount = |usage: Usage| match is_size {
            true => format!("{:.2} MiB", usage.bytes as f64 / f64::from(1 << 20)),
            false => usage.statements.to_string(),
        };
        let allowed =
            format!("{} {}{things}", amount(accounts.limits.allowed(limit, users)), if is_size { "of " } else { "" });
        let field = format!("`limits.tenant_{field}{}`", if is_size { "_mib" } else { "" });
        let (what, field) = match (users, document) {
            (Users::Person | Users::Node, Some(document)) => {
                let (who, place, used) = (name(document, account), name_of(document), amount(used));
                let has_others =
                    accounts.totals.get(&document.id()).is_some_and(|all| all.has_delegates(account, limit));
                let others = if has_others { " with delegates and launched machines" } else { "" };
                (format!("{who} may have {allowed} in {place} and has {used}{others}"), field)
            }
            (Users::Tenant, Some(document)) => {
                let size = |used: &Used| if is_size { used[limit].bytes } else { used[limit].statements };
                let all = accounts.totals.get(&document.id()).into_iter().flat_map(|totals| totals.accounts());
                let largest = all.max_by_key(|(_, used)| size(used));
                let largest =
                    largest.map(|(who, used)| format!(", {} of them by {}", amount(used[limit]), name(document, &who)));
                (
                    format!(
                        "{} may have {allowed} and has {}{}",
                        name_of(document),
                        amount(used),
                        largest.unwrap_or_default()
                    ),
                    field,
                )
            }
            // Other tenants and their people are none of this client's business.
            (Users::AllTenants, _) | (_, None) => {
                let what = format!("all tenants on this node together may have {allowed} and have {}", amount(used));
                (what, "`limits.full_tenants`".to_owned())
            }
        };
        let reserve =
            if has_used_reserve { ", and the author's reserve for denials and repairs is used up" } else { "" };
        WireError::new(
            Code::NotAuthorised,
            format!("{what}{reserve}; {remedy}ask an operator to raise {field} in node.toml"),
        )
    }
}
