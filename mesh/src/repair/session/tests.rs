use keymesh_custody::{Committee, Dkg, DkgMessage, MemberIndex, Output};
use keymesh_wire::ids::{MeshId, RootId, TenantId};
use keymesh_wire::secret::Secret32;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng;

use super::*;
use crate::repair::helper::{Helper, HelperResult};
use crate::repair::one_time::HelperKeys;
use crate::repair::target::delta_info;

const T: usize = 3;
const N: u8 = 5;

fn identity(place: usize) -> Identity {
    Identity::from_seed(Secret32::build(|out| out.fill(place as u8 + 1)))
}

fn node(place: usize) -> NodeId {
    identity(place).principal()
}

/// Returns an epoch and the shares of all members.
fn sharing(rng: &mut ChaCha20Rng) -> (RepairTarget, Vec<KeyShare<Ristretto>>) {
    let members: Vec<NodeId> = (0..usize::from(N)).map(node).collect();
    let committee = Committee::new(members.iter().map(|member| *member.as_bytes()).collect(), T as u8).expect("sound");
    let (mut runs, mut queue, mut done) = (Vec::new(), Vec::new(), BTreeMap::new());
    for place in 1..=N {
        let index = MemberIndex::new(place).expect("from 1");
        let (run, outputs) = Dkg::<Ristretto>::start(committee.clone(), index, b"test", rng).expect("a member");
        runs.push(run);
        queue.extend(outputs.into_iter().map(|output| (index, output)));
    }
    while let Some((from, output)) = queue.pop() {
        let mut deliver = |to: MemberIndex, message| {
            let outputs = runs[usize::from(to.get()) - 1].handle(from, message).expect("honest");
            queue.extend(outputs.into_iter().map(|output| (to, output)));
        };
        match output {
            Output::ToAll(broadcast) => (1..=N)
                .filter_map(MemberIndex::new)
                .filter(|to| *to != from)
                .for_each(|to| deliver(to, DkgMessage::Broadcast(broadcast.clone()))),
            Output::ToOne { to, sub_share } => deliver(to, DkgMessage::SubShare(sub_share)),
            Output::Done(outcome) => drop(done.insert(from, outcome)),
            Output::Aborted(abort) => panic!("{abort}"),
        }
    }
    let public = done.values().next().expect("done").public.clone();
    let sharing = EpochRef { root: RootId::from_bytes([3; 32]), committee: 0, epoch: 0 };
    let (mesh, tenant) = (MeshId::from_bytes([1; 32]), TenantId::from_bytes([2; 32]));
    let target = RepairTarget { mesh, tenant, sharing, members, public };
    (target, done.into_values().map(|outcome| outcome.share).collect())
}

/// A member without its share, and helpers that answer as each test requires.
struct Fixture {
    target: RepairTarget,
    shares: Vec<KeyShare<Ristretto>>,
    session: RepairSession,
    keys: BTreeMap<NodeId, HelperKeys>,
    /// Frames that were sent but not delivered, with their recipient.
    wire: Vec<(NodeId, RepairFrame)>,
    kept: Option<KeyShare<Ristretto>>,
    warned: Vec<NodeId>,
    now: BootTime,
    rng: ChaCha20Rng,
}

const MEMBER: usize = 4;

impl Fixture {
    fn new() -> Self {
        let mut rng = ChaCha20Rng::seed_from_u64(1);
        let (target, shares) = sharing(&mut rng);
        let (session, outcomes) = RepairSession::start(target.clone(), &identity(MEMBER), BootTime(0), &mut rng);
        let (wire, keys, warned) = (Vec::new(), BTreeMap::new(), Vec::new());
        let mut fixture = Self { target, shares, session, keys, wire, kept: None, warned, now: BootTime(1), rng };
        fixture.carry_out(outcomes);
        fixture
    }

    fn carry_out(&mut self, outcomes: Vec<Outcome>) {
        for outcome in outcomes {
            match outcome {
                Outcome::Send(to, frame) => self.wire.push((to, frame)),
                Outcome::Keep(share) => self.kept = Some(share),
                Outcome::Warn(about, _) => self.warned.push(about),
            }
        }
    }

    /// Returns a helper's answer.
    fn answer(&mut self, place: usize, frame: &RepairFrame) -> Option<RepairFrame> {
        let message = Verified::<RepairMessage>::from_bytes(&frame.envelopes[0]).expect("readable");
        let (member, attempt, identity) = (message.member, message.attempt, identity(place));
        let helper = Helper { target: &self.target, member, attempt, identity: &identity };
        let keys = self.keys.entry(node(place)).or_default();
        let given = keys_for(&message, &frame.keys);
        let mut offered = Vec::new();
        let envelopes = match &message.content {
            RepairContent::Ask => {
                offered.push(keys.offer(&message, given[&member], &identity, self.now, &mut self.rng));
                Some(helper.willing())
            }
            RepairContent::Choose(helpers) => {
                let key = |node: &NodeId| given.get(node).copied();
                helper.help(helpers, &self.shares[place], key, &mut self.rng)
            }
            RepairContent::Gather(helpers) => {
                let (secret, to) = keys.get(&message)?;
                helper.gather(helpers, &frame.envelopes[1..], secret, to, &mut self.rng).map(
                    |gathered| match gathered {
                        HelperResult::Sigma(answer) | HelperResult::Blame(_, answer) => answer,
                    },
                )
            }
            _ => None,
        };
        envelopes.map(|envelopes| RepairFrame { envelopes, keys: offered })
    }

    fn receive(&mut self, frame: &RepairFrame) {
        let read = |bytes: &ByteVec| Verified::from_bytes(bytes).expect("readable");
        let messages: Vec<_> = frame.envelopes.iter().map(read).collect();
        let outcomes = self.session.receive(&messages, &frame.keys, &identity(MEMBER), self.now, &mut self.rng);
        self.carry_out(outcomes);
    }

    /// Advances time until the member has work to do.
    fn wake(&mut self) {
        self.now = self.session.next_wake();
        let outcomes = self.session.tick(&identity(MEMBER), self.now, &mut self.rng);
        self.carry_out(outcomes);
    }

    /// Delivers frames until none are in flight. `bend` alters the helpers' answers.
    fn run(&mut self, mut bend: impl FnMut(usize, Vec<ByteVec>) -> Option<Vec<ByteVec>>) {
        while let Some((to, frame)) = self.wire.pop() {
            let place = self.target.members.iter().position(|member| *member == to).expect("a member");
            let Some(answer) = self.answer(place, &frame) else { continue };
            if let Some(envelopes) = bend(place, answer.envelopes) {
                self.receive(&RepairFrame { envelopes, keys: answer.keys });
            }
        }
    }
}

fn content(envelope: &ByteVec) -> RepairContent {
    Verified::<RepairMessage>::from_bytes(envelope).expect("readable").into_payload().content
}

#[test]
fn the_member_gets_the_share_that_it_lost() {
    let mut fixture = Fixture::new();
    fixture.run(|_, answer| Some(answer));
    let kept = fixture.kept.expect("a share");
    assert_eq!(*kept.expose(), *fixture.shares[MEMBER].expose());
    assert!(fixture.warned.is_empty());
}

#[test]
fn long_term_keys_do_not_open_a_recorded_repair() {
    let mut fixture = Fixture::new();
    let mut seen = Vec::new();
    fixture.run(|place, answer| {
        seen.push((place, answer.clone()));
        Some(answer)
    });
    let session = |answer: &[ByteVec]| match content(&answer[0]) {
        RepairContent::Commitment(bytes) => Some(*Commitment::<Ristretto>::from_bytes(&bytes).ok()?.session()),
        _ => None,
    };
    let session = seen.iter().find_map(|(_, answer)| session(answer)).expect("they helped");
    let opens = |from: usize, envelope: &ByteVec| {
        let (sealed, info) = match content(envelope) {
            RepairContent::Delta { to, sealed } => (sealed, delta_info(&session, &node(from), &to)),
            RepairContent::Sigma(sealed) => (sealed, sigma_info(&session, &node(from), &node(MEMBER))),
            _ => return false,
        };
        (0..usize::from(N)).any(|place| sealing::open_with(&identity(place).sealing(), &info, &[], &sealed).is_ok())
    };
    let opened = seen.iter().flat_map(|(from, answer)| answer.iter().filter(|envelope| opens(*from, envelope)));
    assert_eq!(opened.count(), 0);
}

#[test]
fn helpers_erase_their_keys_and_ignore_those_of_other_attempts() {
    let mut fixture = Fixture::new();
    let frame = fixture.wire[0].1.clone();
    let message = Verified::<RepairMessage>::from_bytes(&frame.envelopes[0]).expect("readable");
    let mut keys = HelperKeys::default();
    let member = keys_for(&message, &frame.keys)[&node(MEMBER)];
    let offer = keys.offer(&message, member, &identity(0), BootTime(1), &mut fixture.rng);
    assert_eq!(
        keys.offer(&message, member, &identity(0), BootTime(2), &mut fixture.rng),
        offer,
        "the same key for a retry"
    );
    assert!(keys.get(&message).is_some());
    keys.forget_old(keys.next_wake().expect("one is kept"));
    assert!(keys.get(&message).is_none());

    assert_eq!(keys_for(&message, std::slice::from_ref(&offer)).into_keys().collect::<Vec<_>>(), [node(0)]);
    let mut other = message.clone().into_payload();
    other.attempt = RequestId::from_bytes([9; 16]);
    assert!(keys_for(&other, &[offer]).is_empty(), "of another attempt");
}

#[test]
fn each_secret_in_transit_opens_with_the_key_of_exactly_one_node() {
    let mut fixture = Fixture::new();
    let mut seen = Vec::new();
    fixture.run(|place, answer| {
        seen.push((place, answer.clone()));
        Some(answer)
    });
    let ask = fixture.target.envelope(node(MEMBER), fixture.session.attempt, RepairContent::Ask, &identity(MEMBER));
    let secret_of = |reader| match reader {
        MEMBER => &fixture.session.secret,
        _ => fixture.keys[&node(reader)].get(&ask).expect("it offered help").0,
    };
    let (mut deltas, mut sigmas) = (0, 0);
    let session = seen.iter().find_map(|(_, answer)| match content(&answer[0]) {
        RepairContent::Commitment(bytes) => {
            Some(*Commitment::<Ristretto>::from_bytes(&bytes).expect("readable").session())
        }
        _ => None,
    });
    let session = session.expect("a helper answered");
    for (from, answer) in &seen {
        for envelope in answer {
            let (sealed, to, info) = match content(envelope) {
                RepairContent::Delta { to, sealed } => (sealed, to, delta_info(&session, &node(*from), &to)),
                RepairContent::Sigma(sealed) => {
                    (sealed, node(MEMBER), sigma_info(&session, &node(*from), &node(MEMBER)))
                }
                _ => continue,
            };
            for reader in 0..usize::from(N) {
                let opened = sealing::open_with(secret_of(reader), &info, &[], &sealed).is_ok();
                assert_eq!(opened, node(reader) == to);
            }
            match to == node(MEMBER) {
                true => sigmas += 1,
                false => deltas += 1,
            }
        }
    }
    assert_eq!((deltas, sigmas), (T * T, T));
}

#[test]
fn contributions_cannot_be_used_for_another_member_or_attempt() {
    let mut fixture = Fixture::new();
    let mut gather = None;
    // Stop when the member forwards the contributions of the helpers.
    while let Some((to, frame)) = fixture.wire.pop() {
        if matches!(content(&frame.envelopes[0]), RepairContent::Gather(_)) {
            gather = Some((to, frame.envelopes));
            break;
        }
        let place = fixture.target.members.iter().position(|member| *member == to).expect("a member");
        if let Some(answer) = fixture.answer(place, &frame) {
            fixture.receive(&answer);
        }
    }
    let (to, envelopes) = gather.expect("they helped");
    let RepairContent::Gather(helpers) = content(&envelopes[0]) else { panic!("a gather") };
    let place = fixture.target.members.iter().position(|member| *member == to).expect("a member");
    let identity = identity(place);
    let other = (0..usize::from(N)).map(node).find(|other| !helpers.contains(other) && *other != node(MEMBER));
    let other = other.expect("five are more than three and one");
    let attempt = fixture.session.attempt;
    let first = Verified::<RepairMessage>::from_bytes(&envelopes[0]).expect("readable");
    let next = RequestId::from_bytes([9; 16]);
    for (member, attempt, worth) in
        [(node(MEMBER), attempt, true), (other, attempt, false), (node(MEMBER), next, false)]
    {
        let helper = Helper { target: &fixture.target, member, attempt, identity: &identity };
        let (secret, key) = fixture.keys[&to].get(&first).expect("it offered help");
        let gathered = helper.gather(&helpers, &envelopes[1..], secret, key, &mut fixture.rng);
        assert_eq!(matches!(gathered, Some(HelperResult::Sigma(_))), worth);
        assert!(worth || gathered.is_none());
    }
}

#[test]
fn a_helper_with_a_false_part_is_reported_and_replaced() {
    let mut fixture = Fixture::new();
    let mut liar = None;
    fixture.run(|place, mut answer| {
        if let RepairContent::Sigma(mut sealed) = content(&answer[0])
            && *liar.get_or_insert(place) == place
        {
            sealed[40] ^= 1;
            let mut message = Verified::<RepairMessage>::from_bytes(&answer[0]).expect("readable").into_payload();
            message.content = RepairContent::Sigma(sealed);
            answer = vec![ByteVec::from(Verified::sign(message, &identity(place)).bytes().to_vec())];
        }
        Some(answer)
    });
    assert_eq!(fixture.warned, [node(liar.expect("one helper"))]);
    assert_eq!(*fixture.kept.expect("the others are enough").expose(), *fixture.shares[MEMBER].expose());
}

#[test]
fn silent_helpers_are_chosen_last_and_delays_grow_to_half_a_minute() {
    let mut fixture = Fixture::new();
    let mut pauses = Vec::new();
    for _ in 0..10 {
        fixture.run(|_, answer| matches!(content(&answer[0]), RepairContent::Willing).then_some(answer));
        pauses.push(fixture.session.next_wake().since(fixture.now).0);
        fixture.wake();
    }
    assert_eq!(pauses.last(), Some(&LONGEST.0));
    let most = fixture.session.failures.values().max().copied().unwrap_or(0);
    let least = (0..MEMBER).map(|place| fixture.session.failures.get(&node(place)).copied().unwrap_or(0)).min();
    assert!(most - least.unwrap_or(0) <= 1, "all take turns: {:?}", fixture.session.failures);
}

#[test]
fn fast_useless_helpers_do_not_keep_out_a_slow_one() {
    const SLOW: (usize, Millis) = (0, Millis(400));
    const USELESS: usize = 1;
    let mut fixture = Fixture::new();
    for _ in 0..10 {
        let (asked, mut late) = (fixture.now, None);
        let mut bend = |place: usize, answer: Vec<ByteVec>| match content(&answer[0]) {
            RepairContent::Willing if place == SLOW.0 => {
                late = Some(answer);
                None
            }
            RepairContent::Willing => Some(answer),
            _ => (place != USELESS).then_some(answer),
        };
        let attempt = fixture.session.attempt;
        fixture.run(&mut bend);
        while fixture.session.next_wake() <= asked.plus(SLOW.1) && fixture.session.attempt == attempt {
            fixture.wake();
            fixture.run(&mut bend);
        }
        fixture.now = fixture.now.max(asked.plus(SLOW.1));
        if let Some(late) = late {
            let ask = fixture.target.envelope(node(MEMBER), attempt, RepairContent::Ask, &identity(MEMBER));
            let key = fixture.keys[&node(SLOW.0)]
                .get(&ask)
                .map(|(secret, _)| RepairKey::sign(&ask, secret, &identity(SLOW.0)));
            fixture.receive(&RepairFrame { envelopes: late, keys: Vec::from_iter(key) });
        }
        fixture.run(|place, answer| (place != USELESS).then_some(answer));
        while fixture.kept.is_none() && fixture.session.attempt == attempt {
            fixture.wake();
        }
    }
    assert_eq!(*fixture.kept.expect("three other helpers are enough").expose(), *fixture.shares[MEMBER].expose());
}
