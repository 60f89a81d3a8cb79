//! Finds the author of statements to repair, who may have lost all rights in the tenant.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_advisor::names::{Names, of_all_nodes};
use keymesh_entries::excerpts::inbox::former_and_present;
pub(crate) use keymesh_entries::excerpts::inbox::with_former;
use keymesh_mesh::state::Document;
use keymesh_mesh::state::departures::Standing;
use keymesh_wire::body::Person;
use keymesh_wire::ids::{NodeId, PrincipalId};
use keymesh_wire::text::trim_copied;

use super::change_set::name_of;
use super::env::Env;
use super::names;
use crate::error::AdminError;

/// Finds a person by name or id among all who ever had a right in the document.
///
/// # Errors
/// `ErrorKind::NotFound`, and `ErrorKind::Ambiguous` if several persons had the name.
pub fn find(document: &Document, text: &str) -> Result<Person, AdminError> {
    let text = trim_copied(text);
    let mut found = called(document, text).into_values();
    match (found.next(), found.next()) {
        (Some(person), None) => Ok(person),
        (None, _) => Err(AdminError::not_found("person", text, format!("the history of {}", name_of(document)))
            .hint("give the name under which the person got rights, or the id (who_…)")),
        (Some(first), Some(second)) => {
            let ids = [first, second].into_iter().chain(found).map(|person| person.principal.to_string()).collect();
            Err(AdminError::ambiguous("person", text, ids))
        }
    }
}

/// Returns everyone with this name or id who ever had a right in the document.
pub fn called(document: &Document, text: &str) -> BTreeMap<PrincipalId, Person> {
    let known = former_and_present(document).into_iter();
    let fits = known.filter(|person| names::is_called(text, &person.name, &person.principal));
    fits.map(|person| (person.principal, person)).collect()
}

/// Returns all names that the document ever gave to a person.
pub(crate) fn names_of(document: &Document, who: &PrincipalId) -> BTreeSet<String> {
    let known = former_and_present(document).into_iter();
    known.filter(|person| person.principal == *who).map(|person| person.name).collect()
}

/// Adds the names of the nodes and operators that have left the mesh.
pub(crate) fn with_departed(names: Names, env: &Env) -> Names {
    let Ok(mesh) = env.mesh_document() else { return names };
    let nodes = of_all_nodes(&mesh.document);
    // The nodes that a restore replaced have their own reports and advice.
    let is_removed = |node: &NodeId| !matches!(mesh.document.standing(node), Standing::Member | Standing::Replaced);
    let names = with_former(names, &mesh.document).with_removed_nodes(nodes.keys().copied().filter(is_removed));
    nodes.into_iter().fold(names, |names, (node, name)| names.with(node, name))
}

#[cfg(test)]
mod tests {
    use keymesh_wire::body::{Body, NodeCard};

    use super::*;
    use crate::error::ErrorKind;
    use crate::testing::document::{TestDocument, key_of, person};

    #[test]
    fn removed_people_are_found_by_name_and_id() {
        let mut tenant = TestDocument::tenant(1);
        let removal = tenant.sign("ann", &Body::RemoveAdmin(key_of("bob").principal()));
        tenant.sign("cem", &Body::Endorse(removal));
        assert_eq!(tenant.state().admins.len(), 2);
        assert_eq!(find(&tenant.document, "bob").expect("bob"), person("bob"));
        assert_eq!(find(&tenant.document, &key_of("bob").principal().to_string()).expect("bob"), person("bob"));
        assert_eq!(find(&tenant.document, "eve").expect_err("unknown").kind, ErrorKind::NotFound);
        let names = with_former(Names::of_admins(&tenant.state().admins), &tenant.document);
        assert_eq!(names.name(&key_of("bob").principal()), "bob");
    }

    #[test]
    fn a_name_that_took_effect_beats_an_earlier_proposal() {
        let mut tenant = TestDocument::tenant(1);
        tenant.sign("bob", &Body::AddAdmin(Person { name: "typo".into(), ..person("dan") }));
        let addition = tenant.sign("ann", &Body::AddAdmin(person("dan")));
        tenant.sign("cem", &Body::Endorse(addition));
        assert_eq!(with_former(Names::default(), &tenant.document).name(&key_of("dan").principal()), "dan");
    }

    #[test]
    fn a_removed_node_keeps_its_name() {
        let (mut mesh, node) = (TestDocument::mesh(), key_of("n1").principal());
        let card = NodeCard {
            node,
            sealing: [1; 32],
            name: "n1".into(),
            zone: "aws/a".into(),
            provider: "aws".into(),
            mesh: vec!["127.0.0.1:1".into()],
            door: vec!["127.0.0.1:2".into()],
        };
        for decision in [Body::AdmitNode(card), Body::RemoveNode(node)] {
            let id = mesh.sign("ann", &decision);
            mesh.sign("bob", &Body::Endorse(id));
        }
        assert!(mesh.document.mesh().is_some_and(|mesh| mesh.nodes.is_empty()));
        assert_eq!(of_all_nodes(&mesh.document), [(node, "n1".to_owned())].into());
    }

    #[test]
    fn a_name_that_two_people_had_is_ambiguous() {
        let mut tenant = TestDocument::tenant(1);
        let twin = Person { name: "bob".into(), ..person("dan") };
        let addition = tenant.sign("ann", &Body::AddAdmin(twin));
        tenant.sign("cem", &Body::Endorse(addition));
        assert_eq!(find(&tenant.document, "bob").expect_err("two people").kind, ErrorKind::Ambiguous);
    }
}
