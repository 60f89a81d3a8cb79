//! Exit statuses, and which one each of the library's errors has.

use std::io;
use std::process::ExitCode;

use keymesh_access::NodePoolError;
use keymesh_agent::config::ConfigError;
use keymesh_agent::handover::HandoverError;
use keymesh_agent::luks::LuksError;
use keymesh_agent::machine_key::CheckError;
use keymesh_agent::metadata::MetadataError;
use keymesh_agent::prompts::release::Delay;
use keymesh_agent::volume::VolumeError;
use keymesh_client::error::ClientError;
use keymesh_client::keyfile::KeyFileError;
use keymesh_client::passphrase_input::PassphraseError;
use keymesh_client::pins::PinsError;
use keymesh_client::programs::ProgramError;
use keymesh_wire::reason::Reason;

/// The exit status of the process. The numbers are documented and never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Done = 0,
    Refused = 1,
    /// The command line or the configuration is wrong.
    Usage = 2,
    /// A required program is not installed.
    Missing = 3,
    /// No node could be reached.
    Unreachable = 4,
    /// Any other error.
    Other = 5,
    /// A change was sent, but too few nodes acknowledged it.
    Unconfirmed = 7,
}

impl From<Status> for ExitCode {
    fn from(status: Status) -> Self {
        Self::from(status as u8)
    }
}

/// A failed command.
#[derive(Debug, Clone)]
pub struct Failure {
    pub status: Status,
    /// The stable code of a node's refusal.
    pub code: Option<keymesh_wire::error::Code>,
    /// The reason that the node gave, if any.
    pub reason: Option<Reason>,
    /// What is wrong, where, and what to do.
    pub text: String,
    /// True for an argument that names nothing. As with the parser's errors, `--json` then prints no object.
    pub is_of_argument: bool,
}

impl Failure {
    pub fn new(status: Status, text: impl ToString) -> Self {
        Self { status, code: None, reason: None, text: text.to_string(), is_of_argument: false }
    }

    /// Creates a failure with [`Status::Other`].
    pub fn other(text: impl ToString) -> Self {
        Self::new(Status::Other, text)
    }

    pub fn json(&self) -> serde_json::Value {
        let (status, Self { code, reason, text, .. }) = (self.status as u8, self);
        serde_json::json!({ "ok": false, "status": status, "code": code, "reason_code": reason, "error": text })
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self { is_of_argument: matches!(error, ConfigError::ShortName { .. }), ..Self::new(Status::Usage, error) }
    }
}

impl From<PinsError> for Failure {
    fn from(error: PinsError) -> Self {
        Self::new(Status::Usage, error)
    }
}

impl From<NodePoolError> for Failure {
    fn from(error: NodePoolError) -> Self {
        if let NodePoolError::Exhausted { failures, .. } = &error
            && let Some(local) = failures.iter().find(|failure| matches!(failure, ClientError::NoQuote { .. }))
        {
            return Self::other(local);
        }
        let status = match &error {
            NodePoolError::NoAddresses => Status::Usage,
            NodePoolError::Refused { .. } => Status::Refused,
            NodePoolError::Unconfirmed { .. } | NodePoolError::Unacknowledged { .. } => Status::Other,
            NodePoolError::Exhausted { .. } if error.reached() => Status::Other,
            NodePoolError::Unresolved(_) | NodePoolError::Exhausted { .. } => Status::Unreachable,
        };
        let text = error
            .wrong_clock()
            .map(str::to_owned)
            .or_else(|| awaits_approval(&error))
            .unwrap_or_else(|| error.to_string());
        Self { code: error.code(), reason: reason(&error), ..Self::new(status, text) }
    }
}

/// Returns the reason that the text of the failure describes.
fn reason(error: &NodePoolError) -> Option<Reason> {
    match error {
        NodePoolError::NoAddresses
        | NodePoolError::Unresolved(_)
        | NodePoolError::Unconfirmed { .. }
        | NodePoolError::Unacknowledged { .. } => None,
        NodePoolError::Refused { source, .. } => source.cause(),
        NodePoolError::Exhausted { .. } if error.wrong_clock().is_some() => Some(Reason::ClockDifference),
        NodePoolError::Exhausted { failures, .. } => failures.iter().rev().find_map(ClientError::cause),
    }
}

/// Returns a message if a node answered that the request awaits approvals. It lists the failures of other nodes, too.
fn awaits_approval(error: &NodePoolError) -> Option<String> {
    let NodePoolError::Exhausted { failures, .. } = error else { return None };
    let waits = failures.iter().rev().find_map(ClientError::awaits_approval)?;
    let others = failures.iter().filter(|failure| failure.awaits_approval().is_none());
    let others: String = others.map(|failure| format!("\n  {failure}")).collect();
    Some(format!("{waits}; then run this command again, or let it wait for them with `--wait 15m`{others}"))
}

impl From<CheckError> for Failure {
    fn from(error: CheckError) -> Self {
        let delay = match error {
            CheckError::Nodes(error) => return error.into(),
            CheckError::Copy(delay) => delay,
        };
        let status = match delay {
            Delay::Refused(_) => Status::Refused,
            Delay::Unreachable(_) => Status::Unreachable,
            Delay::NotYet(_) | Delay::Here(_) => Status::Other,
        };
        Self::new(status, delay)
    }
}

impl From<KeyFileError> for Failure {
    fn from(error: KeyFileError) -> Self {
        let refused = matches!(error, KeyFileError::Exists { .. });
        let mut text = error.to_string();
        if let KeyFileError::Io { source, doing: "open", .. } = &error
            && source.kind() == io::ErrorKind::NotFound
        {
            text.push_str("; create one with `keymesh-agent identity new`, or name it with --identity");
        }
        if refused {
            text.push_str(", or move the file away if its key was revoked or belongs to another machine");
        }
        Self::new(if refused { Status::Refused } else { Status::Other }, text)
    }
}

impl From<MetadataError> for Failure {
    fn from(error: MetadataError) -> Self {
        Self::other(error)
    }
}

impl From<ProgramError> for Failure {
    fn from(error: ProgramError) -> Self {
        Self::other(error)
    }
}

impl From<LuksError> for Failure {
    fn from(error: LuksError) -> Self {
        let missing = matches!(error, LuksError::Missing | LuksError::TooOld);
        Self::new(if missing { Status::Missing } else { Status::Other }, error)
    }
}

impl From<VolumeError> for Failure {
    fn from(error: VolumeError) -> Self {
        match error {
            VolumeError::Luks(error) => error.into(),
            VolumeError::Exists { .. }
            | VolumeError::Holds { .. }
            | VolumeError::InUse { .. }
            | VolumeError::RaidMember { .. }
            | VolumeError::OtherKey { .. }
            | VolumeError::Needed { .. } => Self::new(Status::Refused, error),
            VolumeError::Io { .. }
            | VolumeError::Unfit { .. }
            | VolumeError::NoToken { .. }
            | VolumeError::Unfinished { .. }
            | VolumeError::WrongKey { .. }
            | VolumeError::Passphrase { .. }
            | VolumeError::Full { .. }
            | VolumeError::Busy { .. }
            | VolumeError::Token { .. } => Self::other(error),
        }
    }
}

impl From<PassphraseError> for Failure {
    fn from(error: PassphraseError) -> Self {
        let status = match error {
            PassphraseError::NoTerminal => Status::Usage,
            PassphraseError::Io { .. } | PassphraseError::Empty { .. } | PassphraseError::Cancelled => Status::Other,
        };
        Self::new(status, error)
    }
}

impl From<HandoverError> for Failure {
    fn from(error: HandoverError) -> Self {
        let status = match error {
            HandoverError::Terminal { .. } => Status::Refused,
            HandoverError::NotOpen { .. } | HandoverError::Write { .. } | HandoverError::Keyring { .. } => {
                Status::Other
            }
        };
        Self::new(status, error)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use keymesh_wire::error::{AWAITS_APPROVAL, Code, WireError};

    use super::*;

    #[test]
    fn reports_a_request_that_awaits_approvals_with_its_status() {
        let address = "127.0.0.1:1".parse().expect("an address");
        let closed = ClientError::Closed { address };
        let waits = |message: String| {
            let is_approval = message.starts_with(AWAITS_APPROVAL);
            let source = WireError::new(Code::Unavailable, message);
            let source =
                if is_approval { source.with_reason(keymesh_wire::reason::Reason::AwaitsApproval) } else { source };
            let failures = vec![ClientError::Wire { address, source }, ClientError::Closed { address }];
            Failure::from(NodePoolError::Exhausted { waited: Duration::from_secs(3), rounds: 1, failures })
        };
        let failure = waits(format!("{AWAITS_APPROVAL}: 1 of 2 approved, 1 missing"));
        assert!(failure.text.starts_with(AWAITS_APPROVAL) && failure.text.contains("--wait"), "{}", failure.text);
        assert!(failure.text.ends_with(&closed.to_string()), "{}", failure.text);
        assert_eq!((failure.status, failure.code), (Status::Other, Some(Code::Unavailable)));
        assert_eq!(failure.json()["reason_code"], "awaits-approval");
        let busy = waits("the node is busy".to_owned()).text;
        assert!(!busy.starts_with(AWAITS_APPROVAL) && busy.contains("the node is busy"), "{busy}");
    }

    #[test]
    fn a_wrong_clock_is_named_with_its_remedy() {
        let error = || {
            let address = "127.0.0.1:1".parse().expect("an address");
            let source = WireError::new(Code::ClockDifference, "");
            let failures = vec![ClientError::Wire { address, source }, ClientError::Closed { address }];
            NodePoolError::Exhausted { waited: Duration::from_secs(3), rounds: 1, failures }
        };
        let failure = Failure::from(error());
        assert_eq!((failure.status, failure.code), (Status::Other, Some(Code::ClockDifference)));
        assert!(failure.text.contains("timedatectl"), "{}", failure.text);
        assert!(matches!(Delay::from(error()), Delay::NotYet(why) if why.contains("timedatectl")));
    }

    #[test]
    fn a_node_that_answered_is_named_also_if_another_failed_later() {
        let error = || {
            let [address, down] = ["127.0.0.1:1", "127.0.0.1:2"].map(|text| text.parse().expect("an address"));
            let source = WireError::new(Code::QuorumUnavailable, "too few custodians");
            let failures = vec![ClientError::Wire { address, source }, ClientError::Closed { address: down }];
            NodePoolError::Exhausted { waited: Duration::from_secs(3), rounds: 1, failures }
        };
        assert!(Failure::from(error()).text.starts_with("1 node answered"));
        assert!(Delay::from(error()).to_string().contains("too few custodians"));
    }

    #[test]
    fn a_missing_program_has_its_own_status_and_names_its_package() {
        let failure = Failure::from(VolumeError::from(LuksError::Missing));
        assert_eq!(failure.status, Status::Missing);
        assert!(failure.text.contains("cryptsetup-bin"), "{}", failure.text);
    }
}
