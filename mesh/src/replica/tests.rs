//! What a node writes, answers and shares in a single step.

use keymesh_wire::api::Submitted;
use keymesh_wire::body::{
    BlockMessage, BlockStatement, Body, KeyState, KeyStateChange, NewAttributes, NewNamespace, NewVersion, Restore,
    Role, RoleRevocation, Scope,
};
use keymesh_wire::envelope::Verified;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::ids::{BlobHash, DocumentId, StatementId};
use keymesh_wire::limits;
use keymesh_wire::statement::{CheckedStatement, Statement};
use keymesh_wire::suite::{LEVEL, Suite};
use keymesh_wire::time::{Millis, Now, WallTime};
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use crate::custody::message::{Answer, CustodyMessage, LeaseRequest, Verdict};
use crate::custody::partial::decide_lease;
use crate::custody::test_mesh::{CUSTODIANS, LEASE, NOW, TestMesh, card};
use crate::gossip::Inventory;
use crate::release::Recorded;
use crate::replica::{DocumentStore, Effect, Input, Replica, ReplyTo, Step, Write};
use crate::state::authority::ChainLink;
use crate::state::tenant::DESTROY_DELAY;
use crate::state::tests::document_builder::*;

pub(super) fn rng() -> ChaCha20Rng {
    ChaCha20Rng::seed_from_u64(4)
}

/// Returns a statement by one admin on top of the whole test mesh.
fn signed_by_ann(mesh: &TestMesh, body: &Body) -> CheckedStatement {
    signed(&identity("ann"), body, Some(mesh.tenant.document()), mesh.tenant.heads(), 9_000)
}

fn submit(statement: &CheckedStatement) -> Input {
    Input::Submit { statements: vec![statement.bytes().to_vec()], blobs: Vec::new(), reply: ReplyTo(1) }
}

fn written(step: &Step) -> Vec<StatementId> {
    let statements = step.batch.writes.iter().filter_map(|write| match write {
        Write::Statement { id, .. } => Some(*id),
        _ => None,
    });
    statements.collect()
}

fn effects(step: Step) -> Vec<Effect> {
    let durable = step.batch.persist(|_| Ok::<_, ()>(())).expect("written");
    step.effects.release(&durable)
}

pub(super) fn reply(step: Step) -> Result<Submitted, WireError> {
    let replies = effects(step).into_iter().filter_map(|effect| match effect {
        Effect::Reply { result, .. } => Some(result),
        _ => None,
    });
    replies.last().expect("a reply")
}

#[test]
fn an_authenticated_first_block_is_written_in_the_step_that_answers() {
    let (mesh, block) = (TestMesh::new(), StatementId::from_bytes([9; 32]));
    let step =
        mesh.node("n1").step(NOW, &mut rng(), Input::PinFirstBlock { block, restores: Vec::new(), reply: ReplyTo(1) });
    assert!(step.batch.writes.iter().any(|write| matches!(write, Write::FirstBlock(first) if *first == block)));
    assert!(reply(step).expect("accepted").statements.is_empty(), "this node does not have the block");
}

/// Returns the blocks and restores that a node writes down to follow them again.
fn links(step: &Step) -> Vec<(DocumentId, ChainLink)> {
    let links = step.batch.writes.iter().filter_map(|write| match write {
        Write::ChainLink { document, link } => Some((*document, *link)),
        _ => None,
    });
    links.collect()
}

#[test]
fn blocks_and_restores_are_written_when_the_document_follows_them() {
    let mut mesh = TestMesh::new();
    let block = mesh.agree_on_block(1);
    let document = mesh.tenant.document();
    let first = (document, ChainLink { after: None, next: block });
    assert_eq!(links(&mesh.start("n1").1), [first]);
    let body = Body::Restore(Restore { block, nodes: vec![who("n4")], heads: None });
    let (restore, _) = mesh.tenant.propose_and_endorse(&["ann", "bob"], &body);
    let (mut node, step) = mesh.start("n1");
    assert_eq!(links(&step), [first, (document, ChainLink { after: Some(block), next: restore })]);
    assert!(links(&node.step(NOW, &mut rng(), Input::Tick)).is_empty(), "once is enough");
    assert!(links(&mesh.start_again("n1", links(&step)).1).is_empty(), "also after a start");
}

#[test]
fn a_second_certificate_for_a_block_changes_nothing_after_a_start() {
    let mut mesh = TestMesh::new();
    let document = mesh.tenant.document();
    let number = |node: &Replica| node.document(&document).expect("held").blocks().number();
    mesh.agree_on_block(1);
    mesh.agree_on_block(2);
    let (node, step) = mesh.start("n1");
    assert_eq!(number(&node), 2);
    mesh.agree_on_block(2);
    assert_eq!(number(&mesh.start("n1").0), 1, "a new node cannot tell which one came first");
    assert_eq!(number(&mesh.start_again("n1", links(&step)).0), 2);
}

#[test]
fn a_submission_is_written_in_the_step_that_answers_it() {
    let mesh = TestMesh::new();
    let statement = signed_by_ann(&mesh, &Body::CreateNamespace(NewNamespace { parent: None, name: "prod".into() }));
    let step = mesh.node("n1").step(NOW, &mut rng(), submit(&statement));
    assert!(written(&step).contains(&statement.id()));
    assert!(reply(step).is_ok());
}

#[test]
fn a_denial_is_written_together_with_the_custodians_confirmation() {
    let mesh = TestMesh::new();
    let denial = signed_by_ann(&mesh, &revoke("i-1"));
    let written = written(&mesh.node("n1").step(NOW, &mut rng(), submit(&denial)));
    assert!(written.len() > 1 && written.contains(&denial.id()), "{written:?}");
}

#[test]
fn a_restarted_node_knows_the_denials_on_its_disk() {
    let mut mesh = TestMesh::new();
    mesh.tenant.sign("ann", &revoke("i-1"));
    mesh.tenant.sign("n3", &Body::Witness(mesh.tenant.heads()));
    let node = mesh.node("n1");
    assert_eq!(node.view().tenant(&mesh.tenant_id()).expect("held").tenant().denials.len(), 1);
}

#[test]
fn a_stored_statement_with_an_unreadable_body_prevents_no_start_and_has_no_effect() {
    let mut mesh = TestMesh::new();
    let mut parents = mesh.tenant.heads();
    parents.sort_unstable();
    let statement = Statement {
        suite: Suite::V1,
        level: LEVEL,
        author: who("ann"),
        document: Some(mesh.tenant.document()),
        parents,
        time: WallTime(9_000),
        body: b"\x82\x18\x63\x80".to_vec(),
    };
    let signed = Verified::sign(statement, &identity("ann"));
    let refused = Input::Submit { statements: vec![signed.bytes().to_vec()], blobs: Vec::new(), reply: ReplyTo(1) };
    let refused = reply(mesh.node("n1").step(NOW, &mut rng(), refused)).expect_err("a refusal");
    assert_eq!(refused.code, Code::StatementInvalid);

    // An earlier version stored it without reading its body, and others built on it.
    let unreadable = mesh.tenant.add(CheckedStatement::from_own_store(signed.bytes()).expect("set aside"));
    mesh.tenant.sign("ann", &revoke("i-1"));
    let node = mesh.node("n1");
    let held = node.document(&mesh.tenant.document()).expect("held");
    assert!(held.graph().contains(&unreadable) && held.is_invalid(&unreadable));
    assert_eq!(held.tenant().expect("a tenant").denials.len(), 1);
}

#[test]
fn a_custodian_does_not_vote_for_a_second_key_of_an_instance() {
    let mesh = TestMesh::new();
    let Body::VoteEnrolment(vote) = vote("intruder", "i-1") else { unreachable!() };
    let input = Input::Vote { tenant: mesh.tenant_id(), vote: vote.into(), reply: ReplyTo(1) };
    let refused = reply(mesh.node("n1").step(NOW, &mut rng(), input)).expect_err("a refusal");
    assert_eq!(refused.code, Code::AlreadyBound);
}

/// Lets a node request a lease and get it from two custodians half a second later. Returns the step that opened it.
fn lease(mesh: &TestMesh, node: &mut Replica) -> Step {
    let mut rng = rng();
    let later = Now { wall: NOW.wall.plus(Millis(500)), boot: NOW.boot.plus(Millis(500)) };
    let wanted = Input::WantLease { tenant: mesh.tenant_id(), generation: mesh.generation() };
    let request = effects(node.step(NOW, &mut rng, wanted)).into_iter().find_map(|effect| match effect {
        Effect::Send { frame, .. } => match CustodyMessage::from_frame(&frame) {
            Ok(CustodyMessage::LeaseAsk(envelope, _)) => Some(envelope),
            _ => None,
        },
        _ => None,
    });
    let request = Verified::<LeaseRequest>::from_bytes(&request.expect("a request")).expect("signed");
    let mut last = Step::default();
    for custodian in &CUSTODIANS[..2] {
        let view = mesh.node(custodian).view().clone();
        let grant = decide_lease(&view, &request, None, NOW).0.expect("granted");
        for part in grant
            .contribute(&Recorded::danger_unwritten(1), &view, NOW.wall, &identity(custodian), &mut rng)
            .expect("made")
        {
            let answer = Answer { request: request.request, verdict: Verdict::Partial(part) };
            let input = Input::Custody { from: who(custodian), message: CustodyMessage::Answer(answer) };
            last = node.step(later, &mut rng, input);
        }
    }
    last
}

#[test]
fn a_lease_runs_from_its_request_and_is_recorded_in_the_step_that_publishes_it() {
    let mesh = TestMesh::new();
    let mut node = mesh.node("n1");
    let step = lease(&mesh, &mut node);
    let lease = &node.view().leases[&(mesh.tenant_id(), mesh.generation())];
    assert_eq!(lease.expires, NOW.boot.plus(LEASE));
    assert!(step.batch.writes.iter().any(|write| matches!(write, Write::Audit(_))));
}

#[test]
fn a_tenants_document_is_shared_only_with_nodes_that_the_tenant_placed() {
    let mut mesh = DocumentBuilder::mesh(&["op"], 1);
    for node in ["n2", "n9"] {
        mesh.sign("op", &Body::AdmitNode(card(node)));
    }
    let tenant = DocumentBuilder::begin(tenant_genesis_in(mesh.document().into(), &["ann", "bob"], 1));
    let mut store = DocumentStore::new(who("n1"), mesh.document().into());
    store.adopt(mesh.document_now());
    store.adopt(tenant.document_now());
    assert!(store.shares(&tenant.document(), &who("n2")));
    assert!(!store.shares(&tenant.document(), &who("n9")));
}

#[test]
fn a_node_erases_a_destroyed_key_after_a_day_and_confirms_it_later() {
    let mut mesh = TestMesh::new();
    let (key, keyring) = (mesh.key, mesh.keyring);
    mesh.tenant
        .sign("ann", &Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Destroyed, is_unused: false }));
    mesh.agree_on_block(1);
    // This node has no share, so a jump of its clocks does not fence it.
    let mut node = mesh.node("n2");
    let mut wait_a_day_and = |minutes: u64| {
        let passed = Millis(DESTROY_DELAY.0 + minutes * 60_000);
        let now = Now { wall: NOW.wall.plus(passed), boot: NOW.boot.plus(passed) };
        let step = node.step(now, &mut rng(), Input::Tick);
        let erases = step.batch.writes.iter().any(|write| matches!(write, Write::EraseBlob { .. }));
        let tenant = node.view().tenant(&mesh.tenant_id()).expect("held").clone();
        (erases, tenant.tenant().is_erased_by(&key, &who("n2")))
    };
    assert_eq!(wait_a_day_and(0), (true, false));
    assert_eq!(wait_a_day_and(1), (false, true));
}

#[test]
fn at_level_7_a_node_erases_after_the_final_block_whatever_its_clock_says() {
    let mut mesh = TestMesh::new();
    let (key, keyring, hash) = (mesh.key, mesh.keyring, ciphertext_of_key(&mesh));
    mesh.raise_to_level_4();
    mesh.tenant.propose_and_endorse(&["ann", "bob"], &Body::AdoptLevel(LEVEL));
    mesh.agree_on_block(4);
    mesh.agree_on(5, BlockMessage::Raise { ballot: 0, level: LEVEL });
    let change = KeyStateChange { key, keyring, state: KeyState::Destroyed, is_unused: false };
    mesh.tenant.sign("ann", &Body::SetKeyState(change));
    mesh.agree_on_block(6);
    let (mut node, far) = (mesh.node("n2"), Millis(100 * DESTROY_DELAY.0));
    let now = Now { wall: NOW.wall.plus(far), boot: NOW.boot.plus(far) };
    for number in [7, 8] {
        drop(node.step(now, &mut rng(), Input::Tick));
        assert!(node.blob(&mesh.tenant.document(), &hash).is_some(), "before block {number}");
        let known = mesh.tenant.statements().len();
        mesh.tenant.wait(DESTROY_DELAY);
        mesh.agree_on_block(number);
        let statements = mesh.tenant.statements()[known..].iter().map(|one| one.bytes().to_vec()).collect();
        let input = Input::Submit { statements, blobs: Vec::new(), reply: ReplyTo(1) };
        reply(node.step(now, &mut rng(), input)).expect("accepted");
    }
    assert!(node.blob(&mesh.tenant.document(), &hash).is_none());
}

#[test]
fn a_node_fetches_a_destroyed_key_only_until_its_erasure() {
    let mut mesh = TestMesh::new();
    let (key, keyring, document) = (mesh.key, mesh.keyring, mesh.tenant.document());
    let hash = ciphertext_of_key(&mesh);
    mesh.tenant
        .sign("ann", &Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Destroyed, is_unused: false }));
    mesh.agree_on_block(1);
    let blobs: Vec<Vec<u8>> = mesh.blobs.drain(..).map(|(_, bytes)| bytes).collect();
    let mut node = mesh.node("n2");
    let mut fetches_and_keeps = |wall: Millis, boot: Millis| {
        let now = Now { wall: NOW.wall.plus(wall), boot: NOW.boot.plus(boot) };
        drop(node.step(now, &mut rng(), Input::Tick));
        let fetches = node.node.document_store.missing_blobs(&document).contains(&hash);
        let statements = vec![signed_by_ann(&mesh, &revoke("i-1")).bytes().to_vec()];
        let input = Input::Submit { statements, blobs: blobs.clone(), reply: ReplyTo(1) };
        reply(node.step(now, &mut rng(), input)).expect("accepted");
        (fetches, node.blob(&document, &hash).is_some())
    };
    assert_eq!(fetches_and_keeps(Millis(0), Millis(0)), (true, true));
    assert_eq!(fetches_and_keeps(DESTROY_DELAY, DESTROY_DELAY), (false, false));
    assert_eq!(fetches_and_keeps(Millis(0), DESTROY_DELAY), (false, false), "its clock was set back");
}

#[test]
fn a_destroyed_key_counts_as_missing_only_while_it_can_be_saved() {
    let mut mesh = TestMesh::new();
    let (key, keyring, tenant, hash) = (mesh.key, mesh.keyring, mesh.tenant_id(), ciphertext_of_key(&mesh));
    mesh.tenant
        .sign("ann", &Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Destroyed, is_unused: false }));
    mesh.agree_on_block(1);
    mesh.blobs.retain(|(stored, _)| *stored != hash);
    let mut node = mesh.node("n2");
    let mut is_missing_after = |time: Millis| {
        drop(node.step(Now { wall: NOW.wall.plus(time), boot: NOW.boot.plus(time) }, &mut rng(), Input::Tick));
        node.view().tenants[&tenant].missing_ciphertexts().any(|missing| missing == hash)
    };
    assert!(is_missing_after(Millis(0)));
    assert!(!is_missing_after(DESTROY_DELAY));
}

fn ciphertext_of_key(mesh: &TestMesh) -> BlobHash {
    mesh.node("n2").view().tenants[&mesh.tenant_id()].tenant().keys[&mesh.key].versions[0].wrapped.ciphertext
}

#[test]
fn a_damaged_ciphertext_counts_as_missing_before_and_after_a_restart() {
    let mut mesh = TestMesh::new();
    let (tenant, hash) = (mesh.tenant_id(), ciphertext_of_key(&mesh));
    let is_missing = |node: &Replica| node.view().tenants[&tenant].missing_ciphertexts().any(|missing| missing == hash);
    let mut node = mesh.node("n2");
    assert!(!is_missing(&node));
    drop(node.step(NOW, &mut rng(), Input::CiphertextLost { document: tenant.into(), hash }));
    assert!(is_missing(&node));
    mesh.blobs.retain(|(stored, _)| *stored != hash);
    assert!(is_missing(&mesh.node("n2")));
}

#[test]
fn a_node_from_a_backup_erases_no_key_before_the_tenant_places_it() {
    let mut mesh = TestMesh::new();
    let (key, keyring) = (mesh.key, mesh.keyring);
    mesh.tenant
        .sign("ann", &Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Destroyed, is_unused: false }));
    mesh.agree_on_block(1);
    let later = Now { wall: NOW.wall.plus(DESTROY_DELAY), boot: NOW.boot.plus(DESTROY_DELAY) };
    let erases = |node: &str| {
        let step = mesh.node(node).step(later, &mut rng(), Input::Tick);
        step.batch.writes.iter().any(|write| matches!(write, Write::EraseBlob { .. }))
    };
    assert_eq!((erases("n2"), erases("r1")), (true, false));
}

#[test]
fn a_node_erases_attributes_once_newer_ones_are_final() {
    let mut mesh = TestMesh::new();
    mesh.agree_on_block(1);
    let (key, keyring) = (mesh.key, mesh.keyring);
    let [old, new] = [b"old", b"new"].map(|attributes| (BlobHash::of(attributes), attributes.to_vec()));
    for attributes in [&old, &new] {
        let set = NewAttributes { key, keyring, record: attributes.0 };
        mesh.tenant.sign("ann", &Body::SetAttributes(set));
        mesh.blobs.push(attributes.clone());
    }
    let erased = |mesh: &TestMesh| {
        let (_, step) = mesh.start("n2");
        let erased = step.batch.writes.iter().filter_map(|write| match write {
            Write::EraseBlob { hash, .. } => Some(*hash),
            _ => None,
        });
        erased.collect::<Vec<BlobHash>>()
    };
    assert!(erased(&mesh).is_empty());
    mesh.agree_on_block(2);
    assert_eq!(erased(&mesh), [old.0]);
}

#[test]
fn a_node_keeps_replaced_attributes_until_it_has_the_newest_ones() {
    let mut mesh = TestMesh::new();
    mesh.agree_on_block(1);
    let (key, keyring) = (mesh.key, mesh.keyring);
    let [old, new] = [b"old", b"new"].map(|attributes| (BlobHash::of(attributes), attributes.to_vec()));
    mesh.tenant.sign("ann", &Body::SetAttributes(NewAttributes { key, keyring, record: old.0 }));
    mesh.blobs.push(old.clone());
    mesh.tenant.sign("ann", &Body::SetAttributes(NewAttributes { key, keyring, record: new.0 }));
    mesh.agree_on_block(2);
    let erases = |step: &Step| {
        step.batch.writes.iter().any(|write| matches!(write, Write::EraseBlob { hash, .. } if *hash == old.0))
    };
    let (mut node, step) = mesh.start("n2");
    assert!(!erases(&step));
    let statements = vec![signed_by_ann(&mesh, &revoke("i-1")).bytes().to_vec()];
    let input = Input::Submit { statements, blobs: vec![new.1], reply: ReplyTo(1) };
    assert!(erases(&node.step(NOW, &mut rng(), input)));
}

/// Submits a change of the test mesh's key. Returns the result, and true if the node stored the statement.
fn change_key(mesh: &TestMesh, author: &str, parents: Vec<StatementId>, body: &Body) -> (Result<(), Code>, bool) {
    let statement = signed(&identity(author), body, Some(mesh.tenant.document()), parents, 9_000);
    let (statements, blobs) = (vec![statement.bytes().to_vec()], vec![b"content".to_vec()]);
    let step = mesh.node("n2").step(NOW, &mut rng(), Input::Submit { statements, blobs, reply: ReplyTo(1) });
    let is_stored = written(&step).contains(&statement.id());
    (reply(step).map(drop).map_err(|error| error.code), is_stored)
}

fn another_version(mesh: &TestMesh) -> Body {
    let mut version = version("another");
    version.ciphertext = BlobHash::of(b"content");
    Body::AddVersion(NewVersion { key: mesh.key, keyring: mesh.keyring, version })
}

#[test]
fn a_refused_change_of_a_key_is_not_stored_so_it_cannot_count_later() {
    let mut mesh = TestMesh::new();
    let (key, keyring, scope) = (mesh.key, mesh.keyring, Scope::Tenant);
    mesh.tenant.sign("ann", &grant("gateway", Role::KeyMaker, scope));
    mesh.agree_on_block(1);
    let before = mesh.tenant.heads();
    let revocation = RoleRevocation { principal: who("gateway"), role: Role::KeyMaker, scope };
    mesh.tenant.sign("ann", &Body::RevokeGrant(revocation));
    let attributes = Body::SetAttributes(NewAttributes { key, keyring, record: BlobHash::of(b"content") });
    let state = Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Deactivated, is_unused: false });
    for body in [&another_version(&mesh), &attributes, &state] {
        let result = change_key(&mesh, "gateway", mesh.tenant.heads(), body);
        assert_eq!(result, (Err(Code::NotAuthorised), false), "{}", body.kind());
    }
    assert_eq!(change_key(&mesh, "gateway", before, &attributes), (Ok(()), true), "late statements are kept");
}

#[test]
fn admins_cannot_replace_the_value_of_a_client() {
    let mut mesh = TestMesh::new();
    mesh.agree_on_block(1);
    let rotate = |mesh: &TestMesh| change_key(mesh, "ann", mesh.tenant.heads(), &another_version(mesh));
    assert_eq!(rotate(&mesh), (Ok(()), true));
    let set = NewAttributes { key: mesh.key, keyring: mesh.keyring, record: BlobHash::of(b"attributes") };
    mesh.tenant.sign("ann", &Body::SetAttributes(set));
    assert_eq!(rotate(&mesh), (Err(Code::NotAuthorised), false));
}

#[test]
fn attributes_above_the_maximum_size_are_refused() {
    let mut mesh = TestMesh::new();
    mesh.agree_on_block(1);
    let send = |size: usize| {
        let attributes = vec![7; size];
        let new = NewAttributes { key: mesh.key, keyring: mesh.keyring, record: BlobHash::of(&attributes) };
        let statement = signed_by_ann(&mesh, &Body::SetAttributes(new));
        let (statements, blobs) = (vec![statement.bytes().to_vec()], vec![attributes]);
        let input = Input::Submit { statements, blobs, reply: ReplyTo(1) };
        reply(mesh.node("n2").step(NOW, &mut rng(), input)).map(drop)
    };
    assert_eq!(send(limits::ATTRIBUTES_BYTES), Ok(()));
    assert_eq!(send(limits::ATTRIBUTES_BYTES + 1).expect_err("too large").code, Code::TooLarge);
}

#[test]
fn a_custodian_refuses_a_block_without_a_revocation_that_it_has_held_for_some_time() {
    let mut mesh = TestMesh::new();
    mesh.agree_on_block(1);
    let before = mesh.tenant.heads();
    let denial = mesh.tenant.sign_after("ann", &before, &revoke("i-1"));
    let namespace = Body::CreateNamespace(NewNamespace { parent: None, name: "prod".into() });
    let other = mesh.tenant.sign_after("bob", &before, &namespace);
    let votes_for_block_with = |parents: &[StatementId]| {
        let mut node = mesh.node("n3");
        let after = |seconds| {
            let span = Millis::seconds(seconds);
            Now { wall: NOW.wall.plus(span), boot: NOW.boot.plus(span) }
        };
        (1..7).for_each(|second| drop(node.step(after(second), &mut rng(), Input::Tick)));
        // By now, n1 leads.
        let propose = BlockMessage::Propose { ballot: 1, block: None, prepared: None };
        let body = Body::Block(BlockStatement { number: 2, act: propose });
        let (document, time) = (mesh.tenant.document(), after(7).wall.0);
        let proposal = signed(&identity("n1"), &body, Some(document), parents.to_vec(), time);
        let step = node.step(after(7), &mut rng(), submit(&proposal));
        let said = written(&step);
        let document = node.document(&document).expect("held");
        let body = |id: &StatementId| document.graph().get(id).and_then(CheckedStatement::body);
        said.iter().any(|id| match body(id) {
            Some(Body::Block(word)) => word.act == BlockMessage::Prepare { ballot: 1, block: proposal.id() },
            _ => false,
        })
    };
    assert!(votes_for_block_with(&[denial, other]));
    assert!(!votes_for_block_with(&[other]));
}

/// In random scenarios, the next leader adds the revocation before a check can notice.
#[cfg(feature = "mutants")]
#[test]
fn a_voter_that_accepts_omissions_is_detected() {
    use crate::mutant::{Mutant, with};
    let test = a_custodian_refuses_a_block_without_a_revocation_that_it_has_held_for_some_time;
    assert!(std::panic::catch_unwind(|| with(Some(Mutant::OmissionAccepted), test)).is_err());
}
