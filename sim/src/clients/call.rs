//! Requests and responses of the native API, as bytes of HTTP and as values.

use std::fmt::Display;
use std::str::FromStr;

use data_encoding::HEXUPPER;
use keymesh_entries::excerpts::machines::{MachineQuery, NameQuery};
use keymesh_entries::excerpts::summary::{PresenceQuery, SummaryQuery};
use keymesh_wire::api::{
    Accuse, AuditQuery, Enrol, FirstBlock, HYBRID_KEY_HEADER, LEVEL_HEADER, QuorumRelease, Release, SessionOpen,
    SessionResume, Submit,
};
use keymesh_wire::entries::{CiphertextQuery, InstanceQuery, KeyQuery, RevocationQuery, StatementQuery};
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::fleet::AddOwnVersion;
use keymesh_wire::ids::{BlobHash, DocumentId, KeyId, StatementId};
use keymesh_wire::membership::HistoryQuery;
use keymesh_wire::sealing::hybrid::HybridPublic;
use keymesh_wire::suite::Level;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// A decoded request.
#[derive(Debug)]
pub(super) enum Call {
    Node,
    Membership(HistoryQuery),
    Addresses,
    Status,
    SealingKeys,
    Session(SessionOpen),
    Resume(SessionResume),
    Enrol(Enrol),
    AddOwnVersion(AddOwnVersion),
    Release(Release),
    QuorumRelease(QuorumRelease, Option<HybridPublic>),
    Accuse(Accuse),
    Submit(Submit),
    FirstBlock(FirstBlock),
    Audit(AuditQuery),
    AuditCopies,
    /// With the level of the client.
    Read(DocumentId, Part, Level),
    /// A method and path that the simulator does not serve, without ids.
    Other(String),
}

/// A path below a document.
#[derive(Debug)]
pub(super) enum Part {
    Overview,
    Custody,
    Keys(KeyQuery),
    Ciphertext(BlobHash),
    Clients,
    Instances(InstanceQuery),
    Revocations(RevocationQuery),
    Parents,
    Statements(StatementQuery),
    Progress(StatementId),
    Ciphertexts(CiphertextQuery),
    KeyLength(KeyId),
    Usage,
    Approvals,
    Excerpt(Excerpt),
}

/// A part for callers that may read the whole tenant.
#[derive(Debug)]
pub(super) enum Excerpt {
    Summary(SummaryQuery),
    Presence(PresenceQuery),
    Inbox,
    Policies,
    MachineNames(NameQuery),
    Machine(MachineQuery),
}

/// The reason why a request has no result.
#[derive(Debug)]
pub(super) enum Failure {
    Refused(WireError),
    /// No response arrives before the client's deadline.
    Silence,
}

impl From<WireError> for Failure {
    fn from(error: WireError) -> Self {
        Self::Refused(error)
    }
}

/// The JSON of a response.
pub(super) type Answer = Result<Vec<u8>, Failure>;

pub(super) fn json(value: impl Serialize) -> Answer {
    Ok(serde_json::to_vec(&value).expect("messages are JSON"))
}

/// Returns the bytes of a response.
pub(super) fn response(result: Result<Vec<u8>, WireError>) -> Vec<u8> {
    let (status, body) = match result {
        Ok(body) => (200, body),
        Err(error) => (error.code.status(), serde_json::to_vec(&error).expect("errors are JSON")),
    };
    [format!("HTTP/1.1 {status} \r\nContent-Length: {}\r\n\r\n", body.len()).into_bytes(), body].concat()
}

impl Call {
    /// Decodes the request at the start of `bytes`, and also returns its length.
    ///
    /// # Panics
    /// Panics if a client sends no complete request of HTTP.
    pub fn decode(bytes: &[u8]) -> (Result<Self, WireError>, usize) {
        let mut fields = [httparse::EMPTY_HEADER; 8];
        let mut head = httparse::Request::new(&mut fields);
        let Ok(httparse::Status::Complete(start)) = head.parse(bytes) else { panic!("a client sends no request") };
        let field = |name: &str| {
            let field = head.headers.iter().find(|field| field.name.eq_ignore_ascii_case(name))?;
            std::str::from_utf8(field.value).ok()
        };
        let end = start + field("Content-Length").map_or(0, |length| length.parse().expect("a length"));
        (Self::of(head.method.unwrap_or_default(), head.path.unwrap_or_default(), field, &bytes[start..end]), end)
    }

    fn of<'h>(
        method: &str,
        path: &str,
        field: impl Fn(&str) -> Option<&'h str>,
        body: &[u8],
    ) -> Result<Self, WireError> {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let segments: Vec<&str> = path.split('/').skip(2).collect();
        let other = || {
            let words: Vec<&str> = segments.iter().copied().filter(|segment| !segment.contains('_')).collect();
            Self::Other(format!("{method} {}", words.join("/")))
        };
        Ok(match (method, &segments[..]) {
            ("GET", ["node"]) => Self::Node,
            ("GET", ["membership"]) => Self::Membership(from_query(query)?),
            ("GET", ["status"]) => Self::Status,
            ("GET", ["sealing-keys"]) => Self::SealingKeys,
            ("POST", ["addresses"]) => Self::Addresses,
            ("POST", ["session"]) => Self::Session(from_body(body)?),
            ("POST", ["session", "resume"]) => Self::Resume(from_body(body)?),
            ("POST", ["enrol"]) => Self::Enrol(from_body(body)?),
            ("POST", ["own-keys"]) => Self::AddOwnVersion(from_body(body)?),
            ("POST", ["release"]) => Self::Release(from_body(body)?),
            ("POST", ["quorum-release"]) => {
                Self::QuorumRelease(from_body(body)?, field(HYBRID_KEY_HEADER).map(from_text).transpose()?)
            }
            ("POST", ["accusations"]) => Self::Accuse(from_body(body)?),
            ("POST", ["statements"]) => Self::Submit(from_body(body)?),
            ("POST", ["first-block"]) => Self::FirstBlock(from_body(body)?),
            ("GET", ["audit"]) => Self::Audit(from_query(query)?),
            ("GET", ["audit", "copies"]) => Self::AuditCopies,
            (_, ["documents", document, part @ ..]) => {
                let part = match part {
                    ["frame"] => Part::Overview,
                    ["custody"] => Part::Custody,
                    ["keys"] => Part::Keys(from_query(query)?),
                    ["blobs", hash] => Part::Ciphertext(from_text(hash)?),
                    ["clients"] => Part::Clients,
                    ["instances"] => Part::Instances(from_query(query)?),
                    ["revocations"] => Part::Revocations(from_query(query)?),
                    ["parents"] => Part::Parents,
                    ["statements"] => Part::Statements(from_query(query)?),
                    ["statements", statement] => Part::Progress(from_text(statement)?),
                    ["blobs"] => Part::Ciphertexts(from_query(query)?),
                    ["keys", key, "length"] => Part::KeyLength(from_text(key)?),
                    ["usage"] => Part::Usage,
                    ["approvals"] => Part::Approvals,
                    ["summary"] => Part::Excerpt(Excerpt::Summary(from_body(body)?)),
                    ["presence"] => Part::Excerpt(Excerpt::Presence(from_body(body)?)),
                    ["inbox"] => Part::Excerpt(Excerpt::Inbox),
                    ["policies"] => Part::Excerpt(Excerpt::Policies),
                    ["machines"] => Part::Excerpt(Excerpt::MachineNames(from_query(query)?)),
                    ["machine"] => Part::Excerpt(Excerpt::Machine(from_query(query)?)),
                    _ => return Ok(other()),
                };
                Self::Read(from_text(document)?, part, Level(field(LEVEL_HEADER).map_or(Ok(0), from_text)?))
            }
            _ => other(),
        })
    }
}

pub(super) fn malformed(error: impl Display) -> WireError {
    WireError::new(Code::Malformed, error.to_string())
}

fn from_text<T: FromStr<Err: Display>>(text: &str) -> Result<T, WireError> {
    text.parse().map_err(malformed)
}

fn from_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, WireError> {
    serde_json::from_slice(body).map_err(malformed)
}

/// Reverses [`keymesh_client::query::query`]. No name in the simulator looks like a number or a truth value.
fn from_query<T: DeserializeOwned>(query: &str) -> Result<T, WireError> {
    let field = |(name, value): (&str, &str)| {
        (name.to_owned(), serde_json::from_str(value).unwrap_or_else(|_| Value::String(unescaped(value))))
    };
    let fields = query.split('&').filter_map(|pair| pair.split_once('=')).map(field);
    serde_json::from_value(Value::Object(fields.collect())).map_err(malformed)
}

fn unescaped(text: &str) -> String {
    let mut pieces = text.split('%').map(str::as_bytes);
    let mut bytes = pieces.next().unwrap_or_default().to_vec();
    for (digits, rest) in pieces.filter_map(|piece| piece.split_at_checked(2)) {
        bytes.extend(HEXUPPER.decode(digits).unwrap_or_default());
        bytes.extend(rest);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
