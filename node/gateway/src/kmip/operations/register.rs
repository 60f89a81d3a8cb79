//! Register: stores a key, a certificate, a secret, any other data, or a template.

use keymesh_client::system::randomness;
use keymesh_wire::secret::SecretBytes;
use rand_core::Rng as _;

use super::{Context, new_attributes, respond_with};
use crate::kmip::attributes::{self, Attributes};
use crate::kmip::enums::ObjectType;
use crate::kmip::failure::Failure;
use crate::kmip::objects::Record;
use crate::kmip::tags::{self, Tag};
use crate::kmip::ttlv::{Structure, TtlvError, Value, Writer};

pub async fn run(context: &mut Context<'_>, payload: Structure<'_>) -> Result<Writer, Failure> {
    context.placeholder = None;
    let object_type = payload.enumeration(tags::OBJECT_TYPE)?;
    let object_type = object_type.ok_or(TtlvError::Invalid(tags::OBJECT_TYPE))?;
    let object_type = ObjectType::from_number(object_type).ok_or_else(|| {
        Failure::field("this server stores only keys, certificates, secret data, opaque objects and templates")
    })?;
    let object = payload.structure(object_tag(object_type))?;
    let object = object.ok_or_else(|| Failure::field("the request has no object of the type that it names"))?;
    let attributes = new_attributes::read(&context.store, payload.structure(tags::TEMPLATE_ATTRIBUTE)?).await?;
    let (mut record, value) = read_object(object_type, object, attributes)?;
    if value.is_empty() {
        return Err(Failure::field("the object has no content"));
    }
    context.activate_new(&mut record);
    let object = context.store.create(record, &value, None).await?;
    context.placeholder = Some(object.id);
    Ok(respond_with(object.id))
}

/// Returns the tag of the structure that contains an object.
pub(crate) fn object_tag(object_type: ObjectType) -> Tag {
    match object_type {
        ObjectType::Certificate => tags::CERTIFICATE,
        ObjectType::SymmetricKey => tags::SYMMETRIC_KEY,
        ObjectType::PublicKey => tags::PUBLIC_KEY,
        ObjectType::PrivateKey => tags::PRIVATE_KEY,
        ObjectType::Template => tags::TEMPLATE,
        ObjectType::SecretData => tags::SECRET_DATA,
        ObjectType::OpaqueObject => tags::OPAQUE_OBJECT,
    }
}

fn read_object(
    object_type: ObjectType,
    object: Structure<'_>,
    mut attributes: Attributes,
) -> Result<(Record, SecretBytes), Failure> {
    let mut data_type = None;
    match object_type {
        ObjectType::SymmetricKey | ObjectType::PublicKey | ObjectType::PrivateKey => {}
        ObjectType::SecretData => data_type = object.enumeration(tags::SECRET_DATA_TYPE)?,
        ObjectType::OpaqueObject => {
            let value = object.bytes(tags::OPAQUE_DATA_VALUE)?.unwrap_or_default();
            data_type = object.enumeration(tags::OPAQUE_DATA_TYPE)?;
            return Ok((Record { data_type, ..Record::new(object_type, attributes) }, SecretBytes::copy_of(value)));
        }
        ObjectType::Certificate => {
            // The server only stores the certificate, so it does not parse it.
            let value = object.bytes(tags::CERTIFICATE_VALUE)?.unwrap_or_default();
            let number =
                object.enumeration(tags::CERTIFICATE_TYPE)?.ok_or(TtlvError::Invalid(tags::CERTIFICATE_TYPE))?;
            attributes.set(attributes::CERTIFICATE_TYPE, Value::Enumeration(number));
            let record = Record { data_type: Some(number), ..Record::new(object_type, attributes) };
            return Ok((record, SecretBytes::copy_of(value)));
        }
        ObjectType::Template => {
            // A template has no value, but every key of the mesh has one.
            let value = SecretBytes::build(32, |out| randomness().fill_bytes(out));
            return Ok((Record::new_template(attributes, new_attributes::read_all(object)?), value));
        }
    }
    let block = object.structure(tags::KEY_BLOCK)?.ok_or(TtlvError::Invalid(tags::KEY_BLOCK))?;
    if block.find(tags::KEY_WRAPPING_DATA).is_some() {
        return Err(Failure::unsupported("this server does not store wrapped keys; register the key itself"));
    }
    if let Some(algorithm) = block.enumeration(tags::CRYPTOGRAPHIC_ALGORITHM)? {
        attributes.set(attributes::CRYPTOGRAPHIC_ALGORITHM, Value::Enumeration(algorithm));
    }
    if let Some(length) = block.integer(tags::CRYPTOGRAPHIC_LENGTH)? {
        attributes.set(attributes::CRYPTOGRAPHIC_LENGTH, Value::Integer(length));
    }
    let key_value = block.structure(tags::KEY_VALUE)?.ok_or(TtlvError::Invalid(tags::KEY_VALUE))?;
    let material = key_value.find(tags::KEY_MATERIAL).ok_or(TtlvError::Invalid(tags::KEY_MATERIAL))?;
    let (is_structured, value) = match material {
        Value::Bytes(bytes) => (false, SecretBytes::copy_of(bytes)),
        Value::Structure(fields) => {
            let mut writer = Writer::default();
            fields.items().for_each(|field| writer.item(field.tag, field.value));
            (true, SecretBytes::copy_of(writer.items()))
        }
        _ => return Err(TtlvError::WrongType(tags::KEY_MATERIAL).into()),
    };
    // Clients need the length of a symmetric key to read it.
    if object_type == ObjectType::SymmetricKey && attributes.integer(attributes::CRYPTOGRAPHIC_LENGTH).is_none() {
        attributes.set(attributes::CRYPTOGRAPHIC_LENGTH, Value::Integer(value.len() as i32 * 8));
    }
    let mut record = Record {
        format: Some(block.enumeration(tags::KEY_FORMAT_TYPE)?.ok_or(TtlvError::Invalid(tags::KEY_FORMAT_TYPE))?),
        compression: block.enumeration(tags::KEY_COMPRESSION_TYPE)?,
        data_type,
        is_structured,
        is_registered: true,
        ..Record::new(object_type, attributes)
    };
    record.set_digest(&value);
    Ok((record, value))
}
