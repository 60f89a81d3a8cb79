//! The proof that keys and contributions need before they leave (I7).
//!
//! The core cannot see the disk, so the audit log has to vouch for a record. Two checks prevent mistakes: a proof works
//! only for the request that its record allows, and a lint rejects both constructors elsewhere in a node.

use keymesh_wire::audit::{AuditRecord, Outcome};
use keymesh_wire::ids::RequestId;

use crate::mutant::{self, Mutant};

/// Proof that an audit record is on stable storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recorded {
    sequence: u64,
    /// The record's request and outcome. Only the proofs of tests have none.
    decision: Option<(RequestId, Outcome)>,
}

impl Recorded {
    /// Creates the proof. Only the audit log may call this, once `record` is durable with this sequence number.
    pub fn durable(record: &AuditRecord, sequence: u64) -> Self {
        Self { sequence, decision: Some((record.request, record.outcome)) }
    }

    /// For tests and benchmarks: creates a proof for any request, without a record.
    pub fn danger_unwritten(sequence: u64) -> Self {
        Self { sequence, decision: None }
    }

    /// Returns the record's sequence number.
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Panics if the record is about another request, or about a refusal.
    pub(crate) fn assert_allows(&self, request: RequestId) {
        let allows = self.decision.is_none_or(|decision| decision == (request, Outcome::Allowed));
        assert!(allows || mutant::is(Mutant::AuditAfterKey), "I7: the audit record does not allow request {request}");
    }
}
