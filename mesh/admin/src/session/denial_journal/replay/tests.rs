//! Tests that decisions after a backup return with the same result, whoever signs them again first.

use std::collections::BTreeMap;

use keymesh_mesh::state::TenantState;
use keymesh_mesh::state::halts::ALONE;
use keymesh_wire::body::{NewFleet, NewHalt, Owner, OwnerChange, Revocation, Scope, Subject};
use keymesh_wire::ids::{KeyId, KeyringId};

use super::*;
use crate::fleet::test_fleet::web;
use crate::testing::document::{TestDocument, key_of, person};

const ADMINS: [&str; 3] = ["ann", "bob", "cem"];
/// The usual time of the restore.
const LATER: u64 = 1_000_000;

/// A tenant with two endorsements, its backup, and the admins' journals since.
struct Past {
    tenant: TestDocument,
    backup: Document,
    journals: BTreeMap<&'static str, Vec<CheckedStatement>>,
    time: u64,
    /// The time of the restore.
    now: u64,
    keyring: KeyringId,
    key: KeyId,
}

impl Past {
    fn new() -> Self {
        Self::of(TestDocument::tenant(2))
    }

    fn of(mut tenant: TestDocument) -> Self {
        let keyring = tenant.keyring();
        let key = tenant.key("ann", keyring, "db");
        tenant.make_block();
        Self { backup: tenant.document.clone(), tenant, journals: BTreeMap::new(), time: 0, now: LATER, keyring, key }
    }

    /// Lets the first admin sign and the others endorse.
    fn decide(&mut self, admins: &[&'static str], body: &Body) -> StatementId {
        self.time += 1000;
        // A twin with the parents of its original would be the same statement.
        self.tenant.make_block();
        let id = self.tenant.sign_at(admins[0], self.time, body);
        for (place, admin) in admins.iter().enumerate() {
            let own = if place == 0 { id } else { self.tenant.sign_at(admin, self.time + 1, &Body::Endorse(id)) };
            let document = &self.tenant.document;
            let [proposal, own] = [id, own].map(|id| document.graph().get(&id).expect("signed"));
            self.journals
                .entry(admin)
                .or_default()
                .extend(background(document, proposal).into_iter().chain([proposal, own]).cloned());
        }
        self.tenant.make_block();
        id
    }

    fn destruction(&self) -> Body {
        Body::SetKeyState(KeyStateChange {
            key: self.key,
            keyring: self.keyring,
            state: KeyState::Destroyed,
            is_unused: false,
        })
    }

    /// Returns the state after all admins have signed again in this order. Repeating that signs nothing.
    fn replayed(&self, order: &[&str]) -> TenantState {
        let mut tenant = TestDocument { document: self.backup.clone() };
        order.iter().for_each(|admin| self.replay(&mut tenant, admin));
        let statements = tenant.document.graph().len();
        order.iter().for_each(|admin| self.replay(&mut tenant, admin));
        let new = tenant.document.graph().entries().iter().skip(statements).filter_map(|entry| entry.statement.body());
        assert_eq!(new.filter(|body| !matches!(body, Body::Block(_))).collect::<Vec<_>>(), Vec::<&Body>::new());
        tenant.state().clone()
    }

    /// Returns the tenant after all admins have signed again at once, and then in this order until that changes nothing.
    fn replayed_at_once(&self, times: usize, order: &[&str]) -> TestDocument {
        let mut tenant = TestDocument { document: self.backup.clone() };
        (0..times).for_each(|_| self.replay_at_once(&mut tenant));
        self.replay_to_the_end(&mut tenant, order);
        tenant
    }

    /// Lets each admin sign again without seeing the statements of the others.
    fn replay_at_once(&self, tenant: &mut TestDocument) {
        let base = tenant.document.clone();
        for admin in ADMINS {
            let mut side = TestDocument { document: base.clone() };
            self.sign_again(&mut side, admin);
            let new = side.document.graph().entries().iter().skip(base.graph().len());
            new.for_each(|entry| _ = tenant.document.insert(entry.statement.clone()));
        }
        tenant.document.refold();
        tenant.make_block();
    }

    fn replay_to_the_end(&self, tenant: &mut TestDocument, order: &[&str]) {
        for _ in 0..3 {
            order.iter().for_each(|admin| self.replay(tenant, admin));
        }
        let statements = tenant.document.graph().len();
        order.iter().for_each(|admin| self.sign_again(tenant, admin));
        assert_eq!(tenant.document.graph().len(), statements, "the repetitions do not end");
    }

    fn journal(&self, admin: &str) -> Journal {
        Journal::of(self.journals.get(admin).cloned().unwrap_or_default(), &key_of(admin).principal())
    }

    fn reports_dropped(&self, tenant: &TestDocument, admin: &str) -> bool {
        let journal = self.journal(admin);
        journal.decisions.iter().any(|decision| journal.is_dropped(&tenant.document, decision))
    }

    fn replay(&self, tenant: &mut TestDocument, admin: &str) {
        self.sign_again(tenant, admin);
        tenant.make_block();
    }

    fn sign_again(&self, tenant: &mut TestDocument, admin: &str) {
        let journal = self.journal(admin);
        let sign = |tenant: &mut TestDocument, step: Step| match step {
            Step::Sign(body) => {
                let equal = crate::session::equal_proposal::find(&tenant.document, &key_of(admin).principal(), &body);
                tenant.sign_at(admin, self.now, &equal.map_or(body, |equal| Body::Endorse(equal.statement.id())))
            }
            Step::SignAt(time, body) => tenant.sign_at(admin, time.0, &body),
            Step::Endorse(twin) => tenant.sign_at(admin, self.now, &Body::Endorse(twin)),
        };
        for step in journal.awaited_endorsements(&tenant.document) {
            sign(tenant, step);
        }
        for decision in &journal.decisions {
            for step in journal.steps(&tenant.document, decision, WallTime(self.now)) {
                sign(tenant, step);
            }
        }
        for twin in journal.pending_twins(&tenant.document).obsolete {
            sign(tenant, Step::Sign(Body::Withdraw(twin)));
        }
    }

    /// Like [`Past::result_in_turn`], but the fact must also be the same if the admins sign again at once.
    fn result<T: PartialEq + std::fmt::Debug>(&self, fact: impl Fn(&TenantState) -> T) -> T {
        let result = self.result_in_turn(&fact);
        assert_eq!(fact(self.replayed_at_once(1, &ADMINS).state()), result, "at once");
        result
    }

    /// Returns one fact about the state, which must be the same in every order of the admins.
    fn result_in_turn<T: PartialEq + std::fmt::Debug>(&self, fact: impl Fn(&TenantState) -> T) -> T {
        let result = fact(&self.replayed(&ADMINS));
        for order in
            [[0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]].map(|order| order.map(|place| ADMINS[place]))
        {
            assert_eq!(fact(&self.replayed(&order)), result, "{order:?}");
        }
        result
    }
}

fn revocation() -> Body {
    Body::Revoke(Revocation { subject: Subject::Instance("i-1".into()), reason: "stolen".into() })
}

fn halt() -> Body {
    Body::Halt(NewHalt { scope: Scope::Tenant, reason: "incident".into() })
}

#[test]
fn a_destruction_returns_as_a_suspension_unless_it_was_cancelled() {
    let mut past = Past::new();
    let key = past.key;
    let state = |past: &Past| past.result(|tenant| tenant.keys[&key].state);
    let destruction = past.decide(&["ann", "bob"], &past.destruction());
    assert_eq!(state(&past), KeyState::Suspended);
    past.decide(&["ann", "bob"], &Body::Lift(vec![destruction]));
    assert_eq!(state(&past), KeyState::Active);
}

#[test]
fn a_revocation_returns_unless_enough_admins_lifted_it() {
    for (lifters, denials) in [(&["ann"][..], 1), (&["ann", "bob"], 0), (&["bob", "ann", "cem"], 0)] {
        let mut past = Past::new();
        let revoked = past.decide(&["ann"], &revocation());
        past.decide(lifters, &Body::Lift(vec![revoked]));
        assert_eq!(past.result(|tenant| tenant.denials.len()), denials, "lifted by {lifters:?}");
    }
}

#[test]
fn a_revocation_after_a_lift_returns() {
    for author in ADMINS {
        let mut past = Past::new();
        let revoked = past.decide(&["ann"], &revocation());
        past.decide(&["ann", "bob"], &Body::Lift(vec![revoked]));
        past.decide(&[author], &revocation());
        assert!(past.result(|tenant| !tenant.denials.is_empty()), "revoked again by {author}");
    }
}

#[test]
fn a_lift_by_others_ends_a_revocation_before_or_after_it_returns() {
    let mut past = Past::new();
    let revoked = past.decide(&["cem"], &revocation());
    past.decide(&["ann", "bob"], &Body::Lift(vec![revoked]));
    for order in [["cem", "ann", "bob"], ["ann", "bob", "cem"]] {
        assert!(past.replayed(&order).denials.is_empty(), "{order:?}");
    }
}

#[test]
fn a_halt_returns_unless_it_was_lifted() {
    let mut past = Past::new();
    past.decide(&["ann"], &halt());
    past.decide(&["bob"], &halt());
    assert_eq!(past.result(|tenant| tenant.halts.values().map(|halt| halt.by.len()).collect::<Vec<_>>()), [2]);
    past.decide(&["ann", "bob"], &Body::Resume(Scope::Tenant));
    assert!(past.result(|tenant| tenant.halts.is_empty()));
    past.decide(&["ann"], &halt());
    assert!(past.result(|tenant| !tenant.halts.is_empty()), "the same halt again");
}

#[test]
fn an_old_halt_stops_releases_only_if_two_admins_had_signed_it() {
    for (second, pause, expected) in [(false, 0, 0), (true, 2 * ALONE.0, 0), (true, 0, 2)] {
        let mut past = Past { now: 5 * ALONE.0, ..Past::new() };
        past.decide(&["ann"], &halt());
        past.time += pause;
        if second {
            past.decide(&["bob"], &halt());
        }
        let (mut tenant, now) = (TestDocument { document: past.backup.clone() }, WallTime(past.now));
        let waits = ["ann", "bob", "ann", "bob"].map(|admin| {
            past.sign_again(&mut tenant, admin);
            let waits = past.journal(admin).awaits_second_halt(&tenant.document, now);
            tenant.make_block_at(now.0 + u64::from(tenant.document.blocks().number()));
            waits
        });
        let admins = tenant.state().halt_of(&past.keyring, now).map_or(0, |halt| halt.by.len());
        assert_eq!((admins, waits), (expected, [false, expected == 2, false, false]), "{second} {pause}");
    }
}

#[test]
fn a_new_admin_is_proposed_again_unless_it_was_removed() {
    let mut past = Past::new();
    let dan = person("dan");
    let result = |past: &Past| past.result_in_turn(|tenant| (tenant.is_admin(&dan.principal), tenant.pending.len()));
    past.decide(&["ann", "bob"], &Body::AddAdmin(dan.clone()));
    assert_eq!(result(&past), (false, 1));
    past.decide(&["ann", "bob", "cem"], &Body::RemoveAdmin(dan.principal));
    assert_eq!(result(&past), (false, 0));
}

#[test]
fn a_fleet_returns_with_its_last_definition_and_its_revocation() {
    let mut tenant = TestDocument::tenant(2);
    tenant.sign("ann", &Body::AdoptLevel(keymesh_wire::suite::LEVEL));
    let mut past = Past::of(tenant);
    past.decide(&["ann", "bob"], &Body::SetFleet(web(past.keyring)));
    assert_eq!(past.result(|tenant| tenant.fleets.len()), 0, "its policy may be lost");
    past.backup = past.tenant.document.clone();
    past.decide(&["bob", "cem"], &Body::SetFleet(NewFleet { hourly: 1, ..web(past.keyring) }));
    past.decide(
        &["cem"],
        &Body::Revoke(Revocation { subject: Subject::Fleet("web".into()), reason: "misused".into() }),
    );
    let state =
        |tenant: &TenantState| (tenant.fleets["web"].definition.hourly, tenant.denial_of_fleet("web").is_some());
    assert_eq!(past.result(state), (1, true));
}

#[test]
fn the_revocations_of_a_removed_admin_return_through_the_others_unless_they_were_lifted() {
    for is_lifted in [false, true] {
        let mut past = Past::new();
        let denial = past.decide(&["cem"], &revocation());
        if is_lifted {
            past.decide(&["ann", "bob"], &Body::Lift(vec![denial]));
        }
        past.decide(&["ann", "bob"], &Body::RemoveAdmin(key_of("cem").principal()));
        assert_eq!(past.replayed(&["ann", "bob"]).denials.is_empty(), is_lifted);
    }
}

#[test]
fn the_deactivation_by_a_removed_admin_returns_as_a_suspension_and_an_own_one_as_it_was() {
    let mut past = Past::new();
    let (key, keyring) = (past.key, past.keyring);
    let state = |past: &Past| past.replayed(&["ann", "bob"]).keys[&key].state;
    let deactivation =
        Body::SetKeyState(KeyStateChange { key, keyring, state: KeyState::Deactivated, is_unused: false });
    let stolen = past.decide(&["cem"], &deactivation);
    past.decide(&["ann", "bob"], &Body::RemoveAdmin(key_of("cem").principal()));
    assert_eq!(state(&past), KeyState::Suspended);
    past.decide(&["ann", "bob"], &Body::Lift(vec![stolen]));
    assert_eq!(state(&past), KeyState::Active);
    past.decide(&["ann"], &deactivation);
    assert_eq!(state(&past), KeyState::Deactivated);
}

#[test]
fn the_last_assignment_of_a_key_returns() {
    let mut tenant = TestDocument::tenant(2);
    tenant.sign("ann", &Body::AdoptLevel(keymesh_wire::suite::LEVEL));
    let mut past = Past::of(tenant);
    let owner = |instance: &str| Some(Owner { instance: instance.into(), launcher: "ci".into() });
    for (admins, instance) in [(["ann", "bob"], "i-1"), (["bob", "cem"], "i-2"), (["cem", "ann"], "i-1")] {
        past.decide(&admins, &Body::SetOwner(OwnerChange { key: past.key, owner: owner(instance) }));
        assert_eq!(past.result(|tenant| tenant.keys[&past.key].owner.as_deref().cloned()), owner(instance));
    }
}

#[test]
fn an_assignment_that_a_later_proposal_hides_is_reported() {
    let mut tenant = TestDocument::tenant(2);
    tenant.sign("ann", &Body::AdoptLevel(keymesh_wire::suite::LEVEL));
    let mut past = Past::of(tenant);
    for (admins, instance) in [(&["ann", "bob"][..], "i-1"), (&["cem"], "i-2")] {
        let owner = Some(Owner { instance: instance.into(), launcher: "ci".into() });
        past.decide(admins, &Body::SetOwner(OwnerChange { key: past.key, owner }));
    }
    for order in [ADMINS, ["cem", "ann", "bob"]] {
        let mut tenant = TestDocument { document: past.backup.clone() };
        order.iter().for_each(|admin| past.replay(&mut tenant, admin));
        let is_reported = past.reports_dropped(&tenant, "ann");
        assert_eq!([is_reported, tenant.state().keys[&past.key].owner.is_none()], [order[0] == "cem"; 2]);
    }
}

/// Returns a past whose backup has the fleet `web`, and a definition of it for each hourly limit.
fn with_fleet(endorsements: u8) -> (Past, impl Fn(u32) -> Body) {
    let mut tenant = TestDocument::tenant(endorsements);
    tenant.sign("ann", &Body::AdoptLevel(keymesh_wire::suite::LEVEL));
    let mut past = Past::of(tenant);
    let keyring = past.keyring;
    let fleet = move |hourly| Body::SetFleet(NewFleet { hourly, ..web(keyring) });
    past.decide(&ADMINS, &fleet(9));
    past.backup = past.tenant.document.clone();
    (past, fleet)
}

fn hourly(tenant: &TenantState) -> u32 {
    tenant.fleets["web"].definition.hourly
}

#[test]
fn a_change_that_admins_proposed_at_once_returns_with_all_signatures() {
    let races: [(u8, &[&[&str]]); 3] =
        [(2, &[&["ann"], &["bob"]]), (2, &[&["ann"], &["bob"], &["cem"]]), (3, &[&["ann"], &["bob", "cem"]])];
    for (endorsements, proposers) in races {
        let (mut past, fleet) = with_fleet(endorsements);
        let owner = Some(Owner { instance: "i-1".into(), launcher: "ci".into() });
        let revoked = past.decide(&["ann"], &revocation());
        if endorsements == 3 {
            // Otherwise, the revocation can return between the signatures of its lift, which then needs a second round.
            past.backup = past.tenant.document.clone();
        }
        for body in [fleet(1), Body::SetOwner(OwnerChange { key: past.key, owner }), Body::Lift(vec![revoked])] {
            proposers.iter().for_each(|admins| _ = past.decide(admins, &body));
        }
        let state = |tenant: &TenantState| (hourly(tenant), tenant.keys[&past.key].owner.is_some());
        assert_eq!(past.result(state), (1, true), "{proposers:?}");

        let mut tenant = TestDocument { document: past.backup.clone() };
        ADMINS.iter().for_each(|admin| past.replay(&mut tenant, admin));
        assert_eq!((tenant.state().denials.len(), tenant.state().pending.len()), (0, 0), "{proposers:?}");
        assert!(!ADMINS.iter().any(|admin| past.reports_dropped(&tenant, admin)), "{proposers:?}");
    }
}

#[test]
fn a_change_and_its_repetition_after_another_one_are_not_one_change() {
    let (mut past, fleet) = with_fleet(2);
    past.decide(&["ann", "bob"], &fleet(1));
    past.decide(&["bob", "cem"], &fleet(9));
    assert_eq!(past.result(hourly), 9, "the backup's definition is equal, but older");

    let (mut past, fleet) = with_fleet(2);
    past.decide(&["ann", "bob"], &fleet(1));
    past.decide(&["bob", "cem"], &fleet(2));
    past.decide(&["cem"], &fleet(1));
    for order in [ADMINS, ["cem", "ann", "bob"], ["cem", "bob", "ann"], ["bob", "cem", "ann"]] {
        assert_eq!(hourly(&past.replayed(&order)), 2, "{order:?}");
    }
}

#[test]
fn equal_proposals_with_distant_times_stay_separate() {
    let (mut past, fleet) = with_fleet(2);
    past.decide(&["ann"], &fleet(1));
    past.time += 60_000;
    past.decide(&["bob"], &fleet(1));
    assert_eq!(past.result_in_turn(hourly), 9);

    for order in [["ann", "bob"], ["bob", "ann"]] {
        let mut tenant = TestDocument { document: past.backup.clone() };
        past.replay_to_the_end(&mut tenant, &order);
        let waiting = past.journal("bob").pending_twins(&tenant.document).waiting;
        tenant.sign_at("ann", LATER, &Body::Endorse(*waiting.first().expect("the command reports it")));
        tenant.make_block();
        assert_eq!(hourly(tenant.state()), 1, "the advice to decide by hand is enough");
    }
}

#[test]
fn admins_who_sign_again_at_once_reach_the_last_state_by_repeating_that() {
    /// The admins who agreed, and the number in their change.
    type Change = (&'static [&'static str], u32);
    let histories: [(u8, &[Change]); 6] = [
        (2, &[(&["ann", "bob"], 1)]),
        (2, &[(&["ann"], 1), (&["bob"], 1)]),
        (3, &[(&["ann"], 1), (&["bob"], 1), (&["cem"], 1)]),
        (2, &[(&["ann", "bob"], 2), (&["bob", "cem"], 1)]),
        (2, &[(&["ann", "bob"], 1), (&["bob", "cem"], 2), (&["cem", "ann"], 1)]),
        (3, &[(&ADMINS, 1), (&ADMINS, 2), (&ADMINS, 1)]),
    ];
    for (endorsements, history) in histories {
        let (mut past, fleet) = with_fleet(endorsements);
        let revoked = past.decide(&["ann"], &revocation());
        past.decide(&ADMINS[..endorsements.into()], &Body::Lift(vec![revoked]));
        let owner = |number: u32| Some(Owner { instance: format!("i-{number}"), launcher: "ci".into() });
        for (admins, number) in history {
            past.decide(admins, &fleet(*number));
            past.decide(admins, &Body::SetOwner(OwnerChange { key: past.key, owner: owner(*number) }));
        }
        for (times, order) in [(1, ADMINS), (1, ["cem", "bob", "ann"]), (2, ["bob", "ann", "cem"]), (4, ADMINS)] {
            let (tenant, case) = (past.replayed_at_once(times, &order), format!("{history:?}, {times}, {order:?}"));
            let state = tenant.state();
            assert_eq!((hourly(state), state.keys[&past.key].owner.as_deref().cloned()), (1, owner(1)), "{case}");
            let left = [state.fleets["web"].conflicts.len(), state.denials.len(), state.pending.len()];
            assert_eq!(left, [0; 3], "{case}");
            assert!(!ADMINS.iter().any(|admin| past.reports_dropped(&tenant, admin)), "{case}");
        }
    }
}

#[test]
fn a_lift_without_enough_signatures_waits_only_once() {
    let mut past = Past::new();
    let revoked = past.decide(&["ann"], &revocation());
    past.decide(&["bob"], &Body::Lift(vec![revoked]));
    let tenant = past.replayed_at_once(1, &ADMINS);
    let waiting = past.journal("bob").pending_twins(&tenant.document).waiting;
    assert_eq!([tenant.state().denials.len(), tenant.state().pending.len(), waiting.len()], [1; 3]);
}

#[test]
fn a_fleet_that_approvals_of_outdated_twins_closed_returns() {
    let (mut past, fleet) = with_fleet(2);
    for (admin, number) in [("ann", 2), ("bob", 2), ("cem", 1), ("bob", 1)] {
        past.decide(&[admin], &fleet(number));
    }
    let mut tenant = TestDocument { document: past.backup.clone() };
    past.replay_at_once(&mut tenant);
    for twin in tenant.state().pending.clone().iter().filter(|twin| twin.author != key_of("cem").principal()) {
        let signed = [twin.statement, tenant.sign_at("cem", LATER, &Body::Endorse(twin.statement))];
        let signed = signed.map(|id| tenant.document.graph().get(&id).expect("signed").clone());
        past.journals.entry("cem").or_default().extend(signed);
    }
    tenant.make_block();
    assert!(!tenant.state().fleets["web"].conflicts.is_empty());
    past.replay_to_the_end(&mut tenant, &ADMINS);
    let state = tenant.state();
    assert_eq!((hourly(state), state.fleets["web"].conflicts.len(), state.pending.len()), (1, 0, 0));
}

#[test]
fn a_backdated_twin_does_not_undo_a_later_change() {
    let (mut past, fleet) = with_fleet(2);
    past.decide(&["ann", "cem"], &fleet(1));
    let time = past.time;
    past.decide(&["bob", "cem"], &fleet(2));
    let mut tenant = TestDocument { document: past.backup.clone() };
    past.replay_to_the_end(&mut tenant, &["bob", "cem"]);
    // Bob knows the lost proposal, and hopes for Ann's signature.
    tenant.sign_at("bob", time + 1, &fleet(1));
    past.replay(&mut tenant, "ann");
    assert_eq!(hourly(tenant.state()), 2);
}

#[test]
fn a_twin_that_its_author_withdrew_does_not_return() {
    let (mut past, fleet) = with_fleet(2);
    let revoked = past.decide(&["ann"], &revocation());
    past.decide(&["ann", "bob"], &Body::Lift(vec![revoked]));
    past.decide(&["ann", "bob"], &fleet(1));
    let mut tenant = TestDocument { document: past.backup.clone() };
    past.replay(&mut tenant, "ann");
    for twin in tenant.state().pending.clone() {
        let withdrawal = tenant.sign_at("ann", LATER, &Body::Withdraw(twin.statement));
        past.journals.entry("ann").or_default().extend(tenant.document.graph().get(&withdrawal).cloned());
    }
    past.replay(&mut tenant, "ann");
    assert!(tenant.state().pending.is_empty() && !past.reports_dropped(&tenant, "ann"));
    past.replay_to_the_end(&mut tenant, &ADMINS);
    assert_eq!((hourly(tenant.state()), tenant.state().denials.len()), (9, 1));
}
