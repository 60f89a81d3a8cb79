//! Answers to commands that do not exist.
//!
//! Users run what an error suggests. A similar spelling says nothing about the meaning (`health` and `halt`), so it
//! never leads to a command that takes something away.

use clap::Command;
use clap::error::{ContextKind, ContextValue};

use crate::position::Position;

/// Maximum number of suggestions.
const MAX_SUGGESTED: usize = 3;

/// Words for commands that display something; the first three are names of commands.
const DISPLAYING: [&str; 8] = ["list", "show", "status", "ls", "get", "info", "describe", "view"];

/// The commands that users of a program try, with their meanings.
#[derive(Debug)]
pub struct Guesses {
    /// Commands as they are typed, separated by commas, and the command that they mean.
    pub meanings: &'static [(&'static str, &'static str)],
    /// The last words of commands that take something away. Commands with `--yes` count, too.
    pub destructive: &'static [&'static str],
}

impl Guesses {
    /// Prints an error of the parser, or help, and ends the process.
    pub fn exit(&self, program: Command, error: &clap::Error) -> ! {
        let words: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
        match self.explain(program, error, &words) {
            Some(text) => clap::Error::raw(error.kind(), text).exit(),
            None => error.exit(),
        }
    }

    /// Returns the message for words that name no command, or `None` if the error is another one.
    pub fn explain(&self, mut program: Command, error: &clap::Error, words: &[String]) -> Option<String> {
        program.build();
        let at = Position::after(&program, words);
        let rest = &words[at.unknown.filter(|_| error.use_stderr())?..];
        let name = program.get_name();
        let group = [&[name], at.path.as_slice()].concat().join(" ");
        let meant: String =
            self.meant(&program, &at, rest, error).iter().map(|command| format!("\n  {name} {command}")).collect();
        let meant = if meant.is_empty() { meant } else { format!("\n\nYou may want:{meant}") };
        Some(format!("`{group}` has no command `{}`{meant}\n\n`{group} --help` lists all.\n", rest[0].escape_debug()))
    }

    /// Returns the commands that a user may mean with the `rest` of the words.
    fn meant(&self, program: &Command, at: &Position<'_>, rest: &[String], error: &clap::Error) -> Vec<String> {
        let typed = |words: &[String]| {
            at.path.iter().copied().chain(words.iter().map(String::as_str)).collect::<Vec<_>>().join(" ")
        };
        let known = |typed: String| self.meanings.iter().find(|(all, _)| all.split(", ").any(|one| one == typed));
        if let Some((_, meaning)) = [2, 1].iter().find_map(|length| known(typed(rest.get(..*length)?))) {
            return vec![(*meaning).to_owned()];
        }
        let word = rest[0].as_str();
        let similar = match error.get(ContextKind::SuggestedSubcommand) {
            _ if DISPLAYING.contains(&word) => DISPLAYING[..3].iter().map(|name| (*name).to_owned()).collect(),
            // The parser lists the most similar one last.
            Some(ContextValue::Strings(names)) => names.last().cloned().into_iter().collect(),
            _ => Vec::new(),
        };
        let similar = similar.iter().filter_map(|name| at.command.find_subcommand(name));
        let similar = similar.filter(|command| self.is_harmless(command));
        let similar: Vec<String> = similar.map(|command| typed(&[command.get_name().to_owned()])).collect();
        let elsewhere = self.called(program, word);
        // A word that many groups have says nothing about the group.
        if (1..=MAX_SUGGESTED).contains(&elsewhere.len()) && !DISPLAYING.contains(&word) { elsewhere } else { similar }
    }

    /// Returns the paths of the harmless commands with this name.
    fn called(&self, command: &Command, name: &str) -> Vec<String> {
        let mut found = Vec::new();
        for inner in command.get_subcommands().filter(|inner| inner.get_name() != "help" && self.is_harmless(inner)) {
            found.extend((inner.get_name() == name).then(|| name.to_owned()));
            found.extend(self.called(inner, name).iter().map(|path| format!("{} {path}", inner.get_name())));
        }
        found
    }

    /// Returns true if a command may be suggested.
    pub fn is_harmless(&self, command: &Command) -> bool {
        let asks = command.get_arguments().any(|argument| argument.get_long() == Some("yes"));
        !asks && !command.is_hide_set() && !self.destructive.contains(&command.get_name())
    }
}

#[cfg(test)]
mod tests {
    use clap::Arg;

    use super::*;

    fn suggested(line: &str) -> Option<Vec<String>> {
        let key = Command::new("key").subcommands(["list", "destroy", "rotate"].map(Command::new));
        let halt = Command::new("halt").arg(Arg::new("yes").long("yes"));
        let program = Command::new("demo").subcommands([key, halt, Command::new("status")]);
        let guesses = Guesses { meanings: &[("check, key check all", "status")], destructive: &["destroy"] };
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let error = program.clone().no_binary_name(true).try_get_matches_from(&words).expect_err("no command");
        let text = guesses.explain(program, &error, &words)?;
        Some(text.lines().filter_map(|line| line.strip_prefix("  demo ")).map(str::to_owned).collect())
    }

    #[test]
    fn guesses_lead_to_commands_by_meaning_spelling_and_place() {
        for (line, meant) in [
            ("check", "status"),
            ("key check all", "status"),
            ("stauts", "status"),
            ("key ls", "key list"),
            ("rotate web", "key rotate"),
        ] {
            assert_eq!(suggested(line), Some(vec![meant.to_owned()]), "{line}");
        }
    }

    #[test]
    fn destructive_commands_are_never_suggested() {
        for line in ["health", "hatl", "key destory", "destroy"] {
            assert_eq!(suggested(line), Some(Vec::new()), "{line}");
        }
    }

    #[test]
    fn other_errors_and_help_are_left_to_the_parser() {
        for line in ["status --wrong", "status more", "--help nonsense"] {
            assert_eq!(suggested(line), None, "{line}");
        }
    }
}
