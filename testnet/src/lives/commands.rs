//! How people run commands: they repeat what fails, follow the advice in errors, and ask others to agree.
//!
//! A command *must* succeed where the manual promises that. Elsewhere it *may* refuse, because a refusal can protect
//! data; the model then stays as it is.

use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::advice;
use super::fault::{Check, Fault};
use super::life::{Life, PAUSE, list, text};
use super::model::FOUNDERS;
use crate::error::TestnetError;
use crate::tool::{Answer, Json, Tool};

/// The number of times that a command which may refuse is run, because an earlier change may not be final yet.
const TRIES: usize = 3;

/// Whether a command has to succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expect {
    Success,
    SuccessOrRefusal,
}

impl Life {
    /// Returns the founder who acts in this step.
    pub(crate) fn founder(&self) -> String {
        self.dice.pick(FOUNDERS)
    }

    /// Runs a command as a person, and returns its JSON.
    pub(crate) fn must(&mut self, person: &str, line: &str) -> Result<Json, Fault> {
        Ok(self.run_as(person, line, Expect::Success)?.done()?)
    }

    /// Runs a command that may refuse.
    pub(crate) fn may(&mut self, person: &str, line: &str) -> Result<Answer, Fault> {
        self.run_as(person, line, Expect::SuccessOrRefusal)
    }

    /// Lets founders run a command in turn until nothing waits for endorsements, and returns the last JSON.
    pub(crate) fn must_agree(&mut self, line: &str) -> Result<Json, Fault> {
        Ok(self.agree(line, Expect::Success)?.done()?)
    }

    /// Does the same for a command that may refuse. Returns the JSON unless it did.
    pub(crate) fn may_agree(&mut self, line: &str) -> Result<Option<Json>, Fault> {
        Ok(self.agree(line, Expect::SuccessOrRefusal)?.done().ok())
    }

    /// Lets one founder run a command, and others endorse its proposals. For commands that they cannot run, too.
    pub(crate) fn must_endorse(&mut self, line: &str) -> Result<(), Fault> {
        let order = self.dice.shuffle(FOUNDERS);
        let proposed = self.must(&order[0], line)?;
        for statement in list(&proposed.value["statements"]) {
            let missing = statement["missing_endorsements"].as_u64().unwrap_or_default();
            for (person, _) in order[1..].iter().zip(0..missing) {
                self.must(person, &format!("endorse {}", text(&statement["statement"])))?;
            }
        }
        Ok(())
    }

    /// Runs a command of a machine's agent, and returns its text and warnings.
    pub(crate) fn on_machine(&mut self, machine: &str, line: &str) -> Result<String, Fault> {
        self.say(format!("{machine}$ keymesh-agent {line}"));
        self.soon(|| {
            let answer = self.agent(machine).run(words(line))?;
            if answer.succeeded() { Ok(output(&answer)) } else { Err(answer.failed().into()) }
        })
    }

    /// Starts a command that can be repeated and kills it, if an interruption is due.
    pub(crate) fn interrupt(&mut self, tool: &Tool, line: &str) -> Result<(), Fault> {
        let Some(after) = self.interruption.take() else { return Ok(()) };
        self.say(format!("the next command is killed after {} ms, and repeated", after.as_millis()));
        match tool.within(after).run(words(line)) {
            Ok(_) | Err(TestnetError::Endless { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn agree(&mut self, line: &str, expect: Expect) -> Result<Answer, Fault> {
        let order = self.dice.shuffle(FOUNDERS);
        self.interrupt(&self.keymesh(&order[0]), line)?;
        // Some commands make several proposals in sequence.
        for person in order.iter().cycle().take(3 * order.len()) {
            let answer = self.run_as(person, line, expect)?;
            if !answer.succeeded() || !waits(&answer.printed().value) {
                return Ok(answer);
            }
        }
        Err(Check::Manual.fault(format!("`keymesh {line}` waits for endorsements although everyone has agreed")))
    }

    fn run_as(&mut self, person: &str, line: &str, expect: Expect) -> Result<Answer, Fault> {
        self.say(format!("{person}$ keymesh {line}"));
        let (tool, started) = (self.keymesh(person).with(["--json"]), Instant::now());
        let mut tries = 0;
        loop {
            let answer = tool.run(words(line))?;
            tries += 1;
            match answer.status {
                Some(0) => return Ok(answer),
                Some(1..=6) => {}
                // A panic or a signal is never a refusal.
                _ => return Err(answer.failed().into()),
            }
            match expect {
                Expect::SuccessOrRefusal if tries == TRIES || started.elapsed() > Duration::from_secs(10) => {
                    self.say(format!("  refused: {}", reason(&answer)));
                    return Ok(answer);
                }
                Expect::Success if tries == 1 => advice::follow(self, &answer.stderr)?,
                Expect::Success if started.elapsed() > self.patience => return Ok(answer),
                Expect::Success | Expect::SuccessOrRefusal => {}
            }
            thread::sleep(PAUSE);
        }
    }
}

/// Splits a command line at spaces, except between double quotes.
pub fn words(line: &str) -> Vec<&str> {
    let parts = line.split('"').zip([false, true].into_iter().cycle());
    parts.flat_map(|(part, is_quoted)| if is_quoted { vec![part] } else { part.split_whitespace().collect() }).collect()
}

/// Returns everything that a command printed.
pub fn output(answer: &Answer) -> String {
    format!("{}\n{}", String::from_utf8_lossy(&answer.stdout), answer.stderr)
}

/// Returns true if a command's JSON has a statement that lacks endorsements.
pub fn waits(json: &Value) -> bool {
    match json {
        Value::Object(fields) => json["missing_endorsements"].as_u64() > Some(0) || fields.values().any(waits),
        Value::Array(elements) => elements.iter().any(waits),
        _ => false,
    }
}

/// Returns the start of a refusal, in one line.
fn reason(answer: &Answer) -> String {
    let said = answer.error()["message"].as_str().map_or_else(|| output(answer), str::to_owned);
    said.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(300).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_text_is_one_word() {
        assert_eq!(words(r#"reshare --to "2 of a b" --wait"#), ["reshare", "--to", "2 of a b", "--wait"]);
    }
}
