//! The part of a tenant that a file can describe, with paths instead of ids.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::names::gateway_name;
use keymesh_advisor::partial_state::PartialState;
use keymesh_mesh::evidence::is_renewal;
use keymesh_wire::body::{Body, CustodyClass, EvidenceKind, EvidenceRoot, FleetCloud, Issuer, NewFleet, Role, Scope};
use keymesh_wire::ids::{BlobHash, PrincipalId};
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::time::{Millis, WallTime};

use crate::change::comparable;
pub(super) use crate::client::declared::Client;
use crate::client::gateways;
use crate::error::{AdminError, ErrorKind};
use crate::session::change_set::BaseState;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::final_rights::settled_document;
use crate::session::partial_tenant::{self, PartialTenant};
use crate::text::names::{client_path, keyring_path, namespace_path, scope_path};

/// The scope of the whole tenant.
pub(super) const TENANT: &str = "/";

#[derive(Debug, Default)]
pub(super) struct Setup {
    pub namespaces: BTreeSet<String>,
    /// The duration of each keyring's leases; `None` for a quorum keyring.
    pub keyrings: BTreeMap<String, Option<Millis>>,
    pub quotas: BTreeMap<String, u64>,
    /// The texts of each scope. A tenant has several in a conflict.
    pub policies: BTreeMap<String, Vec<String>>,
    pub roles: BTreeMap<RoleKey, Holding>,
    /// Trusted entries other than issuers.
    pub evidence: BTreeMap<BlobHash, (EvidenceKind, Vec<u8>)>,
    pub issuers: BTreeMap<String, Vec<Issuer>>,
    pub fleets: BTreeMap<String, Vec<Fleet>>,
    pub clients: BTreeMap<String, Client>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RoleKey {
    pub scope: String,
    pub holder: PrincipalId,
    pub role: Role,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Holding {
    pub name: String,
    /// The end, in whole seconds.
    pub until: Option<WallTime>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fleet {
    pub cloud: FleetCloud,
    /// The account with its provider.
    pub account: String,
    pub keyring: String,
    pub scope: String,
    pub hourly: u32,
    pub term: Millis,
}

/// A tenant as the signer's roles show it.
#[derive(Debug)]
pub(super) struct Present {
    pub part: PartialTenant,
    pub setup: Setup,
    /// The scopes that the signer's roles show; `None` if the whole document was read.
    shown: Option<Vec<String>>,
    /// All scopes by their paths.
    scopes: BTreeMap<String, Scope>,
}

impl Present {
    /// Reads the tenant from several nodes, because one could hide a difference (I12).
    pub(super) fn read(env: &Env) -> Result<Self, AdminError> {
        let me = env.signer()?.principal();
        let part = match settled_document(env, None, NodeSelection::All) {
            Err(error) if error.is_denied() => {
                partial_tenant::with(env, NodeSelection::First, |mut part| part.load_clients().map(|()| part))?
            }
            read => PartialTenant::of_document(read?),
        };
        part.confirmed_tenant(env)?;
        Self::of(part, &me)
    }

    pub(super) fn of(part: PartialTenant, me: &PrincipalId) -> Result<Self, AdminError> {
        let tenant = part.tenant();
        let shown = part
            .whole_document()
            .is_none()
            .then(|| tenant.shown_scopes(me).iter().map(|scope| scope_path(tenant, scope)).collect());
        let (spaces, rings) = (tenant.namespaces().keys().copied(), tenant.keyrings().keys().copied());
        let scopes = spaces.map(Scope::Namespace).chain(rings.map(Scope::Keyring)).chain([Scope::Tenant]);
        let scopes = scopes.map(|scope| (scope_path(tenant, &scope), scope)).collect();
        Ok(Self { setup: Setup::of(tenant)?, shown, scopes, part })
    }

    pub(super) fn tenant(&self) -> &PartialState {
        self.part.tenant()
    }

    /// Returns true if the signer's roles show that a fleet is revoked.
    pub(super) fn shows_revocation_of(&self, fleet: &str) -> bool {
        self.tenant().whole().is_some_and(|whole| whole.denial_of_fleet(fleet).is_some())
    }

    pub(super) fn is_whole(&self) -> bool {
        self.shown.is_none()
    }

    /// Returns true if the signer would see a keyring, policy, quota or role at this path.
    pub(super) fn shows(&self, path: &str) -> bool {
        self.shown.as_ref().is_none_or(|shown| shown.iter().any(|scope| contains(scope, path)))
    }

    /// Returns the scope with exactly this path.
    pub(super) fn scope(&self, path: &str) -> Option<Scope> {
        self.scopes.get(path).copied()
    }

    /// Returns the valid statements that trust evidence, and the explicit revocations of evidence and clients. A file may bring back
    /// what a step of a change removed. Returns nothing if the signer's roles hide the statements.
    pub(super) fn decisions(&self) -> impl Iterator<Item = &Body> {
        self.part.whole_document().into_iter().flat_map(|document| {
            let all = document.graph().frame().iter().map(|index| &document.graph().entries()[*index].statement);
            let is_of_interest = |one: &&CheckedStatement| match one.body() {
                Some(Body::RevokeClient(_) | Body::DistrustEvidence(_)) => !one.is_step(),
                body => matches!(body, Some(Body::TrustEvidence(_))),
            };
            all.filter(is_of_interest).filter(|one| !document.is_invalid(&one.id())).filter_map(CheckedStatement::body)
        })
    }

    /// Returns the trusted entries that are this one or renew it: a certificate of the same signer, or the issuer with its name.
    pub(super) fn with_renewals(&self, hash: &BlobHash) -> Vec<BlobHash> {
        let old = self.decisions().find_map(|body| match body {
            Body::TrustEvidence(root) if BlobHash::of(&root.certificate) == *hash => Some(root),
            _ => None,
        });
        let renews = |old: &EvidenceRoot, (kind, new): &(EvidenceKind, Vec<u8>)| match Issuer::from_trusted(*kind, new)
        {
            Some(issuer) => Issuer::from_trusted(old.kind, &old.certificate).is_some_and(|old| old.name == issuer.name),
            None => old.kind == *kind && is_renewal(*kind, &old.certificate, new),
        };
        let trusted = self.tenant().evidence_roots().iter();
        trusted
            .filter(|(other, new)| *other == hash || old.is_some_and(|old| renews(old, new)))
            .map(|(hash, _)| *hash)
            .collect()
    }
}

/// Returns true if a path is this scope or below it.
pub(super) fn contains(scope: &str, path: &str) -> bool {
    scope == TENANT || path.strip_prefix(scope).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Setup {
    /// Returns the setup of a tenant.
    ///
    /// # Errors
    /// [`ErrorKind::Ambiguous`] if paths do not identify its namespaces and keyrings.
    fn of(tenant: &PartialState) -> Result<Self, AdminError> {
        ensure_unique_paths(tenant)?;
        let path = |scope: &Scope| scope_path(tenant, scope);
        let mut setup = Self {
            namespaces: tenant.namespaces().keys().map(|id| namespace_path(tenant, *id)).collect(),
            quotas: tenant.quotas().iter().map(|(scope, keys)| (path(scope), *keys)).collect(),
            ..Self::default()
        };
        for (id, keyring) in tenant.keyrings() {
            let lease = match keyring.class {
                CustodyClass::Leased { lease, .. } => Some(lease),
                CustodyClass::Quorum => None,
            };
            setup.keyrings.insert(keyring_path(tenant, id), lease);
        }
        for (scope, heads) in tenant.policies() {
            let texts: BTreeSet<String> = heads.iter().map(|head| comparable(&head.text)).collect();
            if texts.iter().any(|text| !text.is_empty()) {
                setup.policies.insert(path(scope), texts.into_iter().collect());
            }
        }
        for grant in tenant.grants() {
            let key = RoleKey { scope: path(&grant.scope), holder: grant.principal, role: grant.role };
            let new = Holding { name: grant.name.clone(), until: grant.until.map(in_seconds) };
            // Of several assignments, the longest counts.
            if setup.roles.get(&key).is_none_or(|known| new.outlasts(known)) {
                setup.roles.insert(key, new);
            }
        }
        for (hash, (kind, root)) in tenant.evidence_roots() {
            match Issuer::from_trusted(*kind, root) {
                Some(issuer) => setup.issuers.entry(issuer.name.clone()).or_default().push(issuer),
                None => _ = setup.evidence.insert(*hash, (*kind, root.clone())),
            }
        }
        for (name, fleet) in tenant.whole().into_iter().flat_map(|whole| &whole.fleets) {
            let definitions = fleet.conflicts.iter().chain([&fleet.definition]);
            setup.fleets.insert(name.clone(), definitions.map(|new| Fleet::of(tenant, new)).collect());
        }
        for new in tenant.loaded_clients().values().flat_map(BTreeMap::values).map(|client| &client.new) {
            let client = Client {
                protocol: new.protocol,
                gateways: new.gateways.iter().copied().collect(),
                operations: new.operations.iter().copied().collect(),
                hourly: new.hourly,
                login: new.login().cloned(),
            };
            setup.clients.insert(client_path(tenant, new), client);
        }
        Ok(setup)
    }

    /// Returns true if a role follows from one of the clients, so that a file need not name it.
    pub(super) fn implies(&self, RoleKey { scope, holder, role }: &RoleKey, holding: &Holding) -> bool {
        let needs_it = |(path, client): (&String, &Client)| {
            path.rsplit_once('/').is_some_and(|(keyring, _)| keyring == scope)
                && client.gateways.contains(holder)
                && client.operations.iter().any(gateways::is_writing)
        };
        *role == Role::KeyMaker && holding.name == gateway_name(holder) && self.clients.iter().any(needs_it)
    }

    pub(super) fn has_scope(&self, path: &str) -> bool {
        path == TENANT || self.namespaces.contains(path) || self.keyrings.contains_key(path)
    }
}

fn ensure_unique_paths(tenant: &PartialState) -> Result<(), AdminError> {
    let spaces =
        tenant.namespaces().iter().map(|(id, space)| (Scope::Namespace(*id), id.to_string(), space.names.len()));
    let rings = tenant.keyrings().iter().map(|(id, ring)| (Scope::Keyring(*id), id.to_string(), ring.names.len()));
    let mut paths = BTreeSet::new();
    for (scope, id, names) in spaces.chain(rings) {
        let path = scope_path(tenant, &scope);
        if names > 1 || !paths.insert(path.clone()) {
            return Err(AdminError::new(
                ErrorKind::Ambiguous,
                format!("a file needs unique paths, but {path} is ambiguous"),
            )
            .hint(format!("run: keymesh rename {id} NAME")));
        }
    }
    Ok(())
}

pub(super) fn in_seconds(time: WallTime) -> WallTime {
    WallTime(time.0 - time.0 % 1000)
}

impl Holding {
    pub(super) fn outlasts(&self, other: &Self) -> bool {
        other.until.is_some_and(|end| self.until.is_none_or(|own| own > end))
    }
}

impl Fleet {
    fn of(tenant: &PartialState, new: &NewFleet) -> Self {
        Self {
            cloud: new.cloud.clone(),
            account: format!("{}:{}", new.cloud.provider(), new.account),
            keyring: keyring_path(tenant, &new.keyring),
            scope: scope_path(tenant, &new.scope),
            hourly: new.hourly,
            term: new.term,
        }
    }
}
