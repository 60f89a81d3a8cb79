//! Voters of one block, with real timers, delayed messages, and proposals that become too old.

use std::collections::{BTreeMap, VecDeque};

use keymesh_mesh::agreement::{Agreement, Ballot, Proposal};
use keymesh_mesh::custody::ballots::BallotTimer;
use keymesh_wire::quorum::Quorum;
use keymesh_wire::time::{BootTime, Millis};

/// The time from which on all honest voters reach each other.
const START: BootTime = BootTime(1_000_000);
/// The duration of the longest ballot, in milliseconds.
const LONGEST_BALLOT: u64 = 24_000;
/// A ballot that no honest voter reaches.
const FAR: Ballot = 1_000_000;

/// A block, named by its ballot and its time.
type Block = (Ballot, BootTime);

/// The way in which a voter moves from ballot to ballot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// The product's rule.
    Announces,
    /// The rule of 0.4.0, which sends and reads no announcements.
    WaitsAfterVote,
    /// A voter waits only if it is a whole round ahead.
    WaitsAfterRound,
}

/// The state of a voter at [`START`].
#[derive(Debug, Clone, Copy)]
pub enum Start {
    /// It has been in its ballot for `elapsed` percent of that ballot's time.
    Honest {
        rule: Rule,
        ballot: Ballot,
        elapsed: u64,
    },
    Down,
    /// It announces a far ballot to the voters whose bits are set, and never helps.
    AnnouncesTo(u32),
    /// It votes in a far ballot, and never helps.
    VotesAhead,
}

/// A committee, the state of each member, and the network.
#[derive(Debug, Clone)]
pub struct Setting {
    pub layout: Quorum,
    pub voters: Vec<Start>,
    pub latency: Millis,
    /// The age from which on voters refuse a proposal.
    pub tolerance: Millis,
}

#[derive(Debug, Clone, Copy)]
enum Message {
    Propose(Ballot, Proposal<Block>),
    Prepare(Ballot, Block),
    Commit(Ballot, Block),
    Announce(Ballot),
}

struct Voter {
    me: usize,
    rule: Rule,
    timer: BallotTimer,
    view: Agreement<usize, Block>,
    announced: BTreeMap<usize, Ballot>,
}

impl Voter {
    fn receive(&mut self, from: usize, message: Message) {
        match message {
            Message::Propose(ballot, proposal) => self.view.propose(from, ballot, proposal),
            Message::Prepare(ballot, block) => self.view.prepare(from, ballot, block),
            Message::Commit(ballot, block) => self.view.commit(from, ballot, block),
            Message::Announce(ballot) => _ = self.announced.insert(from, ballot),
        }
    }

    /// Updates the timer, and returns the announcement that follows.
    fn keep_pace(&mut self, now: BootTime) -> Option<Message> {
        let (before, has_ended) = (self.timer, now >= self.timer.ends());
        let waits = match self.rule {
            Rule::Announces => {
                self.timer = before.paced(&self.view, self.me, &self.announced, now);
                return self.timer.to_announce(&before).map(Message::Announce);
            }
            Rule::WaitsAfterVote => has_ended && self.view.has_to_wait(self.me, before.ballot()),
            Rule::WaitsAfterRound => has_ended && self.view.is_ahead(before.ballot()),
        };
        if waits {
            self.timer.restart(now);
        }
        self.timer.follow(&self.view, self.me, now);
        None
    }

    /// Returns the voter's next proposal or vote.
    fn next_message(&self, now: BootTime, tolerance: Millis) -> Option<Message> {
        let (view, me, current) = (&self.view, self.me, self.timer.ballot());
        if view.leader(current) == Some(me) && !view.has_proposed(current) {
            return Some(Message::Propose(current, view.to_propose(Some((current, now)), |_| true)?));
        }
        let accepts =
            |block: &Block| now.since(block.1) <= tolerance || view.highest_prepared(|other| other == *block).is_some();
        view.open_ballots(me, current).find_map(|ballot| {
            let prepare = view.may_prepare(me, ballot).filter(accepts).map(|block| Message::Prepare(ballot, block));
            prepare.or_else(|| view.may_commit(me, ballot).map(|block| Message::Commit(ballot, block)))
        })
    }
}

impl Setting {
    /// Returns true if the honest voters certify a block within this many rounds of leaders.
    pub fn makes_block(&self, rounds: u64) -> bool {
        let mut voters: Vec<Voter> = (0..self.voters.len()).filter_map(|me| self.voter(me)).collect();
        let (mut now, mut in_flight) = (START, VecDeque::<(BootTime, usize, Message)>::new());
        while now.since(START).0 <= rounds * self.voters.len() as u64 * LONGEST_BALLOT {
            let arrived: Vec<_> = in_flight.drain(..in_flight.partition_point(|(at, ..)| *at <= now)).collect();
            for voter in
                voters.iter_mut().filter(|voter| now == START || now >= voter.timer.ends() || !arrived.is_empty())
            {
                arrived.iter().for_each(|(_, from, message)| voter.receive(*from, *message));
                while let Some(message) = voter.keep_pace(now).or_else(|| voter.next_message(now, self.tolerance)) {
                    voter.receive(voter.me, message);
                    in_flight.push_back((now.plus(self.latency), voter.me, message));
                }
                if !voter.view.certified().is_empty() {
                    return true;
                }
            }
            let next = voters.iter().map(|voter| voter.timer.ends()).chain(in_flight.front().map(|(at, ..)| *at));
            now = next.min().expect("a quorum is honest");
        }
        false
    }

    /// Returns an honest voter with all that it has received until [`START`].
    fn voter(&self, me: usize) -> Option<Voter> {
        let Start::Honest { rule, ballot, elapsed } = self.voters[me] else { return None };
        let Quorum { members, threshold, faults } = self.layout;
        let mut view = Agreement::new((0..members).collect(), faults).with_min_votes(threshold);
        let mut timer = BallotTimer::of_block(START);
        while timer.ballot() < ballot {
            timer.follow(&view, me, timer.ends());
        }
        timer.restart(START);
        timer.restart(BootTime(START.0 - timer.ends().since(START).0 * elapsed / 100));
        let mut announced = BTreeMap::new();
        for (other, start) in self.voters.iter().enumerate() {
            match *start {
                // It proposed and voted when it last led, too long ago for the others.
                Start::Honest { ballot, .. } => {
                    if let Some(led) = (0..=ballot).rfind(|led| view.leader(*led) == Some(other)) {
                        view.propose(other, led, Proposal { value: (led, BootTime(0)), prepared: None });
                        view.prepare(other, led, (led, BootTime(0)));
                    }
                }
                Start::AnnouncesTo(voters) if voters >> me & 1 == 1 => _ = announced.insert(other, FAR),
                Start::VotesAhead => view.prepare(other, FAR, (FAR, BootTime(0))),
                Start::AnnouncesTo(_) | Start::Down => {}
            }
        }
        Some(Voter { me, rule, timer, view, announced })
    }
}
