//! The rights of a person in the mesh and in every tenant that the caller may read.
//!
//! Rights belong to one document, so removing an admin from one tenant changes nothing in the others.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_mesh::state::tenant::Admin;
use keymesh_mesh::state::{Document, TenantState};
use keymesh_wire::body::{Body, Role, Scope};
use keymesh_wire::ids::{DocumentId, PrincipalId};
use keymesh_wire::printable::shell_word;
use serde::Serialize;

use super::known_keys::has_access;
use crate::error::AdminError;
use crate::report::pending::Gap;
use crate::report::proposal::role_words;
use crate::session::change_set::name_of;
use crate::session::env::Env;
use crate::session::names::is_called;
use crate::session::places::Places;
use crate::text::Render;
use crate::text::format::count;
use crate::text::time::moment;
use crate::text::view::View;
use crate::warning::WarningKind;

/// One right of a person.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Right {
    /// The key that has it.
    #[serde(skip)]
    pub principal: PrincipalId,
    document: DocumentId,
    /// The document's name.
    place: String,
    /// The name that the document gives to the person.
    name: String,
    #[serde(flatten)]
    basis: Basis,
    /// The role in words.
    #[serde(skip)]
    what: String,
}

/// The reason why a person has a right.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
enum Basis {
    /// An admin of a tenant, or an operator of the mesh.
    Admin { role: &'static str, suspended: bool },
    /// A role in a part of a tenant.
    Role {
        role: Role,
        scope: Scope,
        until: Option<String>,
        /// The person whom the admins chose, if the role was delegated.
        #[serde(skip_serializing_if = "Option::is_none")]
        sponsor: Option<PrincipalId>,
    },
    /// Machines with access through the person's tickets.
    Tickets { launched: usize },
}

/// The result of `keymesh person show NAME`.
#[derive(Debug, Serialize)]
pub struct PersonList {
    persons: Vec<PersonRights>,
    /// Everything that could not be read.
    unread: Vec<Gap>,
    /// Tenants that this key may not read.
    hidden: BTreeSet<String>,
}

/// A key with its rights in all documents.
#[derive(Debug, Serialize)]
struct PersonRights {
    principal: PrincipalId,
    /// The names that documents give to the person.
    names: BTreeSet<String>,
    rights: Vec<Right>,
}

/// Returns the rights of all persons in a document.
fn rights_in(document: &Document) -> Vec<Right> {
    let place = name_of(document);
    let right = |principal, name: &String, what: String, basis: Basis| Right {
        principal,
        document: document.id(),
        place: place.clone(),
        name: name.clone(),
        basis,
        what,
    };
    let admin = |(id, admin): (&PrincipalId, &Admin), role: &'static str| {
        let what = if admin.suspended { format!("{role}, suspended") } else { role.to_owned() };
        right(*id, &admin.person.name, what, Basis::Admin { role, suspended: admin.suspended })
    };
    match (document.mesh(), document.tenant()) {
        (Some(mesh), _) => mesh.admins.iter().map(|one| admin(one, "operator")).collect(),
        (_, Some(tenant)) => {
            let roles = tenant.grants.iter().map(|grant| {
                let (until, sponsor) = (grant.until.map(moment), grant.sponsor);
                let basis = Basis::Role { role: grant.role, scope: grant.scope, until, sponsor };
                right(grant.principal, &grant.name, role_words(tenant, grant), basis)
            });
            let launched = launched(document, tenant).into_iter().map(|((who, name), machines)| {
                let what = format!(
                    "{} launched as {name}; to revoke: keymesh instance revoke --launched-by {} --tenant {}",
                    count(machines, "machine"),
                    shell_word(&name),
                    shell_word(&tenant.name)
                );
                right(who, &name, what, Basis::Tickets { launched: machines })
            });
            tenant.admins.iter().map(|one| admin(one, "admin")).chain(roles).chain(launched).collect()
        }
        (None, None) => Vec::new(),
    }
}

/// Counts the machines that have access through each launcher's tickets. They keep it after the launcher has lost its
/// role.
fn launched(document: &Document, tenant: &TenantState) -> BTreeMap<(PrincipalId, String), usize> {
    let statements = document.graph().entries().iter().map(|entry| &entry.statement);
    let votes = statements.filter_map(|statement| match statement.body()? {
        Body::VoteEnrolment(vote) => Some(vote),
        _ => None,
    });
    let machines: BTreeSet<_> = votes
        .filter(|vote| vote.facts.fleet().is_none() && has_access(tenant, vote))
        .map(|vote| (vote.launcher, vote.facts.launched_by.clone(), &vote.facts.instance))
        .collect();
    let mut counts = BTreeMap::new();
    for (launcher, name, _) in machines {
        *counts.entry((launcher, name)).or_default() += 1;
    }
    counts
}

impl Right {
    /// Returns the right in words.
    pub fn what(&self) -> &str {
        &self.what
    }
}

/// Returns the rights of a key in a document.
pub(crate) fn in_document(document: &Document, who: &PrincipalId) -> Vec<Right> {
    rights_in(document).into_iter().filter(|right| right.principal == *who).collect()
}

/// Returns the rights of all keys that have a matching name or id in any document, including those under other names.
pub fn find(places: &Places, is_meant: impl Fn(&str, &PrincipalId) -> bool) -> Vec<Right> {
    let all: Vec<Right> = places.read.iter().flat_map(|place| rights_in(place.document())).collect();
    let meant: BTreeSet<PrincipalId> =
        all.iter().filter(|right| is_meant(&right.name, &right.principal)).map(|right| right.principal).collect();
    all.into_iter().filter(|right| meant.contains(&right.principal)).collect()
}

/// Returns the documents in which a key has rights, not counting its role as an admin of one of them.
///
/// # Errors
/// If nothing could be read.
pub fn elsewhere(env: &Env, who: PrincipalId, except: DocumentId) -> Result<Vec<String>, AdminError> {
    let places = Places::read_all(env)?;
    let is_other = |right: &Right| right.document != except || !matches!(right.basis, Basis::Admin { .. });
    let rights = find(&places, |_, id| *id == who).into_iter().filter(is_other);
    let places: BTreeSet<String> = rights.map(|right| right.place).collect();
    Ok(places.into_iter().collect())
}

/// Returns the rights of the person with this key.
pub fn of_key(env: &Env, who: PrincipalId) -> Result<PersonList, AdminError> {
    env.signer()?;
    let places = Places::read(env)?;
    let rights = find(&places, |_, id| *id == who);
    Ok(PersonList::of(places, BTreeMap::from([(who, Vec::new())]), rights))
}

/// Returns the rights of all persons with this name, id or beginning of an id. If there are none, warns of what could not be read and
/// returns `None`.
pub fn of_named(env: &Env, text: &str) -> Result<Option<PersonList>, AdminError> {
    env.signer()?;
    let places = Places::read(env)?;
    let rights = find(&places, |name, id| is_called(text, name, id));
    if rights.is_empty() {
        gaps(&places.gaps(), &places.hidden).for_each(|line| env.warn(WarningKind::Unread, line));
        return Ok(None);
    }
    Ok(Some(PersonList::of(places, BTreeMap::new(), rights)))
}

/// Returns a line for each document and node that was not read.
pub fn gaps(unread: &[Gap], hidden: &BTreeSet<String>) -> impl Iterator<Item = String> {
    let unread = unread.iter().map(Gap::to_string);
    unread.chain(hidden.iter().map(|tenant| format!("not shown to this key: {tenant}")))
}

impl PersonList {
    fn of(places: Places, people: BTreeMap<PrincipalId, Vec<Right>>, rights: Vec<Right>) -> Self {
        Self::new(people, rights, places.gaps(), places.hidden)
    }

    /// Groups rights by person. Lists the persons in `people` even if they have no rights.
    pub fn new(
        mut people: BTreeMap<PrincipalId, Vec<Right>>,
        rights: Vec<Right>,
        unread: Vec<Gap>,
        hidden: BTreeSet<String>,
    ) -> Self {
        for right in rights {
            people.entry(right.principal).or_default().push(right);
        }
        let person = |(principal, rights): (PrincipalId, Vec<Right>)| {
            let names = rights.iter().map(|right| right.name.clone()).collect();
            PersonRights { principal, names, rights }
        };
        Self { persons: people.into_iter().map(person).collect(), unread, hidden }
    }
}

impl Render for PersonList {
    fn text(&self, _: &View) -> String {
        let mut lines = Vec::new();
        for PersonRights { principal, names, rights } in &self.persons {
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            let named = if names.is_empty() { String::new() } else { format!("  {}", names.join(", ")) };
            lines.push(format!("{principal}{named}"));
            lines.extend(rights.iter().map(|right| format!("  {}: {}", right.place, right.what)));
            if rights.is_empty() {
                lines.push("  no rights in the documents that could be read".to_owned());
            }
        }
        lines.extend(gaps(&self.unread, &self.hidden));
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{NewRoles, Person};

    use super::*;
    use crate::testing::document::{TestDocument, person};
    use crate::testing::golden::assert_matches;
    use crate::text::format::to_json;

    #[test]
    fn rights_of_a_person() {
        let right = |place: &str, name: &str, what: &str, basis| Right {
            principal: PrincipalId::from_bytes([10; 32]),
            document: DocumentId::from_bytes([9; 32]),
            place: place.into(),
            name: name.into(),
            basis,
            what: what.into(),
        };
        let role = |until| Basis::Role { role: Role::Auditor, scope: Scope::Tenant, until, sponsor: None };
        let rights = vec![
            right("mesh demo", "ann", "operator, suspended", Basis::Admin { role: "operator", suspended: true }),
            right("tenant acme", "ann", "auditor", role(None)),
            right("tenant acme", "deploy", "auditor for a while", role(Some("2026-09-21T14:13:20Z".into()))),
            right("tenant acme", "deploy", "2 machines launched", Basis::Tickets { launched: 2 }),
        ];
        let unread = vec![Gap { what: "node n3".into(), reason: "connection refused".into() }];
        let hidden = BTreeSet::from(["tenant other".to_owned()]);
        assert_matches("person-show", &PersonList::new(BTreeMap::new(), rights, unread, hidden));
    }
    #[test]
    fn delegated_roles_name_their_sponsor() {
        let mut tenant = TestDocument::tenant(1);
        tenant.make_block();
        for (author, name, roles) in
            [("ann", "dora", vec![Role::Delegator, Role::Approver]), ("dora", "eve", vec![Role::Approver])]
        {
            let Person { principal, name } = person(name);
            let new = NewRoles { principal, name, scope: Scope::Tenant, roles, until: None };
            tenant.sign(author, &Body::AssignRoles(new));
            tenant.make_block();
        }
        let (rights, dora) = (rights_in(&tenant.document), person("dora").principal);
        let of = |name: &str| rights.iter().find(|right| right.name == name).expect("a right");
        assert_eq!(to_json(of("eve"))["sponsor"], to_json(&dora));
        assert!(of("eve").what.ends_with(&format!("sponsored by dora ({dora})")), "{}", of("eve").what);
        assert!(to_json(of("dora")).get("sponsor").is_none());
    }
}
