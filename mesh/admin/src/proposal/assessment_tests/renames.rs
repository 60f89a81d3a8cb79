//! Renames change who gets keys, because a forbid can read names.

use keymesh_advisor::proposal::details;

use super::*;

/// Returns the messages that the author gets, and the decision.
fn rename(scene: &mut Scene, object: Named, name: &str) -> (BTreeSet<String>, StatementId) {
    let env = Env::in_memory(System::shared(), Context::default(), Options::default(), Arc::new(identity("ann")));
    let held = FetchedDocument::unread(scene.document.clone());
    let body = held.tenant().renaming(Renaming { object, name: name.into() });
    let mut changes = ChangeSet::on(held, Vec::new(), Arc::new(identity("ann")));
    let id = changes.add(&env, &body).expect("signed");
    scene.document = changes.held.document;
    (env.warnings().into_iter().map(|warning| warning.message).collect(), id)
}

/// Returns a scene whose policy refuses a name, for each kind of object.
fn with_forbid() -> [(Scene, Named); 3] {
    let start = Scene::new();
    let tenant = start.document.tenant().expect("a tenant");
    let keyring = tenant.keys[&start.key].keyring;
    let namespace = tenant.keyrings[&keyring].namespace;
    [("key", Named::Key(start.key)), ("keyring", Named::Keyring(keyring)), ("namespace", Named::Namespace(namespace))]
        .map(|(claim, object)| {
            let forbid =
                format!("forbid (principal, action, resource) when {{ context.claimed.{claim} == \"cards\" }};");
            let mut scene = start.clone();
            let id = scene.sign("ann", &policy(&format!("{WRITTEN}\n{forbid}")));
            scene.endorse(id);
            (scene, object)
        })
}

#[test]
fn everyone_reads_who_loses_and_gains_keys_by_a_rename() {
    for (mut scene, object) in with_forbid() {
        for (name, list) in [("cards", "loses"), ("card-data", "gains")] {
            let before = scene.served();
            let (of_author, id) = rename(&mut scene, object, name);
            assert!(scene.shown(id).iter().all(|other| *other == of_author), "{of_author:?}");
            let json = details(&scene.document, &id, None, &Names::default()).json;
            let listed = json["effects"][list].as_array().expect("a list").iter();
            let listed: BTreeSet<String> =
                listed.filter_map(|one| Some(one["instance"].as_str()?.to_owned())).collect();
            scene.endorse(id);
            assert_eq!((listed.len(), &listed), (2, &(&before ^ &scene.served())), "{object:?}");
            assert!(listed.iter().all(|machine| of_author.iter().any(|line| line.contains(machine))), "{of_author:?}");
        }
    }
}

#[test]
fn an_admin_who_renames_alone_reads_the_same() {
    let [(mut scene, object), ..] = with_forbid();
    let (with_approver, _) = rename(&mut scene.clone(), object, "cards");
    let id = scene.sign("ann", &Body::SetEndorsements(1));
    scene.endorse(id);
    assert!(!with_approver.is_empty() && rename(&mut scene, object, "cards").0 == with_approver);
}

#[test]
fn a_name_that_no_policy_reads_has_no_warning() {
    let mut scene = Scene::new();
    let key = Named::Key(scene.key);
    assert_eq!(rename(&mut scene, key, "cards").0, BTreeSet::new());
}
