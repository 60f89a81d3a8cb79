//! Tests of backups: which ones were verified, and documents that continue on new nodes.

use std::collections::BTreeSet;

use keymesh_wire::body::*;
use keymesh_wire::ids::{BlobHash, NodeId, StatementId};
use keymesh_wire::suite::Level;
use keymesh_wire::time::{Millis, WallTime};

use super::approvals::{raise_level, raise_level_to, say, with_approvers};
use super::blocks::{document, now, with_first_block};
use super::document_builder::*;
use super::rosters::agree;
use crate::custody::test_mesh::card;
use crate::state::Document;
use crate::state::assembly::{assemble_by, assemble_on};
use crate::state::authority::ChainLink;
use crate::state::departures::Standing;

#[test]
fn the_newest_verified_backup_is_shown() {
    let mut builder = with_first_block(1);
    raise_level(&mut builder, 2);
    assert_eq!(now(&builder).backup, None);
    let verified = |created| VerifiedBackup { created: WallTime(created), tenants: 1 };
    for (admin, created) in [("ann", 9), ("bob", 7), ("eve", 11)] {
        builder.sign(admin, &Body::VerifyBackup(verified(created)));
    }
    assert_eq!(now(&builder).backup, Some(verified(9)), "eve is not an admin");
    builder.sign("bob", &Body::VerifyBackup(verified(u64::MAX / 2)));
    assert_eq!(now(&builder).backup, Some(verified(9)), "nobody can have opened it");
}

const OLD: [&str; 3] = ["n1", "n2", "n3"];
const NEW: [&str; 2] = ["r1", "r2"];

fn ids(nodes: &[&str]) -> Vec<NodeId> {
    nodes.iter().map(|node| who(node)).collect()
}

fn restore(block: StatementId, nodes: &[&str]) -> Body {
    Body::Restore(Restore { block, nodes: ids(nodes), heads: None })
}

/// Returns a mesh with three operators and three nodes, and its first block.
fn mesh() -> (DocumentBuilder, StatementId) {
    let mut builder = DocumentBuilder::mesh(&["ann", "bob", "cem"], 1);
    for node in OLD {
        builder.sign("ann", &Body::AdmitNode(card(node)));
    }
    let block = agree(&mut builder, 1, &OLD);
    (builder, block)
}

/// Lets one operator admit the new nodes and propose to continue on them, and the nodes agree on the second block.
fn continue_on_new_nodes(builder: &mut DocumentBuilder, block: StatementId) -> StatementId {
    continue_with_block(builder, block, 2)
}

fn continue_with_block(builder: &mut DocumentBuilder, block: StatementId, number: u32) -> StatementId {
    for node in NEW {
        builder.sign("ann", &Body::AdmitNode(card(node)));
    }
    let proposed = builder.sign("ann", &restore(block, &NEW));
    agree(builder, number, &NEW);
    proposed
}

/// Returns the document as a node has it after a start, if it remembers this chain.
fn started(builder: &DocumentBuilder, chain: &[ChainLink]) -> Document {
    assemble_on(chain, Vec::new(), builder.statements().to_vec()).expect("a document").document
}

/// Returns the document as a new node gets it, which trusts the restored ones.
fn joined(builder: &DocumentBuilder) -> Document {
    assemble_by(ids(&NEW), builder.statements().to_vec()).expect("a document").document
}

/// Lets the restored nodes sign all their confirmations.
fn confirm(builder: &mut DocumentBuilder) {
    for node in NEW {
        while let Some(confirmation) = builder.document_now().unconfirmed(&who(node)) {
            builder.sign(node, &Body::Block(confirmation));
        }
    }
}

/// Lets a thief with the keys of the old nodes and of one operator suspend those who signed the restore.
fn suspend_signers(builder: &mut DocumentBuilder) {
    for operator in ["ann", "bob"] {
        builder.sign("cem", &Body::SuspendAdmin(who(operator)));
    }
    agree(builder, 2, &OLD);
}

#[test]
fn a_mesh_continues_on_new_nodes() {
    let (mut builder, block) = mesh();
    let proposed = continue_on_new_nodes(&mut builder, block);
    assert_eq!(builder.mesh_now().block, 1, "one of three operators is not enough");
    builder.endorse("bob", proposed);
    let mesh = builder.mesh_now();
    let new: BTreeSet<NodeId> = ids(&NEW).into_iter().collect();
    assert_eq!((mesh.block, &mesh.voters, mesh.replaced.len()), (2, &new, OLD.len()));
    assert!(mesh.nodes.keys().eq(&new));
    assert_eq!(builder.document_now().standing(&who(OLD[0])), Standing::Replaced);
}

#[test]
fn equal_restores_by_several_operators_add_up() {
    let (mut builder, block) = mesh();
    let before = builder.heads();
    for operator in ["ann", "bob"] {
        builder.sign_after(operator, &before, &restore(block, &NEW));
    }
    assert_eq!(builder.mesh_now().voters, ids(&NEW).into_iter().collect());
}

#[test]
fn returning_nodes_follow_the_mesh_despite_their_later_blocks() {
    let (mut builder, block) = mesh();
    agree(&mut builder, 2, &OLD);
    agree(&mut builder, 3, &OLD);
    let proposed = continue_on_new_nodes(&mut builder, block);
    let before = builder.document_now();
    assert!(before.blocks().number() == 3 && !before.has_replaced(&who("n1")));
    builder.endorse("bob", proposed);
    let after = builder.document_now();
    assert!(after.blocks().number() == 2 && after.has_replaced(&who("n1")) && !after.has_replaced(&who("r1")));
}

#[test]
fn a_restore_can_be_corrected_before_the_next_block() {
    let (mut builder, block) = mesh();
    let voters = |builder: &DocumentBuilder| builder.mesh_now().voters;
    for nodes in [["r1", "r2"], ["r1", "r3"]] {
        builder.propose_and_endorse(&["ann", "bob"], &restore(block, &nodes));
        assert_eq!(voters(&builder), ids(&nodes).into_iter().collect());
    }
    let mesh = builder.document_now();
    assert!(mesh.has_replaced(&who("n1")) && !mesh.has_replaced(&who("r2")), "r2 never decided anything");
    builder.sign("cem", &restore(block, &["r1", "r2"]));
    assert_eq!(voters(&builder), ids(&["r1", "r3"]).into_iter().collect(), "one operator returns to nothing");
}

#[test]
fn former_operators_cannot_return_to_an_old_backup() {
    let (mut builder, block) = mesh();
    builder.propose_and_endorse(&["ann", "cem"], &Body::RemoveAdmin(who("bob")));
    agree(&mut builder, 2, &OLD);
    let proposed = continue_on_new_nodes(&mut builder, block);
    builder.endorse("bob", proposed);
    let mesh = builder.document_now();
    assert!(mesh.blocks().number() == 2 && !mesh.has_replaced(&who("n1")), "one of two operators is not enough");
}

#[test]
fn old_voters_cannot_undo_a_restore_at_the_next_start() {
    let (mut builder, block) = mesh();
    let proposed = continue_on_new_nodes(&mut builder, block);
    builder.endorse("bob", proposed);
    let chain = builder.document_now().take_new_links();
    suspend_signers(&mut builder);
    assert!(!builder.document_now().has_replaced(&who("n1")), "the statements alone do not show which came first");
    let mut document = started(&builder, &chain);
    assert!(document.has_replaced(&who("n1")));
    assert!(document.take_new_links().is_empty(), "nothing has changed");
}

#[test]
fn old_voters_cannot_undo_a_restore_with_a_second_block() {
    let (mut builder, _) = mesh();
    let block = agree(&mut builder, 2, &OLD);
    let proposed = continue_with_block(&mut builder, block, 3);
    builder.endorse("bob", proposed);
    confirm(&mut builder);
    let chain = builder.document_now().take_new_links();
    agree(&mut builder, 2, &OLD);
    assert_eq!(builder.document_now().blocks().number(), 1, "nobody can tell which block came first");
    for document in [started(&builder, &chain), joined(&builder)] {
        assert!(document.blocks().number() == 3 && document.has_replaced(&who("n1")));
    }
}

#[test]
fn a_new_node_follows_the_restore_that_the_others_confirm() {
    let (mut builder, block) = mesh();
    let proposed = continue_on_new_nodes(&mut builder, block);
    builder.endorse("bob", proposed);
    suspend_signers(&mut builder);
    assert!(!joined(&builder).has_replaced(&who("n1")), "nobody has confirmed it");
    for node in NEW {
        let act = BlockMessage::Hold { block };
        builder.sign(node, &Body::Block(BlockStatement { number: 1, act }));
    }
    let act = BlockMessage::Hold { block: proposed };
    builder.sign("r1", &Body::Block(BlockStatement { number: 2, act }));
    assert!(!joined(&builder).has_replaced(&who("n1")), "one of two nodes is not more than half");
    builder.sign("r2", &Body::Block(BlockStatement { number: 2, act }));
    assert!(joined(&builder).has_replaced(&who("n1")));
}

#[test]
fn an_operator_shows_a_node_which_restore_is_right() {
    let (mut builder, block) = mesh();
    let proposed = continue_on_new_nodes(&mut builder, block);
    builder.endorse("bob", proposed);
    suspend_signers(&mut builder);
    let mut document = builder.document_now();
    for restores in [vec![proposed], Vec::new()] {
        assert!(!document.follows(&restores));
        document.choose_chain_again(&restores);
        document.refold();
        assert!(document.follows(&restores));
        assert_eq!(document.has_replaced(&who("n1")), !restores.is_empty());
    }
}

#[test]
fn an_old_signature_does_not_help_to_restore_a_document() {
    let (mut builder, block) = mesh();
    let proposed = builder.sign("ann", &restore(block, &NEW));
    builder.wait(Millis::seconds(7 * 24 * 3600));
    agree(&mut builder, 2, &OLD);
    builder.endorse("bob", proposed);
    assert!(!builder.document_now().has_replaced(&who("n1")));
    builder.endorse("ann", proposed);
    assert!(builder.document_now().has_replaced(&who("n1")), "ann still agrees");
}

/// Returns a mesh at level 6, and its second block.
fn mesh_at_level_6() -> (DocumentBuilder, StatementId) {
    let (mut builder, _) = mesh();
    builder.propose_and_endorse(&["ann", "bob"], &Body::AdoptLevel(Level(6)));
    let vote = |act| Body::Block(BlockStatement { number: 2, act });
    let block = builder.sign(OLD[0], &vote(BlockMessage::Raise { ballot: 0, level: Level(6) }));
    for node in OLD {
        builder.sign(node, &vote(BlockMessage::Commit { ballot: 0, block }));
    }
    assert_eq!(builder.document_now().blocks().level(), Level(6));
    (builder, block)
}

#[test]
fn old_nodes_follow_a_completed_restore_however_late_they_return() {
    let (mut builder, block) = mesh_at_level_6();
    let earlier = builder.statements().len();
    builder.propose_and_endorse(&["ann", "bob"], &restore(block, &NEW));
    builder.sign("ann", &Body::Resubmitted(block));
    let (heads, restored) = (builder.heads(), builder.statements()[earlier..].to_vec());
    let last = builder.sign_after("bob", &heads, &Body::Resubmitted(block));
    // The old nodes have not seen any of this.
    let (mut old, _) = mesh_at_level_6();
    old.wait(Millis::seconds(10 * 24 * 3600));
    agree(&mut old, 3, &OLD);
    let mut returned = old.document_now();
    restored.into_iter().for_each(|statement| _ = returned.insert(statement));
    returned.refold();
    assert!(!returned.has_replaced(&who("n1")), "only one operator has confirmed it");
    returned.insert(builder.document_now().graph().get(&last).expect("signed").clone());
    returned.refold();
    assert!(returned.has_replaced(&who("n1")));
}

#[test]
fn the_confirmation_of_one_restore_keeps_no_signature_under_another_alive() {
    let (mut builder, block) = mesh_at_level_6();
    let abandoned = builder.sign("ann", &restore(block, &["r3"]));
    let proposed = continue_with_block(&mut builder, block, 3);
    builder.endorse("bob", proposed);
    builder.sign("ann", &Body::Resubmitted(block));
    builder.wait(Millis::seconds(10 * 24 * 3600));
    agree(&mut builder, 4, &NEW);
    // A thief has bob's key.
    builder.endorse("bob", abandoned);
    builder.sign("bob", &Body::Resubmitted(block));
    assert_eq!(builder.mesh_now().voters, ids(&NEW).into_iter().collect());
}

#[test]
fn a_required_backup_counts_from_level_6_and_prevails_over_its_concurrent_end() {
    let required = serde_json::json!({ "committee": 0, "name": "safe", "recipient": BlobHash::of(b"card") });
    let required: Option<BackupRequirement> = serde_json::from_value(required).expect("valid");
    let after = |level| {
        let mut builder = with_first_block(1);
        raise_level_to(&mut builder, 2, Level(level));
        let before = builder.heads();
        builder.sign_after("ann", &before, &Body::RequireBackup(required.clone()));
        builder.sign_after("bob", &before, &Body::RequireBackup(None));
        agree(&mut builder, 3, &NODES);
        let first = now(&builder).required_backup;
        builder.sign("bob", &Body::RequireBackup(None));
        agree(&mut builder, 4, &NODES);
        [first, now(&builder).required_backup]
    };
    assert_eq!((after(5), after(6)), ([None, None], [required.clone(), None]));
}

#[test]
fn a_withdrawn_restore_does_not_count_after_the_next_block() {
    let (mut builder, block) = mesh();
    let proposed = builder.sign("ann", &restore(block, &NEW));
    builder.sign("ann", &Body::Withdraw(proposed));
    agree(&mut builder, 2, &OLD);
    builder.endorse("bob", proposed);
    assert!(!builder.document_now().has_replaced(&who("n1")));
}

#[test]
fn a_restored_tenant_waits_for_newer_denials() {
    let mut builder = with_first_block(1);
    raise_level(&mut builder, 2);
    let block = document(&builder).blocks().last().expect("a block").proposal;
    builder.sign("ann", &Body::PlaceNode(placement("r1")));
    builder.propose_and_endorse(&["ann", "bob"], &restore(block, &["r1"]));
    agree(&mut builder, 3, &["r1"]);
    let tenant = now(&builder);
    assert_eq!((tenant.block, tenant.nodes.len(), tenant.lost.len()), (3, 1, 5));
    assert_eq!(document(&builder).blocks().voters()[0].members, ids(&["r1"]), "the root is lost");
    assert_eq!(tenant.awaited_denials().len(), 3);
    builder.sign("ann", &Body::Resubmitted(block));
    assert_eq!(now(&builder).awaited_denials().len(), 2);
    builder.sign("cem", &Body::Resubmitted(block));
    assert!(now(&builder).awaited_denials().is_empty(), "more than half is enough");
}

/// Lets a tenant continue on `r1` after its last block. Returns that block.
pub(crate) fn restore_tenant(builder: &mut DocumentBuilder) -> StatementId {
    let blocks = document(builder).blocks().clone();
    let block = blocks.last().expect("a block").proposal;
    builder.sign("ann", &Body::PlaceNode(placement("r1")));
    builder.propose_and_endorse(&["ann", "bob"], &restore(block, &["r1"]));
    agree(builder, blocks.number() + 1, &["r1"]);
    block
}

#[test]
fn a_restored_tenant_waits_for_every_admin_or_a_waiver() {
    let mut builder = with_first_block(1);
    raise_level_to(&mut builder, 2, Level(4));
    let block = restore_tenant(&mut builder);
    assert_eq!(now(&builder).awaited_denials().len(), 3);
    for admin in ["ann", "bob"] {
        builder.sign(admin, &Body::Resubmitted(block));
    }
    assert_eq!(now(&builder).awaited_denials(), ["cem"]);
    builder.propose_and_endorse(&["ann", "bob"], &Body::RemoveAdmin(who("cem")));
    agree(&mut builder, 4, &["r1"]);
    assert_eq!(now(&builder).awaited_denials(), ["cem"], "what cem revoked is still missing");
    builder.propose_and_endorse(&["ann", "bob"], &Body::AddAdmin(person("dan")));
    agree(&mut builder, 5, &["r1"]);
    assert_eq!(now(&builder).awaited_denials(), ["cem"], "dan signed nothing before the restore");
    let waiver = builder.sign("ann", &Body::WaiveDenials(DenialWaiver { block, admin: who("cem") }));
    agree(&mut builder, 6, &["r1"]);
    assert_eq!(now(&builder).awaited_denials(), ["cem"], "one of three admins is not enough");
    builder.endorse("bob", waiver);
    agree(&mut builder, 7, &["r1"]);
    assert!(now(&builder).awaited_denials().is_empty());
}

#[test]
fn approvals_end_with_a_restore_and_denials_stay() {
    let (mut builder, keyring, key) = with_approvers();
    raise_level_to(&mut builder, 3, Level(4));
    say(&mut builder, "eve", keyring, key, Verdict::Approve);
    say(&mut builder, "fay", keyring, key, Verdict::Deny);
    let verdicts = |builder: &DocumentBuilder| -> Vec<Verdict> {
        let tenant = now(builder);
        let decisions = tenant.approvals.get(&(who("agent"), key)).into_iter().flat_map(|all| all.values());
        decisions.map(|decision| decision.verdict).collect()
    };
    assert_eq!(verdicts(&builder).len(), 2);
    restore_tenant(&mut builder);
    assert_eq!(verdicts(&builder), [Verdict::Deny], "eve's approval may have been used or withdrawn since the backup");
    say(&mut builder, "fay", keyring, key, Verdict::Approve);
    assert_eq!(verdicts(&builder), [Verdict::Approve], "after the restore, approvals count again");
}
