//! Voting rules, one at a time. `tests/agreement_model` explores all interleavings of small cases.

use super::*;

const F: usize = 1;

fn five() -> Agreement<u8, char> {
    Agreement::new((0..5).collect(), F)
}

fn prepared(agreement: &mut Agreement<u8, char>, ballot: Ballot, value: char, by: &[u8]) {
    by.iter().for_each(|member| agreement.prepare(*member, ballot, value));
}

#[test]
fn a_quorum_is_more_than_half_of_members_and_faults() {
    for (n, f, q) in [(3, 0, 2), (3, 1, 3), (4, 1, 3), (5, 1, 4), (5, 2, 4), (7, 2, 5), (15, 4, 10)] {
        let quorum = Agreement::<usize, char>::new((0..n).collect(), f).quorum();
        assert_eq!(quorum, q, "{n} members, {f} liars");
        assert!(2 * quorum > n + f, "two quorums share an honest member");
    }
}

#[test]
fn only_a_single_proposal_of_the_ballots_leader_counts() {
    let mut said = five();
    said.propose(1, 0, Proposal { value: 'a', prepared: None });
    assert_eq!(said.proposal(0), None, "member 0 leads ballot 0");
    said.propose(0, 5, Proposal { value: 'a', prepared: None });
    assert_eq!(said.may_prepare(2, 5), Some('a'));
    said.propose(0, 5, Proposal { value: 'b', prepared: None });
    assert_eq!(said.may_prepare(2, 5), None, "two proposals of one leader cancel each other");
}

#[test]
fn a_member_votes_once_in_a_ballot_and_never_in_an_earlier_one() {
    let mut said = five();
    said.propose(0, 0, Proposal { value: 'a', prepared: None });
    said.propose(1, 1, Proposal { value: 'b', prepared: None });
    said.prepare(3, 1, 'b');
    assert_eq!((said.may_prepare(3, 0), said.may_prepare(3, 1)), (None, None));
    prepared(&mut said, 0, 'a', &[0, 1, 2, 4]);
    assert_eq!(said.may_commit(3, 0), None, "it is already in ballot 1");
    assert_eq!(said.may_commit(4, 0), Some('a'));
    said.commit(4, 0, 'a');
    assert_eq!(said.may_commit(4, 0), None);
}

#[test]
fn a_member_whose_ballots_start_earlier_still_votes_in_those_of_the_others() {
    let mut said = five();
    said.propose(3, 3, Proposal { value: 'a', prepared: None });
    said.propose(4, 4, Proposal { value: 'b', prepared: None });
    assert!(said.open_ballots(0, 2).next().is_none());
    assert!(said.open_ballots(0, 5).eq([4, 3]), "member 0 is already in ballot 5");
    prepared(&mut said, 3, 'a', &[0, 1, 2, 3]);
    assert_eq!(said.open_ballots(0, 4).find_map(|ballot| said.may_commit(0, ballot)), Some('a'));
    said.prepare(0, 4, 'b');
    assert!(said.open_ballots(0, 5).eq([4]), "never before its last vote");
}

#[test]
fn votes_of_non_members_and_repeated_votes_do_not_count() {
    let mut said = five();
    prepared(&mut said, 0, 'a', &[0, 1, 2, 2, 2, 9, 8]);
    assert!(!said.is_prepared(0, 'a'));
    prepared(&mut said, 0, 'a', &[4]);
    assert!(said.is_prepared(0, 'a'));
    assert!(said.certified().is_empty());
    (0..4).for_each(|member| said.commit(member, 0, 'a'));
    assert_eq!(said.certified(), BTreeSet::from(['a']));
    assert_eq!(said.support('a'), (4, 4));
}

#[test]
fn a_lock_yields_only_to_a_preparation_no_earlier_than_itself() {
    let mut said = five();
    prepared(&mut said, 1, 'a', &[0, 1, 2, 3]);
    said.commit(2, 1, 'a');
    said.propose(2, 2, Proposal { value: 'b', prepared: None });
    assert_eq!(said.may_prepare(2, 2), None);
    assert_eq!(said.may_prepare(4, 2), Some('b'), "a member without a lock may");
    said.propose(3, 3, Proposal { value: 'b', prepared: Some(0) });
    prepared(&mut said, 0, 'b', &[0, 1, 3, 4]);
    assert_eq!(said.may_prepare(2, 3), None, "b was prepared before the lock");
    prepared(&mut said, 2, 'b', &[0, 1, 3]);
    said.propose(4, 4, Proposal { value: 'b', prepared: Some(2) });
    assert_eq!(said.may_prepare(2, 4), None, "three are too few for a preparation");
    prepared(&mut said, 2, 'b', &[4]);
    assert_eq!(said.may_prepare(2, 4), Some('b'));
    said.propose(0, 5, Proposal { value: 'b', prepared: Some(5) });
    assert_eq!(said.may_prepare(2, 5), None, "a ballot does not prepare its own proposal");
    said.propose(1, 6, Proposal { value: 'a', prepared: None });
    assert_eq!(said.may_prepare(2, 6), Some('a'), "it may keep its lock");
}

#[test]
fn a_leader_proposes_the_value_prepared_last() {
    let mut said = five();
    assert_eq!(said.to_propose(Some('x'), |_| true), Some(Proposal { value: 'x', prepared: None }));
    assert_eq!(said.to_propose(None, |_| true), None);
    prepared(&mut said, 0, 'a', &[0, 1, 2, 3]);
    prepared(&mut said, 3, 'b', &[0, 1, 2, 4]);
    assert_eq!(said.to_propose(Some('x'), |_| true), Some(Proposal { value: 'b', prepared: Some(3) }));
}

#[test]
fn a_prepared_value_that_cannot_be_committed_does_not_block_others() {
    let mut said = five();
    prepared(&mut said, 0, 'a', &[0, 1, 2, 3]);
    prepared(&mut said, 3, 'b', &[0, 1, 2, 4]);
    let may_be_committed = |value| value != 'b';
    assert_eq!(said.to_propose(Some('x'), may_be_committed), Some(Proposal { value: 'a', prepared: Some(0) }));
    assert_eq!(said.to_propose(Some('x'), |_| false), Some(Proposal { value: 'x', prepared: None }));
    said.propose(4, 4, Proposal { value: 'x', prepared: None });
    assert_eq!(said.may_prepare(2, 4), Some('x'), "a first vote is not a lock");
}

#[test]
fn a_member_that_is_behind_follows_more_than_f_others_but_not_a_single_one() {
    let mut said = five();
    assert_eq!(said.reached(), None);
    said.prepare(0, 900, 'z');
    assert_eq!(said.reached(), None);
    said.prepare(1, 3, 'a');
    said.commit(1, 4, 'a');
    assert_eq!((said.latest_ballot(1), said.reached()), (Some(4), Some(4)));
}

#[test]
fn a_member_waits_when_it_is_a_round_ahead_of_the_others() {
    let mut said = five();
    assert!(!said.is_ahead(3) && said.is_ahead(4));
    said.prepare(0, 4, 'a');
    assert!(said.is_ahead(4), "no other member has voted");
    said.prepare(1, 2, 'a');
    assert!(!said.is_ahead(6) && said.is_ahead(7));
}

#[test]
fn a_member_waits_for_the_others_unless_they_follow_it() {
    let mut said = five();
    prepared(&mut said, 1, 'a', &[0, 1, 2]);
    said.prepare(3, 3, 'b');
    assert!(said.has_to_wait(3, 3) && !said.has_to_wait(0, 2));
    // A dishonest member cannot let it continue alone.
    said.propose(4, 99, Proposal { value: 'c', prepared: None });
    assert_eq!((said.has_to_wait(3, 3), said.reached()), (false, Some(3)));
}

#[test]
fn the_last_member_does_not_wait_for_lost_ones() {
    let mut said = five().with_any_rest().without(&(1..5).collect());
    said.propose(0, 0, Proposal { value: 'a', prepared: None });
    assert!((0..5).all(|ballot| !said.has_to_wait(0, ballot)), "it must lead again");
}

#[test]
fn members_continue_after_a_round_in_which_no_one_voted() {
    let mut said = five();
    for leader in 0..5 {
        said.propose(leader, leader.into(), Proposal { value: 'a', prepared: None });
    }
    assert!(!said.is_ahead(4));
}

#[test]
fn remaining_members_are_enough_if_they_share_an_honest_one_with_each_former_quorum() {
    // Members, faults, number of lost members, whether the others can continue.
    for (n, f, lost, can) in [(3, 1, 1, true), (3, 1, 2, false), (5, 1, 2, true), (5, 1, 3, false), (5, 2, 2, false)] {
        let lost: BTreeSet<usize> = (0..lost).collect();
        let mut said = Agreement::new((0..n).collect(), f).without(&lost);
        (lost.len()..n - 1).for_each(|member| said.commit(member, 0, 'a'));
        assert!(said.certified().is_empty(), "{n} members, {f} liars, {lost:?} lost: not without all others");
        said.commit(n - 1, 0, 'a');
        assert_eq!(!said.certified().is_empty(), can, "{n} members, {f} liars, {lost:?} lost");
    }
}

#[test]
fn every_committee_has_to_agree() {
    let mut said = Agreement::new(vec![1, 2, 3], 0).with_committee(vec![4, 5, 6], 0);
    [1, 2, 3].iter().for_each(|member| said.commit(*member, 0, 'a'));
    assert!(said.certified().is_empty());
    [4, 5].iter().for_each(|member| said.commit(*member, 0, 'a'));
    assert_eq!(said.certified(), BTreeSet::from(['a']));
}
