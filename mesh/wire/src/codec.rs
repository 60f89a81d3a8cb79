//! Strict decoding: each value has exactly one encoding.
//!
//! Ids and signatures cover exact bytes, so a value with two encodings would have two ids. Decoding therefore requires
//! that encoding the result again yields the same bytes. This also rejects trailing bytes, non-minimal heads, duplicate
//! or unordered map keys, and indefinite lengths.

use minicbor::{Decode, Encode};

/// The reason why bytes cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The input exceeds the limit for this type.
    #[error("{got} bytes; the limit is {limit}")]
    TooLong { got: usize, limit: usize },
    /// Not CBOR, or not the structure of this type.
    #[error("malformed encoding: {0}")]
    Malformed(String),
    /// The bytes are not the canonical encoding of the value.
    #[error("not the canonical encoding of its value")]
    NotCanonical,
}

/// Returns the canonical encoding of `value`.
pub fn encode<T: Encode<()>>(value: &T) -> Vec<u8> {
    match minicbor::to_vec(value) {
        Ok(bytes) => bytes,
        // Writing into a Vec cannot fail, and none of our types refuses to be encoded.
        Err(never) => unreachable!("encoding into memory failed: {never}"),
    }
}

/// Decodes a value from at most `limit` bytes, which must be its canonical encoding.
pub fn decode<'b, T: Decode<'b, ()> + Encode<()>>(bytes: &'b [u8], limit: usize) -> Result<T, CodecError> {
    if bytes.len() > limit {
        return Err(CodecError::TooLong { got: bytes.len(), limit });
    }
    let value: T = minicbor::decode(bytes).map_err(|error| CodecError::Malformed(error.to_string()))?;
    if encode(&value) != bytes {
        return Err(CodecError::NotCanonical);
    }
    Ok(value)
}

/// Bytes as base64url text without padding, for JSON: `#[serde(with = "keymesh_wire::codec::base64")]`.
pub mod base64 {
    use data_encoding::BASE64URL_NOPAD;
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    /// Encodes bytes as text.
    pub fn serialize<S: Serializer>(bytes: &[u8], s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&BASE64URL_NOPAD.encode(bytes))
    }

    /// Decodes bytes from text.
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<u8>, D::Error> {
        let text = <std::borrow::Cow<'de, str>>::deserialize(d)?;
        BASE64URL_NOPAD.decode(text.as_bytes()).map_err(|_| D::Error::custom("expected base64url without padding"))
    }
}

/// Several byte strings as base64url texts: `#[serde(with = "keymesh_wire::codec::base64_list")]`.
pub mod base64_list {
    use data_encoding::BASE64URL_NOPAD;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    /// Encodes each byte string as text.
    pub fn serialize<S: Serializer>(list: &[Vec<u8>], s: S) -> Result<S::Ok, S::Error> {
        list.iter().map(|bytes| BASE64URL_NOPAD.encode(bytes)).collect::<Vec<_>>().serialize(s)
    }

    /// Decodes each byte string from text.
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<Vec<u8>>, D::Error> {
        Vec::<String>::deserialize(d)?
            .iter()
            .map(|text| BASE64URL_NOPAD.decode(text.as_bytes()))
            .collect::<Result<_, _>>()
            .map_err(|_| D::Error::custom("expected base64url without padding"))
    }
}

/// Bytes that may be absent, as base64url text: `#[serde(default, with = "keymesh_wire::codec::base64_option")]`.
pub(crate) mod base64_option {
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    /// Encodes bytes as text.
    pub fn serialize<S: Serializer>(bytes: &Option<Vec<u8>>, s: S) -> Result<S::Ok, S::Error> {
        bytes.as_ref().map(|bytes| data_encoding::BASE64URL_NOPAD.encode(bytes)).serialize(s)
    }

    /// Decodes bytes from text.
    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Option<Vec<u8>>, D::Error> {
        let decode = |text: String| data_encoding::BASE64URL_NOPAD.decode(text.as_bytes());
        let bytes = Option::<String>::deserialize(d)?.map(decode).transpose();
        bytes.map_err(|_| D::Error::custom("expected base64url without padding"))
    }
}
