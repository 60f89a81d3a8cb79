use keymesh_snapshots::assert_snapshot;
use keymesh_wire::body::{
    Body, ClientOperation, ClientProtocol, Credential, EpochRef, Forgetting, NewClient, NewHalt, NewRoles, Person,
    Role, Scope,
};
use keymesh_wire::ids::{BlobHash, KeyId, RootId};
use keymesh_wire::time::{Millis, WallTime};
use serde_json::{Value, json};

use super::summary::describe;
use super::*;
use crate::testing::document::{TestDocument, key_of, person};
use crate::text::names::Names;

/// Returns the summary of a proposal by Ann, its details in lines, and the same as JSON.
fn shown(document: &mut TestDocument, body: &Body) -> (String, Vec<String>, Value) {
    let id = document.sign("ann", body);
    let names = match (document.document.mesh(), document.document.tenant()) {
        (Some(mesh), _) => Names::of_mesh(mesh),
        (_, tenant) => tenant.map(|tenant| Names::default().with_tenant(tenant)).unwrap_or_default(),
    };
    let names = ["n1", "v2"].iter().fold(names, |names, name| names.with(key_of(name).principal(), (*name).into()));
    let details = details(&document.document, &id, document.document.mesh(), &names);
    (describe(&document.document, &id, &names), details.lines.texts(), Value::Object(details.json))
}

/// Assigns roles in the whole tenant.
fn assign(name: &str, roles: &[Role], until: Option<WallTime>) -> Body {
    let Person { principal, name } = person(name);
    Body::AssignRoles(NewRoles { principal, name, scope: Scope::Tenant, roles: roles.to_vec(), until })
}

#[test]
fn assigned_roles_are_shown_with_those_that_the_person_has() {
    let mut tenant = TestDocument::tenant(1);
    tenant.make_block();
    tenant.sign("ann", &assign("dora", &[Role::Delegator, Role::Approver], None));
    tenant.make_block();
    tenant.sign("dora", &assign("eve", &[Role::Approver], None));
    tenant.make_block();
    let dora = key_of("dora").principal();
    let until = Some(WallTime(1_790_000_000_000));
    let (summary, lines, json) = shown(&mut tenant, &assign("eve", &[Role::Launcher, Role::Auditor], until));
    assert_snapshot!("proposal-of-roles", summary, lines.join("\n"));
    assert_eq!(json["roles"], json!(["launcher", "auditor"]));
    assert_eq!(json["roles_now"][0]["sponsor"], json!(dora));
    let (_, lines, json) = shown(&mut tenant, &assign("fay", &[Role::CertificateRenewer], None));
    assert_eq!((&json["role"], &json["roles"]), (&json!("certificate-renewer"), &json!(["certificate-renewer"])));
    assert!(lines.contains(&"until: no end".to_owned()) && lines.contains(&"roles now: none".to_owned()), "{lines:?}");
}

#[test]
fn changes_that_are_not_proposals_have_a_summary_too() {
    let mut tenant = TestDocument::tenant(1);
    let root = RootId::from_bytes([1; 32]);
    let refresh = Body::RefreshShares(EpochRef { root, committee: 0, epoch: 1 });
    let summary = format!("give the custodians in committee 1 of root {root} new shares");
    assert_eq!(shown(&mut tenant, &refresh).0, summary);
    let certificate = BlobHash::from_bytes([0xab; 32]);
    let summary = format!("distrust the certificate or key with SHA-256 {}", "ab".repeat(32));
    assert_eq!(shown(&mut tenant, &Body::DistrustEvidence(certificate)).0, summary);
}

#[test]
fn forgotten_instances_are_shown_with_the_exact_time() {
    let mut tenant = TestDocument::tenant(1);
    tenant.make_block();
    let after = Forgetting::After(Some(Millis::seconds(90 * 86_400 + 3600)));
    let (summary, lines, json) = shown(&mut tenant, &Body::ForgetInstances(after));
    assert_snapshot!("proposal-to-forget-later", summary, lines.join("\n"));
    assert_eq!(json, json!({"forget_after": {"before": null, "after": 7_779_600_000_u64}}));

    let instances = Forgetting::Instances(vec!["aws:1:i-1".into(), "aws:1:i-2, i-3".into()]);
    let (summary, lines, json) = shown(&mut tenant, &Body::ForgetInstances(instances));
    assert_snapshot!("proposal-to-forget", summary, lines.join("\n"));
    assert_eq!(json, json!({"instances": ["aws:1:i-1", "aws:1:i-2, i-3"]}));
}

#[test]
fn a_resumption_shows_the_halts_that_it_ends() {
    let mut tenant = TestDocument::tenant(1);
    tenant.make_block();
    let keyring = Scope::Keyring(tenant.keyring());
    let halt = tenant.sign("bob", &Body::Halt(NewHalt { scope: keyring, reason: "key stolen".into() }));
    let (summary, lines, json) = shown(&mut tenant, &Body::Resume(Scope::Tenant));
    assert_snapshot!("proposal-to-resume", summary, lines.join("\n"));
    assert_eq!(json["ends"][0]["statement"], json!(halt));
    let (summary, lines, _) = shown(&mut tenant, &Body::Resume(keyring));
    assert!(summary.contains("dev/disks") && lines.len() == 2, "{summary}");
}

#[test]
fn a_client_is_shown_next_to_the_registration_that_it_replaces() {
    let mut tenant = TestDocument::tenant(1);
    tenant.make_block();
    let keyring = tenant.keyring();
    let key = tenant.key("ann", keyring, "disk");
    let (gateway, token) = (key_of("gateway").principal(), BlobHash::from_bytes([7; 32]));
    let client = |hourly: u32, keys: Vec<KeyId>| {
        Body::AddClient(NewClient {
            keyring,
            name: "laptops".into(),
            protocol: ClientProtocol::Tang,
            credentials: vec![Credential::Token(token)],
            gateways: vec![gateway],
            keys,
            operations: vec![ClientOperation::Exchange],
            hourly,
            until: None,
            index: None,
        })
    };
    tenant.sign("ann", &client(100, Vec::new()));
    tenant.make_block();
    let (summary, lines, json) = shown(&mut tenant, &client(50, vec![key]));
    assert_snapshot!("proposal-of-a-client", summary, lines.join("\n"));
    assert_eq!(json["hourly_limit"], json!({"before": 100, "after": 50}));
}

#[test]
fn registrations_with_different_credentials_have_different_summaries() {
    let mut tenant = TestDocument::tenant(1);
    tenant.make_block();
    let keyring = tenant.keyring();
    let summaries = ["first", "second"].map(|secret| {
        let client = NewClient {
            keyring,
            name: "app".into(),
            protocol: ClientProtocol::Vault,
            credentials: vec![Credential::Secret(key_of(secret).principal())],
            gateways: vec![key_of("gateway").principal()],
            keys: Vec::new(),
            operations: vec![ClientOperation::Read],
            hourly: 100,
            until: None,
            index: None,
        };
        shown(&mut tenant, &Body::AddClient(client)).0
    });
    assert_ne!(summaries[0], summaries[1]);
}

#[test]
fn voters_and_lost_nodes_of_the_mesh_are_shown() {
    let [first, second] = ["n1", "v2"].map(|name| key_of(name).principal());
    let mut mesh = TestDocument::mesh();
    let (summary, lines, json) = shown(&mut mesh, &Body::NameVoters(Vec::new()));
    assert_snapshot!("proposal-of-chosen-voters", summary, lines.join("\n"));
    assert_eq!(json["voters"]["after"], json!([]));
    let (summary, lines, json) = shown(&mut mesh, &Body::DeclareLost(vec![first, second]));
    assert_snapshot!("proposal-of-lost-nodes", summary, lines.join("\n"));
    assert_eq!(json["nodes"], json!([first, second]));
}
