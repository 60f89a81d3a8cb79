//! `keymesh-agent completions` and `keymesh-agent man`: scripts and pages from the definition of the commands.

use std::path::Path;

use clap::Command;
use keymesh_agent::config::{self, Config};
use keymesh_manual::{Shell, Typing};
use serde_json::json;

use super::failure::Failure;
use super::report::{CommandResult, Report, path, path_json};

/// Returns the script with which a shell completes commands.
pub fn completions(program: &Command, shell: Shell) -> CommandResult {
    let script = keymesh_manual::completions(program, shell);
    let json = json!({"script": script});
    Ok(Report { needed: true, ..Report::new(script, json, Vec::new()) })
}

/// Returns the configured keys that fit the last of these words.
pub fn complete(program: Command, words: &[String]) -> CommandResult {
    let mut names = String::new();
    if let Some(typing) = Typing::of(program, words).filter(|typing| typing.argument.get_id() == "key") {
        let config = Config::read_if_there(Path::new(typing.value_of("--config").unwrap_or(config::PATH)))?;
        names = typing.offer(config.keys.into_keys());
    }
    Ok(Report::new(names, json!({}), Vec::new()))
}

/// Writes the man pages and completions that packages contain.
pub fn write(program: &Command, folder: &Path) -> CommandResult {
    let pages = keymesh_manual::write(program, folder)
        .map_err(|error| Failure::other(format!("cannot write to {}: {error}", path(folder))))?;
    let text = format!("wrote {pages} man pages to {}", path(folder));
    Ok(Report::new(text, json!({"folder": path_json(folder), "pages": pages}), Vec::new()))
}
