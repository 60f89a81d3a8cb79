//! Tests that the first node in the context cannot choose what a command reads.

use keymesh_client::keyfile::{self, KeyKind};
use keymesh_wire::body::{Placement, TenantGenesis};
use keymesh_wire::ids::Nonce;
use keymesh_wire::statement::CheckedStatement;

use self::fake::{FakeNode, Reply, identity};
use super::*;
use crate::session::context::ContextNode;
use crate::session::env::{Options, Unattended};
use crate::testing::document::{TestDocument, key_of, person};

#[allow(dead_code)] // Other crates use the rest.
#[allow(clippy::disallowed_methods)] // It uses real sockets.
#[path = "../../../../client/src/fake.rs"]
mod fake;

/// What a node shows of the tenant.
#[derive(Clone, Copy)]
enum Shows {
    Everything,
    OldState,
    Damage,
    Nothing,
}

/// Returns the number of keyrings that a command sees, and whether it may seal keys.
fn read(shows: [Shows; 3]) -> (usize, bool) {
    let nodes = [1, 2, 3].map(identity);
    let (mesh, of_mesh) = fake::mesh(&nodes.iter().zip(["aws/a", "gcp/a", "azure/a"]).collect::<Vec<_>>());
    let placement = |node: NodeId| Placement {
        node,
        sealing: [1; 32],
        zone: "aws/a".into(),
        provider: "aws".into(),
        lessee: true,
        own: false,
    };
    let genesis = Body::TenantGenesis(TenantGenesis {
        mesh,
        name: "acme".into(),
        admins: vec![person("ann")],
        endorsements: 1,
        nodes: nodes.iter().map(|node| placement(node.principal())).collect(),
        salt: Nonce::from_bytes([0; 16]),
    });
    let genesis = CheckedStatement::sign(&genesis, None, Vec::new(), WallTime(0), &key_of("ann")).expect("valid");
    let mut tenant = TestDocument { document: Document::begin(genesis).expect("a document") };
    tenant.keyring();
    let all: Vec<Vec<u8>> =
        tenant.document.graph().entries().iter().map(|entry| entry.statement.bytes().to_vec()).collect();

    let folder = tempfile::tempdir().expect("a folder");
    let key = folder.path().join("ann.key");
    keyfile::create(&key, KeyKind::Person, &key_of("ann")).expect("a key file");
    let options = Options {
        context: Some(folder.path().join("context.toml")),
        key: Some(key),
        timeout: Millis::seconds(60),
        ..Options::default()
    };
    let mut env = Env::open(options, Arc::new(Unattended)).expect("no context yet");
    env.context.mesh = Some(mesh);
    env.context.tenants.insert("acme".into(), tenant.document.id().into());
    for (place, (node, shows)) in nodes.iter().zip(shows).enumerate() {
        let (of_mesh, all, path) = (of_mesh.clone(), all.clone(), DocumentId::from(mesh).to_string());
        let started = FakeNode::start(node, move |talk, call, body| {
            let statements = match shows {
                _ if call == "GET /v1/node" => {
                    let (level, version) = (keymesh_wire::suite::LEVEL, String::new());
                    return Reply::ok(&keymesh_wire::api::NodeInfo {
                        mesh,
                        node: talk.node,
                        level,
                        time: WallTime(0),
                        version,
                    });
                }
                _ if !call.starts_with("GET /v1/documents/") => return talk.honest(call, body, &of_mesh),
                _ if call.contains(&path) => of_mesh.clone(),
                Shows::Everything => all.clone(),
                Shows::OldState => all[..1].to_vec(),
                Shows::Damage => vec![all[0].clone(), vec![1, 2, 3]],
                Shows::Nothing => return Reply::error(Code::Unavailable),
            };
            Reply::ok(&StatementPage { statements, next: None })
        });
        env.context.remember(ContextNode { name: format!("n{place}"), node: started.node, door: started.address });
    }
    let held = tenant_document(&env, Some("acme"), NodeSelection::First).expect("a node shows it").held;
    (held.tenant().keyrings.len(), held.ensure_confirmed(&env).is_ok())
}

#[test]
fn an_old_or_damaged_document_from_one_node_misleads_no_command() {
    for first in [Shows::OldState, Shows::Damage, Shows::Nothing] {
        assert_eq!(read([first, Shows::Everything, Shows::Everything]), (1, true));
    }
    assert_eq!(read([Shows::OldState, Shows::Nothing, Shows::Everything]), (1, true));
    assert_eq!(read([Shows::OldState, Shows::Nothing, Shows::Nothing]), (0, false));
}
