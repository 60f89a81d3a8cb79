//! Manage namespaces, their quotas, and the names of objects.
//!
//! In a tenant that needs several endorsements, every renaming needs them. Policies, tenant files and clients refer to
//! names, and the fold cannot see the last two, so no rule can tell which new name changes access.

use keymesh_advisor::partial_state::PartialState;
use keymesh_wire::body::{Body, Named, NewNamespace, Quota, Renaming, Scope};
use keymesh_wire::ids::NamespaceId;
use serde::Serialize;

use crate::error::{AdminError, ErrorKind};
use crate::key::of_clients;
use crate::plan::{Draft, Plan};
use crate::session::change_set::ChangeSet;
use crate::session::connect::NodeSelection;
use crate::session::env::Env;
use crate::session::names;
use crate::session::partial_tenant::{self, PartialTenant};
use crate::text::Render;
use crate::text::names::namespace_path;
use crate::text::natural_order::natural_key;
use crate::text::table::Table;
use crate::text::view::View;
use crate::volumes;

/// The result of `keymesh namespace list`.
#[derive(Debug, Serialize)]
pub struct NamespaceList {
    namespaces: Vec<NamespaceEntry>,
    /// True if the tenant has a quota for anything, so that the text has a column for them.
    #[serde(skip)]
    has_quotas: bool,
}

#[derive(Debug, Serialize)]
struct NamespaceEntry {
    namespace: NamespaceId,
    path: String,
    /// The number of its keyrings.
    keyrings: usize,
    /// The maximum number of keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    quota: Option<u64>,
}

/// What `keymesh namespace quota` adds to the JSON of its statement.
#[derive(Debug, Serialize)]
struct QuotaChange {
    scope: Scope,
    /// The maximum number of keys; `None` removes the limit.
    quota: Option<u64>,
}

/// What `keymesh namespace create` adds to the JSON of its statement.
#[derive(Debug, Serialize)]
struct CreatedNamespace<'a> {
    namespace: NamespaceId,
    path: &'a str,
}

/// What `keymesh rename` adds to the JSON of its statement.
#[derive(Debug, Serialize)]
struct RenamedObject<'a> {
    object: Named,
    name: &'a str,
}

impl NamespaceList {
    fn of(tenant: &PartialState) -> Self {
        let mut ids: Vec<NamespaceId> = tenant.namespaces().keys().copied().collect();
        ids.sort_by_cached_key(|id| (natural_key(namespace_path(tenant, *id)), *id));
        let entry = |id| NamespaceEntry {
            namespace: id,
            path: namespace_path(tenant, id),
            keyrings: tenant.keyrings().values().filter(|keyring| keyring.namespace == id).count(),
            quota: tenant.quotas().get(&Scope::Namespace(id)).copied(),
        };
        Self { namespaces: ids.into_iter().map(entry).collect(), has_quotas: !tenant.quotas().is_empty() }
    }
}

impl Render for NamespaceList {
    fn text(&self, view: &View) -> String {
        let titles = ["NAMESPACE", "ID", "KEYRINGS"].into_iter().chain(self.has_quotas.then_some("KEY LIMIT"));
        let mut table = Table::with_titles(titles.map(str::to_owned).collect());
        for entry in &self.namespaces {
            let limit = entry.quota.map(|quota| quota.to_string()).unwrap_or_default();
            let cells = [entry.path.clone(), entry.namespace.to_string(), entry.keyrings.to_string()];
            table.row(cells.into_iter().chain(self.has_quotas.then_some(limit)));
        }
        table.text(view, "no namespaces yet")
    }
}

/// Lists the namespaces.
pub fn list(env: &Env) -> Result<NamespaceList, AdminError> {
    partial_tenant::with(env, NodeSelection::All, |part| Ok(NamespaceList::of(part.tenant())))
}

/// Proposes a limit on the number of keys in a scope, or no limit.
pub fn set_quota(env: &Env, path: &str, keys: Option<u64>) -> Result<Plan, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| {
        let mut changes = ChangeSet::on_part(env, part)?;
        let scope = names::scope(changes.held.tenant(), path)?;
        changes.decide(env, &Body::SetQuota(Quota { scope, keys }))?;
        let path = path.to_owned();
        Ok(Draft::of(env, changes).send(NodeSelection::All, move |_, sent| {
            let verb = if sent.is_effective() { "may hold" } else { "is proposed to hold" };
            let number = keys.map_or_else(|| "any number of keys".to_owned(), |keys| format!("at most {keys} keys"));
            sent.outcome(format!("{path} {verb} {number}")).facts(QuotaChange { scope, quota: keys })
        }))
    })
}

/// Creates a namespace, whose parent has to exist.
pub fn create(env: &Env, path: &str) -> Result<Plan, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| create_in(env, part, path))
}

fn create_in(env: &Env, part: PartialTenant, path: &str) -> Result<Plan, AdminError> {
    let (parent, name) = match path.rsplit_once('/') {
        Some(_) => names::new_path(path).map(|(parent, name)| (Some(parent), name))?,
        None => (None, names::new_name(path)?),
    };
    let mut changes = ChangeSet::on_part(env, part)?;
    let parent = parent.map(|parent| names::namespace_at(changes.held.tenant(), parent)).transpose()?;
    let spaces = changes.held.tenant().namespaces().iter();
    let twins = spaces.filter(|(_, space)| space.parent == parent && space.names.contains(&name));
    names::ensure_free("namespace", path, twins.map(|(id, _)| id))?;
    let id = NamespaceId::from(changes.add(env, &Body::CreateNamespace(NewNamespace { parent, name }))?);
    let path = path.to_owned();
    Ok(Draft::of(env, changes.raced()).send(NodeSelection::First, move |_, sent| {
        sent.outcome(format!("namespace {path} is {id}")).facts(CreatedNamespace { namespace: id, path: &path })
    }))
}

/// Renames a namespace, keyring or key. With `force`, also one that clients of gateways find by its name.
pub fn rename(env: &Env, path: &str, name: &str, force: bool) -> Result<Plan, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| rename_in(env, part, path, name, force))
}

fn rename_in(env: &Env, part: PartialTenant, path: &str, name: &str, force: bool) -> Result<Plan, AdminError> {
    let mut changes = ChangeSet::on_part(env, part)?;
    let object = object(&mut changes.held, path)?;
    if !force {
        volumes::check_renaming(&mut changes.held, object)?;
    }
    if let Named::Key(id) = object
        && let Some(keyring) = changes.held.tenant().loaded_keys().get(&id).map(|key| key.keyring)
    {
        if !force {
            of_clients::check_renaming(&mut changes.held, &id)?;
        }
        changes.held.load_named(keyring, name)?;
    }
    if let Some(other) = neighbour(changes.held.tenant(), object, name) {
        return Err(AdminError::usage(format!(
            "cannot rename {path}: the name {name} is already used next to it, by {other}"
        ))
        .hint("choose another name"));
    }
    let (path, name) = (path.to_owned(), name.to_owned());
    changes.add(env, &changes.held.tenant().renaming(Renaming { object, name: name.clone() }))?;
    Ok(Draft::of(env, changes).send(NodeSelection::First, move |_, sent| {
        let what = match sent.is_effective() {
            true => format!("{path} is now called {name}"),
            false => format!("proposed to rename {path} to {name}"),
        };
        sent.outcome(what).facts(RenamedObject { object, name: &name })
    }))
}

/// Returns the id of another object of the same kind and parent with this name.
fn neighbour(tenant: &PartialState, object: Named, name: &str) -> Option<String> {
    match object {
        Named::Namespace(id) => {
            let parent = tenant.namespaces().get(&id)?.parent;
            let mut siblings =
                tenant.namespaces().iter().filter(|(other, space)| **other != id && space.parent == parent);
            siblings.find(|(_, space)| space.names.contains(name)).map(|(id, _)| id.to_string())
        }
        Named::Keyring(id) => {
            let parent = tenant.keyrings().get(&id)?.namespace;
            let mut siblings =
                tenant.keyrings().iter().filter(|(other, ring)| **other != id && ring.namespace == parent);
            siblings.find(|(_, ring)| ring.names.contains(name)).map(|(id, _)| id.to_string())
        }
        Named::Key(id) => {
            let parent = tenant.loaded_keys().get(&id)?.keyring;
            let mut others = tenant.loaded_keys().iter().filter(|(other, _)| **other != id);
            others.find(|(_, key)| key.has_name(parent, name)).map(|(id, _)| id.to_string())
        }
    }
}

fn object(part: &mut PartialTenant, text: &str) -> Result<Named, AdminError> {
    // A whole path wins over the names of keys and keyrings.
    if let (false, Ok(id)) = (text.contains('/'), names::namespace_at(part.tenant(), text)) {
        return Ok(Named::Namespace(id));
    }
    let key = match part.find_key(text) {
        Err(error @ AdminError { kind: ErrorKind::Disagree | ErrorKind::StoppedAnswering, .. }) => return Err(error),
        found => found,
    };
    let tenant = part.tenant();
    let tries = [
        names::namespace(tenant, text).map(Named::Namespace),
        names::keyring(tenant, text).map(Named::Keyring),
        key.map(Named::Key),
    ];
    let mut found = Vec::new();
    for attempt in tries {
        match attempt {
            Ok(named) => found.push(named),
            Err(error) if error.kind == ErrorKind::Ambiguous => return Err(error),
            Err(_) => {}
        }
    }
    match found.as_slice() {
        [one] => Ok(*one),
        [] => Err(AdminError::not_found("namespace, keyring or key", text, format!("tenant {}", tenant.name()))
            .hint("give a path such as payments/volumes/web-1, or an id")),
        several => {
            let ids = several.iter().map(|named| match named {
                Named::Namespace(id) => id.to_string(),
                Named::Keyring(id) => id.to_string(),
                Named::Key(id) => id.to_string(),
            });
            Err(AdminError::ambiguous("name", text, ids.collect()))
        }
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::ids::KeyId;

    use super::*;
    use crate::testing::golden::{assert_json_matches, assert_matches};

    const PAYMENTS: NamespaceId = NamespaceId::from_bytes([4; 32]);

    #[test]
    fn namespaces() {
        let entry = |number, path: &str, keyrings, quota| NamespaceEntry {
            namespace: NamespaceId::from_bytes([number; 32]),
            path: path.into(),
            keyrings,
            quota,
        };
        let namespaces = vec![entry(4, "payments", 2, Some(100)), entry(5, "payments/dev", 0, None)];
        assert_matches("namespace-list", &NamespaceList { namespaces, has_quotas: true });
    }

    #[test]
    fn changes_of_namespaces() {
        assert_json_matches("namespace-create", &CreatedNamespace { namespace: PAYMENTS, path: "payments" });
        assert_json_matches("namespace-quota", &QuotaChange { scope: Scope::Namespace(PAYMENTS), quota: Some(100) });
        assert_json_matches("namespace-quota-none", &QuotaChange { scope: Scope::Tenant, quota: None });
        let object = Named::Key(KeyId::from_bytes([7; 32]));
        assert_json_matches("rename", &RenamedObject { object, name: "web-primary" });
    }
}
