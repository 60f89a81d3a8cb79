//! States, dates, attributes with several values, and the records in which they are stored.

use std::sync::Arc;

use keymesh_wire::body::KeyState;
use keymesh_wire::ids::KeyId;
use keymesh_wire::time::Millis;

use super::super::attributes::{self, Attribute, Attributes};
use super::super::enums::Operation::{
    Activate, AddAttribute, Create, DeleteAttribute, Destroy, Get, GetAttributes, Locate, ModifyAttribute, ReKey,
    Register, Revoke,
};
use super::super::enums::{ObjectType, State};
use super::super::objects::{ObjectId, Record};
use super::super::tags;
use super::super::ttlv::{Value, Writer};
use super::{Client, NOW, Payload, appliance, ask_for, attribute, create, id, name, name_attribute, register_secret};
use crate::service::{Caller, KeyService as _};

const CREATED: &str = "Object Type 2, Unique Identifier #0";
const FIRST: &str = "Unique Identifier #0";

/// A time relative to the tests, in seconds.
fn at(seconds: i64) -> Value<'static> {
    Value::DateTime(NOW.0 as i64 / 1000 + seconds)
}

fn revoke(writer: &mut Writer, key: &str, reason: u32) {
    id(writer, key);
    writer.structure(tags::REVOCATION_REASON, |writer| writer.enumeration(tags::REVOCATION_REASON_CODE, reason));
}

async fn expect_state(client: &mut Client, expected: State) {
    let message = client.message(&[(GetAttributes, |ids, writer| ask_for(writer, &ids[0], &["State"]))]);
    let number = expected.number();
    let expected = format!("{FIRST}, Attribute (Attribute Name `State`, Attribute Value {number})");
    assert_eq!(client.send(&message).await, [expected]);
}

#[tokio::test]
async fn a_key_goes_through_its_states() {
    let mut client = Client::new(0);
    client.talk(&[(Create, |_, writer| create(writer, |_| {}), CREATED)]).await;
    expect_state(&mut client, State::PreActive).await;
    client.talk(&[(Activate, |ids, writer| id(writer, &ids[0]), FIRST)]).await;
    expect_state(&mut client, State::Active).await;
    client
        .talk(&[
            (Activate, |ids, writer| id(writer, &ids[0]), "PermissionDenied"),
            (Destroy, |ids, writer| id(writer, &ids[0]), "PermissionDenied"),
            (Revoke, |ids, writer| revoke(writer, &ids[0], 6), FIRST),
        ])
        .await;
    expect_state(&mut client, State::Deactivated).await;
    client
        .talk(&[
            (Activate, |ids, writer| id(writer, &ids[0]), "PermissionDenied"),
            (
                DeleteAttribute,
                |ids, writer| {
                    id(writer, &ids[0]);
                    writer.text(tags::ATTRIBUTE_NAME, "Deactivation Date");
                },
                "PermissionDenied",
            ),
            (Revoke, |ids, writer| revoke(writer, &ids[0], 2), FIRST),
        ])
        .await;
    expect_state(&mut client, State::Compromised).await;
    // Old data must stay readable.
    let read = client.message(&[(Get, |ids, writer| id(writer, &ids[0]))]);
    assert!(client.send(&read).await[0].contains("Key Material 32 bytes"));
    client
        .talk(&[
            (Destroy, |ids, writer| id(writer, &ids[0]), FIRST),
            (Get, |ids, writer| id(writer, &ids[0]), "ItemNotFound"),
            (Destroy, |ids, writer| id(writer, &ids[0]), "ItemNotFound"),
        ])
        .await;
}

#[tokio::test]
async fn a_client_can_activate_a_key_that_the_server_activated_for_it() {
    let mut client = Client::new(1).with_active_keys();
    client
        .talk(&[
            (Create, |_, writer| create(writer, |_| {}), CREATED),
            (Activate, |ids, writer| id(writer, &ids[0]), FIRST),
        ])
        .await;
}

#[tokio::test]
async fn a_gateway_whose_clock_is_behind_shows_the_same_state() {
    let mut client = Client::new(0);
    client.talk(&[(Create, |_, writer| create(writer, |_| {}), CREATED)]).await;
    let changes: [(super::Step, State); 2] = [
        ((Activate, |ids, writer| id(writer, &ids[0]), FIRST), State::Active),
        ((Revoke, |ids, writer| revoke(writer, &ids[0], 6), FIRST), State::Deactivated),
    ];
    for (seconds, (step, state)) in (30..).zip(changes) {
        client.now = NOW.plus(Millis::seconds(seconds));
        client.talk(&[step]).await;
        client.now = NOW;
        expect_state(&mut client, state).await;
    }
}

#[tokio::test]
async fn the_digest_has_the_form_of_the_clients_version() {
    for (minor, format) in [(0, ""), (1, ", Key Format Type 1"), (4, ", Key Format Type 1")] {
        let mut client = Client::new(minor);
        client.talk(&[(Create, |_, writer| create(writer, |_| {}), CREATED)]).await;
        let digest = format!("`Digest`, Attribute Value (Hashing Algorithm 6, Digest Value 32 bytes{format}))");
        let named = client.message(&[(GetAttributes, |ids, writer| ask_for(writer, &ids[0], &["Digest"]))]);
        assert!(client.send(&named).await[0].ends_with(&digest), "1.{minor}");
        let all = client.message(&[(GetAttributes, |ids, writer| id(writer, &ids[0]))]);
        assert_eq!(client.send(&all).await[0].contains(&digest), minor > 0, "1.{minor}");
    }
}

#[tokio::test]
async fn a_name_leads_to_the_key_that_a_repeated_re_key_returns() {
    const SECOND: &str = "Unique Identifier #1";
    let re_key: Payload = |ids, writer| {
        id(writer, &ids[0]);
        writer.structure(tags::TEMPLATE_ATTRIBUTE, |writer| name(writer, "second disk"));
    };
    Client::new(4)
        .talk(&[
            (Create, |_, writer| create(writer, |writer| name(writer, "disk")), CREATED),
            (ReKey, re_key, SECOND),
            (ReKey, re_key, SECOND),
            (Locate, |_, writer| name(writer, "disk"), SECOND),
            (Locate, |_, writer| name(writer, "second disk"), SECOND),
            (Revoke, |ids, writer| revoke(writer, &ids[1], 2), SECOND),
            (ReKey, re_key, "PermissionDenied"),
            (ReKey, |ids, writer| id(writer, &ids[1]), "Unique Identifier #2"),
        ])
        .await;
}

#[tokio::test]
async fn dates_change_the_state_and_move_with_a_new_key() {
    let mut client = Client::new(2);
    client
        .talk(&[(
            Create,
            |_, writer| {
                create(writer, |writer| {
                    attribute(writer, "Activation Date", at(10));
                    attribute(writer, "Deactivation Date", at(130));
                });
            },
            CREATED,
        )])
        .await;
    for (seconds, state) in
        [(0, State::PreActive), (10, State::Active), (129, State::Active), (130, State::Deactivated)]
    {
        client.now = NOW.plus(Millis::seconds(seconds));
        expect_state(&mut client, state).await;
    }
    client.now = NOW.plus(Millis::seconds(200));
    client
        .talk(&[
            (
                ReKey,
                |ids, writer| {
                    id(writer, &ids[0]);
                    writer.item(tags::OFFSET, Value::Interval(0));
                },
                "Unique Identifier #1",
            ),
            (
                Locate,
                |_, writer| {
                    attribute(writer, "Activation Date", at(200));
                    attribute(writer, "Deactivation Date", at(320));
                },
                "Unique Identifier #1",
            ),
        ])
        .await;
}

#[tokio::test]
async fn attributes_keep_their_index() {
    fn group(writer: &mut Writer, text: &str) {
        attribute(writer, "Object Group", Value::Text(text));
    }
    let mut client = Client::new(1);
    client
        .talk(&[
            (
                Create,
                |_, writer| {
                    create(writer, |writer| {
                        group(writer, "a");
                        group(writer, "b");
                    });
                },
                CREATED,
            ),
            (
                AddAttribute,
                |ids, writer| {
                    id(writer, &ids[0]);
                    group(writer, "c");
                },
                "Unique Identifier #0, \
                 Attribute (Attribute Name `Object Group`, Attribute Index 2, Attribute Value `c`)",
            ),
            (
                DeleteAttribute,
                |ids, writer| {
                    id(writer, &ids[0]);
                    writer.text(tags::ATTRIBUTE_NAME, "Object Group");
                },
                "Unique Identifier #0, Attribute (Attribute Name `Object Group`, Attribute Value `a`)",
            ),
            (
                GetAttributes,
                |ids, writer| ask_for(writer, &ids[0], &["Object Group"]),
                "Unique Identifier #0, \
                 Attribute (Attribute Name `Object Group`, Attribute Index 1, Attribute Value `b`), \
                 Attribute (Attribute Name `Object Group`, Attribute Index 2, Attribute Value `c`)",
            ),
            // The index is 0 if the client does not name one.
            (
                ModifyAttribute,
                |ids, writer| {
                    id(writer, &ids[0]);
                    group(writer, "d");
                },
                "IndexOutOfBounds",
            ),
            (
                AddAttribute,
                |ids, writer| {
                    id(writer, &ids[0]);
                    attribute(writer, "Cryptographic Usage Mask", Value::Integer(1));
                },
                "IndexOutOfBounds",
            ),
            (
                ModifyAttribute,
                |ids, writer| {
                    id(writer, &ids[0]);
                    attribute(writer, "Cryptographic Length", Value::Integer(128));
                },
                "PermissionDenied",
            ),
            (
                ModifyAttribute,
                |ids, writer| {
                    id(writer, &ids[0]);
                    attribute(writer, "x-unknown", Value::Integer(1));
                },
                "InvalidField",
            ),
        ])
        .await;
}

#[tokio::test]
async fn an_unknown_filter_finds_nothing() {
    Client::new(4)
        .talk(&[
            (Create, |_, writer| create(writer, |writer| name(writer, "disk")), CREATED),
            (Locate, |_, _| {}, FIRST),
            (Locate, |_, writer| attribute(writer, "Fresh", Value::Boolean(true)), ""),
            (Locate, |_, writer| attribute(writer, "x-other", Value::Text("disk")), ""),
            (Locate, |_, writer| writer.enumeration(tags::OBJECT_TYPE, 2), ""),
            (Locate, |_, writer| writer.integer(tags::STORAGE_STATUS_MASK, 2), ""),
            (Locate, |_, writer| writer.integer(tags::STORAGE_STATUS_MASK, 0), FIRST),
            (Locate, |_, writer| writer.enumeration(tags::OBJECT_GROUP_MEMBER, 2), "FeatureNotSupported"),
            (Locate, |_, writer| attribute(writer, "Cryptographic Usage Mask", Value::Integer(4)), FIRST),
            (Locate, |_, writer| attribute(writer, "Cryptographic Usage Mask", Value::Integer(5)), ""),
        ])
        .await;
}

#[tokio::test]
async fn results_can_be_read_in_parts() {
    let mut client = Client::new(4);
    client
        .talk(&[
            (Create, |_, writer| create(writer, |writer| name(writer, "a")), "Object Type 2, Unique Identifier #0"),
            (Create, |_, writer| create(writer, |writer| name(writer, "b")), "Object Type 2, Unique Identifier #1"),
            (Create, |_, writer| create(writer, |writer| name(writer, "c")), "Object Type 2, Unique Identifier #2"),
        ])
        .await;
    let mut found = Vec::new();
    let parts: [Payload; 3] = [
        |_, writer| writer.integer(tags::MAXIMUM_ITEMS, 2),
        |_, writer| {
            writer.integer(tags::MAXIMUM_ITEMS, 2);
            writer.integer(tags::OFFSET_ITEMS, 2);
        },
        |_, writer| writer.integer(tags::OFFSET_ITEMS, 3),
    ];
    for part in parts {
        let message = client.message(&[(Locate, part)]);
        let response = client.send(&message).await.remove(0);
        found.extend(response.split(", ").filter(|id| !id.is_empty()).map(str::to_owned));
    }
    found.sort();
    assert_eq!(found, ["Unique Identifier #0", "Unique Identifier #1", "Unique Identifier #2"]);
}

#[tokio::test]
async fn a_name_belongs_to_one_object_and_can_be_used_again() {
    Client::new(1)
        .talk(&[
            (Create, |_, writer| create(writer, |writer| name(writer, "disk")), CREATED),
            (Create, |_, writer| create(writer, |writer| name(writer, "disk")), "InvalidField"),
            (Create, |_, writer| create(writer, |writer| name(writer, "other")), "Object Type 2, Unique Identifier #1"),
            (
                ModifyAttribute,
                |ids, writer| {
                    id(writer, &ids[1]);
                    name(writer, "disk");
                },
                "InvalidField",
            ),
            (Destroy, |ids, writer| id(writer, &ids[0]), FIRST),
            (Create, |_, writer| create(writer, |writer| name(writer, "disk")), "Object Type 2, Unique Identifier #2"),
        ])
        .await;
}

#[tokio::test]
async fn values_and_names_can_be_long_and_attributes_have_a_limit() {
    let mut client = Client::new(1);
    client
        .talk(&[
            (
                Register,
                |_, writer| register_secret(writer, (1, 2), &vec![3; 65_536], |writer| name(writer, &"n".repeat(2000))),
                "Unique Identifier #0",
            ),
            (Locate, |_, writer| name(writer, &"n".repeat(2000)), FIRST),
            (
                Get,
                |ids, writer| id(writer, &ids[0]),
                "Object Type 7, Unique Identifier #0, Secret Data (Secret Data Type 1, \
                 Key Block (Key Format Type 2, Key Value (Key Material 65536 times 3)))",
            ),
            (Register, |_, writer| register_secret(writer, (1, 2), &vec![3; 65_537], |_| {}), "InvalidField"),
            (
                AddAttribute,
                |ids, writer| {
                    id(writer, &ids[0]);
                    attribute(writer, "x-large", Value::Text(&"n".repeat(8192)));
                },
                "InvalidField",
            ),
        ])
        .await;
}

#[tokio::test]
async fn an_admins_decision_prevails() {
    let mut client = Client::new(0);
    client
        .talk(&[
            (Create, |_, writer| create(writer, |writer| name(writer, "disk")), CREATED),
            (Activate, |ids, writer| id(writer, &ids[0]), FIRST),
        ])
        .await;
    let caller = Caller { client: Arc::new(appliance("appliance")), session: None, origin: None, shares_from: None };
    let key = client.service.find(&caller, "disk").await.expect("an answer").expect("a key").key;
    client.service.set_state(&caller, key, KeyState::Suspended).await.expect("changed");
    expect_state(&mut client, State::Deactivated).await;
    client.talk(&[(Get, |ids, writer| id(writer, &ids[0]), "PermissionDenied")]).await;
}

#[test]
fn records_of_other_protocols_are_ignored() {
    let mut attributes = Attributes::default();
    attributes.add(name_attribute("disk")).expect("added");
    attributes.add(Attribute::new(attributes::STATE, Value::Enumeration(1))).expect("added");
    let record = Record::new(ObjectType::SymmetricKey, attributes);
    let bytes = record.to_bytes().expect("small");
    assert_eq!(Record::from_bytes(&bytes), Some(record));
    assert_eq!(Record::from_bytes(&bytes[1..]), None);
    assert_eq!(Record::from_bytes(&bytes[..bytes.len() - 1]), None);
    assert_eq!(Record::from_bytes(b""), None);
}

#[test]
fn an_id_is_a_uuid_that_starts_like_the_keys_id() {
    let key = KeyId::from_bytes([0xab; 32]);
    let id = ObjectId::of(&key);
    assert_eq!(id.to_string(), "abababab-abab-4bab-abab-abababababab");
    assert!(id.to_string().starts_with(&key.short()));
    assert_eq!(ObjectId::parse(&id.to_string().to_uppercase()), Some(id));
    for text in ["", "1", "abababab", "zbababab-abab-4bab-abab-abababababab"] {
        assert_eq!(ObjectId::parse(text), None, "{text}");
    }
}
