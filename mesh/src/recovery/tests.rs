//! Tests of deals to recovery holders and of drills, with the shares of a real key generation.

use std::collections::{BTreeMap, BTreeSet};

use keymesh_custody::MemberIndex;
use keymesh_custody::epochs::{danger, holder};
use keymesh_wire::body::{DrillPassed, Holder};
use keymesh_wire::time::WallTime;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::*;
use crate::custody::test_mesh::{CUSTODIANS, TestMesh};
use crate::state::tests::document_builder::{Folded, who};

fn rng() -> ChaCha20Rng {
    ChaCha20Rng::seed_from_u64(3)
}

/// Returns the seed of a holder's keys.
fn seed(holder: u8) -> [u8; 32] {
    [holder; 32]
}

/// Returns a set of which any two of three holders can recover the root.
fn holders(fixture: &TestMesh) -> HolderSet {
    let holder = |(index, name): (u8, &str)| {
        let position = MemberIndex::new(index).expect("not zero");
        let key = holder::secret::<Ristretto>(&seed(index), position).public().to_bytes();
        Holder { name: name.to_owned(), sealing: [index; 32], key, hybrid: None, card: None }
    };
    HolderSet { root: fixture.root, threshold: 2, holders: (1..).zip(["ann", "bob", "carl"]).map(holder).collect() }
}

/// Returns a test mesh at level 3 whose admins named recovery holders.
fn named() -> (TestMesh, StatementId) {
    let mut fixture = TestMesh::new();
    fixture.agree_on_block(1);
    let body = Body::NameHolders(holders(&fixture));
    let (set, _) = fixture.tenant.propose_and_endorse(&["ann", "bob"], &body);
    fixture.agree_on_block(2);
    (fixture, set)
}

/// Returns the deals that a custodian has published after its start.
fn deals_of(fixture: &TestMesh, custodian: &str) -> Vec<HolderDeal> {
    let node = fixture.node(custodian);
    let document = node.document(&fixture.tenant.document()).expect("a node of the tenant");
    let deal = |statement: &keymesh_wire::statement::CheckedStatement| match statement.body() {
        Some(Body::DealToHolders(deal)) if statement.author() == who(custodian) => Some(deal.clone()),
        _ => None,
    };
    document.graph().entries().iter().filter_map(|entry| deal(&entry.statement)).collect()
}

/// Lets these custodians deal.
fn deal_honestly(fixture: &mut TestMesh, custodians: &[&str]) {
    for custodian in custodians {
        let [deal]: [HolderDeal; 1] = deals_of(fixture, custodian).try_into().expect("one deal");
        fixture.tenant.sign(custodian, &Body::DealToHolders(deal));
    }
}

/// Returns a request for a drill, without these deals.
fn drill(fixture: &TestMesh, set: &StatementId, without: &BTreeSet<StatementId>) -> HolderRequest {
    let (document, mesh) = (fixture.tenant.document_now(), fixture.mesh_id());
    let tenant = document.tenant().expect("a tenant");
    let named = tenant.recovery_sets.get_key_value(set).expect("in effect");
    let deals = choose_deals(&document, mesh, named, 0, |deal| !without.contains(deal)).expect("enough deals");
    HolderRequest::drill(mesh, tenant, named, vec![deals], without, &mut rng()).expect("valid deals")
}

fn answers(request: &HolderRequest, holders: &[u8]) -> Vec<HolderAnswer> {
    holders.iter().map(|holder| request.answer(&seed(*holder), &[], &mut rng()).expect("a holder")).collect()
}

#[test]
fn custodians_deal_once_to_each_set_and_keep_their_shares() {
    let (mut fixture, set) = named();
    let before = fixture.tenant.document_now();
    let named = &before.tenant().expect("a tenant").recovery_sets[&set];
    assert!(named.dealt.is_empty() && named.drills.is_empty());
    deal_honestly(&mut fixture, &CUSTODIANS);
    let after = fixture.tenant.document_now();
    let tenant = after.tenant().expect("a tenant");
    let [dealt] = tenant.recovery_sets[&set].dealt.as_slice() else { panic!("one sharing") };
    assert!(dealt.is_complete() && dealt.public == fixture.public.to_bytes());
    assert_eq!(tenant.roots[&fixture.root].committees[0].epoch, 0);
    for custodian in CUSTODIANS {
        assert_eq!(deals_of(&fixture, custodian).len(), 1, "{custodian} does not deal again");
    }
    assert_eq!(deals_of(&fixture, "n2").len(), 0, "not a custodian");
}

#[test]
fn enough_holders_pass_a_drill() {
    let (mut fixture, set) = named();
    deal_honestly(&mut fixture, &CUSTODIANS);
    let request = drill(&fixture, &set, &BTreeSet::new());
    let json = serde_json::to_string(&request).expect("JSON");
    assert_eq!(serde_json::from_str::<HolderRequest>(&json).expect("a request"), request);

    let answers = answers(&request, &[1, 3]);
    let result = request.evaluate_drill(&answers).expect("a valid request");
    assert_eq!((result.opened, &result.passed), (true, &BTreeSet::from([1, 3])));
    let alone = request.evaluate_drill(&answers[..1]).expect("a valid request");
    assert!(!alone.opened && alone.wrong.is_empty(), "one holder opens nothing");

    let mut claimed = answers.clone();
    claimed[1].holder = 2;
    let result = request.evaluate_drill(&claimed).expect("a valid request");
    assert_eq!((result.opened, result.wrong), (false, BTreeMap::from([(2, WrongAnswer::Invalid)])));
    let stranger = request.answer(&seed(9), &[], &mut rng()).expect_err("no holder");
    assert_eq!(stranger, AnswerError::NotAHolder(vec!["ann".into(), "bob".into(), "carl".into()]));

    let deals = request.committees[0].statements.clone();
    fixture.tenant.sign("ann", &Body::PassDrill(DrillPassed { set, holders: vec![1, 3], deals }));
    let document = fixture.tenant.document_now();
    let set = &document.tenant().expect("a tenant").recovery_sets[&set];
    let drill = set.drills.first().expect("on record");
    assert_eq!((set.last_drill(drill.time), set.last_drill(WallTime(0))), (Some(drill), None));
}

#[test]
fn a_drill_finds_a_custodian_that_dealt_a_false_value() {
    let (mut fixture, set) = named();
    let sharing = EpochRef { root: fixture.root, committee: 0, epoch: 0 };
    let of = (fixture.mesh_id(), fixture.tenant_id());
    let change = holder_change(of, set, &holders(&fixture), sharing, &fixture.public).expect("valid keys");
    let deal = danger::false_deal(&change, &fixture.shares[0], |index| index.get() == 2, &mut rng());
    let deal = deal.expect("a deal").to_bytes();
    let wrong = fixture.tenant.sign(CUSTODIANS[0], &Body::DealToHolders(HolderDeal { set, sharing, deal }));
    deal_honestly(&mut fixture, &CUSTODIANS[1..]);

    let request = drill(&fixture, &set, &BTreeSet::new());
    let result = request.evaluate_drill(&answers(&request, &[1, 2, 3])).expect("a valid request");
    assert_eq!((result.passed, &result.false_deals), (BTreeSet::from([1, 3]), &BTreeSet::from([wrong])));
    let again = drill(&fixture, &set, &result.false_deals);
    let result = again.evaluate_drill(&answers(&again, &[1, 2])).expect("a valid request");
    assert!(result.opened && result.false_deals.is_empty());

    // A proof about a deal that the request does not contain blames nobody.
    let mut false_claim = answers(&request, &[2]).remove(0);
    false_claim.request = again.hash();
    let result = again.evaluate_drill(&[false_claim]).expect("a valid request");
    assert_eq!(result.wrong, BTreeMap::from([(2, WrongAnswer::FalseComplaint)]));
}
