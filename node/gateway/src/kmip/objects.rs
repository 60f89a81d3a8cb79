//! How a KMIP object is stored: its value is the key material, and everything else is a [`Record`] in the object's
//! attributes.
//!
//! An object's state follows from its dates, as KMIP defines it. Revoking a key therefore changes only its record:
//! clients may still read the key, because they have to decrypt old data. To withhold a key, an admin changes its state
//! in the mesh, which clients see here as Deactivated or Compromised. Destroying a key changes its state in the mesh as
//! well.

use std::fmt;
use std::sync::Arc;

use data_encoding::HEXLOWER_PERMISSIVE;
use keymesh_wire::body::KeyState;
use keymesh_wire::codec;
use keymesh_wire::ids::KeyId;
use keymesh_wire::secret::SecretBytes;
use minicbor::{Decode, Encode};

use super::attributes::{self, Attribute, Attributes};
use super::enums::{CryptographicAlgorithm, LinkType, ObjectType, SHA_256, State};
use super::failure::Failure;
use super::message::{Version, seconds};
use super::tags;
use super::ttlv::{Value, Writer};
use crate::cipher;
use crate::service::{ATTRIBUTE_BYTES, Object};

/// The first bytes of a record, which other protocols' attributes lack.
const MAGIC: &[u8] = b"kmip\x01";
/// The length from which a random key cannot be guessed.
const MIN_DIGESTED_BYTES: usize = 16;

/// A KMIP Unique Identifier: a UUID that starts like the key's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId([u8; 16]);

impl ObjectId {
    /// Returns the id of a key. It has the form of a random UUID, because the key's id is a hash.
    pub fn of(key: &KeyId) -> Self {
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&key.as_bytes()[..16]);
        bytes[6] = (bytes[6] & 0x0f) | 0x40;
        bytes[8] = (bytes[8] & 0x3f) | 0x80;
        Self(bytes)
    }

    pub fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// Returns the id with this text. Other texts cannot be ids of this server.
    pub fn parse(text: &str) -> Option<Self> {
        let digits = text.replace('-', "");
        HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok()?.try_into().ok().map(Self)
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, byte) in self.0.iter().enumerate() {
            let hyphen = if matches!(at, 4 | 6 | 8 | 10) { "-" } else { "" };
            write!(f, "{hyphen}{byte:02x}")?;
        }
        Ok(())
    }
}

/// Everything that is stored about an object, except its value.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Record {
    #[n(0)]
    pub object_type: u32,
    /// The Key Format Type; absent for objects without a key block.
    #[n(1)]
    pub format: Option<u32>,
    /// The Key Compression Type.
    #[n(2)]
    pub compression: Option<u32>,
    /// The Secret Data Type, Opaque Data Type or Certificate Type.
    #[n(3)]
    pub data_type: Option<u32>,
    /// True if the key material is a structure, whose items are the value.
    #[n(4)]
    pub is_structured: bool,
    /// True if a client brought the key material.
    #[n(5)]
    pub is_registered: bool,
    /// True if clients use the key only through Encrypt and Decrypt. It is then never returned.
    #[n(6)]
    pub is_delegated: bool,
    /// The time of the last change, in seconds.
    #[n(7)]
    pub changed: i64,
    #[n(8)]
    pub attributes: Attributes,
    /// The attributes that a template gives to new objects, if they are not its own.
    #[n(9)]
    pub content: Option<Attributes>,
}

impl Record {
    /// Decodes the record of an object, with the names that it has now.
    pub(crate) fn of(object: &Object) -> Option<Self> {
        let mut record = Self::from_bytes(&object.attributes)?;
        if let Some(suffix) = &object.suffix {
            record.attributes.extend_names(suffix);
        }
        Some(record)
    }

    pub fn new(object_type: ObjectType, attributes: Attributes) -> Self {
        Self {
            object_type: object_type.number(),
            format: None,
            compression: None,
            data_type: None,
            is_structured: false,
            is_registered: false,
            is_delegated: false,
            changed: 0,
            attributes,
            content: None,
        }
    }

    /// Returns the record of a template with its own attributes, and those for new objects. KMIP 1.0 does not distinguish
    /// them, so a name in the content is the template's.
    pub(crate) fn new_template(mut own: Attributes, content: Attributes) -> Self {
        let has_only_names = own.iter().all(|attribute| attribute.name == attributes::NAME);
        own.combine(content.iter().filter(|attribute| has_only_names || attribute.name == attributes::NAME).cloned());
        Self { content: (!has_only_names).then_some(content), ..Self::new(ObjectType::Template, own) }
    }

    /// Returns the content of a template.
    pub(crate) fn template(&self) -> &Attributes {
        self.content.as_ref().unwrap_or(&self.attributes)
    }

    /// Encodes the record.
    ///
    /// # Errors
    /// [`Failure`] if it is too large.
    pub fn to_bytes(&self) -> Result<Vec<u8>, Failure> {
        let bytes = [MAGIC, codec::encode(self).as_slice()].concat();
        if bytes.len() > ATTRIBUTE_BYTES {
            let limit = ATTRIBUTE_BYTES / 1024;
            return Err(Failure::field(format!("the object's attributes would exceed {limit} KiB; shorten them")));
        }
        Ok(bytes)
    }

    /// Decodes a record; `None` if another protocol created the object.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let record: Self = codec::decode(bytes.strip_prefix(MAGIC)?, ATTRIBUTE_BYTES).ok()?;
        (record.attributes.are_valid() && record.template().are_valid()).then_some(record)
    }

    pub(crate) fn is(&self, object_type: ObjectType) -> bool {
        self.object_type == object_type.number()
    }

    /// Returns true for a key that can encrypt data on the server: an AES key with 256 bits that this server created.
    pub(crate) fn can_encrypt(&self) -> bool {
        let algorithm = self.attributes.enumeration(attributes::CRYPTOGRAPHIC_ALGORITHM);
        let is_aes = algorithm == Some(CryptographicAlgorithm::Aes.number());
        let has_256_bits = self.attributes.integer(attributes::CRYPTOGRAPHIC_LENGTH) == Some(256);
        self.is(ObjectType::SymmetricKey) && !self.is_registered && is_aes && has_256_bits
    }

    /// Sets the digest of a key. Passwords and short keys have none, because it would confirm guesses.
    pub(crate) fn set_digest(&mut self, value: &SecretBytes) {
        self.attributes.remove(attributes::DIGEST);
        let is_key =
            [ObjectType::SymmetricKey, ObjectType::PublicKey, ObjectType::PrivateKey].map(|kind| self.is(kind));
        if value.len() < MIN_DIGESTED_BYTES || !is_key.contains(&true) {
            return;
        }
        let mut fields = Writer::default();
        fields.structure(tags::ATTRIBUTE_VALUE, |writer| {
            writer.enumeration(tags::HASHING_ALGORITHM, SHA_256);
            writer.bytes(tags::DIGEST_VALUE, &cipher::hash(value.expose_secret()));
        });
        self.attributes.replace(Attribute::from_item(attributes::DIGEST, &fields));
    }

    /// Returns the digest with the format of the key that it covers, as KMIP 1.1 and later require.
    fn digest_with_format(&self) -> Option<Attribute> {
        let (Value::Structure(stored), format) = (self.attributes.value(attributes::DIGEST)?, self.format?) else {
            return None;
        };
        let mut fields = Writer::default();
        fields.structure(tags::ATTRIBUTE_VALUE, |writer| {
            stored.items().for_each(|field| writer.item(field.tag, field.value));
            writer.enumeration(tags::KEY_FORMAT_TYPE, format);
        });
        Some(Attribute::from_item(attributes::DIGEST, &fields))
    }
}

/// Returns a Link to another object.
pub fn link(link_type: LinkType, target: ObjectId) -> Attribute {
    let mut fields = Writer::default();
    fields.structure(tags::ATTRIBUTE_VALUE, |writer| {
        writer.enumeration(tags::LINK_TYPE, link_type.number());
        writer.text(tags::LINKED_OBJECT_IDENTIFIER, &target.to_string());
    });
    Attribute::from_item(attributes::LINK, &fields)
}

/// An object with its decoded record.
#[derive(Debug, Clone)]
pub struct Stored {
    pub id: ObjectId,
    pub object: Arc<Object>,
    pub record: Record,
}

impl Stored {
    /// Decodes an object; `None` if it is destroyed or belongs to another protocol.
    pub fn new(object: Arc<Object>) -> Option<Self> {
        let record = Record::of(&object)?;
        let stored = Self { id: ObjectId::of(&object.key), object, record };
        (stored.object.state != KeyState::Destroyed).then_some(stored)
    }

    /// Returns the object's state at a time.
    pub fn state(&self, now: i64) -> State {
        let attributes = &self.record.attributes;
        // The gateway that activated or revoked the key may have a clock that is ahead of this one.
        let now = now.max(self.record.changed);
        let has_passed = |date| attributes.date(date).is_some_and(|date| date <= now);
        let is_compromised = attributes.date(attributes::COMPROMISE_DATE).is_some();
        match self.object.state {
            KeyState::Destroyed if is_compromised => State::DestroyedCompromised,
            KeyState::Destroyed => State::Destroyed,
            KeyState::Compromised => State::Compromised,
            _ if is_compromised => State::Compromised,
            KeyState::Deactivated | KeyState::Suspended => State::Deactivated,
            KeyState::Active if has_passed(attributes::DEACTIVATION_DATE) => State::Deactivated,
            KeyState::Active if has_passed(attributes::ACTIVATION_DATE) => State::Active,
            KeyState::Active => State::PreActive,
        }
    }

    /// Returns true if the object has a state. Templates and opaque objects have none.
    pub(crate) fn has_state(&self) -> bool {
        !self.record.is(ObjectType::Template) && !self.record.is(ObjectType::OpaqueObject)
    }

    /// Returns an error if clients may not change this date any more, because a key would return from a later state.
    ///
    /// # Errors
    /// [`Failure`] with Permission Denied.
    pub(crate) fn check_date_change(&self, name: &str, now: i64) -> Result<(), Failure> {
        let state = self.state(now);
        let may_change = match name {
            attributes::ACTIVATION_DATE => state == State::PreActive,
            attributes::DEACTIVATION_DATE => state <= State::Active,
            _ => true,
        };
        if may_change { Ok(()) } else { Err(Failure::denied(format!("`{name}` cannot change: the key is {state:?}"))) }
    }

    /// Returns the attributes with this name, including those that the server computes.
    pub(crate) fn attributes(&self, name: &str, version: Version, now: i64) -> Vec<Attribute> {
        let id = self.id.to_string();
        let value = match name {
            attributes::UNIQUE_IDENTIFIER => Value::Text(&id),
            attributes::OBJECT_TYPE => Value::Enumeration(self.record.object_type),
            attributes::STATE if self.has_state() => Value::Enumeration(self.state(now).number()),
            attributes::INITIAL_DATE => Value::DateTime(seconds(self.object.created)),
            attributes::LAST_CHANGE_DATE => Value::DateTime(self.record.changed),
            attributes::DIGEST if version.minor > 0 => return self.record.digest_with_format().into_iter().collect(),
            _ => return self.record.attributes.named(name).cloned().collect(),
        };
        vec![Attribute::new(name, value)]
    }

    /// Returns the names of all attributes, each once.
    pub(crate) fn attribute_names(&self) -> Vec<&str> {
        let mut names = vec![attributes::UNIQUE_IDENTIFIER, attributes::OBJECT_TYPE];
        if self.has_state() {
            names.push(attributes::STATE);
        }
        names.extend([attributes::INITIAL_DATE, attributes::LAST_CHANGE_DATE]);
        for attribute in self.record.attributes.iter() {
            if !names.contains(&attribute.name.as_str()) {
                names.push(&attribute.name);
            }
        }
        names
    }

    /// Returns true if this object replaced the other one, whose names it took.
    pub(crate) fn replaces(&self, other: &Self) -> bool {
        self.links_to(LinkType::ReplacedObject, other)
    }

    pub(crate) fn links_to(&self, link_type: LinkType, other: &Self) -> bool {
        let wanted = link(link_type, other.id);
        self.record.attributes.named(attributes::LINK).any(|link| link.matches(&wanted))
    }
}
