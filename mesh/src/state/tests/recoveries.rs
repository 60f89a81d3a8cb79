//! Tests of recoveries after the loss of all custodians: who votes meanwhile, and which new custodians count.

use keymesh_wire::body::*;
use keymesh_wire::ids::StatementId;

use super::approvals::raise_level;
use super::blocks::{agree_on_block, document, now};
use super::document_builder::*;
use super::sharing::{Epochs, spec};
use crate::state::epochs::EpochLog;
use crate::state::tenant::Unrecoverable;

/// The nodes that are left.
const OTHERS: [&str; 3] = ["n6", "n7", "n8"];

/// Returns a tenant at level 3 with recovery holders and three nodes that are not custodians.
fn with_holders() -> (Epochs, StatementId) {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cem"], 1);
    for (node, provider) in OTHERS.into_iter().zip(["ovh", "scaleway", "hetzner"]) {
        let (zone, provider) = (format!("{provider}/z"), provider.to_owned());
        builder.sign("ann", &Body::PlaceNode(Placement { zone, provider, ..placement(node) }));
    }
    let root = builder.root(&["ann", "bob"], 3, 1);
    agree_on_block(&mut builder, 1);
    raise_level(&mut builder, 2);
    let holder = |name: &str| Holder {
        name: name.into(),
        sealing: *who(name).as_bytes(),
        key: name.into(),
        hybrid: None,
        card: None,
    };
    let holders = ["dan", "eve", "fay"].map(holder).to_vec();
    let named = Body::NameHolders(HolderSet { root, threshold: 2, holders });
    let (set, _) = builder.propose_and_endorse(&["ann", "bob"], &named);
    agree_on_block(&mut builder, 3);
    (Epochs { builder, root }, set)
}

/// Lets some of the remaining nodes agree on the next block.
fn agree(epochs: &mut Epochs, number: u32, voters: &[&str]) {
    let word = |act| Body::Block(BlockStatement { number, act });
    let proposal = word(BlockMessage::Propose { ballot: 0, block: None, prepared: None });
    let block = epochs.builder.sign(voters[0], &proposal);
    for voter in voters {
        epochs.builder.sign(voter, &word(BlockMessage::Commit { ballot: 0, block }));
    }
}

fn declare_lost(epochs: &mut Epochs, admins: &[&str]) -> StatementId {
    let lost = Body::DeclareLost(NODES.iter().map(|node| who(node)).collect());
    epochs.builder.propose_and_endorse(admins, &lost).0
}

/// Lets the admins choose new custodians, who get their shares from recovery holders.
fn choose(epochs: &mut Epochs, set: StatementId, spec: &CommitteeSpec) -> StatementId {
    let recovery = HolderSharing { set, deals: vec![set], public: b"holders".to_vec() };
    let reshare = Reshare { sharing: epochs.sharing(1), spec: spec.clone(), recovery: Some(recovery) };
    epochs.builder.propose_and_endorse(&["ann", "bob"], &Body::ReshareRoot(reshare)).0
}

#[test]
fn a_root_can_be_recovered_once_enough_custodians_have_dealt_to_holders() {
    let (mut epochs, set) = with_holders();
    let (root, sharing) = (epochs.root, epochs.sharing(0));
    let unrecoverable = |epochs: &Epochs| now(&epochs.builder).unrecoverable_roots().get(&root).copied();
    for custodian in &NODES[..4] {
        assert_eq!(unrecoverable(&epochs), Some(Unrecoverable::NotDealt));
        epochs.builder.sign(custodian, &Body::DealToHolders(HolderDeal { set, sharing, deal: b"deal".to_vec() }));
    }
    assert_eq!(unrecoverable(&epochs), None, "four deals, because one of them may be false");
    let mut without = now(&epochs.builder);
    without.recovery_sets.clear();
    assert_eq!(without.unrecoverable_roots()[&root], Unrecoverable::NoHolders);
}

#[test]
fn equal_proposals_name_one_set_of_holders() {
    let (mut epochs, set) = with_holders();
    let holders = now(&epochs.builder).recovery_sets[&set].holders.clone();
    let (all, apart) = (Body::NameHolders(HolderSet { threshold: 3, ..holders }), epochs.builder.heads());
    let mut proposals = ["ann", "bob"].map(|admin| epochs.builder.sign_after(admin, &apart, &all));
    proposals.sort_unstable();
    agree_on_block(&mut epochs.builder, 4);
    let named = now(&epochs.builder).recovery_sets.into_keys().filter(|named| *named != set);
    assert_eq!(named.collect::<Vec<_>>(), [proposals[0]]);
}

#[test]
fn only_deals_for_a_recovery_are_submitted_by_admins() {
    let (mut epochs, set) = with_holders();
    let sharing = epochs.sharing(1);
    let deal = |epochs: &mut Epochs, custodian: &str, change: StatementId| {
        let call = epochs.transcript(custodian, 1, change, "new shares").call;
        epochs.builder.sign("ann", &Body::DealForRecovery(RecoveryDeal { sharing, call, deal: b"deal".to_vec() }))
    };
    let counts = |epochs: &Epochs, deal: StatementId| {
        let document = document(&epochs.builder);
        let logs = EpochLog::in_tenant(document.graph(), document.tenant().expect("a tenant"));
        logs[&sharing].deals.contains_key(&deal)
    };
    let refresh = epochs.builder.sign("ann", &Body::RefreshShares(sharing));
    let normal = deal(&mut epochs, "n1", refresh);
    assert!(!counts(&epochs, normal), "custodians deal for a refresh");
    declare_lost(&mut epochs, &["ann", "bob"]);
    agree(&mut epochs, 4, &OTHERS);
    let recovery = choose(&mut epochs, set, &spec(&OTHERS, 2, 0));
    agree(&mut epochs, 5, &OTHERS);
    let by_holders = deal(&mut epochs, "n6", recovery);
    assert!(counts(&epochs, by_holders) && !counts(&epochs, normal));
}

#[test]
fn the_other_nodes_vote_if_all_custodians_are_lost() {
    let (mut epochs, _) = with_holders();
    let lost = declare_lost(&mut epochs, &["ann"]);
    agree(&mut epochs, 4, &OTHERS);
    assert_eq!(now(&epochs.builder).block, 3, "one of three admins is not enough");
    epochs.builder.endorse("bob", lost);
    let state = now(&epochs.builder);
    assert_eq!((state.block, state.lost.len()), (4, 0), "that block does not contain the endorsement");
    agree(&mut epochs, 5, &OTHERS[..1]);
    assert_eq!(now(&epochs.builder).block, 4, "one of three nodes");
    agree(&mut epochs, 5, &OTHERS[..2]);
    let state = now(&epochs.builder);
    assert_eq!((state.block, state.lost.len()), (5, 5));
}

#[test]
fn new_custodians_decide_only_on_a_recovery_that_is_in_effect() {
    let (mut epochs, set) = with_holders();
    declare_lost(&mut epochs, &["ann", "bob"]);
    agree(&mut epochs, 4, &OTHERS);
    let spec = spec(&OTHERS, 2, 0);
    let change = choose(&mut epochs, set, &spec);
    let transcript = epochs.transcript("n6", 1, change, "recovered");
    epochs.commit(&OTHERS[..2], 1, 0, &transcript);
    let state = now(&epochs.builder);
    assert_eq!((state.recoveries.len(), state.roots[&epochs.root].committees[0].epoch), (0, 0));
    agree(&mut epochs, 5, &OTHERS[..2]);
    let state = now(&epochs.builder);
    let committee = &state.roots[&epochs.root].committees[0];
    assert_eq!((state.recoveries.contains(&change), committee.epoch, &committee.spec), (true, 1, &spec));
    let dealers = committee.before.as_ref().map(|(voters, public)| (voters, public.as_slice()));
    assert_eq!(dealers, Some((&spec, &b"holders"[..])));
    agree(&mut epochs, 6, &OTHERS[..2]);
    assert_eq!(now(&epochs.builder).block, 6, "the new custodians vote");
}

#[test]
fn if_admins_choose_twice_the_last_custodians_with_shares_count() {
    let (mut epochs, set) = with_holders();
    declare_lost(&mut epochs, &["ann", "bob"]);
    agree(&mut epochs, 4, &OTHERS);
    let (first, second) = (spec(&["n6", "n7"], 2, 0), spec(&["n7", "n8"], 2, 0));
    let changes = [choose(&mut epochs, set, &first), choose(&mut epochs, set, &second)];
    agree(&mut epochs, 5, &OTHERS);
    for (change, voters, spec) in [(changes[0], ["n6", "n7"], &first), (changes[1], ["n7", "n8"], &second)] {
        let transcript = epochs.transcript(voters[0], 1, change, voters[1]);
        epochs.commit(&voters, 1, 0, &transcript);
        let state = now(&epochs.builder);
        let committee = &state.roots[&epochs.root].committees[0];
        assert_eq!((committee.epoch, committee.frozen, &committee.spec), (1, false, spec));
    }
}
