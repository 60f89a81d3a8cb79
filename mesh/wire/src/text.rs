//! Reads text files in the encodings that editors, shells and mail programs use.
//!
//! Guarantees: UTF-8 with or without a byte-order mark and UTF-16 with one give the same text, as do the line ends
//! `\n`, `\r\n` and `\r`. All other input is rejected with its line. The encoding is never guessed,
//! because a file in an old code page could mean several texts. Signed bytes remain unchanged: [`decode_armour`] returns
//! them as they were signed.
//!
//! The caller interprets the text. [`crate::carried`] also removes what mail and chat programs add.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use data_encoding::{BASE64_NOPAD, BASE64URL_NOPAD};
use encoding_rs::{DecoderResult, UTF_8};
use zeroize::Zeroizing;

use crate::carried::{self, CarriedText, Damage};
use crate::secret::SecretBytes;

/// The place where bytes stop being text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {NOT_TEXT}")]
pub struct TextError {
    /// The line number, starting from 1.
    pub line: usize,
}

const NOT_TEXT: &str = "not UTF-8 text; check that it is the right file, and save it as UTF-8";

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
    #[error("{path}:{}: {NOT_TEXT}", .source.line, path = path.display())]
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
    let mut buffer = vec![0; max_length(bytes)];
    let text = String::from_utf8_lossy(decode_into(bytes, &mut buffer)?);
    Ok(unfenced(&text).unwrap_or_else(|| text.into_owned()))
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
    let bytes = bytes.expose_secret();
    let mut length = Ok(0);
    let buffer = SecretBytes::build(max_length(bytes), |buffer| length = decode_into(bytes, buffer).map(<[u8]>::len));
    Ok(SecretBytes::copy_of(&buffer.expose_secret()[..length?]))
}

/// Returns the size of a buffer that is enough for the text. Two bytes of UTF-16 can need three in UTF-8, and the decoder wants
/// space for one more character.
fn max_length(bytes: &[u8]) -> usize {
    bytes.len() + bytes.len() / 2 + 4
}

/// Returns the text as UTF-8 at the start of `buffer`, with each line end as one `\n`.
fn decode_into<'b>(bytes: &[u8], buffer: &'b mut [u8]) -> Result<&'b [u8], TextError> {
    let (result, _, decoded) = UTF_8.new_decoder().decode_to_utf8_without_replacement(bytes, buffer, true);
    let (mut length, mut previous) = (0, 0);
    for at in 0..decoded {
        let byte = buffer[at];
        if (previous, byte) != (b'\r', b'\n') {
            buffer[length] = if byte == b'\r' { b'\n' } else { byte };
            length += 1;
        }
        previous = byte;
    }
    let text = &buffer[..length];
    // Zero bytes are valid UTF-8, but no text contains them.
    match text.iter().position(|byte| *byte == 0).or((result != DecoderResult::InputEmpty).then_some(length)) {
        Some(at) => Err(TextError { line: line_of(text, at) }),
        None => Ok(text),
    }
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
pub(crate) const MANGLED: &str =
    "a program that treats it as text has changed it in transit; copy it again as a binary file, or as base64";

/// Returns true if a program has treated a binary file as text and replaced its invalid characters.
pub(crate) fn was_mangled(bytes: &[u8]) -> bool {
    let replaced = |mark: &[u8]| bytes.windows(mark.len()).any(|window| window == mark);
    replaced("\u{fffd}".as_bytes()) || matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..])
}

/// Explains why the content of a binary file is invalid. `error` is the message of its decoder, which is added only if
/// there is no better explanation.
pub fn explain_invalid_file(content: &[u8], error: impl std::fmt::Display) -> String {
    match CarriedText::decode(content) {
        _ if content.trim_ascii().is_empty() => "the file is empty".to_owned(),
        _ if was_mangled(content) => MANGLED.to_owned(),
        Ok(text) if text.is_like_json() => "the file is JSON; check that it is the right file".to_owned(),
        Ok(text) if text.is_shortened() => Damage::Shortened.to_string(),
        _ => format!("the file is cut short, damaged or of another kind ({error}); copy the whole file again"),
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
pub fn line_of(text: impl AsRef<[u8]>, at: usize) -> usize {
    text.as_ref().iter().take(at).filter(|byte| **byte == b'\n').count() + 1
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
    fn invalid_text_is_refused_with_its_line() {
        for (bytes, line) in [
            (&b"a\r\nZ\xfcrich"[..], 2),
            (b"a\nb\n\0\x01", 3),
            (b"v\0e\0r\0s\0", 1),
            (b"\xff\xfe\0\0v\0\0\0", 1),
            (b"\xff\xfea\0\n\0b", 2),
            (b"\xff\xfea\0\x00\xd8a\0", 1),
            (b"\xef\xbb", 1),
        ] {
            assert_eq!(decode(bytes), Err(TextError { line }), "{bytes:?}");
            assert_eq!(decode_secret(&SecretBytes::copy_of(bytes)).err(), Some(TextError { line }));
        }
    }

    #[test]
    fn errors_for_invalid_binary_files_give_advice() {
        assert_snapshot!(
            "invalid-files",
            explain_invalid_file(b" \n", "end of input"),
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
                .ends_with("a.toml:2: not UTF-8 text; check that it is the right file, and save it as UTF-8")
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
