//! Scripts: sequences of steps, each with a number that determines its choices.

use std::fmt;
use std::str::FromStr;

use sha2::{Digest as _, Sha256};

use super::model::Model;
use super::steps::{self, Step, disaster, production, refusals, roots, second_tenant};

/// The source of a step's choices. A choice depends only on the number and the question, so it stays the same when
/// shrinking removes other steps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Dice(pub u64);

impl Dice {
    /// Returns a number below `limit`.
    pub(crate) fn below(self, limit: u64, question: &str) -> u64 {
        let hash = Sha256::digest(format!("{} {question}", self.0));
        hash.iter().take(8).fold(0, |number, byte| (number << 8) | u64::from(*byte)) % limit
    }

    /// Returns true in one of `cases` cases.
    pub(crate) fn one_in(self, cases: u64, question: &str) -> bool {
        self.below(cases, question) == 0
    }

    /// Returns the names in a random order.
    pub(crate) fn shuffle<S: AsRef<str>>(self, names: impl IntoIterator<Item = S>) -> Vec<String> {
        let mut names: Vec<String> = names.into_iter().map(|name| name.as_ref().to_owned()).collect();
        names.sort_by_cached_key(|name| self.below(u64::MAX, name));
        names
    }

    /// Returns one of the names.
    ///
    /// # Panics
    /// If there is none, which the step's weight has to exclude.
    pub(crate) fn pick<S: AsRef<str>>(self, names: impl IntoIterator<Item = S>) -> String {
        self.shuffle(names).into_iter().next().expect("a step with a weight has something to choose from")
    }

    /// Returns a name for something that the step creates.
    pub fn name(self, kind: &str) -> String {
        format!("{kind}-{}", self.0)
    }
}

/// A step with its choices.
#[derive(Debug, Clone, Copy)]
pub struct Action {
    pub step: &'static Step,
    pub dice: Dice,
}

impl Action {
    /// Chooses the action that follows `done` in the life of a seed, which has `steps` random ones.
    ///
    /// A life with an even seed begins with the production set-up, and ends with a disaster. Two of five get a second
    /// tenant, and one a second committee.
    pub fn next(seed: u64, steps: usize, model: &Model, done: &Script) -> Option<Self> {
        let name = match done.0.len() {
            0 if seed.is_multiple_of(2) => production::SET_UP,
            1 if seed % 10 == 2 || seed % 10 == 6 => second_tenant::STEP,
            1 if seed % 10 == 4 => roots::ADD_COMMITTEE,
            2 if seed % 10 == 2 => refusals::STEP,
            taken if taken < steps + usize::from(model.is_production) => return Some(Self::choose(seed, model, done)),
            _ if model.is_production => disaster::LAST_STEP,
            _ => return None,
        };
        Some(Self::numbered(steps::named(name)?, seed, done))
    }

    fn choose(seed: u64, model: &Model, done: &Script) -> Self {
        let (dice, position) = (Dice(seed), done.0.len());
        let enabled = steps::all().filter(|step| is_enabled(dice, step));
        let tickets: Vec<&Step> = enabled.flat_map(|step| (0..(step.weight)(model)).map(move |_| step)).collect();
        let drawn = dice.below(tickets.len() as u64, &format!("step {position}"));
        Self::numbered(tickets[usize::try_from(drawn).unwrap_or_default()], seed, done)
    }

    fn numbered(step: &'static Step, seed: u64, done: &Script) -> Self {
        let (dice, position) = (Dice(seed), done.0.len() as u64);
        // The position makes the number unique, and with it the names that follow from it.
        let number = (position + 1) * 100 + dice.below(100, &format!("choices {position}"));
        Self { step, dice: Dice(number) }
    }
}

/// Returns true if a seed may choose a step. Each seed has only half of the steps, so that rare ones meet.
fn is_enabled(seed: Dice, step: &Step) -> bool {
    match step.name {
        production::SET_UP | second_tenant::STEP | refusals::STEP | roots::ADD_COMMITTEE | disaster::LAST_STEP => false,
        // One is always possible, and a life could not continue without the others.
        "restart-node" | "recover-roots" | "replace-node" => true,
        name => seed.one_in(2, name),
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.step.name, self.dice.0)
    }
}

/// A sequence of steps, written as `back-up:12 lose-everything:7`.
#[derive(Debug, Clone, Default)]
pub struct Script(pub(super) Vec<Action>);

impl Script {
    pub(super) fn last_step(&self) -> Option<&'static str> {
        self.0.last().map(|action| action.step.name)
    }

    pub(super) fn begins_in_production(&self) -> bool {
        self.0.first().is_some_and(|first| first.step.name == production::SET_UP)
    }

    /// Returns a function that yields the actions in turn, except those that are impossible then.
    pub(super) fn player(&self) -> impl FnMut(&Model, &Script) -> Option<Action> + use<> {
        let mut actions = self.0.clone().into_iter();
        move |model, _| actions.find(|action| (action.step.weight)(model) > 0)
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(Action::to_string).collect::<Vec<_>>().join(" "))
    }
}

impl FromStr for Script {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut actions: Vec<Action> = Vec::new();
        for word in text.split_whitespace() {
            let parts = word.split_once(':').and_then(|(name, number)| Some((name, Dice(number.parse().ok()?))));
            let (name, dice) = parts.ok_or_else(|| format!("`{word}` has no number; write it as in `back-up:12`"))?;
            let step = steps::named(name).ok_or_else(|| {
                let names: Vec<&str> = steps::all().map(|step| step.name).collect();
                format!("there is no step `{name}`; use one of {}", names.join(", "))
            })?;
            if actions.iter().any(|action| action.dice == dice) {
                return Err(format!("two steps have the number {}; give each its own", dice.0));
            }
            actions.push(Action { step, dice });
        }
        Ok(Self(actions))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_step_is_read_as_it_is_printed() {
        let all = Script(steps::all().zip(1..).map(|(step, number)| Action { step, dice: Dice(number) }).collect());
        let read: Script = all.to_string().parse().expect("a script");
        assert_eq!(read.to_string(), all.to_string());
        // This fails if two steps have one name.
        assert!(read.0.iter().zip(&all.0).all(|(read, printed)| std::ptr::eq(read.step, printed.step)));
    }

    #[test]
    fn unknown_steps_and_missing_or_repeated_numbers_are_refused() {
        for text in ["dance:1", "back-up", "back-up:x", "back-up:1 create-key:1"] {
            assert!(text.parse::<Script>().is_err(), "{text}");
        }
    }

    #[test]
    fn even_seeds_begin_with_the_production_set_up_and_end_with_a_disaster() {
        let first = Action::next(8, 0, &Model::default(), &Script::default()).expect("a step");
        let last = Action::next(8, 0, &Model { is_production: true, ..Model::default() }, &Script(vec![first]));
        assert_eq!((first.step.name, last.map(|last| last.step.name)), (production::SET_UP, Some(disaster::LAST_STEP)));
        assert!(Action::next(3, 0, &Model::default(), &Script::default()).is_none());
    }

    #[test]
    fn a_choice_stays_when_another_candidate_is_removed() {
        for dice in (0..20).map(Dice) {
            let order = dice.shuffle(["a", "b", "c"]);
            assert_eq!(dice.pick([&order[2], &order[0]]), order[0]);
        }
    }
}
