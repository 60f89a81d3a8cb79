//! Finds a tenant by name or short id.
//!
//! Tenant names are not unique: every node accepts new tenants, and two can have the same name. The id in the context wins,
//! because a node could otherwise offer a tenant of its own. Without one, the command fails if this key may read several
//! tenants with the name, and describes each of them. Tenants that the nodes refuse to this key are ignored, or an attacker
//! could block a name by creating another tenant with it. No other error removes a candidate.

use std::collections::BTreeSet;

use keymesh_client::mutant::{self, Mutant};
use keymesh_mesh::state::{Document, MeshState, TenantState};
use keymesh_wire::api::{DocumentStatus, Status};
use keymesh_wire::error::Code;
use keymesh_wire::ids::TenantId;
use keymesh_wire::spelling::nearest;

use super::connect::{self, FetchedTenant, NodeSelection};
use super::env::Env;
use super::names;
use super::places::is_hidden;
use crate::error::{AdminError, ErrorKind};
use crate::text::format::{count, list_words};
use crate::text::names::Names;
use crate::text::time::moment;

/// Returns the id of the given tenant, or of the one in the flag or context, or else of the user's only tenant.
///
/// # Errors
/// [`ErrorKind::Unset`], [`ErrorKind::NotFound`], and [`ErrorKind::Ambiguous`] for a name with several tenants.
pub fn tenant_id(env: &Env, named: Option<&str>) -> Result<TenantId, AdminError> {
    if let Some(start) = named.or(env.tenant_flag()).filter(|text| is_short_id(text)) {
        let (mesh, stored) = (env.mesh()?, documents(env)?);
        let stored = stored.into_iter().filter(|held| held.document != mesh.into()).map(|held| held.document.into());
        let known: BTreeSet<TenantId> =
            stored.chain(env.context.tenants.values().copied()).chain(env.context.tenant).collect();
        if let Some(id) = names::beginning("tenant", start, TenantId::PREFIX, known.into_iter())? {
            return Ok(id);
        }
    }
    let Some(name) = named.or(env.tenant_flag()).filter(|text| !text.starts_with("ten_")) else {
        return match env.tenant_offline(named) {
            Err(error) if error.kind == ErrorKind::Unset => default_tenant(env, error),
            known => known?.ok_or_else(AdminError::no_tenant),
        };
    };
    if mutant::is(Mutant::FirstNamesakeChosen)
        && let Some(first) = documents(env)?.iter().find(|held| held.name == name)
    {
        return Ok(first.document.into());
    }
    if let Some(remembered) = env.context.tenants.get(name) {
        return Ok(*remembered);
    }
    let candidates = called(env, name)?;
    let Some(first) = candidates.first() else {
        return Err(AdminError::not_found("tenant", name, "the documents on these nodes").hint(format!(
            "{}only the nodes on which a tenant is placed know it; name one (--node), or give its id",
            similar(env, name).map(|similar| format!("did you mean `{similar}`? ")).unwrap_or_default()
        )));
    };
    if candidates.len() == 1 {
        return Ok(*first);
    }
    // One node's refusal is not enough while others are down or busy.
    let is_final = |code: &Option<Code>| {
        matches!(code, Some(Code::Refused | Code::NotAuthorised | Code::NotServedHere | Code::NotFound))
    };
    let readable = candidates.iter().filter_map(|id| match TenantMatch::read(env, *id) {
        Err(error) if is_hidden(&error) && error.answers.iter().all(is_final) => None,
        read => Some(read.unwrap_or_else(|error| TenantMatch { id: *id, words: format!("{id} ({error})") })),
    });
    let readable: Vec<TenantMatch> = readable.collect();
    match readable.as_slice() {
        [only] => Ok(only.id),
        [] => Err(AdminError::ambiguous("tenant", name, candidates.iter().map(ToString::to_string).collect())),
        several => {
            let each: Vec<&str> = several.iter().map(|twin| twin.words.as_str()).collect();
            Err(AdminError::new(ErrorKind::Ambiguous, format!("several tenants are called {name}"))
                .hint(format!("select one by its id (--tenant ID):\n  {}", each.join("\n  "))))
        }
    }
}

/// A tenant's name with the result of reading it.
pub(crate) type OwnTenant = (String, Result<FetchedTenant, AdminError>);

/// Reads the tenants in the context, and the one that commands use without a name. Each comes with its name.
///
/// Other tenants on the nodes are left out, because a node can invent one.
pub(crate) fn own_tenants(env: &Env) -> Vec<OwnTenant> {
    let read = |name: &str| connect::tenant_document(env, Some(name), NodeSelection::First);
    let mut tenants = Vec::from_iter(env.context.tenants.keys().map(|name| (name.clone(), read(name))));
    let default = tenant_id(env, None).ok().filter(|id| env.context.tenants.values().all(|known| known != id));
    if let Some(default) = default.and_then(|id| read(&id.to_string()).ok()) {
        tenants.push((default.held.tenant().name.clone(), Ok(default)));
    }
    tenants
}

/// Chooses a tenant for a user who has named none, or returns `unset`. Most nodes have to answer, because one alone could hide the
/// real tenant.
fn default_tenant(env: &Env, unset: AdminError) -> Result<TenantId, AdminError> {
    let Ok(answers) = statuses(env) else { return Err(unset) };
    let Some(members) = env.mesh_state() else { return Err(unset) };
    let (answered, nodes) = (answers.len(), members.nodes.len().max(env.context.nodes.len()));
    if answered * 2 <= nodes {
        return Err(
            unset.hint(format!("only {answered} of {nodes} nodes answered, too few to choose a tenant for you"))
        );
    }
    only_tenant(env, members, answers).ok_or(unset)
}

/// Returns the mesh's only tenant, if an operator created it and the user is one of its admins, and makes it the default.
///
/// Founders join a mesh before it has a tenant, so their invitations cannot name it. A node cannot plant a tenant here,
/// because it lacks an operator's signature.
fn only_tenant(env: &Env, members: &MeshState, answers: Vec<Status>) -> Option<TenantId> {
    let mesh = env.mesh().ok()?;
    let stored = answers.into_iter().flat_map(|status| status.documents);
    let stored = stored.map(|held| held.document).filter(|id| *id != mesh.into());
    let mut stored: BTreeSet<TenantId> = stored.map(TenantId::from).collect();
    let id = stored.pop_first().filter(|_| stored.is_empty())?;
    let user = env.signer().ok()?.principal();
    let FetchedTenant { held, .. } = connect::tenant_document(env, Some(&id.to_string()), NodeSelection::First).ok()?;
    let creator = held.document.graph().entries().first()?.statement.author();
    let is_own = held.tenant().admins.contains_key(&user) && members.admins.contains_key(&creator);
    is_own.then(|| env.choose_default_tenant(id, &held.tenant().name))?;
    Some(id)
}

/// Returns true for the start of a tenant's id, as tables print it.
fn is_short_id(text: &str) -> bool {
    names::id_prefix(text, TenantId::PREFIX).is_some() && text.parse::<TenantId>().is_err()
}

/// Returns the tenants with this name that the nodes store.
fn called(env: &Env, name: &str) -> Result<BTreeSet<TenantId>, AdminError> {
    let mesh = env.mesh()?;
    let tenants = documents(env)?.into_iter().filter(|held| held.name == name && held.document != mesh.into());
    Ok(tenants.map(|held| TenantId::from(held.document)).collect())
}

/// Returns the name of a tenant with a similar spelling.
fn similar(env: &Env, name: &str) -> Option<String> {
    let mesh = env.mesh().ok()?;
    let stored = documents(env).unwrap_or_default();
    let stored = stored.iter().filter(|held| held.document != mesh.into()).map(|held| held.name.as_str());
    nearest(name, stored.chain(env.context.tenants.keys().map(String::as_str))).map(str::to_owned)
}

/// Returns all documents that the nodes store, once for each node.
fn documents(env: &Env) -> Result<Vec<DocumentStatus>, AdminError> {
    Ok(statuses(env)?.into_iter().flat_map(|status| status.documents).collect())
}

/// Returns the status of each node that answers; at least one.
fn statuses(env: &Env) -> Result<Vec<Status>, AdminError> {
    let answers = connect::statuses(env, &env.doors(), env.mesh()?);
    if answers.iter().all(|(_, answer)| answer.is_err()) {
        let failed = answers.into_iter().filter_map(|(_, answer)| answer.err()).collect();
        return Err(AdminError::no_node_succeeded("no node listed its tenants", failed));
    }
    Ok(answers.into_iter().filter_map(|(_, answer)| answer.ok()).collect())
}

/// Returns the name under which the nodes store a tenant, or `None` if no node that answers has it.
///
/// # Errors
/// If no node answers.
pub fn stored_name(env: &Env, id: TenantId) -> Result<Option<String>, AdminError> {
    let documents = documents(env)?;
    Ok(documents.into_iter().find(|held| held.document == id.into()).map(|held| held.name))
}

/// One of several tenants with the same name, as far as this key may read it.
struct TenantMatch {
    id: TenantId,
    words: String,
}

impl TenantMatch {
    fn read(env: &Env, id: TenantId) -> Result<Self, AdminError> {
        let FetchedTenant { held, .. } = connect::tenant_document(env, Some(&id.to_string()), NodeSelection::First)?;
        Ok(Self { id, words: described(&held.document, held.tenant()) })
    }
}

/// Describes a tenant so that it can be distinguished from others with the same name.
fn described(document: &Document, tenant: &TenantState) -> String {
    let begun = document.graph().entries().first().map(|entry| moment(entry.statement.time())).unwrap_or_default();
    let admins = Names::default().with_tenant(tenant).sorted(tenant.admins.keys());
    let content = match (tenant.namespaces.len(), tenant.keys.len()) {
        (0, 0) => "empty".to_owned(),
        (namespaces, keys) => format!("{}, {}", count(namespaces, "namespace"), count(keys, "key")),
    };
    format!("{} ({content}; created {begun}; admins: {})", tenant.tenant, list_words(&admins))
}

/// Adds the other tenants with the same name to the error that the nodes do not show the one in the context.
pub(crate) fn with_namesakes(env: &Env, named: Option<&str>, tenant: TenantId, error: AdminError) -> AdminError {
    let name = named.or(env.tenant_flag()).filter(|name| is_hidden(&error) && env.context.tenants.contains_key(*name));
    let others = name.map(|name| namesakes(env, name)).unwrap_or_default();
    let others: Vec<String> = others.iter().filter(|other| **other != tenant).map(ToString::to_string).collect();
    match others.is_empty() {
        true => error,
        false => {
            error.hint(format!("nodes also show {} with this name; if that is yours, give its id", list_words(&others)))
        }
    }
}

/// Returns the tenants that already have this name, according to the nodes and the context.
pub(crate) fn namesakes(env: &Env, name: &str) -> BTreeSet<TenantId> {
    let remembered = env.context.tenants.get(name).copied();
    called(env, name).unwrap_or_default().into_iter().chain(remembered).collect()
}

/// Returns the error for a name that the `known` tenants already have.
pub fn taken(env: &Env, name: &str, known: &BTreeSet<TenantId>) -> AdminError {
    let each = known.iter().map(|id| {
        TenantMatch::read(env, *id)
            .map_or_else(|_| format!("{id} (its admins are not shown to this key)"), |twin| twin.words)
    });
    AdminError::usage(format!(
        "a tenant {name} exists already: {}. Nothing was created; use it with --tenant {name}, choose another name, or \
         pass --allow-same-name to create a second one, which makes both selectable by id only",
        each.collect::<Vec<_>>().join("; ")
    ))
}
