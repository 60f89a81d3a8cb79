//! Tests what commands report if the only node that acknowledges a header's copy drops it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use keymesh_wire::api::Submitted;
use keymesh_wire::header_copy::HeaderCopies;
use serde_json::json;

use super::ensure_cryptsetup;
use crate::fake::{self, FakeNode, Reply, identity};
use crate::support::{Agent, key, status, stderr};

#[test]
fn one_acknowledgement_is_reported_as_unconfirmed() {
    ensure_cryptsetup();
    let (mesh, statements) = fake::mesh(&[(&identity(1), "aws/a"), (&identity(2), "gcp/a")]);
    let start = |number, acknowledges: Arc<AtomicBool>| {
        let statements = statements.clone();
        FakeNode::start(&identity(number), move |talk, call, body| match call {
            "POST /v1/header-copies" if acknowledges.load(Ordering::Relaxed) => {
                Reply::ok(&Submitted { statements: Vec::new() })
            }
            // An invalid response makes the agent give up at once, unlike an error that may pass.
            "POST /v1/header-copies" => Reply::Json(500, Vec::new()),
            "POST /v1/header-copies/find" => Reply::ok(&HeaderCopies { copies: Vec::new(), next: None }),
            _ => talk.honest(call, body, &statements),
        })
    };
    let second_acknowledges = Arc::new(AtomicBool::new(false));
    let (dishonest, second) = (start(1, Arc::new(true.into())), start(2, second_acknowledges.clone()));
    let agent = Agent::new(mesh, &[&dishonest, &second]);
    let file = agent.path("data.img");

    let (code, made) = agent.json(&["volume", "format", "--file", &file, "--key", &key(), "--size", "32M"]);
    assert_eq!((code, &made["header_copy"]), (0, &json!(false)), "{made}");
    assert!(made["warnings"].to_string().contains("unconfirmed"), "{made}");

    let (code, stored) = agent.json(&["volume", "header", "store", "--file", &file]);
    assert_eq!((code, &stored["header_copy"]), (7, &json!(null)), "{stored}");
    assert!(stored["unconfirmed"].is_string(), "{stored}");
    let removed = agent.run(&["volume", "header", "remove", "--file", &file]);
    assert_eq!(status(&removed), 7, "{}", stderr(&removed));
    assert!(removed.stdout.starts_with(b"unconfirmed"), "{removed:?}");

    second_acknowledges.store(true, Ordering::Relaxed);
    let (code, stored) = agent.json(&["volume", "header", "store", "--file", &file]);
    assert_eq!((code, &stored["header_copy"], &stored["unconfirmed"]), (0, &json!(true), &json!(null)), "{stored}");
}
