//! Objects whose records no custodian has. Earlier releases lost them if custodians refused a change.
//!
//! Their values may protect data, so clients can still read them by id. What a record said is inferred from the value: an
//! active AES key, or else secret data. The next change by a client stores this as the object's record.

use std::sync::Arc;

use keymesh_wire::body::KeyState;

use super::{Store, UNNAMED};
use crate::kmip::attributes::{self, Attribute, Attributes};
use crate::kmip::enums::{CryptographicAlgorithm, KeyFormatType, ObjectType, ResultReason};
use crate::kmip::failure::Failure;
use crate::kmip::message::seconds;
use crate::kmip::objects::{ObjectId, Record, Stored};
use crate::kmip::tags;
use crate::kmip::ttlv::{Value, Writer};
use crate::service::Object;

/// The Name Type of a text.
const TEXT: u32 = 1;
/// The Secret Data Type of a password.
const PASSWORD: u32 = 1;
/// The Cryptographic Usage Mask for encryption and decryption.
const ENCRYPT_AND_DECRYPT: i32 = 12;

/// Decodes an object of a list. If its record is lost, it has only its first name and its state.
pub(crate) fn as_listed(object: Arc<Object>) -> Option<Stored> {
    if object.gaps.attributes { Some(with_name(object)) } else { Stored::new(object) }
}

/// Returns an object whose record is lost, with what its value reveals.
pub async fn recover(store: &Store<'_>, object: Arc<Object>) -> Result<Stored, Failure> {
    let mut stored = with_name(object);
    tracing::warn!(key = %stored.object.key, "the attributes of a KMIP object are lost; they are inferred from its value");
    if stored.object.state != KeyState::Active {
        return Ok(stored);
    }
    let (bytes, record) = (store.service.read(store.caller, stored.object.key, None).await?.bytes, &mut stored.record);
    if let len @ (16 | 24 | 32) = bytes.len() {
        let attributes = &mut record.attributes;
        attributes.set(attributes::CRYPTOGRAPHIC_ALGORITHM, Value::Enumeration(CryptographicAlgorithm::Aes.number()));
        attributes.set(attributes::CRYPTOGRAPHIC_LENGTH, Value::Integer(len as i32 * 8));
        attributes.set(attributes::CRYPTOGRAPHIC_USAGE_MASK, Value::Integer(ENCRYPT_AND_DECRYPT));
    } else {
        record.object_type = ObjectType::SecretData.number();
        (record.format, record.data_type) = (Some(KeyFormatType::Opaque.number()), Some(PASSWORD));
    }
    Ok(stored)
}

/// Returns an error if the record of an active object is lost, because a search may have missed this object.
pub(crate) fn check_none(objects: &[Arc<Object>]) -> Result<(), Failure> {
    let is_lost = |object: &&Arc<Object>| object.gaps.attributes && object.state == KeyState::Active;
    let Some(lost) = objects.iter().find(is_lost) else { return Ok(()) };
    let (id, key) = (ObjectId::of(&lost.key), lost.key);
    let message = format!(
        "nothing matches, but object {id} has lost its attributes; set them again, or run `keymesh key deactivate {key}` \
         if it is unused"
    );
    Err(Failure::new(ResultReason::GeneralFailure, message))
}

fn with_name(object: Arc<Object>) -> Stored {
    let (mut attributes, created) = (Attributes::default(), seconds(object.created));
    attributes.set(attributes::ACTIVATION_DATE, Value::DateTime(created));
    if !object.name.starts_with(UNNAMED) {
        let mut name = Writer::default();
        name.structure(tags::ATTRIBUTE_VALUE, |writer| {
            writer.text(tags::NAME_VALUE, &object.name);
            writer.enumeration(tags::NAME_TYPE, TEXT);
        });
        attributes.replace(Attribute::from_item(attributes::NAME, &name));
    }
    let format = Some(KeyFormatType::Raw.number());
    let record = Record { format, changed: created, ..Record::new(ObjectType::SymmetricKey, attributes) };
    Stored { id: ObjectId::of(&object.key), object, record }
}
