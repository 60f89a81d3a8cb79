//! The first page of `--help`, with the commands in groups.

use std::fmt::Write as _;

use clap::Command;

/// A title, and the commands below it. A command in a group is written with its path, as in `machine add`.
pub type Group = (&'static str, &'static [&'static str]);

const TEMPLATE: &str = "{about}\n\n{usage-heading} {usage}\n\n{before-help}Options:\n{options}{after-help}";

/// Lists the commands of a program in these groups, and all others at the end.
///
/// # Panics
/// If a group names a command that does not exist.
pub fn by_use(program: Command, groups: &[Group]) -> Command {
    let visible = program.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name);
    let others: Vec<&str> = visible.filter(|name| groups.iter().all(|(_, listed)| !listed.contains(name))).collect();
    let groups: Vec<(&str, &[&str])> = groups.iter().copied().chain([("Other commands", &others[..])]).collect();
    let list = list(&program, &groups);
    program.before_help(list).help_template(TEMPLATE)
}

/// Replaces a program's help by a page for one screen, with only these groups.
///
/// # Panics
/// As [`by_use`].
pub fn shortened(program: Command, groups: &[Group]) -> Command {
    let (list, name) = (list(&program, groups), program.get_name());
    let about = program.get_about().map(ToString::to_string).unwrap_or_default();
    let text = format!("{about}\n\n{list}\n\nAll commands and options: {name} --help\n");
    program.override_help(text)
}

fn list(program: &Command, groups: &[(&str, &[&str])]) -> String {
    let width = groups.iter().flat_map(|(_, paths)| *paths).map(|path| path.len()).max().unwrap_or_default();
    let mut text = String::new();
    for (title, paths) in groups.iter().filter(|(_, paths)| !paths.is_empty()) {
        let _ = writeln!(text, "\n{title}:");
        for path in *paths {
            let about = find(program, path).expect("groups name commands").get_about();
            let _ = writeln!(text, "  {path:width$}  {}", about.map(ToString::to_string).unwrap_or_default());
        }
    }
    text.trim().to_owned()
}

/// Returns the command with a path such as `machine add`.
pub fn find<'c>(program: &'c Command, path: &str) -> Option<&'c Command> {
    path.split(' ').try_fold(program, |command, name| command.find_subcommand(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_come_first_and_no_visible_command_is_missing() {
        let node = Command::new("node").subcommand(Command::new("add").about("Add a node"));
        let program = Command::new("demo").subcommands([node, Command::new("status"), Command::new("man").hide(true)]);
        let help = by_use(program, &[("Every day", &["status", "node add"])]).render_help().to_string();
        let lines: Vec<&str> = help.lines().map(str::trim).skip_while(|line| *line != "Every day:").collect();
        assert_eq!(lines[1..8], ["status", "node add  Add a node", "", "Other commands:", "node", "", "Options:"]);
    }
}
