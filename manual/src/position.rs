//! Follows the words of a command line through the definition of a program, also if they are wrong or incomplete.

use clap::{Arg, Command};

/// The place that some words lead to.
#[derive(Debug)]
pub struct Position<'c> {
    /// The innermost command.
    pub command: &'c Command,
    /// The names of the commands below the program, without aliases.
    pub path: Vec<&'c str>,
    /// The argument to which another word would belong.
    pub argument: Option<&'c Arg>,
    /// The index of a word that has to be a command, but is none.
    pub unknown: Option<usize>,
}

impl<'c> Position<'c> {
    /// Follows the words after the name of a program, which has to be built.
    pub fn after(program: &'c Command, words: &[String]) -> Self {
        let mut at = Self { command: program, path: Vec::new(), argument: None, unknown: None };
        let takes_several = |argument: &&Arg| argument.get_num_args().is_some_and(|range| range.max_values() > 1);
        let mut positionals = 0;
        // bash splits `--key=web` into three words.
        for (index, word) in words.iter().enumerate().filter(|(_, word)| *word != "=") {
            if word.starts_with('-') {
                at.argument = word.strip_prefix("--").and_then(|name| option_with_value(at.command, name));
            } else if at.argument.is_some() {
                at.argument = at.argument.filter(takes_several);
            } else if at.command.get_positionals().next().is_some() || !at.command.has_subcommands() {
                positionals += 1;
            } else if word != "help" {
                let Some(inner) = at.command.find_subcommand(word) else {
                    return Self { unknown: Some(index), ..at };
                };
                at.command = inner;
                at.path.push(inner.get_name());
            }
        }
        let last = at.command.get_positionals().last().filter(takes_several);
        Self { argument: at.argument.or(at.command.get_positionals().nth(positionals)).or(last), ..at }
    }
}

/// Returns the option with this name if the next word is its value.
fn option_with_value<'c>(command: &'c Command, name: &str) -> Option<&'c Arg> {
    let is_called = |option: &&Arg| {
        option.get_long() == Some(name) || option.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
    };
    let option = command.get_arguments().find(is_called)?;
    (option.get_action().takes_values() && !option.is_require_equals_set()).then_some(option)
}

#[cfg(test)]
mod tests {
    use clap::ArgAction;

    use super::*;

    #[test]
    fn words_lead_to_commands_and_arguments() {
        let show = Command::new("show").arg(Arg::new("key")).arg(Arg::new("nodes").long("nodes").num_args(1..));
        let mut program = Command::new("demo")
            .arg(Arg::new("tenant").long("tenant").global(true))
            .arg(Arg::new("json").long("json").action(ArgAction::SetTrue).global(true))
            .subcommand(Command::new("key").alias("keys").subcommand(show));
        program.build();
        for (line, path, argument, unknown) in [
            ("--tenant key keys --json show", "key show", Some("key"), None),
            ("key show web", "key show", None, None),
            ("key show --tenant =", "key show", Some("tenant"), None),
            ("key show --tenant=acme", "key show", Some("key"), None),
            ("key show --nodes n1", "key show", Some("nodes"), None),
            ("help key delete web", "key", None, Some(2)),
        ] {
            let at = Position::after(&program, &line.split(' ').map(str::to_owned).collect::<Vec<_>>());
            let found = (at.path.join(" "), at.argument.map(|argument| argument.get_id().as_str()), at.unknown);
            assert_eq!(found, (path.to_owned(), argument, unknown), "{line}");
        }
    }
}
