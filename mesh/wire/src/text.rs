//! Reads text files in the encodings that editors, shells and mail programs use.
//!
//! Guarantees: UTF-8 with or without a byte-order mark and UTF-16 with one give the same text, as do the line ends
//! `\n`, `\r\n` and `\r`. All other input is rejected with a line number and advice. The encoding is never guessed,
//! because a file in an old code page could mean several texts. Signed bytes remain unchanged: [`decode_armour`] returns
//! them as they were signed.
//!
//! The caller interprets the text. [`crate::carried`] also removes what mail and chat programs add.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use data_encoding::{BASE64_NOPAD, BASE64URL_NOPAD};
use zeroize::Zeroizing;

use crate::carried::{self, CarriedText, Damage};
#[doc(hidden)]
pub use crate::released::text::*;
use crate::secret::SecretBytes;

/// An error in a text, with its line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct TextError {
    /// The line number, starting from 1.
    pub line: usize,
    pub problem: NotText,
}

impl TextError {
    /// Returns true if the file is probably not meant to be text, so that advice about its encoding would mislead.
    pub fn is_binary(&self) -> bool {
        matches!((self.line, self.problem), (_, NotText::Binary) | (1, NotText::Utf8 { .. }))
    }
}

/// The reason why bytes are not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// A byte that is invalid UTF-8 at this position, as in old code pages.
    #[error("not UTF-8 text (byte 0x{byte:02x}); save the file as UTF-8")]
    Utf8 { byte: u8 },
    /// A truncated or damaged UTF-16 file.
    #[error("damaged UTF-16 text; save the file as UTF-8")]
    Utf16,
    /// UTF-16 without a byte-order mark, or UTF-32.
    #[error("this looks like UTF-16 without a byte-order mark, or UTF-32; save the file as UTF-8")]
    Wide,
    /// Zero bytes, as in a program or a disk image.
    #[error("binary data; expected text")]
    Binary,
    /// A file of another type, as described by [`describe_other_file_type`].
    #[error("this is {0}")]
    Foreign(&'static str),
}

/// The reason why a text file could not be read.
#[derive(Debug, thiserror::Error)]
pub enum TextFileError {
    /// The operating system returned an error.
    #[error("cannot read {path}: {source}", path = path.display())]
    Io { path: PathBuf, source: io::Error },
    /// The file exceeds the limit for its type.
    #[error("{path} is longer than {limit} bytes; check that it is the right file", path = path.display())]
    TooLong {
        path: PathBuf,
        /// The maximum length in bytes.
        limit: usize,
    },
    /// The file is not text.
    #[error("{path}:{}: {}", .source.line, .source.problem, path = path.display())]
    NotText { path: PathBuf, source: TextError },
}

impl TextFileError {
    /// Returns true if the file does not exist.
    pub fn is_missing(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

/// Reads a text file of at most `limit` bytes. Lines of the result end in `\n`.
///
/// # Errors
/// [`TextFileError`].
pub fn read(path: &Path, limit: usize) -> Result<String, TextFileError> {
    let bytes = read_bytes(path, limit)?;
    decode(&bytes).map_err(|source| TextFileError::NotText { path: path.to_owned(), source })
}

/// Reads a file of at most `limit` bytes with any content.
///
/// # Errors
/// [`TextFileError::Io`] and [`TextFileError::TooLong`].
pub fn read_bytes(path: &Path, limit: usize) -> Result<Vec<u8>, TextFileError> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| {
            // A buffer that grows would leave copies of a secret. The spare bytes let the last read find the end.
            bytes.reserve(file.metadata()?.len().min(limit as u64) as usize + 32);
            file.take(limit as u64 + 1).read_to_end(&mut bytes)
        })
        .map_err(|source| TextFileError::Io { path: path.to_owned(), source })?;
    if bytes.len() > limit { Err(TextFileError::TooLong { path: path.to_owned(), limit }) } else { Ok(bytes) }
}

/// Decodes a text. Lines of the result end in `\n`. It omits a byte-order mark, and the code fence around a text that
/// was copied from a chat or a README.
///
/// # Errors
/// [`TextError`].
pub fn decode(bytes: &[u8]) -> Result<String, TextError> {
    let mut text = String::with_capacity(bytes.len());
    characters(bytes, |character| text.push(character))?;
    Ok(unfenced(&text).unwrap_or(text))
}

/// Returns the text between a line of three backticks, optionally with a language, and another such line. Line numbers
/// do not change.
fn unfenced(text: &str) -> Option<String> {
    let start = text.find(|character: char| !character.is_whitespace())?;
    let (language, inside) = text[start..].strip_prefix("```")?.split_once('\n')?;
    let inside = inside.trim_end().strip_suffix("```")?;
    let is_fence = carried::is_language(language) && (inside.is_empty() || inside.ends_with('\n'));
    is_fence.then(|| format!("{}\n{inside}", &text[..start]))
}

/// Explains a line that a parser rejects because of characters that only look like the right ones. Word processors and
/// web pages insert such characters.
pub fn explain_look_alike(text: &str, line: usize) -> Option<String> {
    let line = text.lines().nth(line.checked_sub(1)?)?;
    let found = line.chars().find_map(|character| {
        let instead = match character {
            '\u{a0}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{3000}' => "a plain space",
            '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' | '\u{ad}' => "nothing",
            '\u{201c}'..='\u{201f}' | '\u{ab}' | '\u{bb}' | '\u{2033}' | '\u{ff02}' => "a plain quote (\")",
            '\u{2018}'..='\u{201b}' | '\u{2032}' | '\u{ff07}' => "a plain quote (')",
            '\u{2010}'..='\u{2015}' | '\u{2212}' => "a plain hyphen (-)",
            '\u{ff01}'..='\u{ff5e}' => "the plain letter",
            _ => return None,
        };
        Some((character, instead))
    });
    found.map(|(character, instead)| format!("it has U+{:04X} where {instead} belongs", u32::from(character)))
}

/// Decodes a text that contains a secret like [`decode`], without leaving copies.
///
/// # Errors
/// [`TextError`].
pub fn decode_secret(bytes: &SecretBytes) -> Result<SecretBytes, TextError> {
    let mut len = 0;
    characters(bytes.expose_secret(), |character| len += character.len_utf8())?;
    let mut result = Ok(());
    let text = SecretBytes::build(len, |out| {
        let mut at = 0;
        result = characters(bytes.expose_secret(), |character| {
            at += character.encode_utf8(&mut out[at..]).len();
        });
    });
    result.map(|()| text)
}

/// Passes every character of the text to `take`, and each line end as one `\n`.
fn characters(bytes: &[u8], mut take: impl FnMut(char)) -> Result<(), TextError> {
    if let Some(kind) = describe_other_file_type(bytes) {
        return Err(TextError { line: 1, problem: NotText::Foreign(kind) });
    }
    let (mut line, mut after_return) = (1, false);
    let mut next = |character: char| {
        let ends_line = matches!(character, '\r' | '\n');
        if character == '\0' {
            return Err(TextError { line, problem: NotText::Binary });
        }
        // `\r\n` is one line end.
        if !(character == '\n' && after_return) {
            take(if ends_line { '\n' } else { character });
            line += usize::from(ends_line);
        }
        after_return = character == '\r';
        Ok(())
    };
    let wide = |units: &mut dyn Iterator<Item = u16>, next: &mut dyn FnMut(char) -> Result<(), TextError>| {
        // Pass a zero character to `next`, whose error contains the current line number.
        char::decode_utf16(units).try_for_each(|character| match character {
            Ok(character) => next(character),
            Err(_) => next('\0').map_err(|error| TextError { problem: NotText::Utf16, ..error }),
        })
    };
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Err(TextError { line: 1, problem: NotText::Wide }),
        [0xff, 0xfe, rest @ ..] => wide(&mut rest.chunks(2).map(|unit| unit_of(unit, u16::from_le_bytes)), &mut next),
        [0xfe, 0xff, rest @ ..] => wide(&mut rest.chunks(2).map(|unit| unit_of(unit, u16::from_be_bytes)), &mut next),
        _ => {
            let rest = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
            // ASCII text in UTF-16 has one zero in every pair of bytes.
            if rest.len() >= 4 && rest.chunks_exact(2).take(8).all(|unit| (unit[0] == 0) != (unit[1] == 0)) {
                return Err(TextError { line: 1, problem: NotText::Wide });
            }
            let (text, bad) = match std::str::from_utf8(rest) {
                Ok(text) => (text, None),
                Err(error) => {
                    let (good, bad) = rest.split_at(error.valid_up_to());
                    (std::str::from_utf8(good).unwrap_or_default(), bad.first())
                }
            };
            text.chars().try_for_each(&mut next)?;
            match bad {
                None => Ok(()),
                Some(byte) => Err(TextError { line, problem: NotText::Utf8 { byte: *byte } }),
            }
        }
    }
}

/// Describes a file of a type that never contains the expected data, and tells the user what to do: downloads are often
/// archives, or the web page around the file. Returns `None` for all other files.
pub fn describe_other_file_type(bytes: &[u8]) -> Option<&'static str> {
    const KINDS: [(&[u8], &str); 6] = [
        (b"PK\x03\x04", "a zip archive or an Office document; unpack it, or save the document as text or CSV"),
        (b"\x1f\x8b", "compressed with gzip; unpack it"),
        (b"7z\xbc\xaf", "a 7z archive; unpack it"),
        (b"\xfd7zXZ", "compressed with xz; unpack it"),
        (b"%PDF-", "a PDF document; save the text alone"),
        (b"{\\rtf", "a document in Rich Text Format; save it as plain text"),
    ];
    let known = KINDS.iter().find(|(start, _)| bytes.starts_with(start)).map(|(_, kind)| *kind);
    let start = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes).trim_ascii_start();
    let is_page = [&b"<!doctype html"[..], b"<html"]
        .iter()
        .any(|tag| start.get(..tag.len()).is_some_and(|start| start.eq_ignore_ascii_case(tag)));
    known.or(is_page.then_some("a web page; download the file itself, not the page that shows it"))
}

/// Joins the bytes of a UTF-16 unit. An incomplete unit at the end of a file becomes half a surrogate pair, which is
/// invalid in any text.
fn unit_of(bytes: &[u8], join: fn([u8; 2]) -> u16) -> u16 {
    bytes.try_into().map_or(0xd800, join)
}

/// Returns the binary content of a file that may have been encoded as text for mail, copying or user data. It accepts
/// both base64 alphabets, with or without padding, line ends and a header and footer such as `-----BEGIN PKCS7-----`.
/// The text may have the wrappings that [`CarriedText`] removes. Other bytes are returned unchanged.
pub fn decode_armour(bytes: Vec<u8>) -> Vec<u8> {
    let Ok(text) = CarriedText::decode(&bytes) else { return bytes };
    let text = text.expose_str();
    // One block of PEM may be on a single line, or have other text around it.
    let body = match text.splitn(6, "-----").collect::<Vec<_>>()[..] {
        [_, begin, body, end, _] if begin.starts_with("BEGIN ") && end.starts_with("END ") => body,
        _ => text,
    };
    from_base64(body).unwrap_or(bytes)
}

/// Decodes base64 text as described for [`decode_armour`]; `None` for any other text.
pub fn from_base64(text: &str) -> Option<Vec<u8>> {
    // Without `-r`, `jq` prints a JSON string, which contains line ends as `\n`.
    let unquoted = text.contains('\\').then(|| serde_json::from_str::<String>(text).ok().map(Zeroizing::new)).flatten();
    let text = unquoted.as_ref().map_or(text, |text| text.as_str());
    let lines = text.lines().map(trim_copied).filter(|line| !(line.starts_with("-----") && line.ends_with("-----")));
    let mut digits = Zeroizing::new(String::with_capacity(text.len()));
    digits.extend(lines.flat_map(str::chars).filter(|character| !character.is_whitespace()));
    let digits = digits.trim_end_matches('=').as_bytes();
    if digits.is_empty() {
        return None;
    }
    BASE64_NOPAD.decode(digits).or_else(|_| BASE64URL_NOPAD.decode(digits)).ok()
}

/// Describes an error in a JSON file that can contain a secret. The parser's own message quotes values.
pub fn json_error_without_values(error: &serde_json::Error) -> String {
    let message = error.to_string();
    let at = format!("at line {} column {}", error.line(), error.column());
    let names_field = ["missing field", "duplicate field"].iter().any(|start| message.starts_with(start));
    match message.rsplit_once(", expected ") {
        _ if names_field || !error.is_data() => message,
        Some((found, expected)) if found.starts_with("invalid type: string") && expected.starts_with("struct") => {
            format!("it has text instead of an object {at}; it may be encoded as JSON twice, as by `jq` without -r")
        }
        Some((found, expected)) if found.starts_with("unknown field") => format!("unknown field, expected {expected}"),
        _ => format!("invalid value {at}"),
    }
}

/// Advice for a binary file for which [`was_mangled`] returns true.
pub const MANGLED: &str =
    "a program that treats it as text has changed it in transit; copy it again as a binary file, or as base64";

/// Returns true if a program has treated a binary file as text and replaced its invalid characters.
pub fn was_mangled(bytes: &[u8]) -> bool {
    let replaced = |mark: &[u8]| bytes.windows(mark.len()).any(|window| window == mark);
    replaced("\u{fffd}".as_bytes()) || matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..])
}

/// Explains why the content of a binary file is invalid. `error` is the message of its decoder, which is added only if
/// there is no better explanation.
pub fn explain_invalid_file(content: &[u8], error: impl std::fmt::Display) -> String {
    match describe_other_file_type(content) {
        _ if content.trim_ascii().is_empty() => "the file is empty".to_owned(),
        Some(kind) => format!("the file is {kind}"),
        None if was_mangled(content) => MANGLED.to_owned(),
        None => match CarriedText::decode(content) {
            Ok(text) if text.is_like_json() => "the file is JSON; check that it is the right file".to_owned(),
            Ok(text) if text.is_shortened() => Damage::Shortened.to_string(),
            _ => format!("the file is cut short, damaged or of another kind ({error}); copy the whole file again"),
        },
    }
}

/// Deserializes an optional field of a configuration file from a text, such as an id, with the type's `FromStr`.
///
/// # Errors
/// The deserializer's error, with the message of the type's own error.
pub fn typed_field<'de, D, T>(deserializer: D) -> Result<Option<T>, D::Error>
where
    D: serde::Deserializer<'de>,
    T: std::str::FromStr<Err: std::fmt::Display>,
{
    let text = <std::borrow::Cow<'de, str> as serde::Deserialize>::deserialize(deserializer)?;
    text.parse().map(Some).map_err(serde::de::Error::custom)
}

/// Returns a parser's message about position `at` in `text`, extended by the cause if [`explain_look_alike`] finds one.
/// If [`carried::explain_wrapping`] finds the cause, returns only that.
pub fn explain_parse_error(problem: &str, text: &str, at: usize) -> String {
    if let Some(wrapping) = carried::explain_wrapping(text) {
        return wrapping.to_owned();
    }
    let character = explain_look_alike(text, line_of(text, at));
    character.map_or_else(|| problem.to_owned(), |character| format!("{problem}; {character}"))
}

/// Returns the number of the line that contains the byte at position `at`, starting from 1.
pub fn line_of(text: &str, at: usize) -> usize {
    text.as_bytes().iter().take(at).filter(|byte| **byte == b'\n').count() + 1
}

/// Removes characters that are often copied along with a text: surrounding spaces and line ends, quotes, a trailing
/// comma, and invisible characters.
pub fn trim_copied(text: &str) -> &str {
    text.trim_matches(|character: char| {
        character.is_whitespace()
            || "\"'`,\u{201c}\u{201d}\u{2018}\u{2019}\u{ab}\u{bb}\u{feff}\u{200b}".contains(character)
    })
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;
    use proptest::prelude::*;

    use super::*;

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(bytes).collect()
    }

    fn refusal(bytes: &[u8]) -> String {
        decode(bytes).expect_err("no text").to_string()
    }

    #[test]
    fn all_supported_encodings_give_the_same_text() {
        let text = "name = \"Zürich\"\n# 🔑\n";
        let dos = text.replace('\n', "\r\n");
        let forms = [
            text.as_bytes().to_vec(),
            dos.as_bytes().to_vec(),
            text.replace('\n', "\r").into_bytes(),
            format!("\u{feff}{text}").into_bytes(),
            utf16(&dos, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
        ];
        for bytes in forms {
            assert_eq!(decode(&bytes).as_deref(), Ok(text));
            let secret = decode_secret(&SecretBytes::from_vec(bytes)).expect("text");
            assert_eq!(secret.expose_str(), Some(text));
        }
    }

    #[test]
    fn errors_for_invalid_text_contain_the_line_and_advice() {
        assert_snapshot!(
            "invalid-text",
            refusal(b"a\r\nZ\xfcrich"),
            refusal(b"a\nb\n\0\x01"),
            refusal(b"v\0e\0r\0s\0"),
            refusal(b"\xff\xfe\0\0v\0\0\0"),
            refusal(b"\xff\xfea\0\n\0b"),
            refusal(b"\xff\xfea\0\x00\xd8a\0")
        );
    }

    #[test]
    fn errors_name_files_of_other_types_and_give_advice() {
        assert_snapshot!(
            "other-file-types",
            refusal(b"\x1f\x8b\x08\0"),
            refusal(b"\xef\xbb\xbf\r\n<HTML lang=en>"),
            explain_invalid_file(b" \n", "end of input"),
            explain_invalid_file(b"PK\x03\x04", "malformed"),
            explain_invalid_file(b"\x82", "malformed"),
            explain_invalid_file(b"> {}", "malformed"),
            explain_invalid_file(b"glj/...Pj8=", "malformed")
        );
    }

    #[test]
    fn a_code_fence_around_a_text_is_removed() {
        assert_eq!(decode(b"\n```toml\nversion = 1\n```\n").as_deref(), Ok("\n\nversion = 1\n"));
        assert_eq!(decode(b"```\n```").as_deref(), Ok("\n"));
        for other in ["```\nversion = 1", "a\n```\nb\n```\n", "```a```\nb```", "``` a", "```forbid (a);\nb\n```"] {
            assert_eq!(decode(other.as_bytes()).as_deref(), Ok(other));
        }
    }

    #[test]
    fn errors_name_characters_that_only_look_right() {
        let of = |text: &str| explain_look_alike(text, 2).unwrap_or_default();
        assert_snapshot!(
            "look-alike-characters",
            of("a\nname\u{a0}= 1"),
            of("a\nname = \u{201c}n1\u{201d}"),
            of("\u{a0}\nname = \"Z\u{fc}rich\"")
        );
        assert_eq!(explain_look_alike("a", 9), None);
    }

    #[test]
    fn a_file_is_read_up_to_its_limit() {
        let folder = std::env::temp_dir().join(format!("keymesh-text-{}", std::process::id()));
        std::fs::create_dir_all(&folder).expect("a folder");
        let path = folder.join("a.toml");
        assert!(read(&path, 4).expect_err("no file").is_missing());
        std::fs::write(&path, b"ab\r\n").expect("written");
        assert_eq!(read(&path, 4).expect("text"), "ab\n");
        assert!(read(&path, 3).expect_err("too long").to_string().contains("longer than 3 bytes"));
        std::fs::write(&path, b"a\n\xff").expect("written");
        assert!(
            read(&path, 4)
                .expect_err("no text")
                .to_string()
                .ends_with("a.toml:2: not UTF-8 text (byte 0xff); save the file as UTF-8")
        );
        std::fs::remove_dir_all(&folder).expect("removed");
    }

    #[test]
    fn base64_text_is_decoded_to_the_original_bytes() {
        let signed = [0x82, 0x58, 0xff, 0xfe, 0x0a, 0x00, 0x3e, 0x3f];
        for text in
            ["gljw==", "-----BEGIN PKCS7-----\r\nglj/\r\n/goA Pj8=\r\n-----END PKCS7-----\r\n", "\"glj__goAPj8\"\n"]
        {
            let expected = if text.len() < 8 { vec![0x82, 0x58, 0xf0] } else { signed.to_vec() };
            assert_eq!(decode_armour(text.as_bytes().to_vec()), expected, "{text}");
        }
        assert_eq!(decode_armour(b"> -----BEGIN A----- glj/ /goAPj8= -----END A-----".to_vec()), signed);
        assert_eq!(decode_armour(signed.to_vec()), signed, "binary stays");
        assert_eq!(from_base64("\"glj/\\n/goAPj8=\\n\""), Some(signed.to_vec()), "as jq prints it");
        assert_eq!(from_base64("permit (principal);"), None);
        assert_eq!(from_base64(" \n"), None);
        assert!(was_mangled(String::from_utf8_lossy(&signed).as_bytes()) && !was_mangled(&signed));
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(8), ..ProptestConfig::default() })]

        #[test]
        fn any_bytes_get_an_answer(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            if let Ok(text) = decode(&bytes) {
                prop_assert!(!text.contains(['\r', '\0']));
                prop_assume!(!text.contains("```"));
                let secret = decode_secret(&SecretBytes::from_vec(bytes.clone())).expect("the same answer");
                prop_assert_eq!(secret.expose_str(), Some(text.as_str()));
            }
            let _ = (decode_armour(bytes.clone()), was_mangled(&bytes));
        }

        #[test]
        fn any_text_can_be_read_in_every_encoding(text in "[^\0\r\u{feff}]{0,60}") {
            prop_assume!(!text.contains('\0'));
            prop_assert_eq!(decode(format!("\u{feff}{text}").as_bytes()), Ok(text.clone()));
            prop_assert_eq!(decode(&utf16(&text, u16::to_le_bytes)), Ok(text.clone()));
            prop_assert_eq!(decode(&utf16(&text.replace('\n', "\r\n"), u16::to_be_bytes)), Ok(text));
        }

        #[test]
        fn any_bytes_can_be_read_from_base64(bytes in proptest::collection::vec(any::<u8>(), 1..80)) {
            let wrapped = data_encoding::BASE64.encode(&bytes).replace('A', "A\r\n ");
            prop_assert_eq!(from_base64(&wrapped), Some(bytes.clone()));
            prop_assert_eq!(from_base64(&BASE64URL_NOPAD.encode(&bytes)), Some(bytes));
        }
    }

    #[test]
    fn errors_about_json_quote_no_value() {
        #[derive(Debug, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        struct File {
            #[serde(rename = "version")]
            _version: u8,
        }
        let said = |json: &str| json_error_without_values(&serde_json::from_str::<File>(json).expect_err("invalid"));
        for json in
            [r#""{\"ticket\": \"SECRET\"}""#, r#"{"version": "SECRET"}"#, r#"{"SECRET": 1}"#, r#"{"version": 1 SECRET"#]
        {
            assert!(!said(json).contains("SECRET") && said(json).contains("line 1"), "{}", said(json));
        }
        assert!(said(r#""{}""#).contains("twice") && said("{}").contains("missing field `version`"));
    }
}
