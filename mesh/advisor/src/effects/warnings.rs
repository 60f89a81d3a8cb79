//! The warnings about a change. They compare policies, issuers, fleets and roles directly, because releases do not show these.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_mesh::evidence::tdx::Lockout;
use keymesh_mesh::policy::Policy;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::GrantedRole;
use keymesh_mesh::view::TenantView;
use keymesh_wire::body::{Body, EvidenceRoot, NewClient, NewPolicy, Role, Subject};
use serde::Serialize;

use crate::fleets::{Obstacle, account_of};
use crate::paths::{client_path, scope_path};
use crate::policy::review::{Finding, KnownNames, findings};
use crate::policy::weakens;
use crate::token_rules::login_warnings;

/// A consequence of a change that its author may not expect. Scopes and clients are named by their paths.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Warning {
    /// A new policy looks like a mistake.
    PolicyMistake {
        scope: String,
        finding: Finding,
    },
    /// This version cannot read a new policy. Nodes refuse all releases under such a policy.
    UnreadablePolicy {
        scope: String,
    },
    ForbidRemoved {
        scope: String,
        forbid: String,
    },
    /// No machine can enrol in a fleet or renew.
    FleetClosed {
        fleet: String,
        obstacle: Obstacle,
    },
    /// Only a lift undoes this.
    FleetRevoked {
        fleet: String,
    },
    /// A client's issuer is no longer trusted.
    LoginsFail {
        client: String,
        issuer: String,
    },
    /// A client's issuer is replaced.
    SessionsEnd {
        client: String,
        issuer: String,
    },
    /// A client's secrets and certificates stop working.
    CredentialsEnd {
        client: String,
    },
    /// A rule for tokens admits more than its author may expect, or nothing.
    TokenRule {
        client: String,
        doubt: String,
    },
    /// A role ends that no step names, for example with that of its delegator.
    RoleEnds {
        name: String,
        role: Role,
        scope: String,
    },
    /// New ratings can refuse confidential machines.
    StricterRatings {
        lockout: String,
    },
    /// A fleet gets another account, so its present members cannot renew.
    FleetLeavesAccount {
        fleet: String,
        account: String,
    },
}

/// Returns the warnings about these steps, which lead from one state to the other.
pub(super) fn between(before: &TenantState, view: &Arc<TenantView>, steps: &[Body]) -> Vec<Warning> {
    let (after, mut known, mut warnings) = (view.tenant(), None, Vec::new());
    for step in steps {
        match step {
            Body::SetPolicy(new) => {
                warnings.extend(of_policy(before, view, known.get_or_insert_with(|| KnownNames::of(after)), new));
            }
            Body::AddClient(new) => {
                let doubts = new.login().into_iter().flat_map(|rule| login_warnings(after, rule));
                warnings.extend(doubts.map(|doubt| Warning::TokenRule { client: client_path(after, new), doubt }));
            }
            Body::SetFleet(new) => {
                let present = before.fleets.get(&new.name).map(|fleet| account_of(&fleet.definition));
                let left = present.filter(|account| *account != account_of(new));
                warnings.extend(left.map(|account| Warning::FleetLeavesAccount { fleet: new.name.clone(), account }));
            }
            Body::TrustEvidence(new) => warnings.extend(of_ratings(before, new)),
            Body::Revoke(revocation) => {
                if let Subject::Fleet(fleet) = &revocation.subject {
                    warnings.push(Warning::FleetRevoked { fleet: fleet.clone() });
                }
            }
            _ => {}
        }
    }
    let clients = before.clients.values().flat_map(BTreeMap::values);
    warnings.extend(clients.filter_map(|client| of_client(before, after, &client.new)));
    warnings.extend(of_fleets(before, after));
    warnings.extend(of_roles(before, after, steps));
    warnings
}

fn of_policy(before: &TenantState, after: &Arc<TenantView>, known: &KnownNames<'_>, new: &NewPolicy) -> Vec<Warning> {
    let Ok(policy) = Policy::parse(&new.text) else {
        return vec![Warning::UnreadablePolicy { scope: scope_path(before, &new.scope) }];
    };
    let scope = || scope_path(before, &new.scope);
    // An empty policy is how a change removes one.
    let mistakes = findings(after, known, new.scope, &new.text, &policy).into_iter();
    let mistakes = mistakes.filter(|finding| finding.is_serious() && *finding != Finding::Empty);
    let old = before.policies.get(&new.scope).into_iter().flatten().filter_map(|head| Policy::parse(&head.text).ok());
    let forbids =
        old.flat_map(|old| weakens(&old, &policy)).map(|forbid| Warning::ForbidRemoved { scope: scope(), forbid });
    mistakes.map(|finding| Warning::PolicyMistake { scope: scope(), finding }).chain(forbids).collect()
}

fn of_ratings(before: &TenantState, new: &EvidenceRoot) -> Option<Warning> {
    let trusted = before.evidence_roots.values().filter(|(kind, _)| *kind == new.kind && kind.is_confidential());
    let trusted: Vec<Vec<u8>> = trusted.map(|(_, root)| root.clone()).collect();
    Lockout::of(&trusted, &new.certificate).map(|lockout| Warning::StricterRatings { lockout: lockout.to_string() })
}

/// Returns the warning about a client that exists before the change.
fn of_client(before: &TenantState, after: &TenantState, old: &NewClient) -> Option<Warning> {
    let client = || client_path(before, old);
    let Some(new) = after.client(&old.keyring, &old.name) else {
        return (old.login().is_none() && !old.credentials.is_empty())
            .then(|| Warning::CredentialsEnd { client: client() });
    };
    let issuer = old.login().filter(|rule| new.new.login() == Some(rule))?.tokens.issuer.clone();
    match (before.issuer(&issuer)?, after.issuer(&issuer)) {
        (_, None) => Some(Warning::LoginsFail { client: client(), issuer }),
        (old, Some(new)) => (old != new).then(|| Warning::SessionsEnd { client: client(), issuer }),
    }
}

fn of_fleets(before: &TenantState, after: &TenantState) -> Vec<Warning> {
    let in_use = after.fleets.iter().filter(|(name, _)| after.denial_of_fleet(name).is_none());
    let closed = in_use.flat_map(|(name, fleet)| {
        let known = before.fleets.get(name).map(|fleet| Obstacle::of_fleet(before, fleet)).unwrap_or_default();
        let new = Obstacle::of_fleet(after, fleet).into_iter().filter(move |obstacle| !known.contains(obstacle));
        new.map(|obstacle| Warning::FleetClosed { fleet: name.clone(), obstacle })
    });
    closed.collect()
}

fn of_roles(before: &TenantState, after: &TenantState, steps: &[Body]) -> Vec<Warning> {
    let what = |grant: &GrantedRole| (grant.principal, grant.role, grant.scope);
    let named = steps.iter().filter_map(|step| match step {
        Body::RevokeGrant(gone) => Some((gone.principal, gone.role, gone.scope)),
        _ => None,
    });
    let expected: BTreeSet<_> = after.grants.iter().map(what).chain(named).collect();
    let ended = before.grants.iter().filter(|grant| !expected.contains(&what(grant)));
    let warning = |grant: &GrantedRole| Warning::RoleEnds {
        name: grant.name.clone(),
        role: grant.role,
        scope: scope_path(before, &grant.scope),
    };
    ended.map(warning).collect()
}
