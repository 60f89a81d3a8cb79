//! `keymesh namespace` and `keymesh rename`: manage namespaces, their quotas, and the names of objects.

use clap::{Args, Subcommand};
use keymesh_admin::error::{AdminError, ErrorKind};
use keymesh_admin::key::of_clients;
use keymesh_admin::session::change_set::ChangeSet;
use keymesh_admin::session::connect::NodeSelection;
use keymesh_admin::session::env::Env;
use keymesh_admin::session::final_rights::ensure_final_rights;
use keymesh_admin::session::names;
use keymesh_admin::session::partial_tenant::{self, PartialTenant};
use keymesh_admin::text::Render;
use keymesh_admin::text::names::namespace_path;
use keymesh_admin::text::natural_order::natural_key;
use keymesh_admin::text::table::Table;
use keymesh_admin::text::view::{Detail, View};
use keymesh_mesh::state::TenantState;
use keymesh_wire::body::{Body, Named, NewNamespace, Quota, Renaming, Scope};
use keymesh_wire::ids::NamespaceId;
use keymesh_wire::name::new_name;
use keymesh_wire::text::trim_copied;
use serde::Serialize;

use crate::output::Output;

/// Manage namespaces.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a namespace; its parent must exist
    #[command(
        after_help = "Examples:\n  keymesh namespace create payments --tenant acme --as ann.key\n  keymesh namespace create payments/dev"
    )]
    Create {
        /// Path of the namespace, such as payments/dev
        path: String,
    },
    /// Propose a limit on the number of keys in a namespace, including everything below it
    #[command(after_help = "\
Examples:
  keymesh namespace quota payments 1000 --as ann.key
  keymesh namespace quota payments none
  keymesh namespace quota / 100000          # the whole tenant")]
    Quota {
        /// Scope of the limit: `/`, a namespace or a keyring, by path or id
        #[arg(value_name = "SCOPE-PATH")]
        scope: String,
        /// Maximum number of keys, not counting destroyed ones, or `none`
        #[arg(value_parser = quota_value)]
        keys: QuotaValue,
    },
    /// List namespaces
    #[command(after_help = "Example:\n  keymesh namespace list --tenant acme")]
    List,
}

/// Runs the subcommand.
pub fn run(env: &Env, command: Command) -> Result<Output, AdminError> {
    match command {
        Command::Create { path } => partial_tenant::with(env, NodeSelection::First, |part| create(env, part, &path)),
        Command::Quota { scope, keys: QuotaValue(keys) } => {
            partial_tenant::with(env, NodeSelection::First, |part| set_quota(env, part, &scope, keys))
        }
        Command::List => partial_tenant::with(env, NodeSelection::All, |part| {
            Ok(Output::of(&NamespaceList::of(part.tenant()), Detail::Summary))
        }),
    }
}

/// The result of `keymesh namespace list`.
#[derive(Debug, Serialize)]
struct NamespaceList {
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
    fn of(tenant: &TenantState) -> Self {
        let mut ids: Vec<NamespaceId> = tenant.namespaces.keys().copied().collect();
        ids.sort_by_cached_key(|id| (natural_key(namespace_path(tenant, *id)), *id));
        let entry = |id| NamespaceEntry {
            namespace: id,
            path: namespace_path(tenant, id),
            keyrings: tenant.keyrings.values().filter(|keyring| keyring.namespace == id).count(),
            quota: tenant.quotas.get(&Scope::Namespace(id)).copied(),
        };
        Self { namespaces: ids.into_iter().map(entry).collect(), has_quotas: !tenant.quotas.is_empty() }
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

/// A maximum number of keys, or no limit.
#[derive(Debug, Clone, Copy)]
pub struct QuotaValue(Option<u64>);

fn quota_value(text: &str) -> Result<QuotaValue, String> {
    match trim_copied(text).to_lowercase().as_str() {
        "none" => Ok(QuotaValue(None)),
        text => text.parse().map(|keys| QuotaValue(Some(keys))).map_err(|_| "write a number, or `none`".to_owned()),
    }
}

fn set_quota(env: &Env, part: PartialTenant, path: &str, keys: Option<u64>) -> Result<Output, AdminError> {
    let mut changes = ChangeSet::on_part(env, part)?;
    let scope = names::scope(changes.held.tenant(), path)?;
    ensure_final_rights(env, changes.held.tenant())?;
    changes.add(env, &Body::SetQuota(Quota { scope, keys }))?;
    let sent = changes.send(env, NodeSelection::All)?;
    let verb = if sent.is_effective() { "may hold" } else { "is proposed to hold" };
    let number = keys.map_or_else(|| "any number of keys".to_owned(), |keys| format!("at most {keys} keys"));
    Ok(sent.outcome(format!("{path} {verb} {number}")).facts(QuotaChange { scope, quota: keys }).into())
}

fn create(env: &Env, part: PartialTenant, path: &str) -> Result<Output, AdminError> {
    let (parent, name) = match path.rsplit_once('/') {
        Some(_) => names::new_path(path).map(|(parent, name)| (Some(parent), name))?,
        None => (None, names::new_name(path)?),
    };
    let mut changes = ChangeSet::on_part(env, part)?;
    let parent = parent.map(|parent| names::namespace_at(changes.held.tenant(), parent)).transpose()?;
    let spaces = changes.held.tenant().namespaces.iter();
    let twins = spaces.filter(|(_, space)| space.parent == parent && space.names.contains(&name));
    names::ensure_free("namespace", path, twins.map(|(id, _)| id))?;
    let id = NamespaceId::from(changes.add(env, &Body::CreateNamespace(NewNamespace { parent, name }))?);
    let sent = changes.send(env, NodeSelection::First)?;
    Ok(sent.outcome(format!("namespace {path} is {id}")).facts(CreatedNamespace { namespace: id, path }).into())
}

/// An object to rename, and its new name.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  keymesh rename payments/volumes/web-1 web-primary --as ann.key
  keymesh rename ring_51f0… volumes-b          # resolves an ambiguous name")]
pub struct Rename {
    /// Namespace, keyring or key, by path or id
    object: String,
    /// New name
    #[arg(value_parser = new_name)]
    name: String,
    /// Rename a key even if clients of gateways find it by its name
    #[arg(long)]
    force: bool,
}

/// Renames a namespace, keyring or key.
pub fn rename(env: &Env, rename: &Rename) -> Result<Output, AdminError> {
    partial_tenant::with(env, NodeSelection::First, |part| rename_in(env, part, rename))
}

fn rename_in(env: &Env, part: PartialTenant, rename: &Rename) -> Result<Output, AdminError> {
    let mut changes = ChangeSet::on_part(env, part)?;
    let object = object(&mut changes.held, &rename.object)?;
    if let Named::Key(id) = object
        && let Some(keyring) = changes.held.tenant().keys.get(&id).map(|key| key.keyring)
    {
        if !rename.force {
            of_clients::check_renaming(&mut changes.held, &id)?;
        }
        changes.held.load_named(keyring, &rename.name)?;
    }
    if let Some(other) = neighbour(changes.held.tenant(), object, &rename.name) {
        return Err(AdminError::usage(format!(
            "cannot rename {}: the name {} is already used next to it, by {other}",
            rename.object, rename.name
        ))
        .hint("choose another name"));
    }
    changes.add(env, &Body::Rename(Renaming { object, name: rename.name.clone() }))?;
    let sent = changes.send(env, NodeSelection::First)?;
    let message = format!("{} is now called {}", rename.object, rename.name);
    Ok(sent.outcome(message).facts(RenamedObject { object, name: &rename.name }).into())
}

/// Returns the id of another object of the same kind and parent with this name.
fn neighbour(tenant: &TenantState, object: Named, name: &str) -> Option<String> {
    match object {
        Named::Namespace(id) => {
            let parent = tenant.namespaces.get(&id)?.parent;
            let mut siblings =
                tenant.namespaces.iter().filter(|(other, space)| **other != id && space.parent == parent);
            siblings.find(|(_, space)| space.names.contains(name)).map(|(id, _)| id.to_string())
        }
        Named::Keyring(id) => {
            let parent = tenant.keyrings.get(&id)?.namespace;
            let mut siblings = tenant.keyrings.iter().filter(|(other, ring)| **other != id && ring.namespace == parent);
            siblings.find(|(_, ring)| ring.names.contains(name)).map(|(id, _)| id.to_string())
        }
        Named::Key(id) => {
            let parent = tenant.keys.get(&id)?.keyring;
            let mut others = tenant.keys.iter().filter(|(other, _)| **other != id);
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
        [] => Err(AdminError::not_found("namespace, keyring or key", text, format!("tenant {}", tenant.name))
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
