//! Progress at the real pace: exactly a quorum of honest voters makes a block, whatever their ballots and timers are.
//!
//! The tests cover every layout of up to seven voters. With up to three, they try each combination of ballots in the first
//! two rounds and of two timer phases. All layouts also get random samples, whose number `PROPTEST_CASES` sets.

use itertools::Itertools as _;
use keymesh_mesh::agreement::Ballot;
use keymesh_wire::quorum::Quorum;
use keymesh_wire::time::Millis;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng as _};

use super::paced_voters::{Rule, Setting, Start};

/// The number of rounds of leaders within which voters have to agree. They start up to two rounds apart.
const ROUNDS: u64 = 4;
/// The number of rounds after which voters count as stalled.
const STALLED: u64 = 20;
/// The default of a node's `clock_tolerance`.
const TOLERANCE: Millis = Millis::seconds(30);

/// Returns the layouts of roots, and those of voters without shares.
fn layouts() -> impl Iterator<Item = Quorum> {
    let numbers = itertools::iproduct!(1..=7, 0..=7, 0..=7);
    let of_roots =
        numbers.filter_map(|(members, threshold, faults)| Quorum { members, threshold, faults }.check().ok());
    of_roots.chain((1..=7).map(Quorum::of_voters))
}

/// Returns true if a quorum cannot fall into two groups of at most f.
fn has_large_quorum(layout: &Quorum) -> bool {
    layout.to_agree() > 2 * layout.faults
}

/// Returns random settings in which each honest voter follows one of the `rules`.
fn samples(layout: Quorum, rules: &[Rule]) -> impl Iterator<Item = Setting> {
    let count = std::env::var("PROPTEST_CASES").map_or(40, |cases| cases.parse().expect("a number"));
    let mut rng = ChaCha8Rng::seed_from_u64((layout.members * 64 + layout.threshold * 8 + layout.faults) as u64);
    let mut below = move |end: usize| rng.next_u32() as usize % end;
    (0..count).map(move |_| {
        let mut voters = Vec::new();
        for place in 0..layout.members {
            let (rule, ballot) = (rules[below(rules.len())], below(2 * layout.members) as Ballot);
            let may_lie = place < layout.to_agree() + layout.faults;
            let start = match below(4) {
                _ if place < layout.to_agree() => Start::Honest { rule, ballot, elapsed: below(101) as u64 },
                0 | 1 if may_lie => Start::AnnouncesTo(below(128) as u32),
                2 if may_lie => Start::VotesAhead,
                _ => Start::Down,
            };
            voters.insert(below(place + 1), start);
        }
        // The other rules also depend on the default tolerance, which is longer than a ballot.
        let tolerance = if rules == [Rule::Announces] && below(2) == 0 { Millis::seconds(5) } else { TOLERANCE };
        Setting { layout, voters, latency: Millis([1, 150, 900][below(3)]), tolerance }
    })
}

fn stalls(layouts: impl IntoIterator<Item = Quorum>, rule: Rule) -> bool {
    layouts.into_iter().any(|layout| samples(layout, &[rule]).any(|setting| !setting.makes_block(STALLED)))
}

#[test]
fn a_quorum_of_honest_voters_makes_a_block_in_every_layout() {
    for setting in layouts().flat_map(|layout| samples(layout, &[Rule::Announces])) {
        assert!(setting.makes_block(ROUNDS), "{setting:?}");
    }
}

#[test]
fn up_to_three_voters_make_a_block_from_every_start() {
    for layout in layouts().filter(|layout| layout.members <= 3) {
        let honest = itertools::iproduct!(0..2 * layout.members as Ballot, [0, 99]);
        let starts = honest.map(|(ballot, elapsed)| Start::Honest { rule: Rule::Announces, ballot, elapsed });
        for voters in (0..layout.members).map(|_| starts.clone().chain([Start::Down])).multi_cartesian_product() {
            if voters.iter().filter(|start| matches!(start, Start::Honest { .. })).count() == layout.to_agree() {
                let setting = Setting { layout, voters, latency: Millis(150), tolerance: TOLERANCE };
                assert!(setting.makes_block(ROUNDS), "{setting:?}");
            }
        }
    }
}

#[test]
fn voters_of_two_versions_make_a_block_where_released_ones_do() {
    let rules = [Rule::Announces, Rule::WaitsAfterVote];
    for setting in layouts().filter(has_large_quorum).flat_map(|layout| samples(layout, &rules)) {
        assert!(setting.makes_block(ROUNDS), "{setting:?}");
    }
}

#[test]
fn voters_without_announcements_stall_in_two_groups_of_f() {
    assert!(stalls(layouts().filter(|layout| !has_large_quorum(layout)), Rule::WaitsAfterVote));
    let two_pairs = |rule| {
        let voters =
            [(0, 0), (0, 0), (3, 50), (3, 50)].map(|(ballot, elapsed)| Start::Honest { rule, ballot, elapsed });
        let (layout, voters) = (Quorum { members: 5, threshold: 3, faults: 2 }, [&voters[..], &[Start::Down]].concat());
        Setting { layout, voters, latency: Millis(1), tolerance: TOLERANCE }
    };
    assert!(!two_pairs(Rule::WaitsAfterVote).makes_block(STALLED) && two_pairs(Rule::Announces).makes_block(1));
}

#[test]
fn voters_that_keep_their_lead_stall_even_in_a_large_quorum() {
    let layout = Quorum { members: 7, threshold: 4, faults: 2 };
    assert!(stalls([layout], Rule::WaitsAfterRound) && !stalls([layout], Rule::WaitsAfterVote));
}

#[cfg(feature = "mutants")]
#[test]
fn voters_that_count_announcements_wrongly_are_detected() {
    use keymesh_mesh::mutant::{Mutant, with};
    for mutant in [Mutant::AnnouncementsIgnored, Mutant::OneAnnouncementEnough] {
        assert!(with(Some(mutant), || stalls(layouts(), Rule::Announces)), "{mutant}");
    }
}
