use keymesh_wire::body::{EpochRef, Reshare, RootSpec};

use super::facts::text_of;
use super::policy::difference;
use super::*;
use crate::test_tenant::{TestTenant, folded};

#[test]
fn voters_of_the_mesh_are_shown_next_to_the_present_ones() {
    let [first, second] = [1, 2].map(|byte| NodeId::from_bytes([byte; 32]));
    let names = Names::default().with(first, "n1".into()).with(second, "v2".into());
    let mut details = Details::default();
    details.voters(&BTreeSet::from([first]), &[second], &names);
    assert_eq!(
        details.lines.texts(),
        ["voters:".to_owned(), format!("  - n1 ({first})"), format!("  + v2 ({second})")]
    );
    assert_eq!(details.json["voters"], json!({"before": [first], "after": [second]}));
}

#[test]
fn a_new_root_with_a_fenced_custodian_has_a_warning() {
    let mut tenant = folded(&TestTenant::new().tenant).tenant().expect("a tenant").clone();
    let root = tenant.live_root().expect("a root");
    let (present, spec) = (root.id, RootSpec::from(root.specs()));
    let warned = |root, tenant: &TenantState| {
        let mut details = Details::default();
        details.new_root(root, &spec, tenant, &Names::default());
        details.json.remove("fenced_custodians")
    };
    let (new, node) = (RootId::from_bytes([7; 32]), spec.committees[0].members[0]);
    assert_eq!(warned(new, &tenant), None);
    tenant.cloned.insert(node);
    assert_eq!(warned(new, &tenant), Some(json!([node])));
    assert_eq!(warned(present, &tenant), None, "it was created before the fence");
}

#[test]
fn a_reshare_to_a_fenced_or_removed_custodian_has_a_warning() {
    let document = folded(&TestTenant::new().tenant);
    let mut tenant = document.tenant().expect("a tenant").clone();
    let root = tenant.live_root().expect("a root");
    let sharing = EpochRef { root: root.id, committee: 0, epoch: 1 };
    let change = Reshare { sharing, spec: root.committees[0].spec.clone(), recovery: None };
    let warned = |tenant: &TenantState| {
        let mut details = Details::default();
        details.reshare(&document, &change, tenant, &Names::default());
        details.json.remove("fenced_custodians")
    };
    assert_eq!(warned(&tenant), None);
    tenant.cloned.insert(change.spec.members[0]);
    assert_eq!(warned(&tenant), Some(json!([change.spec.members[0]])));

    let (mut details, removed) = (Details::default(), change.spec.members[1]);
    details.reshare(&document, &change, &tenant, &Names::default().with_removed_nodes([removed]));
    assert_eq!(details.json["custodians_that_left_the_mesh"], json!([removed]));
}

#[test]
fn a_policy_shows_what_changes_and_hides_nothing() {
    let old = "// für alle\npermit (principal, action, resource)\nwhen { context.launched_by == \"deploy\" };\n";
    let new = old.replace("deploy", "d\u{435}ploy").replace("alle", "alle\u{202e}");
    assert_eq!(
        difference(old, &new),
        [
            "@@ -1,3 +1,3 @@",
            "-// für alle",
            "+// für alle\u{fffd}",
            " permit (principal, action, resource)",
            "-when { context.launched_by == \"deploy\" };",
            "+when { context.launched_by == \"d\\u{435}ploy\" };",
        ]
    );
    assert_eq!(difference(old, old.trim_end()), Vec::<String>::new());
    assert_eq!(difference("", "a\rb\n"), ["@@ -0,0 +1 @@", "+a\\u{d}b"]);
}

#[test]
fn a_fingerprint_is_written_as_openssl_does() {
    assert_eq!(fingerprint(&[0x5f, 0x03, 0xab]), "5F:03:AB");
}

#[test]
fn an_address_cannot_look_like_two() {
    assert_eq!(text_of(&json!(["10.0.0.5:7400", "10.0.0.6:7400"])), "10.0.0.5:7400, 10.0.0.6:7400");
    assert_eq!(text_of(&json!(["10.0.0.5:7400, 10.0.0.6:7400"])), "\"10.0.0.5:7400, 10.0.0.6:7400\"");
    assert_eq!(text_of(&json!(["a -> b"])), "\"a -> b\"");
}
