//! The commands for everyday jobs. Each one finds out what the user means and then uses the operations of other commands, so it
//! needs the same rights and leaves the same records. `machine add`, `node add` and `backup` are with their nouns.

pub mod approve;
pub(crate) mod init;
pub mod invite;
pub(crate) mod lift;
pub mod revoke;
pub mod who;
pub mod why;

use keymesh_admin::error::AdminError;
use serde_json::{Map, Value};

use crate::output::Output;

/// The results of several operations as one.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    lines: Vec<String>,
    json: Map<String, Value>,
    is_bad: bool,
}

impl Steps {
    /// Adds the text of a result, and its JSON under this name.
    pub(crate) fn add(&mut self, name: &str, output: Output) {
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

    /// Adds a line to the text, and to the list `notes` in the JSON.
    pub(crate) fn note(&mut self, line: impl Into<String>) {
        let line = line.into();
        if let Value::Array(notes) = self.json.entry("notes").or_insert_with(|| Value::Array(Vec::new())) {
            notes.push(line.as_str().into());
        }
        self.say(line);
    }

    /// Adds the finished steps to the error of a later one, because they remain.
    pub(crate) fn before(&self, error: AdminError) -> AdminError {
        if self.lines.is_empty() { error } else { error.hint(format!("done so far:\n{}", self.lines.join("\n"))) }
    }

    pub fn output(self) -> Output {
        Output::new(self.lines.join("\n"), self.json.into()).bad_if(self.is_bad)
    }
}
