//! The documents of the mesh and of all tenants that a key may read, for commands that search everywhere.
//!
//! Guarantee: everything that could not be read is listed, so that no command reports "nothing found" after an
//! incomplete search.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::proposal::list::Proposal;
use keymesh_client::error::ClientError;
use keymesh_mesh::state::tenant::Admin;
use keymesh_mesh::state::{Document, MeshState};
use keymesh_wire::api::Status;
use keymesh_wire::error::Code;
use keymesh_wire::ids::{NodeId, PrincipalId, TenantId};

use super::author::{with_departed, with_former};
use super::connect::{self, FetchedDocument, FetchedTenant, NodeSelection};
use super::env::{Door, Env};
use super::retired_tenants;
use super::{abandoned_restores, tenant_lookup};
use crate::error::{AdminError, ErrorKind, without_address};
use crate::report::pending::Gap;
use crate::session::names::principal_names;
use crate::text::names::Names;

/// A document with the doors that may hold it.
#[derive(Debug)]
pub struct Place {
    pub held: FetchedDocument,
    /// Doors that may hold it.
    pub doors: Vec<Door>,
    /// The names that this document and the mesh give to persons and nodes.
    pub names: Names,
}

impl Place {
    pub fn document(&self) -> &Document {
        &self.held.document
    }

    /// Returns its admins or operators.
    pub fn admins(&self) -> &BTreeMap<PrincipalId, Admin> {
        match self.document().mesh() {
            Some(mesh) => &mesh.admins,
            None => &self.held.tenant().admins,
        }
    }

    pub(crate) fn proposals(&self) -> impl Iterator<Item = Proposal<'_>> {
        Proposal::all(self.document())
    }

    /// Returns the pending proposals that people should see.
    pub(crate) fn listed(&self) -> impl Iterator<Item = Proposal<'_>> {
        let withdrawn = abandoned_restores::withdrawn(self.document());
        self.proposals().filter(move |one| !withdrawn.contains(&one.id()))
    }
}

/// Every document that could be read.
#[derive(Debug)]
pub struct Places {
    /// The mesh's document first.
    pub read: Vec<Place>,
    /// Nodes and tenants that could not be read, with the reason.
    pub unread: BTreeMap<String, String>,
    /// Tenants that nodes refuse to show to this key.
    pub hidden: BTreeSet<String>,
    /// The names of retired tenants, which are read only with `--tenant`.
    pub retired: Vec<String>,
    /// The error if the key cannot be used. Then, only the mesh's document was read.
    pub no_key: Option<AdminError>,
}

impl Places {
    /// Reads the mesh's document and that of the tenant in `--tenant`. Without the flag, this is [`Places::read_all`].
    ///
    /// # Errors
    /// Like [`Places::read_all`]; also if the tenant cannot be read.
    pub fn read(env: &Env) -> Result<Self, AdminError> {
        Self::read_unless(env, |_| false)
    }

    /// Like [`Places::read`], without the tenants for which `is_read` returns true, because it has read them in another way.
    pub(crate) fn read_unless(env: &Env, is_read: impl FnMut(&TenantId) -> bool) -> Result<Self, AdminError> {
        Self::read_some(env, env.tenant_flag().map(|_| tenant_lookup::tenant_id(env, None)).transpose()?, is_read)
    }

    /// Reads the documents of the mesh and of all tenants in the context and on the nodes.
    ///
    /// # Errors
    /// If the key has no rights in any document that could be read.
    pub(crate) fn read_all(env: &Env) -> Result<Self, AdminError> {
        Self::read_some(env, None, |_| false)
    }

    fn read_some(
        env: &Env,
        named: Option<TenantId>,
        mut is_read: impl FnMut(&TenantId) -> bool,
    ) -> Result<Self, AdminError> {
        let signer = env.signer();
        let mesh = env.mesh_document()?.clone();
        let doors = connect::all_doors(env, &mesh.document);
        let mut responses = connect::statuses(env, &doors, env.mesh()?);
        // A context can still contain a node that was removed, which never answers again.
        let expected: BTreeSet<NodeId> = connect::expected_nodes(&mesh.document).iter().map(|card| card.node).collect();
        responses.retain(|(door, status)| status.is_ok() || door.node.is_none_or(|node| expected.contains(&node)));
        let unread = silent(&responses, &mesh.failed);
        let mut tenants = match named {
            Some(named) => BTreeMap::from([(named, String::new())]),
            None => known_tenants(env, &responses),
        };
        let ended = retired_tenants::among(responses.iter().map(|(_, status)| status.as_ref().ok()));
        let retired = tenants.extract_if(.., |tenant, _| named.is_none() && ended.contains(tenant));
        let retired = retired.map(|(_, name)| name).collect();
        let names = with_departed(Names::of_mesh(mesh.mesh()), env);
        let read = vec![Place { held: mesh, doors, names }];
        let mut places = Self { read, unread, hidden: BTreeSet::new(), retired, no_key: None };
        let signer = match signer {
            Ok(signer) => signer,
            Err(error) if named.is_some() => return Err(error),
            // The mesh's document is public.
            Err(error) => {
                if !tenants.is_empty() {
                    places.unread.insert("the tenants".to_owned(), error.to_string());
                    places.no_key = Some(error);
                }
                return Ok(places);
            }
        };
        let (mut refused, mut has_others) = (None, false);
        for (tenant, name) in &tenants {
            if is_read(tenant) {
                has_others = true;
                continue;
            }
            let what = format!("tenant {name} ({tenant})").replace("  ", " ");
            match connect::tenant_document(env, Some(&tenant.to_string()), NodeSelection::All) {
                Ok(FetchedTenant { held, doors }) => {
                    let names = with_former(principal_names(env, held.tenant()), &held.document);
                    places.read.push(Place { held, doors, names });
                }
                Err(error) if named.is_some() => return Err(error),
                // A refusal is normal for tenants of others, but not for the tenant of the context.
                Err(error) if env.context.tenant != Some(*tenant) && is_hidden(&error) => {
                    places.hidden.insert(what);
                }
                Err(error) => {
                    places.unread.insert(what, error.to_string());
                    refused.get_or_insert(error);
                }
            }
        }
        let is_operator = places.mesh().admins.contains_key(&signer.principal());
        if places.read.len() == 1 && !has_others && !is_operator && !tenants.is_empty() {
            return Err(refused.unwrap_or_else(|| {
                AdminError::usage(format!(
                    "{} may read no tenant and is not an operator of the mesh",
                    signer.principal()
                ))
                .hint("check that it is the right key, or pass another one with --as KEYFILE")
            }));
        }
        Ok(places)
    }

    pub fn mesh(&self) -> &MeshState {
        self.read[0].held.mesh()
    }

    /// Returns everything that could not be read.
    pub fn gaps(&self) -> Vec<Gap> {
        self.unread.iter().map(|(what, reason)| Gap { what: what.clone(), reason: reason.clone() }).collect()
    }
}

/// Returns true if nodes refuse a tenant to this key, as opposed to being unable to answer.
pub fn is_hidden(error: &AdminError) -> bool {
    let lacks = |code: &Option<Code>| matches!(code, Some(Code::NotServedHere | Code::NotFound));
    error.kind == ErrorKind::Refused && (error.is_denied() || error.answers.iter().all(lacks))
}

/// A door with its node's status, or the error.
type NodeResponse = (Door, Result<Status, ClientError>);

/// Returns nodes that answer at none of their addresses, and nodes that answer but did not return the mesh's document.
fn silent(responses: &[NodeResponse], failed: &[ClientError]) -> BTreeMap<String, String> {
    let up: BTreeSet<NodeId> = responses.iter().filter_map(|(_, status)| Some(status.as_ref().ok()?.node)).collect();
    let errors = responses.iter().filter_map(|(door, status)| {
        let of_document = failed.iter().find(|error| error.address() == door.address && error.code().is_some());
        // A node may refuse to show its status.
        let of_status = status.as_ref().err().filter(|error| error.code().is_none());
        let is_up = door.node.is_some_and(|node| up.contains(&node));
        Some((door, of_document.or(of_status.filter(|_| !is_up))?))
    });
    errors.map(|(door, error)| (format!("node {}", door.name), without_address(error))).collect()
}

/// Returns the tenants in the context and on the nodes, with their names.
fn known_tenants(env: &Env, responses: &[NodeResponse]) -> BTreeMap<TenantId, String> {
    let remembered = env.context.tenants.iter().map(|(name, tenant)| (*tenant, name.clone()));
    let mut tenants: BTreeMap<TenantId, String> =
        env.context.tenant.map(|tenant| (tenant, String::new())).into_iter().chain(remembered).collect();
    let documents =
        responses.iter().filter_map(|(_, status)| status.as_ref().ok()).flat_map(|status| &status.documents);
    let held = documents.filter(|held| env.context.mesh.is_none_or(|mesh| held.document != mesh.into()));
    tenants.extend(held.map(|held| (TenantId::from(held.document), held.name.clone())));
    tenants
}
