//! Statements: the only way in which replicated state changes.
//!
//! A statement is immutable and signed. It names its document and the newest statements that its author had seen
//! (`parents`), and its id is the hash of its exact bytes. Replication is set union; the fold in `keymesh-mesh` decides
//! what a set of statements means. This module defines the format of statements and the limits that can be checked
//! without state.

use minicbor::{Decode, Encode};

use crate::body::Body;
use crate::codec;
use crate::envelope::{EnvelopeError, Signable, Verified};
use crate::ids::{DocumentId, PrincipalId, StatementId};
use crate::limits;
use crate::sign::{Identity, Signer, SigningError};
use crate::suite::{LEVEL, Level, Suite};
use crate::time::WallTime;

/// The data that a statement's signature covers.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Statement {
    /// The algorithms for its id and signature.
    #[n(0)]
    pub suite: Suite,
    /// The lowest software level that understands the statement.
    #[n(1)]
    pub level: Level,
    /// The principal that signs the statement.
    #[n(2)]
    pub author: PrincipalId,
    /// The statement's document; absent in the statement that creates a document.
    #[n(3)]
    pub document: Option<DocumentId>,
    /// The newest statements of the document that the author had seen: sorted, distinct, at most [`limits::PARENTS`].
    #[n(4)]
    pub parents: Vec<StatementId>,
    /// The author's wall clock, on which no fold relies.
    #[n(5)]
    pub time: WallTime,
    /// The encoded [`Body`], kept as bytes so that a node can forward kinds it does not know.
    #[n(6)]
    #[cbor(with = "minicbor::bytes")]
    pub body: Vec<u8>,
}

impl Signable for Statement {
    const DOMAIN: &'static str = "keymesh statement v1";
    const LIMIT: usize = limits::STATEMENT_BYTES;

    fn signer(&self) -> PrincipalId {
        self.author
    }
}

/// The reason why a statement is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StatementError {
    /// The envelope or its signature is invalid.
    #[error(transparent)]
    Envelope(#[from] EnvelopeError),
    /// The algorithms are unknown to this version.
    #[error("the statement uses the unknown suite {0}; upgrade keymesh")]
    Suite(u16),
    /// Too many parents, duplicate ones, or the wrong order.
    #[error("parents must be sorted, distinct and at most {limit}", limit = limits::PARENTS)]
    Parents,
    /// A statement that creates a document must have neither document nor parents; all others must have both.
    #[error("{0}")]
    Place(&'static str),
    /// The body cannot be decoded although this version supports the statement's level.
    #[error("body: {0}")]
    Body(String),
    /// The key could not sign.
    #[error("not signed: {0}")]
    Unsigned(#[from] SigningError),
}

/// A statement's content, as far as this version understands it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// A body of a known kind, within its limits.
    Known(Body),
    /// A statement for a higher level, which is stored and forwarded but has no effect.
    NewerLevel(Level),
    /// A body that cannot be read although this version supports the statement's level. Versions of a lower level stored
    /// it without reading the body. It has no effect, but others may build on it.
    Unreadable,
}

/// A statement whose signature, canonical form and stateless limits have been checked.
///
/// Nodes keep very many of these, so values that the envelope or the content already contains are not stored twice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckedStatement {
    id: StatementId,
    author: PrincipalId,
    document: DocumentId,
    parents: Box<[StatementId]>,
    time: WallTime,
    bytes: Box<[u8]>,
    content: Content,
}

impl CheckedStatement {
    /// Signs a statement. `document` and `parents` are empty for a statement that creates a document.
    pub fn sign(
        body: &Body,
        document: Option<DocumentId>,
        parents: Vec<StatementId>,
        time: WallTime,
        identity: &Identity,
    ) -> Result<Self, StatementError> {
        Self::sign_by(body, document, parents, time, identity)
    }

    /// Signs a statement like [`CheckedStatement::sign`], with a key that may be outside this process.
    pub fn sign_by(
        body: &Body,
        document: Option<DocumentId>,
        mut parents: Vec<StatementId>,
        time: WallTime,
        signer: &dyn Signer,
    ) -> Result<Self, StatementError> {
        parents.sort_unstable();
        parents.dedup();
        let statement = Statement {
            suite: Suite::V1,
            level: body.level(),
            author: signer.principal(),
            document,
            parents,
            time,
            body: codec::encode(body),
        };
        Self::check(Verified::sign_by(statement, signer)?)
    }

    /// Reads a statement from its envelope and checks everything that needs no state.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, StatementError> {
        Self::check(Verified::from_bytes(bytes)?)
    }

    /// Does the same for a statement on which others build. Its body may be [`Content::Unreadable`], because without it,
    /// these others could not be read either.
    pub fn from_history(bytes: &[u8]) -> Result<Self, StatementError> {
        Self::check_stored(Verified::from_bytes(bytes)?)
    }

    /// Reads a statement from this node's own store without checking its signature again. See
    /// [`Verified::from_own_store`] for when this is permitted; in all other cases use
    /// [`CheckedStatement::from_bytes`]. An unreadable body does not prevent the node from starting.
    pub fn from_own_store(bytes: &[u8]) -> Result<Self, StatementError> {
        Self::check_stored(Verified::from_own_store(bytes)?)
    }

    fn check(verified: Verified<Statement>) -> Result<Self, StatementError> {
        let content = content_of(&verified)?;
        Self::with_content(verified, content)
    }

    /// Checks a statement that a version of a lower level may have accepted without reading its body.
    fn check_stored(verified: Verified<Statement>) -> Result<Self, StatementError> {
        let content = match content_of(&verified) {
            Err(StatementError::Body(_)) => Content::Unreadable,
            // The lower level did not know that this kind must have neither document nor parents.
            Ok(Content::Known(body)) if body.begins_document() && verified.document.is_some() => Content::Unreadable,
            content => content?,
        };
        Self::with_content(verified, content)
    }

    fn with_content(verified: Verified<Statement>, content: Content) -> Result<Self, StatementError> {
        let begins = matches!(&content, Content::Known(body) if body.begins_document());
        match (begins, verified.document.is_none() && verified.parents.is_empty()) {
            (true, false) => Err(StatementError::Place("a genesis statement must not name a document or parents")),
            (false, true) => Err(StatementError::Place("a statement must name its document and parents")),
            (false, false) if verified.document.is_none() || verified.parents.is_empty() => {
                Err(StatementError::Place("a statement must name its document and parents"))
            }
            _ => {
                let id = StatementId::from_bytes(*verified.digest());
                let (Statement { author, document, parents, time, .. }, bytes) = verified.into_parts();
                let document = document.unwrap_or_else(|| id.into());
                Ok(Self { id, author, document, parents: parents.into(), time, bytes: bytes.into(), content })
            }
        }
    }

    pub fn id(&self) -> StatementId {
        self.id
    }

    /// Returns the statement's document. For a genesis statement this is the document that it creates.
    pub fn document(&self) -> DocumentId {
        self.document
    }

    /// Returns the principal that signed the statement.
    pub fn author(&self) -> PrincipalId {
        self.author
    }

    /// Returns the newest statements that the author had seen.
    pub fn parents(&self) -> &[StatementId] {
        &self.parents
    }

    /// Returns the time of creation, according to the author.
    pub fn time(&self) -> WallTime {
        self.time
    }

    /// Returns the content.
    pub fn content(&self) -> &Content {
        &self.content
    }

    /// Returns what the statement decides, if this version understands it. For a step of a change, this is the body inside the
    /// step. Use [`CheckedStatement::signed_body`] to learn who may sign a statement, and when it takes effect.
    pub fn body(&self) -> Option<&Body> {
        match self.signed_body()? {
            Body::Step(step) => Some(&step.body),
            body => Some(body),
        }
    }

    /// Returns the body as its author signed it, if this version understands it.
    pub fn signed_body(&self) -> Option<&Body> {
        match &self.content {
            Content::Known(body) => Some(body),
            Content::NewerLevel(_) | Content::Unreadable => None,
        }
    }

    /// Returns true if the statement is a step of a change.
    pub fn is_step(&self) -> bool {
        matches!(self.content, Content::Known(Body::Step(_)))
    }

    /// Drops the envelope of a statement that can be read again from the store. [`CheckedStatement::bytes`] is then
    /// empty.
    pub fn forget_envelope(&mut self) {
        self.bytes = Box::default();
    }

    /// Returns the envelope in the form that is sent and stored.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// Checks a statement's algorithms and parents, and reads its body.
fn content_of(statement: &Statement) -> Result<Content, StatementError> {
    if statement.suite != Suite::V1 {
        return Err(StatementError::Suite(statement.suite.0));
    }
    if statement.parents.len() > limits::PARENTS || !statement.parents.is_sorted_by(|a, b| a < b) {
        return Err(StatementError::Parents);
    }
    // A statement for a higher level has no effect, even if it can be decoded.
    if statement.level > LEVEL {
        return Ok(Content::NewerLevel(statement.level));
    }
    let body: Body = codec::decode(&statement.body, limits::STATEMENT_BYTES)
        .map_err(|error| StatementError::Body(error.to_string()))?;
    let body = body.read_at(statement.level);
    // Earlier versions ignore a statement that names a level above theirs, even if they would understand it. Up to level 3,
    // this was not checked.
    let is_overstated = statement.level > body.level().max(Level(3));
    if body.level() > statement.level || is_overstated {
        return Err(StatementError::Body(format!("{} needs level {}", body.kind(), body.level())));
    }
    body.check().map_err(|what| StatementError::Body(what.to_string()))?;
    Ok(Content::Known(body))
}
