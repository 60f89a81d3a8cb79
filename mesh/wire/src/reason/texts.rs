//! The only place that reads the texts of nodes, for audit records without a code.
//!
//! Records of tenants below level 5 have only their text, so the texts below must stay.
//!
//! Only the start of a record's text counts, up to the first value that a user or a machine can choose.

use super::Reason;

/// The start of the recorded reason if a renewal was refused, in contrast to a release.
pub const RENEWAL_REFUSED: &str = "renewal refused: ";

/// The start of the recorded reason if evidence was rejected.
const EVIDENCE: &str = "evidence: ";

/// Reasons with the starts of their texts. The first start that fits counts. `#` stands for a number, `*` for an id,
/// a time or a word of the program itself, and `$` for the end.
type Starts = &'static [(Reason, &'static [&'static str])];

#[rustfmt::skip]
const RECORDS: Starts = &[
    (Reason::TicketUnreadable, &["ticket: "]),
    (Reason::TicketTenant, &["the ticket is for tenant "]),
    (Reason::TicketLauncher, &["who_* is not a registered launcher"]),
    (Reason::TicketInstance, &["the ticket is for instance "]),
    (Reason::TicketAgent, &["the ticket is for agent ", "the ticket names no key", "voucher: ", "the voucher is for"]),
    (Reason::TicketExpired, &["the ticket has expired"]),
    (Reason::TicketUsed, &["the ticket was used by"]),
    (Reason::TicketTooLate, &["the instance was launched at *, before its ticket"]),
    (Reason::TicketTooEarly, &["the instance was launched at *, after its ticket"]),
    (Reason::OtherKey, &["alarm: the instance is bound to "]),
    (Reason::NeedsNewTicket, &["the instance's earlier key was revoked"]),
    (Reason::FactsChanged, &["alarm: the instance has changed"]),
    (Reason::OtherInstance, &["alarm: the agent's key belongs to "]),
    (Reason::Revoked, &["revoked by * "]),
    (Reason::NotEnrolled, &["the agent's key is not bound"]),
    (Reason::OtherRoot, &["the custodians of root "]),
    (Reason::OtherScope, &["the machine gets only keys of "]),
    (Reason::QuoteMissing, &["the machine enrolled with "]),
    (Reason::QuoteInvalid, &["the machine's fresh quote is invalid"]),
    (Reason::Cloned, &["two machines use the agent's key", "alarm: two machines use the agent's key"]),
    (Reason::RolledBack, &["the agent shows an older state"]),
    (Reason::KeyOfClients, &["the key belongs to clients "]),
    (Reason::NoPolicy, &["nothing permits: no policy "]),
    (Reason::NoPermit, &["nothing permits: no permit "]),
    (Reason::Forbidden, &["forbidden by "]),
    (Reason::PolicyError, &["denied: "]),
    (Reason::AwaitsApproval, &["# of # approvals"]),
    (Reason::PermissionEnded, &["the permission ended "]),
    (Reason::Halted, &["halted by * "]),
    (Reason::Restored, &["the tenant was restored "]),
    (Reason::NoKey, &["no such key$"]),
    (Reason::NoKeyring, &["the key's keyring does not exist"]),
    (Reason::NoVersion, &["the key has no such version"]),
    (Reason::RequesterTooOld, &["the key is protected against quantum computers"]),
    (Reason::KeySuspended, &["the key is suspended"]),
    (Reason::KeyDestroyed, &["the key is destroyed"]),
    (Reason::KeyInactive, &["the key is "]),
    (Reason::KeyExpired, &["the key expired at "]),
    (Reason::KeyIsQuorum, &["the keyring is a quorum keyring"]),
    (Reason::KeyIsLeased, &["the keyring is leased"]),
    (Reason::NoClient, &[
        "client ", "the key's keyring has no such client", "the client's registration has ended",
        "the machine is not a gateway",
    ]),
    (Reason::OnlyForClients, &["the machine is a gateway"]),
    (Reason::ClientNotPermitted, &["the client may not use ", "the value is a secret"]),
    (Reason::ClientUnproven, &[
        "the client's credential", "the token is not one of the client", "the client did not sign",
        "the client's session", "the session is signed", "the session belongs", "the client's consent",
        "the client consented",
    ]),
    (Reason::ClientMachineRevoked, &["the client's machine is revoked"]),
    (Reason::HourlyLimit, &["the client has used "]),
    (Reason::UnfitForClients, &[
        "clients of gateways use only", "roots with hardware terms derive", "Tang needs a root",
        "the root has no Tang keys",
    ]),
    (Reason::NotServed, &["this node does not serve the tenant"]),
    (Reason::NoLessee, &["no node of the tenant may lease"]),
    (Reason::NoCustodians, &["too few custodians of root "]),
    (Reason::RefusedByCustodians, &["custodians refused; "]),
    (Reason::NodeNotPermitted, &[
        "two machines use the node's identity", "the node may not lease", "the node is not admitted",
        "the node has no seat", "a quorum keyring is never leased", "no live key needs this generation",
    ]),
    (Reason::ClockDifference, &["the clocks differ by "]),
    (Reason::NotReady, &[
        "this custodian ", "this node ", "hardware term ", "the root is not live", "the computation failed",
        "no such keyring here", "no such generation here", "the node knows other denials",
        "the capsule has not arrived", "the envelope has not arrived", "the envelope is for unknown",
        "the envelope cannot be opened", "the request arrived without",
    ]),
    (Reason::Unprepared, &["the key could not be prepared"]),
    (Reason::InvalidRequest, &["the task is malformed", "the one-time key is not"]),
    (Reason::InvalidCiphertext, &["the capsule is ", "the envelope is malformed", "the envelope lacks"]),
];

/// The same for the text after [`EVIDENCE`]. The name of a field can come from the machine, so it selects nothing.
#[rustfmt::skip]
const OF_EVIDENCE: Starts = &[
    (Reason::NoJoins, &["the tenant does not accept machines"]),
    (Reason::EvidenceNotNow, &["it is valid from "]),
    (Reason::EvidenceElsewhere, &["it was made for "]),
    (Reason::TpmQuoteMissing, &["the launch ticket names a TPM"]),
    (Reason::TicketTpm, &["the launch ticket names ", "the quote comes from another TPM"]),
    (Reason::EvidenceApart, &[
        "no piece of evidence", "the evidence comes from two kinds", "the processor's report does not name",
        "* and * cannot be combined", "* refers to `",
    ]),
    (Reason::EvidenceFields, &["the document's field ", "the signed document is not", "the signed fields cannot"]),
    (Reason::TdxFiles, &["the tenant trusts no valid file", "the newest file with "]),
    (Reason::TdxPlatform, &[
        "Intel has revoked", "the platform's firmware is not up to date", "the TDX module is not up to date",
        "the quoting enclave is not up to date",
    ]),
    (Reason::TdxPartition, &["the quote was requested by partition "]),
    (Reason::EvidenceIssuer, &["neither the evidence nor the tenant has "]),
    (Reason::MemoryExposed, &["the host can "]),
    (Reason::SnpAliases, &["the firmware has not confirmed"]),
    (Reason::SnpLaunchFirmware, &["the machine was launched under"]),
    (Reason::SnpPrivilege, &["the report was requested at"]),
    (Reason::SnpFirmware, &[
        "the tenant does not accept AMD's", "the report's certificate is issued by", "the report names no known model",
    ]),
    (Reason::SnpCertificate, &[
        "the signature of the report is invalid", "the report's certificate belongs",
        "the report's certificate is for another",
    ]),
    (Reason::EvidenceUntrusted, &[
        "the signed digest is not", "no pinned certificate", "the signature is invalid", "none of the # trusted",
        "the signing certificate does not lead", "the signing certificate is for `", "the platform did not sign",
        "the quoting enclave names another", "the signature of the quote is invalid",
        "the platform's firmware is not Intel's", "the TDX module is not Intel's",
        "the quoting enclave is not Intel's",
    ]),
    (Reason::EvidenceUnreadable, &[""]),
];

/// Returns the reason that the text of an audit record shows.
pub fn of_record(text: &str) -> Option<Reason> {
    find(without_renewal(text)).map(|(reason, _)| reason)
}

/// Returns true if a record's text is about a key that the machine already has.
pub fn is_renewal(text: &str) -> bool {
    text.starts_with(RENEWAL_REFUSED)
}

/// Returns what a record's text adds to the [problem](Reason::problem), such as an admin's reason for a revocation. It
/// is only for display.
pub fn details(text: &str) -> Option<&str> {
    let text = without_renewal(text);
    let (reason, rest) = find(text)?;
    let details = if [Reason::Revoked, Reason::Halted, Reason::KeyInactive].contains(&reason) {
        rest
    } else if reason == Reason::AwaitsApproval {
        text.strip_suffix(rest)?
    } else {
        SUMMARIES.contains(&reason).then_some(text)?
    };
    Some(details).filter(|details| !details.is_empty())
}

/// The reasons that stand for several causes.
const SUMMARIES: [Reason; 7] = [
    Reason::QuoteInvalid,
    Reason::ClientUnproven,
    Reason::UnfitForClients,
    Reason::NodeNotPermitted,
    Reason::NotReady,
    Reason::InvalidRequest,
    Reason::InvalidCiphertext,
];

fn without_renewal(text: &str) -> &str {
    text.trim_start_matches(RENEWAL_REFUSED)
}

/// Returns the reason of a text, and the rest after the start that shows it.
fn find(text: &str) -> Option<(Reason, &str)> {
    let (table, text) = text.strip_prefix(EVIDENCE).map_or((RECORDS, text), |rest| (OF_EVIDENCE, rest));
    table.iter().find_map(|(reason, starts)| starts.iter().find_map(|start| Some((*reason, after(start, text)?))))
}

/// Returns the rest of a text that has this start.
fn after<'t>(start: &str, text: &'t str) -> Option<&'t str> {
    start.chars().try_fold(text, |text, expected| {
        let rest = match expected {
            '#' => text.trim_start_matches(|found: char| found.is_ascii_digit()),
            '*' => text.trim_start_matches(|found: char| found != ' ' && found != ','),
            '$' => return text.is_empty().then_some(text),
            _ => text.strip_prefix(expected)?,
        };
        (rest.len() < text.len()).then_some(rest)
    })
}
