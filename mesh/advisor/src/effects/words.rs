//! The effects of a change as text, which the command line and the console share.

use std::fmt;

use keymesh_wire::printable::{count, printable};
use serde::{Serialize, Serializer};

use super::{Affected, Effects, Warning};
use crate::proposal::{Lines, Mark};

/// Maximum number of lines of one kind. The rest is counted.
const MAX_LINES: usize = 20;

impl Effects {
    /// Describes the effects, with the losses first. They contain no control characters.
    pub fn lines(&self) -> Vec<String> {
        self.marked_lines().texts()
    }

    pub(crate) fn marked_lines(&self) -> Lines {
        let (mut lines, warning) = (Lines::default(), Some(Mark::Warning));
        add_limited(&mut lines, warning, "WARNING: would lose keys", &self.loses);
        let for_services = "note: would lose keys for services, and keep them for volumes";
        add_limited(&mut lines, None, for_services, &self.loses_without_receipt);
        add_limited(&mut lines, None, "would gain keys", &self.gains);
        let loses_later = self.warnings.iter().any(|warning| matches!(warning, Warning::FleetLeavesAccount { .. }));
        match self.complete {
            true if lines.0.is_empty() && !loses_later => {
                lines.push("no enrolled machine would lose or gain a key".to_owned())
            }
            true => {}
            false => lines.push(
                "note: there are too many machines and keys to try all pairs, so more may lose or gain keys".to_owned(),
            ),
        }
        add_limited(&mut lines, warning, "WARNING", &self.warnings);
        lines
    }
}

fn add_limited(lines: &mut Lines, mark: Option<Mark>, what: &str, all: &[impl fmt::Display]) {
    let more = all.len().checked_sub(MAX_LINES).filter(|more| *more > 0).map(|more| format!("{what}: {more} more"));
    let first = all.iter().take(MAX_LINES).map(|one| printable(&format!("{what}: {one}")));
    first.chain(more).for_each(|text| lines.push_marked(mark, text));
}

impl fmt::Display for Affected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let client = self.client.as_ref().map(|client| format!("client {client} through ")).unwrap_or_default();
        let more = self.keys.len() - self.paths.len();
        let more = if more > 0 { format!(" and {}", count(more, "other key")) } else { String::new() };
        write!(f, "{client}{} ({}{more})", self.instance, self.paths.join(", "))
    }
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PolicyMistake { scope, finding } => {
                write!(f, "the policy of {scope} looks like a mistake: {finding}")
            }
            Self::UnreadablePolicy { scope } => {
                write!(f, "the policy of {scope} is not valid, so nodes would refuse all keys there")
            }
            Self::ForbidRemoved { scope, forbid } => {
                write!(f, "this removes a forbid from the policy of {scope}: {forbid}")
            }
            Self::FleetClosed { fleet, obstacle } => {
                write!(f, "no machine could enrol in fleet {fleet} or renew, because {obstacle}")
            }
            Self::FleetLeavesAccount { fleet, account } => {
                write!(
                    f,
                    "fleet {fleet} leaves {account}, so its members there cannot renew, and lose their keys when their terms end"
                )
            }
            Self::FleetRevoked { fleet } => {
                write!(
                    f,
                    "this revokes fleet {fleet}, and a file cannot undo that; only `keymesh lift fleet:{fleet}` can"
                )
            }
            Self::LoginsFail { client, issuer } => {
                write!(f, "client {client} could not log in, because issuer {issuer} would not be trusted")
            }
            Self::SessionsEnd { client, issuer } => {
                write!(f, "client {client} has to log in again, because this replaces issuer {issuer}")
            }
            Self::CredentialsEnd { client } => {
                write!(f, "this ends the credentials of client {client}, and a file cannot bring them back")
            }
            Self::TokenRule { client, doubt } => write!(f, "client {client}: {doubt}"),
            Self::RoleEnds { name, role, scope } => write!(f, "{name} would also lose the role {role} in {scope}"),
            Self::StricterRatings { lockout } => f.write_str(lockout),
        }
    }
}

/// Serialises each warning with its text under the key `message`.
pub(super) fn with_messages<S: Serializer>(warnings: &[Warning], serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct WithMessage<'w> {
        #[serde(flatten)]
        warning: &'w Warning,
        message: String,
    }
    serializer.collect_seq(warnings.iter().map(|warning| WithMessage { warning, message: warning.to_string() }))
}
