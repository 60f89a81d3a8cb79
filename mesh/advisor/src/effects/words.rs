//! The effects of a change as text, which the command line and the console share.

use std::fmt;
use std::mem::discriminant;

use keymesh_wire::printable::{count, list_words, printable};
use serde::{Serialize, Serializer};

use super::{Affected, Effects, Harm, Warning};
use crate::proposal::{Lines, Mark};
use crate::words::{exact, moment, short};

/// Maximum number of lines of one kind. The rest is counted.
const MAX_LINES: usize = 20;
const CANNOT_RENEW: &str = "could not renew, and would lose its keys when its term ends";

impl Effects {
    /// Describes the effects, with the losses first. They contain no control characters.
    pub fn lines(&self) -> Vec<String> {
        self.marked_lines().texts()
    }

    pub(crate) fn marked_lines(&self) -> Lines {
        let (mut lines, warning) = (Lines::default(), Some(Mark::Warning));
        add_limited(&mut lines, warning, "WARNING: would lose keys", &self.loses);
        add_limited(&mut lines, warning, &format!("WARNING: {CANNOT_RENEW}"), &self.cannot_renew);
        let for_services = "note: would lose keys for services, and keep them for volumes";
        add_limited(&mut lines, None, for_services, &self.loses_without_receipt);
        add_limited(&mut lines, None, "would gain keys", &self.gains);
        let loses_later = self.warnings.iter().any(Warning::hides_losses);
        match self.complete {
            true if lines.0.is_empty() && !loses_later => {
                lines.push("no enrolled machine would lose or gain a key".to_owned())
            }
            true => {}
            false => lines.push(
                "note: there are too many machines and keys to try all pairs, so more may lose or gain keys".to_owned(),
            ),
        }
        lines.0.extend(warning_lines(&self.warnings).0);
        lines
    }
}

/// Describes warnings. Each kind has its own limit, so that many of one kind cannot hide another.
pub fn warning_lines(warnings: &[Warning]) -> Lines {
    let (mut lines, mut rest) = (Lines::default(), Vec::from_iter(warnings));
    while let Some(kind) = rest.first().copied().map(discriminant) {
        let same: Vec<&Warning> = rest.extract_if(.., |other| discriminant(*other) == kind).collect();
        add_limited(&mut lines, Some(Mark::Warning), "WARNING", &same);
    }
    lines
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
            Self::PolicyReadsNames { scope } => {
                write!(f, "the policy of {scope} reads names, so a new name can change who gets keys, now or later")
            }
            Self::EscapesForbid(affected) => write!(f, "with the new name, a forbid no longer refuses {affected}"),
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
            Self::LosesKeys(affected) => write!(f, "would lose keys: {affected}"),
            Self::CannotRenew { instance } => write!(f, "{CANNOT_RENEW}: {instance}"),
            Self::FleetRuleNarrows { fleet } => write!(
                f,
                "members of fleet {fleet} that match only its present rule cannot renew, and lose their keys when their terms end"
            ),
            Self::LoginRuleNarrows { client } => {
                write!(f, "tokens that match only the present rule of client {client} could not log in")
            }
            Self::IssuerChanges { issuer, iss } => write!(
                f,
                "issuer {issuer} would refuse the tokens of {}, so machines could not renew and clients could not log in with them",
                exact(iss)
            ),
            Self::OperationsEnd { client, operations } => {
                let operations: Vec<String> = operations.iter().map(ToString::to_string).collect();
                write!(f, "client {client} would lose the right to {}", list_words(&operations))
            }
            Self::GatewaysEnd { client, gateways } => {
                let gateways: Vec<String> = gateways.iter().map(|agent| format!("gateway {}", short(agent))).collect();
                write!(
                    f,
                    "{} would no longer serve client {client}, and would lose any role that only this client needs",
                    list_words(&gateways)
                )
            }
            Self::FleetWithoutPolicy { fleet } => {
                write!(f, "no policy covers the keyring of fleet {fleet}, so its machines get no keys")
            }
            Self::NoNewKeys { scope } => {
                write!(f, "with a quota of 0, no one can create a key in {scope}, not even for a new disk")
            }
            Self::PermitsRemoved { scope, machines } => {
                write!(f, "this removes the permits that `machine add` wrote for {} in {scope}", list_words(machines))
            }
            Self::Bypass { policies, exempted } => write!(
                f,
                "this bypasses the conditions of the permits of {} for {}; forbids still apply",
                list_words(policies),
                list_words(exempted)
            ),
            Self::ForeignCertificate { sha256 } => write!(
                f,
                "the file with SHA-256 {sha256} is not built into this program; check its fingerprint, whatever its subject says"
            ),
            Self::OwnerIsActive { key, owner } => {
                write!(f, "{owner} owns {key}, and has neither ended nor been revoked")
            }
            Self::KeyInUseAgain { key, tenant } => write!(
                f,
                "{key} is in use again, so this suspends it instead of erasing it. To keep it active: keymesh key destroy \
                 {key} --cancel --tenant {tenant}"
            ),
            Self::PreviousOwnerKeepsKey { key, instance } => write!(
                f,
                "a permit lets {instance} get {key} without owning it. To end that, change the permit (keymesh policy show), or \
                 revoke the machine, which then gets none of its keys"
            ),
            Self::OthersMayGet { key, permits } => write!(
                f,
                "other machines may get {key}, too, by {}; a permit that requires context.owns is only for a key's owner",
                list_words(permits)
            ),
            Self::LoanStays { key, instance, until } => {
                write!(f, "{instance} has borrowed {key}, and that loan continues until {}", moment(*until))
            }
            Self::Completes { proposal, what, outdated } => write!(
                f,
                "the {} proposal {} then needs no further approval, unless its author withdraws it first: {what}",
                if *outdated { "OUTDATED" } else { "waiting" },
                short(proposal)
            ),
            Self::SignatureRevives { name, proposal, what } => write!(
                f,
                "unless it has expired, the signature of {name} counts again, and can complete {}: {what}",
                short(proposal)
            ),
            Self::Rival { proposal, what } => {
                write!(f, "proposal {} also waits, and can conflict with this one: {what}", short(proposal))
            }
            Self::Abandoned { by } => write!(
                f,
                "{} applied a later file that does not ask for this change, so it may have been reverted",
                list_words(by)
            ),
            Self::Predates { decision, harm } => {
                let harm = match harm {
                    Harm::NoEffect => "do less than it says",
                    Harm::ClosesFleet => "do nothing, or close the fleet",
                    Harm::LeavesNoOwner => "do nothing, or leave the key without an owner",
                };
                write!(
                    f,
                    "this was written before {} took effect, so it may {harm}. If it is still wanted, propose it again",
                    short(decision)
                )
            }
        }
    }
}

/// Serialises each warning with its text under the key `message`.
pub fn with_messages<S: Serializer>(warnings: &[Warning], serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct WithMessage<'w> {
        #[serde(flatten)]
        warning: &'w Warning,
        message: String,
    }
    serializer.collect_seq(warnings.iter().map(|warning| WithMessage { warning, message: warning.to_string() }))
}
