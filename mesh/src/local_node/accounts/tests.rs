//! Floods of statements by those who have a right, had one, or never had one.

mod floods;

use keymesh_snapshots::assert_snapshot;
use keymesh_wire::api::Submitted;
use keymesh_wire::body::{BlockMessage, BlockStatement, Role, Scope};
use keymesh_wire::ids::StatementId;
use minicbor::bytes::ByteVec;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::*;
use crate::custody::test_mesh::{CUSTODIANS, NOW, TestMesh};
use crate::gossip::Message;
use crate::replica::{Input, Replica, ReplyTo, Write};
use crate::state::graph::Insertion;
use crate::state::tests::approvals::raise_level;
use crate::state::tests::blocks::{settle_after, with_first_block};
use crate::state::tests::document_builder::*;

/// A document with its accounts, to which statements are added one by one.
struct Fixture {
    builder: DocumentBuilder,
    document: Document,
    accounts: Accounts,
}

impl Fixture {
    /// Creates a tenant at level 3 whose admins are ann, bob and cem.
    fn new() -> Self {
        let mut builder = with_first_block(1);
        raise_level(&mut builder, 2);
        let document = deliver(builder.statements());
        let mut accounts = Accounts::default();
        accounts.update(&document, None);
        Self { builder, document, accounts }
    }

    /// Inserts the statements that were signed since the last call.
    fn insert(&mut self) {
        for statement in &self.builder.statements()[self.document.graph().len()..] {
            let Insertion::New(index) = self.document.insert(statement.clone()) else { panic!("a new statement") };
            self.accounts.add(&self.document, index);
        }
    }

    fn refold(&mut self) {
        self.insert();
        self.document.refold();
        self.accounts.update(&self.document, None);
    }

    fn agree_on_block(&mut self, number: u32, parents: &[StatementId]) {
        settle_after(&mut self.builder, number, parents);
        self.refold();
        assert_eq!(self.document.blocks().number(), number);
    }

    fn heads(&self) -> Vec<StatementId> {
        self.document.graph().heads().copied().collect()
    }

    fn has_room(&self, name: &str, by: NeededBy) -> bool {
        self.accounts.has_room(&self.document.id(), &who(name), 0, by)
    }

    /// Lets an author use this many bytes, without statements of that size.
    fn use_up(&mut self, name: &str, bytes: usize) {
        let ledger = self.accounts.ledgers.get_mut(&self.document.id()).expect("at level 3");
        ledger.used.entry(who(name)).or_default().bytes += bytes;
        ledger.all.bytes += bytes;
    }
}

#[test]
fn an_author_fills_only_its_own_account_until_the_next_block() {
    let mut fixture = Fixture::new();
    fixture.use_up("ann", AUTHOR.bytes + 1);
    assert!(!fixture.has_room("ann", NeededBy::Nothing));
    assert!(fixture.has_room("bob", NeededBy::Nothing) && fixture.has_room("n1", NeededBy::Nothing));
    assert!(fixture.has_room("ann", NeededBy::Child) && fixture.has_room("ann", NeededBy::Vote));
    let heads = fixture.heads();
    fixture.agree_on_block(3, &heads);
    assert!(fixture.has_room("ann", NeededBy::Nothing));
}

#[test]
fn nodes_have_more_room_and_can_always_vote() {
    let mut fixture = Fixture::new();
    fixture.use_up("n1", (NODE_FACTOR - 1) * AUTHOR.bytes);
    assert!(fixture.has_room("n1", NeededBy::Nothing));
    // All others together fill the document.
    fixture.use_up("ann", DOCUMENT.bytes);
    assert!(!fixture.has_room("bob", NeededBy::Nothing) && fixture.has_room("n2", NeededBy::Nothing));
}

#[test]
fn what_a_node_signs_far_beyond_its_share_is_stored_only_if_others_build_on_it() {
    let mut fixture = Fixture::new();
    let totals = fixture.accounts.totals.get_mut(&fixture.document.id()).expect("a tenant");
    totals.charge(who("n1"), Limit::Daily, Usage { statements: 1, bytes: (1 << 30) + 1 });
    assert!(!fixture.has_room("n1", NeededBy::Nothing) && fixture.has_room("n2", NeededBy::Nothing));
    assert!(fixture.has_room("n1", NeededBy::Child) && fixture.has_room("n1", NeededBy::Vote));
    fixture.accounts.today += 1;
    assert!(fixture.has_room("n1", NeededBy::Nothing));
}

#[test]
fn a_migration_of_a_hundred_thousand_keys_never_meets_a_limit_of_peers() {
    // Custodians make a block for 1,024 statements, and there is room for more than fifty blocks.
    let key = Usage { statements: 1, bytes: TYPICAL + 300 };
    let mut used = Usage::default();
    (0..60_000).for_each(|_| used = used.plus(key));
    assert!(!used.exceeds(AUTHOR, 1, 1));
    // Clients have to wait only if seven blocks are late.
    let mut used = Usage::default();
    (0..7_000).for_each(|_| used = used.plus(key));
    assert!(!used.exceeds(AUTHOR, 1, CLIENT_PART));
}

#[test]
fn a_stranger_has_no_room_until_a_statement_gives_it_a_right() {
    let mut fixture = Fixture::new();
    assert!(!fixture.has_room("eve", NeededBy::Nothing));
    assert!(fixture.has_room("eve", NeededBy::Child), "others build on what it signed");
    // The grant needs no evaluation, because eve may act at once.
    fixture.builder.sign("ann", &grant("eve", Role::KeyMaker, Scope::Tenant));
    fixture.insert();
    assert!(fixture.has_room("eve", NeededBy::Nothing));
    fixture.refold();
    assert!(fixture.has_room("eve", NeededBy::Nothing));
    // Someone without a right cannot give any.
    fixture.builder.sign("dan", &grant("fay", Role::KeyMaker, Scope::Tenant));
    fixture.insert();
    assert!(!fixture.has_room("fay", NeededBy::Nothing));
}

#[test]
fn blocks_make_no_room_for_a_former_role_holder() {
    let mut fixture = Fixture::new();
    fixture.builder.sign("ann", &grant("eve", Role::KeyMaker, Scope::Tenant));
    let heads = fixture.builder.heads();
    fixture.agree_on_block(3, &heads);
    fixture.builder.sign("ann", &revoke_grant("eve", Role::KeyMaker, Scope::Tenant));
    let heads = fixture.builder.heads();
    fixture.agree_on_block(4, &heads);

    let heads = fixture.heads();
    let mut stored = 0;
    while fixture.has_room("eve", NeededBy::Nothing) {
        fixture.builder.sign_after("eve", &heads, &revoke("i-1"));
        fixture.insert();
        stored += 1;
    }
    assert_eq!(stored, IDLE);
    fixture.refold();
    assert_eq!((fixture.document.idle().len(), fixture.has_room("eve", NeededBy::Nothing)), (IDLE, false));
    let heads = fixture.heads();
    fixture.agree_on_block(5, &heads);
    assert_eq!(fixture.document.idle().len(), IDLE, "they are in no block");
    assert!(!fixture.has_room("eve", NeededBy::Nothing));
    assert!(fixture.has_room("ann", NeededBy::Nothing));
}

/// Lets the custodians agree on a block with only these statements and their ancestors.
fn agree_after(mesh: &mut TestMesh, number: u32, parents: &[StatementId]) {
    let say = |act| Body::Block(BlockStatement { number, act });
    let new = say(BlockMessage::Propose { ballot: 0, block: None, prepared: None });
    let block = mesh.tenant.sign_after(CUSTODIANS[0], parents, &new);
    let mut last = block;
    for custodian in CUSTODIANS {
        last = mesh.tenant.sign_after(custodian, &[last], &say(BlockMessage::Commit { ballot: 0, block }));
    }
}

fn submit(node: &mut Replica, statements: &[CheckedStatement]) -> Result<Submitted, WireError> {
    let statements = statements.iter().map(|statement| statement.bytes().to_vec()).collect();
    let input = Input::Submit { statements, blobs: Vec::new(), reply: ReplyTo(1) };
    let step = node.step(NOW, &mut ChaCha20Rng::seed_from_u64(3), input);
    let durable = step.batch.persist(|_| Ok::<_, ()>(())).expect("written");
    let replies = step.effects.release(&durable).into_iter().filter_map(|effect| match effect {
        Effect::Reply { result, .. } => Some(result),
        _ => None,
    });
    replies.last().expect("a reply")
}

#[test]
fn a_client_is_told_why_its_statements_are_refused() {
    let mut mesh = TestMesh::new();
    // Dan had a role.
    mesh.tenant.sign("ann", &grant("dan", Role::KeyMaker, Scope::Tenant));
    mesh.tenant.sign("ann", &revoke_grant("dan", Role::KeyMaker, Scope::Tenant));
    mesh.agree_on_block(1);
    let heads = mesh.tenant.heads();
    let mut node = mesh.node("n1");
    let held = |node: &Replica| node.document(&mesh.tenant.document()).expect("held").graph().len();
    let before = held(&node);
    let mut messages = Vec::new();
    for batch in 0..4_u64 {
        let sign = |number| {
            let time = 9_000 + 100 * batch + number;
            signed(&identity("dan"), &revoke("i-1"), Some(mesh.tenant.document()), heads.clone(), time)
        };
        let refused = submit(&mut node, &(0..100).map(sign).collect::<Vec<_>>()).expect_err("no right");
        assert_eq!(refused.code, Code::NotAuthorised);
        messages.push(refused.message);
    }
    assert!(held(&node) - before < 2 * 100 + 10, "{} statements", held(&node) - before);
    assert_snapshot!("statements-without-effect", messages[3]);
    let more = signed(&identity("ann"), &revoke("i-2"), Some(mesh.tenant.document()), heads, 9_900);
    submit(&mut node, &[more]).expect("others are not affected");
}

#[test]
fn a_start_forgets_old_statements_without_effect() {
    let mut mesh = TestMesh::new();
    mesh.agree_on_block(1);
    let heads = mesh.tenant.heads();
    let void = |mesh: &mut TestMesh, parents: &[StatementId], instance: &str| {
        mesh.tenant.sign_after("eve", parents, &revoke(instance))
    };
    let old = void(&mut mesh, &heads, "i-1");
    let above = void(&mut mesh, &[old], "i-2");
    let needed = void(&mut mesh, &heads, "i-3");
    let on_it = mesh.tenant.sign_after("ann", &[needed], &revoke("i-4"));
    let own = mesh.tenant.sign_after("n1", &heads, &revoke("i-5"));
    mesh.tenant.wait(Millis::seconds(25 * 3600));
    let young = void(&mut mesh, &heads, "i-6");
    agree_after(&mut mesh, 2, &heads);

    let (mut node, step) = mesh.start("n1");
    let erased: BTreeSet<StatementId> = (step.batch.writes.iter())
        .filter_map(|write| match write {
            Write::EraseStatement { id, .. } => Some(*id),
            _ => None,
        })
        .collect();
    assert_eq!(erased, BTreeSet::from([old, above]));
    let id = mesh.tenant.document();
    let held =
        |node: &Replica, id: &StatementId| node.document(&mesh.tenant.document()).expect("held").graph().contains(id);
    assert!([needed, on_it, own, young].iter().all(|id| held(&node, id)) && !held(&node, &old));

    // A peer that still has one cannot bring it back, unless something builds on it.
    let find = |id: &StatementId| {
        let statement = mesh.tenant.statements().iter().find(|statement| statement.id() == *id).expect("signed");
        ByteVec::from(statement.bytes().to_vec())
    };
    let push = |node: &mut Replica, statements: Vec<ByteVec>| {
        let frame = Message::Push { document: id, statements, blobs: Vec::new() }.to_frame();
        node.step(NOW, &mut ChaCha20Rng::seed_from_u64(3), Input::Spread { from: who("n3"), frame });
    };
    node.step(NOW, &mut ChaCha20Rng::seed_from_u64(3), Input::PeerUp(who("n3")));
    push(&mut node, vec![find(&old)]);
    assert!(!held(&node, &old));
    let child = signed(&identity("bob"), &revoke("i-7"), Some(id), vec![old], 9_950);
    push(&mut node, vec![find(&old), ByteVec::from(child.bytes().to_vec())]);
    assert!(held(&node, &old) && held(&node, &child.id()));
}
