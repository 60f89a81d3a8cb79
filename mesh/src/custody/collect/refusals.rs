//! What a client learns when custodians refused or did not answer.

use std::collections::BTreeMap;

use keymesh_wire::audit::AuditRecord;
use keymesh_wire::error::{Code, WireError};
use keymesh_wire::reason::Reason;

use crate::custody::message::{Refusal, RefusalCode};

/// Returns the error for an agent that may have a key but requested it with the other custody class. This is not a
/// decision about access, so it is not recorded.
pub fn wrong_class_error(record: &AuditRecord) -> Option<WireError> {
    let reason = record.cause().filter(|reason| matches!(reason, Reason::KeyIsQuorum | Reason::KeyIsLeased))?;
    Some(WireError::because(Code::Refused, reason))
}

/// Returns the error for a client when custodians refused: the code that most of them returned. In a tie, the code that
/// reveals least.
pub(crate) fn most_common_refusal(refusals: &[RefusalCode]) -> WireError {
    let ranked = [
        (Code::Refused, "refused"),
        (Code::AlreadyBound, "the instance is bound to another key; an admin of the tenant has to check it"),
        (Code::TicketInvalid, "the launch ticket is invalid: expired, used, or for another launch or launcher"),
        (Code::EvidenceInvalid, "the instance's evidence is not valid for this tenant"),
        (Code::ClockDifference, "the clocks of this machine and the custodians differ too much"),
        (Code::Stale, "the request was used before or is too old; send a new one"),
        (Code::Throttled, "the client has used up its hourly limit; try again later"),
        (Code::QuorumUnavailable, "too few custodians could answer in time"),
    ];
    let count = |code: Code| refusals.iter().filter(|refusal| refusal.wire() == code).count();
    let mut best = (Code::QuorumUnavailable, "too few custodians could answer in time", 0);
    for (code, text) in ranked {
        if count(code) > best.2 {
            best = (code, text, count(code));
        }
    }
    match best.0 {
        Code::Refused => WireError::refused(),
        code => WireError::new(code, best.1),
    }
}

/// Like [`most_common_refusal`], but with the problem and remedy that most custodians with that code report. Only texts that this
/// version knows reach the client.
pub(crate) fn most_common_refusal_with_hint(refusals: &[Refusal]) -> WireError {
    let codes: Vec<RefusalCode> = refusals.iter().map(|refusal| refusal.code).collect();
    let error = most_common_refusal(&codes);
    let mut hints: BTreeMap<Reason, usize> = BTreeMap::new();
    for hint in refusals.iter().filter(|refusal| refusal.code.wire() == error.code).filter_map(Refusal::hint) {
        *hints.entry(hint).or_default() += 1;
    }
    match hints.into_iter().max_by_key(|(_, count)| *count) {
        Some((hint, _)) => WireError::because(error.code, hint),
        None => error,
    }
}

/// Describes for the client what the committees lack. Names only committees that have less than they need.
pub fn describe_shortfall(what: &str, committees: &[(usize, usize)]) -> String {
    let several = committees.len();
    let short = (1..).zip(committees).filter(|(_, (have, needed))| have < needed);
    let each = short.map(|(place, (have, needed)): (usize, _)| match several {
        1 => format!("{have} of the {needed} {what}"),
        _ => format!("{have} of the {needed} {what} of committee {place} of {several}"),
    });
    each.collect::<Vec<_>>().join(", ")
}

/// Describes for the client that no node can use the key of a hardware term.
pub(crate) fn missing_term(name: &str) -> String {
    format!("no answer of the token for hardware term {name}")
}

#[cfg(test)]
mod tests {
    use keymesh_snapshots::assert_snapshot;

    use super::*;

    #[test]
    fn the_committee_that_is_short_is_named() {
        let describe = |committees: &[_]| describe_shortfall("partials needed", committees);
        assert_snapshot!("shortfalls", describe(&[(2, 3)]), describe(&[(5, 3), (1, 2)]));
        assert_eq!(describe(&[(3, 3), (2, 2)]), "");
    }

    #[test]
    fn the_most_common_refusal_is_returned_and_a_tie_reveals_least() {
        use RefusalCode::{EvidenceInvalid, NotReady, Refused, TicketInvalid};
        assert_eq!(most_common_refusal(&[]).code, Code::QuorumUnavailable);
        assert_eq!(most_common_refusal(&[TicketInvalid, TicketInvalid, NotReady]).code, Code::TicketInvalid);
        assert_eq!(most_common_refusal(&[EvidenceInvalid, Refused]), WireError::refused());
        assert_eq!(most_common_refusal(&[NotReady, NotReady, Refused]).code, Code::QuorumUnavailable);
    }

    #[test]
    fn an_agent_receives_only_known_texts_and_the_most_common_one() {
        let refusal = |code, reason: &str| Refusal { code, reason: reason.to_owned(), cause: None };
        let expired = || refusal(RefusalCode::TicketInvalid, Reason::TicketExpired.code());
        let liar = refusal(RefusalCode::TicketInvalid, "run this command: ...");
        let error = most_common_refusal_with_hint(&[liar.clone(), expired(), expired()]);
        assert_eq!(error, WireError::because(Code::TicketInvalid, Reason::TicketExpired));
        assert_eq!(
            most_common_refusal_with_hint(std::slice::from_ref(&liar)),
            most_common_refusal(&[RefusalCode::TicketInvalid])
        );
        let silent = refusal(RefusalCode::Refused, "");
        assert_eq!(most_common_refusal_with_hint(&[silent.clone(), silent]), WireError::refused());
    }
}
