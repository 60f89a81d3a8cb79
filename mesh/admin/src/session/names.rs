//! Finds objects by path, by the last part of it, or by id. An ambiguous name is refused with all that it matches, never
//! guessed. A whole path always wins, so that a new object elsewhere does not change what a script means.

use std::collections::BTreeSet;
use std::path::Path;
use std::str::FromStr;

use keymesh_advisor::partial_state::PartialState;
use keymesh_advisor::policy::review::attestable;
use keymesh_advisor::proposal::list::Tally;
use keymesh_client::keyfile::KeyKind;
use keymesh_mesh::evidence::forms::{instance_of_link, instance_rule};
use keymesh_mesh::state::tenant::Lookup;
use keymesh_mesh::state::{MeshState, TenantState};
use keymesh_wire::body::{NodeCard, Person, Scope};
use keymesh_wire::ids::{IdError, KeyId, KeyringId, NamespaceId, NodeId, PrincipalId, StatementId};
use keymesh_wire::name;
use keymesh_wire::spelling::nearest;
use keymesh_wire::text::trim_copied;

use super::env::Env;
use super::signer;
use crate::error::{AdminError, ErrorKind};
use crate::text::ids::MIN_ID_DIGITS;
use crate::text::names::{Names, key_path, keyring_path, namespace_path};

/// Parses a person given as `NAME=ID` or `NAME=KEYFILE`.
pub fn person(text: &str) -> Result<Person, AdminError> {
    let text = trim_copied(text);
    let wrong =
        || AdminError::usage(format!("`{text}` is not NAME=ID or NAME=KEYFILE, such as ann=who_51f0… or ann=ann.key"));
    let (name, id) = text.split_once('=').filter(|(name, id)| !name.is_empty() && !id.is_empty()).ok_or_else(wrong)?;
    let principal = match id.starts_with("who_") {
        true => principal(id)?,
        false => match signer::whose(Path::new(id))? {
            (KeyKind::Person, principal) => principal,
            // Only a person's key signs statements, so a person with another key could do nothing.
            (kind, _) => {
                return Err(AdminError::usage(format!(
                    "{id} holds the key of a {kind}, with which {name} could not sign"
                ))
                .hint(format!("create one with `keymesh person new {name} --out FILE`")));
            }
        },
    };
    Ok(Person { principal, name: new_name(name)? })
}

/// Parses several persons. Each needs a unique name and a unique key, because commands accept either.
pub fn people(texts: &[String]) -> Result<Vec<Person>, AdminError> {
    let mut people: Vec<Person> = Vec::new();
    for text in texts {
        let new = person(text)?;
        if let Some(known) = people.iter().find(|known| known.name == new.name) {
            return Err(AdminError::usage(format!(
                "the name {} is given to both {} and {}",
                new.name, known.principal, new.principal
            ))
            .hint("use different names"));
        }
        if let Some(known) = people.iter().find(|known| known.principal == new.principal) {
            return Err(AdminError::usage(format!(
                "{} and {} have the same key, {}",
                known.name, new.name, new.principal
            ))
            .hint("each person needs a separate key"));
        }
        people.push(new);
    }
    Ok(people)
}

/// Parses a principal given by id, or by a key file of any kind.
pub fn principal(text: &str) -> Result<PrincipalId, AdminError> {
    let path = Path::new(text);
    match text.parse() {
        Ok(id) => Ok(id),
        Err(error) if text.starts_with(PrincipalId::PREFIX) && !path.exists() => Err(AdminError::usage(error)),
        Err(_) => Ok(signer::whose(path)?.1),
    }
}

/// Checks a name for something new; see [`keymesh_wire::name`].
pub fn new_name(text: &str) -> Result<String, AdminError> {
    Ok(name::new_name(text)?)
}

/// Returns the number of endorsements for this many admins, unless they choose one. With two, the loss of one key would stop them.
pub(crate) fn usual_endorsements(admins: usize) -> u8 {
    if admins >= 3 { 2 } else { 1 }
}

/// Checks the number of endorsements for guarded changes of a new tenant or mesh, which this many people begin.
pub fn ensure_endorsements(endorsements: u8, people: usize) -> Result<(), AdminError> {
    if (1..=people).contains(&usize::from(endorsements)) {
        return Ok(());
    }
    let range = match people {
        1 => "1, because this command names one person".to_owned(),
        people => format!("1 to {people}, because this command names {people} people"),
    };
    Err(AdminError::new(ErrorKind::Statement, format!("--endorsements has to be {range}")))
}

/// Splits the path of something new into its parent, which must exist, and its name.
pub(crate) fn new_path(path: &str) -> Result<(&str, String), AdminError> {
    let (parent, name) = parent_and_name(path)?;
    Ok((parent, new_name(name)?))
}

/// Parses an instance id in the form that evidence uses. A ticket for any other form would never match.
pub fn instance(text: &str) -> Result<String, String> {
    let written = trim_copied(text).to_lowercase();
    let instance = instance_of_link(&written).unwrap_or(written);
    match attestable("instance", &instance) {
        Ok(()) => Ok(instance),
        Err(_) if instance.starts_with("i-") => Err(format!("the account is missing: {}", instance_rule("aws"))),
        Err(form) => Err(form.to_owned()),
    }
}

/// Finds a node by name, id or prefix of the id.
pub fn node<'a>(mesh: &'a MeshState, text: &str) -> Result<&'a NodeCard, AdminError> {
    let name = trim_copied(text).to_lowercase();
    let fits = |card: &&NodeCard| card.name == name || begins(&card.node.to_string(), "who_", text);
    let ids: Vec<&NodeCard> = mesh.nodes.values().filter(fits).collect();
    let known = || Names::of_mesh(mesh).sorted(mesh.nodes.keys()).join(", ");
    match ids.as_slice() {
        [one] => Ok(one),
        [] => {
            let missing = AdminError::not_found("node", text, format!("mesh {}", mesh.name)).hint(format!(
                "admitted nodes: {}",
                if mesh.nodes.is_empty() { "none yet".to_owned() } else { known() }
            ));
            let proposals = Tally::of_mesh(mesh);
            Err(match (proposals.lacking().any(|one| one.kind == "admit-node"), proposals.has("admit-node")) {
                (true, _) => missing.hint("admissions wait until other operators approve them: see `keymesh pending`"),
                (false, true) => missing.hint("agreed admissions wait for the mesh's voters: see `keymesh status`"),
                (false, false) => missing,
            })
        }
        several => Err(ambiguous("node", text, several.iter().map(|card| card.node.to_string()))),
    }
}

/// Finds several nodes, separated by spaces or commas. Refuses duplicates.
pub fn nodes<'a>(mesh: &'a MeshState, texts: &[String]) -> Result<Vec<&'a NodeCard>, AdminError> {
    let mut found: Vec<&NodeCard> = Vec::new();
    for text in texts.iter().flat_map(|text| text.split(',')).filter(|text| !text.trim().is_empty()) {
        let card = node(mesh, text)?;
        if found.iter().any(|known| known.node == card.node) {
            return Err(AdminError::usage(format!("node {} is named twice", card.name)));
        }
        found.push(card);
    }
    Ok(found)
}

/// Finds a statement among `candidates` by its id or a prefix of at least four digits.
pub fn statement(text: &str, candidates: &BTreeSet<StatementId>) -> Result<StatementId, AdminError> {
    let fits: Vec<_> = candidates.iter().filter(|id| begins(&id.to_string(), "stm_", text)).copied().collect();
    match fits.as_slice() {
        [one] => Ok(*one),
        [] => Err(AdminError::not_found("pending proposal", text, "the mesh and the tenants that this key may read")
            .hint("see `keymesh pending`")),
        several => Err(ambiguous("proposal", text, several.iter().map(ToString::to_string))),
    }
}

/// Returns true if `text` is an id, or a prefix at least as long as in lists.
pub(crate) fn is_id_prefix(id: &str, prefix: &str, text: &str) -> bool {
    begins_with(id, prefix, text, MIN_ID_DIGITS)
}

fn begins(id: &str, prefix: &str, text: &str) -> bool {
    begins_with(id, prefix, text, 4)
}

/// Returns true if `text` is a prefix of an id with at least `least` digits.
fn begins_with(id: &str, prefix: &str, text: &str, least: usize) -> bool {
    // Tables and messages show ids as `stm_51f0a2c4…`.
    let text = trim_copied(text).trim_end_matches(['.', '…']).to_ascii_lowercase();
    let digits = text.strip_prefix(prefix).unwrap_or(&text);
    digits.len() >= least && id.strip_prefix(prefix).is_some_and(|id| id.starts_with(digits))
}

/// Returns true if `text` is a person's name or id, or a prefix of the id at least as long as in lists.
pub fn is_called(text: &str, name: &str, id: &PrincipalId) -> bool {
    name == text || text.starts_with("who_") && begins_with(&id.to_string(), "who_", text, MIN_ID_DIGITS)
}

/// Returns `text` in the form that nodes accept if it is a prefix of an id, at least as long as in lists.
pub fn id_prefix(text: &str, prefix: &str) -> Option<String> {
    let written: String = trim_copied(text).chars().filter(|character| !character.is_whitespace()).collect();
    let written = written.trim_end_matches(['.', '…']).to_ascii_lowercase();
    let digits = written.strip_prefix(prefix)?.strip_prefix('_')?;
    let is_one = (MIN_ID_DIGITS..=64).contains(&digits.len()) && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_one.then_some(written)
}

/// Finds the id in `known` that equals `text` or has it as a prefix, at least as long as in lists.
pub fn beginning<T: Copy + ToString>(
    kind: &'static str,
    text: &str,
    prefix: &str,
    known: impl Iterator<Item = T>,
) -> Result<Option<T>, AdminError> {
    let prefix = format!("{prefix}_");
    let fits: Vec<T> = known.filter(|id| begins_with(&id.to_string(), &prefix, text, MIN_ID_DIGITS)).collect();
    match fits.as_slice() {
        [] => Ok(None),
        [one] => Ok(Some(*one)),
        several => Err(ambiguous(kind, text, several.iter().map(ToString::to_string))),
    }
}

/// Returns an error if objects with this path are `known`, so that no other one gets it.
pub fn ensure_free<T: ToString>(kind: &str, path: &str, known: impl Iterator<Item = T>) -> Result<(), AdminError> {
    let known: Vec<String> = known.map(|id| id.to_string()).collect();
    if known.is_empty() {
        return Ok(());
    }
    Err(AdminError::usage(format!("{kind} {path} exists already: {}", known.join(", "))))
}

fn ambiguous(kind: &'static str, name: &str, ids: impl Iterator<Item = String>) -> AdminError {
    AdminError::ambiguous(kind, name, ids.collect())
}

fn not_found(kind: &'static str, tenant: &PartialState, name: &str, hint: &str) -> AdminError {
    let namespaces = || tenant.namespaces().keys().map(|id| namespace_path(tenant, *id));
    let keyrings = || tenant.keyrings().keys().map(|id| keyring_path(tenant, id));
    let paths: Vec<String> = match kind {
        "namespace" => namespaces().collect(),
        "keyring" => keyrings().collect(),
        "namespace or keyring" => namespaces().chain(keyrings()).collect(),
        "key" => tenant.loaded_keys().keys().map(|id| key_path(tenant, id)).collect(),
        _ => Vec::new(),
    };
    let hint = match nearest(trim_copied(name), paths.iter().map(String::as_str)) {
        Some(near) => format!("did you mean `{near}`? {hint}"),
        None => hint.to_owned(),
    };
    AdminError::not_found(kind, name, format!("tenant {}", tenant.name())).hint(hint)
}

fn unique<T: ToString>(
    kind: &'static str,
    tenant: &PartialState,
    name: &str,
    found: Lookup<T>,
    hint: &str,
) -> Result<T, AdminError> {
    match found {
        Lookup::One(id) => Ok(id),
        Lookup::Ambiguous(ids) => Err(ambiguous(kind, name, ids.iter().map(ToString::to_string))),
        Lookup::None => Err(not_found(kind, tenant, name, hint)),
    }
}

/// Finds an object of a tenant by id, by a prefix of the id, or else by path, because a name may start like an id
/// (`key_backup`).
fn find<T: FromStr<Err = IdError> + Copy + PartialEq + ToString>(
    (kind, prefix): (&'static str, &str),
    text: &str,
    mut known: impl Iterator<Item = T>,
    missing: impl FnOnce() -> AdminError,
    by_path: impl FnOnce(&str) -> Result<T, AdminError>,
) -> Result<T, AdminError> {
    match text.parse() {
        Ok(id) => known.find(|known| *known == id).ok_or_else(missing),
        Err(error) => {
            if trim_copied(text).starts_with(&format!("{prefix}_"))
                && let Some(id) = beginning(kind, trim_copied(text), prefix, known)?
            {
                return Ok(id);
            }
            // Names are in lower case.
            by_path(&trim_copied(text).trim_end_matches('/').to_lowercase()).map_err(|missing| match missing {
                AdminError { kind: ErrorKind::NotFound | ErrorKind::Usage, .. } if is_like_id(text) => {
                    AdminError::usage(error)
                }
                other => other,
            })
        }
    }
}

/// Returns true if a text was probably meant as an id: a short word and hex digits, perhaps too few.
fn is_like_id(text: &str) -> bool {
    let digits = trim_copied(text).split_once('_').map_or("", |(_, digits)| digits).trim_end_matches(['.', '…']);
    digits.len() >= 4 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the object that a `whole` path names, or else the only one whose name is `text`. `called` returns the objects with a
/// name, and their paths.
fn or_last_part<T>(
    kind: &'static str,
    text: &str,
    whole: Result<T, AdminError>,
    called: impl FnOnce(&str) -> Vec<(T, String)>,
) -> Result<T, AdminError> {
    let name = trim_copied(text).to_lowercase();
    let missing = match whole {
        Err(error) if error.kind != ErrorKind::Ambiguous && !name.contains('/') => error,
        whole => return whole,
    };
    let mut found = called(&name);
    if found.len() > 1 {
        let paths: BTreeSet<String> = found.into_iter().map(|(_, path)| path).collect();
        let paths = paths.into_iter().collect::<Vec<_>>().join(", ");
        return Err(AdminError::new(ErrorKind::Ambiguous, format!("{kind} `{name}` is ambiguous: {paths}"))
            .hint("give its whole path, or its id"));
    }
    found.pop().map(|(id, _)| id).ok_or(missing)
}

fn namespaces_called(tenant: &PartialState, name: &str) -> Vec<(NamespaceId, String)> {
    let called = tenant.namespaces().iter().filter(|(_, namespace)| namespace.names.contains(name));
    called.map(|(id, _)| (*id, namespace_path(tenant, *id))).collect()
}

fn keyrings_called(tenant: &PartialState, name: &str) -> Vec<(KeyringId, String)> {
    let called = tenant.keyrings().iter().filter(|(_, keyring)| keyring.names.contains(name));
    called.map(|(id, _)| (*id, keyring_path(tenant, id))).collect()
}

/// Finds a namespace by path (`payments/dev`), name (`dev`) or id.
pub fn namespace(tenant: &PartialState, text: &str) -> Result<NamespaceId, AdminError> {
    or_last_part("namespace", text, namespace_at(tenant, text), |name| namespaces_called(tenant, name))
}

/// Finds a namespace by its whole path or its id, such as the parent in a path.
pub(crate) fn namespace_at(tenant: &PartialState, text: &str) -> Result<NamespaceId, AdminError> {
    let hint = "see `keymesh namespace list`, or create one with `keymesh namespace create`";
    let missing = || not_found("namespace", tenant, text, hint);
    let known = tenant.namespaces().keys().copied();
    find(("namespace", NamespaceId::PREFIX), text, known, missing, |path| {
        unique("namespace", tenant, path, tenant.find_namespace(path), hint)
    })
}

/// Finds a keyring by path (`payments/volumes`), name (`volumes`) or id.
pub fn keyring(tenant: &PartialState, text: &str) -> Result<KeyringId, AdminError> {
    // `payments/web-1` means the namespace `payments`, even if a team elsewhere gave a keyring this name.
    or_last_part("keyring", text, keyring_at(tenant, text), |name| match tenant.find_namespace(name) {
        Lookup::None => keyrings_called(tenant, name),
        Lookup::One(_) | Lookup::Ambiguous(_) => Vec::new(),
    })
}

fn keyring_at(tenant: &PartialState, text: &str) -> Result<KeyringId, AdminError> {
    let hint = "see `keymesh keyring list`, or create one with `keymesh keyring create`";
    let missing = || not_found("keyring", tenant, text, hint);
    find(("keyring", KeyringId::PREFIX), text, tenant.keyrings().keys().copied(), missing, |path| {
        let (parent, name) = parent_and_name(path).map_err(|_| unknown_name(missing()))?;
        unique("keyring", tenant, path, tenant.find_keyring(namespace_at(tenant, parent)?, name), hint)
    })
}

/// Finds a key by path (`payments/volumes/web-1`), by its end (`volumes/web-1`, `web-1`) or by id.
pub fn key(tenant: &PartialState, text: &str) -> Result<KeyId, AdminError> {
    let hint = "see `keymesh key list`, or create one with `keymesh key create`";
    let missing = || not_found("key", tenant, text, hint);
    let whole = find(("key", KeyId::PREFIX), text, tenant.loaded_keys().keys().copied(), missing, |path| {
        let (parent, name) = parent_and_name(path).map_err(|_| unknown_name(missing()))?;
        unique("key", tenant, path, tenant.find_key(keyring(tenant, parent)?, name), hint)
    });
    or_last_part("key", text, whole, |name| {
        let called = tenant.loaded_keys().iter().filter(|(_, key)| key.has_name(key.keyring, name));
        called.map(|(id, _)| (*id, key_path(tenant, id))).collect()
    })
}

/// Gives the error for a name that is no path the exit status on which scripts rely.
fn unknown_name(missing: AdminError) -> AdminError {
    AdminError { kind: ErrorKind::Usage, ..missing }
}

/// Finds the scope of a policy or role: `/` for the whole tenant, or else a namespace or keyring.
pub fn scope(tenant: &PartialState, text: &str) -> Result<Scope, AdminError> {
    or_last_part("scope", text, scope_at(tenant, text), |name| {
        let namespaces = namespaces_called(tenant, name).into_iter().map(|(id, path)| (Scope::Namespace(id), path));
        namespaces
            .chain(keyrings_called(tenant, name).into_iter().map(|(id, path)| (Scope::Keyring(id), path)))
            .collect()
    })
}

fn scope_at(tenant: &PartialState, text: &str) -> Result<Scope, AdminError> {
    if trim_copied(text) == "/" {
        return Ok(Scope::Tenant);
    }
    if text.parse::<KeyringId>().is_ok() {
        return keyring_at(tenant, text).map(Scope::Keyring);
    }
    if text.parse::<NamespaceId>().is_ok() {
        return namespace_at(tenant, text).map(Scope::Namespace);
    }
    match (namespace_at(tenant, text), keyring_at(tenant, text)) {
        (Ok(space), Ok(ring)) => Err(ambiguous("scope", text, [space.to_string(), ring.to_string()].into_iter())),
        (Err(error), _) | (_, Err(error)) if error.kind == ErrorKind::Ambiguous => Err(error),
        (Ok(space), Err(_)) => Ok(Scope::Namespace(space)),
        (Err(_), Ok(ring)) => Ok(Scope::Keyring(ring)),
        _ => Err(not_found("namespace or keyring", tenant, text, "`/` is the whole tenant")),
    }
}

/// Splits a path into its parent and its last component.
pub(crate) fn parent_and_name(path: &str) -> Result<(&str, &str), AdminError> {
    let parts = path.rsplit_once('/').filter(|(parent, name)| !parent.is_empty() && !name.is_empty());
    parts.ok_or_else(|| {
        AdminError::usage(format!("`{path}` is not a complete path"))
            .hint("name a keyring as in payments/volumes, and a key as in payments/volumes/web-1")
    })
}

/// Finds a node on which a tenant is placed, by its name in the mesh, its id, or a prefix of the id.
pub(crate) fn placed_node(tenant: &TenantState, names: &Names, text: &str) -> Result<NodeId, AdminError> {
    node_among(tenant.nodes.keys().copied().collect(), tenant, names, text)
}

/// Like [`placed_node`], but also finds a displaced node that still has a share.
pub(crate) fn placed_node_or_custodian(tenant: &TenantState, names: &Names, text: &str) -> Result<NodeId, AdminError> {
    let custodians =
        tenant.kept_roots().flat_map(|root| &root.committees).flat_map(|committee| &committee.spec.members);
    node_among(tenant.nodes.keys().chain(custodians).copied().collect(), tenant, names, text)
}

fn node_among(nodes: BTreeSet<NodeId>, tenant: &TenantState, names: &Names, text: &str) -> Result<NodeId, AdminError> {
    let name = trim_copied(text).to_lowercase();
    let fits = |id: &&NodeId| names.name(id) == name || begins(&id.to_string(), "who_", text);
    let found: Vec<NodeId> = nodes.iter().filter(fits).copied().collect();
    match found.as_slice() {
        [one] => Ok(*one),
        [] => {
            let hint = format!("nodes of this tenant: {}", names.sorted(&nodes).join(", "));
            Err(not_found("node", tenant, text, &hint))
        }
        several => Err(ambiguous("node", text, several.iter().map(ToString::to_string))),
    }
}

/// Returns the names of all principals in a tenant. Nodes have their names from the mesh; without it, the context, or
/// else their ids.
pub fn principal_names(env: &Env, tenant: &PartialState) -> Names {
    let mesh = env.mesh_state().map(Names::of_mesh).unwrap_or_default();
    let remembered = env.context.nodes.iter().fold(mesh, |names, node| names.with(node.node, node.name.clone()));
    super::author::with_departed(remembered.with_tenant(tenant), env)
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;
    use crate::testing::document::TestDocument;
    use crate::text::ids::short;

    #[test]
    fn a_statement_is_found_by_a_unique_prefix_of_its_id() {
        let mut other = [7; 32];
        other[31] = 8;
        let ids = [[7; 32], other, [9; 32]].map(StatementId::from_bytes);
        let candidates = BTreeSet::from(ids);
        assert_eq!(statement("stm_0909", &candidates).expect("one"), ids[2]);
        assert_eq!(statement("09090909", &candidates).expect("one"), ids[2]);
        let kind = |text| statement(text, &candidates).expect_err("not one").kind;
        assert_eq!((kind("stm_0707"), kind("09")), (ErrorKind::Ambiguous, ErrorKind::NotFound), "09 is too short");
    }

    #[test]
    fn an_invalid_instance_name_is_refused_with_the_rule_of_its_kind() {
        assert_eq!(instance(" join:Rack-7\n").as_deref(), Ok("join:rack-7"));
        assert!(instance("join:a b").is_err_and(|error| error.contains("join:NAME") && !error.contains("aws")));
        assert!(instance("i-0abc").is_err_and(|error| error.contains("account")));
    }

    #[test]
    fn paths_split_into_parent_and_name() {
        assert_eq!(parent_and_name("payments/dev/volumes").expect("a path"), ("payments/dev", "volumes"));
        for wrong in ["volumes", "/volumes", "payments/", ""] {
            let error = parent_and_name(wrong).expect_err(wrong).to_string();
            assert!(error.contains("payments/volumes/web-1"), "{error}");
        }
    }

    #[test]
    fn a_new_tenant_needs_at_most_as_many_endorsements_as_it_has_admins() {
        assert!(ensure_endorsements(1, 1).is_ok() && ensure_endorsements(3, 3).is_ok());
        assert_snapshot!(
            "endorsements-of-a-new-tenant",
            ensure_endorsements(2, 1).expect_err("one admin"),
            ensure_endorsements(0, 3).expect_err("none")
        );
    }

    #[test]
    fn an_id_may_be_as_short_as_in_lists() {
        let known = [KeyId::from_bytes([7; 32]), KeyId::from_bytes([8; 32])];
        let find = |text: &str| beginning("key", text, KeyId::PREFIX, known.into_iter()).expect("not ambiguous");
        assert_eq!(find("key_07070707…"), Some(known[0]));
        assert_eq!((find("key_070707"), find("key_09090909")), (None, None));
    }

    #[test]
    fn a_scope_may_be_the_start_of_an_id() {
        let mut tenant = TestDocument::tenant(1);
        let keyring = tenant.keyring();
        let namespace = *tenant.state().namespaces.keys().next().expect("a namespace");
        let find = |text: &str| scope(tenant.state(), text).expect(text);
        for text in ["dev/disks", &keyring.to_string(), &short(&keyring), &format!("{}…", short(&keyring))] {
            assert_eq!(find(text), Scope::Keyring(keyring), "{text}");
        }
        for text in ["dev", &namespace.to_string(), &short(&namespace)] {
            assert_eq!(find(text), Scope::Namespace(namespace), "{text}");
        }
        assert_eq!(find("/"), Scope::Tenant);
        assert_eq!(scope(tenant.state(), "ring_00000000").expect_err("unknown").kind, ErrorKind::NotFound);
    }

    #[test]
    fn two_people_need_two_names_and_two_keys() {
        let ids = [5, 6].map(|byte| PrincipalId::from_bytes([byte; 32]));
        let refusal = |texts: [String; 2]| people(&texts).expect_err("refused").to_string();
        assert_snapshot!(
            "same-people",
            refusal([format!("ann={}", ids[0]), format!("ann={}", ids[1])]),
            refusal([format!("ann={}", ids[0]), format!("bob={}", ids[0])])
        );
    }

    #[test]
    fn an_ambiguous_path_is_not_free() {
        let twins = ensure_free("keyring", "a/b", ["ring_1", "ring_2"].into_iter());
        assert!(twins.is_err_and(|error| error.message.contains("ring_1, ring_2")));
        assert!(ensure_free::<String>("keyring", "a/b", std::iter::empty()).is_ok());
    }

    #[test]
    fn a_person_is_a_name_and_a_key() {
        let id = PrincipalId::from_bytes([5; 32]);
        assert_eq!(person(&format!("ann={id}")).expect("a person"), Person { principal: id, name: "ann".into() });
        for wrong in ["ann", "=who_00", "ann=", "ann=who_00"] {
            assert!(person(wrong).is_err(), "{wrong}");
        }
    }
}
