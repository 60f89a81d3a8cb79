//! KMIP's binary encoding: each item consists of a tag, a type, a length and a value (TTLV).
//!
//! [`parse`] checks a whole message once, including its limits. Reading its items afterwards copies nothing, so secrets
//! stay in the buffer in which they arrived. [`Writer`] wipes each of its buffers.

use std::fmt;

use zeroize::Zeroizing;

use super::tags::Tag;

/// The maximum number of structures around an item, and itself.
pub(crate) const MAX_DEPTH: usize = 16;
/// The maximum number of items in a message.
pub(crate) const MAX_ITEMS: usize = 8192;
/// The bytes before a value: tag, type and length.
pub const HEADER_BYTES: usize = 8;

/// The reason why bytes are not a valid message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TtlvError {
    #[error("the message ends within an item")]
    Truncated,
    #[error("bytes follow the end of the message")]
    Trailing,
    #[error("{tag} has the unknown type {code}")]
    UnknownType { tag: Tag, code: u8 },
    #[error("{tag} has {length} bytes, which its type does not permit")]
    Length { tag: Tag, length: usize },
    #[error("{0} has an invalid value")]
    Invalid(Tag),
    #[error("{0} has another type than expected")]
    WrongType(Tag),
    #[error("more than {MAX_DEPTH} structures are nested")]
    TooDeep,
    #[error("it has more than {MAX_ITEMS} items")]
    TooMany,
}

/// The type of a value, with its code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    Structure = 1,
    Integer = 2,
    LongInteger = 3,
    BigInteger = 4,
    Enumeration = 5,
    Boolean = 6,
    Text = 7,
    Bytes = 8,
    DateTime = 9,
    Interval = 10,
}

/// A value in a message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Value<'m> {
    Structure(Structure<'m>),
    Integer(i32),
    LongInteger(i64),
    BigInteger(&'m [u8]),
    Enumeration(u32),
    Boolean(bool),
    Text(&'m str),
    Bytes(&'m [u8]),
    /// Seconds since 1970.
    DateTime(i64),
    /// Seconds.
    Interval(u32),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Item<'m> {
    pub tag: Tag,
    pub value: Value<'m>,
}

/// The items of a structure. [`parse`] has checked them.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Structure<'m>(&'m [u8]);

/// Reads a message, which is a single item.
///
/// # Errors
/// [`TtlvError`].
pub fn parse(message: &[u8]) -> Result<Item<'_>, TtlvError> {
    let mut items = MAX_ITEMS;
    let (item, rest) = check(message, MAX_DEPTH, &mut items)?;
    if rest.is_empty() { Ok(item) } else { Err(TtlvError::Trailing) }
}

/// Checks the first item and everything in it. Returns it with the bytes that follow.
fn check<'m>(bytes: &'m [u8], depth: usize, items: &mut usize) -> Result<(Item<'m>, &'m [u8]), TtlvError> {
    *items = items.checked_sub(1).ok_or(TtlvError::TooMany)?;
    let (item, rest) = read(bytes)?;
    if let Value::Structure(Structure(mut content)) = item.value {
        let depth = depth.checked_sub(1).ok_or(TtlvError::TooDeep)?;
        while !content.is_empty() {
            (_, content) = check(content, depth, items)?;
        }
    }
    Ok((item, rest))
}

/// Reads the first item, but not the content of a structure.
fn read(bytes: &[u8]) -> Result<(Item<'_>, &[u8]), TtlvError> {
    let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>().ok_or(TtlvError::Truncated)?;
    let [first, second, third, code, length @ ..] = *header;
    let tag = Tag::from_bytes([first, second, third]);
    let length = u32::from_be_bytes(length) as usize;
    let padded = length.checked_next_multiple_of(8).ok_or(TtlvError::Truncated)?;
    let (value, rest) = rest.split_at_checked(padded).ok_or(TtlvError::Truncated)?;
    let value = &value[..length];
    let value = match code {
        1 => Value::Structure(Structure(value)),
        2 => Value::Integer(i32::from_be_bytes(fixed(tag, value)?)),
        3 => Value::LongInteger(i64::from_be_bytes(fixed(tag, value)?)),
        4 if length == padded => Value::BigInteger(value),
        4 => return Err(TtlvError::Length { tag, length }),
        5 => Value::Enumeration(u32::from_be_bytes(fixed(tag, value)?)),
        6 => match u64::from_be_bytes(fixed(tag, value)?) {
            0 => Value::Boolean(false),
            1 => Value::Boolean(true),
            _ => return Err(TtlvError::Invalid(tag)),
        },
        7 => Value::Text(std::str::from_utf8(value).map_err(|_| TtlvError::Invalid(tag))?),
        8 => Value::Bytes(value),
        9 => Value::DateTime(i64::from_be_bytes(fixed(tag, value)?)),
        10 => Value::Interval(u32::from_be_bytes(fixed(tag, value)?)),
        code => return Err(TtlvError::UnknownType { tag, code }),
    };
    Ok((Item { tag, value }, rest))
}

fn fixed<const N: usize>(tag: Tag, value: &[u8]) -> Result<[u8; N], TtlvError> {
    value.try_into().map_err(|_| TtlvError::Length { tag, length: value.len() })
}

/// Defines a method for each type of field.
macro_rules! fields {
    ($($method:ident: $value:ident($content:ty);)+) => {$(
        /// Returns the first item with this tag, if there is one.
        ///
        /// # Errors
        /// [`TtlvError::WrongType`].
        pub fn $method(self, tag: Tag) -> Result<Option<$content>, TtlvError> {
            match self.find(tag) {
                None => Ok(None),
                Some(Value::$value(content)) => Ok(Some(content)),
                Some(_) => Err(TtlvError::WrongType(tag)),
            }
        }
    )+};
}

impl<'m> Structure<'m> {
    /// Returns the items in their order.
    pub fn items(self) -> impl Iterator<Item = Item<'m>> {
        let mut rest = self.0;
        std::iter::from_fn(move || {
            // The content is valid, so this fails only at its end.
            let (item, after) = read(rest).ok()?;
            rest = after;
            Some(item)
        })
    }

    /// Returns the values of all items with this tag.
    pub fn all(self, tag: Tag) -> impl Iterator<Item = Value<'m>> {
        self.items().filter(move |item| item.tag == tag).map(|item| item.value)
    }

    /// Returns the value of the first item with this tag.
    pub fn find(self, tag: Tag) -> Option<Value<'m>> {
        self.all(tag).next()
    }

    fields! {
        structure: Structure(Structure<'m>);
        integer: Integer(i32);
        enumeration: Enumeration(u32);
        boolean: Boolean(bool);
        text: Text(&'m str);
        bytes: Bytes(&'m [u8]);
        date: DateTime(i64);
        interval: Interval(u32);
    }
}

impl Value<'_> {
    pub fn kind(&self) -> Kind {
        match self {
            Self::Structure(_) => Kind::Structure,
            Self::Integer(_) => Kind::Integer,
            Self::LongInteger(_) => Kind::LongInteger,
            Self::BigInteger(_) => Kind::BigInteger,
            Self::Enumeration(_) => Kind::Enumeration,
            Self::Boolean(_) => Kind::Boolean,
            Self::Text(_) => Kind::Text,
            Self::Bytes(_) => Kind::Bytes,
            Self::DateTime(_) => Kind::DateTime,
            Self::Interval(_) => Kind::Interval,
        }
    }
}

/// Prints the structure without texts and bytes, which can be secret.
impl fmt::Debug for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Structure(content) => content.fmt(f),
            Self::Integer(value) => write!(f, "Integer({value})"),
            Self::LongInteger(value) => write!(f, "LongInteger({value})"),
            Self::Enumeration(value) => write!(f, "Enumeration({value})"),
            Self::Boolean(value) => write!(f, "Boolean({value})"),
            Self::DateTime(value) => write!(f, "DateTime({value})"),
            Self::Interval(value) => write!(f, "Interval({value})"),
            Self::Text(value) => write!(f, "Text({} bytes)", value.len()),
            Self::Bytes(value) | Self::BigInteger(value) => write!(f, "{:?}({} bytes)", self.kind(), value.len()),
        }
    }
}

impl fmt::Debug for Item<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {:?}", self.tag, self.value)
    }
}

impl fmt::Debug for Structure<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.items()).finish()
    }
}

/// Writes items into memory that is wiped on drop.
#[derive(Default)]
pub struct Writer {
    bytes: Zeroizing<Vec<u8>>,
}

impl Writer {
    /// Writes a structure with the items that `content` writes.
    pub fn structure(&mut self, tag: Tag, content: impl FnOnce(&mut Self)) {
        self.header(tag, Kind::Structure, 0);
        let start = self.bytes.len();
        content(self);
        let length = (self.bytes.len() - start) as u32;
        self.bytes[start - 4..start].copy_from_slice(&length.to_be_bytes());
    }

    /// Writes any item. Values of a message get the canonical padding.
    pub fn item(&mut self, tag: Tag, value: Value<'_>) {
        let kind = value.kind();
        match value {
            Value::Structure(content) => {
                self.structure(tag, |writer| content.items().for_each(|item| writer.item(item.tag, item.value)));
            }
            Value::Integer(value) => self.value(tag, kind, &value.to_be_bytes()),
            Value::LongInteger(value) | Value::DateTime(value) => self.value(tag, kind, &value.to_be_bytes()),
            Value::Enumeration(value) | Value::Interval(value) => self.value(tag, kind, &value.to_be_bytes()),
            Value::Boolean(value) => self.value(tag, kind, &u64::from(value).to_be_bytes()),
            Value::Text(value) => self.value(tag, kind, value.as_bytes()),
            Value::Bytes(value) | Value::BigInteger(value) => self.value(tag, kind, value),
        }
    }

    pub fn text(&mut self, tag: Tag, value: &str) {
        self.item(tag, Value::Text(value));
    }

    pub fn bytes(&mut self, tag: Tag, value: &[u8]) {
        self.item(tag, Value::Bytes(value));
    }

    pub fn integer(&mut self, tag: Tag, value: i32) {
        self.item(tag, Value::Integer(value));
    }

    pub fn enumeration(&mut self, tag: Tag, value: u32) {
        self.item(tag, Value::Enumeration(value));
    }

    /// Writes items that another writer has written.
    pub fn append(&mut self, items: &[u8]) {
        let needed = self.bytes.len() + items.len();
        if needed > self.bytes.capacity() {
            // A growing vector would leave an unwiped copy.
            let mut larger = Zeroizing::new(Vec::with_capacity(needed * 2));
            larger.extend_from_slice(&self.bytes);
            self.bytes = larger;
        }
        self.bytes.extend_from_slice(items);
    }

    /// Returns the written items.
    pub fn items(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the written items.
    pub fn finish(self) -> Zeroizing<Vec<u8>> {
        self.bytes
    }

    fn header(&mut self, tag: Tag, kind: Kind, length: usize) {
        let [first, second, third] = tag.to_bytes();
        self.append(&[first, second, third, kind as u8]);
        self.append(&(length as u32).to_be_bytes());
    }

    fn value(&mut self, tag: Tag, kind: Kind, value: &[u8]) {
        self.header(tag, kind, value.len());
        self.append(value);
        self.append(&[0; 8][..value.len().next_multiple_of(8) - value.len()]);
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Writer({} bytes)", self.bytes.len())
    }
}
