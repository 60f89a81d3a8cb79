//! What each key of a person or program can do without any other.
//!
//! Every sentence follows from the tenant's present roles and rules. A test lets single keys sign random statements, and
//! compares the effects with these powers.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::authority::{Rule, includes};
use keymesh_wire::body::{Role, Scope};
use keymesh_wire::ids::PrincipalId;
use serde::Serialize;

use crate::text::format::{list_words, printable};
use crate::text::names::{Names, scope_path};

/// Something that decides who gets or knows keys, or that takes them away.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub(crate) enum Power {
    ChangePolicies,
    AddClients,
    Rename,
    ReplaceAgents,
    Enrol,
    Approve,
    RenewCertificates,
    AddVersions,
    OpenGenerations,
    Deactivate,
    Destroy,
    Delegate,
}

impl Power {
    /// Returns true if it is enough to give existing keys to a machine or client for which the admins did not intend them.
    pub(crate) fn gives_keys(self) -> bool {
        matches!(self, Self::ChangePolicies | Self::AddClients | Self::Rename | Self::ReplaceAgents)
    }

    fn words(self) -> &'static str {
        match self {
            Self::ChangePolicies => "give any key to any enrolled machine by a policy",
            Self::AddClients => "give keys to new clients of gateways",
            Self::Rename => "rename what policies and tenant files name",
            Self::ReplaceAgents => "replace a machine's agent and get its keys",
            Self::Enrol => "enrol machines that get what policies give to this launcher",
            Self::Approve => "approve releases",
            Self::RenewCertificates => "renew the certificates that sign evidence",
            Self::AddVersions => "add versions that it knows",
            Self::OpenGenerations => "open generations that it knows",
            Self::Deactivate => "suspend and deactivate keys",
            Self::Destroy => "destroy keys",
            Self::Delegate => "give its roles to others",
        }
    }

    /// Returns a role's powers, without the roles that it includes.
    fn of_role(role: Role, scope: Scope) -> &'static [Self] {
        match role {
            Role::NamespaceAdmin => &[Self::AddClients],
            Role::Launcher => &[Self::Enrol],
            Role::KeyringMaker => &[Self::OpenGenerations],
            Role::KeyMaker => &[Self::AddVersions, Self::Deactivate],
            Role::PolicyMaker => &[Self::ChangePolicies],
            Role::Delegator => &[Self::Delegate],
            Role::Approver => &[Self::Approve],
            Role::CertificateRenewer if scope == Scope::Tenant => &[Self::RenewCertificates],
            Role::CertificateRenewer | Role::Auditor | Role::Proposer | Role::Other(_) => &[],
        }
    }
}

/// The powers of one key in one place.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub(crate) struct SingleKey {
    /// The key; absent for what each admin can do.
    pub principal: Option<PrincipalId>,
    pub name: String,
    pub scope: Scope,
    /// The path of the scope.
    pub path: String,
    pub powers: BTreeSet<Power>,
}

impl SingleKey {
    /// Returns the powers of each admin, and then the holders of roles, starting with the ones that can give keys away.
    pub fn all(tenant: &TenantState, names: &Names) -> Vec<Self> {
        let mut held: BTreeMap<(PrincipalId, Scope), BTreeSet<Power>> = BTreeMap::new();
        for grant in &tenant.grants {
            let roles = [Role::KeyringMaker, Role::KeyMaker].into_iter().filter(|role| includes(grant.role, *role));
            let powers = roles.chain([grant.role]).flat_map(|role| Power::of_role(role, grant.scope)).copied();
            // What admins propose needs endorsements, whatever roles they have.
            let is_own = |power: &Power| matches!(power, Power::Enrol | Power::Approve | Power::RenewCertificates);
            let powers = powers.filter(|power| is_own(power) || !tenant.admins.contains_key(&grant.principal));
            held.entry((grant.principal, grant.scope)).or_default().extend(powers);
        }
        let entry = |principal: Option<PrincipalId>, scope, powers| Self {
            principal,
            name: principal.map_or_else(|| "each admin".to_owned(), |who| names.name(&who)),
            scope,
            path: scope_path(tenant, &scope),
            powers,
        };
        held.retain(|_, powers| !powers.is_empty());
        let mut holders: Vec<Self> =
            held.into_iter().map(|((who, scope), powers)| entry(Some(who), scope, powers)).collect();
        holders.sort_by_cached_key(|key| (!key.gives_keys(), key.name.clone(), key.path.clone()));
        [entry(None, Scope::Tenant, of_admins(tenant))].into_iter().chain(holders).collect()
    }

    pub(crate) fn gives_keys(&self) -> bool {
        self.powers.iter().any(|power| power.gives_keys())
    }

    /// Names the key and its place.
    pub fn who(&self) -> String {
        printable(&if self.scope == Scope::Tenant {
            self.name.clone()
        } else {
            format!("{} in {}", self.name, self.path)
        })
    }

    pub fn describe(&self) -> String {
        let powers: Vec<String> = self.powers.iter().map(|power| power.words().to_owned()).collect();
        format!("{}: {}", self.who(), list_words(&powers))
    }
}

fn of_admins(tenant: &TenantState) -> BTreeSet<Power> {
    let is_enough = tenant.endorsements <= 1 || tenant.admins.len() <= 1;
    // The new agent needs a ticket, and policies name its launcher.
    let launches =
        tenant.grants.iter().any(|grant| grant.role == Role::Launcher && tenant.admins.contains_key(&grant.principal));
    let powers = [
        (Power::AddVersions, true),
        (Power::OpenGenerations, true),
        (Power::Deactivate, true),
        (Power::Rename, !tenant.needs_endorsements_under(Rule::RENAMES_NEED_ENDORSEMENTS)),
        (Power::ReplaceAgents, is_enough || (launches && !tenant.has(Rule::NEW_AGENTS_NEED_ENDORSEMENTS))),
        (Power::ChangePolicies, is_enough),
        (Power::AddClients, is_enough),
        (Power::Destroy, is_enough),
        (Power::Delegate, is_enough),
    ];
    powers.into_iter().filter_map(|(power, has)| has.then_some(power)).collect()
}

/// Says which acts of a single key the admins cannot undo.
pub(crate) fn irreversible(tenant: &TenantState) -> String {
    let mut acts = vec!["what it has read or was given".to_owned()];
    if !tenant.has(Rule::DEACTIVATIONS_CAN_BE_UNDONE) {
        acts.push("deactivations, until `keymesh tenant upgrade`".to_owned());
    }
    if of_admins(tenant).contains(&Power::Destroy) {
        acts.push("an admin's destructions, after a day".to_owned());
    }
    if !tenant.clients.is_empty() {
        acts.push("the attributes that a gateway replaced, once nodes have erased the earlier ones".to_owned());
    }
    format!("After a key is stolen, admins cannot undo {}.", acts.join("; "))
}

#[cfg(test)]
mod tests;
