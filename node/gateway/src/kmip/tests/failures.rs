//! What clients see when the mesh refuses or cannot answer.

use keymesh_wire::body::{ClientOperation, KeyState};

use super::super::enums::Operation::{Create, CreateKeyPair, DeleteAttribute, Destroy, Get, Locate, Query};
use super::super::enums::ResultReason;
use super::super::failure::Failure;
use super::super::tags;
use super::super::ttlv::Value;
use super::{Client, Payload, appliance, attribute, create, id, name};
use crate::memory::NO_ANSWER;
use crate::service::{Caller, KeyService as _, ServiceError};

#[tokio::test]
async fn an_outage_never_looks_like_a_missing_key() {
    let mut client = Client::new(1);
    client
        .talk(&[(
            Create,
            |_, writer| create(writer, |writer| name(writer, "disk")),
            "Object Type 2, Unique Identifier #0",
        )])
        .await;
    for (error, reason) in [
        (ServiceError::Unavailable("1 of 3 custodians answered".to_owned()), "GeneralFailure"),
        (ServiceError::OutcomeUnknown("1 of 4 custodians confirmed it".to_owned()), "GeneralFailure"),
        (ServiceError::Throttled, "GeneralFailure"),
        (ServiceError::Refused, "PermissionDenied"),
    ] {
        client.service.fail(Some(error));
        client
            .talk(&[
                (Get, |ids, writer| id(writer, &ids[0]), reason),
                (Locate, |_, writer| name(writer, "disk"), reason),
                (Locate, |_, writer| name(writer, "new"), reason),
                (Create, |_, writer| create(writer, |writer| name(writer, "new")), reason),
            ])
            .await;
    }
    client.service.fail(None);
    client.talk(&[(Locate, |_, writer| name(writer, "disk"), "Unique Identifier #0")]).await;
}

#[test]
fn only_a_confirmed_absence_is_item_not_found() {
    let errors = [
        ServiceError::Refused,
        ServiceError::Throttled,
        ServiceError::Unavailable(String::new()),
        ServiceError::NameTaken,
        ServiceError::Conflict,
        ServiceError::NotActive(KeyState::Deactivated),
        ServiceError::Invalid(String::new()),
        ServiceError::TooLarge { what: "the value", limit: 1 },
    ];
    for error in errors {
        assert_ne!(Failure::from(error.clone()).reason, ResultReason::ItemNotFound, "{error:?}");
    }
    assert_eq!(Failure::from(ServiceError::NotFound).reason, ResultReason::ItemNotFound);
}

#[tokio::test]
async fn a_client_can_do_only_what_it_is_registered_for() {
    let mut client = Client::new(1);
    client.talk(&[(Create, |_, writer| create(writer, |_| {}), "Object Type 2, Unique Identifier #0")]).await;
    let mut reader = appliance("appliance");
    reader.operations = [ClientOperation::Read].into();
    client.service.register(reader);
    client
        .talk(&[
            (Create, |_, writer| create(writer, |_| {}), "PermissionDenied"),
            (Destroy, |ids, writer| id(writer, &ids[0]), "PermissionDenied"),
            (Locate, |_, _| {}, "Unique Identifier #0"),
        ])
        .await;
}

#[tokio::test]
async fn a_late_operation_does_not_hide_the_results_before_it() {
    let mut client = Client::new(1);
    client.server.answer_time = std::time::Duration::from_millis(10);
    client.service.fail(Some(ServiceError::Unavailable(NO_ANSWER.to_owned())));
    let message = client.message(&[(Query, |_, _| {}), (Locate, |_, writer| name(writer, "disk"))]);
    assert_eq!(client.send(&message).await, ["", "GeneralFailure"]);
}

#[tokio::test]
async fn a_repeated_request_finishes_half_a_key_pair() {
    const FIRST_PAIR: &str = "Private Key Unique Identifier #0, Public Key Unique Identifier #1";
    let create_pair: Payload = |_, writer| {
        writer.structure(tags::COMMON_TEMPLATE_ATTRIBUTE, |writer| {
            attribute(writer, "Cryptographic Algorithm", Value::Enumeration(4));
            attribute(writer, "Cryptographic Length", Value::Integer(2048));
            name(writer, "backups");
        });
    };
    let mut client = Client::new(4);
    let caller = Caller { client: appliance("appliance").into(), session: None, origin: None, shares_from: None };
    let public_key = async |client: &Client| {
        let found = client.service.find(&caller, "backups (2)").await.expect("an answer").expect("the public key");
        client.service.read(&caller, found.key, None).await.expect("a value").bytes
    };
    // An interrupted request leaves a private key without a link.
    let unlink = |client: &Client| {
        client.message(&[(DeleteAttribute, |ids, writer| {
            id(writer, &ids[0]);
            writer.text(tags::ATTRIBUTE_NAME, "Link");
        })])
    };
    client.talk(&[(CreateKeyPair, create_pair, FIRST_PAIR), (CreateKeyPair, create_pair, "InvalidField")]).await;
    let first = public_key(&client).await;
    client.send(&unlink(&client)).await;
    client.talk(&[(CreateKeyPair, create_pair, FIRST_PAIR)]).await;
    client.send(&unlink(&client)).await;
    client
        .talk(&[
            (Destroy, |ids, writer| id(writer, &ids[1]), "Unique Identifier #1"),
            (CreateKeyPair, create_pair, "Private Key Unique Identifier #0, Public Key Unique Identifier #2"),
        ])
        .await;
    assert!(public_key(&client).await.ct_eq(&first), "the halves belong together");
}
