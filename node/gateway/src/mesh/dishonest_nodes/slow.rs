//! A node that hangs, and connections that a firewall has forgotten.

use std::sync::atomic::AtomicBool;

use keymesh_client::client::Session;
use keymesh_wire::ids::NodeId;

use super::*;

const ASK: &str = "GET /ask";

/// Returns a scene whose nodes answer [`ASK`] with their number, unless `hangs` accepts it.
fn scene(hangs: impl Fn(u8) -> bool + Clone + Send + Sync + 'static) -> Scene {
    Scene::with_replies(move |number, call, _| match call {
        ASK | "GET /healthz" if hangs(number) => Some(Reply::Silence(2 * WITHIN)),
        ASK | "GET /healthz" => Some(Reply::ok(&number)),
        _ => None,
    })
}

/// Returns the number of the node that answers first.
async fn ask(connections: &Connections, nodes: &[NodeId], within: Duration) -> Option<u8> {
    let ask = |session: &mut Session| session.client_mut().get_json("/ask");
    connections.first(nodes.iter().copied().collect(), within, ask).await.ok()
}

#[tokio::test]
async fn a_late_node_is_asked_last_until_it_answers_a_probe() {
    let is_hung = Arc::new(AtomicBool::new(true));
    let hangs = is_hung.clone();
    let scene = scene(move |number| number == 5 && hangs.load(Ordering::Relaxed));
    let state = tempfile::tempdir().expect("a folder");
    let connections = scene.start_gateway(state.path()).objects.connections.clone();
    connections.members(WITHIN).await.expect("members");
    let [far, near] = [0, 4].map(|place| scene.nodes[place].node);

    assert_eq!(connections.nearest([far, near]), [near, far]);
    assert_eq!(ask(&connections, &[far, near], Duration::from_secs(10)).await, Some(1));
    assert_eq!(connections.nearest([far, near]), [far, near]);

    is_hung.store(false, Ordering::Relaxed);
    let deadline = Instant::now() + WITHIN;
    while connections.nearest([far, near]) != [near, far] {
        assert!(Instant::now() < deadline, "the node is still asked last");
        ask(&connections, &[far, near], Duration::from_secs(10)).await.expect("an answer");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn after_a_time_out_the_next_request_gets_a_new_connection() {
    let is_hung = Arc::new(AtomicBool::new(false));
    let hangs = is_hung.clone();
    let (scene, state) = (scene(move |_| hangs.load(Ordering::Relaxed)), tempfile::tempdir().expect("a folder"));
    let connections = scene.start_gateway(state.path()).objects.connections.clone();
    connections.members(WITHIN).await.expect("members");
    let (node, both) = (&scene.nodes[4], Arc::new(std::sync::Barrier::new(2)));
    let overlap = move |_: &mut Session| Ok(both.wait());
    let kept =
        tokio::join!(connections.run(node.node, WITHIN, overlap.clone()), connections.run(node.node, WITHIN, overlap));
    assert!(kept.0.is_ok() && kept.1.is_ok());
    let sessions = || node.calls().iter().filter(|call| call.contains("/v1/session")).count();

    is_hung.store(true, Ordering::Relaxed);
    assert_eq!((ask(&connections, &[node.node], Duration::from_secs(1)).await, sessions()), (None, 2));
    is_hung.store(false, Ordering::Relaxed);
    assert_eq!(ask(&connections, &[node.node], WITHIN).await, Some(5));
    assert!(sessions() > 2, "the other kept connection was used");
}
