//! Errors of operations: what is wrong, what to do, and the exit status.
//!
//! Programs branch on [`ErrorKind`]. Advice is text next to the check that produces it, and no enum: the released
//! [`AdminError`] has only public fields, so it cannot gain one, and its `hints` need words anyway.

use std::fmt::{self, Display};
use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use keymesh_client::admins_file::AdminsFileError;
use keymesh_client::client::is_refusal;
use keymesh_client::error::ClientError;
use keymesh_client::keyfile::KeyFileError;
use keymesh_custody::CapsuleError;
use keymesh_mesh::masks::SealingError;
use keymesh_wire::error::Code;
use keymesh_wire::name::NameError;
use keymesh_wire::sealing::SealError;
use keymesh_wire::statement::StatementError;
use keymesh_wire::text::TextFileError;

/// An error that ends an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdminError {
    pub kind: ErrorKind,
    /// The problem and its location.
    pub message: String,
    /// What the user can do.
    pub hints: Vec<String>,
    /// The answers of the nodes that were queried; `None` for a node that did not answer with an error of its own.
    pub answers: Vec<Option<Code>>,
}

/// The kind of an error. It decides the exit status and the name in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The command line contradicts itself, lacks something, or does not fit the state.
    Usage,
    /// More audit records match than fit into memory.
    TooManyRecords,
    /// A value that neither the context nor a flag provides.
    Unset,
    /// An I/O error on a file that the command reads or writes.
    File,
    /// A file with invalid content, or with content of another kind.
    Content,
    /// A key file that cannot be used.
    KeyFile,
    /// A key file, or the file with its passphrase, that cannot be read.
    KeyFileAccess,
    /// A token that rejected the PIN of a key.
    KeyFilePin,
    /// The configuration of a node.
    Config,
    /// The data directory of a node.
    Disk,
    /// A policy that fails the checks that every node makes.
    Policy,
    /// A certificate that cannot verify evidence.
    Certificate,
    /// A statement, name or number that exceeds a limit; it was not sent.
    Statement,
    /// The signer lacks the right to make a statement, so it was not sent.
    NotEntitled,
    /// The signer is an admin who is suspended; nothing was sent.
    Suspended,
    /// The signer's roles show only a part of the tenant, and the command needs more.
    Hidden,
    /// Nodes answered, but none did what the command needs.
    Refused,
    /// A custodian stopped answering while several were compared.
    StoppedAnswering,
    /// A root whose layout breaks I1 or cannot work.
    Layout,
    /// Sealing to a root or to a generation failed.
    Seal,
    /// The command needs a live root, and the tenant has none.
    NoRoot,
    /// No lessee attested a generation in time.
    Unattested,
    /// No generation of a keyring accepts new versions.
    NoGeneration,
    /// A name that matches nothing.
    NotFound,
    /// A name that matches several objects.
    Ambiguous,
    /// No node answered.
    NoNode,
    /// A node returned an invalid document.
    FalseDocument,
    /// Custodians return different data, and not because a statement is still in flight.
    Disagree,
    /// The user did not confirm.
    Declined,
    /// An expected change did not happen in time.
    TimedOut,
    /// A root change that cannot complete, because another one took its epoch.
    Overtaken,
    /// A proposal that cannot be endorsed or withdrawn.
    NotPending,
    /// A node ended with an error.
    Daemon,
    /// A node could not start its threads, or lost one.
    DaemonThreads,
    /// A token rejected the PIN of a node that starts.
    DaemonPin,
}

/// Exit statuses, as `keymesh --help` lists them.
pub mod status {
    /// A refusal or a failure that the message explains.
    pub const FAILED: u8 = 1;
    /// The command line, the context or the content of a file is wrong.
    pub const USAGE: u8 = 2;
    /// No node answered.
    pub const NO_NODE: u8 = 4;
    /// Anything else, such as a missing file.
    pub const OTHER: u8 = 5;
    /// Another attempt with the same PIN could lock a token. The service of the package is then not restarted.
    pub const PIN: u8 = 6;
    /// Too few nodes have a change, or a tenant is not yet what its file says.
    pub const PENDING: u8 = 7;
}

impl ErrorKind {
    /// Returns the exit status.
    pub fn status(self) -> u8 {
        self.row().1
    }

    /// Returns a stable name for `--json`.
    pub fn name(self) -> &'static str {
        self.row().0
    }

    fn row(self) -> (&'static str, u8) {
        match self {
            Self::Usage | Self::TooManyRecords => ("usage", status::USAGE),
            Self::Unset => ("unset", status::USAGE),
            Self::File => ("file", status::OTHER),
            Self::Content => ("content", status::USAGE),
            Self::KeyFile => ("key-file", status::FAILED),
            Self::KeyFileAccess => ("key-file", status::OTHER),
            Self::KeyFilePin => ("key-file", status::PIN),
            Self::Config => ("config", status::USAGE),
            Self::Disk => ("disk", status::FAILED),
            Self::Policy => ("policy", status::FAILED),
            Self::Certificate => ("certificate", status::FAILED),
            Self::Statement => ("statement", status::FAILED),
            Self::NotEntitled | Self::Suspended => ("not-entitled", status::FAILED),
            Self::Hidden | Self::Refused | Self::StoppedAnswering => ("refused", status::FAILED),
            Self::Layout => ("layout", status::FAILED),
            Self::Seal => ("seal", status::OTHER),
            Self::NoRoot => ("no-root", status::FAILED),
            Self::Unattested => ("unattested", status::FAILED),
            Self::NoGeneration => ("no-generation", status::FAILED),
            Self::NotFound => ("not-found", status::FAILED),
            Self::Ambiguous => ("ambiguous", status::FAILED),
            Self::NoNode => ("no-node", status::NO_NODE),
            Self::FalseDocument => ("false-document", status::FAILED),
            Self::Disagree => ("disagree", status::FAILED),
            Self::Declined => ("declined", status::FAILED),
            Self::TimedOut => ("timed-out", status::FAILED),
            Self::Overtaken => ("overtaken", status::FAILED),
            Self::NotPending => ("not-pending", status::FAILED),
            Self::Daemon => ("daemon", status::FAILED),
            Self::DaemonThreads => ("daemon", status::OTHER),
            Self::DaemonPin => ("daemon", status::PIN),
        }
    }
}

impl AdminError {
    pub fn new(kind: ErrorKind, message: impl Display) -> Self {
        Self { kind, message: message.to_string(), hints: Vec::new(), answers: Vec::new() }
    }

    /// Adds advice for the user.
    pub fn hint(mut self, hint: impl Display) -> Self {
        self.hints.push(hint.to_string());
        self
    }

    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(self.kind.status())
    }

    /// Returns true if a node denies the signer access, as opposed to being unable to answer.
    pub fn is_denied(&self) -> bool {
        self.answers.iter().any(|code| matches!(code, Some(Code::Refused | Code::NotAuthorised)))
    }

    /// Returns the error for an invalid command line.
    pub fn usage(message: impl Display) -> Self {
        Self::new(ErrorKind::Usage, message)
    }

    /// Returns the error for a value that neither the context nor a flag provides. `option` saves it in the context.
    pub fn unset(what: &str, flag: &str, option: &str) -> Self {
        Self::new(ErrorKind::Unset, format!("no {what} is known"))
            .hint(format!("give {flag}, or set it once with `keymesh context set {option}`"))
    }

    /// Returns the error for a command that needs a tenant, if neither the context nor a flag names one.
    pub fn no_tenant() -> Self {
        Self::unset("tenant", "--tenant NAME|ID", "--default-tenant NAME|ID")
    }

    /// Returns the error for a command that needs a live root, if the tenant has none.
    pub fn no_root(tenant: &str) -> Self {
        Self::new(ErrorKind::NoRoot, format!("tenant {tenant} has no live root yet"))
            .hint("create one with `keymesh root create`")
            .hint("see `keymesh root status`")
    }

    /// Returns an I/O error on a file. `doing` is the operation as a verb, such as `read`.
    pub fn file(path: impl AsRef<Path>, doing: &str, source: io::Error) -> Self {
        Self::new(ErrorKind::File, format!("cannot {doing} {}: {source}", path.as_ref().display()))
    }

    /// Returns the error for a file whose content is not the `expected` one.
    pub fn content(path: impl AsRef<Path>, expected: &str, problem: impl Display) -> Self {
        Self::new(ErrorKind::Content, format!("{} is not {expected}: {problem}", path.as_ref().display()))
    }

    /// Returns the error for a text file that cannot be read. A file that is not text is not of the `expected` kind.
    pub fn unreadable(error: TextFileError, expected: &str) -> Self {
        match error {
            TextFileError::NotText { path, source } => Self::content(path, expected, source),
            error => error.into(),
        }
    }

    /// Returns the error for a name that matches nothing in the `place` that was searched.
    pub fn not_found(object: &str, name: impl Display, place: impl Display) -> Self {
        Self::new(ErrorKind::NotFound, format!("no {object} `{name}` in {place}"))
    }

    /// Returns the error for a name that matches several objects.
    pub fn ambiguous(object: &str, name: impl Display, ids: Vec<String>) -> Self {
        let can_be_renamed = ["namespace", "keyring", "key", "scope", "name"].contains(&object);
        let renaming = if can_be_renamed { ", or give one of them another name with `keymesh rename`" } else { "" };
        Self::new(ErrorKind::Ambiguous, format!("{object} `{name}` is ambiguous: {}", ids.join(", ")))
            .hint(format!("select one by its id{renaming}"))
    }

    /// Returns the error for a question that the user did not confirm.
    pub fn declined() -> Self {
        Self::new(ErrorKind::Declined, "nothing was changed")
    }

    /// Returns the error for a result that is missing after the time that the user gave it.
    pub fn timed_out(missing: impl Display, within: Duration) -> Self {
        Self::new(ErrorKind::TimedOut, format!("{missing} within {} s", within.as_secs()))
    }

    /// Returns [`ErrorKind::Refused`] if at least one node answered, and [`ErrorKind::NoNode`] otherwise.
    pub fn no_node_succeeded(what: impl Display, tried: Vec<ClientError>) -> Self {
        let error = if tried.iter().any(|error| error.code().is_some() || is_refusal(error)) {
            Self::new(ErrorKind::Refused, format!("{what}: {}", join(&tried)))
        } else {
            Self::new(ErrorKind::NoNode, format!("no node could be reached: {}", join(&tried))).hint(
                "check that one is running. If the nodes have new addresses, give one of them with --node IP:PORT; it \
                 provides the others",
            )
        };
        Self { answers: tried.iter().map(ClientError::code).collect(), ..error }
    }

    /// Returns the error for custodians that stopped answering while several were compared.
    pub fn stopped_answering(tried: Vec<ClientError>) -> Self {
        let what = "custodians stopped answering; run the command again";
        Self::new(ErrorKind::StoppedAnswering, format!("{what}: {}", join(&tried)))
    }
}

impl Display for AdminError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.hints.iter().try_for_each(|hint| write!(f, "; {hint}"))
    }
}

impl std::error::Error for AdminError {}

/// Converts errors of other crates, whose texts contain the advice already.
macro_rules! convert {
    ($($error:ty => $kind:ident $text:literal;)*) => {
        $(impl From<$error> for AdminError {
            fn from(error: $error) -> Self {
                Self::new(ErrorKind::$kind, format!($text, error))
            }
        })*
    };
}

convert! {
    NameError => Statement "{}";
    StatementError => Statement "cannot sign this statement: {}";
    CapsuleError => Seal "cannot seal to the root: {}";
    SealError => Seal "cannot seal to the keyring's generation: {}";
}

impl From<SealingError> for AdminError {
    fn from(error: SealingError) -> Self {
        match error {
            SealingError::Capsule(error) => error.into(),
            SealingError::Key(error) => error.into(),
        }
    }
}

impl From<KeyFileError> for AdminError {
    fn from(error: KeyFileError) -> Self {
        let kind = match error {
            KeyFileError::Io { .. } | KeyFileError::Unreadable { .. } => ErrorKind::KeyFileAccess,
            _ => ErrorKind::KeyFile,
        };
        Self::new(kind, error)
    }
}

impl From<AdminsFileError> for AdminError {
    fn from(error: AdminsFileError) -> Self {
        match error {
            AdminsFileError::Damaged { .. } => Self::new(ErrorKind::Content, error),
            AdminsFileError::Read { .. } | AdminsFileError::Write { .. } => Self::new(ErrorKind::File, error),
        }
    }
}

impl From<TextFileError> for AdminError {
    fn from(error: TextFileError) -> Self {
        match error {
            TextFileError::Io { path, source } => Self::file(path, "read", source),
            other => Self::new(ErrorKind::Content, other),
        }
    }
}

/// Returns the message of a node's error without the address.
pub(crate) fn without_address(error: &ClientError) -> String {
    let (text, address) = (error.to_string(), error.address().to_string());
    text.strip_prefix(&format!("{address}: ")).map(str::to_owned).unwrap_or(text)
}

fn join(errors: &[ClientError]) -> String {
    if errors.is_empty() {
        return "no address is known".to_owned();
    }
    // Several nodes often return the same error.
    let mut by_text: Vec<(String, Vec<String>)> = Vec::new();
    for error in errors {
        let (address, text) = (error.address().to_string(), without_address(error));
        match by_text.iter_mut().find(|(known, _)| *known == text) {
            Some((_, addresses)) => addresses.push(address),
            None => by_text.push((text, vec![address])),
        }
    }
    let each = by_text.into_iter().map(|(text, addresses)| format!("{}: {text}", addresses.join(", ")));
    each.collect::<Vec<_>>().join("; ")
}
