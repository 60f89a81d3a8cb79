//! The rules of a client's memory, one at a time. [`properties`] combines them.

mod history;
mod properties;

use self::history::{Client, History, committee};
use super::*;

#[test]
fn a_holder_does_not_remember_removals_without_the_additions() {
    let whole = History::new(3).with_admin(4).with_admin(5).without_admin(3).without_admin(2);
    let (holder, mut short) = (Client::new(&whole), whole.clone());
    short.rounds.drain(1..3);
    assert_eq!(holder.drill(&History::new(3)), Ok(()));
    assert_eq!(holder.drill(&short), Err(DrillError::Incomplete));
    assert!(holder.drill(&whole).is_ok() && holder.has_admins_of(&whole));
}

/// The holder cannot tell whether the founder has forged the second history, or whether the first one omits a change.
#[test]
fn a_holder_does_not_let_an_earlier_majority_insert_a_change() {
    let first = History::new(1).with_admin(2);
    let (holder, mut second) = (Client::new(&first), first.clone());
    second.rounds[1].append(&mut History::new(1).with_admin(3).rounds[1]);
    assert_eq!((holder.drill(&first), holder.drill(&second)), (Ok(()), Err(DrillError::OtherAdmins)));
    assert!(holder.has_admins_of(&first));
}

#[test]
fn a_holder_gets_past_a_false_count_with_one_confirmation() {
    let mut history = History::new(3);
    history.additions = 9;
    let (holder, mut history) = (Client::new(&history), history.without_admin(3));
    assert_eq!(holder.drill(&history), Err(DrillError::Incomplete));
    let (claimed, _) = claimed_admins(history.tenant(), &history.proof()).expect("a proof");
    holder.file.overrule(history.tenant(), &claimed.admins().clone().into()).expect("written");
    history.additions = 0;
    let history = history.without_admin(2).with_admin(4);
    assert!(holder.drill(&history).is_ok() && holder.has_admins_of(&history));
}

#[test]
fn one_custodian_cannot_make_a_client_remember_a_removal_without_its_addition() {
    let history = History::new(3).with_admin(4).without_admin(4);
    let (client, mut of_liar) = (Client::new(&history), history.clone().with_proposed_reshare(1));
    of_liar.rounds.remove(1);
    assert!(client.learn(&history, &of_liar));
    assert_eq!(client.count(&history).endorsed.admins().admins.len(), 3);
}

#[test]
fn a_proposed_reshare_does_not_count_and_an_overtaken_one_never_does() {
    let proposed = History::new(3).with_proposed_reshare(1);
    let (client, completed) = (Client::knowing(&proposed), proposed.clone().with_next_epoch(committee(1)));
    assert!(client.uses(&proposed) && client.uses(&completed));
    let client = Client::knowing(&proposed.clone().with_next_epoch(committee(0)));
    assert!(client.uses(&proposed), "a node that has missed a refresh has the same custodians");
    assert!(!client.uses(&completed) && !client.uses(&completed.with_next_epoch(committee(1))));
}

#[test]
fn a_root_can_return_to_former_custodians() {
    let moved = History::new(3).reshared(1);
    assert!(Client::knowing(&moved).uses(&moved.reshared(0)));
}

#[test]
fn only_its_own_custodians_confirm_the_state_of_a_root() {
    let history = History::new(3).with_root(1).with_root(2);
    let mut claimed = history.clone();
    claimed.roots[1].replaced_by = Some(claimed.roots[2].root);
    assert!(Client::knowing(&claimed).uses(&history));
}

#[test]
fn a_replaced_root_counts_again_only_after_a_new_decision() {
    let first = History::new(3);
    let replaced = first.clone().with_root(1).replaced_by(1);
    let (client, returned) = (Client::knowing(&replaced), replaced.clone().replaced_by(0));
    assert!(!client.uses(&first));
    assert!(client.learn(&replaced, &returned), "a proof is ahead of its overview");
    assert!(client.learn(&returned, &returned) && !client.uses(&replaced));
    let again = returned.clone().replaced_by(1);
    assert!(client.learn(&again, &again) && !client.uses(&returned));
}

#[test]
fn a_restore_goes_back_once() {
    let backup = History::new(3).with_proposed_reshare(2);
    let client = Client::knowing(&backup.clone().without_admin(3).with_root(1).replaced_by(1));
    let restored = backup.restored_at(100);
    assert_eq!(client.known().expect("stored").revived_roots(&restored.roots), [restored.roots[0].root]);
    assert!(client.learn(&restored, &restored) && client.has_admins_of(&restored));
    let moved = restored.clone().with_next_epoch(committee(2));
    assert!(client.learn(&moved, &moved) && !client.uses(&restored));
}

#[test]
fn an_abandoned_restore_or_one_of_former_admins_does_not_go_back() {
    let backup = History::new(3);
    let client = Client::knowing(&backup.clone().reshared(1).reshared(2));
    assert!(!client.uses(&backup.clone().restored_at(backup.now)));
    let client = Client::knowing(&backup.clone().without_admin(1).reshared(1));
    assert!(!client.uses(&backup.restored_at(100)));
}

#[test]
fn the_admins_of_a_restored_backup_choose_the_next_custodians() {
    let backup = History::new(3);
    let (client, mut restored) = (Client::knowing(&backup.clone().without_admin(3)), backup.restored_at(100));
    restored.admins.reverse();
    assert!(client.uses(&restored.reshared(1)));
}

#[test]
fn a_true_restore_does_not_vouch_for_a_forged_history() {
    let present = History::new(1).with_admin(2).with_admin(3);
    let (client, rounds) = (Client::knowing(&present), present.restored_at(100).rounds);
    // The founder alone signs a reshare, before the additions or in a history without them.
    let [mut before, mut without] = [(); 2].map(|()| History::new(1).reshared(1));
    before.rounds.extend_from_slice(&rounds[1..]);
    without.rounds.insert(1, rounds[3].clone());
    assert!(!client.uses(&before) && !client.uses(&without));
}

#[test]
fn the_fingerprints_differ_for_everything_but_a_refresh() {
    let of = |history: &History| {
        Fingerprints::of(history.tenant(), &Client::new(history).count(history).endorsed, &history.roots)
    };
    let base = History::new(3).with_root(1).with_proposed_reshare(2);
    assert_eq!(of(&base), of(&base.clone().with_next_epoch(committee(0))));
    assert_ne!(of(&base).admins, of(&base.clone().with_admin(4).without_admin(4)).admins);
    assert_ne!(of(&base).admins, of(&base.clone().with_proposed_reshare(3)).admins);
    for other in [base.clone().replaced_by(1), base.clone().with_next_epoch(committee(2))] {
        assert!(of(&other).admins == of(&base).admins && of(&other).history != of(&base).history);
    }
}

#[cfg(feature = "mutants")]
#[test]
fn every_mutant_of_the_memory_is_detected() {
    let tests: [fn(); 10] = [
        properties::no_omission_lowers_the_majority_that_a_holder_needs,
        properties::a_complete_proof_leads_a_holder_to_the_true_admins_after_any_subsets,
        a_holder_does_not_let_an_earlier_majority_insert_a_change,
        properties::a_command_line_or_gateway_never_goes_back_and_always_follows_the_complete_proof,
        a_proposed_reshare_does_not_count_and_an_overtaken_one_never_does,
        one_custodian_cannot_make_a_client_remember_a_removal_without_its_addition,
        only_its_own_custodians_confirm_the_state_of_a_root,
        a_restore_goes_back_once,
        an_abandoned_restore_or_one_of_former_admins_does_not_go_back,
        a_true_restore_does_not_vouch_for_a_forged_history,
    ];
    let survives = |(mutant, test): &(Mutant, fn())| {
        mutant::activate(Some(*mutant));
        std::panic::catch_unwind(test).is_ok()
    };
    let missed: Vec<Mutant> = Mutant::OF_MEMORY.into_iter().zip(tests).filter(survives).map(|(one, _)| one).collect();
    assert_eq!(missed, []);
}
