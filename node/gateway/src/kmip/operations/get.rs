//! Get: returns an object with its value.
//!
//! The key value contains nothing but the key, because some clients reject attributes in it.

use keymesh_wire::secret::SecretBytes;

use super::Context;
use super::register::object_tag;
use crate::kmip::attributes;
use crate::kmip::enums::{KeyFormatType, ObjectType, ResultReason};
use crate::kmip::failure::Failure;
use crate::kmip::objects::{Record, Stored};
use crate::kmip::rsa;
use crate::kmip::tags;
use crate::kmip::ttlv::{Structure, Value, Writer};

pub async fn run(context: &mut Context<'_>, payload: Structure<'_>) -> Result<Writer, Failure> {
    let id = context.target(payload)?;
    let object = context.store.object(id).await?;
    if payload.find(tags::KEY_WRAPPING_SPECIFICATION).is_some() {
        return Err(Failure::unsupported("this server does not wrap keys; request the key itself"));
    }
    check_release(&object)?;
    let record = &object.record;
    let object_type = ObjectType::from_number(record.object_type);
    let object_type = object_type.ok_or_else(|| Failure::unsupported("a later version created this object"))?;
    let value = match object_type {
        ObjectType::Template => SecretBytes::from_vec(Vec::new()),
        _ => context.store.service.read(context.store.caller, object.object.key, None).await?.bytes,
    };
    let (format, value) = convert(record, payload.enumeration(tags::KEY_FORMAT_TYPE)?, value)?;

    let mut response = Writer::default();
    response.enumeration(tags::OBJECT_TYPE, record.object_type);
    response.text(tags::UNIQUE_IDENTIFIER, &id.to_string());
    response.structure(object_tag(object_type), |writer| match object_type {
        ObjectType::Template => record.template().iter().for_each(|attribute| attribute.write(writer)),
        ObjectType::Certificate => {
            write_number(writer, tags::CERTIFICATE_TYPE, record.data_type);
            writer.bytes(tags::CERTIFICATE_VALUE, value.expose_secret());
        }
        ObjectType::OpaqueObject => {
            write_number(writer, tags::OPAQUE_DATA_TYPE, record.data_type);
            writer.bytes(tags::OPAQUE_DATA_VALUE, value.expose_secret());
        }
        ObjectType::SecretData | ObjectType::SymmetricKey | ObjectType::PublicKey | ObjectType::PrivateKey => {
            write_number(writer, tags::SECRET_DATA_TYPE, record.data_type);
            writer.structure(tags::KEY_BLOCK, |writer| write_key_block(writer, record, format, &value));
        }
    });
    Ok(response)
}

/// Returns an error if the key must stay on the server.
fn check_release(object: &Stored) -> Result<(), Failure> {
    let attributes = &object.record.attributes;
    if object.record.is_delegated {
        return Err(Failure::denied("the key is never released, because it encrypts data on the server"));
    }
    if attributes.value(attributes::SENSITIVE) == Some(Value::Boolean(true))
        || attributes.value(attributes::EXTRACTABLE) == Some(Value::Boolean(false))
    {
        return Err(Failure::denied("the key is Sensitive or not Extractable"));
    }
    Ok(())
}

/// Converts a value to the key format that the client requests.
fn convert(record: &Record, wanted: Option<u32>, value: SecretBytes) -> Result<(Option<u32>, SecretBytes), Failure> {
    let Some(wanted) = wanted.filter(|wanted| record.format.is_some_and(|format| format != *wanted)) else {
        return Ok((record.format, value));
    };
    let format = record.format.and_then(KeyFormatType::from_number).filter(|_| !record.is_structured);
    let converted = match (format, KeyFormatType::from_number(wanted)) {
        // Both stand for the same bytes.
        (Some(KeyFormatType::Raw), Some(KeyFormatType::Opaque))
        | (Some(KeyFormatType::Opaque), Some(KeyFormatType::Raw)) => Some(value),
        (Some(KeyFormatType::Pkcs1), Some(KeyFormatType::Pkcs8)) if record.is(ObjectType::PrivateKey) => {
            Some(rsa::to_pkcs8(&value))
        }
        (Some(KeyFormatType::Pkcs1), Some(KeyFormatType::X509)) if record.is(ObjectType::PublicKey) => {
            Some(rsa::to_x509(&value))
        }
        _ => None,
    };
    let message = "the key cannot be returned in this format; leave out the Key Format Type";
    let converted = converted.ok_or_else(|| Failure::new(ResultReason::KeyFormatTypeNotSupported, message))?;
    Ok((Some(wanted), converted))
}

fn write_key_block(writer: &mut Writer, record: &Record, format: Option<u32>, value: &SecretBytes) {
    write_number(writer, tags::KEY_FORMAT_TYPE, format);
    write_number(writer, tags::KEY_COMPRESSION_TYPE, record.compression);
    writer.structure(tags::KEY_VALUE, |writer| {
        if record.is_structured {
            writer.structure(tags::KEY_MATERIAL, |writer| writer.append(value.expose_secret()));
        } else {
            writer.bytes(tags::KEY_MATERIAL, value.expose_secret());
        }
    });
    write_number(
        writer,
        tags::CRYPTOGRAPHIC_ALGORITHM,
        record.attributes.enumeration(attributes::CRYPTOGRAPHIC_ALGORITHM),
    );
    if let Some(length) = record.attributes.integer(attributes::CRYPTOGRAPHIC_LENGTH) {
        writer.integer(tags::CRYPTOGRAPHIC_LENGTH, length);
    }
}

fn write_number(writer: &mut Writer, tag: tags::Tag, value: Option<u32>) {
    if let Some(value) = value {
        writer.enumeration(tag, value);
    }
}
