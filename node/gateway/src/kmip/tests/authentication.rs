//! Certificates, passwords, and what happens when they end.

use keymesh_wire::body::{ClientProtocol, Credential};
use keymesh_wire::gateway::client_identity;
use keymesh_wire::ids::BlobHash;
use keymesh_wire::time::Millis;

use super::super::enums::Operation::{Create, Get, Locate, Query};
use super::super::tags;
use super::super::ttlv::Writer;
use super::{AES_KEY, CERTIFICATE, Client, LATER, NOW, Peer, appliance, build, create, id};
use crate::memory::{TENANT, client};
use crate::service::RegisteredClient;

const REFUSED: &str = "AuthenticationNotSuccessful";
const OTHER: BlobHash = BlobHash::from_bytes([8; 32]);

/// Sends a request with a certificate and returns the response.
async fn ask(client: &mut Client, certificate: Option<BlobHash>, header: fn(&mut Writer)) -> String {
    let message = build(client.version, header, &[(Query, |_, _| {})], &[]);
    let response = client.server.answer(&mut Peer::new(certificate), None, &message, client.now).await;
    client.read(&response).remove(0)
}

fn log_in(writer: &mut Writer, user: &str, password: &str) {
    writer.structure(tags::AUTHENTICATION, |writer| {
        writer.structure(tags::CREDENTIAL, |writer| {
            writer.enumeration(tags::CREDENTIAL_TYPE, 1);
            writer.structure(tags::CREDENTIAL_VALUE, |writer| {
                writer.text(tags::USERNAME, user);
                writer.text(tags::PASSWORD, password);
            });
        });
    });
}

/// Returns a client that is registered only for the password `generated secret`.
fn with_password(name: &str) -> RegisteredClient {
    let mut registered = client(name, ClientProtocol::Kmip);
    let identity = client_identity(b"generated secret", &TENANT, &registered.keyring, name);
    registered.credentials = vec![Credential::Secret(identity.principal())];
    registered
}

#[tokio::test]
async fn a_client_can_change_from_one_certificate_to_the_next() {
    let mut client = Client::new(1);
    let mut registered = appliance("appliance");
    let end = NOW.plus(Millis::seconds(60));
    registered.credentials = vec![
        Credential::Certificate { key: CERTIFICATE, until: end },
        Credential::Certificate { key: OTHER, until: LATER },
    ];
    client.service.register(registered);
    assert_eq!(ask(&mut client, Some(CERTIFICATE), |_| {}).await, "");
    assert_eq!(ask(&mut client, Some(OTHER), |_| {}).await, "");
    client.now = end;
    assert_eq!(ask(&mut client, Some(CERTIFICATE), |_| {}).await, REFUSED);
    assert_eq!(ask(&mut client, Some(OTHER), |_| {}).await, "");
}

#[tokio::test]
async fn strangers_and_revoked_clients_are_refused() {
    let mut client = Client::new(1);
    assert_eq!(ask(&mut client, Some(OTHER), |_| {}).await, REFUSED);
    assert_eq!(ask(&mut client, None, |_| {}).await, REFUSED);
    client.service.register(super::client("without-credentials", ClientProtocol::Kmip));
    assert_eq!(ask(&mut client, None, |_| {}).await, REFUSED);
    // A password of a client without one is ignored, because some clients always send it.
    assert_eq!(ask(&mut client, Some(CERTIFICATE), |writer| log_in(writer, "any", "any")).await, "");
    client.service.revoke("appliance");
    assert_eq!(ask(&mut client, Some(CERTIFICATE), |_| {}).await, REFUSED);
}

#[tokio::test]
async fn a_registration_ends() {
    let mut client = Client::new(1);
    let end = NOW.plus(Millis::seconds(60));
    client.service.register(RegisteredClient { until: Some(end), ..appliance("appliance") });
    assert_eq!(ask(&mut client, Some(CERTIFICATE), |_| {}).await, "");
    client.now = end;
    assert_eq!(ask(&mut client, Some(CERTIFICATE), |_| {}).await, REFUSED);
}

#[tokio::test]
async fn a_password_is_needed_in_addition_to_the_certificate() {
    let mut client = Client::new(1);
    let mut registered = with_password("ontap");
    registered.credentials.push(Credential::Certificate { key: OTHER, until: LATER });
    client.service.register(registered);
    let right: fn(&mut Writer) = |writer| log_in(writer, "ontap", "generated secret");
    assert_eq!(ask(&mut client, Some(OTHER), right).await, "");
    assert_eq!(ask(&mut client, Some(OTHER), |_| {}).await, REFUSED);
    assert_eq!(ask(&mut client, Some(OTHER), |writer| log_in(writer, "ontap", "wrong")).await, REFUSED);
    assert_eq!(ask(&mut client, Some(OTHER), |writer| log_in(writer, "other", "generated secret")).await, REFUSED);
    assert_eq!(ask(&mut client, None, right).await, REFUSED);
}

#[tokio::test]
async fn nobody_can_act_for_a_client_that_has_only_credentials_of_other_protocols() {
    let mut client = Client::new(1);
    let mut registered = appliance("odd");
    registered.credentials = vec![Credential::Token(OTHER)];
    client.service.register(registered);
    assert_eq!(ask(&mut client, Some(OTHER), |_| {}).await, REFUSED);
    assert_eq!(ask(&mut client, None, |_| {}).await, REFUSED);
}

#[tokio::test]
async fn custodians_accept_the_session_of_a_password() {
    let mut client = Client::new(1);
    client.service.register(with_password("radosgw"));
    let header: fn(&mut Writer) = |writer| log_in(writer, "radosgw", "generated secret");
    let items: &[super::Step] = &[
        (Create, |_, writer| create(writer, |_| {}), "Object Type 2, Unique Identifier #0"),
        (Locate, |_, _| {}, "Unique Identifier #0"),
        (Get, |ids, writer| id(writer, &ids[0]), AES_KEY),
    ];
    let mut peer = Peer::new(None);
    for (operation, payload, expected) in items {
        let message = build(client.version, header, &[(*operation, *payload)], &client.ids);
        let response = client.server.answer(&mut peer, None, &message, client.now).await;
        assert_eq!(client.read(&response), [*expected]);
    }
}

#[tokio::test]
async fn the_user_name_chooses_between_clients_with_one_certificate() {
    let mut client = Client::new(1);
    client.service.register(appliance("second"));
    assert_eq!(ask(&mut client, Some(CERTIFICATE), |_| {}).await, REFUSED);
    assert_eq!(ask(&mut client, Some(CERTIFICATE), |writer| log_in(writer, "second", "")).await, "");
}

#[tokio::test]
async fn a_certificate_is_not_called_wrong_while_the_list_of_clients_is_old() {
    let mut client = Client::new(1);
    for health in crate::unknown_clients::tests::not_serving() {
        client.service.set_health(health);
        assert_eq!(ask(&mut client, Some(OTHER), |_| {}).await, "GeneralFailure");
        assert_eq!(ask(&mut client, Some(CERTIFICATE), |_| {}).await, "");
    }
}
