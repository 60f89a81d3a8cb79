//! Progress from any state, once all members have received all messages and run their ballots in step.
//! [`super::live`] checks that their timers bring them there.

use keymesh_mesh::agreement::Proposal;

use super::moves::{Case, VALUES, Value, Votes, at, number};

/// The votes of dishonest members that all members have received when ballots run in step.
#[derive(Debug, Clone, Copy)]
pub enum Heard {
    /// Votes of each of them for everything.
    Everything,
    /// Only the votes that honest members relied on.
    WhatWasReliedOn,
}

/// Returns the number of ballots in step until there is a certificate, and its value, or None if the first honest
/// leader's ballot does not lead to one. Dishonest members waste their turns as leaders in one of several ways. Honest
/// members only commit to values in `committed`, and know that no other value can be committed.
pub fn settles(
    case: &Case,
    votes: &[Votes],
    heard: Heard,
    trick: usize,
    committed: &[Value],
) -> Option<(usize, Value)> {
    let mut said = case.agreement();
    for (member, votes) in votes.iter().enumerate() {
        for (ballot, value) in (0..case.ballots).flat_map(|ballot| VALUES.map(|value| (ballot, value))) {
            if votes.prepared(ballot) == value {
                said.prepare(number(member), at(ballot), value);
            }
            if votes.committed(ballot) == value {
                said.commit(number(member), at(ballot), value);
                case.liars().for_each(|liar| said.prepare(liar, at(ballot), value));
            }
        }
    }
    if let Heard::Everything = heard {
        for (ballot, value) in (0..case.ballots).flat_map(|ballot| VALUES.map(|value| (ballot, value))) {
            case.liars().for_each(|liar| said.prepare(liar, at(ballot), value));
            case.liars().for_each(|liar| said.commit(liar, at(ballot), value));
        }
    }
    for turn in 0..case.members {
        let ballot = at(case.ballots + turn);
        let leader = said.leader(ballot).expect("somebody leads");
        let is_honest = usize::from(leader) < case.honest();
        // The members that receive the leader's messages in this ballot.
        let mut hearing: Vec<u8> = (0..case.honest()).map(number).collect();
        let one = VALUES[trick >> 2 & 1];
        if is_honest {
            let own = committed[usize::from(leader) % committed.len()];
            let proposal = said.to_propose(Some(own), |value| committed.contains(&value)).expect("a value of its own");
            said.propose(leader, ballot, proposal);
        } else {
            hearing.retain(|member| trick >> (3 + member) & 1 != 0);
            let false_claim = Some(at((trick >> 8) % case.ballots));
            match trick & 3 {
                0 => {}
                1 => VALUES.iter().for_each(|value| {
                    said.propose(leader, ballot, Proposal { value: *value, prepared: None });
                }),
                2 => said.propose(leader, ballot, Proposal { value: one, prepared: None }),
                _ => said.propose(leader, ballot, Proposal { value: one, prepared: false_claim }),
            }
        }
        for (liar, value) in case.liars().flat_map(|liar| VALUES.map(|value| (liar, value))) {
            said.prepare(liar, ballot, value);
        }
        for member in &hearing {
            if let Some(value) = said.may_prepare(*member, ballot) {
                said.prepare(*member, ballot, value);
            }
        }
        for member in &hearing {
            if let Some(value) = said.may_commit(*member, ballot).filter(|value| committed.contains(value)) {
                said.commit(*member, ballot, value);
            }
        }
        let certified = said.certified();
        assert!(certified.len() <= 1, "two certificates: {said:?}");
        if is_honest {
            return certified.first().map(|value| (turn + 1, *value));
        }
    }
    None
}
