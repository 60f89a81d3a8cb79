//! Parses the TOML files that users write.
//!
//! Errors name the line and the field. The parser's own text also quotes the line and the value, which are secret if the user
//! named another file, such as a ticket.

mod strict;

use serde::de::DeserializeOwned;

use self::strict::Strict;
use crate::text::{explain_parse_error, line_of};

/// Parses a file.
///
/// # Errors
/// The problem, with its line.
pub fn parse<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    let parsed = toml::Deserializer::parse(text).and_then(|document| T::deserialize(Strict(document)));
    parsed.map_err(|error| describe(&error, text))
}

/// Like [`parse`], but also accepts an array with the values of a table in their order, because released versions do.
///
/// # Errors
/// The problem, with its line.
pub fn parse_released<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    parse(text).or_else(|problem| toml::from_str(text).map_err(|_| problem))
}

fn describe(error: &toml::de::Error, text: &str) -> String {
    let (message, at) = (error.message(), error.span().map_or(0, |span| span.start));
    let problem = match expected_value(message) {
        Some(expected) => format!("invalid value, expected {}", in_toml_terms(expected)),
        None => message.replace('\n', ", "),
    };
    // Fields have short names in lower case, unlike base64 text that ends with `=`.
    let is_field = |name: &&str| {
        (1..=24).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
    };
    let before = text.get(..at).and_then(|before| before.rsplit('\n').next()).unwrap_or_default();
    let field = before.split_once('=').map(|(name, _)| name.trim()).filter(is_field);
    let field = field.map(|name| format!(", {name}")).unwrap_or_default();
    format!("line {}{field}: {}", line_of(text, at), explain_parse_error(&problem, text, at))
}

/// Returns what the parser expected, if its message is about a value.
fn expected_value(message: &str) -> Option<&str> {
    let starts = ["invalid type", "invalid value", "invalid length", "unknown variant"];
    match message.rsplit_once(", expected ") {
        Some((found, expected)) => starts.iter().any(|start| found.starts_with(start)).then_some(expected),
        None => (message == "wanted string or table").then_some("a string"),
    }
}

/// Translates serde's name for a type into the terms of TOML. Other descriptions stay as they are.
fn in_toml_terms(expected: &str) -> &str {
    match expected {
        "u8" => "a whole number from 0 to 255, without quotes",
        "u16" => "a whole number from 0 to 65535, without quotes",
        "u32" => "a whole number from 0 to 4294967295, without quotes",
        "u64" | "usize" => "a whole number that is not negative, without quotes",
        "a boolean" => "true or false, without quotes",
        "a string" | "path string" => "a string in quotes",
        "a sequence" => "an array in [brackets]",
        "a map" => "a table",
        _ => expected,
    }
}
