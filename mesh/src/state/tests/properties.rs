//! Properties over random sets of statements: every order gives the same state (I3), and no denial is undone (I4).
//!
//! The seeds are fixed, so a run is the same everywhere. `KEYMESH_STATE_CASES=N` sets the number of cases.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use keymesh_clouds::tdx::{self, Intel};
use keymesh_wire::body::{
    Body, ClientRevocation, EvidenceKind, EvidenceRoot, Expiry, KeyState, KeyStateChange, Role, RoleRevocation, Scope,
};
use keymesh_wire::ids::{BlobHash, StatementId};
use keymesh_wire::kinds::EndorsementRule;
use keymesh_wire::statement::CheckedStatement;
use keymesh_wire::suite::Level;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;

use super::document_builder::*;
use super::generate::{Kind, PEOPLE, Plan, plans, plans_with_blocks};
use super::oracle::{Facts, check};
use super::{approvals, blocks};
use crate::evidence::{EvidenceRoots, read_trusted};
use crate::state::Fold;
use crate::state::authority::Authority;
use crate::state::graph::Insertion;
use crate::state::{Document, DocumentState};

fn cases(default: u32) -> u32 {
    std::env::var("KEYMESH_STATE_CASES").ok().and_then(|cases| cases.parse().ok()).unwrap_or(default)
}

fn for_random_sets(
    plans: impl Strategy<Value = Plan>,
    seed: u8,
    number: u32,
    property: impl Fn(Plan, u64) -> Result<(), TestCaseError>,
) {
    let config = Config { cases: number, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]));
    if let Err(error) = runner.run(&(plans, any::<u64>()), |(plan, order)| property(plan, order)) {
        panic!("{error}");
    }
}

/// Delivers the statements in a random order, with duplicates and with children before their parents, and folds at
/// random points.
fn deliver_badly(statements: &[CheckedStatement], rng: &mut ChaCha8Rng) -> Document {
    let shuffled = shuffle(statements, rng);
    let mut document = Document::begin(shuffled[0].clone()).expect("a genesis");
    for (index, statement) in shuffled.iter().enumerate().skip(1) {
        let early = &shuffled[index + below(rng, shuffled.len() - index)];
        if early.parents().iter().any(|parent| !document.graph().contains(parent)) {
            assert!(matches!(document.insert(early.clone()), Insertion::Missing(_)));
        }
        assert!(matches!(document.insert(statement.clone()), Insertion::New(_)));
        if below(rng, 4) == 0 {
            assert_eq!(document.insert(shuffled[below(rng, index + 1)].clone()), Insertion::Known);
        }
        if below(rng, 12) == 0 {
            document.refold();
        }
    }
    document.refold();
    document
}

fn is_independent_of_order(plan: &Plan, order: u64) -> Result<(), TestCaseError> {
    let (statements, _) = plan.write();
    let told = deliver(&statements);
    let mut rng = ChaCha8Rng::seed_from_u64(order);
    for _ in 0..3 {
        let other = deliver_badly(&statements, &mut rng);
        prop_assert_eq!(told.state(), other.state());
        prop_assert_eq!(told.digest(), other.digest());
        prop_assert!(told.graph().heads().eq(other.graph().heads()));
    }
    Ok(())
}

#[test]
fn every_order_of_delivery_gives_the_same_tenant() {
    for_random_sets(plans(Kind::Tenant), 1, cases(160), |plan, order| is_independent_of_order(&plan, order));
}

#[test]
fn every_order_of_delivery_gives_the_same_mesh() {
    for_random_sets(plans(Kind::Mesh), 2, cases(80), |plan, order| is_independent_of_order(&plan, order));
}

/// Delivers the statements one by one, in a random order, to a document that is folded incrementally and to one that is
/// folded completely each time. Compares both after each statement.
fn incremental_fold_equals_full_fold(plan: &Plan, order: u64) -> Result<(), TestCaseError> {
    let (statements, _) = plan.write();
    let shuffled = shuffle(&statements, &mut ChaCha8Rng::seed_from_u64(order));
    let begin = || {
        let mut document = Document::begin(shuffled[0].clone()).expect("a genesis");
        document.trust_first_block_of(vec![who(NODES[0])]);
        document
    };
    let (mut going_on, mut anew) = (begin(), begin());
    anew.set_fold(Fold::Full);
    for statement in &shuffled[1..] {
        for document in [&mut going_on, &mut anew] {
            document.insert(statement.clone());
            document.refold();
        }
        prop_assert_eq!(going_on.state(), anew.state(), "after {}", statement.body().map_or("?", Body::kind));
        prop_assert_eq!(going_on.digest(), anew.digest());
        prop_assert_eq!(going_on.fingerprint(), anew.clone().fingerprint());
        prop_assert_eq!(going_on.graph().bucket_root(), anew.graph().bucket_root());
        for statement in &shuffled {
            prop_assert_eq!(going_on.is_invalid(&statement.id()), anew.is_invalid(&statement.id()));
        }
        prop_assert_eq!(going_on.known_principals(), anew.known_principals());
    }
    Ok(())
}

#[test]
fn incremental_folds_give_the_state_of_full_folds() {
    for_random_sets(plans(Kind::Tenant), 6, cases(160), |plan, order| incremental_fold_equals_full_fold(&plan, order));
    for_random_sets(plans(Kind::Mesh), 7, cases(30), |plan, order| incremental_fold_equals_full_fold(&plan, order));
}

#[test]
fn blocks_have_the_same_effect_in_every_order_of_delivery() {
    for_random_sets(plans_with_blocks(), 8, cases(120), |plan, order| incremental_fold_equals_full_fold(&plan, order));
}

/// Delivers the statements in a random order and checks that each one keeps its validity once it is final.
fn final_statements_keep_their_validity(plan: &Plan, order: u64, settled: &Cell<usize>) -> Result<(), TestCaseError> {
    let (statements, _) = plan.write();
    let shuffled = shuffle(&statements, &mut ChaCha8Rng::seed_from_u64(order));
    let mut document = Document::begin(shuffled[0].clone()).expect("a genesis");
    document.trust_first_block_of(vec![who(NODES[0])]);
    let mut finals: BTreeMap<StatementId, (bool, bool)> = BTreeMap::new();
    for statement in &shuffled[1..] {
        document.insert(statement.clone());
        document.refold();
        let authority = Authority::made(document.graph(), document.judgement());
        for (index, entry) in document.graph().entries().iter().enumerate() {
            if document.blocks().is_final(index) {
                let is = (authority.is_valid(index), authority.is_late(index));
                let was = finals.entry(entry.statement.id()).or_insert(is);
                prop_assert_eq!(*was, is, "{}", entry.statement.body().map_or("?", Body::kind));
            }
        }
    }
    settled.set(settled.get() + finals.len());
    Ok(())
}

#[test]
fn final_statements_cannot_be_undone() {
    let settled = Cell::new(0);
    for_random_sets(plans_with_blocks(), 9, cases(80), |plan, order| {
        final_statements_keep_their_validity(&plan, order, &settled)
    });
    assert!(settled.get() > 2_000, "only {} statements became final", settled.get());
}

/// Returns the denials that have an effect in a document.
fn denials_in(document: &Document) -> Vec<StatementId> {
    let authority = Authority::judge(document.graph());
    let entries = document.graph().entries().iter().enumerate();
    let in_effect = entries.filter(|(index, _)| authority.is_effective(*index));
    in_effect
        .filter_map(|(_, entry)| {
            let body = entry.statement.body()?;
            let is_denial = matches!(
                body,
                Body::RevokeGrant(_)
                    | Body::Revoke(_)
                    | Body::SuspendAdmin(_)
                    | Body::RemoveAdmin(_)
                    | Body::RemoveNode(_)
                    | Body::DisplaceNode(_)
            );
            is_denial.then(|| entry.statement.id())
        })
        .collect()
}

#[derive(Default)]
struct Measured {
    sets: Cell<u32>,
    grant_and_revocation: Cell<u32>,
    removed_author: Cell<u32>,
    held: Cell<usize>,
    lost_authority: Cell<u32>,
}

impl Measured {
    fn count(cell: &Cell<u32>, happened: bool) {
        cell.set(cell.get() + u32::from(happened));
    }

    fn share(&self, cell: &Cell<u32>) -> f64 {
        f64::from(cell.get()) / f64::from(self.sets.get())
    }
}

fn no_denial_is_undone(plan: &Plan, measured: &Measured) -> Result<(), TestCaseError> {
    let (statements, views) = plan.write();
    let larger = deliver(&statements);
    let facts = Facts::of(&statements);
    for view in views.iter().collect::<BTreeSet<_>>().into_iter().take(5) {
        let part: Vec<CheckedStatement> = view.iter().map(|index| statements[*index].clone()).collect();
        let valid = denials_in(&deliver(&part));
        let verdict = check(&facts, &valid, larger.state());
        prop_assert!(verdict.undone.is_empty(), "undone: {:?} in {:?}", verdict.undone, larger.state());
        measured.held.set(measured.held.get() + verdict.held_without_excuse);
    }
    let verdict = check(&facts, &denials_in(&larger), larger.state());
    prop_assert!(verdict.undone.is_empty(), "do not deny: {:?}", verdict.undone);
    let founders: Vec<_> = PEOPLE[..plan.founders()].iter().map(|name| who(name)).collect();
    measured.sets.set(measured.sets.get() + 1);
    Measured::count(&measured.grant_and_revocation, facts.has_concurrent_grant_and_revocation(&founders));
    Measured::count(&measured.removed_author, facts.has_removed_author_outside(larger.state(), &founders));
    let quarantined = match &**larger.state() {
        DocumentState::Mesh(state) => !state.quarantined.is_empty(),
        DocumentState::Tenant(state) => !state.quarantined.is_empty(),
    };
    Measured::count(&measured.lost_authority, quarantined);
    Ok(())
}

fn assert_floors(measured: &Measured) {
    println!(
        "{} sets: {:.0} % with a concurrent grant and revocation, {:.0} % with a removed author's act outside the \
         removal's past, {:.0} % with lost authority; {} denials held that nothing could have excused",
        measured.sets.get(),
        100.0 * measured.share(&measured.grant_and_revocation),
        100.0 * measured.share(&measured.removed_author),
        100.0 * measured.share(&measured.lost_authority),
        measured.held.get(),
    );
    assert!(measured.share(&measured.grant_and_revocation) >= 0.30);
    assert!(measured.share(&measured.removed_author) >= 0.10);
    assert!(measured.share(&measured.lost_authority) >= 0.10);
    assert!(measured.held.get() >= measured.sets.get() as usize, "the property must cover enough denials");
}

#[test]
fn no_denial_of_a_tenant_is_undone_by_more_statements() {
    let measured = Measured::default();
    for_random_sets(plans(Kind::Tenant), 3, cases(200), |plan, _| no_denial_is_undone(&plan, &measured));
    assert_floors(&measured);
}

#[test]
fn no_denial_of_the_mesh_is_undone_by_more_statements() {
    let measured = Measured::default();
    for_random_sets(plans(Kind::Mesh), 4, cases(100), |plan, _| no_denial_is_undone(&plan, &measured));
    assert_floors(&measured);
}

#[test]
fn a_proposal_is_either_pending_or_effective() {
    for_random_sets(plans(Kind::Tenant), 5, cases(60), |plan, _| {
        let (statements, _) = plan.write();
        let document = deliver(&statements);
        let authority = Authority::judge(document.graph());
        let state = document.tenant().expect("a tenant");
        for pending in &state.pending {
            let index = document.graph().index(&pending.statement).expect("it is here");
            prop_assert!(!authority.is_effective(index) && pending.persons.len() < pending.required);
        }
        for (index, entry) in document.graph().entries().iter().enumerate() {
            let Some(body) = entry.statement.body().filter(|body| body.endorsement_rule() != EndorsementRule::Single)
            else {
                continue;
            };
            let waits = state.pending.iter().any(|pending| pending.statement == entry.statement.id());
            prop_assert!(waits != authority.is_effective(index) || !authority.is_valid(index), "{}", body.kind());
        }
        Ok(())
    });
}

#[test]
fn the_oracle_detects_an_undone_denial() {
    let mut builder = DocumentBuilder::tenant(&["ann", "bob", "cem"], 1);
    let genesis = [builder.genesis()];
    let granted = builder.sign_after("ann", &genesis, &grant("sly", Role::Launcher, Scope::Tenant));
    let denial = builder.sign_after("bob", &genesis, &revoke_grant("sly", Role::Launcher, Scope::Tenant));
    let facts = Facts::of(builder.statements());
    assert!(facts.has_concurrent_grant_and_revocation(&[who("ann"), who("bob")]));
    let right = builder.document_now();
    assert!(check(&facts, &[denial], right.state()).undone.is_empty());
    let without: Vec<CheckedStatement> = builder.statements().iter().filter(|s| s.id() != denial).cloned().collect();
    assert_eq!(without.last().map(CheckedStatement::id), Some(granted));
    let wrong = deliver(&without);
    assert_eq!(check(&facts, &[denial], wrong.state()).undone.len(), 1);
}

/// Returns everything that gives access in a tenant, and everything that takes it away.
fn access(tenant: &crate::state::TenantState) -> [BTreeSet<String>; 2] {
    let admins = tenant.admins.keys().filter(|who| tenant.is_admin(who)).map(|who| format!("admin {who}"));
    let roles = tenant.grants.iter().map(|grant| format!("{} {:?} {:?}", grant.principal, grant.role, grant.scope));
    let nodes = tenant.nodes.keys().map(|node| format!("node {node}"));
    let keys = tenant.keys.iter().filter(|(_, key)| key.state == KeyState::Active).map(|(id, _)| format!("key {id}"));
    let counting: EvidenceRoots = tenant.evidence_roots.values().cloned().collect();
    let editions = counting.of(EvidenceKind::TdxQuote).iter().map(|file| format!("counts {}", BlobHash::of(file)));
    let evidence = tenant.evidence_roots.keys().map(|hash| format!("evidence {hash}")).chain(editions);
    let clients =
        tenant.clients.values().flat_map(BTreeMap::values).map(|client| format!("client {}", client.statement));
    let policies = tenant.policies.values().flatten().map(|head| format!("policy {}", head.statement));
    let halts = tenant.halts.keys().map(|scope| format!("halt {scope:?}"));
    let denials = tenant.denials.keys().map(|denial| format!("denial {denial}"));
    let gives = admins.chain(roles).chain(nodes).chain(keys).chain(evidence).chain(clients).chain(policies);
    [gives.collect(), halts.chain(denials).collect()]
}

/// Returns restrictions of every kind for the objects in a tenant.
fn restrictions(tenant: &crate::state::TenantState) -> Vec<Body> {
    let mut all = vec![revoke("i-1"), halt(Scope::Tenant)];
    all.extend(tenant.admins.keys().flat_map(|who| [Body::SuspendAdmin(*who), Body::RemoveAdmin(*who)]));
    all.extend(tenant.nodes.keys().take(1).map(|node| Body::DisplaceNode(*node)));
    all.extend(tenant.evidence_roots.keys().map(|hash| Body::DistrustEvidence(*hash)));
    for grant in &tenant.grants {
        all.push(Body::RevokeGrant(RoleRevocation {
            principal: grant.principal,
            role: grant.role,
            scope: grant.scope,
        }));
    }
    for (id, key) in tenant.keys.iter().take(2) {
        let (keyring, until) = (key.keyring, keymesh_wire::time::WallTime(1));
        all.push(Body::SetKeyState(KeyStateChange {
            key: *id,
            keyring,
            state: KeyState::Deactivated,
            is_unused: false,
        }));
        all.push(Body::SetExpiry(Expiry { keyring, key: Some(*id), until }));
        all.push(Body::RevokeClient(ClientRevocation { keyring, name: "client".into(), machine: None }));
    }
    all
}

/// Returns a tenant of level 5 that trusts Intel's files, and two editions of one of them.
fn with_editions() -> DocumentBuilder {
    const ISSUED: u64 = 1_772_280_060;
    let (kind, intel, mut builder) = (EvidenceKind::TdxQuote, Intel::default(), blocks::with_first_block(1));
    approvals::raise_level_to(&mut builder, 2, Level(5));
    let newest = tdx::signed(&intel.signer, "tcbInfo", &tdx::levels(tdx::FAMILY, ISSUED + 60));
    for (name, file) in intel.files(ISSUED).into_iter().chain([("newest.json", newest)]) {
        let certificate = read_trusted(kind, &file, None).expect(name).pop().expect("a file");
        builder.sign("ann", &Body::TrustEvidence(EvidenceRoot { kind, certificate }));
    }
    blocks::agree_on_block(&mut builder, 3);
    builder
}

/// Applies each restriction to a tenant, and checks that it gives no access. Returns the number of those with an effect.
fn check_restrictions(
    statements: &[CheckedStatement],
    fold: impl Fn(&DocumentBuilder) -> Document,
) -> Result<usize, TestCaseError> {
    let copy = || {
        let mut builder = DocumentBuilder::begin(statements[0].clone());
        statements[1..].iter().for_each(|statement| _ = builder.add(statement.clone()));
        builder
    };
    let before = fold(&copy());
    let tenant = before.tenant().expect("a tenant");
    let admins: Vec<&str> = PEOPLE.into_iter().filter(|name| tenant.is_admin(&who(name))).collect();
    let ([gave, denied], mut narrowed) = (access(tenant), 0);
    for body in restrictions(tenant).iter().filter(|_| !admins.is_empty()) {
        let mut builder = copy();
        let proposal = builder.sign(admins[0], body);
        if body.endorsement_rule() != EndorsementRule::Single {
            admins[1..].iter().for_each(|admin| _ = builder.endorse(admin, proposal));
        }
        let [mut gives, denies] = access(fold(&builder).tenant().expect("a tenant"));
        if matches!(body, Body::RemoveAdmin(_)) {
            let suspended = tenant.admins.keys().filter(|who| !tenant.is_admin(who));
            suspended.for_each(|who| _ = gives.remove(&format!("admin {who}")));
        }
        prop_assert!(gives.is_subset(&gave), "{} adds {:?}", body.kind(), &gives - &gave);
        prop_assert!(denies.is_superset(&denied), "{} ends {:?}", body.kind(), &denied - &denies);
        narrowed += usize::from(gives != gave || denies != denied);
    }
    Ok(narrowed)
}

/// `docs/reference/authority.md` lists the exceptions. These sets contain only one: a removal ends the admin's
/// suspensions of others.
#[test]
fn no_restriction_widens_access() {
    let narrowed = Cell::new(0);
    for_random_sets(plans_with_blocks(), 12, cases(24), |plan, _| {
        let (statements, _) = plan.write();
        narrowed.set(narrowed.get() + check_restrictions(&statements, |builder| deliver(builder.statements()))?);
        Ok(())
    });
    assert!(narrowed.get() > 100, "only {} restrictions had an effect", narrowed.get());

    // The random sets contain no evidence.
    let builder = with_editions();
    let trusted = blocks::now(&builder).evidence_roots;
    assert_eq!(trusted.len(), 8);
    assert_eq!(trusted.into_values().collect::<EvidenceRoots>().of(EvidenceKind::TdxQuote).len(), 7);
    check_restrictions(builder.statements(), blocks::document).expect("no edition counts again");
}
