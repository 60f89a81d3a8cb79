//! Formats lists, sizes and text that others chose.

use std::path::Path;

pub use keymesh_advisor::words::exact;
use keymesh_wire::printable::is_hidden;
pub use keymesh_wire::printable::{count, list_words, printable};
use serde::Serialize;
use serde_json::Value;

/// Converts a report to JSON.
pub fn to_json(report: &impl Serialize) -> Value {
    // Only keys that are not strings could fail.
    serde_json::to_value(report).unwrap_or(Value::Null)
}

/// Converts a path to text for a report. Bytes that are not UTF-8 are replaced, because JSON cannot represent them.
pub fn path_text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Like [`printable`], for text of several lines.
pub fn harmless(text: &str) -> String {
    text.chars().map(|c| if is_hidden(c) && !matches!(c, '\n' | '\t') { '\u{fffd}' } else { c }).collect()
}

/// Formats a size in the unit that fits.
pub fn size(bytes: u64) -> String {
    match bytes {
        bytes if bytes < 10 * 1024 => format!("{bytes} bytes"),
        bytes if bytes < 10 * 1024 * 1024 => format!("{} KiB", bytes / 1024),
        bytes => format!("{} MiB", bytes / (1024 * 1024)),
    }
}

/// Joins texts, or returns `none` if there are none.
pub fn joined(texts: &[String], separator: &str, none: &str) -> String {
    if texts.is_empty() { none.to_owned() } else { texts.join(separator) }
}

/// Joins a few names in full, and shortens many to `n1, n2 and 22 more`.
pub fn abridged(names: &[String]) -> String {
    match names {
        [first, second, rest @ ..] if rest.len() > 2 => format!("{first}, {second} and {} more", rest.len()),
        few => few.join(", "),
    }
}

/// Indents each line that is not empty by two spaces.
pub(crate) fn indent(text: &str) -> String {
    text.lines()
        .map(|line| if line.is_empty() { String::new() } else { format!("  {line}") })
        .collect::<Vec<_>>()
        .join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_joined_with_commas_and_and() {
        let words = |list: &[&str]| list_words(&list.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>());
        assert_eq!(words(&["a"]), "a");
        assert_eq!(words(&["a", "b"]), "a and b");
        assert_eq!(words(&["a", "b", "c"]), "a, b and c");
    }

    #[test]
    fn untrusted_text_cannot_control_the_terminal() {
        assert_eq!(harmless("a\tb\nc\u{1b}"), "a\tb\nc\u{fffd}");
        assert_eq!(exact("dеploy \u{202e}\n"), "d\\u{435}ploy \\u{202e}\\u{a}");
    }
}
