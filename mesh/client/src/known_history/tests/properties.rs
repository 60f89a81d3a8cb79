//! Random histories, of which clients see random subsets and earlier states. `PROPTEST_CASES` sets their number.

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng as _};
use serde_json::json;

use super::*;

const STEPS: u8 = 10;

struct Dice(ChaCha8Rng);

impl Dice {
    fn below(&mut self, end: usize) -> usize {
        self.0.next_u32() as usize % end
    }

    /// Returns all states of a history. No committee occurs twice.
    fn states(&mut self) -> Vec<History> {
        let mut states = vec![History::new(1 + self.below(4) as u8)];
        for step in 1..=STEPS {
            let mut last = states[states.len() - 1].clone();
            let (who, first_signer) = (1 + self.below(5) as u8, self.below(last.admins.len()));
            last.admins.rotate_left(first_signer);
            let (roots, spec) = (last.roots.len(), last.committee().spec.clone());
            states.push(match self.below(10) {
                0 => last.with_root(step).replaced_by(roots),
                1 => last.reshared(step),
                2..9 if !last.admins.contains(&who) => last.with_admin(who),
                2..9 if last.admins.len() > 1 => last.without_admin(who),
                _ => last.with_proposed_reshare(step).with_next_epoch(spec),
            });
        }
        states
    }

    /// Omits whole decisions and single statements.
    fn subset(&mut self, history: &History) -> History {
        let mut subset = history.clone();
        for round in &mut subset.rounds {
            match self.below(8) {
                0 | 1 => round.clear(),
                2 => _ = round.remove(self.below(round.len())),
                _ => {}
            }
        }
        subset
    }

    /// Returns a client with the file that 0.3.0 or 0.4.0 wrote for a history.
    fn released_client(&mut self, history: &History) -> Client {
        let client = Client::new(history);
        let mut entry = json!(client.count(history).endorsed.admins());
        if self.below(2) == 0 {
            entry.as_object_mut().and_then(|entry| entry.remove("additions")).expect("a field of 0.4.0");
        }
        let content = json!({ "tenants": { history.tenant().to_string(): entry } });
        std::fs::write(client.file.path(), content.to_string()).expect("written");
        client
    }
}

/// Also removes the empty rounds, which show that something is missing.
fn without_traces(mut subset: History) -> History {
    subset.rounds.retain(|round| !round.is_empty());
    subset
}

/// Calls `check` with the states of a history, and a client that has seen the one at the given place.
fn for_each_history(mut check: impl FnMut(&mut Dice, &[History], usize, &Client)) {
    for seed in 0..std::env::var("PROPTEST_CASES").map_or(40, |cases| cases.parse().expect("a number")) {
        println!("seed {seed}");
        let mut dice = Dice(ChaCha8Rng::seed_from_u64(seed));
        let (states, seen) = (dice.states(), dice.below(STEPS.into()).saturating_sub(2));
        let client = if seen == 0 { Client::new(&states[0]) } else { dice.released_client(&states[seen]) };
        check(&mut dice, &states, seen, &client);
    }
}

/// Asserts that neither the client's file nor this proof lets fewer admins decide than in any of the `states`.
fn assert_no_lower_majority(client: &Client, shown: &History, states: &[History]) {
    let least = states.iter().map(History::required).min().expect("a state");
    let mut nothing = shown.clone();
    nothing.rounds.clear();
    assert!([shown, &nothing].iter().all(|proof| client.count(proof).endorsed.required() >= least));
}

#[test]
pub(super) fn no_omission_lowers_the_majority_that_a_holder_needs() {
    for_each_history(|dice, states, seen, holder| {
        for _ in 0..6 {
            let shown = &states[dice.below(states.len())];
            let shown = without_traces(dice.subset(shown));
            assert_no_lower_majority(holder, &shown, &states[seen..]);
            let _ = holder.drill(&shown);
        }
    });
}

#[test]
pub(super) fn a_complete_proof_leads_a_holder_to_the_true_admins_after_any_subsets() {
    for_each_history(|dice, states, seen, holder| {
        for now in [(seen + states.len()) / 2, states.len() - 1] {
            for _ in 0..3 {
                let shown = &states[dice.below(now + 1)];
                let _ = holder.drill(&dice.subset(shown));
            }
            assert_eq!(holder.drill(&states[now]), Ok(()));
            assert!(holder.has_admins_of(&states[now]));
        }
    });
}

#[test]
pub(super) fn a_command_line_or_gateway_never_goes_back_and_always_follows_the_complete_proof() {
    let mut refused = 0;
    for_each_history(|dice, states, seen, client| {
        let last = &states[states.len() - 1];
        for now in [seen, (seen + states.len()) / 2, states.len() - 1] {
            assert!(client.learn(&states[now], &without_traces(dice.subset(last))));
            for _ in 0..2 {
                // Old copies of the custodians show an earlier overview, with any part of the proof.
                let earlier = &states[dice.below(now + 1)];
                let mut shown = earlier.clone();
                shown.rounds = without_traces(dice.subset(last)).rounds;
                assert_no_lower_majority(client, &shown, &states[now..]);
                client.learn(earlier, &shown);
                if earlier.committee().spec != states[now].committee().spec {
                    assert!(!client.uses(earlier) && !client.uses(&shown));
                    refused += 1;
                }
            }
            assert!(client.has_admins_of(&states[now]) && client.uses(&states[now]));
        }
    });
    assert!(refused > 10, "only {refused} views were outdated");
}
