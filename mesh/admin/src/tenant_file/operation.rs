//! The operations that a file can lead to. None destroys a key, lifts a revocation, or changes admins or roots.

use std::collections::BTreeMap;
use std::path::PathBuf;

use keymesh_wire::body::{EvidenceKind, FleetCloud, Issuer, Person, Role};
use keymesh_wire::ids::{BlobHash, PrincipalId};
use keymesh_wire::moment::TimeInput;
use keymesh_wire::time::{Millis, WallTime};

use super::setup::{Client, Fleet, Present};
use crate::client::add::Registration;
use crate::client::login::LoginOptions;
use crate::error::AdminError;
use crate::evidence::published::Cloud;
use crate::evidence::trust;
use crate::fleet::FleetOptions;
use crate::plan::Plan;
use crate::report::outcome::{ChangeOutcome, SentReport};
use crate::session::env::Env;
use crate::session::names::parent_and_name;
use crate::text::one_of::OneOf;
use crate::{client, evidence, fleet, issuer, keyring, machine, namespace, policy, role};

/// The reason in the revocation of a fleet.
pub(super) const REMOVED: &str = "removed from the tenant's file";

/// The origin of certificates to trust.
#[derive(Debug, Clone)]
pub(super) enum Source {
    JoinTokens,
    Cloud(String, Cloud),
    File(PathBuf),
}

#[derive(Debug, Clone)]
pub(super) enum Operation {
    CreateNamespace(String),
    CreateKeyring {
        path: String,
        lease: Option<Millis>,
    },
    SetQuota {
        scope: String,
        keys: u64,
    },
    SetPolicy {
        scope: String,
        text: String,
    },
    Grant {
        person: Person,
        roles: Vec<Role>,
        scope: String,
        until: Option<WallTime>,
    },
    /// `roots` are the entries of the source that the tenant lacks.
    Trust {
        source: Source,
        kind: EvidenceKind,
        roots: Vec<Vec<u8>>,
    },
    TrustIssuer(Issuer),
    SetFleet {
        name: String,
        fleet: Fleet,
    },
    SetClient {
        path: String,
        client: Client,
    },
    RevokeRole {
        holder: PrincipalId,
        role: Role,
        scope: String,
    },
    Distrust(BlobHash),
    DistrustIssuer(String),
    RevokeFleet(String),
    RevokeClient(String),
}

impl Operation {
    /// Returns the path of the namespace or keyring that it creates.
    pub(super) fn created(&self) -> Option<&str> {
        if let Self::CreateNamespace(path) | Self::CreateKeyring { path, .. } = self { Some(path) } else { None }
    }

    /// Returns true if it creates a namespace or keyring that exists by now, because another run was faster.
    pub(super) fn is_overtaken(&self, env: &Env) -> bool {
        self.created().is_some() && Present::read(env).is_ok_and(|present| self.is_done_in(&present))
    }

    /// Returns true if it creates a namespace or keyring that a tenant has.
    pub(super) fn is_done_in(&self, Present { setup, .. }: &Present) -> bool {
        match self {
            Self::CreateNamespace(path) => setup.namespaces.contains(path),
            Self::CreateKeyring { path, lease } => setup.keyrings.get(path) == Some(lease),
            _ => false,
        }
    }

    /// Returns the paths at which it adds something.
    pub(super) fn places(&self) -> Vec<&str> {
        match self {
            Self::CreateNamespace(path) | Self::CreateKeyring { path, .. } | Self::SetClient { path, .. } => vec![path],
            Self::SetQuota { scope, .. } | Self::SetPolicy { scope, .. } | Self::Grant { scope, .. } => vec![scope],
            Self::SetFleet { fleet, .. } => vec![&fleet.keyring, &fleet.scope],
            Self::Trust { .. }
            | Self::TrustIssuer(_)
            | Self::RevokeRole { .. }
            | Self::Distrust(_)
            | Self::DistrustIssuer(_)
            | Self::RevokeFleet(_)
            | Self::RevokeClient(_) => Vec::new(),
        }
    }

    /// Returns the path of the keyring in which it registers a client.
    pub(super) fn keyring_of_client(&self) -> Option<&str> {
        if let Self::SetClient { path, .. } = self { Some(path.rsplit_once('/')?.0) } else { None }
    }

    /// Returns the name of the issuer that it trusts.
    pub(super) fn trusted_issuer(&self) -> Option<&str> {
        if let Self::TrustIssuer(issuer) = self { Some(&issuer.name) } else { None }
    }

    /// Returns the name of the issuer whose tokens the fleet or client uses.
    pub(super) fn needed_issuer(&self) -> Option<&str> {
        match self {
            Self::SetFleet { fleet, .. } => Some(&fleet.cloud.rule()?.issuer),
            Self::SetClient { client, .. } => Some(&client.login.as_ref()?.tokens.issuer),
            _ => None,
        }
    }

    /// Plans it as single statements on the present state, which includes the earlier steps.
    pub(super) fn plan(self, env: &Env) -> Result<Plan<SentReport>, AdminError> {
        let trusted = |outcome: OneOf<ChangeOutcome, _>| match outcome {
            OneOf::Usual(outcome) => outcome.sent,
            OneOf::Other(_) => SentReport::default(),
        };
        let plan = match self {
            Self::CreateNamespace(path) => namespace::create(env, &path),
            Self::CreateKeyring { path, lease } => {
                keyring::create(env, &path, lease, None).map(|plan| plan.map(|created| created.change))
            }
            Self::SetQuota { scope, keys } => namespace::set_quota(env, &scope, Some(keys)),
            Self::SetPolicy { scope, text } => policy::set_text(env, &scope, text),
            Self::Grant { person, roles, scope, until } => {
                role::grant(env, &person, &roles, &scope, until.map(TimeInput::At))
            }
            Self::Trust { source: Source::JoinTokens, .. } => evidence::accept_join_tokens(env),
            Self::Trust { source: Source::Cloud(_, cloud), .. } => return Ok(trust::cloud(env, cloud)?.map(trusted)),
            Self::Trust { source: Source::File(path), .. } => {
                return Ok(trust::file(env, &path, None, None)?.map(trusted));
            }
            Self::TrustIssuer(new) => issuer::propose(env, new),
            Self::SetFleet { name, fleet } => fleet::define(env, &name, &options_of(fleet)?),
            Self::SetClient { path, client } => {
                client::add::plan(env, &registration(&path, client)?).map(|plan| plan.map(|added| added.change))
            }
            Self::RevokeRole { holder, role, scope } => role::revoke(env, &holder.to_string(), &[role], &scope),
            Self::Distrust(hash) => evidence::distrust(env, &evidence::hex(&hash)),
            Self::DistrustIssuer(name) => issuer::distrust(env, &name),
            Self::RevokeFleet(name) => {
                return Ok(machine::revoke::fleet(env, &name, REMOVED)?.map(|revoked| revoked.sent));
            }
            Self::RevokeClient(path) => {
                parent_and_name(&path).and_then(|(keyring, name)| client::revoke::plan(env, keyring, name, None))
            }
        };
        Ok(plan?.map(|outcome| outcome.sent))
    }
}

/// Returns claims as the commands take them.
pub(super) fn claim_options(claims: &BTreeMap<String, String>) -> Vec<String> {
    claims.iter().map(|(name, value)| format!("{name}={value}")).collect()
}

pub(super) fn options_of(
    Fleet { cloud, account, keyring, scope, hourly, term }: Fleet,
) -> Result<FleetOptions, AdminError> {
    Ok(FleetOptions {
        account: Some(account.parse().map_err(AdminError::usage)?),
        issuer: cloud.rule().map(|rule| rule.issuer.clone()),
        claims: cloud.rule().map(|rule| claim_options(&rule.claims)).unwrap_or_default(),
        whole_subscription: cloud == FleetCloud::Azure,
        keyring: Some(keyring),
        scope: Some(scope),
        hourly: Some(hourly),
        term: Some(term),
        ..FleetOptions::default()
    })
}

fn registration(path: &str, client: Client) -> Result<Registration, AdminError> {
    let (keyring, name) = parent_and_name(path)?;
    let login = client.login.map(|rule| LoginOptions {
        claims: claim_options(&rule.tokens.claims),
        issuer: Some(rule.tokens.issuer),
        audience: Some(rule.audience),
        max_age: Some(rule.max_age),
    });
    Ok(Registration {
        keyring: keyring.to_owned(),
        name: name.to_owned(),
        protocol: Some(client.protocol),
        gateway: client.gateways.iter().map(ToString::to_string).collect(),
        operations: client.operations.into_iter().collect(),
        hourly: Some(client.hourly),
        login: login.unwrap_or_default(),
        ..Registration::default()
    })
}
