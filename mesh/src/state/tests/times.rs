//! Tests of statements with a time far in the future or past, by mistake or on purpose. Such a time must not block or
//! trigger anything permanently.

use std::convert::Infallible;

use keymesh_wire::body::{
    Body, EpochMessage, EpochRef, EpochStatement, KeyState, KeyStateChange, NewVersion, Transcript,
};
use keymesh_wire::ids::{NodeId, StatementId};
use keymesh_wire::time::{BootTime, Millis, Now, WallTime};
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::document_builder::*;
use crate::agreement::Agreement;
use crate::custody::test_mesh::{CUSTODIANS, NOW, TestMesh};
use crate::replica::{Input, Write};
use crate::resharing::session::ResharingSession;
use crate::state::epochs::EpochLog;
use crate::state::tenant::DESTROY_DELAY;

/// The latest time that a statement can have.
const NEVER: u64 = u64::MAX;

/// Signs a statement whose author has seen everything, with a given time.
fn say_at(builder: &mut DocumentBuilder, author: &str, body: &Body, time: u64) -> StatementId {
    let statement = signed(&identity(author), body, Some(builder.document()), builder.heads(), time);
    builder.add(statement)
}

#[test]
fn a_commit_with_a_future_time_does_not_make_a_sharing_look_new() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let sharing = EpochRef { root: builder.root(&["ann", "bob"], 3, 1), committee: 0, epoch: 1 };
    let say = |act| Body::Sharing(EpochStatement { sharing, act });
    let deal = builder.sign("ann", &Body::RefreshShares(sharing));
    let transcript = Transcript { call: deal, deals: vec![deal], public: b"next".to_vec(), hash: blob("next") }.id();
    for (node, time) in [("n1", 5_000), ("n2", NEVER), ("n3", 5_001)] {
        say_at(&mut builder, node, &say(EpochMessage::Commit { ballot: 0, transcript }), time);
    }
    let document = builder.document_now();
    let logs = EpochLog::from_graph(document.graph());
    assert_eq!(logs[&sharing].committed, Some(WallTime(NEVER)));
    assert_eq!(logs[&sharing].committed_by(WallTime(9_000)), Some(WallTime(5_001)));
    // One of the three may be dishonest, so neither the first nor the last time decides.
    let spec = &document.tenant().expect("a tenant").roots[&sharing.root].committees[0].spec;
    assert_eq!(logs[&sharing].in_progress_since(spec), Some(WallTime(5_001)));
}

#[test]
fn a_false_time_does_not_isolate_a_custodian_in_a_ballot() {
    let fixture = TestMesh::new();
    let members: Vec<NodeId> = CUSTODIANS.iter().map(|node| who(node)).collect();
    let mut votes = Agreement::new(members.clone(), 1);
    let century = Millis::seconds(100 * 365 * 24 * 3600);
    let begin = || ResharingSession::start(fixture.public.clone(), century, BootTime(0));
    let mut changing = begin();
    let far = changing.ballot();
    assert!(far > 1_000_000);
    let now = Now { wall: WallTime(10_000), boot: BootTime(10) };
    changing.align(Some(WallTime(9_000)), &votes, members[0], now);
    assert_eq!(changing.ballot(), 0);
    // It does not return to a ballot before one in which it voted.
    votes.prepare(members[0], far, blob("value"));
    let mut changing = begin();
    changing.align(Some(WallTime(9_000)), &votes, members[0], now);
    assert_eq!(changing.ballot(), far);
}

#[test]
fn a_key_version_with_a_future_time_does_not_stay_the_newest() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob"], 1);
    let namespace = builder.namespace("ann", None, "dev");
    let keyring = builder.keyring("ann", namespace, "volumes");
    let key = builder.key("ann", keyring, "disk");
    for word in ["a", "b", "c", "d", "e", "f"] {
        let body = Body::AddVersion(NewVersion { key, keyring, version: version(word) });
        say_at(&mut builder, "ann", &body, NEVER);
        let state = builder.tenant_now();
        assert_eq!(state.keys[&key].newest().map(|newest| newest.wrapped.version), Some(version(word).version));
    }
}

#[test]
fn a_destruction_with_a_future_time_runs_a_day_after_a_node_receives_it() {
    let mut fixture = TestMesh::new();
    let change =
        KeyStateChange { key: fixture.key, keyring: fixture.keyring, state: KeyState::Destroyed, is_unused: false };
    say_at(&mut fixture.tenant, "ann", &Body::SetKeyState(change), NEVER);
    let mut node = fixture.node("n1");
    let rng = &mut ChaCha20Rng::seed_from_u64(1);
    let mut erased_at = |after: Millis| {
        let now = Now { wall: NOW.wall.plus(after), boot: NOW.boot.plus(after) };
        let step = node.step(now, rng, Input::Tick);
        let mut erased = false;
        let written = step.batch.persist(|writes| {
            erased = writes.iter().any(|write| matches!(write, Write::EraseBlob { .. }));
            Ok::<_, Infallible>(())
        });
        written.is_ok() && erased
    };
    assert!(!erased_at(Millis(DESTROY_DELAY.0 - 1)));
    assert!(erased_at(DESTROY_DELAY));
    assert!(!erased_at(Millis(DESTROY_DELAY.0 + 1_000)), "once");
}
