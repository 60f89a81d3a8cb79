use keymesh_wire::right::WhenRevoked;
use keymesh_wire::time::Millis;
use proptest::prelude::*;

use super::*;

fn close() -> AccessTerms {
    AccessTerms { when_revoked: WhenRevoked::Close, offline_grace: Some(Millis::seconds(12 * 3600)) }
}

fn peer(zone: &str) -> Peer {
    Peer { zone: Some(zone.to_owned()) }
}

fn said(peers: &[Peer], peer: usize, right: Option<AccessTerms>) -> Reply {
    says(peers, peer, right.map_or(AccessStatus::Ended(None), AccessStatus::Holds))
}

fn says(peers: &[Peer], peer: usize, right: AccessStatus) -> Reply {
    let node = NodeId::from_bytes([u8::try_from(peer).expect("few peers"); 32]);
    Reply::Rights(Voter { node, zone: peers[peer].zone.clone() }, vec![right])
}

/// Runs a round about one key. Returns the result and the number of queried nodes.
fn run(peers: &[Peer], first: usize, known: Option<AccessTerms>, answer: impl Fn(usize) -> Reply) -> (Finding, usize) {
    let mut round = Round::new(peers.to_vec(), first, vec![known]);
    let mut asked = 0;
    while let Some(peer) = round.next() {
        round.record_reply(peer, answer(peer));
        asked += 1;
    }
    (round.findings()[0], asked)
}

#[test]
fn queries_one_node_while_nothing_changes() {
    let peers = [peer("a"), peer("b"), peer("c")];
    let known = Some(close());
    assert_eq!(run(&peers, 1, known, |at| said(&peers, at, known)), (Finding::Holds(Some(close())), 1));
}

#[test]
fn a_refusal_counts_after_a_node_of_another_zone_confirms_it() {
    let peers = [peer("a"), peer("a"), peer("b")];
    let known = Some(close());
    assert_eq!(
        run(&peers, 0, known, |at| said(&peers, at, None)),
        (Finding::Refused(None), 2),
        "the other zone must be queried second"
    );
    let cut = |at: usize| if at == 2 { Reply::Silent } else { said(&peers, at, None) };
    assert_eq!(run(&peers, 0, known, cut).0, Finding::Open, "one zone alone must not end access");
    let same = [peer("a"), peer("a")];
    assert_eq!(run(&same, 0, known, |at| said(&same, at, None)).0, Finding::Refused(None), "there is only one zone");
}

#[test]
fn one_refusal_counts_only_where_no_other_node_is_known() {
    let known = Some(close());
    let alone = [peer("a")];
    assert_eq!(run(&alone, 0, known, |at| said(&alone, at, None)).0, Finding::Refused(None));
    let two = [peer("a"), peer("b")];
    let one_answers = |other: Reply| move |at: usize| if at == 0 { said(&[peer("a")], 0, None) } else { other.clone() };
    assert_eq!(run(&two, 0, known, one_answers(Reply::Silent)).0, Finding::Open);
    assert_eq!(run(&two, 0, known, one_answers(Reply::Silent)).0, Finding::Open);
    assert_eq!(
        run(&two, 0, known, one_answers(Reply::NotServed)).0,
        Finding::Refused(None),
        "the other node does not serve the tenant"
    );
    assert_eq!(run(&two, 0, known, one_answers(said(&two, 1, known))).0, Finding::Holds(Some(close())));
}

#[test]
fn new_terms_count_after_two_nodes_confirm_them() {
    let peers = [peer("a"), peer("b"), peer("c")];
    let off = AccessTerms { when_revoked: WhenRevoked::PowerOff, offline_grace: None };
    let changed = |by: usize| {
        let peers = peers.clone();
        move |at: usize| said(&peers, at, Some(if at < by { off } else { close() }))
    };
    assert_eq!(run(&peers, 0, Some(close()), changed(1)).0, Finding::Holds(Some(close())));
    assert_eq!(run(&peers, 0, Some(close()), changed(2)).0, Finding::Holds(Some(off)));
    // Nothing was known and no two nodes agree, so the mildest terms apply. A single answer is not enough.
    let cut = |at: usize| if at == 2 { Reply::Silent } else { changed(1)(at) };
    assert_eq!(run(&peers, 0, None, cut).0, Finding::Holds(Some(AccessTerms { offline_grace: None, ..close() })));
    let one = |at: usize| if at == 0 { changed(1)(at) } else { Reply::Silent };
    assert_eq!(run(&peers, 0, None, one).0, Finding::Holds(None));
}

#[test]
fn terms_of_a_refusal_count_after_two_nodes_confirm_them() {
    let peers = [peer("a"), peer("b"), peer("c")];
    let off = AccessTerms { when_revoked: WhenRevoked::PowerOff, offline_grace: None };
    let ended = |by: usize| {
        let peers = peers.clone();
        move |at: usize| says(&peers, at, AccessStatus::Ended(Some(if at < by { off } else { close() })))
    };
    assert_eq!(run(&peers, 1, None, ended(0)), (Finding::Refused(Some(close())), 2));
    assert_eq!(run(&peers, 0, None, ended(1)), (Finding::Refused(Some(close())), 3), "the third node decides");
    // Without a third node, access has ended anyway, with the milder terms, or with those that were known.
    let two = |at: usize| if at == 2 { Reply::Silent } else { ended(1)(at) };
    assert_eq!(run(&peers, 0, None, two).0, Finding::Refused(Some(AccessTerms { offline_grace: None, ..close() })));
    assert_eq!(run(&peers, 0, Some(close()), two).0, Finding::Refused(Some(close())));
    let one = |at: usize| if at == 0 { ended(1)(0) } else { said(&peers, at, None) };
    assert_eq!(run(&peers, 0, None, one).0, Finding::Refused(None), "a single answer is not enough");
}

#[test]
fn silence_and_mismatched_answers_renew_nothing() {
    let peers = [peer("a"), peer("b")];
    assert_eq!(run(&peers, 0, None, |_| Reply::Silent), (Finding::Open, 2));
    let voter = Voter { node: NodeId::from_bytes([1; 32]), zone: None };
    assert_eq!(run(&peers, 0, None, |_| Reply::Rights(voter.clone(), vec![])), (Finding::Open, 2));
}

fn any_demand() -> impl Strategy<Value = AccessTerms> {
    (0..4_usize, proptest::option::of(0..100_000_u64)).prop_map(|(action, grace)| AccessTerms {
        when_revoked: WhenRevoked::ALL[action],
        offline_grace: grace.map(Millis),
    })
}

fn any_lie() -> impl Strategy<Value = Option<Option<AccessTerms>>> {
    proptest::option::of(proptest::option::of(any_demand()))
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(15), ..ProptestConfig::default() })]

    /// A single node cannot end access or make a policy's terms stricter, whatever it answers and whichever other nodes
    /// are unreachable.
    #[test]
    fn one_hostile_node_cannot_end_access_or_make_terms_stricter(
        zones in proptest::collection::vec(0..3_u8, 2..7),
        silent in proptest::collection::vec(any::<bool>(), 8),
        (liar, first, is_known) in (0..8_usize, 0..8_usize, any::<bool>()),
        (truth, lie) in (any_demand(), any_lie()),
    ) {
        let peers: Vec<Peer> = zones.iter().map(|zone| peer(&zone.to_string())).collect();
        let (liar, known) = (liar % peers.len(), is_known.then_some(truth));
        let (found, _) = run(&peers, first % peers.len(), known, |at| match (at == liar, lie) {
            (true, Some(lie)) => said(&peers, at, lie),
            (true, None) => Reply::Silent,
            (false, _) if silent[at] => Reply::Silent,
            (false, _) => said(&peers, at, Some(truth)),
        });
        let is_heard = (0..peers.len()).any(|at| at != liar && !silent[at]);
        match found {
            Finding::Holds(None) => prop_assert!(!is_known),
            Finding::Holds(Some(demand)) if is_known => prop_assert_eq!(demand, truth),
            Finding::Holds(Some(demand)) => prop_assert_eq!(demand.and(truth), truth),
            Finding::Open => prop_assert!(!is_heard),
            Finding::Refused(_) => prop_assert!(false, "{found:?}"),
        }
    }

    /// After access has ended, a single node cannot make the terms stricter either.
    #[test]
    fn one_hostile_node_cannot_make_the_terms_of_a_refusal_stricter(
        zones in proptest::collection::vec(0..3_u8, 2..7),
        (liar, first, is_known) in (0..8_usize, 0..8_usize, any::<bool>()),
        (truth, lie) in (any_demand(), proptest::option::of(any_demand())),
    ) {
        let peers: Vec<Peer> = zones.iter().map(|zone| peer(&zone.to_string())).collect();
        let (liar, known) = (liar % peers.len(), is_known.then_some(truth));
        let answer = |at: usize| says(&peers, at, AccessStatus::Ended(if at == liar { lie } else { Some(truth) }));
        let (found, _) = run(&peers, first % peers.len(), known, answer);
        let Finding::Refused(demand) = found else { return Err(TestCaseError::fail(format!("{found:?}"))) };
        prop_assert_eq!(demand.unwrap_or_default().and(truth), truth);
    }

    /// If a single node continues to permit access, a revoked machine still loses it, as long as the other nodes are
    /// reachable.
    #[test]
    fn one_hostile_node_does_not_hide_a_revocation_for_long(
        zones in proptest::collection::vec(0..3_u8, 2..5),
        (liar, lie) in (0..8_usize, any_demand()),
    ) {
        // There are honest nodes in two zones, and the dishonest one is in any zone.
        let zones: Vec<u8> = [0, 1].into_iter().chain(zones).collect();
        let peers: Vec<Peer> = zones.iter().map(|zone| peer(&zone.to_string())).collect();
        let liar = 2 + liar % (peers.len() - 2);
        let answer = |at: usize| said(&peers, at, (at == liar).then_some(lie));
        let rounds = (0..peers.len()).map(|first| run(&peers, first, Some(lie), answer).0);
        let refused = rounds.filter(|found| matches!(found, Finding::Refused(_))).count();
        prop_assert!(refused >= peers.len() - 1, "{refused} of {} rounds", peers.len());
    }
}
