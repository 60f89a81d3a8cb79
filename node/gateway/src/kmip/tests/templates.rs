//! Attributes that new objects get from templates and from their request.

use super::super::attributes::Attributes;
use super::super::enums::ObjectType;
use super::super::enums::Operation::{Create, CreateKeyPair, Get, GetAttributes, Register};
use super::super::objects::Record;
use super::super::tags;
use super::super::ttlv::{Value, Writer};
use super::{Client, ask_for, attribute, create, id, name, name_attribute};

fn text(writer: &mut Writer, name: &str, value: &str) {
    attribute(writer, name, Value::Text(value));
}

fn register(writer: &mut Writer, own: fn(&mut Writer), content: fn(&mut Writer)) {
    writer.enumeration(tags::OBJECT_TYPE, 6);
    writer.structure(tags::TEMPLATE_ATTRIBUTE, own);
    writer.structure(tags::TEMPLATE, content);
}

fn use_template(writer: &mut Writer, name: &str) {
    writer.item(tags::NAME, name_attribute(name).value());
}

/// The rules that the case `TC-312-12` of OASIS checks.
#[tokio::test]
async fn an_object_gets_the_values_of_template_and_request_but_not_those_about_the_template() {
    Client::new(2)
        .talk(&[
            (
                Register,
                |_, writer| {
                    let own = |writer: &mut Writer| {
                        name(writer, "disks");
                        text(writer, "x-ID", "own");
                    };
                    register(writer, own, |writer| text(writer, "x-ID", "template"));
                },
                "Unique Identifier #0",
            ),
            (
                Create,
                |_, writer| {
                    create(writer, |writer| {
                        use_template(writer, "disks");
                        text(writer, "x-ID", "request");
                    });
                },
                "Object Type 2, Unique Identifier #1",
            ),
            (
                GetAttributes,
                |ids, writer| ask_for(writer, &ids[1], &["x-ID", "Name"]),
                "Unique Identifier #1, Attribute (Attribute Name `x-ID`, Attribute Value `template`), \
                 Attribute (Attribute Name `x-ID`, Attribute Index 1, Attribute Value `request`)",
            ),
            (
                GetAttributes,
                |ids, writer| ask_for(writer, &ids[0], &["x-ID"]),
                "Unique Identifier #0, Attribute (Attribute Name `x-ID`, Attribute Value `own`)",
            ),
            (
                Get,
                |ids, writer| id(writer, &ids[0]),
                "Object Type 6, Unique Identifier #0, Template (Attribute (Attribute Name `x-ID`, Attribute Value `template`))",
            ),
        ])
        .await;
}

#[tokio::test]
async fn a_single_value_comes_from_the_request_or_the_last_template() {
    fn content(writer: &mut Writer, contact: &str) {
        text(writer, "Contact Information", contact);
        text(writer, "Object Group", "disks");
        attribute(writer, "Cryptographic Length", Value::Integer(128));
    }
    Client::new(1)
        .talk(&[
            (
                Register,
                |_, writer| register(writer, |writer| name(writer, "a"), |writer| content(writer, "first")),
                "Unique Identifier #0",
            ),
            (
                Register,
                |_, writer| register(writer, |writer| name(writer, "b"), |writer| content(writer, "last")),
                "Unique Identifier #1",
            ),
            (
                Create,
                |_, writer| create(writer, |writer| ["a", "b"].into_iter().for_each(|name| use_template(writer, name))),
                "Object Type 2, Unique Identifier #2",
            ),
            (
                GetAttributes,
                |ids, writer| {
                    ask_for(writer, &ids[2], &["Contact Information", "Object Group", "Cryptographic Length"])
                },
                "Unique Identifier #2, Attribute (Attribute Name `Contact Information`, Attribute Value `last`), \
                 Attribute (Attribute Name `Object Group`, Attribute Value `disks`), \
                 Attribute (Attribute Name `Cryptographic Length`, Attribute Value 256)",
            ),
        ])
        .await;
}

#[tokio::test]
async fn a_half_of_a_key_pair_gets_the_common_values_and_its_own() {
    Client::new(4)
        .talk(&[
            (
                CreateKeyPair,
                |_, writer| {
                    writer.structure(tags::COMMON_TEMPLATE_ATTRIBUTE, |writer| {
                        attribute(writer, "Cryptographic Algorithm", Value::Enumeration(4));
                        attribute(writer, "Cryptographic Length", Value::Integer(2048));
                        text(writer, "Object Group", "common");
                    });
                    writer
                        .structure(tags::PRIVATE_KEY_TEMPLATE_ATTRIBUTE, |writer| text(writer, "Object Group", "own"));
                },
                "Private Key Unique Identifier #0, Public Key Unique Identifier #1",
            ),
            (
                GetAttributes,
                |ids, writer| ask_for(writer, &ids[0], &["Object Group"]),
                "Unique Identifier #0, Attribute (Attribute Name `Object Group`, Attribute Value `common`), \
                 Attribute (Attribute Name `Object Group`, Attribute Index 1, Attribute Value `own`)",
            ),
        ])
        .await;
}

/// Gateways of earlier releases ignore records with further fields.
#[test]
fn a_record_without_separate_content_keeps_its_encoding() {
    let stored = b"kmip\x01\x89\x06\xf6\xf6\xf6\xf4\xf4\xf4\x00\x80";
    let record = Record::new(ObjectType::Template, Attributes::default());
    assert_eq!(record.to_bytes().as_deref(), Ok(&stored[..]));
    assert_eq!(Record::from_bytes(stored), Some(record));
}
