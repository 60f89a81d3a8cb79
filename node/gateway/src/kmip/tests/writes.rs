//! Creations whose outcome is unknown, objects whose records are lost, and names that admins may need again.

use super::super::enums::Operation::{AddAttribute, Create, Destroy, Get, Locate, ModifyAttribute, Register};
use super::super::ttlv::{Value, Writer};
use super::{AES_KEY, Client, attribute, create, id, name, register_secret};

fn create_disk(_: &[String], writer: &mut Writer) {
    create(writer, |writer| name(writer, "disk"));
}

#[tokio::test]
async fn a_repeated_creation_returns_the_first_object_once() {
    let mut client = Client::new(1).with_active_keys();
    client.service.leave_next_creation_open();
    client.talk(&[(Create, create_disk, "GeneralFailure")]).await;
    client.now.0 += 60_000;
    client
        .talk(&[
            (Locate, |_, writer| name(writer, "disk"), "Unique Identifier #0"),
            (Create, create_disk, "Object Type 2, Unique Identifier #0"),
            (Create, create_disk, "InvalidField"),
        ])
        .await;
}

#[tokio::test]
async fn requests_without_a_name_never_share_a_key() {
    let mut client = Client::new(1);
    client.service.leave_next_creation_open();
    client
        .talk(&[
            (Create, |_, writer| create(writer, |_| {}), "GeneralFailure"),
            (Locate, |_, _| {}, "Unique Identifier #0"),
            (Create, |_, writer| create(writer, |_| {}), "Object Type 2, Unique Identifier #1"),
        ])
        .await;
}

#[tokio::test]
async fn a_repeated_registration_returns_the_first_object_only_for_the_same_value() {
    fn register(writer: &mut Writer, value: &[u8]) {
        register_secret(writer, (1, 2), value, |writer| name(writer, "password"));
    }
    for (retry, expected) in [
        ((|_, writer| register(writer, b"first")) as super::Payload, "Unique Identifier #0"),
        (|_, writer| register(writer, b"other"), "InvalidField"),
    ] {
        let mut client = Client::new(1);
        client.service.leave_next_creation_open();
        client.talk(&[(Register, |_, writer| register(writer, b"first"), "GeneralFailure")]).await;
        client.talk(&[(Register, retry, expected)]).await;
    }
}

#[tokio::test]
async fn an_object_whose_record_is_lost_never_looks_like_a_missing_one() {
    let mut client = Client::new(1);
    client.talk(&[(Create, create_disk, "Object Type 2, Unique Identifier #0")]).await;
    client.service.lose_attributes("disk");
    let add = |ids: &[String], writer: &mut Writer| {
        id(writer, &ids[0]);
        attribute(writer, "x-owner", Value::Integer(1));
    };
    client
        .talk(&[
            (Get, |ids, writer| id(writer, &ids[0]), AES_KEY),
            (Locate, |_, writer| name(writer, "disk"), "Unique Identifier #0"),
            (Locate, |_, writer| attribute(writer, "x-owner", Value::Integer(1)), "GeneralFailure"),
            (Create, create_disk, "InvalidField"),
        ])
        .await;
    let message = client.message(&[(AddAttribute, add)]);
    client.send(&message).await;
    client
        .talk(&[
            (Locate, |_, writer| attribute(writer, "x-owner", Value::Integer(1)), "Unique Identifier #0"),
            (Locate, |_, writer| name(writer, "other"), ""),
            (Get, |ids, writer| id(writer, &ids[0]), AES_KEY),
        ])
        .await;
}

#[tokio::test]
async fn a_destruction_reserves_the_present_name_of_its_object() {
    let mut client = Client::new(1);
    client.talk(&[(Create, create_disk, "Object Type 2, Unique Identifier #0")]).await;
    let rename = |ids: &[String], writer: &mut Writer| {
        id(writer, &ids[0]);
        name(writer, "renamed");
    };
    let message = client.message(&[(ModifyAttribute, rename)]);
    client.send(&message).await;
    client.service.doom("disk");
    client
        .talk(&[
            (Create, |_, writer| create(writer, |writer| name(writer, "renamed")), "PermissionDenied"),
            (Create, create_disk, "Object Type 2, Unique Identifier #1"),
        ])
        .await;
}

#[tokio::test]
async fn an_object_that_returns_under_another_name_hides_none() {
    let mut client = Client::new(1);
    client
        .talk(&[
            (Create, create_disk, "Object Type 2, Unique Identifier #0"),
            (Destroy, |ids, writer| id(writer, &ids[0]), "Unique Identifier #0"),
            (Create, create_disk, "Object Type 2, Unique Identifier #1"),
        ])
        .await;
    client.service.bring_back("disk", ".restored-1");
    client
        .talk(&[
            (Locate, |_, writer| name(writer, "disk"), "Unique Identifier #1"),
            (Locate, |_, writer| name(writer, "disk.restored-1"), "Unique Identifier #0"),
            (Get, |ids, writer| id(writer, &ids[0]), AES_KEY),
        ])
        .await;
}
