//! How many members of a committee are enough, and for what.
//!
//! A committee has n members. Any t of them open the root, and up to f may be dishonest. Most numbers follow from one
//! rule: two sets of members have an honest one in common if they have more than n + f members together.
//!
//! | enough to | members | guarantee | reason |
//! |---|---|---|---|
//! | [open](Quorum::to_open) the root | t | a key is released | t shares determine the root, and fewer reveal nothing |
//! | [vouch](Quorum::to_vouch) for a fact | f + 1 | an honest member confirms it | only f can invent it |
//! | [acknowledge](Quorum::to_acknowledge) a client's change, or report the time | f + 1, at least two if there are two | an honest member has the change, and passes it on | as for a fact; and no single node is trusted |
//! | [enrol](Quorum::to_enrol) a machine | ⌊(n + f) / 2⌋ + 1 | no instance is bound twice (I9) | two such sets have an honest member in common, which votes once |
//! | [agree](Quorum::to_agree) on a block or an epoch, or store a statement | q = max(⌊(n + f) / 2⌋ + 1, t) | there is only one result, and no t members can miss it | as for a machine; and each set that can deny has an honest member that agreed |
//! | [deny](Quorum::to_deny) access | n − t + 1 + f | the denial is effective (I6) | any t members include an honest one that knows it |
//! | [close](Quorum::to_close) an epoch by erasing its shares | n − t + 1 + f | its shares open nothing any more | fewer than t are left, even if f members kept theirs |
//! | [open safely](Quorum::to_open_safely) | t + f, at most n | a new sharing can be used | t of them are honest |
//! | [survey](Quorum::to_survey) the statements | n − q + 1 + f | no stored statement is missed | each q members have an honest one in common with them |
//! | [settle](Quorum::to_settle) what only f members report | n − q + 1 + 2f, at most n | the fact is certainly true or false | the others are enough for a survey |
//! | [resume](Quorum::to_resume) after a restart, besides the restarted member | min(f + 1, t − 1) | it knows its own statements | one of them is honest, or they could open the root with it anyway |
//! | [lose](Quorum::to_lose) the root with their disks | n − t + 1 | nothing opens any more | fewer than t shares are left |
//!
//! The simulator's model repeats these formulas, because it verifies them.

use crate::body::CommitteeSpec;

/// The numbers of a committee, from which all others follow.
///
/// The table above says what the result of each method guarantees. [`Quorum::check`] rejects impossible committees. Their
/// results mean nothing, but no method panics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quorum {
    /// n, the number of members.
    pub members: usize,
    /// t, the number of members that open the root; 0 for voters who hold no shares.
    pub threshold: usize,
    /// f, the number of members that may be dishonest.
    pub faults: usize,
}

/// The reason why a committee cannot hold a root.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ImpossibleCommittee {
    /// One member could open the root alone, or all together could not.
    #[error("the threshold is not between 2 and the number of members")]
    Threshold,
    /// The dishonest members could open the root.
    #[error("as many members may be dishonest as open the root")]
    Faults,
}

impl CommitteeSpec {
    /// Returns how many of its members are enough for each purpose.
    pub fn quorum(&self) -> Quorum {
        let (threshold, faults) = (usize::from(self.threshold), usize::from(self.faults));
        Quorum { members: self.members.len(), threshold, faults }
    }
}

impl Quorum {
    /// Returns the numbers of voters who hold no shares. Up to a third of them may be dishonest.
    pub fn of_voters(members: usize) -> Self {
        Self { members, threshold: 0, faults: members.saturating_sub(1) / 3 }
    }

    /// Returns the numbers if such a committee can hold a root.
    ///
    /// # Errors
    /// [`ImpossibleCommittee`].
    pub fn check(self) -> Result<Self, ImpossibleCommittee> {
        if self.threshold < 2 || self.threshold > self.members {
            return Err(ImpossibleCommittee::Threshold);
        }
        if self.faults >= self.threshold {
            return Err(ImpossibleCommittee::Faults);
        }
        Ok(self)
    }

    pub fn to_open(self) -> usize {
        self.threshold
    }

    pub fn to_vouch(self) -> usize {
        self.faults + 1
    }

    pub fn to_acknowledge(self) -> usize {
        self.to_vouch().max(self.members.min(2))
    }

    pub fn to_enrol(self) -> usize {
        (self.members + self.faults) / 2 + 1
    }

    pub fn to_agree(self) -> usize {
        self.to_enrol().max(self.threshold)
    }

    pub fn to_deny(self) -> usize {
        self.to_meet(self.threshold)
    }

    pub fn to_close(self) -> usize {
        self.to_deny()
    }

    pub fn to_open_safely(self) -> usize {
        (self.threshold + self.faults).min(self.members)
    }

    pub fn to_survey(self) -> usize {
        self.to_meet(self.to_agree())
    }

    pub fn to_settle(self) -> usize {
        (self.to_survey() + self.faults).min(self.members)
    }

    /// For voters without shares, those who could agree with the restarted one take the place of t.
    pub fn to_resume(self) -> usize {
        let with_it = if self.threshold == 0 { self.to_agree() } else { self.threshold };
        self.to_vouch().min(with_it - 1)
    }

    pub fn to_lose(self) -> usize {
        (self.members + 1).saturating_sub(self.threshold)
    }

    /// Returns the least number of members that have an honest one in common with any `others` members.
    fn to_meet(self, others: usize) -> usize {
        (self.members + self.faults + 1).saturating_sub(others)
    }
}

/// Returns the least number of admins that is more than half of all.
pub fn majority(admins: usize) -> usize {
    admins / 2 + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all committees of up to 13 members that can hold a root.
    fn committees() -> impl Iterator<Item = Quorum> {
        let all = (0..=13).flat_map(|members| (0..=14).map(move |threshold| (members, threshold)));
        let all =
            all.flat_map(|(members, threshold)| (0..=14).map(move |faults| Quorum { members, threshold, faults }));
        all.filter(|quorum| quorum.check().is_ok())
    }

    /// Returns the least number of members that guarantees something.
    fn least(of: Quorum, guarantees: impl Fn(usize) -> bool) -> usize {
        (0..=of.members).find(|count| guarantees(*count)).unwrap_or(of.members)
    }

    #[test]
    fn each_number_is_the_least_with_its_guarantee() {
        for quorum in committees() {
            let Quorum { members: n, threshold: t, faults: f } = quorum;
            let share_an_honest_one = |one: usize, other: usize| one + other > n + f;
            let q = quorum.to_agree();
            for (what, number, expected) in [
                ("open", quorum.to_open(), least(quorum, |count| count >= t)),
                ("vouch", quorum.to_vouch(), least(quorum, |count| count > f)),
                ("enrol", quorum.to_enrol(), least(quorum, |count| share_an_honest_one(count, count))),
                ("agree", q, least(quorum, |count| share_an_honest_one(count, count) && count >= t)),
                ("deny", quorum.to_deny(), least(quorum, |count| share_an_honest_one(count, t))),
                ("close", quorum.to_close(), least(quorum, |count| n - count + f < t)),
                ("open safely", quorum.to_open_safely(), least(quorum, |count| count >= t + f)),
                ("survey", quorum.to_survey(), least(quorum, |count| share_an_honest_one(count, q))),
                ("settle", quorum.to_settle(), least(quorum, |count| count >= f && share_an_honest_one(count - f, q))),
                ("resume", quorum.to_resume(), least(quorum, |count| count > f || count + 1 >= t)),
                ("lose", quorum.to_lose(), least(quorum, |count| n - count < t)),
            ] {
                assert_eq!(number, expected, "{what}: {quorum:?}");
            }
            assert!(share_an_honest_one(q, quorum.to_deny()), "{quorum:?}");
        }
    }

    #[test]
    fn the_numbers_of_common_committees() {
        for ([members, threshold, faults], expected) in [
            ([3, 2, 0], [2, 1, 2, 2, 2, 2, 2, 2, 1, 2]),
            ([3, 2, 1], [2, 2, 3, 3, 3, 3, 2, 3, 1, 2]),
            ([4, 3, 1], [3, 2, 3, 3, 3, 4, 3, 4, 2, 2]),
            ([5, 3, 1], [3, 2, 4, 4, 4, 4, 3, 4, 2, 3]),
            ([5, 5, 0], [5, 1, 3, 5, 1, 5, 1, 1, 1, 1]),
            ([7, 3, 2], [3, 3, 5, 5, 7, 5, 5, 7, 2, 5]),
            ([7, 4, 2], [4, 3, 5, 5, 6, 6, 5, 7, 3, 4]),
            ([13, 7, 4], [7, 5, 9, 9, 11, 11, 9, 13, 5, 7]),
        ] {
            let quorum = Quorum { members, threshold, faults };
            let numbers = [
                quorum.to_open(),
                quorum.to_vouch(),
                quorum.to_enrol(),
                quorum.to_agree(),
                quorum.to_deny(),
                quorum.to_open_safely(),
                quorum.to_survey(),
                quorum.to_settle(),
                quorum.to_resume(),
                quorum.to_lose(),
            ];
            assert_eq!(numbers, expected, "{quorum:?}");
        }
    }

    #[test]
    fn voters_without_shares_agree_by_more_than_two_thirds() {
        let agree = |members| Quorum::of_voters(members).to_agree();
        assert_eq!([1, 2, 3, 4, 5, 6, 7, 10, 13].map(agree), [1, 2, 2, 3, 4, 4, 5, 7, 9]);
        let resume = |members| Quorum::of_voters(members).to_resume();
        assert_eq!([1, 2, 3, 4, 7].map(resume), [0, 1, 1, 2, 3]);
    }

    #[test]
    fn committees_that_cannot_hold_a_root_are_rejected() {
        let check = |members, threshold, faults| Quorum { members, threshold, faults }.check().err();
        assert_eq!(check(3, 1, 0), Some(ImpossibleCommittee::Threshold));
        assert_eq!(check(3, 4, 0), Some(ImpossibleCommittee::Threshold));
        assert_eq!(check(3, 2, 2), Some(ImpossibleCommittee::Faults));
        assert_eq!(check(3, 2, 1), None);
    }
}
