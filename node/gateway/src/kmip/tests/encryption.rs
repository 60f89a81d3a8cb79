//! Encrypt and Decrypt with a client's own initialisation vector.

use super::super::enums::Operation::{self, Create, Decrypt, Encrypt, Get};
use super::super::enums::{CBC, PKCS5};
use super::super::tags;
use super::super::ttlv::{self, Value, Writer};
use super::{AES_KEY, CERTIFICATE, Client, Peer, create, id};

const GCM: u32 = 9;
const NO_PADDING: u32 = 1;
const PASSPHRASE: &[u8] = &[3; 28];

/// The parameters and the initialisation vector of a request.
#[derive(Debug, Clone, Copy)]
struct Settings {
    mode: Option<u32>,
    padding: Option<u32>,
    random_iv: Option<bool>,
    iv: Option<&'static [u8]>,
}

const CEPH_CSI: Settings = Settings { mode: Some(CBC), padding: Some(PKCS5), random_iv: None, iv: Some(&[5; 16]) };

async fn client_with_key() -> Client {
    let mut client = Client::new(4).with_active_keys();
    client.talk(&[(Create, |_, writer| create(writer, |_| {}), "Object Type 2, Unique Identifier #0")]).await;
    client
}

/// Sends a request for the first key, and returns the response as text, and its data.
async fn send(client: &mut Client, operation: Operation, settings: Settings, data: &[u8]) -> (String, Vec<u8>) {
    let payload = |writer: &mut Writer| {
        id(writer, &client.ids[0]);
        writer.structure(tags::CRYPTOGRAPHIC_PARAMETERS, |writer| {
            settings.mode.into_iter().for_each(|mode| writer.enumeration(tags::BLOCK_CIPHER_MODE, mode));
            settings.padding.into_iter().for_each(|method| writer.enumeration(tags::PADDING_METHOD, method));
            writer.enumeration(tags::CRYPTOGRAPHIC_ALGORITHM, 3);
            settings.random_iv.into_iter().for_each(|value| writer.item(tags::RANDOM_IV, Value::Boolean(value)));
        });
        writer.bytes(tags::DATA, data);
        settings.iv.into_iter().for_each(|iv| writer.bytes(tags::IV_COUNTER_NONCE, iv));
    };
    let mut message = Writer::default();
    message.structure(tags::REQUEST_MESSAGE, |writer| {
        writer.structure(tags::REQUEST_HEADER, |writer| {
            client.version.write(writer);
            writer.integer(tags::BATCH_COUNT, 1);
        });
        writer.structure(tags::BATCH_ITEM, |writer| {
            writer.enumeration(tags::OPERATION, operation.number());
            writer.structure(tags::REQUEST_PAYLOAD, payload);
        });
    });
    let response = client.server.answer(&mut Peer::new(Some(CERTIFICATE)), None, message.items(), client.now).await;
    let Value::Structure(message) = ttlv::parse(&response).expect("valid").value else { panic!("a message") };
    let item = message.structure(tags::BATCH_ITEM).expect("valid").expect("an item");
    let payload = item.structure(tags::RESPONSE_PAYLOAD).expect("valid");
    let data = payload.and_then(|payload| payload.bytes(tags::DATA).expect("valid")).unwrap_or_default();
    (client.read(&response).concat(), data.to_vec())
}

#[tokio::test]
async fn ceph_csi_wraps_a_passphrase_with_its_own_iv() {
    let mut csi = client_with_key().await;
    for settings in [CEPH_CSI, Settings { random_iv: Some(false), ..CEPH_CSI }] {
        let (response, wrapped) = send(&mut csi, Encrypt, settings, PASSPHRASE).await;
        assert_eq!(response, "Unique Identifier #0, Data 283 bytes");
        assert_eq!(send(&mut csi, Decrypt, settings, &wrapped).await.1, PASSPHRASE);
        assert_ne!(send(&mut csi, Encrypt, settings, PASSPHRASE).await.1, wrapped, "a repeated IV reveals nothing");
    }
}

#[tokio::test]
async fn altered_data_and_another_iv_fail_alike() {
    let mut csi = client_with_key().await;
    let (_, wrapped) = send(&mut csi, Encrypt, CEPH_CSI, PASSPHRASE).await;
    let other_iv = Settings { iv: Some(&[6; 16]), ..CEPH_CSI };
    assert_eq!(send(&mut csi, Decrypt, other_iv, &wrapped).await.0, "CryptographicFailure");
    for at in wrapped.len() - 32..wrapped.len() {
        let mut altered = wrapped.clone();
        altered[at] ^= 1;
        assert_eq!(send(&mut csi, Decrypt, CEPH_CSI, &altered).await.0, "CryptographicFailure", "byte {at}");
    }
}

/// With `USE_CRYPTO_RPC` off, ceph-csi gets the key and wraps passphrases itself. Turning it on must not lock these volumes.
#[tokio::test]
async fn key_stays_readable_after_encryption_with_an_own_iv() {
    let mut csi = client_with_key().await;
    assert!(!send(&mut csi, Encrypt, CEPH_CSI, PASSPHRASE).await.1.is_empty());
    csi.talk(&[(Get, |ids, writer| id(writer, &ids[0]), AES_KEY)]).await;
}

#[tokio::test]
async fn other_modes_and_contradictory_settings_are_refused() {
    let mut client = client_with_key().await;
    for (settings, expected) in [
        (Settings { mode: Some(GCM), ..CEPH_CSI }, "FeatureNotSupported"),
        (Settings { mode: None, ..CEPH_CSI }, "FeatureNotSupported"),
        (Settings { padding: Some(NO_PADDING), ..CEPH_CSI }, "FeatureNotSupported"),
        (Settings { padding: None, ..CEPH_CSI }, "FeatureNotSupported"),
        (Settings { iv: Some(&[5; 12]), ..CEPH_CSI }, "InvalidField"),
        (Settings { iv: Some(&[]), ..CEPH_CSI }, "InvalidField"),
        (Settings { random_iv: Some(true), ..CEPH_CSI }, "InvalidField"),
        (Settings { random_iv: Some(false), iv: None, ..CEPH_CSI }, "InvalidField"),
    ] {
        assert_eq!(send(&mut client, Encrypt, settings, PASSPHRASE).await.0, expected, "{settings:?}");
    }
    client.talk(&[(Get, |ids, writer| id(writer, &ids[0]), AES_KEY)]).await;
}
