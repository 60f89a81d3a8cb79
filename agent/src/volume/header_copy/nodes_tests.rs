//! Tests that a node that acknowledges and drops changes cannot make the agent report them as stored.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use keymesh_access::Times;
use keymesh_wire::secret::SecretBytes;

use super::super::Facts;
use super::*;
use crate::fake::{self, FakeNode, Reply, identity, tenant};
use crate::luks::layout::Layout;
use crate::volume::testing::{blank, cryptsetup, key};

const VERSION: VersionId = VersionId::from_bytes([5; 16]);

/// A node that sends changes to no other node.
struct Node {
    fake: FakeNode,
    last: Arc<Mutex<Option<Listed>>>,
    is_up: Arc<AtomicBool>,
}

impl Node {
    fn start(number: u8, statements: &[Vec<u8>]) -> Self {
        let (last, is_up) = (Arc::new(Mutex::new(None)), Arc::new(AtomicBool::new(true)));
        let (kept, up, statements) = (last.clone(), is_up.clone(), statements.to_vec());
        let fake = FakeNode::start(&identity(number), move |talk, call, body| match call {
            // An invalid response makes the agent give up at once, unlike an error that may pass.
            "POST /v1/session" if !up.load(Ordering::Relaxed) => Reply::Json(500, Vec::new()),
            "POST /v1/header-copies" => {
                let StoreHeaderCopy { signed, ciphertext, .. } = serde_json::from_slice(body).expect("a change");
                *kept.lock().expect("a lock") = Some(Listed { change: signed.change, ciphertext });
                Reply::ok(&Submitted { statements: Vec::new() })
            }
            "POST /v1/header-copies/find" => {
                Reply::ok(&HeaderCopies { copies: kept.lock().expect("a lock").iter().cloned().collect(), next: None })
            }
            _ => talk.honest(call, body, &statements),
        });
        Self { fake, last, is_up }
    }

    fn has_copy(&self) -> bool {
        self.last.lock().expect("a lock").as_ref().is_some_and(|last| last.change.ciphertext.is_some())
    }
}

fn header_copy() -> HeaderCopy {
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("disk");
    blank(&path);
    cryptsetup().format(&path, &key(1, 32)).expect("formatted");
    let layout = Layout::read(&path).expect("read").expect("a usual layout");
    HeaderCopy { facts: Facts { layout, path: String::new(), size: 0 }, volume_key: SecretBytes::copy_of(&[2; 64]) }
}

#[track_caller]
fn is_unconfirmed<T: std::fmt::Debug>(result: Result<T, NodePoolError>) {
    let error = result.expect_err("one node is not enough");
    assert!(matches!(error, NodePoolError::Unacknowledged { acknowledged: 1, needed: 2, .. }), "{error}");
    assert!(error.to_string().starts_with("unconfirmed"), "{error}");
}

#[test]
fn a_copy_and_its_removal_count_only_after_a_second_node_has_them() {
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/near"), (&identity(2), "gcp/a")]);
    let [dishonest, honest] = [1, 2].map(|number| Node::start(number, &statements));
    let long = Duration::from_secs(60);
    let times = Times { hedge: long, grace: long, total: long, ..Times::default() };
    let pool = NodePool::new(mesh, [dishonest.fake.address, honest.fake.address]);
    let agent = Agent::new(NodePool { zone: Some("aws/near".to_owned()), times, ..pool }, Arc::new(identity(50)));
    let copies = Copies { agent, known: Known::default(), tenant: tenant(), key: KeyId::from_bytes([3; 32]) };
    let (copy, key) = (header_copy(), key(7, 32));

    honest.is_up.store(false, Ordering::Relaxed);
    is_unconfirmed(copies.store_under(&copy, VERSION, &key));
    honest.is_up.store(true, Ordering::Relaxed);
    // The dishonest node shows the copy now, but has sent it to no other.
    is_unconfirmed(copies.has(&copy, &key));
    assert_eq!(copies.store_under(&copy, VERSION, &key).expect("stored").stored.nodes().len(), 2);
    assert!(honest.has_copy() && copies.has(&copy, &key).expect("confirmed"));

    *dishonest.last.lock().expect("a lock") = None;
    copies.announce(&copy).expect("nothing to announce");
    assert!(honest.has_copy(), "the nearest node cannot have a copy removed by hiding it");

    honest.is_up.store(false, Ordering::Relaxed);
    is_unconfirmed(copies.remove(&copy));
    honest.is_up.store(true, Ordering::Relaxed);
    copies.remove(&copy).expect("removed");
    assert!(!honest.has_copy());
}
