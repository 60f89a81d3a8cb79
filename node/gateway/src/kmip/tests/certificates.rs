//! Certificates, as Barbican stores them.

use super::super::enums::Operation::{Destroy, Get, GetAttributes, Locate, Register};
use super::super::tags;
use super::super::ttlv::{Value, Writer};
use super::{Client, ask_for, attribute, id, name};

const X509: u32 = 1;

fn register(writer: &mut Writer, certificate_type: Option<u32>, value: &[u8]) {
    writer.enumeration(tags::OBJECT_TYPE, 1);
    writer.structure(tags::TEMPLATE_ATTRIBUTE, |writer| {
        attribute(writer, "Cryptographic Usage Mask", Value::Integer(0));
        name(writer, "image-signer");
    });
    writer.structure(tags::CERTIFICATE, |writer| {
        certificate_type.into_iter().for_each(|number| writer.enumeration(tags::CERTIFICATE_TYPE, number));
        writer.bytes(tags::CERTIFICATE_VALUE, value);
    });
}

#[tokio::test]
async fn barbican_registers_gets_and_destroys_a_certificate() {
    Client::new(2)
        .talk(&[
            (Register, |_, writer| register(writer, Some(X509), &[48; 900]), "Unique Identifier #0"),
            (
                Get,
                |ids, writer| id(writer, &ids[0]),
                "Object Type 1, Unique Identifier #0, Certificate (Certificate Type 1, Certificate Value 900 times 48)",
            ),
            (
                Locate,
                |_, writer| attribute(writer, "Certificate Type", Value::Enumeration(X509)),
                "Unique Identifier #0",
            ),
            (
                GetAttributes,
                |ids, writer| ask_for(writer, &ids[0], &["State"]),
                "Unique Identifier #0, Attribute (Attribute Name `State`, Attribute Value 1)",
            ),
            (Destroy, |ids, writer| id(writer, &ids[0]), "Unique Identifier #0"),
            (Get, |ids, writer| id(writer, &ids[0]), "ItemNotFound"),
        ])
        .await;
}

#[tokio::test]
async fn certificate_needs_a_type_and_a_value_within_the_limit() {
    Client::new(2)
        .talk(&[
            (Register, |_, writer| register(writer, None, &[48; 900]), "InvalidMessage"),
            (Register, |_, writer| register(writer, Some(X509), &[]), "InvalidField"),
            (Register, |_, writer| register(writer, Some(X509), &vec![48; 65 * 1024]), "InvalidField"),
            (Locate, |_, _| {}, ""),
        ])
        .await;
}
