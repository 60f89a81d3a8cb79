//! Follows the advice that commands print, exactly as it is printed.

use super::commands::{waits, words};
use super::fault::{Check, Fault};
use super::life::Life;
use super::model::FOUNDERS;
use super::steps::second_tenant;

/// The commands that people run whenever they are advised, because nothing in the model depends on them. Other advice
/// has conditions or placeholders, and its own steps: erasing nodes, ending old versions, rotating volumes.
const UNCONDITIONAL: [&str; 10] = [
    "context set --refresh",
    "key rotate --due",
    "keyring renew",
    "keyring rotate",
    "root holders",
    "root refresh",
    "root repair",
    "root replace --status",
    "root status",
    "tenant upgrade",
];

/// The exit status for a wrong command line.
const WRONG_USAGE: i32 = 2;

/// Runs the commands that a text advises. They may refuse, but their command lines have to be right.
pub fn follow(life: &mut Life, text: &str) -> Result<(), Fault> {
    for line in advised(text).into_iter().filter(|line| !line.contains(second_tenant::OPTION)) {
        life.say("following the advice:");
        for person in life.dice.shuffle(FOUNDERS) {
            let answer = life.may(&person, line)?;
            Check::Advice.require(answer.status != Some(WRONG_USAGE), answer.failed().to_string())?;
            if !waits(&answer.printed().value) {
                break;
            }
        }
    }
    Ok(())
}

/// Returns the unconditional commands between backticks that have no placeholders, each once.
fn advised(text: &str) -> Vec<&str> {
    let is_placeholder = |word: &&str| word.contains(|letter: char| letter.is_ascii_uppercase());
    let mut lines = Vec::new();
    for line in text.split('`').skip(1).step_by(2).filter_map(|quoted| quoted.strip_prefix("keymesh ")) {
        // Each founder has another context.
        let line = line.split(" --context ").next().unwrap_or(line);
        let lacks_cards = line.split(" --").next() == Some("root holders");
        let is_complete = !words(line).iter().any(is_placeholder) && !lacks_cards;
        if is_complete && UNCONDITIONAL.iter().any(|start| line.starts_with(start)) && !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_and_unconditional_commands_are_followed() {
        let text = "`keymesh key rotate --due`, or `keymesh tenant upgrade TENANT`; if it was a mistake, \
                    `keymesh node admit n1/invite.json`, and again `keymesh key rotate --due --context ann.toml`, \
                    or `keymesh root holders --tenant acme`";
        assert_eq!(advised(text), ["key rotate --due"]);
    }
}
