//! A client that speaks to the server without a connection, and a text form of responses to compare.

mod appliances;
mod authentication;
mod batches;
mod certificates;
mod connections;
mod encoding;
mod encryption;
mod failures;
mod lifecycle;
mod templates;
mod writes;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;

use keymesh_wire::body::{ClientProtocol, Credential};
use keymesh_wire::ids::BlobHash;
use keymesh_wire::time::WallTime;

use super::attributes::{self, Attribute};
use super::authenticate::Peer;
use super::enums::{Operation, ResultReason};
use super::message::Version;
use super::server::Server;
use super::tags;
use super::ttlv::{self, Structure, Value, Writer};
use crate::memory::{MemoryService, client};
use crate::service::RegisteredClient;

const CERTIFICATE: BlobHash = BlobHash::from_bytes([7; 32]);
/// 2030-01-01, at which tests take place. The service in memory has the real time.
const NOW: WallTime = WallTime(1_893_456_000_000);
/// The response to Get for the first object, if that is an AES key with 256 bits.
const AES_KEY: &str = "Object Type 2, Unique Identifier #0, Symmetric Key (Key Block (Key Format Type 1, \
                       Key Value (Key Material 32 bytes), Cryptographic Algorithm 3, Cryptographic Length 256))";
/// A time that no test reaches.
const LATER: WallTime = WallTime(9_000_000_000_000);

/// Writes the payload of a request. The argument has the ids that the server has returned so far.
type Payload = fn(&[String], &mut Writer);

/// An operation, its request, and the expected response as text (see [`show`]).
type Step = (Operation, Payload, &'static str);

/// Returns a client that may do everything and has the certificate of the tests.
fn appliance(name: &str) -> RegisteredClient {
    let credentials = vec![Credential::Certificate { key: CERTIFICATE, until: LATER }];
    RegisteredClient { credentials, ..client(name, ClientProtocol::Kmip) }
}

/// A client with its own server.
struct Client {
    service: Arc<MemoryService>,
    server: Server,
    version: Version,
    now: WallTime,
    ids: Vec<String>,
}

impl Client {
    fn new(minor: i32) -> Self {
        let service = MemoryService::new();
        service.register(appliance("appliance"));
        let server = Server::new(service.clone());
        Self { service, server, version: Version { major: 1, minor }, now: NOW, ids: Vec::new() }
    }

    /// Activates new keys at once.
    fn with_active_keys(mut self) -> Self {
        self.server = Server::new(self.service.clone()).activate_keys_of(BTreeSet::from(["appliance".to_owned()]));
        self
    }

    /// Sends a message over a new connection and returns the response as text.
    async fn send(&mut self, message: &[u8]) -> Vec<String> {
        let mut peer = Peer::new(Some(CERTIFICATE));
        let response = self.server.answer(&mut peer, None, message, self.now).await;
        self.read(&response)
    }

    /// Checks the header of a response and returns its items as text.
    fn read(&mut self, response: &[u8]) -> Vec<String> {
        let message = ttlv::parse(response).expect("valid");
        assert_eq!(message.tag, tags::RESPONSE_MESSAGE);
        let Value::Structure(response) = message.value else { panic!("not a structure") };
        let header = response.structure(tags::RESPONSE_HEADER).expect("valid").expect("a header");
        let version = header.structure(tags::PROTOCOL_VERSION).expect("valid").expect("a version");
        assert_eq!(Version::read(version), Ok(self.version), "the version of the request");
        assert!(header.date(tags::TIME_STAMP).expect("valid").is_some(), "clients require the time");
        let items: Vec<_> = response.all(tags::BATCH_ITEM).collect();
        assert_eq!(header.integer(tags::BATCH_COUNT), Ok(Some(items.len() as i32)));
        items.into_iter().map(|item| self.read_item(item)).collect()
    }

    fn read_item(&mut self, item: Value<'_>) -> String {
        let Value::Structure(item) = item else { panic!("not a structure") };
        match item.enumeration(tags::RESULT_REASON).expect("valid") {
            Some(reason) => {
                assert!(item.text(tags::RESULT_MESSAGE).expect("valid").is_some_and(|text| !text.is_empty()));
                format!("{:?}", ResultReason::from_number(reason).expect("a known reason"))
            }
            None => {
                assert_eq!(item.enumeration(tags::RESULT_STATUS), Ok(Some(0)));
                let payload = item.structure(tags::RESPONSE_PAYLOAD).expect("valid").expect("a payload");
                self.show(payload)
            }
        }
    }

    /// Returns fields as text: ids as `#0` and so on, in the order in which the server returned them, and values that
    /// differ in each run without their content.
    fn show(&mut self, fields: Structure<'_>) -> String {
        let mut text = String::new();
        for field in fields.items() {
            let separator = if text.is_empty() { "" } else { ", " };
            let value = match field.value {
                Value::Structure(fields) => format!("({})", self.show(fields)),
                Value::Text(id) if is_id(id) => format!("#{}", self.number(id)),
                Value::Text(text) => format!("`{text}`"),
                Value::Bytes(bytes) => describe(bytes),
                Value::Integer(number) => number.to_string(),
                Value::Enumeration(number) => number.to_string(),
                Value::Boolean(value) => value.to_string(),
                Value::DateTime(_) => "date".to_owned(),
                other => format!("{other:?}"),
            };
            write!(text, "{separator}{} {value}", field.tag).expect("strings grow");
        }
        text
    }

    fn number(&mut self, id: &str) -> usize {
        self.ids.iter().position(|known| known == id).unwrap_or_else(|| {
            self.ids.push(id.to_owned());
            self.ids.len() - 1
        })
    }

    /// Sends each request in its own message.
    async fn talk(&mut self, steps: &[Step]) {
        for (at, (operation, payload, expected)) in steps.iter().enumerate() {
            let message = self.message(&[(*operation, *payload)]);
            let response = self.send(&message).await;
            assert_eq!(response, [*expected], "step {at}: {operation:?}");
        }
    }

    /// Builds a message with these operations.
    fn message(&self, items: &[(Operation, Payload)]) -> Vec<u8> {
        build(self.version, |_| {}, items, &self.ids)
    }
}

/// Builds a message. `header` writes further fields of the header.
fn build(version: Version, header: fn(&mut Writer), items: &[(Operation, Payload)], ids: &[String]) -> Vec<u8> {
    let mut message = Writer::default();
    message.structure(tags::REQUEST_MESSAGE, |writer| {
        writer.structure(tags::REQUEST_HEADER, |writer| {
            version.write(writer);
            header(writer);
            writer.integer(tags::BATCH_COUNT, items.len() as i32);
        });
        for (at, (operation, payload)) in items.iter().enumerate() {
            writer.structure(tags::BATCH_ITEM, |writer| {
                writer.enumeration(tags::OPERATION, operation.number());
                if items.len() > 1 {
                    writer.bytes(tags::UNIQUE_BATCH_ITEM_ID, &[at as u8]);
                }
                writer.structure(tags::REQUEST_PAYLOAD, |writer| payload(ids, writer));
            });
        }
    });
    message.items().to_vec()
}

fn is_id(text: &str) -> bool {
    text.len() == 36 && text.bytes().filter(|byte| *byte == b'-').count() == 4
}

/// Describes bytes by their number, and by their content if they are all the same.
fn describe(bytes: &[u8]) -> String {
    match bytes {
        [first, rest @ ..] if rest.iter().all(|byte| byte == first) => format!("{} times {first}", bytes.len()),
        _ => format!("{} bytes", bytes.len()),
    }
}

fn id(writer: &mut Writer, id: &str) {
    writer.text(tags::UNIQUE_IDENTIFIER, id);
}

/// Writes a Name attribute.
fn name(writer: &mut Writer, text: &str) {
    name_attribute(text).write(writer);
}

fn name_attribute(text: &str) -> Attribute {
    let mut fields = Writer::default();
    fields.structure(tags::ATTRIBUTE_VALUE, |writer| {
        writer.text(tags::NAME_VALUE, text);
        writer.enumeration(tags::NAME_TYPE, 1);
    });
    Attribute::from_item(attributes::NAME, &fields)
}

fn attribute(writer: &mut Writer, name: &str, value: Value<'_>) {
    Attribute::new(name, value).write(writer);
}

/// Writes the attributes of an AES key that encrypts and decrypts.
fn aes(writer: &mut Writer, bits: i32) {
    attribute(writer, attributes::CRYPTOGRAPHIC_ALGORITHM, Value::Enumeration(3));
    attribute(writer, attributes::CRYPTOGRAPHIC_LENGTH, Value::Integer(bits));
    attribute(writer, attributes::CRYPTOGRAPHIC_USAGE_MASK, Value::Integer(12));
}

/// Writes a request to create an AES-256 key with further attributes.
fn create(writer: &mut Writer, further: fn(&mut Writer)) {
    writer.enumeration(tags::OBJECT_TYPE, 2);
    writer.structure(tags::TEMPLATE_ATTRIBUTE, |writer| {
        aes(writer, 256);
        further(writer);
    });
}

/// Writes a request to register secret data that consists of equal bytes.
fn register_secret(writer: &mut Writer, (kind, format): (u32, u32), bytes: &[u8], further: fn(&mut Writer)) {
    writer.enumeration(tags::OBJECT_TYPE, 7);
    writer.structure(tags::TEMPLATE_ATTRIBUTE, further);
    writer.structure(tags::SECRET_DATA, |writer| {
        writer.enumeration(tags::SECRET_DATA_TYPE, kind);
        writer.structure(tags::KEY_BLOCK, |writer| {
            writer.enumeration(tags::KEY_FORMAT_TYPE, format);
            writer.structure(tags::KEY_VALUE, |writer| writer.bytes(tags::KEY_MATERIAL, bytes));
        });
    });
}

fn ask_for(writer: &mut Writer, id_of_object: &str, names: &[&str]) {
    id(writer, id_of_object);
    names.iter().for_each(|name| writer.text(tags::ATTRIBUTE_NAME, name));
}
