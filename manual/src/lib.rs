//! Help, man pages, shell completions and versions of keymesh's programs.
//!
//! Pages and completions are generated from the definition that `--help` uses, so they always describe the program that
//! they come with.

mod completion;
pub mod guesses;
pub mod help;
mod page;
mod position;
pub mod version;

use std::fs;
use std::io;
use std::path::Path;

use clap::Command;
use clap_complete::Generator as _;
pub use clap_complete::Shell;
pub use completion::{Typing, script as completions};

/// The shells for which packages contain completions.
const PACKAGED: [Shell; 3] = [Shell::Bash, Shell::Zsh, Shell::Fish];

/// Writes a man page for each command of a program to `folder/man1`, and the completions to `folder`. Returns the number
/// of pages.
///
/// # Errors
/// If a directory or file cannot be written.
pub fn write(program: &Command, folder: &Path) -> io::Result<usize> {
    let pages = folder.join("man1");
    fs::create_dir_all(&pages)?;
    for shell in PACKAGED {
        fs::write(folder.join(shell.file_name(program.get_name())), completions(program, shell))?;
    }
    let mut program = program.clone().disable_help_subcommand(true);
    program.build();
    page::write_all(&program, &pages)
}

#[cfg(test)]
mod tests {
    use clap::Arg;

    use super::*;

    fn program() -> Command {
        let init = Command::new("init").about("Set up a node").arg(Arg::new("dir").long("dir"));
        let hidden = Command::new("man").hide(true);
        Command::new("demo").about("Keep keys").subcommand(Command::new("node").subcommand(init)).subcommand(hidden)
    }

    #[test]
    fn every_shell_completes_commands_and_options() {
        for shell in PACKAGED {
            let script = completions(&program(), shell);
            assert!(script.contains("demo") && script.contains("init") && script.contains("dir"), "{shell}:\n{script}");
        }
    }

    #[test]
    fn every_visible_command_has_a_page() {
        let folder = tempfile::tempdir().expect("a directory");
        assert_eq!(write(&program(), folder.path()).expect("written"), 3);
        for file in ["man1/demo.1", "man1/demo-node.1", "man1/demo-node-init.1", "demo.bash", "_demo", "demo.fish"] {
            assert!(folder.path().join(file).is_file(), "{file}");
        }
    }

    #[test]
    fn a_command_with_the_name_of_another_program_has_its_own_section() {
        let config = Command::new("config").about("Write a configuration");
        let program =
            Command::new("keymesh").subcommand(Command::new("agent").about("Set up agents").subcommand(config));
        let folder = tempfile::tempdir().expect("a directory");
        write(&program, folder.path()).expect("written");
        let pages = folder.path().join("man1");
        let page = fs::read_to_string(pages.join("keymesh-agent.1keymesh")).expect("a page");
        assert!(page.contains("keymesh\\-agent\\-config(1keymesh)"), "{page}");
        let page = fs::read_to_string(pages.join("keymesh.1")).expect("a page");
        assert!(page.contains("keymesh\\-agent(1keymesh)"), "{page}");
        assert!(pages.join("keymesh-agent-config.1keymesh").exists() && !pages.join("keymesh-agent.1").exists());
    }
}
