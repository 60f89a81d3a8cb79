//! The commands for everyday jobs. Each one finds out what the user means and then calls other commands, so it needs the same
//! rights and leaves the same records. `machine add`, `node add` and `backup` are with their nouns.

pub mod approve;
pub mod init;
pub mod invite;
pub mod lift;
pub mod revoke;
pub mod who;
pub mod why;

use std::ffi::OsStr;

use clap::Parser as _;
use keymesh_admin::error::AdminError;
use keymesh_admin::session::env::Env;
use serde_json::{Map, Value};

use crate::Cli;
use crate::output::Output;

/// Runs another command, written as a user would type it. Put `--` before words that others chose.
pub fn call(env: &mut Env, words: &[&dyn AsRef<OsStr>]) -> Result<Output, AdminError> {
    let words = std::iter::once("keymesh".as_ref()).chain(words.iter().map(|word| word.as_ref()));
    let parsed = Cli::try_parse_from(words).map_err(|error| {
        AdminError::usage(error.to_string().lines().next().unwrap_or_default().trim_start_matches("error: "))
    })?;
    super::run_in(env, parsed.command)
}

/// The results of several commands as one.
#[derive(Debug, Default)]
pub struct Steps {
    lines: Vec<String>,
    json: Map<String, Value>,
    is_bad: bool,
}

impl Steps {
    /// Adds the text of a result, and its JSON under this name.
    pub fn add(&mut self, name: &str, output: Output) {
        self.say(output.text.trim_end());
        self.is_bad |= output.bad;
        self.record(name, output.json);
    }

    /// Adds a value to the JSON alone.
    pub fn record(&mut self, name: &str, value: impl Into<Value>) {
        self.json.insert(name.to_owned(), value.into());
    }

    /// Adds a line to the text alone.
    pub fn say(&mut self, line: impl Into<String>) {
        self.lines.push(line.into());
    }

    /// Adds the finished steps to the error of a later one, because they remain.
    pub fn before(&self, error: AdminError) -> AdminError {
        if self.lines.is_empty() { error } else { error.hint(format!("done so far:\n{}", self.lines.join("\n"))) }
    }

    pub fn output(self) -> Output {
        Output::new(self.lines.join("\n"), self.json.into()).bad_if(self.is_bad)
    }
}
