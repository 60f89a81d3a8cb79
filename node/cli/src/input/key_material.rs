//! Key material that a user imports, in the encodings in which files contain it.
//!
//! Guarantees: the material is only in memory that is wiped, and no message quotes it. A file that can be read in two
//! ways is refused, because a wrong choice would be noticed only when data cannot be decrypted.

use std::fmt;
use std::io::{self, IsTerminal as _};
use std::path::Path;

use data_encoding::HEXLOWER_PERMISSIVE;
use keymesh_admin::error::AdminError;
use keymesh_client::passphrase_input::{self, PassphraseError};
use keymesh_wire::carried::CarriedText;
use keymesh_wire::secret::SecretBytes;
use keymesh_wire::text;

/// The lengths of keys that agents can receive, in bytes.
const LENGTHS: [usize; 2] = [32, 64];

/// The encoding of a key in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Encoding {
    /// The bytes themselves
    Raw,
    /// Hexadecimal digits
    Hex,
    /// Base64, in either alphabet
    Base64,
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Raw => "raw",
            Self::Hex => "hex",
            Self::Base64 => "base64",
        })
    }
}

/// The reason why a file is not accepted as a key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum MaterialError {
    #[error(
        "it could be {decoded} bytes in {encoding}, or {raw} raw bytes; pass `--encoding {encoding}` or `--encoding raw`"
    )]
    Ambiguous { encoding: Encoding, decoded: usize, raw: usize },
    #[error(
        "it contains {0} bytes, after decoding hex or base64, but a key has 32 or 64; check it for missing or wrong characters"
    )]
    Length(usize),
    #[error("it is not valid {0}")]
    Encoding(Encoding),
    #[error("it looks like hex or base64 with a part missing; copy it again")]
    Incomplete,
}

/// Reads a key from the file at `path`; `-` is standard input. Without an `encoding`, determines it from the content.
pub fn read(path: &Path, encoding: Option<Encoding>) -> Result<SecretBytes, AdminError> {
    let is_stdin = path == Path::new("-");
    if is_stdin && io::stdin().is_terminal() {
        return Err(AdminError::usage("standard input is a terminal, which would display the key")
            .hint("pass a file or use a pipe"));
    }
    let content = passphrase_input::from_file(path).map_err(|error| match error {
        PassphraseError::Io { from, source } => AdminError::file(from, "read", source),
        PassphraseError::Empty { from } => AdminError::usage(format!("{from} is empty, but must contain a key")),
        other @ (PassphraseError::NoTerminal | PassphraseError::Cancelled) => AdminError::usage(other),
    })?;
    let from = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
    parse(&content, encoding).map_err(|error| AdminError::usage(format!("cannot use {from} as a key: {error}")))
}

fn parse(content: &SecretBytes, encoding: Option<Encoding>) -> Result<SecretBytes, MaterialError> {
    let raw = key_without_line_end(content.expose_secret());
    let key = match encoding {
        Some(Encoding::Raw) => SecretBytes::copy_of(raw),
        Some(encoding) => decode(content, encoding).ok_or(MaterialError::Encoding(encoding))?,
        None => {
            let decoded =
                [Encoding::Hex, Encoding::Base64].map(|encoding| Some((encoding, decode(content, encoding)?)));
            match decoded.into_iter().flatten().next() {
                // An odd number of hex digits can be valid base64.
                Some((Encoding::Base64, _)) if consists_of(content, |letter| letter.is_ascii_hexdigit()) => {
                    return Err(MaterialError::Incomplete);
                }
                // Files of text end with a line end. Without one, it could also be a key that consists of such letters.
                Some((encoding, key))
                    if LENGTHS.contains(&content.len()) && !content.expose_secret().ends_with(b"\n") =>
                {
                    return Err(MaterialError::Ambiguous { encoding, decoded: key.len(), raw: content.len() });
                }
                Some((_, key)) => key,
                None if ["+/", "-_"].iter().any(|marks| {
                    consists_of(content, |letter| letter.is_ascii_alphanumeric() || marks.contains(letter))
                }) =>
                {
                    return Err(MaterialError::Incomplete);
                }
                None => SecretBytes::copy_of(raw),
            }
        }
    };
    if LENGTHS.contains(&key.len()) { Ok(key) } else { Err(MaterialError::Length(key.len())) }
}

/// Returns true if a file is text with only such digits, except for line ends, padding and the dots of an omission.
fn consists_of(content: &SecretBytes, is_digit: impl Fn(char) -> bool) -> bool {
    let Ok(text) = CarriedText::decode(content.expose_secret()) else { return false };
    let text = text.expose_str().trim_start_matches("0x").trim_end_matches(['\n', '=']);
    text.split("...").flat_map(str::chars).all(|letter| is_digit(letter) || matches!(letter, '\n' | '…'))
}

/// Decodes text. Accepts the wrappings of mail and chat, and the separators that tools add.
fn decode(content: &SecretBytes, encoding: Encoding) -> Option<SecretBytes> {
    let text = CarriedText::decode(content.expose_secret()).ok()?;
    let text = text::trim_copied(text.expose_str());
    match encoding {
        Encoding::Raw => None,
        Encoding::Hex => from_hex(text),
        Encoding::Base64 => text::from_base64(text).map(SecretBytes::from_vec),
    }
}

fn from_hex(text: &str) -> Option<SecretBytes> {
    let text = text.strip_prefix("0x").unwrap_or(text);
    let digits = || text.bytes().filter(|byte| !byte.is_ascii_whitespace() && *byte != b':');
    let joined = SecretBytes::build(digits().count(), |out| {
        out.iter_mut().zip(digits()).for_each(|(place, digit)| *place = digit);
    });
    let length = HEXLOWER_PERMISSIVE.decode_len(joined.len()).ok().filter(|length| *length > 0)?;
    let mut is_valid = false;
    let key = SecretBytes::build(length, |out| {
        is_valid = HEXLOWER_PERMISSIVE.decode_mut(joined.expose_secret(), out).is_ok();
    });
    is_valid.then_some(key)
}

/// Removes a line end if a key of the right length remains.
fn key_without_line_end(bytes: &[u8]) -> &[u8] {
    let ends: [&[u8]; 3] = [b"", b"\r\n", b"\n"];
    let mut rest = ends.into_iter().filter_map(|end| bytes.strip_suffix(end));
    rest.find(|rest| LENGTHS.contains(&rest.len())).unwrap_or(bytes)
}

#[cfg(test)]
mod tests {
    use data_encoding::{BASE64, BASE64URL_NOPAD, HEXLOWER, HEXUPPER};
    use keymesh_admin::error::status;

    use super::*;

    const KEY: [u8; 32] = [
        0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 0xf0, 0xf1, 0xf2, 0xf3, 0xf4, 0xf5, 0xf6, 0xf7, 0xf8,
        0xf9, 0xfa, 0xfb, 0xfc, 0xfd, 0xfe, 0xff,
    ];

    fn parsed(content: &[u8], encoding: Option<Encoding>) -> Result<Vec<u8>, MaterialError> {
        parse(&SecretBytes::copy_of(content), encoding).map(|key| key.expose_secret().to_vec())
    }

    #[test]
    fn keys_are_accepted_as_programs_save_them() {
        let hex = HEXLOWER.encode(&KEY);
        let (first, second) = hex.split_at(40);
        let utf_16: Vec<u8> = format!("\u{feff}{hex}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let contents = [
            KEY.to_vec(),
            [&KEY[..], b"\n"].concat(),
            [&KEY[..], b"\r\n"].concat(),
            format!("{hex}\n").into(),
            format!("{}\r\n", HEXUPPER.encode(&KEY)).into(),
            format!("\u{feff}{hex}\r\n").into(),
            format!("0x{hex}").into(),
            format!("{first}\n{second}\n").into(),
            utf_16,
            BASE64.encode(&KEY).into(),
            format!("{}\n", BASE64URL_NOPAD.encode(&KEY)).into(),
        ];
        for content in contents {
            assert_eq!(parsed(&content, None).as_deref(), Ok(&KEY[..]), "{content:?}");
        }
        let long = [KEY, KEY].concat();
        assert_eq!(parsed(&long, None).as_ref(), Ok(&long));
        assert_eq!(parsed(format!("{}\n", HEXLOWER.encode(&long)).as_bytes(), None), Ok(long));
    }

    #[test]
    fn a_missing_file_has_the_exit_status_of_other_commands() {
        let error = read(Path::new("/missing/web-1.hex"), None).expect_err("no such file");
        assert_eq!(error.kind.status(), status::OTHER);
        assert!(error.to_string().contains("/missing/web-1.hex"), "{error}");
    }

    #[test]
    fn a_file_that_can_be_read_in_two_ways_needs_a_choice() {
        let hex = HEXLOWER.encode(&KEY);
        let refused = parsed(hex.as_bytes(), None).expect_err("64 letters or 32 bytes");
        assert_eq!(refused, MaterialError::Ambiguous { encoding: Encoding::Hex, decoded: 32, raw: 64 });
        assert!(!refused.to_string().contains(&hex[..8]));
        assert_eq!(parsed(hex.as_bytes(), Some(Encoding::Hex)).as_deref(), Ok(&KEY[..]));
        assert_eq!(parsed(hex.as_bytes(), Some(Encoding::Raw)).as_deref(), Ok(hex.as_bytes()));
        let short = parsed(&hex.as_bytes()[..32], None).expect_err("a key of 16 bytes, or 32 letters");
        assert_eq!(short, MaterialError::Ambiguous { encoding: Encoding::Hex, decoded: 16, raw: 32 });
    }

    #[test]
    fn other_lengths_and_encodings_are_refused() {
        assert_eq!(parsed(&KEY[..31], None), Err(MaterialError::Length(31)));
        assert_eq!(
            parsed(format!("{}\n", HEXLOWER.encode(&KEY[..16])).as_bytes(), None),
            Err(MaterialError::Length(16))
        );
        assert_eq!(parsed(&KEY, Some(Encoding::Hex)), Err(MaterialError::Encoding(Encoding::Hex)));
    }

    #[test]
    fn shortened_text_is_not_taken_for_another_encoding() {
        let hex = "c3".repeat(32);
        for content in [format!("{}\n", &hex[..43]), format!("{}…", &hex[..61]), format!("{}...\n", &hex[..29])] {
            assert_eq!(parsed(content.as_bytes(), None), Err(MaterialError::Incomplete), "{content}");
        }
        for content in [format!("{}\n", &hex[..63]), format!("{}\r\n", &hex[..62]), format!("{}...", &hex[..61])] {
            let refusal = parsed(content.as_bytes(), None).expect_err(&content).to_string();
            assert!(refusal.contains("missing") && !refusal.contains("--encoding"), "{refusal}");
        }
        let raw = b"> \"a raw key, with `marks` in\"  ";
        assert_eq!(parsed(raw, None).as_deref(), Ok(&raw[..]));
    }
}
