//! Identifiers.
//!
//! Replicated state, capsules, disks and audit records contain ids, never names. Names are assigned within a document
//! and may be ambiguous after a partition. Every id is a fixed-size byte string with its own type, so a key id cannot
//! be used as a keyring id. Its text form `prefix_hex` states its type.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use crate::text::trim_copied;

/// The reason why a text is not an id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdError {
    /// The text does not start with the prefix of this type of id.
    #[error("expected an id that starts with `{expected}_`, found `{got}`{}", kind_of(.got))]
    Prefix {
        expected: &'static str,
        /// The input, shortened to 80 characters.
        got: String,
    },
    /// The prefix is not followed by hex digits of the right length.
    #[error("`{expected}_` must be followed by {digits} lower-case hex digits; found `{got}`{}", misprint(.expected, .digits, .got))]
    Digits {
        expected: &'static str,
        /// The required number of hex digits.
        digits: usize,
        /// The input, shortened to 80 characters.
        got: String,
    },
}

/// The object that each prefix stands for, for messages.
const KINDS: [(&str, &str); 14] = [
    ("stm", "a statement"),
    ("doc", "a document"),
    ("mesh", "a mesh"),
    ("ten", "a tenant"),
    ("ns", "a namespace"),
    ("ring", "a keyring"),
    ("key", "a key"),
    ("root", "a root"),
    ("who", "a person, node or agent"),
    ("blob", "a ciphertext"),
    ("ver", "a key's version"),
    ("chg", "the content of a change"),
    ("req", "a request"),
    ("nonce", "a single-use number"),
];

/// Describes an id of another type, for an error message.
fn kind_of(got: &str) -> String {
    let prefix = trim_copied(got).split_once('_').map_or("", |(prefix, _)| prefix).to_ascii_lowercase();
    KINDS.iter().find(|(known, _)| *known == prefix).map_or(String::new(), |(_, kind)| format!(", the id of {kind}"))
}

/// Explains why digits are invalid: shortened as in tables, cut off, or mistyped.
fn misprint(expected: &str, digits: &usize, got: &str) -> String {
    let written = compact(got);
    let written = written.strip_prefix(&format!("{expected}_")).unwrap_or(&written);
    match written.chars().find(|character| !character.is_ascii_hexdigit()) {
        Some('…' | '.') => ": this id is shortened; use `--json` to get the whole id".to_owned(),
        Some(other) => format!(": `{other}` is not a hex digit"),
        None if got.chars().count() < SHOWN => format!(": it has {} digits, not {digits}", written.len()),
        None => format!(": it has more than {digits} digits"),
    }
}

/// The number of characters of an invalid input that an error repeats.
const SHOWN: usize = 80;

/// Removes characters that are often copied along with an id (quotes, spaces, line breaks) and converts it to lower
/// case.
fn compact(text: &str) -> String {
    trim_copied(text).chars().filter(|character| !character.is_whitespace()).map(|c| c.to_ascii_lowercase()).collect()
}

/// Compares ids in the order of their bytes. The first eight usually decide, which saves a call of `memcmp` in every step
/// through a large map.
#[inline]
fn compare(one: &[u8], other: &[u8]) -> Ordering {
    match (one.first_chunk(), other.first_chunk()) {
        (Some(one), Some(other)) if one != other => u64::from_be_bytes(*one).cmp(&u64::from_be_bytes(*other)),
        _ => one.cmp(other),
    }
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident, $len:literal, $prefix:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash)]
        pub struct $name([u8; $len]);

        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> Ordering {
                compare(&self.0, &other.0)
            }
        }

        impl PartialOrd for $name {
            #[inline]
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl $name {
            /// The text prefix of this type of id.
            pub const PREFIX: &'static str = $prefix;
            /// Length in bytes.
            pub const LEN: usize = $len;

            /// Creates an id from its bytes.
            pub const fn from_bytes(bytes: [u8; $len]) -> Self {
                Self(bytes)
            }

            /// Returns the id's bytes.
            pub const fn as_bytes(&self) -> &[u8; $len] {
                &self.0
            }

            /// Returns the first eight hex digits, for tables that have no space for the whole id.
            pub fn short(&self) -> String {
                HEXLOWER.encode(&self.0[..4])
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "_{}"), HEXLOWER.encode(&self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "_{}…"), self.short())
            }
        }

        impl $name {
            /// Parses the exact text form, as programs write it. For user input, call `parse`, which also accepts
            /// capitals, quotes and spaces.
            ///
            /// # Errors
            /// [`IdError`].
            pub fn from_text(text: &str) -> Result<Self, IdError> {
                let got = || text.chars().take(SHOWN).collect::<String>();
                let digits = text
                    .strip_prefix(concat!($prefix, "_"))
                    .ok_or_else(|| IdError::Prefix { expected: $prefix, got: got() })?;
                let bytes = HEXLOWER
                    .decode(digits.as_bytes())
                    .ok()
                    .and_then(|bytes| <[u8; $len]>::try_from(bytes).ok())
                    .ok_or_else(|| IdError::Digits { expected: $prefix, digits: $len * 2, got: got() })?;
                Ok(Self(bytes))
            }
        }

        impl FromStr for $name {
            type Err = IdError;

            fn from_str(text: &str) -> Result<Self, IdError> {
                // The error must contain the original input.
                Self::from_text(text).or_else(|error| Self::from_text(&compact(text)).map_err(|_| error))
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
                s.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                let text = <std::borrow::Cow<'de, str>>::deserialize(d)?;
                Self::from_text(&text).map_err(serde::de::Error::custom)
            }
        }

        impl<C> minicbor::Encode<C> for $name {
            fn encode<W: minicbor::encode::Write>(
                &self,
                e: &mut minicbor::Encoder<W>,
                _: &mut C,
            ) -> Result<(), minicbor::encode::Error<W::Error>> {
                e.bytes(&self.0)?.ok()
            }
        }

        impl<'b, C> minicbor::Decode<'b, C> for $name {
            fn decode(d: &mut minicbor::Decoder<'b>, _: &mut C) -> Result<Self, minicbor::decode::Error> {
                let bytes = d.bytes()?;
                <[u8; $len]>::try_from(bytes)
                    .map(Self)
                    .map_err(|_| minicbor::decode::Error::message(concat!($prefix, " id has the wrong length")))
            }
        }
    };
}

id!(
    /// SHA-256 of a statement's domain and exact payload bytes.
    StatementId,
    32,
    "stm"
);
id!(
    /// A replicated document: the id of the statement that created it.
    DocumentId,
    32,
    "doc"
);
id!(
    /// A mesh: the id of its genesis statement.
    MeshId,
    32,
    "mesh"
);
id!(
    /// A tenant: the id of its genesis statement.
    TenantId,
    32,
    "ten"
);
id!(
    /// A namespace: the id of the statement that created it.
    NamespaceId,
    32,
    "ns"
);
id!(
    /// A keyring: a hash over its document, author and nonce ([`crate::body::keyring_id`]).
    KeyringId,
    32,
    "ring"
);
id!(
    /// A key: a hash over its document, author and nonce ([`crate::body::key_id`]).
    KeyId,
    32,
    "key"
);
id!(
    /// A root: the id of the statement that proposed it.
    RootId,
    32,
    "root"
);
id!(
    /// A party that signs: its Ed25519 public key.
    PrincipalId,
    32,
    "who"
);
id!(
    /// SHA-256 of a ciphertext in the erasable store.
    BlobHash,
    32,
    "blob"
);
id!(
    /// A version of a key: random, so that versions from both sides of a partition do not collide.
    VersionId,
    16,
    "ver"
);
id!(
    /// The hash of a change's tenant and operations. It covers no author, time or block.
    ChangeId,
    32,
    "chg"
);
id!(
    /// A client's request; a retry has the same id.
    RequestId,
    16,
    "req"
);
id!(
    /// A single-use number.
    Nonce,
    16,
    "nonce"
);

impl BlobHash {
    /// Returns the hash of these bytes.
    pub fn of(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes).into())
    }
}

/// A node, which is a principal like any other.
pub type NodeId = PrincipalId;

macro_rules! id_from_statement {
    ($($name:ident),*) => {$(
        impl From<StatementId> for $name {
            fn from(id: StatementId) -> Self {
                Self::from_bytes(*id.as_bytes())
            }
        }

        impl From<$name> for StatementId {
            fn from(id: $name) -> Self {
                Self::from_bytes(*id.as_bytes())
            }
        }
    )*};
}

id_from_statement!(DocumentId, MeshId, TenantId, NamespaceId, RootId);

impl From<MeshId> for DocumentId {
    fn from(id: MeshId) -> Self {
        StatementId::from(id).into()
    }
}

impl From<TenantId> for DocumentId {
    fn from(id: TenantId) -> Self {
        StatementId::from(id).into()
    }
}

impl From<DocumentId> for MeshId {
    fn from(id: DocumentId) -> Self {
        StatementId::from(id).into()
    }
}

impl From<DocumentId> for TenantId {
    fn from(id: DocumentId) -> Self {
        StatementId::from(id).into()
    }
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;

    #[test]
    fn an_id_can_be_parsed_from_its_text() {
        let id = KeyId::from_bytes([7; 32]);
        assert_eq!(id.to_string().parse::<KeyId>(), Ok(id));
    }

    #[test]
    fn an_id_of_another_type_is_rejected() {
        let text = KeyId::from_bytes([7; 32]).to_string();
        assert!(matches!(text.parse::<KeyringId>(), Err(IdError::Prefix { expected: "ring", .. })));
    }

    #[test]
    fn from_text_accepts_only_the_exact_form() {
        let upper = format!("key_{}", "AB".repeat(32));
        for wrong in [&upper, &format!(" {}", upper.to_lowercase()), "key_00"] {
            assert!(matches!(KeyId::from_text(wrong), Err(IdError::Prefix { .. } | IdError::Digits { .. })), "{wrong}");
            assert!(serde_json::from_value::<KeyId>(wrong.into()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn copied_ids_are_accepted_with_quotes_spaces_and_line_breaks() {
        let id = KeyId::from_bytes([0xab; 32]);
        let text = id.to_string();
        let (first, second) = text.split_at(40);
        let copied = [
            format!("  {text}\r\n"),
            format!("\"{text}\","),
            format!("\u{201c}{text}\u{201d}"),
            text.to_uppercase(),
            format!("{first}\n  {second}"),
        ];
        for copied in copied {
            assert_eq!(copied.parse::<KeyId>(), Ok(id), "{copied}");
        }
    }

    #[test]
    fn an_error_explains_why_an_id_is_invalid() {
        let refusal = |text: &str| text.parse::<KeyId>().expect_err(text).to_string();
        assert_snapshot!(
            "invalid-ids",
            refusal(&KeyringId::from_bytes([7; 32]).to_string()),
            refusal("key_4be1…"),
            refusal("key_4be1..."),
            refusal(&format!("key_{}", "0".repeat(63))),
            refusal(&format!("key_{}", "0".repeat(90))),
            refusal(&format!("key_{}O", "0".repeat(63)))
        );
    }
}
