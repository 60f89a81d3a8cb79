//! The output of a command: text for users, or one JSON value with stable keys for scripts.

pub mod advice;
mod terminal;

use std::io::{self, IsTerminal as _, Write as _};

use keymesh_admin::report::outcome::ChangeOutcome;
use keymesh_admin::text::Render;
use keymesh_admin::text::format::{harmless, to_json};
use keymesh_admin::text::table::TERMINAL_WIDTH;
use keymesh_admin::text::view::{Detail, View};
use keymesh_admin::warning::Warning;
use keymesh_wire::printable::is_hidden;
use serde_json::{Value, json};

/// A command's result in both forms.
#[derive(Debug, Clone, PartialEq)]
pub struct Output {
    /// The text, without the last newline.
    pub text: String,
    pub json: Value,
    /// True if the result is a problem, so that the exit status is 1 although the command ran.
    pub bad: bool,
    /// True if too few nodes have a change, or a tenant is not yet what its file says. That has its own exit status.
    pub is_pending: bool,
}

impl Output {
    pub fn new(text: impl Into<String>, json: Value) -> Self {
        Self { text: text.into(), json, bad: false, is_pending: false }
    }

    /// Renders a report for the reader of standard output.
    pub fn of(report: &impl Render, detail: Detail) -> Self {
        Self {
            bad: report.is_bad(),
            is_pending: report.is_pending(),
            ..Self::new(report.text(&view(detail)), to_json(report))
        }
    }

    /// Renders a report in its short form.
    pub(crate) fn summary(report: &impl Render) -> Self {
        Self::of(report, Detail::Summary)
    }

    /// Renders a report whose long form the flag `--all` selects. A pipe always gets this form, and a last line
    /// explains that if a person ran the command.
    pub(crate) fn summary_unless(report: &impl Render, all: bool) -> Self {
        let mut output = Self::of(report, Detail::all_if(all));
        if !all && !io::stdout().is_terminal() && io::stderr().is_terminal() {
            output.text.push_str("\n\nFiles and pipes get this long form, as with --all. A terminal gets a summary.");
        }
        output
    }

    /// Returns the result of a command that has already printed it.
    pub fn printed() -> Self {
        Self::new("", Value::Null)
    }

    /// Marks the result as a problem if `bad`.
    pub(crate) fn bad_if(mut self, bad: bool) -> Self {
        self.bad |= bad;
        self
    }

    /// Adds a command's warnings to its JSON. A list has no place for them, so they go to standard error. A reader of the text has
    /// seen them already.
    pub(crate) fn with_warnings(mut self, warnings: &[Warning], as_json: bool) -> Self {
        if self.json.is_object() {
            self.json = with_warnings(self.json, warnings);
        } else if as_json && !warnings.is_empty() {
            let _ = writeln!(io::stderr().lock(), "{}", json_line(&with_warnings(json!({}), warnings)));
        }
        self
    }

    /// Writes the result to standard output. A closed pipe, for example from `head`, is not an error.
    ///
    /// # Errors
    /// If writing fails, for example to a file on a full disk.
    pub(crate) fn print(&self, as_json: bool) -> io::Result<()> {
        if *self == (Self { bad: self.bad, ..Self::printed() }) {
            return Ok(());
        }
        let text = || advice::selected().text(&self.text, &self.json);
        let mut out = io::stdout().lock();
        let text = match as_json {
            true => escaped(&advice::selected().json(&self.json, |json| format!("{json:#}"))),
            // A file receives the text unchanged.
            false if out.is_terminal() => with_colour(&harmless(&text()), terminal::has_colour()),
            false => text(),
        };
        match writeln!(out, "{}", text.trim_end()).and_then(|()| out.flush()) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

impl From<ChangeOutcome> for Output {
    fn from(outcome: ChangeOutcome) -> Self {
        Self::of(&outcome, Detail::Summary)
    }
}

/// Lets tables fit the terminal, if standard output goes to one.
pub(crate) fn fit_tables() {
    if let Some(width) = terminal::width() {
        TERMINAL_WIDTH.get_or_init(|| width);
    }
}

/// Returns the view of the reader of standard output.
pub fn view(detail: Detail) -> View {
    View { width: terminal::width(), detail }
}

/// Colours warnings, if the terminal may show colours.
fn with_colour(text: &str, has_colour: bool) -> String {
    let line = |line: &str| match has_colour && line.trim_start().starts_with("WARNING") {
        true => format!("\u{1b}[33m{line}\u{1b}[0m"),
        false => line.to_owned(),
    };
    text.split('\n').map(line).collect::<Vec<_>>().join("\n")
}

/// Writes an error to standard error, as text or JSON.
pub(crate) fn print_error(text: &str, json: &Value, warnings: &[Warning], as_json: bool) {
    let json = with_warnings(json!({"error": json}), warnings);
    let text = advice::selected().message(text);
    let error = if as_json { json_line(&json) } else { harmless(&format!("keymesh: {text}")) };
    let _ = writeln!(io::stderr().lock(), "{error}");
}

/// Formats JSON for standard error.
fn json_line(json: &Value) -> String {
    escaped(&advice::selected().json(json, Value::to_string))
}

/// Adds warnings to an object, unless there are none. Several reports have their own texts under the key `warnings`.
fn with_warnings(mut object: Value, warnings: &[Warning]) -> Value {
    if !warnings.is_empty() {
        object["command_warnings"] = to_json(&warnings);
    }
    object
}

/// Escapes characters in JSON that control a terminal or hide or reorder text. The value does not change.
fn escaped(json: &str) -> String {
    let mut safe = String::with_capacity(json.len());
    for c in json.chars() {
        // Newlines occur only between values, because those in strings are escaped already.
        if c == '\n' || !is_hidden(c) {
            safe.push(c);
        } else {
            let units = c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect::<String>();
            safe.push_str(&units);
        }
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_warnings_have_a_colour() {
        let text = "n1  admitted\n  WARNING: n2 does not answer\nREFUSED";
        assert_eq!(with_colour(text, false), text);
        let coloured = "n1  admitted\n\u{1b}[33m  WARNING: n2 does not answer\u{1b}[0m\nREFUSED";
        assert_eq!(with_colour(text, true), coloured);
    }

    #[test]
    fn json_keeps_its_value_and_cannot_control_the_terminal() {
        let value = json!({"a": "\u{1b}\u{9b}\u{202e}\u{e0041}\n é"});
        let safe = escaped(&format!("{value:#}"));
        assert!(!safe.chars().any(|c| is_hidden(c) && c != '\n'), "{safe}");
        assert_eq!(serde_json::from_str::<Value>(&safe).expect("JSON"), value);
    }
}
