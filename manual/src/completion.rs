//! Completion of commands and options, and of names that only the program knows.
//!
//! If a program has the command `complete`, its script first runs `PROGRAM complete -- WORD…` with the words up to the
//! cursor. The program prints the names that fit, one in each line.

use clap::{Arg, Command, ValueHint};
use clap_complete::Shell;

use crate::position::Position;

/// Maximum number of names for a shell.
const MAX_NAMES: usize = 1000;

const BASH: &str = r#"    local names
    names=$("${COMP_WORDS[0]}" complete -- "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
    if [[ -n $names ]]; then
        mapfile -t COMPREPLY <<< "$names"
        return 0
    fi
"#;

const ZSH: &str = r#"    local names="$(${words[1]} complete -- "${(@)words[2,CURRENT]}" 2>/dev/null)"
    if [[ -n $names ]]; then
        compadd -- ${(f)names}
        return
    fi
"#;

const FISH: &str =
    "complete -c PROGRAM -a '(PROGRAM complete -- (commandline -opc)[2..] (commandline -ct) 2>/dev/null)'\n";

/// Returns the script with which a shell completes the commands, options and names of a program.
pub fn script(program: &Command, shell: Shell) -> String {
    let (mut script, name) = (Vec::new(), program.get_name());
    clap_complete::generate(shell, &mut program.clone(), name, &mut script);
    let script = String::from_utf8_lossy(&script).into_owned();
    // The first function is the one that the shell calls.
    let first = |lines: &str| script.replacen("() {\n", &format!("() {{\n{lines}"), 1);
    match shell {
        _ if program.find_subcommand("complete").is_none() => script,
        Shell::Bash => first(BASH),
        Shell::Zsh => first(ZSH),
        Shell::Fish => script + &FISH.replace("PROGRAM", name),
        _ => script,
    }
}

/// The value that a user is typing.
#[derive(Debug)]
pub struct Typing {
    /// The argument to which it belongs.
    pub argument: Arg,
    /// The words before it.
    before: Vec<String>,
    /// The part of it that the user has typed.
    start: String,
}

impl Typing {
    /// Finds the argument of the last word. Returns `None` for commands, options and files.
    pub fn of(mut program: Command, words: &[String]) -> Option<Self> {
        program.build();
        let (start, before) = words.split_last().filter(|(start, _)| !start.starts_with('-'))?;
        let argument = Position::after(&program, before).argument?;
        (argument.get_value_hint() != ValueHint::AnyPath).then(|| Self {
            argument: argument.clone(),
            before: before.to_vec(),
            start: start.clone(),
        })
    }

    /// Returns the value that the user gave an option such as `--tenant`.
    pub fn value_of(&self, option: &str) -> Option<&str> {
        let mut words = self.before.iter().flat_map(|word| word.splitn(2, '=')).filter(|word| !word.is_empty());
        words.find(|word| *word == option).and_then(|_| words.next())
    }

    /// Returns the names that fit, one in each line; of a path also the last part. Leaves out names that a shell would
    /// interpret, because others chose them.
    pub fn offer(&self, names: impl IntoIterator<Item = String>) -> String {
        let is_plain = |name: &String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-/".contains(&byte));
        let fitting = |name: String| {
            let forms = [name.as_str(), name.rsplit('/').next()?];
            forms.into_iter().find(|form| form.starts_with(&self.start)).map(str::to_owned)
        };
        let mut names: Vec<String> = names.into_iter().filter(is_plain).filter_map(fitting).collect();
        names.sort_unstable();
        names.dedup();
        names.truncate(MAX_NAMES);
        names.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use clap::value_parser;

    use super::*;

    fn typing(line: &str) -> Option<Typing> {
        let out = Arg::new("out").long("out").value_parser(value_parser!(PathBuf));
        let show = Command::new("show").args([Arg::new("key"), Arg::new("tenant").long("tenant"), out]);
        Typing::of(Command::new("demo").subcommand(show), &line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn only_plain_names_that_fit_are_offered() {
        let names = || ["web/disks/b", "pay/disks/web-1", "pay/disks/db", "web$(id)", "web\nx"].map(str::to_owned);
        assert_eq!(typing("show we").expect("a key").offer(names()), "web-1\nweb/disks/b");
        assert_eq!(typing("show pay/").expect("a key").offer(names()), "pay/disks/db\npay/disks/web-1");
    }

    #[test]
    fn commands_options_and_files_are_left_to_the_script() {
        for line in ["sh", "show --", "show --out ", "show web "] {
            assert!(typing(line).is_none(), "{line}");
        }
    }

    #[test]
    fn earlier_options_are_found_as_each_shell_splits_them() {
        for line in ["show --tenant acme w", "show --tenant=acme w", "show --tenant = acme w"] {
            assert_eq!(typing(line).expect("a key").value_of("--tenant"), Some("acme"), "{line}");
        }
    }
}
