//! An approval for N openings permits N, whichever custodians are reachable and a few of them lie.

use keymesh_wire::ids::{BlobHash, KeyId, PrincipalId, TenantId};
use keymesh_wire::quorum::Quorum;
use rand_chacha::ChaCha20Rng;
use rand_core::{Rng as _, SeedableRng as _};

use super::*;
use crate::custody::message::{CountedNumbers, Refusal, RefusalCode};
use crate::custody::openings::OpeningCounts;

const APPROVAL: StatementId = StatementId::from_bytes([1; 32]);

/// Custodians of a root, and the openings that they have counted for an approval.
struct Custodians {
    quorum: Quorum,
    counts: Vec<OpeningCounts>,
    /// The number of permitted openings.
    most: u32,
    rng: ChaCha20Rng,
}

impl Custodians {
    fn new(members: usize, faults: usize, most: u32, seed: u64) -> Self {
        let counts = (0..members).map(|_| OpeningCounts::default()).collect();
        let quorum = Quorum { members, threshold: faults + 1, faults };
        Self { quorum, counts, most, rng: ChaCha20Rng::seed_from_u64(seed) }
    }

    fn draw(&mut self, below: usize) -> usize {
        self.rng.next_u32() as usize % below
    }

    /// Counts an opening with the custodians that are `up`. The first `liars` answer at random. An honest custodian is
    /// unreachable after the node has checked its connection with a chance of one in `fails`.
    fn count(&mut self, opening: u8, up: &[usize], liars: usize, fails: usize) -> Option<CountedApprovals> {
        let id = |member: usize| NodeId::from_bytes([member as u8; 32]);
        let members: BTreeSet<NodeId> = (0..self.counts.len()).map(id).collect();
        let is_up = |member: &NodeId| up.contains(&usize::from(member.as_bytes()[0]));
        let groups = vec![(members, self.quorum.to_enrol())];
        let mut collector = OpeningCollector::new(groups, request(opening), vec![(APPROVAL, self.most)], is_up).ok()?;
        let mut elapsed = Duration::ZERO;
        loop {
            match collector.next(elapsed) {
                Next::Query(custodians) => {
                    let wanted = collector.request.approvals[0];
                    for custodian in custodians {
                        let member = usize::from(custodian.as_bytes()[0]);
                        let answer = match () {
                            () if member < liars => self.lie(),
                            () if self.draw(fails) == 0 => {
                                collector.unreachable(&[custodian].into());
                                continue;
                            }
                            () => self.counts[member].give(
                                &wanted,
                                collector.request.opening,
                                self.most,
                                keymesh_wire::time::WallTime(0),
                            ),
                        };
                        collector.receive(custodian, Verdict::Counted(vec![answer]));
                    }
                }
                Next::Wait(until) => elapsed = until,
                Next::Done(counted) => return counted.ok(),
            }
        }
    }

    fn lie(&mut self) -> CountedNumbers {
        let most = self.most;
        let all = || (0..=most).collect();
        match self.draw(3) {
            0 => CountedNumbers { own: all(), others: Vec::new() },
            1 => CountedNumbers { own: Vec::new(), others: all() },
            _ => CountedNumbers::default(),
        }
    }

    /// Draws so many custodians, or more.
    fn some(&mut self, least: usize) -> Vec<usize> {
        let mut all: Vec<usize> = (0..self.counts.len()).collect();
        let away = self.draw(all.len() - least + 1);
        for _ in 0..away {
            let place = self.draw(all.len());
            all.remove(place);
        }
        all
    }
}

fn request(opening: u8) -> CountRequest {
    CountRequest {
        request: RequestId::from_bytes([0; 16]),
        tenant: TenantId::from_bytes([0; 32]),
        agent: PrincipalId::from_bytes([0; 32]),
        key: KeyId::from_bytes([0; 32]),
        opening: BlobHash::from_bytes([opening; 32]),
        epochs: vec![0],
        approvals: Vec::new(),
    }
}

#[test]
fn no_more_openings_than_approved_are_counted() {
    for seed in 0..2_000 {
        let (members, faults) = [(3, 0), (3, 1), (4, 1), (5, 1), (7, 2)][seed as usize % 5];
        let most = 1 + seed as u32 / 5 % 3;
        let mut custodians = Custodians::new(members, faults, most, seed);
        let mut counted = BTreeSet::new();
        for _ in 0..20 {
            let (opening, up) = (custodians.draw(8) as u8, custodians.some(0));
            if custodians.count(opening, &up, faults, 4).is_some_and(|result| result.counted == [APPROVAL]) {
                counted.insert(opening);
            }
        }
        assert!(counted.len() <= most as usize, "{} of {most} with seed {seed}", counted.len());
    }
}

#[test]
fn every_quorum_of_custodians_permits_the_remaining_openings() {
    for seed in 0..500 {
        let (members, faults) = [(3, 0), (4, 1), (5, 1), (7, 2)][seed as usize % 4];
        let mut custodians = Custodians::new(members, faults, 4, seed);
        for opening in 0..6 {
            let up = custodians.some(custodians.quorum.to_enrol());
            let result = custodians.count(opening, &up, 0, usize::MAX).unwrap_or_default();
            assert_eq!(result.counted.len(), usize::from(opening < 4), "opening {opening} with seed {seed}");
            // A machine that got no answer repeats its request.
            let earlier = custodians.draw(usize::from(opening.min(3)) + 1) as u8;
            let again = custodians.count(earlier, &up, 0, usize::MAX).unwrap_or_default();
            assert_eq!(again.counted, [APPROVAL], "opening {earlier} again with seed {seed}");
        }
    }
}

#[test]
fn all_custodians_know_when_an_approval_is_used_up() {
    let mut custodians = Custodians::new(3, 0, 2, 0);
    for (opening, is_left) in [(0, true), (1, true), (2, false)] {
        let result = custodians.count(opening, &[0, 1, 2], 0, usize::MAX).expect("all answer");
        assert_eq!((result.counted.len(), result.used_up.len()), (usize::from(is_left), usize::from(!is_left)));
    }
}

#[test]
fn without_a_quorum_no_custodian_counts() {
    let mut custodians = Custodians::new(3, 0, 1, 0);
    assert_eq!(custodians.count(1, &[0], 0, usize::MAX), None);
    assert_eq!(custodians.counts[0].count(&APPROVAL), 0);
    let refusal = Refusal { code: RefusalCode::NotReady, reason: String::new(), cause: None };
    let groups = vec![([NodeId::from_bytes([0; 32])].into(), 1)];
    let collector = OpeningCollector::new(groups, request(0), vec![(APPROVAL, 1)], |_| true);
    let mut collector = collector.expect("reachable");
    assert!(matches!(collector.next(Duration::ZERO), Next::Query(_)));
    collector.receive(NodeId::from_bytes([0; 32]), Verdict::No(refusal));
    let Next::Done(Err(error)) = collector.next(Duration::ZERO) else { panic!("nobody else can count") };
    assert_eq!(error.code, Code::QuorumUnavailable);
}
