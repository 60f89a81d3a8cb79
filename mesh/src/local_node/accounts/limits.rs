//! The limits for what tenants contain, and who may use which part of them.
//!
//! Only clients are held to them exactly. Peers send what another node has accepted, so their limits are wider, and do not
//! apply to statements that others build on (I3). Denials and repairs can use a reserve (I4).

use std::collections::BTreeMap;

use keymesh_wire::body::{Body, Inheritance, KeyState, Verdict};
use keymesh_wire::ids::{DocumentId, PrincipalId, TenantId};
use keymesh_wire::kinds::Object;

use super::Usage;
use super::totals::{Day, Totals, Used};
use crate::state::TenantState;

/// The reserve is one part in this many of a limit, and one account can use the same part of the reserve.
const RESERVE_PART: usize = 10;
/// The reserve of an account if a limit is very low.
const LEAST_RESERVE: Usage = Usage { statements: 64, bytes: 256 << 10 };
/// Peers can send this many times as much as a client.
const PEER_FACTOR: usize = 2;
/// The use of a limit from which on nodes warn, in percent.
const WARNING_PERCENT: usize = 80;

/// A limit of a tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    /// All statements about rights, roots, namespaces, keyrings, policies and clients.
    Rights,
    /// Versions of live keys, machines, revocations, approvals, ends of keys and copies of headers.
    Objects,
    /// All statements of one day.
    Daily,
}

impl Limit {
    pub(super) const ALL: [Self; 3] = [Self::Rights, Self::Objects, Self::Daily];
}

/// The limits that a node sets for each tenant. Sizes include ciphertexts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TenantLimits {
    /// The number of statements for [`Limit::Rights`].
    pub rights: usize,
    pub rights_mib: usize,
    /// The number of objects for [`Limit::Objects`].
    pub objects: usize,
    pub objects_mib: usize,
    pub daily_mib: usize,
    /// All tenants together may use this many times the limits of one.
    pub full_tenants: usize,
}

impl Default for TenantLimits {
    fn default() -> Self {
        Self {
            rights: 2 << 20,
            rights_mib: 2048,
            objects: 4 << 20,
            objects_mib: 4096,
            daily_mib: 1024,
            full_tenants: 4,
        }
    }
}

/// The users of a limit or of a share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Users {
    /// A person with all its delegates, or a machine.
    Person,
    Node,
    Tenant,
    AllTenants,
}

impl Users {
    pub(super) fn of_account(tenant: &TenantState, account: &PrincipalId) -> Self {
        if tenant.nodes.contains_key(account) { Self::Node } else { Self::Person }
    }
}

/// A limit that a client would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Excess {
    pub(super) limit: Limit,
    pub(super) users: Users,
    /// Their use, without the new statements.
    pub(super) used: Usage,
    /// True if it is the size that is too large, and not the number.
    pub(super) is_size: bool,
}

impl TenantLimits {
    fn whole(&self, limit: Limit) -> Usage {
        let (statements, mib) = match limit {
            Limit::Rights => (self.rights, self.rights_mib),
            Limit::Objects => (self.objects, self.objects_mib),
            Limit::Daily => (usize::MAX, self.daily_mib),
        };
        Usage { statements, bytes: mib.saturating_mul(1 << 20) }
    }

    /// Returns what these users may have without the reserve.
    pub(super) fn allowed(&self, limit: Limit, users: Users) -> Usage {
        let whole = self.whole(limit);
        let general = whole.without(whole.scaled(1, RESERVE_PART));
        match (users, limit) {
            (Users::Node, _) | (Users::Person, Limit::Rights) => whole.scaled(1, 2),
            (Users::Person, Limit::Objects | Limit::Daily) => whole.scaled(1, 4),
            (Users::Tenant, _) => general,
            (Users::AllTenants, _) => general.scaled(self.full_tenants, 1),
        }
    }

    /// Returns the excess if users who have `used` a limit add `more`.
    pub(super) fn excess(&self, limit: Limit, users: Users, used: Usage, more: Usage) -> Option<Excess> {
        let (allowed, after) = (self.allowed(limit, users), used.plus(more));
        let is_size = after.statements <= allowed.statements;
        (more != Usage::default() && after.exceeds(allowed, 1, 1)).then_some(Excess { limit, users, used, is_size })
    }

    /// Returns true if an account can add `more` to what it has in the reserve. Admins and nodes can use their parts
    /// whatever others do.
    pub(super) fn has_reserve(
        &self,
        tenant: &TenantState,
        totals: &Totals,
        account: &PrincipalId,
        (limit, more): (Limit, Usage),
    ) -> bool {
        let own = totals.reserve.get(account).map_or(more, |used| used[limit].plus(more));
        let all = totals.reserve.values().fold(more, |sum, used| sum.plus(used[limit]));
        let is_protected = tenant.admins.contains_key(account) || tenant.nodes.contains_key(account);
        let part = self.reserve_of_one(limit);
        !own.exceeds(part, 1, 1) && (is_protected || !all.exceeds(part, RESERVE_PART, 1))
    }

    pub(super) fn reserve_of_one(&self, limit: Limit) -> Usage {
        self.whole(limit).scaled(1, RESERVE_PART * RESERVE_PART).at_least(LEAST_RESERVE)
    }

    /// Returns true if this node takes another statement of an account from a peer, although nothing builds on it.
    ///
    /// Other nodes may have the default limits, or be on the other side of a partition. An account that has too much in
    /// total still gets a little each day, so that its denials arrive.
    pub(super) fn accepts_from_peer(&self, users: Users, used: Used, bytes: usize) -> bool {
        let exceeds = |usage: Usage, most: &dyn Fn(&Self) -> Usage| {
            usage.exceeds(most(self).at_least(most(&Self::default())), PEER_FACTOR, 1)
        };
        let today = used[Limit::Daily].plus(Usage { statements: 0, bytes });
        let is_full = |limit: Limit| exceeds(used[limit], &|limits| limits.allowed(limit, users));
        match is_full(Limit::Rights) || is_full(Limit::Objects) {
            true => !exceeds(today, &|limits| limits.reserve_of_one(Limit::Daily)),
            false => !exceeds(today, &|limits| limits.allowed(Limit::Daily, users)),
        }
    }

    /// Returns which limits are nearly used up. `tenants` are all on this node.
    pub(super) fn status<'t>(
        &self,
        tenants: impl Iterator<Item = (&'t TenantState, &'t Totals)>,
        today: Day,
    ) -> LimitStatus {
        let is_near = |limit: Limit, users: Users, used: Used| {
            used[limit].exceeds(self.allowed(limit, users).scaled(WARNING_PERCENT, 100).without(ONE), 1, 1)
        };
        let (mut status, mut sum) = (LimitStatus::default(), Used::default());
        for (tenant, totals) in tenants {
            let all = totals.on(today, totals.all);
            let has_large_account = |limit: Limit| {
                totals.accounts().any(|(account, used)| is_near(limit, Users::of_account(tenant, &account), used))
            };
            let near = Limit::ALL.into_iter().filter(|limit| {
                is_near(*limit, Users::Tenant, all)
                    || (is_near(*limit, Users::Person, all) && has_large_account(*limit))
            });
            status.tenants.extend(near.map(|limit| (tenant.tenant, limit)));
            sum = sum.plus(all);
        }
        status.all_tenants = Limit::ALL.into_iter().filter(|limit| is_near(*limit, Users::AllTenants, sum)).collect();
        status.bytes_today = sum[Limit::Daily].bytes as u64;
        status
    }
}

/// The smallest amount of both kinds.
const ONE: Usage = Usage { statements: 1, bytes: 1 };

/// The limits of which 80 % are used on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LimitStatus {
    /// The limits of tenants, also if only the share of one author is nearly used up.
    pub tenants: Vec<(TenantId, Limit)>,
    /// The limits of all tenants together.
    pub all_tenants: Vec<Limit>,
    /// The size of today's statements and ciphertexts.
    pub bytes_today: u64,
}

impl Totals {
    /// Returns a use without what belongs to an earlier day.
    pub(super) fn on(&self, today: Day, mut used: Used) -> Used {
        if self.day < today {
            used[Limit::Daily] = Usage::default();
        }
        used
    }
}

/// Returns the use by all tenants together.
pub(super) fn sum_of(all: &BTreeMap<DocumentId, Totals>, today: Day) -> Used {
    all.values().fold(Used::default(), |sum, totals| sum.plus(totals.on(today, totals.all)))
}

/// Returns true if a full tenant needs such statements: to take rights away, to agree on blocks, to keep its roots and admins,
/// or to make room.
pub(super) fn may_use_reserve(body: &Body) -> bool {
    let is_for_custody_or_admins = matches!(
        body.properties().object,
        Object::Root | Object::Custodian | Object::Block | Object::Admins | Object::Placement | Object::Halts
    );
    body.restricts()
        || is_for_custody_or_admins
        || match body {
            Body::SetKeyState(change) => change.state == KeyState::Destroyed,
            Body::Approve(approval) => approval.verdict == Verdict::Deny,
            // A new policy or owner can refuse keys.
            Body::SetPolicy(_)
            | Body::SetOwner(_)
            | Body::ReplaceAgents(_)
            | Body::SetInheritance(Inheritance { after: None, .. })
            | Body::DeclareUnused(_)
            | Body::EndVersion(_)
            | Body::ReportNeed(_)
            | Body::Withdraw(_)
            | Body::Witness(_)
            | Body::Lift(_)
            | Body::UndoDeactivations(_)
            | Body::ReportFork(_)
            | Body::BeginHistory(_)
            | Body::AccuseGeneration(_)
            | Body::CopyGeneration(_)
            | Body::ForgetInstances(_)
            | Body::ConfirmErasure(_)
            | Body::VerifyBackup(_)
            | Body::Resubmitted(_)
            | Body::CountAdditions(_)
            | Body::WaiveDenials(_) => true,
            _ => false,
        }
}
