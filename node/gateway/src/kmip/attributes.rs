//! Attributes in the form of KMIP 1: a name, an index and a value.
//!
//! Values are stored as they were received, so every vendor's attributes come back unchanged. An attribute keeps its
//! index when others are deleted.

use minicbor::{Decode, Encode};

use super::enums::ResultReason;
use super::failure::Failure;
use super::message::Version;
use super::tags;
use super::ttlv::{self, Kind, Structure, Value, Writer};

pub const UNIQUE_IDENTIFIER: &str = "Unique Identifier";
pub const NAME: &str = "Name";
pub const OBJECT_TYPE: &str = "Object Type";
pub(crate) const CRYPTOGRAPHIC_ALGORITHM: &str = "Cryptographic Algorithm";
pub(crate) const CRYPTOGRAPHIC_LENGTH: &str = "Cryptographic Length";
pub(crate) const CRYPTOGRAPHIC_USAGE_MASK: &str = "Cryptographic Usage Mask";
pub(crate) const CRYPTOGRAPHIC_PARAMETERS: &str = "Cryptographic Parameters";
pub(crate) const CERTIFICATE_TYPE: &str = "Certificate Type";
pub(crate) const DIGEST: &str = "Digest";
pub(crate) const STATE: &str = "State";
pub(crate) const INITIAL_DATE: &str = "Initial Date";
pub(crate) const ACTIVATION_DATE: &str = "Activation Date";
pub(crate) const PROCESS_START_DATE: &str = "Process Start Date";
pub(crate) const PROTECT_STOP_DATE: &str = "Protect Stop Date";
pub(crate) const DEACTIVATION_DATE: &str = "Deactivation Date";
pub(crate) const COMPROMISE_OCCURRENCE_DATE: &str = "Compromise Occurrence Date";
pub(crate) const COMPROMISE_DATE: &str = "Compromise Date";
pub(crate) const REVOCATION_REASON: &str = "Revocation Reason";
pub(crate) const LAST_CHANGE_DATE: &str = "Last Change Date";
pub const LINK: &str = "Link";
pub(crate) const SENSITIVE: &str = "Sensitive";
pub(crate) const EXTRACTABLE: &str = "Extractable";

/// The party that may set an attribute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Setter {
    Client,
    /// The client, but only together with the object.
    Creation,
    Server,
}

/// An attribute that KMIP defines. All others belong to vendors, and can have several values of any type.
struct Standard {
    name: &'static str,
    /// The minor version that introduced it.
    since: i32,
    kind: Kind,
    setter: Setter,
    has_instances: bool,
}

const fn single(name: &'static str, since: i32, kind: Kind, setter: Setter) -> Standard {
    Standard { name, since, kind, setter, has_instances: false }
}

const fn several(name: &'static str, since: i32, kind: Kind, setter: Setter) -> Standard {
    Standard { name, since, kind, setter, has_instances: true }
}

const STANDARD: &[Standard] = &[
    single(UNIQUE_IDENTIFIER, 0, Kind::Text, Setter::Server),
    several(NAME, 0, Kind::Structure, Setter::Client),
    single(OBJECT_TYPE, 0, Kind::Enumeration, Setter::Server),
    single(CRYPTOGRAPHIC_ALGORITHM, 0, Kind::Enumeration, Setter::Creation),
    single(CRYPTOGRAPHIC_LENGTH, 0, Kind::Integer, Setter::Creation),
    several(CRYPTOGRAPHIC_PARAMETERS, 0, Kind::Structure, Setter::Client),
    single("Cryptographic Domain Parameters", 0, Kind::Structure, Setter::Creation),
    single(CERTIFICATE_TYPE, 0, Kind::Enumeration, Setter::Creation),
    several(DIGEST, 0, Kind::Structure, Setter::Server),
    single("Operation Policy Name", 0, Kind::Text, Setter::Client),
    single(CRYPTOGRAPHIC_USAGE_MASK, 0, Kind::Integer, Setter::Client),
    single("Lease Time", 0, Kind::Interval, Setter::Server),
    single("Usage Limits", 0, Kind::Structure, Setter::Server),
    single(STATE, 0, Kind::Enumeration, Setter::Server),
    single(INITIAL_DATE, 0, Kind::DateTime, Setter::Server),
    single(ACTIVATION_DATE, 0, Kind::DateTime, Setter::Client),
    single(PROCESS_START_DATE, 0, Kind::DateTime, Setter::Client),
    single(PROTECT_STOP_DATE, 0, Kind::DateTime, Setter::Client),
    single(DEACTIVATION_DATE, 0, Kind::DateTime, Setter::Client),
    single("Destroy Date", 0, Kind::DateTime, Setter::Server),
    single(COMPROMISE_OCCURRENCE_DATE, 0, Kind::DateTime, Setter::Server),
    single(COMPROMISE_DATE, 0, Kind::DateTime, Setter::Server),
    single(REVOCATION_REASON, 0, Kind::Structure, Setter::Server),
    single("Archive Date", 0, Kind::DateTime, Setter::Server),
    several("Object Group", 0, Kind::Text, Setter::Client),
    several(LINK, 0, Kind::Structure, Setter::Client),
    several("Application Specific Information", 0, Kind::Structure, Setter::Client),
    single("Contact Information", 0, Kind::Text, Setter::Client),
    single(LAST_CHANGE_DATE, 0, Kind::DateTime, Setter::Server),
    single("Fresh", 1, Kind::Boolean, Setter::Server),
    several("Alternative Name", 2, Kind::Structure, Setter::Client),
    single("Key Value Present", 2, Kind::Boolean, Setter::Server),
    several("Key Value Location", 2, Kind::Structure, Setter::Client),
    single("Original Creation Date", 2, Kind::DateTime, Setter::Client),
    single("Random Number Generator", 3, Kind::Structure, Setter::Server),
    single("PKCS#12 Friendly Name", 4, Kind::Text, Setter::Client),
    single("Description", 4, Kind::Text, Setter::Client),
    single("Comment", 4, Kind::Text, Setter::Client),
    single(SENSITIVE, 4, Kind::Boolean, Setter::Client),
    single("Always Sensitive", 4, Kind::Boolean, Setter::Server),
    single(EXTRACTABLE, 4, Kind::Boolean, Setter::Client),
    single("Never Extractable", 4, Kind::Boolean, Setter::Server),
];

fn standard(name: &str) -> Option<&'static Standard> {
    STANDARD.iter().find(|known| known.name == name)
}

/// Returns true if an object can have several attributes with this name.
fn has_instances(name: &str) -> bool {
    standard(name).is_none_or(|known| known.has_instances)
}

/// Returns true if clients of this version know the attribute. Others would reject the whole response.
pub(crate) fn is_known_in(name: &str, version: Version) -> bool {
    standard(name).is_none_or(|known| known.since <= version.minor)
}

/// An attribute of an object.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Attribute {
    #[n(0)]
    pub name: String,
    /// Distinguishes the attributes with this name.
    #[n(1)]
    pub index: u32,
    /// The whole item with the tag Attribute Value.
    #[n(2)]
    #[cbor(with = "minicbor::bytes")]
    value: Vec<u8>,
}

impl Attribute {
    pub fn new(name: &str, value: Value<'_>) -> Self {
        let mut writer = Writer::default();
        writer.item(tags::ATTRIBUTE_VALUE, value);
        Self::from_item(name, &writer)
    }

    /// Creates an attribute from an item with the tag Attribute Value.
    pub(crate) fn from_item(name: &str, item: &Writer) -> Self {
        Self { name: name.to_owned(), index: 0, value: item.items().to_vec() }
    }

    /// Reads an Attribute structure.
    ///
    /// # Errors
    /// [`ResultReason::InvalidField`] if the name or value is missing, or the value has another type than the standard
    /// demands.
    pub fn read(attribute: Structure<'_>) -> Result<Self, Failure> {
        let (name, index) = named(attribute)?;
        let value = attribute.find(tags::ATTRIBUTE_VALUE);
        let value = value.ok_or_else(|| Failure::field(format!("the attribute `{name}` has no value")))?;
        if let Some(known) = standard(name).filter(|known| known.kind != value.kind()) {
            let (kind, found) = (known.kind, value.kind());
            return Err(Failure::field(format!("the attribute `{name}` must have the type {kind:?}, not {found:?}")));
        }
        let attribute = Self { index: index.unwrap_or_default(), ..Self::new(name, value) };
        if name == NAME && attribute.name_value().is_none_or(str::is_empty) {
            return Err(Failure::field("the attribute `Name` has no Name Value"));
        }
        Ok(attribute)
    }

    pub fn value(&self) -> Value<'_> {
        match ttlv::parse(&self.value) {
            Ok(item) => item.value,
            Err(error) => unreachable!("values are valid when an attribute is created or loaded: {error}"),
        }
    }

    /// Writes the attribute as clients see it. An index of 0 is left out.
    pub fn write(&self, writer: &mut Writer) {
        writer.structure(tags::ATTRIBUTE, |writer| {
            writer.text(tags::ATTRIBUTE_NAME, &self.name);
            if self.index > 0 {
                writer.integer(tags::ATTRIBUTE_INDEX, self.index as i32);
            }
            writer.append(&self.value);
        });
    }

    /// Returns the text of a Name.
    pub(crate) fn name_value(&self) -> Option<&str> {
        match self.value() {
            Value::Structure(name) => name.text(tags::NAME_VALUE).ok().flatten(),
            _ => None,
        }
    }

    /// Returns true if a client that searches for `filter` wants an object with this attribute. Fields of a structure
    /// that the filter omits can have any value.
    pub fn matches(&self, filter: &Self) -> bool {
        match (self.value(), filter.value()) {
            (Value::Structure(fields), Value::Structure(wanted)) => {
                wanted.items().all(|wanted| fields.items().any(|field| field == wanted))
            }
            (Value::Integer(mask), Value::Integer(wanted)) if self.name == CRYPTOGRAPHIC_USAGE_MASK => {
                mask & wanted == wanted
            }
            (value, wanted) => value == wanted,
        }
    }
}

/// Returns the name and the index in an Attribute structure, or in a request to delete an attribute.
pub fn named(attribute: Structure<'_>) -> Result<(&str, Option<u32>), Failure> {
    let name = attribute.text(tags::ATTRIBUTE_NAME)?.filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| Failure::field("an attribute has no name"))?;
    let index = attribute.integer(tags::ATTRIBUTE_INDEX)?.map(u32::try_from).transpose();
    Ok((name, index.map_err(|_| out_of_bounds(name))?))
}

fn out_of_bounds(name: &str) -> Failure {
    Failure::new(ResultReason::IndexOutOfBounds, format!("the object has no attribute `{name}` with this index"))
}

/// Returns an error if clients may not set this attribute of an existing object.
pub(crate) fn check_change(name: &str) -> Result<(), Failure> {
    match standard(name).map(|known| known.setter) {
        None | Some(Setter::Client) => Ok(()),
        Some(Setter::Creation | Setter::Server) => Err(Failure::denied(format!("clients cannot change `{name}`"))),
    }
}

/// Returns an error if clients may not set this attribute of a new object.
pub(crate) fn check_new(name: &str) -> Result<(), Failure> {
    match standard(name).map(|known| known.setter) {
        None | Some(Setter::Client | Setter::Creation) => Ok(()),
        Some(Setter::Server) => Err(Failure::field(format!("the server determines `{name}`; leave it out"))),
    }
}

/// The attributes of an object, in the order in which they were added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Attributes(#[n(0)] Vec<Attribute>);

impl Attributes {
    pub fn iter(&self) -> std::slice::Iter<'_, Attribute> {
        self.0.iter()
    }

    /// Returns true if all values can be read.
    pub(crate) fn are_valid(&self) -> bool {
        self.iter().all(|attribute| ttlv::parse(&attribute.value).is_ok())
    }

    /// Returns all attributes with this name.
    pub fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Attribute> {
        self.iter().filter(move |attribute| attribute.name == name)
    }

    /// Returns the value of the attribute with this name that has the lowest index.
    pub fn value(&self, name: &str) -> Option<Value<'_>> {
        self.iter().find(|attribute| attribute.name == name).map(Attribute::value)
    }

    /// Returns the texts of all Names.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.named(NAME).filter_map(Attribute::name_value)
    }

    /// Appends a text to all Names.
    pub(crate) fn extend_names(&mut self, suffix: &str) {
        for attribute in self.0.iter_mut().filter(|attribute| attribute.name == NAME) {
            let Value::Structure(fields) = attribute.value() else { continue };
            let mut longer = Writer::default();
            longer.structure(tags::ATTRIBUTE_VALUE, |writer| {
                for field in fields.items() {
                    match field.value {
                        Value::Text(text) => writer.text(field.tag, &format!("{text}{suffix}")),
                        other => writer.item(field.tag, other),
                    }
                }
            });
            attribute.value = longer.items().to_vec();
        }
    }

    pub fn integer(&self, name: &str) -> Option<i32> {
        match self.value(name) {
            Some(Value::Integer(value)) => Some(value),
            _ => None,
        }
    }

    pub fn enumeration(&self, name: &str) -> Option<u32> {
        match self.value(name) {
            Some(Value::Enumeration(value)) => Some(value),
            _ => None,
        }
    }

    pub(crate) fn date(&self, name: &str) -> Option<i64> {
        match self.value(name) {
            Some(Value::DateTime(value)) => Some(value),
            _ => None,
        }
    }

    /// Sets an attribute that has one value.
    pub fn set(&mut self, name: &str, value: Value<'_>) {
        self.replace(Attribute::new(name, value));
    }

    /// Replaces all attributes with the name of the new one.
    pub fn replace(&mut self, new: Attribute) {
        self.remove(&new.name);
        self.0.push(new);
    }

    /// Adds attributes that take precedence. They replace those that can have only one value, and join the others.
    pub(crate) fn combine(&mut self, others: impl IntoIterator<Item = Attribute>) {
        for other in others {
            if !has_instances(&other.name) {
                self.remove(&other.name);
            }
            if !self.named(&other.name).any(|known| known.value == other.value) {
                self.push(other);
            }
        }
    }

    /// Takes all attributes of `other`, which replace those with the same names.
    pub fn merge(&mut self, other: Self) {
        self.0.retain(|attribute| other.value(&attribute.name).is_none());
        self.0.extend(other.0);
    }

    /// Removes all attributes with this name.
    pub fn remove(&mut self, name: &str) {
        self.0.retain(|attribute| attribute.name != name);
    }

    /// Adds an attribute and returns it with its index.
    ///
    /// # Errors
    /// [`ResultReason::IndexOutOfBounds`] if the object already has it and can have only one.
    pub fn add(&mut self, new: Attribute) -> Result<&Attribute, Failure> {
        if self.value(&new.name).is_some() && !has_instances(&new.name) {
            let message = format!("the object already has the attribute `{}`; modify it instead", new.name);
            return Err(Failure::new(ResultReason::IndexOutOfBounds, message));
        }
        Ok(self.push(new))
    }

    fn push(&mut self, mut new: Attribute) -> &Attribute {
        new.index = self.named(&new.name).map(|attribute| attribute.index + 1).max().unwrap_or(0);
        self.0.push(new);
        &self.0[self.0.len() - 1]
    }

    /// Replaces the value of the attribute with this name and index.
    ///
    /// # Errors
    /// [`ResultReason::IndexOutOfBounds`], or [`ResultReason::InvalidField`] if there is no attribute with this name.
    pub(crate) fn modify(&mut self, new: &Attribute) -> Result<(), Failure> {
        let at = self.position(&new.name, Some(new.index))?;
        self.0[at] = new.clone();
        Ok(())
    }

    /// Deletes an attribute and returns it. Without an index, it is the first one with this name.
    ///
    /// # Errors
    /// As for [`Attributes::modify`].
    pub fn delete(&mut self, name: &str, index: Option<u32>) -> Result<Attribute, Failure> {
        let at = self.position(name, index)?;
        Ok(self.0.remove(at))
    }

    fn position(&self, name: &str, index: Option<u32>) -> Result<usize, Failure> {
        if self.value(name).is_none() {
            return Err(Failure::field(format!("the object has no attribute `{name}`")));
        }
        let is_wanted = |known: &Attribute| known.name == name && index.is_none_or(|index| index == known.index);
        self.0.iter().position(is_wanted).ok_or_else(|| out_of_bounds(name))
    }
}
