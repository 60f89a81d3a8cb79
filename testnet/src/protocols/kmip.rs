//! KMIP 1.2, as storage systems use it: creates a key for each disk and reads it again.

use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::path::Path;

use keymesh_gateway::kmip::enums::{CryptographicAlgorithm, ObjectType, Operation, ResultReason, SUCCESS};
use keymesh_gateway::kmip::message::Version;
use keymesh_gateway::kmip::tags::{self, Tag};
use keymesh_gateway::kmip::ttlv::{self, HEADER_BYTES, Structure, TtlvError, Value, Writer};

use super::connection::TlsServer;
use super::{ProtocolClient, RequestError};
use crate::error::TestnetError;
use crate::search::Needle;

const VERSION: Version = Version { major: 1, minor: 2 };
/// The bits for encryption and decryption in a usage mask.
const ENCRYPT_AND_DECRYPT: i32 = 12;
/// The maximum size of a response.
const RESPONSE_BYTES: usize = 1024 * 1024;

#[derive(Debug)]
pub struct KmipClient {
    name: &'static str,
    server: TlsServer,
}

impl KmipClient {
    /// Creates a client with the files of its certificate and key.
    ///
    /// # Errors
    /// [`TestnetError::Unexpected`] if a file cannot be used.
    pub fn new(
        name: &'static str,
        address: SocketAddr,
        ca: &Path,
        (certificate, key): (&Path, &Path),
    ) -> Result<Self, TestnetError> {
        Ok(Self { name, server: TlsServer::new(address, ca, Some((certificate, key)))? })
    }

    /// Creates an AES-256 key and returns its id.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn create(&self) -> Result<String, RequestError> {
        self.create_with(None)
    }

    /// Creates an AES-256 key with a name and returns its id.
    ///
    /// # Errors
    /// [`RequestError`].
    pub(crate) fn create_named(&self, name: &str) -> Result<String, RequestError> {
        self.create_with(Some(name))
    }

    /// Activates the key with this id.
    ///
    /// # Errors
    /// [`RequestError`].
    pub(crate) fn activate(&self, id: &str) -> Result<(), RequestError> {
        self.send(Operation::Activate, |payload| payload.text(tags::UNIQUE_IDENTIFIER, id), |_| Ok(Some(())))
    }

    fn create_with(&self, name: Option<&str>) -> Result<String, RequestError> {
        let attributes = [
            ("Cryptographic Algorithm", Value::Enumeration(CryptographicAlgorithm::Aes.number())),
            ("Cryptographic Length", Value::Integer(256)),
            ("Cryptographic Usage Mask", Value::Integer(ENCRYPT_AND_DECRYPT)),
        ];
        let request = |payload: &mut Writer| {
            payload.enumeration(tags::OBJECT_TYPE, ObjectType::SymmetricKey.number());
            payload.structure(tags::TEMPLATE_ATTRIBUTE, |template| {
                for (name, value) in attributes {
                    template.structure(tags::ATTRIBUTE, |attribute| {
                        attribute.text(tags::ATTRIBUTE_NAME, name);
                        attribute.item(tags::ATTRIBUTE_VALUE, value);
                    });
                }
                if let Some(name) = name {
                    write_name(template, name);
                }
            });
        };
        self.send(Operation::Create, request, |created| {
            created.text(tags::UNIQUE_IDENTIFIER).map(|id| id.map(str::to_owned))
        })
    }

    /// Returns the bytes of the key with this id.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn get(&self, id: &str) -> Result<Vec<u8>, RequestError> {
        let request = |payload: &mut Writer| payload.text(tags::UNIQUE_IDENTIFIER, id);
        self.send(Operation::Get, request, |got| {
            let mut inner = Some(got);
            for tag in [tags::SYMMETRIC_KEY, tags::KEY_BLOCK, tags::KEY_VALUE] {
                inner = inner.map(|outer| outer.structure(tag)).transpose()?.flatten();
            }
            let material = inner.map(|value| value.bytes(tags::KEY_MATERIAL)).transpose()?.flatten();
            Ok(material.map(<[u8]>::to_vec))
        })
    }

    /// Returns the ids of the objects with this name.
    ///
    /// # Errors
    /// [`RequestError`].
    pub(crate) fn locate(&self, name: &str) -> Result<Vec<String>, RequestError> {
        let text = |id: Value<'_>| if let Value::Text(id) = id { Some(id.to_owned()) } else { None };
        self.send(
            Operation::Locate,
            |payload| write_name(payload, name),
            |found| Ok(found.all(tags::UNIQUE_IDENTIFIER).map(text).collect()),
        )
    }

    /// Sends a request with one operation. `read` returns what the caller needs from the response, or `None` if the response
    /// lacks it.
    fn send<T>(
        &self,
        operation: Operation,
        request: impl FnOnce(&mut Writer),
        read: impl FnOnce(Structure<'_>) -> Result<Option<T>, TtlvError>,
    ) -> Result<T, RequestError> {
        let mut message = Writer::default();
        message.structure(tags::REQUEST_MESSAGE, |message| {
            message.structure(tags::REQUEST_HEADER, |header| {
                VERSION.write(header);
                header.integer(tags::BATCH_COUNT, 1);
            });
            message.structure(tags::BATCH_ITEM, |item| {
                item.enumeration(tags::OPERATION, operation.number());
                item.structure(tags::REQUEST_PAYLOAD, request);
            });
        });
        let response = self.exchange(message.items())?;
        let unreadable =
            |error: TtlvError| RequestError::unexpected(format!("{operation:?}: invalid response: {error}"));
        let parsed = ttlv::parse(&response).map_err(unreadable)?;
        let Value::Structure(parsed) = parsed.value else {
            return Err(RequestError::unexpected("the response is no structure"));
        };
        let item = required(parsed, tags::BATCH_ITEM)?;
        if item.enumeration(tags::RESULT_STATUS).map_err(unreadable)? != Some(SUCCESS) {
            return Err(failure(operation, item));
        }
        let read = read(required(item, tags::RESPONSE_PAYLOAD)?).map_err(unreadable)?;
        read.ok_or_else(|| RequestError::unexpected(format!("the response to {operation:?} lacks a field")))
    }

    /// Sends a message over a new connection and returns the response.
    fn exchange(&self, message: &[u8]) -> Result<Vec<u8>, TestnetError> {
        let failed = || TestnetError::io("get a KMIP response from", self.server.address().to_string());
        let mut stream = self.server.connect()?;
        stream.write_all(message).map_err(failed())?;
        let mut header = [0; HEADER_BYTES];
        stream.read_exact(&mut header).map_err(failed())?;
        let [.., first, second, third, fourth] = header;
        let length = u32::from_be_bytes([first, second, third, fourth]) as usize;
        if length > RESPONSE_BYTES {
            return Err(TestnetError::Unexpected(format!("a KMIP response of {length} bytes")));
        }
        let mut response = header.to_vec();
        response.resize(HEADER_BYTES + length, 0);
        stream.read_exact(&mut response[HEADER_BYTES..]).map_err(failed())?;
        Ok(response)
    }
}

fn write_name(writer: &mut Writer, name: &str) {
    writer.structure(tags::ATTRIBUTE, |attribute| {
        attribute.text(tags::ATTRIBUTE_NAME, "Name");
        attribute.structure(tags::ATTRIBUTE_VALUE, |value| {
            value.text(tags::NAME_VALUE, name);
            value.enumeration(tags::NAME_TYPE, 1);
        });
    });
}

fn required(outer: Structure<'_>, tag: Tag) -> Result<Structure<'_>, RequestError> {
    let found = outer.structure(tag).ok().flatten();
    found.ok_or_else(|| RequestError::unexpected(format!("the response has no {tag}")))
}

/// Returns the error in the response to an operation.
fn failure(operation: Operation, item: Structure<'_>) -> RequestError {
    let reason = item.enumeration(tags::RESULT_REASON).ok().flatten().and_then(ResultReason::from_number);
    let message = item.text(tags::RESULT_MESSAGE).ok().flatten().unwrap_or_default();
    let said = format!("{operation:?}: {message}");
    match reason {
        Some(ResultReason::PermissionDenied | ResultReason::AuthenticationNotSuccessful) => RequestError::Refused(said),
        _ => RequestError::unexpected(said),
    }
}

impl ProtocolClient for KmipClient {
    fn name(&self) -> &'static str {
        self.name
    }

    fn check(&self) -> Result<(), RequestError> {
        match self.locate("a name that no object has")?.len() {
            0 => Ok(()),
            found => Err(RequestError::unexpected(format!("{found} objects have a name that was never given"))),
        }
    }

    fn use_key(&self) -> Result<Vec<Needle>, RequestError> {
        let key = self.get(&self.create()?)?;
        if key.len() != 32 {
            return Err(RequestError::unexpected(format!("the AES-256 key has {} bytes", key.len())));
        }
        Ok(Needle::forms("a KMIP key", &key))
    }
}
