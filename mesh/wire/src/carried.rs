//! Reads files that users carry through mail, chat and `jq`: JSON, PEM, base64 and key files.
//!
//! [`CarriedText`] removes what these programs add, in any combination: indentation, the `>` of a quoted mail, a code
//! fence, quotation marks, the encoding as a JSON string, and the line breaks of wrapped JSON. None of these formats
//! gives them a meaning.
//!
//! Guarantees: a valid JSON object stays unchanged, because its bytes may be signed. The text is only in memory that is
//! wiped, and no error quotes it.
//!
//! Passphrases, raw keys, policies and configurations must stay exact, so their readers do not use this type.
//! [`explain_wrapping`] names the cause when a parser rejects such a text.
//!
//! Text around JSON is an error, because a mail can contain two files.

use std::path::Path;

use serde::Deserialize as _;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::secret::SecretBytes;
use crate::text::{self, TextError, TextFileError};

/// Maximum number of wrappings to remove, so that the time stays linear in the size of a file.
const MAX_WRAPPINGS: usize = 16;

/// The text of a file without the wrappings that it got on its way.
#[derive(Debug)]
pub struct CarriedText(SecretBytes);

/// The reason why a text is not the expected JSON object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    #[error("it is empty")]
    Empty,
    #[error("a part of it was replaced by dots; copy the whole file again")]
    Shortened,
    #[error("its end is missing; copy the whole file again")]
    CutShort,
    #[error("its start is missing, or other text precedes it; copy all from the first `{{` to the last `}}`")]
    Start,
    #[error("other text follows it; keep only the part from the first `{{` to the last `}}`")]
    End,
    #[error("it is not JSON; check that it is the right file")]
    NotJson,
    #[error("{0}; copy the file again, as an attachment")]
    Syntax(String),
    /// Valid JSON with other fields or values.
    #[error("{0}")]
    Content(String),
}

impl CarriedText {
    /// Reads a file of at most `limit` bytes.
    ///
    /// # Errors
    /// [`TextFileError`].
    pub fn read(path: &Path, limit: usize) -> Result<Self, TextFileError> {
        let bytes = SecretBytes::from_vec(text::read_bytes(path, limit)?);
        Self::decode(bytes.expose_secret()).map_err(|source| TextFileError::NotText { path: path.to_owned(), source })
    }

    /// Decodes the content of a file, in any encoding that [`text::decode`] accepts.
    ///
    /// # Errors
    /// [`TextError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, TextError> {
        let mut carried = Self(text::decode_secret(&SecretBytes::copy_of(bytes))?);
        for _ in 0..MAX_WRAPPINGS {
            let Some(inner) = unwrapped(carried.expose_str()) else { break };
            carried = Self(inner);
        }
        Ok(carried)
    }

    /// Returns the text. If it contains a secret, the caller is responsible for every copy.
    pub fn expose_str(&self) -> &str {
        self.0.expose_str().unwrap_or_default()
    }

    /// Returns the text as bytes.
    pub fn into_secret(self) -> SecretBytes {
        self.0
    }

    /// Returns true if the text starts like a JSON object.
    pub fn is_like_json(&self) -> bool {
        self.expose_str().trim_start().starts_with('{')
    }

    /// Returns true if the text has the dots with which programs mark an omission. Names can contain them too, so this
    /// only explains a text that is invalid.
    pub fn is_shortened(&self) -> bool {
        let text = self.expose_str();
        text.contains('…') || text.contains("...")
    }

    /// Parses the text as a JSON object.
    ///
    /// # Errors
    /// [`Damage`].
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, Damage> {
        let text = self.expose_str().trim_end();
        serde_json::from_str(text).map_err(|error| match text::explain_look_alike(text, error.line()) {
            _ if text.is_empty() => Damage::Empty,
            _ if self.is_shortened() => Damage::Shortened,
            _ if !text.contains(['{', '}']) => Damage::NotJson,
            _ if !self.is_like_json() => Damage::Start,
            _ if error.is_eof() => Damage::CutShort,
            _ if error.is_data() => Damage::Content(text::json_error_without_values(&error)),
            _ if first_value(text).is_ok() => Damage::End,
            Some(character) => Damage::Syntax(format!("line {}: {character}", error.line())),
            // The parser reports a line break inside a string at the start of the next line.
            None if error.column() == 0 => Damage::Syntax(format!("a line was broken before line {}", error.line())),
            None => Damage::Syntax(format!("it is damaged ({error})")),
        })
    }
}

/// Names a wrapping around a text that must stay exact, and says how to remove it.
pub fn explain_wrapping(text: &str) -> Option<&'static str> {
    let text = text.trim();
    if text.starts_with('>') && text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('>')) {
        Some("its lines start with `>`, as in a quoted mail; remove these marks")
    } else if without_fence(text).is_some() {
        Some("it starts with a code fence; keep only the text inside, and check that its end is there")
    } else if !text.contains('\n') && text.contains("\\n") && unescaped(text).is_some() {
        Some("it is encoded as a JSON string, as by `jq` without -r; decode it with `jq -r .`")
    } else {
        None
    }
}

/// Returns true if the rest of the line that opens a code fence is empty or names a language. Anything else is content.
pub(crate) fn is_language(rest: &str) -> bool {
    let word = rest.trim();
    word.len() <= 12 && word.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

/// Removes the outermost wrapping. Returns `None` if there is none.
fn unwrapped(text: &str) -> Option<SecretBytes> {
    if text.trim_start().starts_with('{') && serde_json::from_str::<IgnoredAny>(text).is_ok() {
        return None;
    }
    without_margins(text)
        .or_else(|| without_fence(text))
        .or_else(|| unescaped(text))
        .or_else(|| without_quotes(text))
        .or_else(|| joined(text))
}

/// Removes blanks from both ends of each line, and the marks of a quoted mail.
fn without_margins(text: &str) -> Option<SecretBytes> {
    fn content(line: &str) -> &str {
        let is_blank = |character: char| character.is_whitespace() || matches!(character, '\u{200b}' | '\u{feff}');
        line.trim_start_matches(|character: char| is_blank(character) || character == '>').trim_end_matches(is_blank)
    }

    let has_margins = text.split('\n').any(|line| content(line).len() < line.len());
    has_margins.then(|| {
        collected(|put| {
            for line in text.lines() {
                put(content(line));
                put("\n");
            }
        })
    })
}

/// Removes a code fence. In some chats, its marks are on the same lines as the content.
fn without_fence(text: &str) -> Option<SecretBytes> {
    let fenced = text.trim();
    let mark = ['`', '~'].into_iter().find(|mark| fenced.chars().take(3).eq([*mark; 3]))?;
    let inside = fenced.trim_matches(mark);
    let language = inside.find('\n').filter(|end| is_language(&inside[..*end])).unwrap_or(0);
    Some(on_same_line(text, &inside[language..]))
}

fn without_quotes(text: &str) -> Option<SecretBytes> {
    let inside = text::trim_copied(text);
    (inside.len() < text.trim().len()).then(|| on_same_line(text, inside))
}

/// Returns `inside` after the empty lines at the start of `text`, so that errors name the lines of the file.
fn on_same_line(text: &str, inside: &str) -> SecretBytes {
    collected(|put| {
        put(&text[..text.len() - text.trim_start().len()]);
        put(inside);
    })
}

/// Decodes a JSON string, whose end may be missing. A JSON parser would leave copies of it in memory.
fn unescaped(text: &str) -> Option<SecretBytes> {
    let text = text.trim();
    // Users remove the quotation marks around an encoded object, but leave its escapes.
    let body = text.strip_prefix('"').or(text.starts_with("{\\").then_some(text)).filter(|body| body.contains('\\'))?;
    unescape(body, &mut |_: &str| {})?;
    Some(collected(|put| {
        let _ = unescape(body, put);
    }))
}

/// Passes the characters of a JSON string after its first quotation mark to `put`. Returns `None` for any other text.
fn unescape(body: &str, put: &mut dyn FnMut(&str)) -> Option<()> {
    let mut characters = body.chars().filter(|character| *character != '\n');
    while let Some(character) = characters.next() {
        let plain = match character {
            '"' => return characters.all(|after| after == ',').then_some(()),
            '\\' => match characters.next() {
                None => break,
                Some('n') => '\n',
                Some('r') => '\r',
                Some('t') => '\t',
                Some(same @ ('"' | '\\' | '/')) => same,
                Some('u') => {
                    let code = (0..4).try_fold(0_u32, |code, _| Some(code * 16 + characters.next()?.to_digit(16)?))?;
                    char::from_u32(code).filter(|found| *found != '\0')?
                }
                Some(_) => return None,
            },
            other => other,
        };
        put(plain.encode_utf8(&mut [0; 4]));
    }
    Some(())
}

/// Joins the lines of a JSON object that wrapping has made invalid. Wrapping can replace a space by the line break, so
/// only strings without spaces are joined, such as names, ids and base64.
fn joined(text: &str) -> Option<SecretBytes> {
    let text = text.trim();
    if !text.starts_with('{') || !text.contains('\n') || text.contains("\\\"") || first_value(text).is_ok() {
        return None;
    }
    let is_one_word = |string: &str| !string.contains([' ', '\\']);
    if !text.split('"').skip(1).step_by(2).filter(|string| string.contains('\n')).all(is_one_word) {
        return None;
    }
    let line = collected(|put| {
        for line in text.lines() {
            put(line);
        }
    });
    // Other errors are easier to find in the original lines.
    let is_invalid = first_value(line.expose_str()?).is_err_and(|error| !error.is_eof());
    (!is_invalid).then_some(line)
}

/// Checks the syntax of the JSON value at the start of a text.
fn first_value(text: &str) -> Result<IgnoredAny, serde_json::Error> {
    IgnoredAny::deserialize(&mut serde_json::Deserializer::from_str(text))
}

/// Returns the pieces that `write` passes to its argument. Calls it twice, because a growing buffer would leave copies.
fn collected(write: impl Fn(&mut dyn FnMut(&str))) -> SecretBytes {
    let mut len = 0;
    write(&mut |piece: &str| len += piece.len());
    SecretBytes::build(len, |out| {
        let mut at = 0;
        write(&mut |piece: &str| {
            out[at..at + piece.len()].copy_from_slice(piece.as_bytes());
            at += piece.len();
        });
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn carried(text: &str) -> CarriedText {
        CarriedText::decode(text.as_bytes()).expect("text")
    }

    fn wrapped(text: &str, wrapping: u8) -> String {
        let prefixed = |prefix: &str| text.lines().map(|line| [prefix, line, "\n"].concat()).collect::<String>();
        match wrapping {
            0 => prefixed("> "),
            1 => prefixed("\u{a0}\u{a0}\t"),
            2 => format!("```json\n{text}\n```\n"),
            3 => text.replace('\n', "\r\n"),
            // Terraform also escapes the characters of HTML.
            _ => Value::from(text).to_string().replace('>', "\\u003e"),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(8), ..ProptestConfig::default() })]

        #[test]
        fn wrappings_in_any_order_leave_the_content(
            value in "[ -~]{0,40}",
            wrappings in proptest::collection::vec(0_u8..5, 0..5)
        ) {
            let object = json!({ "value": value, "list": [1, 2] });
            let text = wrappings.iter().fold(format!("{object:#}"), |text, wrapping| wrapped(&text, *wrapping));
            prop_assert_eq!(carried(&text).json::<Value>(), Ok(object));
        }

        #[test]
        fn json_is_read_after_wrapping_at_any_width(value in "[a-zA-Z0-9_/+=:-]{0,200}", width in 1_usize..80) {
            let object = json!({ "value": value, "number": 1_790_000_000, "flag": true });
            let line = object.to_string();
            let text = line.as_bytes().chunks(width).collect::<Vec<_>>().join(&b'\n');
            prop_assert_eq!(CarriedText::decode(&text).expect("text").json::<Value>(), Ok(object));
        }

        #[test]
        fn any_text_gets_an_answer(text in "[`~>\"'\\\\{}:,nu0\u{e9}\u{a0} \n]{0,30}") {
            let _ = (carried(&text).json::<Value>(), explain_wrapping(&text));
        }
    }

    #[test]
    fn a_valid_object_keeps_its_bytes() {
        let signed = " {\n  \"a\": \"> ``` \\\"b\\\" \" \n}";
        assert_eq!(carried(signed).expose_str(), signed);
    }

    #[test]
    fn errors_name_the_damage_and_quote_nothing() {
        let damage = |text: &str| carried(text).json::<std::collections::BTreeMap<String, String>>().expect_err(text);
        for (text, expected) in [
            ("> \n```\n```", Damage::Empty),
            ("{\"a\": \"SECRET…}", Damage::Shortened),
            ("{\n\"a\": \"SECRET\",\n[...]\n}", Damage::Shortened),
            ("> {\n>   \"a\": \"SECRET\n", Damage::CutShort),
            ("\"{\\\"a\\\": \\\"SECRET", Damage::CutShort),
            ("Here it is:\n{\"a\": \"SECRET\"}", Damage::Start),
            ("SECRET\"\n}", Damage::Start),
            ("{\"a\": \"SECRET\"}\n-- \nRegards", Damage::End),
            ("SECRET", Damage::NotJson),
        ] {
            assert_eq!(damage(text), expected, "{text}");
        }
        for (text, cause) in [
            ("```\n{\n\u{201c}a\u{201d}: \"SECRET\"}\n```", "line 3: it has U+201C"),
            ("{\"a\": \"SECRET in\ntwo lines\"}", "a line was broken"),
            ("{\"a\": [\"SECRET\"]}", "invalid value"),
        ] {
            let error = damage(text).to_string();
            assert!(error.contains(cause) && !error.contains("SECRET"), "{error}");
        }
    }

    #[test]
    fn wrappings_of_exact_texts_are_named() {
        let policy = "permit (principal, action, resource)\nwhen { context.age\n> 1 };\n";
        assert_eq!(explain_wrapping(policy), None);
        assert_eq!(explain_wrapping("\"key\",\"note\"\n\"a\",\"C:\\new\"\n"), None);
        for (wrapping, cause) in [(0, "quoted mail"), (2, "code fence"), (4, "JSON string")] {
            assert!(explain_wrapping(&wrapped(policy, wrapping)).is_some_and(|found| found.contains(cause)), "{cause}");
        }
    }
}
