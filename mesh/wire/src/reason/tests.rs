use std::collections::BTreeSet;

use serde_json::json;

use super::*;
use crate::api::AuditEntry;
use crate::audit::{AuditKind, AuditRecord, Outcome};
use crate::codec;
use crate::error::{AWAITS_APPROVAL, Code, WireError};
use crate::ids::{NodeId, RequestId};
use crate::time::WallTime;

/// Texts of released nodes, with `NAME` where a user or a machine chooses the words.
const RELEASED: &[(&str, Reason)] = &[
    ("the ticket is for instance NAME", Reason::TicketInstance),
    ("who_51f0a2c4 is not a registered launcher", Reason::TicketLauncher),
    ("alarm: the agent's key belongs to instance NAME, but another instance presents it", Reason::OtherInstance),
    ("alarm: the instance has changed since it enrolled: image a is now NAME", Reason::FactsChanged),
    ("revoked by stm_755b0fce: NAME", Reason::Revoked),
    ("renewal refused: revoked by stm_755b0fce: NAME", Reason::Revoked),
    ("halted by stm_755b0fce: NAME", Reason::Halted),
    ("forbidden by NAME of stm_755b0fce", Reason::Forbidden),
    ("denied: evaluating stm_755b0fce failed: NAME", Reason::PolicyError),
    ("1 of 2 approvals; forbidden by NAME of stm_755b0fce", Reason::AwaitsApproval),
    ("client NAME is not registered for this machine and the key's keyring", Reason::NoClient),
    ("the machine's fresh quote is invalid: NAME", Reason::QuoteInvalid),
    ("hardware term NAME is not available: NAME", Reason::NotReady),
    ("evidence: it was made for `NAME`, which is not this enrolment or request", Reason::EvidenceElsewhere),
    ("evidence: no pinned certificate is issued by `NAME` with serial number 1", Reason::EvidenceUntrusted),
    ("evidence: the document's field `NAME` appears twice", Reason::EvidenceFields),
    ("evidence: the signature is made with `NAME`, which is not accepted here", Reason::EvidenceUnreadable),
    ("no such key", Reason::NoKey),
    ("no such keyring here", Reason::NotReady),
    ("this node does not serve the tenant", Reason::NotServed),
    ("this node holds no share of the root", Reason::NotReady),
    ("custodians refused; their audit logs say why", Reason::RefusedByCustodians),
    ("the client has used up its hourly limit at the custodians", Reason::HourlyLimit),
];

fn refused() -> AuditRecord {
    let (node, request) = (NodeId::from_bytes([1; 32]), RequestId::from_bytes([2; 16]));
    AuditRecord::new(AuditKind::Enrolment, Outcome::Refused, WallTime(1), node, request)
}

#[test]
fn codes_are_unique_and_plain() {
    let codes: BTreeSet<&str> = Reason::ALL.iter().map(|reason| reason.code()).collect();
    assert_eq!(codes.len(), Reason::ALL.len());
    assert!(codes.iter().flat_map(|code| code.bytes()).all(|byte| byte.is_ascii_lowercase() || byte == b'-'));
}

#[test]
fn no_name_selects_the_reason_of_a_record_without_a_code() {
    let ends = RELEASED.iter().flat_map(|(text, _)| text.char_indices().map(|(at, _)| &text[at..]));
    let others = ["join:fire-alarm", "join:game-launcher", "clocks", "evidence"];
    for name in ends.chain(others).chain(Reason::ALL.iter().map(|reason| reason.code())) {
        for (text, reason) in RELEASED {
            let text = text.replace("NAME", name);
            assert_eq!(texts::of_record(&text), Some(*reason), "{text}");
        }
    }
    assert_eq!(texts::of_record("the moon is full"), None);
}

#[test]
fn the_code_of_a_record_counts_before_its_text() {
    let mut record = refused();
    record.refuse(Reason::EvidenceZone, "no such key");
    assert_eq!(record.cause(), Some(Reason::EvidenceZone));
    let later = AuditRecord { reason_code: Some("of-a-later-version".to_owned()), ..record.clone() };
    assert_eq!(later.cause(), None);
    assert_eq!(codec::decode(&later.to_payload(), AuditRecord::LIMIT), Ok(later));
    let old = AuditRecord { reason_code: None, ..record };
    assert_eq!(old.cause(), Some(Reason::NoKey));
    assert_eq!(AuditRecord { outcome: Outcome::Allowed, ..old }.cause(), None);
}

#[test]
fn a_record_without_a_code_gets_it_in_json() {
    let record = AuditRecord { reason: Some("no such key".to_owned()), ..refused() };
    let of_old_node = json!({"sequence": 1, "record": record});
    assert!(of_old_node["record"].get("reason_code").is_none());
    let read: AuditEntry = serde_json::from_value(of_old_node).expect("an entry");
    assert_eq!(read.record.reason_code.as_deref(), Some("no-key"));
    assert_eq!(json!(AuditEntry { sequence: 1, record })["record"]["reason_code"], "no-key");
}

#[test]
fn an_error_has_a_reason_only_if_a_node_gave_one() {
    let cause = |error| serde_json::from_value::<WireError>(error).expect("an error").cause();
    let unavailable = |message: &str| json!({"code": "unavailable", "retryable": true, "message": message});
    assert_eq!(cause(json!(WireError::because(Code::Refused, Reason::Revoked))), Some(Reason::Revoked));
    assert_eq!(cause(unavailable(AWAITS_APPROVAL)), None);
    let mut later = unavailable("wait");
    later["reason_code"] = "of-a-later-version".into();
    assert_eq!(cause(later), None);
    let refused = WireError::refused();
    assert_eq!(json!(refused), json!({"code": "refused", "retryable": false, "message": refused.message}));
}
