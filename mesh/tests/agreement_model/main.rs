//! Model check of the agreement on epochs (`keymesh_mesh::agreement`; Buchman, Kwon and Milosevic, 2018). It
//! uses the real rules instead of a model of them: honest members act only by `may_prepare`, `may_commit` and
//! `to_propose`, and `certified` finds the certificates in the union of all votes. This covers the part of I1 that each
//! epoch has one sharing.
//!
//! # Why no interleaving is left out
//!
//! A state of [`search`] contains only the messages that honest members have sent. It contains neither messages in
//! flight nor what each member has received, because the strongest possible adversary chooses both whenever a member
//! acts:
//!
//! 1. *Delivery.* At any time in a real run (with lost, late, repeated, reordered and relayed messages), a member has
//!    received a subset of all messages sent so far. The subset includes its own votes, which are durable before any
//!    other member receives them. The search lets a member act in every state in which *some* such subset allows it. So
//!    every action of a real run is possible here, and by induction the search reaches every set of votes of a real run.
//!    The subset need not grow over time, which only adds runs. Among these are runs in which members crash, forget what
//!    they received and restart with their own votes. A member that stops is one that no longer acts, and the property
//!    is checked in every intermediate state.
//! 2. *Dishonest members* vote for both values in all ballots, with both kinds of votes, and each recipient may or may
//!    not have received that. They cannot do more, in any order, than to have sent everything from the start to
//!    whichever members it serves at the time. They cannot forge the votes of others, because statements are signed.
//! 3. *Leaders.* With [`Leaders::SayAnything`], each member may receive every possible proposal in a ballot, as if all
//!    leaders were dishonest, because safety does not depend on them. With [`Leaders::InTurn`], honest leaders propose
//!    once, by `to_propose` with what they may have received. A relevant violation must also occur this way.
//! 4. *Not every subset has to be tried.* Whether a member may prepare, commit to or propose v depends on its own
//!    votes, on the proposal, and on prepares of v, and more prepares of v never forbid it. So the view with all
//!    prepares of v, and without other members' votes for the other value, allows everything that any view allows. A
//!    test with random views checks this property of the rules (`no_view_allows_more_than_the_ones_that_are_tried`).
//! 5. *Names.* States count as one if they differ only in the names of values, or in the names of members when it does
//!    not matter who leads.
//!
//! [`endless`] extends this. It searches any number of ballots, in their order, to the end, and is compared with the
//! search over all interleavings where that is feasible. [`random`] tries larger committees and tracks what each member
//! has received. [`in_step`] and [`live`] check progress.
//!
//! # What is bounded
//!
//! All interleavings: 4 and 5 members, one of them dishonest, two values, three ballots; with leaders in turn two
//! ballots (three for 4 members). Ballot by ballot: any number of ballots, for 4, 5 and 7 members (two of them
//! dishonest). `just model` runs larger cases of both. Two values are enough: if two of many values are certified in a
//! run, it is still a run after all values except the first are renamed to the second.

mod endless;
mod in_step;
mod live;
mod moves;
mod paced_voters;
mod random;
mod search;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::LazyLock;

use keymesh_mesh::agreement::Proposal;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use endless::{Remains, ballot_by_ballot};
use in_step::{Heard, settles};
use moves::{BALLOTS, Case, Rules, VALUES, at, claim, number};
use random::Run;
use search::{Found, Leaders, search};

fn four() -> Case {
    Case::new(4, 1, 3)
}

fn five() -> Case {
    Case::new(5, 1, 3)
}

static FOUR: LazyLock<Found> = LazyLock::new(|| search(four(), Leaders::SayAnything));
static FIVE: LazyLock<Found> = LazyLock::new(|| search(five(), Leaders::SayAnything));

fn is_safe(found: &Found, at_least: usize) {
    assert!(found.split.is_none() && found.broken.is_empty(), "{found}");
    assert!(found.states.len() >= at_least, "only {} states", found.states.len());
}

#[test]
fn four_members_with_a_dishonest_one_never_certify_two_values() {
    is_safe(&FOUR, 45_000);
}

#[test]
fn five_members_with_a_dishonest_one_never_certify_two_values() {
    is_safe(&FIVE, 250_000);
}

#[test]
fn two_values_are_never_certified_wherever_the_dishonest_member_leads() {
    for members in [4, 5] {
        for first in 0..members {
            is_safe(&search(Case::new(members, 1, 2), Leaders::InTurn { first }), 2_500);
        }
    }
    is_safe(&search(four(), Leaders::InTurn { first: 1 }), 150_000);
}

#[test]
#[ignore = "minutes: `just model`"]
fn four_members_never_certify_two_values_in_more_ballots() {
    for first in [0, 2, 3] {
        is_safe(&search(four(), Leaders::InTurn { first }), 250_000);
    }
    is_safe(&search(Case::new(4, 1, 4), Leaders::SayAnything), 1_000_000);
}

fn assert_safe_for_any_number_of_ballots(members: usize, faults: usize) {
    let all = ballot_by_ballot(&Case::new(members, faults, 0), None);
    assert!(!all.iter().any(Remains::is_split), "{members} members, {faults} liars");
    assert!(all.len() > 50, "only {} kinds of remains", all.len());
}

#[test]
fn no_number_of_ballots_certifies_two_values() {
    for (members, faults) in [(4, 1), (5, 1), (5, 2), (7, 2)] {
        assert_safe_for_any_number_of_ballots(members, faults);
    }
}

#[test]
#[ignore = "minutes: `just model`"]
fn no_number_of_ballots_certifies_two_values_in_larger_committees() {
    for (members, faults) in [(6, 1), (7, 1), (8, 2), (9, 2), (10, 3)] {
        assert_safe_for_any_number_of_ballots(members, faults);
    }
}

#[test]
fn searching_ballot_by_ballot_finds_the_same_as_all_interleavings() {
    let remains: BTreeSet<Remains> = FOUR.votes(&four()).map(|votes| Remains::of(&four(), votes)).collect();
    assert_eq!(remains, ballot_by_ballot(&four(), Some(four().ballots)));
    assert!(remains.is_subset(&ballot_by_ballot(&four(), None)));
}

#[test]
fn no_view_allows_more_than_the_ones_that_are_tried() {
    let case = four();
    let (mut rng, mut rules) = (ChaCha8Rng::seed_from_u64(4), Rules::new(case));
    let states: Vec<_> = FOUR.votes(&case).collect();
    let (mut draw, mut acts) = (move |below: usize| rng.next_u32() as usize % below, 0);
    for _ in 0..20_000 {
        let votes = states[draw(states.len())];
        let member = draw(case.honest());
        let me = number(member);
        let mut view = case.agreement();
        for (ballot, value) in (0..case.ballots).flat_map(|ballot| VALUES.map(|value| (ballot, value))) {
            for (other, by) in votes.iter().enumerate() {
                let is_heard = other == member || draw(4) > 0;
                if is_heard && by.prepared(ballot) == value {
                    view.prepare(number(other), at(ballot), value);
                }
                if is_heard && by.committed(ballot) == value {
                    view.commit(number(other), at(ballot), value);
                }
            }
            for liar in case.liars().filter(|_| draw(4) > 0) {
                view.prepare(liar, at(ballot), value);
                view.commit(liar, at(ballot), value);
            }
        }
        let proposals: Vec<_> = (0..case.ballots).map(|_| (VALUES[draw(2)], draw(case.ballots + 1))).collect();
        for (ballot, (value, place)) in proposals.iter().enumerate() {
            let leader = view.leader(at(ballot)).expect("somebody leads");
            view.propose(leader, at(ballot), Proposal { value: *value, prepared: claim(*place) });
        }
        let moves = VALUES.map(|value| {
            let mut others = [0; BALLOTS];
            for (ballot, count) in others.iter_mut().enumerate().take(case.ballots) {
                let of = |other: &usize| *other != member && votes[*other].prepared(ballot) == value;
                *count = number((0..votes.len()).filter(of).count());
            }
            rules.moves(votes[member], others, value)
        });
        for (ballot, (_, place)) in proposals.iter().enumerate() {
            if let Some(value) = view.may_prepare(me, at(ballot)) {
                assert!(moves[usize::from(value) - 1].prepare[ballot] >> place & 1 != 0, "{view:?}");
                acts += 1;
            }
            if let Some(value) = view.may_commit(me, at(ballot)) {
                assert!(moves[usize::from(value) - 1].commit >> ballot & 1 != 0, "{view:?}");
                acts += 1;
            }
        }
        for own in VALUES {
            let proposal = view.to_propose(Some(own), |_| true).expect("it has a value of its own");
            let place =
                (0..=case.ballots).find(|place| claim(*place) == proposal.prepared).expect("one of the ballots");
            assert!(moves[usize::from(proposal.value) - 1].propose >> place & 1 != 0, "{view:?}");
        }
    }
    assert!(acts > 1_000, "only {acts} acts");
}

#[test]
fn the_first_honest_leader_that_all_members_hear_leads_to_a_certificate() {
    for (case, found, step) in [(four(), &FOUR, 20), (five(), &FIVE, 200)] {
        for (trick, votes) in found.votes(&case).step_by(step).enumerate() {
            for heard in [Heard::Everything, Heard::WhatWasReliedOn] {
                let settled = settles(&case, votes, heard, trick, &VALUES);
                assert!(settled.is_some_and(|(turns, _)| turns <= case.liars + 1), "{votes:x?} {heard:?} {trick}");
            }
        }
    }
}

#[test]
fn a_value_without_ready_recipients_does_not_block_the_other_one() {
    for (case, found, step) in [(four(), &FOUR, 7), (five(), &FIVE, 70)] {
        let mut tried = 0;
        for (trick, votes) in found.votes(&case).step_by(step).enumerate() {
            // No honest member committed to 1, so it may be the value that recipients are never ready for.
            let committed = (0..case.ballots).flat_map(|ballot| votes.iter().map(move |by| by.committed(ballot)));
            if !committed.into_iter().any(|value| value == 1) {
                let settled = settles(&case, votes, Heard::WhatWasReliedOn, trick, &[2]);
                assert!(settled.is_some_and(|(_, value)| value == 2), "{votes:x?} {trick}");
                tried += 1;
            }
        }
        assert!(tried > 100, "only {tried}");
    }
}

#[test]
fn seven_members_with_different_views_and_two_dishonest_ones_never_certify_two_values() {
    assert_safe_with_random_delivery(Case::new(7, 2, BALLOTS));
}

#[test]
fn two_values_are_never_certified_if_lost_members_continue() {
    assert_safe_with_random_delivery(Case { lost: 2, ..Case::new(5, 1, BALLOTS) });
    assert_safe_with_random_delivery(Case { lost: 1, ..Case::new(3, 1, BALLOTS) });
    assert_safe_with_random_delivery(Case { lost: 2, ..Case::new(7, 2, BALLOTS) });
}

fn assert_safe_with_random_delivery(case: Case) {
    let (runs, certified, both_prepared) = (Cell::new(0), Cell::new(0), Cell::new(0));
    let config = Config { cases: 300, failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &[7; 32]));
    let tried = runner.run(&(0..=case.liars, prop::collection::vec(any::<u64>(), 300..900)), |(stopped, steps)| {
        // Some cases include dishonest members that have stopped permanently and send nothing.
        let mut run = Run::new(case, stopped);
        for step in steps {
            run.step(step).map_err(TestCaseError::fail)?;
            prop_assert!(run.union.certified().len() <= 1, "{:?}", run.union);
        }
        let prepared = |value| (0..case.ballots).any(|ballot| run.union.is_prepared(at(ballot), value));
        runs.set(runs.get() + 1);
        certified.set(certified.get() + run.union.certified().len());
        both_prepared.set(both_prepared.get() + usize::from(VALUES.into_iter().all(prepared)));
        Ok(())
    });
    if let Err(error) = tried {
        panic!("{error}");
    }
    let (runs, certified, both) = (runs.get(), certified.get(), both_prepared.get());
    assert!(4 * certified > runs && 20 * both > runs, "{runs} runs: {certified} certified, {both} with both prepared");
}

#[test]
fn too_many_dishonest_members_certify_two_values_and_the_search_finds_it() {
    let cases = [Case { reckoned: 0, ..Case::new(5, 1, 2) }, Case { liars: 2, ..Case::new(4, 1, 2) }];
    for case in cases {
        assert!(search(case, Leaders::SayAnything).split.is_some(), "{case:?}");
        assert!(ballot_by_ballot(&case, None).iter().any(Remains::is_split), "{case:?}");
    }
}
