//! Requests and responses: a header and a batch of items.
//!
//! A response has the version of its request, and contains nothing that this version lacks.

use keymesh_wire::time::WallTime;
use zeroize::Zeroizing;

use super::enums::{self, BatchErrorContinuationOption, ResultReason};
use super::failure::Failure;
use super::tags;
use super::ttlv::{self, Structure, TtlvError, Value, Writer};

/// The maximum number of operations in a message.
const MAX_BATCH: usize = 64;

/// A version of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version {
    pub major: i32,
    pub minor: i32,
}

impl Version {
    /// The newest version that this server supports.
    pub(crate) const NEWEST: Self = Self { major: 1, minor: 4 };

    /// Returns all supported versions, the newest first.
    pub fn supported() -> impl Iterator<Item = Self> {
        (0..=Self::NEWEST.minor).rev().map(|minor| Self { minor, ..Self::NEWEST })
    }

    pub(crate) fn is_supported(self) -> bool {
        Self::supported().any(|known| known == self)
    }

    /// Reads a Protocol Version.
    ///
    /// # Errors
    /// [`TtlvError`].
    pub fn read(version: Structure<'_>) -> Result<Self, TtlvError> {
        let number = |tag| version.integer(tag)?.ok_or(TtlvError::Invalid(tags::PROTOCOL_VERSION));
        Ok(Self { major: number(tags::PROTOCOL_VERSION_MAJOR)?, minor: number(tags::PROTOCOL_VERSION_MINOR)? })
    }

    pub fn write(self, writer: &mut Writer) {
        writer.structure(tags::PROTOCOL_VERSION, |writer| {
            writer.integer(tags::PROTOCOL_VERSION_MAJOR, self.major);
            writer.integer(tags::PROTOCOL_VERSION_MINOR, self.minor);
        });
    }

    /// Returns the version in which to answer a message that cannot be read or has no supported version. Its start
    /// suffices, because the version comes first.
    pub(crate) fn to_answer(message: &[u8]) -> Self {
        let number = |at: usize| message.get(at..at + 4)?.try_into().ok().map(i32::from_be_bytes);
        let version = number(32).zip(number(48)).map(|(major, minor)| Self { major, minor });
        version.filter(|version| version.is_supported()).unwrap_or(Self::NEWEST)
    }
}

/// A user name and password.
#[derive(Clone, Copy)]
pub struct Login<'m> {
    pub user: &'m str,
    pub password: &'m str,
}

/// A client's message.
pub struct Request<'m> {
    pub version: Version,
    /// The largest response that the client accepts.
    pub maximum_response: Option<usize>,
    pub login: Option<Login<'m>>,
    /// The client's own text about the request.
    pub correlation: Option<&'m str>,
    /// True if a failed operation does not prevent the ones after it.
    pub continues_after_errors: bool,
    pub items: Vec<RequestItem<'m>>,
}

/// An operation to perform.
pub struct RequestItem<'m> {
    pub operation: u32,
    /// Identifies the item within its batch.
    pub id: Option<&'m [u8]>,
    pub payload: Structure<'m>,
    /// True if the client demands a vendor's extension.
    pub has_critical_extension: bool,
}

impl<'m> Request<'m> {
    /// Reads a message. Fields can have any order, and unknown ones are ignored.
    ///
    /// # Errors
    /// [`ResultReason::InvalidMessage`], or [`ResultReason::FeatureNotSupported`] for a batch to undo.
    pub fn parse(message: &'m [u8]) -> Result<Self, Failure> {
        let invalid = |message: String| Failure::new(ResultReason::InvalidMessage, message);
        let message = ttlv::parse(message)?;
        let (tags::REQUEST_MESSAGE, Value::Structure(content)) = (message.tag, message.value) else {
            return Err(invalid("this is not a KMIP request".to_owned()));
        };
        let header = content.structure(tags::REQUEST_HEADER)?;
        let header = header.ok_or_else(|| invalid("the request has no header".to_owned()))?;
        let version = header.structure(tags::PROTOCOL_VERSION)?;
        let version = Version::read(version.ok_or(TtlvError::Invalid(tags::PROTOCOL_VERSION))?)?;
        if !version.is_supported() {
            let Version { major, minor } = version;
            let supported = "choose a version from 1.0 to 1.4 in the client's configuration";
            return Err(invalid(format!("KMIP {major}.{minor} is not supported; {supported}")));
        }
        let items: Vec<_> = content.all(tags::BATCH_ITEM).map(RequestItem::read).collect::<Result<_, _>>()?;
        let count = header.integer(tags::BATCH_COUNT)?;
        if count.is_some_and(|count| count as usize != items.len()) || !(1..=MAX_BATCH).contains(&items.len()) {
            let found = items.len();
            return Err(invalid(format!(
                "the Batch Count does not match the {found} items of the request, or is not between 1 and {MAX_BATCH}"
            )));
        }
        let on_error = header.enumeration(tags::BATCH_ERROR_CONTINUATION_OPTION)?;
        let on_error = on_error.and_then(BatchErrorContinuationOption::from_number);
        if on_error == Some(BatchErrorContinuationOption::Undo) && items.len() > 1 {
            return Err(Failure::unsupported("this server cannot undo operations; choose Stop or Continue"));
        }
        Ok(Self {
            version,
            maximum_response: header.integer(tags::MAXIMUM_RESPONSE_SIZE)?.and_then(|size| size.try_into().ok()),
            login: header.structure(tags::AUTHENTICATION)?.map(read_login).transpose()?.flatten(),
            correlation: header.text(tags::CLIENT_CORRELATION_VALUE)?,
            continues_after_errors: on_error == Some(BatchErrorContinuationOption::Continue),
            items,
        })
    }
}

/// Returns the first user name with a password. Other kinds of credentials are ignored.
fn read_login(authentication: Structure<'_>) -> Result<Option<Login<'_>>, TtlvError> {
    for credential in authentication.all(tags::CREDENTIAL) {
        let Value::Structure(credential) = credential else { return Err(TtlvError::WrongType(tags::CREDENTIAL)) };
        if credential.enumeration(tags::CREDENTIAL_TYPE)? == Some(enums::USERNAME_AND_PASSWORD)
            && let Some(value) = credential.structure(tags::CREDENTIAL_VALUE)?
            && let Some(user) = value.text(tags::USERNAME)?
        {
            return Ok(Some(Login { user, password: value.text(tags::PASSWORD)?.unwrap_or_default() }));
        }
    }
    Ok(None)
}

impl<'m> RequestItem<'m> {
    fn read(item: Value<'m>) -> Result<Self, TtlvError> {
        let Value::Structure(item) = item else { return Err(TtlvError::WrongType(tags::BATCH_ITEM)) };
        let extension = item.structure(tags::MESSAGE_EXTENSION)?;
        let is_critical = extension.map(|extension| extension.boolean(tags::CRITICALITY_INDICATOR)).transpose()?;
        Ok(Self {
            operation: item.enumeration(tags::OPERATION)?.ok_or(TtlvError::Invalid(tags::OPERATION))?,
            id: item.bytes(tags::UNIQUE_BATCH_ITEM_ID)?,
            payload: item.structure(tags::REQUEST_PAYLOAD)?.unwrap_or_default(),
            has_critical_extension: is_critical.flatten() == Some(true),
        })
    }
}

/// The result of an operation.
#[derive(Debug)]
pub struct ResponseItem<'m> {
    /// The operation and id of the request's item, or nothing if the request as a whole failed.
    pub operation: Option<u32>,
    pub id: Option<&'m [u8]>,
    /// The fields of the response's payload.
    pub result: Result<Writer, Failure>,
}

impl ResponseItem<'_> {
    fn write(&self, writer: &mut Writer) {
        writer.structure(tags::BATCH_ITEM, |writer| {
            if let Some(operation) = self.operation {
                writer.enumeration(tags::OPERATION, operation);
            }
            if let Some(id) = self.id {
                writer.bytes(tags::UNIQUE_BATCH_ITEM_ID, id);
            }
            match &self.result {
                Ok(payload) => {
                    writer.enumeration(tags::RESULT_STATUS, enums::SUCCESS);
                    writer.structure(tags::RESPONSE_PAYLOAD, |writer| writer.append(payload.items()));
                }
                Err(failure) => {
                    writer.enumeration(tags::RESULT_STATUS, enums::OPERATION_FAILED);
                    writer.enumeration(tags::RESULT_REASON, failure.reason.number());
                    writer.text(tags::RESULT_MESSAGE, &failure.message);
                }
            }
        });
    }
}

/// Returns the size of a response.
pub(crate) fn response_size(items: &[ResponseItem<'_>]) -> usize {
    // The header, and the fixed fields of an item.
    88 + items
        .iter()
        .map(|item| {
            let id = item.id.map_or(0, |id| 8 + id.len().next_multiple_of(8));
            48 + id + item.result.as_ref().map_or(0, |payload| payload.items().len())
        })
        .sum::<usize>()
}

/// Encodes a response.
pub fn respond(version: Version, now: WallTime, items: &[ResponseItem<'_>]) -> Zeroizing<Vec<u8>> {
    let mut writer = Writer::default();
    writer.structure(tags::RESPONSE_MESSAGE, |writer| {
        writer.structure(tags::RESPONSE_HEADER, |writer| {
            version.write(writer);
            writer.item(tags::TIME_STAMP, Value::DateTime(seconds(now)));
            writer.integer(tags::BATCH_COUNT, items.len() as i32);
        });
        for item in items {
            item.write(writer);
        }
    });
    writer.finish()
}

/// Encodes the response to a request that failed as a whole.
pub fn refuse(version: Version, now: WallTime, failure: Failure) -> Zeroizing<Vec<u8>> {
    respond(version, now, &[ResponseItem { operation: None, id: None, result: Err(failure) }])
}

/// Returns a time as KMIP writes it.
pub fn seconds(time: WallTime) -> i64 {
    i64::try_from(time.0 / 1000).unwrap_or(i64::MAX)
}
