//! The warnings about a change. They compare policies, issuers, fleets and roles directly, because releases do not show these.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use keymesh_mesh::evidence::tdx::Lockout;
use keymesh_mesh::policy::Policy;
use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::tenant::GrantedRole;
use keymesh_mesh::view::TenantView;
use keymesh_wire::body::{Body, EvidenceRoot, Issuer, NewClient, NewPolicy, Subject, TokenRule};

use super::Warning;
use crate::fleets::{Obstacle, account_of};
use crate::paths::{client_path, scope_path};
use crate::policy::review::{Finding, KnownNames, findings};
use crate::policy::weakens;
use crate::token_rules::login_warnings;

/// Returns the warnings about these steps, which lead from one state to the other.
pub(super) fn between(before: &TenantState, view: &Arc<TenantView>, steps: &[Body]) -> Vec<Warning> {
    let (after, mut known, mut warnings) = (view.tenant(), None, Vec::new());
    for step in steps {
        if let Body::SetPolicy(new) = step {
            warnings.extend(of_policy(before, view, known.get_or_insert_with(|| KnownNames::of(after)), new));
        }
        warnings.extend(of_step(before, after, step));
    }
    let clients = before.clients.values().flat_map(BTreeMap::values);
    warnings.extend(clients.filter_map(|client| of_client(before, after, &client.new)));
    warnings.extend(of_fleets(before, after));
    warnings.extend(of_roles(before, after, steps));
    warnings
}

/// Returns the warnings about a single decision that need no state after it.
pub(crate) fn without_preview(tenant: &TenantState, decision: &Body) -> Vec<Warning> {
    of_step(tenant, tenant, decision)
}

fn of_step(before: &TenantState, after: &TenantState, step: &Body) -> Vec<Warning> {
    let mut warnings = Vec::new();
    match step {
        Body::AddClient(new) => {
            let doubts = new.login().into_iter().flat_map(|rule| login_warnings(after, rule));
            warnings.extend(doubts.map(|doubt| Warning::TokenRule { client: client_path(after, new), doubt }));
            let old = before.client(&new.keyring, &new.name);
            warnings.extend(old.into_iter().flat_map(|old| of_registration(before, &old.new, new)));
        }
        Body::SetFleet(new) => {
            let Some(old) = before.fleets.get(&new.name).map(|fleet| &fleet.definition) else { return warnings };
            let (fleet, account) = (new.name.clone(), account_of(old));
            if account != account_of(new) {
                warnings.push(Warning::FleetLeavesAccount { fleet, account });
            } else if let Some((old, new)) = old.cloud.rule().zip(new.cloud.rule()) {
                warnings.extend(narrows((before, old), (after, new)).then_some(Warning::FleetRuleNarrows { fleet }));
            }
        }
        Body::TrustEvidence(new) => {
            let issuer = Issuer::from_trusted(new.kind, &new.certificate);
            let old = issuer.and_then(|new| before.issuer(&new.name).filter(|old| old.iss != new.iss));
            warnings.extend(old.map(|old| Warning::IssuerChanges { issuer: old.name, iss: old.iss }));
            warnings.extend(of_ratings(before, new));
        }
        Body::Revoke(revocation) => {
            if let Subject::Fleet(fleet) = &revocation.subject {
                warnings.push(Warning::FleetRevoked { fleet: fleet.clone() });
            }
        }
        _ => {}
    }
    warnings
}

/// Returns what a client loses with a new registration.
fn of_registration(tenant: &TenantState, old: &NewClient, new: &NewClient) -> Vec<Warning> {
    let client = || client_path(tenant, new);
    let operations = Vec::from_iter(old.operations.iter().copied().filter(|one| !new.operations.contains(one)));
    let gateways = Vec::from_iter(old.gateways.iter().copied().filter(|one| !new.gateways.contains(one)));
    let is_narrower = old.login().zip(new.login()).is_some_and(|(old, new)| {
        old.audience != new.audience || narrows((tenant, &old.tokens), (tenant, &new.tokens))
    });
    let warnings = [
        (!operations.is_empty()).then(|| Warning::OperationsEnd { client: client(), operations }),
        (!gateways.is_empty()).then(|| Warning::GatewaysEnd { client: client(), gateways }),
        is_narrower.then(|| Warning::LoginRuleNarrows { client: client() }),
    ];
    warnings.into_iter().flatten().collect()
}

/// Returns true if a new rule refuses tokens that the old one accepts. Each comes with the state that has its issuer.
fn narrows((before, old): (&TenantState, &TokenRule), (after, new): (&TenantState, &TokenRule)) -> bool {
    let iss = |tenant: &TenantState, rule: &TokenRule| tenant.issuer(&rule.issuer).map(|issuer| issuer.iss);
    new.claims.iter().any(|(claim, value)| old.claims.get(claim) != Some(value))
        || old.issuer != new.issuer && iss(before, old) != iss(after, new)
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
